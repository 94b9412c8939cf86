//! Finds the intact batches of a damaged segment.

use bytes::Bytes;
use towpath_wire::batch::{Batch, split};

use crate::metadata::entry::Gap;
use crate::metadata::{Image, SegmentRange};
use crate::storage::{disagreement, footer_of};

/// What is left of one range.
pub(super) struct Salvaged {
    pub range: SegmentRange,
    pub batches: Vec<Batch>,
    /// Without the offsets below the log start offset.
    pub gaps: Vec<Gap>,
}

/// `content` is empty if the object is missing.
pub(super) fn salvage(image: &Image, ranges: &[SegmentRange], content: &Bytes) -> Vec<Salvaged> {
    let footer = footer_of(content);
    let bytes_at = |position: u64, length: u32| {
        let end = content.len().min(position as usize + length as usize);
        content.slice(end.min(position as usize)..end)
    };
    let mut all = Vec::new();
    for range in ranges {
        let mut left = Salvaged { range: *range, batches: Vec::new(), gaps: Vec::new() };
        let whole = Gap::within(range, range.base_offset, range.last_offset);
        match footer.as_ref().map(|footer| footer.get(&whole.partition)) {
            _ if range.length == 0 => {}
            None => left.add(bytes_at(range.position, range.length), range.length, whole),
            Some(Some(pages)) if disagreement(range, pages).is_none() => {
                for page in pages.iter() {
                    let bytes = bytes_at(page.position, page.length);
                    let offsets = Gap::within(range, page.base_offset, page.last_offset);
                    let (batches_before, gaps_before) = (left.batches.len(), left.gaps.len());
                    left.add(bytes.clone(), page.length, offsets);
                    // A header has changed outside of its batch's CRC, and nothing shows which one.
                    if left.gaps.len() == gaps_before && !page.is_valid(&bytes) {
                        left.batches.truncate(batches_before);
                        left.gaps.push(offsets);
                    }
                }
            }
            // Another segment has this name.
            Some(_) => left.gaps.push(whole),
        }
        let log_start = image.partition(range.topic_id, range.partition).map_or(0, |it| it.log_start);
        left.gaps.retain_mut(|gap| {
            gap.first_offset = gap.first_offset.max(log_start);
            gap.first_offset <= gap.last_offset
        });
        all.push(left);
    }
    all
}

impl Salvaged {
    /// Adds the intact batches of `bytes`, which should have this length and these offsets.
    fn add(&mut self, bytes: Bytes, length: u32, offsets: Gap) {
        let end = offsets.last_offset + 1;
        let mut next = offsets.first_offset;
        let mut follows_damage = false;
        let mut unread = length as usize;
        let mut batches = split(bytes).map_while(Result::ok).peekable();
        while let Some(batch) = batches.next() {
            unread -= batch.size_bytes();
            // The CRC does not cover the base offset, so the neighbours must confirm it.
            let following = batches.peek().map_or(end, Batch::base_offset);
            let is_in_order = (batch.base_offset() == next && !follows_damage)
                || (batch.base_offset() > next && batch.next_offset() <= following);
            if batch.check_crc().is_err() || !is_in_order || batch.next_offset() > end {
                follows_damage = true;
                continue;
            }
            if std::mem::take(&mut follows_damage) {
                self.gaps.push(Gap { first_offset: next, last_offset: batch.base_offset() - 1, ..offsets });
            }
            next = batch.next_offset();
            self.batches.push(batch);
        }
        if follows_damage || unread > 0 {
            self.gaps.push(Gap { first_offset: next, ..offsets });
        }
    }
}
