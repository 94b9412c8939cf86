//! Connections that idle clients lend to each other.

use std::sync::Arc;
use std::time::Duration;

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
