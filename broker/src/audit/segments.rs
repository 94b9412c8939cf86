//! Checks segments against the metadata.

use std::collections::HashMap;

use futures::{StreamExt, TryStreamExt};
use towpath_wire::batch::{BatchError, BatchView, views};

use super::account::Listing;
use super::{AuditError, Finding, FindingKind, Subject, Suspect};
use crate::metadata::{Contents, Image, ObjectId, ObjectImage, SegmentRange};
use crate::partition::DECOMPRESSED_BYTES_MAX;
use crate::storage::{
    PageInfo, SegmentError, SegmentStore, byte_range, disagreement, page_chunks, split_chunk,
};

/// Objects checked at a time. Each holds one chunk of pages in memory.
const OBJECTS_AT_ONCE: usize = 8;
/// Bytes read with one request; a larger page is read whole.
const CHUNK_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Checks every object that the metadata refers to, including those that are newer than the listing, except
/// the `missing` ones.
pub(super) async fn check(
    segments: &SegmentStore,
    image: &Image,
    listing: &Listing,
    missing: &[Suspect],
    checksums: bool,
) -> Result<Vec<Suspect>, AuditError> {
    let mut by_object = HashMap::<ObjectId, Vec<SegmentRange>>::new();
    for range in image.partitions_in_order().into_iter().flat_map(|(_, _, held)| held.ranges()) {
        by_object.entry(range.object).or_default().push(*range);
    }
    for (object, row) in
        image.objects.iter().filter(|(_, row)| row.contents == Contents::Index && row.live_ranges > 0)
    {
        if listing.segment(*object).is_some_and(|listed| listed.size_bytes != row.size_bytes) {
            by_object.insert(*object, Vec::new());
        }
    }
    for (subject, _) in missing {
        if let Subject::Object(object) = subject {
            by_object.remove(object);
        }
    }
    let checks = by_object.into_iter().map(|(object, ranges)| {
        let checked = Checked { segments, image, object };
        let listed = listing.segment(object);
        let checksums = checksums || image.damage.found.iter().any(|gap| gap.object == object);
        async move {
            let mut findings = Vec::new();
            let known = image.objects.get(&object).map(|held| held.size_bytes);
            if let (Some(listed), Some(known)) = (listed, known)
                && listed.size_bytes != known
            {
                let what = format!("it has {} bytes, but the metadata records {known}", listed.size_bytes);
                findings.push(checked.suspect(FindingKind::Size, what));
            }
            findings.extend(checked.contents(&ranges, checksums).await?);
            Ok::<_, AuditError>(findings)
        }
    });
    let findings = futures::stream::iter(checks).buffer_unordered(OBJECTS_AT_ONCE);
    Ok(findings.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
}

/// A finding for each range of a missing object.
pub(super) fn lost(image: &Image, object: ObjectId, held: &ObjectImage) -> Vec<Suspect> {
    let all = image.partitions_in_order().into_iter().flat_map(|(_, _, held)| held.ranges());
    let ranges = all.filter(|range| range.object == object);
    let what =
        format!("it is missing; it contained {} bytes in {} ranges", held.size_bytes, held.live_ranges);
    let finding = |range| Finding { ..about(image, range, FindingKind::Missing, what.clone()) };
    ranges.map(|range| (Subject::Object(object), finding(range))).collect()
}

/// A finding about a range.
fn about(image: &Image, range: &SegmentRange, kind: FindingKind, what: String) -> Finding {
    Finding {
        topic: image.topic_by_id(range.topic_id).map(|topic| topic.name.clone()),
        partition: Some(range.partition),
        offsets: Some((range.base_offset, range.last_offset)),
        ..Finding::of(kind, SegmentStore::segment_key(range.object), what)
    }
}

/// An object that is being checked.
struct Checked<'a> {
    segments: &'a SegmentStore,
    image: &'a Image,
    object: ObjectId,
}

