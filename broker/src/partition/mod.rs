//! Partitions: validate, assign offsets, append, read, high watermark.
//!
//! Owns all partitions of this broker and Kafka's rules about a log. Never talks to clients: `api` and
//! `group` call it. What survives a crash is [`log_state::LogState`]; the rest of a partition is rebuilt from
//! it.
//!
//! ```text
//! append ─▶ validate ─▶ lock: sequences, offsets ─▶ WAL queue ─▶ (durable) high watermark ─▶ acks, readers
//!                                   └▶ tail ─▶ upload: segment object + snapshot ─▶ metadata ─▶ WAL trim
//! read   ─▶ tail, or segments through the block cache
//! ```

mod append;
pub(crate) mod directions;
mod epochs;
pub(crate) mod error;
mod first_sequences;
mod handoff;
pub(crate) mod log_state;
mod lookup;
mod marker;
pub mod mirror;
mod open;
mod partitions;
pub mod producer_alias;
pub(crate) mod producers;
pub(crate) mod read;
mod registry;
mod replay;
mod retries;
mod shared;
pub(crate) mod snapshot;
mod state;
mod tail;
mod takeover;
#[cfg(test)]
pub(crate) mod tests;
mod traffic;
pub(crate) mod transactions;
mod types;
mod validate;
mod waiters;
mod wal_entry;
mod wal_location;
mod wal_loss;
mod wal_store;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

pub use append::Validated;
pub use error::{AppendError, PartitionName, ReadError, Refusal};
pub use marker::{Marker, Outcome, ProducerEpoch};
pub use partitions::{HighWatermarks, Partitions};
pub use types::{
    AbortedTransaction, Appended, Durable, Isolation, OffsetAndTime, Offsets, Origin, ProducerRow, ReadResult,
};
pub use wal_location::WalLocation;

pub(crate) use handoff::HANDED_BYTES_MAX;
pub(crate) use marker::CoordinatorOrder;
pub(crate) use open::{merged_snapshot, stored_states};
pub(crate) use registry::PartitionRegistry;
pub(crate) use replay::ReplayItem;
pub(crate) use shared::{PARALLEL_REQUESTS_MAX, PartitionContext};
pub(crate) use snapshot::{is_snapshot, segment_of_snapshot, snapshot_keys};
pub(crate) use state::State;
pub(crate) use validate::{DECOMPRESSED_BYTES_MAX, refuse};
pub(crate) use wal_entry::WalEntry;

use crate::metadata::config::{BrokerDefaults, Configs, TopicSettings};
use crate::metadata::entry::{Entry, LogStartAdvanced, Rejection};
use crate::metadata::{Image, MirrorState, PartitionSegments, ProposeError, TopicImage};
use crate::storage::{FencedBy, Owner, WalError};

pub struct Partition {
    pub(crate) name: PartitionName,
    pub(crate) shared: Arc<PartitionContext>,
    pub(crate) state: Mutex<State>,
    /// See [`crate::metadata::Placement::tenure`].
    pub(crate) tenure: u64,
    pub(crate) traffic: traffic::Traffic,
    /// By producer ID; only used in a cluster. Locked before the group's lock and before `state`.
    pub(crate) coordinator_order: Mutex<BTreeMap<i64, CoordinatorOrder>>,
    /// Serializes mirrored appends: one may wait for the store between its checks and the append.
    pub(crate) mirror_gate: tokio::sync::Mutex<()>,
    /// While a link writes the topic back: its source has everything before this offset, as the link has said
    /// since this broker started. Nothing after it is deleted or compacted.
    pub(crate) written_back: watch::Sender<i64>,
    unmirrored: Mutex<mirror::Unmirrored>,
    linked: mirror::Linked,
    awaited: Mutex<mirror::Awaited>,
    view: RwLock<Arc<View>>,
    /// Ends the fetches that found the partition before its topic went to the trash.
    rejects_readers: AtomicBool,
    /// The head of every batch's WAL record.
    batch_head: Bytes,
    me: Weak<Partition>,
}

/// A partition's part of the metadata image.
pub(crate) struct View {
    pub topic: Arc<TopicImage>,
    pub settings: TopicSettings,
    pub leader_epoch: i32,
    broker_configs: Arc<BTreeMap<String, Configs>>,
}

