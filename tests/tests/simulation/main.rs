//! Runs the real linking service between two brokers in simulated time; see `docs/internals/cluster.md#simulation`.
//!
//! `operator` is the course of a run, and `checker` and `ledger` have the guarantees.

#![allow(clippy::print_stdout)]

mod assignor;
mod checker;
mod client;
mod commands;
mod consumer;
mod daemons;
mod deployments;
mod estate;
mod faults;
mod history;
mod ledger;
mod network;
mod operator;
mod producer;
mod runner;
mod safeguards;
mod seed;
mod storage;
mod threads;
mod world;

use runner::Runner;

/// Also the entry point of each seed's process.
#[test]
fn a_seed_replays_every_packet_and_object() {
    if seed::SEED.is_some() {
        runner::run_in_this_process();
    }
    let runner = Runner::new("Standby", "");
    let first = runner.run(0);
    assert_eq!(first.violation, None, "{}", first.history);
    assert_eq!(runner.run(0).history, first.history);
}

#[test]
fn migrations_to_the_bundled_broker_keep_the_guarantees() {
    Runner::new("Bundled", "").assert_pass(0..20);
}

#[test]
fn migrations_to_a_kafka_cluster_keep_the_guarantees() {
    Runner::new("Kafka", "").assert_pass(20..40);
}

#[test]
#[ignore = "takes minutes; TOWPATH_SEEDS=FROM..TO selects the seeds"]
fn many_seeds_keep_the_guarantees() {
    let seeds = seed::variable("TOWPATH_SEEDS").unwrap_or_else(|| "100..200".to_owned());
    let (from, to) = seeds.split_once("..").expect("TOWPATH_SEEDS is FROM..TO");
    let runner = Runner::new(&seed::ONLY, seed::WITHOUT.as_deref().unwrap_or_default());
    runner.assert_pass(from.parse().unwrap()..to.parse().unwrap());
}
