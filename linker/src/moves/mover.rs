//! The service's handle of one group. It sends commands to the group's owner, and reads what the owner
//! publishes.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use towpath_api::outcome::{FenceReleaseOutcome, GroupCompletion, GroupOutcome};
use towpath_api::{GroupStatus, Request, exit};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::ReportedGap;
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::alarms::{Alarm, arrange};
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};

use super::batching::FamilyGroups;
use super::duties::status::Published;
use super::group::LinkedGroup;
use super::group::retry::stopping;
use super::owner::{Command, Inbox, LeaveTarget, Owner, Queued};
use super::source_side::alone::{Lost, Resumed};
use crate::producers::joint::Participant;

/// Moves one group. Shared as `Arc<Mover>`.
pub struct Mover {
    pub(super) group: Arc<LinkedGroup>,
    /// A single permit, so that a second concurrent command is rejected instead of queued.
    slot: Arc<Semaphore>,
    commands: mpsc::Sender<Queued>,
    cancels: mpsc::Sender<Queued>,
    leave_target: mpsc::Sender<LeaveTarget>,
    published: watch::Receiver<Published>,
    is_in_drill: AtomicBool,
}

/// Blocks the group's other commands until it is dropped; see [`Mover::hold`].
pub struct Reservation {
    _slot: OwnedSemaphorePermit,
}

/// Why the owner returned no result.
enum Unfinished {
    /// Nothing has changed.
    NotBegun(LinkerError),
    /// The command was dropped at an unknown step.
    Dropped(LinkerError),
}

impl Unfinished {
    fn into_error(self) -> LinkerError {
        let (Unfinished::NotBegun(error) | Unfinished::Dropped(error)) = self;
        error
    }
}

/// Removes a drill's mark from its group when it is dropped.
pub(crate) struct InDrill<'a>(&'a Mover);

impl Drop for InDrill<'_> {
    fn drop(&mut self) {
        self.0.is_in_drill.store(false, Ordering::SeqCst);
    }
}

impl Mover {
    /// The handle of `group`, and the task that serves it, which the caller spawns. The group's record comes
    /// from the journal.
    pub fn new(family: Arc<FamilyGroups>, group: GroupPlan, target: TargetGroup) -> (Arc<Mover>, Owner) {
        let group = Arc::new(LinkedGroup::new(family, group, target));
        let (commands, on_command) = mpsc::channel(1);
        let (cancels, on_cancel) = mpsc::channel(1);
        let (leave_target, on_leave_target) = mpsc::channel(1);
        let (publish, published) = watch::channel(Published::default());
        let inbox = Inbox { commands: on_command, cancels: on_cancel, leave_target: on_leave_target };
        let owner = Owner::new(group.clone(), inbox, publish);
        let slot = Arc::new(Semaphore::new(1));
        let is_in_drill = AtomicBool::new(false);
        (Arc::new(Mover { group, slot, commands, cancels, leave_target, published, is_in_drill }), owner)
    }

