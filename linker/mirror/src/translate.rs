//! Translates offsets of one cluster to offsets of the other, exactly or not at all.
//!
//! On the bundled broker, every mirrored record keeps its offset. A Kafka target assigns its own offsets, and
//! direct writes shift offsets on either kind of target: then the partition's offset map is used
//! ([`crate::maps`]).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_offset_map::{Reason, SourceOffset, TargetOffset};
use towpath_wire::client::TopicPartition;

use crate::Mirror;
use crate::maps::OffsetMapping;
use crate::partition::positions::{LogRange, Positions};

/// Translates the offsets of one family.
#[derive(Clone)]
pub struct Translator {
    family: String,
    mirror: Arc<Mirror>,
}

/// An offset that has no exact counterpart in the other cluster, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{id} offset {offset} of the {side}: {reason}")]
pub struct Untranslatable {
    pub id: TopicPartition,
    pub side: Side,
    pub offset: i64,
    pub reason: String,
}

impl Translator {
    /// Translates for `family`, whose data path is `mirror`.
    pub fn new(family: &str, mirror: Arc<Mirror>) -> Translator {
        Translator { family: family.to_owned(), mirror }
    }

    /// The other side's exact counterpart of a committed offset (the next record to read) of `side`.
    ///
    /// # Errors
    /// [`Untranslatable`] with the reason: not mirrored, before the start, past the end.
    pub fn position(&self, side: Side, id: &TopicPartition, offset: i64) -> Result<i64, Untranslatable> {
        let within = |known: LogRange| match side {
            Side::Source => counterpart(SourceOffset, offset, known),
            Side::Target => counterpart(TargetOffset, offset, known),
        };
        let mapped = self.mapped(id, |mapping, positions| {
            let start = mapping.start()[side].max(positions.of(side).start);
            within(LogRange { start, end: positions.mirrored_to(side) })
                .map(|_| mapping.position(side, offset))
        });
        let found =
            mapped.unwrap_or_else(|| within(self.held(id).map_err(|error| error.to_string())?.copy()));
        found.map_err(|reason| Untranslatable { id: id.clone(), side, offset, reason })
    }

    /// Where a group that has committed `offset` on `side` continues on the other side: at the exact
    /// counterpart. A committed offset outside the log has none and is copied as it is, so that the
    /// consumer's own `auto.offset.reset` decides, as it would have here; where nothing is left to read, it
    /// is the end.
    ///
    /// # Errors
    /// [`Untranslatable`]: the partition is not mirrored, or not up to this offset yet.
    pub fn resumes_at(&self, side: Side, id: &TopicPartition, offset: i64) -> Result<i64, Untranslatable> {
        if Safeguard::Translation.is_off() {
            return Ok(offset);
        }
        let exact = self.position(side, id, offset);
        let mapped = self.mapped(id, |mapping, positions| {
            // If the log is fully mirrored, an offset beyond its end keeps its distance from the end.
            let is_whole = positions.lag_messages() == 0
                && positions.origin_answered_ms > 0
                && !mapping.flight().is_unknown
                && !mapping.flight().has_padding();
            let (there, LogRange { start, end }) =
                (mapping.position(side, offset), positions.of(side.other()));
            (offset <= positions.mirrored_to(side) || is_whole).then_some(if is_whole && start >= end {
                there.max(end)
            } else {
                there
            })
        });
        if let Some(mapped) = mapped {
            return mapped.map_or(exact, Ok);
        }
        let Ok(positions) = self.held(id) else { return exact };
        match (exact, fallback_offset(side, offset, &positions)) {
            // Records that this side still holds may be deleted on the other, up to its end.
            (Ok(there), Some(carried)) => Ok(there.max(carried)),
            (Err(_), Some(carried)) => Ok(carried),
            (exact, None) => exact,
        }
    }

