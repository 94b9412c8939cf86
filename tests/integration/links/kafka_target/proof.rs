//! The evidence accounts for every offset of both clusters, and counts only the redeliveries that can have
//! happened.

use std::collections::BTreeMap;

use towpath_api::{Outcome, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker_mirror::maps::{Author, Copying};
use towpath_plans::Side;
use towpath_plans::diff::OffsetClasses;
use towpath_plans::evidence::{OffsetSums, verify};
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::produce;
use towpath_tests::transactional::{Producer, Protocol};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{delete_records, new_producer};
use towpath_wording::report::{report, report_model};

use super::member::Member;
use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, partition, request};

async fn sums(estate: &Estate) -> OffsetSums {
    verify(&estate.service.evidence_bundle(FAMILY).await.unwrap(), None).unwrap().offsets.unwrap()
}

/// A figure at the top of the report.
pub(super) async fn figure(estate: &Estate, label: &str) -> String {
    let bundle = estate.service.evidence_bundle(FAMILY).await.unwrap();
    let tiles = report_model(&bundle, &verify(&bundle, None).unwrap()).tiles;
    tiles.into_iter().find(|tile| tile.label == label).unwrap().value
}

fn equal(equal: u64) -> OffsetClasses {
    OffsetClasses { equal, ..OffsetClasses::default() }
}

async fn linked(configs: &[(&str, &str)], records: usize) -> Estate {
    let estate = Estate::start(configs).await;
    produce(&estate.source.client, &partition(), records).await.unwrap();
    estate.commit(0).await;
    estate.link().await;
    estate.assert_equal().await;
    estate
}

async fn after_producer_cutover(records: usize) -> Estate {
    let estate = linked(&[], records).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate
}

