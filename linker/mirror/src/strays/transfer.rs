//! Fetches direct writes and produces their copies, in the partition's worker if it has one.
//!
//! A worker sends one batch for each job, and never retries. If the job fails, the service searches the log for
//! the batch, and otherwise sends the same records with the same sequence number. The broker then appends only
//! the batch that arrives first.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use towpath_env::simulation::spawn_blocking;
use towpath_linker_base::error::LinkerError;
use towpath_wire::client::{ClientError, To, TopicPartition};

use super::connections::Connections;
use super::jobs::{LogReader, PartitionError};
use super::selection::{ReadPurpose, SelectedWrites, Selection};
use super::{DirectWriteLog, FetchedWrites};
use crate::maps::Author;
use crate::outgoing_batches::{OutgoingBatch, SizeLimit};
use crate::workers::assignment::FamilyWorker;
use crate::workers::call::Handle;
use crate::workers::job::{ClusterRef, Context, Failure, Job};

/// Bounds the size of a job. A backlog can alternate with mirrored records far more often than one fetch does.
const JOB_RANGES_MAX: usize = 512;

/// The batches of a [`SelectedWrites`].
pub(super) enum Copies {
    InService(Vec<OutgoingBatch>),
    InWorker(Arc<FamilyWorker>, Handle),
}

/// The result of sending one batch.
#[derive(Serialize, Deserialize)]
pub(crate) enum CopyOutcome {
    At(i64),
    /// The broker has rejected the batch, which this lower limit splits.
    TooLarge(SizeLimit),
}

impl CopyOutcome {
    fn of(
        result: Result<i64, ClientError>,
        outgoing: &OutgoingBatch,
        mut limit: SizeLimit,
    ) -> Result<CopyOutcome, ClientError> {
        let code = result.as_ref().err().and_then(ClientError::code);
        if code.is_some_and(|code| limit.lower(code, outgoing)) {
            return Ok(CopyOutcome::TooLarge(limit));
        }
        result.map(CopyOutcome::At)
    }
}

