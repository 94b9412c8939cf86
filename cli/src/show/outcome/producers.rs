//! What moving producers did, or would do.

use towpath_api::outcome::{GroupOutcome, MoveResult, ProducersOutcome, TargetKind};
use towpath_plans::gates::Verdict;
use towpath_plans::model::format_rounded;

use super::moves::{self, gates, steps_table};
use super::verdict;
use crate::received::ReceivedOperation;

/// Verdict, steps and gates, then the groups that move with the producers.
pub fn text(view: &ReceivedOperation, outcome: &ProducersOutcome, colours: bool) -> Vec<String> {
    let groups: Vec<&GroupOutcome> = outcome.moves.iter().flatten().flatten().collect();
    let Some(moved) = &outcome.producers else {
        return [vec![moves::verdict_of(view, &groups)], moves::details(&groups, colours)].concat();
    };
    let pause =
        moved.pause_ms.map(|ms| format!(", after a pause of {}", format_rounded(ms))).unwrap_or_default();
    let sentence = match moved.result {
        MoveResult::NothingToDo => format!("nothing to do, producers already write to the {}", moved.side),
        MoveResult::Moved if moved.target_kind == TargetKind::Kafka => {
            format!(
                "mirroring has changed direction; point the producers' bootstrap.servers at the {} now",
                moved.side
            )
        }
        MoveResult::Moved => format!("producers write to the {} now{pause}", moved.side),
        _ => "producers can move".to_owned(),
    };
    let mut parts = vec![verdict(view, &sentence)];
    if let Some(steps) = moved.steps.as_ref().filter(|_| view.request.dry_run) {
        let each = steps.iter().map(|step| (step.name.as_str(), step.description.as_str(), &step.inverse));
        parts.push(steps_table(each, colours));
    }
    let shown = moved.gates.as_ref().filter(|report| report.verdict != Verdict::Pass || view.request.dry_run);
    parts.extend(shown.map(|report| gates("producers", report, colours)));
    parts.extend(moves::details(&groups, colours));
    parts
}
