//! A mirror of a topic that had no id when the link was made: its cluster spoke a protocol of before Kafka
//! 2.8.

use towpath_linker::link::topics::sync::MIRROR_SOURCE_TOPIC;
use towpath_tests::kafka::{KafkaOptions, Pool};
use towpath_tests::mirroring::{Link, broker, connect, produce, same_bytes};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, NewTopic, alter_configs, create_topic, describe_topic_configs,
};
use uuid::Uuid;

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_takes_over_the_id_that_its_topic_is_given_later_and_goes_on() {
    let kafka = Pool::shared().lease(KafkaOptions::new("3.9.1")).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let towpath = broker(folder.path(), 0).await.unwrap();
    let source = connect(&kafka.bootstrap()).await.unwrap();
    let target = connect(&towpath.address().to_string()).await.unwrap();
    let (topic, first) = ("named-later", TopicPartition::new("named-later", 0));
    create_topic(&source, NewTopic::new(topic, 1)).await.unwrap();
    produce(&source, &first, 10).await.unwrap();
    let link = Link::start(&source, &target, &[topic]).await.unwrap();
    link.caught_up(&source, &target, &[topic]).await.unwrap();
    link.stop().await.unwrap();

    // What a link of such a cluster has noted.
    let unnamed = ConfigChange::Set(MIRROR_SOURCE_TOPIC.to_owned(), Uuid::nil().to_string());
    alter_configs(&target, &ConfigResource::Topic(topic.to_owned()), &[unnamed]).await.unwrap();
    let link = Link::start(&source, &target, &[topic]).await.unwrap();
    produce(&source, &first, 10).await.unwrap();
    link.caught_up(&source, &target, &[topic]).await.unwrap();
    same_bytes(&source, &target, topic).await.unwrap();
    let configs = describe_topic_configs(&target, &[topic]).await.unwrap().remove(topic).unwrap().unwrap();
    let id = source.metadata(&[topic]).await.unwrap().topics[topic].topic_id;
    assert_eq!(configs[MIRROR_SOURCE_TOPIC].value, Some(id.to_string()));
    link.stop().await.unwrap();
    towpath.stop().await;
    Pool::shared().give_back(kafka);
}
