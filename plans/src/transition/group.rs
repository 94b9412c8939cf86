//! The transition function of a group's move.

use serde::{Deserialize, Serialize};

use super::effect::Effect;
use super::event::Event;

use super::record::{
    FenceHold, FinalPosition, GroupMove, GroupState, MoveConclusion, MoveKind, Outcome, Repeated,
};

/// The result of a transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Next {
    /// The new record, which must be journaled first.
    pub record: GroupMove,
    /// The effects to perform afterwards, in order.
    pub effects: Vec<Effect>,
}

/// An event that is invalid in the group's state. For an operator's request, `fix` says what to do. A
/// rejected event of the executor is a bug.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("group {group} is {state}: {event} is rejected; fix: {fix}")]
pub struct Refused {
    pub group: String,
    pub state: GroupState,
    /// See [`Event::name`].
    pub event: String,
    pub fix: String,
}

/// Applies `event` to a group. The function is pure and exhaustive. `at_ms` is the time of the event in
/// milliseconds since the epoch. The record that it returns must be in the journal before the first effect.
///
/// The notation is `state --Event--> state [effects]`. A prefix limits a line to a cutover or a rollback.
///
/// ```text
/// OnSource     --Begin(cutover)--> Preflight [EvaluateGates]
/// OnTarget     --Begin(rollback)--> Preflight [EvaluateGates]
/// Preflight    --GatesPassed--> Fencing
///     cutover  [FenceSource, SetRoute source→draining]
///     rollback [QuietTarget, SetRoute target→draining]
/// Preflight    --GatesRefused--> where it began
/// Fencing      --Fenced--> Draining [AwaitDrain]
/// Draining     --Drained--> FinalOffsets [ReadFinalOffsets]
/// FinalOffsets --FinalsRead--> Recorded          ═══ the point of no return ═══
///     cutover  [Switch]                          rollback [CommitAtSource]
/// cutover:  Recorded  --Switched--> Verifying [Verify]
/// rollback: Recorded  --PositionsCommitted--> Committed [SetRoute draining→source, ReleaseFence]
/// rollback: Committed --Released--> Verifying [Verify]
/// Verifying    --Verified--> OnTarget (cutover), OnSource (rollback)
///
/// Preflight    --StepFailed--> where it began     Preflight    --Abort--> where it began
/// Fencing      --StepFailed--> Undoing            Fencing      --Abort--> Undoing
/// Draining     --StepFailed--> Undoing            Draining     --Abort--> Undoing
/// FinalOffsets --StepFailed--> Undoing            FinalOffsets --Abort--> Undoing
///     cutover  [RestoreSource, SetRoute draining→source, ReleaseFence]
///     rollback [SetRoute draining→target]
/// Undoing      --Undone--> where it began
/// Undoing, Recorded, Committed, Verifying, Completing, Cancelling --StepFailed--> itself, same effects again
///
/// The fence at the source (FenceAdopted, FenceLapsed; `moved`: a client committed there meanwhile):
/// Recorded     --FenceAdopted--> Recorded, same effects again
/// Recorded     --FenceLapsed--> Recorded, same effects again [AlarmLapse first]
/// cutover:  Recorded --FenceLapsed(moved)--> Recorded with the current offsets [AlarmLapse, Switch]
/// rollback: Recorded --FenceLapsed(moved)--> Committed without a commit: the group has advanced, and is not
///           rewound [AlarmLapse, SetRoute draining→source, ReleaseFence]
/// cutover:  Fencing, Draining, FinalOffsets --FenceLapsed--> Undoing
/// OnTarget, cutover: Verifying, rollback: Preflight, Fencing, Draining, FinalOffsets, Undoing
///              --FenceAdopted--> itself    --FenceLapsed--> itself [AlarmLapse]
///
/// The target is lost at any step (before a cutover's record step, the group keeps its own offsets):
/// OnTarget, Preflight, Fencing, Draining, FinalOffsets, Recorded, Committed, Verifying, Undoing
///              --TargetLost--> SourceOnly [OpenSource, ReclaimRoute]
/// SourceOnly   --StepFailed--> itself    SourceOnly   --Released--> OnSource
///
/// OnTarget     --Complete--> Completing [ForgetRoute]
/// Completing   --Released--> Completed
/// OnSource     --Cancel--> Cancelling [ForgetRoute]
/// Cancelling   --Forgotten--> Cancelled
/// ```
///
/// A partial cutover moves only the partitions below a number ([`GroupMove::share`]). A further cutover can
/// then begin in `OnTarget`, and move more or all partitions. Meanwhile, the group continues to consume the
/// moved partitions: the route stays `target`, and the holder stays on the source. If that cutover is undone,
/// it ends in `OnTarget` with the previous share.
pub fn transition(record: &GroupMove, event: &Event, at_ms: i64) -> Result<Next, Refused> {
    let step = Step { record, at_ms };
    match event {
        Event::Begin { .. } | Event::Abort { .. } | Event::Complete { .. } | Event::Cancel { .. } => {
            step.requested(event)
        }
        Event::TargetLost { actor, reason, repeated } => step.target_lost(actor, reason, repeated, event),
        Event::FenceAdopted { hold } => step.fence_adopted(hold, event),
        Event::FenceLapsed { hold, moved } => step.fence_lapsed(hold, moved.as_deref(), event),
        Event::StepFailed { reason } => step.failed(reason, event),
        _ => step.reported(event),
    }
}

