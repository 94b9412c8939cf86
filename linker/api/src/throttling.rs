//! The clients of a migration that a cluster throttles.

use serde::{Deserialize, Serialize};
use towpath_plans::model::format_rounded;
use utoipa::ToSchema;

/// A client that a cluster has throttled in the last minute, usually because of a quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ThrottledClient {
    /// The cluster's name in the service configuration.
    pub cluster: String,
    /// The client ID that the cluster sees.
    pub client_id: String,
    /// Whether this is a producer that the bundled broker forwards. Otherwise it is a client of the service,
    /// which all families share.
    pub is_forwarded: bool,
    /// The throttled request, such as `Fetch`.
    pub request: String,
    /// The throttle time of the latest throttled response, in milliseconds.
    pub throttle_ms: u64,
}

impl std::fmt::Display for ThrottledClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ThrottledClient { cluster, client_id, request, .. } = self;
        let client = if self.is_forwarded { "the forwarded producer" } else { "Towpath's client" };
        let time = format_rounded(self.throttle_ms);
        write!(f, "{cluster} throttles {client} {client_id:?}: {time} after a {request} request")
    }
}
