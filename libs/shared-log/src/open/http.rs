//! What the clients of all cloud stores share: time limits, retries, trusted certificates and endpoints.
//!
//! The HTTP client itself selects a proxy by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::time::Duration;

use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};
use tokio::sync::OnceCell;
use towpath_env::Problem;
use url::Url;

use crate::log::transfer_time;

/// Time limit for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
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

/// The options of a client that trusts only the PEM file `path`, which the variable `name` names.
pub(super) fn options_trusting(
    name: &str,
    path: &str,
    is_plain_http: bool,
) -> Result<ClientOptions, Problem> {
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
    Ok(certificates.into_iter().fold(options, ClientOptions::with_root_certificate))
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
pub(super) fn client(options: &ClientOptions) -> object_store::Result<HttpClient> {
    Ok(HttpClient::new(Clients {
        usual: ReqwestConnector::default().connect(options)?,
        untimed: OnceCell::new(),
        untimed_options: options.clone().with_read_timeout_disabled(),
    }))
}

/// A client's read timeout includes sending the request, and cannot be set for one request. Large uploads
/// therefore use a second client without that timeout.
#[derive(Debug)]
struct Clients {
    usual: HttpClient,
    untimed: OnceCell<HttpClient>,
    untimed_options: ClientOptions,
}

#[async_trait::async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = transfer_time(request.body().content_length() as u64);
        if limit <= REQUEST_TIMEOUT {
            return self.usual.execute(request).await;
        }
        let connect = || async { ReqwestConnector::default().connect(&self.untimed_options) };
        let client = self.untimed.get_or_try_init(connect).await;
        let client = client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let upload = async {
            let (head, body) = client.execute(request).await?.into_parts();
            Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
        };
        tokio::time::timeout(limit, upload)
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

    #[tokio::test(start_paused = true)]
    async fn the_time_limit_of_an_upload_grows_with_its_size() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = client(&options_with(true, false).unwrap().with_connect_timeout_disabled()).unwrap();
        let env = towpath_env::Env::seeded(1, 0);
        for (size_bytes, seconds) in [(1_000, 32), (96 << 20, 100)] {
            let mut request = HttpRequest::new(vec![0; size_bytes].into());
            *request.method_mut() = "PUT".parse().unwrap();
            *request.uri_mut() = format!("http://{}/", silent.local_addr().unwrap()).parse().unwrap();
            let began = env.elapsed();
            assert_eq!(client.execute(request).await.unwrap_err().kind(), HttpErrorKind::Timeout);
            assert_eq!((env.elapsed() - began).as_secs(), seconds);
        }
    }

    #[test]
    fn only_https_needs_certificate_authorities() {
        let plain = options_with(true, false).unwrap();
        assert_eq!(plain.get_config_value(&ClientConfigKey::NoSystemCertificates).as_deref(), Some("true"));
        assert!(options_with(false, false).unwrap_err().to_string().contains("install ca-certificates"));
    }
}
