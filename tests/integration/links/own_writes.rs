//! A client that produces through `sources:` reads its own writes, and its producer does not depend on the
//! link.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use towpath_api::exit;
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_tests::mirroring::{RawLog, broker, connect, produce, same_bytes};
use towpath_tests::wait;
use towpath_wire::batch::views;
use towpath_wire::client::admin::{NewTopic, OffsetSpec, create_topic, list_offset};
use towpath_wire::client::{Client, To, TopicPartition};

use super::{FAMILY, LIMIT, Sides, request, serve};

pub(super) fn first_partition() -> TopicPartition {
    TopicPartition::new("views", 0)
}

/// A linked family with this topic, whose target forwards to its source. Returns a client of the source and
/// one of the target.
pub(super) async fn forwarding(
    topic: NewTopic,
    configure_target: impl FnOnce(&mut BrokerConfig),
) -> (Sides, Client, Client) {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(&folder.path().join("source"), 0).await.unwrap();
    let legacy = SourceConfig { bootstrap: source.address().to_string(), ..SourceConfig::default() };
    let mut config = BrokerConfig {
        listen: ([127, 0, 0, 1], 0).into(),
        data: folder.path().join("target"),
        sources: [("legacy".to_owned(), legacy)].into(),
        ..BrokerConfig::default()
    };
    configure_target(&mut config);
    let target = Broker::start(config, Env::real()).await.unwrap();
    let at_source = connect(&source.address().to_string()).await.unwrap();
    let at_target = connect(&target.address().to_string()).await.unwrap();
    create_topic(&at_source, topic).await.unwrap();
    let service = serve(folder.path(), &source, &target).await;
    let sides = Sides { source, target, service, folder };
    assert_eq!(sides.link("ranker").await.exit_code, Some(exit::DONE));
    (sides, at_source, at_target)
}

/// Fetches the first partition of `views`.
pub(super) async fn fetch(client: &Client, offset: i64, max_wait_ms: i32) -> PartitionData {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(TopicName(StrBytes::from_static_str("views")))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_wait_ms(max_wait_ms)
        .with_min_bytes(1)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    let connection = client.connection(To::Any).await.unwrap();
    connection.send_version(request, 11).await.unwrap().responses.remove(0).partitions.remove(0)
}

pub(super) fn base_offsets(fetched: &PartitionData) -> Vec<i64> {
    views(fetched.records.as_deref().unwrap_or_default()).map(|batch| batch.unwrap().base_offset()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_record_can_be_read_as_soon_as_it_is_acknowledged() {
    let (sides, _, target) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    let id = first_partition();
    for _ in 0..10 {
        for spec in [OffsetSpec::Latest, OffsetSpec::ReadCommittedLatest] {
            let offset = produce(&target, &id, 1).await.unwrap();
            assert_eq!(list_offset(&target, &id, spec).await.unwrap().offset, offset + 1);
        }
        let offset = produce(&target, &id, 1).await.unwrap();
        assert_eq!(base_offsets(&fetch(&target, offset, 0).await), [offset]);
        let offset = produce(&target, &id, 1).await.unwrap();
        let after = fetch(&target, offset + 1, 0).await;
        assert_eq!((after.error_code, after.high_watermark), (0, offset + 1));
    }
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_mirror_producers_continue_and_the_end_offset_includes_their_records() {
    let (mut sides, source, target) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    let id = first_partition();
    let paused = sides.service.pause(FAMILY, &request()).await.unwrap().ended().await;
    assert_eq!(paused.exit_code, Some(exit::DONE), "{paused:#?}");
    for offset in 0..6 {
        if offset == 3 {
            sides.service.close().await;
        }
        assert_eq!(produce(&target, &id, 1).await.unwrap(), offset);
        for spec in [OffsetSpec::Latest, OffsetSpec::ReadCommittedLatest] {
            assert_eq!(list_offset(&target, &id, spec).await.unwrap().offset, offset + 1);
        }
    }
    assert_eq!(fetch(&target, 6, 0).await.error_code, 0);
    assert_eq!(RawLog::read(&target, &id).await.unwrap().high_watermark, 0);

    // A service that resumed at the end offset that clients see would never copy these records.
    let Sides { source: legacy, target: towpath, service, folder } = sides;
    drop(service);
    let service = serve(folder.path(), &legacy, &towpath).await;
    sides = Sides { source: legacy, target: towpath, service, folder };
    wait::until("the family to start", LIMIT, async || Ok(sides.service.family(FAMILY).ok())).await.unwrap();
    let resumed = sides.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await;
    assert_eq!(resumed.exit_code, Some(exit::DONE), "{resumed:#?}");
    let mirrored = async || Ok(same_bytes(&source, &target, "views").await.ok());
    assert_eq!(wait::until("the mirror to catch up", LIMIT, mirrored).await.unwrap()[0].batches.len(), 6);
    sides.stop().await;
}
