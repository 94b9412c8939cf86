//! Retention of records, and expiry of idle producers and of unread prefetches. Retention deletes whole
//! ranges: a merged range expires with its youngest record.
//!
//! A broker may decide this only while no other has taken over its partitions: [`PartitionContext::is_superseded`].

mod unvalidated;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};

use super::REQUESTS_IN_FLIGHT;
use crate::config::address;
use crate::jobs::Job;
use crate::metadata::config::TopicSettings;
use crate::metadata::{BrokerImage, Image, Span};
use crate::partition::{Partition, PartitionContext, PartitionRegistry, View, producer_alias};
use crate::storage::{FencedBy, SegmentError};

/// The index pages of one partition that a round reads; the next round continues.
const PAGES_PER_ROUND: usize = 64;
/// For how long a round begins to decode ranges. After that, each partition decodes at most one.
const DECODING_PER_ROUND: Duration = Duration::from_secs(60);

/// Advances the log start offsets of all partitions and expires their idle producers.
pub(crate) struct Retention {
    shared: Arc<PartitionContext>,
    registry: Arc<PartitionRegistry>,
}

impl Retention {
    pub(super) fn new(shared: Arc<PartitionContext>, registry: Arc<PartitionRegistry>) -> Retention {
        Retention { shared, registry }
    }

    /// Retention by time and size, and expiry of idle producers and of unread prefetches.
    pub(crate) async fn retain(&self) {
        self.shared.segments.expire_prefetches();
        let now_ms = self.shared.env.now_ms();
        let decodes_until = self.shared.env.elapsed() + DECODING_PER_ROUND;
        let mut checks = stream::iter(self.registry.all().to_vec())
            .map(|partition| async move {
                partition.expire_producers(now_ms);
                let view = partition.view()?;
                let log_start = partition.retained_from(&view, now_ms, decodes_until).await.transpose()?;
                Some((partition, view, log_start))
            })
            .buffered(REQUESTS_IN_FLIGHT);
        let mut due = Vec::new();
        let mut has_succeeded = true;
        while let Some(checked) = checks.next().await {
            let Some((partition, view, log_start)) = checked else { continue };
            match log_start {
                Ok(offset) => due.push(advance(partition, view, offset)),
                Err(error) => {
                    tracing::warn!(partition = %partition.name, %error, "retention could not read the index");
                    has_succeeded = false;
                }
            }
        }
        if !due.is_empty() {
            // All at once, so that they share entries of the metadata log.
            has_succeeded &= !self.shared.is_superseded().await && !join_all(due).await.contains(&false);
        }
        self.shared.report(Job::Retention, has_succeeded);
    }
}

/// Returns false if the next round must repeat this step.
async fn advance(partition: Arc<Partition>, checked: Arc<View>, offset: i64) -> bool {
    // An operator may have extended the retention while the index was read.
    if partition
        .view()
        .is_none_or(|view| view.settings != checked.settings || view.topic.mirror != checked.topic.mirror)
    {
        return true;
    }
    if let Err(reason) = partition.advance_log_start(offset).await
        && !partition.is_frozen()
    {
        tracing::warn!(partition = %partition.name, offset, %reason, "retention could not advance the log start; the next round repeats it");
        return false;
    }
    true
}

/// The broker that has taken over from this registration, according to this image.
pub(crate) fn successor(image: &Image, node_id: i32, epoch: i64) -> Option<FencedBy> {
    let BrokerImage { host, port, epoch, .. } =
        image.brokers.get(&node_id).filter(|broker| broker.epoch != epoch)?;
    Some(FencedBy { node_id, epoch: *epoch, address: address(host, *port) })
}

