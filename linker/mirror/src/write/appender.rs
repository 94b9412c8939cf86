//! Appends chunks to mirror topics of the bundled broker through its private MirrorAppend API.
//!
//! One connection per target broker with several requests in flight; the broker appends them in order and
//! responds when they are durable. The target rejects a chunk whose predecessor failed, so the order is
//! always preserved.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use kafka_protocol::ResponseError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::alarms::{Fix, FixAction};
use towpath_wire::client::{ClientError, Connection, PendingRaw, To, TopicPartition};
use towpath_wire::private::{
    MIRROR_APPEND, MirrorAppendPartition, MirrorAppendPartitionResponse, MirrorAppendRequest,
    MirrorAppendResponse, MirrorAppendTopic, code,
};

use super::worker_append::RemoteAppends;
use crate::partition::chunk::Batches;
use crate::partition::replicator::{Acknowledgement, HaltKind};
use crate::partition::route::BrokerRoute;
use crate::{Chunk, Mirror, MirroredPartition};

/// Most requests in flight to one target broker.
const REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// Bytes of one request; its last chunk may exceed them.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// How long the target may take to make one request durable before it responds with a time-out.
const APPEND_TIMEOUT_MS: i32 = 30_000;

/// Appends what arrives on `chunks` until `stop`.
pub(crate) async fn run(
    mirror: Arc<Mirror>,
    route: BrokerRoute,
    mut chunks: mpsc::Receiver<Chunk>,
    stop: CancellationToken,
) {
    let mut delays = RetryPolicy::FOREVER.delays(&mirror.env);
    let broker = route.broker;
    while !stop.is_cancelled() {
        let Some(connection) = stop.run_until_cancelled(Appends::open(&mirror, &route)).await else { return };
        let result = match connection {
            Ok(connection) => {
                delays.reset();
                let waiting = FuturesOrdered::new();
                let mut writer =
                    Appender { mirror: &mirror, connection, waiting, not_before: Duration::ZERO };
                let Some(result) = stop.run_until_cancelled(writer.run(&mut chunks)).await else { return };
                if let (Ok(()), Appends::InService(connection)) = (&result, writer.connection) {
                    mirror.target.return_connection(connection);
                }
                result
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => return,
            Err(error) => {
                tracing::info!(broker, %error, "cannot append to the target broker; retrying");
                mirror.metrics.target_errors.inc();
                // The broker may never return, and queued chunks count as in flight.
                while let Ok(chunk) = chunks.try_recv() {
                    chunk.replicator.rewind(chunk.range.generation);
                }
                // The leadership may have moved, or the broker may have restarted with another address.
                mirror.request_metadata_refresh();
                let Some(()) = stop.run_until_cancelled(delays.wait()).await else { return };
            }
        }
    }
}

/// The connection to the broker.
enum Appends {
    InService(Arc<Connection>),
    InWorker(RemoteAppends),
}

impl Appends {
    async fn open(mirror: &Mirror, route: &BrokerRoute) -> Result<Appends, ClientError> {
        match &route.worker {
            Some(member) => Ok(Appends::InWorker(RemoteAppends::new(member.clone(), route.broker))),
            None => mirror.target.borrow_connection(To::Broker(route.broker)).await.map(Appends::InService),
        }
    }
}

struct Appender<'a> {
    mirror: &'a Arc<Mirror>,
    connection: Appends,
    waiting: FuturesOrdered<futures::future::BoxFuture<'a, Completed>>,
    /// The target throttles requests until then, on the environment's clock.
    not_before: Duration,
}

/// One request's chunks and its outcome.
struct Completed {
    chunks: Vec<Chunk>,
    result: Result<MirrorAppendResponse, ClientError>,
}

