//! Fetch sessions (KIP-227): the broker remembers a fetcher's partitions, so that a request names only those
//! whose parameters changed, and a response only those with new data.
//!
//! [`Session::request`] builds a request, and [`Session::complete_response`] completes its response, so that
//! callers get one entry for each partition that they requested. A broker may evict a session, and grants
//! none while its cache is full: requests then name all partitions.

use std::collections::HashMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use kafka_protocol::protocol::StrBytes;
use towpath_wire::client::{ClientError, Connection, TopicPartition};
use uuid::Uuid;

/// Epoch of a request that names all partitions and requests a session.
const FIRST_EPOCH: i32 = 0;
/// Epoch of a request that names all partitions and wants no session.
pub(crate) const NO_SESSION_EPOCH: i32 = -1;
/// Session ID of a response without a session.
const NO_SESSION: i32 = 0;

/// The fetch parameters of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchParameters {
    pub offset: i64,
    /// The leader epoch of the previous batch, with which the broker detects truncation; -1 if unknown.
    pub last_epoch: i32,
    /// The leader's epoch; −1: unknown.
    pub leader_epoch: i32,
    /// Bytes of batches, at most; one batch may be larger.
    pub bytes_max: i32,
}

/// One partition of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub id: &'a TopicPartition,
    /// Needed where topics are named by ID.
    pub topic_id: Uuid,
    pub parameters: FetchParameters,
}

/// One fetcher's session with one broker.
#[derive(Debug, Default)]
pub(crate) struct Session {
    id: i32,
    epoch: i32,
    /// Whether topics are named by ID; a session cannot change that.
    by_id: bool,
    /// Counts requests, to find the partitions that the latest request has dropped.
    round: u64,
    known: HashMap<TopicPartition, CachedPartition>,
    names: HashMap<Uuid, String>,
}

/// One partition as the broker remembers it.
#[derive(Debug)]
struct CachedPartition {
    topic_id: Uuid,
    parameters: FetchParameters,
    /// Log start, high watermark and last stable offset as last reported; the broker repeats them with records,
    /// or when one of the first two changes. `None`: its next response has them.
    reported: Option<(i64, i64, i64)>,
    /// Its index among the wanted partitions of the last request that wanted it, and that request's round.
    index: usize,
    last_request_round: u64,
    last_response_round: u64,
}

impl Session {
    /// For a single request that leaves the broker's other sessions alone.
    pub(crate) fn single() -> Session {
        Session { epoch: NO_SESSION_EPOCH, ..Session::default() }
    }

    /// Starts a new session with the next request, which also closes this one at the broker: after a lost
    /// response it is unknown what the broker remembers.
    pub(crate) fn restart(&mut self) {
        self.epoch = FIRST_EPOCH;
        self.known.clear();
        self.names.clear();
    }

    /// Whether the broker has granted a session.
    pub(crate) fn is_open(&self) -> bool {
        self.id != NO_SESSION
    }

    /// Frees the session's place in the broker's cache.
    pub(crate) async fn close(self, connection: &Connection, version: i16) -> Result<(), ClientError> {
        if self.is_open() {
            let request =
                FetchRequest::default().with_session_id(self.id).with_session_epoch(NO_SESSION_EPOCH);
            connection.send_version(request, version).await?;
        }
        Ok(())
    }

