//! ACLs of topics and groups, by the rules of Apache Kafka's `StandardAuthorizer`, and what of them moves with a family.
//!
//! [`compare`] tells which ACLs the target lacks, [`rehearse`] which consumers of the source the target would refuse. The
//! linker reads the ACLs of both clusters and writes those that are missing.

mod compare;
mod rehearse;
#[cfg(test)]
mod tests;

pub use compare::{Differences, compare, users};
pub use rehearse::{Consumers, Rehearsal, rehearse};

use std::collections::BTreeSet;
use std::fmt;

use crate::gates::quoted;

/// The principal that stands for everybody.
pub const EVERYBODY: &str = "User:*";
/// As a resource's name or a host: all of them.
const ANY: &str = "*";

/// The kinds of resources that a family has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A topic.
    Topic,
    /// A consumer group.
    Group,
}

impl Kind {
    /// Its `ResourceType` on the wire.
    pub fn code(self) -> i8 {
        match self {
            Kind::Topic => 2,
            Kind::Group => 3,
        }
    }

    /// The kind of this code; `None`: a family has no such resource.
    pub fn from_code(code: i8) -> Option<Kind> {
        [Kind::Topic, Kind::Group].into_iter().find(|kind| kind.code() == code)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Topic => "topic",
            Kind::Group => "group",
        })
    }
}

/// What a client does with a topic or a group, with Kafka's names and its `AclOperation` codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)] // as Kafka names them
pub enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    DescribeConfigs = 10,
    AlterConfigs = 11,
}

impl Operation {
    /// The operation of this code; `None`: topics and groups have no such operation.
    pub fn from_code(code: i8) -> Option<Operation> {
        use Operation::*;
        [All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            .into_iter()
            .find(|operation| *operation as i8 == code)
    }

    /// Whether permission for this operation includes `other` (`AuthorizerData.authorize`: only allowing does, denying
    /// does not).
    fn includes(self, other: Operation) -> bool {
        use Operation::*;
        match other {
            _ if self == All || self == other => true,
            Describe => matches!(self, Read | Write | Delete | Alter),
            DescribeConfigs => self == AlterConfigs,
            _ => false,
        }
    }
}

/// One ACL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// What kind of resource it is about.
    pub kind: Kind,
    /// The resource's name, or the beginning of it; `*`: all names.
    pub name: String,
    /// Whether `name` is the beginning of the names that it is about.
    pub is_prefix: bool,
    /// Whom it is about, as `User:ann`.
    pub principal: String,
    /// The address that the client comes from; `*`: any.
    pub host: String,
    /// What it allows or denies.
    pub operation: Operation,
    /// Whether it allows.
    pub allows: bool,
}

impl Acl {
    fn covers(&self, kind: Kind, name: &str) -> bool {
        let named =
            if self.is_prefix { name.starts_with(&self.name) } else { self.name == ANY || self.name == name };
        self.kind == kind && named
    }

    fn concerns(&self, client: &Client) -> bool {
        (self.principal == EVERYBODY || self.principal == client.principal)
            && (self.host == ANY || self.host == client.host)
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
            ANY => String::new(),
            host => format!(" --{effect}-host {}", quoted(host)),
        };
        let pattern = if self.is_prefix { " --resource-pattern-type prefixed" } else { "" };
        format!(
            "kafka-acls.sh --bootstrap-server {bootstrap} {action} --{effect}-principal {}{host} --operation \
             {:?}{pattern} --{} {}",
            quoted(&self.principal),
            self.operation,
            self.kind,
            quoted(&self.name)
        )
    }
}

/// As `User:ann may Read topic views`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { kind, name, principal, host, operation, .. } = self;
        let may = if self.allows { "may" } else { "may not" };
        write!(f, "{principal} {may} {operation:?} ")?;
        match (self.is_prefix, name.as_str()) {
            (true, prefix) => write!(f, "{kind}s that begin with {prefix:?}")?,
            (false, ANY) => write!(f, "all {kind}s")?,
            (false, name) => write!(f, "{kind} {name}")?,
        }
        if host == ANY { Ok(()) } else { write!(f, " from {host}") }
    }
}

/// Who asks: a principal, and the address that it comes from. [`ANY`] stands for each that no ACL names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Client {
    principal: String,
    host: String,
}

/// Whether these ACLs let a client do this. A denial wins; what nothing allows is refused.
fn permit(acls: &[Acl], client: &Client, operation: Operation, (kind, name): (Kind, &str)) -> bool {
    let mut allowed = false;
    for acl in acls.iter().filter(|acl| acl.covers(kind, name) && acl.concerns(client)) {
        if acl.allows {
            allowed |= acl.operation.includes(operation);
        } else if denies(acl, operation) {
            return false;
        }
    }
    allowed
}

fn denies(acl: &Acl, operation: Operation) -> bool {
    !acl.allows && (acl.operation == Operation::All || acl.operation == operation)
}

/// Whom ACLs let write a topic.
pub fn writers(acls: &[Acl], topic: &str) -> BTreeSet<String> {
    let named = acls.iter().filter(|acl| {
        acl.covers(Kind::Topic, topic) && acl.allows && acl.operation.includes(Operation::Write)
    });
    let clients = named.map(|acl| Client { principal: acl.principal.clone(), host: acl.host.clone() });
    clients
        .filter(|client| permit(acls, client, Operation::Write, (Kind::Topic, topic)))
        .map(|client| client.principal)
        .collect()
}
