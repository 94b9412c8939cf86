//! What a service needs before it becomes active: its store, signing key and cache. It takes over the journal
//! only afterwards, so that an error in its configuration stops no other service.

use std::sync::Arc;

use object_store::ObjectStore;
use prometheus::Registry;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::{former_signer, signer};
use towpath_linker_base::metrics::AlarmGauge;
use towpath_linker_base::operation::Operations;
use towpath_linker_base::outage::OutageGauges;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::cache::Cache;
use towpath_linker_base::state::copies::require_original;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::lease::LeaseHolder;
use towpath_linker_base::state::undelivered::Undelivered;
use towpath_linker_mirror::limits::budget::Budgets;
use towpath_plans::evidence::Signer;
use towpath_shared_log::{CheckedStore, check_mount, open_store, probe};

use super::Service;
use super::history::History;
use super::scans::Scans;
use super::store_watch::CHECK_VALID_FOR;
use crate::claims::own_name;
use crate::evidence::Evidence;
use crate::family::Families;
use crate::handles::Handles;
use crate::migration::Migrations;
use crate::plan_check::PlanChecker;
use crate::readiness::drills::leftovers::Leftovers;
use crate::readiness::freshness::FreshnessMetrics;
use crate::readiness::measuring::Measuring;
use crate::runner::Runner;
use crate::source_watch::SourceWatches;
use crate::supervisor::Supervisor;
use crate::supervisor::outages::ClusterWatch;
use crate::supervisor::pins::keep_pins;
use crate::tables::{Connections, Context, TableMetrics, Tables};
use crate::tasks::Tasks;

/// A service without a journal.
pub(crate) struct Prepared {
    pub(crate) config: ServiceConfig,
    pub(crate) env: Env,
    pub(crate) store: Arc<dyn ObjectStore>,
    /// The same store.
    checked_store: Arc<CheckedStore>,
    registry: Registry,
    cache: Cache,
    signer: Arc<Signer>,
    former_signer: Option<Arc<Signer>>,
    reachability: Arc<Reachability>,
    outage_gauges: OutageGauges,
    alarm_gauge: AlarmGauge,
    undelivered: Undelivered,
    freshness_metrics: FreshnessMetrics,
    table_metrics: TableMetrics,
    /// With threads for bulk work, if the service has a catalog.
    table_env: Env,
}

impl Prepared {
    /// Opens store and cache, and reads the signing key.
    ///
    /// # Errors
    /// As [`Service::open`], but for the journal.
    pub(crate) async fn open(
        mut config: ServiceConfig,
        env: Env,
        registry: Registry,
    ) -> Result<Prepared, LinkerError> {
        // The pins follow this service's journal, so a service with a clone of the configuration must not
        // share them.
        for cluster in config.clusters.values_mut() {
            cluster.pin = Default::default();
        }
        towpath_env::files::create_private_folder(&config.data).map_err(|error| LinkerError::Config {
            place: format!("data: {}", config.data.display()),
            problem: error.to_string(),
            fix: "specify a directory that the service may write to".into(),
        })?;
        let store = open_store(&config.store).await?;
        probe(&store, &env).await?;
        Box::pin(require_original(&store, &config.store, &env)).await?;
        let checked_store = CheckedStore::new(store, &config.store, "service", CHECK_VALID_FOR, env.clone());
        let signer = Arc::new(signer(&config, &env)?);
        let former_signer = former_signer(&config)?.map(Arc::new);
        let cache = Cache::open(&config.data)?;
        let undelivered = Undelivered::open(&config.data)?;
        let reachability = Arc::new(Reachability::new(&config, &env)?);
        let outage_gauges = OutageGauges::register(&registry)
            .map_err(|error| LinkerError::Bug(format!("metrics of outages: {error}")))?;
        let table_env =
            if config.catalogs.is_empty() { Ok(env.clone()) } else { env.clone().with_bulk_threads() };
        Ok(Prepared {
            table_env: table_env.map_err(|error| {
                LinkerError::refused(
                    format!("cannot start threads: {error}"),
                    "raise the process's limit on threads",
                )
            })?,
            table_metrics: TableMetrics::register(&registry)
                .map_err(|error| LinkerError::Bug(format!("metrics of tables: {error}")))?,
            freshness_metrics: FreshnessMetrics::register(&registry)
                .map_err(|error| LinkerError::Bug(format!("metrics of freshness: {error}")))?,
            alarm_gauge: AlarmGauge::register(&registry, "")
                .map_err(|error| LinkerError::Bug(format!("metrics of alarms: {error}")))?,
            config,
            env,
            store: checked_store.clone(),
            checked_store,
            registry,
            cache,
            signer,
            former_signer,
            reachability,
            outage_gauges,
            undelivered,
        })
    }

