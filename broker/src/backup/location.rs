//! Requests of a command to one store, with retries, and with errors that name the store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectMeta, ObjectStore, ObjectStoreExt};
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};
use towpath_shared_log::{CheckedStore, StoreRole, advice};

use super::is_pin;
use crate::metadata::Metadata;

const RETRIES: RetryPolicy = RetryPolicy::within(Duration::from_secs(60));

/// A broker's store, or the destination of backups.
#[derive(Clone)]
pub struct Location {
    pub url: String,
    pub role: StoreRole,
    pub store: Arc<dyn ObjectStore>,
    pub env: Env,
}

/// Why a command could not write all objects.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// A disk or a quota has no room.
    Full(Problem),
    Other(Problem),
}

impl From<Problem> for WriteError {
    fn from(problem: Problem) -> WriteError {
        WriteError::Other(problem)
    }
}

impl From<WriteError> for Problem {
    fn from(error: WriteError) -> Problem {
        let (WriteError::Full(problem) | WriteError::Other(problem)) = error;
        problem
    }
}

impl Location {
    /// For a command that appends to the metadata log beside the brokers.
    pub(crate) async fn open_metadata(&self) -> Result<Metadata, Problem> {
        let checked =
            CheckedStore::new(self.store.clone(), &self.url, "command", Duration::ZERO, self.env.clone());
        Metadata::open_existing(checked, self.env.clone()).await
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<Bytes>, Problem> {
        self.request(|| async {
            match self.store.get(&path(key)).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                found => found?.bytes().await.map(Some),
            }
        })
        .await
    }

    pub(super) async fn head(&self, key: &str) -> Result<Option<ObjectMeta>, Problem> {
        self.request(|| async {
            match self.store.head(&path(key)).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                found => found.map(Some),
            }
        })
        .await
    }

    pub(super) async fn put(&self, key: &str, content: Bytes) -> Result<(), WriteError> {
        match self.retry(|| async { self.store.put(&path(key), content.clone().into()).await }).await {
            Ok(_) => Ok(()),
            Err(error) if advice::is_full(&error) => Err(WriteError::Full(self.problem(&error))),
            Err(error) => Err(self.problem(&error).into()),
        }
    }

    /// Puts an object, and reads it back.
    pub(crate) async fn put_verified(&self, key: &str, content: Bytes) -> Result<(), WriteError> {
        self.put(key, content.clone()).await?;
        if self.get(key).await? == Some(content) {
            return Ok(());
        }
        let message = format!("{}/{key} differs from what was just written", self.url);
        Err(Problem::new(message, "check that store and its disks, and run the command again").into())
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>, Problem> {
        self.request(|| self.store.list(Some(&path(folder))).try_collect()).await
    }

    /// The keys of the objects that are in no folder.
    pub(super) async fn list_top_level(&self) -> Result<Vec<String>, Problem> {
        let listed = self.request(|| self.store.list_with_delimiter(None)).await?;
        Ok(listed.objects.into_iter().map(|object| object.location.into()).collect())
    }

    /// Ignores pins, and what a broker that could not start has left.
    pub(super) async fn is_empty(&self) -> Result<bool, Problem> {
        let is_ignored = |key: &str| key.starts_with("probe/") || is_pin(key);
        self.request(|| {
            self.store.list(None).try_all(move |object| future::ready(is_ignored(object.location.as_ref())))
        })
        .await
    }

    pub(super) async fn delete(&self, keys: &[String]) -> Result<(), Problem> {
        self.request(|| async {
            let paths: Vec<_> = keys.iter().map(|key| Ok(path(key))).collect();
            let mut results = self.store.delete_stream(stream::iter(paths).boxed());
            while let Some(result) = results.next().await {
                if !matches!(result, Err(StoreError::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
        .await
    }

    async fn request<T, F>(&self, send: impl Fn() -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        self.retry(send).await.map_err(|error| self.problem(&error))
    }

    async fn retry<T, F>(&self, send: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        retry(&self.env, RETRIES, || async {
            send().await.map_err(|error| {
                // Waiting does not help against a folder's permissions.
                if advice::is_transient(&error) && !self.url.starts_with("file:") {
                    Failure::Transient(error)
                } else {
                    Failure::Permanent(error)
                }
            })
        })
        .await
    }

    fn problem(&self, error: &StoreError) -> Problem {
        self.role.adapt(advice::problem(error)).within(&self.url)
    }
}

/// A listed key is already escaped.
fn path(key: &str) -> Path {
    Path::parse(key).unwrap_or_else(|_| Path::from(key))
}
