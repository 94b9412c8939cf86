//! Reads a table's topic as a `read_committed` consumer does, without a group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use parking_lot::Mutex;
use towpath_acl::Operation::{Describe, DescribeConfigs, Read};
use towpath_linker_mirror::limits::budget::{Budgets, Share};
use towpath_linker_mirror::read::followers::Followers;
use towpath_plans::gates::{Resource, Right, Stage};
use towpath_tables::{Compaction, Error, Fetched, Result, Topic, TopicInfo};
use towpath_wire::client::admin::{
    OffsetSpec, describe_topic_configs, empty_tails, fetch_request, list_offsets,
};
use towpath_wire::client::{
    Client, ClientError, DISTANT_ROUND_TRIP, FetchSize, To, TopicMetadata, TopicPartition,
};

use super::batches::{DECODED_BYTES_MAX, decodable_bytes, decode};
use super::connections::cluster_error;
use crate::link::access::permissions::principal;

/// The limit of a table whose file has no `bandwidth_max`.
const BYTES_PER_S_DEFAULT: u64 = 100_000_000;
const USUAL_FETCH_BYTES: usize = 1 << 20;
/// The last Fetch version that identifies topics by name.
const FETCH_VERSION_MAX: i16 = 12;
const ATTEMPTS_MAX: usize = 5;
const DELETE_RETENTION_DEFAULT_MS: i64 = 86_400_000;

/// The command that grants what a table needs on its cluster.
pub fn grant(topic: &str, bootstrap: &str, principal: &str) -> String {
    Right::new(
        Stage::Link,
        Resource::Topic(topic.to_owned()),
        &[Describe, DescribeConfigs, Read],
        "write the table",
    )
    .grant(bootstrap, principal)
}

pub(super) struct TopicReader {
    pub client: Client,
    followers: Followers,
    cluster: String,
    topic: String,
    bytes_per_s: u64,
    /// The time at which the bandwidth limit allows the bytes that have been fetched.
    allowed_at: Mutex<Duration>,
    /// Present if the reads wait for the brokers' budgets.
    share: Option<Arc<Share>>,
    fetch_size: Mutex<FetchSize>,
    /// The rest of a larger fetch would be read again, because its records do not fit into memory.
    decodable_bytes: AtomicUsize,
}

impl Topic for TopicReader {
    fn describe(&self) -> BoxFuture<'_, Result<TopicInfo>> {
        Box::pin(async move {
            let (cluster_id, topic) = self.metadata().await?;
            let count = topic.partitions.len();
            let (starts, compaction) =
                tokio::try_join!(self.offsets(count, OffsetSpec::Earliest), self.compaction())?;
            let ends = self.offsets(count, OffsetSpec::ReadCommittedLatest).await?;
            Ok(TopicInfo {
                cluster_id: Some(cluster_id).filter(|id| !id.is_empty()),
                topic_id: (!topic.topic_id.is_nil()).then(|| topic.topic_id.to_string()),
                partitions: starts.into_iter().zip(ends).map(|(start, end)| start..end.max(start)).collect(),
                compaction,
            })
        })
    }

    fn fetch(&self, partition: i32, offset: i64) -> BoxFuture<'_, Result<Option<Fetched>>> {
        Box::pin(self.fetch_from(TopicPartition::new(&self.topic, partition), offset))
    }
}

impl TopicReader {
    pub fn new(client: Client, cluster: &str, topic: &str, bytes_per_s: Option<u64>) -> TopicReader {
        let (bytes_per_s, allowed_at) =
            (bytes_per_s.unwrap_or(BYTES_PER_S_DEFAULT).max(1), Mutex::new(client.env().elapsed()));
        TopicReader {
            followers: Followers::new(client.config()),
            client,
            cluster: cluster.to_owned(),
            topic: topic.to_owned(),
            bytes_per_s,
            allowed_at,
            share: None,
            fetch_size: Mutex::new(FetchSize::new(USUAL_FETCH_BYTES, DECODED_BYTES_MAX)),
            decodable_bytes: AtomicUsize::new(USUAL_FETCH_BYTES),
        }
    }

