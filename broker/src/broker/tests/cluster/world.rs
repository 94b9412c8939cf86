//! Runs each broker on a runtime of its own, and advances their paused clocks in turns. A kill drops a
//! runtime, and a pause skips it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use object_store::memory::InMemory;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use towpath_env::{Env, Problem};
use towpath_shared_log::fault::{Faults, FaultyStore};
use towpath_wire::private::StoreStatus;

use super::client::Client;
use super::network::{Network, Peers, extend_trace};
use super::store_client::StoreClient;
use crate::api::private::describe_brokers;
use crate::background::Background;
use crate::broker::tests::distant::{NEAR, ROUND_TRIP, opening};
use crate::broker::{OpenStore, process};
use crate::client::{ClientContext, Endpoint};
use crate::cluster::Transport;
use crate::metadata::Image;
use crate::partition::tests::NOW_MS;
use crate::state::BrokerState;
use crate::storage::WalError;
use crate::{BrokerConfig, Failed};

pub const HEALTHY: Faults = Faults { round_trip: ROUND_TRIP, ..Faults::NONE };
/// In simulated time.
const DEADLINE: Duration = Duration::from_secs(180);

pub struct World {
    pub network: Arc<Network>,
    pub objects: Arc<InMemory>,
    /// What the brokers that start from now on find at the URL of any WAL store.
    pub wal_objects: Arc<InMemory>,
    /// For the brokers that start from now on.
    pub config: BrokerConfig,
    pub now: Duration,
    /// Also the time that a message takes.
    pub tick: Duration,
    pub processes: BTreeMap<i32, Process>,
    /// How each process has ended by itself: `Ok(None)` is a clean stop.
    pub exits: Vec<(i32, Exit)>,
    clients: Runtime,
    pub client_tasks: Background,
}

type Exit = Result<Option<Failed>, Problem>;

pub struct Process {
    pub store: Arc<FaultyStore>,
    pub wal_store: Arc<FaultyStore>,
    pub terminate: CancellationToken,
    pub paused_until: Duration,
    runtime: Runtime,
    /// The time up to which the process has run.
    clock: Duration,
    main: JoinHandle<Exit>,
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

pub fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut config = BrokerConfig {
            store: Some("s3://simulated".to_owned()),
            cluster: Some(Default::default()),
            ..BrokerConfig::default()
        };
        (config.groups.offsets_partitions, config.transactions.state_partitions) = (3, 3);
        World {
            network: Network::new(seed),
            objects: Arc::default(),
            wal_objects: Arc::default(),
            config,
            now: Duration::ZERO,
            tick: ms(5),
            processes: BTreeMap::new(),
            exits: Vec::new(),
            clients: runtime(),
            client_tasks: Background::new(),
        }
    }

    /// A cluster of brokers 1 to `count`, with the topic `events`.
    pub fn with_brokers(count: i32, partitions: i32) -> World {
        let mut world = World::new(1);
        world.start_all(1..=count);
        world.run_for(ms(1_000));
        world.run(async move |mut client| client.create_topic("events", partitions, &[]).await);
        world
    }

    pub fn start_all(&mut self, nodes: impl Iterator<Item = i32> + Clone) {
        nodes.clone().for_each(|node_id| self.start(node_id));
        self.until("the brokers serve", |world| {
            nodes.clone().all(|node_id| world.network.hosts.lock().contains_key(&node_id))
        });
    }

    pub fn start(&mut self, node_id: i32) {
        self.start_at(node_id, node_id);
    }

    /// The network and the other methods know the broker as `host`.
    pub fn start_at(&mut self, host: i32, node_id: i32) {
        let (runtime, terminate) = (runtime(), CancellationToken::new());
        let (seed, wall_ms) = (self.network.below(u64::MAX), NOW_MS + self.now.as_millis() as i64);
        let env = runtime.block_on(async { Env::seeded(seed, wall_ms) });
        let store = FaultyStore::new(self.objects.clone(), env.clone(), HEALTHY);
        let wal_store = FaultyStore::new(self.wal_objects.clone(), env.clone(), NEAR);
        let config = BrokerConfig { node_id, ..self.config.clone() };
        let main = runtime.spawn(
            main(
                host,
                config,
                store.clone(),
                wal_store.clone(),
                self.network.clone(),
                env,
                terminate.clone(),
            )
            .boxed(),
        );
        self.processes.insert(
            host,
            Process {
                store,
                wal_store,
                terminate,
                paused_until: Duration::ZERO,
                runtime,
                clock: self.now,
                main,
            },
        );
    }

    pub fn kill(&mut self, node_id: i32) {
        if let Some(process) = self.processes.remove(&node_id) {
            let _clock = process.runtime.enter();
            self.network.hosts.lock().remove(&node_id);
        }
    }

    pub fn pause(&mut self, node_id: i32, duration: Duration) {
        self.processes.entry(node_id).and_modify(|process| process.paused_until = self.now + duration);
    }

    /// SIGTERM, and waits for the exit.
    pub fn stop(&mut self, node_id: i32) {
        self.processes[&node_id].terminate.cancel();
        self.until("the broker stops", |world| !world.processes.contains_key(&node_id));
    }

    pub fn isolate(&self, node_id: i32) {
        self.network
            .cut
            .lock()
            .extend(self.processes.keys().flat_map(|other| [(node_id, *other), (*other, node_id)]));
    }

    pub fn step(&mut self) {
        let (now, tick, known_exits) = (self.now, self.tick, self.exits.len());
        for (node_id, process) in self.processes.iter_mut().filter(|(_, process)| process.paused_until <= now)
        {
            let _span = tracing::error_span!("broker", node_id, ?now).entered();
            process.runtime.block_on(async {
                if process.clock < now {
                    tokio::time::advance(now - process.clock).await;
                }
                tokio::time::sleep(tick).await;
            });
            process.clock = now + tick;
            if process.main.is_finished() {
                let exit = process.runtime.block_on(&mut process.main).unwrap();
                tracing::info!(?exit, "exited");
                self.exits.push((*node_id, exit));
            }
        }
        for at in known_exits..self.exits.len() {
            self.kill(self.exits[at].0);
        }
        self.clients.block_on(async { tokio::time::sleep(tick).await });
        extend_trace(&self.network.trace, b"tick");
        self.now += tick;
    }

    pub fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.step();
        }
        self.check_clients();
    }

    /// Returns how long it took.
    pub fn until(&mut self, what: &str, condition: impl Fn(&World) -> bool) -> Duration {
        let began = self.now;
        while !condition(self) {
            assert!(self.now < began + DEADLINE, "timed out waiting until {what}; exits: {:?}", self.exits);
            self.run_for(self.tick);
        }
        self.now - began
    }

    fn check_clients(&self) {
        if let Some(panicked) = self.client_tasks.panicked().now_or_never() {
            panic!("at {:?}: {}", self.now, panicked.why);
        }
    }

    /// Starts a client in the background. Its panic fails the test.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(&self, client: impl FnOnce(Client) -> F) {
        let _runtime = self.clients.enter();
        self.client_tasks.spawn("a client", client(Client::new(self.network.clone())).boxed());
    }

    /// Runs a client to its end.
    pub fn run<F: Future<Output: Send> + Send + 'static>(
        &mut self,
        client: impl FnOnce(Client) -> F,
    ) -> F::Output {
        let task = self.clients.spawn(client(Client::new(self.network.clone())).boxed());
        self.until("a client has finished", |_| task.is_finished());
        self.clients.block_on(task).unwrap()
    }

    pub fn broker(&self, node_id: i32) -> Arc<BrokerState> {
        self.network.hosts.lock()[&node_id].1.clone()
    }

    /// The newest image that any broker has.
    pub fn image(&self) -> Arc<Image> {
        self.network
            .hosts
            .lock()
            .values()
            .map(|(_, broker)| broker.metadata.image())
            .max_by_key(|image| image.version)
            .unwrap()
    }

    /// What `towpath broker status` learns about the store.
    pub fn store_status(&mut self, node_id: i32) -> StoreStatus {
        let (runtime, broker) = self.network.hosts.lock()[&node_id].clone();
        let described = runtime.spawn(async move {
            let client = ClientContext::new(0, ([127, 0, 0, 1], 1).into(), CancellationToken::new());
            describe_brokers::handle(&broker, &client).await
        });
        self.run(|_| described).unwrap().status.unwrap().store.unwrap()
    }

    /// Stops the single broker, and starts it again this much later.
    pub fn skip(&mut self, time: Duration) {
        self.stop(1);
        self.now += time;
        self.start_all(1..=1);
    }

    pub fn owner(&self, topic: &str, index: i32) -> i32 {
        let image = self.image();
        image.placement((image.topic(topic).unwrap().id, index)).unwrap().owner
    }

    /// Reassigns a partition to the broker after its owner, among brokers 1 to 3.
    pub fn move_partition(&mut self, topic: &'static str, index: i32) {
        let to = self.owner(topic, index) % 3 + 1;
        self.run(async move |mut client| client.pin(topic, index, Some(to)).await);
        self.until("the partition has moved", |world| world.owner(topic, index) == to);
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for node_id in self.processes.keys().copied().collect::<Vec<_>>() {
            self.kill(node_id);
        }
    }
}

