//! A broker from its start to its stop: opens the store, the metadata, the partitions and the groups, and
//! serves clients.
//!
//! The only module that knows all others. Tests, the demo and the CLI embed a [`Broker`].

mod advertised;
mod data_directory;
mod disk_wal;
mod initial_defaults;
mod outage;
mod process;
mod sockets;
mod store_watch;
mod wal_fallback;
mod wal_store;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use object_store::ObjectStore;
use prometheus::Registry;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use towpath_env::{Env, Problem};
use towpath_shared_log::{CheckedStore, LogOptions};
use towpath_wire::client::{Mechanism, Protocol};

use self::process::Process;
use self::wal_fallback::Start;
use crate::api::records::fetch::session::FetchSessions;
use crate::api::records::produce::lingering::await_kafkajs_producers;
use crate::api::{Dispatch, cost};
use crate::authorizer::Authorizer;
use crate::background::{Background, Panicked};
use crate::client::Endpoint;
use crate::cluster::{self, Cluster, Membership, Transport};
use crate::config::{BrokerConfig, address};
use crate::forward::Forwarding;
use crate::group::Groups;
use crate::handover::Handover;
use crate::metadata::entry::BrokerRegistered;
use crate::metadata::{Entry, Metadata, ReachedVersion, log_options};
use crate::metrics::ServerMetrics;
use crate::partition::{Partitions, WalLocation};
use crate::progress::with_progress;
use crate::quota::Quotas;
use crate::security::Users;
use crate::security::oauth::AccessTokens;
use crate::server::{FailedLogins, Listener, ListenerContext, ProduceWindow, Shares};
use crate::state::BrokerState;
use crate::storage::{ObjectMetrics, OpenWalStore, Registration, Stores, WalError, open_by_url};
use crate::topic_use::TopicUses;
use crate::transaction::{Links, Transactions};
use crate::zones::Zones;

/// A running broker.
pub struct Broker {
    pub(crate) shared: Arc<BrokerState>,
    process: Process,
    connections: TaskTracker,
    listener: Background,
}

/// Why a running broker can't go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failed {
    /// Its WAL has failed for good.
    #[error(transparent)]
    Wal(WalError),
    /// The other brokers of its cluster took over its partitions. [`Broker::run_until`] then joins again.
    #[error("{}", self.problem())]
    DeclaredDown,
    /// Its WAL is in the main store, and the configured WAL store works again. [`Broker::run_until`] then returns to it.
    #[error("{}", self.problem())]
    WalStoreReturned,
    /// It cannot start, or cannot join its cluster again.
    #[error(transparent)]
    Start(Problem),
    /// A store has lost a guarantee without which records would be lost.
    #[error(transparent)]
    Store(Problem),
    /// One of its background tasks panicked.
    #[error(transparent)]
    Panicked(Panicked),
}

impl Failed {
    /// Whether another broker has taken over. A restart of this one would take over from that one again.
    pub fn is_taken_over(&self) -> bool {
        matches!(self, Failed::Wal(WalError::Fenced(_)))
    }

    fn is_recoverable(&self) -> bool {
        matches!(
            self,
            Failed::DeclaredDown | Failed::WalStoreReturned | Failed::Wal(WalError::Unavailable { .. })
        )
    }

    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            Failed::Wal(error) => error.problem(),
            Failed::DeclaredDown => Problem::new(
                "another broker declared this broker down, and took over its partitions",
                "restart the broker; the other broker's log names the cause",
            ),
            Failed::WalStoreReturned => {
                Problem::new("the WAL store works again", "restart the broker to use that store")
            }
            Failed::Start(problem) | Failed::Store(problem) => problem.clone(),
            Failed::Panicked(panicked) => panicked.problem(),
        }
    }
}

