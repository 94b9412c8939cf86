//! The offsets at which a link begins.

use std::time::Duration;

use towpath_env::Env;
use towpath_linker::discovery::{ScanHooks, ScanOptions, discovery, scan, scan_client};
use towpath_linker::link::topics::sync::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC, MIRROR_STATE, MIRRORING,
};
use towpath_plans::discovery::{GroupingOptions, TargetFacts};
use towpath_plans::evidence::format_utc;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_wire::batch::{BatchBuilder, ControlKind};
use towpath_wire::client::admin::{NewTopic, create_partitions, create_topic, delete_topics};
use towpath_wire::client::{Records, To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};
use uuid::Uuid;

use super::{
    Estate, TARGETS, Target, add_topic, assert_done, commit, copied, first, link, minutes_ago,
    sync_and_compare, with_history, write_history,
};
use crate::{FAMILY, LIMIT, request};

#[tokio::test(flavor = "multi_thread")]
async fn needed_begins_an_hour_before_the_slowest_group_and_copies_state_whole() {
    for kind in TARGETS {
        let estate = with_history(kind).await;
        let compacted = NewTopic::new("views-latest", 1).with_config("cleanup.policy", "compact,delete");
        // The target reports its producer ID expiry as Kafka did before 3.4.
        add_topic(&estate, compacted.with_config("delete.retention.ms", "604800000")).await;
        add_topic(&estate, NewTopic::new("views-changelog", 1)).await;
        add_topic(&estate, NewTopic::new("views-unread", 1)).await;
        let uncommitted = TopicPartition::new("views", 1);
        create_partitions(&estate.source.client, "views", 2).await.unwrap();
        write_history(&estate, &uncommitted).await;
        for topic in ["views", "views-latest", "views-changelog"] {
            commit(&estate, "ranker", topic, 60).await;
        }
        commit(&estate, "unplanned", "views", 32).await;
        link(&estate, "start: needed").await.unwrap();
        sync_and_compare(&estate).await;
        // The hour reaches into the batch that begins at offset 20.
        assert_eq!(copied(&estate, &first("views")).await, 40);
        for whole in [first("views-latest"), first("views-changelog"), first("views-unread"), uncommitted] {
            assert_eq!(copied(&estate, &whole).await, 60, "{whole}");
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unlimited_retention_is_cut_only_on_request_and_a_schema_history_never() {
    let estate = with_history(Target::Bundled).await;
    for name in ["views-kept", "views-listed", "views-schema-history"] {
        add_topic(&estate, NewTopic::new(name, 1).with_config("retention.ms", "-1")).await;
    }
    let keys = "start: 265m\nomit_history_of: [views-listed, views-schema-history]";
    let warnings = link(&estate, keys).await.unwrap();
    for ending in ["does not list them: views-kept", "restore state from them: views-schema-history"] {
        assert!(warnings.iter().any(|it| it.ends_with(ending)), "{warnings:?}");
    }
    let starts =
        ["views", "views-kept", "views-listed", "views-schema-history"].map(|it| start_of(&estate, it));
    assert_eq!(starts, [30, 0, 30, 0]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_after_the_last_record_means_the_end_and_is_resolved_only_once() {
    for kind in TARGETS {
        let estate = with_history(kind).await;
        let key = format!("start: {}", format_utc(minutes_ago(-60)));
        commit(&estate, "ranker", "views", 60).await;
        link(&estate, &key).await.unwrap();
        for verb in [MoveKind::Cutover, MoveKind::Rollback] {
            assert_done(&estate.move_group(verb).await);
        }
        assert_eq!(copied(&estate, &first("views")).await, 0);

        assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
        produce(&estate.source.client, &first("views"), 3).await.unwrap();
        let added = TopicPartition::new("views", 1);
        create_partitions(&estate.source.client, "views", 2).await.unwrap();
        write_history(&estate, &added).await;
        add_topic(&estate, NewTopic::new("views-later", 1)).await;
        link(&estate, &format!("{key}\nignored_topics: [other]")).await.unwrap();
        let estate = estate.restarted().await;
        assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
        sync_and_compare(&estate).await;
        for (id, records) in [(first("views"), 3), (added, 60), (first("views-later"), 60)] {
            assert_eq!(copied(&estate, &id).await, records, "{id}");
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_changes_only_with_new_target_topics() {
    for kind in TARGETS {
        let estate = with_history(kind).await;
        let cancel =
            async || assert_done(&estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);
        commit(&estate, "ranker", "views", 32).await;
        link(&estate, "start: needed").await.unwrap();
        sync_and_compare(&estate).await;
        assert!(
            link(&estate, "start: 1d").await.unwrap_err().contains("`start: needed`, which cannot change")
        );
        cancel().await;
        assert!(link(&estate, "").await.unwrap_err().contains("`start: needed`, which cannot change"));
        commit(&estate, "ranker", "views", 60).await;
        link(&estate, "start: needed").await.unwrap();
        assert_eq!(start_of(&estate, "views"), 20);
        cancel().await;
        assert!(delete_topics(&estate.target.client, &["views"]).await.unwrap().values().all(Result::is_ok));
        link(&estate, "").await.unwrap();
        sync_and_compare(&estate).await;
        assert_eq!(copied(&estate, &first("views")).await, 60);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_without_timestamps_do_not_count_as_old() {
    let estate = with_history(Target::Bundled).await;
    let mut batch = BatchBuilder::new(0);
    batch.append(-1, None, Some(b"value"), &[]);
    let records = Records { topic: "views".into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let connection = estate.source.client.connection(To::Leader("views".into(), 0)).await.unwrap();
    connection.begin_produce(-1, LIMIT, [&records]).await.unwrap().wait_within(LIMIT).await.unwrap();
    link(&estate, "start: 1m").await.unwrap();
    assert_eq!(start_of(&estate, "views"), 0);
    estate.stop().await;
}

fn start_of(estate: &Estate, topic: &str) -> i64 {
    estate.service.family(FAMILY).unwrap().link.mirror.partition(&first(topic)).unwrap().replicator.start
}

/// Creates a topic with one offset for each character: a lower-case letter is a transactional record of that
/// producer, the upper-case letter is its commit marker, and a dot is an ordinary record. `old` is two hours
/// old.
async fn write_transactions(estate: &Estate, name: &str, old: &str, new: &str) {
    let source_topic_id = Uuid::from_u128(7);
    let topic = NewTopic::new(name, 1)
        .with_config(MIRROR_LINK, "upstream")
        .with_config(MIRROR_SOURCE_CLUSTER, "upstream")
        .with_config(MIRROR_SOURCE_TOPIC, source_topic_id.to_string())
        .with_config(MIRROR_STATE, MIRRORING);
    create_topic(&estate.source.client, topic).await.unwrap();
    let log = format!("{old}{new}");
    let mut records = Vec::new();
    for (index, letter) in log.char_indices() {
        let time_ms = minutes_ago(if index < old.len() { 120 } else { 0 });
        let producer = letter.to_ascii_lowercase() as i64;
        let mut batch = BatchBuilder::new(index as i64);
        if letter.is_lowercase() {
            batch = batch.producer(producer, 0, log[..index].matches(letter).count() as i32).transactional();
        }
        if letter.is_uppercase() {
            batch = BatchBuilder::end_transaction(index as i64, ControlKind::Commit, producer, 0, 0, time_ms);
        } else {
            batch.append(time_ms, None, Some(b"value"), &[]);
        }
        records.extend_from_slice(&batch.build().unwrap());
    }
    let partitions = vec![MirrorAppendPartition {
        index: 0,
        from_offset: 0,
        source_leader_epoch: 0,
        source_log_start: 0,
        source_high_watermark: log.len() as i64,
        log_end: log.len() as i64,
        records: records.into(),
    }];
    let request = MirrorAppendRequest {
        link: "upstream".into(),
        source_cluster_id: "upstream".into(),
        timeout_ms: 30_000,
        topics: vec![MirrorAppendTopic { name: name.into(), source_topic_id, partitions }],
    };
    let response = estate.source.client.mirror_append(To::Leader(name.into(), 0), &request).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_does_not_split_a_transaction() {
    let long = format!("...a{}", ".".repeat(1_000));
    let cases = [
        ("views-within", "aA.aa", "aA", 3),
        ("views-overlapping", "..abAcB", "cC", 2),
        ("views-never-closed", "abAaBb", "AB", 0),
        ("views-long", long.as_str(), "aA", 3),
        ("views-between", "abAB.", "aA", 5),
        // A group that has consumed everything may have committed the marker's offset.
        ("views-idle", "aaA", "", 2),
    ];
    for kind in TARGETS {
        let estate = with_history(kind).await;
        for (topic, old, new, _) in cases {
            write_transactions(&estate, topic, old, new).await;
        }
        let warnings = link(&estate, "start: 1h").await.unwrap();
        assert!(
            warnings.iter().any(|it| it.ends_with("no safe start: views-never-closed-0")),
            "{warnings:?}"
        );
        for (topic, _, _, start) in cases {
            assert_eq!(start_of(&estate, topic), start, "{topic}");
        }
        sync_and_compare(&estate).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discover_estimates_the_needed_bytes() {
    let estate = with_history(Target::Bundled).await;
    add_topic(&estate, NewTopic::new("state", 1).with_config("cleanup.policy", "compact")).await;
    commit(&estate, "cache", "state", 60).await;
    commit(&estate, "ranker", "views", 60).await;
    commit(&estate, "audit", "views", 49).await;
    let options = ScanOptions { sample: Duration::ZERO, requests_per_s_max: 1_000, reads_records: false };
    let client = scan_client(estate.service.config(), "legacy").unwrap();
    let inventory = scan("legacy", client, &Env::real(), options, ScanHooks::default()).await.unwrap();
    let families =
        discovery(inventory, TargetFacts::default(), &GroupingOptions::default()).proposal.families;
    let percents =
        families.iter().map(|it| (it.name.as_str(), it.needed_bytes.unwrap() * 100 / it.bytes.unwrap()));
    // A lag of 11 records, and the 4 of the last hour.
    assert_eq!(Vec::from_iter(percents), [("state", 100), ("views", 25)]);
    estate.stop().await;
}
