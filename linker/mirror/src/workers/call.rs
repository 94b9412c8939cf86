//! Sends a job to a worker, and watches its progress. Heartbeats alone do not show that a job advances.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use towpath_linker_base::safeguard::Safeguard;

use super::job::{Failure, Job};
use super::lease::{HEARTBEAT_INTERVAL, needs_lease};
use super::pool::Worker;
use super::protocol::{ToWorker, encode_body};

/// Exceeds the timeouts of the worker's own requests, whose errors say more.
const STALL_MAX: Duration = Duration::from_secs(45);
const STALL_IN_MOVE_MAX: Duration = Duration::from_secs(3);
/// This is less than the lease: see [`needs_lease`].
const SILENCE_IN_MOVE_MAX: Duration = HEARTBEAT_INTERVAL.saturating_mul(3);
const CHECK_THE_WORKER: &str = "check the worker's log, its CPU load and its network";

/// The time of the last progress, which the jobs of a channel share.
type ProgressedAt = Arc<Mutex<Duration>>;

/// The unfinished jobs of one worker.
#[derive(Default)]
pub(super) struct Calls {
    /// Jobs and channels share the IDs.
    next_id: u64,
    waiting: BTreeMap<u64, WaitingCall>,
}

struct WaitingCall {
    output: oneshot::Sender<Result<Bytes, Failure>>,
    progressed_at: ProgressedAt,
    has_failed: bool,
}

impl Calls {
    /// Returns false if the job has already failed or ended. A worker's report can cross the job's timeout.
    fn mark_failed(&mut self, job: u64) -> bool {
        self.waiting.get_mut(&job).is_some_and(|call| !std::mem::replace(&mut call.has_failed, true))
    }

    pub fn progressed(&self, job: u64, now: Duration) {
        if let Some(call) = self.waiting.get(&job) {
            *call.progressed_at.lock() = now;
        }
    }

    pub fn end(&mut self, job: u64, output: Result<Bytes, Failure>, now: Duration) {
        self.progressed(job, now);
        if let Some(call) = self.waiting.remove(&job) {
            let _ = call.output.send(output);
        }
    }
}

/// A job or a channel in a worker, which the worker releases when this is dropped.
pub(crate) struct Handle {
    pub id: u64,
    worker: Arc<Worker>,
    has_state: bool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let is_running = self.worker.calls.lock().waiting.remove(&self.id).is_some();
        if is_running || self.has_state {
            self.worker.outbox.send(&ToWorker::Release { id: self.id });
        }
    }
}

/// Jobs that begin in order, and that share state in the worker: see `Context::take_channel`.
pub(crate) struct Channel {
    handle: Handle,
    progressed_at: ProgressedAt,
}

impl Channel {
    pub fn begin<J: Job>(&self, job: &J) -> Call<J> {
        self.handle.worker.send_job(job, Some(self))
    }
}

impl Worker {
    pub(crate) fn channel(self: &Arc<Self>) -> Channel {
        Channel { handle: self.handle(true), progressed_at: ProgressedAt::default() }
    }

    pub(crate) fn begin<J: Job>(self: &Arc<Self>, job: &J) -> Call<J> {
        self.send_job(job, None)
    }

    fn handle(self: &Arc<Self>, has_state: bool) -> Handle {
        let mut calls = self.calls.lock();
        calls.next_id += 1;
        Handle { id: calls.next_id, worker: self.clone(), has_state }
    }

    fn send_job<J: Job>(self: &Arc<Self>, job: &J, channel: Option<&Channel>) -> Call<J> {
        let handle = self.handle(J::RETAINS);
        let progressed_at = channel.map(|channel| channel.progressed_at.clone()).unwrap_or_default();
        let (sender, output) = oneshot::channel();
        let call = WaitingCall { output: sender, progressed_at: progressed_at.clone(), has_failed: false };
        self.calls.lock().waiting.insert(handle.id, call);
        let channel = channel.map(|channel| channel.handle.id);
        let message = ToWorker::Run { job: handle.id, kind: J::KIND.to_owned(), channel };
        match encode_body(job) {
            Ok(body) => self.outbox.send_with(&message, &body),
            Err(failure) => self.calls.lock().end(handle.id, Err(failure), self.env.elapsed()),
        }
        let has_old_records = job.produced_timestamp_ms().is_some_and(|ms| needs_lease(ms, &self.env));
        Call { handle, output, progressed_at, long_poll: Duration::ZERO, has_old_records, job: PhantomData }
    }

    pub(super) fn count_failure_once(&self, job: u64) {
        let is_first = self.calls.lock().mark_failed(job);
        if is_first {
            self.count_failure();
        }
    }

    /// Waits until a job times out, and counts the job as failed.
    async fn stalled(&self, job: u64, progressed_at: &ProgressedAt, limit: Duration) -> Failure {
        let mut remaining = limit;
        while !remaining.is_zero() {
            self.env.sleep(remaining).await;
            remaining = (*progressed_at.lock() + limit).saturating_sub(self.env.elapsed());
        }
        self.count_failure_once(job);
        Failure::new(format!("a job made no progress for {} s", limit.as_secs()), CHECK_THE_WORKER)
    }
}

/// A job that was sent. Dropping it cancels the job.
#[must_use]
pub(crate) struct Call<J> {
    handle: Handle,
    output: oneshot::Receiver<Result<Bytes, Failure>>,
    progressed_at: ProgressedAt,
    long_poll: Duration,
    has_old_records: bool,
    job: PhantomData<fn() -> J>,
}

impl<J: Job> Call<J> {
    /// Allows the job this much more time without progress.
    pub fn with_long_poll(self, long_poll: Duration) -> Call<J> {
        Call { long_poll, ..self }
    }

    /// The output, and the handle of what the job retains. Shorter timeouts apply from the time at which
    /// `move_waits` resolves.
    pub async fn wait(self, move_waits: impl Future<Output = ()>) -> Result<(J::Output, Handle), Failure> {
        let Call { handle, output, progressed_at, long_poll, has_old_records, .. } = self;
        let worker = handle.worker.clone();
        let left = || Failure::new("the worker has left", CHECK_THE_WORKER);
        let delays_move = async {
            move_waits.await;
            tokio::select! {
                biased;
                () = worker.silent_for(SILENCE_IN_MOVE_MAX) => {
                    worker.removed.cancel();
                    left()
                }
                failure = worker.stalled(handle.id, &progressed_at, long_poll + STALL_IN_MOVE_MAX) => failure,
            }
        };
        let body = tokio::select! {
            biased;
            Ok(output) = output => output,
            () = worker.removed.cancelled() => Err(left()),
            failure = worker.stalled(handle.id, &progressed_at, long_poll + STALL_MAX) => Err(failure),
            failure = delays_move, if Safeguard::MoveBypassesWorker.is_on() => Err(failure),
        };
        if body.is_err() && has_old_records && worker.has_left() {
            worker.env.sleep(worker.lease_end().saturating_sub(worker.env.elapsed())).await;
        }
        Ok((serde_json::from_slice(&body?).map_err(Failure::bug)?, handle))
    }
}
