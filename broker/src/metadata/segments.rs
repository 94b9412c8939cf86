//! The index of committed segments: which bytes of which object hold which offsets.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use uuid::Uuid;

use super::varint::{Reader, Unreadable, put_i64, put_u64, put_uuid};
use super::{IndexPage, ObjectId, Totals};

/// A contiguous run of bytes in one object that holds the batches of one partition for a range of offsets.
///
/// Offsets inside may have gaps (compaction, mirrored gaps); ranges of one partition never overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SegmentRange {
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
    pub object: ObjectId,
    /// First offset covered.
    pub base_offset: i64,
    /// Last offset covered (inclusive).
    pub last_offset: i64,
    /// The largest timestamp inside (UTC ms), where the time of their upload counts for records without one. It
    /// is -1 for an empty range. See also [`super::Image::unvalidated_until_ms`].
    pub max_timestamp_ms: i64,
    /// Position in the object.
    pub position: u64,
    /// Length in bytes.
    pub length: u32,
    /// CRC-32C of the bytes.
    pub checksum: u32,
}

/// One element of a partition's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span<'a> {
    Range(&'a SegmentRange),
    Page(&'a IndexPage),
}

impl Span<'_> {
    pub fn object(self) -> ObjectId {
        match self {
            Span::Range(range) => range.object,
            Span::Page(page) => page.object.id,
        }
    }

    pub fn base_offset(self) -> i64 {
        match self {
            Span::Range(range) => range.base_offset,
            Span::Page(page) => page.base_offset,
        }
    }

    pub fn last_offset(self) -> i64 {
        match self {
            Span::Range(range) => range.last_offset,
            Span::Page(page) => page.last_offset,
        }
    }

    pub fn max_timestamp_ms(self) -> i64 {
        match self {
            Span::Range(range) => range.max_timestamp_ms,
            Span::Page(page) => page.max_timestamp_ms,
        }
    }

    pub fn totals(self) -> Totals {
        match self {
            Span::Range(range) => Totals { ranges: 1, bytes: u64::from(range.length) },
            Span::Page(page) => page.totals,
        }
    }
}

/// The index of one partition. Its ranges and pages may alternate, but never overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionSegments {
    ranges: Vec<SegmentRange>,
    /// Shared, so that an upload does not copy them.
    pages: Arc<Vec<IndexPage>>,
}

impl PartitionSegments {
    /// The ranges that are not sealed, ascending. A reader needs [`PartitionSegments::spans_from`] instead.
    pub fn ranges(&self) -> &[SegmentRange] {
        &self.ranges
    }

    pub fn pages(&self) -> &[IndexPage] {
        &self.pages
    }

    /// The first offset not committed to the store yet: one past the last range; `None`: there are no ranges.
    pub fn end(&self) -> Option<i64> {
        let sealed_end = self.pages.last().map(|page| page.last_offset + 1);
        self.ranges.last().map(|range| range.last_offset + 1).max(sealed_end)
    }

