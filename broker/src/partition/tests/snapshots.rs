//! Snapshots that are replaced, lost or corrupt.

use std::time::Duration;

use object_store::ObjectStoreExt;
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::*;
use crate::storage::SegmentStore;

/// Producer 1 has aborted, 2 has committed, and 3 has an open transaction. The markers have their own segment.
async fn with_transactions() -> World {
    // The store's timestamps are real. With a clock far ahead, every object is old enough for the sweep.
    let env = Env::seeded(1, 2 * NOW_MS);
    let in_objects = |config: &mut StorageConfig| config.snapshot_inline_bytes_max = 0;
    let world = World::on(Arc::new(InMemory::new()), env, &[growth::FOREVER], in_objects).await;
    world.stop_uploads().await;
    let partition = world.partition();
    for id in 1..=3 {
        let mut builder = BatchBuilder::new(id - 1).producer(id, 0, 0).transactional();
        builder.append(2 * NOW_MS, None, Some(b"value"), &[]);
        let batch = Batch::new(builder.build().unwrap().freeze()).unwrap();
        partition.shared.appended(batch.size_bytes());
        partition.queue(&mut partition.state.lock(), batch);
    }
    world.upload().await;
    for (id, outcome) in [(1, Outcome::Abort), (2, Outcome::Commit)] {
        let marker = Marker { producer: ProducerEpoch { id, epoch: 0 }, outcome, coordinator_epoch: 4 };
        partition.append_marker(marker).unwrap().await.unwrap();
    }
    world.upload().await;
    world
}

fn base_key(world: &World) -> String {
    snapshot_keys(world.metadata.image().wal(1).unwrap().snapshot.as_ref().unwrap()).remove(0)
}

#[tokio::test(start_paused = true)]
async fn a_replaced_snapshot_stays_for_the_grace_period() {
    let world = with_transactions().await;
    let replaced = base_key(&world);
    while base_key(&world) == replaced {
        world.partition().append(batch(&["more"]), Origin::Client).unwrap();
        world.upload().await;
    }
    for exists in [true, false] {
        world.sweep().await;
        assert_eq!(merge::keys(&world, "snapshots").await.contains(&replaced), exists);
        world.env.sleep(world.config.delete_grace).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_rebuilds_a_corrupt_snapshot_and_a_running_broker_replaces_a_lost_one() {
    let mut world = with_transactions().await;
    world.partition().append(batch(&["in the WAL"]), Origin::Client).unwrap().durable.await.unwrap();
    let before = world.partition().state.lock().log.clone();
    let corrupt = base_key(&world);
    world.store.put(&corrupt.as_str().into(), "corrupt".into()).await.unwrap();
    world.crash(|_| true).await;
    assert_eq!(world.partition().state.lock().log, before);
    world.env.sleep(Duration::from_secs(1)).await;
    let lost = base_key(&world);
    assert_ne!(lost, corrupt);

    world.store.delete(&lost.as_str().into()).await.unwrap();
    world.env.sleep(Duration::from_secs(600)).await;
    assert_ne!(base_key(&world), lost);
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_needs_an_available_store_and_every_segment_whose_loss_is_not_accepted() {
    let mut world = with_transactions().await;
    let store = FaultyStore::new(world.store.clone(), world.env.clone(), Faults::NONE);
    let segments = SegmentStore::uncached(&(store.clone() as _), &world.env).unwrap();
    let image = world.metadata.image();
    let intact = merged_snapshot(&image, &segments).await.unwrap();
    segments.delete(&base_key(&world)).await.unwrap();
    assert_eq!(merged_snapshot(&image, &segments).await.unwrap(), intact);

    let markers = SegmentStore::segment_key(image.segments(TOPIC, 0).unwrap().ranges()[1].object);
    segments.delete(&markers).await.unwrap();
    assert!(merged_snapshot(&image, &segments).await.unwrap_err().message.contains(&markers));

    store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    assert!(merged_snapshot(&image, &segments).await.unwrap_err().message.contains(&base_key(&world)));

    let location = crate::backup::Location {
        url: String::new(),
        role: towpath_shared_log::StoreRole::Main,
        store: world.store.clone(),
        env: world.env.clone(),
    };
    let options = crate::audit::Options { checksums: true, grace: Duration::ZERO };
    crate::audit::accept_loss(&location, &[], 2, options).await.unwrap();
    world.metadata.refresh().await.unwrap();
    world.crash(|_| true).await;
    assert_eq!(world.partition().offsets().last_stable, 5);
    assert!(world.partition().state.lock().log.transactions.is_aborted(1, 0));
}
