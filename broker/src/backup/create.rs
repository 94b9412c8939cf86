//! Creates a backup: pins the store's objects, gets a cut from the brokers, copies it, and expires old backups.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::watch;
use tokio::time::timeout;
use towpath_env::Problem;
use towpath_shared_log::Polling;
use uuid::Uuid;

use super::catalog::{Catalog, Contents, list_backups};
use super::controller::ABANDONED_AFTER;
use super::copy::{Copier, OBJECTS_IN_FLIGHT};
use super::pacing::pace;
use super::segments::{self, Direction};
use super::{Backup, Location, Progress, cut, service_files};
use crate::metadata::entry::{BackupChanged, BackupStep, KeptBackups, RunningBackup};
use crate::metadata::{Entry, Format, Image, Incarnation, Metadata, ProposeError, portable};
use crate::partition::merged_snapshot;
use crate::storage::SegmentStore;

/// Long enough for a takeover, and for each broker to put a full backlog.
const CUT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How a command follows the metadata log while it waits for the brokers.
pub(crate) const COMMAND_POLLING: Polling = Polling::Adaptive { first: POLL_INTERVAL, max: POLL_INTERVAL };

pub struct BackupOptions {
    /// Unique at the destination.
    pub name: String,
    /// Older backups are deleted once this one has finished.
    pub keep: Duration,
    /// Both are folders of one file system, so the loss of a disk destroys the backups too.
    pub shares_disk: bool,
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
    /// The store's missing or corrupt objects, which the backup lacks. No backup expires while there are any.
    pub damaged: Vec<String>,
}

