//! Lists, adds and removes the ACLs of a cluster's topics, groups and transactional IDs.

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use towpath_acl::{Operation, Pattern, PatternFilter, Permission, ResourceType, WILDCARD};
use towpath_plans::acls::Acl;
use towpath_plans::gates::Resource;
use towpath_wire::client::admin::all_acls;
use towpath_wire::client::{Capability, Client, ClientError, ManagedService, To};

use super::Cluster;
use crate::cluster::permissions::lacking_at;
use crate::error::{LinkerError, Side};

/// ACLs in one request. A controller takes at most 10,000 records at once.
const ACLS_PER_REQUEST: usize = 1_000;

/// The ACLs of a cluster's topics, groups and transactional IDs.
/// `None`: the cluster has no authorizer.
pub async fn list_acls(cluster: &Cluster, side: Side) -> Result<Option<Vec<Acl>>, LinkerError> {
    let listed = describe(&cluster.client, all_acls()).await;
    listed.map_err(|error| refused(cluster, side, Operation::Describe, "list ACLs", error))
}

/// What a cluster shows of its ACLs.
#[derive(Clone)]
pub enum Listing {
    Acls(Vec<Acl>),
    NoAuthorizer,
    /// The service lacks the permission, or the cluster is a managed one that rejects the request.
    Hidden,
}

impl Listing {
    /// Fails if another attempt could show the ACLs.
    pub async fn of(client: &Client) -> Result<Listing, ClientError> {
        match describe(client, all_acls()).await {
            Ok(listed) => Ok(listed.map_or(Listing::NoAuthorizer, Listing::Acls)),
            Err(ClientError::Unsupported { .. }) => Ok(Listing::Hidden),
            Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => Ok(Listing::Hidden),
            Err(error) => Err(error),
        }
    }

    pub fn acls(&self) -> &[Acl] {
        if let Listing::Acls(acls) = self { acls } else { &[] }
    }
}

/// The ACLs that apply to one topic or group. `None`: the cluster has no authorizer.
pub async fn acls_on(
    client: &Client,
    (kind, name): (ResourceType, &str),
) -> Result<Option<Vec<Acl>>, ClientError> {
    let request = all_acls().with_resource_type_filter(kind as i8);
    if !client.offers(Capability::PrefixedAcls) {
        let mut acls = describe(client, request).await?;
        acls.iter_mut().for_each(|acls| acls.retain(|acl| acl.name == name || acl.name == WILDCARD));
        return Ok(acls);
    }
    let request =
        request.with_resource_name_filter(Some(text(name))).with_pattern_type_filter(PatternFilter::MATCH);
    describe(client, request).await
}

/// The ACLs of the cluster resource. `None`: the cluster has no authorizer.
pub async fn acls_of_cluster(client: &Client) -> Result<Option<Vec<Acl>>, ClientError> {
    describe(client, all_acls().with_resource_type_filter(ResourceType::Cluster as i8)).await
}

/// The deny ACLs of a cluster's topics, groups and transactional IDs.
pub async fn deny_acls(client: &Client) -> Result<Vec<Acl>, ClientError> {
    Ok(describe(client, all_acls().with_permission_type(Permission::Deny as i8)).await?.unwrap_or_default())
}

/// Boxed, because the commands that await it are nested deeply.
fn describe(
    client: &Client,
    request: DescribeAclsRequest,
) -> BoxFuture<'_, Result<Option<Vec<Acl>>, ClientError>> {
    // Without this filter, Confluent Cloud lists each account by an integer ID instead of the resource ID
    // that its users know.
    let is_confluent = client.managed_service() == Some(ManagedService::ConfluentCloud);
    let request = request.with_principal_filter(is_confluent.then(|| text("UserV2:*")));
    let is_of_cluster = request.resource_type_filter == ResourceType::Cluster as i8;
    Box::pin(async move {
        let answer = client.send(To::Any, request).await?;
        let message = answer.error_message.as_ref().map(StrBytes::as_str);
        match ClientError::check("DescribeAcls", || "all ACLs".into(), answer.error_code, message) {
            Ok(()) if is_of_cluster => Ok(Some(parse_all(&answer))),
            Ok(()) => Ok(Some(parse(&answer))),
            Err(error) if error.code() == Some(ResponseError::SecurityDisabled) => Ok(None),
            Err(error) => Err(error),
        }
    })
}

fn parse(answer: &DescribeAclsResponse) -> Vec<Acl> {
    let mut acls = parse_all(answer);
    acls.retain(|acl| {
        matches!(acl.kind, ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId)
            && applies_to_family(&acl.operation)
    });
    acls
}

