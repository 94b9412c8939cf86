//! Whether a source allows this broker to forward. The linking service does not have the broker's credentials, so it asks the broker.

use std::time::Duration;

use futures::FutureExt;
use towpath_acl::Operation;
use towpath_wire::client::admin::{OPERATIONS_NOT_REPORTED, may_write_transactional_ids, topic_operations};
use towpath_wire::private::{ForwardingAccess, ForwardingCheck};

use super::{Forwarding, Source};

/// Later responses on the linking service's connection wait for this one.
const CHECK_WITHIN: Duration = Duration::from_secs(5);

impl Forwarding {
    /// `None`: this broker does not forward to that source.
    ///
    /// # Errors
    /// Why the source did not respond.
    pub async fn check(&self, check: &ForwardingCheck) -> Result<Option<ForwardingAccess>, String> {
        let Ok(source) = self.source(&check.source_cluster_id) else { return Ok(None) };
        let Some(client) = source.client.get() else { return Ok(None) };
        // Boxed, because the futures of a request handler are nested deeply.
        let topics = topic_operations(client, check.topics.clone()).boxed();
        let topics = tokio::select! {
            topics = topics => topics.map_err(|error| error.to_string())?,
            () = client.env().sleep(CHECK_WITHIN) => return Err(format!("no response within {CHECK_WITHIN:?}")),
        };
        let denied = topics.into_iter().filter(|(_, topic)| {
            topic.allowed != OPERATIONS_NOT_REPORTED && topic.allowed & Operation::Write.bit() == 0
        });
        let denied = denied.map(|(name, _)| name).collect();
        Ok(Some(ForwardingAccess { principal: source.principal(), denied }))
    }
}

impl Source {
    /// The transactional IDs on which the source denies this broker Write. The error says why the source did not respond.
    pub async fn denied_transactional_ids(&self, ids: Vec<String>) -> Result<Vec<String>, String> {
        let client = self.client.get().ok_or("the source is not reachable yet")?;
        let allowed =
            tokio::time::timeout(CHECK_WITHIN, may_write_transactional_ids(client, ids).boxed()).await;
        let allowed = allowed.map_err(|_| format!("the source did not respond within {CHECK_WITHIN:?}"))?;
        Ok(allowed
            .map_err(|error| error.to_string())?
            .into_iter()
            .filter(|(_, allowed)| !allowed)
            .map(|(id, _)| id)
            .collect())
    }
}
