//! Operators need to see every late record, but the scorecard must not fail because of a drill or a move. This
//! module derives both views from the state: the report, and the findings for the scorecard and the history.

use std::sync::atomic::Ordering;

use towpath_api::{FamilyFreshness, FreshnessProblem};
use towpath_plans::Side;
use towpath_plans::model::{GroupPlan, format_count, format_rounded};
use towpath_plans::readiness::freshness::{Coverage, Tally, Timing, between, excuse_of_move};
use towpath_plans::readiness::history::{Observation, Reading};
use towpath_plans::readiness::{
    Check, CheckScore, FreshnessStage, GroupFreshness, Measurement, Percentiles, Readiness, Shortfall,
};

use super::state::{Group, ONGOING, RECENT_MS, State};
use super::{Freshness, measured_groups};

const SIDES: [Side; 2] = [Side::Source, Side::Target];
const WINDOW_FIGURE: &str = "window_ms";

/// What the evidence may record of the current window.
#[derive(Default)]
pub(crate) struct Findings {
    /// For the scorecard. A group with too few records and without a problem has none, so its earlier
    /// measurement stays in effect: idle is not stale.
    pub measurements: Vec<Measurement>,
    /// For the history: each group on the side where it consumes now.
    pub observations: Vec<Observation>,
}

#[derive(Default)]
struct SideRecords {
    counted: Tally,
    delayed_by_drill: Tally,
    /// Of both kinds, the records that have just arrived, or still wait.
    recent: Tally,
    /// The number of records that may still arrive within the budget.
    pending: u64,
}

struct SideFigures {
    reported: GroupFreshness,
    /// Without the records that a drill has delayed.
    scored: GroupFreshness,
    recent: Tally,
    pending: u64,
    /// Whether the group consumes its first partition on this side.
    is_current: bool,
}

/// `pending`: the group's records, of which none has reached the last stage or exceeded the budget.
fn explain_missing_samples(group: &GroupPlan, pending: u64) -> FreshnessProblem {
    let name = &group.name;
    let records = format_count(pending, "sampled record");
    let budget = format_rounded(group.freshness_budget_ms);
    let probe_names = group.feature_store.iter().chain(&group.ranker);
    let probes = Vec::from_iter(probe_names.map(|probe| format!("probes.{probe}"))).join(" and ");
    let (cause, fix) = match (pending, probes.is_empty()) {
        (0, true) => ("no new record of its topics has been sampled".to_owned(), "produce to the group's topics".to_owned()),
        (0, false) => (
            format!("no new record of its topics has matched {probes}"),
            format!("produce to the group's topics, and check `topics` and `only` of {probes}"),
        ),
        (_, true) => (format!("it has not committed {records}, which will be late after {budget}"), "check that its consumers run".to_owned()),
        (_, false) => (
            format!("{probes} returned an earlier time, or none, for {records}, which will be late after {budget}"),
            "check that the application stores the time that freshness.event_time names (by default the record's timestamp)".to_owned(),
        ),
    };
    FreshnessProblem {
        group: Some(name.clone()),
        message: format!("group {name} has no samples: {cause}"),
        fix,
    }
}

impl Group {
    fn coverage(&self, side: Side, window_ms: u64, failed_window_ms: Option<u64>, now_ms: i64) -> Coverage {
        let since_ms = now_ms.saturating_sub_unsigned(window_ms);
        let periods = &self.watched_periods[side as usize];
        let ongoing = periods.last().filter(|period| period.end == ONGOING);
        Coverage {
            covered_ms: periods.iter().map(|it| between(it.start.max(since_ms), it.end.min(now_ms))).sum(),
            watched_ms: ongoing.map_or(0, |period| between(period.start, now_ms)),
            failed_window_ms,
        }
    }
}

