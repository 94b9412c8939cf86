//! The diff of a topic whose records are deleted in many partitions at once, as Kafka Streams purges a
//! repartition topic.

use towpath_linker_base::cluster::Cluster;
use towpath_linker_mirror::diff::{Compared, ComparisonLimits, PartitionRange};
use towpath_tests::diffing::comparison_of;
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_wire::client::admin::{NewTopic, create_topic, delete_records};
use towpath_wire::client::{ClientConfig, TopicPartition};

const PARTITIONS: i32 = 32;

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_does_not_fail_the_comparison_of_the_remaining_records() {
    let folder = tempfile::tempdir().unwrap();
    let broker = broker(folder.path(), 0).await.unwrap();
    let address = broker.address().to_string();
    let client = connect(&address).await.unwrap();
    create_topic(&client, NewTopic::new("purged", PARTITIONS)).await.unwrap();
    let starts: Vec<_> = (0..PARTITIONS).map(|index| (TopicPartition::new("purged", index), 5)).collect();
    for (id, _) in &starts {
        produce(&client, id, 10).await.unwrap();
    }
    delete_records(&client, &starts).await.unwrap();
    let cluster = Cluster {
        name: "both".into(),
        id: client.cluster_id(),
        client,
        config: ClientConfig::plaintext(&address),
    };
    let comparison = comparison_of(&cluster, &cluster).unwrap();
    let terms = ComparisonLimits { bytes_per_s: 0, stop: Default::default() };
    // Each round gives an error of the first comparison another chance to reach the second.
    for _ in 0..50 {
        let (mut next, mut compared) = ([0; PARTITIONS as usize], 0);
        while next.iter().any(|offset| *offset < 10) {
            let left = starts.iter().zip(next).filter(|(_, from)| *from < 10);
            let ranges: Vec<_> =
                left.map(|((id, _), from)| PartitionRange { id: id.clone(), from, to: 10 }).collect();
            let mut report = |index: usize, outcome| {
                next[ranges[index].id.partition as usize] = match outcome {
                    Compared::Expired(range) => range.to,
                    Compared::Range { source, found, .. } => {
                        assert_eq!(found, []);
                        compared += source.records;
                        source.to
                    }
                }
            };
            comparison.compare(&ranges, &terms, &mut report).await.unwrap();
        }
        assert_eq!(compared, 5 * PARTITIONS as u64);
    }
    broker.stop().await;
}
