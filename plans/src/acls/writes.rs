//! The rule that the link never widens access.
//!
//! Each ACL is compared alone, but Kafka evaluates the ACLs of a resource together. An allow ACL without its
//! deny ACL, a removed deny ACL, or a resource without any ACL can each give a principal access that the source
//! has never given it. [`AccessRule::permit`] therefore evaluates every write, and only it makes [`AclWrites`].

use std::collections::{BTreeMap, BTreeSet};

use super::{Acl, Client, EVERYBODY, Operation, ResourceType, denies, host_includes, permit};

/// The changes of the target's ACLs that the rule has permitted.
#[derive(Debug, Default)]
pub struct AclWrites {
    added_denials: Vec<Acl>,
    added_grants: Vec<Acl>,
    removed_grants: Vec<Acl>,
    removed_denials: Vec<Acl>,
}

#[derive(Clone, Copy, Debug)]
pub enum AclRequest<'a> {
    Create(&'a [Acl]),
    Delete(&'a [Acl]),
}

impl AclWrites {
    /// A cluster may apply any part of a request, so each request must succeed before the next is sent.
    pub fn requests(&self) -> [AclRequest<'_>; 4] {
        [
            AclRequest::Create(&self.added_denials),
            AclRequest::Create(&self.added_grants),
            AclRequest::Delete(&self.removed_grants),
            AclRequest::Delete(&self.removed_denials),
        ]
    }

    pub fn added(&self) -> impl Iterator<Item = &Acl> {
        self.added_denials.iter().chain(&self.added_grants)
    }

    pub fn removed(&self) -> impl Iterator<Item = &Acl> {
        self.removed_grants.iter().chain(&self.removed_denials)
    }
}

/// A write that would widen access.
#[derive(Debug)]
pub(super) enum Withheld {
    /// The target lacks the deny ACLs that limit `acl` on the source.
    Grant { acl: Acl, denials: Vec<Acl> },
    /// The target would ignore `acl`, which is for a subnet. The allow ACLs that `acl` limits are not copied either.
    /// `unlimited` are those that the target already has.
    Subnet { acl: Acl, unlimited: Vec<Acl> },
    /// Without the deny ACL `acl`, the target would allow `excess`.
    DenialRemoval { acl: Acl, excess: Acl },
    /// Without `acl`, `allow.everyone.if.no.acl.found` would decide, which no cluster reports.
    LastRemoval { acl: Acl },
}

pub(super) struct AccessRule<'a> {
    pub source: &'a [Acl],
    pub target: &'a [Acl],
    /// Each list has an allow ACL with all deny ACLs that limited it on the source at one earlier time.
    pub earlier_grants: &'a [Vec<Acl>],
    /// Towpath's principals, which have permissions of their own on each cluster.
    pub service: &'a [String],
    /// The link's principal on the target, if no application shares it.
    pub link_principal: Option<&'a str>,
    pub target_ignores_subnets: bool,
    /// Whether a deny ACL may be copied for the sake of an allow ACL.
    pub may_copy_denial: &'a dyn Fn(&Acl) -> bool,
}

impl AccessRule<'_> {
    pub fn permit(&self, added: &[Acl], removed: &[Acl]) -> (AclWrites, Vec<Withheld>) {
        let mut writes = AclWrites::default();
        let mut withheld = Vec::new();
        let mut by_scope: BTreeMap<Scope<'_>, (Vec<&Acl>, Vec<&Acl>)> = BTreeMap::new();
        for acl in added {
            by_scope.entry(Scope::of(acl)).or_default().0.push(acl);
        }
        for acl in removed {
            by_scope.entry(Scope::of(acl)).or_default().1.push(acl);
        }
        for (scope, (mut added, mut removed)) in by_scope {
            let earlier = self.earlier_grants.iter().map(|grant| scope.select(grant));
            let mut evaluation = Evaluation {
                rule: self,
                source: scope.select(self.source),
                earlier_grants: earlier.filter(|grant| !grant.is_empty()).collect(),
                target: scope.select(self.target),
                writes: &mut writes,
            };
            // The writes are evaluated in the order of their requests.
            added.sort_by_key(|acl| acl.allows);
            removed.sort_by_key(|acl| !acl.allows);
            withheld.extend(added.into_iter().filter_map(|acl| evaluation.add(acl)));
            withheld.extend(removed.into_iter().filter_map(|acl| evaluation.remove(acl)));
        }
        (writes, withheld)
    }
}