impl State {
    /// All records up to the commit, including those that still wait.
    fn committed_records(&self, index: usize, now_ms: i64) -> [SideRecords; 2] {
        let group = &self.groups[index];
        let mut sides = SIDES.map(|side| SideRecords {
            counted: group.committed[side as usize].counted(),
            delayed_by_drill: group.committed[side as usize].excused(),
            recent: group.recently_committed[side as usize].counted(),
            pending: 0,
        });
        for partition in self.partitions.values() {
            let Some(cursor) = partition.cursors.get(&index) else { continue };
            cursor.uncounted(&partition.timeline, |trace, records| {
                let side = &mut sides[trace.side as usize];
                let Some(timing) = trace.timing(group.plan.freshness_budget_ms, now_ms) else {
                    side.pending += records;
                    return;
                };
                let is_delayed = group.is_delayed_by_hold(&timing);
                let tally = if is_delayed { &mut side.delayed_by_drill } else { &mut side.counted };
                tally.add(&timing, records, records);
                side.recent.add(&timing, records, records);
            });
            // Offsets whose times are overdue count as unobserved. The times of later offsets are about to arrive.
            for gap in partition.timeline.gaps(cursor.counted_to()..partition.previous_listed_end) {
                let offsets = between(gap.start, gap.end);
                let side = &mut sides[cursor.side() as usize];
                side.counted.add(&Timing::unobserved(now_ms), offsets, 0);
                side.recent.add(&Timing::unobserved(now_ms), offsets, 0);
            }
        }
        sides
    }

    fn sampled_records(&self, index: usize, now_ms: i64) -> [SideRecords; 2] {
        let group = &self.groups[index];
        let budget_ms = group.plan.freshness_budget_ms;
        let mut sides = [SideRecords::default(), SideRecords::default()];
        for sample in &group.samples {
            let sample = sample.lock();
            let side = &mut sides[sample.trace.side as usize];
            let is_being_read = sample.has_task && !group.has_probe();
            let timing = if is_being_read { None } else { sample.trace.timing(budget_ms, now_ms) };
            let Some(timing) = timing else {
                side.pending += 1;
                continue;
            };
            let is_delayed = sample.is_delayed_by_drill || group.is_delayed_by_hold(&timing);
            let tally = if is_delayed { &mut side.delayed_by_drill } else { &mut side.counted };
            tally.add(&timing, sample.records, 1);
            if between(sample.end_ms(), now_ms) <= RECENT_MS {
                side.recent.add(&timing, sample.records, 1);
            }
        }
        sides
    }

    /// Since when the oldest of the `recent` records has been late. The records of an outage are found only after
    /// it, but old event times in a backfill say nothing about a time in which other records were fresh.
    fn late_since_ms(&mut self, index: usize, recent: &Tally, now_ms: i64) -> Option<i64> {
        let group = &mut self.groups[index];
        let budget_ms = group.plan.freshness_budget_ms;
        let is_fresh = |total: Percentiles| total.p99_ms <= budget_ms && !total.is_lower_bound(total.p99_ms);
        if recent.total().is_some_and(is_fresh) {
            group.fresh_until_ms = now_ms.saturating_sub_unsigned(RECENT_MS);
        }
        let watched_ms = group.watched_periods.iter().flatten().map(|period| period.start).min()?;
        let due_ms = recent.first_late_event_ms()?.saturating_add_unsigned(budget_ms);
        Some(due_ms.max(group.fresh_until_ms).max(watched_ms))
    }
}

impl Freshness {
    /// The window of a group's recorded measurement, if that fails.
    pub(super) fn failed_window_ms(&self, group: &str, side: Side) -> Option<u64> {
        self.family.ledger.with_measurements(|recorded| {
            let measurement = &recorded.get(Check::Freshness, group, Some(side))?.measurement;
            let has_failed = CheckScore::of(&self.family.plan, measurement).result == Readiness::Fail;
            has_failed.then(|| measurement.figures.get(WINDOW_FIGURE).copied().unwrap_or(0))
        })
    }

