//! What moving groups did, or would do.

use comfy_table::Cell;
use towpath_api::outcome::{GroupOutcome, MoveResult, MovesOutcome};
use towpath_plans::OperationKind;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::model::{format_duration, format_rounded};
use towpath_plans::steps::{Inverse, Step};

use super::super::{NOTHING, Tone, at_most, cell, count, numbers, table};
use super::verdict;
use crate::received::ReceivedOperation;

/// Verdict, table of groups, then the details of each group.
pub fn text(view: &ReceivedOperation, outcome: &MovesOutcome, colours: bool) -> Vec<String> {
    // A group without a result was rejected, and the operation's problem says why.
    let moves: Vec<&GroupOutcome> = outcome.moves.iter().flatten().collect();
    let mut parts = vec![verdict_of(view, &moves)];
    if moves.is_empty() {
        return parts;
    }
    parts.push(waves(view, outcome));
    parts.extend(details(&moves, colours));
    let soaked = outcome.soak.iter().flat_map(|soak| &soak.gates);
    parts.extend(soaked.map(|(group, report)| gates(group, report, colours)));
    parts
}

/// The verdict, which names the groups that moved.
pub(super) fn verdict_of(view: &ReceivedOperation, moves: &[&GroupOutcome]) -> String {
    if moves.is_empty() {
        return verdict(view, "done");
    }
    let changed = moves.iter().filter(|one| one.result() != Some(MoveResult::NothingToDo));
    let what = match (view.request.dry_run, view.request.when_ready_ms) {
        (true, Some(_)) => "can move once enough members are redeployed",
        (true, None) => "can move",
        (false, _) => "moved",
    };
    verdict(view, &sentence(changed.map(|one| one.group()), what))
}

/// `GROUP, GROUP WHAT`, or that there was nothing to do.
pub(super) fn sentence<'a>(groups: impl Iterator<Item = &'a str>, what: &str) -> String {
    let names: Vec<&str> = groups.collect();
    if names.is_empty() { "nothing to do".to_owned() } else { format!("{} {what}", names.join(", ")) }
}

pub(super) fn has_moved(one: &GroupOutcome) -> bool {
    one.result() == Some(MoveResult::Moved)
}

/// The table of results, then the alarms, steps and gates of each group.
pub(super) fn details(moves: &[&GroupOutcome], colours: bool) -> Vec<String> {
    let mut parts = Vec::new();
    if moves.iter().copied().any(has_moved) {
        parts.push(results(moves, colours));
        let line = |one: &&GroupOutcome| Some(format!("{}: {}", one.group(), one.executed()?.redelivery?));
        parts.push(moves.iter().filter_map(line).collect::<Vec<_>>().join("\n"));
    }
    for one in moves {
        let group = one.group();
        match one {
            GroupOutcome::Executed(executed) => {
                let unusual = executed.pause_basis.filter(|basis| !basis.is_ordinary());
                parts.extend(unusual.map(|basis| format!("{group}: the pause was {basis}")));
                let alarms: Vec<String> =
                    executed.alarms.iter().map(|alarm| format!("! {group}: {alarm}")).collect();
                parts.push(alarms.join("\n"));
                let blocking = executed.gates.as_ref().filter(|report| report.verdict != Verdict::Pass);
                parts.extend(blocking.map(|report| blocking_gates(group, report, colours)));
            }
            GroupOutcome::DryRun(dry_run) => {
                parts.extend([steps(group, &dry_run.steps, colours), gates(group, &dry_run.gates, colours)]);
            }
            GroupOutcome::Skipped(_) => {}
        }
    }
    parts
}

