//! Committed offsets of a group: fetch, commit, delete.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, join_all};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest};
use kafka_protocol::protocol::Request;

use super::fan_out::{by_topic, each, outcome, to_coordinator};
use super::{Each, name, only, owned, text};
use crate::client::{Capability, Client, ClientError, To, TopicPartition};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next record to read.
    pub offset: i64,
    /// The leader epoch it was committed with; −1: none.
    pub leader_epoch: i32,
    /// The consumer's metadata string; `None` if it is empty.
    pub metadata: Option<String>,
}

/// The identity to commit with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitAs {
    /// No member: possible only while the group is empty.
    NonMember,
    /// A member of the group.
    Member {
        /// The generation, or the member epoch of KIP-848.
        generation: i32,
        /// The id that the coordinator assigned.
        member_id: String,
        /// The static member's instance id.
        instance_id: Option<String>,
    },
}

/// All committed offsets of a group. With `require_stable` it waits for pending transactional commits, until
/// the request timeout (KIP-447).
///
/// # Errors
/// `UnstableOffsetCommit` when commits are still pending then; the group's error.
pub async fn offset_fetch_all(
    client: &Client,
    group: &str,
    require_stable: bool,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
    if require_stable {
        return fetch(client, group, None, true).await;
    }
    only(offset_fetch_groups(client, &[group]).await?)
}

/// The committed offsets of these partitions; those without a commit are left out.
///
/// # Errors
/// As [`offset_fetch_all`].
pub async fn offset_fetch(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
    require_stable: bool,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
    fetch(client, group, Some(requested_topics(partitions)), require_stable).await
}

fn requested_topics(partitions: &[TopicPartition]) -> Vec<OffsetFetchRequestTopic> {
    let items = partitions.iter().map(|id| (id.clone(), ())).collect();
    let topics = by_topic(items).into_iter().map(|(topic, partitions)| {
        let indexes = partitions.into_iter().map(|(index, ())| index).collect();
        OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(indexes)
    });
    topics.collect()
}

/// The partitions with a pending commit at this moment. `None` selects those that have a committed offset.
/// Needs [`Capability::StableOffsets`].
///
/// Before Kafka 4.0, a plain commit is also pending until it is replicated.
///
/// # Errors
/// The error of the group or of a partition.
pub async fn unstable_partitions(
    client: &Client,
    group: &str,
    partitions: Option<&[TopicPartition]>,
) -> Result<Vec<TopicPartition>, ClientError> {
    let request = &OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(partitions.map(requested_topics))
        .with_require_stable(true);
    // `Client::send` would repeat the request until the offsets are stable.
    let items = vec![(group.to_owned(), ())];
    let read = each(client, OffsetFetchRequest::KEY, items, to_coordinator, |connection, _| async move {
        let response = connection.send(request.clone()).await?;
        Ok(vec![(group.to_owned(), read_unstable(group, response.error_code, &response.topics))])
    });
    let read: Result<Vec<_>, _> = Box::pin(read).await?.into_values().collect();
    Ok(read?.concat())
}

fn read_unstable(
    group: &str,
    error_code: i16,
    topics: &[OffsetFetchResponseTopic],
) -> Result<Vec<TopicPartition>, ClientError> {
    outcome("OffsetFetch", &format_args!("group {group}"), error_code, ())?;
    let mut unstable = Vec::new();
    for topic in topics {
        for part in &topic.partitions {
            let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
            if part.error_code == ResponseError::UnstableOffsetCommit.code() {
                unstable.push(id);
            } else {
                outcome("OffsetFetch", &format_args!("{id} of group {group}"), part.error_code, ())?;
            }
        }
    }
    Ok(unstable)
}

fn fetch<'a>(
    client: &'a Client,
    group: &'a str,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
    require_stable: bool,
) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError>> {
    Box::pin(async move {
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics.clone())
            .with_require_stable(require_stable);
        let answer = client.send(To::Coordinator(group.to_owned()), request).await?;
        let offsets = read(group, answer.error_code, &answer.topics)?;
        // Only now is the coordinator certainly among the brokers whose versions are known.
        if !require_stable || !reads_commit_log(client) {
            return Ok(offsets);
        }
        let mut offsets = stable_by_log(client, group).await?;
        if let Some(topics) = topics {
            offsets.retain(|id, _| {
                topics.iter().any(|topic| {
                    topic.name.as_str() == id.topic && topic.partition_indexes.contains(&id.partition)
                })
            });
        }
        Ok(offsets)
    })
}