struct Step<'a> {
    record: &'a GroupMove,
    at_ms: i64,
}

impl Step<'_> {
    /// Handles an operator's request.
    fn requested(&self, event: &Event) -> Result<Next, Refused> {
        use GroupState as S;
        let record = self.record;
        match (record.state, event) {
            (state, Event::Begin { verb, actor, reason, plan_hash, share })
                if state == verb.origin_state() || self.extends_share(*verb, *share) =>
            {
                let mut next = self.to(S::Preflight, reason);
                if *verb == MoveKind::Cutover {
                    (next.share, next.share_before) = (*share, record.share);
                }
                next.verb = Some(*verb);
                next.attempt = record.attempt + 1;
                next.actor = actor.clone();
                next.plan_hash = Some(*plan_hash);
                next.before = Vec::new();
                next.given = match verb {
                    MoveKind::Cutover => Vec::new(),
                    MoveKind::Rollback => record.given(),
                };
                if *verb == MoveKind::Rollback {
                    next.saved_finals = record.cutover_finals();
                }
                // The final offsets of an earlier partial cutover remain valid.
                if next.share_before.is_none() {
                    next.finals.clear();
                }
                next.repeated = Vec::new();
                Ok(enter(next))
            }
            (S::Preflight, Event::Abort { reason }) => {
                Ok(self.end_at_origin(MoveConclusion::Undone { reason: reason.clone() }))
            }
            (S::Fencing | S::Draining | S::FinalOffsets, Event::Abort { reason }) => {
                Ok(enter(self.to(S::Undoing, reason)))
            }
            (S::OnTarget, Event::Complete { actor, reason }) if record.share.is_none() => {
                Ok(self.enter_on_request(S::Completing, actor, reason))
            }
            (S::OnSource, Event::Cancel { actor, reason }) => {
                Ok(self.enter_on_request(S::Cancelling, actor, reason))
            }
            _ => Err(self.refused(event)),
        }
    }

    /// Whether this cutover moves more partitions than an earlier partial cutover did.
    fn extends_share(&self, verb: MoveKind, share: Option<i32>) -> bool {
        let more = self.record.share.is_some_and(|now| share.is_none_or(|share| share > now));
        verb == MoveKind::Cutover && self.record.state == GroupState::OnTarget && more
    }

    /// Handles the event that the executor reports after the effects of a state.
    fn reported(&self, event: &Event) -> Result<Next, Refused> {
        use GroupState as S;
        let verb = self.record.verb;
        match (self.record.state, event) {
            (S::Preflight, Event::GatesPassed { before }) => {
                let mut next = self.to(S::Fencing, "every gate passed");
                next.before = before.clone();
                Ok(enter(next))
            }
            (S::Preflight, Event::GatesRefused { reason }) => {
                Ok(self.end_at_origin(MoveConclusion::Refused { reason: reason.clone() }))
            }
            (S::Fencing, Event::Fenced { hold }) => {
                let mut next = self.to(S::Draining, "the fence is in place");
                next.fence = hold.clone().or(next.fence);
                Ok(enter(next))
            }
            (S::Draining, Event::Drained) => Ok(enter(self.to(S::FinalOffsets, "all records are mirrored"))),
            (S::FinalOffsets, Event::FinalsRead { finals }) => {
                let mut next = self.to(S::Recorded, "final offsets are known");
                next.finals.extend(finals.iter().cloned());
                Ok(enter(next))
            }
            (S::Recorded, Event::Switched) if verb == Some(MoveKind::Cutover) => {
                Ok(enter(self.to(S::Verifying, "the route is target")))
            }
            (S::Recorded, Event::PositionsCommitted) if verb == Some(MoveKind::Rollback) => {
                Ok(enter(self.to(S::Committed, "the offsets are committed on the source")))
            }
            (S::Committed, Event::Released) if verb == Some(MoveKind::Rollback) => {
                let mut next = self.to(S::Verifying, "the fence is removed, and the route is source");
                next.fence = None;
                Ok(enter(next))
            }
            (S::Verifying, Event::Verified { alarms }) => {
                Ok(self.end_at_destination(MoveConclusion::Moved { alarms: alarms.clone() }))
            }
            (S::Undoing, Event::Undone) => {
                Ok(self.end_at_origin(MoveConclusion::Undone { reason: self.record.because.clone() }))
            }
            (S::SourceOnly, Event::Released) => {
                let mut next = self.end_at_destination(MoveConclusion::Moved { alarms: Vec::new() });
                next.record.fence = None;
                next.record.finals = Vec::new();
                Ok(next)
            }
            // The fence stays in place, and the watch of the source takes it over.
            (S::Completing, Event::Released) => Ok(enter(self.to(S::Completed, &self.record.because))),
            (S::Cancelling, Event::Forgotten) => Ok(enter(self.to(S::Cancelled, &self.record.because))),
            _ => Err(self.refused(event)),
        }
    }

    /// Before the record step, a failure undoes the move. After it, the same effects are retried.
    fn failed(&self, reason: &str, event: &Event) -> Result<Next, Refused> {
        use GroupState as S;
        match self.record.state {
            S::Preflight => Ok(self.end_at_origin(MoveConclusion::Undone { reason: reason.to_string() })),
            S::Fencing | S::Draining | S::FinalOffsets => Ok(enter(self.to(S::Undoing, reason))),
            S::Undoing
            | S::Recorded
            | S::Committed
            | S::Verifying
            | S::SourceOnly
            | S::Completing
            | S::Cancelling => {
                // `because` is kept: it says why the state was entered, and an undone move reports it.
                let trouble = Some(reason.to_string());
                Ok(enter(GroupMove { trouble, ..self.record.clone() }))
            }
            S::OnSource | S::OnTarget | S::Completed | S::Cancelled => Err(self.refused(event)),
        }
    }

    /// Applies at any step of a move. The attempt number increases by two, so that it also exceeds that of a
    /// move whose first journal write has an unknown outcome.
    fn target_lost(
        &self,
        actor: &str,
        reason: &str,
        repeated: &[Repeated],
        event: &Event,
    ) -> Result<Next, Refused> {
        use GroupState as S;
        let record = self.record;
        let cutover = record.verb == Some(MoveKind::Cutover);
        match record.state {
            S::OnSource | S::SourceOnly | S::Completing | S::Completed | S::Cancelling | S::Cancelled => {
                return Err(self.refused(event));
            }
            S::OnTarget
            | S::Preflight
            | S::Fencing
            | S::Draining
            | S::FinalOffsets
            | S::Recorded
            | S::Committed
            | S::Verifying
            | S::Undoing => {}
        }
        let mut next = GroupMove { share: None, share_before: None, ..self.to(S::SourceOnly, reason) };
        next.verb = Some(MoveKind::Rollback);
        next.attempt = record.attempt + 2;
        next.actor = actor.to_string();
        next.repeated = repeated.to_vec();
        if record.may_read_at_target() {
            // Without a committed offset on the source, `auto.offset.reset` would apply.
            next.before = record.cutover_finals().iter().map(FinalPosition::at_source).collect();
            // A rollback of version 0.3 has saved only the target's offsets.
            if next.before.is_empty() {
                next.before = record.given();
            }
            next.finals = Vec::new();
        } else if !cutover {
            next.before = Vec::new();
        }
        if cutover || record.state != S::Recorded {
            next.finals = Vec::new();
        }
        Ok(enter(next))
    }

    fn fence_adopted(&self, hold: &FenceHold, event: &Event) -> Result<Next, Refused> {
        if !self.expects_fence() {
            return Err(self.refused(event));
        }
        let next = GroupMove { fence: Some(hold.clone()), ..self.record.clone() };
        match next.state {
            GroupState::Recorded => Ok(enter(next)),
            _ => Ok(Next { record: next, effects: Vec::new() }),
        }
    }

    fn fence_lapsed(
        &self,
        hold: &FenceHold,
        moved: Option<&[FinalPosition]>,
        event: &Event,
    ) -> Result<Next, Refused> {
        use GroupState as S;
        let cutover = self.record.verb == Some(MoveKind::Cutover);
        if cutover && matches!(self.record.state, S::Fencing | S::Draining | S::FinalOffsets) {
            let mut next = self.to(S::Undoing, "the fence on the source expired");
            next.fence = Some(hold.clone());
            let mut next = enter(next);
            if self.record.share_before.is_some() {
                next.effects.insert(0, Effect::AlarmLapse);
            }
            return Ok(next);
        }
        if !self.expects_fence() {
            return Err(self.refused(event));
        }
        let mut next = GroupMove { fence: Some(hold.clone()), ..self.record.clone() };
        let mut effects = vec![Effect::AlarmLapse];
        if next.state == S::Recorded {
            match moved {
                Some(now) if cutover => next.finals = now.to_vec(),
                Some(_) => {
                    next.state = S::Committed;
                    next.since_ms = self.at_ms;
                    next.because = "the group consumed on the source while the fence was expired".into();
                }
                None => {}
            }
            effects.extend(next.effects());
        }
        Ok(Next { record: next, effects })
    }

    /// Whether the state relies on the fence on the source, and continues once it is adopted or restored.
    fn expects_fence(&self) -> bool {
        use GroupState as S;
        match self.record.state {
            S::OnTarget | S::Recorded => true,
            S::Verifying => self.record.verb == Some(MoveKind::Cutover),
            S::Preflight | S::Fencing | S::Draining | S::FinalOffsets | S::Undoing => {
                self.record.verb == Some(MoveKind::Rollback) || self.record.share_before.is_some()
            }
            S::OnSource
            | S::Committed
            | S::SourceOnly
            | S::Completing
            | S::Completed
            | S::Cancelling
            | S::Cancelled => false,
        }
    }

    fn to(&self, state: GroupState, because: &str) -> GroupMove {
        GroupMove {
            state,
            since_ms: self.at_ms,
            because: because.to_string(),
            trouble: None,
            ..self.record.clone()
        }
    }

    /// Ends a move that changed nothing, or whose changes are undone.
    fn end_at_origin(&self, result: MoveConclusion) -> Next {
        // Every state of a move has a `verb`. If it is missing, assume that the group began on the source.
        let verb = self.record.verb.unwrap_or(MoveKind::Cutover);
        let mut next = self.at_rest(verb, self.record.origin(), result);
        next.reset_after_undo();
        enter(next)
    }

    fn end_at_destination(&self, result: MoveConclusion) -> Next {
        let verb = self.record.verb.unwrap_or(MoveKind::Cutover);
        let mut next = self.at_rest(verb, verb.destination_state(), result);
        if next.state != GroupState::OnTarget {
            next.share = None;
            next.saved_finals = Vec::new();
        }
        next.share_before = None;
        enter(next)
    }

    fn at_rest(&self, verb: MoveKind, state: GroupState, result: MoveConclusion) -> GroupMove {
        let because = match &result {
            MoveConclusion::Moved { alarms } if alarms.is_empty() => format!("{verb} done"),
            MoveConclusion::Moved { alarms } => {
                format!("{verb} done, with {}", crate::model::format_count(alarms.len(), "alarm"))
            }
            MoveConclusion::Refused { reason } => format!("{verb} blocked: {reason}"),
            MoveConclusion::Undone { reason } => format!("{verb} undone: {reason}"),
        };
        let mut next = self.to(state, &because);
        next.last = Some(Outcome { verb, attempt: next.attempt, result, at_ms: self.at_ms });
        next.verb = None;
        next
    }

    fn enter_on_request(&self, state: GroupState, actor: &str, reason: &str) -> Next {
        let mut next = self.to(state, reason);
        next.actor = actor.to_string();
        enter(next)
    }

    fn refused(&self, event: &Event) -> Refused {
        Refused {
            group: self.record.group.clone(),
            state: self.record.state,
            event: event.name().to_string(),
            fix: self.fix(event).to_string(),
        }
    }

    fn fix(&self, event: &Event) -> &'static str {
        use GroupState as S;
        match (event, self.record.state) {
            (_, S::Completed) => {
                "no action is possible; the group is completed, and its rollback window has ended"
            }
            (_, S::Cancelled) => "link the family again",
            (Event::TargetLost { .. }, S::Completing) => {
                "remove the deny ACL so that its consumers can consume on the source again"
            }
            (Event::TargetLost { .. }, _) => "no action is needed; the group is already on the source",
            (_, S::SourceOnly) => "restart the target, and wait until the group's route there is source",
            (Event::Begin { .. }, S::OnSource) => "no action is needed; the group is already on the source",
            (Event::Begin { .. }, S::OnTarget) if self.record.share.is_some() => {
                "specify more partitions than are already on the target, or omit --partitions to move all; to move \
                 fewer, roll back first"
            }
            (Event::Begin { .. }, S::OnTarget) => "no action is needed; the group is already on the target",
            (Event::Begin { .. } | Event::Complete { .. } | Event::Cancel { .. }, state)
                if !state.is_at_rest() =>
            {
                "wait for the operation in progress, or abort it before its record step"
            }
            (Event::Abort { .. }, S::Undoing) => "no action is needed; the move is already being undone",
            (Event::Abort { .. }, state) if state.is_at_rest() => {
                "no action is needed; no operation is in progress"
            }
            (Event::Abort { .. }, _) => {
                "wait until the move ends, because it is past the record step; then roll back"
            }
            (Event::Complete { .. }, S::OnTarget) => "cut over the group's remaining partitions first",
            (Event::Complete { .. }, _) => "cut over the group first",
            (Event::Cancel { .. }, _) => "roll back the group first; its route is target",
            _ => "report this as a bug: the executor reported an unexpected event",
        }
    }
}

/// Pairs a record with the effects of its state.
fn enter(record: GroupMove) -> Next {
    let effects = record.effects();
    Next { record, effects }
}
