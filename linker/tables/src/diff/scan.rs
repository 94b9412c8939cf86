//! Reads the topic and the table once each, and reduces every record and row to a digest.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::{BooleanArray, Int32Array, Int64Array, RecordBatch};
use futures::TryStreamExt;
use parquet::arrow::arrow_reader::RowSelection;
use towpath_plans::table::{KEY, Mode};

use super::pruning::Claims;
use super::ranges::Recorded;
use super::spill::{By, Entry, Role, Spill};
use super::window::{Plan, Window};
use super::{Options, Scope};
use crate::kafka_columns::column;
use crate::maintenance::history::History;
use crate::maintenance::rewrite::Contents;
use crate::rows::independent::{self, Decoded, Decoder, Row};
use crate::rows::{Kind, Registry, Rules};
use crate::table::LiveFile;
use crate::{Error, Fetched, Finding, Result, Topic, TopicRecord, files};

pub(super) struct Scan<'a> {
    contents: &'a Contents,
    rules: &'a Rules,
    options: &'a Options,
    expired_before_ms: i64,
    /// One for each version of the rules.
    decoders: Vec<Decoder>,
    buffer: Vec<u8>,
    done: u64,
    total: u64,
    pub spill: Spill,
    /// The hashed fields that have a value which is not a hash.
    pub unmasked: BTreeSet<String>,
    pub incomplete: Option<Finding>,
    /// By the URL of a file, what the table's metadata states wrongly about it.
    pub misdescribed: BTreeMap<String, String>,
}

