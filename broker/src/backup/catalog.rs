//! The backups at one destination, which share their objects.
//!
//! ```text
//! backup-of          the ID of the store that is backed up here
//! running            the ID of the command that has begun last
//! moved              the stopped brokers whose cluster a restore has moved to another store
//! backups/NAME       a summary; it is written last, and deleted first
//! checkpoints/NAME   the metadata
//! contents/NAME      the objects and files that the backup needs
//! objects/ID         a segment or an index object
//! files/HASH         one version of an object of the linking service
//! ```
//! No folder has a name that a broker uses, so a broker that is started here by mistake deletes nothing.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use uuid::Uuid;

use super::{Location, backup_key};
use crate::metadata::{Image, Incarnation, ObjectId, portable};

const OWNER: &str = "backup-of";
const RUNNING: &str = "running";
const FOLDERS: [&str; 4] = ["checkpoints", "contents", "objects", "files"];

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
}

#[derive(Serialize, Deserialize)]
pub(super) struct Contents {
    pub objects: Vec<ObjectId>,
    /// The key at the destination, by the key in the store.
    pub files: BTreeMap<String, String>,
}

impl Backup {
    fn key(&self, folder: &str) -> String {
        format!("{folder}/{}", self.name)
    }

    pub(crate) async fn image(&self, at: &Location) -> Result<Image, Problem> {
        portable::decode_image(self.read(at, &self.key("checkpoints")).await?)
    }

    pub(super) async fn contents(&self, at: &Location) -> Result<Contents, Problem> {
        from_json(at, &self.key("contents"), &self.read(at, &self.key("contents")).await?)
    }

    /// Reads an object that was written [`with_digest`].
    async fn read(&self, at: &Location, key: &str) -> Result<Bytes, Problem> {
        let content = at.get(key).await?;
        content.as_ref().and_then(without_digest).ok_or_else(|| unusable(at, key, &self.key("backups")))
    }

    pub(super) async fn write(
        &self,
        at: &Location,
        image: &Image,
        contents: &Contents,
    ) -> Result<(), Problem> {
        at.put_verified(&self.key("checkpoints"), with_digest(&portable::encode_image(image))).await?;
        at.put_verified(&self.key("contents"), with_digest(&to_json(contents)?)).await?;
        at.put_verified(&self.key("backups"), with_digest(&to_json(self)?)).await
    }

    /// The next backup deletes the objects.
    pub(super) async fn remove(&self, at: &Location) -> Result<(), Problem> {
        at.delete(&[self.key("backups")]).await
    }
}

/// A destination as it was before a backup began.
pub(super) struct Catalog {
    /// Oldest first.
    pub backups: Vec<Backup>,
    /// By key.
    pub sizes: HashMap<String, u64>,
    run_id: Bytes,
}

impl Catalog {
    /// Reserves the destination for one store. Otherwise the scheduled backups of an empty cluster, which a
    /// supervisor has started after the loss of the store, would expire the only copy.
    pub async fn open(
        at: &Location,
        store_url: &str,
        image: &Image,
        run_id: Uuid,
    ) -> Result<Catalog, Problem> {
        let owner = Bytes::from(image.store_id.to_string());
        let taken =
            |what| Problem::new(format!("{} has {what}", at.url), "pass an empty folder or prefix to --to");
        match at.get(OWNER).await? {
            Some(found) if found == owner => {}
            Some(_) => return Err(taken("the backups of another store")),
            None if at.is_empty().await? => at.put_verified(OWNER, owner).await?,
            None => return Err(taken("objects that are not backups")),
        }
        let backups = list_backups(at, "").await?;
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
        at.put(RUNNING, run_id.clone()).await?;
        let mut sizes = HashMap::new();
        for folder in FOLDERS {
            sizes.extend(
                at.list(folder).await?.into_iter().map(|object| (object.location.into(), object.size)),
            );
        }
        Ok(Catalog { backups, sizes, run_id })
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

    /// The keys that a backup at `now_ms` need not read again. All backups share an object, so its corruption
    /// would spoil them all. Each key therefore has one moment in every period at which it is due.
    pub async fn verified_keys(&self, at: &Location, now_ms: i64, period_ms: i64) -> HashSet<String> {
        let Some(previous) = self.backups.last() else { return HashSet::new() };
        let mut keys = needed_keys(at, std::slice::from_ref(previous)).await.unwrap_or_default();
        keys.retain(|key| {
            let phase = f64::from(crc32c::crc32c(key.as_bytes())) / f64::from(u32::MAX);
            let period_at = |ms: i64| (ms as f64 / period_ms.max(1) as f64 + phase) as i64;
            period_at(previous.began_ms) == period_at(now_ms)
        });
        keys
    }

    /// Deletes the backups that began before `oldest_ms`, and returns the others. It deletes only objects that
    /// were listed before the newest backup began, so it cannot harm a backup that begins meanwhile.
    pub async fn expire(&self, at: &Location, oldest_ms: i64) -> Result<Vec<Backup>, Problem> {
        let mut kept = list_backups(at, "").await?;
        for expired in kept.extract_if(.., |backup| backup.began_ms < oldest_ms) {
            expired.remove(at).await?;
        }
        let needed = needed_keys(at, &kept).await?;
        let unneeded: Vec<_> = self.sizes.keys().filter(|key| !needed.contains(*key)).cloned().collect();
        at.delete(&unneeded).await?;
        Ok(kept)
    }
}

fn unusable(at: &Location, key: &str, summary_key: &str) -> Problem {
    Problem::new(
        format!("{}/{key} is missing or corrupt", at.url),
        format!("that backup is unusable; delete {summary_key}, and run the command again"),
    )
}

async fn needed_keys(at: &Location, backups: &[Backup]) -> Result<HashSet<String>, Problem> {
    let mut keys = HashSet::new();
    for backup in backups {
        let Contents { objects, files } = backup.contents(at).await?;
        keys.extend(objects.into_iter().map(backup_key).chain(files.into_values()));
        keys.extend([backup.key("checkpoints"), backup.key("contents")]);
    }
    Ok(keys)
}

/// The backups whose names begin with `prefix`, oldest first.
pub(crate) async fn list_backups(at: &Location, prefix: &str) -> Result<Vec<Backup>, Problem> {
    let mut backups = Vec::<Backup>::new();
    for object in at.list("backups").await? {
        if object.location.filename().is_some_and(|name| name.starts_with(prefix))
            && let Some(content) = at.get(object.location.as_ref()).await?
        {
            let key = object.location.as_ref();
            let summary = without_digest(&content).ok_or_else(|| unusable(at, key, key))?;
            backups.push(from_json(at, key, &summary)?);
        }
    }
    backups.sort_by_key(|backup| (backup.version, backup.began_ms));
    Ok(backups)
}

/// The newest backup whose name begins with `prefix`.
pub async fn find_backup(at: &Location, prefix: &str) -> Result<Backup, Problem> {
    if let Some(backup) = list_backups(at, prefix).await?.pop() {
        return Ok(backup);
    }
    let backups = list_backups(at, "").await?;
    let (Some(oldest), Some(newest)) = (backups.first(), backups.last()) else {
        let fix = "pass the URL that `towpath broker backup --to` had";
        return Err(Problem::new(format!("{} has no finished backup", at.url), fix));
    };
    Err(Problem::new(
        format!("{} has no backup whose name begins with {prefix}", at.url),
        format!("choose a name in its folder `backups`, from {} to {}", oldest.name, newest.name),
    ))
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
