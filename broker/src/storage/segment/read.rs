//! Reads the batches of a range into memory, or leaves them in files until they are sent.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use object_store::{GetRange, GetResultPayload};
use towpath_wire::batch::views;

use super::chunk::byte_range;
use super::file_pages::{FilePages, Files};
use super::format::PageInfo;
use super::pages::Pages;
use super::parallel::is_small;
use super::store::{SegmentError, SegmentStore, damaged};
use crate::metadata::{ObjectId, SegmentRange};

/// How much a read returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    /// Most bytes of batches.
    pub bytes_max: usize,
    /// The first batch is returned even if it is larger.
    pub at_least_one: bool,
}

/// Batches read from one range.
#[derive(Clone, Debug, Default)]
pub struct SegmentRead {
    /// Runs of complete batches, in order.
    pub batches: Vec<Bytes>,
    /// The batches after those, still in files ([`SegmentStore::fetch`]).
    pub in_files: Vec<FilePages>,
    /// Reading stopped at a limit or at the requested end, not at the end of the range.
    pub limited: bool,
}

impl SegmentRead {
    /// Adds the batches of `run` that end at or after `from`, lie below `end` and fit `limits`, which it
    /// reduces. Nothing may be added once the read is `limited`.
    pub(crate) fn add(
        &mut self,
        object: ObjectId,
        run: &Bytes,
        from: i64,
        end: i64,
        limits: &mut ReadLimits,
    ) -> Result<(), SegmentError> {
        let (start, stop) = take(run, from, end, limits.bytes_max, limits.at_least_one)
            .ok_or_else(|| damaged(object, "a page does not contain valid batches".to_owned()))?;
        if stop > start {
            self.batches.push(run.slice(start..stop));
            limits.bytes_max = limits.bytes_max.saturating_sub(stop - start);
            limits.at_least_one = false;
        }
        self.limited = stop < run.len();
        Ok(())
    }
}

/// Size of all batches, in memory and in files.
pub(crate) fn size_bytes(batches: &[Bytes], in_files: &[FilePages]) -> usize {
    let in_files = in_files.iter().map(FilePages::size_bytes).sum::<usize>();
    batches.iter().map(Bytes::len).sum::<usize>() + in_files
}

impl SegmentStore {
    /// The batches of a range that end at or after `from` and lie entirely below `end`.
    pub async fn read(
        &self,
        range: &SegmentRange,
        from: i64,
        end: i64,
        mut limits: ReadLimits,
    ) -> Result<SegmentRead, SegmentError> {
        if is_small(range)
            && let Some(page) = self.cached_range(range)
        {
            let mut read = SegmentRead::default();
            read.add(range.object, &page, from, end, &mut limits)?;
            return Ok(read);
        }
        let pages = self.pages(range).await?;
        self.read_pages(range, &pages, from, end, limits).await
    }

    /// As [`SegmentStore::read`], for batches that are only sent to a client: if the store is a folder,
    /// complete pages stay in its files until they are sent.
    pub async fn fetch(
        &self,
        range: &SegmentRange,
        from: i64,
        end: i64,
        limits: ReadLimits,
    ) -> Result<SegmentRead, SegmentError> {
        let Some(files) = self.files.as_ref().filter(|files| !files.is_suspect(range.object)) else {
            return self.read(range, from, end, limits).await;
        };
        let pages = self.pages(range).await?;
        let first = pages.partition_point(|page| page.last_offset < from);
        let complete = complete_pages(&pages[first..], from, end, limits.bytes_max);
        let next = first + complete.max(1);
        let in_file = self.in_file(files, range.object, &pages, first..first + complete).await;
        let mut read = match in_file.inspect_err(|error| self.suspect(range, error))? {
            Some(in_file) => SegmentRead { in_files: vec![in_file], ..SegmentRead::default() },
            // Only up to the end of the page, so that the next fetch begins with a complete one.
            None => self.read_pages(range, &pages[..next.min(pages.len())], from, end, limits).await?,
        };
        read.limited |= next < pages.len();
        Ok(read)
    }

    async fn in_file(
        &self,
        files: &Files,
        object: ObjectId,
        pages: &Arc<Pages>,
        complete: Range<usize>,
    ) -> Result<Option<FilePages>, SegmentError> {
        let Some(open_file) = files.open_one().filter(|_| !complete.is_empty()) else { return Ok(None) };
        let found = self.find(object, GetRange::Bounded(byte_range(&pages[complete.clone()]))).await?;
        let GetResultPayload::File(file, path) = found.payload else { return Ok(None) };
        Ok(Some(FilePages::new(object, file, path, Arc::clone(pages), complete, open_file)))
    }

    pub(super) async fn read_pages(
        &self,
        range: &SegmentRange,
        pages: &[PageInfo],
        from: i64,
        end: i64,
        mut limits: ReadLimits,
    ) -> Result<SegmentRead, SegmentError> {
        let mut read = SegmentRead::default();
        let first = pages.partition_point(|page| page.last_offset < from);
        for index in first..pages.len() {
            let content = match self.page(range, pages, index).await {
                // The next read begins at the damage, and reports it.
                Err(error) if error.is_damage() && !read.batches.is_empty() => {
                    return Ok(SegmentRead { limited: true, ..read });
                }
                content => content?,
            };
            read.add(range.object, &content, from, end, &mut limits)?;
            if read.limited {
                break;
            }
        }
        Ok(read)
    }
}

/// How many consecutive pages begin at or after `from`, lie below `end` and fit the limit.
fn complete_pages(pages: &[PageInfo], from: i64, end: i64, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let complete = pages.iter().take_while(|page| {
        bytes += page.length as usize;
        page.base_offset >= from && page.last_offset < end && bytes <= bytes_max
    });
    complete.count()
}

/// The byte range of the batches in a page that end at or after `from`, lie below `end` and fit the limit.
fn take(page: &[u8], from: i64, end: i64, bytes_max: usize, at_least_one: bool) -> Option<(usize, usize)> {
    let (mut start, mut stop) = (0, 0);
    for batch in views(page) {
        let batch = batch.ok()?;
        let next = stop + batch.size_bytes();
        if batch.last_offset() < from {
            (start, stop) = (next, next);
            continue;
        }
        let fits = next - start <= bytes_max || (at_least_one && stop == start);
        if batch.next_offset() > end || !fits {
            break;
        }
        stop = next;
    }
    Some((start, stop))
}
