//! Determines from the ACLs which principals consume on a group's current cluster, and what the other cluster
//! would deny them.

use std::collections::BTreeSet;

use super::{Acl, Client, EVERYBODY, Operation, ResourceType, WILDCARD, denies, is_without_acl, permit};

/// What a group's consumers need: its topics and the group itself.
#[derive(Clone, Copy, Debug)]
pub struct Consumers<'a> {
    pub group: &'a str,
    /// The topics that it reads.
    pub topics: &'a [String],
    /// Principals of the linking service, which moves the group and does not consume.
    pub service: &'a [String],
}

/// What a rehearsal by the ACLs of both sides found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rehearsal {
    /// Principals that may consume where the group is; `User:*`: everybody.
    pub leaving: BTreeSet<String>,
    /// Principals that may consume on the other side.
    pub arriving: BTreeSet<String>,
    /// What the former may not do there: in a sentence, and the command that changes it.
    pub refused: Vec<(String, String)>,
}

impl Rehearsal {
    pub fn passes(&self) -> bool {
        self.refused.is_empty() && !self.arriving.is_empty()
    }
}

impl Consumers<'_> {
    /// The ACLs that have the effect of `acls` with `allow.everyone.if.no.acl.found`, for these consumers.
    pub fn with_default_allowed(self, acls: &[Acl]) -> Vec<Acl> {
        let topics = self.topics.iter().map(|topic| (ResourceType::Topic, topic.as_str()));
        let open = topics
            .chain([(ResourceType::Group, self.group)])
            .filter(|resource| is_without_acl(acls, *resource));
        let grants = open.map(|(kind, name)| Acl {
            kind,
            name: name.to_owned(),
            is_prefix: false,
            principal: EVERYBODY.to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            allows: true,
        });
        grants.chain(acls.iter().cloned()).collect()
    }
}

/// Compares what each consumer may do where the group is (`here`) with what it may do on the other side
/// (`there`), which has this address.
pub fn rehearse(consumers: Consumers<'_>, here: &[Acl], there: &[Acl], address: &str) -> Rehearsal {
    let group = (ResourceType::Group, consumers.group);
    let mut found = Rehearsal {
        arriving: consuming(consumers, there, &[]).into_iter().map(|(client, _)| client.principal).collect(),
        ..Rehearsal::default()
    };
    let mut told = BTreeSet::new();
    // A client from a host that no ACL names comes first: what it lacks, others of the same name lack too.
    for (client, topics) in consuming(consumers, here, there) {
        let topics = topics.into_iter().map(|topic| (ResourceType::Topic, topic));
        for (kind, name) in topics.chain([group]) {
            let resource = (kind, name);
            if permit(there, &client, Operation::Read, resource)
                || told.contains(&(client.principal.clone(), resource))
            {
                continue;
            }
            if client.host == WILDCARD {
                told.insert((client.principal.clone(), resource));
            }
            found.refused.push(refusal(&client, there, Operation::Read, resource, address));
        }
        found.leaving.insert(client.principal);
    }
    found
}

/// The clients that may read the group's offsets and at least one of its topics, with these topics. The subnets
/// of `other_side` divide the clients too, because only one of the clusters may enforce them.
fn consuming<'a>(consumers: Consumers<'a>, acls: &[Acl], other_side: &[Acl]) -> Vec<(Client, Vec<&'a str>)> {
    let Consumers { group, topics, service } = consumers;
    let concerned = |acl: &&Acl| {
        acl.covers(ResourceType::Group, group)
            || topics.iter().any(|topic| acl.covers(ResourceType::Topic, topic))
    };
    let acls: Vec<Acl> = acls.iter().filter(concerned).cloned().collect();
    let allowed = acls.iter().filter(|acl| acl.allows && !service.contains(&acl.principal));
    let principals: BTreeSet<&String> = allowed.map(|acl| &acl.principal).collect();
    let mut consuming = Vec::new();
    for principal in principals {
        let subnets = other_side.iter().filter(|acl| acl.is_for_subnet()).filter(concerned);
        let of_it = acls
            .iter()
            .chain(subnets)
            .filter(|acl| acl.principal == *principal || acl.principal == EVERYBODY);
        // `*` sorts before each address.
        let hosts: BTreeSet<&str> = of_it.map(|acl| acl.host.as_str()).chain([WILDCARD]).collect();
        for host in hosts {
            let client = Client { principal: principal.clone(), host: host.to_owned() };
            let may = |resource| permit(&acls, &client, Operation::Read, resource);
            let read: Vec<&str> = topics
                .iter()
                .map(String::as_str)
                .filter(|topic| may((ResourceType::Topic, *topic)))
                .collect();
            if !read.is_empty() && may((ResourceType::Group, group)) {
                consuming.push((client, read));
            }
        }
    }
    consuming
}

/// What the client may not do, and the command that lets it: another permission does not help against a
/// denial.
pub(super) fn refusal(
    client: &Client,
    acls: &[Acl],
    operation: Operation,
    (kind, name): (ResourceType, &str),
    address: &str,
) -> (String, String) {
    let needed = Acl {
        kind,
        name: name.to_owned(),
        is_prefix: false,
        principal: client.principal.clone(),
        host: client.host.clone(),
        operation,
        allows: true,
    };
    let denied =
        acls.iter().find(|acl| acl.covers(kind, name) && acl.concerns(client) && denies(acl, operation));
    let refused = Acl { allows: false, ..needed.clone() }.to_string();
    match denied {
        Some(denial) => (format!("{refused} (an ACL denies it)"), denial.remove(address)),
        None => (refused, needed.add(address)),
    }
}
