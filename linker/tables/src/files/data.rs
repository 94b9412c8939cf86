//! Writes rows to data files within a fixed amount of memory, however many partitions they belong to.
//!
//! Batches wait in one buffer. When it is full, each partition's rows become a row group of that partition's
//! file.

use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{RecordBatch, UInt32Array};
use arrow_select::take::take_record_batch;
use iceberg::spec::{DataContentType, DataFile, Schema, Struct};
use indexmap::IndexMap;

use super::encoder::{Encoder, Layout};
use super::partitioning::Partitioner;
use crate::rows::{self, Rules};
use crate::{Result, Table};

const BUFFER_BYTES: usize = 32 << 20;
const FILE_BYTES: usize = 256 << 20;
const OPEN_FILES_MAX: usize = 64;

/// The rows that a partition has in one buffered batch.
struct Selection {
    batch: Arc<RecordBatch>,
    rows: Vec<Range<usize>>,
}

impl Selection {
    fn into_batch(self) -> Result<RecordBatch> {
        if let [rows] = &self.rows[..] {
            return Ok(self.batch.slice(rows.start, rows.len()));
        }
        let rows: Vec<u32> = self.rows.into_iter().flatten().map(|row| row as u32).collect();
        Ok(take_record_batch(&self.batch, &UInt32Array::from(rows))?)
    }
}

pub(crate) struct DataWriter {
    table: Table,
    layout: Layout,
    partitioner: Partitioner,
    buffered: IndexMap<Struct, Vec<Selection>>,
    buffered_bytes: usize,
    open: IndexMap<Struct, Encoder>,
    uploaded: Vec<DataFile>,
}

impl DataWriter {
    /// Partitions by the table's default spec.
    pub fn new(table: &Table, schema: &Arc<Schema>, rules: &Rules) -> Result<DataWriter> {
        Ok(DataWriter {
            table: table.clone(),
            layout: Layout::new(schema, &rows::erase_ids(schema, &rules.file().erase))?,
            partitioner: Partitioner::new(table.metadata().default_partition_spec(), schema)?,
            buffered: IndexMap::new(),
            buffered_bytes: 0,
            open: IndexMap::new(),
            uploaded: Vec::new(),
        })
    }

    /// An upper bound of the files that `finish` would return.
    pub fn file_count(&self) -> usize {
        self.uploaded.len() + self.open.len() + self.buffered.len()
    }

    pub async fn write(&mut self, batch: RecordBatch) -> Result<()> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        let (runs, batch) = (self.partitioner.runs(&batch)?, Arc::new(batch));
        self.buffered_bytes += batch.get_array_memory_size() + runs.len() * size_of::<Selection>();
        for run in runs {
            let selections = self.buffered.entry(run.partition).or_default();
            match selections.last_mut() {
                Some(last) if Arc::ptr_eq(&last.batch, &batch) => last.rows.push(run.rows),
                _ => selections.push(Selection { batch: batch.clone(), rows: vec![run.rows] }),
            }
        }
        if self.buffered_bytes >= BUFFER_BYTES {
            self.encode().await?;
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Vec<DataFile>> {
        self.encode().await?;
        for (partition, encoder) in take(&mut self.open) {
            self.upload(partition, encoder).await?;
        }
        Ok(self.uploaded)
    }

    async fn encode(&mut self) -> Result<()> {
        self.buffered_bytes = 0;
        // A backfill moves on to later days, so files without new rows make room first.
        if self.open.len() + self.buffered.len() > OPEN_FILES_MAX {
            for (partition, encoder) in take(&mut self.open) {
                if self.buffered.contains_key(&partition) {
                    self.open.insert(partition, encoder);
                } else {
                    self.upload(partition, encoder).await?;
                }
            }
        }
        for (partition, selections) in take(&mut self.buffered) {
            let batches = selections.into_iter().map(Selection::into_batch).collect::<Result<_>>()?;
            let encoder = match self.open.swap_remove(&partition) {
                Some(encoder) => encoder,
                None => Encoder::new(&self.table, &self.layout)?,
            };
            let encoder = encoder.write_row_group(&self.table, batches).await?;
            if encoder.bytes() >= FILE_BYTES || self.open.len() >= OPEN_FILES_MAX {
                self.upload(partition, encoder).await?;
            } else {
                self.open.insert(partition, encoder);
            }
        }
        Ok(())
    }

    async fn upload(&mut self, partition: Struct, encoder: Encoder) -> Result<()> {
        let mut file = encoder.upload(&self.table, &self.layout, DataContentType::Data).await?;
        self.uploaded.push(file.partition(partition).build()?);
        Ok(())
    }
}
