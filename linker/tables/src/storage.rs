//! A table's objects by URL, with the service's credentials or with those that the catalog vends.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use serde::Deserialize;
use towpath_env::Env;

use crate::{Error, Result};

/// Vended credentials last at least 15 minutes, and a catalog may have cached them for half of that time.
const RENEW_AFTER: Duration = Duration::from_secs(5 * 60);
const CLIENTS_MAX: usize = 64;
const PART_BYTES: u64 = 16 << 20;
/// An empty object with this suffix exists while an upload has parts, because not every store or role can
/// list uploads.
pub(crate) const UPLOAD_MARKER: &str = ".uploading";

type Variables = Vec<(String, String)>;
type Client = Arc<dyn ObjectStore>;

/// Opens the store at a URL, configured by the given environment variables.
pub type OpenStore = Arc<dyn Fn(String, Variables) -> BoxFuture<'static, Result<Client>> + Send + Sync>;

/// The incomplete multipart uploads in S3 or Google Cloud Storage. `bucket` is a URL that ends in a slash.
pub trait Uploads: Send + Sync {
    fn list<'a>(
        &'a self,
        bucket: &'a str,
        folder: &'a str,
        variables: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Vec<Upload>>>;

    /// Aborts every upload to `key`.
    fn abort<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        variables: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<()>>;
}

pub struct Upload {
    pub key: String,
    /// In RFC 3339, if the store reports it.
    pub initiated: Option<String>,
}

/// What the service provides to all tables.
#[derive(Clone)]
pub struct Host {
    pub env: Env,
    pub open_store: OpenStore,
    pub uploads: Arc<dyn Uploads>,
    /// The environment variables of the process.
    pub variables: Vec<(String, String)>,
    /// A directory for unfinished data files and key indexes. Losing it loses no data.
    pub cache: PathBuf,
}

/// The clients that the tables of a catalog share, by bucket and vended settings.
pub(crate) struct Clients {
    pub host: Host,
    opened: Mutex<HashMap<(String, Variables), Client>>,
}

impl Clients {
    pub fn new(host: Host) -> Arc<Clients> {
        Arc::new(Clients { host, opened: Mutex::default() })
    }

    fn variables(&self, overrides: Variables) -> Variables {
        let mut variables = self.host.variables.clone();
        variables.retain(|(name, _)| overrides.iter().all(|(overridden, _)| overridden != name));
        variables.extend(overrides.into_iter().filter(|(_, value)| !value.is_empty()));
        variables
    }

    async fn get(&self, root: String, vended: Variables) -> Result<Client> {
        let key = (root, vended);
        if let Some(client) = self.opened.lock().get(&key) {
            return Ok(client.clone());
        }
        let (mut url, mut overrides) = key.clone();
        if let Some((container, host)) = key.0.strip_prefix("abfss://").and_then(|rest| rest.split_once('@'))
        {
            url = format!("az://{container}");
            overrides.push(("AZURE_STORAGE_ACCOUNT".into(), host.split('.').next().unwrap_or(host).into()));
        }
        let client = (self.host.open_store)(url, self.variables(overrides)).await?;
        let mut opened = self.opened.lock();
        if opened.len() >= CLIENTS_MAX {
            opened.retain(|(_, vended), _| vended.is_empty());
        }
        opened.insert(key, client.clone());
        Ok(client)
    }
}

/// Settings that a REST catalog vends for the URLs with a prefix.
#[derive(Deserialize)]
pub(crate) struct Grant {
    pub prefix: String,
    pub config: HashMap<String, String>,
}

pub(crate) type Renew = Box<dyn Fn() -> BoxFuture<'static, Result<Vec<Grant>>> + Send + Sync>;

struct Lease {
    grants: Vec<Grant>,
    obtained: Duration,
    renew: Renew,
}

#[derive(Clone)]
pub(crate) struct Storage {
    clients: Arc<Clients>,
    lease: Option<Arc<tokio::sync::Mutex<Lease>>>,
}

impl Storage {
    pub fn new(clients: Arc<Clients>) -> Storage {
        Storage { clients, lease: None }
    }

    pub fn vended(clients: Arc<Clients>, grants: Vec<Grant>, renew: Renew) -> Storage {
        let lease = Lease { grants, obtained: clients.host.env.elapsed(), renew };
        Storage { clients, lease: Some(Arc::new(lease.into())) }
    }

