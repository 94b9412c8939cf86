//! Direct writes: records that another producer wrote to the cluster that the link writes to. Lists them, and
//! copies each exactly once.
//!
//! Copies are written with a separate producer ID, which the mirror skips. After a crash, the end of the
//! other cluster's log shows which batches arrived. Either the offset map was saved before each batch, or the
//! records are counted ([`count`]), which keeps the object store out of a copy's latency.

mod connections;
mod continuous;
mod count;
pub mod handover;
pub(crate) mod jobs;
mod key_history;
mod key_scan;
pub mod late;
mod order;
mod selection;
mod topic_check;
mod transfer;
mod watch;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use towpath_api::Strays;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_wire::batch::BatchError;
use towpath_wire::client::admin::{OffsetSpec, list_offset, new_producer};
use towpath_wire::client::{Capability, ClientError, TopicPartition};

use self::selection::{BatchOutline, ReadPurpose, RecordRun};
use self::transfer::{Copies, CopyOutcome};
use crate::Mirror;
use crate::limits::awaited::Awaited;
use crate::maps::{Author, Both, CopyAttempt, Copying, OffsetMapping, SharedOffsetMapping, TailBatch};
use crate::outgoing_batches::SizeLimit;
use crate::partition::replicator::{HaltKind, Replicator};
use crate::workers::assignment::FamilyWorker;
use crate::workers::job::Handler;

/// The maximum number of ranges that are listed for one partition.
const RANGES_MAX: usize = 100;
/// Partitions that one process copies at the same time.
const CONCURRENT_COPIES_MAX: usize = 16;

/// What the copies of all partitions share.
#[derive(Default)]
pub struct DirectWrites {
    copies: continuous::Rounds,
    checks: continuous::Rounds,
    /// Notified when the written side may have changed.
    direction_changed: Notify,
    connections: Both<connections::Connections>,
    policies: Mutex<HashMap<String, order::CleanupPolicy>>,
    confirmed_topics: topic_check::ConfirmedTopics,
    copied_records: AtomicU64,
    /// See [`Mirror::shorten_job_timeouts`].
    commands: Awaited,
}

/// The last known direct write of a partition.
pub struct LastDirectWrite {
    pub id: TopicPartition,
    /// The offset after it.
    pub end: i64,
    pub copied_ms: Option<i64>,
}

/// One side of one partition.
struct DirectWriteLog<'a> {
    mirror: &'a Mirror,
    replicator: Arc<Replicator>,
    id: TopicPartition,
    side: Side,
    mapping: SharedOffsetMapping,
    /// False for a command, which records its own copies in the evidence.
    is_continuous: bool,
}

/// The direct writes of one fetch.
struct FetchedWrites {
    /// The requested offsets before the log start offset.
    deleted: Range<i64>,
    batches: Vec<BatchOutline>,
    copies: Copies,
}

impl FetchedWrites {
    fn into_parts(self) -> impl Iterator<Item = RecordRun> {
        self.batches.into_iter().flat_map(|batch| batch.parts)
    }
}

pub(crate) fn handlers() -> Vec<Handler> {
    vec![
        Handler::of::<watch::WatchJob>(),
        Handler::of::<crate::write::tail::TailJob>(),
        Handler::of::<transfer::ReadJob>(),
        Handler::of::<transfer::WriteJob>(),
        Handler::of::<key_scan::OrderJob>(),
    ]
}

