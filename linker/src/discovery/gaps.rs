//! Collects what a scan could not see, and reports each cause once, with the command that grants a missing permission.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_acl::{Operation, WILDCARD};
use towpath_plans::discovery::{InventoryGap, InventorySection};
use towpath_plans::gates::{Resource, Right, Stage, grant_all};
use towpath_wire::client::{ClientConfig, ClientError};

use crate::link::rights::principal;

/// A name that no ACL is expected to mention. A request for it is denied unless the principal may describe every name.
pub(super) const PROBE: &str = "towpath-discover-probe";
/// For more resources, the command grants the permission on all of them.
const GRANTED_BY_NAME_MAX: usize = 20;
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

#[derive(Default)]
pub(super) struct Gaps {
    denied: BTreeMap<Need, BTreeSet<Resource>>,
    /// With the first error.
    failed: BTreeMap<Need, (ClientError, BTreeSet<Resource>)>,
    others: Vec<InventoryGap>,
}

impl Gaps {
    pub fn denied(&mut self, need: Need, resource: Resource) {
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
        self.others.push(InventoryGap { section, cause, fix: fix.to_owned() });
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

    pub fn into_list(self, config: &ClientConfig) -> Vec<InventoryGap> {
        let (bootstrap, principal) = (config.bootstrap.join(","), principal(config));
        let mut gaps = self.others;
        for (need, mut resources) in self.denied {
            let cause =
                format!("{}: {principal} lacks {} on {}", need.what, need.operation, named(&resources));
            if resources.len() > GRANTED_BY_NAME_MAX {
                resources = resources.iter().map(all_like).collect();
            }
            let right = |resource| Right::new(Stage::Optional, resource, &[need.operation], need.what);
            let rights: Vec<Right> = resources.into_iter().map(right).collect();
            let fix = grant_all(&Vec::from_iter(&rights), &bootstrap, &principal);
            gaps.push(InventoryGap { section: need.section, cause, fix });
        }
        for (need, (error, resources)) in self.failed {
            let cause = format!("{} of {}: {error}", need.what, named(&resources));
            let fix = match error {
                ClientError::Unsupported { .. } => {
                    "this cluster does not report them; ask the applications' owners"
                }
                _ => error.fix().unwrap_or("check that all brokers are available, and scan again"),
            };
            gaps.push(InventoryGap { section: need.section, cause, fix: fix.to_owned() });
        }
        gaps.sort_by_key(|gap| gap.section);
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
        Resource::TransactionalId(_) => Resource::TransactionalId(WILDCARD.into()),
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
            Resource::TransactionalId(id) => Some(("transactional ID", id.as_str())),
            Resource::Cluster => None,
        })
        .collect();
    let names = parts.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
    match (parts.as_slice(), resources.len()) {
        ([], _) => "the cluster".to_owned(),
        ([(kind, WILDCARD)], _) => format!("all {kind}s"),
        ([(kind, name)], _) => format!("{kind} {name}"),
        ([(kind, _), ..], count) if count > NAMED_MAX => format!("{count} {kind}s ({names}, …)"),
        ([(kind, _), ..], _) => format!("{kind}s {names}"),
    }
}
