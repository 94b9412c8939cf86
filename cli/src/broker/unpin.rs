//! `towpath broker unpin`: returns reassigned partitions to the balancer. Kafka's tool can cancel only a
//! reassignment in progress.

use clap::Args;
use serde_json::json;
use towpath_api::exit;
use towpath_linker_base::cluster::brokers;

use super::connection::Connection;
use crate::failure::ExitResult;
use crate::output::Output;

/// Arguments of `towpath broker unpin`.
#[derive(Args)]
pub struct Arguments {
    /// Topic name
    topic: String,
    /// Unpin only these partitions, separated by commas [default: all]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    partitions: Vec<i32>,
    #[command(flatten)]
    connection: Connection,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    let client = arguments.connection.open().await?;
    let unpinned = brokers::unpin(&client, &arguments.topic, &arguments.partitions).await?;
    let text = match unpinned.as_slice() {
        [] => format!("nothing to do: no selected partition of {} is pinned", arguments.topic),
        unpinned => format!("unpinned: {}", brokers::listed(unpinned)),
    };
    output.result(&text, &json!({ "unpinned": unpinned }))?;
    Ok(exit::DONE)
}
