//! Decides the transactions whose markers may be among the lost records of a WAL.
//!
//! Before KIP-890, all transactions of a producer have the same epoch. If an abort marker is lost, the commit
//! marker of the next transaction would therefore also commit the aborted records. Nothing shows which marker
//! was lost, so every transaction that is open where a partition may lack batches is aborted in that partition.
//!
//! These markers are in no WAL. The caller uploads them before it serves, and a crash before that upload leaves
//! the same WAL, from which the next recovery derives them again.

use std::collections::{BTreeMap, BTreeSet};

use towpath_env::Problem;
use towpath_wire::batch::{Batch, BatchBuilder, ControlKind};

use super::State;
use super::open::Logs;
use crate::metadata::entry::{Entry, WalBound};
use crate::metadata::{Image, PartitionId};
use crate::storage::Replayed;

#[derive(Default)]
pub(super) struct WalLoss {
    /// The sequence numbers that follow lost records, and that the replay has not reached yet.
    holes: BTreeSet<u64>,
    has_holes: bool,
    /// The partitions that have had no batch since the last hole.
    suspects: BTreeSet<PartitionId>,
    /// The mirrors that may lack batches. Their later records are dropped, so that their links copy all of them again.
    truncated_mirrors: BTreeSet<PartitionId>,
    /// The producers of the transactions for whose abort markers a partition's gap had no room.
    unmarked: BTreeSet<(PartitionId, i64)>,
    /// The last offset of each partition at which batches may be missing.
    lost_at: BTreeMap<PartitionId, i64>,
}

impl WalLoss {
    /// The loss of the WAL that the broker's current one has replaced, unless that loss is settled.
    pub fn of_replaced_wal(image: &Image, node_id: i32) -> WalLoss {
        let mut loss = WalLoss::default();
        if image.wal(node_id).is_some_and(|wal| wal.follows_loss) {
            loss.add_hole(0);
        }
        loss
    }

    /// Adds the holes among `records`, which should have all of these sequence numbers.
    pub fn find_holes(&mut self, records: &[Replayed], sequences: std::ops::Range<u64>) {
        let mut expected = sequences.start;
        for sequence in records.iter().map(|record| record.sequence).chain([sequences.end]) {
            if sequence > expected {
                self.add_hole(sequence);
            }
            expected = sequence + 1;
        }
    }

    fn add_hole(&mut self, before_sequence: u64) {
        self.holes.insert(before_sequence);
        self.has_holes = true;
    }

    /// Passes the holes before this sequence number.
    pub fn advance_to(&mut self, sequence: u64, logs: &Logs, image: &Image) {
        while self.holes.first().is_some_and(|hole| *hole <= sequence) {
            self.holes.pop_first();
            for id in logs.keys() {
                if image.topic_by_id(id.0).is_some_and(|topic| topic.link().is_some()) {
                    self.truncated_mirrors.insert(*id);
                } else {
                    self.suspects.insert(*id);
                }
            }
        }
    }

    pub fn has_truncated(&self, id: PartitionId) -> bool {
        self.truncated_mirrors.contains(&id)
    }

    /// Fills a gap before the partition's next batch with abort markers, and returns the batch to append.
    pub fn before_batch(
        &mut self,
        id: PartitionId,
        state: &mut State,
        batch: Batch,
    ) -> Result<Batch, Problem> {
        if self.suspects.remove(&id) && batch.base_offset() > state.log.log_end {
            self.lost_at.insert(id, state.log.log_end);
            for (producer_id, _) in Vec::from_iter(state.log.transactions.open()) {
                if state.log.log_end < batch.base_offset() {
                    self.unmarked.remove(&(id, producer_id));
                    abort(id, state, producer_id, batch.max_timestamp_ms())?;
                } else {
                    self.unmarked.insert((id, producer_id));
                }
            }
        }
        if !batch.is_control() || !self.unmarked.remove(&(id, batch.producer_id())) {
            return Ok(batch);
        }
        report(id, state, batch.producer_id());
        abort_marker(
            batch.base_offset(),
            batch.producer_id(),
            batch.producer_epoch(),
            batch.max_timestamp_ms(),
        )
    }

    /// Aborts the transactions whose outcome the rest of the WAL has not settled.
    pub fn finish(&mut self, logs: &mut Logs, image: &Image, now_ms: i64) -> Result<(), Problem> {
        self.advance_to(u64::MAX, logs, image);
        for id in std::mem::take(&mut self.suspects) {
            let Some(state) = logs.get(&id) else { continue };
            self.lost_at.insert(id, state.log.log_end);
            self.unmarked.extend(state.log.transactions.open().map(|(producer_id, _)| (id, producer_id)));
        }
        for (id, producer_id) in std::mem::take(&mut self.unmarked) {
            if let Some(state) = logs.get_mut(&id) {
                abort(id, state, producer_id, now_ms)?;
            }
        }
        Ok(())
    }

