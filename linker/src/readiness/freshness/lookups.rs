//! Lists the partitions' end offsets, and looks up the times of the records that the mirror has not reported:
//! a backlog from before the start, and all records while the mirror is paused or behind, or after completion.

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

use super::commits::INTERRUPTION_MS;
use super::session::Session;
use super::state::{Interrupted, Partition};

/// The pauses between two listings: with a current mirror, and while records are looked up.
const CHECK_MS: u64 = 1_000;
const LOOKUP_MS: u64 = 250;
/// Without a mirror, the topics are listed again after this time.
const TOPICS_MS: u64 = 30_000;
/// The limit of the fetches after one listing.
const READS_MAX: usize = 8;
/// A gap of at most this many offsets is read whole.
const READ_OFFSETS_MAX: i64 = 500;
/// The records between two listings are spread evenly if the listings are at most this far apart.
const ESTIMATE_MS_MAX: u64 = 2_000;

/// The family's partitions, and when they were listed.
pub(super) type KnownPartitions = Option<(Vec<TopicPartition>, i64)>;

/// Offsets whose times are unknown.
pub(super) struct Gap {
    id: TopicPartition,
    offsets: Range<i64>,
    /// The records became readable within this time.
    readable_ms: Range<i64>,
    /// The records have waited in their producers for different times, so no estimate fits them.
    follows_outage: bool,
}

impl Partition {
    /// A gap that an earlier listing has found. `None` until a poll of the commits has shown whether an interruption
    /// was an outage, in which the records could not be read, or has only hidden them from the service.
    fn earlier_gap(
        &self,
        id: &TopicPartition,
        offsets: Range<i64>,
        polls: Polls,
        now_ms: i64,
    ) -> Option<Gap> {
        let mut gap = Gap { id: id.clone(), offsets, readable_ms: 0..self.listed_ms, follows_outage: false };
        let interrupted = self.after_interruption.as_ref();
        let Some(Interrupted { offsets, during_ms }) =
            interrupted.filter(|it| it.offsets.contains(&gap.offsets.start))
        else {
            return Some(gap);
        };
        if polls.latest_ms < during_ms.end && between(during_ms.end, now_ms) < ESTIMATE_MS_MAX {
            return None;
        }
        if polls.stalled_until_ms > during_ms.start {
            gap.offsets.end = gap.offsets.end.min(offsets.end);
            gap.readable_ms = polls.stalled_until_ms.min(during_ms.end)..during_ms.end;
            gap.follows_outage = true;
        }
        Some(gap)
    }
}

/// What the polls of the commits have found.
#[derive(Clone, Copy)]
struct Polls {
    latest_ms: i64,
    stalled_until_ms: i64,
}

impl Gap {
    fn length(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }

    fn is_recent(&self) -> bool {
        !self.follows_outage && between(self.readable_ms.start, self.readable_ms.end) <= ESTIMATE_MS_MAX
    }

    fn timed(&self, span: Span) -> Span {
        Span { readable_ms: span.last_ms.max(self.readable_ms.start).min(self.readable_ms.end), ..span }
    }

    /// The span of records that became readable at an even rate, and had these ages then, from the first to the last.
    fn estimate(&self, [first_age_ms, age_ms]: [i64; 2], hidden_ms: u64) -> Span {
        let Range { start, end } = self.readable_ms;
        let margin_ms = (end - start).max(0) / (2 * self.length());
        Span {
            records: self.length() as u64,
            first_ms: start + margin_ms - first_age_ms,
            last_ms: end - margin_ms - age_ms,
            hidden_ms: hidden_ms + between(start, end),
            readable_ms: end,
            is_estimated: true,
            ..Span::empty(self.offsets.clone())
        }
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
                    hidden_ms: u64::from(u32::MAX),
                    is_estimated: true,
                    ..Span::empty(offsets.start..from)
                };
                return Ok(vec![self.timed(Span { last_ms: half.first_ms, ..half })]);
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
            let whole = self.timed(span_of(&batch, readable_ms.end));
            spans.extend(spans_of_records(&batch, whole.readable_ms));
        }
        // A timeline keeps the first report of an offset, so this fills only the offsets between the batches.
        spans.push(Span::empty(from..to));
        Ok(spans)
    }
}

