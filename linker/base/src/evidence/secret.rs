//! The secret of a family's pseudonyms: 32 random bytes in an object of their own, `evidence-secrets/FAMILY`.
//!
//! It is in the store, not in the service's folder, because the folder may be lost, and a record key must
//! keep its pseudonym for years. It is not part of a chain, because chains are permanent and the secret must
//! be destroyable: once the object is deleted, the pseudonyms in all bundles cannot be traced to keys any
//! more.

use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode};
use towpath_env::Env;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_plans::evidence::Pseudonyms;

use crate::error::LinkerError;

/// Folder of the secrets in the store.
const FOLDER: &str = "evidence-secrets";
/// How long failed requests are retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit of a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The pseudonyms of a family, and whether their secret was just created.
pub(super) async fn pseudonyms(
    store: &dyn ObjectStore,
    family: &str,
    env: &Env,
) -> Result<(Pseudonyms, bool), LinkerError> {
    let path = Path::from(format!("{FOLDER}/{family}"));
    let mut made = [0; 32];
    env.fill(&mut made);
    let made = Bytes::copy_from_slice(&made);
    let found = retry(env, RetryPolicy::within(RETRY_TIMEOUT), || read_or_create(store, &path, &made)).await;
    let secret = found.map_err(|problem| LinkerError::Config {
        place: format!("object {path} in the store"),
        problem,
        fix: "check that the store is available and that this service may write to it; restore the object if it is \
             corrupt"
            .into(),
    })?;
    let mut bytes = [0; 32];
    bytes.copy_from_slice(&secret);
    Ok((Pseudonyms::new(bytes), secret == made))
}

/// The stored object determines the secret, regardless of the outcome of this service's put.
async fn read_or_create(
    store: &dyn ObjectStore,
    path: &Path,
    made: &Bytes,
) -> Result<Bytes, Failure<String>> {
    let transient = |error: Error| Failure::Transient(error.to_string());
    let silent = |_| Failure::Transient(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
    let read = async { store.get(path).await?.bytes().await };
    match tokio::time::timeout(REQUEST_TIMEOUT, read).await.map_err(silent)? {
        Ok(secret) if secret.len() == 32 => return Ok(secret),
        Ok(other) => return Err(Failure::Permanent(format!("it has {} bytes instead of 32", other.len()))),
        Err(Error::NotFound { .. }) => {}
        Err(error) => return Err(transient(error)),
    }
    let put = store.put_opts(path, made.clone().into(), PutMode::Create.into());
    match tokio::time::timeout(REQUEST_TIMEOUT, put).await.map_err(silent)? {
        Ok(_) => Ok(made.clone()),
        // Another service created it, or the response to our own put was lost: the next attempt reads it.
        Err(error) => Err(transient(error)),
    }
}
