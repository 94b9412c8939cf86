//! Causes that a service recognizes by what it has seen earlier, such as a group's members. Each happens in every
//! phase of a family, with a [`crate::restarts::Moment`] of restart.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use towpath_plans::Side;
use towpath_plans::alarms::{AlarmKind, FixAction};

use crate::cases::group_cutover;
use crate::commands::{Command, describe_alarms, run_fix};
use crate::estate::{ESTATE, FAMILY, INPUT, Kind};
use crate::operator::{Operator, RECOVERY_MS, cut_over_the_rest};
use crate::producer::produce_for;
use crate::restarts::{self, Moment, await_alarm};
use crate::runner::Runner;
use crate::topics::Admin;
use crate::world::{now, sleep};
use crate::{checker, completion, faults, idle, seed};

/// The polls have seen the group commit several times, and the evidence has what they found.
const OBSERVED_S: u64 = 20;
/// Longer than the time in which any of these alarms returns, apart from a stall.
const QUIET_S: u64 = 20;

static DO_CONSUMERS_HANG: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// All consumers of the group exit.
    DeadConsumers,
    /// The consumers send heartbeats, and process nothing.
    HungConsumers,
    /// The target deletes a direct write before it is copied.
    PurgedDirectWrite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Mirroring,
    GroupMoved,
    ProducersMoved,
    Completed,
}

impl Cause {
    pub fn named() -> Option<Cause> {
        [Cause::DeadConsumers, Cause::HungConsumers, Cause::PurgedDirectWrite]
            .into_iter()
            .find(seed::is_named)
    }
}

pub fn do_consumers_hang() -> bool {
    DO_CONSUMERS_HANG.load(Relaxed)
}

/// A group without a budget is measured, as in the plans of `discover`, but has no alarm about its freshness.
pub fn extend_plan(plan: &mut String) {
    if Cause::named().is_some() && seed::is_named(&Phase::Completed) {
        *plan = plan.replace("uncommitted:", "freshness_budget: undecided, uncommitted:");
        // The evidence gets its first measurement within `OBSERVED_S`.
        *plan += "freshness: { interval: 1s, window: 10s }\n";
    }
}

/// The course of a run after the link.
pub async fn run(cause: Cause, operator: &mut Operator) {
    faults::mark_struck();
    if cause == Cause::PurgedDirectWrite {
        return purge_direct_write(operator).await;
    }
    let group = &ESTATE.groups[0];
    let phase = seed::choose(&[Phase::Mirroring, Phase::GroupMoved, Phase::ProducersMoved, Phase::Completed]);
    enter(phase, operator).await;
    produce_for(OBSERVED_S).await;

    let kind = match (cause, phase, group.kind) {
        (Cause::HungConsumers, ..) | (_, Phase::Completed, _) => AlarmKind::GroupStalled,
        (_, _, Kind::Fenced) => AlarmKind::GroupStopped,
        _ => AlarmKind::GroupWithoutMembers,
    };
    let deployments = &mut operator.deployments;
    let begin = async {
        if cause == Cause::HungConsumers {
            DO_CONSUMERS_HANG.store(true, Relaxed);
        } else {
            deployments.stop_group(group, Side::Target).await;
        }
    };
    if Moment::of_run() == Moment::DownAtCause {
        restarts::with_service_down(begin).await;
    } else {
        begin.await;
    }
    let alarm = await_alarm(now() + RECOVERY_MS, kind, |it| it.groups().contains(group.name)).await;
    // The evidence is written within a poll.
    produce_for(2 + seed::noise(5)).await;
    restarts::assert_return(std::slice::from_ref(&alarm)).await;
    if cause == Cause::HungConsumers && matches!(phase, Phase::GroupMoved | Phase::ProducersMoved) {
        let problem = completion::obstacle_of(group.name).await;
        assert!(problem.contains(&alarm.fix.text), "the stall does not block the completion: {problem}");
    }

    let end = async {
        DO_CONSUMERS_HANG.store(false, Relaxed);
        deployments.start_group(group, Side::Target).await;
        produce_for(5).await;
    };
    if seed::one_in(2) {
        restarts::with_service_down(end).await;
    } else {
        end.await;
    }
    assert_absent(kind).await;
}

