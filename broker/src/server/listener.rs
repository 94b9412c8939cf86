//! Accepts connections up to their bound and runs each in a task of its own, with its TLS handshake.

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use prometheus::IntGauge;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_env::rate_limit::RateLimit;
use towpath_env::simulation::Simulator;
use towpath_env::{Env, files};
use towpath_wire::client::Protocol;

use super::budget::{ByteBudget, Shares};
use super::connection::{CloseReason, Connection, ConnectionContext};
use super::frame_reader::{CHARGE_STEP_BYTES, FrameLimits};
use super::inlet::{GatheringSocket, Inlet, TlsInlet};
use super::outlet::{Outlet, prepare};
use super::places::{Place, Places};
use super::unauthenticated::{Guest, UnauthenticatedConnections};
use super::window::ProduceWindow;
use super::{Handler, Refusals};
use crate::client::{ClientContext, Endpoint};
use crate::config::Limits;
use crate::metrics::ServerMetrics;
use crate::principal::Principal;
use crate::quota::Quotas;

/// Pause after a failed accept (out of file descriptors): the next one would fail at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Failed accepts are logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Kafka's default for `sasl.server.max.receive.size`: the largest request of a client that has not logged
/// in.
const LOGIN_BYTES_MAX: usize = 512 * 1024;
/// Requests in flight of all such clients together. They are no part of what the others share.
const LOGIN_BYTES_INFLIGHT_MAX: usize = 64 * 1024 * 1024;
/// What such a client holds of that without sending more than a size. A usual login fits.
const LOGIN_CHARGE_STEP_BYTES: usize = 4 * 1024;

/// Connections that the listener for other brokers accepts beyond `connections_max`.
const PEER_CONNECTIONS: usize = 128;
/// The fix for a client that took too long.
const OVERDUE_FIX: &str = "check why the client is slow, or raise limits.authentication_timeout_ms";

/// What a listener needs of its broker.
pub struct ListenerContext {
    /// The bounds of connections and frames.
    pub limits: Limits,
    /// The limit on the produce requests in flight on each connection.
    pub produce_window: ProduceWindow,
    /// Where to count.
    pub metrics: ServerMetrics,
    /// Logs refused connections.
    pub refusals: Arc<Refusals>,
    /// Whether a listener encrypts, or has its clients log in.
    pub has_guests: bool,
    /// The listener for other brokers. It has reserves, because clients' requests wait for those between
    /// brokers.
    pub peer_listener: Option<String>,
    /// How fast an address may open connections.
    pub quotas: Arc<Quotas>,
    /// The clock.
    pub env: Env,
    /// Fires when the broker begins to stop.
    pub stopping: CancellationToken,
    /// Closes all connections at once. Their requests may wait for a store that this broker does not reach.
    pub evicted: CancellationToken,
}

/// A connection's place among all.
enum Admitted {
    /// Its client is not known yet.
    Guest(Guest),
    /// It is, or need not be.
    Room(OwnedSemaphorePermit),
}

/// What a connection holds while it is served.
type Settled = (OwnedSemaphorePermit, Option<Place<Principal>>);

/// Accepts connections at all endpoints and serves each with the handler that `handler` makes for its client.
pub struct Listener<F> {
    context: ListenerContext,
    handler: F,
    read: FrameLimits,
    read_before_login: FrameLimits,
    /// Other brokers have the budget of `read` to themselves, and clients have these.
    shares: Arc<Shares<Principal>>,
    peer_room: Arc<Semaphore>,
    connections: TaskTracker,
    connections_max: usize,
    room: Arc<Semaphore>,
    unauthenticated: Arc<UnauthenticatedConnections>,
    addresses: Arc<Places<IpAddr>>,
    principals: Arc<Places<Principal>>,
    last_id: AtomicU64,
    failed_accepts: RateLimit,
}

