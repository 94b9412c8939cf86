//! Reads the end of the logs that [`super::producer`] writes, to find which batches with an unknown outcome
//! arrived, and what other producers wrote while the link was idle. A log that has become shorter has lost
//! records ([`super::loss`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OnceCell};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_wire::batch::{RecordView, TimestampType, split};
use towpath_wire::client::admin::{OffsetSpec, ProducerIdentity, list_offsets, new_producer};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use crate::Mirror;
use crate::maps::{Author, Both, InFlightState, OffsetMapping, TailBatch};
use crate::outgoing_batches::DECOMPRESSED_BATCH_BYTES_MAX;
use crate::partition::replicator::{HaltKind, Replicator};
use crate::strays::jobs::{LogReader, PartitionError};
use crate::workers::job::{ClusterRef, Context, Failure, Job};

/// The interval between checks while every outcome is known.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval, because many partitions request a check at once when a broker fails.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Partitions whose tails one process reads at the same time.
const CONCURRENT_READS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Tails {
    /// The producer IDs for partitions that are written for the first time.
    authors: Both<OnceCell<ProducerIdentity>>,
    /// Notified when the outcome of a batch becomes unknown.
    pub outcome_unknown: Notify,
    pub checked_ms: AtomicI64,
}

/// The state of a partition without batches in flight, from before its end offset was requested.
struct IdlePartition {
    replicator: Arc<Replicator>,
    flight: InFlightState,
    from: i64,
    author: Option<Author>,
    probe: Option<i64>,
}

impl IdlePartition {
    fn of(replicator: &Arc<Replicator>, side: Side) -> Option<IdlePartition> {
        let mapping = replicator.mapping()?.lock();
        let (flight, from, author) = (mapping.flight(), mapping.end()[side], mapping.author(side));
        (flight.records == 0 && !flight.is_padding).then(|| IdlePartition {
            replicator: replicator.clone(),
            flight,
            from,
            author,
            probe: mapping.probe(side.other()),
        })
    }
}

impl Mirror {
    /// Marks the outcome of the partition's batches in flight as unknown.
    pub fn mark_outcome_unknown(&self, replicator: &Replicator, mapping: &mut OffsetMapping) {
        mapping.reset_in_flight(true);
        replicator.rewind_to_resend();
        self.tails.outcome_unknown.notify_one();
    }

    /// Extends and saves the offset maps until the future is dropped. It also runs during a pause, because
    /// the groups' offsets depend on the maps.
    pub async fn maintain_offset_maps(self: &Arc<Self>) {
        let tails = async {
            let mut rests_from = Duration::ZERO;
            loop {
                if let Err(error) = self.reconcile_tails().await {
                    tracing::info!(
                        link = self.link,
                        error = error.one_line(),
                        "cannot check which batches were written; retrying"
                    );
                }
                self.wake_unpadded().await;
                self.env.sleep(CHECK_INTERVAL_MIN).await;
                tokio::select! {
                    () = self.tails.outcome_unknown.notified() => {}
                    () = self.rest_or_sleep(CHECK_INTERVAL, &mut rests_from) => {}
                }
            }
        };
        let lag = async {
            loop {
                tokio::join!(self.schedule.awake(), self.env.sleep(CHECK_INTERVAL));
                self.update_unfetched_lag().await;
            }
        };
        tokio::join!(tails, lag, self.maps.keep_saved(), self.keep_assigned());
    }

    /// Updates the lag of partitions that are not fetched because a batch has an unknown outcome.
    async fn update_unfetched_lag(&self) {
        let origin = self.origin();
        let unread: Vec<IdlePartition> =
            self.resting(origin.other()).into_iter().filter(|one| one.flight.is_unknown).collect();
        let ends = ends_of(self.client(origin), unread.iter(), OffsetSpec::Latest).await.unwrap_or_default();
        for IdlePartition { replicator, .. } in &unread {
            if let Some(end) = ends.get(&replicator.id) {
                replicator.grown_to(origin, *end);
            }
        }
    }

    fn resting(&self, side: Side) -> Vec<IdlePartition> {
        let all = if self.produces() { self.partitions() } else { Vec::new() };
        all.iter().filter_map(|mirrored| IdlePartition::of(&mirrored.replicator, side)).collect()
    }

