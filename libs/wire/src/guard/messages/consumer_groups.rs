//! Groups of the consumer protocol (KIP-848).

use super::super::schema::*;

api! {
    name: CONSUMER_GROUP_HEARTBEAT, key: 68;
    request: consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest,
    versions: 0..=1, flexible_from: 0 {
        group_id: TEXT;
        member_id: TEXT;
        member_epoch: I32;
        instance_id: TEXT, nullable;
        rack_id: TEXT, nullable;
        rebalance_timeout_ms: I32;
        subscribed_topic_names: [TEXT], nullable;
        subscribed_topic_regex: TEXT, nullable, from 1;
        server_assignor: TEXT, nullable;
        topic_partitions: [TopicPartitions {
            topic_id: UUID;
            partitions: [I32];
        }], nullable;
    }
    response: consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse,
    versions: 0..=1, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        error_message: TEXT, nullable;
        member_id: TEXT, nullable;
        member_epoch: I32;
        heartbeat_interval_ms: I32;
        assignment: (Assignment {
            topic_partitions: [TopicPartitions {
                topic_id: UUID;
                partitions: [I32];
            }];
        }), nullable;
    }
}

api! {
    name: CONSUMER_GROUP_DESCRIBE, key: 69;
    request: consumer_group_describe_request::ConsumerGroupDescribeRequest,
    versions: 0..=1, flexible_from: 0 {
        group_ids: [TEXT];
        include_authorized_operations: BOOL;
    }
    response: consumer_group_describe_response::ConsumerGroupDescribeResponse,
    versions: 0..=1, flexible_from: 0 {
        throttle_time_ms: I32;
        groups: [DescribedGroup {
            error_code: I16;
            error_message: TEXT, nullable;
            group_id: TEXT;
            group_state: TEXT;
            group_epoch: I32;
            assignment_epoch: I32;
            assignor_name: TEXT;
            members: [Member {
                member_id: TEXT;
                instance_id: TEXT, nullable;
                rack_id: TEXT, nullable;
                member_epoch: I32;
                client_id: TEXT;
                client_host: TEXT;
                subscribed_topic_names: [TEXT];
                subscribed_topic_regex: TEXT, nullable;
                assignment: (Assignment {
                    topic_partitions: [TopicPartitions {
                        topic_id: UUID;
                        topic_name: TEXT;
                        partitions: [I32];
                    }];
                });
                target_assignment: (Assignment {
                    topic_partitions: [TopicPartitions {
                        topic_id: UUID;
                        topic_name: TEXT;
                        partitions: [I32];
                    }];
                });
                member_type: I8, from 1;
            }];
            authorized_operations: I32;
        }];
    }
}
