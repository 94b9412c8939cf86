//! Finds the records that the target has deleted earlier than the source's retention allows. The diff has
//! compared them before their deletion, so only this check keeps `complete` from giving up their last copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::text::named;
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs, first_batch};
use towpath_wire::client::{ClientError, TopicPartition};

use crate::link::Link;
use crate::moves::Retained;

/// A record that expires within this time counts as expired, because the clusters' clocks differ.
const CLOCK_SKEW_MS: i64 = 60_000;

/// Adds a note about the topics that cannot be checked.
///
/// # Errors
/// Only the source still has records that have not expired, or a cluster does not respond.
pub(super) async fn check_target_retains(link: &Link, notes: &mut Vec<String>) -> Result<(), LinkerError> {
    let starts = later_starts(link).await?;
    if starts.is_empty() {
        return Ok(());
    }
    let topics: BTreeSet<String> = starts.keys().map(|id| id.topic.clone()).collect();
    let unsized_topics = tiered_or_compacted(link, &topics).await?;
    let failed = |error| LinkerError::cluster(Side::Source, "read retention")(error);
    let retained = Retained::ask(&link.source.client, &link.target.client, topics).await.map_err(failed)?;
    let mut by_retention: BTreeMap<Option<i64>, Vec<TopicPartition>> = BTreeMap::new();
    let mut unchecked = BTreeSet::new();
    for id in starts.keys() {
        let retention = retained.retention.get(&id.topic).cloned().transpose().map_err(failed)?;
        let retention = retention.unwrap_or_default();
        if let Some(bytes) = retention.bytes {
            let sizes = retained.mirrored_bytes.as_ref().map_err(Clone::clone);
            let sizes = sizes.map_err(LinkerError::cluster(Side::Target, "read the sizes of partitions"))?;
            // Retention by size deletes whole segments, and never leaves less than its limit.
            if sizes.get(id).is_some_and(|size| *size >= bytes) {
                continue;
            }
            if unsized_topics.contains(&id.topic) {
                unchecked.insert(id.topic.as_str());
                continue;
            }
        }
        by_retention.entry(retention.ms).or_default().push(id.clone());
    }
    if !unchecked.is_empty() {
        notes.push(format!(
            "{} has deleted offsets of {} that {} still has; whether retention.bytes allowed that was not checked, because the size \
             of a tiered or compacted topic does not show it",
            link.target.name, named(&Vec::from_iter(unchecked)), link.source.name
        ));
    }
    let mut lost = Vec::new();
    let mut partitions: usize = 0;
    for (retention_ms, ids) in by_retention {
        let unexpired_ms = retention_ms.map(|ms| (link.env.now_ms() + CLOCK_SKEW_MS - ms).max(0));
        let spec = unexpired_ms.map_or(OffsetSpec::Earliest, OffsetSpec::At);
        for (id, first) in offsets(&link.source.client, Side::Source, &ids, spec).await? {
            let Some(&start) = starts.get(&id).filter(|start| (0..**start).contains(&first)) else {
                continue;
            };
            let first = first.max(link_start(link, &id));
            if has_record(link, &id, first..start, unexpired_ms).await.map_err(failed)? {
                for offsets in without_direct_writes(link, &id, first..start) {
                    lost.push(format!("{id} (source offsets {} to {})", offsets.start, offsets.end - 1));
                }
                partitions += 1;
            }
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    Err(LinkerError::overridable(
        Risk::Diff,
        format!(
            "{} has deleted records of {} that {} still retains: {}",
            link.target.name,
            format_count(partitions, "partition"),
            link.source.name,
            named(&Vec::from_iter(lost.iter().map(String::as_str)))
        ),
        "if the deletion was intended, copy any direct writes with `towpath strays copy`, and repeat the deletion \
         on the source with kafka-delete-records.sh; otherwise roll back, cancel the \
         link, delete only these topics on the target, unless `cancel` warns that it has the only copy of their records, \
         and link again; or pass --accept diff to leave these records on the source",
    ))
}

/// Splits these source offsets at the direct writes whose copies the target still has, or has yet to receive.
fn without_direct_writes(link: &Link, id: &TopicPartition, offsets: Range<i64>) -> Vec<Range<i64>> {
    let mut ranges = Vec::new();
    let mut next = offsets.start;
    if let Some(placed) = link.mirror.partition(id)
        && let Some(mapping) = placed.replicator.mapping()
    {
        let target_start = placed.replicator.positions().target_log_start;
        let mapping = mapping.lock();
        let first_kept = mapping.position(Side::Target, target_start).max(next);
        for gap in mapping.unmapped(Side::Source, first_kept..offsets.end) {
            if mapping.is_direct_write_or_copy(Side::Source, gap.start) {
                if next < gap.start {
                    ranges.push(next..gap.start);
                }
                next = gap.end;
            }
        }
    }
    ranges.push(next..offsets.end);
    ranges
}

/// Whether the first or the last of these source offsets has a record of `unexpired_ms` or later. A search by
/// time also finds transaction markers, which have the broker's time and which a Kafka target does not get.
async fn has_record(
    link: &Link,
    id: &TopicPartition,
    offsets: Range<i64>,
    unexpired_ms: Option<i64>,
) -> Result<bool, ClientError> {
    let Some(unexpired_ms) = unexpired_ms else { return Ok(true) };
    for offset in [offsets.start, offsets.end - 1] {
        if let Some((_, batch)) = first_batch(&link.source.client, id, offset, offsets.end).await?
            && !batch.is_control()
            && batch.max_timestamp_ms() >= unexpired_ms
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The target's topics whose size does not show whether retention by size has deleted records. Kafka reports
/// only local bytes, and compaction shrinks a log afterwards.
async fn tiered_or_compacted(
    link: &Link,
    topics: &BTreeSet<String>,
) -> Result<BTreeSet<String>, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, "describe topic configs");
    let mut found = BTreeSet::new();
    for (topic, configs) in
        describe_topic_configs(&link.target.client, &Vec::from_iter(topics)).await.map_err(failed())?
    {
        let configs = configs.map_err(failed())?;
        let value =
            |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or_default();
        if value("remote.storage.enable") == "true" || value("cleanup.policy").contains("compact") {
            found.insert(topic);
        }
    }
    Ok(found)
}

/// The target has never had the source offsets before this one.
fn link_start(link: &Link, id: &TopicPartition) -> i64 {
    link.mirror.partition(id).map_or(0, |placed| placed.replicator.start)
}

/// The target's log start offsets, as offsets of the source, where the source's log starts earlier.
async fn later_starts(link: &Link) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
    let mut partitions = link.mirror.partitions();
    // Kafka Streams deletes the records that it has processed.
    partitions.retain(|placed| !link.mirror.is_repartition_topic(&placed.replicator.id.topic));
    let ids: Vec<TopicPartition> = partitions.iter().map(|placed| placed.replicator.id.clone()).collect();
    let mut starts = offsets(&link.target.client, Side::Target, &ids, OffsetSpec::Earliest).await?;
    let on_source = offsets(&link.source.client, Side::Source, &ids, OffsetSpec::Earliest).await?;
    for (id, start) in &mut starts {
        *start = link.translator.source_start(id, *start);
    }
    starts.retain(|id, start| {
        on_source.get(id).is_some_and(|earlier| link_start(link, id).max(*earlier) < *start)
    });
    Ok(starts)
}
