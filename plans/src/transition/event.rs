//! The events of a group's move: user commands and the executor's reports.

use serde::{Deserialize, Serialize};

use super::record::{FenceHold, FinalPosition, MoveKind, Position, Repeated};
use crate::PlanHash;

/// An input of [`super::transition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// An operator requests a cutover or a rollback.
    Begin {
        verb: MoveKind,
        actor: String,
        /// The value of `--reason`.
        reason: String,
        /// The plan that is active when the move begins.
        plan_hash: PlanHash,
        /// For a partial cutover, only the partitions below this number move. `None` moves all.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        share: Option<i32>,
    },
    /// Every gate passed or was explicitly accepted.
    GatesPassed {
        /// The current committed offsets on the side that the group leaves.
        before: Vec<Position>,
    },
    /// A gate failed or was inconclusive.
    GatesRefused { reason: String },
    /// The group is stopped on the side that it leaves.
    Fenced {
        /// Towpath's membership on the source. `None` in a rollback, where that fence is already in place.
        hold: Option<FenceHold>,
    },
    /// The records from before the fence are mirrored, and the diff has compared them.
    Drained,
    /// The final offsets of the fenced group were read and translated.
    FinalsRead {
        /// One for each moving partition that has an offset to resume from.
        finals: Vec<FinalPosition>,
    },
    /// The target has the final offsets and the new route (cutover).
    Switched,
    /// The fence member has committed the final offsets on the source (rollback).
    PositionsCommitted,
    /// The fence member has left, and the route is updated.
    Released,
    /// Verification has finished.
    Verified {
        /// The problems that were found during the move.
        alarms: Vec<String>,
    },
    /// An effect has failed: its retries are exhausted, or the error is not retriable.
    StepFailed { reason: String },
    /// An operator aborts the move.
    Abort { reason: String },
    /// The offsets, the route and the fence are restored.
    Undone,
    /// The journaled fence is still in place, or a watch has replaced the holder.
    FenceAdopted {
        /// The current membership.
        hold: FenceHold,
    },
    /// The fence has expired. Unless this undoes a cutover, the group has been fenced again.
    FenceLapsed {
        /// The new membership.
        hold: FenceHold,
        /// `Some` if a client committed on the source meanwhile. Before the switch of a cutover, it contains
        /// the new final offsets.
        moved: Option<Vec<FinalPosition>>,
    },
    /// The target is lost, and an operator confirms that no consumer runs there. The group resumes on the
    /// source.
    TargetLost {
        actor: String,
        reason: String,
        /// The offset ranges that may be redelivered.
        repeated: Vec<Repeated>,
    },
    /// An operator closes the rollback window. A deny ACL on the source was verified, or the operator
    /// accepted its absence.
    Complete { actor: String, reason: String },
    /// An operator cancels the link.
    Cancel { actor: String, reason: String },
    /// The target has deleted the route.
    Forgotten,
}

impl Event {
    /// The event's name, as the diagram writes it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Begin { verb: MoveKind::Cutover, .. } => "Begin(cutover)",
            Self::Begin { verb: MoveKind::Rollback, .. } => "Begin(rollback)",
            Self::GatesPassed { .. } => "GatesPassed",
            Self::GatesRefused { .. } => "GatesRefused",
            Self::Fenced { .. } => "Fenced",
            Self::Drained => "Drained",
            Self::FinalsRead { .. } => "FinalsRead",
            Self::Switched => "Switched",
            Self::PositionsCommitted => "PositionsCommitted",
            Self::Released => "Released",
            Self::Verified { .. } => "Verified",
            Self::StepFailed { .. } => "StepFailed",
            Self::Abort { .. } => "Abort",
            Self::Undone => "Undone",
            Self::FenceAdopted { .. } => "FenceAdopted",
            Self::FenceLapsed { moved: None, .. } => "FenceLapsed",
            Self::FenceLapsed { moved: Some(_), .. } => "FenceLapsed(moved)",
            Self::TargetLost { .. } => "TargetLost",
            Self::Complete { .. } => "Complete",
            Self::Cancel { .. } => "Cancel",
            Self::Forgotten => "Forgotten",
        }
    }
}
