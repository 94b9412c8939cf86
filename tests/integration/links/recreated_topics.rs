//! Offsets belong to a topic ID: topics that are deleted, created again or retired during a migration.

use kafka_protocol::messages::ApiKey;
use towpath_api::{OperationView, Request, exit};
use towpath_linker::producers::Direct;
use towpath_linker_base::state::Entry as JournalEntry;
use towpath_plans::alarms::{AlarmKind, FixAction};
use towpath_plans::evidence::{Body, Entry};
use towpath_plans::gates::Risk;
use towpath_plans::topics::identity::{LinkedTopic, TopicPhase};
use towpath_plans::topics::restart::{Restart, TargetAction};
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::Estate;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, ConfigChange, ConfigResource, NewTopic, OffsetSpec, alter_configs,
    create_topic, delete_topics, describe_topic_configs, list_offset, offset_commit, offset_fetch_all,
};

use crate::starvation::{Target, done, ended, partition, raised, with_moved_group, with_moved_producers};
use crate::{FAMILY, LIMIT, request};

const TARGETS: [Target; 2] = [Target::Bundled, Target::Kafka];

async fn commit(client: &Client, offset: i64) {
    let offsets = [(partition("views"), CommittedOffset { offset, leader_epoch: -1, metadata: None })].into();
    let results = offset_commit(client, "ranker", &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(results.values().all(Result::is_ok), "{results:?}");
}

async fn committed(client: &Client) -> Option<i64> {
    offset_fetch_all(client, "ranker", false).await.unwrap().get(&partition("views")).map(|at| at.offset)
}

async fn await_end(client: &Client, end: i64) {
    let reached = wait::until("the end offset", LIMIT, async || {
        let listed = list_offset(client, &partition("views"), OffsetSpec::Latest).await?;
        Ok((listed.offset == end).then_some(()))
    });
    reached.await.unwrap();
}

async fn delete(client: &Client) {
    assert!(delete_topics(client, &["views"]).await.unwrap().values().all(Result::is_ok));
}

async fn recreate(client: &Client, records: usize) {
    delete(client).await;
    create_topic(client, NewTopic::new("views", 1)).await.unwrap();
    produce(client, &partition("views"), records).await.unwrap();
}

async fn resume(estate: &Estate, request: Request) -> OperationView {
    let request = request.allowing(Risk::Recreated.of("views"));
    estate.service.resume(FAMILY, Vec::new(), &request).await.unwrap().ended().await
}

async fn move_group(estate: &Estate, verb: MoveKind, group: &str) -> OperationView {
    let request = Request { accept_outage: true, accept_memberless: true, ..request() };
    estate.service.move_groups(verb, FAMILY, Some(group), &request).await.unwrap().ended().await
}

async fn cut_over_producers(estate: &Estate) {
    let (request, direct) = (request(), Direct { accept: true, ..Direct::default() });
    done(
        estate
            .service
            .move_producers(MoveKind::Cutover, FAMILY, direct, &request)
            .await
            .unwrap()
            .ended()
            .await,
    );
}

async fn evidence(estate: &Estate) -> Vec<Body> {
    let lines = estate.service.family(FAMILY).unwrap().link.ledger.lines().await.unwrap();
    lines.iter().map(|line| serde_json::from_str::<Entry>(&line.json).unwrap().body).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gets_no_offset_of_the_old_topic_and_one_command_continues_with_the_new_one() {
    for kind in TARGETS {
        let estate = with_moved_group(kind).await;
        let (source, target) = (&estate.source.client, &estate.target.client);
        commit(target, 6).await;
        let diff = async || estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
        done(diff().await);
        recreate(source, 25).await;
        let blocked = move_group(&estate, MoveKind::Rollback, "ranker").await;
        assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
        assert!(blocked.problem.unwrap().contains("re-created on the source"));
        commit(target, 7).await;
        let at_start = wait::until("the start of the new topic on the source", LIMIT, async || {
            Ok((committed(source).await == Some(0)).then_some(()))
        });
        at_start.await.unwrap();

        let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::MirrorHalted).await;
        assert_eq!(
            alarm.fix.command,
            Some(FixAction::Resume.of(FAMILY).accepting(Risk::Recreated.of("views")))
        );
        assert_ne!(diff().await.exit_code, Some(exit::DONE));
        let last_end = evidence(&estate).await.iter().rev().find_map(|body| match body {
            Body::DiffVerdict { partitions, .. } => Some(partitions[0].offsets.as_ref()?.source.to),
            _ => None,
        });
        assert_eq!(last_end, Some(10), "the offsets of the new topic are no gap in the old one");
        let blocked = resume(&estate, request()).await;
        assert!(blocked.problem.unwrap().contains("views-0: 3 offsets from offset 7 were not consumed"));
        let accepting = request().allowing(Risk::Loss.of("views-0"));
        done(resume(&estate, Request { dry_run: true, ..accepting.clone() }).await);
        assert_eq!(committed(target).await, Some(7));
        done(resume(&estate, accepting.clone()).await);
        assert!(estate.service.journal().recorded().families[FAMILY].link.halts.is_empty());
        await_end(target, 25).await;
        assert_eq!(committed(target).await, Some(0));
        assert!(
            evidence(&estate).await.iter().any(|body| matches!(body, Body::Lost { from: 7, to: 10, .. }))
        );

        commit(target, 20).await;
        done(resume(&estate, accepting).await);
        done(diff().await);
        done(move_group(&estate, MoveKind::Rollback, "ranker").await);
        assert_eq!(committed(source).await, Some(20));
        done(estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);
        estate.stop().await;
    }
}

/// Leaves the journal as a crash does after the command has decided to replace the target's ten records.
async fn with_interrupted_restart() -> Estate {
    let estate = with_moved_group(Target::Kafka).await;
    recreate(&estate.source.client, 4).await;
    let noticed = wait::until("the journal's record of the new topic", LIMIT, async || {
        let topic = estate.service.journal().recorded().families[FAMILY].topics.get("views").cloned();
        Ok(topic.filter(|topic| topic.phase == TopicPhase::SourceGone))
    });
    let topic = noticed.await.unwrap();
    let restart = Restart {
        is_source_recreated: true,
        target: TargetAction::Replace { deleted_id: Some(topic.target_id), ends: vec![10] },
        groups: vec!["ranker".into()],
        losses: Vec::new(),
        summary: "topic views is replaced".into(),
    };
    let topic = LinkedTopic { phase: TopicPhase::Restarting(restart), ..topic };
    let topics = [("views".to_owned(), Some(topic))].into();
    estate
        .service
        .journal()
        .append(JournalEntry::Topics { family: FAMILY.to_owned(), topics })
        .await
        .unwrap();
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_start_finishes_a_restart_that_has_crashed_after_the_deletion() {
    let estate = with_interrupted_restart().await;
    estate.service.close().await;
    delete(&estate.target.client).await;
    let estate = estate.restarted().await;
    await_end(&estate.target.client, 4).await;
    assert_eq!(committed(&estate.target.client).await, Some(0));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_arrive_after_the_command_are_not_deleted() {
    let estate = with_interrupted_restart().await;
    produce(&estate.target.client, &partition("views"), 3).await.unwrap();
    let estate = estate.restarted().await;
    raised(&estate.service, |alarm| alarm.cause.contains("has received records on the target")).await;
    await_end(&estate.target.client, 13).await;
    let blocked = resume(&estate, request()).await;
    assert_eq!(blocked.overrides, [Risk::Loss.of("views-0")], "{blocked:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_admits_writes_again_if_a_crashed_restart_cannot_continue() {
    let estate = with_interrupted_restart().await;
    estate.service.close().await;
    let rejection = [ConfigChange::Set("max.message.bytes".into(), "78".into())];
    alter_configs(&estate.target.client, &ConfigResource::Topic("views".into()), &rejection).await.unwrap();
    delete(&estate.source.client).await;
    let estate = estate.restarted().await;
    produce(&estate.target.client, &partition("views"), 1).await.unwrap();
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_rejects_writes_before_its_topic_is_deleted() {
    let estate = with_moved_group(Target::Kafka).await;
    let target = &estate.target.client;
    commit(target, 10).await;
    recreate(&estate.source.client, 4).await;
    let deletion = estate.target.pause_requests(ApiKey::DeleteTopics);
    let late_write = async {
        deletion.await_first().await;
        let configs =
            describe_topic_configs(target, &["views"]).await.unwrap().remove("views").unwrap().unwrap();
        // A lower limit would reject transaction markers too.
        assert_eq!(configs["max.message.bytes"].value.as_deref(), Some("78"));
        assert!(produce(target, &partition("views"), 1).await.is_err());
        deletion.release();
    };
    let (resumed, ()) = tokio::join!(resume(&estate, request()), late_write);
    done(resumed);
    await_end(target, 4).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_does_not_pass_while_a_partition_is_halted_or_a_topic_is_not_mirrored() {
    let estate = with_moved_group(Target::Bundled).await;
    let diff = async |estate: &Estate| {
        estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await.exit_code
    };
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    let replicator = mirror.partition(&partition("views")).unwrap().replicator;
    mirror.halt_until_restart(&replicator, "a test has halted it".into(), "restart the service".into());
    drop(mirror);
    assert_eq!(diff(&estate).await, Some(exit::GATE_INCONCLUSIVE));
    delete(&estate.target.client).await;
    let estate = estate.restarted().await;
    assert_eq!(diff(&estate).await, Some(exit::GATE_INCONCLUSIVE));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_producer_cutover_the_new_records_follow_the_old_ones_on_the_target() {
    let estate = with_moved_producers().await;
    let (source, target) = (&estate.source.client, &estate.target.client);
    commit(target, 10).await;
    recreate(source, 4).await;
    let blocked = move_group(&estate, MoveKind::Rollback, "ranker").await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    done(resume(&estate, request()).await);
    await_end(target, 14).await;
    assert_eq!(committed(target).await, Some(10));
    done(move_group(&estate, MoveKind::Rollback, "ranker").await);
    assert_eq!(committed(source).await, Some(0));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_the_target_has_deleted_returns_only_with_the_command() {
    let estate = with_moved_group(Target::Bundled).await;
    let target = &estate.target.client;
    delete(target).await;
    raised(&estate.service, |alarm| alarm.cause.contains("views was deleted on the target")).await;
    assert!(target.metadata(&["views"]).await.unwrap().topics["views"].error.is_some());
    done(resume(&estate, request()).await);
    await_end(target, 10).await;
    assert_eq!(committed(target).await, Some(0));
    ended(&estate.service, |alarm| alarm.kind == AlarmKind::MirrorHalted).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_both_clusters_have_deleted_ends_and_needs_no_override() {
    let estate = with_moved_group(Target::Kafka).await;
    let (source, target) = (&estate.source.client, &estate.target.client);
    done(move_group(&estate, MoveKind::Cutover, "audit").await);
    cut_over_producers(&estate).await;
    delete(target).await;
    raised(&estate.service, |alarm| alarm.cause.contains("views was deleted on the target")).await;
    delete(source).await;
    let retired = wait::until("the end of the topic", LIMIT, async || {
        let record = estate.service.journal().recorded().families[FAMILY].clone();
        let has_ended = record.topics["views"].phase == TopicPhase::Retired && record.link.halts.is_empty();
        Ok((has_ended && estate.service.family(FAMILY).is_ok()).then_some(()))
    });
    retired.await.unwrap();
    assert!(evidence(&estate).await.iter().any(|body| matches!(body, Body::TopicEnded { .. })));
    // The clusters have no ACLs.
    let request = request().allowing(Risk::NoStop);
    done(estate.service.complete_family(FAMILY, &request).await.unwrap().ended().await);
    for cluster in [source, target] {
        assert!(cluster.metadata(&["views"]).await.unwrap().topics["views"].error.is_some());
    }
    estate.stop().await;
}
