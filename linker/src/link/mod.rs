//! A link: the running mirror of one plan, and what diff, moves and status need of it.

pub mod access;
pub mod decisions;
pub mod follow;
mod follow_back;
mod follow_gone;
pub mod follow_maps;
pub mod retention;
pub mod rights;
mod settings;
pub mod translate;

use std::sync::Arc;

use towpath_api::Outage;
use towpath_env::Env;
use towpath_plans::{Plan, PlanHash};

use crate::cluster::reachability::Reachability;
use crate::cluster::{Cluster, TargetKind};
use crate::config::Limits;
use crate::diff::Readers;
use crate::error::{LinkerError, Side};
use crate::evidence::Ledger;
use crate::files::ReservedFiles;
use crate::groups::together::GroupsTogether;
use crate::mirror::Mirror;
use crate::outage;
use crate::state::Recorded;
use crate::state::cache::Cache;
use crate::state::journal::Journal;
use access::Access;
use decisions::Decisions;
use follow::Follow;
use retention::LastRetained;
use rights::Rights;
use translate::Translator;

/// One linked plan: what group moves, diff and status work on. Shared as `Arc<Link>`.
pub struct Link {
    /// The plan in force.
    pub plan: Arc<Plan>,
    /// Its hash.
    pub plan_hash: PlanHash,
    /// The source cluster.
    pub source: Cluster,
    /// The target cluster.
    pub target: Cluster,
    /// Clock and randomness.
    pub env: Env,
    /// Bounds of the service.
    pub limits: Limits,
    /// The data path.
    pub mirror: Arc<Mirror>,
    /// Topics, configs and identities.
    pub follow: Arc<Follow>,
    /// Permissions that the link lacks at the source.
    pub rights: Arc<Rights>,
    /// The ACLs that the target gets; `None` unless the plan says `security: copy`.
    pub access: Option<Arc<Access>>,
    /// For how long the source keeps what groups have not read.
    pub last_retained: LastRetained,
    /// Groups at the source, for questions that may wait for a moment.
    pub source_groups: GroupsTogether,
    /// Offsets of one side on the other.
    pub translator: Translator,
    /// Decisions; written before effects.
    pub journal: Journal,
    /// Those of groups, which may move at the same time.
    pub decisions: Decisions,
    /// Evidence of this family.
    pub ledger: Ledger,
    /// The local cache.
    pub cache: Cache,
    /// Whether its clusters answer.
    pub reachability: Arc<Reachability>,
    /// The diff's readers of the whole service.
    pub readers: Readers,
    /// The files that it may have open.
    pub files: ReservedFiles,
}

impl Link {
    /// The family's name.
    pub fn family(&self) -> &str {
        &self.plan.family
    }

    /// Which of its clusters cannot be reached, and what that means to this family.
    pub fn outages(&self) -> Vec<Outage> {
        let all = self.journal.with(|recorded| outage::all(&self.reachability, recorded));
        all.into_iter().filter_map(|outage| outage.concerning(self.family())).collect()
    }

    /// Whether producers change clusters by themselves, so that strays are brought over without being asked for.
    pub fn mirrors_both_ways(&self) -> bool {
        let has_moved = |recorded: &Recorded| {
            Some(!recorded.families.get(self.family())?.producers.as_ref()?.ends.is_empty())
        };
        self.mirror.kind == TargetKind::Kafka && self.journal.with(has_moved) == Some(true)
    }

    /// The id of a mirror topic at the target.
    ///
    /// # Errors
    /// The target does not answer, or has no such topic.
    pub async fn target_topic_id(&self, topic: &str) -> Result<String, LinkerError> {
        let what = format!("look up topic {topic}");
        let found =
            self.target.client.metadata(&[topic]).await.map_err(LinkerError::cluster(Side::Target, what))?;
        match found.topics.get(topic) {
            Some(topic) => Ok(topic.topic_id.to_string()),
            None => Err(LinkerError::Answer {
                side: Side::Target,
                problem: format!("the mirror topic {topic} is gone"),
                fix: "cancel the family and link it again".into(),
            }),
        }
    }
}
