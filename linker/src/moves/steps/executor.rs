//! Carries out transitions: the journal first, then the effects in order, then the event that they lead to.

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::Entry;
use towpath_plans::evidence::Body;
use towpath_plans::steps::describe_change;
use towpath_plans::transition::{Effect, Event, GroupMove, GroupState, MoveKind, Next, transition};

use super::effects::StepResults;
use super::failpoint::{self, Edge, Point};
use super::preflight::Preflight;
use crate::moves::group::LinkedGroup;
use crate::moves::group::retry::{TRY_AGAIN, stopping, wait_to_try_again};
use crate::moves::run::Run;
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

    /// For every other transition.
    pub fn new(group: &'a LinkedGroup, run: &'a mut Run) -> Executor<'a> {
        Executor::for_move(group, run, Preflight::default())
    }

    pub fn into_results(self) -> StepResults {
        self.results
    }

    /// From `next` to rest. Before the record step a failure goes back, after it the same effects are tried until
    /// they succeed.
    ///
    /// # Errors
    /// Another service writes the journal, or this one is stopping: the move goes on when it is started again.
    pub async fn carry_out(&mut self, mut next: Next) -> Result<(), LinkerError> {
        let mut delays = TRY_AGAIN.delays(&self.group.link.env);
        loop {
            if self.group.stop.is_cancelled() {
                // Whoever goes on reads the journal: it must not change any more.
                return Err(stopping());
            }
            if !next.record.state.is_before_record() {
                // If this move is undone, the other groups of a joint move need not wait for that.
                self.joint = None;
            }
            let entered = self.enter(&next.record).await?;
            let event = match entered {
                Some(event) => Ok(Some(event)),
                // On the heap: every caller would hold room for the largest effect, too much for a thread's stack in a
                // debug build.
                None => Box::pin(self.effects(&next)).await,
            };
            let event = match event {
                Ok(event) => event,
                Err(error) if self.group.stop.is_cancelled() => return Err(error),
                Err(error @ LinkerError::Superseded { .. }) => return Err(error),
                Err(error) => Some(Event::StepFailed { reason: error.one_line() }),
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
                    wait_to_try_again(&self.group.link.env, &self.group.stop, &mut delays).await?;
                }
            } else {
                delays = TRY_AGAIN.delays(&self.group.link.env);
            }
            let adopting = matches!(event, Event::FenceAdopted { .. } | Event::FenceLapsed { .. });
            let mut following = transition(&record, &event, self.group.link.env.now_ms())
                .map_err(|refused| LinkerError::Bug(refused.to_string()))?;
            if adopting && following.record.state == record.state && only_alarms(&following.effects) {
                // Adopting beside other effects reports by itself and the others go on.
                let rest =
                    next.effects.into_iter().skip_while(|effect| *effect != Effect::AdoptFence).skip(1);
                following.effects.extend(rest);
            }
            next = following;
        }
    }

    /// Writes the record to the journal, unless it says so already, and to the evidence outside the pause.
    /// `Some`: the state cannot be acted on.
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
            }
        }
        use GroupState as S;
        match record.state {
            // Nobody can deliver: evidence waits, the journal has what it needs.
            S::Draining | S::FinalOffsets | S::Recorded | S::Committed | S::Undoing => {}
            // A move without evidence is refused, as long as nothing has changed.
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

    /// The effects of `next`, in order; the event that one of them reports by itself, if any.
    async fn effects(&mut self, next: &Next) -> Result<Option<Event>, LinkerError> {
        let record = &next.record;
        for effect in &next.effects {
            if self.group.stop.is_cancelled() {
                return Err(stopping());
            }
            if let Some(interrupt) = self.run.interrupt(record.state) {
                return Ok(Some(interrupt.event()));
            }
            failpoint::pass(record.verb, Edge::Before, Point::Effect(*effect));
            let performed = self.perform(record, *effect).await;
            let event = match performed {
                Err(error) if *effect == Effect::AdoptFence => self.adopt_later(record, error).await?,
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
            // These report their event themselves: it carries what they read.
            S::Preflight | S::FinalOffsets => {
                Event::StepFailed { reason: "bug: the step reported nothing".into() }
            }
            S::OnSource | S::OnTarget | S::Completed | S::Cancelled => return None,
        })
    }

    /// The fence could not be looked at. Nothing that rests on it is done before it is: the source may have moved on.
    async fn adopt_later(
        &mut self,
        record: &GroupMove,
        error: LinkerError,
    ) -> Result<Option<Event>, LinkerError> {
        if record.state == GroupState::Undoing {
            // The way to the source must not keep the target closed; duties look after the fence.
            self.run.step(format!("the fence on the source will be checked later: {}", error.one_line()));
            return Ok(None);
        }
        let mut delays = TRY_AGAIN.delays(&self.group.link.env);
        let mut error = error;
        loop {
            self.run.step(format!("cannot describe the group on the source cluster: {}", error.one_line()));
            wait_to_try_again(&self.group.link.env, &self.group.stop, &mut delays).await?;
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

/// A state's name for people.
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
