//! Members that need longer for one poll than `pause_max`, while a person moves their group.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use towpath_plans::alarms::FixAction;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;

use crate::cases::Case;
use crate::commands::{Command, run_fix};
use crate::estate::{ESTATE, FAMILY, Protocol};
use crate::operator::Operator;
use crate::runner::Runner;
use crate::world::{self, Host, now};
use crate::{checker, faults};

static POLL_ENDS_AT: AtomicU64 = AtomicU64::new(0);

/// How long the members still process the records that they have just polled.
pub fn remaining_work_ms() -> u64 {
    POLL_ENDS_AT.load(Relaxed).saturating_sub(now())
}

/// The poll outlasts the default `pause_max`, but not the member's session.
fn begin_long_poll(service: Host) {
    let poll_ms = if ESTATE.groups[0].protocol == Protocol::Kip848 { 25_000 } else { 12_000 };
    POLL_ENDS_AT.store(now() + poll_ms, Relaxed);
    // Every member polls once before the stop begins.
    world::pause(service, 2_000);
}

pub async fn run(operator: &mut Operator) {
    let group = &ESTATE.groups[0];
    for (verb, point) in [
        (MoveKind::Cutover, "cutover:before:journal:fencing"),
        (MoveKind::Rollback, "rollback:before:journal:fencing"),
    ] {
        let command = Command::Move { verb, group: group.name, partitions: None };
        faults::plant(point, begin_long_poll);
        let Err(failure) = command.try_in(FAMILY).await else {
            panic!("the {verb} has removed a slow member");
        };
        assert!(failure.problem.contains("--accept orderly-stop"), "{}", failure.problem);
        world::sleep(remaining_work_ms()).await;
        operator.await_recovery().await;
        command.repeat_until_done().await;
        operator.await_recovery().await;
        assert_eq!(checker::repeats(group, true), [0; 0], "the {verb} has redelivered records");
    }

    faults::plant("cutover:before:journal:fencing", begin_long_poll);
    let accepting = FixAction::Cutover.of(FAMILY).for_group(group.name).accepting(Risk::OrderlyStop);
    run_fix(accepting).await.map_err(|failure| failure.problem).unwrap();
    assert!(!faults::is_planted(), "the members were not slow");
}

#[test]
fn a_move_is_undone_instead_of_removing_a_slow_member() {
    for estate in ["Kafka,Cooperative", "Kafka,Kip848"] {
        let choices = format!("{:?},{estate},Single,Idempotent,Held,Commands,Nothing", Case::SlowMembers);
        Runner::new(&choices, "").assert_pass(0..1);
    }
}
