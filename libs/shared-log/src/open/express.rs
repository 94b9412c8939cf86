//! Signs the requests to a directory bucket of S3 Express with a session, which is renewed in the background.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use towpath_credentials::{Error, ErrorKind, Issued, Provider, renewed};

use crate::advice::element;

const SERVICE: &str = "s3express";
/// A session lasts five minutes, and must still be valid when a request arrives.
const SESSION_LIFETIME: Duration = Duration::from_secs(290);
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Sessions {
    current: Provider<AwsCredential>,
    region: String,
}

impl Sessions {
    /// `identity` creates the sessions.
    pub fn new(
        client: HttpClient,
        bucket_url: String,
        region: String,
        identity: Provider<AwsCredential>,
    ) -> Sessions {
        let creator = Arc::new(Creator { client, bucket_url, region: region.clone(), identity });
        let current = renewed(move || {
            let creator = Arc::clone(&creator);
            async move { Ok(Issued::new(creator.create_session().await?, Some(SESSION_LIFETIME))) }.boxed()
        });
        Sessions { current, region }
    }

    pub fn signing(&self, client: HttpClient) -> HttpClient {
        HttpClient::new(Signing { client, sessions: self.clone() })
    }
}

struct Creator {
    client: HttpClient,
    bucket_url: String,
    region: String,
    identity: Provider<AwsCredential>,
}

impl Creator {
    async fn create_session(&self) -> object_store::Result<AwsCredential> {
        let failed = |kind, reason: String| {
            let fix = match kind {
                ErrorKind::Unavailable => "check the bucket's zone, AWS_REGION, DNS, routes and firewalls",
                _ => {
                    "allow s3express:CreateSession on the bucket, and check the bucket's name and AWS_REGION"
                }
            };
            Error {
                kind,
                message: format!("CreateSession at {}: {reason}", self.bucket_url),
                fix: fix.to_owned(),
            }
        };
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        let uri = format!("{}?session", self.bucket_url).parse();
        *request.uri_mut() =
            uri.map_err(|_| failed(ErrorKind::Configuration, "the URL is invalid".to_owned()))?;
        let identity = self.identity.get_credential().await?;
        AwsAuthorizer::new(&identity, SERVICE, &self.region).try_authorize(&mut request, None)?;
        let exchange = async {
            let response = self.client.execute(request).await?;
            Ok::<_, HttpError>((response.status(), response.into_body().bytes().await?))
        };
        let (status, body) = match tokio::time::timeout(SESSION_TIMEOUT, exchange).await {
            Ok(response) => response
                .map_err(|error| failed(ErrorKind::Unavailable, crate::advice::with_sources(&error)))?,
            Err(_) => {
                return Err(failed(
                    ErrorKind::Unavailable,
                    format!("no response within {SESSION_TIMEOUT:?}"),
                )
                .into());
            }
        };
        let body = String::from_utf8_lossy(&body);
        let text = |name| element(&body, name).map(str::to_owned);
        if let (Some(key_id), Some(secret_key), token @ Some(_)) =
            (text("AccessKeyId"), text("SecretAccessKey"), text("SessionToken"))
        {
            return Ok(AwsCredential { key_id, secret_key, token });
        }
        let is_busy = status.is_server_error() || status.as_u16() == 429;
        let reason = format!(
            "{status}: {}: {}",
            text("Code").unwrap_or_default(),
            text("Message").unwrap_or_default()
        );
        Err(failed(if is_busy { ErrorKind::Unavailable } else { ErrorKind::Denied }, reason).into())
    }
}

#[derive(Debug)]
struct Signing {
    client: HttpClient,
    sessions: Sessions,
}

#[async_trait::async_trait]
impl HttpService for Signing {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
        let session = self.sessions.current.get_credential().await.map_err(failed)?;
        let token = session.token.as_deref().unwrap_or_default().parse();
        let token = token.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        request.headers_mut().insert("x-amz-s3session-token", token);
        // The signer would put the token into the header for IAM's sessions.
        let keys = AwsCredential {
            key_id: session.key_id.clone(),
            secret_key: session.secret_key.clone(),
            token: None,
        };
        // A signed header has the checksum of the body.
        let signer = AwsAuthorizer::new(&keys, SERVICE, &self.sessions.region).with_sign_payload(false);
        signer.try_authorize(&mut request, None).map_err(failed)?;
        self.client.execute(request).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

    use object_store::StaticCredentialProvider;

    use super::*;

    /// Issues numbered sessions, and responds to any other request with its token.
    #[derive(Clone, Debug, Default)]
    struct Bucket {
        is_overloaded: Arc<AtomicBool>,
        sessions: Arc<AtomicU32>,
    }

    #[async_trait::async_trait]
    impl HttpService for Bucket {
        async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
            let signature = request.headers()["authorization"].to_str().unwrap();
            assert!(signature.contains("/s3express/aws4_request"), "{signature}");
            if request.uri().query() != Some("session") {
                assert!(
                    signature.contains("Credential=SESSION/") && signature.contains("x-amz-s3session-token")
                );
                return Ok(HttpResponse::new(
                    request.headers()["x-amz-s3session-token"].as_bytes().to_vec().into(),
                ));
            }
            if self.is_overloaded.load(Ordering::SeqCst) {
                let mut response = HttpResponse::new("<Code>SlowDown</Code>".to_owned().into());
                *response.status_mut() = 503.try_into().unwrap();
                return Ok(response);
            }
            let number = self.sessions.fetch_add(1, Ordering::SeqCst) + 1;
            let keys = "<AccessKeyId>SESSION</AccessKeyId><SecretAccessKey>s</SecretAccessKey>";
            Ok(HttpResponse::new(format!("{keys}<SessionToken>{number}</SessionToken>").into()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_use_the_valid_session_while_a_new_one_cannot_be_created() {
        let (bucket, url) = (Bucket::default(), "https://bucket.example/");
        let identity = AwsCredential { key_id: "IAM".to_owned(), secret_key: "s".to_owned(), token: None };
        let identity = Arc::new(StaticCredentialProvider::new(identity));
        let sessions =
            Sessions::new(HttpClient::new(bucket.clone()), url.to_owned(), "eu-west-1".to_owned(), identity);
        let client = sessions.signing(HttpClient::new(bucket.clone()));
        let token = async || {
            let mut request = HttpRequest::new(HttpRequestBody::empty());
            *request.uri_mut() = url.parse().unwrap();
            client.execute(request).await?.into_body().bytes().await
        };
        assert_eq!(token().await.unwrap(), "1");
        bucket.is_overloaded.store(true, Ordering::SeqCst);
        for _ in 0..280 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(token().await.unwrap(), "1");
        }
        tokio::time::sleep(Duration::from_secs(20)).await;
        let expired = token().await.unwrap_err();
        assert_eq!(Error::cause_of(&expired).unwrap().kind, ErrorKind::Unavailable, "{expired}");
        bucket.is_overloaded.store(false, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(token().await.unwrap(), "2");
    }
}
