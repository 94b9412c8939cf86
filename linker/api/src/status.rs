//! The status of the service, of its families and of their groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, FixCommand};
use towpath_plans::evidence::TopicKeyOrder;
use towpath_plans::failover::Failover;
use towpath_plans::gates::{Permission, Verdict};
use towpath_plans::owners::OwnerAnswer;
use towpath_plans::transition::{GroupMove, LinkRecord, LinkState, ProducersMove};
use utoipa::ToSchema;

use crate::outcome::DiffReport;
use crate::{
    CatchUp, EstateProgress, GroupRedeploy, NameSwitch, NextStep, OffsetsStatus, ProducerRedeploy,
    RemainingWrites, SourceWatch, TableStatus, ThrottledClient, UnderWay, UnplannedGroups, WorkerStatus,
};

/// The status of every family of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceStatus {
    /// The service's configured name.
    pub service: String,
    /// The service's software version.
    pub version: String,
    /// Running families, and those that have failed over and wait for their source, sorted by name.
    pub families: Vec<FamilyStatus>,
    /// Families that are linked but not running yet, each with the reason.
    pub starting: BTreeMap<String, String>,
    /// Unreachable clusters, with the affected families and groups.
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// Conditions of the whole service that need an operator, most severe first.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// The same alarms in the same order, with their kinds, subjects and commands.
    #[serde(default, deserialize_with = "known_alarms")]
    pub alarm_details: Vec<Alarm>,
    /// Operations in progress, oldest first.
    #[serde(default)]
    pub under_way: Vec<UnderWay>,
    /// Cancelled and completed families as recorded in the journal, sorted by name.
    #[serde(default)]
    pub ended: Vec<FamilyStatus>,
    /// How much of each source cluster has been migrated; empty until the service has scanned one.
    #[serde(default)]
    pub estates: Vec<EstateProgress>,
    /// The Iceberg tables that have not been removed, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<TableStatus>,
    /// The connected workers, sorted by name.
    #[serde(default)]
    pub workers: Vec<WorkerStatus>,
    /// When the status was assembled, in milliseconds since the epoch.
    pub observed_ms: i64,
}

/// The status of one family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FamilyStatus {
    /// Family name.
    pub family: String,
    /// Hash of the active plan.
    pub plan_hash: String,
    /// The cluster that the family leaves.
    pub source: ClusterSeen,
    /// The cluster that the family moves to.
    pub target: ClusterSeen,
    /// The state of the link.
    pub link: LinkSeen,
    /// What happens next; absent unless the family is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<NextStep>,
    /// Whether each owner redeploys now, waits, or is done: one entry for each group, and then one for the
    /// producers of each topic.
    #[serde(default)]
    pub owners: Vec<OwnerAnswer>,
    /// Mirrored topics, sorted by name.
    pub topics: Vec<TopicStatus>,
    /// Groups, in the order in which the plan moves them.
    pub groups: Vec<GroupStatus>,
    /// Groups that consume the family's topics on the source cluster and that no plan moves; absent once the
    /// family has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplanned: Option<UnplannedGroups>,
    /// Where the applications' bootstrap name leads; present if the source has a `client_bootstrap`, or its
    /// `bootstrap` leads to the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_switch: Option<NameSwitch>,
    /// Where the producers write; absent if they have never moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producers: Option<ProducersSeen>,
    /// Which producers connect through the bundled broker; absent after the producer cutover, and if none has
    /// for 10 minutes and the source has no `client_bootstrap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producer_redeploy: Option<ProducerRedeploy>,
    /// Present after the producer cutover until no producer has written to the source cluster for the quiet
    /// period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_writes: Option<RemainingWrites>,
    /// The same for a Kafka target, after a producer rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_writes: Option<RemainingWrites>,
    /// What protects a completed family from clients that still use the source; absent once that watch has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_watch: Option<SourceWatch>,
    /// The latest cutover without the source; absent once the producers have been rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
    /// The topics in which direct writes have reordered keys; absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_order: Vec<TopicKeyOrder>,
    /// Whether records have the same offsets on both clusters; absent for the bundled broker, and once the
    /// family has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets: Option<OffsetsStatus>,
    /// The clients that a cluster has throttled in the last minute; absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub throttled: Vec<ThrottledClient>,
    /// The time until the backlog is mirrored and compared; absent if there is no backlog, or the link is
    /// paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUp>,
    /// A summary of the diff.
    pub diff: DiffSeen,
    /// Current differences in topic configs and partition counts between the clusters.
    pub differences: Vec<Difference>,
    /// Permissions that the service lacks on the source cluster, each with the command that grants it.
    #[serde(default)]
    pub missing_rights: Vec<Permission>,
    /// Differences in client access between the clusters; present if the plan has `security: copy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessSeen>,
    /// The family's unreachable clusters. Each is also listed at the start of `alarms`.
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// Conditions that need an operator, most severe first.
    pub alarms: Vec<String>,
    /// The same alarms in the same order, with their kinds, subjects and commands.
    #[serde(default, deserialize_with = "known_alarms")]
    pub alarm_details: Vec<Alarm>,
    /// When the status was assembled, in milliseconds since the epoch.
    pub observed_ms: i64,
}

