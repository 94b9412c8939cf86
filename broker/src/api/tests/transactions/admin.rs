//! The requests of `kafka-transactions.sh`, and ACLs.

use ResponseError as E;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::*;

use super::client::{GROUP, TIMEOUT_MS, result, text};
use super::*;
use crate::partition::{Origin, ProducerEpoch};
use crate::principal::Principal;

/// Sends a marker for the producer's current epoch.
pub async fn write_marker(producer: &Producer, index: i32, commits: bool) -> Result<(), ResponseError> {
    let topic = write_txn_markers_request::WritableTxnMarkerTopic::default()
        .with_name(text(producer.topic).into())
        .with_partition_indexes(vec![index]);
    let marker = write_txn_markers_request::WritableTxnMarker::default()
        .with_producer_id(producer.current.id.into())
        .with_producer_epoch(producer.current.epoch)
        .with_transaction_result(commits)
        .with_topics(vec![topic]);
    let response = producer.call(1, &WriteTxnMarkersRequest::default().with_markers(vec![marker])).await?;
    result(response.markers[0].topics[0].partitions[0].error_code)
}

async fn list(producer: &Producer, request: ListTransactionsRequest) -> Result<Vec<String>, ResponseError> {
    let response = producer.call(2, &request).await?;
    result(response.error_code)?;
    Ok(response.transaction_states.iter().map(|state| state.transactional_id.to_string()).collect())
}

#[tokio::test(start_paused = true)]
async fn transactions_are_described_and_listed() {
    let cluster = Cluster::start().await;
    let (idle, mut busy) = (cluster.producer("idle", true).await, cluster.producer("busy", true).await);
    let began_ms = cluster.shared.env.now_ms();
    busy.send(&[0, 2], "value").await.unwrap();
    let state = busy.describe().await.unwrap();
    assert_eq!((&*state.transaction_state, state.producer_id.0), ("Ongoing", busy.current.id));
    assert_eq!((state.transaction_timeout_ms, state.transaction_start_time_ms), (TIMEOUT_MS, began_ms));
    assert_eq!(state.topics[0].partitions, [0, 2]);
    let all = ListTransactionsRequest::default;
    let pattern = |pattern| all().with_transactional_id_pattern(Some(text(pattern)));
    for (request, expected) in [
        (all(), "busy idle"),
        (all().with_state_filters(vec![text("Ongoing")]), "busy"),
        (all().with_producer_id_filters(vec![idle.current.id.into()]), "idle"),
        (all().with_state_filters(vec![text("Ongoing")]).with_duration_filter(10_000), ""),
        (pattern("i.*|bus"), "idle"),
    ] {
        assert_eq!(list(&idle, request).await.unwrap().join(" "), expected);
    }
    assert_eq!(list(&idle, pattern("a)|(b")).await, Err(E::InvalidRegularExpression));
}

#[tokio::test(start_paused = true)]
async fn a_marker_aborts_a_hanging_transaction() {
    let cluster = Cluster::start().await;
    let hanging =
        Producer { current: ProducerEpoch { id: 7, epoch: 3 }, ..Producer::new(&cluster.shared, "", false) };
    let topic_id = cluster.shared.metadata.image().topic(TOPIC).unwrap().id;
    let partition = cluster.shared.partitions.get(topic_id, 0).unwrap();
    let records =
        hanging.produce_request(&[0], "hanging").topic_data.remove(0).partition_data.remove(0).records;
    partition.append(records.unwrap().into(), Origin::Transaction { starts_at_zero: true }).unwrap();
    assert_eq!(partition.producers()[0].transaction_start, 0);
    let outdated = Producer { current: ProducerEpoch { id: 7, epoch: 2 }, ..hanging.clone() };
    assert_eq!(write_marker(&outdated, 0, false).await, Err(E::InvalidProducerEpoch));
    write_marker(&hanging, 0, false).await.unwrap();
    assert!(cluster.is_stable() && cluster.committed(0).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_marker_for_one_partition_cannot_tear_a_running_transaction() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", false).await;
    producer.send(&[0, 1], "value").await.unwrap();
    assert_eq!(write_marker(&producer, 0, true).await, Err(E::InvalidTxnState));
    write_marker(&producer, 0, false).await.unwrap();
    assert_eq!(producer.commit().await, Err(E::ProducerFenced));
    assert!(cluster.is_stable() && cluster.committed(1).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn every_request_needs_its_permission_on_the_transactional_id() {
    const TOPIC_TYPE: i8 = 2;
    const GROUP_TYPE: i8 = 3;
    const ID_TYPE: i8 = 5;
    let mut cluster = Cluster::start().await;
    cluster.yaml += "\nauthorizer: acls\nsuper_users: ['User:ANONYMOUS']";
    cluster.crash_and_restart().await;
    let admin = cluster.producer("payments", false).await;
    let allow_all = async |resource_type, name| {
        let acl = AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_principal(text("User:shop"))
            .with_host(text("*"))
            .with_operation(2)
            .with_permission_type(3);
        let response = admin.call(3, &CreateAclsRequest::default().with_creations(vec![acl])).await.unwrap();
        result(response.results[0].error_code).unwrap();
    };
    let mut user = admin.clone();
    user.client.principal = Principal::user("shop");
    allow_all(TOPIC_TYPE, TOPIC).await;
    let denied = [
        user.init().await,
        user.add(3, &[0]).await.remove(0),
        user.produce(12, &user.produce_request(&[0], "value")).await.map(drop),
        user.send_offset(1).await,
        user.commit_offset(5, 1).await,
        user.commit().await,
        user.describe().await.map(drop),
    ];
    assert_eq!(denied, [Err(E::TransactionalIdAuthorizationFailed); 7]);
    assert_eq!(list(&user, ListTransactionsRequest::default()).await, Ok(Vec::new()));

    allow_all(ID_TYPE, "payments").await;
    user.send(&[0], "value").await.unwrap();
    assert_eq!(
        [user.send_offset(1).await, user.commit_offset(5, 1).await],
        [Err(E::GroupAuthorizationFailed); 2]
    );
    allow_all(GROUP_TYPE, GROUP).await;
    user.send_offset(1).await.unwrap();
    let hidden = Producer { topic: "hidden", ..user.clone() };
    assert_eq!(
        [hidden.add(3, &[0]).await.remove(0), hidden.commit_offset(5, 1).await],
        [Err(E::TopicAuthorizationFailed); 2]
    );
    assert_eq!(user.describe().await.unwrap().topics.len(), 1, "not __consumer_offsets");
    assert_eq!(write_marker(&user, 0, false).await, Err(E::ClusterAuthorizationFailed));
    user.commit().await.unwrap();
}
