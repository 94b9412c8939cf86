//! Tests that large entries, checkpoints and listings meet no fixed limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use towpath_env::Env;

use crate::SharedLog;
use crate::fault::{Faults, FaultyStore};

/// A log in a store that is 20 ms away, and transfers 4 MB/s on each connection.
async fn distant_log() -> (Env, SharedLog) {
    let env = Env::seeded(1, 0);
    let faults =
        Faults { round_trip: Duration::from_millis(20), bytes_per_second: 4_000_000, ..Faults::NONE };
    let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults);
    (env.clone(), SharedLog::open(store, "log", env).await.unwrap())
}

fn megabytes(count: usize) -> Bytes {
    (0..250).collect::<Vec<u8>>().repeat(count * 4_000).into()
}

#[tokio::test(start_paused = true)]
async fn a_large_checkpoint_is_written_and_is_read_in_parallel() {
    for (size, seconds_max) in [(301, 6), (60, 2)] {
        let (env, log) = distant_log().await;
        log.checkpoint(0, megabytes(size)).await.unwrap();
        let began = env.elapsed();
        let (_, body) = log.latest_checkpoint().await.unwrap().unwrap();
        let took = env.elapsed() - began;
        assert_eq!(body.len(), size * 1_000_000);
        assert!(took < Duration::from_secs(seconds_max), "{size} MB: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_entry_is_appended_and_read() {
    let (_, log) = distant_log().await;
    log.append(megabytes(50)).await.unwrap();
    assert!(log.read_from(0).await.unwrap() == [(0, megabytes(50))]);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_is_replaced_between_its_parts_is_read_again() {
    let (env, log) = distant_log().await;
    log.checkpoint(0, megabytes(40)).await.unwrap();
    let replacement = Bytes::from(vec![7; 40_000_000]);
    let read = async {
        // The put takes effect after ten seconds, while the first parts are in transit.
        env.sleep(Duration::from_millis(9_700)).await;
        log.latest_checkpoint().await.unwrap()
    };
    let (written, read) = tokio::join!(log.checkpoint(0, replacement.clone()), read);
    assert!(written.is_ok() && read == Some((0, replacement)));
}

#[tokio::test(start_paused = true)]
async fn a_listing_may_take_longer_than_one_request() {
    let wait = Duration::from_secs(1);
    let config = ThrottleConfig {
        wait_list_per_entry: wait,
        wait_list_with_delimiter_per_entry: wait,
        ..ThrottleConfig::default()
    };
    let store = Arc::new(ThrottledStore::new(InMemory::new(), config));
    let log = SharedLog::open(store, "log", Env::seeded(1, 0)).await.unwrap();
    for _ in 0..100 {
        log.append(Bytes::new()).await.unwrap();
    }
    log.check_no_hole(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn slots_as_large_as_a_checkpoint_of_60_mb_are_read_within_two_seconds() {
    let (env, log) = distant_log().await;
    for _ in 0..300 {
        log.append(vec![0; 200_000].into()).await.unwrap();
    }
    let began = env.elapsed();
    let reader = SharedLog::open(log.inner.store.clone(), "log", env.clone()).await.unwrap();
    let mut next = 0;
    while next < 300 {
        next += reader.read_from(next).await.unwrap().len() as u64;
    }
    assert!(env.elapsed() - began < Duration::from_secs(2));
}
