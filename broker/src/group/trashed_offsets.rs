//! Keeps the committed offsets of a deleted topic until the topic is restored or purged.
//!
//! Clients must not see those offsets, and their group may be deleted meanwhile. They therefore move to a
//! *keeper*: a hidden group for one topic ID in the same partition of `__consumer_offsets`, which has group IDs in
//! the place of topic names. Loading, compaction and transaction markers treat a keeper like any group.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::admin;
use super::commits::remove;
use super::coordinator::Inner;
use super::expire::{delete_if_unused, remove_if_dead};
use super::records::{OffsetRecord, Record};
use super::state::Group;
use super::transactional::copy_pending;
use crate::metadata::Image;

const KEEPER_PREFIX: &str = "__towpath-deleted-topic:";

/// The topic ID, if this is the ID of a keeper.
pub(super) fn kept_topic(group_id: &str) -> Option<Uuid> {
    group_id.strip_prefix(KEEPER_PREFIX)?.split_once(':')?.0.parse().ok()
}

impl Inner {
    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        Some(self.backing.metadata()?.image().topic(name)?.id)
    }
}

/// Finds the topics to which the offsets of one group belong.
struct Owners<'a> {
    before: &'a Image,
    image: &'a Image,
    is_held: bool,
}

impl Owners<'_> {
    /// The ID of the offset's topic, if that topic no longer has the name.
    fn former_topic(&self, name: &str, offset: &OffsetRecord) -> Option<Uuid> {
        match offset.topic_id {
            Some(id) if self.image.topic(name).is_some_and(|topic| topic.id == id) => None,
            Some(id) => Some(id),
            None => self.former_topic_by_time(name, offset.commit_ms),
        }
    }

    /// For the offsets of version 0.6, which dated each commit after the deletions of earlier topics of the name.
    fn former_topic_by_time(&self, name: &str, commit_ms: i64) -> Option<Uuid> {
        let trashed = self.image.trash.named(name);
        let mut owner =
            trashed.iter().find(|it| self.before.topic(name).is_some_and(|known| known.id == it.id));
        // The partition may have had no coordinator at the deletion. A held group's offsets are its link's.
        if owner.is_none() && !self.is_held {
            owner = trashed.iter().find(|topic| {
                let (after_ms, until_ms) = topic.last_use();
                after_ms < commit_ms && commit_ms <= until_ms
            });
            if self.image.topic(name).is_none() {
                owner = owner.or(trashed.last());
            }
        }
        owner.map(|owner| owner.id)
    }
}

/// Moves the offsets in the selected partitions to their places in `image`, which follows `before`. Returns false
/// if the call must be repeated.
pub(super) fn relocate(inner: &Inner, before: &Image, image: &Image, selects: &dyn Fn(i32) -> bool) -> bool {
    let _loaded = inner.loading.prevent_unload();
    let _no_markers = inner.moving_offsets.write();
    let mut is_complete = true;
    for group in inner.all() {
        let partition = group.lock().partition;
        if !selects(partition) {
            continue;
        }
        let owners = Owners { before, image, is_held: group.lock().is_held() };
        let mut misplaced = BTreeSet::new();
        for (topic, _, offset) in offsets_of(&group.lock()) {
            misplaced.extend(owners.former_topic(topic, offset).map(|owner| (topic.clone(), owner)));
        }
        // A commit may have seen a newer image than this call, which the next call has.
        misplaced.retain(|(topic, owner)| inner.topic_id(topic) != Some(*owner));
        for (topic, owner) in misplaced {
            // The keeper of a purged topic is emptied below.
            let keeper = inner.find_or_insert(&format!("{KEEPER_PREFIX}{owner}:{partition}"), partition);
            inner.change(&group, |group, now, effects| {
                let group_id = group.name.clone();
                let selects = |offset: &OffsetRecord| owners.former_topic(&topic, offset) == Some(owner);
                let transfer =
                    Transfer { topic_id: owner, from_key: &topic, to_key: &group_id, selects: &selects };
                is_complete &= transfer.run(inner, group, &mut keeper.lock()).is_ok();
                delete_if_unused(group, inner, now, effects);
            });
            remove_if_dead(inner, &group);
        }
    }
    if !is_complete {
        // The offsets of a replaced topic may still be in the place of the restored ones.
        return false;
    }
    for (topic_id, keeper) in inner.keepers() {
        let partition = keeper.lock().partition;
        let topic = image.topic_by_id(topic_id);
        if !selects(partition) || topic.is_some_and(|topic| image.trash.contains(topic)) {
            continue;
        }
        if let Some(topic) = topic {
            let group_ids = BTreeSet::from_iter(offsets_of(&keeper.lock()).map(|(key, ..)| key.clone()));
            for group_id in &group_ids {
                let group = inner.find_or_insert(group_id, partition);
                let mut group = group.lock();
                let transfer =
                    Transfer { topic_id, from_key: group_id, to_key: &topic.name, selects: &|_| true };
                is_complete &= transfer.run(inner, &mut keeper.lock(), &mut group).is_ok();
            }
        } else {
            // The tombstones of all groups may not fit in one batch.
            let mut keeper = keeper.lock();
            for (group_id, values) in keeper.offsets.clone() {
                let keys: Vec<_> = values.keys().map(|index| (group_id.clone(), *index)).collect();
                is_complete &= remove(&mut keeper, inner, &keys).is_ok();
            }
        }
        if is_complete {
            is_complete = inner
                .change(&keeper, |keeper, now, effects| admin::delete(keeper, inner, now, effects))
                .is_ok();
            remove_if_dead(inner, &keeper);
        }
    }
    is_complete
}

