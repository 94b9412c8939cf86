//! Writes as an idempotent producer to one broker of a cluster that assigns its own offsets: a Kafka target,
//! or the source after the producer cutover. Each acknowledgement extends the partition's offset map
//! ([`crate::maps`]).
//!
//! Several requests are in flight at a time, and under load on several connections. All batches of a partition
//! use one producer ID and consecutive sequence numbers, so when the cluster rejects one batch, it also rejects
//! the following ones.
//!
//! A cluster deduplicates a retried batch, but it expires producer state by record timestamp, and then
//! accepts any sequence number. So no batch is retried before [`super::tail`] has checked which batches
//! arrived, and a partition has several batches in flight only right after an acknowledgement.

mod congestion;
mod connections;
mod fence;
mod grants;
mod merges;
pub(crate) mod quota;
pub(crate) mod results;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryFutureExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ProduceResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;
use towpath_env::retry::{Delays, RetryPolicy};
use towpath_linker_base::error::Side;
use towpath_linker_base::safeguard::Safeguard;
use towpath_wire::batch::BatchError;
use towpath_wire::client::{Capability, ClientError, Records, To, TopicPartition};

use self::congestion::Congestion;
use self::connections::{Connections, Route, Slot};
use self::merges::{Merge, Merges};
use self::results::{Appended, PartitionResponses, Rejection};
use super::empty_transactions::{self, EmptyTransactions};
use super::padding;
use super::padding::Method;
use super::rival::OUTAGE_DELAY;
use super::worker_produce::ProduceOutput;
use crate::Mirror;
use crate::maps::{OffsetMapping, SharedOffsetMapping};
use crate::outgoing_batches::{Merging, OutgoingBatch, SizeLimit, committed, to_mirror};
use crate::partition::chunk::{Batches, Chunk};
use crate::partition::replicator::{Acknowledgement, FetchedRange, Replicator};
use crate::partition::route::BrokerRoute;
use crate::workers::assignment::FamilyWorker;
use crate::workers::lease::needs_lease;
use crate::workers::outline::{RecordRun, RetainedRecords};

/// The size limit of one request, which its last batch may exceed.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// `acks=all`, because the offset map must not contain an offset that a leader election can truncate.
pub(crate) const ACKS: i16 = -1;
/// The timeout of a Produce request.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The leader is assumed to keep the producer's state for this long after an acknowledgement.
pub(crate) const PRODUCER_STATE_KEPT_FOR: Duration = Duration::from_secs(1);
/// How long the responses of the other connections are awaited after one connection has failed.
const REMAINING_RESPONSES_TIMEOUT: Duration = Duration::from_secs(2);
/// Within this time, [`super::tail`] finds a batch that the broker has read.
const LATE_BATCH_DETECTION_TIME: Duration = Duration::from_secs(2);

/// Writes what arrives on `chunks` until `stop`.
pub(crate) async fn run(
    mirror: Arc<Mirror>,
    route: BrokerRoute,
    chunks: mpsc::Receiver<Chunk>,
    stop: CancellationToken,
) {
    let BrokerRoute { broker, worker } = route;
    let mut delays = RetryPolicy::FOREVER.delays(&mirror.env);
    let side = mirror.origin().other();
    let mut writer = BrokerProducer {
        mirror: &mirror,
        side,
        broker,
        worker,
        chunks,
        partition_queues: HashMap::new(),
        send_order: VecDeque::new(),
        connections: Connections::default(),
        transactions: PaddingRounds::default(),
        congestion: Congestion::default(),
        merges: Merges::new(mirror.merge_threads.clone()),
    };
    loop {
        let result = stop.run_until_cancelled(writer.write_until_error(&mut delays)).await;
        let has_old_batches = writer.old_batches_in_flight().next().is_some();
        if has_old_batches && writer.worker.is_none() {
            // The next response may be throttled, which decides when these batches can be sent again.
            writer.await_remaining_responses().await;
        } else {
            stop.run_until_cancelled(writer.await_remaining_responses()).await;
        }
        if matches!(result, Some(Ok(()))) {
            writer.connections.return_idle(mirror.client(side));
        }
        // The broker may have lost its leadership. The same batches are then sent to the new leaders.
        writer.abandon_in_flight();
        let Some(Err(error)) = result else { return };
        tracing::info!(%side, broker, %error, "cannot produce to the broker; retrying");
        mirror.errors(side).inc();
        mirror.request_metadata_refresh();
        stop.run_until_cancelled(delays.wait()).await;
    }
}

struct BrokerProducer<'a> {
    mirror: &'a Arc<Mirror>,
    /// The side that is written.
    side: Side,
    broker: i32,
    worker: Option<Arc<FamilyWorker>>,
    chunks: mpsc::Receiver<Chunk>,
    partition_queues: HashMap<TopicPartition, PartitionQueue>,
    /// The partitions with queued batches, longest waiting first.
    send_order: VecDeque<TopicPartition>,
    connections: Connections,
    transactions: PaddingRounds,
    congestion: Congestion,
    merges: Merges,
}

/// Padding with empty transactions, one round at a time.
#[derive(Default)]
struct PaddingRounds {
    idle: Option<EmptyTransactions>,
    running: FuturesUnordered<BoxFuture<'static, (EmptyTransactions, RoundResult)>>,
    sent: Vec<InFlightPadding>,
    began: Duration,
}

