//! Links to a target that numbers records itself, as a Kafka cluster does. No JVM runs.

mod alone;
mod batches;
mod cluster_values;
mod configs;
mod congestion;
mod creation;
mod direct_writes;
mod distance;
mod dry_runs;
mod early_members;
mod exactly_once;
mod group_ids;
mod hold_timeout;
mod identical;
mod late_requests;
mod leftovers;
mod loss;
mod many_groups;
pub mod member;
mod mirror_maker;
mod owners;
mod pipelines;
mod proof;
mod read_ahead;
mod recent_changes;
mod rest;
mod rival_links;
mod stored_offsets;
mod throttles;
mod topic_claims;
mod topic_operators;
mod transactions;
mod workers;

use towpath_api::{OperationView, exit};
pub(super) use towpath_tests::estate::assert_done;
use towpath_tests::estate::{Estate, FAMILY, GROUP, LIMIT, TOPIC, partition, request, serve, topic};

#[track_caller]
fn assert_fails_with(operation: &OperationView, part: &str) {
    let is_named = operation.problem.as_ref().is_some_and(|problem| problem.contains(part));
    assert!(operation.exit_code != Some(exit::DONE) && is_named, "{operation:#?}");
}
