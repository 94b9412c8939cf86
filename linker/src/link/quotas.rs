//! `security: copy`: copies the quotas of the users that the family's ACLs name.
//!
//! Like ACLs, quotas are only added. A limit that the target already has is kept, because the clusters may
//! differ in size. Default quotas and those of a client ID alone are not copied: they would also throttle
//! clients outside the family.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::refused;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::acls::Operation;
use towpath_wire::client::admin::{QuotaEntity, alter_client_quotas, describe_client_quotas};

/// How the quotas of a family's users differ between the clusters.
#[derive(Debug, Default)]
pub struct Quotas {
    missing: BTreeMap<QuotaEntity, BTreeMap<String, Option<f64>>>,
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
        let mut wanted = describe(source, Side::Source).await?;
        wanted.retain(|entity, _| entity.user().is_some_and(|user| users.contains(user)));
        if wanted.is_empty() {
            return Ok(quotas);
        }
        let present = describe(target, Side::Target).await?;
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
        Ok(quotas)
    }

    /// Whether the target lacks no quota.
    pub fn is_empty(&self) -> bool {
        self.missing.is_empty()
    }

    /// The quotas that the target lacks, in words.
    pub fn listed(&self) -> Vec<String> {
        let each = self.missing.iter().flat_map(|(entity, limits)| {
            limits
                .iter()
                .filter_map(move |(key, limit)| Some(format!("quota {key}={} of {entity}", (*limit)?)))
        });
        each.collect()
    }

    /// Sets the quotas that the target lacks, and returns them in words.
    ///
    /// # Errors
    /// The target rejects some; others may have been set.
    pub async fn copy(&self, target: &Cluster) -> Result<Vec<String>, LinkerError> {
        if !self.is_empty() {
            let outcomes = alter_client_quotas(&target.client, &self.missing).await;
            let set = outcomes.and_then(|outcomes| outcomes.into_values().collect::<Result<(), _>>());
            set.map_err(|error| refused(target, Side::Target, Operation::AlterConfigs, "set quotas", error))?;
        }
        Ok(self.listed())
    }

    /// The warning for an error of this module. Such an error never stops a link.
    pub fn not_copied(error: &LinkerError) -> String {
        format!("quotas are not copied: {}", error.one_line())
    }
}

async fn describe(
    cluster: &Cluster,
    side: Side,
) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, LinkerError> {
    let described = describe_client_quotas(&cluster.client).await;
    described.map_err(|error| refused(cluster, side, Operation::DescribeConfigs, "read quotas", error))
}
