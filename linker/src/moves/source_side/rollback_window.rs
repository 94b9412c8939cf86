//! The rollback window: how long the source still retains the records that a group has not consumed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::partition::batch_times::Written;
use towpath_linker_mirror::partition::replicator::{Positions, Replicator};
use towpath_wire::client::admin::first_batch;
use towpath_wire::client::{ClientError, TopicPartition};

use super::SourceSide;
use crate::moves::batching::retention::Retention;

/// The number of partitions that are queried concurrently.
const CONCURRENT_QUERIES: usize = 16;
/// `retention.bytes` is ignored if it is at least this many times the log's size, because the log would need
/// many times its age to reach it.
const FAR_BELOW_LIMIT: i64 = 10;

/// How long a rollback remains possible.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RollbackWindow {
    /// The end of the window, in milliseconds since the epoch. `None` if retention does not limit it.
    pub until_ms: Option<i64>,
    /// The partition that limits the window.
    pub limited_by: Option<String>,
}

/// The unconsumed part of a partition with limited retention.
struct Unread {
    id: TopicPartition,
    offset: i64,
    retention: Retention,
    /// The partition's size on the target, in bytes.
    size: i64,
    replicator: Option<Arc<Replicator>>,
    log: Positions,
}

impl SourceSide {
    /// Computes the window from the source's retention. The first unconsumed record is retained until
    /// `retention.ms` after its timestamp, or until `retention.bytes` have been written after it. Records
    /// that are already deleted do not limit the window. The retention configs may be up to `age_max` old.
    ///
    /// # Errors
    /// A request to either cluster fails, or a fetch does not return an expected record.
    pub async fn rollback_window(
        &self,
        unread: &BTreeMap<TopicPartition, i64>,
        age_max: Duration,
    ) -> Result<RollbackWindow, LinkerError> {
        let failed = |error| LinkerError::cluster(Side::Source, "read retention")(error);
        let topics: BTreeSet<&str> = unread.keys().map(|id| id.topic.as_str()).collect();
        let retained = self.family.retained(&topics, age_max).await.map_err(failed)?;
        let mut limited = Vec::new();
        for (id, offset) in unread {
            let retention = match retained.retention.get(&id.topic) {
                Some(retention) => retention.clone().map_err(failed)?,
                None => continue,
            };
            if retention == Retention::default() {
                continue;
            }
            let size = match (&retained.mirrored_bytes, retention.bytes) {
                (Ok(sizes), Some(_)) => sizes.get(id).copied().unwrap_or(0),
                (Err(error), Some(_)) => {
                    return Err(LinkerError::cluster(Side::Target, "read the sizes of partitions")(
                        error.clone(),
                    ));
                }
                (_, None) => 0,
            };
            let replicator = self.topics.placed(id).map(|placed| placed.replicator);
            let log = replicator.as_ref().map(|replicator| replicator.positions()).unwrap_or_default();
            limited.push(Unread { id: id.clone(), offset: *offset, retention, size, replicator, log });
        }
        let queries: Vec<_> = limited.iter().map(|unread| self.kept_until_ms(unread)).collect();
        let mut queries = stream::iter(queries).buffer_unordered(CONCURRENT_QUERIES);
        let mut first: Option<(i64, String)> = None;
        while let Some(kept) = queries.next().await {
            let Some(kept) = kept.map_err(failed)? else { continue };
            first = Some(first.map_or(kept.clone(), |first| first.min(kept)));
        }
        let (until_ms, limited_by) = first.unzip();
        Ok(RollbackWindow { until_ms, limited_by })
    }

