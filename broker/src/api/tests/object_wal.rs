//! Brokers on the object WAL: one takes over from another, and the kind of WAL changes.

use std::path::Path;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use towpath_env::Env;

use super::*;
use crate::broker::Failed;
use crate::config::BrokerConfig;
use crate::metadata::Metadata;
use crate::metadata::entry::BrokerRegistered;
use crate::storage::{StorageConfig, WalError, WalKind};

fn config(wal: WalKind, data: &Path) -> BrokerConfig {
    BrokerConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        data: data.to_owned(),
        store: Some(format!("file://{}/store", data.display())),
        wal: Some(wal),
        storage: StorageConfig { wal_lease: Duration::from_millis(400), ..StorageConfig::default() },
        ..BrokerConfig::default()
    }
}

async fn start(wal: WalKind, data: &Path) -> Broker {
    Broker::start(config(wal, data), Env::real()).await.unwrap()
}

async fn refused(wal: WalKind, data: &Path) -> String {
    Broker::start(config(wal, data), Env::real()).await.err().expect("a refusal").to_string()
}

/// The end of a partition of the one topic, as the broker has it.
fn log_end(broker: &Broker, index: i32) -> i64 {
    let image = broker.shared.metadata.image();
    let topic = image.topic("orders").unwrap();
    broker.shared.partitions.get(topic.id, index).unwrap().offsets().high_watermark
}

#[tokio::test]
async fn a_second_broker_with_the_same_id_takes_over_and_the_first_stops_answering() {
    let folder = tempfile::tempdir().unwrap();
    let first = start(WalKind::Object, folder.path()).await;
    let mut client = RawClient::connect(&first).await;
    create(&mut client, "orders", 2).await;
    for _ in 0..5 {
        assert_eq!(produce(&mut client, 0, batch(3, 100)).await.error_code, 0);
    }
    let second = start(WalKind::Object, folder.path()).await;
    assert_eq!(log_end(&second, 0), 15);
    // The first broker has not been notified. It closes the connection instead of any answer that depends on
    // state.
    let request = produce_request(name("orders"), 0, -1, Some(batch(1, 10).freeze()));
    let answer = client.call(9, &request).await.map(|mut answer| answer.responses.remove(0));
    let code = answer.map(|mut topic| topic.partition_responses.remove(0).error_code);
    assert_ne!(code, Some(0), "acknowledged");
    let mut client = RawClient::connect(&first).await;
    let topic = MetadataRequestTopic::default().with_name(Some(name("orders")));
    let request = MetadataRequest::default().with_topics(Some(Vec::from([topic])));
    assert!(client.call(9, &request).await.is_none(), "answered");
    let mut client = RawClient::connect(&first).await;
    assert!(
        client.call(0, &ApiVersionsRequest::default()).await.is_some(),
        "the response does not depend on state"
    );
    let Failed::Wal(WalError::Fenced(by)) = first.failed().await else { panic!("another failure") };
    assert_eq!((by.epoch, by.address), (1, second.address().to_string()));
    first.stop().await;
    let mut client = RawClient::connect(&second).await;
    assert_eq!(produce(&mut client, 0, batch(1, 10)).await.base_offset, 15);
    second.stop().await;
}

#[tokio::test]
async fn the_kind_of_wal_can_change_after_a_clean_stop_but_not_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let mut end = 0;
    for wal in [WalKind::Disk, WalKind::Object, WalKind::Disk, WalKind::Disk, WalKind::Object] {
        let broker = start(wal, folder.path()).await;
        let mut client = RawClient::connect(&broker).await;
        if end == 0 {
            create(&mut client, "orders", 1).await;
        }
        let produced = produce(&mut client, 0, batch(2, 50)).await;
        assert_eq!((produced.error_code, produced.base_offset), (0, end), "{wal:?}");
        end += 2;
        broker.stop().await;
    }
    // For the store, a running broker and a crashed one look the same.
    let running = start(WalKind::Object, folder.path()).await;
    let message = refused(WalKind::Disk, folder.path()).await;
    assert!(message.contains("--wal object") && message.contains("--accept-wal-loss"), "{message}");
    let mut client = RawClient::connect(&running).await;
    assert_eq!(
        produce(&mut client, 0, batch(1, 10)).await.base_offset,
        end,
        "the refused start did not fence the running broker"
    );
    running.stop().await;
    let broker = start(WalKind::Disk, folder.path()).await;
    assert_eq!(log_end(&broker, 0), end + 1);
    broker.stop().await;
}

