//! The region and the encryption of a store, as its response headers report them. `object_store` does not
//! expose these headers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::path::Path;
use object_store::{ClientOptions, HeaderValue, ObjectStoreExt};
use parking_lot::Mutex;
use towpath_env::Problem;

use super::{http, open, process_environment};
use crate::StoreError;

pub(super) const REGION: &str = "x-amz-bucket-region";
const S3_ENCRYPTION: &str = "x-amz-server-side-encryption";
const AZURE_ENCRYPTION: &str = "x-ms-server-encrypted";
const GCS_KEY: &str = "x-goog-encryption-kms-key-name";

/// What a [`Connector`] has observed.
#[derive(Debug, Default)]
pub(super) struct Noted {
    headers: BTreeMap<&'static str, String>,
    pub listing: Option<Listing>,
}

/// How the client has sent a request to list its bucket.
#[derive(Debug)]
pub(super) struct Listing {
    pub client: HttpClient,
    pub bucket_url: String,
    pub authorization: Option<HeaderValue>,
}

/// What a store reports about itself; `None` for what it does not report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreLocation {
    pub region: Option<String>,
    /// The server-side encryption of one stored object.
    pub encryption: Option<String>,
}

/// Lists the store at `url`, and reads the headers of one object.
///
/// # Errors
/// The store cannot be opened or listed.
pub async fn locate_store(url: &str) -> Result<StoreLocation, StoreError> {
    locate_store_in(url, &process_environment()).await
}

/// As [`locate_store`], with `environment` instead of the process's own.
///
/// # Errors
/// As for [`locate_store`].
pub async fn locate_store_in(
    url: &str,
    environment: &[(String, String)],
) -> Result<StoreLocation, StoreError> {
    if url.starts_with("file:") || url.starts_with("memory:") {
        return Ok(StoreLocation::default());
    }
    let (connector, noted) = Connector::noting();
    let store = open(url, environment, connector.clone()).await?;
    let first = store.list(None).try_next().await.map_err(|error| {
        Problem::new(
            format!("cannot list store '{url}': {error}"),
            "check the store's credentials and endpoint",
        )
    })?;
    if let Some(object) = first {
        // The object may have been deleted meanwhile; the encryption then counts as not reported.
        let _ = store.head(&object.location).await;
    }
    if let Some(bucket) = url.strip_prefix("s3://").and_then(|rest| rest.split('/').next())
        && !noted.lock().headers.contains_key(REGION)
    {
        // The empty path makes this a HeadBucket request. S3 reports the region even if it denies the
        // request.
        let bucket = open(&format!("s3://{bucket}"), environment, connector).await?;
        let _ = bucket.head(&Path::default()).await;
    }
    let mut headers = std::mem::take(&mut noted.lock().headers);
    let by_azure =
        headers.remove(AZURE_ENCRYPTION).map(|is| if is == "true" { "AES256" } else { "none" }.to_owned());
    let by_gcs = headers.remove(GCS_KEY).map(|key| format!("Cloud KMS key {key}"));
    Ok(StoreLocation {
        region: headers.remove(REGION),
        encryption: headers.remove(S3_ENCRYPTION).or(by_azure).or(by_gcs),
    })
}

/// Builds the usual HTTP client, which optionally notes listings and the headers above.
#[derive(Clone, Default)]
pub(super) struct Connector {
    noted: Option<Arc<Mutex<Noted>>>,
    layer: Option<Arc<dyn Fn(HttpClient) -> HttpClient + Send + Sync>>,
    ca_bundle: Option<Bytes>,
}

impl Connector {
    pub(super) fn noting() -> (Connector, Arc<Mutex<Noted>>) {
        let noted = Arc::new(Mutex::new(Noted::default()));
        (Connector { noted: Some(noted.clone()), ..Connector::default() }, noted)
    }

    pub(super) fn with_ca_bundle(self, ca_bundle: Option<Bytes>) -> Connector {
        Connector { ca_bundle, ..self }
    }

    /// Adds what one kind of store needs for each request.
    pub(super) fn with_layer(
        self,
        layer: impl Fn(HttpClient) -> HttpClient + Send + Sync + 'static,
    ) -> Connector {
        Connector { layer: Some(Arc::new(layer)), ..self }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut client = http::client(options, self.ca_bundle.clone())?;
        if let Some(layer) = &self.layer {
            client = layer(client);
        }
        Ok(match self.noted.clone() {
            Some(noted) => HttpClient::new(Noting { client, noted }),
            None => client,
        })
    }
}

#[derive(Debug)]
struct Noting {
    client: HttpClient,
    noted: Arc<Mutex<Noted>>,
}

#[async_trait::async_trait]
impl HttpService for Noting {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some((bucket_url, query)) = request.uri().to_string().split_once('?')
            && query.contains("list-type=2")
        {
            let authorization = request.headers().get("authorization").cloned();
            self.noted.lock().listing = Some(Listing {
                client: self.client.clone(),
                bucket_url: bucket_url.to_owned(),
                authorization,
            });
        }
        let response = self.client.execute(request).await?;
        for name in [REGION, S3_ENCRYPTION, AZURE_ENCRYPTION, GCS_KEY] {
            let value = response.headers().get(name).and_then(|value| value.to_str().ok());
            self.noted
                .lock()
                .headers
                .extend(value.filter(|value| !value.is_empty()).map(|value| (name, value.to_owned())));
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    const LISTING: &str = "<ListBucketResult><Contents><Key>a/b</Key><Size>1</Size>\
                           <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";

    async fn serve(listener: TcpListener) {
        while let Ok((socket, _)) = listener.accept().await {
            let mut lines = BufReader::new(socket).lines();
            let request = lines.next_line().await.unwrap().unwrap();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            let (status, header, body) = match request.rsplit_once(' ').unwrap().0 {
                "HEAD /bucket/a/b" => (200, "x-amz-server-side-encryption: aws:kms", ""),
                "HEAD /bucket/" => (403, "x-amz-bucket-region: eu-west-3", ""),
                _ => (200, "content-type: text/xml", LISTING),
            };
            let length = body.len();
            let response = format!(
                "HTTP/1.1 {status} X\r\n{header}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            lines.into_inner().write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_region_is_the_buckets_and_not_the_configured_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(serve(listener));
        let environment = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let found = locate_store_in("s3://bucket/a", &environment).await.unwrap();
        assert_eq!(
            found,
            StoreLocation { region: Some("eu-west-3".into()), encryption: Some("aws:kms".into()) }
        );
    }
}
