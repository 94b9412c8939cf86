//! Opens the write-ahead log on disk or in an object store, and rejects a switch that would lose records.

use std::sync::Arc;

use futures::FutureExt;
use towpath_env::{Env, Problem};
use uuid::Uuid;

use super::open::not_opened;
use super::snapshot::Snapshot;
use crate::config::address;
use crate::metadata::entry::{Entry, WalBound, WalStores, WalStoresSet};
use crate::metadata::{Image, Metadata, WalImage, WalPosition};
use crate::safeguard::Safeguard;
use crate::storage::{
    DiskFileSystem, DiskWalSettings, FileSystem, ObjectWalBounds, ObjectWalSettings, ReadNewest,
    Registration, Replayed, StorageConfig, Stores, Wal, WalKind, WalMetrics, WalOpenError, check_disk_wal,
    fence_object_wal, remove_sealed_disk_wal,
};

/// Where the WAL is, claimed for this process.
pub enum WalLocation {
    /// A folder of this machine, locked.
    Disk(Arc<dyn FileSystem>),
    /// The object store.
    Object,
}

impl WalLocation {
    /// Claims the configured location, unless a WAL of the other kind may still hold records. Called before
    /// the broker registers itself, which fences a running broker of the same id.
    pub fn claim(config: &StorageConfig, image: &Image) -> Result<WalLocation, Problem> {
        may_open(config, image)?;
        Ok(match config.wal {
            WalKind::Disk => {
                let files = DiskFileSystem::open(&config.wal_directory)?;
                check_disk_wal(&files, &disk_settings(config, image))?;
                WalLocation::Disk(Arc::new(files))
            }
            WalKind::Object => WalLocation::Object,
        })
    }

    pub(crate) fn has_unsealed_disk_wal(image: &Image, node_id: i32) -> bool {
        unsealed(image, node_id, WalKind::Disk).is_some()
    }

    fn kind(&self) -> WalKind {
        match self {
            WalLocation::Disk(_) => WalKind::Disk,
            WalLocation::Object => WalKind::Object,
        }
    }

    /// Opens the WAL and binds it to the store; returns its records that are not in segments yet.
    pub(super) async fn open(
        self,
        config: &StorageConfig,
        metadata: &Metadata,
        own: &Registration,
        image: &Image,
        snapshot: &Snapshot,
        resources: WalResources,
    ) -> Result<(Wal, Vec<Replayed>), Problem> {
        // Again: another broker may have started and ended since the claim.
        let config = &StorageConfig { wal: self.kind(), ..config.clone() };
        may_open(config, image)?;
        let opening = Opening { config, metadata, own, image, known: snapshot };
        match self {
            WalLocation::Disk(files) => opening.disk(files, resources).await,
            WalLocation::Object => opening.object(resources).await,
        }
    }
}

/// Refuses one kind of WAL while the other may hold records that would be lost.
fn may_open(config: &StorageConfig, image: &Image) -> Result<(), WalOpenError> {
    let (other, names) = match config.wal {
        WalKind::Disk => (WalKind::Object, ("object", "disk")),
        WalKind::Object => (WalKind::Disk, ("disk", "object")),
    };
    // A start uploads or abandons a disk WAL before it opens the object WAL, so an unsealed one has a new writer.
    let may_abandon = config.wal_accept_loss && other == WalKind::Object;
    if unsealed(image, config.node_id, other).is_none() || may_abandon {
        return Ok(());
    }
    Err(WalOpenError::OtherKind { bound: names.0, asked: names.1 })
}

/// The WAL of this kind, if it is the one in the metadata and not sealed.
fn unsealed(image: &Image, node_id: i32, kind: WalKind) -> Option<&WalImage> {
    bound(image, node_id).filter(|wal| kind_of(wal) == kind && wal.sealed_by.is_none())
}

fn bound(image: &Image, node_id: i32) -> Option<&WalImage> {
    image.wal(node_id).filter(|wal| !wal.wal_id.is_nil())
}

fn kind_of(bound: &WalImage) -> WalKind {
    match bound.position {
        Some(_) => WalKind::Object,
        None => WalKind::Disk,
    }
}

fn disk_settings(config: &StorageConfig, image: &Image) -> DiskWalSettings {
    let bound = bound(image, config.node_id);
    let same = bound.filter(|bound| kind_of(bound) == WalKind::Disk);
    DiskWalSettings {
        expected: same.map(|wal| wal.wal_id),
        sealed: bound.and_then(|wal| wal.replaced),
        trimmed_to: same.map_or(0, |wal| wal.trimmed_to),
        accept_loss: config.wal_accept_loss,
        file_bytes: config.wal_file_bytes,
        spare_files_max: config.wal_spare_files_max,
        group_bytes_max: config.wal_group_bytes_max,
    }
}

