//! Merging, deletion and sweeps on a store, as readers and operators see them.

use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::*;
use crate::maintenance::merge::{Merged, Rules};
use crate::metadata::entry::TopicDeleted;

const RULES: Rules = Rules { layers_max: 4, bytes_max: 1 << 20, run_bytes: 1 << 19, generations_max: 2 };

pub(super) async fn keys(world: &World, folder: &str) -> Vec<String> {
    let listed = world.store.list(Some(&Path::from(folder))).try_collect::<Vec<_>>().await.unwrap();
    listed.into_iter().map(|object| object.location.to_string()).collect()
}

fn ranges(world: &World, partition: i32) -> usize {
    world.metadata.image().segments(TOPIC, partition).unwrap().ranges().len()
}

async fn merge_all(world: &World) -> usize {
    let mut merger = world.partitions.maintenance.merger(RULES);
    let mut jobs = 0;
    while merger.merge_once().await != Merged::Nothing {
        jobs += 1;
        assert!(jobs < 100, "merging does not end");
    }
    jobs
}

/// No tail cache, and no grace period.
async fn merging_world(configs: &[(&str, &str)]) -> World {
    World::with(configs, |config| {
        config.tail_cache_bytes_max = 0;
        config.delete_grace = Duration::ZERO;
    })
    .await
}

async fn uploads(world: &World, count: usize) -> Vec<(i64, String)> {
    let mut expected = Vec::new();
    for number in 0..count {
        for index in 0..2 {
            let partition = world.partitions.get(TOPIC, index).unwrap();
            let value = format!("value {number} {}", "x".repeat(1_000));
            let appended = partition.append(batch(&[&value]), Origin::Client).unwrap();
            let base_offset = appended.base_offset;
            appended.durable.await.unwrap();
            if index == 0 {
                expected.push((base_offset, value));
            }
        }
        world.upload().await;
    }
    expected
}

#[tokio::test]
async fn what_was_merged_reads_the_same_from_fewer_objects_and_the_sources_are_deleted() {
    let mut world = merging_world(&[]).await;
    let expected = uploads(&world, 16).await;
    assert_eq!((ranges(&world, 0), ranges(&world, 1)), (16, 16));
    // Four jobs of four uploads, and one of what they made.
    assert_eq!(merge_all(&world).await, 5);
    assert_eq!((ranges(&world, 0), ranges(&world, 1)), (1, 1));
    assert_eq!(read_all(&world.partition(), 0).await, expected);
    world.partitions.maintenance.collector().collect().await;
    assert_eq!(keys(&world, "segments").await.len(), 1);
    let image = world.metadata.image();
    assert_eq!((image.objects.len(), image.tombstoned.len()), (1, 0));
    world.restart().await;
    assert_eq!(read_all(&world.partition(), 0).await, expected);
}

#[tokio::test]
async fn a_reader_with_an_older_image_reads_again() {
    let world = merging_world(&[]).await;
    let expected = uploads(&world, 4).await;
    let before = world.metadata.image().segments(TOPIC, 0).unwrap().ranges().to_vec();
    merge_all(&world).await;
    world.partitions.maintenance.collector().collect().await;
    let shared = &world.partitions.shared;
    // A cold cache, as another broker's reader has.
    let cold = crate::storage::SegmentStore::new(
        world.store.clone(),
        &world.config,
        world.env.clone(),
        shared.metrics.clone(),
    );
    let gone = cold.read(&before[0], 0, 1, ALL).await.unwrap_err();
    assert!(matches!(gone, crate::storage::SegmentError::Gone { .. }));
    assert_eq!(read_all(&world.partition(), 0).await, expected);
}

#[tokio::test]
async fn a_damaged_source_is_left_as_it_is_and_the_others_are_merged() {
    let world = merging_world(&[]).await;
    uploads(&world, 4).await;
    let damaged = world.metadata.image().segments(TOPIC, 0).unwrap().ranges()[1].object;
    let path = Path::from(format!("segments/{damaged}"));
    let mut bytes = world.store.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
    bytes[300] ^= 1;
    world.store.put(&path, bytes.into()).await.unwrap();
    let mut merger = world.partitions.maintenance.merger(RULES);
    assert_eq!(merger.merge_once().await, Merged::Objects(0));
    assert_eq!(ranges(&world, 0), 4);
    assert_eq!(world.metadata.image().segments(TOPIC, 0).unwrap().ranges()[1].object, damaged);
    uploads(&world, 1).await;
    assert_eq!(merger.merge_once().await, Merged::Objects(2), "one on each side of the damage");
    let failed = &world.partitions.shared.metrics.maintenance.merge_jobs;
    assert_eq!(failed.with_label_values(&["failed"]).get(), 1);
    assert_eq!(world.metadata.image().segments(TOPIC, 0).unwrap().ranges()[1].object, damaged);
}

