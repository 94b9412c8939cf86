//! Consumer groups: list, describe, evict members, delete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::Member;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId, LeaveGroupRequest,
    ListGroupsRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::fan_out::{each, group_not_found, outcome, outcome_with_message, to_coordinator};
use super::{Each, ask_all_brokers, owned, text};
use crate::client::cache::CoordinatorKind;
use crate::client::downgrade::LEAVE_MANY_SINCE;
use crate::client::{Broker, Client, ClientError, Connection, To, TopicPartition};
use crate::consumer::streams::{StreamThread, Task, active_tasks};
use crate::consumer::{STREAMS, Subscription, is_opaque_assignment, read_assignment};

/// A group in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group's id.
    pub group: String,
    /// `consumer`, `connect`, …; empty for offsets without members.
    pub protocol_type: String,
    /// `Stable`, `Empty`, …; empty before Kafka 2.6.
    pub state: String,
    /// `classic`, `consumer` (KIP-848), `share`; empty before Kafka 3.8.
    pub group_type: String,
}

/// The protocol between a group's coordinator and its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    /// JoinGroup, SyncGroup, Heartbeat.
    Classic,
    /// KIP-848.
    Consumer,
}

/// A group, as described by its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group protocol.
    pub group_type: GroupType,
    /// `Stable`, `Empty`, `PreparingRebalance`, `CompletingRebalance`; KIP-848: `Assigning`, `Reconciling`, …
    pub state: String,
    /// `consumer`, `connect`, …
    pub protocol_type: String,
    /// The chosen assignor.
    pub protocol: String,
    /// Members, in the coordinator's order.
    pub members: Vec<GroupMember>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMember {
    /// The id that the coordinator assigned.
    pub member_id: String,
    /// The static member's instance id (KIP-345).
    pub instance_id: Option<String>,
    pub client_id: String,
    /// The client's address, as seen by the broker.
    pub client_host: String,
    /// The topics it subscribes to, sorted; empty for other protocol types than `consumer`.
    pub subscribed: Vec<String>,
    /// The regular expression of its subscription, if the coordinator resolves it (KIP-848).
    pub regex: Option<String>,
    /// The partitions it owned when it joined last; only of cooperative assignors.
    pub claimed: Vec<TopicPartition>,
    /// The partitions it owns, sorted; empty for other protocol types than `consumer`.
    pub assigned: Vec<TopicPartition>,
    /// Present for a thread of Kafka Streams in a supported version, while the group is stable.
    pub streams: Option<StreamsMember>,
    /// The encoded subscription of a classic member, while the group is stable.
    pub metadata: Bytes,
    /// See [`is_opaque_assignment`].
    pub has_opaque_assignment: bool,
}

/// A member that is a thread of Kafka Streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsMember {
    /// The version of its user data.
    pub version: i32,
    pub active_tasks: Vec<Task>,
}

/// The groups whose offsets are the claims of links on topics. They have no consumers.
pub const CLAIM_GROUPS: [&str; 2] = ["__towpath-claims", "__towpath-claims-applicants"];

/// All groups of all brokers except [`CLAIM_GROUPS`], sorted by id.
///
/// # Errors
/// A broker failed to answer. The list would be incomplete, and groups would seem not to exist.
pub async fn list_groups(client: &Client) -> Result<Vec<GroupListing>, ClientError> {
    let mut groups = BTreeMap::new();
    for answer in ask_all_brokers(client, &ListGroupsRequest::default()).await? {
        outcome("ListGroups", &"a broker", answer.error_code, ())?;
        for group in &answer.groups {
            let listing = GroupListing {
                group: group.group_id.to_string(),
                protocol_type: group.protocol_type.to_string(),
                state: group.group_state.to_string(),
                group_type: group.group_type.to_lowercase(),
            };
            groups.insert(listing.group.clone(), listing);
        }
    }
    groups.retain(|group, _| !CLAIM_GROUPS.contains(&group.as_str()));
    Ok(groups.into_values().collect())
}

