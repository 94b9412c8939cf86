//! The offsets, epochs and IDs that belong to one cluster: what the link translates, keeps and drops.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use tokio::task::block_in_place;
use towpath_api::outcome::ExecutedMove;
use towpath_api::{Outcome, Request};
use towpath_env::Env;
use towpath_linker::discovery::{ScanHooks, ScanOptions, scan};
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::{RawLog, produce};
use towpath_tests::wait;
use towpath_wire::batch::{BatchBuilder, ControlKind};
use towpath_wire::client::admin::{CommitAs, CommittedOffset, create_topic, offset_commit, offset_fetch_all};

use super::identical::{self, IDENTICAL, TRANSLATED};
use super::transactions::{PRODUCER, append, commit_marker, five_records, with_chosen_offsets};
use super::{
    Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request, serve, topic,
};
use crate::starvation::raised;

/// The Parallel Consumer's encoding of one unfinished record, and five finished ones after it.
const FINISHED: &str = "bgABAAU=";
const STREAM_TIME: &str = "AgAAAZtbAAAA";
const GROUPS: &str =
    "groups: [{ name: ranker, pause_max: 20s }]\ngates: { lag_max: 10m, uncompared_max: 10m }";
const FAST_SYNC: &str = "link: { sync_interval: 100ms }";

async fn commit(cluster: &Cluster, offset: i64, metadata: &str) {
    let at = CommittedOffset { offset, leader_epoch: 0, metadata: Some(metadata.into()) };
    let results =
        offset_commit(&cluster.client, GROUP, &CommitAs::NonMember, &[(partition(), at)].into()).await;
    assert!(results.unwrap().values().all(Result::is_ok));
}

/// Waits until the link has committed `offset`, and returns the metadata. The leader epoch is never copied.
async fn metadata_at(cluster: &Cluster, offset: i64) -> String {
    let copy = wait::until("the copy of the committed offset", LIMIT, async || {
        let mut committed = offset_fetch_all(&cluster.client, GROUP, false).await?;
        Ok(committed.remove(&partition()).filter(|at| at.offset == offset))
    });
    let copy = copy.await.unwrap();
    assert_eq!(copy.leader_epoch, -1);
    copy.metadata.unwrap_or_default()
}

async fn link(estate: &Estate, keys: &str) {
    identical::link(estate, &format!("{GROUPS}\n{FAST_SYNC}\n{keys}")).await;
    estate.assert_equal().await;
}

async fn moved(estate: &Estate, kind: MoveKind) -> ExecutedMove {
    let view = estate.move_group(kind).await;
    assert_done(&view);
    let Some(Outcome::Moves(outcome)) = &view.outcome else { panic!("{view:#?}") };
    outcome.moves[0].as_ref().unwrap().executed().unwrap().clone()
}

