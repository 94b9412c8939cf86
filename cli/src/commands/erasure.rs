//! `towpath erasure check`: whether the values of a key are gone.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use towpath_api::ErasureBody;

use super::completion;
use super::drill::parse_rate;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::service::{Asked, Talk, of_family};
use crate::{follow, help};

/// The commands about erasure.
#[derive(Subcommand)]
pub enum Command {
    /// Search both clusters, the bundled broker's store and the tables for the values of a key
    #[command(after_help = help::ERASURE_CHECK)]
    Check(Arguments),
}

/// Arguments of `towpath erasure check`.
#[derive(Args)]
pub struct Arguments {
    /// Family name
    #[arg(add = ArgValueCandidates::new(completion::families))]
    family: String,
    /// The record key, as text
    #[arg(long, value_name = "KEY", required_unless_present = "key_hex", allow_hyphen_values = true)]
    key: Option<String>,
    /// The record key's bytes in hexadecimal, for a binary key
    #[arg(long, value_name = "HEX", conflicts_with = "key")]
    key_hex: Option<String>,
    /// Read at most this many bytes per second [default: the plan's link.bandwidth_max]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

pub async fn check(arguments: Arguments, output: Output) -> ExitResult {
    let Arguments { family, key, key_hex, rate, asked, talk } = arguments;
    let key_hex = key.map(hex::encode).or(key_hex).unwrap_or_default();
    let (api, body) =
        (talk.api()?, ErasureBody { key_hex, rate_bytes_per_s: rate, request: asked.request() });
    let begun = api.post(&of_family(&family, "erasure/check"), &body).await?;
    follow::to_the_end(&api, begun, &output).await
}
