//! One family's part of a check: the topics that it needs, and the backlogs that it keeps between checks. A
//! backlog that cannot be observed stays as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use towpath_linker_mirror::maps::Both;
use towpath_plans::Side;
use towpath_plans::gates::shell_word;
use towpath_plans::starvation::{Backlog, ObservationTime, limit_ms};
use towpath_plans::transition::{GroupState, Route};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::ActiveProducer;

use super::StarvationWatch;
use super::deletions::Deletions;
use super::groups::{StoppedPartition, WatchedGroup};
use super::logs::{ClusterLogs, Ends, Log, LogQuery};
use super::missing::compare;

/// A broker that is starting reports existing topics as unknown (see `link/topics/gone`), so the backlog of an
/// absent partition is kept for this long.
const ABSENT_MAX: Duration = Duration::from_secs(30);
/// After a start, a working mirror has this time to copy the records that were already waiting.
const FIRST_COPY_MAX: Duration = Duration::from_secs(5);

/// What the earlier checks have found.
#[derive(Default)]
pub(super) struct History {
    pub groups: BTreeMap<String, WatchedGroup>,
    /// Only those that are not empty.
    pub backlogs: BTreeMap<BacklogId, WatchedBacklog>,
    pub deletions: Deletions,
    /// The family's topics that have another ID on the source than the link has mirrored.
    pub recreated_topics: BTreeSet<String>,
    /// When the latest check began, if it was [clear](FamilyCheck::is_clear), on the monotonic clock.
    pub clear_at: Option<Duration>,
    /// Since when every check has been incomplete, on the monotonic clock.
    pub unknown_since: Option<Duration>,
    /// When the first complete check received its offsets, and when the latest check requested them.
    observed: Option<Range<Duration>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BacklogId {
    pub partition: TopicPartition,
    /// The side that has the records.
    pub side: Side,
    /// The stopped group that has not consumed them. `None` for the records that the other side lacks.
    pub stopped_group: Option<String>,
}

#[derive(Default)]
pub(super) struct WatchedBacklog {
    pub backlog: Backlog,
    /// Whether the check in progress has observed it.
    pub is_observed: bool,
    /// Whether the other side has no such partition.
    pub lacks_partition: bool,
    /// The open transaction at which the link has stopped copying.
    pub transaction: Option<OpenTransaction>,
    /// When a check last found such a transaction, on the monotonic clock.
    pub blocked_at: Option<Duration>,
    /// Since when the partition's own cluster has reported that it does not exist.
    absent_since: Option<Duration>,
}

#[derive(Default)]
pub(super) struct OpenTransaction {
    /// The last stable offset: its first offset, or the log start offset if retention has deleted that.
    pub start: i64,
    /// When a check first found it, on the monotonic clock.
    pub since: Duration,
    /// Whether the previous check has found it too.
    pub is_lasting: bool,
    /// How often its producer and its transactional ID have been requested.
    pub descriptions: u32,
    pub producer: Option<ActiveProducer>,
    pub transactional_id: Option<String>,
}

/// Why a check is incomplete.
pub(super) struct Unknown {
    pub cause: String,
    pub fix: String,
}

pub(super) struct FamilyCheck<'a> {
    pub watch: &'a StarvationWatch,
    pub history: History,
    /// The topics to check, each with the family that mirrors it; `None` if that family is not running.
    owners: BTreeMap<String, Option<&'a StarvationWatch>>,
    /// The first reason that was found.
    pub unknown: Option<Unknown>,
}

