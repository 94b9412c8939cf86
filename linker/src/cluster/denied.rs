//! Whom the source's ACLs keep from reading on there, or from writing: the only stop that lasts.

use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use kafka_protocol::protocol::StrBytes;
pub use towpath_acl::EVERYBODY;
use towpath_acl::{ANY, Operation, PatternFilter, Permission, ResourceType};
use towpath_wire::client::{Client, To};

/// What is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// To join a group.
    Group,
    /// To write to a topic.
    Topic,
}

impl Denial {
    fn resource_type(self) -> ResourceType {
        match self {
            Denial::Group => ResourceType::Group,
            Denial::Topic => ResourceType::Topic,
        }
    }

    /// Whether a DENY ACL with this operation code denies the access.
    fn is_caused_by(self, code: i8) -> bool {
        let required = match self {
            Denial::Group => Operation::Read,
            Denial::Topic => Operation::Write,
        };
        Operation::from_code(code).is_some_and(|operation| operation.denies(required))
    }
}

/// Whom deny ACLs stop.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Denied {
    /// Everybody, from everywhere. Super users excepted: no ACL binds them.
    pub everybody: bool,
    /// Whom else; who clients are to the cluster, no answer of Kafka's tells.
    pub others: Vec<String>,
}

impl Denied {
    /// Asks a cluster. One without ACLs, or one that does not show them, proves nothing.
    pub async fn from(client: &Client, what: Denial, name: &str) -> Denied {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(what.resource_type() as i8)
            .with_resource_name_filter(Some(StrBytes::from_string(name.to_owned())))
            .with_pattern_type_filter(PatternFilter::MATCH)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(Permission::Deny as i8);
        match client.send(To::Any, request).await {
            Ok(answer) => Denied::by(&answer, what),
            Err(_) => Denied::default(),
        }
    }

    fn by(answer: &DescribeAclsResponse, what: Denial) -> Denied {
        let acls = answer.resources.iter().flat_map(|resource| &resource.acls);
        let mut denied = Denied::default();
        for acl in acls
            .filter(|acl| acl.permission_type == Permission::Deny as i8 && what.is_caused_by(acl.operation))
        {
            match (acl.principal.as_str(), acl.host.as_str()) {
                (EVERYBODY, "*") => denied.everybody = true,
                (principal, "*") => denied.others.push(principal.to_owned()),
                (principal, host) => denied.others.push(format!("{principal} at {host}")),
            }
        }
        denied
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};

    use super::*;

    /// Wire codes of permission types and operations.
    const DENY: i8 = 2;
    const ALLOW: i8 = 3;
    const ALL: i8 = 2;
    const READ: i8 = 3;
    const WRITE: i8 = 4;
    const DESCRIBE: i8 = 8;

    fn denied(
        what: Denial,
        (principal, host): (&'static str, &'static str),
        operation: i8,
        permission: i8,
    ) -> Denied {
        let acl = AclDescription::default()
            .with_principal(StrBytes::from_static_str(principal))
            .with_host(StrBytes::from_static_str(host))
            .with_operation(operation)
            .with_permission_type(permission);
        let resource = DescribeAclsResource::default().with_acls(vec![acl]);
        Denied::by(&DescribeAclsResponse::default().with_resources(vec![resource]), what)
    }

    #[test]
    fn only_a_deny_acl_for_everybody_from_everywhere_is_a_stop() {
        let (group, all) = (Denial::Group, (EVERYBODY, "*"));
        assert!(denied(group, all, ALL, DENY).everybody && denied(group, all, READ, DENY).everybody);
        assert!(denied(Denial::Topic, all, WRITE, DENY).everybody);
        assert!(!denied(Denial::Topic, all, READ, DENY).everybody, "whoever may not read may write");
        assert!(!denied(group, (EVERYBODY, "10.0.0.7"), READ, DENY).everybody);
        assert!(!denied(group, all, DESCRIBE, DENY).everybody);
        assert!(!denied(group, all, READ, ALLOW).everybody);
        let bob = denied(group, ("User:bob", "*"), READ, DENY);
        assert_eq!(bob, Denied { everybody: false, others: vec!["User:bob".into()] });
        assert_eq!(denied(group, ("User:bob", "10.0.0.7"), READ, DENY).others, ["User:bob at 10.0.0.7"]);
    }
}
