//! OffsetCommit, OffsetFetch, OffsetDelete.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::coordinator::{Groups, Inner};
use super::records::{OffsetRecord, Record};
use super::state::Group;
use crate::client::ClientContext;

/// From this version on an OffsetCommit request can carry a member epoch (KIP-848).
const MEMBER_EPOCH_SINCE: i16 = 9;
/// Below the shortest session timeout, because heartbeats on the same connection wait too.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(3);

/// One OffsetCommit.
#[derive(Clone, Debug, Default)]
pub struct Commit {
    /// The version of the request.
    pub version: i16,
    /// The member id; empty for a group without members.
    pub member_id: String,
    /// `group.instance.id`, if any.
    pub instance_id: Option<String>,
    /// The generation, or the member epoch of KIP-848; −1 for a group without members.
    pub generation: i32,
    /// The request's own retention in ms (versions 2 to 4); −1 for the broker's.
    pub retention_ms: i64,
    pub offsets: Vec<CommittedOffset>,
}

/// One offset of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    pub topic: String,
    pub partition: i32,
    /// Next offset to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record; −1 if it is unknown.
    pub leader_epoch: i32,
    /// Metadata that the client stores with the offset.
    pub metadata: String,
}

/// The committed offsets of one topic, by partition; `None` where nothing is committed.
pub type FetchedTopic = (String, Vec<(i32, Option<OffsetRecord>)>);

impl Groups {
    /// Waits briefly while the group is being loaded. librdkafka retries a commit only twice, and frameworks
    /// such as Quix Streams exit when it fails. Only a loaded group shows whether its requests are forwarded.
    pub async fn await_loaded(&self, group_id: &str) {
        let until_loaded = async {
            loop {
                let progress = self.inner.loading.progress.notified();
                if self.inner.loaded_partition(group_id) != Err(ResponseError::CoordinatorLoadInProgress) {
                    return;
                }
                progress.await;
            }
        };
        // After a timeout, the commit itself reports that the group is loading.
        let _ = tokio::time::timeout(LOAD_WAIT_MAX, until_loaded).await;
    }

    /// Commits offsets, and returns one result per offset, in their order, once they are durable.
    pub async fn commit(&self, group_id: &str, commit: Commit) -> Vec<Result<(), ResponseError>> {
        let count = commit.offsets.len();
        match self.try_commit(group_id, commit).await {
            Ok(results) => results,
            Err(error) => vec![Err(error); count],
        }
    }

    async fn try_commit(
        &self,
        group_id: &str,
        commit: Commit,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let inner = &self.inner;
        let partition = inner.writable_partition(group_id).await?;
        // A commit without a generation may be the first request of a group.
        let group = if commit.generation < 0 {
            inner.find_or_create(group_id, partition)?
        } else {
            inner.lookup(group_id)?.ok_or(if commit.version >= MEMBER_EPOCH_SINCE {
                ResponseError::GroupIdNotFound
            } else {
                ResponseError::IllegalGeneration
            })?
        };
        let checks: Vec<_> = commit.offsets.iter().map(|offset| self.check_offset(offset)).collect();
        let write = inner.change(&group, |group, now, _| {
            if commit.version < MEMBER_EPOCH_SINCE && group.has_consumer_member(&commit.member_id) {
                return Err(ResponseError::UnsupportedVersion);
            }
            group.check_commit(now, &commit)?;
            let accepted = commit.offsets.iter().zip(&checks).filter(|(_, check)| check.is_ok());
            let expire_ms =
                (commit.retention_ms >= 0).then(|| now.wall_ms.saturating_add(commit.retention_ms));
            let values: Vec<_> = accepted
                .map(|(offset, _)| (offset.clone(), record_of(inner, offset, now.wall_ms, expire_ms)))
                .collect();
            store(group, inner, values)?;
            Ok(group.pending_write())
        })?;
        inner.await_durable(write).await?;
        Ok(checks)
    }

    pub(super) fn check_offset(&self, offset: &CommittedOffset) -> Result<(), ResponseError> {
        if !self.inner.backing.has_partition(&offset.topic, offset.partition) {
            return Err(ResponseError::UnknownTopicOrPartition);
        }
        if offset.metadata.len() > self.inner.config.offset_metadata_bytes_max {
            return Err(ResponseError::OffsetMetadataTooLarge);
        }
        Ok(())
    }

