//! Collects what a scan could not see, and reports each cause once, with the command that grants a missing
//! permission.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_acl::{Operation, WILDCARD};
use towpath_plans::discovery::{InventoryGap, InventorySection, NOT_REPORTED_FIX};
use towpath_plans::gates::{Resource, Right, Stage, grant_all};
use towpath_wire::client::ClientError;

/// For more resources, the command grants the permission on all of them, if that is harmless.
const GRANTED_BY_NAME_MAX: usize = 20;
/// The most names in one command.
const COMMAND_NAMES_MAX: usize = 50;
const WILDCARD_IS_WIDE: &str = "an ACL on '*' also covers future names; the cluster denies unused names already, so no client is \
     expected to rely on allow.everyone.if.no.acl.found";
const WILDCARD_IS_HARMFUL: &str = "do not grant on '*': with allow.everyone.if.no.acl.found=true, that denies other clients every \
     resource without ACLs";
/// The most names that a cause lists.
const NAMED_MAX: usize = 5;

/// Something that the scan requests, and the operation that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Need {
    pub section: InventorySection,
    /// A plural noun, such as `topic configs`.
    pub what: &'static str,
    pub operation: Operation,
}

/// An operation on all resources of one type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wildcard {
    pub all: Resource,
    pub operation: Operation,
}

impl Wildcard {
    /// The wildcard that would replace `resources`, because they are many or their names are unknown.
    fn replacing(need: Need, resources: &BTreeSet<Resource>) -> Option<Wildcard> {
        let all = all_like(resources.first()?);
        let is_wanted = resources.len() > GRANTED_BY_NAME_MAX || resources.contains(&all);
        (is_wanted && all != Resource::Cluster).then_some(Wildcard { all, operation: need.operation })
    }
}

#[derive(Default)]
pub(super) struct Gaps {
    denied: BTreeMap<Need, BTreeSet<Resource>>,
    /// With the first error.
    failed: BTreeMap<Need, (ClientError, BTreeSet<Resource>)>,
    others: Vec<InventoryGap>,
}

impl Gaps {
    pub fn denied(&mut self, need: Need, resource: Resource) {
        // Kafka rejects an ACL with an empty name, and with it the command for all other names.
        let resource =
            if resource == Resource::Group(String::new()) { all_like(&resource) } else { resource };
        self.denied.entry(need).or_default().insert(resource);
    }

    pub fn failed(&mut self, need: Need, resource: Resource, error: &ClientError) {
        if is_denial(error) {
            return self.denied(need, resource);
        }
        self.failed.entry(need).or_insert_with(|| (error.clone(), BTreeSet::new())).1.insert(resource);
    }

    pub fn has(&self, need: Need) -> bool {
        self.denied.contains_key(&need) || self.failed.contains_key(&need)
    }

    pub fn add(&mut self, section: InventorySection, cause: String, fix: &str) {
        self.others.push(InventoryGap { section, cause, fix: fix.to_owned(), caveat: None });
    }

    /// A section that needs records, in a scan that reads none.
    pub fn not_requested(&mut self, section: InventorySection) {
        let what = match section {
            InventorySection::Commits => "the last commits of groups",
            InventorySection::Connectors => "connectors",
            _ => "schema IDs",
        };
        let fix = "scan without --no-records, or with `discovery.reads_records: true`";
        self.add(section, format!("{what}: the scan reads no records"), fix);
    }

    /// The ACLs on `*` that [`Gaps::into_list`] proposes if they are harmless.
    pub fn wildcards(&self) -> BTreeSet<Wildcard> {
        self.denied.iter().filter_map(|(need, resources)| Wildcard::replacing(*need, resources)).collect()
    }

