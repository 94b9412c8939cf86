//! What the linker observed before a command. Every observation is optional: an unknown value is `None`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ApplicationObserved, DirtyReadObserved, UnsupportedGroup, Verdict};
use crate::topics::identity::ChangedTopic;
use crate::transition::Untranslated;

/// An observation and when it was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed<T> {
    pub value: T,
    /// Milliseconds since the epoch.
    pub at_ms: i64,
}

/// Mirror lag of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LagObserved {
    pub topic: String,
    pub partition: i32,
    /// The age of the oldest record that the target lacks, or 0 if it lacks none.
    pub lag_ms: u64,
    /// Source high watermark minus the mirror's end.
    pub lag_messages: u64,
    /// Why the partition does not advance, when it has halted.
    pub halted: Option<String>,
}

/// How far the diff has compared one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffObserved {
    pub topic: String,
    pub partition: i32,
    /// `pass` if all compared records are equal, or if the partition was found to be empty.
    pub verdict: Verdict,
    pub compared_records: u64,
    pub differences: u64,
    /// Compared through this source offset (exclusive).
    pub compared_through: i64,
    /// Records between there and the source's high watermark.
    pub uncompared_records: u64,
    /// The time since the diff last reached the high watermark.
    pub uncompared_ms: u64,
}

/// An open transaction in a partition that the move depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionObserved {
    /// A rollback checks both clusters.
    #[serde(default)]
    pub is_on_target: bool,
    /// The topic: one that the group reads, or `__consumer_offsets`.
    pub topic: String,
    /// The partition; -1 if the cluster hides the topic.
    pub partition: i32,
    /// The offset of its first record in the partition.
    #[serde(default)]
    pub first_offset: i64,
    pub producer_id: i64,
    /// The transactional ID, where the cluster reports it.
    pub transactional_id: Option<String>,
    /// How long it has been open, ms.
    pub open_ms: u64,
}

/// The members of the group on both sides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersObserved {
    /// Live members on the side that the group leaves.
    pub live: u32,
    /// Members and `assign()` consumers held at the target.
    pub held: u32,
    /// The live members on the source that connect through the target.
    #[serde(default)]
    pub forwarded: u32,
    /// Topics that the members subscribe to or that the group has commits for.
    pub topics: Vec<String>,
    /// Members whose subscription could not be read (their protocol is not `consumer`).
    pub unreadable: Vec<String>,
    /// Whether the members' protocol does not allow them to stay in the group without partitions.
    #[serde(default)]
    pub cannot_stay: bool,
    /// The topics of the live members to which no held or forwarded member is known to subscribe.
    #[serde(default)]
    pub topics_without_member: Vec<String>,
}

/// Committed offsets that advance while the group has no members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberlessObserved {
    /// The time since they last advanced, ms.
    pub last_ago_ms: u64,
    /// The consumer counts as stopped this long after the last advance, ms.
    pub stopped_after_ms: u64,
    /// Whether the caller has confirmed that the consumer has stopped (`--accept memberless`).
    pub is_accepted: bool,
}

/// A permission, whether it is granted, and the exact command that grants it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Permission {
    /// A description such as `READ on group orders at the source`.
    pub what: String,
    /// Whether a probe or the cluster's authorized operations show the permission.
    pub granted: bool,
    /// The grant to add.
    pub grant: String,
    /// It counts as granted only because the cluster does not report it.
    #[serde(skip)]
    pub is_assumed: bool,
}

impl Permission {
    /// What the gate `permissions` has observed.
    pub(super) fn summary(all: &[Permission]) -> String {
        let checked = || all.iter().filter(|one| !one.is_assumed);
        let summary =
            format!("{} of {} granted", checked().filter(|one| one.granted).count(), checked().count());
        match all.len() - checked().count() {
            0 => summary,
            assumed => format!("{summary}; {assumed} not checked"),
        }
    }
}

/// How far clocks differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockSkewObserved {
    /// Largest difference between any two of the clocks that can be seen, ms.
    pub largest_ms: u64,
    /// The sides that do not report their time, such as a source with ZooKeeper. They are listed, but do not
    /// affect the verdict.
    pub unseen: Vec<String>,
}

