//! Committed offsets.

use super::super::schema::*;

api! {
    name: OFFSET_COMMIT, key: 8;
    request: offset_commit_request::OffsetCommitRequest, versions: 0..=9, flexible_from: 8 {
        group_id: TEXT;
        generation_id_or_member_epoch: I32, from 1, default -1;
        member_id: TEXT, from 1;
        group_instance_id: TEXT, nullable, from 7;
        retention_time_ms: I64, from 2, to 4, default -1;
        topics: [OffsetCommitRequestTopic {
            name: TEXT;
            partitions: [OffsetCommitRequestPartition {
                partition_index: I32;
                committed_offset: I64;
                committed_leader_epoch: I32, from 6;
                commit_timestamp: I64, from 1, to 1;
                committed_metadata: TEXT, nullable;
            }];
        }];
    }
    response: offset_commit_response::OffsetCommitResponse, versions: 2..=10, flexible_from: 8 {
        throttle_time_ms: I32, from 3;
        topics: [OffsetCommitResponseTopic {
            name: TEXT, to 9;
            topic_id: UUID, from 10;
            partitions: [OffsetCommitResponsePartition {
                partition_index: I32;
                error_code: I16;
            }];
        }];
    }
}

api! {
    name: OFFSET_FETCH, key: 9;
    request: offset_fetch_request::OffsetFetchRequest, versions: 0..=9, flexible_from: 6 {
        group_id: TEXT, to 7;
        topics: [OffsetFetchRequestTopic {
            name: TEXT, to 7;
            partition_indexes: [I32], to 7;
        }], nullable, to 7;
        groups: [OffsetFetchRequestGroup {
            group_id: TEXT, from 8;
            member_id: TEXT, nullable, from 9;
            member_epoch: I32, from 9;
            topics: [OffsetFetchRequestTopics {
                name: TEXT, from 8;
                partition_indexes: [I32], from 8;
            }], nullable, from 8;
        }], from 8;
        require_stable: BOOL, from 7;
    }
    response: offset_fetch_response::OffsetFetchResponse, versions: 1..=10, flexible_from: 6 {
        throttle_time_ms: I32, from 3;
        topics: [OffsetFetchResponseTopic {
            name: TEXT, to 7;
            partitions: [OffsetFetchResponsePartition {
                partition_index: I32, to 7;
                committed_offset: I64, to 7;
                committed_leader_epoch: I32, from 5, to 7;
                metadata: TEXT, nullable, to 7;
                error_code: I16, to 7;
            }], to 7;
        }], to 7;
        error_code: I16, from 2, to 7;
        groups: [OffsetFetchResponseGroup {
            group_id: TEXT, from 8;
            topics: [OffsetFetchResponseTopics {
                name: TEXT, from 8, to 9;
                topic_id: UUID, from 10;
                partitions: [OffsetFetchResponsePartitions {
                    partition_index: I32, from 8;
                    committed_offset: I64, from 8;
                    committed_leader_epoch: I32, from 8;
                    metadata: TEXT, nullable, from 8;
                    error_code: I16, from 8;
                }], from 8;
            }], from 8;
            error_code: I16, from 8;
        }], from 8;
    }
}

api! {
    name: TXN_OFFSET_COMMIT, key: 28;
    request: txn_offset_commit_request::TxnOffsetCommitRequest, versions: 0..=5, flexible_from: 3 {
        transactional_id: TEXT;
        group_id: TEXT;
        producer_id: I64;
        producer_epoch: I16;
        generation_id: I32, from 3;
        member_id: TEXT, from 3;
        group_instance_id: TEXT, nullable, from 3;
        topics: [TxnOffsetCommitRequestTopic {
            name: TEXT;
            partitions: [TxnOffsetCommitRequestPartition {
                partition_index: I32;
                committed_offset: I64;
                committed_leader_epoch: I32, from 2;
                committed_metadata: TEXT, nullable;
            }];
        }];
    }
    response: txn_offset_commit_response::TxnOffsetCommitResponse, versions: 0..=5, flexible_from: 3 {
        throttle_time_ms: I32;
        topics: [TxnOffsetCommitResponseTopic {
            name: TEXT;
            partitions: [TxnOffsetCommitResponsePartition {
                partition_index: I32;
                error_code: I16;
            }];
        }];
    }
}

api! {
    name: OFFSET_DELETE, key: 47;
    request: offset_delete_request::OffsetDeleteRequest, versions: 0..=0, flexible_from: NEVER {
        group_id: TEXT;
        topics: [OffsetDeleteRequestTopic {
            name: TEXT;
            partitions: [OffsetDeleteRequestPartition {
                partition_index: I32;
            }];
        }];
    }
    response: offset_delete_response::OffsetDeleteResponse, versions: 0..=0, flexible_from: NEVER {
        error_code: I16;
        throttle_time_ms: I32;
        topics: [OffsetDeleteResponseTopic {
            name: TEXT;
            partitions: [OffsetDeleteResponsePartition {
                partition_index: I32;
                error_code: I16;
            }];
        }];
    }
}
