//! The result of a cutover without the source: the boundaries, and what is missing or redelivered.

use std::cmp::Reverse;

use towpath_api::outcome::FailoverOutcome;
use towpath_plans::failover::{FailedOverGroup, Failover};
use towpath_plans::transition::Origin;

use super::super::{at_most, count, counted, numbers, table};
use super::verdict;
use crate::received::ReceivedOperation;

const ROWS_MAX: usize = 12;

pub fn text(view: &ReceivedOperation, outcome: &FailoverOutcome, colours: bool) -> Vec<String> {
    let failover = &outcome.failover;
    let done = if outcome.is_repeated {
        "nothing to do, it has already failed over"
    } else if outcome.dry_run {
        "would fail over"
    } else {
        "failed over"
    };
    let cause =
        failover.cause.as_deref().unwrap_or("the source is healthy, so only a dry run is possible now");
    let mut lines = Vec::from_iter(failover.groups.iter().map(group));
    if !failover.boundaries.is_empty() {
        lines.push("the tail, which only the source has, is counted when the source returns".to_owned());
    }
    lines.extend(outcome.warnings.iter().map(|warning| format!("! {warning}")));
    vec![format!("{}\n{cause}", verdict(view, done)), boundaries(failover, colours), lines.join("\n")]
}

/// The partitions with the longest tails come first.
fn boundaries(failover: &Failover, colours: bool) -> String {
    let all = &failover.boundaries;
    if all.is_empty() {
        return String::new();
    }
    let mut sorted = Vec::from_iter(all);
    sorted.sort_by_key(|boundary| Reverse(boundary.missing_offsets()));
    let mut rows =
        table(&["partition", "boundary on source", "boundary on target", "missing offsets"], colours);
    for boundary in sorted.into_iter().take(ROWS_MAX) {
        let missing = match boundary.missing_offsets() {
            Some(offsets @ 1..) => format!("at least {}", count(offsets)),
            Some(0) if failover.cause.is_none() => "0".to_owned(),
            Some(0) | None => "unknown".to_owned(),
        };
        let partition = format!("{}-{}", boundary.topic, boundary.partition);
        rows.add_row([
            partition,
            boundary.source_offset.to_string(),
            boundary.target_offset.to_string(),
            missing,
        ]);
    }
    numbers(&mut rows, &[1, 2, 3]);
    at_most(&mut rows, 0, 40);
    match all.len().saturating_sub(ROWS_MAX) {
        0 => rows.to_string(),
        omitted => format!("{rows}\nand {}; --json lists all", counted(omitted as u64, "other partition")),
    }
}

fn group(group: &FailedOverGroup) -> String {
    let repeated = match group.repeated_offsets {
        Some(offsets) => {
            format!("repeats {} that it has committed on the source", counted(offsets, "offset"))
        }
        None => "repeats what it has consumed since its last synced offsets".to_owned(),
    };
    match group.resumed.iter().filter(|at| at.origin == Origin::Earliest).count() {
        0 => format!("{}: {repeated}", group.group),
        unread => format!(
            "{}: {repeated};\n  it has no offset in {}, and begins at the first record there",
            group.group,
            counted(unread as u64, "partition")
        ),
    }
}
