//! Keeps the brokers of a copied main store out of the original's WAL stores, which the copy's metadata names.
//!
//! No content can distinguish a copy from its original, and one folder can have several paths. But a store
//! gives a copied object a new modification time, or a new ETag, which for a file includes the inode. So each
//! start puts a marker into the main store, and records the marker's key and those attributes in the WAL store.

use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use towpath_env::retry::retry;

use super::{Client, OWNER, RETRIES, SMALL_TIMEOUT, Stores, attempt};

const CLAIM: &str = "wal-claim";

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
        let marker_key = format!("wal-claims/{}", self.env.uuid());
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
        retry(&self.env, RETRIES, put).await.map(drop)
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
        Ok(found
            .map(|it| format!("{} {}", it.last_modified.timestamp_micros(), it.e_tag.unwrap_or_default())))
    }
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
