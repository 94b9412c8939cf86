//! Lets many clients of one cluster and one login share their periodic requests.
//!
//! A caller marks its polls as [`Urgency::Periodic`]. The observer merges their queries into batches
//! (`batcher`), and sends the short requests that have no batched form on a few shared connections. Every
//! result comes from a request that was sent after the call, so the urgency changes only how long a call takes.
//!
//! Writes and all urgent requests use the client's own connections, and so do polls that the sharing has delayed.
//! There, only the concurrent queries of that client are batched.

mod batcher;

use std::sync::{Arc, Weak};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::futures::TaskLocalFuture;
use towpath_env::Env;

use self::batcher::Batchers;
pub(super) use self::batcher::Outcomes;
use super::{Client, ClientError, ClusterMetadata, Connection, To};
use crate::private::{LinkTopicsRequest, TopicsOp};

/// A broker handles the requests of one connection in turn, so a lane serves a limited number of clients.
const CLIENTS_PER_LANE: usize = 64;
const LANES_MAX: usize = 32;
/// A request quota mutes a connection after each response, so a lane may serve only one request a second.
/// Heartbeats must not wait for that.
const LANE_RESPONSE_MAX: Duration = Duration::from_secs(3);
/// After a delayed batch or lane, the clients send their own requests for this time.
const SUSPENDED_FOR: Duration = Duration::from_secs(30);
/// A suspension costs a connection for each client, so an observer with many clients tolerates longer delays.
const TOLERANCE_PER_LANE: Duration = Duration::from_millis(500);
const TOLERANCE_MAX: Duration = Duration::from_secs(8);
/// See [`sleep_without_own_delays`].
const TIMEOUT_STEP: Duration = Duration::from_millis(250);
/// Clients that wake on the same tick need about this long each to submit their queries.
const LINGER_PER_CLIENT: Duration = Duration::from_micros(100);
const LINGER_MIN: Duration = Duration::from_millis(2);
const LINGER_MAX: Duration = Duration::from_millis(50);
/// These responses can be large, or slow with a custom authorizer. Heartbeats must not wait behind them.
const SLOW_APIS: [ApiKey; 5] = [
    ApiKey::Metadata,
    ApiKey::DescribeCluster,
    ApiKey::DescribeAcls,
    ApiKey::DescribeClientQuotas,
    ApiKey::DescribeUserScramCredentials,
];

tokio::task_local! {
    static URGENCY: Urgency;
}

/// Whether a request may wait for those of other clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The default, also in a task that periodic work spawns.
    Urgent,
    Periodic,
}

impl Urgency {
    /// Gives this urgency to all requests that `work` sends.
    pub fn scope<F: Future>(self, work: F) -> TaskLocalFuture<Urgency, F> {
        URGENCY.scope(self, work)
    }
}

/// The observer of one cluster. Its connections close when its last client is dropped.
#[derive(Default)]
pub struct ClusterObserver(Mutex<Weak<SharedObserver>>);

/// Only members refer to it, so its reference count is their number.
struct SharedObserver {
    /// Sends the batches.
    client: Client,
    batchers: Batchers,
    lanes: Vec<Lanes>,
}

/// The lanes of up to [`CLIENTS_PER_LANE`] clients.
struct Lanes {
    /// For heartbeats, and other requests to which a broker responds immediately.
    short: Lane,
    /// For listings of topics, ACLs and users, and for polls that a Towpath broker passes on to its peers. The
    /// latter take seconds during a takeover.
    slow: Lane,
    /// For checks of permissions. A proxy may close the connection after a request that it does not allow, and a
    /// Towpath broker passes some checks on to a source, which may hang. Neither disturbs the other polls.
    probes: Lane,
}

/// One shared connection to each broker.
pub(super) struct Lane {
    pub(super) client: Client,
    suspension: Suspension,
}

/// Until when the clients send their own requests, on the monotonic clock.
#[derive(Default)]
struct Suspension(Mutex<Duration>);

impl Suspension {
    fn begin(&self, env: &Env) {
        *self.0.lock() = env.elapsed() + SUSPENDED_FOR;
    }

    fn is_active(&self, env: &Env) -> bool {
        env.elapsed() < *self.0.lock()
    }
}

impl Lane {
    fn unless_suspended(&self) -> Option<&Lane> {
        (!self.suspension.is_active(self.client.env())).then_some(self)
    }

    /// Awaits a request on this lane. `None` if `sender` must repeat the request on its own connection, because
    /// the lane is slow, or because a move has begun that may need a lock of the caller.
    pub(super) async fn response<T>(
        &self,
        sender: &Client,
        api_key: i16,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let env = self.client.env();
        let member = sender.inner.observer.get()?;
        let tolerance = if api_key == ApiKey::Heartbeat as i16 { Duration::ZERO } else { member.tolerance() };
        tokio::select! {
            biased;
            response = request => Some(response),
            () = member.guarded() => None,
            () = sleep_without_own_delays(env, LANE_RESPONSE_MAX + tolerance) => {
                self.suspension.begin(env);
                None
            }
        }
    }
}

/// The timeout of a shared request. Each step ends late if this process is overloaded, and that delay does not
/// count: it is no sign of a slow broker, and more connections would increase it.
async fn sleep_without_own_delays(env: &Env, timeout: Duration) {
    for _ in 0..timeout.as_millis().div_ceil(TIMEOUT_STEP.as_millis()) {
        env.sleep(TIMEOUT_STEP).await;
    }
}

/// A client's part of the observer.
pub(super) struct Member {
    shared: Arc<SharedObserver>,
    lane: usize,
    own_batchers: Batchers,
    /// The number of [`OwnConnections`] guards.
    guards: watch::Sender<usize>,
}

