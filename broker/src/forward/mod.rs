//! Forwards what clients produce to topics that still belong to a source cluster.
//!
//! Producers may change their `bootstrap.servers` before the producer cutover. Their batches go to the
//! source's leaders untouched, and are acknowledged with the source's offsets and errors; the mirror then
//! copies them here. Nothing is appended here: the link stays the only writer of a mirror topic.
//!
//! ```text
//! produce ─▶ queue of the source ─▶ queue of a connection to the leader ─▶ requests in flight ─▶ responses
//! ```
//!
//! Batches are sent under their producer's client ID, so that the source applies its quota and throttles no
//! other client. One client ID's batches of one partition are sent in the order in which they arrived.
//! Batches that arrive during a request are sent with the next request.

mod connect;
mod coordinator;
mod gaps;
pub mod group;
mod identity;
mod leader;
mod lending;
mod permissions;
mod pool;
mod producers;
mod restrictions;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::protocol::StrBytes;
use object_store::ObjectStore;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use towpath_env::{Env, Problem};
use towpath_wire::client::{
    Capability, Client, ClientConfig, ClientError, ClientProperties, Records, Sasl, TopicMetadata,
};
use towpath_wire::private::FamilyClaim;

use self::connect::Connector;
pub use self::coordinator::SourceCoordinator;
use self::gaps::Gaps;
use self::identity::Identity;
use self::leader::Leader;
pub use self::lending::Bypass;
use self::lending::OpenResources;
use self::pool::{ConnectionPool, Usage};
use self::producers::RecentProducers;
pub use self::producers::Write;
use self::restrictions::RestrictedResources;
use crate::background::Background;
use crate::config::{BrokerConfig, SourceConfig};
use crate::group::ForwardedClients;
use crate::handover::Passing;
use crate::metadata::Image;
use crate::partition::mirror::InFlight;
use crate::storage::Stores;

/// How long a partition's leader is looked for. Its producers wait meanwhile, and try again by themselves.
const LEADER_WITHIN: Duration = Duration::from_secs(5);
/// Unanswered requests on one connection.
const IN_FLIGHT_MAX: usize = 128;
/// The number of remembered routes at which those without batches in flight are first removed.
const ROUTES_PRUNED_MIN: usize = 1_024;

/// The sources that this broker forwards to.
pub struct Forwarding {
    pub producers: Arc<RecentProducers>,
    pub members: ForwardedClients,
    sources: Vec<Arc<Source>>,
    open_resources: OpenResources,
    /// By cluster ID, for the sources that had linked topics at the start. Empty if this broker has an authorizer.
    saved_restrictions: HashMap<String, RestrictedResources>,
    identity: Identity,
    tasks: Background,
    stop: CancellationToken,
}

/// One cluster that topics are mirrored from.
pub struct Source {
    name: String,
    login: Option<Sasl>,
    /// By SASL or with a client certificate.
    has_login: bool,
    open_resources: OpenResources,
    /// Known before `cluster_id`, unless no resource is open.
    restricted_resources: parking_lot::Mutex<RestrictedResources>,
    gaps: Arc<Gaps>,
    producers: Arc<RecentProducers>,
    /// Known once it has answered for the first time.
    cluster_id: OnceLock<String>,
    /// Set before `cluster_id`.
    client: OnceLock<Client>,
    queue: mpsc::UnboundedSender<Forwarded>,
}

/// Batches on their way to a source.
struct Forwarded {
    records: Records,
    request: ProduceSettings,
    answer: oneshot::Sender<Acknowledged>,
    admission: Admission,
    tracked: InFlight,
    /// Shared by all of the client's batches of this partition that the source has not answered for.
    in_flight: Arc<()>,
    usage: Arc<Usage>,
}

/// What a forwarded batch keeps of its producer's request.
#[derive(Clone)]
pub struct ProduceSettings {
    pub client_id: Arc<str>,
    pub acks: i16,
    pub timeout: Duration,
}

/// What prevents a producer move before the source has responded.
pub enum Admission {
    Gate {
        _passing: Passing,
    },
    /// An open transaction, with its transactional ID on the source.
    Transaction(String),
}

/// What the source has answered.
#[derive(Debug)]
pub struct Acknowledged {
    /// Its response for the partition.
    pub response: PartitionProduceResponse,
    /// The offset after the records, if the source has stored them.
    pub end: Option<i64>,
    /// The producer is told once the WAL is durable below this sequence number.
    pub wal_end: Option<u64>,
    /// For how long it throttles, ms.
    pub throttle_ms: i32,
}

/// Why batches cannot be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotForwarded {
    /// No source of the configuration has this cluster id.
    Unknown,
    /// One that has not answered yet may have it.
    NotYet,
}

