//! Stores that lose objects or guarantees while their brokers run or are stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use object_store::memory::InMemory;
use towpath_env::Env;
use towpath_shared_log::fault::Faults;
use towpath_wire::batch::BatchBuilder;
use uuid::Uuid;

use super::backup_workload::Backups;
use super::backups::{assert_has, corrupt, get, keys, produce, put, remove};
use super::damage::{self, start, write};
use super::deleted_topics;
use super::store_client::Hold;
use super::world::{HEALTHY, World, ms};
use crate::audit::{Options, audit};
use crate::metadata::ReachedVersion;
use crate::storage::{SegmentStore, StorageConfig};

/// The store dates its objects by the real clock, so the sweep finds them old only after this time.
const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);
/// Longer than the interval of the controller's check of the metadata log.
const CHECK_TIME: Duration = Duration::from_secs(70);

fn remove_all(store: &InMemory, folder: &str) {
    keys(store, folder).iter().for_each(|key| remove(store, key));
}

fn segments(store: &InMemory) -> Vec<String> {
    keys(store, "segments").into_iter().filter(|key| key != ReachedVersion::KEY).collect()
}

fn replace_folder(store: &InMemory, folder: &str, from: &InMemory) {
    remove_all(store, folder);
    keys(from, folder).iter().for_each(|key| put(store, key, get(from, key)));
}

fn start_error(world: &mut World) -> String {
    world.exits.clear();
    world.start(1);
    world.until("the broker exits", |world| !world.exits.is_empty());
    format!("{:?}", world.exits)
}

#[test]
fn no_cluster_is_created_over_the_objects_of_another() {
    let mut world = start(|_| {});
    write(&mut world, 0..3, &[]);
    world.stop(1);
    let whole = world.objects.fork();
    remove_all(&world.objects, "metadata");
    remove_all(&world.objects, "wal");
    world.now += CENTURY;
    assert!(start_error(&mut world).contains("but no metadata"), "{:?}", world.exits);
    assert_eq!(keys(&world.objects, "segments"), keys(&whole, "segments"));
    for key in [keys(&whole, "metadata"), keys(&whole, "wal")].concat() {
        put(&world.objects, &key, get(&whole, &key));
    }
    world.start_all(1..=1);
    assert_has(&mut world, 0..3);
}

#[test]
fn nothing_is_written_to_metadata_that_has_returned_to_an_earlier_state() {
    for (brokers, stops_cleanly) in [(1, true), (1, false), (3, true), (3, false)] {
        let mut world = start(|config| {
            config.cluster = (brokers > 1).then(Default::default);
            config.storage.segment_age_max = ms(1_000);
            config.storage.delete_grace = ms(3_000);
        });
        world.start_all(2..=brokers);
        produce(&mut world, 0..2);
        world.run_for(ms(5_000));
        let earlier = world.objects.fork();
        produce(&mut world, 2..8);
        if stops_cleanly {
            (1..=brokers).for_each(|node_id| world.stop(node_id));
            remove_all(&world.objects, "wal");
        } else {
            world.run_for(ms(10_000));
            (1..=brokers).for_each(|node_id| world.kill(node_id));
        }
        let newest = world.objects.fork();
        replace_folder(&world.objects, "metadata", &earlier);

        // A supervisor repeats the start, and the schedule repeats the backup.
        for _ in 0..2 {
            assert!(start_error(&mut world).contains("older than the segments"), "{:?}", world.exits);
            assert!(Backups::default().take(&mut world).unwrap_err().message.contains("older than"));
        }
        let (objects, options) = (world.objects.clone(), Options { checksums: false, grace: CENTURY });
        let audited = world.run(async move |_| audit(objects, Env::seeded(0, 0), options).await);
        assert!(audited.unwrap().findings.iter().any(|finding| finding.what.contains("older than")));
        assert_eq!(keys(&world.objects, "metadata"), keys(&earlier, "metadata"));
        assert_eq!(keys(&world.objects, "segments"), keys(&newest, "segments"));

        replace_folder(&world.objects, "metadata", &newest);
        world.start_all(1..=brokers);
        assert_has(&mut world, 0..8);
    }
}

#[test]
fn an_upload_that_crashed_before_its_commit_does_not_stop_the_next_start() {
    let mut world = start(|config| config.storage.segment_age_max = ms(1_000));
    produce(&mut world, 0..3);
    world.network.held.lock().insert((1, Hold::MetadataPuts));
    world.until("the segment is put", |world| !segments(&world.objects).is_empty());
    world.run_for(ms(11_000));
    assert_eq!(world.image().objects.len(), 0);
    world.kill(1);
    world.network.held.lock().clear();
    world.start_all(1..=1);
    assert_has(&mut world, 0..3);
}

