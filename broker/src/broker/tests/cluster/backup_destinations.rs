//! What a destination keeps, what happens when it is full, and what the brokers report about it.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::memory::InMemory;
use tokio::sync::watch;
use towpath_env::Problem;
use towpath_shared_log::fault::{Faults, FaultyStore};
use towpath_wire::batch::BatchBuilder;

use super::backup_workload::{Backups, create_keeping, location};
use super::backups::{assert_has, corrupt, get, keys, produce, put, remove};
use super::damage::{self, start, write};
use super::deleted_topics;
use super::world::{World, ms};
use crate::audit::{self, Options};
use crate::backup::{Created, Location, find_backup, forget, restore, verify};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// The arguments of one command.
#[derive(Clone, Default)]
struct Command {
    backups: Backups,
    url: &'static str,
    keep: Option<Duration>,
    quota_bytes: Option<u64>,
}

impl Command {
    fn to(url: &'static str) -> Command {
        Command { url, ..Command::default() }
    }

    fn keeping(&self, keep: Duration) -> Command {
        Command { keep: Some(keep), ..self.clone() }
    }

    fn run(&self, world: &mut World) -> Result<Created, Problem> {
        let (Command { backups, url, keep, quota_bytes }, now) = (self.clone(), world.now);
        let objects = world.objects.clone();
        let result = world.run(async move |client| {
            let store = location(&client, now, objects);
            let faults = Faults { quota_bytes, ..Faults::NONE };
            let limited: Arc<dyn ObjectStore> = FaultyStore::new(backups.objects, store.env.clone(), faults);
            let destination = Location { url: url.to_owned(), ..location(&client, now, limited) };
            create_keeping(&store, &destination, keep).await
        });
        // The broker reads the command's entries.
        world.run_for(ms(6_000));
        result
    }

    fn size_bytes(&self) -> u64 {
        let objects = &self.backups.objects;
        keys(objects, "").iter().map(|key| get(objects, key).len() as u64).sum()
    }
}

/// The URL of each destination, its age in days, and whether its backups fail.
fn reported(world: &mut World) -> Vec<(String, Option<u64>, bool)> {
    let status = serde_json::to_value(world.store_status(1)).unwrap();
    let destinations = status["destinations"].as_array().cloned().unwrap_or_default();
    let row = |it: &serde_json::Value| {
        let days = it["age_ms"].as_u64().map(|age_ms| age_ms / DAY.as_millis() as u64);
        (it["url"].as_str().unwrap().to_owned(), days, !it["failing_ms"].is_null())
    };
    destinations.iter().map(row).collect()
}

#[test]
fn only_an_explicit_period_shortens_the_period_of_a_destination() {
    let (mut world, by_hand) = (start(|_| {}), Command::to("s3://vault"));
    for _ in 0..3 {
        by_hand.keeping(90 * DAY).run(&mut world).unwrap();
        world.skip(20 * DAY);
    }
    assert_eq!(by_hand.run(&mut world).unwrap().expired, 0);
    world.skip(40 * DAY);
    assert_eq!(by_hand.run(&mut world).unwrap().expired, 1);
    assert_eq!(by_hand.keeping(DAY).run(&mut world).unwrap().expired, 3);
    world.skip(2 * DAY);
    assert_eq!(by_hand.run(&mut world).unwrap().kept.len(), 1);
}

#[test]
fn the_period_of_a_destination_of_version_0_6_follows_from_its_oldest_backup() {
    let (mut world, by_hand) = (start(|_| {}), Command::to("s3://vault"));
    for _ in 0..2 {
        by_hand.keeping(90 * DAY).run(&mut world).unwrap();
        world.skip(20 * DAY - HOUR);
    }
    let objects = &by_hand.backups.objects;
    for key in keys(objects, "backups") {
        let mut summary: serde_json::Value = serde_json::from_slice(&get(objects, &key)[32..]).unwrap();
        summary.as_object_mut().unwrap().remove("keep_ms");
        let summary = summary.to_string();
        put(objects, &key, [blake3::hash(summary.as_bytes()).as_bytes(), summary.as_bytes()].concat());
    }
    assert_eq!(by_hand.run(&mut world).unwrap().expired, 0);
    world.skip(DAY);
    assert_eq!(by_hand.run(&mut world).unwrap().expired, 1, "the period is 40 days");
}

