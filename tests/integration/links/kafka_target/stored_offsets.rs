//! A plan without the key `offsets` never makes an application skip records when it restores an offset that it
//! has stored outside Kafka.

use std::collections::BTreeMap;

use towpath_api::{OffsetsState, Request};
use towpath_plans::Side;
use towpath_tests::mirroring::produce;
use towpath_tests::transactional::{Producer, Protocol};
use towpath_wire::batch::views;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{
    NewTopic, OffsetSpec, create_topic, delete_records, list_offset, read_batches,
};

use super::identical::{
    IDENTICAL, TRANSLATED, alarm, assert_identical, both_end_at, compacted, link, link_as, log, rejection,
    starting_at, status_when, transactions, values,
};
use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, partition, request};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_first_records_have_expired_keeps_its_offsets() {
    let estate = starting_at(305, &[]).await;
    link(&estate, "").await;
    assert_identical(&estate, 305..310).await;
    estate.stop().await;
}

/// Lets the target's fetches omit all records that it has now, as after a pass of the log cleaner.
async fn clean_target(estate: &Estate) {
    let mut unread = log(&estate.target).await;
    let mut base_offsets = Vec::new();
    let client = &estate.target.client;
    while let Some(read) = read_batches(client, &partition(), unread.clone(), false).await.unwrap() {
        unread.start = read.next_offset();
        let batches = views(&read.records).map_while(Result::ok).filter(|batch| !batch.is_control());
        base_offsets.extend(batches.map(|batch| batch.base_offset()));
    }
    estate.target.rules.lock().compacted = base_offsets;
}

async fn await_log_cleaner(estate: &Estate) {
    status_when(estate, |status| status.offsets.as_ref().unwrap().summary.contains("log cleaner")).await;
    assert!(values(&estate.target, true).await.is_empty(), "the mirror has not waited");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_in_a_compacted_history_can_only_repeat_records_and_later_offsets_are_identical() {
    let mut offsets = Vec::from_iter((0..500).map(|record| 5 + 210 * record));
    offsets.extend(110_000..110_020);
    let estate = compacted(&offsets).await;
    link(&estate, "").await;
    await_log_cleaner(&estate).await;
    let estate = estate.restarted().await;
    await_log_cleaner(&estate).await;
    clean_target(&estate).await;

    both_end_at(&estate, 110_020).await;
    // An offset before the log start offset would make `auto.offset.reset` decide.
    assert_eq!(log(&estate.target).await, 0..110_020);
    let mut target_offsets = BTreeMap::new();
    for (target_offset, value) in values(&estate.target, false).await {
        let source_offset: i64 = String::from_utf8(value.unwrap().to_vec()).unwrap().parse().unwrap();
        target_offsets.insert(source_offset, target_offset);
    }
    assert_eq!(Vec::from_iter(target_offsets.keys().copied()), offsets);
    assert!(target_offsets.iter().all(|(source, target)| target >= source), "{target_offsets:?}");
    assert!(target_offsets.range(110_000..).all(|(source, target)| target == source));

    let estate = estate.restarted().await;
    let status =
        status_when(&estate, |status| status.offsets.as_ref().unwrap().state == OffsetsState::Identical)
            .await;
    assert!(status.offsets.unwrap().summary.contains("compacted history of views"));
    let translator = estate.service.family(FAMILY).unwrap().link.translator.clone();
    for (source, target) in target_offsets {
        assert_eq!(translator.position(Side::Source, &partition(), source), Ok(target));
        assert_eq!(translator.position(Side::Target, &partition(), target), Ok(source));
    }
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_decides_for_the_topic_that_cannot_keep_its_offsets_and_the_others_keep_theirs() {
    let estate = Estate::start(&[("cleanup.policy", "compact"), ("delete.retention.ms", "3600000")]).await;
    transactions(&estate.source).await;
    let visits = TopicPartition::new("visits", 0);
    create_topic(&estate.source.client, NewTopic::new("visits", 1)).await.unwrap();
    produce(&estate.source.client, &visits, 10).await.unwrap();
    delete_records(&estate.source.client, &[(visits.clone(), 4)]).await.unwrap();

    let key = "translate_offsets_of: [views]";
    for keys in ["", IDENTICAL] {
        let problem = rejection(&estate, keys).await;
        assert!(problem.contains("raise its delete.retention.ms") && problem.contains(key), "{problem}");
    }
    assert!(estate.target.rules.lock().requested_topics.is_empty());

    let plan =
        format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}, visits]\n{key}\n");
    assert_done(&estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Source, 45).await;
    let status = status_when(&estate, |status| {
        let visits = status.topics.iter().find(|topic| topic.name == "visits").unwrap();
        visits.partitions[0].target_log_end == 10
    })
    .await;
    assert_eq!(log(&estate.target).await, 0..3);
    assert_eq!(list_offset(&estate.target.client, &visits, OffsetSpec::Earliest).await.unwrap().offset, 4);
    assert_eq!(status.offsets.unwrap().different_topics, [TOPIC]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_decides_about_a_filling_that_takes_hours() {
    let estate = compacted(&[5, 2_100_000_000]).await;
    let problem = rejection(&estate, "").await;
    assert!(problem.contains(IDENTICAL) && problem.contains("translate_offsets_of: [views]"), "{problem}");
    let warnings = link_as(&estate, IDENTICAL, &Request { dry_run: true, ..request() }).await;
    assert!(warnings.contains("takes an estimated 1 h"), "{warnings}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_gap_does_not_shift_later_records_until_a_person_accepts_that() {
    let estate = starting_at(0, &[]).await;
    link(&estate, IDENTICAL).await;
    assert_identical(&estate, 0..10).await;
    let mut producer = Producer::new(&estate.source.client, "shop", Protocol::V2, LIMIT);
    producer.init().await.unwrap();
    let records = BTreeMap::from([(partition(), vec![("k".into(), "v".into()); 50_000])]);
    for _ in 0..5 {
        producer.send(&records).await.unwrap();
    }
    producer.abort().await.unwrap();
    produce(&estate.source.client, &partition(), 1).await.unwrap();

    let key = "translate_offsets_of: [views]";
    alarm(&estate, key).await;
    assert_eq!(values(&estate.target, true).await.len(), 10);
    link(&estate, key).await;
    estate.mirrored(Side::Source, 250_012).await;
    assert_eq!(values(&estate.target, true).await.len(), 11);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_without_the_key_keeps_the_translated_offsets_of_its_link() {
    let estate = starting_at(305, &[]).await;
    link(&estate, TRANSLATED).await;
    estate.mirrored(Side::Source, 310).await;
    let hash = estate.service.family(FAMILY).unwrap().link.plan_hash;
    link(&estate, "").await;
    assert_eq!(estate.service.family(FAMILY).unwrap().link.plan_hash, hash);
    assert_eq!(log(&estate.target).await, 0..5);
    estate.stop().await;
}
