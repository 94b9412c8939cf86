//! The objects under a table's location, and which of them the table refers to.

use std::collections::HashSet;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use iceberg::spec::SnapshotRef;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::storage::UPLOAD_MARKER;
use crate::{Result, Table, storage};

pub(crate) const ABORT_UPLOADS: &str = "permit the service to list and abort multipart uploads, or abort them yourself and delete the table's *.uploading objects";

/// Identifies an object however its URL is spelled.
pub(crate) type ObjectId = (String, Path);

pub(crate) struct Object {
    pub url: String,
    /// The path below the table's location.
    pub name: String,
    pub modified_ms: i64,
    pub partial: Option<Partial>,
}

/// The remains of an interrupted upload, which `object_store` neither lists nor opens.
#[derive(PartialEq, Eq)]
pub(crate) enum Partial {
    File(PathBuf),
    /// The parts of a multipart upload cannot be read.
    Parts,
}

impl Object {
    pub fn is_in(&self, ids: &HashSet<ObjectId>) -> Result<bool> {
        Ok(self.partial.is_none() && ids.contains(&storage::split(&self.url)?))
    }

    pub fn is_upload(&self) -> bool {
        self.partial == Some(Partial::Parts)
    }

    pub fn is_table_metadata(&self) -> bool {
        self.name.trim_end_matches(".gz").ends_with(".metadata.json")
    }

    /// Returns `None` if the object has been deleted since it was listed.
    pub async fn read(&self, table: &Table) -> Result<Option<Bytes>> {
        if let Some(Partial::File(path)) = &self.partial {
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
            Some(Partial::Parts) => table.storage().abort_upload(&self.url).await,
            Some(Partial::File(path)) => Ok(if_present(tokio::fs::remove_file(path).await).map(drop)?),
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
        let name = path.strip_prefix(&format!("{folder}/")).unwrap_or(path);
        let is_marker = name.starts_with("data/towpath-") && name.ends_with(UPLOAD_MARKER) && meta.size == 0;
        let suffix = if is_marker { UPLOAD_MARKER.len() } else { 0 };
        objects.push(Object {
            url: url[..url.len() - suffix].to_owned(),
            name: name[..name.len() - suffix].to_owned(),
            modified_ms: meta.last_modified.timestamp_millis(),
            partial: is_marker.then_some(Partial::Parts),
        });
    }
    if root.starts_with("file:") {
        objects.extend(partial_uploads(location, PathBuf::from(format!("/{folder}")))?);
    }
    Ok(objects)
}

/// Adds the uploads that have no marker, such as those of other engines.
pub(crate) async fn add_uploads(table: &Table, objects: &mut Vec<Object>) -> Result<()> {
    let location = table.metadata().location().trim_end_matches('/');
    let (root, folder) = storage::split(location)?;
    let mut known: HashSet<String> =
        objects.iter().filter(|it| it.is_upload()).map(|it| it.name.clone()).collect();
    let prefix = format!("{folder}/");
    for upload in table.storage().uploads(location).await? {
        if let Some(name) = upload.key.strip_prefix(prefix.trim_start_matches('/'))
            && known.insert(name.to_owned())
        {
            let began = upload.initiated.as_ref().and_then(|time| OffsetDateTime::parse(time, &Rfc3339).ok());
            objects.push(Object {
                url: format!("{root}{}", upload.key),
                name: name.to_owned(),
                modified_ms: began.map_or(table.env().now_ms(), |time| time.unix_timestamp() * 1000),
                partial: Some(Partial::Parts),
            });
        }
    }
    Ok(())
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
                    partial: Some(Partial::File(path)),
                });
            }
        }
    }
    Ok(objects)
}

/// The objects that can be found without a listing. Their age is unknown, so they count as new.
pub(crate) async fn in_snapshots(table: &Table) -> Result<Vec<Object>> {
    let (_, folder) = storage::split(table.metadata().location())?;
    let snapshots = table.metadata().snapshots().collect();
    let objects = of_snapshots(table, snapshots).await?.into_iter().map(|(root, path)| {
        let path = path.to_string();
        Object {
            url: format!("{root}{path}"),
            name: path.strip_prefix(&format!("{folder}/")).unwrap_or(&path).to_owned(),
            modified_ms: table.env().now_ms(),
            partial: None,
        }
    });
    Ok(objects.collect())
}

/// Everything that a reader of any snapshot can reach. An unreadable manifest is an error, never an empty
/// manifest.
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