#[test]
fn the_sweep_stops_at_segments_that_are_newer_than_the_metadata() {
    for newer in ["records", "records at reused offsets", "topic", "merge"] {
        let mut world = start(|config| config.storage.delete_grace = ms(2_000));
        world.skip(CENTURY);
        let first = write(&mut world, 0..3, &[]);
        world.stop(1);
        let partial = Arc::new(world.objects.fork());
        world.start_all(1..=1);
        world.run(async move |mut client| {
            client.create_topic("later", 1, &[]).await;
            if newer != "merge" {
                client
                    .produce(if newer == "topic" { "later" } else { "events" }, 0, BatchBuilder::new(0), 99)
                    .await;
            }
        });
        world.stop(1);
        let whole = std::mem::replace(&mut world.objects, partial);
        if newer == "records at reused offsets" {
            world.start_all(1..=1);
            write(&mut world, 3..6, &[]);
            world.stop(1);
        }
        keys(&whole, "segments").iter().for_each(|key| put(&world.objects, key, get(&whole, key)));
        if newer == "merge" {
            let input = SegmentStore::segment_key(first);
            put(&world.objects, &format!("segments/{}", Uuid::from_u128(1)), get(&whole, &input));
            remove(&world.objects, &input);
        }
        let segments = keys(&world.objects, "segments");
        if newer != "records at reused offsets" {
            assert!(start_error(&mut world).contains("older than the segments"), "{newer}");
        }
        world.config.accept_wal_loss = true;
        world.start_all(1..=1);
        world.tick = ms(1_000);
        world.run_for(ms(400_000));
        assert_eq!(keys(&world.objects, "segments"), segments, "{newer}");
        assert_eq!(world.broker(1).metadata.jobs().failing()[0].name, "sweep", "{newer}");
    }
}

#[test]
fn the_sweep_deletes_orphans_that_repeat_the_log_or_belong_to_a_deleted_topic() {
    let mut world = start(|config| config.storage.delete_grace = ms(2_000));
    // A drill's topic is deleted at once.
    world.run(async |mut client| {
        client.create_topic("towpath-drill-1", 1, &[]).await;
        client.produce("towpath-drill-1", 0, BatchBuilder::new(0), 7).await;
    });
    let committed = SegmentStore::segment_key(write(&mut world, 0..3, &[]));
    deleted_topics::delete(&mut world, "towpath-drill-1");
    let orphan = format!("segments/{}", Uuid::from_u128(1));
    put(&world.objects, &orphan, get(&world.objects, &committed));
    world.skip(CENTURY);
    world.until("the orphan is deleted", |world| !keys(&world.objects, "segments").contains(&orphan));
    assert_has(&mut world, 0..3);
}

#[test]
fn the_inputs_of_a_lost_merge_are_kept_and_repair_it() {
    let mut world = start(|config| {
        config.storage.merge_layers_max = StorageConfig::default().merge_layers_max;
        config.storage.segment_age_max = ms(100);
        config.storage.delete_grace = ms(20_000);
    });
    let merged =
        |world: &World| world.image().objects.iter().find(|(_, row)| row.generation > 0).map(|(id, _)| *id);
    for value in 0..6 {
        produce(&mut world, value..value + 1);
        world.run_for(ms(500));
    }
    world.until("the merge", |world| merged(world).is_some());
    damage::delete(&world, merged(&world).unwrap());
    damage::restart(&mut world);
    damage::fetch(&mut world, 0);
    world.run_for(ms(60_000));
    assert_eq!(damage::accept(&mut world, 0).unwrap().findings, []);
    assert_has(&mut world, 0..6);
}

#[test]
fn the_sweep_stops_at_many_more_orphans_than_crashes_leave() {
    for (orphans, is_deleted) in [(5, true), (500, false)] {
        let mut world = start(|config| config.storage.delete_grace = ms(2_000));
        for number in 0..orphans {
            put(&world.objects, &format!("segments/{}", Uuid::from_u128(number)), "unreadable");
        }
        world.skip(CENTURY);
        world.run_for(ms(10_000));
        assert_eq!(segments(&world.objects).is_empty(), is_deleted, "{orphans} orphans");
    }
}

#[test]
fn no_acknowledged_record_is_lost_when_the_store_begins_to_ignore_put_if_absent() {
    let mut world = World::new(1);
    world.config.storage.segment_age_max = ms(100);
    world.start_all(1..=3);
    world.run_for(ms(1_000));
    world.run(async |mut client| client.create_topic("events", 3, &[]).await);
    let acknowledged: Arc<[AtomicI64; 3]> = Arc::default();
    let stop = tokio_util::sync::CancellationToken::new();
    for index in 0..3 {
        let (acknowledged, stop) = (acknowledged.clone(), stop.clone());
        world.spawn(async move |mut client| {
            let producing = async {
                for value in 0.. {
                    client.produce("events", index, BatchBuilder::new(0), value).await;
                    acknowledged[index as usize].store(value + 1, Ordering::Relaxed);
                }
            };
            stop.run_until_cancelled(producing).await;
        });
    }
    world.run_for(ms(2_000));
    for process in world.processes.values() {
        process.store.set_faults(Faults { ignores_conditions: true, ..HEALTHY });
    }
    let deadline = world.now + ms(30_000);
    while world.now < deadline && !world.processes.is_empty() {
        if world.network.hosts.lock().is_empty() {
            stop.cancel();
        }
        world.step();
    }
    stop.cancel();
    assert_eq!(format!("{:?}", world.exits).matches("no longer enforces put-if-absent").count(), 3);
    world.start_all(1..=3);
    for index in 0..3 {
        let mut values = world.run(async move |mut client| client.read_all("events", index).await);
        // The producers are not idempotent.
        values.dedup();
        let count = acknowledged[index as usize].load(Ordering::Relaxed);
        assert!(count > 10 && values.starts_with(&Vec::from_iter(0..count)), "{count} of {values:?}");
    }
}

