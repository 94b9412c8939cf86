//! Groups that are in no plan are redeployed to the bundled broker, with librdkafka's consumers.

use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::{Message, Offset, TopicPartitionList};
use tokio::time::timeout;
use towpath_api::{Request, exit};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;

use super::complete::{DESCRIBE, GROUP, deny, with_acls};
use super::{Estate, commit, done, link, start, with_source};
use crate::{FAMILY, LIMIT, request};

/// Each group is named after the way in which it consumes.
const GROUPS: [&str; 3] = ["assign", "classic", "consumer"];
const COMMITTED: i64 = 400;

/// With `earliest`, the first record shows whether the consumer has ignored its offset on the source.
fn consumer(estate: &Estate, group: &str) -> StreamConsumer {
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", estate.target.address().to_string()).set("group.id", group);
    config.set("auto.offset.reset", "earliest");
    if group == "consumer" {
        config.set("group.protocol", "consumer");
    }
    let consumer: StreamConsumer = config.create().unwrap();
    if group == "assign" {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset("views", 0, Offset::Stored).unwrap();
        consumer.assign(&partitions).unwrap();
    } else {
        consumer.subscribe(&["views"]).unwrap();
    }
    consumer
}

async fn first_offset(consumer: &StreamConsumer) -> i64 {
    let receiving = async {
        loop {
            match consumer.recv().await {
                Ok(record) => return record.offset(),
                // librdkafka reports the failure of a request whose partitions were revoked meanwhile, and continues.
                Err(KafkaError::MessageConsumption(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(LIMIT, receiving).await.expect("the consumer still waits")
}

async fn await_alarm(estate: &Estate, groups: &[&str]) -> Alarm {
    let found = wait::until("the alarm", LIMIT, async || {
        let mut alarms = estate.service.family(FAMILY)?.alarms().into_iter();
        Ok(alarms.find(|alarm| {
            alarm.kind == AlarmKind::UnplannedGroups && alarm.cause.ends_with(&groups.join(", "))
        }))
    });
    found.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_appears_after_the_link_waits_on_the_target_and_resumes_at_its_offset_once_it_is_planned()
 {
    let estate = start().await;
    link(&estate).await;
    for group in GROUPS {
        commit(&estate.source.client, group, COMMITTED).await;
    }
    let consumers = GROUPS.map(|group| consumer(&estate, group));
    let applications = futures::future::join_all(consumers.iter().map(|consumer| async {
        assert_eq!(first_offset(consumer).await, COMMITTED);
    }));
    let lead = async {
        assert_eq!(first_offset(&consumer(&estate, "console")).await, 0);
        let alarm = await_alarm(&estate, &GROUPS).await;
        assert!(alarm.fix.text.starts_with("add them under `groups:`"), "{alarm}");
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [views]\nlink: {{ sync_interval: 500ms }}\n\
             groups: [ranker, {}]\n",
            GROUPS.join(", ")
        );
        done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
        let cut_over = async |group: &str, dry_run| {
            let request = Request { dry_run, ..request() };
            let moving = estate.service.move_groups(MoveKind::Cutover, FAMILY, Some(group), &request).await;
            moving.unwrap().ended().await
        };
        for group in GROUPS {
            let passes =
                async || Ok((cut_over(group, true).await.exit_code == Some(exit::DONE)).then_some(()));
            wait::until("the gates to pass", LIMIT, passes).await.unwrap();
            done(cut_over(group, false).await);
        }
    };
    tokio::join!(applications, lead);
    drop(consumers);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_permission_to_describe_a_group_only_one_that_the_source_does_not_list_starts() {
    let estate = with_source(with_acls()).await;
    link(&estate).await;
    commit(&estate.source.client, "assign", COMMITTED).await;
    for group in ["assign", "console"] {
        deny(&estate, DESCRIBE, GROUP, group).await;
    }
    let waiting = consumer(&estate, "assign");
    assert_eq!(first_offset(&consumer(&estate, "console")).await, 0);
    let alarm = await_alarm(&estate, &["assign"]).await;
    assert!(alarm.fix.text.contains("--operation Describe"), "{alarm}");
    assert!(futures::FutureExt::now_or_never(waiting.recv()).is_none());
    drop(waiting);
    estate.stop().await;
}
