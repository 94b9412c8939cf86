//! The catalog that needs only a warehouse. A commit creates `vN.metadata.json` if it is absent, and the
//! highest number is the current version. `version-hint.text` serves other readers; Towpath never trusts it.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use futures::TryStreamExt;
use iceberg::TableUpdate;
use iceberg::spec::{FormatVersion, SortOrder, TableMetadata, TableMetadataBuilder};
use object_store::{PutMode, PutPayload};
use tokio::sync::OnceCell;
use towpath_env::Env;
use towpath_shared_log::{CHANGE_INTERVAL, advice};

use super::{Backend, Creation, Name, Version};
use crate::storage::{Clients, Storage, split};
use crate::{Error, Result};

/// A version stays for readers of the hint until it is this many commits behind and this old.
const VERSIONS_KEPT: u64 = 10;
const VERSION_AGE_MIN_MS: i64 = 60_000;
const RATE_LIMIT_WAITS_MAX: usize = 3;

pub(super) struct Embedded {
    warehouse: String,
    storage: Storage,
    env: Env,
    probed: OnceCell<()>,
}

fn version_number(url: &str) -> Option<u64> {
    url.rsplit_once("/v")?.1.strip_suffix(".metadata.json")?.parse().ok()
}

fn number_of(version: &Version) -> Result<u64> {
    version_number(&version.location).ok_or_else(|| Error::malformed(&version.location))
}

impl Embedded {
    pub fn new(clients: &Arc<Clients>, warehouse: &str) -> Result<Embedded> {
        let (root, path) = split(warehouse)?;
        // The configuration has a URL, but Iceberg's readers take a location literally.
        let path = object_store::path::Path::from_url_path(&path).unwrap_or(path);
        let warehouse = if path.as_ref().is_empty() { root } else { format!("{root}{path}/") };
        Ok(Embedded {
            warehouse,
            storage: Storage::new(clients.clone()),
            env: clients.host.env.clone(),
            probed: OnceCell::new(),
        })
    }

    fn location(&self, name: &Name) -> String {
        format!("{}{}/{}", self.warehouse, name.namespace, name.table)
    }

    fn version_url(&self, name: &Name, number: u64) -> String {
        format!("{}/metadata/v{number}.metadata.json", self.location(name))
    }

    /// When each stored version was written. The listing skips the manifests, whose names sort before `v`.
    async fn versions(&self, name: &Name) -> Result<BTreeMap<u64, i64>> {
        let folder = format!("{}/metadata", self.location(name));
        let (store, path) = self.storage.resolve(&folder).await?;
        let mut objects = store.list_with_offset(Some(&path), &split(&format!("{folder}/v"))?.1);
        let mut versions = BTreeMap::new();
        while let Some(object) = objects.try_next().await? {
            let written_ms = object.last_modified.timestamp_millis();
            versions.extend(version_number(object.location.as_ref()).map(|number| (number, written_ms)));
        }
        Ok(versions)
    }

