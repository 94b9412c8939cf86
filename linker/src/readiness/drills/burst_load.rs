//! The load of a burst drill. Each batch has a fixed time at which it is due, and its latency counts from
//! that time, so a cluster that slows the producer cannot hide its delay. The offsets of a new topic with one
//! producer follow from the schedule, so a consumer computes that time from a batch's offset.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use kafka_protocol::messages::ProduceRequest;
use parking_lot::Mutex;
use towpath_api::Progress;
use towpath_env::Env;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::readiness::Percentiles;
use towpath_wire::batch::{BatchBuilder, Codec, RecordView};
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{Client, ClientError, Pending, Records, To, TopicPartition};

use crate::readiness::MeasuredFamily;
use crate::readiness::reading::{Offsets, REQUEST_TIMEOUT, by_leader, poll};

/// A batch has the records of this time, as with a producer's `linger.ms`.
const LINGER_S: f64 = 0.02;
/// Kafka's default `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;
const REQUEST_BYTES_MAX: usize = 4 << 20;
const FETCH_BYTES_MAX: i32 = 8 << 20;
/// After the burst, consumers get this many budgets to catch up, and at least `DRAIN_MIN`.
const DRAIN_BUDGETS: u32 = 3;
const DRAIN_MIN: Duration = Duration::from_secs(30);

/// The traffic of one partition: batches of equal length that are sent in turn.
pub(super) struct Lane {
    batches: Vec<Bytes>,
    records_per_batch: i64,
    pub records_per_s: f64,
    readers: usize,
}

impl Lane {
    /// `records` must not be empty.
    pub fn new(
        records: &[RecordView],
        codec: Codec,
        records_per_s: f64,
        readers: usize,
        env: &Env,
    ) -> Result<Lane, LinkerError> {
        let per_batch = ((records_per_s * LINGER_S).ceil() as usize).clamp(1, records.len());
        let batches = records.chunks_exact(per_batch).map(|records| {
            let mut batch = BatchBuilder::new(0).codec(codec);
            for record in records {
                let headers: Vec<_> =
                    record.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect();
                batch.append(env.now_ms(), record.key.as_deref(), record.value.as_deref(), &headers);
            }
            batch
                .build()
                .map(|bytes| bytes.freeze())
                .map_err(|error| LinkerError::Bug(format!("building a batch: {error}")))
        });
        Ok(Lane {
            batches: batches.collect::<Result<_, _>>()?,
            records_per_batch: per_batch as i64,
            records_per_s,
            readers,
        })
    }

    fn due(&self, offset: i64) -> Duration {
        Duration::from_secs_f64(offset as f64 / self.records_per_s)
    }

    /// The end offset after a burst of this duration.
    fn end(&self, duration: Duration) -> i64 {
        (duration.as_secs_f64() * self.records_per_s / self.records_per_batch as f64).ceil() as i64
            * self.records_per_batch
    }
}

pub(super) struct Load<'a> {
    pub family: &'a MeasuredFamily,
    pub side: Side,
    pub topic: &'a str,
    /// By partition.
    pub lanes: Vec<Lane>,
    pub duration: Duration,
    pub operation: &'a Operation,
}

pub(super) struct LoadResult {
    /// From the time when a record was due until a consumer had it.
    pub latency: Option<Percentiles>,
    pub records: u64,
    /// Deliveries that were still missing at the end.
    pub unread: u64,
    /// From the end of the burst until the last delivery.
    pub recovery_ms: u64,
}

/// The number of delivered records by their latency in milliseconds.
type Latencies = Mutex<BTreeMap<u64, u64>>;

