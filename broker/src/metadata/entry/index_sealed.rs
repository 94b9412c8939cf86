//! Replaces consecutive ranges and pages of a partition with one index page.

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Contents, Image, IndexPage, ObjectId, ObjectImage, Span};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSealed {
    /// Its object is already durable.
    pub page: IndexPage,
    /// See [`Image::born_floor`].
    pub born: u64,
    pub size_bytes: u64,
    /// The object of each span that the page replaces, in order. The entry is void if any span has changed.
    pub replaced: Vec<ObjectId>,
}

impl IndexSealed {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let page = &self.page;
        image.may_commit(page.object.id, self.born)?;
        let changed = Rejection::IndexChanged(page.object.id);
        if !self.matches(image) {
            return Err(changed);
        }
        let segments = image.segments_mut(page.partition).ok_or(changed)?;
        let replaced = segments.take(page.base_offset..page.last_offset + 1);
        segments.insert(Span::Page(page));
        for span in replaced.spans() {
            match span {
                Span::Range(range) => {
                    if let Some(row) = image.objects.seal(range.object) {
                        image.sealed_through = image.sealed_through.max(row.committed_at);
                    }
                }
                Span::Page(old) => image.objects.change(old.object.id, |row| row.live_ranges -= 1),
            }
        }
        let row = ObjectImage {
            size_bytes: self.size_bytes,
            contents: Contents::Index,
            live_ranges: 1,
            layer: image.version,
            ..ObjectImage::default()
        };
        image.objects.insert(page.object.id, row);
        Ok(())
    }

    fn matches(&self, image: &Image) -> bool {
        let IndexPage { partition: (topic_id, index), base_offset, last_offset, totals, .. } = self.page;
        let Some(segments) = image.segments(topic_id, index) else { return false };
        let spans: Vec<Span> =
            segments.spans_from(base_offset).take_while(|span| span.base_offset() <= last_offset).collect();
        spans.iter().map(|span| span.object()).eq(self.replaced.iter().copied())
            && spans.first().is_some_and(|first| first.base_offset() == base_offset)
            && spans.last().is_some_and(|last| last.last_offset() == last_offset)
            && spans.iter().map(|span| span.totals().ranges).sum::<u32>() == totals.ranges
    }
}
