//! Detects a metadata log that has returned to an earlier state.
//!
//! An old copy of `metadata/` is a valid log. Once the uploaded slots of the WAL are deleted, only the segments have the
//! later records, and a broker would assign their offsets again. A start cannot search for those segments: the listing
//! of a large store takes an hour, and an upload that has crashed before its commit looks the same.
//!
//! The controller therefore keeps the log's version in one object. That object is among the segments, so that every copy
//! or restore that keeps the newer segments keeps it too. It only ever has a version that was durable, so a log that
//! ends before that version has lost entries.

use std::time::Duration;

use bytes::Buf;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt};
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};
use towpath_shared_log::advice;

use super::Image;

const RETRIES: RetryPolicy = RetryPolicy::within(Duration::from_secs(30));

/// A version that the metadata log has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReachedVersion(pub u64);

impl ReachedVersion {
    pub const KEY: &str = "segments/metadata-version";

    /// Call this before the log is read, because running brokers raise both. A missing or corrupt object proves nothing,
    /// and the controller writes it again.
    pub async fn read(store: &dyn ObjectStore, env: &Env) -> Result<ReachedVersion, Problem> {
        let content = retry(env, RETRIES, || async {
            match store.get(&Self::KEY.into()).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                found => found.map_err(failure)?.bytes().await.map(Some).map_err(failure),
            }
        });
        let content = content.await.map_err(|error| advice::problem(&error).within(Self::KEY))?;
        let content = content.unwrap_or_default();
        let version = ReachedVersion(content.clone().try_get_u64().unwrap_or_default());
        Ok(if content == version.encode() { version } else { ReachedVersion::default() })
    }

    pub async fn write(self, store: &dyn ObjectStore, env: &Env) -> Result<(), Problem> {
        let written = retry(env, RETRIES, || async {
            store.put(&Self::KEY.into(), self.encode().into()).await.map_err(failure)
        });
        written.await.map(drop).map_err(|error| advice::problem(&error).within(Self::KEY))
    }

    fn encode(self) -> Vec<u8> {
        let version = self.0.to_be_bytes();
        [&version[..], &crc32c::crc32c(&version).to_be_bytes()].concat()
    }

    /// Nothing may be appended to a log that fails this check, because the log would reach the version again.
    pub fn check(self, image: &Image) -> Result<(), Problem> {
        if image.version >= self.0 {
            return Ok(());
        }
        Err(Problem::new(
            format!(
                "the metadata is older than the segments: its log has {} entries, but has had {}, so acknowledged \
                 records would be missing, and their offsets would be assigned again",
                image.version, self.0
            ),
            "put the newest state of the folder `metadata` back, from the original store or the bucket's versions, or \
             make a new cluster with `towpath broker restore`; to give up the later records and changes instead, start \
             one broker with --accept-wal-loss",
        ))
    }
}

fn failure(error: StoreError) -> Failure<StoreError> {
    if advice::is_transient(&error) { Failure::Transient(error) } else { Failure::Permanent(error) }
}
