//! The linking service: runs every link with its groups and its diff, and executes the commands.
//!
//! Called by the HTTP API and by programs that embed it. Decisions are journaled before they take effect; a restarted
//! service resumes from the journal.

mod history;
mod scans;
mod standby;
mod startup;
mod status;
pub(crate) mod takeover;
#[cfg(test)]
mod tests;

pub use self::standby::Standby;
pub use status::status;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use object_store::ObjectStore;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio_util::sync::CancellationToken;
use towpath_api::{Outage, PlanText};
use towpath_env::Env;
use towpath_linker_base::cluster::reachability::{ObservedBrokers, Reachability};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::BundleStream;
use towpath_linker_base::files::FileBudget;
use towpath_linker_base::metrics::LinkMetrics;
use towpath_linker_base::operation::Operations;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_base::state::cache::Cache;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::lease::LeaseHolder;
use towpath_linker_mirror::budget::Budgets;
use towpath_linker_mirror::diff::Readers;
use towpath_plans::evidence::{Line, PublicKey};
use towpath_wire::private::FamilyTenure;

use self::history::History;
use self::scans::Scans;
use self::startup::Prepared;
use crate::family::{Families, Running};
use crate::moves::{OwningLinks, ways_back};
use crate::plan_check::{Checked, PlanChecker};
use crate::readiness::measuring::Measuring;
use crate::supervisor::evidence::Evidence;
use crate::supervisor::locks::FamilyLocks;
use crate::supervisor::outages::ClusterWatch;
use crate::supervisor::surveys::Surveys;
use crate::tables::Tables;
use crate::tasks::{GRACE_PERIOD, Tasks};

/// A running linking service. Shared as `Arc<Service>`.
pub struct Service {
    pub(crate) config: Arc<ServiceConfig>,
    pub(crate) env: Env,
    pub(crate) registry: Registry,
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) journal: Journal,
    pub(crate) lease: LeaseHolder,
    pub(crate) cache: Cache,
    pub(crate) evidence: Arc<Evidence>,
    pub(crate) checker: Arc<PlanChecker>,
    pub(crate) operations: Arc<Operations>,
    pub(crate) history: Arc<History>,
    pub(crate) families: Families,
    pub(crate) owning_links: OwningLinks,
    pub(crate) reachability: Arc<Reachability>,
    pub(crate) clusters: Arc<ClusterWatch>,
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) topic_surveys: crate::link::other_topics::TopicSurveys,
    pub(crate) scans: Arc<Scans>,
    pub(crate) measuring: Arc<Measuring>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) files: FileBudget,
    pub(crate) readers: Readers,
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) metrics: Mutex<BTreeMap<String, LinkMetrics>>,
    pub(crate) locks: Arc<FamilyLocks>,
    /// By family: the last tenure that another service has ended.
    pub(crate) lost_tenures: Mutex<BTreeMap<String, FamilyTenure>>,
    pub(crate) tasks: Tasks,
    /// Cancelled once another service has taken over and this one has stopped everything.
    pub(crate) superseded: CancellationToken,
}

