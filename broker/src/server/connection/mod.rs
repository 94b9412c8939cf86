//! One client connection: frames in, responses out, strictly in order.
//!
//! As in Kafka, a request is processed after the response to the previous one, with one exception: requests
//! that only wait for durability (Produce, MirrorAppend) follow each other at once. Their ordered part has
//! run when the handler returns its future, so their records are in the log in the order sent, and one
//! `fdatasync` can acknowledge many. One frame is read ahead, so that a client that disconnects during a long
//! wait is noticed.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_wire::frame::{FrameError, RequestHead, parse_request_head};

use super::budget::{Charge, Shares};
use super::frame_reader::{Frame, FrameLimits, FrameReader, ReadError};
use super::inlet::Inlet;
use super::outlet::Outlet;
use super::response::Response;
use super::window::ProduceWindow;
use crate::metrics::ServerMetrics;
use crate::principal::Principal;
use crate::storage::LeaseError;

/// Responses that are ready together go out together, up to this many bytes.
const WRITE_TOGETHER_BYTES_MAX: usize = 64 * 1024;

/// How long a client may take to notice that the connection ends. TLS says so in a message of its own.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// See [`Handler::processes_late_requests`]. The client usually closes its side at once.
const LATE_REQUESTS_FOR: Duration = Duration::from_secs(3);

/// A request as the handlers' dispatch gets it.
pub struct Request {
    /// Its header.
    pub head: RequestHead,
    /// The frame: header and body.
    pub frame: BytesMut,
}

/// The outcome of a request.
pub enum Answer {
    /// This goes to the client.
    Send(Response),
    /// This goes to the client, and the connection ends.
    Last(Response, CloseReason),
    /// Nothing does (produce with acks=0).
    Silent,
    /// The connection ends, after the answers to earlier requests.
    Close(CloseReason),
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    /// A transactional request came on a connection that its producer has replaced.
    #[error("the transactional producer has a newer connection")]
    Replaced,
    /// See [`Handler::client_is_stuck`].
    #[error("the client must reconnect to find its group's coordinator")]
    Stuck,
    /// The client must retry all requests in flight, in their order.
    #[error("a produce request may not have reached its owner")]
    Staging,
    /// The client closed between requests.
    #[error("closed by the client")]
    Client,
    /// The broker stops.
    #[error("the broker is stopping")]
    Stopping,
    /// No frame came.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The client did not take its response.
    #[error("the response could not be written: {0}")]
    Write(std::io::Error),
    /// The client's handshake, certificate or login failed.
    #[error("not authenticated: {0}")]
    Unauthenticated(String),
    /// A bound on connections is reached.
    #[error("too many connections: {0}")]
    TooMany(&'static str),
    #[error("the responses that clients have not read yet exceed limits.inflight_decoded_bytes_max")]
    Overloaded,
    /// A frame that is not a request the broker can answer.
    #[error("bad request: {0}")]
    Request(String),
    /// The broker may have lost its lease, and must not answer.
    #[error(transparent)]
    Lease(#[from] LeaseError),
    /// A bug of ours; the message says which.
    #[error("{0}")]
    Bug(String),
}

impl CloseReason {
    /// The value of the `reason` label.
    pub fn label(&self) -> &'static str {
        match self {
            CloseReason::Client => "client",
            CloseReason::Stopping => "stopping",
            CloseReason::Read(ReadError::Idle(_)) => "idle",
            CloseReason::Read(ReadError::Stalled { .. }) => "stalled",
            CloseReason::Read(ReadError::Size { .. }) => "frame_size",
            CloseReason::Read(ReadError::Truncated | ReadError::Io(_)) => "broken",
            CloseReason::Write(_) => "write",
            CloseReason::Unauthenticated(_) => "authentication",
            CloseReason::TooMany(_) => "too_many",
            CloseReason::Overloaded => "overloaded",
            CloseReason::Request(_) => "bad_request",
            CloseReason::Lease(_) => "lease",
            CloseReason::Replaced => "replaced",
            CloseReason::Stuck => "stuck_producer",
            CloseReason::Staging => "staging",
            CloseReason::Bug(_) => "bug",
        }
    }
}

/// A request that was started.
pub enum Started {
    /// Its ordered part is done; only the answer is awaited.
    Ordered(BoxFuture<'static, Answer>),
    /// Its ordered part still runs; no other request starts before that is done.
    Ordering(BoxFuture<'static, BoxFuture<'static, Answer>>),
}

impl Started {
    /// Runs the ordered part as far as it gets without waiting.
    pub fn eagerly(mut ordering: BoxFuture<'static, BoxFuture<'static, Answer>>) -> Started {
        match (&mut ordering).now_or_never() {
            Some(answer) => Started::Ordered(answer),
            None => Started::Ordering(ordering),
        }
    }
}

/// Turns requests into responses: the dispatch over all APIs, or a test's.
pub trait Handler: Send {
    /// Reads a frame's header.
    fn head(&self, frame: &[u8]) -> Result<RequestHead, FrameError> {
        parse_request_head(frame)
    }

