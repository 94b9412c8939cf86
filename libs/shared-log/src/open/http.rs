//! What the clients of all cloud stores share: time limits, retries, trusted certificates and endpoints.
//!
//! The HTTP client itself selects a proxy by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::time::Duration;

use bytes::Bytes;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};
use tokio::sync::OnceCell;
use towpath_env::Problem;
use url::Url;

use super::uploads::UploadClient;
use crate::log::transfer_time;
use crate::write_pace::{PIECE_BYTES_MAX, WritePace};

/// Time limit for opening a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for the head of a response, and then for each part of its body. Callers with small requests, or
/// on which acknowledgements wait, set shorter limits: the shared log, the write-ahead log, the probe.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(32);
/// The client's own retries (503, 429). Few: callers retry within their own limits and resolve unknown
/// outcomes, which the client cannot.
const CLIENT_RETRIES: usize = 2;
/// The client starts no retry later than this.
const CLIENT_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The value of a variable that is set and not empty.
pub(super) fn variable<'a>(environment: &'a [(String, String)], name: &str) -> Option<&'a str> {
    environment
        .iter()
        .rfind(|(known, value)| known == name && !value.is_empty())
        .map(|(_, value)| value.as_str())
}

/// The options of a client that trusts the system's certificate authorities.
pub(super) fn options(is_plain_http: bool) -> Result<ClientOptions, Problem> {
    options_with(is_plain_http, !rustls_native_certs::load_native_certs().certs.is_empty())
}

fn options_with(is_plain_http: bool, has_authorities: bool) -> Result<ClientOptions, Problem> {
    if !has_authorities && !is_plain_http {
        return Err(Problem::new(
            "the store uses HTTPS, but this system has no CA certificates",
            "install ca-certificates, or set SSL_CERT_FILE (for S3 also AWS_CA_BUNDLE) to a PEM file",
        ));
    }
    // The verifier of the system's authorities cannot be built without any, although plain HTTP never uses
    // it.
    Ok(base_options(is_plain_http).with_no_system_certificates(!has_authorities))
}

/// The options of a client that trusts only the PEM file `path`, which the variable `name` names, and the
/// content of that file.
pub(super) fn options_trusting(
    name: &str,
    path: &str,
    is_plain_http: bool,
) -> Result<(ClientOptions, Bytes), Problem> {
    let unusable = |why: String| {
        Problem::new(
            format!("{name}={path} cannot be used: {why}"),
            format!("set {name} to a PEM file of CA certificates"),
        )
    };
    let options = base_options(is_plain_http).with_no_system_certificates(true);
    let pem = std::fs::read(path).map_err(|error| unusable(error.to_string()))?;
    let certificates = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(error.to_string()))?;
    if certificates.is_empty() {
        return Err(unusable("it contains no certificate".to_owned()));
    }
    Ok((certificates.into_iter().fold(options, ClientOptions::with_root_certificate), pem.into()))
}

fn base_options(is_plain_http: bool) -> ClientOptions {
    // The HTTP client is built without a TLS provider of its own. One that is already installed stays.
    let _ = rustls::crypto::ring::default_provider().install_default();
    ClientOptions::new()
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_timeout_disabled()
        .with_read_timeout(REQUEST_TIMEOUT)
        .with_allow_http(is_plain_http)
}

/// A client whose time limit grows with the body of a request.
pub(super) fn client(options: &ClientOptions, ca_bundle: Option<Bytes>) -> object_store::Result<HttpClient> {
    Ok(HttpClient::new(Clients {
        usual: ReqwestConnector::default().connect(options)?,
        uploads: OnceCell::new(),
        options: options.clone(),
        ca_bundle,
    }))
}

#[derive(Debug)]
struct Clients {
    usual: HttpClient,
    uploads: OnceCell<UploadClient>,
    options: ClientOptions,
    ca_bundle: Option<Bytes>,
}

#[async_trait::async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let size_bytes = request.body().content_length();
        let limit = transfer_time(size_bytes as u64).max(REQUEST_TIMEOUT);
        let is_paced = size_bytes > PIECE_BYTES_MAX && request.extensions().get::<WritePace>().is_some();
        if limit == REQUEST_TIMEOUT && !is_paced {
            return self.usual.execute(request).await;
        }
        let build = || async { UploadClient::new(&self.options, self.ca_bundle.as_deref()) };
        let client = self.uploads.get_or_try_init(build).await?;
        tokio::time::timeout(limit, client.send(request))
            .await
            .map_err(|error| HttpError::new(HttpErrorKind::Timeout, error))?
    }
}

pub(super) fn retry() -> RetryConfig {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(50),
        max_backoff: Duration::from_secs(1),
        base: 2.0,
    };
    RetryConfig { backoff, max_retries: CLIENT_RETRIES, retry_timeout: CLIENT_RETRY_TIMEOUT }
}

/// An endpoint without a scheme would make the client panic at its first request.
pub(super) fn endpoint(name: &str, value: &str) -> Result<Url, Problem> {
    let parsed = Url::parse(value).ok();
    let usable = |url: &Url| ["http", "https"].contains(&url.scheme()) && url.has_host();
    parsed.filter(usable).ok_or_else(|| {
        let message = format!("{name}={value} is not a valid store URL");
        Problem::new(message, "add a scheme: http://HOST:PORT or https://HOST")
    })
}

#[cfg(test)]
mod tests {
    use object_store::ClientConfigKey;

    use super::*;

    #[tokio::test]
    async fn the_time_limit_of_an_upload_grows_with_its_size() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = client(&options_with(true, false).unwrap(), None).unwrap();
        let env = towpath_env::Env::seeded(1, 0);
        for (size_bytes, seconds) in [(1_000, 32), (96 << 20, 100)] {
            let mut request = HttpRequest::new(vec![0; size_bytes].into());
            *request.method_mut() = "PUT".parse().unwrap();
            *request.uri_mut() = format!("http://{}/", silent.local_addr().unwrap()).parse().unwrap();
            // A paused clock would skip to the timeout of the connection.
            let pause_once_connected = async {
                let (connection, _) = silent.accept().await.unwrap();
                connection.readable().await.unwrap();
                tokio::time::pause();
                (connection, env.elapsed())
            };
            let (response, (_connection, began)) =
                tokio::join!(client.execute(request), pause_once_connected);
            assert_eq!(response.unwrap_err().kind(), HttpErrorKind::Timeout);
            let waited = (env.elapsed() - began).as_secs();
            assert!((seconds - 3..=seconds).contains(&waited), "{waited} s");
            tokio::time::resume();
        }
    }

    #[test]
    fn only_https_needs_certificate_authorities() {
        let plain = options_with(true, false).unwrap();
        assert_eq!(plain.get_config_value(&ClientConfigKey::NoSystemCertificates).as_deref(), Some("true"));
        assert!(options_with(false, false).unwrap_err().to_string().contains("install ca-certificates"));
    }
}
