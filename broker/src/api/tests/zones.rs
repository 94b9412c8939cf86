//! Broker 1 in zone `a` owns `orders-0`, and broker 2 in zone `b` owns `orders-1`.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, ApiVersionsRequest, BrokerId, DescribeTopicPartitionsRequest,
    FetchRequest, MetadataRequest,
};
use tokio::time::timeout;
use towpath_env::Env;
use towpath_wire::batch::views;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};
use towpath_wire::client::{Client, ClientConfig, Security, To, TopicPartition};
use uuid::Uuid;

use super::fetch::{request, wanted};
use super::*;
use crate::BrokerConfig;
use crate::broker::tests::PATIENCE;
use crate::inspect::Stored;
use crate::metadata::entry::{ConfigResource, ConfigsAltered, Entry, PartitionsAdded};
use crate::partition::{Marker, Origin, Outcome, Partition, ProducerEpoch};
use crate::zones::message::{self, Request};
use crate::zones::staging;

const IN_B: &str = "shop-towpath_zone_b-producer";

struct Zoned {
    owner: Broker,
    front: Broker,
    partition: Arc<Partition>,
    folder: TempDir,
}

async fn until(condition: impl Fn() -> bool) {
    let polled = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, polled).await.unwrap();
}

impl Zoned {
    async fn start() -> Zoned {
        Zoned::with_wal_store("null").await
    }

    async fn with_wal_store(url: &str) -> Zoned {
        let folder = tempfile::tempdir().unwrap();
        let start = |node_id, rack| Zoned::start_broker(&folder, url, node_id, rack);
        let (owner, front) = (start(1, "a").await, start(2, "b").await);
        create(&mut RawClient::connect(&front).await, "orders", 2).await;
        until(|| {
            [&owner, &front].iter().all(|broker| broker.shared.cluster.as_ref().unwrap().connects(1, 2))
        })
        .await;
        let topic_id = front.shared.metadata.image().topic("orders").unwrap().id;
        Zoned { partition: owner.shared.partitions.get(topic_id, 0).unwrap(), owner, front, folder }
    }

    async fn start_broker(folder: &TempDir, url: &str, node_id: i32, rack: &str) -> Broker {
        let path = folder.path().display();
        let yaml = format!(
                "{{ node_id: {node_id}, rack: {rack}, listen: '127.0.0.1:0', wal: object, data: '{path}/{node_id}',
                  store: 'file://{path}/store', wal_store: {url}, authorizer: acls, super_users: ['User:ANONYMOUS', 'User:shop'],
                  cluster: {{ broker_principals: ['User:ANONYMOUS'], balance: false, failure_timeout_ms: 60000 }} }}"
            );
        Broker::start(serde_saphyr::from_str::<BrokerConfig>(&yaml).unwrap(), Env::real()).await.unwrap()
    }

    async fn client(&self, client_id: &str) -> Client {
        let config = ClientConfig::new(&self.owner.address().to_string(), Security::default());
        Client::connect(config.with_client_id(client_id), Env::real()).await.unwrap()
    }

    /// Returns the base offset.
    async fn append(&self) -> i64 {
        let appended = self.partition.append(batch(3, 100), Origin::Client).unwrap();
        appended.durable.await.unwrap();
        appended.base_offset
    }

    /// A transaction around a plain batch. Without an outcome, it stays open.
    async fn transaction(&self, id: i64, outcome: Option<Outcome>) {
        let records = one_record(BatchBuilder::new(0).producer(id, 0, 0).transactional());
        self.partition.append(records, Origin::Transaction { starts_at_zero: true }).unwrap();
        self.append().await;
        if let Some(outcome) = outcome {
            let marker = Marker { producer: ProducerEpoch { id, epoch: 0 }, outcome, coordinator_epoch: 0 };
            self.partition.append_marker(marker).unwrap().await.unwrap();
        }
    }
}

fn one_record(mut builder: BatchBuilder) -> BytesMut {
    builder.append(NOW_MS, Some(b"key"), Some(b"value"), &[]);
    builder.build().unwrap()
}

fn numbered(sequence: i32) -> Bytes {
    one_record(BatchBuilder::new(0).producer(7, 0, sequence)).freeze()
}

async fn fetch(broker: &Broker, rack: &'static str, request: FetchRequest) -> PartitionData {
    let response = RawClient::connect(broker).await.call(12, &request.with_rack_id(rack.into())).await;
    response.unwrap().responses.remove(0).partitions.remove(0)
}

