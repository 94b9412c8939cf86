//! Maps against a model of two logs, and through their store.

use std::collections::BTreeSet;

use object_store::memory::InMemory;
use proptest::prelude::*;
use towpath_linker_base::error::Side::{Source, Target};

use super::*;

const AUTHOR: Author = Author { id: 7, epoch: 0, sequence: i32::MAX - 3 };

fn mapping() -> OffsetMapping {
    let mut mapping = OffsetMapping::new(
        Incarnation { source: TopicId([1; 16]), target: TopicId([2; 16]) },
        Both::default(),
    );
    mapping.set_author(Target, AUTHOR);
    mapping
}

/// Mirrors the next records, which get offsets from `at` on.
fn mirror(mapping: &mut OffsetMapping, records: i64, at: i64) {
    let from = mapping.end().source;
    mapping.send(Source, &(from..from + records), records).unwrap();
    assert!(mapping.acknowledged(Source, from, at..at + records));
}

fn ours(offsets: std::ops::Range<i64>, after: i64) -> TailBatch {
    TailBatch { offsets, sequence: Some(AUTHOR.after(after).sequence), is_padding: false }
}

#[test]
fn only_a_mirrored_batch_beyond_the_map_is_an_opposite_write() {
    let mut mapping = mapping();
    mirror(&mut mapping, 3, 0);
    mapping.set_copier_of(Source, Author { id: 8, ..AUTHOR });
    assert!(mapping.is_opposite_write(Target, AUTHOR.id, 3));
    assert!(!mapping.is_opposite_write(Target, AUTHOR.id, 2));
    assert!(!mapping.is_opposite_write(Target, 8, 3));
    assert!(!mapping.is_opposite_write(Source, AUTHOR.id, 3));
}

#[test]
fn a_batch_that_was_written_back_to_a_recreated_topic_is_no_direct_write() {
    let mut earlier = mapping();
    mirror(&mut earlier, 10, 0);
    earlier.set_author(Source, AUTHOR);
    earlier.skip(Target, 12..13);
    let continued = |earlier: &OffsetMapping, source, first_mapped: Option<&TailBatch>| {
        let ids = Incarnation { source: TopicId(source), target: TopicId([2; 16]) };
        OffsetMapping::continuing_write_back(earlier, ids, Both { source: 0, target: 10 }, first_mapped)
    };
    let direct = |offsets| TailBatch { offsets, sequence: None, is_padding: false };
    assert!(continued(&earlier, [1; 16], None).is_none());

    let mut new = continued(&earlier, [3; 16], None).unwrap();
    assert_eq!(new.reconcile_tail(Source, &[direct(0..4), ours(4..7, 0)], 7), Ok(()));
    assert_eq!((new.strays(Source), new.end()), (Some(0..4), Both { source: 7, target: 14 }));

    // The new topic had outgrown the old one, so the earlier map has accepted the batch.
    assert_eq!(earlier.reconcile_tail(Source, &[direct(10..12), ours(12..15, 0)], 15), Ok(()));
    let mut new = continued(&earlier, [3; 16], Some(&ours(12..15, 0))).unwrap();
    assert_eq!(new.reconcile_tail(Source, &[direct(0..12), ours(12..15, 0)], 15), Ok(()));
    assert_eq!((new.strays(Source), new.end()), (Some(0..12), Both { source: 15, target: 14 }));
}

#[test]
fn records_are_sent_only_in_order_and_under_sequence_numbers_without_a_gap() {
    let mut mapping = mapping();
    mapping.skip(Source, 3..5);
    let mut sequence =
        |offsets, records| mapping.send(Source, &offsets, records).map(|author| author.sequence);
    assert_eq!([sequence(0..3, 3), sequence(0..3, 3), sequence(6..7, 1)], [Some(i32::MAX - 3), None, None]);
    assert_eq!([sequence(5..7, 2), sequence(7..8, 1)], [Some(i32::MAX), Some(1)]);
    assert!(!mapping.acknowledged(Source, 5, 3..5));
    mapping.reset_in_flight(true);
    assert_eq!(mapping.send(Source, &(0..3), 3), None);
}

