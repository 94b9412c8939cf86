//! What moving producers did, or would do.

use serde::Deserialize;
use towpath_linker::operation::OperationView;
use towpath_plans::Side;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::steps::ProducersStep;

use super::super::duration;
use super::moves::{gates, steps_table};
use super::verdict;

/// The result, as the service reports it.
#[derive(Deserialize)]
struct Moved {
    result: String,
    side: Side,
    target_kind: String,
    pause_ms: Option<i64>,
    gates: Option<GateReport>,
    steps: Option<Vec<ProducersStep>>,
}

/// Verdict, then gates and steps; `None`: it is not about producers.
pub fn text(view: &OperationView, colours: bool) -> Option<Vec<String>> {
    let moved: Moved = serde_json::from_value(view.outcome.get("producers")?.clone()).ok()?;
    let pause = moved.pause_ms.map(|ms| format!(", after a pause of {}", duration(ms))).unwrap_or_default();
    let sentence = match moved.result.as_str() {
        "nothing_to_do" => format!("nothing to do, producers write to the {}", moved.side),
        "moved" if moved.target_kind == "kafka" => {
            format!("the link has turned; give producers the {}'s bootstrap.servers now", moved.side)
        }
        "moved" => format!("producers write to the {} now{pause}", moved.side),
        _ => "producers may move".to_owned(),
    };
    let mut parts = vec![verdict(view, &sentence)];
    if let Some(steps) = moved.steps.filter(|_| view.request.dry_run) {
        let each = steps.iter().map(|step| (step.name.as_str(), step.description.as_str(), &step.inverse));
        parts.push(steps_table(each, colours));
    }
    let shown = moved.gates.filter(|report| report.verdict != Verdict::Pass || view.request.dry_run);
    parts.extend(shown.map(|report| gates("producers", &report, colours)));
    // The groups that write, without a second verdict.
    parts.extend(super::moves::text(view, colours).into_iter().skip(1));
    Some(parts)
}
