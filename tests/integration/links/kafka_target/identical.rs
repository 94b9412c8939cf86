//! `offsets: identical`: filling, padding in both directions, and what is reported where offsets differ.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use towpath_api::{FamilyStatus, OffsetsState, Outcome, Request};
use towpath_env::Env;
use towpath_linker::link::topics::sync::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC, MIRROR_STATE, MIRRORING,
};
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::diff::OffsetClasses;
use towpath_plans::evidence::{OffsetSums, verify};
use towpath_plans::gates::{Risk, Verdict};
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::{Cluster, PausedRequests};
use towpath_tests::mirroring::produce;
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::batch::{BatchBuilder, views};
use towpath_wire::client::admin::{
    NewTopic, OffsetSpec, committed, create_topic, delete_records, describe_topic_configs, list_offset,
    may_write_transactional_ids, read_batches,
};
use towpath_wire::client::{To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};
use towpath_wording::report::report;

use super::member::Member;
use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request, topic};

pub(super) const IDENTICAL: &str = "offsets: identical";
pub(super) const TRANSLATED: &str = "offsets: translated";
/// The bundled broker reports its producer ID expiry as Kafka did before 3.4.
const KEEPS_MARKERS: (&str, &str) = ("delete.retention.ms", "604800000");

/// The source has ten records from `start` on. Like most Kafka clusters, both sides deny the service
/// WriteTxnMarkers.
pub(super) async fn starting_at(start: i64, configs: &[(&str, &str)]) -> Estate {
    let estate = Estate::start(configs).await;
    estate.source.rules.lock().denies_markers = true;
    estate.target.rules.lock().denies_markers = true;
    for _ in 0..start / 10 + 1 {
        produce(&estate.source.client, &partition(), 10).await.unwrap();
    }
    delete_before(&estate.source, start).await;
    estate
}

/// The source is a compacted topic that has records only at these offsets.
pub(super) async fn compacted(offsets: &[i64]) -> Estate {
    let id = uuid::Uuid::from_u128(7);
    let estate = Estate::start(&[
        ("cleanup.policy", "compact"),
        KEEPS_MARKERS,
        (MIRROR_LINK, "gaps"),
        (MIRROR_SOURCE_CLUSTER, "elsewhere"),
        (MIRROR_SOURCE_TOPIC, &id.to_string()),
        (MIRROR_STATE, MIRRORING),
    ])
    .await;
    let mut batch = BatchBuilder::new(0);
    for offset in offsets {
        let text = offset.to_string();
        assert!(batch.append_at(*offset, Env::real().now_ms(), Some(text.as_bytes()), Some(text.as_bytes())));
    }
    let end = offsets.last().unwrap() + 1;
    let partitions = vec![MirrorAppendPartition {
        index: 0,
        from_offset: 0,
        source_leader_epoch: 0,
        source_log_start: 0,
        source_high_watermark: end,
        log_end: end,
        records: batch.build().unwrap().freeze(),
    }];
    let request = MirrorAppendRequest {
        link: "gaps".into(),
        source_cluster_id: "elsewhere".into(),
        timeout_ms: 30_000,
        topics: vec![MirrorAppendTopic { name: TOPIC.into(), source_topic_id: id, partitions }],
    };
    estate.source.client.mirror_append(To::Leader(TOPIC.into(), 0), &request).await.unwrap();
    assert_eq!(log(&estate.source).await, 0..end);
    estate
}

fn plan(keys: &str) -> String {
    format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n{keys}\n")
}

/// Why a plan with these further keys is not linked.
pub(super) async fn rejection(estate: &Estate, keys: &str) -> String {
    let linked = estate.service.link("plan.yaml", &plan(keys), &request()).await;
    linked.map(drop).expect_err("the plan was linked").to_string()
}

/// Links a plan with these further keys, and returns the warnings.
pub(super) async fn link_as(estate: &Estate, keys: &str, request: &Request) -> String {
    let linked = estate.service.link("plan.yaml", &plan(keys), request).await.unwrap().ended().await;
    assert_done(&linked);
    let Some(Outcome::Link(outcome)) = linked.outcome else { panic!("{linked:#?}") };
    outcome.warnings.join("\n")
}

