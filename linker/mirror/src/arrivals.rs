//! Keeps the offsets and times of the batches that the mirror has fetched, until the measurement of freshness
//! takes them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use towpath_plans::Side;
use towpath_plans::readiness::freshness::{Span, between};
use towpath_wire::batch::{self, Batch, ControlKind, TimestampType};
use towpath_wire::client::TopicPartition;

/// For each partition. The oldest spans are dropped, and the measurement then looks their offsets up.
const SPANS_MAX: usize = 256;
/// Batches share a span if their times differ by at most this, or by a twentieth of their age.
const BLUR_MS: u64 = 20;
/// A mirror reads the records of about this many bytes in each second, and only the headers of further batches.
/// A busy producer's batches begin at arbitrary records, so their base timestamps are a sample of all records.
const READ_BYTES_PER_S: usize = 256 << 10;
const DECOMPRESSED_BYTES_MAX: usize = 8 << 20;

/// The batches of one mirror.
#[derive(Default)]
pub struct Arrivals {
    is_watched: AtomicBool,
    pending: Mutex<Pending>,
    arrived: Notify,
}

#[derive(Default)]
struct Pending {
    /// The side whose offsets these are.
    origin: Option<Side>,
    partitions: BTreeMap<TopicPartition, VecDeque<Arrival>>,
    sampler: Sampler,
}

