//! ACLs of topics and groups, by the rules of Apache Kafka's `StandardAuthorizer`, and which of them are
//! copied with a family.
//!
//! [`compare`] finds the ACLs that the target lacks, and [`rehearse`] the source's consumers that the target
//! would deny. [`AclComparison`] decides which ACLs the link writes.

mod applications;
mod changes;
mod compare;
#[cfg(test)]
mod exhaustion;
mod exposure;
mod grant;
mod outputs;
mod own;
mod producer_ids;
mod readers;
mod rehearse;
mod stop;
#[cfg(test)]
mod tests;
mod transactional;
mod workers;
mod writes;

pub use applications::{Applications, ClusterAcls, Usage};
pub use changes::{
    AclChanges, AclComparison, AgreedAcls, Revocations, Situation, combined, presence, produced_topics,
};
pub use compare::{Differences, compare, users};
pub use exposure::{Exposure, ReadAccess};
pub use grant::{CLUSTER_NAME, is_without_acl, transactional_ids_of_writers};
pub use outputs::Writable;
pub use producer_ids::ProducerIds;
pub use readers::{denied_fetches, group_principals};
pub use rehearse::{Consumers, Rehearsal, rehearse};
pub use stop::{Stop, locking_out, stopped_operation};
pub use transactional::{compare_transactional_ids, denied_writes};
pub use workers::worker_principals;
pub use writes::{AclRequest, AclWrites};

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
pub use towpath_acl::{EVERYBODY, Operation, ResourceType};
use towpath_acl::{WILDCARD, host_includes, is_subnet};

use crate::gates::quoted;

/// The principal of every client that does not log in.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// One ACL of a topic or a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// What kind of resource it is about.
    pub kind: ResourceType,
    /// The resource's name, or the beginning of it; `*`: all names.
    pub name: String,
    /// Whether `name` is the beginning of the names that it is about.
    pub is_prefix: bool,
    /// Whom it is about, as `User:ann`.
    pub principal: String,
    /// The address or subnet that the client comes from; `*`: any.
    pub host: String,
    /// What it allows or denies.
    pub operation: Operation,
    /// Whether it allows.
    pub allows: bool,
}

impl Acl {
    pub fn covers(&self, kind: ResourceType, name: &str) -> bool {
        let named = if self.is_prefix {
            name.starts_with(&self.name)
        } else {
            self.name == WILDCARD || self.name == name
        };
        self.kind == kind && named
    }

    pub fn is_for_subnet(&self) -> bool {
        is_subnet(&self.host)
    }

    fn concerns(&self, client: &Client) -> bool {
        (self.principal == EVERYBODY || self.principal == client.principal)
            && host_includes(&self.host, &client.host)
    }

    /// Whether it denies `principal` this operation, from some host.
    pub fn denies_to(
        &self,
        principal: &str,
        operation: Operation,
        (kind, name): (ResourceType, &str),
    ) -> bool {
        (self.principal == EVERYBODY || self.principal == principal)
            && self.covers(kind, name)
            && denies(self, operation)
    }

    /// The command that adds it, for `kafka-acls.sh`. `bootstrap` is the cluster's address.
    pub fn add(&self, bootstrap: &str) -> String {
        self.command("--add", bootstrap)
    }

    /// The command that removes it.
    pub fn remove(&self, bootstrap: &str) -> String {
        self.command("--remove", bootstrap)
    }

    fn command(&self, action: &str, bootstrap: &str) -> String {
        let effect = if self.allows { "allow" } else { "deny" };
        let host = match self.host.as_str() {
            WILDCARD => String::new(),
            host => format!(" --{effect}-host {}", quoted(host)),
        };
        let pattern = if self.is_prefix { " --resource-pattern-type prefixed" } else { "" };
        let name = if self.kind == ResourceType::Cluster {
            String::new()
        } else {
            format!(" {}", quoted(&self.name))
        };
        format!(
            "kafka-acls.sh --bootstrap-server {bootstrap} {action} --{effect}-principal {}{host} --operation \
             {}{pattern} --{}{name}",
            quoted(&self.principal),
            self.operation,
            self.kind,
        )
    }
}

/// As `User:ann may Read topic views`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { kind, name, principal, host, operation, .. } = self;
        let may = if self.allows { "may" } else { "may not" };
        write!(f, "{principal} {may} {operation} ")?;
        match (self.is_prefix, name.as_str()) {
            (true, prefix) => write!(f, "{kind}s that begin with {prefix:?}")?,
            (false, WILDCARD) => write!(f, "all {kind}s")?,
            (false, name) => write!(f, "{kind} {name}")?,
        }
        if host == WILDCARD { Ok(()) } else { write!(f, " from {host}") }
    }
}

/// Who asks: a principal, and the address that it comes from. [`WILDCARD`] or a subnet stands for each
/// that no narrower ACL names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Client {
    principal: String,
    host: String,
}

/// Whether these ACLs let a client do this. A denial wins; what nothing allows is refused.
fn permit(acls: &[Acl], client: &Client, operation: Operation, (kind, name): (ResourceType, &str)) -> bool {
    let mut allowed = false;
    for acl in acls.iter().filter(|acl| acl.covers(kind, name) && acl.concerns(client)) {
        if acl.allows {
            allowed |= acl.operation.allows(operation);
        } else if denies(acl, operation) {
            return false;
        }
    }
    allowed
}

fn denies(acl: &Acl, operation: Operation) -> bool {
    !acl.allows && acl.operation.denies(operation)
}

/// Whom ACLs let write a topic.
pub fn writers(acls: &[Acl], topic: &str) -> BTreeSet<String> {
    allowed(acls, Operation::Write, (ResourceType::Topic, topic))
}

/// The principals that ACLs allow to read a topic.
pub fn readers(acls: &[Acl], topic: &str) -> BTreeSet<String> {
    allowed(acls, Operation::Read, (ResourceType::Topic, topic))
}

/// Whether any ACL applies to a topic. If none does, `allow.everyone.if.no.acl.found` decides.
pub fn has_acl(acls: &[Acl], topic: &str) -> bool {
    acls.iter().any(|acl| acl.covers(ResourceType::Topic, topic))
}

/// The principals that ACLs allow an operation, from some host.
fn allowed(acls: &[Acl], operation: Operation, (kind, name): (ResourceType, &str)) -> BTreeSet<String> {
    let named =
        acls.iter().filter(|acl| acl.covers(kind, name) && acl.allows && acl.operation.allows(operation));
    let clients = named.map(|acl| Client { principal: acl.principal.clone(), host: acl.host.clone() });
    clients
        .filter(|client| permit(acls, client, operation, (kind, name)))
        .map(|client| client.principal)
        .collect()
}
