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

/// `None` if the cluster does not report them.
pub(super) async fn counters(client: &Client, side: Side) -> Option<StoreCounters> {
    inspect(client, side, &InspectStoreRequest::Count).await.ok()?.counters
}
