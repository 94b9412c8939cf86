//! Turns one partition of a fetch response into a chunk for the writer, or handles its error.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use towpath_linker_base::error::Side;
use towpath_wire::client::Capability;

use super::Requested;
use crate::Mirror;
use crate::partition::chunk::{Batches, Chunk};
use crate::partition::replicator::{FetchOutcome, FetchedPartition, FetchedRange};
use crate::partition::route::BrokerRoute;
use crate::read::batches::CompleteBatches;
use crate::read::truncation;
use crate::read::worker_fetch::FetchedOutline;
use crate::workers::outline::RetainedRecords;

pub(super) struct PartitionResponse {
    /// The partition's index in the request.
    pub index: usize,
    pub data: PartitionData,
    /// Replaces the records of `data`.
    pub in_worker: Option<(RetainedRecords, FetchedOutline)>,
}

impl PartitionResponse {
    pub fn size_bytes(&self) -> usize {
        match &self.in_worker {
            Some((_, fetched)) => fetched.bytes,
            None => self.data.records.as_ref().map_or(0, Bytes::len),
        }
    }
}

pub(super) async fn take(
    mirror: &Arc<Mirror>,
    route: &BrokerRoute,
    requested: &Requested,
    response: PartitionResponse,
) -> Option<Chunk> {
    let PartitionResponse { data, in_worker, .. } = response;
    let (replicator, at) = (&requested.mirrored.replicator, requested.at);
    if let Some(error) = ResponseError::try_from_code(data.error_code) {
        on_error(mirror, requested, error).await;
        return None;
    }
    if data.diverging_epoch.epoch >= 0 {
        truncation::diverged(
            mirror,
            replicator,
            at,
            data.diverging_epoch.epoch,
            data.diverging_epoch.end_offset,
        )
        .await;
        return None;
    }
    let readable_end = readable_end(mirror, &data);
    let complete = match in_worker {
        Some((records, fetched)) => fetched
            .outline
            .map(|outline| (outline.end, outline.timestamp_ms, Batches::InWorker(records, outline))),
        None => CompleteBatches::of(data.records.unwrap_or_default(), at.offset).map(|complete| {
            let aborted = data.aborted_transactions.unwrap_or_default();
            (complete.end, complete.timestamp_ms, Batches::InService(complete.records, aborted))
        }),
    };
    let (end, timestamp_ms, mut batches) = match complete {
        Ok(complete) => complete,
        Err(problem) => {
            let origin = mirror.origin();
            let reason = format!("{} at offset {}: the {origin} sent {problem}", replicator.id, at.offset);
            let first = format!("check that partition's log on the {origin} (kafka-dump-log)");
            mirror.halt_until_resumed(replicator, reason, &first);
            return None;
        }
    };
    let has_new_epoch = end.is_some_and(|(_, epoch)| (0..epoch).contains(&at.last_epoch));
    if has_new_epoch
        && !mirror.client(mirror.origin()).offers(Capability::LeaderEpochs)
        && !Box::pin(truncation::has_last_epoch(mirror, replicator, at)).await
    {
        return None;
    }
    let fetched_partition = FetchedPartition {
        log_start: data.log_start_offset,
        high_watermark: data.high_watermark,
        readable_end,
        end,
    };
    let range: FetchedRange = match replicator.fetched(at, fetched_partition, mirror.env.now_ms()) {
        FetchOutcome::Range(range) => {
            let now_ms = mirror.env.now_ms();
            match &mut batches {
                Batches::InService(records, _) => {
                    mirror.arrivals.record(mirror.origin(), &replicator.id, at.offset, records, now_ms);
                    if mirror.origin() == Side::Source || replicator.displaced().is_none() {
                        replicator.batch_times.mirrored(at.offset, records);
                    }
                }
                Batches::InWorker(_, outline) => {
                    let events = std::mem::take(&mut outline.arrivals);
                    mirror.arrivals.record_events(mirror.origin(), &replicator.id, events, now_ms);
                }
            }
            range
        }
        FetchOutcome::Nothing => {
            if at.alone && end.is_none() {
                replicator.back_off(&mirror.env);
            }
            return None;
        }
        FetchOutcome::Gap { end } => {
            replicator.back_off(&mirror.env);
            if !mirror.is_gap(replicator, at).await {
                return None;
            }
            tracing::info!(partition = %replicator.id, from = at.offset, to = end, "the log ends with an offset gap");
            replicator.pass_gap(at, end)?
        }
    };
    let permit = mirror.reserve(route, batches.size_bytes()).await;
    Some(Chunk {
        replicator: replicator.clone(),
        range,
        batches,
        worker: route.worker.clone(),
        timestamp_ms,
        leader_epoch: requested.mirrored.leader_epoch.max(end.map_or(-1, |(_, epoch)| epoch)),
        log_start: data.log_start_offset,
        high_watermark: data.high_watermark,
        permit,
        _counted: replicator.chunks.clone(),
    })
}

/// A producer cannot retract a record, so the link reads only up to the last stable offset when it writes as
/// a producer.
pub(super) fn readable_end(mirror: &Mirror, data: &PartitionData) -> i64 {
    if mirror.produces() { data.last_stable_offset } else { data.high_watermark }
}

async fn on_error(mirror: &Arc<Mirror>, requested: &Requested, error: ResponseError) {
    let replicator = &requested.mirrored.replicator;
    match error {
        ResponseError::OffsetOutOfRange => mirror.resolve_out_of_range(replicator, requested.at).await,
        // Leadership moved, or the topic was deleted or re-created: the next metadata comparison shows which.
        _ => {
            tracing::info!(partition = %replicator.id, ?error, "cannot fetch the partition; refreshing its metadata");
            replicator.back_off(&mirror.env);
            mirror.request_metadata_refresh();
            if error == ResponseError::TopicAuthorizationFailed && mirror.origin() == Side::Source {
                mirror.report_denial();
            }
        }
    }
}
