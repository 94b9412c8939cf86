//! Start-up: restores all partitions from the metadata image, then the snapshot, then the WAL. Nothing
//! acknowledged is lost or duplicated.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use prometheus::Registry;
use tokio_util::sync::CancellationToken;
use towpath_env::{Env, Problem};
use towpath_wire::batch::Batch;
use uuid::Uuid;

use super::log_state::LogState;
use super::snapshot::{Snapshot, SnapshotBuilder, load_snapshot, read_snapshot};
use super::wal_location::WalResources;
use super::wal_loss::WalLoss;
use super::{Partition, PartitionContext, PartitionRegistry, Partitions, State, WalEntry, WalLocation};
use crate::background::Background;
use crate::maintenance::{Maintenance, successor};
use crate::metadata::entry::WalBound;
use crate::metadata::{Image, Metadata, PartitionId, ProposeError};
use crate::partition::mirror::Halt;
use crate::storage::{
    Registration, Replayed, SegmentStore, StorageConfig, StorageMetrics, Stores, WalOpenError,
};

pub(super) type Logs = HashMap<PartitionId, State>;

impl Partitions {
    /// Opens all partitions of the image with the WAL at `location`, and starts the background work: uploads,
    /// retention, following the metadata. `own` is this broker's registration.
    pub async fn open(
        location: WalLocation,
        config: StorageConfig,
        metadata: Metadata,
        own: Registration,
        stores: Arc<Stores>,
        env: Env,
        registry: &Registry,
    ) -> Result<Partitions, Problem> {
        let mut metrics = StorageMetrics::register(registry).map_err(|error| {
            Problem::new(format!("metrics: {error}"), "give each broker a registry of its own")
        })?;
        metrics.wal.jobs = Some(metadata.jobs().clone());
        let segments = SegmentStore::new(stores.main.clone(), &config, env.clone(), metrics.clone());
        let image = metadata.image();
        let snapshot = load_snapshot(&image, config.node_id, &segments).await?;
        let resources = WalResources { stores: stores.clone(), env, metrics: metrics.wal.clone() };
        let (wal, records) =
            location.open(&config, &metadata, &own, &image, &snapshot, resources.clone()).await?;
        let wal_id = wal.id();
        // Until the fence was in place a predecessor may have served: it may have acknowledged changes of the
        // metadata.
        let image = image_after_fence(&metadata, config.node_id, own.epoch).await?;

        let is_rebuilt = snapshot.is_rebuilt;
        let mut loss = WalLoss::of_replaced_wal(&image, config.node_id);
        if config.wal_accept_loss {
            let trimmed_to = image.wal(config.node_id).map_or(0, |bound| bound.trimmed_to);
            loss.find_holes(&records, trimmed_to..wal.next_sequence());
        }
        let mut logs = recover(&image, config.node_id, snapshot, wal_id, records, &mut loss)?;
        loss.finish(&mut logs, &image, resources.env.now_ms())?;
        let shared = PartitionContext::new(config, stores, metadata, own.epoch, wal, segments, metrics);
        shared.snapshots.is_lost.store(is_rebuilt, Ordering::Relaxed);
        let shared = Arc::new(shared);
        let partitions = logs.into_iter().filter_map(|(id, state)| {
            let topic = image.topic_by_id(id.0)?.clone();
            Some((id, opened(&shared, topic, id.1, state)))
        });
        let registry = Arc::new(PartitionRegistry::new(shared.clone(), partitions.collect()));
        shared.wal.ready().await;
        registry.sync(&image);
        let maintenance = Maintenance::new(shared.clone(), registry.clone());
        if loss.has_holes() {
            Box::pin(settle(&loss, &shared, &maintenance)).await?;
        }
        let (tasks, stopping) = (Background::new(), CancellationToken::new());
        tasks.spawn("the follower of the metadata", registry.clone().follow_metadata(stopping.clone()));
        tasks.spawn_until(
            "the upkeep of snapshots",
            stopping.clone(),
            Box::pin(shared.clone().maintain_snapshots()),
        );
        maintenance.start(&tasks, &stopping);
        let partitions =
            Partitions { shared, registry, maintenance, stopping, tasks, wal_resources: resources };
        partitions.start_wal_store_tasks();
        Ok(partitions)
    }
}

/// Makes the consequences of a loss durable, before a client or a coordinator can act on them.
async fn settle(loss: &WalLoss, shared: &PartitionContext, maintenance: &Maintenance) -> Result<(), Problem> {
    let (metadata, node_id) = (&shared.metadata, shared.config.node_id);
    let entry = loss.entry(&metadata.image(), node_id, shared.epoch);
    metadata.propose_all(Vec::from_iter(entry)).await.map_err(|error| not_opened(&error))?;
    maintenance.uploader().upload_once().await;
    if shared.unuploaded_bytes() > 0 {
        return Err(Problem::new(
            "the upload after the loss of WAL records was not committed",
            "start the broker again with --accept-wal-loss",
        ));
    }
    let settled = WalBound::again(node_id, shared.epoch, shared.wal.id());
    metadata.propose(settled.into()).await.map(drop).map_err(|error| not_opened(&error))
}