    pub fn spans(&self) -> Spans<'_> {
        Spans { ranges: &self.ranges, pages: &self.pages }
    }

    /// The index from the span that covers `offset`, or else the first one after it, to the end.
    pub fn spans_from(&self, offset: i64) -> Spans<'_> {
        Spans {
            ranges: &self.ranges[self.ranges.partition_point(|range| range.last_offset < offset)..],
            pages: &self.pages[self.pages.partition_point(|page| page.last_offset < offset)..],
        }
    }

    /// Bytes in all ranges, sealed or not.
    pub fn size_bytes(&self) -> u64 {
        self.spans().map(|span| span.totals().bytes).sum()
    }

    pub(super) fn push(&mut self, range: SegmentRange) {
        self.ranges.push(range);
    }

    /// The indexes of the ranges that `range` covers exactly: it starts where one starts and ends where one
    /// ends, and no page lies between.
    pub(super) fn run_of(&self, range: &SegmentRange) -> Option<std::ops::Range<usize>> {
        let first = self.ranges.partition_point(|held| held.base_offset < range.base_offset);
        let after = self.ranges.partition_point(|held| held.last_offset <= range.last_offset);
        let next_page = self.spans_from(range.base_offset).pages.first();
        let exact = first < after
            && next_page.is_none_or(|page| page.base_offset > range.last_offset)
            && self.ranges[first].base_offset == range.base_offset
            && self.ranges[after - 1].last_offset == range.last_offset;
        exact.then_some(first..after)
    }

    pub(super) fn replace(&mut self, run: std::ops::Range<usize>, range: SegmentRange) -> Vec<SegmentRange> {
        self.ranges.splice(run, [range]).collect()
    }

    /// Removes and returns the spans whose last offset is among `offsets`.
    pub(super) fn take(&mut self, offsets: std::ops::Range<i64>) -> PartitionSegments {
        let ranges_before = |offset| self.ranges.partition_point(|range| range.last_offset < offset);
        let pages_before = |offset| self.pages.partition_point(|page| page.last_offset < offset);
        let ranges = ranges_before(offsets.start)..ranges_before(offsets.end);
        let pages = pages_before(offsets.start)..pages_before(offsets.end);
        let mut taken =
            PartitionSegments { ranges: self.ranges.drain(ranges).collect(), pages: Arc::default() };
        if !pages.is_empty() {
            taken.pages = Arc::new(Arc::make_mut(&mut self.pages).drain(pages).collect());
        }
        taken
    }

    /// Inserts a span whose offsets the index does not cover.
    pub(super) fn insert(&mut self, span: Span<'_>) {
        match span {
            Span::Range(range) => {
                let at = self.ranges.partition_point(|other| other.last_offset < range.base_offset);
                self.ranges.insert(at, *range);
            }
            Span::Page(page) => {
                let at = self.pages.partition_point(|other| other.last_offset < page.base_offset);
                Arc::make_mut(&mut self.pages).insert(at, *page);
            }
        }
    }
}

/// The ranges and pages of a partition, in the order of their offsets.
#[derive(Clone)]
pub struct Spans<'a> {
    ranges: &'a [SegmentRange],
    pages: &'a [IndexPage],
}

impl<'a> Iterator for Spans<'a> {
    type Item = Span<'a>;

    fn next(&mut self) -> Option<Span<'a>> {
        if let Some(page) = self.pages.first()
            && self.ranges.first().is_none_or(|range| page.base_offset < range.base_offset)
        {
            return self.pages.split_off_first().map(Span::Page);
        }
        self.ranges.split_off_first().map(Span::Range)
    }
}

/// Smallest size of an encoded range.
const RANGE_BYTES_MIN: usize = 11;

/// Writes ranges: first each topic and object id once, then about 20 bytes per range.
pub(super) fn write_ranges<'a>(out: &mut BytesMut, ranges: impl Iterator<Item = &'a SegmentRange> + Clone) {
    let (mut topics, mut objects) = (Table::default(), Table::default());
    let mut count = 0;
    for range in ranges.clone() {
        topics.number(range.topic_id);
        objects.number(range.object.0);
        count += 1;
    }
    topics.write(out);
    objects.write(out);
    put_u64(out, count);
    let (mut offset, mut timestamp_ms) = (0_i64, 0_i64);
    for range in ranges {
        put_u64(out, topics.number(range.topic_id));
        put_u64(out, objects.number(range.object.0));
        put_i64(out, i64::from(range.partition));
        // Wrapping differences encode any value, and close ones in few bytes.
        put_i64(out, range.base_offset.wrapping_sub(offset));
        put_i64(out, range.last_offset.wrapping_sub(range.base_offset));
        put_i64(out, range.max_timestamp_ms.wrapping_sub(timestamp_ms));
        put_u64(out, range.position);
        put_u64(out, u64::from(range.length));
        out.put_u32_le(range.checksum);
        (offset, timestamp_ms) = (range.last_offset, range.max_timestamp_ms);
    }
}

