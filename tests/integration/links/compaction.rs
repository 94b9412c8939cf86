//! Mirror topics are compacted, and the diff tells compaction from a difference.

use std::time::Duration;

use bytes::BytesMut;
use tokio_util::sync::CancellationToken;
use towpath_api::{Outcome, exit};
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker::link::topics::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC};
use towpath_linker::producers::Direct;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_mirror::diff::{Compared, ComparisonLimits, PartitionRange};
use towpath_plans::diff::{Difference, DifferenceKind};
use towpath_plans::gates::Verdict;
use towpath_plans::transition::MoveKind;
use towpath_tests::diffing::comparison_of;
use towpath_tests::mirroring::{RawLog, broker, connect, ends, produce};
use towpath_tests::wait;
use towpath_wire::batch::{BatchBuilder, ControlKind};
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, ClientConfig, To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};

use super::own_writes::{first_partition, forwarding};
use super::{FAMILY, LIMIT, Sides, request};

async fn record_count(client: &Client) -> anyhow::Result<i32> {
    Ok(RawLog::read(client, &first_partition()).await?.views().map(|batch| batch.record_count()).sum())
}

/// Waits until the target ends at `end` and has one record of each of the three keys; then the diff must
/// pass.
async fn expect_compacted(sides: &Sides, target: &Client, end: i64) {
    wait::until("the target to be compacted", LIMIT, async || {
        Ok((ends(target, "views").await? == [end] && record_count(target).await? == 3).then_some(()))
    })
    .await
    .unwrap();
    let compared = sides.service.diff(FAMILY, true, &request()).await.unwrap().ended().await;
    let has_passed =
        matches!(&compared.outcome, Some(Outcome::Diff(report)) if report.verdict == Verdict::Pass);
    assert!(has_passed, "{compared:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_compacts_while_it_is_mirrored_and_while_it_is_written_back() {
    let topic = NewTopic::new("views", 1)
        .with_config("cleanup.policy", "compact")
        .with_config("min.cleanable.dirty.ratio", "0");
    let eager = |config: &mut BrokerConfig| {
        config.storage.segment_age_max = Duration::from_millis(20);
        config.storage.compact_interval = Duration::from_millis(20);
        config.storage.compact_dirty_bytes_min = 0;
    };
    let (sides, source, target) = forwarding(topic, eager).await;
    for _ in 0..4 {
        produce(&target, &first_partition(), 3).await.unwrap();
    }
    expect_compacted(&sides, &target, 12).await;

    let moved = sides.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request()).await;
    let moved = moved.unwrap().ended().await;
    assert_eq!(moved.exit_code, Some(exit::DONE), "{moved:#?}");
    for _ in 0..4 {
        produce(&target, &first_partition(), 3).await.unwrap();
    }
    // The link reports what it has written back whenever it compares the topics.
    let link = sides.service.family(FAMILY).unwrap().link.clone();
    wait::until("the records to be written back", LIMIT, async || {
        link.topic_sync.sync_topics().await?;
        Ok((ends(&source, "views").await? == [24] && record_count(&target).await? == 3).then_some(()))
    })
    .await
    .unwrap();
    expect_compacted(&sides, &target, 24).await;
    assert_eq!(record_count(&source).await.unwrap(), 24, "the source has every record");
    drop(link);
    sides.stop().await;
}

/// One batch of a log that a test lays out itself.
#[derive(Clone, Copy)]
pub(super) enum Entry {
    Value(&'static str),
    InTransaction(&'static str),
    Abort,
    Commit,
    /// An offset without a record.
    Removed,
}

/// Writes a compacted mirror topic whose offsets are the indexes of `log`.
pub(super) async fn lay_out(cluster: &Cluster, topic: &str, log: &[Entry]) {
    // Recent and the same on both sides: the broker's own cleaner leaves so few bytes alone until they are
    // `segment.ms` old.
    static NOW_MS: std::sync::LazyLock<i64> = std::sync::LazyLock::new(|| Env::real().now_ms());
    let source_topic_id = uuid::Uuid::from_u128(7);
    let mirror = NewTopic::new(topic, 1)
        .with_config("cleanup.policy", "compact")
        .with_config(MIRROR_LINK, "link")
        .with_config(MIRROR_SOURCE_CLUSTER, "elsewhere")
        .with_config(MIRROR_SOURCE_TOPIC, source_topic_id.to_string());
    create_topic(&cluster.client, mirror).await.unwrap();
    let mut records = BytesMut::new();
    for (entry, offset) in log.iter().zip(0..) {
        let with_key = |mut batch: BatchBuilder, key: &str| {
            batch.append(*NOW_MS, Some(key.as_bytes()), Some(offset.to_string().as_bytes()), &[]);
            batch
        };
        let batch = match *entry {
            Entry::Value(key) => with_key(BatchBuilder::new(offset), key),
            Entry::InTransaction(key) => {
                with_key(BatchBuilder::new(offset).producer(1, 0, 0).transactional(), key)
            }
            Entry::Abort => BatchBuilder::end_transaction(offset, ControlKind::Abort, 1, 0, 0, *NOW_MS),
            Entry::Commit => BatchBuilder::end_transaction(offset, ControlKind::Commit, 1, 0, 0, *NOW_MS),
            Entry::Removed => continue,
        };
        records.extend_from_slice(&batch.build().unwrap());
    }
    let partition = MirrorAppendPartition { log_end: -1, records: records.freeze(), ..Default::default() };
    let request = MirrorAppendRequest {
        link: "link".into(),
        source_cluster_id: "elsewhere".into(),
        timeout_ms: 30_000,
        topics: vec![MirrorAppendTopic { name: topic.into(), source_topic_id, partitions: vec![partition] }],
    };
    let response = cluster.client.mirror_append(To::Leader(topic.into(), 0), &request).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].log_end, log.len() as i64, "{response:?}");
}

