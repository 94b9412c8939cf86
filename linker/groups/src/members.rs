//! The members of a group, and their eviction.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{GroupId, LeaveGroupRequest, LeaveGroupResponse};
use kafka_protocol::protocol::{Request, StrBytes};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::rollout::Subscription;
use towpath_wire::client::admin::{GroupMember, GroupType, describe_groups, leave_group};
use towpath_wire::client::{Client, ClientError, Connection, Pending};
use towpath_wire::consumer::STREAMS;

use crate::identity::LEAVE_MANY_VERSION;
use crate::seats;

/// The reason in LeaveGroup requests, which the coordinator logs (KIP-800).
pub(crate) const EVICTION_REASON: &str = "moved to another cluster by towpath";

/// The client ID of the holder's placeholders. A member ID begins with the client ID, so theirs sort before
/// those of consumers.
pub const PLACEHOLDER: &str = "!towpath-placeholder";

/// A group of a cluster as its coordinator sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The group state, such as `Stable` or `Empty`. It is `Dead` if the group does not exist.
    pub state: String,
    /// For example `consumer` or `connect`. It is `towpath-fence` while the group is fenced.
    pub protocol_type: String,
    /// The assignor that the members use; empty during a rebalance.
    pub protocol: String,
    /// Whether the group is classic or uses KIP-848.
    pub group_type: GroupType,
    /// All members except Towpath's own.
    pub live: Vec<GroupMember>,
    /// Towpath's own member, of any kind: for example the fence member, the holder, or the anchor of seats.
    pub fence: Option<GroupMember>,
}

impl Members {
    /// The topics that the members subscribe to.
    pub fn topics(&self) -> BTreeSet<String> {
        self.live.iter().flat_map(|member| member.subscribed.iter().cloned()).collect()
    }

    pub fn subscriptions(&self) -> Vec<Subscription> {
        self.live.iter().map(subscription_of).collect()
    }

    /// The client IDs of members without a visible subscription, because of their protocol type or a
    /// rebalance.
    pub fn unreadable(&self) -> Vec<String> {
        let without_subscription = self.live.iter().filter(|member| member.subscribed.is_empty());
        without_subscription.map(|member| member.client_id.clone()).collect()
    }

    /// Whether the members are threads of Kafka Streams. A rebalancing group shows no assignor, but Streams
    /// sets its own client IDs.
    pub fn is_streams(&self) -> bool {
        let is_thread = |member: &GroupMember| member.client_id.contains("-StreamThread-");
        self.protocol == STREAMS || (self.protocol.is_empty() && self.live.iter().any(is_thread))
    }

    /// Whether the cluster has a classic or KIP-848 group of this name.
    pub fn exists(&self) -> bool {
        self.state != "Dead"
    }

    /// Whether a rebalance is in progress, during which Kafka hides the subscriptions.
    pub fn is_rebalancing(&self) -> bool {
        matches!(self.state.as_str(), "PreparingRebalance" | "CompletingRebalance")
    }
}

/// Describes `group`. `own_instance_ids` lists the instance IDs of Towpath's members, in order of preference
/// for [`Members::fence`]. A group that does not exist has no members.
///
/// # Errors
/// The coordinator is unavailable, or rejects the request.
pub async fn describe_group(
    client: &Client,
    side: Side,
    group: &str,
    own_instance_ids: &[&str],
) -> Result<Members, LinkerError> {
    let described = describe_groups(client, &[group]).await;
    let mut found = match described.and_then(|mut described| described.remove(group).transpose()) {
        Ok(Some(found)) => found,
        Err(error) if error.code() != Some(ResponseError::GroupIdNotFound) => {
            return Err(LinkerError::cluster(side, format!("describe group {group}"))(error));
        }
        Ok(None) | Err(_) => {
            return Ok(Members {
                state: "Dead".into(),
                protocol_type: String::new(),
                protocol: String::new(),
                group_type: GroupType::Classic,
                live: Vec::new(),
                fence: None,
            });
        }
    };
    found.members.retain(|member| member.client_id != PLACEHOLDER);
    for member in
        found.members.iter_mut().filter(|member| own_instance_ids.contains(&member.client_id.as_str()))
    {
        // Without static membership, our members send their instance ID as the client ID (`identity`).
        member.instance_id.get_or_insert_with(|| member.client_id.clone());
    }
    let rank = |member: &GroupMember| {
        let named = own_instance_ids.iter().position(|id| member.instance_id.as_deref() == Some(id));
        named.or_else(|| {
            own_instance_ids.iter().any(|id| seats::belongs_to(id, member)).then_some(own_instance_ids.len())
        })
    };
    let (fence, live): (Vec<_>, Vec<_>) =
        found.members.into_iter().partition(|member| rank(member).is_some());
    Ok(Members {
        state: found.state,
        protocol_type: found.protocol_type,
        protocol: found.protocol,
        group_type: found.group_type,
        live,
        fence: fence.into_iter().min_by_key(rank),
    })
}

