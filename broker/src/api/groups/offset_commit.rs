//! OffsetCommit: handled by the group coordinator in [`crate::group`].

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::group::{Commit, CommittedOffset, Forwarder};
use crate::state::BrokerState;

/// Versions 2 to 4 carry a retention time.
const RETENTION_UNTIL: i16 = 4;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let access = broker.authorizer.access(ctx, "OffsetCommit");
    // The group's refusal, or that of each topic.
    let group = access.check(Operation::Read, Resource::group(&request.group_id));
    let allowed: Vec<Result<(), ResponseError>> = request
        .topics
        .iter()
        .map(|topic| group.and_then(|()| access.check(Operation::Read, Resource::topic(&topic.name))))
        .collect();
    let accepted = request.topics.iter().zip(&allowed).filter(|(_, allowed)| allowed.is_ok());
    let offsets = accepted.flat_map(|(topic, _)| {
        topic.partitions.iter().map(|partition| CommittedOffset {
            topic: topic.name.to_string(),
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata.as_ref().map(|text| text.to_string()).unwrap_or_default(),
        })
    });
    let commit = Commit {
        version,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(|id| id.to_string()),
        generation: request.generation_id_or_member_epoch,
        retention_ms: if version <= RETENTION_UNTIL { request.retention_time_ms } else { -1 },
        offsets: offsets.collect(),
    };
    // The coordinator hears of no commit that is refused altogether.
    let refused = group.is_err() || !allowed.is_empty() && allowed.iter().all(Result::is_err);
    let results = if refused {
        Vec::new()
    } else {
        broker.groups.await_loaded(&request.group_id).await;
        match Forwarder::of(broker, ctx, &request.group_id) {
            Some(forwarder) => Box::pin(forwarder.commit(commit)).await,
            None => broker.groups.commit(&request.group_id, commit).await,
        }
    };
    let mut results = results.into_iter();
    let topics = request.topics.iter().zip(allowed).map(|(topic, allowed)| {
        let partitions = topic.partitions.iter().map(|partition| {
            // One result per accepted offset, in their order.
            let result = allowed.and_then(|()| results.next().unwrap_or(Ok(())));
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(result.err().map_or(0, |error| error.code()))
        });
        OffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}
