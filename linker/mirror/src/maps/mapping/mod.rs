//! The offset map of one partition, for a cluster that assigns its own offsets to the records that the link
//! writes. Pure.
//!
//! Records keep their order, so the map follows from what is *skipped* on each side: markers, aborted and
//! compacted records on the side that is read, records of other writers (direct writes) on the side that is
//! written. All other offsets correspond one to one.
//!
//! A skip on the side that is read is saved before any later record is sent. After a crash the link therefore
//! only counts its own records in the other side's tail ([`OffsetMapping::reconcile_tail`]), whatever
//! compaction has done to the originals meanwhile.

mod alignment;
mod copies;
mod fence;

use std::collections::VecDeque;
use std::ops::{Index, IndexMut, Range};

use serde::{Deserialize, Serialize};
use towpath_offset_map::{Incarnation, PartitionMap, Run, SourceOffset, TargetOffset, TopicId};
use towpath_wire::client::admin::ProducerIdentity;

pub use self::alignment::Alignment;
pub use self::copies::{CopyAttempt, KeyOrder, UncheckedCopies};
use self::copies::{CopyNotes, CopyState};
pub use self::fence::FenceStep;
use towpath_linker_base::error::Side;

/// The maximum number of crossings for each side. Further crossings are merged, so a group whose committed
/// offset is among them gets more redeliveries, but misses no record.
const CROSSINGS_MAX: usize = 64;
/// Sequence numbers count up to the largest `i32`, and begin again at 0.
const SEQUENCES: i64 = 1 << 31;
/// No batch begins at this sequence number or later. Redpanda rejects a batch whose numbers wrap, and no
/// batch has 2^30 records.
const SEQUENCES_PER_EPOCH: i32 = 1 << 30;

/// One value for each side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Both<T> {
    /// The value for the source cluster.
    pub source: T,
    /// The value for the target cluster.
    pub target: T,
}

impl<T> Index<Side> for Both<T> {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        if side == Side::Source { &self.source } else { &self.target }
    }
}

impl<T> IndexMut<Side> for Both<T> {
    fn index_mut(&mut self, side: Side) -> &mut T {
        if side == Side::Source { &mut self.source } else { &mut self.target }
    }
}

/// An idempotent producer of the link in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
    /// The sequence number of the producer's next record.
    pub sequence: i32,
}

impl Author {
    /// Matches no batch of any log.
    pub(crate) const NEVER_USED: Author = Author { id: i64::MIN, epoch: 0, sequence: 0 };

    /// A producer that has not written any record.
    pub fn new(given: ProducerIdentity) -> Author {
        Author { id: given.producer_id, epoch: given.producer_epoch, sequence: 0 }
    }

    /// The producer's state after it has written `records` more records.
    pub fn after(self, records: i64) -> Author {
        Author { sequence: ((i64::from(self.sequence) + records) % SEQUENCES) as i32, ..self }
    }

    /// Whether its next batch needs a new epoch. This does not depend on the batch, so no batch of unknown
    /// outcome has this number.
    pub fn is_exhausted(self) -> bool {
        self.sequence >= SEQUENCES_PER_EPOCH
    }

    /// The producer with its epoch bumped. A broker accepts the new epoch regardless of its producer state
    /// (KIP-360).
    pub fn renewed(self) -> Author {
        Author { epoch: self.epoch.saturating_add(1), sequence: 0, ..self }
    }
}

/// The state of a partition that is saved together with its offset map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notes {
    sides: Both<SideNotes>,
    crossings: Vec<Crossing>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alignment: Option<Alignment>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parted: Option<Both<Range<i64>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    remaining_fillers: Option<Range<i64>>,
    /// See [`OffsetMapping::history_end`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history_end: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SideNotes {
    /// Offsets after the map's end that get no counterpart; in order, none adjacent to another.
    skipped: VecDeque<Range<i64>>,
    /// The producer that writes mirrored records to this side.
    author: Option<Author>,
    /// The producer that copies the other side's direct writes to this side.
    copier: Option<Author>,
    /// Unmapped records in this range are direct writes that have not been copied to the other side.
    strays: Option<Range<i64>>,
    copying: Option<Copying>,
    #[serde(default, skip_serializing_if = "CopyNotes::is_empty")]
    copies: CopyNotes,
    /// Offsets that this side had acknowledged, and then lacked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lost: Option<Range<i64>>,
    /// The removed offsets before the record that is sent as a probe; see [`fence`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    probed_gap: Option<Range<i64>>,
}

