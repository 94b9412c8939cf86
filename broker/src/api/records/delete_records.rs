//! DeleteRecords: deletes all records before an offset.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use tokio::time::timeout;

use crate::acl::{Operation, Resource};
use crate::api::topics::partition_of;
use crate::client::ClientContext;
use crate::metadata::Image;
use crate::metadata::config::{BrokerDefaults, TopicSettings};
use crate::state::BrokerState;

/// Answers one DeleteRecords request. Each partition succeeds or fails alone.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let access = broker.authorizer.access(ctx, "DeleteRecords");
    let image = broker.metadata.image();
    let until = broker.env.elapsed() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let allowed = access.check(Operation::Delete, Resource::topic(&topic.name));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let deleted = match allowed {
                Ok(()) => delete(broker, &image, &topic.name, asked, until).await,
                Err(error) => Err(error.code()),
            };
            let result = DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
            partitions.push(match deleted {
                Ok(log_start) => result.with_low_watermark(log_start),
                Err(code) => result.with_low_watermark(-1).with_error_code(code),
            });
        }
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

async fn delete(
    broker: &BrokerState,
    image: &Image,
    name: &str,
    asked: &DeleteRecordsPartition,
    until: Duration,
) -> Result<i64, i16> {
    let topic = image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition.code())?;
    // As in Kafka: refused where `cleanup.policy` is only `compact`.
    let defaults = BrokerDefaults::of(&image.broker_configs, broker.config.node_id);
    if !TopicSettings::of(&topic.configs, defaults).cleanup.delete {
        return Err(ResponseError::PolicyViolation.code());
    }
    let partition = partition_of(broker, topic, asked.partition_index).map_err(|error| error.code())?;
    let end = partition.offsets().high_watermark;
    let before = if asked.offset == -1 { end } else { asked.offset };
    if topic.is_written_back() && before <= end {
        // The source is to have the same offsets, so it gets these records first.
        let mut written_back = partition.written_back.subscribe();
        // The link reports nothing more after a producer rollback. The waiting request would block the
        // connection of Kafka Streams' admin client, which its next assignment needs.
        let has_ended = |image: &Image| !image.topic(name).is_some_and(|topic| topic.is_written_back());
        let decided = async {
            tokio::select! {
                _ = written_back.wait_for(|end| *end >= before) => {}
                () = broker.metadata.wait_for(has_ended) => {}
            }
        };
        timeout(until.saturating_sub(broker.env.elapsed()), decided)
            .await
            .map_err(|_| ResponseError::RequestTimedOut.code())?;
    }
    let log_start = partition.delete_records(before).await.map_err(|error| {
        tracing::debug!(%error, "cannot delete records");
        error.code()
    })?;
    if topic.is_written_back() {
        // Retention may have advanced the log start further, and the link must not repeat that on the source.
        partition.note_deleted(before);
        // The next owner may have received the partition without this note, so the client must repeat the
        // request there.
        if partition.is_frozen() {
            return Err(ResponseError::NotLeaderOrFollower.code());
        }
    }
    Ok(log_start)
}
