//! InitProducerId: allocates ids for idempotent producers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use tokio::sync::Mutex;

use super::find_coordinator::no_transactions;
use crate::api::Shared;
use crate::metadata::entry::ProducerIdsTaken;
use crate::metadata::{Entry, Metadata, PRODUCER_ID_FIRST, ProposeError, Rejection};
use crate::security::acl::{Operation, Resource, ResourceType};
use crate::server::ClientContext;

/// Ids that one metadata entry reserves, as in Kafka.
const BLOCK: i64 = 1_000;

/// Allocates producer ids. They start at 2^62, so that they never collide with ids mirrored from a source cluster.
/// Ids that were reserved but not allocated before a restart are never used.
#[derive(Default)]
pub struct ProducerIds {
    /// Next id and one past the last.
    block: Mutex<(i64, i64)>,
}

impl ProducerIds {
    /// A unique id.
    pub async fn next(&self, metadata: &Metadata) -> Result<i64, ProposeError> {
        let mut block = self.block.lock().await;
        if block.0 == block.1 {
            *block = take_block(metadata).await?;
        }
        let id = block.0;
        block.0 += 1;
        Ok(id)
    }
}

async fn take_block(metadata: &Metadata) -> Result<(i64, i64), ProposeError> {
    let mut from = metadata.image().next_producer_id;
    loop {
        let up_to = from + BLOCK;
        match metadata.propose(Entry::ProducerIdsTaken(ProducerIdsTaken { from, up_to })).await {
            Ok(_) => return Ok((from, up_to)),
            // Another broker reserved this block. Ids only grow, so the loop ends.
            Err(ProposeError::Rejected(Rejection::ProducerIdsGone { next, .. })) => from = next,
            Err(error) => return Err(error),
        }
    }
}

/// Answers one InitProducerId request. An idempotent producer that asks again gets a new id, as in Kafka.
pub async fn handle(
    broker: &Shared,
    ctx: &ClientContext,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refused = |error: ResponseError| {
        InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1)
    };
    let access = broker.authorizer.access(ctx, "InitProducerId");
    if let Some(id) = &request.transactional_id {
        if let Err(error) = access.check(Operation::Write, Resource::transactional_id(id)) {
            return refused(error);
        }
        return refused(no_transactions(broker, ctx, "InitProducerId", version, id).error);
    }
    // Who may write to any topic may do so idempotently (KIP-679).
    if !access.allows_somewhere(Operation::Write, ResourceType::Topic)
        && let Err(error) = access.check(Operation::IdempotentWrite, Resource::CLUSTER)
    {
        return refused(error);
    }
    match broker.producer_ids.next(&broker.metadata).await {
        Ok(id) => {
            let first = if broker.config.producer_ids_from_zero { PRODUCER_ID_FIRST } else { 0 };
            InitProducerIdResponse::default().with_producer_id(ProducerId(id - first)).with_producer_epoch(0)
        }
        Err(error) => {
            tracing::warn!(%error, "cannot allocate a producer id");
            // Retriable; Kafka returns the same while it waits for a block of ids.
            refused(ResponseError::CoordinatorLoadInProgress)
        }
    }
}
