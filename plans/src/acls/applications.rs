//! Finds a family's consumers and producers in the source's ACLs, and what the target's ACLs would deny them.

use std::collections::BTreeSet;

use super::rehearse::refusal;
use super::{ANONYMOUS, Acl, Client, EVERYBODY, Operation, ResourceType, WILDCARD, allowed, permit};

/// What a family's applications use.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    pub groups: Vec<String>,
    /// The family's own topics.
    pub topics: Vec<String>,
    /// The topics of other families that its groups consume.
    pub used_topics: Vec<String>,
}

/// What the ACLs of both clusters show about the applications.
#[derive(Debug, Default)]
pub struct Applications {
    /// The principals that must be able to log in to the target.
    pub principals: BTreeSet<String>,
    /// The principals in whose place the target allows others. They may have another name there.
    pub replaced: BTreeSet<String>,
    /// The producers with a transactional ID that only the source allows. ACLs do not show which family uses
    /// the ID.
    pub without_transactions: BTreeSet<String>,
    /// Each missing permission in words, with the command that grants it.
    pub denied: BTreeSet<(String, String)>,
}

/// The ACLs of both clusters.
#[derive(Clone, Copy)]
pub struct ClusterAcls<'a> {
    pub source: &'a [Acl],
    /// `None` if ACLs do not decide the access to the target.
    pub target: Option<&'a [Acl]>,
    pub target_address: &'a str,
    /// Towpath's own principals.
    pub own: &'a [String],
}

type Resource<'a> = (ResourceType, &'a str);

impl ClusterAcls<'_> {
    pub fn applications(&self, usage: &Usage) -> Applications {
        let mut found = Applications::default();
        let mut consumers = BTreeSet::new();
        for group in &usage.groups {
            let resource = (ResourceType::Group, group.as_str());
            let members = self.clients(self.source, Operation::Read, resource);
            if members.is_empty() {
                found.denied.extend(self.closed_group(group));
            }
            self.compare(&members, Operation::Read, resource, &mut found);
            consumers.extend(members);
        }
        for topic in usage.topics.iter().chain(&usage.used_topics) {
            let resource = (ResourceType::Topic, topic.as_str());
            let acls = covering(self.source, resource);
            let readers = consumers.iter().filter(|client| permit(&acls, client, Operation::Read, resource));
            self.compare(&readers.cloned().collect(), Operation::Read, resource, &mut found);
        }
        let mut producers = BTreeSet::new();
        for topic in &usage.topics {
            let resource = (ResourceType::Topic, topic.as_str());
            let writers = self.clients(self.source, Operation::Write, resource);
            self.compare(&writers, Operation::Write, resource, &mut found);
            producers.extend(writers);
        }
        producers
            .retain(|client| found.principals.contains(&client.principal) && self.loses_transactions(client));
        found.without_transactions.extend(producers.into_iter().map(|client| client.principal));
        found
    }

    fn loses_transactions(&self, client: &Client) -> bool {
        let Some(target) = self.target else { return false };
        self.source.iter().any(|acl| {
            acl.kind == ResourceType::TransactionalId
                && acl.principal == client.principal
                && self.is_application_grant(acl, Operation::Write)
                && !permit(target, client, Operation::Write, (acl.kind, acl.name.as_str()))
        })
    }

    /// The applications that may use a resource. An ACL on `*` usually belongs to an operator or a tool, so
    /// it counts only if no other ACL names an application.
    fn clients(&self, acls: &[Acl], operation: Operation, resource: Resource<'_>) -> BTreeSet<Client> {
        let acls = covering(acls, resource);
        let mut by_name = BTreeSet::new();
        let mut by_wildcard = BTreeSet::new();
        for acl in acls.iter().filter(|acl| self.is_application_grant(acl, operation)) {
            let client = Client { principal: acl.principal.clone(), host: acl.host.clone() };
            if permit(&acls, &client, operation, resource) {
                let clients = if acl.name == WILDCARD { &mut by_wildcard } else { &mut by_name };
                clients.insert(client);
            }
        }
        if by_name.is_empty() { by_wildcard } else { by_name }
    }

    fn is_application_grant(&self, acl: &Acl, operation: Operation) -> bool {
        acl.allows
            && acl.operation.allows(operation)
            && acl.principal != EVERYBODY
            && !self.own.contains(&acl.principal)
    }

    fn compare(
        &self,
        clients: &BTreeSet<Client>,
        operation: Operation,
        resource: Resource<'_>,
        found: &mut Applications,
    ) {
        let Some(target) = self.target else {
            found.principals.extend(clients.iter().map(|client| client.principal.clone()));
            return;
        };
        let target = covering(target, resource);
        let on_source = allowed(&covering(self.source, resource), operation, resource);
        let on_target = allowed(&target, operation, resource);
        let has_replacement = target.iter().any(|acl| {
            self.is_application_grant(acl, operation)
                && acl.name != WILDCARD
                && !on_source.contains(&acl.principal)
        });
        for client in clients {
            // A client may reach the target from another address, so a grant for any host is enough.
            if !on_target.contains(&client.principal) && !permit(&target, client, operation, resource) {
                if has_replacement && target.iter().all(|acl| acl.principal != client.principal) {
                    found.replaced.insert(client.principal.clone());
                    continue;
                }
                found.denied.insert(refusal(client, &target, operation, resource, self.target_address));
            }
            found.principals.insert(client.principal.clone());
        }
    }

    /// The source does not name the group's consumers, but some application must be able to join the group on
    /// the target.
    fn closed_group(&self, group: &str) -> Option<(String, String)> {
        let members = allowed(self.target?, Operation::Read, (ResourceType::Group, group));
        // A service without a login shares its principal with the applications.
        members.iter().all(|member| member != ANONYMOUS && self.own.contains(member)).then(|| {
            let fix = "run `towpath plan permissions PLAN --apply` with --consumer User:NAME and --producer User:NAME";
            (format!("no ACL allows an application to Read group {group}"), fix.to_owned())
        })
    }
}

fn covering(acls: &[Acl], (kind, name): Resource<'_>) -> Vec<Acl> {
    acls.iter().filter(|acl| acl.covers(kind, name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_to_anonymous_clients_opens_a_group_although_the_service_is_one_of_them() {
        let usage = Usage { groups: vec!["ranker".into()], ..Usage::default() };
        for (principal, is_open) in [(ANONYMOUS, true), ("User:towpath", false)] {
            let target = [Acl::allowing(principal, Operation::Read, (ResourceType::Group, "ranker"))];
            let own = [principal.to_owned()];
            let acls = ClusterAcls { source: &[], target: Some(&target), target_address: "", own: &own };
            assert_eq!(acls.applications(&usage).denied.is_empty(), is_open, "{principal}");
        }
    }
}
