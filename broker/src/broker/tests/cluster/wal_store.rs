//! A cluster whose WALs are in a separate store.

use futures::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use towpath_env::Env;
use towpath_shared_log::fault::Faults;
use towpath_wire::batch::BatchBuilder;

use super::client::To;
use super::workloads::{self, History, PARTITIONS};
use super::world::{World, ms};
use crate::audit::{FindingKind, Options, audit_stores};
use crate::broker::tests::distant::{NEAR, opening};
use crate::storage::Stores;

const URL: &str = "s3://near";
const UNAVAILABLE: Faults = Faults { refusals: 1_000, ..NEAR };

fn cluster(wal_store: Option<&str>) -> World {
    let mut world = World::new(1);
    (world.tick, world.config.storage.delete_grace) = (ms(10), ms(3_000));
    world.config.wal_store = wal_store.map(str::to_owned);
    world.start_all(1..=3);
    world.run(async |mut client| {
        client.create_topic("events", PARTITIONS, &[]).await;
        client.create_topic("v2", 2, &[]).await;
    });
    world
}

/// Runs `faults` under producers and transactions, which then check everything that was acknowledged.
fn under_load(world: &mut World, faults: impl FnOnce(&mut World, &History)) {
    let history = History::default();
    (0..PARTITIONS)
        .for_each(|index| world.spawn(|client| workloads::produce(client, history.clone(), index)));
    world.spawn(|client| workloads::transact(client, history.clone(), "v2", true));
    await_progress(world, &history);
    faults(world, &history);
    await_progress(world, &history);
    history.stop.cancel();
    world.until("the clients have checked their records", |world| {
        world.client_tasks.ended().now_or_never().is_some()
    });
    assert_eq!(findings(world), []);
}

fn await_progress(world: &mut World, history: &History) {
    for subject in (0..PARTITIONS).map(|index| To::Leader("events", index)).chain([To::Group("v2")]) {
        let before = history.acknowledged(subject);
        world.until("a client makes progress", |_| history.acknowledged(subject) > before);
    }
}

fn findings(world: &mut World) -> Vec<FindingKind> {
    let (main, wal) = (world.objects.clone(), world.wal_objects.clone());
    world.run(async move |_| {
        let stores = Stores::new(main, opening(wal), Env::seeded(0, 0));
        let audit = audit_stores(&stores, Options { checksums: true, grace: ms(600_000) }).await;
        audit.unwrap().findings.iter().map(|finding| finding.kind).collect()
    })
}

fn names(store: &InMemory, folder: &str) -> Vec<object_store::path::Path> {
    store
        .list(Some(&folder.into()))
        .map_ok(|object| object.location)
        .try_collect()
        .now_or_never()
        .unwrap()
        .unwrap()
}

fn empty(store: &InMemory) {
    names(store, "").iter().for_each(|name| store.delete(name).now_or_never().unwrap().unwrap());
}

/// How many brokers serve with their WAL in this store.
fn brokers_with(world: &World, wal_store: Option<&str>) -> usize {
    let hosts = world.network.hosts.lock();
    let storages = hosts.values().map(|(_, broker)| &broker.partitions.shared);
    storages.filter(|storage| storage.wal_store.as_deref() == wal_store && !storage.wal.has_failed()).count()
}

fn restart(world: &mut World, node_id: i32) {
    world.stop(node_id);
    world.start_all(node_id..=node_id);
}

fn failed_start(world: &mut World, node_id: i32) -> String {
    world.start(node_id);
    world.until("the start fails", |world| !world.processes.contains_key(&node_id));
    world.exits.pop().unwrap().1.unwrap_err().to_string()
}