    /// The request for `wanted`, without its limits. Partitions are named in the order of `wanted`: a broker
    /// fills an response from the front, and moves partitions that it sent to the end of a session by itself.
    pub(crate) fn request<'a>(
        &mut self,
        wanted: impl Iterator<Item = Wanted<'a>>,
        by_id: bool,
    ) -> FetchRequest {
        if self.by_id != by_id {
            if self.epoch > FIRST_EPOCH {
                self.restart();
            }
            self.by_id = by_id;
        }
        self.round += 1;
        let mut named = RequestTopics { by_id, ..RequestTopics::default() };
        let mut wanted_count = 0;
        for (index, wanted) in wanted.enumerate() {
            wanted_count += 1;
            let Some(known) = self.known.get_mut(wanted.id) else {
                named.add(&wanted);
                if by_id && !self.names.contains_key(&wanted.topic_id) {
                    self.names.insert(wanted.topic_id, wanted.id.topic.clone());
                }
                let known = CachedPartition {
                    topic_id: wanted.topic_id,
                    parameters: wanted.parameters,
                    reported: None,
                    index,
                    last_request_round: self.round,
                    last_response_round: 0,
                };
                self.known.insert(wanted.id.clone(), known);
                continue;
            };
            known.index = index;
            known.last_request_round = self.round;
            if known.parameters != wanted.parameters {
                known.parameters = wanted.parameters;
                named.add(&wanted);
            }
        }
        let forgotten = if self.known.len() > wanted_count { self.forget() } else { Vec::new() };
        FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(named.topics)
            .with_forgotten_topics_data(forgotten)
    }

    /// Drops the partitions that the last request did not want, and lists them for the broker.
    fn forget(&mut self) -> Vec<ForgottenTopic> {
        let mut topics: HashMap<String, ForgottenTopic> = HashMap::new();
        for (id, known) in self.known.extract_if(|_, known| known.last_request_round != self.round) {
            let topic = topics.entry(id.topic).or_insert_with_key(|name| {
                if self.by_id {
                    ForgottenTopic::default().with_topic_id(known.topic_id)
                } else {
                    ForgottenTopic::default().with_topic(topic_name(name))
                }
            });
            topic.partitions.push(id.partition);
        }
        topics.into_values().collect()
    }

    /// Whether `error_code` says that the broker has dropped this session, or disagrees about its epoch or
    /// topic IDs. That is no failure: the next request starts a new one.
    pub(crate) fn is_lost(&mut self, error_code: i16) -> bool {
        use ResponseError as E;
        let lost = matches!(
            ResponseError::try_from_code(error_code),
            Some(E::FetchSessionIdNotFound | E::InvalidFetchSessionEpoch | E::FetchSessionTopicIdError)
        );
        let lost = lost && self.epoch > FIRST_EPOCH;
        if lost {
            self.restart();
        }
        lost
    }

    /// Returns the data of every requested partition with its index in `wanted`. The response must have no
    /// top-level error. A partition that an incremental response omits has no batches and unchanged offsets.
    pub(crate) fn complete_response(&mut self, response: FetchResponse) -> Vec<(usize, PartitionData)> {
        // A broker that throttles sends an empty response at once, without reading any partition.
        let unread = response.throttle_time_ms > 0 && response.responses.is_empty();
        let mut partition_responses = Vec::with_capacity(self.known.len());
        for topic in response.responses {
            let name = if self.by_id {
                self.names.get(&topic.topic_id).cloned()
            } else {
                Some(topic.topic.to_string())
            };
            let Some(name) = name else { continue };
            let mut id = TopicPartition::new(name, 0);
            for data in topic.partitions {
                id.partition = data.partition_index;
                let Some(known) = self.known.get_mut(&id) else { continue };
                known.last_response_round = self.round;
                known.reported = (data.error_code == 0).then_some((
                    data.log_start_offset,
                    data.high_watermark,
                    data.last_stable_offset,
                ));
                partition_responses.push((known.index, data));
            }
        }
        let is_incremental = self.epoch > FIRST_EPOCH;
        if is_incremental && !unread {
            for (id, known) in &self.known {
                let Some((log_start, high_watermark, stable)) =
                    known.reported.filter(|_| known.last_response_round != self.round)
                else {
                    continue;
                };
                let data = PartitionData::default()
                    .with_partition_index(id.partition)
                    .with_log_start_offset(log_start)
                    .with_last_stable_offset(stable)
                    .with_high_watermark(high_watermark);
                partition_responses.push((known.index, data));
            }
        }
        self.id = response.session_id;
        if response.session_id == NO_SESSION {
            self.restart();
        } else if is_incremental {
            self.epoch = self.epoch.checked_add(1).unwrap_or(FIRST_EPOCH + 1);
        } else {
            self.epoch = FIRST_EPOCH + 1;
            // Partitions missing from the first response are not in the session.
            self.known.retain(|_, known| known.last_response_round == self.round);
        }
        partition_responses
    }
}