/// The newest metadata, if this broker is still the newest of its id: then its snapshot is the newest, too.
async fn image_after_fence(metadata: &Metadata, node_id: i32, epoch: i64) -> Result<Arc<Image>, Problem> {
    let image = metadata.refresh().await.map_err(|error| not_opened(&error))?;
    match successor(&image, node_id, epoch) {
        None => Ok(image),
        Some(by) => Err(WalOpenError::Superseded(by).into()),
    }
}

/// The metadata could not be read or written.
pub(super) fn not_opened(error: &ProposeError) -> Problem {
    error.problem().within("the partitions can't be opened")
}

/// The partitions of a broker, with the records of its WAL.
pub(super) fn recover(
    image: &Image,
    node_id: i32,
    snapshot: Snapshot,
    wal_id: Uuid,
    records: Vec<Replayed>,
    loss: &mut WalLoss,
) -> Result<Logs, Problem> {
    let is_rebuilt = snapshot.is_rebuilt;
    let mut logs = restore(image, node_id, snapshot, wal_id)?;
    for record in records {
        loss.advance_to(record.sequence, &logs, image);
        if !(is_rebuilt && is_uploaded(&logs, &record)) {
            replay(&mut logs, image, record, loss)?;
        }
    }
    Ok(logs)
}

/// A batch that was appended during the cut of an upload is both in its segment and past the WAL's boundary.
/// The other kinds of records can be applied twice.
fn is_uploaded(logs: &Logs, record: &Replayed) -> bool {
    let Some((id, WalEntry::Batch)) = WalEntry::decode(&record.head) else { return false };
    let Ok(batch) = Batch::new(record.body.clone()) else { return false };
    logs.get(&id).is_some_and(|state| batch.next_offset() <= state.uploaded_end)
}

/// The partitions of a broker, as its snapshot or their previous owner left them.
pub(super) fn restore(
    image: &Image,
    node_id: i32,
    mut snapshot: Snapshot,
    wal_id: Uuid,
) -> Result<Logs, Problem> {
    let same_wal = snapshot.wal_id == wal_id;
    let mut logs = Logs::new();
    for topic in image.topics_by_id.values() {
        for (index, partition) in
            (0..).zip(&topic.partitions).filter(|(_, partition)| partition.is_owned_by(node_id))
        {
            let id = (topic.id, index);
            let mut log = LogState::received(id, partition)?
                .or_else(|| snapshot.partitions.remove(&id))
                .unwrap_or_default();
            if !same_wal {
                log.applied_below = 0;
            }
            // A commit and its snapshot are one entry, so this changes nothing; a snapshot that lagged would
            // assign offsets twice.
            if let Some(end) = image.segments(id.0, id.1).and_then(|held| held.end()) {
                log.log_end = log.log_end.max(end);
                log.batches_end = log.batches_end.max(end);
            }
            logs.insert(id, State::new(log));
        }
    }
    Ok(logs)
}

/// The brokers whose snapshots have the state of any partition.
fn owners(image: &Image) -> BTreeSet<i32> {
    let known = image.brokers.keys().chain(image.wals.keys()).copied();
    known.filter(|node_id| image.cluster.is_none() || image.owned_by(*node_id).next().is_some()).collect()
}

/// The state of each partition at the boundary of its owner's WAL, unless it is in a missing or corrupt object.
pub(crate) async fn stored_states(
    image: &Image,
    segments: &SegmentStore,
) -> Result<HashMap<PartitionId, LogState>, Problem> {
    let mut states = HashMap::new();
    for node_id in owners(image) {
        let snapshot = read_snapshot(image, node_id, segments).await?;
        let is_lost = snapshot.is_none();
        for (id, state) in restore(image, node_id, snapshot.unwrap_or_default(), Uuid::nil())? {
            if !is_lost || image.placement(id).is_some_and(|placement| !placement.handed.is_empty()) {
                states.insert(id, state.log);
            }
        }
    }
    Ok(states)
}

/// One snapshot of the partitions of all brokers, at the boundaries of their WALs.
pub(crate) async fn merged_snapshot(image: &Image, segments: &SegmentStore) -> Result<Bytes, Problem> {
    let mut logs = BTreeMap::new();
    for node_id in owners(image) {
        let snapshot = load_snapshot(image, node_id, segments).await?;
        logs.extend(restore(image, node_id, snapshot, Uuid::nil())?);
    }
    let mut merged = SnapshotBuilder::new(Uuid::nil());
    for ((topic_id, index), state) in &logs {
        merged.add(*topic_id, *index, &state.log);
    }
    Ok(merged.finish().bytes)
}

