//! Reports the records that a group's own cluster deleted before the group had consumed them, if the other
//! cluster still has them. The gap is gone as soon as the group has committed past it, so this is an incident.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use towpath_linker_base::state::ReportedGap;
use towpath_linker_mirror::maps::Both;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};
use towpath_plans::gates::{is_repartition_topic, shell_option};
use towpath_plans::starvation::{Backlog, DeletionWatch, ObservationTime, RecordSearch, SearchResult};
use towpath_wire::client::admin::describe_topic_configs;
use towpath_wire::client::{Client, Protocol, TopicPartition};
use uuid::Uuid;

use super::StarvationWatch;
use super::family_check::FamilyCheck;
use super::groups::ConsumedPartition;
use super::logs::ClusterLogs;
use super::missing::retained_copies;
use crate::moves::record_search::{find_record, run};

/// What the earlier checks of one family have found.
#[derive(Default)]
pub(super) struct Deletions {
    watches: BTreeMap<Reader, DeletionWatch>,
    /// The gaps that have been neither reported nor dismissed.
    gaps: BTreeMap<Reader, Gap>,
}

/// A group in one partition, on the side where it consumes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Reader {
    group: String,
    partition: TopicPartition,
    side: Side,
}

struct Gap {
    topic_id: Uuid,
    offsets: Range<i64>,
    /// When the other side is examined, on the monotonic clock.
    due: Duration,
    /// The other side's offsets and their search, if the check in progress must examine them.
    examination: Option<(Range<i64>, RecordSearch)>,
}

struct Examined {
    /// The index of the family's check.
    family: usize,
    reader: Reader,
    copies: Range<i64>,
    /// `None` if a request has failed.
    has_records: Option<bool>,
}

/// Adds the observation of both clusters.
pub(super) fn record(check: &mut FamilyCheck<'_>, clusters: Both<&ClusterLogs>, time: ObservationTime) {
    let mut deletions = std::mem::take(&mut check.history.deletions);
    deletions.find_gaps(check, clusters, time.received);
    deletions.gaps.retain(|reader, gap| {
        gap.examination = None;
        let id = &reader.partition;
        let Some(owner) = check.owner(&id.topic) else { return false };
        if time.received < gap.due {
            return true;
        }
        let logs = match (clusters.source.log(id), clusters.target.log(id)) {
            (Ok(Some(source)), Ok(Some(target))) => Both { source, target },
            (Err(_), _) | (_, Err(_)) => return true,
            (Ok(None), _) | (_, Ok(None)) => return false,
        };
        let copies = retained_copies(&owner.link.mirror, id, reader.side, gap.offsets.clone(), logs);
        if copies.is_empty() {
            return false;
        }
        let mut backlog = Backlog::default();
        backlog.observe(Some(copies.clone()), logs[reader.side.other()].end, time);
        gap.examination = Some((copies, RecordSearch::new(&backlog, false)));
        true
    });
    check.history.deletions = deletions;
}

impl Deletions {
    pub(super) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    fn find_gaps(&mut self, check: &FamilyCheck<'_>, clusters: Both<&ClusterLogs>, now: Duration) {
        let mut earlier = std::mem::take(&mut self.watches);
        for (name, group) in check.history.groups.iter().filter(|(_, group)| !group.record.state.is_over()) {
            for ConsumedPartition { id, side, commit } in group.consumed_partitions() {
                let Some(owner) = check.owner(&id.topic) else { continue };
                // Kafka Streams deletes these records directly after it has committed them.
                if is_repartition_topic(name, &id.topic) {
                    continue;
                }
                let log = clusters[side].log(&id);
                let reader = Reader { group: name.clone(), partition: id, side };
                let mut watch = earlier.remove(&reader).unwrap_or_default();
                if log.is_err() {
                    watch.miss_observation();
                }
                if let Ok(Some(log)) = log
                    && let Some(offsets) = watch.observe(log.start, commit)
                {
                    // The link may repeat a deletion of the origin on the other side. The group has then lost
                    // what it would have lost without the migration.
                    let due = if side == owner.link.mirror.origin() { now + check.limit() } else { now };
                    let end = offsets.end;
                    let gap = self.gaps.entry(reader.clone()).or_insert(Gap {
                        topic_id: log.topic_id,
                        offsets,
                        due,
                        examination: None,
                    });
                    gap.offsets.end = end;
                }
                self.watches.insert(reader, watch);
            }
        }
    }
}

