//! Repeats the scan of each source cluster, and keeps the latest result in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::{Discovery, EstateProgress, OperationState};
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operations;
use towpath_linker_base::state::journal::Journal;
use towpath_plans::discovery::{GroupingOptions, InventorySection};
use towpath_plans::transition::LinkState;

use crate::discovery::{
    ScanHooks, ScanOptions, UNNAMED_TARGET, discovery, estate_progress, only_other_cluster, scan,
    scan_client, target_facts,
};
use crate::family::Families;
use crate::handles::Handles;
use crate::tasks::Tasks;

/// The time over which write rates are measured, unless the interval is shorter.
const SAMPLE: Duration = Duration::from_secs(10);
/// The same while a user waits for the scan.
const REQUESTED_SAMPLE: Duration = Duration::from_secs(2);
/// The time until a failed scan is repeated, unless the interval is shorter.
const RETRY: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
struct Scanned {
    latest: Option<Arc<Discovery>>,
    /// Why the last attempt failed.
    problem: Option<String>,
}

/// Owns the latest scan of each cluster.
pub struct Scans {
    config: Arc<ServiceConfig>,
    env: Env,
    journal: Journal,
    operations: Arc<Operations>,
    families: Families,
    tasks: Tasks,
    by_cluster: Mutex<BTreeMap<String, Scanned>>,
    /// Locked during a requested scan, so that concurrent requests share it.
    requested: tokio::sync::Mutex<()>,
}

impl Scans {
    pub(crate) fn new(shared: &Handles) -> Arc<Scans> {
        Arc::new(Scans {
            config: shared.config.clone(),
            env: shared.env.clone(),
            journal: shared.journal.clone(),
            operations: shared.operations.clone(),
            families: shared.families.clone(),
            tasks: shared.tasks.clone(),
            by_cluster: Default::default(),
            requested: Default::default(),
        })
    }

    /// The latest successful scan of a cluster.
    ///
    /// # Errors
    /// There is none; with the reason why the last attempt failed, if there was one.
    pub fn latest_scan(&self, cluster: &str) -> Result<Arc<Discovery>, Option<String>> {
        let scanned = self.by_cluster.lock().get(cluster).cloned().unwrap_or_default();
        scanned.latest.ok_or(scanned.problem)
    }

