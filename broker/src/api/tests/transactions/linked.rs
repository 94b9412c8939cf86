//! Transactions on the topics of a link.

use kafka_protocol::ResponseError as E;
use towpath_wire::private::{LinkTopicsRequest, TopicsOp};

use super::client::result;
use super::*;
use crate::api::private::link_topics;
use crate::metadata::config::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID, MIRROR_STATE, MIRRORING, WRITTEN_BACK,
};

const LINKED: &str = "linked";
const HOLD: TopicsOp = TopicsOp::Hold { attempt: 1, for_ms: 12_000 };

async fn with_link(state: &str) -> Cluster {
    let cluster = Cluster::start().await;
    let topic_id = uuid::Uuid::from_u128(9).to_string();
    let configs = [
        (MIRROR_LINK, "shop"),
        (MIRROR_SOURCE_CLUSTER_ID, "source"),
        (MIRROR_SOURCE_TOPIC_ID, topic_id.as_str()),
        (MIRROR_STATE, state),
    ];
    cluster.create(LINKED, &configs).await;
    cluster
}

/// Returns the message of the operation's error.
async fn operate(broker: &Arc<BrokerState>, op: TopicsOp) -> Option<String> {
    let request =
        LinkTopicsRequest { link: "shop".into(), topics: vec![LINKED.into()], op, check_forwarding: None };
    link_topics::handle(broker, request).await.error.map(|error| error.message)
}

#[tokio::test(start_paused = true)]
async fn a_mirror_topic_without_a_configured_source_accepts_no_transactions() {
    let cluster = with_link(MIRRORING).await;
    let mut producer = Producer { topic: LINKED, ..cluster.producer("payments", true).await };
    assert_eq!(producer.add(3, &[0]).await, [Err(E::PolicyViolation)]);
    let response = producer.call(12, &producer.produce_request(&[0], "value")).await.unwrap();
    let rejected = &response.responses[0].partition_responses[0];
    assert_eq!(result(rejected.error_code), Err(E::PolicyViolation));
    assert!(rejected.error_message.as_deref().unwrap().contains("towpath cutover shop"), "{rejected:?}");
    assert_eq!(super::admin::write_marker(&producer, 0, false).await, Err(E::PolicyViolation));
    // A consumer of the topic may still commit its offsets in a transaction.
    producer.send_offset(5).await.unwrap();
    producer.commit().await.unwrap();
    let id = cluster.shared.metadata.image().topic(LINKED).unwrap().id;
    assert_eq!(cluster.shared.partitions.get(id, 0).unwrap().offsets().log_end, 0);
}

#[tokio::test(start_paused = true)]
async fn a_pause_lets_an_open_transaction_end_and_delays_the_next_one() {
    for is_v2 in PROTOCOLS {
        let cluster = with_link(WRITTEN_BACK).await;
        let mut producer = Producer { topic: LINKED, ..cluster.producer("payments", is_v2).await };
        producer.send(&[0], "first").await.unwrap();
        assert!(operate(&cluster.shared, HOLD).await.unwrap().contains("transaction of payments"));
        let (held, ()) = tokio::join!(operate(&cluster.shared, HOLD), async {
            cluster.pass(Duration::from_secs(1)).await;
            producer.send(&[1], "first").await.unwrap();
            producer.commit().await.unwrap();
        });
        assert_eq!(held, None);
        let retriable = if is_v2 { E::NotEnoughReplicas } else { E::ConcurrentTransactions };
        assert_eq!(producer.send(&[1], "second").await, Err(retriable));
        assert_eq!(operate(&cluster.shared, TopicsOp::Release).await, None);
        producer.send(&[1], "second").await.unwrap();
        producer.commit().await.unwrap();
        assert_eq!(client::read_committed(&cluster.shared, LINKED, 1).await, ["first", "second"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_commits_offsets_cannot_return_until_it_has_stopped() {
    let cluster = with_link(WRITTEN_BACK).await;
    let request = LinkTopicsRequest {
        link: "shop".into(),
        topics: vec![LINKED.into()],
        op: TopicsOp::CheckReturn,
        check_forwarding: None,
    };
    let stranded = async || link_topics::handle(&cluster.shared, request.clone()).await.stranded;
    let mut producer = Producer { topic: LINKED, ..cluster.producer("payments", true).await };
    producer.send(&[0], "value").await.unwrap();
    assert_eq!(stranded().await, NONE);
    producer.send_offset(1).await.unwrap();
    producer.commit().await.unwrap();
    assert_eq!(stranded().await, ["payments also writes to __consumer_offsets in transactions"]);
    cluster.pass(Duration::from_secs(301)).await;
    assert_eq!(stranded().await, NONE);
}
