//! The index and the store follow the live bytes, and not the broker's age.

use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStoreExt;

use super::*;
use crate::maintenance::merge::{Merged, Rules};
use crate::metadata::TopicDeleted;

pub(super) const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const FOREVER: (&str, &str) = ("retention.ms", "-1");

pub(super) async fn create(world: &World, number: u128, partitions: i32, configs: &[(&str, &str)]) -> Uuid {
    let mut topic = crate::metadata::tests::topic(&format!("topic-{number}"), number, partitions);
    topic.configs = configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    world.metadata.propose(topic.into()).await.unwrap();
    Uuid::from_u128(number)
}

/// Appends one batch with the current time, and with the same key for all values.
pub(super) fn append(world: &World, topic_id: Uuid, index: i32, values: &[&str]) {
    let mut builder = BatchBuilder::new(0);
    for value in values {
        builder.append(world.env.now_ms(), Some(b"key"), Some(value.as_bytes()), &[]);
    }
    world.partitions.get(topic_id, index).unwrap().append(builder.build().unwrap(), Origin::Client).unwrap();
}

/// The content of every object of the store.
pub(super) async fn stored_text(world: &World) -> String {
    let mut text = String::new();
    for object in world.store.list(None).try_collect::<Vec<_>>().await.unwrap() {
        let bytes = world.store.get(&object.location).await.unwrap().bytes().await.unwrap();
        text.push_str(&String::from_utf8_lossy(&bytes));
    }
    text
}

#[tokio::test(start_paused = true)]
async fn the_ranges_of_quiet_partitions_do_not_grow_with_their_age() {
    for partitions in [1, 4] {
        let world = World::on(Arc::new(InMemory::new()), Env::seeded(1, NOW_MS), &[], |_| {}).await;
        world.stop_uploads().await;
        let topic_id = create(&world, 100, partitions, &[FOREVER]).await;
        let mut merger = world.partitions.maintenance.merger(Rules::of(&StorageConfig::default()));
        let mut collector = world.partitions.maintenance.collector();
        let mut ranges = Vec::new();
        for minute in 1..=625 {
            (0..partitions).for_each(|index| append(&world, topic_id, index, &["quiet"]));
            world.upload().await;
            while merger.merge_once().await != Merged::Nothing {}
            if minute % 25 == 0 {
                collector.collect().await;
            }
            if minute == 125 || minute == 625 {
                ranges.push(world.metadata.image().segments(topic_id, 0).unwrap().ranges().len());
            }
            world.env.sleep(Duration::from_secs(60)).await;
        }
        assert_eq!(ranges, [1, 1]);
        assert_eq!(read_all(&world.partitions.get(topic_id, 0).unwrap(), 0).await.len(), 625);
        let live_bytes =
            world.metadata.image().segments(topic_id, 0).unwrap().size_bytes() * partitions as u64;
        let merged_bytes = world.partitions.shared.metrics.maintenance.merge_read_bytes.get();
        assert_eq!(merged_bytes, 4 * live_bytes, "625 uploads are four generations");
    }
}

#[tokio::test(start_paused = true)]
async fn expired_deleted_and_compacted_records_leave_the_store_within_a_day_despite_restarts() {
    let rare_rounds = |config: &mut StorageConfig| {
        config.maintenance_interval = HOUR / 6;
        config.compact_interval = HOUR / 6;
    };
    let mut world =
        World::on(Arc::new(InMemory::new()), Env::seeded(1, NOW_MS), &[FOREVER], rare_rounds).await;
    world.stop_uploads().await;
    let expiring = create(&world, 100, 1, &[("retention.ms", "60000")]).await;
    let deleted = create(&world, 101, 1, &[]).await;
    let compacted =
        create(&world, 102, 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "60000")]).await;
    // So much stays that the share of dead bytes alone causes no rewrite.
    let kept = "kept".repeat(5_000);
    append(&world, TOPIC, 0, &[&kept]);
    append(&world, expiring, 0, &["an expired record"]);
    append(&world, deleted, 0, &["a deleted topic"]);
    append(&world, compacted, 0, &["an erased address"]);
    world.upload().await;
    append(&world, compacted, 0, &["erased"]);
    world.upload().await;
    append(&world, TOPIC, 1, &["a purged batch"]);
    append(&world, TOPIC, 1, &["a purged record", &kept]);
    world.upload().await;
    world.metadata.propose(TopicDeleted { topic_id: deleted }.into()).await.unwrap();
    world.partitions.get(TOPIC, 1).unwrap().delete_records(2).await.unwrap();

    for _ in 0..6 {
        world.restart().await;
        world.env.sleep(4 * HOUR).await;
        world.stop_uploads().await;
    }
    let stored = stored_text(&world).await;
    let dead =
        ["an expired record", "a deleted topic", "an erased address", "a purged batch", "a purged record"];
    assert_eq!(Vec::from_iter(dead.into_iter().filter(|value| stored.contains(value))), [""; 0]);
    assert_eq!(read_all(&world.partition(), 0).await, [(0, kept.clone())]);
    assert_eq!(read_all(&world.partitions.get(TOPIC, 1).unwrap(), 2).await, [(2, kept)]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_broker_trims_the_records_of_a_deleted_topic_from_its_wal() {
    let mut world = World::on(Arc::new(InMemory::new()), Env::seeded(1, NOW_MS), &[], |_| {}).await;
    world.stop_uploads().await;
    world.partition().append(batch(&["deleted"]), Origin::Client).unwrap().durable.await.unwrap();
    let image = world.metadata.propose(TopicDeleted { topic_id: TOPIC }.into()).await.unwrap();
    let trimmed_to = image.wal(1).unwrap().trimmed_to;
    world.crash(|_| true).await;
    world.env.sleep(2 * world.config.segment_age_max).await;
    assert!(world.metadata.image().wal(1).unwrap().trimmed_to > trimmed_to);
}
