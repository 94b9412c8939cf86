//! One bucket in memory, with the XML API that S3 and Google Cloud Storage share, and with the rules that those clouds
//! document. It checks no signature, and has no multipart uploads.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{AppendHeaders, IntoResponse, Response};
use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, Result};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use towpath_env::Env;

/// What distinguishes this bucket from an ordinary one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    /// Google Cloud Storage: a name can change only once a second.
    pub limits_changes: bool,
    /// Object Lock: a put needs a checksum.
    pub has_object_lock: bool,
    /// A policy denies each put without the header for KMS.
    pub demands_kms: bool,
    /// A request for another region is redirected.
    pub region: Option<&'static str>,
    /// S3 Express: a request needs a session, and cannot choose its encryption.
    pub is_directory_bucket: bool,
}

/// Serves on loopback until it is dropped.
#[derive(Debug)]
pub struct BucketMock {
    pub url: String,
    bucket: Arc<Bucket>,
    server: JoinHandle<io::Result<()>>,
}

#[derive(Debug)]
struct Bucket {
    rules: Rules,
    objects: InMemory,
    env: Env,
    changed_at: Mutex<HashMap<Path, Duration>>,
    signers: Mutex<BTreeSet<String>>,
}

struct Request {
    method: Method,
    key: Path,
    query: HashMap<String, String>,
    headers: HeaderMap,
    body: Bytes,
}

impl BucketMock {
    /// # Errors
    /// No port is free.
    pub fn start(rules: Rules) -> io::Result<BucketMock> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let url = format!("http://{}", listener.local_addr()?);
        let bucket = Arc::new(Bucket {
            rules,
            objects: InMemory::new(),
            env: Env::real(),
            changed_at: Mutex::default(),
            signers: Mutex::default(),
        });
        let router = Router::new()
            .fallback(respond)
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&bucket));
        let server = axum::serve(tokio::net::TcpListener::from_std(listener)?, router);
        Ok(BucketMock { url, bucket, server: tokio::spawn(server.into_future()) })
    }

    /// The IDs of the access keys and the bearer tokens of all requests so far.
    pub fn signers(&self) -> Vec<String> {
        self.bucket.signers.lock().iter().cloned().collect()
    }

    /// The environment of a client of Google Cloud Storage, with a token that needs no issuer.
    pub fn google_environment(&self) -> Vec<(String, String)> {
        vec![
            ("GOOGLE_BASE_URL".to_owned(), self.url.clone()),
            ("GOOGLE_BEARER_TOKEN".to_owned(), "static".to_owned()),
        ]
    }
}

