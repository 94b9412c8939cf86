//! Commits, aborts, fencing, delayed requests and limits.

use kafka_protocol::messages::ApiVersionsRequest;

use super::client::{CLOSED, TIMEOUT_MS, result, text};
use super::*;
use ResponseError as E;

#[tokio::test(start_paused = true)]
async fn records_are_visible_when_the_commit_returns_and_never_after_an_abort() {
    for is_v2 in PROTOCOLS {
        let cluster = Cluster::start().await;
        let (mut first, mut second) =
            (cluster.producer("first", is_v2).await, cluster.producer("second", is_v2).await);
        first.send(&[0, 1], "aborted").await.unwrap();
        second.send(&[0], "second").await.unwrap();
        second.commit().await.unwrap();
        assert_eq!(cluster.committed(0).await, NONE, "it follows an open transaction");
        first.abort().await.unwrap();
        first.send(&[0, 1], "first").await.unwrap();
        first.commit().await.unwrap();
        assert_eq!(cluster.committed(0).await, ["second", "first"]);
        assert_eq!(cluster.committed(1).await, ["first"]);
        assert_eq!(first.current.epoch, if is_v2 { 2 } else { 0 });
    }
}

#[tokio::test]
async fn a_transaction_over_ten_partitions_takes_one_sync_to_write_and_one_to_commit() {
    let (broker, mut client, _directory) = crate::api::tests::broker_with_orders().await;
    crate::api::tests::create(&mut client, "wide", 10).await;
    let mut producer = Producer { topic: "wide", ..Producer::new(&broker.shared, "payments", true) };
    producer.init().await.unwrap();
    let wal = &broker.shared.partitions.shared.wal;
    let syncs = async || {
        // The counter advances after the responses, and before the durable sequence.
        wal.durable().wait_for(|below| *below == wal.next_sequence()).await.unwrap();
        broker.shared.partitions.shared.metrics.wal.groups.get()
    };
    for _ in 0..20 {
        let before = syncs().await;
        producer.send(&Vec::from_iter(0..10), "value").await.unwrap();
        producer.commit().await.unwrap();
        assert_eq!(syncs().await - before, 2);
    }
    broker.stop().await;
}

#[tokio::test(start_paused = true)]
async fn clients_learn_that_transaction_version_2_is_finalized() {
    let cluster = Cluster::start().await;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("a"))
        .with_client_software_version(text("1"));
    let response = Producer::new(&cluster.shared, "", true).call(3, &request).await.unwrap();
    let feature = response.finalized_features.iter().find(|feature| &*feature.name == "transaction.version");
    assert!(feature.unwrap().max_version_level == 2 && response.finalized_features_epoch >= 0);
}

