//! The one writer of a table. This file has the commit protocol, which docs/internals/tables.md explains.

mod continuity;
mod index;
mod key_schemas;
mod latest;
mod output;
mod recovery;
mod round;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod value_tests;

use futures::future::BoxFuture;
use iceberg::TableUpdate;
use iceberg::spec::{FormatVersion, Schema};
use towpath_env::retry::RetryPolicy;
use towpath_plans::table::Mode;
use uuid::Uuid;

pub use self::continuity::{Gap, Move};
use self::index::Indexes;
pub use self::round::{Observer, Round, Written};
use crate::files::{Deletes, partitioning};
use crate::rows::{RowBuilder, Rules};
use crate::snapshot::{self, Change};
use crate::{Catalog, Error, ErrorKind, Result, State, Status, Table};

const ATTEMPTS: usize = 5;

/// Every future of a writer may be dropped at any point.
pub struct Writer {
    catalog: Catalog,
    rules: Rules,
    table_uuid: Uuid,
    epoch: u64,
    id: u64,
    status: Status,
    loaded: Option<Table>,
    /// A commit of this writer or of its predecessor may still be on its way to the catalog.
    needs_fence: bool,
    /// Caches of `mode: latest`.
    indexes: Indexes,
    deletes: Deletes,
}

/// The state with the highest epoch. A rollback restores an earlier summary, but must not revive an earlier
/// writer.
fn ownership(table: &Table) -> Result<State> {
    let state = table.state()?;
    Ok(State::of_properties(table.metadata())?.filter(|last| last.epoch > state.epoch).unwrap_or(state))
}

async fn create(catalog: &Catalog, rules: &Rules) -> Result<Table> {
    let file = rules.file();
    let schema = RowBuilder::new(rules, &file.cluster, None)?.schema()?;
    let spec = partitioning::extended_spec(file, &schema, None)?.unwrap_or_default();
    let state = State {
        cluster: file.cluster.clone(),
        topic: file.topic.clone(),
        is_latest: file.mode == Mode::Latest,
        current_ms: catalog.host().env.now_ms(),
        ..State::default()
    };
    match catalog.create(&file.table, Schema::clone(&schema), spec, &state).await {
        Err(error) if error.kind == ErrorKind::Conflict => catalog.load(&file.table).await?.ok_or(error),
        created => created,
    }
}

