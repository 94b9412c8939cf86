//! The state of one mirrored partition: the fetch offset, the offsets of its copy, and the reason for a halt.
//!
//! A replicator does no I/O. The fetcher reads the next fetch offset from it, and the writer reports
//! acknowledgements to it, each under one short lock. Mirroring resumes at the end offset of the copy, so it
//! needs no local checkpoint.
//!
//! The *origin* is the side that the mirror fetches from, and the *copy* is the partition on the other side.
//! The source is the origin until the producer cutover.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use towpath_api::Halt;
use towpath_env::Env;
use towpath_env::retry::{Delays, RetryPolicy};
use towpath_plans::removal::Permit;
use towpath_wire::client::TopicPartition;
use uuid::Uuid;

use super::batch_times::BatchTimes;
use super::positions::HighWatermarkHistory;
pub use super::positions::{Direction, LogRange, Positions};
use towpath_linker_base::error::Side;

use crate::maps::{Both, OffsetMapping, SharedOffsetMapping};
use crate::workers::WorkerId;
use crate::workers::assignment::{Assignment, FamilyWorker};

/// After this many empty responses, a partition is fetched alone, because other partitions may have filled
/// the responses.
const EMPTY_WITH_OTHERS_MAX: u32 = 2;
/// After this many empty responses to a partition that is fetched alone, the log probably has a gap.
const EMPTY_ALONE_MAX: u32 = 4;

/// Where the fetcher reads next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchAt {
    pub offset: i64,
    /// The leader epoch of the previous batch, with which the broker detects truncation; -1 if unknown.
    pub last_epoch: i32,
    /// Counts rewinds: chunks of an earlier generation are stale.
    pub generation: u64,
    /// Whether the request must contain no other partition, so that an empty response is conclusive.
    pub alone: bool,
    /// Whether the origin has reported later records, so that the broker will respond without a long poll.
    pub has_more: bool,
    /// The topic's ID on the source. It is nil if the source has no topic IDs, or if the origin is the
    /// target.
    pub topic_id: Uuid,
}

/// An offset range that was fetched and is not yet acknowledged.
#[derive(Debug)]
pub struct FetchedRange {
    /// The fetch offset.
    pub from: i64,
    /// The offset after the range.
    pub to: i64,
    pub generation: u64,
    /// The leader epoch of the range's last batch, or -1 if the range has no batches.
    pub last_epoch: i32,
}

/// What the fetcher must do with one partition of a fetch response.
#[derive(Debug)]
pub enum FetchOutcome {
    /// There is nothing to write.
    Nothing,
    /// The range must be written to the copy.
    Range(FetchedRange),
    /// Repeated fetches of only this partition have returned no batch below the high watermark `end`, so the
    /// log may have a gap. [`Replicator::pass_gap`] skips it.
    Gap { end: i64 },
}

/// The causes of a halt that later decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HaltKind {
    /// A cluster no longer lists the topic. The halt ends if the topic reappears with the same ID.
    TopicDeleted,
    /// A cluster has another topic with the same name.
    TopicRecreated,
    /// The origin no longer has records that the copy has, and assigns their offsets to other records.
    Truncated,
    /// The copy no longer has records that it acknowledged.
    CopyDamaged,
    /// The origin has deleted records before they were mirrored.
    Expired,
    /// The bundled broker has other records at the offsets of an append.
    Mismatch,
    /// No record is lost, so `towpath resume` ends the halt.
    Resumable,
    Other,
}

impl HaltKind {
    /// Whether the partition cannot continue with its logs. The link knows the fix, which depends on its phase.
    pub fn is_permanent(self) -> bool {
        match self {
            HaltKind::TopicDeleted
            | HaltKind::TopicRecreated
            | HaltKind::Truncated
            | HaltKind::CopyDamaged => true,
            HaltKind::Expired | HaltKind::Mismatch | HaltKind::Resumable | HaltKind::Other => false,
        }
    }
}

/// The end offset of an idle partition on one side.
#[derive(Clone, Copy)]
pub struct IdleEnd {
    pub end: i64,
    /// When the end offset was last confirmed, on the monotonic clock.
    pub at: Duration,
}

