//! Replaces data files, together with their position deletes, in one snapshot.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_array::RecordBatch;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use iceberg::spec::{DataFile, Schema};

use super::compaction::MERGED_FILES_MIN;
use super::{STEP_BYTES, STEP_FILES};
use crate::files::{self, DataWriter, Deletes};
use crate::rows::Rules;
use crate::snapshot::Change;
use crate::table::LiveFile;
use crate::{Result, Table, Writer};

/// The key in a snapshot's summary that says why its files were rewritten.
pub(super) const REASON: &str = "towpath.rewrite";

/// The files of a table's current snapshot.
pub(crate) struct Contents {
    pub table: Table,
    /// Oldest first.
    pub data: Vec<LiveFile>,
    pub deletes: Deletes,
    delete_files: Vec<LiveFile>,
}

impl Contents {
    pub async fn load(table: &Table) -> Result<Contents> {
        let mut files = table.files().await?;
        files.sort_by_key(|live| live.sequence);
        let mut deletes = Deletes::default();
        deletes.update(table, &files).await?;
        let (data, delete_files) = files.into_iter().partition(LiveFile::is_data);
        Ok(Contents { table: table.clone(), data, deletes, delete_files })
    }

    pub fn rows_in(&self, live: &LiveFile) -> u64 {
        live.file.record_count().saturating_sub(self.deletes.count(live.file.file_path()))
    }

    /// The rows of a file that are not deleted, with the columns of `schema`.
    pub async fn read<'a>(
        &'a self,
        live: &'a LiveFile,
        schema: &Schema,
    ) -> Result<BoxStream<'a, Result<RecordBatch>>> {
        let (url, mut position) = (live.file.file_path(), 0);
        let batches = files::read(&self.table, url, live.file.file_size_in_bytes(), schema).await?;
        let visible = batches.map(move |batch| {
            let (batch, first) = (batch?, position);
            position += batch.num_rows() as u64;
            self.deletes.retain(url, first, &batch)
        });
        Ok(visible.boxed())
    }

    /// A delete file applies to one partition. Only other engines delete rows of a partitioned table in this
    /// way.
    fn can_merge_deletes(&self) -> bool {
        self.table.metadata().partition_specs_iter().all(|spec| spec.is_unpartitioned())
    }

    pub fn has_deletes_to_merge(&self) -> bool {
        let is_unused = |live: &LiveFile| self.deletes.targets(live.file.file_path()).is_empty();
        (self.can_merge_deletes() && self.delete_files.len() >= MERGED_FILES_MIN)
            || self.delete_files.iter().any(is_unused)
    }
}

pub(crate) type Transform<'a> = dyn Fn(RecordBatch) -> Result<RecordBatch> + Sync + 'a;

pub(crate) struct Rewrite {
    rules: Rules,
    /// The schema of the new files.
    pub schema: Arc<Schema>,
    pub added: Vec<DataFile>,
    removed: HashSet<String>,
    pub files_read: u64,
    bytes_read: u64,
    pub rows_removed: u64,
}

impl Rewrite {
    pub fn new(contents: &Contents, rules: &Rules) -> Rewrite {
        Rewrite {
            rules: rules.clone(),
            schema: contents.table.schema().clone(),
            added: Vec::new(),
            removed: HashSet::new(),
            files_read: 0,
            bytes_read: 0,
            rows_removed: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.removed.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes_read >= STEP_BYTES || self.files_read >= STEP_FILES
    }

    pub fn remove(&mut self, contents: &Contents, live: &LiveFile) {
        self.rows_removed += contents.rows_in(live);
        self.removed.insert(live.file.file_path().to_owned());
    }

    pub async fn replace(
        &mut self,
        contents: &Contents,
        inputs: &[&LiveFile],
        transform: &Transform<'_>,
    ) -> Result<()> {
        let mut output = DataWriter::new(&contents.table, &self.schema, &self.rules)?;
        for live in inputs {
            let mut batches = contents.read(live, contents.table.schema()).await?;
            while let Some(batch) = batches.try_next().await? {
                let rows = batch.num_rows();
                let batch = transform(batch)?;
                self.rows_removed += (rows - batch.num_rows()) as u64;
                if batch.num_rows() > 0 {
                    output.write(batch).await?;
                }
                tokio::task::yield_now().await;
            }
            self.files_read += 1;
            self.bytes_read += live.file.file_size_in_bytes();
            self.removed.insert(live.file.file_path().to_owned());
        }
        self.added.extend(output.finish().await?);
        Ok(())
    }

    /// Fails with a conflict if the table has changed since `contents` was loaded, so no concurrent delete is
    /// undone.
    pub async fn commit(
        mut self,
        writer: &mut Writer,
        mut contents: Contents,
        reason: &str,
        mut change: Change,
    ) -> Result<Table> {
        // Readers estimate the row count from the number of deletes, so the deletes of removed files must not
        // remain.
        let merges = contents.can_merge_deletes()
            && (contents.has_deletes_to_merge()
                || self.removed.iter().any(|url| contents.deletes.count(url) > 0));
        for live in &contents.delete_files {
            let url = live.file.file_path();
            if merges || contents.deletes.targets(url).iter().all(|target| self.removed.contains(target)) {
                change.removed.insert(url.to_owned());
            }
        }
        if merges {
            for url in &self.removed {
                contents.deletes.forget(url);
            }
            self.added.extend(contents.deletes.write(&contents.table).await?);
        }
        change.added = self.added;
        change.removed.extend(self.removed);
        change.summary.insert(REASON.to_owned(), reason.to_owned());
        writer.commit(&contents.table, change).await
    }
}