    /// As [`Translator::resumes_at`], for the offset sync of a group that is still consuming. The result never
    /// exceeds the end of the copy, even without a known lag: the group may have passed a stalled mirror, and after
    /// the loss of the origin, it would skip the new records that take those offsets.
    ///
    /// # Errors
    /// [`Untranslatable`]: the partition is not mirrored.
    pub fn resumes_by_now(
        &self,
        side: Side,
        id: &TopicPartition,
        offset: i64,
    ) -> Result<i64, Untranslatable> {
        let is_mapped = self.mapped(id, |_, _| ()).is_some();
        let is_capped = |positions: &Positions| {
            if positions.direction.origin() != side {
                false
            } else if positions.lag_messages() > 0 {
                // A group that is ahead of a lagging mirror has no counterpart yet, which blocks its cutover.
                side == Side::Target
            } else {
                positions.origin_answered_ms > 0
            }
        };
        let positions = self.held(id).ok().filter(|positions| is_mapped || is_capped(positions));
        let offset = positions.map_or(offset, |positions| offset.min(positions.mirrored_to(side)));
        self.resumes_at(side, id, offset)
    }

    /// The other side's offsets in which direct writes cause redelivery for a group that moves from `offset`.
    pub fn repeated(&self, side: Side, id: &TopicPartition, offset: i64) -> Option<Range<i64>> {
        self.mapped(id, |mapping, _| mapping.repeated(side, offset))?
    }

    /// Whether the records from `offset` on that a group may have read on `side` have the same offsets on the
    /// other side. `read_to` is an upper bound of those offsets, if one is known.
    pub fn is_identical_from(
        &self,
        side: Side,
        id: &TopicPartition,
        offset: i64,
        read_to: Option<i64>,
    ) -> bool {
        let Some(placed) = self.mirror.partition(id) else { return false };
        let Some(mapping) = placed.replicator.mapping() else { return true };
        let mapping = mapping.lock();
        let origin = self.mirror.origin();
        // The map lacks an open transaction, which a `read_uncommitted` consumer has read, and whose end can
        // still shift its records.
        let is_decided = side != origin
            || !self.mirror.produces()
            || mapping.pads_every_gap(origin.other())
            || read_to.is_some_and(|read_to| read_to <= mapping.end()[side]);
        is_decided && mapping.is_identical_from(offset)
    }

    /// Translates end offsets of the target to the source.
    pub fn source_ends(&self, mut ends: BTreeMap<TopicPartition, i64>) -> BTreeMap<TopicPartition, i64> {
        for (id, end) in &mut ends {
            *end = self.mapped(id, |mapping, _| mapping.next_counterpart(Side::Target, *end)).unwrap_or(*end);
        }
        ends
    }

    /// The source's offset after the last record that the target has deleted, given the target's log start
    /// offset.
    pub fn source_start(&self, id: &TopicPartition, target_start: i64) -> i64 {
        self.mapped(id, |mapping, _| mapping.last_counterpart(Side::Target, target_start))
            .unwrap_or(target_start)
    }

    /// Reads the partition's offset map; `None` if both sides have identical offsets.
    fn mapped<T>(
        &self,
        id: &TopicPartition,
        inspect: impl FnOnce(&OffsetMapping, &Positions) -> T,
    ) -> Option<T> {
        let replicator = self.mirror.partition(id)?.replicator;
        let mapping = replicator.mapping()?.lock();
        (!self.mirror.features.keeps_offsets || !mapping.is_identity())
            .then(|| inspect(&mapping, &replicator.positions()))
    }

    /// The last known offsets of a partition on both sides.
    ///
    /// # Errors
    /// The partition is not mirrored.
    pub fn held(&self, id: &TopicPartition) -> Result<Positions, LinkerError> {
        let mirrored = self.mirror.partition(id).ok_or_else(|| {
            LinkerError::refused(
                format!("family {} does not mirror {id}", self.family),
                "specify a topic and partition that `towpath status` lists",
            )
        })?;
        Ok(mirrored.replicator.positions())
    }
}

/// The same offset if the mirror holds it or ends there, otherwise why it has no counterpart. `of_side` makes
/// the offsets in the reason those of the side that `offset` belongs to.
fn counterpart<O: Display>(
    of_side: fn(i64) -> O,
    offset: i64,
    LogRange { start, end }: LogRange,
) -> Result<i64, String> {
    let reason: Reason<O, O> = if offset < start {
        Reason::BeforeStart { start: of_side(start) }
    } else if offset > end {
        Reason::PastEnd { end: of_side(end) }
    } else {
        return Ok(offset);
    };
    Err(reason.to_string())
}

