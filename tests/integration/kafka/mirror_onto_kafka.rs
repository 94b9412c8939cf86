//! The mirror onto an Apache Kafka that checks, recompresses and loses records.

use towpath_env::Env;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::{CAUGHT_UP_MAX, Link, RawLog, broker, connect, produce};
use towpath_wire::batch::{BatchBuilder, Codec};
use towpath_wire::client::admin::{ConfigChange, ConfigResource, NewTopic, alter_configs, create_topic};
use towpath_wire::client::{Records, To, TopicPartition};

const TOPIC: &str = "views";

#[tokio::test(flavor = "multi_thread")]
async fn an_old_batch_that_expands_is_mirrored_and_a_truncated_target_halts() {
    let options = KafkaOptions::new("3.9.1").property("compression.type", "uncompressed");
    let mut kafka = Kafka::start_with(options).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let bundled = broker(folder.path(), 0).await.unwrap();
    let source = connect(&bundled.address().to_string()).await.unwrap();
    let target = connect(&kafka.bootstrap()).await.unwrap();
    let id = TopicPartition::new(TOPIC, 0);
    create_topic(&source, NewTopic::new(TOPIC, 1)).await.unwrap();

    // An hour old, and 6 MB when it is decompressed.
    let mut batch = BatchBuilder::new(0).codec(Codec::Zstd);
    (0..600).for_each(|_| batch.append(Env::real().now_ms() - 3_600_000, None, Some(&[7; 10_000]), &[]));
    let records = Records { topic: TOPIC.into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let leader = source.connection(To::Leader(TOPIC.into(), 0)).await.unwrap();
    let pending = leader.begin_produce(-1, CAUGHT_UP_MAX, [&records]).await.unwrap();
    pending.wait_within(CAUGHT_UP_MAX).await.unwrap();
    let bound = ConfigChange::Set("message.timestamp.before.max.ms".into(), "60000".into());
    alter_configs(&source, &ConfigResource::Topic(TOPIC.into()), &[bound]).await.unwrap();
    assert_eq!(produce(&source, &id, 3).await.unwrap(), 600);

    let link = Link::start(&source, &target, &[TOPIC]).await.unwrap();
    link.caught_up(&source, &target, &[TOPIC]).await.unwrap();

    // A crash that loses the last batch, which had not reached the disk.
    let last = RawLog::read(&target, &id).await.unwrap().views().last().unwrap();
    kafka.kill(0).await.unwrap();
    let segment = kafka.data_path(0).join(format!("{id}/{:020}.log", 0));
    let segment = std::fs::File::options().write(true).open(segment).unwrap();
    segment.set_len(segment.metadata().unwrap().len() - last.size_bytes() as u64).unwrap();
    kafka.start_again().await.unwrap();
    let reason = link.halted(TOPIC).await.unwrap();
    assert!(reason.contains(&format!("offsets {} to 602 are lost", last.base_offset())), "{reason}");
    link.stop().await.unwrap();
    bundled.stop().await;
}
