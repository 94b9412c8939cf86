//! The workers of a run: their roles, their shared history, and the random contents of their transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use towpath_env::Env;

use super::super::{CrashSettings, cluster};
use super::history::{Decision, History, Input, Partition, Topic, Transaction, TransactionId, Write};
use super::{java_worker, librdkafka_worker, protocol_worker};
use crate::mirroring::connect;
use crate::transactional::Protocol;
use crate::wait;

/// A producer's transaction has up to this many records.
const RECORDS_MAX: u64 = 12;
/// One of this many transactions is aborted on purpose.
pub const ABORT_EVERY: u64 = 5;
const CLUSTER_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(15);
const FINISH_MAX: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Library {
    /// [`crate::transactional::Producer`].
    Own(Protocol),
    Librdkafka,
    /// Only on a cluster, so that the run on one broker needs no JVM.
    Java,
}

#[derive(Clone, Copy)]
struct Role {
    name: &'static str,
    library: Library,
    /// A loop consumes in a group that is named after its role. Other workers only produce.
    is_loop: bool,
}

const fn role(name: &'static str, library: Library, is_loop: bool) -> Role {
    Role { name, library, is_loop }
}

/// By the number of the worker.
const ROLES: [Role; 9] = [
    role("producer-v2", Library::Own(Protocol::V2), false),
    role("producer-v2", Library::Own(Protocol::V2), false),
    role("producer-v1", Library::Own(Protocol::V1), false),
    role("producer-librdkafka", Library::Librdkafka, false),
    role("loop-v2", Library::Own(Protocol::V2), true),
    role("loop-v1", Library::Own(Protocol::V1), true),
    role("loop-librdkafka", Library::Librdkafka, true),
    role("loop-librdkafka", Library::Librdkafka, true),
    role("producer-java", Library::Java, false),
];

pub fn groups() -> BTreeSet<&'static str> {
    ROLES.iter().filter(|role| role.is_loop).map(|role| role.name).collect()
}

#[derive(Default)]
struct Observed {
    history: History,
    commits: BTreeMap<&'static str, usize>,
    /// Why a worker could not continue.
    failure: Option<String>,
}

/// The running workers. They stop when this value is dropped.
pub struct Workers {
    shared: Arc<Mutex<Observed>>,
    tasks: TaskTracker,
    running: Option<DropGuard>,
}

impl Workers {
    pub async fn start(bootstrap: &str, settings: &CrashSettings, folder: &Path) -> Result<Workers> {
        let on_cluster = settings.brokers > 1;
        let roles = ROLES.into_iter().filter(|role| on_cluster || !matches!(role.library, Library::Java));
        let commits = roles.clone().map(|role| (role.name, 0)).collect();
        let shared = Arc::new(Mutex::new(Observed { commits, ..Observed::default() }));
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let running = Some(stop.clone().drop_guard());
        let producers = roles.clone().filter(|role| !role.is_loop).count() as u64;
        for (number, role) in roles.enumerate() {
            let mut worker = Worker {
                role,
                next: TransactionId { worker: number, number: 0 },
                partitions: settings.partitions,
                on_cluster,
                pause_max_ms: 1 + 1_000 * producers * RECORDS_MAX / settings.rate.max(1),
                env: Env::seeded(settings.seed.wrapping_add(1 + number as u64), 0),
                shared: shared.clone(),
                stop: stop.clone(),
            };
            match role.library {
                Library::Own(protocol) => {
                    let client = if on_cluster {
                        cluster::connect(bootstrap).await?
                    } else {
                        connect(bootstrap).await?
                    };
                    tasks.spawn(async move {
                        let result = protocol_worker::run(&mut worker, &client, protocol).await;
                        worker.end(result);
                    });
                }
                Library::Java => {
                    let (bootstrap, folder) = (bootstrap.to_owned(), folder.to_owned());
                    // The start of a client is not `Send`.
                    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                    let token = tasks.token();
                    std::thread::spawn(move || {
                        let result = runtime.block_on(java_worker::run(&mut worker, &bootstrap, &folder));
                        worker.end(result);
                        drop(token);
                    });
                }
                Library::Librdkafka => {
                    // Not a blocking task: a runtime waits for those, and a consumer without a broker closes
                    // slowly.
                    let (bootstrap, token) = (bootstrap.to_owned(), tasks.token());
                    std::thread::spawn(move || {
                        let result = librdkafka_worker::run(&mut worker, &bootstrap);
                        worker.end(result);
                        drop(token);
                    });
                }
            }
        }
        Ok(Workers { shared, tasks, running })
    }

