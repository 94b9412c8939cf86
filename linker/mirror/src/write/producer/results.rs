//! A broker's result for one batch, in a form that needs no record bytes, so that a worker can report it. Pure.

use std::collections::HashMap;
use std::ops::Range;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use serde::{Deserialize, Serialize};
use towpath_wire::client::TopicPartition;

use crate::outgoing_batches::{OutgoingBatch, SizeLimit};

/// Records that a broker has appended at consecutive offsets.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Appended {
    /// The origin's offset of the first record.
    pub from: i64,
    pub offsets: Range<i64>,
    pub bytes: u64,
    pub timestamp_ms: i64,
    pub log_start: i64,
}

impl Appended {
    /// Includes the link's next batch, unless other records lie between them.
    pub fn extend(&mut self, next: &Appended) -> bool {
        let is_adjacent = self.offsets.end == next.offsets.start;
        if is_adjacent {
            self.offsets.end = next.offsets.end;
            self.bytes += next.bytes;
            self.timestamp_ms = self.timestamp_ms.max(next.timestamp_ms);
            self.log_start = next.log_start;
        }
        is_adjacent
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Rejection {
    /// The origin's offset of the first record.
    pub from: i64,
    pub error_code: i16,
    pub message: Option<String>,
    pub merged_batches: usize,
    /// Set if the batch is too large, and can be split.
    pub lower_limit: Option<SizeLimit>,
    /// After MESSAGE_TOO_LARGE, the `max.message.bytes` that would admit the batch.
    pub stored_bytes_max: usize,
}

pub(crate) struct PartitionResponses<'a>(HashMap<(&'a str, i32), &'a PartitionProduceResponse>);

impl<'a> PartitionResponses<'a> {
    pub fn of(response: &'a ProduceResponse) -> PartitionResponses<'a> {
        let mut partitions = HashMap::new();
        for topic in &response.responses {
            for partition in &topic.partition_responses {
                partitions.insert((topic.name.as_str(), partition.index), partition);
            }
        }
        PartitionResponses(partitions)
    }

    /// The result for `outgoing`, which was merged from this many batches under `limit`.
    pub fn result(
        &self,
        id: &TopicPartition,
        outgoing: &OutgoingBatch,
        merged_batches: usize,
        mut limit: SizeLimit,
    ) -> Result<Appended, Rejection> {
        let missing =
            PartitionProduceResponse::default().with_error_code(ResponseError::RequestTimedOut.code());
        let response = self.0.get(&(id.topic.as_str(), id.partition)).copied().unwrap_or(&missing);
        let from = outgoing.offsets.start;
        let Some(error) = ResponseError::try_from_code(response.error_code) else {
            return Ok(Appended {
                from,
                offsets: response.base_offset..response.base_offset + outgoing.records(),
                bytes: outgoing.batch.size_bytes() as u64,
                timestamp_ms: outgoing.batch.max_timestamp_ms(),
                log_start: response.log_start_offset,
            });
        };
        let can_split = limit.lower(error, outgoing);
        Err(Rejection {
            from,
            error_code: response.error_code,
            message: response.error_message.as_ref().map(ToString::to_string),
            merged_batches,
            lower_limit: can_split.then_some(limit),
            stored_bytes_max: if error == ResponseError::MessageTooLarge {
                outgoing.stored_bytes_max()
            } else {
                0
            },
        })
    }
}