    /// An ACL on a denied name is always harmless: that name is not open to all clients.
    pub fn into_list(
        self,
        bootstrap: &str,
        principal: &str,
        harmless: &BTreeSet<Wildcard>,
    ) -> Vec<InventoryGap> {
        let mut gaps = self.others;
        for (need, mut resources) in self.denied {
            let mut push = |denied: &BTreeSet<Resource>, fix: String, caveat: Option<&str>| {
                let cause =
                    format!("{}: {principal} lacks {} on {}", need.what, need.operation, named(denied));
                gaps.push(InventoryGap {
                    section: need.section,
                    cause,
                    fix,
                    caveat: caveat.map(str::to_owned),
                });
            };
            let grant = |resources: &[Resource]| {
                let right =
                    |one: &Resource| Right::new(Stage::Optional, one.clone(), &[need.operation], need.what);
                let rights: Vec<Right> = resources.iter().map(right).collect();
                grant_all(&Vec::from_iter(&rights), bootstrap, principal)
            };
            let wildcard = Wildcard::replacing(need, &resources);
            if let Some(wildcard) = wildcard.as_ref().filter(|wildcard| harmless.contains(*wildcard)) {
                push(&resources, grant(std::slice::from_ref(&wildcard.all)), Some(WILDCARD_IS_WIDE));
                continue;
            }
            let caveat = wildcard.as_ref().map(|_| WILDCARD_IS_HARMFUL);
            if let Some(unnamed) = wildcard.and_then(|wildcard| resources.take(&wildcard.all)) {
                let fix = format!(
                    "grant {} on each name or prefix that `kafka-acls.sh --list` shows",
                    need.operation
                );
                push(&BTreeSet::from([unnamed]), fix, caveat);
            }
            for some in Vec::from_iter(resources).chunks(COMMAND_NAMES_MAX) {
                push(&some.iter().cloned().collect(), grant(some), caveat);
            }
        }
        for (need, (error, resources)) in self.failed {
            let cause = format!("{} of {}: {error}", need.what, named(&resources));
            let fix = match error {
                _ if error.is_unsupported() => NOT_REPORTED_FIX,
                _ if error.code() == Some(ResponseError::ThrottlingQuotaExceeded) => {
                    "lower the rate of requests, or scan with a principal or client ID that has a larger quota"
                }
                _ => error.fix().unwrap_or("check that all brokers are available, and scan again"),
            };
            gaps.push(InventoryGap { section: need.section, cause, fix: fix.to_owned(), caveat: None });
        }
        gaps
    }
}

pub(super) fn is_denial(error: &ClientError) -> bool {
    use ResponseError as E;
    matches!(
        error.code(),
        Some(
            E::TopicAuthorizationFailed
                | E::GroupAuthorizationFailed
                | E::ClusterAuthorizationFailed
                | E::TransactionalIdAuthorizationFailed
        )
    )
}

fn all_like(resource: &Resource) -> Resource {
    match resource {
        Resource::Topic(_) | Resource::TopicPrefix(_) => Resource::Topic(WILDCARD.into()),
        Resource::Group(_) => Resource::Group(WILDCARD.into()),
        Resource::TransactionalId(_) | Resource::TransactionalIdPrefix(_) => {
            Resource::TransactionalId(WILDCARD.into())
        }
        Resource::Cluster => Resource::Cluster,
    }
}

/// Resources of one type.
fn named(resources: &BTreeSet<Resource>) -> String {
    let parts: Vec<(&str, &str)> = resources
        .iter()
        .take(NAMED_MAX)
        .filter_map(|resource| match resource {
            Resource::Topic(name) | Resource::TopicPrefix(name) => Some(("topic", name.as_str())),
            Resource::Group(name) => Some(("group", name.as_str())),
            Resource::TransactionalId(id) | Resource::TransactionalIdPrefix(id) => {
                Some(("transactional ID", id.as_str()))
            }
            Resource::Cluster => None,
        })
        .collect();
    let names = parts.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
    match (parts.as_slice(), resources.len()) {
        ([], _) => "the cluster".to_owned(),
        ([(kind, WILDCARD), ..], _) => format!("all {kind}s"),
        ([(kind, name)], _) => format!("{kind} {name}"),
        ([(kind, _), ..], count) if count > NAMED_MAX => format!("{count} {kind}s ({names}, …)"),
        ([(kind, _), ..], _) => format!("{kind}s {names}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEED: Need =
        Need { section: InventorySection::Groups, what: "groups", operation: Operation::Describe };

    fn listed(denied: impl IntoIterator<Item = Resource>, denies_unused_names: bool) -> Vec<InventoryGap> {
        let mut gaps = Gaps::default();
        denied.into_iter().for_each(|resource| gaps.denied(NEED, resource));
        let harmless = if denies_unused_names { gaps.wildcards() } else { BTreeSet::new() };
        gaps.into_list("kafka:9092", "User:towpath", &harmless)
    }

    #[test]
    fn a_fix_has_a_wildcard_only_if_the_cluster_denies_unused_names() {
        let groups = |count| (0..count).map(|n: usize| Resource::Group(format!("g{n}")));
        let names = |gaps: &[InventoryGap]| {
            Vec::from_iter(gaps.iter().map(|gap| gap.fix.matches("--group 'g").count()))
        };
        let by_name = listed(groups(120), false);
        assert_eq!(names(&by_name), [50, 50, 20]);
        assert_eq!(by_name[0].caveat.as_deref(), Some(WILDCARD_IS_HARMFUL));
        let wide = listed(groups(120), true);
        assert!(wide.len() == 1 && wide[0].fix.ends_with("--group '*'") && wide[0].caveat.is_some());
        assert_eq!(names(&listed(groups(20), true)), [20]);

        let unnamed = listed([WILDCARD, "carts"].map(|name| Resource::Topic(name.into())), false);
        assert!(unnamed[0].fix.starts_with("grant Describe on each name"), "{unnamed:?}");
        assert!(unnamed[1].fix.ends_with("Describe --topic 'carts'"), "{unnamed:?}");
    }
}
