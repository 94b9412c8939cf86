//! `towpath handbook`: one page for the owner of a consumer group.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use serde::Serialize;
use towpath_api::{Handbook, exit};

use super::completion;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Talk, of_family};
use crate::show::handbook::{Library, page};

/// Arguments of `towpath handbook`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// The consumer group whose owner the page is for
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: String,
    /// The application's client library [default: inferred from the members' client IDs]
    #[arg(long, value_name = "LIBRARY")]
    client: Option<Library>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    facts: &'a Handbook,
    /// Markdown.
    page: &'a str,
}

/// Prints the page.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let query = [("group", arguments.group)];
    let facts: Handbook =
        arguments.talk.api()?.get(&of_family(&arguments.family, "handbook"), &query).await?;
    let page = page(&facts, arguments.client);
    output.result(&page, &Document { facts: &facts, page: &page })?;
    Ok(exit::DONE)
}
