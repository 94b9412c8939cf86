//! What the groups of one family share. Concurrent requests of several groups become one request to the
//! cluster.

pub mod retention;

use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_groups::query_batcher::GroupQueryBatcher;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_linker_mirror::diff::Diff;
use towpath_plans::Plan;

use self::retention::LastRetained;
use super::group::owning_links::{OwningLinks, Topics};
use super::observe::shared::SharedObservations;
use crate::link::Link;
use crate::link::access::Access;

/// A group's request waits for those of other groups for this fraction of the sync interval.
const LINGER_DIVISOR: u32 = 100;
/// A long sync interval must not delay the polls that detect a stopped group.
const LINGER_MAX: Duration = Duration::from_millis(100);

/// Shared by the owners of a family's groups.
pub struct FamilyGroups {
    pub(super) link: Arc<Link>,
    pub(super) topics: Topics,
    /// The ACLs that the target gets; `None` unless the plan says `security: copy`.
    pub(super) access: Option<Arc<Access>>,
    pub(super) reachability: Arc<Reachability>,
    /// The survey of the source.
    pub(super) survey: Arc<GroupSurvey>,
    /// Describes groups on the source, for requests that can wait for a moment.
    pub(super) at_source: GroupQueryBatcher,
    pub(super) observations: SharedObservations,
    /// The permissions of one group are checked with a copy of this.
    pub(super) plan_without_groups: Plan,
    last_retained: LastRetained,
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
        let linger = Duration::from_millis(link.plan.link.sync_interval_ms) / LINGER_DIVISOR;
        Arc::new(FamilyGroups {
            topics: Topics::new(link.clone(), diff, owning_links),
            at_source: GroupQueryBatcher::new(
                link.source.client.clone(),
                link.env.clone(),
                linger.min(LINGER_MAX),
            ),
            observations: SharedObservations::default(),
            plan_without_groups: Plan { groups: Vec::new(), ..Plan::clone(&link.plan) },
            last_retained: LastRetained::default(),
            link,
            access,
            reachability,
            survey,
        })
    }
}