impl Writer {
    /// Creates the table if it is absent, and fences all earlier writers.
    pub fn open(catalog: Catalog, rules: Rules) -> BoxFuture<'static, Result<Writer>> {
        Box::pin(async move {
            let rules = catalog.adapt(rules);
            let table = match catalog.load(&rules.file().table).await? {
                Some(table) => table,
                None => create(&catalog, &rules).await?,
            };
            table.check_rules(&rules)?;
            let mut writer = Writer {
                table_uuid: table.metadata().uuid(),
                epoch: ownership(&table)?.epoch + 1,
                id: table.env().random_u64(),
                status: table.status()?,
                loaded: None,
                needs_fence: true,
                indexes: Indexes::new(catalog.host().cache.join(&rules.file().table)),
                deletes: Deletes::default(),
                catalog,
                rules,
            };
            writer.adopt(table)?;
            writer.table().await?;
            Ok(writer)
        })
    }

    /// As of the last load or commit.
    pub fn status(&self) -> &Status {
        &self.status
    }

    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// The current table. When this returns, a commit that failed earlier is either visible or can never be
    /// applied.
    pub fn table(&mut self) -> BoxFuture<'_, Result<Table>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS {
                let table = self.load().await?;
                let outcome = if !self.status.state.is_in_history(table.metadata()) {
                    let state = recovery::verified_state(&table).await?;
                    self.commit_state(&table, &Change::default(), state).await
                } else if self.needs_fence {
                    // Every commit asserts the snapshot of `main`, so an empty snapshot invalidates those in
                    // flight.
                    self.commit(&table, Change::default()).await
                } else {
                    return Ok(table);
                };
                match outcome {
                    Err(error) if error.kind == ErrorKind::Conflict => {}
                    outcome => return outcome,
                }
            }
            Err(Error::conflict())
        })
    }

    /// Frees the metadata, so that a waiting table needs little memory.
    pub fn release(&mut self) {
        self.loaded = None;
    }

    pub fn remove_cache(self) {
        self.indexes.remove_all();
    }

    async fn load(&mut self) -> Result<Table> {
        if let Some(table) = &self.loaded {
            return Ok(table.clone());
        }
        let table = self.catalog.load(&self.rules.file().table).await?;
        self.adopt(table.ok_or_else(|| Error::table_changed("the table is no longer in the catalog"))?)
    }

    fn adopt(&mut self, table: Table) -> Result<Table> {
        if table.metadata().uuid() != self.table_uuid {
            return Err(Error::table_changed("the table was dropped and created again"));
        }
        if table.metadata().format_version() != FormatVersion::V2 {
            return Err(Error::table_changed(format!(
                "the table has the format {}, but Towpath writes v2",
                table.metadata().format_version()
            )));
        }
        let owner = ownership(&table)?;
        if owner.epoch >= self.epoch && owner.writer != self.id {
            return Err(Error::new(
                ErrorKind::Fenced,
                format!(
                    "another writer took over the table {} in epoch {}",
                    self.rules.file().table,
                    owner.epoch
                ),
                "apply each table in only one linking service",
            ));
        }
        let mut status = table.status()?;
        // Idle rounds advance this time without a commit.
        if status.state.partitions == self.status.state.partitions {
            status.state.current_ms = status.state.current_ms.max(self.status.state.current_ms);
        }
        (self.status, self.loaded) = (status, Some(table.clone()));
        Ok(table)
    }

    /// Commits a change of files that leaves the offsets as they are.
    pub(crate) async fn commit(&mut self, base: &Table, change: Change) -> Result<Table> {
        let mut state = base.state()?;
        if state.partitions == self.status.state.partitions {
            state.current_ms = self.status.state.current_ms;
        }
        // An index has hashes of keys, so it must not outlive its data file, even after a crash.
        self.indexes.remove(&change.removed)?;
        self.commit_state(base, &change, state).await
    }

    /// `state` still has the commit number of the state from which it was derived.
    fn commit_state<'a>(
        &'a mut self,
        base: &'a Table,
        change: &'a Change,
        mut state: State,
    ) -> BoxFuture<'a, Result<Table>> {
        Box::pin(async move {
            let predecessor = std::mem::replace(&mut state.commit, base.env().random_u64());
            (state.epoch, state.writer, state.rules) = (self.epoch, self.id, self.rules.file().rules_hash());
            state.secret_fingerprint = self.rules.secret_fingerprint().or(state.secret_fingerprint);
            let (mut current, mut failure) = (base.clone(), Error::conflict());
            let mut delays = RetryPolicy::FOREVER.delays(base.env());
            for _ in 0..ATTEMPTS {
                let found = current.state()?;
                let can_rebase = change.can_rebase() && found.is_in_history(current.metadata());
                if found.commit != predecessor || !(can_rebase || has_same_content(base, &current)) {
                    return Err(Error::conflict());
                }
                self.loaded = None;
                let updates = snapshot::prepare(&current, change, &state).await?;
                self.needs_fence = true;
                failure = match self.catalog.commit(&current, updates).await {
                    Ok(table) => {
                        self.needs_fence = false;
                        return self.adopt(table);
                    }
                    Err(error) => error,
                };
                match failure.kind {
                    ErrorKind::Conflict => {}
                    ErrorKind::Unavailable => base.env().sleep(delays.next_delay().unwrap_or_default()).await,
                    _ => break,
                }
                // The attempt may have been applied, or may be applied later, so none of its files is
                // deleted.
                current = self.load().await?;
                if self.status.state.commit == state.commit {
                    self.catalog.publish(&current).await?;
                    self.needs_fence = false;
                    return Ok(current);
                }
            }
            Err(failure)
        })
    }

    /// Changes the metadata without a snapshot.
    pub(crate) async fn update(&mut self, base: &Table, updates: Vec<TableUpdate>) -> Result<Table> {
        self.loaded = None;
        let needed_fence = std::mem::replace(&mut self.needs_fence, true);
        let table = self.catalog.commit(base, updates).await?;
        self.needs_fence = needed_fence;
        self.adopt(table)
    }

    /// Deletes all but the current metadata file of a table in the embedded catalog.
    pub(crate) async fn purge_versions(&mut self) -> Result<()> {
        self.release();
        let table = self.table().await?;
        // Another program or service may have removed data files whose indexes are still here.
        self.indexes.retain(&table.files().await?)?;
        self.catalog.purge_versions(&table).await
    }
}

fn has_same_content(a: &Table, b: &Table) -> bool {
    let (a, b) = (a.metadata(), b.metadata());
    a.current_snapshot_id() == b.current_snapshot_id()
        && a.current_schema_id() == b.current_schema_id()
        && a.last_column_id() == b.last_column_id()
        && a.default_partition_spec_id() == b.default_partition_spec_id()
}
