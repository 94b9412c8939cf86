//! The ACLs that grant a plan's permissions without taking access from any other client.

use std::collections::BTreeSet;

use super::{Acl, EVERYBODY, Operation, ResourceType, WILDCARD, writers};
use crate::gates::{Resource, Right};

/// The name of the cluster in ACLs.
pub const CLUSTER_NAME: &str = "kafka-cluster";

impl Acl {
    /// Allows an operation on one resource, from any host.
    pub fn allowing(principal: &str, operation: Operation, (kind, name): (ResourceType, &str)) -> Acl {
        Acl {
            kind,
            name: name.into(),
            is_prefix: false,
            principal: principal.into(),
            host: WILDCARD.into(),
            operation,
            allows: true,
        }
    }

    pub fn granting(right: &Right, principal: &str) -> Vec<Acl> {
        let (kind, name, is_prefix) = match &right.resource {
            Resource::Topic(name) => (ResourceType::Topic, name.as_str(), false),
            Resource::TopicPrefix(prefix) if prefix.is_empty() => (ResourceType::Topic, WILDCARD, false),
            Resource::TopicPrefix(prefix) => (ResourceType::Topic, prefix.as_str(), true),
            Resource::Group(name) => (ResourceType::Group, name.as_str(), false),
            Resource::TransactionalId(id) => (ResourceType::TransactionalId, id.as_str(), false),
            Resource::TransactionalIdPrefix(prefix) => (ResourceType::TransactionalId, prefix.as_str(), true),
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME, false),
        };
        let operations = right.operations.iter().filter_map(|name| Operation::from_name(name));
        operations
            .map(|operation| Acl { is_prefix, ..Acl::allowing(principal, operation, (kind, name)) })
            .collect()
    }

    /// The part of this ACL that applies to resources which already have an ACL. With
    /// `allow.everyone.if.no.acl.found`, the other resources need no grant, and their first ACL would deny
    /// all other clients.
    pub fn within(&self, existing: &[Acl]) -> Vec<Acl> {
        if existing.iter().any(|acl| acl.includes(self)) {
            return vec![self.clone()];
        }
        let parts = existing.iter().filter(|acl| self.includes(acl));
        parts.map(|part| Acl { name: part.name.clone(), is_prefix: part.is_prefix, ..self.clone() }).collect()
    }

    /// The same grant before Kafka 2.0. Transactional IDs cannot be listed in advance, so their prefix
    /// becomes a wildcard.
    pub fn without_prefix(&self, topics: &[String]) -> Vec<Acl> {
        let named = |name: &str| Acl { name: name.into(), is_prefix: false, ..self.clone() };
        match self.kind {
            _ if !self.is_prefix => vec![self.clone()],
            ResourceType::Topic => {
                topics.iter().filter(|name| name.starts_with(&self.name)).map(|name| named(name)).collect()
            }
            _ => vec![named(WILDCARD)],
        }
    }

    /// Whether it applies to every resource that `other` applies to.
    pub(super) fn includes(&self, other: &Acl) -> bool {
        self.covers(other.kind, &other.name) && (self.is_prefix || !other.is_prefix || self.name == WILDCARD)
    }
}

/// Whether no ACL applies to a resource, so that `allow.everyone.if.no.acl.found` decides.
pub fn is_without_acl(acls: &[Acl], (kind, name): (ResourceType, &str)) -> bool {
    !acls.iter().any(|acl| acl.covers(kind, name))
}

/// The transactional IDs that the writers of these topics may use, other than Towpath's `own` principals. A
/// prefix ends with `*`.
pub fn transactional_ids_of_writers(acls: &[Acl], topics: &[String], own: &[String]) -> BTreeSet<String> {
    let writers: BTreeSet<String> = topics.iter().flat_map(|topic| writers(acls, topic)).collect();
    let of_writers = acls.iter().filter(|acl| {
        (acl.kind == ResourceType::TransactionalId && acl.allows && acl.operation.allows(Operation::Write))
            && (acl.principal == EVERYBODY || writers.contains(&acl.principal))
            && !own.contains(&acl.principal)
    });
    of_writers.map(|acl| format!("{}{}", acl.name, if acl.is_prefix { "*" } else { "" })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_never_the_first_acl_of_a_resource_on_an_open_cluster() {
        let acl = |pattern: &str| {
            let prefix = pattern.strip_suffix('…');
            Acl {
                is_prefix: prefix.is_some(),
                ..Acl::allowing("User:a", Operation::Read, (ResourceType::Topic, prefix.unwrap_or(pattern)))
            }
        };
        let existing = ["carts", "orders.…"].map(acl);
        for (wanted, granted) in [
            ("views", &[][..]),
            ("carts", &["carts"]),
            ("carts…", &["carts"]),
            ("orders.eu…", &["orders.eu…"]),
            ("ord…", &["orders.…"]),
            ("*", &["carts", "orders.…"]),
        ] {
            assert_eq!(
                acl(wanted).within(&existing),
                Vec::from_iter(granted.iter().map(|one| acl(one))),
                "{wanted}"
            );
        }
        assert_eq!(acl("views…").within(&[acl("*")]), [acl("views…")]);
    }
}
