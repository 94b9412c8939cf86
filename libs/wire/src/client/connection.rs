//! One pipelined connection to one broker: requests are sent in order without waiting for responses, which
//! arrive in the same order (the protocol guarantees it) and are matched by correlation id.
//!
//! A request that was handed to the writer counts as written: if the connection ends before its response, its
//! outcome is unknown. Dropping a call does not harm the connection: its response is read and discarded.
//!
//! A broker may limit the lifetime of an authentication (`connections.max.reauth.ms`) and closes connections
//! that send a request afterwards. So the first request late in a session re-authenticates first, on the same
//! connection (KIP-368).

use std::any::Any;
use std::marker::PhantomData;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::protocol::{Request, VersionRange};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{RwLock, RwLockReadGuard, Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use towpath_env::Env;

use super::codec::{Frame, api_name, decode, encode, frame_body, throttle_time_ms};
use super::config::{ClientConfig, Security};
use super::error::ClientError;
use super::pipe::{Lost, Outgoing, Pipe};
use super::sasl;
use super::throttle::ThrottleReporter;
use super::versions::{ApiVersions, client_versions, encodable};

/// The part of a session's lifetime after which the client re-authenticates. Kafka's own clients use 85 to 95
/// %.
const REAUTHENTICATE_AFTER: f64 = 0.85;

/// From this round trip on, a broker counts as being in another data center.
pub const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(10);

/// A live connection. Dropping the last reference closes it.
pub struct Connection {
    pipe: Arc<Pipe>,
    queue: mpsc::UnboundedSender<Outgoing>,
    slots: Arc<Semaphore>,
    pub(super) client_id: String,
    /// On the monotonic clock.
    pub(super) opened_at: Duration,
    in_flight_max: usize,
    attempt_timeout: Duration,
    env: Env,
    versions: OnceLock<ApiVersions>,
    security: Security,
    /// When to re-authenticate, on the environment's monotonic clock; `None`: the session does not expire.
    reauthenticate_at: Mutex<Option<Duration>>,
    /// Read-locked while a request is queued, write-locked during re-authentication: a broker accepts no
    /// other request between the messages of an authentication.
    session_lock: RwLock<()>,
}

impl Connection {
    /// Connects to one broker and authenticates, without requesting metadata. `config.bootstrap` is not used.
    ///
    /// # Errors
    /// The broker is unreachable or rejects the credentials; there are no retries.
    pub async fn open(address: &str, config: &ClientConfig, env: &Env) -> Result<Connection, ClientError> {
        super::dial::open(address, config, env).await
    }

    /// Starts reading and writing on an established stream. Nothing is negotiated yet.
    pub(super) fn start(
        address: String,
        reader: impl AsyncRead + Unpin + Send + 'static,
        writer: impl AsyncWrite + Unpin + Send + 'static,
        config: &ClientConfig,
        env: &Env,
    ) -> Connection {
        let (queue, queued) = mpsc::unbounded_channel();
        let throttles = ThrottleReporter {
            watch: config.throttle_watch.clone(),
            log: config.throttle_log.clone(),
            client_id: config.client_id.clone(),
            env: env.clone(),
        };
        let pipe = Pipe::new(address, throttles);
        tokio::spawn(pipe.clone().write_all(writer, queued));
        tokio::spawn(pipe.clone().read_all(reader, config.response_bytes_max));
        Connection {
            pipe,
            queue,
            slots: Arc::new(Semaphore::new(config.in_flight_max)),
            client_id: config.client_id.clone(),
            opened_at: env.elapsed(),
            in_flight_max: config.in_flight_max,
            attempt_timeout: config.attempt_timeout,
            env: env.clone(),
            versions: OnceLock::new(),
            security: config.security.clone(),
            reauthenticate_at: Mutex::default(),
            session_lock: RwLock::default(),
        }
    }

    /// `host:port` of the broker.
    pub fn address(&self) -> &str {
        self.pipe.address()
    }

    /// The time of the fastest response so far, which leaves out most of the broker's own work.
    pub fn round_trip(&self) -> Duration {
        self.pipe.fastest_response().unwrap_or_default()
    }

    pub fn is_distant(&self) -> bool {
        self.round_trip() >= DISTANT_ROUND_TRIP
    }

    /// Whether the client's throttle log has a response of this API, on any connection, that is this recent.
    pub fn was_throttled_within(&self, api: &'static str, time: Duration) -> bool {
        let Some(throttle) = self.pipe.throttles.latest(api) else { return false };
        throttle.at_ms >= self.env.now_ms() - time.as_millis() as i64
    }

    /// The API versions that this broker supports.
    pub fn versions(&self) -> &ApiVersions {
        static NONE: OnceLock<ApiVersions> = OnceLock::new();
        self.versions.get().unwrap_or_else(|| NONE.get_or_init(ApiVersions::default))
    }

    pub(super) fn set_versions(&self, versions: ApiVersions) {
        // Set once, while the connection is being opened.
        let _ = self.versions.set(versions);
    }

    /// Authenticates if the configuration has credentials. Reads the secret again each time.
    ///
    /// # Errors
    /// [`ClientError::Authentication`], or [`ClientError::WrongProtocol`] when the listener has no SASL.
    pub(super) fn authenticate(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let Some(credentials) = &self.security.sasl else { return Ok(()) };
            let lifetime = sasl::authenticate(self, self.security.protocol, credentials, &self.env).await?;
            self.set_lifetime(lifetime);
            Ok(())
        })
    }

    /// Sets the time after which the broker ends the session; `None`: never.
    pub(super) fn set_lifetime(&self, lifetime: Option<Duration>) {
        *self.reauthenticate_at.lock() =
            lifetime.map(|lifetime| self.env.elapsed() + lifetime.mul_f64(REAUTHENTICATE_AFTER));
    }

    pub(super) fn accepts_zstd(&self) -> bool {
        self.versions().offers(super::Capability::Zstd) && !self.pipe.rejects_zstd.load(Ordering::Relaxed)
    }

    /// Ends the connection instead of writing to its socket once `condition` is false. This also stops a request
    /// that was queued or partly written when the process was suspended. Only the first call has an effect.
    pub fn send_only_while(&self, condition: impl Fn() -> bool + Send + Sync + 'static) {
        let _ = self.pipe.may_send.set(Box::new(condition));
    }

    /// Whether new requests may be sent.
    pub fn is_usable(&self) -> bool {
        !self.queue.is_closed() && self.pipe.closed_reason().is_none()
    }

    /// Whether it is usable, and has neither another owner nor a request in flight.
    pub(super) fn is_unused(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1
            && self.is_usable()
            && self.slots.available_permits() == self.in_flight_max
    }

    /// Why the connection ended, once it has.
    pub fn closed_reason(&self) -> Option<Arc<str>> {
        self.pipe.closed_reason()
    }

    /// Resolves when the connection has ended, with the reason.
    pub async fn closed(&self) -> Arc<str> {
        self.pipe.closed().await
    }

    /// Ends the connection. Requests that wait for responses fail with an unknown outcome.
    pub fn close(&self) {
        self.pipe.fail("closed by this client");
    }

    /// The version that [`Connection::send`] chooses for `R` on this broker.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`].
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        self.versions().choose::<R>(self.address(), client_versions::<R>())
    }

    /// The highest version of `R` up to `max` that this broker supports, for callers that fill a later
    /// version's fields.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`].
    pub fn version_up_to<R: Request>(&self, max: i16) -> Result<i16, ClientError> {
        let VersionRange { min, max: known } = encodable::<R>();
        self.versions().choose::<R>(self.address(), VersionRange { min, max: max.min(known) })
    }

    /// Sends a request in the highest version that both sides support and waits for the response. Never
    /// retries.
    ///
    /// # Errors
    /// Never for an error code inside the response: the caller checks those.
    pub async fn send<R: Request + 'static>(&self, request: R) -> Result<R::Response, ClientError> {
        let version = self.version::<R>()?;
        self.send_version(request, version).await
    }

    /// [`Connection::send`] in a version no higher than `max`, for requests whose meaning changes in later
    /// versions.
    ///
    /// # Errors
    /// As [`Connection::send`].
    pub async fn send_up_to<R: Request + 'static>(
        &self,
        request: R,
        max: i16,
    ) -> Result<R::Response, ClientError> {
        self.begin(&request, self.version_up_to::<R>(max)?).await?.wait().await
    }

    /// Sends a request in the given version and waits for the response.
    ///
    /// # Errors
    /// As [`Connection::send`].
    pub async fn send_version<R: Request + 'static>(
        &self,
        request: R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        self.begin(&request, version).await?.wait().await
    }

    /// Queues a request; the response can be awaited later. Requests are written in the order in which
    /// `begin` returned.
    ///
    /// # Errors
    /// [`ClientError::Busy`] when too many requests are in flight for the attempt timeout,
    /// [`ClientError::Disconnected`], [`ClientError::Encode`].
    pub async fn begin<R: Request + 'static>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<Pending<R>, ClientError> {
        let request_any: &dyn Any = request;
        if request_any.downcast_ref::<ProduceRequest>().is_some_and(|produce| produce.acks == 0) {
            return Err(ClientError::config(
                "a produce request with acks 0 has no response",
                "use acks 1 or -1",
            ));
        }
        // A broker closes the connection on an unknown version, which would look like a network fault.
        if let Some(versions) = self.versions.get() {
            versions.demand::<R>(self.address(), version)?;
        }
        let frame = encode(request, version, &self.client_id)?;
        let raw = self.begin_frame(api_name::<R>(), frame).await?;
        Ok(Pending { raw, version, may_recompress: false, request: PhantomData })
    }

    /// Returns the response's bytes after the correlation id, for ApiVersions, whose response version is not
    /// known in advance.
    pub(super) async fn send_undecoded<R: Request + 'static>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<Bytes, ClientError> {
        let frame = encode(request, version, &self.client_id)?;
        self.begin_frame(api_name::<R>(), frame).await?.wait().await
    }

    /// Queues a request that the `kafka-protocol` crate does not have, with request header version 1 and
    /// response header version 0. The parts of the body are written without a copy.
    ///
    /// # Errors
    /// As [`Connection::begin`].
    pub async fn begin_raw(
        &self,
        api: &'static str,
        api_key: i16,
        version: i16,
        body: Vec<Bytes>,
    ) -> Result<PendingRaw, ClientError> {
        self.begin_raw_as(&self.client_id, api, api_key, version, body).await
    }

    /// [`Connection::begin_raw`] under another client ID than the connection's.
    pub(super) async fn begin_raw_as(
        &self,
        client_id: &str,
        api: &'static str,
        api_key: i16,
        version: i16,
        body: Vec<Bytes>,
    ) -> Result<PendingRaw, ClientError> {
        let frame = frame_body(api_key, version, client_id, body).map_err(|reason| ClientError::Encode {
            api,
            version,
            reason: reason.to_owned(),
        })?;
        self.begin_frame(api, frame).await
    }

    /// Sends a Peer request once, and returns the body of its response.
    ///
    /// # Errors
    /// As [`Connection::begin`] and [`Pending::wait`].
    pub async fn peer(&self, payload: Bytes, timeout: Duration) -> Result<Bytes, ClientError> {
        self.begin_raw("Peer", crate::private::PEER, 0, vec![payload]).await?.wait_within(timeout).await
    }

    /// Sends one message of an authentication, whose caller holds the session lock.
    pub(super) async fn send_authenticating<R: Request + 'static>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let frame = encode(request, version, &self.client_id)?;
        let raw = self.queue_frame(api_name::<R>(), frame).await?;
        let sent = self.env.elapsed();
        let response =
            Pending::<R> { raw, version, may_recompress: false, request: PhantomData }.wait().await;
        response.map_err(|error| self.explain_sasl_timeout(error, sent))
    }

    /// As [`Connection::send_authenticating`], for a broker without SaslAuthenticate.
    pub(super) async fn send_token(&self, message: Bytes) -> Result<Bytes, ClientError> {
        let raw = self.queue_frame("SASL", Frame::token(message)).await?;
        let sent = self.env.elapsed();
        raw.wait().await.map_err(|error| self.explain_sasl_timeout(error, sent))
    }

    /// A broker rejects a login with an error or by closing the connection. A timeout says nothing about the
    /// credentials.
    fn explain_sasl_timeout(&self, error: ClientError, sent: Duration) -> ClientError {
        if self.env.elapsed().saturating_sub(sent) < self.attempt_timeout {
            return error;
        }
        super::dial::silent(self.address(), self.attempt_timeout)
    }

    async fn begin_frame(&self, api: &'static str, frame: Frame) -> Result<PendingRaw, ClientError> {
        let _guard = self.lock_session(api).await?;
        self.queue_frame(api, frame).await
    }

    /// Acquires the session lock for a request, after re-authenticating if the session is about to expire.
    async fn lock_session(&self, api: &'static str) -> Result<RwLockReadGuard<'_, ()>, ClientError> {
        if !self.is_reauthentication_due() {
            return Ok(self.session_lock.read().await);
        }
        let exclusive = self.session_lock.write().await;
        if self.is_reauthentication_due() {
            self.reauthenticate(api).await?;
        }
        Ok(exclusive.downgrade())
    }

    fn is_reauthentication_due(&self) -> bool {
        self.reauthenticate_at.lock().is_some_and(|due| self.env.elapsed() >= due)
    }

    /// Closes the connection if authentication fails; the request of `api` is not sent then.
    async fn reauthenticate(&self, api: &'static str) -> Result<(), ClientError> {
        let mut attempt = Reauthentication { pipe: &self.pipe, ended: false };
        let result = self.authenticate().await;
        attempt.ended = true;
        result.map_err(|error| {
            self.pipe.fail(&format!("re-authentication failed: {error}"));
            self.pipe.disconnected(api)
        })
    }

    async fn queue_frame(&self, api: &'static str, frame: Frame) -> Result<PendingRaw, ClientError> {
        let slot = timeout(self.attempt_timeout, self.slots.clone().acquire_owned()).await;
        let slot = match slot {
            Ok(Ok(slot)) => slot,
            // The semaphore is never closed, so this is the timeout.
            _ => {
                return Err(ClientError::Busy {
                    address: self.address().to_owned(),
                    api,
                    waited: self.attempt_timeout,
                    in_flight_max: self.in_flight_max,
                });
            }
        };
        let (answer, answered) = oneshot::channel();
        if self.queue.send(Outgoing { frame, answer, slot }).is_err() {
            return Err(self.pipe.disconnected(api));
        }
        Ok(PendingRaw { api, answered, pipe: self.pipe.clone(), attempt_timeout: self.attempt_timeout })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({}, closed: {:?})", self.address(), self.closed_reason())
    }
}

