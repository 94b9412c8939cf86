//! Keeps offsets identical while transactions are written back from the bundled broker, and in both
//! directions with `offsets: identical`.
//!
//! The link writes only committed records. It fills the offsets of markers and aborted records with
//! *padding*: abort markers of producers that have written nothing, which no consumer receives. The offset
//! map skips padding, so translation never depends on it.
//!
//! WriteTxnMarkers is not idempotent, and does not return offsets. So a partition has either padding or
//! records in flight, and the map includes padding only after the next acknowledgement or [`super::tail`] has
//! shown where it is. The next gap absorbs a surplus. If the source rejects that request,
//! [`super::empty_transactions`] writes the markers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{ProducerId, TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::{Permission, Resource, padding_id_prefix, padding_right};
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::offsets::{UNASKED_MS_MAX, padding_ms, translation_fix};
use towpath_wire::client::admin::{
    ActiveProducer, Each, list_transactions, may_write_transactional_ids, recent_producers,
};
use towpath_wire::client::{Capability, Client, ClientError, To, TopicPartition};

use super::identical::{CopyPadding, SLOTS};
use crate::maps::Both;
use crate::partition::chunk::{Batches, Chunk};
use crate::partition::replicator::{Direction, FetchedRange};
use crate::{Mirror, MirroredPartition};

/// Markers for one partition in one request. Each has its own producer ID, because Kafka returns one result
/// per ID.
pub(crate) const MARKERS_MAX: i64 = 100;
/// Apache Kafka allocates producer IDs from 0, and the bundled broker from the end of this range.
const PRODUCER_IDS: Range<i64> = (1 << 62) - (1 << 20)..1 << 62;
/// Compaction never removes the markers of a producer without records while they have its current epoch. It
/// keeps them as empty batches, on which some clients fail. So padding gets a new epoch this often.
pub(crate) const EPOCH_INTERVAL: Duration = Duration::from_secs(600);
/// With this epoch, DescribeProducers does not report the producers of padding as transactional.
const NO_COORDINATOR_EPOCH: i32 = -1;
/// How long after a denial the link tries to pad again.
pub(crate) const RETRY_DENIED_AFTER: Duration = Duration::from_secs(60);

/// With `offsets: identical`, records wait for padding. So the link retries sooner, and raises an alarm after
/// this many failures.
const RETRY_AWAITED_AFTER: Duration = Duration::from_secs(1);
const FAILURES_WITHOUT_ALARM: u32 = 2;

/// How the link writes padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Markers,
    Transactions,
}

#[derive(Default)]
pub(crate) struct Padding {
    pub denials: Mutex<Denials>,
    pub of_copies: Both<[tokio::sync::Mutex<CopyPadding>; SLOTS]>,
}

/// When the written side last rejected each method, on the monotonic clock.
#[derive(Default)]
pub(crate) struct Denials {
    markers: Option<Duration>,
    transactions: Option<Duration>,
    /// Whether an ACL was the reason for the latter.
    lacks_permission: bool,
    /// The consecutive failures of empty transactions, and the cause of the last one.
    failures: u32,
    cause: String,
}

/// The first producer ID and the epoch of the markers at this time. When the epochs are exhausted, other IDs
/// follow.
fn producers_at(now_ms: i64) -> (i64, i16) {
    let (period, epochs) = (now_ms.max(0) / EPOCH_INTERVAL.as_millis() as i64, i64::from(i16::MAX));
    (PRODUCER_IDS.start + period / epochs * MARKERS_MAX, (period % epochs) as i16)
}

