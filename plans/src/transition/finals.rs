//! The offsets at which a group resumes, computed from its committed offsets once it is fenced.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::record::{FinalPosition, GroupMove, MoveKind, Origin, Position};
use crate::commit_metadata::may_copy;
use crate::model::Uncommitted;

/// The offset range of one partition on the side that the group leaves. It is read **before** the fence, so
/// that later records are not skipped, either by `uncommitted: latest` or by a consumer that resets to
/// `latest` on the other side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionBounds {
    pub topic: String,
    pub partition: i32,
    pub log_start: i64,
    pub high_watermark: i64,
}

/// An offset that cannot be translated, which prevents the move from reaching its record step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Untranslated {
    pub topic: String,
    pub partition: i32,
    /// The offset on the side that the group leaves.
    pub offset: i64,
    pub reason: String,
}

impl std::fmt::Display for Untranslated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{} at offset {}: {}", self.topic, self.partition, self.offset, self.reason)
    }
}

impl PartitionBounds {
    /// Whether there is nothing to read: `earliest` and `latest` are the same offset.
    pub fn is_empty(&self) -> bool {
        self.log_start >= self.high_watermark
    }

    /// An upper bound of the number of records: the offsets between the log start and the high watermark.
    pub fn records(&self) -> u64 {
        u64::try_from(self.high_watermark - self.log_start).unwrap_or(0)
    }

    /// The offset at which a partition without a committed offset resumes, if any.
    fn without_commit(&self, rule: Uncommitted) -> Option<(i64, Origin)> {
        match rule {
            Uncommitted::NoPosition => None,
            // The members are at the log end, but have not committed. If they reset to `latest` on the other
            // side, they would skip the records that arrive before their ListOffsets request.
            _ if self.is_empty() => Some((self.high_watermark, Origin::Earliest)),
            Uncommitted::Earliest => Some((self.log_start, Origin::Earliest)),
            Uncommitted::Latest => Some((self.high_watermark, Origin::Latest)),
            Uncommitted::Ask => None,
        }
    }
}

/// Computes the final offset of each partition in `bounds`. `committed` and `bounds` describe the side that
/// the group leaves. `translate` returns the offset on the other side, or the reason why there is none.
/// `is_identical_from` returns whether the records from an offset on have the same offsets on both sides.
///
/// A partition without a committed offset (absent, or -1) follows `uncommitted`. If it is empty, it resumes
/// at its end offset, unless the rule is `none`. Partitions that get no offset are omitted. Commits outside
/// `bounds` are ignored, because those partitions do not move.
///
/// # Errors
/// Lists every offset that cannot be translated. There is no partial result.
pub fn final_positions(
    verb: MoveKind,
    uncommitted: Uncommitted,
    bounds: &[PartitionBounds],
    committed: &[Position],
    translate: impl Fn(&str, i32, i64) -> Result<i64, String>,
    is_identical_from: impl Fn(&str, i32, i64) -> bool,
) -> Result<Vec<FinalPosition>, Vec<Untranslated>> {
    let mut finals = Vec::with_capacity(bounds.len());
    let mut failed = Vec::new();
    let committed = Position::by_partition(committed);
    for bound in bounds {
        let found = committed.get(&(bound.topic.as_str(), bound.partition)).filter(|at| at.offset >= 0);
        let (offset, origin, metadata) = match found {
            Some(position) => (position.offset, Origin::Committed, position.metadata.clone()),
            None => match bound.without_commit(uncommitted) {
                Some((offset, origin)) => (offset, origin, None),
                None => continue,
            },
        };
        let (topic, partition) = (bound.topic.clone(), bound.partition);
        match translate(&topic, partition, offset) {
            Ok(there) => {
                let (source_offset, target_offset) = match verb {
                    MoveKind::Cutover => (offset, there),
                    MoveKind::Rollback => (there, offset),
                };
                let is_identical = || there == offset && is_identical_from(&topic, partition, offset);
                let metadata_only_on =
                    if may_copy(metadata.as_deref(), is_identical) { None } else { Some(verb.leaving()) };
                finals.push(FinalPosition {
                    topic,
                    partition,
                    source_offset,
                    target_offset,
                    origin,
                    metadata,
                    repeated_offsets: None,
                    metadata_only_on,
                });
            }
            Err(reason) => failed.push(Untranslated { topic, partition, offset, reason }),
        }
    }
    if failed.is_empty() { Ok(finals) } else { Err(failed) }
}