impl View {
    fn of(shared: &PartitionContext, image: &Image, topic: Arc<TopicImage>, index: i32) -> View {
        let leader_epoch = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        let leader_epoch = leader_epoch.map_or(-1, |partition| partition.leader_epoch);
        let broker_configs = image.broker_configs.clone();
        let defaults = BrokerDefaults::of(&broker_configs, shared.config.node_id);
        View { settings: TopicSettings::of(&topic.configs, defaults), topic, leader_epoch, broker_configs }
    }

    /// The only link that may append, if this is a mirror.
    pub fn mirror(&self) -> Option<&MirrorState> {
        self.topic.link()
    }
}

impl Partition {
    pub(crate) fn new(
        shared: Arc<PartitionContext>,
        topic: Arc<TopicImage>,
        index: i32,
        state: State,
    ) -> Arc<Partition> {
        let name = PartitionName { topic: topic.name.as_str().into(), topic_id: topic.id, index };
        let placement =
            topic.partitions.get(index as usize).and_then(|partition| partition.placement.as_ref());
        let link = placement.and_then(|placement| placement.link.as_deref()).cloned().unwrap_or_default();
        let unmirrored = mirror::Unmirrored::handed(link.forwarded.to, shared.env.elapsed());
        Arc::new_cyclic(|me| Partition {
            batch_head: WalEntry::Batch.encode(topic.id, index),
            tenure: topic.partitions.get(index as usize).map_or(0, |partition| partition.tenure()),
            traffic: traffic::Traffic::default(),
            coordinator_order: Mutex::default(),
            view: RwLock::new(Arc::new(View::of(&shared, &shared.metadata.image(), topic, index))),
            name,
            shared,
            state: Mutex::new(state),
            mirror_gate: tokio::sync::Mutex::new(()),
            written_back: watch::Sender::new(link.written_back),
            unmirrored: Mutex::new(unmirrored),
            linked: mirror::Linked::new(link),
            awaited: Mutex::default(),
            rejects_readers: AtomicBool::new(false),
            me: me.clone(),
        })
    }

    /// Topic and index.
    pub fn name(&self) -> &PartitionName {
        &self.name
    }

