//! OffsetFetch: handled by the group coordinator in [`crate::group`].

use std::collections::BTreeSet;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use kafka_protocol::protocol::StrBytes;

use super::unknown_group;
use crate::acl::{Operation, Resource};
use crate::api::repeats::{merge, retain_first_partitions};
use crate::api::topics::topic_name;
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::group::records::OffsetRecord;
use crate::group::{FetchedTopic, Forwarder};
use crate::state::BrokerState;

/// From this version on a request lists groups (KIP-709).
const BATCHED_SINCE: i16 = 8;
/// From this version on an error of the group has a field of its own.
const GROUP_ERROR_SINCE: i16 = 2;
/// From this version on a null list of topics requests all.
const ALL_SINCE: i16 = 2;
/// The fetch of a held or forwarded group waits, and takes a few kilobytes meanwhile.
const CONCURRENT_GROUPS_MAX: usize = 1_000;
/// The error of a topic that the client may not describe.
const TOPIC_REFUSED: ResponseError = ResponseError::TopicAuthorizationFailed;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    mut request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let access = &broker.authorizer.access(ctx, "OffsetFetch");
    if version >= BATCHED_SINCE {
        request.groups = merge(request.groups, |group| group.group_id.clone(), |group| &mut group.topics);
        let mut groups = Vec::with_capacity(request.groups.len());
        for some in request.groups.chunks(CONCURRENT_GROUPS_MAX) {
            let fetches =
                some.iter().map(|group| fetch_group(broker, ctx, access, group, request.require_stable));
            groups.extend(join_all(fetches).await);
        }
        return OffsetFetchResponse::default().with_groups(groups);
    }
    let asked = request.topics.map(|topics| {
        topics.into_iter().map(|topic| (topic.name.to_string(), topic.partition_indexes)).collect::<Vec<_>>()
    });
    let asked = if version >= ALL_SINCE { asked } else { Some(asked.unwrap_or_default()) };
    match fetch(broker, ctx, access, &request.group_id, asked.clone(), request.require_stable).await {
        Ok(Fetched { topics, refused, unstable }) => {
            let topics = topics.into_iter().map(|fetched| topic(fetched, &unstable));
            let refused =
                refused.into_iter().map(|(name, indexes)| refused_topic(&name, indexes, TOPIC_REFUSED));
            OffsetFetchResponse::default().with_topics(topics.chain(refused).collect())
        }
        Err(error) if version >= GROUP_ERROR_SINCE => {
            OffsetFetchResponse::default().with_error_code(error.code())
        }
        Err(error) => refused(asked.unwrap_or_default(), error),
    }
}

/// Topics and the partitions that a client asks for.
type Asked = Vec<(String, Vec<i32>)>;

/// What a client gets of a group.
struct Fetched {
    topics: Vec<FetchedTopic>,
    /// What it asked for, of topics that it may not describe.
    refused: Asked,
    /// With `require_stable`: the partitions whose offset an open transaction may still change (KIP-447).
    unstable: Unstable,
}

type Unstable = BTreeSet<(String, i32)>;

async fn fetch(
    broker: &BrokerState,
    ctx: &ClientContext,
    access: &Access<'_>,
    group: &str,
    asked: Option<Asked>,
    require_stable: bool,
) -> Result<Fetched, ResponseError> {
    access.check(Operation::Describe, Resource::group(group))?;
    broker.groups.await_restores(asked.as_deref().unwrap_or_default()).await?;
    // Read before the offsets: a transaction that commits in between makes them newer, never stale.
    let unstable = if require_stable { broker.groups.unstable_partitions(group)? } else { Unstable::new() };
    let Some(mut asked) = asked else {
        let mut topics = broker.groups.fetch(ctx, group, None).await?;
        topics.retain(|(name, _)| access.allows(Operation::Describe, Resource::topic(name)));
        return Ok(Fetched { topics, refused: Vec::new(), unstable });
    };
    retain_first_partitions(asked.iter_mut().map(|(name, partitions)| (&*name, partitions)));
    let may_see = |(name, _): &(String, _)| access.check(Operation::Describe, Resource::topic(name)).is_ok();
    let (shown, refused): (Asked, Asked) = asked.into_iter().partition(may_see);
    if let Some(forwarder) = Forwarder::of(broker, ctx, group)
        && let Some(found) = Box::pin(forwarder.fetch(&shown, require_stable)).await?
    {
        return Ok(Fetched { topics: found.topics, refused, unstable: found.unstable });
    }
    Ok(Fetched {
        topics: Box::pin(unknown_group::fetch(broker, ctx, group, shown)).await?,
        refused,
        unstable,
    })
}

