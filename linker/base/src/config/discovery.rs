//! The section `discovery` of the service configuration.

use serde::{Deserialize, Serialize};

use crate::config::ServiceConfig;
use crate::error::LinkerError;

/// When and how the service scans its source clusters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiscoveryConfig {
    /// The clusters to scan, beginning at the start of the service. If the list is empty, the service scans
    /// the source of each linked or completed family, beginning one interval after its start.
    pub clusters: Vec<String>,
    /// The time between two scans of a cluster. 0 disables the scans.
    pub interval_ms: u64,
    /// The maximum number of requests per second that a scan sends to one broker.
    pub requests_per_s_max: u32,
    /// Whether a scan fetches records, to find schema IDs, connectors and the last commits of groups. These
    /// fetches count against the quota of the mirror's principal.
    pub reads_records: bool,
}

impl Default for DiscoveryConfig {
    fn default() -> DiscoveryConfig {
        DiscoveryConfig {
            clusters: Vec::new(),
            interval_ms: 1_800_000,
            requests_per_s_max: 10,
            reads_records: false,
        }
    }
}

impl DiscoveryConfig {
    /// `place` names the file.
    pub(crate) fn check(&self, config: &ServiceConfig, place: &str) -> Result<(), LinkerError> {
        let (key, problem, fix) = match self.clusters.iter().find(|name| !config.clusters.contains_key(*name))
        {
            Some(name) => ("clusters", format!("there is no cluster {name}"), "use a name under `clusters:`"),
            None if self.requests_per_s_max == 0 => (
                "requests_per_s_max",
                "the limit is 0".into(),
                "raise it, or disable the scans with `interval_ms: 0`",
            ),
            None => return Ok(()),
        };
        Err(LinkerError::Config { place: format!("{place}: discovery.{key}"), problem, fix: fix.into() })
    }
}
