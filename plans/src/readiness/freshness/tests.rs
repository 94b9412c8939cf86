//! The weight of records, the attribution of time to stages, and what is too little for a pass.

use super::*;
use crate::Plan;
use crate::readiness::{CheckScore, Readiness};

const BUDGET_MS: u64 = 2_000;
const WHOLE: Coverage = Coverage { covered_ms: 300_000, watched_ms: 300_000, failed_window_ms: None };

fn freshness(tally: &Tally, coverage: Coverage) -> GroupFreshness {
    GroupFreshness::of("ranker", Side::Source, BUDGET_MS, tally, coverage, &FreshnessOptions::default())
}

fn result(freshness: &GroupFreshness, budget: &str) -> Option<Readiness> {
    let groups = format!("groups: [{{ name: ranker, freshness_budget: {budget} }}]");
    let plan =
        Plan::from_yaml("plan", &format!("family: views\nsource: a\ntarget: b\ntopics: [views]\n{groups}"));
    Some(CheckScore::of(&plan.unwrap(), &freshness.measurement()?).result)
}

/// One record for each millisecond, whose offset is its time.
fn span(from: i64, to: i64, readable_ms: i64) -> Span {
    let records = between(from, to);
    Span { from, to, records, first_ms: from, last_ms: to - 1, readable_ms, ..Span::default() }
}

/// Five minutes in which the group commits every 100 ms, except during a pause of 10 s.
fn with_pause(is_observed: bool) -> GroupFreshness {
    let mut timeline = Timeline::new(Side::Source, 0);
    let mut cursor = Cursor::new(0, Side::Source, 0);
    let mut tally = Tally::default();
    for now_ms in (100..=300_000).step_by(100).filter(|now_ms| !(100_001..110_000).contains(now_ms)) {
        if is_observed {
            cursor.observe(0, Side::Source, now_ms - 20..now_ms - 20);
        }
        timeline.insert(&span(timeline.end(), now_ms, now_ms));
        cursor.observe(now_ms, Side::Source, now_ms..now_ms);
        cursor.count(&timeline, |trace, records| {
            tally.add(&trace.timing(BUDGET_MS, now_ms).unwrap(), records, records);
        });
        timeline.mirror(now_ms, now_ms, |_| {});
        timeline.shrink(cursor.counted_to(), 16, now_ms);
    }
    freshness(&tally, WHOLE)
}

#[test]
fn every_record_of_an_outage_counts() {
    let seen = with_pause(true);
    assert_eq!(seen.records, 300_000);
    assert!(seen.total.unwrap().p99_ms.abs_diff(7_000) < 350, "{seen:#?}");
    assert_eq!(result(&seen, "2s"), Some(Readiness::Fail));
}

#[test]
fn records_that_nobody_has_observed_are_neither_fresh_nor_late() {
    let seen = with_pause(false);
    assert!(seen.late_records == 0 && seen.unobserved_records > 7_000, "{seen:#?}");
    assert_eq!(result(&seen, "2s"), Some(Readiness::Unknown));
}

#[test]
fn a_backlog_takes_bounded_memory_and_fails_as_a_lower_bound_that_no_budget_passes() {
    let mut timeline = Timeline::new(Side::Source, 0);
    let mut cursor = Cursor::new(0, Side::Source, 0);
    for now_ms in (10..=100_000).step_by(10) {
        timeline.insert(&span(now_ms - 10, now_ms, now_ms));
        timeline.shrink(0, 64, now_ms);
    }
    cursor.observe(0, Side::Source, 100_000..100_000);
    let (mut tally, mut traces) = (Tally::default(), 0);
    cursor.uncounted(&timeline, |trace, records| {
        traces += 1;
        if let Some(timing) = trace.timing(BUDGET_MS, 100_000) {
            tally.add(&timing, records, records);
        }
    });
    let seen = freshness(&tally, WHOLE);
    assert!(traces < 2_048 && seen.total.unwrap().p99_ms.abs_diff(99_000) < 5_000, "{traces}: {seen:#?}");
    assert!(seen.measurement().unwrap().observed.starts_with("p99 at least"));
    assert_eq!([result(&seen, "2s"), result(&seen, "1h")], [Some(Readiness::Fail), Some(Readiness::Unknown)]);
}

