//! The ACLs of a group's transactional IDs: those that the plan lists, and those of its stream threads.

use std::collections::BTreeSet;

use super::ResourceType::{Group, Topic, TransactionalId};
use super::{Acl, Client, Differences, Operation, denies, permit};
use crate::model::GroupPlan;

/// As [`super::compare`], for the transactional IDs of these groups.
pub fn compare_transactional_ids(
    source: &[Acl],
    target: &[Acl],
    groups: &[&GroupPlan],
    service: &[String],
) -> Differences {
    let about = |acls: &[Acl]| -> BTreeSet<Acl> {
        let others =
            acls.iter().filter(|acl| acl.kind == TransactionalId && !service.contains(&acl.principal));
        others.flat_map(|acl| groups.iter().flat_map(move |group| narrowed(acl, group))).collect()
    };
    Differences::between(&about(source), &about(target))
}

/// What an ACL says about the IDs of one group.
fn narrowed(acl: &Acl, group: &GroupPlan) -> Vec<Acl> {
    let listed = group.transactional_ids.iter().filter(|id| acl.covers(TransactionalId, id));
    let mut narrowed: Vec<_> =
        listed.map(|id| Acl { name: id.clone(), is_prefix: false, ..acl.clone() }).collect();
    let Some(prefix) = group.thread_id_prefix() else { return narrowed };
    if acl.covers(TransactionalId, &prefix) && (acl.is_prefix || acl.name != prefix) {
        narrowed.push(Acl { name: prefix, is_prefix: true, ..acl.clone() });
    } else if acl.name.starts_with(&prefix) && (!acl.allows || group.owns_transactional_id(&acl.name)) {
        // Without a denial inside the prefix, the copy would allow more than the source does.
        narrowed.push(acl.clone());
    }
    narrowed
}

/// What the target would deny a group's transactions: a sentence, and the command that fixes it.
/// `has_threads`: the source has transactional IDs of the group's stream threads.
///
/// A transaction commits offsets, so its principal is among those that may read the group. Each of them that
/// may write a resource on the source must be able to on the target. If there is none, the clusters have
/// different principals, and any one is enough.
pub fn denied_writes(
    group: &GroupPlan,
    has_threads: bool,
    source: &[Acl],
    target: &[Acl],
    service: &[String],
    address: &str,
) -> Vec<(String, String)> {
    let mut members: BTreeSet<Client> = target
        .iter()
        .filter(|acl| acl.allows && !service.contains(&acl.principal))
        .filter(|acl| acl.kind == TransactionalId || acl.covers(Group, &group.name))
        .map(|acl| Client { principal: acl.principal.clone(), host: acl.host.clone() })
        .collect();
    members.retain(|client| permit(target, client, Operation::Read, (Group, &group.name)));
    let mut resources: Vec<_> =
        group.transactional_ids.iter().map(|id| (TransactionalId, id.clone(), false)).collect();
    resources.extend(
        group.thread_id_prefix().filter(|_| has_threads).map(|prefix| (TransactionalId, prefix, true)),
    );
    if !resources.is_empty() {
        resources.extend(group.writes.iter().map(|topic| (Topic, topic.clone(), false)));
    }
    let mut denied = Vec::new();
    for (kind, name, is_prefix) in resources {
        let may = |acls: &[Acl], client: &Client| permit(acls, client, Operation::Write, (kind, &name));
        let mut writers: Vec<_> = members.iter().filter(|client| may(source, client)).collect();

        if writers.is_empty() && !members.iter().any(|client| may(target, client)) {
            writers.extend(&members);
        }
        for client in writers.into_iter().filter(|client| !may(target, client)) {
            let Client { principal, host } = client.clone();
            let needed = Acl {
                kind,
                name: name.clone(),
                is_prefix,
                principal,
                host,
                operation: Operation::Write,
                allows: true,
            };
            let denial = target
                .iter()
                .find(|acl| acl.covers(kind, &name) && acl.concerns(client) && denies(acl, Operation::Write));
            let fix = denial.map_or_else(|| needed.add(address), |denial| denial.remove(address));
            denied.push((format!("an ACL at the target by which {needed}"), fix));
        }
    }
    denied
}
