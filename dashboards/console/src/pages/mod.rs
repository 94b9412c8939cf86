//! The pages. Each assembles parts of `view` from what the service has observed.

pub mod brokers;
pub mod discovered;
pub mod downloads;
pub mod estate;
pub mod evidence;
pub mod family;
mod gates;
pub mod group;
pub mod history;
pub mod link;
mod migration;
mod moving;
pub mod operation;
mod outcome;
pub mod review;
pub mod tables;

use axum::response::Response;
use towpath_api::Outage;

use crate::view::{Notice, Tone, age, moment};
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

fn outage(visit: &Visit, outage: &Outage) -> Notice {
    let Outage { cluster, since_ms, reason, fix, families } = outage;
    let stopped: usize = families.iter().map(|family| family.stopped.len()).sum();
    let message = format!(
        "The cluster {cluster} is unreachable. Its last response was at {} ({}). Mirroring has stopped, and {} cannot consume.\n{reason}",
        moment(*since_ms),
        age(visit.now_ms, *since_ms),
        crate::view::counted(stopped, "group"),
    );
    Notice::new(Tone::Bad, message).fix(fix)
}

/// For a sentence that the CLI begins in lowercase.
fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}
