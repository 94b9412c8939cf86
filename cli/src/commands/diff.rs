//! `towpath diff FAMILY`: compares both clusters up to the source's current end offsets.

use clap::Args;
use towpath_api::CommandBody;

use super::families::{self, Families};
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Talk, asked};

/// Arguments of `towpath diff`.
#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    families: Families,
    /// Discard earlier results and compare all records again
    #[arg(long)]
    anew: bool,
    /// Reason for the comparison, recorded in the evidence
    #[arg(long, value_name = "TEXT", default_value = "")]
    reason: String,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Compares and answers with the verdict.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let body = CommandBody {
        request: asked(&arguments.reason, false),
        anew: arguments.anew,
        ..CommandBody::default()
    };
    let api = arguments.talk.api()?;
    let asked = arguments.families.asked(&api).await?;
    families::run(&api, "diff", asked, &body, &output).await
}
