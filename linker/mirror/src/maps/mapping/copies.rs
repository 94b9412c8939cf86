//! What an offset map records about copies of direct writes, beside their offsets: whether a restart must
//! count them, and whether their order has been checked. `side` is always the side that has the direct
//! writes.

use std::ops::Range;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};
use towpath_linker_base::error::Side;

use super::{Author, Copying, OffsetMapping};

/// Bounds an entry of the log. After a restart, the last saved step applies to all later copies, which can
/// only report more keys.
const SAVED_STEPS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CopyNotes {
    /// Whether batches are copied without a save before each, so that a restart must count the copies.
    are_counted: bool,
    last_copy_ms: Option<i64>,
    unchecked: Option<UncheckedCopies>,
    /// Writes the repairs on the other side. The link mirrors its records like those of an application.
    repairer: Option<Author>,
    order: KeyOrder,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) attempts: Vec<CopyAttempt>,
    /// The latest direct writes that were deleted before they were copied. No cluster shows them any more, so the
    /// save that skips them must also keep them.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<Range<i64>>,
    /// A person has acknowledged the deletions before this offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledged_to: Option<i64>,
    /// See [`OffsetMapping::abandoned_copy`].
    #[serde(skip_serializing_if = "Option::is_none")]
    abandoned_from: Option<i64>,
}

/// A batch that was sent with the copier's next sequence number. A repetition differs if the log cleaner has removed
/// direct writes meanwhile, and the broker appends whichever batch arrives first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyAttempt {
    /// The offset after the batch's last direct write.
    pub to: i64,
    pub records: i64,
}

impl CopyNotes {
    pub(super) fn is_empty(&self) -> bool {
        *self == CopyNotes::default()
    }
}

/// The part of the state that a restart discards.
#[derive(Clone, Debug, Default)]
pub(super) struct CopyState {
    /// Whether this service has counted the copies of the service before it.
    has_counted: bool,
    /// The copier's producer ID and epoch, and the revision from which on a restart counts their batches.
    counted_copier: Option<(i64, i16)>,
    counted_since: u64,
    /// Whether no earlier service can have sent a batch with the copier's next sequence number.
    owns_sequence: bool,
}

/// The keys whose records have different orders on the two sides. A key counts once in each check that finds
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyOrder {
    /// Keys of a topic without compaction.
    pub reordered: u64,
    /// Keys of a compacted topic whose newest record was appended again.
    pub repaired: u64,
    /// Keys of a compacted topic that may not end with their newest record.
    pub uncertain: u64,
    /// When a reordered or uncertain key was last found.
    pub last_alarm_ms: Option<i64>,
}

impl KeyOrder {
    pub fn merge(&mut self, other: KeyOrder) {
        self.reordered += other.reordered;
        self.last_alarm_ms = self.last_alarm_ms.max(other.last_alarm_ms);
        self.uncertain += other.uncertain;
        self.repaired += other.repaired;
    }
}

/// Copies that may follow records which their direct writes precede. All offsets are those of the side with
/// the copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncheckedCopies {
    pub offsets: Range<i64>,
    /// At most one for each run of the map.
    #[serde(serialize_with = "first_steps")]
    steps: Vec<Step>,
}

/// The direct writes of the copies from offset `copy` on precede the records from offset `overtaken_from` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Step {
    copy: i64,
    overtaken_from: i64,
}

fn first_steps<S: Serializer>(steps: &[Step], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(steps.iter().take(SAVED_STEPS_MAX))
}

impl UncheckedCopies {
    /// The applications' records from this offset up to `copy` precede the copy here, and follow the direct
    /// write on its side.
    pub fn overtaken_from(&self, copy: i64) -> i64 {
        self.steps.get(self.step_of(copy)).map_or(copy, |step| step.overtaken_from.min(copy))
    }

    /// Includes the steps that a save omits.
    pub(crate) fn serialize_whole<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("UncheckedCopies", 2)?;
        fields.serialize_field("offsets", &self.offsets)?;
        fields.serialize_field("steps", &self.steps)?;
        fields.end()
    }

    fn step_of(&self, copy: i64) -> usize {
        self.steps.partition_point(|step| step.copy <= copy).saturating_sub(1)
    }
}

impl OffsetMapping {
    pub fn copy_attempts(&self, side: Side) -> &[CopyAttempt] {
        &self.notes.sides[side].copies.attempts
    }

    pub fn note_copy_attempt(&mut self, side: Side, attempt: CopyAttempt) {
        if !self.copy_attempts(side).contains(&attempt) {
            self.notes.sides[side].copies.attempts.push(attempt);
            self.revision += 1;
        }
    }

