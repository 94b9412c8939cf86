//! InitProducerId: allocates the ID of an idempotent producer, or the next epoch of a transactional ID.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use super::error_code;
use crate::acl::{Operation, Resource, ResourceType};
use crate::client::ClientContext;
use crate::partition::ProducerEpoch;
use crate::state::BrokerState;

const PRODUCER_FENCED_SINCE: i16 = 4;

/// Answers one InitProducerId request. An idempotent producer that asks again gets a new id, as in Kafka.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (error_code, producer) = match init(broker, ctx, request).await {
        Ok(producer) => (0, producer),
        Err(error) => {
            (error_code(error, version >= PRODUCER_FENCED_SINCE), ProducerEpoch { id: -1, epoch: -1 })
        }
    };
    InitProducerIdResponse::default()
        .with_error_code(error_code)
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
}

async fn init(
    broker: &BrokerState,
    ctx: &ClientContext,
    request: InitProducerIdRequest,
) -> Result<ProducerEpoch, ResponseError> {
    let access = broker.authorizer.access(ctx, "InitProducerId");
    let Some(id) = &request.transactional_id else {
        // Who may write to any topic may do so idempotently (KIP-679).
        if !access.allows_somewhere(Operation::Write, ResourceType::Topic) {
            access.check(Operation::IdempotentWrite, Resource::CLUSTER)?;
        }
        return Ok(ProducerEpoch { id: broker.transactions.next_producer_id().await?, epoch: 0 });
    };
    access.check(Operation::Write, Resource::transactional_id(id))?;
    let current = match (request.producer_id.0, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ResponseError::InvalidRequest),
        (id, epoch) => Some(ProducerEpoch { id, epoch }),
    };
    broker.transactions.init_producer(id, current, request.transaction_timeout_ms).await
}