impl<'a> FamilyCheck<'a> {
    pub(super) fn begin(
        watch: &'a StarvationWatch,
        running: &BTreeMap<&'a str, &'a StarvationWatch>,
    ) -> FamilyCheck<'a> {
        let history = std::mem::take(&mut *watch.history.lock());
        let mut check = FamilyCheck { watch, history, owners: BTreeMap::new(), unknown: None };
        check.update_groups();
        check.find_owners(running);
        check
    }

    fn update_groups(&mut self) {
        let watch = self.watch;
        let link = &watch.link;
        let now = link.env.elapsed();
        let poll_interval = Duration::from_millis(link.plan.link.sync_interval_ms);
        for group in &link.plan.groups {
            let Some(mover) = watch.movers.get(&group.name) else { continue };
            let record = mover.record();
            if record.state == GroupState::Cancelled {
                self.history.groups.remove(&group.name);
                continue;
            }
            let limit =
                Duration::from_millis(limit_ms(link.mirror.limits.topic_check_ms, group.freshness_max_ms));
            let entry = self.history.groups.entry(group.name.clone());
            let watched = entry.or_insert_with(|| WatchedGroup::new(record.clone(), limit));
            watched.update(record, mover, now);
            if !watched.is_known(now, poll_interval) && self.unknown.is_none() {
                self.unknown = Some(Unknown {
                    cause: format!("the service has no recent description of group {}", group.name),
                    fix: "check that the group's coordinators are available on both clusters; the service's log has \
                          the error"
                        .into(),
                });
            }
        }
    }

    fn find_owners(&mut self, running: &BTreeMap<&'a str, &'a StarvationWatch>) {
        let watch = self.watch;
        let link = &watch.link;
        let mirrored = link.mirror.topics();
        let used: BTreeSet<&String> = link.plan.uses.iter().collect();
        // Only a link that writes as a producer stops at an open transaction, which matters without groups too.
        if link.mirror.produces() {
            self.owners.extend(mirrored.iter().map(|topic| (topic.clone(), Some(watch))));
        }
        for topic in self.history.groups.values().flat_map(|group| &group.topics) {
            if self.owners.contains_key(topic) {
                continue;
            }
            if mirrored.contains(topic) || link.plan.mirrors(topic) {
                self.owners.insert(topic.clone(), Some(watch));
                continue;
            }
            if !used.contains(topic) {
                continue;
            }
            // Without an owner in the journal, the topic has moved for good, or another service mirrors it.
            let family = link.journal.with(|recorded| {
                recorded
                    .owning_link_of(topic, link.family(), &link.source.id, &link.target.id)
                    .map(str::to_owned)
            });
            let Some(family) = family else { continue };
            let owner = running.get(family.as_str()).copied();
            if owner.is_none() && self.unknown.is_none() {
                self.unknown = Some(Unknown {
                    cause: format!("{topic} is mirrored by family {family}, which is not running"),
                    fix: format!("remove the cause that `towpath status {}` reports", shell_word(&family)),
                });
            }
            self.owners.insert(topic.clone(), owner);
        }
    }

    /// The running family that mirrors the topic.
    pub(super) fn owner(&self, topic: &str) -> Option<&'a StarvationWatch> {
        self.owners.get(topic).copied().flatten()
    }

    pub(super) fn add_topics(&self, side: Side, query: &mut LogQuery) {
        for (topic, owner) in &self.owners {
            let Some(owner) = owner else { continue };
            let ends = match side {
                _ if owner.link.mirror.produces() => Ends::LastStable,
                Side::Source => Ends::HighWatermark,
                Side::Target => Ends::LogEnd,
            };
            query.add(topic, ends);
        }
    }

    /// Adds the observation of both clusters.
    pub(super) fn record(&mut self, clusters: Both<&ClusterLogs>, time: ObservationTime) {
        let owners = std::mem::take(&mut self.owners);
        self.history.backlogs.retain(|id, watched| {
            watched.is_observed = false;
            let is_absent = matches!(clusters[id.side].log(&id.partition), Ok(None));
            watched.absent_since =
                if is_absent { watched.absent_since.or(Some(time.received)) } else { None };
            let is_deleted = watched.absent_since.is_some_and(|since| time.received >= since + ABSENT_MAX);
            owners.contains_key(&id.partition.topic) && !is_deleted
        });
        for (topic, owner) in &owners {
            if let Some(owner) = owner {
                self.record_topic(topic, owner, clusters, time);
            }
        }
        self.owners = owners;
        self.record_stopped_groups(clusters, time);

        match &mut self.history.observed {
            Some(observed) => observed.end = time.requested,
            None if self.unknown.is_none() => self.history.observed = Some(time.received..time.received),
            None => {}
        }

        // An outage has its own alarm, which the next check may outlast by seconds.
        let watch = self.watch;
        let had_outage =
            |side| watch.reachability.was_unreachable_since(&watch.cluster(side).name, time.requested);
        if self.unknown.is_none() || had_outage(Side::Source) || had_outage(Side::Target) {
            self.history.unknown_since = None;
        } else if self.history.unknown_since.is_none() {
            self.history.unknown_since = Some(time.received);
        }
    }

    fn record_topic(
        &mut self,
        topic: &str,
        owner: &StarvationWatch,
        clusters: Both<&ClusterLogs>,
        time: ObservationTime,
    ) {
        let mut partitions = 0;
        for side in [Side::Source, Side::Target] {
            match clusters[side].partition_count(topic) {
                Ok(count) => partitions = count.max(partitions),
                Err(error) => return self.note_unobserved(topic, side, error),
            }
        }
        for index in 0..partitions as i32 {
            let id = TopicPartition::new(topic, index);
            match (clusters.source.log(&id), clusters.target.log(&id)) {
                (Ok(source), Ok(target)) => self.record_partition(&id, owner, Both { source, target }, time),
                (Err(error), _) => self.note_unobserved(topic, Side::Source, error),
                (_, Err(error)) => self.note_unobserved(topic, Side::Target, error),
            }
        }
    }

    fn note_unobserved(&mut self, topic: &str, side: Side, error: &str) {
        if self.unknown.is_some() || !self.history.groups.values().any(|group| group.topics.contains(topic)) {
            return;
        }
        let cluster = &self.watch.cluster(side).name;
        self.unknown = Some(Unknown {
            cause: format!("{cluster} does not report the end offsets of {topic} ({error})"),
            fix: format!(
                "check that every partition of {topic} has an available leader on {cluster}, and that the service \
                 may describe the topic"
            ),
        });
    }

    fn record_partition(
        &mut self,
        id: &TopicPartition,
        owner: &StarvationWatch,
        logs: Both<Option<Log>>,
        time: ObservationTime,
    ) {
        let mirror = &owner.link.mirror;
        let mut comparison = compare(mirror, id, logs);
        if comparison.is_source_recreated && self.is_own(owner) {
            self.history.recreated_topics.insert(id.topic.clone());
        }
        for side in [Side::Source, Side::Target] {
            let Some(log) = logs[side] else { continue };
            let backlog_id = BacklogId { partition: id.clone(), side, stopped_group: None };
            let missing = std::mem::take(&mut comparison.missing[side]);
            let Some(watched) = observe(&mut self.history.backlogs, backlog_id, missing, log.end, time)
            else {
                continue;
            };
            watched.lacks_partition = logs[side.other()].is_none();
            let start = log.last_stable;
            let is_blocked = mirror.produces() && start < log.end && watched.backlog.first() >= Some(start);
            watched.transaction = match watched.transaction.take() {
                _ if !is_blocked => None,
                Some(known) if known.start == start => Some(OpenTransaction { is_lasting: true, ..known }),
                _ => Some(OpenTransaction { start, since: time.received, ..OpenTransaction::default() }),
            };
            if is_blocked {
                watched.blocked_at = Some(time.requested);
            }
        }
    }

    /// The records after a stopped group's committed offset age only while the group stays stopped, so the lag
    /// of a slow group does not count.
    fn record_stopped_groups(&mut self, clusters: Both<&ClusterLogs>, time: ObservationTime) {
        let backlogs = &mut self.history.backlogs;
        let mut stopped = BTreeSet::new();
        for (name, group) in &self.history.groups {
            for StoppedPartition { id, side, committed } in group.stopped_partitions() {
                if !self.owners.contains_key(&id.topic) {
                    continue;
                }
                let log = clusters[side].log(&id);
                let id = BacklogId { partition: id, side, stopped_group: Some(name.clone()) };
                // A consumer that uses `assign()` commits without being a member.
                if backlogs.get(&id).is_some_and(|watched| watched.backlog.first() != Some(committed)) {
                    backlogs.remove(&id);
                }
                if let Ok(Some(log)) = log
                    && group.is_current()
                {
                    observe(backlogs, id.clone(), Some(committed..log.end), log.end, time);
                }
                stopped.insert(id);
            }
        }
        backlogs.retain(|id, _| id.stopped_group.is_none() || stopped.contains(id));
    }

    pub(super) fn is_own(&self, owner: &StarvationWatch) -> bool {
        owner.link.family() == self.watch.link.family()
    }

    /// Whether a check has been complete. An open transaction counts only if a second check finds it too.
    pub(super) fn has_result(&self) -> bool {
        let has_transaction = self.history.backlogs.values().any(|watched| watched.transaction.is_some());
        self.history.observed.as_ref().is_some_and(|observed| !observed.is_empty() || !has_transaction)
    }

    /// Whether the check was complete, and has found nothing that the next one must follow.
    pub(super) fn is_clear(&self) -> bool {
        self.unknown.is_none() && self.history.backlogs.is_empty() && !self.history.deletions.has_gaps()
    }

    /// The shortest limit of the family's groups.
    pub(super) fn limit(&self) -> Duration {
        let without_groups = Duration::from_millis(limit_ms(self.watch.link.mirror.limits.topic_check_ms, 0));
        self.history.groups.values().map(|group| group.limit).min().unwrap_or(without_groups)
    }

    /// The groups that have lacked the backlog's records for longer than their limit.
    pub(super) fn starving_groups(&self, id: &BacklogId, watched: &WatchedBacklog) -> Vec<&str> {
        let age = watched.backlog.age();
        let mut starving = Vec::new();
        for (name, group) in self.history.groups.iter().filter(|(_, group)| age >= group.limit) {
            let lacks_records = match &id.stopped_group {
                Some(stopped) => stopped == name,
                None => group.needs(&id.partition, id.side.other()),
            };
            if lacks_records {
                starving.push(name.as_str());
            }
        }
        starving
    }

    /// Whether a group lacks records whose age is unknown, because they were already missing when the family
    /// started. The group may have been starving before that restart, whatever the cause is.
    pub(super) fn has_unknown_age(&self, id: &BacklogId, watched: &WatchedBacklog) -> bool {
        let Some(observed) = &self.history.observed else { return false };
        let age = watched.backlog.age();
        if observed.is_empty() || age < observed.end - observed.start {
            return false;
        }
        let is_lasting = age >= FIRST_COPY_MAX.min(self.limit() / 2);
        if let Some(name) = &id.stopped_group {
            let Some(group) = self.history.groups.get(name) else { return false };
            // A move stops its group on purpose, and no group has waited for longer than its plan is linked.
            return is_lasting
                && age < group.limit
                && group.record.route() != Route::Draining
                && self.linked_for() >= age + group.limit;
        }
        let is_paused = self.owner(&id.partition.topic).is_some_and(|owner| owner.link.is_paused());
        let is_lacking =
            |group: &WatchedGroup| age < group.limit && group.needs(&id.partition, id.side.other());
        (is_paused || is_lasting) && self.history.groups.values().any(is_lacking)
    }

    fn linked_for(&self) -> Duration {
        let link = &self.watch.link;
        let now_ms = link.env.now_ms();
        let linked_ms =
            link.journal.with(|recorded| Some(recorded.families.get(link.family())?.linked.at_ms));
        Duration::from_millis(u64::try_from(now_ms - linked_ms.unwrap_or(now_ms)).unwrap_or(0))
    }

    /// For how long an ordinary transaction may be open in the backlog's log. Applications such as Flink commit
    /// only every few minutes. A transaction on the side that the link writes to is never ordinary.
    pub(super) fn ordinary_transaction_max(&self, id: &BacklogId) -> Duration {
        match self.owner(&id.partition.topic) {
            Some(owner) if id.side == owner.link.mirror.origin() => {
                Duration::from_millis(owner.link.plan.gates.open_transaction_ms_max)
            }
            _ => Duration::ZERO,
        }
    }

    /// Whether an open transaction has blocked the backlog for too long. An ordinary transaction counts only if
    /// a group starves. So does the topic of another family, because that family has the same alarm.
    pub(super) fn is_blocked_too_long(&self, id: &BacklogId, watched: &WatchedBacklog) -> bool {
        let age = watched.backlog.age();
        if watched.transaction.is_none() || age < self.limit() {
            return false;
        }
        let is_own = self.owner(&id.partition.topic).is_some_and(|owner| self.is_own(owner));
        (is_own && age >= self.ordinary_transaction_max(id)) || !self.starving_groups(id, watched).is_empty()
    }
}

/// Updates a backlog, and returns it unless it is empty.
fn observe(
    backlogs: &mut BTreeMap<BacklogId, WatchedBacklog>,
    id: BacklogId,
    missing: impl IntoIterator<Item = Range<i64>>,
    end: i64,
    time: ObservationTime,
) -> Option<&mut WatchedBacklog> {
    let mut watched = backlogs.remove(&id).unwrap_or_default();
    watched.backlog.observe(missing, end, time);
    watched.is_observed = true;
    let has_offsets = watched.backlog.first().is_some();
    if has_offsets { Some(backlogs.entry(id).or_insert(watched)) } else { None }
}