impl Appender<'_> {
    /// Ends with `Ok` when the channel is closed. After an error every chunk that was not acknowledged has
    /// been rewound.
    async fn run(&mut self, chunks: &mut mpsc::Receiver<Chunk>) -> Result<(), ClientError> {
        let result = self.write_chunks(chunks).await;
        // Requests still in flight fail with the connection: their chunks are fetched again.
        while let Some(completed) = self.waiting.next().await {
            let _ = self.settle(completed);
        }
        result
    }

    async fn write_chunks(&mut self, chunks: &mut mpsc::Receiver<Chunk>) -> Result<(), ClientError> {
        let env = &self.mirror.env;
        loop {
            let wait = self.not_before.saturating_sub(env.elapsed());
            let may_send = wait.is_zero() && self.waiting.len() < REQUESTS_IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some(completed) = self.waiting.next(), if !self.waiting.is_empty() => self.settle(completed)?,
                () = env.sleep(wait), if !wait.is_zero() => {}
                chunk = chunks.recv(), if may_send => match chunk {
                    Some(chunk) => self.append(chunk, chunks).await?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Sends `first` and whatever else is queued, up to the request bound. A partition may appear several
    /// times: with one chunk per request, the small fetches of a live partition would queue up behind the
    /// batching delay of an object WAL.
    async fn append(&mut self, first: Chunk, queued: &mut mpsc::Receiver<Chunk>) -> Result<(), ClientError> {
        let mut bytes = first.batches.size_bytes();
        let mut chunks = vec![first];
        while bytes < REQUEST_BYTES_MAX {
            let Ok(chunk) = queued.try_recv() else { break };
            bytes += chunk.batches.size_bytes();
            chunks.push(chunk);
        }
        chunks.retain(|chunk| chunk.replicator.is_current(chunk.range.generation));
        if chunks.is_empty() {
            return Ok(());
        }
        for chunk in &chunks {
            chunk.replicator.sending(chunk.range.to);
        }
        // The sort is stable, so the chunks of a partition keep their order.
        chunks.sort_by(|one, other| one.replicator.id.topic.cmp(&other.replicator.id.topic));
        let request = request(self.mirror, &chunks);
        let connection = match &self.connection {
            Appends::InService(connection) => connection,
            Appends::InWorker(appends) => {
                let retained = chunks.iter().map(|chunk| match &chunk.batches {
                    Batches::InService(..) => None,
                    Batches::InWorker(records, _) => Some(records.id()),
                });
                let response = appends.begin(self.mirror, &request, retained.collect());
                self.waiting.push_back(Box::pin(async move { Completed { result: response.await, chunks } }));
                return Ok(());
            }
        };
        match connection.begin_raw("MirrorAppend", MIRROR_APPEND, 0, request.encode()).await {
            Ok(pending) => {
                self.waiting.push_back(Box::pin(await_response(
                    connection.address().to_owned(),
                    chunks,
                    pending,
                )));
                Ok(())
            }
            Err(error) => {
                rewind_all(&chunks);
                Err(error)
            }
        }
    }

    fn settle(&mut self, completed: Completed) -> Result<(), ClientError> {
        let Completed { chunks, result } = completed;
        let mut response = match result {
            Ok(response) => response,
            Err(error) => {
                rewind_all(&chunks);
                return Err(error);
            }
        };
        for chunk in &chunks {
            let id = &chunk.replicator.id;
            let topic = response.topics.iter_mut().find(|topic| topic.name == id.topic);
            // The results of one partition are in the order of its chunks.
            let partition = topic.and_then(|topic| {
                topic
                    .partitions
                    .iter()
                    .position(|partition| partition.index == id.partition)
                    .map(|at| topic.partitions.remove(at))
            });
            match partition {
                Some(partition) => settle_one(self.mirror, chunk, partition),
                None => chunk.replicator.rewind(chunk.range.generation),
            }
        }
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        let not_before = self.mirror.env.elapsed() + throttle;
        if !throttle.is_zero() && not_before > self.not_before {
            let longer = not_before - self.not_before.max(self.mirror.env.elapsed());
            self.mirror.metrics.target_throttled_seconds.inc_by(longer.as_secs_f64());
            self.not_before = not_before;
        }
        Ok(())
    }
}

async fn await_response(address: String, chunks: Vec<Chunk>, pending: PendingRaw) -> Completed {
    let result = match pending.wait().await {
        Ok(frame) => MirrorAppendResponse::decode(frame).map_err(|error| ClientError::Malformed {
            address,
            api: "MirrorAppend",
            reason: error.to_string(),
        }),
        Err(error) => Err(error),
    };
    Completed { chunks, result }
}

fn rewind_all(chunks: &[Chunk]) {
    for chunk in chunks {
        chunk.replicator.rewind(chunk.range.generation);
    }
}

/// The request lists the partitions in the order of `chunks`, which must be sorted by topic.
fn request(mirror: &Mirror, chunks: &[Chunk]) -> MirrorAppendRequest {
    let mut topics: Vec<MirrorAppendTopic> = Vec::new();
    for chunk in chunks {
        let id = &chunk.replicator.id;
        let partition = MirrorAppendPartition {
            index: id.partition,
            from_offset: chunk.range.from,
            source_leader_epoch: chunk.leader_epoch,
            source_log_start: chunk.log_start.min(chunk.replicator.deletable_to()),
            source_high_watermark: chunk.high_watermark,
            log_end: chunk.range.to,
            records: match &chunk.batches {
                Batches::InService(records, _) => records.clone(),
                Batches::InWorker(..) => Bytes::new(),
            },
        };
        match topics.last_mut().filter(|topic| topic.name == id.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(MirrorAppendTopic {
                name: id.topic.clone(),
                source_topic_id: chunk.replicator.source_topic_id(),
                partitions: vec![partition],
            }),
        }
    }
    MirrorAppendRequest {
        link: mirror.link.clone(),
        source_cluster_id: mirror.source_cluster_id.clone(),
        timeout_ms: APPEND_TIMEOUT_MS,
        topics,
    }
}

fn settle_one(mirror: &Mirror, chunk: &Chunk, response: MirrorAppendPartitionResponse) {
    let replicator = &chunk.replicator;
    if response.error_code == 0 {
        let bytes = chunk.batches.size_bytes() as u64;
        mirror.metrics.mirrored_bytes.inc_by(bytes);
        let timestamp_ms = chunk.timestamp_ms;
        let last_epoch = chunk.range.last_epoch;
        let (log_start, log_end) = (response.log_start, response.log_end);
        let target = Acknowledgement { log_start, log_end, timestamp_ms, last_epoch, bytes };
        replicator.acknowledged(target);
        mirror.progressed();
        return;
    }
    let said = response.error_message.unwrap_or_else(|| name(response.error_code));
    if is_final(response.error_code) {
        let reason = format!(
            "{} at offset {}: the target rejected the append: {said}",
            replicator.id, chunk.range.from
        );
        let (kind, fix) = halt_of(mirror, &replicator.id, response.error_code);
        mirror.halt(replicator, kind, reason, fix);
    } else {
        tracing::info!(partition = %replicator.id, offset = chunk.range.from, said, "the target rejected an append; fetching again");
        mirror.metrics.target_errors.inc();
        if response.error_code != code::MIRROR_GAP {
            mirror.request_metadata_refresh();
        }
        // Later chunks of the same generation fail because of this one: back off once for all of them.
        if replicator.is_current(chunk.range.generation) {
            replicator.back_off(&mirror.env);
        }
        match response.log_end {
            log_end if log_end >= 0 => replicator.rewind_to(chunk.range.generation, log_end),
            _ => replicator.rewind(chunk.range.generation),
        }
    }
}

/// Lifts the target's halt of a partition, once an operator accepts the reason. Returns the end of its log.
///
/// # Errors
/// The target does not respond, or its topic is not this link's mirror of the source topic.
pub async fn lift_halt(mirror: &Mirror, mirrored: &MirroredPartition) -> Result<i64, LinkerError> {
    let id = &mirrored.replicator.id;
    let partition = MirrorAppendPartition {
        index: id.partition,
        from_offset: MirrorAppendPartition::LIFT_HALT,
        source_leader_epoch: -1,
        source_log_start: -1,
        source_high_watermark: -1,
        log_end: -1,
        records: Bytes::new(),
    };
    let request = MirrorAppendRequest {
        link: mirror.link.clone(),
        source_cluster_id: mirror.source_cluster_id.clone(),
        timeout_ms: APPEND_TIMEOUT_MS,
        topics: vec![MirrorAppendTopic {
            name: id.topic.clone(),
            source_topic_id: mirrored.replicator.source_topic_id(),
            partitions: vec![partition],
        }],
    };
    let leader = To::Leader(id.topic.clone(), id.partition);
    mirror.target.forget_route(&leader);
    let response = mirror.target.mirror_append(leader, &request).await;
    let response =
        response.map_err(LinkerError::cluster(Side::Target, format!("resume the halted partition {id}")))?;
    let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    match partition {
        Some(partition) if partition.error_code == 0 => Ok(partition.log_end),
        partition => {
            let code = partition.as_ref().map_or(-1, |partition| partition.error_code);
            let said = partition.and_then(|partition| partition.error_message).unwrap_or_else(|| name(code));
            let problem = format!("cannot resume the halted partition {id}: {said}");
            let (_, fix) = halt_of(mirror, id, code);
            Err(LinkerError::Answer { side: Side::Target, problem, fix: fix.text })
        }
    }
}

fn is_final(error_code: i16) -> bool {
    matches!(
        error_code,
        code::NOT_MIRROR_TOPIC
            | code::MIRROR_IDENTITY_CHANGED
            | code::MIRROR_OFFSET_BACKWARD
            | code::MIRROR_MISMATCH
            | code::MIRROR_HALTED
            | code::PRODUCER_ID_RESERVED
    )
}

fn halt_of(mirror: &Mirror, id: &TopicPartition, error_code: i16) -> (HaltKind, Fix) {
    match error_code {
        code::MIRROR_MISMATCH | code::MIRROR_HALTED => {
            (HaltKind::Mismatch, mirror.fix_of_mismatch(std::slice::from_ref(id)))
        }
        code::MIRROR_IDENTITY_CHANGED => (HaltKind::TopicRecreated, mirror.fix_in_status()),
        code::NOT_MIRROR_TOPIC => {
            let fix = "if another service has moved the topic's producers, stop this service; if its migration was completed, \
                       or another client created it, remove the topic from the plan, or delete it if no client needs its \
                       records and restart the service";
            (HaltKind::Other, fix.into())
        }
        code::PRODUCER_ID_RESERVED => {
            // Version 0.6 returns this code for the producers of another bundled cluster.
            let fix = Fix::with(FixAction::Resume.of(&mirror.link), |command| {
                format!(
                    "upgrade every broker of the target to the service's version, and remove `producer_ids_from_zero` \
                     from its configuration if it is set; then run {command}"
                )
            });
            (HaltKind::Resumable, fix)
        }
        _ => (HaltKind::Truncated, mirror.fix_in_status()),
    }
}

fn name(error_code: i16) -> String {
    ResponseError::try_from_code(error_code)
        .map_or_else(|| format!("error {error_code}"), |error| format!("{error:?} ({error_code})"))
}
