//! DeleteAcls: removes the ACLs that filters select (`kafka-acls --remove`).

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use kafka_protocol::protocol::StrBytes;

use super::describe_acls::{FilterCodes, filter, invalid, no_authorizer};
use crate::acl::Acl;
use crate::api::api_error::ApiError;
use crate::authorizer::audit_log::note_change;
use crate::client::ClientContext;
use crate::metadata::entry::AclsDeleted;
use crate::state::BrokerState;

/// Answers one DeleteAcls request. Invalid filters are refused; what the others select is removed together.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let mut repetitions = Repetitions::default();
    let selected: Vec<Result<Vec<Arc<Acl>>, ApiError>> =
        request.filters.into_iter().map(|filter| repetitions.check(|| select(broker, filter))).collect();
    let removed = remove(broker, ctx, selected.iter().flatten().flatten()).await;
    let results = selected.into_iter().map(|selected| match removed.clone().and(selected) {
        Ok(acls) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(acls.iter().map(|acl| matching(acl)).collect()),
        Err(refused) => DeleteAclsFilterResult::default()
            .with_error_code(refused.code())
            .with_error_message(refused.text()),
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

/// As in Kafka, the response lists an ACL again for each filter that matches it.
#[derive(Default)]
struct Repetitions {
    selected: BTreeSet<Arc<Acl>>,
    count: usize,
}

impl Repetitions {
    /// Kafka's controller rejects a request that matches more ACLs.
    const MAX: usize = 10_000;

    fn check(
        &mut self,
        select: impl FnOnce() -> Result<Vec<Arc<Acl>>, ApiError>,
    ) -> Result<Vec<Arc<Acl>>, ApiError> {
        if self.count > Self::MAX {
            return Err(invalid("the filters match the same ACLs too often; fix: send each filter once"));
        }
        let acls = select()?;
        self.count += acls.iter().filter(|acl| !self.selected.insert(Arc::clone(acl))).count();
        Ok(acls)
    }
}

fn select(broker: &BrokerState, asked: DeleteAclsFilter) -> Result<Vec<Arc<Acl>>, ApiError> {
    if !broker.authorizer.is_on() {
        return Err(no_authorizer());
    }
    let codes = FilterCodes {
        resource_type: asked.resource_type_filter,
        pattern: asked.pattern_type_filter,
        operation: asked.operation,
        permission: asked.permission_type,
    };
    let filter = filter(codes, [asked.resource_name_filter, asked.principal_filter, asked.host_filter])?;
    Ok(broker.metadata.image().acls.select(&filter).cloned().collect())
}

async fn remove(
    broker: &BrokerState,
    ctx: &ClientContext,
    selected: impl Iterator<Item = &Arc<Acl>>,
) -> Result<(), ApiError> {
    // Several filters may select the same one.
    let acls: BTreeSet<&Arc<Acl>> = selected.collect();
    if acls.is_empty() {
        return Ok(());
    }
    let acls: Vec<Acl> = acls.into_iter().map(|acl| Acl::clone(acl)).collect();
    broker.metadata.propose(AclsDeleted { acls: acls.clone() }.into()).await?;
    acls.iter().for_each(|acl| note_change(ctx, "ACL removed", acl));
    Ok(())
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type as i8)
        .with_resource_name(StrBytes::from_string(acl.name.clone()))
        .with_pattern_type(acl.pattern as i8)
        .with_principal(StrBytes::from_string(acl.principal.to_string()))
        .with_host(StrBytes::from_string(acl.host.clone()))
        .with_operation(acl.operation as i8)
        .with_permission_type(acl.permission as i8)
}
