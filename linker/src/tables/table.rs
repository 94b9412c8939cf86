//! One table: its writer, and the rounds in which the writer reads the topic.
//!
//! Locks are taken in this order: `scanning`, a scan's permit, `writer`, a worker's permit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, Notify, OnceCell, SemaphorePermit};
use towpath_linker_base::evidence::{Ledger, LedgerSpec};
use towpath_linker_base::state::Entry;
use towpath_linker_base::state::tables::{TableActivity, TableChange, TableRecord};
use towpath_plans::evidence::{Actor, Body, TableEvent};
use towpath_plans::model::Schemas;
use towpath_plans::table::TableFile;
use towpath_tables::erasure::Erasures;
use towpath_tables::{
    Error, ErrorKind, HaltKind, Observer, Result, Round, Table, Writer, Written, maintenance,
};

use super::connections::rules;
use super::crashes::Crashes;
use super::registry::{SchemaCache, TopicSchemas};
use super::schedule::Job;
use super::status::Observed;
use super::topic::TopicReader;
use super::{Context, Permits, failed, findings};

/// A backfill commits after this much, and lets other tables have the worker.
const ROUND_BYTES_MAX: u64 = 1 << 30;
pub(super) const ROUND_MAX: Duration = Duration::from_secs(30);

pub(crate) struct ManagedTable {
    pub name: String,
    pub(super) context: Arc<Context>,
    pub(super) permits: Arc<Permits>,
    writer: tokio::sync::Mutex<Option<Writer>>,
    /// An erasure deletes files at once, so it must not run during a diff or a search.
    pub(super) scanning: tokio::sync::Mutex<()>,
    pub(super) observed: Mutex<Observed>,
    /// Makes the table's task evaluate its schedule again.
    pub(super) changed: Notify,
    /// All erasure requests up to this number.
    pub(super) erasures: Mutex<Option<(u64, Erasures)>>,
    pub(super) crashes: Crashes,
    schemas: SchemaCache,
    ledger: OnceCell<Ledger>,
}

/// The exclusive use of a table's writer.
pub(super) struct Turn<'a> {
    table: &'a ManagedTable,
    writer: MutexGuard<'a, Option<Writer>>,
    worker: Option<SemaphorePermit<'a>>,
}

impl ManagedTable {
    pub(super) fn new(name: &str, context: Arc<Context>, permits: Arc<Permits>) -> ManagedTable {
        let (writer, scanning, observed, changed, erasures, schemas, ledger) = Default::default();
        ManagedTable {
            name: name.to_owned(),
            crashes: Crashes::new(&context.data, name),
            context,
            permits,
            writer,
            scanning,
            observed,
            changed,
            erasures,
            schemas,
            ledger,
        }
    }

    pub fn record(&self) -> Result<TableRecord> {
        let record = self.context.journal.with(|recorded| recorded.tables.get(&self.name).cloned());
        record.ok_or_else(|| {
            Error::rejected(
                format!("table {} has not been applied", self.name),
                "run `towpath table apply FILE`",
            )
        })
    }

    pub(super) fn unless_removed(&self) -> Result<TableRecord> {
        let record = Some(self.record()?).filter(|record| record.activity != TableActivity::Removed);
        record.ok_or_else(|| {
            Error::rejected(format!("table {} was removed", self.name), "apply its file again")
        })
    }

