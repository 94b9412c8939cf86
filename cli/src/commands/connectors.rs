//! `towpath connectors`: lists and moves the connectors of Kafka Connect.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{ConnectorsBody, ConnectorsSeen, exit};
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
    /// List a family's connectors, with their state in both Connect clusters
    #[command(after_help = help::CONNECTORS_LIST)]
    List(ListArguments),
    /// Move connectors to the target's Connect cluster, with their offsets
    #[command(after_help = help::CONNECTORS_CUTOVER)]
    Cutover(MoveArguments),
    /// Move connectors back to the source's Connect cluster, with their offsets
    #[command(after_help = help::CONNECTORS_ROLLBACK)]
    Rollback(MoveArguments),
}

/// Arguments of `towpath connectors list`.
#[derive(Args)]
pub struct ListArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath connectors cutover` and `towpath connectors rollback`.
#[derive(Args)]
pub struct MoveArguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Move only this connector [default: all connectors, until a move fails]
    #[arg(long, value_name = "NAME")]
    connector: Option<String>,
    /// Proceed although this gate blocks the command, and record that in the evidence; may be repeated
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Connectors]))]
    accept: Vec<Acceptance>,
    #[arg(long, hide = true)]
    accept_schemas: bool,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Shows them.
pub async fn list(arguments: ListArguments, output: Output) -> ExitResult {
    let seen: ConnectorsSeen =
        arguments.talk.api()?.get(&of_family(&arguments.family, "connectors"), &[]).await?;
    output.result(&show::connectors::list(&escaped(&seen), output.has_colours()), &seen)?;
    Ok(exit::DONE)
}

/// Moves them with the route `path`, and follows.
pub async fn run(path: &str, arguments: MoveArguments, output: Output) -> ExitResult {
    let MoveArguments { family, connector, accept, accept_schemas, asked, talk } = arguments;
    let api = talk.api()?;
    let body = ConnectorsBody { request: asked.request(), connector, accept, accept_schemas };
    let begun = api.post(&of_family(&family, path), &body).await?;
    follow::to_the_end(&api, begun, &output).await
}
