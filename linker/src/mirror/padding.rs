//! Keeps the source's offsets identical with the bundled broker's while transactions are written back.
//!
//! The link writes only committed records. It fills the offsets of markers and aborted records with *padding*: abort markers of
//! producers that have written nothing, which no consumer receives. The offset map skips padding, so translation never depends on it.
//!
//! WriteTxnMarkers is not idempotent, and does not return offsets. So a partition has either padding or records in flight, and the
//! map includes padding only after the next acknowledgement or [`super::tail`] has shown where it is. The next gap absorbs a surplus.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{ProducerId, TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use kafka_protocol::protocol::StrBytes;
use towpath_plans::gates::Permission;
use towpath_wire::client::{ClientError, To, TopicPartition};

use super::chunk::Chunk;
use super::replicator::{Direction, FetchedRange};
use super::{Mirror, Placed};
use crate::error::{LinkerError, Side};

/// Markers for one partition in one request. Each has its own producer ID, because Kafka returns one result per ID.
pub(super) const MARKERS_MAX: i64 = 100;
/// Apache Kafka allocates producer IDs from 0, and the bundled broker from the end of this range.
pub(super) const PRODUCER_IDS: Range<i64> = (1 << 62) - MARKERS_MAX..1 << 62;
/// With this epoch, DescribeProducers does not report the producers of padding as transactional.
const NO_COORDINATOR_EPOCH: i32 = -1;
/// How long after a denial the link tries to pad again.
const RETRY_DENIED_AFTER: Duration = Duration::from_secs(60);
const GRANT: &str = "grant the service Alter on the source cluster (ClusterAction before Kafka 3.8), which must support \
                     WriteTxnMarkers";

/// A request for this many markers in each partition.
pub(super) fn request<'a>(
    counts: impl Iterator<Item = (&'a TopicPartition, i64)> + Clone,
) -> WriteTxnMarkersRequest {
    let markers = PRODUCER_IDS.map_while(|producer_id| {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (id, _) in counts.clone().filter(|(_, count)| producer_id - PRODUCER_IDS.start < *count) {
            topics.entry(&id.topic).or_default().push(id.partition);
        }
        let topics = topics.into_iter().map(|(name, indexes)| {
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(name.to_owned())))
                .with_partition_indexes(indexes)
        });
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(producer_id))
            .with_transaction_result(false)
            .with_coordinator_epoch(NO_COORDINATOR_EPOCH)
            .with_topics(topics.collect());
        (!marker.topics.is_empty()).then_some(marker)
    });
    WriteTxnMarkersRequest::default().with_markers(markers.collect())
}

/// The number of markers that were written to each partition, or its first error.
pub(super) fn results(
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

impl Mirror {
    /// Whether the link currently pads the source.
    pub(super) fn pads(&self) -> bool {
        self.features.keeps_offsets
            && self.direction() == Direction::Back
            && self.padding_denied_at.lock().is_none_or(|at| self.env.elapsed() >= at + RETRY_DENIED_AFTER)
    }

    /// The source rejects padding, so the link continues without it for a while.
    pub(super) fn suspend_padding(&self, cause: &dyn std::fmt::Display) {
        if self.padding_denied_at.lock().replace(self.env.elapsed()).is_none() {
            tracing::warn!(
                family = self.link,
                %cause,
                "cannot pad the offsets of transaction markers on the source, so offsets are translated and the producers \
                 cannot roll back; fix: {GRANT}"
            );
        }
    }

    fn unpadded(&self) -> Vec<Placed> {
        let mut all = self.partitions();
        all.retain(|placed| {
            placed.replicator.mapping().is_some_and(|mapping| mapping.lock().padding_due() > 0)
        });
        all
    }

    /// Queues an empty chunk for each idle partition that lacks padding, for example after a restart.
    pub(super) async fn wake_unpadded(self: &Arc<Self>) {
        if !self.pads() || self.running.lock().stop.is_cancelled() {
            return;
        }
        for Placed { replicator, .. } in self.unpadded() {
            let Some(at) = replicator.fetch_at(self.env.elapsed()) else { continue };
            let Ok(permit) = self.in_flight.clone().try_acquire_many_owned(0) else { continue };
            let chunk = Chunk {
                replicator,
                range: FetchedRange {
                    from: at.offset,
                    to: at.offset,
                    generation: at.generation,
                    last_epoch: -1,
                },
                records: Bytes::new(),
                aborted: Vec::new(),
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

    /// Whether the source has fewer offsets than the bundled broker for the records that are written back.
    pub fn lacks_padding(&self) -> bool {
        let is_short = |placed: &Placed| placed.replicator.positions().shift > 0;
        self.features.keeps_offsets
            && self.direction() == Direction::Back
            && self.partitions().iter().any(is_short)
    }

    /// Checks whether the source accepts padding, with a marker for a partition that does not exist.
    ///
    /// # Errors
    /// The source does not respond.
    pub async fn padding_permission(&self) -> Result<Permission, LinkerError> {
        let id = TopicPartition::new(self.topics().pop_first().unwrap_or_default(), i32::MAX);
        let probe = request([(&id, 1)].into_iter());
        let granted = match async { self.source.connection(To::Any).await?.send(probe).await }.await {
            Ok(response) => matches!(results(&response).get(&id), Some(Err(error)) if error.is_retriable()),
            Err(ClientError::Unsupported { .. }) => false,
            Err(error) => {
                return Err(LinkerError::cluster(Side::Source, "check the permission to pad")(error));
            }
        };
        if granted {
            *self.padding_denied_at.lock() = None;
        }
        let what = "WriteTxnMarkers on the source, to pad the offsets of transaction markers".to_owned();
        Ok(Permission { what, granted, grant: GRANT.to_owned() })
    }

    /// One step towards offset maps that end at `ends` on both sides, which a producer rollback needs. Returns whether they do. The
    /// producers must be paused, and the target must be written back up to `ends`.
    ///
    /// # Errors
    /// The source has direct writes, or a cluster rejects padding or does not respond.
    pub async fn level(self: &Arc<Self>, ends: &BTreeMap<TopicPartition, i64>) -> Result<bool, LinkerError> {
        self.look_at_tails().await?;
        let mut is_level = true;
        for (id, target_end) in ends {
            let Some(mapping) = self.maps.get(id) else { continue };
            let (end, flight, strays) = {
                let mapping = mapping.lock();
                (mapping.end(), mapping.flight(), mapping.strays(Side::Source))
            };
            if let Some(strays) = strays {
                return Err(LinkerError::refused(
                    format!(
                        "another producer writes directly to {id} on the source, from offset {}",
                        strays.start
                    ),
                    format!("stop that producer (see `towpath strays list {}`)", self.link),
                ));
            }
            if end.source < end.target && !self.pads() {
                let missing = end.target - end.source;
                let problem = format!(
                    "{id} lacks {missing} offsets of transactions on the source, which rejects padding"
                );
                return Err(LinkerError::refused(problem, GRANT));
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
        let markers = request([(id, count)].into_iter());
        let padded = async {
            let response = self.target.send(To::Leader(id.topic.clone(), id.partition), markers).await?;
            let error = results(&response).remove(id).and_then(Result::err);
            ClientError::check(
                "WriteTxnMarkers",
                || id.to_string(),
                error.map_or(0, |error| error.code()),
                None,
            )
        };
        padded
            .await
            .map_err(LinkerError::cluster(Side::Target, format!("pad {id} to the source's end offset")))
    }
}
