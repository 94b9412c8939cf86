use std::collections::BTreeMap;

use iceberg::TableUpdate;
use iceberg::spec::{SnapshotReference, SnapshotRetention};

use super::*;
use crate::diff::tests::{APPEND, LATEST, expect_equal, open, push};
use crate::erasure::search;
use crate::erasure::tests::{mentions, plain};
use crate::fixture::{Lake, rules};
use crate::{ErrorKind, Verdict};

pub async fn set_tag(writer: &mut Writer, is_set: bool) {
    let (table, ref_name) = (writer.table().await.unwrap(), "training".to_owned());
    let reference = SnapshotReference::new(
        writer.status().snapshot.unwrap(),
        SnapshotRetention::Tag { max_ref_age_ms: None },
    );
    let update = if is_set {
        TableUpdate::SetSnapshotRef { ref_name, reference }
    } else {
        TableUpdate::RemoveSnapshotRef { ref_name }
    };
    writer.update(&table, vec![update]).await.unwrap();
}

async fn write(lake: &Lake, writer: &mut Writer, numbers: impl IntoIterator<Item = i64>) -> Maintained {
    push(&lake.topic, numbers);
    lake.write(writer).await.unwrap();
    maintain(writer).await.unwrap()
}

#[tokio::test]
async fn similar_files_and_deletes_are_merged_and_sparse_files_rewritten() {
    let lake = Lake::new();
    let mut writer = open(&lake, LATEST).await;
    write(&lake, &mut writer, 0..100).await;
    for n in 0..10 {
        assert_eq!(write(&lake, &mut writer, [n]).await.files_rewritten, if n == 9 { 10 } else { 0 });
    }
    assert_eq!(lake.table().await.files().await.unwrap().len(), 3);
    expect_equal(&lake, &writer, 100).await;
    assert_eq!(write(&lake, &mut writer, 10..20).await.files_rewritten, 1);
    assert!(lake.table().await.files().await.unwrap().iter().all(|live| live.is_data()));
    write(&lake, &mut writer, [5, 50]).await;
    expect_equal(&lake, &writer, 100).await;
}

#[tokio::test]
async fn retention_removes_only_expired_rows_and_the_diff_knows_it() {
    for (partition_by, rewritten) in [("", 0), ("partition_by: []\n", 1)] {
        let (lake, file) = (Lake::new(), format!("{APPEND}{partition_by}"));
        let mut writer = open(&lake, &format!("{file}retention: 7d")).await;
        lake.topic.push(0, Some("new"), Some("{}"));
        lake.topic.push_at(0, Some("undated"), Some("{}"), -1);
        let done = write(&lake, &mut writer, 0..3).await;
        assert_eq!((done.rows_expired, done.files_rewritten), (3, rewritten));
        assert_eq!(maintain(&mut writer).await.unwrap(), Maintained::default());
        assert_eq!(lake.keys().await, ["new", "undated"]);
        expect_equal(&lake, &open(&lake, &file).await, 2).await;
    }
}

#[tokio::test]
async fn orphans_are_deleted_after_a_day_and_never_by_a_stale_writer() {
    let lake = Lake::new();
    let mut stale = open(&lake, LATEST).await;
    let mut writer = open(&lake, LATEST).await;
    write(&lake, &mut writer, [0]).await;
    set_tag(&mut writer, true).await;
    write(&lake, &mut writer, [0]).await;
    write(&lake, &mut writer, [0]).await;
    expiry::expire(&mut writer, 1).await.unwrap();
    let table = lake.table().await;
    assert_eq!(table.metadata().snapshots().len(), 2);
    table.storage().put("s3://lake/ns/t/nested/data/file", "other".into()).await.unwrap();
    for _ in 0..2 {
        assert_eq!(delete_orphans(&mut writer).await.unwrap(), 0);
    }

    let url = format!("s3://lake/ns/t/{ORPHAN_LIST}");
    let mut seen_ms: BTreeMap<String, i64> =
        serde_json::from_slice(&table.storage().get(&url).await.unwrap()).unwrap();
    seen_ms.values_mut().for_each(|ms| *ms -= DAY_MS);
    table.storage().put(&url, serde_json::to_vec(&seen_ms).unwrap().into()).await.unwrap();
    assert_eq!(delete_orphans(&mut stale).await.unwrap_err().kind, ErrorKind::Fenced);
    assert!(purge(&mut stale, 0, &|_| false).await.is_err());
    assert_eq!(delete_orphans(&mut writer).await.unwrap(), seen_ms.len() as u64);
    // The tagged file, the current file and the other table's file remain.
    assert_eq!(
        objects::list(&table)
            .await
            .unwrap()
            .iter()
            .filter(|object| !object.name.starts_with("metadata/"))
            .count(),
        3
    );
    expect_equal(&lake, &writer, 1).await;
}

#[tokio::test]
async fn a_stricter_mask_leaves_no_earlier_value_and_a_wider_one_applies_to_later_rows() {
    for file in [APPEND, LATEST] {
        let masked = |rules: &str| format!("{file}mask: {{secret: 'env:S', {rules}}}");
        let lake = Lake::new();
        let mut writer = open(&lake, file).await;
        lake.topic.push(1, Some("invalid"), Some("user-1 is not JSON"));
        write(&lake, &mut writer, 0..10).await;
        set_tag(&mut writer, true).await;

        let mut writer = lake.open(&masked("hash: [_kafka.key, user]")).await;
        let done = apply_mask(&mut writer, &lake.erasures).await.unwrap().unwrap();
        assert_eq!(
            (done.dropped.join(" "), done.hashed.join(" ")),
            ("_rest n".into(), "_kafka.key user".into())
        );
        assert!(done.obstacles[0].message.contains("training"));
        // The tagged file has a column that the current schema lacks.
        let by_number = rules(&format!("{file}erase: {{column: 'n'}}"));
        assert_eq!(
            search(&lake.table().await, &by_number, &plain("7")).await.unwrap().verdict,
            Verdict::Fail
        );
        set_tag(&mut writer, false).await;

        let mut writer = open(&lake, &masked("hash: [_kafka.key, user], keep: ['n']")).await;
        assert_eq!(apply_mask(&mut writer, &lake.erasures).await.unwrap(), None);
        for text in ["user-1", "key-1"] {
            assert_eq!(mentions(&lake, text).await, Verdict::Pass);
        }
        write(&lake, &mut writer, 9..12).await;
        expect_equal(&lake, &writer, if file == LATEST { 13 } else { 14 }).await;
    }
}

#[tokio::test]
async fn a_mask_is_unfinished_until_external_maintenance_has_deleted_the_earlier_files() {
    let lake = Lake::new();
    write(&lake, &mut open(&lake, APPEND).await, [1]).await;
    let table = lake.table().await;
    let mut writer = open(&lake, &format!("{APPEND}maintenance: external\nmask: {{keep: ['n']}}")).await;
    expiry::expire(&mut writer, 1).await.unwrap();
    for obstacles in [1, 0] {
        assert_eq!(
            apply_mask(&mut writer, &lake.erasures).await.unwrap().unwrap().obstacles.len(),
            obstacles
        );
        table.storage().delete(table.files().await.unwrap()[0].file.file_path()).await.unwrap();
    }
}
