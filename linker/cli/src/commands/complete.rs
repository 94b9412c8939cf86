//! `towpath complete FAMILY`: ends the rollback window of one group, or of the whole family.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::CommandBody;

use super::completion;
use crate::failure::ExitResult;
use crate::follow;
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};

/// Arguments of `towpath complete`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Complete only this consumer group [default: the whole family]
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    /// Proceed although no ACL stops consumers and producers on the source
    #[arg(long)]
    accept_no_stop: bool,
    /// Proceed although records written directly to the source after the producer cutover have not been copied
    #[arg(long, conflicts_with = "group")]
    accept_direct: bool,
    /// Proceed although this active group is in no plan and will receive no more records; may be repeated
    #[arg(long, value_name = "GROUP", conflicts_with = "group")]
    accept_unplanned: Vec<String>,
    /// Proceed although some groups on the source could not be listed or described
    #[arg(long, conflicts_with = "group")]
    accept_unlisted: bool,
    /// Proceed although the diff found differences, or could not compare up to the end offsets
    #[arg(long, conflicts_with = "group")]
    accept_diff: bool,
    /// Proceed although a domain of the scorecard that the plan requires does not pass
    #[arg(long, conflicts_with = "group")]
    accept_readiness: bool,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Asks and follows.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let body = CommandBody {
        request: arguments.asked.request(),
        whole_family: arguments.group.is_none(),
        group: arguments.group,
        accept_no_stop: arguments.accept_no_stop,
        accept_direct: arguments.accept_direct,
        accept_unplanned: arguments.accept_unplanned,
        accept_unlisted: arguments.accept_unlisted,
        accept_diff: arguments.accept_diff,
        accept_readiness: arguments.accept_readiness,
        ..CommandBody::default()
    };
    let api = arguments.talk.api()?;
    let begun = api.post(&of_family(&arguments.family, "complete"), &body).await?;
    follow::to_the_end(&api, begun, &output).await
}
