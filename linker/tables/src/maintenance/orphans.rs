//! Deletes the objects that no snapshot refers to: after a day, or at once for an erasure or a stricter mask.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, try_join_all};
use iceberg::spec::{Operation, Schema};
use towpath_plans::model::format_count;
use towpath_plans::table::Maintenance;

use super::objects::{self, Object};
use super::{DAY_MS, expiry};
use crate::snapshot::Change;
use crate::{Error, Finding, Result, Table, Writer, storage};

/// Lists when each orphan was first seen. An object's own age does not say since when readers can no longer
/// find it.
pub(crate) const ORPHAN_LIST: &str = "metadata/towpath-orphans.json";
pub(crate) const VERSION_HINT: &str = "metadata/version-hint.text";
/// How far the store's clock may be ahead. S3 rejects requests beyond this difference.
const CLOCK_SKEW_MS: i64 = 900_000;
const DELETES_IN_FLIGHT: usize = 16;

/// Returns the number of deleted objects.
pub fn delete_orphans(writer: &mut Writer) -> BoxFuture<'_, Result<u64>> {
    Box::pin(async move {
        // To a writer with stale metadata, the files of its successor would be orphans.
        writer.release();
        let table = writer.table().await?;
        if !owns_files(writer, &table) {
            return Ok(0);
        }
        let (listed, now_ms) = (objects::list(&table).await?, table.env().now_ms());
        let mut seen_ms = BTreeMap::<String, i64>::new();
        if let Some(list) = listed.iter().find(|object| object.name == ORPHAN_LIST) {
            // A damaged list only postpones the deletions.
            seen_ms =
                serde_json::from_slice(&list.read(&table).await?.unwrap_or_default()).unwrap_or_default();
        }
        let orphans = orphans_among(&table, listed).await?;
        if let Some(obstacle) = shared_location(&table, &orphans).await? {
            return Err(Error::rejected(obstacle.message, obstacle.fix));
        }
        let (mut due, mut waiting) = (Vec::new(), BTreeMap::new());
        for orphan in orphans {
            let since_ms = seen_ms.get(&orphan.name).copied().unwrap_or(now_ms);
            if now_ms - since_ms >= DAY_MS {
                due.push(orphan);
            } else {
                waiting.insert(orphan.name, since_ms);
            }
        }
        // An upload that cannot be aborted keeps its marker, so the next erasure reports it.
        let (deleted, _) = delete(&table, &due).await?;
        if waiting != seen_ms {
            let url = format!("{}/{ORPHAN_LIST}", table.metadata().location().trim_end_matches('/'));
            table.storage().put(&url, serde_json::to_vec(&waiting)?.into()).await?;
        }
        Ok(deleted)
    })
}

#[derive(Default)]
pub(crate) struct Purged {
    pub snapshots_expired: u64,
    pub objects_deleted: u64,
    /// Why earlier files may remain.
    pub obstacles: Vec<Finding>,
}

/// Leaves only the current rows: expires all earlier snapshots, and deletes their files and all orphans.
/// A tag is an obstacle if its snapshot's sequence number is below `clean_from`. Of the earlier schemas, only
/// the unwanted ones are removed, because a search needs them for the files that still have a dropped column.
pub(crate) async fn purge(
    writer: &mut Writer,
    clean_from: i64,
    is_unwanted: &(dyn Fn(&Schema) -> bool + Sync),
) -> Result<Purged> {
    writer.release();
    let before = writer.table().await?;
    let mut purged = Purged { obstacles: obstacles(writer, &before, clean_from)?, ..Purged::default() };
    if !owns_files(writer, &before) {
        return Ok(purged);
    }
    // The listing precedes the commit. A commit of Towpath that uses a listed file is therefore either
    // visible afterwards, or based on an earlier snapshot and bound to fail. This covers a successor, and a
    // request that is still in flight.
    let mut listed = objects::list(&before).await?;
    if let Err(error) = objects::add_uploads(&before, &mut listed).await {
        tracing::info!(%error, "only Towpath's own incomplete uploads are known");
    }
    let was_referenced = objects::referenced(&before).await?;
    // The manifests' entries for deleted files can contain values as bounds.
    let change = Change { operation: Operation::Replace, rewrite_manifests: true, ..Change::default() };
    writer.commit(&before, change).await?;
    purged.snapshots_expired = expiry::expire(writer, 0).await?;
    expiry::remove_schemas(writer, is_unwanted).await?;
    let table = writer.table().await?;
    let orphans = orphans_among(&table, listed).await?;
    if let Some(obstacle) = shared_location(&table, &orphans).await? {
        purged.obstacles.push(obstacle);
        return Ok(purged);
    }
    let (mut due, mut spared) = (Vec::new(), 0);
    for orphan in orphans {
        // Other engines retry a commit with the same files, so deleting their recent files could corrupt the
        // table.
        let may_be_committed = !table.catalog().is_embedded()
            && !orphan.name.contains("towpath-")
            && !orphan.is_in(&was_referenced)?
            && table.env().now_ms() - orphan.modified_ms < DAY_MS;
        if may_be_committed {
            spared += u64::from(!orphan.is_table_metadata());
        } else {
            due.push(orphan);
        }
    }
    let (deleted, obstacle) = delete(&table, &due).await?;
    purged.objects_deleted = deleted;
    purged.obstacles.extend(obstacle);
    writer.purge_versions().await?;
    if spared > 0 {
        purged.obstacles.push(Finding::fail(
            format!(
                "another engine may still commit {} that it wrote in the last day",
                format_count(spared, "file")
            ),
            "wait for a day, or remove the orphan files with that engine",
        ));
    }
    Ok(purged)
}