impl Session {
    pub async fn keep_listing(&self) {
        let mut known = None;
        let mut has_failed = false;
        let mut due_ms = self.now_ms();
        loop {
            let result = self.list_and_look_up(&mut known, due_ms).await;
            match &result {
                Ok(has_gaps) => {
                    self.freshness.set_problem(None, FreshnessStage::Mirror, None);
                    let is_mirror_current = self.freshness.state.lock().is_mirror_current;
                    let min_ms = if is_mirror_current && !has_gaps { CHECK_MS } else { LOOKUP_MS };
                    self.rest(min_ms, if *has_gaps { min_ms } else { self.pause_ms(min_ms) }).await;
                    due_ms = self.now_ms();
                }
                Err(error) => {
                    known = None;
                    // One failure is usually a change of leaders.
                    if has_failed {
                        let (message, fix) = error.message_and_fix();
                        let problem = Problem::new(format!("cannot sample records: {message}"), fix);
                        self.freshness.set_problem(None, FreshnessStage::Mirror, Some(problem));
                    }
                    self.rest_after_failure().await;
                }
            }
            has_failed = result.is_err();
        }
    }

    /// Returns whether there were gaps.
    async fn list_and_look_up(&self, known: &mut KnownPartitions, due_ms: i64) -> Result<bool, LinkerError> {
        let (origin, mut gaps) = self.urgency().scope(self.list_ends(known, due_ms)).await?;
        if gaps.is_empty() {
            return Ok(false);
        }
        let client = self.reading.of(&self.freshness, origin).await?;
        let failed = || LinkerError::cluster(origin, "fetch");
        let recent = Vec::from_iter(gaps.iter().filter(|gap| gap.is_recent()));
        if recent.len() > READS_MAX || recent.iter().any(|gap| gap.length() > READ_OFFSETS_MAX) {
            self.estimate(client, origin, &recent).await.map_err(failed())?;
            gaps.retain(|gap| !gap.is_recent());
        }
        gaps.sort_by_key(|gap| Reverse((gap.is_recent(), gap.length())));
        gaps.truncate(READS_MAX);
        let mut reads = Vec::new();
        for gap in &gaps {
            reads.push(gap.read(client));
        }
        let mut result = Ok(true);
        for (index, spans) in join_all(reads).await.into_iter().enumerate() {
            match spans {
                Ok(spans) => self.add(origin, &gaps[index].id, &spans),
                Err(error) => result = Err(failed()(error)),
            }
        }
        result
    }

    /// Takes the times of many new records from the listings, and their ages from two records among them.
    /// The first of those is older than the other if a producer sends its backlog.
    async fn estimate(&self, client: &Client, origin: Side, gaps: &[&Gap]) -> Result<(), ClientError> {
        let total: i64 = gaps.iter().map(|gap| gap.length()).sum();
        let mut position = (self.freshness.family.env().random_u64() % total.max(1) as u64) as i64;
        let (mut ages_ms, mut hidden_ms) = ([0; 2], 0);
        for gap in gaps {
            if position >= gap.length() {
                position -= gap.length();
                continue;
            }
            for (age_ms, offset) in ages_ms.iter_mut().zip([gap.offsets.start, gap.offsets.start + position])
            {
                if let Some((_, batch)) = first_batch(client, &gap.id, offset, gap.offsets.end).await? {
                    let span = span_of(&batch, gap.readable_ms.end);
                    if span.records > 0 {
                        *age_ms = (gap.readable_ms.start - span.event_ms(offset.max(span.from))).max(0);
                        hidden_ms = span.hidden_ms + between(gap.readable_ms.end, span.last_ms);
                    }
                }
            }
            ages_ms[0] = ages_ms[0].max(ages_ms[1]);
            break;
        }
        for gap in gaps {
            self.add(origin, &gap.id, &[gap.estimate(ages_ms, hidden_ms)]);
        }
        Ok(())
    }

    fn add(&self, origin: Side, id: &TopicPartition, spans: &[Span]) {
        let mut state = self.freshness.state.lock();
        let has_records = state.origin == origin && state.add(id, spans, self.freshness.family.env());
        drop(state);
        if has_records {
            self.mark_active();
            self.follow_samples();
        }
    }