#[tokio::test]
async fn a_front_returns_what_the_owner_would_from_segments_and_from_the_wal() {
    let zoned = Zoned::start().await;
    for id in 0..6 {
        zoned.transaction(id, Some(Outcome::of(id % 2 == 1))).await;
        if id < 3 {
            zoned.owner.shared.partitions.maintenance.uploader().upload_once().await;
        }
    }
    zoned.transaction(6, None).await;
    zoned.partition.delete_records(2).await.unwrap();
    let mut aborted = 0;
    for offset in 0..zoned.partition.offsets().log_end + 2 {
        for (isolation, bytes_max) in [(0, 1), (0, 600), (1, 1), (1, 600), (1, 1 << 20)] {
            let limited = |bytes_max| {
                request(&[wanted(0, offset).with_partition_max_bytes(bytes_max)])
                    .with_isolation_level(isolation)
            };
            let fronted = fetch(&zoned.front, "b", limited(bytes_max)).await;
            // A front may return less than the limit allows, at the end of the uploaded batches.
            let records = fronted.records.clone().unwrap();
            assert!(records.len() <= bytes_max as usize || views(&records).count() == 1);
            assert_eq!(
                fronted,
                fetch(&zoned.owner, "a", limited(records.len() as i32)).await,
                "offset {offset}"
            );
            aborted += fronted.aborted_transactions.map_or(0, |all| all.len());
        }
    }
    assert!(aborted > 0);
}

#[tokio::test]
async fn the_owner_redirects_only_to_a_listed_replica_and_counts_what_it_sends_elsewhere() {
    let zoned = Zoned::start().await;
    zoned.append().await;
    let redirected = fetch(&zoned.owner, "b", request(&[wanted(0, 0)]).with_max_wait_ms(60_000)).await;
    assert_eq!((redirected.preferred_read_replica, redirected.records), (BrokerId(2), Some(Bytes::new())));
    let listed = zoned.client("plain").await.topic("orders").await.unwrap();
    assert_eq!((listed.partitions[0].leader, &listed.partitions[0].replicas[..]), (Some(1), &[1, 2][..]));
    let beyond = fetch(&zoned.owner, "b", request(&[wanted(0, 9)])).await;
    assert_eq!(beyond.error_code, ResponseError::OffsetOutOfRange.code());
    for rack in ["a", "without brokers", ""] {
        fetch(&zoned.owner, rack, request(&[wanted(0, 0)])).await;
        let elsewhere = fetch(&zoned.front, rack, request(&[wanted(0, 0)])).await;
        assert_eq!(elsewhere.error_code, ResponseError::NotLeaderOrFollower.code());
    }
    let (counted, size) = (zoned.owner.shared.zones.traffic.record_bytes(), batch(3, 100).len() as u64);
    assert_eq!((counted.total, counted.cross_zone, counted.unknown_zone), (3 * size, size, size));
}

#[tokio::test]
async fn a_fetch_that_waits_on_a_front_is_woken_by_the_owners_append() {
    let zoned = Zoned::start().await;
    let waiting = request(&[wanted(0, 0), wanted(1, 0)]).with_max_wait_ms(60_000);
    let (fetched, _) = tokio::join!(fetch(&zoned.front, "b", waiting), async {
        until(|| zoned.front.shared.zones.is_watching()).await;
        zoned.append().await
    });
    assert_eq!(fetched.records.unwrap().len(), batch(3, 100).len());
}

#[tokio::test]
async fn a_client_that_names_its_zone_produces_in_order_and_lists_offsets_through_its_front() {
    let zoned = Zoned::start().await;
    let client = zoned.client(IN_B).await;
    let connection = client.connection(To::Leader("orders".into(), 0)).await.unwrap();
    assert_eq!(connection.address(), zoned.front.address().to_string());
    let mut pending = Vec::new();
    // The last request is a retry.
    for sequence in (0..50).chain([49]) {
        let mut request = produce_request(name("orders"), 0, -1, Some(numbered(sequence)));
        let local = request.topic_data[0].partition_data[0].clone().with_index(1);
        request.topic_data[0].partition_data.push(local);
        pending.push((i64::from(sequence), connection.begin(&request, 9).await.unwrap()));
    }
    for (offset, response) in pending {
        let partitions = response.wait().await.unwrap().responses.remove(0).partition_responses;
        let results: Vec<_> =
            partitions.iter().map(|one| (one.index, one.error_code, one.base_offset)).collect();
        assert_eq!(results, [(1, 0, offset), (0, 0, offset)]);
    }
    let id = TopicPartition::new("orders", 0);
    let ends = list_offsets(&client, std::slice::from_ref(&id), OffsetSpec::Latest).await.unwrap();
    assert_eq!(ends[&id].as_ref().unwrap().offset, 50);
    assert_eq!(zoned.owner.shared.zones.traffic.record_bytes().total, 0);
    let staging = zoned.folder.path().join("store/staging");
    until(|| std::fs::read_dir(&staging).into_iter().flatten().count() == 0).await;
}