impl FamilyStatus {
    /// The direct writes of a producer that still uses the source after the producer cutover, if one is observed.
    pub fn source_writer(&self) -> Option<&RemainingWrites> {
        self.source_writes.as_ref().filter(|writes| writes.is_recent(self.observed_ms))
    }
}

/// A newer service may have kinds and commands that this version lacks. The list is then empty, and a client
/// shows the alarms' sentences instead of failing.
pub(crate) fn known_alarms<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Alarm>, D::Error> {
    let json = serde_json::Value::deserialize(deserializer)?;
    Ok(serde_json::from_value(json).unwrap_or_default())
}

/// The identity of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSeen {
    /// The cluster's name in the service configuration.
    pub name: String,
    /// The cluster ID that its brokers report.
    pub id: String,
}

/// The state of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkSeen {
    /// `created`, `mirroring`, `paused`, `halted`, `cancelled` or `completed`.
    pub state: String,
    /// Why the link is in this state; may be empty.
    pub reason: String,
    /// When the link entered this state, in milliseconds since the epoch, if known.
    #[schema(required)]
    pub since_ms: Option<i64>,
}

impl From<&LinkRecord> for LinkSeen {
    fn from(record: &LinkRecord) -> LinkSeen {
        let (state, reason, since_ms) = match &record.state {
            LinkState::Created => ("created", "mirror topics are being created".into(), None),
            LinkState::Mirroring => ("mirroring", String::new(), None),
            LinkState::Paused { reason, since_ms } => ("paused", reason.clone(), Some(*since_ms)),
            LinkState::Halted => {
                let first = record.halts.first();
                let more = match record.halts.len() {
                    0 | 1 => String::new(),
                    count => format!(" (and {} more)", count - 1),
                };
                let reason = first.map(|halt| format!("{}{more}", halt.reason)).unwrap_or_default();
                ("halted", reason, record.halts.iter().map(|halt| halt.since_ms).min())
            }
            LinkState::Cancelled => ("cancelled", "every group is on the source".into(), None),
            LinkState::Completed => ("completed", "every group is permanently on the target".into(), None),
        };
        LinkSeen { state: state.into(), reason, since_ms }
    }
}

/// The status of a mirrored topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicStatus {
    /// Topic name.
    pub name: String,
    /// Sorted by index.
    pub partitions: Vec<PartitionStatus>,
}

impl TopicStatus {
    /// The largest lag of its partitions; `None` if one of them has never caught up.
    pub fn lag_ms(&self) -> Option<i64> {
        let lags: Option<Vec<i64>> = self.partitions.iter().map(|partition| partition.lag_ms).collect();
        lags.map(|lags| lags.into_iter().max().unwrap_or_default())
    }

