//! The clients of clusters, registries and catalogs, which all tables share. Each is created at its first
//! use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::config::{CatalogConfig, RestConfig, ServiceConfig, resolve_secret};
use towpath_linker_base::error::Side;
use towpath_plans::table::TableFile;
use towpath_shared_log::{abort_multipart_uploads, list_multipart_uploads, open_store_in};
use towpath_tables::rows::Rules;
use towpath_tables::{Catalog, Error, Host, OpenStore, RestAuth, RestSettings, Result, Upload, Uploads};
use towpath_wire::client::{Client, ClientError, Secret};

use super::failed;
use super::topic::TopicReader;
use crate::rest::Rest;
use crate::schemas::Registry;

const CATALOG_REQUEST_MAX: Duration = Duration::from_secs(60);

/// All tables of a cluster wait for the same attempt.
type Connecting = Shared<BoxFuture<'static, Result<Client>>>;

pub(crate) struct Connections {
    pub config: Arc<ServiceConfig>,
    env: Env,
    clients: Mutex<BTreeMap<String, Connecting>>,
    registries: BTreeMap<String, Arc<Registry>>,
    catalogs: Mutex<BTreeMap<String, Catalog>>,
}

impl Connections {
    pub fn new(config: Arc<ServiceConfig>, env: Env) -> Connections {
        let registries = BTreeMap::from_iter(config.clusters.iter().filter_map(|(name, cluster)| {
            Some((
                name.clone(),
                Arc::new(Registry::new(cluster.schema_registry.as_ref()?, name, Side::Source, &env)),
            ))
        }));
        Connections { config, env, registries, clients: Mutex::default(), catalogs: Mutex::default() }
    }

    pub(super) async fn topic(
        &self,
        cluster: &str,
        topic: &str,
        bytes_per_s: Option<u64>,
    ) -> Result<TopicReader> {
        Ok(TopicReader::new(self.connect(cluster)?.await?, cluster, topic, bytes_per_s))
    }

    /// The client ID is `NAME-tables`, so that a quota can limit the tables separately.
    fn connect(&self, cluster: &str) -> Result<Connecting> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(cluster).filter(|client| !matches!(client.peek(), Some(Err(_)))) {
            return Ok(client.clone());
        }
        configured("cluster", cluster, &self.config.clusters)?;
        let config = self
            .config
            .client(cluster)
            .map_err(failed)?
            .with_client_id(format!("{}-tables", self.config.name));
        let (env, name) = (self.env.clone(), cluster.to_owned());
        let connect =
            async move { Client::connect(config, env).await.map_err(|error| cluster_error(&name, &error)) };
        let connecting = connect.boxed().shared();
        clients.insert(cluster.to_owned(), connecting.clone());
        Ok(connecting)
    }

    pub(super) fn registry(&self, cluster: &str) -> Option<Arc<Registry>> {
        self.registries.get(cluster).cloned()
    }

    pub fn catalog(&self, name: &str) -> Result<Catalog> {
        let mut catalogs = self.catalogs.lock();
        if let Some(catalog) = catalogs.get(name) {
            return Ok(catalog.clone());
        }
        let config = configured("catalog", name, &self.config.catalogs)?;
        let catalog = match config.embedded() {
            Some(warehouse) => Catalog::embedded(self.host(), warehouse)?,
            None => Catalog::rest(self.host(), rest_settings(name, config.clone())?)?,
        };
        catalogs.insert(name.to_owned(), catalog.clone());
        Ok(catalog)
    }

    /// A table file comes from a request. Hashes under a password of the service would let its sender guess
    /// that password offline.
    pub(super) fn check_mask_secret(&self, file: &TableFile) -> Result<()> {
        let allowed = &configured("catalog", &file.catalog, &self.config.catalogs)?.mask_secrets;
        if file.mask.iter().flat_map(|mask| &mask.secret).all(|reference| allowed.contains(reference)) {
            return Ok(());
        }
        let others =
            String::from_iter(allowed.iter().flat_map(|reference| [", or use ", reference.as_str()]));
        Err(Error::rejected(
            format!("catalog {} does not allow this mask.secret", file.catalog),
            format!("add it to catalogs.{}.mask_secrets in the service configuration{others}", file.catalog),
        ))
    }

    fn host(&self) -> Host {
        let open_store: OpenStore = Arc::new(|url: String, variables: Vec<(String, String)>| {
            async move { open_store_in(&url, &variables).await.map_err(|error| failed(error.into())) }.boxed()
        });
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Host {
            env: self.env.clone(),
            open_store,
            uploads: Arc::new(BucketUploads),
            variables: variables.collect(),
            cache: self.config.data.join("tables"),
        }
    }
}