impl Forwarding {
    /// Connects to the sources in the background, whenever they answer.
    ///
    /// # Errors
    /// An address or a setting is wrong.
    pub async fn open(
        broker: &BrokerConfig,
        image: &Image,
        stores: Arc<Stores>,
        env: &Env,
    ) -> Result<Forwarding, Problem> {
        let connector = Connector::new(image, stores.main.clone(), env.clone());
        let identity = Identity::default();
        let (tasks, stop) = (Background::new(), CancellationToken::new());
        let producers = Arc::new(RecentProducers::default());
        let open_resources = OpenResources::of(broker);
        let open = |(name, config): (&String, &SourceConfig)| {
            let invalid = |error: ClientError| {
                let fixes = error.fix().map(str::to_owned).into_iter().collect();
                Problem { message: error.to_string(), fixes }.within(format!("source {name:?}"))
            };
            let (bootstrap, ClientProperties { security, warnings, .. }) =
                ClientProperties::resolve(config.properties.as_deref(), &config.bootstrap, &config.security)
                    .map_err(invalid)?;
            let security = security.with_principal(config.principal.as_deref()).map_err(invalid)?;
            let client =
                ClientConfig { in_flight_max: IN_FLIGHT_MAX, ..ClientConfig::new(&bootstrap, security) };
            let client = client.with_client_id("towpath-forwarding").with_request_timeout(LEADER_WITHIN);
            client.validate().map_err(invalid)?;
            for warning in warnings.into_iter().chain(client.security.hostname_warning()) {
                tracing::warn!(source = name, "{warning}");
            }
            let (queue, queued) = mpsc::unbounded_channel();
            let source = Arc::new(Source {
                name: name.clone(),
                login: client.security.sasl.clone(),
                has_login: client.security.has_login(),
                open_resources,
                restricted_resources: RestrictedResources::None.into(),
                gaps: Arc::new(Gaps::new(env)),
                producers: Arc::clone(&producers),
                cluster_id: OnceLock::new(),
                client: OnceLock::new(),
                queue,
            });
            let saving = connector.clone().keep_saved(name.clone(), client.clone());
            tasks.spawn_until("saving a source's addresses", stop.clone(), saving.boxed());
            let run = Arc::clone(&source).run(
                client,
                connector.clone(),
                stores.main.clone(),
                queued,
                tasks.clone(),
            );
            let confirmed = identity.confirmed.clone().cancelled_owned();
            // Its queues to the leaders end with it.
            tasks.spawn_until("forwarding", stop.clone(), confirmed.then(|()| run).boxed());
            Ok(source)
        };
        let sources: Vec<_> = match topic_linked_to_original(image) {
            Some(topic) => {
                tracing::warn!(
                    topic,
                    "this restored cluster ignores `sources`, because it has topics that were linked to the \
                     original cluster; fix: delete those topics or their config towpath.mirror.link, and restart \
                     the brokers"
                );
                Vec::new()
            }
            None => broker.sources.iter().map(open).collect::<Result<_, Problem>>()?,
        };
        let linked = BTreeSet::from_iter(crate::topic_use::linked_sources(image));
        let mut saved_restrictions = HashMap::new();
        if open_resources == OpenResources::All && topic_linked_to_original(image).is_none() {
            for &cluster_id in &linked {
                let saved = RestrictedResources::load(&*stores.main, cluster_id, env).await;
                saved_restrictions.extend(saved.map(|saved| (cluster_id.to_owned(), saved)));
            }
        }
        if !sources.is_empty() {
            let confirming = identity.clone().confirm(stores, !linked.is_empty());
            tasks.spawn_until("the check for a copied store", stop.clone(), confirming.boxed());
        }
        Ok(Forwarding {
            producers,
            members: ForwardedClients::default(),
            sources,
            open_resources,
            saved_restrictions,
            identity,
            tasks,
            stop,
        })
    }

    /// A linking service runs families on this broker, so the store is not an unused copy.
    pub fn claimed_by(&self, claims: &[FamilyClaim]) {
        if claims.iter().any(|claim| !claim.is_released) {
            self.identity.claimed.cancel();
        }
    }

    /// Whatever is still queued is dropped. Call it once no client waits any more.
    pub fn close(&self) {
        self.stop.cancel();
    }

    /// Its background tasks.
    pub fn tasks(&self) -> &Background {
        &self.tasks
    }

    /// The client of the source with this cluster id.
    ///
    /// # Errors
    /// As [`Forwarding::source`].
    pub fn client(&self, cluster_id: &str) -> Result<&Client, NotForwarded> {
        self.source(cluster_id)?.client.get().ok_or(NotForwarded::NotYet)
    }