/// One mirrored partition.
pub struct Replicator {
    pub id: TopicPartition,
    pub batch_times: BatchTimes,
    /// The source offset of the plan's `start`; 0 if the partition is copied whole.
    pub start: i64,
    /// Set once the link has written the partition as a producer. Its lock is always taken before that of
    /// `state`.
    mapping: OnceLock<SharedOffsetMapping>,
    /// Has one more reference for each of the partition's chunks.
    pub(crate) chunks: Arc<()>,
    /// When the partition was added to the mirror, in ms since the epoch.
    pub(crate) added_ms: OnceLock<i64>,
    /// Also locked before `state`.
    pub(crate) assignment: Mutex<Assignment>,
    state: Mutex<State>,
    /// Locked while direct writes are copied.
    pub(crate) copying: tokio::sync::Mutex<()>,
    /// Locked while the order of their copies is checked, and always before `copying`.
    pub(crate) checking_order: tokio::sync::Mutex<()>,
}

struct State {
    source_topic_id: Uuid,
    next: Next,
    /// The leader epoch of the copy's last batch, or -1 if unknown.
    copy_epoch: i32,
    halt: Option<Halt>,
    /// Meaningful only during a halt.
    halt_kind: HaltKind,
    /// The offset up to which the origin was readable in its last response.
    readable_end: i64,
    positions: Positions,
    /// The highest end offset that was ever sent. The copy cannot have later records.
    sent_to: i64,
    /// See [`Replicator::purged_to`].
    purged_to: i64,
    /// The highest log start offset that MirrorAppend may give the copy.
    deletable_to: i64,
    loss_accepted_to: i64,
    started_at: Option<i64>,
    marks: HighWatermarkHistory,
    last_idle: Option<Both<IdleEnd>>,
    /// The end of the backoff, on the monotonic clock.
    not_before: Duration,
    resends_not_before: Duration,
    delays: Option<Delays>,
}

/// The next fetch, and the empty responses at its offset so far.
#[derive(Clone, Copy)]
struct Next {
    offset: i64,
    last_epoch: i32,
    generation: u64,
    /// Whether this generation has fetched a range.
    has_moved: bool,
    /// The log start that was last sent to the target.
    log_start_sent: i64,
    empty_with_others: u32,
    empty_alone: u32,
    /// The source's high watermark at the first empty response below it.
    empty_below: i64,
}

impl Next {
    fn at(offset: i64, last_epoch: i32, generation: u64) -> Next {
        Next {
            offset,
            last_epoch,
            generation,
            has_moved: false,
            log_start_sent: -1,
            empty_with_others: 0,
            empty_alone: 0,
            empty_below: -1,
        }
    }

    fn moved_to(&mut self, offset: i64) {
        *self = Next {
            has_moved: true,
            log_start_sent: self.log_start_sent,
            ..Next::at(offset, self.last_epoch, self.generation)
        };
    }
}

impl Replicator {
    /// Resumes at the end offset of the copy.
    pub fn new(
        id: TopicPartition,
        source_topic_id: Uuid,
        direction: Direction,
        copy: CopiedLog,
    ) -> Replicator {
        let mut positions = Positions { direction, mirrored_timestamp_ms: -1, ..Positions::default() };
        positions.record_origin(0, copy.log_end, 0);
        positions.copied(LogRange { start: copy.log_start, end: copy.log_end });
        let state = State {
            source_topic_id,
            next: Next::at(copy.log_end, copy.last_epoch, 0),
            copy_epoch: copy.last_epoch,
            halt: None,
            halt_kind: HaltKind::Other,
            readable_end: 0,
            positions,
            sent_to: copy.log_end,
            purged_to: 0,
            deletable_to: i64::MAX,
            loss_accepted_to: 0,
            started_at: None,
            marks: HighWatermarkHistory::default(),
            last_idle: None,
            not_before: Duration::ZERO,
            resends_not_before: Duration::ZERO,
            delays: None,
        };
        Replicator {
            id,
            batch_times: BatchTimes::default(),
            start: 0,
            mapping: OnceLock::new(),
            chunks: Arc::default(),
            added_ms: OnceLock::new(),
            assignment: Mutex::default(),
            state: Mutex::new(state),
            copying: tokio::sync::Mutex::default(),
            checking_order: tokio::sync::Mutex::default(),
        }
    }

    /// The source offsets from `offset` on that precede the plan's `start`, and that the source is not known
    /// to have deleted.
    pub fn omitted_from(&self, offset: i64) -> Option<std::ops::Range<i64>> {
        let from = offset.max(self.state.lock().positions.source_log_start).max(0);
        (from < self.start).then_some(from..self.start)
    }

    /// `None` while the service handles the partition's records itself.
    pub(crate) fn worker(&self) -> Option<Arc<FamilyWorker>> {
        self.assignment.lock().worker.clone()
    }

    pub(crate) fn worker_id(&self) -> Option<WorkerId> {
        self.worker().map(|member| member.worker.id)
    }

