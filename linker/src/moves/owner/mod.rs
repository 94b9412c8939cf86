//! The task that owns a group's move. Only this task changes the group's record, route and fence, and it does
//! one thing at a time: the recovery after a restart, a command, or a round of duties. Heartbeats run beside
//! these, and send it notices.

mod complete;
mod move_group;
mod release;
mod result;
mod suspension;
mod target_lost;
mod unknown_move;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use towpath_api::Request;
use towpath_api::outcome::{FenceReleaseOutcome, GroupCompletion, GroupOutcome};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};
use towpath_wire::client::Urgency;

use super::duties::heartbeats::Heartbeats;
use super::duties::poll::GroupPoll;
use super::duties::round::Rounds;
use super::duties::status::{Published, StatusPoller};
use super::group::LinkedGroup;
use super::source_side::alone::{Lost, Resumed};
use crate::producers::joint::Participant;

/// A command for the group, with the channel for its result.
pub enum Command {
    Move {
        verb: MoveKind,
        joint: Option<Participant>,
        operation: Arc<Operation>,
        reply: oneshot::Sender<CommandResult<GroupOutcome>>,
    },
    Complete {
        operation: Arc<Operation>,
        reply: oneshot::Sender<CommandResult<GroupCompletion>>,
    },
    ReleaseFence {
        operation: Arc<Operation>,
        reply: oneshot::Sender<CommandResult<FenceReleaseOutcome>>,
    },
    Cancel {
        reply: oneshot::Sender<Result<(), LinkerError>>,
    },
}

/// A command that waits for the owner.
pub struct Queued {
    pub command: Command,
    pub request: Request,
    /// Signalled when the command begins. The caller withdraws the command by closing this channel.
    pub begun: oneshot::Sender<()>,
}

/// `rollback --target-lost`. It does not wait: the owner drops its current work, as in a crash.
pub struct LeaveTarget {
    pub request: Request,
    pub operation: Arc<Operation>,
    pub reply: oneshot::Sender<Result<(Lost, Resumed), LinkerError>>,
}

/// The channels from a group's [`super::Mover`] to its owner.
pub struct Inbox {
    /// Commands that wait until the recovery has succeeded.
    pub commands: mpsc::Receiver<Queued>,
    /// [`Command::Cancel`]. It also runs between recovery attempts, so that a group that cannot be recovered
    /// can be cancelled.
    pub cancels: mpsc::Receiver<Queued>,
    pub leave_target: mpsc::Receiver<LeaveTarget>,
}

/// The task of one group. [`super::Mover::new`] creates it.
pub struct Owner {
    group: Arc<LinkedGroup>,
    inbox: Inbox,
    published: watch::Sender<Published>,
}

/// What the owner keeps between commands and rounds.
struct Work<'a> {
    group: &'a LinkedGroup,
    commands: &'a mut mpsc::Receiver<Queued>,
    cancels: &'a mut mpsc::Receiver<Queued>,
    /// When the next round is due, on the monotonic clock.
    round_at: Duration,
    status: StatusPoller<'a>,
    rounds: Rounds<'a>,
}

/// What the heartbeats found. A heartbeat never waits for the owner: it sends nothing while its last notice
/// is unread.
struct Notices {
    /// The fence of this record is no longer in place.
    fence_gone: mpsc::Receiver<GroupMove>,
    /// Members consumed on the target while the group was not held there, and may have committed offsets.
    consumed_at_target: mpsc::Receiver<()>,
}

impl Owner {
    pub(super) fn new(group: Arc<LinkedGroup>, inbox: Inbox, published: watch::Sender<Published>) -> Owner {
        Owner { group, inbox, published }
    }

    /// Runs until `stop`. A command that is in progress then ends at its next step, and resumes from the
    /// journal at the next start.
    pub async fn run(mut self, stop: CancellationToken) {
        let link = self.group.link.clone();
        let group = self.group.clone();
        let group_stop = group.stop.clone();
        let mut running = std::pin::pin!(async {
            let stopped = async {
                stop.cancelled().await;
                group_stop.cancel();
            };
            tokio::join!(stopped, self.serve(), Box::pin(group.journal_incidents()));
            // The mirrors of other families keep running.
            group.source.end_lease();
            Box::pin(group.journal_last_incidents()).await;
        });
        // This guard is dropped before `running`, so the caller of a cancelled command sees the group as
        // stopped.
        let _ended = group_stop.clone().drop_guard();
        suspension::run_unless_replaced(&link.env, &link.journal, running.as_mut()).await;
    }

    async fn serve(&mut self) {
        let group = &*self.group;
        let mut work = Work {
            group,
            commands: &mut self.inbox.commands,
            cancels: &mut self.inbox.cancels,
            round_at: Duration::ZERO,
            status: StatusPoller::new(group, &self.published),
            rounds: Rounds::new(group),
        };
        loop {
            let LeaveTarget { request, operation, reply } = tokio::select! {
                biased;
                Some(leave) = self.inbox.leave_target.recv() => leave,
                () = work.until_stopped() => return,
            };
            work.status.set_recovered(false);
            let dropping_commands = async {
                while work.commands.recv().await.is_some() {}
                std::future::pending::<Infallible>().await
            };
            tokio::select! {
                biased;
                // Commands that wait, or arrive meanwhile, are dropped like the one that was in progress.
                never = dropping_commands => match never {},
                left = Box::pin(group.leave_target(&request, &operation)) => drop(reply.send(left)),
            }
        }
    }
}

