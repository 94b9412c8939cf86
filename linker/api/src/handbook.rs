//! What the owners of a consumer group, or of producers, need to know about their move.

use serde::{Deserialize, Serialize};
use towpath_plans::owners::OwnerAnswer;
use towpath_plans::readiness::history::FreshnessSummary;
use towpath_plans::transition::GroupState;
use utoipa::{IntoParams, ToSchema};

use crate::{GroupRedeploy, ProducerRedeploy};

/// The group that a handbook is for.
#[derive(Clone, Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct HandbookQuery {
    /// A consumer group of the family's plan.
    pub group: String,
}

/// The facts from which `towpath handbook` writes its page: the plan, and the group as its coordinator
/// describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Handbook {
    /// Family name.
    pub family: String,
    /// Consumer group ID.
    pub group: String,
    /// Whether the owner redeploys now, waits, or is done: the group's entry of the family's status.
    #[serde(default)]
    pub owners: Vec<OwnerAnswer>,
    /// The state of the group's move.
    pub state: GroupState,
    /// The cluster that the group leaves.
    pub source: HandbookCluster,
    /// The cluster that the group moves to.
    pub target: HandbookCluster,
    /// Whether the target is a Kafka cluster, which assigns its own offsets, and not the bundled broker. False
    /// after the completion.
    pub target_is_kafka: bool,
    /// Whether the plan sets `offsets: identical`.
    #[serde(default)]
    pub has_identical_offsets: bool,
    /// Whether the source has records before the plan's `start`, which are not mirrored.
    #[serde(default)]
    pub omits_history: bool,
    /// The `client.id` of each member on the side where the group consumes.
    pub client_ids: Vec<String>,
    /// The members' assignor; empty if the group has no members or is rebalancing.
    pub assignor: String,
    /// Whether the members use `group.protocol=consumer` (KIP-848).
    pub uses_consumer_protocol: bool,
    /// Whether the group is a Kafka Streams application.
    pub is_streams: bool,
    /// Whether the plan stops the members by a fence instead of holding them.
    pub is_fenced: bool,
    /// Whether the plan takes the partitions from the members without waiting for their commits.
    pub stops_at_once: bool,
    /// The longest pause that the plan allows, in milliseconds.
    pub pause_max_ms: u64,
    /// The topics that the application produces to, as the plan lists them.
    pub writes: Vec<String>,
    /// Whether the plan lists transactional IDs for the group.
    pub is_transactional: bool,
    /// Whether the plan sets `keep_idle_producers`.
    #[serde(default)]
    pub keeps_idle_producers: bool,
    /// Whether the group has only ever committed offsets without members, as a Flink job does.
    #[serde(default)]
    pub is_memberless: bool,
    /// `streams` (KIP-1071) or `share` for a type of group that cannot move; otherwise empty.
    #[serde(default)]
    pub unsupported_type: String,
    /// Whether the link copies ACLs, SCRAM users and quotas.
    pub copies_security: bool,
    /// Whether the plan sets `redeploy: rolling`.
    #[serde(default)]
    pub is_rolling: bool,
    /// The progress of the redeploy; present once a group with `redeploy: rolling` has been described.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redeploy: Option<GroupRedeploy>,
    /// Which of the family's producers connect through the bundled broker, if any does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producer_redeploy: Option<ProducerRedeploy>,
    /// The group's freshness on each side since the family was linked; absent if it was never observed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub freshness: Vec<FreshnessSummary>,
}

/// The addresses of one cluster, as the linking service uses them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HandbookCluster {
    /// The cluster's name in the service configuration.
    pub name: String,
    /// Its bootstrap servers.
    pub bootstrap: String,
    /// The URL of its schema registry, if one is configured.
    #[schema(required)]
    pub schema_registry: Option<String>,
}

/// The facts from which `towpath handbook` writes the page for the owners of a family's producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProducerHandbook {
    /// Family name.
    pub family: String,
    /// The mirrored topics.
    pub topics: Vec<String>,
    /// Whether the producers of each topic are redeployed now, wait, or are done.
    #[serde(default)]
    pub owners: Vec<OwnerAnswer>,
    /// The plan's consumer groups, each of which has its own page.
    pub groups: Vec<String>,
    /// The cluster that the producers leave.
    pub source: HandbookCluster,
    /// The cluster that the producers move to.
    pub target: HandbookCluster,
    /// Whether the target is a Kafka cluster, so that producers are redeployed only after their cutover. False
    /// after the completion.
    pub target_is_kafka: bool,
    /// Whether the producer cutover has happened.
    pub is_cut_over: bool,
    /// Whether the migration is completed.
    #[serde(default)]
    pub is_completed: bool,
    /// Whether the link copies ACLs, SCRAM users and quotas.
    pub copies_security: bool,
}
