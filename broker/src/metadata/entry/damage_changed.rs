//! The damage that brokers have found, and the losses that an operator has accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_wire::private::DamagedOffsets;
use uuid::Uuid;

use super::Rejection;
use crate::metadata::{Image, ObjectId, PartitionId, SegmentRange, Span};

/// The number of the newest accepted gaps that are remembered, about 1 MB of a checkpoint.
const ACCEPTED_MAX: usize = 8_192;

/// Offsets that an object should have, and that cannot be read from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub partition: PartitionId,
    pub first_offset: i64,
    pub last_offset: i64,
    pub object: ObjectId,
}

impl Gap {
    /// Every broker reads each of the found gaps again in every round.
    pub const FOUND_MAX: usize = 128;

    pub fn of(span: Span<'_>) -> Gap {
        let partition = match span {
            Span::Range(range) => (range.topic_id, range.partition),
            Span::Page(page) => page.partition,
        };
        Gap {
            partition,
            first_offset: span.base_offset(),
            last_offset: span.last_offset(),
            object: span.object(),
        }
    }

    pub fn within(range: &SegmentRange, first_offset: i64, last_offset: i64) -> Gap {
        Gap { first_offset, last_offset, ..Gap::of(Span::Range(range)) }
    }

    /// A deleted topic is named by its ID.
    pub fn describe(&self, image: &Image) -> DamagedOffsets {
        let (topic_id, partition) = self.partition;
        DamagedOffsets {
            topic: image
                .topic_by_id(topic_id)
                .map_or_else(|| topic_id.to_string(), |topic| topic.name.clone()),
            partition,
            first_offset: self.first_offset,
            last_offset: self.last_offset,
            object: format!("segments/{}", self.object),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Damage {
    pub found: BTreeSet<Gap>,
    /// The oldest first.
    pub accepted: Vec<Gap>,
    /// The last offset at which each partition of an internal topic has lost records, by topic ID and index.
    lost_at: BTreeMap<Uuid, BTreeMap<i32, i64>>,
    /// The version of the image when the records of a WAL were last given up. Their offsets were assigned again.
    pub wal_lost_version: Option<u64>,
}

impl Damage {
    /// A lost record may have superseded any record of this internal partition before the returned offset.
    pub fn lost_at(&self, (topic_id, index): PartitionId) -> i64 {
        self.lost_at.get(&topic_id).and_then(|offsets| offsets.get(&index)).copied().unwrap_or(0)
    }

    /// Whether a coordinator may have lost any of its records.
    pub fn has_lost_states(&self) -> bool {
        !self.lost_at.is_empty()
    }

    fn set_lost_at(&mut self, (topic_id, index): PartitionId, offset: i64) {
        self.lost_at.entry(topic_id).or_default().insert(index, offset);
    }

    /// An earlier loss may have been at a higher offset, which the log no longer reaches.
    pub(super) fn record_wal_loss(&mut self, version: u64, lost_at: &[(PartitionId, i64)]) {
        self.wal_lost_version = Some(version);
        for (partition, offset) in lost_at {
            self.set_lost_at(*partition, *offset);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DamageChanged {
    Checked {
        found: Vec<Gap>,
        ended: Vec<Gap>,
    },
    /// Precedes the entry that replaces `ranges`, and voids it if any of them has changed.
    Accepted {
        object: ObjectId,
        ranges: Vec<SegmentRange>,
        gaps: Vec<Gap>,
        /// The number of the object's ranges that only a lost index page has listed.
        unlisted: u32,
    },
}

impl DamageChanged {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        match self {
            DamageChanged::Checked { found, ended } => {
                let known = &mut Arc::make_mut(&mut image.damage).found;
                known.retain(|gap| !ended.contains(gap));
                known.extend(found.iter().take(Gap::FOUND_MAX.saturating_sub(known.len())));
            }
            DamageChanged::Accepted { object, ranges, gaps, unlisted } => {
                if ranges
                    .iter()
                    .any(|range| image.span_at(Gap::of(Span::Range(range))) != Some(Span::Range(range)))
                {
                    return Err(Rejection::IndexChanged(*object));
                }
                image.objects.change(*object, |row| {
                    let released = row.sealed_ranges.min(*unlisted);
                    row.sealed_ranges -= released;
                    row.live_ranges -= released;
                });
                let accepted = &mut Arc::make_mut(&mut image.damage).accepted;
                accepted.extend(gaps);
                accepted.drain(..accepted.len().saturating_sub(ACCEPTED_MAX));
                for gap in gaps {
                    if image.topic_by_id(gap.partition.0).is_some_and(|topic| topic.internal) {
                        let offset = gap.last_offset.max(image.damage.lost_at(gap.partition));
                        Arc::make_mut(&mut image.damage).set_lost_at(gap.partition, offset);
                    }
                }
            }
        }
        Ok(())
    }
}

impl Image {
    /// The first span that has any of the gap's offsets.
    pub fn span_at(&self, gap: Gap) -> Option<Span<'_>> {
        let span = self.segments(gap.partition.0, gap.partition.1)?.spans_from(gap.first_offset).next();
        span.filter(|span| span.base_offset() <= gap.last_offset)
    }
}
