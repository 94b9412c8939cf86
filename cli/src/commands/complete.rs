//! `towpath complete FAMILY`: ends the rollback window of one group, or of the whole family.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use futures::future::join_all;
use towpath_api::{CommandBody, FamilyStatus, Names, WHEN_READY_DEFAULT_MS, exit};
use towpath_plans::OperationKind;
use towpath_plans::gates::{Acceptance, GatedCommand, Risk};
use towpath_plans::model::{PlanSet, parse_duration};

use super::accept::AcceptParser;
use super::completion;
use super::families::{self, Families, Parts};
use crate::failure::{ExitResult, Failure};
use crate::follow;
use crate::output::{Output, note};
use crate::received::ReceivedOperation;
use crate::service::{Api, Asked, Talk, of_family};
use crate::show::outcome::AFTER_COMPLETION;

/// A producer counts as running for this long after a write.
const ACTIVE_MS: i64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `towpath complete`.
#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    families: Families,
    /// Complete only this consumer group [default: the whole family]
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    /// Wait until nothing blocks the completion, for at most DURATION [default: 24h]
    #[arg(long, value_name = "DURATION", require_equals = true, value_parser = parse_duration)]
    when_ready: Option<Option<u64>>,
    /// Proceed although this gate blocks the command, and record that in the evidence; may be repeated
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Complete, GatedCommand::CompleteGroup]))]
    accept: Vec<Acceptance>,
    #[arg(long, hide = true)]
    accept_no_stop: bool,
    #[arg(long, hide = true, conflicts_with = "group")]
    accept_direct: bool,
    #[arg(long, hide = true, value_name = "GROUP", conflicts_with = "group")]
    accept_unplanned: Vec<String>,
    #[arg(long, hide = true, conflicts_with = "group")]
    accept_unlisted: bool,
    #[arg(long, hide = true, conflicts_with = "group")]
    accept_diff: bool,
    #[arg(long, hide = true, conflicts_with = "group")]
    accept_readiness: bool,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Asks and follows.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    if arguments.families.are_several() && arguments.group.is_some() {
        return Err(Failure::usage(
            "--group applies to one family, but several families are specified",
            "towpath complete FAMILY --group GROUP",
        ));
    }
    let body = CommandBody {
        when_ready_ms: arguments.when_ready.map(|ms| ms.unwrap_or(WHEN_READY_DEFAULT_MS)),
        request: arguments.asked.request(),
        whole_family: arguments.group.is_none(),
        group: arguments.group,
        accept: arguments.accept,
        accept_no_stop: arguments.accept_no_stop,
        accept_direct: arguments.accept_direct,
        accept_unplanned: arguments.accept_unplanned,
        accept_unlisted: arguments.accept_unlisted,
        accept_diff: arguments.accept_diff,
        accept_readiness: arguments.accept_readiness,
        ..CommandBody::default()
    };
    let api = arguments.talk.api()?;
    let known: Names = api.get(&["v1", "families"], &[]).await?;
    let completed = known.families.iter().filter(|it| it.state == "completed");
    let completed = Vec::from_iter(completed.map(|it| it.family.clone()));
    let is_repeated =
        arguments.families.are_all() && !completed.is_empty() && !known.families.iter().any(|it| it.linked);
    let asked = if is_repeated {
        families::Asked::Several(completed)
    } else {
        arguments.families.asked(&api).await?
    };
    let mut selected = match asked {
        families::Asked::One(family) => {
            let begun = api.post(&of_family(&family, "complete"), &body).await?;
            return follow::to_the_end(&api, begun, &output).await;
        }
        families::Asked::Several(selected) => selected,
    };
    // A shared group depends on the links of the families whose topics it uses, so its own family is
    // completed first.
    let shared: BTreeSet<String> =
        known.families.into_iter().filter(|it| !it.uses.is_empty()).map(|it| it.family).collect();
    selected.sort_by_key(|family| !shared.contains(family));
    // `--when-ready` also stops at a family with an armed cutover, which a dry run does not show.
    let has_batches = selected.len() > PlanSet::FEW && body.when_ready_ms.is_none();
    let batch_max = if has_batches { PlanSet::BATCH_MAX } else { 1 };
    let mut batch_size = 1;
    let mut parts = Parts::new(OperationKind::Complete);
    let mut remaining = selected.as_slice();
    if selected.len() > 1 && body.when_ready_ms.is_some() && !body.request.dry_run {
        note("each family waits for the one before it; to complete ready families first, name them instead");
    }
    // A completion cannot be undone, so the command does not continue after a surprise.
    while !remaining.is_empty() && !parts.is_detached() && (parts.are_done() || body.request.dry_run) {
        // Each completion surveys all topics and groups of the source, and those of a batch share the surveys.
        let mut count = if shared.contains(&remaining[0]) { 1 } else { batch_size.min(remaining.len()) };
        if count > 1 && !body.request.dry_run {
            let Some(unblocked) = count_unblocked(&api, &remaining[..count], &body).await else {
                parts.push(
                    remaining[0].clone(),
                    Err(Failure::caller("the command was interrupted", "repeat the command to continue")),
                );
                break;
            };
            // A blocked family runs alone, and reports its obstacles.
            count = unblocked.max(1);
        }
        let (batch, rest) = remaining.split_at(count);
        for (family, begun) in batch.iter().zip(begin_all(&api, batch, &body).await) {
            parts.add(&api, family.clone(), begun).await;
        }
        remaining = rest;
        batch_size = batch_max.min(2 * count);
    }
    for family in remaining {
        note(&format!("{family} was not completed, because the command stopped early"));
    }
    if parts.count() > 1 && parts.are_done() && !body.request.dry_run {
        parts = parts.brief_if(true).then(AFTER_COMPLETION.to_owned());
    }
    parts.show(&output)
}

