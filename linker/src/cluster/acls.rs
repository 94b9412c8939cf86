//! Lists, adds and removes the ACLs of a cluster's topics and groups.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use towpath_plans::acls::{Acl, Kind, Operation};
use towpath_plans::gates::Resource;
use towpath_wire::client::{ClientError, To};

use super::Cluster;
use crate::error::{LinkerError, Side};
use crate::link::rights::lacking_at;

/// `ANY` of `ResourceType`, `PatternType`, `AclOperation` and `AclPermissionType` alike.
const ANY: i8 = 1;
/// `PatternType`.
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
/// `AclPermissionType`.
const DENY: i8 = 2;
const ALLOW: i8 = 3;
/// ACLs in one request. A controller takes at most 10,000 records at once.
const ACLS_PER_REQUEST: usize = 1_000;

/// The ACLs of a cluster's topics and groups.
/// `None`: the cluster has no authorizer.
pub(crate) async fn list_acls(cluster: &Cluster, side: Side) -> Result<Option<Vec<Acl>>, LinkerError> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let answer = cluster.client.send(To::Any, request).await;
    let answer = answer.map_err(LinkerError::cluster(side, "list ACLs"))?;
    let message = answer.error_message.as_ref().map(StrBytes::as_str);
    match ClientError::check("DescribeAcls", || "all ACLs".into(), answer.error_code, message) {
        Ok(()) => Ok(Some(parse(&answer))),
        Err(error) if error.code() == Some(ResponseError::SecurityDisabled) => Ok(None),
        Err(error) => Err(refused(cluster, side, "Describe", "list ACLs", error)),
    }
}

fn parse(answer: &DescribeAclsResponse) -> Vec<Acl> {
    let mut found = Vec::new();
    for resource in &answer.resources {
        let Some(kind) = Kind::from_code(resource.resource_type) else { continue };
        found.extend(resource.acls.iter().filter_map(|acl| {
            Some(Acl {
                kind,
                name: resource.resource_name.to_string(),
                is_prefix: resource.pattern_type == PREFIXED,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::from_code(acl.operation)?,
                allows: acl.permission_type == ALLOW,
            })
        }));
    }
    found
}

/// Adds ACLs; one that exists stays as it is.
pub(crate) async fn add_acls(cluster: &Cluster, side: Side, missing: &[Acl]) -> Result<(), LinkerError> {
    let creation = |acl: &Acl| {
        AclCreation::default()
            .with_resource_type(acl.kind.code())
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(if acl.is_prefix { PREFIXED } else { LITERAL })
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation as i8)
            .with_permission_type(if acl.allows { ALLOW } else { DENY })
    };
    for some in missing.chunks(ACLS_PER_REQUEST) {
        let request = CreateAclsRequest::default().with_creations(some.iter().map(creation).collect());
        let answer = cluster.client.send(To::Controller, request).await;
        let answer = answer.map_err(LinkerError::cluster(side, "add ACLs"))?;
        for (acl, result) in some.iter().zip(&answer.results) {
            let message = result.error_message.as_ref().map(StrBytes::as_str);
            ClientError::check("CreateAcls", || acl.to_string(), result.error_code, message)
                .map_err(|error| refused(cluster, side, "Alter", "add ACLs", error))?;
        }
    }
    Ok(())
}

/// Removes exactly these ACLs, where they exist.
pub(crate) async fn remove_acls(cluster: &Cluster, side: Side, acls: &[Acl]) -> Result<(), LinkerError> {
    let filter = |acl: &Acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.kind.code())
            .with_resource_name_filter(Some(text(&acl.name)))
            .with_pattern_type_filter(if acl.is_prefix { PREFIXED } else { LITERAL })
            .with_principal_filter(Some(text(&acl.principal)))
            .with_host_filter(Some(text(&acl.host)))
            .with_operation(acl.operation as i8)
            .with_permission_type(if acl.allows { ALLOW } else { DENY })
    };
    for some in acls.chunks(ACLS_PER_REQUEST) {
        let request = DeleteAclsRequest::default().with_filters(some.iter().map(filter).collect());
        let answer = cluster
            .client
            .send(To::Controller, request)
            .await
            .map_err(LinkerError::cluster(side, "remove ACLs"))?;
        for (acl, result) in some.iter().zip(&answer.filter_results) {
            ClientError::check(
                "DeleteAcls",
                || acl.to_string(),
                result.error_code,
                result.error_message.as_deref(),
            )
            .map_err(|error| refused(cluster, side, "Alter", "remove ACLs", error))?;
        }
    }
    Ok(())
}

/// The error of a request about the whole cluster; a missing right comes with the command that grants it.
pub(crate) fn refused(
    cluster: &Cluster,
    side: Side,
    operation: &str,
    what: &str,
    error: ClientError,
) -> LinkerError {
    match error.code() {
        Some(ResponseError::ClusterAuthorizationFailed) => {
            lacking_at(side, &cluster.config, Resource::Cluster, operation, what)
        }
        _ => LinkerError::cluster(side, what)(error),
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
