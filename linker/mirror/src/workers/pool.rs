//! The workers of a service. A worker is a member for as long as its connection is open and not silent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_linker_base::safeguard::Safeguard;

use super::call::Calls;
use super::job::{ClusterRef, Failure};
use super::lease::LEASE;
use super::protocol::{self, Outbox, ToService, ToWorker, VERSION};

/// The lease, and time for the worker's last writes to reach the brokers.
const SILENCE_MAX: Duration = LEASE.saturating_add(Duration::from_secs(1));
const READ_DELAY: Duration = Duration::from_millis(100);
const RATE_WINDOW: Duration = Duration::from_secs(5);
const NAME_CHARS_MAX: usize = 100;

/// Counts the sessions of one service. A worker that connects again has a new ID.
pub type WorkerId = u64;

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Workers {
    pub(super) members: watch::Sender<Vec<Arc<Worker>>>,
    /// Locked while a worker is added, so that two workers cannot take the same name.
    next_id: Arc<Mutex<WorkerId>>,
    /// Has one more reference for each running family.
    pub(super) families: Arc<Mutex<Arc<()>>>,
    /// The position in the round-robin at which the next family begins.
    pub(super) next_position: Arc<AtomicUsize>,
}

/// One session of a worker.
pub struct Worker {
    pub id: WorkerId,
    /// The name that the worker has reported.
    pub name: String,
    /// The name, with a number if another member had the same name when this worker joined.
    pub unique_name: String,
    /// The owner of the token with which the worker has authenticated.
    pub principal: String,
    pub joined_ms: i64,
    /// The clusters in the worker's configuration.
    cluster_names: BTreeSet<String>,
    pub(super) env: Env,
    pub(super) outbox: Outbox,
    pub(super) calls: Mutex<Calls>,
    pub(super) removed: CancellationToken,
    reports: Mutex<Reports>,
}

#[derive(Default)]
struct Reports {
    last_message_at: Duration,
    requests_unread_until: Duration,
    load: WorkerLoad,
    /// The names of the clusters whose misconfiguration was sent to the worker.
    misconfigured: BTreeSet<String>,
    /// The times of recent heartbeats, with the bytes that were read and written until then.
    totals: VecDeque<(Duration, u64)>,
}

/// What a worker has done in its session.
#[derive(Clone, Debug, Default)]
pub struct WorkerLoad {
    /// By name: the cluster's ID, or why the worker cannot connect to it.
    pub clusters: BTreeMap<String, Result<String, Failure>>,
    /// By cluster ID: the principals of the worker's logins.
    pub cluster_principals: BTreeMap<String, Vec<String>>,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Read and written, in the last five seconds.
    pub bytes_per_s: u64,
    pub finished_jobs: u64,
    pub failed_jobs: u64,
}

impl Workers {
    /// In the order in which they joined.
    pub fn members(&self) -> Vec<Arc<Worker>> {
        self.members.borrow().clone()
    }

    /// The members' principals on a cluster. [`towpath_plans::acls::worker_principals`] decides which of them
    /// count as Towpath's own.
    pub fn reported_principals(&self, cluster_id: &str) -> BTreeSet<String> {
        let mut principals = BTreeSet::new();
        for worker in self.members() {
            principals.extend(worker.load().cluster_principals.remove(cluster_id).unwrap_or_default());
        }
        principals
    }

