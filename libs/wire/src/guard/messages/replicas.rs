//! Replicas and leaders of partitions: reassignment and election.

use super::super::schema::*;

api! {
    name: ELECT_LEADERS, key: 43;
    request: elect_leaders_request::ElectLeadersRequest, versions: 0..=2, flexible_from: 2 {
        election_type: I8, from 1;
        topic_partitions: [TopicPartitions {
            topic: TEXT;
            partitions: [I32];
        }], nullable;
        timeout_ms: I32;
    }
    response: elect_leaders_response::ElectLeadersResponse, versions: 0..=2, flexible_from: 2 {
        throttle_time_ms: I32;
        error_code: I16, from 1;
        replica_election_results: [ReplicaElectionResult {
            topic: TEXT;
            partition_result: [PartitionResult {
                partition_id: I32;
                error_code: I16;
                error_message: TEXT, nullable;
            }];
        }];
    }
}

api! {
    name: ALTER_PARTITION_REASSIGNMENTS, key: 45;
    request: alter_partition_reassignments_request::AlterPartitionReassignmentsRequest,
    versions: 0..=1, flexible_from: 0 {
        timeout_ms: I32;
        allow_replication_factor_change: BOOL, from 1;
        topics: [ReassignableTopic {
            name: TEXT;
            partitions: [ReassignablePartition {
                partition_index: I32;
                replicas: [I32], nullable;
            }];
        }];
    }
    response: alter_partition_reassignments_response::AlterPartitionReassignmentsResponse,
    versions: 0..=1, flexible_from: 0 {
        throttle_time_ms: I32;
        allow_replication_factor_change: BOOL, from 1;
        error_code: I16;
        error_message: TEXT, nullable;
        responses: [ReassignableTopicResponse {
            name: TEXT;
            partitions: [ReassignablePartitionResponse {
                partition_index: I32;
                error_code: I16;
                error_message: TEXT, nullable;
            }];
        }];
    }
}

api! {
    name: LIST_PARTITION_REASSIGNMENTS, key: 46;
    request: list_partition_reassignments_request::ListPartitionReassignmentsRequest,
    versions: 0..=0, flexible_from: 0 {
        timeout_ms: I32;
        topics: [ListPartitionReassignmentsTopics {
            name: TEXT;
            partition_indexes: [I32];
        }], nullable;
    }
    response: list_partition_reassignments_response::ListPartitionReassignmentsResponse,
    versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        error_message: TEXT, nullable;
        topics: [OngoingTopicReassignment {
            name: TEXT;
            partitions: [OngoingPartitionReassignment {
                partition_index: I32;
                replicas: [I32];
                adding_replicas: [I32];
                removing_replicas: [I32];
            }];
        }];
    }
}
