//! Response bodies other than statuses and operations.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use towpath_plans::transition::FenceHold;
use utoipa::ToSchema;

use crate::ClusterSeen;
use crate::outcome::LinkedCluster;

/// An offset and its counterpart on the other cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Translated {
    /// Family name.
    pub family: String,
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The cluster that `offset` refers to.
    pub side: Side,
    /// The offset in the request.
    pub offset: i64,
    /// The offset of the same record on the other cluster; null if there is no exact counterpart.
    #[schema(required)]
    pub translated: Option<i64>,
    /// Why there is no exact counterpart.
    #[schema(required)]
    pub because: Option<String>,
}

/// The fence of one group, according to the journal and to the source cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceSeen {
    /// Consumer group ID.
    pub group: String,
    /// The state of the group's move.
    pub state: String,
    /// The `group.instance.id` that the fence member has, or would have.
    pub instance_id: String,
    /// The membership recorded in the journal, while the fence is in place.
    #[schema(required)]
    pub held: Option<FenceHold>,
    /// The member ID of the fence that the source cluster lists now.
    #[schema(required)]
    pub at_source: Option<String>,
    /// Conditions that need an operator.
    pub alarms: Vec<String>,
}

/// The fences of a family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Fences {
    /// Family name.
    pub family: String,
    /// One entry per group, sorted by group ID.
    pub fences: Vec<FenceSeen>,
}

/// The direct writes to a family's topics: records that a client wrote to the side that the link writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StraysSeen {
    /// Family name.
    pub family: String,
    /// One entry per partition that has direct writes.
    pub strays: Vec<Strays>,
    /// The topics whose tail an application has computed again after a failover, and that `strays copy` omits; absent
    /// if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recomputed_topics: Vec<String>,
    /// The partitions in which the source had lost mirrored records when it returned after a failover. Their direct
    /// writes are counted and copied only after the completion. Absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shortened_partitions: Vec<String>,
    /// The least time that the source must still be without direct writes until all producers count as
    /// redeployed, in milliseconds. It is absent before the producer cutover, and if the source cannot be
    /// sampled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_remaining_ms: Option<u64>,
}

/// The direct writes to one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Strays {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The cluster that the records were written to.
    pub side: Side,
    /// Number of records.
    pub records: u64,
    /// How many of these records have been copied to the other cluster.
    pub copied: u64,
    /// The first offset of an open transaction, which may hide more direct writes.
    #[schema(required)]
    pub undecided_from: Option<i64>,
    /// The first 100 offset ranges that have not been copied.
    #[schema(value_type = Vec<StrayRange>)]
    pub offsets: Vec<Range<i64>>,
}

/// A range of offsets.
// The schema of `Range<i64>`, which utoipa cannot derive.
#[derive(ToSchema)]
pub struct StrayRange {
    /// First offset.
    pub start: i64,
    /// One past the last offset.
    pub end: i64,
}

/// Instructions to roll a family back with Kafka's own tools.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Recovery {
    /// Family name.
    pub family: String,
    /// The recovery sheet of each group that is on the target cluster, by group ID.
    pub recovery_sheets: BTreeMap<String, String>,
}

/// The families and groups that commands can refer to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Names {
    /// Sorted by name; includes cancelled and completed families.
    pub families: Vec<FamilyNames>,
}

/// A family and its groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FamilyNames {
    /// Family name.
    pub family: String,
    /// The state of the link, as in the family's status.
    pub state: String,
    /// False if the family is cancelled or completed.
    pub linked: bool,
    /// The topics of other families that its groups consume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<String>,
    /// Group IDs, in the order in which the plan moves them.
    pub groups: Vec<String>,
    /// If the family is completed, the topic names and patterns of its plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_topics: Option<Vec<String>>,
    /// The source of the family's latest migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<LinkedCluster>,
    /// The target of the family's latest migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<LinkedCluster>,
    /// The names with which to request the evidence of the family's earlier migrations, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_evidence: Vec<String>,
}

/// The result of a connectivity check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Clusters {
    /// Sorted by name.
    pub clusters: Vec<ClusterAnswer>,
    /// With `ids`: the IDs of the clusters that responded, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_ids: BTreeMap<String, String>,
}

/// Whether one cluster is reachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterAnswer {
    /// The cluster's name in the service configuration.
    pub name: String,
    /// Whether the cluster responded in time.
    pub answers: bool,
    /// The error; empty if the cluster responded.
    pub problem: String,
}

/// A plan that passed validation and can be linked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlanChecked {
    /// Family name.
    pub family: String,
    /// Hash of the plan's canonical form.
    pub plan_hash: String,
    /// The topics that the plan selects now.
    pub topics: Vec<String>,
    /// The cluster that the family leaves.
    pub source: ClusterSeen,
    /// The cluster that the family moves to.
    pub target: ClusterSeen,
    /// Problems that do not prevent the link.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// A family's evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EvidenceLines {
    /// Family name.
    pub family: String,
    /// The hash chain, in order. Each line is `HASH {json}`, exactly as it is stored and hashed.
    pub lines: Vec<String>,
}
