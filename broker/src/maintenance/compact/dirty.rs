//! Which partitions have something to compact, and how urgent it is (Kafka's `LogCleanerManager`, KIP-58,
//! KIP-354).

use std::sync::Arc;

use towpath_wire::batch::{TimestampType, views};

use crate::metadata::config::TopicSettings;
use crate::metadata::{PartitionSegments, SegmentRange, Span};
use crate::partition::Partition;
use crate::storage::{PageInfo, SegmentError, SegmentStore};

/// A partition of a compacted topic.
pub(super) struct Candidate {
    pub partition: Arc<Partition>,
    /// Where the part begins that no pass has compacted yet.
    pub first_dirty: i64,
    /// Only batches that end below this may be compacted.
    pub bound: i64,
    /// Bytes that wait for compaction, of those that a pass would read.
    pub dirty_bytes: u64,
    pub clean_bytes: u64,
    /// A record waits for longer than `max.compaction.lag.ms`.
    pub is_overdue: bool,
    /// Enough waits.
    pub is_due: bool,
}

impl Candidate {
    /// Share of bytes that wait, of all that a pass would read.
    pub fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.dirty_bytes + self.clean_bytes).max(1) as f64
    }
}

/// What a pass over this partition would do; `None` if its topic is not compacted here, or nothing may be
/// compacted now.
///
/// Records that a link has not written back yet are not compacted, and overwrite nothing: the source must get
/// every record to assign the same offsets.
pub(super) async fn candidate(
    partition: &Arc<Partition>,
    dirty_bytes_min: u64,
) -> Result<Option<Candidate>, SegmentError> {
    let Some(view) = partition.view() else { return Ok(None) };
    if !view.settings.cleanup.compact {
        return Ok(None);
    }
    let settings = &view.settings;
    let now_ms = partition.shared.env.now_ms();
    let (topic_id, index) = (partition.name.topic_id, partition.name.index);
    let image = partition.shared.metadata.image();
    let (Some(held), Some(segments)) = (image.partition(topic_id, index), image.segments(topic_id, index))
    else {
        return Ok(None);
    };
    let (log_start, uploaded) = {
        let state = partition.state.lock();
        let offsets = state.offsets();
        (offsets.log_start, state.uploaded_end.min(offsets.high_watermark).min(offsets.last_stable))
    };
    let first_dirty = held.compacted_to.max(log_start);
    let store = &partition.shared.segments;
    let mut bound = uploaded;
    if settings.compaction_lag_min_ms > 0 {
        let youngest_ms = now_ms.saturating_sub(settings.compaction_lag_min_ms);
        // The index can overstate the age of unvalidated records, so they count as written at the upgrade.
        if image.unvalidated_until_ms().is_some_and(|until_ms| until_ms > youngest_ms) {
            return Ok(None);
        }
        bound = bound.min(first_too_young(store, segments, first_dirty, youngest_ms).await?);
    }
    if view.topic.is_written_back() {
        bound = bound.min(*partition.written_back.borrow());
    }
    if first_dirty >= bound {
        return Ok(None);
    }
    let (mut clean_bytes, mut dirty_bytes) = (0, 0);
    for span in segments.spans_from(log_start) {
        let (clean, dirty) =
            or_if_damaged(split(store, span, first_dirty, bound).await, (0, span.totals().bytes))?;
        clean_bytes += clean;
        dirty_bytes += dirty;
    }
    let mut found = Candidate {
        partition: partition.clone(),
        first_dirty,
        bound,
        dirty_bytes,
        clean_bytes,
        is_overdue: false,
        is_due: false,
    };
    if dirty_bytes > 0 {
        let oldest = or_if_damaged(store.ranges_from(segments, first_dirty, 1).await, Vec::new())?;
        let Some(oldest) = oldest.first() else { return Ok(Some(Candidate { is_due: true, ..found })) };
        let waited_ms = now_ms - dirty_since_ms(partition, held.compacted_to, now_ms);
        found.is_overdue = waited_ms > settings.compaction_lag_max_ms
            || or_if_damaged(is_overdue(partition, oldest, first_dirty, settings, now_ms).await, true)?;
        let is_worth_it = dirty_bytes >= dirty_bytes_min.min(settings.segment_bytes)
            || waited_ms >= settings.segment_ms
            || (0..=now_ms.saturating_sub(settings.segment_ms)).contains(&oldest.max_timestamp_ms);
        found.is_due = found.is_overdue || is_worth_it && found.dirty_ratio() > settings.dirty_ratio_min;
    }
    Ok(Some(found))
}