impl Service {
    /// Opens store, journal and cache, takes over the journal, and starts every link in it. A cluster that cannot be
    /// reached delays only its own links.
    ///
    /// # Errors
    /// The store does not enforce put-if-absent or fails, the journal does not read, the cache is in use, or the
    /// signing key cannot be read.
    pub fn open(
        config: ServiceConfig,
        env: Env,
        registry: Registry,
    ) -> BoxFuture<'static, Result<Arc<Service>, LinkerError>> {
        Box::pin(async move {
            let prepared = Prepared::open(config, env, registry).await?;
            let who = takeover::own_name(&prepared.config);
            let journal = Journal::open(prepared.store.clone(), prepared.env.clone(), &who).await?;
            Ok(prepared.serve(journal))
        })
    }

    /// The service's file.
    pub fn config(&self) -> &ServiceConfig {
        &self.config
    }

    /// Clock and randomness.
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// Where its counters are registered.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Verbs under way and ended.
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    pub fn history(&self) -> &Arc<History> {
        &self.history
    }

    pub fn scans(&self) -> &Arc<Scans> {
        &self.scans
    }

    pub fn measuring(&self) -> &Arc<Measuring> {
        &self.measuring
    }

    pub fn tables(&self) -> &Tables {
        &self.tables
    }

    /// The journal of decisions.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The key that verifies what this service signs.
    pub fn public_key(&self) -> PublicKey {
        self.evidence.public_key()
    }

    /// Cancelled when the service begins to stop.
    pub fn stopping(&self) -> &CancellationToken {
        self.tasks.stop()
    }

    /// Whether it may act and every link runs, except those that another service has taken over.
    ///
    /// # Errors
    /// Why not.
    pub fn ready(&self) -> Result<(), String> {
        self.journal.check_ownership().map_err(|error| error.to_string())?;
        match self.starting().into_iter().find(|(name, _)| !self.is_taken_over(name)) {
            Some((name, why)) => Err(format!("family {name} is not running yet: {why}")),
            None => Ok(()),
        }
    }

    /// A running family.
    ///
    /// # Errors
    /// No plan of this name is linked, it could not be started yet, or another service has taken over.
    pub fn family(&self, name: &str) -> Result<Arc<Running>, LinkerError> {
        self.families.get(name)
    }

    /// The way back with Kafka's own tools, for each group of the family that is on the target.
    ///
    /// # Errors
    /// No plan of this name is linked, or the configuration of its clusters does not read.
    pub fn recovery_sheets(&self, name: &str) -> Result<BTreeMap<String, String>, LinkerError> {
        if !self.families.contains(name) {
            self.family(name)?;
        }
        ways_back(&self.config, &self.record_of(name)?)
    }

    /// Whether this is still the running family of its name.
    pub(crate) fn is_current(&self, running: &Arc<Running>) -> bool {
        self.family(running.link.family()).is_ok_and(|now| Arc::ptr_eq(&now, running))
    }

    /// Every running family, by name.
    pub fn families(&self) -> Vec<Arc<Running>> {
        self.families.running()
    }

    /// Families that are linked and do not run yet, with the reason.
    pub fn starting(&self) -> BTreeMap<String, String> {
        self.families.starting()
    }

    /// Whether the journal knows the family, whatever has become of it.
    pub fn was_linked(&self, family: &str) -> bool {
        self.families.was_linked(family)
    }

    /// Whether a family or a table of this name has an evidence chain.
    pub fn has_evidence(&self, name: &str) -> bool {
        self.was_linked(name) || self.tables.contains(name)
    }

    pub(crate) fn record_of(&self, family: &str) -> Result<FamilyRecord, LinkerError> {
        self.families.record_of(family)
    }

    /// Clusters that cannot be reached, with the groups that this stops.
    pub fn outages(&self) -> Vec<Outage> {
        self.clusters.outages()
    }

    /// The status of the bundled brokers that linked families use, by cluster.
    pub fn brokers(&self) -> BTreeMap<String, ObservedBrokers> {
        self.reachability.brokers()
    }

    /// The present evidence chain of a family.
    pub async fn evidence_lines(&self, family: &str) -> Result<Vec<Line>, LinkerError> {
        self.evidence.evidence_lines(family).await
    }

    /// One bundle of it for an auditor.
    pub async fn evidence_bundle(&self, family: &str) -> Result<String, LinkerError> {
        self.evidence.evidence_bundle(family).await
    }

    /// The same bundle, without holding the chain in memory.
    pub async fn stream_evidence_bundle(&self, family: &str) -> Result<BundleStream, LinkerError> {
        self.evidence.stream_bundle(family).await
    }

    /// Checks a plan against itself, the service's file, the other plans and both clusters. Plans `beside` it count as
    /// linked. Changes nothing.
    pub async fn check(&self, file: &str, yaml: &str, beside: &[PlanText]) -> Result<Checked, LinkerError> {
        self.checker.check_among(file, yaml, beside, beside).await
    }

    /// Stops every task, within seconds; groups keep their routes, and fences their sessions. What is under way
    /// resumes from the journal at the next start.
    pub async fn close(&self) {
        let families = self.families();
        for running in &families {
            if let Some(groups) = self.families.forwarded_groups(&running.link.plan) {
                let family = running.link.family();
                tracing::warn!(
                    family,
                    "redeployed instances stall until a linking service runs again: {groups}"
                );
            }
        }
        let families = families.iter().map(|running| running.end());
        tokio::join!(self.tasks.end(&self.env, GRACE_PERIOD), join_all(families));
        self.measuring.stop_measuring();
        if self.journal.check_ownership().is_ok() {
            tokio::join!(self.history.save_last_history(), self.lease.release());
        }
        if let Err(error) = self.cache.flush().await {
            tracing::info!(%error, "cannot flush the cache; it is rebuilt at the next start");
        }
        self.tables.await_stopped().await;
    }

    /// The counters of a family: registered once, used again when it is started again.
    pub(crate) fn metrics_of(&self, family: &str) -> Result<LinkMetrics, LinkerError> {
        let mut all = self.metrics.lock();
        if let Some(metrics) = all.get(family) {
            return Ok(metrics.clone());
        }
        let metrics = LinkMetrics::register(&self.registry, family)
            .map_err(|error| LinkerError::Bug(format!("metrics of family {family}: {error}")))?;
        all.insert(family.to_owned(), metrics.clone());
        Ok(metrics)
    }
}
