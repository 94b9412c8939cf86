//! Backups and restores, one situation at a time. `backup_workload` checks them under random faults.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, TryStreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::EndTxnRequest;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio_util::sync::CancellationToken;
use towpath_shared_log::fault::{Faults, FaultyStore};
use towpath_wire::batch::BatchBuilder;

use super::backup_workload::{Backups, create, location};
use super::client::text;
use super::workloads::write_transaction;
use super::world::{World, ms};
use crate::backup::{Location, forget};
use crate::storage::SegmentStore;

/// Uploads, merges, seals and deletes within seconds.
pub fn single_broker() -> World {
    let mut world = World::new(1);
    world.tick = ms(50);
    world.config.cluster = None;
    let storage = &mut world.config.storage;
    storage.segment_age_max = ms(100);
    storage.maintenance_interval = ms(1_000);
    storage.delete_grace = ms(3_000);
    storage.merge_run_bytes = 512;
    storage.index_page_ranges_max = 4;
    world.start_all(1..=1);
    world.run(async |mut client| client.create_topic("events", 1, &[]).await);
    world
}

pub fn produce(world: &mut World, values: Range<i64>) {
    world.run(async move |mut client| {
        for value in values {
            assert_eq!(client.produce("events", 0, BatchBuilder::new(0), value).await, value);
        }
    });
}

pub fn assert_has(world: &mut World, values: Range<i64>) {
    assert_eq!(world.run(async |mut client| client.read_all("events", 0).await), Vec::from_iter(values));
}

pub fn keys(store: &InMemory, folder: &str) -> Vec<String> {
    let listed = store.list(Some(&folder.into())).map_ok(|object| object.location.to_string());
    listed.try_collect().now_or_never().unwrap().unwrap()
}

pub fn get(store: &InMemory, key: &str) -> Bytes {
    async { store.get(&key.into()).await?.bytes().await }.now_or_never().unwrap().unwrap()
}

pub fn put(store: &InMemory, key: &str, content: impl Into<Bytes>) {
    store.put(&key.into(), content.into().into()).now_or_never().unwrap().unwrap();
}

pub fn remove(store: &InMemory, key: &str) {
    store.delete(&key.into()).now_or_never().unwrap().unwrap();
}

pub fn corrupt(store: &InMemory, key: &str) {
    let mut content = get(store, key).to_vec();
    let at = 30.min(content.len() - 1);
    content[at] ^= 1;
    put(store, key, content);
}

/// Starts a backup to a destination that is 2 s away, and returns the token that kills it.
fn start_slow_backup(world: &mut World, backups: &Backups) -> CancellationToken {
    let (now, store, objects) = (world.now, world.objects.clone(), backups.objects.clone());
    let kill = CancellationToken::new();
    let killed = kill.clone();
    world.spawn(async move |client| {
        let store = location(&client, now, store);
        let slow =
            FaultyStore::new(objects, store.env.clone(), Faults { round_trip: ms(2_000), ..Faults::NONE });
        killed.run_until_cancelled(create(&store, &location(&client, now, slow))).await.transpose().unwrap();
    });
    world.until("the cut", |world| world.image().backups.running.values().any(|it| it.checkpoint.is_some()));
    kill
}

#[test]
fn a_backup_copies_only_new_objects_and_old_backups_expire_with_their_objects() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..100);
    world.run_for(ms(5_000));
    assert!(!world.image().index_pages().is_empty());
    put(&world.objects, "evidence/a%b", "first");
    let first = backups.take(&mut world).unwrap();
    let unchanged = backups.take(&mut world).unwrap().progress;
    assert_eq!((unchanged.copied_bytes, unchanged.reused_bytes), (0, first.progress.total_bytes));
    produce(&mut world, 100..120);
    put(&world.objects, "evidence/a%b", "second");
    assert_eq!(backups.take(&mut world).unwrap().kept.len(), 3);
    let mut restored = backups.restore(&mut world, &first.backup.name, 1);
    assert_has(&mut restored, 0..100);
    assert_eq!(get(&restored.objects, "evidence/a%b"), "first");

    keys(&backups.objects, "objects").iter().for_each(|key| corrupt(&backups.objects, key));
    world.run_for(ms(61_000));
    let last = backups.take(&mut world).unwrap();
    assert_eq!((last.expired, last.kept.len()), (3, 1));
    let left = [keys(&backups.objects, "objects"), keys(&backups.objects, "files")].concat();
    assert_eq!(
        left.iter().map(|key| get(&backups.objects, key).len() as u64).sum::<u64>(),
        last.progress.total_bytes
    );
    assert_has(&mut backups.restore(&mut world, "", 1), 0..120);
    world.until("the status has the backup", |world| {
        world.image().backups.age_ms(last.backup.began_ms) == Some(0)
    });
}