pub(super) async fn link(estate: &Estate, keys: &str) -> String {
    link_as(estate, keys, &request()).await
}

pub(super) async fn delete_before(cluster: &Cluster, offset: i64) {
    delete_records(&cluster.client, &[(partition(), offset)])
        .await
        .unwrap()
        .remove(&partition())
        .unwrap()
        .unwrap();
}

pub(super) async fn log(cluster: &Cluster) -> Range<i64> {
    let offset = async |spec| list_offset(&cluster.client, &partition(), spec).await.unwrap().offset;
    offset(OffsetSpec::Earliest).await..offset(OffsetSpec::Latest).await
}

pub(super) async fn values(cluster: &Cluster, only_committed: bool) -> BTreeMap<i64, Option<Bytes>> {
    let (mut unread, mut values) = (log(cluster).await, BTreeMap::new());
    let start = unread.start;
    while let Some(read) =
        read_batches(&cluster.client, &partition(), unread.clone(), only_committed).await.unwrap()
    {
        unread.start = views(&read.records).map_while(Result::ok).last().unwrap().next_offset();
        for batch in committed(read.records, read.aborted) {
            values
                .extend(batch.records(1 << 20).unwrap().map(Result::unwrap).map(|it| (it.offset, it.value)));
        }
    }
    values.split_off(&start)
}

/// Writes 40 aborted and 3 committed records, and two markers.
pub(super) async fn transactions(cluster: &Cluster) {
    let batches = |count| BTreeMap::from([(partition(), vec![("key".into(), "value".into()); count])]);
    let mut producer = Producer::new(&cluster.client, "shop", Protocol::V2, LIMIT);
    producer.init().await.unwrap();
    producer.send(&batches(40)).await.unwrap();
    producer.abort().await.unwrap();
    producer.send(&batches(3)).await.unwrap();
    producer.commit().await.unwrap();
}

pub(super) async fn status_when(estate: &Estate, is_reached: impl Fn(&FamilyStatus) -> bool) -> FamilyStatus {
    let status = || status::family(&estate.service.family(FAMILY).unwrap());
    let reached = wait::until("the status", LIMIT, async || Ok(Some(status()).filter(&is_reached))).await;
    reached.unwrap_or_else(|_| panic!("{:#?}", status()))
}

pub(super) async fn alarm(estate: &Estate, part: &str) -> FamilyStatus {
    status_when(estate, |status| status.alarms.iter().any(|alarm| alarm.contains(part))).await
}

pub(super) async fn both_end_at(estate: &Estate, end: i64) -> FamilyStatus {
    status_when(estate, |status| {
        let partition = &status.topics[0].partitions[0];
        [partition.source_high_watermark, partition.target_log_end] == [end; 2] && partition.lag_ms == Some(0)
    })
    .await
}

pub(super) async fn assert_identical(estate: &Estate, offsets: Range<i64>) {
    both_end_at(estate, offsets.end).await;
    status_when(estate, |status| status.offsets.as_ref().unwrap().state == OffsetsState::Identical).await;
    assert_eq!([log(&estate.source).await, log(&estate.target).await], [offsets.clone(), offsets]);
    assert_eq!(values(&estate.source, true).await, values(&estate.target, true).await);
    estate.assert_equal().await;
}

