//! One version of a table, for reading: its metadata, its state and its files.

use std::sync::Arc;

use iceberg::spec::{
    DataContentType, DataFile, Manifest, ManifestFile, ManifestList, Schema, Snapshot, TableMetadata,
};
use towpath_env::Env;
use towpath_plans::table::Mode;

use crate::catalog::Version;
use crate::maintenance::history::History;
use crate::rows::{self, Rules, Typing};
use crate::storage::Storage;
use crate::{Catalog, Error, Result, State};

/// The summary's count of the rows that a query returns. Iceberg's totals include deletes for removed files.
pub(crate) const ROWS_KEY: &str = "towpath.rows";

#[derive(Clone)]
pub struct Table {
    catalog: Catalog,
    version: Arc<Version>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub location: String,
    pub metadata_location: String,
    pub snapshot: Option<i64>,
    pub committed_ms: i64,
    pub rows: u64,
    pub files: u64,
    pub bytes: u64,
    pub state: State,
    /// The counts of the state, with the names of their columns.
    pub misfits: Vec<rows::ColumnMisfits>,
}

/// A data file or delete file of a snapshot, with the numbers that it inherits from its manifest.
#[derive(Clone, Debug)]
pub(crate) struct LiveFile {
    pub file: DataFile,
    pub spec_id: i32,
    pub snapshot_id: i64,
    pub sequence: i64,
    pub file_sequence: i64,
}

impl LiveFile {
    pub fn is_data(&self) -> bool {
        self.file.content_type() == DataContentType::Data
    }
}

impl Table {
    pub(crate) fn new(catalog: &Catalog, version: Version) -> Table {
        Table { catalog: catalog.clone(), version: Arc::new(version) }
    }

    pub fn status(&self) -> Result<Status> {
        let snapshot = self.metadata().current_snapshot();
        let total = |key| self.total(key).unwrap_or(0);
        let estimate = total("total-records").saturating_sub(total("total-position-deletes"));
        let state = self.state()?;
        Ok(Status {
            location: self.metadata().location().to_owned(),
            metadata_location: self.metadata_location().to_owned(),
            snapshot: snapshot.map(|snapshot| snapshot.snapshot_id()),
            committed_ms: snapshot
                .map_or(self.metadata().last_updated_ms(), |snapshot| snapshot.timestamp_ms()),
            rows: self.total(ROWS_KEY).unwrap_or(estimate),
            files: total("total-data-files"),
            bytes: total("total-files-size"),
            misfits: state.misfits.named(self.schema()),
            state,
        })
    }

    pub fn metadata_location(&self) -> &str {
        &self.version.location
    }

    pub fn metadata_json(&self) -> Result<serde_json::Value> {
        Ok(serde_json::from_slice(&serde_json::to_vec(self.metadata())?)?)
    }

    /// The earlier and current paths of renamed fields, which a mask may list even if no record has them any
    /// more.
    pub(crate) fn renamed_fields(&self) -> Vec<String> {
        rows::renamed_fields(self.schema())
    }

    /// Rejects rules whose rows would not belong with the rows that the table has.
    pub fn check_rules(&self, rules: &Rules) -> Result<()> {
        let (state, file) = (self.state()?, rules.file());
        if let Some(applied) = History::of(self)?.rules.last() {
            rows::check_renamed(&applied.file, file, self.schema())?;
        }
        let (difference, restore) = if state.topic != file.topic {
            (format!("contains the topic {}", state.topic), "topic")
        } else if state.is_latest != (file.mode == Mode::Latest) {
            ("was created with another mode".to_owned(), "mode")
        } else if state
            .secret_fingerprint
            .zip(rules.secret_fingerprint())
            .is_some_and(|(old, new)| old != new)
        {
            ("was hashed with another secret".to_owned(), "mask.secret")
        } else {
            return Ok(());
        };
        let fix = format!("use the original {restore}, or choose another table name");
        Err(Error::rejected(format!("the table {} {difference}", file.table), fix))
    }

    pub(crate) fn version(&self) -> &Version {
        &self.version
    }

    pub(crate) fn metadata(&self) -> &TableMetadata {
        &self.version.metadata
    }

    pub(crate) fn metadata_bytes(&self) -> Result<u64> {
        Ok(serde_json::to_vec(self.metadata())?.len() as u64)
    }

    pub(crate) fn schema(&self) -> &Arc<Schema> {
        self.metadata().current_schema()
    }

    pub(crate) fn typing(&self) -> Typing {
        Typing::of_table(self.schema())
    }

    pub(crate) fn env(&self) -> &Env {
        &self.catalog.host().env
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.version.storage
    }

    pub(crate) fn state(&self) -> Result<State> {
        State::of_table(self.metadata())
    }

    /// A number in the summary of the current snapshot.
    pub(crate) fn total(&self, key: &str) -> Option<u64> {
        let Some(snapshot) = self.metadata().current_snapshot() else { return Some(0) };
        snapshot.summary().additional_properties.get(key)?.parse().ok()
    }

    /// A URL that no other attempt or writer uses. It contains no partition values, which could be personal
    /// data.
    pub(crate) fn new_url(&self, prefix: &str, suffix: &str) -> String {
        format!(
            "{}/{prefix}towpath-{}{suffix}",
            self.metadata().location().trim_end_matches('/'),
            self.env().uuid()
        )
    }

    pub(crate) async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<ManifestFile>> {
        let content = self.storage().get(snapshot.manifest_list()).await?;
        let list = ManifestList::parse_with_version(&content, self.metadata().format_version())?;
        Ok(list.consume_entries().into_iter().collect())
    }

    pub(crate) async fn current_manifests(&self) -> Result<Vec<ManifestFile>> {
        match self.metadata().current_snapshot() {
            Some(snapshot) => self.manifests(snapshot).await,
            None => Ok(Vec::new()),
        }
    }

    /// The manifest's files, without those that it marks as deleted.
    pub(crate) async fn entries(&self, manifest: &ManifestFile) -> Result<Vec<LiveFile>> {
        let (entries, _) =
            Manifest::parse_avro(&self.storage().get(&manifest.manifest_path).await?)?.into_parts();
        let alive = entries.into_iter().filter(|entry| entry.is_alive()).map(Arc::unwrap_or_clone);
        let files = alive.map(|entry| LiveFile {
            spec_id: manifest.partition_spec_id,
            snapshot_id: entry.snapshot_id.unwrap_or(manifest.added_snapshot_id),
            sequence: entry.sequence_number.unwrap_or(manifest.sequence_number),
            file_sequence: entry.file_sequence_number.unwrap_or(manifest.sequence_number),
            file: entry.data_file,
        });
        Ok(files.collect())
    }

    /// The data files and delete files of the current snapshot.
    pub(crate) async fn files(&self) -> Result<Vec<LiveFile>> {
        self.files_of(&self.current_manifests().await?).await
    }

    pub(crate) async fn files_of(&self, manifests: &[ManifestFile]) -> Result<Vec<LiveFile>> {
        let mut files = Vec::new();
        for some in manifests.chunks(8) {
            let reads: Vec<_> = some.iter().map(|manifest| self.entries(manifest)).collect();
            files.extend(futures::future::try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(files)
    }
}
