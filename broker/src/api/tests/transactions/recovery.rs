//! Transactions across crashes, uploads, merging, compaction and retention.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest};

use super::client::{read_committed, text};
use super::*;
use crate::broker::tests::distant::ROUND_TRIP;
use crate::maintenance::merge::{Merged, Rules};
use crate::partition::Origin;
use crate::partition::tests::{self as storage, World};

/// Each WAL record is a slot of its own, and takes one round trip.
const ONE_RECORD_AT_A_TIME: &str = "wal_group_bytes_max: 1, wal_puts_inflight_max: 1";

#[tokio::test(start_paused = true)]
async fn a_crash_after_any_record_of_a_commit_leaves_all_of_the_transaction_or_none() {
    for is_v2 in PROTOCOLS {
        let mut outcomes = BTreeSet::new();
        // The decision, four markers and the completion.
        for records in 0..=7 {
            let mut cluster = Cluster::with("", ONE_RECORD_AT_A_TIME).await;
            let mut producer = cluster.producer("payments", is_v2).await;
            producer.send(&[0, 1, 2], "value").await.unwrap();
            producer.send_offset(5).await.unwrap();
            let acknowledged = match records {
                0 => false,
                _ => tokio::time::timeout(ROUND_TRIP * records - ROUND_TRIP / 2, producer.clone().commit())
                    .await
                    .is_ok(),
            };
            cluster.crash_and_restart().await;
            producer.reconnect(&cluster.shared);
            let mut visible = vec![producer.fetch_offset(false).await == Ok(5), cluster.is_stable()];
            for index in 0..3 {
                visible.push(cluster.committed(index).await == ["value"]);
            }
            assert!(visible == [true; 5] || visible == [false; 5] && !acknowledged, "{records}: {visible:?}");
            outcomes.insert((visible[0], acknowledged));
            // The producer retries, whether or not its first request took effect.
            producer.commit().await.unwrap();
            producer.send(&[0], "next").await.unwrap();
            producer.commit().await.unwrap();
            assert_eq!(cluster.committed(0).await, ["value", "next"]);
        }
        assert_eq!(outcomes.len(), 3, "{outcomes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_epoch_bump_can_be_retried_after_a_crash() {
    let mut cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", false).await;
    let mut unaware = producer.clone();
    producer.init().await.unwrap();
    cluster.crash_and_restart().await;
    unaware.reconnect(&cluster.shared);
    unaware.init().await.unwrap();
    assert_eq!(unaware.current, producer.current);
}

#[tokio::test(start_paused = true)]
async fn a_commit_whose_outcome_is_unknown_gets_a_retriable_error() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", true).await;
    producer.send(&[0], "value").await.unwrap();
    cluster.store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    for _ in 0..2 {
        let error = producer.commit().await.unwrap_err();
        assert!(error.is_retriable(), "{error:?}");
    }
    cluster.store.set_faults(Faults::NONE);
    cluster.pass(Duration::from_secs(20)).await;
    producer.commit().await.unwrap();
    assert_eq!(cluster.committed(0).await, ["value"]);
}

#[tokio::test(start_paused = true)]
async fn outcomes_and_open_transactions_survive_upload_merging_compaction_and_a_crash() {
    let mut cluster = Cluster::with("", "compact_dirty_bytes_min: 0, tail_cache_bytes_max: 0").await;
    cluster.create("table", &[("cleanup.policy", "compact")]).await;
    let mut producer = cluster.producer("payments", true).await;
    let maintenance = cluster.shared.partitions.maintenance.clone();
    for round in 0..=8 {
        for topic in [TOPIC, "table"] {
            let mut sender = Producer { topic, ..producer.clone() };
            sender.send(&[0], &format!("key={round}")).await.unwrap();
        }
        producer.send_offset(round).await.unwrap();
        // Each transaction spans two segments.
        maintenance.uploader().upload_once().await;
        match round {
            8 => {}
            _ if round % 2 == 0 => producer.commit().await.unwrap(),
            _ => producer.abort().await.unwrap(),
        }
    }
    let mut merger = maintenance.merger(Rules {
        layers_max: 2,
        bytes_max: 1 << 20,
        run_bytes: 1 << 19,
        generations_max: 2,
    });
    while merger.merge_once().await != Merged::Nothing {}
    maintenance.compactor().round(&cluster.shared.partitions.registry.all()).await;
    for _ in 0..2 {
        assert_eq!(cluster.committed(0).await, ["key=0", "key=2", "key=4", "key=6"]);
        assert_eq!(read_committed(&cluster.shared, "table", 0).await, ["key=6"]);
        assert_eq!(producer.fetch_offset(false).await, Ok(6));
        cluster.crash_and_restart().await;
        producer.reconnect(&cluster.shared);
    }
    producer.commit().await.unwrap();
    assert_eq!(read_committed(&cluster.shared, "table", 0).await, ["key=6", "key=8"]);
    assert_eq!(producer.fetch_offset(true).await, Ok(8));
    let image = cluster.shared.metadata.image();
    let offsets = image.topic(crate::group::OFFSETS_TOPIC).unwrap();
    assert!(offsets.partitions[0].compacted_to > 0);
}

#[tokio::test(start_paused = true)]
async fn deleted_records_of_an_open_transaction_do_not_expose_the_rest() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", true).await;
    producer.send(&[0], "deleted").await.unwrap();
    producer.send(&[0], "aborted").await.unwrap();
    let topic_id = cluster.shared.metadata.image().topic(TOPIC).unwrap().id;
    let partition = cluster.shared.partitions.get(topic_id, 0).unwrap();
    partition.delete_records(1).await.unwrap();
    assert_eq!(partition.offsets().last_stable, 1);
    producer.abort().await.unwrap();
    assert!(cluster.committed(0).await.is_empty() && cluster.is_stable());
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_can_end_while_uploads_have_a_backlog() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", true).await;
    producer.send(&[0], "value").await.unwrap();
    // Not awaited: the uploader must not run until the commit has been decided.
    let storage = &cluster.shared.partitions.shared;
    storage.appended(storage.config.unuploaded_bytes_max);
    assert!(cluster.shared.partitions.admit().is_err());
    let mut commit = std::pin::pin!(producer.commit());
    assert!(futures::poll!(&mut commit).is_pending());
    storage.no_longer_waiting(storage.config.unuploaded_bytes_max);
    commit.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_does_not_cut_through_the_end_of_a_transaction() {
    let world = World::new(&[]).await;
    let (partitions, uploader) = (world.partitions.clone(), world.partitions.maintenance.uploader());
    let append = |index| {
        partitions
            .get(storage::TOPIC, index)
            .unwrap()
            .append(storage::batch(&["marker"]), Origin::Client)
            .unwrap()
    };
    let uploaded = {
        let _same_upload = partitions.delay_cut();
        append(0);
        let uploaded = tokio::spawn(async move { uploader.upload_once().await });
        while !partitions.shared.cut.is_locked_exclusive() && !uploaded.is_finished() {
            std::thread::yield_now();
        }
        append(1);
        uploaded
    };
    uploaded.await.unwrap();
    let image = world.metadata.image();
    assert_eq!(
        [0, 1].map(|index| image.segments(storage::TOPIC, index).and_then(|held| held.end())),
        [Some(1); 2]
    );
}

#[tokio::test(start_paused = true)]
async fn the_internal_topics_are_compacted_and_keep_their_partition_count() {
    let cluster = Cluster::start().await;
    let (client, name) = (Producer::new(&cluster.shared, "", true), || text("__transaction_state").into());
    let topic = CreatableTopic::default().with_name(name()).with_num_partitions(2).with_replication_factor(1);
    client.call(7, &CreateTopicsRequest::default().with_topics(vec![topic])).await.unwrap();
    assert_eq!(
        cluster.shared.metadata.image().topic("__transaction_state").unwrap().configs["cleanup.policy"],
        "compact"
    );
    cluster.producer("payments", true).await;
    let topic = CreatePartitionsTopic::default().with_name(name()).with_count(3).with_assignments(None);
    let response =
        client.call(3, &CreatePartitionsRequest::default().with_topics(vec![topic])).await.unwrap();
    assert_eq!(response.results[0].error_code, ResponseError::InvalidTopicException.code());
}

#[tokio::test(start_paused = true)]
async fn a_producer_id_from_before_the_clusters_range_is_replaced_when_its_producer_initializes() {
    for is_v2 in PROTOCOLS {
        let mut cluster = Cluster::start().await;
        let own_range = cluster.yaml.clone();
        cluster.yaml = format!("{own_range}\nproducer_ids_from_zero: true");
        cluster.crash_and_restart().await;
        let mut old = cluster.producer("payments", is_v2).await;
        let mut running = cluster.producer("refunds", is_v2).await;
        old.send(&[0], "aborted").await.unwrap();
        cluster.yaml = own_range;
        cluster.crash_and_restart().await;
        let first = cluster.shared.metadata.image().first_producer_id();
        assert!(old.current.id < first);

        let mut new = cluster.producer("payments", is_v2).await;
        assert_eq!((new.current.id, new.current.epoch), (first, 0));
        old.reconnect(&cluster.shared);
        assert!(old.commit().await.is_err());
        assert_eq!(old.init().await, Err(ResponseError::ProducerFenced));
        new.send(&[0], "committed").await.unwrap();
        new.commit().await.unwrap();
        assert_eq!(cluster.committed(0).await, ["committed"]);
        assert_eq!(cluster.producer("payments", is_v2).await.current.id, first);

        running.reconnect(&cluster.shared);
        let mut retrying = running.clone();
        running.init().await.unwrap();
        retrying.init().await.unwrap();
        assert!(running.current.id > first && retrying.current == running.current);
    }
}