    /// The source with this cluster id.
    ///
    /// # Errors
    /// It is not, or not yet, known.
    pub fn source(&self, cluster_id: &str) -> Result<&Source, NotForwarded> {
        let of_cluster = |source: &&Arc<Source>| source.cluster_id.get().is_some_and(|id| id == cluster_id);
        if let Some(source) = self.sources.iter().find(of_cluster) {
            return Ok(source);
        }
        let all_known = self.sources.iter().all(|source| source.cluster_id.get().is_some());
        Err(if all_known { NotForwarded::Unknown } else { NotForwarded::NotYet })
    }
}

/// A restored cluster has the mirror topics, routes and open transactions of the original, which may still run.
/// By forwarding, it would write to the source, take partitions from the source's consumers, and abort the
/// original's transactions there.
fn topic_linked_to_original(image: &Image) -> Option<&str> {
    let mut linked = image.topics_by_name.values().filter(|topic| topic.active_link().is_some());
    linked.find(|topic| image.backups.linked_at_restore.contains(&topic.id)).map(|topic| topic.name.as_str())
}

impl Source {
    /// This broker's principal there, if it logs in by SASL and knows the name. The subject of an issued
    /// token is known after the first login.
    pub fn principal(&self) -> Option<String> {
        self.login.as_ref()?.principal()
    }

    pub fn offers(&self, capability: Capability) -> bool {
        self.client.get().is_some_and(|client| client.offers(capability))
    }

    /// Sends batches. Those of one client ID and partition arrive in the order of calls. The receiver gets no
    /// response if the broker stops. If the caller drops the receiver, batches that have not been sent are
    /// discarded.
    pub fn forward(
        &self,
        records: Records,
        mut request: ProduceSettings,
        admission: Admission,
        tracked: InFlight,
    ) -> oneshot::Receiver<Acknowledged> {
        let (answer, answered) = oneshot::channel();
        // The client does not wait for the answer to 0, but what the source refuses is counted.
        if request.acks == 0 {
            request.acks = 1;
        }
        let (in_flight, usage) = Default::default();
        let _ = self.queue.send(Forwarded { records, request, answer, admission, tracked, in_flight, usage });
        answered
    }

    /// Records that the source already has these batches and that the mirror has copied them. Later batches
    /// no longer wait for them.
    pub fn mark_mirrored(&self, records: &Records) {
        self.gaps.admits(records);
    }

    async fn run(
        self: Arc<Self>,
        config: ClientConfig,
        connector: Connector,
        store: Arc<dyn ObjectStore>,
        queued: mpsc::UnboundedReceiver<Forwarded>,
        tasks: Background,
    ) {
        let client = connector.connect(&self.name, config).await;
        if self.open_resources == OpenResources::None {
            return self.route(client, queued, tasks).await;
        }
        self.check_restrictions(&client).boxed().await;
        tokio::select! {
            biased;
            () = self.route(client.clone(), queued, tasks) => {}
            () = self.watch_restrictions(&client, &*store).boxed() => {}
        }
    }

    async fn route(&self, client: Client, mut queued: mpsc::UnboundedReceiver<Forwarded>, tasks: Background) {
        let _ = self.client.set(client.clone());
        let _ = self.cluster_id.set(client.cluster_id());
        tracing::info!(
            source = self.name,
            cluster = client.cluster_id(),
            "forwarding produce requests to the source"
        );
        let mut routes = Routes {
            client,
            gaps: Arc::clone(&self.gaps),
            producers: Arc::clone(&self.producers),
            tasks,
            leaders: HashMap::new(),
            last: HashMap::new(),
            pruned_at: ROUTES_PRUNED_MIN,
        };
        // A topic that is looked up holds up nobody but its own producers.
        let mut waiting: HashMap<String, Vec<Forwarded>> = HashMap::new();
        let mut lookups = FuturesUnordered::new();
        loop {
            let forwarded = tokio::select! {
                biased;
                Some((topic, found)) = lookups.next() => {
                    for forwarded in waiting.remove(&topic).unwrap_or_default() {
                        routes.send(&found, forwarded);
                    }
                    continue;
                }
                forwarded = queued.recv() => match forwarded {
                    Some(forwarded) => forwarded,
                    None => return,
                },
            };
            let topic = forwarded.records.topic.clone();
            if let Some(waiting) = waiting.get_mut(&topic) {
                waiting.push(forwarded);
                continue;
            }
            // Known as a rule.
            match routes.client.topic(&topic).now_or_never() {
                Some(Ok(found)) => routes.send(&Ok(found), forwarded),
                _ => {
                    waiting.insert(topic.clone(), vec![forwarded]);
                    let client = routes.client.clone();
                    lookups.push(async move {
                        let found = client.topic(&topic).await;
                        (topic, found)
                    });
                }
            }
        }
    }
}