/// A batch of direct writes whose copy to the other side has an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copying {
    /// The exclusive end offset of the direct writes in the batch.
    pub to: i64,
    /// The lowest offset that the copy can have on the other side.
    pub lands_from: i64,
}

/// Direct writes and their copies. Both sides have these records, but in a different order relative to the
/// mirrored records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crossing {
    /// The side that received the direct writes.
    pub side: Side,
    /// The direct writes and their copies are the unmapped records in these ranges.
    pub offsets: Both<Range<i64>>,
    /// The number of direct writes, or 0 if the range had only markers or aborted records.
    pub records: u64,
}

impl Crossing {
    /// The other side's offset of the first of these records from `offset` on. `None` if a range also
    /// contains other offsets.
    fn counterpart(&self, side: Side, offset: i64) -> Option<i64> {
        let (here, there, records) = (&self.offsets[side], &self.offsets[side.other()], self.records as i64);
        let is_dense = here.end - here.start == records && there.end - there.start == records;
        is_dense.then(|| there.start + (offset - here.start).clamp(0, records))
    }
}

/// A batch after the map's end, on the side that is written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TailBatch {
    pub offsets: Range<i64>,
    /// The base sequence number, if the link's producer wrote the batch.
    pub sequence: Option<i32>,
    /// Whether these are markers that only fill offsets.
    pub is_padding: bool,
}

/// The requests in flight to the written side. This state is not saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InFlightState {
    /// Increases with each reset, such as after an unknown outcome. Responses of an earlier round are
    /// ignored.
    pub round: u64,
    /// Whether a request has an unknown outcome. Nothing is fetched or sent until the log's tail is
    /// reconciled.
    pub is_unknown: bool,
    /// The number of records that await a response.
    pub records: i64,
    /// The origin's offset after the last record in flight.
    to: i64,
    /// Whether a request for padding awaits its response.
    pub is_padding: bool,
    /// Markers of padding that were acknowledged, at offsets that are not known yet.
    padded: i64,
    /// The origin's offset of a gap that needs a probe, while the records before that gap are mirrored.
    stops_at: Option<i64>,
    /// The origin has no record for the probe before this offset.
    searched_to: Option<i64>,
}

impl InFlightState {
    /// Whether the written side may have padding after the end of the map.
    pub fn has_padding(self) -> bool {
        self.is_padding || self.padded > 0
    }

    /// Whether records that begin at this offset would follow those in flight without a gap.
    pub fn is_continued_by(self, offset: i64) -> bool {
        self.records == 0 || self.to == offset
    }
}

/// The offset map of one partition, with all that is needed to continue it.
#[derive(Clone, Debug)]
pub struct OffsetMapping {
    pub(super) map: PartitionMap,
    pub(super) notes: Notes,
    /// Counts changes.
    pub(super) revision: u64,
    /// The revision that the store has, and where the map ended then.
    pub(super) saved: (u64, Both<i64>),
    /// The last revision that must be saved before more is sent.
    write_ahead: u64,
    /// The revision in which a producer ID or epoch was last set.
    producer_revision: u64,
    flight: InFlightState,
    /// For each origin: no record from this offset on was sent in the current epoch. Unbounded after a restart.
    numbered_to: Both<i64>,
    copy_state: Both<CopyState>,
    was_filled: bool,
}

impl OffsetMapping {
    /// Creates the map of a partition that has no mirrored records yet.
    pub fn new(incarnation: Incarnation, start: Both<i64>) -> OffsetMapping {
        let map = PartitionMap::new(incarnation, SourceOffset(start.source), TargetOffset(start.target));
        OffsetMapping { revision: 1, ..OffsetMapping::loaded(map, Notes::default()) }
    }

    pub(super) fn loaded(map: PartitionMap, notes: Notes) -> OffsetMapping {
        let saved = (0, both(map.end()));
        OffsetMapping {
            map,
            notes,
            revision: 0,
            saved,
            write_ahead: 0,
            producer_revision: 0,
            flight: InFlightState::default(),
            numbered_to: Both { source: i64::MAX, target: i64::MAX },
            copy_state: Both::default(),
            was_filled: false,
        }
    }