    /// The mirror lag in offsets, summed over all partitions.
    pub fn lag_messages(&self) -> i64 {
        self.partitions.iter().map(|partition| partition.lag_messages).sum()
    }
}

/// The status of a mirrored partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionStatus {
    /// Partition index.
    pub index: i32,
    /// Log start offset on the source cluster.
    pub source_log_start: i64,
    /// High watermark in the source cluster's latest response.
    pub source_high_watermark: i64,
    /// Log start offset on the target cluster.
    pub target_log_start: i64,
    /// Log end offset on the target cluster.
    pub target_log_end: i64,
    /// Mirror lag in offsets.
    pub lag_messages: i64,
    /// Mirror lag in milliseconds; null if the mirror has never caught up.
    #[schema(required)]
    pub lag_ms: Option<i64>,
    /// Why mirroring has halted; null unless it has.
    #[schema(required)]
    pub halted: Option<Halt>,
}

/// Why a partition is not mirrored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = PartitionHalt)]
pub struct Halt {
    /// The cause, with offsets.
    pub reason: String,
    /// What an operator must do.
    pub fix: String,
    /// The Towpath command of `fix`; absent if the fix has none that the service would accept now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<FixCommand>,
    /// When mirroring halted, in milliseconds since the epoch.
    pub since_ms: i64,
}

/// The status of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupStatus {
    /// The group's record in the journal.
    pub record: GroupMove,
    /// Members on the source cluster, including held and forwarded members; the holder and the fence member
    /// are not counted.
    pub source_members: u32,
    /// Active members on the target cluster.
    pub target_members: u32,
    /// Members and `assign()` consumers that are held on the target cluster.
    pub held_members: u32,
    /// The progress of the redeploy; present once a group with `redeploy: rolling` has been described.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redeploy: Option<GroupRedeploy>,
    /// Committed offsets on both clusters.
    pub positions: Vec<PositionSeen>,
    /// The end of the rollback window, in milliseconds since the epoch; null if no limit is known.
    #[schema(required)]
    pub way_back_until_ms: Option<i64>,
    /// The partition whose retention limits the rollback window.
    #[schema(required)]
    pub way_back_limited_by: Option<String>,
    /// Conditions that need an operator, such as an expired fence or consumers that were left behind.
    pub alarms: Vec<String>,
    /// The same alarms in the same order, with their kinds, subjects and commands.
    #[serde(default, deserialize_with = "known_alarms")]
    pub alarm_details: Vec<Alarm>,
    /// How to roll back with Kafka's own tools; present if the group is on a target cluster that is
    /// unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_sheet: Option<String>,
    /// How long the group stays held on its inactive side if the linking service stops, in milliseconds: the
    /// session timeout that the cluster granted. Absent if no hold depends on the service, or if the timeout
    /// is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_timeout_ms: Option<u64>,
    /// When the first of the plan's `transactional_ids` expires on the cluster where the group is held, in
    /// milliseconds since the epoch; absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactional_ids_expire_ms: Option<i64>,
    /// The move that waits until the group is ready (`--when-ready`), if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub armed: Option<ArmedSeen>,
    /// When the group was last described, in milliseconds since the epoch.
    pub observed_ms: i64,
}

impl GroupStatus {
    /// Replaces the alarms in both of their forms.
    pub fn set_alarms(&mut self, alarms: Vec<Alarm>) {
        self.alarms = alarms.iter().map(Alarm::sentence).collect();
        self.alarm_details = alarms;
    }

    /// The number of members that the target cluster forwards to the coordinator on the source cluster.
    pub fn forwarded_members(&self) -> u32 {
        let direct = self.redeploy.as_ref().map(|redeploy| redeploy.on_source.len() as u32);
        direct.map_or(0, |direct| self.source_members.saturating_sub(direct))
    }

