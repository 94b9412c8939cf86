//! Keeps the committed offsets of a deleted topic until the topic is restored or purged.
//!
//! Clients must not see those offsets, and their group may be deleted meanwhile. They therefore move to a
//! *keeper*: a hidden group for one topic ID in the same partition of `__consumer_offsets`, which has group IDs in
//! the place of topic names. Loading, compaction and transaction markers treat a keeper like any group.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::admin;
use super::commits::remove;
use super::coordinator::Inner;
use super::expire::{delete_if_unused, remove_if_dead};
use super::records::Record;
use super::state::Group;
use super::transactional::copy_pending;
use crate::metadata::Image;

const KEEPER_PREFIX: &str = "__towpath-deleted-topic:";

/// The topic ID, if this is the ID of a keeper.
pub(super) fn kept_topic(group_id: &str) -> Option<Uuid> {
    group_id.strip_prefix(KEEPER_PREFIX)?.split_once(':')?.0.parse().ok()
}

impl Inner {
    /// The time of a commit, which follows the deletions of earlier topics of this name whatever the clocks say.
    pub fn commit_ms(&self, topic: &str, now_ms: i64) -> i64 {
        let Some(metadata) = self.backing.metadata() else { return now_ms };
        metadata.image().trash.named(topic).iter().map(|it| it.deleted_ms + 1).fold(now_ms, i64::max)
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
        let is_held = group.lock().is_held();
        let commits = latest_commits(&group.lock());
        for (topic, commit_ms) in commits {
            let trashed = image.trash.named(&topic);
            let mut owner =
                trashed.iter().find(|it| before.topic(&topic).is_some_and(|known| known.id == it.id));
            // The partition may have had no coordinator at the deletion. A held group's offsets are its link's.
            if owner.is_none() && !is_held {
                owner = trashed
                    .iter()
                    .find(|it| it.previous_deleted_ms < commit_ms && commit_ms <= it.deleted_ms);
                if image.topic(&topic).is_none() {
                    owner = owner.or(trashed.last());
                }
            }
            let Some(owner) = owner else { continue };
            let keeper = inner.find_or_insert(&format!("{KEEPER_PREFIX}{}:{partition}", owner.id), partition);
            inner.change(&group, |group, now, effects| {
                let group_id = group.name.clone();
                is_complete &= transfer(inner, group, &topic, &mut keeper.lock(), &group_id).is_ok();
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
            let commits = latest_commits(&keeper.lock());
            for group_id in commits.keys() {
                let group = inner.find_or_insert(group_id, partition);
                let mut group = group.lock();
                is_complete &= transfer(inner, &mut keeper.lock(), group_id, &mut group, &topic.name).is_ok();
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

/// By topic, including the offsets of open transactions.
fn latest_commits(group: &Group) -> BTreeMap<String, i64> {
    let committed =
        group.offsets.iter().flat_map(|(topic, values)| values.values().map(move |value| (topic, value)));
    let mut latest = BTreeMap::new();
    for (topic, value) in committed.chain(group.pending.values()) {
        let latest_ms = latest.entry(topic.clone()).or_default();
        *latest_ms = value.commit_ms.max(*latest_ms);
    }
    latest
}

/// Writes the copies before the tombstones, so a crash in between only repeats the transfer. An offset that `to`
/// already has stays.
fn transfer(
    inner: &Inner,
    from: &mut Group,
    from_key: &str,
    to: &mut Group,
    to_key: &str,
) -> Result<(), ResponseError> {
    if to.is_dead() {
        return Err(ResponseError::GroupIdNotFound);
    }
    let commit_ms = inner.commit_ms(to_key, inner.env.now_ms());
    let mut values = from.offsets.get(from_key).cloned().unwrap_or_default();
    let mut moved = from.pending.partitions();
    moved.retain(|(key, _)| key == from_key);
    moved.extend(values.keys().map(|index| (from_key.to_owned(), *index)));
    values.retain(|index, _| to.offsets.get(to_key).is_none_or(|existing| !existing.contains_key(index)));
    values.values_mut().for_each(|value| value.commit_ms = commit_ms);
    if !values.is_empty() {
        let records: Vec<_> = values
            .iter()
            .map(|(index, value)| Record::offset(&to.name, to_key, *index, Some(value)))
            .collect();
        to.append(&*inner.backing, &records)?;
        to.offsets.entry(to_key.to_owned()).or_default().extend(values);
    }
    copy_pending(inner, from, from_key, to, to_key)?;
    remove(from, inner, &Vec::from_iter(moved))
}
