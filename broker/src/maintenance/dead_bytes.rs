//! Finds the objects with dead bytes, and decides when they are rewritten.
//!
//! The controller records when it has found dead bytes. Once an object is due, each broker unseals and moves
//! the ranges of its own partitions, and the collector deletes the object after the last range has left.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};

use super::{JobError, REQUESTS_IN_FLIGHT};
use crate::metadata::entry::{Entry, ObjectsInspected};
use crate::metadata::{Contents, Image, ObjectId, ObjectImage, Totals};
use crate::partition::PartitionContext;
use crate::storage::SegmentError;

/// An object is rewritten early once it has one dead byte for this many live ones.
const LIVE_PER_DEAD_BYTE: u64 = 4;
/// The early rewrite waits for this fraction of `dead_bytes_age_max`, an hour by default. The other ranges
/// often expire or are merged meanwhile.
const EARLY_FRACTION: u32 = 24;
/// Dead bytes are recorded once in this fraction of `dead_bytes_age_max`, five minutes by default. A topic
/// that is purged all the time would otherwise cost a write in every round.
const RECORDING_FRACTION: u32 = 288;
const OBJECTS_PER_ENTRY: usize = 10_000;

/// The objects whose live ranges must move now, the oldest dead bytes first.
pub(super) fn due_objects(shared: &PartitionContext, image: &Image) -> Vec<ObjectId> {
    let now_ms = shared.env.now_ms();
    let age_max = shared.config.dead_bytes_age_max;
    let mut due = Vec::new();
    for (id, object) in image.objects.iter().filter(|(_, object)| object.live_ranges > 0) {
        let Some(since_ms) = object.dead_since_ms else { continue };
        let is_wasteful = object.dead_bytes() * LIVE_PER_DEAD_BYTE >= object.live_bytes;
        let wait = if is_wasteful { age_max / EARLY_FRACTION } else { age_max / 2 };
        // A clock that was far ahead must not postpone the rewrite.
        if Duration::from_millis(now_ms.abs_diff(since_ms)) >= wait {
            due.push((since_ms, *id));
        }
    }
    due.sort_unstable();
    due.into_iter().map(|(_, id)| id).collect()
}

pub(super) fn update_metrics(shared: &PartitionContext, image: &Image) {
    let metrics = &shared.metrics.maintenance;
    let dead = image.dead_bytes();
    let age_ms = dead.since_ms.map_or(0, |since_ms| shared.env.now_ms() - since_ms);
    metrics.dead_bytes.set(dead.bytes as i64);
    metrics.dead_bytes_age_seconds.set(age_ms.max(0) / 1_000);
    metrics.dead_bytes_age_max_seconds.set(shared.config.dead_bytes_age_max.as_secs() as i64);
}

/// The controller's part.
pub(super) struct Inspector {
    shared: Arc<PartitionContext>,
    records_at: Duration,
}

impl Inspector {
    pub fn new(shared: Arc<PartitionContext>) -> Inspector {
        Inspector { shared, records_at: Duration::ZERO }
    }

    pub async fn record_dead_bytes(&mut self) -> Result<(), JobError> {
        let now = self.shared.env.elapsed();
        if now < self.records_at {
            return Ok(());
        }
        let image = self.shared.metadata.image();
        let prefixes = image.dead_prefixes();
        let found = select(&image, |id, object| {
            object.dead_since_ms.is_none() && (object.has_dead_ranges() || prefixes.contains_key(id))
        });
        for chunk in found.chunks(OBJECTS_PER_ENTRY) {
            self.propose(chunk.to_vec(), Vec::new()).await?;
        }
        if found.is_empty() && image.dropped_since_ms.is_none() && image.dropped_pages().next().is_some() {
            self.propose(Vec::new(), Vec::new()).await?;
        }
        self.records_at = now + self.shared.config.dead_bytes_age_max / RECORDING_FRACTION;
        Ok(())
    }

    /// Converts some objects of the first format. Only their footers show which ranges they were written with.
    pub async fn measure_unknown(&self) -> Result<(), JobError> {
        let mut unknown =
            select(&self.shared.metadata.image(), |_, object| object.contents == Contents::Unknown);
        unknown.truncate(OBJECTS_PER_ENTRY);
        let results: Vec<_> =
            stream::iter(unknown).map(|id| self.measure(id)).buffered(REQUESTS_IN_FLIGHT).collect().await;
        let measured: Vec<_> = results.iter().flatten().copied().collect();
        if !measured.is_empty() {
            self.propose(Vec::new(), measured).await?;
        }
        Ok(results.into_iter().try_for_each(|result| result.map(drop))?)
    }

    async fn measure(&self, id: ObjectId) -> Result<(ObjectId, Totals), SegmentError> {
        let footer = self.shared.segments.index(id).await?;
        let bytes = footer.values().flat_map(|pages| pages.iter()).map(|page| u64::from(page.length)).sum();
        Ok((id, Totals { ranges: footer.len() as u32, bytes }))
    }

    async fn propose(
        &self,
        with_dead_bytes: Vec<ObjectId>,
        measured: Vec<(ObjectId, Totals)>,
    ) -> Result<(), JobError> {
        let entry = ObjectsInspected { time_ms: self.shared.env.now_ms(), with_dead_bytes, measured };
        self.shared.metadata.propose(Entry::ObjectsInspected(entry)).await?;
        Ok(())
    }
}

fn select(image: &Image, is_selected: impl Fn(&ObjectId, &ObjectImage) -> bool) -> Vec<ObjectId> {
    let selected =
        image.objects.iter().filter(|(id, object)| object.live_ranges > 0 && is_selected(id, object));
    selected.map(|(id, _)| *id).collect()
}