/// Closes the connection if the caller drops a re-authentication half-way: the broker would wait for its next
/// message.
struct Reauthentication<'a> {
    pipe: &'a Pipe,
    ended: bool,
}

impl Drop for Reauthentication<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.pipe.fail("re-authentication was cancelled");
        }
    }
}

/// A response to await. Dropping it discards the response; the request is still sent.
#[must_use]
pub struct Pending<R> {
    raw: PendingRaw,
    version: i16,
    /// A retry of this Produce request can be sent with another codec.
    may_recompress: bool,
    request: PhantomData<fn() -> R>,
}

impl<R: Request + 'static> Pending<R> {
    /// The response of a request that was written by hand.
    pub(super) fn of(raw: PendingRaw, version: i16, may_recompress: bool) -> Pending<R> {
        Pending { raw, version, may_recompress, request: PhantomData }
    }

    /// Waits for the response, for at most the configured attempt timeout.
    ///
    /// # Errors
    /// [`ClientError::OutcomeUnknown`], [`ClientError::Malformed`], [`ClientError::Disconnected`].
    pub async fn wait(self) -> Result<R::Response, ClientError> {
        let limit = self.raw.attempt_timeout;
        self.wait_within(limit).await
    }

    /// Waits for the response for at most `limit`, for requests that the broker holds (JoinGroup, long
    /// polls). Then the connection is closed, since a late response looks the same as a hang.
    ///
    /// # Errors
    /// As [`Pending::wait`].
    pub async fn wait_within(self, limit: Duration) -> Result<R::Response, ClientError> {
        let (api, pipe) = (self.raw.api, self.raw.pipe.clone());
        let frame = self.raw.wait_within(limit).await?;
        let leading_throttle_ms = throttle_time_ms::<R>(self.version, frame.clone());
        let mut response = decode::<R>(self.version, frame).map_err(|reason| {
            pipe.fail(&format!("malformed response to {api}: {reason}"));
            ClientError::Malformed { address: pipe.address().to_owned(), api, reason }
        })?;
        let throttle_ms = leading_throttle_ms.or_else(|| super::produce::throttle_time_ms(&response));
        pipe.throttles.report(api, throttle_ms.unwrap_or(0));
        if self.may_recompress && super::produce::retry_rejected_codec(&mut response) {
            pipe.rejects_zstd.store(true, Ordering::Relaxed);
        }
        Ok(response)
    }
}