/// The ways to a source's leaders.
struct Routes {
    client: Client,
    gaps: Arc<Gaps>,
    producers: Arc<RecentProducers>,
    tasks: Background,
    leaders: HashMap<i32, ConnectionPool>,
    /// Where a client's last batches of a partition went, and whether some are still on their way.
    last: HashMap<ClientPartition, (i32, Arc<()>)>,
    /// The size at which `last` is pruned next.
    pruned_at: usize,
}

#[derive(PartialEq, Eq, Hash)]
struct ClientPartition {
    client_id: Arc<str>,
    topic: String,
    partition: i32,
}

impl Routes {
    fn send(&mut self, found: &Result<Arc<TopicMetadata>, ClientError>, mut forwarded: Forwarded) {
        let leader = match leader_of(found, &forwarded.records) {
            Ok(leader) => leader,
            Err((code, why)) => return self.refuse(forwarded, code, &why),
        };
        if self.last.len() >= self.pruned_at {
            self.last.retain(|_, (_, in_flight)| Arc::strong_count(in_flight) > 1);
            self.pruned_at = ROUTES_PRUNED_MIN.max(2 * self.last.len());
        }
        let partition = ClientPartition {
            client_id: Arc::clone(&forwarded.request.client_id),
            topic: forwarded.records.topic.clone(),
            partition: forwarded.records.partition,
        };
        let (last, in_flight) = self.last.entry(partition).or_insert_with(|| (leader, Arc::default()));
        if *last != leader && Arc::strong_count(in_flight) > 1 {
            let why = "the partition's leader has changed, and earlier requests are still in flight";
            return self.refuse(forwarded, ResponseError::NotLeaderOrFollower, why);
        }
        *last = leader;
        forwarded.in_flight = Arc::clone(in_flight);
        let open = || {
            let (queue, queued) = mpsc::unbounded_channel();
            let (client, gaps) = (self.client.clone(), Arc::clone(&self.gaps));
            let leader = Leader { client, id: leader, gaps, producers: Arc::clone(&self.producers) };
            self.tasks.spawn("forwarding", leader.run(queued));
            queue
        };
        let pool = self.leaders.entry(leader).or_default();
        let (queue, usage) = pool.assign(&forwarded.request.client_id, self.client.env().elapsed(), open);
        forwarded.usage = usage;
        let _ = queue.send(forwarded);
    }

    fn refuse(&self, forwarded: Forwarded, code: ResponseError, why: &str) {
        self.gaps.refused(&forwarded.records);
        if code.is_retriable() {
            self.client.forget_route(&leader::route(&forwarded.records));
        }
        forwarded.refuse(code, why);
    }
}

/// The broker that leads a partition, as the source has told last.
fn leader_of(
    found: &Result<Arc<TopicMetadata>, ClientError>,
    records: &Records,
) -> Result<i32, (ResponseError, String)> {
    let topic = found.as_ref().map_err(refusal)?;
    match topic.partition(records.partition).map(|partition| partition.leader) {
        Some(Some(leader)) => Ok(leader),
        Some(None) => {
            Err((ResponseError::LeaderNotAvailable, "the partition has no leader on the source".to_owned()))
        }
        None => {
            let why = "the source has no such partition".to_owned();
            Err((ResponseError::UnknownTopicOrPartition, why))
        }
    }
}

/// What a producer is told when the source cannot be asked: to try again, unless the source has refused.
fn refusal(error: &ClientError) -> (ResponseError, String) {
    let code = match error {
        // The batches may stand at the source. Clients send them again on this one, too.
        ClientError::OutcomeUnknown { .. } => ResponseError::RequestTimedOut,
        error => error.code().unwrap_or(ResponseError::NotLeaderOrFollower),
    };
    (code, format!("the source of this topic: {error}"))
}

impl Forwarded {
    fn transactional_id(&self) -> Option<&str> {
        match &self.admission {
            Admission::Gate { .. } => None,
            Admission::Transaction(id) => Some(id),
        }
    }

    fn refuse(self, code: ResponseError, why: &str) {
        let response = PartitionProduceResponse::default()
            .with_index(self.records.partition)
            .with_error_code(code.code())
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(-1)
            .with_error_message(Some(StrBytes::from_string(why.to_owned())));
        let _ = self.answer.send(Acknowledged { response, end: None, wal_end: None, throttle_ms: 0 });
    }
}
