//! Maps each effect to its step, and keeps what the step returns for later steps. Every effect is safe to
//! repeat, because a crash can come right after it.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::lost_marker;
use towpath_plans::evidence::Redelivery;
use towpath_plans::transition::{
    Effect, Event, FenceHold, GroupMove, GroupState, MoveConclusion, MoveKind, PartitionBounds, Position,
    Route,
};
use towpath_wire::client::admin::GroupMember;

use super::drain::{Drain, DrainScope};
use super::executor::Executor;
use super::fence::SourceFenced;
use super::finals::FinalsRead;
use super::preflight::Preflight;
use super::redelivery::HighWatermarks;
use super::switch::{Guarded, StoppedAtTarget};
use super::transactions::Transactions;
use crate::moves::group::owning_links::Ends;
use crate::moves::run::pause::Load;
use crate::moves::run::{Interrupt, StepError};
use crate::moves::source_side::FenceExpiry;

/// What the steps of a move have returned so far. Only the executor writes it.
#[derive(Default)]
pub struct StepResults {
    pub preflight: Preflight,
    /// See [`FinalsRead::unmoved`].
    pub unmoved: Vec<Position>,
    pub stopped_at_target: StoppedAtTarget,
    /// Whether the members had not stopped when the pause reached `pause_max`.
    pub hold_timed_out: bool,
    /// Whether `pause_max` interrupted any step.
    pub has_reached_pause_max: bool,
    /// Whether a drill's hold has lasted as long as requested.
    pub has_held_for_drill: bool,
    pub redelivery: Option<Redelivery>,
    /// When the members had stopped, on the monotonic clock.
    pub(super) stopped_at: Option<Duration>,
    /// `None` unless the members were stopped.
    pub load: Option<Load>,
    /// How the move ended.
    pub result: Option<MoveConclusion>,
    /// A fence that is in place, and may not be in the journal yet.
    pub(super) hold: Option<FenceHold>,
    /// The offset ranges of the group's partitions on the side that it leaves, read before the fence.
    bounds: Vec<PartitionBounds>,
    /// `None` if the members were stopped before the service restarted.
    ends_at_stop: Option<HighWatermarks>,
    /// The members that were removed from the source for an adoption, until its outcome is reported.
    frozen: Vec<GroupMember>,
    /// A fence expiry that was found and not reported yet.
    expiry: Option<FenceExpiry>,
}

impl StepResults {
    pub(super) fn new(preflight: Preflight) -> StepResults {
        StepResults { preflight, ..StepResults::default() }
    }

    /// Returns the event that ends the move.
    pub(super) fn interrupted_by(&mut self, interrupt: &Interrupt) -> Event {
        self.has_reached_pause_max |= matches!(interrupt, Interrupt::PauseTooLong(_));
        interrupt.event()
    }
}