/// Reads the backlog of `__consumer_offsets` where the log replaces `require_stable`. Behind another group's
/// open transaction, that can take seconds. Afterwards, a stable fetch is slow only while a commit of this
/// group is pending.
///
/// # Errors
/// The log cannot be read.
pub async fn prepare_stable_fetch(client: &Client, group: &str) -> Result<(), ClientError> {
    if !reads_commit_log(client) {
        return Ok(());
    }
    let shared = client.inner.logged_commits.lock().entry(group.to_owned()).or_default().clone();
    let mut logged = shared.lock().await;
    Box::pin(logged.catch_up(client, group)).await
}

fn reads_commit_log(client: &Client) -> bool {
    // Nothing shows a pending commit on a service that hides the log. The linking service reports that limit
    // before it links.
    !client.offers(Capability::StableOffsets)
        && client.offers(Capability::Transactions)
        && !client.managed_service().is_some_and(|service| service.hides_offsets_topic())
}

/// What `require_stable` does, on a coordinator that lacks it.
fn stable_by_log<'a>(
    client: &'a Client,
    group: &'a str,
) -> BoxFuture<'a, Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError>> {
    Box::pin(async move {
        let mut delays = client.retry_policy().delays(client.env());
        let shared = client.inner.logged_commits.lock().entry(group.to_owned()).or_default().clone();
        loop {
            let mut logged = shared.lock().await;
            logged.catch_up(client, group).await?;
            let offsets = fetch(client, group, None, false).await?;
            if logged.confirm(&offsets) {
                return Ok(offsets);
            }
            drop(logged);
            let Some(delay) = delays.next_delay() else {
                return outcome(
                    "OffsetFetch",
                    &format!("group {group}"),
                    ResponseError::UnstableOffsetCommit.code(),
                    offsets,
                );
            };
            client.env().sleep(delay).await;
        }
    })
}

fn read(
    group: &str,
    error_code: i16,
    topics: &[OffsetFetchResponseTopic],
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
    outcome("OffsetFetch", &format_args!("group {group}"), error_code, ())?;
    let mut offsets = BTreeMap::new();
    for topic in topics {
        for part in &topic.partitions {
            let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
            outcome("OffsetFetch", &format_args!("{id} of group {group}"), part.error_code, ())?;
            if part.committed_offset < 0 {
                continue;
            }
            let offset = CommittedOffset {
                offset: part.committed_offset,
                leader_epoch: part.committed_leader_epoch,
                // Kafka does not distinguish between none and empty.
                metadata: part.metadata.as_ref().filter(|text| !text.is_empty()).map(|text| text.to_string()),
            };
            offsets.insert(id, offset);
        }
    }
    Ok(offsets)
}

/// All committed offsets of many groups, whatever is pending: one request per coordinator, or one per group
/// without waiting in between before Kafka 3.0.
///
/// # Errors
/// No coordinator answered.
pub async fn offset_fetch_groups<T: AsRef<str>>(
    client: &Client,
    groups: &[T],
) -> Result<Each<String, BTreeMap<TopicPartition, CommittedOffset>>, ClientError> {
    client
        .batched(|all| &all.committed, owned(groups), |client, groups| Box::pin(fetch_groups(client, groups)))
        .await
}

async fn fetch_groups(
    client: &Client,
    groups: Vec<String>,
) -> Result<Each<String, BTreeMap<TopicPartition, CommittedOffset>>, ClientError> {
    let items = groups.into_iter().map(|group| (group, ())).collect();
    each(client, OffsetFetchRequest::KEY, items, to_coordinator, |connection, groups| async move {
        if groups.len() > 1 && connection.versions().supports(OffsetFetchRequest::KEY, MANY_GROUPS_SINCE) {
            let asked = groups.iter().map(|(group, ())| {
                OffsetFetchRequestGroup::default().with_group_id(GroupId(text(group))).with_topics(None)
            });
            let request = OffsetFetchRequest::default().with_groups(asked.collect());
            let answer = connection.send_version(request, MANY_GROUPS_SINCE).await?;
            let outcomes = answer.groups.into_iter().map(|group| {
                let id = group.group_id.to_string();
                let topics: Vec<_> = group.topics.into_iter().map(as_of_one_group).collect();
                let offsets = read(&id, group.error_code, &topics);
                (id, offsets)
            });
            return Ok(outcomes.collect());
        }
        let asked = groups.into_iter().map(|(group, ())| async {
            let request =
                OffsetFetchRequest::default().with_group_id(GroupId(text(&group))).with_topics(None);
            let answer = connection.send(request).await;
            let offsets = answer.and_then(|answer| read(&group, answer.error_code, &answer.topics));
            (group, offsets)
        });
        Ok(join_all(asked).await)
    })
    .await
}

