//! Creates ACLs with an administrator's login, for `towpath plan permissions --apply`.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use towpath_acl::ResourceType;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::{acls_of_cluster, add_acls, list_acls};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::acls::Acl;
use towpath_plans::gates::{Condition, Right};
use towpath_wire::client::{Capability, Client};

use super::{DefaultAccess, principal};

/// Brokers learn of new ACLs a moment after the controller, and the next command would miss them.
const LISTED_WITHIN: Duration = Duration::from_secs(10);

/// An administrator's connection to a cluster that has an authorizer.
pub struct Administrator {
    cluster: Cluster,
    side: Side,
    pub acls: Vec<Acl>,
    pub topics: Vec<String>,
}

impl Administrator {
    /// `None` if the cluster has no authorizer.
    ///
    /// # Errors
    /// The cluster does not respond, or the login may not list ACLs.
    pub async fn open(cluster: Cluster, side: Side) -> Result<Option<Administrator>, LinkerError> {
        if !cluster.client.offers(Capability::Acls) {
            return Ok(None);
        }
        let mut acls = match acls_of_cluster(&cluster.client).await {
            Ok(Some(acls)) => acls,
            Ok(None) => return Ok(None),
            Err(error) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
                return Err(not_an_administrator(&cluster, side));
            }
            Err(error) => return Err(LinkerError::cluster(side, "list ACLs")(error)),
        };
        acls.extend(list_acls(&cluster, side).await?.unwrap_or_default());
        let listed =
            cluster.client.metadata_all().await.map_err(LinkerError::cluster(side, "list topics"))?;
        Ok(Some(Administrator { topics: listed.topics.into_keys().collect(), cluster, side, acls }))
    }

    /// The ACLs that grant a permission on this version of Kafka.
    pub fn acls_for(&self, right: &Right, principal: &str) -> Vec<Acl> {
        let (client, acls) = (&self.cluster.client, Acl::granting(right, principal));
        match right.condition {
            // The release that dropped the need for IdempotentWrite (KIP-679) added DescribeCluster.
            Condition::OldSource if client.supports(ApiKey::DescribeCluster as i16, 0) => Vec::new(),
            Condition::ConsumerProtocol if !client.supports(ApiKey::ConsumerGroupHeartbeat as i16, 0) => {
                Vec::new()
            }
            _ if client.offers(Capability::PrefixedAcls) => acls,
            _ => acls.iter().flat_map(|acl| acl.without_prefix(&self.topics)).collect(),
        }
    }

    /// Whether the cluster denies the service a resource without ACLs. If it does not, the service is a super
    /// user, or the cluster has `allow.everyone.if.no.acl.found`, which brokers do not report.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn denies_by_default(&self, service: &Client) -> Result<bool, LinkerError> {
        let failed = LinkerError::cluster(self.side, "check the access to resources without ACLs");
        Ok(DefaultAccess::probe(service, &self.acls).await.map_err(failed)? == DefaultAccess::Denied)
    }

    /// Creates the ACLs, and waits until a broker lists them.
    ///
    /// # Errors
    /// The cluster rejects an ACL; others may have been created.
    pub async fn create(&self, acls: &BTreeSet<Acl>) -> Result<(), LinkerError> {
        let Administrator { cluster, side, .. } = self;
        match add_acls(cluster, *side, &Vec::from_iter(acls.iter().cloned())).await {
            Err(LinkerError::Answer { .. }) => return Err(not_an_administrator(cluster, *side)),
            added => added?,
        }
        let mut delays = RetryPolicy::within(LISTED_WITHIN).delays(cluster.client.env());
        while let Some(delay) = delays.next_delay() {
            let listed = BTreeSet::from_iter(list_acls(cluster, *side).await?.unwrap_or_default());
            if acls.iter().all(|acl| acl.kind == ResourceType::Cluster || listed.contains(acl)) {
                break;
            }
            cluster.client.env().sleep(delay).await;
        }
        Ok(())
    }
}

fn not_an_administrator(cluster: &Cluster, side: Side) -> LinkerError {
    LinkerError::refused(
        format!("{} may not manage the ACLs of {}", principal(&cluster.config), cluster.name),
        format!("pass --{side}-admin with the properties file of a user that has Alter on the cluster"),
    )
}
