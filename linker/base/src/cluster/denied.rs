//! Whether the source's ACLs keep applications from joining a group or writing to a topic.
//!
//! A deny ACL for `User:*` counts as a stop too, but it also denies Towpath's write-back, its commits at the source, and
//! every rollback.

use std::collections::BTreeSet;

use towpath_acl::{EVERYBODY, ResourceType};
use towpath_plans::acls::{Stop, locking_out, stopped_operation, worker_principals};
use towpath_plans::gates::Permission;
use towpath_wire::client::Sasl;

use super::Cluster;
use super::acls::{Listing, acls_on};
use super::authorizer::{Authorizer, UNIDENTIFIED};

/// Checks the ACLs of groups, or of topics, at the source.
pub struct StopCheck<'a> {
    source: &'a Cluster,
    kind: ResourceType,
    /// Towpath's principals, as far as its logins show them.
    own: Vec<String>,
}

/// ACLs stop the applications.
pub struct Stopped {
    /// A description for the operation's steps and the evidence.
    pub how: String,
    /// Whether a deny ACL for `User:*` does it, so that no application can share an allowed principal with
    /// Towpath.
    pub denies_everybody: bool,
}

impl<'a> StopCheck<'a> {
    /// For joining groups.
    pub fn of_groups(source: &'a Cluster) -> StopCheck<'a> {
        StopCheck::new(source, ResourceType::Group)
    }

    /// For writing to topics. See also [`StopCheck::with_login`].
    pub fn of_topics(source: &'a Cluster) -> StopCheck<'a> {
        StopCheck::new(source, ResourceType::Topic)
    }

    fn new(source: &'a Cluster, kind: ResourceType) -> StopCheck<'a> {
        let service = source.config.security.sasl.as_ref().and_then(Sasl::principal);
        // The subject is Towpath's principal unless the listener maps it.
        let security = &source.config.security;
        let subject = security.tls.as_ref().filter(|_| security.sasl.is_none()).and_then(|tls| tls.subject());
        let own = Vec::from_iter(subject.map(|subject| format!("User:{subject}")));
        StopCheck { source, kind, own }.with_login(service)
    }

    /// Adds a login of Towpath's own; `None` if its principal is unknown.
    pub fn with_login(mut self, principal: Option<String>) -> StopCheck<'a> {
        self.own.extend(principal.filter(|principal| !self.own.contains(principal)));
        self
    }

    /// Adds the workers' logins, unless the ACLs cannot be listed.
    pub async fn with_workers(mut self, mut reported: BTreeSet<String>) -> StopCheck<'a> {
        reported.retain(|principal| !self.own.contains(principal));
        if !reported.is_empty()
            && let Ok(listing) = Listing::of(&self.source.client).await
        {
            self.own.extend(worker_principals(listing.acls(), &reported));
        }
        self
    }

    /// Checks these groups or topics. `linked` are the family's topics. `None` if an application may still use one of them, or
    /// if the ACLs do not show that.
    pub async fn run(&self, names: &[String], linked: &[String]) -> Option<Stopped> {
        let stopped = self.by_acls(names).await?;
        match Authorizer::of_source(&self.source.client, linked).await {
            Authorizer::Standard => Some(stopped),
            Authorizer::Unidentified => Some(Stopped {
                how: format!("according to the ACLs, {} ({UNIDENTIFIED})", stopped.how),
                ..stopped
            }),
            Authorizer::Other(other) => {
                (stopped.denies_everybody && other.obeys_deny_acls).then_some(stopped)
            }
        }
    }

    async fn by_acls(&self, names: &[String]) -> Option<Stopped> {
        let (kind, operation) = (self.kind, stopped_operation(self.kind));
        let mut denies_everybody = true;
        for name in names {
            let acls = acls_on(&self.source.client, (kind, name)).await.ok()??;
            match Stop::of(&acls, (kind, name), &self.own) {
                Stop::EverybodyDenied => {}
                Stop::OnlyTowpath => denies_everybody = false,
                Stop::NoAcl | Stop::Open(_) => return None,
            }
        }
        let which = match names {
            [name] => format!("{kind} {name}"),
            _ => format!("every {kind}"),
        };
        let how = match (denies_everybody, self.own.as_slice()) {
            _ if names.is_empty() => format!("not needed, because there is no {kind}"),
            (true, _) => format!("a deny ACL for {EVERYBODY} on {which}"),
            (false, []) => format!("only super users have {operation} on {which}"),
            (false, own) => {
                format!("nobody but super users and {} has {operation} on {which}", own.join(", "))
            }
        };
        Some(Stopped { how, denies_everybody })
    }

    /// The deny ACLs that would stop every application after a rollback. Empty if the ACLs cannot be listed.
    pub async fn locking_out(&self, names: &[String]) -> Vec<Permission> {
        let (kind, bootstrap) = (self.kind, self.source.config.bootstrap.join(","));
        let mut found = Vec::new();
        for name in names {
            let Ok(Some(acls)) = acls_on(&self.source.client, (kind, name)).await else { break };
            found.extend(locking_out(&acls, (kind, name), &self.own).into_iter().map(|acl| Permission {
                is_assumed: false,
                what: format!(
                    "{} on {kind} {name} at the source, for the applications (a deny ACL for {} stops them)",
                    stopped_operation(kind),
                    acl.principal
                ),
                granted: false,
                grant: acl.remove(&bootstrap),
            }));
        }
        found
    }
}
