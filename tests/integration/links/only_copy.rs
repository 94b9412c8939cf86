//! An administrator frees the source's disks after the producer cutover. The target then has the only copy of the
//! records, and keeps it whatever follows.

use serde_json::json;
use towpath_api::{OperationView, Request, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, serve_in, service_config};
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, ConfigChange, ConfigResource, NewTopic, OffsetSpec, alter_configs,
    create_topic, delete_records, describe_topic_configs, list_offset, offset_commit, offset_fetch_all,
};

use crate::starvation::{Target, done, ended, partition, raised, with_moved_group};
use crate::{FAMILY, LIMIT, request};

pub(crate) const TOPIC: &str = "views";
pub(crate) const RETENTION: &str = "retention.ms";
pub(crate) const HOUR: &str = "3600000";
const DEFAULT_WEEK: &str = "604800000";
pub(crate) const MONTH: &str = "2592000000";
pub(crate) const KINDS: [Target; 2] = [Target::Bundled, Target::Kafka];

pub(crate) async fn start(kind: Target) -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), false).await;
    let data = folder.path().join("target");
    let target = match kind {
        Target::Bundled => Cluster::without_proxy(&data, source.forwarding_config()).await,
        Target::Kafka => Cluster::start(&data, true).await,
    };
    let clusters =
        json!({ "legacy": { "bootstrap": source.address }, "modern": { "bootstrap": target.address } });
    let service = serve_in(folder.path(), &service_config(folder.path(), clusters, 200)).await;
    Estate { source, target, service, folder }
}

/// The topic keeps its records for a month. It has two expired records, and then eight new ones.
pub(crate) async fn linked(kind: Target) -> Estate {
    let estate = start(kind).await;
    create_topic(&estate.source.client, NewTopic::new(TOPIC, 1).with_config(RETENTION, MONTH)).await.unwrap();
    let mut expired = BatchBuilder::new(0);
    for _ in 0..2 {
        expired.append(Env::real().now_ms() - 40 * 86_400_000, None, Some(b"old"), &[]);
    }
    estate.source.produce(expired).await;
    link(&estate).await;
    append(&estate, 8).await;
    estate
}

fn plan() -> String {
    format!(
        "family: {FAMILY}\nsource: legacy\ntarget: modern\ntopics: [{TOPIC}]\ngroups: []\n\
         gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
    )
}