/// The resources whose ACLs can affect each other. The link writes patterns only for transactional IDs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Scope<'a> {
    Resource(ResourceType, &'a str),
    TransactionalIds,
}

impl Scope<'_> {
    fn of(acl: &Acl) -> Scope<'_> {
        if acl.kind == ResourceType::TransactionalId {
            Scope::TransactionalIds
        } else {
            Scope::Resource(acl.kind, &acl.name)
        }
    }

    fn select(&self, acls: &[Acl]) -> Vec<Acl> {
        let applies = |acl: &&Acl| match *self {
            Scope::Resource(kind, name) => acl.covers(kind, name),
            Scope::TransactionalIds => acl.kind == ResourceType::TransactionalId,
        };
        acls.iter().filter(applies).cloned().collect()
    }
}

/// The ACLs of one scope. `target` includes the writes that have been permitted.
struct Evaluation<'a> {
    rule: &'a AccessRule<'a>,
    source: Vec<Acl>,
    earlier_grants: Vec<Vec<Acl>>,
    target: Vec<Acl>,
    writes: &'a mut AclWrites,
}

impl Evaluation<'_> {
    fn add(&mut self, acl: &Acl) -> Option<Withheld> {
        let is_ignored = |acl: &Acl| self.rule.target_ignores_subnets && acl.is_for_subnet();
        if is_ignored(acl) {
            let has_effect = acl.allows || self.source.iter().any(|grant| grant.allows && acl.limits(grant));
            let unlimited =
                self.target.iter().filter(|grant| !acl.allows && grant.allows && acl.limits(grant));
            return has_effect
                .then(|| Withheld::Subnet { acl: acl.clone(), unlimited: unlimited.cloned().collect() });
        }
        if !acl.allows {
            self.create(acl.clone());
            return None;
        }
        // Another allow ACL of the target does not justify the copy, which may outlive that ACL.
        let mut after = self.target.clone();
        after.push(acl.clone());
        let excess = self.excess(acl, &after);
        let limits = self.source.iter().filter(|denial| {
            excess.iter().any(|access| denies(denial, access.operation) && denial.applies_to(access))
        });
        let denials = Vec::from_iter(BTreeSet::from_iter(limits.map(|denial| denial.narrowed_to(acl))));
        if let Some(ignored) = denials.iter().find(|denial| is_ignored(denial)) {
            return Some(Withheld::Subnet { acl: ignored.clone(), unlimited: Vec::new() });
        }
        after.extend(denials.iter().cloned());
        let is_copyable = |denial: &Acl| {
            let stops_a_client = self.accesses(denial).iter().any(|access| is_allowed(&self.target, access));
            (self.rule.may_copy_denial)(denial) && !stops_a_client
        };
        if excess.iter().any(|access| is_allowed(&after, access)) || !denials.iter().all(is_copyable) {
            return Some(Withheld::Grant { acl: acl.clone(), denials });
        }
        for denial in denials {
            self.create(denial);
        }
        self.create(acl.clone());
        None
    }

    fn remove(&mut self, acl: &Acl) -> Option<Withheld> {
        let after = Vec::from_iter(self.target.iter().filter(|other| *other != acl).cloned());
        if !acl.allows
            && let Some(excess) = self.excess(acl, &after).pop()
        {
            return Some(Withheld::DenialRemoval { acl: acl.clone(), excess });
        }
        if !after.iter().any(|other| other.includes(acl)) {
            let Some(principal) = self.rule.link_principal else {
                return Some(Withheld::LastRemoval { acl: acl.clone() });
            };
            // An ACL of the link itself keeps the resource closed, so the revocation can take effect.
            let own = Acl::allowing(principal, Operation::Describe, (acl.kind, &acl.name));
            self.create(Acl { is_prefix: acl.is_prefix, ..own });
        }
        self.target.retain(|other| other != acl);
        let list =
            if acl.allows { &mut self.writes.removed_grants } else { &mut self.writes.removed_denials };
        list.push(acl.clone());
        None
    }

    fn create(&mut self, acl: Acl) {
        let list = if acl.allows { &mut self.writes.added_grants } else { &mut self.writes.added_denials };
        list.push(acl.clone());
        self.target.push(acl);
    }

    /// The accesses within `acl` that `target` allows, and that the source is not known to have allowed.
    fn excess(&self, acl: &Acl, target: &[Acl]) -> Vec<Acl> {
        let mut accesses = self.accesses(acl);
        accesses.retain(|access| {
            !self.rule.service.contains(&access.principal)
                && is_allowed(target, access)
                && !is_allowed(&self.source, access)
                && !self.earlier_grants.iter().any(|grant| is_allowed(grant, access))
        });
        accesses
    }

    /// One access of each class within `acl` that the ACLs can distinguish, in the form of an allow ACL. A
    /// wildcard, prefix or subnet in an access stands for the values that no narrower ACL names.
    fn accesses(&self, acl: &Acl) -> Vec<Acl> {
        let mut principals = BTreeSet::from([&acl.principal]);
        let mut hosts = BTreeSet::from([&acl.host]);
        let mut patterns = BTreeSet::from([(&acl.name, acl.is_prefix)]);
        let all = self.source.iter().chain(&self.target).chain(self.earlier_grants.iter().flatten());
        for other in all.filter(|other| other.overlaps(acl)) {
            if acl.principal == EVERYBODY {
                principals.insert(&other.principal);
            }
            if host_includes(&acl.host, &other.host) {
                hosts.insert(&other.host);
            }
            if acl.includes(other) {
                patterns.insert((&other.name, other.is_prefix));
            }
        }
        let applies = |operation: &&Operation| {
            if acl.allows { acl.operation.allows(**operation) } else { denies(acl, **operation) }
        };
        let mut accesses = Vec::new();
        for operation in acl.kind.operations().iter().filter(applies) {
            for principal in &principals {
                for &host in &hosts {
                    accesses.extend(patterns.iter().map(|&(name, is_prefix)| Acl {
                        is_prefix,
                        host: host.clone(),
                        ..Acl::allowing(principal, *operation, (acl.kind, name))
                    }));
                }
            }
        }
        accesses
    }
}

