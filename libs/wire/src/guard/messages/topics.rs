//! Creating, changing and deleting topics and configs.

use super::super::schema::*;

api! {
    name: CREATE_TOPICS, key: 19;
    request: create_topics_request::CreateTopicsRequest, versions: 0..=7, flexible_from: 5 {
        topics: [CreatableTopic {
            name: TEXT;
            num_partitions: I32;
            replication_factor: I16;
            assignments: [CreatableReplicaAssignment {
                partition_index: I32;
                broker_ids: [I32];
            }];
            configs: [CreatableTopicConfig {
                name: TEXT;
                value: TEXT, nullable;
            }];
        }];
        timeout_ms: I32;
        validate_only: BOOL, from 1;
    }
    response: create_topics_response::CreateTopicsResponse, versions: 2..=7, flexible_from: 5 {
        throttle_time_ms: I32, from 2;
        topics: [CreatableTopicResult {
            name: TEXT;
            topic_id: UUID, from 7;
            error_code: I16;
            error_message: TEXT, nullable, from 1;
            num_partitions: I32, from 5;
            replication_factor: I16, from 5;
            configs: [CreatableTopicConfigs {
                name: TEXT, from 5;
                value: TEXT, nullable, from 5;
                read_only: BOOL, from 5;
                config_source: I8, from 5;
                is_sensitive: BOOL, from 5;
            }], nullable, from 5;
            topic_config_error_code: I16, tag 0;
        }];
    }
}

api! {
    name: DELETE_TOPICS, key: 20;
    request: delete_topics_request::DeleteTopicsRequest, versions: 0..=6, flexible_from: 4 {
        topics: [DeleteTopicState {
            name: TEXT, nullable, from 6;
            topic_id: UUID, from 6;
        }], from 6;
        topic_names: [TEXT], to 5;
        timeout_ms: I32;
    }
    response: delete_topics_response::DeleteTopicsResponse, versions: 1..=6, flexible_from: 4 {
        throttle_time_ms: I32, from 1;
        responses: [DeletableTopicResult {
            name: TEXT, nullable;
            topic_id: UUID, from 6;
            error_code: I16;
            error_message: TEXT, nullable, from 5;
        }];
    }
}

api! {
    name: DESCRIBE_CONFIGS, key: 32;
    request: describe_configs_request::DescribeConfigsRequest, versions: 0..=4, flexible_from: 4 {
        resources: [DescribeConfigsResource {
            resource_type: I8;
            resource_name: TEXT;
            configuration_keys: [TEXT], nullable;
        }];
        include_synonyms: BOOL, from 1;
        include_documentation: BOOL, from 3;
    }
    response: describe_configs_response::DescribeConfigsResponse, versions: 1..=4, flexible_from: 4 {
        throttle_time_ms: I32;
        results: [DescribeConfigsResult {
            error_code: I16;
            error_message: TEXT, nullable;
            resource_type: I8;
            resource_name: TEXT;
            configs: [DescribeConfigsResourceResult {
                name: TEXT;
                value: TEXT, nullable;
                read_only: BOOL;
                config_source: I8;
                is_sensitive: BOOL;
                synonyms: [DescribeConfigsSynonym {
                    name: TEXT;
                    value: TEXT, nullable;
                    source: I8;
                }];
                config_type: I8, from 3;
                documentation: TEXT, nullable, from 3;
            }];
        }];
    }
}

api! {
    name: ALTER_CONFIGS, key: 33;
    request: alter_configs_request::AlterConfigsRequest, versions: 0..=2, flexible_from: 2 {
        resources: [AlterConfigsResource {
            resource_type: I8;
            resource_name: TEXT;
            configs: [AlterableConfig {
                name: TEXT;
                value: TEXT, nullable;
            }];
        }];
        validate_only: BOOL;
    }
    response: alter_configs_response::AlterConfigsResponse, versions: 0..=2, flexible_from: 2 {
        throttle_time_ms: I32;
        responses: [AlterConfigsResourceResponse {
            error_code: I16;
            error_message: TEXT, nullable;
            resource_type: I8;
            resource_name: TEXT;
        }];
    }
}

api! {
    name: CREATE_PARTITIONS, key: 37;
    request: create_partitions_request::CreatePartitionsRequest, versions: 0..=3, flexible_from: 2 {
        topics: [CreatePartitionsTopic {
            name: TEXT;
            count: I32;
            assignments: [CreatePartitionsAssignment {
                broker_ids: [I32];
            }], nullable;
        }];
        timeout_ms: I32;
        validate_only: BOOL;
    }
    response: create_partitions_response::CreatePartitionsResponse, versions: 0..=3, flexible_from: 2 {
        throttle_time_ms: I32;
        results: [CreatePartitionsTopicResult {
            name: TEXT;
            error_code: I16;
            error_message: TEXT, nullable;
        }];
    }
}

api! {
    name: INCREMENTAL_ALTER_CONFIGS, key: 44;
    request: incremental_alter_configs_request::IncrementalAlterConfigsRequest,
    versions: 0..=1, flexible_from: 1 {
        resources: [AlterConfigsResource {
            resource_type: I8;
            resource_name: TEXT;
            configs: [AlterableConfig {
                name: TEXT;
                config_operation: I8;
                value: TEXT, nullable;
            }];
        }];
        validate_only: BOOL;
    }
    response: incremental_alter_configs_response::IncrementalAlterConfigsResponse,
    versions: 0..=1, flexible_from: 1 {
        throttle_time_ms: I32;
        responses: [AlterConfigsResourceResponse {
            error_code: I16;
            error_message: TEXT, nullable;
            resource_type: I8;
            resource_name: TEXT;
        }];
    }
}