    /// The topic's settings, mirror state and epoch as of the newest image; `None` once the topic is deleted.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        let image = self.shared.metadata.image();
        let topic = image.topic_by_id(self.name.topic_id)?;
        let view = self.view.read().clone();
        if Arc::ptr_eq(&view.topic, topic) && Arc::ptr_eq(&view.broker_configs, &image.broker_configs) {
            return Some(view);
        }
        let view = Arc::new(View::of(&self.shared, &image, topic.clone(), self.name.index));
        *self.view.write() = view.clone();
        Some(view)
    }

    /// This partition as a strong reference.
    pub(crate) fn me(&self) -> Arc<Partition> {
        // Cannot fail: `new` is the only constructor, and `self` being borrowed keeps the count above zero.
        #[allow(clippy::expect_used)]
        self.me.upgrade().expect("a partition in use is alive")
    }

    pub(crate) fn refused(&self, reason: Refusal) -> AppendError {
        AppendError { partition: self.name.clone(), reason }
    }

    /// The bounds of the log now.
    pub fn offsets(&self) -> Offsets {
        self.state.lock().offsets()
    }

    /// Resolves once everything below `end` is durable.
    pub fn durable_to(&self, end: i64) -> Durable {
        self.state.lock().durable(end)
    }

    /// The offset at which a producer's open transaction begins.
    pub fn open_since(&self, producer_id: i64) -> Option<i64> {
        self.state.lock().log.transactions.open_since(producer_id)
    }

    /// The offset at which the oldest open transaction begins.
    pub fn first_open_transaction(&self) -> Option<i64> {
        self.state.lock().log.transactions.open().next().map(|(_, first_offset)| first_offset)
    }

    /// The leader epoch that this broker advertises.
    pub fn leader_epoch(&self) -> i32 {
        self.view().map_or(-1, |view| view.leader_epoch)
    }

    /// The leader epoch that belongs to the log end offset. Each change of owner raises the advertised epoch,
    /// but mirrored batches keep the epochs of their source. The link checks this epoch against the source,
    /// and librdkafka orders commits by epoch first.
    pub fn end_epoch(&self) -> i32 {
        match self.view() {
            Some(view) if self.shared.is_clustered && view.mirror().is_some() => {
                self.state.lock().log.epochs.latest()
            }
            view => view.map_or(-1, |view| view.leader_epoch),
        }
    }

    /// Where `epoch` ended (Kafka's OffsetForLeaderEpoch): the largest epoch known that is not above it, and
    /// its end; `(-1, -1)` when unknown.
    pub fn epoch_end(&self, epoch: i32) -> (i32, i64) {
        let state = self.state.lock();
        let log_end = state.log.log_end;
        match state.log.epochs.end_of(epoch, log_end) {
            // An epoch that is advertised but not yet written ends where the log does.
            (-1, _) if epoch == self.leader_epoch() => (epoch, log_end),
            // So does the epoch of an owner that wrote nothing.
            (-1, _) if self.shared.is_clustered && (0..self.leader_epoch()).contains(&epoch) => {
                (epoch, log_end)
            }
            found => found,
        }
    }

    /// The active producers (Kafka's DescribeProducers).
    pub fn producers(&self) -> Vec<ProducerRow> {
        let state = self.state.lock();
        let row = |(id, producer): (&i64, &producers::Producer)| ProducerRow {
            producer_id: *id,
            producer_epoch: producer.epoch,
            last_sequence: producer.last_sequence().unwrap_or(-1),
            last_timestamp_ms: producer.last_timestamp_ms,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_start: state.log.transactions.open_since(*id).unwrap_or(-1),
        };
        state.log.producers.0.iter().filter(|(id, _)| **id >= 0).map(row).collect()
    }

    /// Why a mirror partition accepts no more batches, if it is halted.
    #[cfg(test)]
    pub(crate) fn halted(&self) -> Option<mirror::Halt> {
        self.state.lock().log.halted.clone()
    }

    /// The partition's index in the newest image; empty once the topic is deleted.
    pub(crate) fn segments(&self) -> Arc<PartitionSegments> {
        self.shared
            .metadata
            .image()
            .segments(self.name.topic_id, self.name.index)
            .cloned()
            .unwrap_or_default()
    }

    /// Bytes from log start to log end, for DescribeLogDirs.
    pub fn size_bytes(&self) -> u64 {
        self.size_with(&self.segments())
    }

    /// The size of this version of the partition's index, and of the later batches that are not uploaded.
    pub(crate) fn size_with(&self, segments: &PartitionSegments) -> u64 {
        let committed = segments.size_bytes();
        let state = self.state.lock();
        // The image has a commit before the uploader has advanced `uploaded_end`.
        let waiting = state.tail.from(state.uploaded_end.max(segments.end().unwrap_or(0)));
        committed + waiting.map(|batch| batch.size_bytes() as u64).sum::<u64>()
    }

    /// Deletes everything below `before` (-1: the high watermark); returns the new log start.
    pub async fn delete_records(&self, before: i64) -> Result<i64, AppendError> {
        let view = self.view().ok_or_else(|| self.refused(Refusal::Deleted))?;
        if let Some(mirror) = view.mirror()
            && !mirror.has_own_retention
        {
            return Err(self.refused(Refusal::Mirrored { link: mirror.link.clone() }));
        }
        let Offsets { log_start, high_watermark, .. } = self.offsets();
        let offset = if before == -1 { high_watermark } else { before };
        if offset < 0 || offset > high_watermark {
            return Err(self.refused(Refusal::OffsetOutOfRange { offset, log_start, high_watermark }));
        }
        if offset > log_start {
            self.advance_log_start(offset).await.map_err(|reason| self.refused(reason))?;
        }
        Ok(self.offsets().log_start)
    }

    /// Advances the log start, in the metadata first.
    pub(crate) async fn advance_log_start(&self, offset: i64) -> Result<(), Refusal> {
        let (topic_id, partition) = (self.name.topic_id, self.name.index);
        let known = |image: &crate::metadata::Image| {
            image.partition(topic_id, partition).is_some_and(|held| held.log_start >= offset)
        };
        if !known(&self.shared.metadata.image()) {
            let (node_id, epoch) = (self.shared.config.node_id, self.shared.epoch);
            let entry = LogStartAdvanced { node_id, epoch, topic_id, partition, offset };
            let proposed = self.shared.metadata.propose(Entry::LogStartAdvanced(entry)).await;
            if let Err(ProposeError::Rejected(Rejection::Fenced { held, address, .. })) = proposed {
                let by = FencedBy { node_id, epoch: held, address };
                self.shared.wal.fenced(by.clone());
                return Err(WalError::Fenced(by).into());
            }
            if let Err(ProposeError::Rejected(Rejection::NotOwner { .. })) = proposed {
                return Err(Refusal::Moved);
            }
            if let Err(error) = proposed
                && !known(&self.shared.metadata.image())
            {
                return Err(Refusal::Store(error.to_string()));
            }
        }
        self.apply_log_start(offset);
        Ok(())
    }

    /// Advances the log start here, and drops what lies below it from memory.
    pub(crate) fn apply_log_start(&self, log_start: i64) {
        let mut state = self.state.lock();
        if log_start <= state.log.log_start {
            return;
        }
        state.log.advance_start(log_start);
        // Uploaded batches are dropped at once, the others after their upload: that keeps the counts of bytes
        // simple.
        let below = log_start.min(state.uploaded_end);
        state.tail.drop_before(below);
    }

    /// Drops uploaded batches below `end` from memory.
    pub(crate) fn drop_tail_before(&self, end: i64) {
        let mut state = self.state.lock();
        let end = end.min(state.uploaded_end);
        state.tail.drop_before(end);
    }

    /// Forgets aborted transactions (producer and marker) of which compaction has left nothing in the
    /// segments.
    pub(crate) fn forget_aborted(&self, aborted: &[(i64, i64)]) {
        let mut state = self.state.lock();
        for (producer_id, marker) in aborted {
            if state.log.transactions.forget(*producer_id, *marker) {
                state.aborted_forgotten += 1;
                // The batches in memory may still hold their records.
                let end = (marker + 1).min(state.uploaded_end);
                state.tail.drop_before(end);
            }
        }
    }

    /// The topic was deleted: refuses appends from now on and drops all batches.
    pub(crate) fn drop_log(&self) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.deleted, true) {
            return;
        }
        let waiting: usize = state.tail.from(state.uploaded_end).map(|batch| batch.size_bytes()).sum();
        let log_end = state.log.log_end;
        state.tail.drop_before(log_end);
        state.uploaded_end = log_end;
        state.waiting_since_ms = None;
        let readers = state.waiters.readers(|_, _| true);
        drop(state);
        self.shared.no_longer_waiting(waiting);
        readers.iter().for_each(|reader| reader.notify_one());
    }

    /// Resolves once a reader at `offset` has something to read.
    #[cfg(test)]
    pub(crate) async fn wait_past(&self, offset: i64, isolation: Isolation) {
        let waiter = Arc::new(Notify::new());
        self.notify_past(offset, isolation, &waiter);
        waiter.notified().await;
    }

    /// How many readers wait for something to read.
    #[cfg(test)]
    pub(crate) fn readers_waiting(&self) -> usize {
        self.state.lock().waiters.reader_count()
    }

    pub fn is_deleted(&self) -> bool {
        self.state.lock().deleted || self.rejects_readers.load(Ordering::Relaxed)
    }

    fn set_trashed(&self, is_trashed: bool) {
        self.rejects_readers.store(is_trashed, Ordering::Relaxed);
        if is_trashed {
            let readers = self.state.lock().waiters.readers(|_, _| true);
            readers.iter().for_each(|reader| reader.notify_one());
        }
    }

    /// Notifies `waiter` once when a reader at `offset` has something to read (at once if it has already, or
    /// if the topic is deleted). One waiter may wait on many partitions; a dropped one is forgotten.
    pub fn notify_past(&self, offset: i64, isolation: Isolation, waiter: &Arc<Notify>) {
        let mut state = self.state.lock();
        if state.deleted || self.rejects_readers.load(Ordering::Relaxed) || state.readable(offset, isolation)
        {
            waiter.notify_one();
        } else {
            state.waiters.add_reader(offset, isolation, waiter);
        }
    }
}

impl Owner for Partition {
    fn durable(&self, mark: i64) {
        let mut state = self.state.lock();
        if mark <= state.high_watermark {
            return;
        }
        state.high_watermark = mark;
        state.log.transactions.advance(mark);
        let acks = state.waiters.reached(mark);
        let mut waiters = std::mem::take(&mut state.waiters);
        let readers = waiters.readers(|offset, isolation| state.readable(offset, isolation));
        state.waiters = waiters;
        drop(state);
        self.shared.advances.note(self.name.topic_id, self.name.index);
        // A dropped receiver is a producer that no longer waits.
        acks.into_iter().for_each(|ack| drop(ack.send(Ok(()))));
        readers.iter().for_each(|reader| reader.notify_one());
    }

    fn failed(&self, error: &WalError) {
        let mut state = self.state.lock();
        state.failed = Some(error.clone());
        let waiting = state.waiters.all();
        drop(state);
        waiting.into_iter().for_each(|waiter| drop(waiter.send(Err(error.clone()))));
    }
}
