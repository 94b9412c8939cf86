//! Readers: each has a batch reader and a librdkafka consumer, and a thread that runs one job after the
//! other.
//!
//! A consumer has threads, pipes and connections for every broker, so the families of a service share them: a
//! job takes the idle reader of its cluster that was used last, and creates another only when all stay busy.
//! A reader stays connected between jobs, with nothing assigned, so that a job begins with a fetch on an open
//! connection. Idle readers are closed, except the last one of each cluster. On their own threads, readers
//! hash records without delaying the mirror.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use towpath_env::{Env, simulation};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::files::{FileBudget, ReservedFiles};
use towpath_wire::client::TopicPartition;

use super::batch_reader::BatchReader;
use super::client::Consumer;
use super::session::Session;

/// How often an idle reader polls librdkafka's events.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a reader may stay idle before it ends.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a job waits for an idle reader before it makes another: most jobs take milliseconds, and so does
/// connecting.
const IDLE_READER_TIMEOUT: Duration = Duration::from_millis(30);
/// Open files that additional readers leave free for families that are yet to be linked.
const SPARE_FILES: u64 = 64;
/// The limit per cluster. On a busy machine every job waits, and more threads would only prolong that.
const READERS_MAX: usize = 64;

/// Offsets `[from, to)` of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRange {
    pub id: TopicPartition,
    /// First offset.
    pub from: i64,
    /// One past the last offset.
    pub to: i64,
}

/// Why a job did not finish.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The job was cancelled.
    Stopped,
    /// A requested offset is no longer in the log.
    OutOfRange,
    /// A cluster failed, or returned an error that no retry fixes.
    Failed(LinkerError),
}

impl ReadError {
    pub(super) fn into_error(self, side: Side) -> LinkerError {
        match self {
            ReadError::Failed(error) => error,
            ReadError::Stopped => LinkerError::refused("the diff was stopped", "run the diff again"),
            ReadError::OutOfRange => LinkerError::Answer {
                side,
                problem: "an offset was deleted while the diff was reading it".into(),
                fix: "run the diff again; it skips deleted offsets".into(),
            },
        }
    }
}

type Job = Box<dyn FnOnce(&mut Session) + Send>;

/// The readers of a service, shared by its families. Cheap to clone.
#[derive(Clone, Default)]
pub struct Readers {
    shared: Arc<SharedPool>,
}

#[derive(Default)]
struct SharedPool {
    files: FileBudget,
    pool: Mutex<Pool>,
    /// A reader has become idle.
    freed: Notify,
}

#[derive(Default)]
struct Pool {
    /// Ordered by when they became idle.
    idle: Vec<IdleReader>,
    /// Every cluster that was ever read.
    clusters: Vec<Arc<PooledCluster>>,
}

/// A cluster by its name in the service's configuration, as the source or the target of families.
struct PooledCluster {
    cluster: String,
    side: Side,
    /// Whether the readers use `read_committed`.
    committed: bool,
    /// Number of its readers, busy or idle.
    readers: AtomicUsize,
}

/// One reader. Its thread ends when this is dropped.
struct Thread {
    pooled_cluster: Arc<PooledCluster>,
    jobs: JobQueue,
}

#[derive(Clone)]
enum JobQueue {
    Thread(mpsc::Sender<Job>),
    /// A simulated thread can wait only for futures.
    Simulated(tokio::sync::mpsc::UnboundedSender<Job>),
}

impl JobQueue {
    /// `None`: the thread has ended.
    fn send(&self, job: Job) -> Option<()> {
        match self {
            JobQueue::Thread(jobs) => jobs.send(job).ok(),
            JobQueue::Simulated(jobs) => jobs.send(job).ok(),
        }
    }
}

struct IdleReader {
    thread: Thread,
    /// On the environment's clock.
    since: Duration,
}

impl Readers {
    /// No readers yet. Each reserves the files that it opens from `files`.
    pub fn new(files: FileBudget) -> Readers {
        Readers { shared: Arc::new(SharedPool { files, ..SharedPool::default() }) }
    }
}

