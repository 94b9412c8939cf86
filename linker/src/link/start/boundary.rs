//! Moves a start back until it splits neither a batch nor a transaction.
//!
//! Kafka has no index of committed transactions, so the search reads the log backwards. A producer has no
//! open transaction at an offset if its last batch before that offset is a marker.

use std::collections::BTreeSet;
use std::ops::Range;

use towpath_wire::batch::{Batch, split};
use towpath_wire::client::admin::read_batches;
use towpath_wire::client::{Client, ClientError, TopicPartition};

/// The offsets of the first read. Each later read covers twice as many.
const FIRST_WINDOW: i64 = 256;
/// The limit for each partition.
const SEARCHED_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
struct Search {
    start: i64,
    /// The producers of the transactional batches that were read.
    seen: BTreeSet<i64>,
    /// The producers whose last batch before `start` is a marker.
    closed: BTreeSet<i64>,
    /// The producers whose very first batch was read. Flink, for example, uses a new producer for each
    /// checkpoint.
    fully_read: BTreeSet<i64>,
}

impl Search {
    fn note_producer(&mut self, batch: &Batch) {
        self.seen.insert(batch.producer_id());
        if !batch.is_control() && batch.producer_epoch() == 0 && batch.base_sequence() == 0 {
            self.fully_read.insert(batch.producer_id());
        }
    }

    /// Whether none of these producers can have a transaction open at `start`.
    fn is_boundary_for(&self, producers: &BTreeSet<i64>) -> bool {
        producers.iter().all(|id| self.closed.contains(id) || self.fully_read.contains(id))
    }

    /// Takes the batches before the start in descending order.
    fn step_back(&mut self, batch: &Batch) {
        if !batch.is_transactional() {
            return;
        }
        self.note_producer(batch);
        if batch.is_control() {
            self.closed.insert(batch.producer_id());
            // A group that has consumed a whole transaction often commits the offset of its marker.
            if batch.next_offset() == self.start {
                self.start = batch.base_offset();
            }
        } else if !self.closed.contains(&batch.producer_id()) {
            self.start = batch.base_offset();
            self.closed.clear();
        }
    }
}

/// The boundary at or before `wanted`; `None` if the search finds none within its limit. `log` ends at the
/// last stable offset, and `producers` are the transactional producers that the leader remembers.
pub(super) async fn at_or_before(
    client: &Client,
    id: &TopicPartition,
    log: &Range<i64>,
    wanted: i64,
    producers: &BTreeSet<i64>,
) -> Result<Option<i64>, ClientError> {
    let mut search = Search { start: wanted, ..Search::default() };
    if let Some(read) = read_batches(client, id, wanted..log.end, false).await? {
        for batch in split(read.records).map_while(Result::ok) {
            search.start = search.start.min(batch.base_offset());
            if batch.is_transactional() && !batch.is_control() {
                search.note_producer(&batch);
            }
        }
    }
    let mut end = search.start;
    let mut width = FIRST_WINDOW;
    let mut searched_bytes = 0;
    while end > log.start {
        let from = (end - width).max(log.start);
        let mut next = from;
        let mut batches = Vec::new();
        while let Some(read) = read_batches(client, id, next..end, false).await? {
            searched_bytes += read.records.len();
            if searched_bytes > SEARCHED_BYTES_MAX {
                // The leader also remembers producers that began long after the start, or that stopped long
                // before it.
                return Ok(search.is_boundary_for(&search.seen).then_some(search.start));
            }
            next = read.next_offset();
            batches
                .extend(split(read.records).map_while(Result::ok).filter(|batch| batch.base_offset() < end));
        }
        batches.iter().rev().for_each(|batch| search.step_back(batch));
        if search.is_boundary_for(&search.seen) && search.is_boundary_for(producers) {
            break;
        }
        end = batches.first().map_or(from, |first| first.base_offset().min(from));
        width = width.saturating_mul(2);
    }
    // Transactions that always overlap leave no boundary inside the log.
    if search.start <= log.start && search.seen.len() > 1 {
        return Ok(None);
    }
    Ok(Some(search.start))
}