impl Mirror {
    fn logs_with_direct_writes(&self) -> Vec<DirectWriteLog<'_>> {
        self.logs_with(|_, _| true)
    }

    /// The logs whose offset map satisfies `is_wanted`. Alarms poll this, and usually find none.
    fn logs_with(&self, is_wanted: impl Fn(&OffsetMapping, Side) -> bool) -> Vec<DirectWriteLog<'_>> {
        // No offset map is locked while the partitions are locked.
        let mapped: Vec<Arc<Replicator>> = {
            let partitions = self.partitions.read();
            let replicators = partitions.values().map(|mirrored| &mirrored.replicator);
            replicators.filter(|replicator| replicator.mapping().is_some()).cloned().collect()
        };
        let mut logs = Vec::new();
        for replicator in &mapped {
            let Some(mapping) = replicator.mapping().map(|mapping| mapping.lock()) else { continue };
            for side in [Side::Source, Side::Target] {
                if is_wanted(&mapping, side) {
                    logs.extend(DirectWriteLog::of(self, replicator, side));
                }
            }
        }
        logs
    }

    fn direct_write_log(&self, id: &TopicPartition, side: Side) -> Option<DirectWriteLog<'_>> {
        DirectWriteLog::of(self, &self.partition(id)?.replicator, side)
    }

    /// Has an entry for each partition with direct writes on `side`, copied or not.
    pub fn last_direct_writes(&self, side: Side) -> Vec<LastDirectWrite> {
        let logs = self.logs_with_direct_writes().into_iter().filter(|one| one.side == side);
        let each = logs.filter_map(|one| {
            let (id, mapping) = (one.id, one.mapping.lock());
            if let Some(uncopied) = mapping.strays(side) {
                return Some(LastDirectWrite { id, end: uncopied.end, copied_ms: None });
            }
            let copied = mapping.crossings().iter().rev().find(|crossing| crossing.side == side)?;
            Some(LastDirectWrite { id, end: copied.offsets[side].end, copied_ms: mapping.last_copy_ms(side) })
        });
        each.collect()
    }

    /// The partitions and sides with known direct writes that have not been copied.
    pub fn strays_waiting(&self) -> Vec<(TopicPartition, Side, Range<i64>)> {
        self.logs_with(|mapping, side| mapping.strays(side).is_some())
            .into_iter()
            .filter_map(|one| one.uncopied().map(|offsets| (one.id, one.side, offsets)))
            .collect()
    }

    /// See [`OffsetMapping::deleted_writes`].
    pub fn deleted_direct_writes(&self) -> Vec<(TopicPartition, Side, Range<i64>)> {
        let mut deleted = Vec::new();
        for log in self.logs_with(|mapping, side| mapping.deleted_writes(side).is_some()) {
            let offsets = log.mapping.lock().deleted_writes(log.side);
            deleted.extend(offsets.map(|offsets| (log.id, log.side, offsets)));
        }
        deleted
    }

    /// Ends the alarms `direct_writes_lost` of a topic.
    pub fn acknowledge_lost_writes(&self, topic: &str) {
        let logs = self.logs_with(|mapping, side| {
            mapping.deleted_writes(side).is_some() || mapping.abandoned_copy(side).is_some()
        });
        for log in logs.iter().filter(|log| log.id.topic == topic) {
            log.mapping.lock().acknowledge_lost_writes(log.side);
        }
        self.maps.request_save();
    }

    /// An alarm for each [`OffsetMapping::abandoned_copy`]. The mirror skips the copier's batches, so
    /// nothing would report that copy when it arrives.
    pub(crate) fn abandoned_copy_alarms(&self) -> Vec<Alarm> {
        let mut logs = self.logs_with(|mapping, side| mapping.abandoned_copy(side).is_some());
        logs.retain(|log| !self.is_repartition_topic(&log.id.topic));
        let mut alarms = Vec::new();
        for DirectWriteLog { id, side, mapping, .. } in logs {
            let Some(from) = mapping.lock().abandoned_copy(side) else { continue };
            let to = side.other();
            let cause = format!(
                "{id}: the {side} removed records while their copy had an unknown outcome, so a delayed copy may \
                 reach the {to} at offset {from} or later"
            );
            let fix = format!(
                "check the {to} from that offset for records that the {side} has removed, and for missing \
                 records; in a compacted topic, produce the current values of their keys again"
            );
            let alarm = Alarm::new(AlarmKind::DirectWritesLost, cause, fix);
            alarms
                .push(alarm.of_partition(&id.topic, id.partition).named(format!("delayed copy to the {to}")));
        }
        alarms
    }

    /// Lists all direct writes up to the current end offsets.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn strays(&self) -> Result<Vec<Strays>, LinkerError> {
        let _waiting = self.shorten_job_timeouts();
        self.check_tails().await?;
        let mut all = Vec::new();
        for one in self.logs_with_direct_writes() {
            all.push(one.list().await?);
        }
        all.retain(|strays| strays.records > 0 || strays.undecided_from.is_some());
        Ok(all)
    }

    /// Copies the known direct writes to the other side, in order, unless they begin in the tail of a failover.
    /// Returns the number of copied records.
    ///
    /// # Errors
    /// A cluster or the store fails. A retry continues after the last copied batch.
    pub async fn copy_strays(&self) -> Result<u64, LinkerError> {
        let mut logs = self.logs_with_direct_writes();
        logs.retain(|log| !log.has_uncopied_tail());
        self.copy_logs(logs).await
    }

    /// Copies the tail of a failover, and the direct writes that follow it.
    ///
    /// # Errors
    /// As [`Mirror::copy_strays`].
    pub async fn copy_tails(&self, ids: &[TopicPartition]) -> Result<u64, LinkerError> {
        self.copy_logs(ids.iter().filter_map(|id| self.direct_write_log(id, Side::Source)).collect()).await
    }

    async fn copy_logs(&self, mut logs: Vec<DirectWriteLog<'_>>) -> Result<u64, LinkerError> {
        logs.retain(|log| log.uncopied().is_some());
        if logs.is_empty() {
            return Ok(0);
        }
        let _waiting = self.shorten_job_timeouts();
        let copies: Vec<_> = logs.iter().map(DirectWriteLog::copy).collect();
        let copied: Vec<_> =
            stream::iter(copies).buffer_unordered(self.concurrency(CONCURRENT_COPIES_MAX)).collect().await;
        self.maps.save().await?;
        copied.into_iter().sum()
    }
}

