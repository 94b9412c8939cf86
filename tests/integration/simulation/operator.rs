//! The course of a run: link, take random steps among faults, finish the migration, and check the result.

use towpath_api::FamilyStatus;
use towpath_plans::Side;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, ClientConfig};

use crate::alarm_watch::{self, WITHOUT_FAULTS};
use crate::cases::Case;
use crate::commands::{self, Command, explain, is_at_rest, producers_side, status, status_of};
use crate::deployments::Deployments;
use crate::estate::{ESTATE, FAMILY, Group, Kind, Protocol, Target};
use crate::faults::{self, Fault};
use crate::fixes::{self, Goal};
use crate::history::{cover, note};
use crate::ledger::LEDGER;
use crate::mishaps::Mishap;
use crate::seed::{below, choose, is_named, one_in};
use crate::worker_cases::WorkerCase;
use crate::world::{self, Host, NEVER, now, sleep, within};
use crate::{checker, daemons, network, producer, topics, worker_faults};

/// About how many failpoints each kind of move passes.
pub const GROUP_FAILPOINTS: u64 = 34;
pub const PRODUCER_FAILPOINTS: u64 = 5;
/// How long the estate may take to recover after the last fault. It exceeds every session and quiet period.
pub const RECOVERY_MS: u64 = 110_000;
pub const COMPLETED: &str = "complete";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    MoveGroup,
    /// A partial cutover.
    MoveShare,
    MoveProducers,
    AbortMove,
    /// A member is restarted during a move, or the redeploy of a forwarded member is reverted.
    Redeploy,
    PauseLink,
    TargetLost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Commands,
    Migrate,
    /// A [`Mishap`] strikes, and the operator follows the fixes until the family is completed or cancelled. The
    /// estate chooses this ending, because it needs another service configuration.
    Fixes,
}

/// The name under which [`crate::seed::ONLY`] shortens a run to one random step.
#[derive(Debug)]
struct OneStep;

#[derive(Default)]
pub struct Operator {
    pub deployments: Deployments,
    /// `migrate` leaves a part that was rolled back to a person.
    has_rolled_back: bool,
}

pub async fn run() {
    note(format_args!("{:?}", *ESTATE));
    let mut operator = Operator::default();
    operator.link().await;
    if crate::access::is_selected() {
        return Box::pin(crate::access::run(&mut operator)).await;
    }
    if crate::failover::is_selected() {
        return Box::pin(crate::failover::run(&mut operator)).await;
    }
    if is_named(&crate::armed_rollback::ArmedRollback) {
        return Box::pin(crate::armed_rollback::run(&mut operator)).await;
    }
    if is_named(&crate::only_copy::FreedSource) {
        return Box::pin(crate::only_copy::run(&mut operator)).await;
    }
    if let Some(situation) = crate::freshness::Situation::named() {
        return Box::pin(crate::freshness::run(situation, &mut operator)).await;
    }
    if let Some(cause) = crate::lasting_causes::Cause::named() {
        return Box::pin(crate::lasting_causes::run(cause, &mut operator)).await;
    }
    if let Some(case) = WorkerCase::named() {
        Box::pin(case.run(&mut operator)).await;
        if case.ends_the_run() {
            return;
        }
    }
    let ending = choose(&[Ending::Commands, Ending::Commands, Ending::Commands, Ending::Migrate]);
    match Case::named() {
        Some(case) => Box::pin(case.run(&mut operator)).await,
        None if Mishap::named().is_some() || WorkerCase::named().is_some() => {}
        None if is_named(&OneStep) => operator.take_any(1).await,
        None => operator.take_any(if ending == Ending::Migrate { below(2) } else { 2 + below(3) }).await,
    }
    operator.await_recovery().await;
    operator.deployments.start_groups(Side::Target).await;
    operator.deployments.deploy_producer_for_cutover().await;
    if ESTATE.ends_with_fixes {
        let mishap = Mishap::choose(&status().await);
        if let Some(mishap) = mishap {
            Box::pin(mishap.strike(&mut operator)).await;
        }
        if mishap == Some(Mishap::RecreatedTopic) {
            return Box::pin(cancel(&mut operator.deployments)).await;
        }
        Box::pin(fixes::follow(&mut operator.deployments, Goal::Moved)).await;
    } else if ending == Ending::Migrate && !operator.has_rolled_back {
        Box::pin(migrate(&mut operator.deployments)).await;
    } else {
        worker_faults::arm(GROUP_FAILPOINTS + PRODUCER_FAILPOINTS);
        cut_over_the_rest().await;
    }
    operator.await_recovery().await;
    operator.deployments.stop_producer().await;
    Box::pin(checker::check()).await;
    // The checker needs the link, so the completion comes last. In every run, the remaining alarms must end.
    let goal = if ESTATE.ends_with_fixes { Goal::Completed } else { Goal::Moved };
    Box::pin(fixes::follow(&mut operator.deployments, goal)).await;
    if goal == Goal::Completed {
        checker::evidence().await;
        cover(COMPLETED);
    }
    if !faults::have_struck() {
        cover(WITHOUT_FAULTS);
    }
    if goal == Goal::Completed {
        Box::pin(crate::completion::check_outages()).await;
    }
}