    /// The client of the URL's bucket, and the path in that bucket. Do not keep the client: its credentials
    /// may expire.
    pub async fn resolve(&self, url: &str) -> Result<(Arc<dyn ObjectStore>, Path)> {
        let (root, path) = split(url)?;
        let vended = self.vended_for(url, &root).await?;
        Ok((self.clients.get(root, vended).await?, path))
    }

    async fn vended_for(&self, url: &str, root: &str) -> Result<Variables> {
        let Some(lease) = &self.lease else { return Ok(Vec::new()) };
        let mut lease = lease.lock().await;
        let now = self.clients.host.env.elapsed();
        if now >= lease.obtained + RENEW_AFTER {
            lease.grants = (lease.renew)().await?;
            lease.obtained = now;
        }
        Ok(vended_variables(&lease.grants, url, root))
    }

    pub async fn get(&self, url: &str) -> Result<Bytes> {
        let (store, path) = self.resolve(url).await?;
        Ok(store.get(&path).await?.bytes().await?)
    }

    pub async fn put(&self, url: &str, content: Bytes) -> Result<()> {
        let (store, path) = self.resolve(url).await?;
        store.put(&path, content.into()).await?;
        Ok(())
    }

    /// Uploads a local file, with one part in memory at a time. Returns its size.
    pub async fn upload(&self, url: &str, file: &File) -> Result<u64> {
        let size = file.metadata()?.len();
        let part = |start: u64| {
            let mut part = vec![0; PART_BYTES.min(size - start) as usize];
            file.read_exact_at(&mut part, start).map(|()| Bytes::from(part))
        };
        if size <= PART_BYTES {
            return self.put(url, part(0)?).await.map(|()| size);
        }
        let (store, path) = self.resolve(url).await?;
        let mut upload = store.put_multipart(&path).await?;
        let marker = format!("{url}{UPLOAD_MARKER}");
        let uploaded: Result<u64> = async {
            self.put(&marker, Bytes::new()).await?;
            for start in (0..size).step_by(PART_BYTES as usize) {
                upload.put_part(part(start)?.into()).await?;
            }
            upload.complete().await?;
            Ok(size)
        }
        .await;
        let has_no_parts = uploaded.is_ok() || (upload.abort().await.is_ok() && !is_azure(url));
        if has_no_parts && let Err(error) = self.delete(&marker).await {
            tracing::info!(url, %error, "the marker of an upload stays until orphan files are deleted");
        }
        uploaded
    }

    /// The incomplete multipart uploads that a bucket reports below a folder.
    pub async fn uploads(&self, folder: &str) -> Result<Vec<Upload>> {
        let (root, path) = split(folder)?;
        if root.starts_with("file:") {
            return Ok(Vec::new());
        } else if is_azure(&root) {
            return Err(Error::rejected(
                "Towpath does not list Azure's uncommitted blocks",
                "wait a week, until they expire",
            ));
        }
        let variables = self.clients.variables(self.vended_for(folder, &root).await?);
        let prefix = format!("{path}/");
        self.clients.host.uploads.list(&root, prefix.trim_start_matches('/'), &variables).await
    }