impl<'a> DirectWriteLog<'a> {
    fn of(mirror: &'a Mirror, replicator: &Arc<Replicator>, side: Side) -> Option<DirectWriteLog<'a>> {
        let mapping = replicator.mapping()?.clone();
        Some(DirectWriteLog {
            mirror,
            replicator: replicator.clone(),
            id: replicator.id.clone(),
            side,
            mapping,
            is_continuous: false,
        })
    }

    fn uncopied(&self) -> Option<Range<i64>> {
        self.mapping.lock().strays(self.side)
    }

    fn has_uncopied_tail(&self) -> bool {
        self.uncopied().is_some_and(|uncopied| self.mirror.is_in_tail(&self.id, self.side, uncopied.start))
    }

    /// The offsets of the uncopied direct writes, up to the last stable offset.
    async fn stable_uncopied(&self) -> Result<Range<i64>, LinkerError> {
        let Some(uncopied) = self.uncopied() else { return Ok(0..0) };
        let stable =
            list_offset(self.mirror.client(self.side), &self.id, OffsetSpec::ReadCommittedLatest).await;
        Ok(uncopied.start..uncopied.end.min(stable.map_err(self.failed(self.side))?.offset))
    }

    async fn list(&self) -> Result<Strays, LinkerError> {
        let _copying = self.replicator.copying.lock().await;
        let copied = self
            .mapping
            .lock()
            .crossings()
            .iter()
            .filter(|one| one.side == self.side)
            .map(|one| one.records)
            .sum();
        let known_to = self.uncopied().map_or(0, |uncopied| uncopied.end);
        let (mut records, mut offsets, mut remaining) =
            (copied, Vec::<Range<i64>>::new(), self.stable_uncopied().await?);
        let undecided_from = Some(remaining.end).filter(|end| *end < known_to);
        while !remaining.is_empty() {
            for part in
                self.read(&mut remaining, ReadPurpose::Count, self.replicator.worker()).await?.into_parts()
            {
                records += part.records as u64;
                match offsets.last_mut().filter(|last| last.end == part.offsets.start) {
                    Some(last) => last.end = part.offsets.end,
                    None => offsets.push(part.offsets),
                }
            }
            offsets.truncate(RANGES_MAX);
        }
        Ok(Strays {
            topic: self.id.topic.clone(),
            partition: self.id.partition,
            side: self.side,
            records,
            copied,
            undecided_from,
            offsets,
        })
    }

    /// Reads the first direct writes in `remaining`, and advances `remaining` past them.
    async fn read(
        &self,
        remaining: &mut Range<i64>,
        purpose: ReadPurpose,
        worker: Option<Arc<FamilyWorker>>,
    ) -> Result<FetchedWrites, LinkerError> {
        let requested = self.mapping.lock().next_unmapped(self.side, remaining.start)..remaining.end;
        let reading = Box::pin(self.fetch(requested.clone(), purpose, worker));
        let (read, checked) = tokio::join!(reading, Box::pin(self.check_topic_id()));
        checked?;
        let (selected, copies) = read?;
        if let Some(offset) = selected.repeated_batch {
            let problem = format!(
                "{}: the {} has appended the link's batch at offset {offset} twice",
                self.id, self.side
            );
            self.mirror.halt_permanently(&self.replicator, HaltKind::CopyDamaged, problem.clone());
            return Err(LinkerError::Answer {
                side: self.side,
                problem,
                fix: self.mirror.fix_in_status().text,
            });
        }
        if selected.has_gaps {
            self.mapping.lock().note_compacted_writes(self.side);
        }
        remaining.start = selected.offsets.end;
        let first = selected.offsets.start;
        if first > requested.start {
            match self.mirror.partition(&self.id).filter(|_| self.mirror.is_repartition_topic(&self.id.topic))
            {
                Some(mirrored) => mirrored.replicator.note_purge(self.side, first),
                None => {
                    self.mapping.lock().note_deleted_writes(self.side, requested.start..first);
                    self.mirror.maps.request_save();
                }
            }
        }
        Ok(FetchedWrites { deleted: requested.start..first, batches: selected.batches, copies })
    }

    async fn copy(&self) -> Result<u64, LinkerError> {
        let _copying = self.replicator.copying.lock().await;
        // Direct writes that become known after this check must not be copied without
        // `resolve_unknown_copies`.
        if self.uncopied().is_none() {
            return Ok(0);
        }
        let Some(mut records) = self.resolve_unknown_copies().await? else { return Ok(0) };
        let mut has_retried = false;
        let mut has_worker_failed = false;
        let mut deleted_to = 0;
        let (mut remaining, mut limit) = (self.stable_uncopied().await?, SizeLimit::default());
        'reading: while !remaining.is_empty() {
            // A batch with an unknown outcome may still be appended, so its repetition has the same records,
            // unless they were removed; see `CopyAttempt`.
            let retry_end = self.mapping.lock().copying(self.side).map(|copying| copying.to);
            let mut next = remaining.start
                ..retry_end.filter(|to| remaining.contains(&(to - 1))).unwrap_or(remaining.end);
            let worker = if has_worker_failed { None } else { self.replicator.worker() };
            has_worker_failed = false;
            let read = self.read(&mut next, ReadPurpose::Copy(limit), worker).await?;
            remaining.start = next.start;
            if !read.deleted.is_empty() {
                deleted_to = read.deleted.end;
            }
            for (index, batch) in read.batches.iter().enumerate() {
                if self.counts_deleted_writes(deleted_to) {
                    Box::pin(self.assume_unsaved_attempt(batch.records())).await?;
                }
                self.pad_before(batch.offsets().start).await;
                match self.write(&read, index, limit).await {
                    Ok(Some(CopyOutcome::At(_))) => {
                        records += batch.records() as u64;
                        continue;
                    }
                    Ok(Some(CopyOutcome::TooLarge(lower))) => {
                        limit = lower;
                        remaining.start = batch.offsets().start;
                        continue 'reading;
                    }
                    Ok(None) => has_worker_failed = true,
                    // The cached leader was outdated.
                    Err(error)
                        if !has_retried && error.code() == Some(ResponseError::NotLeaderOrFollower) =>
                    {
                        has_retried = true;
                    }
                    Err(error) => return Err(error),
                }
                let Some(appended) = self.resolve_unknown_copies().await? else { return Ok(records) };
                records += appended;
                remaining = self.stable_uncopied().await?;
                continue 'reading;
            }
            if self.uncopied().is_some_and(|uncopied| uncopied.start < remaining.start) {
                self.skip_to(&remaining, deleted_to);
            }
        }
        Ok(records)
    }