    /// Starts every link of the journal, which this service owns now.
    pub(crate) fn serve(self, journal: Journal) -> Arc<Service> {
        for (name, cluster) in &self.config.clusters {
            for warning in cluster.warnings.iter().cloned().chain(cluster.hostname_warning()) {
                tracing::warn!(cluster = name, "{warning}");
            }
        }
        // A single service is safe on such a mount. A standby does not start on it.
        if let Err(problem) = check_mount(&self.config.store) {
            tracing::warn!("{problem}");
        }
        let service = self.assemble(journal);
        keep_pins(&service.supervisor);
        let (watching, renewing) = (service.clone(), service.clone());
        service.tasks.spawn(async move { watching.watch_journal().await });
        service.tasks.spawn(async move { renewing.lease.keep(renewing.tasks.stop()).await });
        let checking = service.clone();
        service.tasks.spawn(async move { checking.watch_store().await });
        service.clusters.watch_clusters();
        service.export_alarms();
        service.scans.repeat_scans();
        service.supervisor.spawn_tasks();
        if Safeguard::ArmedResumed.is_on() {
            service.migrations.resume_armed();
        }
        service.tables.start_recorded();
        service.measuring.keep_measuring();
        service.measuring.keep_recording();
        service.source_watches.keep_watching();
        service.history.keep_history();
        service
    }

    /// The service without any running task.
    pub(super) fn assemble(self, journal: Journal) -> Arc<Service> {
        journal.resume_undelivered(self.undelivered);
        let who = own_name(&self.config);
        let lease = LeaseHolder::new(self.store.clone(), self.env.clone(), journal.instance(), who)
            .naming_store(&self.config.store)
            .reporting_to(journal.ownership());
        let shared = Handles {
            operations: Arc::new(
                Operations::new(self.env.clone(), self.config.limits.operations_kept_max)
                    .announcing(journal.changes().clone()),
            ),
            families: Families::new(journal.clone()),
            config: Arc::new(self.config),
            env: self.env,
            store: self.store,
            journal,
            locks: Arc::default(),
            registry: self.registry,
            tasks: Tasks::new(),
        };
        let budgets = Budgets::new(&shared.env, &shared.config.limits);
        let context = Context {
            budgets: budgets.clone(),
            connections: Connections::new(shared.config.clone(), self.table_env.clone()),
            env: self.table_env,
            data: shared.config.data.clone(),
            journal: shared.journal.clone(),
            store: shared.store.clone(),
            families: shared.families.clone(),
            signer: self.signer.clone(),
            former_signer: self.former_signer.clone(),
            offloaded: Default::default(),
        };
        let tables = Tables::new(context, shared.tasks.clone(), self.table_metrics);
        let evidence = Evidence::new(&shared, self.signer, self.former_signer);
        let supervisor = Supervisor::new(
            &shared,
            self.cache.clone(),
            evidence.clone(),
            tables.clone(),
            self.reachability.clone(),
            budgets,
        );
        let leftovers = Arc::new(Leftovers::new(self.cache.clone()));
        let measuring =
            Measuring::new(&shared, evidence.clone(), leftovers, tables.clone(), self.freshness_metrics);
        Arc::new(Service {
            history: History::new(&shared),
            scans: Scans::new(&shared),
            alarm_gauge: self.alarm_gauge,
            alarm_starts: parking_lot::Mutex::default(),
            checker: PlanChecker::new(&shared, supervisor.surveys.clone(), supervisor.workers.clone()),
            clusters: ClusterWatch::new(&shared, self.reachability.clone(), self.outage_gauges),
            runner: Runner::new(&shared),
            migrations: Migrations::new(&shared, measuring.clone(), supervisor.overload.clone()),
            source_watches: SourceWatches::new(&shared, measuring.clone()),
            claims: supervisor.claims.clone(),
            supervisor,
            measuring,
            evidence,
            tables,
            config: shared.config,
            env: shared.env,
            journal: shared.journal,
            operations: shared.operations,
            families: shared.families,
            tasks: shared.tasks,
            registry: shared.registry,
            checked_store: self.checked_store,
            lease,
            cache: self.cache,
            reachability: self.reachability,
            locks: shared.locks,
            superseded: CancellationToken::new(),
        })
    }
}
