//! `towpath handbook`: one page for the owner of a consumer group, or for the owners of a family's producers.

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use serde::Serialize;
use towpath_api::{Handbook, ProducerHandbook, exit};

use super::completion;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Talk, of_family};
use crate::show::handbook::{Library, page, producers};

/// Arguments of `towpath handbook`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// The consumer group whose owner the page is for [default: the page for the family's producers]
    #[arg(long, value_name = "GROUP", add = ArgValueCandidates::new(completion::groups))]
    group: Option<String>,
    /// The application's client library [default: inferred from the members' client IDs]
    #[arg(long, value_name = "LIBRARY", requires = "group")]
    client: Option<Library>,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

#[derive(Serialize)]
struct Document<'a, Facts> {
    #[serde(flatten)]
    facts: &'a Facts,
    /// Markdown.
    page: &'a str,
}

/// Prints the page.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let Some(group) = arguments.group else {
        let path = of_family(&arguments.family, "handbook/producers");
        let facts: ProducerHandbook = arguments.talk.api()?.get(&path, &[]).await?;
        let page = producers::page(&facts);
        output.result(&page, &Document { facts: &facts, page: &page })?;
        return Ok(exit::DONE);
    };
    let query = [("group", group)];
    let facts: Handbook =
        arguments.talk.api()?.get(&of_family(&arguments.family, "handbook"), &query).await?;
    let page = page(&facts, arguments.client);
    output.result(&page, &Document { facts: &facts, page: &page })?;
    Ok(exit::DONE)
}