    /// Fetches the committed offsets of some partitions, or all (`None`).
    ///
    /// While the group is held, or reads these partitions at the source, a consumer must not get an offset,
    /// or it would start to read. So its request is parked for a while, and then gets a retriable error.
    /// Requests for all offsets come from tools, not from consumers, and get an immediate response. So do the
    /// requests of monitors, if the link allows it.
    pub async fn fetch(
        &self,
        ctx: &ClientContext,
        group_id: &str,
        topics: Option<Vec<(String, Vec<i32>)>>,
    ) -> Result<Vec<FetchedTopic>, ResponseError> {
        self.inner.require_offsets(group_id, topics.as_deref().unwrap_or_default())?;
        let Some(group) = self.inner.lookup(group_id)? else { return Ok(without_offsets(topics)) };
        // A standby task whose changelog is an input topic restores up to the committed offset.
        let has_standby_tasks = group.lock().classic.has_standby_tasks();
        if let Some(topics) = &topics
            && !has_standby_tasks
            && group.lock().holds_offset_fetch(ctx, topics)
        {
            self.wait_while_withheld(ctx, &group, topics).await?;
        }
        let (found, write) = {
            let mut group = group.lock();
            (committed(&group, topics), group.pending_write())
        };
        self.inner.await_durable(write).await?;
        Ok(found)
    }

    /// No broker confirms the entry of a restore, so the consumer may have heard of it before this broker has.
    pub async fn await_restores(&self, topics: &[(String, Vec<i32>)]) -> Result<(), ResponseError> {
        let Some(metadata) = self.inner.backing.metadata() else { return Ok(()) };
        let image = metadata.image();
        if image.cluster.is_some() && topics.iter().any(|(name, _)| !image.trash.named(name).is_empty()) {
            let Ok(Ok(_)) = tokio::time::timeout(LOAD_WAIT_MAX, metadata.refresh()).await else {
                return Err(ResponseError::CoordinatorLoadInProgress);
            };
        }
        if super::expire::follow_trash(&self.inner) {
            Ok(())
        } else {
            Err(ResponseError::CoordinatorLoadInProgress)
        }
    }

