//! A loss of records must never commit a transaction that was aborted, or that is still open.

use futures::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::EndTxnRequest;
use object_store::ObjectStoreExt;
use towpath_env::Env;
use uuid::Uuid;

use super::backup_workload::Backups;
use super::backups::{corrupt, keys};
use super::client::{Client, text};
use super::damage::{accept, delete, end, repair};
use super::workloads::{create_mirror, mirror, write_transaction};
use super::world::{World, ms};
use crate::metadata::Metadata;
use crate::partition::ProducerEpoch;
use crate::transaction::STATE_TOPIC;

const ID: &str = "v1";

/// The value 1 is in an open transaction, and uploaded.
fn start(brokers: i32) -> (World, ProducerEpoch) {
    start_with(brokers, 3_000, Some("s3://near"))
}

fn start_with(brokers: i32, upload_ms: u64, wal_store: Option<&str>) -> (World, ProducerEpoch) {
    let mut world = World::new(1);
    world.tick = ms(20);
    world.config.cluster.take_if(|_| brokers == 1);
    world.config.wal_store = wal_store.map(str::to_owned);
    world.config.transactions.state_partitions = 1;
    world.config.groups.offsets_partitions = 1;
    world.config.storage.segment_age_max = ms(upload_ms);
    world.config.storage.merge_layers_max = 0;
    world.start_all(1..=brokers);
    world.run_for(ms(1_000));
    let producer = world.run(async |mut client| {
        client.create_topic("events", 1, &[]).await;
        client.create_topic(ID, 2, &[]).await;
        let producer = client.init_producer(Some(ID)).await;
        write_transaction(&mut client, ID, false, producer, 0, 1).await;
        producer
    });
    world.run_for(ms(upload_ms + 500));
    (world, producer)
}

/// The broker of two that is not the transaction's coordinator, and its partition.
fn other_broker(world: &World) -> (i32, i32) {
    let node_id = 3 - world.owner(STATE_TOPIC, 0);
    (node_id, (0..2).find(|index| world.owner(ID, *index) == node_id).unwrap())
}

/// Kills the broker, and returns the ID of its WAL.
fn lose_wal(world: &mut World, node_id: i32) -> Uuid {
    let lost = world.image().wal(node_id).unwrap().wal_id;
    world.kill(node_id);
    world.wal_objects.delete(&format!("wal-ids/{lost}").into()).now_or_never().unwrap().unwrap();
    world.config.accept_wal_loss = true;
    lost
}

/// The keys of the slots that a client's requests have caused.
fn slots_of<F: Future<Output = ()> + Send + 'static>(
    world: &mut World,
    client: impl FnOnce(Client) -> F,
) -> Vec<String> {
    let before = keys(&world.wal_objects, "wal");
    world.run(client);
    let mut slots = keys(&world.wal_objects, "wal");
    slots.retain(|key| !before.contains(key));
    slots
}

/// The second crash shows that the broker has settled the loss before it served.
fn restart_without(world: &mut World, slots: &[String]) {
    world.kill(1);
    slots.iter().for_each(|key| corrupt(&world.wal_objects, key));
    world.config.accept_wal_loss = true;
    world.start_all(1..=1);
    world.kill(1);
    world.config.accept_wal_loss = false;
    world.start_all(1..=1);
}

/// A new instance of the producer commits the value 3.
fn assert_next_commit_reads(world: &mut World, index: i32, values: &'static [i64]) {
    world.run(async move |mut client| {
        let producer = client.init_producer(Some(ID)).await;
        write_transaction(&mut client, ID, false, producer, 0, 3).await;
        end(&mut client, ID, producer, true).await;
        assert_eq!(client.read_all(ID, index).await, values);
    });
}

#[test]
fn an_abort_marker_in_a_lost_wal_is_written_again_also_if_the_start_is_interrupted() {
    for is_interrupted in [false, true] {
        let (mut world, producer) = start(2);
        let (node_id, index) = other_broker(&world);
        world.run(async move |mut client| end(&mut client, ID, producer, false).await);
        let lost = lose_wal(&mut world, node_id);
        if is_interrupted {
            world.start(node_id);
            let objects = world.objects.clone();
            // The other broker would notice the new WAL too late.
            world.run(async move |_| {
                let env = Env::seeded(0, 0);
                let metadata = Metadata::open_existing(objects, env.clone()).await.unwrap();
                while metadata.refresh().await.unwrap().wal(node_id).unwrap().wal_id == lost {
                    env.sleep(ms(5)).await;
                }
            });
            world.kill(node_id);
            world.until("a takeover settles the loss", |world| {
                world.image().damage.wal_lost_version.is_some()
            });
        } else {
            world.start_all(node_id..=node_id);
        }
        assert_next_commit_reads(&mut world, index, &[3]);
    }
}

