//! Finds the topics whose offsets will differ on a Kafka target, before anything is created.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kafka_protocol::messages::ApiKey;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_linker_mirror::maps::Maps;
use towpath_linker_mirror::write::padding::{describe_writers, may_write_markers};
use towpath_plans::Plan;
use towpath_plans::gates::is_internal_topic;
use towpath_plans::model::{Offsets, format_count, format_rounded};
use towpath_plans::offsets::{
    AFFECTED, INEXACT_PADDING, PADDING_MAX, exact_padding_right, filling_ms, padding_ms, pads_inexactly,
};
use towpath_plans::start::Omitted;
use towpath_wire::batch::views;
use towpath_wire::client::admin::{OffsetSpec, committed, describe_topic_configs, read_batches};
use towpath_wire::client::{Client, ClientError, ClusterMetadata, TopicPartition};

use super::producer_expiry::producer_expiry_ms;
use crate::link::configs::settings::{Configs, value};

/// The fetches that estimate the gaps of one topic.
const SAMPLES: i64 = 8;

/// The offsets that a cluster has of each partition.
pub(in crate::link) type Logs = BTreeMap<TopicPartition, Range<i64>>;

pub(in crate::link) async fn logs(
    client: &Client,
    side: Side,
    ids: &[TopicPartition],
) -> Result<Logs, LinkerError> {
    if ids.is_empty() {
        return Ok(Logs::new());
    }
    let end = if side == Side::Source { OffsetSpec::ReadCommittedLatest } else { OffsetSpec::Latest };
    let starts = offsets(client, side, ids, OffsetSpec::Earliest).await?;
    let ends = offsets(client, side, ids, end).await?;
    Ok(starts.into_iter().filter_map(|(id, start)| ends.get(&id).map(|end| (id, start..*end))).collect())
}

/// A topic's `cleanup.policy`.
#[derive(Clone, Copy)]
pub(super) struct Cleanup {
    pub compacts: bool,
    /// Kafka rejects DeleteRecords otherwise, so the offsets before the log start must be padded instead of
    /// filled.
    pub deletes: bool,
    marker_retention_ms: Option<u64>,
}

impl Cleanup {
    pub fn of(configs: &Configs) -> Cleanup {
        let policy = value(configs, "cleanup.policy").unwrap_or("delete");
        let compacts = policy.contains("compact");
        let marker_retention_ms = value(configs, "delete.retention.ms").and_then(|ms| ms.parse().ok());
        Cleanup { compacts, marker_retention_ms, deletes: !compacts || policy.contains("delete") }
    }

    /// The `delete.retention.ms` that padding needs, if the topic has less. Compaction would then reduce the
    /// markers to empty control batches, on which some clients fail.
    pub async fn marker_retention_needed(self, target: &Client) -> Option<u64> {
        if !self.compacts {
            return None;
        }
        let needed_ms = Box::pin(producer_expiry_ms(target)).await;
        (self.marker_retention_ms? < needed_ms).then_some(needed_ms)
    }
}

/// The estimated padding of a topic's partition that exceeds [`PADDING_MAX`].
pub(super) async fn excessive_padding(
    source: &Client,
    logs: &Logs,
    cleanup: Cleanup,
) -> Result<Option<u64>, LinkerError> {
    let length = |log: &Range<i64>| if cleanup.deletes { log.end - log.start } else { log.end };
    let mut long = Vec::from_iter(logs.clone());
    long.retain(|(_, log)| length(log) > PADDING_MAX);
    long.sort_by_key(|(_, log)| -length(log));
    if !cleanup.compacts {
        // Unlike compaction, transactions leave similar gaps in all partitions.
        long.truncate(1);
    }
    for (id, log) in long {
        let mut padding = length(&log);
        let bound = |sample: i64| log.start + (log.end - log.start) * sample / SAMPLES;
        for sample in 0..SAMPLES {
            let records = estimate_records(source, &id, bound(sample)..bound(sample + 1)).await;
            padding -= records.map_err(LinkerError::cluster(Side::Source, format!("sample {id}")))?;
        }
        if padding > PADDING_MAX {
            return Ok(Some(padding.unsigned_abs()));
        }
    }
    Ok(None)
}

/// Whether a cluster offers the requests of filling and padding.
pub(crate) fn can_fill(cluster: &Client) -> bool {
    let apis = [ApiKey::InitProducerId, ApiKey::AddPartitionsToTxn, ApiKey::EndTxn, ApiKey::DeleteRecords];
    apis.into_iter().all(|api| (0..=1).any(|version| cluster.supports(api as i16, version)))
}