#[tokio::test]
async fn merging_in_the_background_is_woken_by_commits_and_sends_no_requests_while_idle() {
    let env = Env::real();
    let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
    let world = World::on(store.clone(), env, &[], |config| config.merge_layers_max = 4).await;
    uploads(&world, 4).await;
    let mut changes = world.metadata.changes();
    let merged = async {
        while ranges(&world, 0) > 1 {
            changes.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), merged).await.unwrap();
    tokio::time::pause();
    let before = store.requests();
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(store.requests(), before);
}

#[tokio::test]
async fn a_topic_deleted_while_it_is_merged_leaves_no_objects() {
    let world = merging_world(&[]).await;
    uploads(&world, 4).await;
    let mut merger = world.partitions.maintenance.merger(RULES);
    let mut merge = Box::pin(merger.merge_once());
    // Until it has read its sources: then the topic is deleted.
    for _ in 0..3 {
        assert!(futures::poll!(&mut merge).is_pending());
        tokio::task::yield_now().await;
    }
    world.metadata.propose(TopicDeleted { topic_id: TOPIC }.into()).await.unwrap();
    merge.await;
    world.partitions.maintenance.collector().collect().await;
    assert_eq!(keys(&world, "segments").await, Vec::<String>::new());
    let image = world.metadata.image();
    assert_eq!((image.objects.len(), image.tombstoned.len()), (0, 0));
}

#[tokio::test]
async fn merging_postpones_retention_by_at_most_an_eighth() {
    let world = merging_world(&[("retention.ms", "-1"), ("retention.bytes", "24000")]).await;
    uploads(&world, 32).await;
    merge_all(&world).await;
    assert_eq!(ranges(&world, 0), 16, "three uploads would exceed an eighth");
    world.partitions.maintenance.retention().retain().await;
    assert!((24_000..27_000).contains(&world.partition().size_bytes()));

    let world = merging_world(&[("retention.ms", "60000")]).await;
    let append_at = async |at_ms: i64| {
        let mut builder = BatchBuilder::new(0);
        builder.append(at_ms, Some(b"k"), Some(b"v"), &[]);
        let appended = world.partition().append(builder.build().unwrap(), Origin::Client).unwrap();
        appended.durable.await.unwrap();
        world.upload().await;
    };
    let now_ms = world.env.now_ms();
    for at_ms in [now_ms - 90_000, now_ms - 80_000, now_ms - 70_000, now_ms] {
        append_at(at_ms).await;
    }
    merge_all(&world).await;
    world.partitions.maintenance.retention().retain().await;
    assert_eq!(world.partition().offsets().log_start, 3, "old records were not joined with the young one");
    for at_ms in [now_ms - 90_000, now_ms - 80_000, now_ms - 70_000, now_ms - 65_000] {
        append_at(at_ms).await;
    }
    merge_all(&world).await;
    world.partitions.maintenance.retention().retain().await;
    assert_eq!(world.partition().offsets().log_start, 3, "what lies after a young range waits for it");
}

#[tokio::test]
async fn objects_left_between_put_and_commit_are_tombstoned_by_a_sweep_and_deleted_a_grace_period_later() {
    let env = Env::real();
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let world = World::on(store, env, &[], |config| config.delete_grace = Duration::from_millis(1)).await;
    uploads(&world, 1).await;
    let orphan = Path::from(format!("segments/{}", Uuid::from_u128(77)));
    let snapshot = Path::from(format!("snapshots/1/{:020}-{}", 3, Uuid::from_u128(78)));
    let probe = Path::from("probe/of a start that was killed/single");
    let strange = Path::from("segments/somebody's notes");
    for path in [&orphan, &snapshot, &probe, &strange] {
        world.store.put(path, "left behind".into()).await.unwrap();
    }
    let mut collector = world.partitions.maintenance.collector();
    let left = async || {
        let segments = keys(&world, "segments").await;
        (
            segments.contains(&orphan.to_string()),
            keys(&world, "snapshots").await.contains(&snapshot.to_string()),
            keys(&world, "probe").await.contains(&probe.to_string()),
        )
    };
    let deadline = world.env.elapsed() + Duration::from_secs(10);
    while left().await != (false, false, false) {
        assert!(world.env.elapsed() < deadline, "{:?}", left().await);
        world.sweep().await;
        collector.collect().await;
        tokio::task::yield_now().await;
    }
    assert!(keys(&world, "segments").await.len() == 2, "referenced and unknown objects stay");
    assert!(world.metadata.image().born_floor > 0);
    // The commit that was under way all the time.
    let late = crate::metadata::SegmentCommitted {
        object: crate::metadata::ObjectId(Uuid::from_u128(77)),
        born: 0,
        size_bytes: 1,
        ranges: Vec::new(),
        wal: None,
    };
    world.metadata.propose(late.into()).await.unwrap_err();
}

