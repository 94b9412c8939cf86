//! The commit protocol against catalogs that fail, and the REST client against a server on loopback.

use std::collections::VecDeque;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use axum::Json;
use http::{HeaderMap, Method, StatusCode, Uri};
use iceberg::TableRequirement;
use iceberg::spec::{FormatVersion, SortOrder, TableMetadataBuilder};
use parking_lot::Mutex;
use serde_json::{Value, from_value, json};

use super::*;
use crate::fixture::{Lake, MemoryTopic};
use crate::{ErrorKind, Move};

const RAW: &str = "format: raw\n";

#[derive(Clone, Copy, Debug)]
enum Fault {
    RequestLost,
    ResponseLost,
    /// The first copy of the request is applied, and the second copy conflicts.
    SentTwice,
    /// The request times out, and arrives just before the next request that has no fault.
    Delayed,
    /// The request is applied, and the caller is cancelled while it waits.
    Hangs,
}

struct Faulty {
    inner: Arc<dyn Backend>,
    faults: Mutex<VecDeque<Fault>>,
    delayed: Mutex<Vec<(Version, Vec<TableUpdate>)>>,
}

#[async_trait]
impl Backend for Faulty {
    async fn load(&self, name: &Name) -> Result<Option<Version>> {
        self.inner.load(name).await
    }

    async fn create(&self, name: &Name, creation: Creation) -> Result<Version> {
        self.inner.create(name, creation).await
    }

    async fn commit(&self, base: &Version, updates: Vec<TableUpdate>) -> Result<Version> {
        let (fault, timeout) = (self.faults.lock().pop_front(), Err(Error::unavailable("timed out", "wait")));
        match fault {
            None => {
                let delayed = std::mem::take(&mut *self.delayed.lock());
                for (base, updates) in delayed {
                    self.inner.commit(&base, updates).await.ok();
                }
                self.inner.commit(base, updates).await
            }
            Some(Fault::RequestLost) => timeout,
            Some(Fault::ResponseLost) => self.inner.commit(base, updates).await.and(timeout),
            Some(Fault::SentTwice) => self.inner.commit(base, updates).await.and(Err(Error::conflict())),
            Some(Fault::Delayed) => {
                self.delayed.lock().push((base.clone(), updates));
                timeout
            }
            Some(Fault::Hangs) => {
                self.inner.commit(base, updates).await?;
                std::future::pending().await
            }
        }
    }

    async fn drop_table(&self, table: &Version) -> Result<()> {
        self.inner.drop_table(table).await
    }
}

#[tokio::test(start_paused = true)]
async fn no_outcome_of_a_commit_loses_or_duplicates_a_row() {
    use Fault::*;
    let mut lake = Lake::new();
    let faulty = Arc::new(Faulty {
        inner: lake.catalog.backend.clone(),
        faults: Mutex::default(),
        delayed: Mutex::default(),
    });
    lake.catalog.backend = faulty.clone();
    let (mut writer, mut expected) = (lake.open(RAW).await, Vec::new());
    let cases: [(&[Fault], bool); 7] = [
        (&[RequestLost], true),
        (&[ResponseLost], true),
        (&[SentTwice], true),
        (&[Delayed], true),
        (&[RequestLost; 5], false),
        (&[Delayed; 5], false),
        (&[Hangs], false),
    ];
    for (faults, succeeds) in cases {
        expected.push(format!("{faults:?}"));
        lake.topic.push(0, expected.last().map(String::as_str), Some("v"));
        faulty.faults.lock().extend(faults);
        let outcome = tokio::time::timeout(Duration::from_secs(20), lake.write(&mut writer)).await;
        assert_eq!(matches!(outcome, Ok(Ok(_))), succeeds, "{faults:?}: {outcome:?}");
        lake.write(&mut writer).await.unwrap();
        assert_eq!(lake.keys().await, expected);
    }

    // A move that seemed to fail must not take effect after the writer has reported the old cluster.
    faulty.faults.lock().extend([Delayed; 5]);
    let (topic, from) = (MemoryTopic::new("target").info.into_inner(), writer.status().state.next_offsets());
    writer
        .move_to(Move { cluster: "target".into(), topic, from, to: vec![0, 0], is_exact: true })
        .await
        .unwrap_err();
    writer.table().await.unwrap();
    assert_eq!(writer.status().state.cluster, "target");
}