    pub fn are_copies_counted(&self, side: Side) -> bool {
        self.notes.sides[side].copies.are_counted
    }

    /// Chooses how a restart finds the copies, unless some may still have to be found in the current way.
    pub fn set_copies_counted(&mut self, side: Side, are_counted: bool) {
        let was_counted = self.are_copies_counted(side);
        let knows_all_copies = self.copy_state[side].has_counted && self.copy_state[side].owns_sequence;
        let is_settled = self.copying(side).is_none() && (!was_counted || knows_all_copies);
        if is_settled && was_counted != are_counted {
            self.notes.sides[side].copies.are_counted = are_counted;
            let state = &mut self.copy_state[side];
            state.has_counted = true;
            state.owns_sequence = true;
            state.counted_copier = None;
            state.counted_since = 0;
            self.revision += 1;
        }
        self.track_copier(side);
    }

    /// Sets the producer that copies the direct writes of `side`.
    pub fn set_copier_of(&mut self, side: Side, copier: Author) {
        self.notes.sides[side.other()].copier = Some(copier);
        self.revision += 1;
    }

    /// Whether a restart would find the copier's next batch although the map is not saved before it.
    pub fn may_copy_unsaved(&mut self, side: Side) -> bool {
        self.track_copier(side);
        self.are_copies_counted(side)
            && self.copy_attempts(side).len() <= 1
            && self.is_saved(self.copy_state[side].counted_since)
    }

    fn track_copier(&mut self, side: Side) {
        let copier = self.copier(side.other()).map(|copier| (copier.id, copier.epoch));
        let state = &mut self.copy_state[side];
        if state.counted_copier != copier {
            state.counted_copier = copier;
            state.counted_since = self.revision;
        }
    }

    /// After a restart, any of the waiting direct writes may have a copy.
    pub(super) fn uncounted_copies(&self, side: Side) -> Option<Copying> {
        if !self.are_copies_counted(side) || self.copy_state[side].has_counted {
            return None;
        }
        let waiting = self.strays(side)?;
        Some(Copying { to: waiting.end, lands_from: self.earliest_copy(side, waiting.start) })
    }

    pub fn end_count(&mut self, side: Side) {
        self.copy_state[side].has_counted = true;
    }

    /// Retention has deleted the whole tail of `side`. Copies of its direct writes must not be counted for
    /// later ones.
    pub(super) fn abandon_count(&mut self, side: Side) {
        let state = &self.copy_state[side];
        // While direct writes wait, their next read finds the deletion.
        let may_have_copies = !state.has_counted || (!state.owns_sequence && self.strays(side).is_none());
        if self.are_copies_counted(side) && may_have_copies {
            self.abandon_copy(side);
        }
    }

    /// The broker has acknowledged a batch of this service, which has thereby passed any batch of an earlier one.
    pub fn note_copy_acknowledged(&mut self, side: Side) {
        self.copy_state[side].owns_sequence = true;
    }

    /// Begins a new epoch, so that a late copy of removed direct writes is not taken for a copy of later ones.
    pub fn abandon_copy(&mut self, side: Side) {
        let Some(copier) = self.copier(side.other()) else { return };
        if !self.copy_attempts(side).is_empty() || !self.copy_state[side].owns_sequence {
            self.note_abandoned_copy(side);
        }
        self.copy_state[side].owns_sequence = true;
        self.set_copier_of(side, copier.renewed());
    }

    /// The log cleaner has removed uncopied direct writes. If an earlier service has sent them without a save, its
    /// sequence numbers are counted for later records, which are then never copied.
    pub fn note_compacted_writes(&mut self, side: Side) {
        if self.are_copies_counted(side) && !self.copy_state[side].owns_sequence {
            self.note_abandoned_copy(side);
        }
    }

    fn note_abandoned_copy(&mut self, side: Side) {
        let first = self.strays(side).map_or(self.end()[side], |waiting| waiting.start);
        let lands_from = self.earliest_copy(side, first);
        if self.abandoned_copy(side).is_none() {
            self.notes.sides[side].copies.abandoned_from = Some(lands_from);
            self.revision += 1;
        }
    }

    /// The lowest offset at which the other side may get a copy that the map will never have. A broker accepts the
    /// old epoch until it has appended a batch of the new one.
    pub fn abandoned_copy(&self, side: Side) -> Option<i64> {
        self.notes.sides[side].copies.abandoned_from
    }

