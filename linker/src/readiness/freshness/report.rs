//! The report of a family's freshness, and its findings for the scorecard and the history.

use std::sync::atomic::Ordering;

use towpath_api::{FamilyFreshness, FreshnessProblem};
use towpath_plans::Side;
use towpath_plans::model::{GroupPlan, format_count, format_rounded};
use towpath_plans::readiness::freshness::{Coverage, Tally, Timing, between, excuse_of_move};
use towpath_plans::readiness::history::{Observation, Reading};
use towpath_plans::readiness::{
    Check, CheckScore, FreshnessStage, GroupFreshness, Measurement, Readiness, Shortfall,
};

use super::state::{RECENT_MS, State};
use super::{Freshness, measured_groups};

const SIDES: [Side; 2] = [Side::Source, Side::Target];

/// What the evidence may record of the current window.
#[derive(Default)]
pub(crate) struct Findings {
    /// For the scorecard. A group with too few records and without a problem has none, so its earlier
    /// measurement stays in effect: idle is not stale.
    pub measurements: Vec<Measurement>,
    /// For the history: each group on the side where it consumes now.
    pub observations: Vec<Observation>,
}

/// The records of one group on one side.
#[derive(Default)]
struct Records {
    counted: Tally,
    /// The records that a drill has delayed.
    excused: Tally,
    /// Of both kinds, the records that have just arrived, or still wait.
    recent: Tally,
    /// The number of records that may still arrive within the budget.
    pending: u64,
}

/// The figures of one group on one side.
struct Figures {
    reported: GroupFreshness,
    /// Without the records that a drill has delayed.
    scored: GroupFreshness,
    recent: Tally,
    pending: u64,
    /// Whether the group consumes its first partition on this side.
    is_current: bool,
}

