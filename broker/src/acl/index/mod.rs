//! All ACLs of a cluster, and the index by which a decision finds those that concern it.
//!
//! A decision looks up the client's principal and `User:*`, and of each the literal name, `*`, and the
//! prefixes of the name. It costs the same with ten ACLs and with ten thousand, and allocates nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::BitOr;
use std::ops::Bound::{Included, Unbounded};
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use towpath_acl::{Subnet, parse_subnet};

use super::{Acl, AclFilter, Operation, Pattern, Permission, Resource, ResourceType, WILDCARD};
use crate::principal::Principal;

/// The principal of ACLs that concern every user.
static EVERYBODY: LazyLock<Principal> = LazyLock::new(|| Principal::user(WILDCARD));

/// The ACLs of a cluster. A clone shares what a change does not touch.
#[derive(Clone, Debug, Default)]
pub struct Acls {
    all: BTreeSet<Arc<Acl>>,
    /// Derived from `all`, by resource type.
    index: [Arc<OfType>; ResourceType::ALL.len()],
}

/// The index of one resource type.
#[derive(Clone, Debug, Default)]
struct OfType {
    /// What each principal may do.
    principals: HashMap<Principal, Arc<Owned>>,
    /// How many ACLs there are, whomever they concern.
    counts: ByPattern<usize>,
}

/// The index of one principal.
#[derive(Clone, Debug, Default)]
struct Owned {
    patterns: ByPattern<Hosts>,
    /// The patterns on which ACLs allow an operation.
    allowed: HashMap<Operation, BTreeSet<(Pattern, Arc<str>)>>,
}

impl PartialEq for Acls {
    fn eq(&self, other: &Acls) -> bool {
        self.all == other.all
    }
}

impl FromIterator<Acl> for Acls {
    fn from_iter<T: IntoIterator<Item = Acl>>(acls: T) -> Acls {
        let mut all = Acls::default();
        for acl in acls {
            all.insert(acl);
        }
        all
    }
}

impl Serialize for Acls {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(Arc::as_ref))
    }
}

impl<'de> Deserialize<'de> for Acls {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Acls, D::Error> {
        Vec::<Acl>::deserialize(deserializer).map(Acls::from_iter)
    }
}

impl Acls {
    /// Adds an ACL; `false`: it is there already.
    pub fn insert(&mut self, acl: Acl) -> bool {
        let acl = Arc::new(acl);
        let is_new = self.all.insert(Arc::clone(&acl));
        if is_new {
            self.update_index(&acl, true);
        }
        is_new
    }

