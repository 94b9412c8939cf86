//! Queries a bundled broker about its store.

use towpath_plans::Side;
use towpath_wire::client::{Client, To};
use towpath_wire::private::{
    INSPECT_STORE, InspectStoreRequest, InspectStoreResponse, MIRROR_APPEND, StoreCounters,
};

use crate::error::LinkerError;

pub(super) fn is_bundled(client: &Client) -> bool {
    client.supports(MIRROR_APPEND, 0)
}

pub(super) async fn inspect(
    client: &Client,
    side: Side,
    request: &InspectStoreRequest,
) -> Result<InspectStoreResponse, LinkerError> {
    if !client.supports(INSPECT_STORE, 0) {
        let problem = "this version of the bundled broker does not report on its store".into();
        return Err(LinkerError::Answer { side, problem, fix: "upgrade the broker".into() });
    }
    let mut response = client
        .inspect_store(&To::Any, request)
        .await
        .map_err(LinkerError::cluster(side, "inspect the store"))?;
    match response.error.take() {
        Some(error) => {
            Err(LinkerError::Answer { side, problem: error.message, fix: error.fix.unwrap_or_default() })
        }
        None => Ok(response),
    }
}

/// The sums over all brokers, with their mean uptime. `None` if a broker does not report its counters.
pub(super) async fn counters(client: &Client) -> Option<StoreCounters> {
    if !client.supports(INSPECT_STORE, 0) {
        return None;
    }
    let mut each = Vec::new();
    for id in client.metadata::<&str>(&[]).await.ok()?.brokers.into_keys() {
        each.push(client.inspect_store(&To::Broker(id), &InspectStoreRequest::Count).await.ok()?.counters?);
    }
    let sum = |of: fn(&StoreCounters) -> u64| each.iter().map(of).sum::<u64>();
    Some(StoreCounters {
        is_folder: each.first()?.is_folder,
        uptime_ms: sum(|one| one.uptime_ms) / each.len() as u64,
        appended_bytes: sum(|one| one.appended_bytes),
        puts: sum(|one| one.puts),
        gets: sum(|one| one.gets),
    })
}
