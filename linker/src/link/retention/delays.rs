//! Delays the copy of a deletion until the planned groups on the copy's side have consumed the records. The
//! groups' offsets are requested only while a deletion waits.
//!
//! Kafka does not report whether DeleteRecords or retention has advanced a log start offset, so both are delayed.
//! Records still expire: a Kafka cluster applies its own retention to the copy, and the link applies
//! `retention.ms` to the bundled broker's mirror topics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_base::cluster::removal::permitted_records;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::Recorded;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_groups::positions::{Committed, committed};
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::changes::{consumes_on, first_needed};
use towpath_plans::gates::shell_option;
use towpath_plans::removal::Permit;
use towpath_wire::client::TopicPartition;

use super::Retention;
use super::retained::first_retained;
use crate::link::agreements::UncopiedDeletion;
use crate::link::alarms::one_for_each_topic;

/// A delay raises the alarm after this many topic checks, which is a minute by default.
const TOPIC_CHECKS_UNTIL_ALARM: u32 = 12;

/// All offsets are those of the side in the key, which has the copy.
#[derive(Default)]
pub(crate) struct Deletions {
    /// `None` for a mirror without a plan, which has no groups.
    pub journal: Option<Journal>,
    /// No group needs the records before these offsets.
    approved: Mutex<BTreeMap<(Side, TopicPartition), i64>>,
    delays: Mutex<BTreeMap<(Side, TopicPartition), Delay>>,
}

#[derive(Clone)]
struct Delay {
    /// The end of the oldest deletion that waits.
    before: i64,
    /// The end of the latest deletion that waits.
    latest_before: i64,
    /// When the waiting records are next examined, on the monotonic clock.
    examine_at: Duration,
    /// This group is polled first, so a stopped group costs one request, however many groups the family has.
    slowest_group: Option<String>,
    alarm: Option<Alarm>,
}

impl Delay {
    fn new(before: i64, examine_at: Duration) -> Delay {
        Delay { before, latest_before: before, examine_at, slowest_group: None, alarm: None }
    }
}

/// The group that delays a deletion most.
struct Obstacle {
    group: String,
    /// The first offset that it needs, or why its offsets are unknown.
    needed: Result<i64, String>,
}

/// The responses of one comparison, by group.
type PolledGroups = BTreeMap<String, Result<Committed, String>>;

impl Retention {
    /// MirrorAppend carries the source's log start offset, so a new partition must wait for the first approval.
    pub(crate) fn withhold_deletions(&self, replicator: &Replicator) {
        if self.mirror.features.has_mirror_topics && self.deletions.journal.is_some() {
            replicator.withhold_deletions();
        }
    }

    /// When records that wait for their deletion are examined again, on the monotonic clock.
    pub(super) fn next_examination(&self) -> Duration {
        self.mirror.env.elapsed()
            + Duration::from_millis(self.mirror.limits.topic_check_ms) * TOPIC_CHECKS_UNTIL_ALARM
    }

