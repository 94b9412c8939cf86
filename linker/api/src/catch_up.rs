//! How long a family needs until its backlog is mirrored and compared.

use serde::{Deserialize, Serialize};
use towpath_plans::model::{format_rounded, format_size};
use utoipa::ToSchema;

/// The progress of a family whose mirror or diff has a backlog, measured over the last minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CatchUp {
    /// The estimated stored size of the records that are not compared yet, including those that are not
    /// mirrored yet.
    pub backlog_bytes: u64,
    /// The time until the backlog is compared at the current rate, in milliseconds; absent if the backlog is
    /// not shrinking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eta_ms: Option<u64>,
    /// What limits the rate; absent until that has been measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_by: Option<Bottleneck>,
}

/// What limits the rate at which a family catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    /// The budget of a source broker, which all families and tables share.
    Budget,
    /// The plan's `link.bandwidth_max`.
    LinkBandwidth,
    /// The plan's `diff.bandwidth_max`.
    DiffBandwidth,
    /// A source broker throttles the link, or has become so slow that the link backs off.
    Source,
    /// Round trips take most of the time of a fetch.
    Network,
    /// Fetch responses arrive slowly. A client cannot tell a slow disk from a saturated network.
    SourceOrNetwork,
    /// The link waits for the target's acknowledgements.
    Target,
    /// The diff reads and compares as fast as it can.
    Diff,
}

impl std::fmt::Display for Bottleneck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Bottleneck::Budget => "the source brokers' budget (limits.backlog_bytes_per_s_max)",
            Bottleneck::LinkBandwidth => "the plan's link.bandwidth_max",
            Bottleneck::DiffBandwidth => "the plan's diff.bandwidth_max",
            Bottleneck::Source => "a quota or a slow broker of the source",
            Bottleneck::Network => "the network's round-trip time",
            Bottleneck::SourceOrNetwork => "the throughput of the source or of the network",
            Bottleneck::Target => "the target",
            Bottleneck::Diff => "the speed of the diff",
        })
    }
}

impl CatchUp {
    /// The backlog and its time, as a phrase.
    pub fn summary(&self) -> String {
        let size = format_size(self.backlog_bytes);
        match self.eta_ms {
            Some(eta_ms) => format!("about {size} left, ETA {}", format_rounded(eta_ms)),
            None => format!("about {size} left, and not shrinking"),
        }
    }
}