struct BucketUploads;

impl Uploads for BucketUploads {
    fn list<'a>(
        &'a self,
        bucket: &'a str,
        folder: &'a str,
        variables: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Vec<Upload>>> {
        Box::pin(async move {
            let listed = list_multipart_uploads(bucket, folder, variables).await.map_err(upload_error)?;
            Ok(listed.into_iter().map(|(key, initiated)| Upload { key, initiated }).collect())
        })
    }

    fn abort<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        variables: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { abort_multipart_uploads(bucket, key, variables).await.map_err(upload_error) })
    }
}

fn upload_error(cause: impl std::fmt::Display) -> Error {
    Error::unavailable(cause.to_string(), "permit the service to list and abort multipart uploads")
}

fn rest_settings(name: &str, config: CatalogConfig) -> Result<RestSettings> {
    let place = format!("catalogs.{name}");
    let secret = |secret: Secret| -> towpath_tables::Secret {
        let fix = format!("correct {place} in the service configuration");
        Arc::new(move || secret.reveal().map_err(|error| Error::rejected(error.to_string(), fix.clone())))
    };
    let auth = match (config.token, config.oauth, config.sigv4) {
        (Some(token), ..) => RestAuth::Token(secret(token)),
        (_, Some(it), _) => RestAuth::OAuth {
            token_url: it.token_url,
            client_id: it.client_id,
            client_secret: secret(it.client_secret),
            scope: it.scope,
        },
        (.., Some(it)) => RestAuth::SigV4 { region: it.region, service: it.service },
        _ => RestAuth::None,
    };
    let url = config.url.unwrap_or_default().trim_end_matches('/').to_owned();
    // The same client requests the tokens, so it needs a trust store if either server uses TLS.
    let server = match &auth {
        RestAuth::OAuth { token_url: Some(issuer), .. } if url.starts_with("http:") => issuer.clone(),
        _ => url.clone(),
    };
    let server = RestConfig {
        url: server,
        username: None,
        password: None,
        token: None,
        ca: config.ca,
        cert: None,
        key: None,
    };
    let client =
        Rest::new(&server, place, Side::Target, CATALOG_REQUEST_MAX).http_client().map_err(failed)?;
    Ok(RestSettings { url, warehouse: config.warehouse, auth, client })
}

fn configured<'a, T>(kind: &str, name: &str, all: &'a BTreeMap<String, T>) -> Result<&'a T> {
    all.get(name).ok_or_else(|| {
        let others = String::from_iter(all.keys().flat_map(|name| [", or use ", name.as_str()]));
        Error::rejected(
            format!("the service configuration has no {kind} {name}"),
            format!("add it under `{kind}s:` and restart the service{others}"),
        )
    })
}

pub(super) fn cluster_error(cluster: &str, error: &ClientError) -> Error {
    Error::unavailable(
        format!("cluster {cluster}: {error}"),
        error.fix().unwrap_or("check that the cluster is available"),
    )
}

fn mask_secret(file: &TableFile) -> Result<Option<Vec<u8>>> {
    let Some(reference) = file.mask.as_ref().and_then(|mask| mask.secret.as_deref()) else { return Ok(None) };
    let invalid = |cause: &str| {
        Error::rejected(
            format!("mask.secret: {cause}"),
            "provide the secret to the linking service and its standby, as env:NAME or file:PATH",
        )
    };
    Ok(Some(resolve_secret(reference).map_err(|error| invalid(&error.problem().message))?.into_bytes()))
}

pub(super) fn rules(file: &TableFile) -> Result<Rules> {
    Ok(Rules::new(file, mask_secret(file)?.as_deref())?)
}
