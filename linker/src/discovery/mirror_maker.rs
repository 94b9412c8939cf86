//! Reads the offsets of MirrorMaker 2, which name the topics that it writes. `IdentityReplicationPolicy` leaves no other trace.

use std::collections::BTreeSet;

use towpath_plans::Side;
use towpath_plans::discovery::OffsetKeys;
use towpath_wire::client::admin::{OffsetSpec, read_batches};
use towpath_wire::client::{Client, TopicMetadata, TopicPartition};

use super::Scan;
use super::connect::key_of;
use super::records::records_of;
use super::topics::Topics;
use crate::cluster::offsets;
use crate::error::LinkerError;

/// A plan's check reads this many offsets at each end of a partition. Active topics have their offsets at the tail, and compaction
/// collects those of idle topics at the head.
const SAMPLED_OFFSETS: i64 = 1_000;

impl Scan<'_> {
    /// `sampled` are the topics in which the scan has seen an offset of MirrorMaker 2.
    pub(super) async fn mirror_maker_keys(&mut self, topics: &Topics, sampled: &[String]) -> OffsetKeys {
        let mut keys = OffsetKeys::new();
        for name in sampled {
            if let Some(latest) = self.latest_values(topics, name, "[").await {
                keys.insert(name.clone(), latest.into_keys().collect());
            }
        }
        keys
    }
}

/// The keys at both ends of an offsets topic on the source.
///
/// # Errors
/// The topic has records, and cannot be read.
pub async fn sample_offset_keys(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
) -> Result<BTreeSet<String>, LinkerError> {
    let ids: Vec<_> = topic.partitions.iter().map(|it| TopicPartition::new(name, it.index)).collect();
    let starts = offsets(source, Side::Source, &ids, OffsetSpec::Earliest).await?;
    let ends = offsets(source, Side::Source, &ids, OffsetSpec::ReadCommittedLatest).await?;
    let mut keys = BTreeSet::new();
    for ((id, start), end) in starts.into_iter().zip(ends.into_values()) {
        let tail = start.max(end - SAMPLED_OFFSETS);
        for range in [start..tail.min(start + SAMPLED_OFFSETS), tail..end] {
            if range.is_empty() {
                continue;
            }
            let read = read_batches(source, &id, range, true).await;
            let Some(read) = read.map_err(LinkerError::cluster(Side::Source, format!("read {name}")))? else {
                continue;
            };
            let records = records_of(read.into_committed());
            keys.extend(records.filter_map(|record| key_of(&record).map(str::to_owned)));
        }
    }
    Ok(keys)
}
