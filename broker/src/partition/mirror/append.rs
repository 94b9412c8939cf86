//! Appending at source offsets: identity, replays, gaps, epochs before visibility.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use towpath_wire::batch::{Batch, patch_leader_epoch};
use towpath_wire::private::MirrorAppendPartition;

use super::rules::{
    Compaction, Position, check_across, check_batches, check_identity, check_replay, check_start, position,
};
use super::{Halt, MirrorBatches, MirrorIdentity, Mirrored};
use crate::metadata::entry::{Entry, LeaderEpochRaised};
use crate::partition::{AppendError, Partition, Refusal, State, View, WalEntry};

impl Partition {
    /// Appends batches at their source's offsets, and moves log start and log end with the source. Returns
    /// once queued; [`Mirrored::durable`] resolves once all of it is durable.
    pub async fn append_mirrored(
        &self,
        identity: &MirrorIdentity,
        batches: MirrorBatches,
    ) -> Result<Mirrored, AppendError> {
        self.mirror(identity, batches).await.map_err(|reason| self.refused(reason))
    }

    async fn mirror(&self, identity: &MirrorIdentity, asked: MirrorBatches) -> Result<Mirrored, Refusal> {
        let view = self.view().ok_or(Refusal::Deleted)?;
        check_identity(view.mirror(), identity)?;
        let batches = check_batches(asked.records.clone())?;
        let _one_at_a_time = self.mirror_gate.lock().await;
        let log_end = {
            let mut state = self.state.lock();
            state.usable()?;
            if asked.from_offset == MirrorAppendPartition::LIFT_HALT && batches.is_empty() {
                return Ok(self.lift_halt(&mut state));
            }
            if let Some(Halt { since_ms, offset, reason }) = &state.log.halted {
                let reason = format!("at offset {offset}: {reason}");
                return Err(Refusal::Halted { since_ms: *since_ms, reason });
            }
            if asked.from_offset == MirrorAppendPartition::STATE_ONLY && batches.is_empty() {
                return Ok(mirrored(&mut state));
            }
            state.log.log_end
        };
        let (log_start, log_end) = check_start(&asked, log_end)?;
        // A bundled broker as the source removes the records below its log start from a batch.
        let log_start = log_start.max(asked.source_log_start.min(log_end));
        self.shared.admit(asked.records.len())?;
        let batches = self.with_local_producer_ids(batches, log_end).await?;
        let fresh = self
            .new_batches(batches, log_start..log_end, asked.from_offset, view.settings.cleanup.compact)
            .await?;
        self.raise_epoch(&view, &asked, &fresh, log_end).await?;
        let bytes = fresh.iter().map(Batch::size_bytes).sum();

        let mut state = self.state.lock();
        state.usable()?;
        // The request may have been delayed since before the failover.
        if view.mirror().is_some_and(|mirror| state.current_boundary(mirror.returns).is_some()) {
            return Err(Refusal::Store("the topic is failing over to this cluster".to_owned()));
        }
        state.log.advance_end(log_end);
        for batch in fresh {
            let batch = after_epoch(state.log.producers.with_own_sequence(batch), state.log.epochs.latest());
            self.queue(&mut state, batch);
        }
        let log_end = log_end.max(asked.log_end).max(state.log.log_end);
        let log_start = asked.source_log_start.min(log_end).max(state.log.log_start);
        // An end that follows from the last batch needs no WAL record of its own.
        let ends_in_gap = log_end > state.log.batches_end && log_end > state.high_watermark;
        if ends_in_gap || log_end > state.log.log_end || log_start > state.log.log_start {
            state.log.advance_end(log_end);
            self.queue_entry(&mut state, &WalEntry::Advance { log_start, log_end }, Bytes::new());
        }
        let mirrored = mirrored(&mut state);
        // Counted under the lock: no upload can subtract these bytes before they are added.
        self.shared.appended(bytes);
        drop(state);
        self.apply_log_start(log_start);
        Ok(Mirrored { log_start, ..mirrored })
    }

    /// Compares replays with the batches held; returns the batches to append.
    async fn new_batches(
        &self,
        batches: Vec<Batch>,
        log: Range<i64>,
        from_offset: i64,
        compacted: bool,
    ) -> Result<Vec<Batch>, Refusal> {
        let log_end = log.end;
        let mut fresh = Vec::with_capacity(batches.len());
        for batch in batches {
            let at = position(&batch, log_end);
            if at == Position::After {
                fresh.push(batch);
                continue;
            }
            let held = self.held(batch.base_offset(), batch.last_offset()).await?;
            let log_start = self.offsets().log_start.max(log.start);
            // After the read: a pass may have removed records until then.
            let compaction = self.compaction(compacted);
            let checked = match at {
                Position::Before => check_replay(&batch, &held, log_start, compaction),
                _ => check_across(&batch, &held, &(log_start..log_end), from_offset, compaction),
            };
            if let Err(Refusal::Mismatch { offset, what }) = &checked {
                self.halt(*offset, what);
            }
            checked?;
            if at == Position::Across {
                fresh.push(batch);
            }
        }
        Ok(fresh)
    }

