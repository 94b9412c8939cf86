//! A migration whose link has omitted the first 30 records.

use towpath_api::{OperationView, Request, exit};
use towpath_linker::producers::Direct;
use towpath_linker::tables::TableCommand;
use towpath_plans::diff::OffsetClasses;
use towpath_plans::evidence::{OffsetSums, verify};
use towpath_plans::gates::Risk;
use towpath_plans::table::TableFile;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, NewTopic, alter_configs, create_partitions, delete_records,
    offset_fetch_all,
};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wording::report::report_model;

use super::{
    Estate, TARGETS, Target, add_topic, assert_done, commit, first, link, log_start, sync_and_compare,
    with_history, write_history,
};
use crate::discovery::commands::add_acls;
use crate::{FAMILY, LIMIT, request};

/// Offset 35 is the first record since then.
const START: &str = "start: 265m";

async fn move_everything(estate: &Estate) {
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    let direct = Direct { accept: true, ..Direct::default() };
    let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, direct, &request()).await;
    assert_done(&moved.unwrap().ended().await);
}

async fn complete(estate: &Estate, dry_run: bool) -> OperationView {
    let request = Request { dry_run, ..request().allowing(Risk::NoStop).allowing(Risk::Strays) };
    estate.service.complete_family(FAMILY, &request).await.unwrap().ended().await
}

async fn committed(client: &Client) -> i64 {
    offset_fetch_all(client, "ranker", false).await.unwrap()[&first("views")].offset
}

#[track_caller]
fn assert_says(operation: &OperationView, part: &str) {
    assert!(format!("{operation:?}").replace('\\', "").contains(part), "{operation:#?}");
}