/// The length of the rollback window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackWindowObserved {
    /// The time from the observation until retention deletes a record that a rollback needs; `None` if
    /// retention is unlimited.
    pub reaches_ms: Option<u64>,
    /// The partition that limits it, as TOPIC-PARTITION.
    pub limited_by: Option<String>,
}

/// A partition that has records and no committed offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncommittedObserved {
    pub topic: String,
    pub partition: i32,
    /// Offsets between log start and high watermark: what `earliest` reads and `latest` skips.
    pub records: u64,
}

/// A committed offset that lies outside the log of the side that the group leaves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutsideObserved {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub log_start: i64,
    pub high_watermark: i64,
}

/// The group's committed offsets on the side that it leaves, compared with what the logs hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionsObserved {
    /// A topic of the group that either cluster has deleted or re-created. Nothing else is observed then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_topic: Option<ChangedTopic>,
    /// Partitions with direct writes that only one side has, each with its family.
    #[serde(default)]
    pub strays: BTreeMap<String, String>,
    /// Whether all of them were written to a Kafka target before the producer cutover.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub are_strays_early: bool,
    /// Partitions with a committed offset.
    pub committed: u64,
    /// Partitions with records and without a committed offset.
    pub uncommitted: Vec<UncommittedObserved>,
    /// Committed offsets outside the log.
    pub outside: Vec<OutsideObserved>,
    /// Committed offsets without a counterpart on the other side.
    pub untranslated: Vec<Untranslated>,
    /// Before a cutover: by partition, the source offsets that the group has yet to consume and that the
    /// target has deleted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted_on_target: BTreeMap<String, std::ops::Range<i64>>,
    /// The same for the offsets that precede the plan's `start`, which the target has never had.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub before_start: BTreeMap<String, std::ops::Range<i64>>,
}

/// Whether the consumers of the source could consume at the target, by the ACLs and SCRAM users of both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessObserved {
    /// Principals that may read the group's topics and commit its offsets on the side that it leaves;
    /// `User:*`: all principals.
    pub leaving: Vec<String>,
    /// Principals that may do so on the other side.
    pub arriving: Vec<String>,
    /// The users that authenticate with SCRAM on the group's current side, and have no password on the other
    /// side.
    pub without_password: Vec<String>,
    /// The users whose credentials neither cluster lists, such as certificates, tokens, or passwords in a
    /// broker's file.
    pub other_logins: Vec<String>,
    /// The permissions that the current consumers lack on the other side.
    pub refused: Vec<Permission>,
    /// Whether `allow.everyone.if.no.acl.found` would admit the consumers there, and the service cannot find out
    /// whether it is set.
    #[serde(default)]
    pub is_denied_only_by_default: bool,
}

/// Files that the linking service has open, connections among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFilesObserved {
    pub open: u64,
    /// `None` if there is no limit.
    pub limit: Option<u64>,
    /// The number of additional file descriptors that a move may need.
    pub needed: u64,
}

impl OpenFilesObserved {
    /// Whether a move could run out of file descriptors.
    pub fn is_short(&self) -> bool {
        self.limit.is_some_and(|limit| self.open + self.needed > limit)
    }
}

/// Why the observation of a gate fails in a way that no retry changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unobservable {
    pub gate: super::GateName,
    pub reason: String,
    pub fix: String,
}

