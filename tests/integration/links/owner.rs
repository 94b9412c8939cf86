//! Commands that wait for a group's owner. The tests create the owner themselves, and decide when it runs.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use towpath_api::{Request, exit};
use towpath_env::Env;
use towpath_linker::moves::{FamilyGroups, Mover, Owner, OwningLinks};
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::OperationKind;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};

use super::{FAMILY, LIMIT, Sides, request};

/// A group of the linked family that the service does not know.
async fn group_with_idle_owner(sides: &Sides) -> (Arc<Mover>, Owner) {
    assert_eq!(sides.link("ranker").await.exit_code, Some(exit::DONE));
    let running = sides.service.family(FAMILY).unwrap();
    let reachability = Arc::new(Reachability::new(sides.service.config(), &Env::real()).unwrap());
    let family = FamilyGroups::new(
        running.link.clone(),
        running.diff.clone(),
        OwningLinks::default(),
        None,
        reachability,
        Arc::default(),
    );
    let (link, group) = (&running.link, late_group(sides));
    let features = TargetFeatures::of(&link.target.client).await.unwrap();
    let target = TargetGroup::new(link.target.client.clone(), features, None, FAMILY, &group);
    Mover::new(family, group, target)
}

fn late_group(sides: &Sides) -> GroupPlan {
    GroupPlan { name: "late".into(), ..sides.service.family(FAMILY).unwrap().link.plan.groups[0].clone() }
}

fn begin(sides: &Sides) -> Arc<Operation> {
    sides.service.operations().begin(OperationKind::Cutover, FAMILY, &request())
}

/// Resolves when the operation's command is in the owner's queue: the step is reported in the same poll.
async fn queued(operation: &Operation) {
    operation.watch().wait_for(|view| !view.steps.is_empty()).await.unwrap();
}

#[track_caller]
fn assert_failed<T: std::fmt::Debug>(ending: &CommandResult<T>, exit_code: u8, part: &str) {
    assert_eq!(ending.exit_code, exit_code, "{ending:?}");
    assert!(ending.problem.as_ref().unwrap().message.contains(part), "{ending:?}");
}

#[tokio::test]
async fn a_command_that_is_aborted_while_it_waits_never_runs() {
    let sides = Sides::start().await;
    let (mover, owner) = group_with_idle_owner(&sides).await;
    let (request, operation) = (request(), begin(&sides));
    let (aborted, second) = tokio::join!(mover.execute(MoveKind::Cutover, &request, &operation), async {
        queued(&operation).await;
        let second = mover.execute(MoveKind::Cutover, &request, &begin(&sides)).await;
        operation.abort("wrong group");
        second
    });
    assert_failed(&second, exit::FAILED, "in progress");
    assert_failed(&aborted, exit::FAILED, "aborted before it started: wrong group");

    let stop = CancellationToken::new();
    tokio::join!(owner.run(stop.clone()), async {
        // The aborted command is still in the queue, ahead of this one.
        let dry_run = Request { dry_run: true, ..request.clone() };
        let rehearsed = mover.execute(MoveKind::Cutover, &dry_run, &begin(&sides)).await;
        assert!(rehearsed.outcome.is_some(), "{rehearsed:?}");
        stop.cancel();
    });
    assert_eq!((mover.record().state, mover.record().attempt), (GroupState::OnSource, 0));
    drop(mover);
    sides.stop().await;
}

#[tokio::test]
async fn a_command_whose_owner_is_stopped_first_changes_nothing() {
    let sides = Sides::start().await;
    let (mover, owner) = group_with_idle_owner(&sides).await;
    let (request, operation) = (request(), begin(&sides));
    let stop = CancellationToken::new();
    stop.cancel();
    let (waiting, ()) = tokio::join!(mover.execute(MoveKind::Cutover, &request, &operation), async {
        queued(&operation).await;
        owner.run(stop).await;
    });
    assert_failed(&waiting, exit::FAILED, "the operation did not start");
    assert_failed(
        &mover.complete(&request, &begin(&sides)).await,
        exit::FAILED,
        "the operation did not start",
    );
    assert_eq!(mover.record().attempt, 0);
    drop(mover);
    sides.stop().await;
}

#[tokio::test]
async fn a_cancel_does_not_wait_for_a_recovery_that_keeps_failing() {
    let sides = Sides::start().await;
    let (mover, owner) = group_with_idle_owner(&sides).await;
    // The target rejects the recovery, because another link has the group.
    let target = sides.service.family(FAMILY).unwrap().link.target.client.clone();
    let features = TargetFeatures::of(&target).await.unwrap();
    let other = TargetGroup::new(target, features, None, "other", &late_group(&sides));
    other.declare(&GroupMove::new("other", "late", 0)).await.unwrap();

    let stop = CancellationToken::new();
    let ((), cancelled) = tokio::join!(owner.run(stop.clone()), async {
        let _stop = stop.clone().drop_guard();
        let dry_run = Request { dry_run: true, ..request() };
        tokio::time::timeout(LIMIT, mover.cancel(&mover.hold().unwrap(), &dry_run)).await
    });
    cancelled.expect("the cancel waits").unwrap();
    assert!(
        other.declare(&GroupMove::new("other", "late", 0)).await.is_ok(),
        "the other link keeps its group"
    );
    drop(mover);
    sides.stop().await;
}
