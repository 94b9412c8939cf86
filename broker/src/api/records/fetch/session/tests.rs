use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::protocol::StrBytes;
use prometheus::Registry;

use super::*;
use crate::config::Limits;

const VERSION: i16 = 12;
/// Counts up, so that no two sessions get the same id.
static RANDOM: AtomicU64 = AtomicU64::new(77);
const START: Duration = Duration::from_secs(1);

fn sessions(sessions_max: usize, partitions_max: usize) -> FetchSessions {
    let metrics = ServerMetrics::new(&Registry::new(), &Limits::default()).unwrap();
    FetchSessions::new(sessions_max, partitions_max, metrics)
}

fn ann() -> Principal {
    Principal::user("ann")
}

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str("orders"))
}

fn request(session_id: i32, epoch: i32, partitions: &[(i32, i64)]) -> FetchRequest {
    let partitions = partitions
        .iter()
        .map(|(index, offset)| FetchPartition::default().with_partition(*index).with_fetch_offset(*offset));
    let topic = FetchTopic::default().with_topic(topic()).with_partitions(partitions.collect());
    FetchRequest::default()
        .with_session_id(session_id)
        .with_session_epoch(epoch)
        .with_topics(Vec::from([topic]))
}

fn fetched(index: i32, high_watermark: i64, data: bool) -> FetchedPartition {
    FetchedPartition {
        topic: TopicKey::Name(Arc::from("orders")),
        index,
        error_code: 0,
        high_watermark,
        last_stable: high_watermark,
        log_start: 0,
        batches: if data { Vec::from([Bytes::from_static(b"batch").into()]) } else { Vec::new() },
        aborted: None,
        diverging: None,
        leader: None,
        read_replica: None,
    }
}

fn open(sessions: &FetchSessions, partitions: &[(i32, i64)], now: Duration) -> i32 {
    let context = sessions.begin(&request(0, 0, partitions), VERSION, &ann(), now).unwrap();
    let all = partitions.iter().map(|(index, _)| fetched(*index, 10, false)).collect();
    let (id, shown) = sessions.finish(context, all, RANDOM.fetch_add(1, Ordering::Relaxed), now);
    assert_eq!(shown.len(), partitions.len());
    id
}

fn requested(context: &FetchContext) -> Vec<(i32, i64)> {
    context.requested().iter().map(|requested| (requested.index, requested.offset)).collect()
}

#[test]
fn a_session_remembers_its_partitions_and_returns_only_changed_ones() {
    let sessions = sessions(10, 100);
    let id = open(&sessions, &[(0, 5), (1, 5), (2, 5)], START);
    assert_ne!(id, 0);
    let mut second = request(id, 1, &[(1, 9)]);
    second.forgotten_topics_data =
        Vec::from([ForgottenTopic::default().with_topic(topic()).with_partitions(Vec::from([2]))]);
    let context = sessions.begin(&second, VERSION, &ann(), START).unwrap();
    assert_eq!(requested(&context), [(0, 5), (1, 9)]);
    let (_, shown) =
        sessions.finish(context, Vec::from([fetched(0, 10, false), fetched(1, 11, false)]), 0, START);
    assert_eq!(shown.iter().map(|fetched| fetched.index).collect::<Vec<_>>(), [1]);
}

/// One after the other would take minutes, in which no other session is served.
#[test]
fn many_partitions_are_forgotten_at_once() {
    const PARTITIONS: i32 = 100_000;
    let sessions = sessions(10, PARTITIONS as usize);
    let all: Vec<(i32, i64)> = (0..PARTITIONS).map(|index| (index, 0)).collect();
    let mut second = request(open(&sessions, &all, START), 1, &[]);
    let forgotten = ForgottenTopic::default().with_topic(topic()).with_partitions((1..PARTITIONS).collect());
    second.forgotten_topics_data = Vec::from([forgotten]);
    assert_eq!(requested(&sessions.begin(&second, VERSION, &ann(), START).unwrap()), [(0, 0)]);
}

#[test]
fn no_session_keeps_a_name_that_no_topic_can_have() {
    let sessions = sessions(10, 100);
    let named = |id, epoch| {
        let mut request = request(id, epoch, &[(0, 0)]);
        request.topics[0].topic = TopicName(StrBytes::from_string("x".repeat(250)));
        request
    };
    let context = sessions.begin(&named(0, 0), VERSION, &ann(), START).unwrap();
    assert_eq!(sessions.finish(context, Vec::new(), 1, START).0, 0);
    let id = open(&sessions, &[(0, 0)], START);
    let refused = sessions.begin(&named(id, 1), VERSION, &ann(), START).err();
    assert_eq!(refused, Some(ResponseError::InvalidFetchSessionEpoch));
}

