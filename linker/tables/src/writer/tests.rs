//! The writer against a topic that changes, and against other programs that commit to its table.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use iceberg::spec::{Datum, Literal, MAIN_BRANCH, Operation, SnapshotReference, SnapshotRetention};

use super::*;
use crate::files::{self, DataWriter};
use crate::fixture::{Lake, MemoryTopic, rules, table_file};
use crate::rows::{Registry, RowsError, SchemaId, SchemaKind, SchemaText};
use crate::{Fetched, HaltKind, Topic, TopicInfo, TopicRecord};

const RAW: &str = "format: raw\n";
const LATEST: &str = "format: raw\nmode: latest\n";
const DAY_MS: i64 = 86_400_000;

fn push(topic: &MemoryTopic, keys: &str) {
    keys.split(' ').for_each(|key| topic.push_at(0, Some(key), Some("v"), 1000));
}

async fn write(lake: &Lake, writer: &mut Writer, keys: &str) {
    push(&lake.topic, keys);
    lake.write(writer).await.unwrap();
}

async fn commit_outside(lake: &Lake, update: TableUpdate) {
    lake.catalog.commit(&lake.table().await, vec![update]).await.unwrap();
}

async fn roll_back(lake: &Lake, snapshot: i64) {
    let reference = SnapshotReference::new(snapshot, SnapshotRetention::branch(None, None, None));
    commit_outside(lake, TableUpdate::SetSnapshotRef { ref_name: MAIN_BRANCH.into(), reference }).await;
}

/// Rewrites all files in a snapshot without Towpath's state, and expires all other snapshots.
async fn compact_outside(lake: &Lake) -> i64 {
    let table = lake.table().await;
    let (live, mut deletes) = (table.files().await.unwrap(), Deletes::default());
    deletes.update(&table, &live).await.unwrap();
    let mut output = DataWriter::new(&table, table.schema(), &rules(RAW)).unwrap();
    for file in live.iter().filter(|live| live.is_data()).map(|live| &live.file) {
        let mut batches =
            files::read(&table, file.file_path(), file.file_size_in_bytes(), table.schema()).await.unwrap();
        let batch = batches.try_next().await.unwrap().unwrap();
        output.write(deletes.retain(file.file_path(), 0, &batch).unwrap()).await.unwrap();
    }
    let removed = live.iter().map(|live| live.file.file_path().to_owned()).collect();
    let change = Change {
        operation: Operation::Replace,
        added: output.finish().await.unwrap(),
        removed,
        ..Change::default()
    };
    let updates =
        serde_json::to_string(&snapshot::prepare(&table, &change, &State::default()).await.unwrap()).unwrap();
    let updates = serde_json::from_str(&updates.replace("\"towpath.", "\"other.")).unwrap();
    let compacted = lake.catalog.commit(&table, updates).await.unwrap();
    let snapshot_ids = table.metadata().snapshots().map(|snapshot| snapshot.snapshot_id()).collect();
    commit_outside(lake, TableUpdate::RemoveSnapshots { snapshot_ids }).await;
    compacted.metadata().current_snapshot_id().unwrap()
}

#[tokio::test]
async fn a_backfill_in_many_commits_keeps_few_manifests_and_an_idle_table_commits_nothing() {
    let lake = Lake::new();
    lake.topic.delete_before(1, 1000);
    (0..160).for_each(|n| lake.topic.push_at(n % 2, Some("k"), Some("v"), 0));
    let (mut writer, mut rounds) = (lake.open(RAW).await, 1);
    while writer.write(Round { bytes_max: 1, ..lake.round() }).await.unwrap().has_more {
        rounds += 1;
        writer.release();
    }
    assert_eq!(
        lake.rows().await,
        Vec::from_iter((0..160).map(|n| (n / 80, i64::from(n % 80), "k".to_owned())))
    );
    let status = writer.status().clone();
    assert_eq!((status.rows, status.files, status.state.next_offsets()), (160, rounds, vec![80, 1080]));
    assert!(rounds > 10 && lake.table().await.current_manifests().await.unwrap().len() < 8);
    assert!(!lake.write(&mut writer).await.unwrap().is_committed);
    assert_eq!(lake.table().await.metadata_location(), status.metadata_location);
}