#[tokio::test(start_paused = true)]
async fn a_stale_writer_cannot_commit_in_the_place_of_a_deleted_version() {
    let lake = Lake::new();
    let mut stale = [lake.open(RAW).await, lake.open(RAW).await];
    lake.env.sleep(Duration::from_secs(3600)).await;
    for _ in 0..13 {
        lake.open(RAW).await;
    }
    let storage = lake.table().await.storage().clone();
    let url = |name: &str| format!("s3://lake/ns/t/metadata/{name}");
    storage.get(&url("v4.metadata.json")).await.unwrap_err();
    lake.topic.push(0, Some("a"), Some("v"));
    // The first writer creates v3 again, so the second one finds a predecessor for its v4.
    for writer in &mut stale {
        assert_eq!(lake.write(writer).await.unwrap_err().kind, ErrorKind::Fenced);
    }
    assert_eq!(storage.get(&url("version-hint.text")).await.unwrap(), "16");
    storage.put(&url("version-hint.text"), "4".into()).await.unwrap();
    assert_eq!(lake.open(RAW).await.status().rows, 0);
    assert_eq!(storage.get(&url("version-hint.text")).await.unwrap(), "17");
}

#[tokio::test]
async fn the_embedded_catalog_leaves_foreign_files_and_copies_alone() {
    let lake = Lake::new();
    let storage = Storage::new(lake.catalog.clients.clone());
    lake.catalog.check_commits("ns").await.unwrap();
    assert!(storage.list("s3://lake").await.unwrap().is_empty());

    storage.put("s3://lake/ns/t/theirs.csv", "1".into()).await.unwrap();
    let error = crate::Writer::open(lake.catalog.clone(), crate::fixture::rules(RAW)).await.err().unwrap();
    assert!(error.message.contains("contains files"), "{error}");
    storage.delete("s3://lake/ns/t/theirs.csv").await.unwrap();

    let metadata = storage.get(&lake.open(RAW).await.status().metadata_location).await.unwrap();
    storage.put("s3://lake/ns/copy/metadata/v2.metadata.json", metadata).await.unwrap();
    assert!(lake.catalog.load("ns.copy").await.err().unwrap().message.contains("cannot be relocated"));
    assert_eq!(lake.catalog.load("ns.../t").await.err().unwrap().kind, ErrorKind::Rejected);
}

