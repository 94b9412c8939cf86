//! Reads records from the replica in the client's rack (KIP-392), and everything else from the leader.
//!
//! Every fetch goes to the leader first. A leader that prefers another replica returns its own log start
//! offset, high watermark and last stable offset, and no records. The follower's batches are then put into
//! that response. Its offsets and errors are never passed on: its high watermark lags, and it applies
//! retention and compaction by itself. If its batches are not plainly the next ones, the partition is fetched
//! from the leader again, without the rack.
//!
//! A leader that redirects does not check `last_fetched_epoch`. The follower does, but only when there are
//! records to fetch.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use towpath_wire::batch::{self, BatchError};
use towpath_wire::client::{Client, ClientConfig, ClientError, Connection, To};
use uuid::Uuid;

/// The timeout of a fetch from a follower, including its connection.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader is read instead of a follower that has failed, or whose batches were unusable.
const LEADER_ONLY_FOR: Duration = Duration::from_secs(30);
/// An older idle connection is replaced, because a NAT or a load balancer may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// A partition as a request names it. Depending on the version, either the topic's name or its ID is empty.
type Key = (TopicName, Uuid, i32);

/// One reader's access to the followers of a cluster.
pub struct Followers {
    config: ClientConfig,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By broker ID, with the time of the last use.
    connections: HashMap<i32, (Arc<Connection>, Duration)>,
    paused_until: Duration,
    /// The partitions that a follower could not serve, with the time of the next attempt.
    leader_only: HashMap<Key, Duration>,
}

/// The leader's response, completed with the followers' batches.
pub struct Spliced {
    pub response: FetchResponse,
    /// Whether the leader preferred another replica for any partition.
    pub was_redirected: bool,
    pub follower_bytes: u64,
}

/// Where the records of the redirected partitions are fetched.
#[derive(Default)]
struct Routes {
    /// By broker ID: each partition's offsets from the fetch offset to the leader's readable end.
    followers: BTreeMap<i32, HashMap<Key, Range<i64>>>,
    leader: HashSet<Key>,
}

impl Followers {
    pub fn new(config: &ClientConfig) -> Followers {
        Followers { config: config.clone(), state: Mutex::default() }
    }

    /// Whether the client has a rack, and no follower has failed recently.
    pub(crate) fn is_active(&self, client: &Client) -> bool {
        self.config.rack.is_some() && client.env().elapsed() >= self.state.lock().paused_until
    }

    /// Fetches `request`, which must not belong to a fetch session. `leader` sends a request to the
    /// partitions' leader, in a version up to `version_max`. With a rack, the fetch does not wait for new
    /// records.
    ///
    /// # Errors
    /// Only those of `leader`.
    pub async fn fetch<F: Future<Output = Result<FetchResponse, ClientError>>>(
        &self,
        client: &Client,
        request: FetchRequest,
        version_max: i16,
        leader: impl Fn(FetchRequest) -> F,
    ) -> Result<Spliced, ClientError> {
        let now = client.env().elapsed();
        if !self.is_active(client) {
            return Ok(Spliced {
                response: leader(request).await?,
                was_redirected: false,
                follower_bytes: 0,
            });
        }
        // Older brokers delay a redirection until the long poll ends.
        let request = request.with_min_bytes(0);
        let rack = StrBytes::from_string(self.config.rack.clone().unwrap_or_default());
        let mut response = leader(request.clone().with_rack_id(rack)).await?;
        let was_redirected = partitions(&response).any(|(_, data)| is_redirection(data));
        let mut routes = self.route(&request, &response, now);

        let direct_bytes = record_bytes(&response);
        let share = room(&request, &response) / routes.followers.len().max(1) as i32;
        let mut fetches = Vec::new();
        for (broker, wanted) in &routes.followers {
            let part = part_of(&request, share, |key| wanted.contains_key(key));
            fetches.push(self.fetch_from(client, *broker, part, version_max));
        }
        let fetched = join_all(fetches).await;
        for (wanted, fetched) in routes.followers.values().zip(fetched) {
            routes.leader.extend(self.splice(&request, wanted, &fetched, &mut response, now));
        }
        let follower_bytes = (record_bytes(&response) - direct_bytes) as u64;

        if !routes.leader.is_empty() {
            // The followers' backlogs must not starve these partitions, so the response may exceed its
            // limit by a quarter.
            let bytes_max = room(&request, &response).max(request.max_bytes / 4);
            let part = part_of(&request, bytes_max, |key| routes.leader.contains(key));
            replace(&mut response, &routes.leader, leader(part).await?);
        }
        Ok(Spliced { response, was_redirected, follower_bytes })
    }