    /// The ids of both topics.
    pub fn incarnation(&self) -> Incarnation {
        self.map.incarnation()
    }

    /// The first offset that the map covers on each side.
    pub fn start(&self) -> Both<i64> {
        both(self.map.start())
    }

    /// The exclusive end offset of the map on each side.
    pub fn end(&self) -> Both<i64> {
        both(self.map.end())
    }

    /// The end offsets of the saved map. After a restart, the link reads the log's tail from these offsets.
    pub fn saved_end(&self) -> Both<i64> {
        self.saved.1
    }

    /// Whether every offset is its own counterpart.
    pub fn is_identity(&self) -> bool {
        let (start, end) = (self.start(), self.end());
        let first = self.map.runs().first().map_or(0, |run| run.length as i64);
        start.source == start.target && end.source == end.target && first == end.source - start.source
    }

    /// Whether direct writes or missing padding give any record different offsets on the two sides. Padded
    /// gaps do not.
    pub fn is_shifted(&self) -> bool {
        self.identical_end().is_none()
            || self.map.runs().iter().map(offsets_of).any(|run| run.source != run.target)
    }

    /// The offset that both sides have reached; `None` if their latest records have different offsets.
    pub fn identical_end(&self) -> Option<i64> {
        let is_aligned = self.map.runs().last().map(offsets_of).is_none_or(|run| run.source == run.target);
        let has_direct_writes = self.strays(Side::Source).is_some() || !self.crossings().is_empty();
        (is_aligned && !has_direct_writes).then(|| self.end().source.min(self.end().target))
    }

    /// The first run that ends after `offset`, and the one before it.
    fn adjacent_runs(&self, side: Side, offset: i64) -> [Option<Both<Range<i64>>>; 2] {
        let runs = self.map.runs();
        let next = runs.partition_point(|run| offsets_of(run)[side].end <= offset);
        [runs.get(next), runs[..next].last()].map(|run| run.map(offsets_of))
    }

    /// The other side's offset of the first mapped record at or after `offset`. Beyond the map's end, offsets
    /// are assumed to correspond one to one.
    pub fn next_counterpart(&self, side: Side, offset: i64) -> i64 {
        match &self.adjacent_runs(side, offset)[0] {
            Some(run) => run[side.other()].start + (offset - run[side].start).max(0),
            None => self.end()[side.other()].saturating_add((offset - self.end()[side]).max(0)),
        }
    }

    /// The other side's offset after the last mapped record before `offset`.
    pub fn last_counterpart(&self, side: Side, offset: i64) -> i64 {
        match (self.record(side, offset - 1), &self.adjacent_runs(side, offset)[1]) {
            (Some(last), _) => last + 1,
            (None, Some(before)) => before[side.other()].end,
            (None, None) => self.start()[side.other()],
        }
    }

    /// The other side's offset of the record at `offset`, or `None` if that offset is skipped.
    pub fn record(&self, side: Side, offset: i64) -> Option<i64> {
        let is_mapped = offset >= self.end()[side] || self.next_unmapped(side, offset) > offset;
        is_mapped.then(|| self.next_counterpart(side, offset))
    }

    /// `offset`, or the end of the run that it is in.
    pub fn next_unmapped(&self, side: Side, offset: i64) -> i64 {
        let [run, _] = self.adjacent_runs(side, offset);
        run.filter(|run| run[side].contains(&offset)).map_or(offset, |run| run[side].end)
    }

    /// The ranges within `offsets` for which [`OffsetMapping::record`] has no counterpart, in order.
    pub fn unmapped(&self, side: Side, offsets: Range<i64>) -> Vec<Range<i64>> {
        let (mut gaps, mut next) = (Vec::new(), offsets.start);
        let end = offsets.end.min(self.end()[side]);
        while next < end {
            let [run, _] = self.adjacent_runs(side, next);
            let run = run.map_or(end..end, |run| run[side].clone());
            if next < run.start {
                gaps.push(next..run.start.min(end));
            }
            next = run.end;
        }
        gaps
    }

