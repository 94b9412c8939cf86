//! Finds the ACLs of the target that the link may depend on, so that no revocation on the source removes them.
//! Pure.

use super::{Acl, EVERYBODY, Operation, ResourceType};

/// The link's access to the target.
pub(super) struct OwnAcls<'a> {
    /// The link's principal there; `None` if only the cluster knows it.
    pub principal: Option<String>,
    pub at_target: &'a [Acl],
    pub topics: &'a [String],
}

impl OwnAcls<'_> {
    pub fn may_need(&self, acl: &Acl) -> bool {
        if !acl.allows {
            return false;
        }
        match &self.principal {
            Some(own) if acl.principal == EVERYBODY => {
                !self.allowing(acl.operation, acl.kind, &acl.name).any(|other| other.principal == *own)
            }
            Some(own) => acl.principal == *own,
            None => acl.principal == EVERYBODY || self.could_mirror(&acl.principal),
        }
    }

    /// The link needs both operations on its topics, while few applications have DescribeConfigs.
    fn could_mirror(&self, principal: &str) -> bool {
        let is_allowed = |operation, topic: &str| {
            self.allowing(operation, ResourceType::Topic, topic)
                .any(|acl| acl.principal == principal || acl.principal == EVERYBODY)
        };
        self.topics.is_empty()
            || self.topics.iter().any(|topic| {
                is_allowed(Operation::Read, topic) && is_allowed(Operation::DescribeConfigs, topic)
            })
    }

    fn allowing(&self, operation: Operation, kind: ResourceType, name: &str) -> impl Iterator<Item = &Acl> {
        self.at_target
            .iter()
            .filter(move |acl| acl.allows && acl.operation.allows(operation) && acl.covers(kind, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_link_keeps_its_acls_even_if_its_principal_is_unknown() {
        let acl = |principal: &str, operation| {
            let (name, principal, host) = ("views".into(), principal.into(), "*".into());
            Acl {
                kind: ResourceType::Topic,
                name,
                is_prefix: false,
                principal,
                host,
                operation,
                allows: true,
            }
        };
        let at_target = [
            acl("User:towpath", Operation::Read),
            acl("User:towpath", Operation::DescribeConfigs),
            acl("User:ann", Operation::Read),
            acl(EVERYBODY, Operation::Read),
            acl(EVERYBODY, Operation::Write),
        ];
        let topics = ["views".to_owned()];
        let needed = |principal: Option<&str>| {
            let own =
                OwnAcls { principal: principal.map(str::to_owned), at_target: &at_target, topics: &topics };
            at_target.each_ref().map(|acl| own.may_need(acl))
        };
        assert_eq!(needed(Some("User:towpath")), [true, true, false, false, true]);
        assert_eq!(needed(None), [true, true, false, true, true]);
    }
}