/// Extrapolates the committed records of one fetch to all of `offsets`.
async fn estimate_records(
    source: &Client,
    id: &TopicPartition,
    offsets: Range<i64>,
) -> Result<i64, ClientError> {
    let Some(read) = read_batches(source, id, offsets.clone(), true).await? else { return Ok(0) };
    let mut covered = read.from..read.from + 1;
    for batch in views(&read.records).map_while(Result::ok) {
        covered = covered.start.min(batch.base_offset())..batch.next_offset();
    }
    let records: i128 =
        committed(read.records, read.aborted).map(|batch| i128::from(batch.record_count())).sum();
    Ok((records * i128::from(offsets.end - offsets.start) / i128::from((covered.end - covered.start).max(1)))
        as i64)
}

/// A plan for a Kafka target that is about to be linked.
pub(crate) struct Forecast<'a> {
    pub plan: &'a Plan,
    pub topics: &'a [String],
    pub source: &'a Client,
    pub on_source: &'a ClusterMetadata,
    pub target: &'a Client,
    pub maps: &'a Maps,
    pub omitted: &'a Omitted,
}

impl Forecast<'_> {
    pub async fn warnings(&self) -> Vec<String> {
        self.observe().await.unwrap_or_else(|error| {
            vec![format!("cannot check whether offsets will differ on the target: {}", error.one_line())]
        })
    }

    async fn observe(&self) -> Result<Vec<String>, LinkerError> {
        let mut topics = self.topics.to_vec();
        topics.retain(|topic| {
            !self.plan.groups.iter().any(|it| it.is_streams() && is_internal_topic(&it.name, topic))
        });
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let ids = partitions(self.on_source, &topics);
        let mut by_topic: BTreeMap<String, Logs> = BTreeMap::new();
        for (id, mut log) in logs(self.source, Side::Source, &ids).await? {
            log.start = log.start.max(self.omitted.start_of(&id.topic, id.partition));
            by_topic.entry(id.topic.clone()).or_default().insert(id, log);
        }
        let failed = || LinkerError::cluster(Side::Source, "describe topic configs");
        let mut configs = describe_topic_configs(self.source, &topics).await.map_err(failed())?;
        let mut writers = describe_writers(self.source, &ids).await.unwrap_or_default();
        writers.retain(|_, producers| producers.iter().flatten().any(|producer| producer.is_transactional));
        let transactional: BTreeSet<String> = writers.into_keys().map(|id| id.topic).collect();
        let is_identical = self.plan.offsets == Offsets::Identical;
        let is_continued = ids.iter().any(|id| self.maps.get(id).is_some());
        let has_deletions = by_topic.values().flatten().any(|(_, log)| log.start > 0);
        let existing = if is_identical || (is_continued && has_deletions) {
            self.existing(&topics).await?
        } else {
            BTreeMap::new()
        };

        let (mut warnings, mut different, mut unfilled) = (Vec::new(), Vec::new(), 0);
        let mut unfilled_partitions = 0;
        let mut padded = Vec::new();
        for (topic, logs) in &by_topic {
            let cleanup =
                Cleanup::of(&configs.remove(topic).transpose().map_err(failed())?.unwrap_or_default());
            let has_gaps = cleanup.compacts || transactional.contains(topic);
            if !is_identical {
                // A deletion does not shift the offsets of records that were mirrored before it.
                let is_mirrored_to = |id: &TopicPartition, offset: i64| {
                    matches!(existing.get(id), Some(Existing::Mirrored))
                        && self.maps.get(id).is_some_and(|mapping| mapping.lock().end().source >= offset)
                };
                if has_gaps || logs.iter().any(|(id, log)| log.start > 0 && !is_mirrored_to(id, log.start)) {
                    different.push(topic.as_str());
                }
                continue;
            }
            let (mut is_occupied, mut missing) = (false, 0);
            for (id, log) in logs {
                match existing.get(id).unwrap_or(&Existing::Empty { end: 0 }) {
                    Existing::Empty { end } if *end <= log.start => missing += log.start.abs_diff(*end),
                    Existing::Empty { .. } | Existing::Shifted => is_occupied = true,
                    Existing::Mirrored => {}
                }
            }
            let padding = if has_gaps { excessive_padding(self.source, logs, cleanup).await? } else { None };
            let cannot = format!("topic {topic} cannot keep its offsets, so {AFFECTED}");
            if let Some(needed_ms) = cleanup.marker_retention_needed(self.target).await {
                warnings.push(format!(
                    "{cannot}: compaction would reduce its padding to empty batches, on which some clients fail; fix: raise its \
                     delete.retention.ms to {needed_ms} before the first link"
                ));
                continue;
            }
            match padding {
                Some(gaps) if cleanup.compacts => {
                    warnings.push(format!(
                        "{cannot}: compaction has removed about {gaps} offsets of one partition; fix: translate their offsets with \
                         `towpath offsets translate`"
                    ));
                    continue;
                }
                _ if has_gaps && pads_inexactly(&self.target.cluster_id()) => warnings.push(format!(
                    "{cannot}: the target needs two offsets to pad one; fix: translate their offsets with `towpath offsets translate`"
                )),
                _ if is_occupied => warnings.push(format!(
                    "{cannot}: the target has already used them; fix: copy the topic again, as in \
                     docs/guides/linking.md#copying-a-topic-again"
                )),
                Some(gaps) => warnings.push(format!(
                    "padding the transactions of topic {topic} takes an estimated {}; fix: remove `offsets: identical` if no application \
                     stores offsets outside Kafka",
                    format_rounded(padding_ms(gaps))
                )),
                None if cleanup.compacts && !transactional.contains(topic) => warnings.push(format!(
                    "the gaps of the compacted topic {topic} are padded with transaction markers, which clients without support for \
                     transactions (such as kafka-python 2.0) return as records; fix: upgrade such consumers first"
                )),
                None => {}
            }
            if has_gaps {
                padded.push(topic.as_str());
            }
            if cleanup.deletes && missing > 0 {
                unfilled += missing;
                unfilled_partitions += logs.values().filter(|log| log.start > 0).count() as u64;
            }
        }
        if !different.is_empty() {
            warnings.push(format!(
                "offsets will differ on the target in {}; groups are translated, but {AFFECTED}; fix: if there is such an \
                 application, set `offsets: identical` in the plan before the first link",
                named(&different)
            ));
        }
        if unfilled > 0 {
            warnings.push(format!(
                "the link first fills {} on the target, which takes an estimated {}, or 5.5 minutes more if groups outside the plans run \
                 there. It waits while such a group consumes these topics. Until then, start no `read_uncommitted` consumer there that uses assign() or a share group: the link \
                 cannot detect it, and it would receive empty records. Searches by timestamp can miss records for some minutes afterwards",
                format_count(unfilled, "offset"),
                format_rounded(filling_ms(unfilled, unfilled_partitions))
            ));
        }
        if !padded.is_empty() {
            warnings.push(format!(
                "searches by timestamp can return earlier offsets on the target in {}, because padding has the time at which \
                 it is written; fix: remove `offsets: identical` if no application stores offsets outside Kafka",
                named(&padded)
            ));
        }
        if unfilled > 0 || !padded.is_empty() {
            warnings.extend(self.inexact_padding(Side::Target, &topics[0]).await?);
        }
        // After the producer cutover, the link pads the source for the transactions on the target.
        let with_transactions = padded.iter().copied().find(|topic| transactional.contains(*topic));
        if let Some(topic) = with_transactions {
            warnings.extend(self.inexact_padding(Side::Source, topic).await?);
        }
        Ok(warnings)
    }

    /// The warning if a cluster rejects WriteTxnMarkers.
    async fn inexact_padding(&self, side: Side, topic: &str) -> Result<Option<String>, LinkerError> {
        let cluster = if side == Side::Source { self.source } else { self.target };
        let is_exact = Box::pin(may_write_markers(cluster, topic)).await;
        if is_exact.map_err(LinkerError::cluster(side, "check the permission to pad"))? {
            return Ok(None);
        }
        let fix = if cluster.supports(ApiKey::WriteTxnMarkers as i16, 1) {
            let right = exact_padding_right(side);
            let grant = right.grant(&cluster.config().bootstrap.join(","), &principal(cluster.config()));
            format!("to {}, run {grant}", right.purpose)
        } else {
            "check `towpath status` before you move an application that stores offsets outside Kafka"
                .to_owned()
        };
        Ok(Some(format!("the {side} rejects WriteTxnMarkers, so {INEXACT_PADDING}; fix: {fix}")))
    }

    async fn existing(&self, topics: &[String]) -> Result<BTreeMap<TopicPartition, Existing>, LinkerError> {
        let on_target = self
            .target
            .metadata(topics)
            .await
            .map_err(LinkerError::cluster(Side::Target, "look up topics"))?;
        let mut existing = BTreeMap::new();
        for (id, log) in logs(self.target, Side::Target, &partitions(&on_target, topics)).await? {
            let mut state = Existing::Empty { end: log.end };
            if self.maps.source_of(&id.topic, on_target.topics[&id.topic].topic_id).is_some()
                && let Some(mapping) = self.maps.get(&id)
            {
                let mapping = mapping.lock();
                if !mapping.is_filling() {
                    // The saved map may lack the first records.
                    let is_shifted = !mapping.keeps_offsets()
                        && (mapping.is_shifted() || mapping.end().source != mapping.end().target);
                    state = if is_shifted { Existing::Shifted } else { Existing::Mirrored };
                }
            }
            existing.insert(id, state);
        }
        Ok(existing)
    }
}

/// A partition that the target already has.
enum Existing {
    Empty {
        end: i64,
    },
    Mirrored,
    /// It was mirrored at other offsets.
    Shifted,
}

pub(in crate::link) fn partitions(cluster: &ClusterMetadata, topics: &[String]) -> Vec<TopicPartition> {
    let mut ids = Vec::new();
    for (name, topic) in topics.iter().filter_map(|name| cluster.topics.get_key_value(name)) {
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        ids.extend(led.map(|partition| TopicPartition::new(name.as_str(), partition.index)));
    }
    ids
}
