//! Transactions on a mirror topic, whose source is another broker. The brokers use TCP, so the clock is real.

use kafka_protocol::ResponseError as E;
use tempfile::TempDir;
use towpath_env::Env;

use super::*;
use crate::api::tests::broker_with_orders;
use crate::metadata::config::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID, MIRROR_STATE, MIRRORING,
};
use crate::partition::ProducerEpoch;
use crate::{Broker, BrokerConfig};

struct Sides {
    source: Broker,
    target: Broker,
    folder: TempDir,
}

async fn until(broker: &Shared, condition: impl AsyncFn() -> bool) {
    let deadline = broker.env.elapsed() + Duration::from_secs(60);
    while !condition().await {
        assert!(broker.env.elapsed() < deadline);
        broker.env.sleep(Duration::from_millis(5)).await;
    }
}

async fn start_target(source: &Broker, folder: &TempDir) -> Broker {
    let (listen, data) = (([127, 0, 0, 1], 0).into(), folder.path().join("target"));
    let mut config = BrokerConfig { listen, data, http: None, ..BrokerConfig::default() };
    config.sources.entry("legacy".into()).or_default().bootstrap = source.address().to_string();
    config.transactions.timeout_check_ms = 20;
    let target = Broker::start(config, Env::real()).await.unwrap();
    let (shared, cluster_id) = (&target.shared, source.shared.metadata.image().cluster_id.clone());
    until(shared, async || {
        shared.forwarding.source(&cluster_id).is_ok() && shared.transactions.list(|_, _| Some(())).is_ok()
    })
    .await;
    target
}

impl Sides {
    async fn start() -> Sides {
        let (source, _, folder) = broker_with_orders().await;
        let (target, image) = (start_target(&source, &folder).await, source.shared.metadata.image());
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
        Sides { source, target, folder }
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
async fn the_source_has_exactly_the_committed_transactions_through_fencing_and_a_restart() {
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

        // Stops using the target's data folder.
        drop((zombie, mirror));
        producer.reconnect(&sides.source.shared);
        retrying.reconnect(&sides.source.shared);
        sides.target.stop().await;
        sides.target = start_target(&sides.source, &sides.folder).await;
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
            // As if the target had crashed after its EndTxn to the source.
            let listed =
                sides.source.shared.transactions.list(|id, state| Some((id.to_owned(), state.producer)));
            let (id, current): (String, ProducerEpoch) = listed.unwrap().remove(0);
            Producer { current, ..Producer::new(&sides.source.shared, &id, false) }.commit().await.unwrap();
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
    previous.commit().await.unwrap();
    producer.reconnect(&sides.source.shared);
    sides.target.stop().await;
    sides.target = start_target(&sides.source, &sides.folder).await;
    producer.reconnect(&sides.target.shared);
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