/// The partitions that a round has left out, because their logs had grown.
type RoundResult = Result<BTreeSet<TopicPartition>, ClientError>;

enum Response {
    Records { response: ProduceResponse, bytes: usize, sent_at: Duration },
    Grants { output: ProduceOutput, sent_at: Duration },
    Padding(WriteTxnMarkersResponse),
}

/// The markers of one partition that are in flight.
struct InFlightPadding {
    id: TopicPartition,
    markers: i64,
    round: u64,
}

/// The queue and the send state of one partition.
struct PartitionQueue {
    replicator: Arc<Replicator>,
    mapping: SharedOffsetMapping,
    waiting: VecDeque<QueueEntry>,
    /// Whether it is in `send_order`.
    is_scheduled: bool,
    /// The round and the time of the last acknowledgement, on the monotonic clock.
    acknowledged: Option<(u64, Duration)>,
    /// The maximum number of batches to merge. It decreases each time the cluster rejects a merged batch.
    merged_batches_max: usize,
    size_limit: SizeLimit,
    /// Until then, waiting records precede empty transactions. So padding takes at most half of a busy
    /// partition's time.
    records_until: Duration,
    /// The offset of the batch that was last rejected as out of order.
    out_of_order_at: Option<i64>,
    /// The offset of the batch that was last rejected as too large, and the time of its first rejection.
    too_large: Option<(i64, Duration)>,
    /// The origin's high watermark at the last chunk.
    high_watermark: i64,
    /// An estimate of the origin's bytes after the last chunk.
    unfetched_bytes: u64,
    route: Route,
}

enum QueuedRecords {
    InService(OutgoingBatch),
    InWorker(RetainedRecords, RecordRun),
}

impl QueuedRecords {
    fn offsets(&self) -> &Range<i64> {
        match self {
            QueuedRecords::InService(outgoing) => &outgoing.offsets,
            QueuedRecords::InWorker(_, run) => &run.offsets,
        }
    }

    fn count(&self) -> i64 {
        match self {
            QueuedRecords::InService(outgoing) => outgoing.records(),
            QueuedRecords::InWorker(_, run) => run.offsets.end - run.offsets.start,
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            QueuedRecords::InService(outgoing) => outgoing.batch.size_bytes(),
            QueuedRecords::InWorker(_, run) => run.bytes,
        }
    }

    fn timestamp_ms(&self) -> i64 {
        match self {
            QueuedRecords::InService(outgoing) => outgoing.batch.max_timestamp_ms(),
            QueuedRecords::InWorker(_, run) => run.timestamp_ms,
        }
    }

    fn outgoing(&self) -> Option<&OutgoingBatch> {
        match self {
            QueuedRecords::InService(outgoing) => Some(outgoing),
            QueuedRecords::InWorker(..) => None,
        }
    }
}

struct QueueEntry {
    records: QueuedRecords,
    generation: u64,
    /// The revision of the map that must be saved first.
    write_ahead: u64,
    queued_at: Duration,
    merge: Option<Merge>,
    /// The chunk's bytes count as in flight until all of its batches have a response.
    _permit: Arc<OwnedSemaphorePermit>,
}

/// A batch or a grant in flight.
struct InFlightBatch {
    id: TopicPartition,
    /// `None` for a grant.
    outgoing: Option<OutgoingBatch>,
    round: u64,
    queue_entries: Vec<QueueEntry>,
}

