//! `security: copy`: reads and sets the quotas of the users that the family's ACLs name.
//!
//! A limit that the target already has is kept, because the clusters may differ in size. Default quotas and
//! those of a client ID alone are not copied: they would also throttle clients outside the family.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::refused;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::acls::Operation;
use towpath_wire::client::admin::{QuotaEntity, alter_client_quotas, describe_client_quotas};

/// The limits of each entity, by key.
pub(crate) type Limits = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;
/// The limits to set, or to remove if they are `None`.
pub(super) type QuotaChanges = BTreeMap<QuotaEntity, BTreeMap<String, Option<f64>>>;

/// How the quotas of a family's users differ between the clusters.
#[derive(Debug, Default)]
pub struct Quotas {
    missing: QuotaChanges,
    pub(crate) source: Limits,
    /// `None` if the target was not queried.
    pub(crate) target: Option<Limits>,
    /// The limits that have another value on the target, each in a sentence.
    pub different: Vec<String>,
}

impl Quotas {
    /// Changes nothing. The target is queried only if one of the users has a quota.
    ///
    /// # Errors
    /// A cluster does not describe its quotas.
    pub async fn compare(
        source: &Cluster,
        target: &Cluster,
        users: &BTreeSet<String>,
    ) -> Result<Quotas, LinkerError> {
        let mut quotas = Quotas::default();
        if users.is_empty() {
            return Ok(quotas);
        }
        let wanted = describe(source, Side::Source, users).await?;
        if wanted.is_empty() {
            return Ok(quotas);
        }
        let present = describe(target, Side::Target, users).await?;
        quotas.source.clone_from(&wanted);
        for (entity, limits) in wanted {
            for (key, limit) in limits {
                match present.get(&entity).and_then(|limits| limits.get(&key)) {
                    None => drop(quotas.missing.entry(entity.clone()).or_default().insert(key, Some(limit))),
                    Some(other) if *other == limit => {}
                    Some(other) => quotas.different.push(format!(
                        "{key} of {entity} is {limit} on the source and {other} on the target"
                    )),
                }
            }
        }
        quotas.target = Some(present);
        Ok(quotas)
    }

    /// Whether the target lacks no quota.
    pub fn is_empty(&self) -> bool {
        self.missing.is_empty()
    }

    /// The quotas that the target lacks, in words.
    pub fn listed(&self) -> Vec<String> {
        in_words(&self.missing)
    }

    /// The warning for an error of this module. Such an error never stops a link.
    pub fn not_copied(error: &LinkerError) -> String {
        format!("quotas are not copied: {}", error.one_line())
    }
}

pub(super) fn in_words(changes: &QuotaChanges) -> Vec<String> {
    let mut words = Vec::new();
    for (entity, limits) in changes {
        words.extend(limits.iter().map(|(key, limit)| match limit {
            Some(limit) => format!("quota {key}={limit} of {entity}"),
            None => format!("the removal of quota {key} of {entity}"),
        }));
    }
    words
}

/// If the target rejects some changes, others may have been made.
pub(crate) async fn change(target: &Cluster, changes: &QuotaChanges) -> Result<(), LinkerError> {
    let outcomes = alter_client_quotas(&target.client, changes).await;
    let set = outcomes.and_then(|outcomes| outcomes.into_values().collect::<Result<(), _>>());
    set.map_err(|error| refused(target, Side::Target, Operation::AlterConfigs, "set quotas", error))
}

pub(crate) async fn describe(
    cluster: &Cluster,
    side: Side,
    users: &BTreeSet<String>,
) -> Result<Limits, LinkerError> {
    let described = describe_client_quotas(&cluster.client).await;
    let mut limits = described
        .map_err(|error| refused(cluster, side, Operation::DescribeConfigs, "read quotas", error))?;
    limits.retain(|entity, _| entity.user().is_some_and(|user| users.contains(user)));
    Ok(limits)
}
