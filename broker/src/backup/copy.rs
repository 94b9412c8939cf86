//! Copies objects between two stores in parallel, within a limit of memory, and skips what is already there.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::Serialize;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;
use towpath_env::Problem;

use super::Location;
use super::catalog::{with_digest, without_digest};
use super::location::WriteError;
use crate::metadata::{IndexObject, IndexPage, PartitionId};
use crate::storage::{footer_of, is_intact};

pub(super) const OBJECTS_IN_FLIGHT: usize = 32;
/// Reading the objects back doubles this memory.
const BYTES_IN_FLIGHT: u32 = 256 << 20;

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Progress {
    /// The size of the objects that are known to be needed.
    pub total_bytes: u64,
    /// Written and read back.
    pub copied_bytes: u64,
    /// Found at the destination.
    pub reused_bytes: u64,
}

#[derive(Clone)]
pub(super) struct Item {
    pub from_key: String,
    pub to_key: String,
    pub size_bytes: u64,
    pub kind: Kind,
}

#[derive(Clone)]
pub(super) enum Kind {
    /// `live` is `None` if the segment has no dead ranges. Damage in a dead range does not matter.
    Segment {
        live: Option<HashSet<PartitionId>>,
    },
    Index(IndexObject),
    /// An object that may be a segment of these unreadable pages. It is copied only if its footer allows that.
    Candidate(Arc<[IndexPage]>),
    /// An object without a checksum of its own. Its copy gets a digest.
    File,
}

impl Item {
    pub fn is_intact(&self, content: &Bytes) -> bool {
        match &self.kind {
            Kind::File => without_digest(content).is_some(),
            _ if content.len() as u64 != self.size_bytes => false,
            Kind::Segment { live } => {
                is_intact(content, |id| live.as_ref().is_none_or(|live| live.contains(id)))
            }
            Kind::Index(index) => index.is_in(content),
            Kind::Candidate(_) => is_intact(content, |_| true),
        }
    }

    /// `content` is the original's, or `None` if that is missing.
    fn is_needed(&self, content: Option<&Bytes>) -> bool {
        let Kind::Candidate(lost) = &self.kind else { return true };
        let Some(footer) = content.and_then(|content| footer_of(content)) else { return false };
        lost.iter().any(|page| {
            let mut stored = footer.get(&page.partition).into_iter().flat_map(|pages| pages.iter());
            stored.any(|stored| (page.base_offset..=page.last_offset).contains(&stored.last_offset))
        })
    }
}

/// The keys at the origin of the objects that have no intact copy.
#[derive(Default)]
pub(super) struct Uncopied {
    /// Missing or corrupt.
    pub damaged: Vec<String>,
    /// The candidates that belong to no unreadable page.
    pub unneeded: Vec<String>,
}

enum Outcome {
    Intact,
    Damaged,
    Unneeded,
}

pub(super) struct Copier {
    pub from: Location,
    pub to: Location,
    /// The sizes of the objects that the destination had at the start, by key.
    pub existing: HashMap<String, u64>,
    /// The keys that a finished backup has verified.
    pub verified: HashSet<String>,
    /// The number of objects to copy at once.
    pub window: AtomicUsize,
    pub progress: watch::Sender<Progress>,
}

impl Copier {
    /// A damaged object does not keep the others from being copied.
    pub async fn copy_all(self: &Arc<Self>, items: Vec<Item>) -> Result<Uncopied, WriteError> {
        let bytes = |items: &[Item]| items.iter().map(|item| item.size_bytes).sum::<u64>();
        let (known, new): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| {
            // The segments are found through the copies of the index objects, so those are always verified.
            !matches!(item.kind, Kind::Index(_))
                && self.verified.contains(&item.to_key)
                && self.existing.get(&item.to_key) == Some(&item.size_bytes)
        });
        self.progress.send_modify(|progress| {
            progress.total_bytes += bytes(&known) + bytes(&new);
            progress.reused_bytes += bytes(&known);
        });
        let memory = Arc::new(Semaphore::new(BYTES_IN_FLIGHT as usize));
        // Each object has its own task, because checksums and request signatures need more than one core.
        let mut waiting = new.into_iter().map(|item| {
            let (copier, memory) = (Arc::clone(self), Arc::clone(&memory));
            AbortOnDropHandle::new(tokio::spawn(async move {
                let _memory = memory.acquire_many(item.size_bytes.min(BYTES_IN_FLIGHT.into()) as u32).await;
                copier.copy(&item).await.map(|outcome| (item.from_key, outcome))
            }))
        });
        let mut running = FuturesUnordered::new();
        let mut uncopied = Uncopied::default();
        loop {
            let room = self.window.load(Ordering::Relaxed).saturating_sub(running.len());
            running.extend(waiting.by_ref().take(room));
            let Some(result) = running.next().await else { return Ok(uncopied) };
            match result.map_err(|error| Problem::without_fix(format!("bug: {error}")))?? {
                (_, Outcome::Intact) => {}
                (key, Outcome::Damaged) => uncopied.damaged.push(key),
                (key, Outcome::Unneeded) => uncopied.unneeded.push(key),
            }
        }
    }

    async fn copy(&self, item: &Item) -> Result<Outcome, WriteError> {
        let has_copy = self.existing.contains_key(&item.to_key);
        // An interrupted command may have written the object without reading it back.
        if has_copy
            && let Some(copy) = self.to.get(&item.to_key).await?
            && item.is_intact(&copy)
            && item.is_needed(Some(&copy))
        {
            self.progress.send_modify(|progress| progress.reused_bytes += item.size_bytes);
            return Ok(Outcome::Intact);
        }
        let mut content = self.from.get(&item.from_key).await?;
        if matches!(item.kind, Kind::File) {
            content = content.map(|content| with_digest(&content));
        }
        let is_needed = item.is_needed(content.as_ref());
        if is_needed && let Some(content) = content.take_if(|content| item.is_intact(content)) {
            self.to.put_verified(&item.to_key, content).await?;
            self.progress.send_modify(|progress| progress.copied_bytes += item.size_bytes);
            return Ok(Outcome::Intact);
        }
        // Most batches of a corrupt segment are usually intact.
        if is_needed
            && !has_copy
            && let Some(content) = content
        {
            self.to.put_verified(&item.to_key, content).await?;
            self.progress.send_modify(|progress| progress.copied_bytes += item.size_bytes);
        } else {
            self.progress.send_modify(|progress| progress.total_bytes -= item.size_bytes);
        }
        Ok(if is_needed { Outcome::Damaged } else { Outcome::Unneeded })
    }
}