/// Whether some of the objects are in the folders that a purge cleans, and in no tagged snapshot.
pub(crate) async fn can_purge_any(table: &Table, urls: &[String]) -> Result<bool> {
    let tags = expiry::tags(table)?;
    let tagged = tags.values().filter_map(|id| table.metadata().snapshot_by_id(*id)).collect();
    let kept = objects::of_snapshots(table, tagged).await?;
    let (_, location) = storage::split(table.metadata().location())?;
    for url in urls {
        let id = storage::split(url)?;
        if id.1.to_string().strip_prefix(&format!("{location}/")).is_none_or(is_in_own_folder)
            && !kept.contains(&id)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Other folders may belong to a nested namespace.
fn is_in_own_folder(name: &str) -> bool {
    name.starts_with("data/") || name.starts_with("metadata/")
}

/// What keeps snapshots with a sequence number below `clean_from` from being expired.
pub(crate) fn obstacles(writer: &Writer, table: &Table, clean_from: i64) -> Result<Vec<Finding>> {
    let earlier = table.metadata().snapshots().filter(|snapshot| snapshot.sequence_number() < clean_from);
    let earlier: Vec<i64> = earlier.map(|snapshot| snapshot.snapshot_id()).collect();
    let mut obstacles = Vec::new();
    for (name, _) in expiry::tags(table)?.into_iter().filter(|(_, id)| earlier.contains(id)) {
        obstacles.push(Finding::fail(
            format!("the tag or branch {name:?} keeps the files of an earlier snapshot"),
            "remove it with the engine that created it",
        ));
    }
    if !owns_files(writer, table) && !earlier.is_empty() {
        obstacles.push(Finding::fail(
            "Towpath does not delete the earlier files of a table with `maintenance: external` or `gc.enabled=false`",
            "expire the earlier snapshots and remove the orphan files with the catalog's own maintenance",
        ));
    }
    Ok(obstacles)
}

/// If another program deletes the table's files, only a listing shows that those from before `written_ms` are
/// gone: a catalog may expire snapshots long before it deletes their files, and Nessie shows only the current
/// snapshot.
pub(super) async fn undeleted(writer: &mut Writer, written_ms: i64) -> Result<Option<Finding>> {
    let table = writer.table().await?;
    if owns_files(writer, &table) {
        return Ok(None);
    }
    let listed = match objects::list(&table).await {
        Ok(listed) => listed,
        Err(error) => {
            let message = format!("cannot check that the earlier files are deleted: {}", error.message);
            return Ok(Some(Finding::inconclusive(
                message,
                "permit the service to list the table's location",
            )));
        }
    };
    let orphans = orphans_among(&table, listed).await?;
    let is_earlier = |orphan: &&Object| {
        orphan.name.starts_with("data/") && orphan.modified_ms < written_ms + CLOCK_SKEW_MS
    };
    Ok(orphans.iter().find(is_earlier).map(|_| {
        Finding::fail(
            "earlier data files still exist, and Towpath deletes none with `maintenance: external` or `gc.enabled=false`",
            "remove the orphan files with the catalog's own maintenance",
        )
    }))
}

pub(super) fn owns_files(writer: &Writer, table: &Table) -> bool {
    let collects = table.metadata().properties().get("gc.enabled");
    writer.rules().file().maintenance == Maintenance::Towpath
        && collects.is_none_or(|value| value.eq_ignore_ascii_case("true"))
}

async fn orphans_among(table: &Table, listed: Vec<Object>) -> Result<Vec<Object>> {
    let referenced = objects::referenced(table).await?;
    let mut orphans = Vec::new();
    for object in listed {
        // The embedded catalog deletes its versions itself, in order.
        let is_managed = is_in_own_folder(&object.name)
            && ![ORPHAN_LIST, VERSION_HINT].contains(&object.name.as_str())
            && !(table.catalog().is_embedded() && object.is_table_metadata());
        if is_managed && !object.is_in(&referenced)? {
            orphans.push(object);
        }
    }
    Ok(orphans)
}

/// A renamed table keeps its location, and a catalog may give the same location to a new table with the old
/// name.
async fn shared_location(table: &Table, orphans: &[Object]) -> Result<Option<Finding>> {
    let uuid = table.metadata().uuid().to_string();
    for orphan in orphans {
        if orphan.is_table_metadata()
            && let Some(bytes) = orphan.read(table).await?
            && objects::parse_metadata(&bytes).is_some_and(|metadata| metadata["table-uuid"] != uuid)
        {
            return Ok(Some(Finding::fail(
                format!(
                    "no file was deleted, because {} belongs to another table in the same location",
                    orphan.url
                ),
                "move the other table, or delete its metadata files if it has been dropped",
            )));
        }
    }
    Ok(None)
}

/// Returns the number of deleted objects, and why an upload remains.
async fn delete(table: &Table, objects: &[Object]) -> Result<(u64, Option<Finding>)> {
    let (uploads, objects): (Vec<&Object>, Vec<&Object>) = objects.iter().partition(|it| it.is_upload());
    for chunk in objects.chunks(DELETES_IN_FLIGHT) {
        let deletes: Vec<_> = chunk.iter().map(|object| object.delete(table)).collect();
        try_join_all(deletes).await?;
    }
    let (mut deleted, mut obstacle) = (objects.len() as u64, None);
    for upload in uploads {
        match upload.delete(table).await {
            Ok(()) => deleted += 1,
            Err(error) => {
                let message = format!("cannot abort the upload of {}: {}", upload.name, error.message);
                obstacle = Some(Finding::inconclusive(message, objects::ABORT_UPLOADS));
            }
        }
    }
    Ok((deleted, obstacle))
}