async fn main(
    host: i32,
    config: BrokerConfig,
    store: Arc<FaultyStore>,
    wal_store: Arc<FaultyStore>,
    network: Arc<Network>,
    env: Env,
    terminate: CancellationToken,
) -> Exit {
    let endpoints = vec![Arc::new(Endpoint::plaintext(([127, 0, 0, 1], host as u16).into()))];
    let peers: Arc<dyn Transport> = Arc::new(Peers { network: network.clone(), from: host });
    let wal_store: Arc<dyn object_store::ObjectStore> =
        Arc::new(StoreClient::new(wal_store, network.clone(), host));
    let (wal_client, open_wal) = (config.wal_store.is_some().then(|| wal_store.clone()), opening(wal_store));
    let (peers, store) = (
        config.cluster.is_some().then_some(peers),
        OpenStore {
            url: String::new(),
            client: Arc::new(StoreClient::new(store, network.clone(), host)),
            wal_client,
            open_wal,
            start: crate::broker::Start::OfProcess,
        },
    );
    let started = process::Process::new(config, store, peers, env, endpoints).start().boxed();
    let mut broker = started.await.map_err(|failed| failed.problem())?;
    let failed = loop {
        network.hosts.lock().insert(host, (Handle::current(), broker.shared.clone()));
        let failed = terminate.run_until_cancelled(broker.failed()).await;
        if !failed.as_ref().is_some_and(Failed::is_recoverable) {
            break failed;
        }
        network.hosts.lock().remove(&host);
        let Some(rejoined) = broker.rejoin(terminate.clone()).await else { return Ok(None) };
        broker = rejoined.map_err(|failed| failed.problem())?;
    };
    assert!(!matches!(failed, Some(Failed::Panicked(_) | Failed::Wal(WalError::Failed(_)))), "{failed:?}");
    broker.stop().await;
    Ok(failed)
}
