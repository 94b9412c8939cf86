//! Reads the keys `freshness` and `readiness`, and a group's `freshness_budget`.

use super::plan::{FreshnessOptions, GroupPlan, ReadinessOptions};
use super::reader::{At, Fields, Problems, near_miss, text};
use super::record_field::RecordField;
use super::rules;
use super::tree::Value;
use crate::readiness::{Domain, FailureKind};

/// Each sample costs several requests to the clusters and the probes.
const INTERVAL_MS_MIN: u64 = 50;
/// The samples of a window are kept in memory.
const SAMPLES_PER_WINDOW_MAX: u64 = 10_000;

pub(super) fn freshness(plan: &Fields<'_>, problems: &mut Problems) -> FreshnessOptions {
    let mut options = FreshnessOptions::default();
    let known = ["enabled", "event_time", "interval", "window", "after_complete"];
    let Some(node) = plan.get("freshness") else { return options };
    let Some(fields) = Fields::open(node, "freshness", &known, problems) else { return options };
    options.enabled = fields.truth("enabled", options.enabled, problems);
    options.interval_ms = fields.duration("interval", options.interval_ms, problems);
    options.window_ms = fields.duration("window", options.window_ms, problems);
    options.after_complete_ms = fields.duration("after_complete", options.after_complete_ms, problems);
    let (interval_ms, samples) = (options.interval_ms, options.window_ms / options.interval_ms.max(1));
    if interval_ms < INTERVAL_MS_MIN {
        let message = format!("freshness.interval is below {INTERVAL_MS_MIN}ms");
        problems.add(node.position, message, "raise freshness.interval");
    } else if !(10..=SAMPLES_PER_WINDOW_MAX).contains(&samples) {
        let message =
            format!("freshness.window must be 10 to {SAMPLES_PER_WINDOW_MAX} times freshness.interval");
        problems.add(node.position, message, "change freshness.window or freshness.interval");
    }
    if let Some(node) = fields.get("event_time") {
        options.event_time = text(node, "freshness.event_time", problems).value;
        if let Err(why) = options.event_time.parse::<RecordField>() {
            problems.add(
                node.position,
                format!("freshness.event_time: {why}"),
                "omit it to use the record's timestamp",
            );
        }
    }
    options
}

pub(super) fn budget(fields: &Fields<'_>, group: &mut GroupPlan, problems: &mut Problems) {
    let written = fields.get("freshness_budget").map(|node| &node.value);
    group.is_budget_undecided = matches!(written, Some(Value::Text(word)) if word == "undecided");
    if !group.is_budget_undecided {
        group.freshness_budget_ms = fields.duration("freshness_budget", group.freshness_budget_ms, problems);
    }
}

pub(super) fn readiness(
    plan: &Fields<'_>,
    groups: &[At<GroupPlan>],
    problems: &mut Problems,
) -> ReadinessOptions {
    let mut options = ReadinessOptions::default();
    let known =
        ["require", "age_max", "replay_max", "recovery_max", "failures", "retention_max", "monthly_cost_max"];
    let Some(fields) =
        plan.get("readiness").and_then(|node| Fields::open(node, "readiness", &known, problems))
    else {
        return options;
    };
    options.require = words(&fields, "require", &Domain::NAMED, problems);
    options.failures = words(&fields, "failures", &FailureKind::NAMED, problems);
    options.age_ms_max = fields.duration("age_max", options.age_ms_max, problems);
    options.replay_ms_max = fields.duration("replay_max", options.replay_ms_max, problems);
    options.recovery_ms_max = fields.duration("recovery_max", options.recovery_ms_max, problems);
    options.retention_ms_max = fields.duration("retention_max", options.retention_ms_max, problems);
    options.monthly_cost_max = fields.number("monthly_cost_max", options.monthly_cost_max, problems);
    rules::at_least_one(&fields, "age_max", options.age_ms_max, problems);
    // The gate would have to block on an undecided budget, or to open without evaluating the group.
    let needs_budgets = |domain: &&Domain| matches!(domain, Domain::Freshness | Domain::Recovery);
    if let Some(domain) = options.require.iter().find(needs_budgets) {
        for At { value: group, position } in groups.iter().filter(|group| group.value.is_budget_undecided) {
            let message =
                format!("readiness.require lists {domain}, but the budget of {} is undecided", group.name);
            problems.add(*position, message, group.how_to_decide());
        }
    }
    options
}

/// A list of known words, sorted and without repetitions.
fn words<T: Copy + Ord>(
    fields: &Fields<'_>,
    key: &str,
    known: &[(&str, T)],
    problems: &mut Problems,
) -> Vec<T> {
    let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
    let mut found = Vec::new();
    for word in fields.names(key, problems) {
        match known.iter().find(|(name, _)| *name == word.value) {
            Some((_, value)) => found.push(*value),
            None => {
                let message =
                    format!("readiness.{key} has {:?}, expected one of {}", word.value, names.join(", "));
                let fix = near_miss(&word.value, &names).map(|near| format!("write {near:?}"));
                problems.add(word.position, message, fix.unwrap_or("use one of these values".into()));
            }
        }
    }
    found.sort();
    found.dedup();
    found
}
