//! `towpath offsets translate`: translates an offset of one cluster to the other cluster.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use serde::Serialize;
use serde_json::Value;
use towpath_api::{Translated, exit};

use super::completion;
use crate::failure::{ExitResult, Failure};
use crate::help;
use crate::output::{Output, note};
use crate::service::{Talk, of_family};

/// What can be done with offsets.
#[derive(Subcommand)]
pub enum Command {
    /// Print the offset of the same record on the other cluster; fails if there is no exact match
    #[command(after_help = help::TRANSLATE)]
    Translate(Arguments),
}

/// Arguments of `towpath offsets translate`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// Topic name
    #[arg(long, value_name = "TOPIC")]
    topic: String,
    /// Partition index
    #[arg(long, value_name = "NUMBER")]
    partition: i32,
    /// Offset of the next record to consume, on the source (with --reverse: on the target)
    #[arg(long, value_name = "OFFSET")]
    offset: i64,
    /// Translate from the target to the source
    #[arg(long)]
    reverse: bool,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// An answer as `--json` shows it.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    found: &'a Translated,
    /// Why there is none, in the shape of every other error.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
}

/// Asks and shows; an offset without an exact counterpart is a failure.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let query = [
        ("topic", arguments.topic.clone()),
        ("partition", arguments.partition.to_string()),
        ("offset", arguments.offset.to_string()),
        ("reverse", arguments.reverse.to_string()),
    ];
    let api = arguments.talk.api()?;
    let found: Translated = api.get(&of_family(&arguments.family, "translate"), &query).await?;
    let sentence = sentence(&found);
    let fix = || {
        format!("check the offset ranges of both clusters with towpath status {} --partitions", found.family)
    };
    let failure = found.translated.is_none().then(|| Failure::caller(sentence.as_str(), fix()));
    let document = Document { found: &found, error: failure.as_ref().map(Failure::document) };
    output.result(&sentence, &document)?;
    if failure.is_some() && !arguments.talk.json {
        note(&format!("fix: {}", fix()));
    }
    Ok(failure.map_or(exit::DONE, |failure| failure.exit_code))
}

fn sentence(found: &Translated) -> String {
    let Translated { topic, partition, offset, side, .. } = found;
    let other = side.other();
    match (&found.translated, &found.because) {
        (Some(translated), _) => {
            format!(
                "{topic}-{partition}: offset {offset} of the {side} is offset {translated} of the {other}"
            )
        }
        (None, because) => {
            let because = because.as_deref().unwrap_or("no reason was given");
            format!("{topic}-{partition}: offset {offset} of the {side} cannot be translated: {because}")
        }
    }
}
