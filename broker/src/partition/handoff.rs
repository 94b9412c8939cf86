//! A partition's side of a change of owner: freezing it, and the state that its next owner starts from.

use std::time::Duration;

use bytes::Bytes;
use towpath_env::Problem;
use uuid::Uuid;

use super::log_state::LogState;
use super::snapshot::{Snapshot, SnapshotBuilder};
use super::{Partition, State};
use crate::metadata::{PartitionId, PartitionImage};
use crate::safeguard::Safeguard;

/// The state that one metadata entry hands over, unless a single partition has more. Further partitions
/// follow in the next entry.
pub(crate) const HANDED_BYTES_MAX: usize = 8 << 20;

/// An entry of the metadata log has at most 256 MiB, and encodes the state as base64.
const PARTITION_BYTES_MAX: usize = 160 << 20;

/// How long a producer's first batch may still be waiting at the previous owner: the clients'
/// `request.timeout.ms`, and a margin.
pub(super) const FIRST_BATCH_WITHIN: Duration = Duration::from_secs(35);

impl LogState {
    /// The state for the next owner.
    pub fn handed(&self, (topic_id, index): PartitionId) -> Bytes {
        // `applied_below` counts the records of this broker's WAL. The next owner's replay would skip as many
        // of its own.
        let applied_below = if Safeguard::HandedWalCount.is_on() { 0 } else { self.applied_below };
        let mut log = LogState { applied_below, ..self.clone() };
        if !Safeguard::HandedProducers.is_on() {
            log.producers.0.clear();
        }
        if log == LogState::default() {
            return Bytes::new();
        }
        let mut snapshot = SnapshotBuilder::new(Uuid::nil());
        snapshot.add(topic_id, index, &log);
        snapshot.finish().bytes
    }

    /// `None` if the partition cannot move. The metadata log would reject its state, and with it the records
    /// and the other partitions of the same commit.
    pub fn handed_if_it_fits(&self, id: PartitionId) -> Option<Bytes> {
        let state = self.handed(id);
        if state.len() > PARTITION_BYTES_MAX {
            tracing::warn!(topic_id = %id.0, index = id.1, "a partition has too much producer state to move");
            return None;
        }
        Some(state)
    }

    /// The state from the previous owner, unless the owner's snapshot has replaced it.
    pub fn received(id: PartitionId, partition: &PartitionImage) -> Result<Option<LogState>, Problem> {
        let Some(placement) = partition.placement.as_ref().filter(|placement| !placement.handed.is_empty())
        else {
            return Ok(None);
        };
        let log =
            Snapshot::decode(&placement.handed).and_then(|mut snapshot| snapshot.partitions.remove(&id));
        log.map(Some).ok_or_else(|| {
            let message = format!("cannot decode the state that came with partition {}-{}", id.0, id.1);
            Problem::new(message, "run the same version of Towpath as the other brokers")
        })
    }
}

impl State {
    /// A partition accepts any sequence number from an unknown producer. If the producer's first batch was
    /// rejected because of a change of owner, and its second batch were accepted, the first one could never
    /// be appended.
    pub(super) fn await_first_batches(&mut self, now: Duration) {
        self.first_batches_until = Some(now + FIRST_BATCH_WITHIN);
        self.retries_until = now + FIRST_BATCH_WITHIN;
    }
}

impl Partition {
    pub fn id(&self) -> PartitionId {
        (self.name.topic_id, self.name.index)
    }

    /// Whether another broker may own the partition by now. New requests must neither write nor read it.
    pub fn is_frozen(&self) -> bool {
        self.state.lock().is_frozen && Safeguard::FrozenRequests.is_on()
    }

    /// Whether the partition's tenure on this broker has ended. If the partition returns, it is a new
    /// `Partition`.
    pub fn is_retired(&self) -> bool {
        let state = self.state.lock();
        state.is_frozen && state.deleted
    }

    pub(crate) fn freeze(&self) {
        self.state.lock().is_frozen = true;
    }

    /// Only allowed once the transfer is known not to take effect.
    pub(crate) fn thaw(&self) {
        let mut state = self.state.lock();
        if !state.deleted {
            state.is_frozen = false;
            state.await_first_batches(self.shared.env.elapsed());
        }
    }

    pub(super) fn retire(&self) {
        self.freeze();
        if self.state.lock().log.halted.is_some() {
            self.shared.metrics.mirror_halted.dec();
        }
        self.drop_log();
    }
}
