//! Addresses that no longer lead to the client's cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, HeartbeatRequest, MetadataRequest, MetadataResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::mock::{Call, Mock, answer, metadata, offering};
use crate::client::To;

/// A bootstrap address that advertises `broker`, and belongs to another cluster once the flag is set.
async fn bootstrap_of(broker: &str) -> (Mock, Arc<AtomicBool>) {
    let broker = broker.to_owned();
    let switch = Arc::new(AtomicBool::new(false));
    let is_switched = switch.clone();
    let mock = Mock::start(move |call: &Call| {
        let id = if is_switched.load(Ordering::Relaxed) { "other" } else { "mock" };
        let response = metadata(&[(1, broker.as_str())]).with_cluster_id(Some(StrBytes::from_static_str(id)));
        (call.api == ApiKey::Metadata).then(|| answer::<MetadataRequest>(call.version, &response))
    });
    (mock.await, switch)
}

#[tokio::test]
async fn a_new_client_finds_the_pinned_cluster_after_the_bootstrap_address_is_switched() {
    let broker = Mock::start(|_: &Call| None).await;
    let (bootstrap, switch) = bootstrap_of(&broker.address).await;
    let config = bootstrap.config();
    config.pin.set("mock");
    let running = bootstrap.connect(config.clone()).await.unwrap();
    switch.store(true, Ordering::Relaxed);
    assert_eq!(running.metadata_all().await.unwrap().cluster_id, "mock");
    assert_eq!(bootstrap.connect(config.clone()).await.unwrap().cluster_id(), "mock");
    config.pin.clear();
    assert_eq!(bootstrap.connect(config).await.unwrap().cluster_id(), "other");
}

#[tokio::test]
async fn no_request_reaches_another_cluster_at_the_address_of_a_known_broker() {
    let unused = Mock::start(|_: &Call| None).await;
    let (broker, switch) = bootstrap_of(&unused.address).await;
    let (bootstrap, _) = bootstrap_of(&broker.address).await;
    let client = bootstrap.client().await;
    client.config().pin.set("mock");
    switch.store(true, Ordering::Relaxed);
    let error = client.send_once(&To::Broker(1), &HeartbeatRequest::default(), None).await.unwrap_err();
    assert!(error.is_other_cluster() && error.is_retriable(), "{error}");
    assert!(client.connection(To::Broker(1)).await.is_err());
    assert_eq!(broker.count(ApiKey::Heartbeat), 0);
}

#[tokio::test]
async fn rebootstrap_required_sends_the_client_to_its_bootstrap_address() {
    let stale = Mock::start(|call: &Call| {
        if call.api == ApiKey::ApiVersions {
            return Some(answer::<ApiVersionsRequest>(call.version, &offering(&[(ApiKey::Metadata, 0, 13)])));
        }
        let response = MetadataResponse::default().with_error_code(ResponseError::RebootstrapRequired.code());
        Some(answer::<MetadataRequest>(call.version, &response))
    })
    .await;
    let (bootstrap, _) = bootstrap_of(&stale.address).await;
    let client = bootstrap.client().await;
    client.close();
    client.metadata_all().await.unwrap();
    assert_eq!((stale.count(ApiKey::Metadata), bootstrap.count(ApiKey::Metadata)), (1, 2));
}

#[tokio::test]
async fn an_unreachable_advertised_address_is_blamed_on_the_listener() {
    // A socket that does not listen rejects connections, and keeps its port from other tests.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let (bootstrap, _) = bootstrap_of(&address).await;
    let client = bootstrap.client().await;
    let shared = client.send_once(&To::Broker(1), &HeartbeatRequest::default(), None).await.unwrap_err();
    let dedicated = client.connection(To::Broker(1)).await.map(drop).unwrap_err();
    for error in [shared, dedicated] {
        assert!(error.is_advertised_unreachable() && error.to_string().contains(&address), "{error}");
    }
}