#[test]
fn each_destination_has_its_own_age_and_failure() {
    let (mut world, near, far) = (start(|_| {}), Command::to("s3://near"), Command::to("s3://far"));
    far.run(&mut world).unwrap();
    world.skip(10 * DAY);
    near.run(&mut world).unwrap();
    let rows = |far_days, fails| {
        vec![(far.url.to_owned(), Some(far_days), fails), (near.url.into(), Some(0), false)]
    };
    assert_eq!(reported(&mut world), rows(10, false));
    Command { quota_bytes: Some(0), ..far.clone() }.run(&mut world).unwrap_err();
    world.skip(5 * HOUR);
    assert_eq!(reported(&mut world), rows(10, true));
    far.run(&mut world).unwrap();
    assert_eq!(reported(&mut world), rows(0, false));
}

#[test]
fn a_schedule_that_keeps_its_destination_after_a_restore_is_reported_until_it_has_a_new_one() {
    let (mut world, old) = (start(|_| {}), Command::to("s3://simulated"));
    old.run(&mut world).unwrap();
    world.skip(3 * DAY);
    let mut restored = old.backups.restore_as(&mut world, "", 1..2);
    assert_eq!(reported(&mut restored), [(old.url.to_owned(), Some(3), false)]);
    for _ in 0..2 {
        restored.skip(HOUR);
        old.run(&mut restored).unwrap_err();
        assert_eq!(reported(&mut restored), [(old.url.to_owned(), Some(3), true)]);
    }
    Command::to("s3://new").run(&mut restored).unwrap();
    restored.skip(3 * HOUR);
    assert_eq!(reported(&mut restored), [("s3://new".to_owned(), Some(0), false)]);
}

#[test]
fn a_full_destination_gives_up_its_expired_backups_but_never_the_last_one() {
    let mut world = start(|_| {});
    let hourly = Command::to("s3://vault").keeping(5 * HOUR);
    for value in 0..4 {
        produce(&mut world, value..value + 1);
        hourly.run(&mut world).unwrap();
        world.skip(HOUR);
    }
    let full = Command { quota_bytes: Some(hourly.size_bytes()), ..hourly };
    assert!(full.run(&mut world).unwrap_err().fix().unwrap().contains("--keep"));
    assert_eq!(keys(&full.backups.objects, "backups").len(), 4);
    let shortened = full.keeping(HOUR).run(&mut world).unwrap();
    assert_eq!((shortened.kept.len(), shortened.expired), (1, 4));
    produce(&mut world, 4..5);
    world.skip(DAY);
    Command { quota_bytes: Some(0), ..full.clone() }.run(&mut world).unwrap_err();
    assert_has(&mut full.backups.restore(&mut world, "", 1), 0..4);
}

#[test]
fn a_full_destination_keeps_an_older_backup_if_the_newest_one_cannot_be_restored() {
    let (mut world, daily) = (start(|_| {}), Command::to("s3://vault"));
    let mut names = Vec::new();
    for value in 0..3 {
        produce(&mut world, value..value + 1);
        names.push(daily.run(&mut world).unwrap().backup.name);
        world.skip(DAY);
    }
    for folder in ["checkpoints", "spares/checkpoints"] {
        corrupt(&daily.backups.objects, &format!("{folder}/{}", names[2]));
    }
    let error = Command { quota_bytes: Some(0), ..daily.keeping(HOUR) }.run(&mut world).unwrap_err();
    assert!(error.message.ends_with("to make room: 1"), "{error}");
    assert_has(&mut daily.backups.restore(&mut world, &names[1], 1), 0..2);
}

#[test]
fn a_backup_that_version_0_6_has_expired_does_not_return_from_its_spares() {
    let (mut world, command) = (start(|_| {}), Command::to("s3://vault"));
    let name = command.run(&mut world).unwrap().backup.name;
    for folder in ["backups", "checkpoints", "contents"] {
        remove(&command.backups.objects, &format!("{folder}/{name}"));
    }
    command.run(&mut world).unwrap();
    assert_eq!(keys(&command.backups.objects, "spares").len(), 3);
}