impl<H: Handler + 'static, F: Fn(ClientContext) -> H + Send + Sync + 'static> Listener<F> {
    /// A listener whose connections run in `connections`.
    pub fn new(context: ListenerContext, connections: TaskTracker, handler: F) -> Listener<F> {
        let limits = &context.limits;
        let budget = |bytes_max| ByteBudget::new(bytes_max, context.metrics.request_bytes_inflight.clone());
        let read = FrameLimits {
            bytes_max: limits.request_bytes_max,
            idle_timeout: limits.idle_timeout(),
            frame_timeout: limits.frame_timeout(),
            budget: budget(limits.inflight_request_bytes_max),
            charge_step_bytes: CHARGE_STEP_BYTES,
        };
        let read_before_login = FrameLimits {
            bytes_max: LOGIN_BYTES_MAX.min(limits.request_bytes_max),
            budget: budget(LOGIN_BYTES_INFLIGHT_MAX),
            charge_step_bytes: LOGIN_CHARGE_STEP_BYTES,
            ..read.clone()
        };
        let shares =
            Shares::new(limits.inflight_request_bytes_max, 2, context.metrics.request_bytes_inflight.clone());
        let guests_max = if context.has_guests { limits.connections_before_login_max } else { 0 };
        let (connections_max, guests_max) = within_files(limits.connections_max, guests_max, files::limit());
        if connections_max < limits.connections_max {
            let fix = files::FIX;
            tracing::info!(
                connections_max,
                fix,
                "accepting fewer connections than configured: the open file limit is too low"
            );
        }
        Listener {
            context,
            handler,
            read,
            read_before_login,
            shares: Arc::new(shares),
            peer_room: Arc::new(Semaphore::new(PEER_CONNECTIONS)),
            connections,
            connections_max,
            room: Arc::new(Semaphore::new(connections_max)),
            unauthenticated: UnauthenticatedConnections::new(guests_max),
            addresses: Arc::default(),
            principals: Arc::default(),
            last_id: AtomicU64::new(0),
            failed_accepts: RateLimit::every(LOG_INTERVAL),
        }
    }

