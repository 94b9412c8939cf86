//! Loads the groups from `__consumer_offsets` at a start.
//!
//! A gap in the log may have a newer record for any key. Until the gap is repaired or accepted, the coordinator
//! therefore serves only the offsets and routes that were written after it. Other requests get
//! COORDINATOR_LOAD_IN_PROGRESS, because an older offset would repeat records, and no offset would reset the group.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

use super::backing::LogEntry;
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
    gaps: RwLock<HashMap<i32, LastGap>>,
    /// Notified when a partition has been loaded.
    pub progress: Notify,
}

/// The last gap of a loaded partition.
struct LastGap {
    offset: i64,
    /// The groups that are served, each with the topics and partitions whose offsets follow the gap.
    served: HashMap<String, HashSet<(String, i32)>>,
}

impl Inner {
    /// Fails if the newest offset of any of these partitions may be in a gap.
    pub fn require_offsets(
        &self,
        group_id: &str,
        topics: &[(String, Vec<i32>)],
    ) -> Result<(), ResponseError> {
        let partition = self.loaded_partition(group_id)?;
        let gaps = self.loading.gaps.read();
        let Some(known) = gaps.get(&partition).and_then(|gap| gap.served.get(group_id)) else {
            return Ok(());
        };
        for (topic, indexes) in topics {
            if indexes.iter().any(|index| !known.contains(&(topic.clone(), *index))) {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
        }
        Ok(())
    }

    /// A link must not move a group with only some of its offsets.
    pub fn require_all_offsets(&self, group_id: &str) -> Result<(), ResponseError> {
        match self.loading.last_gap(self.loaded_partition(group_id)?) {
            Some(_) => Err(ResponseError::CoordinatorLoadInProgress),
            None => Ok(()),
        }
    }
}

impl Loading {
    pub fn knows_group(&self, partition: i32, group_id: &str) -> bool {
        self.gaps.read().get(&partition).is_none_or(|gap| gap.served.contains_key(group_id))
    }

    fn last_gap(&self, partition: i32) -> Option<i64> {
        self.gaps.read().get(&partition).map(|gap| gap.offset)
    }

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
    /// The topics and partitions with an offset or a tombstone after the last gap.
    offsets_after_gap: HashSet<(String, i32)>,
    has_route_after_gap: bool,
}

impl ReplayedGroup {
    fn is_known_despite_gap(&self, inner: &Inner) -> bool {
        // The gap may also have the group's first route.
        let may_have_route =
            self.route.is_some() || self.offsets.keys().any(|topic| inner.backing.is_linked(topic));
        self.has_route_after_gap || (!may_have_route && !self.offsets_after_gap.is_empty())
    }
}

/// Loads the partitions that existed at the start, one after another, so that the first groups are available
/// early. If the topic is created later, its partitions are empty.
pub(super) async fn load_all(inner: Arc<Inner>, partitions: i32) {
    for partition in 0..partitions {
        load_partition(&inner, partition).await;
    }
    join_all((0..partitions).map(|partition| reload_after_repair(&inner, partition))).await;
}

/// Returns once the partition is loaded without a gap.
pub(super) async fn reload_after_repair(inner: &Inner, partition: i32) {
    while let Some(offset) = inner.loading.last_gap(partition) {
        inner.backing.await_readable(partition, offset).await;
        inner.unload(partition);
        load_partition(inner, partition).await;
    }
}

pub(super) async fn load_partition(inner: &Inner, partition: i32) {
    while let Err(reason) = load(inner, partition).await {
        tracing::warn!(partition, reason, "cannot read __consumer_offsets; retrying");
        inner.jobs.failed(Job::GroupLoad);
        inner.env.sleep(RETRY_DELAY).await;
    }
    inner.jobs.succeeded(Job::GroupLoad);
    super::expire::finish_loading(inner, partition);
}

async fn load(inner: &Inner, partition: i32) -> Result<(), String> {
    let mut stored: HashMap<String, ReplayedGroup> = HashMap::new();
    let mut unreadable = 0u64;
    let mut last_gap = None;
    let mut transactions = TransactionReplay::default();
    let mut visit = |log_entry| {
        if let LogEntry::Gap(offset) = log_entry {
            last_gap = Some(offset);
            for group in stored.values_mut() {
                group.offsets.clear();
                group.offsets_after_gap.clear();
                group.has_route_after_gap = false;
            }
        }
        transactions.replay(
            log_entry,
            &mut |record| match Record::decode(&record.key, record.value.as_ref()) {
                Ok(Some(entry)) => apply(&mut stored, entry, last_gap.is_some()),
                Ok(None) => {}
                Err(_) => unreadable += 1,
            },
        );
    };
    inner.backing.replay(partition, &mut visit).await?;
    if let Some(offset) = last_gap {
        // A group in memory would write over the gap's records, for example when its offsets expire.
        stored.retain(|_, group| group.is_known_despite_gap(inner));
        let served =
            stored.iter().map(|(name, group)| (name.clone(), group.offsets_after_gap.clone())).collect();
        inner.loading.gaps.write().insert(partition, LastGap { offset, served });
    } else {
        inner.loading.gaps.write().remove(&partition);
    }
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

fn apply(stored: &mut HashMap<String, ReplayedGroup>, entry: Entry, follows_gap: bool) {
    match entry {
        Entry::Group(name, group) => stored.entry(name).or_default().group = group,
        Entry::Consumer(name, entry) => stored.entry(name).or_default().consumer.apply(entry),
        Entry::Route(name, route) => {
            let group = stored.entry(name).or_default();
            group.route = route;
            group.has_route_after_gap = follows_gap;
        }
        Entry::Offset(OffsetKey { group, topic, partition }, value) => {
            let ReplayedGroup { offsets, offsets_after_gap, .. } = stored.entry(group).or_default();
            if follows_gap {
                offsets_after_gap.insert((topic.clone(), partition));
            }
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
