//! DescribeAcls: the ACLs that a filter selects (`kafka-acls --list`).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use kafka_protocol::protocol::StrBytes;
use towpath_acl::ANY;

use crate::acl::{AclFilter, Operation, PatternFilter, Permission, ResourceType, canonical_host};
use crate::api::api_error::ApiError;
use crate::client::ClientContext;
use crate::state::BrokerState;

/// The error of all ACL APIs, as in Apache Kafka without an authorizer. MirrorMaker 2 and other tools then
/// skip ACLs; an unsupported API would make them fail.
pub fn no_authorizer() -> ApiError {
    let message = "no authorizer is configured: this broker has no ACLs and allows every operation; fix: set `authorizer: \
         acls` in the broker configuration";
    ApiError::new(ResponseError::SecurityDisabled, message)
}

/// The error of an ACL or a filter that can't exist.
pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, message)
}

pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    _version: i16,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let types = FilterCodes {
        resource_type: request.resource_type_filter,
        pattern: request.pattern_type_filter,
        operation: request.operation,
        permission: request.permission_type,
    };
    let texts = [request.resource_name_filter, request.principal_filter, request.host_filter];
    let filter = if broker.authorizer.is_on() { filter(types, texts) } else { Err(no_authorizer()) };
    match filter {
        Ok(filter) => {
            DescribeAclsResponse::default().with_error_message(None).with_resources(describe(broker, &filter))
        }
        Err(refused) => {
            DescribeAclsResponse::default().with_error_code(refused.code()).with_error_message(refused.text())
        }
    }
}

/// The fields of a filter that are codes.
pub struct FilterCodes {
    /// Of `ResourceType`.
    pub resource_type: i8,
    /// Of `PatternType`.
    pub pattern: i8,
    /// Of `AclOperation`.
    pub operation: i8,
    /// Of `AclPermissionType`.
    pub permission: i8,
}

/// The filter with these codes and texts: name, principal, host.
pub fn filter(codes: FilterCodes, texts: [Option<StrBytes>; 3]) -> Result<AclFilter, ApiError> {
    fn chosen<T>(what: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<Option<T>, ApiError> {
        match (code, from_code(code)) {
            (ANY, _) => Ok(None),
            (_, Some(chosen)) => Ok(Some(chosen)),
            (_, None) => Err(invalid(format!("the filter has the unknown {what} {code}"))),
        }
    }
    let [name, principal, host] = texts.map(|text| text.map(|text| text.to_string()));
    Ok(AclFilter {
        resource_type: chosen("resource type", codes.resource_type, ResourceType::from_code)?,
        name,
        pattern: PatternFilter::from_code(codes.pattern)
            .ok_or_else(|| invalid(format!("the filter has the unknown pattern type {}", codes.pattern)))?,
        principal,
        host: host.map(|host| canonical_host(&host)),
        operation: chosen("operation", codes.operation, Operation::from_code)?,
        permission: chosen("permission type", codes.permission, Permission::from_code)?,
    })
}

fn describe(broker: &BrokerState, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    let image = broker.metadata.image();
    let selected: Vec<_> = image.acls.select(filter).collect();
    let patterns = selected.chunk_by(|one, next| {
        (one.resource_type, &one.name, one.pattern) == (next.resource_type, &next.name, next.pattern)
    });
    let resources = patterns.map(|acls| {
        let described = acls.iter().map(|acl| {
            AclDescription::default()
                .with_principal(StrBytes::from_string(acl.principal.to_string()))
                .with_host(StrBytes::from_string(acl.host.clone()))
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission as i8)
        });
        DescribeAclsResource::default()
            .with_resource_type(acls[0].resource_type as i8)
            .with_resource_name(StrBytes::from_string(acls[0].name.clone()))
            .with_pattern_type(acls[0].pattern as i8)
            .with_acls(described.collect())
    });
    resources.collect()
}
