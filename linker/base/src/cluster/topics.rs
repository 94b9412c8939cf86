//! The list of all topics of a cluster. The families of a large cluster share the requests for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use towpath_wire::client::{Client, ClientError, ClusterMetadata};

use super::shared_query::{SharedQuery, Sharing};
use crate::error::{LinkerError, Side};

/// Listing a cluster with more partitions is expensive.
const LARGE_PARTITIONS: usize = 2_000;
/// A listing waits for more callers about as long as it takes itself.
const LINGER_PER_PARTITION: Duration = Duration::from_micros(4);

/// The topics that the service may describe.
pub struct ClusterTopics {
    pub requested: Duration,
    pub metadata: ClusterMetadata,
    /// By name, without the internal topics.
    pub partition_counts: Arc<BTreeMap<String, usize>>,
    partitions: usize,
}

impl ClusterTopics {
    pub fn is_large(&self) -> bool {
        self.partitions > LARGE_PARTITIONS
    }
}

/// Lists the topics of one cluster.
#[derive(Default)]
pub struct TopicLister {
    shared: SharedQuery<ClusterTopics>,
    /// As of the latest listing.
    partitions: Mutex<Option<usize>>,
}

impl TopicLister {
    /// `false` before the first listing.
    pub fn is_small(&self) -> bool {
        self.partitions.lock().is_some_and(|count| count <= LARGE_PARTITIONS)
    }

    /// A listing that began after this call or, on a large cluster, less than `age_max` before it.
    pub fn list<'a>(
        &'a self,
        client: &'a Client,
        side: Side,
        age_max: Duration,
    ) -> BoxFuture<'a, Result<Arc<ClusterTopics>, LinkerError>> {
        Box::pin(async move {
            let listed = if self.is_small() {
                self.query(client).await.map(Arc::new)
            } else {
                self.list_shared(client, age_max).await
            };
            listed.map_err(LinkerError::cluster(side, "list topics"))
        })
    }

    /// Shares the listing also on a small cluster, so the caller may wait for the previous listing.
    pub async fn list_shared(
        &self,
        client: &Client,
        age_max: Duration,
    ) -> Result<Arc<ClusterTopics>, ClientError> {
        let partitions = if self.is_small() { 0 } else { self.partitions.lock().unwrap_or(0) };
        let linger = LINGER_PER_PARTITION * partitions as u32;
        self.shared.get(client.env(), Sharing { age_max, linger, wait_max: None }, self.query(client)).await
    }

    async fn query(&self, client: &Client) -> Result<ClusterTopics, ClientError> {
        let requested = client.env().elapsed();
        let metadata = client.metadata_all_uncached().await?;
        let external = metadata.topics.iter().filter(|(_, topic)| !topic.internal);
        let counts =
            BTreeMap::from_iter(external.map(|(name, topic)| (name.clone(), topic.partitions.len())));
        let partitions = counts.values().sum();
        *self.partitions.lock() = Some(partitions);
        Ok(ClusterTopics { requested, metadata, partition_counts: Arc::new(counts), partitions })
    }
}
