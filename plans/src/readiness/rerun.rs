//! Decides which drill replaces an earlier drill's failure, and names that drill for the failure's fix.

use super::scorecard::command;
use super::{BURST_FACTOR, BURST_MS, Check, CheckScore, Measurement, REPLAY_MS, Readiness};
use crate::gates::shell_word;
use crate::model::{format_count, format_duration, format_size};
use crate::{Plan, Side};

/// A burst multiplies a sampled rate, so two bursts of the same traffic differ slightly.
const SAME_LOAD_PERCENT: u64 = 90;

/// Whether `earlier` is a failure that `later` is too easy or too inconclusive to replace.
pub(super) fn outlasts(plan: &Plan, earlier: &Measurement, later: &Measurement) -> bool {
    let is_easier = match later.check {
        Check::Burst => is_easier_burst(earlier, later) || lacks_fresh_groups(plan, earlier, later),
        Check::Replay => is_easier_replay(earlier, later) || lacks_fresh_groups(plan, earlier, later),
        Check::Recovery => is_easier_recovery(plan, earlier, later),
        // A rollback without consumers, and a cost with lowered inputs, are inconclusive.
        Check::Rollback | Check::Cost => false,
        Check::Freshness
        | Check::Location
        | Check::Access
        | Check::Retention
        | Check::Erasure
        | Check::Diff
        | Check::Unplanned
        | Check::Attestation
        | Check::Tables
        | Check::Capacity => return false,
    };
    let result = |measurement: &Measurement| CheckScore::of(plan, measurement).result;
    // A newer capacity withdraws a predicted failure, even if it is too low a bound for a pass.
    let is_prediction = matches!(later.check, Check::Burst | Check::Replay)
        && !later.subject.is_empty()
        && later.value.is_some();
    let is_inconclusive = result(later) == Readiness::Unknown && !is_prediction;
    result(earlier) == Readiness::Fail && (is_easier || is_inconclusive)
}

/// False if either drill lacks the figure, as those of earlier versions may.
fn is_below(later: Option<u64>, required: Option<u64>) -> bool {
    later.zip(required).is_some_and(|(later, required)| later < required)
}

fn is_easier_burst(failed: &Measurement, later: &Measurement) -> bool {
    let has_lower_option = |name| is_below(later.figure(name), failed.figure(name));
    let has_less_load = |name| {
        let required = failed.figure(name).map(|load| load.saturating_mul(SAME_LOAD_PERCENT) / 100);
        is_below(later.figure(name), required)
    };
    has_lower_option("factor")
        || has_lower_option("duration_ms")
        || has_less_load("bytes_per_s")
        || has_less_load("records_per_min")
}

/// Fewer stored records do not make a replay easier in this sense: a shorter retention is a remedy.
fn is_easier_replay(failed: &Measurement, later: &Measurement) -> bool {
    is_below(later.figure("range_percent"), failed.figure("range_percent").or(Some(100)))
        || is_below(later.figure("cut_off_ms"), Some(replay_duration_ms(failed)))
        || is_below(later.figure("capped_at_bytes_per_s"), replay_bytes_per_s(failed))
}

fn replay_duration_ms(replay: &Measurement) -> u64 {
    let took_ms = replay.figure("took_ms").unwrap_or(0);
    replay.figure("cut_off_ms").unwrap_or(REPLAY_MS.max(took_ms))
}

fn replay_bytes_per_s(replay: &Measurement) -> Option<u64> {
    let reached =
        replay.figure("read_bytes")?.saturating_mul(1_000).checked_div(replay.figure("took_ms")?)?;
    Some(reached.min(replay.figure("capped_at_bytes_per_s").unwrap_or(u64::MAX)))
}

/// A drill is not blamed for a group that is idle, or that was late before. A rerun would therefore pass just
/// because the failed drill has left late records in the window.
fn lacks_fresh_groups(plan: &Plan, failed: &Measurement, later: &Measurement) -> bool {
    later.figure("live_fresh_groups").unwrap_or(0) < required_fresh_groups(plan, failed)
}

fn required_fresh_groups(plan: &Plan, failed: &Measurement) -> u64 {
    let delayed = failed.figure("live_delayed_groups").unwrap_or(0);
    if delayed == 0 || !plan.measures_freshness() {
        return 0;
    }
    groups_with_budget(plan).min(delayed.saturating_add(failed.figure("live_fresh_groups").unwrap_or(0)))
}

