//! The pages. Each assembles parts of `view` from what the service has observed.

mod alarms;
pub mod batch;
pub mod brokers;
pub mod discovered;
pub mod downloads;
pub mod estate;
pub mod evidence;
pub mod family;
mod freshness;
mod gates;
pub mod group;
pub mod history;
pub mod link;
mod migration;
mod moving;
pub mod operation;
mod outcome;
mod owners;
pub mod review;
pub mod tables;

use axum::response::Response;

use crate::visit::Visit;

/// The rows of one page of a table.
const ROWS: usize = 50;

pub async fn not_found(visit: Visit) -> Response {
    visit.not_found("The console has no such page.", "start from the estate")
}

fn not_linked(visit: &Visit, family: &str) -> Response {
    visit.not_found(
        format!("The family {family} has never been linked."),
        "select a family on the estate page",
    )
}

/// For a sentence that the CLI begins in lowercase.
fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}
