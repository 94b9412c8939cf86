//! Which topics the ACLs allow a group's application to write. Only those can be output topics that its plan omits.

use std::collections::BTreeSet;

use super::ResourceType::{Group, Topic};
use super::{Acl, Client, Operation, WILDCARD, has_acl, permit};
use crate::model::GroupPlan;

/// The topics that an application may write.
pub struct Writable<'a> {
    acls: &'a [Acl],
    /// Empty if no ACL names the application, which may then be a super user.
    clients: BTreeSet<Client>,
}

impl<'a> Writable<'a> {
    /// The application is among the principals that may read its group and write its listed output, except `service`.
    pub fn by(group: &GroupPlan, acls: &'a [Acl], service: &str) -> Writable<'a> {
        let is_needed = |acl: &&Acl| {
            acl.covers(Group, &group.name) || group.writes.iter().any(|topic| acl.covers(Topic, topic))
        };
        let needed: Vec<Acl> = acls.iter().filter(is_needed).cloned().collect();
        let named = needed.iter().filter(|acl| acl.allows && acl.principal != service);
        let mut clients: BTreeSet<_> =
            named.map(|acl| Client { principal: acl.principal.clone(), host: acl.host.clone() }).collect();
        clients.retain(|client| {
            permit(&needed, client, Operation::Read, (Group, &group.name))
                && group.writes.iter().all(|topic| permit(&needed, client, Operation::Write, (Topic, topic)))
        });
        Writable { acls, clients }
    }

    /// `is_readable`: the service may read the topic. If it may without any ACL, `allow.everyone.if.no.acl.found` may be set.
    pub fn includes(&self, topic: &str, is_readable: bool) -> bool {
        self.clients.is_empty()
            || (is_readable && !has_acl(self.acls, topic))
            || self.clients.iter().any(|client| permit(self.acls, client, Operation::Write, (Topic, topic)))
    }

    /// The names in its ACLs. A prefix ends with `*`.
    pub fn patterns(&self) -> BTreeSet<String> {
        if self.clients.is_empty() {
            return [WILDCARD.to_owned()].into();
        }
        let grants = self
            .acls
            .iter()
            .filter(|acl| acl.kind == Topic && acl.allows && acl.operation.allows(Operation::Write));
        let own = grants.filter(|acl| self.clients.iter().any(|client| acl.concerns(client)));
        own.map(|acl| if acl.is_prefix { format!("{}*", acl.name) } else { acl.name.clone() }).collect()
    }
}