async fn migrate(kind: Target, keys: &str, first_on_target: i64) {
    let estate = with_history(kind).await;
    commit(&estate, "ranker", "views", 29).await;
    link(&estate, &format!("{START}\n{keys}")).await.unwrap();
    sync_and_compare(&estate).await;
    assert_eq!(log_start(&estate.target.client, &first("views")).await, first_on_target);
    let blocked = estate.move_group(MoveKind::Cutover).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert_says(&blocked, "precede the plan's `start`: views-0 (source offsets 29 to 29)");

    commit(&estate, "ranker", "views", 30).await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_eq!(committed(&estate.target.client).await, first_on_target);
    assert_done(&estate.move_group(MoveKind::Rollback).await);
    assert_eq!(committed(&estate.source.client).await, 30);
    move_everything(&estate).await;
    let estate = estate.restarted().await;
    produce(&estate.target.client, &first("views"), 2).await.unwrap();
    assert_done(&estate.service.diff(FAMILY, true, &request()).await.unwrap().ended().await);

    let completed = complete(&estate, false).await;
    assert_done(&completed);
    assert_says(
        &completed,
        "only legacy has the 30 offsets of views before the plan's start; the last of them expires at",
    );
    assert_eq!(log_start(&estate.source.client, &first("views")).await, 0);
    let bundle = estate.service.evidence_bundle(FAMILY).await.unwrap();
    let verified = verify(&bundle, None).unwrap();
    let classes = OffsetClasses { equal: 32, ..OffsetClasses::default() };
    assert_eq!(verified.offsets, Some(OffsetSums { source: classes, target: classes }));
    let report = report_model(&bundle, &verified);
    let figure = |label| report.tiles.iter().find(|tile| tile.label == label).unwrap().value.as_str();
    assert_eq!(["Omitted history", "Not compared", "Lost or different"].map(figure), ["30", "0", "0"]);
    assert!(report.notes.iter().any(|note| note.sentence.ends_with("views: 0 to 29 of partition 0")));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn omitted_records_block_only_their_readers_onto_the_bundled_broker() {
    migrate(Target::Bundled, "", 30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn omitted_records_block_only_their_readers_onto_kafka() {
    migrate(Target::Kafka, "offsets: translated", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn identical_offsets_fill_the_target_up_to_the_start() {
    migrate(Target::Kafka, "", 30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_would_begin_at_the_first_record_is_blocked() {
    let estate = with_history(Target::Kafka).await;
    create_partitions(&estate.source.client, "views", 2).await.unwrap();
    write_history(&estate, &TopicPartition::new("views", 1)).await;
    commit(&estate, "ranker", "views", 60).await;
    link(&estate, START).await.unwrap();
    sync_and_compare(&estate).await;
    assert_says(&estate.move_group(MoveKind::Cutover).await, "`start`: views-1 (source offsets 0 to 29)");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_on_the_bundled_broker_waits_for_the_group_on_the_source() {
    let estate = with_history(Target::Bundled).await;
    let id = first("views");
    commit(&estate, "ranker", "views", 10).await;
    link(&estate, "").await.unwrap();
    sync_and_compare(&estate).await;
    let direct = Direct { accept: true, ..Direct::default() };
    let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, direct, &request()).await;
    assert_done(&moved.unwrap().ended().await);
    assert!(delete_records(&estate.target.client, &[(id.clone(), 30)]).await.unwrap()[&id].is_ok());
    for offset in [10, 30] {
        commit(&estate, "ranker", "views", offset).await;
        let has_followed = async || Ok((log_start(&estate.source.client, &id).await == offset).then_some(()));
        wait::until("the deletion to follow the group", LIMIT, has_followed).await.unwrap();
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_on_the_target_spares_the_omitted_records_and_still_blocks_the_completion() {
    for kind in TARGETS {
        let estate = with_history(kind).await;
        let id = first("views");
        commit(&estate, "ranker", "views", 60).await;
        link(&estate, START).await.unwrap();
        sync_and_compare(&estate).await;
        move_everything(&estate).await;
        let before = log_start(&estate.target.client, &id).await + 10;
        assert!(delete_records(&estate.target.client, &[(id.clone(), before)]).await.unwrap()[&id].is_ok());
        let follow = estate.service.family(FAMILY).unwrap().link.topic_sync.clone();
        follow.sync_topics().await.unwrap();
        assert_eq!(log_start(&estate.source.client, &id).await, 0);
        assert_says(&complete(&estate, true).await, "still retains: views-0 (source offsets 30 to 39)");
        if kind == Target::Bundled {
            assert!(follow.differences().iter().any(|it| it.outcome.starts_with("kept, because")));
            delete_records(&estate.source.client, &[(id.clone(), 30)]).await.unwrap();
            let is_repeated = async || Ok((log_start(&estate.source.client, &id).await == 40).then_some(()));
            wait::until("the deletion to reach the source", LIMIT, is_repeated).await.unwrap();
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_names_the_readers_without_a_group_that_might_need_omitted_records() {
    let estate = with_history(Target::Kafka).await;
    add_topic(&estate, NewTopic::new("views-changelog", 1)).await;
    commit(&estate, "ranker", "views", 60).await;
    link(&estate, START).await.unwrap();
    sync_and_compare(&estate).await;
    move_everything(&estate).await;
    for grant in ["User:ANONYMOUS --operation All", "User:spark --operation Read"] {
        add_acls(
            &estate.source.client,
            &format!("--allow-principal {grant} --topic views --topic views-changelog"),
        )
        .await;
    }
    assert_says(&complete(&estate, true).await, "User:spark may read views without a group, and might need");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_topic_with_unlimited_retention_blocks_the_completion_until_the_plan_lists_it() {
    let estate = with_history(Target::Bundled).await;
    commit(&estate, "ranker", "views", 60).await;
    link(&estate, START).await.unwrap();
    let unlimited = ConfigChange::Set("retention.ms".to_owned(), "-1".to_owned());
    alter_configs(&estate.source.client, &ConfigResource::Topic("views".to_owned()), &[unlimited])
        .await
        .unwrap();
    sync_and_compare(&estate).await;
    move_everything(&estate).await;
    let blocked = complete(&estate, true).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert_says(&blocked, "may need to read again: views");
    link(&estate, &format!("{START}\nomit_history_of: [views]")).await.unwrap();
    assert_done(&complete(&estate, false).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_moves_only_after_it_has_read_the_omitted_records() {
    for kind in TARGETS {
        let estate = with_history(kind).await;
        let run = async |command| {
            estate.service.command_table("shop.views", command, request()).unwrap().ended().await
        };
        let yaml = "{ table: shop.views, cluster: legacy, topic: views, catalog: lake, format: raw }";
        let file = Box::new(TableFile::from_yaml("table.yaml", yaml).unwrap());
        assert_done(&run(TableCommand::Apply { file, wait: true }).await);
        assert_done(&run(TableCommand::Pause).await);
        write_history(&estate, &first("views")).await;
        link(&estate, "start: 1m").await.unwrap();
        produce(&estate.source.client, &first("views"), 3).await.unwrap();
        sync_and_compare(&estate).await;
        let blocked = run(TableCommand::Move { to: "new".into() }).await;
        assert_says(&blocked, "up to offset 60, but the plan's `start` is offset 120");
        for command in [TableCommand::Resume, TableCommand::Move { to: "new".into() }, TableCommand::Diff] {
            assert_done(&run(command).await);
        }
        estate.stop().await;
    }
}