/// The translation of a committed offset without an exact counterpart, or `None` if the mirror has not
/// reached that offset yet. Offsets are identical on both sides.
fn fallback_offset(side: Side, offset: i64, positions: &Positions) -> Option<i64> {
    let mirrored = positions.lag_messages() == 0;
    // Until the origin has responded, the copy's end offset is only a lower bound of the origin's.
    let known = positions.origin_answered_ms > 0;
    if side == positions.direction.origin() && !(mirrored && known) && offset > positions.copy().end {
        return None;
    }
    let LogRange { start, end } = positions.of(side.other());
    let nothing_to_read = mirrored && start >= end;
    Some(if nothing_to_read { offset.max(end) } else { offset })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::positions::Direction;

    fn with_logs(
        (source_start, source_end): (i64, i64),
        (target_start, target_end): (i64, i64),
    ) -> Positions {
        Positions {
            source_log_start: source_start,
            source_high_watermark: source_end,
            target_log_start: target_start,
            target_log_end: target_end,
            origin_answered_ms: 1,
            ..Positions::default()
        }
    }

    #[test]
    fn an_offset_is_its_own_counterpart_from_the_log_start_to_the_end_of_the_mirror() {
        let positions = with_logs((0, 4_000), (1_000, 3_000));
        for offset in [1_000, 2_999, 3_000] {
            assert_eq!(counterpart(SourceOffset, offset, positions.copy()), Ok(offset));
            assert_eq!(counterpart(TargetOffset, offset, positions.copy()), Ok(offset));
        }
        assert_eq!(
            counterpart(SourceOffset, 999, positions.copy()).unwrap_err(),
            "before the log start, source offset 1000"
        );
        assert_eq!(
            counterpart(TargetOffset, 3_001, positions.copy()).unwrap_err(),
            "past the end of the mirrored records, target offset 3000"
        );
    }

    #[test]
    fn a_committed_offset_outside_the_log_is_copied_as_it_is() {
        for side in [Side::Source, Side::Target] {
            assert_eq!(fallback_offset(side, 500, &with_logs((1_000, 3_000), (1_000, 3_000))), Some(500));
            assert_eq!(fallback_offset(side, 9_000, &with_logs((0, 3_000), (0, 3_000))), Some(9_000));
        }
        // The mirror lags a little; what retention deleted stays deleted.
        assert_eq!(fallback_offset(Side::Source, 500, &with_logs((1_000, 3_001), (1_000, 3_000))), Some(500));
        assert_eq!(fallback_offset(Side::Source, 500, &with_logs((1_000, 3_000), (1_000, 1_000))), Some(500));
    }

    #[test]
    fn where_nothing_is_left_to_read_the_committed_offset_is_the_end() {
        for side in [Side::Source, Side::Target] {
            assert_eq!(fallback_offset(side, 500, &with_logs((1_000, 1_000), (1_000, 1_000))), Some(1_000));
        }
        // The other side still has what this one deleted.
        assert_eq!(fallback_offset(Side::Target, 500, &with_logs((400, 1_000), (1_000, 1_000))), Some(500));
    }

    #[test]
    fn an_offset_that_is_not_mirrored_yet_is_not_translated() {
        assert_eq!(fallback_offset(Side::Source, 500, &with_logs((0, 1_000), (0, 0))), None);
        assert_eq!(fallback_offset(Side::Source, 1_001, &with_logs((0, 1_000), (0, 900))), None);
    }

    #[test]
    fn while_the_target_is_written_first_the_source_is_its_copy() {
        let back = Positions { direction: Direction::Back, ..with_logs((0, 900), (0, 1_000)) };
        assert_eq!(counterpart(TargetOffset, 900, back.copy()), Ok(900));
        assert!(counterpart(TargetOffset, 901, back.copy()).is_err());
        assert_eq!(fallback_offset(Side::Target, 901, &back), None);
        assert_eq!(fallback_offset(Side::Source, 901, &back), Some(901));
    }

    #[test]
    fn a_source_that_has_not_responded_yet_may_have_more_than_the_mirror() {
        let silent = Positions { origin_answered_ms: 0, ..with_logs((0, 1_000), (0, 1_000)) };
        assert_eq!(fallback_offset(Side::Source, 1_001, &silent), None);
        // What the mirror holds is known without a response.
        assert_eq!(fallback_offset(Side::Source, 1_000, &silent), Some(1_000));
        assert_eq!(fallback_offset(Side::Target, 1_001, &silent), Some(1_001));
    }
}