/// Everything that the gates evaluate for one move of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// The causes of missing observations, where a retry cannot help.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unobservable: Vec<Unobservable>,
    /// For an armed cutover: the static members on the source whose instance has since joined on the target.
    pub replaced_members: u32,
    /// Mirror lag of every partition of every topic that the group reads.
    pub lag: Option<Observed<Vec<LagObserved>>>,
    /// The diff of the same partitions.
    pub diff: Option<Observed<Vec<DiffObserved>>>,
    /// Transactions open on these partitions and on the group's `__consumer_offsets` partition.
    pub transactions: Option<Observed<Vec<TransactionObserved>>>,
    /// The group's members.
    pub members: Option<Observed<MembersObserved>>,
    /// Present if a consumer on the source commits offsets without a membership.
    #[serde(default)]
    pub memberless_commits: Option<MemberlessObserved>,
    /// Present if the group on the source is of a type that cannot be moved.
    #[serde(default)]
    pub unsupported_group: Option<UnsupportedGroup>,
    /// The application behind the group.
    #[serde(default)]
    pub application: Option<Observed<ApplicationObserved>>,
    /// Present if the group resumes inside a transaction that lasts too long.
    #[serde(default)]
    pub dirty_read: Option<DirtyReadObserved>,
    /// Paused families whose mirror the move would wait for.
    #[serde(default)]
    pub paused: Vec<String>,
    /// The topics that the plan mirrors or uses, each with the family of its owning link.
    pub mirrored: BTreeMap<String, String>,
    /// The permissions that the command needs.
    pub permissions: Option<Observed<Vec<Permission>>>,
    /// Whether the permissions of the application's transactions are unknown, because the target does not
    /// list its ACLs.
    #[serde(default)]
    pub target_hides_acls: bool,
    /// The clocks of service, source and target.
    pub clock_skew: Option<Observed<ClockSkewObserved>>,
    /// Whether a test entry was written; the text is the store's error.
    pub evidence: Option<Observed<Result<(), String>>>,
    pub way_back: Option<Observed<RollbackWindowObserved>>,
    /// The group's committed offsets on the side that it leaves.
    pub positions: Option<Observed<PositionsObserved>>,
    /// How long the source's coordinators delay the first join of an empty group, ms; `None`: not known.
    pub rebalance_delay_ms: Option<u64>,
    /// Why the request for that delay has failed. `None` also if the source never reports the delay.
    #[serde(default)]
    pub rebalance_delay_failure: Option<String>,
    /// How far the move may exceed `pause_max` because the group has already stopped, in milliseconds.
    #[serde(default)]
    pub extra_pause_ms: u64,
    /// The source's `group.max.size`; `None`: not known.
    #[serde(default)]
    pub group_size_max: Option<u64>,
    /// Present if the plan holds a group that uses KIP-848 on the source.
    #[serde(default)]
    pub seats: Option<super::SeatsObserved>,
    /// Present if such a group is to move to a Kafka target, where it has no classic consumers.
    #[serde(default)]
    pub target_seats: Option<super::SeatsObserved>,
    /// The linking service's open files.
    #[serde(default)]
    pub open_files: Option<Observed<OpenFilesObserved>>,
    /// The principals that could consume on the target. Observed only with `security: copy`.
    #[serde(default)]
    pub access: Option<Observed<AccessObserved>>,
    /// Settings in which the topics that the group reads differ between the sides, each in a sentence.
    pub settings: Vec<String>,
    /// Whether each group of `after` is on the target.
    pub moved: BTreeMap<String, bool>,
    /// Whether all instances wait on the destination, so that the group consumes nothing until it moves.
    #[serde(default)]
    pub has_left: bool,
    /// Whether even an ordinary application needs the producer cutover of its output first. Only the
    /// simulation sets this.
    #[serde(default)]
    pub writers_wait: bool,
    /// The topics of `writes` that a running link mirrors.
    #[serde(default)]
    pub outputs: BTreeMap<String, OutputObserved>,
}

/// Where a mirrored topic can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutputObserved {
    /// At the source only: the bundled broker does not know its address.
    NotForwarded,
    /// On both sides: the bundled broker forwards to the source.
    Forwarded,
    /// At the bundled broker only.
    Promoted,
    /// At the source only: the target is a Kafka cluster, and producers have not moved.
    OneWay,
    /// On both sides: the link copies each record to the other side.
    BothWays,
}

impl OutputObserved {
    /// The bundled broker cannot forward a transaction that commits offsets. Earlier releases cannot write
    /// one back either.
    pub(super) fn rejects_transactions(self, has_linked_transactions: bool) -> bool {
        match self {
            OutputObserved::NotForwarded | OutputObserved::Forwarded => true,
            OutputObserved::Promoted => !has_linked_transactions,
            OutputObserved::OneWay | OutputObserved::BothWays => false,
        }
    }
}