impl Drop for BucketMock {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn respond(
    State(bucket): State<Arc<Bucket>>,
    Query(query): Query<HashMap<String, String>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let key = Path::from_url_path(uri.path().splitn(3, '/').nth(2).unwrap_or_default()).unwrap_or_default();
    let request = Request { method, key, query, headers, body };
    if let Some(rejection) = bucket.check(&request) {
        return rejection;
    }
    match bucket.serve(&request).await {
        Ok(response) => response,
        Err(Error::NotFound { .. }) => error(StatusCode::NOT_FOUND, "NoSuchKey", ""),
        Err(Error::AlreadyExists { .. }) => error(StatusCode::PRECONDITION_FAILED, "PreconditionFailed", ""),
        Err(other) => error(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange", &other.to_string()),
    }
}

fn error(status: StatusCode, code: &str, message: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>")).into_response()
}

impl Request {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl Bucket {
    /// The response to a request that breaks a rule.
    fn check(&self, request: &Request) -> Option<Response> {
        let (rules, authorization) = (self.rules, request.header("authorization").unwrap_or_default());
        let signer = authorization.rsplit("Credential=").next().and_then(|rest| rest.split('/').next());
        self.signers.lock().extend(signer.map(str::to_owned));
        if let Some(region) = rules.region.filter(|region| !authorization.contains(&format!("/{region}/"))) {
            return Some((StatusCode::MOVED_PERMANENTLY, [("x-amz-bucket-region", region)]).into_response());
        }
        let (is_put, encryption) =
            (request.method == Method::PUT, request.header("x-amz-server-side-encryption"));
        let has_session =
            request.query.contains_key("session") || request.header("x-amz-s3session-token").is_some();
        if rules.is_directory_bucket && (!has_session || encryption.is_some()) {
            return Some(error(
                StatusCode::BAD_REQUEST,
                "InvalidRequest",
                "The request does not match a session.",
            ));
        }
        if rules.demands_kms && is_put && encryption != Some("aws:kms") {
            return Some(error(StatusCode::FORBIDDEN, "AccessDenied", "Access Denied"));
        }
        let is_checksum = |name: &str| name == "content-md5" || name.starts_with("x-amz-checksum-");
        if rules.has_object_lock && is_put && !request.headers.keys().any(|name| is_checksum(name.as_str())) {
            let message =
                "Content-MD5 OR x-amz-checksum- HTTP header is required with Object Lock parameters";
            return Some(error(StatusCode::BAD_REQUEST, "InvalidRequest", message));
        }
        if rules.limits_changes && (is_put || request.method == Method::DELETE) {
            let (now, mut changed_at) = (self.env.elapsed(), self.changed_at.lock());
            if changed_at.get(&request.key).is_some_and(|last| now < *last + Duration::from_secs(1)) {
                return Some(error(
                    StatusCode::TOO_MANY_REQUESTS,
                    "SlowDown",
                    "The object exceeded the rate limit.",
                ));
            }
            changed_at.insert(request.key.clone(), now);
        }
        None
    }

    async fn serve(&self, request: &Request) -> Result<Response> {
        let Request { method, key, query, body, .. } = request;
        if query.contains_key("session") {
            let keys = "<AccessKeyId>SESSION</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>";
            return Ok(format!(
                "<CreateSessionResult><Credentials>{keys}</Credentials></CreateSessionResult>"
            )
            .into_response());
        }
        if query.contains_key("list-type") {
            return self.list(query).await;
        }
        if query.contains_key("delete") {
            let (body, mut deleted) = (String::from_utf8_lossy(body), String::new());
            for key in body.split("<Key>").skip(1).filter_map(|rest| rest.split('<').next()) {
                self.objects.delete(&Path::parse(key)?).await?;
                deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
            }
            return Ok(format!("<DeleteResult>{deleted}</DeleteResult>").into_response());
        }
        match *method {
            _ if key.as_ref().is_empty() => {
                Ok(error(StatusCode::FORBIDDEN, "AccessDenied", "The bucket's settings are hidden."))
            }
            Method::PUT => {
                let condition =
                    request.header("if-none-match").or(request.header("x-goog-if-generation-match"));
                let mode = if condition.is_some() { PutMode::Create } else { PutMode::Overwrite };
                let written = self.objects.put_opts(key, body.clone().into(), mode.into()).await?;
                Ok([("etag", written.e_tag.unwrap_or_default())].into_response())
            }
            Method::DELETE => {
                self.objects.head(key).await?;
                self.objects.delete(key).await.map(|()| StatusCode::NO_CONTENT.into_response())
            }
            _ => self.get(key, request.header("range")).await,
        }
    }

    async fn get(&self, key: &Path, range: Option<&str>) -> Result<Response> {
        let bounds = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let range = bounds.and_then(|(first, last)| match (first.parse().ok(), last.parse::<u64>().ok()) {
            (Some(first), Some(last)) => Some(GetRange::Bounded(first..last + 1)),
            (Some(first), None) => Some(GetRange::Offset(first)),
            (None, last) => last.map(GetRange::Suffix),
        });
        let status = if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        let found = self.objects.get_opts(key, GetOptions { range, ..GetOptions::default() }).await?;
        let headers = [
            ("etag", found.meta.e_tag.clone().unwrap_or_default()),
            ("last-modified", found.meta.last_modified.to_rfc2822()),
            (
                "content-range",
                format!("bytes {}-{}/{}", found.range.start, found.range.end.max(1) - 1, found.meta.size),
            ),
        ];
        Ok((status, AppendHeaders(headers), found.bytes().await?).into_response())
    }

    async fn list(&self, query: &HashMap<String, String>) -> Result<Response> {
        let parameter = |name: &str| query.get(name).map_or("", String::as_str);
        let (prefix, mut entries) = (parameter("prefix"), BTreeSet::new());
        for object in self.objects.list(Some(&Path::parse(prefix)?)).try_collect::<Vec<_>>().await? {
            let key = object.location.as_ref();
            let Some(rest) = key.strip_prefix(prefix).filter(|_| key > parameter("start-after")) else {
                continue;
            };
            let entry = match rest.split_once('/') {
                Some((folder, _)) if query.contains_key("delimiter") => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                _ => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>{}</LastModified></Contents>",
                    object.size,
                    object.last_modified.to_rfc3339()
                ),
            };
            entries.insert(entry);
        }
        Ok(format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries)).into_response())
    }
}
