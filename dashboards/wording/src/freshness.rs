//! A group's freshness before and after its move, as sentences and as a chart.

use std::collections::BTreeSet;

use towpath_dashboards::freshness::{FreshnessChart, Span};
use towpath_dashboards::quantity::{At, Count, Millis};
use towpath_plans::model::{format_rounded, noun_for};
use towpath_plans::readiness::Measurements;
use towpath_plans::readiness::history::{FreshnessSummary, GroupHistory, Period};

/// The sentences list only this many moves, the latest ones.
const MOVES_MAX: usize = 4;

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
        ("over the budget", summary.over_budget_ms),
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

/// A chart for each group that has a history, or that the latest plan measures.
pub(crate) fn charts(recorded: &Measurements, now_ms: i64) -> Vec<FreshnessChart> {
    let mut groups = BTreeSet::from_iter(recorded.history().groups());
    if let Some(plan) = recorded.plan().filter(|plan| plan.measures_freshness()) {
        let measured = plan.groups.iter().filter(|group| group.freshness_budget_ms > 0);
        groups.extend(measured.map(|group| group.name.as_str()));
    }
    let of_group = |group: &str| match recorded.history().of(group, &[], now_ms) {
        Some(history) => chart(&history),
        None => FreshnessChart {
            group: group.to_owned(),
            sentences: vec![
                "The evidence has no figures, because the group was idle or not measured.".into(),
            ],
            ..FreshnessChart::default()
        },
    };
    groups.into_iter().map(of_group).collect()
}

fn span(period: &Period) -> Span {
    Span {
        from: At(period.from_ms),
        until: At(period.until_ms),
        worst_p99: period.worst_p99_ms.map(|ms| Millis(signed(ms))),
        budget: period.budget_ms.map(|ms| Millis(signed(ms))),
        is_over_budget: period.is_over_budget(),
        has_idle_time: period.idle_ms > 0,
        has_gap: period.unmeasured_ms() > 0,
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
