//! Queries a bundled broker about its store.

use std::collections::BTreeMap;

use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_wire::client::{Client, To};
use towpath_wire::private::{
    INSPECT_STORE, InspectStoreRequest, InspectStoreResponse, MIRROR_APPEND, StoreCounters,
};

pub(super) fn is_bundled(client: &Client) -> bool {
    client.supports(MIRROR_APPEND, 0)
}

/// The brokers of a cluster keep their write-ahead logs in the store, so any of them lists and searches the
/// records of all.
pub(super) async fn inspect(
    client: &Client,
    side: Side,
    request: &InspectStoreRequest,
) -> Result<InspectStoreResponse, LinkerError> {
    inspect_on(client, side, &To::Any, request).await
}

async fn inspect_on(
    client: &Client,
    side: Side,
    to: &To,
    request: &InspectStoreRequest,
) -> Result<InspectStoreResponse, LinkerError> {
    if !client.supports(INSPECT_STORE, 0) {
        let problem = "this version of the bundled broker does not report on its store".into();
        return Err(LinkerError::Answer { side, problem, fix: "upgrade the broker".into() });
    }
    let mut response =
        client.inspect_store(to, request).await.map_err(LinkerError::cluster(side, "inspect the store"))?;
    match response.error.take() {
        Some(error) => {
            Err(LinkerError::Answer { side, problem: error.message, fix: error.fix.unwrap_or_default() })
        }
        None => Ok(response),
    }
}

/// The counters of each running broker, by its ID.
pub(super) struct Counters(pub BTreeMap<i32, StoreCounters>);

/// `None` unless every broker reports its counters.
pub(super) async fn counters(client: &Client, side: Side) -> Option<Counters> {
    client.metadata::<&str>(&[]).await.ok()?;
    let mut all = BTreeMap::new();
    for broker in client.brokers() {
        let response = inspect_on(client, side, &To::Broker(broker.id), &InspectStoreRequest::Count).await;
        all.insert(broker.id, response.ok()?.counters?);
    }
    Some(Counters(all))
}

impl Counters {
    /// The read requests of all brokers; `None` if one has started or stopped meanwhile, because its count is
    /// incomplete.
    pub fn gets_since(&self, before: &Counters) -> Option<u64> {
        if !self.0.keys().eq(before.0.keys()) {
            return None;
        }
        let pairs = self.0.values().zip(before.0.values());
        pairs
            .map(|(now, before)| {
                now.gets.checked_sub(before.gets).filter(|_| now.uptime_ms >= before.uptime_ms)
            })
            .sum()
    }
}
