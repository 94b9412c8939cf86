//! A restart after a crash, on a simulated store that is 20 ms away: how long it takes, and what it logs.

use towpath_shared_log::fault::Faults;

use super::distant::{Bucket, Distant};
use super::*;
use crate::partition::tests::TOPIC;

const LEASE: Duration = Duration::from_secs(3);

/// Runs a broker at 50 records per second and cuts it off from the store. Returns the number of records.
async fn crash(bucket: &Bucket, yaml: &str, seconds: u32) -> u32 {
    let broker = bucket.start(yaml).await;
    broker.create_topic(TOPIC).await;
    let records = broker.produce(50, seconds).await;
    broker.store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    records
}

/// Starts the successor and checks that it has every record. Returns it with the time that the start took.
async fn restart(bucket: &Bucket, records: u32) -> (Distant, Duration) {
    let began = bucket.env.elapsed();
    let broker = bucket.start("").await;
    let took = bucket.env.elapsed() - began;
    let partition = broker.shared.partitions.get(TOPIC, 0).unwrap();
    assert_eq!(partition.offsets().high_watermark, i64::from(records));
    (broker, took)
}

#[tokio::test(start_paused = true)]
async fn a_restart_just_before_an_upload_and_a_checkpoint_takes_the_lease_and_at_most_a_second() {
    let bucket = Bucket::new();
    let metadata = Metadata::open(bucket.objects.clone(), bucket.env.clone(), 1).await.unwrap();
    for _ in 0..990 {
        let (host, rack) = ("localhost".to_owned(), None);
        let entry = BrokerRegistered { node_id: 1, host, port: 9092, rack, alone: true };
        metadata.propose(entry.into()).await.unwrap();
    }
    metadata.close().await;
    let records = crash(&bucket, "", 59).await;
    let (_, took) = restart(&bucket, records).await;
    assert!((LEASE..=LEASE + Duration::from_secs(1)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_restart_with_1900_slots_takes_the_lease_and_at_most_a_second_and_reads_each_slot_once() {
    let bucket = Bucket::new();
    let records = crash(&bucket, "storage: { wal_puts_per_second_max: 0 }", 38).await;
    let (broker, took) = restart(&bucket, records).await;
    assert!((LEASE..=LEASE + Duration::from_secs(1)).contains(&took), "{took:?}");
    let gets = broker.shared.objects.requests.with_label_values(&["wal", "get"]).get();
    assert!((1_900..=1_900 + 128).contains(&gets), "{gets}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_restart_logs_its_progress() {
    let bucket = Bucket::new();
    crash(&bucket, "", 10).await;
    let (_guard, log) = logged(tracing::Level::INFO);
    bucket.start_at("", Duration::from_millis(600)).await;
    let log = std::fs::read_to_string(log.path()).unwrap();
    let mut rest = log.as_str();
    for expected in [
        "checking the object store",
        "replaying the metadata log",
        "recovering the object WAL slots=8 ",
        "recovered the object WAL slots=240 records=500 ",
        "waiting for the previous broker's lease to expire",
    ] {
        rest = rest.split_once(expected).unwrap_or_else(|| panic!("no {expected:?} in order: {log}")).1;
    }
}
