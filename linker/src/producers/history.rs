//! Samples a topic on the source for its quiet period: when it was written, and by which producers.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use towpath_plans::gates::{
    ATTRIBUTED_MS, DIRECT_WRITES_MS, ProducerSpan, Sequences, WriteHistory, is_attributed,
};
use towpath_wire::batch::split;
use towpath_wire::client::admin::{ActiveProducer, OffsetSpec, list_offsets, read_batches, recent_producers};
use towpath_wire::client::{Client, ClientError, TopicPartition};
use towpath_wire::private::is_forwarded_by;

use super::route::Ends;
use crate::link::Link;

/// The history is sampled at ages from this one on. Each is a fifth greater than the one before.
const FIRST_SAMPLE_AGE_MS: i64 = 5_000;
/// Each partition takes up to two fetches of 1 MiB.
const PARTITIONS_AT_ONCE: usize = 8;

/// A producer's first batch in one fetch.
struct FirstBatch {
    offset: i64,
    sequence: i64,
    timestamp_ms: i64,
}

/// By producer ID.
type FirstBatches = BTreeMap<i64, FirstBatch>;

/// What both ends of a partition's last day show about its producers.
struct LastDay<'a> {
    id: &'a TopicPartition,
    offsets: Range<i64>,
    at_start: FirstBatches,
    at_end: FirstBatches,
}

/// The history of one topic's records before `ends`, which the source had at `last_ms`.
pub(super) async fn history(link: &Link, ends: &Ends, last_ms: i64) -> Result<WriteHistory, ClientError> {
    let source = &link.source.client;
    let ids = Vec::from_iter(ends.keys().cloned());
    let mut history = sample_times(source, ends, last_ms).await?;
    history.sampled_ms = link.env.now_ms();
    let log_starts = listed_offsets(source, &ids, OffsetSpec::Earliest).await?;
    history.has_deleted_records = log_starts.values().any(|start| *start > 0);
    let mut by_partition: BTreeMap<TopicPartition, Vec<ActiveProducer>> = BTreeMap::new();
    let mut spans: BTreeMap<i64, ProducerSpan> = BTreeMap::new();
    for (id, listed) in recent_producers(source, &ids).await? {
        let producers = listed?;
        for producer in producers.iter().filter(|one| !is_forwarded_by(one.producer_id, &link.target.id)) {
            let written_ms = producer.last_timestamp_ms;
            let span = spans
                .entry(producer.producer_id)
                .or_insert(ProducerSpan { first_ms: written_ms, last_ms: written_ms });
            span.first_ms = span.first_ms.min(written_ms);
            span.last_ms = span.last_ms.max(written_ms);
        }
        by_partition.insert(id, producers);
    }
    // A producer that has written since then is still active, or is a forwarded transactional producer.
    spans.retain(|_, span| span.last_ms <= last_ms);
    history.producers = spans.values().copied().collect();
    // The longest silence already gives the longest period if the records have no timestamps.
    if history.is_young(last_ms) || history.silence_ms >= DIRECT_WRITES_MS {
        return Ok(history);
    }

    let since_ms = (last_ms - ATTRIBUTED_MS).max(0);
    let starts = listed_offsets(source, &ids, OffsetSpec::At(since_ms)).await?;
    let log_ends = listed_offsets(source, &ids, OffsetSpec::Latest).await?;
    for chunk in ids.chunks(PARTITIONS_AT_ONCE) {
        let mut reads = Vec::new();
        for id in chunk {
            if (0..ends[id]).contains(&starts[id]) {
                reads.push(read_last_day(source, id, starts[id]..ends[id], log_ends[id]));
            }
        }
        for LastDay { id, offsets, at_start, at_end } in try_join_all(reads).await? {
            for (producer_id, first) in &at_start {
                if let Some(span) = spans.get_mut(producer_id) {
                    span.first_ms = span.first_ms.min(first.timestamp_ms);
                }
            }
            // A forwarded producer that has only written since the second fetch has no record in the range.
            let is_recently_forwarded = |producer: &ActiveProducer| {
                let has_ended = (since_ms..=last_ms).contains(&producer.last_timestamp_ms);
                is_forwarded_by(producer.producer_id, &link.target.id)
                    && (has_ended || at_end.contains_key(&producer.producer_id))
            };
            let counted = sequences(&by_partition[id], &at_start, &at_end, is_recently_forwarded);
            history.has_unattributed |= !is_attributed(offsets.end - offsets.start, &counted);
        }
        if history.has_unattributed {
            break;
        }
    }
    history.producers = spans.into_values().collect();
    Ok(history)
}