fn is_allowed(acls: &[Acl], access: &Acl) -> bool {
    // The suffix makes a name that only the prefix and wider patterns match.
    let suffix = if access.is_prefix { "\0" } else { "" };
    permit(acls, &access.client(), access.operation, (access.kind, &format!("{}{suffix}", access.name)))
}

impl Acl {
    /// Whether this is a deny ACL that denies a part of what `grant` allows.
    pub(super) fn limits(&self, grant: &Acl) -> bool {
        let is_shared =
            |operation: &Operation| denies(self, *operation) && grant.operation.allows(*operation);
        self.overlaps(grant) && self.kind.operations().iter().any(is_shared)
    }

    /// This ACL for only the resources that it shares with `other`.
    pub(super) fn narrowed_to(&self, other: &Acl) -> Acl {
        let narrower = if self.includes(other) { other } else { self };
        Acl { name: narrower.name.clone(), is_prefix: narrower.is_prefix, ..self.clone() }
    }

    fn applies_to(&self, access: &Acl) -> bool {
        self.includes(access) && self.concerns(&access.client())
    }

    fn client(&self) -> Client {
        Client { principal: self.principal.clone(), host: self.host.clone() }
    }

    /// Whether both ACLs apply to some client and resource.
    fn overlaps(&self, other: &Acl) -> bool {
        (self.principal == other.principal || self.principal == EVERYBODY || other.principal == EVERYBODY)
            && (host_includes(&self.host, &other.host) || host_includes(&other.host, &self.host))
            && (self.includes(other) || other.includes(self))
    }
}
