//! Restores a backup into an empty store.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::sync::watch;
use towpath_env::Problem;

use super::catalog::require_image;
use super::copy::{Copier, OBJECTS_IN_FLIGHT};
use super::create::stopped_brokers;
use super::segments::{self, Direction};
use super::{Backup, Location, Pin, Progress, backup_key, find_backup};
use crate::metadata::config::{BrokerDefaults, TopicSettings};
use crate::metadata::entry::{FormatRaised, KeptBackups, Origin};
use crate::metadata::portable::{NO_BROKER, RestoringLog};
use crate::metadata::{Entry, Format, Image, Metadata, Span};
use crate::trash;

const MOVED: &str = "moved";

#[derive(Debug, Serialize)]
pub struct Restored {
    pub backup: Backup,
    /// Of the restored cluster.
    pub cluster_id: String,
    #[serde(flatten)]
    pub progress: Progress,
    /// The links whose migration was not complete.
    pub links: BTreeSet<String>,
    /// The objects that are missing or corrupt in the backup, and that the restored store therefore lacks.
    pub damaged: Vec<String>,
    pub expiring: Expiring,
}

/// What will have expired when the pause of expiry ends, if the brokers start now.
#[derive(Debug, Serialize)]
pub struct Expiring {
    /// The topics that lose records.
    pub topics: Vec<String>,
    pub deleted_topics: Vec<String>,
}

/// `original` is the store that was backed up, if it can still be opened. At most a pin is written there.
pub async fn restore(
    from: &Location,
    backup: Backup,
    store: &Location,
    original: Option<&Location>,
    progress: watch::Sender<Progress>,
) -> Result<Restored, Problem> {
    let reader = format!("{} {}", backup.name, store.url);
    let pin = Pin::place(from, original, backup.began_ms..=backup.began_ms, reader.as_bytes()).await;
    if !pin.is_placed() {
        tracing::warn!(
            "backup {} can expire during the restore, because this command can write neither to {} nor to {}; fix: if \
             the original brokers still run, suspend the backup schedule now",
            backup.name,
            from.url,
            backup.store
        );
    }
    // The backup may have expired before it was pinned.
    find_backup(from, &backup.name).await?;
    let restored = Pin::renew_during(
        std::slice::from_ref(&pin),
        Box::pin(restore_pinned(from, backup, store, original, progress)),
    )
    .await?;
    // After a failure or with damage, the operator needs the backup again.
    if restored.damaged.is_empty() {
        pin.release().await;
    }
    Ok(restored)
}

async fn restore_pinned(
    from: &Location,
    backup: Backup,
    store: &Location,
    original: Option<&Location>,
    progress: watch::Sender<Progress>,
) -> Result<Restored, Problem> {
    let mut image = require_image(from, &backup).await?;
    let contents = backup.contents(from).await?;
    let log = reserve(store, &backup).await?;
    let existing =
        store.list("segments").await?.into_iter().map(|object| (object.location.into(), object.size));
    let copier = Arc::new(Copier {
        from: from.clone(),
        to: store.clone(),
        existing: existing.collect(),
        verified: HashSet::new(),
        window: OBJECTS_IN_FLIGHT.into(),
        progress,
    });
    let listed = contents.as_ref().map(|it| it.objects.iter().chain(&it.damaged).copied().collect());
    let copied = segments::copy(&copier, &image, Direction::Restore, listed).await?;
    let mut damaged = Vec::from_iter(copied.damaged.into_iter().map(backup_key));
    // The records do not depend on the contents, but the linking service's files do.
    damaged.extend(contents.is_none().then(|| format!("contents/{}", backup.name)));
    let files = contents.map(|contents| contents.files).unwrap_or_default();
    let mut copies = stream::iter(files)
        .map(|(key, copy)| async move {
            match from.get(&copy).await?.as_ref().and_then(super::catalog::without_digest) {
                Some(content) => {
                    store.put_verified(&key, content).await.map(|()| None).map_err(Problem::from)
                }
                None => Ok(Some(key)),
            }
        })
        .buffer_unordered(OBJECTS_IN_FLIGHT);
    while let Some(lost) = copies.try_next().await? {
        damaged.extend(lost);
    }
    // An older broker would ignore the state that no broker has claimed yet.
    let raised =
        FormatRaised { format: Format::STANDARD, readers: Vec::new(), upgraded_ms: Some(store.env.now_ms()) };
    image.apply(&Entry::FormatRaised(raised)).map_err(|rejection| rejection.problem())?;
    let parent = std::mem::replace(&mut image.store_id, store.env.uuid());
    let backups = Arc::make_mut(&mut image.backups);
    backups.ancestors.insert(parent, image.version);
    backups.origin = Some(Origin {
        destination: from.url.clone(),
        began_ms: backup.began_ms,
        expiry_clock_ms: backups.expiry_clock_ms(backup.began_ms),
        expiry_resumes_ms: None,
    });
    // These backups keep erased records until an operator deletes them, and `erasure check` must know that.
    let kept =
        KeptBackups { oldest_ms: backup.began_ms, newest_ms: None, shares_disk: false, is_retired: false };
    backups.kept.entry(from.url.clone()).or_insert(kept);
    let is_move =
        damaged.is_empty() && is_last_state(&backup, original).await && claim_move(from, &backup).await;
    if !is_move {
        image.become_new_cluster(&store.env);
    }
    log.finish(&image).await.map_err(|error| error.problem())?;
    let links =
        image.topics_by_name.values().filter_map(|topic| topic.active_link().map(str::to_owned)).collect();
    let expiring = expiring(&image, store.env.now_ms() + Origin::EXPIRY_PAUSE_MS);
    let progress = *copier.progress.borrow();
    Ok(Restored { backup, cluster_id: image.cluster_id, progress, links, damaged, expiring })
}