    async fn wait_while_withheld(
        &self,
        ctx: &ClientContext,
        group: &Arc<Mutex<Group>>,
        topics: &[(String, Vec<i32>)],
    ) -> Result<(), ResponseError> {
        let mut parked = HeldFetch::new(&self.inner, group, ctx.connection_id);
        let released = Arc::clone(&group.lock().released);
        let park_timeout = Duration::from_millis(self.inner.config.fetch_park_max_ms);
        let until_released = async {
            loop {
                let notified = released.notified();
                tokio::pin!(notified);
                // Registered before the check, so that a release in between is not missed.
                notified.as_mut().enable();
                let is_unloaded = group.lock().is_unloaded();
                if is_unloaded || !group.lock().holds_offset_fetch(ctx, topics) {
                    return;
                }
                notified.await;
            }
        };
        tokio::select! {
            released = tokio::time::timeout(park_timeout, until_released) => {
                parked.has_response = true;
                released.map_err(|_| ResponseError::CoordinatorLoadInProgress)
            }
            () = ctx.closed.cancelled() => Err(ResponseError::CoordinatorNotAvailable),
            () = self.inner.stopping.cancelled() => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// Deletes committed offsets, and returns one result per partition, in their order.
    pub async fn delete_offsets(
        &self,
        group_id: &str,
        partitions: &[(String, i32)],
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let inner = &self.inner;
        let group = inner.lookup(group_id)?.ok_or(ResponseError::GroupIdNotFound)?;
        let (results, write) = inner.change(&group, |group, _, _| {
            if group.is_dead() {
                return Err(ResponseError::GroupIdNotFound);
            }
            // Only the link may change the offsets of a held group.
            let may_delete_some = group.is_empty() || group.is_consumer();
            if group.is_held() || !may_delete_some {
                return Err(ResponseError::NonEmptyGroup);
            }
            let check = |(topic, partition): &(String, i32)| {
                if !inner.backing.has_partition(topic, *partition) && !group.offsets.contains_key(topic) {
                    Err(ResponseError::UnknownTopicOrPartition)
                } else if group.is_subscribed(topic) {
                    Err(ResponseError::GroupSubscribedToTopic)
                } else {
                    Ok(())
                }
            };
            let results: Vec<_> = partitions.iter().map(check).collect();
            let deleted = partitions.iter().zip(&results).filter(|(_, result)| result.is_ok());
            let deleted: Vec<_> = deleted.map(|(partition, _)| partition.clone()).collect();
            remove(group, inner, &deleted)?;
            Ok((results, group.pending_write()))
        })?;
        inner.await_durable(write).await?;
        Ok(results)
    }
}

pub(super) fn record_of(
    inner: &Inner,
    offset: &CommittedOffset,
    commit_ms: i64,
    expire_ms: Option<i64>,
) -> OffsetRecord {
    OffsetRecord {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata.clone(),
        commit_ms,
        expire_ms,
        topic_id: inner.topic_id(&offset.topic),
    }
}

/// Writes offsets to the log, then updates the group.
fn store(
    group: &mut Group,
    inner: &Inner,
    values: Vec<(CommittedOffset, OffsetRecord)>,
) -> Result<(), ResponseError> {
    if values.is_empty() {
        return Ok(());
    }
    let record = |(at, value): &(CommittedOffset, OffsetRecord)| {
        Record::offset(&group.name, &at.topic, at.partition, Some(value))
    };
    let records: Vec<_> = values.iter().map(record).collect();
    group.append(&*inner.backing, &records)?;
    inner.metrics.commits.inc_by(values.len() as u64);
    for (at, value) in values {
        group.offsets.entry(at.topic).or_default().insert(at.partition, value);
    }
    Ok(())
}

/// Removes offsets from the log, then from the group.
pub(super) fn remove(
    group: &mut Group,
    inner: &Inner,
    deleted: &[(String, i32)],
) -> Result<(), ResponseError> {
    let is_committed = |(topic, partition): &&(String, i32)| {
        group.offsets.get(topic).is_some_and(|partitions| partitions.contains_key(partition))
    };
    let pending = group.pending.partitions();
    let deleted: Vec<_> =
        deleted.iter().filter(|at| is_committed(at) || pending.contains(*at)).cloned().collect();
    if deleted.is_empty() {
        return Ok(());
    }
    let tombstone = |(topic, partition): &(String, i32)| Record::offset(&group.name, topic, *partition, None);
    let records: Vec<_> = deleted.iter().map(tombstone).collect();
    group.append(&*inner.backing, &records)?;
    for (topic, partition) in deleted {
        if let Some(partitions) = group.offsets.get_mut(&topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                group.offsets.remove(&topic);
            }
        }
    }
    Ok(())
}

fn without_offsets(topics: Option<Vec<(String, Vec<i32>)>>) -> Vec<FetchedTopic> {
    let none = |(topic, partitions): (String, Vec<i32>)| {
        (topic, partitions.into_iter().map(|partition| (partition, None)).collect())
    };
    topics.unwrap_or_default().into_iter().map(none).collect()
}

fn committed(group: &Group, topics: Option<Vec<(String, Vec<i32>)>>) -> Vec<FetchedTopic> {
    let Some(topics) = topics else {
        let all = group.offsets.iter().map(|(topic, partitions)| {
            (topic.clone(), partitions.iter().map(|(index, value)| (*index, Some(value.clone()))).collect())
        });
        return all.collect();
    };
    let find = |topic: &str, index: i32| {
        group.offsets.get(topic).and_then(|partitions| partitions.get(&index)).cloned()
    };
    let found = topics.into_iter().map(|(topic, indexes)| {
        let found = indexes.into_iter().map(|index| (index, find(&topic, index))).collect();
        (topic, found)
    });
    found.collect()
}

/// An OffsetFetch that waits until the group is released. Its connection counts as one waiting `assign()`
/// consumer.
struct HeldFetch {
    inner: Arc<Inner>,
    group: Arc<Mutex<Group>>,
    connection_id: u64,
    /// Whether the request got a response. Otherwise, the client has disconnected.
    has_response: bool,
}

impl HeldFetch {
    fn new(inner: &Arc<Inner>, group: &Arc<Mutex<Group>>, connection_id: u64) -> HeldFetch {
        inner.metrics.fetches_parked.inc();
        let now_ms = inner.now().mono_ms;
        group.lock().held_fetch_connections.insert(connection_id, now_ms);
        HeldFetch { inner: Arc::clone(inner), group: Arc::clone(group), connection_id, has_response: false }
    }
}

impl Drop for HeldFetch {
    fn drop(&mut self) {
        self.inner.metrics.fetches_parked.dec();
        let now_ms = self.inner.now().mono_ms;
        let mut group = self.group.lock();
        // The client retries, unless the group was released.
        if self.has_response && group.is_held() && !group.serves_offsets {
            group.held_fetch_connections.insert(self.connection_id, now_ms);
        } else {
            group.held_fetch_connections.remove(&self.connection_id);
        }
    }
}
