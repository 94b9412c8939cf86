//! Requests and answers of the API, as client and server share them. Additive changes only.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use towpath_plans::transition::FenceHold;

use crate::error::Side;
use crate::mirror::strays::Strays;
use crate::operation::{OperationState, OperationView};
use crate::status::ClusterSeen;

/// Schema of an error document.
pub const ERROR_SCHEMA: &str = "towpath/error/v1";

/// Every answer that is not a success: `{schema, error}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorDocument {
    /// [`ERROR_SCHEMA`].
    pub schema: String,
    /// What failed.
    pub error: Problem,
}

/// What failed and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Whose fault: `caller`, `source`, `target`, `store` or `bug`.
    pub kind: String,
    /// What failed.
    pub message: String,
    /// What to do.
    pub fix: Option<String>,
}

/// Who asks for a change, and how.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RequestOptions {
    /// The name that the caller claims. With a token the token's name counts.
    pub actor: String,
    /// `--reason`.
    pub reason: String,
    /// `--dry-run`.
    pub dry_run: bool,
    /// `--accept-outage`.
    pub accept_outage: bool,
}

/// `POST /v1/links`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkBody {
    /// The plan file's name, for messages.
    pub file: String,
    /// Its text.
    pub yaml: String,
    /// Who asks, and how.
    #[serde(default)]
    pub request: RequestOptions,
    /// Plans that are about to be linked with it: a dry run counts them as linked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub beside: Vec<PlanText>,
}

/// A plan's file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanText {
    /// Its name, for messages.
    pub file: String,
    /// Its text.
    pub yaml: String,
}

/// `POST /v1/families/{family}/{verb}`. A verb ignores the fields that it does not use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct VerbBody {
    /// Who asks, and how.
    pub request: RequestOptions,
    /// One group instead of all, in the plan's order; `fences/release` needs one, and `complete` without `whole_family`.
    pub group: Option<String>,
    /// `cutover`: only the partitions below this one move; needs a group. Absent unless it is asked for, as services of version
    /// 0.1.0 refuse it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// `rollback`: the target and its store are gone, and the source's consumers read on. Absent unless it is asked for, as
    /// services of version 0.1.0 refuse it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub target_lost: bool,
    /// With `target_lost`: a person states that the target serves nobody.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub target_is_stopped: bool,
    /// `cutover` and `rollback`: the family's producers move, not its groups. Absent unless it is asked for, as services of
    /// version 0.1.0 refuse it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub producers: bool,
    /// `cutover` with `producers`: somebody may still write to the source directly, and that is accepted. `complete` of a whole family:
    /// what they wrote stays there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_direct: bool,
    /// `cutover` of producers: ACLs keep others from writing to the source directly.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deny_direct: bool,
    /// `complete`: the migration of the family ends. It has no way back, so it is not meant by an omission.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub whole_family: bool,
    /// `diff`: forget what was compared.
    pub anew: bool,
    /// `complete`: nothing durable stops the group at the source, and that is accepted.
    pub accept_no_stop: bool,
    /// `resume`: halted partitions (`TOPIC-PARTITION`) that continue after records lost to the mirror.
    pub accept_loss: Vec<String>,
}

/// `POST /v1/operations/{id}/abort`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AbortBody {
    /// Who asks, and why.
    pub request: RequestOptions,
}

/// `GET /v1/families/{family}/translate`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TranslateQuery {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The next record to read, as the source numbers it (`reverse`: the target).
    pub offset: i64,
    /// From target to source.
    #[serde(default)]
    pub reverse: bool,
}

/// An offset of one side in the numbering of the other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Translated {
    /// The family.
    pub family: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Whose offset was given.
    pub side: Side,
    /// The offset that was given.
    pub offset: i64,
    /// The other side's offset; `None`: there is no exact one.
    pub translated: Option<i64>,
    /// Why there is none.
    pub because: Option<String>,
}

/// One fence, as the journal knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceSeen {
    /// The group.
    pub group: String,
    /// The state of the group's move.
    pub state: String,
    /// The instance id that the fence member has, or would have.
    pub instance_id: String,
    /// The membership, while it is held.
    pub held: Option<FenceHold>,
    /// The member id of the fence that the source group has now.
    pub at_source: Option<String>,
    /// What is out of order about it.
    pub alarms: Vec<String>,
}

/// `GET /v1/families/{family}/fences`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    /// The family.
    pub family: String,
    /// One per group, in order of names.
    pub fences: Vec<FenceSeen>,
}

/// `GET /v1/families/{family}/strays`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StraysSeen {
    /// The family.
    pub family: String,
    /// One per partition in which somebody wrote to the source directly after the producers had moved.
    pub strays: Vec<Strays>,
}

/// `GET /v1/families/{family}/recovery`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Recovery {
    /// The family.
    pub family: String,
    /// By group that is on the target: its way back to the source with Kafka's own tools.
    pub recovery_sheets: BTreeMap<String, String>,
}

/// `GET /v1/families`: what verbs can name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Names {
    /// In order of names; cancelled and completed ones too.
    pub families: Vec<FamilyNames>,
}

/// A family and its groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FamilyNames {
    /// The family.
    pub family: String,
    /// The link's state, as in `towpath status`.
    pub state: String,
    /// Whether it is linked: neither cancelled nor completed.
    pub linked: bool,
    /// Its groups, in the plan's order of moves.
    pub groups: Vec<String>,
}

/// `GET /v1/clusters`: which clusters to ask; without any, all of the service's file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClustersQuery {
    /// Both sides of this family.
    pub family: Option<String>,
    /// These, separated by commas.
    pub names: Option<String>,
}

/// `GET /v1/clusters`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clusters {
    /// In order of names.
    pub clusters: Vec<ClusterAnswer>,
}

/// Whether a cluster answers now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterAnswer {
    /// Its name in the service's file.
    pub name: String,
    /// Whether it answered within a moment.
    pub answers: bool,
    /// What went wrong; empty when it answers.
    pub problem: String,
}

/// `GET /v1/operations`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationsQuery {
    /// Only those in this state.
    pub state: Option<OperationState>,
}

/// `GET /v1/operations`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Operations {
    /// Oldest first.
    pub operations: Vec<OperationView>,
}

/// `POST /v1/plans/check`: a plan that may be linked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlanChecked {
    /// The family.
    pub family: String,
    /// The plan's hash.
    pub plan_hash: String,
    /// The topics that it mirrors now.
    pub topics: Vec<String>,
    /// The source.
    pub source: ClusterSeen,
    /// The target.
    pub target: ClusterSeen,
    /// Problems that do not prevent the link.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// `GET /v1/families/{family}/evidence`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EvidenceLines {
    /// The family.
    pub family: String,
    /// The chain in order: each line is `HASH {json}`, as it is stored and hashed.
    pub lines: Vec<String>,
}
