//! Whether the source's ACLs keep applications from joining a group or writing to a topic. Only ACLs stop
//! them permanently.
//!
//! The advice denies applications by name. A deny ACL for `User:*` counts as a stop too, but it also denies
//! Towpath's write-back, its commits at the source, and every rollback.

use std::collections::{BTreeMap, BTreeSet};

use towpath_acl::{EVERYBODY, Operation, ResourceType};
use towpath_plans::acls::{Stop, locking_out, stopped_operation, worker_principals};
use towpath_plans::gates::{Permission, quoted, shell_option};
use towpath_wire::client::{Capability, Sasl};

use super::Cluster;
use super::acls::{Listing, acls_on, refused};
use super::authorizer::{Authorizer, UNIDENTIFIED};
use crate::error::Side;

/// Replaces a principal that only the operator knows in a suggested command.
const PLACEHOLDER: &str = "PRINCIPAL";

/// Checks the ACLs of groups, or of topics, at the source.
pub struct StopCheck<'a> {
    source: &'a Cluster,
    kind: ResourceType,
    /// Towpath's principals, as far as its logins show them.
    own: Vec<String>,
    /// Whether Towpath also has a login without a known name. A listener may map a certificate to any name,
    /// and `User:ANONYMOUS` is not only Towpath.
    has_unknown_login: bool,
}

/// ACLs stop the applications.
pub struct Stopped {
    /// A description for the operation's steps and the evidence.
    pub how: String,
    /// Whether a deny ACL for `User:*` does it, so that no application can share an allowed principal with
    /// Towpath.
    pub denies_everybody: bool,
}