/// Produces until the future is dropped.
async fn load(cluster: &Cluster) {
    loop {
        produce(&cluster.client, &partition(), 2).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_produced_to_the_source_after_the_producer_cutover_are_in_the_proof() {
    let estate = after_producer_cutover(1_000).await;
    // More batches than the offset map keeps apart.
    for _ in 0..100 {
        produce(&estate.source.client, &partition(), 5).await.unwrap();
        produce(&estate.target.client, &partition(), 2).await.unwrap();
        estate.service.family(FAMILY).unwrap().link.mirror.copy_strays().await.unwrap();
    }
    estate.assert_equal().await;
    assert_eq!([figure(&estate, "Equal").await, figure(&estate, "Not compared").await], ["1,700", "0"]);
    let bundle = estate.service.evidence_bundle(FAMILY).await.unwrap();
    let page = report(&bundle, &verify(&bundle, None).unwrap());
    assert!(
        page.contains(r#"views-0, target, from 0</td><td data-label="Offsets" class="num">1,700<"#),
        "{page}"
    );

    let estate = estate.restarted().await;
    for from_scratch in [false, true] {
        assert_done(&estate.service.diff(FAMILY, from_scratch, &request()).await.unwrap().ended().await);
        assert_eq!(sums(&estate).await, OffsetSums { source: equal(1_700), target: equal(1_700) });
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_passes_while_producers_write_to_both_clusters() {
    let estate = after_producer_cutover(10).await;
    let diffs = async {
        for _ in 0..3 {
            estate.assert_equal().await;
        }
    };
    tokio::select! {
        () = diffs => {}
        () = load(&estate.source) => {}
        () = load(&estate.target) => {}
    }
    assert!(sums(&estate).await.source.equal > 10);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_and_aborted_records_of_both_clusters_have_their_class() {
    let estate = after_producer_cutover(10).await;
    for (cluster, records) in [(&estate.source, 3), (&estate.target, 4)] {
        let batches = BTreeMap::from([(partition(), vec![("key".into(), "value".into()); records])]);
        let mut producer = Producer::new(&cluster.client, "shop", Protocol::V2, LIMIT);
        producer.init().await.unwrap();
        producer.send(&batches).await.unwrap();
        producer.abort().await.unwrap();
        producer.send(&batches).await.unwrap();
        producer.commit().await.unwrap();
    }
    estate.assert_equal().await;
    let [source, target] = [5, 6].map(|marker_or_aborted| OffsetClasses { marker_or_aborted, ..equal(17) });
    assert_eq!(sums(&estate).await, OffsetSums { source, target });
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uncopied_direct_writes_are_not_compared_and_offsets_before_the_link_are_not_counted() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 20).await.unwrap();
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    delete_records(&estate.source.client, &[(partition(), 20)]).await.unwrap();
    estate.link().await;
    estate.assert_equal().await;
    produce(&estate.target.client, &partition(), 4).await.unwrap();
    let diff = estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
    assert_eq!(diff.exit_code, Some(exit::GATE_INCONCLUSIVE), "{diff:#?}");
    assert_eq!(
        sums(&estate).await,
        OffsetSums { source: equal(10), target: OffsetClasses { not_compared: 4, ..equal(10) } }
    );
    assert_eq!(figure(&estate, "Not compared").await, "4 or more");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_loss_is_counted_as_lost() {
    let estate = linked(&[], 10).await;
    assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    produce(&estate.source.client, &partition(), 70).await.unwrap();
    delete_records(&estate.source.client, &[(partition(), 80)]).await.unwrap();
    estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await;
    estate.halted().await;
    assert_done(&estate.service.resume(FAMILY, vec![partition()], &request()).await.unwrap().ended().await);
    assert_eq!(figure(&estate, "Lost or different").await, "70");
    estate.stop().await;
}

/// Writes `originals` to the target, and plays a link that copies them as `copies`. Returns the diff's
/// samples.
pub(super) async fn differences_of_copy(
    estate: &Estate,
    originals: &[(&str, &str)],
    copies: &[(&str, &str)],
) -> Vec<String> {
    let now_ms = Env::real().now_ms();
    let batch = |mut batch: BatchBuilder, records: &[(&str, &str)]| {
        for (key, value) in records {
            batch.append(now_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        }
        batch
    };
    let mapping = estate.replicator().mapping().unwrap().clone();
    let end = mapping.lock().end();
    estate.target.produce(batch(BatchBuilder::new(0), originals)).await;
    estate.service.family(FAMILY).unwrap().link.mirror.check_tails().await.unwrap();
    let copier = Author::new(new_producer(&estate.source.client).await.unwrap());
    let to = end.target + originals.len() as i64;
    mapping.lock().begin_copy(Side::Target, Copying { to, lands_from: end.source }, copier);
    estate.source.produce(batch(BatchBuilder::new(0).producer(copier.id, copier.epoch, 0), copies)).await;
    mapping.lock().end_copy(Side::Target, to, end.source..end.source + copies.len() as i64);
    let diff = estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
    assert_eq!(diff.exit_code, Some(exit::DIFFERENCES), "{diff:#?}");
    let Some(Outcome::Diff(report)) = diff.outcome else { panic!("{diff:#?}") };
    report.partitions[0].samples.iter().map(ToString::to_string).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_altered_or_missing_copy_of_a_direct_write_is_a_difference() {
    let estate = linked(&[], 10).await;
    let found =
        differences_of_copy(&estate, &[("a", "1"), ("b", "2"), ("c", "3")], &[("a", "1"), ("b", "x")]).await;
    assert_eq!(found, ["offset 11 is altered: value from byte 0", "offset 12 exists only on the target"]);
    let [source, target] = [1, 2].map(|different| OffsetClasses { different, ..equal(11) });
    assert_eq!(sums(&estate).await, OffsetSums { source, target });
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_difference_blocks_the_producer_cutover_until_it_is_accepted_but_never_the_rollback() {
    let estate = linked(&[], 10).await;
    differences_of_copy(&estate, &[("a", "1")], &[("a", "x")]).await;
    let blocked = estate.move_producers(MoveKind::Cutover).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert!(blocked.overrides.contains(&Risk::Diff.into()), "{blocked:#?}");

    let accepting = request().allowing(Risk::Diff);
    let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &accepting).await;
    assert_done(&moved.unwrap().ended().await);
    assert_done(&estate.move_producers(MoveKind::Rollback).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_explains_a_missing_copy_only_if_its_key_was_overwritten() {
    let estate = linked(&[("cleanup.policy", "compact")], 10).await;
    let found = differences_of_copy(&estate, &[("a", "1"), ("b", "2"), ("a", "3")], &[("a", "3")]).await;
    assert_eq!(found, ["offset 11 exists only on the target"]);
    assert_eq!(sums(&estate).await.target, OffsetClasses { different: 1, compacted: 1, ..equal(11) });
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_members_that_committed_and_stopped_in_order_is_not_redelivered() {
    let estate = linked(&[], 10).await;
    let member = Member::join(&estate.source, "ranker", "range", &[TOPIC]).await;
    let moved = async {
        member.await_delivered(20).await;
        assert_done(&estate.move_group(MoveKind::Cutover).await);
    };
    tokio::select! {
        () = moved => {}
        () = load(&estate.source) => {}
    }
    assert_eq!(figure(&estate, "Possibly redelivered").await, "0");
    member.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_group_that_was_not_seen_to_commit_may_be_redelivered() {
    let estate = linked(&[], 10).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_eq!(figure(&estate, "Possibly redelivered").await, "10");
    estate.stop().await;
}