#[tokio::test]
async fn a_new_warehouse_is_closed_to_other_users() {
    let (lake, folder) = (Lake::new(), tempfile::tempdir().unwrap());
    std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let warehouse = folder.path().join("lake");
    let catalog =
        Catalog::embedded(lake.catalog.clients.host.clone(), &format!("file://{}", warehouse.display()));
    crate::Writer::open(catalog.unwrap(), crate::fixture::rules(RAW)).await.unwrap();
    assert_eq!(warehouse.metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

pub(super) async fn listen(router: axum::Router) -> String {
    rustls::crypto::ring::default_provider().install_default().ok();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

#[tokio::test]
async fn the_embedded_catalog_rejects_a_store_that_accepts_every_put() {
    let (lake, url) = (Lake::new(), listen(axum::Router::new().fallback(async || [("etag", "1")])).await);
    let store = object_store::aws::AmazonS3Builder::new()
        .with_endpoint(url)
        .with_allow_http(true)
        .with_bucket_name("lake");
    let store = store.with_access_key_id("key").with_secret_access_key("secret").build().unwrap();
    let (mut host, store) =
        (lake.catalog.host().clone(), Arc::new(store) as Arc<dyn object_store::ObjectStore>);
    host.open_store = Arc::new(move |_, _| Box::pin(std::future::ready(Ok(store.clone()))));
    let base = lake.open(RAW).await.table().await.unwrap();
    let error = Catalog::embedded(host, "s3://lake").unwrap().commit(&base, Vec::new()).await.err().unwrap();
    assert!(error.message.contains("ignores conditional writes"), "{error}");
}

/// A REST catalog with room for one table.
#[derive(Default)]
struct Server {
    table: Option<TableMetadata>,
    /// What the header `Authorization` must contain.
    authorization: String,
    tokens_issued: usize,
    vended_key: &'static str,
    accepts_conflicts: bool,
    requires_basic: bool,
    is_issuer_down: bool,
}

impl Server {
    fn respond(&mut self, method: &str, uri: &str, headers: &HeaderMap, text: &str) -> (StatusCode, Value) {
        if uri == "/v1/oauth/tokens" {
            if self.is_issuer_down {
                return (StatusCode::SERVICE_UNAVAILABLE, Value::Null);
            } else if !self.requires_basic {
                assert_eq!(
                    text,
                    "grant_type=client_credentials&client_id=id&client_secret=a%26b&scope=catalog"
                );
            } else if text.contains("secret") || headers["authorization"] != "Basic aWQ6YSUyNmI=" {
                return (StatusCode::UNAUTHORIZED, json!({ "error": "invalid_client" }));
            }
            self.tokens_issued += 1;
            self.authorization = format!("Bearer t{}", self.tokens_issued);
            return (
                StatusCode::OK,
                json!({ "access_token": format!("t{}", self.tokens_issued), "expires_in": 3600 }),
            );
        }
        if !headers["authorization"].to_str().unwrap().contains(&self.authorization) {
            return (StatusCode::UNAUTHORIZED, json!({ "error": { "message": "who are you" } }));
        }
        if uri == "/v1/config?warehouse=arn%3Aa%2Fb" {
            let uri = format!("http://{}/moved/", headers["host"].to_str().unwrap());
            let overrides = json!({ "prefix": "a%2Fb", "uri": uri });
            return (
                StatusCode::OK,
                json!({ "defaults": { "s3.region": "default" }, "overrides": overrides }),
            );
        }
        let mut body: Value = serde_json::from_str(text).unwrap_or_default();
        match (method, uri.strip_prefix("/moved/v1/a%2Fb/namespaces").unwrap(), self.table.clone()) {
            ("POST", "", _) => return (StatusCode::OK, body),
            ("POST", "/ns/tables", _) => {
                assert_eq!(
                    body["properties"].as_object_mut().unwrap().remove("format-version").unwrap(),
                    "2"
                );
                let spec: UnboundPartitionSpec = from_value(body["partition-spec"].take()).unwrap();
                let (schema, properties) = (
                    from_value(body["schema"].take()).unwrap(),
                    from_value(body["properties"].take()).unwrap(),
                );
                let builder = TableMetadataBuilder::new(
                    schema,
                    spec,
                    SortOrder::unsorted_order(),
                    "s3://lake/t".into(),
                    FormatVersion::V2,
                    properties,
                );
                self.table = Some(builder.unwrap().build().unwrap().metadata);
            }
            (_, "/ns/tables/gateway", _) => return (StatusCode::NOT_FOUND, Value::Null),
            (_, _, None) => return (StatusCode::NOT_FOUND, json!({ "error": { "code": 404 } })),
            ("DELETE", ..) => self.table = None,
            ("POST", _, Some(table)) => {
                let requirements: Vec<TableRequirement> = from_value(body["requirements"].take()).unwrap();
                if requirements.iter().all(|requirement| requirement.check(Some(&table)).is_ok()) {
                    let updates: Vec<TableUpdate> = from_value(body["updates"].take()).unwrap();
                    let builder = updates
                        .into_iter()
                        .fold(table.into_builder(None), |builder, update| update.apply(builder).unwrap());
                    self.table = Some(builder.build().unwrap().metadata);
                } else if !self.accepts_conflicts {
                    return (StatusCode::CONFLICT, Value::Null);
                }
            }
            _ => {}
        }
        let grant = |prefix: &str, key: &str| json!({ "prefix": prefix, "config": { "s3.access-key-id": key, "s3.secret-access-key": "vended" } });
        let grants = [
            grant("s3://lake/t/", self.vended_key),
            json!({ "prefix": "s3", "config": { "s3.access-key-id": "general", "s3.session-token": "general" } }),
            grant("s3://lake/other/", "other"),
        ];
        (
            StatusCode::OK,
            json!({ "metadata-location": "s3://lake/t/m.json", "metadata": self.table, "storage-credentials": grants }),
        )
    }
}

async fn rest_catalog(host: Host, auth: RestAuth) -> (Catalog, Arc<Mutex<Server>>) {
    let server = Arc::new(Mutex::new(Server::default()));
    let shared = server.clone();
    let router =
        axum::Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap, text: String| {
            let (status, body) = shared.lock().respond(method.as_str(), &uri.to_string(), &headers, &text);
            std::future::ready((status, Json(body)))
        });
    let url = listen(router).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    (
        Catalog::rest(host, RestSettings { url, warehouse: Some("arn:a/b".into()), auth, client }).unwrap(),
        server,
    )
}

pub(super) fn host_with_aws_keys(lake: &Lake) -> Host {
    let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"];
    Host { variables: names.map(|name| (name.into(), "own".into())).into(), ..lake.catalog.host().clone() }
}

#[tokio::test]
async fn a_rest_catalog_fences_and_its_tokens_and_vended_credentials_are_renewed() {
    let mut lake = Lake::new();
    let (mut host, credentials) = (host_with_aws_keys(&lake), Arc::new(Mutex::new(Vec::new())));
    let (open, used) = (host.open_store.clone(), credentials.clone());
    host.open_store = Arc::new(move |url, variables| {
        used.lock().extend(variables.iter().map(|(_, value)| value.clone()));
        open(url, variables)
    });
    let auth = RestAuth::OAuth {
        token_url: None,
        client_id: "id".into(),
        client_secret: Arc::new(|| Ok("a&b".into())),
        scope: None,
    };
    let server;
    (lake.catalog, server) = rest_catalog(host, auth).await;
    server.lock().vended_key = "first";
    let (mut stale, mut writer) = (lake.open(RAW).await, lake.open(RAW).await);
    lake.topic.push(0, Some("a"), Some("v"));
    assert_eq!(lake.write(&mut stale).await.unwrap_err().kind, ErrorKind::Fenced);

    server.lock().authorization = "revoked".into();
    server.lock().vended_key = "second";
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(600)).await;
    tokio::time::resume();
    lake.write(&mut writer).await.unwrap();
    assert_eq!(*credentials.lock(), ["own", "first", "vended", "own", "second", "vended"]);
    assert!(lake.catalog.load("ns.gateway").await.is_err());
    assert_eq!(lake.keys().await, ["a"]);
    assert_eq!(server.lock().tokens_issued, 2);

    server.lock().is_issuer_down = true;
    for is_valid in [true, false] {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(2000)).await;
        tokio::time::resume();
        assert_eq!(lake.catalog.load("ns.t").await.is_ok(), is_valid);
    }
    server.lock().is_issuer_down = false;
    server.lock().requires_basic = true;
    assert_eq!(lake.keys().await, ["a"]);
}

#[tokio::test]
async fn the_race_finds_a_catalog_that_accepts_conflicting_commits() {
    let lake = Lake::new();
    let signed = RestAuth::SigV4 { region: "eu-west-1".into(), service: "s3tables".into() };
    let token = RestAuth::Token(Arc::new(|| Ok("static\n".into())));
    for (auth, authorization, is_broken) in
        [(signed, "/eu-west-1/s3tables/aws4_request", true), (token, "Bearer static", false)]
    {
        let (catalog, server) = rest_catalog(host_with_aws_keys(&lake), auth).await;
        server.lock().authorization = "another".into();
        let denied = catalog.check_commits("ns").await.unwrap_err();
        assert!(denied.message.ends_with("401 Unauthorized: who are you"), "{denied}");

        *server.lock() =
            Server { authorization: authorization.into(), accepts_conflicts: is_broken, ..Server::default() };
        let found = catalog.check_commits("ns").await.err();
        assert_eq!(
            found.as_ref().map(|error| error.message.contains("accepted 6 of 6")),
            is_broken.then_some(true),
            "{found:?}"
        );
        assert!(server.lock().table.is_none());
    }
}