    /// Translates an offset that a group has committed on `side`. The group resumes at the same record, or
    /// earlier if it would otherwise miss direct writes.
    pub fn position(&self, side: Side, offset: i64) -> i64 {
        if self.is_identical_at(offset) {
            return offset;
        }
        let unread = self.copied().filter(|crossing| offset < crossing.offsets[side].end);
        let unread = unread.map(|crossing| {
            crossing.counterpart(side, offset).unwrap_or(crossing.offsets[side.other()].start)
        });
        let first_uncopied = self.strays(side.other()).map(|strays| strays.start);
        let first_pending_copy =
            self.copying(side).filter(|copying| offset < copying.to).map(|copying| copying.lands_from);
        unread
            .chain(first_uncopied)
            .chain(first_pending_copy)
            .fold(self.next_counterpart(side, offset), i64::min)
    }

    /// The other side's offsets in which direct writes cause redelivery for a group that moves from `offset`.
    pub fn repeated(&self, side: Side, offset: i64) -> Option<Range<i64>> {
        if self.is_identical_at(offset) {
            return None;
        }
        let read = self.copied().filter(|crossing| offset > crossing.offsets[side].start);
        let read = read
            .map(|crossing| crossing.counterpart(side, offset).unwrap_or(crossing.offsets[side.other()].end));
        // The group may have consumed copies whose acknowledgement has not arrived.
        let pending_copy_end = self
            .copying(side.other())
            .filter(|copying| offset > copying.lands_from)
            .map(|copying| copying.to);
        let to = read.chain(pending_copy_end).fold(self.last_counterpart(side, offset), i64::max);
        Some(self.position(side, offset)..to).filter(|range| !range.is_empty())
    }

    fn copied(&self) -> impl Iterator<Item = &Crossing> {
        self.crossings().iter().filter(|crossing| crossing.records > 0)
    }

    /// Extends the map to `end`, with identical offsets on both sides.
    pub fn identical_through(&mut self, end: i64) {
        self.pair(end - self.end().source);
    }

    /// Extends the map by a batch that only the target has aborted. On the source, it is a direct write.
    pub fn keep_only_on_source(&mut self, offsets: Range<i64>) {
        self.record_direct_writes(Side::Source, offsets.end);
        self.skip(Side::Target, offsets);
    }

    /// Records that these offsets of `side` contain nothing to mirror.
    pub fn skip(&mut self, side: Side, offsets: Range<i64>) {
        let mut new = offsets.start.max(self.end()[side])..offsets.end;
        if new.is_empty() {
            return;
        }
        let skipped = &mut self.notes.sides[side].skipped;
        let first = skipped.partition_point(|known| known.end < new.start);
        let last = skipped.partition_point(|known| known.start <= new.end);
        for known in skipped.drain(first..last) {
            new = hull(&new, &known);
        }
        skipped.insert(first, new);
        self.advance_past_skipped();
        self.write_ahead = self.revision;
    }

    /// Whether any of these offsets is skipped, or mirrored already.
    pub fn is_any_skipped_or_mirrored(&self, side: Side, offsets: &Range<i64>) -> bool {
        offsets.start < self.end()[side]
            || self.skipped_from(side, offsets.start).is_some_and(|next| next.start < offsets.end)
    }

    /// The first range within `offsets` that is neither skipped nor mirrored.
    pub fn first_unmirrored(&self, side: Side, offsets: Range<i64>) -> Option<Range<i64>> {
        let mut start = offsets.start.max(self.end()[side]);
        if let Some(skipped) = self.skipped_from(side, start).filter(|skipped| skipped.start <= start) {
            start = skipped.end;
        }
        let end = self.skipped_from(side, start).map_or(offsets.end, |next| next.start.min(offsets.end));
        (start < end).then_some(start..end)
    }

    fn skipped_from(&self, side: Side, offset: i64) -> Option<&Range<i64>> {
        let skipped = &self.notes.sides[side].skipped;
        skipped.get(skipped.partition_point(|known| known.end <= offset))
    }

    /// The revision that must be saved before records are sent that follow what was skipped so far.
    pub fn write_ahead(&self) -> u64 {
        self.write_ahead
    }

    /// Whether the store has this revision.
    pub fn is_saved(&self, revision: u64) -> bool {
        self.saved.0 >= revision
    }

