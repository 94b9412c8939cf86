//! Reads batches outside a fetch session, for samples and tails. Only the mirror and the diff build their own
//! Fetch requests.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::AbortedTransaction;

use super::{CONSUMER, OffsetSpec, list_offset, name};
use crate::batch::{Batch, ControlKind, split, views};
use crate::client::{Client, ClientError, FetchSize, To, TopicPartition};
use crate::convert::fetched_batches;

/// Enough for the header of a batch; a broker sends one whole batch whatever its size.
const ONE_BATCH_BYTES: i32 = 1;
/// Of one answer where a range is read.
const RANGE_BYTES_MAX: i32 = 1 << 20;
/// How long a broker may look for a batch that it has: one that lies in tiered storage takes a while.
const WAIT_MS: i32 = 500;
/// A broker that throttles this client answers without a batch; so does one that has just lost its partition.
const TRIES_MAX: usize = 5;
const TRY_AGAIN: Duration = Duration::from_millis(100);
/// A throttled answer is waited out for no longer: somebody waits.
const THROTTLE_MAX: Duration = Duration::from_secs(2);

/// The first batch that holds `offset` or comes after it, and begins before `end`; `None`: there is none.
/// `offset` is where the partition begins, if records were deleted meanwhile.
///
/// # Errors
/// The leader does not answer, or has no batch although the partition ends later.
pub async fn first_batch(
    client: &Client,
    id: &TopicPartition,
    offset: i64,
    end: i64,
) -> Result<Option<(i64, Batch)>, ClientError> {
    let read = read(client, id, offset..end, ONE_BATCH_BYTES, false).await?;
    Ok(read.and_then(|read| Some((read.from, split(read.records).next()?.ok()?))))
}

/// One answer for a partition.
#[derive(Clone, Debug)]
pub struct ReadBatches {
    /// The offset that was asked for, or where the partition begins.
    pub from: i64,
    /// At least one whole batch; the last one may be cut off.
    pub records: Bytes,
    /// The aborted transactions among them, if only committed records were asked for.
    pub aborted: Vec<AbortedTransaction>,
}

impl ReadBatches {
    /// The offset at which the next read begins.
    pub fn next_offset(&self) -> i64 {
        views(&self.records).map_while(Result::ok).last().map_or(self.from, |last| last.next_offset())
    }

    /// The batches that a `read_committed` consumer receives.
    pub fn into_committed(self) -> impl Iterator<Item = Batch> {
        committed(self.records, self.aborted)
    }
}

/// The batches of a fetch with `read_committed` that a consumer would get, as Kafka's `CompletedFetch` finds
/// them.
pub fn committed(records: Bytes, mut aborted: Vec<AbortedTransaction>) -> impl Iterator<Item = Batch> {
    aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
    let mut aborting = HashSet::new();
    split(records).map_while(Result::ok).filter(move |batch| {
        while let Some(begun) = aborted.pop_if(|next| next.first_offset <= batch.last_offset()) {
            aborting.insert(begun.producer_id.0);
        }
        if batch.control_kind() == Some(ControlKind::Abort) {
            aborting.remove(&batch.producer_id());
        }
        let is_aborted = batch.is_transactional() && aborting.contains(&batch.producer_id());
        !batch.is_control() && !is_aborted && batch.record_count() > 0
    })
}

/// The first batches of `offsets`, and perhaps later ones; `None`: the partition begins after them.
///
/// # Errors
/// As [`first_batch`].
pub async fn read_batches(
    client: &Client,
    id: &TopicPartition,
    offsets: Range<i64>,
    committed: bool,
) -> Result<Option<ReadBatches>, ClientError> {
    read(client, id, offsets, RANGE_BYTES_MAX, committed).await
}

fn read<'a>(
    client: &'a Client,
    id: &'a TopicPartition,
    offsets: Range<i64>,
    bytes_max: i32,
    committed: bool,
) -> BoxFuture<'a, Result<Option<ReadBatches>, ClientError>> {
    Box::pin(async move {
        let Range { start: mut offset, end } = offsets;
        let leader = To::Leader(id.topic.clone(), id.partition);
        let (mut problem, mut is_always_throttled) = (None, true);
        let mut size = FetchSize::new(bytes_max as usize, bytes_max as usize);
        for _ in 0..TRIES_MAX {
            let bytes_max = size.bytes() as i32;
            if offset >= end {
                return Ok(None);
            }
            let answer = client
                .send(
                    leader.clone(),
                    fetch_request(&[(id.clone(), offset)], bytes_max).with_isolation_level(committed.into()),
                )
                .await?;
            let throttled = Duration::from_millis(u64::try_from(answer.throttle_time_ms).unwrap_or(0));
            is_always_throttled &= !throttled.is_zero();
            size.adapt_to_quota(0, !throttled.is_zero());
            // A throttled answer has no topic at all.
            if let Some(data) = answer.responses.into_iter().flat_map(|topic| topic.partitions).next() {
                match ResponseError::try_from_code(data.error_code) {
                    Some(code) => {
                        // Retention came between. Kafka's error does not say where the log begins.
                        if code == ResponseError::OffsetOutOfRange {
                            let start = list_offset(client, id, OffsetSpec::Earliest).await?.offset;
                            if start > offset {
                                offset = start;
                                continue;
                            }
                        }
                        let subject = id.to_string();
                        problem = Some(ClientError::Kafka { api: "Fetch", subject, code, message: None });
                        client.forget_route(&leader);
                    }
                    None => {
                        let records =
                            fetched_batches(data.records.unwrap_or_default(), offset).map_err(|error| {
                                ClientError::Malformed {
                                    address: format!("the leader of {id}"),
                                    api: "Fetch",
                                    reason: error.to_string(),
                                }
                            })?;
                        if split(records.clone()).next().is_some_and(|first| first.is_ok()) {
                            return Ok(Some(ReadBatches {
                                from: offset,
                                records,
                                aborted: data.aborted_transactions.unwrap_or_default(),
                            }));
                        }
                    }
                }
            }
            client.env().sleep(throttled.clamp(TRY_AGAIN, THROTTLE_MAX)).await;
        }
        Err(problem.unwrap_or_else(|| ClientError::Kafka {
            api: "Fetch",
            subject: id.to_string(),
            // Callers take a timeout for an offset gap, of which throttled responses are no evidence.
            code: if is_always_throttled {
                ResponseError::ThrottlingQuotaExceeded
            } else {
                ResponseError::RequestTimedOut
            },
            message: Some(format!("no record from offset {offset} on, though the partition ends after it")),
        }))
    })
}

/// A consumer's long poll without a fetch session, for the partitions in the order of `offsets`. `bytes_max`
/// limits each partition and the whole response.
pub fn fetch_request(offsets: &[(TopicPartition, i64)], bytes_max: i32) -> FetchRequest {
    let topics = offsets.chunk_by(|(one, _), (next, _)| one.topic == next.topic).map(|of_topic| {
        let partitions = of_topic.iter().map(|(id, offset)| {
            FetchPartition::default()
                .with_partition(id.partition)
                .with_current_leader_epoch(-1)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(bytes_max)
        });
        FetchTopic::default()
            .with_topic(name(of_topic[0].0.topic.clone()))
            .with_partitions(partitions.collect())
    });
    FetchRequest::default()
        .with_replica_id(CONSUMER)
        .with_max_wait_ms(WAIT_MS)
        .with_min_bytes(1)
        .with_max_bytes(bytes_max)
        .with_session_epoch(-1)
        .with_topics(topics.collect())
}
