//! All workloads under the faults of a seed.

use std::ops::Range;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use towpath_env::Env;
use towpath_env::simulation::sample;

use super::backup_workload::Backups;
use super::client::To;
use super::faults::{SCHEDULES, Schedule};
use super::nemesis::Nemesis;
use super::replay::Simulator;
use super::workloads::{self, History, PARTITIONS};
use super::world::{World, ms};
use crate::audit::{Options, audit_stores};
use crate::broker::tests::distant::opening;
use crate::storage::Stores;

pub const WAL_STORE: &str = "s3://near";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// See `Network::trace`.
    trace: u32,
    simulated_ms: u64,
    records: i64,
    transactions: i64,
    routes: i64,
    transfers: usize,
    takeovers: usize,
    index_pages: usize,
    pub backups: usize,
}

/// One seed of each schedule. The test of replays runs the random one.
#[test]
fn no_fault_loses_or_duplicates_anything() {
    let simulator = Simulator::new();
    let mut index_pages = 0;
    for seed in sample((0..SCHEDULES.len() as u64).filter(|seed| Schedule::of(*seed) != Schedule::Random)) {
        let summary = simulator.run(seed, None).unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
        index_pages += summary.index_pages;
    }
    assert!(index_pages > 0, "no seed has sealed a range");
}

#[test]
#[ignore = "takes minutes; TOWPATH_SEEDS=FIRST..END selects other seeds, and a single seed prints its log"]
#[allow(clippy::print_stderr)]
fn many_seeds() {
    let range = std::env::var("TOWPATH_SEEDS").unwrap_or_else(|_| "0..240".to_owned());
    let (first, end) = range.split_once("..").unwrap();
    let seeds: Range<u64> = first.parse().unwrap()..end.parse().unwrap();
    let (mut simulator, mut failed) = (Simulator::new(), Vec::new());
    simulator.logs = seeds.end == seeds.start + 1;
    for seed in seeds {
        let outcome = simulator.run(seed, None);
        eprintln!("seed {seed}, {:?}: {outcome:?}", Schedule::of(seed));
        if seed.is_multiple_of(7) && !simulator.logs {
            assert_eq!(simulator.run(seed, None), outcome, "seed {seed} does not replay");
        }
        failed.extend(outcome.is_err().then_some(seed));
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

pub fn run(seed: u64) -> Summary {
    let (mut world, schedule) = (World::new(seed), Schedule::of(seed));
    let brokers = match schedule {
        Schedule::Random => [2, 3, 3, 4][world.network.below(4) as usize],
        Schedule::LostBatches => 4,
        _ => [3, 3, 3, 4][world.network.below(4) as usize],
    };
    configure(&mut world, schedule);
    world.start_all(1..=brokers);
    world.run(async |mut client| {
        for (topic, partitions) in [("events", PARTITIONS), ("v1", 2), ("v2", 2), ("growing", 1)] {
            client.create_topic(topic, partitions, &[]).await;
        }
        workloads::create_mirror(&mut client).await;
    });
    let history = start_workloads(&mut world, schedule);
    let backups = Backups::default();
    // The pauses of backups would move the narrow windows at which the other schedules aim.
    if schedule == Schedule::Random {
        backups.keep_taking(&world, &history);
    }
    let mut nemesis = Nemesis::new(&mut world, history.clone(), brokers);
    schedule.inject(&mut nemesis);
    nemesis.finish();

    let (image, main, wal) = (world.image(), world.objects.clone(), world.wal_objects.clone());
    let findings = world.run(async move |_| {
        let stores = Stores::new(main, opening(wal), Env::seeded(0, 0));
        audit_stores(&stores, Options { checksums: true, grace: ms(600_000) }).await.unwrap().findings
    });
    assert!(findings.is_empty(), "{findings:?}");
    let count = |subject| history.acknowledged(subject).unwrap_or(0);
    let transfers = &image.cluster.as_ref().unwrap().transfers;
    Summary {
        trace: world.network.trace.load(Ordering::Relaxed),
        simulated_ms: world.now.as_millis() as u64,
        records: (0..PARTITIONS).map(|index| count(To::Leader("events", index))).sum(),
        transactions: count(To::Group("v1")) + count(To::Group("v2")),
        routes: count(To::Leader("mirrored", 0)),
        index_pages: image.index_pages().len(),
        backups: backups.check_all(&mut world, &history),
        transfers: transfers.len(),
        takeovers: transfers.iter().filter(|transfer| transfer.reason.starts_with("takeover")).count(),
    }
}

/// Uploads, merging, sealing, compaction and deletion all happen within one run.
fn configure(world: &mut World, schedule: Schedule) {
    let (storage, network) = (&mut world.config.storage, &world.network);
    world.tick = ms(10);
    storage.wal_puts_per_second_max = [None, Some(10), Some(0), Some(0)][network.below(4) as usize];
    // That schedule needs a metadata log that nothing else appends to.
    if schedule != Schedule::StaleMetadata {
        storage.segment_age_max = ms(500 + network.below(6_000));
        storage.merge_run_bytes = 1_024;
        storage.index_page_ranges_max = 8;
        storage.dead_bytes_age_max = ms(4_000);
    }
    storage.snapshot_inline_bytes_max *= network.below(2) as usize;
    storage.tail_cache_bytes_max *= network.below(2) as usize;
    (storage.delete_grace, storage.maintenance_interval) = (ms(3_000), ms(1_500));
    (storage.compact_interval, storage.compact_dirty_bytes_min, storage.compact_map_bytes_max) =
        (ms(3_000), 1, 4_096);
    let is_separate = schedule == Schedule::WalStoreChanges || network.below(3) == 0;
    world.config.wal_store = is_separate.then(|| WAL_STORE.to_owned());
    // Few pauses and network partitions of a run outlast the default timeout, and those end in no takeover.
    if schedule != Schedule::Random || network.below(3) > 0 {
        world.config.cluster.as_mut().unwrap().failure_timeout_ms = 1_000;
    }
}

fn start_workloads(world: &mut World, schedule: Schedule) -> History {
    let history = History::default();
    // Impatient clients write to a new owner while the previous one still responds.
    let timeout = ms(if schedule == Schedule::Random && world.network.below(2) == 0 { 2_500 } else { 400 });
    for index in 0..PARTITIONS {
        world.spawn(|mut client| {
            // A previous owner relays requests of version 7, instead of redirecting their client.
            (client.request_timeout, client.produce_version) = (timeout, if index == 0 { 7 } else { 10 });
            workloads::produce(client, history.clone(), index)
        });
    }
    world.spawn(|mut client| {
        client.request_timeout = timeout;
        workloads::commit(client, history.clone())
    });
    world.spawn(|client| workloads::transact(client, history.clone(), "v1", false));
    world.spawn(|client| workloads::transact(client, history.clone(), "v2", true));
    // A mirror appends its leader epochs to the metadata log.
    if schedule != Schedule::StaleMetadata {
        world.spawn(|client| workloads::cut_over(client, history.clone()));
    }
    if schedule == Schedule::Random {
        world.spawn(|client| workloads::grow(client, history.clone()));
        world.spawn(|client| workloads::reassign(client, history.clone()));
    }
    // A delayed first InitProducerId would fence its own producer, on Kafka too.
    world.until("transactions commit", |_| {
        ["v1", "v2"].iter().all(|id| history.acknowledged(To::Group(id)).is_some())
    });
    history
}
