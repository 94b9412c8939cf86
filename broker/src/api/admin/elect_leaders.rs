//! ElectLeaders: partitions move to their preferred leader by themselves, so an election is never needed.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use crate::api::api_error::{ApiError, check_partition_exists};
use crate::client::ClientContext;
use crate::state::BrokerState;

/// Answers one ElectLeaders request. A request for all partitions gets those that had an election: none.
pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    _version: i16,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let image = broker.metadata.image();
    let topics = request.topic_partitions.unwrap_or_default().into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            let refused = match check_partition_exists(&image, &topic.topic, *index) {
                Ok(()) => {
                    ApiError::new(ResponseError::ElectionNotNeeded, "the partition has its preferred leader")
                }
                Err(refused) => refused,
            };
            PartitionResult::default()
                .with_partition_id(*index)
                .with_error_code(refused.code())
                .with_error_message(refused.text())
        });
        let partitions = partitions.collect();
        ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(partitions)
    });
    ElectLeadersResponse::default().with_replica_election_results(topics.collect())
}