    /// The source's ID of the topic; nil while the source has no topic IDs.
    pub fn source_topic_id(&self) -> Uuid {
        self.state.lock().source_topic_id
    }

    /// Records the first ID that the source reports for the topic, for example after an upgrade.
    pub fn set_source_topic_id(&self, id: Uuid) {
        self.state.lock().source_topic_id = id;
    }

    /// The partition's offset map; `None` if both sides have always had identical offsets.
    pub fn mapping(&self) -> Option<&SharedOffsetMapping> {
        self.mapping.get()
    }

    /// The offset map, if any offset differs between the sides.
    pub fn displaced(&self) -> Option<MutexGuard<'_, OffsetMapping>> {
        self.mapping().map(|mapping| mapping.lock()).filter(|mapping| !mapping.is_identity())
    }

    /// Attaches an offset map, unless the partition already has one.
    pub fn attach_mapping(&self, mapping: impl FnOnce() -> SharedOffsetMapping) -> &SharedOffsetMapping {
        self.mapping.get_or_init(mapping)
    }

    /// Sets the copy's end offset to the end of the offset map.
    pub fn sync_with_mapping(&self, mapping: &OffsetMapping) {
        let state = &mut *self.state.lock();
        let (origin, end) = (state.positions.direction.origin(), mapping.end());
        state.positions.copied(LogRange { end: end[origin.other()], ..state.positions.copy() });
        state.positions.shift = end[origin] - end[origin.other()];
        state.marks.reached(&mut state.positions);
    }

    /// Records an end offset of the origin that did not come from a fetch.
    pub fn grown_to(&self, side: Side, end: i64) {
        let positions = &mut self.state.lock().positions;
        if side == positions.direction.origin() {
            positions.record_origin(positions.origin().start, end, positions.origin_answered_ms);
        }
    }

    /// The last known offsets, with the target's offsets translated to the source's.
    pub fn positions_as_source(&self) -> Positions {
        let seen = self.positions();
        let Some(mapping) = self.displaced() else { return seen };
        let ahead = if seen.direction == Direction::Back { seen.lag_messages() } else { 0 };
        let target_log_start = mapping.last_counterpart(Side::Target, seen.target_log_start);
        Positions {
            target_log_start,
            target_log_end: seen.mirrored_to(Side::Source) + ahead,
            shift: 0,
            ..seen
        }
    }

    /// Restarts in `direction` at the end of the offset map. `since_ms` is when both logs ended there, or 0
    /// if unknown.
    pub fn turn(&self, direction: Direction, mapping: &OffsetMapping, since_ms: i64) {
        let (origin, end) = (direction.origin(), mapping.end());
        let mut state = self.state.lock();
        let positions = &mut state.positions;
        let starts = [Side::Source, Side::Target].map(|side| positions.of(side).start);
        *positions = Positions {
            direction,
            source_log_start: starts[0],
            source_high_watermark: end.source,
            target_log_start: starts[1],
            target_log_end: end.target,
            shift: end[origin] - end[origin.other()],
            origin_answered_ms: since_ms,
            caught_up_ms: since_ms,
            ..positions.clone()
        };
        state.marks = HighWatermarkHistory::default();
        state.started_at = None;
        // The leader epochs of the two clusters are unrelated.
        state.copy_epoch = -1;
        (state.sent_to, state.readable_end) = (end[origin], end[origin]);
        state.restart();
    }

    /// The next fetch; `None` during a halt or a backoff, and while the outcome of a batch is unknown.
    pub fn fetch_at(&self, now: Duration) -> Option<FetchAt> {
        let mut mapping = self.mapping().map(|mapping| mapping.lock());
        let flight = mapping.as_ref().map(|mapping| mapping.flight()).unwrap_or_default();
        let mut state = self.state.lock();
        // A rewound partition awaits its records in flight. If compaction removed some of them before a second
        // fetch, the offset map would skip offsets that their acknowledgement then counts.
        if flight.is_unknown || (flight.records > 0 && !state.next.has_moved) {
            return None;
        }
        if !state.next.has_moved && state.next.offset < state.positions.copied_to() {
            state.restart();
        }
        if let Some(mapping) = &mut mapping {
            let origin = state.positions.direction.origin();
            if mapping.take_reached_gap(origin) {
                state.restart();
            }
            if mapping.is_behind_fence(origin, state.next.offset) {
                return None;
            }
        }
        let next = &state.next;
        (state.halt.is_none() && now >= state.not_before).then_some(FetchAt {
            offset: next.offset,
            last_epoch: next.last_epoch,
            generation: next.generation,
            alone: next.empty_with_others >= EMPTY_WITH_OTHERS_MAX,
            has_more: next.offset < state.readable_end,
            topic_id: match state.positions.direction {
                Direction::Forward => state.source_topic_id,
                Direction::Back => Uuid::nil(),
            },
        })
    }

    /// Processes the origin's response to the fetch `at`.
    pub fn fetched(&self, at: FetchAt, response: FetchedPartition, now_ms: i64) -> FetchOutcome {
        let mut state = self.state.lock();
        let state = &mut *state;
        if !state.expects(at) {
            return FetchOutcome::Nothing;
        }
        state.positions.record_origin(response.log_start, response.high_watermark, now_ms);
        state.marks.record_origin(&mut state.positions, now_ms);
        state.readable_end = response.readable_end;
        let log_start = response.log_start.min(state.deletable_to);
        let log_start_moved = log_start > state.positions.copy().start.max(state.next.log_start_sent);
        let Some((end, epoch)) = response.end else {
            if response.readable_end > at.offset {
                return state.next.empty(at, response.readable_end);
            }
            // An empty response at the end of the log is a success.
            state.delays = None;
            if !log_start_moved {
                return FetchOutcome::Nothing;
            }
            state.next.log_start_sent = log_start;
            return FetchOutcome::Range(fetched_range(at, at.offset, -1));
        };
        state.next.last_epoch = epoch;
        state.next.moved_to(end);
        state.next.log_start_sent = state.next.log_start_sent.max(log_start);
        FetchOutcome::Range(fetched_range(at, end, epoch))
    }

    /// Skips a gap from `at` to `end`, and returns the empty range that advances the copy's end offset.
    pub fn pass_gap(&self, at: FetchAt, end: i64) -> Option<FetchedRange> {
        let mut state = self.state.lock();
        if !state.expects(at) || end <= at.offset {
            return None;
        }
        state.next.moved_to(end);
        Some(fetched_range(at, end, -1))
    }

    /// Records the origin's offsets for the status, before the first fetch.
    pub fn note_unread(&self, start: i64, end: i64) {
        let positions = &mut self.state.lock().positions;
        positions.record_origin(start, end, positions.origin_answered_ms);
    }

    /// Starts an empty copy at the source's log start offset.
    pub fn start_at(&self, offset: i64) {
        let mut state = self.state.lock();
        state.next = Next::at(offset, -1, state.next.generation + 1);
        // The target accepts a gap only before the log start offset.
        state.deletable_to = state.deletable_to.max(offset);
        state.started_at = Some(offset);
    }

    /// The origin's offset of the last [`Replicator::start_at`].
    pub(crate) fn started_at(&self) -> Option<i64> {
        self.state.lock().started_at
    }

    /// From now on, the copy follows the source's log start offset only up to [`Replicator::allow_deletion`].
    pub fn withhold_deletions(&self) {
        self.state.lock().deletable_to = 0;
    }

    pub fn allow_deletion(&self, permit: &Permit) {
        let Some((_, before)) = permit.records() else { return };
        let mut state = self.state.lock();
        state.deletable_to = state.deletable_to.max(before);
    }

    pub fn deletable_to(&self) -> i64 {
        self.state.lock().deletable_to
    }

    /// Omits the last epoch from the next fetches, because the origin does not know it.
    pub fn forget_epoch(&self, generation: u64) {
        let mut state = self.state.lock();
        if state.next.generation == generation {
            state.next.last_epoch = -1;
        }
    }

    pub(crate) fn readable_end(&self) -> i64 {
        self.state.lock().readable_end
    }

    /// Records that a range up to `end` is about to be sent.
    pub fn sending(&self, end: i64) {
        let mut state = self.state.lock();
        state.sent_to = state.sent_to.max(end);
    }

    /// The origin's offset up to which the copy may have records, including unacknowledged ones.
    pub fn sent_to(&self) -> i64 {
        let state = self.state.lock();
        state.sent_to.max(state.positions.copied_to())
    }

    /// The target's offset before which the link has nothing more to copy to the source, in either direction.
    pub fn written_back_to(&self) -> i64 {
        let mapping = self.mapping().map(|mapping| mapping.lock());
        let direct = mapping.as_ref().and_then(|mapping| mapping.strays(Side::Target));
        direct.map_or_else(|| self.positions().mirrored_to(Side::Target), |waiting| waiting.start)
    }

    /// Kafka Streams has deleted records before this offset of `side`, which the link had not copied.
    pub fn note_purge(&self, side: Side, offset: i64) {
        if side == Side::Target {
            let mut state = self.state.lock();
            state.purged_to = state.purged_to.max(offset);
        }
    }

    /// The end of the last such range on the target. A restart may forget it, because the group has committed
    /// past it by then.
    pub fn purged_to(&self) -> i64 {
        self.state.lock().purged_to
    }

    /// Whether a range fetched under `generation` is still to be sent.
    pub fn is_current(&self, generation: u64) -> bool {
        let state = self.state.lock();
        state.halt.is_none() && state.next.generation == generation
    }

    /// Whether a range before the fetch `at` is not yet acknowledged.
    pub fn has_range_in_flight(&self, at: FetchAt) -> bool {
        let state = self.state.lock();
        let has_fetched = state.next.generation == at.generation && state.next.has_moved;
        has_fetched && state.halt.is_none() && state.positions.copied_to() < at.offset
    }

    /// Records the acknowledgement of a range.
    pub fn acknowledged(&self, copy: Acknowledgement) {
        let mut state = self.state.lock();
        let state = &mut *state;
        let positions = &mut state.positions;
        let LogRange { start, end } = positions.copy();
        positions.copied(LogRange { start: start.max(copy.log_start), end: end.max(copy.log_end) });
        positions.mirrored_timestamp_ms = positions.mirrored_timestamp_ms.max(copy.timestamp_ms);
        positions.bytes_total += copy.bytes;
        if copy.last_epoch >= 0 {
            state.copy_epoch = copy.last_epoch;
        }
        state.delays = None;
        state.marks.reached(positions);
    }

    /// Advances the log start offset of `side`.
    pub fn starts_at(&self, side: Side, offset: i64) {
        let positions = &mut self.state.lock().positions;
        let LogRange { start, end } = positions.of(side);
        positions.set(side, LogRange { start: start.max(offset), end });
    }

    /// Fetches again from the copy's end offset, after a range of `generation` has failed.
    pub fn rewind(&self, generation: u64) {
        let mut state = self.state.lock();
        if state.next.generation == generation {
            state.restart();
        }
    }

    /// Discards all ranges in flight, and fetches again from the copy's end offset.
    pub fn rewind_all(&self) {
        self.state.lock().restart();
    }

    /// Continues at `log_end`, after the copy has reported an unexpected end offset.
    pub fn rewind_to(&self, generation: u64, log_end: i64) {
        let mut state = self.state.lock();
        if state.next.generation == generation {
            let LogRange { start, end } = state.positions.copy();
            if log_end != end {
                state.positions.copied(LogRange { start, end: log_end });
                state.copy_epoch = -1;
            }
            state.restart();
        }
    }

    /// Backs off after a transient failure, longer each time until something succeeds.
    pub fn back_off(&self, env: &Env) {
        let mut state = self.state.lock();
        let delays = state.delays.get_or_insert_with(|| RetryPolicy::FOREVER.delays(env));
        let delay = delays.advance();
        state.not_before = state.not_before.max(env.elapsed() + delay);
    }

    /// After an unknown outcome, nothing is fetched before this time on the monotonic clock.
    pub(crate) fn delay_resends(&self, until: Duration) {
        let mut state = self.state.lock();
        state.resends_not_before = state.resends_not_before.max(until);
    }

    /// Fetches the records with an unknown outcome again.
    pub(crate) fn rewind_to_resend(&self) {
        let mut state = self.state.lock();
        state.not_before = state.not_before.max(state.resends_not_before);
        drop(state);
        self.rewind_all();
    }

    /// Whether the partition waits for `towpath resume`.
    pub fn is_resumable(&self) -> bool {
        self.halt_kind() == Some(HaltKind::Resumable)
    }

    /// `None` unless the partition is halted.
    pub fn halt_kind(&self) -> Option<HaltKind> {
        let state = self.state.lock();
        state.halt.as_ref().map(|_| state.halt_kind)
    }

    /// Halts the partition until [`Replicator::clear`], and logs an error. A partition that is already halted
    /// keeps its reason, except that the re-creation of a topic replaces its deletion.
    pub(crate) fn halt(&self, kind: HaltKind, halt: Halt) {
        let state = &mut *self.state.lock();
        match &mut state.halt {
            None => {
                tracing::error!(partition = %self.id, reason = %halt.reason, fix = %halt.fix, "mirror halted");
                state.halt = Some(halt);
            }
            Some(known) if (state.halt_kind, kind) == (HaltKind::TopicDeleted, HaltKind::TopicRecreated) => {
                tracing::info!(partition = %self.id, reason = %halt.reason, "determined the cause of the halt");
                *known = Halt { since_ms: known.since_ms, ..halt };
            }
            Some(_) => return,
        }
        state.halt_kind = kind;
    }

    /// Ends the halt, and continues at the copy's end offset.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        if state.halt.take().is_some() {
            state.restart();
        }
    }

    /// Ends the halt and continues at `offset`. An operator has accepted the loss of the records before it.
    pub fn clear_from(&self, offset: i64) {
        let mut state = self.state.lock();
        if state.halt.take().is_some() {
            state.restart();
            state.next = Next::at(offset, -1, state.next.generation);
            state.loss_accepted_to = offset;
        }
    }

    /// The offset of the last [`Replicator::clear_from`]. The two sides may differ before it.
    pub fn loss_accepted_to(&self) -> i64 {
        self.state.lock().loss_accepted_to
    }

    pub fn halted(&self) -> Option<Halt> {
        self.state.lock().halt.clone()
    }

    /// Records a response of the shared fetch session in which the partition is unchanged.
    pub(crate) fn record_idle(&self, at: Duration) {
        let mut state = self.state.lock();
        let source = IdleEnd { end: state.positions.source_high_watermark, at };
        let target = IdleEnd { end: state.positions.target_log_end, at };
        state.last_idle = Some(Both { source, target });
    }

    /// `None` if the partition has never been idle.
    pub fn last_idle(&self, side: Side) -> Option<IdleEnd> {
        self.state.lock().last_idle.map(|ends| ends[side])
    }

    pub fn positions(&self) -> Positions {
        self.state.lock().positions.clone()
    }
}