    /// Lists the ends on the side that is written first. Returns that side, and the gaps that the mirror will
    /// not fill in time.
    pub async fn list_ends(
        &self,
        known: &mut KnownPartitions,
        due_ms: i64,
    ) -> Result<(Side, Vec<Gap>), LinkerError> {
        let (freshness, family) = (&self.freshness, &self.freshness.family);
        let origin = family.origin();
        freshness.check_mirror();
        let client = self.reading.of(freshness, origin).await?;
        let mirrored: Option<Vec<TopicPartition>> = freshness
            .link()
            .map(|link| link.mirror.partitions().iter().map(|placed| placed.replicator.id.clone()).collect());
        let ids = match (mirrored, known.clone()) {
            (Some(ids), _) => ids,
            (None, Some((ids, at_ms))) if between(at_ms, self.now_ms()) < TOPICS_MS => ids,
            (None, _) => {
                let ids = family.partitions(client, origin).await?;
                *known = Some((ids.clone(), self.now_ms()));
                ids
            }
        };
        let sent_ms = self.now_ms();
        let ends = offsets(client, origin, &ids, OffsetSpec::Latest).await?;
        let stable = offsets(client, origin, &ids, OffsetSpec::ReadCommittedLatest).await?;
        if freshness.collect() {
            self.mark_active();
        }
        let now_ms = self.now_ms();
        let state = &mut *freshness.state.lock();
        let mut gaps = Vec::new();
        if state.origin != origin {
            return Ok((origin, gaps));
        }
        // A last stable offset that has decreased belongs to a re-created or truncated log.
        state
            .partitions
            .retain(|id, partition| stable.get(id).is_some_and(|end| *end >= partition.listed_end));
        let (mut hanging, mut skipping) = (None, None);
        let is_interrupted = now_ms.saturating_sub(due_ms) > INTERRUPTION_MS;
        let polls = Polls { latest_ms: state.polled_ms, stalled_until_ms: state.stalled_until_ms };
        for (id, stable) in stable {
            let end = ends.get(&id).copied().unwrap_or(stable).max(stable);
            let partition =
                state.partitions.entry(id.clone()).or_insert_with(|| Partition::new(origin, stable, sent_ms));
            let is_pinned = stable == partition.listed_end;
            partition.unstable_since_ms = match partition.unstable_since_ms {
                _ if stable == end => None,
                Some(since_ms) if is_pinned => Some(since_ms),
                _ => Some(now_ms),
            };
            if partition
                .unstable_since_ms
                .is_some_and(|at_ms| between(at_ms, now_ms) > freshness.budget_ms_min)
            {
                hanging = Some(id.clone());
            }
            for (index, cursor) in &mut partition.cursors {
                if cursor.is_beyond(end, sent_ms) {
                    // The records up to that offset would count as committed at once.
                    *cursor = Cursor::new(end, cursor.side(), now_ms);
                    skipping = Some((*index, id.clone()));
                }
            }
            partition.timeline.grow(stable);
            for offsets in partition.timeline.gaps(partition.needed_from()..partition.listed_end) {
                gaps.extend(partition.earlier_gap(&id, offsets, polls, now_ms));
            }
            if is_interrupted && !state.is_mirror_current {
                let (offsets, during_ms) = (partition.listed_end..stable, partition.listed_ms..now_ms);
                partition.after_interruption = Some(Interrupted { offsets, during_ms });
            } else if !state.is_mirror_current {
                for offsets in partition.timeline.gaps(partition.listed_end..stable) {
                    let readable_ms = partition.listed_ms..now_ms;
                    gaps.push(Gap { id: id.clone(), offsets, readable_ms, follows_outage: false });
                }
            }
            partition.overdue_end = partition.listed_end;
            (partition.listed_end, partition.listed_ms) = (stable, now_ms);
        }
        let hanging = hanging.map(|id| {
            Problem::new(
                format!("a transaction on {id} has been open for longer than a freshness budget, so later records are not sampled"),
                "end the transaction; kafka-transactions.sh find-hanging lists abandoned ones",
            )
        });
        state.set_problem(None, FreshnessStage::Commit, hanging);
        let skipping = skipping.map(|(index, id)| {
            Problem::new(
                format!(
                    "group {} has committed an offset beyond the end of {id}",
                    state.groups[index].plan.name
                ),
                "reset the group's offset of that partition",
            )
        });
        state.set_problem(None, FreshnessStage::Append, skipping);
        Ok((origin, gaps))
    }
}