#[tokio::test]
async fn the_offsets_follow_an_outside_compaction_expiry_and_rollback() {
    let lake = Lake::new();
    let mut old = lake.open(RAW).await;
    write(&lake, &mut old, "a").await;
    let compacted = compact_outside(&lake).await;
    write(&lake, &mut old, "b").await;
    let after_b = old.status().snapshot.unwrap();
    let mut writer = lake.open(RAW).await;
    write(&lake, &mut writer, "c").await;

    roll_back(&lake, after_b).await;
    push(&lake.topic, "d");
    assert_eq!(lake.write(&mut old).await.unwrap_err().kind, ErrorKind::Fenced);
    assert_eq!(lake.write(&mut writer).await.unwrap_err().kind, ErrorKind::Conflict);
    assert_eq!(lake.write(&mut writer).await.unwrap().records, 2);
    assert_eq!(lake.keys().await, ["a", "b", "c", "d"]);

    // The property would skip "b" to "d", and no ancestor has the right offsets.
    roll_back(&lake, compacted).await;
    push(&lake.topic, "e");
    assert_eq!(lake.write(&mut writer).await.unwrap_err().kind, ErrorKind::Halted(HaltKind::TableChanged));
}

#[tokio::test]
async fn a_rollback_whose_history_has_expired_is_found_in_the_rows() {
    for (file, value) in [(RAW, Some("v")), (LATEST, Some("v")), (LATEST, None)] {
        let lake = Lake::new();
        let mut writer = lake.open(file).await;
        write(&lake, &mut writer, "a b").await;
        let earlier = writer.status().snapshot.unwrap();
        lake.topic.push(0, Some("a"), value);
        lake.write(&mut writer).await.unwrap();
        let expected = lake.rows().await;
        roll_back(&lake, earlier).await;
        for records in [1, 0] {
            compact_outside(&lake).await;
            compact_outside(&lake).await;
            let mut writer = lake.open(file).await;
            assert_eq!(lake.write(&mut writer).await.unwrap().records, records);
            assert_eq!(lake.rows().await, expected);
        }
    }
}