/// In which order a dry run would move the groups.
fn waves(view: &ReceivedOperation, outcome: &MovesOutcome) -> String {
    let Some(waves) = outcome.waves.as_ref().filter(|_| view.request.dry_run) else { return String::new() };
    let soak = outcome.soak_ms.filter(|ms| *ms > 0 && view.verb == OperationKind::Cutover);
    let line = |(index, groups): (usize, &Vec<String>)| {
        let soak = soak.filter(|_| index + 1 < waves.len());
        let soak = soak.map(|ms| format!("; then a soak of {}", format_duration(ms))).unwrap_or_default();
        format!("wave {}: {}{soak}", index + 1, groups.join(", "))
    };
    waves.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

fn results(moves: &[&GroupOutcome], colours: bool) -> String {
    let heads = ["group", "result", "pause", "limit", "until seen consuming", "evicted", "partitions"];
    let mut lines = table(&heads, colours);
    let ms = |ms: Option<u64>| ms.map_or_else(|| NOTHING.into(), format_rounded);
    for one in moves {
        let tone = match one.result() {
            Some(MoveResult::Moved) => Tone::Good,
            Some(MoveResult::NothingToDo) => Tone::Odd,
            _ => Tone::Bad,
        };
        let executed = one.executed();
        let pause = executed.and_then(|executed| executed.pause_ms);
        let limit = executed.map(|executed| executed.pause_max_ms);
        let late = pause.zip(limit).is_some_and(|(pause, limit)| pause > limit);
        let basis = executed.and_then(|executed| executed.pause_basis);
        let is_open = basis.is_some_and(|basis| basis.is_lower_bound());
        let longest = pause.zip(basis).map(|(pause, basis)| pause + basis.start_error_ms);
        let pause = match (is_open, longest > pause) {
            (true, _) => format!("> {}", ms(pause)),
            (false, true) => format!("{} to {}", ms(pause), ms(longest)),
            (false, false) => ms(pause),
        };
        lines.add_row([
            Cell::new(one.group()),
            cell(one.result().map_or_else(|| NOTHING.into(), |result| result.to_string()), tone),
            if late || is_open { cell(pause, Tone::Odd) } else { Cell::new(pause) },
            Cell::new(ms(limit)),
            Cell::new(ms(executed.and_then(|executed| executed.pause_delivered_ms))),
            Cell::new(count(executed.map_or(0, |executed| executed.evicted.len() as u64))),
            Cell::new(count(executed.map_or(0, |executed| executed.positions.len() as u64))),
        ]);
    }
    numbers(&mut lines, &[2, 3, 4, 5, 6]);
    at_most(&mut lines, 0, 30);
    lines.to_string()
}

/// A group's name above the table of its steps.
pub(super) fn steps(group: &str, steps: &[Step], colours: bool) -> String {
    let each = steps.iter().map(|step| (step.name.as_str(), step.description.as_str(), &step.inverse));
    format!("{group}\n{}", steps_table(each, colours))
}

/// Steps by name, with what they do and how each is undone.
pub(super) fn steps_table<'a>(
    steps: impl Iterator<Item = (&'a str, &'a str, &'a Inverse)>,
    colours: bool,
) -> String {
    let mut lines = table(&["step", "what it does", "undone by"], colours);
    for (name, description, inverse) in steps {
        let inverse = match inverse {
            Inverse::Nothing => "nothing to undo",
            Inverse::By(how) => how,
            Inverse::Irreversible(meaning) => meaning,
        };
        lines.add_row([name, description, inverse]);
    }
    at_most(&mut lines, 2, 35);
    lines.to_string()
}

/// The gates of a blocked move, without those that pass.
fn blocking_gates(group: &str, report: &GateReport, colours: bool) -> String {
    let mut shown = report.clone();
    shown.gates.retain(|gate| gate.verdict != Verdict::Pass);
    let passed = report.gates.len() - shown.gates.len();
    format!(
        "{}\n{passed} of {} gates passed; --dry-run lists all",
        gates(group, &shown, colours),
        report.gates.len()
    )
}

pub(super) fn gates(group: &str, report: &GateReport, colours: bool) -> String {
    // The gates that refuse are shown with their fixes above.
    let mut lines = table(&["gate", "verdict", "observed", "limit"], colours);
    for gate in &report.gates {
        let tone = match gate.verdict {
            Verdict::Pass => Tone::Good,
            Verdict::Inconclusive => Tone::Odd,
            Verdict::Fail => Tone::Bad,
        };
        let accepted = if gate.accepted { " (accepted)" } else { "" };
        lines.add_row([
            Cell::new(gate.name.as_str()),
            cell(format!("{}{accepted}", gate.verdict), tone),
            Cell::new(gate.observed.as_deref().unwrap_or(NOTHING)),
            Cell::new(&gate.limit),
        ]);
    }
    at_most(&mut lines, 3, 40);
    format!("{group}: gates {}\n{lines}", report.verdict)
}
