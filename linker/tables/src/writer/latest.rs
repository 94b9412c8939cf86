//! `mode: latest`: a record deletes, by position, every row that has its partition and key and a lower
//! ordinal.

use std::collections::HashMap;
use std::mem::take;

use arrow_array::cast::AsArray;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use iceberg::spec::{DataFile, Operation};

use super::continuity::log_changed;
use super::index::{self, Found, Key, KeyHash, NO_KEY};
use super::{ATTEMPTS, Round, Writer};
use crate::files::Deletes;
use crate::rows::{Pushed, RowBuilder};
use crate::snapshot::Change;
use crate::table::ROWS_KEY;
use crate::{Error, ErrorKind, Result, State, Table, TopicRecord};

const KEYS_MAX: usize = 400_000;

/// The highest ordinal of each key in a round.
#[derive(Default)]
pub(super) struct Newest(HashMap<KeyHash, i64>);

impl Newest {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.0.len() >= KEYS_MAX
    }

    /// Notes the batch's keys. Returns the batch without tombstones and without rows that it supersedes
    /// itself.
    pub fn supersede(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        let keys = index::keys(batch)?;
        let kinds = index::kafka_column(batch, "kind").and_then(|kinds| kinds.as_string_opt::<i32>());
        self.0.extend(keys.iter().filter(|key| key.hash != NO_KEY).map(|key| (key.hash, key.ordinal)));
        let kept = keys.iter().zip(kinds.ok_or_else(index::altered_columns)?).map(|(key, kind)| {
            kind != Some("tombstone") && self.0.get(&key.hash).is_none_or(|&newest| newest == key.ordinal)
        });
        Ok(filter_record_batch(batch, &BooleanArray::from(kept.collect::<Vec<bool>>()))?)
    }

    fn into_sorted(self) -> Vec<Key> {
        let mut keys: Vec<Key> = self.0.into_iter().map(|(hash, ordinal)| Key { hash, ordinal }).collect();
        keys.sort_unstable();
        keys
    }
}

impl Writer {
    pub(super) async fn commit_latest(
        &mut self,
        mut table: Table,
        files: Vec<(i32, DataFile)>,
        newest: Newest,
        state: State,
    ) -> Result<()> {
        let keys = newest.into_sorted();
        for _ in 0..ATTEMPTS {
            let mut data = self.data_files(&table).await?;
            data.extend(files.iter().map(|(_, file)| file.clone()));
            let mut superseded = Deletes::default();
            for file in &data {
                let url = file.file_path();
                let mut delete = |row: Found| {
                    if row.is_superseded && !self.deletes.contains(url, row.position) {
                        superseded.insert(url, row.position);
                    }
                };
                self.indexes.open(&table, file).await?.find(&keys, &mut delete).await?;
            }
            let rows = data.iter().map(DataFile::record_count).sum::<u64>()
                - self.deletes.total()
                - superseded.total();
            let added = superseded.write(&table).await?;
            let change = Change {
                operation: if added.is_empty() { Operation::Append } else { Operation::Overwrite },
                added,
                appended: files.clone(),
                summary: [(ROWS_KEY.to_owned(), rows.to_string())].into(),
                ..Change::default()
            };
            match self.commit_state(&table, &change, state.clone()).await {
                // An outside compaction has moved the rows. The data files are still right, but the positions
                // are not.
                Err(error)
                    if error.kind == ErrorKind::Conflict && self.status.state.commit == state.commit =>
                {
                    table = self.load().await?
                }
                outcome => return outcome.map(drop),
            }
        }
        Err(Error::conflict())
    }

    /// Also brings both caches up to date with `table`.
    async fn data_files(&mut self, table: &Table) -> Result<Vec<DataFile>> {
        // If the files of this version are gone, the next attempt must load a newer version.
        self.release();
        let files = table.files().await?;
        self.indexes.retain(&files)?;
        self.deletes.update(table, &files).await?;
        Ok(files.into_iter().filter(|live| live.is_data()).map(|live| live.file).collect())
    }

    /// Deletes the rows whose keys the topic no longer has. Compaction removes a tombstone only after the
    /// earlier records of its key, so this finds every deletion that the writer missed. Readers never see a
    /// partial table.
    pub(super) async fn sweep(&mut self, round: &Round<'_>) -> Result<()> {
        let (table, info) = (self.table().await?, round.topic.describe().await?);
        if let Some(position) =
            self.status.state.partitions.iter().skip(info.partitions.len()).position(|at| at.next_offset > 0)
        {
            return Err(log_changed(info.partitions.len() + position));
        }
        let data = self.data_files(&table).await?;
        let mut rows = RowBuilder::new(&self.rules, round.cluster, None)?;
        // Rows without a key always stay.
        let (mut keys, mut present) = (Newest([(NO_KEY, 0)].into()), Deletes::default());
        for (partition, log) in info.partitions.iter().enumerate() {
            let mut offset = log.start;
            while offset < log.end {
                let fetched = round.topic.fetch(partition as i32, offset).await?;
                let fetched = fetched
                    .filter(|fetched| fetched.next_offset > offset)
                    .ok_or_else(|| log_changed(partition))?;
                offset = fetched.next_offset;
                for record in fetched.records {
                    // The rows of this record's key would be deleted although the topic has the key.
                    if let Some(cause) = record.unreadable {
                        return Err(Error::rejected(
                            format!(
                                "missed deletions cannot be found in partition {partition}, at offset {}: {cause}",
                                record.offset
                            ),
                            "repair the partition; new records are written meanwhile",
                        ));
                    }
                    // The row builder masks the key exactly as it did for the table.
                    let key = TopicRecord { key: record.key, ..TopicRecord::default() };
                    if !matches!(key.with_row(partition as i32, 0, |row| rows.push(row)), Pushed::Row(_)) {
                        return Err(Error::malformed("a key of the topic does not fit into a row"));
                    }
                }
                keys.supersede(&rows.take()?.batch)?;
                if keys.is_full() {
                    self.mark(&table, &data, take(&mut keys), &mut present).await?;
                }
            }
        }
        self.mark(&table, &data, keys, &mut present).await?;
        self.check_topic(round, &round.topic.describe().await?)?;
        let mut absent = Deletes::default();
        for file in &data {
            let url = file.file_path();
            for position in 0..file.record_count() {
                if !present.contains(url, position) && !self.deletes.contains(url, position) {
                    absent.insert(url, position);
                }
            }
        }
        tracing::info!(
            table = self.rules.file().table,
            rows = absent.total(),
            "deleting rows whose keys the topic no longer has"
        );
        let change =
            Change { operation: Operation::Delete, added: absent.write(&table).await?, ..Change::default() };
        let state = State { needs_sweep: false, ..self.status.state.clone() };
        self.commit_state(&table, &change, state).await.map(drop)
    }

    async fn mark(&self, table: &Table, data: &[DataFile], keys: Newest, rows: &mut Deletes) -> Result<()> {
        let keys = keys.into_sorted();
        for file in data {
            let mut mark = |row: Found| rows.insert(file.file_path(), row.position);
            self.indexes.open(table, file).await?.find(&keys, &mut mark).await?;
        }
        Ok(())
    }
}
