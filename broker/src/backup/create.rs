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
use super::expiry::Expiry;
use super::location::WriteError;
use super::pacing::pace;
use super::segments::{self, Copied, Direction};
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
    /// Older backups are deleted once this one has finished. `None` continues the destination's period.
    pub keep: Option<Duration>,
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
    metadata: &'a Metadata,
    options: &'a BackupOptions,
    began_ms: i64,
    id: Uuid,
    /// False for a stopped store of the previous format, whose brokers could not read the backup's entries.
    is_recorded: bool,
}

/// Why a run has made no backup.
enum RunError {
    /// `expired` is the number of backups that the run has then deleted, or `None` if it could delete no object.
    Full {
        problem: Problem,
        expired: Option<usize>,
    },
    Failed(Problem),
}

impl From<Problem> for RunError {
    fn from(problem: Problem) -> RunError {
        RunError::Failed(problem)
    }
}

pub async fn create(
    store: &Location,
    destination: &Location,
    options: BackupOptions,
) -> Result<Created, Problem> {
    let began_ms = store.env.now_ms();
    let metadata = store.open_metadata().await?;
    let image = metadata.image();
    let is_recorded = image.format >= Format::V2;
    if !is_recorded && stopped_brokers(&image).is_none() {
        return Err(Problem::new(
            "the store still has the format of version 0.5, which allows no backup of running brokers",
            "stop the brokers with SIGTERM, or upgrade all of them and wait a minute",
        ));
    }
    let options = &options;
    let mut run =
        Run { store, destination, metadata: &metadata, options, began_ms, id: store.env.uuid(), is_recorded };
    let mut result = Box::pin(run.run()).await;
    let mut expired_first = 0;
    if let Err(RunError::Full { expired: Some(expired), .. }) = result {
        expired_first = expired;
        run.id = store.env.uuid();
        result = Box::pin(run.run()).await;
    }
    if result.is_err() {
        // The controller does this later if the store is unavailable now.
        let _ = run.record_with(BackupStep::Abandoned, Some(began_ms)).await;
    }
    if is_recorded {
        metadata.checkpoint_if_stopped().await;
    }
    match result {
        Ok(created) => Ok(Created { expired: expired_first + created.expired, ..created }),
        Err(RunError::Failed(problem)) => Err(problem),
        Err(RunError::Full { problem, expired }) => Err(Problem::new(
            format!(
                "{}; backups that were deleted to make room: {}",
                problem.message,
                expired_first + expired.unwrap_or_default()
            ),
            "enlarge the destination; or, if it has several backups, run the backup with a shorter --keep, which first \
             deletes the older ones except the newest intact one, and set the period back afterwards",
        )),
    }
}

/// Lets the brokers report a backup whose destination could not even be opened.
pub async fn record_failure(store: &Location, destination: &str) -> Result<(), Problem> {
    let metadata = store.open_metadata().await?;
    if metadata.image().format >= Format::V2 {
        let abandoned = BackupChanged::new(destination, Uuid::nil(), BackupStep::Abandoned);
        let entry = BackupChanged { failed_ms: Some(store.env.now_ms()), ..abandoned };
        metadata.propose(Entry::BackupChanged(entry)).await.map_err(|error| error.problem())?;
    }
    Ok(())
}

/// The URLs at which this store, or a store from which it was restored, has backups.
pub async fn destinations(store: &Location) -> Result<Vec<String>, Problem> {
    let image =
        Metadata::replay(store.store.clone(), store.env.clone()).await.map_err(|error| error.problem())?;
    Ok(image.backups.kept.keys().cloned().collect())
}

/// Records that an operator has deleted the backups at this URL. `opened` is `None` if it cannot be opened any more.
/// Returns whether a listing has confirmed the deletion.
pub async fn forget(store: &Location, destination: &str, opened: Option<&Location>) -> Result<bool, Problem> {
    let metadata = store.open_metadata().await?;
    let mut others = metadata.image().backups.kept.clone();
    let kept = others.remove(destination);
    if kept.is_none() && !metadata.image().backups.failed.contains_key(destination) {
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
        Some(opened) => list_backups(opened, "").await.ok().map(|listed| listed.backups),
        None => None,
    };
    // The same backups may also be recorded under another URL.
    if let Some(oldest_ms) = listed.iter().flatten().map(|backup| backup.began_ms).min()
        && let Some(kept) = kept
        && others.values().all(|other| other.oldest_ms != oldest_ms)
    {
        // Version 0.6 knows no other way to change a destination's record.
        let steps = [BackupStep::Begun, BackupStep::Finished(KeptBackups { is_retired: true, ..kept })];
        let id = store.env.uuid();
        let entries = steps.map(|step| Entry::BackupChanged(BackupChanged::new(destination, id, step)));
        metadata.propose_all(entries.into()).await.map_err(|error| error.problem())?;
        return Err(Problem::new(
            format!(
                "{destination} still has backups, so `erasure check` still waits for them; their age no longer raises \
                 an alert"
            ),
            "when you no longer need them, delete all of the destination's objects, and run this command again",
        ));
    }
    let entry = BackupChanged::new(destination, Uuid::nil(), BackupStep::Forgotten);
    metadata.propose(Entry::BackupChanged(entry)).await.map_err(|error| error.problem())?;
    Ok(listed.is_some())
}

