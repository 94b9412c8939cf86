//! `towpath recovery`: prints how to roll back to the source without Towpath.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use towpath_api::{Recovery, exit};

use super::completion;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::service::{Talk, of_family};

/// Arguments of `towpath recovery`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Print only the sheet of this consumer group [default: all groups on the target]
    #[arg(long, add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Prints the recovery sheets.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let mut recovery: Recovery = api.get(&of_family(&arguments.family, "recovery"), &[]).await?;
    if let Some(group) = &arguments.group {
        recovery.recovery_sheets.retain(|name, _| name == group);
    }
    if recovery.recovery_sheets.is_empty() {
        let what = arguments.group.map_or("no group".into(), |group| format!("no group {group}"));
        return Err(Failure::caller(
            format!("{what} of family {} is on the target", arguments.family),
            format!("no recovery is needed; check `towpath status {}`", arguments.family),
        ));
    }
    let sheets: Vec<&str> = recovery.recovery_sheets.values().map(|sheet| sheet.trim_end()).collect();
    output.result(&sheets.join("\n\n"), &recovery)?;
    Ok(exit::DONE)
}