#[test]
fn a_broker_replaces_a_lost_or_corrupt_entry_of_the_metadata_log_with_a_checkpoint() {
    type Damage = fn(&InMemory, &str);
    for (damage, stops_cleanly) in [(remove as Damage, true), (remove, false), (corrupt, false)] {
        let mut world = start(|config| config.storage.segment_age_max = ms(100));
        produce(&mut world, 0..9);
        world.run_for(ms(1_000));
        for folder in ["metadata", "metadata/spare"] {
            damage(&world.objects, &format!("{folder}/{:020}", world.image().version - 2));
        }
        if stops_cleanly {
            world.stop(1);
        } else {
            world.run_for(CHECK_TIME);
            world.kill(1);
        }
        world.start_all(1..=1);
        assert_has(&mut world, 0..9);
    }
}

#[test]
fn any_one_entry_of_the_metadata_log_can_be_lost_after_a_crash() {
    let crashed = || {
        let mut world = start(|config| config.storage.segment_age_max = ms(100));
        produce(&mut world, 0..5);
        world.run_for(ms(1_000));
        let end = world.image().version;
        world.kill(1);
        (world, end)
    };
    for index in 0..crashed().1 {
        for damage in [remove, corrupt] {
            let (mut world, _) = crashed();
            damage(&world.objects, &format!("metadata/{index:020}"));
            world.start_all(1..=1);
            assert_has(&mut world, 0..5);
        }
    }
}

#[test]
fn a_restored_cluster_soon_survives_the_loss_of_its_first_checkpoint() {
    let (mut world, backups) = (start(|_| {}), Backups::default());
    backups.take(&mut world).unwrap();
    let mut restored = backups.restore_as(&mut world, "", 1..2);
    produce(&mut restored, 0..3);
    restored.run_for(CHECK_TIME);
    restored.kill(1);
    remove(&restored.objects, &keys(&restored.objects, "metadata/checkpoint")[0]);
    restored.start_all(1..=1);
    assert_has(&mut restored, 0..3);
}

#[test]
fn a_broker_writes_no_checkpoint_into_the_log_of_another_cluster() {
    let mut world = start(|config| config.storage.segment_age_max = ms(100));
    produce(&mut world, 0..9);
    world.run_for(ms(1_000));
    let mut other = World::new(2);
    other.start_all(1..=1);
    remove_all(&world.objects, "metadata");
    other.run_for(ms(1_000));
    let entries = keys(&other.objects, "metadata");
    entries.iter().for_each(|key| put(&world.objects, key, get(&other.objects, key)));
    world.run_for(CHECK_TIME);
    assert_eq!(keys(&world.objects, "metadata"), entries);
    world.stop(1);
    assert_eq!(keys(&world.objects, "metadata/checkpoint"), [""; 0]);
}

#[test]
fn no_cluster_is_created_in_a_destination_of_backups() {
    let (mut world, backups) = (start(|_| {}), Backups::default());
    backups.take(&mut world).unwrap();
    world.stop(1);
    world.objects = backups.objects;
    assert!(start_error(&mut world).contains("towpath broker restore"), "{:?}", world.exits);
}

#[test]
fn the_backups_of_a_stopped_cluster_leave_two_checkpoints() {
    let (mut world, backups) = (start(|_| {}), Backups::default());
    world.stop(1);
    for _ in 0..4 {
        backups.take(&mut world).unwrap();
    }
    assert_eq!(keys(&world.objects, "metadata/checkpoint").len(), 2);
}

#[test]
fn a_broker_starts_late_if_each_listing_takes_twelve_seconds() {
    for is_cluster in [false, true] {
        let mut world = start(|config| config.cluster = is_cluster.then(Default::default));
        produce(&mut world, 0..3);
        world.kill(1);
        world.start(1);
        world.processes[&1].store.set_faults(Faults { listing: ms(12_000), ..HEALTHY });
        world.until("the broker serves", |world| world.network.hosts.lock().contains_key(&1));
        assert_has(&mut world, 0..3);
    }
}

#[test]
fn a_broker_with_only_a_bucket_loses_no_record_with_its_machine() {
    let machines = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut world = start(|config| config.data = machines[0].path().to_owned());
    assert_eq!((world.config.wal, &world.config.cluster), (None, &None));
    produce(&mut world, 0..5);
    world.kill(1);
    world.config.data = machines[1].path().to_owned();
    world.start_all(1..=1);
    assert_has(&mut world, 0..5);
}