#[test]
fn a_rolling_restart_switches_to_the_wal_store_and_back_and_empties_the_store_that_was_left() {
    under_load(&mut cluster(None), |world, history| {
        world.config.wal_store = Some(URL.to_owned());
        (1..=3).for_each(|node_id| restart(world, node_id));
        await_progress(world, history);
        world.until("the main store has no slots", |world| names(&world.objects, "wal").is_empty());
        world.config.wal_store = None;
        (1..=2).for_each(|node_id| restart(world, node_id));
        world.run(async |mut client| client.pin("events", 0, Some(3)).await);
        world.until("the partition has moved", |world| world.owner("events", 0) == 3);
        await_progress(world, history);
        // The brokers that take over know the WAL store only from the metadata.
        world.kill(3);
        world.until("the takeover", |world| world.owner("events", 0) != 3);
        world.start_all(3..=3);
        world.until("the WAL store is released", |world| world.image().wal_stores().is_empty());
        assert_eq!(names(&world.wal_objects, "wal").len(), 1, "only the takeover's fence stays");
    });
}

#[test]
fn a_crashed_broker_recovers_from_its_previous_store_before_it_switches() {
    under_load(&mut cluster(Some(URL)), |world, _| {
        (1..=3).for_each(|node_id| world.kill(node_id));
        world.config.wal_store = None;
        world.start_all(1..=3);
        let status = world.broker(1).wal_status().unwrap();
        assert_eq!((status.store.as_deref(), status.is_switch_pending), (Some(URL), true));
        restart(world, 1);
        assert_eq!(world.broker(1).wal_status().unwrap().store, None);
    });
}

#[test]
fn brokers_that_outlive_the_wal_store_lose_nothing() {
    under_load(&mut cluster(Some(URL)), |world, history| {
        let victim = world.owner("events", 0);
        world.processes[&victim].wal_store.set_faults(Faults { silences: 1_000, ..NEAR });
        let took = world.until("the partition has moved", |world| world.owner("events", 0) != victim);
        assert!(took < ms(8_000), "{took:?}");
        world.processes[&victim].wal_store.set_faults(NEAR);
        world.until("the broker has joined again", |world| world.image().is_up(victim));
        await_progress(world, history);

        // The store is destroyed, and the operator removes `wal_store`.
        world.processes.values().for_each(|process| process.wal_store.set_faults(UNAVAILABLE));
        empty(&world.wal_objects);
        world.until("all brokers use the main store", |world| brokers_with(world, None) == 3);
        (1..=3).for_each(|node_id| world.stop(node_id));
        assert!(failed_start(world, 1).contains("no longer contains"));
        world.config.wal_store = None;
        world.start_all(1..=3);
    });
}

#[test]
fn brokers_continue_on_the_main_store_and_return_one_at_a_time() {
    let mut world = cluster(Some(URL));
    let silent = Faults { silences: 1_000, ..NEAR };
    under_load(&mut world, |world, history| {
        world.processes.values().for_each(|process| process.wal_store.set_faults(silent));
        let took = world.until("all brokers use the main store", |world| brokers_with(world, None) == 3);
        assert!(took < ms(20_000), "{took:?}");
        await_progress(world, history);
        assert_eq!(world.broker(1).wal_status().unwrap().lost_store.as_deref(), Some(URL));

        // A pod is replaced during the outage.
        world.kill(2);
        world.start(2);
        world.processes[&2].wal_store.set_faults(silent);
        world.until("the new process serves", |world| brokers_with(world, None) == 3);
    });
    world.tick = ms(50);
    world.processes.values().for_each(|process| process.wal_store.set_faults(NEAR));
    world.run_for(ms(280_000));
    assert_eq!(brokers_with(&world, None), 3, "the store may still flap");
    world.until("all brokers have returned", |world| {
        assert!(world.network.hosts.lock().len() >= 2);
        brokers_with(world, Some(URL)) == 3
    });
    assert_eq!(world.broker(1).wal_status().unwrap().lost_store, None);
    world.run_for(ms(10_000));
    let left = names(&world.objects, "wal");
    let is_fence = |name: &object_store::path::Path| name.as_ref().starts_with("wal/2/");
    assert!(
        left.len() <= 2 && left.iter().all(is_fence),
        "only the fences of the killed broker stay: {left:?}"
    );
    assert_eq!(findings(&mut world), []);
}