/// Partitions by topic, in the order in which the topics first came.
#[derive(Default)]
struct RequestTopics<'a> {
    by_id: bool,
    topics: Vec<FetchTopic>,
    indexes: HashMap<&'a str, usize>,
}

impl<'a> RequestTopics<'a> {
    fn add(&mut self, wanted: &Wanted<'a>) {
        let name = wanted.id.topic.as_str();
        let index = *self.indexes.entry(name).or_insert_with(|| {
            self.topics.push(if self.by_id {
                FetchTopic::default().with_topic_id(wanted.topic_id)
            } else {
                FetchTopic::default().with_topic(topic_name(name))
            });
            self.topics.len() - 1
        });
        let parameters = wanted.parameters;
        self.topics[index].partitions.push(
            FetchPartition::default()
                .with_partition(wanted.id.partition)
                .with_current_leader_epoch(parameters.leader_epoch)
                .with_fetch_offset(parameters.offset)
                .with_last_fetched_epoch(parameters.last_epoch)
                .with_partition_max_bytes(parameters.bytes_max),
        );
    }
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Fetch sessions as Apache Kafka keeps them (`FetchManager`, `IncrementalFetchContext`), over logs
    /// without records.
    #[derive(Default)]
    struct Broker {
        /// Log start and high watermark by partition.
        logs: BTreeMap<i32, (i64, i64)>,
        sessions: BTreeMap<i32, Cached>,
        last_id: i32,
        /// Its session cache is full.
        full: bool,
        throttles: bool,
    }

    struct Cached {
        epoch: i32,
        /// The offset requested, and what was last reported.
        partitions: BTreeMap<i32, (i64, (i64, i64))>,
    }

    const ID: Uuid = Uuid::from_u128(7);