    /// For a backlog or a diff.
    pub fn within(self, budgets: &Arc<Budgets>) -> TopicReader {
        TopicReader { share: Some(budgets.for_table(&self.client.cluster_id(), self.bytes_per_s)), ..self }
    }

    /// The last stable offset of each partition.
    pub async fn ends(&self) -> Result<Vec<i64>> {
        let (_, topic) = self.metadata().await?;
        self.offsets(topic.partitions.len(), OffsetSpec::ReadCommittedLatest).await
    }

    /// The cluster's ID, and the topic as it is now.
    async fn metadata(&self) -> Result<(String, TopicMetadata)> {
        let mut metadata = self.client.metadata(&[&self.topic]).await.map_err(|error| self.failed(error))?;
        match metadata.topics.remove(&self.topic) {
            Some(TopicMetadata { error: Some(code), .. }) => Err(self.rejection(code)),
            Some(topic) => Ok((metadata.cluster_id, topic)),
            None => Err(self.rejection(ResponseError::UnknownTopicOrPartition)),
        }
    }

    pub async fn offsets(&self, partitions: usize, spec: OffsetSpec) -> Result<Vec<i64>> {
        let ids = Vec::from_iter((0..partitions as i32).map(|index| TopicPartition::new(&self.topic, index)));
        let mut listed = list_offsets(&self.client, &ids, spec).await.map_err(|error| self.failed(error))?;
        let each = ids.iter().map(|id| match listed.remove(id) {
            Some(found) => found.map(|found| found.offset).map_err(|error| self.failed(error)),
            None => Err(self.rejection(ResponseError::LeaderNotAvailable)),
        });
        each.collect()
    }

    async fn compaction(&self) -> Result<Option<Compaction>> {
        let described = describe_topic_configs(&self.client, std::slice::from_ref(&self.topic)).await;
        let configs = described
            .and_then(|mut all| all.remove(&self.topic).transpose())
            .map_err(|error| self.failed(error))?;
        let value = |name: &str| configs.as_ref()?.get(name)?.value.as_deref();
        Ok(value("cleanup.policy").filter(|policy| policy.contains("compact")).map(|policy| Compaction {
            delete_retention_ms: value("delete.retention.ms")
                .and_then(|ms| ms.parse().ok())
                .unwrap_or(DELETE_RETENTION_DEFAULT_MS),
            also_deletes: policy.contains("delete"),
        }))
    }

