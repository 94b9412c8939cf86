//! Grants queued records to the worker that retains them. For the offset map, a grant is one large batch that
//! may be appended in part.
//!
//! A partition has at most one grant in flight, so that no records follow a rejection.

use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::error::Side;
use towpath_linker_base::safeguard::Safeguard;

use super::connections::Slot;
use super::{BrokerProducer, InFlightBatch, PartitionQueue, QueuedRecords, Response};
use crate::Mirror;
use crate::maps::OffsetMapping;
use crate::outgoing_batches::Merging;
use crate::partition::replicator::{FetchedRange, Replicator};
use crate::workers::assignment::FamilyWorker;
use crate::workers::outline::{Outline, RetainedRecords, runs_to_mirror};
use crate::write::worker_produce::{Grant, ProduceJob, ProduceOutput};

/// The partitions of a job share this size, but each gets at least one run.
const JOB_BYTES: usize = 4 << 20;

/// The runs of a worker's fetch that must be produced. `None` if the partition was rewound.
pub(super) fn runs_to_queue(
    mirror: &Mirror,
    replicator: &Replicator,
    mapping: &mut OffsetMapping,
    range: &FetchedRange,
    records: &RetainedRecords,
    outline: &Outline,
) -> Option<Vec<QueuedRecords>> {
    let origin = mirror.origin();
    if records.is_outdated(mapping, origin) && Safeguard::LinkProducersRechecked.is_on() {
        replicator.rewind(range.generation);
        return None;
    }
    for run in &outline.runs {
        let last = run.offsets.end - 1;
        if run.link_producer.is_some_and(|id| mapping.is_opposite_write(origin, id, last)) {
            mirror.note_opposite_write(&replicator.id, origin, last);
        }
    }
    let runs = runs_to_mirror(&outline.runs, range.from..range.to, origin, mapping);
    Some(runs.into_iter().map(|run| QueuedRecords::InWorker(records.clone(), run)).collect())
}

impl PartitionQueue {
    /// The records that are granted next, if any may be sent now.
    pub(super) fn next_grant(
        &mut self,
        mirror: &Mirror,
        origin: Side,
        busy_partitions: usize,
    ) -> Option<(InFlightBatch, Grant)> {
        let shared = self.mapping.clone();
        let mut mapping = shared.lock();
        if mapping.flight().records > 0 || !self.may_send(mirror, origin, &mut mapping) {
            return None;
        }
        let mut runs = Vec::new();
        let mut bytes = 0;
        let mut author = None;
        let ready = self.ready(0, mirror, origin.other(), &mapping).take_while(|next| {
            let has_room = bytes <= JOB_BYTES / busy_partitions;
            bytes += next.records.size_bytes();
            has_room
        });
        let count = ready.count();
        for next in self.waiting.range(..count) {
            let QueuedRecords::InWorker(records, run) = &next.records else { break };
            // A fetch through the previous worker may have taken the offsets before this run.
            let Some(first) = mapping.send(origin, &run.offsets, run.offsets.end - run.offsets.start) else {
                break;
            };
            author.get_or_insert(first);
            self.replicator.sending(run.offsets.end);
            runs.push((records.id(), run.offsets.clone()));
        }
        if count > 0 && runs.is_empty() {
            mirror.mark_outcome_unknown(&self.replicator, &mut mapping);
        }
        let author = author?;
        let id = self.replicator.id.clone();
        let queue_entries = self.waiting.drain(..runs.len()).collect();
        let sent =
            InFlightBatch { id: id.clone(), outgoing: None, round: mapping.flight().round, queue_entries };
        Some((
            sent,
            Grant {
                id,
                author,
                runs,
                size_limit: self.size_limit,
                merged_batches_max: self.merged_batches_max,
            },
        ))
    }
}

impl BrokerProducer<'_> {
    pub(super) fn send_grants(
        &mut self,
        member: Arc<FamilyWorker>,
        slot: Slot,
        grants: Vec<Grant>,
        merging: Merging,
    ) {
        let (mirror, side, broker) = (self.mirror.clone(), self.side, self.broker);
        let pipeline = &mut self.connections.open[slot.index];
        let job = ProduceJob { cluster: mirror.workers.clusters[side].clone(), broker, merging, grants };
        let call = pipeline.channel.get_or_insert_with(|| member.worker.channel()).begin(&job);
        let sent_at = mirror.env.elapsed();
        pipeline.responses.push_back(Box::pin(async move {
            match call.wait(mirror.move_waits()).await {
                Ok((output, _)) => Ok(Response::Grants { output, sent_at }),
                Err(failure) => Err(mirror.job_failed(&member, side, broker, failure)),
            }
        }));
    }

    pub(super) fn handle_grant_results(&mut self, index: usize, output: ProduceOutput, sent_at: Duration) {
        let mirror = self.mirror;
        let appended = output.outcomes.iter().flat_map(|outcome| &outcome.appended);
        self.measure_congestion(appended.map(|appended| appended.bytes as usize).sum(), sent_at);
        if !output.throttled.is_zero() {
            mirror.metrics.target_throttled_seconds.inc_by(output.throttled.as_secs_f64());
            self.congestion.throttled(mirror.env.elapsed());
        }
        let mut outcomes = output.outcomes.into_iter();
        for sent in self.connections.open[index].sent.pop_front().unwrap_or_default() {
            let outcome = outcomes.next().unwrap_or_default();
            let Some(queue) = self.partition_queues.get_mut(&sent.id) else { continue };
            queue.route.responded();
            let mut unsettled: i64 =
                sent.queue_entries.iter().map(|it| it.records.offsets()).map(|it| it.end - it.start).sum();
            for appended in outcome.appended {
                unsettled -= appended.offsets.end - appended.offsets.start;
                queue.handle_response(mirror, self.side, sent.round, Ok(appended));
            }
            if let Some(rejection) = outcome.rejection {
                queue.handle_response(mirror, self.side, sent.round, Err(rejection));
            }
            // The worker has stopped at the last sequence number of the epoch.
            let mut mapping = queue.mapping.lock();
            if unsettled != 0 && mapping.flight().round == sent.round {
                mirror.mark_outcome_unknown(&queue.replicator, &mut mapping);
            }
        }
        mirror.progressed();
    }
}
