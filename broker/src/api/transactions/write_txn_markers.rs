//! WriteTxnMarkers: ends a producer's transaction in single partitions. `kafka-transactions.sh abort` sends
//! it for a hanging transaction (KIP-664).

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tokio::time::timeout;

use crate::acl::{Operation, Resource};
use crate::api::topics::partition_by_name;
use crate::client::ClientContext;
use crate::group::OFFSETS_TOPIC;
use crate::partition::{Marker, Outcome, ProducerEpoch};
use crate::state::BrokerState;
use crate::transaction::AdminMarker;

/// How long the request waits for the WAL (Kafka's `request.timeout.ms`).
const DURABLE_WITHIN: Duration = Duration::from_secs(30);

/// Resolves with the error code of a queued marker.
type Queued = BoxFuture<'static, i16>;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let access = broker.authorizer.access(ctx, "WriteTxnMarkers");
    let allowed = if access.allows(Operation::Alter, Resource::CLUSTER) {
        Ok(())
    } else {
        // A link pads a partition whose source is ahead.
        access.check(Operation::ClusterAction, Resource::CLUSTER).or_else(|_| access.check_link())
    };
    // All markers are queued before any is awaited, so that they share syncs.
    let mut queued: Vec<Queued> = Vec::new();
    for asked in &request.markers {
        let marker = Marker {
            producer: ProducerEpoch { id: asked.producer_id.0, epoch: asked.producer_epoch },
            outcome: Outcome::of(asked.transaction_result),
            coordinator_epoch: asked.coordinator_epoch,
        };
        for topic in &asked.topics {
            for index in &topic.partition_indexes {
                let written = match allowed {
                    Ok(()) => write(broker, marker, &topic.name, *index).await,
                    Err(error) => Err(error.code()),
                };
                queued.push(written.unwrap_or_else(|code| ready(code).boxed()));
            }
        }
    }
    let until = broker.env.elapsed() + DURABLE_WITHIN;
    let mut codes = Vec::with_capacity(queued.len());
    for durable in queued {
        let left = until.saturating_sub(broker.env.elapsed());
        codes.push(timeout(left, durable).await.unwrap_or(ResponseError::RequestTimedOut.code()));
    }
    let mut codes = codes.into_iter();
    let markers = request.markers.into_iter().map(|asked| {
        let topics = asked.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().zip(&mut codes).map(|(index, code)| {
                WritableTxnMarkerPartitionResult::default().with_partition_index(*index).with_error_code(code)
            });
            WritableTxnMarkerTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        WritableTxnMarkerResult::default().with_producer_id(asked.producer_id).with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

async fn write(broker: &BrokerState, marker: Marker, topic: &str, index: i32) -> Result<Queued, i16> {
    let image = broker.metadata.image();
    let partition = partition_by_name(broker, &image, topic, index).map_err(code)?;
    if marker.producer.id < 0 || marker.producer.epoch < 0 {
        return Err(ResponseError::InvalidRequest.code());
    }
    if topic != OFFSETS_TOPIC && image.topic(topic).is_some_and(|topic| topic.internal) {
        return Err(ResponseError::InvalidTopicException.code());
    }
    partition.check_marker(marker).map_err(|error| error.code())?;
    let open_since = partition.open_since(marker.producer.id);
    let request = AdminMarker { marker, topic, index, has_records: open_since.is_some() };
    if broker.transactions.abort_for_marker(request).await.map_err(code)? {
        return Ok(ready(0).boxed());
    }
    // A transaction that has begun since the coordinator's search must not get this marker in only one of its
    // partitions.
    let _paused = broker.partitions.pause_transactions();
    if partition.open_since(marker.producer.id) != open_since {
        return Err(ResponseError::ConcurrentTransactions.code());
    }
    if topic == OFFSETS_TOPIC {
        let durable = broker.groups.end_transaction(index, marker).map_err(code)?;
        return Ok(durable.map(|done| done.err().map_or(0, code)).boxed());
    }
    let durable = partition.append_marker(marker).map_err(|error| error.code())?;
    Ok(durable.map(|done| done.map_or(ResponseError::KafkaStorageError.code(), |()| 0)).boxed())
}

/// The sender expects the errors of a partition's leader, not those of a coordinator.
fn code(error: ResponseError) -> i16 {
    match error {
        ResponseError::NotCoordinator
        | ResponseError::CoordinatorLoadInProgress
        | ResponseError::CoordinatorNotAvailable => ResponseError::NotLeaderOrFollower.code(),
        error => error.code(),
    }
}
