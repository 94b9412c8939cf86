//! Another application uses the ID of a planned group on the target.

use std::time::Duration;

use towpath_linker::status;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::member::Member;
use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, request};

async fn rejection(estate: &Estate) -> String {
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\ngroups: [{{ name: {GROUP} }}]\n"
    );
    let Err(error) = estate.service.link("plan.yaml", &plan, &request()).await else {
        panic!("the plan was accepted")
    };
    error.one_line()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_is_rejected_if_a_live_or_idle_group_of_the_target_has_the_same_id() {
    let estate = Estate::start(&[]).await;
    create_topic(&estate.target.client, NewTopic::new("logs", 1)).await.unwrap();
    produce(&estate.target.client, &TopicPartition::new("logs", 0), 10).await.unwrap();
    let other = Member::join(&estate.target, "logstash", "range", &["logs"]).await;
    other.await_delivered(10).await;
    let live = rejection(&estate).await;
    assert!(live.contains("group ranker of legacy and group ranker of cluster"), "{live}");
    assert!(live.contains("subscribes to logs"), "{live}");

    other.stop().await;
    let idle = rejection(&estate).await;
    assert!(idle.contains("committed offsets for logs"), "{idle}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_application_that_joins_later_raises_an_alarm_and_is_not_a_redeploy() {
    let estate = Estate::start(&[]).await;
    create_topic(&estate.target.client, NewTopic::new("logs", 1)).await.unwrap();
    estate.link().await;
    let other = Member::join(&estate.target, "logstash", "range", &["logs"]).await;
    let counts = wait::until("the alarm", LIMIT, async || {
        let running = estate.service.family(FAMILY).unwrap();
        if !status::family(&running).alarms.iter().any(|alarm| alarm.contains("subscribes to logs")) {
            return Ok(None);
        }
        Ok(running.movers[GROUP].counts(MoveKind::Cutover, Duration::ZERO))
    })
    .await
    .unwrap();
    assert_eq!(counts.waiting, 0);
    other.stop().await;
    estate.stop().await;
}
