//! What the groups of one family share.

pub mod retention;

use std::sync::Arc;

use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::cluster::shared_query::SharedQuery;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_linker_mirror::diff::Diff;
use towpath_plans::Plan;

use self::retention::Retained;
use super::group::owning_links::{OwningLinks, Topics};
use super::observe::shared::SharedObservations;
use crate::link::Link;
use crate::link::access::sync::Access;

/// Shared by the owners of a family's groups.
pub struct FamilyGroups {
    pub(super) link: Arc<Link>,
    pub(super) topics: Topics,
    /// The ACLs that the target gets; `None` unless the plan says `security: copy`.
    pub(super) access: Option<Arc<Access>>,
    pub(super) reachability: Arc<Reachability>,
    /// The survey of the source.
    pub(super) survey: Arc<GroupSurvey>,
    pub(super) observations: SharedObservations,
    /// The permissions of one group are checked with a copy of this.
    pub(super) plan_without_groups: Plan,
    retained: SharedQuery<Retained>,
}

impl FamilyGroups {
    /// For the groups of `link`, whose topics `diff` compares. `owning_links` has the links of the families
    /// that the plan uses.
    pub fn new(
        link: Arc<Link>,
        diff: Arc<Diff>,
        owning_links: OwningLinks,
        access: Option<Arc<Access>>,
        reachability: Arc<Reachability>,
        survey: Arc<GroupSurvey>,
    ) -> Arc<FamilyGroups> {
        Arc::new(FamilyGroups {
            topics: Topics::new(link.clone(), diff, owning_links),
            observations: SharedObservations::default(),
            plan_without_groups: Plan { groups: Vec::new(), ..Plan::clone(&link.plan) },
            retained: SharedQuery::default(),
            link,
            access,
            reachability,
            survey,
        })
    }
}
