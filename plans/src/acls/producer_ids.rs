//! The ACLs of the transactional IDs that a topic's producers use. No plan lists these IDs, so the producers'
//! principals identify them.

use std::collections::{BTreeMap, BTreeSet};

use super::ResourceType::{Topic, TransactionalId};
use super::{Acl, Client, Differences, Operation, WILDCARD, denies, permit};

/// The transactional IDs that ACLs grant to the principals that may write some topics.
pub struct ProducerIds<'a> {
    source: &'a [Acl],
    /// By principal.
    grants: BTreeMap<&'a str, Vec<&'a Acl>>,
}

impl<'a> ProducerIds<'a> {
    /// `own` are Towpath's principals.
    pub fn of(source: &'a [Acl], topics: &[String], own: &[String]) -> ProducerIds<'a> {
        let mut grants: BTreeMap<&str, Vec<&Acl>> = BTreeMap::new();
        // The IDs of padding and of forwarded transactions belong to Towpath, whichever principal has them.
        for acl in
            source.iter().filter(|acl| !own.contains(&acl.principal) && !acl.name.contains(".towpath-"))
        {
            let may_write =
                |topic: &String| permit(source, &client_of(acl), Operation::Write, (Topic, topic));
            if is_grant(acl) && is_effective(source, acl) && topics.iter().any(may_write) {
                grants.entry(&acl.principal).or_default().push(acl);
            }
        }
        ProducerIds { source, grants }
    }

    /// The grants that the target lacks, after the denials that limit them. A grant of every ID is left out,
    /// because its principal could then fence any producer of the target.
    pub fn to_copy(&self, target: &[Acl]) -> Vec<Acl> {
        let mut wanted = BTreeSet::new();
        for grant in self.grants.values().flatten().filter(|grant| grant.name != WILDCARD) {
            let limits = self.source.iter().filter(|acl| {
                acl.kind == TransactionalId
                    && denies(acl, Operation::Write)
                    && [super::EVERYBODY, grant.principal.as_str()].contains(&acl.principal.as_str())
            });
            for limit in limits.map(|limit| Acl { principal: grant.principal.clone(), ..limit.clone() }) {
                if grant.covers(TransactionalId, &limit.name) {
                    wanted.insert(limit);
                } else if limit.covers(TransactionalId, &grant.name) {
                    wanted.insert(Acl { name: grant.name.clone(), is_prefix: grant.is_prefix, ..limit });
                }
            }
            wanted.insert(Acl::clone(grant));
        }
        Differences::between(&wanted, &target.iter().cloned().collect()).missing
    }

    /// For each principal that may write one of the topics on the target, but none of its IDs: a sentence,
    /// and the commands that fix it. One ID is enough, because a principal's other IDs may belong to other
    /// families.
    pub fn denied(&self, target: &[Acl], topics: &[String], address: &str) -> Vec<(String, String)> {
        let mut denied = Vec::new();
        for (principal, grants) in &self.grants {
            // A principal that the target's ACLs do not name has another name there, or is a super user.
            let arrives = |grant: &&Acl| {
                topics.iter().any(|it| permit(target, &client_of(grant), Operation::Write, (Topic, it)))
            };
            let is_usable = |grant: &&Acl| {
                let narrower =
                    target.iter().filter(|acl| is_grant(acl) && grant.covers(TransactionalId, &acl.name));
                narrower.chain([*grant]).any(|acl| {
                    permit(target, &client_of(grant), Operation::Write, (TransactionalId, &acl.name))
                })
            };
            if !grants.iter().any(arrives) || grants.iter().any(is_usable) {
                continue;
            }
            let fixes = grants.iter().map(|grant| {
                let denial = target
                    .iter()
                    .find(|acl| acl.denies_to(principal, Operation::Write, (TransactionalId, &grant.name)));
                denial.map_or_else(|| grant.add(address), |denial| denial.remove(address))
            });
            let fixes = Vec::from_iter(fixes).join("; ");
            denied.push((format!("Write on the target for the transactional IDs of {principal}"), fixes));
        }
        denied
    }
}

fn is_grant(acl: &Acl) -> bool {
    acl.kind == TransactionalId && acl.allows && acl.operation.allows(Operation::Write)
}

fn is_effective(acls: &[Acl], grant: &Acl) -> bool {
    permit(acls, &client_of(grant), Operation::Write, (TransactionalId, &grant.name))
}

fn client_of(acl: &Acl) -> Client {
    Client { principal: acl.principal.clone(), host: acl.host.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acls::ResourceType;

    /// A name that ends in `-` is a prefix.
    fn write(user: &str, kind: ResourceType, name: &str) -> Acl {
        let (principal, host, is_prefix) = (format!("User:{user}"), WILDCARD.into(), name.ends_with('-'));
        Acl { kind, name: name.into(), is_prefix, principal, host, operation: Operation::Write, allows: true }
    }

    #[test]
    fn a_copy_allows_no_more_than_the_source_and_never_every_id() {
        let grant = write("shop", TransactionalId, "till-");
        let limit = Acl { allows: false, ..write("shop", TransactionalId, "till-9") };
        let source = [
            write("shop", Topic, "views"),
            grant.clone(),
            limit.clone(),
            write("shop", TransactionalId, "*"),
            write("bank", TransactionalId, "ledger"),
        ];
        assert_eq!(ProducerIds::of(&source, &["views".into()], &[]).to_copy(&[]), [limit, grant]);
    }

    #[test]
    fn a_producer_needs_a_wider_equal_or_narrower_grant_on_the_target() {
        let (topics, topic) = (["views".to_owned()], write("shop", Topic, "views"));
        let source = [topic.clone(), write("shop", TransactionalId, "till-")];
        let ids = ProducerIds::of(&source, &topics, &[]);
        for (granted, denied) in [("*", 0), ("till-", 0), ("till-1", 0), ("ledger", 1)] {
            let target = [topic.clone(), write("shop", TransactionalId, granted)];
            assert_eq!(ids.denied(&target, &topics, "t:9092").len(), denied, "{granted}");
        }
        assert_eq!(ids.denied(&[], &topics, "t:9092"), []);
    }
}
