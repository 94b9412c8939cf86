//! Connectors: where they run, and how their moves ended.

use towpath_api::outcome::MoveResult;
use towpath_api::{ConnectorsOutcome, ConnectorsSeen, exit};
use towpath_plans::Side;
use towpath_plans::gates::shell_option;
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::transition::ConnectorPhase;

use super::{NOTHING, count, numbers, outcome, table, trimmed};
use crate::received::ReceivedOperation;

/// The text of `connectors list`.
pub fn list(seen: &ConnectorsSeen, colours: bool) -> String {
    let ConnectorsSeen { family, connectors } = seen;
    if connectors.is_empty() {
        return format!("the plan of {family} lists no connectors");
    }
    let mut rows = table(&["connector", "belongs on", "state on source", "state on target"], colours);
    for one in connectors {
        let moving = if one.phase == ConnectorPhase::AtRest { "" } else { " (moving)" };
        let cells = [&one.connector, &format!("{}{moving}", one.side), &one.on_source, &one.on_target];
        rows.add_row(cells);
    }
    let moved = connectors.iter().filter(|one| one.side == Side::Target).count();
    let problems = connectors.iter().filter_map(|one| Some(format!("\n! {}", one.problem.as_ref()?)));
    let next = if moved < connectors.len() {
        format!("connectors cutover {family} --dry-run")
    } else {
        format!("status {family}")
    };
    let (all, problems) = (format_count(connectors.len(), "connector"), problems.collect::<String>());
    trimmed(&format!("{family}: {moved} of {all} on the target\n\n{rows}{problems}\n\ntowpath {next}"))
}

/// The verdict and the table of `connectors cutover` and `connectors rollback`.
pub fn moves(view: &ReceivedOperation, moved: &ConnectorsOutcome, colours: bool) -> Vec<String> {
    let with = |result| moved.connectors.iter().filter(|one| one.result == result).count();
    let done = match (with(MoveResult::Moved), with(MoveResult::WouldMove)) {
        (0, 0) => "nothing to do".to_owned(),
        (0, would) => format!("would move {}", format_count(would, "connector")),
        (moved, _) => format!("{} moved", format_count(moved, "connector")),
    };
    let verdict = match &view.problem {
        Some(problem) if view.exit_code == Some(exit::FAILED) && with(MoveResult::Moved) > 0 => {
            format!("{} of {}: {done}, then failed\n{problem}", view.verb, view.family)
        }
        _ => outcome::verdict(view, &done),
    };
    let mut rows = table(&["connector", "result", "belongs on", "partitions", "pause"], colours);
    for one in &moved.connectors {
        let pause = one.pause_ms.map_or_else(|| NOTHING.to_owned(), format_rounded);
        rows.add_row([
            one.connector.clone(),
            one.result.to_string(),
            one.side.to_string(),
            count(one.partitions),
            pause,
        ]);
    }
    numbers(&mut rows, &[3, 4]);
    vec![verdict, rows.to_string()]
}

/// The command that follows.
pub fn next(view: &ReceivedOperation, moved: &ConnectorsOutcome) -> String {
    let command = format!("towpath {} {}", view.verb.to_string().replace('-', " "), view.family);
    match moved.connectors.as_slice() {
        _ if !moved.dry_run || view.exit_code != Some(exit::DONE) => {
            format!("towpath connectors list {}", view.family)
        }
        [one] => format!("{command} {}", shell_option("--connector", &one.connector)),
        _ => command,
    }
}