#[test]
fn the_next_sequence_number_says_whose_batches_were_removed_from_the_tail() {
    let after = |batches: &[TailBatch]| {
        let mut mapping = mapping();
        mapping
            .reconcile_tail(Target, batches, 12)
            .map(|()| (mapping.end().source, mapping.author(Target).unwrap().epoch))
    };
    assert_eq!(after(&[ours(10..12, 10)]), Ok((12, 0)));
    assert_eq!(after(&[ours(10..12, 0)]), Ok((2, 0)));
    assert_eq!(after(&[ours(10..12, 4)]), Ok((6, 0)));
    assert_eq!(after(&[ours(10..12, 11)]), Err(10));
    assert_eq!(after(&[ours(0..6, 0), ours(6..12, 0)]), Err(6));
    // Nothing is left to tell: all is written again, and must not be taken for a duplicate.
    assert_eq!(after(&[]), Ok((0, 1)));
}

#[test]
fn a_batch_of_the_link_that_begins_before_the_end_of_the_map_is_rejected() {
    let mut mapping = mapping();
    mirror(&mut mapping, 13, 0);
    assert_eq!(mapping.reconcile_tail(Target, &[ours(10..15, 13)], 15), Err(10));
}

#[test]
fn a_new_epoch_waits_for_the_last_acknowledgement_and_then_for_the_store() {
    let mut mapping = mapping();
    mapping.set_author(Target, Author { sequence: (1 << 30) - 2, ..AUTHOR });
    mapping.saved.0 = mapping.revision;
    assert!(!mapping.renew_if_exhausted(Target) && !mapping.awaits_producer_epoch(Target));
    mapping.send(Source, &(0..3), 3).unwrap();
    assert!(!mapping.renew_if_exhausted(Target) && mapping.awaits_producer_epoch(Target));
    assert!(mapping.acknowledged(Source, 0, 0..3));
    assert!(mapping.renew_if_exhausted(Target) && mapping.awaits_producer_epoch(Target));
    mapping.saved.0 = mapping.revision;
    assert!(!mapping.awaits_producer_epoch(Target));
    assert_eq!(mapping.send(Source, &(3..4), 1), Some(Author { epoch: 1, sequence: 0, ..AUTHOR }));
}

#[test]
fn a_probe_outlasts_a_restart_and_the_gap_is_skipped_only_if_the_probe_has_won() {
    let mut mapping = mapping();
    mapping.set_author(Target, Author { sequence: 0, ..AUTHOR });
    mapping.send(Source, &(0..10), 10).unwrap();
    mapping.reset_in_flight(false);
    assert_eq!(mapping.fence_step(Source, 0..3, &[], 10), FenceStep::Discard);
    assert_eq!(mapping.fence_step(Source, 3..10, &[4..6, 8..10], 10), FenceStep::Probe(4));
    let notes = serde_json::to_string(&mapping.notes).unwrap();
    let restarted = || OffsetMapping::loaded(mapping.map.clone(), serde_json::from_str(&notes).unwrap());
    let state = |mapping: &OffsetMapping| {
        (mapping.end().source, mapping.author(Target).unwrap().epoch, mapping.is_fencing(Source))
    };
    let batch = |offsets, sequence| TailBatch { offsets, sequence: Some(sequence), is_padding: false };

    // Another replica has compacted less.
    assert_eq!(restarted().fence_step(Source, 0..10, &[0..6, 8..10], 10), FenceStep::Probe(4));

    let mut late = restarted();
    late.reconcile_tail(Target, &[batch(0..10, 0)], 10).unwrap();
    assert_eq!(state(&late), (10, 0, false));

    let mut probed = restarted();
    assert_eq!(probed.reconcile_probe(Target, &[batch(0..1, 0), batch(1..10, 1)], 10), Err(1));
    probed.reconcile_probe(Target, &[batch(0..1, 0)], 1).unwrap();
    assert_eq!(state(&probed), (5, 1, false));
    assert_eq!(probed.fence_step(Source, 5..10, &[4..6, 8..10], 10), FenceStep::MirrorTo(10));

    let mut emptied = restarted();
    assert_eq!(emptied.fence_step(Source, 0..10, &[], 10), FenceStep::MirrorTo(10));
    assert_eq!(state(&emptied), (0, 1, false));

    let mut purged = restarted();
    purged.skip_without_probe(Source, 7);
    assert_eq!(state(&purged), (7, 1, false));
}

