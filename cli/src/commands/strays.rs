//! `towpath strays`: direct writes to the source after the producer cutover.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{CommandBody, StraysSeen, exit};
use towpath_plans::gates::{Acceptance, GatedCommand};

use super::accept::AcceptParser;
use super::completion;
use crate::escape::escaped;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};
use crate::{follow, help, show};

/// What can be done with them.
#[derive(Subcommand)]
pub enum Command {
    /// List the offsets of records that clients wrote directly to the cluster that the link writes to
    #[command(after_help = help::STRAYS_LIST)]
    List(ListArguments),
    /// Append the directly written records to the other cluster
    #[command(after_help = help::STRAYS_COPY)]
    Copy(CopyArguments),
}

/// Arguments of `towpath strays list`.
#[derive(Args)]
pub struct ListArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath strays copy`.
#[derive(Args)]
pub struct CopyArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Proceed although this gate blocks the command, and record that in the evidence
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::CopyDirectWrites]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Shows them.
pub async fn list(arguments: ListArguments, output: Output) -> ExitResult {
    let seen: StraysSeen = arguments.talk.api()?.get(&of_family(&arguments.family, "strays"), &[]).await?;
    output.result(&show::strays::table_of(&escaped(&seen)), &seen)?;
    Ok(exit::DONE)
}

/// Starts the copy, and follows the operation.
pub async fn copy(arguments: CopyArguments, output: Output) -> ExitResult {
    let body = CommandBody {
        request: arguments.asked.request(),
        accept: arguments.accept,
        ..CommandBody::default()
    };
    let api = arguments.talk.api()?;
    let begun = api.post(&of_family(&arguments.family, "strays/copy"), &body).await?;
    follow::to_the_end(&api, begun, &output).await
}
