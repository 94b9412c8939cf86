//! DeleteGroups: handled by the group coordinator in [`crate::group`].

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use crate::acl::{Operation, Resource};
use crate::client::ClientContext;
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let access = broker.authorizer.access(ctx, "DeleteGroups");
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group in request.groups_names {
        let deleted = match access.check(Operation::Delete, Resource::group(&group)) {
            Ok(()) => broker.groups.delete(&group).await,
            refused => refused,
        };
        let code = deleted.err().map_or(0, |error| error.code());
        results.push(DeletableGroupResult::default().with_group_id(group).with_error_code(code));
    }
    DeleteGroupsResponse::default().with_results(results)
}
