//! Producers that change clusters after their cutover: the order of their keys, and what counts as moved.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use towpath_api::{FamilyStatus, Request};
use towpath_env::Env;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::evidence::verify;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::{RawLog, ends, produce};
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{delete_records, read_batches};
use towpath_wording::report::report;

use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request, serve};

const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

/// A family without groups after its producer cutover. Each side has one record.
async fn cut_over(configs: &[(&str, &str)]) -> Estate {
    let estate = Estate::start(configs).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    assert_done(&estate.try_link_groups(&[]).await);
    estate.mirrored(Side::Source, 1).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    estate
}

async fn write(cluster: &Cluster, key: &str, value: Option<&str>, age_ms: i64) {
    let mut batch = BatchBuilder::new(0);
    batch.append(Env::real().now_ms() - age_ms, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    cluster.produce(batch).await;
}

/// The values of each key in order, including uncommitted ones. A tombstone is empty.
async fn values(cluster: &Cluster) -> BTreeMap<String, Vec<String>> {
    let text = |bytes: Option<Bytes>| String::from_utf8(bytes.unwrap_or_default().into()).unwrap();
    let log = RawLog::read(&cluster.client, &partition()).await.unwrap();
    let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for record in
        log.views().filter(|batch| !batch.is_control()).flat_map(|batch| batch.records(1 << 20).unwrap())
    {
        let record = record.unwrap();
        values.entry(text(record.key)).or_default().push(text(record.value));
    }
    values
}

/// The link sees none of `writes` before all have happened.
async fn while_paused(estate: &Estate, writes: impl Future<Output = ()>) {
    assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    writes.await;
    assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
}

/// Waits until every record is on both sides, and its order is checked.
async fn settled(estate: &Estate) -> FamilyStatus {
    let running = wait::until("the family to run", LIMIT, async || Ok(estate.service.family(FAMILY).ok()))
        .await
        .unwrap();
    let mirror = &running.link.mirror;
    estate.mirrored(Side::Source, ends(&estate.source.client, TOPIC).await.unwrap()[0]).await;
    wait::until("the copies and their checks", LIMIT, async || {
        Ok((mirror.strays_waiting().is_empty() && mirror.unchecked_copies().is_empty()).then_some(()))
    })
    .await
    .unwrap();
    estate.mirrored(Side::Target, ends(&estate.target.client, TOPIC).await.unwrap()[0]).await;
    status::family(&running)
}

async fn transactional(cluster: &Cluster) -> Producer {
    let mut producer = Producer::new(&cluster.client, "till", Protocol::V1, LIMIT);
    producer.init().await.unwrap();
    producer
}

async fn send(producer: &mut Producer, key: &'static str, value: &'static str) {
    producer.send(&[(partition(), vec![(key.into(), value.into())])].into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_a_compacted_topic_end_with_the_newer_value() {
    let estate = cut_over(COMPACTED).await;
    let (source, target) = (&estate.source, &estate.target);
    while_paused(&estate, async {
        for key in ["moved", "deleted", "alone"] {
            write(source, key, Some("old"), 0).await;
        }
        write(target, "moved", Some("new"), 0).await;
        write(target, "deleted", None, 0).await;
        write(target, "returned", Some("old"), 1_000).await;
        write(source, "returned", Some("new"), 0).await;
    })
    .await;
    let status = settled(&estate).await;
    for side in [source, target] {
        let values = values(side).await;
        assert_eq!(
            ["moved", "deleted", "returned"].map(|key| values[key][2..].to_vec()),
            [["new"], [""], ["new"]]
        );
        assert_eq!(values["alone"], ["old"]);
    }
    assert_eq!((status.key_order[0].repaired_keys, status.key_order[0].reordered_keys), (3, 0));
    // Only the timestamps show that the key `returned` went against the direction of the move.
    assert!(
        status
            .alarms
            .concat()
            .contains("older value, because producers wrote to both clusters (1 occurrence)"),
        "{:?}",
        status.alarms
    );
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_removed_before_the_check_makes_the_copied_keys_uncertain() {
    let estate = cut_over(&[("cleanup.policy", "compact,delete")]).await;
    while_paused(&estate, async {
        write(&estate.source, "key", Some("old"), 0).await;
        write(&estate.target, "key", Some("new"), 0).await;
        delete_records(&estate.target.client, &[(partition(), 2)]).await.unwrap();
        let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
        mirror.check_tails().await.unwrap();
        mirror.copy_strays().await.unwrap();
        mirror.check_order().await.unwrap();
        assert_eq!(mirror.key_order()[TOPIC].uncertain, 1);
    })
    .await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_never_outlasts_a_later_write() {
    let estate = cut_over(COMPACTED).await;
    // Each key's last write comes after another delay, so that some race with the repair.
    for delay in 0..40 {
        let key = format!("racing-{delay}");
        write(&estate.source, &key, Some("old"), 0).await;
        write(&estate.target, &key, Some("new"), 0).await;
        for _ in 0..delay % 10 {
            write(&estate.target, "other", Some("other"), 0).await;
        }
        write(&estate.target, &key, Some("last"), 0).await;
    }
    settled(&estate).await;
    for side in [&estate.source, &estate.target] {
        for (key, values) in values(side).await.split_off("racing") {
            assert_eq!(values.last().unwrap(), "last", "{key}: {values:?}");
        }
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_waits_for_an_open_transaction_also_across_a_restart() {
    let estate = cut_over(COMPACTED).await;
    let mut producer = transactional(&estate.target).await;
    send(&mut producer, "aborted", "new").await;
    producer.abort().await.unwrap();
    send(&mut producer, "committed", "new").await;
    for key in ["aborted", "committed"] {
        write(&estate.source, key, Some("old"), 60_000).await;
    }
    wait::until("the copies", LIMIT, async || {
        Ok((values(&estate.target).await["committed"].len() == 2).then_some(()))
    })
    .await
    .unwrap();
    let estate = estate.restarted().await;
    producer.commit().await.unwrap();
    settled(&estate).await;
    let values = values(&estate.target).await;
    assert_eq!(values["aborted"], ["new", "old"]);
    assert_eq!(values["committed"], ["new", "old", "new"]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reordered_keys_of_another_topic_are_counted_and_raise_an_alarm() {
    let estate = cut_over(&[]).await;
    for side in [&estate.target, &estate.source, &estate.target] {
        produce(&side.client, &partition(), 20).await.unwrap();
        assert_eq!(settled(&estate).await.key_order, []);
    }
    while_paused(&estate, async {
        produce(&estate.source.client, &partition(), 20).await.unwrap();
        produce(&estate.target.client, &partition(), 7).await.unwrap();
    })
    .await;
    let status = settled(&estate).await;
    assert_eq!((status.key_order[0].reordered_keys, status.key_order[0].repaired_keys), (7, 0));
    assert!(
        status
            .alarms
            .concat()
            .contains("in different orders, because producers wrote to both (7 occurrences)"),
        "{:?}",
        status.alarms
    );
    assert!(!format!("{:?}", status.next).contains("different orders"), "{:?}", status.next);
    assert_eq!(ends(&estate.target.client, TOPIC).await.unwrap(), [88]);
    wait::until("the evidence", LIMIT, async || {
        let bundle = estate.service.evidence_bundle(FAMILY).await?;
        Ok(report(&bundle, &verify(&bundle, None).unwrap())
            .contains("changed the order of records with the same key 7 times")
            .then_some(()))
    })
    .await
    .unwrap();
    let estate = estate.restarted().await;
    assert_eq!(settled(&estate).await.key_order, status.key_order);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_write_is_copied_without_waiting_for_a_periodic_check() {
    let (estate, env) = (cut_over(&[]).await, Env::real());
    let mut delays = Vec::new();
    for offset in 1..=21 {
        write(&estate.source, "key", Some("old"), 0).await;
        let written = env.elapsed();
        wait::until("the copy", LIMIT, async || {
            Ok(read_batches(&estate.target.client, &partition(), offset..offset + 1, false).await.ok())
        })
        .await
        .unwrap();
        delays.push(env.elapsed() - written);
    }
    delays.sort();
    // Each write follows the previous copy at once, so it would wait for a whole interval of at least 500 ms.
    assert!(delays[10] < Duration::from_millis(300), "{delays:?}");
    estate.stop().await;
}

pub(super) fn files(folder: &Path) -> BTreeSet<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_the_saved_map_lacks_are_not_repeated() {
    let estate = cut_over(&[]).await;
    write(&estate.source, "key", Some("first"), 0).await;
    settled(&estate).await;
    estate.service.family(FAMILY).unwrap().link.mirror.maps.save().await.unwrap();
    let maps = estate.folder.path().join("journal/linker/maps");
    let saved = files(&maps);
    let mut producer = transactional(&estate.source).await;
    for value in ["a", "b", "c"] {
        send(&mut producer, "key", "aborted").await;
        producer.abort().await.unwrap();
        send(&mut producer, "key", value).await;
        send(&mut producer, "key", value).await;
        producer.commit().await.unwrap();
        settled(&estate).await;
    }
    let Estate { source, target, service, folder } = estate;
    service.close().await;
    drop(service);
    files(&maps).difference(&saved).for_each(|file| std::fs::remove_file(file).unwrap());
    write(&source, "key", Some("last"), 0).await;
    let estate = Estate { service: serve(&folder, &source, &target).await, source, target, folder };
    assert_eq!(settled(&estate).await.key_order, []);
    assert_eq!(values(&estate.target).await["key"], ["first", "a", "a", "b", "b", "c", "c", "last"]);
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_still_writes_to_the_source_keeps_the_step_open_and_blocks_the_completion() {
    let estate = cut_over(&[]).await;
    assert_eq!(settled(&estate).await.source_writes.unwrap().last_write_ms, None);
    produce(&estate.source.client, &partition(), 100).await.unwrap();
    let status = settled(&estate).await;
    let (writes, next) = (status.source_writes.unwrap(), status.next.unwrap());
    assert!(writes.records_per_s > Some(0), "{writes:?}");
    assert!(writes.last_write_ms.is_some() && writes.quiet_remaining_ms.is_some(), "{writes:?}");
    assert!(
        next.action.starts_with("redeploy the producers") && !next.command.contains("complete"),
        "{next:?}"
    );

    let dry_run = Request { dry_run: true, ..request().allowing(Risk::NoStop) };
    let operation = estate.service.complete_family(FAMILY, &dry_run).await.unwrap();
    assert_fails_with(&operation.ended().await, "a producer may still write to legacy");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_remains_on_the_target_after_a_rollback_is_shown_and_blocks_the_cancellation() {
    let estate = cut_over(&[]).await;
    assert_done(&estate.move_producers(MoveKind::Rollback).await);
    produce(&estate.target.client, &partition(), 5).await.unwrap();
    estate.mirrored(Side::Target, 6).await;
    let status = settled(&estate).await;
    assert!(status.source_writes.is_none() && status.target_writes.unwrap().last_write_ms.is_some());
    let cancelled = estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await;
    assert_fails_with(&cancelled, "a producer may still write to");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_writes_are_found_while_the_source_denies_the_write_back_a_producer_id() {
    let estate = Estate::start(&[]).await;
    write(&estate.source, "a", Some("mirrored"), 0).await;
    assert_done(&estate.try_link_groups(&[]).await);
    estate.mirrored(Side::Source, 1).await;
    estate.source.rules.lock().denies_producer_ids = true;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    assert!(mirror.strays().await.unwrap().is_empty());

    write(&estate.target, "b", Some("moved"), 0).await;
    estate.source.rules.lock().denies_producer_ids = false;
    settled(&estate).await;
    assert_eq!(values(&estate.source).await, values(&estate.target).await);
    estate.stop().await;
}
