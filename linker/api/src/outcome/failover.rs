//! The result of `cutover --accept source-lost`.

use serde::{Deserialize, Serialize};
use towpath_plans::failover::Failover;
use utoipa::ToSchema;

/// The result of a cutover without the source cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverOutcome {
    /// Family name.
    pub family: String,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// The boundaries, and the offsets at which the groups resume.
    pub failover: Failover,
    /// Whether an earlier command had already decided this failover.
    pub is_repeated: bool,
    /// What people must still do.
    pub warnings: Vec<String>,
}