#[test]
fn an_abort_marker_in_a_damaged_slot_is_written_again() {
    let (mut world, producer) = start(1);
    let lost = slots_of(&mut world, async move |mut client| end(&mut client, ID, producer, false).await);
    world.run(async move |mut client| {
        write_transaction(&mut client, ID, false, producer, 1, 2).await;
        end(&mut client, ID, producer, true).await;
    });
    restart_without(&mut world, &lost);
    assert_eq!(world.run(async |mut client| client.committed_offset(ID).await), 2);
    assert_next_commit_reads(&mut world, 0, &[2, 3]);
}

#[test]
fn a_producer_cannot_commit_after_its_coordinator_has_lost_the_wal() {
    let (mut world, producer) = start(1);
    lose_wal(&mut world, 1);
    world.start_all(1..=1);
    assert_ne!(world.run(async |mut client| client.init_producer(Some(ID)).await).id, producer.id);
    assert_next_commit_reads(&mut world, 0, &[3]);
}

#[test]
fn a_producer_cannot_commit_after_another_broker_has_lost_its_wal() {
    let (mut world, producer) = start(2);
    let (node_id, index) = other_broker(&world);
    lose_wal(&mut world, node_id);
    world.start_all(node_id..=node_id);
    let request = EndTxnRequest::default()
        .with_transactional_id(text(ID))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_committed(true);
    let response = world.run(async move |mut client| client.send(3 - node_id, 3, &request).await.unwrap());
    assert_eq!(ResponseError::try_from_code(response.error_code), Some(ResponseError::ProducerFenced));
    assert_next_commit_reads(&mut world, 1 - index, &[3]);
}

#[test]
fn a_prepared_commit_before_a_gap_does_not_commit_the_next_transaction() {
    // The audit would open a WAL store by its URL, outside the simulation.
    let (mut world, producer) = start_with(2, 100, None);
    let (node_id, index) = other_broker(&world);
    let state_segments = |world: &World| {
        let image = world.image();
        let stored = image.segments(image.topic(STATE_TOPIC).unwrap().id, 0).unwrap();
        Vec::from_iter(stored.ranges().iter().map(|range| range.object))
    };
    let open = state_segments(&world).len();
    // The commit stays prepared until this broker has written its marker.
    world.pause(node_id, ms(700));
    world.run(async move |mut client| {
        end(&mut client, ID, producer, true).await;
        write_transaction(&mut client, ID, false, producer, 1, 2).await;
    });
    world.run_for(ms(1_000));
    let segments = state_segments(&world);
    segments[open + 1..].iter().for_each(|object| delete(&world, *object));
    let count = repair(&mut world, &Backups::default()).lost_offsets;
    assert_eq!(accept(&mut world, count).unwrap().findings, []);
    world.stop(3 - node_id);
    assert_next_commit_reads(&mut world, index, &[1, 3]);
}

#[test]
fn a_coordinator_that_has_lost_its_wal_aborts_a_later_transaction_on_another_broker() {
    let (mut world, producer) = start(2);
    let (node_id, index) = other_broker(&world);
    world.run(async move |mut client| {
        end(&mut client, ID, producer, true).await;
        write_transaction(&mut client, ID, false, producer, 1, 2).await;
    });
    lose_wal(&mut world, 3 - node_id);
    world.start_all(3 - node_id..=3 - node_id);
    assert_next_commit_reads(&mut world, index, &[1, 3]);
}

#[test]
fn a_mirror_ends_before_a_damaged_slot_so_that_its_link_copies_the_rest_again() {
    let (mut world, _) = start(1);
    world.run(async |mut client| {
        create_mirror(&mut client).await;
        mirror(&mut client, 0).await;
    });
    let lost = slots_of(&mut world, async |mut client| mirror(&mut client, 1).await);
    world.run(async |mut client| mirror(&mut client, 2).await);
    restart_without(&mut world, &lost);
    assert_eq!(world.run(async |mut client| client.read_all("mirrored", 0).await), [0]);
}

#[test]
fn a_transaction_that_its_coordinator_has_lost_is_aborted_and_a_later_one_is_not() {
    let (mut world, producer) = start(2);
    let (node_id, index) = other_broker(&world);
    world.run(async move |mut client| end(&mut client, ID, producer, true).await);
    world.run_for(ms(4_000));
    world.run(async move |mut client| write_transaction(&mut client, ID, false, producer, 1, 2).await);
    lose_wal(&mut world, 3 - node_id);
    world.start_all(3 - node_id..=3 - node_id);
    let next = world.run(async |mut client| {
        let next = client.init_producer(Some(ID)).await;
        write_transaction(&mut client, ID, false, next, 0, 3).await;
        next
    });
    let open = |world: &World, producer: ProducerEpoch| {
        let broker = world.broker(world.owner(ID, index));
        let partition = broker.partitions.get(world.image().topic(ID).unwrap().id, index).unwrap();
        partition.open_since(producer.id).is_some()
    };
    assert!(open(&world, producer));
    world.until("the transaction is aborted", |world| !open(world, producer));
    world.run_for(ms(1_000));
    assert!(open(&world, next));
    world.run(async move |mut client| {
        end(&mut client, ID, next, true).await;
        assert_eq!(client.read_all(ID, index).await, [1, 3]);
        assert_eq!(client.committed_offset(ID).await, 3);
    });
}
