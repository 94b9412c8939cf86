//! A running family, and the registry of all linked families. The service starts and changes them; the status
//! and the measurements only read them.

mod admission;
mod alarms;
pub(crate) mod capacity;
pub(crate) mod locks;
pub mod name_switch;
pub mod next_step;
pub(crate) mod owners;
mod redeploys;
mod registry;
mod rollback_window;
mod scorecard;
pub mod unplanned;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_api::{Outage, Wait};
use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Part;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_linker_mirror::diff::Diff;
use towpath_plans::alarms::StartTimes;
use towpath_plans::model::near_miss;
use towpath_plans::transition::{GroupMove, LinkRecord};

use crate::connectors::Connectors;
use crate::link::Link;
use crate::link::access::admission::AdmissionWatch;
use crate::link::access::permissions::Rights;
use crate::link::access::sync::Access;
use crate::moves::{Mover, OwningLinks};
use crate::producers::Producers;
use crate::starvation::StarvationWatch;
use crate::tasks::{GRACE_PERIOD, Tasks};

pub use self::registry::{AbsenceSeen, Families, Starting};

/// A running family.
pub struct Running {
    /// The plan, clusters, mirror, journal and evidence.
    pub link: Arc<Link>,
    pub diff: Arc<Diff>,
    /// The handle of each group's task, by group ID.
    pub movers: BTreeMap<String, Arc<Mover>>,
    pub producers: Producers,
    pub connectors: Arc<Connectors>,
    /// The permissions that the link lacks on the source.
    pub(crate) rights: Arc<Rights>,
    /// The ACLs that the target gets; `None` unless the plan says `security: copy`.
    pub access: Option<Arc<Access>>,
    /// Runs only without `access`, which checks the same.
    pub(crate) admission_watch: Arc<AdmissionWatch>,
    /// All groups of the family's source.
    pub(crate) survey: Arc<GroupSurvey>,
    /// The groups outside any plan that had members on the target at the latest survey.
    pub(crate) unplanned_on_target: parking_lot::Mutex<Vec<String>>,
    /// The groups outside any plan that the bundled broker holds.
    pub(crate) unplanned_waiting: parking_lot::Mutex<BTreeMap<String, unplanned::Waiting>>,
    /// What the armed moves last found to block each part. A part has no entry until its gates have been evaluated.
    pub(crate) blockers: parking_lot::Mutex<BTreeMap<Part, Vec<Wait>>>,
    /// The groups that a migration is rolling back to their instances. Until the migration has journaled that it may
    /// repeat their cutover, such a rollback looks like a person's.
    pub(crate) returning: parking_lot::Mutex<BTreeSet<String>>,
    pub(crate) starvation: Arc<StarvationWatch>,
    pub(crate) alarm_starts: parking_lot::Mutex<StartTimes>,
    pub(crate) reachability: Arc<Reachability>,
    /// The family's share of the limits on open files and connections.
    pub(crate) _resources: Arc<capacity::Resources>,
    pub(crate) owning_links: OwningLinks,
    pub(crate) tasks: Tasks,
}

impl Running {
    /// The family's clusters that cannot be reached, and what that means for its groups.
    pub fn outages(&self) -> Vec<Outage> {
        if self.reachability.unreachable().is_empty() {
            return Vec::new();
        }
        let redeployed = [(self.link.family().to_owned(), self.redeployed_groups())].into();
        self.link.journal.with(|recorded| {
            let own = recorded.families.get(self.link.family());
            towpath_linker_base::outage::affecting(&self.reachability, own.as_slice(), &redeployed)
        })
    }

    /// The client for a group on the source, and for Towpath's member that holds or fences it.
    pub fn at_source(&self, record: &GroupMove) -> KafkaGroup {
        let link = &self.link;
        KafkaGroup::new(link.source.client.clone(), link.env.clone(), &record.family, &record.group)
    }

    /// The link's state, as the journal has it.
    pub fn record(&self) -> LinkRecord {
        let family = self.link.family();
        self.link.journal.with(|recorded| match recorded.families.get(family) {
            Some(record) => record.link.clone(),
            None => LinkRecord::new(family),
        })
    }

    /// Ends its tasks, within seconds. The next start fetches again what the target has not acknowledged.
    pub(crate) async fn end(&self) {
        let mirror = &self.link.mirror;
        mirror.stop();
        self.owning_links.remove(self.link.family());

        let env = &self.link.env;
        let paused = async {
            tokio::select! {
                () = mirror.pause() => {}
                // Its tasks have been asked to end: they do when their requests return, or with the process.
                () = env.sleep(GRACE_PERIOD) => {}
            }
        };
        tokio::join!(self.tasks.end(env, GRACE_PERIOD), paused);
        // Last: no task sets a gauge any more.
        mirror.metrics.rest();
        self.diff.rest();
    }
}

pub(crate) fn mover_of(running: &Running, group: &str) -> Result<Arc<Mover>, LinkerError> {
    running.movers.get(group).cloned().ok_or_else(|| {
        let known: Vec<&str> = running.movers.keys().map(String::as_str).collect();
        LinkerError::refused(
            format!(
                "family {} has no group {group} (its groups: {})",
                running.link.family(),
                known.join(", ")
            ),
            match near_miss(group, &known) {
                Some(near) => format!("did you mean {near}?"),
                None => {
                    "specify one of its groups, or add this group to the plan and link the plan again".into()
                }
            },
        )
    })
}
