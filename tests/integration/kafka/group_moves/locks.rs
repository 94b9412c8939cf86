//! A verb acts once it holds its lock, and not at all when its mover has ended by then.

use towpath_api::exit;
use towpath_linker_base::operation::CommandResult;
use towpath_plans::OperationKind;
use towpath_plans::gates::Risk;
use towpath_plans::transition::{GroupState, MoveKind};

use crate::estate::{EVICT, FAMILY, GROUP, KafkaMigration, Moved, request, wait_for_step, with_acls};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_verb_whose_mover_ends_before_it_has_the_lock_does_nothing() {
    let Moved { estate, mut writer, mut early, .. } =
        KafkaMigration::with_moved_group(with_acls(), EVICT).await;
    early.stop();
    writer.stop();
    let service = estate.service();
    let mover = service.family(FAMILY).unwrap().movers[GROUP].clone();
    let before = mover.record();
    estate.close_service().await;
    let given_up = |ending: CommandResult<()>| {
        let problem = ending.problem.as_ref().map(ToString::to_string).unwrap_or_default();
        assert!(problem.contains("the operation did not start"), "{ending:?}");
        assert_eq!(ending.exit_code, exit::FAILED, "{ending:?}");
    };
    // Its lock is free: nothing else keeps it from acting.
    let asked = service.operations().begin(OperationKind::Rollback, FAMILY, &request());
    given_up(mover.execute(MoveKind::Rollback, &request(), &asked).await.with(()));
    given_up(mover.complete(&request().allowing(Risk::NoStop), &asked).await.with(()));
    given_up(mover.release_left_behind(&request(), &asked).await.with(()));
    let held = mover.hold().unwrap();
    let refused = mover.cancel(&held, &request()).await.unwrap_err();
    assert!(refused.to_string().contains("the operation did not start"), "{refused}");
    drop(held);
    assert_eq!(mover.record(), before);
    // The next one needs their cache.
    drop((asked, mover, service));

    // One that waits for the lock, which the source keeps from being released.
    estate.deny_service().await;
    estate.open_service().await;
    let rollback = estate.begin(MoveKind::Rollback).await;
    wait_for_step(
        &rollback,
        "waiting for the recovery of the operation that was in progress before the service started",
    )
    .await;
    estate.close_service().await;
    let ended = rollback.ended().await;
    let problem = ended.problem.unwrap_or_default();
    assert!(problem.contains("the operation did not start"), "{problem}");
    assert_eq!((ended.exit_code, before.state), (Some(exit::FAILED), GroupState::OnTarget));
    estate.stop().await;
}
