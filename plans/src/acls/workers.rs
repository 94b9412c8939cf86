//! Which of the principals that workers report count as Towpath's own. A worker may have been given the login
//! of an application, which must not hide that application.

use std::collections::BTreeSet;

use super::Operation::{DescribeConfigs, Read, Write};
use super::ResourceType::{Group, Topic, TransactionalId};
use super::{ANONYMOUS, Acl, EVERYBODY, Operation, ResourceType};

/// The `reported` principals that have the ACLs of a worker, which joins no group and runs no transaction.
pub fn worker_principals(acls: &[Acl], reported: &BTreeSet<String>) -> Vec<String> {
    let mut workers = Vec::new();
    for principal in reported {
        let is_granted = |operation: Operation, kind: ResourceType| {
            acls.iter().any(|acl| {
                acl.allows
                    && acl.principal == *principal
                    && acl.kind == kind
                    && acl.operation.allows(operation)
            })
        };
        let is_shared = principal == ANONYMOUS || principal == EVERYBODY;
        let is_application = is_granted(Read, Group) || is_granted(Write, TransactionalId);
        if !is_shared && !is_application && is_granted(Read, Topic) && is_granted(DescribeConfigs, Topic) {
            workers.push(principal.clone());
        }
    }
    workers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_principal_does_not_hide_an_application() {
        let compares = [(Read, Topic), (DescribeConfigs, Topic)];
        let with = |grant| Vec::from_iter(compares.into_iter().chain([grant]));
        for (principal, grants, is_worker) in [
            ("User:worker", with((Write, Topic)), true),
            ("User:worker", with((Operation::Describe, Group)), true),
            ("User:consumer", with((Read, Group)), false),
            ("User:consumer", vec![(Read, Topic)], false),
            ("User:producer", with((Write, TransactionalId)), false),
            ("User:producer", vec![(Write, Topic)], false),
            (ANONYMOUS, with((Write, Topic)), false),
            (EVERYBODY, with((Write, Topic)), false),
        ] {
            let acl = |(operation, kind)| Acl::allowing(principal, operation, (kind, "views"));
            let acls = Vec::from_iter(grants.into_iter().map(acl));
            let found = worker_principals(&acls, &[principal.to_owned()].into());
            assert_eq!(found.len(), usize::from(is_worker), "{acls:?}");
        }
    }
}
