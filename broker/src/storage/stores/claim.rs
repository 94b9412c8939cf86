//! Keeps the brokers of a copied main store out of the original's WAL stores, which the copy's metadata names.
//!
//! No content can distinguish a copy from its original, and one folder can have several paths. But a store
//! gives a copied object a new modification time, or a new ETag, which for a file includes the inode. So each
//! start puts a marker into the main store, and records the marker's key and those attributes in the WAL store.

use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectMeta, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use towpath_env::retry::retry;

use super::{Client, OWNER, RETRIES, SMALL_TIMEOUT, Stores, attempt};

const CLAIM: &str = "wal-claim";
/// Brokers that start together overwrite each other's claims, and read claims that are being replaced. So a
/// marker is deleted only after this many later ones, and a day.
const MARKERS_KEPT: usize = 32;
const MARKERS_KEPT_MS: i64 = 24 * 3_600_000;

#[derive(Serialize, Deserialize)]
struct Claim {
    marker_key: String,
    marker_attributes: String,
    /// Replication between buckets keeps the attributes. Empty for a folder.
    bucket: String,
    /// Of [`OWNER`]. They differ if the WAL store itself is a copy, in which the claim is void.
    owner_attributes: String,
}

/// How the main store relates to the one that has claimed a WAL store.
pub(super) enum Relation {
    Original,
    /// The store was copied or moved after the last start of a broker.
    Copy {
        marker_key: String,
    },
    OutdatedCopy,
}

impl Stores {
    pub(super) async fn relation(&self, url: &str, store: &Client) -> Result<Relation, Problem> {
        let Some(bucket) = &self.main_bucket else { return Ok(Relation::Original) };
        let Some(claim) = self.read_from(store, url, CLAIM, SMALL_TIMEOUT).await? else {
            return Ok(Relation::Original);
        };
        let claim: Claim = serde_json::from_slice(&claim).map_err(|_| {
            Problem::new(format!("{url}/{CLAIM} is corrupt"), "delete that object, and restart one broker")
        })?;
        if self.attributes(store, url, OWNER).await? != Some(claim.owner_attributes) {
            return Ok(Relation::Original);
        }
        Ok(match self.attributes(&self.main, url, &claim.marker_key).await? {
            Some(found) if found == claim.marker_attributes && claim.bucket == *bucket => Relation::Original,
            Some(_) => Relation::Copy { marker_key: claim.marker_key },
            None => Relation::OutdatedCopy,
        })
    }

    /// Rejects the WAL store of another main store. With `may_have_moved`, a current copy becomes its owner.
    pub async fn require_original(&self, url: &str, may_have_moved: bool) -> Result<(), Problem> {
        let Some(store) = (self.open)(url.to_owned()).await? else { return Ok(()) };
        match self.relation(url, &store).await? {
            Relation::Original => {}
            Relation::Copy { .. } if may_have_moved => {
                tracing::info!(url, "the WAL store follows a moved store")
            }
            Relation::Copy { .. } | Relation::OutdatedCopy => return Err(belongs_to_original(url)),
        }
        self.opened.lock().insert(url.to_owned(), store);
        Ok(())
    }

    /// Makes all existing copies of the main store outdated.
    pub async fn renew_claim(&self, url: &str) -> Result<(), Problem> {
        let Some(bucket) = self.main_bucket.clone() else { return Ok(()) };
        let store = self.at(Some(url)).await?;
        let marker_prefix = marker_prefix(url);
        let marker_key = format!("{marker_prefix}{}", self.env.uuid());
        // A late repetition of an unconditional put would change the attributes.
        self.create_in(&self.main, url, &marker_key, url.to_owned().into()).await?;
        let (marker, owner) = tokio::try_join!(
            self.attributes(&self.main, url, &marker_key),
            self.attributes(&store, url, OWNER)
        )?;
        let Some((marker_attributes, owner_attributes)) = marker.zip(owner) else { return Ok(()) };
        let claim = serde_json::json!(Claim { marker_key, marker_attributes, bucket, owner_attributes });
        let path = Path::from(CLAIM);
        let put = || attempt(url, SMALL_TIMEOUT, store.put(&path, claim.to_string().into()));
        retry(&self.env, RETRIES, put).await?;
        // The next start repeats a failed removal.
        let _ = attempt(url, SMALL_TIMEOUT, self.delete_old_markers(&marker_prefix)).await;
        Ok(())
    }

