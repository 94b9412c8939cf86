use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;

use super::BatchKind::{Abort, Commit, Ignored, Plain, Transactional};
use super::backlog::ENDS_MAX;
use super::*;
use crate::Side::{Source, Target};
use crate::transition::{GroupMove, GroupState, MoveKind};

fn at(second: u64) -> ObservationTime {
    ObservationTime { requested: Duration::from_secs(second), received: Duration::from_secs(second) }
}

/// Observes a log whose last offsets are missing, and returns the age in seconds.
fn observe(backlog: &mut Backlog, missing: Range<i64>, second: u64) -> u64 {
    let end = missing.end;
    backlog.observe(Some(missing), end, at(second));
    backlog.age().as_secs()
}

/// Searches a log that has one batch at each offset, each with its kind and producer ID.
fn search(backlog: &Backlog, log: &[(BatchKind, i64)], needs_markers: bool) -> SearchResult {
    let mut search = RecordSearch::new(backlog, needs_markers);
    while let Some(unread) = search.unread() {
        let (kind, producer_id) = log[unread.start as usize];
        let batch = LoggedBatch { offsets: unread.start..unread.start + 1, producer_id, kind };
        if let Some(record) = search.add(&batch) {
            return SearchResult::Record(record);
        }
    }
    SearchResult::NoRecord
}

fn search_from(from: i64, log: &[(BatchKind, i64)], needs_markers: bool) -> SearchResult {
    let mut backlog = Backlog::default();
    observe(&mut backlog, from..log.len() as i64, 0);
    search(&backlog, log, needs_markers)
}

fn found(offset: i64, receivable_at: i64) -> SearchResult {
    SearchResult::Record(FirstRecord { offset, receivable_at })
}

#[test]
fn the_limit_is_a_minute_by_default_and_a_group_may_raise_it() {
    assert_eq!(limit_ms(5_000, 10_000), 60_000);
    assert_eq!(limit_ms(5_000, 600_000), 600_000);
    assert_eq!((limit_ms(1_000, 10_000), limit_ms(100, 1_000)), (12_000, 5_000));
}

#[test]
fn a_mirror_that_is_always_a_little_behind_has_no_old_record() {
    let mut backlog = Backlog::default();
    for round in 0..100 {
        assert_eq!(observe(&mut backlog, round * 100..round * 100 + 10, round as u64 * 5), 0);
    }
}

#[test]
fn the_age_is_that_of_the_first_missing_offset() {
    let mut backlog = Backlog::default();
    observe(&mut backlog, 0..10, 0);
    observe(&mut backlog, 0..20, 30);
    assert_eq!((observe(&mut backlog, 9..25, 70), backlog.records()), (70, 16));
    assert_eq!(observe(&mut backlog, 10..25, 75), 45);
    assert_eq!((observe(&mut backlog, 25..25, 80), backlog.first()), (0, None));
}

#[test]
fn a_slow_observation_makes_no_record_older() {
    let mut backlog = Backlog::default();
    let slow = |second: u64| ObservationTime { received: Duration::from_secs(second + 100), ..at(second) };
    backlog.observe(Some(0..10), 10, slow(0));
    backlog.observe(Some(0..10), 10, slow(105));
    assert_eq!(backlog.age(), Duration::from_secs(5));
}

#[test]
fn markers_aborted_records_and_copies_are_no_records() {
    let log = [(Commit, 1), (Transactional, 2), (Abort, 2), (Ignored, 3), (Abort, 4), (Transactional, 5)];
    assert_eq!(search_from(0, &log, false), SearchResult::NoRecord);
}

#[test]
fn the_records_of_other_producers_behind_an_open_transaction_are_found() {
    assert_eq!(search_from(1, &[(Plain, -1), (Transactional, 1), (Plain, -1)], false), found(2, 2));
    assert_eq!(search_from(0, &[(Transactional, 1), (Transactional, 2), (Commit, 2)], false), found(1, 2));
}

#[test]
fn a_missing_commit_marker_counts_only_where_the_copy_waits_for_it() {
    let log = [(Transactional, 1), (Commit, 1)];
    assert_eq!(search_from(1, &log, true), found(1, 1));
    assert_eq!(search_from(1, &log, false), SearchResult::NoRecord);
}

#[test]
fn direct_writes_are_searched_among_the_mirrored_records() {
    let log = [(Ignored, 1), (Plain, 9), (Transactional, 2), (Plain, 9), (Commit, 2)];
    let mut backlog = Backlog::default();
    backlog.observe([0..1, 2..3], 5, at(0));
    assert_eq!(search(&backlog, &log, false), found(2, 4));
}

#[test]
fn a_long_transaction_is_as_old_as_its_commit() {
    let log = [(Transactional, 1), (Transactional, 1), (Commit, 1)];
    let mut backlog = Backlog::default();
    observe(&mut backlog, 0..2, 0);
    assert_eq!(observe(&mut backlog, 0..2, 60), 60);
    backlog.record_search(search(&backlog, &log, false));
    assert_eq!(observe(&mut backlog, 0..2, 600), 0);
    observe(&mut backlog, 0..3, 605);
    assert_eq!((observe(&mut backlog, 0..3, 665), backlog.search_need()), (60, SearchNeed::Due));
    backlog.record_search(search(&backlog, &log, false));
    assert_eq!((backlog.age().as_secs(), backlog.search_need()), (60, SearchNeed::Done));
}

