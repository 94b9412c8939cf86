//! The scorecard of each running or completed family, and the commands that measure for it.

mod commands;
mod sampling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::Registry;
use towpath_api::FamilyFreshness;
use towpath_plans::Side;
use towpath_plans::readiness::{Check, Measurement, Scorecard};
use towpath_plans::transition::LinkState;

use super::Service;
use crate::error::LinkerError;
use crate::evidence::Ledger;
use crate::readiness::drills::leftovers::Leftovers;
use crate::readiness::freshness::FreshnessMetrics;
use crate::readiness::{MeasuredFamily, governance, migration};
use crate::state::cache::Cache;

/// A request for the scorecard records figures that change all the time only if the recorded ones are older than this.
const DRIFT_MS: u64 = 60_000;
/// The time limit of the checks that a request for the scorecard repeats.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(30);

/// The service's state for measurements.
pub(super) struct Measuring {
    /// The ledger that was last opened for each family. It outlives the link, so that a completed family can still be measured.
    pub ledgers: Mutex<BTreeMap<String, Ledger>>,
    samplers: Mutex<BTreeMap<String, sampling::Sampler>>,
    /// The families with a drill or an erasure check in progress.
    busy: Mutex<BTreeSet<String>>,
    scratch: Leftovers,
    metrics: FreshnessMetrics,
}

impl Measuring {
    pub fn new(cache: Cache, registry: &Registry) -> Result<Measuring, LinkerError> {
        let metrics = FreshnessMetrics::register(registry)
            .map_err(|error| LinkerError::Bug(format!("metrics of freshness: {error}")))?;
        Ok(Measuring {
            ledgers: Mutex::default(),
            samplers: Mutex::default(),
            busy: Mutex::default(),
            scratch: Leftovers::new(cache),
            metrics,
        })
    }
}

impl Service {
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
        let freshness = self.sampler(&family).map(|freshness| freshness.measurements()).unwrap_or_default();
        family.record_news([of_link, target, freshness].concat(), DRIFT_MS).await?;
        Ok(family.ledger.with_measurements(|recorded| recorded.scorecard(&family.plan, self.env.now_ms())))
    }

    /// The scorecard from the measurements in the evidence, without a request to a cluster or to the store; `None` if the
    /// service has not opened the family's evidence since it started.
    pub fn recorded_scorecard(&self, name: &str) -> Option<Scorecard> {
        let ledger = self.measuring.ledgers.lock().get(name).cloned()?;
        let plan = self.journal.with(|recorded| Some(recorded.families.get(name)?.linked.plan.clone()))?;
        Some(ledger.with_measurements(|recorded| recorded.scorecard(&plan, self.env.now_ms())))
    }

    /// The freshness of a family that is being sampled. Unlike [`Service::freshness`], this starts nothing.
    pub fn sampled_freshness(&self, name: &str) -> Option<FamilyFreshness> {
        let freshness = self.measuring.samplers.lock().get(name)?.freshness.clone();
        Some(freshness.report())
    }

    /// Updates the measurements before a command that the scorecard may block, or after which the scorecard is final.
    pub(super) async fn update_scorecard(self: &Arc<Self>, name: &str) -> Result<(), LinkerError> {
        let family = self.measured(name).await?;
        if family.plan.readiness.require.is_empty()
            && family.ledger.with_measurements(|recorded| recorded.is_empty())
        {
            return Ok(());
        }
        Box::pin(self.scorecard(name)).await.map(drop)
    }

    /// The freshness of a family's groups within the plan's window.
    ///
    /// # Errors
    /// The family is neither running nor completed, or its freshness is not measured.
    pub async fn freshness(self: &Arc<Self>, name: &str) -> Result<FamilyFreshness, LinkerError> {
        let family = self.measured(name).await?;
        Ok(self.sampler(&family).ok_or_else(|| family.without_freshness())?.report())
    }

    pub(crate) fn leftovers(&self) -> &Leftovers {
        &self.measuring.scratch
    }

    async fn measured(self: &Arc<Self>, name: &str) -> Result<MeasuredFamily, LinkerError> {
        let service = self.clone();
        let not_running = match self.family(name) {
            Ok(running) => {
                return Ok(MeasuredFamily {
                    service,
                    plan: running.link.plan.clone(),
                    ledger: running.link.ledger.clone(),
                });
            }
            Err(error) if self.completed(name).is_none() => return Err(error),
            Err(error) => error,
        };
        self.journal.check_ownership()?;
        // Opening a ledger stops its previous writer, which must not be that of a new link with this name.
        let _guard = self.locks.acquire(name).await;
        let record = self.record_of(name)?;
        if record.link.state != LinkState::Completed {
            return Err(not_running);
        }
        let known = self.measuring.ledgers.lock().get(name).cloned();
        let ledger = match known {
            Some(ledger) => ledger,
            None => Box::pin(self.ledger_of(&record.linked)).await?,
        };
        Ok(MeasuredFamily { service, plan: Arc::new(record.linked.plan), ledger })
    }
}