#[tokio::test]
async fn young_objects_are_no_orphans() {
    let world = World::new(&[]).await;
    let young = Path::from(format!("segments/{}", Uuid::from_u128(77)));
    world.store.put(&young, "being committed".into()).await.unwrap();
    world.sweep().await;
    world.partitions.maintenance.collector().collect().await;
    assert_eq!(world.metadata.image().tombstoned.len(), 0);
    assert_eq!(keys(&world, "segments").await.len(), 1);
}

#[tokio::test]
async fn a_snapshot_is_not_deleted_while_the_commit_that_names_it_can_still_win() {
    let world = merging_world(&[]).await;
    uploads(&world, 1).await;
    let object = crate::metadata::ObjectId(Uuid::from_u128(78));
    let key = format!("snapshots/1/{:020}-{object}", 3);
    world.store.put(&Path::from(key.as_str()), "state".into()).await.unwrap();
    // The sweep can't record that the commit is void.
    world.metadata.close().await;
    world.partitions.maintenance.sweeper().sweep().await.unwrap_err();
    world.partitions.maintenance.collector().collect().await;
    assert_eq!(keys(&world, "snapshots").await, [key.as_str()]);
    // So it wins.
    let metadata = Metadata::open(world.store.clone(), world.env.clone(), 1).await.unwrap();
    let before = metadata.image();
    let trim = crate::metadata::WalTrim {
        node_id: 1,
        epoch: before.broker_epoch(1),
        trimmed_to: before.wal(1).unwrap().trimmed_to,
        position: None,
        snapshot: Some(crate::metadata::SnapshotAt::Object(key.clone())),
    };
    let born = before.version;
    let (size_bytes, ranges) = (1, Vec::new());
    let late = crate::metadata::SegmentCommitted { object, born, size_bytes, ranges, wal: Some(trim) };
    metadata.propose(late.into()).await.unwrap();
    assert_eq!(metadata.image().wal(1).unwrap().snapshot.as_ref().unwrap().key(), Some(key.as_str()));
}

#[tokio::test]
async fn a_superseded_broker_deletes_nothing_more_and_ends() {
    let world = merging_world(&[("retention.ms", "-1"), ("retention.bytes", "1000")]).await;
    uploads(&world, 4).await;
    let other = Metadata::open(world.store.clone(), world.env.clone(), 1).await.unwrap();
    let own = crate::metadata::BrokerRegistered {
        node_id: 1,
        host: "other".to_owned(),
        port: 9,
        rack: None,
        alone: true,
    };
    other.propose(own.into()).await.unwrap();
    world.partitions.maintenance.retention().retain().await;
    assert_eq!(world.partition().offsets().log_start, 0);
    assert_eq!(other.refresh().await.unwrap().partition(TOPIC, 0).unwrap().log_start, 0);
    let why = world.partitions.failed().await.to_string();
    assert!(why.contains("other:9"), "{why}");
    // Known by now without a request.
    assert!(world.partitions.shared.is_superseded().await);
}

#[tokio::test(start_paused = true)]
async fn sweeps_run_at_a_start_a_grace_period_later_and_then_once_per_interval() {
    let env = Env::seeded(1, 0);
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let world = World::on(store, env.clone(), &[], |config| config.sweep_at_start = true).await;
    let sweeps = &world.partitions.shared.metrics.maintenance.sweeps;
    let mut counted = Vec::new();
    for seconds in [1, 590, 60, 80_000, 7_000] {
        env.sleep(Duration::from_secs(seconds)).await;
        counted.push(sweeps.with_label_values(&["done"]).get());
    }
    assert_eq!(counted, [1, 1, 2, 2, 3]);
}

#[tokio::test]
async fn a_failed_sweep_is_repeated_in_the_next_round() {
    let env = Env::real();
    let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
    let world = World::on(store.clone(), env, &[], |_| {}).await;
    let sweeps = &world.partitions.shared.metrics.maintenance.sweeps;
    let mut sweeper = world.partitions.maintenance.sweeper();
    let mut counted = Vec::new();
    for refusals in [1_000, 1_000, 0, 0] {
        store.set_faults(Faults { refusals, ..Faults::NONE });
        sweeper.sweep_when_due().await;
        counted.push(["failed", "done"].map(|result| sweeps.with_label_values(&[result]).get()));
    }
    assert_eq!(counted, [[1, 0], [2, 0], [2, 1], [2, 1]], "the second sweep comes a grace period later");
}