#[test]
fn a_commit_waits_for_the_times_of_its_records_and_markers_do_not_wait() {
    let mut timeline = Timeline::new(Side::Source, 0);
    let mut cursor = Cursor::new(0, Side::Source, 0);
    let mut counted = 0;
    timeline.insert(&span(10, 20, 20));
    timeline.insert(&Span::empty(20..23));
    cursor.observe(20, Side::Source, 30..30);
    cursor.count(&timeline, |_, records| counted += records);
    assert_eq!((counted, timeline.gaps(0..23).pop()), (0, Some(0..10)));
    assert_eq!(timeline.insert(&span(0, 20, 9_000)).len(), 1);
    cursor.count(&timeline, |_, records| counted += records);
    assert_eq!((counted, cursor.stalled_ms(&timeline)), (20, None));
}

fn trace(side: Side, [mirrored, committed, stored]: [Milestone; 3]) -> Trace {
    let (origin, served) = (Side::Source, Milestone::Absent);
    Trace { side, origin, event_ms: 0, hidden_ms: 0, appended_ms: 10, mirrored, committed, stored, served }
}

fn tally_of(trace: &Trace, records: u64) -> Tally {
    let mut tally = Tally::default();
    tally.add(&trace.timing(BUDGET_MS, 9_000).unwrap(), records, records);
    tally
}

#[test]
fn the_stages_add_up_to_the_total() {
    let added = |side, times: [i64; 3]| {
        let stages = tally_of(&trace(side, times.map(Milestone::at)), 1).stages();
        Vec::from_iter(stages.iter().map(|stage| stage.added.p99_ms))
    };
    assert_eq!(added(Side::Target, [310, 330, 340]), [10, 300, 20, 10]);
    assert_eq!(added(Side::Source, [310, 330, 340]), [10, 320, 10]);
    assert_eq!(added(Side::Source, [15, 450, 44]), [10, 0, 34]);
    // The commit follows a late write so closely that the polls cannot order them.
    let stored = Milestone::Between { after_ms: 4_800, by_ms: 5_400 };
    let stages =
        tally_of(&trace(Side::Source, [Milestone::at(15), Milestone::at(5_020), stored]), 1).stages();
    assert_eq!([stages[1].added.p95_ms, stages[2].added.p95_ms], [0, 5_090]);
}

#[test]
fn a_pass_needs_records_and_time_and_a_whole_window_after_a_failure() {
    let fresh = trace(Side::Source, [15, 20, 40].map(Milestone::at));
    let of = |trace: &Trace, records, coverage| result(&freshness(&tally_of(trace, records), coverage), "2s");
    let watched = |ms, failed_window_ms| Coverage { covered_ms: ms, watched_ms: ms, failed_window_ms };
    assert_eq!(of(&fresh, 8, WHOLE), None);
    assert_eq!(of(&fresh, 1_000, watched(16_000, None)), None);
    assert_eq!(of(&fresh, 1_000, watched(60_000, None)), Some(Readiness::Pass));
    assert_eq!(of(&fresh, 1_000, watched(299_000, Some(300_000))), None);
    assert_eq!(of(&fresh, 1_000, watched(300_000, Some(600_000))), None);
    assert_eq!(of(&fresh, 1_000, watched(300_000, Some(300_000))), Some(Readiness::Pass));
    let late = Trace { stored: Milestone::After(5_000), ..fresh.clone() };
    assert_eq!(of(&late, 1, watched(5_000, None)), Some(Readiness::Fail));
    let clock_ahead = Trace { event_ms: 60_000, ..fresh.clone() };
    let probe_fails = Trace { stored: Milestone::After(10), ..fresh };
    for obscured in [clock_ahead, probe_fails] {
        assert_eq!(of(&obscured, 1_000, WHOLE), Some(Readiness::Unknown));
    }
}