    /// Takes one request, in the order of the connection.
    fn start(&mut self, request: Request) -> Started;

    /// Whether the next request of this kind may start while the answer to this one is awaited.
    fn pipelines(&self, api_key: i16) -> bool;

    /// `None` until the client has logged in, if it must.
    fn principal(&self) -> Option<Principal> {
        Some(Principal::anonymous())
    }

    /// When the client's connection is muted no more: until then nothing is read or started (KIP-219).
    fn muted_until(&self) -> Duration {
        Duration::ZERO
    }

    /// Called when no request is in progress. If the future completes before the next request, the connection
    /// is closed.
    fn client_is_stuck(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Whether a stopping broker still processes the requests that the client has sent before it saw the end
    /// of the connection.
    fn processes_late_requests(&self) -> bool {
        false
    }

    /// Name of an API in metrics.
    fn name(&self, api_key: i16) -> &'static str;

    /// Called when the client sent something that is not a request; the connection ends for this reason.
    fn unreadable(&self, reason: &CloseReason);
}

/// What a connection needs besides its socket and its handler.
pub struct ConnectionContext {
    /// Bounds on reading.
    pub read: FrameLimits,
    /// If set, the principal's share replaces the budget of `read`.
    pub shares: Option<Arc<Shares<Principal>>>,
    /// Bounds until the client has logged in; `None`: it need not, or has done so.
    pub read_before_login: Option<FrameLimits>,
    /// Longest time a client may take nothing of a response.
    pub write_timeout: Duration,
    /// Pipelined requests in flight.
    pub window: ProduceWindow,
    /// Fires when the broker stops: nothing more is read, what is in flight is answered.
    pub stopping: CancellationToken,
    /// Fired by the connection when the client is gone.
    pub closed: CancellationToken,
    /// Where to count.
    pub metrics: ServerMetrics,
    /// The clock.
    pub env: Env,
}

impl ConnectionContext {
    fn read_limits(&self, principal: Principal) -> FrameLimits {
        match &self.shares {
            Some(shares) => FrameLimits { budget: shares.of(principal), ..self.read.clone() },
            None => self.read.clone(),
        }
    }
}

struct InFlight {
    answer: BoxFuture<'static, Answer>,
    pipelines: bool,
    api_key: i16,
    taken_at: Duration,
    frame_bytes: usize,
    charge: Charge,
}

pub struct Connection<R, W, H> {
    reader: FrameReader<R>,
    /// `None` while a response is written.
    writer: Option<W>,
    handler: H,
    context: ConnectionContext,
    in_flight: VecDeque<InFlight>,
    /// The total size of their frames.
    in_flight_bytes: usize,
    /// The ordered part of the newest request in flight, while it runs.
    ordering: Option<BoxFuture<'static, BoxFuture<'static, Answer>>>,
    /// Read, not started.
    next: Option<(RequestHead, Frame)>,
    /// Nothing more is read for this reason.
    ending: Option<CloseReason>,
}

enum Event {
    Answer(Answer),
    Ordered(BoxFuture<'static, Answer>),
    Read(Result<Option<Frame>, ReadError>),
    Unmuted,
    Stuck,
    Stopping,
}

impl<R: Inlet, W: Outlet, H: Handler> Connection<R, W, H> {
    /// A connection at its beginning.
    pub fn new(reader: R, writer: W, handler: H, context: ConnectionContext) -> Connection<R, W, H> {
        let limits = match &context.read_before_login {
            Some(limits) => limits.clone(),
            None => context.read_limits(handler.principal().unwrap_or_else(Principal::anonymous)),
        };
        let reader = FrameReader::new(reader, limits);
        Connection {
            reader,
            writer: Some(writer),
            handler,
            context,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            ordering: None,
            next: None,
            ending: None,
        }
    }

