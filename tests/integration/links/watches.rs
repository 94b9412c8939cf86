//! The conditions of gates are watched after the move.

use rdkafka::consumer::{BaseConsumer, Consumer};
use towpath_env::Env;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, NewTopic, alter_configs, create_topic, delete_records,
    describe_topic_configs,
};

use crate::kafka_target::member::Member;
use crate::only_copy::{KINDS, TOPIC, commit, compare, cut_over, set_retention};
use crate::starvation::{Target, ended, partition, raised, with_moved_group};
use crate::{FAMILY, LIMIT};

const TIMESTAMP_TYPE: &str = "message.timestamp.type";

fn is(kind: AlarmKind) -> impl Fn(&Alarm) -> bool {
    move |alarm| alarm.kind == kind
}

async fn set_timestamp_type(cluster: &Cluster, value: &str) {
    let change = ConfigChange::Set(TIMESTAMP_TYPE.into(), value.into());
    alter_configs(&cluster.client, &ConfigResource::Topic(TOPIC.into()), &[change]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn log_append_time_on_the_source_after_the_producer_cutover_raises_an_alarm() {
    for kind in KINDS {
        let estate = cut_over(kind).await;
        set_timestamp_type(&estate.source, "LogAppendTime").await;
        let alarm = raised(&estate.service, is(AlarmKind::WriteBackConfig)).await;
        assert!(alarm.cause.contains("message.timestamp.type=LogAppendTime"), "{alarm}");
        assert!(alarm.fix.text.contains("--add-config message.timestamp.type=CreateTime"), "{alarm}");

        let estate = estate.restarted().await;
        raised(&estate.service, is(AlarmKind::WriteBackConfig)).await;
        compare(&estate).await;
        let mut described = describe_topic_configs(&estate.target.client, &[TOPIC]).await.unwrap();
        let on_target = described.remove(TOPIC).unwrap().unwrap();
        assert_eq!(on_target[TIMESTAMP_TYPE].value.as_deref(), Some("CreateTime"));

        set_timestamp_type(&estate.source, "CreateTime").await;
        ended(&estate.service, |_| true).await;

        // No fix may lead to the same harm.
        set_timestamp_type(&estate.target, "LogAppendTime").await;
        let alarm = raised(&estate.service, is(AlarmKind::ChangeNotFollowed)).await;
        assert!(!alarm.fix.text.contains("LogAppendTime on the source"), "{alarm}");
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_source_topic_that_a_moved_groups_pattern_may_select_raises_an_alarm() {
    for kind in KINDS {
        let estate = with_moved_group(kind).await;
        let member = Member::join(&estate.target, "ranker-1", "range", &["^views.*"]).await;
        for topic in ["orders-eu", "views-eu"] {
            create_topic(&estate.source.client, NewTopic::new(topic, 1)).await.unwrap();
            produce(&estate.source.client, &partition(topic), 3).await.unwrap();
        }
        let alarm = raised(&estate.service, is(AlarmKind::SimilarTopic)).await;
        assert_eq!(alarm.subject.topic.as_deref(), Some("views-eu"), "{alarm}");
        assert!(alarm.cause.contains("ranker"), "{alarm}");

        let recorded = wait::until("the alarm's evidence", LIMIT, async || {
            let evidence = estate.service.family(FAMILY)?.link.ledger.bundle().await?;
            Ok(evidence.contains("similar_topic").then_some(()))
        });
        recorded.await.unwrap();
        delete_records(&estate.source.client, &[(partition("views-eu"), 1)]).await.unwrap();
        let estate = estate.restarted().await;
        let link = estate.service.family(FAMILY).unwrap().link.clone();
        raised(&estate.service, is(AlarmKind::SimilarTopic)).await;
        link.other_topics.refresh(&link).await.unwrap();
        assert!(link.other_topics.alarms().iter().any(is(AlarmKind::SimilarTopic)));
        member.stop().await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reported_pattern_of_a_kip_848_member_replaces_the_guess_from_names() {
    let estate = with_moved_group(Target::Bundled).await;
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", estate.target.address.to_string()).set("group.id", "ranker");
    let member: BaseConsumer = config.set("group.protocol", "consumer").create().unwrap();
    member.subscribe(&["^(views|orders-.*)"]).unwrap();
    for topic in ["views-eu", "orders-eu"] {
        create_topic(&estate.source.client, NewTopic::new(topic, 1)).await.unwrap();
        produce(&estate.source.client, &partition(topic), 3).await.unwrap();
    }
    let alarm = raised(&estate.service, is(AlarmKind::SimilarTopic)).await;
    assert_eq!(alarm.subject.topic.as_deref(), Some("orders-eu"), "{alarm}");
    assert!(alarm.cause.contains("the subscription pattern of ranker selects"), "{alarm}");
    let mut alarms = estate.service.family(FAMILY).unwrap().link.other_topics.alarms();
    alarms.retain(is(AlarmKind::SimilarTopic));
    assert_eq!(alarms.len(), 1, "{alarms:?}");
    // librdkafka can wait forever if it serves an assignment after its group has closed.
    let (closing, closed) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || drop((member, closing)));
    let _ = tokio::time::timeout(std::time::Duration::from_secs(10), closed).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_window_that_ends_soon_raises_an_alarm() {
    const HOUR_MS: i64 = 3_600_000;
    let estate = with_moved_group(Target::Kafka).await;
    let mut old = BatchBuilder::new(0);
    old.append(Env::real().now_ms() - 30 * HOUR_MS, None, Some(b"old"), &[]);
    estate.source.produce(old).await;
    commit(&estate.target, TOPIC, 10).await;
    set_retention(&estate.source, Some(&(32 * HOUR_MS).to_string())).await;
    // A service reads the retention at its start, and then only rarely.
    let estate = estate.restarted().await;
    let alarm = raised(&estate.service, is(AlarmKind::RollbackWindow)).await;
    assert!(alarm.cause.contains("views-0") && alarm.subject.group.as_deref() == Some("ranker"), "{alarm}");
    estate.stop().await;
}