/// DescribeProducers without the producers of any link's padding, which would make unrelated topics seem to
/// share a producer.
pub async fn describe_writers(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<Each<TopicPartition, Vec<ActiveProducer>>, ClientError> {
    let mut described = recent_producers(client, partitions).await?;
    let has_only_markers = |id: &TopicPartition, one: &ActiveProducer| {
        // Offset commits have no sequence numbers.
        id.topic != "__consumer_offsets"
            && one.is_transactional
            && one.last_sequence < 0
            && one.transaction_start.is_none()
    };
    let mut padding = BTreeSet::new();
    for (id, producers) in &described {
        padding.extend(
            producers.iter().flatten().filter(|one| has_only_markers(id, one)).map(|one| one.producer_id),
        );
    }
    if !padding.is_empty() {
        // With KIP-890 part 2, an application's producer looks the same between two transactions.
        let ids = Vec::from_iter(padding.iter().copied());
        match list_transactions(client, &ids).await {
            Err(error) if error.is_unsupported() => {}
            listed => {
                let own = listed.into_iter().flatten().filter(|one| is_padding_id(&one.transactional_id));
                padding = own.map(|one| one.producer_id).collect();
            }
        }
    }
    for (id, producers) in &mut described {
        let is_padding = |one: &ActiveProducer| {
            PRODUCER_IDS.contains(&one.producer_id)
                || (padding.contains(&one.producer_id) && has_only_markers(id, one))
        };
        producers.iter_mut().for_each(|producers| producers.retain(|one| !is_padding(one)));
    }
    Ok(described)
}

/// Whether a link pads with this transactional ID.
pub fn is_padding_id(transactional_id: &str) -> bool {
    transactional_id.contains(&padding_id_prefix(""))
}

/// A request for this many markers in each partition.
pub(crate) fn request<'a>(
    counts: impl Iterator<Item = (&'a TopicPartition, i64)> + Clone,
    now_ms: i64,
) -> WriteTxnMarkersRequest {
    let (first_id, epoch) = producers_at(now_ms);
    let markers = (first_id..first_id + MARKERS_MAX).map_while(|producer_id| {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (id, _) in counts.clone().filter(|(_, count)| producer_id - first_id < *count) {
            topics.entry(&id.topic).or_default().push(id.partition);
        }
        let topics = topics.into_iter().map(|(name, indexes)| {
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(name.to_owned())))
                .with_partition_indexes(indexes)
        });
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(producer_id))
            .with_producer_epoch(epoch)
            .with_transaction_result(false)
            .with_coordinator_epoch(NO_COORDINATOR_EPOCH)
            .with_topics(topics.collect());
        (!marker.topics.is_empty()).then_some(marker)
    });
    // Kafka may never respond if it has none of the last marker's partitions, but has some of an earlier
    // marker's.
    let mut markers: Vec<_> = markers.collect();
    markers.reverse();
    WriteTxnMarkersRequest::default().with_markers(markers)
}

/// The number of markers that were written to each partition, or its first error.
pub(crate) fn results(
    response: &WriteTxnMarkersResponse,
) -> HashMap<TopicPartition, Result<i64, ResponseError>> {
    let mut results: HashMap<_, Result<i64, ResponseError>> = HashMap::new();
    for topic in response.markers.iter().flat_map(|marker| &marker.topics) {
        for partition in &topic.partitions {
            let id = TopicPartition::new(topic.name.as_str(), partition.partition_index);
            let error = ResponseError::try_from_code(partition.error_code);
            let result = results.entry(id).or_insert(Ok(0));
            *result = result.and_then(|written| error.map_or(Ok(written + 1), Err));
        }
    }
    results
}

/// Fails unless the partition has received all `count` markers.
pub(crate) fn check_written(
    response: &WriteTxnMarkersResponse,
    id: &TopicPartition,
    count: i64,
) -> Result<(), ClientError> {
    let code = match results(response).remove(id) {
        Some(Ok(written)) if written == count => 0,
        Some(Err(error)) => error.code(),
        Some(Ok(_)) | None => ResponseError::RequestTimedOut.code(),
    };
    ClientError::check("WriteTxnMarkers", || id.to_string(), code, None)
}

