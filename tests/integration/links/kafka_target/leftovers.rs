//! A group with committed offsets for a topic that it no longer consumes.

use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::member::Member;
use super::{Estate, FAMILY, GROUP, TOPIC, assert_done, partition, request};

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_of_a_topic_without_a_subscriber_does_not_block_the_cutover() {
    let estate = Estate::start(&[("retention.ms", "3600000")]).await;
    let source = &estate.source.client;
    produce(source, &partition(), 10).await.unwrap();
    estate.commit(3).await;
    create_topic(source, NewTopic::new("current", 1).with_config("retention.ms", "-1")).await.unwrap();
    produce(source, &TopicPartition::new("current", 0), 10).await.unwrap();
    let member = Member::join(&estate.source, "old", "range", &["current"]).await;
    member.await_delivered(10).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}, current]\n\
         groups: [{{ name: {GROUP}, pause_max: 20s }}]\ngates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    );
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    member.stop().await;
    estate.stop().await;
}