#[test]
fn a_slow_backup_keeps_the_objects_that_are_merged_meanwhile() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..3);
    put(&world.objects, "linker/state", "delays the segments");
    backups.take(&mut world).unwrap();
    produce(&mut world, 3..5);
    put(&world.objects, "linker/state", "again");
    start_slow_backup(&mut world, &backups);
    produce(&mut world, 5..40);
    world.until("the backup has finished", |world| world.image().backups.running.is_empty());
    assert_has(&mut backups.restore(&mut world, "", 1), 0..5);
}

#[test]
fn a_killed_backup_stops_pinning_and_the_next_one_verifies_what_it_has_left() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..5);
    let kill = start_slow_backup(&mut world, &backups);
    world.until("objects are copied", |_| keys(&backups.objects, "objects").len() > 1);
    kill.cancel();
    let damaged = keys(&backups.objects, "objects").remove(0);
    corrupt(&backups.objects, &damaged);
    world.tick = ms(1_000);
    world.run_for(ms(500_000));
    assert!(!world.image().tombstoned.is_empty());
    world.until("nothing is pinned", |world| world.image().tombstoned.is_empty());
    let progress = backups.take(&mut world).unwrap().progress;
    assert_eq!(progress.copied_bytes, get(&backups.objects, &damaged).len() as u64);
    assert_has(&mut backups.restore(&mut world, "", 1), 0..5);
}

#[test]
fn damage_is_named_by_a_backup_and_by_a_restore() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..1);
    world.stop(1);
    backups.take(&mut world).unwrap();
    let copy = keys(&backups.objects, "objects").remove(0);
    let original = copy.replace("objects", "segments");
    corrupt(&world.objects, &original);
    assert_eq!(Backups::default().take(&mut world).unwrap().damaged, [original]);
    corrupt(&backups.objects, &copy);
    assert_eq!(backups.restore_into(&mut world, "", Arc::new(InMemory::new())).unwrap().damaged, [copy]);
}

#[test]
fn only_a_cluster_that_has_not_run_since_its_backup_keeps_its_id() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..3);
    let original = world.image();
    world.stop(1);
    backups.take(&mut world).unwrap();
    let mut moved = backups.restore(&mut world, "", 3);
    assert_eq!(moved.image().cluster_id, original.cluster_id);
    assert_ne!(backups.restore(&mut world, "", 1).image().cluster_id, original.cluster_id);
    produce(&mut moved, 3..5);
    assert_has(&mut moved, 0..5);
    assert!(backups.take(&mut moved).unwrap_err().message.contains("the backups of another store"));
    let backups = Backups::default();
    backups.take(&mut world).unwrap();
    world.start_all(1..=1);
    assert_ne!(backups.restore(&mut world, "", 1).image().cluster_id, original.cluster_id);
    let in_use = world.objects.clone();
    assert!(backups.restore_into(&mut world, "", in_use).unwrap_err().message.contains("is not empty"));
    world.kill(1);
    assert!(backups.take(&mut world).unwrap_err().message.contains("have not stopped cleanly"));
}

#[test]
fn no_broker_starts_on_an_interrupted_restore_until_it_is_repeated() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..5);
    backups.take(&mut world).unwrap();
    let mut restored = World::new(2);
    backups.restore_into(&mut world, "", restored.objects.clone()).unwrap();
    for folder in ["metadata/trim", "metadata/checkpoint", "segments"] {
        let key = keys(&restored.objects, folder).remove(0);
        restored.objects.delete(&key.into()).now_or_never().unwrap().unwrap();
    }
    restored.start(1);
    restored.until("the broker exits", |world| !world.exits.is_empty());
    assert!(format!("{:?}", restored.exits).contains("the restore of this store has not finished"));
    assert!(
        backups.restore_into(&mut world, "", restored.objects.clone()).unwrap().progress.reused_bytes > 0
    );
    restored.start_all(1..=1);
    assert_has(&mut restored, 0..5);
}

#[test]
fn a_running_producer_cannot_commit_a_transaction_that_the_backup_may_have_only_in_part() {
    let (mut world, backups) = (World::with_brokers(3, 1), Backups::default());
    let old = world.run(async |mut client| {
        client.create_topic("v1", 2, &[]).await;
        let producer = client.init_producer(Some("v1")).await;
        write_transaction(&mut client, "v1", false, producer, 0, 1).await;
        producer
    });
    world.kill(1);
    backups.take(&mut world).unwrap();
    let later = world.run(async |mut client| client.init_producer(None).await);
    backups.restore(&mut world, "", 1).run(async move |mut client| {
        assert_eq!(client.read_all("v1", 0).await, [0; 0]);
        let commit = |producer: crate::partition::ProducerEpoch| {
            EndTxnRequest::default()
                .with_transactional_id(text("v1"))
                .with_producer_id(producer.id.into())
                .with_producer_epoch(producer.epoch)
                .with_committed(true)
        };
        assert_eq!(
            client.send(7, 3, &commit(old)).await.unwrap().error_code,
            ResponseError::ProducerFenced.code()
        );
        let new = client.init_producer(Some("v1")).await;
        assert!(new.id > later.id);
        write_transaction(&mut client, "v1", false, new, 0, 2).await;
        assert_eq!(client.send(7, 3, &commit(new)).await.unwrap().error_code, 0);
        assert_eq!(client.read_all("v1", 1).await, [2]);
    });
}