#[test]
fn a_move_is_followed_by_no_gap_and_its_pause_is_weighed_against_both_sides() {
    let moved = Coverage { covered_ms: 3_000, watched_ms: 3_000, failed_window_ms: None };
    let fresh = trace(Side::Target, [15, 20, 40].map(Milestone::at));
    let first = freshness(&tally_of(&fresh, 8), moved);
    let recent = tally_of(&fresh, 8);
    assert!(matches!(
        first.reading(&recent, false, false),
        Reading::Measured { records: 8, covered_ms: 3_000, .. }
    ));
    let mut hidden = Tally::default();
    hidden.add(&Timing::unobserved(0), 8, 0);
    assert_eq!(
        [first.reading(&recent, false, true), with_pause(false).reading(&hidden, false, false)],
        [Reading::Unobserved; 2]
    );

    let before = freshness(&tally_of(&fresh, 1_000), WHOLE);
    let late = trace(Side::Target, [15, 20, 3_000].map(Milestone::at));
    let after = |records| freshness(&tally_of(&late, records), moved);
    assert!(excuse_of_move([&before, &after(10)]).is_some());
    assert!(excuse_of_move([&before, &after(11)]).is_none());
    assert!(excuse_of_move([&after(1)]).is_none());
}

#[test]
fn an_outage_does_not_explain_a_record_that_was_late_before_or_after_it() {
    let late = trace(Side::Source, [15, 20, 3_000].map(Milestone::at));
    for (outage_ms, explains) in [(100..=3_000, true), (2_001..=3_000, false), (100..=2_999, false)] {
        assert_eq!(late.was_late_only_during(&outage_ms, BUDGET_MS, 9_000), explains);
        let mut window = Window::new(10_000);
        window.add(&late.timing(BUDGET_MS, 9_000).unwrap(), 1, 9_000);
        window.excuse(&outage_ms, BUDGET_MS);
        assert_eq!(window.counted().records() == 0, explains);
    }
}

#[test]
fn the_samples_of_an_outage_stand_for_all_of_its_records() {
    let mut stride = Stride::new(2_000, BUDGET_MS);
    let mut usual = 0;
    for now_ms in (100..=100_000).step_by(100) {
        usual += stride.choose(&span(now_ms - 100, now_ms, now_ms), now_ms, || 512).len();
    }
    assert!((50..150).contains(&usual), "{usual}");
    let choices = stride.choose(&span(100_000, 110_000, 110_000), 110_000, || 512);
    let records: u64 = choices.iter().map(|choice| choice.records).sum();
    assert!(choices.len() >= 15 && records.abs_diff(10_000) < 1_000, "{choices:?}");
}

#[test]
fn a_pass_needs_enough_samples_for_the_percentile_unless_every_record_is_one() {
    let of = |fresh_samples: u64, late_samples: u64, weight: u64| {
        let fresh = trace(Side::Source, [15, 20, 40].map(Milestone::at));
        let late = Trace { stored: Milestone::After(5_000), ..fresh.clone() };
        let mut tally = Tally::default();
        for (trace, samples) in [(fresh, fresh_samples), (late, late_samples)] {
            tally.add(&trace.timing(BUDGET_MS, 9_000).unwrap(), samples * weight, samples);
        }
        result(&freshness(&tally, WHOLE), "2s")
    };
    // A builder that drops 2.7% of its events shows such samples once in twelve windows.
    assert_eq!(of(149, 1, 10), None);
    assert_eq!(of(299, 1, 10), None);
    assert_eq!([of(300, 0, 10), of(499, 1, 10), of(149, 1, 1)], [Some(Readiness::Pass); 3]);
    assert_eq!(of(146, 4, 10), Some(Readiness::Fail));
}
