//! Keeps linked families running: activates their plans, starts and ends them, and records their state and
//! their outages.

pub(crate) mod activate;
mod adopt;
mod alarms;
mod end;
mod failover;
pub(crate) mod hold;
mod imports;
pub(crate) mod outages;
pub(crate) mod overload;
pub(crate) mod pins;
mod renewals;
mod reopened;
mod sheets;
mod short_outages;
mod start;
mod topics;
pub(crate) mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use object_store::ObjectStore;
use parking_lot::Mutex;
use prometheus::Registry;
use towpath_env::Env;
use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::cluster::shared_query::PerCluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::files::{FileBudget, api_connections};
use towpath_linker_base::metrics::LinkMetrics;
use towpath_linker_base::state::cache::Cache;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::diff::Readers;
use towpath_linker_mirror::idle::SharedClusters;
use towpath_linker_mirror::limits::budget::Budgets;
use towpath_linker_mirror::workers::Workers;
use towpath_wire::client::ClusterObserver;

pub(crate) use self::alarms::AlarmHistory;
use self::overload::Overload;
use self::sheets::SheetWriter;
use crate::claims::Claims;
use crate::connections::Clusters;
use crate::evidence::Evidence;
use crate::family::Families;
use crate::family::capacity::Capacity;
use crate::family::locks::FamilyLocks;
use crate::handles::Handles;
use crate::link::other_topics::TopicSurveys;
use crate::moves::OwningLinks;
use crate::surveys::Surveys;
use crate::tables::Tables;
use crate::tasks::Tasks;

/// Owns the resources that running families are built from.
pub(crate) struct Supervisor {
    config: Arc<ServiceConfig>,
    env: Env,
    registry: Registry,
    store: Arc<dyn ObjectStore>,
    journal: Journal,
    families: Families,
    locks: Arc<FamilyLocks>,
    tasks: Tasks,
    pub claims: Arc<Claims>,
    pub surveys: Arc<Surveys>,
    topic_surveys: TopicSurveys,
    observers: PerCluster<ClusterObserver>,
    cache: Cache,
    evidence: Arc<Evidence>,
    tables: Arc<Tables>,
    owning_links: OwningLinks,
    reachability: Arc<Reachability>,
    capacity: Capacity,
    pub overload: Arc<Overload>,
    readers: Readers,
    budgets: Arc<Budgets>,
    shared_clusters: SharedClusters,
    shared_connections: Mutex<Weak<Clusters>>,
    pub(crate) workers: Workers,
    metrics: Mutex<BTreeMap<String, LinkMetrics>>,
}

impl Supervisor {
    pub fn new(
        shared: &Handles,
        cache: Cache,
        evidence: Arc<Evidence>,
        tables: Arc<Tables>,
        reachability: Arc<Reachability>,
        budgets: Arc<Budgets>,
    ) -> Arc<Supervisor> {
        let files = FileBudget::of_process(api_connections(shared.config.limits.http_connections_max));
        Arc::new(Supervisor {
            config: shared.config.clone(),
            env: shared.env.clone(),
            registry: shared.registry.clone(),
            store: shared.store.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            locks: shared.locks.clone(),
            tasks: shared.tasks.clone(),
            claims: Claims::new(shared),
            surveys: Surveys::new(shared),
            topic_surveys: TopicSurveys::default(),
            observers: PerCluster::default(),
            cache,
            evidence,
            tables,
            owning_links: OwningLinks::default(),
            reachability,
            readers: Readers::new(files.clone()),
            capacity: Capacity::new(files),
            overload: Arc::default(),
            budgets,
            shared_clusters: SharedClusters::default(),
            shared_connections: Mutex::default(),
            workers: Workers::default(),
            metrics: Mutex::default(),
        })
    }

    /// Starts the families of the journal, and the tasks that serve all of them.
    pub fn spawn_tasks(self: &Arc<Self>) {
        self.surveys.survey_sources();
        self.surveys.resolve_unknown_groups();
        self.surveys.watch_starvation();
        self.start_recorded();
        self.claims.keep_claims();
        let sheets =
            SheetWriter { config: self.config.clone(), env: self.env.clone(), journal: self.journal.clone() };
        let stop = self.tasks.stop().clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(sheets.run()).await;
        });
        let supervisor = self.clone();
        self.tasks.spawn(async move {
            let watching = supervisor.overload.watch(&supervisor.env, &supervisor.families);
            supervisor.tasks.stop().run_until_cancelled(watching).await;
        });
    }

    /// The metrics of a family are registered once, and reused when the family restarts.
    fn metrics_of(&self, family: &str) -> Result<LinkMetrics, LinkerError> {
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
