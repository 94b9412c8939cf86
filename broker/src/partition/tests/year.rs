//! A year in simulated time, with an upload and a round of every job each six hours. Runs and pages are
//! scaled down with the records, so that ranges reach every stage.

use std::time::Duration;

use futures::TryStreamExt;
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::growth::{FOREVER, HOUR, append, create};
use super::*;
use crate::metadata::tests::checkpoint_of;
use crate::metadata::{Contents, TopicDeleted};

const ROUNDS_PER_DAY: i64 = 4;
const DAYS_PER_QUARTER: i64 = 91;

/// The largest values of a quarter, and its requests.
#[derive(Debug, Default)]
struct Quarter {
    unsealed_ranges: usize,
    unsealed_objects: usize,
    pages: usize,
    checkpoint_bytes: usize,
    stored_percent: u64,
    dead_hours: i64,
    requests: u64,
}

impl Quarter {
    async fn observe(&mut self, world: &World) {
        let image = world.metadata.image();
        let partitions = image.partitions_in_order();
        let unsealed = partitions.iter().map(|(_, _, segments)| segments.ranges().len()).sum();
        let live_bytes: u64 = partitions.iter().map(|(_, _, segments)| segments.size_bytes()).sum();
        let objects: Vec<_> = world.store.list(Some(&"segments".into())).try_collect().await.unwrap();
        let stored_bytes: u64 = objects.iter().map(|object| object.size).sum();
        let dead_ms = image.dead_bytes().since_ms.map_or(0, |since_ms| world.env.now_ms() - since_ms);
        self.unsealed_ranges = self.unsealed_ranges.max(unsealed);
        let segments = image.objects.values().filter(|object| object.contents != Contents::Index).count();
        self.unsealed_objects = self.unsealed_objects.max(segments);
        self.pages = self.pages.max(image.index_pages().len());
        self.checkpoint_bytes = self.checkpoint_bytes.max(checkpoint_of(&image).len());
        self.stored_percent = self.stored_percent.max(100 * stored_bytes / live_bytes);
        self.dead_hours = self.dead_hours.max(dead_ms / 3_600_000);
    }
}

/// A new producer aborts one transaction.
fn abort(world: &World, topic_id: Uuid, producer_id: i64) {
    let partition = world.partitions.get(topic_id, 0).unwrap();
    let mut builder = BatchBuilder::new(0).producer(producer_id, 0, 0).transactional();
    builder.append(world.env.now_ms(), None, Some(b"aborted"), &[]);
    partition.append(builder.build().unwrap(), Origin::Transaction { starts_at_zero: false }).unwrap();
    let producer = ProducerEpoch { id: producer_id, epoch: 0 };
    drop(
        partition.append_marker(Marker { producer, outcome: Outcome::Abort, coordinator_epoch: 0 }).unwrap(),
    );
}

/// Writes what a coordinator writes if a new group commits each day, and its offsets expire after a week.
fn replace_group(world: &World, topic_id: Uuid, day: i64) {
    let mut builder = BatchBuilder::new(0);
    builder.append(world.env.now_ms(), Some(&day.to_be_bytes()), Some(b"offset"), &[]);
    builder.append(world.env.now_ms(), Some(&(day - 7).to_be_bytes()), None, &[]);
    world.partitions.get(topic_id, 0).unwrap().append(builder.build().unwrap(), Origin::Coordinator).unwrap();
}

#[tokio::test(start_paused = true)]
#[allow(clippy::print_stderr)]
async fn metadata_and_requests_stay_level_and_the_store_follows_the_live_bytes() {
    let env = Env::seeded(1, NOW_MS);
    let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
    let scaled = |config: &mut StorageConfig| {
        config.merge_layers_max = StorageConfig::default().merge_layers_max;
        config.merge_run_bytes = 16_384;
        config.index_page_ranges_max = 64;
        config.compact_map_bytes_max = 4_096;
        config.tail_cache_bytes_max = 0;
        config.delete_grace = Duration::ZERO;
    };
    let mut world = World::on(store.clone(), env, &[FOREVER], scaled).await;
    world.stop_uploads().await;
    let week = create(&world, 100, 1, &[]).await;
    let quarter = create(&world, 101, 1, &[("retention.ms", "7776000000")]).await;
    let by_size = create(&world, 102, 1, &[FOREVER, ("retention.bytes", "400000")]).await;
    let compacted =
        create(&world, 103, 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "86400000")]).await;
    let mut temporary = create(&world, 1_000, 1, &[FOREVER]).await;
    let requests = || {
        let all = store.requests();
        all.puts + all.gets + all.lists + all.deletes
    };

    let value = "x".repeat(2_000);
    let mut quarters = Vec::new();
    for first_day in (0..4).map(|number| number * DAYS_PER_QUARTER) {
        let (mut observed, requests_before) = (Quarter::default(), requests());
        for day in first_day..first_day + DAYS_PER_QUARTER {
            abort(&world, quarter, day);
            replace_group(&world, compacted, day);
            for _ in 0..ROUNDS_PER_DAY {
                for topic_id in [TOPIC, week, quarter, by_size, compacted, temporary] {
                    append(&world, topic_id, 0, &[&value]);
                }
                append(&world, TOPIC, 1, &["quiet"]);
                world.upload().await;
                let maintenance = &world.partitions.maintenance;
                maintenance.retention().retain().await;
                maintenance.compactor().round(&[world.partitions.get(compacted, 0).unwrap()]).await;
                world.maintain().await;
                world.env.sleep(6 * HOUR).await;
            }
            observed.observe(&world).await;
            if day % 30 == 29 {
                world.metadata.propose(TopicDeleted { topic_id: temporary }.into()).await.unwrap();
                temporary = create(&world, 1_000 + day as u128, 1, &[FOREVER]).await;
                world.restart().await;
                world.stop_uploads().await;
            }
        }
        observed.requests = requests() - requests_before;
        quarters.push(observed);
        let records = read_all(&world.partitions.get(compacted, 0).unwrap(), 0).await.len();
        assert!(records <= 24, "{records} records for seven live groups");
    }

    eprintln!("{quarters:#?}");
    // Retention is level from the second quarter on. The topic without retention then doubles.
    let (second, last) = (&quarters[1], &quarters[3]);
    assert!(last.unsealed_ranges <= second.unsealed_ranges * 5 / 4);
    assert!(last.unsealed_objects <= second.unsealed_objects * 5 / 4);
    assert!(last.pages <= second.pages * 2);
    assert!(last.checkpoint_bytes <= second.checkpoint_bytes * 5 / 4);
    assert!(last.requests <= second.requests * 11 / 10);
    assert!(quarters.iter().all(|quarter| quarter.stored_percent <= 130 && quarter.dead_hours < 24));
    for index in 0..2 {
        let records = read_all(&world.partitions.get(TOPIC, index).unwrap(), 0).await;
        assert!(records.iter().map(|(offset, _)| *offset).eq(0..4 * DAYS_PER_QUARTER * ROUNDS_PER_DAY));
    }
    assert_eq!(world.audit().await.findings, []);
}
