//! What the evidence keeps of a dual run, and how much of it there is.

use std::collections::BTreeSet;

use super::*;
use crate::Plan;
use crate::evidence::Chain;
use crate::readiness::Measurements;
use crate::transition::MoveKind;

const STEP_MS: i64 = 10_000;
const HOUR_MS: i64 = 3_600_000;
const GROUP: &str = "ranker";

/// A service that records one group, with the evidence that it has written.
struct Run {
    chain: Chain,
    recorded: Measurements,
    recorder: Recorder,
    now_ms: i64,
    side: Side,
    budget_ms: u64,
    /// Whether the latest result in the evidence is a failure.
    has_failed: bool,
    writes: usize,
}

fn p99(p99_ms: u64) -> Reading {
    Reading::Measured { p99_ms, is_lower_bound: false, records: 1_250, covered_ms: 10_000 }
}

impl Run {
    fn linked() -> Run {
        let mut run = Run {
            chain: Chain::new("views", "test"),
            recorded: Measurements::default(),
            recorder: Recorder::new(0),
            now_ms: 0,
            side: Side::Source,
            budget_ms: 0,
            has_failed: false,
            writes: 0,
        };
        run.link("views", 2_000);
        run
    }

    fn append(&mut self, body: Body) {
        self.recorded.follow(&self.chain.append(self.now_ms, None, body).entry().unwrap());
    }

    fn link(&mut self, topics: &str, budget_ms: u64) {
        let groups = format!("groups: [{{ name: {GROUP}, freshness_budget: {budget_ms}ms }}]");
        let yaml = format!("family: views\nsource: a\ntarget: b\ntopics: [{topics}]\n{groups}");
        let plan = Plan::from_yaml("plan", &yaml).unwrap();
        self.budget_ms = budget_ms;
        self.append(Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() });
    }

    fn cut_over(&mut self) {
        self.side = Side::Target;
        self.append(Body::GroupChanged {
            group: GROUP.into(),
            attempt: 1,
            verb: Some(MoveKind::Cutover),
            from: GroupState::Recorded,
            to: GroupState::Verifying,
            because: String::new(),
            at_ms: self.now_ms,
        });
    }

    fn write(&mut self, scope: &Scope) {
        for entry in entries(self.recorder.seal(scope)) {
            self.append(Body::Measured(Box::new(entry)));
        }
    }

    fn observe(&mut self, duration_ms: i64, reading: Reading) {
        let is_late = matches!(reading, Reading::Measured { p99_ms, .. } if p99_ms > self.budget_ms);
        for _ in 0..duration_ms / STEP_MS {
            self.now_ms += STEP_MS;
            let observation = Observation {
                group: GROUP.into(),
                side: self.side,
                budget_ms: Some(self.budget_ms),
                reading,
                late_since_ms: None,
                is_in_drill: false,
                has_history: self.recorded.history().has_periods(GROUP),
            };
            self.recorder.observe(self.now_ms, [observation]);
            let failed = BTreeSet::from_iter((is_late && !self.has_failed).then(|| GROUP.to_owned()));
            if let Some(scope) = self.recorder.due(failed, self.has_failed && !is_late, u64::MAX) {
                self.write(&scope);
                self.recorder.confirm();
                self.has_failed = is_late;
                self.writes += 1;
            }
        }
    }

    /// From the evidence alone.
    fn history(&self) -> GroupHistory {
        self.recorded.history().of(GROUP, &[], self.now_ms).unwrap()
    }
}

#[test]
fn an_idle_family_writes_nothing_and_a_month_stays_small_with_exact_sums() {
    let mut run = Run::linked();
    run.observe(24 * HOUR_MS, Reading::Idle);
    assert_eq!(run.writes, 0);
    run.observe(360 * HOUR_MS, p99(300));
    run.observe(STEP_MS, p99(7_100));
    run.observe(STEP_MS, p99(300));
    run.cut_over();
    run.observe(360 * HOUR_MS, p99(400));
    run.write(&Scope::All);
    assert!(run.writes < 800, "{} writes", run.writes);

    let history = run.history();
    assert!(history.periods.len() <= PERIODS_MAX);
    let figures = |it: &FreshnessSummary| (it.worst_p99_ms, it.over_budget_ms, it.idle_ms, it.unmeasured_ms);
    let summaries = history.summaries();
    assert_eq!(figures(&summaries[0]), (Some(7_100), 10_000, 86_400_000, 0));
    assert_eq!(figures(&summaries[1]), (Some(400), 0, 0, 0));
    assert_eq!(summaries[1].records, 360 * 3_600_000 / 8);
    assert!(run.recorded.is_empty(), "the scorecard must not count the history as a measurement");
}

#[test]
fn a_result_that_flaps_costs_few_writes_and_loses_no_failure() {
    let mut run = Run::linked();
    for _ in 0..1_000 {
        run.observe(STEP_MS, p99(6_000));
        assert!(run.has_failed);
        run.observe(3 * STEP_MS, p99(300));
    }
    run.write(&Scope::All);
    assert!(run.writes < 150, "{} writes", run.writes);
    assert_eq!(run.history().summaries()[0].over_budget_ms, 10_000_000);
}