impl SharedPool {
    fn cluster(&self, cluster: &str, side: Side, committed: bool) -> Arc<PooledCluster> {
        let mut pool = self.pool.lock();
        if let Some(known) = pool
            .clusters
            .iter()
            .find(|known| known.cluster == cluster && (known.side, known.committed) == (side, committed))
        {
            return known.clone();
        }
        let added = Arc::new(PooledCluster {
            cluster: cluster.to_owned(),
            side,
            committed,
            readers: AtomicUsize::new(0),
        });
        pool.clusters.push(added.clone());
        added
    }

    /// The reader that became idle last: it is the most likely to know the topics.
    fn take_idle(&self, pooled_cluster: &Arc<PooledCluster>) -> Option<Thread> {
        let mut pool = self.pool.lock();
        let at =
            pool.idle.iter().rposition(|idle| Arc::ptr_eq(&idle.thread.pooled_cluster, pooled_cluster))?;
        Some(pool.idle.remove(at).thread)
    }

    fn return_to_pool(&self, thread: Thread, now: Duration) {
        self.pool.lock().idle.push(IdleReader { thread, since: now });
        self.freed.notify_waiters();
    }

    /// Ends readers that were idle for longer than [`IDLE_MAX`], except the last one of each cluster.
    fn close_idle(&self, now: Duration) {
        let pool = &mut *self.pool.lock();
        pool.idle.retain(|idle| {
            now.saturating_sub(idle.since) <= IDLE_MAX
                || idle.thread.pooled_cluster.readers.load(Ordering::Relaxed) == 1
        });
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.pooled_cluster.readers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The readers of one side, as one family uses them.
pub(super) struct Reader {
    pub(super) side: Side,
    cluster: Cluster,
    env: Env,
    pooled_cluster: Arc<PooledCluster>,
    shared: Arc<SharedPool>,
}

impl Reader {
    /// Makes the cluster's first reader, if there is none; it connects in the background. Must be called on a
    /// tokio runtime.
    ///
    /// # Errors
    /// librdkafka rejects the configuration, or no thread can be started.
    pub(super) fn open(
        readers: &Readers,
        cluster: &Cluster,
        side: Side,
        committed: bool,
        env: &Env,
    ) -> Result<Reader, LinkerError> {
        let shared = readers.shared.clone();
        let pooled_cluster = shared.cluster(&cluster.name, side, committed);
        let reader = Reader { side, cluster: cluster.clone(), env: env.clone(), pooled_cluster, shared };
        if reader.pooled_cluster.readers.load(Ordering::Relaxed) == 0 {
            let thread = reader.start_thread(reader.shared.files.reserve_anyway(reader.files()))?;
            reader.shared.return_to_pool(thread, env.elapsed());
        }
        Ok(reader)
    }

    /// Runs `job` on a reader's thread, unless `stop` is cancelled before one is idle.
    ///
    /// # Errors
    /// The job's error, also when it panics.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        stop: &CancellationToken,
        job: impl FnOnce(&mut Session) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let thread = tokio::select! {
            biased;
            thread = self.thread() => thread?,
            () = stop.cancelled() => return Err(ReadError::Stopped),
        };
        let (sender, receiver) = oneshot::channel();
        let (side, client, shared) = (self.side, self.cluster.client.clone(), self.shared.clone());
        let jobs = thread.jobs.clone();
        let guarded = move |session: &mut Session| {
            // Discards the errors that the previous job has left.
            session.poll_events();
            session.client = Some(client);
            // The bindings of librdkafka panic on a header name that is not UTF-8.
            let result = catch_unwind(AssertUnwindSafe(|| job(session))).unwrap_or_else(|_| {
                Err(ReadError::Failed(LinkerError::Answer {
                    side,
                    problem:
                        "the diff consumer cannot represent a record (possibly a header name is not UTF-8)"
                            .into(),
                    fix: "inspect the record after the last offset that the diff has compared".into(),
                }))
            });
            session.client = None;
            // The reader is returned before the result is sent, because the caller may start another job
            // immediately. That job runs after `release`.
            shared.return_to_pool(thread, session.env.elapsed());
            // An error means that the caller has stopped waiting.
            let _ = sender.send(result);
            session.release();
        };
        let gone = || ReadError::Failed(LinkerError::Bug(format!("the diff's {side} consumer has stopped")));
        jobs.send(Box::new(guarded)).ok_or_else(gone)?;
        receiver.await.map_err(|_| gone())?
    }

    /// An idle reader, or a new one when none becomes idle within [`IDLE_READER_TIMEOUT`]. With too few open
    /// files left, it waits for the next idle one.
    async fn thread(&self) -> Result<Thread, LinkerError> {
        let until = self.env.elapsed() + IDLE_READER_TIMEOUT;
        loop {
            let mut freed = std::pin::pin!(self.shared.freed.notified());
            // Registered before the pool is checked: no reader that becomes idle in between is missed.
            freed.as_mut().enable();
            if let Some(idle) = self.shared.take_idle(&self.pooled_cluster) {
                return Ok(idle);
            }
            if self.pooled_cluster.readers.load(Ordering::Relaxed) == 0 {
                return self.start_thread(self.shared.files.reserve_anyway(self.files()));
            }
            let wait = until.saturating_sub(self.env.elapsed());
            if wait.is_zero()
                && self.pooled_cluster.readers.load(Ordering::Relaxed) < READERS_MAX
                && let Some(files) = self.shared.files.reserve(self.files(), SPARE_FILES)
            {
                return self.start_thread(files);
            }
            tokio::select! {
                () = freed => {}
                () = self.env.sleep(wait), if !wait.is_zero() => {}
            }
        }
    }

    /// What librdkafka has open: a connection and a pipe for each broker, for the bootstrap address and the
    /// group's coordinator, and one more pipe. The batch reader adds a connection for each leader and
    /// follower.
    fn files(&self) -> u64 {
        let brokers = self.cluster.client.brokers().len() as u64;
        let followers = if self.cluster.config.rack.is_some() { brokers } else { 0 };
        3 * (brokers + 2) + 2 + brokers + followers
    }

    fn start_thread(&self, files: ReservedFiles) -> Result<Thread, LinkerError> {
        let side = self.side;
        let mut session = Session {
            side,
            env: self.env.clone(),
            runtime: tokio::runtime::Handle::current(),
            client: None,
            consumer: Consumer::open(&self.cluster, side, self.pooled_cluster.committed)?,
            batch_reader: RefCell::new(BatchReader::new(
                &self.cluster.config,
                self.pooled_cluster.committed,
                &self.env,
            )),
        };
        if let Some(simulator) = simulation::simulator() {
            let (jobs, mut queue) = tokio::sync::mpsc::unbounded_channel::<Job>();
            simulator.spawn_thread(Box::new(move || {
                while let Some(job) = simulation::block_on(&session.runtime, queue.recv()) {
                    job(&mut session);
                }
            }));
            self.pooled_cluster.readers.fetch_add(1, Ordering::Relaxed);
            return Ok(Thread {
                pooled_cluster: self.pooled_cluster.clone(),
                jobs: JobQueue::Simulated(jobs),
            });
        }
        let (jobs, queue) = mpsc::channel::<Job>();
        let shared = Arc::downgrade(&self.shared);
        let work = move || {
            let _files = files;
            loop {
                match queue.recv_timeout(IDLE_POLL_INTERVAL) {
                    Ok(job) => job(&mut session),
                    Err(mpsc::RecvTimeoutError::Timeout) => {
                        session.poll_events();
                        if let Some(shared) = shared.upgrade() {
                            shared.close_idle(session.env.elapsed());
                        }
                    }
                    Err(mpsc::RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        std::thread::Builder::new().name(format!("diff-{side}")).spawn(work).map_err(|error| {
            LinkerError::Bug(format!("cannot start a thread for the diff's {side} consumer: {error}"))
        })?;
        self.pooled_cluster.readers.fetch_add(1, Ordering::Relaxed);
        Ok(Thread { pooled_cluster: self.pooled_cluster.clone(), jobs: JobQueue::Thread(jobs) })
    }
}

impl From<LinkerError> for ReadError {
    fn from(error: LinkerError) -> ReadError {
        ReadError::Failed(error)
    }
}
