//! Quotas: how they are set and shown, and what throttled clients get.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use towpath_env::Env;
use towpath_wire::guard::begins_with_throttle_time;
use towpath_wire::versions::range;

use super::fetch::{request as fetch_request, wanted};
use super::*;
use crate::broker::tests::request_frame;

/// An entity's parts: type and name, which is `None` for the default.
type Entity = [(&'static str, Option<&'static str>)];

/// The user of every connection here.
const ANYBODY: &Entity = &[("user", Some("ANONYMOUS"))];

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn entry(entity: &Entity, quota: &'static str, limit: Option<f64>) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    });
    let change = OpData::default()
        .with_key(text(quota))
        .with_value(limit.unwrap_or_default())
        .with_remove(limit.is_none());
    EntryData::default().with_entity(parts.collect()).with_ops(Vec::from([change]))
}

/// Sets quotas, and gives the error code of each.
async fn alter(broker: &Broker, entries: &[EntryData]) -> Vec<i16> {
    let request = AlterClientQuotasRequest::default().with_entries(entries.to_vec());
    let altered = RawClient::connect(broker).await.call(1, &request).await.unwrap();
    altered.entries.iter().map(|entry| entry.error_code).collect()
}

async fn limit(broker: &Broker, quota: &'static str, limit: Option<f64>) {
    assert_eq!(alter(broker, &[entry(ANYBODY, quota, limit)]).await, [0]);
}

/// What matches: each entity as `type=name …`, with its first quota.
async fn described(
    client: &mut RawClient,
    filter: &[(&'static str, i8, Option<&'static str>)],
) -> Vec<String> {
    let components = filter.iter().map(|(kind, match_type, name)| {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(*match_type)
            .with_match(name.map(text))
    });
    let request = DescribeClientQuotasRequest::default().with_components(components.collect());
    let mut shown = Vec::new();
    for strict in [false, true] {
        let response = client.call(1, &request.clone().with_strict(strict)).await.unwrap();
        let entries = response.entries.unwrap_or_default().into_iter().map(|entry| {
            let parts = entry.entity.iter().map(|part| {
                let name = part.entity_name.as_deref().unwrap_or("<default>");
                format!("{}={name} ", part.entity_type.as_str())
            });
            let parts: String = parts.collect();
            format!("{parts}{}={}", entry.values[0].key.as_str(), entry.values[0].value)
        });
        // Those of the strict filter are among the others.
        if strict {
            shown.extend(entries.map(|entry| format!("strict {entry}")))
        } else {
            shown.extend(entries)
        }
    }
    shown
}

#[tokio::test]
async fn quotas_are_described_as_they_were_set() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    assert!(described(&mut client, &[]).await.is_empty());
    let entries = [
        entry(&[("user", Some("ann")), ("client-id", None)], "producer_byte_rate", Some(1024.0)),
        entry(&[("user", Some("ann"))], "request_percentage", Some(12.5)),
        entry(&[("client-id", Some("web"))], "consumer_byte_rate", Some(5.0)),
        entry(&[("ip", Some("10.0.0.7"))], "connection_creation_rate", Some(3.0)),
        entry(&[("ip", None)], "connection_creation_rate", None),
    ];
    assert_eq!(alter(&broker, &entries).await, [0; 5]);
    let both = "user=ann client-id=<default> producer_byte_rate=1024";
    let ann = "user=ann request_percentage=12.5";
    let web = "client-id=web consumer_byte_rate=5";
    let shown = described(&mut client, &[("user", 0, Some("ann"))]).await;
    assert_eq!(shown, [ann, both, "strict user=ann request_percentage=12.5"]);
    assert_eq!(described(&mut client, &[("client-id", 2, None)]).await[..2], [web, both]);
    let default_ids = described(&mut client, &[("client-id", 1, None)]).await;
    assert_eq!(default_ids, [both], "it has a user too, so it is not in the strict answer");
    assert_eq!(described(&mut client, &[("ip", 2, None)]).await.len(), 2);
    assert_eq!(described(&mut client, &[]).await.len(), 4);
    let wrong = DescribeClientQuotasRequest::default()
        .with_components(Vec::from([ComponentData::default().with_entity_type(text("topic"))]));
    let refused = client.call(1, &wrong).await.unwrap();
    assert_eq!((refused.error_code, refused.entries), (ResponseError::UnsupportedVersion.code(), None));
    broker.stop().await;
}