    /// Uses the authenticated worker at the other end of `stream`, until it leaves or the future is dropped.
    pub async fn serve(&self, stream: impl AsyncRead + AsyncWrite, principal: &str, env: &Env) {
        let (reader, writer) = tokio::io::split(stream);
        let mut reader = BufReader::new(reader);
        let (outbox, writing) = Outbox::open(writer);
        let hello = timeout(SILENCE_MAX, protocol::read(&mut reader)).await;
        let Ok(Ok((ToService::Hello { name, version, cluster_names }, _))) = hello else { return };
        let name: String = name.chars().filter(|letter| !letter.is_control()).take(NAME_CHARS_MAX).collect();
        if version != VERSION {
            let message = format!("the worker has version {version}, but the service has version {VERSION}");
            let fix = format!("run towpath {VERSION} on the worker");
            tracing::warn!(worker = name, error = message, fix, "rejected a worker");
            outbox.send(&ToWorker::Rejected(Failure { message, fix }));
            drop(outbox);
            // Closing a socket with unread bytes could discard the rejection.
            let closed = async { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await };
            let _ = timeout(SILENCE_MAX, async { tokio::join!(writing, closed) }).await;
            return;
        }
        let worker = self.add(name, cluster_names, principal, outbox, env);
        let _member = Member { pool: self, worker: &worker };
        let reason = tokio::select! {
            biased;
            () = worker.removed.cancelled() => "it was silent during a move".to_owned(),
            Err(error) = self.receive(&worker, reader) => error.to_string(),
            Err(error) = writing => error.to_string(),
            () = worker.silent_for(SILENCE_MAX), if Safeguard::SilentWorkerRemoved.is_on() => {
                format!("it was silent for {} s", SILENCE_MAX.as_secs())
            }
        };
        tracing::info!(worker = worker.name, reason, "a worker has left");
    }

    fn add(
        &self,
        name: String,
        cluster_names: BTreeSet<String>,
        principal: &str,
        outbox: Outbox,
        env: &Env,
    ) -> Arc<Worker> {
        let mut next_id = self.next_id.lock();
        let others = self.members();
        let mut unique_name = name.clone();
        let mut number = 1;
        while others.iter().any(|other| other.unique_name == unique_name) {
            number += 1;
            unique_name = format!("{name} ({number})");
        }
        let worker = Arc::new(Worker {
            id: *next_id,
            name,
            unique_name,
            cluster_names,
            principal: principal.to_owned(),
            joined_ms: env.now_ms(),
            env: env.clone(),
            outbox,
            calls: Mutex::default(),
            removed: CancellationToken::new(),
            reports: Mutex::new(Reports { last_message_at: env.elapsed(), ..Reports::default() }),
        });
        tracing::info!(worker = worker.name, principal, "a worker has joined");
        self.members.send_modify(|members| members.push(worker.clone()));
        *next_id += 1;
        worker
    }

    async fn receive(&self, worker: &Worker, mut stream: impl AsyncRead + Unpin) -> io::Result<()> {
        loop {
            let (message, body) = protocol::read(&mut stream).await?;
            let now = worker.env.elapsed();
            worker.reports.lock().last_message_at = now;
            match message {
                ToService::Hello { .. } => return Err(io::Error::other("it sent a second Hello")),
                ToService::Cluster { name, id, principal } => {
                    if let Ok(id) = &id {
                        let mut reports = worker.reports.lock();
                        reports.load.cluster_principals.entry(id.clone()).or_default().extend(principal);
                    }
                    worker.reports.lock().load.clusters.insert(name, id);
                    self.members.send_modify(|_| {});
                }
                ToService::Heartbeat { sent, read_bytes, written_bytes } => {
                    worker.outbox.send(&ToWorker::Lease { from: sent });
                    worker.reports.lock().count_bytes(read_bytes, written_bytes, now);
                }
                ToService::Progress { job } => worker.calls.lock().progressed(job, now),
                ToService::Throttled { unread_ms } => {
                    let until = now + Duration::from_millis(unread_ms.into());
                    let mut reports = worker.reports.lock();
                    reports.requests_unread_until = reports.requests_unread_until.max(until);
                }
                ToService::Finished { job } => {
                    worker.reports.lock().load.finished_jobs += 1;
                    worker.calls.lock().end(job, Ok(body), now);
                }
                ToService::Failed { job, failure } => {
                    worker.count_failure_once(job);
                    worker.calls.lock().end(job, Err(failure), now);
                }
            }
        }
    }
}

/// Removes the worker when it is dropped.
struct Member<'a> {
    pool: &'a Workers,
    worker: &'a Worker,
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        self.worker.removed.cancel();
        self.pool.members.send_modify(|members| members.retain(|member| member.id != self.worker.id));
    }
}

impl Worker {
    pub fn load(&self) -> WorkerLoad {
        self.reports.lock().load.clone()
    }

    /// By this time on the monotonic clock, the worker has stopped or has read what the service has sent so far.
    pub(crate) fn lease_end(&self) -> Duration {
        self.reports.lock().last_message_at + SILENCE_MAX
    }

