//! What the handlers of the transactional APIs share.

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod describe_transactions;
pub mod end_txn;
pub mod init_producer_id;
pub mod list_transactions;
pub mod txn_offset_commit;
pub mod write_txn_markers;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProducerId;

use crate::client::ClientContext;
use crate::partition::ProducerEpoch;
use crate::transaction::{Rejected, Requester};

/// The request came on a connection that its producer has replaced. It gets no response, and the connection
/// is closed.
#[derive(Clone, Copy, Debug)]
pub struct OldConnection;

pub fn requester<'a>(
    ctx: &ClientContext,
    transactional_id: &'a str,
    id: ProducerId,
    epoch: i16,
) -> Requester<'a> {
    Requester {
        transactional_id,
        producer: ProducerEpoch { id: id.0, epoch },
        connection_id: ctx.connection_id,
    }
}

/// Separates the errors that a response can carry.
pub fn for_response<T>(result: Result<T, Rejected>) -> Result<Result<T, ResponseError>, OldConnection> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Rejected::Error(error)) => Ok(Err(error)),
        Err(Rejected::OldConnection) => Err(OldConnection),
    }
}

/// The code of an error. Request versions from before KIP-588 do not know PRODUCER_FENCED.
pub fn error_code(error: ResponseError, knows_fenced: bool) -> i16 {
    match error {
        ResponseError::ProducerFenced if !knows_fenced => ResponseError::InvalidProducerEpoch.code(),
        error => error.code(),
    }
}
