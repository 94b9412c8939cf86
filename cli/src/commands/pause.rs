//! `towpath pause`, `resume` and `cancel`: commands on a link as a whole.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::CommandBody;
use towpath_plans::gates::{Acceptance, GatedCommand};

use super::accept::AcceptParser;
use super::completion;
use crate::failure::ExitResult;
use crate::follow;
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};

/// Arguments of `towpath pause`, `resume` and `cancel`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath resume`.
#[derive(Args)]
pub struct ResumeArguments {
    /// loss=TOPIC-PARTITION: resume a partition although records were deleted before they were mirrored.
    /// recreated=TOPIC: continue with a topic that was created again, from its start. May be repeated
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Resume]))]
    accept: Vec<Acceptance>,
    #[arg(long, hide = true, value_name = "TOPIC-PARTITION")]
    accept_loss: Vec<String>,
    /// What every verb on a link takes.
    #[command(flatten)]
    pub plain: Arguments,
}

/// Arguments of `towpath cancel`.
#[derive(Args)]
pub struct CancelArguments {
    /// Proceed although this gate blocks the command, and record that in the evidence
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Cancel]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    pub plain: Arguments,
}

pub async fn pause(arguments: Arguments, output: Output) -> ExitResult {
    ask("pause", arguments, CommandBody::default(), output).await
}

pub async fn cancel(arguments: CancelArguments, output: Output) -> ExitResult {
    ask("cancel", arguments.plain, CommandBody { accept: arguments.accept, ..CommandBody::default() }, output)
        .await
}

/// Asks to mirror again, and follows.
pub async fn resume(arguments: ResumeArguments, output: Output) -> ExitResult {
    let body = CommandBody {
        accept: arguments.accept,
        accept_loss: arguments.accept_loss,
        ..CommandBody::default()
    };
    ask("resume", arguments.plain, body, output).await
}

async fn ask(verb: &str, arguments: Arguments, body: CommandBody, output: Output) -> ExitResult {
    let body = CommandBody { request: arguments.asked.request(), ..body };
    let api = arguments.talk.api()?;
    let begun = api.post(&of_family(&arguments.family, verb), &body).await?;
    follow::to_the_end(&api, begun, &output).await
}
