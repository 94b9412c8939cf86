//! Requests of a command to one store, with retries, and with errors that name the store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectMeta, ObjectStore, ObjectStoreExt};
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};
use towpath_shared_log::advice;

const RETRIES: RetryPolicy = RetryPolicy::within(Duration::from_secs(60));

/// A broker's store, or the destination of backups.
#[derive(Clone)]
pub struct Location {
    pub url: String,
    pub store: Arc<dyn ObjectStore>,
    pub env: Env,
}

impl Location {
    pub(crate) async fn get(&self, key: &str) -> Result<Option<Bytes>, Problem> {
        self.request(|| async {
            match self.store.get(&path(key)).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                found => found?.bytes().await.map(Some),
            }
        })
        .await
    }

    pub(super) async fn put(&self, key: &str, content: Bytes) -> Result<(), Problem> {
        self.request(|| async { self.store.put(&path(key), content.clone().into()).await }).await.map(drop)
    }

    /// Puts an object, and reads it back.
    pub(crate) async fn put_verified(&self, key: &str, content: Bytes) -> Result<(), Problem> {
        self.put(key, content.clone()).await?;
        if self.get(key).await? == Some(content) {
            return Ok(());
        }
        let message = format!("{}/{key} differs from what was just written", self.url);
        Err(Problem::new(message, "check that store and its disks, and run the command again"))
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>, Problem> {
        self.request(|| self.store.list(Some(&path(folder))).try_collect()).await
    }

    /// Ignores what a broker that could not start has left.
    pub(super) async fn is_empty(&self) -> Result<bool, Problem> {
        self.request(|| {
            self.store
                .list(None)
                .try_all(|object| future::ready(object.location.as_ref().starts_with("probe/")))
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
        let result = retry(&self.env, RETRIES, || async {
            send().await.map_err(|error| match error {
                // Waiting does not help against a full disk or a folder's permissions.
                StoreError::Generic { .. } if !self.url.starts_with("file:") => Failure::Transient(error),
                _ => Failure::Permanent(error),
            })
        });
        result
            .await
            .map_err(|error| Problem::new(advice::message(&error), advice::fix(&error)).within(&self.url))
    }
}

/// A listed key is already escaped.
fn path(key: &str) -> Path {
    Path::parse(key).unwrap_or_else(|_| Path::from(key))
}
