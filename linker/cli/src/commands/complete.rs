//! `towpath complete FAMILY`: ends the rollback window of one group, or of the whole family.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{CommandBody, Names, WHEN_READY_DEFAULT_MS};
use towpath_plans::gates::{Acceptance, GatedCommand};
use towpath_plans::model::parse_duration;

use super::accept::AcceptParser;
use super::completion;
use super::families::{self, Families, Parts};
use crate::failure::{ExitResult, Failure};
use crate::follow;
use crate::output::{Output, note};
use crate::received::ReceivedOperation;
use crate::service::{Asked, Talk, of_family};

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
    let begin =
        async |family: &str| api.post::<ReceivedOperation>(&of_family(family, "complete"), &body).await;
    let mut selected = match arguments.families.asked(&api).await? {
        families::Asked::One(family) => {
            return follow::to_the_end(&api, begin(&family).await?, &output).await;
        }
        families::Asked::Several(selected) => selected,
    };
    // A shared group depends on the links of the families whose topics it uses, so its own family is
    // completed first.
    let known: Names = api.get(&["v1", "families"], &[]).await?;
    selected
        .sort_by_key(|family| !known.families.iter().any(|it| it.family == *family && !it.uses.is_empty()));
    let mut parts = Parts::new("complete");
    for family in selected {
        // A completion cannot be undone, so the command does not continue after a surprise.
        if parts.is_detached() || !(parts.are_done() || body.request.dry_run) {
            note(&format!("{family} was not completed"));
            continue;
        }
        let begun = begin(&family).await;
        parts.add(&api, family, begun).await;
    }
    parts.show(&output)
}
