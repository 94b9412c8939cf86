//! The scorecard of each running or completed family, and the commands that measure for it.

mod history;
mod required;
mod sampling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::FamilyFreshness;
use towpath_env::Env;
use towpath_linker_base::cluster::shared_query::PerCluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::journal::Journal;
use towpath_plans::Side;
use towpath_plans::readiness::{Check, Measurement, Scorecard};
use towpath_plans::transition::LinkState;

use super::drills::leftovers::Leftovers;
use super::freshness::{FreshnessMetrics, SharedPolls};
use super::{MeasuredFamily, governance, migration, tables};
use crate::evidence::Evidence;
use crate::family::locks::FamilyLocks;
use crate::family::{Families, Running};
use crate::handles::Handles;
use crate::tables::Tables;
use crate::tasks::Tasks;

/// A request for the scorecard records figures that change all the time only if the recorded ones are older
/// than this.
const DRIFT_MS: u64 = 60_000;
/// A measurement writes evidence, so an operation that waits repeats it only this often.
const MEASURE_AGAIN: Duration = Duration::from_secs(300);
/// The time limit of the checks that a request for the scorecard repeats.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(30);

/// Owns the freshness samplers and their unwritten history, and allows one drill per family.
pub struct Measuring {
    config: Arc<ServiceConfig>,
    env: Env,
    journal: Journal,
    families: Families,
    tasks: Tasks,
    evidence: Arc<Evidence>,
    locks: Arc<FamilyLocks>,
    leftovers: Arc<Leftovers>,
    tables: Arc<Tables>,
    metrics: FreshnessMetrics,
    shared_polls: Arc<PerCluster<SharedPolls>>,
    samplers: Mutex<BTreeMap<String, sampling::Sampler>>,
    recordings: Mutex<BTreeMap<String, Arc<history::Recording>>>,
    /// The families with a drill or an erasure check in progress.
    busy: Mutex<BTreeSet<String>>,
}

/// While this lives, the family accepts no other drill or erasure check: their loads would distort each
/// other.
pub(crate) struct Exclusive {
    measuring: Arc<Measuring>,
    family: String,
}

impl Exclusive {
    pub fn of(measuring: &Arc<Measuring>, family: &MeasuredFamily) -> Result<Exclusive, LinkerError> {
        if measuring.busy.lock().insert(family.name().to_owned()) {
            return Ok(Exclusive { measuring: measuring.clone(), family: family.name().to_owned() });
        }
        let problem = format!("a drill or an erasure check of family {} is in progress", family.name());
        Err(LinkerError::refused(
            problem,
            "wait until it ends (`towpath watch`), or abort it (`towpath abort`)",
        ))
    }
}

impl Drop for Exclusive {
    fn drop(&mut self) {
        self.measuring.busy.lock().remove(&self.family);
    }
}

impl Measuring {
    pub(crate) fn new(
        shared: &Handles,
        evidence: Arc<Evidence>,
        leftovers: Arc<Leftovers>,
        tables: Arc<Tables>,
        metrics: FreshnessMetrics,
    ) -> Arc<Measuring> {
        Arc::new(Measuring {
            config: shared.config.clone(),
            env: shared.env.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            tasks: shared.tasks.clone(),
            evidence,
            locks: shared.locks.clone(),
            leftovers,
            tables,
            metrics,
            shared_polls: Arc::default(),
            samplers: Default::default(),
            recordings: Default::default(),
            busy: Default::default(),
        })
    }

    /// Repeats the checks that need no drill, records what has changed, and evaluates all domains.
    ///
    /// # Errors
    /// The family is neither running nor completed, or the evidence cannot be written.
    pub async fn scorecard(self: &Arc<Self>, name: &str) -> Result<Scorecard, LinkerError> {
        let family = self.measured(name).await?;
        let of_side = async |side| {
            let timed_out = (
                "the cluster did not respond in time".to_owned(),
                "check the cluster, then run the command again".to_owned(),
            );
            let unobserved = [Check::Location, Check::Access, Check::Retention]
                .map(|check| Measurement::unobserved(check, Some(side), timed_out.clone()));
            tokio::time::timeout(CHECKS_TIMEOUT, Box::pin(governance::measure(&family, side)))
                .await
                .unwrap_or_else(|_| unobserved.into())
        };
        // The source of a completed family may be gone, and its last measurements stay in effect.
        let of_link = async {
            let Some(running) = family.running() else { return Vec::new() };
            let (source, unplanned) =
                tokio::join!(of_side(Side::Source), Box::pin(migration::unplanned(&running)));
            [source, vec![migration::diff(&running), unplanned]].concat()
        };
        let (of_link, target) = tokio::join!(of_link, of_side(Side::Target));
        let freshness =
            self.sampler(&family).map(|freshness| freshness.findings().measurements).unwrap_or_default();
        family
            .record_news(
                [of_link, target, freshness, Vec::from_iter(tables::measure(&family))].concat(),
                DRIFT_MS,
            )
            .await?;
        Ok(family.ledger.with_measurements(|recorded| recorded.scorecard(&family.plan, self.env.now_ms())))
    }

