//! A group's committed offsets, and the start and end offsets of partitions.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::{PartitionBounds, Position};
use towpath_wire::client::admin::{CommittedOffset, OffsetSpec, offset_fetch, offset_fetch_all};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use crate::lost_marker::without_marker;

/// Committed offsets by partition.
pub type Committed = BTreeMap<TopicPartition, CommittedOffset>;

/// All committed offsets of `group`, without waiting for pending transactional commits.
///
/// # Errors
/// The coordinator is unavailable, or rejects the request.
pub async fn committed(client: &Client, group: &str) -> Result<Committed, LinkerError> {
    match offset_fetch_all(client, group, false).await {
        Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Ok(Committed::new()),
        read => read.map(without_marker).map_err(|error| offset_fetch_error(group, error)),
    }
}

/// Like [`committed`], but waits until no open transaction has pending offsets for the group (KIP-447). The
/// caller must apply a timeout. `partitions` are those for which the group may commit for the first time.
///
/// # Errors
/// The coordinator is unavailable, or rejects the request.
pub async fn await_stable(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Committed, LinkerError> {
    until_stable(group, || stable(client, group, partitions)).await
}

/// Like [`await_stable`], but waits only for `partitions`. The others may be consumed meanwhile: before Kafka
/// 4.0, their plain commits can keep the group as a whole unstable forever.
///
/// # Errors
/// As [`await_stable`].
pub async fn await_stable_in(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Committed, LinkerError> {
    let stable = until_stable(group, || offset_fetch(client, group, partitions, true)).await?;
    Ok(committed(client, group).await?.into_iter().chain(stable).collect())
}

async fn until_stable<F>(group: &str, read: impl Fn() -> F) -> Result<Committed, LinkerError>
where
    F: Future<Output = Result<Committed, ClientError>>,
{
    loop {
        // No backoff is needed, because the client itself retries until its request timeout.
        match read().await {
            Ok(offsets) => return Ok(offsets),
            Err(error) => match error.code() {
                Some(ResponseError::UnstableOffsetCommit) => {
                    tracing::info!(group, "waiting for a transaction that commits this group's offsets");
                }
                Some(ResponseError::GroupIdNotFound) => return Ok(Committed::new()),
                _ => return Err(offset_fetch_error(group, error)),
            },
        }
    }
}

/// All committed offsets of `group`, or `UnstableOffsetCommit` while a transactional commit is pending. For a
/// request without partitions, the coordinator checks only those with a committed offset, so `partitions` are
/// also requested by name.
///
/// # Errors
/// Either OffsetFetch request fails.
pub async fn stable(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Committed, ClientError> {
    if !partitions.is_empty() {
        offset_fetch(client, group, partitions, true).await?;
    }
    offset_fetch_all(client, group, true).await.map(without_marker)
}

pub(crate) fn offset_fetch_error(group: &str, error: ClientError) -> LinkerError {
    LinkerError::cluster(Side::Source, format!("read committed offsets of group {group}"))(error)
}

/// Log start and high watermark of each partition, now.
///
/// # Errors
/// A leader is unavailable.
pub async fn bounds(
    client: &Client,
    side: Side,
    partitions: &[TopicPartition],
) -> Result<Vec<PartitionBounds>, LinkerError> {
    let starts = offsets(client, side, partitions, OffsetSpec::Earliest).await?;
    let ends = offsets(client, side, partitions, OffsetSpec::Latest).await?;
    let bounds = starts.into_iter().zip(ends.into_values()).map(|((id, log_start), high_watermark)| {
        PartitionBounds { topic: id.topic, partition: id.partition, log_start, high_watermark }
    });
    Ok(bounds.collect())
}

/// Bounds that begin and end at the committed offset, for a partition whose real bounds are irrelevant.
pub fn committed_bounds(at: &Position) -> PartitionBounds {
    PartitionBounds {
        topic: at.topic.clone(),
        partition: at.partition,
        log_start: at.offset,
        high_watermark: at.offset,
    }
}

/// The high watermark of each partition, now.
///
/// # Errors
/// A leader is unavailable.
pub async fn ends(
    client: &Client,
    side: Side,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
    offsets(client, side, partitions, OffsetSpec::Latest).await
}

/// Committed offsets as the journal writes them, sorted.
pub fn to_positions(committed: &Committed) -> Vec<Position> {
    let position = |(id, at): (&TopicPartition, &CommittedOffset)| Position {
        topic: id.topic.clone(),
        partition: id.partition,
        offset: at.offset,
        metadata: at.metadata.clone(),
    };
    committed.iter().map(position).collect()
}

/// Converts the journal's offsets for OffsetCommit. They have no leader epoch, because epochs differ between
/// clusters.
pub fn to_committed(positions: &[Position]) -> Committed {
    let at = |position: &Position| {
        let offset = CommittedOffset {
            offset: position.offset,
            leader_epoch: -1,
            metadata: position.metadata.clone(),
        };
        (TopicPartition::new(position.topic.clone(), position.partition), offset)
    };
    positions.iter().map(at).collect()
}
