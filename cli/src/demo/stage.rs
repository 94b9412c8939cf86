//! Owns everything that runs during a demo, so that it always shuts down in order.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_env::Env;

use super::clusters::{Clusters, GROUPS};
use super::consume::{Member, MemberSpec, MemberState};
use super::features::{BUILDER, OnlineStore};
use super::ledger::{Ledger, Side};
use super::linking_service::LinkingService;
use super::produce::Production;

/// Between two checks of a condition that is waited for.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How long a member may take to leave its group and end.
const MEMBER_END_MAX: Duration = Duration::from_secs(15);

/// What runs.
pub struct Stage {
    /// Both clusters.
    pub clusters: Clusters,
    /// Clock.
    pub env: Env,
    /// What producers and consumers record.
    pub ledger: Arc<Mutex<Ledger>>,
    /// What the feature builder writes to.
    pub features: OnlineStore,
    /// The producers, once they run.
    pub production: Option<Production>,
    /// The linking service, once it runs.
    pub linking_service: Option<LinkingService>,
    /// Consumers that run or have ended.
    pub members: Vec<Member>,
    /// The errors and restarts of the members that were stopped.
    past_troubles: (u64, u64),
    /// Whether something was created at the source.
    pub source_is_touched: bool,
}

impl Stage {
    /// Nothing runs yet but the clusters.
    pub fn new(clusters: Clusters, env: Env) -> Stage {
        let groups: Vec<(&str, &[usize])> = GROUPS.iter().map(|group| (group.name, group.topics)).collect();
        let ledger = Arc::new(Mutex::new(Ledger::new(&groups)));
        Stage {
            clusters,
            env,
            ledger,
            features: OnlineStore::default(),
            production: None,
            linking_service: None,
            members: Vec::new(),
            past_troubles: (0, 0),
            source_is_touched: false,
        }
    }

    /// Starts consumers `numbers` of a group on `side`.
    ///
    /// # Errors
    /// No thread can be had.
    pub fn start_members(&mut self, group: usize, side: Side, numbers: std::ops::Range<usize>) -> Result<()> {
        let connection = self.clusters.connection(side, GROUPS[group].name)?;
        for number in numbers {
            let label = if side == Side::Source { "source" } else { "target" };
            let spec = MemberSpec {
                group,
                name: format!("{}-{label}-{number}", GROUPS[group].name),
                side,
                connection: connection.clone(),
                features: (group == BUILDER).then(|| self.features.clone()),
            };
            self.members.push(Member::start(spec, Arc::clone(&self.ledger), self.env.clone())?);
        }
        Ok(())
    }

    /// Members of a group on `side` that were not asked to end.
    pub fn members(&self, group: usize, side: Side) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.spec.group == group && member.spec.side == side)
    }

    /// How many members of a group read on `side`.
    pub fn reading(&self, group: usize, side: Side) -> usize {
        self.members(group, side).filter(|it| matches!(it.state(), MemberState::Reading(_))).count()
    }

    /// Errors that consumers saw, and how often one had to be started again.
    pub fn troubles(&self) -> (u64, u64) {
        let sum = |of: fn(&Member) -> u64| self.members.iter().map(of).sum::<u64>();
        (self.past_troubles.0 + sum(Member::errors), self.past_troubles.1 + sum(Member::restarts))
    }

    /// Stops up to `count` members of a group on `side` and waits until they have left.
    pub async fn stop_members(&mut self, group: usize, side: Side, count: usize) {
        let mut stopping = Vec::new();
        let mut kept = Vec::new();
        for member in self.members.drain(..) {
            let is_one = member.spec.group == group && member.spec.side == side && stopping.len() < count;
            if is_one { stopping.push(member) } else { kept.push(member) }
        }
        self.members = kept;
        for member in &stopping {
            self.past_troubles.0 += member.errors();
            self.past_troubles.1 += member.restarts();
        }
        end_all(stopping).await;
    }

    /// Ends everything in order: producers, consumers, the linking service, what the source keeps, the
    /// brokers.
    ///
    /// # Errors
    /// The source could not be cleaned.
    pub async fn close(mut self) -> Result<()> {
        if let Some(mut production) = self.production.take() {
            // Its outcome counted where the scenario asked for it.
            let _ = tokio::task::spawn_blocking(move || production.stop()).await;
        }
        end_all(std::mem::take(&mut self.members)).await;
        if let Some(linking_service) = self.linking_service.take() {
            linking_service.close().await;
        }
        let cleaned = if self.source_is_touched && self.clusters.is_legacy() {
            self.clusters.clean_source().await
        } else {
            Ok(())
        };
        self.clusters.stop().await;
        cleaned
    }
}

async fn end_all(mut members: Vec<Member>) {
    for member in &members {
        member.ask_to_stop();
    }
    for member in &mut members {
        if timeout(MEMBER_END_MAX, member.ended()).await.is_err() {
            tracing::info!("{} did not stop in time", member.spec.name);
        }
    }
}

/// Waits until `look` finds something.
///
/// # Errors
/// `look` fails, or finds nothing within `max`.
pub async fn until<T>(
    what: impl Display,
    max: Duration,
    mut look: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let found = timeout(max, async {
        loop {
            if let Some(found) = look().await? {
                return Ok(found);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    });
    match found.await {
        Ok(found) => found,
        Err(_) => bail!("{what}: timed out after {} s", max.as_secs()),
    }
}
