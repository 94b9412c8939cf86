//! A link: the running mirror of one plan, and what diff, moves and status need of it.

pub mod access;
pub(crate) mod agreements;
pub(crate) mod alarms;
pub(crate) mod configs;
pub mod context;
pub(crate) mod failover;
pub mod halt;
mod halted_partitions;
pub mod mirror_maker;
pub mod offsets;
pub mod other_topics;
mod rejections;
pub mod restart;
mod retention;
pub(crate) mod start;
pub mod topics;

use std::sync::Arc;

use towpath_api::Request;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::schedule::{CommandMark, FamilySchedule};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::Mirror;
use towpath_linker_mirror::diff::ComparedLink;
use towpath_linker_mirror::translate::Translator;
use towpath_plans::gates::{Gate, Risk, Verdict, evaluate_readiness};
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, PlanHash};
use towpath_wire::client::OwnConnections;

use crate::schemas::FamilySchemas;
pub(crate) use configs::settings::are_set_by_link;
use other_topics::OtherTopics;
use topics::sync::TopicSync;

/// One linked plan: its clusters, its mirror and its logs. State that only one job needs belongs to that
/// job's type: `Diff`, `FamilyGroups`, `Producers`. Shared as `Arc<Link>`.
pub struct Link {
    /// The active plan.
    pub plan: Arc<Plan>,
    pub plan_hash: PlanHash,
    pub source: Cluster,
    pub target: Cluster,
    pub env: Env,
    /// When the family's polls are due.
    pub schedule: Arc<FamilySchedule>,
    pub mirror: Arc<Mirror>,
    /// Keeps topics and configs in sync.
    pub topic_sync: Arc<TopicSync>,
    pub filling: offsets::FillingReport,
    pub searches: offsets::Searches,
    pub halt: halt::MoveHalt,
    pub translator: Translator,
    /// Each decision is journaled before it takes effect.
    pub journal: Journal,
    pub ledger: Ledger,
    /// The schemas of its topics; `None` unless both clusters have a registry.
    pub schemas: Option<Arc<FamilySchemas>>,
    /// The topics that its applications use without committing offsets for them.
    pub other_topics: Arc<OtherTopics>,
}

impl Link {
    /// Whether `pause` has stopped the mirror.
    pub fn is_paused(&self) -> bool {
        self.journal.with(|recorded| {
            let record = recorded.families.get(self.family());
            record.is_some_and(|record| matches!(record.link.state, LinkState::Paused { .. }))
        })
    }

    pub fn family(&self) -> &str {
        &self.plan.family
    }

    /// While the guards exist, the family is polled at its usual intervals, and none of its requests waits behind
    /// those of another family.
    pub(crate) fn use_own_connections(&self) -> (CommandMark<'_>, [OwnConnections; 2]) {
        let connections =
            [self.source.client.use_own_connections(), self.target.client.use_own_connections()];
        (self.schedule.mark_command(), connections)
    }

    /// The gate `readiness`, from the recorded measurements; `None` if the plan requires no domain.
    pub fn readiness_gate(&self, request: &Request) -> Option<Gate> {
        let scorecard =
            self.ledger.with_measurements(|recorded| recorded.scorecard(&self.plan, self.env.now_ms()));
        let mut gate = evaluate_readiness(&scorecard)?;
        gate.accepted |= request.allows(Risk::Readiness) && gate.verdict != Verdict::Pass;
        Some(gate)
    }

    /// Whether the producers change clusters by redeployment, so that the link copies direct writes without a
    /// command.
    pub fn mirrors_both_ways(&self) -> bool {
        self.mirror.mirrors_both_ways(&self.journal)
    }

    /// The parts of this link that its diff uses.
    pub fn compared(&self) -> ComparedLink {
        ComparedLink {
            plan: self.plan.clone(),
            source: self.source.clone(),
            target: self.target.clone(),
            env: self.env.clone(),
            mirror: self.mirror.clone(),
            translator: self.translator.clone(),
            journal: self.journal.clone(),
            ledger: self.ledger.clone(),
        }
    }

    /// The ID of a mirror topic at the target.
    ///
    /// # Errors
    /// The target does not respond, or has no such topic.
    pub async fn target_topic_id(&self, topic: &str) -> Result<String, LinkerError> {
        let what = format!("look up topic {topic}");
        let found =
            self.target.client.metadata(&[topic]).await.map_err(LinkerError::cluster(Side::Target, what))?;
        match found.topics.get(topic) {
            Some(topic) => Ok(topic.topic_id.to_string()),
            None => Err(LinkerError::Answer {
                side: Side::Target,
                problem: format!("the mirror topic {topic} no longer exists"),
                fix: "cancel the family and link it again".into(),
            }),
        }
    }
}
