//! A slow machine or store is not a failure, and no failure ends a process.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use object_store::ObjectStore;
use tokio::time::Instant;
use towpath_shared_log::fault::Faults;
use towpath_wire::batch::BatchBuilder;

use super::client::{fetch_request, idempotent, produce_error, produce_request};
use super::failures::with_records;
use super::workloads::write_transaction;
use super::world::{HEALTHY, World, ms};
use crate::metadata::MemberState;

const SILENT: Faults = Faults { silences: 1_000, ..HEALTHY };

fn cluster() -> World {
    let mut world = with_records(3);
    world.tick = ms(20);
    world
}

fn await_rejoin(world: &mut World, epoch: i64) {
    world.until("broker 1 has joined again", |world| {
        let image = world.image();
        image.broker_epoch(1) > epoch && image.is_up(1) && world.network.hosts.lock().contains_key(&1)
    });
    assert_eq!(world.exits, []);
}

#[test]
fn a_stalled_broker_joins_again_without_its_old_state() {
    let mut world = cluster();
    world.run(async |mut client| {
        client.create_topic("v1", 2, &[]).await;
        let producer = client.init_producer(Some("v1")).await;
        write_transaction(&mut client, "v1", false, producer, 0, 7).await;
    });
    let (epoch, storage) =
        (world.image().broker_epoch(1), Arc::downgrade(&world.broker(1).partitions.shared));
    world.pause(1, ms(12_000));
    await_rejoin(&mut world, epoch);
    world.run_for(ms(15_000));
    assert_eq!(storage.strong_count(), 0, "the caches of the first registration are still in memory");
    assert_eq!(world.run(async |mut client| client.read_all("events", 0).await), [0]);

    world.kill(1);
    let took = world.until("the verdict", |world| !world.image().is_up(1));
    assert!(took < ms(1_000), "a kill is detected at once: {took:?}");
}

/// Sends each record once, as a producer without retries does.
fn produce_once_each(world: &World, index: i32, count: i64, pause: Duration) {
    let owner = world.owner("events", index);
    world.spawn(async move |mut client| {
        client.request_timeout = ms(30_000);
        for value in 1..=count {
            let request = produce_request("events", index, BatchBuilder::new(0), value);
            let response = client.send(owner, 7, &request).await;
            assert_eq!(response.as_ref().map(produce_error), Some(0), "record {value} of partition {index}");
            tokio::time::sleep(pause).await;
        }
    });
}

#[test]
fn a_broker_that_freezes_for_less_than_the_failure_timeout_fails_no_send() {
    const RECORDS: i64 = 150;
    for brokers in [2, 3] {
        let mut world = with_records(brokers);
        world.tick = ms(20);
        let before = world.image().brokers.clone();
        (0..brokers).for_each(|index| produce_once_each(&world, index, RECORDS, ms(100)));
        for freeze in [ms(3_000), ms(8_000)] {
            for node_id in 1..=brokers {
                world.pause(node_id, freeze);
                world.run_for(freeze + ms(700));
            }
        }
        world.until("the last send", |world| world.client_tasks.ended().now_or_never().is_some());
        assert_eq!(world.image().brokers, before);
        for index in 0..brokers {
            let stored = world.run(async move |mut client| client.read_all("events", index).await);
            assert_eq!(stored[1..], Vec::from_iter(1..=RECORDS));
        }
    }
}

/// The request of an idle producer finds the lease expired, and the freeze interrupts its wait for the store.
#[test]
fn a_freeze_in_any_step_of_a_request_does_not_close_its_connection() {
    let mut world = cluster();
    let owner = world.owner("events", 0);
    for step in 1..=4 {
        world.run_for(ms(2_000));
        world.spawn(async move |mut client| {
            client.request_timeout = ms(30_000);
            assert!(client.send(owner, 12, &fetch_request("events", 0, 0)).await.is_some(), "step {step}");
        });
        world.run_for(step * world.tick);
        world.pause(owner, ms(8_000));
        world.run_for(ms(9_000));
    }
}

#[test]
fn a_freeze_during_a_write_to_the_wal_rejects_no_other_write() {
    let mut world = cluster();
    let owner = world.owner("events", 0);
    for step in 1..=4 {
        produce_once_each(&world, 0, 1, Duration::ZERO);
        world.run_for(step * world.tick);
        world.pause(owner, ms(8_000));
        for _ in 0..450 {
            world.run_for(world.tick);
            assert!(world.broker(owner).partitions.accepting().is_ok(), "step {step}");
        }
    }
}

#[test]
fn a_short_loss_of_the_network_evicts_nobody() {
    let mut world = cluster();
    let before = world.image().brokers.clone();
    world.isolate(2);
    world.processes[&2].store.set_faults(SILENT);
    world.run_for(ms(7_500));
    world.network.cut.lock().clear();
    world.processes[&2].store.set_faults(HEALTHY);
    world.run_for(ms(10_000));
    assert_eq!(world.image().brokers, before);
}

