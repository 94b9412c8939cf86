//! Reports the records before the plan's `start` that the source still has, and until when it keeps them.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::try_join_all;
use towpath_linker_base::error::LinkerError;
use towpath_linker_mirror::MirroredPartition;
use towpath_plans::Side;
use towpath_plans::evidence::format_utc;
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::first_batch;

use crate::link::Link;
use crate::moves::Retained;

const PARTITIONS_AT_ONCE: usize = 32;
/// A century. Some topics have the largest possible `retention.ms` instead of -1, which gives no date.
const UNLIMITED_MS: i64 = 100 * 365 * 86_400_000;

/// The omitted offsets that the source still has, by topic.
pub(super) fn only_on_source(link: &Link) -> BTreeMap<String, Vec<(TopicPartition, Range<i64>)>> {
    let mut by_topic: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for MirroredPartition { replicator, .. } in link.mirror.partitions() {
        if let Some(offsets) = replicator.omitted_from(0) {
            by_topic.entry(replicator.id.topic.clone()).or_default().push((replicator.id.clone(), offsets));
        }
    }
    by_topic
}

/// One sentence for each topic.
///
/// # Errors
/// The source does not respond.
pub(super) async fn omitted_notes(link: &Link) -> Result<Vec<String>, LinkerError> {
    let mut notes = Vec::new();
    let by_topic = only_on_source(link);
    if by_topic.is_empty() {
        return Ok(notes);
    }
    let source = &link.source.client;
    let failed = || LinkerError::cluster(Side::Source, "read the retention of the omitted records");
    let topics = by_topic.keys().cloned().collect();
    let mut retained = Retained::ask(source, &link.target.client, topics).await.map_err(failed())?;
    for (topic, ranges) in by_topic {
        let retention = retained.retention.remove(&topic).transpose().map_err(failed())?.unwrap_or_default();
        let mut newest_ms = -1;
        for some in ranges.chunks(PARTITIONS_AT_ONCE) {
            let mut reads = Vec::new();
            for (id, offsets) in some {
                reads.push(first_batch(source, id, offsets.end - 1, offsets.end));
            }
            let batches = try_join_all(reads).await.map_err(failed())?;
            newest_ms =
                batches.iter().flatten().map(|(_, batch)| batch.max_timestamp_ms()).fold(newest_ms, i64::max);
        }
        let until = match retention.ms {
            None => "they have no time limit".to_owned(),
            Some(_) if newest_ms < 0 => "their time of expiry is unknown".to_owned(),
            Some(ms) if ms > UNLIMITED_MS => "they have no time limit".to_owned(),
            Some(ms) => {
                format!("the last of them expires at about {}", format_utc(newest_ms.saturating_add(ms)))
            }
        };
        let by_size =
            if retention.bytes.is_some() { ", but retention.bytes can delete them at any time" } else { "" };
        let offsets: i64 = ranges.iter().map(|(_, offsets)| offsets.end - offsets.start).sum();
        notes.push(format!(
            "only {} has the {} of {topic} before the plan's start; {until}{by_size}",
            link.source.name,
            format_count(offsets, "offset")
        ));
    }
    Ok(notes)
}
