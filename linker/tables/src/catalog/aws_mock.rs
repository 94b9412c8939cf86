//! Glue and S3 Tables on loopback. The mock rejects what these pages of AWS rule out, and every unknown
//! request:
//!
//! - <https://docs.aws.amazon.com/glue/latest/dg/iceberg-rest-apis.html>
//! - <https://docs.aws.amazon.com/glue/latest/dg/limitation-glue-iceberg-rest-api.html>
//! - <https://docs.aws.amazon.com/AmazonS3/latest/userguide/s3-tables-integrating-open-source.html>
//! - <https://docs.aws.amazon.com/AmazonS3/latest/userguide/s3-tables-buckets-naming.html>
//! - <https://docs.aws.amazon.com/AmazonS3/latest/API/developing-s3-tables-APIs.html>
//!
//! That Glue needs a location and limits comments is reported in
//! <https://github.com/duckdb/duckdb-iceberg/issues/1128> and <https://github.com/apache/iceberg/pull/16746>.

use std::collections::BTreeMap;

use futures::StreamExt;
use futures::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode, Uri};
use iceberg::TableRequirement;
use iceberg::spec::{FormatVersion, SortOrder, TableMetadataBuilder};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result as StoreResult,
};
use parking_lot::Mutex;
use serde_json::{Value, from_value, json};

use super::tests::{host_with_aws_keys, listen};
use super::*;
use crate::fixture::Lake;

#[derive(Clone, Copy)]
pub struct Endpoint {
    service: &'static str,
    warehouse: &'static str,
    is_table_bucket: bool,
}

pub const GLUE: Endpoint = Endpoint { service: "glue", warehouse: "123456789012", is_table_bucket: false };
pub const S3_TABLES: Endpoint = Endpoint {
    service: "s3tables",
    warehouse: "arn:aws:s3tables:eu-west-1:123456789012:bucket/lake",
    is_table_bucket: true,
};
pub const S3_TABLES_IN_GLUE: Endpoint =
    Endpoint { service: "glue", warehouse: "123456789012:s3tablescatalog/lake", is_table_bucket: true };

pub struct Mock {
    endpoint: Endpoint,
    /// The properties of each namespace.
    pub namespaces: BTreeMap<String, Value>,
    pub tables: BTreeMap<String, TableMetadata>,
    pub bucket: Arc<Bucket>,
}

/// Glue starts with the database `ns`, which has a location.
pub async fn start(endpoint: Endpoint) -> (Lake, Arc<Mutex<Mock>>) {
    let bucket = Arc::new(Bucket::default());
    let mut namespaces = BTreeMap::new();
    if endpoint.is_table_bucket {
        *bucket.denied.lock() = vec!["list", "delete"];
    } else {
        namespaces.insert("ns".to_owned(), json!({ "location": "s3://lake/ns/" }));
    }
    let store: Arc<dyn ObjectStore> = bucket.clone();
    let mock = Arc::new(Mutex::new(Mock { endpoint, namespaces, tables: BTreeMap::new(), bucket }));
    let shared = mock.clone();
    let router =
        axum::Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap, text: String| {
            let body = serde_json::from_str(&text).unwrap_or_default();
            let (status, body) = match shared.lock().respond(method.as_str(), &uri, &headers, body) {
                Ok(body) => (StatusCode::OK, body),
                Err((status, message)) => (status, json!({ "error": { "message": message } })),
            };
            std::future::ready((status, axum::Json(body)))
        });
    let settings = RestSettings {
        url: listen(router.layer(axum::extract::DefaultBodyLimit::disable())).await + "iceberg",
        warehouse: Some(endpoint.warehouse.into()),
        auth: RestAuth::SigV4 { region: "eu-west-1".into(), service: endpoint.service.into() },
        client: reqwest::Client::builder().no_proxy().build().unwrap(),
    };
    let mut lake = Lake::new();
    let mut host = host_with_aws_keys(&lake);
    host.open_store = Arc::new(move |_, _| Box::pin(std::future::ready(Ok(store.clone()))));
    lake.catalog = Catalog::rest(host, settings).unwrap();
    (lake, mock)
}

