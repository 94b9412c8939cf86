//! The actions from which `faults` builds its schedules. Whenever time passes, the nemesis probes the brokers
//! and checks the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;

use super::client::To;
use super::store_client::Hold;
use super::workloads::{self, History, PARTITIONS, Step};
use super::world::{HEALTHY, World, ms};
use crate::broker::tests::distant::NEAR;
use crate::metadata::entry::{BrokerStateChanged, Entry, StateChange};
use crate::metadata::{Image, MemberState};
use crate::state::BrokerState;

const RECOVERY_MAX_MS: u64 = 120_000;

pub struct Nemesis<'a> {
    pub world: &'a mut World,
    pub history: History,
    pub brokers: i32,
    /// A broker that may have stale data. It is probed for each write as soon as that write is acknowledged.
    pub suspect: Option<i32>,
    /// The newest one that any broker has had.
    pub image: Arc<Image>,
}

impl Nemesis<'_> {
    pub fn new(world: &mut World, history: History, brokers: i32) -> Nemesis<'_> {
        Nemesis { image: world.image(), world, history, brokers, suspect: None }
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.world.network.below(bound)
    }

    pub fn other_than(&self, node_id: i32) -> i32 {
        (node_id + self.below(self.brokers as u64 - 1) as i32) % self.brokers + 1
    }

    pub fn any_partition(&self) -> i32 {
        self.below(PARTITIONS as u64) as i32
    }

    pub fn owner(&self, topic: &str, index: i32) -> i32 {
        self.image.placement((self.image.topic(topic).unwrap().id, index)).unwrap().owner
    }

    pub fn coordinator(&mut self, of: To) -> i32 {
        self.world
            .run(async move |mut client| client.route(of).await)
            .filter(|node_id| *node_id > 0)
            .unwrap_or(1)
    }

    fn step(&mut self) {
        let subjects = workloads::SUBJECTS;
        let before = subjects.map(|subject| self.history.acknowledged(subject));
        self.world.run_for(self.world.tick);
        for (subject, before) in subjects.into_iter().zip(before) {
            let suspect = self.suspect.filter(|_| self.history.acknowledged(subject) > before);
            if let Some(node_id) =
                suspect.or_else(|| (self.below(40) == 0).then(|| self.world.network.any_broker()))
            {
                self.probe(node_id, subject);
            }
        }
        let images: Vec<_> =
            self.world.network.hosts.lock().values().map(|(_, broker)| broker.metadata.image()).collect();
        for image in images {
            if image.version > self.image.version {
                check_down_brokers(&self.image, &image);
                self.image = image;
            }
        }
    }

    pub fn probe(&self, node_id: i32, subject: To) {
        self.world.spawn(|client| workloads::probe(client, self.history.clone(), node_id, subject));
    }

    /// Returns whether `condition` came true in time.
    pub fn within(&mut self, limit_ms: u64, mut condition: impl FnMut(&mut Self) -> bool) -> bool {
        let deadline = self.world.now + ms(limit_ms);
        while !condition(self) {
            if self.world.now >= deadline {
                return false;
            }
            self.step();
        }
        true
    }

    pub fn wait(&mut self, duration_ms: u64) {
        self.within(duration_ms, |_| false);
    }

    pub fn await_write(&mut self, subject: To) {
        let before = self.history.acknowledged(subject);
        let has_written = self.within(10_000, |this| this.history.acknowledged(subject) > before);
        assert!(has_written, "{subject:?} makes no progress, although no fault is active");
    }

    /// Stops a transactional producer before `step`, until [`History::resume`].
    pub fn stop_before(&mut self, step: Step) {
        self.history.stop_before(step);
        self.within(10_000, |this| this.history.has_stopped());
    }

    pub fn hold(&self, node_id: i32, holds: &[Hold]) {
        tracing::info!(now = ?self.world.now, node_id, ?holds, "fault");
        self.world.network.held.lock().extend(holds.iter().map(|hold| (node_id, *hold)));
    }

    /// Starts work that the broker could have started by itself at any time.
    fn on<F: Future<Output = ()> + Send + 'static>(
        &self,
        node_id: i32,
        work: impl FnOnce(Arc<BrokerState>) -> F,
    ) {
        let Some((runtime, broker)) = self.world.network.hosts.lock().get(&node_id).cloned() else { return };
        let _runtime = runtime.enter();
        broker.cluster.clone().unwrap().spawn("the nemesis", work(broker));
    }

    pub fn read_log(&self, node_id: i32) {
        self.on(node_id, async |broker| drop(broker.metadata.refresh().await));
    }

    pub fn upload(&self, node_id: i32) {
        self.on(node_id, async |broker| broker.partitions.maintenance.uploader().upload_once().await);
    }

    /// A wrong suspicion.
    pub fn declare_down(&mut self, node_id: i32, taker: i32) {
        let (broker, change) = (
            self.image.incarnation(node_id),
            StateChange::Down { taker: self.image.incarnation(taker), challenge: None },
        );
        let down = Entry::BrokerStateChanged(BrokerStateChanged { broker, change });
        self.on(taker, async move |taker| drop(taker.metadata.propose(down).await));
        self.within(1_000, |this| !this.image.is_live(broker));
    }

    /// Returns once the partition is frozen.
    pub fn begin_transfer(&mut self, topic: &str, index: i32, to: i32) {
        let (id, from) = ((self.image.topic(topic).unwrap().id, index), self.owner(topic, index));
        self.on(from, async move |broker| {
            let (cluster, owners) = (broker.cluster.clone().unwrap(), BTreeMap::from([(id, to)]));
            crate::cluster::transfer(&broker, &cluster, owners, "a test".to_owned()).await;
        });
        self.within(1_000, |this| {
            let open = this
                .world
                .network
                .hosts
                .lock()
                .get(&from)
                .map(|(_, broker)| broker.partitions.registry.all());
            open.is_some_and(|open| {
                open.iter().any(|partition| partition.id() == id && partition.state.lock().is_frozen)
            })
        });
    }

    /// Returns whether the partition has moved.
    pub fn transfer(&mut self, topic: &str, index: i32, to: i32) -> bool {
        self.begin_transfer(topic, index, to);
        let has_moved = self.within(1_000, |this| this.owner(topic, index) == to);
        self.wait(100);
        has_moved
    }

    pub fn heal(&mut self) {
        tracing::info!(now = ?self.world.now, "healed");
        let network = &self.world.network;
        network.cut.lock().clear();
        network.held.lock().clear();
        network.refused.lock().clear();
        network.unmounted.lock().clear();
        network.is_unreliable.store(false, Ordering::Relaxed);
        for process in self.world.processes.values() {
            process.store.set_faults(HEALTHY);
            process.wal_store.set_faults(NEAR);
        }
        self.history.resume();
    }

    /// Starts each stopped broker up to `last` with a probability of `1 / one_in`.
    pub fn restart(&mut self, last: i32, one_in: u64) {
        for node_id in 1..=last {
            if !self.world.processes.contains_key(&node_id) && self.below(one_in) == 0 {
                self.world.start(node_id);
            }
        }
    }

    /// Ends all faults, and waits for all brokers. A killed broker may return before or after its takeover.
    pub fn recover(&mut self) {
        self.heal();
        let (mut complete_since, stable_for) = (self.world.now, ms(300 + self.below(200)));
        let has_recovered = self.within(RECOVERY_MAX_MS, |this| {
            this.restart(this.brokers, 30);
            let hosts = this.world.network.hosts.lock();
            let members = hosts.values().map(|(_, broker)| broker.cluster.as_ref().unwrap().me);
            let up = members.filter(|me| this.image.is_live(*me) && this.image.is_up(me.node_id)).count();
            if up < this.brokers as usize {
                complete_since = this.world.now;
            }
            this.world.now >= complete_since + stable_for
        });
        assert!(has_recovered, "a broker has not returned; last exit: {:?}", self.world.exits.last());
        self.suspect = None;
    }

    /// Ends all faults, and lets the workloads check what they have written.
    pub fn finish(mut self) {
        self.heal();
        self.history.stop.cancel();
        let deadline = self.world.now + ms(RECOVERY_MAX_MS);
        while self.world.client_tasks.ended().now_or_never().is_none()
            || self.world.network.hosts.lock().is_empty()
        {
            assert!(
                self.world.now < deadline,
                "the clients cannot finish; last exit: {:?}",
                self.world.exits.last()
            );
            // One broker must be enough.
            self.restart(1, 1);
            self.world.run_for(ms(100));
        }
    }
}

/// A takeover works from the image in which the broker was declared down, so that broker's partitions and WAL
/// boundary must not change.
fn check_down_brokers(before: &Image, after: &Image) {
    let is_down =
        |image: &Image, node_id| matches!(image.member(node_id).unwrap().state, MemberState::Down { .. });
    for (node_id, _) in before.members() {
        if is_down(before, node_id)
            && is_down(after, node_id)
            && before.incarnation(node_id) == after.incarnation(node_id)
        {
            let state = |image: &Image| {
                let owned: Vec<_> =
                    image.owned_by(node_id).filter(|id| before.placement(*id).is_some()).collect();
                (owned, image.wal(node_id).map(|wal| wal.trimmed_to))
            };
            assert_eq!(state(before), state(after), "broker {node_id} has changed during its takeover");
        }
    }
}
