//! Decides how the gaps of one topic get their offsets on the target. The check of a plan and the filling share
//! this decision, because a topic can also join a running link through a pattern.

use std::collections::BTreeMap;
use std::ops::Range;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::write::filling::Disposal;
use towpath_plans::offsets::{PADDING_MAX, pads_inexactly};
use towpath_wire::batch::views;
use towpath_wire::client::admin::{committed, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use super::producer_expiry::producer_expiry_ms;
use crate::link::configs::settings::{Configs, value};

/// The fetches that estimate the gaps of one topic.
const SAMPLES: i64 = 8;

/// The offsets that a cluster has of each partition.
pub(in crate::link) type Logs = BTreeMap<TopicPartition, Range<i64>>;

pub(super) enum Method {
    /// Each gap is padded. The estimate of one partition's gaps is present if it exceeds [`PADDING_MAX`].
    Padding {
        many_gaps: Option<u64>,
    },
    /// The target is filled by the sum of the gaps, which is about this many offsets in one partition.
    CompactedHistory {
        gaps: u64,
    },
    Impossible(Obstacle),
}

/// Why a topic cannot keep its offsets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Obstacle {
    pub cause: String,
    /// What would remove the cause.
    pub remedy: Option<String>,
}

/// A topic on the source, before the link has mirrored any of its records.
pub(super) struct SourceTopic<'a> {
    pub logs: &'a Logs,
    pub cleanup: Cleanup,
    pub has_transactions: bool,
    /// Applications may then use the topic on the target, so no fillers can wait there for the log cleaner.
    pub have_producers_moved: bool,
}

impl SourceTopic<'_> {
    pub async fn method(&self, source: &Client, target: &Client) -> Result<Method, LinkerError> {
        let cleanup = self.cleanup;
        if !cleanup.compacts && !self.has_transactions {
            return Ok(Method::Padding { many_gaps: None });
        }
        if pads_inexactly(&target.cluster_id()) {
            let cause = "the target needs two offsets to pad a gap of one".to_owned();
            return Ok(Method::Impossible(Obstacle { cause, remedy: None }));
        }
        if let Some(needed_ms) = cleanup.marker_retention_needed(target).await {
            return Ok(Method::Impossible(Obstacle {
                cause: "compaction would reduce the padding to empty batches, on which some clients fail"
                    .to_owned(),
                remedy: Some(format!("raise its delete.retention.ms to {needed_ms} on the source")),
            }));
        }
        let many_gaps = excessive_padding(source, self.logs, cleanup).await?;
        let Some(gaps) = many_gaps else { return Ok(Method::Padding { many_gaps }) };
        if !cleanup.compacts {
            return Ok(Method::Padding { many_gaps });
        }
        // Retention would advance the target's log start offset past offsets that are still valid on the source.
        let reason = if cleanup.deletes {
            "its records also expire"
        } else if self.have_producers_moved {
            "the family's producers have moved"
        } else {
            return Ok(Method::CompactedHistory { gaps });
        };
        let cause = format!("compaction has left too many gaps to pad, and {reason}");
        Ok(Method::Impossible(Obstacle { cause, remedy: None }))
    }
}

/// A topic's `cleanup.policy`.
#[derive(Clone, Copy)]
pub(super) struct Cleanup {
    pub compacts: bool,
    /// Kafka rejects DeleteRecords otherwise, so the offsets before the log start count as a gap.
    pub deletes: bool,
    marker_retention_ms: Option<u64>,
    /// `min.compaction.lag.ms`, for which the log cleaner leaves fillers alone.
    pub compaction_lag_ms: u64,
}

impl Cleanup {
    pub fn of(configs: &Configs) -> Cleanup {
        let policy = value(configs, "cleanup.policy").unwrap_or("delete");
        let compacts = policy.contains("compact");
        let milliseconds = |key| value(configs, key).and_then(|ms| ms.parse().ok());
        Cleanup {
            compacts,
            deletes: !compacts || policy.contains("delete"),
            marker_retention_ms: milliseconds("delete.retention.ms"),
            compaction_lag_ms: milliseconds("min.compaction.lag.ms").unwrap_or(0),
        }
    }

    pub fn disposal(self) -> Disposal {
        if self.deletes { Disposal::DeleteRecords } else { Disposal::LogCleaner }
    }

    /// The `delete.retention.ms` that padding needs, if the topic has less. Compaction would then reduce the
    /// markers to empty control batches, on which some clients fail.
    async fn marker_retention_needed(self, target: &Client) -> Option<u64> {
        if !self.compacts {
            return None;
        }
        let needed_ms = Box::pin(producer_expiry_ms(target)).await;
        (self.marker_retention_ms? < needed_ms).then_some(needed_ms)
    }
}

/// The estimated padding of a topic's partition that exceeds [`PADDING_MAX`].
async fn excessive_padding(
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
