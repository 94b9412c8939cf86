//! Quotas of clients.

use kafka_protocol::messages as m;

use super::super::schema::*;

const F64: Kind = I64;

pub(super) static DESCRIBE_CLIENT_QUOTAS: Api = api(
    48,
    message(
        0,
        1,
        1,
        structure::<m::describe_client_quotas_request::DescribeClientQuotasRequest>(&[
            field(
                "components",
                array(&structure::<m::describe_client_quotas_request::ComponentData>(&[
                    field("entity_type", TEXT),
                    field("match_type", I8),
                    field("match", NULLABLE_TEXT),
                ])),
            ),
            field("strict", BOOL),
        ]),
    ),
    message(
        0,
        1,
        1,
        structure::<m::describe_client_quotas_response::DescribeClientQuotasResponse>(&[
            field("throttle_time_ms", I32),
            field("error_code", I16),
            field("error_message", NULLABLE_TEXT),
            field(
                "entries",
                nullable_array(&structure::<m::describe_client_quotas_response::EntryData>(&[
                    field(
                        "entity",
                        array(&structure::<m::describe_client_quotas_response::EntityData>(&[
                            field("entity_type", TEXT),
                            field("entity_name", NULLABLE_TEXT),
                        ])),
                    ),
                    field(
                        "values",
                        array(&structure::<m::describe_client_quotas_response::ValueData>(&[
                            field("key", TEXT),
                            field("value", F64),
                        ])),
                    ),
                ])),
            ),
        ]),
    ),
);

pub(super) static ALTER_CLIENT_QUOTAS: Api = api(
    49,
    message(
        0,
        1,
        1,
        structure::<m::alter_client_quotas_request::AlterClientQuotasRequest>(&[
            field(
                "entries",
                array(&structure::<m::alter_client_quotas_request::EntryData>(&[
                    field(
                        "entity",
                        array(&structure::<m::alter_client_quotas_request::EntityData>(&[
                            field("entity_type", TEXT),
                            field("entity_name", NULLABLE_TEXT),
                        ])),
                    ),
                    field(
                        "ops",
                        array(&structure::<m::alter_client_quotas_request::OpData>(&[
                            field("key", TEXT),
                            field("value", F64),
                            field("remove", BOOL),
                        ])),
                    ),
                ])),
            ),
            field("validate_only", BOOL),
        ]),
    ),
    message(
        0,
        1,
        1,
        structure::<m::alter_client_quotas_response::AlterClientQuotasResponse>(&[
            field("throttle_time_ms", I32),
            field(
                "entries",
                array(&structure::<m::alter_client_quotas_response::EntryData>(&[
                    field("error_code", I16),
                    field("error_message", NULLABLE_TEXT),
                    field(
                        "entity",
                        array(&structure::<m::alter_client_quotas_response::EntityData>(&[
                            field("entity_type", TEXT),
                            field("entity_name", NULLABLE_TEXT),
                        ])),
                    ),
                ])),
            ),
        ]),
    ),
);