    /// The scorecard from the measurements in the evidence, without a request to a cluster or to the store;
    /// `None` if the service has not opened the family's evidence since it started.
    pub fn recorded_scorecard(&self, name: &str) -> Option<Scorecard> {
        let ledger = self.evidence.last_ledger(name)?;
        let plan = self.journal.with(|recorded| Some(recorded.families.get(name)?.linked.plan.clone()))?;
        Some(ledger.with_measurements(|recorded| recorded.scorecard(&plan, self.env.now_ms())))
    }

    /// The freshness of a family that is being sampled. Unlike [`Measuring::freshness`], this starts nothing.
    pub fn sampled_freshness(&self, name: &str) -> Option<FamilyFreshness> {
        let freshness = self.samplers.lock().get(name)?.freshness.clone();
        Some(freshness.report())
    }

    /// Updates the measurements before a command that the scorecard may block, or after which the scorecard
    /// is final.
    pub(crate) async fn update_scorecard(self: &Arc<Self>, name: &str) -> Result<(), LinkerError> {
        let family = self.measured(name).await?;
        self.flush_history(name, 0).await;
        // The plans of `discover` measure freshness, which alone does not mean that anybody uses the scorecard.
        if family.plan.readiness.require.is_empty()
            && family.ledger.with_measurements(|recorded| recorded.has_only_undecided(&family.plan))
        {
            return Ok(());
        }
        Box::pin(self.scorecard(name)).await.map(drop)
    }

    /// Updates the domains of the scorecard that the plan requires, unless that was `measured` recently.
    pub(crate) async fn measure_if_due(
        self: &Arc<Self>,
        running: &Running,
        measured: &mut Option<Duration>,
    ) -> Result<(), LinkerError> {
        let now = self.env.elapsed();
        if !running.link.plan.readiness.require.is_empty()
            && measured.is_none_or(|at| now >= at + MEASURE_AGAIN)
        {
            self.update_scorecard(running.link.family()).await?;
            *measured = Some(now);
        }
        Ok(())
    }

    /// The freshness of a family's groups within the plan's window.
    ///
    /// # Errors
    /// The family is neither running nor completed, or its freshness is not measured.
    pub async fn freshness(self: &Arc<Self>, name: &str) -> Result<FamilyFreshness, LinkerError> {
        let family = self.measured(name).await?;
        Ok(self.sampler(&family).ok_or_else(|| family.without_freshness())?.report())
    }

    pub(crate) async fn measured(self: &Arc<Self>, name: &str) -> Result<MeasuredFamily, LinkerError> {
        let measured = |plan, ledger| MeasuredFamily {
            config: self.config.clone(),
            env: self.env.clone(),
            journal: self.journal.clone(),
            families: self.families.clone(),
            leftovers: self.leftovers.clone(),
            tables: self.tables.clone(),
            stopping: self.tasks.stop().clone(),
            plan,
            ledger,
        };
        let not_running = match self.families.get(name) {
            Ok(running) => {
                return Ok(measured(running.link.plan.clone(), running.link.ledger.clone()));
            }
            Err(error) if self.families.completed(name).is_none() => return Err(error),
            Err(error) => error,
        };
        self.journal.check_ownership()?;
        // Opening a ledger stops its previous writer, which must not be that of a new link with this name.
        let _guard = self.locks.acquire(name).await;
        let record = self.families.record_of(name)?;
        if record.link.state != LinkState::Completed {
            return Err(not_running);
        }
        let known = self.evidence.last_ledger(name);
        let ledger = match known {
            Some(ledger) => ledger,
            None => Box::pin(self.evidence.ledger_of(&record.linked)).await?,
        };
        Ok(measured(Arc::new(record.linked.plan), ledger))
    }
}
