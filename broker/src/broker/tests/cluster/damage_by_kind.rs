//! Each kind of object, in the store and in a backup, is missing or corrupt. A serving broker, a start, a backup, an audit
//! and a restore then lose no record. These tests list the kinds themselves, so a new kind is covered too.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::memory::InMemory;
use towpath_wire::batch::BatchBuilder;

use super::backup_workload::{Backups, location};
use super::backups::{assert_has, corrupt, get, keys, produce, put, remove};
use super::damage::{repair, start, write};
use super::deleted_topics;
use super::world::{World, ms};
use crate::backup::{Verified, backup_key, verify};

type Damage = fn(&InMemory, &str);

const DAMAGES: [(&str, Damage); 2] = [("missing", remove), ("corrupt", corrupt)];
const END: i64 = 6;

/// Has sealed and unsealed segments, producer state in objects, checkpoints, and two backups of all records.
fn backed_up() -> (World, Backups) {
    let mut world = start(|config| {
        config.storage.index_page_ranges_max = 4;
        config.storage.snapshot_inline_bytes_max = 0;
    });
    let backups = Backups::default();
    put(&world.objects, "linker/state", "of the service");
    for value in 0..3 {
        write(&mut world, value..value + 1, &["reader"]);
    }
    world.until("the ranges are sealed", |world| !world.image().index_pages().is_empty());
    backups.take(&mut world).unwrap();
    write(&mut world, 3..END, &["reader"]);
    backups.take(&mut world).unwrap();
    world
        .until("the broker has read the command's entries", |world| world.image().backups.running.is_empty());
    world.tick = ms(200);
    (world, backups)
}

/// The keys by kind. Numbers and IDs in a key do not distinguish kinds, except between segments and index objects.
fn kinds(world: &World, objects: &InMemory) -> BTreeMap<String, Vec<String>> {
    let indexes = Vec::from_iter(world.image().index_pages().iter().map(|page| page.object.id.to_string()));
    let mut kinds = BTreeMap::<String, Vec<String>>::new();
    for key in keys(objects, "") {
        let mut parts =
            Vec::from_iter(key.split('/').filter(|part| !part.contains(|it: char| it.is_ascii_digit())));
        if indexes.iter().any(|id| key.ends_with(id)) {
            parts.push("index");
        }
        kinds.entry(parts.join("/")).or_default().push(key);
    }
    kinds
}

/// The first and the last object of a kind.
fn samples(keys: &[String]) -> Vec<&String> {
    let mut samples = vec![&keys[0], &keys[keys.len() - 1]];
    samples.dedup();
    samples
}

/// Names the damaged object in the output of a failed test.
struct Case<'a>(&'a str);

impl Drop for Case<'_> {
    #[expect(clippy::print_stderr)]
    fn drop(&mut self) {
        eprintln!("the damaged object was {}", self.0);
    }
}

fn assert_whole(world: &mut World) {
    assert_has(world, 0..END);
    let offset = |mut client: super::client::Client| async move { client.committed_offset("reader").await };
    assert_eq!(world.run(offset), END);
}

/// The state of the broker when the object is damaged.
#[derive(Clone, Copy, PartialEq)]
enum Broker {
    Serving,
    Stopped,
    Crashed,
}

fn damage_store(broker: Broker, damage: Damage) {
    let (world, _) = backed_up();
    let mut all = kinds(&world, &world.objects);
    // A restore has the service's files as they were, and the service's own tests cover them.
    all.remove("linker/state");
    for expected in
        ["segments", "segments/index", "snapshots", "metadata", "metadata/checkpoint", "metadata/trim", "wal"]
    {
        assert!(all.contains_key(expected), "{expected} is not among {:?}", all.keys());
    }
    for (kind, position) in all.keys().flat_map(|kind| [(kind, 0), (kind, 1)]) {
        let (mut world, backups) = backed_up();
        let mut of_kind = kinds(&world, &world.objects).remove(kind).unwrap();
        if broker == Broker::Crashed {
            world.kill(1);
        } else if broker == Broker::Stopped {
            world.stop(1);
            if kind.starts_with("metadata") {
                of_kind = keys(&world.objects, kind);
                of_kind.retain(|key| key.rsplit_once('/').unwrap().0 == kind);
            }
        }
        let Some(key) = samples(&of_kind).get(position).copied() else { continue };
        let _case = Case(key);
        damage(&world.objects, key);
        if broker == Broker::Serving {
            world.run_for(ms(61_000));
            world.kill(1);
        }
        // A start names this flag for any damaged slot, even for one without records.
        world.config.accept_wal_loss = kind == "wal";
        world.start_all(1..=1);
        backups.take(&mut world).unwrap();
        assert_whole(&mut backups.restore(&mut world, "", 1));
        let audit = repair(&mut world, &backups);
        assert_eq!((audit.lost_offsets, audit.damaged_objects), (0, 0), "{key}");
        assert_whole(&mut world);
    }
}