#[test]
fn a_frozen_broker_does_not_delay_the_verdict_on_a_killed_one() {
    for killed in [1, 2] {
        let mut world = cluster();
        world.pause(1, ms(60_000));
        world.run_for(ms(2_000));
        world.kill(killed);
        let took = world.until("the verdict", |world| !world.image().is_up(killed));
        assert!(took < ms(2_000), "broker {killed}: {took:?}");
    }
}

#[test]
fn brokers_that_stall_every_few_seconds_still_detect_a_frozen_one() {
    let mut world = cluster();
    world.pause(1, ms(600_000));
    for _ in 0..5 {
        [2, 3].into_iter().for_each(|node_id| world.pause(node_id, ms(600)));
        world.run_for(ms(3_000));
    }
    assert!(!world.image().is_up(1));
}

#[test]
fn a_broker_without_the_store_releases_its_producers_and_returns_with_the_store() {
    for is_isolated in [false, true] {
        let mut world = cluster();
        let producer = world.run(async |mut client| client.init_producer(None).await);
        let epoch = world.image().broker_epoch(1);
        world.processes[&1].store.set_faults(SILENT);
        if is_isolated {
            world.isolate(1);
        }
        world.run(async move |mut client| {
            let began = Instant::now();
            client.request_timeout = ms(30_000);
            assert_eq!(client.produce("events", 0, idempotent(producer, 0), 1).await, 1);
            // An isolated broker is silent, so its takeover begins after the failure timeout.
            let limit = if is_isolated { ms(13_000) } else { ms(10_000) };
            assert!(began.elapsed() < limit, "{:?}, isolated: {is_isolated}", began.elapsed());
        });
        world.run_for(ms(25_000));
        world.network.cut.lock().clear();
        world.processes[&1].store.set_faults(HEALTHY);
        await_rejoin(&mut world, epoch);
    }
}

#[test]
fn a_start_outlasts_an_outage_of_the_store_in_any_of_its_steps() {
    for outage_at in (0..600).step_by(60) {
        let mut world = World::new(1);
        world.tick = ms(20);
        world.start(1);
        world.run_for(ms(outage_at));
        let faults = if outage_at % 120 == 0 { SILENT } else { Faults { refusals: 1_000, ..HEALTHY } };
        world.processes[&1].store.set_faults(faults);
        world.tick = ms(500);
        world.run_for(ms(100_000));
        assert_eq!(world.exits, [], "outage after {outage_at} ms");
        world.processes[&1].store.set_faults(HEALTHY);
        world.until("the broker serves", |world| !world.network.hosts.lock().is_empty());
    }
}

#[test]
fn after_a_kill_of_all_brokers_each_serves_without_waiting_for_the_others() {
    let mut world = cluster();
    world.kill(1);
    world.until("a takeover has begun", |world| {
        matches!(world.image().member(1).unwrap().state, MemberState::Down { .. })
    });
    (2..=3).for_each(|node_id| world.kill(node_id));
    for node_id in 1..=3 {
        let began = world.now;
        world.start_all(node_id..=node_id);
        world.run(async move |mut client| {
            client.produce("events", node_id - 1, BatchBuilder::new(0), 9).await
        });
        assert!(world.now - began < ms(3_500), "broker {node_id}: {:?}", world.now - began);
    }
}

#[test]
fn a_process_that_was_replaced_during_its_stall_does_not_join_again() {
    let mut world = cluster();
    world.pause(1, ms(16_000));
    world.run_for(ms(12_000));
    let epoch = world.image().broker_epoch(1);
    world.start_at(11, 1);
    world.until("the first process exits", |world| !world.exits.is_empty());
    let (process, exit) = world.exits.remove(0);
    assert!(exit.unwrap_err().message.contains("has taken over from this broker"));
    assert_eq!((process, world.image().broker_epoch(1)), (1, epoch + 1));
}

#[test]
fn a_single_broker_that_repeats_its_start_does_not_fence_its_replacement() {
    let mut world = World::new(1);
    (world.config.cluster, world.tick) = (None, ms(20));
    world.start_all(1..=1);
    world.kill(1);
    world.start(1);
    let entries = |world: &World| {
        futures::executor::block_on_stream(world.objects.list(Some(&"metadata".into()))).count()
    };
    let before = entries(&world);
    world.until("the registration", |world| entries(world) > before);
    let first = world.processes.remove(&1).unwrap();
    first.store.set_faults(SILENT);
    world.processes.insert(-1, first);
    world.start_all(1..=1);
    world.run_for(ms(10_000));
    world.processes[&-1].store.set_faults(HEALTHY);
    world.until("a process exits", |world| !world.exits.is_empty());
    assert_eq!(world.exits[0].0, -1, "{:?}", world.exits);
}
