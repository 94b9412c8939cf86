//! The mirror and the diff read from the replica in their rack, and from the leader when that replica fails
//! or a move waits.

use std::collections::BTreeMap;

use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::Side;
use towpath_linker_mirror::diff::{Compared, ComparisonLimits, PartitionRange};
use towpath_tests::diffing::comparison_of;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::{CAUGHT_UP_MAX, Link, LinkOptions, broker, connect, produce, same_bytes};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, TopicPartition};

const TOPIC: &str = "views";

/// Writes about 2 MB, and returns the end offset.
async fn write(client: &Client, id: &TopicPartition) -> i64 {
    let mut end = 0;
    for _ in 0..50 {
        end = produce(client, id, 1_000).await.unwrap() + 1_000;
    }
    end
}

/// The bytes that each process writes during `work`, as the kernel counts them. This includes `sendfile`.
async fn sent_during(processes: [u32; 2], work: impl Future<Output = ()>) -> [u64; 2] {
    let written = |process: u32| -> u64 {
        let counters = std::fs::read_to_string(format!("/proc/{process}/io")).unwrap();
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
    };
    let before = processes.map(written);
    work.await;
    [0, 1].map(|index| written(processes[index]) - before[index])
}

/// Resumes the mirror until it reaches `end`, while no move is waiting.
async fn mirror_to(link: &Link, id: &TopicPartition, end: i64) {
    let ends = BTreeMap::from([(id.clone(), end)]);
    link.mirror.resume();
    wait::until("the mirror", CAUGHT_UP_MAX, async || {
        Ok(link.mirror.behind(Side::Source, &ends)?.is_none().then_some(()))
    })
    .await
    .unwrap();
    link.mirror.pause().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_come_from_the_follower_in_the_rack_unless_it_hangs_or_a_move_waits() {
    let options = KafkaOptions { brokers: 2, ..KafkaOptions::new("3.9.1") }
        .property("broker.rack", "zone-{node.id}")
        .property("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")
        // The leader keeps offering the follower that hangs.
        .property("broker.session.timeout.ms", "300000")
        .property("replica.lag.time.max.ms", "300000");
    let mut kafka = Kafka::start_with(options).await.unwrap();
    let admin = connect(&kafka.bootstrap()).await.unwrap();
    create_topic(&admin, NewTopic { replication_factor: 2, ..NewTopic::new(TOPIC, 1) }).await.unwrap();
    let id = TopicPartition::new(TOPIC, 0);
    produce(&admin, &id, 1).await.unwrap();
    let leader_id = admin.topic(TOPIC).await.unwrap().partitions[0].leader.unwrap() as usize;
    let follower_id = 3 - leader_id;
    let processes = [leader_id, follower_id].map(|id| kafka.process_id(id - 1).unwrap());

    let folder = tempfile::tempdir().unwrap();
    let broker = broker(folder.path(), 0).await.unwrap();
    let config = format!(
        "store: 'memory://'\ndata: unused\nclusters:\n  \
         legacy: {{ bootstrap: '{}', client_rack: zone-{follower_id} }}\n  towpath: {{ bootstrap: '{}' }}\n",
        kafka.bootstrap(),
        broker.address()
    );
    let config = ServiceConfig::parse(&config, "service.yaml").unwrap();
    let source = Cluster::connect(&config, "legacy", Side::Source, &Env::real()).await.unwrap();
    let target = Cluster::connect(&config, "towpath", Side::Target, &Env::real()).await.unwrap();
    let mut options = LinkOptions::default();
    options.limits.fetch_bytes_max = 100_000;
    let link = Link::start_with(options, &source.client, &target.client, &[TOPIC]).await.unwrap();
    link.caught_up(&source.client, &target.client, &[TOPIC]).await.unwrap();
    link.mirror.pause().await;

    let end = write(&admin, &id).await;
    let [leader, follower] = sent_during(processes, mirror_to(&link, &id, end)).await;
    assert!(follower > 3 * leader, "the mirror: leader {leader}, follower {follower}");
    let follower_bytes = link.metrics.follower_bytes.get();
    assert!((follower / 2..=follower).contains(&follower_bytes), "{follower_bytes}");

    let comparison = comparison_of(&source, &target).unwrap();
    let compare = async |bytes_per_s: u64| {
        let ranges = [PartitionRange { id: id.clone(), from: 0, to: end }];
        let terms = ComparisonLimits { bytes_per_s, stop: Default::default() };
        let mut records = 0;
        let mut count = |_: usize, outcome: Compared| {
            if let Compared::Range { equal, .. } = outcome {
                records += equal;
            }
        };
        comparison.compare(&ranges, &terms, &mut count).await.unwrap();
        assert_eq!(records, end as u64);
    };
    let [leader, follower] = sent_during(processes, compare(1 << 30)).await;
    assert!(follower > 3 * leader, "a round of the diff: leader {leader}, follower {follower}");
    let [leader, follower] = sent_during(processes, compare(0)).await;
    assert!(leader > 3 * follower, "the diff of a move: leader {leader}, follower {follower}");

    let ends = BTreeMap::from([(id.clone(), write(&admin, &id).await)]);
    let (reached, ()) =
        tokio::join!(link.mirror.reached(Side::Source, &ends), async { link.mirror.resume() });
    reached.unwrap();
    link.mirror.pause().await;
    assert_eq!(link.metrics.follower_bytes.get(), follower_bytes, "the drain of a move");

    let last = write(&admin, &id).await;
    kafka.pause(follower_id - 1).unwrap();
    mirror_to(&link, &id, last).await;
    kafka.resume(follower_id - 1).unwrap();
    same_bytes(&admin, &target.client, TOPIC).await.unwrap();
}