/// Reads what [`write_ranges`] wrote.
pub(super) fn read_ranges(reader: &mut Reader) -> Result<Vec<SegmentRange>, Unreadable> {
    let (topics, objects) = (read_table(reader)?, read_table(reader)?);
    let count = reader.count(RANGE_BYTES_MIN)?;
    let mut ranges = Vec::with_capacity(count);
    let (mut offset, mut timestamp_ms) = (0_i64, 0_i64);
    for _ in 0..count {
        let (topic_id, object) = (named(&topics, reader)?, ObjectId(named(&objects, reader)?));
        let partition = reader.i32()?;
        let base_offset = offset.wrapping_add(reader.i64()?);
        let last_offset = base_offset.wrapping_add(reader.i64()?);
        let max_timestamp_ms = timestamp_ms.wrapping_add(reader.i64()?);
        let (position, length, checksum) = (reader.u64()?, reader.u32()?, reader.u32_le()?);
        (offset, timestamp_ms) = (last_offset, max_timestamp_ms);
        ranges.push(SegmentRange {
            topic_id,
            partition,
            object,
            base_offset,
            last_offset,
            max_timestamp_ms,
            position,
            length,
            checksum,
        });
    }
    Ok(ranges)
}

/// Numbers ids in the order of their first appearance.
#[derive(Default)]
struct Table {
    ids: Vec<Uuid>,
    numbers: HashMap<Uuid, u64>,
}

impl Table {
    fn number(&mut self, id: Uuid) -> u64 {
        *self.numbers.entry(id).or_insert_with(|| {
            self.ids.push(id);
            self.ids.len() as u64 - 1
        })
    }

    fn write(&self, out: &mut BytesMut) {
        put_u64(out, self.ids.len() as u64);
        for id in &self.ids {
            put_uuid(out, *id);
        }
    }
}

fn read_table(reader: &mut Reader) -> Result<Vec<Uuid>, Unreadable> {
    let count = reader.count(16)?;
    (0..count).map(|_| reader.uuid()).collect()
}

fn named(table: &[Uuid], reader: &mut Reader) -> Result<Uuid, Unreadable> {
    let number = reader.u64()?;
    let found = usize::try_from(number).ok().and_then(|number| table.get(number));
    found.copied().ok_or(Unreadable("a range refers to a missing id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(base_offset: i64, last_offset: i64) -> SegmentRange {
        SegmentRange {
            topic_id: Uuid::nil(),
            partition: 0,
            object: ObjectId(Uuid::nil()),
            base_offset,
            last_offset,
            max_timestamp_ms: -1,
            position: 0,
            length: 10,
            checksum: 0,
        }
    }

    #[test]
    fn a_lookup_finds_the_covering_range_or_the_next() {
        let mut segments = PartitionSegments::default();
        for held in [range(0, 9), range(10, 19), range(30, 39)] {
            segments.push(held);
        }
        assert_eq!(segments.spans_from(15).next().map(Span::base_offset), Some(10));
        assert_eq!(segments.spans_from(25).next().map(Span::base_offset), Some(30));
        assert_eq!(segments.spans_from(40).next(), None);
        assert_eq!(segments.end(), Some(40));
    }

    #[test]
    fn only_complete_runs_can_be_replaced() {
        let mut segments = PartitionSegments::default();
        for held in [range(0, 9), range(10, 19), range(30, 39)] {
            segments.push(held);
        }
        assert_eq!(segments.run_of(&range(10, 39)), Some(1..3));
        assert_eq!(segments.run_of(&range(5, 19)), None);
        assert_eq!(segments.run_of(&range(0, 15)), None);
        assert_eq!(segments.run_of(&range(50, 60)), None);
        assert_eq!(segments.replace(1..3, range(10, 39)).len(), 2);
        assert_eq!(segments.take(i64::MIN..10).ranges.len(), 1);
        assert_eq!(segments.ranges(), &[range(10, 39)]);
    }
}
