//! Allocates the IDs of idempotent and transactional producers.

use tokio::sync::Mutex;

use crate::metadata::entry::ProducerIdsTaken;
use crate::metadata::{Entry, Image, Metadata, PRODUCER_ID_FIRST, ProposeError, Rejection};

/// Ids that one metadata entry reserves, as in Kafka.
const BLOCK: i64 = 1_000;

/// Allocates producer ids. Ids that were reserved but not allocated before a restart are never used.
pub(super) struct ProducerIds {
    /// Next id and one past the last.
    block: Mutex<(i64, i64)>,
    starts_at_zero: bool,
}

impl ProducerIds {
    pub fn new(starts_at_zero: bool) -> ProducerIds {
        ProducerIds { block: Mutex::default(), starts_at_zero }
    }

    /// A unique id.
    pub async fn next(&self, metadata: &Metadata) -> Result<i64, ProposeError> {
        let mut block = self.block.lock().await;
        if block.0 == block.1 {
            let first =
                if self.starts_at_zero { PRODUCER_ID_FIRST } else { metadata.image().first_producer_id() };
            *block = take_block(metadata, first).await?;
        }
        let id = block.0;
        block.0 += 1;
        Ok(if self.starts_at_zero { id - PRODUCER_ID_FIRST } else { id })
    }

    /// Whether the id is from before this cluster's own range, so that a partition may know it as that of
    /// another cluster's producer.
    pub fn is_outdated(&self, id: i64, image: &Image) -> bool {
        !self.starts_at_zero && id < image.first_producer_id()
    }
}

/// Skips the ids below `first` with an ordinary reservation, which brokers of every version apply.
async fn take_block(metadata: &Metadata, first: i64) -> Result<(i64, i64), ProposeError> {
    let mut from = metadata.image().next_producer_id;
    loop {
        let start = from.max(first);
        let up_to = start + BLOCK;
        match metadata.propose(Entry::ProducerIdsTaken(ProducerIdsTaken { from, up_to })).await {
            Ok(_) => return Ok((start, up_to)),
            // Another broker reserved this block. Ids only grow, so the loop ends.
            Err(ProposeError::Rejected(Rejection::ProducerIdsGone { next, .. })) => from = next,
            Err(error) => return Err(error),
        }
    }
}