    /// Whether the copier's next sequence number may stand for a direct write before the log start offset `deleted_to`.
    fn counts_deleted_writes(&self, deleted_to: i64) -> bool {
        let mapping = self.mapping.lock();
        mapping.are_copies_counted(self.side)
            && mapping.strays(self.side).is_some_and(|uncopied| uncopied.start < deleted_to)
    }

    /// Records that no direct write is left before `remaining`.
    fn skip_to(&self, remaining: &Range<i64>, deleted_to: i64) {
        let may_have_unsaved_attempt = self.counts_deleted_writes(deleted_to);
        let mut mapping = self.mapping.lock();
        if may_have_unsaved_attempt || !mapping.copy_attempts(self.side).is_empty() {
            // The records of a batch with an unknown outcome were removed. The next batch competes for its
            // sequence number. Without such a batch, a new epoch keeps it from being taken for a later one.
            if !remaining.is_empty() {
                return;
            }
            mapping.abandon_copy(self.side);
        }
        mapping.end_copy(self.side, remaining.start, 0..0);
    }

    /// Lets the copy keep its offset, if the other side has not used that offset yet.
    async fn pad_before(&self, offset: i64) {
        let to = self.side.other();
        let may_be_short = {
            let mapping = self.mapping.lock();
            mapping.keeps_offsets()
                && mapping.end()[to].max(mapping.earliest_copy(self.side, offset)) < offset
        };
        if may_be_short {
            Box::pin(self.mirror.pad_up_to(to, &self.id, offset)).await;
        }
    }

