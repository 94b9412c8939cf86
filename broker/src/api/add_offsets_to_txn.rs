//! AddOffsetsToTxn: adds a group's partition of `__consumer_offsets` to a producer's transaction.

use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::transactions::{OldConnection, error_code, for_response, requester};
use crate::api::Shared;
use crate::security::acl::{Operation, Resource};
use crate::server::ClientContext;

const PRODUCER_FENCED_SINCE: i16 = 2;

/// Answers one AddOffsetsToTxn request.
pub async fn handle(
    broker: &Shared,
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
    let code = added.err().map_or(0, |error| error_code(error, version >= PRODUCER_FENCED_SINCE));
    Ok(AddOffsetsToTxnResponse::default().with_error_code(code))
}
