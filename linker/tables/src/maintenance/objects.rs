//! The objects under a table's location, and which of them the table refers to.

use std::collections::HashSet;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use iceberg::spec::SnapshotRef;
use object_store::ObjectStoreExt;
use object_store::path::Path;

use crate::{Result, Table, storage};

/// Identifies an object however its URL is spelled.
pub(crate) type ObjectId = (String, Path);

pub(crate) struct Object {
    pub url: String,
    /// The path below the table's location.
    pub name: String,
    pub modified_ms: i64,
    /// The remains of an interrupted upload to a folder, which `object_store` neither lists nor opens.
    pub partial: Option<PathBuf>,
}

impl Object {
    pub fn is_in(&self, ids: &HashSet<ObjectId>) -> Result<bool> {
        Ok(self.partial.is_none() && ids.contains(&storage::split(&self.url)?))
    }

    pub fn is_table_metadata(&self) -> bool {
        self.name.trim_end_matches(".gz").ends_with(".metadata.json")
    }

    /// Returns `None` if the object has been deleted since it was listed.
    pub async fn read(&self, table: &Table) -> Result<Option<Bytes>> {
        if let Some(path) = &self.partial {
            return Ok(if_present(tokio::fs::read(path).await)?.map(Bytes::from));
        }
        let (store, path) = table.storage().resolve(&self.url).await?;
        match store.get(&path).await {
            Ok(object) => Ok(Some(object.bytes().await?)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn delete(&self, table: &Table) -> Result<()> {
        match &self.partial {
            Some(path) => Ok(if_present(tokio::fs::remove_file(path).await).map(drop)?),
            None => table.storage().delete(&self.url).await,
        }
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Parses a metadata file, which a catalog may have compressed.
pub(crate) fn parse_metadata(bytes: &[u8]) -> Option<serde_json::Value> {
    let mut unzipped = Vec::new();
    let is_zipped = flate2::read::GzDecoder::new(bytes).take(256 << 20).read_to_end(&mut unzipped).is_ok();
    serde_json::from_slice(if is_zipped { &unzipped } else { bytes }).ok()
}

pub(crate) async fn list(table: &Table) -> Result<Vec<Object>> {
    let location = table.metadata().location().trim_end_matches('/');
    let (root, folder) = storage::split(location)?;
    let mut objects = Vec::new();
    for (url, meta) in table.storage().list(location).await? {
        let path: &str = meta.location.as_ref();
        let name = path.strip_prefix(&format!("{folder}/")).unwrap_or(path).to_owned();
        objects.push(Object { url, name, modified_ms: meta.last_modified.timestamp_millis(), partial: None });
    }
    if root.starts_with("file:") {
        objects.extend(partial_uploads(location, PathBuf::from(format!("/{folder}")))?);
    }
    Ok(objects)
}

fn partial_uploads(location: &str, top: PathBuf) -> io::Result<Vec<Object>> {
    let (mut objects, mut folders) = (Vec::new(), vec![top.clone()]);
    while let Some(folder) = folders.pop() {
        for entry in if_present(std::fs::read_dir(folder))?.into_iter().flatten() {
            let entry = entry?;
            let path = entry.path();
            let name = path.strip_prefix(&top).unwrap_or(&path).to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                folders.push(path);
            } else if name.rsplit_once('#').is_some_and(|(_, attempt)| attempt.parse::<u64>().is_ok())
                && let Some(metadata) = if_present(entry.metadata())?
            {
                let modified_ms =
                    metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
                objects.push(Object {
                    url: format!("{location}/{name}"),
                    name,
                    modified_ms,
                    partial: Some(path),
                });
            }
        }
    }
    Ok(objects)
}

/// Everything that a reader of any snapshot can reach. An unreadable manifest is an error, never an empty manifest.
pub(super) async fn referenced(table: &Table) -> Result<HashSet<ObjectId>> {
    let metadata = table.metadata();
    let mut urls = vec![table.metadata_location()];
    urls.extend(metadata.metadata_log().iter().map(|entry| entry.metadata_file.as_str()));
    urls.extend(metadata.statistics_iter().map(|file| file.statistics_path.as_str()));
    urls.extend(metadata.partition_statistics_iter().map(|file| file.statistics_path.as_str()));
    let mut ids = urls.into_iter().map(storage::split).collect::<Result<HashSet<_>>>()?;
    let snapshots = metadata.snapshots().collect();
    ids.extend(of_snapshots(table, snapshots).await?);
    Ok(ids)
}

pub(super) async fn of_snapshots(table: &Table, snapshots: Vec<&SnapshotRef>) -> Result<HashSet<ObjectId>> {
    let mut ids = HashSet::new();
    for snapshot in snapshots {
        ids.insert(storage::split(snapshot.manifest_list())?);
        for manifest in table.manifests(snapshot).await? {
            if ids.insert(storage::split(&manifest.manifest_path)?) {
                for live in table.entries(&manifest).await? {
                    ids.insert(storage::split(live.file.file_path())?);
                }
            }
        }
    }
    Ok(ids)
}