    /// Returns the part of each deletion on `side` that may happen now. `due` has all deletions that wait.
    pub(super) async fn limit_deletions(&self, side: Side, due: Vec<Permit>) -> Vec<Permit> {
        let Some(journal) = &self.deletions.journal else { return due };
        let now = self.mirror.env.elapsed();
        let examine_at = self.next_examination();
        let mut polled = PolledGroups::new();
        let mut delays = BTreeMap::new();
        let mut allowed = Vec::new();
        for permit in due {
            let Some((id, before)) = permitted_records(&permit) else { continue };
            let key = (side, id.clone());
            let log_start = self.log_start(side, &id).unwrap_or(0);
            let approved = self.deletions.approved.lock().get(&key).copied().unwrap_or(0);
            let mut limit = approved.max(log_start).min(before);
            if limit < before {
                let earlier = self.deletions.delays.lock().get(&key).cloned();
                let mut groups = journal.with(|recorded| readers(recorded, &self.mirror.link, side, &id));
                if let Some(slowest) = earlier.as_ref().and_then(|delay| delay.slowest_group.as_ref()) {
                    groups.sort_by_key(|group| group != slowest);
                }
                match self.slowest(side, &id, groups, limit, &mut polled).await {
                    None => limit = before,
                    Some(obstacle) => {
                        limit =
                            obstacle.needed.as_ref().map_or(limit, |needed| (*needed).clamp(limit, before));
                        let earlier = earlier.filter(|delay| limit < delay.before);
                        let mut delay = earlier.unwrap_or_else(|| Delay::new(before, examine_at));
                        if delay.examine_at <= now {
                            if obstacle.needed.is_ok() {
                                limit = Box::pin(self.first_kept(side, &id, limit..before)).await;
                            }
                            delay.examine_at = examine_at;
                            delay.alarm = Some(self.delay_alarm(side, &id, limit..before, &obstacle));
                        }
                        if limit >= delay.before {
                            delay = Delay::new(before, examine_at);
                        }
                        if limit < before {
                            delay.latest_before = before;
                            delay.slowest_group = Some(obstacle.group);
                            delays.insert(key.clone(), delay);
                        }
                    }
                }
            }
            if limit > log_start {
                self.deletions.approved.lock().insert(key, limit);
                allowed.push(permit.limited_to(limit));
            }
        }
        let mut known = self.deletions.delays.lock();
        known.retain(|(of, _), _| *of != side);
        known.extend(delays);
        allowed
    }

    /// The topic's deletions that no longer follow, because the producers were rolled back. No cluster can report
    /// them after a restart, so the caller stores the result. `stored` is its previous result.
    pub(crate) fn uncopied_deletions(
        &self,
        topic: &str,
        stored: &[UncopiedDeletion],
    ) -> Vec<UncopiedDeletion> {
        let side = self.mirror.origin();
        if side == Side::Target {
            // `purges` reports the records that only the target has.
            return Vec::new();
        }
        let key = |partition| (side, TopicPartition::new(topic, partition));
        let mut delays = self.deletions.delays.lock();
        for deletion in stored.iter().filter(|deletion| deletion.side == side) {
            delays
                .entry(key(deletion.partition))
                .or_insert_with(|| Delay::new(deletion.before, Duration::ZERO));
        }
        let mut uncopied = Vec::new();
        for ((_, id), delay) in delays.range(key(0)..=key(i32::MAX)) {
            uncopied.push(UncopiedDeletion { side, partition: id.partition, before: delay.latest_before });
        }
        drop(delays);
        uncopied.retain(|deletion| {
            let id = TopicPartition::new(topic, deletion.partition);
            self.log_start(side, &id).is_none_or(|start| start < deletion.before)
        });
        uncopied
    }

