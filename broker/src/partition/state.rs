//! One partition in memory: the persistent state, and what is rebuilt around it after a restart.

use std::time::Duration;

use std::collections::VecDeque;

use towpath_env::Env;
use towpath_wire::batch::Batch;

use super::first_sequences::FirstSequences;
use super::log_state::LogState;
use super::tail::Tail;
use super::waiters::Waiters;
use super::{Durable, Isolation, Offsets, Refusal};
use crate::metadata::ObjectId;
use crate::safeguard::Safeguard;
use crate::storage::WalError;

/// Everything of a partition that its lock protects.
pub(crate) struct State {
    /// What survives a crash.
    pub log: LogState,
    pub tail: Tail,
    /// Everything below is durable.
    pub high_watermark: i64,
    /// Everything below is in committed segments.
    pub uploaded_end: i64,
    /// The end offset and the WAL's sequence number of each batch that is not uploaded yet.
    pub(super) wal_sequences: VecDeque<(i64, u64)>,
    /// Time of the first change that is not in the store yet (monotonic ms).
    pub waiting_since_ms: Option<u64>,
    pub(super) waiters: Waiters,
    pub(super) first_sequences: FirstSequences,
    /// How many aborted transactions compaction has forgotten: a read that began before must restart.
    pub aborted_forgotten: u64,
    /// The offset up to which the log is compacted, and since when later records have been waiting (UTC ms).
    pub dirty_since: Option<(i64, i64)>,
    /// The object whose range retention has decoded last, and the largest timestamp in that range.
    pub decoded_range: Option<(ObjectId, i64)>,
    pub deleted: bool,
    /// See [`super::Partition::is_frozen`].
    pub is_frozen: bool,
    /// Until then, an unknown producer must begin with sequence number 0.
    pub(super) first_batches_until: Option<Duration>,
    /// See [`super::Partition::awaits_retries`].
    pub(super) retries_until: Duration,
    pub failed: Option<WalError>,
}

impl State {
    /// A partition as a snapshot describes it: everything below its end is in segments.
    pub fn new(log: LogState) -> State {
        State {
            tail: Tail::new(log.log_end),
            high_watermark: log.log_end,
            uploaded_end: log.log_end,
            wal_sequences: VecDeque::new(),
            waiting_since_ms: None,
            waiters: Waiters::default(),
            first_sequences: FirstSequences::default(),
            aborted_forgotten: 0,
            dirty_since: None,
            decoded_range: None,
            deleted: false,
            is_frozen: false,
            first_batches_until: None,
            retries_until: Duration::ZERO,
            failed: None,
            log,
        }
    }

    /// Whether anything may be appended.
    pub fn usable(&self) -> Result<(), Refusal> {
        match &self.failed {
            _ if self.is_frozen && Safeguard::FrozenAppends.is_on() => Err(Refusal::Moved),
            _ if self.deleted => Err(Refusal::Deleted),
            Some(error) => Err(error.clone().into()),
            None => Ok(()),
        }
    }

    /// A batch was appended.
    pub fn pushed(&mut self, batch: Batch, env: &Env) {
        self.tail.push(batch);
        self.touched(env);
    }

    /// Something changed that is not in the store yet.
    pub fn touched(&mut self, env: &Env) {
        self.waiting_since_ms.get_or_insert_with(|| env.elapsed().as_millis() as u64);
    }

    /// Everything below `end` is in committed segments; returns how many bytes no longer wait for that.
    pub fn committed_to(&mut self, end: i64) -> usize {
        let end = end.min(self.log.log_end);
        let waited = self.tail.from(self.uploaded_end).take_while(|batch| batch.next_offset() <= end);
        let bytes = waited.map(Batch::size_bytes).sum();
        let uploaded = self.wal_sequences.partition_point(|(batch_end, _)| *batch_end <= end);
        self.wal_sequences.drain(..uploaded);
        self.uploaded_end = self.uploaded_end.max(end);
        bytes
    }

    /// Resolves once everything below `end` is durable.
    pub fn durable(&mut self, end: i64) -> Durable {
        if end <= self.high_watermark { Durable::ready() } else { self.waiters.durable(end) }
    }

    /// The bounds now.
    pub fn offsets(&self) -> Offsets {
        // Retention may have deleted the first records of an open transaction.
        let earliest = self.log.log_start.min(self.high_watermark);
        Offsets {
            log_start: self.log.log_start,
            high_watermark: self.high_watermark,
            last_stable: self.log.transactions.last_stable(self.high_watermark).max(earliest),
            log_end: self.log.log_end,
        }
    }

    /// Where a reader's view ends.
    pub fn read_end(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.offsets().last_stable,
        }
    }

    /// Whether a reader at `from` would get a batch. The log may end in a gap: then the high watermark lies
    /// above `from` and still there is nothing to read.
    pub fn readable(&self, from: i64, isolation: Isolation) -> bool {
        let end = self.read_end(isolation);
        if from >= end || from >= self.log.batches_end {
            return false;
        }
        from < self.tail.start().min(self.uploaded_end)
            || self.tail.from(from).next().is_some_and(|batch| batch.next_offset() <= end)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::batch;
    use super::*;

    #[test]
    fn a_commit_whose_outcome_was_unknown_is_counted_once() {
        let env = Env::seeded(1, 0);
        let mut state = State::new(LogState::default());
        for offset in 0..3 {
            let mut bytes = batch(&["value"]);
            towpath_wire::batch::patch_base_offset(&mut bytes, offset);
            let batch = Batch::new(bytes.freeze()).unwrap();
            state.log.append(&batch);
            state.pushed(batch, &env);
        }
        let one = state.tail.batches().next().unwrap().size_bytes();
        assert_eq!((state.committed_to(2), state.uploaded_end), (2 * one, 2));
        assert_eq!((state.committed_to(2), state.committed_to(1), state.uploaded_end), (0, 0, 2));
        assert_eq!((state.committed_to(9), state.uploaded_end), (one, 3));
    }
}