    /// Removes an ACL; `false`: there is none like it.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let was_there = self.all.remove(acl);
        if was_there {
            self.update_index(acl, false);
        }
        was_there
    }

    /// All ACLs, those of one pattern next to each other.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acl>> {
        self.all.iter()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether this very ACL exists.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.all.contains(acl)
    }

    /// The ACLs that a filter selects, in the order of [`Acls::iter`].
    pub fn select(&self, filter: &AclFilter) -> impl Iterator<Item = &Arc<Acl>> {
        self.iter().filter(|acl| filter.selects(acl))
    }

    /// What the ACLs say about this principal, from this address, on one resource.
    pub fn rights(&self, principal: &Principal, host: IpAddr, resource: Resource) -> Rights {
        let mut found = Rights::default();
        for owned in self.owned(principal, resource.resource_type) {
            for hosts in owned.patterns.matching(resource.name) {
                found = found | hosts.rights(host);
            }
        }
        found
    }

    /// Whether any ACL concerns the resource, whoever it is for.
    pub fn cover(&self, resource: Resource) -> bool {
        self.of_type(resource.resource_type).counts.matching(resource.name).next().is_some()
    }

    /// Whether the client may do `operation` on some resource of this type (KIP-679): an ACL allows it for a
    /// name or a prefix, and none denies it for all that this one allows.
    pub fn allow_somewhere(
        &self,
        principal: &Principal,
        host: IpAddr,
        resource_type: ResourceType,
        operation: Operation,
    ) -> bool {
        let owned = || self.owned(principal, resource_type);
        let of_all = owned().filter_map(|owned| owned.patterns.literal.get(WILDCARD));
        let everywhere = of_all.fold(Rights::default(), |rights, hosts| rights | hosts.rights(host));
        if everywhere.deny(operation) || everywhere.allow(operation) {
            return everywhere.permit(operation);
        }
        let allows = |hosts: &Hosts| hosts.rights(host).allow(operation);
        let denies = |hosts: &Hosts| hosts.rights(host).deny(operation);
        let denies_name = |name: &str| owned().any(|owned| owned.patterns.matching(name).any(denies));
        let denies_prefix =
            |prefix: &str| owned().any(|owned| owned.patterns.prefixes_of(prefix).any(denies));
        owned().any(|Owned { patterns, allowed }| {
            let mut names =
                [operation, Operation::All].into_iter().filter_map(|one| allowed.get(&one)).flatten();
            names.any(|(pattern, name)| {
                patterns.get(*pattern, name).is_some_and(allows)
                    && match pattern {
                        Pattern::Literal => !denies_name(name),
                        Pattern::Prefixed => !denies_prefix(name),
                    }
            })
        })
    }

    fn of_type(&self, resource_type: ResourceType) -> &OfType {
        &self.index[position(resource_type)]
    }

    /// What concerns the principal itself, and what concerns everybody.
    fn owned(&self, principal: &Principal, resource_type: ResourceType) -> impl Iterator<Item = &Owned> {
        let principals = &self.of_type(resource_type).principals;
        let owned = [principals.get(principal), principals.get(&*EVERYBODY)];
        owned.into_iter().flatten().map(|owned| &**owned)
    }

    fn update_index(&mut self, acl: &Acl, exists: bool) {
        let of_type = Arc::make_mut(&mut self.index[position(acl.resource_type)]);
        of_type.counts.update(acl, |count| {
            *count = if exists { *count + 1 } else { count.saturating_sub(1) };
            *count > 0
        });
        let owned = Arc::make_mut(of_type.principals.entry(acl.principal.clone()).or_default());
        owned.update(acl, exists);
        if owned.patterns.is_empty() {
            of_type.principals.remove(&acl.principal);
        }
    }
}

impl Owned {
    fn update(&mut self, acl: &Acl, exists: bool) {
        self.patterns.update(acl, |hosts| hosts.update(acl, exists));
        if acl.permission == Permission::Deny {
            return;
        }
        let is_allowed =
            self.patterns.get(acl.pattern, &acl.name).is_some_and(|hosts| hosts.allow_some(acl.operation));
        let names = self.allowed.entry(acl.operation).or_default();
        let name = (acl.pattern, Arc::from(acl.name.as_str()));
        if is_allowed {
            names.insert(name);
        } else {
            names.remove(&name);
        }
        if names.is_empty() {
            self.allowed.remove(&acl.operation);
        }
    }
}

fn position(resource_type: ResourceType) -> usize {
    resource_type as usize - ResourceType::Topic as usize
}

/// Values by the pattern of an ACL, found by the name of a resource.
#[derive(Clone, Debug)]
struct ByPattern<V> {
    literal: HashMap<Arc<str>, V>,
    prefixed: BTreeMap<Arc<str>, V>,
}

impl<V> Default for ByPattern<V> {
    fn default() -> ByPattern<V> {
        ByPattern { literal: HashMap::new(), prefixed: BTreeMap::new() }
    }
}

impl<V> ByPattern<V> {
    fn is_empty(&self) -> bool {
        self.literal.is_empty() && self.prefixed.is_empty()
    }

    fn get(&self, pattern: Pattern, name: &str) -> Option<&V> {
        match pattern {
            Pattern::Literal => self.literal.get(name),
            Pattern::Prefixed => self.prefixed.get(name),
        }
    }

    /// The values of all patterns that match a resource of this name.
    fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a V> {
        let wildcard = self.literal.get(WILDCARD).filter(|_| name != WILDCARD);
        self.literal.get(name).into_iter().chain(wildcard).chain(self.prefixes_of(name))
    }

    /// The values of all prefixes of `name`, the longest first.
    ///
    /// The greatest pattern up to `name` either is a prefix of it, or shares some first characters. No longer
    /// prefix can exist then, since it would be greater; so the search continues up to what they share.
    fn prefixes_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a V> {
        // `None` after the empty prefix, since there is no shorter one.
        let mut longest = Some(name);
        std::iter::from_fn(move || {
            loop {
                let up_to = longest?;
                let (prefix, value) =
                    self.prefixed.range::<str, _>((Unbounded, Included(up_to))).next_back()?;
                let shared =
                    prefix.bytes().zip(up_to.bytes()).take_while(|(one, other)| one == other).count();
                let found = shared == prefix.len();
                let rest = if found { shared.checked_sub(1) } else { Some(shared) };
                longest = rest.map(|rest| &up_to[..up_to.floor_char_boundary(rest)]);
                if found {
                    return Some(value);
                }
            }
        })
    }