/// Describes groups of the classic protocol and of KIP-848, with one request per coordinator and protocol.
///
/// # Errors
/// No coordinator answered; `GroupIdNotFound` per group.
pub async fn describe_groups<T: AsRef<str>>(
    client: &Client,
    groups: &[T],
) -> Result<Each<String, GroupDescription>, ClientError> {
    client
        .batched(|all| &all.groups, owned(groups), |client, groups| Box::pin(describe(client, groups)))
        .await
}

async fn describe(
    client: &Client,
    groups: Vec<String>,
) -> Result<Each<String, GroupDescription>, ClientError> {
    let mut described = describe_classic(client, items(&groups)).await?;
    let missing = |outcome: &Result<GroupDescription, ClientError>| match outcome {
        Err(error) => error.code() == Some(ResponseError::GroupIdNotFound),
        Ok(_) => false,
    };
    let unknown: Vec<_> = described
        .iter()
        .filter(|(_, outcome)| missing(outcome))
        .map(|(group, _)| (group.clone(), ()))
        .collect();
    if !unknown.is_empty() && client.supports(ConsumerGroupDescribeRequest::KEY, 0) {
        for (group, outcome) in describe_consumer(client, unknown).await? {
            // The group exists in neither protocol, or the broker has KIP-848 disabled: keeps the first
            // error.
            let disabled =
                matches!(&outcome, Err(error) if error.code() == Some(ResponseError::UnsupportedVersion));
            if !missing(&outcome) && !disabled {
                described.insert(group, outcome);
            }
        }
    }
    Ok(described)
}

async fn describe_classic(
    client: &Client,
    groups: Vec<(String, ())>,
) -> Result<Each<String, GroupDescription>, ClientError> {
    each(client, DescribeGroupsRequest::KEY, groups, to_coordinator, |connection, groups| async move {
        let request = DescribeGroupsRequest::default().with_groups(ids(groups));
        let answer = connection.send(request).await?;
        let outcomes = answer.groups.iter().map(|group| {
            let id = group.group_id.to_string();
            let outcome = read_classic(group);
            (id, outcome)
        });
        Ok(outcomes.collect())
    })
    .await
}

/// The operations that the cluster allows us on each group, one bit for each `AclOperation`; one request per
/// coordinator.
///
/// # Errors
/// No coordinator answered; `GroupAuthorizationFailed` per group without the right to describe it.
pub async fn group_operations<T: AsRef<str>>(
    client: &Client,
    groups: &[T],
) -> Result<Each<String, i32>, ClientError> {
    client
        .batched(
            |all| &all.group_operations,
            owned(groups),
            |client, groups| Box::pin(operations(client, groups)),
        )
        .await
}

async fn operations(client: &Client, groups: Vec<String>) -> Result<Each<String, i32>, ClientError> {
    let key = DescribeGroupsRequest::KEY;
    each(client, key, items(&groups), to_coordinator, |connection, groups| async move {
        let request = DescribeGroupsRequest::default()
            .with_groups(ids(groups))
            .with_include_authorized_operations(true);
        let answer = connection.send_up_to(request, OPERATIONS_VERSION).await?;
        let outcomes = answer.groups.iter().map(|group| {
            let id = group.group_id.to_string();
            let subject = format!("group {id}");
            let allowed = outcome("DescribeGroups", &subject, group.error_code, group.authorized_operations);
            (id, allowed)
        });
        Ok(outcomes.collect())
    })
    .await
}

/// Later versions of DescribeGroups report no operations for a group of KIP-848.
const OPERATIONS_VERSION: i16 = 5;