impl Broker {
    /// Opens the store, replays what it holds, and serves. Waits for as long as the store is unavailable.
    ///
    /// Boxed here, as [`Broker::stop`] is: a crate that polls another's future compiles all of it once more.
    pub fn start(config: BrokerConfig, env: Env) -> BoxFuture<'static, Result<Broker, Problem>> {
        async move {
            let broker =
                Process::prepare(config, env).await?.start().await.map_err(|failed| failed.problem())?;
            data_directory::remember_configured_store(&broker.shared.config);
            Ok(broker)
        }
        .boxed()
    }

    fn serve(process: Process, shared: Arc<BrokerState>, sockets: Vec<TcpListener>) -> Broker {
        let endpoints = &process.endpoints;
        let connections = TaskTracker::new();
        let context = ListenerContext {
            peer_listener: shared.config.cluster.as_ref().and_then(|cluster| cluster.listener.clone()),
            limits: shared.config.limits.clone(),
            produce_window: ProduceWindow::configured(&shared.config),
            metrics: shared.metrics.clone(),
            refusals: Arc::clone(&shared.refusals),
            has_guests: endpoints.iter().any(|endpoint| endpoint.protocol != Protocol::Plaintext),
            quotas: Arc::clone(&shared.quotas),
            env: shared.env.clone(),
            stopping: shared.stopping.clone(),
            evicted: shared.cluster.as_ref().map(|cluster| cluster.evicted.clone()).unwrap_or_default(),
        };
        let handled = Arc::clone(&shared);
        let dispatch = move |client| Dispatch::new(Arc::clone(&handled), client);
        let listener = Arc::new(Listener::new(context, connections.clone(), dispatch));
        let front = Background::new();
        if let Some(simulator) = towpath_env::simulation::simulator() {
            front.spawn("the listener", Arc::clone(&listener).run_simulated(simulator, endpoints[0].clone()));
        }
        for (socket, endpoint) in sockets.into_iter().zip(endpoints.iter().cloned()) {
            front.spawn("the listener", Arc::clone(&listener).run(socket, endpoint));
        }
        let removal =
            remove_incomplete_uploads(shared.store_url.clone(), shared.env.clone(), shared.stopping.clone());
        front.spawn("the removal of incomplete uploads", removal);
        if let Some(url) = shared.config.wal_store.clone() {
            let removal = remove_incomplete_uploads(url, shared.env.clone(), shared.stopping.clone());
            front.spawn("the removal of incomplete slots", removal);
        }
        front.spawn(
            "saving the use of topics",
            Arc::clone(&shared.topic_uses).keep_saved(shared.stopping.clone()),
        );
        let backups = crate::backup::controller::serve(Arc::clone(&shared));
        front.spawn_until("the controller of backups", shared.stopping.clone(), Box::pin(backups));
        let purges = crate::trash::purge_when_due(Arc::clone(&shared));
        front.spawn_until("the purge of deleted topics", shared.stopping.clone(), Box::pin(purges));
        if !shared.config.sources.is_empty() {
            let holders = crate::group::keep_holders(Arc::clone(&shared));
            front.spawn_until("the heartbeats of holders", shared.stopping.clone(), Box::pin(holders));
        }
        let conditions = store_watch::watch_put_if_absent(Arc::clone(&shared));
        front.spawn_until("the check of put-if-absent", shared.stopping.clone(), Box::pin(conditions));
        let log = store_watch::watch_metadata_log(Arc::clone(&shared));
        front.spawn_until("the check of the metadata log", shared.stopping.clone(), Box::pin(log));
        let versions = store_watch::record_reached_versions(Arc::clone(&shared));
        front.spawn_until(
            "the record of the metadata's version",
            shared.stopping.clone(),
            Box::pin(versions),
        );
        let broker = Broker { shared, process, connections, listener: front };
        let BrokerState { config, store_url, .. } = &*broker.shared;
        tracing::info!(address = %broker.address(), node = config.node_id, store = store_url, "broker ready");
        for endpoint in broker.process.endpoints.iter().skip(1) {
            tracing::info!(address = %endpoint.address, listener = endpoint.name, "also listening");
        }
        broker
    }

    /// Where the Kafka protocol is served: the first listener.
    pub fn address(&self) -> SocketAddr {
        self.process.endpoints[0].address
    }

    /// Where the listener of this name is served.
    pub fn address_of(&self, listener: &str) -> Option<SocketAddr> {
        self.process
            .endpoints
            .iter()
            .find(|endpoint| endpoint.name == listener)
            .map(|endpoint| endpoint.address)
    }

    /// Where `/healthz`, `/readyz` and `/metrics` are served, if anywhere.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.process.http_address
    }

    /// Resolves with the reason when the broker can't go on: its WAL has failed for good, or a background
    /// task has panicked. What it acknowledged is safe, and it must be stopped and started again.
    pub fn failed(&self) -> impl Future<Output = Failed> + Send + use<> {
        let (shared, listener, pages) =
            (Arc::clone(&self.shared), self.listener.clone(), self.process.http_tasks.clone());
        async move {
            let BrokerState { partitions, groups, transactions, metadata, forwarding, .. } = &*shared;
            let cluster_tasks =
                shared.cluster.as_ref().map_or_else(Background::new, |cluster| cluster.tasks().clone());
            let violation = store_watch::first_problem(shared.store_violation.subscribe());
            let panicked = tokio::select! {
                // A violation also ends the WAL.
                biased;
                problem = violation => return Failed::Store(problem),
                error = partitions.failed() => return wal_failure(&shared, error),
                () = wal_fallback::await_return(&shared).boxed() => return Failed::WalStoreReturned,
                panicked = cluster_tasks.panicked() => panicked,
                panicked = partitions.tasks().panicked() => panicked,
                panicked = partitions.wal_tasks().panicked() => panicked,
                panicked = groups.tasks().panicked() => panicked,
                panicked = transactions.tasks().panicked() => panicked,
                panicked = metadata.tasks().panicked() => panicked,
                panicked = forwarding.tasks().panicked() => panicked,
                panicked = listener.panicked() => panicked,
                panicked = pages.panicked() => panicked,
            };
            Failed::Panicked(panicked)
        }
    }

    /// Serves until `stop` is cancelled or the broker fails, and stops the broker. A broker that is declared
    /// down joins again.
    pub fn run_until(mut self, stop: CancellationToken) -> BoxFuture<'static, Result<(), Failed>> {
        async move {
            loop {
                let failed = stop.run_until_cancelled(self.failed()).await;
                if !failed.as_ref().is_some_and(Failed::is_recoverable) {
                    self.stop().await;
                    return failed.map_or(Ok(()), Err);
                }
                if failed == Some(Failed::WalStoreReturned) {
                    tracing::info!("the WAL store works again; returning to it in the same process");
                } else {
                    tracing::warn!(
                        "this broker was declared down or has lost its store; recovering in the same process"
                    );
                }
                let Some(rejoined) = self.rejoin(stop.clone()).await else { return Ok(()) };
                self = rejoined?;
            }
        }
        .boxed()
    }

    /// Discards all state, and recovers from the store as a new process would. `None` if `stop` is cancelled
    /// first.
    fn rejoin(self, stop: CancellationToken) -> BoxFuture<'static, Option<Result<Broker, Failed>>> {
        let storage = &self.shared.partitions.shared;
        let has_lost_wal_store = storage.wal_store.is_some() && storage.wal.is_detached();
        let start = if has_lost_wal_store { Start::AfterLostWalStore } else { Start::AfterOtherCause };
        async move {
            // Never interrupted, because it may upload the only copy of records after the loss of the WAL
            // store.
            let mut process = self.close().await;
            process.store.start = start;
            // A start may be interrupted at any point: the next one continues from what is in the store.
            stop.run_until_cancelled(process.start()).await
        }
        .boxed()
    }

    /// Transfers its partitions if it is in a cluster, stops taking requests, finishes those in flight, makes
    /// everything durable, and closes.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        async move {
            self.close().await.end().await;
            tracing::info!("broker stopped");
        }
        .boxed()
    }

    async fn close(self) -> Process {
        let Broker { shared, process, connections, listener } = self;
        cluster::drain(&shared, Duration::from_millis(shared.config.limits.drain_timeout_ms)).await;
        await_kafkajs_producers(&shared).await;
        shared.stopping.cancel();
        listener.ended().await;
        connections.close();
        shut_down(&shared, Some(&connections)).await;
        process
    }
}