    /// Every read finds the deletion again until a copy has passed it, even after its acknowledgement.
    pub fn note_deleted_writes(&mut self, side: Side, offsets: Range<i64>) {
        let copies = &mut self.notes.sides[side].copies;
        let new = offsets.start.max(copies.acknowledged_to.unwrap_or(0))..offsets.end;
        if !new.is_empty() && copies.deleted.as_ref() != Some(&new) {
            copies.deleted = Some(new);
            self.revision += 1;
        }
    }

    /// The offsets of direct writes that were deleted before they were copied, until they are acknowledged.
    pub fn deleted_writes(&self, side: Side) -> Option<Range<i64>> {
        self.notes.sides[side].copies.deleted.clone()
    }

    /// The end of the latest [`OffsetMapping::deleted_writes`], acknowledged or not.
    pub fn deleted_to(&self, side: Side) -> Option<i64> {
        self.deleted_writes(side)
            .map(|deleted| deleted.end)
            .max(self.notes.sides[side].copies.acknowledged_to)
    }

    /// Ends [`OffsetMapping::deleted_writes`] and [`OffsetMapping::abandoned_copy`].
    pub fn acknowledge_lost_writes(&mut self, side: Side) {
        let copies = &mut self.notes.sides[side].copies;
        if let Some(deleted) = copies.deleted.take() {
            copies.acknowledged_to = Some(deleted.end);
        }
        copies.abandoned_from = None;
        self.revision += 1;
    }

    /// A lower bound for the offset of a waiting direct write's copy, whichever service has sent the copy.
    pub fn earliest_copy(&self, side: Side, direct: i64) -> i64 {
        let copied = self.copied().filter(|crossing| crossing.side == side);
        copied
            .map(|crossing| crossing.offsets[side.other()].end)
            .fold(self.last_counterpart(side, direct), i64::max)
    }

    /// Records a batch of copies for the check of their order. `parts` has the first offset and the number of
    /// records of each group of consecutive direct writes in the batch.
    pub fn note_copies(&mut self, side: Side, parts: &[(i64, i64)], copies: Range<i64>, now_ms: i64) {
        let mut unchecked = self.notes.sides[side].copies.unchecked.take();
        let mut copy = copies.start;
        for &(direct, records) in parts {
            let step = Step { copy, overtaken_from: self.first_following(side, direct) };
            copy += records;
            if let Some(UncheckedCopies { offsets, steps }) = &mut unchecked {
                offsets.end = copies.end;
                if steps.last().is_none_or(|last| last.overtaken_from < step.overtaken_from) {
                    steps.push(step);
                }
            } else if step.overtaken_from < copies.start {
                unchecked = Some(UncheckedCopies { offsets: copies.clone(), steps: vec![step] });
            }
        }
        let notes = &mut self.notes.sides[side].copies;
        notes.unchecked = unchecked;
        notes.last_copy_ms = Some(now_ms);
        self.revision += 1;
    }

    /// The first offset of the other side whose record `side` has, or will have, after its direct write at
    /// `direct`.
    fn first_following(&self, side: Side, direct: i64) -> i64 {
        let other = side.other();
        // After a change of direction, both sides have direct writes.
        let copied =
            self.copied().filter(|crossing| crossing.side == other && direct < crossing.offsets[side].end);
        copied
            .map(|crossing| crossing.offsets[other].start)
            .chain(self.strays(other).map(|waiting| waiting.start))
            .fold(self.next_counterpart(side, direct), i64::min)
    }

    pub fn last_copy_ms(&self, side: Side) -> Option<i64> {
        self.notes.sides[side].copies.last_copy_ms
    }

    pub fn unchecked_copies(&self, side: Side) -> Option<&UncheckedCopies> {
        self.notes.sides[side].copies.unchecked.as_ref()
    }

    /// Records the result for the copies before offset `to`.
    pub fn end_order_check(&mut self, side: Side, to: i64, found: KeyOrder) {
        let notes = &mut self.notes.sides[side].copies;
        notes.order.merge(found);
        notes.unchecked.take_if(|unchecked| unchecked.offsets.end <= to);
        if let Some(unchecked) = &mut notes.unchecked {
            unchecked.offsets.start = to;
            let first = unchecked.step_of(to);
            unchecked.steps.drain(..first);
        }
        self.revision += 1;
    }

    pub fn key_order(&self, side: Side) -> KeyOrder {
        self.notes.sides[side].copies.order
    }

    pub fn repairer(&self, side: Side) -> Option<Author> {
        self.notes.sides[side].copies.repairer
    }

    pub fn set_repairer(&mut self, side: Side, repairer: Author) {
        self.notes.sides[side].copies.repairer = Some(repairer);
        self.revision += 1;
    }
}