    /// Runs a cutover or a rollback until it ends. A dry run evaluates the gates and returns the steps.
    pub async fn execute(
        &self,
        verb: MoveKind,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> CommandResult<GroupOutcome> {
        self.execute_jointly(verb, None, request, operation).await
    }

    /// Like [`Mover::execute`]. With `joint`, the family's producers also move during the group's pause.
    pub async fn execute_jointly(
        &self,
        verb: MoveKind,
        joint: Option<Participant>,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> CommandResult<GroupOutcome> {
        self.operate(request, operation, |operation, reply| Command::Move { verb, joint, operation, reply })
            .await
    }

    /// Closes the group's rollback window.
    pub async fn complete(
        &self,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> CommandResult<GroupCompletion> {
        // `complete --when-ready` repeats its dry run, which takes seconds. As a command, it would make the
        // owner reject a rollback.
        if request.dry_run && request.when_ready_ms.is_some() {
            return CommandResult::of(Box::pin(self.group.complete(request, operation)).await);
        }
        self.operate(request, operation, |operation, reply| Command::Complete { operation, reply }).await
    }

    /// Removes the fence member from the group on the source, unless the group needs it.
    pub async fn release_left_behind(
        &self,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> CommandResult<FenceReleaseOutcome> {
        self.operate(request, operation, |operation, reply| Command::ReleaseFence { operation, reply }).await
    }

    /// Drops the group's route on the target.
    ///
    /// # Errors
    /// The group is not on the source, or the target rejects the request.
    pub async fn cancel(&self, _held: &Reservation, request: &Request) -> Result<(), LinkerError> {
        self.check_has_target()?;
        let cancelled = self
            .send(&self.cancels, request, std::future::pending(), |reply| Command::Cancel { reply })
            .await;
        cancelled.map_err(Unfinished::into_error)?
    }

    /// The target is lost: drops any work in progress for the group, which resumes consuming on the source.
    ///
    /// # Errors
    /// As [`super::SourceAlone::event`] and [`super::SourceAlone::resume_group`], or the family stops.
    pub async fn leave_target(
        &self,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<(Lost, Option<Resumed>), LinkerError> {
        if request.dry_run {
            return Ok((self.group.if_target_lost(&self.record(), request).await?, None));
        }
        let (reply, left) = oneshot::channel();
        let leave = LeaveTarget { request: request.clone(), operation: operation.clone(), reply };
        self.leave_target.send(leave).await.map_err(|_| stopped_before_it_began())?;
        let (lost, resumed) = left.await.map_err(|_| self.dropped().into_error())??;
        Ok((lost, Some(resumed)))
    }

    /// Keeps other commands of the group from beginning until the result is dropped.
    ///
    /// # Errors
    /// A command is in progress.
    pub fn hold(&self) -> Result<Reservation, LinkerError> {
        self.reserve(&format!(
            "wait until it ends (`towpath status {}`), then retry",
            self.group.link.family()
        ))
    }

    /// Checks that the group needs no fence in its current state.
    ///
    /// # Errors
    /// The group is moving, or on the target.
    pub fn check_unneeded(&self) -> Result<(), LinkerError> {
        self.group.check_unneeded()
    }

    /// Checks that no consumer is held on the target, where it would begin to consume without the route.
    ///
    /// # Errors
    /// Consumers are held, or the target does not respond.
    pub async fn check_none_held(&self) -> Result<(), LinkerError> {
        self.group.check_none_held().await
    }

    /// # Errors
    /// The group has not shown that it works on the target.
    pub fn check_progress(&self) -> Result<(), LinkerError> {
        self.group.check_progress()
    }

    /// Marks the group until the result is dropped.
    pub(crate) fn begin_drill(&self) -> InDrill<'_> {
        self.is_in_drill.store(true, Ordering::SeqCst);
        InDrill(self)
    }

    /// Whether a drill holds the group, or watches it drain the backlog of that hold.
    pub fn is_in_drill(&self) -> bool {
        self.is_in_drill.load(Ordering::SeqCst)
    }

    /// The journal's record.
    pub fn record(&self) -> GroupMove {
        self.group.record()
    }

    /// Waits for the first status of the group, or for the end of its owner.
    pub async fn first_poll(&self) {
        let _ = self.published.clone().wait_for(|published| published.status.is_some()).await;
    }

    /// Waits until the group is in the state that the journal records, or its owner has ended.
    pub async fn recovered(&self) {
        let _ = self.published.clone().wait_for(|published| published.is_recovered).await;
    }

    /// Reads the status of the last poll without copying it; `None` before the first poll. It has neither the
    /// alarms nor the current record. `read` must take no lock.
    pub fn with_last_poll<T>(&self, read: impl FnOnce(&GroupStatus) -> T) -> Option<T> {
        self.published.borrow().status.as_ref().map(read)
    }

    /// The state in the journal's record.
    pub fn state(&self) -> GroupState {
        self.group.journal.with_record(|record| record.state)
    }

    /// The members as they were last observed.
    pub fn members(&self) -> Option<Arc<super::PolledMembers>> {
        self.published.borrow().members.clone()
    }

    pub(crate) fn take_load(&self) -> Option<super::Load> {
        self.group.last_load.lock().take()
    }

    /// The limit of the group's pause, as of its last preflight.
    pub fn pause_max_ms(&self) -> u64 {
        self.group.target.pause_limit.ms()
    }

    /// Whether the rollback window in the status was computed within the last minute of polls.
    pub fn is_window_current(&self) -> bool {
        self.published.borrow().is_window_current
    }

    /// When a poll was last skipped because the group was quiet, in milliseconds since the epoch. The status was
    /// not overdue until then.
    pub fn skipped_poll_ms(&self) -> i64 {
        self.published.borrow().skipped_ms
    }

    /// How long the group stays held without this service. A partial cutover holds the group on both
    /// clusters.
    pub fn hold_timeout_ms(&self) -> Option<u64> {
        let on_source = self.group.source.hold_timeout_ms(&self.record());
        on_source.into_iter().chain(self.group.target.hold_timeout_ms()).min()
    }

    /// The group's active alarms, in no particular order.
    pub fn alarms(&self) -> Vec<Alarm> {
        self.group.alarms()
    }

    /// Raises the alarm about records that the group has skipped, once for each gap.
    pub fn report_gap(&self, gap: ReportedGap, alarm: Alarm) {
        self.group.findings.raise_gap(gap, alarm);
    }

    /// Ends the group's alarms about past events, and returns them.
    pub fn acknowledge_incidents(&self) -> Vec<Alarm> {
        self.group.findings.acknowledge()
    }

    /// The group as it was last observed; `None` before the first poll.
    pub fn status(&self) -> Option<GroupStatus> {
        let mut status = self.published.borrow().status.clone()?;
        status.record = self.record();
        status.hold_timeout_ms = self.hold_timeout_ms();
        status.set_alarms(arrange(self.alarms()));
        let link = &self.group.link;
        status.armed = link.journal.with(|recorded| {
            recorded.armed_in(link.family()).find_map(|armed| armed.status_of(&status.record))
        });
        let is_cut_off = status.record.state == GroupState::OnTarget
            && self.group.family.reachability.unreachable().contains_key(&link.target.name);
        status.recovery_sheet = is_cut_off
            .then(|| self.group.recovery_sheet(MoveKind::Cutover, &status.record.cutover_finals(), &[]));
        Some(status)
    }

    /// Whether a command would begin at once.
    pub(super) fn is_idle(&self) -> bool {
        self.slot.available_permits() > 0 && self.published.borrow().is_recovered
    }

    fn reserve(&self, fix: &str) -> Result<Reservation, LinkerError> {
        let busy = |_| {
            LinkerError::refused(format!("an operation is in progress for group {}", self.group.name()), fix)
        };
        Ok(Reservation { _slot: self.slot.clone().try_acquire_owned().map_err(busy)? })
    }

    /// Runs the command of an operation, which a client can abort while the command waits for the owner.
    async fn operate<T>(
        &self,
        request: &Request,
        operation: &Arc<Operation>,
        command: impl FnOnce(Arc<Operation>, oneshot::Sender<CommandResult<T>>) -> Command,
    ) -> CommandResult<T> {
        let held = self.reserve("wait until it ends (`towpath watch`), or abort it (`towpath abort`)");
        let _held = match held.and_then(|held| self.check_has_target().map(|()| held)) {
            Ok(held) => held,
            Err(error) => return CommandResult::failed(&error),
        };
        if !self.published.borrow().is_recovered {
            let text =
                "waiting for the recovery of the operation that was in progress before the service started";
            operation.step(Some(self.group.name()), text);
        }
        let aborted = async {
            let Err(reason) = operation.unless_aborted(std::future::pending::<Infallible>()).await;
            LinkerError::refused(
                format!("aborted before it started: {reason}"),
                "no action is needed; nothing was changed",
            )
        };
        match self.send(&self.commands, request, aborted, |reply| command(operation.clone(), reply)).await {
            Ok(outcome) => outcome,
            Err(Unfinished::NotBegun(error)) => CommandResult::failed(&error),
            Err(Unfinished::Dropped(error)) => {
                CommandResult { exit_code: exit::UNKNOWN, ..CommandResult::failed(&error) }
            }
        }
    }

    /// Sends a command to the owner and waits for its result. The command is withdrawn if `aborted` resolves,
    /// or the group is stopped, before it has begun.
    async fn send<T>(
        &self,
        queue: &mpsc::Sender<Queued>,
        request: &Request,
        aborted: impl Future<Output = LinkerError>,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, Unfinished> {
        // The command waits for the owner's current round, which must stop waiting for other families' polls.
        let _own = self.group.link.use_own_connections();
        let (reply, result) = oneshot::channel();
        let (begun, mut has_begun) = oneshot::channel();
        let queued = Queued { command: command(reply), request: request.clone(), begun };
        let beginning = async { queue.send(queued).await.is_ok() && (&mut has_begun).await.is_ok() };
        let waited = tokio::select! {
            biased;
            () = self.group.stop.cancelled() => Err(stopped_before_it_began()),
            error = aborted => Err(error),
            is_begun = beginning => Ok(is_begun),
        };
        match waited {
            Ok(true) => {}
            Ok(false) if self.has_ended() => return Err(Unfinished::NotBegun(stopped_before_it_began())),
            Ok(false) => return Err(self.dropped()),
            Err(error) => {
                // The owner may have begun at the same moment. Once the channel is closed, it no longer can.
                has_begun.close();
                has_begun.try_recv().map_err(|_| Unfinished::NotBegun(error))?;
            }
        }
        result.await.map_err(|_| self.dropped())
    }

    /// The owner drops a command only when its task is cancelled, or when the target is lost.
    fn dropped(&self) -> Unfinished {
        let link = &self.group.link;
        Unfinished::Dropped(if self.has_ended() {
            link.journal.check_ownership().err().unwrap_or_else(stopping)
        } else {
            LinkerError::refused(
                format!("interrupted: group {} is being rolled back with --target-lost", self.group.name()),
                format!("check `towpath status {}`", link.family()),
            )
        })
    }

    /// Rejects commands while the group waits for a lost target to return.
    fn check_has_target(&self) -> Result<(), LinkerError> {
        let (record, target) = (self.record(), &self.group.link.target.name);
        if record.state != GroupState::SourceOnly {
            return Ok(());
        }
        Err(LinkerError::refused(
            format!(
                "group {} has consumed on the source since {target} was lost, and its route on {target} is not \
                 updated yet",
                record.group
            ),
            format!(
                "restart {target}; `towpath status {}` shows when the route there is updated",
                record.family
            ),
        ))
    }
}

fn stopped_before_it_began() -> LinkerError {
    LinkerError::refused(
        "the operation did not start: the service is stopping, or the family's plan is being replaced",
        "retry when `towpath status` shows that the family is running",
    )
}
