//! Clients that share an observer: batches, their failures, and the clients' own connections.

use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use super::admin::offsets;
use super::mock::{Call, Mock};
use crate::client::admin::{OffsetSpec, list_offset};
use crate::client::{Client, ClientError, ClusterObserver, TopicPartition, Urgency};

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