/// Turns fetched batches into events, in the service or in a worker.
#[derive(Default)]
pub(crate) struct Sampler {
    /// The current second since the epoch, and the size of the batches whose records were read in it.
    second: i64,
    read_bytes: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ArrivalEvent {
    Records(Arrival),
    TransactionEnd {
        producer_id: i64,
        is_aborted: bool,
    },
    /// Earlier events were dropped, and may have ended transactions.
    Overflow,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    span: Span,
    /// The producer ID, while the transaction is open.
    transaction: Option<i64>,
}

/// The offsets and times in the header of a batch that consumers could read at `readable_ms`.
pub fn span_of<B: AsRef<[u8]>>(batch: &Batch<B>, readable_ms: i64) -> Span {
    let offsets = Span::empty(batch.base_offset()..batch.next_offset());
    if batch.is_control() {
        return offsets;
    }
    let last_ms = if batch.max_timestamp_ms() > 0 { batch.max_timestamp_ms() } else { readable_ms };
    let has_base = batch.base_timestamp_ms() > 0 && !batch.has_delete_horizon();
    let created_ms = if has_base { batch.base_timestamp_ms().min(last_ms) } else { last_ms };
    // With LogAppendTime, only the base timestamp can still show that the batch has waited in its producer.
    let first_ms = if batch.timestamp_type() == TimestampType::LogAppendTime { last_ms } else { created_ms };
    let records = u64::try_from(batch.record_count()).unwrap_or(0);
    Span { records, first_ms, last_ms, hidden_ms: between(created_ms, first_ms), readable_ms, ..offsets }
}

/// Like [`span_of`], but from the records. A base timestamp is the first record's and not the lowest, and
/// applications such as Kafka Streams write the timestamps of their input, in any order.
pub fn spans_of_records<B: AsRef<[u8]>>(batch: &Batch<B>, readable_ms: i64) -> Vec<Span> {
    let Some((offsets, mut times_ms)) = record_times(batch) else { return vec![span_of(batch, readable_ms)] };
    // A consumer receives the whole batch at once, so the order within it does not matter.
    times_ms.sort_unstable();
    let mut spans: Vec<Span> = Vec::new();
    let mut from = batch.base_offset();
    for (offset, at_ms) in offsets.into_iter().zip(times_ms) {
        let offsets = Span::empty(from..offset + 1);
        let span = Span { records: 1, first_ms: at_ms, last_ms: at_ms, readable_ms, ..offsets };
        from = span.to;
        if let Some(last) = spans.last_mut()
            && let Some(both) = last.join(&span, blur_ms(&span))
        {
            *last = both;
        } else {
            spans.push(span);
        }
    }
    // Compaction keeps a batch's last offset.
    if from < batch.next_offset() {
        spans.push(Span::empty(from..batch.next_offset()));
    }
    spans
}

/// The offsets and timestamps of the records; `None` if the header says as much, or if they are not valid.
fn record_times<B: AsRef<[u8]>>(batch: &Batch<B>) -> Option<(Vec<i64>, Vec<i64>)> {
    if batch.record_count() < 2 || batch.timestamp_type() == TimestampType::LogAppendTime {
        return None;
    }
    let bytes: &[u8] = batch.bytes().as_ref();
    let copy: Batch = Batch::new(bytes.to_vec().into()).ok()?;
    let opened = copy.open(DECOMPRESSED_BYTES_MAX).ok()?;
    let (mut offsets, mut times_ms) = (Vec::new(), Vec::new());
    let mut left = batch.base_offset()..batch.next_offset();
    for record in opened.records() {
        let record = record.ok()?;
        if record.timestamp_ms <= 0 || !left.contains(&record.offset) {
            return None;
        }
        left.start = record.offset + 1;
        offsets.push(record.offset);
        times_ms.push(record.timestamp_ms);
    }
    Some((offsets, times_ms))
}

fn blur_ms(span: &Span) -> u64 {
    (between(span.last_ms, span.readable_ms) / 20).max(BLUR_MS)
}

impl Sampler {
    /// The events of a fetch at the offset `from`, without those that a partition's queue would drop.
    pub fn summarize(&mut self, mut from: i64, records: &[u8], now_ms: i64) -> Vec<ArrivalEvent> {
        if self.second != now_ms / 1_000 {
            *self = Sampler { second: now_ms / 1_000, read_bytes: 0 };
        }
        let mut events = Vec::new();
        let add = |events: &mut Vec<ArrivalEvent>, new: Arrival| {
            if let Some(ArrivalEvent::Records(last)) = events.last_mut()
                && last.extend(&new)
            {
                return;
            }
            events.push(ArrivalEvent::Records(new));
        };
        for batch in batch::views(records).map_while(Result::ok) {
            if from < batch.base_offset() {
                add(&mut events, Arrival { span: Span::empty(from..batch.base_offset()), transaction: None });
            }
            from = batch.next_offset();
            let mut transaction = batch.is_transactional().then(|| batch.producer_id());
            if batch.is_control()
                && let Some(producer_id) = transaction.take()
            {
                let is_aborted = batch.control_kind() == Some(ControlKind::Abort);
                events.push(ArrivalEvent::TransactionEnd { producer_id, is_aborted });
            }
            if self.read_bytes < READ_BYTES_PER_S {
                self.read_bytes += batch.size_bytes();
                for span in spans_of_records(&batch, now_ms) {
                    add(&mut events, Arrival { span, transaction });
                }
            } else {
                add(&mut events, Arrival { span: span_of(&batch, now_ms), transaction });
            }
        }
        // At least every second event has a span.
        let surplus = events.len().saturating_sub(2 * SPANS_MAX);
        if surplus > 0 {
            events.splice(..surplus, [ArrivalEvent::Overflow]);
        }
        events
    }
}

impl Arrivals {
    /// Takes in the batches of a fetch from `origin` at the offset `from`.
    pub(crate) fn record(&self, origin: Side, id: &TopicPartition, from: i64, records: &[u8], now_ms: i64) {
        if !records.is_empty() && self.is_watched.load(Ordering::Relaxed) {
            let events = self.pending.lock().sampler.summarize(from, records, now_ms);
            self.record_events(origin, id, events, now_ms);
        }
    }

    pub(crate) fn record_events(
        &self,
        origin: Side,
        id: &TopicPartition,
        events: Vec<ArrivalEvent>,
        now_ms: i64,
    ) {
        if events.is_empty() || !self.is_watched.load(Ordering::Relaxed) {
            return;
        }
        let mut pending = self.pending.lock();
        if pending.origin.replace(origin) != Some(origin) {
            pending.partitions.clear();
        }
        let queue = pending.partitions.entry(id.clone()).or_default();
        for event in events {
            match event {
                ArrivalEvent::Records(arrival) => push(queue, arrival),
                ArrivalEvent::TransactionEnd { producer_id, is_aborted } => {
                    end_transaction(queue, producer_id, is_aborted, now_ms);
                }
                ArrivalEvent::Overflow => queue.clear(),
            }
        }
        self.arrived.notify_one();
    }

