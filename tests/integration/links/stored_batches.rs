//! The diff compares the stored bytes of compressed batches, and still finds what differs inside them.

use bytes::BytesMut;
use towpath_broker::Broker;
use towpath_linker::link::topics::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_mirror::diff::{Compared, ComparisonLimits, PartitionRange};
use towpath_plans::diff::DigestKind;
use towpath_tests::diffing::comparison_of;
use towpath_tests::mirroring::{broker, connect};
use towpath_wire::batch::{BatchBuilder, Codec, TimestampType};
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{ClientConfig, To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};

/// Each has the partition with its index.
const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const BATCH_RECORDS: i64 = 50;
const END: i64 = 500;
/// The base offset of the batch that a fault changes.
const FAULTY: i64 = 250;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    Value,
    BaseTimestamp,
    TimestampType,
    Transactional,
}

fn log(codec: Codec, fault: Fault) -> BytesMut {
    let mut log = BytesMut::new();
    for base_offset in (0..END).step_by(BATCH_RECORDS as usize) {
        let fault = if base_offset == FAULTY { fault } else { Fault::None };
        let mut batch = BatchBuilder::new(base_offset).codec(codec);
        match fault {
            Fault::TimestampType => batch = batch.timestamp_type(TimestampType::LogAppendTime),
            Fault::Transactional => batch = batch.producer(1, 0, 0).transactional(),
            Fault::None | Fault::Value | Fault::BaseTimestamp => {}
        }
        // Far in the future, so that retention keeps the records.
        let timestamp_ms = 4_000_000_000_000 + i64::from(fault == Fault::BaseTimestamp);
        for offset in base_offset..base_offset + BATCH_RECORDS {
            let value = if fault == Fault::Value && offset == FAULTY + 7 { [2; 1_000] } else { [1; 1_000] };
            batch.append(timestamp_ms, None, Some(&value), &[]);
        }
        log.extend_from_slice(&batch.build().unwrap());
    }
    log
}

async fn lay_out(cluster: &Cluster, topic: &str, fault: Fault) {
    let source_topic_id = uuid::Uuid::from_u128(7);
    let mirror = NewTopic::new(topic, CODECS.len() as i32)
        .with_config(MIRROR_LINK, "link")
        .with_config(MIRROR_SOURCE_CLUSTER, "elsewhere")
        .with_config(MIRROR_SOURCE_TOPIC, source_topic_id.to_string());
    create_topic(&cluster.client, mirror).await.unwrap();
    let partitions = CODECS.into_iter().zip(0..).map(|(codec, index)| MirrorAppendPartition {
        index,
        log_end: -1,
        records: log(codec, fault).freeze(),
        ..Default::default()
    });
    let request = MirrorAppendRequest {
        link: "link".into(),
        source_cluster_id: "elsewhere".into(),
        timeout_ms: 30_000,
        topics: vec![MirrorAppendTopic {
            name: topic.into(),
            source_topic_id,
            partitions: partitions.collect(),
        }],
    };
    let response = cluster.client.mirror_append(To::Leader(topic.into(), 0), &request).await.unwrap();
    assert!(response.topics[0].partitions.iter().all(|partition| partition.log_end == END), "{response:?}");
}

async fn cluster(name: &str, broker: &Broker) -> Cluster {
    let address = broker.address().to_string();
    let client = connect(&address).await.unwrap();
    Cluster { name: name.into(), id: client.cluster_id(), client, config: ClientConfig::plaintext(&address) }
}

/// The outcomes of one partition, summed up.
#[derive(Clone, Debug, Default)]
struct Sum {
    through: i64,
    equal: u64,
    different: Vec<i64>,
    offsets_as_stored: i64,
    bytes: u64,
}

async fn compared(source: &Cluster, target: &Cluster, fault: Fault) -> (Vec<Sum>, Result<(), LinkerError>) {
    let topic = format!("{fault:?}");
    tokio::join!(lay_out(source, &topic, Fault::None), lay_out(target, &topic, fault));
    let range = |partition| PartitionRange { id: TopicPartition::new(&topic, partition), from: 0, to: END };
    let ranges: Vec<PartitionRange> = (0..CODECS.len() as i32).map(range).collect();
    let mut sums = vec![Sum::default(); ranges.len()];
    let mut report = |index: usize, outcome| {
        let Compared::Range { source, found, bytes, equal, .. } = outcome else { panic!("{outcome:?}") };
        let sum = &mut sums[index];
        assert_eq!(source.from, sum.through, "outcomes have no holes");
        sum.through = source.to;
        sum.equal += equal;
        sum.different.extend(found.iter().map(|found| found.difference.offset));
        sum.bytes += bytes;
        if source.kind == DigestKind::Batches {
            sum.offsets_as_stored += source.to - source.from;
        }
    };
    let terms = ComparisonLimits { bytes_per_s: 0, stop: Default::default() };
    let result = comparison_of(source, target).unwrap().compare(&ranges, &terms, &mut report).await;
    (sums, result)
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_batches_are_not_decoded_and_each_fault_in_one_is_found_at_its_offset() {
    let folder = tempfile::tempdir().unwrap();
    let legacy = broker(&folder.path().join("source"), 0).await.unwrap();
    let towpath = broker(&folder.path().join("target"), 0).await.unwrap();
    let (source, target) = (cluster("legacy", &legacy).await, cluster("towpath", &towpath).await);

    let (sums, result) = compared(&source, &target, Fault::None).await;
    result.unwrap();
    assert!(sums.iter().all(|sum| sum.equal == END as u64), "{sums:?}");
    assert_eq!(sums[0].offsets_as_stored, END - 2 * BATCH_RECORDS, "the sample touches two batches");
    for (sum, codec) in sums.iter().zip(CODECS).skip(1) {
        assert_eq!(
            (sum.offsets_as_stored, sum.bytes),
            (END, log(codec, Fault::None).len() as u64),
            "{codec:?}"
        );
    }

    let whole_batch = FAULTY..FAULTY + BATCH_RECORDS;
    for (fault, offsets) in [
        (Fault::Value, FAULTY + 7..FAULTY + 8),
        (Fault::BaseTimestamp, whole_batch.clone()),
        (Fault::TimestampType, whole_batch),
        (Fault::Transactional, FAULTY..FAULTY + 1),
    ] {
        let (sums, result) = compared(&source, &target, fault).await;
        result.unwrap();
        for sum in sums {
            assert_eq!(sum.different, Vec::from_iter(offsets.clone()), "{fault:?}");
            assert_eq!(sum.equal as usize + sum.different.len(), END as usize, "{fault:?}");
        }
    }
    towpath.stop().await;
    legacy.stop().await;
}