#[test]
fn a_transaction_that_is_too_large_to_search_ages_from_when_it_was_last_open() {
    let mut backlog = Backlog::default();
    observe(&mut backlog, 0..10, 0);
    assert_eq!(observe(&mut backlog, 2..20, 60), 60);
    backlog.count_age_from(Duration::from_secs(55));
    assert_eq!(backlog.age().as_secs(), 5);
    assert_eq!((observe(&mut backlog, 2..20, 115), backlog.search_need()), (60, SearchNeed::Due));
}

#[test]
fn offsets_that_cannot_be_read_count_as_records() {
    for result in [SearchResult::Failed, SearchResult::TooLong] {
        let mut backlog = Backlog::default();
        observe(&mut backlog, 0..10, 0);
        backlog.record_search(result);
        assert_eq!((observe(&mut backlog, 0..10, 60), backlog.records()), (60, 10));
    }
}

fn group(state: GroupState, share: Option<i32>) -> GroupMove {
    GroupMove { state, share, verb: Some(MoveKind::Cutover), ..GroupMove::new("views", "ranker", 0) }
}

fn readers(members: &Members, record: &GroupMove) -> [Readers; 2] {
    [0, 1].map(|partition| members.readers(record, "views", partition))
}

#[test]
fn members_decide_where_a_group_reads_whatever_the_journal_says() {
    let on_source = Members { on_source: 1, ..Members::default() };
    assert_eq!(readers(&on_source, &group(GroupState::OnTarget, None)), [Readers::On(Source); 2]);
    let on_both = Members { active_on_target: 1, ..on_source.clone() };
    assert_eq!(readers(&on_both, &group(GroupState::OnSource, None)), [Readers::OnBothSides; 2]);
    let assigned = BTreeMap::from([("views".to_owned(), BTreeMap::from([(0, Source), (1, Target)]))]);
    let redeploying = Members { forwarded: 1, assigned, ..on_source };
    let expected = [Readers::On(Source), Readers::On(Target)];
    assert_eq!(readers(&redeploying, &group(GroupState::OnSource, None)), expected);
}

#[test]
fn the_members_of_another_topic_do_not_consume_a_partition() {
    let carts = Some(["carts".to_owned()].into());
    let early =
        Members { on_source: 1, source_topics: carts.clone(), held_on_target: 3, ..Members::default() };
    assert_eq!(readers(&early, &group(GroupState::OnSource, None)), [Readers::Stopped(Source); 2]);
    let held = Members { on_source: 3, is_held_on_source: true, ..Members::default() };
    let left_behind = Members { active_on_target: 1, target_topics: carts, ..held };
    assert_eq!(readers(&left_behind, &group(GroupState::OnTarget, None)), [Readers::Stopped(Target); 2]);
}

#[test]
fn a_group_without_members_reads_where_it_is_routed() {
    let of = |state| readers(&Members::default(), &group(state, None))[0];
    assert_eq!(of(GroupState::OnSource), Readers::On(Source));
    assert_eq!([of(GroupState::OnTarget), of(GroupState::Completed)], [Readers::On(Target); 2]);
    assert_eq!(of(GroupState::Draining), Readers::Stopped(Source));
}

#[test]
fn a_partition_whose_members_all_wait_on_the_other_side_has_stopped() {
    let redeployed = Members { held_on_target: 2, ..Members::default() };
    assert_eq!(readers(&redeployed, &group(GroupState::OnSource, None)), [Readers::Stopped(Source); 2]);
    let left_behind = Members { on_source: 2, is_held_on_source: true, ..Members::default() };
    assert_eq!(readers(&left_behind, &group(GroupState::OnTarget, None)), [Readers::Stopped(Target); 2]);
    let partial = Members { active_on_target: 1, is_held_on_source: true, ..Members::default() };
    let expected = [Readers::On(Target), Readers::Stopped(Source)];
    assert_eq!(readers(&partial, &group(GroupState::OnTarget, Some(1))), expected);
}

proptest! {
    /// Each round has the records that are produced, and those that are copied.
    #[test]
    fn the_age_is_close_to_the_truth_and_never_above_it(
        rounds in prop::collection::vec((0..20_i64, 0..12_i64), 1..400),
    ) {
        let mut backlog = Backlog::default();
        let (mut first_seen, mut copied) = (Vec::new(), 0);
        for (round, (produced, mirrored)) in rounds.into_iter().enumerate() {
            let now = round as u64 * 5;
            first_seen.extend(std::iter::repeat_n(now, produced as usize));
            let end = first_seen.len() as i64;
            copied = end.min(copied + mirrored);
            let age = observe(&mut backlog, copied..end, now);
            let truth = first_seen.get(copied as usize).map_or(0, |seen| now - seen);
            prop_assert!(age <= truth && age * 2 >= truth, "{} instead of {}", age, truth);
            prop_assert!(backlog.ends.len() <= ENDS_MAX);
            prop_assert_eq!(backlog.records(), (end - copied) as u64);
        }
    }
}
