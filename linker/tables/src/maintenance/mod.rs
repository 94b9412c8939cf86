//! Keeps a table fast to read and free of data that it must not contain. See docs/internals/tables.md.

mod compaction;
mod expiry;
pub(crate) mod history;
mod mask;
pub(crate) mod objects;
mod orphans;
pub(crate) mod rewrite;

use arrow_array::RecordBatch;
use futures::future::BoxFuture;
use iceberg::spec::Operation;
use serde::{Deserialize, Serialize};
use towpath_plans::table::Maintenance;

pub use mask::{Remasked, apply_mask};
pub use orphans::delete_orphans;
pub(crate) use orphans::{ORPHAN_LIST, VERSION_HINT, can_purge_any, obstacles, purge};

use crate::kafka_columns::{filter, timestamps_ms};
use crate::snapshot::Change;
use crate::{Result, Table, Writer};
use compaction::Age;
use history::History;
use rewrite::{Contents, Rewrite};

const DAY_MS: i64 = 86_400_000;
/// One call stops after this much input, so that the table's new records do not wait for long.
const STEP_BYTES: u64 = 256 << 20;
const STEP_FILES: u64 = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintained {
    pub files_rewritten: u64,
    pub files_written: u64,
    pub bytes_written: u64,
    pub rows_expired: u64,
    pub snapshots_expired: u64,
    /// Whether work is left for another call.
    pub has_more: bool,
}

/// Applies the retention, compacts files and expires snapshots. It deletes no object.
pub fn maintain(writer: &mut Writer) -> BoxFuture<'_, Result<Maintained>> {
    Box::pin(async move {
        let mut done = Maintained::default();
        // An idle round does not load the table, so this is where an idle writer notices a rollback.
        let table = writer.table().await?;
        if writer.rules().file().maintenance == Maintenance::External {
            expiry::fit_catalog(writer).await?;
            return Ok(done);
        }
        if is_worth_planning(&table, writer.status().files) {
            let mut contents = Contents::load(&table).await?;
            if let Some(retention_ms) = writer.rules().file().retention_ms {
                let retention_ms = i64::try_from(retention_ms).unwrap_or(i64::MAX);
                contents = expire_rows(writer, contents, retention_ms, &mut done).await?;
            }
            if !done.has_more {
                compact(writer, contents, &mut done).await?;
            }
        }
        done.snapshots_expired = expiry::trim(writer).await?;
        done.snapshots_expired += expiry::fit_catalog(writer).await?;
        Ok(done)
    })
}

/// Planning reads every manifest, so a large table that receives records is planned only after every fifth
/// commit.
fn is_worth_planning(table: &Table, files: u64) -> bool {
    table.metadata().current_snapshot().is_some_and(|snapshot| {
        files < 500
            || snapshot.sequence_number() % 5 == 0
            || snapshot.summary().additional_properties.contains_key(rewrite::REASON)
            || table.env().now_ms() - snapshot.timestamp_ms() > 600_000
    })
}

async fn expire_rows(
    writer: &mut Writer,
    contents: Contents,
    retention_ms: i64,
    done: &mut Maintained,
) -> Result<Contents> {
    let cutoff_ms = contents.table.env().now_ms().saturating_sub(retention_ms);
    let unexpired = |batch: RecordBatch| {
        filter(&batch, timestamps_ms(&batch)?.iter().map(|ms| ms.is_none_or(|ms| ms >= cutoff_ms)).collect())
    };
    let mut rewrite = Rewrite::new(&contents, writer.rules());
    for live in &contents.data {
        match Age::of(&live.file, contents.table.schema(), cutoff_ms, retention_ms.min(DAY_MS)) {
            Age::Current => {}
            Age::Expired => rewrite.remove(&contents, live),
            Age::Overdue if rewrite.is_full() => done.has_more = true,
            Age::Overdue => rewrite.replace(&contents, &[live], &unexpired).await?,
        }
    }
    if rewrite.is_empty() {
        return Ok(contents);
    }
    done.add(&rewrite);
    let mut history = History::of(&contents.table)?;
    history.expired_before_ms = history.expired_before_ms.max(cutoff_ms);
    let change =
        Change { operation: Operation::Overwrite, properties: history.properties()?, ..Change::default() };
    let table = rewrite.commit(writer, contents, "retention", change).await?;
    Contents::load(&table).await
}

async fn compact(writer: &mut Writer, contents: Contents, done: &mut Maintained) -> Result<()> {
    let mut rewrite = Rewrite::new(&contents, writer.rules());
    for group in compaction::groups(&contents) {
        if rewrite.is_full() {
            done.has_more = true;
            break;
        }
        rewrite.replace(&contents, &group, &Ok).await?;
    }
    if !rewrite.is_empty() || contents.has_deletes_to_merge() {
        done.add(&rewrite);
        let change = Change { operation: Operation::Replace, ..Change::default() };
        rewrite.commit(writer, contents, "compaction", change).await?;
    }
    Ok(())
}

impl Maintained {
    fn add(&mut self, rewrite: &Rewrite) {
        self.files_rewritten += rewrite.files_read;
        self.files_written += rewrite.added.len() as u64;
        self.bytes_written += rewrite.added.iter().map(|file| file.file_size_in_bytes()).sum::<u64>();
        self.rows_expired += rewrite.rows_removed;
    }
}

#[cfg(test)]
pub(crate) mod tests;
