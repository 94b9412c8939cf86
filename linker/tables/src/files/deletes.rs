//! Position deletes: in memory one bit for each row, and in the table a Parquet file of paths and positions.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow_select::filter::filter_record_batch;
use futures::TryStreamExt;
use iceberg::metadata_columns::{delete_file_path_field, delete_file_pos_field};
use iceberg::spec::{DataContentType, DataFile, Datum, Schema};

use super::encoder::{Encoder, Layout};
use crate::table::LiveFile;
use crate::{Error, Result, Table};

const ROW_GROUP_ROWS: usize = 1 << 16;

#[derive(Clone, Default)]
pub(crate) struct Deletes {
    /// By data file, in the order that Iceberg requires in a delete file.
    bits: BTreeMap<String, Vec<u64>>,
    /// Every file that `update` has seen. A delete file has the live data files that it refers to.
    seen: HashMap<String, Vec<String>>,
    seen_sequence: i64,
}

fn delete_schema() -> Result<Schema> {
    Ok(Schema::builder()
        .with_fields([delete_file_path_field().clone(), delete_file_pos_field().clone()])
        .build()?)
}

impl Deletes {
    /// Loads the deletes among `files`. If files were only added since the last call, it reads only those.
    pub async fn update(&mut self, table: &Table, files: &[LiveFile]) -> Result<()> {
        // After an error or a cancellation, the next call starts from scratch.
        let mut deletes = take(self);
        let by_url: HashMap<&str, &LiveFile> =
            files.iter().map(|live| (live.file.file_path(), live)).collect();
        let has_only_grown = deletes.seen.keys().all(|url| by_url.contains_key(url.as_str()))
            && by_url
                .iter()
                .all(|(url, live)| live.sequence > deletes.seen_sequence || deletes.seen.contains_key(*url));
        if !has_only_grown {
            deletes = Deletes::default();
        }
        for live in files {
            let url = live.file.file_path();
            if !deletes.seen.contains_key(url) {
                let targets =
                    if live.is_data() { Vec::new() } else { deletes.read(table, live, &by_url).await? };
                deletes.seen.insert(url.to_owned(), targets);
                deletes.seen_sequence = deletes.seen_sequence.max(live.sequence);
            }
        }
        *self = deletes;
        Ok(())
    }

    async fn read(
        &mut self,
        table: &Table,
        live: &LiveFile,
        by_url: &HashMap<&str, &LiveFile>,
    ) -> Result<Vec<String>> {
        let url = live.file.file_path();
        if live.file.content_type() == DataContentType::EqualityDeletes {
            let fix = "compact the table with the program that wrote them".to_owned();
            return Err(Error {
                fix,
                ..Error::table_changed(format!("Towpath cannot apply the equality deletes in {url}"))
            });
        }
        let mut batches = super::read(table, url, live.file.file_size_in_bytes(), &delete_schema()?).await?;
        let mut targets: Vec<String> = Vec::new();
        while let Some(batch) = batches.try_next().await? {
            let (urls, positions) =
                (batch.column(0).as_string::<i32>(), batch.column(1).as_primitive::<Int64Type>());
            for (row, &position) in positions.values().iter().enumerate() {
                let (target, position) = (urls.value(row), position as u64);
                if by_url
                    .get(target)
                    .is_some_and(|data| data.sequence <= live.sequence && position < data.file.record_count())
                {
                    self.insert(target, position);
                    if targets.last().is_none_or(|last| last != target) {
                        targets.push(target.to_owned());
                    }
                }
            }
        }
        Ok(targets)
    }

    pub fn insert(&mut self, url: &str, position: u64) {
        let words = match self.bits.get_mut(url) {
            Some(words) => words,
            None => self.bits.entry(url.to_owned()).or_default(),
        };
        let word = (position / 64) as usize;
        words.resize(words.len().max(word + 1), 0);
        words[word] |= 1 << (position % 64);
    }

    pub fn forget(&mut self, url: &str) {
        self.bits.remove(url);
    }

    fn words(&self, url: &str) -> &[u64] {
        self.bits.get(url).map_or(&[], Vec::as_slice)
    }

    pub fn contains(&self, url: &str, position: u64) -> bool {
        is_set(self.words(url), position)
    }

    pub fn count(&self, url: &str) -> u64 {
        self.words(url).iter().map(|word| u64::from(word.count_ones())).sum()
    }

    pub fn total(&self) -> u64 {
        self.bits.keys().map(|url| self.count(url)).sum()
    }

    pub fn positions<'a>(&'a self, url: &str) -> impl Iterator<Item = u64> + Send + use<'a> {
        let words = self.words(url);
        let occupied = (0..words.len() as u64)
            .flat_map(|word| if words[word as usize] == 0 { 0..0 } else { word * 64..word * 64 + 64 });
        occupied.flat_map(|position| is_set(words, position).then_some(position))
    }

    /// The live data files in which a delete file deletes rows.
    pub fn targets(&self, delete_file: &str) -> &[String] {
        self.seen.get(delete_file).map_or(&[], Vec::as_slice)
    }

    /// Removes the deleted rows from a batch that starts at `first_position` of a data file.
    pub fn retain(&self, url: &str, first_position: u64, batch: &RecordBatch) -> Result<RecordBatch> {
        let words = self.words(url);
        let kept: Vec<bool> =
            (0..batch.num_rows() as u64).map(|row| !is_set(words, first_position + row)).collect();
        Ok(filter_record_batch(batch, &BooleanArray::from(kept))?)
    }

    /// Writes all positions to one delete file, or to none if there are no positions.
    pub async fn write(&self, table: &Table) -> Result<Vec<DataFile>> {
        let Some((first, last)) = self.bits.keys().next().zip(self.bits.keys().next_back()) else {
            return Ok(Vec::new());
        };
        // Readers apply a delete file only to data files of the same partition.
        if table.metadata().partition_specs_iter().any(|spec| !spec.fields().is_empty()) {
            return Err(Error::table_changed(
                "the table was partitioned, but Towpath updates rows only in unpartitioned tables",
            ));
        }
        let layout = Layout::new(&delete_schema()?, &[])?;
        let mut encoder = Encoder::new(table, &layout)?;
        let (mut batches, mut rows) = (Vec::new(), 0);
        for url in self.bits.keys() {
            let mut positions = self.positions(url);
            loop {
                let some: Vec<i64> =
                    positions.by_ref().take(ROW_GROUP_ROWS - rows).map(u64::cast_signed).collect();
                if some.is_empty() {
                    break;
                }
                rows += some.len();
                let urls = StringArray::from_iter_values(std::iter::repeat_n(url, some.len()));
                batches.push(RecordBatch::try_new(
                    layout.arrow.clone(),
                    vec![Arc::new(urls), Arc::new(Int64Array::from(some))],
                )?);
                if rows == ROW_GROUP_ROWS {
                    (encoder, rows) = (encoder.write_row_group(table, take(&mut batches)).await?, 0);
                }
            }
        }
        let encoder = encoder.write_row_group(table, batches).await?;
        let mut file = encoder.upload(table, &layout, DataContentType::PositionDeletes).await?;
        let bound = |url: &str| HashMap::from([(delete_file_path_field().id, Datum::string(url))]);
        Ok(vec![file.lower_bounds(bound(first)).upper_bounds(bound(last)).build()?])
    }
}

fn is_set(words: &[u64], position: u64) -> bool {
    words.get((position / 64) as usize).is_some_and(|word| (word >> (position % 64)) & 1 == 1)
}