    /// Acknowledged commits so far, by role.
    pub fn commits(&self) -> BTreeMap<&'static str, usize> {
        self.shared.lock().commits.clone()
    }

    pub fn errors(&self) -> BTreeMap<String, usize> {
        self.shared.lock().history.errors.clone()
    }

    pub fn check_running(&self) -> Result<()> {
        self.shared.lock().check()
    }

    /// Lets each worker end its current transaction.
    pub async fn finish(&mut self) -> Result<()> {
        self.running = None;
        wait::until("the workers to stop", FINISH_MAX, async || Ok(self.tasks.is_empty().then_some(())))
            .await?;
        self.check_running()
    }

    pub fn into_history(self) -> History {
        std::mem::take(&mut self.shared.lock().history)
    }
}

impl Observed {
    fn check(&self) -> Result<()> {
        match &self.failure {
            Some(failure) => bail!("{failure}"),
            None => Ok(()),
        }
    }
}

/// What a worker needs, whichever library it uses.
pub struct Worker {
    role: Role,
    next: TransactionId,
    pub partitions: i32,
    pub on_cluster: bool,
    pause_max_ms: u64,
    pub env: Env,
    shared: Arc<Mutex<Observed>>,
    stop: CancellationToken,
}

impl Worker {
    pub fn transactional_id(&self) -> String {
        format!("{}-{}", self.role.name, self.next.worker)
    }

    pub fn group(&self) -> Option<&'static str> {
        self.role.is_loop.then_some(self.role.name)
    }

    /// On a cluster, a transaction must be able to outlast a takeover.
    pub fn transaction_timeout(&self, on_one_broker: Duration) -> Duration {
        if self.on_cluster { CLUSTER_TRANSACTION_TIMEOUT } else { on_one_broker }
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    pub fn below(&self, limit: u64) -> u64 {
        self.env.random_u64() % limit
    }

    pub fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// The pause within a transaction that keeps the producers below the run's rate.
    pub fn pause(&self) -> Duration {
        Duration::from_millis(self.below(self.pause_max_ms))
    }

    /// The id of the transaction that is recorded next.
    pub fn transaction_id(&self) -> TransactionId {
        self.next
    }

    /// A producer's transaction, with records for random partitions of both topics.
    pub fn random_transaction(&self) -> Transaction {
        let topics =
            (0..=self.below(RECORDS_MAX)).map(|_| if self.one_in(3) { Topic::Copies } else { Topic::Orders });
        self.transaction(topics.map(|topic| self.write(topic, None)).collect())
    }

    /// A loop's transaction, with one output for each input.
    pub fn transform(&self, inputs: &[Input]) -> Transaction {
        self.transaction(inputs.iter().map(|input| self.write(Topic::Copies, Some(*input))).collect())
    }

    fn transaction(&self, writes: Vec<Write>) -> Transaction {
        Transaction { group: self.group(), writes, decision: Decision::Aborted }
    }

    fn write(&self, topic: Topic, input: Option<Input>) -> Write {
        let partition = Partition { topic, index: self.below(self.partitions as u64) as i32 };
        Write { partition, offset: None, input }
    }

    pub fn record(&mut self, transaction: Transaction) {
        let mut shared = self.shared.lock();
        *shared.commits.entry(self.role.name).or_default() +=
            usize::from(transaction.decision == Decision::Committed);
        shared.history.transactions.insert(self.next, transaction);
        self.next.number += 1;
    }

    pub fn record_error(&self, error: &str) {
        *self.shared.lock().history.errors.entry(error.to_owned()).or_default() += 1;
    }

    pub fn record_wrong_response(&self, response: &str) {
        self.shared.lock().history.wrong_responses.push(format!("{}: {response}", self.next));
    }

    fn end(&self, result: Result<()>) {
        if let Err(error) = result {
            self.shared.lock().failure.get_or_insert(format!("{}: {error:#}", self.transactional_id()));
        }
    }
}