/// Ends the background work of a broker that accepts no more connections.
async fn shut_down(shared: &BrokerState, connections: Option<&TaskTracker>) {
    let limit = Duration::from_millis(shared.config.limits.drain_timeout_ms);
    shared.stopping.cancel();
    shared.handover.release_all();
    shared.transactions.close().await;
    // Answers parked joins now: the drain would wait for them.
    shared.groups.close().await;
    if let Some(connections) = connections
        && timeout(limit, connections.wait()).await.is_err()
    {
        tracing::info!(left = connections.len(), "closed the remaining connections after the drain timeout");
    }
    shared.partitions.seal(limit).await;
    if let Some(cluster) = &shared.cluster {
        cluster.leave().await;
    }
    let stopped = futures::future::join(
        shared.metadata.checkpoint_if_stopped(),
        store_watch::record_version_if_stopped(shared).boxed(),
    );
    let _ = timeout(limit, stopped).await;
    shared.forwarding.close();
}

/// Whether another process has replaced a fenced broker of a cluster shows when the broker tries to join
/// again.
fn wal_failure(shared: &BrokerState, error: WalError) -> Failed {
    match &shared.cluster {
        Some(cluster) if matches!(error, WalError::Fenced(_)) || cluster.evicted.is_cancelled() => {
            cluster.evicted.cancel();
            Failed::DeclaredDown
        }
        _ => Failed::Wal(error),
    }
}

