//! Whether a target can forward consumer groups to a source.

use towpath_plans::discovery::GroupForwarding;
use towpath_wire::client::Client;
use towpath_wire::client::admin::has_authorizer;
use towpath_wire::private::{
    FORWARDS_SINCE, ForwardingAccess, ForwardingCheck, LINK_GROUP, LinkTopicsRequest, TopicsOp,
};

use crate::error::{LinkerError, Side};

/// Checks the target's version and its `sources:`, but not the authorizers. `target` has sent a request
/// before.
///
/// # Errors
/// The target does not respond, or rejects the service's private requests.
pub async fn group_forwarding(
    target: &Client,
    source_cluster_id: &str,
) -> Result<GroupForwarding, LinkerError> {
    if !target.supports(LINK_GROUP, 0) {
        return Ok(GroupForwarding::KafkaTarget);
    }
    if !target.supports(LINK_GROUP, FORWARDS_SINCE) {
        return Ok(GroupForwarding::OldBroker);
    }
    Ok(match forwarding_access(target, source_cluster_id).await? {
        Some(_) => GroupForwarding::Available,
        None => GroupForwarding::UnknownSource,
    })
}

/// `None` if the bundled broker does not forward to that source.
pub(super) async fn forwarding_access(
    target: &Client,
    source_cluster_id: &str,
) -> Result<Option<ForwardingAccess>, LinkerError> {
    let check = ForwardingCheck {
        source_cluster_id: source_cluster_id.into(),
        topics: Vec::new(),
        groups: Vec::new(),
    };
    let request = LinkTopicsRequest {
        link: String::new(),
        topics: Vec::new(),
        op: TopicsOp::Describe,
        check_forwarding: Some(check),
    };
    let response = target.link_topics(&request).await;
    let response = response.map_err(LinkerError::cluster(Side::Target, "check the broker's `sources:`"))?;
    if let Some(error) = response.error {
        let fix = error.fix.unwrap_or_else(|| "see the broker's log".into());
        return Err(LinkerError::Answer { side: Side::Target, problem: error.message, fix });
    }
    Ok(response.forwarding)
}

/// As [`group_forwarding`], and also checks that forwarding does not bypass the source's ACLs.
///
/// # Errors
/// A cluster does not respond.
pub async fn secure_group_forwarding(
    source: &Client,
    target: &Client,
) -> Result<GroupForwarding, LinkerError> {
    let forwarding = group_forwarding(target, &source.cluster_id()).await?;
    let failed = |side| LinkerError::cluster(side, "check for an authorizer");
    let bypasses_acls = forwarding == GroupForwarding::Available
        && !has_authorizer(target).await.map_err(failed(Side::Target))?
        && has_authorizer(source).await.map_err(failed(Side::Source))?;
    Ok(if bypasses_acls { GroupForwarding::NoAuthorizer } else { forwarding })
}