/// Applies one WAL record, if its topic still exists and the snapshot does not contain it.
fn replay(logs: &mut Logs, image: &Image, record: Replayed, loss: &mut WalLoss) -> Result<(), Problem> {
    let sequence = record.sequence;
    // It contradicts what the store holds, or a newer version wrote it.
    let refuse = |reason: String| {
        let message = format!("WAL record {sequence} can't be replayed: {reason}");
        Problem::new(message, "report this as a bug, and keep the data directory")
    };
    let Some((id, entry)) = WalEntry::decode(&record.head) else {
        return Err(refuse("its head can't be decoded".to_owned()));
    };
    if !logs.contains_key(&id) && image.partition(id.0, id.1).is_some() {
        return Err(refuse(format!("another broker owns {}-{}", id.0, id.1)));
    }
    let Some(state) = logs.get_mut(&id).filter(|state| state.log.applied_below <= sequence) else {
        return Ok(());
    };
    match entry {
        WalEntry::Batch | WalEntry::Advance { .. } if loss.has_truncated(id) => {}
        WalEntry::Batch => {
            let batch = Batch::new(record.body).map_err(|error| refuse(error.to_string()))?;
            if batch.next_offset() <= state.log.log_end {
                let (topic, index) = id;
                let log_end = state.log.log_end;
                return Err(refuse(format!("{batch:?} of {topic}-{index} begins before its end {log_end}")));
            }
            let batch = loss.before_batch(id, state, batch)?;
            state.log.append(&batch);
            state.wal_sequences.push_back((batch.next_offset(), sequence));
            state.tail.push(batch);
        }
        WalEntry::Advance { log_start, log_end } => {
            state.log.advance_end(log_end);
            state.log.advance_start(log_start);
        }
        WalEntry::Halt { since_ms, offset } => {
            state.log.halted = Some(Halt::of_wal(since_ms, offset, &record.body));
        }
        WalEntry::HaltLifted { .. } => state.log.halted = None,
        WalEntry::Forwarded { producer, written, at_ms } => {
            state.log.producers.forwarded(producer, written, at_ms)
        }
    }
    state.log.applied_below = sequence + 1;
    Ok(())
}

/// A replayed partition, ready to serve: all of it is durable.
pub(super) fn opened(
    shared: &Arc<PartitionContext>,
    topic: Arc<crate::metadata::TopicImage>,
    index: i32,
    mut state: State,
) -> Arc<Partition> {
    let log_start = topic.partitions.get(index as usize).map_or(0, |held| held.log_start);
    // The end is below the start only if the loss of a WAL was accepted.
    state.log.advance_end(log_start);
    state.high_watermark = state.log.log_end;
    state.log.transactions.advance(state.high_watermark);
    state.log.advance_start(log_start);
    if state.log.halted.is_some() {
        shared.metrics.mirror_halted.inc();
    }
    let waiting: usize = state.tail.batches().map(Batch::size_bytes).sum();
    let placement = topic.partitions.get(index as usize).and_then(|partition| partition.placement.as_ref());
    if placement.is_some_and(|placement| placement.tenure > 0) {
        state.await_first_batches(shared.env.elapsed());
    }
    // The next upload moves a received state out of the metadata.
    if state.log.log_end > state.uploaded_end
        || placement.is_some_and(|placement| !placement.handed.is_empty())
    {
        state.touched(&shared.env);
    }
    let partition = Partition::new(shared.clone(), topic, index, state);
    if waiting > 0 {
        shared.appended(waiting);
    }
    partition
}

#[cfg(test)]
mod tests {
    use super::super::log_state::LogState;
    use super::super::tests::batch;
    use super::*;

    #[test]
    fn a_record_that_the_snapshot_contains_is_not_applied_again() {
        let id = (Uuid::from_u128(1), 0);
        let log = LogState { log_end: 1, batches_end: 1, applied_below: 5, ..LogState::default() };
        let mut logs = Logs::from([(id, State::new(log))]);
        let mut second = batch(&["b"]);
        towpath_wire::batch::patch_base_offset(&mut second, 1);
        let record = |sequence, body| Replayed { sequence, head: WalEntry::Batch.encode(id.0, id.1), body };
        let replay =
            |logs: &mut Logs, record| replay(logs, &Image::default(), record, &mut WalLoss::default());
        // Appended while the snapshot was taken: after the trim point, and yet in the snapshot.
        replay(&mut logs, record(4, batch(&["a"]).freeze())).unwrap();
        replay(&mut logs, record(5, second.freeze())).unwrap();
        let state = &logs[&id];
        assert_eq!((state.log.log_end, state.log.applied_below, state.tail.batches().count()), (2, 6, 1));
        assert!(is_uploaded(&logs, &record(4, batch(&["a"]).freeze())));
        assert!(!is_uploaded(&logs, &record(5, batch(&["a", "b"]).freeze())));
        let again = record(6, batch(&["a"]).freeze());
        assert!(replay(&mut logs, again).unwrap_err().message.starts_with("WAL record 6 can't be replayed"));
    }
}