/// Removes the incomplete uploads that a crash left in a store that is a folder. Those of the latest crash
/// are too young at the start, so the removal is repeated. Ends early when the broker stops: the folder may
/// be large.
async fn remove_incomplete_uploads(store_url: String, env: Env, stopping: CancellationToken) {
    let hourly = async {
        loop {
            match towpath_shared_log::remove_incomplete_uploads(&store_url, &env).await {
                Ok(0) => {}
                Ok(files) => tracing::info!(files, "removed incomplete uploads from the store"),
                Err(error) => tracing::info!(%error, "cannot list incomplete uploads; retrying in an hour"),
            }
            env.sleep(Duration::from_secs(3_600)).await;
        }
    };
    tokio::select! {
        () = hourly => {}
        () = stopping.cancelled() => {}
    }
}

/// The object store, before any request is sent to it.
#[derive(Clone)]
struct OpenStore {
    url: String,
    client: Arc<dyn ObjectStore>,
    /// Of the configured `wal_store`.
    wal_client: Option<Arc<dyn ObjectStore>>,
    open_wal: OpenWalStore,
    /// Decides whether the broker may start without its WAL store.
    start: Start,
}

impl OpenStore {
    fn clients(&self) -> Vec<Arc<dyn ObjectStore>> {
        std::iter::once(&self.client).chain(&self.wal_client).cloned().collect()
    }
}

async fn open_store(config: &BrokerConfig) -> Result<OpenStore, Problem> {
    let url = data_directory::store_url(config)?;
    wal_store::check_setting(&config.storage(), &url)?;
    let client = towpath_shared_log::open_store(&url).await.map_err(|error| error.problem())?;
    if let Err(problem) = towpath_shared_log::check_mount(&url) {
        if config.cluster.is_some() {
            return Err(problem.within("store"));
        }
        // A single broker is safe until its replacement starts on another machine.
        tracing::warn!("{problem}");
    }
    let open_wal = open_by_url();
    let wal_client = match config.storage().wal_store {
        Some(url) => open_wal(url).await.map_err(|problem| problem.within("wal_store"))?,
        None => None,
    };
    Ok(OpenStore { url, client, wal_client, open_wal, start: Start::OfProcess })
}