impl Load<'_> {
    pub fn bytes_per_s(&self) -> u64 {
        let of_lane = |lane: &Lane| {
            let bytes: usize = lane.batches.iter().map(Bytes::len).sum();
            lane.records_per_s * bytes as f64 / (lane.batches.len() as f64 * lane.records_per_batch as f64)
        };
        self.lanes.iter().map(of_lane).sum::<f64>() as u64
    }

    pub fn readers(&self) -> usize {
        self.lanes.iter().map(|lane| lane.readers).max().unwrap_or(0)
    }

    pub fn batch_bytes_max(&self) -> usize {
        self.lanes.iter().flat_map(|lane| &lane.batches).map(Bytes::len).max().unwrap_or(0)
    }

    fn lane(&self, id: &TopicPartition) -> &Lane {
        &self.lanes[id.partition as usize]
    }

    pub async fn run(&self, client: &Client) -> Result<LoadResult, LinkerError> {
        let (env, side) = (self.family.env(), self.side);
        let ids: Vec<_> =
            (0..self.lanes.len() as i32).map(|index| TopicPartition::new(self.topic, index)).collect();
        // This waits until every leader accepts requests.
        offsets(client, side, &ids, OffsetSpec::Latest).await?;
        let leaders = by_leader(
            &client
                .metadata(&[self.topic])
                .await
                .map_err(LinkerError::cluster(side, "look up the scratch topic"))?,
        );
        let mut consumers = Vec::new();
        for _ in 0..self.readers() {
            consumers.push(self.family.connect(side, "drill", REQUEST_TIMEOUT).await?.client);
        }
        let (latencies, began) = (Latencies::default(), env.elapsed());
        let (mut writers, mut readers) = (Vec::new(), Vec::new());
        for (leader, ids) in &leaders {
            writers.push(self.write(client, *leader, ids, began));
            for (index, consumer) in consumers.iter().enumerate() {
                let from =
                    ids.iter().filter(|id| self.lane(id).readers > index).map(|id| (id.clone(), 0)).collect();
                readers.push(self.read(consumer, *leader, from, began, &latencies));
            }
        }
        let drain = Duration::from_millis(self.family.plan.burst_budget_ms())
            .saturating_mul(DRAIN_BUDGETS)
            .max(DRAIN_MIN);
        let all = async { tokio::try_join!(try_join_all(writers), try_join_all(readers)) };
        tokio::select! {
            ended = tokio::time::timeout(self.duration + drain, all) => {
                ended.ok().transpose().map_err(LinkerError::cluster(side, "run the burst"))?;
            }
            () = self.report_progress(began) => {}
        }
        let took = env.elapsed() - began;
        let latencies = Vec::from_iter(latencies.into_inner());
        let records = self.lanes.iter().map(|lane| lane.end(self.duration) as u64).sum();
        let deliveries: u64 =
            self.lanes.iter().map(|lane| lane.end(self.duration) as u64 * lane.readers as u64).sum();
        Ok(LoadResult {
            records,
            unread: deliveries.saturating_sub(latencies.iter().map(|(_, count)| count).sum()),
            latency: Percentiles::of_weighted(latencies),
            recovery_ms: took.saturating_sub(self.duration).as_millis() as u64,
        })
    }

    async fn report_progress(&self, began: Duration) {
        let (env, total) = (self.family.env(), self.duration.as_secs());
        loop {
            let done = (env.elapsed() - began).as_secs().min(total);
            self.operation.progress(Some(Progress { what: "seconds of the burst".into(), done, total }));
            env.sleep(Duration::from_secs(1)).await;
        }
    }

    async fn write(
        &self,
        client: &Client,
        leader: i32,
        ids: &[TopicPartition],
        began: Duration,
    ) -> Result<(), ClientError> {
        let (env, connection) = (self.family.env(), client.connection(To::Broker(leader)).await?);
        let mut next: Vec<(&TopicPartition, i64)> = ids.iter().map(|id| (id, 0)).collect();
        let mut in_flight = VecDeque::new();
        loop {
            next.retain(|(id, offset)| *offset < self.lane(id).end(self.duration));
            next.sort_by_key(|(id, offset)| self.lane(id).due(*offset));
            let Some(first) = next.first().map(|(id, offset)| self.lane(id).due(*offset)) else { break };
            if let Some(wait) = (began + first).checked_sub(env.elapsed()) {
                env.sleep(wait).await;
            }
            let (now, mut bytes, mut request) = (first.max(env.elapsed() - began), 0, Vec::new());
            for (id, offset) in &mut next {
                let lane = self.lane(id);
                if lane.due(*offset) > now || bytes >= REQUEST_BYTES_MAX {
                    break;
                }
                let batch =
                    lane.batches[(*offset / lane.records_per_batch) as usize % lane.batches.len()].clone();
                bytes += batch.len();
                *offset += lane.records_per_batch;
                request.push(Records { topic: id.topic.clone(), partition: id.partition, batches: batch });
            }
            in_flight.push_back(connection.begin_produce(-1, REQUEST_TIMEOUT, &request).await?);
            if in_flight.len() == IN_FLIGHT_MAX
                && let Some(oldest) = in_flight.pop_front()
            {
                acknowledged(oldest).await?;
            }
        }
        for pending in in_flight {
            acknowledged(pending).await?;
        }
        Ok(())
    }

    async fn read(
        &self,
        client: &Client,
        leader: i32,
        mut from: Offsets,
        began: Duration,
        latencies: &Latencies,
    ) -> Result<(), ClientError> {
        while !from.is_empty() {
            let batches = poll(client, leader, &mut from, FETCH_BYTES_MAX).await?;
            let (now, mut latencies) = (self.family.env().elapsed() - began, latencies.lock());
            for (id, batch) in batches {
                let latency = now.saturating_sub(self.lane(&id).due(batch.base_offset()));
                *latencies.entry(latency.as_millis() as u64).or_default() += batch.record_count() as u64;
            }
            from.retain(|id, offset| *offset < self.lane(id).end(self.duration));
        }
        Ok(())
    }
}

async fn acknowledged(pending: Pending<ProduceRequest>) -> Result<(), ClientError> {
    let response = pending.wait().await?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.try_for_each(|one| {
        ClientError::check(
            "Produce",
            || "the scratch topic".into(),
            one.error_code,
            one.error_message.as_deref(),
        )
    })
}
