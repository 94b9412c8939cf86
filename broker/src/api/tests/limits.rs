//! One client cannot use up the broker's memory, or another client's protection. `tests/request_cost.rs` measures
//! the memory of every API.

use futures::future::join_all;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, JoinGroupRequest, ListOffsetsRequest, MetadataRequest,
};

use super::access::{User, with_acls};
use super::*;
use crate::api::cost::Share;
use crate::principal::Principal;
use crate::trash;

const POLICY_VIOLATION: i16 = 44;

fn creation(names: &[&str], partitions: i32) -> CreateTopicsRequest {
    let topics = names.iter().map(|name| {
        CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_string())))
            .with_num_partitions(partitions)
            .with_replication_factor(-1)
    });
    CreateTopicsRequest::default().with_topics(topics.collect())
}

fn growth(names: &[&'static str], count: i32) -> CreatePartitionsRequest {
    let topics = names.iter().map(|topic| {
        CreatePartitionsTopic::default().with_name(name(topic)).with_count(count).with_assignments(None)
    });
    CreatePartitionsRequest::default().with_topics(topics.collect())
}

#[tokio::test]
async fn one_request_creates_at_most_10_000_partitions() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    create(&mut client, "carts", 1).await;
    let created = client.call(7, &creation(&["a", "b"], 5_001)).await.unwrap();
    assert_eq!(Vec::from_iter(created.topics.iter().map(|it| it.error_code)), [POLICY_VIOLATION; 2]);
    let grown = client.call(3, &growth(&["orders", "carts"], 5_002)).await.unwrap();
    assert_eq!(Vec::from_iter(grown.results.iter().map(|it| it.error_code)), [POLICY_VIOLATION; 2]);
    let image = broker.shared.metadata.image();
    assert!(image.topic("a").is_none() && image.topic("orders").unwrap().partitions.len() == 2);
}

