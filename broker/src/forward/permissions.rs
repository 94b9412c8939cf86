//! Whether a source allows this broker to forward. The linking service does not have the broker's
//! credentials, so it asks the broker.

use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join3;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::HeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use towpath_acl::Operation;
use towpath_wire::client::admin::{
    OPERATIONS_NOT_REPORTED, has_idempotent_write, may_write_transactional_ids, topic_operations,
};
use towpath_wire::client::{Client, ClientError, To};
use towpath_wire::private::{ForwardingAccess, ForwardingCheck};

use super::{Bypass, Forwarding, Source};
use crate::acl::Resource;
use crate::metadata::Image;

/// Later responses on the linking service's connection wait for this one.
const CHECK_WITHIN: Duration = Duration::from_secs(5);

impl Forwarding {
    /// `None`: this broker does not forward to that source.
    ///
    /// # Errors
    /// Why the source did not respond.
    pub async fn check(
        &self,
        image: &Image,
        check: &ForwardingCheck,
    ) -> Result<Option<ForwardingAccess>, String> {
        let Ok(source) = self.source(&check.source_cluster_id) else { return Ok(None) };
        let Some(client) = source.client.get() else { return Ok(None) };
        // Boxed, because the futures of a request handler are nested deeply.
        let topics = topic_operations(client, check.topics.clone()).boxed();
        let groups = denied_groups(client, &check.groups).boxed();
        let (topics, denied_groups, idempotent_write) = tokio::select! {
            all = try_join3(topics, groups, has_idempotent_write(client).boxed()) => all.map_err(|error| error.to_string())?,
            () = client.env().sleep(CHECK_WITHIN) => return Err(format!("no response within {CHECK_WITHIN:?}")),
        };
        let denied = |operation: Operation| {
            let denied = topics.iter().filter(|(_, topic)| {
                topic.allowed != OPERATIONS_NOT_REPORTED && topic.allowed & operation.bit() == 0
            });
            denied.map(|(name, _)| name.clone()).collect()
        };
        let mut switched_addresses = client.config().bootstrap.clone();
        switched_addresses.retain(|address| client.config().pin.is_switched(address));
        Ok(Some(ForwardingAccess {
            switched_addresses,
            bypasses_acls: check.topics.iter().any(|topic| {
                matches!(
                    source.bypass(image, Resource::topic(topic)),
                    Some(Bypass::Acls | Bypass::AclsOfResource)
                )
            }),
            principal: source.principal(),
            denied: denied(Operation::Write),
            unreadable_topics: denied(Operation::Read),
            denied_groups,
            lacks_idempotent_write: idempotent_write == Some(false),
        }))
    }
}

/// Sends a heartbeat without a member ID for each group. Every broker of every version checks Read before it
/// rejects that request.
async fn denied_groups(client: &Client, groups: &[String]) -> Result<Vec<String>, ClientError> {
    let mut denied = Vec::new();
    for group in groups {
        let request = HeartbeatRequest::default().with_group_id(StrBytes::from_string(group.clone()).into());
        let response = client.send_once(&To::Any, &request, None).await?;
        if response.error_code == ResponseError::GroupAuthorizationFailed.code() {
            denied.push(group.clone());
        }
    }
    Ok(denied)
}

impl Source {
    /// The transactional IDs on which the source denies this broker Write. The error says why the source did
    /// not respond.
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