/// Puts a staging object with one batch for `orders-0`, and returns its delivery.
async fn staged(zoned: &Zoned, principal: &str, number: u64, checksum_mask: u32) -> Request {
    let (records, object) = (batch(1, 10).freeze(), Uuid::from_u128(number.into()));
    let partition = serde_json::json!({ "index": 0, "records": { "start": 0, "end": records.len() } });
    let head = serde_json::json!({
        "sender": { "principal": principal, "address": "127.0.0.1:1", "client_id": IN_B, "api_key": 0, "api_version": 9 },
        "data": { "acks": -1, "timeout_ms": 10_000, "topics": [{ "topic": { "Name": "orders" }, "partitions": [partition] }] },
    });
    let chunks = staging::encode(&serde_json::from_value(head).unwrap(), records);
    let checksum = crc32c::crc32c(&chunks.concat()) ^ checksum_mask;
    zoned.front.shared.partitions.shared.segments.put(&staging::key(object), chunks.into()).await;
    let epoch = zoned.front.shared.partitions.shared.epoch;
    let delivery = serde_json::json!({ "front": 2, "epoch": epoch, "number": number, "object": object, "checksum": checksum, "requests": [0] });
    Request::Deliver(serde_json::from_value(delivery).unwrap())
}

#[tokio::test]
async fn a_late_or_corrupt_staging_object_is_not_appended_and_its_connection_is_closed() {
    let zoned = Zoned::start().await;
    let deliver = async |number, mask| {
        message::call::<()>(&zoned.front.shared.zones, 1, &staged(&zoned, "User:shop", number, mask).await)
            .await
    };
    deliver(0, 0).await.unwrap();
    assert!(deliver(1, 1).await.unwrap_err().contains("corrupt"));
    // The front's own first delivery has the number 0 too, so the owner takes it for a late one.
    let client = zoned.client(IN_B).await;
    let produce = async || {
        let connection = client.connection(To::Broker(2)).await.unwrap();
        connection.send(produce_request(name("orders"), 0, -1, Some(numbered(0)))).await
    };
    assert!(produce().await.is_err());
    assert_eq!(zoned.append().await, 1);
    assert_eq!(produce().await.unwrap().responses[0].partition_responses[0].base_offset, 4);
}

#[tokio::test]
async fn the_owner_authorizes_the_client_and_not_the_front() {
    let zoned = Zoned::start().await;
    for (number, principal) in [(0, "User:stranger"), (1, "User:shop")] {
        message::call::<()>(&zoned.front.shared.zones, 1, &staged(&zoned, principal, number, 0).await)
            .await
            .unwrap();
    }
    until(|| zoned.partition.offsets().high_watermark > 0).await;
    assert_eq!(zoned.partition.offsets().log_end, 1);
}

#[tokio::test]
async fn any_broker_finds_a_key_in_staging_objects_and_in_the_wal_of_another() {
    let zoned = Zoned::start().await;
    zoned.append().await;
    staged(&zoned, "User:shop", 0, 0).await;
    let stored = Stored(&zoned.front.shared.partitions.shared);
    for (folder, expected) in [("staging/", 1), ("wal/1/", 3)] {
        let mut values = 0;
        for object in stored.list(true).await.unwrap().iter().filter(|name| name.starts_with(folder)) {
            values += stored.search(object, vec!["orders".into()], b"key".into()).await.unwrap().values;
        }
        assert_eq!(values, expected, "{folder}");
    }
}