    /// Whether a broker has started with this WAL store. The metadata names a store only while it may have slots.
    pub async fn was_ever_claimed(&self, url: &str) -> Result<bool, Problem> {
        let prefix = marker_prefix(url);
        let markers =
            retry(&self.env, RETRIES, || attempt(url, SMALL_TIMEOUT, self.markers(&prefix))).await?;
        Ok(!markers.is_empty())
    }

    async fn markers(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        let mut markers: Vec<_> = self.main.list(Some(&Path::from("wal-claims"))).try_collect().await?;
        markers.retain(|marker| marker.location.as_ref().starts_with(prefix));
        Ok(markers)
    }

    async fn delete_old_markers(&self, prefix: &str) -> Result<(), StoreError> {
        let markers = self.markers(prefix).await?;
        for marker in old_markers(markers) {
            self.main.delete(&marker.location).await?;
        }
        Ok(())
    }

    /// A copy that abandons the original's WALs would otherwise resemble a store that has stopped cleanly.
    pub async fn renounce(&self, url: &str) -> Result<(), Problem> {
        let path = match self.foreign.lock().get(url) {
            Some(Relation::Copy { marker_key }) => Path::from(marker_key.as_str()),
            _ => return Ok(()),
        };
        let delete = || async { if_found(self.main.delete(&path).await) };
        retry(&self.env, RETRIES, || attempt(url, SMALL_TIMEOUT, delete())).await.map(drop)
    }

    async fn attributes(&self, store: &Client, url: &str, key: &str) -> Result<Option<String>, Problem> {
        let path = Path::from(key);
        let head = || async { if_found(store.head(&path).await) };
        let found = retry(&self.env, RETRIES, || attempt(url, SMALL_TIMEOUT, head())).await?;
        Ok(found.as_ref().map(attributes_of))
    }
}

fn marker_prefix(url: &str) -> String {
    format!("wal-claims/{:08x}-", crc32c::crc32c(url.as_bytes()))
}

/// What a copy of the object does not keep.
pub(crate) fn attributes_of(object: &ObjectMeta) -> String {
    format!("{} {}", object.last_modified.timestamp_micros(), object.e_tag.as_deref().unwrap_or_default())
}

fn old_markers(mut markers: Vec<ObjectMeta>) -> Vec<ObjectMeta> {
    markers.sort_by_key(|marker| marker.last_modified);
    let newest_ms = markers.last().map_or(0, |newest| newest.last_modified.timestamp_millis());
    markers.truncate(markers.len().saturating_sub(MARKERS_KEPT));
    markers.retain(|marker| marker.last_modified.timestamp_millis() < newest_ms - MARKERS_KEPT_MS);
    markers
}

fn if_found<T>(response: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match response {
        Err(StoreError::NotFound { .. }) => Ok(None),
        response => response.map(Some),
    }
}

pub(super) fn belongs_to_original(url: &str) -> Problem {
    Problem::new(
        format!(
            "the WAL store {url} belongs to the brokers of another store, of which this store may be a copy"
        ),
        format!(
            "remove wal_store or give it its own prefix, and start each broker of a copy with --accept-wal-loss; \
             if this store has replaced the other one for good, delete {url}/{CLAIM} instead"
        ),
    )
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn markers_stay_for_a_day_and_for_32_starts() {
        let old = |starts: u32, interval: Duration| {
            let marker = |start| ObjectMeta {
                location: Path::default(),
                last_modified: (SystemTime::UNIX_EPOCH + interval * start).into(),
                size: 0,
                e_tag: None,
                version: None,
            };
            old_markers((0..starts).rev().map(marker).collect()).len()
        };
        assert_eq!(old(100, Duration::from_secs(1)), 0);
        assert_eq!(old(100, Duration::from_hours(48)), 68);
    }
}
