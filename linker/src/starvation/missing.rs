//! The offsets of one cluster's log that the other cluster lacks. The clusters report the ends. The offset map
//! only translates them, and only between the two topics for which it was made.

use std::ops::Range;

use towpath_linker_mirror::Mirror;
use towpath_linker_mirror::maps::{Both, OffsetMapping};
use towpath_plans::Side;
use towpath_wire::client::TopicPartition;
use uuid::Uuid;

use super::logs::Log;

/// What the link knows of a partition.
struct Linked<'a> {
    origin: Side,
    /// Whether the written side assigns its own offsets, so that nothing after the map's end corresponds.
    produces: bool,
    /// Nil where the ID is unknown.
    topic_ids: Both<Uuid>,
    /// The earlier offsets are deleted, omitted by the plan's `start`, or computed again after a failover.
    starts: Both<i64>,
    mapping: Option<&'a OffsetMapping>,
}

/// The two logs of one partition.
pub(super) struct Comparison {
    /// For each side, in ascending order: its offsets that the other side lacks. A range may be empty.
    pub missing: Both<Vec<Range<i64>>>,
    pub is_source_recreated: bool,
}

/// A log is `None` if its cluster has no such partition.
pub(super) fn compare(mirror: &Mirror, id: &TopicPartition, logs: Both<Option<Log>>) -> Comparison {
    let compared = with_linked(mirror, id, |linked| Comparison {
        missing: Both {
            source: linked.missing(Side::Source, logs),
            target: linked.missing(Side::Target, logs),
        },
        is_source_recreated: logs.source.is_some_and(|log| linked.is_recreated(Side::Source, log)),
    });
    compared.unwrap_or_else(|| unmirrored(mirror.origin(), logs))
}

/// The offsets at which the other side still has the records at these `offsets` of `side`. The range may be
/// empty.
pub(super) fn retained_copies(
    mirror: &Mirror,
    id: &TopicPartition,
    side: Side,
    offsets: Range<i64>,
    logs: Both<Log>,
) -> Range<i64> {
    with_linked(mirror, id, |linked| linked.retained_copies(side, offsets, logs)).unwrap_or_default()
}

/// `None` if the partition is not mirrored.
fn with_linked<T>(mirror: &Mirror, id: &TopicPartition, inspect: impl FnOnce(&Linked<'_>) -> T) -> Option<T> {
    let origin = mirror.origin();
    let produces = mirror.produces();
    let placed = mirror.partition(id)?;
    let replicator = &placed.replicator;
    let positions = replicator.positions();
    let source_id = replicator.source_topic_id();
    let guard = replicator.mapping().map(|mapping| mapping.lock());
    let mapping = guard.as_deref();
    let target_id = mapping.map_or(Uuid::nil(), |mapping| Uuid::from_bytes(mapping.incarnation().target.0));
    let linked = Linked {
        origin,
        produces,
        topic_ids: Both { source: source_id, target: target_id },
        starts: Both {
            source: positions
                .source_log_start
                .max(replicator.start)
                .max(mirror.recomputed_tail_end(id).unwrap_or(0)),
            target: positions.target_log_start,
        },
        mapping,
    };
    Some(inspect(&linked))
}

/// A log on the other side may belong to an unrelated topic of the same name.
fn unmirrored(origin: Side, logs: Both<Option<Log>>) -> Comparison {
    let mut missing: Both<Vec<Range<i64>>> = Both::default();
    for side in [Side::Source, Side::Target] {
        if side == origin || logs[origin].is_none() {
            missing[side].extend(logs[side].map(|log| 0..log.end));
        }
    }
    Comparison { missing, is_source_recreated: false }
}

impl Linked<'_> {
    fn is_recreated(&self, side: Side, log: Log) -> bool {
        let linked = self.topic_ids[side];
        !linked.is_nil() && !log.topic_id.is_nil() && linked != log.topic_id
    }

    /// Fillers, markers and the range before the plan's `start` have no counterpart in the map.
    fn retained_copies(&self, side: Side, offsets: Range<i64>, logs: Both<Log>) -> Range<i64> {
        let other = side.other();
        if self.is_recreated(side, logs[side]) || self.is_recreated(other, logs[other]) {
            return Range::default();
        }
        let mut copies = offsets.clone();
        if let Some(mapping) = self.mapping {
            copies =
                mapping.next_counterpart(side, offsets.start)..mapping.last_counterpart(side, offsets.end);
            if self.produces {
                copies.end = copies.end.min(mapping.end()[other]);
            }
        }
        copies.start.max(logs[other].start).max(self.starts[other])..copies.end.min(logs[other].end)
    }

    fn missing(&self, side: Side, logs: Both<Option<Log>>) -> Vec<Range<i64>> {
        let mut missing = Vec::new();
        let Some(log) = logs[side] else { return missing };
        if self.is_recreated(side, log) {
            missing.push(0..log.end);
            return missing;
        }
        // The link's own fillers follow the end of the map.
        if side == Side::Target && self.mapping.is_some_and(OffsetMapping::is_filling) {
            return missing;
        }
        let other = side.other();
        let copy = logs[other].filter(|copy| !self.is_recreated(other, *copy));
        let copied_to = match (self.mapping, copy) {
            (Some(mapping), Some(copy)) if self.produces => {
                mapping.next_counterpart(other, copy.end.min(mapping.end()[other]))
            }
            (Some(mapping), Some(copy)) => mapping.next_counterpart(other, copy.end),
            (Some(mapping), None) if self.produces => mapping.end()[side],
            (None, Some(copy)) => copy.end,
            (_, None) if side == self.origin => 0,
            // The application would have lost the records of a deleted topic without the link, too.
            (_, None) => log.end,
        };
        let start = self.starts[side];
        if let Some(mapping) = self.mapping
            && let Some(direct) = mapping.strays(side)
        {
            missing = mapping.unmapped(side, direct.start.max(start)..direct.end.min(copied_to));
        }
        missing.push(copied_to.max(start)..log.end);
        missing
    }
}