#[tokio::test]
async fn what_is_no_quota_is_refused_and_the_others_are_set() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let rate = "producer_byte_rate";
    let entries = [
        entry(&[("user", Some("ann"))], rate, Some(0.0)),
        entry(&[("user", Some("ann"))], rate, Some(f64::NAN)),
        entry(&[("user", Some("ann"))], rate, Some(1.5)),
        entry(&[("user", Some("ann"))], "retention.ms", Some(1.0)),
        entry(&[("user", Some("ann"))], "connection_creation_rate", Some(1.0)),
        entry(&[("user", Some(""))], rate, Some(1.0)),
        entry(&[("user", None), ("user", None)], rate, Some(1.0)),
        entry(&[("topic", None)], rate, Some(1.0)),
        entry(&[], rate, Some(1.0)),
        entry(&[("ip", Some("somewhere"))], "connection_creation_rate", Some(1.0)),
        entry(&[("ip", Some("::ffff:10.0.0.7"))], "connection_creation_rate", Some(1.0)),
        entry(&[("ip", None), ("user", None)], "connection_creation_rate", Some(1.0)),
        entry(&[("user", Some("ben"))], rate, Some(7.0)),
        entry(&[("user", Some("ben"))], rate, Some(8.0)),
    ];
    let mut expected = [ResponseError::InvalidRequest.code(); 14];
    expected[12] = 0;
    assert_eq!(alter(&broker, &entries).await, expected);
    assert_eq!(described(&mut client, &[]).await, ["user=ben producer_byte_rate=7"]);
    let request = AlterClientQuotasRequest::default()
        .with_entries(Vec::from([entry(&[("user", Some("ben"))], rate, None)]))
        .with_validate_only(true);
    assert_eq!(client.call(1, &request).await.unwrap().entries[0].error_code, 0);
    assert_eq!(described(&mut client, &[]).await.len(), 1, "only validated");
    broker.stop().await;
}

#[tokio::test]
async fn a_producer_over_its_quota_is_acknowledged_at_once_and_its_next_request_waits() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let request = produce_request(name("orders"), 0, -1, Some(batch(1, 50_000).freeze()));
    let bytes = request_frame(9, &request).len() - 4;
    // Over ten seconds the rate is a tenth above the quota.
    limit(&broker, "producer_byte_rate", Some((bytes as f64 / 11.0).ceil())).await;
    let clock = Env::real();
    let response = client.call(9, &request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert!((1..=1_000).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
    assert!(client.call(0, &ApiVersionsRequest::default()).await.is_some());
    assert!(clock.elapsed().as_millis() >= 990, "{:?}", clock.elapsed());
    let throttles = &broker.shared.metrics.quota_throttles;
    assert_eq!(throttles.with_label_values(&["producer_byte_rate"]).get(), 1);
    broker.stop().await;
}

#[tokio::test]
async fn a_consumer_over_its_quota_gets_an_empty_response_and_keeps_its_session() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    for _ in 0..2 {
        produce(&mut client, 0, batch(1, 50_000)).await;
    }
    limit(&broker, "consumer_byte_rate", Some(5_000.0)).await;
    let fetch = |offset, session_id, epoch| {
        // One batch is more than this.
        let mut request = fetch_request(&[wanted(0, offset)]).with_session_id(session_id);
        request.session_epoch = epoch;
        request.topics[0].partitions[0].partition_max_bytes = 1;
        request
    };
    let first = client.call(11, &fetch(0, 0, 0)).await.unwrap();
    assert_eq!((first.throttle_time_ms, first.responses.len()), (0, 1));
    let session_id = first.session_id;
    assert_ne!(session_id, 0);
    let over = client.call(11, &fetch(1, session_id, 1)).await.unwrap();
    assert_eq!((over.error_code, over.responses.len(), over.session_id), (0, 0, session_id));
    assert!((5_000..=11_000).contains(&over.throttle_time_ms), "{}", over.throttle_time_ms);
    // On a connection that is not muted, without a session.
    let mut client = RawClient::connect(&broker).await;
    let over = client.call(12, &fetch(1, 0, 0)).await.unwrap();
    assert_eq!((over.responses.len(), over.session_id), (0, 0));
    assert!(over.throttle_time_ms > 0);
    limit(&broker, "consumer_byte_rate", None).await;
    let mut client = RawClient::connect(&broker).await;
    let after = client.call(11, &fetch(1, session_id, 2)).await.unwrap();
    assert_eq!((after.error_code, after.responses.len(), after.throttle_time_ms), (0, 1, 0));
    broker.stop().await;
}

/// Sends `request` in every version, each on a connection that is not muted yet.
async fn names_its_throttle_time<R: Request>(
    broker: &Broker,
    request: R,
    throttle_ms: impl Fn(&R::Response) -> i32,
) {
    let (min, max) = range(R::KEY).unwrap();
    for version in min.max(R::VERSIONS.min)..=max {
        let response = RawClient::connect(broker).await.call(version, &request).await.unwrap();
        let names_it = begins_with_throttle_time(R::KEY, version);
        assert_eq!(throttle_ms(&response) > 0, names_it, "API {} v{version}", R::KEY);
    }
}

