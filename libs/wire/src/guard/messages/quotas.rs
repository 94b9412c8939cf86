//! Quotas of clients.

use super::super::schema::*;

api! {
    name: DESCRIBE_CLIENT_QUOTAS, key: 48;
    request: describe_client_quotas_request::DescribeClientQuotasRequest, versions: 0..=1, flexible_from: 1 {
        components: [ComponentData {
            entity_type: TEXT;
            match_type: I8;
            match: TEXT, nullable;
        }];
        strict: BOOL;
    }
    response: describe_client_quotas_response::DescribeClientQuotasResponse,
    versions: 0..=1, flexible_from: 1 {
        throttle_time_ms: I32;
        error_code: I16;
        error_message: TEXT, nullable;
        entries: [EntryData {
            entity: [EntityData {
                entity_type: TEXT;
                entity_name: TEXT, nullable;
            }];
            values: [ValueData {
                key: TEXT;
                value: F64;
            }];
        }], nullable;
    }
}

api! {
    name: ALTER_CLIENT_QUOTAS, key: 49;
    request: alter_client_quotas_request::AlterClientQuotasRequest, versions: 0..=1, flexible_from: 1 {
        entries: [EntryData {
            entity: [EntityData {
                entity_type: TEXT;
                entity_name: TEXT, nullable;
            }];
            ops: [OpData {
                key: TEXT;
                value: F64;
                remove: BOOL;
            }];
        }];
        validate_only: BOOL;
    }
    response: alter_client_quotas_response::AlterClientQuotasResponse, versions: 0..=1, flexible_from: 1 {
        throttle_time_ms: I32;
        entries: [EntryData {
            error_code: I16;
            error_message: TEXT, nullable;
            entity: [EntityData {
                entity_type: TEXT;
                entity_name: TEXT, nullable;
            }];
        }];
    }
}
