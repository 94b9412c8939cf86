//! The producers of partitions on any cluster. Where DescribeProducers is missing, the last stable offset
//! shows whether a transaction is open, and the headers of the newest batches show who writes.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};

use super::{ActiveProducer, Each, OffsetSpec, describe_producers, first_batch, list_offsets, read_batches};
use crate::batch::{Batch, split};
use crate::client::{Client, ClientError, TopicPartition};

/// How many offsets at the end of a partition are searched for producers.
const RECENT_OFFSETS: i64 = 1_000;
/// Fetches of up to 1 MB from one partition.
const FETCHES_MAX: i64 = 4;
const PARTITIONS_AT_ONCE: usize = 8;

type Producers = Each<TopicPartition, Vec<ActiveProducer>>;

/// At least the producer of the oldest open transaction of each partition.
///
/// # Errors
/// No leader responded.
pub async fn open_producers(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<Producers, ClientError> {
    described_or_logged(client, partitions, 0).await
}

/// As [`open_producers`], and at least the producers of each partition's newest batches.
///
/// # Errors
/// No leader responded.
pub async fn recent_producers(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<Producers, ClientError> {
    described_or_logged(client, partitions, RECENT_OFFSETS).await
}

/// Boxed, because the commands that await it are nested deeply.
fn described_or_logged<'a>(
    client: &'a Client,
    partitions: &'a [TopicPartition],
    recent: i64,
) -> BoxFuture<'a, Result<Producers, ClientError>> {
    Box::pin(async move {
        let mut all = match describe_producers(client, partitions).await {
            Err(error) if error.is_unsupported() => Producers::new(),
            described => described?,
        };
        all.retain(|_, described| !described.as_ref().is_err_and(ClientError::is_unsupported));
        let missing: Vec<_> = partitions.iter().filter(|id| !all.contains_key(*id)).cloned().collect();
        let mut reads = Vec::new();
        for (id, unstable) in unstable_offsets(client, &missing).await? {
            let read = async move {
                let producers = async { logged(client, &id, unstable?, recent).await }.await;
                (id, producers)
            };
            reads.push(read.boxed());
        }
        all.extend(stream::iter(reads).buffer_unordered(PARTITIONS_AT_ONCE).collect::<Vec<_>>().await);
        Ok(all)
    })
}

/// The offsets from each partition's last stable offset to its high watermark.
pub(super) async fn unstable_offsets(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<Each<TopicPartition, Range<i64>>, ClientError> {
    // In the other order, a record that arrives between the requests would look like an open transaction.
    let ends = list_offsets(client, partitions, OffsetSpec::Latest).await?;
    let stable = list_offsets(client, partitions, OffsetSpec::ReadCommittedLatest).await?;
    let each = ends.into_iter().zip(stable.into_values());
    Ok(each.map(|((id, end), stable)| (id, end.and_then(|end| Ok(stable?.offset..end.offset)))).collect())
}

async fn logged(
    client: &Client,
    id: &TopicPartition,
    unstable: Range<i64>,
    recent: i64,
) -> Result<Vec<ActiveProducer>, ClientError> {
    let (end, mut producers) = (unstable.end, BTreeMap::new());
    let mut next = (end - recent).max(0);
    for fetches_left in (0..FETCHES_MAX).rev() {
        let Some(read) = read_batches(client, id, next..end, false).await? else { break };
        for batch in split(read.records).map_while(Result::ok) {
            next = batch.next_offset();
            if batch.producer_id() >= 0 {
                note(&mut producers, &batch);
            }
        }
        // If the records are large, the remaining fetches are spent on the newest ones.
        next = next.max(end - fetches_left * (next - read.from));
    }
    if !unstable.is_empty() {
        let open = match first_batch(client, id, unstable.start, end).await? {
            Some((from, batch)) if from == unstable.start => note(&mut producers, &batch),
            // Retention has deleted the beginning of a hanging transaction.
            _ => producers.entry(UNKNOWN.producer_id).or_insert(UNKNOWN),
        };
        (open.transaction_start, open.is_transactional) = (Some(unstable.start), true);
    }
    Ok(producers.into_values().collect())
}

const UNKNOWN: ActiveProducer = ActiveProducer {
    producer_id: -1,
    producer_epoch: -1,
    last_sequence: -1,
    last_timestamp_ms: -1,
    transaction_start: None,
    is_transactional: false,
};

fn note<'a>(producers: &'a mut BTreeMap<i64, ActiveProducer>, batch: &Batch) -> &'a mut ActiveProducer {
    let producer_id = batch.producer_id();
    let producer = producers.entry(producer_id).or_insert(ActiveProducer { producer_id, ..UNKNOWN });
    producer.producer_epoch = producer.producer_epoch.max(batch.producer_epoch().into());
    producer.last_timestamp_ms = producer.last_timestamp_ms.max(batch.max_timestamp_ms());
    producer.is_transactional |= batch.is_transactional();
    if !batch.is_control() {
        producer.last_sequence = producer.last_sequence.max(batch.last_sequence());
    }
    producer
}
