//! The whole comparison against librdkafka's mock cluster, which returns one batch of a partition for each
//! fetch.

use std::time::Duration;

use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_wire::client::{Client, ClientConfig, TopicPartition};

use super::super::{
    Compared, Comparison, ComparisonLimits, ComparisonSpec, DiffMetrics, PartitionRange, Readers,
};

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const BATCH_RECORDS: i64 = 50;
const END: i64 = 500;

fn produce(bootstrap: &str, partition: i32, codec: &str) {
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("compression.codec", codec);
    // Only a full batch is sent.
    config.set("batch.num.messages", BATCH_RECORDS.to_string()).set("linger.ms", "60000");
    let producer: BaseProducer = config.create().unwrap();
    let value = "v".repeat(1_000);
    for _ in 0..END {
        producer.send(BaseRecord::<str, str>::to("views").partition(partition).payload(&value)).unwrap();
    }
    producer.flush(Duration::from_secs(60)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_of_several_brokers_are_compared_undecoded_except_for_the_sample() {
    let mock = MockCluster::new(3).unwrap();
    mock.create_topic("views", CODECS.len() as i32, 1).unwrap();
    let mut ranges = Vec::new();
    for (codec, partition) in CODECS.into_iter().zip(0..) {
        produce(&mock.bootstrap_servers(), partition, codec);
        ranges.push(PartitionRange { id: TopicPartition::new("views", partition), from: 0, to: END });
    }
    let config = ClientConfig::plaintext(&mock.bootstrap_servers());
    let client = Client::connect(config.clone(), Env::real()).await.unwrap();
    let cluster = Cluster { name: "both".into(), id: client.cluster_id(), client, config };
    let metrics = DiffMetrics::register(&prometheus::Registry::new(), "views").unwrap();
    let spec = ComparisonSpec {
        source: cluster.clone(),
        target: cluster,
        env: Env::real(),
        readers: Readers::default(),
        range_offsets: 120,
        samples_max: 1,
        metrics: metrics.clone(),
    };
    let (mut through, mut equal_records, mut stored_bytes) = ([0_i64; 5], 0_u64, [0_u64; 5]);
    let mut report = |index: usize, outcome: Compared| {
        let Compared::Range { source, equal, bytes, .. } = outcome else { panic!("a range has expired") };
        assert_eq!(source.from, through[index]);
        through[index] = source.to;
        equal_records += equal;
        stored_bytes[index] += bytes;
    };
    let limits = ComparisonLimits { bytes_per_s: 0, stop: Default::default() };
    Comparison::open(spec).unwrap().compare(&ranges, &limits, &mut report).await.unwrap();
    assert_eq!((through, equal_records), ([END; 5], 2_500));
    // librdkafka's sample touches the last two batches of the first partition.
    assert_eq!(metrics.undecoded_records.get(), 2 * (2_500 - 100));
    assert!(stored_bytes[0] > 500_000, "{stored_bytes:?}");
    assert!(stored_bytes[1..].iter().all(|bytes| (1..100_000).contains(bytes)), "{stored_bytes:?}");
}