/// Whether the cluster accepts WriteTxnMarkers. The request names a partition that does not exist, so it
/// writes nothing.
///
/// # Errors
/// The cluster does not respond.
pub async fn may_write_markers(client: &Client, topic: &str) -> Result<bool, ClientError> {
    let missing = TopicPartition::new(topic, i32::MAX);
    let probe = request([(&missing, 1)].into_iter(), client.env().now_ms());
    match async { client.probe_connection().await?.send(probe).await }.await {
        Ok(response) => {
            Ok(matches!(results(&response).get(&missing), Some(Err(error)) if error.is_retriable()))
        }
        Err(error) if error.is_unsupported() => Ok(false),
        Err(error) => Err(error),
    }
}

impl Mirror {
    /// How the link currently pads the written side, if it does.
    pub(crate) fn padding_method(&self) -> Option<Method> {
        if !self.identical_offsets && (!self.features.keeps_offsets || self.direction() != Direction::Back) {
            return None;
        }
        let (denied, now) = (self.padding.denials.lock(), self.env.elapsed());
        if denied.markers.is_none_or(|at| now >= at + RETRY_DENIED_AFTER) {
            return Some(Method::Markers);
        }
        let delay = if self.identical_offsets { RETRY_AWAITED_AFTER } else { RETRY_DENIED_AFTER };
        denied.transactions.is_none_or(|at| now >= at + delay).then_some(Method::Transactions)
    }

    pub(crate) fn note_padded(&self) {
        self.padding.denials.lock().failures = 0;
        self.progressed();
    }

    pub(crate) fn pads(&self) -> bool {
        self.padding_method().is_some()
    }

    /// The source rejects WriteTxnMarkers, so the link continues without it for a while.
    pub(crate) fn suspend_markers(&self, cause: &dyn std::fmt::Display) {
        if self.padding.denials.lock().markers.replace(self.env.elapsed()).is_none() {
            tracing::info!(family = self.link, %cause, "the cluster rejects WriteTxnMarkers; padding with empty transactions");
        }
    }

    /// The same after any failure of empty transactions: an unavailable coordinator must not delay records.
    pub(crate) fn suspend_empty_transactions(&self, cause: &ClientError) {
        let lacks_permission = cause.code() == Some(ResponseError::TransactionalIdAuthorizationFailed);
        let mut denied = self.padding.denials.lock();
        denied.transactions = Some(self.env.elapsed());
        if self.identical_offsets {
            tracing::info!(family = self.link, %cause, "cannot pad with empty transactions; retrying");
            denied.failures += 1;
            denied.cause = cause.to_string();
            return;
        }
        let lacked_it = std::mem::replace(&mut denied.lacks_permission, lacks_permission);
        if !lacks_permission {
            tracing::info!(family = self.link, %cause, "cannot pad with empty transactions; retrying in a minute");
        } else if !lacked_it {
            tracing::warn!(family = self.link, %cause, "{}", self.cannot_pad());
        }
    }

    /// The alarm while a missing permission to pad blocks a producer rollback, or while records wait for
    /// padding that fails.
    pub fn padding_alarm(&self) -> Option<Alarm> {
        if self.identical_offsets {
            return self.failed_padding_alarm().or_else(|| self.slow_padding_alarm());
        }
        let lacks_permission = self.padding.denials.lock().lacks_permission;
        (lacks_permission && !self.pads() && self.missing_padding() > 0).then(|| self.cannot_pad())
    }

    fn failed_padding_alarm(&self) -> Option<Alarm> {
        if self.padding.denials.lock().failures <= FAILURES_WITHOUT_ALARM {
            return None;
        }
        let side = self.origin().other();
        let is_awaited = self.partitions().iter().any(|mirrored| {
            mirrored.replicator.mapping().is_some_and(|mapping| mapping.lock().padding_missing(side) > 0)
        });
        if !is_awaited {
            return None;
        }
        let error = self.padding.denials.lock().cause.clone();
        Some(Alarm::new(
            AlarmKind::PaddingFailed,
            format!("records are not mirrored, because the link cannot pad offsets on the {side}: {error}"),
            "let the service run transactions there (see `towpath plan permissions`), or list the topics under \
             `translate_offsets_of` if no application stores their offsets outside Kafka",
        ))
    }