    pub(super) fn journal(&self, change: TableChange) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let appended = self
                .context
                .journal
                .append(Entry::Table { table: self.name.clone(), change: Box::new(change) })
                .await;
            self.changed.notify_one();
            appended.map_err(failed)
        })
    }

    pub(super) fn ledger(&self) -> BoxFuture<'_, Result<&Ledger>> {
        let context = &self.context;
        Box::pin(self.ledger.get_or_try_init(move || async move {
            let spec = LedgerSpec {
                store: context.store.clone(),
                family: self.name.clone(),
                clusters: Vec::new(),
                signer: context.signer.clone(),
                former_signer: context.former_signer.clone(),
                ownership: context.journal.ownership().clone(),
                env: context.env.clone(),
            };
            Ledger::open_as_owner_of(&context.journal, spec).await.map_err(failed)
        }))
    }

    pub(super) fn sign(&self, actor: Option<Actor>, event: TableEvent) -> BoxFuture<'_, Result<()>> {
        let body = Body::Table(Box::new(event));
        Box::pin(async move { self.ledger().await?.record_signed(actor, vec![body]).await.map_err(failed) })
    }

    /// The current version, for reading.
    pub(super) async fn load(&self) -> Result<Table> {
        let catalog = self.record()?.file.catalog.clone();
        self.context.connections.catalog(&catalog)?.load(&self.name).await?.ok_or_else(|| {
            Error::rejected(
                format!("catalog {catalog} has no table {}", self.name),
                "check `towpath table status`",
            )
        })
    }

    pub(super) async fn reader(&self, cluster: &str, file: &TableFile) -> Result<TopicReader> {
        self.context.connections.topic(cluster, &file.topic, file.bandwidth_max).await
    }

    pub(super) fn schemas(&self, cluster: &str, topic: &str) -> TopicSchemas {
        let connections = &self.context.connections;
        let mut schemas = TopicSchemas::new(connections, cluster, topic, self.schemas.clone());
        // The mirror does not wait for the copy of a new schema, and a row that was written as invalid stays
        // so.
        self.context.journal.with(|recorded| {
            let plans = recorded
                .families
                .values()
                .filter(|family| !family.is_over())
                .map(|family| &family.linked.plan);
            let copying = plans.filter(|plan| {
                plan.schemas == Schemas::Copy && plan.target == cluster && plan.mirrors(topic)
            });
            schemas.registries.extend(copying.filter_map(|plan| connections.registry(&plan.source)));
        });
        schemas
    }

    /// Queries the topic's end offsets. A table whose cluster is down waits here, where it occupies no
    /// worker.
    pub(super) async fn poll_topic(&self) -> Result<Vec<i64>> {
        let file = self.record()?.file;
        let ends = self.reader(&file.cluster, &file).await?.ends().await?;
        self.observed.lock().topic_ends_at(&file.cluster, &ends);
        Ok(ends)
    }

    pub(super) async fn turn(&self) -> Turn<'_> {
        Turn { table: self, writer: self.writer.lock().await, worker: None }
    }

    /// As [`ManagedTable::turn`] with a worker, but commands can pass while the table waits for that worker.
    pub(super) async fn background_turn(&self) -> Turn<'_> {
        loop {
            let worker = self.permits.workers.acquire().await.ok();
            if let Ok(writer) = self.writer.try_lock() {
                return Turn { table: self, writer, worker };
            }
            drop(worker);
            drop(self.writer.lock().await);
        }
    }
}

