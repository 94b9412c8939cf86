//! Topics as Iceberg tables. `towpath_tables` writes a table; this module decides when, and connects it to
//! the clusters, the journal and the evidence.

mod alarms;
mod apply;
mod batches;
mod commands;
mod connections;
mod crashes;
mod diff;
mod erasure;
mod metrics;
mod moves;
mod registry;
mod sample;
mod schedule;
mod status;
mod table;
mod topic;
mod translate;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use object_store::ObjectStore;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;
use towpath_api::TableStatus;
use towpath_env::Env;
use towpath_env::panic::caught;
use towpath_plans::evidence::{Signer, TableFinding};
use towpath_plans::gates::Verdict;
use towpath_plans::model::near_miss;
use towpath_tables::{Error, Finding};

pub use self::commands::TableCommand;
pub(crate) use self::connections::Connections;
pub(crate) use self::metrics::TableMetrics;
pub(crate) use self::registry::TopicSchemas;
pub(crate) use self::table::ManagedTable;
pub use self::topic::grant;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::tables::TableRecord;
use towpath_linker_mirror::limits::budget::Budgets;

use crate::family::Families;
use crate::tasks::{GRACE_PERIOD, Tasks};

/// The tables that are compared, searched or erased as a whole at the same time.
const SCANS_MAX: usize = 2;

/// What the tables need of their service.
pub(crate) struct Context {
    pub env: Env,
    pub journal: Journal,
    /// The service's local folder.
    pub data: PathBuf,
    pub store: Arc<dyn ObjectStore>,
    pub families: Families,
    pub connections: Connections,
    pub budgets: Arc<Budgets>,
    pub signer: Arc<Signer>,
    pub former_signer: Option<Arc<Signer>>,
    /// The work that runs on the bulk threads.
    pub offloaded: TaskTracker,
}

/// Bounds the memory of all tables together.
struct Permits {
    workers: Semaphore,
    /// A scan can take hours, so it does not occupy a worker.
    scans: Semaphore,
}

/// All tables of a service, including the removed ones.
pub struct Tables {
    context: Arc<Context>,
    permits: Arc<Permits>,
    tasks: Tasks,
    metrics: TableMetrics,
    by_name: Mutex<BTreeMap<String, Arc<ManagedTable>>>,
}

impl Tables {
    pub(crate) fn new(context: Context, tasks: Tasks, metrics: TableMetrics) -> Arc<Tables> {
        let workers = Semaphore::new(context.connections.config.limits.table_workers.max(1).into());
        let permits = Arc::new(Permits { workers, scans: Semaphore::new(SCANS_MAX) });
        Arc::new(Tables { context: Arc::new(context), permits, tasks, metrics, by_name: Mutex::default() })
    }

    /// Cancelled work runs on until its next await, and would panic if the runtime of its timers had shut
    /// down.
    pub(crate) async fn await_stopped(&self) {
        self.context.offloaded.close();
        let _ = tokio::time::timeout(GRACE_PERIOD, self.context.offloaded.wait()).await;
    }

    pub(crate) fn start_recorded(&self) {
        self.select(|_| true);
    }

    /// The table of this name with its running task, whether or not the journal has the table yet.
    pub(crate) fn started(&self, name: &str) -> Arc<ManagedTable> {
        let start = || {
            let table = Arc::new(ManagedTable::new(name, self.context.clone(), self.permits.clone()));
            let (work, stop, env) = (
                self.context.offloaded.track_future(table.clone().run()),
                self.tasks.stop().clone(),
                self.context.env.clone(),
            );
            self.tasks.spawn(async move {
                stop.run_until_cancelled(env.bulk().offload(work)).await;
            });
            table
        };
        self.by_name.lock().entry(name.to_owned()).or_insert_with(start).clone()
    }

    pub(crate) fn select(&self, is_wanted: impl Fn(&TableRecord) -> bool) -> Vec<Arc<ManagedTable>> {
        let names: Vec<String> = self.context.journal.with(|recorded| {
            recorded
                .tables
                .iter()
                .filter(|(_, record)| is_wanted(record))
                .map(|(name, _)| name.clone())
                .collect()
        });
        names.iter().map(|name| self.started(name)).collect()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.context.journal.with(|recorded| recorded.tables.contains_key(name))
    }

    pub(crate) fn get(&self, name: &str) -> Result<Arc<ManagedTable>, LinkerError> {
        if self.contains(name) {
            return Ok(self.started(name));
        }
        let near = self.context.journal.with(|recorded| {
            near_miss(name, &Vec::from_iter(recorded.tables.keys().map(String::as_str)))
                .map(|near| format!("did you mean {near}?"))
        });
        let fix = near.unwrap_or_else(|| {
            "run `towpath table apply FILE`; `towpath table status` lists the tables".to_owned()
        });
        Err(LinkerError::refused(format!("table {name} has not been applied"), fix))
    }

    /// From memory, sorted by name.
    pub fn statuses(&self) -> Vec<TableStatus> {
        self.select(|_| true).iter().filter_map(|table| table.status().ok()).collect()
    }

    pub fn status(&self, name: &str) -> Result<TableStatus, LinkerError> {
        self.get(name)?.status().map_err(refused)
    }

    pub(crate) fn update_metrics(&self) {
        let now_ms = self.context.env.now_ms();
        self.statuses().iter().for_each(|status| self.metrics.update(status, now_ms));
    }

    /// The location and the contents of a table's current metadata file.
    pub(crate) async fn metadata(&self, name: &str) -> Result<(String, Value), LinkerError> {
        let table = self.get(name)?.load().await.map_err(refused)?;
        Ok((table.metadata_location().to_owned(), table.metadata_json().map_err(refused)?))
    }
}

impl Context {
    /// Runs `work` at a low priority. A panic fails only that work, so that one table's records cannot stop
    /// the mirrors.
    async fn isolated<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, Error>>,
    ) -> Result<T, Error> {
        caught(self.env.bulk().offload(self.offloaded.track_future(work)))
            .await
            .unwrap_or_else(|why| Err(panicked(&why)))
    }
}

fn panicked(why: &str) -> Error {
    Error::rejected(format!("bug: {why}"), "report this as a bug, with the service's log")
}

fn failed(error: LinkerError) -> Error {
    let (message, fix) = error.message_and_fix();
    match error {
        LinkerError::Config { .. } | LinkerError::Refused { .. } => Error::rejected(message, fix),
        // A table has no sides, and the problem names its server.
        LinkerError::Answer { problem, .. } => Error::unavailable(problem, fix),
        _ => Error::unavailable(message, fix),
    }
}

pub(crate) fn refused(error: Error) -> LinkerError {
    LinkerError::refused(error.message, error.fix)
}

fn verdict(verdict: towpath_tables::Verdict) -> Verdict {
    match verdict {
        towpath_tables::Verdict::Pass => Verdict::Pass,
        towpath_tables::Verdict::Inconclusive => Verdict::Inconclusive,
        towpath_tables::Verdict::Fail => Verdict::Fail,
    }
}

/// The failures come first.
fn findings(mut findings: Vec<Finding>) -> Vec<TableFinding> {
    findings.sort_by_key(|finding| finding.verdict != towpath_tables::Verdict::Fail);
    findings.into_iter().map(|Finding { message, fix, .. }| TableFinding { message, fix }).collect()
}