    fn compaction(&self, is_compacted: bool) -> Compaction {
        let here_below = if is_compacted {
            // A pass removes records before it advances `compacted_to`, and only uploaded ones.
            self.state.lock().uploaded_end
        } else {
            let image = self.shared.metadata.image();
            image.partition(self.name.topic_id, self.name.index).map_or(0, |held| held.compacted_to)
        };
        Compaction { at_source: is_compacted, here_below }
    }

    /// The batches held that overlap these offsets, durable or not.
    async fn held(&self, first: i64, last: i64) -> Result<Vec<Batch>, Refusal> {
        let mut held = Vec::new();
        let mut at = first.max(self.offsets().log_start);
        while at <= last {
            let batch = self.held_at(at).await.map_err(|error| Refusal::Store(error.to_string()))?;
            let Some(batch) = batch.filter(|batch| batch.base_offset() <= last) else { break };
            at = batch.next_offset();
            held.push(batch);
        }
        Ok(held)
    }

    /// Halts the partition: the source contradicts what it holds. Batches are refused until an operator lifts
    /// the halt.
    fn halt(&self, offset: i64, reason: &str) {
        let since_ms = self.shared.env.now_ms();
        tracing::error!(partition = %self.name, offset, reason, "mirror partition halted: the source differs from what was mirrored");
        let mut state = self.state.lock();
        // The WAL must not get a record of a partition that is leaving. The next owner finds the same
        // difference.
        if state.is_frozen {
            return;
        }
        self.shared.metrics.mirror_halted.inc();
        state.log.halted = Some(Halt { since_ms, offset, reason: reason.to_owned() });
        let body = Bytes::copy_from_slice(reason.as_bytes());
        self.queue_entry(&mut state, &WalEntry::Halt { since_ms, offset }, body);
    }

    /// An operator lifts the halt: batches are accepted again, after those held.
    fn lift_halt(&self, state: &mut State) -> Mirrored {
        if let Some(Halt { offset, reason, .. }) = state.log.halted.take() {
            tracing::info!(partition = %self.name, offset, reason, "halted mirror partition resumed");
            self.shared.metrics.mirror_halted.dec();
            let since_ms = self.shared.env.now_ms();
            self.queue_entry(state, &WalEntry::HaltLifted { since_ms, offset }, Bytes::new());
        }
        mirrored(state)
    }

    /// Raises the advertised leader epoch to every epoch that the batches carry, before they are visible: a
    /// commit with an epoch above the advertised one makes a Java consumer silently read nothing.
    async fn raise_epoch(
        &self,
        view: &View,
        asked: &MirrorBatches,
        fresh: &[Batch],
        log_end: i64,
    ) -> Result<(), Refusal> {
        let epoch = fresh.iter().map(Batch::leader_epoch).fold(asked.source_leader_epoch, i32::max);
        if epoch <= view.leader_epoch {
            return Ok(());
        }
        let first = fresh.iter().find(|batch| batch.leader_epoch() == epoch);
        let start_offset = first.map_or(log_end, Batch::base_offset);
        let (topic_id, partition) = (self.name.topic_id, self.name.index);
        let raised = LeaderEpochRaised { topic_id, partition, epoch, start_offset };
        match self.shared.metadata.propose(Entry::LeaderEpochRaised(raised)).await {
            Err(_) if self.leader_epoch() >= epoch => Ok(()),
            Err(error) => Err(Refusal::Store(format!("could not advertise leader epoch {epoch}: {error}"))),
            Ok(_) => Ok(()),
        }
    }
}

/// The batch under the log's latest leader epoch, if its own is older: consumers take epochs that go back for
/// a truncation, and rewind. The source's go back once producers have written here and returned to it.
fn after_epoch(batch: Batch, latest: i32) -> Batch {
    if !(0..latest).contains(&batch.leader_epoch()) {
        return batch;
    }
    let mut bytes = BytesMut::from(&batch.bytes()[..]);
    patch_leader_epoch(&mut bytes, latest);
    // The field is outside of all that was checked.
    Batch::new(bytes.freeze()).unwrap_or(batch)
}

/// The state of the mirror's log; `durable` resolves once everything queued so far is durable.
fn mirrored(state: &mut State) -> Mirrored {
    let (log_start, log_end) = (state.log.log_start, state.log.log_end);
    Mirrored { log_start, log_end, durable: state.durable(log_end) }
}