#[tokio::test(start_paused = true)]
async fn a_new_instance_aborts_the_open_transaction_and_fences_the_old_instance() {
    for is_v2 in PROTOCOLS {
        let cluster = Cluster::start().await;
        let mut old = cluster.producer("payments", is_v2).await;
        old.send(&[0], "old").await.unwrap();
        let mut new = cluster.producer("payments", is_v2).await;
        assert!(cluster.is_stable());
        assert_eq!(old.produce(12, &old.produce_request(&[1], "zombie")).await, Err(E::InvalidProducerEpoch));
        assert_eq!(old.commit_offset(5, 1).await, Err(E::InvalidProducerEpoch));
        assert_eq!(old.add(1, &[1]).await, [Err(E::InvalidProducerEpoch)]);
        assert_eq!(old.add(2, &[1]).await, [Err(E::ProducerFenced)]);
        assert_eq!(
            result(old.call(3, &old.init_request()).await.unwrap().error_code),
            Err(E::InvalidProducerEpoch)
        );
        assert_eq!((old.commit().await, old.init().await), (Err(E::ProducerFenced), Err(E::ProducerFenced)));
        new.send(&[0], "new").await.unwrap();
        new.commit().await.unwrap();
        assert_eq!(cluster.committed(0).await, ["new"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_outside_of_its_transaction_is_rejected_and_leaves_nothing_open() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", false).await;
    producer.send(&[0], "value").await.unwrap();
    let not_added = producer.produce_request(&[1], "not added");
    assert_eq!(producer.produce(10, &not_added).await, Err(E::InvalidTxnState));
    assert_eq!(producer.produce(11, &not_added).await, Err(E::TransactionAbortable));
    assert_eq!(producer.commit_offset(3, 1).await, Err(E::InvalidTxnState));
    assert_eq!(producer.commit_offset(4, 1).await, Err(E::TransactionAbortable));
    assert_eq!(
        producer.add(3, &[1, 9]).await,
        [Err(E::OperationNotAttempted), Err(E::UnknownTopicOrPartition)]
    );
    let delayed = producer.produce_request(&[0], "delayed");
    let anonymous = delayed.clone().with_transactional_id(None);
    assert_eq!(producer.produce(10, &anonymous).await, Err(E::TransactionalIdAuthorizationFailed));
    let mut plain = anonymous;
    let records = crate::partition::tests::idempotent(producer.current.id, 0, 1, &["plain"]);
    plain.topic_data[0].partition_data[0].records = Some(records.freeze());
    assert_eq!(producer.produce(10, &plain).await, Err(E::InvalidTxnState));
    producer.commit().await.unwrap();
    assert_eq!(producer.produce(10, &delayed).await, Err(E::InvalidTxnState));
    assert!(cluster.is_stable());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_batch_gets_its_offset_unless_its_transaction_was_aborted() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", false).await;
    let request = producer.produce_request(&[0], "value");
    producer.send(&[0], "value").await.unwrap();
    assert_eq!(producer.produce(10, &request).await, Ok(0));
    producer.abort().await.unwrap();
    producer.add(3, &[0]).await;
    assert_eq!(producer.produce(10, &request).await, Err(E::OutOfOrderSequenceNumber));
    assert_eq!(producer.send(&[0], "next").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_delayed_end_txn_does_not_tear_the_next_transaction() {
    for is_v2 in PROTOCOLS {
        let cluster = Cluster::start().await;
        let mut producer = cluster.producer("payments", is_v2).await;
        producer.send(&[0], "aborted").await.unwrap();
        let mut delayed = producer.clone();
        producer.reconnect(&cluster.shared);
        producer.abort().await.unwrap();
        producer.send(&[0], "first half").await.unwrap();
        producer.send_offset(2).await.unwrap();
        let expected = if is_v2 { [E::ProducerFenced, E::InvalidProducerEpoch] } else { [CLOSED; 2] };
        assert_eq!([delayed.abort().await, delayed.commit_offset(3, 1).await], expected.map(Err));
        producer.send(&[0], "second half").await.unwrap();
        producer.commit().await.unwrap();
        assert_eq!(cluster.committed(0).await, ["first half", "second half"]);
        assert_eq!(producer.fetch_offset(true).await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_times_out_is_aborted_and_its_producer_can_recover() {
    for is_v2 in PROTOCOLS {
        let cluster = Cluster::with("timeout_check_ms: 1000", "").await;
        let mut producer = cluster.producer("payments", is_v2).await;
        producer.send(&[0], "late").await.unwrap();
        cluster.pass(Duration::from_millis(TIMEOUT_MS as u64 - 1_000)).await;
        assert!(!cluster.is_stable());
        cluster.pass(Duration::from_secs(3)).await;
        assert!(cluster.is_stable());
        assert_eq!(producer.commit().await, Err(if is_v2 { E::InvalidTxnState } else { E::ProducerFenced }));
        if is_v2 { producer.abort().await } else { producer.init().await }.unwrap();
        producer.send(&[0], "in time").await.unwrap();
        producer.commit().await.unwrap();
        assert_eq!(cluster.committed(0).await, ["in time"]);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_ids_and_timeouts_are_rejected() {
    let cluster = Cluster::start().await;
    for (id, timeout_ms, error) in [
        ("", 1, E::InvalidRequest),
        ("id", 0, E::InvalidTransactionTimeout),
        ("id", 900_001, E::InvalidTransactionTimeout),
    ] {
        let producer = Producer::new(&cluster.shared, id, true);
        let request = producer.init_request().with_transaction_timeout_ms(timeout_ms);
        assert_eq!(result(producer.call(5, &request).await.unwrap().error_code), Err(error));
    }
    assert_eq!(Producer::new(&cluster.shared, "id", true).commit().await, Err(E::InvalidProducerIdMapping));
}

#[tokio::test(start_paused = true)]
async fn ids_are_bounded_until_unused_ones_expire() {
    let mut cluster =
        Cluster::with("ids_max: 2, id_expiration_ms: 20000, id_expiration_check_ms: 1000", "").await;
    let (mut idle, mut busy) = (cluster.producer("idle", true).await, cluster.producer("busy", true).await);
    busy.send(&[0], "value").await.unwrap();
    assert_eq!(Producer::new(&cluster.shared, "third", true).init().await, Err(E::PolicyViolation));
    cluster.pass(Duration::from_secs(22)).await;
    assert_eq!(idle.send(&[0], "expired").await, Err(E::InvalidProducerIdMapping));
    assert_eq!(Producer::new(&cluster.shared, &"x".repeat(257), true).init().await, Err(E::PolicyViolation));
    cluster.producer("third", true).await;
    busy.commit().await.unwrap();
    cluster.crash_and_restart().await;
    idle.reconnect(&cluster.shared);
    assert_eq!(idle.describe().await, Err(E::TransactionalIdNotFound));
}

#[tokio::test(start_paused = true)]
async fn open_transactions_are_bounded_by_a_retriable_error() {
    let cluster = Cluster::with("open_max: 1", "").await;
    let (mut first, mut second) =
        (cluster.producer("first", true).await, cluster.producer("second", true).await);
    first.send(&[0], "first").await.unwrap();
    first.send(&[1], "first").await.unwrap();
    assert_eq!(second.add(3, &[0]).await, [Err(E::ConcurrentTransactions)]);
    assert_eq!(second.send(&[0], "second").await, Err(E::NotEnoughReplicas));
    first.commit().await.unwrap();
    // The next batch was in flight already, and must not overtake the rejected one.
    let overtaking = Producer { sequences: [(0, 1)].into(), ..second.clone() };
    for version in [12, 10] {
        let request = overtaking.produce_request(&[0], "overtaking");
        assert_eq!(overtaking.produce(version, &request).await, Err(E::NotEnoughReplicas));
    }
    second.send(&[0], "second").await.unwrap();
    // A gap that no retry has filled in time is an error.
    let skipping = Producer { sequences: [(0, 5)].into(), ..second.clone() };
    let request = skipping.produce_request(&[0], "skipping");
    assert_eq!(skipping.produce(12, &request).await, Err(E::NotEnoughReplicas));
    // The retries of the batch behind the gap do not extend that time.
    tokio::time::advance(Duration::from_secs(8)).await;
    assert_eq!(skipping.produce(12, &request).await, Err(E::NotEnoughReplicas));
    second.commit().await.unwrap();
    tokio::time::advance(Duration::from_secs(30)).await;
    let skipping = Producer { sequences: [(0, 5)].into(), ..second.clone() };
    let request = skipping.produce_request(&[0], "skipping");
    assert_eq!(skipping.produce(12, &request).await, Err(E::OutOfOrderSequenceNumber));
}

#[tokio::test(start_paused = true)]
async fn retries_do_not_hide_a_gap_before_the_first_batch_of_a_producer() {
    let cluster = Cluster::with("open_max: 1", "").await;
    let mut first = cluster.producer("first", true).await;
    let mut rejected = cluster.producer("rejected", true).await;
    let mut skipping = cluster.producer("skipping", true).await;
    first.send(&[0], "first").await.unwrap();
    // The partition now waits for retries, as it does after a takeover.
    assert_eq!(rejected.send(&[0], "rejected").await, Err(E::NotEnoughReplicas));
    first.commit().await.unwrap();
    skipping.sequences.insert(0, 5);
    for _ in 0..2 {
        assert_eq!(skipping.send(&[0], "skipping").await, Err(E::NotEnoughReplicas));
        tokio::time::advance(Duration::from_secs(20)).await;
    }
    assert_eq!(skipping.send(&[0], "skipping").await, Err(E::OutOfOrderSequenceNumber));
}