impl BrokerProducer<'_> {
    /// Ends with `Ok` when nothing can be queued any more.
    async fn write_until_error(&mut self, delays: &mut Delays) -> Result<(), ClientError> {
        let mut saves = self.mirror.maps.saves();
        loop {
            while let Ok(chunk) = self.chunks.try_recv() {
                self.queue(chunk);
            }
            if self.send_requests().await? {
                continue;
            }
            let needs_timer = !self.send_order.is_empty() || self.connections.has_additional();
            tokio::select! {
                biased;
                Some((producers, written)) = self.transactions.running.next() => {
                    self.transactions.idle = Some(producers);
                    self.finish_empty_transactions(written);
                }
                Some(_) = self.merges.jobs.join_next() => {}
                (index, response) = self.connections.next_response() => {
                    let throttle = self.handle_response(index, response?);
                    delays.reset();
                    if !throttle.is_zero() {
                        self.mirror.metrics.target_throttled_seconds.inc_by(throttle.as_secs_f64());
                        self.congestion.throttled(self.mirror.env.elapsed() + throttle);
                        self.mirror.env.sleep(throttle).await;
                    }
                }
                chunk = self.chunks.recv() => match chunk {
                    Some(chunk) => self.queue(chunk),
                    None => return Ok(()),
                },
                _ = saves.changed() => {}
                // A partition may be waiting for a response from its previous leader, or for `OUTAGE_DELAY`.
                // Additional connections are closed when they are idle.
                () = self.mirror.env.sleep(PRODUCER_STATE_KEPT_FOR), if needs_timer => {}
            }
        }
    }

    /// Sends the next request on each connection that has room for one. Returns whether it has sent records.
    async fn send_requests(&mut self) -> Result<bool, ClientError> {
        let mirror = self.mirror;
        let wanted = if self.congestion.spreads(mirror.env.elapsed()) {
            connections::spread(self.partition_queues.len())
        } else {
            1
        };
        self.connections.resize(wanted, mirror, self.side, self.broker);
        if self.send_order.is_empty() || mirror.maps.may_have_rival() {
            return Ok(false);
        }
        if self.connections.open.is_empty() {
            self.connections.open_first(mirror.client(self.side), self.broker).await?;
        }
        let count = wanted.min(self.connections.open.len());
        // A worker sends many requests for one job.
        let in_flight_max = if self.worker.is_some() {
            1
        } else {
            quota::requests_in_flight_max(&self.connections.open[0].connection)
        };
        let mut has_sent = false;
        for index in 0..count {
            if self.connections.open[index].responses.len() < in_flight_max && !mirror.maps.may_have_rival() {
                let slot = Slot { index, count };
                self.pad(slot).await?;
                self.begin_empty_transactions();
                has_sent |= self.send(slot).await?;
            }
        }
        Ok(has_sent)
    }

    /// The records of a chunk that must be produced. `None` if the partition was halted or rewound.
    fn select_records(
        &self,
        replicator: &Replicator,
        mapping: &mut OffsetMapping,
        range: &FetchedRange,
        batches: Batches,
    ) -> Option<Vec<QueuedRecords>> {
        let origin = self.side.other();
        let halt_as_corrupt = |offset: i64, error: BatchError| {
            let what = format!("the batch at offset {offset} of the {origin} is corrupt: {error}");
            let fix = format!("check that partition's log on the {origin} (kafka-dump-log)");
            halt(self.mirror, replicator, what, &fix);
            None
        };
        let range = &match fence::check(replicator, mapping, origin, range, &batches) {
            Ok(ControlFlow::Continue(to)) => FetchedRange { to, ..*range },
            Ok(ControlFlow::Break(queued)) => return Some(queued),
            Err(error) => return halt_as_corrupt(range.from, error),
        };
        let batches: Vec<_> = match batches {
            Batches::InService(records, aborted) => committed(records, aborted).collect(),
            Batches::InWorker(records, outline) => {
                return grants::runs_to_queue(self.mirror, replicator, mapping, range, &records, &outline);
            }
        };
        for batch in &batches {
            if mapping.is_opposite_write(origin, batch.producer_id(), batch.base_offset()) {
                self.mirror.note_opposite_write(&replicator.id, origin, batch.base_offset());
            }
        }
        let limit =
            self.partition_queues.get(&replicator.id).map(|queue| queue.size_limit).unwrap_or_default();
        match to_mirror(batches.into_iter(), range.from..range.to, origin, limit, mapping) {
            Ok(outgoing_batches) => {
                Some(outgoing_batches.into_iter().map(QueuedRecords::InService).collect())
            }
            Err((offset, error)) => halt_as_corrupt(offset, error),
        }
    }

    fn queue(&mut self, chunk: Chunk) {
        let Chunk { replicator, range, batches, permit, high_watermark, .. } = chunk;
        let bytes_per_offset = (batches.size_bytes() as u64).div_ceil(range.to.abs_diff(range.from).max(1));
        let Some(shared) = replicator.mapping() else { return };
        let mut mapping = shared.lock();
        if mapping.flight().is_unknown || !replicator.is_current(range.generation) {
            return;
        }
        let end = mapping.end();
        let Some(outgoing_batches) = self.select_records(&replicator, &mut mapping, &range, batches) else {
            return;
        };
        if mapping.end() != end {
            replicator.sync_with_mapping(&mapping);
            self.mirror.progressed();
        }
        let number = self.partition_queues.len();
        let queue = self.partition_queues.entry(replicator.id.clone()).or_insert_with(|| PartitionQueue {
            replicator: replicator.clone(),
            mapping: shared.clone(),
            waiting: VecDeque::new(),
            is_scheduled: false,
            acknowledged: None,
            merged_batches_max: usize::MAX,
            records_until: Duration::ZERO,
            out_of_order_at: None,
            too_large: None,
            size_limit: SizeLimit::default(),
            high_watermark,
            unfetched_bytes: 0,
            route: Route::new(number),
        });
        let new_offsets = (high_watermark - queue.high_watermark).max(0) as u64;
        queue.high_watermark = high_watermark;
        queue.unfetched_bytes = ((high_watermark - range.to).max(0) as u64).saturating_mul(bytes_per_offset);
        self.congestion.produced(new_offsets.saturating_mul(bytes_per_offset));
        if !queue.is_scheduled && (!outgoing_batches.is_empty() || self.mirror.pads()) {
            queue.is_scheduled = true;
            self.send_order.push_back(replicator.id.clone());
        }
        let (generation, write_ahead, permit) = (range.generation, mapping.write_ahead(), Arc::new(permit));
        let queued_at = self.mirror.env.elapsed();
        queue.waiting.extend(outgoing_batches.into_iter().map(|records| QueueEntry {
            records,
            generation,
            write_ahead,
            queued_at,
            merge: None,
            _permit: permit.clone(),
        }));
        if !mapping.is_saved(write_ahead) {
            self.mirror.maps.request_save();
        }
    }

    /// Sends the next batch of each partition. Returns false if no batch may be sent yet.
    async fn send(&mut self, slot: Slot) -> Result<bool, ClientError> {
        let connection = self.connections.open[slot.index].connection.clone();
        let (mut sent, mut records, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut grants = Vec::new();
        let sent_at = self.mirror.env.elapsed();
        let merging = if self.connections.is_distant() {
            Merging::DISTANT
        } else {
            // A move's pause matters more than the CPU time.
            let recompresses = self.congestion.merges(sent_at) || !self.mirror.awaited.is_empty();
            Merging { recompresses, ..Merging::NEAR }
        };
        let busy_partitions = self.send_order.len();
        for _ in 0..busy_partitions {
            if bytes >= REQUEST_BYTES_MAX {
                break;
            }
            let Some(id) = self.send_order.pop_front() else { break };
            let Some(queue) = self.partition_queues.get_mut(&id) else { continue };
            if !queue.route.allows(slot) {
                self.send_order.push_back(id);
                continue;
            }
            queue.discard_stale();
            let next = if self.worker.is_some() {
                let (next, grant) = queue.next_grant(self.mirror, self.side.other(), busy_partitions).unzip();
                grants.extend(grant);
                next
            } else {
                queue.merge_ahead(self.mirror, self.side, merging, busy_partitions, &mut self.merges);
                let (next, written) = queue.next(self.mirror, self.side.other()).unzip();
                records.extend(written);
                next
            };
            if let Some(next) = next {
                queue.route.sent(slot);
                if let Some(oldest) = next.queue_entries.first() {
                    self.congestion.sent(sent_at.saturating_sub(oldest.queued_at));
                }
                bytes += match &next.outgoing {
                    Some(outgoing) => outgoing.batch.size_bytes(),
                    None => next.queue_entries.iter().map(|run| run.records.size_bytes()).sum(),
                };
                sent.push(next);
            }
            queue.is_scheduled =
                !queue.waiting.is_empty() || (self.mirror.pads() && queue.may_need_padding(self.side));
            if queue.is_scheduled {
                self.send_order.push_back(id);
            }
        }
        if sent.is_empty() {
            return Ok(false);
        }
        // The batches are recorded before the send, so that a failure marks their outcome as unknown too.
        let pipeline = &mut self.connections.open[slot.index];
        pipeline.sent.push_back(sent);
        if let Some(member) = self.worker.clone() {
            self.send_grants(member, slot, grants, merging);
            return Ok(true);
        }
        let pending = connection.begin_produce(ACKS, RESPONSE_TIMEOUT, &records).await?;
        let with_request = move |response| Response::Records { response, bytes, sent_at };
        pipeline.responses.push_back(Box::pin(pending.wait_within(RESPONSE_TIMEOUT).map_ok(with_request)));
        Ok(true)
    }

    /// Sends the padding that is due in any partition of this connection.
    async fn pad(&mut self, slot: Slot) -> Result<(), ClientError> {
        if self.mirror.padding_method() != Some(Method::Markers) {
            return Ok(());
        }
        let connection = &mut self.connections.open[slot.index].connection;
        // Without records, the connection may have been idle for longer than the broker allows.
        if self.worker.is_some() && !connection.is_usable() {
            *connection = self.mirror.client(self.side).connection(To::Broker(self.broker)).await?;
        }
        let connection = connection.clone();
        let (version, mut sent) = (connection.version::<WriteTxnMarkersRequest>(), Vec::new());
        for id in &self.send_order {
            let Some(queue) = self.partition_queues.get_mut(id) else { continue };
            if !queue.route.allows(slot) {
                continue;
            }
            let mut mapping = queue.mapping.lock();
            let markers = mapping.padding_due(self.side).min(padding::MARKERS_MAX);
            if markers == 0 || queue.replicator.halted().is_some() {
                continue;
            }
            if let Err(unsupported) = &version {
                self.mirror.suspend_markers(unsupported);
                return Ok(());
            }
            mapping.begin_padding();
            queue.route.sent(slot);
            sent.push(InFlightPadding {
                id: queue.replicator.id.clone(),
                markers,
                round: mapping.flight().round,
            });
        }
        if sent.is_empty() {
            return Ok(());
        }
        let request =
            padding::request(sent.iter().map(|sent| (&sent.id, sent.markers)), self.mirror.env.now_ms());
        let pipeline = &mut self.connections.open[slot.index];
        pipeline.padding.push_back(sent);
        let pending = connection.begin(&request, version?).await?;
        pipeline
            .responses
            .push_back(Box::pin(pending.wait_within(RESPONSE_TIMEOUT).map_ok(Response::Padding)));
        Ok(())
    }

    fn begin_empty_transactions(&mut self) {
        let (mirror, rounds) = (self.mirror, &mut self.transactions);
        if mirror.padding_method() != Some(Method::Transactions) || !rounds.running.is_empty() {
            return;
        }
        rounds.began = mirror.env.elapsed();
        let mut ends = BTreeMap::new();
        for queue in self.send_order.iter().filter_map(|id| self.partition_queues.get(id)) {
            let mut mapping = queue.mapping.lock();
            let markers = mapping.padding_due(self.side).min(empty_transactions::ROUND_MAX);
            let may_pad_now =
                mapping.keeps_offsets() || queue.waiting.is_empty() || rounds.began >= queue.records_until;
            if markers > 0 && may_pad_now && queue.replicator.halted().is_none() {
                mapping.begin_padding();
                if mapping.keeps_offsets() {
                    ends.insert(queue.replicator.id.clone(), mapping.padded_end(self.side));
                }
                rounds.sent.push(InFlightPadding {
                    id: queue.replicator.id.clone(),
                    markers,
                    round: mapping.flight().round,
                });
            }
        }
        if rounds.sent.is_empty() {
            return;
        }
        let mut counts: Vec<_> = rounds.sent.iter().map(|sent| (sent.id.clone(), sent.markers)).collect();
        let mut producers = rounds.idle.take().unwrap_or_else(|| {
            EmptyTransactions::new(mirror.client(self.side), &mirror.link, &self.broker.to_string())
        });
        rounds.running.push(Box::pin(async move {
            let round = async {
                let grown = producers.unexpected_ends(ends).await?;
                counts.retain(|(id, _)| !grown.contains(id));
                producers.write(&counts).await.map(|()| grown)
            };
            let written = round.await;
            (producers, written)
        }));
    }

    fn finish_empty_transactions(&mut self, written: RoundResult) {
        let (mirror, now) = (self.mirror, self.mirror.env.elapsed());
        if let Err(error) = &written {
            mirror.errors(self.side).inc();
            mirror.suspend_empty_transactions(error);
        }
        for InFlightPadding { id, markers, round } in self.transactions.sent.drain(..) {
            let Some(queue) = self.partition_queues.get_mut(&id) else { continue };
            queue.records_until = now + (now - self.transactions.began);
            let mut mapping = queue.mapping.lock();
            match &written {
                _ if mapping.flight().round != round => {}
                Ok(grown) if !grown.contains(&id) => mapping.end_padding(markers),
                Ok(_) | Err(_) => mirror.mark_outcome_unknown(&queue.replicator, &mut mapping),
            }
        }
        if written.is_ok() {
            mirror.note_padded();
        }
    }

    /// Processes the response to the oldest request of a connection, and returns the throttle time.
    fn handle_response(&mut self, index: usize, response: Response) -> Duration {
        match response {
            Response::Records { response, bytes, sent_at } => {
                self.measure_congestion(bytes, sent_at);
                self.handle_produce_response(index, &response)
            }
            Response::Grants { output, sent_at } => {
                self.handle_grant_results(index, output, sent_at);
                Duration::ZERO
            }
            Response::Padding(response) => {
                self.handle_padding_response(index, &response);
                Duration::ZERO
            }
        }
    }

    fn measure_congestion(&mut self, bytes: usize, sent_at: Duration) {
        let route = BrokerRoute { broker: self.broker, worker: self.worker.clone() };
        let is_led = |id: &TopicPartition| {
            self.mirror.partition(id).is_some_and(|mirrored| mirrored.route(self.side).key() == route.key())
        };
        let now = self.mirror.env.elapsed();
        self.congestion.acknowledged(bytes, sent_at, now, || backlog_bytes(&self.partition_queues, is_led));
    }

    /// Awaits the requests of the intact connections. A broker still handles requests that it has received
    /// on a closed connection, possibly after [`super::tail`] has checked the log. Padding is not idempotent,
    /// and would then be written twice.
    async fn await_remaining_responses(&mut self) {
        let mirror = self.mirror;
        let deadline = mirror.env.elapsed() + REMAINING_RESPONSES_TIMEOUT;
        while self.connections.awaits_responses() {
            tokio::select! {
                biased;
                (index, response) = self.connections.next_response() => {
                    if let Ok(response) = response {
                        self.handle_response(index, response);
                    }
                }
                () = mirror.env.sleep(deadline.saturating_sub(mirror.env.elapsed())) => return,
            }
        }
    }

    fn handle_padding_response(&mut self, index: usize, response: &WriteTxnMarkersResponse) {
        let (mirror, mut results) = (self.mirror, padding::results(response));
        let sent = self.connections.open[index].padding.pop_front().unwrap_or_default();
        for InFlightPadding { id, markers, round } in sent {
            let Some(queue) = self.partition_queues.get_mut(&id) else { continue };
            queue.route.responded();
            let mut mapping = queue.mapping.lock();
            match results.remove(&id) {
                _ if mapping.flight().round != round => {}
                Some(Ok(written)) if written == markers => {
                    mapping.end_padding(markers);
                    mirror.note_padded();
                }
                Some(Err(error)) if !error.is_retriable() => {
                    mirror.suspend_markers(&error);
                    mirror.mark_outcome_unknown(&queue.replicator, &mut mapping);
                }
                result => {
                    tracing::info!(partition = %id, ?result, "the broker rejected padding; retrying");
                    mirror.errors(self.side).inc();
                    queue.replicator.back_off(&mirror.env);
                    mirror.mark_outcome_unknown(&queue.replicator, &mut mapping);
                    mirror.request_metadata_refresh();
                }
            }
        }
    }

    fn handle_produce_response(&mut self, index: usize, response: &ProduceResponse) -> Duration {
        let responses = PartitionResponses::of(response);
        for sent in self.connections.open[index].sent.pop_front().unwrap_or_default() {
            if let (Some(queue), Some(outgoing)) = (self.partition_queues.get_mut(&sent.id), &sent.outgoing) {
                queue.route.responded();
                let result = responses.result(&sent.id, outgoing, sent.queue_entries.len(), queue.size_limit);
                queue.handle_response(self.mirror, self.side, sent.round, result);
            }
        }
        self.mirror.progressed();
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        if !throttle.is_zero() {
            // The other connections share the quota.
            let in_flight = self.connections.open.iter().map(|pipeline| pipeline.responses.len()).max();
            self.delay_resends(
                self.mirror.env.elapsed() + quota::unread_for(throttle, in_flight.unwrap_or(0)),
            );
        }
        throttle
    }

    /// The broker may append the batches in flight until `appended_by`. Should their outcome become unknown, old
    /// records must not be repeated earlier.
    fn delay_resends(&self, appended_by: Duration) {
        for sent in self.old_batches_in_flight() {
            let Some(queue) = self.partition_queues.get(&sent.id) else { continue };
            queue.replicator.delay_resends(appended_by + LATE_BATCH_DETECTION_TIME);
            // The rejection of an earlier batch has already made the outcome unknown.
            if queue.mapping.lock().flight().round != sent.round {
                queue.replicator.rewind_to_resend();
            }
        }
    }

    /// The batches that the broker may be unable to deduplicate.
    fn old_batches_in_flight(&self) -> impl Iterator<Item = &InFlightBatch> {
        let env = &self.mirror.env;
        let in_flight = self.connections.open.iter().flat_map(|pipeline| pipeline.sent.iter().flatten());
        in_flight.filter(|sent| {
            sent.queue_entries.iter().any(|entry| needs_lease(entry.records.timestamp_ms(), env))
        })
    }

    /// Marks the outcome of all batches in flight as unknown, after a connection was lost or closed.
    fn abandon_in_flight(&mut self) {
        self.merges.jobs.abort_all();
        self.delay_resends(match &self.worker {
            Some(member) => member.worker.lease_end().max(member.worker.requests_unread_until()),
            None => self.mirror.env.elapsed(),
        });
        let mut unknown = Vec::new();
        // This closes the other connections too, before a partition can be sent again.
        for pipeline in std::mem::take(&mut self.connections).open {
            unknown.extend(pipeline.sent.into_iter().flatten().map(|sent| (sent.id, sent.round)));
            unknown.extend(pipeline.padding.into_iter().flatten().map(|sent| (sent.id, sent.round)));
        }
        let transactions = std::mem::take(&mut self.transactions).sent;
        unknown.extend(transactions.into_iter().map(|sent| (sent.id, sent.round)));
        for (id, round) in unknown {
            let Some(queue) = self.partition_queues.get(&id) else { continue };
            let mut mapping = queue.mapping.lock();
            if mapping.flight().round == round {
                self.mirror.mark_outcome_unknown(&queue.replicator, &mut mapping);
            }
        }
        self.send_order.clear();
        for queue in self.partition_queues.values_mut() {
            queue.is_scheduled = false;
            queue.route.disconnected();
            queue.waiting.drain(..).for_each(|waiting| queue.replicator.rewind(waiting.generation));
        }
    }
}

