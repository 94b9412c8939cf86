//! Removes committed offsets past their retention (KIP-211), those of deleted topics, and groups that have
//! neither members nor offsets.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::admin;
use super::classic::{Effects, Now};
use super::commits::remove;
use super::coordinator::Inner;
use super::state::Group;
use super::trashed_offsets::relocate;
use crate::jobs::Job;
use crate::metadata::{Image, Metadata};

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct FollowedTopics {
    /// The metadata that the committed offsets reflect.
    pub image: Arc<Image>,
    pub needs_retry: bool,
}

/// Expires the offsets of all groups, once per configured interval.
pub(super) async fn expire_periodically(inner: Arc<Inner>) {
    loop {
        inner.env.sleep(Duration::from_millis(inner.config.offsets_retention_check_ms)).await;
        expire_all(&inner);
    }
}

pub(super) fn expire_all(inner: &Inner) {
    let mut outcome = Ok(());
    let backups =
        inner.backing.metadata().map(|metadata| metadata.image().backups.clone()).unwrap_or_default();
    for group in inner.all() {
        inner.change(&group, |group, now, effects| {
            if group.is_dead() {
                return;
            }
            let to_delete =
                expired(group, inner.config.offsets_retention_ms, backups.expiry_clock_ms(now.wall_ms));
            if let Err(error) = remove(group, inner, &to_delete) {
                tracing::info!(group = group.name, %error, "cannot remove expired offsets; retrying later");
                outcome = Err(error);
                return;
            }
            inner.metrics.expired.inc_by(to_delete.len() as u64);
            delete_if_unused(group, inner, now, effects);
        });
        remove_if_dead(inner, &group);
    }
    inner.jobs.record(Job::OffsetExpiry, &outcome);
}

/// Deletes a group that has neither members nor offsets, unless a link owns it.
pub(super) fn delete_if_unused(group: &mut Group, inner: &Inner, now: Now, effects: &mut Effects) {
    if group.offsets.is_empty() && group.pending.is_empty() && group.route.is_none() && group.is_empty() {
        // Fails only while a client is about to join.
        let _ = admin::delete(group, inner, now, effects);
    }
}

pub(super) fn remove_if_dead(inner: &Inner, group: &Mutex<Group>) {
    let (name, is_dead) = {
        let group = group.lock();
        (group.name.clone(), group.is_dead())
    };
    if is_dead {
        // `find` removes a dead group.
        let _ = inner.find(&name);
    }
}

/// The offsets past their retention. Retention starts when the last member leaves. If the group never had
/// members, or its members don't subscribe to the topic, it starts with the commit. Offsets of a held group
/// belong to its link and stay.
fn expired(group: &Group, retention_ms: i64, now_ms: i64) -> Vec<(String, i32)> {
    if group.is_held() {
        return Vec::new();
    }
    let empty_since_ms = group.empty_since_ms();
    let mut to_delete = Vec::new();
    for (topic, partitions) in &group.offsets {
        if !group.is_empty() && (!group.is_consumer() || group.is_subscribed(topic)) {
            continue;
        }
        for (index, value) in partitions {
            let since_ms = empty_since_ms.unwrap_or(value.commit_ms).max(value.commit_ms);
            let ends_ms = value.expire_ms.unwrap_or(since_ms.saturating_add(retention_ms));
            if ends_ms <= now_ms {
                to_delete.push((topic.clone(), *index));
            }
        }
    }
    // The tombstone would also remove the offset of an open transaction.
    let pending = group.pending.partitions();
    to_delete.retain(|partition| !pending.contains(partition));
    to_delete
}

/// Assigns partitions that are added, where the coordinator does that. Removes the committed offsets of
/// deleted topics, so that a new topic of the same name starts without any. As in Kafka, a group without
/// members and other offsets is deleted at once.
pub(super) async fn follow_topics(inner: Arc<Inner>, metadata: Metadata) {
    let mut changes = metadata.changes();
    loop {
        match tokio::time::timeout(RETRY_DELAY, changes.changed()).await {
            Ok(Ok(())) => inner.assign_new_partitions(),
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        inner.followed_topics.lock().advance(&inner);
    }
}

/// A request must not overtake [`follow_topics`], or a consumer of a restored topic would reset its offsets.
/// Returns whether all offsets are in their places.
pub(super) fn follow_trash(inner: &Inner) -> bool {
    let mut followed = inner.followed_topics.lock();
    if inner.backing.metadata().is_some_and(|it| !Arc::ptr_eq(&it.image().trash, &followed.image.trash)) {
        followed.advance(inner);
    }
    !followed.needs_retry
}

/// Applies the deletions and restores that a loaded partition has missed, and then serves its groups.
pub(super) fn finish_loading(inner: &Inner, partition: i32) {
    let mut followed = inner.followed_topics.lock();
    followed.advance(inner);
    followed.needs_retry |= !relocate(inner, &followed.image, &followed.image, &|index| index == partition);
    inner.loading.mark_loaded(partition);
}

impl FollowedTopics {
    fn advance(&mut self, inner: &Inner) {
        let Some(image) = inner.backing.metadata().map(Metadata::image) else { return };
        let before = std::mem::replace(&mut self.image, image.clone());
        if !Arc::ptr_eq(&before.topics_by_name, &image.topics_by_name) {
            let gone = before.topics_by_name.values().filter(|topic| image.topic_by_id(topic.id).is_none());
            let to_delete: HashSet<String> = gone.map(|topic| topic.name.clone()).collect();
            if !to_delete.is_empty() {
                delete_offsets_of(inner, &to_delete);
            }
        }
        if self.needs_retry || !Arc::ptr_eq(&before.trash, &image.trash) {
            self.needs_retry = !relocate(inner, &before, &image, &|index| inner.loading.is_loaded(index));
        }
    }
}

pub(super) fn delete_offsets_of(inner: &Inner, to_delete: &HashSet<String>) {
    for group in inner.all() {
        inner.change(&group, |group, now, effects| {
            if group.is_dead() {
                return;
            }
            let of_topic = |topic: &String| {
                let partitions = group.offsets.get(topic).into_iter().flat_map(|partitions| partitions.keys());
                partitions.map(|index| (topic.clone(), *index)).collect::<Vec<_>>()
            };
            let mut partitions = group.pending.partitions();
            partitions.retain(|(topic, _)| to_delete.contains(topic));
            partitions.extend(to_delete.iter().flat_map(of_topic));
            let partitions = Vec::from_iter(partitions);
            if partitions.is_empty() {
                return;
            }
            match remove(group, inner, &partitions) {
                Ok(()) => {
                    inner.metrics.expired.inc_by(partitions.len() as u64);
                    delete_if_unused(group, inner, now, effects);
                }
                Err(error) => {
                    let group = &group.name;
                    tracing::info!(group, %error, "cannot remove the offsets of a deleted topic until they expire");
                }
            }
        });
        remove_if_dead(inner, &group);
    }
}