fn fetched_range(at: FetchAt, to: i64, last_epoch: i32) -> FetchedRange {
    FetchedRange { from: at.offset, to, generation: at.generation, last_epoch }
}

impl State {
    /// Two fetchers can request the same offset while the partition changes its leader or its worker.
    fn expects(&self, at: FetchAt) -> bool {
        self.next.generation == at.generation && self.next.offset == at.offset && self.halt.is_none()
    }

    fn restart(&mut self) {
        let offset = self.positions.copied_to();
        self.next = Next::at(offset, self.copy_epoch, self.next.generation + 1);
    }
}

impl Next {
    /// Counts an empty response below the high watermark.
    fn empty(&mut self, at: FetchAt, high_watermark: i64) -> FetchOutcome {
        if self.empty_below < 0 {
            self.empty_below = high_watermark;
        }
        if !at.alone {
            self.empty_with_others += 1;
            return FetchOutcome::Nothing;
        }
        self.empty_alone += 1;
        if self.empty_alone >= EMPTY_ALONE_MAX {
            FetchOutcome::Gap { end: self.empty_below }
        } else {
            FetchOutcome::Nothing
        }
    }
}

/// The log of the copy when mirroring starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedLog {
    pub log_start: i64,
    pub log_end: i64,
    /// The leader epoch of the last batch, or a later epoch without batches; -1 if unknown.
    pub last_epoch: i32,
}