#[tokio::test]
async fn after_a_crash_between_registration_and_start_either_wal_may_follow() {
    let folder = tempfile::tempdir().unwrap();
    let broker = start(WalKind::Disk, folder.path()).await;
    let mut client = RawClient::connect(&broker).await;
    create(&mut client, "orders", 1).await;
    produce(&mut client, 0, batch(2, 50)).await;
    broker.stop().await;
    for wal in [WalKind::Object, WalKind::Disk, WalKind::Object] {
        let url = config(wal, folder.path()).store.unwrap();
        let store = towpath_shared_log::open_store(&url).await.unwrap();
        let metadata = Metadata::open(store, Env::real(), 1).await.unwrap();
        let registered =
            BrokerRegistered { node_id: 1, host: "crashed".to_owned(), port: 1, rack: None, alone: true };
        metadata.propose(registered.into()).await.unwrap();
        metadata.close().await;
        let broker = start(wal, folder.path()).await;
        assert_eq!(log_end(&broker, 0), 2, "{wal:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn abandoning_an_object_wal_for_a_disk_wal_fences_the_running_broker() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = start(WalKind::Object, folder.path()).await;
    let mut client = RawClient::connect(&first).await;
    create(&mut client, "orders", 1).await;
    assert_eq!(produce(&mut client, 0, batch(2, 50)).await.error_code, 0);
    let store = config(WalKind::Disk, folder.path()).store;
    let abandons = BrokerConfig { store, accept_wal_loss: true, ..config(WalKind::Disk, other.path()) };
    let second = Broker::start(abandons, Env::real()).await.unwrap();
    // A record that the first broker acknowledged now would be lost.
    let request = produce_request(name("orders"), 0, -1, Some(batch(1, 10).freeze()));
    let answer = client.call(9, &request).await.map(|mut answer| answer.responses.remove(0));
    let code = answer.map(|mut topic| topic.partition_responses.remove(0).error_code);
    assert_ne!(code, Some(0), "acknowledged");
    let Failed::Wal(WalError::Fenced(by)) = first.failed().await else { panic!("another failure") };
    assert_eq!((by.epoch, by.address), (1, second.address().to_string()));
    first.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn the_disk_wal_of_a_running_broker_is_not_abandoned_for_an_object_wal() {
    let folder = tempfile::tempdir().unwrap();
    let running = start(WalKind::Disk, folder.path()).await;
    let abandons = BrokerConfig { accept_wal_loss: true, ..config(WalKind::Object, folder.path()) };
    let refused = Broker::start(abandons.clone(), Env::real()).await.err().expect("a refusal").to_string();
    assert!(refused.contains("in use by another broker"), "{refused}");
    let mut client = RawClient::connect(&running).await;
    create(&mut client, "orders", 1).await;
    assert_eq!(produce(&mut client, 0, batch(1, 10)).await.error_code, 0, "the running broker is unaffected");
    drop(client);
    running.stop().await;
    Broker::start(abandons, Env::real()).await.unwrap().stop().await;
}

#[tokio::test]
async fn the_disk_wal_of_a_crashed_broker_is_uploaded_and_removed_before_the_object_wal_opens() {
    for (has_files, accept_wal_loss) in [(true, false), (true, true), (false, true)] {
        let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let lost = start(WalKind::Disk, folder.path()).await;
        let mut client = RawClient::connect(&lost).await;
        create(&mut client, "orders", 1).await;
        assert_eq!(produce(&mut client, 0, batch(3, 10)).await.error_code, 0);
        let store = config(WalKind::Disk, folder.path()).store;
        let elsewhere = |wal| BrokerConfig { store: store.clone(), ..config(wal, other.path()) };
        let refused = Broker::start(elsewhere(WalKind::Object), Env::real()).await.err().expect("a refusal");
        assert!(refused.fix().unwrap().contains("--accept-wal-loss"), "{refused}");
        // As after a machine crash: the files are not sealed, and no process has the folder locked.
        let wal = other.path().join("wal");
        std::fs::create_dir_all(&wal).unwrap();
        for file in std::fs::read_dir(folder.path().join("wal")).unwrap().map(Result::unwrap) {
            if has_files && file.file_name().to_string_lossy().ends_with(".wal") {
                std::fs::copy(file.path(), wal.join(file.file_name())).unwrap();
            }
        }
        let switching = BrokerConfig { accept_wal_loss, ..elsewhere(WalKind::Object) };
        let broker = Broker::start(switching, Env::real()).await.unwrap();
        let end = if has_files { 3 } else { 0 };
        assert_eq!(produce(&mut RawClient::connect(&broker).await, 0, batch(1, 10)).await.base_offset, end);
        let left = Vec::from_iter(std::fs::read_dir(&wal).unwrap().map(|file| file.unwrap().file_name()));
        assert_eq!(left, ["lock"]);
        broker.stop().await;
        // A disk WAL can follow again.
        let broker = Broker::start(elsewhere(WalKind::Disk), Env::real()).await.unwrap();
        assert_eq!(log_end(&broker, 0), end + 1);
        broker.stop().await;
        lost.stop().await;
    }
}

#[tokio::test]
async fn a_second_start_on_one_data_folder_is_refused_and_the_running_broker_unaffected() {
    let folder = tempfile::tempdir().unwrap();
    let running = start(WalKind::Disk, folder.path()).await;
    assert!(refused(WalKind::Disk, folder.path()).await.contains("in use by another broker"));
    // So is a start with the same store and another folder.
    let other = tempfile::tempdir().unwrap();
    let store = config(WalKind::Disk, folder.path()).store;
    let elsewhere = BrokerConfig { store, ..config(WalKind::Disk, other.path()) };
    let refused = Broker::start(elsewhere, Env::real()).await.err().expect("a refusal").to_string();
    assert!(refused.contains("the store expects disk WAL"), "{refused}");
    assert_eq!(running.shared.metadata.refresh().await.unwrap().broker_epoch(1), 0);
    running.stop().await;
}