/// `None` if a broker runs or has crashed, so that its WAL may have records.
pub(super) fn stopped_brokers(image: &Image) -> Option<Vec<Incarnation>> {
    image
        .has_only_sealed_wals()
        .then(|| image.brokers.keys().map(|node_id| image.incarnation(*node_id)).collect())
}

impl Run<'_> {
    async fn run(&self) -> Result<Created, RunError> {
        let catalog =
            Catalog::open(self.destination, &self.store.url, &self.metadata.image(), self.id).await?;
        self.record(BackupStep::Begun).await.map_err(|error| error.problem())?;
        tokio::select! {
            biased;
            result = Box::pin(self.cut_and_copy(&catalog)) => result,
            problem = self.renew() => Err(problem.into()),
        }
    }

    async fn record(&self, step: BackupStep) -> Result<(), ProposeError> {
        self.record_with(step, None).await
    }

    async fn record_with(&self, step: BackupStep, failed_ms: Option<i64>) -> Result<(), ProposeError> {
        if self.is_recorded {
            let entry =
                BackupChanged { failed_ms, ..BackupChanged::new(&self.destination.url, self.id, step) };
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

    async fn cut_and_copy(&self, catalog: &Catalog) -> Result<Created, RunError> {
        let cut = self.cut().await?;
        let keep_ms = catalog.period_ms(self.options.keep, self.began_ms);
        // One fast clock must not expire every earlier backup, so a stopped cluster's backup expires none.
        let now_ms = cut.time_ms.map_or(self.began_ms, |time_ms| time_ms.min(self.began_ms));
        let oldest_ms = if cut.time_ms.is_some() { now_ms.saturating_sub(keep_ms) } else { i64::MIN };
        let mut expiry = Expiry { store: self.store, now_ms, oldest_ms };
        let (backup, damaged) = match self.copy(catalog, &cut, keep_ms).await {
            Ok(copied) => copied,
            Err(WriteError::Other(problem)) => return Err(problem.into()),
            Err(WriteError::Full(problem)) => {
                let expired = catalog.make_room(self.destination, &expiry, &cut.image).await?;
                return Err(RunError::Full { problem, expired });
            }
        };
        // An earlier backup may have the only intact copy of damaged records.
        if !backup.is_complete {
            expiry.oldest_ms = i64::MIN;
        }
        let kept = catalog.expire(self.destination, &expiry).await;
        let kept =
            kept.map_err(|problem| problem.within("the backup is complete, but old ones could not expire"))?;
        let finished = KeptBackups {
            oldest_ms: kept.iter().map(|kept| kept.began_ms).fold(self.began_ms, i64::min),
            newest_ms: kept.iter().rfind(|kept| kept.is_complete).map(|newest| newest.began_ms.min(now_ms)),
            shares_disk: self.options.shares_disk,
            is_retired: false,
        };
        let failed_ms = (!backup.is_complete).then_some(self.began_ms);
        self.record_with(BackupStep::Finished(finished), failed_ms).await.map_err(|error| error.problem())?;
        Ok(Created {
            backup,
            progress: *self.options.progress.borrow(),
            expired: catalog.backups.iter().filter(|old| !kept.contains(old)).count(),
            kept: kept.into_iter().map(|backup| backup.name).collect(),
            damaged,
        })
    }

    /// Returns the finished backup, and the keys of the store's damaged objects.
    async fn copy(
        &self,
        catalog: &Catalog,
        cut: &Cut,
        keep_ms: i64,
    ) -> Result<(Backup, Vec<String>), WriteError> {
        if let Some(problem) = catalog.no_room.clone() {
            return Err(WriteError::Full(problem));
        }
        let Cut { image, stopped_brokers, .. } = cut;
        self.options.progress.send_replace(Progress::default());
        let copier = Arc::new(Copier {
            from: self.store.clone(),
            to: self.destination.clone(),
            existing: catalog.sizes.clone(),
            verified: catalog.verified_keys(self.destination, self.began_ms, keep_ms).await,
            window: OBJECTS_IN_FLIGHT.into(),
            progress: self.options.progress.clone(),
        });
        // First and at full speed, so that the journal is only seconds newer than the cut.
        let files = service_files::back_up(&copier).await?;
        let Copied { intact, damaged } = tokio::select! {
            biased;
            never = pace(self.store, &copier.window), if stopped_brokers.is_none() => match never {},
            copied = segments::copy(&copier, image, Direction::Backup, None) => copied?,
        };
        self.renew_once(catalog).await?;
        let backup = Backup {
            name: self.options.name.clone(),
            began_ms: self.began_ms,
            version: image.version,
            cluster_id: image.cluster_id.clone(),
            store: self.store.url.clone(),
            stopped_brokers: stopped_brokers.clone(),
            topics: image.topics_by_name.values().filter(|topic| !topic.internal).count(),
            is_complete: damaged.is_empty(),
            keep_ms: Some(keep_ms),
        };
        let damaged_keys = damaged.iter().copied().map(SegmentStore::segment_key).collect();
        let mut finished =
            backup.write(self.destination, image, &Contents { objects: intact, damaged, files }).await;
        if finished.is_ok() {
            // A backup that has replaced this one may have found no summary, and deleted this one's objects.
            finished = self.renew_once(catalog).await.map_err(WriteError::Other);
        }
        if let Err(error) = finished {
            // The error that has caused this matters more.
            let _ = backup.remove(self.destination).await;
            return Err(error);
        }
        Ok((backup, damaged_keys))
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