    pub(crate) fn deletion_alarms(&self) -> Vec<Alarm> {
        let delays = self.deletions.delays.lock().clone();
        let mut alarms = Vec::new();
        for ((side, id), Delay { latest_before: before, alarm, .. }) in delays {
            if side != self.mirror.origin() {
                alarms.extend(alarm);
            } else if side == Side::Source && self.log_start(side, &id).is_some_and(|start| start < before) {
                let cause = format!(
                    "{id}: the {side} keeps records that the {} has deleted, because the producers moved while that \
                     deletion was delayed",
                    side.other()
                );
                let fix = format!(
                    "when the groups have consumed them, delete the records before offset {before} on the {side} with \
                     kafka-delete-records.sh"
                );
                alarms.push(Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).of_topic(&id.topic));
            }
        }
        one_for_each_topic(alarms).into_iter().map(|alarm| alarm.named("deleted records")).collect()
    }

    fn log_start(&self, side: Side, id: &TopicPartition) -> Option<i64> {
        Some(self.mirror.partition(id)?.replicator.positions().of(side).start)
    }

    /// `None` if none of `groups` consumes the topic. The search ends at a group that needs the offset `approved`.
    async fn slowest(
        &self,
        side: Side,
        id: &TopicPartition,
        groups: Vec<String>,
        approved: i64,
        polled: &mut PolledGroups,
    ) -> Option<Obstacle> {
        let mut slowest: Option<(i64, String)> = None;
        for group in groups {
            if !polled.contains_key(&group) {
                let mut response = committed(self.mirror.client(side), &group).await;
                if side == Side::Target {
                    response = response.map_err(LinkerError::at_target);
                }
                polled.insert(group.clone(), response.map_err(|error| error.one_line()));
            }
            let offsets = match &polled[&group] {
                Ok(offsets) => offsets,
                Err(error) => return Some(Obstacle { needed: Err(error.clone()), group }),
            };
            let in_topic = offsets.iter().filter(|(of, at)| of.topic == id.topic && at.offset >= 0);
            let in_topic: BTreeMap<i32, i64> = in_topic.map(|(of, at)| (of.partition, at.offset)).collect();
            if let Some(needed) = first_needed(&in_topic, id.partition)
                && slowest.as_ref().is_none_or(|(lowest, _)| needed < *lowest)
            {
                slowest = Some((needed, group));
                if needed <= approved {
                    break;
                }
            }
        }
        slowest.map(|(needed, group)| Obstacle { group, needed: Ok(needed) })
    }

    /// The first of `offsets` from which a group can still receive a record, or their end. A committed offset may
    /// stay before a transaction's marker forever. A failed request keeps the records.
    async fn first_kept(&self, side: Side, id: &TopicPartition, offsets: Range<i64>) -> i64 {
        let mut expired_before_ms = None;
        if side == Side::Target && self.mirror.features.has_mirror_topics {
            let retention_ms = self.purges.of(id).and_then(|examined| examined.retention_ms);
            expired_before_ms = retention_ms.map(|ms| self.mirror.env.now_ms() - ms);
        }
        first_retained(self.mirror.client(side), id, offsets.clone(), expired_before_ms)
            .await
            .unwrap_or(offsets.start)
    }

    fn delay_alarm(&self, side: Side, id: &TopicPartition, kept: Range<i64>, obstacle: &Obstacle) -> Alarm {
        let group = &obstacle.group;
        let (reason, fix) = match &obstacle.needed {
            Ok(_) => (
                format!("group {group} has not consumed them"),
                format!(
                    "let the group consume these records; to delete them at once, stop its consumers, and skip them \
                     in each such partition: `kafka-consumer-groups.sh --bootstrap-server {} {} {} --reset-offsets \
                     --to-offset {} --execute`; if the group is abandoned, run that tool with `--delete-offsets` for \
                     the topic instead",
                    self.mirror.client(side).config().bootstrap.join(","),
                    shell_option("--group", group),
                    shell_option("--topic", &format!("{}:{}", id.topic, id.partition)),
                    kept.end
                ),
            ),
            Err(error) => (
                format!("the committed offsets of group {group} are unknown: {error}"),
                format!(
                    "check that the {side} responds, and that the service has Describe on the group there"
                ),
            ),
        };
        let cause = format!(
            "{id}: the {side} keeps offsets {} to {}, whose records the {} has deleted, because {reason}",
            kept.start,
            kept.end - 1,
            side.other()
        );
        Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).of_topic(&id.topic)
    }
}

/// The groups and sink connectors that may consume the partition on `side`, in all families that use its topic.
fn readers(recorded: &Recorded, family: &str, side: Side, id: &TopicPartition) -> Vec<String> {
    let Some(owner) = recorded.families.get(family).map(|record| &record.linked) else { return Vec::new() };
    let mut groups = Vec::new();
    for record in recorded.possible_readers(&owner.plan) {
        let (linked, plan) = (&record.linked, &record.linked.plan);
        let is_reader = (plan.family == family || plan.uses.contains(&id.topic))
            && linked.source_cluster_id == owner.source_cluster_id
            && linked.target_cluster_id == owner.target_cluster_id;
        // The groups of a completed family keep consuming on the target.
        if !is_reader || (record.is_over() && side == Side::Source) {
            continue;
        }
        for group in &plan.groups {
            if consumes_on(record.groups.get(&group.name), side, id.partition) {
                groups.push(group.name.clone());
            }
        }
        let connectors = record.connectors.values().filter(|moved| moved.side == side);
        groups.extend(connectors.filter_map(|moved| moved.group.clone()));
    }
    groups
}
