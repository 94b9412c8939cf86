//! Allocates the IDs of idempotent and transactional producers.

use tokio::sync::Mutex;

use crate::metadata::entry::ProducerIdsTaken;
use crate::metadata::{Entry, Metadata, ProposeError, Rejection};

/// Ids that one metadata entry reserves, as in Kafka.
const BLOCK: i64 = 1_000;

/// Allocates producer ids. They start at 2^62, so that they never collide with ids mirrored from a source
/// cluster. Ids that were reserved but not allocated before a restart are never used.
#[derive(Default)]
pub(super) struct ProducerIds {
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