#[tokio::test]
async fn any_broker_finds_a_key_in_a_wal_store_but_opens_no_other_store() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let zoned = Zoned::with_wal_store(&format!("'{url}'")).await;
    zoned.append().await;
    let stored = Stored(&zoned.front.shared.partitions.shared);
    let search =
        async |object: &str| stored.search(object, vec!["orders".into()], b"key".into()).await.unwrap();
    let slot = stored.list(true).await.unwrap().into_iter().find(|name| name.starts_with(&url)).unwrap();
    assert_eq!(search(&slot).await.values, 3);
    assert!(search(&slot.replace("/wal/", "/./wal/")).await.is_gone, "the metadata does not name this URL");
}

#[tokio::test]
async fn a_front_responds_with_the_topic_id_that_the_producer_has_sent() {
    let zoned = Zoned::start().await;
    let topic_id = zoned.partition.name().topic_id;
    let mut request = produce_request(name(""), 0, -1, Some(numbered(0)));
    let topic = &mut request.topic_data[0];
    topic.topic_id = topic_id;
    topic.partition_data.push(topic.partition_data[0].clone().with_index(1));
    let response = zoned.client(IN_B).await.send_version(To::Broker(2), request, 13).await.unwrap();
    let [topic] = &response.responses[..] else { panic!("{response:?}") };
    let results = Vec::from_iter(topic.partition_responses.iter().map(|it| (it.index, it.error_code)));
    assert_eq!((topic.topic_id, results), (topic_id, vec![(1, 0), (0, 0)]));
}

#[tokio::test]
async fn a_changed_replication_factor_pins_nothing_and_applies_to_added_partitions() {
    let zoned = Zoned::start().await;
    let partitions = [(0, [1, 2, 1]), (1, [2, 1, 2])].map(|(index, replicas)| {
        let replicas = replicas.map(BrokerId).to_vec();
        ReassignablePartition::default().with_partition_index(index).with_replicas(Some(replicas))
    });
    let topic = ReassignableTopic::default().with_name(name("orders")).with_partitions(partitions.to_vec());
    let mut client = RawClient::connect(&zoned.owner).await;
    client.call(0, &AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])).await.unwrap();
    let topic_id = zoned.partition.name().topic_id;
    let added = Entry::PartitionsAdded(PartitionsAdded { topic_id, total: 3 });
    let image = zoned.owner.shared.metadata.propose(added).await.unwrap();
    assert!((0..3).all(|index| image.placement((topic_id, index)).unwrap().pinned.is_empty()));
    let request = MetadataRequest::default().with_topics(None);
    let listed = client.call(9, &request).await.unwrap().topics.pop().unwrap().partitions;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| (it.replica_nodes.len(), it.isr_nodes.len()))),
        [(3, 3); 3]
    );
}

#[tokio::test]
async fn a_factor_below_the_number_of_zones_reads_back_and_no_consumer_is_redirected_beyond_its_metadata() {
    let zoned = Zoned::start().await;
    let _third = Zoned::start_broker(&zoned.folder, "null", 3, "c").await;
    until(|| zoned.owner.shared.cluster.as_ref().unwrap().connects(3, 1)).await;
    let set = crate::api::replication_factor::as_config(2);
    let resource = ConfigResource::Topic("orders".to_owned());
    let altered = ConfigsAltered { resource, set, removed: Vec::new() };
    zoned.owner.shared.metadata.propose(Entry::ConfigsAltered(altered)).await.unwrap();
    for (software, replicas, read_replica) in
        [("sarama", 2, -1), ("librdkafka", 2, 3), ("apache-kafka-java", 3, 3)]
    {
        let mut client = RawClient::connect(&zoned.owner).await;
        let versions = ApiVersionsRequest::default().with_client_software_name(software.into());
        client.call(3, &versions.with_client_software_version("1".into())).await.unwrap();
        let listed =
            client.call(9, &MetadataRequest::default().with_topics(None)).await.unwrap().topics.remove(0);
        assert_eq!(
            (listed.partitions[0].replica_nodes.len(), listed.partitions[0].isr_nodes.len()),
            (replicas, replicas)
        );
        let fetched = client.call(12, &request(&[wanted(0, 0)]).with_rack_id("c".into())).await.unwrap();
        assert_eq!(fetched.responses[0].partitions[0].preferred_read_replica.0, read_replica, "{software}");
        let described = client.call(0, &DescribeTopicPartitionsRequest::default()).await.unwrap();
        assert_eq!(described.topics[0].partitions[0].replica_nodes.len(), 2);
    }
}