/// The source has records at offsets 0 to 4 and 6 to 10, and markers at 5 and 11.
async fn with_two_transactions() -> Estate {
    let estate = with_chosen_offsets().await;
    for batch in [five_records(0, 0), commit_marker(5), five_records(6, 5), commit_marker(11)] {
        append(&estate, batch).await;
    }
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_metadata_is_dropped_and_reported_if_only_the_following_offsets_differ() {
    let estate = with_two_transactions().await;
    commit(&estate.source, 2, FINISHED).await;
    link(&estate, TRANSLATED).await;

    let cutover = moved(&estate, MoveKind::Cutover).await;
    assert_eq!(metadata_at(&estate.target, 2).await, "");
    let redelivery = cutover.redelivery.unwrap().to_string();
    assert_eq!(redelivery, "at most 10 records redelivered; the commit metadata was not copied");
    assert!(cutover.alarms.iter().any(|alarm| alarm.contains("not copied, first views-0")), "{cutover:#?}");
    assert!(cutover.recovery_sheet.unwrap().contains("The group commits metadata"));

    commit(&estate.target, 3, FINISHED).await;
    assert_eq!(metadata_at(&estate.source, 3).await, "", "the copy for a lost target");
    let rollback = moved(&estate, MoveKind::Rollback).await;
    assert_eq!(metadata_at(&estate.source, 3).await, "");
    assert!(rollback.redelivery.unwrap().has_dropped_metadata);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constant_shift_drops_absolute_offsets_and_keeps_the_stream_time() {
    let estate = identical::starting_at(20, &[]).await;
    commit(&estate.source, 22, "finished: 24, 25").await;
    link(&estate, TRANSLATED).await;
    assert_eq!(metadata_at(&estate.target, 2).await, "");
    moved(&estate, MoveKind::Cutover).await;
    assert_eq!(metadata_at(&estate.target, 2).await, "");

    commit(&estate.target, 3, STREAM_TIME).await;
    assert_eq!(metadata_at(&estate.source, 23).await, STREAM_TIME);
    let rollback = moved(&estate, MoveKind::Rollback).await;
    assert!(!rollback.redelivery.unwrap().has_dropped_metadata);
    assert_eq!(metadata_at(&estate.source, 23).await, STREAM_TIME);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_metadata_moves_where_the_offsets_are_identical() {
    let plain = identical::starting_at(0, &[]).await;
    for (estate, keys) in [(plain, TRANSLATED), (with_two_transactions().await, IDENTICAL)] {
        commit(&estate.source, 2, FINISHED).await;
        link(&estate, keys).await;
        assert_eq!(metadata_at(&estate.target, 2).await, "", "a lost source may take listed records with it");
        let cutover = moved(&estate, MoveKind::Cutover).await;
        assert_eq!(metadata_at(&estate.target, 2).await, FINISHED, "{keys}");
        assert!(!cutover.redelivery.unwrap().has_dropped_metadata);

        commit(&estate.target, 3, FINISHED).await;
        assert_eq!(metadata_at(&estate.source, 3).await, FINISHED);
        moved(&estate, MoveKind::Rollback).await;
        assert_eq!(metadata_at(&estate.source, 3).await, FINISHED);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_metadata_is_dropped_while_it_may_list_records_of_an_open_transaction() {
    let estate = with_chosen_offsets().await;
    let mut plain = BatchBuilder::new(0);
    plain.append(Env::real().now_ms(), None, Some(b"value"), &[]);
    append(&estate, plain).await;
    commit(&estate.source, 0, FINISHED).await;
    link(&estate, TRANSLATED).await;
    append(&estate, five_records(1, 0)).await;
    moved(&estate, MoveKind::Cutover).await;
    assert_eq!(metadata_at(&estate.target, 0).await, "");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transactional_application_loses_its_metadata_only_if_the_risk_is_accepted() {
    let estate = identical::starting_at(20, &[]).await;
    commit(&estate.source, 22, FINISHED).await;
    estate.link_with("transactional_ids: [ranker-0], pause_max: 20s").await;
    estate.assert_equal().await;
    assert_fails_with(&estate.move_group(MoveKind::Cutover).await, "commit metadata of 1 partition");
    let accepting = Request { accept_outage: true, ..request().allowing(Risk::ExactlyOnce) };
    let cutover = estate.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &accepting).await;
    assert_done(&cutover.unwrap().ended().await);
    estate.stop().await;
}

fn commit_as(member: &BaseConsumer, offset: i64, metadata: &str) {
    let mut offsets = TopicPartitionList::new();
    let mut at = offsets.add_partition(TOPIC, 0);
    at.set_offset(Offset::Offset(offset)).unwrap();
    at.set_metadata(metadata);
    block_in_place(|| member.commit(&offsets, CommitMode::Sync)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_member_keeps_its_metadata_after_the_producer_cutover_or_an_alarm_reports_the_drop() {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), false).await;
    let target = Cluster::without_proxy(&folder.path().join("target"), source.forwarding_config()).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    let service = serve(&folder, &source, &target).await;
    let estate = Estate { source, target, service, folder };
    commit(&estate.source, 0, FINISHED).await;
    identical::link(&estate, "groups: [{ name: ranker, redeploy: rolling }]").await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    produce(&estate.target.client, &partition(), 5).await.unwrap();

    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", estate.target.address.to_string());
    let producer: BaseProducer = config.clone().set("transactional.id", "billing").create().unwrap();
    let member: BaseConsumer =
        config.set("group.id", GROUP).set("enable.auto.commit", "false").create().unwrap();
    member.subscribe(&[TOPIC]).unwrap();
    let poll = async || Ok(block_in_place(|| member.poll(Duration::from_millis(50))).map(|it| it.map(drop)));
    wait::until("a record", LIMIT, poll).await.unwrap().unwrap();
    let offsets = block_in_place(|| member.committed(LIMIT)).unwrap();
    let fetched = offsets.find_partition(TOPIC, 0).map(|at| (at.offset(), at.metadata().to_owned()));
    // librdkafka waits for the list, which refers to the consumer's partitions.
    drop(offsets);
    assert_eq!(fetched, Some((Offset::Offset(0), FINISHED.to_owned())));
    commit_as(&member, 1, FINISHED);
    assert_eq!(metadata_at(&estate.source, 1).await, FINISHED);

    // A `read_uncommitted` member can read this record, which is not written back before its transaction ends.
    block_in_place(|| {
        producer.init_transactions(LIMIT).unwrap();
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<str, str>::to(TOPIC).partition(0).payload("invoice")).unwrap();
        producer.flush(LIMIT).unwrap();
    });
    commit_as(&member, 2, FINISHED);
    assert_eq!(metadata_at(&estate.source, 2).await, "");
    let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::CommitMetadataDropped).await;
    assert!(alarm.cause.contains("views-0") && !alarm.stops_migration(), "{alarm}");
    assert!(alarm.fix.text.contains("towpath cutover"), "{alarm}");
    let recorded = wait::until("the alarm's evidence", LIMIT, async || {
        let evidence = estate.service.family(FAMILY)?.link.ledger.bundle().await?;
        Ok(evidence.contains("commit_metadata_dropped").then_some(()))
    });
    recorded.await.unwrap();

    block_in_place(|| producer.commit_transaction(LIMIT)).unwrap();
    // The commit of the offset after the marker succeeds only once the link has confirmed that offset.
    commit_as(&member, 7, "");
    commit_as(&member, 3, FINISHED);
    assert_eq!(metadata_at(&estate.source, 3).await, FINISHED);
    block_in_place(|| drop((member, producer)));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_finds_unknown_metadata() {
    let estate = identical::starting_at(0, &[]).await;
    for (metadata, is_unknown) in [(FINISHED, true), (STREAM_TIME, false)] {
        commit(&estate.source, 2, metadata).await;
        let options = ScanOptions { sample: Duration::ZERO, requests_per_s_max: 1_000, reads_records: false };
        let config = estate.source.client.config().clone();
        let inventory = scan("legacy", config, &Env::real(), options, ScanHooks::default()).await.unwrap();
        assert_eq!(inventory.group(GROUP).unwrap().has_unknown_metadata, is_unknown);
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_target_gets_the_headers_of_a_record_but_no_id_or_epoch_of_the_source() {
    let estate = with_chosen_offsets().await;
    let (now_ms, leader_epoch) = (Env::real().now_ms(), 6);
    let mut batch = BatchBuilder::new(0).leader_epoch(leader_epoch).producer(PRODUCER, 3, 40).transactional();
    batch.append(now_ms, None, Some(b"value"), &[(b"kafka_dlt-original-offset", Some(b"41"))]);
    append(&estate, batch).await;
    let marker = BatchBuilder::end_transaction(1, ControlKind::Commit, PRODUCER, 3, 8, now_ms);
    append(&estate, marker.leader_epoch(leader_epoch)).await;
    estate.link().await;
    estate.mirrored(Side::Source, 2).await;

    let original = RawLog::read(&estate.source.client, &partition()).await.unwrap().views().next().unwrap();
    let copies = Vec::from_iter(RawLog::read(&estate.target.client, &partition()).await.unwrap().views());
    let [copy] = &copies[..] else { panic!("the marker was copied") };
    assert_eq!(copy.records_bytes(), original.records_bytes());
    assert_ne!(copy.producer_id(), PRODUCER);
    assert_eq!((copy.producer_epoch(), copy.base_sequence(), copy.leader_epoch()), (0, 0, 0));
    let id_on =
        async |cluster: &Cluster| cluster.client.metadata(&[TOPIC]).await.unwrap().topics[TOPIC].topic_id;
    assert_ne!(id_on(&estate.source).await, id_on(&estate.target).await);
    estate.stop().await;
}
