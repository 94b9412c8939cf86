//! Removes old snapshots from a table's metadata. Their files become orphans.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use iceberg::TableUpdate;
use iceberg::spec::Schema;
use towpath_plans::model::format_size;

use super::orphans::owns_files;
use crate::{Error, Result, Table, Writer};

const SNAPSHOTS_KEPT: usize = 100;
/// An expiry is a commit of its own, so it waits for several snapshots.
const SNAPSHOTS_EXPIRED_MIN: usize = 10;

pub(super) async fn trim(writer: &mut Writer) -> Result<u64> {
    let table = writer.table().await?;
    if !owns_files(writer, &table)
        || table.metadata().snapshots().len() < SNAPSHOTS_KEPT + SNAPSHOTS_EXPIRED_MIN
    {
        return Ok(0);
    }
    expire(writer, SNAPSHOTS_KEPT).await
}

/// Keeps the metadata well below the catalog's limit, beyond which not even an expiry is possible. Returns
/// the number of expired snapshots.
///
/// # Errors
/// The metadata is close to the limit, and Towpath may not or cannot reduce it.
pub(super) async fn fit_catalog(writer: &mut Writer) -> Result<u64> {
    let table = writer.table().await?;
    let Some(aws) = table.catalog().aws else { return Ok(0) };
    let mut bytes = table.metadata_bytes()?;
    let mut expired = 0;
    if bytes > aws.metadata_bytes_max() / 2 && owns_files(writer, &table) {
        expired = expire(writer, table.metadata().snapshots().len() / 2).await?;
        bytes = writer.table().await?.metadata_bytes()?;
    }
    if bytes > aws.metadata_bytes_alarm() {
        return Err(Error::rejected(
            format!(
                "the table's metadata has {}, and {} rejects a table with more than {}",
                format_size(bytes),
                aws.name(),
                format_size(aws.metadata_bytes_max())
            ),
            "let the catalog expire snapshots sooner, remove tags and branches, or raise `commit_interval`",
        ));
    }
    Ok(expired)
}

/// The snapshot ID of each tag and branch other than `main`. `iceberg` exposes them only as JSON.
pub(super) fn tags(table: &Table) -> Result<BTreeMap<String, i64>> {
    let metadata = table.metadata_json()?;
    let others = metadata["refs"].as_object().into_iter().flatten().filter(|(name, _)| *name != "main");
    Ok(others.filter_map(|(name, tag)| Some((name.clone(), tag["snapshot-id"].as_i64()?))).collect())
}

/// Keeps the current snapshot, the tagged ones and the `newest` ones. Returns the number of expired
/// snapshots.
pub(super) async fn expire(writer: &mut Writer, newest: usize) -> Result<u64> {
    // A new tag does not move `main`, so the commit would not notice a tag that the cached metadata lacks.
    writer.release();
    let table = writer.table().await?;
    let metadata = table.metadata();
    let kept: Vec<i64> = tags(&table)?.into_values().chain(metadata.current_snapshot_id()).collect();
    let mut snapshots: Vec<_> = metadata.snapshots().collect();
    snapshots.sort_by_key(|snapshot| Reverse(snapshot.sequence_number()));
    let (mut updates, mut expired) = (Vec::new(), 0);
    for snapshot in snapshots.into_iter().skip(newest) {
        let snapshot_id = snapshot.snapshot_id();
        if kept.contains(&snapshot_id) {
            continue;
        }
        if metadata.statistics_for_snapshot(snapshot_id).is_some() {
            updates.push(TableUpdate::RemoveStatistics { snapshot_id });
        }
        if metadata.partition_statistics_for_snapshot(snapshot_id).is_some() {
            updates.push(TableUpdate::RemovePartitionStatistics { snapshot_id });
        }
        // Catalogs built on older versions of Iceberg's Java library accept only one ID per update.
        updates.push(TableUpdate::RemoveSnapshots { snapshot_ids: vec![snapshot_id] });
        expired += 1;
    }
    if expired > 0 {
        writer.update(&table, updates).await?;
    }
    Ok(expired)
}

/// Removes the unwanted schemas that no snapshot uses. The name of a dropped column can be personal data.
pub(super) async fn remove_schemas(
    writer: &mut Writer,
    is_unwanted: &(dyn Fn(&Schema) -> bool + Sync),
) -> Result<()> {
    let table = writer.table().await?;
    let metadata = table.metadata();
    let mut used = Vec::from_iter(metadata.snapshots().filter_map(|snapshot| snapshot.schema_id()));
    used.push(metadata.current_schema_id());
    let unwanted =
        metadata.schemas_iter().filter(|schema| !used.contains(&schema.schema_id()) && is_unwanted(schema));
    let schema_ids = Vec::from_iter(unwanted.map(|schema| schema.schema_id()));
    // Older catalogs do not know this update. That must not keep the files from being deleted, and a search
    // reports the names.
    if !schema_ids.is_empty()
        && let Err(error) = writer.update(&table, vec![TableUpdate::RemoveSchemas { schema_ids }]).await
    {
        tracing::warn!(%error, "the catalog keeps the earlier schemas of the table");
    }
    Ok(())
}
