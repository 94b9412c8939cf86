//! The batches that the link produces: their sequence numbers and their sizes.

use towpath_linker::maps::{Author, Copying};
use towpath_plans::Side;
use towpath_tests::mirroring::{RawLog, produce};

use super::proxy::Cluster;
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
    let pairing = estate.replicator().pairing().unwrap().clone();
    pairing.lock().set_author(Side::Target, old);
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.mirrored(Side::Source, 11).await;
    assert_eq!(last_author(&estate.target).await, renewed);

    // Direct writes are copied under a producer id of their own.
    produce(&estate.target.client, &partition(), 10).await.unwrap();
    estate.service.family(FAMILY).unwrap().link.mirror.look_at_tails().await.unwrap();
    pairing.lock().begin_copy(Side::Target, Copying { to: 11, lands_from: 11 }, old);
    pairing.lock().end_copy(Side::Target, 11, 0..0);
    copy_direct_writes(&estate).await;
    assert_eq!(last_author(&estate.source).await, renewed);
    estate.stop().await;
}