fn parse_all(answer: &DescribeAclsResponse) -> Vec<Acl> {
    let mut found = Vec::new();
    for resource in &answer.resources {
        let Some(kind) = ResourceType::from_code(resource.resource_type) else { continue };
        found.extend(resource.acls.iter().filter_map(|acl| {
            Some(Acl {
                kind,
                name: resource.resource_name.to_string(),
                is_prefix: resource.pattern_type == Pattern::Prefixed as i8,
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: Operation::from_code(acl.operation)?,
                allows: acl.permission_type == Permission::Allow as i8,
            })
        }));
    }
    found
}

/// Kafka accepts an ACL with any operation on any resource, such as ClusterAction on a topic. Such an ACL has
/// no effect and is not copied. The operations of a topic include those of a group.
fn applies_to_family(operation: &Operation) -> bool {
    *operation == Operation::All || ResourceType::Topic.operations().contains(operation)
}

fn pattern(acl: &Acl) -> Pattern {
    if acl.is_prefix { Pattern::Prefixed } else { Pattern::Literal }
}

fn permission(acl: &Acl) -> Permission {
    if acl.allows { Permission::Allow } else { Permission::Deny }
}

/// Adds ACLs; one that exists stays as it is.
pub async fn add_acls(cluster: &Cluster, side: Side, missing: &[Acl]) -> Result<(), LinkerError> {
    let creation = |acl: &Acl| {
        AclCreation::default()
            .with_resource_type(acl.kind as i8)
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(pattern(acl) as i8)
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation as i8)
            .with_permission_type(permission(acl) as i8)
    };
    for some in missing.chunks(ACLS_PER_REQUEST) {
        let request = CreateAclsRequest::default().with_creations(some.iter().map(creation).collect());
        let answer = cluster.client.send(To::Controller, request).await;
        let answer = answer.map_err(LinkerError::cluster(side, "add ACLs"))?;
        for (acl, result) in some.iter().zip(&answer.results) {
            let message = result.error_message.as_ref().map(StrBytes::as_str);
            ClientError::check("CreateAcls", || acl.to_string(), result.error_code, message)
                .map_err(|error| refused(cluster, side, Operation::Alter, "add ACLs", error))?;
        }
    }
    Ok(())
}

/// Removes exactly these ACLs, where they exist.
pub async fn remove_acls(cluster: &Cluster, side: Side, acls: &[Acl]) -> Result<(), LinkerError> {
    let filter = |acl: &Acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.kind as i8)
            .with_resource_name_filter(Some(text(&acl.name)))
            .with_pattern_type_filter(pattern(acl) as i8)
            .with_principal_filter(Some(text(&acl.principal)))
            .with_host_filter(Some(text(&acl.host)))
            .with_operation(acl.operation as i8)
            .with_permission_type(permission(acl) as i8)
    };
    for some in acls.chunks(ACLS_PER_REQUEST) {
        let request = DeleteAclsRequest::default().with_filters(some.iter().map(filter).collect());
        let answer = cluster
            .client
            .send(To::Controller, request)
            .await
            .map_err(LinkerError::cluster(side, "remove ACLs"))?;
        for (acl, result) in some.iter().zip(&answer.filter_results) {
            // A filter can succeed although the deletion of an ACL that it matches has failed.
            let of_matches =
                result.matching_acls.iter().map(|matched| (matched.error_code, &matched.error_message));
            for (code, message) in of_matches.chain([(result.error_code, &result.error_message)]) {
                ClientError::check("DeleteAcls", || acl.to_string(), code, message.as_deref())
                    .map_err(|error| refused(cluster, side, Operation::Alter, "remove ACLs", error))?;
            }
        }
    }
    Ok(())
}

/// Converts the error of a cluster-level request. For a missing permission, the fix is the command that
/// grants it.
pub fn refused(
    cluster: &Cluster,
    side: Side,
    operation: Operation,
    what: &str,
    error: ClientError,
) -> LinkerError {
    match error.code() {
        Some(ResponseError::ClusterAuthorizationFailed) => {
            lacking_at(side, &cluster.config, Resource::Cluster, &operation.to_string(), what)
        }
        _ => LinkerError::cluster(side, what)(error),
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};

    use super::*;

    #[test]
    fn only_acls_that_can_apply_to_a_family_are_listed() {
        let acls =
            Operation::ALL.iter().map(|&operation| AclDescription::default().with_operation(operation as i8));
        let resources = ResourceType::ALL.iter().map(|&kind| {
            DescribeAclsResource::default().with_resource_type(kind as i8).with_acls(acls.clone().collect())
        });
        let listed = parse(&DescribeAclsResponse::default().with_resources(resources.collect()));
        let codes: Vec<_> = listed.iter().map(|acl| (acl.kind as i8, acl.operation as i8)).collect();
        let expected = [2, 3, 5].map(|kind| [2, 3, 4, 5, 6, 7, 8, 10, 11].map(|operation| (kind, operation)));
        assert_eq!(codes, expected.concat());
    }
}
