//! Opens the write-ahead log on disk or in the object store, and rejects a switch that would lose records.

use std::sync::Arc;

use futures::FutureExt;
use object_store::ObjectStore;
use towpath_env::{Env, Problem};
use uuid::Uuid;

use super::open::not_opened;
use super::snapshot::Snapshot;
use crate::config::address;
use crate::metadata::entry::{Entry, WalBound};
use crate::metadata::{Image, Metadata, WalImage, WalPosition};
use crate::storage::{
    DiskFileSystem, DiskWalSettings, FileSystem, ObjectWalBounds, ObjectWalSettings, ReadNewest,
    Registration, Replayed, StorageConfig, Wal, WalKind, WalMetrics, WalOpenError, abandon_disk_wal,
    check_disk_wal, collect_object_wal, fence_object_wal,
};

/// Where the WAL is, claimed for this process.
pub enum WalLocation {
    /// A folder of this machine, locked.
    Disk(Arc<dyn FileSystem>),
    /// The object store.
    Object,
}

impl WalLocation {
    /// Claims the configured location, unless a WAL of the other kind may still hold records. Called before the
    /// broker registers itself, which fences a running broker of the same id.
    pub fn claim(config: &StorageConfig, image: &Image) -> Result<WalLocation, Problem> {
        may_open(config, image)?;
        Ok(match config.wal {
            WalKind::Disk => {
                let files = DiskFileSystem::open(&config.wal_directory)?;
                check_disk_wal(&files, &disk_settings(config, image))?;
                WalLocation::Disk(Arc::new(files))
            }
            WalKind::Object => {
                // A broker with a disk WAL notices its successor only at its next upload. If it runs on this machine,
                // its lock shows that.
                let other = unsealed(image, config.node_id, WalKind::Disk).is_some();
                if other && config.wal_directory.is_dir() {
                    drop(DiskFileSystem::open(&config.wal_directory)?);
                }
                WalLocation::Object
            }
        })
    }

    fn kind(&self) -> WalKind {
        match self {
            WalLocation::Disk(_) => WalKind::Disk,
            WalLocation::Object => WalKind::Object,
        }
    }

    /// With a disk WAL: deletes what is left of this broker's former object WAL, if it had one.
    pub(super) fn former_object_wal(
        &self,
        config: &StorageConfig,
        epoch: i64,
        resources: WalResources,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let WalResources { store, env, metrics } = resources;
        let StorageConfig { node_id, wal_request_timeout, delete_grace, .. } = *config;
        matches!(self, WalLocation::Disk(_)).then(|| {
            collect_object_wal(store, env, metrics, node_id, epoch, wal_request_timeout, delete_grace)
        })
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
    if unsealed(image, config.node_id, other).is_none() || config.wal_accept_loss {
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
    pub store: Arc<dyn ObjectStore>,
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
        self.bind(opened.0.id(), None).await?;
        Ok(opened)
    }

    /// Fences an object WAL whose loss was accepted: a broker that still wrote to it would lose even more.
    async fn abandon_object(&self, wal: &WalImage, resources: WalResources) -> Result<(), Problem> {
        let Some(position) = wal.position else { return Ok(()) };
        let settings = self.object_settings(wal.wal_id, position, wal.trimmed_to);
        let WalResources { store, env, metrics } = resources;
        let fenced = fence_object_wal(store, env.clone(), metrics, settings).await?;
        env.sleep(fenced.lease_expiry.saturating_sub(env.elapsed())).await;
        tracing::warn!(
            records = fenced.records.len(),
            "object WAL abandoned: the loss of its records that were not uploaded was accepted"
        );
        Ok(())
    }

    /// Abandons a disk WAL whose loss was accepted: its files, if they are on this machine, are renamed.
    fn abandon_disk(&self, wal: &WalImage, metrics: &WalMetrics) -> Result<(), Problem> {
        let (wal_id, folder) = (wal.wal_id, &self.config.wal_directory);
        let here = folder.is_dir();
        if here {
            abandon_disk_wal(&DiskFileSystem::open(folder)?, metrics)?;
        }
        let (folder, from) = (folder.display(), wal.trimmed_to);
        tracing::warn!(
            %wal_id, %folder, here,
            "disk WAL abandoned: the loss of its records from {from} on, which were not uploaded, was accepted; its \
             files are kept as .abandoned"
        );
        Ok(())
    }

    async fn object(self, resources: WalResources) -> Result<(Wal, Vec<Replayed>), Problem> {
        let WalResources { store, env, metrics } = resources;
        if let Some(wal) = unsealed(self.image, self.config.node_id, WalKind::Disk) {
            self.abandon_disk(wal, &metrics)?;
        }
        let same = bound(self.image, self.config.node_id)
            .and_then(|wal| Some((wal.wal_id, wal.position?, wal.trimmed_to)));
        let (wal_id, position, trimmed_to) = same.unwrap_or_else(|| {
            let lease_ms = self.config.wal_lease.as_millis() as u64;
            (env.uuid(), WalPosition { epoch: self.own.epoch, slot: 0, lease_ms }, 0)
        });
        // Before the first slot is written, so that a successor always looks for it.
        self.bind(wal_id, Some(position)).await?;
        Ok(Wal::open_object(store, self.object_settings(wal_id, position, trimmed_to), env, metrics).await?)
    }

    pub fn object_settings(&self, wal_id: Uuid, position: WalPosition, trimmed_to: u64) -> ObjectWalSettings {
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
                puts_per_second_max: config.wal_put_budget(),
                slot_bytes_max: config.wal_slot_bytes_max(),
                flush_interval: config.wal_flush_interval(),
                request_timeout: config.wal_request_timeout,
                lease: config.wal_lease,
                delete_grace: config.delete_grace,
            },
        }
    }

    /// Records in the metadata that this WAL is in use, unless that is known already.
    async fn bind(&self, wal_id: Uuid, position: Option<WalPosition>) -> Result<(), Problem> {
        let node_id = self.config.node_id;
        let image = self.metadata.image();
        let before = bound(&image, node_id);
        if before.is_some_and(|wal| wal.wal_id == wal_id && wal.sealed_by.is_none()) {
            return Ok(());
        }
        let replaces = before.map(|wal| wal.wal_id).filter(|before| *before != wal_id);
        let entry = WalBound { node_id, epoch: self.own.epoch, wal_id, position, replaces };
        let proposed = self.metadata.propose(Entry::WalBound(entry)).await;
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