pub(super) async fn cluster(name: &str, broker: &Broker) -> Cluster {
    let address = broker.address().to_string();
    let client = connect(&address).await.unwrap();
    Cluster { name: name.into(), id: client.cluster_id(), client, config: ClientConfig::plaintext(&address) }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_accepts_what_a_cleaner_removes_and_nothing_else() {
    use Entry::{Abort, Commit, InTransaction, Removed, Value};
    let folder = tempfile::tempdir().unwrap();
    let legacy = broker(&folder.path().join("source"), 0).await.unwrap();
    let towpath = broker(&folder.path().join("target"), 0).await.unwrap();
    let (source, target) = (cluster("legacy", &legacy).await, cluster("towpath", &towpath).await);
    let comparison = comparison_of(&source, &target).unwrap();
    let diff = async |topic: &str, at_source: &[Entry], at_target: &[Entry]| {
        tokio::join!(lay_out(&source, topic, at_source), lay_out(&target, topic, at_target));
        let range = PartitionRange { id: TopicPartition::new(topic, 0), from: 0, to: at_target.len() as i64 };
        let (terms, mut differences) =
            (ComparisonLimits { bytes_per_s: 0, stop: CancellationToken::new() }, None);
        let mut report = |_: usize, compared: Compared| match compared {
            Compared::Range { found, .. } => {
                differences = Some(Vec::from_iter(found.into_iter().map(|one| one.difference)))
            }
            other => panic!("{other:?}"),
        };
        comparison.compare(&[range], &terms, &mut report).await?;
        Ok::<_, LinkerError>(differences.unwrap())
    };

    let whole = [Value("a"), InTransaction("a"), Abort, Value("z")];
    let cleaned = [Value("a"), Removed, Abort, Value("z")];
    assert_eq!(diff("aborted-cleaned-at-target", &whole, &cleaned).await.unwrap(), []);
    assert_eq!(diff("aborted-cleaned-at-source", &cleaned, &whole).await.unwrap(), []);

    let without_marker = [Value("a"), Removed, Removed, Value("z")];
    assert_eq!(diff("marker-cleaned", &whole, &without_marker).await.unwrap(), []);
    for (topic, marker) in [("marker-altered", Commit), ("marker-lost", Removed)] {
        let found = diff(topic, &whole, &[Value("a"), InTransaction("a"), marker, Value("z")]).await.unwrap();
        let sentences = Vec::from_iter(found.iter().map(ToString::to_string));
        assert_eq!(sentences, ["offset 2 is altered: transaction marker"], "{topic}");
    }

    let ahead = [Removed, Value("z"), Value("a")];
    assert_eq!(diff("overwritten-beyond-the-mirror", &ahead, &[Value("a"), Value("z")]).await.unwrap(), []);

    let lost = [Removed, InTransaction("a"), Abort, Value("z")];
    let missing = Difference { offset: 0, kind: DifferenceKind::Missing };
    assert_eq!(diff("aborted-overwrites-nothing", &whole, &lost).await.unwrap(), [missing]);

    let open = [InTransaction("t"), Value("a"), Value("z")];
    let error = diff("undecided", &open, &[InTransaction("t"), Removed, Value("z")]).await.unwrap_err();
    assert!(error.to_string().contains("a transaction is open from offset 0"), "{error}");
    towpath.stop().await;
    legacy.stop().await;
}