impl<'a> Scan<'a> {
    pub fn new(
        contents: &'a Contents,
        rules: &'a Rules,
        history: &History,
        options: &'a Options,
        total: u64,
    ) -> Result<Scan<'a>> {
        let mut decoders = Vec::new();
        for version in &history.rules {
            decoders.push(Decoder::new(&rules.with_file(&version.file), contents.table.schema())?);
        }
        Ok(Scan {
            contents,
            rules,
            options,
            expired_before_ms: history.expired_before_ms,
            decoders,
            buffer: Vec::new(),
            done: 0,
            total,
            spill: Spill::new(&options.scratch, total),
            unmasked: BTreeSet::new(),
            incomplete: None,
            misdescribed: BTreeMap::new(),
        })
    }

    pub async fn topic(
        &mut self,
        topic: &dyn Topic,
        registry: Option<&dyn Registry>,
        window: &mut Window,
    ) -> Result<()> {
        let typing = self.contents.table.typing();
        // Skipped offsets make this a lower bound of a record's ordinal.
        let (mut offset, mut ordinal) = (window.offsets.start, window.position.first_ordinal);
        while offset < window.offsets.end {
            let Some(mut fetched) = fetch(topic, window.partition, &mut offset).await? else {
                (window.log_start, window.has_holes) = (offset, true);
                continue;
            };
            fetched.records.retain(|record| record.offset < window.offsets.end);
            window.has_holes |= fetched.has_holes;
            self.options.erasures.recognize_all(self.rules, typing, registry, &fetched.records).await?;
            for record in &fetched.records {
                let is_before_move = record.offset < window.position.first_offset;
                let counter = if is_before_move { &mut window.records_before_move } else { &mut ordinal };
                let number = *counter;
                *counter += 1;
                let Some(row) =
                    self.decode(registry, window, record, if is_before_move { 0 } else { number }).await?
                else {
                    window.has_holes = true;
                    self.unknown(window.partition, record)?;
                    continue;
                };
                let entry = self.entry(&row, is_before_move);
                let role = if self.rules.file().mode == Mode::Latest && row.kind == Kind::Tombstone {
                    Role::Tombstone
                } else if entry.timestamp_ms < self.expired_before_ms
                    || self.options.erasures.covers(self.rules, record, &row)
                {
                    Role::Removable
                } else {
                    Role::Record
                };
                self.spill.push(Entry { role, ordinal: number, ..entry })?;
            }
            self.advance((fetched.next_offset.min(window.offsets.end) - offset) as u64).await;
            offset = fetched.next_offset;
        }
        if self.rules.file().mode == Mode::Latest
            && window.has_holes
            && matches!(self.options.scope, Scope::Whole { .. })
        {
            self.later_keys(topic, window).await?;
        }
        Ok(())
    }

    /// Compaction may have removed a row's record in favor of a record that the snapshot does not contain
    /// yet.
    async fn later_keys(&mut self, topic: &dyn Topic, window: &Window) -> Result<()> {
        let end = topic.describe().await?.partitions.get(window.partition as usize).map_or(0, |log| log.end);
        let mut offset = window.offsets.end;
        while offset < end {
            if let Some(fetched) = fetch(topic, window.partition, &mut offset).await? {
                for record in &fetched.records {
                    self.unknown(window.partition, record)?;
                }
                offset = fetched.next_offset;
            }
        }
        Ok(())
    }

    async fn decode(
        &mut self,
        registry: Option<&dyn Registry>,
        window: &Window,
        record: &TopicRecord,
        ordinal: i64,
    ) -> Result<Option<Row>> {
        let version = window.rules_from.iter().rposition(|from| *from <= record.offset).unwrap_or(0);
        let decoder = &mut self.decoders[version];
        loop {
            match record.with_row(window.partition, ordinal, |record| decoder.decode(record)) {
                Decoded::Row(row) => return Ok(Some(row)),
                Decoded::NeedsSchema(id) => match registry {
                    Some(registry) => decoder.learn(id, registry.schema(id).await?.as_ref()),
                    None => decoder.learn(id, None),
                },
                Decoded::Unverifiable(reason) => {
                    self.incomplete.get_or_insert_with(|| {
                        Finding::inconclusive(
                            format!("the diff cannot decode some records, first in partition {} at offset {}: {reason}", window.partition, record.offset),
                            "compare those records and their rows with a consumer of your own",
                        )
                    });
                    return Ok(None);
                }
            }
        }
    }

    fn unknown(&mut self, partition: i32, record: &TopicRecord) -> Result<()> {
        if self.rules.file().mode == Mode::Latest
            && let Some(key) = record.key.as_ref().and_then(|key| self.rules.stored(KEY, key))
        {
            let (role, by, offset) = (Role::Unknown, By::Key, record.offset);
            let identity = self.identity(partition, by, &key);
            self.spill.push(Entry {
                identity,
                digest: 0,
                partition,
                offset,
                ordinal: 0,
                timestamp_ms: 0,
                role,
                by,
            })?;
        }
        Ok(())
    }

    pub async fn table(&mut self, plan: &Plan, recorded: &mut Recorded) -> Result<()> {
        let (contents, schema) = (self.contents, self.contents.table.schema());
        for live in &contents.data {
            let mut batches = match plan.sample_after {
                None => contents.read(live, schema).await?,
                Some(after) if live.sequence <= after => continue,
                Some(_) => {
                    let selection = sampled_rows(contents, live, plan).await?;
                    if !selection.selects_any() {
                        continue;
                    }
                    let (url, size) = (live.file.file_path(), live.file.file_size_in_bytes());
                    files::read_selected(&contents.table, url, size, schema, Some(selection)).await?
                }
            };
            let (claims, mut rows) = (Claims::new(&contents.table, live)?, 0);
            while let Some(batch) = batches.try_next().await? {
                rows += batch.num_rows() as u64;
                if let Some(claim) = claims.check(&batch)? {
                    self.misdescribed.insert(live.file.file_path().to_owned(), claim);
                }
                for row in independent::read(self.rules, schema, &batch)? {
                    let window = plan.windows.get(row.partition as usize);
                    let entry =
                        self.entry(&row, window.is_some_and(|window| window.is_before_move(row.ordinal)));
                    self.check_hashes(&row);
                    recorded.add(&entry);
                    self.spill.push(entry)?;
                }
                self.advance(batch.num_rows() as u64).await;
            }
            if plan.sample_after.is_none() && rows != contents.rows_in(live) {
                self.misdescribed.insert(live.file.file_path().to_owned(), "the record count".to_owned());
            }
        }
        Ok(())
    }

    /// Needs neither the topic nor the code that applies the mask.
    fn check_hashes(&mut self, row: &Row) {
        for path in self.rules.file().mask.iter().flat_map(|mask| &mask.hash) {
            if row.texts(path).iter().any(|text| text.len() != 64 || !text.iter().all(u8::is_ascii_hexdigit))
            {
                self.unmasked.insert(path.clone());
            }
        }
    }

    fn entry(&mut self, row: &Row, is_before_move: bool) -> Entry {
        for part in row.fields.iter().flat_map(|(path, text)| [path.as_bytes(), text.as_slice()]) {
            self.buffer.extend((part.len() as u32).to_le_bytes());
            self.buffer.extend_from_slice(part);
        }
        let (digest, partition) = (self.take_hash(), row.partition);
        let (by, identity) = match &row.key {
            Some(key) if self.rules.file().mode == Mode::Latest => {
                (By::Key, self.identity(partition, By::Key, key))
            }
            _ if is_before_move => {
                (By::Content, self.identity(partition, By::Content, &digest.to_le_bytes()))
            }
            _ => (By::Offset, self.identity(partition, By::Offset, &row.offset.to_le_bytes())),
        };
        let timestamp_ms = row.timestamp_ms.unwrap_or(i64::MAX);
        Entry {
            identity,
            digest,
            partition,
            offset: row.offset,
            ordinal: row.ordinal,
            timestamp_ms,
            role: Role::Row,
            by,
        }
    }

    fn identity(&mut self, partition: i32, by: By, bytes: &[u8]) -> u128 {
        self.buffer.extend(partition.to_le_bytes());
        self.buffer.push(by as u8);
        self.buffer.extend_from_slice(bytes);
        self.take_hash()
    }

    fn take_hash(&mut self) -> u128 {
        let hash = blake3::keyed_hash(&self.options.digest_key, &self.buffer);
        self.buffer.clear();
        u128::from_le_bytes(std::array::from_fn(|index| hash.as_bytes()[index]))
    }

    async fn advance(&mut self, count: u64) {
        self.done += count;
        (self.options.progress)(self.done.min(self.total), self.total);
        tokio::task::yield_now().await;
    }
}

