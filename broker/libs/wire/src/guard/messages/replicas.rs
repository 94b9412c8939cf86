//! Replicas and leaders of partitions: reassignment and election.

use kafka_protocol::messages as m;

use super::super::schema::*;

pub(super) static ELECT_LEADERS: Api = api(
    43,
    message(
        0,
        2,
        2,
        structure::<m::elect_leaders_request::ElectLeadersRequest>(&[
            field("election_type", I8).from(1),
            field(
                "topic_partitions",
                nullable_array(&structure::<m::elect_leaders_request::TopicPartitions>(&[
                    field("topic", TEXT),
                    field("partitions", array(&I32)),
                ])),
            ),
            field("timeout_ms", I32),
        ]),
    ),
    message(
        0,
        2,
        2,
        structure::<m::elect_leaders_response::ElectLeadersResponse>(&[
            field("throttle_time_ms", I32),
            field("error_code", I16).from(1),
            field(
                "replica_election_results",
                array(&structure::<m::elect_leaders_response::ReplicaElectionResult>(&[
                    field("topic", TEXT),
                    field(
                        "partition_result",
                        array(&structure::<m::elect_leaders_response::PartitionResult>(&[
                            field("partition_id", I32),
                            field("error_code", I16),
                            field("error_message", NULLABLE_TEXT),
                        ])),
                    ),
                ])),
            ),
        ]),
    ),
);

pub(super) static ALTER_PARTITION_REASSIGNMENTS: Api = api(
    45,
    message(
        0,
        1,
        0,
        structure::<m::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest>(&[
            field("timeout_ms", I32),
            field("allow_replication_factor_change", BOOL).from(1),
            field(
                "topics",
                array(&structure::<m::alter_partition_reassignments_request::ReassignableTopic>(&[
                    field("name", TEXT),
                    field(
                        "partitions",
                        array(&structure::<m::alter_partition_reassignments_request::ReassignablePartition>(
                            &[field("partition_index", I32), field("replicas", nullable_array(&I32))],
                        )),
                    ),
                ])),
            ),
        ]),
    ),
    message(
        0,
        1,
        0,
        structure::<m::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse>(&[
            field("throttle_time_ms", I32),
            field("allow_replication_factor_change", BOOL).from(1),
            field("error_code", I16),
            field("error_message", NULLABLE_TEXT),
            field(
                "responses",
                array(&structure::<m::alter_partition_reassignments_response::ReassignableTopicResponse>(&[
                    field("name", TEXT),
                    field(
                        "partitions",
                        array(&structure::<
                            m::alter_partition_reassignments_response::ReassignablePartitionResponse,
                        >(&[
                            field("partition_index", I32),
                            field("error_code", I16),
                            field("error_message", NULLABLE_TEXT),
                        ])),
                    ),
                ])),
            ),
        ]),
    ),
);

pub(super) static LIST_PARTITION_REASSIGNMENTS: Api = api(
    46,
    message(
        0,
        0,
        0,
        structure::<m::list_partition_reassignments_request::ListPartitionReassignmentsRequest>(&[
            field("timeout_ms", I32),
            field(
                "topics",
                nullable_array(&structure::<
                    m::list_partition_reassignments_request::ListPartitionReassignmentsTopics,
                >(&[
                    field("name", TEXT),
                    field("partition_indexes", array(&I32)),
                ])),
            ),
        ]),
    ),
    message(
        0,
        0,
        0,
        structure::<m::list_partition_reassignments_response::ListPartitionReassignmentsResponse>(&[
            field("throttle_time_ms", I32),
            field("error_code", I16),
            field("error_message", NULLABLE_TEXT),
            field(
                "topics",
                array(&structure::<m::list_partition_reassignments_response::OngoingTopicReassignment>(&[
                    field("name", TEXT),
                    field(
                        "partitions",
                        array(&structure::<
                            m::list_partition_reassignments_response::OngoingPartitionReassignment,
                        >(&[
                            field("partition_index", I32),
                            field("replicas", array(&I32)),
                            field("adding_replicas", array(&I32)),
                            field("removing_replicas", array(&I32)),
                        ])),
                    ),
                ])),
            ),
        ]),
    ),
);