pub(crate) async fn link(estate: &Estate) {
    done(estate.service.link("plan.yaml", &plan(), &request()).await.unwrap().ended().await);
    done(estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
}

pub(crate) async fn cut_over(kind: Target) -> Estate {
    let estate = linked(kind).await;
    move_producers(&estate, MoveKind::Cutover).await;
    estate
}

pub(crate) async fn move_producers(estate: &Estate, kind: MoveKind) {
    let direct = Direct { accept: true, ..Direct::default() };
    done(estate.service.move_producers(kind, FAMILY, direct, &request()).await.unwrap().ended().await);
}

/// Produces to the source, and waits until the records are mirrored and compared.
pub(crate) async fn append(estate: &Estate, count: usize) {
    let end = produce(&estate.source.client, &partition(TOPIC), count).await.unwrap() + count as i64;
    await_offset(&estate.target, OffsetSpec::Latest, end).await;
    done(estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
}

pub(crate) async fn compare(estate: &Estate) {
    estate.service.family(FAMILY).unwrap().link.topic_sync.sync_topics().await.unwrap();
}

/// The target's log start offset once the link has acted. One fetch reports a deletion, a comparison approves it,
/// and the next append carries it to the bundled broker.
pub(crate) async fn settled_log_start(estate: &Estate) -> i64 {
    append(estate, 1).await;
    compare(estate).await;
    append(estate, 1).await;
    log_start(&estate.target, TOPIC).await
}

async fn log_start(cluster: &Cluster, topic: &str) -> i64 {
    list_offset(&cluster.client, &partition(topic), OffsetSpec::Earliest).await.unwrap().offset
}

pub(crate) async fn commit(cluster: &Cluster, topic: &str, offset: i64) {
    let offsets = [(partition(topic), CommittedOffset { offset, leader_epoch: -1, metadata: None })].into();
    let results = offset_commit(&cluster.client, "ranker", &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(results.values().all(Result::is_ok), "{results:?}");
}

/// The source has purged up to offset 8, and a group on the target delays that at offset 3.
async fn with_delayed_purge() -> Estate {
    let estate = with_moved_group(Target::Kafka).await;
    commit(&estate.target, TOPIC, 3).await;
    purge(&estate.source, 8).await;
    await_offset(&estate.target, OffsetSpec::Earliest, 3).await;
    estate
}

pub(crate) async fn await_offset(cluster: &Cluster, spec: OffsetSpec, offset: i64) {
    let reached = wait::until("the offset", LIMIT, async || {
        Ok((list_offset(&cluster.client, &partition(TOPIC), spec).await?.offset == offset).then_some(()))
    });
    reached.await.unwrap();
}

pub(crate) async fn purge(cluster: &Cluster, before: i64) {
    let outcomes = delete_records(&cluster.client, &[(partition(TOPIC), before)]).await.unwrap();
    assert!(outcomes.values().all(Result::is_ok), "{outcomes:?}");
}

pub(crate) async fn set_retention(cluster: &Cluster, value: Option<&str>) {
    let change = match value {
        Some(value) => ConfigChange::Set(RETENTION.into(), value.into()),
        None => ConfigChange::Unset(RETENTION.into()),
    };
    alter_configs(&cluster.client, &ConfigResource::Topic(TOPIC.into()), &[change]).await.unwrap();
}

pub(crate) async fn retention(cluster: &Cluster) -> String {
    let mut described = describe_topic_configs(&cluster.client, &[TOPIC]).await.unwrap();
    described.remove(TOPIC).unwrap().unwrap()[RETENTION].value.clone().unwrap()
}

pub(crate) fn is_only_copy(alarm: &Alarm) -> bool {
    alarm.kind == AlarmKind::ChangeNotFollowed && alarm.cause.starts_with("only the target has")
}

fn has_step(view: &OperationView, text: &str) -> bool {
    view.steps.iter().any(|step| step.text.contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_does_not_repeat_a_purge_of_the_inactive_source() {
    for kind in KINDS {
        let estate = cut_over(kind).await;
        purge(&estate.source, 6).await;
        move_producers(&estate, MoveKind::Rollback).await;
        assert_eq!(settled_log_start(&estate).await, 2);

        // A later deletion would include the kept records.
        let estate = estate.restarted().await;
        purge(&estate.source, 8).await;
        assert_eq!(settled_log_start(&estate).await, 2);
        raised(&estate.service, |alarm| is_only_copy(alarm) && alarm.fix.text.contains("\"offset\":8")).await;

        purge(&estate.target, 8).await;
        ended(&estate.service, is_only_copy).await;
        purge(&estate.source, 9).await;
        await_offset(&estate.target, OffsetSpec::Earliest, 9).await;
        set_retention(&estate.source, Some(HOUR)).await;
        compare(&estate).await;
        assert_eq!(retention(&estate.target).await, HOUR);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_rollback_nor_a_new_link_copies_the_inactive_sources_shorter_retention() {
    for kind in KINDS {
        let estate = cut_over(kind).await;
        set_retention(&estate.source, Some(HOUR)).await;
        move_producers(&estate, MoveKind::Rollback).await;
        compare(&estate).await;
        assert_eq!(retention(&estate.target).await, MONTH);

        // The source applies its retention only now.
        purge(&estate.source, 6).await;
        assert_eq!(settled_log_start(&estate).await, 2);
        raised(&estate.service, |alarm| alarm.cause.contains("was changed on the source only")).await;

        let cancelled = estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await;
        assert!(has_step(&cancelled, "only the target has 4 offsets"), "{cancelled:#?}");
        done(cancelled);
        link(&estate).await;
        assert_eq!(settled_log_start(&estate).await, 2);
        assert_eq!(retention(&estate.target).await, MONTH);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_override_gets_the_agreed_retention_and_not_the_sources() {
    for kind in KINDS {
        let estate = cut_over(kind).await;
        for on_source in [HOUR, DEFAULT_WEEK] {
            set_retention(&estate.source, Some(on_source)).await;
            set_retention(&estate.target, None).await;
            compare(&estate).await;
            assert_eq!(retention(&estate.target).await, MONTH);
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_complete_name_purged_records_but_no_expired_ones() {
    for kind in KINDS {
        let estate = cut_over(kind).await;
        let dry_run = Request { dry_run: true, ..request() };
        let complete = async || estate.service.complete_family(FAMILY, &dry_run).await.unwrap().ended().await;
        purge(&estate.source, 2).await;
        assert!(!has_step(&complete().await, "only the target has"));
        assert!(
            !status::family(&estate.service.family(FAMILY).unwrap()).alarm_details.iter().any(is_only_copy)
        );

        purge(&estate.source, 6).await;
        let completion = complete().await;
        assert!(has_step(&completion, "only the target has 4 offsets of views"), "{completion:#?}");
        let alarm = raised(&estate.service, is_only_copy).await;
        assert!(
            alarm.fix.text.contains("kafka-delete-records.sh") && alarm.fix.text.contains("\"offset\":6")
        );
        purge(&estate.target, 6).await;
        ended(&estate.service, is_only_copy).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_evidence_has_a_repeated_purge_but_no_expiry() {
    for kind in KINDS {
        let estate = linked(kind).await;
        for (before, entries) in [(2, 0), (6, 1)] {
            purge(&estate.source, before).await;
            await_offset(&estate.target, OffsetSpec::Earliest, before).await;
            let evidence = estate.service.family(FAMILY).unwrap().link.ledger.bundle().await.unwrap();
            assert_eq!(evidence.matches("not known to have expired").count(), entries);
            assert_eq!(evidence.matches("deletes 4 offsets on the target: views-0 2 to 5").count(), entries);
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_loss_does_not_empty_a_partition_with_the_only_copy() {
    let estate = cut_over(Target::Bundled).await;
    set_retention(&estate.source, Some(HOUR)).await;
    move_producers(&estate, MoveKind::Rollback).await;
    done(estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    produce(&estate.source.client, &partition(TOPIC), 5).await.unwrap();
    purge(&estate.source, 12).await;
    let resume = async |lost| estate.service.resume(FAMILY, lost, &request()).await.unwrap().ended().await;
    done(resume(Vec::new()).await);
    raised(&estate.service, |alarm| alarm.kind == AlarmKind::MirrorHalted).await;

    let blocked = resume(vec![partition(TOPIC)]).await;
    assert_eq!(blocked.exit_code, Some(exit::FAILED), "{blocked:#?}");
    assert!(blocked.problem.unwrap().contains("only the target has 8 offsets"));
    compare(&estate).await;
    purge(&estate.target, 10).await;
    done(resume(vec![partition(TOPIC)]).await);
    await_offset(&estate.target, OffsetSpec::Latest, 15).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_examination_with_an_earlier_retention_permits_no_deletion() {
    let estate = with_delayed_purge().await;
    estate.target.rules.lock().denies_fetches = true;
    set_retention(&estate.source, Some(MONTH)).await;
    compare(&estate).await;
    commit(&estate.target, TOPIC, 8).await;
    compare(&estate).await;
    assert_eq!(log_start(&estate.target, TOPIC).await, 3);
    estate.target.rules.lock().denies_fetches = false;
    await_offset(&estate.target, OffsetSpec::Earliest, 8).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_does_not_record_a_delayed_purge_again() {
    let estate = with_delayed_purge().await.restarted().await;
    commit(&estate.target, TOPIC, 8).await;
    await_offset(&estate.target, OffsetSpec::Earliest, 8).await;
    let evidence = estate.service.family(FAMILY).unwrap().link.ledger.bundle().await.unwrap();
    assert_eq!(evidence.matches("not known to have expired").count(), 1);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repartition_topic_keeps_the_only_copy_of_unprocessed_records() {
    const REPARTITION: &str = "ranker-by-key-repartition";
    let estate = start(Target::Kafka).await;
    let id = partition(REPARTITION);
    create_topic(&estate.source.client, NewTopic::new(REPARTITION, 1)).await.unwrap();
    produce(&estate.source.client, &id, 10).await.unwrap();
    commit(&estate.source, REPARTITION, 3).await;
    let plan = plan()
        .replace(&format!("[{TOPIC}]"), &format!("[{REPARTITION}]"))
        .replace("groups: []", "groups: [{ streams: ranker }]");
    done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    done(estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    let synced = wait::until("the synced offset", LIMIT, async || {
        let offsets = offset_fetch_all(&estate.target.client, "ranker", false).await?;
        Ok(offsets.get(&id).is_some_and(|at| at.offset == 3).then_some(()))
    });
    synced.await.unwrap();
    done(estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);

    // A new link does not know which cluster was active at this deletion.
    delete_records(&estate.source.client, &[(id, 6)]).await.unwrap();
    done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    let deleted = wait::until("the deletion of the processed records", LIMIT, async || {
        let start = log_start(&estate.target, REPARTITION).await;
        Ok((start > 0).then_some(start))
    });
    assert_eq!(deleted.await.unwrap(), 3);
    raised(&estate.service, is_only_copy).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_takes_the_sources_direct_writes_only_with_their_copies() {
    let estate = cut_over(Target::Bundled).await;
    let id = partition(TOPIC);
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    // The source has direct writes at 10 to 12 and at 15. Their copies follow the target's records 10 and 11.
    produce(&estate.source.client, &id, 3).await.unwrap();
    produce(&estate.target.client, &id, 2).await.unwrap();
    await_offset(&estate.source, OffsetSpec::Latest, 15).await;
    produce(&estate.source.client, &id, 1).await.unwrap();
    let detected = wait::until("the direct writes", LIMIT, async || {
        let waiting =
            mirror.partition(&id).unwrap().replicator.mapping().unwrap().lock().strays(Side::Source);
        Ok(waiting.filter(|offsets| offsets.end == 16))
    });
    detected.await.unwrap();
    done(estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await);

    purge(&estate.target, 12).await;
    await_offset(&estate.source, OffsetSpec::Earliest, 10).await;
    let dry_run = Request { dry_run: true, ..request() };
    let completion = estate.service.complete_family(FAMILY, &dry_run).await.unwrap().ended().await;
    purge(&estate.target, 16).await;
    await_offset(&estate.source, OffsetSpec::Earliest, 16).await;
    assert!(format!("{completion:?}").contains("(source offsets 13 to 14)"), "{completion:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_link_after_a_purge_needs_no_decision_about_offsets() {
    let estate = linked(Target::Kafka).await;
    purge(&estate.source, 6).await;
    await_offset(&estate.target, OffsetSpec::Earliest, 6).await;
    done(estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);
    done(estate.service.link("plan.yaml", &plan(), &request()).await.unwrap().ended().await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fix_of_a_halt_does_not_delete_a_topic_with_the_only_copy() {
    let estate = cut_over(Target::Kafka).await;
    purge(&estate.source, 6).await;
    move_producers(&estate, MoveKind::Rollback).await;
    raised(&estate.service, is_only_copy).await;
    estate.target.rules.lock().end_max = Some(8);
    let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::MirrorHalted).await;
    assert!(
        alarm.fix.text.contains("keep the target topic") && !alarm.fix.text.contains("delete"),
        "{alarm}"
    );
    estate.stop().await;
}
