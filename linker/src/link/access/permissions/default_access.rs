//! What a cluster does with a resource that has no ACL. Kafka does not report the value of
//! `allow.everyone.if.no.acl.found`, so the service finds it out with its own login.

use kafka_protocol::ResponseError;
use towpath_acl::{Operation, ResourceType};
use towpath_linker_base::cluster::acls::acls_of_cluster;
use towpath_plans::acls::{Acl, CLUSTER_NAME, is_without_acl};
use towpath_wire::client::admin::{
    ConfigResource, OPERATIONS_NOT_REPORTED, cluster_operations, describe_configs, group_operations,
    may_write_transactional_ids, topic_operations,
};
use towpath_wire::client::{Client, ClientError};

/// Names that no application uses. They have no common prefix, so a prefixed ACL covers at most one.
const UNUSED_NAMES: [&str; 2] = ["towpath-permissions-probe", "0-towpath-permissions-probe"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultAccess {
    Denied,
    Allowed,
    /// The service is not denied, but it may be a super user.
    Unknown,
}

impl DefaultAccess {
    /// The bundled broker reports its setting, which a probe by a super user cannot find.
    pub async fn reported(service: &Client) -> Option<DefaultAccess> {
        let broker = ConfigResource::Broker(service.brokers().first()?.id);
        let configs = describe_configs(service, &[broker]).await.ok()?.into_values().next()?.ok()?;
        let allows: bool = configs.get("allow.everyone.if.no.acl.found")?.value.as_ref()?.parse().ok()?;
        Some(if allows { DefaultAccess::Allowed } else { DefaultAccess::Denied })
    }

    /// `acls` are all ACLs of the cluster to which `service` is connected.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn probe(service: &Client, acls: &[Acl]) -> Result<DefaultAccess, ClientError> {
        let unused = |kind| {
            let name = UNUSED_NAMES.into_iter().find(|name| is_without_acl(acls, (kind, name)));
            Vec::from_iter(name.map(str::to_owned))
        };
        let is_denied = |error: &ClientError| {
            matches!(
                error.code(),
                Some(ResponseError::GroupAuthorizationFailed | ResponseError::ClusterAuthorizationFailed)
            )
        };
        let topics = topic_operations(service, unused(ResourceType::Topic)).await?;
        if topics.values().any(|topic| topic.allowed == 0) {
            return Ok(DefaultAccess::Denied);
        }
        let ids = may_write_transactional_ids(service, unused(ResourceType::TransactionalId)).await?;
        if ids.values().any(|may_write| !may_write) {
            return Ok(DefaultAccess::Denied);
        }
        let groups = group_operations(service, &unused(ResourceType::Group)).await?;
        let is_cluster_open = is_without_acl(acls, (ResourceType::Cluster, CLUSTER_NAME));
        if groups.values().any(|group| group.as_ref().is_err_and(is_denied))
            || (is_cluster_open && acls_of_cluster(service).await.as_ref().is_err_and(is_denied))
        {
            return Ok(DefaultAccess::Denied);
        }
        // A super user has every operation, including the one that only brokers need.
        let of_cluster = cluster_operations(service).await?;
        let is_ordinary_user =
            of_cluster != OPERATIONS_NOT_REPORTED && of_cluster & Operation::ClusterAction.bit() == 0;
        let was_allowed = topics.values().any(|topic| topic.allowed != OPERATIONS_NOT_REPORTED)
            || groups.values().any(Result::is_ok);
        Ok(if is_ordinary_user && was_allowed { DefaultAccess::Allowed } else { DefaultAccess::Unknown })
    }
}