#[test]
fn a_record_keeps_its_counterpart_until_both_sides_have_deleted_it() {
    let mut mapping = mapping();
    mapping.skip(Source, 0..100);
    mirror(&mut mapping, 50, 0);
    mapping.trim(Both { source: 110, target: 30 });
    assert_eq!((mapping.start(), mapping.position(Source, 120)), (Both { source: 110, target: 10 }, 20));
    mapping.trim(Both { source: 150, target: 50 });
    assert_eq!((mapping.position(Source, 150), mapping.position(Target, 50)), (50, 150));
}

#[test]
fn among_endless_direct_writes_a_group_repeats_less_than_it_lags() {
    let mut mapping = mapping();
    for at in 0..10_000 {
        mapping
            .reconcile_tail(
                Target,
                &[TailBatch { offsets: at..at + 1, sequence: None, is_padding: false }],
                at + 1,
            )
            .unwrap();
        mapping.skip(Source, at..at + 1);
        mapping.end_copy(Target, at + 1, at..at + 1);
    }
    for offset in 0..=10_000 {
        assert!(offset - mapping.position(Target, offset) <= (10_000 - offset) / 2, "{offset}");
    }
}

/// A map of a partition that is written back, whose offsets 0 and 1 hold an aborted transaction and have been
/// padded.
fn padded() -> OffsetMapping {
    let mut mapping = mapping();
    mapping.set_author(Source, AUTHOR);
    mapping.skip(Target, 0..2);
    assert_eq!(mapping.padding_due(Source), 2);
    mapping.begin_padding();
    assert_eq!(mapping.padding_due(Source), 0);
    mapping.end_padding(2);
    assert_eq!((mapping.padding_due(Source), mapping.end().source), (0, 0));
    mapping.send(Target, &(2..5), 3).unwrap();
    mapping
}

fn padding(offsets: std::ops::Range<i64>) -> TailBatch {
    TailBatch { offsets, sequence: None, is_padding: true }
}

#[test]
fn padding_is_no_direct_write_and_hides_none() {
    let mut mapping = padded();
    assert!(mapping.acknowledged(Target, 2, 2..5));
    assert_eq!((mapping.record(Target, 2), mapping.strays(Source)), (Some(2), None));

    let mut mapping = padded();
    assert!(!mapping.acknowledged(Target, 2, 3..6));
    let direct = TailBatch { is_padding: false, ..padding(0..1) };
    mapping.reconcile_tail(Source, &[direct, padding(1..3), ours(3..6, 0)], 6).unwrap();
    assert_eq!((mapping.record(Target, 2), mapping.strays(Source)), (Some(3), Some(0..1)));
}

#[test]
fn the_next_gap_absorbs_repeated_padding() {
    let mut mapping = padded();
    mapping.reconcile_tail(Source, &[padding(0..4), ours(4..7, 0)], 7).unwrap();
    mapping.reset_in_flight(false);
    assert_eq!((mapping.record(Target, 2), mapping.strays(Source)), (Some(4), None));
    mapping.skip(Target, 5..8);
    assert_eq!(mapping.padding_due(Source), 1);
}

