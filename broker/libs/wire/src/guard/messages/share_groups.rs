//! Share groups (KIP-932), which only the client describes.

use kafka_protocol::messages::{
    describe_share_group_offsets_request as request, describe_share_group_offsets_response as response,
};

use super::super::schema::*;

pub(super) static DESCRIBE_SHARE_GROUP_OFFSETS: Api = api(
    90,
    message(
        0,
        0,
        0,
        structure::<request::DescribeShareGroupOffsetsRequest>(&[field(
            "groups",
            array(&structure::<request::DescribeShareGroupOffsetsRequestGroup>(&[
                field("group_id", TEXT),
                field(
                    "topics",
                    nullable_array(&structure::<request::DescribeShareGroupOffsetsRequestTopic>(&[
                        field("topic_name", TEXT),
                        field("partitions", array(&I32)),
                    ])),
                ),
            ])),
        )]),
    ),
    message(
        0,
        0,
        0,
        structure::<response::DescribeShareGroupOffsetsResponse>(&[
            field("throttle_time_ms", I32),
            field(
                "groups",
                array(&structure::<response::DescribeShareGroupOffsetsResponseGroup>(&[
                    field("group_id", TEXT),
                    field(
                        "topics",
                        array(&structure::<response::DescribeShareGroupOffsetsResponseTopic>(&[
                            field("topic_name", TEXT),
                            field("topic_id", UUID),
                            field(
                                "partitions",
                                array(&structure::<response::DescribeShareGroupOffsetsResponsePartition>(&[
                                    field("partition_index", I32),
                                    field("start_offset", I64),
                                    field("leader_epoch", I32),
                                    field("error_code", I16),
                                    field("error_message", NULLABLE_TEXT),
                                ])),
                            ),
                        ])),
                    ),
                    field("error_code", I16),
                    field("error_message", NULLABLE_TEXT),
                ])),
            ),
        ]),
    ),
);
