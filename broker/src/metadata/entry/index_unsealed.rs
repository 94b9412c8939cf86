//! Returns ranges from an index page to the image, so that they can expire or be replaced.

use super::Rejection;
use crate::metadata::{Image, IndexPage, SealedRange, SegmentRange, Span};

/// Ranges of a deleted topic or below the log start offset leave the index at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexUnsealed {
    /// The entry is void unless the image has exactly this pointer, so no range is released twice.
    pub page: IndexPage,
    pub ranges: Vec<SealedRange>,
    /// The pointers to the page's other ranges.
    pub remaining: Vec<IndexPage>,
}

impl IndexUnsealed {
    /// Unseals those of the page's `ranges` that are selected.
    pub fn of(
        page: IndexPage,
        ranges: &[SealedRange],
        is_selected: impl Fn(&SegmentRange) -> bool,
    ) -> IndexUnsealed {
        let is_selected = |sealed: &SealedRange| is_selected(&sealed.range);
        IndexUnsealed {
            page,
            ranges: ranges.iter().copied().filter(is_selected).collect(),
            remaining: ranges.split(is_selected).filter_map(|run| IndexPage::of(page.object, run)).collect(),
        }
    }

    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let page = &self.page;
        let key = (page.object.id, page.base_offset);
        let is_dropped = image.dropped.get(&key) == Some(page);
        let segments = image.segments(page.partition.0, page.partition.1);
        let current = segments.and_then(|segments| segments.spans_from(page.base_offset).next());
        if !is_dropped && current != Some(Span::Page(page)) {
            return Err(Rejection::IndexChanged(page.object.id));
        }
        let pointers = self.remaining.len() as u32;
        image.objects.change(page.object.id, |row| row.live_ranges = row.live_ranges + pointers - 1);
        for sealed in &self.ranges {
            image.objects.unseal(sealed.range.object, sealed.object);
        }
        if is_dropped {
            image.dropped.remove_mut(&key);
            self.remaining.iter().for_each(|page| image.add_dropped(page));
            for SealedRange { range, .. } in &self.ranges {
                image.objects.release(&[*range]);
                // The range has been dead since its page was dropped.
                image.objects.change(range.object, |row| {
                    row.dead_since_ms = row.dead_since_ms.or(image.dropped_since_ms)
                });
            }
            if image.dropped.is_empty() {
                image.dropped_since_ms = None;
            }
        } else if let Some(segments) = image.segments_mut(page.partition) {
            segments.take(page.base_offset..page.last_offset + 1);
            self.remaining.iter().for_each(|page| segments.insert(Span::Page(page)));
            self.ranges.iter().for_each(|sealed| segments.insert(Span::Range(&sealed.range)));
            image.drop_expired(page.partition);
        }
        Ok(())
    }
}