proptest! {
    /// Logs hold the numbers of records; `None` is a marker.
    #[test]
    fn a_move_misses_nothing_and_repeats_only_what_it_names(steps in prop::collection::vec(0..6u8, 0..400)) {
        let mut logs = Both::<Vec<Option<usize>>>::default();
        let (mut mapping, mut tail) = (mapping(), Vec::new());
        let mut saved = mapping.clone();
        for (number, step) in steps.into_iter().chain([4, 3]).enumerate() {
            let end = Both { source: logs.source.len() as i64, target: logs.target.len() as i64 };
            match step {
                0 => {
                    logs.source.push(None);
                    mapping.skip(Source, end.source..end.source + 1);
                    saved = mapping.clone();
                }
                1 => {
                    logs.target.push(Some(number));
                    tail.push(TailBatch { offsets: end.target..end.target + 1, sequence: None, is_padding: false });
                }
                3 => if let Some(uncopied) = mapping.strays(Target) {
                    let unmapped = uncopied.clone().filter(|at| mapping.record(Target, *at).is_none());
                    logs.source.extend(unmapped.map(|at| logs.target[at as usize]));
                    let copies = end.source..logs.source.len() as i64;
                    mapping.skip(Source, copies.clone());
                    mapping.end_copy(Target, uncopied.end, copies);
                    saved = mapping.clone();
                },
                4 => {
                    // A crash.
                    mapping = saved.clone();
                    mapping.reconcile_tail(Target, &tail[saved.end().target as usize..], end.target).unwrap();
                    prop_assert_eq!(mapping.end(), end);
                }
                _ => {
                    logs.source.push(Some(number));
                    logs.target.push(Some(number));
                    let sequence = mapping.author(Target).map(|author| author.sequence);
                    tail.push(TailBatch { offsets: end.target..end.target + 1, sequence, is_padding: false });
                    mirror(&mut mapping, 1, end.target);
                }
            }
        }
        for side in [Source, Target] {
            for offset in 0..=logs[side].len() {
                let mut unread: BTreeSet<_> = logs[side][offset..].iter().flatten().collect();
                let named = mapping.repeated(side, offset as i64).unwrap_or_default();
                prop_assert!(named.is_empty() || !mapping.crossings().is_empty());
                let there = logs[side.other()].iter().zip(0..).skip(mapping.position(side, offset as i64) as usize);
                for (record, at) in there {
                    prop_assert!(record.is_none_or(|record| unread.remove(&record)) || named.contains(&at));
                }
                prop_assert!(unread.is_empty(), "{side} {offset} misses {unread:?}");
                if mapping.is_identical_from(offset as i64) {
                    prop_assert_eq!(logs.source.get(offset..), logs.target.get(offset..));
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn maps_are_read_as_they_were_saved_and_only_the_last_service_saves() {
    let (store, env, id) = (Arc::new(InMemory::new()), Env::seeded(1, 0), TopicPartition::new("views", 3));
    let maps = Maps::read(store.clone(), "views", &env).await.unwrap();
    let shared = maps.insert(&id, mapping());
    for round in 0..CHECKPOINT_ENTRIES as i64 + 50 {
        {
            let mapping = &mut *shared.lock();
            mirror(mapping, 10, round * 10);
            let end = mapping.end().source;
            mapping.skip(Source, end..end + round % 2);
            mapping.trim(Both { source: round, target: round });
        }
        maps.save().await.unwrap();
    }
    let successor = Maps::read(store, "views", &env).await.unwrap();
    let (ours, read) = (shared.lock().clone(), successor.of_topic("views").unwrap().lock().clone());
    assert!(ours.map.runs().len() > 200 && ours.map.to_bytes().len() < 4 * ours.map.runs().len());
    assert_eq!((read.map, read.notes), (ours.map, ours.notes));
    let journals = Arc::new(InMemory::new());
    let superseded = Journal::open(journals.clone(), Env::seeded(1, 0), "first").await.unwrap();
    let journal = Journal::open(journals, Env::seeded(2, 0), "second").await.unwrap();
    successor.claim(&journal).await.unwrap();
    assert!(matches!(maps.claim(&superseded).await, Err(LinkerError::Superseded { .. })));
    shared.lock().skip(Source, 9_000..9_001);
    assert!(matches!(maps.save().await, Err(LinkerError::Superseded { .. })));
    let mapping = shared.lock();
    assert!(!mapping.is_saved(mapping.write_ahead()));
}