fn groups_with_budget(plan: &Plan) -> u64 {
    plan.groups.iter().filter(|group| group.freshness_budget().is_some()).count() as u64
}

fn is_easier_recovery(plan: &Plan, failed: &Measurement, later: &Measurement) -> bool {
    if is_below(later.figure("groups"), required_watched_groups(plan, failed)) {
        return true;
    }
    // After the same configured failure, a shorter stall is an improvement, such as a faster restart. In any
    // other case, it cannot be distinguished from a shorter outage.
    if failed.configured_failure.is_some() && later.configured_failure == failed.configured_failure {
        return later.figure("restore_after_ms") < failed.figure("restore_after_ms");
    }
    later.figure("gap_ms") < failed.figure("gap_ms").max(failed.figure("restore_after_ms"))
}

fn required_watched_groups(plan: &Plan, failed: &Measurement) -> Option<u64> {
    Some(failed.figure("groups")?.min(groups_with_budget(plan)))
}

/// The command whose pass replaces this failure, in backticks, and the conditions that it needs. `options` are
/// added to the command. `None` unless the check is a drill.
pub(super) fn clearing_drill(plan: &Plan, failed: &Measurement, options: &str) -> Option<String> {
    let mut line = command(plan, failed.check, &failed.subject);
    let mut conditions = Vec::new();
    let rate_option = |bytes_per_s: Option<u64>| match bytes_per_s {
        Some(rate) if rate > plan.link.bandwidth_bytes_per_s_max => {
            format!(" --rate {}MB", rate.div_ceil(1_000_000))
        }
        _ => String::new(),
    };
    match failed.check {
        Check::Burst => {
            if failed.side == Some(Side::Source) {
                line.push_str(" --side source");
            }
            if let Some(factor) = failed.figure("factor").filter(|factor| *factor > BURST_FACTOR.into()) {
                line.push_str(&format!(" --factor {factor}"));
            }
            if let Some(ms) = failed.figure("duration_ms").filter(|ms| *ms > BURST_MS) {
                line.push_str(&format!(" --duration {}", whole_seconds(ms)));
            }
            // The limit rejects a burst, so it needs room for a higher sample.
            line.push_str(&rate_option(
                failed.figure("bytes_per_s").map(|rate| rate.saturating_add(rate / 4)),
            ));
            let bytes = failed.figure("bytes_per_s").map(format_size);
            let records =
                failed.figure("records_per_min").map(|rate| format_count(rate.div_ceil(60), "record"));
            if let Some(load) = bytes.or(records) {
                conditions.push(format!("a burst of {load}/s (raise --factor if the traffic is lower)"));
            }
        }
        Check::Replay => {
            if replay_duration_ms(failed) > REPLAY_MS {
                line.push_str(&format!(" --duration {}", whole_seconds(replay_duration_ms(failed))));
            }
            line.push_str(&rate_option(replay_bytes_per_s(failed)));
        }
        Check::Recovery => {
            let outage_ms;
            if let Some(name) = &failed.configured_failure {
                line.push_str(&format!(" --run {}", shell_word(name)));
                outage_ms = failed.figure("restore_after_ms").unwrap_or(0);
                if outage_ms > 0 {
                    conditions.push(format!("a restore_after_ms of at least {outage_ms}"));
                }
            } else {
                outage_ms = failed.figure("gap_ms").unwrap_or(0);
                if outage_ms > 0 {
                    conditions.push(format!("an outage of at least {}", whole_seconds(outage_ms)));
                }
            }
            // The time to recover includes the stall.
            if outage_ms.min(failed.figure("gap_ms").unwrap_or(0)) >= plan.readiness.recovery_ms_max {
                conditions.push("a readiness.recovery_max above that outage".to_owned());
            }
            if let Some(groups @ 2..) = required_watched_groups(plan, failed) {
                conditions.push(format!("at least {groups} groups on the drilled side"));
            }
        }
        Check::Rollback => conditions.push("consumers on both sides".to_owned()),
        _ => return None,
    }
    if required_fresh_groups(plan, failed) > 0 {
        conditions.push("the same groups consuming within their budgets".to_owned());
    }
    let with = if conditions.is_empty() { "" } else { " with " };
    Some(format!("`{line}{options}`{with}{}", conditions.join(" and ")))
}

/// Rounded up, so that the printed time is enough.
fn whole_seconds(ms: u64) -> String {
    format_duration(ms.div_ceil(1_000).saturating_mul(1_000))
}
