//! A quota must not make the link send old records twice, because Kafka may have expired their producer's state.

use std::time::Duration;

use towpath_plans::Side;
use towpath_tests::{wait, workers};
use towpath_wire::batch::{BatchBuilder, Codec};
use towpath_wire::client::ThrottleLog;

use super::{Estate, FAMILY, LIMIT, assert_done, request};

const YEAR_2010_MS: i64 = 1_291_191_960_000;
/// Longer than a worker's lease.
const MUTE_MS: i32 = 8_000;

/// Each batch has one record, and another codec than the previous one, so that the link merges none.
async fn estate_with_old_batches(count: usize) -> Estate {
    let estate = Estate::start(&[("retention.ms", "-1")]).await;
    for codec in [Codec::Zstd, Codec::Lz4].into_iter().cycle().take(count) {
        let mut batch = BatchBuilder::new(0).codec(codec);
        batch.append(YEAR_2010_MS, None, Some(b"order"), &[]);
        estate.source.produce(batch).await;
    }
    estate
}

/// The target throttles the second of three batches, and the link abandons the third in the target's socket.
async fn assert_each_batch_is_sent_once(estate: Estate, writers_log: ThrottleLog) {
    let rules = estate.target.rules.clone();
    rules.lock().muted_produce = Some(2);
    rules.lock().produce_throttle_ms = MUTE_MS;
    estate.link().await;
    wait::until("the throttle", LIMIT, async || Ok(writers_log.latest().pop())).await.unwrap();
    assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);

    estate.mirrored(Side::Source, 3).await;
    assert!(rules.lock().has_unmuted, "the link has repeated the batch that waits in the socket");
    assert_eq!(rules.lock().produced_sequences, [0, 1, 2]);
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_on_a_muted_connection_is_not_repeated() {
    let estate = estate_with_old_batches(3).await;
    let log = estate.service.config().client("cluster").unwrap().throttle_log.unwrap();
    assert_each_batch_is_sent_once(estate, log).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_on_a_muted_connection_of_a_worker_is_not_repeated() {
    let estate = estate_with_old_batches(3).await;
    let spec = workers::spec(&estate.service, "throttled").unwrap();
    let log = spec.clusters["cluster"].throttle_log.clone().unwrap();
    workers::attach(&estate.service, spec).await.unwrap();
    assert_each_batch_is_sent_once(estate, log).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn under_a_quota_no_request_is_sent_behind_another() {
    let estate = estate_with_old_batches(10).await;
    estate.target.rules.lock().produce_throttle_ms = 1;
    estate.target.rules.lock().produce_delay = Duration::from_millis(20);
    estate.link().await;
    estate.mirrored(Side::Source, 10).await;
    assert_eq!(estate.target.rules.lock().pipelined_produces, 0);
    estate.stop().await;
}
