//! Creates a backup: pins the store's objects, gets a cut from the brokers, copies it, and expires old backups.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::watch;
use tokio::time::timeout;
use towpath_env::Problem;
use towpath_shared_log::Polling;
use uuid::Uuid;

use super::catalog::{Catalog, Contents};
use super::controller::ABANDONED_AFTER;
use super::copy::Copier;
use super::segments::{self, Direction};
use super::{Backup, Location, Progress, cut, service_files};
use crate::metadata::entry::{BackupChanged, BackupStep, KeptBackups};
use crate::metadata::{Entry, Format, Image, Incarnation, Metadata, ProposeError, portable};
use crate::partition::merged_snapshot;
use crate::storage::SegmentStore;

/// Long enough for a takeover, and for each broker to put a full backlog.
const CUT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct BackupOptions {
    /// Unique at the destination.
    pub name: String,
    /// Older backups are deleted once this one has finished.
    pub keep: Duration,
    pub progress: watch::Sender<Progress>,
}

#[derive(Debug, Serialize)]
pub struct Created {
    pub backup: Backup,
    #[serde(flatten)]
    pub progress: Progress,
    /// The names of the backups that the destination has now, oldest first.
    pub kept: Vec<String>,
    pub expired: usize,
}

struct Run<'a> {
    store: &'a Location,
    destination: &'a Location,
    metadata: Metadata,
    id: Uuid,
    /// False for a stopped store of the previous format, whose brokers could not read the backup's entries.
    is_recorded: bool,
}

pub async fn create(
    store: &Location,
    destination: &Location,
    options: BackupOptions,
) -> Result<Created, Problem> {
    let began_ms = store.env.now_ms();
    let metadata = Metadata::open_existing(store.store.clone(), store.env.clone()).await?;
    let image = metadata.image();
    let is_recorded = image.format >= Format::V2;
    if !is_recorded && stopped_brokers(&image).is_none() {
        return Err(Problem::new(
            "the store still has the format of version 0.5, which allows no backup of running brokers",
            "stop the brokers with SIGTERM, or upgrade all of them and wait a minute",
        ));
    }
    let catalog = Catalog::open(destination, &store.url, &image).await?;
    let run = Run { store, destination, metadata, id: store.env.uuid(), is_recorded };
    run.record(BackupStep::Begun).await.map_err(|error| error.problem())?;
    let result = tokio::select! {
        biased;
        result = Box::pin(run.copy(&catalog, began_ms, options)) => result,
        problem = run.renew() => Err(problem),
    };
    if result.is_err() {
        // The controller does this later if the store is unavailable now.
        let _ = run.record(BackupStep::Abandoned).await;
    }
    result
}

/// `None` if a broker runs or has crashed, so that its WAL may have records.
pub(super) fn stopped_brokers(image: &Image) -> Option<Vec<Incarnation>> {
    let is_sealed = image.wals.values().all(|wal| wal.wal_id.is_nil() || wal.sealed_by.is_some());
    is_sealed.then(|| image.brokers.keys().map(|node_id| image.incarnation(*node_id)).collect())
}