impl ClusterObserver {
    /// All clients of an observer must have the same configuration.
    pub fn add(&self, client: &Client) {
        let mut current = self.0.lock();
        let shared = current.upgrade().unwrap_or_else(|| Arc::new(SharedObserver::new(client)));
        *current = Arc::downgrade(&shared);
        let lane = Arc::strong_count(&shared) / CLIENTS_PER_LANE % LANES_MAX;
        client.inner.observer.get_or_init(|| Member {
            shared,
            lane,
            own_batchers: Batchers::new(),
            guards: watch::Sender::new(0),
        });
    }
}

impl SharedObserver {
    fn new(first: &Client) -> SharedObserver {
        let known = ClusterMetadata {
            cluster_id: first.cluster_id(),
            brokers: first.brokers().into_iter().map(|broker| (broker.id, broker)).collect(),
            controller: first.controller(),
            ..ClusterMetadata::default()
        };
        let new_client = || {
            let client = Client::unconnected(first.config().clone(), first.env().clone());
            client.learn(&known);
            client
        };
        let new_lane = || Lane { client: new_client(), suspension: Suspension::default() };
        let mut lanes = Vec::new();
        for _ in 0..LANES_MAX {
            lanes.push(Lanes { short: new_lane(), slow: new_lane(), probes: new_lane() });
        }
        SharedObserver { client: new_client().without_retries(), batchers: Batchers::new(), lanes }
    }
}

impl Member {
    fn clients(&self) -> usize {
        Arc::strong_count(&self.shared)
    }

    fn is_sharing(&self) -> bool {
        self.clients() > 1 && *self.guards.borrow() == 0
    }

    fn linger(&self) -> Duration {
        (LINGER_PER_CLIENT * self.clients() as u32).clamp(LINGER_MIN, LINGER_MAX)
    }

    /// Added to the timeout of a shared request.
    fn tolerance(&self) -> Duration {
        (TOLERANCE_PER_LANE * (self.clients() / CLIENTS_PER_LANE) as u32).min(TOLERANCE_MAX)
    }

    fn lanes(&self) -> &Lanes {
        &self.shared.lanes[self.lane]
    }

    /// Resolves when an [`OwnConnections`] guard exists.
    async fn guarded(&self) {
        let mut guards = self.guards.subscribe();
        // The sender lives in self, so waiting cannot fail.
        let _ = guards.wait_for(|count| *count > 0).await;
    }
}

/// While this guard exists, all requests of a client are urgent. A periodic query stops waiting for its
/// batch, because its caller may have a lock that the guard's owner needs.
#[must_use]
pub struct OwnConnections(Option<watch::Sender<usize>>);

impl Drop for OwnConnections {
    fn drop(&mut self) {
        if let Some(guards) = &self.0 {
            guards.send_modify(|count| *count -= 1);
        }
    }
}

impl Client {
    pub fn use_own_connections(&self) -> OwnConnections {
        let guards = self.inner.observer.get().map(|member| member.guards.clone());
        if let Some(guards) = &guards {
            guards.send_modify(|count| *count += 1);
        }
        OwnConnections(guards)
    }

    /// A connection for polls that may take seconds. No urgent request uses it.
    ///
    /// # Errors
    /// As [`Client::connection`].
    pub async fn slow_poll_connection(&self) -> Result<Arc<Connection>, ClientError> {
        match self.inner.observer.get().filter(|member| member.clients() > 1) {
            Some(member) => member.lanes().slow.client.shared_connection(&To::Any).await,
            None => self.connection(To::Any).await,
        }
    }

    /// A connection for a request that only tests a permission. No other kind of request uses it.
    ///
    /// # Errors
    /// As [`Client::connection`].
    pub async fn probe_connection(&self) -> Result<Arc<Connection>, ClientError> {
        match self.observer() {
            Some(member) => member.lanes().probes.client.shared_connection(&To::Any).await,
            None => self.connection(To::Any).await,
        }
    }

    /// `None` if the current request must use the client's own connections.
    fn observer(&self) -> Option<&Member> {
        let member = self.inner.observer.get()?;
        let is_periodic = URGENCY.try_with(|urgency| *urgency == Urgency::Periodic).unwrap_or(false);
        (is_periodic && member.is_sharing()).then_some(member)
    }

    /// `None`, here and below, if the request must use the client's own connections.
    pub(super) fn lane_for_api(&self, api_key: i16) -> Option<&Lane> {
        if api_key == ApiKey::Heartbeat as i16 {
            self.short_lane()
        } else if SLOW_APIS.iter().any(|api| *api as i16 == api_key) {
            self.slow_lane()
        } else {
            None
        }
    }

    pub(super) fn lane_for_link_topics(&self, request: &LinkTopicsRequest) -> Option<&Lane> {
        match request.op {
            TopicsOp::CheckAwaited { .. } => self.short_lane(),
            TopicsOp::Describe if request.check_forwarding.is_some() => {
                self.observer()?.lanes().probes.unless_suspended()
            }
            TopicsOp::Describe | TopicsOp::WrittenBack { .. } => self.slow_lane(),
            TopicsOp::Hold { .. }
            | TopicsOp::Move { .. }
            | TopicsOp::FailOver { .. }
            | TopicsOp::CheckReturn
            | TopicsOp::Release
            | TopicsOp::Forget => None,
        }
    }

    pub(super) fn short_lane(&self) -> Option<&Lane> {
        self.observer()?.lanes().short.unless_suspended()
    }

    fn slow_lane(&self) -> Option<&Lane> {
        self.observer()?.lanes().slow.unless_suspended()
    }

    /// For a listing of the whole cluster, which is too expensive to repeat when it is slow.
    pub(super) fn for_slow_request(&self) -> &Client {
        self.slow_lane().map_or(self, |lane| &lane.client)
    }
}
