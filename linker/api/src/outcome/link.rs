//! Results of `link`, `pause`, `resume` and `cancel`.

use serde::{Deserialize, Serialize};
use towpath_plans::PlanHash;
use towpath_plans::transition::LinkRecord;
use utoipa::ToSchema;

use crate::{ExtraAcl, UnplannedGroups};

/// The result of `link`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkOutcome {
    /// Family name.
    pub family: String,
    /// The name of the plan file, as given in the request.
    pub file: String,
    /// Hash of the plan's canonical form.
    pub plan_hash: PlanHash,
    /// The topics that the plan selects now.
    pub topics: Vec<String>,
    /// Problems that do not prevent the link.
    pub warnings: Vec<String>,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// The cluster that the family leaves.
    pub source: LinkedCluster,
    /// The cluster that the family moves to.
    pub target: LinkedCluster,
    /// The ACLs and users that the link copies; present if the plan has `security: copy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessCopied>,
    /// Groups that consume the plan's topics on the source cluster and that no plan moves. Not sent by
    /// version 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplanned: Option<UnplannedGroups>,
}

/// One of the two clusters of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkedCluster {
    /// The cluster's name in the service configuration.
    pub name: String,
    /// The cluster ID that its brokers report.
    pub cluster_id: String,
}

/// What `security: copy` adds to the target cluster, and what still differs afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessCopied {
    /// ACLs to create.
    pub acls: Vec<String>,
    /// SCRAM users to create.
    pub users: Vec<String>,
    /// SCRAM users that cannot be created because the service configuration has no password for them.
    pub without_password: Vec<String>,
    /// ACLs that exist only on the target cluster.
    pub extra: Vec<ExtraAcl>,
}

/// The result of `pause`, `resume` or `cancel`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkStateOutcome {
    /// Family name.
    pub family: String,
    /// The state of the link after the command.
    pub link: LinkRecord,
    /// The family's group IDs; present if `cancel` ended a family that was not running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<String>>,
}