async fn fetch_group(
    broker: &BrokerState,
    ctx: &ClientContext,
    access: &Access<'_>,
    asked: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let topics = asked.topics.as_ref().map(|topics| {
        topics.iter().map(|topic| (topic.name.to_string(), topic.partition_indexes.clone())).collect()
    });
    let response = OffsetFetchResponseGroup::default().with_group_id(asked.group_id.clone());
    let member_id = asked.member_id.as_deref().unwrap_or_default();
    // A client that may not describe the group learns nothing about its members.
    if access.allows(Operation::Describe, Resource::group(&asked.group_id))
        && let Err(error) = broker.groups.check_fetch(&asked.group_id, member_id, asked.member_epoch)
    {
        return response.with_error_code(error.code());
    }
    match fetch(broker, ctx, access, &asked.group_id, topics, require_stable).await {
        Ok(Fetched { topics, refused, unstable }) => {
            let topics = topics.into_iter().map(|fetched| batched_topic(fetched, &unstable));
            let refused = refused.into_iter().map(|(name, indexes)| refused_batched_topic(&name, indexes));
            response.with_topics(topics.chain(refused).collect())
        }
        Err(error) => response.with_error_code(error.code()),
    }
}

/// Offset, leader epoch and metadata. A partition without a committed offset has −1 and empty metadata, and
/// no error.
fn fields(value: Option<OffsetRecord>) -> (i64, i32, Option<StrBytes>) {
    match value {
        Some(value) => (value.offset, value.leader_epoch, Some(StrBytes::from_string(value.metadata))),
        None => (-1, -1, Some(StrBytes::default())),
    }
}

fn error_code(unstable: &Unstable, topic: &str, index: i32) -> i16 {
    if !unstable.is_empty() && unstable.contains(&(topic.to_owned(), index)) {
        ResponseError::UnstableOffsetCommit.code()
    } else {
        0
    }
}

fn topic((name, partitions): FetchedTopic, unstable: &Unstable) -> OffsetFetchResponseTopic {
    let partitions = partitions.into_iter().map(|(index, value)| {
        let error_code = error_code(unstable, &name, index);
        let (offset, epoch, metadata) = fields(value.filter(|_| error_code == 0));
        OffsetFetchResponsePartition::default()
            .with_error_code(error_code)
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(epoch)
            .with_metadata(metadata)
    });
    OffsetFetchResponseTopic::default().with_name(topic_name(&name)).with_partitions(partitions.collect())
}

fn batched_topic((name, partitions): FetchedTopic, unstable: &Unstable) -> OffsetFetchResponseTopics {
    let partitions = partitions.into_iter().map(|(index, value)| {
        let error_code = error_code(unstable, &name, index);
        let (offset, epoch, metadata) = fields(value.filter(|_| error_code == 0));
        OffsetFetchResponsePartitions::default()
            .with_error_code(error_code)
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(epoch)
            .with_metadata(metadata)
    });
    OffsetFetchResponseTopics::default().with_name(topic_name(&name)).with_partitions(partitions.collect())
}

/// Version 1 has no field for the group's error, so each partition has it.
fn refused(asked: Asked, error: ResponseError) -> OffsetFetchResponse {
    let topics = asked.into_iter().map(|(name, indexes)| refused_topic(&name, indexes, error));
    OffsetFetchResponse::default().with_topics(topics.collect())
}

fn refused_topic(name: &str, indexes: Vec<i32>, error: ResponseError) -> OffsetFetchResponseTopic {
    let partitions = indexes.into_iter().map(|index| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_committed_offset(-1)
            .with_metadata(Some(StrBytes::default()))
            .with_error_code(error.code())
    });
    OffsetFetchResponseTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect())
}

fn refused_batched_topic(name: &str, indexes: Vec<i32>) -> OffsetFetchResponseTopics {
    let partitions = indexes.into_iter().map(|index| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(index)
            .with_committed_offset(-1)
            .with_metadata(Some(StrBytes::default()))
            .with_error_code(TOPIC_REFUSED.code())
    });
    OffsetFetchResponseTopics::default().with_name(topic_name(name)).with_partitions(partitions.collect())
}
