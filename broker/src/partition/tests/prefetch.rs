//! Prefetching for consumers that catch up from a remote store.

use std::time::Duration;

use towpath_shared_log::fault::{Faults, FaultyStore};

use super::*;

const MIB: usize = 1 << 20;
const ROUND_TRIP: Duration = Duration::from_millis(20);
const FETCH: ReadLimits = ReadLimits { bytes_max: MIB / 4, at_least_one: true };
const RECORDS: i64 = 160;

/// A restarted broker with eight segments of two chunks each, in a store that is 20 ms away.
async fn far_behind(prefetch_bytes_max: usize) -> (World, Arc<FaultyStore>) {
    let env = Env::real();
    let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
    let mut world = World::on(store.clone(), env, &[], |config| {
        (config.tail_cache_bytes_max, config.read_ahead_bytes) = (0, MIB);
        config.prefetch_bytes_max = prefetch_bytes_max;
    })
    .await;
    for number in 0..RECORDS {
        let value = format!("{number:03}{}", "x".repeat(100_000));
        world.partition().append(batch(&[&value]), Origin::Client).unwrap().durable.await.unwrap();
        if number % 20 == 19 {
            world.upload().await;
        }
    }
    world.restart().await;
    world.stop_uploads().await;
    store.set_faults(Faults { round_trip: ROUND_TRIP, ..Faults::NONE });
    tokio::time::pause();
    (world, store)
}

/// Fetches from `next` until `end` is reached, and checks each record. Returns the offset after the last one.
async fn consume(world: &World, mut next: i64, end: i64) -> i64 {
    while next < end {
        let read = world.partition().fetch(next, FETCH, Isolation::ReadUncommitted).await.unwrap();
        assert!(prefetched_bytes(world) <= world.config.prefetch_bytes_max);
        for (offset, value) in contents(&read.batches) {
            assert_eq!((offset, value[..3].parse().unwrap()), (next, next));
            next += 1;
        }
    }
    next
}

fn prefetched_bytes(world: &World) -> usize {
    world.partitions.shared.metrics.prefetched_bytes.get() as usize
}

#[tokio::test]
async fn a_sequential_consumer_waits_for_few_round_trips_and_causes_no_additional_request() {
    let mut results = Vec::new();
    for prefetch_bytes_max in [0, 3 * MIB, 64 * MIB] {
        let (world, store) = far_behind(prefetch_bytes_max).await;
        let (began, before) = (tokio::time::Instant::now(), store.requests().gets);
        consume(&world, 0, RECORDS).await;
        results.push((began.elapsed(), store.requests().gets - before));
        assert_eq!(prefetched_bytes(&world), 0, "everything that was prefetched was read");
        tokio::time::resume();
    }
    let [without, small, default] = results[..] else { unreachable!() };
    // The exact time depends on which of the random object IDs share an index lock.
    assert!(without.0 >= 24 * ROUND_TRIP && default.0 < without.0 / 2, "{results:?}");
    assert!(default.1 <= without.1 && small.1 <= without.1, "{results:?}");
}

#[tokio::test]
async fn a_single_read_prefetches_nothing() {
    let (world, store) = far_behind(64 * MIB).await;
    let before = store.requests().gets;
    consume(&world, 0, 1).await;
    world.env.sleep(10 * ROUND_TRIP).await;
    assert_eq!(store.requests().gets - before, 2, "the index and one chunk");
}

#[tokio::test]
async fn a_prefetch_that_failed_is_not_the_consumers_error() {
    let (world, store) = far_behind(3 * MIB).await;
    let next = consume(&world, 0, 1).await;
    store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    let next = consume(&world, next, next + 1).await;
    world.env.sleep(Duration::from_secs(15)).await;
    assert!(prefetched_bytes(&world) > 0);
    store.set_faults(Faults::NONE);
    consume(&world, next, RECORDS).await;
}

#[tokio::test]
async fn a_slow_consumer_keeps_its_chunks_and_a_stopped_one_loses_them() {
    let (world, store) = far_behind(64 * MIB).await;
    let (before, mut next) = (store.requests().gets, 0);
    while next < RECORDS / 4 {
        next = consume(&world, next, next + 1).await;
        world.env.sleep(Duration::from_secs(10)).await;
    }
    assert!(store.requests().gets - before <= 24, "eight indexes and sixteen chunks, once each");
    assert!(prefetched_bytes(&world) > 0);
    world.env.sleep(Duration::from_secs(30)).await;
    world.partitions.shared.segments.expire_prefetches();
    assert_eq!(prefetched_bytes(&world), 0);
}
