//! The client of one cluster: finds the broker for each request and retries what may be retried.
//!
//! The calls that connect or fetch metadata return boxed futures. An `async fn` would add its state to the
//! future of every caller, and every crate that awaits it would compile it again.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, select_ok};
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::protocol::{Request, VersionRange};
use towpath_env::Env;
use towpath_env::retry::{Failure, RetryPolicy, retry};

use super::admin::{LoggedCommits, only, owned};
use super::cache::Cache;
use super::capability::Capability;
use super::cluster::{Broker, ClusterMetadata, TopicMetadata};
use super::config::ClientConfig;
use super::connection::Connection;
use super::error::ClientError;
use super::observer::{Member, Outcomes};
use super::pool::Pool;
use super::route::fetch_metadata;
use super::versions::{client_versions, encodable};
use super::{dial, retriable};
use crate::private::{
    DESCRIBE_BROKERS, DescribeBrokersResponse, GroupOp, INSPECT_STORE, InspectStoreRequest,
    InspectStoreResponse, LINK_GROUP, LINK_TOPICS, LinkGroupRequest, LinkGroupResponse, LinkTopicsRequest,
    LinkTopicsResponse, MIRROR_APPEND, MirrorAppendRequest, MirrorAppendResponse, TOPIC_USE, TopicUseRequest,
    TopicUseResponse,
};

/// How long to retry for an unknown topic: it may be new, and brokers learn of it one after the other.
pub(super) const TOPIC_UNKNOWN_MAX: Duration = Duration::from_secs(2);

/// Which broker a request is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum To {
    /// Any broker.
    Any,
    /// The controller (KRaft brokers forward to it).
    Controller,
    /// The broker of this id.
    Broker(i32),
    /// The coordinator of this consumer group.
    Coordinator(String),
    /// The coordinator of this transactional id.
    TransactionCoordinator(String),
    /// The leader of this topic and partition.
    Leader(String, i32),
}

/// A client of one cluster. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    pub(super) inner: Arc<Inner>,
    /// Whether a failed attempt is repeated within the request timeout.
    pub(super) retries: bool,
}

pub(super) struct Inner {
    pub(super) config: ClientConfig,
    pub(super) env: Env,
    pub(super) pool: Pool,
    pub(super) cache: Cache,
    pub(super) observer: OnceLock<Member>,
    /// By group. Any hanging transaction makes the unstable part of the log grow, which a move must not read
    /// again while it pauses a group.
    pub(super) logged_commits: parking_lot::Mutex<HashMap<String, Arc<tokio::sync::Mutex<LoggedCommits>>>>,
}

