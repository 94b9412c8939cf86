//! Failure detection and takeover. Times are simulated, so they count timeouts and round trips.

use futures::TryStreamExt;
use object_store::ObjectStore;
use towpath_shared_log::fault::Faults;
use towpath_wire::batch::BatchBuilder;

use super::client::{To, fetch_request, produce_error, produce_request, text};
use super::workloads::write_transaction;
use super::world::{HEALTHY, World, ms};
use crate::broker::tests::distant::ROUND_TRIP;
use crate::metadata::MemberState;
use crate::metadata::entry::{BrokerStateChanged, Entry, ProducerIdsTaken, StateChange};
use kafka_protocol::messages::{DeleteTopicsRequest, EndTxnRequest};

/// Each broker owns one partition of `events`, whose only record is in its WAL.
pub fn with_records(brokers: i32) -> World {
    let mut world = World::with_brokers(brokers, brokers);
    world.run(async move |mut client| {
        for index in 0..brokers {
            client.produce("events", index, BatchBuilder::new(0), index.into()).await;
        }
    });
    world
}

/// Returns the time until the survivors serve all partitions.
fn await_takeover(world: &mut World, survivors: &[i32]) -> std::time::Duration {
    let partitions = world.image().placements().count();
    let took = world.until("the takeover", |world| {
        survivors.iter().map(|node_id| world.broker(*node_id).partitions.registry.all().len()).sum::<usize>()
            == partitions
    });
    for index in 0..partitions as i32 {
        assert_eq!(
            world.run(async move |mut client| client.read_all("events", index).await),
            [i64::from(index)]
        );
    }
    took
}

#[test]
fn the_partitions_of_killed_brokers_are_served_within_three_seconds_and_those_of_frozen_ones_within_eleven() {
    for (brokers, failed) in [(3, &[1][..]), (5, &[2, 3])] {
        for is_killed in [true, false] {
            let mut world = with_records(brokers);
            for node_id in failed {
                if is_killed { world.kill(*node_id) } else { world.pause(*node_id, ms(600_000)) }
            }
            let survivors: Vec<_> = (1..=brokers).filter(|node_id| !failed.contains(node_id)).collect();
            let took = await_takeover(&mut world, &survivors);
            let limit = if is_killed { ms(3_000) } else { ms(11_000) };
            assert!(
                took <= limit + 15 * ROUND_TRIP,
                "{took:?} for {failed:?} of {brokers}, killed: {is_killed}"
            );
        }
    }
}

#[test]
fn a_lone_survivor_completes_the_takeover_of_a_taker_that_died() {
    let mut world = with_records(3);
    world.kill(1);
    world.until("broker 2 takes over", |world| matches!(world.image().member(1).unwrap().state, MemberState::Down { taker } if taker.node_id == 2));
    world.run_for(ms(500));
    world.kill(2);
    await_takeover(&mut world, &[3]);
}

#[test]
fn an_isolated_broker_evicts_nobody_and_joins_again_when_the_network_returns() {
    let mut world = with_records(3);
    world.isolate(1);
    await_takeover(&mut world, &[2, 3]);
    let survivors = |world: &World| [2, 3].map(|node_id| world.image().incarnation(node_id));
    let before = survivors(&world);
    world.tick = ms(20);
    world.run_for(ms(20_000));
    world.network.cut.lock().clear();
    world.until("broker 1 has a partition", |world| world.image().owned_by(1).count() == 1);
    assert_eq!((survivors(&world), world.exits.len()), (before, 0));
}

#[test]
fn both_halves_of_a_split_keep_serving_and_see_each_others_changes() {
    let mut world = with_records(2);
    world.isolate(1);
    world.run_for(ms(12_000));
    world.run(async |mut client| {
        client.create_topic("later", 2, &[]).await;
        for node_id in [1, 2] {
            assert_eq!(client.partitions(node_id, "later").await.unwrap().len(), 2);
        }
    });
    assert_eq!(world.image().up_brokers().count(), 2);
}

#[test]
fn a_broker_that_only_clients_reach_stops_responding_before_its_data_is_stale() {
    let mut world = with_records(3);
    world.isolate(1);
    world.processes[&1].store.set_faults(Faults { refusals: 1_000, ..HEALTHY });
    world.run(async |mut client| {
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![text("events")]);
        assert_eq!(client.send(2, 5, &delete).await.unwrap().responses[0].error_code, 0);
        assert_eq!(client.send(1, 12, &fetch_request("events", 0, 0)).await, None);
    });
}

#[test]
fn a_broker_without_the_store_is_replaced_but_an_outage_of_the_store_evicts_nobody() {
    let mut world = with_records(3);
    world.tick = ms(20);
    for faults in [Faults { refusals: 1_000, ..HEALTHY }, HEALTHY] {
        world.processes.values().for_each(|process| process.store.set_faults(faults));
        world.run_for(ms(12_000));
    }
    assert_eq!(world.image().up_brokers().count(), 3);
    world.processes[&3].store.set_faults(Faults { refusals: 1_000, ..HEALTHY });
    await_takeover(&mut world, &[1, 2]);
}

#[test]
fn a_pause_of_all_brokers_evicts_nobody() {
    let mut world = with_records(3);
    (1..=3).for_each(|node_id| world.pause(node_id, ms(15_000 + 200 * node_id as u64)));
    world.run_for(ms(19_000));
    assert_eq!(world.image().up_brokers().count(), 3);
}