#[test]
fn a_serving_broker_loses_nothing_with_one_missing_object() {
    damage_store(Broker::Serving, remove);
}

#[test]
fn a_serving_broker_loses_nothing_with_one_corrupt_object() {
    damage_store(Broker::Serving, corrupt);
}

#[test]
fn a_stopped_broker_loses_nothing_with_one_missing_object() {
    damage_store(Broker::Stopped, remove);
}

#[test]
fn a_stopped_broker_loses_nothing_with_one_corrupt_object() {
    damage_store(Broker::Stopped, corrupt);
}

#[test]
fn a_crashed_broker_loses_nothing_with_one_missing_object() {
    damage_store(Broker::Crashed, remove);
}

#[test]
fn a_crashed_broker_loses_nothing_with_one_corrupt_object() {
    damage_store(Broker::Crashed, corrupt);
}

fn verified(world: &mut World, backups: &Backups, repairs: bool) -> Verified {
    let (now, stores) = (world.now, [backups.objects.clone(), world.objects.clone()]);
    world.run(async move |client| {
        let [at, store] = stores.map(|objects| location(&client, now, objects));
        verify(&at, repairs.then_some(&store), true).await.unwrap()
    })
}

#[test]
fn damage_in_a_range_that_only_an_older_backup_needs_is_reported() {
    let (mut world, backups) = (start(|_| {}), Backups::default());
    world.run(async |mut client| {
        client.create_topic("towpath-drill-1", 1, &[]).await;
        client.produce("towpath-drill-1", 0, BatchBuilder::new(0), 7).await;
    });
    let key = backup_key(write(&mut world, 0..1, &[]));
    let image = world.image();
    let range = image.segments(image.topic("towpath-drill-1").unwrap().id, 0).unwrap().ranges()[0];
    backups.take(&mut world).unwrap();
    deleted_topics::delete(&mut world, "towpath-drill-1");
    backups.take(&mut world).unwrap();
    let mut content = get(&backups.objects, &key).to_vec();
    content[range.position as usize + 30] ^= 1;
    put(&backups.objects, &key, content);
    assert_eq!(Vec::from_iter(verified(&mut world, &backups, false).backups.into_values()), [1, 0]);
}

#[test]
fn a_backup_with_one_damaged_object_is_reported_restored_and_repaired() {
    let (mut world, intact) = backed_up();
    let clean = verified(&mut world, &intact, false);
    let all = kinds(&world, &intact.objects);
    let bookkeeping = ["backup-of", "running"];
    assert_eq!(
        (clean.intact_objects, clean.backups.len()),
        (keys(&intact.objects, "").len() - bookkeeping.len(), 2)
    );
    for (name, damage) in DAMAGES {
        for key in all.values().flat_map(|keys| samples(keys)) {
            let _case = Case(key);
            let mut backups = Backups::default();
            backups.objects = Arc::new(intact.objects.fork());
            damage(&backups.objects, key);
            let reported = verified(&mut world, &backups, false).damaged;
            assert_eq!(reported.iter().eq([key]), !bookkeeping.contains(&key.as_str()), "{reported:?}");
            // The backups share each segment and file, so only the store has another copy of those.
            if !all["objects"].contains(key) && !all["files"].contains(key) {
                assert_whole(&mut backups.restore(&mut world, "", 1));
            }
            assert_eq!(verified(&mut world, &backups, true).repaired, reported);
            assert_eq!(verified(&mut world, &backups, false).damaged, [""; 0]);
            damage(&backups.objects, key);
            backups.take(&mut world).unwrap();
            if name == "missing" {
                let mut restored = backups.restore(&mut world, "", 1);
                assert_eq!(get(&restored.objects, "linker/state"), "of the service");
                produce(&mut restored, END..END + 1);
            }
        }
    }
}
