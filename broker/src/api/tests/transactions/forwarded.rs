//! Transactions on a mirror topic, whose source is another broker. The brokers use TCP, so the clock is real.

use std::task::Poll;

use kafka_protocol::ResponseError as E;
use tempfile::TempDir;
use towpath_env::Env;
use towpath_wire::private::{LinkTopicsRequest, PartitionEnd, TopicsOp, Writes};

use super::*;
use crate::Broker;
use crate::api::private::link_topics;
use crate::api::tests::broker_with_orders;
use crate::metadata::config::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID, MIRROR_STATE, MIRRORING,
};

struct Sides {
    source: Broker,
    target: Target,
    bucket: Bucket,
    _folder: TempDir,
}

struct Target {
    shared: Arc<BrokerState>,
    store: Arc<FaultyStore>,
}

async fn until(broker: &BrokerState, condition: impl AsyncFn() -> bool) {
    let deadline = broker.env.elapsed() + Duration::from_secs(60);
    while !condition().await {
        assert!(broker.env.elapsed() < deadline);
        broker.env.sleep(Duration::from_millis(5)).await;
    }
}

async fn start_with(sources: &str, bucket: &Bucket) -> Target {
    let yaml = format!(
        "sources: {{ {sources} }}\n\
         groups: {{ offsets_partitions: 1 }}\n\
         transactions: {{ state_partitions: 1, timeout_check_ms: 20 }}\n\
         storage: {{ wal_puts_per_second_max: 0, wal_lease_ms: 1000 }}"
    );
    let Distant { shared, store, .. } = bucket.start_at(&yaml, Duration::from_millis(1)).await;
    until(&shared, async || shared.transactions.list(|_, _| Some(())).is_ok()).await;
    Target { shared: Arc::new(shared), store }
}

async fn start_target(source: &Broker, bucket: &Bucket) -> Target {
    let target = start_with(&format!("legacy: {{ bootstrap: '{}' }}", source.address()), bucket).await;
    let cluster_id = source.shared.metadata.image().cluster_id.clone();
    until(&target.shared, async || target.shared.forwarding.source(&cluster_id).is_ok()).await;
    target
}

impl Sides {
    async fn start() -> Sides {
        let (source, _, folder) = broker_with_orders().await;
        let mut bucket = Bucket::new();
        bucket.env = Env::real();
        let (target, image) = (start_target(&source, &bucket).await, source.shared.metadata.image());
        let id = image.topic(TOPIC).unwrap().id;
        let configs = [
            (MIRROR_LINK, "shop".to_owned()),
            (MIRROR_SOURCE_CLUSTER_ID, image.cluster_id.clone()),
            (MIRROR_SOURCE_TOPIC_ID, id.to_string()),
            (MIRROR_STATE, MIRRORING.to_owned()),
        ];
        let configs = configs.map(|(key, value)| (key.to_owned(), value)).into();
        let topic = TopicCreated { name: TOPIC.into(), id, partitions: 1, configs, internal: false };
        target.shared.metadata.propose(topic.into()).await.unwrap();
        Sides { source, target, bucket, _folder: folder }
    }

    /// Another broker replaces the target, from its WAL. No link runs, so that broker learns nothing from
    /// mirrored batches.
    async fn crash(&mut self) {
        self.target.store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
        self.target = start_target(&self.source, &self.bucket).await;
    }

    /// Drops a request once the source has ended the transaction, before the target has the source's
    /// response.
    async fn interrupt(&self, request: impl Future) {
        let mut request = std::pin::pin!(request);
        std::future::poll_fn(|context| {
            if self.source.shared.transactions.check_none_open(&[TOPIC.to_owned()]).is_ok() {
                return Poll::Ready(());
            }
            assert!(request.as_mut().poll(context).is_pending());
            Poll::Pending
        })
        .await;
    }

    async fn cut_over(&self) {
        let ends = vec![PartitionEnd { topic: TOPIC.into(), partition: 0, offset: 0 }];
        for op in [
            TopicsOp::Hold { attempt: 1, for_ms: 12_000 },
            TopicsOp::Move { attempt: 1, to: Writes::Target, ends },
        ] {
            let request = LinkTopicsRequest {
                link: "shop".into(),
                topics: vec![TOPIC.into()],
                op,
                check_forwarding: None,
            };
            assert_eq!(
                link_topics::handle(&self.target.shared, request).await.error.map(|error| error.message),
                None
            );
        }
    }

