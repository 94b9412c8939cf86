//! A group's freshness before and after its move, as sentences and as a chart.

use towpath_dashboards::freshness::{FreshnessChart, Span};
use towpath_dashboards::quantity::{At, Count, Millis};
use towpath_plans::evidence::Body;
use towpath_plans::model::{format_rounded, noun_for};
use towpath_plans::readiness::Measurements;
use towpath_plans::readiness::history::{FreshnessSummary, GroupHistory, Period};
use towpath_plans::transition::LinkState;

/// The sentences list only this many moves, the latest ones.
const MOVES_MAX: usize = 4;
/// The first page omits interruptions that are shorter in total than the time between two observations.
const INTERRUPTED_MS_MIN: u64 = 5_000;

/// The figures of one side.
pub fn sentence(summary: &FreshnessSummary) -> String {
    let mut parts = Vec::new();
    if let Some(p99_ms) = summary.worst_p99_ms {
        let at_least = if summary.is_lower_bound { "at least " } else { "" };
        parts.push(format!(
            "worst p99 {at_least}{} in {} with about {} {}",
            format_rounded(p99_ms),
            format_rounded(summary.measured_ms),
            Count(signed(summary.records)),
            noun_for(summary.records, "record")
        ));
    }
    for (state, ms) in [
        ("over the budget", summary.over_budget_ms - summary.drill_ms),
        ("delayed by drills", summary.drill_ms),
        ("idle", summary.idle_ms),
        ("not measured", summary.unmeasured_ms),
    ] {
        if ms > 0 {
            parts.push(format!("{state} for {}", format_rounded(ms)));
        }
    }
    format!("On the {}: {}.", summary.side, parts.join("; "))
}

pub fn chart(history: &GroupHistory) -> FreshnessChart {
    let mut sentences = Vec::from_iter(history.summaries().iter().map(sentence));
    for change in &history.moves[history.moves.len().saturating_sub(MOVES_MAX)..] {
        sentences.push(format!("The group moved to the {} at {} UTC.", change.to, At(change.at_ms)));
    }
    let latest = history.periods.iter().rfind(|period| period.worst_p99_ms.is_some());
    sentences.extend(latest.map(|period| match period.budget_ms {
        Some(budget_ms) => format!("The budget at the last measurement was {}.", format_rounded(budget_ms)),
        None => "The budget at the last measurement was undecided.".to_owned(),
    }));
    FreshnessChart {
        group: history.group.clone(),
        sentences,
        spans: history.periods.iter().map(span).collect(),
        moves: history.moves.iter().map(|change| At(change.at_ms)).collect(),
    }
}

/// The report's freshness, over all links of the family.
#[derive(Default)]
pub(crate) struct Histories {
    /// The histories that [`Measurements`] has discarded, because their link has ended.
    earlier: Vec<GroupHistory>,
    is_completed: bool,
}

impl Histories {
    /// `recorded` has not followed `body` yet.
    pub(crate) fn take(&mut self, body: &Body, at: At, recorded: &Measurements) {
        match body {
            Body::LinkChanged { to: LinkState::Completed, .. } => self.is_completed = true,
            Body::LinkChanged { to: LinkState::Cancelled, .. } => self.keep(recorded, at),
            Body::PlanAdopted { .. } if self.is_completed => self.keep(recorded, at),
            _ => {}
        }
    }

    fn keep(&mut self, recorded: &Measurements, at: At) {
        self.earlier.extend(histories(recorded, at));
        self.is_completed = false;
    }

    /// A chart for each history, and for each other group that the latest plan measures.
    pub(crate) fn charts(&self, recorded: &Measurements, now: At) -> Vec<FreshnessChart> {
        let mut charts = Vec::new();
        for history in &self.earlier {
            let mut ended = chart(history);
            ended.sentences.push("This link has ended.".into());
            charts.push(ended);
        }
        charts.extend(histories(recorded, now).iter().map(chart));
        let Some(plan) = recorded.plan().filter(|plan| plan.measures_freshness()) else { return charts };
        for group in &plan.groups {
            if group.freshness_budget_ms > 0 && !recorded.history().has_periods(&group.name) {
                let sentence = "The evidence has no figures, because the group was idle or not measured.";
                charts.push(FreshnessChart {
                    group: group.name.clone(),
                    sentences: vec![sentence.into()],
                    ..FreshnessChart::default()
                });
            }
        }
        charts
    }

    /// The time over a budget, for the first page. The scorecard records only some results of a group that flaps,
    /// so its failed checks can lack that time.
    pub(crate) fn over_budget(&self, recorded: &Measurements, now: At) -> Vec<String> {
        let current = histories(recorded, now);
        let (mut late, mut drilled) = (Vec::new(), Vec::new());
        for history in self.earlier.iter().chain(&current) {
            for summary in history.summaries() {
                let of_side = format!("{} on the {}", history.group, summary.side);
                if summary.over_budget_ms > summary.drill_ms {
                    late.push(format!(
                        "{of_side} for {} (worst p99 {}{})",
                        format_rounded(summary.over_budget_ms - summary.drill_ms),
                        if summary.is_lower_bound { "at least " } else { "" },
                        format_rounded(summary.worst_p99_ms.unwrap_or(0))
                    ));
                }
                if summary.drill_ms > 0 {
                    drilled.push(format!("{of_side} for {}", format_rounded(summary.drill_ms)));
                }
            }
        }
        let mut sentences = Vec::new();
        for (beginning, parts) in
            [("Freshness was over its budget", late), ("Drills delayed records", drilled)]
        {
            if !parts.is_empty() {
                sentences.push(format!("{beginning}: {}.", parts.join("; ")));
            }
        }
        sentences
    }

    /// The time without observations, for the first page. A service that was killed has recorded no outage.
    pub(crate) fn unobserved(&self, recorded: &Measurements, now: At) -> Option<String> {
        let current = histories(recorded, now);
        let mut parts = Vec::new();
        for history in self.earlier.iter().chain(&current) {
            let interrupted_ms = history.interrupted_ms();
            if interrupted_ms >= INTERRUPTED_MS_MIN {
                parts.push(format!("{} for {}", history.group, format_rounded(interrupted_ms)));
            }
        }
        if parts.is_empty() {
            return None;
        }
        Some(format!(
            "Freshness was not observed while the service did not run or could not measure, so failures may be missing: {}.",
            parts.join("; ")
        ))
    }
}

fn histories(recorded: &Measurements, now: At) -> Vec<GroupHistory> {
    let history = recorded.history();
    history.groups().filter_map(|group| history.of(group, &[], now.0)).collect()
}

fn span(period: &Period) -> Span {
    Span {
        from: At(period.from_ms),
        until: At(period.until_ms),
        worst_p99: period.worst_p99_ms.map(|ms| Millis(signed(ms))),
        budget: period.budget_ms.map(|ms| Millis(signed(ms))),
        is_over_budget: period.is_over_budget(),
        is_drill: period.drill_ms > 0 && period.drill_ms == period.over_budget_ms,
        has_idle_time: period.idle_ms > 0,
        has_gap: period.unmeasured_ms() > 0,
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