#[tokio::test]
async fn rows_that_were_rolled_back_across_a_move_halt_the_table() {
    let lake = Lake::new();
    let mut writer = lake.open(RAW).await;
    write(&lake, &mut writer, "a").await;
    let earlier = writer.status().snapshot.unwrap();
    write(&lake, &mut writer, "b").await;
    let (topic, round) = (lake.topic.info.lock().clone(), Round { cluster: "target", ..lake.round() });
    let to = Move { cluster: "target".into(), topic, from: vec![2, 0], to: vec![2, 0], is_exact: true };
    writer.move_to(to).await.unwrap();
    roll_back(&lake, earlier).await;
    compact_outside(&lake).await;
    push(&lake.topic, "c");
    for kind in [ErrorKind::Conflict, ErrorKind::Halted(HaltKind::TableChanged)] {
        assert_eq!(writer.write(round).await.unwrap_err().kind, kind);
    }
    assert_eq!(writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap().len(), 1);
    writer.write(round).await.unwrap();
    assert_eq!(lake.keys().await, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_move_replaces_the_offsets_and_continues_the_ordinals() {
    let (lake, target) = (Lake::new(), MemoryTopic::new("target"));
    let mut writer = lake.open(RAW).await;
    write(&lake, &mut writer, "a b").await;
    target.delete_before(0, 50);
    push(&target, "a b c");
    let renamed = writer.write(Round { topic: &target, ..lake.round() }).await;
    assert_eq!(renamed.unwrap_err().kind, ErrorKind::Halted(HaltKind::OtherCluster));

    let topic = target.info.lock().clone();
    let to = Move { cluster: "target".into(), topic, from: vec![2, 0], to: vec![52, 0], is_exact: true };
    assert_eq!(
        writer.move_to(Move { from: vec![1, 0], ..to.clone() }).await.unwrap_err().kind,
        ErrorKind::Conflict
    );
    writer.move_to(to).await.unwrap();
    let mut writer = lake.open(RAW).await;
    assert_eq!(lake.write(&mut writer).await.unwrap_err().kind, ErrorKind::Conflict);
    writer.write(Round { cluster: "target", topic: &target, ..lake.round() }).await.unwrap();
    assert_eq!(lake.rows().await, [(0, 0, "a".into()), (0, 1, "b".into()), (0, 2, "c".into())]);
}

#[tokio::test]
async fn a_break_in_the_log_halts_the_table_until_it_is_accepted() {
    let regrow: fn(&MemoryTopic) = |topic| {
        topic.truncate(0, 1);
        push(topic, "other c");
    };
    let cases = [
        (regrow, HaltKind::Truncated, "a b other c z"),
        (|topic| topic.truncate(0, 1), HaltKind::Truncated, "a b z"),
        (|topic| topic.delete_before(0, 3), HaltKind::Overtaken, "a b z"),
        (|topic| topic.info.lock().topic_id = Some("new".into()), HaltKind::TopicRecreated, "a b a b z"),
    ];
    for (damage, kind, expected) in cases {
        let lake = Lake::new();
        let mut writer = lake.open(RAW).await;
        write(&lake, &mut writer, "a b").await;
        assert_eq!(writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap(), []);
        damage(&lake.topic);
        assert_eq!(lake.write(&mut writer).await.unwrap_err().kind, ErrorKind::Halted(kind));
        assert_eq!(writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap()[0].kind, kind);
        write(&lake, &mut writer, "z").await;
        assert_eq!(lake.keys().await.join(" "), expected);
        assert_eq!(writer.status().state.partitions[0].continuous_from, 2);
    }
}

#[tokio::test]
async fn an_accepted_truncation_continues_at_the_first_record_without_a_row() {
    for (kept, added, timestamp_ms) in [(0, 50, 2000), (0, 5, 1000), (9, 50, 500), (31, 3, 1000)] {
        let lake = Lake::new();
        let mut writer = lake.open(RAW).await;
        write(&lake, &mut writer, &["old"; 40].join(" ")).await;
        lake.topic.truncate(0, kept);
        (0..added).for_each(|_| lake.topic.push_at(0, Some("new"), Some("v"), timestamp_ms));
        assert_eq!(writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap()[0].to, kept);
        assert_eq!(lake.write(&mut writer).await.unwrap().records, added);
    }
}

#[tokio::test]
async fn without_topic_ids_an_accepted_gap_checks_every_partition() {
    for (file, second, records) in [(RAW, "new", 2), (RAW, "old", 1), (LATEST, "new", 2), (LATEST, "old", 1)]
    {
        let lake = Lake::new();
        lake.topic.info.lock().topic_id = None;
        let mut writer = lake.open(file).await;
        lake.topic.push_at(1, Some("k"), Some("old"), 1000);
        write(&lake, &mut writer, "a b").await;
        // The record in partition 1 has the timestamp and the size of its predecessor.
        for (partition, value) in [(0, "new"), (1, second)] {
            lake.topic.truncate(partition, 0);
            lake.topic.push_at(partition, Some("k"), Some(value), 1000);
        }
        writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap();
        assert_eq!(lake.write(&mut writer).await.unwrap().records, records, "{file} {second}");
    }
}

/// Serves offset 0 from the first leader's log, and later offsets from its successor's.
struct Election([MemoryTopic; 2]);

impl Topic for Election {
    fn describe(&self) -> BoxFuture<'_, Result<TopicInfo>> {
        self.0[0].describe()
    }

    fn fetch(&self, partition: i32, offset: i64) -> BoxFuture<'_, Result<Option<Fetched>>> {
        Box::pin(async move {
            let fetched = self.0[usize::from(offset > 0)].fetch(partition, offset).await?;
            Ok(fetched.map(|fetched| Fetched { leader_epoch: i32::from(offset > 0), ..fetched }))
        })
    }
}