pub fn subscription_of(member: &GroupMember) -> Subscription {
    Subscription { has_regex: member.regex.is_some(), ..Subscription::of(&member.subscribed) }
}

/// Whether two members may be the same consumer before and after a rejoin.
pub fn is_same_client(one: &GroupMember, other: &GroupMember) -> bool {
    (&one.client_id, &one.client_host, &one.instance_id)
        == (&other.client_id, &other.client_host, &other.instance_id)
}

/// Lists members by client ID and host for an operation's steps, so that the operator can notify their
/// owners.
pub fn names(members: &[GroupMember]) -> String {
    if members.is_empty() {
        return String::new();
    }
    let name = |member: &GroupMember| match &member.instance_id {
        Some(instance) => format!("{} ({instance}) at {}", member.client_id, member.client_host),
        None => format!("{} at {}", member.client_id, member.client_host),
    };
    format!(": {}", members.iter().map(name).collect::<Vec<_>>().join(", "))
}

/// Begins to evict members from `group`, by member id. Before Kafka 2.4, that takes one request for each
/// member.
///
/// # Errors
/// The request was not sent.
pub async fn begin_leave(
    connection: &Connection,
    group: &str,
    evicted: &[GroupMember],
) -> Result<Vec<Pending<LeaveGroupRequest>>, ClientError> {
    let text = |value: &str| StrBytes::from_string(value.to_owned());
    let members = evicted.iter().map(|member| {
        MemberIdentity::default()
            .with_member_id(text(&member.member_id))
            .with_reason(Some(StrBytes::from_static_str(EVICTION_REASON)))
    });
    let members: Vec<_> = members.collect();
    let version = connection.version::<LeaveGroupRequest>()?;
    let mut responses = Vec::new();
    for members in members.chunks(if version >= LEAVE_MANY_VERSION { usize::MAX } else { 1 }) {
        let request =
            LeaveGroupRequest::default().with_group_id(GroupId(text(group))).with_members(members.to_vec());
        responses.push(connection.begin(&request, version).await?);
    }
    Ok(responses)
}

/// Checks the response to [`begin_leave`]. A member that has already left counts as evicted. A lost response
/// is not an error, because the next description shows which members remain.
///
/// # Errors
/// The coordinator rejects the request.
pub fn read_leave(group: &str, response: Result<LeaveGroupResponse, ClientError>) -> Result<(), LinkerError> {
    let Ok(response) = response else { return Ok(()) };
    let codes = response.members.iter().map(|member| member.error_code).chain([response.error_code]);
    let rejection = codes
        .filter_map(ResponseError::try_from_code)
        .find(|code| !is_gone(Some(*code)) && !code.is_retriable());
    match rejection {
        None => Ok(()),
        Some(code) => {
            let subject = format!("group {group}");
            let error = ClientError::Kafka { api: "LeaveGroup", subject, code, message: None };
            Err(LinkerError::cluster(Side::Source, format!("evict members of group {group}"))(error))
        }
    }
}

/// Removes members from `group` by member ID. A member that has already left is not an error.
///
/// # Errors
/// The coordinator is unavailable, or rejects a removal.
pub async fn leave(client: &Client, group: &str, ids: &[&str], reason: &str) -> Result<(), LinkerError> {
    if ids.is_empty() {
        return Ok(());
    }
    // Single requests are pipelined: the first starts a rebalance, and the other members should be gone
    // before they notice it.
    let batch_size = if client.supports(LeaveGroupRequest::KEY, LEAVE_MANY_VERSION) { ids.len() } else { 1 };
    let requests: Vec<_> =
        ids.chunks(batch_size).map(|ids| leave_batch(client, group, ids, reason)).collect();
    try_join_all(requests).await.map(drop)
}

async fn leave_batch(client: &Client, group: &str, ids: &[&str], reason: &str) -> Result<(), LinkerError> {
    let failed =
        |error| LinkerError::cluster(Side::Source, format!("remove members from group {group}"))(error);
    let outcomes = match leave_group(client, group, ids, reason).await {
        Ok(outcomes) => outcomes,
        // The response was lost: the caller's next round evicts the members that remain.
        Err(error) if error.is_outcome_unknown() => return Ok(()),
        Err(error) => return Err(failed(error)),
    };
    for outcome in outcomes.into_values() {
        match outcome {
            Err(error) if !is_gone(error.code()) => return Err(failed(error)),
            _ => {}
        }
    }
    Ok(())
}

/// The coordinator no longer knows the member, or the group.
fn is_gone(code: Option<ResponseError>) -> bool {
    use ResponseError as E;
    matches!(code, Some(E::UnknownMemberId | E::FencedInstanceId | E::GroupIdNotFound))
}

/// Whether the member has kafka-go's default client ID. Kafka does not report a member's library.
pub fn is_kafka_go(member: &GroupMember) -> bool {
    member.client_id.contains("segmentio/kafka-go")
}
