//! Appends the markers that end transactions.

use serde::{Deserialize, Serialize};
use towpath_wire::batch::{Batch, BatchBuilder, ControlKind};

use super::validate::refuse;
use super::{AppendError, Durable, Partition, Refusal};

/// A producer ID with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerEpoch {
    pub id: i64,
    pub epoch: i16,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Commit,
    Abort,
}

impl Outcome {
    /// From the flag in a request.
    pub fn of(is_committed: bool) -> Outcome {
        if is_committed { Outcome::Commit } else { Outcome::Abort }
    }
}

/// Kafka's `EndTransactionMarker`, with its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub producer: ProducerEpoch,
    pub outcome: Outcome,
    pub coordinator_epoch: i32,
}

/// What a partition has seen last of one producer, during the current tenure.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoordinatorOrder {
    /// The offset in `__transaction_state` of the state behind the latest verification or marker.
    pub state_offset: i64,
    /// The newest connection that sent a TxnOffsetCommit.
    pub offsets_connection: u64,
}

impl Partition {
    /// Checks the epochs of a marker that another coordinator or an administrator sent, and that there is
    /// room for it.
    pub fn check_marker(&self, marker: Marker) -> Result<(), AppendError> {
        let view = self.view().ok_or_else(|| self.refused(Refusal::Deleted))?;
        if let Some(mirror) = view.mirror() {
            return Err(self.refused(Refusal::Mirrored { link: mirror.link.clone() }));
        }
        self.shared.admit(0).map_err(|reason| self.refused(reason))?;
        let ProducerEpoch { id: producer_id, epoch: found } = marker.producer;
        match self.state.lock().log.producers.0.get(&producer_id) {
            Some(known) if found < known.epoch => {
                Err(self.refused(Refusal::ProducerEpoch { producer_id, current: known.epoch, found }))
            }
            Some(known) if marker.coordinator_epoch < known.coordinator_epoch => {
                let (current, found) = (known.coordinator_epoch, marker.coordinator_epoch);
                Err(self.refused(Refusal::CoordinatorEpoch { current, found }))
            }
            _ => Ok(()),
        }
    }

    /// Queues a marker, whatever the backlog: an open transaction blocks all `read_committed` consumers of
    /// the partition.
    pub fn append_marker(&self, marker: Marker) -> Result<Durable, AppendError> {
        self.try_append_marker(marker).map_err(|reason| self.refused(reason))
    }

    fn try_append_marker(&self, marker: Marker) -> Result<Durable, Refusal> {
        let Marker { producer: ProducerEpoch { id, epoch }, outcome, coordinator_epoch } = marker;
        let view = self.view().ok_or(Refusal::Deleted)?;
        let mut state = self.state.lock();
        state.usable()?;
        // Transactions name their topics, so this marker is meant for a newer topic of the same name.
        if state.log.transactions.open_since(id).is_none()
            && self.shared.metadata.image().trash.contains(&view.topic)
        {
            return Err(Refusal::Deleted);
        }
        // The source does not get the marker, so the offsets of the two sides would differ.
        if let Some(mirror) = view.mirror()
            && state.log.transactions.open_since(id).is_none()
        {
            return Err(Refusal::LinkedTransaction { link: mirror.link.clone() });
        }
        let kind = if outcome == Outcome::Commit { ControlKind::Commit } else { ControlKind::Abort };
        let (offset, now_ms) = (state.log.log_end, self.shared.env.now_ms());
        let batch = BatchBuilder::end_transaction(offset, kind, id, epoch, coordinator_epoch, now_ms);
        let batch = batch.leader_epoch(view.leader_epoch).build().map_err(refuse)?;
        let bytes = batch.len();
        self.queue(&mut state, Batch::new(batch.freeze()).map_err(refuse)?);
        // Counted under the lock: no upload can subtract these bytes before they are added.
        self.shared.appended(bytes);
        Ok(state.durable(offset + 1))
    }
}
