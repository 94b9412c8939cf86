//! The damage that brokers have found, and the losses that an operator has accepted.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_wire::private::DamagedOffsets;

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
