//! The effects that the executor performs in each state. An effect takes its input from the
//! [`super::GroupMove`] that was journaled before it. Every effect is idempotent, because the recovery after
//! a crash repeats it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::record::{GroupMove, GroupState, MoveKind, Route};

/// One action of the executor. After all effects of a state, the executor reports the event that ends the
/// state. Some effects report their own event: for example, `AdoptFence` reports
/// [`super::Event::FenceAdopted`], [`super::Event::FenceLapsed`] or [`super::Event::TargetLost`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// Observe and evaluate the gates; read the committed offsets of the side that the group leaves.
    EvaluateGates,
    /// Stop the group on the source, by holding its members if possible. Otherwise, wait for them to leave or
    /// evict them, join as the fence member, and fence the plan's transactional producers. The fence is
    /// confirmed only after SyncGroup and a heartbeat.
    FenceSource,
    /// Stop the members on the target gracefully, or wait for them to leave, as the plan specifies. The route
    /// change that follows holds any remaining members.
    QuietTarget,
    /// Set the route on the target, with this attempt's number and without offsets. Does nothing if the route
    /// is already `to`, and fails with a conflict if it is neither `from` nor `to`.
    SetRoute {
        /// The expected current route.
        from: Route,
        /// The new route.
        to: Route,
    },
    /// Wait until the group's new cluster has all records that its old cluster had when the group was fenced,
    /// and until the diff has compared them.
    AwaitDrain,
    /// Read the fenced group's committed offsets (`require_stable`) and translate them. Partitions without a
    /// committed offset follow the plan's `uncommitted`.
    ReadFinalOffsets,
    /// Set the final offsets and this attempt's number on the target, and change the route from `draining` to
    /// `target`. On the bundled broker, this is one conditional operation of the coordinator.
    Switch,
    /// Commit the final offsets on the source as the journaled fence member. If that member has expired,
    /// report [`super::Event::FenceLapsed`] instead of committing as a new member.
    CommitAtSource,
    /// Remove the fence member from the group on the source. Does nothing if the member has already left.
    ReleaseFence,
    /// As the fence member, restore each offset of `before` that is missing on the source. An existing offset
    /// is never overwritten, because the group committed it. If the fence has expired, restore nothing,
    /// because the group may have resumed consuming.
    RestoreSource,
    /// Assign the partitions that stay on the source to the members there ([`GroupMove::left_at_source`]).
    ShareSource,
    /// Compare the committed offsets with the final offsets, wait for the group to resume, and check for
    /// members on the old cluster.
    Verify,
    /// Take over the fence if the source still accepts the **journaled** member ID and generation. Anything
    /// else counts as a fence expiry. That includes Towpath's own fence with another generation: it was set
    /// just before a crash, and the time before it has not been checked.
    ///
    /// After an expiry, fence the group again, and compare its offsets with Towpath's last commit. A
    /// difference means that a client has committed. If `OpenSource` has left a marker for the journaled
    /// member, its decision never reached the journal: report that decision, and do not fence the group.
    AdoptFence,
    /// Let the consumers resume on the source, without contacting the target or the store. As the fence
    /// member, restore the missing offsets of `before`, commit any final offsets and a target-lost marker,
    /// and leave. If the fence has expired, do not rejoin or commit, because the group may have resumed
    /// consuming.
    OpenSource,
    /// Set the route on the target to `source`, regardless of its current value.
    ReclaimRoute,
    /// Delete the route on the target. The group becomes an ordinary group there, and keeps its offsets.
    ForgetRoute,
    /// Report a fence expiry in the status and the evidence. Changes nothing on a cluster.
    AlarmLapse,
}

/// The background work that maintains the fence while a group is in a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceDuty {
    /// There is no fence, or it is being set or released.
    None,
    /// Send heartbeats, so that the session does not expire.
    Heartbeat,
    /// Send heartbeats, and commit the target's translated offsets on the source in every sync interval.
    CommitTargetPositions,
}

pub fn fence_duty(state: GroupState, verb: Option<MoveKind>) -> FenceDuty {
    use GroupState as S;
    match (state, verb) {
        (S::OnTarget, _)
        | (S::Verifying, Some(MoveKind::Cutover))
        | (S::Preflight, Some(MoveKind::Rollback)) => FenceDuty::CommitTargetPositions,
        (S::Draining | S::FinalOffsets | S::Recorded, Some(_)) => FenceDuty::Heartbeat,
        (S::Fencing | S::Undoing, Some(MoveKind::Rollback)) => FenceDuty::Heartbeat,
        _ => FenceDuty::None,
    }
}

impl GroupMove {
    /// The effects of the current state. A cutover that extends a partial cutover keeps the route on the
    /// target and the holder on the source.
    pub fn effects(&self) -> Vec<Effect> {
        match self.state {
            GroupState::Fencing if self.share_before.is_some() => vec![Effect::FenceSource],
            GroupState::Undoing if self.share_before.is_some() => {
                vec![Effect::RestoreSource, Effect::ShareSource]
            }
            state => effects_of(state, self.verb),
        }
    }

    /// The fence duty of the current state. A cutover that extends a partial cutover begins with a fence, as
    /// a rollback does.
    pub fn fence_duty(&self) -> FenceDuty {
        let is_unchanged = self.state.is_before_record() || self.state == GroupState::Undoing;
        let began_with_fence = self.share_before.is_some() && is_unchanged;
        fence_duty(self.state, if began_with_fence { Some(MoveKind::Rollback) } else { self.verb })
    }
}

/// The effects of entering a state, in order. Steps, transitions and recovery all take them from here.
pub fn effects_of(state: GroupState, verb: Option<MoveKind>) -> Vec<Effect> {
    use GroupState as S;
    let rollback = verb == Some(MoveKind::Rollback);
    match state {
        S::Preflight => vec![Effect::EvaluateGates],
        S::Fencing if rollback => {
            vec![Effect::QuietTarget, Effect::SetRoute { from: Route::Target, to: Route::Draining }]
        }
        S::Fencing => {
            vec![Effect::FenceSource, Effect::SetRoute { from: Route::Source, to: Route::Draining }]
        }
        S::Draining => vec![Effect::AwaitDrain],
        S::FinalOffsets => vec![Effect::ReadFinalOffsets],
        S::Recorded if rollback => vec![Effect::CommitAtSource],
        S::Recorded => vec![Effect::Switch],
        S::Committed => {
            vec![Effect::SetRoute { from: Route::Draining, to: Route::Source }, Effect::ReleaseFence]
        }
        S::Verifying => vec![Effect::Verify],
        S::SourceOnly => vec![Effect::OpenSource, Effect::ReclaimRoute],
        S::Undoing if rollback => vec![Effect::SetRoute { from: Route::Draining, to: Route::Target }],
        S::Undoing => vec![
            Effect::RestoreSource,
            Effect::SetRoute { from: Route::Draining, to: Route::Source },
            Effect::ReleaseFence,
        ],
        S::Completing => vec![Effect::ForgetRoute],
        S::Cancelling => vec![Effect::ForgetRoute],
        S::OnSource | S::OnTarget | S::Completed | S::Cancelled => Vec::new(),
    }
}