    /// The status of a group that has not been described yet: only its journal record.
    pub fn unobserved(record: GroupMove) -> GroupStatus {
        GroupStatus {
            record,
            source_members: 0,
            target_members: 0,
            held_members: 0,
            redeploy: None,
            positions: Vec::new(),
            way_back_until_ms: None,
            way_back_limited_by: None,
            alarms: Vec::new(),
            alarm_details: Vec::new(),
            recovery_sheet: None,
            hold_timeout_ms: None,
            transactional_ids_expire_ms: None,
            armed: None,
            observed_ms: 0,
        }
    }
}

/// An armed cutover or rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArmedSeen {
    /// Operation ID.
    pub operation: String,
    /// `cutover` or `rollback`.
    pub verb: String,
    /// Who armed the move.
    pub actor: String,
    /// When the move expires, in milliseconds since the epoch.
    pub expires_ms: i64,
}

/// A group's committed offsets in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PositionSeen {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// Committed offset on the source cluster, if any.
    #[schema(required)]
    pub source: Option<i64>,
    /// Committed offset on the target cluster, if any.
    #[schema(required)]
    pub target: Option<i64>,
    /// Consumer lag on the cluster that the group is routed to.
    #[schema(required)]
    pub lag_messages: Option<i64>,
}

/// The status of a family's producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProducersSeen {
    /// The cluster that the producers write to.
    pub side: Side,
    /// Whether a move is in progress.
    pub is_moving: bool,
    /// When this state began, in milliseconds since the epoch.
    pub since_ms: i64,
    /// Who requested the latest move.
    pub actor: String,
}

impl From<&ProducersMove> for ProducersSeen {
    fn from(record: &ProducersMove) -> ProducersSeen {
        ProducersSeen {
            side: record.side(),
            is_moving: record.is_moving(),
            since_ms: record.since_ms,
            actor: record.actor.clone(),
        }
    }
}

/// A summary of a family's diff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiffSeen {
    /// The worst verdict of any partition, but `inconclusive` instead of `pass` while a partition is halted.
    pub verdict: Verdict,
    /// Number of source records compared.
    pub records: u64,
    /// Number of differences of all kinds.
    pub differences: u64,
    /// Number of offsets below the source's high watermarks that have not been compared yet.
    pub uncompared: i64,
}

impl DiffSeen {
    /// Summarises a report; `topics` say how far each partition reaches.
    pub fn of(report: &DiffReport, topics: &[TopicStatus]) -> DiffSeen {
        let through: BTreeMap<(&str, i32), i64> = report
            .partitions
            .iter()
            .map(|partition| ((partition.topic.as_str(), partition.partition), partition.through))
            .collect();
        let uncompared = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.name.as_str(), partition)))
            .map(|(topic, partition)| {
                let start = partition.source_log_start;
                let through = through.get(&(topic, partition.index)).copied().unwrap_or(start).max(start);
                (partition.source_high_watermark - through).max(0)
            })
            .sum::<i64>();
        let accounts = report.partitions.iter().filter_map(|partition| partition.offsets);
        let uncompared =
            uncompared + accounts.map(|account| account.source.classes.not_compared as i64).sum::<i64>();
        let DiffReport { mut verdict, records, differences, .. } = *report;
        // The diff ends where the mirror has halted, and either log can have other records after that offset.
        let has_halted = topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.halted.is_some());
        if has_halted && verdict == Verdict::Pass {
            verdict = Verdict::Inconclusive;
        }
        DiffSeen { verdict, records, differences, uncompared }
    }
}

/// A difference in configs or partition count between a source topic and its mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(as = TopicDifference)]
pub struct Difference {
    /// Topic name.
    pub topic: String,
    /// What differs, with both values.
    pub what: String,
    /// What the link did about the difference, or why it did nothing.
    pub outcome: String,
}

/// How client access differs between the clusters, as of the latest comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessSeen {
    /// SCRAM users of the source cluster that have no credentials on the target cluster.
    pub without_password: Vec<String>,
    /// ACLs that exist only on the target cluster.
    pub extra: Vec<ExtraAcl>,
    /// Quotas of the family's users that have another value on the target cluster. The link does not
    /// overwrite them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub different_quotas: Vec<String>,
    /// Why quotas are not copied, with the fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_problem: Option<String>,
    /// Why the latest comparison failed, with the fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// An ACL that exists only on the target cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtraAcl {
    /// For example `User:ann may Read topic views`.
    pub what: String,
    /// The command that removes the ACL.
    pub remove: String,
}

