//! The mirror does not report the times of all records: it misses a backlog from before the start, and every record
//! while it is paused or behind, or after completion. This module lists the partitions' end offsets to find such
//! gaps, and fetches or estimates the times of their records.

use std::cmp::Reverse;
use std::ops::Range;

use futures::future::join_all;
use towpath_env::Problem;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_linker_mirror::arrivals::{span_of, spans_of_records};
use towpath_plans::Side;
use towpath_plans::readiness::FreshnessStage;
use towpath_plans::readiness::freshness::{Cursor, Span, between};
use towpath_wire::client::admin::{OffsetSpec, empty_tails, first_batch, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use super::committed_offsets::INTERRUPTION_MS;
use super::session::Session;
use super::state::{Interruption, Partition, State, UNKNOWN_AGE_MS};
use crate::readiness::reading::Offsets;

/// The pause between two listings. The fast one applies while there are gaps, or while the mirror is not current.
const LIST_MS: u64 = 1_000;
const FAST_LIST_MS: u64 = 250;
const METADATA_AGE_MS_MAX: u64 = 30_000;
const GAP_FETCHES_MAX: usize = 8;
/// A gap of at most this many offsets is read whole.
const READ_OFFSETS_MAX: i64 = 500;
/// The records between two listings are spread evenly if the listings are at most this far apart.
const ESTIMATE_MS_MAX: u64 = 2_000;

/// The family's partitions according to the cluster's metadata, which is needed only without a mirror.
pub(super) struct PartitionList {
    ids: Vec<TopicPartition>,
    listed_ms: i64,
}

struct EndListing {
    high_watermarks: Offsets,
    stable_offsets: Offsets,
    sent_ms: i64,
    received_ms: i64,
    ends_interruption: bool,
}

/// How old the first and the last record of a gap were when they became readable.
#[derive(Clone, Copy, Default)]
struct RecordAges {
    first_ms: i64,
    last_ms: i64,
    hidden_ms: u64,
}

/// Offsets whose times are unknown.
pub(super) struct Gap {
    id: TopicPartition,
    offsets: Range<i64>,
    /// The records became readable within this time.
    readable_ms: Range<i64>,
    /// The records have waited in their producers for different times, so no estimate fits them.
    follows_outage: bool,
}

#[derive(Clone, Copy)]
struct PollHistory {
    last_poll_ms: i64,
    outage_until_ms: i64,
}

impl Partition {
    /// A gap that an earlier listing has found. `None` until a poll of committed offsets has shown whether an
    /// interruption was an outage, in which the records could not be read, or has only hidden them from the service.
    fn earlier_gap(
        &self,
        id: &TopicPartition,
        offsets: Range<i64>,
        polls: PollHistory,
        now_ms: i64,
    ) -> Option<Gap> {
        let mut gap = Gap { id: id.clone(), offsets, readable_ms: 0..self.listed_ms, follows_outage: false };
        let interruption = self.interruption.as_ref().filter(|it| it.offsets.contains(&gap.offsets.start));
        let Some(Interruption { offsets, during_ms }) = interruption else { return Some(gap) };
        if polls.last_poll_ms < during_ms.end && between(during_ms.end, now_ms) < ESTIMATE_MS_MAX {
            return None;
        }
        if polls.outage_until_ms > during_ms.start {
            gap.offsets.end = gap.offsets.end.min(offsets.end);
            gap.readable_ms = polls.outage_until_ms.min(during_ms.end)..during_ms.end;
            gap.follows_outage = true;
        }
        Some(gap)
    }

    /// Returns for how long an open transaction has kept the last stable offset where it is.
    fn track_open_transaction(&mut self, last_stable: i64, high_watermark: i64, now_ms: i64) -> Option<u64> {
        if last_stable == high_watermark {
            self.unstable_since_ms = None;
        } else if self.unstable_since_ms.is_none() || last_stable != self.listed_end {
            self.unstable_since_ms = Some(now_ms);
        }
        self.unstable_since_ms.map(|since_ms| between(since_ms, now_ms))
    }
}

impl Gap {
    fn length(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }

    fn is_recent(&self) -> bool {
        !self.follows_outage && between(self.readable_ms.start, self.readable_ms.end) <= ESTIMATE_MS_MAX
    }

    /// Takes the span's last timestamp as the time when it became readable, within the gap's limits.
    fn with_readable_time(&self, span: Span) -> Span {
        Span { readable_ms: span.last_ms.max(self.readable_ms.start).min(self.readable_ms.end), ..span }
    }

    /// Assumes that the gap's records became readable at an even rate.
    fn estimate(&self, ages: RecordAges) -> Span {
        let Range { start, end } = self.readable_ms;
        let margin_ms = (end - start).max(0) / (2 * self.length());
        Span {
            records: self.length() as u64,
            first_ms: start + margin_ms - ages.first_ms,
            last_ms: end - margin_ms - ages.last_ms,
            hidden_ms: ages.hidden_ms + between(start, end),
            readable_ms: end,
            is_estimated: true,
            ..Span::empty(self.offsets.clone())
        }
    }

    /// Fetches the gap's first record, and the record at `position` in the gap, which represents the last one. The
    /// first record is the older one if a producer sends its backlog.
    async fn read_ages(&self, client: &Client, position: i64) -> Result<RecordAges, ClientError> {
        let Range { start, end } = self.offsets;
        let mut ages = RecordAges::default();
        for (age_ms, offset) in [(&mut ages.first_ms, start), (&mut ages.last_ms, start + position)] {
            let Some((_, batch)) = first_batch(client, &self.id, offset, end).await? else { continue };
            let span = span_of(&batch, self.readable_ms.end);
            if span.records > 0 {
                *age_ms = (self.readable_ms.start - span.event_ms(offset.max(span.from))).max(0);
                ages.hidden_ms = span.hidden_ms + between(self.readable_ms.end, span.last_ms);
            }
        }
        ages.first_ms = ages.first_ms.max(ages.last_ms);
        Ok(ages)
    }

    /// Reads a small gap, or the middle of a large one.
    async fn read(&self, client: &Client) -> Result<Vec<Span>, ClientError> {
        let Gap { id, offsets, readable_ms, .. } = self;
        let mut from = offsets.start;
        if self.length() > READ_OFFSETS_MAX {
            from = offsets.start.midpoint(offsets.end);
            let found = first_batch(client, id, from, offsets.end).await?;
            // The first half is at least as old as this batch, which may be enough for a failure.
            if let Some((_, batch)) = found.filter(|(_, batch)| batch.base_offset() < offsets.end) {
                let at_ms = batch.max_timestamp_ms();
                let half = Span {
                    records: between(offsets.start, from),
                    first_ms: if at_ms > 0 { at_ms } else { readable_ms.end },
                    hidden_ms: UNKNOWN_AGE_MS,
                    is_estimated: true,
                    ..Span::empty(offsets.start..from)
                };
                return Ok(vec![self.with_readable_time(Span { last_ms: half.first_ms, ..half })]);
            }
        }
        let read = match read_batches(client, id, from..offsets.end, true).await {
            Ok(Some(read)) => read,
            Ok(None) => return Ok(vec![Span::empty(from..offsets.end)]),
            // Compaction can leave offsets without batches at the end of a log.
            Err(error) => {
                let tails = empty_tails(client, &[(id.clone(), from)]).await.unwrap_or_default();
                let is_empty = matches!(tails.get(id), Some(Ok(Some(_))));
                return if is_empty { Ok(vec![Span::empty(from..offsets.end)]) } else { Err(error) };
            }
        };
        let to = read.next_offset().min(offsets.end);
        let mut spans = Vec::new();
        for batch in read.into_committed().filter(|batch| batch.base_offset() < to) {
            let whole = self.with_readable_time(span_of(&batch, readable_ms.end));
            spans.extend(spans_of_records(&batch, whole.readable_ms));
        }
        // A timeline keeps the first report of an offset, so this fills only the offsets between the batches.
        spans.push(Span::empty(from..to));
        Ok(spans)
    }
}

impl Session {
    pub async fn keep_listing_ends(&self) {
        let mut cache = None;
        let mut has_failed = false;
        let mut due_ms = self.now_ms();
        loop {
            let result = self.fill_gaps(&mut cache, due_ms).await;
            match &result {
                Ok(has_gaps) => {
                    self.freshness.set_problem(None, FreshnessStage::Mirror, None);
                    let is_mirror_current = self.freshness.state.lock().is_mirror_current;
                    let min_ms = if is_mirror_current && !has_gaps { LIST_MS } else { FAST_LIST_MS };
                    self.pause(min_ms, if *has_gaps { min_ms } else { self.pause_ms(min_ms) }).await;
                    due_ms = self.now_ms();
                }
                Err(error) => {
                    cache = None;
                    // One failure is usually a change of leaders.
                    if has_failed {
                        let (message, fix) = error.message_and_fix();
                        let problem = Problem::new(format!("cannot sample records: {message}"), fix);
                        self.freshness.set_problem(None, FreshnessStage::Mirror, Some(problem));
                    }
                    self.pause_after_failure().await;
                }
            }
            has_failed = result.is_err();
        }
    }

    /// Lists the end offsets, and finds the times of the largest gaps. Returns whether there were gaps.
    async fn fill_gaps(&self, cache: &mut Option<PartitionList>, due_ms: i64) -> Result<bool, LinkerError> {
        let (origin, mut gaps) = self.urgency().scope(self.list_ends(cache, due_ms)).await?;
        if gaps.is_empty() {
            return Ok(false);
        }
        let client = self.reading.of(&self.freshness, origin).await?;
        let failed = || LinkerError::cluster(origin, "fetch");
        let recent = Vec::from_iter(gaps.iter().filter(|gap| gap.is_recent()));
        if recent.len() > GAP_FETCHES_MAX || recent.iter().any(|gap| gap.length() > READ_OFFSETS_MAX) {
            self.estimate_gaps(client, origin, &recent).await.map_err(failed())?;
            gaps.retain(|gap| !gap.is_recent());
        }
        gaps.sort_by_key(|gap| Reverse((gap.is_recent(), gap.length())));
        gaps.truncate(GAP_FETCHES_MAX);
        let mut reads = Vec::new();
        for gap in &gaps {
            reads.push(gap.read(client));
        }
        let mut result = Ok(true);
        for (index, spans) in join_all(reads).await.into_iter().enumerate() {
            match spans {
                Ok(spans) => self.add_spans(origin, &gaps[index].id, &spans),
                Err(error) => result = Err(failed()(error)),
            }
        }
        result
    }

    /// Estimates the times of many new records from the listings, and their ages from the gap of a random record.
    async fn estimate_gaps(&self, client: &Client, origin: Side, gaps: &[&Gap]) -> Result<(), ClientError> {
        let total: i64 = gaps.iter().map(|gap| gap.length()).sum();
        let mut position = (self.freshness.family.env().random_u64() % total.max(1) as u64) as i64;
        let mut ages = RecordAges::default();
        for gap in gaps {
            if position < gap.length() {
                ages = gap.read_ages(client, position).await?;
                break;
            }
            position -= gap.length();
        }
        for gap in gaps {
            self.add_spans(origin, &gap.id, &[gap.estimate(ages)]);
        }
        Ok(())
    }

    fn add_spans(&self, origin: Side, id: &TopicPartition, spans: &[Span]) {
        let mut state = self.freshness.state.lock();
        let has_records = state.origin == origin && state.add_spans(id, spans, self.freshness.family.env());
        drop(state);
        if has_records {
            self.mark_active();
            self.spawn_sample_tasks();
        }
    }

    async fn partitions_to_list(
        &self,
        client: &Client,
        origin: Side,
        cache: &mut Option<PartitionList>,
    ) -> Result<Vec<TopicPartition>, LinkerError> {
        if let Some(link) = self.freshness.link() {
            return Ok(link.mirror.partitions().iter().map(|placed| placed.replicator.id.clone()).collect());
        }
        if let Some(cached) = cache.as_ref()
            && between(cached.listed_ms, self.now_ms()) < METADATA_AGE_MS_MAX
        {
            return Ok(cached.ids.clone());
        }
        let ids = self.freshness.family.partitions(client, origin).await?;
        *cache = Some(PartitionList { ids: ids.clone(), listed_ms: self.now_ms() });
        Ok(ids)
    }

    /// Lists the end offsets on the origin. Returns that side, and the gaps that the mirror will not fill in time.
    pub async fn list_ends(
        &self,
        cache: &mut Option<PartitionList>,
        due_ms: i64,
    ) -> Result<(Side, Vec<Gap>), LinkerError> {
        let freshness = &self.freshness;
        let origin = freshness.family.origin();
        freshness.check_mirror();
        let client = self.reading.of(freshness, origin).await?;
        let ids = self.partitions_to_list(client, origin, cache).await?;
        let sent_ms = self.now_ms();
        let high_watermarks = offsets(client, origin, &ids, OffsetSpec::Latest).await?;
        let stable_offsets = offsets(client, origin, &ids, OffsetSpec::ReadCommittedLatest).await?;
        if freshness.take_arrivals() {
            self.mark_active();
        }
        let received_ms = self.now_ms();
        let ends_interruption = received_ms.saturating_sub(due_ms) > INTERRUPTION_MS;
        let listing = EndListing { high_watermarks, stable_offsets, sent_ms, received_ms, ends_interruption };
        let mut state = freshness.state.lock();
        if state.origin != origin {
            return Ok((origin, Vec::new()));
        }
        Ok((origin, state.record_listing(listing, freshness.budget_ms_min)))
    }
}

impl State {
    fn record_listing(&mut self, listing: EndListing, budget_ms_min: u64) -> Vec<Gap> {
        let EndListing { high_watermarks, stable_offsets, sent_ms, received_ms, .. } = listing;
        // A last stable offset that has decreased belongs to a re-created or truncated log.
        self.partitions
            .retain(|id, partition| stable_offsets.get(id).is_some_and(|end| *end >= partition.listed_end));
        let polls = PollHistory { last_poll_ms: self.last_poll_ms, outage_until_ms: self.outage_until_ms };
        let origin = self.origin;
        let mut gaps = Vec::new();
        let mut hanging = None;
        let mut beyond_end = None;
        for (id, stable) in stable_offsets {
            let end = high_watermarks.get(&id).copied().unwrap_or(stable).max(stable);
            let partition =
                self.partitions.entry(id.clone()).or_insert_with(|| Partition::new(origin, stable, sent_ms));
            let open_ms = partition.track_open_transaction(stable, end, received_ms);
            if open_ms.is_some_and(|open_ms| open_ms > budget_ms_min) {
                hanging = Some(id.clone());
            }
            for (index, cursor) in &mut partition.cursors {
                if cursor.is_beyond(end, sent_ms) {
                    // Otherwise, new records up to the committed offset would count as committed at once.
                    *cursor = Cursor::new(end, cursor.side(), received_ms);
                    beyond_end = Some((*index, id.clone()));
                }
            }
            partition.timeline.grow(stable);
            for offsets in partition.timeline.gaps(partition.needed_from()..partition.listed_end) {
                gaps.extend(partition.earlier_gap(&id, offsets, polls, received_ms));
            }
            // A current mirror is about to report the offsets since the previous listing.
            if !self.is_mirror_current {
                let new_offsets = partition.listed_end..stable;
                let during_ms = partition.listed_ms..received_ms;
                if listing.ends_interruption {
                    partition.interruption = Some(Interruption { offsets: new_offsets, during_ms });
                } else {
                    for offsets in partition.timeline.gaps(new_offsets) {
                        let readable_ms = during_ms.clone();
                        gaps.push(Gap { id: id.clone(), offsets, readable_ms, follows_outage: false });
                    }
                }
            }
            partition.previous_listed_end = partition.listed_end;
            partition.listed_end = stable;
            partition.listed_ms = received_ms;
        }
        let hanging = hanging.map(|id| {
            Problem::new(
                format!("a transaction on {id} has been open for longer than a freshness budget, so later records are not sampled"),
                "end the transaction; kafka-transactions.sh find-hanging lists abandoned ones",
            )
        });
        self.set_problem(None, FreshnessStage::Commit, hanging);
        let beyond_end = beyond_end.map(|(index, id)| {
            let name = &self.groups[index].plan.name;
            Problem::new(
                format!("group {name} has committed an offset beyond the end of {id}"),
                "reset the group's offset of that partition",
            )
        });
        self.set_problem(None, FreshnessStage::Append, beyond_end);
        gaps
    }
}
