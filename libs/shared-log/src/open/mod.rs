//! Opens an object store by its URL.

mod azure;
mod bucket;
mod express;
mod folder;
mod gcs;
mod http;
mod location;
mod multipart;
mod role;
mod s3;
mod uploads;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::prefix::PrefixStore;
use towpath_env::{Problem, simulation};
use url::Url;

pub use self::bucket::{check_lifecycle, check_lifecycle_in};
pub(crate) use self::folder::LOST_AND_FOUND;
use self::location::Connector;
pub use self::location::{StoreLocation, locate_store, locate_store_in};
pub use self::multipart::{abort_multipart_uploads, list_multipart_uploads};
pub use self::role::StoreRole;
use crate::StoreError;

/// Opens the store that `url` names, with its path as prefix of every object.
///
/// - `file://DIRECTORY`: created if missing; a put succeeds once the file and its folder are synced.
/// - `s3://BUCKET/PREFIX`: credentials, region, endpoint and addressing style from the variables `AWS_*` and the
///   profile; path style by default; plain HTTP only for an `http://` endpoint.
/// - `gs://BUCKET/PREFIX` and `az://CONTAINER/PREFIX`: likewise, from the variables `GOOGLE_*` and `AZURE_*`.
/// - `memory://`: lost with the process, never shared; for tests.
///
/// # Errors
/// When the URL or the environment does not configure a store. Sends no request yet.
pub async fn open_store(url: &str) -> Result<Arc<dyn ObjectStore>, StoreError> {
    open_store_in(url, &process_environment()).await
}

/// Whether the URL names a folder that does not exist. [`open_store`] would create that folder.
pub async fn is_missing_folder(url: &str) -> bool {
    let file = Url::parse(url).ok().filter(|url| url.scheme() == "file");
    match file.and_then(|url| url.to_file_path().ok()) {
        Some(folder) => matches!(tokio::fs::try_exists(folder).await, Ok(false)),
        None => false,
    }
}

fn process_environment() -> Vec<(String, String)> {
    // AWS's variables are UTF-8.
    let text =
        |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
    std::env::vars_os().filter_map(text).collect()
}

/// As [`open_store`], with `environment` instead of the process's own.
///
/// # Errors
/// As for [`open_store`].
pub async fn open_store_in(
    url: &str,
    environment: &[(String, String)],
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    open(url, environment, Connector::default()).await
}

async fn open(
    url: &str,
    environment: &[(String, String)],
    connector: Connector,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let invalid = |reason: String| {
        let fix = "use file://DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or memory://";
        Problem::new(format!("store URL '{url}': {reason}"), fix)
    };
    let parsed = Url::parse(url).map_err(|error| invalid(error.to_string()))?;
    let bucket = || {
        let bucket = parsed.host_str().filter(|bucket| !bucket.is_empty() && parsed.username().is_empty());
        bucket
            .ok_or_else(|| invalid("the URL has no bucket or container directly after the scheme".to_owned()))
    };
    match parsed.scheme() {
        "file" => {
            let folder = parsed.to_file_path().map_err(|()| {
                invalid("the path must be absolute, as in file:///var/lib/towpath".to_owned())
            })?;
            open_folder(folder).await
        }
        "s3" => Ok(with_prefix(s3::client(url, bucket()?, environment, connector)?, parsed.path())),
        "gs" => Ok(with_prefix(gcs::client(url, bucket()?, environment, connector)?, parsed.path())),
        "az" => Ok(with_prefix(azure::client(url, bucket()?, environment, connector)?, parsed.path())),
        "memory" => {
            Ok(simulation::storage::<Arc<dyn ObjectStore>>(url).unwrap_or_else(|| Arc::new(InMemory::new())))
        }
        other => Err(invalid(format!("'{other}' is not a supported scheme")).into()),
    }
}

/// Requests the credentials for the bucket at `url`, and returns whose they are.
pub(crate) async fn identity(url: &str, environment: &[(String, String)]) -> Result<String, Problem> {
    match url.split_once(':') {
        Some(("gs", _)) => gcs::identity(url, environment).await,
        Some(("az", _)) => azure::identity(url, environment).await,
        _ => s3::identity(environment).await,
    }
}

fn without_credentials(error: towpath_credentials::Error) -> Problem {
    Problem::new(error.message, error.fix)
}

async fn open_folder(folder: PathBuf) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let failed = |error| {
        let fix = "use a directory that this user may write to, on a disk with free space";
        Problem::new(format!("store directory {}: {error}", folder.display()), fix)
    };
    towpath_env::files::create_private_folder(&folder).map_err(failed)?;
    let store = folder::Folder::new(&folder).map_err(|error| failed(std::io::Error::other(error)))?;
    Ok(Arc::new(store))
}

fn with_prefix(store: impl ObjectStore, path: &str) -> Arc<dyn ObjectStore> {
    match path.trim_matches('/') {
        "" => Arc::new(store),
        prefix => Arc::new(PrefixStore::new(store, prefix)),
    }
}

#[cfg(test)]
mod tests {
    use object_store::path::Path;
    use object_store::{ObjectStoreExt, PutMode};

    use super::*;

    #[tokio::test]
    async fn a_folder_store_creates_each_object_once() {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}/deep/store", folder.path().display());
        let store = open_store(&url).await.unwrap();
        let path = Path::from("a/b");
        store.put_opts(&path, "one".into(), PutMode::Create.into()).await.unwrap();
        let again = store.put_opts(&path, "two".into(), PutMode::Create.into()).await;
        assert!(matches!(again, Err(object_store::Error::AlreadyExists { .. })), "{again:?}");
        let reopened = open_store(&url).await.unwrap();
        assert_eq!(reopened.get(&path).await.unwrap().bytes().await.unwrap(), "one");
    }

    #[tokio::test]
    async fn a_url_that_names_no_store_is_refused_with_the_supported_forms() {
        for url in [
            "",
            "/var/lib",
            "ftp://host/x",
            "s3://",
            "gs://",
            "az://data@account.blob.core.windows.net",
            "file://relative/path",
        ] {
            let error = open_store(url).await.err().unwrap_or_else(|| panic!("'{url}' was accepted"));
            assert!(error.to_string().contains("s3://BUCKET/PREFIX"), "{error}");
        }
    }
}
