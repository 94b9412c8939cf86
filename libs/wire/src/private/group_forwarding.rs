//! The parts of LinkGroup that concern a group whose requests the broker forwards to the source's
//! coordinator.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::LinkGroupMember;

/// Where a group is forwarded to while its route is `source`. The broker stores this with the route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupForwarding {
    /// Selects the entry of the broker's `sources:`.
    pub source_cluster_id: String,
    /// Linked topics whose offsets differ between the clusters. The broker has no offset map, so it holds
    /// their consumers.
    #[serde(default)]
    pub shifted_topics: BTreeSet<String>,
}

/// The forwarding of one group. Only `settings` survives a restart of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingState {
    /// What the link has set.
    pub settings: GroupForwarding,
    /// The members of the source's group that connect through this cluster, with their member IDs on the
    /// source.
    #[serde(default)]
    pub members: Vec<LinkGroupMember>,
    /// What currently keeps members from consuming, at most one of each kind.
    #[serde(default)]
    pub problems: Vec<ForwardingProblem>,
    /// While the route is `target`: why the broker would hold some of the current members after a rollback.
    #[serde(default)]
    pub return_obstacle: Option<ForwardingProblem>,
    /// Whether the requests of `members` are buffered, so that a switch to `target` would adopt the members.
    #[serde(default)]
    pub is_frozen: bool,
    /// In the response to [`super::GroupOp::Freeze`]: why the group was not frozen.
    #[serde(default)]
    pub not_frozen: Option<String>,
    /// How many members kept their partitions in the last change of the route.
    #[serde(default)]
    pub adopted_members: u32,
    /// The last commit metadata of an unknown format that the broker has dropped, whatever the route is now.
    #[serde(default)]
    pub dropped_metadata: Option<DroppedMetadata>,
}

/// Commit metadata that did not pass to or from a forwarded member, because it may list unconfirmed offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedMetadata {
    /// The topic of the committed offset.
    pub topic: String,
    /// The partition of the committed offset.
    pub partition: i32,
    /// How long ago the broker dropped the metadata.
    pub age_ms: u64,
}

/// Why the broker does not forward some requests of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingProblem {
    /// Identifies the alarm.
    pub kind: ForwardingProblemKind,
    /// The cause and its effect, without the group's name.
    pub message: String,
    /// What to do.
    pub fix: String,
    /// When it began, in ms since the epoch.
    pub since_ms: i64,
}

/// The kinds of [`ForwardingProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ForwardingProblemKind {
    /// The group consumes topics that are not mirrored at identical offsets.
    UnmirroredTopics,
    /// The source denies the broker's user access to the group or its topics.
    SourceDenies,
    /// The source does not respond, or is missing in the broker's `sources:`.
    SourceUnreachable,
    /// Commits wait for records that are not written back to the source.
    WriteBackBehind,
    /// Members are held, because their kind of application cannot be forwarded.
    UnsupportedMembers,
    /// The broker rejects the commits of a client that is not a member.
    MemberlessCommit,
    /// A kind that a later broker has added.
    #[serde(other)]
    Other,
}
