//! Clients that share an observer: batches, their failures, and the clients' own connections.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, HeartbeatRequest, HeartbeatResponse, MetadataRequest};

use super::admin::offsets;
use super::mock::{Call, Mock, Reply, answer};
use crate::client::admin::{OffsetSpec, cluster_operations, list_offset};
use crate::client::{Client, ClientError, ClusterObserver, To, TopicPartition, Urgency};

async fn clients(mock: &Mock) -> [Client; 3] {
    let observer = ClusterObserver::default();
    let clients = [mock.client().await, mock.client().await, mock.client().await];
    for client in &clients {
        observer.add(client);
    }
    clients
}

async fn end_of(client: &Client, partition: i32, urgency: Urgency) -> Result<i64, ClientError> {
    let id = TopicPartition::new("t", partition);
    Ok(urgency.scope(list_offset(client, &id, OffsetSpec::Latest)).await?.offset)
}

#[tokio::test]
async fn polls_share_a_request_and_only_the_client_with_a_retriable_error_repeats_it() {
    let calls = AtomicUsize::new(0);
    let mock = Mock::start(move |call: &Call| {
        (call.api == ApiKey::ListOffsets).then(|| {
            let is_first = calls.fetch_add(1, Ordering::Relaxed) == 0;
            offsets(call, |index| match index {
                2 => ResponseError::TopicAuthorizationFailed.code(),
                3 if is_first => ResponseError::NotLeaderOrFollower.code(),
                _ => 0,
            })
        })
    })
    .await;
    let [first, second, third] = clients(&mock).await;
    let (healthy, denied, moved) = tokio::join!(
        end_of(&first, 1, Urgency::Periodic),
        end_of(&second, 2, Urgency::Periodic),
        end_of(&third, 3, Urgency::Periodic)
    );
    assert_eq!(healthy.unwrap(), 1);
    assert_eq!(denied.unwrap_err().code(), Some(ResponseError::TopicAuthorizationFailed));
    assert_eq!(moved.unwrap(), 3);
    let calls = mock.calls(ApiKey::ListOffsets);
    assert_eq!(calls.len(), 2);
    assert_ne!(calls[0].connection, calls[1].connection);
}

#[tokio::test]
async fn urgent_requests_and_the_polls_of_a_guarded_client_are_not_batched() {
    let mock =
        Mock::start(|call: &Call| (call.api == ApiKey::ListOffsets).then(|| offsets(call, |_| 0))).await;
    let [first, second, third] = clients(&mock).await;
    let _own = second.use_own_connections();
    tokio::try_join!(
        end_of(&first, 1, Urgency::Urgent),
        end_of(&second, 2, Urgency::Periodic),
        end_of(&third, 3, Urgency::Periodic)
    )
    .unwrap();
    assert_eq!(mock.count(ApiKey::ListOffsets), 3);
}

#[tokio::test]
async fn the_concurrent_urgent_queries_of_one_client_are_batched_on_its_own_connection() {
    let mock =
        Mock::start(|call: &Call| (call.api == ApiKey::ListOffsets).then(|| offsets(call, |_| 0))).await;
    let [client, _second, _third] = clients(&mock).await;
    let ends = try_join_all([1, 2, 3, 3].map(|partition| end_of(&client, partition, Urgency::Urgent))).await;
    assert_eq!(ends.unwrap(), [1, 2, 3, 3]);
    let calls = mock.calls(ApiKey::ListOffsets);
    assert_eq!(calls.len(), 2, "the first caller's, and one for all that came during it");
    assert_eq!(calls[0].connection, calls[1].connection);
}

#[tokio::test]
async fn clients_share_the_query_for_their_operations_on_the_cluster() {
    let mock = Mock::start(|_: &Call| None).await;
    let [first, second, _third] = clients(&mock).await;
    let queries = async { tokio::try_join!(cluster_operations(&first), cluster_operations(&second)) };
    Urgency::Periodic.scope(queries).await.unwrap();
    // The mock has no DescribeCluster.
    let mut calls = mock.calls(ApiKey::Metadata);
    calls.retain(|call| call.read::<MetadataRequest>().include_cluster_authorized_operations);
    assert_eq!(calls.len(), 1);
}

#[tokio::test]
async fn heartbeats_share_a_connection_that_no_listing_uses() {
    let mock = Mock::start(|call: &Call| {
        (call.api == ApiKey::Heartbeat)
            .then(|| answer::<HeartbeatRequest>(call.version, &HeartbeatResponse::default()))
    })
    .await;
    let [first, second, third] = clients(&mock).await;
    let polls = async {
        first.send(To::Coordinator("a".into()), HeartbeatRequest::default()).await.unwrap();
        second.send(To::Coordinator("b".into()), HeartbeatRequest::default()).await.unwrap();
        third.send(To::Any, MetadataRequest::default()).await.unwrap();
    };
    Urgency::Periodic.scope(polls).await;
    let heartbeats = mock.calls(ApiKey::Heartbeat);
    assert_eq!(heartbeats[0].connection, heartbeats[1].connection);
    assert_ne!(mock.calls(ApiKey::Metadata).last().unwrap().connection, heartbeats[0].connection);
}

#[tokio::test]
async fn heartbeats_leave_a_shared_connection_that_the_broker_has_muted() {
    let muted = OnceLock::new();
    let mock = Mock::start(move |call: &Call| {
        (call.api == ApiKey::Heartbeat).then(|| {
            if call.connection == *muted.get_or_init(|| call.connection) {
                Reply::Silence
            } else {
                answer::<HeartbeatRequest>(call.version, &HeartbeatResponse::default())
            }
        })
    })
    .await;
    for client in &clients(&mock).await {
        let heartbeat = client.send(To::Coordinator("a".into()), HeartbeatRequest::default());
        Urgency::Periodic.scope(heartbeat).await.unwrap();
    }
    let heartbeats = mock.calls(ApiKey::Heartbeat);
    let connections = BTreeSet::from_iter(heartbeats.iter().map(|call| call.connection));
    // Only the first client has waited for the shared connection.
    assert_eq!((heartbeats.len(), connections.len()), (4, 4));
}

#[tokio::test]
async fn a_contact_continues_on_another_open_connection_but_not_on_a_new_one() {
    let mock = Mock::start(|_: &Call| None).await;
    let [first, _second, _third] = clients(&mock).await;
    let coordinator = To::Coordinator("a".into());
    let shared = Urgency::Periodic.scope(first.contact(&coordinator)).await.unwrap();
    assert!(first.contact(&coordinator).await.unwrap().continues(&shared));

    first.close();
    assert!(Urgency::Periodic.scope(first.contact(&coordinator)).await.unwrap().continues(&shared));
    assert!(!first.contact(&coordinator).await.unwrap().continues(&shared));
}
