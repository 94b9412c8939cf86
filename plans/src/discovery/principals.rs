//! Resolves ACLs to the existing topics and groups that each principal may use.

use std::collections::BTreeMap;

use towpath_acl::{Operation, ResourceType, WILDCARD};

use super::inventory::PrincipalFacts;
use crate::acls::Acl;

/// The principals that an ACL allows anything. `topics` and `groups` are sorted.
pub fn principals(acls: &[Acl], topics: &[&str], groups: &[&str]) -> Vec<PrincipalFacts> {
    let mut by_principal: BTreeMap<&str, Vec<&Acl>> = BTreeMap::new();
    for acl in acls.iter().filter(|acl| acl.allows) {
        by_principal.entry(&acl.principal).or_default().push(acl);
    }
    // A deny ACL for one host leaves the other hosts allowed.
    let denials: Vec<&Acl> = acls.iter().filter(|acl| !acl.allows && acl.host == WILDCARD).collect();
    let facts = by_principal.into_iter().map(|(principal, own)| {
        let mut has_wildcard = false;
        let mut allowed = |operation: Operation, kind: ResourceType, existing: &[&str]| {
            let mut names: Vec<&str> = Vec::new();
            for acl in own.iter().filter(|acl| acl.kind == kind && acl.operation.allows(operation)) {
                if !acl.is_prefix && acl.name == WILDCARD {
                    has_wildcard = true;
                    continue;
                }
                let from = &existing[existing.partition_point(|name| *name < acl.name.as_str())..];
                let covers =
                    |name: &&&str| **name == acl.name || (acl.is_prefix && name.starts_with(&acl.name));
                names.extend(from.iter().take_while(covers));
            }
            names.sort_unstable();
            names.dedup();
            names.retain(|name| !denials.iter().any(|acl| acl.denies_to(principal, operation, (kind, name))));
            names.into_iter().map(str::to_owned).collect::<Vec<_>>()
        };
        let writes = allowed(Operation::Write, ResourceType::Topic, topics);
        let reads = allowed(Operation::Read, ResourceType::Topic, topics);
        let groups = allowed(Operation::Read, ResourceType::Group, groups);
        PrincipalFacts { name: principal.to_owned(), writes, reads, groups, has_wildcard }
    });
    facts.collect()
}