async fn begin_all(
    api: &Api,
    families: &[String],
    body: &CommandBody,
) -> Vec<Result<ReceivedOperation, Failure>> {
    let bodies = join_all(families.iter().map(|family| body_for(api, family, body))).await;
    let requests = families.iter().zip(&bodies).map(|(family, body)| (of_family(family, "complete"), body));
    api.post_all(&Vec::from_iter(requests)).await
}

/// A person who overrides one family's obstacle has not decided about a producer of another family.
async fn body_for(api: &Api, family: &str, body: &CommandBody) -> CommandBody {
    let mut body = body.clone();
    let is_accepted = body.accept_direct || body.accept.iter().any(|accepted| accepted.risk == Risk::Strays);
    if is_accepted && is_source_written(api, family).await {
        note(&format!(
            "--accept strays does not apply to {family}, because a producer still writes to its source; it would in a command for that family alone"
        ));
        body.accept_direct = false;
        body.accept.retain(|accepted| accepted.risk != Risk::Strays);
    }
    body
}

/// Whether another direct write follows a recent one. A producer that was redeployed a moment ago has only the first. True in
/// doubt.
async fn is_source_written(api: &Api, family: &str) -> bool {
    let mut first_ms = None;
    loop {
        let Ok(status) = api.get::<FamilyStatus>(&of_family(family, "status"), &[]).await else {
            return true;
        };
        let Some(last_ms) = status.source_writes.and_then(|writes| writes.last_write_ms) else {
            return false;
        };
        if last_ms > *first_ms.get_or_insert(last_ms) {
            return true;
        }
        if status.observed_ms - last_ms >= ACTIVE_MS {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The number of families before the first whose dry run fails. `None` after Ctrl-C.
async fn count_unblocked(api: &Api, families: &[String], body: &CommandBody) -> Option<usize> {
    let mut dry_run = body.clone();
    dry_run.request.dry_run = true;
    let checking = async {
        let mut passed = Vec::new();
        // All dry runs must end, because a group rejects a second command.
        for begun in begin_all(api, families, &dry_run).await {
            let ended = match begun {
                Ok(begun) => follow::follow_quietly(api, begun).await,
                Err(failure) => Err(failure),
            };
            passed.push(ended.is_ok_and(|ended| ended.exit_code() == exit::DONE));
        }
        passed.into_iter().take_while(|has_passed| *has_passed).count()
    };
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => None,
        count = checking => Some(count),
    }
}