    /// Changes the value of an ACL's pattern; `change` says whether it stays.
    fn update(&mut self, acl: &Acl, change: impl FnOnce(&mut V) -> bool)
    where
        V: Default,
    {
        let name = acl.name.as_str();
        match acl.pattern {
            Pattern::Literal => {
                if !change(self.literal.entry(Arc::from(name)).or_default()) {
                    self.literal.remove(name);
                }
            }
            Pattern::Prefixed => {
                if !change(self.prefixed.entry(Arc::from(name)).or_default()) {
                    self.prefixed.remove(name);
                }
            }
        }
    }
}

/// The rights of one principal on one pattern, by the client's address.
#[derive(Clone, Debug, Default)]
struct Hosts {
    any: Rights,
    named: BTreeMap<IpAddr, Rights>,
    /// By the ACL's text, because two ACLs can spell one subnet differently.
    subnets: BTreeMap<String, (Subnet, Rights)>,
}

impl Hosts {
    fn rights(&self, host: IpAddr) -> Rights {
        let of_address = self.any | self.named.get(&host).copied().unwrap_or_default();
        let matching = self.subnets.values().filter(|(subnet, _)| subnet.contains(&host));
        matching.fold(of_address, |all, (_, rights)| all | *rights)
    }

    /// Whether an ACL allows clients from some address this very operation.
    fn allow_some(&self, operation: Operation) -> bool {
        std::iter::once(&self.any)
            .chain(self.named.values())
            .chain(self.subnets.values().map(|(_, rights)| rights))
            .any(|rights| rights.allowed & operation.bit() != 0)
    }

    /// Returns whether any rights are left.
    fn update(&mut self, acl: &Acl, exists: bool) -> bool {
        if acl.host == WILDCARD {
            self.any.update(acl, exists);
        } else if let Ok(host) = acl.host.parse() {
            let rights = self.named.entry(host).or_default();
            rights.update(acl, exists);
            if *rights == Rights::default() {
                self.named.remove(&host);
            }
        } else if let Some(subnet) = parse_subnet(&acl.host) {
            let (_, rights) = self.subnets.entry(acl.host.clone()).or_insert((subnet, Rights::default()));
            rights.update(acl, exists);
            if *rights == Rights::default() {
                self.subnets.remove(&acl.host);
            }
        }
        self.any != Rights::default() || !self.named.is_empty() || !self.subnets.is_empty()
    }
}

/// The operations that ACLs allow, and those that they deny.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// Of each operation [`Operation::bit`].
    allowed: i32,
    denied: i32,
}

impl Rights {
    /// Those of a super user.
    pub const EVERYTHING: Rights = Rights { allowed: 1 << Operation::All as i8, denied: 0 };

    /// Whether the operation may be done. A denial wins. Only what allows an operation implies others: who
    /// may not read may still describe.
    pub fn permit(self, operation: Operation) -> bool {
        !self.deny(operation) && self.allow(operation)
    }

    fn deny(self, operation: Operation) -> bool {
        self.denied & operation.denied_by() != 0
    }

    fn allow(self, operation: Operation) -> bool {
        self.allowed & operation.allowed_by() != 0
    }

    /// Each bit belongs to one ACL: two of the same pattern, principal and host differ in operation or
    /// permission.
    fn update(&mut self, acl: &Acl, exists: bool) {
        let bits = match acl.permission {
            Permission::Allow => &mut self.allowed,
            Permission::Deny => &mut self.denied,
        };
        if exists {
            *bits |= acl.operation.bit();
        } else {
            *bits &= !acl.operation.bit();
        }
    }
}

impl BitOr for Rights {
    type Output = Rights;

    fn bitor(self, other: Rights) -> Rights {
        Rights { allowed: self.allowed | other.allowed, denied: self.denied | other.denied }
    }
}

#[cfg(test)]
mod tests;
