//! Requests and results of the scorecard's measurements: freshness, drills, the erasure check, cost and
//! attestations.

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use towpath_plans::cost::CostEstimate;
use towpath_plans::readiness::{CheckScore, Domain, FailureKind, GroupFreshness};
use utoipa::ToSchema;

use crate::RequestOptions;

/// The freshness of a family's groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FamilyFreshness {
    /// Family name.
    pub family: String,
    /// The time over which the percentiles are computed, in milliseconds.
    pub window_ms: u64,
    /// Whether no record was written within the window. An idle family is not stale.
    pub is_idle: bool,
    /// One entry per group and side with samples. A group without samples is listed on the side where it
    /// consumes.
    pub groups: Vec<GroupFreshness>,
    /// What keeps the service from measuring.
    pub problems: Vec<FreshnessProblem>,
    /// Why groups without a problem have no samples yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<FreshnessProblem>,
    /// When the percentiles were computed, in milliseconds since the epoch.
    pub observed_ms: i64,
}

/// Why a stage cannot be measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FreshnessProblem {
    /// The affected group; null if all groups are affected.
    #[schema(required)]
    pub group: Option<String>,
    /// The cause.
    pub message: String,
    /// What an operator must do.
    pub fix: String,
}

/// The kinds of drills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillKind {
    /// Reads a time range as a rebuild would.
    Replay,
    /// Writes the family's traffic at a multiple of its rate to scratch topics.
    Burst,
    /// Moves one group to the other side and back.
    Rollback,
    /// Measures the recovery from a failure.
    Recovery,
}

/// A drill to run. A field that the kind does not use is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrillBody {
    /// The drill.
    pub kind: DrillKind,
    /// Common options.
    #[serde(default)]
    pub request: RequestOptions,
    /// `replay` and `burst`: the cluster. By default, `replay` reads both, and `burst` uses the target.
    pub side: Option<Side>,
    /// `replay` and `burst`: the limit in bytes per second; by default, the plan's `link.bandwidth_max`.
    pub rate_bytes_per_s: Option<u64>,
    /// `replay`: the range begins this many milliseconds ago; by default, it begins at the oldest record.
    pub range_ms: Option<u64>,
    /// `burst`: the multiple of the family's rate; by default, 5.
    pub factor: Option<u32>,
    /// In milliseconds: the limit per side for `replay` (5 minutes by default), the length of a `burst` (30
    /// seconds), or how long `recovery` waits for a manual failure (10 minutes).
    pub duration_ms: Option<u64>,
    /// `rollback`: the group to move; required. `burst`: the only group to hold.
    pub group: Option<String>,
    /// `burst`: pauses each group with a freshness budget for this many milliseconds, one after the other, to
    /// measure its capacity from the backlog. By default, no group is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_ms: Option<u64>,
    /// `recovery`: the component that fails. Required without `run`.
    pub failure: Option<FailureKind>,
    /// `recovery`: the name of a command under `failures` in the service configuration. Without it, the
    /// operator causes the failure.
    pub run: Option<String>,
}

impl DrillBody {
    /// A drill with default options.
    pub fn new(kind: DrillKind, request: RequestOptions) -> DrillBody {
        DrillBody {
            kind,
            request,
            side: None,
            rate_bytes_per_s: None,
            range_ms: None,
            factor: None,
            duration_ms: None,
            group: None,
            hold_ms: None,
            failure: None,
            run: None,
        }
    }
}

/// A key whose values should be gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ErasureBody {
    /// The record key's bytes, in hexadecimal. The service logs and records only the key's pseudonym.
    pub key_hex: String,
    /// The limit in bytes per second; by default, the plan's `link.bandwidth_max`.
    pub rate_bytes_per_s: Option<u64>,
    /// Common options.
    #[serde(default)]
    pub request: RequestOptions,
}

/// A request to estimate a family's cost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CostBody {
    /// The contents of a price file; by default, the built-in prices.
    pub prices: Option<String>,
    /// Inputs to replace, each as `NAME=VALUE`.
    pub set: Vec<String>,
    /// Common options. A dry run computes the estimate without recording it.
    pub request: RequestOptions,
}

/// A statement that a domain is ready although Towpath has not measured it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AttestBody {
    /// The domain.
    pub domain: Domain,
    /// What the caller has verified, and how.
    pub statement: String,
    /// Common options.
    #[serde(default)]
    pub request: RequestOptions,
}

/// The result of a drill, an erasure check, a cost estimate or an attestation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasuredOutcome {
    /// Family name.
    pub family: String,
    /// Each measurement, evaluated against the plan's budget.
    pub measurements: Vec<CheckScore>,
    /// The items and inputs of a cost estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<CostEstimate>,
}
