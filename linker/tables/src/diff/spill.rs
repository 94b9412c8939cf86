//! Groups the digests of rows and records by identity in a temporary file, so that a diff's memory does not
//! follow the table's size.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};

const ENTRY_BYTES: usize = 61;
const CHUNK_BYTES: usize = 256 * ENTRY_BYTES;
const BUCKET_ENTRIES: u64 = 250_000;
const BUCKETS_MAX: u64 = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Row,
    Record,
    /// A record whose row an erasure or the retention may have removed.
    Removable,
    /// With `mode: latest`, a record that deletes its key's row.
    Tombstone,
    /// With `mode: latest`, a sign that the key's value at the snapshot may no longer be known.
    Unknown,
}

const ROLES: [Role; 5] = [Role::Row, Role::Record, Role::Removable, Role::Tombstone, Role::Unknown];

/// What a row and its record have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Offset,
    /// For rows from before a move, whose offsets belong to another cluster.
    Content,
    Key,
}

const BYS: [By; 3] = [By::Offset, By::Content, By::Key];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub identity: u128,
    pub digest: u128,
    pub partition: i32,
    pub offset: i64,
    /// For a record from before a move, the number of records that were read before it.
    pub ordinal: i64,
    pub timestamp_ms: i64,
    pub role: Role,
    pub by: By,
}

#[derive(Clone, Default)]
struct Bucket {
    buffer: Vec<u8>,
    chunk_positions: Vec<u64>,
}

pub(super) struct Spill {
    folder: PathBuf,
    /// The file has no name, so a crash leaves nothing behind.
    file: Option<File>,
    buckets: Vec<Bucket>,
}

impl Spill {
    pub fn new(folder: &Path, expected_entries: u64) -> Spill {
        let buckets = (expected_entries / BUCKET_ENTRIES + 1).min(BUCKETS_MAX) as usize;
        Spill { folder: folder.to_owned(), file: None, buckets: vec![Bucket::default(); buckets] }
    }

    pub fn push(&mut self, entry: Entry) -> io::Result<()> {
        let index = entry.identity as usize % self.buckets.len();
        let Bucket { buffer, chunk_positions } = &mut self.buckets[index];
        buffer.put_u128(entry.identity);
        buffer.put_u128(entry.digest);
        buffer.put_i32(entry.partition);
        buffer.put_i64(entry.offset);
        buffer.put_i64(entry.ordinal);
        buffer.put_i64(entry.timestamp_ms);
        buffer.put_u8(((entry.role as u8) << 4) | entry.by as u8);
        if buffer.len() == CHUNK_BYTES {
            let file = match &mut self.file {
                Some(file) => file,
                absent => {
                    std::fs::create_dir_all(&self.folder)?;
                    absent.insert(tempfile::tempfile_in(&self.folder)?)
                }
            };
            chunk_positions.push(file.stream_position()?);
            file.write_all(buffer)?;
            buffer.clear();
        }
        Ok(())
    }

    /// Removes a bucket. The entries of an identity are adjacent: first the rows, then the records by offset.
    pub fn pop(&mut self) -> io::Result<Option<Vec<Entry>>> {
        let Some(Bucket { mut buffer, chunk_positions }) = self.buckets.pop() else { return Ok(None) };
        let mut entries: Vec<Entry> = buffer.chunks(ENTRY_BYTES).map(decode).collect();
        if let Some(file) = &mut self.file {
            buffer.resize(CHUNK_BYTES, 0);
            for position in chunk_positions {
                file.seek(SeekFrom::Start(position))?;
                file.read_exact(&mut buffer)?;
                entries.extend(buffer.chunks(ENTRY_BYTES).map(decode));
            }
        }
        entries.sort_unstable_by_key(|entry| (entry.identity, entry.role != Role::Row, entry.offset));
        Ok(Some(entries))
    }
}

fn decode(mut bytes: &[u8]) -> Entry {
    Entry {
        identity: bytes.get_u128(),
        digest: bytes.get_u128(),
        partition: bytes.get_i32(),
        offset: bytes.get_i64(),
        ordinal: bytes.get_i64(),
        timestamp_ms: bytes.get_i64(),
        role: ROLES[usize::from(bytes[0] >> 4)],
        by: BYS[usize::from(bytes[0] & 15)],
    }
}
