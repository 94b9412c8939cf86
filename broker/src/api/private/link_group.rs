//! LinkGroup: a link declares, syncs and switches the consumer groups that it moves. A private API of
//! Towpath.

use towpath_wire::private::{LinkGroupRequest, LinkGroupResponse};

use crate::client::ClientContext;
use crate::group::Forwarder;
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: LinkGroupRequest,
) -> LinkGroupResponse {
    let mut response = match Forwarder::for_link(broker, ctx, &request.group) {
        Some(forwarder) => Box::pin(forwarder.link_group(request)).await,
        None => broker.groups.link_group(request).await,
    };
    if let Some(state) = &mut response.state {
        state.outdated_member = broker.refusals.outdated.member_of(state, broker.env.elapsed());
    }
    response
}