/// One partition of the origin's fetch response.
#[derive(Clone, Copy, Debug)]
pub struct FetchedPartition {
    pub log_start: i64,
    pub high_watermark: i64,
    /// The high watermark, or the last stable offset with `read_committed`.
    pub readable_end: i64,
    /// The offset after the last complete batch, and that batch's leader epoch; `None` if the response has no
    /// batch.
    pub end: Option<(i64, i32)>,
}

/// The acknowledgement of one range, with the copy's offsets.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    pub log_start: i64,
    pub log_end: i64,
    /// Largest record timestamp of the range, ms; −1: none.
    pub timestamp_ms: i64,
    /// The leader epoch of the range's last batch, or -1 if the range has no batches.
    pub last_epoch: i32,
    /// Bytes of batches in the range.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicator(log_end: i64) -> Replicator {
        let id = TopicPartition::new("views", 0);
        let copied_log = CopiedLog { log_start: 0, log_end, last_epoch: 2 };
        Replicator::new(id, Uuid::nil(), Direction::Forward, copied_log)
    }

    fn response(high_watermark: i64, end: Option<(i64, i32)>) -> FetchedPartition {
        FetchedPartition { log_start: 0, high_watermark, readable_end: high_watermark, end }
    }

    fn next(replicator: &Replicator) -> FetchAt {
        replicator.fetch_at(Duration::MAX).unwrap()
    }

    fn sent(seen: FetchOutcome) -> FetchedRange {
        match seen {
            FetchOutcome::Range(range) => range,
            other => panic!("{other:?}"),
        }
    }

    fn acknowledgement_at(log_end: i64) -> Acknowledgement {
        Acknowledgement { log_start: 0, log_end, timestamp_ms: -1, last_epoch: 3, bytes: 1 }
    }

    #[test]
    fn only_the_first_of_two_responses_for_an_offset_is_written() {
        let replicator = replicator(10);
        let at = next(&replicator);
        sent(replicator.fetched(at, response(40, Some((30, 3))), 1));
        assert!(matches!(replicator.fetched(at, response(40, Some((20, 3))), 1), FetchOutcome::Nothing));
        assert_eq!(next(&replicator).offset, 30);
    }

    #[test]
    fn a_rewound_partition_continues_after_its_records_in_flight() {
        use crate::maps::{Author, Both, incarnation};

        let replicator = replicator(0);
        let mapping = OffsetMapping::new(incarnation(Uuid::nil(), Uuid::nil()), Both::default());
        let mapping = replicator.attach_mapping(|| Arc::new(Mutex::new(mapping)));
        mapping.lock().set_author(Side::Target, Author { id: 1, epoch: 0, sequence: 0 });
        sent(replicator.fetched(next(&replicator), response(40, Some((30, 3))), 1));
        mapping.lock().send(Side::Source, &(0..20), 20).unwrap();
        assert_eq!(next(&replicator).offset, 30);

        replicator.rewind_all();
        assert_eq!(replicator.fetch_at(Duration::MAX), None);
        assert!(mapping.lock().acknowledged(Side::Source, 0, 0..20));
        replicator.sync_with_mapping(&mapping.lock());
        assert_eq!(next(&replicator).offset, 20);
    }

    #[test]
    fn a_failed_range_is_read_again_and_later_ones_are_stale() {
        let replicator = replicator(10);
        let first = next(&replicator);
        assert_eq!((first.offset, first.last_epoch), (10, 2));
        let range = sent(replicator.fetched(first, response(40, Some((20, 3))), 1));
        let second = next(&replicator);
        assert_eq!((second.offset, second.last_epoch), (20, 3));
        let later = sent(replicator.fetched(second, response(40, Some((30, 3))), 2));
        assert!(replicator.has_range_in_flight(next(&replicator)));
        replicator.rewind(range.generation);
        assert!(!replicator.has_range_in_flight(next(&replicator)));
        assert_eq!((next(&replicator).offset, next(&replicator).last_epoch), (10, 2));
        assert!(!replicator.is_current(later.generation));
        // A response to a fetch made before the rewind must not move the position.
        assert!(matches!(replicator.fetched(second, response(40, Some((30, 3))), 3), FetchOutcome::Nothing));
        assert_eq!(next(&replicator).offset, 10);
    }

    #[test]
    fn empty_responses_among_others_never_prove_a_gap() {
        let replicator = replicator(10);
        for round in 0..20 {
            let at = FetchAt { alone: false, ..next(&replicator) };
            assert!(matches!(replicator.fetched(at, response(12 + round, None), 1), FetchOutcome::Nothing));
        }
        assert_eq!(next(&replicator).offset, 10);
    }

    #[test]
    fn a_partition_with_an_empty_response_is_fetched_alone_to_confirm_a_gap() {
        let replicator = replicator(10);
        let mut fetched_alone = 0;
        let (at, end) = loop {
            let at = next(&replicator);
            fetched_alone += u32::from(at.alone);
            if let FetchOutcome::Gap { end } =
                replicator.fetched(at, response(12 + i64::from(fetched_alone), None), 1)
            {
                break (at, end);
            }
            assert_eq!(next(&replicator).offset, 10);
        };
        // The gap ends at the high watermark of the first empty response.
        assert_eq!((fetched_alone, end), (EMPTY_ALONE_MAX, 12));
        let range = replicator.pass_gap(at, end).unwrap();
        assert_eq!((range.from, range.to), (10, 12));
        assert_eq!((next(&replicator).offset, next(&replicator).alone), (12, false));
    }

    #[test]
    fn a_batch_ends_the_doubt_about_a_gap() {
        let replicator = replicator(10);
        for _ in 0..EMPTY_WITH_OTHERS_MAX + EMPTY_ALONE_MAX - 1 {
            assert!(matches!(
                replicator.fetched(next(&replicator), response(12, None), 1),
                FetchOutcome::Nothing
            ));
        }
        sent(replicator.fetched(next(&replicator), response(12, Some((11, 3))), 1));
        assert!(!next(&replicator).alone);
        assert!(matches!(
            replicator.fetched(next(&replicator), response(12, None), 1),
            FetchOutcome::Nothing
        ));
    }

    #[test]
    fn a_moved_log_start_is_sent_once_and_again_after_a_rewind() {
        let replicator = replicator(10);
        let idle = FetchedPartition { log_start: 4, high_watermark: 10, readable_end: 10, end: None };
        let range = sent(replicator.fetched(next(&replicator), idle, 1));
        assert_eq!((range.from, range.to), (10, 10));
        assert!(matches!(replicator.fetched(next(&replicator), idle, 1), FetchOutcome::Nothing));
        replicator.rewind(range.generation);
        sent(replicator.fetched(next(&replicator), idle, 1));
        replicator.acknowledged(Acknowledgement { log_start: 4, ..acknowledgement_at(10) });
        assert!(matches!(replicator.fetched(next(&replicator), idle, 3), FetchOutcome::Nothing));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_back_off_longer_each_time_until_something_succeeds() {
        let (env, replicator) = (Env::seeded(1, 0), replicator(10));
        let mut waits = Vec::new();
        for _ in 0..8 {
            let since = env.elapsed();
            replicator.back_off(&env);
            while replicator.fetch_at(env.elapsed()).is_none() {
                env.sleep(Duration::from_millis(1)).await;
            }
            waits.push(env.elapsed() - since);
        }
        assert!(waits[0] < Duration::from_millis(80) && waits[7] > Duration::from_secs(1), "{waits:?}");
        replicator.acknowledged(acknowledgement_at(20));
        let since = env.elapsed();
        replicator.back_off(&env);
        assert!(replicator.fetch_at(since + Duration::from_millis(80)).is_some());
    }

    #[test]
    fn a_partition_that_turns_reads_the_other_side_from_the_common_end_on() {
        let replicator = replicator(10);
        let before = next(&replicator);
        sent(replicator.fetched(before, response(20, Some((20, 3))), 1));
        replicator.acknowledged(acknowledgement_at(20));
        let ends = OffsetMapping::new(
            crate::maps::incarnation(Uuid::nil(), Uuid::nil()),
            crate::maps::Both { source: 20, target: 20 },
        );
        replicator.turn(Direction::Back, &ends, 5);
        assert!(matches!(replicator.fetched(before, response(30, Some((30, 3))), 6), FetchOutcome::Nothing));
        let at = next(&replicator);
        assert_eq!((at.offset, at.last_epoch, at.has_more), (20, -1, false));
        sent(replicator.fetched(at, response(35, Some((25, 8))), 7));
        let positions = replicator.positions();
        assert_eq!((positions.target_log_end, positions.source_high_watermark), (35, 20));
        replicator.acknowledged(acknowledgement_at(25));
        assert_eq!(replicator.positions().source_high_watermark, 25);
        replicator.rewind_all();
        assert_eq!(next(&replicator).offset, 25);
    }

    fn halt(reason: &str, since_ms: i64) -> Halt {
        Halt { reason: reason.into(), fix: String::new(), command: None, since_ms }
    }

    #[test]
    fn a_halted_partition_is_not_read_until_it_is_cleared() {
        let replicator = replicator(10);
        replicator.halt(HaltKind::TopicRecreated, halt("re-created", 5));
        replicator.halt(HaltKind::Other, halt("second", 6));
        assert!(replicator.fetch_at(Duration::MAX).is_none());
        assert_eq!(replicator.halted().unwrap().reason, "re-created");
        replicator.clear();
        assert_eq!(next(&replicator).offset, 10);
        replicator.halt(HaltKind::Expired, halt("lost", 7));
        replicator.clear_from(30);
        assert_eq!((next(&replicator).offset, next(&replicator).last_epoch), (30, -1));
    }

    #[test]
    fn a_recreation_replaces_only_a_deletion_as_the_reason_of_a_halt() {
        use HaltKind::{Other, Resumable, TopicDeleted, TopicRecreated};
        for (first, kind, reason) in [
            (TopicDeleted, TopicRecreated, "second"),
            (Resumable, Resumable, "first"),
            (Other, Other, "first"),
        ] {
            let replicator = replicator(10);
            replicator.halt(first, halt("first", 5));
            replicator.halt(TopicRecreated, halt("second", 6));
            replicator.halt(TopicDeleted, halt("third", 7));
            assert_eq!((replicator.halt_kind(), replicator.halted()), (Some(kind), Some(halt(reason, 5))));
            replicator.clear();
            assert_eq!(replicator.halt_kind(), None);
        }
    }
}