    fn route(&self, request: &FetchRequest, response: &FetchResponse, now: Duration) -> Routes {
        let redirected: HashMap<_, _> =
            partitions(response).filter(|(_, data)| is_redirection(data)).collect();
        let mut state = self.state.lock();
        state.leader_only.retain(|_, until| now < *until);
        let mut routes = Routes::default();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let key = (topic.topic.clone(), topic.topic_id, partition.partition);
                let Some(data) = redirected.get(&key) else { continue };
                let offsets = partition.fetch_offset..readable_end(request, data);
                // Kafka redirects before it checks the offset against its own log.
                let is_in_range = (data.log_start_offset..=data.high_watermark).contains(&offsets.start);
                if !is_in_range || offsets.end < 0 || state.leader_only.contains_key(&key) {
                    routes.leader.insert(key);
                } else if !offsets.is_empty() {
                    routes.followers.entry(data.preferred_read_replica.0).or_default().insert(key, offsets);
                }
            }
        }
        routes
    }

    /// Returns an empty response if the follower fails.
    async fn fetch_from(
        &self,
        client: &Client,
        broker: i32,
        request: FetchRequest,
        version_max: i16,
    ) -> FetchResponse {
        let fetch = Box::pin(self.send(client, broker, request, version_max));
        let error = match tokio::time::timeout(TIMEOUT, fetch).await {
            Ok(Ok(response)) => {
                // The broker mutes a throttled connection (KIP-219).
                self.pause(client, Duration::from_millis(response.throttle_time_ms.max(0) as u64));
                return response;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        tracing::info!(broker, %error, "cannot fetch from the follower; reading from the leader");
        self.state.lock().connections.remove(&broker);
        self.pause(client, LEADER_ONLY_FOR);
        FetchResponse::default()
    }

    async fn send(
        &self,
        client: &Client,
        broker: i32,
        request: FetchRequest,
        version_max: i16,
    ) -> Result<FetchResponse, ClientError> {
        let now = client.env().elapsed();
        let known = self.state.lock().connections.get(&broker).cloned();
        let connection = match known {
            Some((connection, used_at)) if connection.is_usable() && now < used_at + IDLE_MAX => connection,
            _ => client.connection_with(To::Broker(broker), &self.config).await?,
        };
        self.state.lock().connections.insert(broker, (connection.clone(), now));
        let response = connection.send_up_to(request, version_max).await?;
        ClientError::check("Fetch", || connection.address().to_owned(), response.error_code, None)?;
        Ok(response)
    }

    fn pause(&self, client: &Client, time: Duration) {
        let mut state = self.state.lock();
        state.paused_until = state.paused_until.max(client.env().elapsed() + time);
    }

    /// Puts one follower's batches into the leader's `response`. Returns the partitions that the leader must
    /// serve.
    fn splice(
        &self,
        request: &FetchRequest,
        wanted: &HashMap<Key, Range<i64>>,
        fetched: &FetchResponse,
        response: &mut FetchResponse,
        now: Duration,
    ) -> Vec<Key> {
        for (key, copy) in partitions(fetched) {
            // OFFSET_NOT_AVAILABLE only means that the follower's high watermark lags.
            if let Some(error) = ResponseError::try_from_code(copy.error_code)
                && error != ResponseError::OffsetNotAvailable
            {
                tracing::info!(partition = ?key, ?error, "the follower rejects the fetch; reading from the leader");
                self.state.lock().leader_only.insert(key, now + LEADER_ONLY_FOR);
            }
        }
        let may_be_full = wanted.len() > 1 && record_bytes(fetched) > 0;
        let copies: HashMap<_, _> = partitions(fetched)
            .filter(|(_, copy)| copy.error_code == 0 && copy.diverging_epoch.epoch < 0)
            .collect();
        let mut unserved = Vec::new();
        for topic in &mut response.responses {
            for data in &mut topic.partitions {
                let key = (topic.topic.clone(), topic.topic_id, data.partition_index);
                let Some(offsets) = wanted.get(&key) else { continue };
                let Some(copy) = copies.get(&key).filter(|copy| readable_end(request, copy) > offsets.start)
                else {
                    unserved.push(key);
                    continue;
                };
                match consecutive_batches(&copy.records.clone().unwrap_or_default(), offsets) {
                    Some(records) if !records.is_empty() => {
                        data.records = Some(records);
                        data.aborted_transactions.clone_from(&copy.aborted_transactions);
                    }
                    // Callers fetch such a partition again, as they do after a full response of the leader.
                    Some(_) if may_be_full => {}
                    Some(_) => unserved.push(key),
                    None => {
                        self.state.lock().leader_only.insert(key.clone(), now + LEADER_ONLY_FOR);
                        unserved.push(key);
                    }
                }
            }
        }
        unserved
    }
}

/// The complete batches within `offsets`. `None` if an offset has no record, or a batch is corrupt or has an
/// old format.
fn consecutive_batches(records: &Bytes, offsets: &Range<i64>) -> Option<Bytes> {
    let mut next = offsets.start;
    let mut length = 0;
    for batch in batch::views(records) {
        let batch = match batch {
            Ok(batch) if batch.next_offset() <= offsets.end => batch,
            Ok(_) | Err(BatchError::Truncated { .. }) => break,
            Err(_) => return None,
        };
        // Only the fetch offset can be inside a batch.
        let is_next = batch.base_offset() == next
            || (length == 0 && (batch.base_offset()..batch.next_offset()).contains(&next));
        let is_whole = i64::from(batch.record_count()) == i64::from(batch.last_offset_delta()) + 1;
        if !is_next || !is_whole || batch.check_crc().is_err() {
            return None;
        }
        next = batch.next_offset();
        length += batch.size_bytes();
    }
    Some(records.slice(..length))
}

/// Replaces the redirections of `keys` with the leader's second response. A partition that a throttled
/// response omits is removed, because its redirection would look like an offset gap.
fn replace(response: &mut FetchResponse, keys: &HashSet<Key>, second: FetchResponse) {
    for topic in &mut response.responses {
        topic
            .partitions
            .retain(|data| !keys.contains(&(topic.topic.clone(), topic.topic_id, data.partition_index)));
    }
    response.responses.extend(second.responses);
    response.error_code = second.error_code;
    response.throttle_time_ms = response.throttle_time_ms.max(second.throttle_time_ms);
}

fn part_of(request: &FetchRequest, bytes_max: i32, includes: impl Fn(&Key) -> bool) -> FetchRequest {
    // A broker returns the first batch even if it exceeds the limit.
    let mut part = request.clone().with_max_bytes(bytes_max.max(1));
    for topic in &mut part.topics {
        topic.partitions.retain(|one| includes(&(topic.topic.clone(), topic.topic_id, one.partition)));
    }
    part.topics.retain(|topic| !topic.partitions.is_empty());
    part
}

fn partitions(response: &FetchResponse) -> impl Iterator<Item = (Key, &PartitionData)> {
    response.responses.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |data| ((topic.topic.clone(), topic.topic_id, data.partition_index), data))
    })
}