    pub fn has_holes(&self) -> bool {
        self.has_holes
    }

    /// The entry that makes coordinators distrust their earlier states. It must not follow the upload.
    pub fn entry(&self, image: &Image, node_id: i32, epoch: i64) -> Option<Entry> {
        if !self.has_holes {
            return None;
        }
        let wal = image.wal(node_id)?;
        let is_internal = |id: &PartitionId| image.topic_by_id(id.0).is_some_and(|topic| topic.internal);
        let lost_at =
            self.lost_at.iter().filter(|(id, _)| is_internal(id)).map(|(id, offset)| (*id, *offset));
        let entry = WalBound {
            follows_loss: wal.follows_loss,
            lost_at: Some(lost_at.collect()),
            ..WalBound::again(node_id, epoch, wal.wal_id)
        };
        Some(entry.into())
    }
}

/// The marker has the next epoch, so that a producer that still runs cannot continue the transaction.
fn abort(id: PartitionId, state: &mut State, producer_id: i64, timestamp_ms: i64) -> Result<(), Problem> {
    report(id, state, producer_id);
    let epoch = state.log.producers.0.get(&producer_id).map_or(0, |known| known.epoch.saturating_add(1));
    let marker = abort_marker(state.log.log_end, producer_id, epoch, timestamp_ms)?;
    state.log.append(&marker);
    state.tail.push(marker);
    Ok(())
}

fn abort_marker(offset: i64, producer_id: i64, epoch: i16, timestamp_ms: i64) -> Result<Batch, Problem> {
    let marker =
        BatchBuilder::end_transaction(offset, ControlKind::Abort, producer_id, epoch, 0, timestamp_ms);
    let built = marker.leader_epoch(-1).build().and_then(|bytes| Batch::new(bytes.freeze()));
    built.map_err(|error| Problem::without_fix(format!("bug: cannot build an abort marker: {error}")))
}

fn report((topic_id, partition): PartitionId, state: &State, producer_id: i64) {
    let first_offset = state.log.transactions.open_since(producer_id);
    tracing::warn!(
        %topic_id, partition, producer_id, first_offset,
        "aborted a transaction whose marker may be among the lost records of the WAL"
    );
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::log_state::LogState;
    use super::*;

    const ID: PartitionId = (Uuid::nil(), 0);

    fn record(offset: i64, producer_id: i64) -> Batch {
        let mut batch = BatchBuilder::new(offset).producer(producer_id, 0, 0).transactional();
        batch.append(1, None, Some(b"value"), &[]);
        Batch::new(batch.build().unwrap().freeze()).unwrap()
    }

    fn commit(offset: i64, producer_id: i64) -> Batch {
        let marker = BatchBuilder::end_transaction(offset, ControlKind::Commit, producer_id, 0, 0, 1);
        Batch::new(marker.build().unwrap().freeze()).unwrap()
    }

    /// The producers 1 and 2 have open transactions at the offsets 0 and 1, and then the WAL has a hole. Returns
    /// the first offsets and the markers of the aborted transactions.
    fn aborted_after(batches: Vec<Batch>) -> Vec<(i64, i64)> {
        let mut log = LogState::default();
        log.append(&record(0, 1));
        log.append(&record(1, 2));
        let (mut logs, image) = (Logs::from([(ID, State::new(log))]), Image::default());
        let mut loss = WalLoss::default();
        loss.add_hole(0);
        loss.advance_to(0, &logs, &image);
        for batch in batches {
            let state = logs.get_mut(&ID).unwrap();
            let batch = loss.before_batch(ID, state, batch).unwrap();
            state.log.append(&batch);
            state.tail.push(batch);
        }
        loss.finish(&mut logs, &image, 1).unwrap();
        assert_eq!(logs[&ID].log.transactions.open().count(), 0);
        logs[&ID].log.transactions.aborted().map(|it| (it.first_offset, it.last_offset)).collect()
    }

    #[test]
    fn only_the_transactions_that_are_open_at_a_gap_are_aborted() {
        assert_eq!(aborted_after(vec![commit(2, 1), commit(3, 2)]), [], "the hole had other partitions");
        assert_eq!(aborted_after(vec![]), [(0, 2), (1, 3)]);
        assert_eq!(aborted_after(vec![record(4, 1), commit(5, 1)]), [(0, 2), (1, 3)]);
        assert_eq!(aborted_after(vec![record(3, 2), commit(4, 2)]), [(0, 2), (1, 4)], "room for one marker");
        assert_eq!(aborted_after(vec![record(3, 2)]), [(0, 2), (1, 4)]);
    }
}
