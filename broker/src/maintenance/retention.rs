//! Retention of records, and expiry of idle producers and of unread prefetches. Retention deletes whole
//! ranges: a merged range expires with its youngest record.
//!
//! A broker may decide this only while no other has taken over its partitions: [`Shared::is_superseded`].

use std::sync::Arc;

use futures::future::join_all;

use crate::config::address;
use crate::forward::alias;
use crate::metadata::{BrokerImage, Image, SegmentRange};
use crate::partition::{Partition, PartitionRegistry, Shared};
use crate::storage::FencedBy;

/// Advances the log start offsets of all partitions and expires their idle producers.
pub(crate) struct Retention {
    shared: Arc<Shared>,
    registry: Arc<PartitionRegistry>,
}

impl Retention {
    pub(super) fn new(shared: Arc<Shared>, registry: Arc<PartitionRegistry>) -> Retention {
        Retention { shared, registry }
    }

    /// Retention by time and size, and expiry of idle producers and of unread prefetches.
    pub(crate) async fn retain(&self) {
        self.shared.segments.expire_prefetches();
        let now_ms = self.shared.env.now_ms();
        let all = self.registry.all();
        let due = all.iter().filter_map(|partition| {
            partition.expire_producers(now_ms);
            Some((partition, partition.retained_from(now_ms)?))
        });
        let due: Vec<_> = due.collect();
        if due.is_empty() || self.shared.is_superseded().await {
            return;
        }
        let advanced = due.into_iter().map(async |(partition, offset)| {
            if let Err(reason) = partition.advance_log_start(offset).await && !partition.is_frozen() {
                tracing::warn!(partition = %partition.name, offset, %reason, "retention could not advance the log start; the next round repeats it");
            }
        });
        // All at once, so that they share entries of the metadata log.
        join_all(advanced).await;
    }
}

/// The broker that has taken over from this registration, according to this image.
pub(crate) fn successor(image: &Image, node_id: i32, epoch: i64) -> Option<FencedBy> {
    let BrokerImage { host, port, epoch, .. } =
        image.brokers.get(&node_id).filter(|broker| broker.epoch != epoch)?;
    Some(FencedBy { node_id, epoch: *epoch, address: address(host, *port) })
}

impl Shared {
    /// Whether another broker has taken over this id, according to the newest metadata; also true if they
    /// can't be read. A takeover ends the WAL, and with it the broker.
    pub(crate) async fn is_superseded(&self) -> bool {
        if self.wal.has_failed() {
            return true;
        }
        let node_id = self.config.node_id;
        match self.metadata.refresh().await {
            Ok(image) => match successor(&image, node_id, self.epoch) {
                None => false,
                Some(by) => {
                    self.wal.fenced(by);
                    true
                }
            },
            Err(error) => {
                tracing::info!(%error, "cannot check the broker epoch; maintenance deferred");
                true
            }
        }
    }
}

impl Partition {
    /// The new log start, if retention or the source has advanced it past the one in the metadata. A mirror
    /// follows its source, unless its link has handed the retention over.
    fn retained_from(&self, now_ms: i64) -> Option<i64> {
        let view = self.view()?;
        let image = self.shared.metadata.image();
        let known = image.partition(self.name.topic_id, self.name.index)?.log_start;
        let log_start = self.offsets().log_start;
        if view.mirror().is_some_and(|mirror| !mirror.has_own_retention) || !view.settings.cleanup.delete {
            return (log_start > known).then_some(log_start);
        }
        let held = image.segments(self.name.topic_id, self.name.index)?;
        let expired_before = view.settings.retention_ms.map(|ms| now_ms.saturating_sub(ms));
        let mut bytes = self.size_bytes();
        let mut from = log_start;
        for range in held.from(log_start) {
            let too_old = expired_before.is_some_and(|before| is_older(range, before));
            let rest = bytes.saturating_sub(u64::from(range.length));
            let too_much = view.settings.retention_bytes.is_some_and(|bytes_max| rest >= bytes_max);
            if too_old || too_much {
                from = range.last_offset + 1;
            } else if range.max_timestamp_ms >= 0 {
                break;
            }
            bytes = rest;
        }
        if view.topic.is_written_back() {
            from = from.min(*self.written_back.borrow());
        }
        (from > known).then_some(from)
    }

    fn expire_producers(&self, now_ms: i64) {
        let config = &self.shared.config;
        let oldest_ms = now_ms.saturating_sub(config.producer_expiry.as_millis() as i64);
        let is_linked = self.view().is_some_and(|view| view.topic.active_link().is_some());
        let mut order = self.coordinator_order.lock();
        let mut state = self.state.lock();
        let log = &mut state.log;
        let transactions = &log.transactions;
        // The complement of a forwarded producer's ID has its sequence base.
        let keep = |id: i64| transactions.open_since(id).is_some() || (is_linked && alias::is_own(!id));
        log.producers.expire(oldest_ms, config.producers_per_partition_max, keep);
        order.retain(|id, _| log.producers.0.contains_key(id));
    }
}

/// Whether all of a range is older than `before_ms`. Records without a timestamp, as from message format v0,
/// expire with the next range that has one.
fn is_older(range: &SegmentRange, before_ms: i64) -> bool {
    (0..before_ms).contains(&range.max_timestamp_ms)
}
