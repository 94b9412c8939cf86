//! Requests names that no ACL is expected to mention, to learn how the cluster treats resources without ACLs.
//!
//! With `allow.everyone.if.no.acl.found=true`, such resources are open to all clients until an ACL on `*`
//! exists. So the scan proposes an ACL on `*` only if the cluster already denies unused names.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeTransactionsRequest, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use towpath_plans::gates::Resource;
use towpath_wire::client::admin::{group_operations, topic_operations};
use towpath_wire::client::{ClientError, To};

use super::gaps::{Wildcard, is_denial};
use super::{Allowed, Scan};

/// A request for this name is denied unless the principal may describe every name.
pub(super) const PROBE: &str = "towpath-discover-probe";
/// They have no common prefix, because a prefixed ACL of another principal also denies a name.
const PROBES: [&str; 2] = [PROBE, "0-towpath-discover-probe"];

impl Scan<'_> {
    /// Of the ACLs on `*` that would close a gap, those that take no access from other clients.
    pub(super) async fn harmless_wildcards(&mut self) -> BTreeSet<Wildcard> {
        let mut harmless = BTreeSet::new();
        for wildcard in self.gaps.wildcards() {
            self.pace.next("checking for ACLs on unused names", 0, 1).await;
            if self.denied_probes(&wildcard).await.is_ok_and(|denied| denied == PROBES.len()) {
                harmless.insert(wildcard);
            }
        }
        harmless
    }

    /// The number of unused names on which the operation is denied.
    pub(super) async fn denied_probes(&self, wildcard: &Wildcard) -> Result<usize, ClientError> {
        let is_denied = |allowed: i32| !Allowed(allowed).may(wildcard.operation);
        match wildcard.all {
            Resource::Topic(_) | Resource::TopicPrefix(_) => {
                let topics = topic_operations(self.client, PROBES.map(String::from)).await?;
                Ok(topics.values().filter(|topic| is_denied(topic.allowed)).count())
            }
            // The cluster has listed groups, so FindCoordinator does not create `__consumer_offsets`.
            Resource::Group(_) => {
                let groups = group_operations(self.client, &PROBES).await?;
                Ok(groups.values().filter(|outcome| outcome.as_ref().is_err_and(is_denial)).count())
            }
            Resource::TransactionalId(_) | Resource::TransactionalIdPrefix(_) => {
                // Not routed, because FindCoordinator would create `__transaction_state`. The broker checks
                // the permission first.
                let connection = self.client.connection(To::Any).await?;
                let ids = PROBES.map(|name| TransactionalId(StrBytes::from_static_str(name)));
                let request = DescribeTransactionsRequest::default().with_transactional_ids(ids.to_vec());
                let states = connection.send(request).await?.transaction_states;
                let denied = ResponseError::TransactionalIdAuthorizationFailed.code();
                Ok(states.iter().filter(|state| state.error_code == denied).count())
            }
            Resource::Cluster => Ok(0),
        }
    }
}
