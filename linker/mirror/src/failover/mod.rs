//! The offset maps at a failover, and the mirror after it.
//!
//! At the failover, each map is extended to the partition's boundary, with only the target's log. When the source
//! returns, its records after the boundary are unmapped, and are therefore direct writes. They are the tail, which
//! only a command copies.

mod lost_offsets;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use towpath_linker_base::error::Side;
use towpath_plans::failover::{Boundary, Failover, Tail};
use towpath_wire::batch::views;
use towpath_wire::client::admin::read_batches;
use towpath_wire::client::{Client, ClientError, TopicPartition};

pub use self::lost_offsets::{BoundaryCheck, read_last_record};
use crate::Mirror;
use crate::maps::{Author, SharedOffsetMapping};
use crate::strays::jobs::LogReader;
use crate::write::tail::tail_batches;

#[derive(Default)]
pub(crate) struct FailoverState {
    is_suspended: AtomicBool,
    /// A partition has no tail until the source has returned.
    tails: RwLock<BTreeMap<TopicPartition, Option<Tail>>>,
}

pub fn partition_of(boundary: &Boundary) -> TopicPartition {
    TopicPartition::new(boundary.topic.as_str(), boundary.partition)
}

/// Extends a map to the end offset of a Kafka target, whose last batches the saved map may lack.
///
/// # Errors
/// The target does not respond.
pub async fn map_last_batches(
    target: &Client,
    id: &TopicPartition,
    mapping: &SharedOffsetMapping,
    end: i64,
) -> Result<(), ClientError> {
    let from = mapping.lock().end().target;
    if mapping.lock().lost(Side::Target).is_some() || from == end {
        return Ok(());
    }
    if end < from {
        mapping.lock().set_lost(Side::Target, Some(end..from));
        return Ok(());
    }
    let author = mapping.lock().author(Side::Target).unwrap_or(Author::NEVER_USED);
    let mut batches = tail_batches(&LogReader::of(target, id), from..end, author).await?;
    // A producer that already writes to the target has extended the log since `end` was listed.
    batches.retain(|batch| batch.offsets.start < end);
    let mut mapping = mapping.lock();
    if mapping.alignment().is_none() {
        batches.iter_mut().for_each(|batch| batch.is_padding = false);
    }
    // Only the source could identify a probe. Here it counts as a removed record, and is copied again with the tail.
    if let Err(offset) = mapping.reconcile_tail(Side::Target, &batches, end) {
        mapping.set_lost(Side::Target, Some(offset..end));
    }
    Ok(())
}

/// Extends a map to a boundary on the bundled broker. That broker has aborted the transactions that were open at the
/// boundary, but the source may have committed them, so their batches belong to the tail.
///
/// # Errors
/// The target does not respond.
pub async fn map_to_boundary(
    target: &Client,
    boundary: &Boundary,
    mapping: &SharedOffsetMapping,
) -> Result<(), ClientError> {
    let end = boundary.target_offset;
    let from = boundary.stable_offset.max(mapping.lock().end().target);
    let interrupted = open_transactions(target, &partition_of(boundary), from..end).await?;
    let mut mapping = mapping.lock();
    for offsets in interrupted {
        mapping.identical_through(offsets.start);
        mapping.keep_only_on_source(offsets);
    }
    mapping.identical_through(end);
    Ok(())
}

/// The batches within `offsets` whose transactions have no marker there, in order.
async fn open_transactions(
    client: &Client,
    id: &TopicPartition,
    mut offsets: Range<i64>,
) -> Result<Vec<Range<i64>>, ClientError> {
    let mut by_producer: BTreeMap<i64, Vec<Range<i64>>> = BTreeMap::new();
    while let Some(read) = read_batches(client, id, offsets.clone(), false).await? {
        offsets.start = read.next_offset();
        for batch in
            views(&read.records).map_while(Result::ok).take_while(|it| it.base_offset() < offsets.end)
        {
            if batch.is_control() {
                by_producer.remove(&batch.producer_id());
            } else if batch.is_transactional() {
                by_producer
                    .entry(batch.producer_id())
                    .or_default()
                    .push(batch.base_offset()..batch.next_offset());
            }
        }
    }
    let mut open = Vec::from_iter(by_producer.into_values().flatten());
    open.sort_by_key(|offsets| offsets.start);
    Ok(open)
}

impl Mirror {
    /// Starts no further fetcher, not even in [`Mirror::resume`].
    pub fn suspend(&self) {
        self.failover.is_suspended.store(true, Ordering::SeqCst);
    }

    pub fn is_suspended(&self) -> bool {
        self.failover.is_suspended.load(Ordering::SeqCst)
    }

    /// Takes the tails from the journal's record. The write-back waits until the source's groups are held, because
    /// they would consume its records a second time.
    pub fn follow_failover(self: &Arc<Self>, failover: Option<&Failover>) {
        let boundaries = failover.iter().flat_map(|failover| &failover.boundaries);
        *self.failover.tails.write() = boundaries.map(|it| (partition_of(it), it.tail.clone())).collect();
        if failover.is_some_and(|failover| failover.returned_ms.is_none()) {
            self.suspend();
        } else if self.failover.is_suspended.swap(false, Ordering::SeqCst) {
            self.start_fetchers();
        }
    }

    /// Whether a direct write at this offset belongs to the tail of a failover.
    pub fn is_in_tail(&self, id: &TopicPartition, side: Side, offset: i64) -> bool {
        let includes = |tail: &Option<Tail>| tail.as_ref().is_none_or(|tail| offset < tail.end);
        side == Side::Source && self.failover.tails.read().get(id).is_some_and(includes)
    }

    /// The end of a tail that an application has computed again, so that no group lacks its records.
    pub fn recomputed_tail_end(&self, id: &TopicPartition) -> Option<i64> {
        let tails = self.failover.tails.read();
        let tail = tails.get(id)?.as_ref()?;
        tail.recomputed_by.is_some().then_some(tail.end)
    }

    /// The number of copied direct writes that the source has from `offset` on.
    pub fn copied_after(&self, id: &TopicPartition, offset: i64) -> u64 {
        let Some(mapping) = self.maps.get(id) else { return 0 };
        let mapping = mapping.lock();
        let copied =
            mapping.crossings().iter().filter(|it| it.side == Side::Source && it.offsets.source.end > offset);
        copied.map(|crossing| crossing.records).sum()
    }

    /// Whether the source has deleted uncopied direct writes from `offset` on, even if that is acknowledged.
    pub fn has_deleted_after(&self, id: &TopicPartition, offset: i64) -> bool {
        self.maps.get(id).is_some_and(|mapping| mapping.lock().deleted_to(Side::Source) > Some(offset))
    }

    pub(crate) fn has_failed_over(&self, id: &TopicPartition) -> bool {
        self.failover.tails.read().contains_key(id)
    }

    /// The first offset that the source had lost when it returned after a failover.
    pub fn lost_at_return(&self, id: &TopicPartition) -> Option<i64> {
        let is_uncounted = self.failover.tails.read().get(id)?.as_ref().is_some_and(|tail| !tail.is_counted);
        let lost = self.maps.get(id)?.lock().lost(Side::Source)?;
        is_uncounted.then_some(lost.start)
    }
}