impl PartitionQueue {
    /// Whether padding may be due once the requests in flight are acknowledged.
    fn may_need_padding(&self, side: Side) -> bool {
        let mapping = self.mapping.lock();
        mapping.flight().records > 0 || mapping.flight().is_padding || mapping.padding_due(side) > 0
    }

    /// Discards the batches of a rewound or halted partition.
    fn discard_stale(&mut self) {
        while self.waiting.front().is_some_and(|first| !self.replicator.is_current(first.generation)) {
            self.waiting.pop_front();
        }
    }

    /// The queued batches from position `from` on that may be sent to `side` as one batch now.
    fn ready<'a>(
        &'a self,
        from: usize,
        mirror: &Mirror,
        side: Side,
        mapping: &'a OffsetMapping,
    ) -> impl Iterator<Item = &'a QueueEntry> + use<'a> {
        let stops_at_gaps = pads_every_gap(mirror, side, mapping);
        let is_unconfirmed = mirror.maps.is_owner_unconfirmed();
        let now = mirror.env.elapsed();
        let mut previous_end = None;
        let mut assigned = mapping.next_assigned(side);
        assigned += self.waiting.range(..from).map(|earlier| earlier.records.count()).sum::<i64>();
        self.waiting.range(from..).take(self.merged_batches_max).take_while(move |next| {
            let offsets = next.records.offsets();
            let gap = previous_end.replace(offsets.end).unwrap_or(offsets.start)..offsets.start;
            let is_adjacent = gap.start == gap.end;
            // After a change of the leader or the worker, another writer can have the records in between.
            let is_next =
                is_adjacent || (!gap.is_empty() && mapping.first_unmirrored(side.other(), gap).is_none());
            let is_absorbed = mapping.keeps_offsets() && assigned >= offsets.start;
            assigned += next.records.count();
            (mapping.is_saved(next.write_ahead) || Safeguard::MapSavedFirst.is_off())
                && is_next
                && (is_adjacent || is_absorbed || !stops_at_gaps)
                && (!is_unconfirmed || now >= next.queued_at + OUTAGE_DELAY)
        })
    }

    /// Whether the state of the partition allows its first queued records to be sent now.
    fn may_send(&mut self, mirror: &Mirror, origin: Side, mapping: &mut OffsetMapping) -> bool {
        let replicator = &self.replicator;
        let Some(first) = self.waiting.front() else { return false };
        let next_offset = first.records.offsets().start;
        // The partition may have been rewound since its stale batches were discarded.
        if !replicator.is_current(first.generation) {
            self.waiting.clear();
            return false;
        }
        let flight = mapping.flight();
        let has_producer_state = self.acknowledged.is_some_and(|(round, at)| {
            round == flight.round && mirror.env.elapsed() < at + PRODUCER_STATE_KEPT_FOR
        });
        // A probe takes the place of the removed records before it, for which a flush may be waiting.
        let replaced_offset =
            if mapping.probe(origin).is_some() { mapping.end()[origin] } else { next_offset };
        let is_new = replaced_offset >= replicator.sent_to();
        // Direct writes from before the change of direction are older than these records, so they are copied
        // first.
        let must_wait = mirror.is_flushing() || mapping.strays(origin).is_some();
        if (flight.records > 0 && !has_producer_state) || (is_new && must_wait) {
            return false;
        }
        let method = mirror.padding_method();
        let side = origin.other();
        let is_unconfirmed = mirror.maps.is_owner_unconfirmed();
        // After a successor's producer move, these apparent direct writes are the records that wait here.
        if is_unconfirmed && mapping.strays(side).is_some() {
            return false;
        }
        let awaits_padding = if pads_every_gap(mirror, side, mapping) {
            let is_absorbed = mapping.keeps_offsets() && mapping.next_assigned(side) >= next_offset;
            mapping.padding_due(side) > 0
                || !(is_absorbed || flight.is_continued_by(next_offset))
                || (is_new && mapping.keeps_offsets() && mapping.awaits_copies(side))
        } else {
            // A round can begin once the records in flight are acknowledged.
            method == Some(Method::Transactions)
                && mapping.padding_missing(side) >= empty_transactions::ROUND_MAX
                && mirror.env.elapsed() >= self.records_until
        };
        if flight.is_padding || awaits_padding {
            return false;
        }
        if mapping.renew_if_exhausted(origin.other()) {
            mirror.maps.request_save();
        }
        !mapping.awaits_producer_epoch(origin.other())
    }

    /// The batch that is sent next, if one may be sent now.
    fn next(&mut self, mirror: &Mirror, origin: Side) -> Option<(InFlightBatch, Records)> {
        let shared = self.mapping.clone();
        let mut mapping = shared.lock();
        if !self.may_send(mirror, origin, &mut mapping) {
            return None;
        }
        let replicator = &self.replicator;
        let side = origin.other();
        let round = mapping.flight().round;
        let first = self.ready(0, mirror, side, &mapping).next()?;
        let (outgoing, count) = match &first.merge {
            None => (first.records.outgoing()?.clone(), 1),
            Some(Merge { count, result }) => {
                let is_ready = self.ready(0, mirror, side, &mapping).nth(count - 1).is_some();
                // The partition waits for a job that is running.
                match result.get()? {
                    Some(merged) if is_ready => (merged.clone(), *count),
                    Some(_) | None => (first.records.outgoing()?.clone(), 1),
                }
            }
        };
        let queue_entries = self.waiting.drain(..count).collect();
        let Some(author) = mapping.send(origin, &outgoing.offsets, outgoing.records()) else {
            // Earlier batches are still queued for the previous leader.
            mirror.mark_outcome_unknown(replicator, &mut mapping);
            return None;
        };
        replicator.sending(outgoing.offsets.end);
        drop(mapping);
        let id = replicator.id.clone();
        let records = Records {
            topic: id.topic.clone(),
            partition: id.partition,
            batches: outgoing.written_by(author),
        };
        Some((InFlightBatch { id, outgoing: Some(outgoing), round, queue_entries }, records))
    }

    fn handle_response(
        &mut self,
        mirror: &Mirror,
        side: Side,
        round: u64,
        result: Result<Appended, Rejection>,
    ) {
        let replicator = self.replicator.clone();
        let shared = self.mapping.clone();
        let mut mapping = shared.lock();
        // The broker rejected an earlier batch, and therefore also this batch.
        if mapping.flight().round != round {
            return;
        }
        match result {
            // The broker also acknowledges a probe that it takes for a duplicate of a late batch.
            Ok(_) if mapping.probe(side.other()).is_some() => {
                return mirror.mark_outcome_unknown(&replicator, &mut mapping);
            }
            Ok(Appended { from, offsets, bytes, timestamp_ms, log_start }) => {
                if mapping.acknowledged(side.other(), from, offsets.clone()) {
                    mirror.metrics.mirrored_bytes.inc_by(bytes);
                    mirror.copy_soon(&replicator.id, &mapping, side);
                    replicator.sync_with_mapping(&mapping);
                    let log_end = mapping.end()[side];
                    replicator.acknowledged(Acknowledgement {
                        log_start,
                        log_end,
                        timestamp_ms,
                        last_epoch: -1,
                        bytes,
                    });
                    self.acknowledged = Some((round, mirror.env.elapsed()));
                    return;
                }
                tracing::info!(%side, partition = %replicator.id, offset = from, "a batch has an unexpected offset");
                if (0..mapping.end()[side]).contains(&offsets.start) {
                    mirror.record_loss(&replicator, &mut mapping, side, offsets.start);
                }
            }
            Err(Rejection { from, lower_limit: Some(limit), .. }) => {
                tracing::info!(%side, partition = %replicator.id, offset = from, "a batch is too large; splitting it");
                self.size_limit = limit;
                return mirror.mark_outcome_unknown(&replicator, &mut mapping);
            }
            Err(rejection) => self.on_rejection(mirror, side, &rejection, &mut mapping),
        }
        mirror.errors(side).inc();
        replicator.back_off(&mirror.env);
        mirror.mark_outcome_unknown(&replicator, &mut mapping);
        mirror.request_metadata_refresh();
    }

    fn on_rejection(
        &mut self,
        mirror: &Mirror,
        side: Side,
        rejection: &Rejection,
        mapping: &mut OffsetMapping,
    ) {
        use ResponseError as E;
        let (from, origin) = (rejection.from, side.other());
        let error = E::try_from_code(rejection.error_code).unwrap_or(E::UnknownServerError);
        tracing::info!(%side, partition = %self.replicator.id, offset = from, ?error, "the broker rejected a batch");
        // Kafka 0.11 has no UNKNOWN_PRODUCER_ID. Before a second rejection, the tail has shown that no
        // delayed batch is the cause.
        let is_forgotten = error == E::OutOfOrderSequenceNumber
            && self.out_of_order_at.replace(from) == Some(from)
            && !mirror.client(side).offers(Capability::AnyFirstSequence);
        match if is_forgotten { E::UnknownProducerId } else { error } {
            E::OutOfOrderSequenceNumber | E::DuplicateSequenceNumber | E::UnknownServerError => {}
            E::TopicAuthorizationFailed if side == Side::Source => mirror.report_denial(),
            // The broker has expired the producer's state, so it has rejected all batches in flight.
            E::UnknownProducerId => {
                if let Some(author) = mapping.author(side) {
                    mapping.set_author(side, author.renewed());
                }
            }
            error if error.is_retriable() => {}
            _ if rejection.merged_batches > 1 => self.merged_batches_max = rejection.merged_batches / 2,
            E::MessageTooLarge if self.awaits_config_sync(from, mirror.env.elapsed()) => {}
            error => {
                let said =
                    rejection.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
                let what =
                    format!("the {side} rejects the batch at offset {from} of the {origin}: {error:?}{said}");
                halt(mirror, &self.replicator, what, &fix_of(error, rejection, origin));
                (self.merged_batches_max, self.size_limit) = (usize::MAX, SizeLimit::default());
            }
        }
    }

    /// The origin's `max.message.bytes` may just have been raised. Each rejection makes the link sync the configs.
    fn awaits_config_sync(&mut self, offset: i64, now: Duration) -> bool {
        const CONFIG_SYNC_MAX: Duration = Duration::from_secs(3);
        let since = self.too_large.filter(|(at, _)| *at == offset).map_or(now, |(_, since)| since);
        self.too_large = (now < since + CONFIG_SYNC_MAX).then_some((offset, since));
        self.too_large.is_some()
    }
}