    /// See [`crate::write::producer::quota::unread_for`].
    pub(crate) fn requests_unread_until(&self) -> Duration {
        self.reports.lock().requests_unread_until
    }

    pub fn has_left(&self) -> bool {
        self.removed.is_cancelled()
    }

    pub fn reaches(&self, cluster: &ClusterRef) -> bool {
        matches!(self.reports.lock().load.clusters.get(&cluster.name), Some(Ok(id)) if *id == cluster.id)
    }

    /// Set if the worker's configuration lacks the cluster, or has another cluster under its name.
    pub fn misconfiguration(&self, cluster: &ClusterRef) -> Option<Failure> {
        let name = &cluster.name;
        if !self.cluster_names.contains(name) {
            return Some(Failure::new(
                format!("the worker lacks cluster {name}"),
                format!("add `clusters.{name}` to the worker's file, and restart the worker"),
            ));
        }
        match self.reports.lock().load.clusters.get(name) {
            Some(Ok(id)) if *id != cluster.id => Some(Failure::new(
                format!("the worker's cluster {name} has the ID {id} instead of {}", cluster.id),
                format!("correct `clusters.{name}.bootstrap` in the worker's file, and restart the worker"),
            )),
            Some(_) | None => None,
        }
    }

    /// Lets the worker log its misconfiguration once. Only the service knows which clusters the families need.
    pub(super) fn report_misconfiguration(&self, cluster: &ClusterRef) {
        let Some(failure) = self.misconfiguration(cluster) else { return };
        if self.reports.lock().misconfigured.insert(cluster.name.clone()) {
            self.outbox.send(&ToWorker::Misconfigured(failure));
        }
    }

    /// Also counts a failure that a finished job has returned together with a partial output.
    pub(crate) fn count_failure(&self) {
        self.reports.lock().load.failed_jobs += 1;
    }

    pub(super) async fn silent_for(&self, limit: Duration) {
        loop {
            let last_message_at = self.reports.lock().last_message_at;
            self.env.sleep((last_message_at + limit).saturating_sub(self.env.elapsed() + READ_DELAY)).await;
            // If the service itself was stalled, the heartbeats are waiting in its socket.
            self.env.sleep(READ_DELAY).await;
            if self.reports.lock().last_message_at == last_message_at {
                return;
            }
        }
    }
}

impl Reports {
    fn count_bytes(&mut self, read_bytes: u64, written_bytes: u64, now: Duration) {
        let total = read_bytes.saturating_add(written_bytes);
        self.totals.push_back((now, total));
        while self.totals.pop_front_if(|(at, _)| *at + RATE_WINDOW < now).is_some() {}
        let (since, earlier) = self.totals.front().copied().unwrap_or_default();
        let seconds = (now - since).as_secs_f64().max(1.0);
        self.load.bytes_per_s = (total.saturating_sub(earlier) as f64 / seconds) as u64;
        self.load.read_bytes = read_bytes;
        self.load.written_bytes = written_bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::workers::job::{Context, Job};

    #[derive(Serialize, Deserialize)]
    struct StalledJob;

    impl Job for StalledJob {
        const KIND: &'static str = "stalled";
        type Output = ();

        async fn run(self, _: Context) -> Result<(), Failure> {
            pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_times_out_counts_as_failed_once() {
        let env = Env::seeded(1, 0);
        let (outbox, _writing) = Outbox::open(tokio::io::sink());
        let worker = Workers::default().add("one".into(), BTreeSet::new(), "test", outbox, &env);
        assert!(worker.begin(&StalledJob).wait(pending()).await.is_err());
        assert_eq!(worker.load().failed_jobs, 1);

        // A move has a shorter timeout. The worker must not count as silent before then.
        worker.reports.lock().last_message_at = env.elapsed() + Duration::from_secs(60);
        assert!(worker.begin(&StalledJob).wait(ready(())).await.is_err());
        assert_eq!(worker.load().failed_jobs, 2);

        // The worker reports the second job after its timeout, and the third job just before.
        worker.count_failure_once(2);
        let third = worker.begin(&StalledJob);
        worker.count_failure_once(3);
        assert!(third.wait(pending()).await.is_err());
        assert_eq!(worker.load().failed_jobs, 3);
    }
}