fn expiring(image: &Image, until_ms: i64) -> Expiring {
    let mut topics = Vec::new();
    for topic in image.topics_by_name.values().filter(|topic| !topic.internal) {
        let settings =
            TopicSettings::of(&topic.configs, BrokerDefaults::of(&image.broker_configs, NO_BROKER));
        let Some(retention_ms) = settings.retention_ms.filter(|_| settings.cleanup.delete) else { continue };
        let partitions = (0..).map_while(|index| image.segments(topic.id, index));
        let mut oldest = partitions.filter_map(|stored| stored.spans().find(|span| span.totals().bytes > 0));
        let expires = |span: Span<'_>| {
            let timestamp_ms = match span {
                Span::Range(range) => range.max_timestamp_ms,
                Span::Page(page) => page.first_timestamp_ms,
            };
            timestamp_ms < until_ms.saturating_sub(retention_ms)
        };
        if topic.mirror.as_ref().is_none_or(|mirror| topic.link().is_none() || mirror.has_own_retention)
            && oldest.any(expires)
        {
            topics.push(topic.name.clone());
        }
    }
    let deleted = trash::list(image).into_iter().filter(|topic| topic.expires_ms <= until_ms);
    Expiring { topics, deleted_topics: deleted.map(|topic| topic.name).collect() }
}

async fn reserve(store: &Location, backup: &Backup) -> Result<RestoringLog, Problem> {
    let log = RestoringLog::open(store.store.clone(), &store.env, &backup.name).await;
    let log = log.map_err(|error| error.problem())?;
    if store.is_empty().await? {
        towpath_shared_log::probe(&store.store, &store.env).await.map_err(|error| error.problem())?;
        log.begin().await.map_err(|error| error.problem())?;
    }
    if !log.is_in_progress().await.map_err(|error| error.problem())? {
        return Err(Problem::new(
            format!("{} is not empty, and is not an interrupted restore of {}", store.url, backup.name),
            "pass an empty folder or prefix to --store",
        ));
    }
    Ok(log)
}

/// Whether no broker has run since before the backup. No client or link can then have seen a later state, so
/// the cluster only moves to another store.
async fn is_last_state(backup: &Backup, original: Option<&Location>) -> bool {
    let (Some(original), Some(_)) = (original, &backup.stopped_brokers) else { return false };
    let image = Metadata::replay(original.store.clone(), original.env.clone()).await;
    image.is_ok_and(|image| {
        image.cluster_id == backup.cluster_id && stopped_brokers(&image) == backup.stopped_brokers
    })
}

/// Only the first restore continues the cluster. A second one would lack what the first has stored since.
async fn claim_move(from: &Location, backup: &Backup) -> bool {
    let claim = Bytes::from(serde_json::json!(backup.stopped_brokers).to_string());
    from.get(MOVED).await.is_ok_and(|found| found.as_ref() != Some(&claim))
        && from.put_verified(MOVED, claim).await.is_ok()
}
