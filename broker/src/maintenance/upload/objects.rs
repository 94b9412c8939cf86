//! Divides the batches of an upload among segment objects.
//!
//! A request has a timeout, so an object must not grow with the backlog. An object with a dead range is
//! eventually rewritten as a whole, so a large range shares its object only with ranges that die with it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use towpath_wire::batch::Batch;

use crate::maintenance::expiry::Expiry;
use crate::metadata::config::{BrokerDefaults, TopicSettings};
use crate::metadata::{Entry, Image, ObjectId, PartitionId, SegmentCommitted, WalTrim};
use crate::partition::{PARALLEL_REQUESTS_MAX, PartitionContext};
use crate::storage::{SegmentBuilder, StorageConfig};

/// On a slow network, parallel puts can all time out although a single put would succeed. After this time
/// without progress, an upload continues with one put at a time.
const SERIAL_AFTER: Duration = Duration::from_secs(120);

/// Consecutive batches of one partition.
pub(crate) struct Run {
    pub partition: PartitionId,
    pub batches: Vec<Batch>,
}

/// Runs of the same lifetime may share an object.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Lifetime {
    UntilMerged,
    Until(Expiry),
}

impl Run {
    fn size_bytes(&self) -> usize {
        self.batches.iter().map(Batch::size_bytes).sum()
    }

    fn lifetime(&self, image: &Image, config: &StorageConfig) -> Lifetime {
        match image.topic_by_id(self.partition.0) {
            Some(topic) if self.size_bytes() >= config.merge_run_bytes / 2 => {
                let defaults = BrokerDefaults::of(&image.broker_configs, config.node_id);
                let max_timestamp_ms = self.batches.iter().map(Batch::max_timestamp_ms).fold(-1, i64::max);
                Lifetime::Until(Expiry::of(&TopicSettings::of(&topic.configs, defaults), max_timestamp_ms))
            }
            _ => Lifetime::UntilMerged,
        }
    }
}

/// The durable objects of one upload. There is at least one, because its commit carries the WAL's boundary.
pub(crate) struct UploadedObjects(Vec<SegmentCommitted>);

impl UploadedObjects {
    /// The object that identifies the upload.
    pub fn first(&self) -> ObjectId {
        self.0[0].object
    }

    /// The entries must be proposed together. The first one has `trim`, so that a fenced broker is rejected
    /// for its epoch, and not for a range that its successor has uploaded.
    pub fn into_entries(mut self, trim: WalTrim) -> Vec<Entry> {
        self.0[0].wal = Some(trim);
        self.0.into_iter().map(Entry::SegmentCommitted).collect()
    }
}

impl PartitionContext {
    /// Puts the runs, and retries until all are durable. `runs` is ordered by partition, and has each
    /// partition at most once.
    pub async fn put_runs(&self, runs: Vec<Run>) -> UploadedObjects {
        let born = self.metadata.image().version;
        let (mut commits, mut segments) = (Vec::new(), Vec::new());
        for runs in plan(runs, &self.metadata.image(), &self.config) {
            let object = ObjectId(self.env.uuid());
            let mut segment = SegmentBuilder::new(object);
            for Run { partition, batches } in runs {
                segment.add(partition, batches, self.env.now_ms());
            }
            let mut segment = segment.finish();
            let ranges = std::mem::take(&mut segment.ranges);
            commits.push(SegmentCommitted {
                object,
                born,
                size_bytes: segment.size_bytes,
                ranges,
                wal: None,
            });
            segments.push(segment);
        }
        let mut durable_count = 0;
        if segments.len() > 1 {
            let puts: Vec<_> =
                segments.iter().map(|segment| self.segments.put_segment(segment.clone())).collect();
            let mut in_order = futures::stream::iter(puts).buffered(PARALLEL_REQUESTS_MAX);
            while let Ok(Some(())) = tokio::time::timeout(SERIAL_AFTER, in_order.next()).await {
                durable_count += 1;
            }
        }
        for segment in segments.into_iter().skip(durable_count) {
            self.segments.put_segment(segment).await;
        }
        UploadedObjects(commits)
    }
}

/// The runs of each object. The pieces of a partition stay in the order of their offsets.
fn plan(runs: Vec<Run>, image: &Image, config: &StorageConfig) -> Vec<Vec<Run>> {
    let mut groups = BTreeMap::<Lifetime, Vec<Run>>::new();
    for run in runs.into_iter().filter(|run| !run.batches.is_empty()) {
        let group = groups.entry(run.lifetime(image, config)).or_default();
        for batches in divide(run.batches, Batch::size_bytes, config.segment_bytes) {
            group.push(Run { partition: run.partition, batches });
        }
    }
    if groups.is_empty() {
        return vec![Vec::new()];
    }
    // An object can have only one range of a partition. The rule that has separated two pieces separates
    // them again here, where it is applied to at least as many bytes.
    groups.into_values().flat_map(|group| divide(group, Run::size_bytes, config.segment_bytes)).collect()
}

/// Divides `items` into parts of up to `part_bytes`, or of one larger item. The last part may be a quarter
/// larger, because an ordinary upload begins only once `segment_bytes` is exceeded.
fn divide<T>(items: Vec<T>, size_bytes: impl Fn(&T) -> usize, part_bytes: usize) -> Vec<Vec<T>> {
    let last_bytes_max = part_bytes.saturating_add(part_bytes / 4);
    let mut remaining: usize = items.iter().map(&size_bytes).sum();
    let mut parts: Vec<Vec<T>> = Vec::new();
    let mut filled = 0;
    for item in items {
        let bytes = size_bytes(&item);
        match parts.last_mut() {
            Some(part) if filled + bytes <= part_bytes || filled + remaining <= last_bytes_max => {
                part.push(item);
                filled += bytes;
            }
            _ => {
                parts.push(vec![item]);
                filled = bytes;
            }
        }
        remaining -= bytes;
    }
    parts
}