/// What a backup copies.
struct Cut {
    image: Image,
    /// See [`stopped_brokers`].
    stopped_brokers: Option<Vec<Incarnation>>,
    /// By the controller's clock, if a broker runs.
    time_ms: Option<i64>,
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
    let run = Run { store, destination, metadata, id: store.env.uuid(), is_recorded };
    let catalog = Catalog::open(destination, &store.url, &image, run.id).await?;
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

/// Records that an operator has deleted the backups at this URL. `opened` is `None` if it cannot be opened any more.
/// Returns whether a listing has confirmed the deletion.
pub async fn forget(store: &Location, destination: &str, opened: Option<&Location>) -> Result<bool, Problem> {
    let metadata = Metadata::open_existing(store.store.clone(), store.env.clone()).await?;
    let mut others = metadata.image().backups.kept.clone();
    if others.remove(destination).is_none() {
        let known = Vec::from_iter(others.into_keys());
        let fix = if known.is_empty() {
            "check --store".to_owned()
        } else {
            format!("pass one of these to --to: {}", known.join(", "))
        };
        return Err(Problem::new(format!("the store has no record of backups in {destination}"), fix));
    }
    // A deleted bucket cannot be listed.
    let listed = match opened {
        Some(opened) => list_backups(opened, "").await.ok(),
        None => None,
    };
    // The same backups may also be recorded under another URL.
    if let Some(oldest_ms) = listed.iter().flatten().map(|backup| backup.began_ms).min()
        && others.values().all(|other| other.oldest_ms != oldest_ms)
    {
        return Err(Problem::new(
            format!("{destination} still has backups"),
            "delete all of its objects first",
        ));
    }
    let entry =
        BackupChanged { destination: destination.to_owned(), id: Uuid::nil(), step: BackupStep::Forgotten };
    metadata.propose(Entry::BackupChanged(entry)).await.map_err(|error| error.problem())?;
    Ok(listed.is_some())
}

/// `None` if a broker runs or has crashed, so that its WAL may have records.
pub(crate) fn stopped_brokers(image: &Image) -> Option<Vec<Incarnation>> {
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

    /// Succeeds only if the objects are still pinned, and no other backup has begun at the destination.
    async fn renew_once(&self, catalog: &Catalog) -> Result<(), Problem> {
        self.record(BackupStep::Renewed).await.map_err(|error| error.problem())?;
        catalog.require_latest(self.destination).await
    }

    async fn copy(
        &self,
        catalog: &Catalog,
        began_ms: i64,
        options: BackupOptions,
    ) -> Result<Created, Problem> {
        let Cut { image, stopped_brokers, time_ms } = self.cut().await?;
        let keep_ms = i64::try_from(options.keep.as_millis()).unwrap_or(i64::MAX);
        let copier = Arc::new(Copier {
            from: self.store.clone(),
            to: self.destination.clone(),
            existing: catalog.sizes.clone(),
            verified: catalog.verified_keys(self.destination, began_ms, keep_ms).await,
            window: OBJECTS_IN_FLIGHT.into(),
            progress: options.progress,
        });
        // First and at full speed, so that the journal is only seconds newer than the cut.
        let files = service_files::back_up(&copier).await?;
        let copied = tokio::select! {
            biased;
            never = pace(self.store, &copier.window), if stopped_brokers.is_none() => match never {},
            copied = segments::copy(&copier, &image, Direction::Backup) => copied?,
        };
        self.renew_once(catalog).await?;
        let backup = Backup {
            name: options.name,
            began_ms,
            version: image.version,
            cluster_id: image.cluster_id.clone(),
            store: self.store.url.clone(),
            stopped_brokers,
            topics: image.topics_by_name.values().filter(|topic| !topic.internal).count(),
            is_complete: copied.damaged.is_empty(),
        };
        backup.write(self.destination, &image, &Contents { objects: copied.intact, files }).await?;
        // A backup that has replaced this one may have found no summary, and deleted this one's objects.
        if let Err(problem) = self.renew_once(catalog).await {
            backup.remove(self.destination).await?;
            return Err(problem);
        }
        // One fast clock must not expire every earlier backup, so a stopped cluster's backup expires none.
        let now_ms = time_ms.map_or(began_ms, |time_ms| time_ms.min(began_ms));
        // An earlier backup may have the only intact copy of damaged records.
        let expires = time_ms.is_some() && backup.is_complete;
        let expiry_ms = if expires { now_ms.saturating_sub(keep_ms) } else { i64::MIN };
        let kept = catalog.expire(self.destination, expiry_ms).await;
        let kept =
            kept.map_err(|problem| problem.within("the backup is complete, but old ones could not expire"))?;
        let finished = KeptBackups {
            oldest_ms: kept.iter().map(|kept| kept.began_ms).fold(began_ms, i64::min),
            newest_ms: kept.iter().rfind(|kept| kept.is_complete).map(|newest| newest.began_ms.min(now_ms)),
            shares_disk: options.shares_disk,
        };
        self.record(BackupStep::Finished(finished)).await.map_err(|error| error.problem())?;
        Ok(Created {
            backup,
            progress: *copier.progress.borrow(),
            expired: catalog.backups.iter().filter(|old| !kept.contains(old)).count(),
            kept: kept.into_iter().map(|backup| backup.name).collect(),
            damaged: copied.damaged,
        })
    }

    async fn cut(&self) -> Result<Cut, Problem> {
        self.metadata.set_polling(COMMAND_POLLING).await.map_err(|error| error.problem())?;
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
            let image = image.without_brokers(merged_snapshot(&image, &segments).await?);
            return Ok(Cut { image, stopped_brokers: Some(stopped), time_ms: None });
        }
        let Some(RunningBackup { checkpoint: Some(checkpoint), cut_ms, .. }) = own(&image) else {
            self.record(BackupStep::Renewed).await.map_err(|error| error.problem())?;
            return Err(Problem::new(
                format!(
                    "the brokers have not stopped cleanly, and have not responded within {} s",
                    CUT_TIMEOUT.as_secs()
                ),
                "start the brokers, or check `towpath broker status` and the log of the controller",
            ));
        };
        let image = portable::decode_image(cut::read(&segments, checkpoint).await?)?;
        Ok(Cut { image, stopped_brokers: None, time_ms: cut_ms })
    }
}