#[tokio::test]
async fn an_election_during_a_round_fails_it_only_if_the_logs_differ() {
    for (value, expected) in [("old", Ok(20)), ("replaced", Err(ErrorKind::Halted(HaltKind::Truncated)))] {
        let topic = Election(["old", value].map(|value| {
            let log = MemoryTopic::new("id");
            (0..20).for_each(|_| log.push_at(0, None, Some(value), 1));
            log
        }));
        let lake = Lake::new();
        let written = lake.open(RAW).await.write(Round { topic: &topic, ..lake.round() }).await;
        assert_eq!(written.map(|it| it.records).map_err(|error| error.kind), expected);
    }
}

#[tokio::test]
async fn an_unreadable_record_is_an_invalid_row_and_its_repair_is_no_truncation() {
    let lake = Lake::new();
    let mut writer = lake.open(LATEST).await;
    lake.topic.push(0, Some("a"), Some("v"));
    let intact =
        std::mem::replace(&mut lake.topic.records.lock()[0][0], TopicRecord::unreadable(0, "corrupt"));
    lake.write(&mut writer).await.unwrap();
    lake.topic.records.lock()[0][0] = intact;
    write(&lake, &mut writer, "b").await;
    lake.topic.records.lock()[0][1] = TopicRecord::unreadable(1, "corrupt");
    write(&lake, &mut writer, "c").await;
    assert_eq!((writer.status().rows, writer.status().state.invalid), (3, 1));
}

#[tokio::test]
async fn a_halt_commits_the_records_before_it_and_reports_their_tombstones() {
    let lake = Lake::new();
    let mut writer = lake.open("columns: {n: long}\ninvalid: halt\nerase: {tombstones: true}\n").await;
    for (key, value) in [("a", None), ("b", Some("{")), ("c", Some("{}"))] {
        lake.topic.push_at(0, Some(key), value, 5);
    }
    assert_eq!(lake.write(&mut writer).await.unwrap_err().kind, ErrorKind::Halted(HaltKind::InvalidRecord));
    assert_eq!(lake.keys().await, ["a"]);
    assert_eq!(*lake.tombstones.lock(), [("a".into(), 5)]);
    let mut writer = lake.open("columns: {n: long}\n").await;
    lake.write(&mut writer).await.unwrap();
    assert_eq!((writer.status().rows, writer.status().state.invalid), (3, 1));
}