/// If the retention has deleted `offset`, moves it to the log start offset and returns `None`.
async fn fetch(topic: &dyn Topic, partition: i32, offset: &mut i64) -> Result<Option<Fetched>> {
    if let Some(fetched) = topic.fetch(partition, *offset).await?
        && fetched.next_offset > *offset
    {
        return Ok(Some(fetched));
    }
    match topic.describe().await?.partitions.get(partition as usize) {
        Some(log) if log.start > *offset => {
            *offset = log.start;
            Ok(None)
        }
        _ => Err(Error::unavailable(
            format!("partition {partition} returns no records at offset {offset}, which is before its end"),
            "check the partition's leader, and compare again",
        )),
    }
}

/// Reads only three small columns, because most files have no row of a sample.
async fn sampled_rows(contents: &Contents, live: &LiveFile, plan: &Plan) -> Result<RowSelection> {
    let schema =
        files::project(contents.table.schema(), &["_kafka.partition", "_kafka.offset", "_kafka.ordinal"])?;
    let (url, mut position, mut filters) = (live.file.file_path(), 0, Vec::new());
    let mut batches = files::read(&contents.table, url, live.file.file_size_in_bytes(), &schema).await?;
    while let Some(batch) = batches.try_next().await? {
        let rows = sampled(&batch, plan)?.into_iter().zip(position..);
        let wanted = rows.map(|(is_sampled, at)| is_sampled && !contents.deletes.contains(url, at));
        filters.push(BooleanArray::from(wanted.collect::<Vec<bool>>()));
        position += batch.num_rows() as u64;
    }
    Ok(RowSelection::from_filters(&filters))
}

fn sampled(batch: &RecordBatch, plan: &Plan) -> Result<Vec<bool>> {
    let partitions = column::<Int32Array>(batch, "partition")?;
    let (offsets, ordinals) =
        (column::<Int64Array>(batch, "offset")?, column::<Int64Array>(batch, "ordinal")?);
    let is_sampled = |row: usize| {
        let window = plan.windows.get(partitions.value(row) as usize);
        window.is_some_and(|window| {
            window.offsets.contains(&offsets.value(row)) && !window.is_before_move(ordinals.value(row))
        })
    };
    Ok((0..batch.num_rows()).map(is_sampled).collect())
}