#[test]
fn a_partition_with_data_is_read_last_in_the_next_fetch() {
    let sessions = sessions(10, 100);
    let id = open(&sessions, &[(0, 0), (1, 0), (2, 0)], START);
    let context = sessions.begin(&request(id, 1, &[]), VERSION, &ann(), START).unwrap();
    let all = Vec::from([fetched(0, 10, true), fetched(1, 10, false), fetched(2, 10, false)]);
    assert_eq!(sessions.finish(context, all, 0, START).1.len(), 1);
    let context = sessions.begin(&request(id, 2, &[]), VERSION, &ann(), START).unwrap();
    assert_eq!(requested(&context), [(1, 0), (2, 0), (0, 0)]);
}

#[test]
fn an_error_is_returned_each_time_and_the_bounds_again_after_it() {
    let sessions = sessions(10, 100);
    let id = open(&sessions, &[(0, 0)], START);
    let failing =
        || FetchedPartition { error_code: 3, high_watermark: -1, log_start: -1, ..fetched(0, -1, false) };
    for (epoch, answer, shown) in
        [(1, failing(), 1), (2, failing(), 1), (3, fetched(0, 10, false), 1), (4, fetched(0, 10, false), 0)]
    {
        let context = sessions.begin(&request(id, epoch, &[]), VERSION, &ann(), START).unwrap();
        assert_eq!(sessions.finish(context, Vec::from([answer]), 0, START).1.len(), shown, "epoch {epoch}");
    }
}

#[test]
fn wrong_ids_epochs_and_kinds_have_their_own_errors() {
    let sessions = sessions(10, 100);
    let id = open(&sessions, &[(0, 0)], START);
    let error = |request: &FetchRequest, version| sessions.begin(request, version, &ann(), START).err();
    assert_eq!(error(&request(id + 1, 1, &[]), VERSION), Some(ResponseError::FetchSessionIdNotFound));
    assert_eq!(error(&request(id, 2, &[]), VERSION), Some(ResponseError::InvalidFetchSessionEpoch));
    assert_eq!(error(&request(id, 1, &[]), 13), Some(ResponseError::FetchSessionTopicIdError));
    assert_eq!(error(&request(id, 1, &[]), VERSION), None);
}

#[test]
fn nobody_else_uses_or_closes_a_session() {
    let sessions = sessions(10, 100);
    let id = open(&sessions, &[(0, 0)], START);
    let ben = Principal::user("ben");
    let found = sessions.begin(&request(id, 1, &[]), VERSION, &ben, START).err();
    assert_eq!(found, Some(ResponseError::FetchSessionIdNotFound));
    for epoch in [0, -1] {
        assert!(sessions.begin(&request(id, epoch, &[]), VERSION, &ben, START).is_ok());
    }
    assert!(sessions.begin(&request(id, 1, &[]), VERSION, &ann(), START).is_ok());
}

#[test]
fn the_final_epoch_closes_the_session_and_fetches_without_one() {
    let sessions = sessions(10, 100);
    let id = open(&sessions, &[(0, 0)], START);
    let context = sessions.begin(&request(id, -1, &[(0, 3)]), VERSION, &ann(), START).unwrap();
    assert!(matches!(context, FetchContext::Sessionless(_)));
    assert_eq!(sessions.finish(context, Vec::new(), 0, START).0, 0);
    assert_eq!(sessions.metrics.fetch_sessions.get(), 0);
    assert_eq!(sessions.metrics.fetch_session_partitions.get(), 0);
}

#[test]
fn over_the_limit_only_an_idle_or_smaller_session_is_evicted() {
    let sessions = sessions(2, 4);
    let one = open(&sessions, &[(0, 0)], START);
    let two = open(&sessions, &[(0, 0), (1, 0)], START);
    // No larger than the smallest: fetched without a session.
    assert_eq!(open(&sessions, &[(0, 0)], START), 0);
    let three = open(&sessions, &[(0, 0), (1, 0)], START);
    assert!(sessions.begin(&request(one, 1, &[]), VERSION, &ann(), START).is_err());
    let late = START + EVICTABLE_AFTER + Duration::from_secs(1);
    assert!(sessions.begin(&request(two, 1, &[]), VERSION, &ann(), late).is_ok());
    assert_ne!(open(&sessions, &[(0, 0)], late), 0);
    assert!(sessions.begin(&request(three, 1, &[]), VERSION, &ann(), late).is_err());
    assert_eq!(sessions.metrics.fetch_sessions_evicted.get(), 2);
    assert_eq!(sessions.metrics.fetch_session_partitions.get(), 3);
    // More partitions than all sessions may have.
    assert_eq!(open(&sessions, &[(0, 0), (1, 0), (2, 0), (3, 0), (4, 0)], late), 0);
}