    /// Returns whether the object was created.
    async fn put_if_absent(&self, url: &str, content: Vec<u8>) -> Result<bool> {
        let (store, path) = self.storage.resolve(url).await?;
        let (content, mut waits) = (PutPayload::from(content), 0);
        loop {
            match store.put_opts(&path, content.clone(), PutMode::Create.into()).await {
                Ok(_) => return Ok(true),
                Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                    return Ok(false);
                }
                // Google Cloud Storage evaluates no condition within a second of the name's previous change.
                Err(error) if advice::is_rate_limited(&error) && waits < RATE_LIMIT_WAITS_MAX => {
                    waits += 1;
                    self.env.sleep(CHANGE_INTERVAL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Some S3-compatible stores ignore the condition of a put. A stale writer would overwrite commits there.
    async fn probe(&self, name: &Name) -> Result<()> {
        let url = format!("{}/metadata/towpath-{}.probe", self.location(name), self.env.uuid());
        self.storage.put(&url, "{}".into()).await?;
        let (is_overwritten, deleted) =
            (self.put_if_absent(&url, "{}".into()).await, self.storage.delete(&url).await);
        if is_overwritten? {
            return Err(Error::rejected(
                format!(
                    "the store of {} ignores conditional writes, so two writers could overwrite each other's commits",
                    self.warehouse
                ),
                "use a store that supports If-None-Match, or a REST catalog",
            ));
        }
        deleted
    }

    async fn store(&self, name: &Name, number: u64, metadata: TableMetadata) -> Result<Version> {
        let location = self.version_url(name, number);
        if !self.put_if_absent(&location, serde_json::to_vec(&metadata)?).await? {
            return Err(Error::conflict());
        }
        // The put of a stale writer succeeds if that version has been deleted, but a higher version exists
        // then.
        let versions = self.versions(name).await?;
        if versions.keys().next_back() != Some(&number) {
            return Err(Error::conflict());
        }
        if number > 1 && !versions.contains_key(&(number - 1)) {
            return Err(Error::table_changed(format!("the metadata at {} was deleted", self.location(name))));
        }
        let version = Version { name: name.clone(), metadata, location, storage: self.storage.clone() };
        self.publish(&version).await?;
        for (&old, &written_ms) in versions.range(..number.saturating_sub(VERSIONS_KEPT)) {
            if self.env.now_ms() - written_ms < VERSION_AGE_MIN_MS {
                break;
            }
            if let Err(error) = self.storage.delete(&self.version_url(name, old)).await {
                tracing::warn!(%error, "cannot delete an old version of a table's metadata");
                break;
            }
        }
        Ok(version)
    }
}

#[async_trait]
impl Backend for Embedded {
    async fn load(&self, name: &Name) -> Result<Option<Version>> {
        let Some((number, _)) = self.versions(name).await?.pop_last() else { return Ok(None) };
        let location = self.version_url(name, number);
        let metadata: TableMetadata = serde_json::from_slice(&self.storage.get(&location).await?)?;
        // Locations in the metadata are absolute, so the writer of a copy would delete the original's files.
        if split(metadata.location())? != split(&self.location(name))? {
            return Err(Error::rejected(
                format!(
                    "the table at {} was created at {}, and Iceberg tables cannot be relocated",
                    self.location(name),
                    metadata.location()
                ),
                "configure the original warehouse, or choose another table name",
            ));
        }
        Ok(Some(Version { name: name.clone(), metadata, location, storage: self.storage.clone() }))
    }

    async fn create(&self, name: &Name, creation: Creation) -> Result<Version> {
        let (Creation { schema, spec, properties }, location) = (creation, self.location(name));
        if let Some(folder) = self.warehouse.strip_prefix("file://") {
            towpath_env::files::create_private_folder(folder.as_ref())?;
        }
        let (store, path) = self.storage.resolve(&location).await?;
        // Maintenance deletes the files that the table does not refer to.
        if store.list(Some(&path)).try_next().await?.is_some() && self.versions(name).await?.is_empty() {
            let fix = "choose another table name, or move those files away";
            return Err(Error::rejected(
                format!("{location} contains files, but no table of this catalog"),
                fix,
            ));
        }
        let builder = TableMetadataBuilder::new(
            schema,
            spec,
            SortOrder::unsorted_order(),
            location,
            FormatVersion::V2,
            properties,
        )?;
        self.store(name, 1, builder.assign_uuid(self.env.uuid()).build()?.metadata).await
    }

    async fn commit(&self, base: &Version, updates: Vec<TableUpdate>) -> Result<Version> {
        self.probed.get_or_try_init(|| self.probe(&base.name)).await?;
        let mut builder = base.metadata.clone().into_builder(Some(base.location.clone()));
        for update in updates {
            builder = update.apply(builder)?;
        }
        self.store(&base.name, number_of(base)? + 1, builder.build()?.metadata).await
    }

    async fn publish(&self, current: &Version) -> Result<()> {
        let hint = format!("{}/metadata/version-hint.text", self.location(&current.name));
        self.storage.put(&hint, number_of(current)?.to_string().into()).await
    }

    async fn purge_versions(&self, current: &Version) -> Result<()> {
        self.publish(current).await?;
        for (&old, _) in self.versions(&current.name).await?.range(..number_of(current)?) {
            self.storage.delete(&self.version_url(&current.name, old)).await?;
        }
        Ok(())
    }

    async fn drop_table(&self, table: &Version) -> Result<()> {
        let location = self.location(&table.name);
        for (url, _) in self.storage.list(&location).await? {
            self.storage.delete(&url).await?;
        }
        if let Some(folder) = location.strip_prefix("file://") {
            std::fs::remove_dir_all(folder)?;
        }
        Ok(())
    }
}
