//! The two tasks of a [`super::Connection`]: one writes queued requests, one reads responses.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::time::timeout;

use super::buffers::BUFFERS;
use super::codec::Frame;
use super::error::ClientError;
use super::throttle::ThrottleReporter;
use crate::frame::{FrameError, read_frame_into, write_frame};

/// Small responses share a system call; larger reads bypass this buffer.
const READ_BUFFER_BYTES: usize = 16 * 1024;
/// Time limit for closing the connection cleanly, if the peer does not read.
const SHUTDOWN_MAX: Duration = Duration::from_secs(1);
const FORBIDDEN: &str = "this client may no longer send";

/// A request on its way to the writer.
pub(super) struct Outgoing {
    pub(super) frame: Frame,
    pub(super) answer: oneshot::Sender<Result<Bytes, Lost>>,
    pub(super) slot: OwnedSemaphorePermit,
}

/// Why there is no response.
#[derive(Clone, Debug)]
pub(super) enum Lost {
    /// The writer never took the request.
    NotWritten,
    /// The broker may have received the request, or a part of it.
    Written(Arc<str>),
}

/// What both tasks and all callers of one connection share.
pub(super) struct Pipe {
    address: String,
    pub(super) throttles: ThrottleReporter,
    /// The broker advertises Zstandard, but its `inter.broker.protocol.version` is below 2.1.
    pub(super) rejects_zstd: AtomicBool,
    /// See `Connection::send_only_while`.
    pub(super) may_send: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    inner: Mutex<Inner>,
    /// The reason, once the connection has ended.
    closed: watch::Sender<Option<Arc<str>>>,
}

#[derive(Default)]
struct Inner {
    next_correlation: i32,
    in_flight: VecDeque<InFlight>,
    fastest_response: Option<Duration>,
}

struct InFlight {
    correlation: i32,
    is_token: bool,
    sent_at: Duration,
    answer: oneshot::Sender<Result<Bytes, Lost>>,
    /// Held until the response arrives: this limits the requests in flight.
    _slot: OwnedSemaphorePermit,
}

impl Pipe {
    pub(super) fn new(address: String, throttles: ThrottleReporter) -> Arc<Pipe> {
        Arc::new(Pipe {
            address,
            throttles,
            rejects_zstd: AtomicBool::new(false),
            may_send: OnceLock::new(),
            inner: Mutex::default(),
            closed: watch::Sender::new(None),
        })
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn fastest_response(&self) -> Option<Duration> {
        self.inner.lock().fastest_response
    }

    pub(super) fn closed_reason(&self) -> Option<Arc<str>> {
        self.closed.borrow().clone()
    }

    /// Resolves when the connection has ended.
    pub(super) async fn closed(&self) -> Arc<str> {
        let mut closed = self.closed.subscribe();
        // The sender lives in self, so waiting cannot fail.
        match closed.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_else(|| "closed".into()),
            Err(_) => "closed".into(),
        }
    }

    pub(super) fn disconnected(&self, api: &'static str) -> ClientError {
        let reason = self.closed_reason().map_or("closed".to_owned(), |reason| reason.to_string());
        ClientError::Disconnected { address: self.address.clone(), api, reason }
    }

    /// Ends the connection; the first reason stays.
    pub(super) fn fail(&self, reason: &str) {
        let reason: Arc<str> = reason.into();
        // The lock orders this with `admit`: a request is either drained below or finds the connection
        // closed.
        let mut inner = self.inner.lock();
        self.closed.send_if_modified(|closed| {
            let first = closed.is_none();
            if first {
                *closed = Some(reason.clone());
            }
            first
        });
        for lost in inner.in_flight.drain(..) {
            let _ = lost.answer.send(Err(Lost::Written(reason.clone())));
        }
    }

    /// Registers a request for its response and returns what to write, unless the connection has ended.
    fn admit(&self, outgoing: Outgoing) -> Option<Vec<Bytes>> {
        let mut inner = self.inner.lock();
        if self.closed.borrow().is_some() {
            let _ = outgoing.answer.send(Err(Lost::NotWritten));
            return None;
        }
        let correlation = inner.next_correlation;
        inner.next_correlation = correlation.wrapping_add(1) & i32::MAX;
        inner.in_flight.push_back(InFlight {
            correlation,
            is_token: outgoing.frame.is_token(),
            sent_at: self.throttles.env.elapsed(),
            answer: outgoing.answer,
            _slot: outgoing.slot,
        });
        Some(outgoing.frame.into_parts(correlation))
    }