    async fn producer(&self, is_v2: bool, timeout_ms: i32) -> Producer {
        let current =
            self.target.shared.transactions.init_producer("payments", None, timeout_ms).await.unwrap();
        Producer { current, ..Producer::new(&self.target.shared, "payments", is_v2) }
    }

    async fn committed(&self) -> Vec<String> {
        client::read_committed(&self.source.shared, TOPIC, 0).await
    }
}

#[tokio::test]
async fn the_source_has_exactly_the_committed_transactions_through_fencing_and_a_crash() {
    for is_v2 in PROTOCOLS {
        let mut sides = Sides::start().await;
        let mut zombie = sides.producer(is_v2, 60_000).await;
        zombie.send(&[0], "aborted").await.unwrap();
        zombie.abort().await.unwrap();
        zombie.send(&[0], "fenced").await.unwrap();
        let mut producer = sides.producer(is_v2, 60_000).await;
        assert_eq!(zombie.commit().await, Err(E::ProducerFenced));
        let mut retrying = producer.clone();
        let offset = producer.send(&[0], "before").await;
        let mirror =
            sides.target.shared.partitions.owned(&sides.target.shared.metadata.image(), TOPIC).remove(0);
        let range = mirror.forwarded_range();
        assert_eq!(
            (range.from, range.to, mirror.offsets().log_end),
            (0, 6, 0),
            "markers are no direct writes"
        );

        sides.crash().await;
        retrying.reconnect(&sides.target.shared);
        producer.reconnect(&sides.target.shared);
        assert_eq!(retrying.send(&[0], "before").await, offset);
        producer.send(&[0], "after").await.unwrap();
        producer.commit().await.unwrap();
        assert_eq!(sides.committed().await, ["before", "after"]);
    }
}

#[tokio::test]
async fn a_transaction_cannot_span_both_clusters() {
    let sides = Sides::start().await;
    for is_v2 in PROTOCOLS {
        let mut producer = sides.producer(is_v2, 60_000).await;
        producer.send(&[0], "first").await.unwrap();
        assert_eq!(producer.send_offset(1).await, Err(E::PolicyViolation));
        producer.abort().await.unwrap();
        producer.send_offset(1).await.unwrap();
        assert_eq!(producer.send(&[0], "second").await, Err(E::PolicyViolation));
    }
    assert_eq!(sides.committed().await, NONE);
}

#[tokio::test]
async fn a_batch_does_not_overtake_one_that_a_pause_has_rejected() {
    let sides = Sides::start().await;
    let (mut producer, topics) = (sides.producer(true, 60_000).await, [TOPIC.to_owned()]);
    sides.target.shared.handover.hold(&topics, 1, Duration::from_secs(60));
    assert_eq!(producer.send(&[0], "first").await, Err(E::NotEnoughReplicas));
    sides.target.shared.handover.release(&topics);
    let mut overtaking = Producer { sequences: [(0, 1)].into(), ..producer.clone() };
    assert_eq!(overtaking.send(&[0], "second").await, Err(E::NotEnoughReplicas));
    assert_eq!(producer.send(&[0], "first").await, Ok(0));
    assert_eq!(overtaking.send(&[0], "second").await, Ok(1));
}

#[tokio::test]
async fn a_timeout_adopts_the_outcome_on_the_source() {
    let run = async |is_v2, has_committed| {
        let sides = Sides::start().await;
        let mut producer = sides.producer(is_v2, 3_000).await;
        producer.send(&[0], "value").await.unwrap();
        if has_committed {
            sides.interrupt(producer.clone().commit()).await;
        }
        until(&sides.target.shared, async || {
            &*producer.describe().await.unwrap().transaction_state != "Ongoing"
        })
        .await;
        assert_eq!(producer.commit().await.is_ok(), has_committed);
        assert_eq!(sides.committed().await.len(), usize::from(has_committed));
    };
    futures::future::join_all([run(true, true), run(true, false), run(false, true), run(false, false)]).await;
}

