//! All workloads under random faults. A seed fixes the faults, but not the order of hash maps or of `select!`, so a failure may need
//! several runs to recur.

use std::ops::Range;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use towpath_env::Env;
use towpath_shared_log::fault::Faults;

use super::client::To;
use super::workloads::{self, History, PARTITIONS};
use super::world::{HEALTHY, World, ms};
use crate::audit::{Options, audit};

/// The time between two decisions about faults, and how many of them a run has.
const ROUND_MS: u64 = 100;
const ROUNDS: u64 = 120;

#[test]
fn no_fault_loses_or_duplicates_anything() {
    run_seeds(0..4);
}

#[test]
#[ignore = "takes minutes; TOWPATH_SEEDS=FIRST..END selects other seeds, and a single seed prints its log"]
fn many_seeds() {
    let range = std::env::var("TOWPATH_SEEDS").unwrap_or_else(|_| "4..300".to_owned());
    let (first, end) = range.split_once("..").unwrap();
    let seeds: Range<u64> = first.parse().unwrap()..end.parse().unwrap();
    let log = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .without_time()
        .with_ansi(false)
        .with_test_writer();
    let _log = (seeds.clone().count() == 1).then(|| tracing::subscriber::set_default(log.finish()));
    run_seeds(seeds);
}

#[test]
fn a_commit_that_waits_for_the_metadata_log_does_not_overwrite_a_later_one() {
    run_seeds(3_168..3_169);
}

#[allow(clippy::print_stderr)]
fn run_seeds(seeds: Range<u64>) {
    let (mut failed, mut totals) = (Vec::new(), [0; 5]);
    for seed in seeds.clone() {
        match std::panic::catch_unwind(|| run(seed)) {
            Ok(counts) => totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count),
            Err(_) => failed.push(seed),
        }
    }
    let [records, transactions, routes, transfers, takeovers] = totals;
    eprintln!(
        "seeds {seeds:?}: {records} records, {transactions} transactions, {routes} routes, {transfers} transfers, {takeovers} by takeovers"
    );
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

fn run(seed: u64) -> [i64; 5] {
    let mut world = World::new(seed);
    let brokers = [3, 3, 2, 4][seed as usize % 4];
    configure(&mut world);
    world.start_all(1..=brokers);
    world.run(async |mut client| {
        for (topic, partitions) in [("events", PARTITIONS), ("v1", 2), ("v2", 2), ("growing", 1)] {
            client.create_topic(topic, partitions, &[]).await;
        }
        workloads::create_mirror(&mut client).await;
    });
    let history = History::default();
    (0..PARTITIONS)
        .for_each(|index| world.spawn(|client| workloads::produce(client, history.clone(), index)));
    world.spawn(|client| workloads::transact(client, history.clone(), "v1", false));
    world.spawn(|client| workloads::transact(client, history.clone(), "v2", true));
    world.spawn(|client| workloads::commit(client, history.clone()));
    world.spawn(|client| workloads::cut_over(client, history.clone()));
    world.spawn(|client| workloads::grow(client, history.clone()));
    world.spawn(|client| workloads::reassign(client, history.clone()));
    // A delayed first InitProducerId would fence its own producer, on Kafka too.
    world.until("transactions commit", |_| {
        ["v1", "v2"].iter().all(|id| history.acknowledged(To::Group(id)).is_some())
    });

    let rounds_per_fault = 8 + world.network.below(24);
    for _ in 0..ROUNDS {
        if world.network.below(rounds_per_fault) == 0 {
            inject_fault(&mut world, brokers);
        }
        if world.network.below(50) == 0 {
            heal(&mut world);
        }
        restart_some(&mut world, brokers, 25);
        (0..3).for_each(|_| world.spawn(|client| workloads::probe(client, history.clone())));
        world.run_for(ms(ROUND_MS));
    }
    heal(&mut world);
    history.stop.cancel();
    let deadline = world.now + ms(120_000);
    while world.client_tasks.ended().now_or_never().is_none() || world.network.hosts.lock().is_empty() {
        assert!(world.now < deadline, "the cluster has not recovered; exits: {:?}", world.exits);
        // One broker must be enough.
        restart_some(&mut world, 1, 1);
        world.run_for(ms(ROUND_MS));
    }

    let (image, objects) = (world.image(), world.objects.clone());
    let options = Options { checksums: true, grace: ms(600_000) };
    let findings =
        world.run(async move |_| audit(objects, Env::seeded(0, 0), options).await.unwrap().findings);
    assert_eq!(findings, []);
    let count = |subject| history.acknowledged(subject).unwrap_or(0);
    let transfers = &image.cluster.as_ref().unwrap().transfers;
    [
        (0..PARTITIONS).map(|index| count(To::Leader("events", index))).sum(),
        count(To::Group("v1")) + count(To::Group("v2")),
        count(To::Leader("mirrored", 0)),
        transfers.len() as i64,
        transfers.iter().filter(|transfer| transfer.reason.starts_with("takeover")).count() as i64,
    ]
}

/// Uploads, merging, compaction and deletion all happen within one run.
fn configure(world: &mut World) {
    let (storage, network) = (&mut world.config.storage, &world.network);
    world.tick = ms(10);
    storage.wal_puts_per_second_max = Some(if network.below(4) == 0 { 10 } else { 0 });
    storage.segment_age_max = ms(500 + network.below(6_000));
    storage.snapshot_inline_bytes_max *= network.below(2) as usize;
    storage.tail_cache_bytes_max *= network.below(2) as usize;
    (storage.delete_grace, storage.maintenance_interval) = (ms(3_000), ms(1_500));
    (storage.compact_interval, storage.compact_dirty_bytes_min, storage.compact_map_bytes_max) =
        (ms(3_000), 1, 4_096);
}

fn inject_fault(world: &mut World, brokers: i32) {
    let network = world.network.clone();
    let (node_id, kind) = (1 + network.below(brokers as u64) as i32, network.below(12));
    let Some(process) = world.processes.get(&node_id) else { return };
    tracing::info!(now = ?world.now, node_id, kind, "fault");
    match kind {
        0 | 1 => world.kill(node_id),
        2 | 3 => world.pause(node_id, ms(network.below(5_000))),
        4 => process.terminate.cancel(),
        5 => world.isolate(node_id),
        6 => drop(network.cut.lock().insert((node_id, network.any_broker()))),
        7 => process.store.set_faults(Faults { refusals: 1_000, ..HEALTHY }),
        8 => process.store.set_faults(Faults::STORMY),
        // A broker that only its clients reach cannot learn of its takeover.
        9 => {
            process.store.set_faults(Faults { refusals: 1_000, ..HEALTHY });
            world.isolate(node_id);
        }
        10 => {
            let unknown_outcomes = Faults { lost_answers: 150, late_puts: 150, delay_max: ms(30), ..HEALTHY };
            world.processes.values().for_each(|process| process.store.set_faults(unknown_outcomes));
        }
        _ => network.is_unreliable.store(true, Ordering::Relaxed),
    }
}

fn heal(world: &mut World) {
    tracing::info!(now = ?world.now, "healed");
    world.network.cut.lock().clear();
    world.network.is_unreliable.store(false, Ordering::Relaxed);
    world.processes.values().for_each(|process| process.store.set_faults(HEALTHY));
}

fn restart_some(world: &mut World, brokers: i32, one_in: u64) {
    for node_id in 1..=brokers {
        if !world.processes.contains_key(&node_id) && world.network.below(one_in) == 0 {
            world.start(node_id);
        }
    }
}
