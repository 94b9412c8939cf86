//! Requests to a bucket that `object_store` does not offer, such as those for its versioning state and
//! lifecycle rules.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStore;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody, HttpResponse};
use object_store::path::Path;
use towpath_credentials::Variables;
use url::Url;

use super::location::{Connector, Listing};
use super::{gcs, process_environment, s3};
use crate::advice;
use crate::lifecycle::{Lifecycle, MANUAL, evaluate};

/// A broker checks on behalf of a client, whose request must not time out.
const TIMEOUT: Duration = Duration::from_secs(8);

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Evaluates the lifecycle rules that apply to the store at `url`. Returns `None` if the store is not in a
/// bucket.
pub async fn check_lifecycle(url: &str) -> Option<Lifecycle> {
    check_lifecycle_in(url, &process_environment()).await
}

/// As [`check_lifecycle`], with `environment` instead of the process's own.
pub async fn check_lifecycle_in(url: &str, environment: &[(String, String)]) -> Option<Lifecycle> {
    let url = Url::parse(url).ok()?;
    let unknown = |why: &str, or_else: &str| Lifecycle::Unknown {
        message: format!("cannot read the lifecycle rules of {url}: {why}"),
        fix: format!("{or_else}compare the rules with {MANUAL}"),
    };
    let grant = match url.scheme() {
        "s3" if url.host_str()?.ends_with("--x-s3") => {
            return Some(unknown("a directory bucket has them at another endpoint", ""));
        }
        "s3" => "allow s3:GetLifecycleConfiguration and s3:GetBucketVersioning, or ",
        "gs" => "grant storage.buckets.get, or ",
        "az" => return Some(unknown("Azure shows them only in its management API", "")),
        _ => return None,
    };
    Some(match tokio::time::timeout(TIMEOUT, Box::pin(read(&url, environment))).await {
        Ok(Ok(lifecycle)) => lifecycle,
        Ok(Err(error)) => unknown(&error.to_string(), grant),
        Err(_) => unknown("the store did not respond in time", "try again, or "),
    })
}

async fn read(url: &Url, environment: &[(String, String)]) -> Result<Lifecycle, Failure> {
    let bucket = connect(url, environment).await?;
    let rules = get(&bucket, "lifecycle").await?;
    let versioning = get(&bucket, "versioning").await.map_err(|error| error.to_string());
    Ok(evaluate(url, &rules, versioning)?)
}

/// The credentials need access only to the path of `url`.
pub(super) async fn connect(url: &Url, environment: &[(String, String)]) -> Result<Bucket, Failure> {
    let (bucket, prefix) = (url.host_str().unwrap_or_default(), Path::from(url.path()));
    let (connector, noted) = Connector::noting();
    // The client's own listing shows the bucket's address, whatever has configured that address.
    let list = |store: &dyn ObjectStore| {
        let (mut objects, noted) = (store.list(Some(&prefix.clone().join("probe"))), noted.clone());
        async move {
            objects.try_next().await.map_err(|error| advice::message(&error))?;
            let listing = noted.lock().listing.take();
            listing.ok_or_else(|| "the bucket's address is unknown".to_owned())
        }
    };
    let (listing, signer) = if url.scheme() == "gs" {
        let store =
            gcs::client(url.as_str(), bucket, environment, connector).map_err(|problem| problem.message)?;
        (list(&store).await?, None)
    } else {
        let store =
            s3::client(url.as_str(), bucket, environment, connector).map_err(|problem| problem.message)?;
        let listing = list(&store).await?;
        let region = s3::region(&Variables::new(environment)).map_err(|problem| problem.message)?;
        let signer = match listing.authorization {
            Some(_) => Some(Signer { credential: store.credentials().get_credential().await?, region }),
            None => None,
        };
        (listing, signer)
    };
    Ok(Bucket { listing, signer })
}

struct Signer {
    credential: Arc<AwsCredential>,
    region: String,
}

pub(super) struct Bucket {
    listing: Listing,
    signer: Option<Signer>,
}

impl Bucket {
    /// `target` is a query, or an object's path with a query.
    pub async fn send(&self, method: &str, target: &str) -> Result<HttpResponse, Failure> {
        let address = self.listing.bucket_url.as_str();
        let address = if target.starts_with('/') { address.trim_end_matches('/') } else { address };
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = method.parse()?;
        *request.uri_mut() = format!("{address}{target}").parse()?;
        if let Some(Signer { credential, region }) = &self.signer {
            AwsAuthorizer::new(credential, "s3", region).try_authorize(&mut request, None)?;
        } else if let Some(bearer) = &self.listing.authorization {
            request.headers_mut().insert("authorization", bearer.clone());
        }
        Ok(self.listing.client.execute(request).await?)
    }
}

async fn get(bucket: &Bucket, setting: &str) -> Result<String, Failure> {
    let response = bucket.send("GET", &format!("?{setting}")).await?;
    let status = response.status();
    let body = response.into_body().bytes().await?;
    match String::from_utf8_lossy(&body) {
        body if status.is_success() => Ok(body.into_owned()),
        body if body.contains("NoSuchLifecycleConfiguration") => Ok("<LifecycleConfiguration/>".to_owned()),
        _ => Err(format!("GET ?{setting} returned {status}").into()),
    }
}