/// An application may still have access, or the ACLs cannot be listed.
pub struct NotStopped {
    /// Who is allowed, or why that is unknown.
    pub cause: String,
    /// How to stop the applications without denying Towpath.
    pub fix: String,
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
        // The subject is Towpath's principal unless the listener maps it, so the login still counts as
        // unknown in the advice.
        let security = &source.config.security;
        let subject = security.tls.as_ref().filter(|_| security.sasl.is_none()).and_then(|tls| tls.subject());
        let own = Vec::from_iter(subject.map(|subject| format!("User:{subject}")));
        StopCheck { source, kind, own, has_unknown_login: false }.with_login(service)
    }

    /// Adds a login of Towpath's own; `None` if its principal is unknown.
    pub fn with_login(mut self, principal: Option<String>) -> StopCheck<'a> {
        self.has_unknown_login |= principal.is_none();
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

    /// Checks these groups or topics. `linked` are the family's topics.
    ///
    /// # Errors
    /// Why an application may still use one of them, and how to stop it.
    pub async fn run(&self, names: &[String], linked: &[String]) -> Result<Stopped, NotStopped> {
        let by_acls = self.by_acls(names).await;
        let other = match Authorizer::of_source(&self.source.client, linked).await {
            Authorizer::Standard => return by_acls,
            Authorizer::Unidentified => {
                return by_acls.map(|stopped| Stopped {
                    how: format!("according to the ACLs, {} ({UNIDENTIFIED})", stopped.how),
                    ..stopped
                });
            }
            Authorizer::Other(other) => other,
        };
        let fix = format!("{}; Towpath cannot verify that change", other.fix);
        match by_acls {
            Ok(stopped) if stopped.denies_everybody && other.obeys_deny_acls => Ok(stopped),
            Err(open) if self.source.client.offers(Capability::Acls) => Err(NotStopped {
                cause: format!("{}; {}", other.cause, open.cause),
                fix: format!("{fix}; also, for the applications that depend on ACLs: {}", open.fix),
            }),
            _ => Err(NotStopped { cause: other.cause, fix }),
        }
    }

    async fn by_acls(&self, names: &[String]) -> Result<Stopped, NotStopped> {
        let (source, kind) = (self.source, self.kind);
        let operation = stopped_operation(kind);
        let mut denies_everybody = true;
        let mut without_acls = Vec::new();
        let mut open: BTreeMap<BTreeSet<String>, Vec<&str>> = BTreeMap::new();
        for name in names {
            let acls = acls_on(&source.client, (kind, name)).await.map_err(|error| {
                let (cause, fix) =
                    refused(source, Side::Source, Operation::Describe, "list ACLs", error).message_and_fix();
                NotStopped { cause, fix }
            })?;
            let Some(acls) = acls else {
                let fix = format!(
                    "enable the authorizer of {}, and allow only Towpath to {operation} there",
                    source.name
                );
                return Err(NotStopped { cause: "the cluster has no authorizer".into(), fix });
            };
            match Stop::of(&acls, (kind, name), &self.own) {
                Stop::EverybodyDenied => {}
                Stop::OnlyTowpath => denies_everybody = false,
                Stop::NoAcl => without_acls.push(name.as_str()),
                Stop::Open(principals) => open.entry(principals).or_default().push(name),
            }
        }
        let mut advice: Vec<_> =
            open.iter().map(|(principals, names)| self.deny(principals, names)).collect();
        advice.extend((!without_acls.is_empty()).then(|| self.allow_only_towpath(&without_acls)));
        if !advice.is_empty() {
            let (causes, fixes): (Vec<_>, Vec<_>) =
                advice.into_iter().map(|one| (one.cause, one.fix)).unzip();
            let mut fix = fixes.join("; ");
            // `--deny` must be able to distinguish Towpath's principals from the applications'.
            if !self.has_unknown_login && !open.keys().any(|principals| principals.contains(EVERYBODY)) {
                let scope = match (kind, names) {
                    (ResourceType::Group, [group]) => format!(" {}", shell_option("--group", group)),
                    _ => String::new(),
                };
                fix = format!(
                    "run `towpath plan permissions PLAN{scope} --deny --apply --source-admin PROPERTIES`; \
                     or, with an administrator's login in --command-config: {fix}"
                );
            } else {
                fix = format!("pass an administrator's login to Kafka's ACL tool in --command-config; {fix}");
            }
            return Err(NotStopped { cause: causes.join("; "), fix });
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
        Ok(Stopped { how, denies_everybody })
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

    fn deny(&self, principals: &BTreeSet<String>, names: &[&str]) -> NotStopped {
        let operation = stopped_operation(self.kind);
        let principals: Vec<&str> = principals.iter().map(String::as_str).collect();
        let cause = format!("ACLs allow {operation} on {} for {}", names.join(", "), principals.join(", "));
        let fix = if principals.contains(&EVERYBODY) {
            format!(
                "grant Towpath's permissions by name (`towpath plan permissions`), then remove {operation} for {EVERYBODY} on {}",
                names.join(", ")
            )
        } else if self.has_unknown_login {
            format!(
                "Towpath's login has no known user name, so it cannot recognize its own principal, and this check \
                 cannot pass. Deny each other principal first: {}",
                self.command("deny", &[PLACEHOLDER], &[operation], names)
            )
        } else {
            self.command("deny", &principals, &[operation], names)
        };
        NotStopped { cause, fix }
    }

    /// A resource that has an ACL is closed to every principal without one.
    fn allow_only_towpath(&self, names: &[&str]) -> NotStopped {
        let mut own: Vec<&str> = self.own.iter().map(String::as_str).collect();
        own.extend(self.has_unknown_login.then_some(PLACEHOLDER));
        let operations: &[Operation] = match self.kind {
            ResourceType::Group => &[Operation::Read],
            _ => &[Operation::DescribeConfigs, Operation::Read, Operation::Write],
        };
        NotStopped {
            cause: format!("no ACL applies to {}", names.join(", ")),
            fix: format!(
                "allow only Towpath, which denies all other users: {}",
                self.command("allow", &own, operations, names)
            ),
        }
    }

    fn command(&self, effect: &str, principals: &[&str], operations: &[Operation], names: &[&str]) -> String {
        let principals =
            principals.iter().map(|principal| format!(" --{effect}-principal {}", quoted(principal)));
        let operations = operations.iter().map(|operation| format!(" --operation {operation}"));
        let names = names.iter().map(|name| format!(" --{} {}", self.kind, quoted(name)));
        let options: String = principals.chain(operations).chain(names).collect();
        format!("kafka-acls.sh --bootstrap-server {} --add{options}", self.source.config.bootstrap.join(","))
    }
}
