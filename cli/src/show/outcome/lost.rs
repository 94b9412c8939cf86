//! The result for groups whose target was lost, and the maximum number of redelivered records.

use towpath_api::outcome::{ResumedGroup, TargetLostGroup, TargetLostOutcome, Unwritten, UnwrittenRecords};
use towpath_plans::transition::Repeated;

use super::super::{at_most, count, counted, numbers, table};
use super::verdict;
use crate::received::ReceivedOperation;

/// What producers wrote to the target and only it has; empty unless they had moved there.
fn producers(lost: &TargetLostOutcome) -> String {
    let Some(UnwrittenRecords { partitions, .. }) = &lost.unwritten else { return String::new() };
    let mut lines =
        vec!["! the producers were also on the target: give them the source's bootstrap.servers".to_owned()];
    match partitions.as_deref() {
        None => {
            lines.push("  it is unknown how many of their last records are missing on the source".to_owned())
        }
        Some([]) => {
            lines.push("  the source has all records that they are known to have produced".to_owned())
        }
        Some(partitions) => lines.extend(partitions.iter().map(|one| {
            let Unwritten { topic, partition, from, to } = one;
            let records = counted(to.abs_diff(*from), "record");
            format!("  {topic}-{partition}: {records} from offset {from} may be missing on the source")
        })),
    }
    lines.join("\n")
}

/// Verdict, table of partitions, total, and what a person has to do.
pub fn text(view: &ReceivedOperation, lost: &TargetLostOutcome, colours: bool) -> Vec<String> {
    let resumed = lost.moves.iter().filter_map(|group| match group {
        TargetLostGroup::Resumed(resumed) => Some(resumed),
        TargetLostGroup::Unchanged(_) => None,
    });
    let moved: Vec<&ResumedGroup> = resumed.collect();
    let names: Vec<&str> = moved.iter().map(|one| one.group.as_str()).collect();
    let done = match (names.is_empty(), view.request.dry_run) {
        (true, _) if !lost.to_redeploy.is_empty() => "the source already coordinates every group".to_owned(),
        (true, _) => "nothing to do, every group consumes on the source".to_owned(),
        (false, true) => format!("{} would resume on the source", names.join(", ")),
        (false, false) => format!("{} can resume on the source", names.join(", ")),
    };
    let mut parts = vec![verdict(view, &done)];
    if moved.iter().any(|one| !one.repeated.is_empty()) {
        let mut lines = table(&["group", "partition", "max redelivered", "from offset", "to"], colours);
        for (one, at) in moved.iter().flat_map(|one| one.repeated.iter().map(move |at| (one, at))) {
            let Repeated { topic, partition, from, to } = at;
            let records = count(at.records());
            let (from, to) = (from.to_string(), (to - 1).to_string());
            lines.add_row([one.group.clone(), format!("{topic}-{partition}"), records, from, to]);
        }
        numbers(&mut lines, &[2, 3, 4]);
        at_most(&mut lines, 0, 30);
        parts.push(lines.to_string());
    }
    let mut said: Vec<String> = moved
        .iter()
        .map(|one| match one.repeated_max {
            Some(records) => format!("{}: at most {} redelivered", one.group, counted(records, "record")),
            None => format!(
                "{}: the number of redelivered records is unknown; the source did not respond in time",
                one.group
            ),
        })
        .collect();
    let idle = moved.iter().filter(|one| one.source_members == Some(0));
    said.extend(idle.map(|one| {
        format!("! {}: no consumer is active on the source yet: start the consumers there", one.group)
    }));
    said.extend(lost.to_redeploy.iter().map(|group| {
        format!(
            "! {group}: redeploy the instances that connect to the target with the source's bootstrap.servers"
        )
    }));
    parts.push(said.join("\n"));
    parts.push(producers(lost));
    if !view.request.dry_run && !moved.is_empty() {
        parts.push(
            "Stop the target's consumers before you restart the target: they would consume there until the\nservice \
             reconnects to it."
                .to_owned(),
        );
    }
    parts
}