impl Run<'_> {
    async fn record(&self, step: BackupStep) -> Result<(), ProposeError> {
        if self.is_recorded {
            let entry = BackupChanged { destination: self.destination.url.clone(), id: self.id, step };
            self.metadata.propose(Entry::BackupChanged(entry)).await?;
        }
        Ok(())
    }

    /// Returns only once the objects are no longer pinned.
    async fn renew(&self) -> Problem {
        loop {
            self.store.env.sleep(ABANDONED_AFTER / 10).await;
            if let Err(ProposeError::Rejected(rejection)) = self.record(BackupStep::Renewed).await {
                return rejection.problem();
            }
        }
    }

    async fn copy(
        &self,
        catalog: &Catalog,
        began_ms: i64,
        options: BackupOptions,
    ) -> Result<Created, Problem> {
        let (image, stopped_brokers) = self.cut().await?;
        let keep_ms = i64::try_from(options.keep.as_millis()).unwrap_or(i64::MAX);
        let copier = Arc::new(Copier {
            from: self.store.clone(),
            to: self.destination.clone(),
            existing: catalog.sizes.clone(),
            verified: catalog.verified_keys(self.destination, began_ms, keep_ms).await,
            progress: options.progress,
        });
        // First, so that the journal is only seconds newer than the cut.
        let files = service_files::back_up(&copier).await?;
        let copied = segments::copy(&copier, &image, Direction::Backup).await?;
        self.record(BackupStep::Renewed).await.map_err(|error| error.problem())?;
        if let Some(first) = copied.damaged.first() {
            return Err(Problem::new(
                format!(
                    "the store has missing or corrupt objects ({}), such as {first}",
                    copied.damaged.len()
                ),
                format!(
                    "run `towpath broker audit --checksums --store {}`, and then back up again",
                    self.store.url
                ),
            ));
        }
        let backup = Backup {
            name: options.name,
            began_ms,
            version: image.version,
            cluster_id: image.cluster_id.clone(),
            store: self.store.url.clone(),
            stopped_brokers,
            topics: image.topics_by_name.values().filter(|topic| !topic.internal).count(),
        };
        backup.write(self.destination, &image, &Contents { objects: copied.needed, files }).await?;
        // A backup that has replaced this one may have found no summary, and deleted this one's objects.
        if let Err(error) = self.record(BackupStep::Renewed).await {
            backup.remove(self.destination).await?;
            return Err(error.problem());
        }
        let kept = catalog.expire(self.destination, began_ms.saturating_sub(keep_ms)).await;
        let kept =
            kept.map_err(|problem| problem.within("the backup is complete, but old ones could not expire"))?;
        let oldest_ms = kept.first().map_or(began_ms, |oldest| oldest.began_ms);
        let finished = BackupStep::Finished(KeptBackups { oldest_ms, newest_ms: began_ms });
        self.record(finished).await.map_err(|error| error.problem())?;
        Ok(Created {
            backup,
            progress: *copier.progress.borrow(),
            expired: catalog.backups.iter().filter(|old| !kept.contains(old)).count(),
            kept: kept.into_iter().map(|backup| backup.name).collect(),
        })
    }

    /// Returns the metadata to back up, and [`stopped_brokers`].
    async fn cut(&self) -> Result<(Image, Option<Vec<Incarnation>>), Problem> {
        let polling = Polling::Adaptive { first: POLL_INTERVAL, max: POLL_INTERVAL };
        self.metadata.set_polling(polling).await.map_err(|error| error.problem())?;
        let own = |image: &Image| {
            image.backups.running.get(&self.destination.url).filter(|it| it.id == self.id).cloned()
        };
        let is_over = |image: &Image| {
            stopped_brokers(image).is_some() || own(image).is_none_or(|own| own.checkpoint.is_some())
        };
        let _ = timeout(CUT_TIMEOUT, self.metadata.wait_for(is_over)).await;
        self.metadata.set_polling(Polling::Never).await.map_err(|error| error.problem())?;
        let image = self.metadata.image();
        let segments = SegmentStore::uncached(&self.store.store, &self.store.env)?;
        if let Some(stopped) = stopped_brokers(&image) {
            return Ok((image.without_brokers(merged_snapshot(&image, &segments).await?), Some(stopped)));
        }
        let Some(checkpoint) = own(&image).and_then(|own| own.checkpoint) else {
            self.record(BackupStep::Renewed).await.map_err(|error| error.problem())?;
            return Err(Problem::new(
                format!(
                    "the brokers have not stopped cleanly, and have not responded within {} s",
                    CUT_TIMEOUT.as_secs()
                ),
                "start the brokers, or check `towpath broker status` and the log of the controller",
            ));
        };
        Ok((portable::decode_image(cut::read(&segments, checkpoint).await?)?, None))
    }
}
