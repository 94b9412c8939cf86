//! EndTxn: commits or aborts a producer's transaction. Unlike in Kafka, the markers are written before the
//! response is sent.

use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

use super::{OldConnection, error_code, for_response, requester};
use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::partition::Outcome;
use crate::state::BrokerState;

const PRODUCER_FENCED_SINCE: i16 = 2;
/// From this version on, each transaction has an epoch of its own (KIP-890).
const EPOCH_BUMP_SINCE: i16 = 5;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: EndTxnRequest,
) -> Result<EndTxnResponse, OldConnection> {
    let access = broker.authorizer.access(ctx, "EndTxn");
    let from = requester(ctx, &request.transactional_id, request.producer_id, request.producer_epoch);
    let bumps_epoch = version >= EPOCH_BUMP_SINCE;
    let ended = match access.check(Operation::Write, Resource::transactional_id(from.transactional_id)) {
        Ok(()) => {
            for_response(broker.transactions.end(from, Outcome::of(request.committed), bumps_epoch).await)?
        }
        Err(error) => Err(error),
    };
    let response = EndTxnResponse::default();
    Ok(match ended {
        Ok(next) if bumps_epoch => {
            response.with_producer_id(ProducerId(next.id)).with_producer_epoch(next.epoch)
        }
        Ok(_) => response,
        Err(error) => response.with_error_code(error_code(error, version >= PRODUCER_FENCED_SINCE)),
    })
}
