//! The result of a scan of a source cluster, and how far the migration of that cluster is.

use serde::{Deserialize, Serialize};
pub use towpath_plans::discovery::{Inventory, Proposal, TargetFacts};
use utoipa::ToSchema;

/// The `version` of the documents that this release writes and reads.
pub const DISCOVERY_VERSION: u32 = 1;

/// What a scan has found on a cluster, and the families that it proposes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Discovery {
    /// The version of this document's format: 1. Fields may be added within a version.
    pub version: u32,
    /// The cluster that the findings and plans assume as the target.
    pub target: TargetFacts,
    /// What was observed.
    pub inventory: Inventory,
    /// What follows from the inventory.
    pub proposal: Proposal,
}

/// How much of a source cluster has been migrated. It counts what the latest scan or a plan names; the stages
/// are current.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EstateProgress {
    /// The cluster's name in the service configuration.
    pub cluster: String,
    /// When the latest successful scan began, in milliseconds since the epoch.
    pub observed_ms: i64,
    /// Whether the scan has seen all topics and groups. If not, more may be unplanned.
    pub is_complete: bool,
    /// Why the latest scan failed; null if it succeeded.
    pub problem: Option<String>,
    /// In no linked plan.
    pub unplanned: EstateShare,
    /// In a linked plan, and still on the source.
    pub linked: EstateShare,
    /// Groups on the target, and topics whose producers have moved. A rollback is still possible.
    pub moved: EstateShare,
    /// Permanently on the target.
    pub completed: EstateShare,
}

/// The part of an estate that is in one stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EstateShare {
    /// The number of topics, without the internal topics of brokers, Connect and MirrorMaker 2.
    pub topics: u64,
    /// The number of consumer groups.
    pub groups: u64,
    /// The size of the topics on the source; null if the size of a topic is not visible.
    pub bytes: Option<u64>,
}
