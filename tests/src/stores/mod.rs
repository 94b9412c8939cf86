//! Object stores for tests: a folder, memory, Azurite, a mock of Google Cloud Storage, and five servers that speak S3: Ceph, MinIO, Moto,
//! SeaweedFS, and s3rver, which ignores put-if-absent. A server runs on free ports, with a bucket made, until
//! its [`Store`] is dropped.

pub mod bucket_mock;
pub mod proxy;
mod servers;

use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use object_store::path::Path as Key;
use object_store::signer::Signer as _;
use towpath_env::Env;
use towpath_shared_log::open_store_in;

use bucket_mock::{BucketMock, Rules};
use proxy::Proxy;
use servers::Server;

/// The bucket that every server has.
pub const BUCKET: &str = "towpath";

/// A kind of object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum StoreKind {
    /// A folder.
    File,
    /// The memory of this process.
    Memory,
    /// Moto, a mock of AWS, one request at a time.
    Moto,
    /// SeaweedFS: master, volume, filer and S3 gateway in one process.
    SeaweedFs,
    /// MinIO with one drive.
    Minio,
    /// Ceph's gateway, on one monitor and one OSD in memory.
    Ceph,
    /// s3rver, which answers success to every put, whatever its condition.
    S3rver,
    /// Microsoft's emulator of Azure Blob Storage.
    Azurite,
    /// A mock of Google Cloud Storage in this process, which allows one change of a name each second.
    Google,
}

impl FromStr for StoreKind {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<StoreKind> {
        let all = <StoreKind as strum::VariantArray>::VARIANTS;
        all.iter().copied().find(|kind| kind.name() == name).with_context(|| {
            format!("no store {name:?}; fix: file, memory, ceph, minio, moto, seaweedfs, s3rver, azurite or google")
        })
    }
}

impl StoreKind {
    /// As it is named on the command line.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The programs that its server needs.
    pub fn needs(self) -> &'static [&'static str] {
        match self {
            StoreKind::File | StoreKind::Memory | StoreKind::Google => &[],
            StoreKind::Moto | StoreKind::SeaweedFs => &[crate::prerequisites::PYTHON_VENV],
            StoreKind::Minio => &["micromamba"],
            StoreKind::Ceph => &["ceph-mon", "ceph-osd", "radosgw"],
            StoreKind::S3rver | StoreKind::Azurite => &["node", "npm"],
        }
    }
}

/// A running store; dropping it stops it.
#[derive(Debug)]
pub struct Store {
    url: String,
    environment: Vec<(String, String)>,
    server: Option<Server>,
    _mock: Option<Box<BucketMock>>,
}