/// `pending`: the group's records, of which none has reached the last stage or exceeded the budget.
fn why_without_samples(group: &GroupPlan, pending: u64) -> FreshnessProblem {
    let (name, records, budget) =
        (&group.name, format_count(pending, "sampled record"), format_rounded(group.freshness_budget_ms));
    let probes = Vec::from_iter(
        group.feature_store.iter().chain(&group.ranker).map(|probe| format!("probes.{probe}")),
    )
    .join(" and ");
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

impl State {
    /// All records up to the commit, including those that still wait.
    fn committed_records(&self, index: usize, now_ms: i64) -> [Records; 2] {
        let group = &self.groups[index];
        let mut sides = SIDES.map(|side| Records {
            counted: group.committed[side as usize].counted(),
            excused: group.committed[side as usize].excused(),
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
                let tally =
                    if group.is_delayed_by_hold(&timing) { &mut side.excused } else { &mut side.counted };
                tally.add(&timing, records, records);
                side.recent.add(&timing, records, records);
            });
            // Recent offsets are about to be reported or looked up.
            for gap in partition.timeline.gaps(cursor.counted_to()..partition.overdue_end) {
                let offsets = between(gap.start, gap.end);
                let side = &mut sides[cursor.side() as usize];
                side.counted.add(&Timing::unobserved(now_ms), offsets, 0);
                side.recent.add(&Timing::unobserved(now_ms), offsets, 0);
            }
        }
        sides
    }

    fn sampled_records(&self, index: usize, now_ms: i64) -> [Records; 2] {
        let group = &self.groups[index];
        let mut sides = [Records::default(), Records::default()];
        for sample in &group.samples {
            let sample = sample.lock();
            let side = &mut sides[sample.trace.side as usize];
            let is_being_read = sample.has_task && !group.has_probe();
            let (Some(timing), false) =
                (sample.trace.timing(group.plan.freshness_budget_ms, now_ms), is_being_read)
            else {
                side.pending += 1;
                continue;
            };
            let is_excused = sample.is_delayed_by_drill || group.is_delayed_by_hold(&timing);
            let tally = if is_excused { &mut side.excused } else { &mut side.counted };
            tally.add(&timing, sample.records, 1);
            let seen_ms = sample.trace.last().by_ms().unwrap_or(sample.until_ms);
            if between(seen_ms, now_ms) <= RECENT_MS {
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
        if recent
            .total()
            .is_some_and(|total| total.p99_ms <= budget_ms && !total.is_lower_bound(total.p99_ms))
        {
            group.fresh_until_ms = now_ms.saturating_sub_unsigned(RECENT_MS);
        }
        let watched_ms = group.watched_ms.iter().flatten().map(|period| period.start).min()?;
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
            has_failed.then(|| measurement.figures.get("window_ms").copied().unwrap_or(0))
        })
    }

    /// One entry for each side on which the group consumes or has records.
    fn figures(&self, index: usize, plan: &GroupPlan, now_ms: i64) -> Vec<Figures> {
        let options = &self.family.plan.freshness;
        let current = self.family.side_of(&plan.name, 0);
        let highest = self.state.lock().partitions.keys().map(|id| id.partition).max().unwrap_or(0);
        // After a partial cutover, the group consumes on both sides.
        let consumes =
            SIDES.map(|side| self.family.consumes_on(&plan.name, side, 0..=highest).contains(&true));
        let failed_window_ms = SIDES.map(|side| self.failed_window_ms(&plan.name, side));
        let since_ms = now_ms.saturating_sub_unsigned(options.window_ms);
        let mut state = self.state.lock();
        state.excuse_hold(index, now_ms);
        let group = &state.groups[index];
        let committed = state.committed_records(index, now_ms);
        let sampled = group.is_sampled.then(|| state.sampled_records(index, now_ms));
        let mut figures = Vec::new();
        for side in SIDES {
            let records = &sampled.as_ref().unwrap_or(&committed)[side as usize];
            let mut all = records.counted.clone();
            all.merge(&records.excused);
            let has_left = side != current && !consumes[side as usize];
            if has_left && all.records() == 0 {
                continue;
            }
            let periods = &group.watched_ms[side as usize];
            let open = periods.last().filter(|period| period.end == i64::MAX);
            let coverage = Coverage {
                covered_ms: periods
                    .iter()
                    .map(|it| between(it.start.max(since_ms), it.end.min(now_ms)))
                    .sum(),
                watched_ms: open.map_or(0, |period| between(period.start, now_ms)),
                failed_window_ms: failed_window_ms[side as usize],
            };
            let mirror = state.mirrored.counted().stages().pop().filter(|_| side == state.origin);
            let commit = committed[side as usize].counted.total().filter(|_| group.has_probe());
            let of = |tally: &Tally| {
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
            figures.push(Figures {
                reported: of(&all),
                scored: of(&records.counted),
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
        let (plan, now_ms) = (&self.family.plan, self.expire());
        let problems = self.problems();
        let (mut groups, mut waiting) = (Vec::new(), Vec::new());
        for (index, group) in measured_groups(plan).enumerate() {
            let figures = self.figures(index, group, now_ms);
            if figures.iter().all(|side| side.reported.records == 0) && problem_of(&problems, group).is_none()
            {
                waiting.push(why_without_samples(group, figures.iter().map(|side| side.pending).sum()));
            }
            for Figures { reported, .. } in figures {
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
        let arrived_ms = self.state.lock().arrived_ms;
        arrived_ms.is_none_or(|at_ms| between(at_ms, now_ms) > self.family.plan.freshness.window_ms)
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
        // This is read first, because a drill sets its late records aside only just before it ends.
        let has_drill = self.withheld.lock().is_some();
        let now_ms = self.expire();
        let problems = self.problems();
        let is_idle = self.is_idle(&problems, now_ms);
        for (index, group) in measured_groups(&family.plan).enumerate() {
            let sides = self.figures(index, group, now_ms);
            let mut excuse = excuse_of_move(sides.iter().map(|side| &side.scored));
            if has_drill && excuse.is_none() {
                for side in sides.iter().filter(|side| side.scored.is_late()) {
                    self.withhold(side);
                }
                excuse = Some(Shortfall::unknown(
                    "a drill is delaying the records",
                    "wait until the drill has ended",
                ));
            }
            for side in &sides {
                let problem = if side.is_current { problem_of(&problems, group) } else { None };
                findings.measurements.extend(self.measurement(side, problem, excuse.as_ref()));
                if side.is_current {
                    let reading = side.reported.reading(&side.recent, is_idle, problem.is_some());
                    let late_since_ms = self.state.lock().late_since_ms(index, &side.recent, now_ms);
                    let is_drilled =
                        has_drill && self.failed_window_ms(&group.name, side.reported.side).is_none();
                    let window_from_ms = now_ms.saturating_sub_unsigned(family.plan.freshness.window_ms);
                    findings.observations.push(Observation {
                        late_since_ms: late_since_ms.map(|since_ms| since_ms.max(window_from_ms)),
                        is_in_drill: is_drilled || (side.reported.is_late() && !side.scored.is_late()),
                        ..observation(group, side.reported.side, reading)
                    });
                }
            }
        }
        findings
    }

    /// Keeps the worst failure during a drill, because its records may leave the window before the drill ends.
    fn withhold(&self, figures: &Figures) {
        let Some(failure) = self.measurement(figures, None, None) else { return };
        let mut withheld = self.withheld.lock();
        let Some(withheld) = withheld.as_mut() else { return };
        let key = (figures.scored.group.clone(), figures.scored.side);
        if withheld.get(&key).is_none_or(|worst| worst.value < failure.value) {
            withheld.insert(key, failure);
        }
    }

    /// `excuse` says why late records are no failure yet. Only another failure, or a pass over a whole window,
    /// replaces a failure.
    fn measurement(
        &self,
        figures: &Figures,
        problem: Option<&FreshnessProblem>,
        excuse: Option<&Shortfall>,
    ) -> Option<Measurement> {
        let Figures { reported, scored, .. } = figures;
        let (group, side) = (scored.group.as_str(), scored.side);
        let has_failed = scored.is_late() && excuse.is_none();
        // A window that empties after a move must neither replace that side's result, nor make that result newer
        // than a failure on the side where the group consumes now.
        if scored.has_left && !has_failed {
            return None;
        }
        let without_figure =
            |observed: &str| Measurement::new(Check::Freshness, Some(side), observed).about(group);
        let shortfall = problem.map(|problem| Shortfall::unknown(&problem.message, &problem.fix));
        let measurement = match scored.measurement() {
            Some(_) if scored.is_late() && !has_failed => without_figure("delayed").lacking(excuse.cloned()),
            Some(measurement) => {
                measurement.with_figures([("window_ms", self.family.plan.freshness.window_ms)])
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
