//! Consumers that join on the target, crash before their first commit, and restart. They work on the source.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};

use crate::cases::{Case, group_cutover};
use crate::commands::{explain, run_fix, status};
use crate::completion;
use crate::estate::{ESTATE, FAMILY, Kind};
use crate::operator::{Operator, cut_over_the_rest};
use crate::producer::produce_for;
use crate::runner::Runner;
use crate::world::now;

/// The limit of a minute, a session of the crashed member, and a few polls.
const ALARM_MS_MAX: u64 = 100_000;

static CRASHES_ON_TARGET: AtomicBool = AtomicBool::new(false);

pub fn crashes_on(side: Side) -> bool {
    side == Side::Target && CRASHES_ON_TARGET.load(Relaxed)
}

pub async fn run(operator: &mut Operator) {
    let group = &ESTATE.groups[0];
    produce_for(12).await;
    CRASHES_ON_TARGET.store(true, Relaxed);
    if group.kind == Kind::Held {
        group_cutover().repeat_until_done().await;
        operator.deployments.stop_group(group, Side::Source).await;
        produce_for(20).await;
        let problem = completion::obstacle_of(group.name).await;
        assert!(problem.contains("committed nothing since its cutover"), "{problem}");
    }
    let alarm = await_alarm(true).await.unwrap();
    assert!(alarm.stops_migration(), "{alarm}");
    if group.kind == Kind::Held {
        operator.deployments.stop_group(&ESTATE.groups[ESTATE.groups.len() - 1], Side::Source).await;
        operator.deployments.deploy_producer_for_cutover().await;
        cut_over_the_rest().await;
        let completed = run_fix(FixAction::Complete.of(FAMILY)).await;
        let problem = completed.expect_err("`complete` has passed").problem;
        assert!(problem.contains(&alarm.fix.text), "{problem}");
    }

    operator.deployments.start_group(group, Side::Source).await;
    if let Some(command) = alarm.fix.command {
        produce_for(5).await;
        run_fix(command).await.map_err(|failure| failure.problem).unwrap();
    }
    await_alarm(false).await;
    CRASHES_ON_TARGET.store(false, Relaxed);
    operator.deployments.start_groups(Side::Source).await;
}

async fn await_alarm(is_active: bool) -> Option<Alarm> {
    let deadline = now() + ALARM_MS_MAX;
    loop {
        produce_for(1).await;
        let status = status().await;
        let alarm = status.alarm_details.iter().find(|alarm| {
            alarm.kind == AlarmKind::GroupStalled && alarm.groups().contains(ESTATE.groups[0].name)
        });
        if alarm.is_some() == is_active {
            return alarm.cloned();
        }
        assert!(now() < deadline, "the alarm is not {is_active}; {}", explain(&status));
    }
}

#[test]
fn consumers_that_crash_after_their_cutover_stop_the_completion() {
    for target in ["Bundled", "Kafka"] {
        Runner::new(&Case::CrashLoop.choices(&format!("{target},Single,Idempotent")), "").assert_pass(0..1);
    }
}

#[test]
fn forwarded_consumers_that_crash_stop_the_migration() {
    let choices = "CrashLoop,Bundled,Single,Idempotent,Forwarded,Eager,Commands,Nothing";
    Runner::new(choices, "").assert_pass(0..1);
}
