//! Workers produce to a Kafka target and back to the source.

use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::workers::scale_to;

use super::batches::compressible;
use super::identical::{
    IDENTICAL, TRANSLATED, assert_identical, compacted, link, starting_at, transactions, values,
};
use super::proof::differences_of_copy;
use super::{Estate, FAMILY, TOPIC, assert_done, partition, request};
use crate::workers::{
    assert_workers_find_one_difference, assert_workers_share_the_bandwidth, assert_written_by_workers,
    record_bytes,
};

async fn with_workers(estate: Estate) -> Estate {
    scale_to(&estate.service, 2).await.unwrap();
    estate
}

/// The target has exactly the source's committed records, in their order, and workers have written them.
async fn assert_mirrored_by_workers(estate: &Estate, records: usize) {
    estate.mirrored(Side::Source, ends(&estate.source.client, TOPIC).await.unwrap()[0]).await;
    let copies = values(&estate.target, false).await;
    assert_eq!(copies.len(), records);
    assert!(values(&estate.source, true).await.values().eq(copies.values()));
    estate.assert_equal().await;
    assert_written_by_workers(&estate.service, record_bytes(&estate.target.client, TOPIC).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_copy_only_committed_records() {
    let estate = with_workers(Estate::start(&[]).await).await;
    transactions(&estate.source).await;
    estate.link().await;
    transactions(&estate.source).await;
    assert_mirrored_by_workers(&estate, 6).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_close_compacted_gaps_unless_offsets_must_be_identical() {
    for (keys, offsets) in [(TRANSLATED, [0, 1, 2, 3]), (IDENTICAL, [0, 3, 4, 9])] {
        let estate = with_workers(compacted(&[0, 3, 4, 9]).await).await;
        link(&estate, keys).await;
        assert_mirrored_by_workers(&estate, 4).await;
        assert_eq!(Vec::from_iter(values(&estate.target, true).await.into_keys()), offsets);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_split_a_batch_that_is_too_large() {
    let estate = with_workers(Estate::start(&[]).await).await;
    estate.source.produce(compressible(0..60)).await;
    estate.source.produce(compressible(60..100)).await;
    estate.target.rules.lock().uncompressed_bytes_max = Some(100_000);
    estate.link().await;
    assert_mirrored_by_workers(&estate, 100).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_keep_offsets_identical_after_filling_and_padding() {
    for denies_markers in [true, false] {
        let estate = with_workers(starting_at(305, &[]).await).await;
        estate.target.rules.lock().denies_markers = denies_markers;
        transactions(&estate.source).await;
        link(&estate, IDENTICAL).await;
        assert_identical(&estate, 305..355).await;
        assert_mirrored_by_workers(&estate, 8).await;
        estate.stop().await;
    }
}

/// Each side has one record.
async fn after_producer_cutover() -> Estate {
    let estate = with_workers(Estate::start(&[]).await).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    assert_done(&estate.try_link_groups(&[]).await);
    estate.mirrored(Side::Source, 1).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_write_committed_records_back() {
    let estate = after_producer_cutover().await;
    transactions(&estate.target).await;
    let first = produce(&estate.target.client, &partition(), 100).await.unwrap();
    estate.mirrored(Side::Target, first + 100).await;
    let copies = values(&estate.source, false).await;
    assert!(values(&estate.target, true).await.values().eq(copies.values()));
    estate.assert_equal().await;
    assert_written_by_workers(&estate.service, record_bytes(&estate.source.client, TOPIC).await).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_copy_each_direct_write_once() {
    let estate = after_producer_cutover().await;
    for records in [100, 200, 300] {
        produce(&estate.source.client, &partition(), records).await.unwrap();
        assert_done(&estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await);
    }
    // The write-back must have passed the copies, and must not have returned them to the source.
    estate.mirrored(Side::Target, 601).await;
    assert_mirrored_by_workers(&estate, 601).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_find_an_altered_copy() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.link().await;
    estate.assert_equal().await;
    differences_of_copy(&estate, &[("a", "1"), ("b", "2")], &[("a", "1"), ("b", "x")]).await;
    let estate = with_workers(estate).await;
    assert_workers_find_one_difference(&estate.service).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bandwidth_of_the_plan_limits_the_sum_of_all_workers() {
    let estate = Estate::start(&[]).await;
    assert_workers_share_the_bandwidth(
        &estate.service,
        "cluster",
        &estate.source.client,
        &estate.target.client,
    )
    .await;
    estate.stop().await;
}