    /// One entry for each side on which the group consumes or has records.
    fn figures(&self, index: usize, plan: &GroupPlan, now_ms: i64) -> Vec<SideFigures> {
        let options = &self.family.plan.freshness;
        let current = self.family.side_of(&plan.name, 0);
        let highest = self.state.lock().highest_partition();
        // After a partial cutover, the group consumes on both sides.
        let consumes =
            SIDES.map(|side| self.family.consumes_on(&plan.name, side, 0..=highest).contains(&true));
        let failed_window_ms = SIDES.map(|side| self.failed_window_ms(&plan.name, side));
        let mut state = self.state.lock();
        state.attribute_to_hold(index, now_ms);
        let group = &state.groups[index];
        let committed = state.committed_records(index, now_ms);
        let sampled = group.is_sampled.then(|| state.sampled_records(index, now_ms));
        let mut figures = Vec::new();
        for side in SIDES {
            let records = &sampled.as_ref().unwrap_or(&committed)[side as usize];
            let mut all = records.counted.clone();
            all.merge(&records.delayed_by_drill);
            let has_left = side != current && !consumes[side as usize];
            if has_left && all.records() == 0 {
                continue;
            }
            let coverage = group.coverage(side, options.window_ms, failed_window_ms[side as usize], now_ms);
            // A group on the origin does not wait for the mirror, so that stage is shown as a parallel one.
            let mirror = if side == state.origin { state.mirrored.counted().stages().pop() } else { None };
            let commit = if group.has_probe() { committed[side as usize].counted.total() } else { None };
            let summarize = |tally: &Tally| {
                let mut freshness =
                    GroupFreshness::of(&plan.name, side, plan.freshness_budget_ms, tally, coverage, options);
                freshness.has_left = has_left;
                for stage in &mut freshness.stages {
                    // The samples divide the total, but the time of the commit is known for all records.
                    if let (FreshnessStage::Commit, Some(commit)) = (stage.stage, commit) {
                        stage.since_event = commit;
                    }
                }
                if let Some(mut mirror) = mirror.clone()
                    && freshness.stages.get(1).is_some_and(|next| next.stage != FreshnessStage::Mirror)
                {
                    mirror.is_parallel = true;
                    freshness.stages.insert(1, mirror);
                }
                freshness
            };
            figures.push(SideFigures {
                reported: summarize(&all),
                scored: summarize(&records.counted),
                recent: records.recent.clone(),
                pending: records.pending,
                is_current: side == current,
            });
        }
        figures
    }

    fn problems(&self) -> Vec<FreshnessProblem> {
        let state = self.state.lock();
        let problems = state.problems.iter().map(|((group, _), problem)| FreshnessProblem {
            group: group.clone(),
            message: problem.message.clone(),
            fix: problem.fix().unwrap_or_default(),
        });
        problems.collect()
    }

    pub fn report(&self) -> FamilyFreshness {
        let plan = &self.family.plan;
        let now_ms = self.expire();
        let problems = self.problems();
        let mut groups = Vec::new();
        let mut waiting = Vec::new();
        for (index, group) in measured_groups(plan).enumerate() {
            let figures = self.figures(index, group, now_ms);
            if figures.iter().all(|side| side.reported.records == 0) && problem_of(&problems, group).is_none()
            {
                waiting.push(explain_missing_samples(group, figures.iter().map(|side| side.pending).sum()));
            }
            for SideFigures { reported, .. } in figures {
                groups.push(if group.is_budget_undecided { reported.without_budget() } else { reported });
            }
        }
        FamilyFreshness {
            family: plan.family.clone(),
            window_ms: plan.freshness.window_ms,
            is_idle: self.is_idle(&problems, now_ms),
            groups,
            waiting,
            problems,
            observed_ms: now_ms,
        }
    }

    fn is_idle(&self, problems: &[FreshnessProblem], now_ms: i64) -> bool {
        let last_record_ms = self.state.lock().last_record_ms;
        last_record_ms.is_none_or(|at_ms| between(at_ms, now_ms) > self.family.plan.freshness.window_ms)
            && problems.iter().all(|problem| problem.group.is_some())
    }