#[test]
fn a_forgotten_destination_raises_no_alert_while_it_still_has_backups() {
    let (mut world, old) = (start(|_| {}), Command::to("s3://simulated"));
    old.run(&mut world).unwrap();
    let (now, stores) = (world.now, [world.objects.clone(), old.backups.objects.clone()]);
    let forgotten = world.run(async move |client| {
        let [store, destination] = stores.map(|objects| location(&client, now, objects));
        forget(&store, &destination.url, Some(&destination)).await
    });
    assert!(forgotten.unwrap_err().message.contains("still has backups"));
    world.skip(3 * DAY);
    assert_eq!((reported(&mut world), world.image().backups.kept.len()), (vec![], 1));
}

#[test]
fn a_restored_cluster_keeps_expired_records_offsets_and_deleted_topics_for_a_day() {
    let (mut world, backups) = (start(|_| {}), Backups::default());
    world.run(async |mut client| {
        for topic in ["short", "dropped"] {
            client.create_topic(topic, 1, &[("retention.ms", "86400000")]).await;
            client.produce(topic, 0, BatchBuilder::new(0), 7).await;
        }
        client.commit_offset("reader", 1).await;
    });
    deleted_topics::delete(&mut world, "dropped");
    backups.take(&mut world).unwrap();
    world.stop(1);
    world.now += 8 * DAY;
    let mut restored = World::new(2);
    let report = backups.restore_into(&mut world, "", restored.objects.clone()).unwrap();
    restored.config = world.config.clone();
    restored.config.groups.offsets_retention_check_ms = 1_000;
    (restored.now, restored.tick) = (world.now + 3 * DAY, world.tick);
    restored.start_all(1..=1);
    for (later, is_kept) in [(23 * HOUR, true), (2 * HOUR, false)] {
        restored.run_for(ms(10_000));
        restored.skip(later);
        restored.run_for(ms(10_000));
        let image = restored.image();
        let has_record = image.topic("short").unwrap().partitions[0].log_start == 0;
        let has_offset = restored.run(async |mut client| client.committed_offset("reader").await) == 1;
        assert_eq!([has_record, has_offset, image.trash.iter().count() == 1], [is_kept; 3]);
    }
    let expiring = &serde_json::to_value(report).unwrap()["expiring"];
    assert_eq!(*expiring, serde_json::json!({ "topics": ["short"], "deleted_topics": ["dropped"] }));
}

/// A cluster whose only backup has the records 0 to 2, and expires with the next one.
fn with_expiring_backup() -> (World, Command, String) {
    let (mut world, hourly) = (start(|_| {}), Command::to("s3://simulated").keeping(HOUR));
    write(&mut world, 0..3, &[]);
    let name = hourly.run(&mut world).unwrap().backup.name;
    world.skip(2 * HOUR);
    (world, hourly, name)
}

fn pins(store: &InMemory) -> usize {
    keys(store, "").iter().filter(|key| key.starts_with("reading-")).count()
}

/// The destination as a reader sees it, who needs longer than the schedule.
fn distant(destination: Location, is_writable: bool) -> Location {
    let faults = Faults { round_trip: ms(2_000), quota_bytes: (!is_writable).then_some(0), ..Faults::NONE };
    Location { store: FaultyStore::new(destination.store, destination.env.clone(), faults), ..destination }
}

#[test]
fn a_backup_does_not_expire_at_any_moment_of_its_restore() {
    for (is_writable, delay_s) in [true, false].into_iter().flat_map(|it| [2, 6, 10].map(|s| (it, s))) {
        let (mut world, hourly, name) = with_expiring_backup();
        let (now, mut restored) = (world.now, World::new(2));
        let stores = [world.objects.clone(), hourly.backups.objects.clone(), restored.objects.clone()];
        let (report, created) = world.run(async move |client| {
            let [store, destination, target] = stores.map(|objects| location(&client, now, objects));
            let backup = find_backup(&destination, &name).await.unwrap();
            let from = distant(destination.clone(), is_writable);
            let schedule = async {
                store.env.sleep(Duration::from_secs(delay_s)).await;
                create_keeping(&store, &destination, None).await
            };
            futures::join!(restore(&from, backup, &target, Some(&store), watch::Sender::default()), schedule)
        });
        assert_eq!((report.unwrap().damaged, created.unwrap().expired), (vec![], 0), "after {delay_s} s");
        restored.config = world.config.clone();
        restored.tick = world.tick;
        restored.start_all(1..=1);
        assert_has(&mut restored, 0..3);
        assert_eq!(hourly.run(&mut world).unwrap().expired, 1, "the finished restore has left no pin");
    }
}