    /// A large aborted transaction, or a log cleaner that has overtaken the mirror, needs a person's decision.
    fn slow_padding_alarm(&self) -> Option<Alarm> {
        let side = self.origin().other();
        let (id, offsets) =
            self.partitions().iter().find_map(|MirroredPartition { replicator, .. }| {
                let offsets = replicator.mapping()?.lock().padding_ahead(side).unsigned_abs();
                (padding_ms(offsets) > UNASKED_MS_MAX).then(|| (replicator.id.clone(), offsets))
            })?;
        let cause = format!(
            "the records of {id} wait until the link has padded {} on the {side}, which takes an estimated {}",
            format_count(offsets, "offset"),
            format_rounded(padding_ms(offsets))
        );
        let fix =
            format!("wait; or {}", translation_fix(&self.translated_topics, std::slice::from_ref(&id.topic)));
        Some(Alarm::new(AlarmKind::PaddingFailed, cause, fix))
    }

    fn cannot_pad(&self) -> Alarm {
        Alarm::new(
            AlarmKind::PaddingDenied,
            "cannot pad the offsets of transaction markers on the source, so the producers cannot roll back",
            self.permission_to_pad(false).grant,
        )
    }

    fn permission_to_pad(&self, granted: bool) -> Permission {
        let source = self.source.config();
        let mut right = padding_right(&self.link);
        if self.source.offers(Capability::Acls) && !self.source.offers(Capability::PrefixedAcls) {
            right.resource = Resource::TransactionalId(towpath_acl::WILDCARD.into());
        }
        let mut permission = right.observed(granted, &source.bootstrap.join(","), &principal(source));
        permission.what.push_str(", which a producer rollback needs after transactions");
        permission
    }

    fn unpadded(&self) -> Vec<MirroredPartition> {
        let mut all = self.partitions();
        all.retain(|mirrored| {
            mirrored
                .replicator
                .mapping()
                .is_some_and(|mapping| mapping.lock().padding_due(self.origin().other()) > 0)
        });
        all
    }

    /// Queues an empty chunk for each idle partition that lacks padding, for example after a restart.
    pub(crate) async fn wake_unpadded(self: &Arc<Self>) {
        if !self.pads() || self.running.lock().stop.is_cancelled() {
            return;
        }
        for MirroredPartition { replicator, .. } in self.unpadded() {
            let Some(at) = replicator.fetch_at(self.env.elapsed()) else { continue };
            let Ok(permit) = self.in_flight.clone().try_acquire_many_owned(0) else { continue };
            let chunk = Chunk {
                worker: replicator.worker(),
                _counted: replicator.chunks.clone(),
                replicator,
                range: FetchedRange {
                    from: at.offset,
                    to: at.offset,
                    generation: at.generation,
                    last_epoch: -1,
                },
                batches: Batches::InService(Bytes::new(), Vec::new()),
                timestamp_ms: -1,
                leader_epoch: -1,
                log_start: -1,
                high_watermark: -1,
                permit,
            };
            // A writer whose queue is full has chunks to wake it.
            let _ = futures::FutureExt::now_or_never(self.send(chunk));
        }
    }

    /// The most offsets that a partition on the source lacks for the records that are written back.
    pub fn missing_padding(&self) -> u64 {
        if !self.features.keeps_offsets || self.direction() != Direction::Back {
            return 0;
        }
        self.partitions()
            .iter()
            .map(|mirrored| mirrored.replicator.positions().shift.max(0).unsigned_abs())
            .max()
            .unwrap_or(0)
    }

