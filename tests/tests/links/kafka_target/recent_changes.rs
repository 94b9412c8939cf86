//! The source's topic changes just before a command or a record, so that no periodic check has found the change.

use towpath_api::exit;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::create_partitions;

use super::configs::set;
use super::{Estate, FAMILY, TOPIC, assert_done, partition};

const NEVER_MS: u64 = 3_600_000;

async fn with_new_partition() -> Estate {
    let estate = Estate::checking_topics_every(NEVER_MS, &[]).await;
    produce(&estate.source.client, &partition(), 5).await.unwrap();
    estate.commit(5).await;
    estate.link().await;
    estate.assert_equal().await;
    create_partitions(&estate.source.client, TOPIC, 2).await.unwrap();
    produce(&estate.source.client, &TopicPartition::new(TOPIC, 1), 10).await.unwrap();
    estate
}

fn mirrored_end_of_new_partition(estate: &Estate) -> Option<i64> {
    let placed = estate.service.family(FAMILY).unwrap().link.mirror.partition(&TopicPartition::new(TOPIC, 1));
    Some(placed?.replicator.positions().mirrored_to(Side::Source))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_without_a_committed_offset_blocks_a_cutover() {
    let estate = with_new_partition().await;
    let operation = estate.move_group(MoveKind::Cutover).await;
    assert!(
        matches!(operation.exit_code, Some(exit::GATE_FAILED | exit::GATE_INCONCLUSIVE)),
        "{operation:#?}"
    );
    assert!(format!("{operation:?}").contains("views-1"), "{operation:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_includes_a_new_partition() {
    let estate = with_new_partition().await;
    estate.assert_equal().await;
    assert_eq!(mirrored_end_of_new_partition(&estate), Some(10));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_cutover_drains_a_new_partition() {
    let estate = with_new_partition().await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    assert_eq!(mirrored_end_of_new_partition(&estate), Some(10));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_needs_a_raised_size_limit_is_mirrored() {
    let estate = Estate::checking_topics_every(NEVER_MS, &[("max.message.bytes", "62")]).await;
    estate.link().await;
    estate.service.family(FAMILY).unwrap().link.follow.sync_topics().await.unwrap();
    set(&estate.source, "max.message.bytes", "100000").await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.mirrored(Side::Source, 1).await;
    estate.assert_equal().await;
    estate.stop().await;
}