#[test]
fn an_old_copy_of_the_store_cannot_expire_the_backups_of_the_original() {
    let (mut world, backups) = (single_broker(), Backups::default());
    let old = world.objects.fork();
    produce(&mut world, 0..3);
    backups.take(&mut world).unwrap();
    world.objects = Arc::new(old);
    assert!(backups.take(&mut world).unwrap_err().message.contains("may be an old copy"));
}

#[test]
fn a_backup_fails_once_another_one_has_begun_under_another_url_of_its_destination() {
    let (mut world, backups) = (single_broker(), Backups::default());
    produce(&mut world, 0..5);
    let (now, store, objects) = (world.now, world.objects.clone(), backups.objects.clone());
    let (first, second) = world.run(async move |client| {
        let store = location(&client, now, store);
        let distance = Faults { round_trip: ms(2_000), ..Faults::NONE };
        let slow = location(&client, now, FaultyStore::new(objects.clone(), store.env.clone(), distance));
        let second = async {
            while keys(&objects, "objects").is_empty() {
                store.env.sleep(ms(50)).await;
            }
            let alias = Location { url: "s3://alias".to_owned(), ..location(&client, now, objects.clone()) };
            create(&store, &alias).await
        };
        futures::join!(create(&store, &slow), second)
    });
    assert!(first.unwrap_err().message.contains("another backup"));
    assert_has(&mut backups.restore(&mut world, &second.unwrap().backup.name, 1), 0..5);
}

#[test]
fn a_command_with_a_fast_clock_expires_no_backup() {
    let (mut world, backups) = (single_broker(), Backups::default());
    backups.take(&mut world).unwrap();
    let (tomorrow, stores) = (world.now + ms(86_400_000), [world.objects.clone(), backups.objects.clone()]);
    let created = world.run(async move |client| {
        let [store, destination] = stores.map(|objects| location(&client, tomorrow, objects));
        create(&store, &destination).await.unwrap()
    });
    assert_eq!((created.expired, created.kept.len()), (0, 2));
}

#[test]
fn a_corrupt_summary_is_not_believed() {
    let (mut world, backups) = (single_broker(), Backups::default());
    let key = format!("backups/{}", backups.take(&mut world).unwrap().backup.name);
    let mut summary = get(&backups.objects, &key).to_vec();
    let at = summary.windows(11).position(|bytes| bytes == b"\"began_ms\":").unwrap();
    summary[at + 12] ^= 1;
    put(&backups.objects, &key, summary);
    world.run_for(ms(2_000));
    assert_eq!(backups.take(&mut world).unwrap().kept.len(), 2, "the spare has the time");
    remove(&backups.objects, &format!("spares/{key}"));
    assert!(backups.take(&mut world).unwrap_err().fix().unwrap().contains(&key));
    assert_eq!(keys(&backups.objects, "checkpoints").len(), 3, "the backup is made, and nothing is deleted");
}

#[test]
fn a_damaged_store_is_still_backed_up_and_expires_no_backup() {
    let (mut world, backups) = (single_broker(), Backups::default());
    let complete = backups.take(&mut world).unwrap().backup;
    let segment = super::damage::write(&mut world, 0..1, &[]);
    world.stop(1);
    let damaged = SegmentStore::segment_key(segment);
    corrupt(&world.objects, &damaged);
    world.now += ms(120_000);
    world.start_all(1..=1);
    produce(&mut world, 1..2);
    for kept in [2, 3] {
        let created = backups.take(&mut world).unwrap();
        assert_eq!((created.damaged, created.kept.len()), (vec![damaged.clone()], kept));
    }
    world.until("the broker has followed", |world| world.image().backups.running.is_empty());
    assert_eq!(world.image().backups.age_ms(complete.began_ms + 7), Some(7));
    let restored = backups.restore_into(&mut world, "", Arc::new(InMemory::new())).unwrap();
    assert_eq!((restored.damaged.len(), restored.progress.copied_bytes > 0), (1, true));
}

#[test]
fn a_restored_cluster_remembers_the_original_backups_until_they_are_forgotten() {
    let (mut world, backups) = (single_broker(), Backups::default());
    backups.take(&mut world).unwrap();
    let mut restored = backups.restore(&mut world, "", 1);
    assert_eq!((restored.image().backups.kept.len(), restored.image().backups.age_ms(0)), (1, None));
    let (now, objects) = (restored.now, restored.objects.clone());
    restored.run(async move |client| {
        let store = location(&client, now, objects);
        assert!(
            forget(&store, "s3://typo", None).await.unwrap_err().fix().unwrap().contains("s3://simulated")
        );
        let kept = location(&client, now, backups.objects);
        assert!(forget(&store, &kept.url, Some(&kept)).await.unwrap_err().message.contains("still has"));
        assert!(!forget(&store, &kept.url, None).await.unwrap(), "nothing has confirmed the deletion");
    });
    restored.until("the broker has followed", |world| world.image().backups.kept.is_empty());
}
