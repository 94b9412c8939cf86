//! The part of an offset map that a worker needs to compare a range. Pure.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::LinkerError;
use towpath_offset_map::{PartitionMap, SourceOffset};

use super::mapping::{Notes, OffsetMapping};

#[derive(Serialize, Deserialize)]
pub(crate) struct Excerpt {
    /// [`PartitionMap::to_bytes`] in base64.
    map: String,
    notes: Notes,
    /// Whether runs were omitted. Their offsets appear to be unmapped.
    pub is_partial: bool,
}

impl Excerpt {
    /// Translates these source offsets, their end and their counterparts as `mapping` does.
    pub fn of(mapping: &OffsetMapping, offsets: Range<i64>) -> Excerpt {
        let map = mapping.map.with_runs_around(SourceOffset(offsets.start), SourceOffset(offsets.end));
        Excerpt {
            is_partial: map.runs().len() < mapping.map.runs().len(),
            notes: mapping.direct_write_notes(),
            map: STANDARD.encode(map.to_bytes()),
        }
    }

    pub fn into_mapping(self) -> Result<OffsetMapping, LinkerError> {
        let bytes = STANDARD.decode(self.map).ok();
        let map = bytes.and_then(|bytes| PartitionMap::from_bytes(&bytes).ok());
        let map = map.ok_or_else(|| LinkerError::Bug("an excerpt of an offset map is invalid".into()))?;
        Ok(OffsetMapping::loaded(map, self.notes))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use towpath_linker_base::error::Side::{Source, Target};
    use uuid::Uuid;

    use super::super::{Author, Both, Copying, incarnation};
    use super::*;

    /// Each step has a gap on the source, direct writes on the target, and then three mirrored records.
    fn mapping(steps: &[(i64, i64)]) -> OffsetMapping {
        let author = Author { id: 7, epoch: 0, sequence: 0 };
        let mut mapping = OffsetMapping::new(incarnation(Uuid::nil(), Uuid::nil()), Both::default());
        mapping.set_author(Target, author);
        for &(gap, direct_writes) in steps {
            let end = mapping.end();
            let (from, at) = (end.source + gap, end.target + direct_writes);
            mapping.skip(Source, end.source..from);
            if let (2, Some(waiting)) = (gap, mapping.strays(Target)) {
                mapping.end_copy(Target, waiting.end, end.source..from);
            }
            mapping.send(Source, &(from..from + 3), 3).unwrap();
            assert!(mapping.acknowledged(Source, from, at..at + 3));
        }
        if let Some(waiting) = mapping.strays(Target) {
            let copying = Copying { to: waiting.end, lands_from: mapping.end().source };
            mapping.begin_copy(Target, copying, author);
        }
        mapping
    }

    proptest! {
        #[test]
        fn an_excerpt_translates_its_range_as_the_map_does(
            steps in prop::collection::vec((0..3_i64, 0..3_i64), 0..30),
            from in 0..100_i64,
            length in 1..30_i64,
        ) {
            let map = mapping(&steps);
            let to = from + length;
            let sent = serde_json::to_vec(&Excerpt::of(&map, from..to)).unwrap();
            let excerpt = serde_json::from_slice::<Excerpt>(&sent).unwrap().into_mapping().unwrap();
            let on_target = map.next_counterpart(Source, from)..map.next_counterpart(Source, to);
            for (side, offsets) in [(Source, from..to), (Target, on_target)] {
                prop_assert_eq!(excerpt.unmapped(side, offsets.clone()), map.unmapped(side, offsets.clone()));
                for offset in offsets.start..=offsets.end {
                    prop_assert_eq!(excerpt.record(side, offset), map.record(side, offset));
                    prop_assert_eq!(excerpt.is_direct_write_or_copy(side, offset), map.is_direct_write_or_copy(side, offset));
                    prop_assert_eq!(excerpt.next_counterpart(side, offset), map.next_counterpart(side, offset));
                    prop_assert_eq!(excerpt.last_counterpart(side, offset), map.last_counterpart(side, offset));
                }
            }
        }
    }

    #[test]
    fn an_excerpt_does_not_grow_with_the_map() {
        let map = mapping(&[(1, 0); 1_000]);
        let excerpt = Excerpt::of(&map, 2_001..2_003);
        assert!(excerpt.is_partial);
        assert_eq!(excerpt.into_mapping().unwrap().map.runs().len(), 2);
        assert!(!Excerpt::of(&map, 0..i64::MAX).is_partial);
    }
}
