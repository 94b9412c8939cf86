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
    pub async fn check_connections(&self, source: &Cluster, target: &Cluster) -> Result<(), LinkerError> {
        self.source.check(source).await?;
        self.target.check(target).await
    }
}

impl ReservedConnections {
    async fn check(&self, cluster: &Cluster) -> Result<(), LinkerError> {
        if self.cumulative > FEW_CONNECTIONS
            && let Some(limit) = connections_max(cluster).await
        {
            return self.check_within(limit, &cluster.name);
        }
        Ok(())
    }

    fn check_within(&self, limit: u64, cluster: &str) -> Result<(), LinkerError> {
        if self.cumulative * 100 <= limit.saturating_mul(LIMIT_PERCENT) {
            return Ok(());
        }
        Err(LinkerError::refused(
            format!(
                "the families would use more than {LIMIT_PERCENT}% of the {limit} connections that {cluster} accepts; \
                 each family needs at least {}",
                self.count
            ),
            "raise max.connections on its brokers (on the bundled broker, limits.connections_max and the limit of \
             open files), or complete other families first",
        ))
    }
}

impl Drop for ReservedConnections {
    fn drop(&mut self) {
        self.total.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// The sum over all brokers; `None` unless each of them reports its limit.
async fn connections_max(cluster: &Cluster) -> Option<u64> {
    let brokers = cluster.client.brokers();
    let brokers: Vec<_> = brokers.iter().map(|broker| ConfigResource::Broker(broker.id)).collect();
    let described = describe_configs(&cluster.client, &brokers).await.ok()?;
    let mut sum: u64 = 0;
    for configs in described.values() {
        let limit = configs.as_ref().ok()?.get("max.connections")?.value.as_ref()?;
        sum = sum.saturating_add(limit.parse().ok()?);
    }
    (sum > 0).then_some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_concurrent_links_only_those_beyond_the_limit_are_rejected() {
        let capacity = Capacity::new(FileBudget::default());
        let fits = |reserved: &ReservedConnections| reserved.check_within(8, "towpath").is_ok();
        let batch = [(); 3].map(|()| capacity.reserve_connections("one", 3));
        assert_eq!(batch.each_ref().map(fits), [true, true, false]);
        assert!(fits(&capacity.reserve_connections("another", 3)));
        drop(batch);
        assert!(fits(&capacity.reserve_connections("one", 3)));
    }
}