    /// Accepts at one endpoint until the broker stops.
    pub async fn run(self: Arc<Self>, socket: TcpListener, endpoint: Arc<Endpoint>) {
        loop {
            tokio::select! {
                () = self.context.stopping.cancelled() => return,
                accepted = socket.accept() => match accepted {
                    Ok((stream, peer)) => self.admit(stream, peer, &endpoint),
                    Err(error) => {
                        if let Some(repeated) = self.failed_accepts.due() {
                            let fix = if files::is_exhausted(&error) { files::FIX } else { "resolve the operating system error in this log line" };
                            tracing::warn!(%error, repeated, fix, "a connection could not be accepted");
                        }
                        self.context.env.sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }

    /// As [`Listener::run`], on a simulated network.
    pub async fn run_simulated(self: Arc<Self>, simulator: &dyn Simulator, endpoint: Arc<Endpoint>) {
        let accept = || std::future::poll_fn(|context| simulator.poll_accept(context));
        while let Some(stream) = self.context.stopping.run_until_cancelled(accept()).await {
            let Some(place) = self.room(endpoint.address, &endpoint) else { continue };
            let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
            let closed = self.context.stopping.child_token();
            let client = ClientContext::through(Arc::clone(&endpoint), id, endpoint.address, closed);
            let listener = Arc::clone(&self);
            self.connections.spawn(async move {
                let (reader, writer) = tokio::io::split(stream);
                listener.serve(reader, writer, client, Admitted::Room(place), Duration::ZERO).boxed().await
            });
        }
    }

    fn admit(self: &Arc<Self>, stream: TcpStream, peer: SocketAddr, endpoint: &Arc<Endpoint>) {
        let metrics = &self.context.metrics;
        metrics.connections_total.inc();
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let address = peer.ip().to_canonical();
        let admitted = match endpoint.protocol {
            Protocol::Plaintext => self.room(peer, endpoint).map(Admitted::Room),
            _ => self.guest(peer, id).map(Admitted::Guest),
        };
        let Some(place) = admitted else {
            metrics.connections_closed.with_label_values(&["too_many"]).inc();
            return;
        };
        let of_address = self.context.limits.connections_per_address_max;
        let Some(among) = self.addresses.enter(address, of_address) else {
            metrics.connections_closed.with_label_values(&["too_many"]).inc();
            let fix = "raise limits.connections_per_address_max, or find the client on that host that opens so many \
                 connections";
            self.context.refusals.log_connection(peer, of_address, fix);
            return;
        };
        if let Some(delay) = self.context.quotas.connected(peer.ip()) {
            metrics.connections_closed.with_label_values(&["quota"]).inc();
            let (env, stopping) = (self.context.env.clone(), self.context.stopping.clone());
            // Closed later, as in Kafka: a client that tries again at once is slowed down.
            self.connections.spawn(async move {
                let _held = (stream, place, among);
                tokio::select! {
                    () = env.sleep(delay) => {}
                    () = stopping.cancelled() => {}
                }
            });
            return;
        }
        prepare(&stream);
        let closed = self.context.stopping.child_token();
        let client = ClientContext::through(Arc::clone(endpoint), id, peer, closed);
        let listener = Arc::clone(self);
        self.connections.spawn(async move {
            let metrics = &listener.context.metrics;
            let _open = Open::new(&metrics.connections);
            // Each poll locks its token, so the connections do not share one.
            let evicted = listener.context.evicted.child_token();
            let served = async {
                if client.endpoint.tls.is_some() {
                    // Boxed, or a connection without TLS would need as much memory.
                    listener.serve_encrypted(stream, client, place).boxed().await
                } else {
                    let (reader, writer) = stream.into_split();
                    listener.serve(reader, writer, client, place, Duration::ZERO).await
                }
            };
            let reason = evicted.run_until_cancelled(served.boxed()).await.unwrap_or(CloseReason::Stopping);
            metrics.connections_closed.with_label_values(&[reason.label()]).inc();
            note_end(id, peer, &reason);
            drop(among);
        });
    }

    fn is_for_peers(&self, endpoint: &Endpoint) -> bool {
        self.context.peer_listener.as_ref() == Some(&endpoint.name)
    }

    /// A place for a client that is known, or need not be.
    fn room(&self, peer: SocketAddr, endpoint: &Endpoint) -> Option<OwnedSemaphorePermit> {
        let mut rooms =
            [&self.room].into_iter().chain(self.is_for_peers(endpoint).then_some(&self.peer_room));
        let place = rooms.find_map(|room| Arc::clone(room).try_acquire_owned().ok());
        if place.is_none() {
            let fix = if self.connections_max < self.context.limits.connections_max {
                files::FIX
            } else {
                "raise limits.connections_max, or find the clients that open so many connections (`ss -tn` on \
                     this host)"
            };
            self.context.refusals.log_connection(peer, self.connections_max, fix);
        }
        place
    }

    /// A place for one that has yet to say who it is.
    fn guest(&self, peer: SocketAddr, connection: u64) -> Option<Guest> {
        let guest = self.unauthenticated.enter(peer.ip().to_canonical(), connection);
        if guest.is_none() {
            let fix = "find the clients that connect without authenticating (`ss -tn` on this host), or raise \
                 limits.connections_before_login_max";
            self.context.refusals.log_connection(peer, self.unauthenticated.guests_max(), fix);
        }
        guest
    }

    /// Gives a client that is known now its place among the others.
    fn settle(
        &self,
        place: Admitted,
        peer: SocketAddr,
        endpoint: &Endpoint,
        principal: Principal,
    ) -> Result<Settled, CloseReason> {
        let room = match place {
            Admitted::Room(room) => room,
            Admitted::Guest(_) => {
                self.room(peer, endpoint).ok_or(CloseReason::TooMany("limits.connections_max"))?
            }
        };
        if principal == Principal::anonymous() {
            return Ok((room, None));
        }
        let of_principal = self.context.limits.connections_per_principal_max;
        let Some(among) = self.principals.enter(principal, of_principal) else {
            let fix = "raise limits.connections_per_principal_max, or find the clients that authenticate as this user";
            self.context.refusals.log_connection(peer, of_principal, fix);
            return Err(CloseReason::TooMany("limits.connections_per_principal_max"));
        };
        Ok((room, Some(among)))
    }

    async fn serve_encrypted(
        &self,
        stream: TcpStream,
        mut client: ClientContext,
        place: Admitted,
    ) -> CloseReason {
        let endpoint = Arc::clone(&client.endpoint);
        let Some(tls) = &endpoint.tls else { return CloseReason::Client };
        let begun = self.context.env.elapsed();
        let limit = self.context.limits.authentication_timeout();
        let accepted = tokio::select! {
            accepted = timeout(limit, tls.accept(GatheringSocket::new(stream))) => accepted,
            () = client.closed.cancelled() => return CloseReason::Stopping,
            () = place.evicted() => return EVICTED,
        };
        let refused = match accepted {
            Ok(Ok((stream, principal))) => {
                client.principal = principal;
                let (reader, writer) = TlsInlet::split(stream);
                let taken = self.context.env.elapsed().saturating_sub(begun);
                return self.serve(reader, writer, client, place, taken).await;
            }
            Ok(Err(None)) => return CloseReason::Client,
            Ok(Err(Some(reason))) => reason,
            Err(_) => format!("the TLS handshake did not complete within {limit:?}; fix: {OVERDUE_FIX}"),
        };
        self.context.refusals.log_unauthenticated(&client, &refused);
        CloseReason::Unauthenticated(refused)
    }

    /// Serves a client that needed `taken` so far. If it must log in, the rest of the time limit is left for
    /// that.
    async fn serve<R: Inlet, W: Outlet>(
        &self,
        reader: R,
        writer: W,
        client: ClientContext,
        place: Admitted,
        taken: Duration,
    ) -> CloseReason {
        let context = self.connection_context(&client);
        let (peer, endpoint, mut principal) =
            (client.peer, Arc::clone(&client.endpoint), client.principal.clone());
        let login = client.login.clone().map(|login| (login, client.clone()));
        let mut connection = pin!(Connection::new(reader, writer, (self.handler)(client), context).run());
        if let Some((login, client)) = login {
            let limit = self.context.limits.authentication_timeout();
            principal = tokio::select! {
                biased;
                reason = &mut connection => return reason,
                principal = login.done() => principal,
                () = place.evicted() => return EVICTED,
                () = self.context.env.sleep(limit.saturating_sub(taken)) => {
                    let reason = format!("the client did not authenticate within {limit:?}; fix: {OVERDUE_FIX}");
                    self.context.refusals.log_unauthenticated(&client, &reason);
                    return CloseReason::Unauthenticated(reason);
                }
            };
        }
        match self.settle(place, peer, &endpoint, principal) {
            Ok(_settled) => connection.await,
            Err(reason) => reason,
        }
    }

    fn connection_context(&self, client: &ClientContext) -> ConnectionContext {
        let limits = &self.context.limits;
        ConnectionContext {
            read: self.read.clone(),
            shares: if self.is_for_peers(&client.endpoint) { None } else { Some(Arc::clone(&self.shares)) },
            read_before_login: client.login.as_ref().map(|_| self.read_before_login.clone()),
            write_timeout: limits.write_timeout(),
            window: self.context.produce_window,
            stopping: self.context.stopping.clone(),
            closed: client.closed.clone(),
            metrics: self.context.metrics.clone(),
            env: self.context.env.clone(),
        }
    }
}

/// File descriptors that the broker itself needs: WAL, store, pages, `fetch_files_max` by default.
const OWN_FILES: usize = 384;

/// `limits.connections_max`, or fewer if the limit of open files is too low for it.
pub fn connections_max(limits: &Limits) -> usize {
    within_files(limits.connections_max, 0, files::limit()).0
}

/// The configured bounds of connections, or what the limit of open files leaves: for those not logged in at
/// most a quarter.
fn within_files(connections: usize, guests: usize, files: Option<u64>) -> (usize, usize) {
    let Some(files) = files.and_then(|files| usize::try_from(files).ok()) else {
        return (connections, guests);
    };
    let left = files.saturating_sub(OWN_FILES).max(1);
    let guests = if connections + guests > left { guests.min(left.div_ceil(4)) } else { guests };
    (connections.min(left.saturating_sub(guests).max(1)), guests)
}

/// Another client needed the place.
const EVICTED: CloseReason = CloseReason::TooMany("limits.connections_before_login_max");

impl Admitted {
    /// Resolves when another client needs the place of one that is not known yet.
    async fn evicted(&self) {
        match self {
            Admitted::Guest(guest) => guest.evicted().await,
            Admitted::Room(_) => pending().await,
        }
    }
}

/// Counts a connection while it is open, also when its task panics.
struct Open(IntGauge);

impl Open {
    fn new(gauge: &IntGauge) -> Open {
        gauge.inc();
        Open(gauge.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Logs the end of every connection at a low level. [`super::Refusals`] warns of a client's fault,
/// rate-limited.
fn note_end(connection: u64, peer: SocketAddr, reason: &CloseReason) {
    match reason {
        CloseReason::Bug(_) => tracing::error!(connection, %peer, %reason, "connection closed"),
        CloseReason::Read(_) | CloseReason::Request(_) | CloseReason::Overloaded => {
            tracing::debug!(connection, %peer, %reason, "connection closed");
        }
        _ => tracing::trace!(connection, %peer, %reason, "connection closed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_the_broker_its_own_files() {
        assert_eq!(within_files(4096, 0, Some(1024)), (640, 0));
        assert_eq!(within_files(4096, 1024, Some(1024)), (480, 160));
        assert_eq!(within_files(500, 100, Some(1024)), (500, 100));
        assert_eq!(within_files(500, 0, Some(100)), (1, 0));
        assert_eq!(within_files(4096, 1024, None), (4096, 1024));
    }
}