/// With their topics and partitions, including the offsets of open transactions.
fn offsets_of(group: &Group) -> impl Iterator<Item = (&String, i32, &OffsetRecord)> {
    let committed = group
        .offsets
        .iter()
        .flat_map(|(topic, values)| values.iter().map(move |(index, value)| (topic, *index, value)));
    committed.chain(group.pending.values().map(|(key, value)| (&key.topic, key.partition, value)))
}

/// Moves the offsets of one topic between a group and its keeper.
struct Transfer<'a> {
    topic_id: Uuid,
    from_key: &'a str,
    to_key: &'a str,
    selects: &'a dyn Fn(&OffsetRecord) -> bool,
}

impl Transfer<'_> {
    /// Writes the copies before the tombstones, so a crash in between only repeats the transfer. An offset that `to`
    /// already has stays.
    fn run(&self, inner: &Inner, from: &mut Group, to: &mut Group) -> Result<(), ResponseError> {
        let Transfer { topic_id, from_key, to_key, selects } = *self;
        if to.is_dead() {
            return Err(ResponseError::GroupIdNotFound);
        }
        let selected = offsets_of(from).filter(|(key, _, value)| *key == from_key && selects(value));
        let moved = BTreeSet::from_iter(selected.map(|(key, index, _)| (key.clone(), index)));
        let mut values = from.offsets.get(from_key).cloned().unwrap_or_default();
        values.retain(|index, value| {
            selects(value) && to.offsets.get(to_key).is_none_or(|existing| !existing.contains_key(index))
        });
        for value in values.values_mut() {
            value.commit_ms = inner.env.now_ms();
            value.topic_id = Some(topic_id);
        }
        if !values.is_empty() {
            let records: Vec<_> = values
                .iter()
                .map(|(index, value)| Record::offset(&to.name, to_key, *index, Some(value)))
                .collect();
            to.append(&*inner.backing, &records)?;
            to.offsets.entry(to_key.to_owned()).or_default().extend(values);
        }
        copy_pending(inner, from, from_key, to, to_key, selects)?;
        remove(from, inner, &Vec::from_iter(moved))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::entry::trash_changed::{TrashChanged, TrashStep};
    use crate::metadata::tests::topic;
    use crate::metadata::{Entry, Format};

    #[test]
    fn an_offset_without_a_topic_id_stays_with_its_topic_through_replacements_that_no_broker_has_served() {
        let mut image = Image::default();
        image.format = Format::V2;
        let change = |image: &mut Image, topic_id, deleted_ms, step| {
            image.apply(&Entry::TrashChanged(TrashChanged::new(topic_id, deleted_ms, step))).unwrap();
        };
        let [first, second] = [1, 2].map(|number| topic("events", number, 1));
        let (mut trashed, mut named) = (first.id, second.id);
        let committed_at_15 = second.id;
        image.apply(&first.into()).unwrap();
        change(&mut image, trashed, 10, TrashStep::Deleted);
        image.apply(&second.into()).unwrap();
        for deleted_ms in [20, 30, 40, 50] {
            change(&mut image, named, deleted_ms, TrashStep::Deleted);
            change(&mut image, trashed, 0, TrashStep::Restored);
            std::mem::swap(&mut trashed, &mut named);
            let owners = Owners { before: &image, image: &image, is_held: false };
            assert_eq!(owners.former_topic_by_time("events", 15).unwrap_or(named), committed_at_15);
        }
    }
}
