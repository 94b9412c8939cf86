//! The source's administrator frees its disks after the producer cutover. The target must keep every record
//! through the moves, config changes and crashes that follow.

use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::OffsetSpec;

use crate::checker;
use crate::commands::Command;
use crate::daemons::active_host;
use crate::estate::INPUT;
use crate::history::note;
use crate::operator::{Operator, cut_over_the_rest};
use crate::producer::produce_for;
use crate::runner::Runner;
use crate::seed::{below, choose};
use crate::topics::Admin;
use crate::world::{self, sleep};

const MONTH_MS: &str = "2592000000";
/// Several topic checks fit into this time.
const FOLLOW_MS: u64 = 12_000;

/// The name of this run in [`crate::seed::ONLY`].
#[derive(Debug)]
pub struct FreedSource;

#[derive(Clone, Copy, Debug)]
enum Event {
    ShortenSourceRetention,
    RemoveTargetOverride,
    RestartService,
}

pub async fn run(operator: &mut Operator) {
    crate::faults::mark_struck();
    let source = Admin::connect(Side::Source).await;
    let target = Admin::connect(Side::Target).await;
    source.set_retention(INPUT, Some(MONTH_MS)).await;
    operator.deployments.deploy_producer_for_cutover().await;
    produce_for(12).await;
    cut_over_the_rest().await;
    operator.deployments.stop_producer().await;
    checker::await_deliveries().await;
    sleep(FOLLOW_MS).await;
    Command::Diff.repeat_until_done().await;

    source.purge(INPUT).await;
    for _ in 0..2 {
        let event =
            choose(&[Event::ShortenSourceRetention, Event::RemoveTargetOverride, Event::RestartService]);
        note(format_args!("{event:?}"));
        match event {
            Event::ShortenSourceRetention => source.set_retention(INPUT, Some("3600000")).await,
            Event::RemoveTargetOverride => target.set_retention(INPUT, None).await,
            Event::RestartService => world::restart(active_host(), 500),
        }
        sleep(below(3) * 3_000).await;
    }
    Command::MoveProducers(MoveKind::Rollback).repeat_until_done().await;
    sleep(below(3) * 3_000).await;
    world::restart(active_host(), 500);
    operator.deployments.deploy_producer(Side::Source).await;
    operator.await_recovery().await;
    sleep(FOLLOW_MS).await;
    operator.deployments.stop_producer().await;

    let starts = target.offsets(INPUT, OffsetSpec::Earliest).await;
    assert!(starts.values().all(|start| *start == 0), "the last copy is deleted before {starts:?}");
    assert_eq!(target.config(INPUT, "retention.ms").await, MONTH_MS, "the target retains less");
    checker::complete_log(Side::Target, INPUT).await;
}

#[test]
fn the_target_keeps_what_the_inactive_source_has_deleted() {
    for (target, seeds) in [("Bundled", 0..3), ("Kafka", 3..6)] {
        let choices = format!("{FreedSource:?},{target},Single,Idempotent,Held,Eager,Commands,Nothing");
        Runner::new(&choices, "").assert_pass(seeds);
    }
}
