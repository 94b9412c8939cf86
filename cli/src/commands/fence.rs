//! `towpath fence`: the fences at the source.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{CommandBody, Fences, exit};

use super::completion;
use crate::escape::escaped;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};
use crate::{follow, help, show};

/// What can be done with fences.
#[derive(Subcommand)]
pub enum Command {
    /// Show the fence of each consumer group on the source
    #[command(after_help = help::FENCE_LIST)]
    List(ListArguments),
    /// Release a fence that its group no longer needs, or end the watch of a completed family's source
    #[command(after_help = help::FENCE_RELEASE)]
    Release(ReleaseArguments),
}

/// Arguments of `towpath fence list`.
#[derive(Args)]
pub struct ListArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath fence release`.
#[derive(Args)]
pub struct ReleaseArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Consumer group ID [default: all groups of a completed family, whose source is then no longer watched]
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Shows the fences.
pub async fn list(arguments: ListArguments, output: Output) -> ExitResult {
    let fences: Fences = arguments.talk.api()?.get(&of_family(&arguments.family, "fences"), &[]).await?;
    output.result(&show::fences::table_of(&escaped(&fences)), &fences)?;
    Ok(exit::DONE)
}

/// Releases a fence, and follows.
pub async fn release(arguments: ReleaseArguments, output: Output) -> ExitResult {
    let body =
        CommandBody { request: arguments.asked.request(), group: arguments.group, ..CommandBody::default() };
    let api = arguments.talk.api()?;
    let begun = api.post(&of_family(&arguments.family, "fences/release"), &body).await?;
    follow::to_the_end(&api, begun, &output).await
}