    /// Until when the source retains a partition's first unconsumed record, with the partition's name. `None`
    /// if no limit is known.
    async fn kept_until_ms(&self, unread: &Unread) -> Result<Option<(i64, String)>, ClientError> {
        let Unread { id, offset, retention, size, log, .. } = unread;
        let now_ms = self.link.env.now_ms();
        let by_time = match retention.ms {
            Some(ms) => {
                let first_ms = self.appended_ms(unread, *offset).await?;
                Some(first_ms.unwrap_or(now_ms).min(now_ms).saturating_add(ms))
            }
            None => None,
        };
        let by_size = match retention.bytes {
            Some(bytes) if *size > bytes / FAR_BELOW_LIMIT => {
                let oldest_ms = self.appended_ms(unread, log.source_log_start).await?;
                let age_ms = oldest_ms.map(|ms| now_ms.saturating_sub(ms));
                let left_ms = kept_for_ms(bytes, *size, *offset, log, age_ms);
                left_ms.map(|left_ms| now_ms.saturating_add(left_ms))
            }
            _ => None,
        };
        Ok(by_time.into_iter().chain(by_size).min().map(|until_ms| (until_ms, id.to_string())))
    }

    /// The timestamp of the first batch at or after `offset`. `None` if there is no batch, or it has no
    /// timestamp.
    async fn appended_ms(&self, unread: &Unread, offset: i64) -> Result<Option<i64>, ClientError> {
        let Unread { id, replicator, log, .. } = unread;
        let offset = offset.max(log.source_log_start);
        match replicator {
            Some(replicator) if offset < log.source_high_watermark => {
                let fetch = self.fetch_batch_time(id, offset, log);
                replicator.batch_times.first_from(&self.link.env, offset, fetch).await
            }
            _ => Ok(None),
        }
    }

    async fn fetch_batch_time(
        &self,
        id: &TopicPartition,
        offset: i64,
        log: &Positions,
    ) -> Result<Option<Written>, ClientError> {
        let found = first_batch(&self.link.source.client, id, offset, log.source_high_watermark).await?;
        Ok(found.map(|(offset, batch)| Written {
            from: offset.min(batch.base_offset()),
            last: batch.last_offset(),
            at_ms: batch.base_timestamp_ms(),
        }))
    }
}

/// How much longer `retention_bytes` retains the record at `offset`, at the partition's average growth rate.
/// `age_ms` is the age of the oldest record, and `mirrored_bytes` is the size of the target's log.
///
/// `None` if the partition does not grow, or if the rate is unknown: an old message format has no timestamps,
/// and a producer with a wrong clock may set future ones.
fn kept_for_ms(
    retention_bytes: i64,
    mirrored_bytes: i64,
    offset: i64,
    log: &Positions,
    age_ms: Option<i64>,
) -> Option<i64> {
    let age_ms = age_ms.filter(|age_ms| *age_ms > 0)?;
    let per_offset = mirrored_bytes as f64 / (log.target_log_end - log.target_log_start).max(1) as f64;
    let bytes =
        |from: i64| (log.source_high_watermark - from.max(log.source_log_start)).max(0) as f64 * per_offset;
    let per_ms = bytes(log.source_log_start) / age_ms as f64;
    let left = retention_bytes as f64 - bytes(offset);
    // A conversion from float saturates.
    (per_ms > 0.0).then(|| (left.max(0.0) / per_ms) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_by_size_ends_the_way_back_when_as_much_was_written_behind_the_position() {
        // 1,000 records of 10 bytes within 1,000 ms.
        let log = Positions {
            source_log_start: 1_000,
            source_high_watermark: 2_000,
            target_log_start: 1_000,
            target_log_end: 2_000,
            ..Positions::default()
        };
        let kept = |bytes, offset| kept_for_ms(bytes, 10_000, offset, &log, Some(1_000));
        assert_eq!(kept(15_000, 2_000), Some(1_500));
        assert_eq!(kept(15_000, 1_000), Some(500));
        assert_eq!(kept(15_000, 3), Some(500), "what is gone already limits nothing");
        assert_eq!(kept(5_000, 1_000), Some(0), "it goes with the next clean-up");
        let idle = Positions { source_high_watermark: 1_000, ..log.clone() };
        assert_eq!(kept_for_ms(5_000, 0, 1_000, &idle, Some(1_000)), None);
        for no_age in [None, Some(0), Some(-3_600_000)] {
            assert_eq!(kept_for_ms(15_000, 10_000, 1_000, &log, no_age), None, "{no_age:?}");
        }
    }
}