#[tokio::test]
async fn concurrent_requests_cannot_exceed_the_partitions_of_a_cluster() {
    let (broker, _directory) = broker(serde_json::from_str(r#"{ "partitions_max": 25 }"#).unwrap()).await;
    let creations = ["a", "b", "c", "d"].map(async |topic| {
        let mut client = RawClient::connect(&broker).await;
        client.call(7, &creation(&[topic], 10)).await.unwrap().topics.remove(0)
    });
    let (created, rejected): (Vec<_>, Vec<_>) =
        join_all(creations).await.into_iter().partition(|topic| topic.error_code == 0);
    assert_eq!((created.len(), rejected[0].error_code), (2, POLICY_VIOLATION));
    assert!(rejected[0].error_message.as_ref().unwrap().contains("limits.partitions_max"));

    let mut client = RawClient::connect(&broker).await;
    create(&mut client, "orders", 4).await;
    let validated = client.call(7, &creation(&["e"], 2).with_validate_only(true)).await.unwrap();
    assert_eq!(validated.topics[0].error_code, POLICY_VIOLATION);
    for (count, expected) in [(6, POLICY_VIOLATION), (5, 0)] {
        assert_eq!(
            client.call(3, &growth(&["orders"], count)).await.unwrap().results[0].error_code,
            expected
        );
    }
    client.call(5, &DeleteTopicsRequest::default().with_topic_names(vec![name("orders")])).await.unwrap();
    create(&mut client, "carts", 5).await;
}

#[tokio::test]
async fn metadata_describes_each_topic_that_the_java_client_names_by_its_id() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    create(&mut client, "carts", 1).await;
    let image = broker.shared.metadata.image();
    let topics = ["orders", "carts", "orders"].map(|topic| {
        MetadataRequestTopic::default()
            .with_name(Some(name("")))
            .with_topic_id(image.topic(topic).unwrap().id)
    });
    let described =
        client.call(12, &MetadataRequest::default().with_topics(Some(topics.into()))).await.unwrap();
    assert_eq!(
        Vec::from_iter(described.topics.into_iter().flat_map(|it| it.name)),
        [name("orders"), name("carts")]
    );
}

#[tokio::test]
async fn repeated_timestamps_and_long_lists_of_protocols_are_rejected() {
    let (_broker, mut client, _directory) = broker_with_orders().await;
    let partitions = [0, 1, 0].map(|index| ListOffsetsPartition::default().with_partition_index(index));
    let topic = ListOffsetsTopic::default().with_name(name("orders")).with_partitions(partitions.into());
    let listed = client.call(7, &ListOffsetsRequest::default().with_topics(vec![topic])).await.unwrap();
    assert_eq!(Vec::from_iter(listed.topics[0].partitions.iter().map(|it| it.error_code)), [42, 0, 42]);

    let protocol =
        |number| JoinGroupRequestProtocol::default().with_name(format!("assignor-{number}").into());
    let join = JoinGroupRequest::default()
        .with_group_id(StrBytes::from_static_str("billing").into())
        .with_session_timeout_ms(10_000)
        .with_protocol_type("consumer".into())
        .with_protocols((0..33).map(protocol).collect());
    assert_eq!(client.call(5, &join).await.unwrap().error_code, 23);
}

#[tokio::test]
async fn a_principal_that_holds_its_share_of_the_memory_delays_no_other() {
    let (broker, mut admin, _directory) = with_acls(false).await;
    let limit = broker.shared.config.limits.inflight_decoded_bytes_max as u32;
    let mut held = Vec::new();
    for share in [Share::Fetch, Share::Other] {
        let mut charge = broker.shared.cost_budget.of((Principal::user("tenant"), share)).charge();
        charge.grow_within(limit).await;
        held.push(charge);
    }
    let mut request = produce_request(name("orders"), 0, 1, None);
    request.topic_data[0].partition_data = vec![PartitionProduceData::default().with_records(None); 1_000];
    let mut tenant = User::new(&broker, "tenant");
    let mut waiting = Box::pin(tenant.call(8, &request));
    assert!(futures::poll!(&mut waiting).is_pending());
    admin.call(8, &request).await;
    drop(held);
    waiting.await;
}

#[tokio::test]
async fn the_unread_fetch_responses_of_one_principal_delay_no_other() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    produce(&mut client, 0, batch(2, 10)).await;
    let mut unread = broker.shared.fetch_budget.of(Principal::user("tenant")).charge();
    unread.grow_within(broker.shared.config.limits.inflight_fetch_bytes_max as u32).await;
    let request = fetch::request(&[fetch::wanted(0, 0)]);
    let mut tenant = User::new(&broker, "tenant");
    let mut waiting = Box::pin(tenant.call(11, &request));
    assert!(futures::poll!(&mut waiting).is_pending());
    let response = client.call(11, &request).await.unwrap();
    assert!(!response.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
    drop(unread);
    waiting.await;
}

#[tokio::test]
async fn metadata_describes_a_repeated_topic_once() {
    let (_broker, mut client, _directory) = broker_with_orders().await;
    let topic = MetadataRequestTopic::default().with_name(Some(name("orders")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic; 40_000]));
    assert_eq!(client.call(12, &request).await.unwrap().topics.len(), 1);
}

#[tokio::test]
async fn a_produce_request_for_600_000_partitions_is_rejected_before_it_is_decoded() {
    let (_broker, mut client, _directory) = broker_with_orders().await;
    let mut request = produce_request(name("orders"), 0, 1, None);
    request.topic_data[0].partition_data = vec![PartitionProduceData::default().with_records(None); 600_000];
    assert!(client.call(8, &request).await.is_none());
}

#[tokio::test]
async fn the_deletions_of_one_principal_purge_no_topic_of_another() {
    let (broker, mut admin, _directory) = with_acls(true).await;
    let mut tenant = User::new(&broker, "tenant");
    let create_and_delete = async |user: &mut User, topic: &'static str, partitions| {
        assert_eq!(user.call(7, &creation(&[topic], partitions)).await.topics[0].error_code, 0);
        let deletion = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
        assert_eq!(user.call(5, &deletion).await.responses[0].error_code, 0);
    };
    create_and_delete(&mut admin, "orders", 3).await;
    create_and_delete(&mut tenant, "test-1", 5_050).await;
    create_and_delete(&mut tenant, "test-2", 5_050).await;
    let due = trash::due(&broker.shared.metadata.image(), |topic| topic.deleted_ms);
    assert_eq!(Vec::from_iter(due.iter().map(|topic| topic.name.as_str())), ["test-1"]);
}
