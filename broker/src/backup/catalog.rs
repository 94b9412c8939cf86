//! The backups at one destination, which share their objects.
//!
//! ```text
//! backup-of          the ID of the store that is backed up here
//! running            the ID of the command that has begun last
//! moved              the stopped brokers whose cluster a restore has moved to another store
//! reading-…          the pin of a command that reads backups
//! backups/NAME       a summary; it is written last, and deleted first
//! checkpoints/NAME   the metadata
//! contents/NAME      the objects and files that the backup needs
//! spares/…           a second copy of each of these three, because no other object could replace them
//! objects/ID         a segment or an index object
//! files/HASH         one version of an object of the linking service
//! ```
//! No folder has a name that a broker uses, so even a broker of version 0.6 that is started here deletes nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use uuid::Uuid;

use super::copy::OBJECTS_IN_FLIGHT;
use super::location::WriteError;
use super::{Location, backup_key};
use crate::metadata::{Image, Incarnation, ObjectId, portable};

const OWNER: &str = portable::DESTINATION_MARKER;
const RUNNING: &str = "running";
const SUMMARIES: &str = "backups";
const CHECKPOINTS: &str = "checkpoints";
const CONTENTS: &str = "contents";
const SPARE_SUMMARIES: &str = "spares/backups";
/// Everything that a summary refers to.
const FOLDERS: [&str; 7] =
    [CHECKPOINTS, CONTENTS, SPARE_SUMMARIES, "spares/checkpoints", "spares/contents", "objects", "files"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub name: String,
    /// The backup has everything that was acknowledged before this time (UTC ms).
    pub began_ms: i64,
    /// Of the metadata. Unlike the clocks of the commands, this orders the backups reliably.
    pub version: u64,
    pub cluster_id: String,
    /// The URL of the original store.
    pub store: String,
    /// The registrations of the brokers, if all of them had stopped cleanly.
    pub stopped_brokers: Option<Vec<Incarnation>>,
    pub topics: usize,
    /// False if the store had missing or corrupt objects, of which no earlier backup had a copy.
    pub is_complete: bool,
    /// For how long the destination keeps its backups. Version 0.6 has recorded no period, and no spares.
    pub keep_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Contents {
    pub objects: Vec<ObjectId>,
    /// The objects without an intact copy. A corrupt copy may still have intact batches.
    #[serde(default)]
    pub damaged: Vec<ObjectId>,
    /// The key at the destination, by the key in the store.
    pub files: BTreeMap<String, String>,
}

/// The key of one of a backup's own objects, and of its spare.
fn keys(folder: &str, name: &str) -> [String; 2] {
    [format!("{folder}/{name}"), format!("spares/{folder}/{name}")]
}

/// Reads the first intact one of two objects that were written [`with_digest`].
pub(super) async fn read_either(at: &Location, keys: &[String; 2]) -> Result<Option<Bytes>, Problem> {
    for key in keys {
        if let Some(content) = at.get(key).await?.as_ref().and_then(without_digest) {
            return Ok(Some(content));
        }
    }
    Ok(None)
}

impl Backup {
    /// The keys of the summary, the checkpoint and the contents, each with that of its spare.
    pub(super) fn own_keys(&self) -> [[String; 2]; 3] {
        [SUMMARIES, CHECKPOINTS, CONTENTS].map(|folder| keys(folder, &self.name))
    }

    /// `None` if the checkpoint and its spare are missing or corrupt.
    pub(crate) async fn image(&self, at: &Location) -> Result<Option<Image>, Problem> {
        read_either(at, &keys(CHECKPOINTS, &self.name)).await?.map(portable::decode_image).transpose()
    }

    /// `None` if the contents and their spare are missing or corrupt.
    pub(super) async fn contents(&self, at: &Location) -> Result<Option<Contents>, Problem> {
        let keys = keys(CONTENTS, &self.name);
        read_either(at, &keys).await?.map(|content| from_json(at, &keys[0], &content)).transpose()
    }

    pub(super) fn blocks_expiry(&self, at: &Location) -> Problem {
        blocks_expiry(at, CONTENTS, &self.name)
    }

    pub(super) async fn write(
        &self,
        at: &Location,
        image: &Image,
        contents: &Contents,
    ) -> Result<(), WriteError> {
        self.write_with_spare(at, CHECKPOINTS, &portable::encode_image(image)).await?;
        self.write_with_spare(at, CONTENTS, &to_json(contents)?).await?;
        self.write_summary(at).await
    }

    pub(super) async fn write_summary(&self, at: &Location) -> Result<(), WriteError> {
        self.write_with_spare(at, SUMMARIES, &to_json(self)?).await
    }

    async fn write_with_spare(&self, at: &Location, folder: &str, content: &[u8]) -> Result<(), WriteError> {
        let content = with_digest(content);
        for key in keys(folder, &self.name) {
            at.put_verified(&key, content.clone()).await?;
        }
        Ok(())
    }

    /// The next backup deletes the objects.
    pub(super) async fn remove(&self, at: &Location) -> Result<(), Problem> {
        at.delete(&keys(SUMMARIES, &self.name)).await
    }
}

/// A destination as it was before a backup began.
pub(super) struct Catalog {
    /// Oldest first.
    pub backups: Vec<Backup>,
    /// By key.
    pub sizes: HashMap<String, u64>,
    /// When the first backup to the destination began, by the destination's clock.
    pub reserved_ms: Option<i64>,
    /// Why not even the command's ID could be written, if the destination is full.
    pub no_room: Option<Problem>,
    run_id: Bytes,
}

impl Catalog {
    pub async fn open(
        at: &Location,
        store_url: &str,
        image: &Image,
        run_id: Uuid,
    ) -> Result<Catalog, Problem> {
        let backups = list_backups(at, "").await?.backups;
        reserve(at, backups.last(), image.store_id).await?;
        // A plain copy of the store, or a disk that was rolled back, has the same ID.
        if let Some(newest) = backups.last()
            && (newest.store != store_url || newest.version > image.version)
        {
            return Err(Problem::new(
                format!("{} has backups of {}, of which this store may be an old copy", at.url, newest.store),
                "pass the original to --store, or an empty folder or prefix to --to",
            ));
        }
        let run_id = Bytes::from(run_id.to_string());
        let no_room = match at.put(RUNNING, run_id.clone()).await {
            Ok(()) => None,
            Err(WriteError::Full(problem)) => Some(problem),
            Err(WriteError::Other(problem)) => return Err(problem),
        };
        let reserved_ms = at.head(OWNER).await?.map(|marker| marker.last_modified.timestamp_millis());
        Ok(Catalog { backups, sizes: list_sizes(at).await?, reserved_ms, no_room, run_id })
    }

    /// Fails once another backup has begun. That backup deletes the objects that it has listed, unless it finds a
    /// summary that needs them. The metadata cannot decide this, because a destination can have several URLs.
    pub async fn require_latest(&self, at: &Location) -> Result<(), Problem> {
        if at.get(RUNNING).await?.as_ref() == Some(&self.run_id) {
            return Ok(());
        }
        Err(Problem::new(
            format!("another backup to {} has begun", at.url),
            "run one backup at a time; the next one continues where this one has stopped",
        ))
    }

    /// Makes every backup in progress fail. Unlike a new ID, this needs no free space.
    pub async fn cancel_running(&self, at: &Location) -> Result<(), Problem> {
        at.delete(&[RUNNING.to_owned()]).await
    }

    /// The keys that a backup at `now_ms` need not read again. All backups share an object, so its corruption
    /// would spoil them all. Each key therefore has one moment in every period at which it is due.
    pub async fn verified_keys(&self, at: &Location, now_ms: i64, period_ms: i64) -> HashSet<String> {
        let Some(previous) = self.backups.last() else { return HashSet::new() };
        let Ok(Some(Contents { objects, files, .. })) = previous.contents(at).await else {
            return HashSet::new();
        };
        let mut keys = HashSet::from_iter(objects.into_iter().map(backup_key).chain(files.into_values()));
        keys.retain(|key| {
            let phase = f64::from(crc32c::crc32c(key.as_bytes())) / f64::from(u32::MAX);
            let period_at = |ms: i64| (ms as f64 / period_ms.max(1) as f64 + phase) as i64;
            period_at(previous.began_ms) == period_at(now_ms)
        });
        keys
    }
}

/// Reserves the destination for one store. Otherwise the scheduled backups of an empty cluster, which a
/// supervisor has started after the loss of the store, would expire the only copy.
async fn reserve(at: &Location, newest: Option<&Backup>, store_id: Uuid) -> Result<(), Problem> {
    let owner = Bytes::from(store_id.to_string());
    let found = at.get(OWNER).await?;
    if found.as_ref() == Some(&owner) {
        return Ok(());
    }
    // The reservation itself may be missing or corrupt.
    let is_available = match newest {
        Some(backup) => backup.image(at).await?.is_some_and(|image| image.store_id == store_id),
        None => at.is_empty().await?,
    };
    if is_available {
        return Ok(at.put_verified(OWNER, owner).await?);
    }
    let what = if found.is_some() || newest.is_some() {
        "the backups of another store"
    } else {
        "objects that are not backups"
    };
    Err(Problem::new(format!("{} has {what}", at.url), "pass an empty folder or prefix to --to"))
}

/// The size of each object that a summary can refer to, by key.
pub(super) async fn list_sizes(at: &Location) -> Result<HashMap<String, u64>, Problem> {
    let mut sizes = HashMap::new();
    for folder in FOLDERS {
        sizes.extend(at.list(folder).await?.into_iter().map(|object| (object.location.into(), object.size)));
    }
    Ok(sizes)
}

/// Nothing shows which objects that backup needs, so none may be deleted.
fn blocks_expiry(at: &Location, folder: &str, name: &str) -> Problem {
    let [summary, spare] = keys(SUMMARIES, name);
    Problem::new(
        format!("{}/{folder}/{name} is missing or corrupt, and has no intact spare", at.url),
        format!("give up that backup: delete {summary} and any {spare}, and run the command again"),
    )
}

#[derive(Default)]
pub(crate) struct Listed {
    /// Oldest first.
    pub backups: Vec<Backup>,
    /// The names of the backups without an intact summary, in ascending order.
    pub unreadable: Vec<String>,
}

impl Listed {
    pub(super) fn require_readable(self, at: &Location) -> Result<Vec<Backup>, Problem> {
        match self.unreadable.first() {
            Some(name) => Err(blocks_expiry(at, SUMMARIES, name)),
            None => Ok(self.backups),
        }
    }
}

/// The backups whose names begin with `prefix`.
pub(crate) async fn list_backups(at: &Location, prefix: &str) -> Result<Listed, Problem> {
    let names_in = async |folder| -> Result<BTreeSet<String>, Problem> {
        let objects = at.list(folder).await?;
        Ok(objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect())
    };
    let mut names = names_in(SUMMARIES).await?;
    for name in &names_in(SPARE_SUMMARIES).await? - &names {
        // Version 0.6 leaves the spares of a backup that it expires.
        if at.head(&keys(CHECKPOINTS, &name)[0]).await?.is_some() {
            names.insert(name);
        }
    }
    names.retain(|name| name.starts_with(prefix));
    let mut reads =
        stream::iter(names)
            .map(|name| async move {
                read_either(at, &keys(SUMMARIES, &name)).await.map(|summary| (name, summary))
            })
            .buffered(OBJECTS_IN_FLIGHT);
    let mut listed = Listed::default();
    while let Some((name, summary)) = reads.try_next().await? {
        let [key, spare] = keys(SUMMARIES, &name);
        if let Some(summary) = summary {
            listed.backups.push(from_json(at, &key, &summary)?);
        } else if at.get(&key).await?.is_some() || at.get(&spare).await?.is_some() {
            // Otherwise the backup has expired since the listing.
            listed.unreadable.push(name);
        }
    }
    listed.backups.sort_by_key(|backup| (backup.version, backup.began_ms));
    Ok(listed)
}

/// Whether this is a destination of backups, and not a broker's store.
pub async fn has_backups(at: &Location) -> Result<bool, Problem> {
    Ok(at.get(OWNER).await?.is_some() || !at.list(SUMMARIES).await?.is_empty())
}

/// The newest backup whose name begins with `prefix`.
pub async fn find_backup(at: &Location, prefix: &str) -> Result<Backup, Problem> {
    let Listed { mut backups, mut unreadable } = list_backups(at, prefix).await?;
    let found = backups.pop();
    if let Some(name) = unreadable.pop().filter(|name| found.as_ref().is_none_or(|found| found.name < *name))
    {
        return Err(cannot_restore(at, SUMMARIES, &name).await);
    }
    if let Some(backup) = found {
        return Ok(backup);
    }
    let backups = list_backups(at, "").await?.backups;
    let (Some(oldest), Some(newest)) = (backups.first(), backups.last()) else {
        let fix = "pass the URL that `towpath broker backup --to` had";
        return Err(Problem::new(format!("{} has no finished backup", at.url), fix));
    };
    Err(Problem::new(
        format!("{} has no backup whose name begins with {prefix}", at.url),
        format!("choose a name in its folder `backups`, from {} to {}", oldest.name, newest.name),
    ))
}

/// The metadata of a backup that is about to be restored.
pub(super) async fn require_image(at: &Location, backup: &Backup) -> Result<Image, Problem> {
    match backup.image(at).await? {
        Some(image) => Ok(image),
        None => Err(cannot_restore(at, CHECKPOINTS, &backup.name).await),
    }
}

/// Another backup lacks some records, so only the operator may choose it.
async fn cannot_restore(at: &Location, folder: &str, name: &str) -> Problem {
    let backups = list_backups(at, "").await.unwrap_or_default().backups;
    let earlier = backups.iter().rfind(|other| *other.name < *name);
    let fix = match earlier.or(backups.iter().find(|other| other.name != name)) {
        Some(other) => format!("restore the nearest backup with --backup {}", other.name),
        None => "restore that object from a version of the bucket, or pass another destination to --from"
            .to_owned(),
    };
    Problem::new(format!("{}/{folder}/{name} is missing or corrupt, and has no intact spare", at.url), fix)
}

pub(super) fn with_digest(content: &[u8]) -> Bytes {
    [blake3::hash(content).as_bytes(), content].concat().into()
}

pub(super) fn without_digest(object: &Bytes) -> Option<Bytes> {
    let (digest, content) = object.split_first_chunk::<{ blake3::OUT_LEN }>()?;
    (blake3::hash(content) == *digest).then(|| object.slice_ref(content))
}

fn to_json(value: &impl Serialize) -> Result<Bytes, Problem> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| Problem::without_fix(format!("bug: {error}")))
}

fn from_json<T: DeserializeOwned>(at: &Location, key: &str, content: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(content).map_err(|error| {
        let fix = "if a newer version wrote it, use that version; otherwise delete that object";
        Problem::new(format!("cannot decode {}/{key}: {error}", at.url), fix)
    })
}