    /// The producer that writes mirrored records to `side`.
    pub fn author(&self, side: Side) -> Option<Author> {
        self.notes.sides[side].author
    }

    /// Sets the producer for `side`. No batch is sent until this change is saved.
    pub fn set_author(&mut self, side: Side, author: Author) {
        self.notes.sides[side].author = Some(author);
        self.notes.sides[side.other()].probed_gap = None;
        self.numbered_to[side.other()] = 0;
        self.flight.searched_to = None;
        self.revision += 1;
        (self.write_ahead, self.producer_revision) = (self.revision, self.revision);
    }

    /// Starts the next epoch of an exhausted author once all its batches are acknowledged. Returns whether it
    /// has done so.
    pub fn renew_if_exhausted(&mut self, side: Side) -> bool {
        let is_idle = self.flight.records == 0 && !self.flight.is_unknown;
        let exhausted = self.author(side).filter(|author| is_idle && author.is_exhausted());
        exhausted.inspect(|author| self.set_author(side, author.renewed())).is_some()
    }

    /// Whether the next batch must wait for a new epoch, or for the store: a restart recognises only the
    /// epoch that is saved.
    pub fn awaits_producer_epoch(&self, side: Side) -> bool {
        let next = self.author(side).map(|author| i64::from(author.sequence) + self.flight.records);
        !self.is_saved(self.producer_revision) || next.is_some_and(|next| next >= SEQUENCES_PER_EPOCH.into())
    }

    /// Whether the link writes to `side` under this producer id: the other side has those records.
    pub fn is_own(&self, side: Side, producer_id: i64) -> bool {
        self.own_producers(side).any(|own| own == producer_id)
    }

    pub fn own_producers(&self, side: Side) -> impl Iterator<Item = i64> + use<> {
        [self.author(side), self.copier(side)].into_iter().flatten().map(|own| own.id)
    }

    /// Whether another service has mirrored this batch to `origin`. This service changes its direction only
    /// when the map includes all batches that it has sent.
    pub fn is_opposite_write(&self, origin: Side, producer_id: i64, offset: i64) -> bool {
        offset >= self.end()[origin] && self.author(origin).is_some_and(|author| author.id == producer_id)
    }

    /// The offsets that `side` had acknowledged, and then lacked. The map is wrong from there on.
    pub fn lost(&self, side: Side) -> Option<Range<i64>> {
        self.notes.sides[side].lost.clone()
    }

    /// Records such a loss, or removes the record.
    pub fn set_lost(&mut self, side: Side, offsets: Option<Range<i64>>) {
        self.notes.sides[side].lost = offsets;
        self.revision += 1;
        self.write_ahead = self.revision;
    }

    /// A map that continues the write-back of `earlier`, the map of a source topic that was created again. Produce
    /// names the topic, so batches may have reached the new topic. With the same producer ID and skips,
    /// [`OffsetMapping::reconcile_tail`] maps those batches, and neither side gets their records twice.
    ///
    /// `first_mapped` is the first batch of the new topic that `earlier` has already mapped. The new map then
    /// begins at its records. A topic without an ID is not continued, because it may only have been truncated.
    pub fn continuing_write_back(
        earlier: &OffsetMapping,
        new: Incarnation,
        start: Both<i64>,
        first_mapped: Option<&TailBatch>,
    ) -> Option<OffsetMapping> {
        let (old, end) = (earlier.incarnation(), earlier.end().target);
        let is_recreated = old.source != new.source && start.target <= end;
        // An attempt that has crashed may have saved its result.
        let is_repeated = old.source == new.source && earlier.map.runs().is_empty();
        if !(is_recreated || is_repeated)
            || [old.source, new.source].contains(&TopicId::default())
            || old.target != new.target
            || earlier.strays(Side::Target).is_some()
        {
            return None;
        }
        let (mut author, mut target) = (earlier.author(Side::Source)?, end);
        if let Some(batch) = first_mapped {
            author.sequence = batch.sequence?;
            target = earlier.record(Side::Source, batch.offsets.start)?;
        }
        let mut mapping = OffsetMapping::new(new, Both { source: start.source, target });
        let skipped = earlier.notes.sides[Side::Target].skipped.iter().cloned();
        for offsets in earlier.unmapped(Side::Target, target..end).into_iter().chain(skipped) {
            mapping.skip(Side::Target, offsets);
        }
        mapping.set_author(Side::Source, author);
        mapping.numbered_to = earlier.numbered_to;
        mapping.notes.sides.target.probed_gap.clone_from(&earlier.notes.sides.target.probed_gap);
        Some(mapping)
    }