/// A response to await, undecoded.
#[must_use]
pub struct PendingRaw {
    api: &'static str,
    answered: oneshot::Receiver<Result<Bytes, Lost>>,
    pipe: Arc<Pipe>,
    attempt_timeout: Duration,
}

impl PendingRaw {
    /// Waits for the response's bytes after the correlation id, for at most the configured attempt timeout.
    ///
    /// # Errors
    /// As [`Pending::wait`].
    pub async fn wait(self) -> Result<Bytes, ClientError> {
        let limit = self.attempt_timeout;
        self.wait_within(limit).await
    }

    /// Waits for at most `limit`; see [`Pending::wait_within`].
    ///
    /// # Errors
    /// As [`Pending::wait`].
    pub async fn wait_within(self, limit: Duration) -> Result<Bytes, ClientError> {
        let unknown = |reason: String| ClientError::OutcomeUnknown {
            address: self.pipe.address().to_owned(),
            api: self.api,
            reason,
        };
        match timeout(limit, self.answered).await {
            Ok(Ok(Ok(frame))) => Ok(frame),
            Ok(Ok(Err(Lost::Written(reason)))) => Err(unknown(reason.to_string())),
            // The writer had ended and dropped the request from its queue.
            Ok(Ok(Err(Lost::NotWritten)) | Err(_)) => Err(self.pipe.disconnected(self.api)),
            Err(_) => {
                let reason = format!("no response within {} ms", limit.as_millis());
                self.pipe.fail(&format!("{} had {reason}", self.api));
                Err(unknown(reason))
            }
        }
    }
}