impl Store {
    /// Starts a store with its data and log in `folder`.
    ///
    /// # Errors
    /// When its server can't be fetched, or doesn't start.
    pub async fn start(kind: StoreKind, folder: &Path) -> Result<Store> {
        std::fs::create_dir_all(folder)?;
        let (server, keys) = match kind {
            StoreKind::Memory => return Ok(Store::without_server("memory://".to_owned())),
            StoreKind::File => {
                let place = std::path::absolute(folder.join("store"))?;
                return Ok(Store::without_server(format!("file://{}", place.display())));
            }
            StoreKind::Azurite => return Store::start_azurite(folder).await,
            StoreKind::Google => {
                let mock = BucketMock::start(Rules { limits_changes: true, ..Rules::default() })?;
                let (url, environment) = (format!("gs://{BUCKET}/estate"), mock.google_environment());
                return Ok(Store { url, environment, server: None, _mock: Some(Box::new(mock)) });
            }
            StoreKind::Moto => (servers::moto(folder).await?, ("moto", "moto")),
            StoreKind::SeaweedFs => (servers::seaweedfs(folder).await?, servers::KEYS),
            StoreKind::Minio => (servers::minio(folder).await?, servers::KEYS),
            StoreKind::Ceph => (servers::ceph(folder).await?, servers::KEYS),
            StoreKind::S3rver => (servers::s3rver(folder).await?, ("S3RVER", "S3RVER")),
        };
        let environment = [
            ("AWS_ENDPOINT_URL", format!("http://{}", server.address())),
            ("AWS_ACCESS_KEY_ID", keys.0.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", keys.1.to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value)).to_vec();
        let store =
            Store { url: format!("s3://{BUCKET}/estate"), environment, server: Some(server), _mock: None };
        store.make_bucket().await.with_context(|| format!("make the bucket of {}", kind.name()))?;
        Ok(store)
    }

    async fn start_azurite(folder: &Path) -> Result<Store> {
        let (server, (account, key)) = (servers::azurite(folder).await?, servers::AZURITE_ACCOUNT);
        let endpoint = format!("http://{}/{account}", server.address());
        let connection = format!("AccountName={account};AccountKey={key};BlobEndpoint={endpoint}");
        let environment = vec![("AZURE_STORAGE_CONNECTION_STRING".to_owned(), connection)];
        let store =
            Store { url: format!("az://{BUCKET}/estate"), environment, server: Some(server), _mock: None };
        // Also installs the provider of TLS, without which no HTTP client is made.
        store.open().await?;
        let mut create = HttpRequest::new(HttpRequestBody::empty());
        *create.method_mut() = reqwest::Method::PUT;
        *create.uri_mut() = format!("{endpoint}/{BUCKET}?restype=container").parse()?;
        AzureAuthorizer::new(&AzureCredential::AccessKey(AzureAccessKey::try_new(key)?), account)
            .try_authorize(&mut create)?;
        let status = HttpClient::new(reqwest::Client::new()).execute(create).await?.status();
        anyhow::ensure!(status.is_success(), "create the container: {status}");
        Ok(store)
    }

    fn without_server(url: String) -> Store {
        Store { url, environment: Vec::new(), server: None, _mock: None }
    }

    /// What `--store` takes.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// What a process needs in its environment to reach it.
    pub fn environment(&self) -> &[(String, String)] {
        &self.environment
    }

    /// The same with another value of `name`, which is there or not.
    pub fn environment_with(&self, name: &str, value: &str) -> Vec<(String, String)> {
        let mut environment = self.environment.clone();
        environment.retain(|(known, _)| known != name);
        environment.push((name.to_owned(), value.to_owned()));
        environment
    }

    /// The same for a process that reaches the server through `proxy`.
    pub fn environment_through(&self, proxy: &Proxy) -> Vec<(String, String)> {
        self.environment_with("AWS_ENDPOINT_URL", &format!("http://{}", proxy.address()))
    }

    /// `host:port` of the server, if there is one.
    pub fn address(&self) -> Option<String> {
        self.server.as_ref().map(Server::address)
    }

    /// A client of it, as the broker has one.
    ///
    /// # Errors
    /// As for [`open_store_in`].
    pub async fn open(&self) -> Result<Arc<dyn ObjectStore>> {
        Ok(open_store_in(&self.url, &self.environment).await?)
    }

    /// Turns on the versioning of an S3 bucket.
    ///
    /// # Errors
    /// The server rejects the request.
    pub async fn enable_versioning(&self) -> Result<()> {
        let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let mut request = HttpRequest::new(body.to_owned().into());
        *request.method_mut() = reqwest::Method::PUT;
        *request.uri_mut() =
            format!("http://{}/{BUCKET}?versioning", self.address().unwrap_or_default()).parse()?;
        let (key_id, secret_key) = (servers::KEYS.0.to_owned(), servers::KEYS.1.to_owned());
        AwsAuthorizer::new(&AwsCredential { key_id, secret_key, token: None }, "s3", "us-east-1")
            .try_authorize(&mut request, None)?;
        let status = HttpClient::new(reqwest::Client::new()).execute(request).await?.status();
        anyhow::ensure!(status.is_success(), "enable versioning: {status}");
        Ok(())
    }

    /// With a signed URL for an empty object name, which is the bucket's own.
    async fn make_bucket(&self) -> Result<()> {
        // Also installs the provider of TLS, without which no HTTP client is made.
        self.open().await?;
        let mut builder = AmazonS3Builder::new().with_bucket_name(BUCKET).with_allow_http(true);
        for (name, value) in &self.environment {
            builder = builder.with_config(name.to_ascii_lowercase().parse()?, value);
        }
        let client = builder.build()?;
        let signed =
            client.signed_url(reqwest::Method::PUT, &Key::default(), Duration::from_secs(60)).await?;
        let http = reqwest::Client::new();
        let env = Env::real();
        loop {
            let answer = http.put(signed.as_str()).header("Content-Length", "0").send().await;
            let told = match answer {
                Ok(answer) if answer.status().is_success() || answer.status().as_u16() == 409 => {
                    return Ok(());
                }
                Ok(answer) => format!("{}: {}", answer.status(), answer.text().await.unwrap_or_default()),
                Err(error) => error.to_string(),
            };
            if env.elapsed() > servers::START_MAX {
                bail!("{told}");
            }
            env.sleep(crate::wait::POLL).await;
        }
    }
}