impl Operator {
    async fn link(&mut self) {
        daemons::start().await;
        let config = ClientConfig::plaintext(network::address(Side::Source));
        let source = Client::connect(config, world::env()).await.unwrap();
        for topic in ESTATE.topics() {
            create_topic(&source, NewTopic::new(topic, ESTATE.partitions)).await.unwrap();
        }
        if let Some(case) = WorkerCase::named() {
            Box::pin(case.prepare(&source)).await;
        }
        self.deployments.deploy_producer(Side::Source).await;
        self.deployments.start_groups(Side::Source).await;
        sleep(2_500).await;
        if one_in(5) {
            faults::arm_any("link", 16);
        }
        Command::Link.repeat_until_done().await;
        self.deployments.start_groups(Side::Target).await;
        if ESTATE.target == Target::Bundled && one_in(2) {
            self.deployments.deploy_producer(Side::Target).await;
        }
        self.await_recovery().await;
    }

    async fn take_any(&mut self, steps: u64) {
        use Step::*;
        for _ in 0..steps {
            let step = choose(&[
                MoveGroup,
                MoveGroup,
                MoveGroup,
                MoveGroup,
                MoveShare,
                MoveShare,
                MoveProducers,
                MoveProducers,
                MoveProducers,
                AbortMove,
                Redeploy,
                PauseLink,
                TargetLost,
            ]);
            Box::pin(self.take(step)).await;
            // Otherwise the next command meets the same fault.
            if !one_in(4) {
                self.await_recovery().await;
            }
        }
    }

    async fn take(&mut self, step: Step) {
        let group = &ESTATE.groups[below(ESTATE.groups.len() as u64) as usize];
        let status = status().await;
        if step == Step::MoveProducers || group.kind == Kind::ExactlyOnce {
            return self.move_producers(&status).await;
        }
        let record = record_of(&status, group);
        let can_share = group.kind == Kind::Held
            && (ESTATE.target == Target::Bundled || group.protocol == Protocol::Kip848);
        let is_rollback = has_moved(record) || (record.share.is_some() && one_in(3));
        let verb = if is_rollback { MoveKind::Rollback } else { MoveKind::Cutover };
        let share = record.share.unwrap_or(0) + 1;
        let is_partial = step == Step::MoveShare && can_share && !is_rollback && share < ESTATE.partitions;
        let command = Command::Move { verb, group: group.name, partitions: is_partial.then_some(share) };
        let partial = if is_partial || record.share.is_some() { " partial" } else { "" };
        let subject = format!("{:?} {:?} {:?}{partial}", ESTATE.target, group.kind, group.protocol);
        self.has_rolled_back |= is_rollback;
        if step == Step::TargetLost && status.producers.is_none() && !ESTATE.is_exactly_once() {
            return self.lose_target(command, &subject).await;
        }
        faults::arm_any(&subject, GROUP_FAILPOINTS);
        if step == Step::PauseLink {
            alarm_watch::begin_pause();
            Command::Pause.run().await;
            sleep(below(3_000)).await;
            Command::Resume.repeat_until_done().await;
            alarm_watch::end_pause();
        }
        let (delay_ms, side) = (below(3_000), choose(&[Side::Source, Side::Target]));
        let meanwhile = async {
            if step == Step::AbortMove {
                sleep(delay_ms).await;
                commands::abort_all().await;
            } else if step == Step::Redeploy {
                sleep(delay_ms).await;
                self.deployments.stop_member(group, side, 0).await;
                self.deployments.start_member(group, side, 0).await;
            }
        };
        if tokio::join!(command.run(), meanwhile).0.is_some() {
            cover(format_args!("{verb} ({subject})"));
        }
    }

    async fn move_producers(&mut self, status: &FamilyStatus) {
        let is_rollback = producers_side(status) == Side::Target;
        let verb = if is_rollback { MoveKind::Rollback } else { MoveKind::Cutover };
        self.has_rolled_back |= is_rollback;
        if ESTATE.target == Target::Bundled {
            self.deployments.deploy_producer(Side::Target).await;
        }
        let (what, failpoints) = if ESTATE.is_exactly_once() {
            ("joint", PRODUCER_FAILPOINTS + GROUP_FAILPOINTS)
        } else {
            ("producers", PRODUCER_FAILPOINTS)
        };
        let subject = format!("{:?} {what}", ESTATE.target);
        faults::arm_any(&subject, failpoints);
        if Command::MoveProducers(verb).run().await.is_some() {
            cover(format_args!("{verb} ({subject})"));
        }
        sleep(below(1_500)).await;
    }