/// A pass continues around damage, so an estimate is enough.
fn or_if_damaged<T>(result: Result<T, SegmentError>, estimate: T) -> Result<T, SegmentError> {
    result.or_else(|error| if error.is_damage() { Ok(estimate) } else { Err(error) })
}

/// When this broker first found records to compact after `compacted_to`. By their own timestamps, records that
/// are dated ahead would postpone the compaction.
fn dirty_since_ms(partition: &Partition, compacted_to: i64, now_ms: i64) -> i64 {
    let mut state = partition.state.lock();
    state.dirty_since.take_if(|(offset, _)| *offset != compacted_to);
    let (_, since_ms) = state.dirty_since.get_or_insert((compacted_to, now_ms));
    *since_ms
}

/// Where the first dirty range begins that has a timestamp after `youngest_ms`.
async fn first_too_young(
    store: &SegmentStore,
    segments: &PartitionSegments,
    first_dirty: i64,
    youngest_ms: i64,
) -> Result<i64, SegmentError> {
    for span in segments.spans_from(first_dirty) {
        if span.max_timestamp_ms() <= youngest_ms {
            continue;
        }
        let ranges = match store.ranges_of(span).await {
            Err(error) if error.is_damage() => return Ok(span.base_offset()),
            ranges => ranges?,
        };
        for range in ranges {
            if range.last_offset >= first_dirty && range.max_timestamp_ms > youngest_ms {
                return Ok(range.base_offset);
            }
        }
    }
    Ok(i64::MAX)
}

/// Bytes of a span before and after the boundary, up to the bound. Reads an index only if one of them lies
/// within the span.
async fn split(
    store: &SegmentStore,
    span: Span<'_>,
    first_dirty: i64,
    bound: i64,
) -> Result<(u64, u64), SegmentError> {
    if let Some(whole) = on_one_side(span, first_dirty, bound) {
        return Ok(whole);
    }
    let (mut clean_bytes, mut dirty_bytes) = (0, 0);
    for range in store.ranges_of(span).await? {
        if let Some((clean, dirty)) = on_one_side(Span::Range(&range), first_dirty, bound) {
            clean_bytes += clean;
            dirty_bytes += dirty;
            continue;
        }
        let pages = store.pages(&range).await?;
        let (clean, rest) = pages.split_at(pages.partition_point(|page| page.last_offset < first_dirty));
        let dirty = &rest[..rest.partition_point(|page| page.base_offset < bound)];
        let bytes = |pages: &[PageInfo]| pages.iter().map(|page| u64::from(page.length)).sum::<u64>();
        clean_bytes += bytes(clean);
        dirty_bytes += bytes(dirty);
    }
    Ok((clean_bytes, dirty_bytes))
}

/// As [`split`], for a span that contains neither the boundary nor the bound.
fn on_one_side(span: Span<'_>, first_dirty: i64, bound: i64) -> Option<(u64, u64)> {
    if span.last_offset() < first_dirty {
        Some((span.totals().bytes, 0))
    } else if span.base_offset() >= first_dirty && span.last_offset() < bound {
        Some((0, span.totals().bytes))
    } else if span.base_offset() >= bound {
        Some((0, 0))
    } else {
        None
    }
}

/// Whether the first record that waits has waited for too long (KIP-354).
async fn is_overdue(
    partition: &Partition,
    range: &SegmentRange,
    first_dirty: i64,
    settings: &TopicSettings,
    now_ms: i64,
) -> Result<bool, SegmentError> {
    let lag_ms = settings.compaction_lag_max_ms.max(settings.compaction_lag_min_ms);
    let Some(oldest_ms) = now_ms.checked_sub(lag_ms).filter(|oldest_ms| *oldest_ms > 0) else {
        return Ok(false);
    };
    if (0..oldest_ms).contains(&range.max_timestamp_ms) {
        return Ok(true);
    }
    let segments = &partition.shared.segments;
    let pages = segments.pages(range).await?;
    let first = pages.partition_point(|page| page.last_offset < first_dirty);
    if first == pages.len() {
        return Ok(false);
    }
    let page = segments.page(range, &pages, first).await?;
    let mut batches = views(&page).map_while(Result::ok);
    let first = batches.find(|batch| batch.last_offset() >= first_dirty && batch.record_count() > 0);
    Ok(first.is_some_and(|batch| {
        let is_base = batch.timestamp_type() == TimestampType::CreateTime && !batch.has_delete_horizon();
        let first_ms = if is_base { batch.base_timestamp_ms() } else { batch.max_timestamp_ms() };
        (0..oldest_ms).contains(&first_ms)
    }))
}
