//! The metadata log under the uploads and merges of many busy brokers.
//!
//! Records and all limits on their bytes are 1,000 times smaller than they are counted, so the brokers send
//! the same requests at the same times as with the real volume. Processors and bandwidth are unlimited.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::messages::produce_request::PartitionProduceData;
use towpath_wire::batch::BatchBuilder;

use super::client::produce_request;
use super::world::{World, ms};
use crate::partition::tests::NOW_MS;

const SCALE: usize = 1_000;
/// With this many partitions on a broker, its segments are merged.
const PARTITIONS: usize = 16;
const BYTES_PER_SECOND: usize = 100_000_000;
const ROUNDS_PER_SECOND: usize = 10;

fn cluster(brokers: i32) -> World {
    let mut world = World::new(1);
    let storage = &mut world.config.storage;
    for limit in [
        &mut storage.segment_bytes,
        &mut storage.unuploaded_bytes_max,
        &mut storage.wal_group_bytes_max,
        &mut storage.wal_queue_bytes_max,
        &mut storage.tail_cache_bytes_max,
        &mut storage.merge_bytes_max,
        &mut storage.merge_run_bytes,
    ] {
        *limit /= SCALE;
    }
    world.config.cluster.as_mut().unwrap().balance = false;
    world.start_all(1..=brokers);
    world.run(async move |mut client| client.create_topic("events", brokers * PARTITIONS as i32, &[]).await);
    world
}

/// Offers each running broker one round of its load, and counts the bytes that are acknowledged without a
/// throttle.
fn offer(world: &mut World, accepted: &Arc<AtomicUsize>) {
    const BATCH_BYTES: usize = BYTES_PER_SECOND / ROUNDS_PER_SECOND / PARTITIONS;
    let mut batch = BatchBuilder::new(0);
    // The headers of the batch and of its record take 70 bytes.
    batch.append(NOW_MS, None, Some(&[0; BATCH_BYTES / SCALE - 70]), &[]);
    let (batch, image) = (batch.build().unwrap().freeze(), world.image());
    assert_eq!(batch.len() * SCALE, BATCH_BYTES);
    for &node_id in world.processes.keys() {
        let data =
            |(_, index)| PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
        let (mut request, accepted) =
            (produce_request("events", 0, BatchBuilder::new(0), 0), accepted.clone());
        request.topic_data[0].partition_data = image.owned_by(node_id).map(data).collect();
        world.spawn(async move |mut client| {
            if let Some(response) =
                client.send(node_id, 10, &request).await.filter(|response| response.throttle_time_ms == 0)
            {
                let written =
                    response.responses[0].partition_responses.iter().filter(|one| one.error_code == 0);
                accepted.fetch_add(written.count() * BATCH_BYTES, Ordering::Relaxed);
            }
        });
    }
    world.run_for(ms(1_000 / ROUNDS_PER_SECOND as u64));
}

#[allow(clippy::print_stderr)]
fn sustains(brokers: i32, seconds: usize) {
    let (mut world, accepted) = (cluster(brokers), Arc::default());
    let (first, mut backlog_max) = (world.image().version, 0);
    for _ in 0..seconds * ROUNDS_PER_SECOND {
        offer(&mut world, &accepted);
        let backlogs =
            (1..=brokers).map(|node_id| world.broker(node_id).partitions.shared.unuploaded_bytes());
        backlog_max = backlogs.fold(backlog_max, usize::max);
    }
    let image = world.image();
    let (commits, slots) = (image.objects.len(), (image.version - first) as usize);
    (0..5).for_each(|_| offer(&mut world, &Arc::default()));
    let rate = accepted.load(Ordering::Relaxed) / seconds;
    eprintln!(
        "{brokers} brokers for {seconds} s: {} MB/s, {commits} commits in {slots} slots, largest backlog {} MB",
        rate / 1_000_000,
        backlog_max * SCALE / 1_000_000
    );
    assert_eq!(rate, brokers as usize * BYTES_PER_SECOND);
    assert!(slots <= 7 * seconds && image.objects.values().any(|object| object.generation > 0));

    // The commits leave room for other entries, even if the broker that batches them dies.
    let killed_at = world.now;
    world.kill(1);
    while world.image().owned_by(1).next().is_some() {
        assert!(world.now - killed_at < ms(5_000), "the takeover is starved");
        offer(&mut world, &Arc::default());
    }
    eprintln!("takeover of the controller: {:?}", world.now - killed_at);
}

#[test]
fn the_commits_of_busy_brokers_share_slots() {
    sustains(5, 4);
}

#[test]
#[ignore = "takes minutes; TOWPATH_SCALE=BROKERSxSECONDS selects another size"]
fn thirty_brokers_sustain_3_gb_per_second() {
    let size = std::env::var("TOWPATH_SCALE").unwrap_or_else(|_| "30x15".to_owned());
    let (brokers, seconds) = size.split_once('x').unwrap();
    sustains(brokers.parse().unwrap(), seconds.parse().unwrap());
}

#[test]
#[ignore = "takes a minute"]
#[allow(clippy::print_stderr)]
fn thirty_brokers_that_race_for_slots_throttle_their_producers() {
    let (mut world, accepted) = (cluster(30), Arc::new(AtomicUsize::new(0)));
    world.network.rejects_commits.store(true, Ordering::Relaxed);
    // The backlogs fill before the two seconds that count.
    for (seconds, counter) in [(4, &Arc::default()), (2, &accepted), (1, &Arc::default())] {
        (0..seconds * ROUNDS_PER_SECOND).for_each(|_| offer(&mut world, counter));
    }
    let rate = accepted.load(Ordering::Relaxed) / 2;
    eprintln!("without batches: {} MB/s", rate / 1_000_000);
    assert!(rate > 0 && rate < 30 * BYTES_PER_SECOND * 3 / 4);
}