    /// The state of the requests in flight.
    pub fn flight(&self) -> InFlightState {
        self.flight
    }

    /// Discards the state of the requests in flight. `is_unknown` means that the broker may have appended
    /// them.
    pub fn reset_in_flight(&mut self, is_unknown: bool) {
        self.flight = InFlightState { round: self.flight.round + 1, is_unknown, ..InFlightState::default() };
    }

    /// Registers `records` records within `offsets` of `origin` as in flight, and returns the producer state
    /// for their batch. Returns `None` if they are out of order, an outcome is unknown, or no producer is
    /// set.
    pub fn send(&mut self, origin: Side, offsets: &Range<i64>, records: i64) -> Option<Author> {
        let next = self.flight.to.max(self.next_to_mirror(origin));
        let next = self
            .skipped_from(origin, next)
            .filter(|skipped| skipped.start <= next)
            .map_or(next, |skipped| skipped.end);
        let author =
            self.author(origin.other()).filter(|_| !self.flight.is_unknown && next == offsets.start)?;
        let author = author.after(self.flight.records);
        self.flight.records += records;
        self.flight.to = offsets.end;
        self.numbered_to[origin] = self.numbered_to[origin].max(offsets.end);
        Some(author)
    }

    /// How many markers `side` needs now, so that the next record gets the offset that it has on the other
    /// side.
    pub fn padding_due(&self, side: Side) -> i64 {
        let InFlightState { is_unknown, records, is_padding, .. } = self.flight;
        if is_unknown || is_padding || records > 0 { 0 } else { self.padding_missing(side) }
    }

    /// As [`OffsetMapping::padding_due`], but includes padding that must wait for requests in flight.
    pub fn padding_missing(&self, side: Side) -> i64 {
        if self.alignment().is_some() && (!self.pads_every_gap(side) || self.awaits_copies(side)) {
            return 0;
        }
        (self.next_to_mirror(side.other()) - self.padded_end(side)).max(0)
    }

    /// Where the log of the written side ends, unless it has records that the map lacks.
    pub fn padded_end(&self, side: Side) -> i64 {
        self.end()[side] + self.flight.padded
    }

    /// Padding is about to be sent.
    pub fn begin_padding(&mut self) {
        self.flight.is_padding = true;
    }

    /// The written side has acknowledged this many markers.
    pub fn end_padding(&mut self, markers: i64) {
        self.flight.is_padding = false;
        self.flight.padded += markers;
    }

    /// Records that the broker has appended the records that start at offset `from` of `origin` at the
    /// offsets `written`. Returns false if they do not continue the map.
    #[must_use]
    pub fn acknowledged(&mut self, origin: Side, from: i64, written: Range<i64>) -> bool {
        let (mut end, padded) = (self.end(), self.flight.padded);
        let gap = written.start - end[origin.other()];
        // Only the log shows which offsets of a larger gap are padding, and which are direct writes.
        let continues = from == end[origin] && if padded > 0 { gap == padded } else { gap >= 0 };
        if continues {
            end[origin.other()] += std::mem::take(&mut self.flight.padded);
            self.advance(end);
            self.flight.records -= written.end - written.start;
            self.written(origin.other(), written);
        }
        continues
    }

