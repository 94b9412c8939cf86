//! The progress of a migration in which the applications' bootstrap name is switched to the target.

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use utoipa::ToSchema;

use crate::ClientInstance;

/// Where the applications' bootstrap name leads, and which consumers have not followed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NameSwitch {
    /// The addresses that the applications bootstrap from, separated by commas.
    pub name: String,
    /// The cluster that the name leads to from the service's host: the target as soon as one address does.
    /// Null if it leads to neither cluster, or has not been checked yet.
    #[schema(required)]
    pub leads_to: Option<Side>,
    /// Why the name must not lead to the target now, each with its fix.
    pub obstacles: Vec<String>,
    /// The family's groups that have members on the cluster that the name does not lead to.
    pub not_followed: Vec<MembersLeftBehind>,
}

/// The members of one group that have not followed the bootstrap name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MembersLeftBehind {
    /// Consumer group ID.
    pub group: String,
    /// Sorted by client ID.
    pub members: Vec<ClientInstance>,
}

impl MembersLeftBehind {
    /// Names the first members. Clients choose these names.
    pub fn names(&self) -> String {
        crate::redeploy::instances(&self.members).unwrap_or_default()
    }
}
