//! The checks of the migration that need no drill: the diff, and groups that no plan moves.

use towpath_api::Activity;
use towpath_linker_groups::survey::Denied;
use towpath_plans::gates::Verdict;
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::readiness::{Check, Measurement, Shortfall};
use towpath_plans::transition::LinkState;

use crate::family::Running;

/// A diff that is further behind says too little about today's records.
const UNCOMPARED_MS_MAX: u64 = 300_000;
const LISTED_MAX: usize = 20;

pub(crate) fn diff(running: &Running) -> Measurement {
    let (family, report, record) = (running.link.family(), running.diff.report(), running.record());
    let topics = Vec::from_iter(running.link.mirror.topics());
    let partitions = running.diff.observed(&topics);
    let behind = partitions.iter().filter(|partition| partition.uncompared_records > 0);
    let behind_ms = behind.map(|partition| partition.uncompared_ms).max().unwrap_or(0);
    let (records, differences) =
        (format_count(report.records, "record"), format_count(report.differences, "difference"));
    let compare = format!("towpath diff {family}");
    let shortfall = match record.halts.first() {
        _ if report.differences > 0 => {
            Some(Shortfall::fail(format!("the diff found {differences}"), compare))
        }
        Some(halt) => Some(Shortfall::fail(
            format!("{}-{} has halted: {}", halt.topic, halt.partition, halt.reason),
            &halt.fix,
        )),
        None if matches!(record.state, LinkState::Paused { .. }) => {
            Some(Shortfall::unknown("the link is paused", format!("towpath resume {family}")))
        }
        None if report.verdict != Verdict::Pass => {
            Some(Shortfall::unknown("the diff has not reached the end offsets yet", compare))
        }
        None if behind_ms > UNCOMPARED_MS_MAX => {
            Some(Shortfall::unknown(format!("the diff is {} behind", format_rounded(behind_ms)), compare))
        }
        None if !running.link.mirror.strays_waiting().is_empty() && !running.link.mirrors_both_ways() => {
            Some(Shortfall::fail(
                "direct writes exist on only one side",
                format!("towpath strays copy {family}"),
            ))
        }
        None => None,
    };
    let observed = if report.differences > 0 { differences } else { format!("{records} equal") };
    let figures =
        [("records", report.records), ("differences", report.differences), ("behind_ms", behind_ms)];
    Measurement::new(Check::Diff, None, observed).with_figures(figures).lacking(shortfall)
}

pub(crate) async fn unplanned(running: &Running) -> Measurement {
    running.survey.refresh(&running.link.source, Denied::Skip).await;
    unplanned_as_surveyed(running)
}

/// As [`unplanned`], from the latest survey and without a request.
pub(crate) fn unplanned_as_surveyed(running: &Running) -> Measurement {
    let mut found = running.unplanned_groups();
    found.groups.retain(|group| group.activity != Activity::Idle);
    let fix = "add the group to the plan and link it again, or stop its consumers";
    let of_group = found.groups.first().map(|group| match group.activity {
        Activity::Members | Activity::Committing => Shortfall::fail(format!("not in the plan: {group}"), fix),
        Activity::Undecided => {
            Shortfall::unknown(format!("not in the plan: {group}"), "run the command again in a minute")
        }
        _ => Shortfall::unknown(
            format!("not in the plan: {group}"),
            "grant the service Describe on all topics",
        ),
    });
    Measurement::new(Check::Unplanned, None, format_count(found.groups.len(), "active group"))
        .with_details(found.groups.iter().take(LISTED_MAX).map(ToString::to_string))
        .lacking(of_group)
        .lacking(found.incomplete.first().map(|gap| Shortfall::unknown(&gap.cause, &gap.fix)))
}