    impl Broker {
        /// The response, and the offsets that it was read from.
        fn respond(&mut self, request: &FetchRequest) -> (FetchResponse, BTreeMap<i32, i64>) {
            let named: BTreeMap<i32, i64> = request
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| (partition.partition, partition.fetch_offset))
                .collect();
            let response = FetchResponse::default();
            if request.session_epoch > 0 {
                let Some(session) = self.sessions.get_mut(&request.session_id) else {
                    return (response.with_error_code(E::FetchSessionIdNotFound.code()), BTreeMap::new());
                };
                if session.epoch != request.session_epoch {
                    return (response.with_error_code(E::InvalidFetchSessionEpoch.code()), BTreeMap::new());
                }
                session.epoch += 1;
                for (&partition, &offset) in &named {
                    session.partitions.entry(partition).or_insert((offset, (-1, -1))).0 = offset;
                }
                for partition in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
                    session.partitions.remove(partition);
                }
                if session.partitions.is_empty() {
                    self.sessions.remove(&request.session_id);
                    return (response, BTreeMap::new());
                }
                let response = response.with_session_id(request.session_id);
                if self.throttles {
                    return (response.with_throttle_time_ms(9), BTreeMap::new());
                }
                let mut news = Vec::new();
                for (partition, (_, reported)) in &mut session.partitions {
                    if *reported != self.logs[partition] {
                        *reported = self.logs[partition];
                        news.push((*partition, *reported));
                    }
                }
                let polled = session.partitions.iter().map(|(id, (offset, _))| (*id, *offset)).collect();
                return (response.with_responses(topics(&news)), polled);
            }
            self.sessions.remove(&request.session_id);
            if self.throttles {
                return (response.with_throttle_time_ms(9), BTreeMap::new());
            }
            let all: Vec<_> = named.keys().map(|partition| (*partition, self.logs[partition])).collect();
            let response = response.with_responses(topics(&all));
            if self.full || request.session_epoch < 0 {
                return (response, named);
            }
            self.last_id += 1;
            let partitions = all.iter().map(|(id, reported)| (*id, (named[id], *reported))).collect();
            self.sessions.insert(self.last_id, Cached { epoch: 1, partitions });
            (response.with_session_id(self.last_id), named)
        }
    }

    use ResponseError as E;
    use kafka_protocol::messages::fetch_response::FetchableTopicResponse;

    fn topics(partitions: &[(i32, (i64, i64))]) -> Vec<FetchableTopicResponse> {
        let data = partitions.iter().map(|(id, (log_start, high_watermark))| {
            PartitionData::default()
                .with_partition_index(*id)
                .with_log_start_offset(*log_start)
                .with_high_watermark(*high_watermark)
        });
        let topic = FetchableTopicResponse::default().with_topic_id(ID).with_partitions(data.collect());
        if partitions.is_empty() { Vec::new() } else { vec![topic] }
    }

    fn wanted(ids: &[(TopicPartition, i64)]) -> impl Iterator<Item = Wanted<'_>> {
        ids.iter().map(|(id, offset)| {
            let parameters =
                FetchParameters { offset: *offset, last_epoch: -1, leader_epoch: 0, bytes_max: 1 };
            Wanted { id, topic_id: ID, parameters }
        })
    }

    fn partitions(offsets: &[(i32, i64)]) -> Vec<(TopicPartition, i64)> {
        offsets.iter().map(|(id, offset)| (TopicPartition::new("views", *id), *offset)).collect()
    }

    fn named(request: &FetchRequest) -> Vec<i32> {
        request.topics.iter().flat_map(|topic| &topic.partitions).map(|named| named.partition).collect()
    }

    fn broker(count: i32) -> Broker {
        Broker { logs: (0..count).map(|id| (id, (0, 0))).collect(), ..Broker::default() }
    }

    #[test]
    fn a_request_names_what_changed_and_a_response_is_completed() {
        let (mut session, mut broker) = (Session::default(), broker(3));
        let all = partitions(&[(0, 0), (1, 0), (2, 0)]);
        let first = session.request(wanted(&all), true);
        assert_eq!((first.session_id, first.session_epoch, named(&first)), (0, 0, vec![0, 1, 2]));
        assert_eq!(session.complete_response(broker.respond(&first).0).len(), 3);

        broker.logs.insert(1, (0, 5));
        let quiet = session.request(wanted(&all), true);
        assert_eq!((quiet.session_epoch, named(&quiet)), (1, vec![]));
        let mut partition_responses = session.complete_response(broker.respond(&quiet).0);
        partition_responses.sort_by_key(|(index, _)| *index);
        let reported: Vec<_> =
            partition_responses.iter().map(|(index, data)| (*index, data.high_watermark)).collect();
        assert_eq!(reported, [(0, 0), (1, 5), (2, 0)]);

        let fewer = partitions(&[(1, 5), (2, 0)]);
        let third = session.request(wanted(&fewer), true);
        assert_eq!((third.session_epoch, named(&third)), (2, vec![1]));
        assert_eq!(third.forgotten_topics_data[0].partitions, [0]);
        assert_eq!(third.forgotten_topics_data[0].topic_id, ID);
    }

    #[test]
    fn a_lost_session_is_no_error_and_an_error_without_a_session_is_one() {
        let (mut session, mut broker) = (Session::default(), broker(1));
        let all = partitions(&[(0, 0)]);
        let first = session.request(wanted(&all), true);
        assert!(!session.is_lost(E::InvalidFetchSessionEpoch.code()));
        session.complete_response(broker.respond(&first).0);
        session.request(wanted(&all), true);
        assert!(!session.is_lost(0) && !session.is_lost(E::UnknownServerError.code()));
        assert!(session.is_lost(E::FetchSessionTopicIdError.code()));
        // The next one closes the old session.
        let next = session.request(wanted(&all), true);
        assert_eq!((next.session_id, next.session_epoch, named(&next)), (1, 0, vec![0]));
    }

    #[test]
    fn a_session_does_not_outlive_a_change_between_names_and_ids() {
        let (mut session, mut broker) = (Session::default(), broker(1));
        let all = partitions(&[(0, 0)]);
        let first = session.request(wanted(&all), true);
        session.complete_response(broker.respond(&first).0);
        let by_name = session.request(wanted(&all), false);
        assert_eq!((by_name.session_id, by_name.session_epoch), (1, 0));
        assert_eq!(by_name.topics[0].topic.as_str(), "views");
        assert!(by_name.topics[0].topic_id.is_nil());
    }

    #[derive(Clone, Debug)]
    enum Event {
        Append(i32),
        Delete(i32),
        Read(i32),
        Want(i32, bool),
        Evict,
        Full(bool),
        Throttle(bool),
        LoseResponse,
    }

    fn event() -> impl Strategy<Value = Event> {
        let partition = 0..4;
        prop_oneof![
            4 => partition.clone().prop_map(Event::Append),
            1 => partition.clone().prop_map(Event::Delete),
            4 => partition.clone().prop_map(Event::Read),
            2 => (partition, any::<bool>()).prop_map(|(id, want)| Event::Want(id, want)),
            1 => Just(Event::Evict),
            1 => any::<bool>().prop_map(Event::Full),
            1 => any::<bool>().prop_map(Event::Throttle),
            1 => Just(Event::LoseResponse),
        ]
    }

    proptest! {
        /// Whatever happens, the caller sees what a request for all partitions would have returned.
        #[test]
        fn responses_equal_those_of_a_fetch_without_a_session(events in prop::collection::vec(event(), 1..60)) {
            let (mut session, mut broker) = (Session::default(), broker(4));
            let mut offsets: BTreeMap<i32, i64> = (0..4).map(|id| (id, 0)).collect();
            let mut wants: BTreeMap<i32, bool> = (0..4).map(|id| (id, true)).collect();
            for event in events {
                let mut lose = false;
                match event {
                    Event::Append(id) => broker.logs.get_mut(&id).unwrap().1 += 1,
                    Event::Delete(id) => {
                        let log = broker.logs.get_mut(&id).unwrap();
                        log.0 = log.1;
                    }
                    Event::Read(id) => { offsets.insert(id, broker.logs[&id].1); }
                    Event::Want(id, want) => { wants.insert(id, want); }
                    Event::Evict => broker.sessions.clear(),
                    Event::Full(full) => broker.full = full,
                    Event::Throttle(throttles) => broker.throttles = throttles,
                    Event::LoseResponse => lose = true,
                }
                let ids: Vec<_> =
                    offsets.iter().filter(|(id, _)| wants[id]).map(|(id, offset)| (*id, *offset)).collect();
                if ids.is_empty() {
                    continue;
                }
                let all = partitions(&ids);
                let mut request = session.request(wanted(&all), true);
                let (mut response, mut polled) = broker.respond(&request);
                if lose {
                    session.restart();
                    continue;
                }
                if session.is_lost(response.error_code) {
                    request = session.request(wanted(&all), true);
                    (response, polled) = broker.respond(&request);
                }
                prop_assert_eq!(response.error_code, 0);
                let mut partition_responses = session.complete_response(response);
                partition_responses.sort_by_key(|(index, _)| *index);
                if broker.throttles {
                    prop_assert!(partition_responses.is_empty());
                    continue;
                }
                prop_assert_eq!(polled, ids.iter().copied().collect::<BTreeMap<_, _>>());
                let reported: Vec<_> = partition_responses
                    .iter()
                    .map(|(index, data)| (ids[*index].0, (data.log_start_offset, data.high_watermark)))
                    .collect();
                let truth: Vec<_> = ids.iter().map(|(id, _)| (*id, broker.logs[id])).collect();
                prop_assert_eq!(reported, truth);
            }
        }
    }
}
