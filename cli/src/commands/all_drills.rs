//! `towpath drill FAMILY`: takes every measurement that needs no input, and prints the scorecard with what is
//! left to do.

use serde_json::Value;
use towpath_api::{CostBody, DrillBody, DrillKind, RequestOptions, exit};
use towpath_plans::readiness::{Readiness, Scorecard};

use crate::escape::escaped;
use crate::failure::{ExitResult, Failure};
use crate::follow::{self, Left};
use crate::output::{Output, note};
use crate::service::{Api, of_family};
use crate::show;

pub async fn run(
    api: &Api,
    family: &str,
    hold_ms: Option<u64>,
    request: RequestOptions,
    output: &Output,
) -> ExitResult {
    let drill = |kind| DrillBody::new(kind, request.clone());
    // The cost comes first, so that the drills' load does not count as the family's. The burst precedes the
    // replay, which uses the capacities that the holds have measured.
    let measurements = [
        ("cost", "cost", serde_json::json!(CostBody { request: request.clone(), ..CostBody::default() })),
        ("drill burst", "drills", serde_json::json!(DrillBody { hold_ms, ..drill(DrillKind::Burst) })),
        ("drill replay", "drills", serde_json::json!(drill(DrillKind::Replay))),
    ];
    let mut unfinished = Vec::new();
    for (command, route, body) in &measurements {
        note(&format!("towpath {command} {family}"));
        let failure = match measure(api, family, route, body).await {
            Ok(left) if left.is_detached() || left.is_aborted() => {
                note("the remaining drills were not started");
                return left.show(output);
            }
            // The scorecard shows a result that does not pass.
            Ok(left)
                if matches!(left.exit_code(), exit::DONE | exit::GATE_FAILED | exit::GATE_INCONCLUSIVE) =>
            {
                continue;
            }
            Ok(left) => left.failure().unwrap_or_else(|| Failure::caller("no result", "run it again")),
            // An unknown family, or a service that does not respond, would fail every further request.
            Err(failure) if *route == "cost" => return Err(failure),
            Err(failure) => failure,
        };
        let (cause, fix) = (&failure.problem.message, failure.problem.fixes.join("; "));
        let text = format!("{command} ended without a result: {cause}\n  fix: {fix}");
        note(&text);
        unfinished.push(text);
    }
    let scorecard: Scorecard = api.get(&of_family(family, "scorecard"), &[]).await?;
    output.result(&text(&escaped(&scorecard), &unfinished, output.has_colours()), &scorecard)?;
    Ok(match scorecard.result {
        _ if request.dry_run && unfinished.is_empty() => exit::DONE,
        Readiness::Fail => exit::GATE_FAILED,
        _ if !unfinished.is_empty() => exit::FAILED,
        Readiness::Unknown => exit::GATE_INCONCLUSIVE,
        Readiness::Pass => exit::DONE,
    })
}

async fn measure(api: &Api, family: &str, route: &str, body: &Value) -> Result<Left, Failure> {
    let begun = api.post(&of_family(family, route), body).await?;
    follow::follow(api, begun).await
}

fn text(scorecard: &Scorecard, unfinished: &[String], colours: bool) -> String {
    // The overview continues with one fix for each domain. The list below has those of all checks.
    let overview = show::scorecard::overview(scorecard, colours);
    let verdict_and_table = overview.split("\n\n").take(2).collect::<Vec<_>>().join("\n\n");
    let (mut left, mut fixes) = (unfinished.to_vec(), Vec::new());
    for domain in scorecard.domains.iter().filter(|domain| domain.attestation.is_none()) {
        for check in domain.checks.iter().filter(|check| check.counts && check.result != Readiness::Pass) {
            if !fixes.contains(&&check.fix) {
                fixes.push(&check.fix);
                left.push(format!("{}: {}\n  fix: {}", check.title(), check.reason, check.fix));
            }
        }
    }
    if left.is_empty() {
        return verdict_and_table;
    }
    format!("{verdict_and_table}\n\nleft to do:\n{}", left.join("\n"))
}
