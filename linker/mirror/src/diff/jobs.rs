//! The jobs of the readers: digest ranges, copy records, search for keys.

use std::cell::Cell;
use std::collections::HashSet;

use tokio::sync::mpsc;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::diff::{CompactedDiff, RangeDigest, RangeDigester, Record, Unsorted};

use super::reader::{PartitionRange, ReadError};
use super::session::{ReadEvent, ReadOptions, Session};

/// One range of one side.
#[derive(Debug)]
pub(super) struct DigestedRange {
    /// The index of the job's partition range that contains this range.
    pub(super) index: usize,
    /// Count and digest.
    pub(super) range: RangeDigest,
    /// Bytes of keys and values.
    pub(super) bytes: u64,
    /// Bytes as the cluster stores them. A batch counts for the range in which it ends.
    pub(super) stored_bytes: u64,
    /// Whether the job has passed over a direct write or a copy in this partition so far.
    pub(super) has_unmapped: bool,
}

/// Splits each partition range into ranges of `range_offsets`, and sends each digest when it is complete.
/// Ends early if the receiver is dropped.
pub(super) fn digest(
    session: &Session,
    partition_ranges: &[PartitionRange],
    range_offsets: u64,
    options: &ReadOptions,
    digests: &mpsc::Sender<DigestedRange>,
) -> Result<(), ReadError> {
    let mut states: Vec<(Option<RangeDigester>, u64)> = partition_ranges
        .iter()
        .map(|partition_range| (Some(RangeDigester::new(partition_range.from, range_offsets)), 0))
        .collect();
    let has_unmapped = vec![Cell::new(false); partition_ranges.len()];
    let stored_bytes = vec![Cell::new(0); partition_ranges.len()];
    let send = |index: usize, bytes: &mut u64, done: Vec<RangeDigest>| {
        for range in done {
            let bytes = std::mem::take(bytes);
            digests
                .blocking_send(DigestedRange {
                    index,
                    range,
                    bytes,
                    stored_bytes: stored_bytes[index].take(),
                    has_unmapped: has_unmapped[index].get(),
                })
                .map_err(|_| ReadError::Stopped)?;
        }
        Ok(())
    };
    let mut current = 0;
    session.read(partition_ranges, options, &mut |event| match event {
        ReadEvent::Record(index, read) => {
            let previous = std::mem::replace(&mut current, index);
            if previous != index
                && let Some(digester) = &mut states[previous].0
            {
                digester.release_buffer();
            }
            let (digester, bytes) = &mut states[index];
            let Some(digester) = digester else { return Ok(()) };
            let done = digester.push_ref(&read).map_err(unsorted_error)?;
            if !done.is_empty() {
                send(index, bytes, done)?;
            }
            *bytes += read.key_and_value_bytes();
            Ok(())
        }
        ReadEvent::Unmapped { index, .. } => {
            has_unmapped[index].set(true);
            Ok(())
        }
        ReadEvent::Stored(index, bytes) => {
            stored_bytes[index].update(|sum| sum + bytes);
            Ok(())
        }
        ReadEvent::RangeEnd(index) => {
            let (digester, bytes) = &mut states[index];
            match digester.take() {
                Some(digester) => send(index, bytes, digester.finish(partition_ranges[index].to)),
                None => Ok(()),
            }
        }
    })
}

/// One digest over a whole range.
pub(super) fn digest_whole(
    session: &Session,
    partition_range: &PartitionRange,
    options: &ReadOptions,
) -> Result<RangeDigest, ReadError> {
    let mut digester = RangeDigester::new(partition_range.from, u64::MAX);
    session.read(std::slice::from_ref(partition_range), options, &mut |event| {
        if let ReadEvent::Record(_, read) = event {
            digester.push_ref(&read).map_err(unsorted_error)?;
        }
        Ok(())
    })?;
    let whole = digester.finish(partition_range.to).pop();
    whole.ok_or_else(|| {
        ReadError::Failed(LinkerError::Bug(format!("digest of an empty range: {partition_range:?}")))
    })
}

/// Copies the records of a range.
pub(super) fn records(
    session: &Session,
    partition_range: &PartitionRange,
    options: &ReadOptions,
) -> Result<Vec<Record>, ReadError> {
    let mut records = Vec::new();
    session.read(std::slice::from_ref(partition_range), options, &mut |event| {
        if let ReadEvent::Record(_, read) = event {
            records.push(read.to_record());
        }
        Ok(())
    })?;
    Ok(records)
}

/// The latest record of each of some keys within a range.
pub(super) fn latest(
    session: &Session,
    partition_range: &PartitionRange,
    keys: &HashSet<[u8; 32]>,
    options: &ReadOptions,
) -> Result<CompactedDiff, ReadError> {
    let side = match session.side {
        towpath_linker_base::error::Side::Source => Side::Source,
        towpath_linker_base::error::Side::Target => Side::Target,
    };
    let mut latest = CompactedDiff::default();
    session.read(std::slice::from_ref(partition_range), options, &mut |event| {
        let is_wanted = |key: &[u8]| keys.contains(&CompactedDiff::key_name(key));
        match event {
            ReadEvent::Record(_, read) if read.key.is_some_and(is_wanted) => {
                latest.push(side, &read.to_record())
            }
            ReadEvent::Unmapped { key: Some(key), follows, .. } if is_wanted(key) => {
                latest.push_uncompared(key, follows)
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(latest)
}

/// Which of some keys have a record within a range that is not compared, and follows the source offset `follows`.
pub(super) fn overwriting(
    session: &Session,
    partition_range: &PartitionRange,
    keys: &HashSet<[u8; 32]>,
    follows: i64,
    options: &ReadOptions,
) -> Result<CompactedDiff, ReadError> {
    let mut found = CompactedDiff::default();
    session.read(std::slice::from_ref(partition_range), options, &mut |event| {
        if let ReadEvent::Record(_, read) = event
            && let Some(key) = read.key
            && keys.contains(&CompactedDiff::key_name(key))
        {
            found.push_uncompared(key, follows);
        }
        Ok(())
    })?;
    Ok(found)
}

fn unsorted_error(error: Unsorted) -> ReadError {
    ReadError::Failed(LinkerError::Bug(format!("the diff's reader: {error}")))
}
