//! Results of `cutover` and `rollback` of consumer groups, and of `fence release`.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use towpath_plans::Side;
use towpath_plans::evidence::{PauseBasis, Redelivery};
use towpath_plans::gates::GateReport;
use towpath_plans::steps::Step;
use towpath_plans::transition::{FinalPosition, GroupState, MoveKind};
use utoipa::ToSchema;

use super::{has, parse};
use crate::ClusterSeen;

/// The result of `cutover` or `rollback` for one or more groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MovesOutcome {
    /// Family name.
    pub family: String,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// One entry per group that was attempted, in order; null for a group whose move was rejected before it
    /// started.
    pub moves: Vec<Option<GroupOutcome>>,
    /// The group IDs of each wave; present if the plan configures waves and the command was for all groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waves: Option<Vec<Vec<String>>>,
    /// The soak time between two waves, in milliseconds; present together with `waves`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak_ms: Option<u64>,
    /// Present if a gate stopped the command during a soak.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak: Option<SoakFailure>,
}

/// A soak that did not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SoakFailure {
    /// The wave that did not start; the first wave is 1.
    pub before_wave: usize,
    /// The gates of each group that did not pass, by group ID.
    pub gates: BTreeMap<String, GateReport>,
}

/// The result for one group. An executed move has the field `clusters`, and a dry run has the field `steps`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(untagged)]
pub enum GroupOutcome {
    /// The move started; its `result` says how it ended.
    Executed(Box<ExecutedMove>),
    /// The gates were evaluated, and nothing was changed.
    DryRun(DryRunMove),
    /// The group was already on the destination cluster.
    Skipped(SkippedMove),
}

impl<'de> Deserialize<'de> for GroupOutcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GroupOutcome, D::Error> {
        match Value::deserialize(deserializer)? {
            json if has(&json, "clusters") => parse(json).map(GroupOutcome::Executed),
            json if has(&json, "steps") => parse(json).map(GroupOutcome::DryRun),
            json => parse(json).map(GroupOutcome::Skipped),
        }
    }
}

impl GroupOutcome {
    /// Consumer group ID.
    pub fn group(&self) -> &str {
        match self {
            GroupOutcome::Executed(executed) => &executed.group,
            GroupOutcome::DryRun(dry_run) => &dry_run.group,
            GroupOutcome::Skipped(skipped) => &skipped.group,
        }
    }

    /// How the move ended; `None` for a dry run.
    pub fn result(&self) -> Option<MoveResult> {
        match self {
            GroupOutcome::Executed(executed) => Some(executed.result),
            GroupOutcome::DryRun(_) => None,
            GroupOutcome::Skipped(skipped) => Some(skipped.result),
        }
    }

    /// The details of a move that started.
    pub fn executed(&self) -> Option<&ExecutedMove> {
        match self {
            GroupOutcome::Executed(executed) => Some(executed),
            GroupOutcome::DryRun(_) | GroupOutcome::Skipped(_) => None,
        }
    }
}

/// How the move of a group or of a family's producers ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MoveResult {
    /// The clients are on the destination cluster.
    Moved,
    /// A dry run for producers whose gates pass.
    WouldMove,
    /// The clients were already on the destination cluster.
    NothingToDo,
    /// The move was blocked or rejected, and nothing was changed.
    Refused,
    /// The move started and was reverted.
    Undone,
    /// The move was interrupted; the status shows where the clients are.
    Unknown,
}

impl std::fmt::Display for MoveResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            MoveResult::Moved => "moved",
            MoveResult::WouldMove => "would move",
            MoveResult::NothingToDo => "nothing to do",
            MoveResult::Refused => "refused",
            MoveResult::Undone => "undone",
            MoveResult::Unknown => "unknown",
        })
    }
}

/// A group's move that started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExecutedMove {
    /// Consumer group ID.
    pub group: String,
    /// The direction of the move.
    pub verb: MoveKind,
    /// The sequence number of the latest move.
    pub attempt: u64,
    /// How the move ended.
    pub result: MoveResult,
    /// The group's state after the move.
    pub state: GroupState,
    /// Why the group is in that state.
    pub because: String,
    /// The family's clusters.
    pub clusters: ClusterPair,
    /// The time from the last observed delivery on one cluster until the group could consume on the other, in
    /// milliseconds.
    #[schema(required)]
    pub pause_ms: Option<u64>,
    /// The time from the start of the pause until the group was seen consuming again, in milliseconds.
    #[schema(required)]
    pub pause_delivered_ms: Option<u64>,
    /// How the pause was measured; absent if it was not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_basis: Option<PauseBasis>,
    /// The plan's limit for the pause, in milliseconds.
    pub pause_max_ms: u64,
    /// Members that the move removed from the group.
    pub evicted: Vec<EvictedMember>,
    /// How many records the move can have delivered twice; absent if the group did not move, or the cluster
    /// that it left did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redelivery: Option<Redelivery>,
    /// The committed offsets at which the group switched clusters.
    pub positions: Vec<FinalPosition>,
    /// Conditions that need an operator.
    pub alarms: Vec<String>,
    /// Null if the move ended before its gates were evaluated.
    #[schema(required)]
    pub gates: Option<GateReport>,
    /// How to reverse the move with Kafka's own tools; null unless the group moved.
    #[schema(required)]
    pub recovery_sheet: Option<String>,
}

/// The clusters of a family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterPair {
    /// The cluster that the family leaves.
    pub source: ClusterSeen,
    /// The cluster that the family moves to.
    pub target: ClusterSeen,
}

/// A member that a move removed from its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EvictedMember {
    /// The member's `client.id`.
    pub client_id: String,
    /// The address that the member connected from.
    pub host: String,
    /// The `group.instance.id` of a static member.
    #[schema(required)]
    pub instance_id: Option<String>,
    /// The cluster that the member was connected to.
    pub side: Side,
}

/// The dry run of a group's move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DryRunMove {
    /// Consumer group ID.
    pub group: String,
    /// The direction of the move.
    pub verb: MoveKind,
    /// Always true.
    pub dry_run: bool,
    /// The steps that the move would execute.
    pub steps: Vec<Step>,
    /// Whether a gate would block the move.
    pub gates: GateReport,
}

/// A group that was already on the destination cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SkippedMove {
    /// Consumer group ID.
    pub group: String,
    /// The direction of the move.
    pub verb: MoveKind,
    /// The sequence number of the latest move.
    pub attempt: u64,
    /// Always `nothing_to_do`.
    pub result: MoveResult,
    /// The group's current state.
    pub state: GroupState,
}

/// The result of `fence release`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceReleaseOutcome {
    /// Family name.
    pub family: String,
    /// Consumer group ID; empty if the command has ended the watch of a completed family's source.
    pub group: String,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// The member ID of the fence on the source cluster; null if there was no fence.
    #[schema(required)]
    pub member_id: Option<String>,
    /// What the command did, or would do, in a sentence.
    pub would: String,
}
