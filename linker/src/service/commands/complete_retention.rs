//! Finds the records that the target has deleted earlier than the source's retention allows. The diff has compared them before their
//! deletion, so only this check keeps `complete` from giving up their last copy.

use std::collections::{BTreeMap, BTreeSet};

use towpath_plans::Side;
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use crate::cluster::offsets;
use crate::error::LinkerError;
use crate::link::Link;
use crate::moves::Retained;
use crate::text::named;

/// A record that expires within this time counts as expired, because the clusters' clocks differ.
const CLOCK_SKEW_MS: i64 = 60_000;

/// # Errors
/// Only the source still has records that have not expired, or a cluster does not respond.
pub(super) async fn check_target_retains(link: &Link) -> Result<(), LinkerError> {
    let starts = later_starts(link).await?;
    if starts.is_empty() {
        return Ok(());
    }
    let topics: BTreeSet<String> = starts.keys().map(|id| id.topic.clone()).collect();
    let failed = |error| LinkerError::cluster(Side::Source, "read retention")(error);
    let retained = Retained::ask(&link.source.client, &link.target.client, topics).await.map_err(failed)?;
    let mut by_retention: BTreeMap<Option<i64>, Vec<TopicPartition>> = BTreeMap::new();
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
        }
        by_retention.entry(retention.ms).or_default().push(id.clone());
    }
    let mut lost = Vec::new();
    for (retention_ms, ids) in by_retention {
        let unexpired = match retention_ms {
            Some(ms) => OffsetSpec::At((link.env.now_ms() + CLOCK_SKEW_MS - ms).max(0)),
            None => OffsetSpec::Earliest,
        };
        for (id, first) in offsets(&link.source.client, Side::Source, &ids, unexpired).await? {
            if let Some(&start) = starts.get(&id)
                && (0..start).contains(&first)
            {
                lost.push(format!("{id} (source offsets {first} to {})", start - 1));
            }
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    Err(LinkerError::refused(
        format!(
            "{} has deleted records of {} that {} still retains: {}",
            link.target.name,
            format_count(lost.len(), "partition"),
            link.source.name,
            named(&Vec::from_iter(lost.iter().map(String::as_str)))
        ),
        "if the deletion was intended, repeat it on the source with kafka-delete-records.sh; otherwise roll back, cancel the \
         link, delete the target's topics and link again; or pass --accept diff to leave these records on the source",
    ))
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
    starts.retain(|id, start| on_source.get(id).is_some_and(|earlier| earlier < start));
    Ok(starts)
}