    /// Discards the parts of an upload, and then its marker. A complete object at `url` stays.
    pub async fn abort_upload(&self, url: &str) -> Result<()> {
        let (root, path) = split(url)?;
        if is_azure(&root) {
            // Azure has no abort, but Put Blob discards the uncommitted blocks of its name.
            let (store, _) = self.resolve(url).await?;
            match store.put_opts(&path, Bytes::new().into(), PutMode::Create.into()).await {
                Ok(_) => self.delete(url).await?,
                Err(object_store::Error::AlreadyExists { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        } else if !root.starts_with("file:") {
            let variables = self.clients.variables(self.vended_for(url, &root).await?);
            self.clients.host.uploads.abort(&root, path.as_ref(), &variables).await?;
        }
        self.delete(&format!("{url}{UPLOAD_MARKER}")).await
    }

    /// Succeeds if the object is absent.
    pub async fn delete(&self, url: &str) -> Result<()> {
        let (store, path) = self.resolve(url).await?;
        match store.delete(&path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn has_objects(&self, folder: &str) -> Result<bool> {
        let (store, path) = self.resolve(&format!("{}/", folder.trim_end_matches('/'))).await?;
        Ok(store.list(Some(&path)).try_next().await?.is_some())
    }

    /// Checks that a table's objects can be listed and deleted. It deletes a name that no object has.
    pub async fn check_access(&self, location: &str) -> Result<()> {
        let denied = |operation: &str, error: Error| {
            Error::rejected(
                format!(
                    "the service cannot {operation} a table's files, which its maintenance and erasures need ({})",
                    error.message
                ),
                "permit the service to list and delete objects in the table's location",
            )
        };
        self.has_objects(location).await.map_err(|error| denied("list", error))?;
        let absent =
            format!("{}/data/towpath-{}", location.trim_end_matches('/'), self.clients.host.env.uuid());
        self.delete(&absent).await.map_err(|error| denied("delete", error))
    }

    /// Every object below a folder, with its URL.
    pub async fn list(&self, folder: &str) -> Result<Vec<(String, ObjectMeta)>> {
        let (root, _) = split(folder)?;
        let (store, path) = self.resolve(&format!("{}/", folder.trim_end_matches('/'))).await?;
        let named = store.list(Some(&path)).map_ok(|object| (format!("{root}{}", object.location), object));
        Ok(named.try_collect().await?)
    }
}

fn is_azure(url: &str) -> bool {
    url.starts_with("az:") || url.starts_with("abfs")
}

/// Splits a location into the bucket's URL, which ends in a slash, and the path. Equivalent spellings give
/// the same result. Iceberg does not percent-encode locations.
pub(crate) fn split(url: &str) -> Result<(String, Path)> {
    let invalid = || {
        let fix = "use file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
        Error::rejected(format!("'{url}' is not a location for tables"), fix)
    };
    let (scheme, rest) =
        if url.starts_with('/') { ("file", url) } else { url.split_once(':').ok_or_else(invalid)? };
    let (bucket, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
        None => ("", rest.strip_prefix('/').ok_or_else(invalid)?),
    };
    let scheme = match scheme {
        "s3" | "s3a" | "s3n" => "s3",
        "abfs" | "abfss" => "abfss",
        "file" | "gs" | "az" => scheme,
        _ => return Err(invalid()),
    };
    if bucket.is_empty() != (scheme == "file") {
        return Err(invalid());
    }
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    Ok((format!("{scheme}://{bucket}/"), Path::parse(segments.join("/")).map_err(|_| invalid())?))
}

/// Translates Iceberg's properties to the variables of a store's client. An empty value unsets a variable.
fn vended_variables(grants: &[Grant], url: &str, root: &str) -> Variables {
    let folder = format!("{url}/");
    let grant = |key: &str| {
        let matching =
            grants.iter().filter(|grant| folder.starts_with(&grant.prefix) && grant.config.contains_key(key));
        matching.max_by_key(|grant| grant.prefix.len())
    };
    let property = |key: &str| grant(key)?.config.get(key).cloned();
    let mut variables = Vec::new();
    let mut set =
        |name: &str, value: Option<String>| variables.push((name.to_owned(), value.unwrap_or_default()));
    // A session token is valid only with its own key, so all three come from one grant.
    if let Some(Grant { config, .. }) = grant("s3.access-key-id") {
        set("AWS_ACCESS_KEY_ID", config.get("s3.access-key-id").cloned());
        set("AWS_SECRET_ACCESS_KEY", config.get("s3.secret-access-key").cloned());
        set("AWS_SESSION_TOKEN", config.get("s3.session-token").cloned());
    }
    if let Some(region) = property("s3.region").or_else(|| property("client.region")) {
        set("AWS_REGION", Some(region));
    }
    if let Some(endpoint) = property("s3.endpoint") {
        set("AWS_ENDPOINT_URL_S3", Some(endpoint));
    }
    if let Some(token) = property("gcs.oauth2.token") {
        set("GOOGLE_BEARER_TOKEN", Some(token));
    }
    if let Some((_, host)) = root.trim_end_matches('/').split_once('@')
        && let Some(token) = property(&format!("adls.sas-token.{host}"))
    {
        set("AZURE_STORAGE_SAS_TOKEN", Some(token));
        for preferred in ["AZURE_STORAGE_KEY", "AZURE_STORAGE_CONNECTION_STRING", "AZURE_CLIENT_ID"] {
            set(preferred, None);
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_location_are_equal_and_ambiguous_ones_are_rejected() {
        for url in ["file:///a b/c%20", "file:/a b//c%20", "/a b/c%20/"] {
            let (root, path) = split(url).unwrap();
            assert_eq!(format!("{root}{path}"), "file:///a b/c%20");
        }
        assert_eq!(split("s3a://lake/a").unwrap(), split("s3://lake/a").unwrap());
        for url in ["lake", "file://relative/a", "file:a", "s3:///a", "hdfs://host/a", "s3://lake/../a"] {
            assert!(split(url).is_err(), "{url}");
        }
    }
}
