//! What evidence records: one variant for each kind of observation and decision that a verdict rests on.

use serde::{Deserialize, Serialize};

use super::key_order::TopicKeyOrder;
use super::late_writes::TopicLateWrites;
use super::pause::PauseBasis;
use super::redelivery::Redelivery;
use super::sign::{PublicKey, Signature};
use super::table::TableEvent;
use crate::alarms::Alarm;
use crate::diff::{DifferenceCounts, DigestKind, OffsetAccount};
use crate::failover::Failover;
use crate::gates::Verdict;
use crate::readiness::Measurement;
use crate::start::OmittedTopic;
use crate::transition::{FinalPosition, GroupState, LinkState, MoveKind, Origin, Position, Repeated};
use crate::{OperationKind, PlanHash, Side};

/// One cluster, as it names itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// Which side.
    pub side: Side,
    /// Its name in the service's file.
    pub name: String,
    /// The cluster id that it answers.
    pub cluster_id: String,
}

/// One translated position of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Translation {
    pub topic: String,
    pub partition: i32,
    /// Next record to read on the source.
    pub source_offset: i64,
    /// Next record to read on the target.
    pub target_offset: i64,
    /// Whether the group had committed it, or which rule gave it.
    pub origin: Origin,
}

impl From<&FinalPosition> for Translation {
    fn from(position: &FinalPosition) -> Self {
        Self {
            topic: position.topic.clone(),
            partition: position.partition,
            source_offset: position.source_offset,
            target_offset: position.target_offset,
            origin: position.origin,
        }
    }
}

/// A worker that has compared records for the service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerIdentity {
    /// The name that the worker has reported.
    pub name: String,
    /// The owner of the token with which the worker has authenticated.
    pub principal: String,
}

/// How far a partition has been compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCompared {
    pub topic: String,
    pub partition: i32,
    /// First source offset that was compared.
    pub from: i64,
    /// Compared through here (exclusive).
    pub through: i64,
    /// Records compared.
    pub records: u64,
    /// When it got there, ms since the epoch.
    pub at_ms: i64,
    /// The class of every offset on both sides; absent in entries of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets: Option<OffsetAccount>,
}

/// Offsets of one side that the diff did not compare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncomparedRange {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The side whose offsets these are.
    pub side: Side,
    /// The first offset.
    pub from: i64,
    /// One past the last offset.
    pub to: i64,
    /// Why the range was not compared.
    pub reason: String,
}

impl UncomparedRange {
    /// The number of offsets; compaction and transaction markers can leave fewer records.
    pub fn offsets(&self) -> u64 {
        self.to.abs_diff(self.from)
    }
}

/// Offsets of the target that the link has used up with filler records, and deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilledRange {
    pub partition: i32,
    pub from: i64,
    /// One past the last offset, and the partition's log start offset afterwards.
    pub to: i64,
}

/// Two digests of one range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeCompared {
    pub topic: String,
    pub partition: i32,
    /// First source offset.
    pub from: i64,
    /// One past the last source offset.
    pub to: i64,
    /// Records on the source.
    pub source_records: u64,
    /// Records on the target.
    pub target_records: u64,
    /// Digest of the source's records, hexadecimal.
    pub source_digest: String,
    /// Digest of the target's records, hexadecimal.
    pub target_digest: String,
    /// What both digests were computed from. It is absent in the entries of earlier versions, which always
    /// digested records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest_kind: Option<DigestKind>,
}

/// One difference, without what the records contain unless the plan allows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferenceSample {
    pub topic: String,
    pub partition: i32,
    /// The record's offset in the source's numbering.
    pub offset: i64,
    /// What is different, as [`crate::diff::Difference`] says it.
    pub sentence: String,
    /// The key under the family's secret, when there is a key.
    pub key: Option<String>,
    /// What the record contains, base64, only with `evidence: { contents: samples }`.
    pub contents: Option<String>,
}