impl Client {
    /// Connects to the first bootstrap address that responds, or else to a remembered broker of the pinned
    /// cluster, and fetches the cluster's metadata from it.
    ///
    /// # Errors
    /// The error of the last bootstrap address; each address is tried once.
    pub fn connect(config: ClientConfig, env: Env) -> BoxFuture<'static, Result<Client, ClientError>> {
        Box::pin(async move {
            config.validate()?;
            // `validate` has checked that there is an address.
            let mut last = ClientError::config("no bootstrap address", "set `bootstrap`");
            for address in &config.bootstrap {
                match Client::connect_through(address.clone(), config.clone(), env.clone()).await {
                    Ok(client) => return Ok(client),
                    Err(error) => last = error,
                }
            }
            let mut attempts = Vec::new();
            for address in config.pin.brokers() {
                if !config.bootstrap.contains(&address) {
                    attempts.push(Client::connect_through(address, config.clone(), env.clone()));
                }
            }
            if attempts.is_empty() {
                return Err(last);
            }
            select_ok(attempts).await.map(|(client, _)| client).map_err(|_| last)
        })
    }

    /// As [`Client::connect`], but the first connection is only attempted to `address`.
    ///
    /// # Errors
    /// The error of that address.
    pub fn connect_through(
        address: String,
        config: ClientConfig,
        env: Env,
    ) -> BoxFuture<'static, Result<Client, ClientError>> {
        Box::pin(async move {
            let client = Client::unconnected(config, env);
            client.bootstrap_from(&address).await?;
            client.config().security.adapt_to(client.managed_service());
            Ok(client)
        })
    }

    pub(super) fn unconnected(config: ClientConfig, env: Env) -> Client {
        Client {
            inner: Arc::new(Inner {
                config,
                env,
                pool: Pool::default(),
                cache: Cache::default(),
                observer: OnceLock::new(),
                logged_commits: Default::default(),
            }),
            retries: true,
        }
    }

    pub(super) fn without_retries(&self) -> Client {
        Client { inner: self.inner.clone(), retries: false }
    }

    pub(super) fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::within(if self.retries { self.inner.config.request_timeout } else { Duration::ZERO })
    }

    async fn bootstrap_from(&self, address: &str) -> Result<(), ClientError> {
        let connection = self.inner.pool.get(address, &self.inner.config, &self.inner.env).await?;
        let answer = fetch_metadata(&connection, Some(&[]), &self.inner.config.pin).await;
        let answer =
            answer.map_err(|error| dial::explain_first_call(error, self.inner.config.security.protocol))?;
        self.learn(&answer);
        Ok(())
    }

    pub fn cluster_id(&self) -> String {
        self.inner.cache.cluster_id()
    }

    /// The brokers, from the latest metadata.
    pub fn brokers(&self) -> Vec<Broker> {
        self.inner.cache.brokers()
    }

    /// The controller's broker id, from the latest metadata.
    pub fn controller(&self) -> Option<i32> {
        self.inner.cache.controller().map(|broker| broker.id)
    }

    /// The client's configuration.
    pub fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    /// The client's clock and randomness.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// Fetches the metadata of these topics; unknown ones have an error. Never creates topics.
    ///
    /// # Errors
    /// No broker answered within the request timeout.
    pub async fn metadata<T: AsRef<str>>(&self, topics: &[T]) -> Result<ClusterMetadata, ClientError> {
        self.metadata_of(owned(topics)).await
    }

    /// Fetches the metadata of all topics.
    ///
    /// # Errors
    /// As [`Client::metadata`].
    pub async fn metadata_all(&self) -> Result<ClusterMetadata, ClientError> {
        let listed = self.batched(|all| &all.all_topics, vec![()], request_all_topics).await?;
        let metadata = Arc::unwrap_or_clone(only(listed)?);
        self.learn(&metadata);
        Ok(metadata)
    }

    /// As [`Client::metadata_all`], for a long-lived client that uses few of the topics, and must not keep
    /// the others in its cache.
    pub fn metadata_all_uncached(&self) -> BoxFuture<'_, Result<ClusterMetadata, ClientError>> {
        Box::pin(async move {
            let client = self.for_slow_request();
            self.retrying(|| async {
                client.fetch_uncached(None).await.map_err(|error| self.failure(error, true))
            })
            .await
        })
    }

    fn metadata_of(&self, topics: Vec<String>) -> BoxFuture<'_, Result<ClusterMetadata, ClientError>> {
        Box::pin(async move {
            if topics.is_empty() {
                return self.refresh_with_retries(&[]).await;
            }
            let outcomes = self.batched(|all| &all.metadata, topics, request_metadata).await?;
            let names = Vec::from_iter(outcomes.keys().cloned());
            let all = only(outcomes)?;
            let topics =
                names.into_iter().filter_map(|name| Some((name.clone(), all.topics.get(&name)?.clone())));
            let metadata = ClusterMetadata {
                cluster_id: all.cluster_id.clone(),
                brokers: all.brokers.clone(),
                controller: all.controller,
                topics: topics.collect(),
            };
            self.learn(&metadata);
            Ok(metadata)
        })
    }

    async fn refresh_with_retries(&self, topics: &[&str]) -> Result<ClusterMetadata, ClientError> {
        self.retrying(|| async {
            self.refresh(Some(topics)).await.map_err(|error| self.failure(error, true))
        })
        .await
    }

    /// The metadata of one topic, from the cache unless it is missing or too old.
    ///
    /// # Errors
    /// As [`Client::metadata`]; [`ClientError::Kafka`] when the topic does not exist.
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        self.retrying(|| async { self.cached_topic(name).await.map_err(|error| self.failure(error, true)) })
            .await
    }

    /// Sends a request to the right broker, in the highest version that both sides support. Retries within
    /// the request timeout after a retriable error code, and after a lost connection if the request is
    /// idempotent. When time runs out, returns the last response with its error codes.
    ///
    /// A request about several partitions is retried only if all of them failed with a retriable error; an
    /// unknown topic only for two seconds. Requests that a broker holds (JoinGroup, SyncGroup, long fetches)
    /// block all other requests to that broker: use a separate [`Client::connection`] for them.
    ///
    /// # Errors
    /// Never for an error code inside the response: the caller checks those.
    pub async fn send<R: Request + 'static>(&self, to: To, request: R) -> Result<R::Response, ClientError> {
        self.send_with_retries(to, &request, client_versions::<R>()).await
    }

    /// [`Client::send`] in a version that the caller chose.
    ///
    /// # Errors
    /// As [`Client::send`]; [`ClientError::Unsupported`] when the broker does not support the version.
    pub async fn send_version<R: Request + 'static>(
        &self,
        to: To,
        request: R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        self.send_with_retries(to, &request, VersionRange { min: version, max: version }).await
    }

    /// [`Client::send`] in a version no higher than `max`.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub async fn send_up_to<R: Request + 'static>(
        &self,
        to: To,
        request: R,
        max: i16,
    ) -> Result<R::Response, ClientError> {
        self.send_with_retries(to, &request, up_to::<R>(max)).await
    }

    async fn send_with_retries<R: Request + 'static>(
        &self,
        to: To,
        request: &R,
        versions: VersionRange,
    ) -> Result<R::Response, ClientError> {
        if let Some(lane) = self.lane_for_api(R::KEY) {
            let shared = Box::pin(lane.client.send_unshared(&to, request, versions));
            if let Some(result) = lane.response(self, R::KEY, shared).await {
                return result;
            }
        }
        self.send_unshared(&to, request, versions).await
    }

    async fn send_unshared<R: Request + 'static>(
        &self,
        to: &To,
        request: &R,
        versions: VersionRange,
    ) -> Result<R::Response, ClientError> {
        let started = self.inner.env.elapsed();
        let outcome = self.retrying(|| self.attempt(to, request, versions, started)).await;
        match outcome {
            Ok(response) | Err(Attempt::Answered(response)) => Ok(response),
            Err(Attempt::Failed(error)) => Err(error),
        }
    }

    async fn attempt<R: Request + 'static>(
        &self,
        to: &To,
        request: &R,
        versions: VersionRange,
        started: Duration,
    ) -> Result<R::Response, Failure<Attempt<R::Response>>> {
        let topic_wait_over = || self.inner.env.elapsed() > started + TOPIC_UNKNOWN_MAX;
        let idempotent = retriable::is_idempotent(R::KEY);
        let sent = self.send_within(to, request, versions).await;
        let response = match sent {
            Ok(response) => response,
            Err(error) => {
                self.forget(to, true, true);
                let unknown_topic = error.code().is_some_and(retriable::is_topic_unknown);
                let failure = self.failure(error, idempotent);
                return Err(match failure {
                    Failure::Transient(error) if !(unknown_topic && topic_wait_over()) => {
                        Failure::Transient(Attempt::Failed(error))
                    }
                    Failure::Transient(error) | Failure::Permanent(error) => {
                        Failure::Permanent(Attempt::Failed(error))
                    }
                });
            }
        };
        let verdict = retriable::judge(R::KEY, &response);
        self.forget(to, verdict.metadata_stale, verdict.coordinator_stale);
        // A caller that watches the throttle time waits for it. A retry here would time out on the muted
        // connection.
        if verdict.throttled && self.inner.config.throttle_watch.is_some() {
            return Ok(response);
        }
        if verdict.retry && !(verdict.topic_unknown && topic_wait_over()) {
            return Err(Failure::Transient(Attempt::Answered(response)));
        }
        Ok(response)
    }

    /// One attempt, on the shared connection, in a version no higher than `max`.
    ///
    /// # Errors
    /// As [`Client::send_version`].
    pub async fn send_once<R: Request + 'static>(
        &self,
        to: &To,
        request: &R,
        max: Option<i16>,
    ) -> Result<R::Response, ClientError> {
        self.send_within(to, request, max.map_or_else(client_versions::<R>, up_to::<R>)).await
    }

    async fn send_within<R: Request + 'static>(
        &self,
        to: &To,
        request: &R,
        versions: VersionRange,
    ) -> Result<R::Response, ClientError> {
        let connection = self.shared_connection(to).await?;
        let version = connection.versions().choose::<R>(connection.address(), versions)?;
        connection.begin(request, version).await?.wait().await
    }

    /// Opens a connection for the caller alone, for long polls, pipelining and requests that a broker holds.
    ///
    /// # Errors
    /// The broker is unknown or unreachable; there are no retries.
    pub async fn connection(&self, to: To) -> Result<Arc<Connection>, ClientError> {
        self.connection_with(to, &self.inner.config).await
    }

    /// As [`Client::connection`], with another client ID or other limits.
    ///
    /// # Errors
    /// As [`Client::connection`].
    pub async fn connection_with(
        &self,
        to: To,
        config: &ClientConfig,
    ) -> Result<Arc<Connection>, ClientError> {
        let address = match self.resolve(&to).await? {
            Some(broker) => broker.address,
            None => self.shared_connection(&To::Any).await?.address().to_owned(),
        };
        let opened = dial::open(&address, config, &self.inner.env).await;
        if opened.is_err() {
            self.forget(&to, true, true);
        }
        opened.map(Arc::new).map_err(|error| self.explain_advertised(error, &address))
    }

    /// The [round trip](Connection::round_trip) of the connection that [`Client::send`] uses for `to`.
    ///
    /// # Errors
    /// The broker is unknown or unreachable.
    pub async fn round_trip(&self, to: &To) -> Result<std::time::Duration, ClientError> {
        Ok(self.shared_connection(to).await?.round_trip())
    }

    /// Sends a request to which the broker responds at once.
    ///
    /// # Errors
    /// The broker does not respond.
    pub async fn ping(&self, broker: i32) -> Result<(), ClientError> {
        only(self.batched(|all| &all.pings, vec![broker], request_pings).await?)
    }

    /// Drops the cache entries for `to`, after a response on a [`Client::connection`] has shown that they are
    /// stale.
    pub fn forget_route(&self, to: &To) {
        self.forget(to, true, true);
    }

    /// Appends to mirror topics of a Towpath broker. Retries with an unknown outcome too, since the broker
    /// recognises replays.
    ///
    /// # Errors
    /// Never for an error code inside the response.
    pub async fn mirror_append(
        &self,
        to: To,
        request: &MirrorAppendRequest,
    ) -> Result<MirrorAppendResponse, ClientError> {
        let body = request.encode();
        let answer = self.send_private(&to, "MirrorAppend", MIRROR_APPEND, body).await?;
        MirrorAppendResponse::decode(answer).map_err(|error| self.malformed("MirrorAppend", &error))
    }

    /// Sends an operation to a group's coordinator on a Towpath broker. All operations are idempotent and
    /// retried.
    ///
    /// # Errors
    /// Never for an error inside the response.
    pub fn link_group<'a>(
        &'a self,
        request: &'a LinkGroupRequest,
    ) -> BoxFuture<'a, Result<LinkGroupResponse, ClientError>> {
        Box::pin(async move {
            // The client of a lane has no observer, so it sends the request itself.
            if request.op == GroupOp::Describe
                && let Some(lane) = self.short_lane()
                && let Some(result) = lane.response(self, LINK_GROUP, lane.client.link_group(request)).await
            {
                return result;
            }
            let to = To::Coordinator(request.group.clone());
            self.retrying(|| async {
                let body = vec![request.encode()];
                let answer = self.send_private(&to, "LinkGroup", LINK_GROUP, body).await;
                let answer = answer.map_err(Failure::Permanent)?;
                let answer = LinkGroupResponse::decode(&answer)
                    .map_err(|error| Failure::Permanent(self.malformed("LinkGroup", &error)))?;
                let code = answer
                    .error
                    .as_ref()
                    .and_then(|error| kafka_protocol::ResponseError::try_from_code(error.code));
                match code {
                    Some(code) if code.is_retriable() => {
                        self.forget(&to, false, retriable::is_coordinator_stale(code));
                        let message = answer.error.map(|error| error.message);
                        let subject = format!("group {}", request.group);
                        Err(Failure::Transient(ClientError::Kafka {
                            api: "LinkGroup",
                            subject,
                            code,
                            message,
                        }))
                    }
                    _ => Ok(answer),
                }
            })
            .await
        })
    }

    /// Sends an operation on the producers of topics to a Towpath broker. All operations are idempotent and
    /// retried.
    ///
    /// # Errors
    /// Never for an error inside the response.
    pub async fn link_topics(&self, request: &LinkTopicsRequest) -> Result<LinkTopicsResponse, ClientError> {
        if let Some(lane) = self.lane_for_link_topics(request)
            && let Some(result) =
                lane.response(self, LINK_TOPICS, Box::pin(lane.client.send_link_topics(request))).await
        {
            return result;
        }
        self.send_link_topics(request).await
    }

    async fn send_link_topics(&self, request: &LinkTopicsRequest) -> Result<LinkTopicsResponse, ClientError> {
        let response = self.send_private(&To::Any, "LinkTopics", LINK_TOPICS, vec![request.encode()]).await?;
        LinkTopicsResponse::decode(&response).map_err(|error| self.malformed("LinkTopics", &error))
    }

    /// Queries a Towpath broker about its store.
    ///
    /// # Errors
    /// Never for an error inside the response.
    pub async fn inspect_store(
        &self,
        to: &To,
        request: &InspectStoreRequest,
    ) -> Result<InspectStoreResponse, ClientError> {
        let client = if *request == InspectStoreRequest::Examine { self.for_slow_request() } else { self };
        let answer = client.send_private(to, "InspectStore", INSPECT_STORE, vec![request.encode()]).await?;
        InspectStoreResponse::decode(&answer).map_err(|error| self.malformed("InspectStore", &error))
    }

    /// Queries a Towpath broker about all brokers of its store.
    ///
    /// # Errors
    /// Never for an error inside the response.
    pub async fn describe_brokers(&self) -> Result<DescribeBrokersResponse, ClientError> {
        let answer = self.send_private(&To::Any, "DescribeBrokers", DESCRIBE_BROKERS, Vec::new()).await?;
        DescribeBrokersResponse::decode(&answer).map_err(|error| self.malformed("DescribeBrokers", &error))
    }

    /// Queries the brokers of a Towpath cluster about their clients' use of topics.
    ///
    /// # Errors
    /// Never for an error inside the response.
    pub async fn topic_use(&self, request: &TopicUseRequest) -> Result<TopicUseResponse, ClientError> {
        let client = self.for_slow_request();
        let response = client.send_private(&To::Any, "TopicUse", TOPIC_USE, vec![request.encode()]).await?;
        TopicUseResponse::decode(&response).map_err(|error| self.malformed("TopicUse", &error))
    }

    async fn send_private(
        &self,
        to: &To,
        api: &'static str,
        api_key: i16,
        body: Vec<bytes::Bytes>,
    ) -> Result<bytes::Bytes, ClientError> {
        const ONLY: VersionRange = VersionRange { min: 0, max: 0 };
        self.retrying(|| async {
            let sent = async {
                let connection = self.shared_connection(to).await?;
                let version = connection.versions().choose_key(api_key, api, connection.address(), ONLY)?;
                connection.begin_raw(api, api_key, version, body.clone()).await?.wait().await
            };
            sent.await.map_err(|error| {
                self.forget(to, true, true);
                self.failure(error, true)
            })
        })
        .await
    }

    /// As [`Client::supports`] for any one broker, but connects if there is no connection.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn check_supports(&self, api_key: i16, version: i16) -> Result<bool, ClientError> {
        Ok(self.shared_connection(&To::Any).await?.versions().supports(api_key, version))
    }

    /// Whether every broker connected to so far supports this version of an API.
    pub fn supports(&self, api_key: i16, version: i16) -> bool {
        let brokers = self.inner.pool.versions();
        !brokers.is_empty() && brokers.iter().all(|versions| versions.supports(api_key, version))
    }

    /// Whether every broker connected to so far offers a capability.
    pub fn offers(&self, capability: Capability) -> bool {
        let brokers = self.inner.pool.versions();
        !brokers.is_empty() && brokers.iter().all(|versions| versions.offers(capability))
    }

    /// Closes all shared connections. Later calls open new ones.
    pub fn close(&self) {
        self.inner.pool.close();
    }

    /// Retries within the request timeout.
    pub(super) async fn retrying<T, E, F, Fut>(&self, attempt: F) -> Result<T, E>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Failure<E>>>,
    {
        retry(&self.inner.env, self.retry_policy(), attempt).await
    }

    /// Whether a failed attempt may be retried. `idempotent`: even if its outcome is unknown.
    pub(super) fn failure(&self, error: ClientError, idempotent: bool) -> Failure<ClientError> {
        let lost = matches!(error, ClientError::OutcomeUnknown { .. });
        if error.is_retriable() || (idempotent && lost) {
            Failure::Transient(error)
        } else {
            Failure::Permanent(error)
        }
    }

    fn malformed(&self, api: &'static str, error: &dyn std::fmt::Display) -> ClientError {
        ClientError::Malformed {
            address: self.inner.config.bootstrap.join(","),
            api,
            reason: error.to_string(),
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({}, cluster {})", self.inner.config.bootstrap.join(","), self.cluster_id())
    }
}

fn request_metadata(client: &Client, topics: Vec<String>) -> Outcomes<'_, String, Arc<ClusterMetadata>> {
    Box::pin(async move {
        let names = Vec::from_iter(topics.iter().map(String::as_str));
        let all = Arc::new(client.refresh_with_retries(&names).await?);
        Ok(topics.into_iter().map(|name| (name, Ok(all.clone()))).collect())
    })
}

fn request_pings(client: &Client, brokers: Vec<i32>) -> Outcomes<'_, i32, ()> {
    let pings = brokers.into_iter().map(move |broker| async move {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        (broker, client.send(To::Broker(broker), request).await.map(drop))
    });
    Box::pin(async move { Ok(futures::future::join_all(pings).await.into_iter().collect()) })
}

fn request_all_topics(client: &Client, _: Vec<()>) -> Outcomes<'_, (), Arc<ClusterMetadata>> {
    Box::pin(async move { Ok([((), Ok(Arc::new(client.metadata_all_uncached().await?)))].into()) })
}

fn up_to<R: Request>(max: i16) -> VersionRange {
    encodable::<R>().intersect(&VersionRange { min: 0, max })
}

/// The result of an attempt that did not succeed.
enum Attempt<A> {
    Answered(A),
    Failed(ClientError),
}