    /// The writer: runs until the connection ends or its owner drops it.
    pub(super) async fn write_all(
        self: Arc<Self>,
        mut io: impl AsyncWrite + Unpin,
        mut queued: mpsc::UnboundedReceiver<Outgoing>,
    ) {
        tokio::select! {
            biased;
            _ = self.closed() => {}
            () = self.forbidden() => self.fail(FORBIDDEN),
            () = self.write_queued(&mut io, &mut queued) => {}
        }
        queued.close();
        while let Ok(late) = queued.try_recv() {
            let _ = late.answer.send(Err(Lost::NotWritten));
        }
        // A shutdown also sends what is buffered.
        tokio::select! {
            biased;
            () = self.forbidden() => {}
            _ = timeout(SHUTDOWN_MAX, io.shutdown()) => {}
        }
    }

    /// Checks the condition each time the writer wakes, but never wakes it.
    async fn forbidden(&self) {
        poll_fn(|_| if self.is_forbidden() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    fn is_forbidden(&self) -> bool {
        self.may_send.get().is_some_and(|may_send| !may_send())
    }

    async fn write_queued(
        &self,
        io: &mut (impl AsyncWrite + Unpin),
        queued: &mut mpsc::UnboundedReceiver<Outgoing>,
    ) {
        while let Some(outgoing) = queued.recv().await {
            if self.is_forbidden() {
                self.fail(FORBIDDEN);
            }
            let Some(parts) = self.admit(outgoing) else { continue };
            let more_to_come = !queued.is_empty();
            let written = async {
                write_frame(io, parts).await?;
                if more_to_come { Ok(()) } else { io.flush().await }
            };
            if let Err(error) = written.await {
                return self.fail(&format!("write failed: {error}"));
            }
        }
        self.fail("closed by this client");
    }

    /// The reader: runs until the connection ends.
    pub(super) async fn read_all(self: Arc<Self>, io: impl AsyncRead + Unpin, bytes_max: usize) {
        let mut io = BufReader::with_capacity(READ_BUFFER_BYTES, io);
        loop {
            let frame = tokio::select! {
                biased;
                _ = self.closed() => return,
                frame = read_frame_into(&mut io, bytes_max, |size| BUFFERS.take(size)) => frame,
            };
            let taken = match frame {
                Ok(Some(frame)) => self.deliver(BUFFERS.freeze(frame)),
                Ok(None) => Err("closed by the broker".to_owned()),
                Err(error) => Err(reading_failed(&error)),
            };
            if let Err(reason) = taken {
                return self.fail(&reason);
            }
        }
    }

    fn deliver(&self, mut frame: Bytes) -> Result<(), String> {
        {
            let in_flight = &mut self.inner.lock().in_flight;
            if in_flight.front().is_some_and(|first| first.is_token)
                && let Some(first) = in_flight.pop_front()
            {
                let _ = first.answer.send(Ok(frame));
                return Ok(());
            }
        }
        if frame.len() < 4 {
            return Err(format!("response of {} bytes, too short for a correlation id", frame.len()));
        }
        let correlation = frame.get_i32();
        let mut inner = self.inner.lock();
        let Some(first) = inner.in_flight.pop_front() else {
            return Err(format!("response with correlation id {correlation}, but no request is in flight"));
        };
        let took = self.throttles.env.elapsed().saturating_sub(first.sent_at);
        inner.fastest_response = Some(inner.fastest_response.map_or(took, |fastest| fastest.min(took)));
        drop(inner);
        if first.correlation != correlation {
            let reason =
                format!("response has correlation id {correlation} instead of {}", first.correlation);
            let _ = first.answer.send(Err(Lost::Written(reason.as_str().into())));
            return Err(reason);
        }
        // Fails if the caller has dropped its call: the response is discarded.
        let _ = first.answer.send(Ok(frame));
        Ok(())
    }
}

fn reading_failed(error: &FrameError) -> String {
    match error {
        FrameError::Io(error) => format!("read failed: {error}"),
        FrameError::Size { size, .. } => match (*size as i32).to_be_bytes() {
            // Content types of TLS records, then the major version (RFC 8446, 5.1).
            [0x14..=0x17, 3, ..] => "it responds with TLS".to_owned(),
            [b'H', b'T', b'T', b'P'] => "it responds with HTTP".to_owned(),
            _ => format!("the response of {size} bytes exceeds this client's limit"),
        },
        error => error.to_string(),
    }
}
