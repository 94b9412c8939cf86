//! A worker's session with the service. Its jobs, records and connections all end with the session.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::permissions::known_principal;
use towpath_wire::client::{Client, ClientConfig};

use super::job::{ChannelState, Context, Failure, Handler};
use super::lease::{Clocks, HEARTBEAT_INTERVAL, LEASE, Lease};
use super::protocol::{self, Outbox, ToService, ToWorker, VERSION};

pub struct WorkerSpec {
    /// Identifies the process in the status and the evidence.
    pub name: String,
    /// By their names in the service's configuration.
    pub clusters: BTreeMap<String, ClientConfig>,
    pub env: Env,
}

#[derive(Debug)]
pub enum SessionEnd {
    /// This service will not accept the worker.
    Rejected(Failure),
    /// The worker should connect again.
    Disconnected(String),
}

pub(super) struct Session {
    pub env: Env,
    pub lease: Arc<Lease>,
    pub outbox: Outbox,
    pub clusters: Mutex<BTreeMap<String, Cluster>>,
    /// The jobs that run or that retain a value.
    pub jobs: Mutex<BTreeMap<u64, StartedJob>>,
    /// The state that the latest job of each channel will pass on.
    channels: Mutex<BTreeMap<u64, oneshot::Receiver<ChannelState>>>,
    pub shared: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
    pub read_bytes: AtomicU64,
    pub written_bytes: AtomicU64,
}

pub(super) struct StartedJob {
    _task: AbortOnDropHandle<()>,
    pub retained: Option<Arc<dyn Any + Send + Sync>>,
}

pub(crate) async fn run(
    spec: &WorkerSpec,
    handlers: &[Handler],
    stream: impl AsyncRead + AsyncWrite,
) -> SessionEnd {
    let (reader, writer) = tokio::io::split(stream);
    let (outbox, writing) = Outbox::open(writer);
    let session = Arc::new(Session {
        env: spec.env.clone(),
        lease: Arc::new(Lease::begin(&spec.env)),
        outbox,
        clusters: Mutex::default(),
        jobs: Mutex::default(),
        channels: Mutex::default(),
        shared: Mutex::default(),
        read_bytes: AtomicU64::new(0),
        written_bytes: AtomicU64::new(0),
    });
    let _guard = SessionGuard(&session);
    session.outbox.send(&ToService::Hello {
        name: spec.name.clone(),
        version: VERSION.to_owned(),
        cluster_names: spec.clusters.keys().cloned().collect(),
    });
    let mut connections = Vec::new();
    for (name, config) in &spec.clusters {
        connections.push(session.connect(name, config));
    }
    let connecting = async {
        join_all(connections).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        end = session.send_heartbeats() => end,
        end = session.receive(BufReader::new(reader), handlers) => end,
        Err(error) = writing => SessionEnd::Disconnected(error.to_string()),
        end = connecting => end,
    }
}

/// Ends the session, also if its future is dropped.
struct SessionGuard<'a>(&'a Session);

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        self.0.lease.end();
        let jobs = std::mem::take(&mut *self.0.jobs.lock());
        drop(jobs);
        self.0.channels.lock().clear();
        self.0.clusters.lock().values().for_each(|cluster| cluster.client.close());
    }
}

impl Session {
    async fn connect(&self, name: &str, config: &ClientConfig) {
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        let mut reported = None;
        let client = loop {
            let failure = match Client::connect(config.clone(), self.env.clone()).await {
                Ok(client) => break client,
                Err(error) => Failure::from(error),
            };
            if reported.as_ref() != Some(&failure) {
                tracing::warn!(cluster = name, error = failure.message, fix = failure.fix, "cannot connect");
                self.outbox.send(&ToService::Cluster {
                    name: name.to_owned(),
                    id: Err(failure.clone()),
                    principal: None,
                });
                reported = Some(failure);
            }
            delays.wait().await;
        };
        let id = client.cluster_id();
        // The pin outlives the session, so that the worker finds this cluster after a switch of its DNS name.
        config.pin.set(&id);
        config.pin.restore(&id, client.brokers().into_iter().map(|broker| broker.address).collect());
        let cluster = Cluster { name: name.to_owned(), id: id.clone(), client, config: config.clone() };
        self.clusters.lock().insert(name.to_owned(), cluster);
        // An access token names its principal, so this follows the login.
        let principal = known_principal(config);
        self.outbox.send(&ToService::Cluster { name: name.to_owned(), id: Ok(id), principal });
    }

    async fn send_heartbeats(&self) -> SessionEnd {
        while self.lease.is_valid() {
            self.outbox.send(&ToService::Heartbeat {
                sent: Clocks::now(&self.env),
                read_bytes: self.read_bytes.load(Ordering::Relaxed),
                written_bytes: self.written_bytes.load(Ordering::Relaxed),
            });
            self.env.sleep(HEARTBEAT_INTERVAL).await;
        }
        SessionEnd::Disconnected(format!("no heartbeat was confirmed for {} s", LEASE.as_secs()))
    }

    async fn receive(
        self: &Arc<Self>,
        mut stream: impl AsyncRead + Unpin,
        handlers: &[Handler],
    ) -> SessionEnd {
        loop {
            let (message, body) = match protocol::read(&mut stream).await {
                Ok(frame) => frame,
                Err(error) => return SessionEnd::Disconnected(error.to_string()),
            };
            match message {
                ToWorker::Rejected(failure) => return SessionEnd::Rejected(failure),
                ToWorker::Misconfigured(Failure { message, fix }) => {
                    tracing::warn!(error = message, fix, "a family cannot use this worker");
                }
                ToWorker::Lease { from } => self.lease.renew(from),
                ToWorker::Run { job, kind, channel } => match handlers.iter().find(|it| it.kind == kind) {
                    Some(handler) => self.start(job, channel, *handler, body),
                    None => {
                        let failure = Failure::bug(format!("the worker does not know the job `{kind}`"));
                        self.outbox.send(&ToService::Failed { job, failure });
                    }
                },
                ToWorker::Release { id } => {
                    self.jobs.lock().remove(&id);
                    self.channels.lock().remove(&id);
                }
            }
        }
    }

    fn start(self: &Arc<Self>, job: u64, channel: Option<u64>, handler: Handler, body: Bytes) {
        let (next, passed) = oneshot::channel();
        let previous = channel.and_then(|channel| self.channels.lock().insert(channel, passed));
        let context = Context { session: self.clone(), job, previous, next: Some(next) };
        let session = self.clone();
        // The lock keeps the task from ending before its entry exists.
        let mut jobs = self.jobs.lock();
        let task = tokio::spawn(async move {
            let ended = AssertUnwindSafe((handler.run)(body, context)).catch_unwind().await;
            match ended.unwrap_or_else(|_| Err(Failure::bug("a job has panicked"))) {
                Ok(output) => session.outbox.send_with(&ToService::Finished { job }, &output),
                Err(failure) => {
                    tracing::info!(kind = handler.kind, error = failure.message, "a job has failed");
                    session.outbox.send(&ToService::Failed { job, failure });
                }
            }
            let mut jobs = session.jobs.lock();
            if jobs.get(&job).is_some_and(|job| job.retained.is_none()) {
                jobs.remove(&job);
            }
        });
        jobs.insert(job, StartedJob { _task: AbortOnDropHandle::new(task), retained: None });
    }
}