#[tokio::test]
async fn answers_name_the_throttle_time_in_every_version_that_can() {
    let (broker, _client, _directory) = broker_with_orders().await;
    limit(&broker, "request_percentage", Some(1e-9)).await;
    names_its_throttle_time(&broker, MetadataRequest::default(), |response| response.throttle_time_ms).await;
    names_its_throttle_time(&broker, HeartbeatRequest::default(), |response| response.throttle_time_ms).await;
    names_its_throttle_time(&broker, ListGroupsRequest::default(), |response| response.throttle_time_ms)
        .await;
    names_its_throttle_time(&broker, OffsetFetchRequest::default(), |response| response.throttle_time_ms)
        .await;
    names_its_throttle_time(&broker, FetchRequest::default(), |response| response.throttle_time_ms).await;
    let request = produce_request(name("orders"), 0, -1, Some(batch(1, 1).freeze()));
    let produced = RawClient::connect(&broker).await.call(9, &request).await.unwrap();
    assert!(produced.throttle_time_ms > 0);
    broker.stop().await;
}

#[tokio::test]
async fn topic_changes_over_the_quota_are_refused_to_clients_that_know_the_error() {
    let (broker, _client, _directory) = broker_with_orders().await;
    limit(&broker, "controller_mutation_rate", Some(0.001)).await;
    let exceeded = ResponseError::ThrottlingQuotaExceeded.code();
    let creation = |topic| {
        let topic = CreatableTopic::default().with_name(name(topic)).with_num_partitions(1);
        CreateTopicsRequest::default()
            .with_topics(Vec::from([topic.with_replication_factor(-1)]))
            .with_timeout_ms(10_000)
    };
    // The one before is what uses the quota up; a topic that exists does not count.
    for (topic, version, expected) in [
        ("orders", 7, ResponseError::TopicAlreadyExists.code()),
        ("first", 7, 0),
        ("second", 6, exceeded),
        ("second", 5, 0),
        ("orders", 7, ResponseError::TopicAlreadyExists.code()),
    ] {
        let created = RawClient::connect(&broker).await.call(version, &creation(topic)).await.unwrap();
        assert_eq!(created.topics[0].error_code, expected, "{topic} v{version}");
        assert_eq!(created.throttle_time_ms > 0, topic == "second", "{topic} v{version}");
    }
    for (version, expected) in [(3, exceeded), (2, 0)] {
        let topic = CreatePartitionsTopic::default().with_name(name("first")).with_count(2);
        let request = CreatePartitionsRequest::default()
            .with_topics(Vec::from([topic.with_assignments(None)]))
            .with_timeout_ms(10_000);
        let grown = RawClient::connect(&broker).await.call(version, &request).await.unwrap();
        assert_eq!(grown.results[0].error_code, expected, "v{version}");
    }
    for (version, expected) in [(5, exceeded), (4, 0)] {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(Vec::from([name("second")]))
            .with_timeout_ms(10_000);
        let deleted = RawClient::connect(&broker).await.call(version, &request).await.unwrap();
        assert_eq!(deleted.responses[0].error_code, expected, "v{version}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn connections_over_the_quota_count_for_their_address_until_they_are_closed() {
    let (broker, _directory) = broker(Limits { connections_per_address_max: 12, ..Limits::default() }).await;
    let quota = entry(&[("ip", None)], "connection_creation_rate", Some(1.0));
    assert_eq!(alter(&broker, &[quota]).await, [0]);
    let metrics = &broker.shared.metrics;
    let mut clients = Vec::new();
    while metrics.connections_total.get() < 30 {
        clients.push(RawClient::connect(&broker).await);
        tokio::task::yield_now().await;
    }
    // The rate allows ten at once. Two more wait for their end.
    let closed = metrics.connections_closed.with_label_values(&["too_many"]).get();
    assert!(closed > 0, "{} are held", clients.len());
    broker.stop().await;
}

#[tokio::test]
async fn an_address_that_opens_too_many_connections_finds_the_next_one_closed() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let quota = entry(&[("ip", None)], "connection_creation_rate", Some(1.0));
    assert_eq!(alter(&broker, &[quota]).await, [0]);
    // One in a second, over ten seconds.
    for _ in 0..10 {
        let mut client = RawClient::connect(&broker).await;
        assert!(client.call(0, &ApiVersionsRequest::default()).await.is_some());
    }
    assert_eq!(RawClient::connect(&broker).await.receive().await, None);
    assert!(client.call(0, &ApiVersionsRequest::default()).await.is_some(), "it was there before");
    assert_eq!(broker.shared.metrics.connections_closed.with_label_values(&["quota"]).get(), 1);
    broker.stop().await;
}