    /// Checks whether the source accepts either method of padding, without writing any.
    ///
    /// # Errors
    /// The source does not respond.
    pub async fn padding_permission(&self) -> Result<Permission, LinkerError> {
        let failed = || LinkerError::cluster(Side::Source, "check the permission to pad");
        let ids = may_write_transactional_ids(&self.source, [padding_id_prefix(&self.link)])
            .await
            .map_err(failed())?;
        if ids.into_values().any(|is_allowed| is_allowed) {
            self.padding.denials.lock().transactions = None;
            return Ok(self.permission_to_pad(true));
        }
        let topic = self.topics().pop_first().unwrap_or_default();
        let granted = may_write_markers(&self.source, &topic).await.map_err(failed())?;
        if granted {
            self.padding.denials.lock().markers = None;
        }
        Ok(self.permission_to_pad(granted))
    }

    /// One step towards offset maps that end at `ends` on both sides, which a producer rollback needs.
    /// Returns whether they do. The producers must be paused, and the target must be written back up to
    /// `ends`.
    ///
    /// # Errors
    /// The source has direct writes, or a cluster rejects padding or does not respond.
    pub async fn level(self: &Arc<Self>, ends: &BTreeMap<TopicPartition, i64>) -> Result<bool, LinkerError> {
        self.check_tails().await?;
        let mut is_level = true;
        for (id, target_end) in ends {
            let Some(mapping) = self.maps.get(id) else { continue };
            let (end, flight, uncopied) = {
                let mapping = mapping.lock();
                (mapping.end(), mapping.flight(), mapping.strays(Side::Source))
            };
            if let Some(uncopied) = uncopied {
                return Err(LinkerError::refused(
                    format!(
                        "another producer writes directly to {id} on the source, from offset {}",
                        uncopied.start
                    ),
                    format!("stop that producer (see `towpath strays list {}`)", self.link),
                ));
            }
            if end.source < end.target && !self.pads() {
                let missing = end.target - end.source;
                let problem = format!(
                    "{id} lacks {missing} offsets of transactions on the source, which rejects padding"
                );
                return Err(LinkerError::refused(problem, self.permission_to_pad(false).grant));
            }
            if end.source > end.target && end.target == *target_end {
                self.pad_target(id, end.source - end.target).await?;
            }
            is_level &= end.source == *target_end && end.target == *target_end && !flight.has_padding();
        }
        self.wake_unpadded().await;
        Ok(is_level)
    }

    /// The source is ahead, after repeated padding or after direct writes in transactions.
    async fn pad_target(&self, id: &TopicPartition, count: i64) -> Result<(), LinkerError> {
        let markers = request([(id, count)].into_iter(), self.env.now_ms());
        let padded = async {
            let response = self.target.send(To::Leader(id.topic.clone(), id.partition), markers).await?;
            check_written(&response, id, count.min(MARKERS_MAX))
        };
        padded
            .await
            .map_err(LinkerError::cluster(Side::Target, format!("pad {id} to the source's end offset")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_of_a_producer_id_grows_with_each_period() {
        let period_ms = EPOCH_INTERVAL.as_millis() as i64;
        for now_ms in (0..70_000).map(|period| 1_800_000_000_000 + period * period_ms) {
            let ((id, epoch), (next_id, next_epoch)) =
                (producers_at(now_ms), producers_at(now_ms + period_ms));
            assert!((next_id == id && next_epoch > epoch) || next_id >= id + MARKERS_MAX);
            assert!(epoch >= 0 && PRODUCER_IDS.contains(&(id + MARKERS_MAX)));
        }
    }

    #[test]
    fn the_last_marker_names_every_partition() {
        let ids = [TopicPartition::new("views", 0), TopicPartition::new("views", 1)];
        let markers = request(ids.iter().zip([1, 2]), 0).markers;
        let indexes: Vec<_> =
            markers.iter().map(|marker| marker.topics[0].partition_indexes.clone()).collect();
        assert_eq!(indexes, [vec![1], vec![0, 1]]);
    }
}