fn is_redirection(data: &PartitionData) -> bool {
    data.error_code == 0
        && data.preferred_read_replica.0 >= 0
        && data.records.as_ref().is_none_or(Bytes::is_empty)
}

fn readable_end(request: &FetchRequest, data: &PartitionData) -> i64 {
    if request.isolation_level == 0 { data.high_watermark } else { data.last_stable_offset }
}

fn record_bytes(response: &FetchResponse) -> usize {
    partitions(response).map(|(_, data)| data.records.as_ref().map_or(0, Bytes::len)).sum()
}

/// The bytes that may still be added to `response`.
fn room(request: &FetchRequest, response: &FetchResponse) -> i32 {
    request.max_bytes.saturating_sub(i32::try_from(record_bytes(response)).unwrap_or(i32::MAX))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::BrokerId;
    use kafka_protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse};
    use towpath_wire::batch::BatchBuilder;
    use towpath_wire::client::TopicPartition;
    use towpath_wire::client::admin::fetch_request;

    use super::*;

    /// A follower's response with one batch at each of these offsets.
    fn copy(offsets: &[i64]) -> PartitionData {
        let mut records = Vec::new();
        for offset in offsets {
            let mut batch = BatchBuilder::new(*offset);
            batch.append(0, None, Some(b"value".as_slice()), &[]);
            records.extend_from_slice(&batch.build().unwrap());
        }
        PartitionData::default()
            .with_high_watermark(99)
            .with_last_stable_offset(99)
            .with_records(Some(records.into()))
    }

    fn redirection() -> PartitionData {
        PartitionData::default()
            .with_log_start_offset(5)
            .with_last_stable_offset(12)
            .with_high_watermark(20)
            .with_preferred_read_replica(BrokerId(2))
    }

    fn response(data: PartitionData) -> FetchResponse {
        let topic =
            FetchableTopicResponse::default().with_topic(TopicName(StrBytes::from_static_str("views")));
        FetchResponse::default().with_responses(vec![topic.with_partitions(vec![data])])
    }

    /// The result of a `read_committed` fetch; `None` if it is left to the leader.
    fn spliced(offset: i64, copy: PartitionData) -> Option<PartitionData> {
        let followers = Followers::new(&ClientConfig::default());
        let request =
            fetch_request(&[(TopicPartition::new("views", 0), offset)], 1_000).with_isolation_level(1);
        let mut first = response(redirection());
        let mut routes = followers.route(&request, &first, Duration::ZERO);
        if let Some(wanted) = routes.followers.get(&2) {
            routes.leader.extend(followers.splice(
                &request,
                wanted,
                &response(copy),
                &mut first,
                Duration::ZERO,
            ));
        }
        replace(&mut first, &routes.leader, FetchResponse::default());
        first.responses[0].partitions.pop()
    }

    #[test]
    fn a_follower_contributes_only_batches_below_the_leaders_end() {
        let expected = redirection().with_records(copy(&[10, 11]).records);
        assert_eq!(spliced(10, copy(&[10, 11, 12])), Some(expected));
        assert_eq!(spliced(12, copy(&[12])), Some(redirection()));
    }

    #[test]
    fn every_doubt_is_left_to_the_leader() {
        let mut corrupt = copy(&[10]).records.unwrap().to_vec();
        *corrupt.last_mut().unwrap() ^= 1;
        for (doubt, offset, copy) in [
            ("deleted on the leader", 4, copy(&[4])),
            ("after the leader's end", 21, copy(&[21])),
            ("stale", 10, copy(&[]).with_last_stable_offset(10)),
            ("empty", 10, copy(&[])),
            ("a gap first", 10, copy(&[11])),
            ("a gap later", 9, copy(&[9, 11])),
            ("corrupt", 10, copy(&[]).with_records(Some(corrupt.into()))),
            ("an error", 10, copy(&[10]).with_error_code(ResponseError::OffsetOutOfRange.code())),
            ("diverging", 10, copy(&[10]).with_diverging_epoch(EpochEndOffset::default().with_epoch(1))),
        ] {
            assert_eq!(spliced(offset, copy), None, "{doubt}");
        }
    }
}