fn pads_every_gap(mirror: &Mirror, side: Side, mapping: &OffsetMapping) -> bool {
    if mirror.identical_offsets {
        mapping.pads_every_gap(side)
    } else {
        mirror.padding_method() == Some(Method::Markers)
    }
}

/// An estimate of the bytes that are not sent yet. The unfetched bytes of a partition go to its current leader.
fn backlog_bytes(
    partition_queues: &HashMap<TopicPartition, PartitionQueue>,
    is_led: impl Fn(&TopicPartition) -> bool,
) -> u64 {
    let queued = partition_queues
        .values()
        .flat_map(|queue| &queue.waiting)
        .map(|next| next.records.size_bytes() as u64);
    let led =
        partition_queues.values().filter(|queue| queue.unfetched_bytes > 0 && is_led(&queue.replicator.id));
    led.map(|queue| queue.unfetched_bytes).chain(queued).fold(0, u64::saturating_add)
}

/// The fix for a rejected batch. The written topic has the configs of the topic on `origin`.
fn fix_of(error: ResponseError, rejection: &Rejection, origin: Side) -> String {
    let at = format!("of the topic on the {origin} (the link copies it to the {})", origin.other());
    match error {
        ResponseError::MessageTooLarge => {
            format!("raise max.message.bytes {at} to {} or more", rejection.stored_bytes_max)
        }
        ResponseError::UnsupportedForMessageFormat => {
            format!("set message.format.version=0.11.0 on the topic on the {}", origin.other())
        }
        ResponseError::ClusterAuthorizationFailed => {
            format!("grant the service IdempotentWrite on the {} cluster", origin.other())
        }
        ResponseError::RecordListTooLarge => {
            format!("raise segment.bytes of the topic on the {}", origin.other())
        }
        // The link suspends both bounds there, unless the target rejects that.
        ResponseError::InvalidTimestamp if origin == Side::Source => {
            "raise message.timestamp.before.max.ms or message.timestamp.after.max.ms of the topic on the target".to_owned()
        }
        ResponseError::InvalidTimestamp => {
            format!("raise message.timestamp.before.max.ms or message.timestamp.after.max.ms {at}")
        }
        ResponseError::TopicAuthorizationFailed => {
            "grant the service Write on the topic (see `towpath plan permissions`)".to_owned()
        }
        _ => format!("find the config that rejects the batch in the broker's log, and change that config {at}"),
    }
}

fn halt(mirror: &Mirror, replicator: &Replicator, what: String, fix: &str) {
    mirror.halt_until_resumed(replicator, format!("{}: {what}", replicator.id), fix);
}