#[test]
fn a_backup_that_is_pinned_while_its_summary_is_deleted_returns() {
    let (mut world, hourly, name) = with_expiring_backup();
    let (now, stores) = (world.now, [world.objects.clone(), hourly.backups.objects.clone()]);
    let summary = format!("backups/{name}");
    let created = world.run(async move |client| {
        let [store, destination] = stores.clone().map(|objects| location(&client, now, objects));
        let reader = async {
            while keys(&stores[1], "backups").contains(&summary) {
                store.env.sleep(ms(1)).await;
            }
            put(&stores[1], &format!("reading-{0}-0-{0}-reader", i64::MAX), "");
        };
        futures::join!(create_keeping(&store, &destination, None), reader).0
    });
    assert_eq!(created.unwrap().expired, 0);
    assert_has(&mut hourly.backups.restore(&mut world, &name, 1), 0..3);
}

#[test]
fn a_failed_restore_keeps_its_backup_until_it_is_repeated_or_a_day_has_passed() {
    for is_repeated in [true, false] {
        let (mut world, hourly, name) = with_expiring_backup();
        let (now, objects, wanted) = (world.now, hourly.backups.objects.clone(), name.clone());
        let failed = world.run(async move |client| {
            let from = location(&client, now, objects);
            let full = distant(location(&client, now, Arc::new(InMemory::new())), false);
            let backup = find_backup(&from, &wanted).await.unwrap();
            restore(&from, backup, &full, None, watch::Sender::default()).await
        });
        failed.unwrap_err();
        world.skip(23 * HOUR);
        assert_eq!(hourly.run(&mut world).unwrap().expired, 0);
        Command { quota_bytes: Some(0), ..hourly.clone() }.run(&mut world).unwrap_err();
        if is_repeated {
            assert_has(&mut hourly.backups.restore(&mut world, &name, 1), 0..3);
        } else {
            world.skip(2 * HOUR);
        }
        assert!(!hourly.run(&mut world).unwrap().kept.contains(&name));
        assert_eq!(pins(&hourly.backups.objects), 0);
    }
}

#[test]
fn a_backup_does_not_expire_during_a_repair_or_its_first_verification() {
    for (repairs, expired) in [(true, [0, 0]), (false, [0, 1])] {
        let (mut world, hourly, _) = with_expiring_backup();
        for expired in expired {
            if repairs {
                let image = world.image();
                let stored = image.segments(image.topic("events").unwrap().id, 0).unwrap();
                damage::delete(&world, stored.ranges()[0].object);
            }
            let (now, stores) = (world.now, [world.objects.clone(), hourly.backups.objects.clone()]);
            let created = world.run(async move |client| {
                let [store, destination] = stores.map(|objects| location(&client, now, objects));
                let from = [distant(destination.clone(), true)];
                let reader = async {
                    if repairs {
                        let options = Options { checksums: false, grace: 100 * 365 * DAY };
                        assert_eq!(audit::repair(&store, &from, options).await.unwrap().damaged_objects, 0);
                    } else {
                        assert!(verify(&from[0], None, true).await.unwrap().is_clean());
                    }
                };
                let schedule = async {
                    store.env.sleep(ms(if repairs { 1_100 } else { 8_000 })).await;
                    create_keeping(&store, &destination, None).await
                };
                futures::join!(reader, schedule).1
            });
            assert_eq!(created.unwrap().expired, expired, "repairs: {repairs}");
            assert_eq!(pins(&hourly.backups.objects), 0);
        }
    }
}