    /// Adds the batches with an unknown outcome to the map if they were appended, and returns their number of
    /// records. `None` if nothing may be copied yet.
    async fn resolve_unknown_copies(&self) -> Result<Option<u64>, LinkerError> {
        let in_progress = {
            let mapping = self.mapping.lock();
            mapping.copying(self.side).zip(mapping.copier(self.side.other()))
        };
        let Some((copying, copier)) = in_progress else { return Ok(Some(0)) };
        let are_counted = self.mapping.lock().are_copies_counted(self.side);
        let attempts = self.mapping.lock().copy_attempts(self.side).to_vec();
        let mut records = 0;
        if !are_counted || attempts.len() > 1 {
            let tail = self.copies_from(copying.lands_from, copier).await?;
            let appended = tail.into_iter().find(|batch| batch.sequence == Some(copier.sequence));
            if let Some((appended, uncopied)) = appended.zip(self.uncopied()) {
                let attempt = Box::pin(self.identify(attempts, &appended.offsets)).await?;
                // A batch that matches no attempt was sent without a save, and is counted below.
                if attempt.is_some() || !are_counted {
                    records = appended.offsets.end - appended.offsets.start;
                    let to = attempt.map_or(copying.to, |attempt| attempt.to);
                    self.record_copies(&[(uncopied.start, records)], to, appended.offsets);
                }
            }
        }
        let counted = if are_counted { Box::pin(self.count_copies()).await? } else { Some(0) };
        Ok(counted.map(|counted| counted + records.unsigned_abs()))
    }

    /// The attempt that the broker has appended at `copies`. In doubt it is the one that ends first, so that no
    /// record is skipped.
    async fn identify(
        &self,
        mut attempts: Vec<CopyAttempt>,
        copies: &Range<i64>,
    ) -> Result<Option<CopyAttempt>, LinkerError> {
        attempts.retain(|attempt| attempt.records == copies.end - copies.start);
        attempts.sort_by_key(|attempt| attempt.to);
        for attempt in attempts.iter().skip(1) {
            let is_copy = self.mirror.is_copy(&self.id, self.side, attempt.to - 1, copies.end - 1).await;
            if is_copy.map_err(self.failed(self.side))? {
                return Ok(Some(*attempt));
            }
        }
        Ok(attempts.first().copied())
    }

    async fn was_appended(&self, copying: Copying, copier: Author) -> Result<bool, LinkerError> {
        let tail = self.copies_from(copying.lands_from, copier).await?;
        Ok(tail.iter().any(|batch| batch.sequence == Some(copier.sequence)))
    }

    /// The other side's batches from `offset` on, with the sequence numbers of those that `copier` wrote.
    async fn copies_from(&self, offset: i64, copier: Author) -> Result<Vec<TailBatch>, LinkerError> {
        let to = self.side.other();
        let client = self.mirror.client(to);
        let end = list_offset(client, &self.id, OffsetSpec::LogEnd).await.map_err(self.failed(to))?.offset;
        self.mirror.read_tail(&self.replicator, to, offset..end, copier).await.map_err(self.failed(to))
    }

    /// The direct writes before offset `to` are at `copies`. See [`crate::maps::OffsetMapping::note_copies`]
    /// for `parts`.
    fn record_copies(&self, parts: &[(i64, i64)], to: i64, copies: Range<i64>) {
        if self.is_continuous {
            let records = copies.end.abs_diff(copies.start);
            self.mirror.direct_writes.copied_records.fetch_add(records, Ordering::Relaxed);
        }
        let mut mapping = self.mapping.lock();
        mapping.note_copies(self.side, parts, copies.clone(), self.mirror.env.now_ms());
        mapping.end_copy(self.side, to, copies);
        self.mirror.direct_writes.checks.request(&self.id, self.side);
    }