    /// Extends the map with the batches of `side` between the map's end and `end`. Compaction or retention
    /// may have removed batches there. The sequence number of the link's next batch shows how many of the
    /// removed records the link had written.
    ///
    /// # Errors
    /// Returns the offset of a batch of the link whose offset or sequence number contradicts the map.
    pub fn reconcile_tail(&mut self, side: Side, batches: &[TailBatch], end: i64) -> Result<(), i64> {
        let (mut removed, mut at) = (Vec::new(), self.end()[side]);
        for TailBatch { offsets, sequence, is_padding } in batches {
            removed.extend(Some(at..offsets.start).filter(|gap| !gap.is_empty()));
            // The log was truncated, and has grown again.
            if sequence.is_some() && offsets.start < at {
                return Err(offsets.start);
            }
            at = offsets.end;
            if *is_padding {
                self.flight.padded = (self.flight.padded - (offsets.end - offsets.start)).max(0);
                if removed.is_empty() {
                    self.record_direct_writes(side, offsets.start);
                }
                self.skip(side, offsets.clone());
            }
            let (Some(sequence), Some(author)) = (*sequence, self.author(side)) else { continue };
            let mut own_records = (i64::from(sequence) - i64::from(author.sequence)).rem_euclid(SEQUENCES);
            if own_records > removed.iter().map(|gap| gap.end - gap.start).sum() {
                return Err(offsets.start);
            }
            for gap in removed.drain(..) {
                let records = own_records.min(gap.end - gap.start);
                self.written(side, gap.start..gap.start + records);
                own_records -= records;
            }
            self.written(side, offsets.clone());
        }
        self.record_direct_writes(side, at);
        if at < end {
            self.abandon_count(side);
        }
        if at < end || !removed.is_empty() {
            // The producer of the removed records is unknown. If the link wrote them, it writes them again.
            self.skip(side, at..end);
            if let Some(author) = self.author(side) {
                self.set_author(side, author.renewed());
            }
        }
        Ok(())
    }

    fn written(&mut self, side: Side, offsets: Range<i64>) {
        self.record_direct_writes(side, offsets.start);
        let records = offsets.end - offsets.start;
        self.notes.sides[side].author = self.author(side).map(|author| author.after(records));
        self.pair(records);
    }

    fn record_direct_writes(&mut self, side: Side, to: i64) {
        let mut end = self.end();
        if to > end[side] {
            self.notes.sides[side].strays.get_or_insert(end[side]..to).end = to;
            end[side] = to;
            self.advance(end);
            self.advance_past_skipped();
        }
    }

    fn pair(&mut self, mut records: i64) {
        while records > 0 {
            let end = self.end();
            let room =
                |side| self.notes.sides[side].skipped.front().map_or(records, |next| next.start - end[side]);
            let length = records.min(room(Side::Source)).min(room(Side::Target));
            let run = Run {
                source: SourceOffset(end.source),
                target: TargetOffset(end.target),
                length: length as u64,
            };
            self.note_offsets(&offsets_of(&run));
            let appended = self.map.append(run);
            debug_assert!(appended.is_ok(), "a run begins at the end, and nothing skipped does");
            records -= length;
            self.advance_past_skipped();
        }
    }

    /// Moves the map's end past what is skipped there.
    fn advance_past_skipped(&mut self) {
        let mut end = self.end();
        for side in [Side::Source, Side::Target] {
            let skipped = &mut self.notes.sides[side].skipped;
            while let Some(next) = skipped.front().filter(|next| next.start <= end[side]) {
                end[side] = end[side].max(next.end);
                skipped.pop_front();
            }
        }
        self.advance(end);
    }

    fn advance(&mut self, end: Both<i64>) {
        let advanced = self.map.advance_end(SourceOffset(end.source), TargetOffset(end.target));
        debug_assert!(advanced.is_ok(), "ends only grow");
        self.revision += 1;
    }

    /// Forgets what both sides have deleted. A record that one side still has keeps its counterpart, so that
    /// a consumer there finds it out of range instead of skipping it unawares.
    pub fn trim(&mut self, log_start: Both<i64>) {
        let start = |side: Side| {
            log_start[side]
                .min(self.last_counterpart(side.other(), log_start[side.other()]))
                .min(self.end()[side])
        };
        self.map.advance_start(SourceOffset(start(Side::Source)), TargetOffset(start(Side::Target)));
        self.notes
            .parted
            .take_if(|parted| parted.source.end <= log_start.source && parted.target.end <= log_start.target);
        self.notes.remaining_fillers.take_if(|fillers| fillers.end <= log_start.target);
        self.notes.crossings.retain(|Crossing { offsets, .. }| {
            offsets.source.end > log_start.source || offsets.target.end > log_start.target
        });
    }

    /// The range of `side` with direct writes that have not been copied to the other side.
    pub fn strays(&self, side: Side) -> Option<Range<i64>> {
        self.notes.sides[side].strays.clone()
    }