#[tokio::test]
async fn a_listed_field_of_another_type_halts_the_table_or_is_counted_with_the_rows() {
    let (lake, file) = (Lake::new(), "columns: {a: long, b: json, c: long}\nmask: {keep: [a, b]}\n");
    let harmless = [r#"{"a": null, "c": "x", "d": 1}"#, r#"{"a": "x", "a": 1}"#];
    for value in harmless.into_iter().chain([r#"{"a": "x"}"#, r#"{"b": [1]}"#, r#"{"a": "x""#]) {
        lake.topic.push(0, None, Some(value));
    }
    let mut writer = lake.open(&format!("{file}invalid: halt")).await;
    assert_eq!(lake.write(&mut writer).await.unwrap_err().kind, ErrorKind::Halted(HaltKind::InvalidRecord));
    assert_eq!(writer.status().rows, 2);
    lake.write(&mut lake.open(file).await).await.unwrap();
    let state = lake.table().await.state().unwrap();
    assert_eq!((state.mistyped, state.last_mistyped.as_deref()), (2, Some("b in partition 0 at offset 3")));
}

#[tokio::test]
async fn another_topic_mode_or_secret_is_rejected_before_it_fences_the_writer() {
    let (lake, masked) = (Lake::new(), "format: raw\nmask: {secret: 'env:S', hash: [_kafka.key]}\n");
    let mut writer = lake.open(masked).await;
    let mut other_topic = table_file(RAW);
    other_topic.topic = "other".into();
    for rules in [
        rules(LATEST),
        Rules::new(&other_topic, None).unwrap(),
        Rules::new(&table_file(masked), Some(&[b'x'; 32])).unwrap(),
    ] {
        assert_eq!(Writer::open(lake.catalog.clone(), rules).await.err().unwrap().kind, ErrorKind::Rejected);
    }
    write(&lake, &mut writer, "a").await;
}

#[tokio::test]
async fn each_file_has_one_day_and_no_bounds_of_the_key_or_the_erase_column() {
    let lake = Lake::new();
    let mut writer = lake.open("columns: {user: long, n: int}\nerase: {column: user}\n").await;
    // These are more days than open files. Day -1 stands for records without a timestamp.
    for day in (-1..66).chain(-1..66) {
        lake.topic.push_at(0, Some("k"), Some(&format!(r#"{{"user": 7, "n": {day}}}"#)), day * DAY_MS);
    }
    lake.write(&mut writer).await.unwrap();
    let table = lake.table().await;
    let (files, id) = (table.files().await.unwrap(), |name| table.schema().field_id_by_name(name).unwrap());
    assert_eq!(files.len(), 67);
    for day in -1..66 {
        let file = &files
            .iter()
            .find(|live| live.file.partition().fields() == [(day >= 0).then(|| Literal::date(day))])
            .unwrap()
            .file;
        assert_eq!(file.record_count(), 2);
        for bounds in [file.lower_bounds(), file.upper_bounds()] {
            assert_eq!(bounds[&id("n")], Datum::int(day));
            assert!(!bounds.contains_key(&id("user")) && !bounds.contains_key(&id("_kafka.key")));
        }
    }
}

#[tokio::test]
async fn a_partition_field_that_another_program_has_removed_returns_with_its_id() {
    let lake = Lake::new();
    let table = lake.open(RAW).await.table().await.unwrap();
    let builder = table.metadata().clone().into_builder(None).add_default_partition_spec(Default::default());
    let metadata = builder.unwrap().build().unwrap().metadata;
    let spec =
        partitioning::extended_spec(&table_file(RAW), table.schema(), Some(&metadata)).unwrap().unwrap();
    assert_eq!(spec.fields()[0].field_id, Some(1000));
}

#[tokio::test]
async fn the_last_second_of_a_day_before_1970_belongs_to_that_day() {
    let lake = Lake::new();
    let mut writer = lake.open("columns: {born: timestamp}\npartition_by: [day(born)]\n").await;
    lake.topic.push(0, None, Some(r#"{"born": "1969-12-30T23:59:59.5Z"}"#));
    lake.write(&mut writer).await.unwrap();
    let files = lake.table().await.files().await.unwrap();
    assert_eq!(files[0].file.partition().fields(), [Some(Literal::date(-2))]);
}

#[tokio::test]
async fn rows_beyond_the_buffer_go_into_one_file_that_is_uploaded_in_parts() {
    let lake = Lake::new();
    let mut writer = lake.open(RAW).await;
    (0..72).for_each(|_| lake.topic.push_at(0, None, None, 0));
    let mut noise = blake3::Hasher::new().finalize_xof();
    for record in &mut lake.topic.records.lock()[0] {
        let mut value = vec![0; 512 << 10];
        noise.fill(&mut value);
        record.value = Some(value.into());
    }
    lake.write(&mut writer).await.unwrap();
    assert_eq!((writer.status().files, writer.status().bytes >> 20, lake.rows().await.len()), (1, 36, 72));
}

/// Schema 1 has an `int`, schema 2 promotes it, and the registry fails for other IDs.
struct Schemas;

impl Registry for Schemas {
    fn schema(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, RowsError>> {
        Box::pin(async move {
            let kind = match id {
                SchemaId::Id(1) => "int",
                SchemaId::Id(2) => "long",
                _ => return Err(RowsError { message: "down".into(), fix: "wait".into() }),
            };
            let text = format!(
                r#"{{"type": "record", "name": "r", "fields": [{{"name": "shop", "type": "{kind}"}}]}}"#
            );
            Ok(Some(SchemaText { kind: SchemaKind::Avro, text, references: Vec::new() }))
        })
    }
}

#[tokio::test]
async fn a_partition_column_can_appear_late_and_be_promoted() {
    let lake = Lake::new();
    let mut writer = lake.open("partition_by: [shop]\n").await;
    let round = Round { registry: Some(&Schemas), ..lake.round() };
    for value in [None, Some("\0\0\0\0\x01\x06"), Some("\0\0\0\0\x02\x06")] {
        lake.topic.push(0, Some("k"), value);
        writer.write(round).await.unwrap();
    }
    lake.topic.push(0, Some("k"), Some("\0\0\0\0\x03\x06"));
    assert_eq!(writer.write(round).await.unwrap_err().kind, ErrorKind::Unavailable);
    let table = writer.table().await.unwrap();
    let table = writer.commit(&table, Change { rewrite_manifests: true, ..Change::default() }).await.unwrap();
    let partitions: Vec<_> =
        table.files().await.unwrap().iter().map(|live| live.file.partition().fields().to_vec()).collect();
    assert_eq!(partitions, [vec![], vec![Some(Literal::long(3))], vec![Some(Literal::long(3))]]);
    assert_eq!(lake.rows().await.len(), 3);
}

#[tokio::test]
async fn latest_matches_a_model_through_restarts_rewrites_and_missed_tombstones() {
    let lake = Lake::new();
    let mut writer = lake.open(LATEST).await;
    lake.topic.push(0, None, Some("no key"));
    // Compaction changes which ordinals are used, so the model has only the keys.
    let mut model = BTreeMap::from([((0, String::new()), true)]);
    for step in 0..10 {
        for _ in 0..if step % 3 == 0 { 150 } else { 12 } {
            let random = |bound| lake.env.random_u64() % bound;
            let (partition, key, has_value) = (random(2) as i32, random(60).to_string(), random(4) > 0);
            lake.topic.push(partition, Some(&key), has_value.then_some("v"));
            model.insert((partition, key), has_value);
        }
        match step {
            2 => std::fs::remove_dir_all(lake.cache.path().join("ns.t")).unwrap(),
            4 => writer = lake.open(LATEST).await,
            5 => _ = compact_outside(&lake).await,
            9 => lake.topic.compact(),
            _ => {}
        }
        lake.write(&mut writer).await.unwrap();
        let rows = lake.rows().await;
        let mut keys: Vec<_> = rows.iter().map(|(partition, _, key)| (*partition, key.clone())).collect();
        keys.sort();
        model.retain(|_, has_value| *has_value);
        assert_eq!(keys, Vec::from_iter(model.keys().cloned()), "step {step}");
        assert_eq!(writer.status().rows, rows.len() as u64, "step {step}");
        // Until the topic is compacted, an ordinal equals its offset.
        for (partition, ordinal, key) in rows.iter().filter(|_| step < 9) {
            let later = &lake.topic.records.lock()[*partition as usize][*ordinal as usize + 1..];
            assert!(later.iter().all(|record| record.key.as_deref() != Some(key.as_bytes())), "step {step}");
        }
    }
    assert_eq!(
        std::fs::read_dir(lake.cache.path().join("ns.t")).unwrap().count() as u64,
        writer.status().files
    );
}
