//! Batches of faulty clients: those that arrive now, and those that an earlier version has stored.

use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_wire::batch::{Codec, HEADER_BYTES, compress, patch_create_time};

use super::*;
use crate::audit::FindingKind;
use crate::metadata::tests::create_released_store;

const DAY: Duration = Duration::from_secs(86_400);
const DAY_MS: i64 = DAY.as_millis() as i64;
const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// The store stays in the released format until [`World::maintain`] runs.
async fn world(is_released: bool) -> World {
    let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, NOW_MS));
    if is_released {
        create_released_store(store.clone(), &env).await;
    }
    let world = World::on(store, env, &[], |_| {}).await;
    world.stop_uploads().await;
    world
}

fn dated(timestamp_ms: i64) -> BytesMut {
    let mut builder = BatchBuilder::new(0);
    builder.append(timestamp_ms, Some(b"key"), Some(b"value"), &[]);
    builder.build().unwrap()
}

fn from_old_sarama(timestamp_ms: i64) -> BytesMut {
    let mut records = dated(timestamp_ms);
    patch_create_time(&mut records, -1);
    records
}

/// A batch with a right length and checksum, whose header announces two records.
fn two_records(codec: Codec, data: &[u8]) -> BytesMut {
    let mut records = batch(&["a", "b"]);
    records.truncate(HEADER_BYTES);
    records.extend_from_slice(data);
    let length = records.len() as u32 - 12;
    records[8..12].copy_from_slice(&length.to_be_bytes());
    records[22] = codec as u8;
    patch_create_time(&mut records, NOW_MS);
    records
}

fn encoded(codec: Codec, values: &[&str]) -> Vec<u8> {
    compress(codec, &batch(values)[HEADER_BYTES..]).unwrap()
}

/// A coordinator's records are not decoded, so [`Origin::Coordinator`] stores a batch as version 0.5 did.
async fn upload(world: &World, origin: Origin, batches: impl IntoIterator<Item = BytesMut>) {
    for records in batches {
        world.partition().append(records, origin).unwrap().durable.await.unwrap();
    }
    world.upload().await;
}

async fn log_start_after(world: &World, days: u32) -> i64 {
    tokio::time::advance(DAY * days).await;
    world.partitions.maintenance.retention().retain().await;
    world.partition().offsets().log_start
}

#[tokio::test]
async fn an_unfinished_stream_or_a_wrong_record_count_is_rejected_without_a_retry() {
    let world = World::new(&[]).await;
    for codec in CODECS {
        let whole = encoded(codec, &["a", "b"]);
        for data in
            [&whole[..whole.len() - 4], &[], &encoded(codec, &["a"]), &encoded(codec, &["a", "b", "c"])]
        {
            let error = world.partition().append(two_records(codec, data), Origin::Client).unwrap_err();
            assert_eq!(error.code(), ResponseError::InvalidRecord.code(), "{codec:?}: {error}");
        }
    }
    assert_eq!(world.partition().offsets().log_end, 0);
}

#[tokio::test]
async fn repeated_offsets_are_renumbered_and_the_other_batches_of_the_request_stay_unchanged() {
    for codec in CODECS {
        let world = World::new(&[]).await;
        let good = two_records(codec, &encoded(codec, &["a", "b"]));
        let repeated = [encoded(Codec::None, &["c"]), encoded(Codec::None, &["d"])].concat();
        let faulty = two_records(codec, &compress(codec, &repeated).unwrap());
        upload(&world, Origin::Client, [BytesMut::from(&[&good[..], &faulty, &good].concat()[..])]).await;
        let expected = Vec::from_iter((0..).zip("abcdab".chars().map(String::from)));
        assert_eq!(read_all(&world.partition(), 0).await, expected);
        let read = world.partition().read(4, ALL, Isolation::ReadUncommitted).await.unwrap();
        assert!(read.batches.concat().ends_with(&good[16..]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_max_timestamp_is_repaired() {
    let world = world(false).await;
    upload(&world, Origin::Client, [from_old_sarama(NOW_MS), dated(NOW_MS - 8 * DAY_MS)]).await;
    assert_eq!(world.partition().offset_for_time(NOW_MS).await.unwrap().map(|it| it.offset), Some(0));
    assert_eq!(log_start_after(&world, 6).await, 0);
    assert_eq!(log_start_after(&world, 2).await, 2);
}

#[tokio::test(start_paused = true)]
async fn records_without_a_timestamp_expire_by_their_upload_also_after_a_merge() {
    let world = world(false).await;
    for timestamp_ms in [-1, -1, -1, -1, NOW_MS - 8 * DAY_MS] {
        upload(&world, Origin::Client, [dated(timestamp_ms)]).await;
    }
    assert_eq!(log_start_after(&world, 3).await, 0);
    world.merge().await;
    assert!(world.partition().segments().ranges().len() < 5);
    assert_eq!(log_start_after(&world, 3).await, 0);
    assert_eq!(log_start_after(&world, 2).await, 5);
}

#[tokio::test(start_paused = true)]
async fn stored_records_with_a_wrong_max_timestamp_expire_by_their_own_timestamps() {
    let world = world(true).await;
    let mut understated = dated(NOW_MS - 2 * DAY_MS);
    patch_create_time(&mut understated, NOW_MS - 8 * DAY_MS);
    upload(&world, Origin::Coordinator, [dated(NOW_MS - 8 * DAY_MS)]).await;
    upload(&world, Origin::Coordinator, [understated]).await;
    assert_eq!(log_start_after(&world, 0).await, 1);
    world.maintain().await;
    assert!(world.metadata.image().unvalidated_until_ms().is_some_and(|ms| ms < NOW_MS + DAY_MS));
    assert_eq!(log_start_after(&world, 4).await, 1);
    assert_eq!(log_start_after(&world, 2).await, 2);
}

#[tokio::test(start_paused = true)]
async fn the_audit_names_stored_batches_that_cannot_be_decoded() {
    let world = world(true).await;
    let unflushed = two_records(Codec::Gzip, &encoded(Codec::Gzip, &["a", "b"])[..12]);
    let miscounted = two_records(Codec::None, &encoded(Codec::None, &["a", "b", "c"]));
    upload(&world, Origin::Coordinator, [unflushed, batch(&["good"]), miscounted]).await;
    let mut found = Vec::from_iter(world.audit().await.findings.iter().map(|it| (it.kind, it.offsets)));
    found.sort();
    assert_eq!(found, [(0, 1), (3, 4)].map(|offsets| (FindingKind::Undecodable, Some(offsets))));
}
