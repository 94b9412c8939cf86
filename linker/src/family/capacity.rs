//! How many families fit into the service's limit of open files, and into the brokers' limits of connections.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::files::{FileBudget, ReservedFiles};
use towpath_wire::client::admin::{ConfigResource, describe_configs};

/// A family has at least one connection for requests, and one for fetches.
const SOURCE_CONNECTIONS: u64 = 2;
/// One for requests, one for writes, and one that watches for other producers.
const TARGET_CONNECTIONS: u64 = 3;
/// The brokers' limits are not requested for so few connections.
const FEW_CONNECTIONS: u64 = 48;
/// The rest of a broker's limit is left for the applications, the diff and the moves.
const LIMIT_PERCENT: u64 = 75;

/// `max.connections` by broker ID; `None` if the broker does not report it.
type Limits = BTreeMap<i32, Option<u64>>;

pub(crate) struct Capacity {
    files: FileBudget,
    /// The reserved connections, by cluster ID.
    connections: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
    /// By the family's name and both cluster IDs.
    reserved: Mutex<BTreeMap<[String; 3], Weak<Resources>>>,
}

/// The reservation of one family, which ends when it is dropped. It begins before the plan is journaled, so
/// that concurrent links cannot together exceed a limit.
pub(crate) struct Resources {
    _files: ReservedFiles,
    source: ReservedConnections,
    target: ReservedConnections,
}

struct ReservedConnections {
    count: u64,
    /// Includes the families that had reserved theirs earlier.
    cumulative: u64,
    total: Arc<AtomicU64>,
}

impl Capacity {
    pub fn new(files: FileBudget) -> Capacity {
        Capacity { files, connections: Mutex::default(), reserved: Mutex::default() }
    }

    /// Returns the family's existing reservation, if it has one.
    ///
    /// # Errors
    /// Too few open files are left.
    pub fn reserve(
        &self,
        family: &str,
        source: &Cluster,
        target: &Cluster,
    ) -> Result<Arc<Resources>, LinkerError> {
        let key = [family.to_owned(), source.id.clone(), target.id.clone()];
        let mut reserved = self.reserved.lock();
        if let Some(resources) = reserved.get(&key).and_then(Weak::upgrade) {
            return Ok(resources);
        }
        let resources = Arc::new(Resources {
            _files: self.files.for_family(&source.client, &target.client)?,
            source: self.reserve_connections(&source.id, SOURCE_CONNECTIONS),
            target: self.reserve_connections(&target.id, TARGET_CONNECTIONS),
        });
        reserved.insert(key, Arc::downgrade(&resources));
        Ok(resources)
    }

    fn reserve_connections(&self, cluster_id: &str, count: u64) -> ReservedConnections {
        let total = self.connections.lock().entry(cluster_id.to_owned()).or_default().clone();
        let cumulative = total.fetch_add(count, Ordering::Relaxed) + count;
        ReservedConnections { count, cumulative, total }
    }
}

impl Resources {
    /// A broker at its limit closes new connections without a reason, including those of the applications.
    /// Returns a warning for each cluster in which a broker's limit is unknown.
    pub async fn check_connections(
        &self,
        source: &Cluster,
        target: &Cluster,
    ) -> Result<Vec<String>, LinkerError> {
        let mut warnings = Vec::new();
        warnings.extend(self.source.check(source).await?);
        warnings.extend(self.target.check(target).await?);
        Ok(warnings)
    }
}

impl ReservedConnections {
    async fn check(&self, cluster: &Cluster) -> Result<Option<String>, LinkerError> {
        if self.cumulative <= FEW_CONNECTIONS {
            return Ok(None);
        }
        self.check_within(&connection_limits(cluster).await, &cluster.name)
    }

    /// Any broker can become the leader of a partition of every family, so the lowest limit decides.
    fn check_within(&self, limits: &Limits, cluster: &str) -> Result<Option<String>, LinkerError> {
        let lowest = limits.iter().filter_map(|(&broker, &limit)| Some((limit?, broker))).min();
        if let Some((limit, broker)) = lowest
            && self.cumulative * 100 > limit.saturating_mul(LIMIT_PERCENT)
        {
            return Err(LinkerError::refused(
                format!(
                    "the families could use more than {LIMIT_PERCENT}% of the {limit} connections that broker \
                     {broker} of {cluster} accepts; each family needs at least {}",
                    self.count
                ),
                "raise max.connections on the brokers (on the bundled broker, limits.connections_max and the \
                 limit of open files), or complete other families first",
            ));
        }
        if !limits.is_empty() && limits.values().all(Option::is_some) {
            return Ok(None);
        }
        Ok(Some(format!(
            "not every broker of {cluster} reports max.connections, so the families may exceed a limit; fix: \
             allow DescribeConfigs on the cluster, or check that each broker accepts {} more connections for \
             each family",
            self.count
        )))
    }
}

impl Drop for ReservedConnections {
    fn drop(&mut self) {
        self.total.fetch_sub(self.count, Ordering::Relaxed);
    }
}

async fn connection_limits(cluster: &Cluster) -> Limits {
    let brokers = cluster.client.brokers();
    let resources: Vec<_> = brokers.iter().map(|broker| ConfigResource::Broker(broker.id)).collect();
    let described = describe_configs(&cluster.client, &resources).await.unwrap_or_default();
    let limit_of = |id: i32| -> Option<u64> {
        let configs = described.get(&ConfigResource::Broker(id))?.as_ref().ok()?;
        configs.get("max.connections")?.value.as_ref()?.parse().ok()
    };
    brokers.iter().map(|broker| (broker.id, limit_of(broker.id))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_concurrent_links_only_those_beyond_the_limit_are_rejected() {
        let capacity = Capacity::new(FileBudget::default());
        let limits = Limits::from([(1, Some(8))]);
        let fits = |reserved: &ReservedConnections| reserved.check_within(&limits, "towpath").is_ok();
        let batch = [(); 3].map(|()| capacity.reserve_connections("one", 3));
        assert_eq!(batch.each_ref().map(fits), [true, true, false]);
        assert!(fits(&capacity.reserve_connections("another", 3)));
        drop(batch);
        assert!(fits(&capacity.reserve_connections("one", 3)));
    }

    #[test]
    fn the_lowest_limit_decides_and_an_unknown_limit_is_a_warning() {
        let reserved = Capacity::new(FileBudget::default()).reserve_connections("one", 75);
        let check = |first, second| reserved.check_within(&Limits::from([(1, first), (2, second)]), "legacy");
        assert_eq!(check(Some(100), Some(100)).unwrap(), None);
        for first in [Some(1_000), None] {
            let error = check(first, Some(99)).unwrap_err().one_line();
            assert!(error.contains("99 connections that broker 2 of legacy"), "{error}");
        }
        for first in [Some(100), None] {
            assert!(check(first, None).unwrap().unwrap().starts_with("not every broker of legacy"));
        }
    }
}
