//! The key index of each data file of `mode: latest`, on the local disk. An index is derived from its data
//! file when it is first needed, so a lost disk, a standby and an outside compaction need no special case.
//!
//! An index has one entry for each row, in runs that are sorted by the key's hash.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{ArrayRef, RecordBatch};
use futures::TryStreamExt;
use iceberg::spec::DataFile;

use crate::table::LiveFile;
use crate::{Error, Result, Table, files};

/// A run is sorted in memory. Tests use small sizes, so that their keys cross the boundaries.
const RUN_ENTRIES: u64 = if cfg!(test) { 50 } else { 1 << 19 };
const BLOCK_ENTRIES: u64 = if cfg!(test) { 4 } else { 512 };
const ENTRY_BYTES: u64 = size_of::<Entry>() as u64;

/// Of the partition and the key.
pub(super) type KeyHash = [u8; 16];
pub(super) const NO_KEY: KeyHash = [0; 16];

/// The hash, the ordinal and the position in the data file.
type Entry = [u8; 32];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub hash: KeyHash,
    pub ordinal: i64,
}

pub(super) fn kafka_column<'a>(batch: &'a RecordBatch, name: &str) -> Option<&'a ArrayRef> {
    batch.column_by_name("_kafka")?.as_struct_opt()?.column_by_name(name)
}

pub(super) fn altered_columns() -> Error {
    Error::table_changed("another program changed the columns of _kafka")
}

/// The key of each row.
pub(super) fn keys(batch: &RecordBatch) -> Result<Vec<Key>> {
    let read = || {
        let partitions = kafka_column(batch, "partition")?.as_primitive_opt::<Int32Type>()?;
        let ordinals = kafka_column(batch, "ordinal")?.as_primitive_opt::<Int64Type>()?;
        let mut hasher = blake3::Hasher::new();
        let keys =
            kafka_column(batch, "key")?.as_binary_opt::<i64>()?.iter().enumerate().map(|(row, key)| {
                let hash = key.map_or(NO_KEY, |key| {
                    part(
                        hasher
                            .reset()
                            .update(&partitions.value(row).to_le_bytes())
                            .update(key)
                            .finalize()
                            .as_bytes(),
                        0,
                    )
                });
                Key { hash, ordinal: ordinals.value(row) }
            });
        Some(keys.collect())
    };
    read().ok_or_else(altered_columns)
}

fn part<const N: usize>(bytes: &[u8; 32], start: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[start + index])
}