async fn listed_offsets(
    source: &Client,
    ids: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<Ends, ClientError> {
    let mut offsets = Ends::new();
    for (id, listed) in list_offsets(source, ids, spec).await? {
        offsets.insert(id, listed?.offset);
    }
    Ok(offsets)
}

async fn read_last_day<'a>(
    source: &Client,
    id: &'a TopicPartition,
    offsets: Range<i64>,
    log_end: i64,
) -> Result<LastDay<'a>, ClientError> {
    let at_start = first_batches(source, id, offsets.clone()).await?;
    let at_end = first_batches(source, id, offsets.end..log_end).await?;
    // The record that the search has found can be in the middle of its batch.
    let start = at_start.values().map(|first| first.offset).fold(offsets.start, i64::min);
    Ok(LastDay { id, offsets: start..offsets.end, at_start, at_end })
}

/// The sequence numbers of the producers that the first fetch has found, and of the forwarded producers, whose
/// IDs are new. Any other producer may be a job.
fn sequences(
    producers: &[ActiveProducer],
    at_start: &FirstBatches,
    at_end: &FirstBatches,
    is_recently_forwarded: impl Fn(&ActiveProducer) -> bool,
) -> Vec<Sequences> {
    let mut all = Vec::new();
    for producer in producers {
        let next = at_end.get(&producer.producer_id).map(|batch| batch.sequence);
        let first = match at_start.get(&producer.producer_id) {
            Some(batch) => batch.sequence,
            None if is_recently_forwarded(producer) => 0,
            None => continue,
        };
        all.push(Sequences { first, next: next.unwrap_or(i64::from(producer.last_sequence) + 1) });
    }
    all
}

/// Reads the beginning of `offsets`, with one fetch.
async fn first_batches(
    source: &Client,
    id: &TopicPartition,
    offsets: Range<i64>,
) -> Result<FirstBatches, ClientError> {
    let mut firsts = FirstBatches::new();
    let Some(read) = read_batches(source, id, offsets, false).await? else { return Ok(firsts) };
    for batch in split(read.records).map_while(Result::ok).filter(|batch| !batch.is_control()) {
        firsts.entry(batch.producer_id()).or_insert(FirstBatch {
            offset: batch.base_offset(),
            sequence: i64::from(batch.base_sequence()),
            timestamp_ms: batch.max_timestamp_ms(),
        });
    }
    Ok(firsts)
}

/// Samples the records before `ends` by their timestamps.
async fn sample_times(source: &Client, ends: &Ends, last_ms: i64) -> Result<WriteHistory, ClientError> {
    let ids = Vec::from_iter(ends.keys().cloned());
    let mut history = WriteHistory { first_ms: last_ms, ..WriteHistory::default() };
    // The time before a record is a silence only once an earlier record is found; otherwise the topic begins
    // there.
    let (mut age_ms, mut before_first_ms) = (FIRST_SAMPLE_AGE_MS, 0);
    loop {
        // The last sample finds the oldest record, however long ago a rare producer has written it.
        // `last_ms` is 0 for the records that an earlier link wrote back, and Kafka rejects a negative time.
        let at_ms = if age_ms > 2 * DIRECT_WRITES_MS { 0 } else { (last_ms - age_ms).max(0) };
        let mut next_ms = i64::MAX;
        for (id, listed) in list_offsets(source, &ids, OffsetSpec::At(at_ms)).await? {
            match listed {
                Ok(listed) if (0..ends[&id]).contains(&listed.offset) => {
                    next_ms = next_ms.min(listed.timestamp_ms.min(last_ms))
                }
                Ok(_) => {}
                Err(error) if error.code() == Some(ResponseError::UnsupportedForMessageFormat) => {
                    history.silence_ms = DIRECT_WRITES_MS
                }
                Err(error) => return Err(error),
            }
        }
        if next_ms <= last_ms {
            if next_ms < history.first_ms {
                (history.first_ms, history.silence_ms) = (next_ms, history.silence_ms.max(before_first_ms));
            }
            (history.latest_ms, before_first_ms) = (history.latest_ms.max(next_ms), next_ms - at_ms);
        }
        if at_ms == 0 {
            break;
        }
        age_ms += age_ms / 5;
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_a_producer_that_started_within_the_day_are_not_attributed() {
        let producer = |producer_id, last_sequence| ActiveProducer {
            producer_id,
            producer_epoch: 0,
            last_sequence,
            last_timestamp_ms: 0,
            transaction_start: None,
            is_transactional: false,
        };
        let batch = |sequence| FirstBatch { offset: 0, sequence, timestamp_ms: 0 };
        let busy = producer(1, 999);
        let job = producer(2, 49);
        let forwarded = producer(3, 7);
        let counted = sequences(
            &[busy, job, forwarded],
            &FirstBatches::from([(1, batch(100))]),
            &FirstBatches::from([(1, batch(900))]),
            |producer| *producer == forwarded,
        );
        assert_eq!(counted, [Sequences { first: 100, next: 900 }, Sequences { first: 0, next: 8 }]);
    }
}