    /// Copies one batch of `read`. `None` if its worker has failed, so that the outcome is unknown, or if the broker
    /// has appended an earlier attempt instead.
    async fn write(
        &self,
        read: &FetchedWrites,
        index: usize,
        limit: SizeLimit,
    ) -> Result<Option<CopyOutcome>, LinkerError> {
        let batch = &read.batches[index];
        let to = self.side.other();
        let client = self.mirror.client(to);
        let known = self.mapping.lock().copier(to);
        let is_repeated = self.mapping.lock().copying(self.side).is_some();
        let copier = match known {
            Some(copier) if copier.is_exhausted() && !is_repeated => copier.renewed(),
            Some(copier) => copier,
            None => Author::new(new_producer(client).await.map_err(self.failed(to))?),
        };
        let (copying, needs_save) = {
            let mut mapping = self.mapping.lock();
            let end = mapping.end()[to].max(mapping.earliest_copy(self.side, batch.offsets().start));
            let lands_from = mapping.copying(self.side).map_or(end, |earlier| earlier.lands_from);
            let copying = Copying { to: batch.offsets().end, lands_from };
            mapping.begin_copy(self.side, copying, copier);
            mapping.note_copy_attempt(self.side, CopyAttempt { to: copying.to, records: batch.records() });
            // After a change of direction, a restart would mirror the direct writes that the saved map lacks.
            let is_changing_direction = self.mirror.is_flushing() || self.mirror.origin() == self.side;
            (copying, !mapping.may_copy_unsaved(self.side) || is_changing_direction)
        };
        if needs_save {
            self.mirror.maps.save().await?;
        }
        let written = Box::pin(self.produce(read, index, copier, limit)).await;
        let is_producer_state_lost = match written.as_ref().err().and_then(ClientError::code) {
            // Kafka 0.11 has no UNKNOWN_PRODUCER_ID. Before a repetition, `resolve_unknown_copies` has shown
            // that the batch did not arrive. A broker also remembers the sequence numbers of copies that
            // expired before they were counted.
            Some(ResponseError::OutOfOrderSequenceNumber) => {
                let are_counted = self.mapping.lock().are_copies_counted(self.side);
                is_repeated && (are_counted || !client.offers(Capability::AnyFirstSequence))
            }
            code => code == Some(ResponseError::UnknownProducerId),
        };
        // The earlier attempt may have arrived since `resolve_unknown_copies`, with more records than this
        // batch. A new epoch would hide that attempt from the next `resolve_unknown_copies`.
        if is_producer_state_lost && !(is_repeated && Box::pin(self.was_appended(copying, copier)).await?) {
            self.mapping.lock().begin_copy(self.side, copying, copier.renewed());
        }
        let produced = written.map_err(self.failed(to))?;
        if let Some(CopyOutcome::At(at)) = produced {
            towpath_linker_base::failpoint::reach(|| "strays:written".into());
            self.mapping.lock().note_copy_acknowledged(self.side);
            // The broker also acknowledges a batch that it takes for a duplicate of another attempt.
            let attempts = self.mapping.lock().copy_attempts(self.side).to_vec();
            let copies = at..at + batch.records();
            if let Some(other) = Box::pin(self.identify(attempts, &copies)).await?
                && other.to != copying.to
                && let Some(uncopied) = self.uncopied()
            {
                self.record_copies(&[(uncopied.start, other.records)], other.to, copies);
                return Ok(None);
            }
            self.mirror.metrics.mirrored_bytes.inc_by(batch.bytes as u64);
            let parts: Vec<_> = batch.parts.iter().map(|part| (part.offsets.start, part.records)).collect();
            self.record_copies(&parts, copying.to, copies);
        }
        Ok(produced)
    }

    fn failed(&self, side: Side) -> impl FnOnce(ClientError) -> LinkerError {
        failed(&self.id, side)
    }
}

fn failed(id: &TopicPartition, side: Side) -> impl FnOnce(ClientError) -> LinkerError {
    LinkerError::cluster(side, format!("copy the direct writes of {id}"))
}

fn corrupt(id: &TopicPartition, side: Side, offset: i64, error: &BatchError) -> LinkerError {
    LinkerError::Answer {
        side,
        problem: format!("{id} has a corrupt batch after offset {offset}: {error}"),
        fix: "check that partition's log (kafka-dump-log)".into(),
    }
}
