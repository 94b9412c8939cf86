//! The checks of `towpath doctor`: a service's configuration against this machine, its clusters and its
//! store.
//!
//! They need no running service and do not disturb one. They only read the clusters and the probes, and write
//! only under `probe/` in the stores, the backups and the warehouses, and to a scratch table in a REST catalog.

mod access;
mod buckets;
mod clock;
mod cluster;
mod freshness;
mod lifecycle;
mod link;
mod machine;
mod name_switch;
mod network;
mod permissions;
mod store;
mod tables;
mod wal;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures::future::join_all;
use towpath_api::doctor::{Check, CheckResult};
use towpath_env::{Env, Problem};
use towpath_plans::Plan;

pub use self::link::rehearse_links;
pub use self::name_switch::examine_name_switches;
pub use self::tables::{examine_for_tables, examine_tables};
pub use self::workers::examine_workers;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;

/// Runs every check for the configuration file `path`, and checks the permissions, fields and probes that
/// `plans` need.
pub async fn examine(path: &Path, plans: &[Plan], env: &Env) -> Vec<Check> {
    examine_config(path, ServiceConfig::read(path), plans, env).await
}

/// Like [`examine`], with the result of reading `path`.
pub async fn examine_config(
    path: &Path,
    config: Result<ServiceConfig, LinkerError>,
    plans: &[Plan],
    env: &Env,
) -> Vec<Check> {
    let service = Subject("service".to_owned());
    let config = match config {
        Ok(config) => config,
        Err(error) => {
            let unchecked = |name: &str| {
                Subject(name.to_owned()).unknown(
                    "all",
                    "not checked without a valid configuration",
                    "correct the file first",
                )
            };
            return vec![service.failed("configuration", &error), unchecked("clusters"), unchecked("store")];
        }
    };
    let mut checks = vec![service.pass("configuration", format!("{} is valid", path.display()))];
    checks.extend(machine::check(&service, &config, env));
    checks.extend(cluster::check_running_service(&config, env));
    checks.extend(config.clusters.iter().filter_map(|(name, cluster)| {
        let Problem { message, fixes } = cluster.hostname_warning()?;
        Some(Subject(format!("cluster {name}")).warn("host names", message, fixes.concat()))
    }));
    for (name, cluster) in &config.clusters {
        for Problem { message, fixes } in cluster.warnings.clone() {
            checks.push(Subject(format!("cluster {name}")).warn("properties", message, fixes.concat()));
        }
    }
    let clusters = join_all(config.clusters.keys().map(|name| cluster::check(&config, name, env)));
    let (clusters, of_store) = tokio::join!(clusters, store::check(&config.store, env));
    let mut connected = BTreeMap::new();
    let mut destinations = BTreeSet::new();
    for (of_cluster, cluster) in clusters {
        checks.extend(of_cluster);
        if let Some(cluster) = &cluster {
            checks.extend(access::check(cluster).await);
            checks.extend(buckets::of_brokers(cluster, &mut destinations).await);
            checks.extend(lifecycle::of_brokers(cluster).await);
            checks.extend(wal::check(cluster).await);
        }
        connected.extend(cluster.map(|cluster| (cluster.name.clone(), cluster)));
    }
    for (name, cluster) in &connected {
        if let Some(same) = connected.values().find(|other| other.name < *name && other.id == cluster.id) {
            checks.push(Subject(format!("cluster {name}")).warn(
                "cluster ID",
                format!("it is the same cluster as {}, so no plan can link the two", same.name),
                "check the bootstrap address, unless both entries are meant to reach one cluster",
            ));
        }
    }
    checks.extend(of_store);
    checks.extend(lifecycle::of_service(&config.store).await);
    checks.extend(buckets::of_backups(destinations, env).await);
    if plans.is_empty() {
        checks.push(service.unknown(
            "permissions",
            "the required ACLs depend on the plans",
            "pass the plan files as arguments",
        ));
    }
    for (source, target) in BTreeSet::from_iter(plans.iter().map(|plan| (&plan.source, &plan.target))) {
        if let (Some(source), Some(target)) = (connected.get(source), connected.get(target)) {
            checks.extend(network::check_site(&service, source, target).await);
        }
    }
    for plan in plans {
        checks.extend(permissions::check(plan, &config, &connected).await);
        checks.extend(Box::pin(freshness::check(plan, &config, connected.get(&plan.source), env)).await);
    }
    checks
}

/// What a group of checks is about.
struct Subject(String);

impl Subject {
    fn pass(&self, check: &str, message: impl Into<String>) -> Check {
        Check { fix: None, ..self.finding(CheckResult::Pass, check, message, "") }
    }

    fn warn(&self, check: &str, message: impl Into<String>, fix: impl Into<String>) -> Check {
        self.finding(CheckResult::Warn, check, message, fix)
    }

    fn fail(&self, check: &str, message: impl Into<String>, fix: impl Into<String>) -> Check {
        self.finding(CheckResult::Fail, check, message, fix)
    }

    fn unknown(&self, check: &str, message: impl Into<String>, fix: impl Into<String>) -> Check {
        self.finding(CheckResult::Unknown, check, message, fix)
    }

    fn failed(&self, check: &str, error: &LinkerError) -> Check {
        let (message, fix) = error.message_and_fix();
        self.fail(check, message, fix)
    }

    fn problem(&self, check: &str, problem: Problem) -> Check {
        let fix = problem.fix().unwrap_or_else(|| "check the server's log for the reason".to_owned());
        self.fail(check, problem.message, fix)
    }

    fn finding(
        &self,
        result: CheckResult,
        check: &str,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Check {
        Check {
            subject: self.0.clone(),
            check: check.to_owned(),
            result,
            message: message.into(),
            fix: Some(fix.into()),
        }
    }
}
