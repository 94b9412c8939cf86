//! Counts the gaps of a compacted history, by which the target is filled; see
//! [`crate::maps::OffsetMapping::history_end`]. Kafka does not report the number of records, so the log is read.

use std::ops::Range;

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::admin::{empty_tails, read_batches};
use towpath_wire::client::{ClientError, TopicPartition};

use crate::Mirror;

impl Mirror {
    /// The offsets from 0 on that have no committed record in the source's `log`. Later compaction can only add
    /// to this number, so a filling never goes too far. The reads obey the limits of the mirror's backlog.
    ///
    /// Returns `None` if the count was interrupted.
    ///
    /// # Errors
    /// The source does not respond.
    pub async fn count_gaps(
        &self,
        id: &TopicPartition,
        mut log: Range<i64>,
        is_interrupted: impl Fn() -> bool,
    ) -> Result<Option<i64>, LinkerError> {
        let Some(mirrored) = self.partition(id) else { return Ok(None) };
        let (mut pace, mut backlog) = self.fetch_limits.of_broker(Side::Source, mirrored.source_broker);
        let mut records = 0;
        while !is_interrupted() {
            let read = match read_batches(&self.source, id, log.clone(), true).await {
                Ok(Some(read)) => read,
                Ok(None) => return Ok(Some(log.start - records)),
                Err(error) if self.is_empty_tail(id, log.start, &error).await => {
                    return Ok(Some(log.start - records));
                }
                Err(error) => return Err(LinkerError::cluster(Side::Source, format!("count {id}"))(error)),
            };
            let bytes = read.records.len() as u64;
            log.start = read.next_offset();
            records += read.into_committed().map(|batch| i64::from(batch.record_count())).sum::<i64>();
            backlog.charge(bytes, self.env.elapsed());
            self.env.sleep(pace.after(bytes, None, self.env.elapsed())).await;
            backlog.turn(&self.env).await;
        }
        Ok(None)
    }

    /// Compaction can leave offsets without batches at the end of a log, where a fetch returns nothing.
    async fn is_empty_tail(&self, id: &TopicPartition, offset: i64, error: &ClientError) -> bool {
        if error.code() != Some(ResponseError::RequestTimedOut) {
            return false;
        }
        let tails = empty_tails(&self.source, &[(id.clone(), offset)]).await;
        tails.is_ok_and(|tails| matches!(tails.get(id), Some(Ok(Some(_)))))
    }
}