    /// Returns the spans that a `read_committed` consumer can read on `origin`. Nothing is kept before the first
    /// call.
    pub fn take(&self, origin: Side) -> Vec<(TopicPartition, Vec<Span>)> {
        self.is_watched.store(true, Ordering::Relaxed);
        let mut pending = self.pending.lock();
        let mut taken = Vec::new();
        if pending.origin == Some(origin) {
            pending.partitions.retain(|id, queue| {
                let stable = queue.iter().take_while(|arrival| arrival.transaction.is_none()).count();
                if stable > 0 {
                    taken.push((
                        id.clone(),
                        Vec::from_iter(queue.drain(..stable).map(|arrival| arrival.span)),
                    ));
                }
                !queue.is_empty()
            });
        }
        taken
    }

    /// Whether spans of `origin` wait for the end of a transaction.
    pub fn has_open_transaction(&self, origin: Side) -> bool {
        let pending = self.pending.lock();
        pending.origin == Some(origin)
            && pending.partitions.values().flatten().any(|arrival| arrival.transaction.is_some())
    }

    /// Resolves if a batch has arrived since this last resolved.
    pub async fn arrived(&self) {
        self.arrived.notified().await;
    }
}

impl Arrival {
    /// Includes the next arrival if one span can describe both.
    fn extend(&mut self, new: &Arrival) -> bool {
        if self.transaction == new.transaction
            && (self.span.records > 0) == (new.span.records > 0)
            && let Some(both) = self.span.join(&new.span, blur_ms(&new.span))
        {
            self.span = both;
            return true;
        }
        false
    }
}

fn push(queue: &mut VecDeque<Arrival>, new: Arrival) {
    if queue.back_mut().is_some_and(|last| last.extend(&new)) {
        return;
    }
    if queue.len() == SPANS_MAX {
        queue.pop_front();
    }
    queue.push_back(new);
}

/// The transaction has also hidden the later records of other producers.
fn end_transaction(queue: &mut VecDeque<Arrival>, producer: i64, is_aborted: bool, now_ms: i64) {
    for arrival in queue.iter_mut().skip_while(|arrival| arrival.transaction != Some(producer)) {
        arrival.span.readable_ms = now_ms;
        if arrival.transaction == Some(producer) {
            arrival.transaction = None;
            if is_aborted {
                arrival.span.records = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::{BatchBuilder, Codec};

    use super::*;

    fn batch(mut builder: BatchBuilder, at_ms: i64) -> Vec<u8> {
        builder.append(at_ms, None, Some(b"value"), &[]);
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn each_record_of_a_batch_counts_with_its_own_timestamp() {
        for times_ms in [[9_000, 1_000, 9_000, 9_000], [1_000, 9_000, 9_000, 9_000]] {
            let (arrivals, id) = (Arrivals::default(), TopicPartition::new("views", 0));
            assert!(arrivals.take(Side::Source).is_empty());
            let mut builder = BatchBuilder::new(0).codec(Codec::Gzip);
            for at_ms in times_ms {
                builder.append(at_ms, None, Some(b"value"), &[]);
            }
            arrivals.record(Side::Source, &id, 0, &builder.build().unwrap(), 9_010);
            let (_, spans) = arrivals.take(Side::Source).remove(0);
            let seen = spans.iter().map(|span| (span.to, span.records, span.first_ms, span.last_ms));
            assert_eq!(Vec::from_iter(seen), [(1, 1, 1_000, 1_000), (4, 3, 9_000, 9_000)]);
        }
    }

    #[test]
    fn an_open_transaction_hides_later_records_and_aborted_ones_do_not_count() {
        let (arrivals, id) = (Arrivals::default(), TopicPartition::new("views", 0));
        assert!(arrivals.take(Side::Source).is_empty());
        let open = batch(BatchBuilder::new(2).producer(7, 0, 0).transactional(), 1_000);
        arrivals.record(Side::Source, &id, 2, &[open, batch(BatchBuilder::new(3), 1_000)].concat(), 1_010);
        assert!(arrivals.take(Side::Source).is_empty());
        assert!(arrivals.has_open_transaction(Side::Source));
        let abort = BatchBuilder::end_transaction(4, ControlKind::Abort, 7, 0, 0, 5_000).build().unwrap();
        arrivals.record(Side::Source, &id, 4, &abort, 5_000);
        assert!(!arrivals.has_open_transaction(Side::Source));
        let (_, spans) = arrivals.take(Side::Source).remove(0);
        let seen = Vec::from_iter(spans.iter().map(|span| (span.from, span.records)));
        assert_eq!((seen, spans[1].readable_ms), (vec![(2, 0), (3, 1), (4, 0)], 5_000));
    }
}
