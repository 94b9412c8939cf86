//! Writes and reads index objects, and resolves a partition's spans to ranges.
//!
//! An index object is a segment without batches: the encoded ranges, and then the trailer of an empty footer.
//! So the collector, the audit and the search for an erased key need no second kind of object.

use std::ops::{Deref, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::cache::Block;
use super::format::SegmentBuilder;
use super::store::{SegmentError, SegmentStore, damaged};
use crate::metadata::entry::Gap;
use crate::metadata::{IndexObject, IndexPage, ObjectId, PartitionSegments, SealedRange, SegmentRange, Span};

/// The ranges that an [`IndexPage`] points to.
pub(crate) struct PageRanges {
    of_object: Arc<[SealedRange]>,
    valid: Range<usize>,
}

impl Deref for PageRanges {
    type Target = [SealedRange];

    fn deref(&self) -> &[SealedRange] {
        &self.of_object[self.valid.clone()]
    }
}

impl PageRanges {
    fn select(page: &IndexPage, of_object: Arc<[SealedRange]>) -> Result<PageRanges, SegmentError> {
        let first = of_object.partition_point(|sealed| sealed.range.last_offset < page.base_offset);
        let after = of_object.partition_point(|sealed| sealed.range.last_offset <= page.last_offset);
        // A reader would take a missing range for a gap in the log.
        if after != first + page.totals.ranges as usize {
            return Err(damaged(page.object.id, "its ranges differ from the metadata".to_owned()));
        }
        Ok(PageRanges { of_object, valid: first..after })
    }
}

impl SegmentStore {
    /// Puts an index object, retrying until that succeeds. Also returns the size of the whole object.
    pub(crate) async fn put_index(&self, id: ObjectId, ranges: &[SealedRange]) -> (IndexObject, u64) {
        let (object, encoded) = IndexObject::encode(id, ranges);
        (object, self.put_without_batches(id, encoded).await)
    }

    /// Returns the size of the whole object.
    pub(crate) async fn put_without_batches(&self, id: ObjectId, content: Bytes) -> u64 {
        let mut empty = SegmentBuilder::new(id).finish();
        let size_bytes = empty.size_bytes + content.len() as u64;
        empty.chunks.insert(0, content);
        self.put(&SegmentStore::segment_key(id), empty.chunks).await;
        size_bytes
    }

    pub(crate) async fn index_page(&self, page: &IndexPage) -> Result<PageRanges, SegmentError> {
        let key = (page.object.id, None);
        if let Some(Block::Ranges(ranges)) = self.index_pages.get(&key) {
            return PageRanges::select(page, ranges);
        }
        let ranges = self.index_page_uncached(page).await?;
        self.index_pages.put(key, Block::Ranges(ranges.of_object.clone()), size_of_val(&*ranges.of_object));
        Ok(ranges)
    }

    /// For work that reads many pages once.
    pub(crate) async fn index_page_uncached(&self, page: &IndexPage) -> Result<PageRanges, SegmentError> {
        self.read_index_page(page)
            .await
            .inspect_err(|error| self.damage.suspect(Gap::of(Span::Page(page)), error))
    }

    async fn read_index_page(&self, page: &IndexPage) -> Result<PageRanges, SegmentError> {
        let bytes = self.read_bytes(page.object.id, 0..u64::from(page.object.length)).await?;
        let ranges = page.object.decode(bytes).map_err(|error| damaged(page.object.id, error.to_string()))?;
        PageRanges::select(page, ranges.into())
    }

    pub(crate) async fn ranges_of(&self, span: Span<'_>) -> Result<Vec<SegmentRange>, SegmentError> {
        match span {
            Span::Range(range) => Ok(vec![*range]),
            Span::Page(page) => Ok(self.index_page(page).await?.iter().map(|sealed| sealed.range).collect()),
        }
    }

    /// The next `count_max` ranges from the one that covers `from`, or else the first one after it. There are
    /// fewer only at the end of the index.
    pub(crate) async fn ranges_from(
        &self,
        segments: &PartitionSegments,
        from: i64,
        count_max: usize,
    ) -> Result<Vec<SegmentRange>, SegmentError> {
        let mut ranges = Vec::new();
        let mut spans = segments.spans_from(from);
        while ranges.len() < count_max
            && let Some(span) = spans.next()
        {
            match span {
                Span::Range(range) => ranges.push(*range),
                Span::Page(page) => {
                    let sealed = self.index_page(page).await?;
                    let first = sealed.partition_point(|sealed| sealed.range.last_offset < from);
                    let wanted = count_max - ranges.len();
                    ranges.extend(sealed[first..].iter().take(wanted).map(|sealed| sealed.range));
                }
            }
        }
        Ok(ranges)
    }
}