#[tokio::test]
async fn a_commit_does_not_time_out_as_an_abort_while_the_source_is_not_configured() {
    let mut sides = Sides::start().await;
    let mut producer = sides.producer(true, 3_000).await;
    producer.send(&[0], "value").await.unwrap();
    sides.interrupt(producer.clone().commit()).await;
    // This transaction times out later, and has no decision.
    let current = sides.target.shared.transactions.init_producer("later", None, 3_500).await.unwrap();
    let mut later = Producer { current, ..Producer::new(&sides.target.shared, "later", true) };
    later.send(&[0], "aborted").await.unwrap();

    sides.target.store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    sides.target = start_with("", &sides.bucket).await;
    later.reconnect(&sides.target.shared);
    until(&sides.target.shared, async || {
        &*later.describe().await.unwrap().transaction_state == "CompleteAbort"
    })
    .await;
    sides.crash().await;
    producer.reconnect(&sides.target.shared);
    producer.commit().await.unwrap();
    assert_eq!(sides.committed().await, ["value"]);
}

/// A producer that sends requests to the source as the counterpart with the open transaction.
fn counterpart(sides: &Sides) -> Producer {
    let open = sides
        .source
        .shared
        .transactions
        .list(|id, state| (!state.partitions.is_empty()).then(|| (id.to_owned(), state.producer)));
    let (id, current) = open.unwrap().remove(0);
    Producer { current, ..Producer::new(&sides.source.shared, &id, false) }
}

#[tokio::test]
async fn a_previous_coordinator_neither_hides_a_commit_nor_ends_the_next_transaction() {
    let mut sides = Sides::start().await;
    let mut producer = sides.producer(false, 60_000).await;
    producer.send(&[0], "first").await.unwrap();
    let mut previous = counterpart(&sides);
    sides.interrupt(producer.clone().commit()).await;
    sides.crash().await;
    producer.reconnect(&sides.target.shared);
    // A delayed request must not begin another transaction on the source, which the abort would end
    // successfully.
    assert_eq!(producer.add(3, &[0]).await, [Err(E::ConcurrentTransactions)]);
    assert_eq!(producer.abort().await, Err(E::InvalidTxnState));
    producer.commit().await.unwrap();

    // An abort before the first batch of a new counterpart must not make the source demand sequence number 0.
    assert_eq!(producer.add(3, &[0]).await, [Ok(())]);
    producer.abort().await.unwrap();
    producer.send(&[0], "aborted").await.unwrap();
    previous.reconnect(&sides.source.shared);
    previous.commit().await.unwrap();
    producer.abort().await.unwrap();

    let mut overtaking = Producer { sequences: [(0, 3)].into(), ..producer.clone() };
    assert_eq!(overtaking.send(&[0], "overtaking").await, Err(E::NotEnoughReplicas));
    producer.send(&[0], "second").await.unwrap();
    producer.commit().await.unwrap();
    assert_eq!(sides.committed().await, ["first", "second"]);
}

/// The same producer, about to send this sequence number.
fn at(producer: &Producer, sequence: i32) -> Producer {
    Producer { sequences: [(0, sequence)].into(), ..producer.clone() }
}

#[tokio::test]
async fn a_crash_during_an_abort_does_not_let_the_producer_commit_the_rest() {
    let run = async |is_v2| {
        let mut sides = Sides::start().await;
        let mut producer = sides.producer(is_v2, 60_000).await;
        producer.send(&[0], "first half").await.unwrap();
        sides.interrupt(sides.producer(is_v2, 60_000)).await;
        sides.crash().await;
        producer.reconnect(&sides.target.shared);
        producer.send(&[0], "second half").await.unwrap_err();
        assert_eq!(producer.commit().await, Err(E::ProducerFenced));
        let mut successor = sides.producer(is_v2, 60_000).await;
        successor.send(&[0], "whole").await.unwrap();
        successor.commit().await.unwrap();
        assert_eq!(sides.committed().await, ["whole"]);
    };
    futures::future::join_all(PROTOCOLS.map(run)).await;
}

#[tokio::test]
async fn after_a_crash_a_new_counterpart_gets_only_the_next_batch() {
    let mut sides = Sides::start().await;
    let mut producer = sides.producer(false, 60_000).await;
    let values = ["0", "1", "2", "3", "4", "5", "6", "7"];
    for value in &values[..7] {
        producer.send(&[0], value).await.unwrap();
    }
    producer.commit().await.unwrap();
    sides.crash().await;
    producer.reconnect(&sides.target.shared);
    assert_eq!(at(&producer, 6).send(&[0], "delayed").await, Ok(6));
    for sequence in [0, 1, 8] {
        assert_eq!(at(&producer, sequence).send(&[0], "misplaced").await, Err(E::NotEnoughReplicas));
    }
    producer.send(&[0], "7").await.unwrap();
    producer.commit().await.unwrap();
    assert_eq!(sides.committed().await, values);
}

