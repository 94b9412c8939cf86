//! The responses to requests that are denied as a whole, because the client lacks a permission on the cluster
//! or because only the linking service may send them. The handlers authorize all other requests per topic or
//! group.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use towpath_wire::private::{
    self, InspectStoreResponse, LinkGroupError, LinkGroupResponse, LinkTopicsResponse,
    MirrorAppendPartitionResponse, MirrorAppendRequest, MirrorAppendResponse, MirrorAppendTopicResponse,
};
use towpath_wire::versions::is_private;

use super::dispatch::{Call, DecodeError, encoded, read, refuse};
use crate::server::{Answer, Response, head};

/// Answers with `error` wherever the response has room for one.
pub fn answer(call: &Call, frame: Bytes, error: ResponseError) -> Answer {
    let body = frame.slice(call.head.body_start..);
    let answered = match call.head.api_key {
        key if is_private(key) => of_a_link(call, body, error),
        key => match ApiKey::try_from(key) {
            Ok(api) => of_kafka(call, api, body, error),
            Err(()) => Ok(refuse(call, &error)),
        },
    };
    // The request passed the guard, so guard and decoder disagree about its layout.
    answered.unwrap_or_else(|error| refuse(call, &error))
}

fn of_a_link(call: &Call, body: Bytes, error: ResponseError) -> Result<Answer, DecodeError> {
    let (code, principal) = (error.code(), &call.client.principal);
    let message = format!("{principal} is not authorized to send the linking service's requests");
    let fix = "add the principal to link_principals in the broker configuration".to_owned();
    let response = if call.head.api_key != private::MIRROR_APPEND {
        let error = Some(LinkGroupError { code, message, fix: Some(fix) });
        Vec::from([match call.head.api_key {
            private::LINK_GROUP => LinkGroupResponse { error, state: None }.encode(),
            private::INSPECT_STORE => InspectStoreResponse { error, ..Default::default() }.encode(),
            private::DESCRIBE_BROKERS => private::DescribeBrokersResponse { error, status: None }.encode(),
            private::TOPIC_USE => private::TopicUseResponse { error, ..Default::default() }.encode(),
            _ => LinkTopicsResponse { error, ..LinkTopicsResponse::default() }.encode(),
        }])
    } else {
        let topics = MirrorAppendRequest::decode(body)?.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| MirrorAppendPartitionResponse {
                index: partition.index,
                error_code: code,
                error_message: Some(format!("{message}; fix: {fix}")),
                log_start: -1,
                log_end: -1,
                high_watermark: -1,
            });
            MirrorAppendTopicResponse { name: topic.name, partitions: partitions.collect() }
        });
        MirrorAppendResponse { topics: topics.collect(), throttle_time_ms: 0 }.encode()
    };
    Ok(Answer::Send(Response::frame(head(call.head.correlation_id, 0, 0), response)))
}

