//! Two services share the group ID `ranker`: one consumes `views`, and the other `carts`. Neither hides the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use tokio::task::JoinHandle;
use towpath_api::{MigrateBody, OperationView, Request, exit};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::Risk;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, GROUP};
use towpath_tests::mirroring::produce;
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, describe_groups, offset_commit, offset_delete,
};

use super::{Target, done, ended, partition, raised, start, status_of};
use crate::{FAMILY, LIMIT, request};

/// The consumers fail on a record of this partition of `views`, and never commit it.
const STUCK: i32 = 1;

/// A member of the group, which consumes until it is stopped or dropped.
struct Instance {
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Instance {
    async fn join(cluster: &Cluster, protocol: &str, name: &str, topic: &str) -> Instance {
        let mut config = rdkafka::ClientConfig::new();
        config.set("bootstrap.servers", cluster.address.to_string()).set("group.id", GROUP);
        config.set("client.id", name).set("group.protocol", protocol).set("fetch.wait.max.ms", "50");
        config.set("auto.commit.interval.ms", "300").set("enable.auto.offset.store", "false");
        if protocol == "classic" {
            config.set("heartbeat.interval.ms", "900");
        }
        let consumer: BaseConsumer = config.create().unwrap();
        consumer.subscribe(&[topic]).unwrap();
        let stop = Arc::<AtomicBool>::default();
        let stopped = stop.clone();
        let task = tokio::task::spawn_blocking(move || {
            while !stopped.load(Ordering::Relaxed) {
                if let Some(Ok(record)) = consumer.poll(Duration::from_millis(50))
                    && record.partition() != STUCK
                {
                    // The partition may have been revoked.
                    let _ = consumer.store_offset_from_message(&record);
                }
            }
        });
        let instance = Instance { stop, task };
        let joined = wait::until("the member to join", LIMIT, async || {
            let group = describe_groups(&cluster.client, &[GROUP]).await?.remove(GROUP).and_then(Result::ok);
            Ok(group.filter(|group| group.members.iter().any(|member| member.client_id == name)))
        });
        joined.await.unwrap();
        instance
    }

    /// A consumer whose broker has stopped may never close.
    async fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await.unwrap();
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The group has consumed ten records of each partition. It no longer subscribes to `legacy`, which has ten more.
async fn linked(kind: Target) -> Estate {
    let estate = start(kind).await;
    let source = &estate.source.client;
    for (topic, partitions, records) in [("carts", 1, 10), ("views", 2, 10), ("legacy", 1, 20)] {
        create_topic(source, NewTopic::new(topic, partitions)).await.unwrap();
        for index in 0..partitions {
            let id = TopicPartition::new(topic, index);
            produce(source, &id, records).await.unwrap();
            let offsets = [(id, CommittedOffset { offset: 10, leader_epoch: -1, metadata: None })].into();
            offset_commit(source, GROUP, &CommitAs::NonMember, &offsets).await.unwrap();
        }
    }
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: modern\ntopics: [carts, views, legacy]\n\
         link: {{ sync_interval: 500ms }}\ngroups: [{{ name: {GROUP}, pause_max: 30s, freshness_max: 3s }}]\n\
         gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    );
    done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    done(estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    estate
}

async fn cut_over(estate: &Estate, request: Request) -> OperationView {
    estate.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request).await.unwrap().ended().await
}

/// A dry run.
async fn complete(estate: &Estate, request: Request) -> OperationView {
    let request = Request { dry_run: true, ..request.allowing(Risk::NoStop) };
    estate.service.complete(FAMILY, GROUP, &request).await.unwrap().ended().await
}

async fn assert_blocks_completion(estate: &Estate, alarm: &Alarm) {
    let blocked = complete(estate, request()).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert!(blocked.problem.as_ref().unwrap().contains(&alarm.fix.text), "{blocked:#?}");
    done(complete(estate, request().allowing(Risk::MembersReady)).await);
}

fn state_of(estate: &Estate) -> GroupState {
    estate.service.family(FAMILY).unwrap().movers[GROUP].record().state
}

async fn waits_for_the_second_service(kind: Target, protocol: &str) {
    let estate = linked(kind).await;
    let (source, target) = (&estate.source, &estate.target);
    let old_views = Instance::join(source, protocol, "old-views", "views").await;
    let old_carts = Instance::join(source, protocol, "old-carts", "carts").await;
    let first = Instance::join(target, protocol, "new-views-1", "views").await;
    let second = Instance::join(target, protocol, "new-views-2", "views").await;
    let blocked = cut_over(&estate, Request { dry_run: true, ..request() }).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert!(blocked.problem.as_ref().unwrap().contains("members-ready"), "{blocked:#?}");
    assert!(format!("{blocked:?}").contains("subscribe to carts"), "{blocked:#?}");

    estate.service.migrate(FAMILY, &MigrateBody::default(), &request()).await.unwrap();
    old_views.stop().await;
    let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::GroupStopped).await;
    assert!(alarm.cause.contains("stopped consuming views"), "{alarm}");
    assert!(alarm.fix.text.contains("consumers of carts") && !alarm.stops_migration(), "{alarm}");
    let waits = status_of(&estate.service).next.unwrap().waiting_for;
    assert!(waits.iter().any(|wait| wait.reason.ends_with("subscribe to carts")), "{waits:?}");
    assert_eq!(state_of(&estate), GroupState::OnSource);

