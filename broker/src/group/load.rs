//! Loads the groups from `__consumer_offsets` at a start.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

use super::classic::{ClassicGroup, Timing};
use super::consumer::StoredGroup;
use super::coordinator::Inner;
use super::records::{Entry, GroupRecord, OffsetKey, OffsetRecord, Record, RouteRecord};
use super::state::Group;
use super::transactional::TransactionReplay;
use crate::jobs::Job;

/// Delay after a failed read of the log.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Which partitions of `__consumer_offsets` are loaded.
#[derive(Default)]
pub(super) struct Loading {
    loaded: RwLock<HashSet<i32>>,
    is_all_loaded: AtomicBool,
    /// Notified when a partition has been loaded.
    pub progress: Notify,
}

impl Loading {
    pub fn is_loaded(&self, partition: i32) -> bool {
        self.is_all_loaded.load(Ordering::Relaxed) || self.loaded.read_recursive().contains(&partition)
    }

    /// A single broker started without the topic, so every group is in its memory.
    pub fn nothing_to_load(&self) {
        self.is_all_loaded.store(true, Ordering::Relaxed);
    }

    /// No partition begins to unload until the returned guard is dropped.
    pub fn prevent_unload(&self) -> RwLockReadGuard<'_, HashSet<i32>> {
        self.loaded.read_recursive()
    }

    pub fn mark_loaded(&self, partition: i32) {
        self.loaded.write().insert(partition);
        self.progress.notify_waiters();
    }

    pub fn remove(&self, partition: i32) {
        self.loaded.write().remove(&partition);
    }
}

/// The records of one group.
#[derive(Default)]
struct ReplayedGroup {
    group: Option<GroupRecord>,
    consumer: StoredGroup,
    offsets: BTreeMap<String, BTreeMap<i32, OffsetRecord>>,
    route: Option<RouteRecord>,
}

/// Loads the partitions that existed at the start, one after another, so that the first groups are available
/// early. If the topic is created later, its partitions are empty.
pub(super) async fn load_all(inner: Arc<Inner>, partitions: i32) {
    for partition in 0..partitions {
        load_partition(&inner, partition).await;
    }
}

pub(super) async fn load_partition(inner: &Inner, partition: i32) {
    while let Err(reason) = load(inner, partition).await {
        tracing::warn!(partition, reason, "cannot read __consumer_offsets; retrying");
        inner.jobs.failed(Job::GroupLoad);
        inner.env.sleep(RETRY_DELAY).await;
    }
    inner.jobs.succeeded(Job::GroupLoad);
    inner.loading.mark_loaded(partition);
}

async fn load(inner: &Inner, partition: i32) -> Result<(), String> {
    let mut stored: HashMap<String, ReplayedGroup> = HashMap::new();
    let mut unreadable = 0u64;
    let mut each = |record: Record| match Record::decode(&record.key, record.value.as_ref()) {
        Ok(Some(entry)) => apply(&mut stored, entry),
        Ok(None) => {}
        Err(_) => unreadable += 1,
    };
    let mut transactions = TransactionReplay::default();
    inner.backing.replay(partition, &mut |log_entry| transactions.replay(log_entry, &mut each)).await?;
    if unreadable > 0 {
        tracing::warn!(partition, unreadable, "skipped unreadable records in __consumer_offsets");
    }
    for (name, stored) in stored {
        if stored.group.is_none()
            && !stored.consumer.exists()
            && stored.route.is_none()
            && stored.offsets.is_empty()
        {
            continue;
        }
        inner.install(restore(inner, &name, partition, stored));
    }
    transactions.install(inner, partition, |name| restore(inner, name, partition, ReplayedGroup::default()));
    Ok(())
}

fn apply(stored: &mut HashMap<String, ReplayedGroup>, entry: Entry) {
    match entry {
        Entry::Group(name, group) => stored.entry(name).or_default().group = group,
        Entry::Consumer(name, entry) => stored.entry(name).or_default().consumer.apply(entry),
        Entry::Route(name, route) => stored.entry(name).or_default().route = route,
        Entry::Offset(OffsetKey { group, topic, partition }, value) => {
            let offsets = &mut stored.entry(group).or_default().offsets;
            match value {
                Some(value) => {
                    offsets.entry(topic).or_default().insert(partition, value);
                }
                None => {
                    let emptied = offsets.get_mut(&topic).is_some_and(|partitions| {
                        partitions.remove(&partition);
                        partitions.is_empty()
                    });
                    if emptied {
                        offsets.remove(&topic);
                    }
                }
            }
        }
    }
}

fn restore(inner: &Inner, name: &str, partition: i32, stored: ReplayedGroup) -> Group {
    let now = inner.now();
    let timing = Timing::from(&inner.config);
    let has_classic_record = stored.group.is_some();
    let classic = match stored.group {
        Some(record) => ClassicGroup::from_record(timing, now, record),
        None => ClassicGroup::new(timing, now),
    };
    let mut group = Group::new(name, partition, classic);
    (group.has_classic_record, group.offsets, group.route) =
        (has_classic_record, stored.offsets, stored.route);
    group.classic.set_coordinator_assigns(group.share().is_some());
    if group.is_draining() {
        group.classic.park_members(u64::MAX);
    }
    if group.is_held() {
        // No requests wait yet, so there are no effects. Nothing is written either: when the route closed,
        // the group's record was written without members.
        group.classic.hold(now, &mut Vec::new());
    }
    let cx = inner.context(name, now);
    match stored.consumer.restore(&cx) {
        // An upgrade removes the classic record, so a broker without KIP-848 has written that record later.
        Some(outdated) if has_classic_record => {
            outdated.tombstones().iter().for_each(|entry| group.queue(Record::consumer(name, entry)));
        }
        Some(mut consumer) => {
            consumer.follow(&cx, group.routing(), &mut Vec::new());
            group.consumer = Some(consumer);
        }
        None => {}
    }
    group
}