fn read_classic(group: &DescribedGroup) -> Result<GroupDescription, ClientError> {
    const API: &str = "DescribeGroups";
    let message = group.error_message.as_ref().map(StrBytes::as_str);
    outcome_with_message(API, &format_args!("group {}", group.group_id.0), group.error_code, message, ())?;
    // Before version 6 (KIP-1043), brokers describe a missing group as dead.
    if group.group_state.as_str() == "Dead" {
        return Err(group_not_found(API, &group.group_id));
    }
    let members = group.members.iter().map(|member| {
        let mut subscription = Subscription::read(&member.member_metadata).unwrap_or_default();
        subscription.topics.sort_unstable();
        let is_streams = group.protocol_data.as_str() == STREAMS;
        let thread = is_streams.then(|| StreamThread::read(&member.member_metadata)).flatten();
        GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            subscribed: subscription.topics,
            regex: None,
            claimed: subscription.owned,
            metadata: member.member_metadata.clone(),
            has_opaque_assignment: is_opaque_assignment(&group.protocol_data, &member.member_assignment),
            assigned: read_assignment(&member.member_assignment),
            streams: thread.map(|thread| StreamsMember {
                version: thread.version,
                active_tasks: active_tasks(&member.member_assignment).unwrap_or_default(),
            }),
        }
    });
    Ok(GroupDescription {
        group_type: GroupType::Classic,
        state: group.group_state.to_string(),
        protocol_type: group.protocol_type.to_string(),
        protocol: group.protocol_data.to_string(),
        members: members.collect(),
    })
}

async fn describe_consumer(
    client: &Client,
    groups: Vec<(String, ())>,
) -> Result<Each<String, GroupDescription>, ClientError> {
    each(client, ConsumerGroupDescribeRequest::KEY, groups, to_coordinator, |connection, groups| async move {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids(groups));
        let answer = connection.send(request).await?;
        let outcomes = answer.groups.iter().map(|group| {
            let id = group.group_id.to_string();
            let message = group.error_message.as_ref().map(StrBytes::as_str);
            let description = GroupDescription {
                group_type: GroupType::Consumer,
                state: group.group_state.to_string(),
                protocol_type: "consumer".to_owned(),
                protocol: group.assignor_name.to_string(),
                members: read_consumer_members(&group.members),
            };
            let subject = format!("group {id}");
            let outcome = outcome_with_message(
                "ConsumerGroupDescribe",
                &subject,
                group.error_code,
                message,
                description,
            );
            (id, outcome)
        });
        Ok(outcomes.collect())
    })
    .await
}

/// The coordinator does not report which topics a regular expression matches. So a member counts as
/// subscribed to the topics that are assigned to any member with the same expression.
fn read_consumer_members(members: &[Member]) -> Vec<GroupMember> {
    let mut matched: BTreeMap<StrBytes, BTreeSet<&str>> = BTreeMap::new();
    for member in members {
        let Some(regex) = regex(member) else { continue };
        let topics =
            member.assignment.topic_partitions.iter().chain(&member.target_assignment.topic_partitions);
        let topics = topics.filter(|topic| !member.subscribed_topic_names.contains(&topic.topic_name));
        matched.entry(regex).or_default().extend(topics.map(|topic| topic.topic_name.as_str()));
    }
    let read = |member| read_consumer_member(member, regex(member).and_then(|regex| matched.get(&regex)));
    members.iter().map(read).collect()
}

fn regex(member: &Member) -> Option<StrBytes> {
    member.subscribed_topic_regex.clone().filter(|regex| !regex.is_empty())
}

fn read_consumer_member(member: &Member, matched: Option<&BTreeSet<&str>>) -> GroupMember {
    let named = member.subscribed_topic_names.iter().map(|name| name.as_str());
    let subscribed: BTreeSet<&str> = named.chain(matched.into_iter().flatten().copied()).collect();
    let subscribed = subscribed.into_iter().map(str::to_owned).collect();
    let partitions = member.assignment.topic_partitions.iter().flat_map(|topic| {
        topic.partitions.iter().map(|&partition| TopicPartition::new(topic.topic_name.as_str(), partition))
    });
    let mut assigned: Vec<_> = partitions.collect();
    assigned.sort_unstable();
    GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        subscribed,
        regex: regex(member).map(|regex| regex.to_string()),
        assigned,
        ..GroupMember::default()
    }
}

