//! A group's committed offsets, and the start and end offsets of partitions.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::{PartitionBounds, Position};
use towpath_wire::client::admin::{CommittedOffset, OffsetSpec, offset_fetch, offset_fetch_all};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use crate::note::without_note;

/// Committed offsets by partition.
pub type Committed = BTreeMap<TopicPartition, CommittedOffset>;

/// Everything that `group` has committed on the source, whatever is pending.
///
/// # Errors
/// The coordinator cannot be asked, or refuses.
pub async fn committed(client: &Client, group: &str) -> Result<Committed, LinkerError> {
    match offset_fetch_all(client, group, false).await {
        Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Ok(Committed::new()),
        read => read.map(without_note).map_err(|error| unread(group, error)),
    }
}

/// The same, once no transaction under way commits offsets of the group (KIP-447). Waits as long as that takes: the
/// caller sets a limit. `partitions` are those in which the group may commit for the first time.
///
/// # Errors
/// The coordinator cannot be asked, or refuses.
pub async fn settled(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Committed, LinkerError> {
    until_stable(group, || stable(client, group, partitions)).await
}

/// Like [`settled`], but waits only for `partitions`. The others may be consumed meanwhile: before Kafka 4.0, their plain commits
/// can keep the group as a whole unstable for ever.
///
/// # Errors
/// As [`settled`].
pub async fn settled_in(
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
        // The client itself asks again until its request time-out.
        match read().await {
            Ok(offsets) => return Ok(offsets),
            Err(error) => match error.code() {
                Some(ResponseError::UnstableOffsetCommit) => {
                    tracing::info!(group, "waiting for a transaction that commits this group's offsets");
                }
                Some(ResponseError::GroupIdNotFound) => return Ok(Committed::new()),
                _ => return Err(unread(group, error)),
            },
        }
    }
}

/// Everything that `group` has committed; `UnstableOffsetCommit` while a transaction commits more of it. A
/// coordinator that is asked for everything looks only at partitions with a committed offset, so `partitions` are
/// asked for by name.
///
/// # Errors
/// As of the two requests.
pub async fn stable(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Committed, ClientError> {
    if !partitions.is_empty() {
        offset_fetch(client, group, partitions, true).await?;
    }
    offset_fetch_all(client, group, true).await.map(without_note)
}

pub(crate) fn unread(group: &str, error: ClientError) -> LinkerError {
    LinkerError::cluster(Side::Source, format!("read committed offsets of group {group}"))(error)
}

/// Log start and high watermark of each partition, now.
///
/// # Errors
/// A leader cannot be asked.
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

/// A partition that the group has committed, where only the commit counts.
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
/// A leader cannot be asked.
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

/// The journal's positions as they are committed: without a leader epoch, because epochs belong to one side.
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
