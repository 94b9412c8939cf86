//! Probes the clusters that families use, and logs when one becomes unreachable and when it is
//! reachable again. Also checks where their bootstrap addresses lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use towpath_api::Outage;
use towpath_env::Env;
use towpath_linker_base::cluster::reachability::{ASK_EVERY, Change, Reachability};
use towpath_linker_base::cluster::rejected_logins::RejectedLogins;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::outage::{self, OutageGauges};
use towpath_linker_base::state::journal::Journal;
use towpath_plans::evidence::Body;
use towpath_plans::model::format_rounded;
use towpath_plans::transition::LinkState;

use super::short_outages::{self, Extent, ShortOutages};
use crate::family::Families;
use crate::handles::Handles;
use crate::tasks::Tasks;

/// How long a stopping service waits for the entries of its last short outages.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);

/// Owns the probes of the clusters, and the gauges of their outages.
pub(crate) struct ClusterWatch {
    config: Arc<ServiceConfig>,
    env: Env,
    journal: Journal,
    families: Families,
    tasks: Tasks,
    reachability: Arc<Reachability>,
    outage_gauges: OutageGauges,
    rejected_logins: RejectedLogins,
}

impl ClusterWatch {
    pub(crate) fn new(
        shared: &Handles,
        reachability: Arc<Reachability>,
        outage_gauges: OutageGauges,
    ) -> Arc<ClusterWatch> {
        Arc::new(ClusterWatch {
            config: shared.config.clone(),
            env: shared.env.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            tasks: shared.tasks.clone(),
            reachability,
            outage_gauges,
            rejected_logins: RejectedLogins::new(&shared.config.data),
        })
    }

    /// Clusters that cannot be reached, with the groups that this stops.
    pub fn outages(&self) -> Vec<Outage> {
        if self.reachability.unreachable().is_empty() {
            return Vec::new();
        }
        let redeployed = self.families.redeployed_groups();
        self.journal.with(|recorded| outage::all(&self.reachability, recorded, &redeployed))
    }

    /// Watches every cluster of the service configuration, each in a task of its own: one that hangs delays
    /// no other.
    pub(crate) fn watch_clusters(self: &Arc<Self>) {
        for cluster in self.config.clusters.keys() {
            let (watch, cluster) = (self.clone(), cluster.clone());
            self.tasks.spawn(async move {
                let mut of_cluster = ShortOutages::new(Extent::Cluster);
                let mut of_brokers = ShortOutages::new(Extent::Broker);
                tokio::select! {
                    () = watch.tasks.stop().cancelled() => {}
                    () = watch.watch_cluster(&cluster, &mut of_cluster, &mut of_brokers) => {}
                }
                for mut outages in [of_cluster, of_brokers] {
                    let Some(entry) = outages.take_last_entry(&cluster) else { continue };
                    let names = watch.families_of(&cluster);
                    let writes =
                        short_outages::record(watch.families.clone(), watch.env.clone(), names, entry);
                    if tokio::time::timeout(LAST_WRITE_MAX, Box::pin(writes)).await.is_err() {
                        tracing::info!("cannot record a short outage in the evidence");
                    }
                }
            });
        }
        let watch = self.clone();
        self.tasks.spawn(async move {
            watch.tasks.stop().run_until_cancelled(watch.watch_addresses()).await;
        });
    }

    async fn watch_addresses(&self) {
        loop {
            self.env.sleep(Duration::from_millis(self.config.limits.topic_check_ms)).await;
            let mut pairs = BTreeMap::new();
            for running in self.families.running() {
                let (source, target) = (&running.link.source, &running.link.target);
                pairs
                    .entry((source.name.clone(), target.name.clone()))
                    .or_insert_with(|| (source.clone(), target.clone()));
            }
            let addresses = &self.reachability.addresses;
            join_all(pairs.values().map(|(source, target)| addresses.check(source, target))).await;
        }
    }

    async fn watch_cluster(
        &self,
        cluster: &str,
        of_cluster: &mut ShortOutages,
        of_brokers: &mut ShortOutages,
    ) {
        loop {
            super::pins::pin_cluster(&self.config, &self.journal, cluster);
            let change = if self.used_clusters().contains(cluster) {
                self.reachability.ask(cluster).await
            } else {
                self.reachability.forget(cluster).await;
                None
            };
            let outages = self.outages();
            match change {
                Some(Change::Lost) => {
                    let outage = outages.iter().find(|outage| outage.cluster == cluster);
                    // Its last family may have been cancelled meanwhile.
                    if let Some(outage) = outage {
                        tracing::warn!(cluster, "{}", outage::sentence(outage));
                    }
                }
                Some(Change::Back(after_ms)) => {
                    tracing::info!(
                        cluster,
                        "{cluster} is reachable again after {}",
                        format_rounded(after_ms)
                    );
                }
                Some(Change::Interrupted { since_ms, until_ms }) => of_cluster.add(since_ms, until_ms),
                None => {}
            }
            for (since_ms, until_ms) in self.reachability.take_broker_absences(cluster) {
                of_brokers.add(since_ms, until_ms);
            }
            let now = self.env.elapsed();
            for entry in
                of_cluster.take_entry(cluster, now).into_iter().chain(of_brokers.take_entry(cluster, now))
            {
                self.record_for_families(cluster, entry);
            }
            self.outage_gauges.observe(self.used_clusters(), &outages);
            self.rejected_logins.publish(&outages, self.env.now_ms());
            tokio::join!(self.env.sleep(ASK_EVERY), self.reachability.describe_brokers(cluster));
        }
    }

    /// The linked families that are mirrored from or to the cluster.
    fn families_of(&self, cluster: &str) -> Vec<String> {
        self.journal.with(|recorded| {
            let linked = recorded.families.values().filter(|family| !family.is_over());
            let plans = linked.map(|family| &family.linked.plan);
            let affected = plans.filter(|plan| plan.source == cluster || plan.target == cluster);
            affected.map(|plan| plan.family.clone()).collect()
        })
    }

    /// Writes in a task of its own, so that a slow store delays no probe.
    fn record_for_families(&self, cluster: &str, entry: Body) {
        let names = self.families_of(cluster);
        let writes = short_outages::record(self.families.clone(), self.env.clone(), names, entry);
        let stop = self.tasks.stop().clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(writes).await;
        });
    }

    /// The clusters of the linked families, and the targets of the completed ones.
    fn used_clusters(&self) -> BTreeSet<String> {
        self.journal.with(|recorded| {
            let mut used = BTreeSet::new();
            for family in recorded.families.values() {
                let plan = &family.linked.plan;
                if !family.is_over() {
                    used.extend([&plan.source, &plan.target]);
                } else if family.link.state == LinkState::Completed
                    && self.config.clusters.contains_key(&plan.target)
                {
                    used.insert(&plan.target);
                }
            }
            used.into_iter().cloned().collect()
        })
    }
}