fn ignore_absent(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

pub(super) struct Indexes {
    folder: PathBuf,
}

impl Indexes {
    pub fn new(folder: PathBuf) -> Indexes {
        Indexes { folder }
    }

    fn path(&self, url: &str) -> PathBuf {
        self.folder.join(format!("{}.keys", blake3::hash(url.as_bytes()).to_hex()))
    }

    pub fn remove(&self, urls: &HashSet<String>) -> io::Result<()> {
        urls.iter().try_for_each(|url| ignore_absent(fs::remove_file(self.path(url))))
    }

    pub fn retain(&self, files: &[LiveFile]) -> io::Result<()> {
        let needed: HashSet<PathBuf> = files.iter().map(|live| self.path(live.file.file_path())).collect();
        ignore_absent(fs::read_dir(&self.folder).and_then(|mut entries| {
            entries.try_for_each(|entry| {
                let path = entry?.path();
                if needed.contains(&path) { Ok(()) } else { ignore_absent(fs::remove_file(path)) }
            })
        }))
    }

    pub fn remove_all(&self) {
        if let Err(error) = ignore_absent(fs::remove_dir_all(&self.folder)) {
            tracing::warn!(folder = %self.folder.display(), %error, "cannot delete a table's key indexes");
        }
    }

    pub async fn open(&self, table: &Table, data: &DataFile) -> Result<Index> {
        let (path, entries) = (self.path(data.file_path()), data.record_count());
        if let Ok(file) = File::open(&path)
            && file.metadata()?.len() == entries * ENTRY_BYTES
        {
            return Ok(Index { file, entries });
        }
        let columns = files::project(table.schema(), &["_kafka.partition", "_kafka.ordinal", "_kafka.key"])?;
        let mut batches = files::read(table, data.file_path(), data.file_size_in_bytes(), &columns).await?;
        fs::create_dir_all(&self.folder)?;
        let mut staged = tempfile::NamedTempFile::new_in(&self.folder)?;
        let (mut run, mut position) = (Vec::<Entry>::new(), 0_u64);
        while let Some(batch) = batches.try_next().await? {
            for key in keys(&batch)? {
                let mut entry = Entry::default();
                entry[..16].copy_from_slice(&key.hash);
                entry[16..24].copy_from_slice(&key.ordinal.to_le_bytes());
                entry[24..].copy_from_slice(&position.to_le_bytes());
                run.push(entry);
                position += 1;
                if run.len() as u64 == RUN_ENTRIES || position == entries {
                    run.sort_unstable_by_key(|entry| u128::from_be_bytes(part(entry, 0)));
                    staged.write_all(run.as_flattened())?;
                    run.clear();
                }
            }
            tokio::task::yield_now().await;
        }
        if position != entries {
            return Err(Error::malformed(format!(
                "{} has {position} rows, but its manifest says {entries}",
                data.file_path()
            )));
        }
        // Without the sync, a power failure could leave an index of the right size that lacks keys.
        let persist =
            move || staged.as_file().sync_all().and_then(|()| staged.persist(path).map_err(io::Error::from));
        Ok(Index { file: table.env().bulk().run_blocking(persist).await??, entries })
    }
}

pub(super) struct Index {
    file: File,
    entries: u64,
}

/// A row that has a wanted key.
pub(super) struct Found {
    pub position: u64,
    /// The row's ordinal is lower than that of the wanted key.
    pub is_superseded: bool,
}

impl Index {
    /// Finds the rows of the `wanted` keys, which are sorted and distinct.
    pub async fn find(&self, wanted: &[Key], found: &mut (dyn FnMut(Found) + Send)) -> io::Result<()> {
        for start in (0..self.entries).step_by(RUN_ENTRIES as usize) {
            self.search(start, self.entries.min(start + RUN_ENTRIES), wanted, found)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Bisects the run and the keys together: a few keys read a few blocks, and many keys read the run once.
    fn search(
        &self,
        start: u64,
        end: u64,
        mut wanted: &[Key],
        found: &mut dyn FnMut(Found),
    ) -> io::Result<()> {
        if wanted.is_empty() {
            return Ok(());
        }
        if end - start > BLOCK_ENTRIES {
            let (middle, mut pivot) = (start.midpoint(end), KeyHash::default());
            self.file.read_exact_at(&mut pivot, middle * ENTRY_BYTES)?;
            // Rows with the pivot's key can be in both halves.
            self.search(start, middle, &wanted[..wanted.partition_point(|key| key.hash <= pivot)], found)?;
            return self.search(
                middle,
                end,
                &wanted[wanted.partition_point(|key| key.hash < pivot)..],
                found,
            );
        }
        let mut block = vec![Entry::default(); (end - start) as usize];
        self.file.read_exact_at(block.as_flattened_mut(), start * ENTRY_BYTES)?;
        for entry in &block {
            let hash: KeyHash = part(entry, 0);
            while wanted.first().is_some_and(|key| key.hash < hash) {
                wanted = &wanted[1..];
            }
            if let Some(key) = wanted.first().filter(|key| key.hash == hash) {
                let (ordinal, position) =
                    (i64::from_le_bytes(part(entry, 16)), u64::from_le_bytes(part(entry, 24)));
                found(Found { position, is_superseded: ordinal < key.ordinal });
            }
        }
        Ok(())
    }
}
