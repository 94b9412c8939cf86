//! One person arms a rollback, and another one tries to complete the migration before the owners have redeployed.

use futures::FutureExt;
use towpath_api::{OperationView, Request, WHEN_READY_DEFAULT_MS, exit};
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;

use crate::cases::group_cutover;
use crate::commands::operator_request;
use crate::daemons::{active_host, call};
use crate::estate::{ESTATE, FAMILY};
use crate::operator::{Operator, cut_over_the_rest};
use crate::producer::produce_for;
use crate::runner::Runner;
use crate::seed::is_named;
use crate::world::{self, NEVER, sleep};

const REASON: &str = "target is bad";

/// The name of this run in [`crate::seed::ONLY`].
#[derive(Debug)]
pub struct ArmedRollback;

/// With this name, the source is switched off before the completion.
#[derive(Debug)]
struct NoSourceLeft;

pub async fn run(operator: &mut Operator) {
    crate::faults::mark_struck();
    produce_for(6).await;
    if is_named(&NoSourceLeft) {
        return run_without_source(operator).await;
    }
    let group = ESTATE.groups[0].name;
    operator.deployments.stop_producer().await;
    operator.deployments.deploy_producer_for_cutover().await;
    assert!(!group_cutover().repeat_until_done().await.had_nothing_to_do);
    assert!(group_cutover().repeat_until_done().await.had_nothing_to_do);
    cut_over_the_rest().await;
    operator.await_recovery().await;
    operator.deployments.stop_producer().await;
    operator.deployments.stop_groups(Side::Source).await;
    let dry_run = Request { dry_run: true, ..operator_request() };
    assert_eq!(complete(None, dry_run.clone()).await.problem, None);

    let rollback = arm_rollback().await.unwrap();
    sleep(1_000).await;
    world::restart(active_host(), 500);
    sleep(15_000).await;
    for request in [&dry_run, &operator_request()] {
        assert_blocked(&complete(None, request.clone()).await, &rollback);
        assert_blocked(&complete(Some(group), request.clone()).await, &rollback);
    }
    let id = rollback.clone();
    let aborted = call(move |service| {
        let operation = service.operations().get(&id).unwrap();
        operation.abort("the target is good after all");
        async move { operation.ended().await }.boxed()
    });
    assert_eq!(aborted.await.unwrap().exit_code, Some(exit::FAILED));

    for group in &ESTATE.groups {
        assert_eq!(complete(Some(group.name), operator_request()).await.problem, None);
    }
    let rejected = arm_rollback().await.unwrap_err();
    assert!(rejected.contains("cannot be rolled back"), "{rejected}");
}

async fn run_without_source(operator: &mut Operator) {
    operator.deployments.deploy_producer_for_cutover().await;
    cut_over_the_rest().await;
    operator.deployments.stop_groups(Side::Source).await;
    sleep(15_000).await;
    let rollback = arm_rollback().await.unwrap();
    sleep(1_000).await;
    world::restart(world::Host::Source, NEVER);
    sleep(1_000).await;
    assert_blocked(&complete(None, operator_request().allowing(Risk::SourceLost)).await, &rollback);
}

/// Returns the operation's ID.
async fn arm_rollback() -> Result<String, String> {
    let request =
        Request { when_ready_ms: Some(WHEN_READY_DEFAULT_MS), reason: REASON.into(), ..operator_request() };
    let begun = call(move |service| {
        async move { service.move_groups(MoveKind::Rollback, FAMILY, None, &request).await }.boxed()
    });
    begun.await.unwrap().map(|operation| operation.view().id).map_err(|error| error.one_line())
}

async fn complete(group: Option<&'static str>, request: Request) -> OperationView {
    let ended = call(move |service| {
        async move {
            let begun = match group {
                Some(group) => service.complete(FAMILY, group, &request).await,
                None => service.complete_family(FAMILY, &request).await,
            };
            begun.unwrap().ended().await
        }
        .boxed()
    });
    ended.await.unwrap()
}

#[track_caller]
fn assert_blocked(completion: &OperationView, rollback: &str) {
    let problem = completion.problem.as_deref().unwrap_or_default();
    assert_eq!(completion.exit_code, Some(exit::GATE_FAILED), "{problem}");
    assert_eq!(problem.matches(REASON).count(), 1, "{problem}");
    assert!(problem.contains(&format!("towpath abort {rollback}")), "{problem}");
}

#[test]
fn an_armed_rollback_blocks_every_completion() {
    Runner::new("ArmedRollback,Kafka,Single,Idempotent,Held,Eager,Commands,Nothing", "").assert_pass(0..1);
}

#[test]
fn an_armed_rollback_blocks_a_completion_without_the_source() {
    let choices = "ArmedRollback,NoSourceLeft,Bundled,Single,Idempotent,Held,Eager,Commands,Nothing";
    Runner::new(choices, "").assert_pass(0..1);
}
