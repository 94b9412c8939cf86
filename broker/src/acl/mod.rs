//! ACLs, in the types of Apache Kafka (`org.apache.kafka.common.acl` and `.resource`).
//!
//! [`Acls`] holds all of a cluster and finds those that concern one client and resource. `authorizer` decides
//! by them, the metadata stores them.

mod filter;
mod index;

use std::fmt;
use std::net::IpAddr;

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use towpath_acl::WILDCARD;
pub use towpath_acl::{Operation, Pattern, PatternFilter, Permission, ResourceType};

pub use self::filter::AclFilter;
pub use self::index::{Acls, Rights};
use crate::principal::Principal;

/// The name of the one resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Allows or denies one operation on the resources of a pattern to a principal from a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// What kind of resource it concerns.
    pub resource_type: ResourceType,
    /// The resource's name or prefix; `*`: all names.
    pub name: String,
    /// How the name is compared.
    pub pattern: Pattern,
    /// Whom it concerns; `User:*`: everybody.
    pub principal: Principal,
    /// The client's address or subnet, as [`canonical_host`] writes it; `*`: any.
    pub host: String,
    /// What it allows or denies.
    pub operation: Operation,
    /// Which of the two.
    pub permission: Permission,
}

/// As `User:ann may Read Topic "views"`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { resource_type, name, principal, host, operation, .. } = self;
        let may = if self.permission == Permission::Allow { "may" } else { "may not" };
        let names = if self.pattern == Pattern::Prefixed { " that begins with" } else { "" };
        write!(f, "{principal} {may} {operation:?} {resource_type:?}{names} {name:?}")?;
        if host == WILDCARD { Ok(()) } else { write!(f, " from {host}") }
    }
}

/// A resource that a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Resource<'static> =
        Resource { resource_type: ResourceType::Cluster, name: CLUSTER_NAME };

    pub fn topic(name: &'a str) -> Resource<'a> {
        Resource { resource_type: ResourceType::Topic, name }
    }

    /// A consumer group.
    pub fn group(name: &'a str) -> Resource<'a> {
        Resource { resource_type: ResourceType::Group, name }
    }

    pub fn transactional_id(name: &'a str) -> Resource<'a> {
        Resource { resource_type: ResourceType::TransactionalId, name }
    }

    /// The error that Kafka returns when access to this resource is denied.
    pub fn authorization_error(self) -> ResponseError {
        match self.resource_type {
            ResourceType::Topic => ResponseError::TopicAuthorizationFailed,
            ResourceType::Group => ResponseError::GroupAuthorizationFailed,
            ResourceType::TransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
            ResourceType::DelegationToken => ResponseError::DelegationTokenAuthorizationFailed,
            ResourceType::Cluster | ResourceType::User => ResponseError::ClusterAuthorizationFailed,
        }
    }
}

/// A host of an ACL or a filter in the one form that is stored. An IPv6 address has several. A subnet is
/// stored as it was written. So is any other text, which matches no client, as in Kafka.
pub fn canonical_host(host: &str) -> String {
    host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |host| host.to_canonical().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_an_acl_does_not_change() {
        let stored = concat!(
            r#"{"resource_type":"transactional_id","name":"pay-","pattern":"prefixed","principal":"User:ann","#,
            r#""host":"*","operation":"describe_configs","permission":"deny"}"#
        );
        let acl = Acl {
            resource_type: ResourceType::TransactionalId,
            name: "pay-".to_owned(),
            pattern: Pattern::Prefixed,
            principal: Principal::user("ann"),
            host: WILDCARD.to_owned(),
            operation: Operation::DescribeConfigs,
            permission: Permission::Deny,
        };
        assert_eq!(serde_json::to_string(&acl).unwrap(), stored);
        assert_eq!(serde_json::from_str::<Acl>(stored).unwrap(), acl);
        assert_eq!(
            acl.to_string(),
            r#"User:ann may not DescribeConfigs TransactionalId that begins with "pay-""#
        );
    }
}
