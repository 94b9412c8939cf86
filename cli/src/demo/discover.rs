//! The demo's first step: a scan of the source finds the family that the demo then moves.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use towpath_env::Env;
use towpath_linker::discovery::{ScanHooks, ScanOptions, scan};
use towpath_plans::discovery::{GroupingOptions, TargetFacts, propose};
use towpath_wire::client::ClientConfig;

use super::clusters::{Clusters, GROUPS, PREFIX, TOPICS};
use super::ledger::Side;
use super::logins::ADMIN;
use crate::show::counted;

/// Scans the source, checks the proposed family, and describes it in a sentence.
///
/// # Errors
/// The scan fails, or proposes another family.
pub async fn family(clusters: &Clusters, env: &Env) -> Result<String> {
    let client = ClientConfig::new(clusters.bootstrap(Side::Source), clusters.security(ADMIN));
    // With --legacy, the cluster has the records and the groups of other applications. The demo reads and
    // moves none of them.
    let options =
        ScanOptions { sample: Duration::from_millis(200), requests_per_s_max: 200, reads_records: false };
    let mut inventory = Box::pin(scan("legacy", client, env, options, ScanHooks::default())).await?;
    inventory.topics.retain(|topic| topic.name.starts_with(PREFIX));
    inventory.groups.retain(|group| group.name.starts_with(PREFIX));
    let proposal = propose(&inventory, &TargetFacts::default(), &GroupingOptions::default());
    let family = proposal.families.first().context("discover proposed no family")?;
    ensure!(
        (family.topics.len(), family.groups.len()) == (TOPICS.len(), GROUPS.len()),
        "discover proposed the topics {:?} and the groups {:?} instead of the demo's family",
        family.topics,
        family.groups
    );
    Ok(format!(
        "towpath discover: {} and {} must move together, as one family",
        counted(family.topics.len() as u64, "topic"),
        counted(family.groups.len() as u64, "group")
    ))
}