#[tokio::test]
async fn sequence_numbers_continue_through_a_crash_and_a_cutover() {
    let mut sides = Sides::start().await;
    let mut producer = sides.producer(false, 60_000).await;
    producer.send(&[0], "forwarded").await.unwrap();
    producer.commit().await.unwrap();
    sides.crash().await;
    sides.cut_over().await;
    producer.reconnect(&sides.target.shared);
    assert_eq!(at(&producer, 2).send(&[0], "skipping").await, Err(E::OutOfOrderSequenceNumber));
    producer.send(&[0], "next").await.unwrap();
}

#[tokio::test]
async fn a_batch_that_only_the_source_has_is_not_acknowledged_and_its_retry_is_stored_once() {
    let run = async |is_v2| {
        let mut sides = Sides::start().await;
        let mut producer = sides.producer(is_v2, 60_000).await;
        producer.send(&[0], "first").await.unwrap();
        let wal = Arc::clone(&sides.target.shared);
        let stalled = wal.partitions.group_writes();
        let request = producer.produce_request(&[0], "second").with_timeout_ms(200);
        assert_eq!(producer.produce(if is_v2 { 12 } else { 10 }, &request).await, Err(E::RequestTimedOut));
        sides.crash().await;
        drop(stalled);
        producer.reconnect(&sides.target.shared);
        assert_eq!(producer.send(&[0], "second").await, Ok(1));
        producer.commit().await.unwrap();
        assert_eq!(sides.committed().await, ["first", "second"]);
    };
    futures::future::join_all(PROTOCOLS.map(run)).await;
}

#[tokio::test]
async fn a_sequence_gap_on_the_source_is_retriable_only_behind_a_rejected_batch() {
    for is_v2 in PROTOCOLS {
        let sides = Sides::start().await;
        let (mut producer, target) = (sides.producer(is_v2, 60_000).await, &sides.target.shared);
        producer.send(&[0], "first").await.unwrap();
        assert_eq!(at(&producer, 2).send(&[0], "third").await, Err(E::OutOfOrderSequenceNumber));
        // A transfer of the partition begins, and is given up.
        let mirror = target.partitions.owned(&target.metadata.image(), TOPIC).remove(0);
        mirror.freeze();
        assert_eq!(producer.send(&[0], "second").await, Err(E::NotLeaderOrFollower));
        mirror.thaw();
        assert_eq!(at(&producer, 2).send(&[0], "third").await, Err(E::NotEnoughReplicas));
        for value in ["second", "third"] {
            producer.send(&[0], value).await.unwrap();
        }
        producer.commit().await.unwrap();
        assert_eq!(sides.committed().await, ["first", "second", "third"]);
    }
}

#[tokio::test]
async fn a_producer_aborts_the_transaction_that_a_failover_has_interrupted_and_continues() {
    for is_v2 in PROTOCOLS {
        let sides = Sides::start().await;
        let target = &sides.target.shared;
        let mut producer = sides.producer(is_v2, 60_000).await;
        producer.send(&[0], "interrupted").await.unwrap();
        let ends = vec![PartitionEnd { topic: TOPIC.into(), partition: 0, offset: 0 }];
        let op = TopicsOp::FailOver { attempt: 1, ends };
        let request =
            LinkTopicsRequest { link: "shop".into(), topics: vec![TOPIC.into()], op, check_forwarding: None };
        assert_eq!(link_topics::handle(target, request).await.error.map(|error| error.message), None);

        let abortable = if is_v2 { E::TransactionAbortable } else { E::UnknownProducerId };
        assert_eq!(producer.commit().await, Err(abortable));
        producer.abort().await.unwrap();
        if !is_v2 {
            let current =
                target.transactions.init_producer("payments", Some(producer.current), 60_000).await.unwrap();
            producer = Producer { current, ..Producer::new(target, "payments", is_v2) };
        }
        producer.send(&[0], "repeated").await.unwrap();
        producer.commit().await.unwrap();
        until(target, async || !client::read_committed(target, TOPIC, 0).await.is_empty()).await;
        assert_eq!(client::read_committed(target, TOPIC, 0).await, ["repeated"]);
    }
}
