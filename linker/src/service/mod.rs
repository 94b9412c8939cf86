//! The linking service: runs every link with its groups and its diff, and executes the commands.
//!
//! Called by the HTTP API and by programs that embed it. Decisions are journaled before they take effect; a
//! restarted service resumes from the journal.

mod alarms;
mod history;
mod scans;
mod standby;
mod startup;
mod status;
mod store_watch;
mod test_access;
mod workers;

pub use self::standby::Standby;
pub use status::status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use prometheus::Registry;
use tokio_util::sync::CancellationToken;
use towpath_api::{Outage, PlanText};
use towpath_env::Env;
use towpath_linker_base::cluster::reachability::{ObservedBrokers, Reachability};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::BundleStream;
use towpath_linker_base::metrics::AlarmGauge;
use towpath_linker_base::operation::Operations;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_base::state::cache::Cache;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::lease::LeaseHolder;
use towpath_linker_mirror::workers::Workers;
use towpath_plans::alarms::StartTimes;
use towpath_plans::evidence::{Line, PublicKey};
use towpath_plans::readiness::history::EXPORT_LAG_MS;
use towpath_plans::transition::LinkState;
use towpath_shared_log::CheckedStore;

use self::history::History;
use self::scans::Scans;
use self::startup::Prepared;
use crate::claims::{Claims, own_name};
use crate::evidence::Evidence;
use crate::family::locks::FamilyLocks;
use crate::family::{Families, Running};
use crate::migration::Migrations;
use crate::moves::recovery_sheets;
use crate::plan_check::{Checked, PlanChecker};
use crate::readiness::measuring::Measuring;
use crate::runner::Runner;
use crate::source_watch::SourceWatches;
use crate::supervisor::Supervisor;
use crate::supervisor::outages::ClusterWatch;
use crate::tables::Tables;
use crate::tasks::{GRACE_PERIOD, Tasks};

/// How often the journal is read when nothing is written: the longest time for which two services act. Each
/// read is one request.
const JOURNAL_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A running linking service. Shared as `Arc<Service>`.
pub struct Service {
    pub(crate) config: Arc<ServiceConfig>,
    pub(crate) env: Env,
    registry: Registry,
    pub(crate) journal: Journal,
    checked_store: Arc<CheckedStore>,
    lease: LeaseHolder,
    cache: Cache,
    pub(crate) evidence: Arc<Evidence>,
    pub(crate) checker: Arc<PlanChecker>,
    pub(crate) operations: Arc<Operations>,
    history: Arc<History>,
    pub(crate) families: Families,
    reachability: Arc<Reachability>,
    clusters: Arc<ClusterWatch>,
    scans: Arc<Scans>,
    alarm_gauge: AlarmGauge,
    alarm_starts: parking_lot::Mutex<StartTimes>,
    pub(crate) measuring: Arc<Measuring>,
    pub(crate) source_watches: Arc<SourceWatches>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) locks: Arc<FamilyLocks>,
    pub(crate) runner: Runner,
    pub(crate) claims: Arc<Claims>,
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) migrations: Arc<Migrations>,
    tasks: Tasks,
    /// Cancelled once another service has taken over and this one has stopped everything.
    superseded: CancellationToken,
}