impl DirectWriteLog<'_> {
    /// Fetches the first direct writes in `offsets`.
    pub(super) async fn fetch(
        &self,
        offsets: Range<i64>,
        purpose: ReadPurpose,
        worker: Option<Arc<FamilyWorker>>,
    ) -> Result<(SelectedWrites, Copies), LinkerError> {
        if let Some(member) = worker {
            let job = ReadJob {
                cluster: self.mirror.workers.clusters[self.side].clone(),
                id: self.id.clone(),
                selection: self.selection(offsets.start..self.job_end(&offsets), purpose),
            };
            if let Some((output, handle)) = self.mirror.run_job(&member, self.side, &self.id, job).await {
                let selected = output.map_err(|error| error.into_client_error("Fetch", &self.id));
                return Ok((selected.map_err(self.failed(self.side))?, Copies::InWorker(member, handle)));
            }
        }
        let reader = LogReader::in_service(self.mirror, self.side, &self.id);
        let read = reader.read(offsets.clone(), true).await.map_err(self.failed(self.side))?;
        let end = read.as_ref().map_or(offsets.end, |read| read.next_offset().min(offsets.end));
        let applied = self.selection(offsets.start..end, purpose).apply(read);
        let (selected, copies) =
            applied.map_err(|error| super::corrupt(&self.id, self.side, offsets.start, &error))?;
        Ok((selected, Copies::InService(copies)))
    }

    /// The end of the first [`JOB_RANGES_MAX`] unmapped ranges, found without listing those of a whole backlog.
    fn job_end(&self, offsets: &Range<i64>) -> i64 {
        let mapping = self.mapping.lock();
        // A repeated batch must have all of its records again.
        if mapping.copying(self.side).is_some_and(|copying| copying.to == offsets.end) {
            return offsets.end;
        }
        let mut length = JOB_RANGES_MAX as i64;
        while length < offsets.end - offsets.start {
            length = length.saturating_mul(2).min(offsets.end - offsets.start);
            if let Some(next) =
                mapping.unmapped(self.side, offsets.start..offsets.start + length).get(JOB_RANGES_MAX)
            {
                return next.start;
            }
        }
        offsets.end
    }

    fn selection(&self, offsets: Range<i64>, purpose: ReadPurpose) -> Selection {
        // The source has acknowledged the forwarded batches of a tail, so their producers have not retried them.
        let skips_forwarded =
            self.mirror.features.forwards_producers && !self.mirror.has_failed_over(&self.id);
        let mapping = self.mapping.lock();
        Selection {
            unmapped: mapping.unmapped(self.side, offsets.clone()),
            offsets,
            own_producers: mapping.own_producers(self.side).collect(),
            mirror: mapping.author(self.side),
            ignores_earlier_epochs: self.mirror.is_repartition_topic(&self.id.topic),
            forwarder: skips_forwarded.then(|| self.mirror.target.cluster_id()),
            keeps_offsets: mapping.keeps_offsets(),
            purpose,
        }
    }

    /// Sends one batch of `read` to the other side. `None` if the worker has failed, so that the outcome is unknown.
    pub(super) async fn produce(
        &self,
        read: &FetchedWrites,
        index: usize,
        copier: Author,
        limit: SizeLimit,
    ) -> Result<Option<CopyOutcome>, ClientError> {
        let to = self.side.other();
        match &read.copies {
            Copies::InService(outgoing_batches) => {
                let outgoing = &outgoing_batches[index];
                let connections = &self.mirror.direct_writes.connections[to];
                let result =
                    connections.produce(self.mirror.client(to), &self.id, outgoing.written_by(copier)).await;
                CopyOutcome::of(result, outgoing, limit).map(Some)
            }
            Copies::InWorker(member, handle) => {
                let timestamp_ms = read.batches[index].timestamp_ms;
                let cluster = self.mirror.workers.clusters[to].clone();
                let job = WriteJob {
                    cluster,
                    id: self.id.clone(),
                    read_job: handle.id,
                    index,
                    timestamp_ms,
                    copier,
                    limit,
                };
                let Some((output, _)) = self.mirror.run_job(member, to, &self.id, job).await else {
                    return Ok(None);
                };
                output.map(Some).map_err(|error| error.into_client_error("Produce", &self.id))
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadJob {
    cluster: ClusterRef,
    id: TopicPartition,
    selection: Selection,
}

impl Job for ReadJob {
    const KIND: &'static str = "read-direct-writes";
    const RETAINS: bool = true;
    type Output = Result<SelectedWrites, PartitionError>;

    async fn run(self, context: Context) -> Result<Self::Output, Failure> {
        let ReadJob { cluster, id, selection } = self;
        let reader = LogReader::in_worker(&context, &cluster, &id)?;
        let read = match reader.read(selection.offsets.clone(), true).await {
            Ok(read) => read,
            Err(error) => return PartitionError::of(error, &cluster, "read").map(Err),
        };
        // Recompression must not delay the worker's heartbeats.
        let applied = spawn_blocking(move || selection.apply(read)).await.map_err(Failure::bug)?;
        let (selected, copies) = applied.map_err(|error| {
            Failure::new(format!("{id}: {error}"), "check that partition's log (kafka-dump-log)")
        })?;
        context.retain(copies);
        Ok(Ok(selected))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct WriteJob {
    cluster: ClusterRef,
    id: TopicPartition,
    read_job: u64,
    index: usize,
    timestamp_ms: i64,
    copier: Author,
    limit: SizeLimit,
}

/// A worker's idle connections, by the name of their cluster.
#[derive(Default)]
struct LeasedConnections(Mutex<BTreeMap<String, Arc<Connections>>>);

impl Job for WriteJob {
    const KIND: &'static str = "write-copy";
    type Output = Result<CopyOutcome, PartitionError>;

    fn produced_timestamp_ms(&self) -> Option<i64> {
        Some(self.timestamp_ms)
    }

    async fn run(self, context: Context) -> Result<Self::Output, Failure> {
        let WriteJob { cluster, id, read_job, index, copier, limit, .. } = self;
        let copies = context.retained::<Vec<OutgoingBatch>>(read_job)?;
        let outgoing = copies.get(index).ok_or_else(|| Failure::bug("a batch was not read"))?;
        let client = context.cluster(&cluster)?.client;
        let leased = context.shared::<LeasedConnections>();
        let connections = leased.0.lock().entry(cluster.name.clone()).or_default().clone();
        let (leader, idle) = match connections.take_idle(&client, &id).await {
            Ok(found) => found,
            Err(error) => return PartitionError::of(error, &cluster, "write").map(Err),
        };
        let connection = match idle {
            Some(connection) => connection,
            None => context.connect(&cluster, To::Leader(id.topic.clone(), id.partition)).await?,
        };
        let result =
            connections.produce_on(leader, connection, &client, &id, outgoing.written_by(copier)).await;
        context.count_written(outgoing.batch.size_bytes() as u64);
        match CopyOutcome::of(result, outgoing, limit) {
            Ok(produced) => Ok(Ok(produced)),
            Err(error) => PartitionError::of(error, &cluster, "write").map(Err),
        }
    }
}
