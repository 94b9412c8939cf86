//! The batches that the link produces: their sequence numbers and their sizes.

use bytes::Bytes;
use towpath_env::Env;
use towpath_linker_mirror::maps::{Author, Copying};
use towpath_plans::Side;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::{RawLog, produce};
use towpath_wire::batch::{BatchBuilder, Codec};

use super::{Estate, FAMILY, assert_done, partition, request};

/// Producer id, epoch and first sequence number of the last batch.
async fn last_author(cluster: &Cluster) -> Author {
    let last = RawLog::read(&cluster.client, &partition()).await.unwrap().views().last().unwrap();
    Author { id: last.producer_id(), epoch: last.producer_epoch(), sequence: last.base_sequence() }
}

async fn copy_direct_writes(estate: &Estate) {
    assert_done(&estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_starts_a_new_epoch_before_its_sequence_numbers_wrap() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.link().await;
    estate.mirrored(Side::Source, 1).await;
    let old = Author { id: 77, epoch: 4, sequence: i32::MAX - 3 };
    let renewed = Author { epoch: 5, sequence: 0, ..old };
    let mapping = estate.replicator().mapping().unwrap().clone();
    mapping.lock().set_author(Side::Target, old);
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.mirrored(Side::Source, 11).await;
    assert_eq!(last_author(&estate.target).await, renewed);

    // Direct writes are copied under a producer id of their own.
    produce(&estate.target.client, &partition(), 10).await.unwrap();
    estate.service.family(FAMILY).unwrap().link.mirror.check_tails().await.unwrap();
    mapping.lock().begin_copy(Side::Target, Copying { to: 11, lands_from: 11 }, old);
    mapping.lock().end_copy(Side::Target, 11, 0..0);
    copy_direct_writes(&estate).await;
    assert_eq!(last_author(&estate.source).await, renewed);
    estate.stop().await;
}

/// Records of 10 kB each, which compress to almost nothing.
pub(super) fn compressible(records: std::ops::Range<u8>) -> BatchBuilder {
    let mut batch = BatchBuilder::new(0).codec(Codec::Zstd);
    for number in records {
        batch.append(Env::real().now_ms(), None, Some(&[number; 10_000]), &[]);
    }
    batch
}

async fn values(cluster: &Cluster) -> Vec<Bytes> {
    let log = RawLog::read(&cluster.client, &partition()).await.unwrap();
    let records = log.views().flat_map(|batch| batch.records(1 << 20).unwrap());
    records.map(|record| record.unwrap().value.unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_too_large_after_recompression_is_split() {
    let estate = Estate::start(&[]).await;
    estate.source.produce(compressible(0..60)).await;
    estate.source.produce(compressible(60..100)).await;
    estate.target.rules.lock().uncompressed_bytes_max = Some(100_000);
    estate.link().await;
    estate.mirrored(Side::Source, 100).await;
    estate.assert_equal().await;

    // The same for direct writes, in the other direction.
    estate.target.rules.lock().uncompressed_bytes_max = None;
    estate.target.produce(compressible(100..150)).await;
    estate.source.rules.lock().uncompressed_bytes_max = Some(100_000);
    copy_direct_writes(&estate).await;
    let expected: Vec<Bytes> = (0..150).map(|number| vec![number; 10_000].into()).collect();
    assert!(values(&estate.source).await == expected && values(&estate.target).await == expected);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_too_large_after_recompression_halts_with_its_uncompressed_size() {
    let estate = Estate::start(&[]).await;
    estate.source.produce(compressible(0..4)).await;
    estate.target.rules.lock().uncompressed_bytes_max = Some(5_000);
    estate.link().await;
    let halt = estate.halted().await;
    assert!(halt.contains("raise max.message.bytes") && halt.contains("to 10097 or more"), "{halt}");
    estate.target.rules.lock().uncompressed_bytes_max = Some(10_097);
    assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Source, 4).await;
    estate.stop().await;
}