/// The producer IDs under which the link writes copies to `side`.
pub(super) fn own_producers(mirror: &Mirror, id: &TopicPartition, side: Side) -> Vec<i64> {
    let Some(placed) = mirror.partition(id) else { return Vec::new() };
    let Some(mapping) = placed.replicator.mapping() else { return Vec::new() };
    let mapping = mapping.lock();
    let authors = [mapping.author(side), mapping.copier(side)];
    authors.into_iter().flatten().map(|author| author.id).collect()
}

#[cfg(test)]
mod tests {
    use towpath_linker_mirror::maps::{TailBatch, incarnation};

    use super::*;

    const IDS: Both<Uuid> = Both { source: Uuid::from_u128(1), target: Uuid::from_u128(2) };

    fn logs(source_end: i64, target_end: i64) -> Both<Option<Log>> {
        let log = |topic_id, end| Some(Log { topic_id, start: 0, end, last_stable: end });
        Both { source: log(IDS.source, source_end), target: log(IDS.target, target_end) }
    }

    fn linked(mapping: Option<&OffsetMapping>) -> Linked<'_> {
        Linked {
            origin: Side::Source,
            produces: mapping.is_some(),
            topic_ids: IDS,
            starts: Both::default(),
            mapping,
        }
    }

    /// The missing offsets of the source, and those of the target.
    fn missing(linked: &Linked<'_>, logs: Both<Option<Log>>) -> [Vec<i64>; 2] {
        [Side::Source, Side::Target].map(|side| linked.missing(side, logs).into_iter().flatten().collect())
    }

    /// The source's offsets 0 to 3 are the target's 0 to 3, and the source's 4 and 5 are skipped.
    fn mapping() -> OffsetMapping {
        let mut mapping = OffsetMapping::new(incarnation(IDS.source, IDS.target), Both::default());
        mapping.identical_through(4);
        mapping.skip(Side::Source, 4..6);
        mapping
    }

    #[test]
    fn identical_offsets_are_missing_after_the_end_of_the_copy_and_the_start_of_the_plan() {
        assert_eq!(missing(&linked(None), logs(5, 3)), [vec![3, 4], vec![]]);
        let omitted = Linked { starts: Both { source: 4, target: 0 }, ..linked(None) };
        assert_eq!(missing(&omitted, logs(5, 0)), [vec![4], vec![]]);
    }

    #[test]
    fn the_map_translates_only_what_the_clusters_report() {
        let mapping = mapping();
        let linked = linked(Some(&mapping));
        assert!(missing(&linked, logs(6, 4)).iter().all(Vec::is_empty));
        assert_eq!(missing(&linked, logs(7, 5)), [vec![6], vec![4]]);
        assert_eq!(missing(&linked, logs(6, 3)), [vec![3, 4, 5], vec![]]);
    }

    #[test]
    fn direct_writes_are_missing_although_the_map_has_passed_them() {
        let mut mapping = mapping();
        let direct = TailBatch { offsets: 4..6, sequence: None, is_padding: false };
        mapping.reconcile_tail(Side::Target, &[direct], 6).unwrap();
        assert_eq!(missing(&linked(Some(&mapping)), logs(6, 6)), [vec![], vec![4, 5]]);
    }

    #[test]
    fn the_map_does_not_apply_to_a_topic_that_was_created_again() {
        let mapping = mapping();
        let written_back = Linked { origin: Side::Target, ..linked(Some(&mapping)) };
        let source = Some(Log { topic_id: Uuid::from_u128(3), start: 0, end: 2, last_stable: 2 });
        assert_eq!(missing(&written_back, Both { source, ..logs(0, 5) }), [vec![0, 1], vec![4]]);
    }

    #[test]
    fn only_mapped_records_that_the_other_side_retains_are_copies_of_deleted_ones() {
        let mapping = mapping();
        let copies = |linked: &Linked<'_>, side, offsets, start| {
            let log = |topic_id| Log { topic_id, start, end: 6, last_stable: 6 };
            let logs = Both { source: log(IDS.source), target: log(IDS.target) };
            Vec::from_iter(linked.retained_copies(side, offsets, logs))
        };
        assert_eq!(copies(&linked(Some(&mapping)), Side::Source, 1..6, 2), [2, 3]);
        assert!(copies(&linked(Some(&mapping)), Side::Source, 4..6, 0).is_empty());
        let omitted = Linked { starts: Both { source: 4, target: 0 }, ..linked(None) };
        assert_eq!(copies(&omitted, Side::Target, 0..5, 0), [4]);
    }

    #[test]
    fn a_partition_that_is_not_mirrored_yet_is_missing_whole() {
        let added = unmirrored(Side::Source, Both { target: None, ..logs(2, 0) }).missing;
        assert_eq!((added.source.first(), added.target.first()), (Some(&(0..2)), None));
    }
}
