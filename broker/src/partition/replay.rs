//! Reads a whole partition, for a coordinator that restores its state from an internal topic.

use bytes::Bytes;
use towpath_wire::batch::{Batch, split};

use super::{Isolation, Partition, ReadLimits};

const READ_BYTES: usize = 1024 * 1024;

impl Partition {
    /// Calls `each` with every durable batch, in order, including markers and the batches of open and aborted transactions.
    pub async fn replay(
        &self,
        mut each: impl FnMut(Batch<Bytes>) -> Result<(), String>,
    ) -> Result<(), String> {
        let bounds = self.offsets();
        let mut next = bounds.log_start;
        while next < bounds.high_watermark {
            let limits = ReadLimits { bytes_max: READ_BYTES, at_least_one: true };
            let read = self.read(next, limits, Isolation::ReadUncommitted).await;
            let from = next;
            for batch in read.map_err(|error| error.to_string())?.batches.into_iter().flat_map(split) {
                let batch = batch.map_err(|error| error.to_string())?;
                next = next.max(batch.next_offset());
                each(batch)?;
            }
            if next == from {
                return Err(format!("no batch at offset {next}, but the log ends at {}", bounds.log_end));
            }
        }
        Ok(())
    }
}