    /// Serves until either side ends it.
    pub async fn run(mut self) -> CloseReason {
        let reason = loop {
            while self.start_next() {}
            if self.in_flight.is_empty() && self.ending.is_some() {
                break self.ending.take().unwrap_or(CloseReason::Client);
            }
            match self.event().await {
                Event::Answer(answer) => {
                    if let Err(reason) = self.answer(answer).await {
                        break reason;
                    }
                }
                Event::Ordered(answer) => {
                    self.ordering = None;
                    if let Some(newest) = self.in_flight.back_mut() {
                        newest.answer = answer;
                    }
                }
                Event::Read(Ok(Some(frame))) => self.take(frame),
                Event::Read(Ok(None)) => self.end(CloseReason::Client),
                // A client that waits for a response is not idle.
                Event::Read(Err(ReadError::Idle(_))) if !self.in_flight.is_empty() => {}
                Event::Read(Err(error)) => self.end(CloseReason::Read(error)),
                Event::Unmuted => {}
                Event::Stuck => self.end(CloseReason::Stuck),
                Event::Stopping => self.ending = Some(CloseReason::Stopping),
            }
        };
        self.context.closed.cancel();
        if let Some(mut writer) = self.writer.take() {
            // A client that is gone does not care.
            let _ = timeout(GOODBYE_TIMEOUT, writer.shutdown()).await;
        }
        if matches!(reason, CloseReason::Stopping) && self.handler.processes_late_requests() {
            let _ = timeout(LATE_REQUESTS_FOR, Box::pin(self.process_late_requests())).await;
        }
        reason
    }

    /// Only the ordered part of a request runs, because no response can be sent.
    async fn process_late_requests(&mut self) {
        while let Ok(Some(frame)) = self.reader.next().await {
            let Ok(head) = self.handler.head(&frame.bytes) else { return };
            if !self.handler.pipelines(head.api_key) {
                continue;
            }
            let started = self.handler.start(Request { head, frame: frame.bytes });
            if let Started::Ordering(ordering) = started {
                drop(ordering.await);
            }
        }
    }

    async fn event(&mut self) -> Event {
        let muted = self.muted();
        let reading = self.next.is_none() && self.ending.is_none() && muted.is_none();
        if self.context.read_before_login.is_some()
            && let Some(principal) = self.handler.principal()
        {
            self.context.read_before_login = None;
            self.reader.set_limits(self.context.read_limits(principal));
        }
        let stuck = if reading && self.in_flight.is_empty() { self.handler.client_is_stuck() } else { None };
        let answered = match self.in_flight.front_mut() {
            Some(front) => (&mut front.answer).left_future(),
            None => pending().right_future(),
        };
        let ordered = match &mut self.ordering {
            Some(ordering) => ordering.left_future(),
            None => pending().right_future(),
        };
        let unmuted = match muted {
            Some(left) => self.context.env.sleep(left).left_future(),
            None => pending().right_future(),
        };
        tokio::select! {
            biased;
            answer = answered => Event::Answer(answer),
            answer = ordered => Event::Ordered(answer),
            () = self.context.stopping.cancelled(), if self.ending.is_none() => Event::Stopping,
            () = unmuted => Event::Unmuted,
            frame = self.reader.next(), if reading => Event::Read(frame),
            Some(()) = OptionFuture::from(stuck) => Event::Stuck,
        }
    }