/// The offsets of the target, sorted by what the offset sync and a rollback do with them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReturningOffsets {
    /// The source gets these offsets.
    pub copied: Vec<Position>,
    /// The start of each partition that was added after the cutover, and has no committed offset yet. The source
    /// gets these too.
    pub added: Vec<Position>,
    /// `uncommitted: latest` chose these offsets, and the group has not advanced. They would skip old records that
    /// the group may still consume on the source.
    pub withheld: Vec<Position>,
}

/// Decides which offsets the source gets from a group on the target. An offset before a partition's first record
/// always returns, because a consumer that resets to `latest` would otherwise skip records.
///
/// `committed` has the group's offsets on the target. `log_start` returns the target's log start offset of a
/// partition, or `None` if that partition is not mirrored.
pub fn returning_offsets(
    record: &GroupMove,
    uncommitted: Uncommitted,
    committed: Vec<Position>,
    log_start: impl Fn(&str, i32) -> Option<i64>,
) -> ReturningOffsets {
    let finals = record.cutover_finals();
    let mut returning = ReturningOffsets::default();
    if uncommitted != Uncommitted::NoPosition {
        let mut last_partitions: BTreeMap<&str, i32> = BTreeMap::new();
        for at in &finals {
            let last = last_partitions.entry(at.topic.as_str()).or_default();
            *last = at.partition.max(*last);
        }
        let has_offset: BTreeSet<(&str, i32)> = committed
            .iter()
            .filter(|at| at.offset >= 0)
            .map(|at| (at.topic.as_str(), at.partition))
            .collect();
        let consumed: BTreeSet<&str> = has_offset.iter().map(|(topic, _)| *topic).collect();
        for (topic, last) in last_partitions.into_iter().filter(|(topic, _)| consumed.contains(topic)) {
            let mut partition = last + 1;
            while let Some(offset) = log_start(topic, partition) {
                if record.is_of_target(partition) && !has_offset.contains(&(topic, partition)) {
                    returning.added.push(Position {
                        topic: topic.to_owned(),
                        partition,
                        offset,
                        metadata: None,
                    });
                }
                partition += 1;
            }
        }
    }
    let at_start = finals.iter().filter(|at| at.origin == Origin::Earliest);
    let at_start: BTreeSet<(&str, i32)> = at_start.map(|at| (at.topic.as_str(), at.partition)).collect();
    let mut at_end = record.given();
    at_end.retain(|at| !at_start.contains(&(at.topic.as_str(), at.partition)));
    let at_end = Position::by_partition(&at_end);
    for at in committed {
        if at_end.get(&at.key()).is_some_and(|given| given.offset == at.offset) {
            returning.withheld.push(at);
        } else {
            returning.copied.push(at);
        }
    }
    returning
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Side;

    fn bounds(partition: i32) -> PartitionBounds {
        PartitionBounds { topic: "views".into(), partition, log_start: 10, high_watermark: 90 }
    }

    fn position(partition: i32, offset: i64) -> Position {
        Position { topic: "views".into(), partition, offset, metadata: Some("m".into()) }
    }

    fn add_thousand(_: &str, _: i32, offset: i64) -> Result<i64, String> {
        Ok(offset + 1_000)
    }

    fn identical(_: &str, _: i32, _: i64) -> bool {
        true
    }

    type Found = Vec<(i32, i64, i64, Origin)>;

    fn found(verb: MoveKind, uncommitted: Uncommitted, bounds: &[PartitionBounds]) -> Found {
        let committed = [position(0, 42), position(1, -1), position(7, 5)];
        let finals = final_positions(verb, uncommitted, bounds, &committed, add_thousand, identical).unwrap();
        finals.iter().map(|f| (f.partition, f.source_offset, f.target_offset, f.origin)).collect()
    }

    #[test]
    fn a_partition_without_a_commit_gets_what_the_plan_says_and_nothing_else() {
        let bounds = [bounds(0), bounds(1), bounds(2)];
        use Uncommitted as U;
        assert_eq!(
            found(MoveKind::Cutover, U::Earliest, &bounds),
            [
                (0, 42, 1_042, Origin::Committed),
                (1, 10, 1_010, Origin::Earliest),
                (2, 10, 1_010, Origin::Earliest)
            ]
        );
        assert_eq!(
            found(MoveKind::Rollback, U::Latest, &bounds),
            [
                (0, 1_042, 42, Origin::Committed),
                (1, 1_090, 90, Origin::Latest),
                (2, 1_090, 90, Origin::Latest)
            ]
        );
        for rule in [U::NoPosition, U::Ask] {
            assert_eq!(found(MoveKind::Cutover, rule, &bounds), [(0, 42, 1_042, Origin::Committed)]);
        }
    }

    #[test]
    fn an_empty_partition_gets_its_end_so_that_nothing_that_comes_is_skipped() {
        let empty = [PartitionBounds { log_start: 90, ..bounds(1) }];
        for rule in [Uncommitted::Ask, Uncommitted::Earliest, Uncommitted::Latest] {
            assert_eq!(found(MoveKind::Cutover, rule, &empty), [(1, 90, 1_090, Origin::Earliest)]);
        }
        assert_eq!(found(MoveKind::Cutover, Uncommitted::NoPosition, &empty), []);
    }

    #[test]
    fn the_source_gets_the_offsets_of_empty_and_of_added_partitions() {
        let bounds = [bounds(0), PartitionBounds { log_start: 90, ..bounds(1) }, bounds(2)];
        let returning = |rule| {
            let finals = final_positions(
                MoveKind::Cutover,
                rule,
                &bounds,
                &[position(0, 42)],
                add_thousand,
                identical,
            );
            let record = GroupMove { finals: finals.unwrap(), ..GroupMove::new("views", "ranker", 0) };
            let committed = record.finals.iter().map(|at| position(at.partition, at.target_offset)).collect();
            let found =
                returning_offsets(&record, rule, committed, |_, partition| (partition < 4).then_some(0));
            [found.copied, found.added, found.withheld]
                .map(|offsets| offsets.iter().map(|at| at.partition).collect::<Vec<_>>())
        };
        assert_eq!(returning(Uncommitted::Earliest), [vec![0, 1, 2], vec![3], vec![]]);
        assert_eq!(returning(Uncommitted::Latest), [vec![0, 1], vec![3], vec![2]]);
        assert_eq!(returning(Uncommitted::NoPosition), [vec![0], vec![], vec![]]);
    }

    #[test]
    fn unknown_metadata_moves_only_if_the_committed_offset_and_the_following_ones_are_identical() {
        for verb in [MoveKind::Cutover, MoveKind::Rollback] {
            for (shift, follows_identically, is_copied) in
                [(0, true, true), (0, false, false), (7, true, false)]
            {
                let translate = |_: &str, _, offset| Ok(offset + shift);
                let is_identical_from = |_: &str, _, _| follows_identically;
                let committed = [position(0, 42)];
                let finals = final_positions(
                    verb,
                    Uncommitted::Ask,
                    &[bounds(0)],
                    &committed,
                    translate,
                    is_identical_from,
                );
                let at = finals.unwrap().remove(0);
                assert_eq!(at.metadata_on(verb.leaving()).as_deref(), Some("m"));
                assert_eq!(at.metadata_on(verb.leaving().other()).is_some(), is_copied);
                assert_eq!(at.at_source().metadata, at.metadata_on(Side::Source));
                assert_eq!(at.loses_metadata(), !is_copied);
            }
        }
    }

    #[test]
    fn a_position_that_the_other_side_cannot_take_stops_the_move_and_every_partition_is_named() {
        let none = |_: &str, partition: i32, offset: i64| match partition {
            0 => Ok(offset),
            _ => Err("not mirrored yet".to_string()),
        };
        let bounds = [bounds(0), bounds(1), bounds(2)];
        let (rule, at) = (Uncommitted::Earliest, [position(2, 3)]);
        let failed = final_positions(MoveKind::Cutover, rule, &bounds, &at, none, identical);
        let failed: Vec<String> = failed.unwrap_err().iter().map(ToString::to_string).collect();
        assert_eq!(
            failed,
            ["views-1 at offset 10: not mirrored yet", "views-2 at offset 3: not mirrored yet"]
        );
    }
}