    /// The target fails during or after the command. It returns when the groups consume on the source.
    async fn lose_target(&mut self, command: Command, subject: &str) {
        self.await_recovery().await;
        self.deployments.deploy_producer(Side::Source).await;
        self.has_rolled_back = true;
        faults::arm(Fault::LoseTarget, subject, GROUP_FAILPOINTS);
        within(10_000, command.run()).await;
        faults::disarm();
        faults::mark_struck();
        world::restart(Host::Target, NEVER);
        self.deployments.kill_consumers(Side::Target);
        self.deployments.start_groups(Side::Source).await;
        Command::RollbackWithoutTarget.repeat_until_done().await;
        await_progress().await;
        cover(format_args!("rollback without the target ({subject})"));
        self.restore_target().await;
    }

    pub async fn restore_target(&mut self) {
        world::restart(Host::Target, 0);
        until("the target is not updated", |it| {
            it.groups.iter().all(|it| it.record.state == GroupState::OnSource)
        })
        .await;
        self.deployments.start_groups(Side::Target).await;
        sleep(2_000).await;
    }

    /// Once the faults have ended, every move must end and every application must work, without a command.
    pub async fn await_recovery(&mut self) {
        until("a move does not end", is_at_rest).await;
        faults::disarm();
        let status = until("a move does not end", is_at_rest).await;
        if ESTATE.target == Target::Kafka {
            self.deployments.deploy_producer(producers_side(&status)).await;
        }
        for group in ESTATE.groups.iter().filter(|group| has_moved(record_of(&status, group))) {
            self.deployments.start_group(group, Side::Target).await;
        }
        await_progress().await;
    }
}

pub async fn cut_over_the_rest() {
    let status = status().await;
    for group in ESTATE.groups.iter().filter(|group| group.kind != Kind::ExactlyOnce) {
        if !has_moved(record_of(&status, group)) {
            Command::Move { verb: MoveKind::Cutover, group: group.name, partitions: None }
                .repeat_until_done()
                .await;
        }
    }
    Command::MoveProducers(MoveKind::Cutover).repeat_until_done().await;
    until("the commands have not moved everything", has_finished).await;
}

/// The operator starts the migration once, and afterwards only follows the fixes.
async fn migrate(deployments: &mut Deployments) {
    faults::arm_any(&format!("{:?} migrate", ESTATE.target), GROUP_FAILPOINTS + PRODUCER_FAILPOINTS);
    Command::Migrate.repeat_until_done().await;
    fixes::follow(deployments, Goal::Moved).await;
    cover(format_args!("migrate ({:?})", ESTATE.target));
}

/// The fixes must lead to a cancel, after which the applications work on the source.
async fn cancel(deployments: &mut Deployments) {
    fixes::follow(deployments, Goal::Cancelled).await;
    await_progress().await;
    deployments.stop_producer().await;
    checker::check_cancelled().await;
    cover("cancel");
}

pub async fn await_progress() {
    producer::keep_busy();
    let since = LEDGER.lock().records.len();
    for group in &ESTATE.groups {
        let has_progressed = |partition| LEDGER.lock().has_progressed(group.name, partition, since);
        let partitions = topics::partitions(group.topic);
        until_in(group.family, "a group receives no new records", |_| (0..partitions).all(has_progressed))
            .await;
    }
}

/// Fails with `problem` unless the condition holds within [`RECOVERY_MS`] after the last fault.
pub async fn until(problem: &str, condition: impl Fn(&FamilyStatus) -> bool) -> FamilyStatus {
    until_in(FAMILY, problem, condition).await
}

pub async fn until_in(
    family: &str,
    problem: &str,
    condition: impl Fn(&FamilyStatus) -> bool,
) -> FamilyStatus {
    let mut deadline = now() + RECOVERY_MS;
    loop {
        if faults::have_ended() {
            let status = status_of(family).await;
            if faults::have_ended() && condition(&status) {
                return status;
            }
            assert!(now() < deadline, "{problem}; {}", explain(&status));
        } else {
            deadline = now() + RECOVERY_MS;
        }
        sleep(500).await;
    }
}

pub fn record_of<'a>(status: &'a FamilyStatus, group: &Group) -> &'a GroupMove {
    status.groups.iter().map(|it| &it.record).find(|it| it.group == group.name).unwrap()
}

pub fn has_moved(record: &GroupMove) -> bool {
    record.state == GroupState::OnTarget && record.share.is_none()
}

pub fn has_finished(status: &FamilyStatus) -> bool {
    is_at_rest(status)
        && producers_side(status) == Side::Target
        && status.groups.iter().all(|it| has_moved(&it.record))
}