/// Registers a broker that has no cluster, which fences its previous process. Returns the epoch.
async fn register_alone(
    registered: BrokerRegistered,
    metadata: &Metadata,
    membership: &Membership,
) -> Result<i64, Problem> {
    let node_id = registered.node_id;
    membership.claim(&metadata.image(), node_id)?;
    let image = metadata.propose(Entry::BrokerRegistered(registered)).await;
    let image = image.map_err(|error| error.problem().within("the broker could not register itself"))?;
    membership.registered(image.incarnation(node_id), metadata.clone());
    Ok(image.broker_epoch(node_id))
}

async fn open(
    config: BrokerConfig,
    store: OpenStore,
    peers: Option<Arc<dyn Transport>>,
    membership: Arc<Membership>,
    env: Env,
    endpoints: &[Arc<Endpoint>],
    registry: &Registry,
) -> Result<BrokerState, Problem> {
    let bug = |error: prometheus::Error| Problem::without_fix(format!("bug: {error}"));
    let OpenStore { url: store_url, client, wal_client, open_wal, start } = store;
    let objects = ObjectMetrics::register(registry).map_err(bug)?;
    let storage = config.storage();
    let store = objects.priced(storage.prices(None)).counted(client, env.clone());
    let open_wal = wal_store::counted(open_wal, objects.clone(), env.clone());
    let stores = Stores::of_broker(store.clone(), &store_url, open_wal, env.clone());
    let report = |elapsed_s: u64| tracing::info!(store = store_url, elapsed_s, "checking the object store");
    let probe = with_progress(&env, towpath_shared_log::probe(&store, &env), report);
    // The probe's error explains a wrong setting better, so it comes first.
    let reached = ReachedVersion::read(&*store, &env).map(Ok).boxed();
    let (_, reached) = futures::future::try_join(probe, reached).await.map_err(|error| error.problem())?;
    let reached = reached?;
    let report = |elapsed_s: u64| {
        let reads = objects.requests.with_label_values(&["metadata", "get"]).get();
        tracing::info!(reads, elapsed_s, "replaying the metadata log");
    };
    // In a cluster, all requests wait once the log has not been read for a lease.
    let options =
        LogOptions { first_attempt_timeout: peers.is_some().then_some(cluster::LEASE / 2), ..log_options() };
    let writer = store_watch::writer_name(config.node_id);
    let checked_store = CheckedStore::new(store.clone(), &store_url, &writer, Duration::ZERO, env.clone());
    let metadata = Metadata::open_with(checked_store.clone(), env.clone(), config.node_id, options);
    let metadata = with_progress(&env, metadata, report);
    let metadata = metadata.await.map_err(|error| error.problem())?;
    if let Err(problem) = reached.check(&metadata.image()) {
        if !config.accept_wal_loss {
            return Err(problem);
        }
        tracing::error!(error = problem.message, "continuing after an accepted data loss");
        ReachedVersion(metadata.image().version).write(&*store, &env).boxed().await?;
    }
    Authorizer::check_omission(&config, &metadata.image())?;
    // Other brokers and the next start name this one by its first listener.
    let (host, port) = endpoints[0].advertised.clone();
    // First, so that a start that must fail does not fence the broker that runs.
    let tokens = match &config.oauth {
        Some(oauth) => Some(AccessTokens::open(oauth.clone(), &env).await?),
        None => None,
    };
    let users = Users::open(&config.users, metadata.clone(), &env).await?;
    let topic_uses =
        TopicUses::open(config.node_id, store.clone(), metadata.clone(), env.clone()).boxed().await?;
    let storage =
        wal_fallback::claim_or_fall_back(storage, wal_client.as_deref(), &stores, &metadata.image(), start)
            .boxed()
            .await?;
    let address = address(&host, port);
    let alone =
        BrokerRegistered { node_id: config.node_id, host, port, rack: config.rack.clone(), alone: true };
    disk_wal::upload_before_switch(&storage, alone.clone(), &metadata, &membership, &stores).boxed().await?;
    let wal = WalLocation::claim(&storage, &metadata.image())?;
    let (cluster, epoch) = if let Some(peers) = peers {
        let joined = Cluster::join(
            &config,
            endpoints,
            peers,
            membership,
            metadata.clone(),
            store.clone(),
            env.clone(),
            registry,
        );
        let cluster = joined.boxed().await?;
        (Some(Arc::clone(&cluster)), cluster.me.epoch)
    } else {
        (None, register_alone(alone, &metadata, &membership).await?)
    };
    // If the start fails, the heartbeats must end, or no other broker would take over.
    let heartbeats = cluster.as_ref().map(|cluster| cluster.left.clone().drop_guard());
    initial_defaults::apply(&config.initial_defaults, &metadata).boxed().await?;
    let own = Registration { epoch, address };
    let partitions =
        Partitions::open(wal, storage, metadata.clone(), own, stores.clone(), env.clone(), registry).await?;
    let metrics = ServerMetrics::new(registry, &config.limits).map_err(bug)?;
    metrics.wal_store_lost.set(partitions.shared.config.lost_wal_store.is_some().into());
    let groups =
        Groups::open(partitions.clone(), metadata.clone(), config.groups.clone(), env.clone(), registry)
            .map_err(bug)?;
    let handover = Arc::new(Handover::new(env.clone(), cluster.is_some().then(|| metadata.clone())));
    let forwarding = Arc::new(Forwarding::open(&config, &metadata.image(), stores, &env).boxed().await?);
    let transactions = Transactions::open(
        partitions.clone(),
        cluster.clone(),
        groups.clone(),
        Links { handover: Arc::clone(&handover), forwarding: Arc::clone(&forwarding) },
        &config,
        env.clone(),
        registry,
    )
    .map_err(bug)?;
    let needs_users = |endpoint: &Endpoint| {
        endpoint.protocol.is_sasl() && !endpoint.mechanisms.contains(&Mechanism::OauthBearer)
    };
    if users.is_empty() && endpoints.iter().any(|endpoint| needs_users(endpoint)) {
        tracing::warn!(
            "no client can authenticate because there are no users; fix: add a first user under `users:`, and \
             restart the broker"
        );
    }
    let quotas = Quotas::new(metadata.clone(), env.clone(), metrics.quota_throttles.clone());
    let authorizer = Authorizer::new(&config, metadata.clone());
    objects.cost.start(env.elapsed());
    let zones = Zones::new(&config, Arc::clone(&partitions.shared), cluster.clone(), env.clone(), registry);
    let zones = Arc::new(zones.map_err(bug)?);
    let limits = &config.limits;
    drop(heartbeats.map(DropGuard::disarm));
    Ok(BrokerState {
        cluster,
        users,
        tokens,
        failed_logins: FailedLogins::default(),
        store_url,
        checked_store,
        store_violation: Default::default(),
        metadata,
        partitions,
        groups,
        transactions,
        forwarding,
        handover,
        topic_uses,
        zones,
        relays: Default::default(),
        backup_cut: Default::default(),
        kafkajs_activity: Default::default(),
        fetch_sessions: FetchSessions::new(
            limits.fetch_sessions_max,
            limits.fetch_session_partitions_max,
            metrics.clone(),
        ),
        fetch_budget: Shares::new(limits.inflight_fetch_bytes_max, 2, metrics.fetch_bytes_inflight.clone()),
        cost_budget: cost::budget(limits, metrics.decoded_bytes_inflight.clone()),
        objects,
        quotas: Arc::new(quotas),
        refusals: Arc::default(),
        authorizer,
        metrics,
        stopping: CancellationToken::new(),
        config,
        env,
    })
}

#[cfg(test)]
pub(crate) mod tests;