impl Executor<'_> {
    /// Performs one effect of `record`'s state. Returns the event that the effect reports by itself, if any.
    pub(super) async fn perform(
        &mut self,
        record: &GroupMove,
        effect: Effect,
    ) -> Result<Option<Event>, LinkerError> {
        match self.step(record, effect).await {
            Ok(event) => Ok(event),
            Err(StepError::Interrupted(interrupt)) => {
                self.results.hold_timed_out =
                    record.state == GroupState::Fencing && matches!(interrupt, Interrupt::PauseTooLong(_));
                Ok(Some(self.results.interrupted_by(&interrupt)))
            }
            Err(StepError::Failed(error)) => Err(error),
        }
    }

    /// An abort or `pause_max` cancels a step that observes, waits, or stops the members. A route change and
    /// the commit of the final offsets are not cancelled.
    async fn step(&mut self, record: &GroupMove, effect: Effect) -> Result<Option<Event>, StepError> {
        let (group, run, results) = (self.group, &mut *self.run, &mut self.results);
        if let (Effect::AwaitDrain, Some(duration)) = (effect, results.preflight.hold) {
            let undo = group.stay_stopped(run, record, duration).await?;
            results.has_held_for_drill = true;
            return Ok(Some(undo));
        }
        let hold = record.fence.as_ref().or(results.hold.as_ref());
        match effect {
            Effect::EvaluateGates => {
                let interrupted = run.interrupted(record.state);
                // The future is large because it sends all requests concurrently, so it is boxed.
                let preflight = Box::pin(results.preflight.decide(group, run, record));
                let event = group.until(interrupted, preflight).await??;
                if let (Some(joint), Event::GatesPassed { .. }) = (&self.joint, &event) {
                    group.until(run.interrupted(record.state), joint.ready()).await??;
                }
                return Ok(Some(event));
            }
            Effect::FenceSource => {
                let mut fenced = None;
                // A joint move needs the application to stop writing, and a drill needs it to stop fetching.
                let must_stop = self.joint.is_some() || results.preflight.hold.is_some();
                if group.group.is_rolling() && !must_stop && !results.preflight.is_transactional() {
                    fenced = Box::pin(group.fence_for_adoption(
                        run,
                        record,
                        &results.preflight,
                        &mut results.frozen,
                    ))
                    .await?;
                }
                let SourceFenced { hold, bounds } = match fenced {
                    Some(fenced) => fenced,
                    None => group.fence_source(run, record, &results.preflight).await?,
                };
                let is_held = hold.admits_members();
                (results.hold, results.bounds) = (Some(hold), bounds);
                if !is_held {
                    Transactions::of(group)
                        .fence_producers(run, Side::Source, &group.group.transactional_ids)
                        .await?;
                }
            }
            Effect::QuietTarget => {
                group.await_empty_target(run, record).await?;
                let interrupted = run.interrupted(record.state);
                let quiet = group.quiet_target(
                    run,
                    record,
                    results.preflight.topics(),
                    &mut results.stopped_at_target,
                );
                results.bounds = group.until(interrupted, quiet).await??;
            }
            Effect::SetRoute { from, to: Route::Draining } if record.verb == Some(MoveKind::Rollback) => {
                group.fence_target(run, record, from, &mut results.stopped_at_target).await?;
                // A route rejects further offset commits by itself, also those of transactions, so fencing
                // can wait.
                if !group.link.mirror.features.routes_groups && group.group.held().is_none() {
                    Transactions::of(group)
                        .fence_producers(run, Side::Target, &group.group.transactional_ids)
                        .await?;
                }
            }
            Effect::SetRoute { from, to } => group.set_route(run, record, from, to).await?,
            Effect::AwaitDrain if Safeguard::Drain.is_off() => {}
            Effect::AwaitDrain => {
                let mut outputs = Ends::new();
                let has_state =
                    self.joint.is_some() || results.preflight.is_transactional() || group.group.is_streams();
                // In a partial move, the remaining members continue to run transactions.
                if has_state && (record.share.is_none() || record.verb == Some(MoveKind::Rollback)) {
                    let side = record.verb.unwrap_or(MoveKind::Cutover).leaving();
                    let interrupted = run.interrupted(record.state);
                    outputs = group
                        .until(interrupted, Box::pin(Transactions::of(group).settle_transactions(run, side)))
                        .await??;
                }
                let drain = Drain {
                    link: &group.link,
                    target: &group.target,
                    group: &group.group,
                    topics: &group.topics,
                    outputs,
                };
                let interrupted = run.interrupted(record.state);
                let topics = results.preflight.topics();
                let scope =
                    if results.frozen.is_empty() { DrainScope::MirrorAndDiff } else { DrainScope::Mirror };
                let drained = drain.all_partitions(run, record, topics, scope);
                results.ends_at_stop = Some(group.until(interrupted, Box::pin(drained)).await??);
            }
            Effect::ReadFinalOffsets => {
                let interrupted = run.interrupted(record.state);
                let read = group.read_finals(
                    run,
                    record,
                    results.preflight.topics(),
                    &results.bounds,
                    results.ends_at_stop.as_ref(),
                    results.preflight.is_exactly_once(&group.group),
                );
                let FinalsRead { event, unmoved } = group.until(interrupted, read).await??;
                results.unmoved = unmoved;
                if let (Some(joint), Event::FinalsRead { finals }) = (&self.joint, &event) {
                    group.until_stopped(group.await_producers(run, record, joint, finals)).await??;
                }
                return Ok(Some(event));
            }
            Effect::Switch => {
                if group.switch(run, record, &mut results.frozen).await? == Guarded::FenceGone {
                    return Ok(Some(self.adopt(record).await?));
                }
            }
            Effect::CommitAtSource if Safeguard::FinalsOnSource.is_off() => {}
            Effect::CommitAtSource => {
                if group.commit_at_source(run, record).await? == Guarded::FenceGone {
                    return Ok(Some(self.adopt(record).await?));
                }
            }
            Effect::ReleaseFence => {
                group.report_not_adopted(run, std::mem::take(&mut results.frozen));
                group.release_fence(run, record, hold).await?;
                results.hold = None;
            }
            Effect::RestoreSource => {
                if let Some(hold) = hold
                    && let Some(done) = group.source.restore(hold, &record.before).await?
                {
                    run.step(done);
                }
            }
            // The members on the source get back the partitions that they had before this move.
            Effect::ShareSource => {
                if let Some(hold) = &record.fence
                    && let Membership::Gone(why) = group.source.refresh_hold(hold).await?
                {
                    run.step(format!("the fence on the source expired: {why}"));
                }
            }
            Effect::Verify => {
                let ends = results.ends_at_stop.clone();
                results.redelivery =
                    group.verify(run, record, &results.preflight, &results.stopped_at_target, ends).await?;
            }
            Effect::AdoptFence => return Ok(Some(self.adopt(record).await?)),
            Effect::OpenSource => group.source.alone().open(record).await?,
            Effect::ReclaimRoute => {
                group.reclaim_route(record).await?;
                group.journal.prove_ownership(record).await?;
                lost_marker::delete(&group.link.source.client, group.name()).await;
            }
            Effect::ForgetRoute => drop(group.target.forget().await?),
            Effect::AlarmLapse => {
                let reported = results.expiry.take().map(|expiry| group.source.report_expiry(run, &expiry));
                run.add_evidence(reported);
            }
        }
        Ok(None)
    }

    /// Takes over the fence on the source. An expiry is reported by an effect of its own, once it is in the
    /// journal.
    async fn adopt(&mut self, record: &GroupMove) -> Result<Event, LinkerError> {
        let (mut event, expiry) = self.group.adopt_hold(self.run, record).await?;
        if self.group.group.is_rolling()
            && record.state == GroupState::Recorded
            && record.verb == Some(MoveKind::Cutover)
            && expiry.is_some()
        {
            // Other members may have owned the partitions of frozen members meanwhile.
            self.group.target.thaw().await?;
        }
        if let Event::FenceLapsed { moved, .. } = &mut event
            && record.verb == Some(MoveKind::Cutover)
            && self
                .group
                .producers()
                .groups
                .iter()
                .any(|it| it.group == record.group && it.attempt == record.attempt)
        {
            // The link has changed direction, so the target lacks the state and the output of what the source
            // has consumed since.
            *moved = None;
        }
        self.results.expiry = expiry.or(self.results.expiry.take());
        Ok(event)
    }
}
