//! Passes a KafkaJS producer's records on to the new owner of their partition, instead of responding
//! NOT_LEADER_OR_FOLLOWER.
//!
//! KafkaJS repeats a failed `send()` only for the brokers that have not responded. If a partition has moved
//! to a broker that has responded, its records are dropped without an error. Other libraries are redirected,
//! which is faster and costs no traffic.
//!
//! A relay has two steps. The owner confirms the append before the connection's next request starts, which
//! keeps the order even if the partition moves again. The waits for the owner's WAL then overlap. The owner
//! authorizes the client and checks its sequence numbers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ApiKey, ProduceResponse};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::staged::{RESPONSE_VERSION, respond_to_peer};
use super::{Accepted, Outcome, TopicAppends, append_all, wait_limit};
use crate::api::dispatch::Call;
use crate::client::{ClientContext, Library};
use crate::cluster::{Cluster, PeerError, PeerRequest};
use crate::request::produce::{PartitionData, ProduceData, TopicData};
use crate::state::BrokerState;
use crate::zones::message::Blob;
use crate::zones::staging::{self, Head};

/// The highest version of Produce that KafkaJS sends.
const VERSION_MAX: i16 = 7;
/// Three times KafkaJS's `metadataMaxAge`. Some other libraries change their leader only after an error.
const RELAY_FOR_MS: i64 = 900_000;
/// How long a request waits for a slow transfer, or for the takeover of the new owner.
const OWNER_WAIT: Duration = Duration::from_secs(10);
const OWNER_POLL: Duration = Duration::from_millis(20);
/// How long a response waits for a broker that may have failed.
const KEPT: Duration = Duration::from_secs(30);

/// The owner's response for one partition, and its throttle time; `None` if the outcome is unknown.
pub(super) type Relayed = BoxFuture<'static, Option<(PartitionProduceResponse, i32)>>;

/// The indexes of a topic and of its partition in a request.
type Position = (usize, usize);

/// The responses that other brokers have yet to collect.
#[derive(Default)]
pub struct Relays(Mutex<BTreeMap<Uuid, oneshot::Receiver<Option<Blob>>>>);

#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    ticket: Uuid,
    /// For each partition of the request: whether it has left this owner too.
    has_moved: Vec<bool>,
}

pub(crate) fn applies(broker: &BrokerState, client: &ClientContext, version: i16) -> bool {
    broker.cluster.is_some() && version <= VERSION_MAX && client.library() == Library::MaybeKafkaJs
}

/// Appends each batch here or on its owner. `None`: an outcome is unknown, so the connection must be closed.
pub(super) async fn append(call: &Call, request: ProduceData, frame: BytesMut) -> Option<Vec<TopicAppends>> {
    match &call.broker.cluster {
        Some(cluster) if applies(&call.broker, &call.client, call.head.api_version) => {
            append_on_owners(call, cluster, request, frame).boxed().await
        }
        _ => Some(append_all(call, request, frame).await),
    }
}

async fn append_on_owners(
    call: &Call,
    cluster: &Arc<Cluster>,
    request: ProduceData,
    frame: BytesMut,
) -> Option<Vec<TopicAppends>> {
    // This request would overtake the client's retry of an earlier one.
    if call.client.staging_failed.is_cancelled() {
        return None;
    }
    let deadline = cluster.env.elapsed() + wait_limit(&request).min(OWNER_WAIT);
    // Any partition may be frozen just before its append, so the records are copied first.
    let mut topics = append_all(call, request.clone(), frame.clone()).await;
    for attempt in 0_u32.. {
        let pending = by_owner(cluster, &request, &topics);
        if pending.is_empty() || cluster.env.elapsed() > deadline {
            break;
        }
        if attempt > 0 {
            cluster.env.sleep(OWNER_POLL).await;
        }
        for (owner, positions) in pending {
            let (part, records) = select(&request, &frame, &positions);
            let outcomes = if owner == cluster.me.node_id {
                let appended = append_all(call, part, records).await;
                appended.into_iter().flat_map(|topic| topic.partitions).map(|(_, it)| Some(it)).collect()
            } else if !cluster.metadata.image().is_serving(owner) {
                continue;
            } else {
                match relay(call, cluster, owner, part, records).await {
                    Ok(outcomes) => outcomes,
                    Err(PeerError::Refused(_) | PeerError::OtherStore) => continue,
                    // The owner runs a version without relays.
                    Err(PeerError::Misconfigured { .. }) => return Some(topics),
                    Err(PeerError::Unavailable(_)) => {
                        call.client.staging_failed.cancel();
                        return None;
                    }
                }
            };
            for ((topic_at, at), outcome) in positions.into_iter().zip(outcomes) {
                if let Some(outcome) = outcome {
                    topics[topic_at].partitions[at].1 = outcome;
                }
            }
        }
    }
    Some(topics)
}

