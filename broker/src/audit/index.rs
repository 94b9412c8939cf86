//! Reads all index pages, so that the other checks see every range and every object.

use futures::{StreamExt, stream};

use super::{AuditError, Finding, FindingKind, Subject, Suspect};
use crate::metadata::entry::{Entry, IndexUnsealed};
use crate::metadata::{Contents, Image};
use crate::storage::{SegmentError, SegmentStore};

const PAGES_AT_ONCE: usize = 32;

pub(super) struct Unsealed {
    /// The image as if all readable pages had been unsealed, except that their index objects stay in use.
    pub image: Image,
    /// One for each unreadable page. Any unknown segment may belong to such a page.
    pub suspects: Vec<Suspect>,
}

pub(super) async fn unseal_all(segments: &SegmentStore, sealed: &Image) -> Result<Unsealed, AuditError> {
    let mut image = sealed.clone();
    let mut suspects = Vec::new();
    let mut reads = stream::iter(sealed.index_pages())
        .map(|page| async move { (page, segments.index_page_uncached(&page).await) })
        .buffered(PAGES_AT_ONCE);
    while let Some((page, ranges)) = reads.next().await {
        let (kind, what) = match ranges {
            Ok(ranges) => {
                match image.apply(&Entry::IndexUnsealed(IndexUnsealed::of(page, &ranges, |_| true))) {
                    Ok(()) => continue,
                    Err(_) => (FindingKind::Overlap, "its offsets overlap those of another range".to_owned()),
                }
            }
            Err(SegmentError::Gone { .. }) => {
                (FindingKind::Missing, "this index object is missing".to_owned())
            }
            Err(SegmentError::Damaged { reason, .. }) => (FindingKind::Index, reason),
            Err(error @ SegmentError::Store { .. }) => return Err(AuditError::store(error)),
        };
        let finding = Finding {
            topic: sealed.topic_by_id(page.partition.0).map(|topic| topic.name.clone()),
            partition: Some(page.partition.1),
            offsets: Some((page.base_offset, page.last_offset)),
            ..Finding::of(kind, SegmentStore::segment_key(page.object.id), what)
        };
        suspects.push((Subject::Object(page.object.id), finding));
    }
    for (id, object) in sealed.objects.iter().filter(|(_, object)| object.contents == Contents::Index) {
        image.objects.insert(*id, *object);
    }
    Ok(Unsealed { image, suspects })
}
