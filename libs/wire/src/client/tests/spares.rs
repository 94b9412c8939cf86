//! Connections that idle clients lend to each other.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kafka_protocol::messages::ApiKey;
use towpath_env::Env;

use super::mock::{Call, Mock};
use crate::client::{SpareConnections, To};

#[tokio::test]
async fn an_idle_client_lends_its_connection_and_remembers_the_brokers_versions() {
    let mock = Mock::start(|_: &Call| None).await;
    let (idle, busy) = (mock.client().await, mock.client().await);
    let spares = Arc::<SpareConnections>::default();
    idle.use_spares(&spares);
    busy.use_spares(&spares);
    let lent = Arc::downgrade(&idle.inner.pool.any().unwrap());
    idle.lend_connections(true);
    let collected = async {
        loop {
            if let Some(connection) = spares.take(&mock.address) {
                return connection;
            }
            Env::real().sleep(Duration::from_millis(20)).await;
        }
    };
    let connection = tokio::time::timeout(Duration::from_secs(30), collected).await.unwrap();
    assert_eq!(Arc::as_ptr(&connection), lent.as_ptr());
    assert!(idle.inner.pool.any().is_none() && busy.inner.pool.any().is_some());
    assert!(idle.supports(ApiKey::ListOffsets as i16, 7));

    drop(lent);
    busy.return_connection(connection);
    let logins = mock.count(ApiKey::ApiVersions);
    let borrowed = busy.borrow_connection(To::Broker(busy.brokers()[0].id)).await.unwrap();
    busy.return_connection(borrowed);
    idle.metadata(&["t"]).await.unwrap();
    assert_eq!(mock.count(ApiKey::ApiVersions), logins);
}

#[tokio::test]
async fn a_spare_is_not_lent_during_its_check_and_the_others_are() {
    let mock = Mock::start(|_: &Call| None).await;
    let client = mock.client().await;
    let spares = Arc::<SpareConnections>::default();
    client.use_spares(&spares);
    for _ in 0..2 {
        let connection = client.connection(To::Broker(client.brokers()[0].id)).await.unwrap();
        client.return_connection(connection);
    }
    let mut checking = Box::pin(spares.check());
    assert!(checking.as_mut().now_or_never().is_none());
    assert!(spares.take(&mock.address).unwrap().is_unused());
    assert!(spares.take(&mock.address).is_none());
    checking.await;
    assert!(spares.take(&mock.address).is_some());
}
