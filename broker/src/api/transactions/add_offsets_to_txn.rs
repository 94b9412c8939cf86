//! AddOffsetsToTxn: adds a group's partition of `__consumer_offsets` to a producer's transaction.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{OldConnection, error_code, for_response, requester};
use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::cluster::Cluster;
use crate::group::{Notice, OFFSETS_TOPIC};
use crate::state::BrokerState;

const PRODUCER_FENCED_SINCE: i16 = 2;
/// A producer usually ends its transaction right after it has sent its offsets.
const STUCK_AFTER: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> Result<AddOffsetsToTxnResponse, OldConnection> {
    let access = broker.authorizer.access(ctx, "AddOffsetsToTxn");
    let from = requester(ctx, &request.transactional_id, request.producer_id, request.producer_epoch);
    let allowed = access
        .check(Operation::Write, Resource::transactional_id(from.transactional_id))
        .and_then(|()| access.check(Operation::Read, Resource::group(&request.group_id)));
    let added = match allowed {
        Ok(()) => for_response(broker.transactions.add_offsets(from, &request.group_id).await)?,
        denied => denied,
    };
    // A forwarded transaction cannot include offsets, so the group's coordinator gets no TxnOffsetCommit
    // request.
    if added == Err(ResponseError::PolicyViolation) {
        broker.topic_uses.rejected(ctx, OFFSETS_TOPIC, ResponseError::PolicyViolation);
        Box::pin(Notice::Transactional { group: request.group_id.to_string() }.broadcast(broker)).await;
    }
    let code = added.err().map_or(0, |error| error_code(error, version >= PRODUCER_FENCED_SINCE));
    Ok(AddOffsetsToTxnResponse::default().with_error_code(code))
}

/// Returns when a connection that has been idle since its AddOffsetsToTxn request should be closed.
///
/// If the group coordinator in librdkafka's cache has gone, the producer waits without a timeout until one of
/// its connections opens or closes (librdkafka#5511). It then looks up the coordinator once, unless it has
/// tried within the last second. So the takeover must have been complete for longer than that. A producer
/// that was only slow reconnects, and continues its transaction.
pub async fn await_stuck_producer(cluster: Arc<Cluster>) {
    let mut available_since = cluster.env.elapsed();
    while cluster.env.elapsed() < available_since + STUCK_AFTER {
        cluster.env.sleep(CHECK_INTERVAL).await;
        let (image, heard) = (cluster.metadata.image(), cluster.broker_loads());
        let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions.iter());
        let mut owners = partitions.filter_map(|partition| Some(partition.placement.as_ref()?.owner));
        if !owners.all(|owner| image.is_serving(owner) && heard.contains_key(&owner)) {
            available_since = cluster.env.elapsed();
        }
    }
}