impl Service {
    /// Opens store, journal and cache, takes over the journal, and starts every link in it. A cluster that
    /// cannot be reached delays only its own links.
    ///
    /// # Errors
    /// The store does not enforce put-if-absent or fails, the journal cannot be parsed, the cache is in use,
    /// or the signing key cannot be read.
    pub fn open(
        config: ServiceConfig,
        env: Env,
        registry: Registry,
    ) -> BoxFuture<'static, Result<Arc<Service>, LinkerError>> {
        Box::pin(async move {
            let prepared = Prepared::open(config, env, registry).await?;
            let who = own_name(&prepared.config);
            let journal = Journal::open(prepared.store.clone(), prepared.env.clone(), &who).await?;
            Ok(prepared.serve(journal))
        })
    }

    /// A service that is only good for [`Service::check`]. It reads the journal, starts no link, and leaves
    /// an active service alone.
    pub(crate) async fn open_for_checks(
        config: ServiceConfig,
        env: Env,
    ) -> Result<Arc<Service>, LinkerError> {
        let prepared = Prepared::open(config, env, Registry::new()).await?;
        let journal = Journal::open_for_reading(prepared.store.clone(), prepared.env.clone()).await?;
        Ok(prepared.assemble(journal))
    }

    /// Resolves when another service has taken over and this one has stopped everything; the error names the
    /// other.
    pub async fn superseded(&self) -> LinkerError {
        self.superseded.cancelled().await;
        match self.journal.check_ownership() {
            Err(error) => error,
            Ok(()) => LinkerError::Bug("all tasks were stopped, but no other service took over".into()),
        }
    }

    /// Resolves when one of the service's tasks has panicked. Nothing else does that task's work, so the
    /// service must stop; it resumes from the journal at its next start.
    pub async fn failed(&self) -> LinkerError {
        let why = self.tasks.panicked().await;
        LinkerError::Bug(format!("a task of the linking service panicked: {why}"))
    }

    /// Reads the journal until the service stops or is superseded.
    async fn watch_journal(&self) {
        let ownership = self.journal.ownership();
        loop {
            tokio::select! {
                () = self.tasks.stop().cancelled() => return,
                () = ownership.lost() => return self.stop_everything(),
                () = ownership.suspected() => {}
                () = self.env.sleep(JOURNAL_POLL_INTERVAL) => {}
            }
            if let Err(error) = self.journal.check_superseded().await
                && !matches!(error, LinkerError::Superseded { .. })
            {
                tracing::info!(%error, "cannot read the journal; retrying");
            }
        }
    }

    /// Stops all work on clusters: the other service does it from here on.
    fn stop_everything(&self) {
        if let Err(error) = self.journal.check_ownership() {
            tracing::error!("{}", error.one_line());
        }
        for running in self.families() {
            running.link.mirror.stop();
        }
        self.superseded.cancel();
        // This also drops the current task.
        self.tasks.cut();
        self.measuring.stop_measuring();
    }

    pub fn config(&self) -> &ServiceConfig {
        &self.config
    }

    pub fn env(&self) -> &Env {
        &self.env
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The running operations, and the latest ones that have ended.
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

    pub fn workers(&self) -> &Workers {
        &self.supervisor.workers
    }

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

    /// Whether the service owns the journal and every link runs, except those that another service has taken
    /// over, and those that lack their source. A load balancer must still route the command for a failover.
    ///
    /// # Errors
    /// The reason why the service is not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.journal.check_ownership().map_err(|error| error.to_string())?;
        let unreachable = self.reachability.unreachable();
        let lacks_source = |record: &FamilyRecord| {
            let plan = &record.linked.plan;
            let may_fail_over =
                unreachable.contains_key(&plan.source) && !unreachable.contains_key(&plan.target);
            record.pending_failover().is_some() || (may_fail_over && record.link.state != LinkState::Created)
        };
        let mut starting = self.starting();
        starting.retain(|name, _| !self.claims.is_taken_over(name));
        self.journal.with(|recorded| {
            starting.retain(|name, _| !recorded.families.get(name).is_some_and(lacks_source))
        });
        match starting.into_iter().next() {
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

    /// The instructions for a rollback with Kafka's own tools, for each group of the family that is on the
    /// target.
    ///
    /// # Errors
    /// No plan of this name is linked, or the configuration of its clusters cannot be parsed.
    pub fn recovery_sheets(&self, name: &str) -> Result<BTreeMap<String, String>, LinkerError> {
        if !self.families.contains(name) {
            self.family(name)?;
        }
        recovery_sheets(&self.config, &self.record_of(name)?)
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

    /// The status of the bundled brokers that linked and completed families use, by cluster.
    pub fn brokers(&self) -> BTreeMap<String, ObservedBrokers> {
        self.reachability.brokers()
    }

    /// The current evidence chain of a family.
    pub async fn evidence_lines(&self, family: &str) -> Result<Vec<Line>, LinkerError> {
        self.evidence.evidence_lines(family).await
    }

    /// The family's evidence as one bundle for an auditor.
    pub async fn evidence_bundle(&self, family: &str) -> Result<String, LinkerError> {
        self.measuring.flush_history(family, EXPORT_LAG_MS).await;
        self.source_watches.refresh_for_export(family).await;
        self.evidence.evidence_bundle(family).await
    }

    /// The same bundle, without holding the chain in memory.
    pub async fn stream_evidence_bundle(&self, family: &str) -> Result<BundleStream, LinkerError> {
        self.measuring.flush_history(family, EXPORT_LAG_MS).await;
        self.source_watches.refresh_for_export(family).await;
        self.evidence.stream_bundle(family).await
    }

    /// Checks a plan against itself, the service configuration, the other plans and both clusters. Plans
    /// `beside` it count as linked. Changes nothing.
    pub async fn check(&self, file: &str, yaml: &str, beside: &[PlanText]) -> Result<Checked, LinkerError> {
        self.checker.check_among(file, yaml, beside, beside).await
    }

    /// Stops every task, within seconds; groups keep their routes, and fences their sessions. Moves in
    /// progress resume from the journal at the next start.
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
}
