//! What ACLs show of consumers that join no group. A fetch needs only Read on the topic, so no group ACL
//! stops them.

use std::collections::BTreeSet;

use super::ResourceType::{Group, Topic};
use super::{Acl, EVERYBODY, Operation, readers};

/// The principals that ACLs grant Read on one of these groups. Deny ACLs are ignored, because `complete`
/// itself requires them.
pub fn group_principals(acls: &[Acl], groups: &BTreeSet<String>) -> BTreeSet<String> {
    let grants = acls.iter().filter(|acl| acl.allows && acl.operation.allows(Operation::Read));
    let of_groups = grants.filter(|acl| groups.iter().any(|group| acl.covers(Group, group)));
    of_groups.map(|acl| acl.principal.clone()).collect()
}

/// The deny ACLs because of which none of these principals could fetch one of the topics.
pub fn denied_fetches<'a>(
    acls: &'a [Acl],
    principals: &BTreeSet<String>,
    topics: &[String],
) -> BTreeSet<&'a Acl> {
    let mut denials = BTreeSet::new();
    for topic in topics {
        let allowed = readers(acls, topic);
        if allowed.is_disjoint(principals) && !allowed.contains(EVERYBODY) {
            let denies =
                |acl: &&Acl| principals.iter().any(|it| acl.denies_to(it, Operation::Read, (Topic, topic)));
            denials.extend(acls.iter().filter(denies));
        }
    }
    denials
}
