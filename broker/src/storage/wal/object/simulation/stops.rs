//! A store, or the metadata, that does not answer: starts and stops still end, and errors name the cause.

use super::*;

/// A broker whose last proof is too old to count, so that the next acknowledgement needs the metadata.
async fn long_idle(world: &World) -> Running {
    let mut one = world.start().await;
    one.append(&world.env);
    one.all_durable().await;
    world.env.sleep(world.grace).await;
    one
}

/// Waits until the WAL accepts no more records and returns the reason.
async fn suspended(world: &World, running: &Running) -> WalError {
    let suspended = async {
        loop {
            match running.wal.accepting() {
                Ok(()) => world.env.sleep(Duration::from_millis(100)).await,
                Err(why) => return why,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), suspended).await.expect("suspended in time")
}

#[tokio::test(start_paused = true)]
async fn no_task_of_a_closed_wal_still_runs() {
    let world = World::new(4);
    let one = long_idle(&world).await;
    let (closed, tasks) = (one.wal.close(), one.wal.tasks.clone());
    // A spawned task continues as soon as it is woken, before the tasks that are woken after it.
    let have_ended = tokio::spawn(async move {
        closed.await;
        futures::FutureExt::now_or_never(tasks.ended()).is_some()
    });
    assert!(have_ended.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_while_the_metadata_does_not_answer_and_acknowledges_nothing_without_proof() {
    let world = World::new(4);
    let mut one = long_idle(&world).await;
    world.registrar.silence(true);
    one.append(&world.env);
    // It already waits for the metadata when it is stopped.
    suspended(&world, &one).await;
    let begun = world.env.elapsed();
    tokio::time::timeout(Duration::from_secs(60), one.wal.close()).await.expect("it ends");
    assert!(world.env.elapsed() - begun <= Duration::from_secs(12), "{:?}", world.env.elapsed() - begun);
    assert_eq!(one.acknowledged().len(), 1);
    assert!(matches!(one.acks.failed().await, WalError::Unavailable { .. }));
}

#[tokio::test(start_paused = true)]
async fn records_are_refused_while_the_metadata_does_not_answer_and_acknowledged_afterwards() {
    let world = World::new(4);
    let mut one = long_idle(&world).await;
    world.registrar.silence(true);
    one.append(&world.env);
    suspended(&world, &one).await;
    assert_eq!(one.acknowledged().len(), 1);
    world.registrar.silence(false);
    tokio::time::timeout(Duration::from_secs(30), one.all_durable()).await.expect("acknowledged in time");
    assert_eq!(one.wal.accepting(), Ok(()));
    one.append(&world.env);
    one.all_durable().await;
}

#[tokio::test(start_paused = true)]
async fn a_start_ends_while_the_metadata_does_not_answer() {
    let world = World::new(4);
    let registered = world.registrar.register();
    world.registrar.silence(true);
    let begun = world.env.elapsed();
    let refused = world.open_as(registered).await.err().expect("a refusal");
    assert!(matches!(refused, WalOpenError::Store(_)), "{refused}");
    assert!(refused.to_string().contains("the newest registration"), "{refused}");
    assert_eq!(world.env.elapsed() - begun, Duration::from_secs(60));
}

#[tokio::test(start_paused = true)]
async fn an_error_names_the_last_failed_request_and_its_fix() {
    let refuses = Faults { refusals: 1_000, ..Faults::NONE };
    let silent = Faults { silences: 1_000, ..Faults::NONE };
    for (faults, reason, fix) in [
        (refuses, "503 Slow Down", "fix: check the store's address, credentials, permissions and free space"),
        (silent, "no response within 2s (wal_request_timeout_ms)", "fix: check that the store is available"),
    ] {
        let world = World::new(4);
        let mut one = world.start().await;
        world.store.set_faults(faults);
        one.append(&world.env);
        let error = suspended(&world, &one).await.to_string();
        let slot = "wal/1/00000000000000000000/00000000000000000000: ";
        let is_complete = |error: &str| error.contains(slot) && error.contains(reason) && error.contains(fix);
        assert!(
            is_complete(&error) && error.contains("no write to the object store has succeeded for"),
            "{error}"
        );
        one.wal.kill();
        let refused = world.open_as(world.registrar.register()).await.err().expect("a refusal").to_string();
        assert!(is_complete(&refused) && refused.contains("get wal/"), "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_names_the_newest_failure_of_the_store() {
    let world = World::new(4);
    let mut one = world.start().await;
    world.store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    one.append(&world.env);
    assert!(suspended(&world, &one).await.to_string().contains("503 Slow Down"));
    world.store.set_faults(Faults { silences: 1_000, ..Faults::NONE });
    let changed = async {
        while !suspended(&world, &one).await.to_string().contains("no response within 2s") {
            world.env.sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), changed).await.expect("the error changes in time");
    world.store.set_faults(Faults::NONE);
    one.all_durable().await;
    assert_eq!(one.wal.accepting(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_foreign_object_in_place_of_a_slot_is_named_with_its_fix() {
    for stops in [false, true] {
        let world = World::new(4);
        let mut one = world.start().await;
        one.append(&world.env);
        one.all_durable().await;
        let path = world_path(0, 1);
        world.store.put(&path, Bytes::from_static(b"something else").into()).await.unwrap();
        if stops {
            one.wal.close().await;
        } else {
            one.append(&world.env);
        }
        let error = one.wal.failed().await.to_string();
        assert!(error.contains(&format!("{path} is not a slot of this WAL")), "{error}");
        assert!(
            error.contains("fix: make sure that nothing else writes under the store's prefix"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_beside_the_writer_is_reported() {
    let world = World::new(4);
    let one = world.start().await;
    world.env.sleep(LEASE).await;
    world.store.set_faults(Faults { panics: true, ..Faults::NONE });
    let (lease, tasks) = (one.wal.lease().clone(), one.wal.tasks().clone());
    let (_, panicked) = tokio::join!(lease.check(), tasks.panicked());
    assert_eq!(panicked.task, "the keeper of the WAL's lease");
}
