//! Which topics the ACLs allow a group's application to write. Only those can be output topics that its plan
//! omits.

use std::collections::{BTreeMap, BTreeSet};

use super::ResourceType::{Group, Topic};
use super::{Acl, Client, Operation, WILDCARD, permit};
use crate::model::GroupPlan;

/// The topics that an application may write.
pub struct Writable<'a> {
    /// The ACLs of topics.
    by_name: BTreeMap<&'a str, Vec<&'a Acl>>,
    /// Empty if no ACL names the application, which may then be a super user.
    clients: BTreeSet<Client>,
}

impl<'a> Writable<'a> {
    /// The application is among the principals that may read its group and write its listed output. `service`
    /// is one of them, so it counts only beside another.
    pub fn by(group: &GroupPlan, acls: &'a [Acl], service: &str) -> Writable<'a> {
        let is_needed = |acl: &&Acl| {
            acl.covers(Group, &group.name) || group.writes.iter().any(|topic| acl.covers(Topic, topic))
        };
        let needed: Vec<Acl> = acls.iter().filter(is_needed).cloned().collect();
        let named = needed.iter().filter(|acl| acl.allows);
        let mut clients: BTreeSet<_> =
            named.map(|acl| Client { principal: acl.principal.clone(), host: acl.host.clone() }).collect();
        clients.retain(|client| {
            permit(&needed, client, Operation::Read, (Group, &group.name))
                && group.writes.iter().all(|topic| permit(&needed, client, Operation::Write, (Topic, topic)))
        });
        if clients.iter().all(|client| client.principal == service) {
            clients.clear();
        }
        let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for acl in acls.iter().filter(|acl| acl.kind == Topic) {
            by_name.entry(acl.name.as_str()).or_default().push(acl);
        }
        Writable { by_name, clients }
    }

    /// `is_readable`: the service may read the topic. If it may without any ACL,
    /// `allow.everyone.if.no.acl.found` may be set.
    pub fn includes(&self, topic: &str, is_readable: bool) -> bool {
        let names = (1..=topic.len()).filter_map(|end| topic.get(..end)).chain([WILDCARD]);
        let named = names.filter_map(|name| self.by_name.get(name)).flatten();
        let acls: Vec<Acl> = named.filter(|acl| acl.covers(Topic, topic)).map(|acl| (*acl).clone()).collect();
        self.clients.is_empty()
            || (is_readable && acls.is_empty())
            || self.clients.iter().any(|client| permit(&acls, client, Operation::Write, (Topic, topic)))
    }

    /// The names in any principal's ACLs that the application may write; a prefix ends with `*`. Access can
    /// differ only at these names.
    pub fn patterns(&self) -> BTreeSet<String> {
        let named = self
            .by_name
            .values()
            .flatten()
            .map(|acl| if acl.is_prefix { format!("{}*", acl.name) } else { acl.name.clone() });
        let mut patterns: BTreeSet<String> = named.chain([WILDCARD.to_owned()]).collect();
        patterns.retain(|pattern| self.includes(pattern, false));
        patterns
    }
}