/// What opening a WAL needs.
pub(super) struct Opening<'a> {
    pub config: &'a StorageConfig,
    pub metadata: &'a Metadata,
    pub own: &'a Registration,
    pub image: &'a Image,
    pub known: &'a Snapshot,
}

/// What a WAL uses apart from its settings.
#[derive(Clone)]
pub(super) struct WalResources {
    pub stores: Arc<Stores>,
    pub env: Env,
    pub metrics: WalMetrics,
}

impl Opening<'_> {
    async fn disk(
        self,
        files: Arc<dyn FileSystem>,
        resources: WalResources,
    ) -> Result<(Wal, Vec<Replayed>), Problem> {
        let (env, metrics) = (resources.env.clone(), resources.metrics.clone());
        if let Some(wal) = unsealed(self.image, self.config.node_id, WalKind::Object) {
            self.abandon_object(wal, resources).await?;
        }
        let settings = disk_settings(self.config, self.image);
        let opened = tokio::task::spawn_blocking(move || {
            let mut records = Vec::new();
            let wal = Wal::open_disk(files, settings, env, metrics, &mut |record| records.push(record))?;
            Ok::<_, WalOpenError>((wal, records))
        });
        let opened = opened.await.map_err(|error| {
            let source = std::io::Error::other(error);
            WalOpenError::Io { what: "replay the WAL".to_owned(), source }
        })?;
        let opened = opened?;
        self.bind(opened.0.id(), None, None).await?;
        Ok(opened)
    }

    /// Fences an object WAL whose loss was accepted: a broker that still wrote to it would lose even more.
    async fn abandon_object(&self, wal: &WalImage, resources: WalResources) -> Result<(), Problem> {
        let Some(position) = wal.position else { return Ok(()) };
        if !self.is_recoverable(wal, &resources).await? {
            return Ok(());
        }
        let url = wal.stores.current.as_deref();
        let settings = self.object_settings(wal.wal_id, position, wal.trimmed_to, url);
        let WalResources { stores, env, metrics } = resources;
        let store = stores.at(url).await?;
        let fenced = fence_object_wal(store, env.clone(), metrics, settings).await?;
        env.sleep(fenced.lease_expiry.saturating_sub(env.elapsed())).await;
        tracing::warn!(
            records = fenced.records.len(),
            "object WAL abandoned: the loss of its records that were not uploaded was accepted"
        );
        Ok(())
    }

    /// Nothing would ever overwrite the files of a replaced disk WAL, so they would keep erased records.
    fn remove_replaced_disk_wal(&self) -> Result<(), WalOpenError> {
        let replaced = self.metadata.image().wal(self.config.node_id).and_then(|wal| wal.replaced);
        match replaced {
            Some(sealed) if self.config.wal_directory.is_dir() => {
                remove_sealed_disk_wal(&DiskFileSystem::open(&self.config.wal_directory)?, sealed)
            }
            _ => Ok(()),
        }
    }

    /// Whether the store of an unsealed object WAL still has it. Otherwise the operator must accept the loss.
    async fn is_recoverable(&self, wal: &WalImage, resources: &WalResources) -> Result<bool, Problem> {
        let Some((url, position)) = wal.stores.current.as_ref().zip(wal.position) else { return Ok(true) };
        match resources.stores.require_wal(url, self.config.node_id, wal.wal_id).await {
            Err(problem) if self.config.wal_accept_loss => {
                tracing::error!(error = problem.message, "continuing after an accepted data loss");
                resources.stores.renounce(url).await?;
                let lease = self.config.wal_lease.max(std::time::Duration::from_millis(position.lease_ms));
                resources.env.sleep(lease + lease / 16).await;
                Ok(false)
            }
            found => found.map(|()| true),
        }
    }

    async fn object(self, resources: WalResources) -> Result<(Wal, Vec<Replayed>), Problem> {
        let configured = self.config.wal_store.as_deref();
        let before = bound(self.image, self.config.node_id).and_then(|wal| Some((wal, wal.position?)));
        let continues = match before {
            Some((wal, _)) if wal.sealed_by.is_none() => {
                (Safeguard::UnsealedWalStays.is_on() || wal.stores.current.as_deref() == configured)
                    && self.is_recoverable(wal, &resources).await?
            }
            // A WAL in a separate store may have been sealed without that store (`Wal::detach`).
            Some((wal, _)) => {
                (wal.stores.current.is_none() && configured.is_none()) || !Safeguard::SealedWalEnds.is_on()
            }
            None => false,
        };
        let WalResources { stores, env, metrics } = resources;
        let (wal_id, position, trimmed_to, url) = match before.filter(|_| continues) {
            Some((wal, position)) => (wal.wal_id, position, wal.trimmed_to, wal.stores.current.as_deref()),
            None => {
                let (wal_id, lease_ms) = (env.uuid(), self.config.wal_lease.as_millis() as u64);
                if let Some(url) = configured {
                    stores.add_wal(url, wal_id).await?;
                }
                (wal_id, WalPosition { epoch: self.own.epoch, slot: 0, lease_ms }, 0, configured)
            }
        };
        if url != configured {
            tracing::warn!(
                "the WAL stays in its previous store, because the broker did not stop cleanly; fix: restart the broker \
                 once more to apply wal_store"
            );
        }
        // Before the first slot is written, so that a successor always looks for it.
        self.bind(wal_id, Some(position), url).await?;
        if let Err(error) = self.remove_replaced_disk_wal() {
            tracing::warn!("cannot remove the previous disk WAL, which is no longer needed: {error}");
        }
        let settings = self.object_settings(wal_id, position, trimmed_to, url);
        Ok(Wal::open_object(stores.at(url).await?, settings, env, metrics).await?)
    }

    pub fn object_settings(
        &self,
        wal_id: Uuid,
        position: WalPosition,
        trimmed_to: u64,
        wal_store: Option<&str>,
    ) -> ObjectWalSettings {
        let config = self.config;
        ObjectWalSettings {
            node_id: config.node_id,
            wal_id,
            position,
            trimmed_to,
            known_below: self.known.applied_below(wal_id),
            accept_loss: config.wal_accept_loss,
            own: self.own.clone(),
            newest: read_newest(self.metadata, config.node_id),
            bounds: ObjectWalBounds {
                group_bytes_max: config.wal_group_bytes_max,
                puts_inflight_max: config.wal_puts_inflight_max,
                batching: config.batching(wal_store, self.image.created_in()),
                is_folder: wal_store.map_or(config.store_is_folder, |url| url.starts_with("file:")),
                slot_bytes_max: config.wal_slot_bytes_max(),
                flush_interval: config.wal_flush_interval(),
                request_timeout: config.wal_request_timeout,
                lease: config.wal_lease,
                delete_grace: config.wal_delete_grace(wal_store),
            },
        }
    }

    /// Records in the metadata that this WAL is in use, unless that is known already.
    async fn bind(
        &self,
        wal_id: Uuid,
        position: Option<WalPosition>,
        wal_store: Option<&str>,
    ) -> Result<(), Problem> {
        let node_id = self.config.node_id;
        let image = self.metadata.image();
        let before = bound(&image, node_id);
        if before.is_some_and(|wal| wal.wal_id == wal_id && wal.sealed_by.is_none()) {
            return Ok(());
        }
        let replaces = before.map(|wal| wal.wal_id).filter(|before| *before != wal_id);
        let follows_loss = before.is_some_and(|wal| wal.sealed_by.is_none());
        let entry = WalBound {
            node_id,
            epoch: self.own.epoch,
            wal_id,
            position,
            replaces,
            follows_loss,
            lost_at: None,
        };
        let known = before.into_iter().flat_map(|wal| wal.stores.urls());
        let former = known.filter(|url| Some(url.as_str()) != wal_store).cloned().collect();
        let stores = WalStores { current: wal_store.map(str::to_owned), former };
        let mut entries = vec![Entry::WalBound(entry)];
        if !stores.is_empty() {
            entries.push(Entry::WalStoresSet(WalStoresSet { node_id, epoch: self.own.epoch, stores }));
        }
        let proposed = self.metadata.propose_all(entries).await;
        proposed.map(drop).map_err(|error| not_opened(&error))
    }
}

fn read_newest(metadata: &Metadata, node_id: i32) -> ReadNewest {
    let metadata = metadata.clone();
    Arc::new(move || {
        let metadata = metadata.clone();
        async move {
            let image = metadata.refresh().await.map_err(|error| error.problem())?;
            let broker = image.brokers.get(&node_id);
            let broker = broker.ok_or_else(|| Problem::without_fix("this broker is not registered"))?;
            Ok(Registration { epoch: broker.epoch, address: address(&broker.host, broker.port) })
        }
        .boxed()
    })
}