#[test]
fn a_single_broker_does_not_return_to_a_full_store_and_survives_a_second_failure_after_a_crash() {
    let mut world = World::new(1);
    (world.tick, world.config.cluster, world.config.wal_store) = (ms(50), None, Some(URL.to_owned()));
    world.start_all(1..=1);
    world.run(async |mut client| client.create_topic("events", 1, &[]).await);
    world.processes[&1].wal_store.set_faults(Faults { quota_bytes: Some(0), ..NEAR });
    world.spawn(async |mut client| {
        client.produce("events", 0, BatchBuilder::new(0), 7).await;
    });
    world.until("the broker uses the main store", |world| brokers_with(world, None) == 1);
    let epoch = world.broker(1).partitions.shared.epoch;
    world.run_for(ms(400_000));
    assert_eq!(world.broker(1).partitions.shared.epoch, epoch);

    world.kill(1);
    world.start_all(1..=1);
    world.run_for(ms(60_000));
    world.stop(1);
    world.start(1);
    world.processes[&1].wal_store.set_faults(UNAVAILABLE);
    world.until("the broker serves", |world| brokers_with(world, None) == 1);
    world.run(async |mut client| client.produce("events", 0, BatchBuilder::new(0), 7).await);
}

#[test]
fn an_accepted_loss_does_not_give_up_a_wal_whose_store_is_only_unavailable() {
    let mut world = World::new(1);
    (world.tick, world.config.cluster, world.config.wal_store) = (ms(50), None, Some(URL.to_owned()));
    world.start_all(1..=1);
    world.run(async |mut client| {
        client.create_topic("events", 1, &[]).await;
        client.produce("events", 0, BatchBuilder::new(0), 7).await;
    });
    world.kill(1);
    world.config.accept_wal_loss = true;
    world.start(1);
    world.processes[&1].wal_store.set_faults(UNAVAILABLE);
    world.run_for(ms(180_000));
    assert!(!world.network.hosts.lock().contains_key(&1), "the broker serves without its WAL");
    world.kill(1);
    world.start_all(1..=1);
    assert_eq!(world.run(async |mut client| client.read_all("events", 0).await).len(), 1);
}

#[test]
fn a_slow_wal_store_is_not_lost() {
    under_load(&mut cluster(Some(URL)), |world, _| {
        let epochs = |world: &World| [1, 2, 3].map(|node_id| world.broker(node_id).partitions.shared.epoch);
        let (before, slow) = (epochs(world), Faults { round_trip: ms(1_200), ..NEAR });
        world.processes.values().for_each(|process| process.wal_store.set_faults(slow));
        world.run_for(ms(12_000));
        world.processes.values().for_each(|process| process.wal_store.set_faults(NEAR));
        assert_eq!(epochs(world), before);
    });
}

#[test]
fn a_wal_that_is_lost_with_its_broker_is_never_recovered_as_empty() {
    let mut world = cluster(Some(URL));
    world.run(async |mut client| client.produce("events", 0, BatchBuilder::new(0), 7).await);
    let victim = world.owner("events", 0);
    world.kill(victim);
    empty(&world.wal_objects);
    world.run_for(ms(6_000));
    assert_eq!(world.owner("events", 0), victim);
    assert!(findings(&mut world).contains(&FindingKind::Missing));
    for wal_store in [Some(URL.to_owned()), None] {
        world.config.wal_store = wal_store;
        let error = failed_start(&mut world, victim);
        assert!(error.contains("cannot find the WAL") && error.contains("--accept-wal-loss"), "{error}");
    }
    world.config.accept_wal_loss = true;
    world.start_all(victim..=victim);
    assert!(world.run(async |mut client| client.read_all("events", 0).await).is_empty());
}

#[test]
fn a_store_that_is_not_shared_or_belongs_to_another_cluster_is_noticed_before_a_failure() {
    let mut world = cluster(Some(URL));
    let shared = std::mem::take(&mut world.wal_objects);
    assert!(failed_start(&mut world, 4).contains("cannot find the WAL of broker 1"));
    world.config.wal_store = Some("file:///local".to_owned());
    world.start_all(4..=4);
    world.until("the status shows it", |world| world.broker(1).wal_status().unwrap().unreadable == [4]);
    drop(world);

    let mut other = World::new(2);
    (other.wal_objects, other.config.wal_store) = (shared, Some(URL.to_owned()));
    assert!(failed_start(&mut other, 1).contains("belongs to the brokers of another store"));
}
