//! Carries out transitions: the journal first, then the effects in order, then the event that they lead to.

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::Entry;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::Body;
use towpath_plans::steps::describe_change;
use towpath_plans::transition::{
    Effect, Event, GroupMove, GroupState, MoveConclusion, MoveKind, Next, transition,
};

use super::effects::StepResults;
use super::failpoint::{self, Edge, Point};
use super::preflight::Preflight;
use crate::moves::group::LinkedGroup;
use crate::moves::group::retry::{RETRY_BACKOFF, stopping, wait_to_retry};
use crate::moves::run::Run;
use crate::moves::run::pause::Load;
use crate::producers::joint::Participant;

/// Takes one group from a transition to a state at rest.
pub struct Executor<'a> {
    pub(super) group: &'a LinkedGroup,
    pub(super) run: &'a mut Run,
    pub(super) results: StepResults,
    /// Present if the family's producers move during this group's pause.
    pub(super) joint: Option<Participant>,
}

impl<'a> Executor<'a> {
    /// For a cutover or a rollback, whose gates `preflight` evaluates.
    pub fn for_move(group: &'a LinkedGroup, run: &'a mut Run, preflight: Preflight) -> Executor<'a> {
        Executor { group, run, results: StepResults::new(preflight), joint: None }
    }

    pub fn jointly(self, joint: Option<Participant>) -> Executor<'a> {
        Executor { joint, ..self }
    }

    /// For work that evaluates no gates. This includes a move that resumes after a restart, whose earlier
    /// [`StepResults`] are lost.
    pub fn new(group: &'a LinkedGroup, run: &'a mut Run) -> Executor<'a> {
        Executor::for_move(group, run, Preflight::default())
    }

    pub fn into_results(self) -> StepResults {
        self.results
    }

    /// Runs transitions from `next` until the group is at rest. Before the record step, a failure undoes the
    /// move. After it, the effects are retried until they succeed.
    ///
    /// # Errors
    /// Another service has taken over, this service is stopping, or an invariant is violated. The next start
    /// resumes the move from the journal.
    pub async fn carry_out(&mut self, mut next: Next) -> Result<(), LinkerError> {
        let mut delays = RETRY_BACKOFF.delays(&self.group.link.env);
        loop {
            if self.group.stop.is_cancelled() {
                // The successor resumes from the journal, so this task must not change it any more.
                return Err(stopping());
            }
            if !next.record.state.is_before_record() {
                // If this move is undone, the other groups of a joint move need not wait for that.
                self.joint = None;
            }
            let entered = self.enter(&next.record).await?;
            let event = match entered {
                Some(event) => Ok(Some(event)),
                // Without the box, each caller's future would contain the largest effect, which overflows the
                // stack in a debug build.
                None => Box::pin(self.effects(&next)).await,
            };
            let event = match event {
                Ok(event) => event,
                Err(error) if self.group.stop.is_cancelled() => return Err(error),
                Err(error @ LinkerError::Superseded { .. }) => return Err(error),
                Err(error) => {
                    let state = next.record.state;
                    if !state.is_before_record() && !state.is_at_rest() {
                        let (cause, fix) = error.message_and_fix();
                        self.group.findings.raise(Alarm::new(AlarmKind::MoveStuck, cause, fix));
                    }
                    Some(Event::StepFailed { reason: error.one_line() })
                }
            };
            let record = self.group.record();
            let event = match event {
                Some(event) => event,
                None => match self.done(&record) {
                    Some(event) => event,
                    None => return Ok(()),
                },
            };
            if let Event::StepFailed { reason } = &event {
                self.run.step(format!("{}: {reason}", state_name(record.state)));
                if !record.state.is_before_record() {
                    if Safeguard::RetryAfterRecord.is_off() {
                        return Ok(());
                    }
                    wait_to_retry(&self.group.stop, &mut delays).await?;
                }
            } else {
                delays = RETRY_BACKOFF.delays(&self.group.link.env);
            }
            let adopting = matches!(event, Event::FenceAdopted { .. } | Event::FenceLapsed { .. });
            let mut following = transition(&record, &event, self.group.link.env.now_ms())
                .map_err(|refused| LinkerError::Bug(refused.to_string()))?;
            if adopting && following.record.state == record.state && only_alarms(&following.effects) {
                // `AdoptFence` reports its own event, and the remaining effects still have to run.
                let rest =
                    next.effects.into_iter().skip_while(|effect| *effect != Effect::AdoptFence).skip(1);
                following.effects.extend(rest);
            }
            next = following;
        }
    }

    /// Journals the record if it has changed, and writes the evidence unless the group is paused. Returns a
    /// failure event if the state's effects must not run.
    async fn enter(&mut self, record: &GroupMove) -> Result<Option<Event>, LinkerError> {
        let before = self.group.record();
        if let Err(halted) = self.group.link.halt.check_change(&before, record) {
            // A stopped group resumes where it was, unless the producers have already moved with it.
            let is_decided = self.group.producers().decided(&before, record.since_ms).is_some();
            let is_undo = record.state == GroupState::Undoing || record.state == before.origin();
            if before.state.is_before_record() && !is_decided && !is_undo {
                return Ok(Some(Event::StepFailed { reason: halted.one_line() }));
            }
            return Err(halted);
        }
        self.group.source.set_share(record);
        self.measure_load(record.state);
        if before != *record {
            let verb = record.verb.or(before.verb);
            failpoint::pass(verb, Edge::Before, Point::Journal(record.state));
            self.group.journal.append(Entry::Group(Box::new(record.clone()))).await?;
            failpoint::pass(verb, Edge::After, Point::Journal(record.state));
            self.run.add_evidence(Body::of_change(&before, record));
            if before.state != record.state {
                self.run.step(describe_change(record.state, &record.because));
            }
            if record.state.is_at_rest() && !before.state.is_at_rest() {
                self.results.result = record.last.as_ref().map(|last| last.result.clone());
                if matches!(self.results.result, Some(MoveConclusion::Moved { .. })) {
                    self.run.report_alarms();
                    for alarm in self.group.findings.finish_move() {
                        self.run.step(format!("the move has ended an earlier alarm: {}", alarm.cause));
                    }
                }
            }
        }
        if record.trouble.is_none() {
            self.group.findings.clear(AlarmKind::MoveStuck);
        }
        use GroupState as S;
        match record.state {
            // The group is paused, so the evidence is deferred. The journal suffices for recovery.
            S::Draining | S::FinalOffsets | S::Recorded | S::Committed | S::Undoing => {}
            // Nothing has changed yet, so the move is undone if its evidence cannot be written.
            S::Fencing => {
                let written = self.group.write_evidence(self.run).await;
                return Ok(written.err().map(|error| Event::StepFailed { reason: error.one_line() }));
            }
            _ => {
                if let Err(error) = self.group.write_evidence(self.run).await {
                    tracing::info!(group = self.group.name(), %error, "cannot write evidence yet; waiting for the object store");
                }
            }
        }
        Ok(None)
    }

    fn measure_load(&mut self, entered: GroupState) {
        let (now, results) = (self.group.link.env.elapsed(), &mut self.results);
        if entered == GroupState::Draining {
            results.stopped_at = Some(now);
        } else if matches!(entered, GroupState::Verifying | GroupState::Undoing)
            && let Some(stopped_at) = results.stopped_at.take()
        {
            results.load = Some(Load::of(now - stopped_at, self.group.target.pause_limit.duration()));
        }
    }

    /// Performs the effects of `next` in order, until one of them reports an event.
    async fn effects(&mut self, next: &Next) -> Result<Option<Event>, LinkerError> {
        let record = &next.record;
        for effect in &next.effects {
            if self.group.stop.is_cancelled() {
                return Err(stopping());
            }
            if let Some(interrupt) = self.run.interrupt(record.state) {
                return Ok(Some(self.results.interrupted_by(&interrupt)));
            }
            failpoint::pass(record.verb, Edge::Before, Point::Effect(*effect));
            let performed = self.perform(record, *effect).await;
            let event = match performed {
                Err(error) if *effect == Effect::AdoptFence => self.retry_adopt_fence(record, error).await?,
                performed => performed?,
            };
            failpoint::pass(record.verb, Edge::After, Point::Effect(*effect));
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    /// The event of a state whose effects are done; `None` at rest.
    fn done(&mut self, record: &GroupMove) -> Option<Event> {
        use GroupState as S;
        let cutover = record.verb == Some(MoveKind::Cutover);
        Some(match record.state {
            S::Fencing if cutover => Event::Fenced { hold: self.results.hold.clone() },
            S::Fencing => Event::Fenced { hold: None },
            S::Draining => Event::Drained,
            S::Recorded if cutover => Event::Switched,
            S::Recorded => Event::PositionsCommitted,
            S::Committed | S::SourceOnly | S::Completing => Event::Released,
            S::Verifying => Event::Verified { alarms: self.run.take_alarms() },
            S::Undoing => Event::Undone,
            S::Cancelling => Event::Forgotten,
            // These steps report their own event, which contains the offsets that they read.
            S::Preflight | S::FinalOffsets => {
                Event::StepFailed { reason: "bug: the step reported nothing".into() }
            }
            S::OnSource | S::OnTarget | S::Completed | S::Cancelled => return None,
        })
    }

    /// Retries `AdoptFence` after an error. No effect that relies on the fence may run before it succeeds,
    /// because the group may have advanced on the source.
    async fn retry_adopt_fence(
        &mut self,
        record: &GroupMove,
        error: LinkerError,
    ) -> Result<Option<Event>, LinkerError> {
        if record.state == GroupState::Undoing {
            // An unreachable source must not keep the group stopped on the target. The periodic duties
            // restore the fence later.
            self.run.step(format!("the fence on the source will be checked later: {}", error.one_line()));
            return Ok(None);
        }
        let mut delays = RETRY_BACKOFF.delays(&self.group.link.env);
        let mut error = error;
        loop {
            self.run.step(format!("cannot describe the group on the source cluster: {}", error.one_line()));
            wait_to_retry(&self.group.stop, &mut delays).await?;
            match self.perform(record, Effect::AdoptFence).await {
                Ok(event) => return Ok(event),
                Err(error @ LinkerError::Superseded { .. }) => return Err(error),
                Err(again) => error = again,
            }
        }
    }
}

fn only_alarms(effects: &[Effect]) -> bool {
    effects.iter().all(|effect| *effect == Effect::AlarmLapse)
}

/// A state's name in progress messages.
pub(super) fn state_name(state: GroupState) -> &'static str {
    use GroupState as S;
    match state {
        S::OnSource => "on source",
        S::Preflight => "preflight",
        S::Fencing => "fence",
        S::Draining => "drain",
        S::FinalOffsets => "final offsets",
        S::Recorded => "recorded",
        S::Committed => "committed",
        S::Verifying => "verify",
        S::OnTarget => "on target",
        S::SourceOnly => "on source without the target",
        S::Undoing => "undo",
        S::Completing => "complete",
        S::Completed => "completed",
        S::Cancelling => "cancel",
        S::Cancelled => "cancelled",
    }
}