type Rejection = (StatusCode, &'static str);
const ABSENT: Rejection = (StatusCode::NOT_FOUND, "not found");

fn require(holds: bool, message: &'static str) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err((StatusCode::BAD_REQUEST, message)) }
}

impl Mock {
    fn respond(
        &mut self,
        method: &str,
        uri: &Uri,
        headers: &HeaderMap,
        body: Value,
    ) -> Result<Value, Rejection> {
        let Endpoint { service, warehouse, is_table_bucket } = self.endpoint;
        let scope = format!("/eu-west-1/{service}/aws4_request");
        require(headers["authorization"].to_str().unwrap().contains(&scope), "wrong signing name")?;
        let warehouse = String::from_iter(url::form_urlencoded::byte_serialize(warehouse.as_bytes()));
        let prefix = if service == "glue" { format!("catalogs/{warehouse}") } else { warehouse.clone() };
        if *uri == *format!("/iceberg/v1/config?warehouse={warehouse}") {
            return Ok(json!({ "defaults": { "prefix": prefix }, "overrides": {} }));
        }
        let path = uri.path().strip_prefix(&format!("/iceberg/v1/{prefix}/")).ok_or(ABSENT)?;
        match (method, Vec::from_iter(path.split('/')).as_slice()) {
            ("GET", ["namespaces", name]) => {
                Ok(json!({ "namespace": [name], "properties": self.namespaces.get(*name).ok_or(ABSENT)? }))
            }
            ("POST", ["namespaces"]) => {
                let [name]: [String; 1] = from_value(body["namespace"].clone()).unwrap();
                if is_table_bucket {
                    require(name.trim_matches('_') == name && !name.starts_with("aws"), "invalid name")?;
                    require(body["properties"] == json!({}), "unsupported property")?;
                }
                self.namespaces.insert(name, body["properties"].clone());
                Ok(body)
            }
            ("POST", ["namespaces", name, "tables"]) => {
                self.namespaces.get(*name).ok_or(ABSENT)?;
                self.create(body)
            }
            ("GET", ["namespaces", _, "tables", name]) => self.load(name),
            ("POST", ["namespaces", _, "tables", name]) => self.commit(name, body),
            ("DELETE", ["namespaces", _, "tables", name]) => {
                require(
                    (uri.query() == Some("purgeRequested=true")) == is_table_bucket,
                    "wrong purgeRequested",
                )?;
                self.tables.remove(*name).map(|_| Value::Null).ok_or(ABSENT)
            }
            _ => Err((StatusCode::BAD_REQUEST, "unsupported operation")),
        }
    }

    fn create(&mut self, mut body: Value) -> Result<Value, Rejection> {
        let name: String = from_value(body["name"].take()).unwrap();
        require(body["stage-create"] == false, "unsupported stage-create")?;
        require(
            body["location"].is_null() == self.endpoint.is_table_bucket,
            "missing or unexpected location",
        )?;
        require(!self.endpoint.is_table_bucket || name.trim_matches('_') == name, "invalid name")?;
        let location = body["location"].as_str().unwrap_or("s3://random--table-s3").to_owned();
        require(location.starts_with("s3://"), "invalid location")?;
        body["properties"].as_object_mut().unwrap().remove("format-version");
        let builder = TableMetadataBuilder::new(
            from_value(body["schema"].take()).unwrap(),
            from_value::<UnboundPartitionSpec>(body["partition-spec"].take()).unwrap(),
            SortOrder::unsorted_order(),
            location,
            FormatVersion::V2,
            from_value(body["properties"].take()).unwrap(),
        );
        self.store(&name, builder.unwrap())
    }

    fn commit(&mut self, name: &str, mut body: Value) -> Result<Value, Rejection> {
        self.load(name)?;
        let table = self.tables[name].clone();
        let requirements: Vec<TableRequirement> = from_value(body["requirements"].take()).unwrap();
        if requirements.iter().any(|requirement| requirement.check(Some(&table)).is_err()) {
            return Err((StatusCode::CONFLICT, "a requirement failed"));
        }
        let mut builder = table.into_builder(None);
        for update in from_value::<Vec<TableUpdate>>(body["updates"].take()).unwrap() {
            // Glue documents version 1.6.1 of the protocol, which cannot remove schemas.
            let is_newer = matches!(update, TableUpdate::RemoveSchemas { .. });
            require(!is_newer || self.endpoint.service != "glue", "unknown update")?;
            builder = update.apply(builder).unwrap();
        }
        self.store(name, builder)
    }

    fn store(&mut self, name: &str, builder: TableMetadataBuilder) -> Result<Value, Rejection> {
        let table = builder.build().unwrap().metadata;
        for column in table.current_schema().as_struct().fields() {
            require(column.doc.as_ref().is_none_or(|doc| doc.chars().count() <= 255), "comment too long")?;
        }
        // S3 Tables itself accepts capitals, but Glue and Athena then reject the table.
        for path in table.current_schema().field_id_to_name_map().values() {
            require(!self.endpoint.is_table_bucket || *path == path.to_lowercase(), "invalid column name")?;
        }
        self.tables.insert(name.to_owned(), table);
        self.load(name)
    }

    fn load(&self, name: &str) -> Result<Value, Rejection> {
        let table = self.tables.get(name).ok_or(ABSENT)?;
        let megabytes_max = if self.endpoint.is_table_bucket { 50 } else { 20 };
        require(serde_json::to_vec(table).unwrap().len() <= megabytes_max * 1_000_000, "metadata too large")?;
        let location = format!("{}/metadata/0.metadata.json", table.location());
        Ok(json!({ "metadata-location": location, "metadata": table }))
    }
}

#[derive(Debug, Default)]
pub struct Bucket {
    pub objects: InMemory,
    /// `list`, `delete` or both.
    pub denied: Mutex<Vec<&'static str>>,
}

impl Bucket {
    fn permit(&self, operation: &'static str) -> StoreResult<()> {
        if self.denied.lock().contains(&operation) {
            return Err(object_store::Error::PermissionDenied {
                path: String::new(),
                source: operation.into(),
            });
        }
        Ok(())
    }
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("bucket")
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> StoreResult<PutResult> {
        self.objects.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> StoreResult<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> StoreResult<GetResult> {
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, StoreResult<Path>>,
    ) -> BoxStream<'static, StoreResult<Path>> {
        match self.permit("delete") {
            Ok(()) => self.objects.delete_stream(paths),
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, StoreResult<ObjectMeta>> {
        match self.permit("list") {
            Ok(()) => self.objects.list(prefix),
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> StoreResult<ListResult> {
        self.permit("list")?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> StoreResult<()> {
        Err(object_store::Error::NotSupported { source: "copy".into() })
    }
}