/// As Kafka's `getErrorResponse` of each request.
fn of_kafka(call: &Call, api: ApiKey, b: Bytes, error: ResponseError) -> Result<Answer, DecodeError> {
    let v = call.head.api_version;
    let code = error.code();
    let message = || Some(StrBytes::from_string(error.to_string()));
    Ok(match api {
        ApiKey::AlterClientQuotas => {
            let entries = read::<AlterClientQuotasRequest>(b, v)?.entries.into_iter().map(|entry| {
                let entity = entry.entity.into_iter().map(|entity| {
                    EntityData::default()
                        .with_entity_type(entity.entity_type)
                        .with_entity_name(entity.entity_name)
                });
                EntryData::default()
                    .with_error_code(code)
                    .with_error_message(message())
                    .with_entity(entity.collect())
            });
            let response = AlterClientQuotasResponse::default().with_entries(entries.collect());
            encoded(&call.head, v, &response)
        }
        ApiKey::AlterPartitionReassignments => {
            let topics = read::<AlterPartitionReassignmentsRequest>(b, v)?.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    ReassignablePartitionResponse::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(code)
                        .with_error_message(message())
                });
                let partitions = partitions.collect();
                ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
            });
            let response = AlterPartitionReassignmentsResponse::default()
                .with_error_code(code)
                .with_error_message(message())
                .with_responses(topics.collect());
            encoded(&call.head, v, &response)
        }
        ApiKey::AlterUserScramCredentials => {
            let request: AlterUserScramCredentialsRequest = read(b, v)?;
            let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
            let users = deleted.chain(request.upsertions.into_iter().map(|upsertion| upsertion.name));
            let users: BTreeSet<StrBytes> = users.collect();
            let results = users.into_iter().map(|user| {
                AlterUserScramCredentialsResult::default()
                    .with_user(user)
                    .with_error_code(code)
                    .with_error_message(message())
            });
            let response = AlterUserScramCredentialsResponse::default().with_results(results.collect());
            encoded(&call.head, v, &response)
        }
        ApiKey::CreateAcls => {
            let count = read::<CreateAclsRequest>(b, v)?.creations.len();
            let result = AclCreationResult::default().with_error_code(code).with_error_message(message());
            encoded(&call.head, v, &CreateAclsResponse::default().with_results(vec![result; count]))
        }
        ApiKey::DeleteAcls => {
            let count = read::<DeleteAclsRequest>(b, v)?.filters.len();
            let result =
                DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message());
            encoded(&call.head, v, &DeleteAclsResponse::default().with_filter_results(vec![result; count]))
        }
        ApiKey::DescribeAcls => {
            let response =
                DescribeAclsResponse::default().with_error_code(code).with_error_message(message());
            encoded(&call.head, v, &response)
        }
        ApiKey::DescribeClientQuotas => {
            let response = DescribeClientQuotasResponse::default()
                .with_error_code(code)
                .with_error_message(message())
                .with_entries(None);
            encoded(&call.head, v, &response)
        }
        // The error is left out before version 3; clients see no directories.
        ApiKey::DescribeLogDirs => {
            encoded(&call.head, v, &DescribeLogDirsResponse::default().with_error_code(code))
        }
        ApiKey::DescribeQuorum => {
            let response = DescribeQuorumResponse::default().with_error_code(code);
            encoded(&call.head, v, &if v >= 2 { response.with_error_message(message()) } else { response })
        }
        ApiKey::DescribeUserScramCredentials => {
            let users = read::<DescribeUserScramCredentialsRequest>(b, v)?.users.unwrap_or_default();
            let results = users.into_iter().map(|user| {
                DescribeUserScramCredentialsResult::default()
                    .with_user(user.name)
                    .with_error_code(code)
                    .with_error_message(message())
            });
            let response = DescribeUserScramCredentialsResponse::default()
                .with_error_code(code)
                .with_error_message(message())
                .with_results(results.collect());
            encoded(&call.head, v, &response)
        }
        ApiKey::ElectLeaders => {
            let topics = read::<ElectLeadersRequest>(b, v)?.topic_partitions.unwrap_or_default();
            let results = topics.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|index| {
                    PartitionResult::default()
                        .with_partition_id(*index)
                        .with_error_code(code)
                        .with_error_message(message())
                });
                let partitions = partitions.collect();
                ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(partitions)
            });
            let response = ElectLeadersResponse::default().with_replica_election_results(results.collect());
            encoded(&call.head, v, &if v >= 1 { response.with_error_code(code) } else { response })
        }
        ApiKey::ListConfigResources => {
            encoded(&call.head, v, &ListConfigResourcesResponse::default().with_error_code(code))
        }
        ApiKey::ListPartitionReassignments => {
            let response = ListPartitionReassignmentsResponse::default()
                .with_error_code(code)
                .with_error_message(message());
            encoded(&call.head, v, &response)
        }
        _ => refuse(call, &error),
    })
}