    let new_carts = Instance::join(target, protocol, "new-carts", "carts").await;
    let has_moved = async || Ok((state_of(&estate) == GroupState::OnTarget).then_some(()));
    wait::until("the cutover", LIMIT, has_moved).await.unwrap();
    ended(&estate.service, |alarm| alarm.kind == AlarmKind::GroupStopped).await;
    tokio::join!(old_carts.stop(), first.stop(), second.stop(), new_carts.stop());
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_group_moves_to_the_bundled_broker_when_each_topic_has_a_member() {
    waits_for_the_second_service(Target::Bundled, "classic").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_group_moves_to_kafka_when_each_topic_has_a_member() {
    waits_for_the_second_service(Target::Kafka, "classic").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kip_848_group_moves_when_each_topic_has_a_member() {
    waits_for_the_second_service(Target::Bundled, "consumer").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_is_left_behind_or_gone_is_named() {
    let estate = linked(Target::Bundled).await;
    let old_carts = Instance::join(&estate.source, "classic", "old-carts", "carts").await;
    let views = Instance::join(&estate.target, "classic", "new-views", "views").await;
    let moved = cut_over(&estate, request().allowing(Risk::MembersReady)).await;
    done(moved.clone());
    produce(&estate.source.client, &partition("carts"), 5).await.unwrap();
    let alarm = raised(&estate.service, |alarm| alarm.starvation.is_some()).await;
    assert_eq!(alarm.starvation.unwrap().topics, ["carts"]);
    let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::GroupStopped).await;
    assert!(alarm.cause.contains("stopped consuming carts"), "{alarm}");
    assert!(moved.steps.iter().any(|step| step.text.contains("no consumer of carts")), "{moved:#?}");

    old_carts.stop().await;
    let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::GroupWithoutMembers).await;
    assert!(alarm.cause.contains("subscribes to carts,"), "{alarm}");
    assert!(alarm.fix.text.contains("--delete-offsets --group ranker --topic carts"), "{alarm}");
    assert_eq!(alarm.subject.topic.as_deref(), Some("carts"));
    assert_blocks_completion(&estate, &alarm).await;

    let is_recorded = async || {
        let ledger = &estate.service.family(FAMILY).unwrap().link.ledger;
        Ok(ledger.with_open_alarms(|open| open.all().iter().any(|it| it.key() == alarm.key())).then_some(()))
    };
    wait::until("the evidence to have the alarm", LIMIT, is_recorded).await.unwrap();
    let estate = estate.restarted().await;
    assert_blocks_completion(&estate, &alarm).await;
    raised(&estate.service, |it| it.key() == alarm.key()).await;

    offset_delete(&estate.target.client, GROUP, &[partition("carts")]).await.unwrap();
    ended(&estate.service, |_| true).await;
    done(complete(&estate, request()).await);
    views.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_stuck_partition_blocks_the_completion_and_aborted_records_do_not() {
    let estate = linked(Target::Bundled).await;
    let source = &estate.source.client;
    let views = Instance::join(&estate.target, "classic", "views", "views").await;
    let carts = Instance::join(&estate.target, "classic", "carts", "carts").await;
    done(cut_over(&estate, request()).await);
    let mut producer = Producer::new(source, "till", Protocol::V1, LIMIT);
    producer.init().await.unwrap();
    producer.send(&[(partition("carts"), vec![("key".into(), "value".into())])].into()).await.unwrap();
    producer.abort().await.unwrap();
    for index in [0, STUCK] {
        produce(source, &TopicPartition::new("views", index), 5).await.unwrap();
    }
    let mover = estate.service.family(FAMILY).unwrap().movers[GROUP].clone();
    let blocked =
        wait::until("the partition to be overdue", LIMIT, async || Ok(mover.check_progress().err()));
    blocked.await.unwrap();
    let request = Request { dry_run: true, ..request() };
    let problem =
        estate.service.complete(FAMILY, GROUP, &request).await.unwrap().ended().await.problem.unwrap();
    assert!(problem.contains("since its cutover in views-1, although"), "{problem}");
    assert!(problem.contains("raise groups[ranker].freshness_max"), "{problem}");
    drop(mover);
    tokio::join!(views.stop(), carts.stop());
    estate.stop().await;
}