impl Turn<'_> {
    /// The next use opens the table again, which fences every commit of this writer whose outcome is unknown.
    pub fn close(&mut self) -> Option<Writer> {
        self.table.observed.lock().is_open = false;
        self.table.changed.notify_one();
        self.writer.take()
    }

    async fn occupy_worker(&mut self) {
        if self.worker.is_none() {
            self.worker = self.table.permits.workers.acquire().await.ok();
        }
    }

    pub async fn writer(&mut self) -> Result<&mut Writer> {
        let is_usable = self.table.unless_removed()?.is_settled() && self.table.observed.lock().is_open;
        let writer = match self.writer.take().filter(|_| is_usable) {
            Some(writer) => writer,
            None => self.open().await?,
        };
        Ok(self.writer.insert(writer))
    }

    /// Creates or fences the table, and finishes what a crash may have left undone.
    fn open(&mut self) -> BoxFuture<'_, Result<Writer>> {
        Box::pin(async move {
            let table = self.table;
            table.observed.lock().is_open = false;
            self.occupy_worker().await;
            // A superseded service must not fence its successor's writer.
            table.context.journal.check_superseded().await.map_err(failed)?;
            let record = table.unless_removed()?;
            let catalog = table.context.connections.catalog(&record.file.catalog)?;
            // An empty replacement would hide the loss, for example on a standby that lacks the warehouse's
            // folder.
            if let Some(location) = &record.location
                && catalog.load(&table.name).await?.is_none()
            {
                return Err(Error::new(
                    ErrorKind::Halted(HaltKind::TableChanged),
                    format!("catalog {} no longer has the table at {location}", record.file.catalog),
                    "restore the table; to start from scratch, run `towpath table remove` and apply its file again",
                ));
            }
            let mut writer = Writer::open(catalog, rules(&record.file)?).await?;
            let status = writer.status().clone();
            if !record.is_settled() || status.state.cluster != record.file.cluster {
                if let Some(actor) = record.applied_by {
                    let event = TableEvent::Applied {
                        file: Box::new(TableFile::clone(&record.file)),
                        location: status.location.clone(),
                    };
                    table.sign(Some(actor), event).await?;
                }
                if let Some((moved, actor)) =
                    record.moving.filter(|(moved, _)| moved.to == status.state.cluster)
                {
                    table.sign(Some(actor), TableEvent::Moved(moved)).await?;
                }
                let (cluster, cluster_id) = (status.state.cluster, status.state.cluster_id);
                table
                    .journal(TableChange::Settled { cluster, cluster_id, location: status.location })
                    .await?;
            }
            table.schemas.lock().clear();
            apply_mask(table, &mut writer).await?;
            table.observed.lock().opened(writer.status());
            table.changed.notify_one();
            Ok(writer)
        })
    }

    /// Reads the topic and commits, unless the table is paused. Returns whether a backlog remains.
    pub fn write(&mut self, duration_max: Duration) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let table = self.table;
            self.occupy_worker().await;
            let writer = self.writer().await?;
            let TableRecord { file, activity, .. } = table.record()?;
            if activity != TableActivity::Active {
                return Ok(false);
            }
            let cluster = writer.status().state.cluster.clone();
            let (topic, schemas) =
                (table.reader(&cluster, &file).await?, table.schemas(&cluster, &file.topic));
            // A shorter round belongs to a move, or to another command that needs its result at once.
            let is_backfill = duration_max >= ROUND_MAX && !table.observed.lock().is_current();
            let topic = if is_backfill { topic.within(&table.context.budgets) } else { topic };
            let (erasures, began_ms) = (table.all_erasures()?, table.context.env.now_ms());
            let round = Round {
                cluster: &cluster,
                topic: &topic,
                registry: schemas.registry(),
                erasures: &erasures,
                observer: table,
                bytes_max: ROUND_BYTES_MAX,
                duration_max,
            };
            let written = writer.write(round).await?;
            table.observed.lock().written(&written, began_ms, table.context.env.now_ms());
            if written.is_committed {
                table.observed.lock().schedule.request(&[Job::Maintain, Job::Sample]);
                table.changed.notify_one();
            }
            Ok(written.has_more)
        })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.close();
        }
        if let Some(writer) = &mut *self.writer {
            self.table.observed.lock().committed = Some(writer.status().clone());
            writer.release();
        }
    }
}

pub(super) async fn apply_mask(table: &ManagedTable, writer: &mut Writer) -> Result<()> {
    let mut obstacles = Vec::new();
    if let Some(masked) = maintenance::apply_mask(writer, &table.all_erasures()?).await? {
        obstacles = findings(masked.obstacles);
        if obstacles.is_empty() || obstacles != table.observed.lock().mask_obstacles {
            table
                .sign(
                    None,
                    TableEvent::Masked {
                        dropped: masked.dropped,
                        hashed: masked.hashed,
                        obstacles: obstacles.clone(),
                    },
                )
                .await?;
        }
    }
    table.observed.lock().mask_obstacles = obstacles;
    Ok(())
}

pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Conflict | ErrorKind::Fenced)
}

impl Observer for ManagedTable {
    fn progress(&self, so_far: &Written) {
        self.observed.lock().reading(so_far.behind, self.context.env.now_ms());
    }

    fn tombstones(&self, keys: Vec<(Bytes, i64)>) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.request_erasure(keys, None))
    }
}