/// Examines the gaps that are due, and raises the incidents. A gap that cannot be examined stays.
pub(super) async fn report(checks: &mut [FamilyCheck<'_>]) {
    let mut examinations = Vec::new();
    for (family, check) in checks.iter_mut().enumerate() {
        let watch = check.watch;
        for (reader, gap) in &mut check.history.deletions.gaps {
            let Some((copies, search)) = gap.examination.take() else { continue };
            let own = watch.cluster(reader.side).client.clone();
            let other = watch.cluster(reader.side.other()).client.clone();
            let reader = reader.clone();
            let examination = async move {
                let has_records = has_records(&own, &other, &reader.partition, search).await;
                Examined { family, reader, copies, has_records }
            };
            examinations.push(examination.boxed());
        }
    }
    for Examined { family, reader, copies, has_records } in run(examinations).await {
        let Some(has_records) = has_records else { continue };
        let check = &mut checks[family];
        if let Some(gap) = check.history.deletions.gaps.remove(&reader)
            && has_records
            && let Some(mover) = check.watch.movers.get(&reader.group)
        {
            let alarm = alarm(check.watch, &reader, &gap.offsets, &copies);
            let reported = ReportedGap {
                side: reader.side,
                topic: reader.partition.topic.clone(),
                topic_id: gap.topic_id.to_string(),
                partition: reader.partition.partition,
                offsets: gap.offsets,
            };
            mover.report_gap(reported, alarm);
        }
    }
}

/// Only the log cleaner advances the start of a topic that is only compacted, past records that are obsolete.
async fn has_records(
    own: &Client,
    other: &Client,
    id: &TopicPartition,
    search: RecordSearch,
) -> Option<bool> {
    let mut described = describe_topic_configs(own, &[id.topic.as_str()]).await.ok()?;
    let policy = described.remove(&id.topic)?.ok()?.remove("cleanup.policy").and_then(|config| config.value);
    if policy.is_some_and(|policy| !policy.contains("delete")) {
        return Some(false);
    }
    let found = find_record(other, id, search, &[]).await.ok()?;
    Some(found != SearchResult::NoRecord)
}

fn alarm(watch: &StarvationWatch, reader: &Reader, offsets: &Range<i64>, copies: &Range<i64>) -> Alarm {
    let id = &reader.partition;
    let (own, other) = (watch.cluster(reader.side), watch.cluster(reader.side.other()));
    let cause = format!(
        "{} deleted offsets {} to {} of {id} before the group had committed them, and {} still has these records \
         at offsets {} to {}",
        own.name,
        offsets.start,
        offsets.end - 1,
        other.name,
        copies.start,
        copies.end - 1
    );
    let is_secured = other.config.security.protocol != Protocol::Plaintext;
    let read = format!(
        "kafka-console-consumer.sh --bootstrap-server {}{} {} --partition {} --offset {} --max-messages {} \
         --isolation-level read_committed --timeout-ms 10000",
        other.config.bootstrap.join(","),
        if is_secured { " --consumer.config client.properties" } else { "" },
        shell_option("--topic", &id.topic),
        id.partition,
        copies.start,
        copies.end - copies.start
    );
    let action = if reader.side == Side::Target { FixAction::Rollback } else { FixAction::Cutover };
    let move_group = action.of(watch.link.family()).for_group(&reader.group);
    let fix = format!(
        "check the retention of {} on {}, and look for further ranges in the evidence; read the records with \
         `{read}`, or have them and all later ones delivered: run `{move_group}`, and reset the group to offset {} \
         on {}",
        id.topic, own.name, copies.start, other.name
    );
    Alarm::new(AlarmKind::RecordsSkipped, cause, fix).of_cluster(&own.name).of_topic(&id.topic)
}
