//! Fetch: returns batches as they are stored.
//!
//! `session` keeps incremental fetch sessions (KIP-227), `collect` reads batches and waits until there are
//! enough, `encode` writes the response around the stored bytes without copying them.

pub(crate) mod collect;
mod encode;
pub mod session;

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::protocol::Decodable;

use self::collect::{Collected, Collector, Limits};
use self::encode::encode;
use crate::api::dispatch::{Call, refuse};
use crate::api::routing::{Leader, Routing};
use crate::partition::{AbortedTransaction, Isolation};
use crate::request::fetch::{RequestedPartition, TopicKey};
use crate::server::{Answer, Part};
use crate::zones::placement::client_zone;

/// Versions from this one on name topics by id (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;
/// Versions from this one on are flexible and have diverging epochs (KIP-595).
const FLEXIBLE_VERSION: i16 = 12;
/// Clients that send versions from this one on support zstd (KIP-110).
const ZSTD_VERSION: i16 = 10;
/// Versions from this one on have sessions.
const SESSION_VERSION: i16 = 7;
/// `isolation_level` of readers that see no open or aborted transaction.
const READ_COMMITTED: i8 = 1;

/// One partition of a Fetch response.
#[derive(Debug)]
pub struct FetchedPartition {
    pub topic: TopicKey,
    /// The partition.
    pub index: i32,
    /// Kafka's error code.
    pub error_code: i16,
    /// The high watermark; -1 on an error.
    pub high_watermark: i64,
    /// The last stable offset; -1 on an error.
    pub last_stable: i64,
    /// First offset available; -1 on an error.
    pub log_start: i64,
    /// Complete batches, in order.
    pub batches: Vec<Part>,
    /// Aborted transactions; `None` for `read_uncommitted`.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// Where the client's log diverges from this one: epoch and end offset.
    pub diverging: Option<(i32, i64)>,
    /// The current leader, if the client's is outdated (KIP-951).
    pub leader: Option<Box<Leader>>,
    /// The broker in the client's zone that it should fetch from instead (KIP-392).
    pub read_replica: Option<i32>,
}

impl FetchedPartition {
    /// Bytes of all batches.
    fn size_bytes(&self) -> usize {
        self.batches.iter().map(Part::size_bytes).sum()
    }
}

/// Answers one Fetch request, waiting for `min_bytes` up to `max_wait_ms`.
pub async fn answer(call: Call, frame: Bytes) -> Answer {
    let version = call.head.api_version;
    let mut body = frame.slice(call.head.body_start..);
    let request = match FetchRequest::decode(&mut body, version) {
        Ok(request) => request,
        Err(error) => return refuse(&call, &error),
    };
    let sessions = &call.broker.fetch_sessions;
    let now = call.broker.env.elapsed();
    let context = match sessions.begin(&request, version, &call.client.principal, now) {
        Ok(context) => context,
        Err(error) => return encode(&call.head, error.code(), 0, &[]),
    };
    let mut requested = context.requested();
    if is_replica(&request, version) {
        // Only followers send a replica id, and this broker has none.
        requested.clear();
        return encode(&call.head, ResponseError::NotLeaderOrFollower.code(), 0, &[]);
    }
    let limits = limits(&call, &request);
    let rack = Some(request.rack_id.as_str()).filter(|rack| !rack.is_empty());
    let Collected { mut fetched, charge, far_behind } =
        Collector::new(&call, limits, requested, rack).run().await;
    if let Some(throttle_ms) = call.throttle_fetch(|| fetched.iter().map(FetchedPartition::size_bytes).sum())
    {
        let answer = encode(&call.head, 0, context.session_id(), &[]);
        return call.with_throttle_time(answer, throttle_ms);
    }
    let zone = rack.or_else(|| client_zone(&call.broker.metadata.image(), &call.client.client_id));
    call.broker.zones.traffic.count(zone, fetched.iter().map(FetchedPartition::size_bytes).sum());
    if call.broker.cluster.is_some() {
        name_new_leaders(&call, &mut fetched);
    }
    let (session_id, shown) = sessions.finish(context, fetched, call.broker.env.random_u64(), now);
    match encode(&call.head, 0, session_id, &shown) {
        Answer::Send(response) => Answer::Send(response.holding(charge).in_bulk(far_behind)),
        other => other,
    }
}

fn name_new_leaders(call: &Call, fetched: &mut [FetchedPartition]) {
    let image = call.broker.metadata.image();
    let routing = Routing::new(&call.broker, &call.client, &image);
    for partition in fetched.iter_mut().filter(|partition| partition.error_code != 0) {
        let topic = match &partition.topic {
            TopicKey::Name(name) => image.topic(name),
            TopicKey::Id(id) => image.visible_topic(*id),
        };
        partition.leader = topic
            .and_then(|topic| routing.redirect(topic, partition.index, partition.error_code))
            .map(Box::new);
    }
}

fn is_replica(request: &FetchRequest, version: i16) -> bool {
    // In a tagged field from version 15 on (KIP-903). Consumers send -1, debugging ones -2.
    let replica = if version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    replica.0 >= 0
}

fn limits(call: &Call, request: &FetchRequest) -> Limits {
    let configured = &call.broker.config.limits;
    let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).min(configured.fetch_bytes_max);
    let bytes_max = bytes_max.min(call.broker.quotas.fetch_bytes_max(&call.client));
    let wait_ms = u64::try_from(request.max_wait_ms).unwrap_or(0).min(configured.fetch_wait_max_ms);
    Limits {
        bytes_max,
        // A response can't hold more than `bytes_max`.
        bytes_min: usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max),
        wait_max: Duration::from_millis(wait_ms),
        isolation: match request.isolation_level {
            READ_COMMITTED => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        },
    }
}
