//! What an upload writes after a backlog, and beside much producer state.

use std::time::Duration;

use futures::TryStreamExt;
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::*;
use crate::metadata::SnapshotAt;
use crate::storage::ObjectMetrics;

const SEGMENT_BYTES: usize = 32_000;

/// A broker that uploads only when the test says so, with a thousandth of the default sizes.
async fn small_world() -> (World, Arc<FaultyStore>, ObjectMetrics) {
    // The store's timestamps are real. With a clock far ahead, every object is old enough for the sweep.
    let env = Env::seeded(1, 2 * NOW_MS);
    let faulty = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
    let metrics = ObjectMetrics::register(&Registry::new()).unwrap();
    let world = World::on(metrics.counted(faulty.clone(), env.clone()), env, &[], |config| {
        config.segment_bytes = SEGMENT_BYTES;
        config.merge_run_bytes = SEGMENT_BYTES / 4;
    })
    .await;
    world.stop_uploads().await;
    (world, faulty, metrics)
}

async fn append_all(partition: &Partition, batches: impl Iterator<Item = BytesMut>) {
    let appended: Vec<_> = batches.map(|batch| partition.append(batch, Origin::Client).unwrap()).collect();
    for appended in appended {
        appended.durable.await.unwrap();
    }
    // The WAL's thread publishes this afterwards, and simulated time would not wait for that thread.
    let wal = &partition.shared.wal;
    wal.durable().wait_for(|below| *below >= wal.next_sequence()).await.unwrap();
}

async fn append_kilobytes(partition: &Partition, count: usize) {
    append_all(partition, (0..count).map(|number| batch(&[&format!("{number:927}")]))).await;
}