#[test]
fn only_the_fence_remains_of_the_wal_of_a_broker_that_never_returns() {
    let mut world = World::new(1);
    world.config.storage.delete_grace = ms(2_000);
    world.start_all(1..=2);
    world.run(async |mut client| {
        client.create_topic("events", 2, &[]).await;
        client.produce("events", 0, BatchBuilder::new(0), 0).await;
        client.produce("events", 1, BatchBuilder::new(0), 1).await;
    });
    world.kill(2);
    await_takeover(&mut world, &[1]);
    world.run_for(ms(3_000));
    let slots = world.objects.list(Some(&"wal/2".into())).try_collect::<Vec<_>>();
    assert_eq!(world.run(|_| slots).unwrap().len(), 1);
    world.start_all(2..=2);
}

#[test]
fn a_takeover_after_a_wrong_suspicion_waits_for_the_lease() {
    let mut world = with_records(2);
    world.isolate(1);
    world.processes[&1].store.set_faults(Faults { refusals: 1_000, ..HEALTHY });
    let (image, taker) = (world.image(), world.broker(2));
    let change = StateChange::Down { taker: image.incarnation(2), challenge: None };
    let down = Entry::BrokerStateChanged(BrokerStateChanged { broker: image.incarnation(1), change });
    world.run(async move |_| taker.metadata.propose(down).await).unwrap();
    world.until("the takeover", |world| world.owner("events", 0) == 2);
    world.run(async |mut client| {
        let written = client.send(2, 10, &produce_request("events", 0, BatchBuilder::new(0), 1)).await;
        assert_eq!(produce_error(&written.unwrap()), 0);
        assert_eq!(client.send(1, 12, &fetch_request("events", 0, 0)).await, None);
    });
}

/// The victim is the coordinator in one round, and the owner of a partition in another.
#[test]
fn a_transaction_stays_whole_if_any_broker_dies_before_its_part_of_the_commit_is_durable() {
    for victim in 1..=3 {
        let mut world = World::with_brokers(3, 3);
        let producer = world.run(async |mut client| {
            client.create_topic("v1", 2, &[]).await;
            let producer = client.init_producer(Some("v1")).await;
            write_transaction(&mut client, "v1", false, producer, 0, 7).await;
            producer
        });
        world.processes[&victim].store.set_faults(Faults { refusals: 1_000, ..HEALTHY });
        let end = EndTxnRequest::default()
            .with_transactional_id(text("v1"))
            .with_producer_id(producer.id.into())
            .with_committed(true);
        world.run(async |mut client| {
            let _ = tokio::time::timeout(
                ms(500),
                client.call(To::Transaction("v1"), 3, end, |response| response.error_code),
            )
            .await;
        });
        world.kill(victim);
        let found = world.run(async |mut client| {
            client.init_producer(Some("v1")).await;
            (
                client.read_all("v1", 0).await,
                client.read_all("v1", 1).await,
                client.committed_offset("v1").await,
            )
        });
        assert!([(vec![7], vec![7], 7), (vec![], vec![], -1)].contains(&found), "broker {victim}: {found:?}");
    }
}

#[test]
fn a_broker_that_starts_from_the_controllers_checkpoint_takes_over_a_received_partition() {
    let mut world = with_records(3);
    world.move_partition("events", 0);
    let writer = world.broker(3);
    world.run(async move |_| {
        for _ in 0..1_010 {
            let from = writer.metadata.image().next_producer_id;
            writer.metadata.propose(ProducerIdsTaken { from, up_to: from + 1 }.into()).await.unwrap();
        }
    });
    let checkpoints = |world: &World| {
        futures::executor::block_on_stream(world.objects.list(Some(&"metadata/checkpoint".into()))).count()
    };
    world.until("the checkpoint", |world| checkpoints(world) == 1);
    (1..=3).for_each(|node_id| world.kill(node_id));
    world.start_all(4..=4);
    await_takeover(&mut world, &[4]);
}

#[test]
fn a_broker_whose_puts_never_finish_is_replaced() {
    let mut world = with_records(3);
    world.tick = ms(20);
    world.processes[&1].store.set_faults(Faults { bytes_per_second: 1, ..HEALTHY });
    world.run(async |mut client| {
        client.send(1, 10, &produce_request("events", 0, BatchBuilder::new(0), 1)).await
    });
    await_takeover(&mut world, &[2, 3]);
}

#[test]
fn one_read_of_the_log_that_hangs_delays_no_request() {
    let mut world = with_records(1);
    world.run_for(ms(1_000));
    let store = world.processes[&1].store.clone();
    let before = store.requests().gets;
    store.set_faults(Faults { silences: 1_000, ..HEALTHY });
    world.until("the next poll", |_| store.requests().gets > before);
    world.run_for(ROUND_TRIP);
    store.set_faults(HEALTHY);
    world.run_for(ms(2_000));
    assert!(world.run(async |mut client| client.partitions(1, "events").await).is_some());
}

/// librdkafka's metadata must still list the broker then.
#[test]
fn a_crash_is_remembered_if_a_heartbeat_is_in_flight_when_it_is_declared() {
    // The declaration wakes several tasks, in an order that varies with the timing.
    for shift in 0..8 {
        let mut world = with_records(2);
        world.run_for(ms(1_000 + 130 * shift));
        world.kill(2);
        world.until("the challenge", |world| world.image().member(2).unwrap().challenge.is_some());
        world.run_for(ms(400));
        world.network.cut.lock().insert((1, 2));
        await_takeover(&mut world, &[1]);
        let (runtime, broker) = world.network.hosts.lock()[&1].clone();
        let _clock = runtime.enter();
        assert!(broker.cluster.as_ref().unwrap().has_just_crashed(&world.image(), 2), "{shift}");
    }
}
