//! One group of a linked family: its plan, its part of the journal, and its clients for both clusters.

mod alarms;
mod evidence;
pub mod findings;
mod incidents;
pub mod journal;
pub mod owning_links;
pub mod progress;
pub mod retry;
pub mod topic_changes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_linker_groups::memberless::GroupCommits;
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::GroupMove;

use self::findings::Findings;
use self::journal::GroupJournal;
use self::owning_links::Topics;
use self::progress::ProgressTracker;
use self::retry::stopping;
use super::batching::FamilyGroups;
use super::duties::rollout::RolloutWatch;
use super::observe::Observer;
use super::run::pause::Load;
use super::run::{Interrupt, Run, StepError};
use super::source_side::SourceSide;
use crate::link::Link;

/// What steps, commands and duties act on. Only the group's [`super::Owner`] calls methods that change a
/// cluster or the journal.
pub struct LinkedGroup {
    pub family: Arc<FamilyGroups>,
    pub link: Arc<Link>,
    pub group: GroupPlan,
    /// The topics that the group may read, and the links that mirror them.
    pub topics: Topics,
    pub source: SourceSide,
    /// The group's route and committed offsets on the target.
    pub target: TargetGroup,
    pub journal: GroupJournal,
    pub findings: Arc<Findings>,
    /// The history of commits, from status polls and from preflight.
    commits: Mutex<GroupCommits>,
    /// See [`Observer::missing_topics`].
    missing_topics: Mutex<BTreeSet<String>>,
    pub progress: ProgressTracker,
    pub rollout: RolloutWatch,
    /// Of the latest move, until its caller has taken it.
    pub last_load: Mutex<Option<Load>>,
    /// Cancelled when the service stops, or another plan of the family becomes active: no further effect
    /// begins.
    pub stop: CancellationToken,
}

impl LinkedGroup {
    pub fn new(family: Arc<FamilyGroups>, group: GroupPlan, target: TargetGroup) -> LinkedGroup {
        let (link, topics) = (family.link.clone(), family.topics.clone());
        let (findings, stop) = (Arc::new(Findings::new(&group.name)), CancellationToken::new());
        let journal = GroupJournal::new(family.clone(), &group.name, stop.clone());
        for incident in journal.incidents() {
            findings.raise(incident);
        }
        findings.restore_gaps(journal.reported_gaps());
        let source = SourceSide::new(&family, &group, &target, &journal, &findings, &stop);
        let progress = ProgressTracker::new(
            group.name.clone(),
            link.env.clone(),
            topics.clone(),
            target.pause_limit.clone(),
            findings.clone(),
        );
        let rollout = RolloutWatch::new(link.clone(), group.clone(), topics.clone(), journal.clone());
        LinkedGroup {
            family,
            link,
            group,
            topics,
            source,
            target,
            journal,
            findings,
            commits: Mutex::default(),
            missing_topics: Mutex::default(),
            progress,
            rollout,
            last_load: Mutex::default(),
            stop,
        }
    }

    pub fn name(&self) -> &str {
        &self.group.name
    }

    /// The journal's record.
    pub fn record(&self) -> GroupMove {
        self.journal.record()
    }

    /// The time between two rounds of duties.
    pub fn sync_interval(&self) -> Duration {
        Duration::from_millis(self.link.plan.link.sync_interval_ms)
    }

    /// A new run, without an actor or an operation.
    pub fn run(&self) -> Run {
        Run::new(&self.link.env, self.name(), self.target.pause_limit.duration())
    }

    pub fn observer(&self) -> Observer<'_> {
        let LinkedGroup { link, group, topics, source, target, commits, missing_topics, .. } = self;
        Observer {
            family: &self.family,
            link,
            access: self.family.access.as_deref(),
            group,
            topics,
            source,
            target,
            commits,
            missing_topics,
        }
    }

    /// Runs `work`, and cancels it when the run is `interrupted` or the group's task stops.
    pub async fn until<T>(
        &self,
        interrupted: impl Future<Output = Interrupt>,
        work: impl Future<Output = T>,
    ) -> Result<T, StepError> {
        tokio::select! {
            done = work => Ok(done),
            interrupt = interrupted => Err(interrupt.into()),
            () = self.stop.cancelled() => Err(stopping().into()),
        }
    }

    /// [`LinkedGroup::until`] for work that neither an abort nor `pause_max` may interrupt.
    pub async fn until_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, StepError> {
        self.until(std::future::pending(), work).await
    }
}