/// Version 8 lists groups (KIP-709).
const MANY_GROUPS_SINCE: i16 = 8;

/// The same content has types of its own in an answer about many groups.
fn as_of_one_group(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|part| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(part.partition_index)
            .with_committed_offset(part.committed_offset)
            .with_committed_leader_epoch(part.committed_leader_epoch)
            .with_metadata(part.metadata)
            .with_error_code(part.error_code)
    });
    OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
}

/// Deletes the committed offsets of these partitions and returns the outcome of each. Offsets of topics that
/// members subscribe to are kept (`GroupSubscribedToTopic`).
///
/// # Errors
/// `NonEmptyGroup` for a group with members that are not consumers; the group's error.
pub async fn offset_delete(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Each<TopicPartition, ()>, ClientError> {
    let items = partitions.iter().map(|id| (id.clone(), ())).collect();
    let topics = by_topic(items).into_iter().map(|(topic, partitions)| {
        let partition = |(index, ())| OffsetDeleteRequestPartition::default().with_partition_index(index);
        let partitions = partitions.into_iter().map(partition).collect();
        OffsetDeleteRequestTopic::default().with_name(name(topic)).with_partitions(partitions)
    });
    let request =
        OffsetDeleteRequest::default().with_group_id(GroupId(text(group))).with_topics(topics.collect());
    let answer = client.send(To::Coordinator(group.to_owned()), request).await?;
    outcome("OffsetDelete", &format_args!("group {group}"), answer.error_code, ())?;
    let mut outcomes = BTreeMap::new();
    for topic in &answer.topics {
        for part in &topic.partitions {
            let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
            let outcome =
                outcome("OffsetDelete", &format_args!("{id} of group {group}"), part.error_code, ());
            outcomes.insert(id, outcome);
        }
    }
    Ok(outcomes)
}

/// Commits offsets in one request and returns the outcome of each.
///
/// # Errors
/// The request as a whole failed. Committing is idempotent as long as no other client commits.
pub async fn offset_commit(
    client: &Client,
    group: &str,
    as_whom: &CommitAs,
    offsets: &BTreeMap<TopicPartition, CommittedOffset>,
) -> Result<Each<TopicPartition, ()>, ClientError> {
    let items = offsets.iter().map(|(id, offset)| (id.clone(), offset)).collect();
    let topics = by_topic(items).into_iter().map(|(topic, partitions)| {
        let partitions = partitions.into_iter().map(|(index, offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(offset.offset)
                .with_committed_leader_epoch(offset.leader_epoch)
                .with_committed_metadata(Some(text(offset.metadata.as_deref().unwrap_or_default())))
        });
        OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(partitions.collect())
    });
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group)));
    let request = match as_whom {
        CommitAs::NonMember => request.with_generation_id_or_member_epoch(-1),
        CommitAs::Member { generation, member_id, instance_id } => request
            .with_generation_id_or_member_epoch(*generation)
            .with_member_id(text(member_id))
            .with_group_instance_id(instance_id.as_deref().map(text)),
    };
    let request = request.with_topics(topics.collect());
    let answer = client.send(To::Coordinator(group.to_owned()), request).await?;
    let mut outcomes = BTreeMap::new();
    for topic in &answer.topics {
        for part in &topic.partitions {
            let id = TopicPartition::new(topic.name.as_str(), part.partition_index);
            let outcome =
                outcome("OffsetCommit", &format_args!("{id} of group {group}"), part.error_code, ());
            outcomes.insert(id, outcome);
        }
    }
    Ok(outcomes)
}