#[test]
fn the_recorded_figure_follows_a_growing_p99_to_which_a_later_budget_would_apply() {
    let change = |budget: &str, recorded_ms: u64, new_ms: u64| {
        let groups = format!("groups: [{{ name: {GROUP}, freshness_budget: {budget} }}]");
        let yaml = format!("family: views\nsource: a\ntarget: b\ntopics: [views]\n{groups}");
        let of = |ms: u64| {
            Measurement::new(Check::Freshness, Some(Side::Source), "p99").about(GROUP).with_value(ms)
        };
        Change::of(&Plan::from_yaml("plan", &yaml).unwrap(), Some(&of(recorded_ms)), &of(new_ms))
    };
    assert_eq!([change("2s", 1_900, 2_100), change("2s", 3_000, 4_000)], [Some(Change::Failure); 2]);
    assert_eq!([change("2s", 3_000, 300), change("undecided", 300, 5_000)], [Some(Change::Other); 2]);
    assert_eq!(
        [change("2s", 300, 900), change("2s", 3_000, 3_100), change("undecided", 300, 400)],
        [None; 3]
    );
}

#[test]
fn a_move_is_recorded_at_once_with_the_state_on_both_sides() {
    let mut run = Run::linked();
    run.observe(2 * STEP_MS, p99(300));
    run.cut_over();
    run.observe(STEP_MS, p99(900));
    let history = run.history();
    let periods = Vec::from_iter(history.periods.iter().map(|it| (it.until_ms, it.side, it.worst_p99_ms)));
    assert_eq!(periods, [(20_000, Side::Source, Some(300)), (30_000, Side::Target, Some(900))]);
    assert_eq!(history.moves, [SideChange { at_ms: 20_000, to: Side::Target }]);
}

#[test]
fn a_crash_leaves_a_gap_and_a_relink_keeps_the_earlier_budget_and_its_failure() {
    let mut run = Run::linked();
    run.observe(STEP_MS, p99(5_000));
    run.now_ms += HOUR_MS;
    run.recorder = Recorder::new(run.now_ms);
    run.link("views, carts", 9_000);
    run.observe(STEP_MS, p99(5_000));
    // The time after the last period is a gap too.
    run.now_ms += HOUR_MS;
    let kind = |it: &Period| (it.budget_ms, it.is_over_budget(), it.unmeasured_ms());
    let gap = (None, false, 3_600_000);
    assert_eq!(
        Vec::from_iter(run.history().periods.iter().map(kind)),
        [(Some(2_000), true, 0), gap, (Some(9_000), false, 0), gap]
    );
}

#[test]
fn a_write_with_an_unknown_outcome_is_repeated_and_counts_once() {
    let mut run = Run::linked();
    run.observe(2 * STEP_MS, p99(300));
    run.write(&Scope::All);
    run.observe(STEP_MS, p99(300));
    assert_eq!(run.writes, 1);
    let history = run.recorded.history().of(GROUP, &run.recorder.pending(GROUP), run.now_ms).unwrap();
    assert_eq!((history.summaries()[0].measured_ms, history.summaries()[0].records), (30_000, 3_750));
}

#[test]
fn the_worst_p99_is_a_lower_bound_if_a_lower_figure_is_one() {
    let mut run = Run::linked();
    run.observe(STEP_MS, p99(12_000));
    assert!(!run.history().summaries()[0].is_lower_bound);
    let waiting = Reading::Measured { p99_ms: 10_000, is_lower_bound: true, records: 1, covered_ms: 10_000 };
    run.observe(STEP_MS, waiting);
    run.write(&Scope::All);
    let summary = run.history().summaries().remove(0);
    assert_eq!((summary.worst_p99_ms, summary.is_lower_bound), (Some(12_000), true));
}

#[test]
fn a_crash_while_records_are_late_is_an_interruption_that_may_hide_a_worse_p99() {
    let mut run = Run::linked();
    run.observe(STEP_MS, p99(5_000));
    run.now_ms += STEP_MS;
    run.recorder = Recorder::new(run.now_ms);
    run.observe(STEP_MS, p99(300));
    run.write(&Scope::All);
    let history = run.history();
    assert_eq!((history.interrupted_ms(), history.summaries()[0].is_lower_bound), (10_000, true));
}

#[test]
fn the_records_of_an_outage_replace_the_time_that_looked_idle_also_if_a_write_is_repeated() {
    let period = |from_ms, until_ms| Period::unmeasured(from_ms, until_ms, Side::Source);
    let fresh = |from_ms, until_ms| Period { measured_ms: 10, ..period(from_ms, until_ms) };
    let mut known = vec![fresh(0, 10), Period { idle_ms: 30, ..period(10, 40) }];
    let written = [Period { measured_ms: 30, over_budget_ms: 30, ..period(15, 45) }, fresh(45, 55)];
    for _ in 0..2 {
        period::append(&mut known, &written, 0);
        let parts = Vec::from_iter(known.iter().map(|it| (it.until_ms, it.idle_ms, it.over_budget_ms)));
        assert_eq!(parts, [(10, 0, 0), (15, 5, 0), (45, 0, 30), (55, 0, 0)]);
    }
}
