//! CreateAcls: adds ACLs (`kafka-acls --add`).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use towpath_acl::{is_subnet, parse_subnet};

use super::describe_acls::{invalid, no_authorizer};
use crate::acl::{Acl, CLUSTER_NAME, Operation, Pattern, Permission, ResourceType, canonical_host};
use crate::api::api_error::ApiError;
use crate::authorizer::audit_log::note_change;
use crate::client::ClientContext;
use crate::metadata::entry::AclsCreated;
use crate::state::BrokerState;

/// The limit of Kafka's controller for one request.
const ACLS_MAX: usize = 10_000;

/// Answers one CreateAcls request. Invalid ACLs are refused, the others added together.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let asked: Vec<Result<Acl, ApiError>> = request.creations.iter().map(acl).collect();
    let added = if !broker.authorizer.is_on() {
        Err(no_authorizer())
    } else if asked.len() > ACLS_MAX {
        let message =
            format!("the request has more than {ACLS_MAX} ACLs; fix: send several smaller requests");
        Err(ApiError::new(ResponseError::PolicyViolation, message))
    } else {
        add(broker, ctx, asked.iter().flatten()).await
    };
    let results = asked.into_iter().map(|asked| {
        let refused = match (&added, asked) {
            (Err(refused), _) => Some(refused.clone()),
            (Ok(()), asked) => asked.err(),
        };
        AclCreationResult::default()
            .with_error_code(refused.as_ref().map_or(0, ApiError::code))
            .with_error_message(refused.and_then(|refused| refused.text()))
    });
    CreateAclsResponse::default().with_results(results.collect())
}

async fn add(
    broker: &BrokerState,
    ctx: &ClientContext,
    asked: impl Iterator<Item = &Acl>,
) -> Result<(), ApiError> {
    let image = broker.metadata.image();
    let acls: Vec<Acl> = asked.filter(|acl| !image.acls.contains(acl)).cloned().collect();
    if acls.is_empty() {
        return Ok(());
    }
    broker.metadata.propose(AclsCreated { acls: acls.clone() }.into()).await?;
    acls.iter().for_each(|acl| note_change(ctx, "ACL added", acl));
    Ok(())
}

fn acl(asked: &AclCreation) -> Result<Acl, ApiError> {
    let code = |what, code| invalid(format!("{what} {code} is not valid in an ACL"));
    let resource_type = ResourceType::from_code(asked.resource_type)
        .ok_or_else(|| code("resource type", asked.resource_type))?;
    let name = asked.resource_name.to_string();
    if resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
        return Err(invalid(format!("the only resource of type CLUSTER is {CLUSTER_NAME}, not '{name}'")));
    }
    if name.is_empty() {
        return Err(invalid("the resource's name is empty"));
    }
    if is_subnet(&asked.host) && parse_subnet(&asked.host).is_none() {
        return Err(invalid(format!("the host '{}' is not a subnet such as 10.0.0.0/8", asked.host)));
    }
    Ok(Acl {
        resource_type,
        name,
        pattern: Pattern::from_code(asked.resource_pattern_type)
            .ok_or_else(|| code("pattern type", asked.resource_pattern_type))?,
        principal: asked.principal.parse().map_err(|error: String| invalid(error))?,
        host: canonical_host(&asked.host),
        operation: Operation::from_code(asked.operation).ok_or_else(|| code("operation", asked.operation))?,
        permission: Permission::from_code(asked.permission_type)
            .ok_or_else(|| code("permission type", asked.permission_type))?,
    })
}