    pub fn findings(&self) -> Findings {
        let family = &self.family;
        let observation = |group: &GroupPlan, side: Side, reading: Reading| Observation {
            group: group.name.clone(),
            side,
            budget_ms: group.freshness_budget(),
            reading,
            late_since_ms: None,
            is_in_drill: false,
            has_history: family
                .ledger
                .with_measurements(|recorded| recorded.history().has_periods(&group.name)),
        };
        let mut findings = Findings::default();
        if self.is_dormant.load(Ordering::Relaxed) {
            for group in measured_groups(&family.plan) {
                findings.observations.push(observation(group, family.side_of(&group.name, 0), Reading::Idle));
            }
            return findings;
        }
        // This is read first, because a drill marks its late records only just before it ends.
        let has_drill = self.withheld.lock().is_some();
        let now_ms = self.expire();
        let problems = self.problems();
        let is_idle = self.is_idle(&problems, now_ms);
        for (index, group) in measured_groups(&family.plan).enumerate() {
            let sides = self.figures(index, group, now_ms);
            let exemption = self.exempt_late_records(&sides, has_drill);
            for side in &sides {
                let problem = if side.is_current { problem_of(&problems, group) } else { None };
                findings.measurements.extend(self.measurement(side, problem, exemption.as_ref()));
                if side.is_current {
                    let reading = side.reported.reading(&side.recent, is_idle, problem.is_some());
                    let late_since_ms = self.state.lock().late_since_ms(index, &side.recent, now_ms);
                    let may_be_drill =
                        has_drill && self.failed_window_ms(&group.name, side.reported.side).is_none();
                    let window_from_ms = now_ms.saturating_sub_unsigned(family.plan.freshness.window_ms);
                    findings.observations.push(Observation {
                        late_since_ms: late_since_ms.map(|since_ms| since_ms.max(window_from_ms)),
                        is_in_drill: may_be_drill || (side.reported.is_late() && !side.scored.is_late()),
                        ..observation(group, side.reported.side, reading)
                    });
                }
            }
        }
        findings
    }

    /// Returns why a group's late records are not a failure yet: a recent move, or a drill.
    fn exempt_late_records(&self, sides: &[SideFigures], has_drill: bool) -> Option<Shortfall> {
        let recent_move = excuse_of_move(sides.iter().map(|side| &side.scored));
        if recent_move.is_some() || !has_drill {
            return recent_move;
        }
        for side in sides.iter().filter(|side| side.scored.is_late()) {
            self.withhold(side);
        }
        Some(Shortfall::unknown("a drill is delaying the records", "wait until the drill has ended"))
    }

    /// Keeps the worst failure during a drill, because its records may leave the window before the drill ends.
    fn withhold(&self, figures: &SideFigures) {
        let Some(failure) = self.measurement(figures, None, None) else { return };
        let mut withheld = self.withheld.lock();
        let Some(withheld) = withheld.as_mut() else { return };
        let key = (figures.scored.group.clone(), figures.scored.side);
        if withheld.get(&key).is_none_or(|worst| worst.value < failure.value) {
            withheld.insert(key, failure);
        }
    }

    /// `exemption` says why late records are not a failure yet. Only another failure, or a pass over a whole window,
    /// replaces a failure.
    fn measurement(
        &self,
        figures: &SideFigures,
        problem: Option<&FreshnessProblem>,
        exemption: Option<&Shortfall>,
    ) -> Option<Measurement> {
        let SideFigures { reported, scored, .. } = figures;
        let group = scored.group.as_str();
        let side = scored.side;
        let has_failed = scored.is_late() && exemption.is_none();
        // A window that empties after a move must neither replace that side's result, nor make that result newer
        // than a failure on the side where the group consumes now.
        if scored.has_left && !has_failed {
            return None;
        }
        let without_figure =
            |observed: &str| Measurement::new(Check::Freshness, Some(side), observed).about(group);
        let shortfall = problem.map(|problem| Shortfall::unknown(&problem.message, &problem.fix));
        let measurement = match scored.measurement() {
            Some(_) if scored.is_late() && !has_failed => {
                without_figure("delayed").lacking(exemption.cloned())
            }
            Some(measurement) => {
                measurement.with_figures([(WINDOW_FIGURE, self.family.plan.freshness.window_ms)])
            }
            None if shortfall.is_none() => return None,
            None => without_figure("not observed"),
        };
        let mut measurement = measurement.lacking(shortfall);
        if measurement.shortfall.is_some() && !has_failed && self.failed_window_ms(group, side).is_some() {
            return None;
        }
        if reported.records > scored.records {
            let records = format_count(reported.records - scored.records, "record");
            measurement.details.push(format!("not counted: {records} that a drill delayed"));
        }
        Some(self.with_longest_wait(measurement))
    }
}

fn problem_of<'a>(problems: &'a [FreshnessProblem], group: &GroupPlan) -> Option<&'a FreshnessProblem> {
    problems.iter().find(|problem| problem.group.as_ref().is_none_or(|name| *name == group.name))
}
