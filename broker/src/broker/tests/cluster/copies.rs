//! Brokers on a plain copy of the store, beside the original.

use std::sync::Arc;

use futures::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use towpath_wire::batch::BatchBuilder;

use super::client::{committed, fetch_request};
use super::world::{World, ms};

/// The address of the broker on the copy.
const COPY: i32 = 9;

fn list(store: &InMemory, folder: &str) -> Vec<ObjectMeta> {
    store.list(Some(&folder.into())).try_collect().now_or_never().unwrap().unwrap()
}

fn copy_of(store: &InMemory) -> Arc<InMemory> {
    let copy = InMemory::new();
    for ObjectMeta { location, .. } in list(store, "") {
        let copied = async { copy.put(&location, store.get(&location).await?.bytes().await?.into()).await };
        copied.now_or_never().unwrap().unwrap();
    }
    Arc::new(copy)
}

fn production(brokers: i32, wal_store: Option<&str>) -> World {
    let mut world = World::new(1);
    world.tick = ms(20);
    world.config.wal_store = wal_store.map(str::to_owned);
    world.config.storage.snapshot_inline_bytes_max = 0;
    world.config.storage.segment_age_max = ms(2_000);
    if brokers == 1 {
        world.config.cluster = None;
    }
    world.start_all(1..=brokers);
    world.run(async |mut client| client.create_topic("events", 2, &[]).await);
    produce(&mut world, 7);
    world
}

fn produce(world: &mut World, value: i64) {
    for index in 0..2 {
        world.run(async move |mut client| client.produce("events", index, BatchBuilder::new(0), value).await);
    }
}

fn assert_has(world: &mut World, values: &[i64]) {
    for index in 0..2 {
        assert_eq!(world.run(async move |mut client| client.read_all("events", index).await), values);
    }
}

fn start_copy(world: &mut World, host: i32, node_id: i32) -> Result<(), String> {
    world.exits.clear();
    world.start_at(host, node_id);
    world.until("the start ends", |world| {
        world.network.hosts.lock().contains_key(&host) || !world.exits.is_empty()
    });
    world.exits.pop().map_or(Ok(()), |(_, exit)| Err(exit.unwrap_err().to_string()))
}

#[test]
fn a_broker_on_a_copy_serves_the_copy_and_never_names_the_original() {
    for (host, node_id, is_cut_off) in [(COPY, 1, false), (COPY, 3, false), (COPY, 1, true), (1, 1, false)] {
        let mut world = production(2, None);
        let copy = copy_of(&world.objects);
        // Broker 1 gets the same epoch in both stores.
        world.kill(1);
        world.start_all(1..=1);
        world.kill(host);
        world.objects = copy;
        if is_cut_off {
            world.isolate(host);
        }
        start_copy(&mut world, host, node_id).unwrap();
        world.network.cut.lock().clear();
        let deadline = world.now + ms(30_000);
        loop {
            let partitions = world.run(async move |mut client| client.partitions(host, "events").await);
            let leaders: Vec<_> = partitions.unwrap().iter().map(|partition| partition.leader_id.0).collect();
            assert!(leaders.iter().all(|leader| [node_id, -1].contains(leader)), "{leaders:?}");
            if leaders == [node_id; 2] {
                break;
            }
            assert!(world.now < deadline);
            world.run_for(ms(200));
        }
        for index in 0..2 {
            let request = fetch_request("events", index, 0);
            let fetched = world.run(async move |mut client| client.send(host, 12, &request).await).unwrap();
            assert_eq!(committed(&fetched.responses[0].partitions[0]).0, [(0, 7)]);
        }
        let original = world.broker(2).metadata.image();
        assert_eq!((original.broker_epoch(2), original.is_up(1)), (0, host != 1));
    }
}

#[test]
fn a_broker_on_a_copy_leaves_the_wal_store_of_the_original_alone() {
    for brokers in [1, 2] {
        let mut world = production(brokers, Some("s3://near"));
        // Only the copy can change the WAL store from now on.
        (1..=brokers).for_each(|node_id| world.kill(node_id));
        let before = list(&world.wal_objects, "");
        let original = world.objects.clone();
        world.objects = copy_of(&original);
        world.config.storage.delete_grace = ms(1_000);
        assert!(start_copy(&mut world, COPY, 1).unwrap_err().contains("a copy"));
        let wal_store = world.config.wal_store.take();
        assert!(start_copy(&mut world, COPY, 1).unwrap_err().contains("a copy"));
        world.config.accept_wal_loss = true;
        start_copy(&mut world, COPY, 1).unwrap();
        world.run_for(ms(12_000));
        world.stop(COPY);
        world.config.wal_store = wal_store;
        assert!(start_copy(&mut world, COPY, 1).unwrap_err().contains("a copy"));
        assert_eq!(list(&world.wal_objects, ""), before);

        world.objects = original;
        world.start_all(1..=brokers);
        assert_has(&mut world, &[7]);
    }
}

#[test]
fn a_store_can_move_after_a_clean_stop_or_together_with_its_wal_store() {
    let mut world = production(2, Some("s3://near"));
    (1..=2).for_each(|node_id| world.stop(node_id));
    let previous = world.objects.clone();
    world.objects = copy_of(&previous);
    world.start_all(1..=2);
    produce(&mut world, 8);
    (1..=2).for_each(|node_id| world.kill(node_id));
    let moved = std::mem::replace(&mut world.objects, previous);
    assert!(start_copy(&mut world, COPY, 1).unwrap_err().contains("a copy"));

    world.objects = copy_of(&moved);
    world.wal_objects = copy_of(&world.wal_objects);
    world.start_all(1..=2);
    assert_has(&mut world, &[7, 8]);
}

#[test]
fn a_takeover_rebuilds_a_lost_snapshot() {
    let mut world = production(2, None);
    world.until("both brokers have uploaded", |world| world.image().objects.len() == 2);
    produce(&mut world, 8);
    world.kill(2);
    for object in list(&world.objects, "snapshots") {
        world.objects.delete(&object.location).now_or_never().unwrap().unwrap();
    }
    assert_has(&mut world, &[7, 8]);
}