impl PartitionContext {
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
    async fn retained_from(
        &self,
        view: &View,
        now_ms: i64,
        decodes_until: Duration,
    ) -> Result<Option<i64>, SegmentError> {
        let Some(partition) = view.topic.partitions.get(self.name.index as usize) else { return Ok(None) };
        let mut from = self.offsets().log_start;
        if view.settings.cleanup.delete && view.mirror().is_none_or(|mirror| mirror.has_own_retention) {
            let now_ms = self.shared.metadata.image().backups.expiry_clock_ms(now_ms);
            from = self.first_retained(from, &view.settings, now_ms, decodes_until).await?;
            if view.topic.is_written_back() {
                from = from.min(*self.written_back.borrow());
            }
        }
        Ok((from > partition.log_start).then_some(from))
    }

    /// The offset after the last range that is too old, or without which the log is still large enough.
    async fn first_retained(
        &self,
        log_start: i64,
        settings: &TopicSettings,
        now_ms: i64,
        decodes_until: Duration,
    ) -> Result<i64, SegmentError> {
        let oldest_ms = settings.retention_ms.map_or(i64::MIN, |ms| now_ms.saturating_sub(ms));
        let is_too_large = |bytes_left: u64| settings.retention_bytes.is_some_and(|max| bytes_left >= max);
        // One retention after the upgrade, all unvalidated records are old enough.
        let doubts_index =
            self.shared.metadata.image().unvalidated_until_ms().is_some_and(|until_ms| until_ms >= oldest_ms);
        let segments = self.segments();
        let mut bytes = self.size_with(&segments);
        let mut from = log_start;
        let mut pages_read = 0;
        for span in segments.spans() {
            if let Span::Page(page) = span
                && page.base_offset >= log_start
            {
                if page.totals.bytes == 0 {
                    continue;
                }
                let has_due_range =
                    page.first_timestamp_ms < oldest_ms || is_too_large(bytes - u64::from(page.first_length));
                if !has_due_range || pages_read == PAGES_PER_ROUND {
                    break;
                }
                pages_read += 1;
            }
            let ranges = match self.shared.segments.ranges_of(span).await {
                // An unreadable page expires as a whole, by its summary.
                Err(error) if error.is_damage() => {
                    bytes -= span.totals().bytes;
                    if !is_too_large(bytes) && (doubts_index || span.max_timestamp_ms() >= oldest_ms) {
                        break;
                    }
                    from = from.max(span.last_offset() + 1);
                    continue;
                }
                ranges => ranges?,
            };
            for range in ranges {
                bytes -= u64::from(range.length);
                if range.last_offset < log_start {
                    continue;
                }
                if !is_too_large(bytes) {
                    if range.length == 0 {
                        // Compaction has emptied the range. It expires with the next one.
                        continue;
                    }
                    if range.max_timestamp_ms >= oldest_ms {
                        return Ok(from);
                    }
                    if doubts_index {
                        let has_advanced = from > log_start;
                        if has_advanced && self.shared.env.elapsed() > decodes_until {
                            return Ok(from);
                        }
                        match self.decoded_max_timestamp(&range).await {
                            Ok(timestamp_ms) if timestamp_ms < oldest_ms => {}
                            Err(error) if !has_advanced => return Err(error),
                            // The next round begins with this range, and reports its error.
                            Ok(_) | Err(_) => return Ok(from),
                        }
                    }
                }
                from = range.last_offset + 1;
            }
        }
        Ok(from)
    }

    fn expire_producers(&self, now_ms: i64) {
        let config = &self.shared.config;
        let oldest_ms = now_ms.saturating_sub(config.producer_expiry.as_millis() as i64);
        let is_linked = self.view().is_some_and(|view| view.topic.active_link().is_some());
        let image = self.shared.metadata.image();
        let mut order = self.coordinator_order.lock();
        let mut state = self.state.lock();
        let log = &mut state.log;
        let transactions = &log.transactions;
        // The complement of a forwarded producer's ID has its sequence base.
        let keep = |id: i64| {
            transactions.open_since(id).is_some() || (is_linked && producer_alias::is_own(!id, &image))
        };
        log.producers.expire(oldest_ms, config.producers_per_partition_max, keep);
        order.retain(|id, _| log.producers.0.contains_key(id));
    }
}
