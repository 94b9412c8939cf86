//! The diff uses source offsets. Where the target's offsets differ, its records are read through the
//! partition's offset map.
//!
//! The diff does not trust the map: a record that the map omits is a difference, unless it is a direct write
//! or the copy of one. [`super::unmapped`] compares those.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::TopicPartition;

use super::reader::PartitionRange;
use crate::Mirror;
use crate::maps::{Excerpt, SharedOffsetMapping};

/// Translates offsets between the sides of a comparison. By default, both sides have the same offsets.
#[derive(Clone, Default)]
pub(super) enum Numbering {
    #[default]
    Identical,
    Live(Arc<Mirror>),
    /// What a worker has received from the service.
    Snapshot {
        is_produced: bool,
        partitions: Arc<BTreeMap<TopicPartition, PartitionSnapshot>>,
    },
}

pub(super) struct PartitionSnapshot {
    committed_before: i64,
    mapping: Option<SharedOffsetMapping>,
    is_partial: bool,
}

/// A [`Numbering`] within a job.
#[derive(Serialize, Deserialize)]
pub(super) struct NumberingExcerpt {
    is_produced: bool,
    partitions: Vec<PartitionExcerpt>,
}

#[derive(Serialize, Deserialize)]
struct PartitionExcerpt {
    id: TopicPartition,
    committed_before: i64,
    map: Option<Excerpt>,
}

/// How much of each offset map a job contains.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    Range,
    Whole,
}

/// Translates the offsets of one partition.
pub(super) struct PartitionNumbering(pub(super) Option<SharedOffsetMapping>);

impl Numbering {
    /// Whether the link writes to the target as a producer. The target then has only committed records, with
    /// the timestamp type CreateTime.
    pub(super) fn is_produced(&self) -> bool {
        match self {
            Numbering::Identical => false,
            Numbering::Live(mirror) => !mirror.features.keeps_offsets,
            Numbering::Snapshot { is_produced, .. } => *is_produced,
        }
    }

    pub(super) fn is_written_back(&self) -> bool {
        matches!(self, Numbering::Live(mirror) if mirror.origin() == Side::Target)
    }

    /// The source offset before which only committed records are compared: the link does not write aborted
    /// records back.
    pub(super) fn committed_before(&self, id: &TopicPartition) -> i64 {
        match self {
            Numbering::Identical => 0,
            Numbering::Live(mirror) if mirror.produces() => i64::MAX,
            Numbering::Live(_) => self.of(id).0.map_or(0, |mapping| mapping.lock().end().source),
            Numbering::Snapshot { partitions, .. } => partitions.get(id).map_or(0, |it| it.committed_before),
        }
    }

    pub(super) fn of(&self, id: &TopicPartition) -> PartitionNumbering {
        PartitionNumbering(match self {
            Numbering::Identical => None,
            Numbering::Live(mirror) => {
                let replicator = mirror.partition(id).map(|mirrored| mirrored.replicator);
                replicator.filter(|one| one.displaced().is_some()).and_then(|one| one.mapping().cloned())
            }
            Numbering::Snapshot { partitions, .. } => partitions.get(id).and_then(|it| it.mapping.clone()),
        })
    }

    /// Whether only the offsets of the compared range can be translated.
    pub(super) fn is_partial(&self, id: &TopicPartition) -> bool {
        match self {
            Numbering::Identical | Numbering::Live(_) => false,
            Numbering::Snapshot { partitions, .. } => partitions.get(id).is_some_and(|it| it.is_partial),
        }
    }

    pub(super) fn excerpt(&self, ranges: &[PartitionRange], extent: Extent) -> NumberingExcerpt {
        let mut partitions = Vec::new();
        for PartitionRange { id, from, to } in ranges {
            let offsets = match extent {
                Extent::Range => *from..*to,
                Extent::Whole => 0..i64::MAX,
            };
            let map = self.of(id).0.map(|mapping| Excerpt::of(&mapping.lock(), offsets));
            partitions.push(PartitionExcerpt {
                id: id.clone(),
                committed_before: self.committed_before(id),
                map,
            });
        }
        NumberingExcerpt { is_produced: self.is_produced(), partitions }
    }

    pub(super) fn from_excerpt(excerpt: NumberingExcerpt) -> Result<Numbering, LinkerError> {
        let mut partitions = BTreeMap::new();
        for PartitionExcerpt { id, committed_before, map } in excerpt.partitions {
            let is_partial = map.as_ref().is_some_and(|map| map.is_partial);
            let mapping = map.map(Excerpt::into_mapping).transpose()?;
            let mapping = mapping.map(|mapping| Arc::new(Mutex::new(mapping)));
            partitions.insert(id, PartitionSnapshot { committed_before, mapping, is_partial });
        }
        Ok(Numbering::Snapshot { is_produced: excerpt.is_produced, partitions: Arc::new(partitions) })
    }
}

impl PartitionNumbering {
    /// Translates a range of source offsets into the offsets of `side`.
    pub(super) fn range_on(&self, side: Side, range: &PartitionRange) -> PartitionRange {
        let Some(mapping) = self.0.as_ref().filter(|_| side == Side::Target) else { return range.clone() };
        let mapping = mapping.lock();
        let [from, to] = [range.from, range.to].map(|offset| mapping.next_counterpart(Side::Source, offset));
        PartitionRange { id: range.id.clone(), from, to }
    }

    /// The target's offset of the first mapped record from this source offset on.
    pub(super) fn on_target(&self, at_source: i64) -> i64 {
        self.0.as_ref().map_or(at_source, |mapping| mapping.lock().next_counterpart(Side::Source, at_source))
    }

    /// Translates the target's log start offset into a source offset.
    pub(super) fn start(&self, at_target: i64) -> i64 {
        self.0.as_ref().map_or(at_target, |mapping| mapping.lock().last_counterpart(Side::Target, at_target))
    }

    /// Translates the target's end offset into a source offset.
    pub(super) fn end(&self, at_target: i64) -> i64 {
        self.0.as_ref().map_or(at_target, |mapping| mapping.lock().next_counterpart(Side::Target, at_target))
    }

    /// The source's offset of the first of these offsets of `side`; `None` unless all of them have
    /// counterparts.
    pub(super) fn paired(&self, side: Side, offsets: Range<i64>) -> Option<i64> {
        let first = offsets.start;
        let Some(mapping) = self.0.as_ref().map(|mapping| mapping.lock()) else { return Some(first) };
        if !mapping.unmapped(side, offsets).is_empty() {
            return None;
        }
        match side {
            Side::Source => Some(first),
            Side::Target => Some(mapping.next_counterpart(side, first)),
        }
    }

    /// The offset under which a record of `side` is compared; `None` for a direct write or its copy.
    ///
    /// # Errors
    /// The target has a record that nothing accounts for.
    pub(super) fn record(
        &self,
        side: Side,
        id: &TopicPartition,
        offset: i64,
    ) -> Result<Option<i64>, LinkerError> {
        let Some(mapping) = self.0.as_ref().map(|mapping| mapping.lock()) else { return Ok(Some(offset)) };
        match (side, mapping.record(side, offset)) {
            (_, None) if mapping.is_direct_write_or_copy(side, offset) => Ok(None),
            (Side::Source, _) => Ok(Some(offset)),
            (Side::Target, Some(at_source)) => Ok(Some(at_source)),
            (Side::Target, None) => Err(LinkerError::Answer {
                side,
                problem: format!("{id} has a record at offset {offset} that is not in the offset map"),
                fix: "run the diff again; if the error repeats, the record is missing on the source".into(),
            }),
        }
    }
}