impl Work<'_> {
    async fn until_stopped(&mut self) {
        let (group, stop) = (self.group, &self.group.stop);
        if group.record().state == GroupState::SourceOnly {
            stop.run_until_cancelled(group.await_target(&mut self.status)).await;
        }
        if stop.is_cancelled() || !self.recover().await {
            return;
        }
        self.status.set_recovered(true);
        let (fence_gone, on_fence_gone) = mpsc::channel(1);
        let (consumed_at_target, on_consumed_at_target) = mpsc::channel(1);
        let heartbeats = async {
            tokio::join!(
                Heartbeats::of(group).on_source(fence_gone),
                Heartbeats::of(group).on_target(),
                Box::pin(group.report_target_expiries(consumed_at_target)),
                group.confirm_identical_offsets()
            )
        };
        let notices = Notices { fence_gone: on_fence_gone, consumed_at_target: on_consumed_at_target };
        tokio::join!(stop.run_until_cancelled(heartbeats), self.take_turns(notices));
    }

    /// Retries the recovery until it succeeds. Returns `false` if the group is stopped first.
    async fn recover(&mut self) -> bool {
        let group = self.group;
        let mut delays = RetryPolicy::FOREVER.delays(&group.link.env);
        while let Err(error) = Box::pin(group.recover()).await {
            let (cause, fix) = error.message_and_fix();
            group.findings.raise(Alarm::new(AlarmKind::GroupRecovery, cause, fix));
            tracing::info!(group = group.name(), error = error.one_line(), "cannot recover the group yet");
            tokio::select! {
                biased;
                () = group.stop.cancelled() => return false,
                Some(cancel) = self.cancels.recv() => Box::pin(self.execute(cancel)).await,
                () = delays.wait() => {}
            }
        }
        group.findings.clear(AlarmKind::GroupRecovery);
        true
    }

    async fn take_turns(&mut self, mut notices: Notices) {
        let (group, stop) = (self.group, &self.group.stop);
        self.round_at = Duration::ZERO;
        loop {
            let polling =
                Self::next_poll(group, &mut self.round_at, &self.status, self.rounds.may_be_skipped());
            // A command does not wait for a poll, which begins again afterwards.
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(queued) = self.commands.recv() => Box::pin(self.execute(queued)).await,
                Some(cancel) = self.cancels.recv() => Box::pin(self.execute(cancel)).await,
                Some(record) = notices.fence_gone.recv() => {
                    // A slow heartbeat may return after a rollback has released the group, which must not be
                    // held again.
                    if record == group.record() {
                        stop.run_until_cancelled(Box::pin(self.observed(group.restore_fence()))).await;
                    }
                }
                Some(()) = notices.consumed_at_target.recv() => {
                    self.rounds.forget_synced();
                    group.link.schedule.mark_active();
                }
                poll = polling => {
                    // After a partial cutover, the members on the source may wait for the round's heartbeat.
                    let is_shared = group.record().share.is_some();
                    let urgency = if is_shared { Urgency::Urgent } else { Urgency::Periodic };
                    let round = group.with_early_polls(Box::pin(self.run_round(poll)));
                    stop.run_until_cancelled(urgency.scope(round)).await;
                }
            }
        }
    }

    /// Waits for the next round that is not skipped, and returns its poll.
    async fn next_poll(
        group: &LinkedGroup,
        round_at: &mut Duration,
        status: &StatusPoller<'_>,
        may_skip: bool,
    ) -> Option<GroupPoll> {
        let env = &group.link.env;
        loop {
            group.with_early_polls(env.sleep(round_at.saturating_sub(env.elapsed()))).await;
            if !(may_skip && status.skip_round()) {
                return Urgency::Periodic.scope(group.poll()).await;
            }
            *round_at = env.next_tick(group.sync_interval());
        }
    }

    async fn run_round(&mut self, mut poll: Option<GroupPoll>) {
        if let Some(poll) = &mut poll {
            self.rounds.run(poll).await;
        }
        self.publish(poll).await;
    }

    async fn publish(&mut self, poll: Option<GroupPoll>) {
        self.status.publish(poll).await;
        self.round_at = self.group.link.env.next_tick(self.group.sync_interval());
    }

    async fn execute(&mut self, Queued { command, request, begun }: Queued) {
        if begun.send(()).is_err() {
            return;
        }
        let group = self.group;
        let _own = group.link.use_own_connections();
        match command {
            Command::Move { verb, joint, operation, reply } => {
                let outcome = self.observed(group.move_group(verb, joint, &request, &operation)).await;
                drop(reply.send(outcome));
            }
            Command::Complete { operation, reply } => {
                let outcome = CommandResult::of(self.observed(group.complete(&request, &operation)).await);
                drop(reply.send(outcome));
            }
            Command::ReleaseFence { operation, reply } => {
                drop(reply.send(self.observed(group.release_left_behind(&request, &operation)).await));
            }
            Command::Cancel { reply } => drop(reply.send(self.observed(group.cancel(&request)).await)),
        }
    }

    /// Runs work that may wait or retry for a long time, and keeps the status current meanwhile. When the
    /// result is returned, the status shows what the work changed.
    async fn observed<T>(&mut self, work: impl Future<Output = T>) -> T {
        let before = self.group.record();
        let result = tokio::select! {
            result = Box::pin(work) => result,
            never = self.poll_status() => match never {},
        };
        if self.group.record() != before {
            self.status.poll().await;
        }
        result
    }

    /// During a command, a poll takes the place of each round.
    async fn poll_status(&mut self) -> Infallible {
        loop {
            let poll = Self::next_poll(self.group, &mut self.round_at, &self.status, false).await;
            self.publish(poll).await;
        }
    }
}