/// A cluster that is unreachable, or that rejects the login of the linking service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Outage {
    /// The cluster's name in the service configuration.
    pub cluster: String,
    /// The time of its last response, or of the first request if it never responded, in milliseconds since
    /// the epoch.
    pub since_ms: i64,
    /// The error of the latest connection attempt.
    pub reason: String,
    /// Whether the cluster responds, and rejects only the login of the linking service; absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_login_rejected: bool,
    /// Families that are mirrored from or to the cluster, sorted by name.
    pub families: Vec<Affected>,
    /// What an operator must do, with the command.
    pub fix: String,
}

impl Outage {
    /// The part of the outage that affects `family`, if any.
    pub fn concerning(mut self, family: &str) -> Option<Outage> {
        self.families.retain(|affected| affected.family == family);
        (!self.families.is_empty()).then_some(self)
    }
}

/// The effect of an outage on one family: nothing is mirrored, and no group can move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Affected {
    /// Family name.
    pub family: String,
    /// Which of the family's clusters is unreachable.
    pub side: Side,
    /// Groups that consume from the unreachable cluster, or are in the middle of a move.
    pub stopped: Vec<String>,
    /// Groups that consume from the other cluster; they continue with the records that it has. If only the
    /// login of the linking service is rejected, these are all groups.
    pub running: Vec<String>,
    /// The running groups that need the mirror to receive the records that are produced to the cluster;
    /// absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependent: Vec<String>,
    /// Whether the family is completed, so that it has only the target and no mirror; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_completed: bool,
    /// Whether the family has failed over, so that only its write-back needs the source; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed_over: bool,
}

#[cfg(test)]
mod tests {
    use towpath_plans::diff::PartitionProgress;

    use super::*;

    fn partition(index: i32, high_watermark: i64, log_end: i64) -> PartitionStatus {
        PartitionStatus {
            index,
            source_log_start: 10,
            source_high_watermark: high_watermark,
            target_log_start: 10,
            target_log_end: log_end,
            lag_messages: high_watermark - log_end,
            lag_ms: Some(i64::from(index)),
            halted: None,
        }
    }

    #[test]
    fn a_topic_is_as_late_as_its_latest_partition_and_unknown_with_one_unknown() {
        let mut topic = TopicStatus {
            name: "views".into(),
            partitions: vec![partition(0, 30, 30), partition(7, 50, 45)],
        };
        assert_eq!((topic.lag_ms(), topic.lag_messages()), (Some(7), 5));
        topic.partitions[0].lag_ms = None;
        assert_eq!(topic.lag_ms(), None);
    }

    #[test]
    fn what_no_partition_of_the_diff_covers_counts_as_uncompared() {
        let topics = [TopicStatus {
            name: "views".into(),
            partitions: vec![partition(0, 30, 30), partition(1, 50, 50)],
        }];
        let mut progress = PartitionProgress::new("views", 0, 0, 5);
        progress.through = 25;
        let report =
            DiffReport { verdict: Verdict::Pass, records: 25, differences: 0, partitions: vec![progress] };
        assert_eq!(DiffSeen::of(&report, &topics).uncompared, 5 + 40);
    }

    #[test]
    fn a_halted_link_says_why_and_since_when() {
        let mut record = LinkRecord::new("views");
        record.state = LinkState::Halted;
        for (partition, since_ms) in [(0, 20), (1, 10)] {
            record.halts.push(towpath_plans::transition::Halt {
                topic: "views".into(),
                partition,
                reason: format!("views-{partition}: re-created"),
                fix: "cancel".into(),
                since_ms,
            });
        }
        let seen = LinkSeen::from(&record);
        assert_eq!(seen.reason, "views-0: re-created (and 1 more)");
        assert_eq!(seen.since_ms, Some(10));
    }
}
