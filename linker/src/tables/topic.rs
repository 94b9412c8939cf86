//! Reads a table's topic as a `read_committed` consumer does, without a group.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::AbortedTransaction;
use parking_lot::Mutex;
use towpath_acl::Operation::{Describe, DescribeConfigs, Read};
use towpath_plans::gates::{Resource, Right, Stage};
use towpath_tables::{Compaction, Error, Fetched, Result, Topic, TopicInfo, TopicRecord};
use towpath_wire::batch::{BatchError, RecordView, split};
use towpath_wire::client::admin::{
    OffsetSpec, committed, describe_topic_configs, empty_tails, fetch_request, list_offsets,
};
use towpath_wire::client::{Client, ClientError, To, TopicMetadata, TopicPartition};
use towpath_wire::convert::fetched_batches;

use super::connections::cluster_error;
use crate::link::rights::principal;

/// The limit of a table whose file has no `bandwidth_max`.
const BYTES_PER_S_DEFAULT: u64 = 100_000_000;
const FETCH_BYTES_MAX: u64 = 1 << 20;
/// The batches after this much decoded data are fetched again.
const DECODED_BYTES_MAX: usize = 8 << 20;
const BATCH_BYTES_MAX: usize = 128 << 20;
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
    cluster: String,
    topic: String,
    bytes_per_s: u64,
    /// The time at which the bandwidth limit allows the bytes that have been fetched.
    allowed_at: Mutex<Duration>,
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
        TopicReader { client, cluster: cluster.to_owned(), topic: topic.to_owned(), bytes_per_s, allowed_at }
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
        for attempt in 0..ATTEMPTS_MAX {
            let request =
                fetch_request(&from, self.bytes_per_s.min(FETCH_BYTES_MAX) as i32).with_isolation_level(1);
            // Other tables share the connection, so only a read from tiered storage may wait.
            let request = if attempt == 0 { request.with_max_wait_ms(0) } else { request };
            let response =
                self.client.send(leader.clone(), request).await.map_err(|error| self.failed(error))?;
            // A throttled response has no partition (KIP-219).
            let Some(data) = response.responses.into_iter().flat_map(|topic| topic.partitions).next() else {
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
            self.pace(records.len()).await;
            let corrupt = |cause: String| {
                Error::rejected(
                    format!("the record batch of {id} at offset {offset} cannot be read: {cause}"),
                    "repair the partition; or delete the batch with kafka-delete-records.sh, and resume the table with --accept gap",
                )
            };
            let records = fetched_batches(records, offset).map_err(|error| corrupt(error.to_string()))?;
            let fetched = decode(records, data.aborted_transactions.unwrap_or_default(), offset)
                .map_err(|error| corrupt(error.to_string()))?;
            let stable =
                if data.last_stable_offset < 0 { data.high_watermark } else { data.last_stable_offset };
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
            "check the cluster's client quotas and its tiered storage",
        ))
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
                    "check the topic's name; if the topic was deleted for good, run `towpath table remove`",
                )
            }
            code => Error::unavailable(
                format!("cluster {cluster} returns {code} for topic {topic}"),
                "check the topic's partition leaders",
            ),
        }
    }
}

/// The committed records from `offset` on. A corrupt batch is an error only when it is the first, so earlier records get written.
fn decode(bytes: Bytes, aborted: Vec<AbortedTransaction>, offset: i64) -> Result<Fetched, BatchError> {
    let delivered: BTreeSet<i64> =
        committed(bytes.clone(), aborted).map(|batch| batch.base_offset()).collect();
    let (mut fetched, mut decoded_bytes) =
        (Fetched { records: Vec::new(), next_offset: offset, has_holes: false }, 0);
    for batch in split(bytes).map_while(Result::ok).filter(|batch| batch.next_offset() > offset) {
        let before = fetched.records.len();
        let decoded = batch.check_crc().and_then(|()| {
            if !delivered.contains(&batch.base_offset()) {
                return Ok(());
            }
            for record in batch.records(BATCH_BYTES_MAX)? {
                let RecordView { offset: at, timestamp_ms, key, value, headers } = record?;
                let parts =
                    key.iter().chain(&value).chain(headers.iter().filter_map(|(_, value)| value.as_ref()));
                decoded_bytes += size_of::<TopicRecord>() + parts.map(Bytes::len).sum::<usize>();
                if at >= offset {
                    fetched.records.push(TopicRecord { offset: at, timestamp_ms, key, value, headers });
                }
            }
            Ok(())
        });
        if let Err(error) = decoded {
            fetched.records.truncate(before);
            return if fetched.next_offset > offset { Ok(fetched) } else { Err(error) };
        }
        fetched.has_holes |=
            batch.base_offset() > fetched.next_offset || batch.record_count() <= batch.last_offset_delta();
        fetched.next_offset = batch.next_offset();
        if decoded_bytes >= DECODED_BYTES_MAX {
            break;
        }
    }
    Ok(fetched)
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::BatchBuilder;

    use super::*;

    fn batch(offsets: &[i64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(offsets[0]);
        for offset in offsets {
            assert!(builder.append_at(*offset, 0, None, Some(b"value")));
        }
        builder.build().unwrap().to_vec()
    }

    fn read(batches: &[Vec<u8>], offset: i64) -> Option<(Vec<i64>, i64, bool)> {
        let fetched = decode(batches.concat().into(), Vec::new(), offset).ok()?;
        Some((
            fetched.records.iter().map(|record| record.offset).collect(),
            fetched.next_offset,
            fetched.has_holes,
        ))
    }

    #[test]
    fn a_fetch_reports_compacted_offsets_and_never_passes_a_corrupt_batch() {
        assert_eq!(read(&[batch(&[0, 1]), batch(&[2])], 1), Some((vec![1, 2], 3, false)));
        assert_eq!(read(&[batch(&[0, 2])], 0), Some((vec![0, 2], 3, true)));
        assert_eq!(read(&[batch(&[0]), batch(&[2])], 0), Some((vec![0, 2], 3, true)));
        let mut batches = [batch(&[0]), batch(&[1]), batch(&[2])];
        *batches[1].iter_mut().nth_back(2).unwrap() ^= 1;
        assert_eq!((read(&batches, 0), read(&batches, 1)), (Some((vec![0], 1, false)), None));
    }
}
