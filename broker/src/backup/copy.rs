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
use crate::metadata::{IndexObject, PartitionId};
use crate::storage::is_intact;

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

pub(super) struct Item {
    pub from_key: String,
    pub to_key: String,
    pub size_bytes: u64,
    pub kind: Kind,
}

pub(super) enum Kind {
    /// `live` is `None` if the segment has no dead ranges. Damage in a dead range does not matter.
    Segment {
        live: Option<HashSet<PartitionId>>,
    },
    Index(IndexObject),
    /// An object without a checksum of its own. Its copy gets a digest.
    File,
}

impl Item {
    fn is_intact(&self, content: &Bytes) -> bool {
        match &self.kind {
            Kind::File => without_digest(content).is_some(),
            _ if content.len() as u64 != self.size_bytes => false,
            Kind::Segment { live } => {
                is_intact(content, |id| live.as_ref().is_none_or(|live| live.contains(id)))
            }
            Kind::Index(index) => index.is_in(content),
        }
    }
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
    /// Returns the keys of the objects that are missing or corrupt in `from`. The others are copied anyway.
    pub async fn copy_all(self: &Arc<Self>, items: Vec<Item>) -> Result<Vec<String>, Problem> {
        let bytes = |items: &[Item]| items.iter().map(|item| item.size_bytes).sum::<u64>();
        let (known, new): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| {
            self.verified.contains(&item.to_key) && self.existing.get(&item.to_key) == Some(&item.size_bytes)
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
                copier.copy(item).await
            }))
        });
        let mut running = FuturesUnordered::new();
        let mut damaged = Vec::new();
        loop {
            let room = self.window.load(Ordering::Relaxed).saturating_sub(running.len());
            running.extend(waiting.by_ref().take(room));
            let Some(result) = running.next().await else { return Ok(damaged) };
            damaged.extend(result.map_err(|error| Problem::without_fix(format!("bug: {error}")))??);
        }
    }

    /// Returns the key if the object is missing or corrupt.
    async fn copy(&self, item: Item) -> Result<Option<String>, Problem> {
        // An interrupted command may have written the object without reading it back.
        if self.existing.contains_key(&item.to_key)
            && self.to.get(&item.to_key).await?.is_some_and(|content| item.is_intact(&content))
        {
            self.progress.send_modify(|progress| progress.reused_bytes += item.size_bytes);
            return Ok(None);
        }
        let content = match self.from.get(&item.from_key).await? {
            Some(content) if matches!(item.kind, Kind::File) => with_digest(&content),
            Some(content) if item.is_intact(&content) => content,
            _ => {
                self.progress.send_modify(|progress| progress.total_bytes -= item.size_bytes);
                return Ok(Some(item.from_key));
            }
        };
        self.to.put_verified(&item.to_key, content).await?;
        self.progress.send_modify(|progress| progress.copied_bytes += item.size_bytes);
        Ok(None)
    }
}