fn has_moved(outcome: &Outcome) -> bool {
    outcome.as_ref().is_err_and(|failure| failure.code == ResponseError::NotLeaderOrFollower.code())
}

/// The rejected partitions that are being transferred, or were transferred recently.
fn by_owner(
    cluster: &Cluster,
    request: &ProduceData,
    topics: &[TopicAppends],
) -> BTreeMap<i32, Vec<Position>> {
    let (image, mut pending) = (cluster.metadata.image(), BTreeMap::<_, Vec<_>>::new());
    for (topic_at, (data, appends)) in request.topics.iter().zip(topics).enumerate() {
        for (at, (index, outcome)) in appends.partitions.iter().enumerate() {
            if has_moved(outcome)
                && let Some(topic) = data.topic.find(&image)
                && let Some(placement) = image.placement((topic.id, *index))
                && (placement.owner == cluster.me.node_id
                    || cluster.env.now_ms() - placement.transferred_ms < RELAY_FOR_MS)
            {
                pending.entry(placement.owner).or_default().push((topic_at, at));
            }
        }
    }
    pending
}

/// A request with one topic entry for each position, so that the entries of its response are in the same
/// order.
fn select(request: &ProduceData, frame: &[u8], positions: &[Position]) -> (ProduceData, BytesMut) {
    let (mut topics, mut records) = (Vec::new(), BytesMut::new());
    for &(topic_at, at) in positions {
        let TopicData { topic, partitions } = &request.topics[topic_at];
        let range = partitions[at].records.clone().map(|range| {
            let start = records.len();
            records.extend_from_slice(&frame[range]);
            start..records.len()
        });
        let data = PartitionData { index: partitions[at].index, records: range };
        topics.push(TopicData { topic: topic.clone(), partitions: vec![data] });
    }
    (ProduceData { transactional_id: request.transactional_id.clone(), topics, ..*request }, records)
}

/// Returns once the owner has appended the records. A partition that has left that owner has no outcome.
async fn relay(
    call: &Call,
    cluster: &Arc<Cluster>,
    owner: i32,
    data: ProduceData,
    records: BytesMut,
) -> Result<Vec<Option<Outcome>>, PeerError> {
    let encoded = Blob::new(
        &staging::encode(&Head { sender: call.sender(), data, urgency: None }, records.freeze()).concat(),
    );
    let Receipt { ticket, has_moved } = cluster.call(owner, PeerRequest::RelayAppend(encoded)).await?;
    let cluster = Arc::clone(cluster);
    let collected = async move {
        let response =
            cluster.call::<Option<Blob>>(owner, PeerRequest::RelayCollect(ticket)).await.ok()??;
        response.decode_response::<ProduceResponse>(ApiKey::Produce as i16, RESPONSE_VERSION).map(Arc::new)
    };
    let collected = collected.boxed().shared();
    let outcomes = has_moved.into_iter().enumerate().map(|(at, has_moved)| {
        let relayed = collected.clone().map(move |response| {
            let response = response?;
            Some((
                response.responses.get(at)?.partition_responses.first()?.clone(),
                response.throttle_time_ms,
            ))
        });
        (!has_moved).then_some(Ok(Accepted::Relayed(relayed.boxed())))
    });
    Ok(outcomes.collect())
}

/// The owner's first step. The other broker has connected as `peer`.
pub(crate) async fn accept(
    broker: &Arc<BrokerState>,
    cluster: &Cluster,
    peer: &ClientContext,
    request: Blob,
) -> Result<Receipt, PeerError> {
    let Some((head, records)) = request.bytes().and_then(staging::decode).and_then(|mut all| all.pop())
    else {
        return Err(PeerError::Unavailable("a relayed produce request is malformed".to_owned()));
    };
    cluster.await_transfer().await;
    cluster.await_fresh().await.map_err(|error| PeerError::Unavailable(error.to_string()))?;
    let (call, limit) = (Call::on_behalf_of(head.sender, broker, peer), wait_limit(&head.data));
    let appended = append_all(&call, head.data, BytesMut::from(&records[..])).await;
    let has_moved =
        appended.iter().flat_map(|topic| &topic.partitions).map(|(_, it)| has_moved(it)).collect();
    let (broker, ticket, (sender, receiver)) = (Arc::clone(broker), cluster.env.uuid(), oneshot::channel());
    broker.relays.0.lock().insert(ticket, receiver);
    cluster.spawn("a relayed produce request", async move {
        // The other broker may have stopped waiting.
        let _ = sender.send(respond_to_peer(&broker, appended, limit).boxed().await);
        broker.env.sleep(KEPT).await;
        broker.relays.0.lock().remove(&ticket);
    });
    Ok(Receipt { ticket, has_moved })
}

impl Relays {
    /// The owner's second step.
    pub(crate) async fn collect(&self, ticket: Uuid) -> Option<Blob> {
        let response = self.0.lock().remove(&ticket)?;
        response.await.ok()?
    }
}