/// One gate, as it was evaluated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GateRecord {
    /// Its name.
    pub gate: String,
    /// The limit, with its unit.
    pub limit: String,
    /// What was observed, with its unit; `None` when nothing was.
    pub observed: Option<String>,
    /// How old the observation was, ms.
    pub age_ms: Option<u64>,
    pub verdict: Verdict,
    /// Whether a person accepted it nevertheless.
    pub accepted: bool,
    /// Why.
    pub reason: String,
}

/// A member of a group that was evicted, held or seen where it should not be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberTrace {
    /// The client id, which owners choose and know.
    pub client_id: String,
    /// The host, as a pseudonym.
    pub host: String,
    /// The static instance id, if it has one.
    pub instance_id: Option<String>,
}

/// Which pause was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseKind {
    /// Last delivery on one side to first delivery on the other.
    Delivered,
    /// Last possible delivery on one side to first possible one on the other.
    Possible,
}

/// What an entry is about. Offsets are in the numbering of the side that the name says; without a side they
/// are the source's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Body {
    /// The first entry: which key signs, which clusters are meant.
    Opened {
        /// Signs the checkpoints from here on.
        key: PublicKey,
        /// Both clusters.
        clusters: Vec<ClusterIdentity>,
    },
    /// A plan is in force from here on.
    PlanAdopted {
        plan_hash: PlanHash,
        /// Its complete canonical form.
        plan: String,
    },
    /// The plan of a completed family has other budgets or measurements from here on.
    PlanAmended {
        plan_hash: PlanHash,
        /// Its complete canonical form.
        plan: String,
    },
    /// The clusters, as they named themselves when the link or the service started.
    ClustersSeen {
        /// Both clusters.
        clusters: Vec<ClusterIdentity>,
    },
    /// A topic is mirrored from here on.
    TopicLinked {
        topic: String,
        /// Its id on the source.
        source_topic_id: String,
        /// Its id on the target.
        target_topic_id: String,
        partitions: i32,
        /// Configs that differ between the sides, each as `name: source value, target value, why`.
        config_differences: Vec<String>,
    },
    /// A cluster has deleted a linked topic, and the link has retired it or continues with a new one. What the
    /// deleted topic had beyond the mirrored records is unknown.
    TopicEnded { topic: String, sentence: String },
    /// The family's topics and groups at the target got the rights that they have at the source
    /// (`security: copy`), or these differ in another way than before.
    AccessCopied {
        /// ACLs that were added at the target, each as `User:ann may Read topic views`.
        acls: Vec<String>,
        /// Users that were created there.
        users: Vec<String>,
        /// Users of the source who have no password there.
        without_password: Vec<String>,
        /// ACLs that only the target has.
        extra: Vec<String>,
    },
    /// Empty partitions of the target were advanced, so that records keep their offsets.
    OffsetsFilled { topic: String, ranges: Vec<FilledRange> },
    /// The link has not copied these records, which precede the plan's `start`. Follows the topic's
    /// `TopicLinked`.
    HistoryOmitted(OmittedTopic),
    /// The state of a failover after its switch, after the return of the source, and after each copy of its tail.
    Failover(Box<Failover>),
    /// A topic's totals so far.
    KeysReordered(TopicKeyOrder),
    /// The records that a topic of the source has received since the completion, or that the completion has left there.
    LateWrites(TopicLateWrites),
    /// What the watch of a completed family's source knew at an export.
    SourceWatched {
        /// Whether the source had just responded, so that the preceding totals are current.
        is_observed: bool,
        /// Whether the source had been observed at the end of the quiet period.
        is_quiet: bool,
    },
    /// The link changed its state.
    LinkChanged {
        /// Before.
        from: LinkState,
        /// After.
        to: LinkState,
        /// Why.
        reason: String,
    },
    /// A partition's mirror stopped.
    PartitionHalted {
        topic: String,
        partition: i32,
        /// What happened.
        reason: String,
        /// What to do.
        fix: String,
    },
    /// Records that the source had deleted before the mirror read them.
    Lost {
        topic: String,
        partition: i32,
        /// First source offset.
        from: i64,
        /// One past the last source offset.
        to: i64,
        /// Why.
        reason: String,
    },
    /// Ranges were read on both sides and their digests compared.
    RangesCompared {
        ranges: Vec<RangeCompared>,
        /// The workers that have computed digests of these ranges.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        workers: Vec<WorkerIdentity>,
    },
    /// The result of the diff.
    DiffVerdict {
        /// The verdict; an empty comparison is inconclusive.
        verdict: Verdict,
        /// How far each partition was compared.
        partitions: Vec<PartitionCompared>,
        /// Differences by kind.
        counts: DifferenceCounts,
        /// Some of them.
        samples: Vec<DifferenceSample>,
        /// The workers on whose comparisons the verdict is based.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        workers: Vec<WorkerIdentity>,
    },
    /// The last comparison, by `complete`.
    ComparisonEnded {
        /// When the target's end offsets were read, in milliseconds since the epoch. Later records are not
        /// compared.
        ends_ms: i64,
        /// The ranges before those end offsets that were not compared.
        uncompared: Vec<UncomparedRange>,
    },
    /// The family's status showed an alarm or an outage. A later entry with the same kind, subject and start
    /// is about the same alarm: further groups starve, or the alarm has ended.
    Alarm {
        /// The text of the alarm when it began, or at its worst starvation, with pseudonyms for the hosts of clients.
        sentence: String,
        /// When the service first observed it, in milliseconds since the epoch.
        since_ms: i64,
        /// When the service first observed that it had ended; `None` in the entry for its beginning.
        until_ms: Option<i64>,
        /// The same alarm as data; `None` in the entries of version 0.4 and earlier.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        alarm: Option<Box<Alarm>>,
    },
    /// The gates of a verb were evaluated.
    GatesEvaluated {
        group: String,
        verb: MoveKind,
        /// The verdict over all.
        verdict: Verdict,
        /// Each gate.
        gates: Vec<GateRecord>,
        /// Whether the gates are those of a drill's hold, which does not move the group.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_hold: bool,
    },
    /// A person asked for something.
    Requested {
        /// The CLI's verb.
        verb: OperationKind,
        /// Its group, where it has one.
        group: Option<String>,
        /// Whether it was a dry run.
        dry_run: bool,
        /// `--reason`.
        reason: String,
        /// The plan in force.
        plan_hash: Option<PlanHash>,
        /// What the person accepts, in words: an outage, a loss, that nothing stops the group at the source.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        accepted: Vec<String>,
    },
    /// A gate or a check blocked a requested command. The entry omits the error's text, which may contain the
    /// hosts of clients.
    Blocked {
        verb: OperationKind,
        group: Option<String>,
        /// The failed checks that a person could override, by their names in `--accept`.
        checks: Vec<String>,
    },
    /// A group changed its state.
    GroupChanged {
        group: String,
        attempt: u64,
        /// Which way it goes.
        verb: Option<MoveKind>,
        /// Before.
        from: GroupState,
        /// After.
        to: GroupState,
        /// Why.
        because: String,
        /// When, ms since the epoch, as the journal has it. During a pause entries wait: they are written
        /// later.
        at_ms: i64,
    },
    /// The fence at the source stands.
    Fenced {
        group: String,
        attempt: u64,
        /// The fence member's id.
        member_id: String,
        generation: i32,
        /// The members that were evicted.
        evicted: Vec<MemberTrace>,
        /// The members that stay without partitions.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        held: Vec<MemberTrace>,
    },
    /// The fence on the source, or the hold on a Kafka target, has expired.
    FenceLapsed {
        group: String,
        /// Last known to stand, ms since the epoch.
        from_ms: i64,
        /// Stands again, ms since the epoch.
        to_ms: i64,
        /// Whether a client committed on the source meanwhile. On the target, commits are always assumed.
        moved: bool,
        /// Most records that may have been delivered twice.
        repeated_max: u64,
        /// Whether the hold on the target has expired, and not the fence on the source.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_on_target: bool,
    },
    /// The target was lost, and a person let the group read on at the source without it.
    TargetLost {
        group: String,
        attempt: u64,
        /// Who, as the journal has it.
        actor: String,
        /// What comes twice at most.
        repeated: Vec<Repeated>,
    },
    /// The fence at the source has left.
    FenceReleased {
        group: String,
        /// Why.
        reason: String,
    },
    /// The positions that a group resumes at.
    FinalOffsets {
        group: String,
        attempt: u64,
        /// Which way it goes.
        verb: MoveKind,
        /// Each partition.
        translations: Vec<Translation>,
    },
    /// The positions that a group was seen to resume at.
    Resumed {
        group: String,
        attempt: u64,
        /// On which side.
        side: Side,
        /// What verification found out of order; empty when all held.
        alarms: Vec<String>,
        /// How many records the move can have delivered twice; absent if they were not counted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        redelivery: Option<Redelivery>,
    },
    /// A pause in deliveries that a move caused.
    PauseMeasured {
        group: String,
        attempt: u64,
        verb: MoveKind,
        /// Which pause.
        kind: PauseKind,
        /// How long, ms.
        pause_ms: u64,
        /// The plan's limit, ms.
        limit_ms: u64,
        /// How it was measured; absent in entries of earlier versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        basis: Option<PauseBasis>,
    },
    /// Someone committed offsets of a fenced group, or wrote to a topic that only the link may write.
    Straggler {
        /// The group, or the topic's producer.
        group: String,
        topic: String,
        partition: i32,
        /// The position in the group's journal record.
        expected: i64,
        /// The position that was seen.
        seen: i64,
        /// Who, as far as the cluster reports it.
        members: Vec<MemberTrace>,
    },
    /// The way back of a group was given up.
    Completed {
        group: String,
        /// The durable stop that was proven, or the acceptance.
        stop: String,
    },
    /// The producers of the family were moved, or a move of theirs was given up.
    ProducersChanged {
        attempt: u64,
        /// Which way it went.
        verb: MoveKind,
        /// Where they write now.
        side: Side,
        /// Why they are not where the verb leads; empty when they are.
        because: String,
        /// Where both sides ended when they moved.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        ends: Vec<Position>,
        /// For how long they waited, ms, where that was measured.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pause_ms: Option<u64>,
        /// The gates, as they were evaluated.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        gates: Vec<GateRecord>,
    },
    /// A check of the scorecard was carried out, or a person attested a domain.
    Measured(Box<Measurement>),
    /// An entry in the chain of a table, whose name takes the place of the family's.
    Table(Box<TableEvent>),
    /// All before this entry is signed.
    Checkpoint {
        /// The key that signed.
        key: PublicKey,
        /// Over family, sequence and hash of the entry before.
        signature: Signature,
    },
    /// Another key signs from here on.
    KeyRotated {
        /// The new key.
        key: PublicKey,
        /// Made with the old key, over family, sequence, hash of the entry before, and the new key.
        signature: Signature,
        /// Why.
        reason: String,
    },
    /// Another key signs from here on, and the one before did not sign for it: it was lost. Whoever pinned
    /// the key before can not trust what follows; whoever pins the new one trusts that its holder took over
    /// an honest chain.
    KeyReplaced {
        /// The new key.
        key: PublicKey,
        /// Why.
        reason: String,
    },
    /// The secret of the pseudonyms was destroyed: they can no longer be linked to keys and hosts.
    SecretDestroyed {
        /// Which generation of the secret.
        secret: String,
        /// Why.
        reason: String,
    },
    /// The head of the chain was published outside the store.
    HeadPublished {
        /// Where.
        to: String,
        /// The last entry covered.
        sequence: u64,
        /// Its hash, hexadecimal.
        head: String,
    },
    /// Members were removed from a group before they could commit, or may have been. Their uncommitted records
    /// are redelivered.
    MembersEvicted {
        group: String,
        /// Which members, and on which side.
        sentence: String,
    },
    /// A move began with committed offsets outside the log, where `auto.offset.reset` decides what is consumed.
    OffsetsOutOfRange {
        group: String,
        attempt: u64,
        /// Which partitions.
        sentence: String,
    },
    /// Anything worth keeping that has no kind of its own yet.
    Noted {
        /// What, in a sentence.
        sentence: String,
    },
}