/// Afterwards, the first group's consumers connect only to the target.
async fn enter(phase: Phase, operator: &mut Operator) {
    match phase {
        Phase::Mirroring => {}
        Phase::GroupMoved => drop(group_cutover().repeat_until_done().await),
        Phase::ProducersMoved => {
            operator.deployments.deploy_producer_for_cutover().await;
            cut_over_the_rest().await;
            operator.await_recovery().await;
        }
        Phase::Completed => {
            completion::complete(operator).await;
            operator.deployments.deploy_producer(Side::Target).await;
        }
    }
    operator.deployments.stop_group(&ESTATE.groups[0], Side::Source).await;
}

/// The alarm must outlast every restart until its fix has acknowledged it, and none afterwards.
async fn purge_direct_write(operator: &mut Operator) {
    operator.deployments.stop_producer().await;
    checker::await_deliveries().await;
    Command::Diff.repeat_until_done().await;
    idle::produce_record(&idle::connect(Side::Target).await, INPUT).await;
    await_alarm(now() + RECOVERY_MS, AlarmKind::DirectWrites, |_| true).await;
    Admin::connect(Side::Target).await.purge(INPUT).await;
    run_fix(FixAction::CopyDirectWrites.of(FAMILY)).await.map_err(|failure| failure.problem).unwrap();

    let lost = await_alarm(now(), AlarmKind::DirectWritesLost, |_| true).await;
    restarts::assert_return(std::slice::from_ref(&lost)).await;
    assert_eq!(lost.fix.command, Some(FixAction::Resume.of(FAMILY)));
    run_fix(FixAction::Resume.of(FAMILY)).await.map_err(|failure| failure.problem).unwrap();
    sleep(2_000).await;
    restarts::with_service_down(async {}).await;
    assert_absent(AlarmKind::DirectWritesLost).await;
}

async fn assert_absent(kind: AlarmKind) {
    produce_for(QUIET_S).await;
    let alarms = restarts::alarms().await.unwrap();
    assert!(
        alarms.iter().all(|alarm| alarm.kind != kind),
        "the cause has ended: {}",
        describe_alarms(&alarms)
    );
}

fn assert_pass(choices: &str, seed: u64) {
    Runner::new(&format!("{choices},Idempotent,Eager,Commands,Nothing"), "").assert_pass(seed..seed + 1);
}

#[test]
fn dead_consumers_are_reported_again_during_their_redeploy() {
    assert_pass("DeadConsumers,Mirroring,RestartInAlarm,Bundled,Forwarded,Single", 0);
}

#[test]
fn dead_consumers_are_reported_again_behind_a_fence() {
    assert_pass("DeadConsumers,GroupMoved,RestartInAlarm,Bundled,Fenced,Single", 1);
}

#[test]
fn consumers_that_die_without_a_service_are_reported_after_their_move() {
    assert_pass("DeadConsumers,GroupMoved,DownAtCause,Bundled,Forwarded,Single", 2);
    assert_pass("DeadConsumers,ProducersMoved,DownAtCause,Kafka,Held,Standby", 3);
}

#[test]
fn consumers_that_die_without_a_service_are_reported_after_the_completion() {
    assert_pass("DeadConsumers,Completed,DownAtCause,Bundled,Held,Single", 4);
}

#[test]
fn hung_consumers_are_reported_again_after_a_takeover() {
    assert_pass("HungConsumers,GroupMoved,RestartInAlarm,Kafka,Held,Standby", 5);
}

#[test]
fn lost_direct_writes_are_reported_until_a_person_acknowledges_them() {
    assert_pass("PurgedDirectWrite,Kafka,Held,Single", 6);
}
