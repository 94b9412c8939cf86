use arrow_array::{RecordBatch, UInt32Array};
use arrow_select::take::take_record_batch;
use iceberg::io::FileIO;
use iceberg::spec::{DataFileBuilder, Datum, Literal, ManifestListWriter};

use super::spill::{By, Entry, Role, Spill};
use super::*;
use crate::fixture::{Lake, MemoryTopic};
use crate::maintenance::apply_mask;
use crate::maintenance::rewrite::Rewrite;
use crate::snapshot::Change;
use crate::{Move, Round, Writer};

pub const APPEND: &str = "columns: {n: long, user: string}\n";
pub const LATEST: &str = "columns: {n: long, user: string}\nmode: latest\n";

/// Opens a writer as the service does.
pub async fn open(lake: &Lake, file: &str) -> Writer {
    let mut writer = lake.open(file).await;
    apply_mask(&mut writer, &lake.erasures).await.unwrap();
    writer
}

pub fn push(topic: &MemoryTopic, numbers: impl IntoIterator<Item = i64>) {
    for n in numbers {
        topic.push_at(0, Some(&format!("key-{n}")), Some(&format!(r#"{{"n":{n},"user":"user-{n}"}}"#)), 1000);
    }
}

async fn filled(file: &str, records: i64) -> (Lake, Writer) {
    let lake = Lake::new();
    let mut writer = open(&lake, file).await;
    push(&lake.topic, 0..records);
    lake.write(&mut writer).await.unwrap();
    (lake, writer)
}

async fn run(lake: &Lake, writer: &Writer, scope: Scope) -> Report {
    let (erasures, scratch) = (lake.erasures.clone(), lake.cache.path().to_owned());
    let options = Options { scope, digest_key: [7; 32], erasures, scratch, progress: Arc::new(|_, _| {}) };
    diff(&lake.table().await, writer.rules(), &lake.topic, None, options).await.unwrap()
}

async fn whole(lake: &Lake, writer: &Writer) -> Report {
    run(lake, writer, Scope::Whole { recorded: Vec::new() }).await
}

pub async fn expect_equal(lake: &Lake, writer: &Writer, rows: u64) {
    let report = whole(lake, writer).await;
    assert_eq!((report.verdict, report.rows, report.compared), (Verdict::Pass, rows, rows), "{report:?}");
}

fn counts(report: &Report) -> [u64; 4] {
    assert_eq!(report.verdict, Verdict::Fail, "{report:?}");
    [report.missing, report.extra, report.duplicated, report.altered]
}

/// Replaces the first row of the oldest file with a copy of its second row.
async fn corrupt(writer: &mut Writer) {
    let contents = Contents::load(&writer.table().await.unwrap()).await.unwrap();
    let copy = |batch: RecordBatch| -> Result<RecordBatch> {
        Ok(take_record_batch(
            &batch,
            &UInt32Array::from_iter_values((0..batch.num_rows() as u32).map(|row| row.max(1))),
        )?)
    };
    let mut rewrite = Rewrite::new(&contents, writer.rules());
    rewrite.replace(&contents, &[&contents.data[0]], &copy).await.unwrap();
    rewrite.commit(writer, contents, "test", Change::default()).await.unwrap();
}

#[tokio::test]
async fn each_kind_of_difference_is_found_in_both_modes() {
    for file in [APPEND, LATEST] {
        let (lake, mut writer) = filled(file, 10).await;
        push(&lake.topic, [10]);
        expect_equal(&lake, &writer, 10).await;
        corrupt(&mut writer).await;
        lake.topic.records.lock()[0][4].value = Some(r#"{"n":4,"user":"other"}"#.into());
        // Like an aborted record, offset 6 is not returned and leaves no hole.
        lake.topic.records.lock()[0][6].offset = 99;
        let report = whole(&lake, &writer).await;
        assert_eq!(counts(&report), [1, 1, 1, 1]);
        assert_eq!(Vec::from_iter(report.examples.iter().map(|example| example.offset)), [0, 1, 4, 6]);
    }
}

#[tokio::test]
async fn a_move_to_a_wrong_offset_is_found_although_direct_writes_reorder_the_records() {
    for (offset, expected) in [(106, None), (107, Some([1, 1, 0, 0])), (105, Some([0, 1, 0, 0]))] {
        let (mut lake, mut writer) = filled(APPEND, 6).await;
        lake.topic = MemoryTopic::new("target");
        lake.topic.delete_before(0, 100);
        push(&lake.topic, [0, 1, 3, 2, 4, 5, 6, 7]);
        lake.topic.delete_before(0, 101);
        let topic = lake.topic.describe().await.unwrap();
        writer
            .move_to(Move {
                cluster: "target".into(),
                topic,
                from: vec![6, 0],
                to: vec![offset, 0],
                is_exact: true,
            })
            .await
            .unwrap();
        writer.write(Round { cluster: "target", ..lake.round() }).await.unwrap();
        let report = whole(&lake, &writer).await;
        match expected {
            Some(expected) => assert_eq!(counts(&report), expected),
            None => assert_eq!((report.verdict, report.compared, report.not_in_topic), (Verdict::Pass, 7, 1)),
        }
    }
}

#[tokio::test]
async fn rows_beyond_the_retention_pass_only_by_a_recorded_digest() {
    let (lake, mut writer) = filled(APPEND, 10).await;
    let recorded = whole(&lake, &writer).await.ranges;
    lake.topic.delete_before(0, 10);
    let report = whole(&lake, &writer).await;
    assert_eq!((report.verdict, report.not_in_topic), (Verdict::Inconclusive, 10));
    let report = run(&lake, &writer, Scope::Whole { recorded: recorded.clone() }).await;
    assert_eq!((report.verdict, report.verified_by_digest, &report.ranges), (Verdict::Pass, 10, &recorded));
    corrupt(&mut writer).await;
    let report = run(&lake, &writer, Scope::Whole { recorded }).await;
    assert!(report.findings[1].message.contains("the ordinals 0 to 9 of partition 0"), "{report:?}");
}

#[tokio::test]
async fn compaction_after_the_snapshot_is_no_difference() {
    for file in [APPEND, LATEST] {
        let (lake, writer) = filled(file, 10).await;
        push(&lake.topic, [3, 8]);
        lake.topic.compact();
        let report = whole(&lake, &writer).await;
        assert_eq!((report.verdict, report.compared, report.not_in_topic), (Verdict::Pass, 8, 2));
        assert_eq!(report.ranges, []);
    }
}

#[tokio::test]
async fn a_sample_compares_its_share_of_the_new_records() {
    for file in [APPEND, LATEST] {
        let (lake, mut writer) = filled(file, 100).await;
        let since = writer.status().snapshot;
        push(&lake.topic, 100..200);
        lake.write(&mut writer).await.unwrap();
        let report = run(&lake, &writer, Scope::Sample { share: 0.25, since }).await;
        assert_eq!((report.verdict, report.compared, report.rows), (Verdict::Pass, 25, 200));
        lake.topic.records.lock()[0][100..].iter_mut().for_each(|record| record.timestamp_ms += 1);
        assert_eq!(counts(&run(&lake, &writer, Scope::Sample { share: 0.25, since }).await), [0, 0, 0, 25]);
        crate::maintenance::purge(&mut writer, 0, &|_| false).await.unwrap();
        assert_eq!(run(&lake, &writer, Scope::Sample { share: 0.25, since }).await.compared, 50);
    }
}

#[tokio::test]
async fn a_mask_that_the_rows_do_not_obey_fails_without_the_topic() {
    let lake = Lake::new();
    push(&lake.topic, 0..3);
    lake.write(&mut lake.open(APPEND).await).await.unwrap();
    lake.topic.delete_before(0, 3);
    let writer =
        lake.open(&format!("{APPEND}mask: {{secret: 'env:S', hash: [_kafka.key], keep: ['n']}}")).await;
    let report = whole(&lake, &writer).await;
    assert_eq!(counts(&report), [0; 4]);
    assert!(
        ["_kafka.key", "user"].iter().all(|path| report.findings[0].message.contains(path)),
        "{report:?}"
    );
}

#[test]
fn spilled_entries_return_once_and_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let mut spill = Spill::new(folder.path(), 600_000);
    let entry = |n: i64| Entry {
        identity: n as u128,
        digest: !(n as u128),
        partition: 1,
        offset: n,
        ordinal: -n,
        timestamp_ms: 5,
        role: Role::Unknown,
        by: By::Key,
    };
    (0..2000).rev().for_each(|n| spill.push(entry(n)).unwrap());
    for bucket in [2, 1, 0] {
        assert_eq!(spill.pop().unwrap(), Some((bucket..2000).step_by(3).map(entry).collect()));
    }
}

#[tokio::test]
async fn a_copied_row_from_before_a_move_does_not_stand_in_for_an_equal_record() {
    let lake = Lake::new();
    let mut writer = open(&lake, APPEND).await;
    push(&lake.topic, [1; 4]);
    lake.write(&mut writer).await.unwrap();
    let topic = lake.topic.info.lock().clone();
    let to = Move { cluster: "target".into(), topic, from: vec![4, 0], to: vec![4, 0], is_exact: true };
    writer.move_to(to).await.unwrap();
    corrupt(&mut writer).await;
    assert_eq!(counts(&whole(&lake, &writer).await), [1, 0, 1, 0]);
}

#[tokio::test]
async fn an_accepted_gap_is_named_and_repeats_nothing_because_of_an_erased_row() {
    let (mut lake, mut writer) = filled(APPEND, 10).await;
    lake.erasures = crate::erasure::tests::plain("key-2");
    crate::erasure::erase(&mut writer, &lake.erasures).await.unwrap();
    lake.topic.truncate(0, 6);
    push(&lake.topic, 20..30);
    writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap();
    lake.write(&mut writer).await.unwrap();
    let report = whole(&lake, &writer).await;
    assert_eq!((report.verdict, report.rows), (Verdict::Pass, 19));
    assert_eq!(report.gaps, ["on source, partition 0 continues at offset 6 instead of 10"]);
}

#[tokio::test]
async fn metadata_that_makes_readers_skip_rows_fails_the_diff() {
    for claim in ["partition value", "bounds of n", "bounds of user", "null count", "record count", ""] {
        let (lake, mut writer) = filled(APPEND, 10).await;
        let table = writer.table().await.unwrap();
        let old = table.files().await.unwrap().remove(0).file;
        let [n, user] = ["n", "user"].map(|name| table.schema().field_id_by_name(name).unwrap());
        let mut file = DataFileBuilder::default();
        file.content(old.content_type())
            .file_path(old.file_path().to_owned())
            .file_format(old.file_format())
            .file_size_in_bytes(old.file_size_in_bytes())
            .partition(old.partition().clone())
            .record_count(10);
        match claim {
            "partition value" => file.partition([Some(Literal::date(1))].into_iter().collect()),
            "bounds of n" => file.lower_bounds([(n, Datum::long(1))].into()),
            "bounds of user" => file.upper_bounds([(user, Datum::string("user"))].into()),
            "null count" => file.null_value_counts([(n, 10)].into()).value_counts([(n, 10)].into()),
            "record count" => file.record_count(9),
            _ => file
                .lower_bounds([(user, Datum::string("user"))].into())
                .upper_bounds([(user, Datum::string("uses"))].into()),
        };
        let (added, removed) = (vec![file.build().unwrap()], [old.file_path().to_owned()].into());
        writer.commit(&table, Change { added, removed, ..Change::default() }).await.unwrap();
        let report = whole(&lake, &writer).await;
        assert_eq!(report.verdict, if claim.is_empty() { Verdict::Pass } else { Verdict::Fail }, "{claim}");
        assert!(report.findings.iter().all(|finding| finding.message.contains(claim)), "{report:?}");
    }
}

#[tokio::test]
async fn a_partition_range_that_hides_a_manifest_fails_a_sample() {
    let (lake, writer) = filled(APPEND, 10).await;
    let (table, memory) = (lake.table().await, FileIO::new_with_memory());
    let (snapshot, mut manifests) =
        (table.metadata().current_snapshot().unwrap(), table.current_manifests().await.unwrap());
    manifests[0].partitions.as_mut().unwrap()[0].lower_bound = Datum::date(1).to_bytes().ok();
    let url = snapshot.manifest_list();
    let output = memory.new_output(url).unwrap().writer().await.unwrap();
    let mut list = ManifestListWriter::v2(output, snapshot.snapshot_id(), None, snapshot.sequence_number());
    list.add_manifests(manifests.into_iter()).unwrap();
    list.close().await.unwrap();
    table.storage().put(url, memory.new_input(url).unwrap().read().await.unwrap()).await.unwrap();
    let report = run(&lake, &writer, Scope::Sample { share: 0.1, since: None }).await;
    assert_eq!(counts(&report), [0; 4]);
    assert!(report.findings[0].message.contains("the range of"), "{report:?}");
}

#[tokio::test]
async fn a_truncation_does_not_repeat_the_rows_of_earlier_rules_and_clusters() {
    let (lake, _) = filled("columns: {n: long}", 4).await;
    let mut writer = open(&lake, APPEND).await;
    push(&lake.topic, [4]);
    lake.write(&mut writer).await.unwrap();
    let topic = lake.topic.info.lock().clone();
    let to = Move { cluster: "target".into(), topic, from: vec![5, 0], to: vec![5, 0], is_exact: true };
    writer.move_to(to).await.unwrap();
    push(&lake.topic, 5..9);
    writer.write(Round { cluster: "target", ..lake.round() }).await.unwrap();
    lake.topic.truncate(0, 7);
    let gap = writer.accept_gap(&lake.topic, None, &lake.erasures).await.unwrap()[0];
    assert_eq!((gap.to, gap.repeats), (7, false));
}