impl Checked<'_> {
    fn suspect(&self, kind: FindingKind, what: String) -> Suspect {
        let finding = Finding::of(kind, SegmentStore::segment_key(self.object), what);
        (Subject::Object(self.object), finding)
    }

    fn suspect_range(&self, range: &SegmentRange, kind: FindingKind, what: String) -> Suspect {
        (Subject::Object(self.object), about(self.image, range, kind, what))
    }

    async fn contents(&self, ranges: &[SegmentRange], checksums: bool) -> Result<Vec<Suspect>, AuditError> {
        let index = match self.segments.index(self.object).await {
            Ok(index) => index,
            Err(error) => return Ok(vec![self.failed(FindingKind::Footer, error)?]),
        };
        let mut suspects = Vec::new();
        for range in ranges {
            let Some(pages) = index.get(&(range.topic_id, range.partition)) else {
                let what = "its footer does not list the partition".to_owned();
                suspects.push(self.suspect_range(range, FindingKind::Index, what));
                continue;
            };
            if let Some(what) = disagreement(range, pages) {
                suspects.push(self.suspect_range(range, FindingKind::Index, what.to_owned()));
            } else if checksums {
                suspects.extend(self.bytes(range, pages).await?);
            }
        }
        Ok(suspects)
    }

    /// A failed request to the store ends the audit: it says nothing about the object.
    fn failed(&self, kind: FindingKind, error: SegmentError) -> Result<Suspect, AuditError> {
        match error {
            SegmentError::Store { .. } => Err(AuditError::store(error)),
            SegmentError::Gone { .. } => Ok(self.suspect(FindingKind::Missing, "it is missing".to_owned())),
            SegmentError::Damaged { reason, .. } => Ok(self.suspect(kind, reason)),
        }
    }

    /// Reads all of a range, chunk by chunk.
    async fn bytes(&self, range: &SegmentRange, pages: &[PageInfo]) -> Result<Vec<Suspect>, AuditError> {
        let mut suspects = Vec::new();
        for chunk in page_chunks(pages, CHUNK_BYTES_MAX) {
            match self.segments.read_bytes(self.object, byte_range(chunk)).await {
                Ok(content) => {
                    for (page, bytes) in split_chunk(chunk, &content) {
                        suspects.extend(self.page(range, page, bytes.as_deref()));
                    }
                }
                Err(error) => suspects.push(self.failed(FindingKind::Footer, error)?),
            }
        }
        Ok(suspects)
    }

    fn page(&self, range: &SegmentRange, page: &PageInfo, bytes: Option<&[u8]>) -> Vec<Suspect> {
        let part = |base_offset, last_offset| SegmentRange { base_offset, last_offset, ..*range };
        let damage = match bytes {
            Some(bytes) => wrong(page, bytes),
            None => Some(format!("the page at byte {} is truncated", page.position)),
        };
        if let Some(what) = damage {
            return vec![self.suspect_range(
                &part(page.base_offset, page.last_offset),
                FindingKind::Checksum,
                what,
            )];
        }
        let log_start = self.image.partition(range.topic_id, range.partition).map_or(0, |it| it.log_start);
        let mut suspects = Vec::new();
        for batch in views(bytes.unwrap_or_default()).flatten().filter(|it| it.last_offset() >= log_start) {
            if let Some(cause) = undecodable(&batch) {
                let what = format!(
                    "a producer has written a batch that {cause}. librdkafka can stop before that batch, so read up \
                     to offset {} with max.partition.fetch.bytes=1, and only then continue at offset {}",
                    batch.base_offset(),
                    batch.next_offset()
                );
                let offsets = part(batch.base_offset(), batch.last_offset());
                suspects.push(self.suspect_range(&offsets, FindingKind::Undecodable, what));
            }
        }
        suspects
    }
}

/// Brokers before 0.6 stored produced batches without decoding them.
fn undecodable(batch: &BatchView) -> Option<&'static str> {
    let mut next_offset = batch.base_offset();
    let mut is_ordered = true;
    let decoded = batch.for_each_record(DECOMPRESSED_BYTES_MAX, |record| {
        is_ordered &= (next_offset..batch.next_offset()).contains(&record.offset);
        next_offset = record.offset.saturating_add(1);
    });
    match decoded {
        Ok(()) if is_ordered => None,
        Ok(()) => Some("has records with wrong offsets"),
        Err(BatchError::Budget { .. }) => Some("is too large for the broker to decompress"),
        Err(BatchError::Decompress { .. }) => Some("cannot be decompressed"),
        Err(_) => Some("has malformed records, or a wrong record count"),
    }
}

/// What is wrong with a page.
fn wrong(page: &PageInfo, content: &[u8]) -> Option<String> {
    let at = page.position;
    let end = at + u64::from(page.length);
    if !page.is_valid(content) {
        return Some(format!("the checksum of bytes {at} to {end} does not match"));
    }
    let mut next = page.base_offset;
    for batch in views(content) {
        let Ok(batch) = batch else {
            return Some(format!("bytes {at} to {end} are not record batches"));
        };
        if batch.base_offset() < next || batch.last_offset() > page.last_offset {
            return Some(format!("the batch at offset {} is out of order", batch.base_offset()));
        }
        next = batch.next_offset();
    }
    None
}
