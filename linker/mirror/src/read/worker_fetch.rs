//! Sends a fetcher's request through a worker. The worker retains the batches, and returns the broker's
//! response with an [`Outline`] in their place.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::protocol::{Decodable, Encodable};
use serde::{Deserialize, Serialize};
use towpath_wire::batch::Batch;
use towpath_wire::client::{ClientError, FetchConnections, To, TopicPartition};
use uuid::Uuid;

use super::batches::CompleteBatches;
use super::fetch_session::NO_SESSION_EPOCH;
use super::fetcher::{FETCH_BY_TOPIC_ID, FETCH_TIMEOUT_MARGIN, FETCH_VERSION_MAX};
use super::followers::{Followers, Spliced};
use crate::Mirror;
use crate::arrivals::Sampler;
use crate::outgoing_batches::committed;
use crate::workers::assignment::FamilyWorker;
use crate::workers::call::Channel;
use crate::workers::job::{ClusterRef, Context, Failure, Job};
use crate::workers::outline::{Outline, RetainedFetch, RetainedRecords, gapless_end, runs_of};
use crate::workers::protocol::Encoded;

/// A partition as a fetch names it. Depending on the version, either the topic's name or its ID is empty.
type Key = (String, Uuid, i32);

#[derive(Serialize, Deserialize)]
pub(crate) struct FetchJob {
    cluster: ClusterRef,
    broker: i32,
    request: Encoded,
    options: FetchOptions,
    /// The service's clock, by which freshness is measured.
    now_ms: i64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FetchOptions {
    pub version: i16,
    /// The most connections to spread the fetch over. Above 1, the request must have no session.
    pub parts: usize,
    pub may_redirect: bool,
    pub link_producers: BTreeSet<i64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FetchOutput {
    response: Encoded,
    /// The partitions that had any bytes, in the order in which they are retained.
    outlines: Vec<(Key, FetchedOutline)>,
    was_redirected: bool,
    follower_bytes: u64,
    path: Path,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FetchedOutline {
    /// Includes an incomplete batch at the end.
    pub bytes: usize,
    pub outline: Result<Outline, String>,
}

/// How the worker reaches the broker.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Path {
    pub round_trip: Duration,
    pub has_rack: bool,
    pub uses_followers: bool,
}

/// What a worker retains of one partition.
#[derive(Default)]
pub(crate) struct FetchedBatches {
    pub records: Bytes,
    /// Empty unless the fetch was `read_committed`.
    pub committed: Vec<Batch>,
}

/// The service's end of a worker's connection to one broker.
pub(crate) struct RemoteFetches {
    member: Arc<FamilyWorker>,
    broker: i32,
    channel: Channel,
    pub path: Path,
    by_id: bool,
    /// The outlines of the last response.
    outlines: BTreeMap<Key, (RetainedRecords, FetchedOutline)>,
}

impl RemoteFetches {
    pub fn new(member: Arc<FamilyWorker>, broker: i32) -> RemoteFetches {
        let channel = member.worker.channel();
        RemoteFetches {
            member,
            broker,
            channel,
            path: Path::default(),
            by_id: false,
            outlines: BTreeMap::new(),
        }
    }

    /// If the future is dropped, the worker loses its connection, so the fetch session must restart.
    pub async fn fetch(
        &mut self,
        mirror: &Mirror,
        request: FetchRequest,
        options: FetchOptions,
    ) -> Result<Spliced, ClientError> {
        let fetched = self.try_fetch(mirror, request, options).await;
        fetched.map_err(|failure| mirror.job_failed(&self.member, mirror.origin(), self.broker, failure))
    }

    async fn try_fetch(
        &mut self,
        mirror: &Mirror,
        request: FetchRequest,
        options: FetchOptions,
    ) -> Result<Spliced, Failure> {
        let version = options.version;
        let job = FetchJob {
            cluster: mirror.workers.clusters[mirror.origin()].clone(),
            broker: self.broker,
            request: encode(&request, version)?,
            options,
            now_ms: mirror.env.now_ms(),
        };
        let call = self.channel.begin(&job).with_long_poll(long_poll(&request));
        let (output, handle) = call.wait(mirror.move_waits()).await?;
        let fetch = Arc::new(RetainedFetch { handle, link_producers: job.options.link_producers });
        self.path = output.path;
        self.by_id = version >= FETCH_BY_TOPIC_ID;
        self.outlines.clear();
        for (index, (key, outline)) in output.outlines.into_iter().enumerate() {
            self.outlines.insert(key, (RetainedRecords { fetch: fetch.clone(), index }, outline));
        }
        Ok(Spliced {
            response: decode(&output.response, version)?,
            was_redirected: output.was_redirected,
            follower_bytes: output.follower_bytes,
        })
    }

    /// `None` if the last response had no bytes of the partition.
    pub fn take(&mut self, id: &TopicPartition, topic_id: Uuid) -> Option<(RetainedRecords, FetchedOutline)> {
        if self.by_id {
            self.outlines.remove(&(String::new(), topic_id, id.partition))
        } else {
            self.outlines.remove(&(id.topic.clone(), Uuid::nil(), id.partition))
        }
    }
}

/// The worker's end of that connection. The worker never reconnects within a channel, because the fetcher
/// must check the topics again after an interruption.
struct FetchChannel {
    connections: FetchConnections,
    followers: Followers,
    /// An incremental request omits the partitions whose fetch offsets have not changed.
    session_offsets: HashMap<Key, i64>,
    sampler: Sampler,
}

impl Job for FetchJob {
    const KIND: &'static str = "fetch";
    const RETAINS: bool = true;
    type Output = FetchOutput;

    async fn run(self, mut context: Context) -> Result<FetchOutput, Failure> {
        let began = context.env().elapsed();
        let client = context.cluster(&self.cluster)?.client;
        let FetchOptions { version, parts, may_redirect, link_producers } = self.options;
        let request: FetchRequest = decode(&self.request, version)?;
        let mut channel = match context.take_channel().await {
            Some(channel) => channel,
            None => FetchChannel {
                connections: FetchConnections::new(
                    context.connect(&self.cluster, To::Broker(self.broker)).await?,
                ),
                followers: Followers::new(client.config()),
                session_offsets: HashMap::new(),
                sampler: Sampler::default(),
            },
        };
        let mut single_offsets = HashMap::new();
        let offsets = if request.session_epoch == NO_SESSION_EPOCH {
            &mut single_offsets
        } else {
            &mut channel.session_offsets
        };
        for topic in &request.topics {
            for one in &topic.partitions {
                offsets.insert((topic.topic.to_string(), topic.topic_id, one.partition), one.fetch_offset);
            }
        }

        let link_producers = (request.isolation_level != 0).then_some(&link_producers);
        let limit = long_poll(&request) + FETCH_TIMEOUT_MARGIN;
        let parts = channel.connections.prepare(&client, client.config(), self.broker, parts).await;
        let connections = &channel.connections;
        let leader = |request| connections.fetch(request, version, parts, limit);
        let Spliced { mut response, was_redirected, follower_bytes } = if may_redirect {
            Box::pin(channel.followers.fetch(&client, request, version, leader)).await?
        } else {
            Spliced { response: leader(request).await?, was_redirected: false, follower_bytes: 0 }
        };

        let now_ms = self.now_ms + (context.env().elapsed() - began).as_millis() as i64;
        let mut outlines = Vec::new();
        let mut retained: Vec<FetchedBatches> = Vec::new();
        for topic in &mut response.responses {
            for data in &mut topic.partitions {
                // The service's own login may have the permission.
                if data.error_code == ResponseError::TopicAuthorizationFailed.code() {
                    return Err(denied(&self.cluster, "read"));
                }
                let bytes = data.records.as_ref().map_or(0, Bytes::len);
                if bytes == 0 {
                    continue;
                }
                context.count_read(bytes as u64);
                let key = (topic.topic.to_string(), topic.topic_id, data.partition_index);
                let from = *offsets.get(&key).ok_or_else(|| Failure::bug("a partition was not requested"))?;
                let (batches, outline) = match take_batches(data, from, link_producers) {
                    Ok((batches, outline)) => {
                        let arrivals = channel.sampler.summarize(from, &batches.records, now_ms);
                        (batches, Ok(Outline { arrivals, ..outline }))
                    }
                    Err(problem) => (FetchedBatches::default(), Err(problem)),
                };
                retained.push(batches);
                outlines.push((key, FetchedOutline { bytes, outline }));
            }
        }
        let path = Path {
            round_trip: channel.connections.main().round_trip(),
            has_rack: client.config().rack.is_some(),
            uses_followers: channel.followers.is_active(&client),
        };
        context.retain(retained);
        context.pass_channel(channel);
        Ok(FetchOutput {
            response: encode(&response, version)?,
            outlines,
            was_redirected,
            follower_bytes,
            path,
        })
    }
}

/// Removes the batches from `data`. `link_producers` is `None` unless the link writes as a producer.
fn take_batches(
    data: &mut PartitionData,
    from: i64,
    link_producers: Option<&BTreeSet<i64>>,
) -> Result<(FetchedBatches, Outline), String> {
    let aborted = data.aborted_transactions.take().unwrap_or_default();
    let CompleteBatches { records, end, timestamp_ms } =
        CompleteBatches::of(data.records.take().unwrap_or_default(), from)?;
    let mut outline = Outline { bytes: records.len(), end, timestamp_ms, ..Outline::default() };
    let mut batches = FetchedBatches { records, committed: Vec::new() };
    if let Some(link_producers) = link_producers {
        batches.committed = committed(batches.records.clone(), aborted).collect();
        outline.gapless_end = gapless_end(&batches.records, from);
        outline.runs = runs_of(&batches.committed, link_producers)
            .map_err(|error| format!("a corrupt batch: {error}"))?;
    }
    Ok((batches, outline))
}

pub(crate) fn denied(cluster: &ClusterRef, operation: &str) -> Failure {
    Failure::new(
        format!("the worker's login may not {operation} a topic of the family on cluster {}", cluster.name),
        "grant what `towpath plan permissions PLAN --config FILE` lists for the worker's file",
    )
}

fn long_poll(request: &FetchRequest) -> Duration {
    Duration::from_millis(request.max_wait_ms.max(0) as u64)
}

/// The newest version that names topics as `version` does. An older one could not carry every field.
fn job_version(version: i16) -> i16 {
    if version >= FETCH_BY_TOPIC_ID { FETCH_VERSION_MAX } else { FETCH_BY_TOPIC_ID - 1 }
}

fn encode(message: &impl Encodable, version: i16) -> Result<Encoded, Failure> {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, job_version(version)).map_err(Failure::bug)?;
    Ok(Encoded(bytes.freeze()))
}

fn decode<M: Decodable>(encoded: &Encoded, version: i16) -> Result<M, Failure> {
    M::decode(&mut encoded.0.clone(), job_version(version)).map_err(Failure::bug)
}
