//! Runs the real linking service between two brokers in simulated time; see
//! `docs/internals/group-protocol.md#simulation`.
//!
//! `operator` is the course of a run, or `weeks` if the seed has an `agenda`. `checker` and `ledger` have the
//! guarantees. In `advice`, people do only what Towpath prints.

#![allow(clippy::print_stdout)]

mod access;
mod administrator;
mod advice;
mod agenda;
mod alarm_watch;
mod armed_rollback;
mod assignor;
mod cases;
mod checker;
mod client;
mod commands;
mod completion;
mod consumer;
mod crash_loops;
mod daemons;
mod deployments;
mod detection;
mod estate;
mod expired_holds;
mod failover;
mod faults;
mod fixes;
mod freshness;
mod growth;
mod history;
mod idle;
mod large_cutover;
mod lasting_causes;
mod ledger;
mod many_partitions;
mod mishaps;
mod network;
mod only_copy;
mod operator;
mod producer;
mod restarts;
mod runner;
mod safeguards;
mod seed;
mod slow_members;
mod storage;
mod threads;
mod topics;
mod unknown_groups;
mod weeks;
mod worker_cases;
mod worker_faults;
mod workers;
mod world;

use cases::Case;
use runner::Runner;
use towpath_env::simulation::sample;
use towpath_linker::moves::failpoint;
use towpath_plans::transition::MoveKind;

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
    let runner = Runner::new("Bundled", "");
    sample(0..10).for_each(|seed| runner.assert_pass(seed..seed + 1));
}

#[test]
fn migrations_to_a_kafka_cluster_keep_the_guarantees() {
    let runner = Runner::new("Kafka", "");
    sample(10..20).for_each(|seed| runner.assert_pass(seed..seed + 1));
}

#[test]
fn the_bundled_broker_gets_no_duplicates_from_a_replaced_service() {
    Runner::new(&Case::SuccessorMovesProducers.choices("Bundled,Standby"), "").assert_pass(0..1);
}

#[test]
fn the_evidence_of_a_producer_move_is_written_after_a_store_outage_or_a_crash() {
    for case in [Case::OutageBeforeEvidence, Case::CrashBeforeEvidence] {
        Runner::new(&case.choices("Bundled,Single,Idempotent"), "").assert_pass(0..1);
    }
}

/// A run fails if the evidence does not report a redelivery. Whether one occurs depends on the times of the commits.
fn assert_redelivery_is_reported(case: Case) {
    let runner = Runner::new(&case.choices("Kafka,Single,Idempotent"), "");
    let mut redeliveries = 0;
    for seed in 0..16 {
        let run = runner.run(seed);
        assert_eq!(run.violation, None, "{}", run.history);
        redeliveries += usize::from(run.history.contains("covered: redelivery"));
        if seed >= 3 && redeliveries > 0 {
            return;
        }
    }
    panic!("no seed of {case:?} has a redelivery");
}

#[test]
fn repeats_among_direct_writes_are_reported_after_a_crash() {
    assert_redelivery_is_reported(Case::CrashAmongDirectWrites);
}

#[test]
fn an_eviction_that_the_network_delays_is_reported() {
    assert_redelivery_is_reported(Case::DelayedEviction);
}

#[test]
fn steady_traffic_adds_little_to_the_evidence() {
    Runner::new(&Case::SteadyTraffic.choices("Bundled,Single,Idempotent"), "").assert_pass(0..1);
}

/// Each of these schedules has broken a guarantee.
#[test]
fn a_service_that_was_replaced_or_down_for_long_keeps_the_guarantees() {
    for (seed, choices) in [
        (115, ""),
        (313, "Standby,PauseService,Long,Commands,MoveGroup,MoveProducers,Held,Forwarded"),
        (
            601,
            "Commands,Held,Forwarded,ShortHolds,CrashService,PauseService,Partition,VeryLong,MoveGroup,MoveShare",
        ),
        (705, "Standby,StoreOutage,StoreStorm,Long,MoveGroup,MoveProducers,Commands"),
        (707, "Standby,StoreOutage,StoreStorm,Long,MoveGroup,MoveProducers,Commands"),
        (1312, "Standby,StoreOutage,PauseService,Long,VeryLong"),
    ] {
        Runner::new(choices, "").assert_pass(seed..seed + 1);
    }
}

#[test]
#[ignore = "takes minutes"]
fn a_crash_at_each_failpoint_of_a_move_keeps_the_guarantees() {
    let mut runner = Runner::new("", "");
    for point in [MoveKind::Cutover, MoveKind::Rollback].into_iter().flat_map(failpoint::names) {
        runner.only = format!("{},Commands,MoveGroup,CrashService,Brief,Medium,{point}", *seed::ONLY);
        let first = point.bytes().map(u64::from).sum::<u64>();
        let is_reached = (first..first + 10).any(|seed| {
            let run = runner.run(seed);
            assert_eq!(run.violation, None, "seed {seed} of {}:\n{}", runner.only, run.history);
            run.history.contains(&format!("CrashService at {point} "))
        });
        assert!(is_reached, "no seed reaches {point}");
    }
}

#[test]
#[ignore = "takes minutes; TOWPATH_SEEDS=FROM..TO selects the seeds"]
fn many_seeds_keep_the_guarantees() {
    let seeds = seed::variable("TOWPATH_SEEDS").unwrap_or_else(|| "100..160".to_owned());
    let (from, to) = seeds.split_once("..").expect("TOWPATH_SEEDS is FROM..TO");
    let runner = Runner::new(&seed::ONLY, seed::WITHOUT.as_deref().unwrap_or_default());
    runner.assert_pass(from.parse().unwrap()..to.parse().unwrap());
}
