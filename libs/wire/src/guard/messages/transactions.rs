//! Producer ids and transactions.

use super::super::schema::*;

api! {
    name: INIT_PRODUCER_ID, key: 22;
    request: init_producer_id_request::InitProducerIdRequest, versions: 0..=5, flexible_from: 2 {
        transactional_id: TEXT, nullable;
        transaction_timeout_ms: I32;
        producer_id: I64, from 3;
        producer_epoch: I16, from 3;
    }
    response: init_producer_id_response::InitProducerIdResponse, versions: 0..=6, flexible_from: 2 {
        throttle_time_ms: I32;
        error_code: I16;
        producer_id: I64;
        producer_epoch: I16;
        ongoing_txn_producer_id: I64, from 6;
        ongoing_txn_producer_epoch: I16, from 6;
    }
}

api! {
    name: ADD_PARTITIONS_TO_TXN, key: 24;
    request: add_partitions_to_txn_request::AddPartitionsToTxnRequest, versions: 0..=5, flexible_from: 3 {
        transactions: [AddPartitionsToTxnTransaction {
            transactional_id: TEXT, from 4;
            producer_id: I64, from 4;
            producer_epoch: I16, from 4;
            verify_only: BOOL, from 4;
            topics: [AddPartitionsToTxnTopic {
                name: TEXT;
                partitions: [I32];
            }], from 4;
        }], from 4;
        v3_and_below_transactional_id: TEXT, to 3;
        v3_and_below_producer_id: I64, to 3;
        v3_and_below_producer_epoch: I16, to 3;
        v3_and_below_topics: [AddPartitionsToTxnTopic {
            name: TEXT;
            partitions: [I32];
        }], to 3;
    }
    response: add_partitions_to_txn_response::AddPartitionsToTxnResponse, versions: 0..=5, flexible_from: 3 {
        throttle_time_ms: I32;
        error_code: I16, from 4;
        results_by_transaction: [AddPartitionsToTxnResult {
            transactional_id: TEXT, from 4;
            topic_results: [AddPartitionsToTxnTopicResult {
                name: TEXT;
                results_by_partition: [AddPartitionsToTxnPartitionResult {
                    partition_index: I32;
                    partition_error_code: I16;
                }];
            }], from 4;
        }], from 4;
        results_by_topic_v3_and_below: [AddPartitionsToTxnTopicResult {
            name: TEXT;
            results_by_partition: [AddPartitionsToTxnPartitionResult {
                partition_index: I32;
                partition_error_code: I16;
            }];
        }], to 3;
    }
}

api! {
    name: ADD_OFFSETS_TO_TXN, key: 25;
    request: add_offsets_to_txn_request::AddOffsetsToTxnRequest, versions: 0..=4, flexible_from: 3 {
        transactional_id: TEXT;
        producer_id: I64;
        producer_epoch: I16;
        group_id: TEXT;
    }
    response: add_offsets_to_txn_response::AddOffsetsToTxnResponse, versions: 0..=4, flexible_from: 3 {
        throttle_time_ms: I32;
        error_code: I16;
    }
}

api! {
    name: END_TXN, key: 26;
    request: end_txn_request::EndTxnRequest, versions: 0..=5, flexible_from: 3 {
        transactional_id: TEXT;
        producer_id: I64;
        producer_epoch: I16;
        committed: BOOL;
    }
    response: end_txn_response::EndTxnResponse, versions: 0..=5, flexible_from: 3 {
        throttle_time_ms: I32;
        error_code: I16;
        producer_id: I64, from 5;
        producer_epoch: I16, from 5;
    }
}

api! {
    name: WRITE_TXN_MARKERS, key: 27;
    request: write_txn_markers_request::WriteTxnMarkersRequest, versions: 1..=1, flexible_from: 1 {
        markers: [WritableTxnMarker {
            producer_id: I64;
            producer_epoch: I16;
            transaction_result: BOOL;
            topics: [WritableTxnMarkerTopic {
                name: TEXT;
                partition_indexes: [I32];
            }];
            coordinator_epoch: I32;
        }];
    }
    response: write_txn_markers_response::WriteTxnMarkersResponse, versions: 1..=1, flexible_from: 1 {
        markers: [WritableTxnMarkerResult {
            producer_id: I64;
            topics: [WritableTxnMarkerTopicResult {
                name: TEXT;
                partitions: [WritableTxnMarkerPartitionResult {
                    partition_index: I32;
                    error_code: I16;
                }];
            }];
        }];
    }
}

api! {
    name: DESCRIBE_PRODUCERS, key: 61;
    request: describe_producers_request::DescribeProducersRequest, versions: 0..=0, flexible_from: 0 {
        topics: [TopicRequest {
            name: TEXT;
            partition_indexes: [I32];
        }];
    }
    response: describe_producers_response::DescribeProducersResponse, versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        topics: [TopicResponse {
            name: TEXT;
            partitions: [PartitionResponse {
                partition_index: I32;
                error_code: I16;
                error_message: TEXT, nullable;
                active_producers: [ProducerState {
                    producer_id: I64;
                    producer_epoch: I32;
                    last_sequence: I32;
                    last_timestamp: I64;
                    coordinator_epoch: I32;
                    current_txn_start_offset: I64;
                }];
            }];
        }];
    }
}

api! {
    name: DESCRIBE_TRANSACTIONS, key: 65;
    request: describe_transactions_request::DescribeTransactionsRequest, versions: 0..=0, flexible_from: 0 {
        transactional_ids: [TEXT];
    }
    response: describe_transactions_response::DescribeTransactionsResponse,
    versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        transaction_states: [TransactionState {
            error_code: I16;
            transactional_id: TEXT;
            transaction_state: TEXT;
            transaction_timeout_ms: I32;
            transaction_start_time_ms: I64;
            producer_id: I64;
            producer_epoch: I16;
            topics: [TopicData {
                topic: TEXT;
                partitions: [I32];
            }];
        }];
    }
}

api! {
    name: LIST_TRANSACTIONS, key: 66;
    request: list_transactions_request::ListTransactionsRequest, versions: 0..=2, flexible_from: 0 {
        state_filters: [TEXT];
        producer_id_filters: [I64];
        duration_filter: I64, from 1;
        transactional_id_pattern: TEXT, nullable, from 2;
    }
    response: list_transactions_response::ListTransactionsResponse, versions: 0..=2, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        unknown_state_filters: [TEXT];
        transaction_states: [TransactionState {
            transactional_id: TEXT;
            producer_id: I64;
            transaction_state: TEXT;
        }];
    }
}