    /// Extends the offset maps of idle partitions to these high watermarks of the written side.
    pub(crate) async fn reconcile_grown_tails(
        &self,
        side: Side,
        grown: Vec<(Arc<Replicator>, i64)>,
    ) -> Result<(), ClientError> {
        let mut reads = Vec::new();
        for (replicator, end) in grown {
            if let Some(idle) = IdlePartition::of(&replicator, side)
                && !idle.flight.is_unknown
                && idle.from < end
            {
                reads.push(async move { self.reconcile_tail(&idle, side, end).await });
            }
        }
        let read: Vec<_> = stream::iter(reads).buffer_unordered(CONCURRENT_READS_MAX).collect().await;
        read.into_iter().collect()
    }

    /// Extends the offset maps to the end offsets of the written side. Acknowledgements do that for
    /// partitions with batches in flight.
    ///
    /// # Errors
    /// That side does not respond for every partition.
    pub async fn check_tails(&self) -> Result<(), LinkerError> {
        let _waiting = self.shorten_job_timeouts();
        self.reconcile_tails().await
    }

    async fn reconcile_tails(&self) -> Result<(), LinkerError> {
        let side = self.origin().other();
        let failed = || LinkerError::cluster(side, "read the end of the family's topics");
        let (client, mut resting) = (self.client(side), self.resting(side));
        let mut unobserved = Vec::from_iter(resting.iter().map(|one| one.replicator.id.clone()));
        resting.retain(|IdlePartition { replicator, .. }| {
            !replicator.mapping().is_some_and(|mapping| {
                let mapping = mapping.lock();
                mapping.is_filling() || self.halt_if_lost(replicator, &mapping, side)
            })
        });
        // This request comes first, because only a leader responds to it.
        let readable = ends_of(client, resting.iter(), OffsetSpec::Latest).await.map_err(failed())?;
        let unknown =
            resting.iter().filter(|one| one.flight.is_unknown && readable.contains_key(&one.replicator.id));
        let appended = ends_of(client, unknown, OffsetSpec::LogEnd).await.map_err(failed())?;
        let mut checks = Vec::new();
        for one in &resting {
            let id = &one.replicator.id;
            let end = if one.flight.is_unknown {
                appended.get(id).and(appended.get(id).max(readable.get(id)))
            } else {
                readable.get(id).filter(|end| **end > one.from)
            };
            checks.extend(end.map(|end| self.reconcile_tail(one, side, *end)));
        }
        let polled: Vec<_> =
            stream::iter(checks).buffer_unordered(self.concurrency(CONCURRENT_READS_MAX)).collect().await;
        let is_short = |one: &&IdlePartition| {
            !one.flight.is_unknown && readable.get(&one.replicator.id).is_some_and(|end| *end < one.from)
        };
        let short: Vec<_> = resting.iter().filter(is_short).map(|one| one.replicator.id.clone()).collect();
        self.check_for_loss(&short).await?;
        polled.into_iter().collect::<Result<(), _>>().map_err(failed())?;
        unobserved.retain(|id| !readable.contains_key(id));
        if unobserved.is_empty() || are_deleted(client, unobserved).await {
            self.tails.checked_ms.store(self.env.now_ms(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// When [`Mirror::check_tails`] or the shared sessions last had the end offset of every idle partition that
    /// exists; 0 if they never have.
    pub fn tails_checked_ms(&self) -> i64 {
        self.tails.checked_ms.load(Ordering::Relaxed)
    }

    async fn reconcile_tail(&self, resting: &IdlePartition, side: Side, end: i64) -> Result<(), ClientError> {
        // `end` may include the first forwarded records of a rollback, which are not direct writes.
        if self.switching.try_read().is_err() || self.origin() == side {
            return Ok(());
        }
        let IdlePartition { replicator, flight, from, author, probe } = resting;
        let id = &replicator.id;
        let (batches, new_author) = match author {
            Some(author) => {
                let mut tail = self.read_tail(replicator, side, *from..end, *author).await?;
                let is_padded = self.features.keeps_offsets
                    || replicator.mapping().is_some_and(|mapping| mapping.lock().alignment().is_some());
                tail.iter_mut().for_each(|batch| batch.is_padding &= is_padded);
                (tail, None)
            }
            None => {
                let author = self.first_author(side).await?;
                // Padding needs no producer ID, so a previous service may have written some.
                let tail = if self.features.keeps_offsets && *from < end {
                    self.read_tail(replicator, side, *from..end, author.unwrap_or(Author::NEVER_USED)).await?
                } else {
                    vec![TailBatch { offsets: *from..end, sequence: None, is_padding: false }]
                };
                (tail, author)
            }
        };
        let mut has_probe = false;
        if let Some(probe) = probe
            && let Some(first) = batches.iter().find(|batch| batch.sequence.is_some())
            && first.sequence == author.map(|author| author.sequence)
            && first.offsets.end - first.offsets.start == 1
        {
            // If the origin has removed the probe's record too, its copy stands for the first removed record.
            has_probe = Box::pin(self.is_copy(id, side.other(), *probe, first.offsets.start)).await?;
        }
        let Some(mut mapping) = replicator.mapping().map(|mapping| mapping.lock()) else { return Ok(()) };
        if (mapping.flight(), mapping.end()[side], self.origin()) != (*flight, *from, side.other())
            || (mapping.author(side), mapping.probe(side.other())) != (*author, *probe)
        {
            return Ok(());
        }
        if end < *from {
            self.record_loss(replicator, &mut mapping, side, end);
            return Ok(());
        }
        // If the map includes all that this service has sent, another service uses the link's producer ID.
        if batches.iter().any(|batch| batch.sequence.is_some())
            && replicator.sent_to() <= mapping.end()[side.other()]
        {
            self.maps.note_rival();
        }
        let reconciled = if has_probe {
            mapping.reconcile_probe(side, &batches, end)
        } else {
            mapping.reconcile_tail(side, &batches, end)
        };
        if let Err(at) = reconciled {
            let affected =
                batches.iter().filter(|batch| batch.sequence.is_some() && batch.offsets.start >= at);
            let records: i64 = affected.map(|batch| batch.offsets.end - batch.offsets.start).sum();
            let reason = format!(
                "{id}: the link's batch at offset {at} is out of sequence, so the {side} no longer has records that \
                 it acknowledged, or has appended a delayed batch twice (possible duplicates: {records})"
            );
            self.halt_permanently(replicator, HaltKind::CopyDamaged, reason);
            return Ok(());
        }
        if let Some(author) = new_author {
            mapping.set_author(side, author);
        }
        replicator.sync_with_mapping(&mapping);
        self.copy_soon(id, &mapping, side);
        // Without a producer ID the outcome stays unknown, so that the next check requests one again.
        if mapping.author(side).is_some() && (flight.is_unknown || mapping.author(side) != *author) {
            mapping.reset_in_flight(false);
            replicator.rewind_all();
        }
        self.progressed();
        Ok(())
    }

    /// `None` if the source denies a producer ID. That stops the write-back, but a completion must still find the
    /// direct writes.
    async fn first_author(&self, side: Side) -> Result<Option<Author>, ClientError> {
        match self.tails.authors[side].get_or_try_init(|| new_producer(self.client(side))).await {
            Ok(identity) => Ok(Some(Author::new(*identity))),
            Err(error)
                if side == Side::Source
                    && error.code() == Some(ResponseError::ClusterAuthorizationFailed) =>
            {
                self.report_denial();
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Whether the other side's record at offset `copy` equals the record at `offset` of `side`. False if one of them
    /// was removed.
    pub(crate) async fn is_copy(
        &self,
        id: &TopicPartition,
        side: Side,
        offset: i64,
        copy: i64,
    ) -> Result<bool, ClientError> {
        let Some((original, _)) = self.read_record(id, side, offset).await? else { return Ok(false) };
        let Some((mut copy, timestamp_type)) = self.read_record(id, side.other(), copy).await? else {
            return Ok(false);
        };
        copy.offset = original.offset;
        if timestamp_type != TimestampType::CreateTime {
            copy.timestamp_ms = original.timestamp_ms;
        }
        Ok(copy == original)
    }

    async fn read_record(
        &self,
        id: &TopicPartition,
        side: Side,
        offset: i64,
    ) -> Result<Option<(RecordView, TimestampType)>, ClientError> {
        let Some(read) = LogReader::in_service(self, side, id).read(offset..offset + 1, false).await? else {
            return Ok(None);
        };
        let batch = split(read.records).map_while(Result::ok).find(|batch| offset < batch.next_offset());
        Ok(batch.and_then(|batch| {
            let records = batch.records(DECOMPRESSED_BATCH_BYTES_MAX).ok()?;
            let record = records.map_while(Result::ok).find(|record| record.offset == offset)?;
            Some((record, batch.timestamp_type()))
        }))
    }

    /// The batches within `offsets`, and which of them `author` wrote.
    ///
    /// # Errors
    /// The cluster does not respond, or has not replicated some of the batches yet.
    pub(crate) async fn read_tail(
        &self,
        replicator: &Replicator,
        side: Side,
        offsets: Range<i64>,
        author: Author,
    ) -> Result<Vec<TailBatch>, ClientError> {
        let id = &replicator.id;
        if !offsets.is_empty()
            && let Some(member) = replicator.worker()
        {
            let cluster = self.workers.clusters[side].clone();
            let job = TailJob { cluster, id: id.clone(), offsets: offsets.clone(), author };
            if let Some((output, _)) = Box::pin(self.run_job(&member, side, id, job)).await {
                return output.map_err(|error| error.into_client_error("Fetch", id));
            }
        }
        tail_batches(&LogReader::in_service(self, side, id), offsets, author).await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TailJob {
    cluster: ClusterRef,
    id: TopicPartition,
    offsets: Range<i64>,
    author: Author,
}

impl Job for TailJob {
    const KIND: &'static str = "tail";
    type Output = Result<Vec<TailBatch>, PartitionError>;

    async fn run(self, context: Context) -> Result<Self::Output, Failure> {
        let reader = LogReader::in_worker(&context, &self.cluster, &self.id)?;
        match tail_batches(&reader, self.offsets, self.author).await {
            Ok(tail) => Ok(Ok(tail)),
            Err(error) => PartitionError::of(error, &self.cluster, "read").map(Err),
        }
    }
}

pub(crate) async fn tail_batches(
    reader: &LogReader<'_>,
    offsets: Range<i64>,
    author: Author,
) -> Result<Vec<TailBatch>, ClientError> {
    let (mut tail, mut next): (Vec<TailBatch>, i64) = (Vec::new(), offsets.start);
    while let Some(read) = reader.read(next..offsets.end, false).await? {
        for batch in split(read.records).map_while(Result::ok) {
            next = batch.next_offset();
            let is_ours = (batch.producer_id(), batch.producer_epoch()) == (author.id, author.epoch)
                && Safeguard::OwnBatches.is_on();
            // The source assigns the producer IDs of empty transactions. Any marker fills an offset, and has
            // no record to copy.
            let is_padding = batch.is_control();
            match tail.last_mut() {
                Some(last)
                    if !is_ours
                        && last.sequence.is_none()
                        && last.is_padding == is_padding
                        && last.offsets.end == batch.base_offset() =>
                {
                    last.offsets.end = next
                }
                _ => tail.push(TailBatch {
                    offsets: batch.base_offset()..next,
                    sequence: is_ours.then(|| batch.base_sequence()),
                    is_padding,
                }),
            }
        }
    }
    Ok(tail)
}

/// Omits the partitions for which the cluster returns an error.
async fn ends_of(
    client: &Client,
    partitions: impl Iterator<Item = &IdlePartition>,
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let ids: Vec<TopicPartition> = partitions.map(|one| one.replicator.id.clone()).collect();
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let listed = list_offsets(client, &ids, spec).await?;
    Ok(listed.into_iter().filter_map(|(id, found)| Some((id, found.ok()?.offset))).collect())
}

async fn are_deleted(client: &Client, partitions: Vec<TopicPartition>) -> bool {
    let topics = Vec::from_iter(BTreeSet::from_iter(partitions.into_iter().map(|id| id.topic)));
    let Ok(metadata) = client.metadata(&topics).await else { return false };
    topics.iter().all(|name| {
        metadata
            .topics
            .get(name)
            .is_some_and(|topic| topic.error == Some(ResponseError::UnknownTopicOrPartition))
    })
}
