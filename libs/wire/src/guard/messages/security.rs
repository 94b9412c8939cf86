//! Authentication, credentials, ACLs and telemetry subscriptions.

use super::super::schema::*;

api! {
    name: SASL_HANDSHAKE, key: 17;
    request: sasl_handshake_request::SaslHandshakeRequest, versions: 0..=1, flexible_from: NEVER {
        mechanism: TEXT;
    }
    response: sasl_handshake_response::SaslHandshakeResponse, versions: 0..=1, flexible_from: NEVER {
        error_code: I16;
        mechanisms: [TEXT];
    }
}

api! {
    name: DESCRIBE_ACLS, key: 29;
    request: describe_acls_request::DescribeAclsRequest, versions: 0..=3, flexible_from: 2 {
        resource_type_filter: I8;
        resource_name_filter: TEXT, nullable;
        pattern_type_filter: I8, from 1, default LITERAL;
        principal_filter: TEXT, nullable;
        host_filter: TEXT, nullable;
        operation: I8;
        permission_type: I8;
    }
    response: describe_acls_response::DescribeAclsResponse, versions: 1..=3, flexible_from: 2 {
        throttle_time_ms: I32;
        error_code: I16;
        error_message: TEXT, nullable;
        resources: [DescribeAclsResource {
            resource_type: I8;
            resource_name: TEXT;
            pattern_type: I8, from 1;
            acls: [AclDescription {
                principal: TEXT;
                host: TEXT;
                operation: I8;
                permission_type: I8;
            }];
        }];
    }
}

api! {
    name: CREATE_ACLS, key: 30;
    request: create_acls_request::CreateAclsRequest, versions: 0..=3, flexible_from: 2 {
        creations: [AclCreation {
            resource_type: I8;
            resource_name: TEXT;
            resource_pattern_type: I8, from 1, default LITERAL;
            principal: TEXT;
            host: TEXT;
            operation: I8;
            permission_type: I8;
        }];
    }
    response: create_acls_response::CreateAclsResponse, versions: 1..=3, flexible_from: 2 {
        throttle_time_ms: I32;
        results: [AclCreationResult {
            error_code: I16;
            error_message: TEXT, nullable;
        }];
    }
}

api! {
    name: DELETE_ACLS, key: 31;
    request: delete_acls_request::DeleteAclsRequest, versions: 0..=3, flexible_from: 2 {
        filters: [DeleteAclsFilter {
            resource_type_filter: I8;
            resource_name_filter: TEXT, nullable;
            pattern_type_filter: I8, from 1, default LITERAL;
            principal_filter: TEXT, nullable;
            host_filter: TEXT, nullable;
            operation: I8;
            permission_type: I8;
        }];
    }
    response: delete_acls_response::DeleteAclsResponse, versions: 1..=3, flexible_from: 2 {
        throttle_time_ms: I32;
        filter_results: [DeleteAclsFilterResult {
            error_code: I16;
            error_message: TEXT, nullable;
            matching_acls: [DeleteAclsMatchingAcl {
                error_code: I16;
                error_message: TEXT, nullable;
                resource_type: I8;
                resource_name: TEXT;
                pattern_type: I8, from 1;
                principal: TEXT;
                host: TEXT;
                operation: I8;
                permission_type: I8;
            }];
        }];
    }
}

api! {
    name: SASL_AUTHENTICATE, key: 36;
    request: sasl_authenticate_request::SaslAuthenticateRequest, versions: 0..=2, flexible_from: 2 {
        auth_bytes: BLOB;
    }
    response: sasl_authenticate_response::SaslAuthenticateResponse, versions: 0..=2, flexible_from: 2 {
        error_code: I16;
        error_message: TEXT, nullable;
        auth_bytes: BLOB;
        session_lifetime_ms: I64, from 1;
    }
}

api! {
    name: GET_TELEMETRY_SUBSCRIPTIONS, key: 71;
    request: get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest,
    versions: 0..=0, flexible_from: 0 {
        client_instance_id: UUID;
    }
    response: get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse,
    versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        client_instance_id: UUID;
        subscription_id: I32;
        accepted_compression_types: [I8];
        push_interval_ms: I32;
        telemetry_max_bytes: I32;
        delta_temporality: BOOL;
        requested_metrics: [TEXT];
    }
}

api! {
    name: DESCRIBE_USER_SCRAM_CREDENTIALS, key: 50;
    request: describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest,
    versions: 0..=0, flexible_from: 0 {
        users: [UserName {
            name: TEXT;
        }], nullable;
    }
    response: describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse,
    versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        error_code: I16;
        error_message: TEXT, nullable;
        results: [DescribeUserScramCredentialsResult {
            user: TEXT;
            error_code: I16;
            error_message: TEXT, nullable;
            credential_infos: [CredentialInfo {
                mechanism: I8;
                iterations: I32;
            }];
        }];
    }
}

api! {
    name: ALTER_USER_SCRAM_CREDENTIALS, key: 51;
    request: alter_user_scram_credentials_request::AlterUserScramCredentialsRequest,
    versions: 0..=0, flexible_from: 0 {
        deletions: [ScramCredentialDeletion {
            name: TEXT;
            mechanism: I8;
        }];
        upsertions: [ScramCredentialUpsertion {
            name: TEXT;
            mechanism: I8;
            iterations: I32;
            salt: BLOB;
            salted_password: BLOB;
        }];
    }
    response: alter_user_scram_credentials_response::AlterUserScramCredentialsResponse,
    versions: 0..=0, flexible_from: 0 {
        throttle_time_ms: I32;
        results: [AlterUserScramCredentialsResult {
            user: TEXT;
            error_code: I16;
            error_message: TEXT, nullable;
        }];
    }
}