/// Deletes groups with their offsets.
///
/// # Errors
/// No coordinator answered; `NonEmptyGroup` per group.
pub async fn delete_groups<T: AsRef<str>>(
    client: &Client,
    groups: &[T],
) -> Result<Each<String, ()>, ClientError> {
    each(client, DeleteGroupsRequest::KEY, items(groups), to_coordinator, |connection, groups| async move {
        let request = DeleteGroupsRequest::default().with_groups_names(ids(groups));
        let answer = connection.send(request).await?;
        let outcomes = answer.results.iter().map(|result| {
            let id = result.group_id.to_string();
            let outcome = outcome("DeleteGroups", &format_args!("group {id}"), result.error_code, ());
            (id, outcome)
        });
        Ok(outcomes.collect())
    })
    .await
}

/// Removes members by id and returns the outcome of each.
///
/// # Errors
/// The request as a whole failed; [`ClientError::OutcomeUnknown`] when they may have been removed.
pub async fn leave_group<T: AsRef<str>>(
    client: &Client,
    group: &str,
    member_ids: &[T],
    reason: &str,
) -> Result<Each<String, ()>, ClientError> {
    let members = member_ids.iter().map(|id| {
        MemberIdentity::default().with_member_id(text(id.as_ref())).with_reason(Some(text(reason)))
    });
    let members: Vec<_> = members.collect();
    let (to, request) =
        (To::Coordinator(group.to_owned()), LeaveGroupRequest::default().with_group_id(GroupId(text(group))));
    if coordinator(client, group).await?.version::<LeaveGroupRequest>()? < LEAVE_MANY_SINCE {
        let mut outcomes = Each::new();
        for member in members {
            let id = member.member_id.to_string();
            let code = client.send(to.clone(), request.clone().with_members(vec![member])).await?.error_code;
            match outcome("LeaveGroup", &format!("member {id} of group {group}"), code, ()) {
                Err(error) if code != ResponseError::UnknownMemberId.code() => return Err(error),
                left => outcomes.insert(id, left),
            };
        }
        return Ok(outcomes);
    }
    let answer = client.send(to, request.with_members(members)).await?;
    outcome("LeaveGroup", &format_args!("group {group}"), answer.error_code, ())?;
    let outcomes = answer.members.iter().map(|member| {
        let id = member.member_id.to_string();
        let subject = format!("member {id} of group {group}");
        let outcome = outcome("LeaveGroup", &subject, member.error_code, ());
        (id, outcome)
    });
    Ok(outcomes.collect())
}

/// Looks up the coordinator of a group, without the cache.
///
/// # Errors
/// The lookup failed until the request timeout.
pub async fn find_coordinator(client: &Client, group: &str) -> Result<Broker, ClientError> {
    let ask = || async {
        let found = client.look_up_coordinator(CoordinatorKind::Group, group).await;
        found.map_err(|error| client.failure(error, true))
    };
    client.retrying(ask).await
}

/// The shared connection to a group's coordinator. During a rolling upgrade, its versions differ from those
/// of other brokers.
async fn coordinator(client: &Client, group: &str) -> Result<Arc<Connection>, ClientError> {
    let to = To::Coordinator(group.to_owned());
    let connect = || async {
        client.shared_connection(&to).await.map_err(|error| {
            client.forget_route(&to);
            client.failure(error, true)
        })
    };
    Box::pin(client.retrying(connect)).await
}

fn items<T: AsRef<str>>(groups: &[T]) -> Vec<(String, ())> {
    groups.iter().map(|group| (group.as_ref().to_owned(), ())).collect()
}

fn ids(groups: Vec<(String, ())>) -> Vec<GroupId> {
    groups.into_iter().map(|(group, ())| GroupId(StrBytes::from_string(group))).collect()
}
