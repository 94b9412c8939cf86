//! Takes backups of a simulated cluster, restores each one, and compares it with what the clients have seen.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_env::{Env, Problem};
use towpath_shared_log::fault::FaultyStore;

use super::client::{Client, To};
use super::workloads::{History, PARTITIONS, SUBJECTS};
use super::world::{HEALTHY, World, ms};
use crate::audit::{Options, audit, repair_restored};
use crate::backup::{self, BackupOptions, Created, Location, Restored};
use crate::partition::tests::NOW_MS;

const KEEP: Duration = Duration::from_secs(60);

/// What had been acknowledged when a backup began.
type Floors = HashMap<To, i64>;

/// One destination.
#[derive(Clone, Default)]
pub struct Backups {
    pub objects: Arc<InMemory>,
    taken: Arc<Mutex<Vec<(String, Floors)>>>,
}

/// A store as a command sees it. Call this on the clients' runtime.
pub fn location(client: &Client, now: Duration, objects: Arc<dyn ObjectStore>) -> Location {
    let env = Env::seeded(client.network.below(u64::MAX), NOW_MS + now.as_millis() as i64);
    Location {
        url: "s3://simulated".to_owned(),
        role: towpath_shared_log::StoreRole::Main,
        store: FaultyStore::new(objects, env.clone(), HEALTHY),
        env,
    }
}

pub async fn create(store: &Location, destination: &Location) -> Result<Created, Problem> {
    create_keeping(store, destination, Some(KEEP)).await
}

pub async fn create_keeping(
    store: &Location,
    destination: &Location,
    keep: Option<Duration>,
) -> Result<Created, Problem> {
    let name = store.env.now_ms().to_string();
    backup::create(
        store,
        destination,
        BackupOptions { name, keep, shares_disk: false, progress: watch::Sender::default() },
    )
    .await
}

impl Backups {
    pub fn take(&self, world: &mut World) -> Result<Created, Problem> {
        let (now, store, destination) = (world.now, world.objects.clone(), self.objects.clone());
        world.run(async move |client| {
            create(&location(&client, now, store), &location(&client, now, destination)).await
        })
    }

    pub fn restore_into(
        &self,
        world: &mut World,
        name: &str,
        store: Arc<dyn ObjectStore>,
    ) -> Result<Restored, Problem> {
        let (now, name) = (world.now, name.to_owned());
        let stores = [self.objects.clone(), world.objects.clone(), store];
        world.run(async move |client| {
            let [from, original, store] = stores.map(|objects| location(&client, now, objects));
            let found = backup::find_backup(&from, &name).await?;
            let mut restored =
                backup::restore(&from, found, &store, Some(&original), watch::Sender::default()).await?;
            repair_restored(&store, &[from], &mut restored).await?;
            Ok(restored)
        })
    }

    /// Starts brokers on the newest backup whose name begins with `name`. One broker runs without a cluster.
    pub fn restore(&self, world: &mut World, name: &str, brokers: i32) -> World {
        self.restore_as(world, name, 7..7 + brokers)
    }

    pub fn restore_as(&self, world: &mut World, name: &str, nodes: Range<i32>) -> World {
        let mut restored = World::new(world.network.below(u64::MAX));
        assert_eq!(self.restore_into(world, name, restored.objects.clone()).unwrap().damaged, [""; 0]);
        let objects = restored.objects.clone();
        let options = Options { checksums: true, grace: ms(600_000) };
        assert_eq!(
            world.run(async move |_| audit(objects, Env::seeded(0, 0), options).await).unwrap().findings,
            []
        );
        restored.now = world.now;
        restored.tick = world.tick;
        restored.config.cluster.take_if(|_| nodes.len() == 1);
        restored.start_all(nodes);
        restored
    }

    /// Also runs a group that commits what was written to `events-0`.
    pub fn keep_taking(&self, world: &World, history: &History) {
        let consumed = history.clone();
        world.spawn(async move |mut client| {
            while consumed.continues(&client, 200).await {
                client
                    .commit_offset("reader", consumed.acknowledged(To::Leader("events", 0)).unwrap_or(0))
                    .await;
            }
        });
        let (this, history) = (self.clone(), history.clone());
        let (now, store) = (world.now, world.objects.clone());
        world.spawn(async move |client| {
            let [store, destination] = [store, this.objects].map(|objects| location(&client, now, objects));
            while history.continues(&client, 1_000).await {
                let floors = SUBJECTS.map(|subject| (subject, history.acknowledged(subject).unwrap_or(-1)));
                let created = create(&store, &destination).await.unwrap();
                let mut taken = this.taken.lock();
                taken.push((created.backup.name, floors.into()));
                taken.retain(|(name, _)| created.kept.contains(name));
            }
        });
    }

    /// Returns the number of backups.
    pub fn check_all(&self, world: &mut World, history: &History) -> usize {
        let taken = self.taken.lock().clone();
        for (name, floors) in taken.iter().cloned() {
            let brokers = 1 + world.network.below(3) as i32;
            self.restore(world, &name, brokers).run(|client| check(client, history.clone(), floors));
        }
        taken.len()
    }
}

async fn check(mut client: Client, history: History, floors: Floors) {
    for (topic, index) in (0..PARTITIONS).map(|index| ("events", index)).chain([("mirrored", 0)]) {
        let records = client.read_all(topic, index).await;
        let end = records.len() as i64;
        assert_eq!(records, Vec::from_iter(0..end), "{topic}-{index} in a backup");
        assert!(end >= floors[&To::Leader(topic, index)], "a backup lacks records of {topic}-{index}");
        if (topic, index) == ("events", 0) {
            assert!(
                client.committed_offset("reader").await <= end,
                "a backup has an offset without its records"
            );
        }
    }
    assert!(
        client.committed_offset("plain").await >= floors[&To::Group("plain")],
        "a backup lacks an offset"
    );
    for id in ["v1", "v2"] {
        let last = client.committed_offset(id).await;
        assert!(last >= floors[&To::Group(id)], "a backup lacks a transaction of {id}");
        let mut expected = history.committed.lock()[id].clone();
        expected.retain(|number| *number <= last);
        for index in 0..2 {
            assert_eq!(
                client.read_all(id, index).await,
                expected,
                "a backup has a torn transaction in {id}-{index}"
            );
        }
    }
}