    /// For how long the connection is still muted.
    fn muted(&self) -> Option<Duration> {
        let until = self.handler.muted_until();
        if until.is_zero() {
            return None;
        }
        until.checked_sub(self.context.env.elapsed()).filter(|left| !left.is_zero())
    }

    /// Keeps a frame that was read, or refuses it when its header can't be read.
    fn take(&mut self, frame: Frame) {
        self.context.metrics.received_bytes.inc_by(frame.bytes.len() as u64);
        match self.handler.head(&frame.bytes) {
            Ok(head) => self.next = Some((head, frame)),
            Err(error) => self.end(CloseReason::Request(error.to_string())),
        }
    }

    fn end(&mut self, reason: CloseReason) {
        if matches!(reason, CloseReason::Read(ReadError::Size { .. }) | CloseReason::Request(_)) {
            self.handler.unreadable(&reason);
        }
        self.ending = Some(reason);
        self.context.closed.cancel();
    }

    /// Starts the request that was read, once those before it allow that.
    fn start_next(&mut self) -> bool {
        let Some((head, _)) = &self.next else { return false };
        let pipelines = self.handler.pipelines(head.api_key);
        let has_room = self.context.window.has_room(self.in_flight.len(), self.in_flight_bytes);
        let may_start = match self.in_flight.back() {
            None => true,
            Some(last) => pipelines && last.pipelines && has_room,
        };
        if !may_start || self.ordering.is_some() || self.muted().is_some() {
            return false;
        }
        let Some((head, frame)) = self.next.take() else { return false };
        let (api_key, taken_at) = (head.api_key, self.context.env.elapsed());
        let frame_bytes = frame.bytes.len();
        self.in_flight_bytes += frame_bytes;
        let answer = match self.handler.start(Request { head, frame: frame.bytes }) {
            Started::Ordered(answer) => answer,
            Started::Ordering(ordering) => {
                self.ordering = Some(ordering);
                pending().boxed()
            }
        };
        self.in_flight.push_back(InFlight {
            answer,
            pipelines,
            api_key,
            taken_at,
            frame_bytes,
            charge: frame.charge,
        });
        true
    }

    /// Writes the response to the oldest request, and those after it that are ready too.
    async fn answer(&mut self, first: Answer) -> Result<(), CloseReason> {
        let mut together = Response::default();
        let mut charges = Vec::new();
        let mut answer = first;
        let closing = loop {
            charges.extend(self.finish_front());
            match answer {
                Answer::Send(response) => together.append(response),
                Answer::Silent => {}
                Answer::Last(response, reason) => {
                    together.append(response);
                    break Some(reason);
                }
                Answer::Close(reason) => break Some(reason),
            }
            if together.bytes() >= WRITE_TOGETHER_BYTES_MAX {
                break None;
            }
            match self.in_flight.front_mut().and_then(|front| front.answer.as_mut().now_or_never()) {
                Some(next) => answer = next,
                None => break None,
            }
        };
        self.context.metrics.sent_bytes.inc_by(together.bytes() as u64);
        self.write(together).await.map_err(CloseReason::Write)?;
        closing.map_or(Ok(()), Err)
    }

    async fn write(&mut self, response: Response) -> std::io::Result<()> {
        let timeout = self.context.write_timeout;
        let Some(mut writer) = self.writer.take() else {
            return Err(std::io::ErrorKind::NotConnected.into());
        };
        let (writer, written) = if response.is_bulk() {
            let write = async move {
                let written = response.write(&mut writer, timeout).await;
                (writer, written)
            };
            self.context.env.bulk().run(write).await
        } else {
            let written = response.write(&mut writer, timeout).await;
            (writer, written)
        };
        self.writer = Some(writer);
        written
    }

    /// Forgets the oldest request, which is answered. Its share of the budget is held until the write is
    /// done.
    fn finish_front(&mut self) -> Option<Charge> {
        let done = self.in_flight.pop_front()?;
        self.in_flight_bytes -= done.frame_bytes;
        let took = self.context.env.elapsed().saturating_sub(done.taken_at);
        self.context.metrics.answered(self.handler.name(done.api_key), took);
        Some(done.charge)
    }
}

#[cfg(test)]
mod tests;
