//! Metadata of the cluster, its brokers and topics, and API versions.

use super::super::schema::*;

api! {
    name: METADATA, key: 3;
    request: metadata_request::MetadataRequest, versions: 0..=13, flexible_from: 9 {
        topics: [MetadataRequestTopic {
            topic_id: UUID, from 10;
            name: TEXT, nullable;
        }], nullable;
        allow_auto_topic_creation: BOOL, from 4;
        include_cluster_authorized_operations: BOOL, from 8, to 10;
        include_topic_authorized_operations: BOOL, from 8;
    }
    response: metadata_response::MetadataResponse, versions: 0..=13, flexible_from: 9 {
        throttle_time_ms: I32, from 3;
        brokers: [MetadataResponseBroker {
            node_id: I32;
            host: TEXT;
            port: I32;
            rack: TEXT, nullable, from 1;
        }];
        cluster_id: TEXT, nullable, from 2;
        controller_id: I32, from 1;
        topics: [MetadataResponseTopic {
            error_code: I16;
            name: TEXT, nullable;
            topic_id: UUID, from 10;
            is_internal: BOOL, from 1;
            partitions: [MetadataResponsePartition {
                error_code: I16;
                partition_index: I32;
                leader_id: I32;
                leader_epoch: I32, from 7;
                replica_nodes: [I32];
                isr_nodes: [I32];
                offline_replicas: [I32], from 5;
            }];
            topic_authorized_operations: I32, from 8;
        }];
        cluster_authorized_operations: I32, from 8, to 10;
        error_code: I16, from 13;
    }
}

api! {
    name: API_VERSIONS, key: 18;
    request: api_versions_request::ApiVersionsRequest, versions: 0..=4, flexible_from: 3 {
        client_software_name: TEXT, from 3;
        client_software_version: TEXT, from 3;
    }
    response: api_versions_response::ApiVersionsResponse, versions: 0..=4, flexible_from: 3 {
        error_code: I16;
        api_keys: [ApiVersion {
            api_key: I16;
            min_version: I16;
            max_version: I16;
        }];
        throttle_time_ms: I32, from 1;
        supported_features: [SupportedFeatureKey {
            name: TEXT, from 3;
            min_version: I16, from 3;
            max_version: I16, from 3;
        }], tag 0;
        finalized_features_epoch: I64, tag 1;
        finalized_features: [FinalizedFeatureKey {
            name: TEXT, from 3;
            max_version_level: I16, from 3;
            min_version_level: I16, from 3;
        }], tag 2;
        zk_migration_ready: BOOL, tag 3;
    }
}

api! {
    name: DESCRIBE_LOG_DIRS, key: 35;
    request: describe_log_dirs_request::DescribeLogDirsRequest, versions: 0..=4, flexible_from: 2 {
        topics: [DescribableLogDirTopic {
            topic: TEXT;
            partitions: [I32];
        }], nullable;
    }
    response: describe_log_dirs_response::DescribeLogDirsResponse, versions: 1..=4, flexible_from: 2 {
        throttle_time_ms: I32;
        error_code: I16, from 3;
        results: [DescribeLogDirsResult {
            error_code: I16;
            log_dir: TEXT;
            topics: [DescribeLogDirsTopic {
                name: TEXT;
                partitions: [DescribeLogDirsPartition {
                    partition_index: I32;
                    partition_size: I64;
                    offset_lag: I64;
                    is_future_key: BOOL;
                }];
            }];
            total_bytes: I64, from 4;
            usable_bytes: I64, from 4;
        }];
    }
}

api! {
    name: DESCRIBE_CLUSTER, key: 60;
    request: describe_cluster_request::DescribeClusterRequest, versions: 0..=2, flexible_from: 0 {
        include_cluster_authorized_operations: BOOL;
        endpoint_type: I8, from 1;
        include_fenced_brokers: BOOL, from 2;
    }
    response: describe_cluster_response::DescribeClusterResponse, versions: 0..=2, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        error_message: TEXT, nullable;
        endpoint_type: I8, from 1;
        cluster_id: TEXT;
        controller_id: I32;
        brokers: [DescribeClusterBroker {
            broker_id: I32;
            host: TEXT;
            port: I32;
            rack: TEXT, nullable;
            is_fenced: BOOL, from 2;
        }];
        cluster_authorized_operations: I32;
    }
}

// The controllers of a KRaft cluster, each with the time of its last fetch (KIP-836).
api! {
    name: DESCRIBE_QUORUM, key: 55;
    request: describe_quorum_request::DescribeQuorumRequest, versions: 0..=2, flexible_from: 0 {
        topics: [TopicData {
            topic_name: TEXT;
            partitions: [PartitionData {
                partition_index: I32;
            }];
        }];
    }
    response: describe_quorum_response::DescribeQuorumResponse, versions: 0..=2, flexible_from: 0 {
        error_code: I16;
        error_message: TEXT, nullable, from 2;
        topics: [TopicData {
            topic_name: TEXT;
            partitions: [PartitionData {
                partition_index: I32;
                error_code: I16;
                error_message: TEXT, nullable, from 2;
                leader_id: I32;
                leader_epoch: I32;
                high_watermark: I64;
                current_voters: [ReplicaState {
                    replica_id: I32;
                    replica_directory_id: UUID, from 2;
                    log_end_offset: I64;
                    last_fetch_timestamp: I64, from 1;
                    last_caught_up_timestamp: I64, from 1;
                }];
                observers: [ReplicaState {
                    replica_id: I32;
                    replica_directory_id: UUID, from 2;
                    log_end_offset: I64;
                    last_fetch_timestamp: I64, from 1;
                    last_caught_up_timestamp: I64, from 1;
                }];
            }];
        }];
        nodes: [Node {
            node_id: I32, from 2;
            listeners: [Listener {
                name: TEXT, from 2;
                host: TEXT, from 2;
                port: U16, from 2;
            }], from 2;
        }], from 2;
    }
}

api! {
    name: LIST_CONFIG_RESOURCES, key: 74;
    request: list_config_resources_request::ListConfigResourcesRequest, versions: 0..=1, flexible_from: 0 {
        resource_types: [I8], from 1;
    }
    response: list_config_resources_response::ListConfigResourcesResponse, versions: 0..=1, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        config_resources: [ConfigResource {
            resource_name: TEXT;
            resource_type: I8, from 1;
        }];
    }
}

api! {
    name: DESCRIBE_TOPIC_PARTITIONS, key: 75;
    request: describe_topic_partitions_request::DescribeTopicPartitionsRequest,
    versions: 0..=0, flexible_from: 0 {
        topics: [TopicRequest {
            name: TEXT;
        }];
        response_partition_limit: I32;
        cursor: (Cursor {
            topic_name: TEXT;
            partition_index: I32;
        }), nullable;
    }
    response: describe_topic_partitions_response::DescribeTopicPartitionsResponse,
    versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        topics: [DescribeTopicPartitionsResponseTopic {
            error_code: I16;
            name: TEXT, nullable;
            topic_id: UUID;
            is_internal: BOOL;
            partitions: [DescribeTopicPartitionsResponsePartition {
                error_code: I16;
                partition_index: I32;
                leader_id: I32;
                leader_epoch: I32;
                replica_nodes: [I32];
                isr_nodes: [I32];
                eligible_leader_replicas: [I32], nullable;
                last_known_elr: [I32], nullable;
                offline_replicas: [I32];
            }];
            topic_authorized_operations: I32;
        }];
        next_cursor: (Cursor {
            topic_name: TEXT;
            partition_index: I32;
        }), nullable;
    }
}