async fn add_producers(world: &World, ids: std::ops::Range<i64>) {
    append_all(&world.partition(), ids.map(|id| idempotent(id, 0, 0, &["a"]))).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_put_in_parallel_as_bounded_objects_with_one_commit() {
    for (kilobytes, objects) in [(35, 1), (162, 5), (250, 8)] {
        let (mut world, store, _) = small_world().await;
        append_kilobytes(&world.partition(), kilobytes).await;
        let records = read_all(&world.partition(), 0).await;
        store.set_faults(Faults { bytes_per_second: 4_000, ..Faults::NONE });
        let began = world.env.elapsed();
        let version = world.metadata.image().version;
        world.upload().await;
        let took = world.env.elapsed() - began;
        let image = world.metadata.image();
        let sizes: Vec<_> = image.objects.iter().map(|object| object.1.size_bytes as usize).collect();
        assert!(sizes.iter().all(|size| *size <= SEGMENT_BYTES * 5 / 4), "{sizes:?}");
        assert_eq!((sizes.len(), image.version), (objects, version + 1));
        assert!(took < Duration::from_secs(20), "{took:?}");
        store.set_faults(Faults::NONE);
        world.restart().await;
        assert_eq!(read_all(&world.partition(), 0).await, records);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_upload_is_reported_and_continues_with_one_put_at_a_time() {
    let (mut world, store, _) = small_world().await;
    append_kilobytes(&world.partition(), 162).await;
    store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    let outage = async {
        world.env.sleep(Duration::from_secs(400)).await;
        assert_eq!(world.metadata.jobs().failing()[0].name, "upload");
        store.set_faults(Faults { bytes_per_second: 4_000, ..Faults::NONE });
        world.env.elapsed()
    };
    let ((), recovered_at) = tokio::join!(world.upload(), outage);
    assert!(world.env.elapsed() - recovered_at >= Duration::from_secs(40));
    assert!(world.metadata.jobs().failing().is_empty());
    store.set_faults(Faults::NONE);
    world.restart().await;
    assert_eq!(read_all(&world.partition(), 0).await.len(), 162);
}

fn state_bytes_put(metrics: &ObjectMetrics) -> u64 {
    ["snapshot", "metadata"].iter().map(|kind| metrics.bytes.with_label_values(&[*kind, "put"]).get()).sum()
}

#[tokio::test(start_paused = true)]
async fn an_upload_of_four_records_does_not_rewrite_the_idle_producers() {
    for producers in [1_500, 15_000] {
        let (world, _, metrics) = small_world().await;
        add_producers(&world, 0..producers).await;
        world.upload().await;
        let before = state_bytes_put(&metrics);
        append_all(&world.partition(), (0..4).map(|id| idempotent(id * 300, 0, 1, &["b"]))).await;
        world.upload().await;
        let bytes = state_bytes_put(&metrics) - before;
        assert!(bytes < 4_000, "{bytes} bytes with {producers} producers");
    }
}

#[tokio::test(start_paused = true)]
async fn small_ranges_share_an_object_and_large_ones_only_if_they_expire_together() {
    let (world, ..) = small_world().await;
    let topics = [(10, "-1"), (11, "3600000"), (12, "-1")].map(|(id, ms)| (Uuid::from_u128(id), ms));
    for (id, retention_ms) in topics {
        let configs = BTreeMap::from([("retention.ms".to_owned(), retention_ms.to_owned())]);
        let topic = TopicCreated { name: id.to_string(), id, partitions: 2, configs, internal: false };
        world.metadata.propose(topic.into()).await.unwrap();
        append_kilobytes(&world.partitions.get(id, 0).unwrap(), 1).await;
        append_kilobytes(&world.partitions.get(id, 1).unwrap(), 5).await;
    }
    world.upload().await;
    let image = world.metadata.image();
    let objects = |index| topics.map(|(id, _)| image.segments(id, index).unwrap().ranges()[0].object);
    let (small, large) = (objects(0), objects(1));
    assert_eq!((small, large[0], image.objects.len()), ([small[0]; 3], large[2], 3));
}

fn committed_snapshot(world: &World) -> SnapshotAt {
    world.metadata.image().wal(1).unwrap().snapshot.clone().unwrap()
}

/// A restart would restore the current state, and the store has no other snapshot objects.
async fn assert_stored_exactly(world: &World) {
    let segments = &world.partitions.shared.segments;
    let loaded = snapshot::load_snapshot(&world.metadata.image(), 1, segments).await.unwrap();
    assert!(loaded.partitions[&(TOPIC, 0)] == world.partition().state.lock().log);
    let keys = snapshot_keys(&committed_snapshot(world));
    world.env.sleep(world.config.delete_grace).await;
    world.partitions.shared.retire_snapshots(Vec::new()).await;
    let listed: Vec<_> = segments.list("snapshots").try_collect().await.unwrap();
    assert_eq!(listed.len(), keys.len());
    for key in keys {
        assert!(segment_of_snapshot(&key).is_some() && is_snapshot(&segments.get(&key).await.unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn bases_and_deltas_restore_the_state_despite_unknown_outcomes() {
    let (world, store, _) = small_world().await;
    add_producers(&world, 0..4_000).await;
    let mut object_counts = Vec::new();
    for first in (4_000..9_600).step_by(700) {
        add_producers(&world, first..first + 700).await;
        store.set_faults(Faults { lost_answers: 400, refusals: 200, ..Faults::NONE });
        world.upload().await;
        store.set_faults(Faults::NONE);
        world.sweep().await;
        assert_stored_exactly(&world).await;
        object_counts.push(snapshot_keys(&committed_snapshot(&world)).len());
    }
    // A base, an inline delta, three deltas in objects, and then the same with a base in two pieces.
    assert_eq!(object_counts, [1, 1, 2, 2, 2, 2, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_base_that_was_not_committed_is_not_used() {
    let (world, ..) = small_world().await;
    world.upload().await;
    add_producers(&world, 0..2_000).await;
    let shared = &world.partitions.shared;
    let mut builder = snapshot::SnapshotBuilder::new(shared.wal.id());
    builder.add(TOPIC, 0, &world.partition().state.lock().log);
    let name = snapshot::SnapshotName { node_id: 1, trim_to: 0, segment: crate::metadata::ObjectId(TOPIC) };
    let orphan = shared.store_own_snapshot(name, builder.finish()).await;
    shared.segments.delete_all(snapshot_keys(&orphan)).await;
    world.upload().await;
    assert_stored_exactly(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_released_store_gets_complete_snapshots_in_one_object() {
    let env = Env::seeded(1, NOW_MS);
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    crate::metadata::tests::create_released_store(store.clone(), &env).await;
    let world = World::on(store, env, &[], |config| config.segment_bytes = SEGMENT_BYTES).await;
    world.stop_uploads().await;
    for ids in [0..6_000, 6_000..6_001] {
        add_producers(&world, ids).await;
        world.upload().await;
        assert!(matches!(committed_snapshot(&world), SnapshotAt::Object(_)));
        assert_stored_exactly(&world).await;
    }
}