    /// Scans a cluster of which the service has no current and complete scan. The periodic scans skip
    /// clusters without a family.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn scan_if_missing(&self, cluster: &str) -> Result<(), LinkerError> {
        let (_requested, target) = (self.requested.lock().await, self.target_of(cluster));
        let config = &self.config.discovery;
        let is_selected = if config.clusters.is_empty() {
            target.is_some()
        } else {
            config.clusters.iter().any(|name| name == cluster)
        };
        let since_ms = if is_selected && config.interval_ms > 0 {
            0
        } else {
            self.env.now_ms() - RETRY.as_millis() as i64
        };
        if self
            .latest_scan(cluster)
            .is_ok_and(|latest| latest.inventory.observed_ms >= since_ms && sees_estate(&latest))
        {
            return Ok(());
        }
        let target =
            target.as_deref().or(only_other_cluster(&self.config, cluster)).unwrap_or(UNNAMED_TARGET);
        let latest = Some(Arc::new(self.scan_once(cluster, target, REQUESTED_SAMPLE).await?));
        self.by_cluster.lock().insert(cluster.to_owned(), Scanned { latest, problem: None });
        Ok(())
    }

    /// How far the migration of each scanned cluster is.
    pub fn estates(&self) -> Vec<EstateProgress> {
        let scans: Vec<Scanned> = self.by_cluster.lock().values().cloned().collect();
        let redeploying =
            self.families.running().into_iter().filter(|running| running.producers.source_writes().is_some());
        let redeploying: Vec<String> = redeploying.map(|running| running.link.family().to_owned()).collect();
        let each = scans.into_iter().filter_map(|Scanned { latest, problem }| {
            let latest = latest?;
            let progress =
                self.journal.with(|recorded| estate_progress(&latest.inventory, recorded, &redeploying));
            Some(EstateProgress { problem, ..progress })
        });
        each.collect()
    }

    pub(super) fn repeat_scans(self: &Arc<Self>) {
        let config = &self.config.discovery;
        let is_selected = |name: &&String| config.clusters.is_empty() || config.clusters.contains(name);
        for cluster in self.config.clusters.keys().filter(is_selected).filter(|_| config.interval_ms > 0) {
            let (scans, cluster) = (self.clone(), cluster.clone());
            self.tasks.spawn(async move {
                scans.tasks.stop().run_until_cancelled(scans.repeat_scan(&cluster)).await;
            });
        }
    }

    async fn repeat_scan(&self, cluster: &str) {
        let interval = Duration::from_millis(self.config.discovery.interval_ms);
        let is_named = !self.config.discovery.clusters.is_empty();
        let mut delay = if is_named { Duration::ZERO } else { interval };
        let mut after_gap = SAMPLE;
        loop {
            self.env.sleep(delay).await;
            delay = interval.min(RETRY);
            let target = self.target_of(cluster);
            if !is_named && target.is_none() {
                continue;
            }
            let target =
                target.as_deref().or(only_other_cluster(&self.config, cluster)).unwrap_or(UNNAMED_TARGET);
            let result = Box::pin(self.scan_once(cluster, target, interval.min(SAMPLE))).await;
            let mut scans = self.by_cluster.lock();
            let scanned = scans.entry(cluster.to_owned()).or_default();
            match result {
                Ok(latest) => {
                    // The service usually starts before its permissions are granted.
                    delay = if sees_estate(&latest) { interval } else { interval.min(after_gap) };
                    after_gap = after_gap.saturating_mul(2);
                    *scanned = Scanned { latest: Some(Arc::new(latest)), problem: None };
                }
                Err(error) => {
                    // An unreachable cluster has an alarm of its own.
                    tracing::info!(cluster, error = error.one_line(), "cannot scan the cluster");
                    scanned.problem = Some(error.one_line());
                }
            }
        }
    }

    /// The target of some family whose source is `cluster`.
    fn target_of(&self, cluster: &str) -> Option<String> {
        self.journal.with(|recorded| {
            let records =
                recorded.families.values().filter(|record| record.link.state != LinkState::Cancelled);
            records
                .map(|record| &record.linked.plan)
                .find(|plan| plan.source == cluster)
                .map(|plan| plan.target.clone())
        })
    }

    async fn scan_once(
        &self,
        cluster: &str,
        target: &str,
        sample: Duration,
    ) -> Result<Discovery, LinkerError> {
        let config = &self.config.discovery;
        let options = ScanOptions {
            sample,
            requests_per_s_max: config.requests_per_s_max,
            reads_records: config.reads_records,
        };
        // A move has a time limit, and shares the brokers' request handlers and this principal's quotas with
        // the scan. An armed move may wait for days, so it counts only while one of its family's groups is
        // moving.
        let is_moving = |family: &str| {
            self.families
                .get(family)
                .is_ok_and(|running| running.movers.values().any(|mover| !mover.record().state.is_at_rest()))
        };
        let is_busy = || {
            let running = self.operations.map(|view| {
                let is_armed = view.request.when_ready_ms.is_some();
                (view.state == OperationState::Running).then(|| (is_armed, view.family.clone()))
            });
            running.into_iter().flatten().any(|(is_armed, family)| !is_armed || is_moving(&family))
        };
        let hooks = ScanHooks { must_wait: &is_busy, ..ScanHooks::default() };
        let inventory = scan(cluster, scan_client(&self.config, cluster)?, &self.env, options, hooks).await?;
        let target = target_facts(&self.config, target, &inventory, &self.env).await;
        towpath_env::simulation::spawn_blocking(move || {
            discovery(inventory, target, &GroupingOptions::default())
        })
        .await
        .map_err(|error| LinkerError::Bug(format!("grouping the estate of {cluster}: {error}")))
    }
}

fn sees_estate(scan: &Discovery) -> bool {
    scan.inventory.is_complete(InventorySection::Topics)
        && scan.inventory.is_complete(InventorySection::Groups)
}