/// Links, and returns while the target throttles the filling after its first batch.
async fn throttled() -> Estate {
    let estate = starting_at(1_000, &[("max.message.bytes", "700")]).await;
    estate.target.rules.lock().produce_throttle_ms = 600_000;
    link(&estate, IDENTICAL).await;
    let progress = |status: &FamilyStatus| status.offsets.as_ref()?.filling.filter(|it| it.filled > 0);
    let status = status_when(&estate, |status| progress(status).is_some()).await;
    let progress = progress(&status).unwrap();
    assert_ne!(status.diff.verdict, Verdict::Pass);
    assert!(progress.filled < 1_000 && progress.total == 1_000, "{progress:?}");
    assert!(
        status.next.unwrap().waiting_for.iter().any(|wait| wait.to_string().contains("filling the target"))
    );
    assert_eq!(log(&estate.target).await, progress.filled as i64..progress.filled as i64);
    estate.target.rules.lock().produce_throttle_ms = 0;
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn records_keep_their_offsets_and_the_proof_adds_up() {
    for denies_markers in [true, false] {
        let estate = starting_at(305, &[]).await;
        estate.target.rules.lock().denies_markers = denies_markers;
        transactions(&estate.source).await;
        create_topic(&estate.target.client, topic(&[("segment.ms", "3600000")])).await.unwrap();
        assert!(link(&estate, IDENTICAL).await.contains("first fills 305 offsets"));
        assert_identical(&estate, 305..355).await;
        assert_eq!(values(&estate.target, false).await.len(), 8);
        let configs = describe_topic_configs(&estate.target.client, &[TOPIC]).await.unwrap();
        assert_eq!(configs[TOPIC].as_ref().unwrap()["segment.ms"].value.as_deref(), Some("3600000"));

        let estate = estate.restarted().await;
        transactions(&estate.source).await;
        assert_identical(&estate, 305..400).await;
        let translator = estate.service.family(FAMILY).unwrap().link.translator.clone();
        for offset in 305..=400 {
            for side in [Side::Source, Side::Target] {
                assert_eq!(translator.position(side, &partition(), offset), Ok(offset));
            }
        }
        let bundle = estate.service.evidence_bundle(FAMILY).await.unwrap();
        let verified = verify(&bundle, None).unwrap();
        assert!(report(&bundle, &verified).contains("filled and deleted 305 offsets of views"));
        let classes = OffsetClasses { equal: 11, marker_or_aborted: 84, ..OffsetClasses::default() };
        assert_eq!(verified.offsets, Some(OffsetSums { source: classes, target: classes }));
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_markers_do_not_carry_the_filling_past_its_end() {
    let estate = starting_at(305, &[]).await;
    estate.target.rules.lock().denies_markers = false;
    estate.target.rules.lock().repeats_markers = true;
    assert!(!link(&estate, IDENTICAL).await.contains("WriteTxnMarkers"));
    assert_identical(&estate, 305..310).await;
    // The service may check its permissions at any time.
    may_write_transactional_ids(&estate.target.client, ["shop".to_owned()]).await.unwrap();
    assert_eq!(log(&estate.target).await, 305..310);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_last_step_of_a_filling_waits_for_the_followers() {
    let estate = starting_at(305, &[]).await;
    let warnings = link(&estate, IDENTICAL).await;
    assert!(warnings.contains("the target rejects WriteTxnMarkers, so a broker restart"), "{warnings}");
    assert_identical(&estate, 305..310).await;
    let timeouts_ms = estate.target.rules.lock().deletion_timeouts_ms.clone();
    assert!(timeouts_ms.contains(&0) && timeouts_ms.last() != Some(&0), "{timeouts_ms:?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_not_reported_as_identical_while_a_search_misses_records() {
    let estate = starting_at(5, &[]).await;
    estate.target.rules.lock().hides_timestamps = true;
    link(&estate, IDENTICAL).await;
    alarm(&estate, "in views-0 finds offset 5 on the source, and nothing on the target").await;
    let offsets = status_when(&estate, |_| true).await.offsets.unwrap();
    assert_eq!((offsets.state, offsets.searches.unwrap().hidden_partitions), (OffsetsState::Behind, 1));
    estate.target.rules.lock().hides_timestamps = false;
    assert_identical(&estate, 5..10).await;
    status_when(&estate, |status| status.alarms.is_empty()).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn padding_that_ends_a_search_early_is_announced_and_reported() {
    let estate = starting_at(0, &[]).await;
    transactions(&estate.source).await;
    let warnings = link(&estate, IDENTICAL).await;
    assert!(warnings.contains("searches by timestamp can return earlier offsets"), "{warnings}");
    alarm(&estate, "in views-0 finds nothing on the source, and offset 10 on the target").await;
    assert_identical(&estate, 0..55).await;
    let offsets = status_when(&estate, |_| true).await.offsets.unwrap();
    assert_eq!(offsets.searches.unwrap().different_topics, [TOPIC]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_stay_identical_while_a_transactional_producer_moves_and_returns() {
    let estate = starting_at(1, &[]).await;
    link(&estate, IDENTICAL).await;
    let mut end = 10;
    assert_identical(&estate, 1..end).await;
    let (source, target) = (&estate.source, &estate.target);
    for (verb, clusters) in [(MoveKind::Cutover, [source, target]), (MoveKind::Rollback, [target, source])] {
        transactions(clusters[0]).await;
        end += 45;
        assert_done(&estate.move_producers(verb).await);
        for cluster in clusters {
            transactions(cluster).await;
            transactions(cluster).await;
            end += 90;
            assert_identical(&estate, 1..end).await;
        }
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_both_sides_part_the_offsets_only_in_the_range_that_the_alarm_names() {
    let estate = starting_at(0, &[]).await;
    link(&estate, IDENTICAL).await;
    assert_identical(&estate, 0..10).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    produce(&estate.source.client, &partition(), 2).await.unwrap();
    produce(&estate.target.client, &partition(), 3).await.unwrap();
    assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    both_end_at(&estate, 15).await;
    let estate = estate.restarted().await;
    transactions(&estate.target).await;
    both_end_at(&estate, 60).await;
    let status = alarm(&estate, "for some records within 10 to 14; ").await;
    assert!(status.offsets.unwrap().summary.contains("later records have identical offsets"));
    assert_eq!(estate.replicator().mapping().unwrap().lock().record(Side::Target, 10), Some(12));
    assert_eq!(
        values(&estate.source, true).await.split_off(&15),
        values(&estate.target, true).await.split_off(&15)
    );
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_filling_resumes_after_a_restart_and_follows_the_retention_of_the_source() {
    let estate = throttled().await;
    estate.source.rules.lock().denies_fetches = true;
    let estate = estate.restarted().await;
    // The filling has ended, but the mirror has not fetched yet.
    status_when(&estate, |status| status.offsets.as_ref().unwrap().state == OffsetsState::Behind).await;
    delete_before(&estate.source, 1_004).await;
    estate.source.rules.lock().denies_fetches = false;
    assert_identical(&estate, 1_004..1_010).await;
    estate.stop().await;
}

/// Adds the topic to a plan whose producers have moved, and returns while the target throttles the filling.
async fn joined_after_the_producer_cutover(start: i64) -> Estate {
    let estate = starting_at(start, &[]).await;
    create_topic(&estate.source.client, NewTopic::new("visits", 1)).await.unwrap();
    let link_topics = async |topics: &str| {
        let plan =
            format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{topics}]\n{IDENTICAL}\n");
        assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    };
    link_topics("visits").await;
    status_when(&estate, |status| status.offsets.as_ref().unwrap().state == OffsetsState::Identical).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate.target.rules.lock().produce_throttle_ms = 600_000;
    link_topics("views, visits").await;
    let has_begun = async || Ok((log(&estate.target).await.start > 0).then_some(()));
    status_when(&estate, |status| status.topics.len() == 2).await;
    wait::until("the filling", LIMIT, has_begun).await.unwrap();
    estate.target.rules.lock().produce_throttle_ms = 0;
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_joins_after_the_producer_cutover_is_filled() {
    let estate = joined_after_the_producer_cutover(1_000).await;
    let dry_run = Request { dry_run: true, ..request().allowing(Risk::NoStop) };
    assert_fails_with(
        &estate.service.complete_family(FAMILY, &dry_run).await.unwrap().ended().await,
        "views-0",
    );
    let estate = estate.restarted().await;
    assert_identical(&estate, 1_000..1_010).await;
    produce(&estate.target.client, &partition(), 5).await.unwrap();
    assert_identical(&estate, 1_000..1_015).await;
    status_when(&estate, |status| status.alarms.is_empty()).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_has_moved_ends_the_filling_and_loses_no_record() {
    // The rest of the gap is padded with one empty transaction for each offset.
    let estate = joined_after_the_producer_cutover(100).await;
    produce(&estate.target.client, &partition(), 1).await.unwrap();
    let estate = estate.restarted().await;
    alarm(&estate, "the offsets of views-0 differ").await;
    for cluster in [&estate.source, &estate.target] {
        let has_all = async || Ok((values(cluster, true).await.len() == 11).then_some(()));
        wait::until("the copies", LIMIT, has_all).await.unwrap();
    }
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_filler_follows_a_record_that_was_written_between_two_steps() {
    let estate = joined_after_the_producer_cutover(1_000).await;
    let step = estate.target.pause_requests(ApiKey::AddPartitionsToTxn);
    let estate = estate.restarted().await;
    step.await_first().await;
    produce(&estate.target.client, &partition(), 1).await.unwrap();
    step.release();
    alarm(&estate, "the offsets of views-0 differ").await;
    assert!(values(&estate.target, false).await.values().all(Option::is_some));
    estate.stop().await;
}

/// Returns the paused request with one filler, and the offset of the record that has overtaken that request.
async fn overtaken_filler() -> (Estate, PausedRequests, i64) {
    let estate = joined_after_the_producer_cutover(1_000).await;
    let step = estate.target.pause_requests(ApiKey::AddPartitionsToTxn);
    let estate = estate.restarted().await;
    step.await_first().await;
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    mirror.check_tails().await.unwrap();
    let fillers = estate.target.pause_requests(ApiKey::Produce);
    step.release();
    fillers.await_first().await;
    estate.target.rules.lock().paused = None;
    let offset = produce(&estate.target.client, &partition(), 1).await.unwrap();
    (estate, fillers, offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_names_the_fillers_that_a_record_has_overtaken_until_they_are_deleted() {
    let (estate, fillers, offset) = overtaken_filler().await;
    fillers.release();
    let cause = format!("views-0 has filler records from {0} to {0}", offset + 1);
    alarm(&estate, &cause).await;
    estate.mirrored(Side::Target, offset + 1).await;
    let estate = estate.restarted().await;
    alarm(&estate, &cause).await;
    delete_before(&estate.target, offset + 2).await;
    status_when(&estate, |status| !status.alarms.iter().any(|alarm| alarm.contains(&cause))).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_not_deleted_as_a_filler_while_the_end_offset_omits_the_marker() {
    let (estate, fillers, offset) = overtaken_filler().await;
    estate.target.rules.lock().end_max = Some(offset + 2);
    fillers.release();
    let replicator = estate.replicator();
    wait::until("the end of the filling", LIMIT, async || {
        let is_filling = replicator.mapping().unwrap().lock().is_filling();
        assert_eq!(log(&estate.target).await.start, offset);
        Ok((!is_filling).then_some(()))
    })
    .await
    .unwrap();
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn applications_that_have_moved_do_not_stall_a_joining_topic() {
    let estate = starting_at(0, &[]).await;
    let (source, target) = (&estate.source.client, &estate.target.client);
    create_topic(source, NewTopic::new("clicks", 2)).await.unwrap();
    let ids = [0, 1].map(|partition| TopicPartition { topic: "clicks".into(), partition });
    for id in &ids {
        produce(source, id, 20).await.unwrap();
        delete_records(source, &[(id.clone(), 10)]).await.unwrap();
    }
    link(&estate, IDENTICAL).await;
    assert_identical(&estate, 0..10).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let bystander = Member::join(&estate.target, "audit", "range", &[TOPIC]).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}, clicks]\n{IDENTICAL}\n"
    );
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    status_when(&estate, |status| format!("{:?}", status.offsets).contains("subscribes by pattern")).await;

    produce(target, &ids[0], 1).await.unwrap();
    alarm(&estate, "the offsets of clicks-0 differ").await;

    let reader = Member::join(&estate.target, "reader", "range", &["clicks"]).await;
    wait::until("the copies of the other partition", LIMIT, async || {
        let end = list_offset(target, &ids[1], OffsetSpec::Latest).await.unwrap().offset;
        Ok((end >= 20).then_some(()))
    })
    .await
    .unwrap();
    reader.stop().await;
    bystander.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_filling_deletes_no_record_of_another_producer() {
    let estate = throttled().await;
    let offset = produce(&estate.target.client, &partition(), 1).await.unwrap();
    let estate = estate.restarted().await;
    alarm(&estate, &format!("another producer has written to views-0 on the target, at offset {offset}"))
        .await;
    assert_eq!(log(&estate.target).await, offset..offset + 1);
    delete_before(&estate.target, offset + 1).await;
    assert_identical(&estate, 1_000..1_010).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_translated_offsets_ends_the_filling_and_says_whom_different_offsets_hurt() {
    let estate = throttled().await;
    link(&estate, TRANSLATED).await;
    estate.mirrored(Side::Source, 1_010).await;
    let offsets = status_when(&estate, |_| true).await.offsets.unwrap();
    assert!(offsets.state == OffsetsState::Different && offsets.summary.contains("Spark"), "{offsets:?}");
    assert_eq!(values(&estate.target, false).await.len(), 10);
    estate.assert_equal().await;
    assert!(rejection(&estate, IDENTICAL).await.contains("the target has already used them"));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_filler_is_written_while_a_group_consumes_the_topic_or_could_discover_it() {
    for (pattern, report) in
        [("^vie.*", "could receive filler records: ranker"), ("^other.*", "subscribes by pattern")]
    {
        let estate = starting_at(100, &[]).await;
        for name in [TOPIC, "other"] {
            let mut topic = topic(&[]);
            topic.name = name.into();
            create_topic(&estate.target.client, topic).await.unwrap();
        }
        let member = Member::join(&estate.target, "audit", "range", &[pattern]).await;
        link(&estate, IDENTICAL).await;
        status_when(&estate, |status| format!("{:?}", status.next).contains(report)).await;
        assert_eq!(log(&estate.target).await, 0..0);
        member.stop().await;
        assert_identical(&estate, 100..110).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_group_does_not_delay_the_filling_and_resumes_at_its_own_offset() {
    let estate = starting_at(100, &[("cleanup.policy", "compact,delete"), KEEPS_MARKERS]).await;
    estate.commit(107).await;
    link(&estate, &format!("{IDENTICAL}\ngroups: [{{ name: {GROUP}, pause_max: 20s }}]")).await;
    let member = Member::join(&estate.target, "ranker", "range", &[TOPIC]).await;
    assert_identical(&estate, 100..110).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    member.await_delivered(3).await;
    assert_eq!(member.stop().await, [107, 108, 109]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_wait_with_an_alarm_while_padding_fails_and_its_open_transactions_add_no_surplus() {
    let estate = starting_at(0, &[]).await;
    link(&estate, IDENTICAL).await;
    assert_identical(&estate, 0..10).await;
    estate.target.rules.lock().denies_end_txn = true;
    transactions(&estate.source).await;
    let status = alarm(&estate, "cannot pad offsets on the target").await;
    assert_eq!(status.offsets.unwrap().state, OffsetsState::Behind);
    assert_eq!(values(&estate.target, false).await.len(), 10);
    estate.target.rules.lock().denies_end_txn = false;
    assert_identical(&estate, 0..55).await;
    // The padding may be late enough to change a search by timestamp.
    status_when(&estate, |status| status.alarm_details.iter().all(|it| it.kind == AlarmKind::OffsetsDiffer))
        .await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gaps_within_a_compacted_batch_are_padded() {
    let estate = compacted(&[3, 4, 9, 250]).await;
    assert!(link(&estate, IDENTICAL).await.contains("upgrade such consumers"));
    assert_identical(&estate, 0..251).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_translated_offsets_a_record_that_interrupted_the_filling_is_a_direct_write() {
    let estate = throttled().await;
    let offset = produce(&estate.target.client, &partition(), 1).await.unwrap();
    link(&estate, TRANSLATED).await;
    estate.mirrored(Side::Source, 1_010).await;
    assert_eq!(estate.replicator().mapping().unwrap().lock().strays(Side::Target), Some(offset..offset + 1));
    estate.stop().await;
}
