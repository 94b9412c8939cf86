//! Share groups (KIP-932), which only the client describes.

use super::super::schema::*;

api! {
    name: DESCRIBE_SHARE_GROUP_OFFSETS, key: 90;
    request: describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest, versions: 0..=0, flexible_from: 0 {
        groups: [DescribeShareGroupOffsetsRequestGroup {
            group_id: TEXT;
            topics: [DescribeShareGroupOffsetsRequestTopic {
                topic_name: TEXT;
                partitions: [I32];
            }], nullable;
        }];
    }
    response: describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse, versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        groups: [DescribeShareGroupOffsetsResponseGroup {
            group_id: TEXT;
            topics: [DescribeShareGroupOffsetsResponseTopic {
                topic_name: TEXT;
                topic_id: UUID;
                partitions: [DescribeShareGroupOffsetsResponsePartition {
                    partition_index: I32;
                    start_offset: I64;
                    leader_epoch: I32;
                    error_code: I16;
                    error_message: TEXT, nullable;
                }];
            }];
            error_code: I16;
            error_message: TEXT, nullable;
        }];
    }
}
