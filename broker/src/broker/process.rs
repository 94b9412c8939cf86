//! The part of a broker that outlives its registrations: addresses, HTTP pages and the store's client.
//!
//! A start is repeated if the store was unavailable during it, or if another broker has declared this one
//! down. Any other failure needs an operator.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use prometheus::Registry;
use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_env::{Env, Problem};

use super::outage::OutageWatch;
use super::sockets::{self, Socket};
use super::{Broker, Failed, OpenStore, open, open_store, shut_down};
use crate::background::Background;
use crate::bounds;
use crate::client::Endpoint;
use crate::cluster::{self, Membership, Tcp, Transport};
use crate::config::BrokerConfig;
use crate::http::{self, Pages, Phase};
use crate::security::PrincipalMapping;
use crate::state::BrokerState;
use crate::storage::WalError;

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Process {
    config: BrokerConfig,
    env: Env,
    pub store: OpenStore,
    peers: Option<Arc<dyn Transport>>,
    membership: Arc<Membership>,
    /// At least one.
    pub endpoints: Vec<Arc<Endpoint>>,
    /// One for each endpoint; none in a simulation.
    sockets: Vec<Socket>,
    pub http_address: Option<SocketAddr>,
    pub http_tasks: Background,
    pages: Pages,
    stop_pages: Option<DropGuard>,
}

impl Process {
    /// Checks the configuration, binds the addresses, and serves the HTTP pages. It sends no request to the
    /// store.
    pub async fn prepare(config: BrokerConfig, env: Env) -> Result<Process, Problem> {
        let served = config.served()?;
        bounds::check(&config)?;
        super::initial_defaults::check(&config.initial_defaults)?;
        let mapping = Arc::new(PrincipalMapping::parse(&config.principal_mapping_rules)?);
        let server = http::server(config.http_tls.clone())?;
        // The addresses are bound first, so that a port in use is reported before anything is written.
        let (mut sockets, mut endpoints) = (Vec::new(), Vec::new());
        for listener in served {
            if towpath_env::simulation::is_active() {
                endpoints.push(Arc::new(Endpoint::plaintext(listener.address)));
                continue;
            }
            let (mut socket, endpoint) = sockets::open_endpoint(listener, &mapping, &env).await?;
            if config.cluster.is_none() {
                socket.queue_connections()?;
            }
            sockets.push(socket);
            endpoints.push(Arc::new(endpoint));
        }
        let http_socket = config.http.map(Socket::bind).transpose()?;
        let mut peers: Option<Arc<dyn Transport>> = None;
        if let Some(cluster) = &config.cluster {
            cluster.check(&config, &endpoints)?;
            peers = Some(Arc::new(Tcp::new(cluster.security.clone(), env.clone())?));
        }
        let store = open_store(&config).await?;
        let mut process = Process { sockets, ..Process::new(config, store, peers, env, endpoints) };
        if let Some(mut socket) = http_socket {
            let stop = CancellationToken::new();
            let served = http::serve(server, socket.listen()?, process.pages.clone(), stop.clone());
            process.http_tasks.spawn("the HTTP server", served);
            (process.http_address, process.stop_pages) = (Some(socket.address), Some(stop.drop_guard()));
        }
        Ok(process)
    }

    /// A process without sockets.
    pub fn new(
        config: BrokerConfig,
        store: OpenStore,
        peers: Option<Arc<dyn Transport>>,
        env: Env,
        endpoints: Vec<Arc<Endpoint>>,
    ) -> Process {
        Process {
            config,
            env,
            store,
            peers,
            membership: Arc::default(),
            endpoints,
            sockets: Vec::new(),
            http_address: None,
            http_tasks: Background::new(),
            pages: Pages::default(),
            stop_pages: None,
        }
    }

    pub async fn start(mut self) -> Result<Broker, Failed> {
        self.pages.show(Phase::Starting);
        self.sockets.iter_mut().try_for_each(Socket::reserve).map_err(Failed::Start)?;
        let mut outage = OutageWatch::new(self.store.clients(), self.pages.clone(), self.env.clone());
        let (shared, registry) = loop {
            let registry = Registry::new();
            outage.begin_attempt();
            let attempt = tokio::select! {
                attempt = self.attempt(&registry).boxed() => attempt,
                never = outage.watch() => match never {},
            };
            let problem = match attempt {
                Ok(shared) => break (shared, registry),
                Err(problem) => problem,
            };
            if let Some(by) = self.membership.replaced_by() {
                return Err(Failed::Wal(WalError::Fenced(by)));
            }
            if !self.membership.has_ended().await && !outage.explains_failure().await {
                return Err(Failed::Start(problem));
            }
            tracing::warn!("cannot start yet; retrying: {problem}");
            self.env.sleep(RETRY_DELAY).await;
        };
        // The operator has accepted one known loss, and not one that a later recovery finds.
        self.config.accept_wal_loss = false;
        let listeners: Result<Vec<_>, _> = self.sockets.iter_mut().map(Socket::listen).collect();
        let listeners = listeners.map_err(Failed::Start)?;
        self.pages.show(Phase::Serving { shared: Arc::clone(&shared), registry });
        Ok(Broker::serve(self, shared, listeners))
    }

    async fn attempt(&mut self, registry: &Registry) -> Result<Arc<BrokerState>, Problem> {
        self.membership.begin_attempt();
        let (config, store, membership) = (self.config.clone(), self.store.clone(), self.membership.clone());
        let opened =
            open(config, store, self.peers.clone(), membership, self.env.clone(), &self.endpoints, registry);
        let shared = Arc::new(opened.boxed().await?);
        // Clients connect as soon as the metadata says that the broker is up.
        let served = match self.sockets.iter_mut().try_for_each(Socket::queue_connections) {
            Ok(()) => cluster::serve(&shared).await,
            failed => failed,
        };
        if served.is_err() {
            self.sockets.iter_mut().for_each(Socket::close);
            shut_down(&shared, None).boxed().await;
        }
        served.map(|()| shared)
    }

    pub async fn end(self) {
        drop(self.stop_pages);
        self.http_tasks.ended().await;
    }
}
