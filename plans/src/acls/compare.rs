//! Finds the ACLs of a family's topics and groups that exist on only one of the two clusters.

use std::collections::BTreeSet;

use super::{Acl, EVERYBODY, ResourceType};

/// How the ACLs of some topics and groups differ between the sides. Each is about one of them by its name: an
/// ACL for all topics, or for those that begin alike, would let clients at topics of others, so that only
/// what it means here is compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// Only the source has them. Denials come first: added in this order, nobody may do for a moment what is
    /// denied later.
    pub missing: Vec<Acl>,
    /// Only the target has them.
    pub extra: Vec<Acl>,
}

impl Differences {
    pub(super) fn between(source: &BTreeSet<Acl>, target: &BTreeSet<Acl>) -> Differences {
        let mut missing: Vec<Acl> = source.difference(target).cloned().collect();
        missing.sort_by_key(|acl| acl.allows);
        Differences { missing, extra: target.difference(source).cloned().collect() }
    }
}

/// Compares the ACLs of these topics and groups. Those of `service`, the linking service's principal, are
/// left out: it has rights of its own on each side.
pub fn compare(
    source: &[Acl],
    target: &[Acl],
    resources: &[(ResourceType, String)],
    service: &[String],
) -> Differences {
    let about = |acls: &[Acl]| -> BTreeSet<Acl> {
        let others = acls.iter().filter(|acl| !service.contains(&acl.principal));
        others.flat_map(|acl| narrowed(acl, resources)).collect()
    };
    Differences::between(&about(source), &about(target))
}

/// The users that some ACL of these topics and groups allows something, by their names.
pub fn users(acls: &[Acl], resources: &[(ResourceType, String)], service: &[String]) -> BTreeSet<String> {
    let allowed = acls.iter().filter(|acl| {
        acl.allows
            && acl.principal != EVERYBODY
            && !service.contains(&acl.principal)
            && resources.iter().any(|(kind, name)| acl.covers(*kind, name))
    });
    allowed.filter_map(|acl| Some(acl.principal.strip_prefix("User:")?.to_owned())).collect()
}

/// What an ACL says of each of these resources.
fn narrowed<'a>(acl: &'a Acl, resources: &'a [(ResourceType, String)]) -> impl Iterator<Item = Acl> + 'a {
    let covered = resources.iter().filter(|(kind, name)| acl.covers(*kind, name));
    covered.map(|(_, name)| Acl { name: name.clone(), is_prefix: false, ..acl.clone() })
}