    async fn fetch_from(&self, id: TopicPartition, offset: i64) -> Result<Option<Fetched>> {
        let (leader, from) = (To::Leader(id.topic.clone(), id.partition), [(id.clone(), offset)]);
        let mut was_unreadable = false;
        let mut attempts = 0;
        while attempts < ATTEMPTS_MAX {
            let is_first = attempts == 0;
            attempts += 1;
            let size = *self.fetch_size.lock();
            let bytes_max = size.bytes().min(self.decodable_bytes.load(Ordering::Relaxed));
            let bytes_max = self.bytes_per_s.min(bytes_max as u64);
            let began = self.client.env().elapsed();
            let request = fetch_request(&from, bytes_max as i32).with_isolation_level(1);
            // Other tables share the connection, so only a read from tiered storage may wait.
            let request = if is_first { request.with_max_wait_ms(0) } else { request };
            let send = |request: FetchRequest| self.client.send(leader.clone(), request);
            let response = if is_first {
                self.followers
                    .fetch(&self.client, request, FETCH_VERSION_MAX, send)
                    .await
                    .map(|spliced| spliced.response)
            } else {
                send(request).await
            };
            let response = response.map_err(|error| self.failed(error))?;
            let took = self.client.env().elapsed().saturating_sub(began);
            let is_throttled = response.throttle_time_ms > 0;
            // A throttled response has no partition (KIP-219).
            let Some(data) = response.responses.into_iter().flat_map(|topic| topic.partitions).next() else {
                self.fetch_size.lock().adapt_to_quota(0, is_throttled);
                if is_throttled && size.can_shrink() {
                    attempts -= 1;
                }
                self.client
                    .env()
                    .sleep(Duration::from_millis(response.throttle_time_ms.unsigned_abs().into()))
                    .await;
                continue;
            };
            match ResponseError::try_from_code(data.error_code) {
                Some(ResponseError::OffsetOutOfRange) => return Ok(None),
                Some(code) => {
                    self.client.forget_route(&leader);
                    return Err(self.rejection(code));
                }
                None => {}
            }
            let records = data.records.unwrap_or_default();
            tokio::join!(self.pace(records.len()), self.pay(id.partition, records.len()));
            let stable =
                if data.last_stable_offset < 0 { data.high_watermark } else { data.last_stable_offset };
            let stored_bytes = records.len();
            let fetched = decode(records, &data.aborted_transactions.unwrap_or_default(), offset..stable);
            self.fetch_size.lock().adapt_to_quota(stored_bytes as u64, is_throttled);
            let round_trip = self.client.round_trip(&leader).await.unwrap_or_default();
            if round_trip >= DISTANT_ROUND_TRIP {
                self.fetch_size.lock().adapt_to_distance(stored_bytes as u64, took, round_trip);
                let bytes = USUAL_FETCH_BYTES.max(decodable_bytes(stored_bytes, &fetched));
                self.decodable_bytes.store(bytes, Ordering::Relaxed);
            }
            // An invalid row is permanent, so damage on the network must not cause one.
            if fetched.records.first().is_some_and(|record| record.unreadable.is_some())
                && !std::mem::replace(&mut was_unreadable, true)
            {
                continue;
            }
            if fetched.next_offset > offset || offset >= stable {
                return Ok(Some(fetched));
            }
            // Compaction can leave offsets without batches at the end of a log.
            let tails = empty_tails(&self.client, &from).await.map_err(|error| self.failed(error))?;
            if let Some(Ok(Some(end))) = tails.get(&id) {
                return Ok(Some(Fetched {
                    next_offset: stable.min(*end).max(offset),
                    has_holes: true,
                    ..fetched
                }));
            }
        }
        Err(Error::unavailable(
            format!("cluster {} returns no records of {id} at offset {offset}", self.cluster),
            "check the cluster's client quotas, its tiered storage, and the broker's log for a corrupt segment",
        ))
    }

    /// Waits for the budget of the partition's leader. If the leader is unknown, the next fetch reports the
    /// error.
    async fn pay(&self, partition: i32, bytes: usize) {
        if let Some(share) = &self.share
            && let Ok(topic) = self.client.topic(&self.topic).await
            && let Some(leader) = topic.partitions.get(partition as usize).and_then(|found| found.leader)
        {
            let account = share.account(leader);
            account.charge(bytes as u64);
            account.settled().await;
        }
    }

    async fn pace(&self, bytes: usize) {
        /// Unused bandwidth is kept for this long.
        const BURST: Duration = Duration::from_secs(1);
        let now = self.client.env().elapsed();
        let wait = {
            let mut allowed_at = self.allowed_at.lock();
            *allowed_at = now.saturating_sub(BURST).max(*allowed_at)
                + Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
            allowed_at.saturating_sub(now)
        };
        if !wait.is_zero() {
            self.client.env().sleep(wait).await;
        }
    }

    fn failed(&self, error: ClientError) -> Error {
        error.code().map_or_else(|| cluster_error(&self.cluster, &error), |code| self.rejection(code))
    }

    fn rejection(&self, code: ResponseError) -> Error {
        let (TopicReader { cluster, topic, .. }, config) = (self, self.client.config());
        match code {
            ResponseError::TopicAuthorizationFailed => Error::rejected(
                format!("cluster {cluster} denies the service access to topic {topic}"),
                grant(topic, &config.bootstrap.join(","), &principal(config)),
            ),
            ResponseError::UnknownTopicOrPartition | ResponseError::InvalidTopicException => {
                Error::unavailable(
                    format!("cluster {cluster} has no topic {topic}"),
                    "check the topic's name; if an existing table's topic was deleted for good, remove the table",
                )
            }
            code => Error::unavailable(
                format!("cluster {cluster} returns {code} for topic {topic}"),
                "check the topic's partition leaders",
            ),
        }
    }
}
