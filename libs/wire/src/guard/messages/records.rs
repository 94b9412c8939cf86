//! Producing, fetching and finding records.

use super::super::schema::*;

api! {
    name: PRODUCE, key: 0;
    request: produce_request::ProduceRequest, versions: 0..=13, flexible_from: 9 {
        transactional_id: TEXT, nullable, from 3;
        acks: I16;
        timeout_ms: I32;
        topic_data: [TopicProduceData {
            name: TEXT, to 12;
            topic_id: UUID, from 13;
            partition_data: [PartitionProduceData {
                index: I32;
                records: BLOB, nullable;
            }];
        }];
    }
    response: produce_response::ProduceResponse, versions: 3..=13, flexible_from: 9 {
        responses: [TopicProduceResponse {
            name: TEXT, to 12;
            topic_id: UUID, from 13;
            partition_responses: [PartitionProduceResponse {
                index: I32;
                error_code: I16;
                base_offset: I64;
                log_append_time_ms: I64;
                log_start_offset: I64, from 5;
                record_errors: [BatchIndexAndErrorMessage {
                    batch_index: I32, from 8;
                    batch_index_error_message: TEXT, nullable, from 8;
                }], from 8;
                error_message: TEXT, nullable, from 8;
                current_leader: (LeaderIdAndEpoch {
                    leader_id: I32, from 10;
                    leader_epoch: I32, from 10;
                }), from 10, tag 0;
            }];
        }];
        throttle_time_ms: I32;
        node_endpoints: [NodeEndpoint {
            node_id: I32, from 10;
            host: TEXT, from 10;
            port: I32, from 10;
            rack: TEXT, nullable, from 10;
        }], from 10, tag 0;
    }
}

api! {
    name: FETCH, key: 1;
    request: fetch_request::FetchRequest, versions: 4..=18, flexible_from: 12 {
        replica_id: I32, to 14;
        max_wait_ms: I32;
        min_bytes: I32;
        max_bytes: I32;
        isolation_level: I8;
        session_id: I32, from 7;
        session_epoch: I32, from 7;
        topics: [FetchTopic {
            topic: TEXT, to 12;
            topic_id: UUID, from 13;
            partitions: [FetchPartition {
                partition: I32;
                current_leader_epoch: I32, from 9;
                fetch_offset: I64;
                last_fetched_epoch: I32, from 12;
                log_start_offset: I64, from 5;
                partition_max_bytes: I32;
                replica_directory_id: UUID, from 17, tag 0;
                high_watermark: I64, from 18, tag 1;
            }];
        }];
        forgotten_topics_data: [ForgottenTopic {
            topic: TEXT, from 7, to 12;
            topic_id: UUID, from 13;
            partitions: [I32], from 7;
        }], from 7;
        rack_id: TEXT, from 11;
        cluster_id: TEXT, nullable, tag 0;
        replica_state: (ReplicaState {
            replica_id: I32, from 15;
            replica_epoch: I64, from 15;
        }), from 15, tag 1;
    }
    response: fetch_response::FetchResponse, versions: 4..=18, flexible_from: 12 {
        throttle_time_ms: I32;
        error_code: I16, from 7;
        session_id: I32, from 7;
        responses: [FetchableTopicResponse {
            topic: TEXT, to 12;
            topic_id: UUID, from 13;
            partitions: [PartitionData {
                partition_index: I32;
                error_code: I16;
                high_watermark: I64;
                last_stable_offset: I64;
                log_start_offset: I64, from 5;
                aborted_transactions: [AbortedTransaction {
                    producer_id: I64;
                    first_offset: I64;
                }], nullable;
                preferred_read_replica: I32, from 11;
                records: BLOB, nullable;
                diverging_epoch: (EpochEndOffset {
                    epoch: I32, from 12;
                    end_offset: I64, from 12;
                }), tag 0;
                current_leader: (LeaderIdAndEpoch {
                    leader_id: I32, from 12;
                    leader_epoch: I32, from 12;
                }), tag 1;
                snapshot_id: (SnapshotId {
                    end_offset: I64;
                    epoch: I32;
                }), tag 2;
            }];
        }];
        node_endpoints: [NodeEndpoint {
            node_id: I32, from 16;
            host: TEXT, from 16;
            port: I32, from 16;
            rack: TEXT, nullable, from 16;
        }], from 16, tag 0;
    }
}

api! {
    name: LIST_OFFSETS, key: 2;
    request: list_offsets_request::ListOffsetsRequest, versions: 0..=10, flexible_from: 6 {
        replica_id: I32;
        isolation_level: I8, from 2;
        topics: [ListOffsetsTopic {
            name: TEXT;
            partitions: [ListOffsetsPartition {
                partition_index: I32;
                current_leader_epoch: I32, from 4;
                timestamp: I64;
                max_num_offsets: I32, to 0;
            }];
        }];
        timeout_ms: I32, from 10;
    }
    response: list_offsets_response::ListOffsetsResponse, versions: 1..=10, flexible_from: 6 {
        throttle_time_ms: I32, from 2;
        topics: [ListOffsetsTopicResponse {
            name: TEXT;
            partitions: [ListOffsetsPartitionResponse {
                partition_index: I32;
                error_code: I16;
                timestamp: I64;
                offset: I64;
                leader_epoch: I32, from 4;
            }];
        }];
    }
}

api! {
    name: DELETE_RECORDS, key: 21;
    request: delete_records_request::DeleteRecordsRequest, versions: 0..=2, flexible_from: 2 {
        topics: [DeleteRecordsTopic {
            name: TEXT;
            partitions: [DeleteRecordsPartition {
                partition_index: I32;
                offset: I64;
            }];
        }];
        timeout_ms: I32;
    }
    response: delete_records_response::DeleteRecordsResponse, versions: 0..=2, flexible_from: 2 {
        throttle_time_ms: I32;
        topics: [DeleteRecordsTopicResult {
            name: TEXT;
            partitions: [DeleteRecordsPartitionResult {
                partition_index: I32;
                low_watermark: I64;
                error_code: I16;
            }];
        }];
    }
}

api! {
    name: OFFSET_FOR_LEADER_EPOCH, key: 23;
    request: offset_for_leader_epoch_request::OffsetForLeaderEpochRequest, versions: 0..=4, flexible_from: 4 {
        replica_id: I32, from 3;
        topics: [OffsetForLeaderTopic {
            topic: TEXT;
            partitions: [OffsetForLeaderPartition {
                partition: I32;
                current_leader_epoch: I32, from 2, default -1;
                leader_epoch: I32;
            }];
        }];
    }
    response: offset_for_leader_epoch_response::OffsetForLeaderEpochResponse,
    versions: 2..=4, flexible_from: 4 {
        throttle_time_ms: I32, from 2;
        topics: [OffsetForLeaderTopicResult {
            topic: TEXT;
            partitions: [EpochEndOffset {
                error_code: I16;
                partition: I32;
                leader_epoch: I32, from 1;
                end_offset: I64;
            }];
        }];
    }
}