    /// The direct writes that have been copied.
    pub fn crossings(&self) -> &[Crossing] {
        &self.notes.crossings
    }

    /// Whether an unmapped record at this offset is a direct write or its copy.
    pub fn is_direct_write_or_copy(&self, side: Side, offset: i64) -> bool {
        self.strays(side).is_some_and(|strays| strays.contains(&offset))
            || self.copying(side.other()).is_some_and(|copying| offset >= copying.lands_from)
            || self.crossings().iter().any(|crossing| crossing.offsets[side].contains(&offset))
    }

    /// Only the notes that [`OffsetMapping::is_direct_write_or_copy`] depends on. Their size is bounded.
    pub(super) fn direct_write_notes(&self) -> Notes {
        let mut notes = Notes { crossings: self.notes.crossings.clone(), ..Notes::default() };
        for side in [Side::Source, Side::Target] {
            notes.sides[side].strays = self.strays(side);
            notes.sides[side].copying = self.copying(side);
        }
        notes
    }

    /// The producer that copies the other side's direct writes to `side`.
    pub fn copier(&self, side: Side) -> Option<Author> {
        self.notes.sides[side].copier
    }

    /// The direct writes of `side` whose copy has an unknown outcome.
    pub fn copying(&self, side: Side) -> Option<Copying> {
        self.uncounted_copies(side).or(self.notes.sides[side].copying)
    }

    /// Records the intent to copy direct writes of `side`. They are sent once this change is saved.
    pub fn begin_copy(&mut self, side: Side, copying: Copying, copier: Author) {
        self.notes.sides[side].copying = Some(copying);
        self.notes.sides[side.other()].copier = Some(copier);
        self.revision += 1;
    }

    /// Records that the direct writes of `side` before offset `to` were copied to the offsets `copies`.
    pub fn end_copy(&mut self, side: Side, to: i64, copies: Range<i64>) {
        let Some(strays) = self.strays(side) else { return };
        let records = copies.end - copies.start;
        self.notes.sides[side.other()].copier = self.copier(side.other()).map(|copier| copier.after(records));
        self.notes.sides[side].strays = Some(to..strays.end).filter(|left| !left.is_empty());
        self.notes.sides[side].copying = None;
        self.notes.sides[side].copies.attempts.clear();
        let mut offsets = Both::<Range<i64>>::default();
        (offsets[side], offsets[side.other()]) = (strays.start..to, copies);
        if records > 0 {
            // The range may begin with aborted records. A batch of a partition that keeps its offsets has no
            // gaps.
            let mut batch = offsets.clone();
            batch[side].start = to - records;
            self.note_offsets(&batch);
        }
        let crossings = &mut self.notes.crossings;
        crossings.push(Crossing { side, offsets, records: records as u64 });
        let of_side: Vec<usize> =
            (0..crossings.len()).filter(|index| crossings[*index].side == side).collect();
        // Those that are shortest for their age, so that what a group repeats stays a small part of its lag.
        let cost = |pair: &&[usize]| {
            let (start, end) = (crossings[pair[0]].offsets[side].start, crossings[pair[1]].offsets[side].end);
            (i128::from(end - start) << 20) / i128::from((to - start).max(1))
        };
        if let Some(pair) = of_side.windows(2).min_by_key(cost).filter(|_| of_side.len() > CROSSINGS_MAX) {
            let second = crossings.remove(pair[1]);
            let first = &mut crossings[pair[0]];
            first.records += second.records;
            for side in [Side::Source, Side::Target] {
                first.offsets[side] = hull(&first.offsets[side], &second.offsets[side]);
            }
        }
        self.revision += 1;
    }
}

fn both((source, target): (SourceOffset, TargetOffset)) -> Both<i64> {
    Both { source: source.0, target: target.0 }
}

fn offsets_of(run: &Run) -> Both<Range<i64>> {
    Both { source: run.source.0..run.source_end().0, target: run.target.0..run.target_end().0 }
}

/// The smallest range that holds both.
fn hull(one: &Range<i64>, other: &Range<i64>) -> Range<i64> {
    match (one.is_empty(), other.is_empty()) {
        (true, _) => other.clone(),
        (_, true) => one.clone(),
        _ => one.start.min(other.start)..one.end.max(other.end),
    }
}
