//! `towpath watch ID` and `towpath abort ID`: operations that run in the service.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{AbortBody, exit};
use towpath_plans::OperationKind;

use super::{completion, operations};
use crate::failure::ExitResult;
use crate::output::Output;
use crate::received::ReceivedOperation;
use crate::service::{Talk, asked};
use crate::{follow, sheets};

/// Arguments of `towpath watch`.
#[derive(Args)]
pub struct Arguments {
    /// Operation ID; optional if only one operation is in progress
    #[arg(value_name = "ID", add = ArgValueCandidates::new(completion::running))]
    id: Option<String>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Arguments of `towpath abort`.
#[derive(Args)]
pub struct AbortArguments {
    /// Operation ID; optional if only one operation is in progress
    #[arg(value_name = "ID", add = ArgValueCandidates::new(completion::running))]
    id: Option<String>,
    /// Reason for the abort, recorded in the evidence
    #[arg(long, value_name = "TEXT", default_value = "")]
    reason: String,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Follows the operation, with its exit code.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let begun = operations::named(&api, arguments.id.as_deref(), "watch").await?;
    if begun.verb == OperationKind::Migrate {
        let family = begun.family.clone();
        return sheets::save_during(&api, &family, follow::follow(&api, begun)).await?.show(&output);
    }
    follow::to_the_end(&api, begun, &output).await
}

/// Asks it to stop, and says how to see whether it did.
pub async fn abort(arguments: AbortArguments, output: Output) -> ExitResult {
    let body = AbortBody { request: asked(&arguments.reason, false) };
    let api = arguments.talk.api()?;
    let id = match arguments.id {
        Some(id) => id,
        None => operations::named(&api, None, "abort").await?.id,
    };
    let seen: ReceivedOperation = api.post(&["v1", "operations", &id, "abort"], &body).await?;
    let effect = match seen.request.when_ready_ms {
        Some(_) => "no longer armed; a move in progress is undone only before the record step",
        None => "abort requested; it takes effect only before the record step",
    };
    let text = format!("{0}: {effect}\n\ntowpath watch {0}", seen.id);
    output.result(&text, &seen)?;
    Ok(exit::DONE)
}
