//! HTTP requests to the services that issue credentials. They use the proxy that `HTTPS_PROXY`, `HTTP_PROXY`
//! and `NO_PROXY` select.

use std::time::Duration;

use openssl::x509::X509;
use reqwest::{RequestBuilder, StatusCode, Url};
use towpath_env::with_causes;

use crate::client::{ClientError, tls};

/// Less than a connection's time limit, which includes this request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: usize = 1 << 20;

/// A client that trusts `authorities`, or else those of the system.
pub(super) fn client(authorities: Option<&[X509]>) -> Result<reqwest::Client, ClientError> {
    crate::http_client::builder()
        .tls_backend_preconfigured(tls::https_config(authorities)?)
        .timeout(REQUEST_TIMEOUT)
        .build()
        .map_err(|error| ClientError::config(with_causes(&error), "check HTTPS_PROXY and HTTP_PROXY"))
}

/// The status and body of a response.
///
/// # Errors
/// [`ClientError::Unreachable`], also for a status that says that the service is temporarily unavailable.
pub(super) async fn send(
    request: RequestBuilder,
    url: &Url,
    fix: &str,
) -> Result<(StatusCode, Vec<u8>), ClientError> {
    let unreachable = |reason| ClientError::Unreachable {
        is_advertised: false,
        address: public(url),
        reason,
        fix: fix.to_owned(),
    };
    let failed = |error: reqwest::Error| unreachable(with_causes(&error.without_url()));
    let mut response = request.send().await.map_err(failed)?;
    let (status, mut body) = (response.status(), Vec::new());
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        return Err(unreachable(format!("it responds with {status}")));
    }
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > BODY_BYTES_MAX {
            return Err(unreachable("its response is too large".to_owned()));
        }
    }
    Ok((status, body))
}

/// The URL without its user and query, which may be secret.
pub(super) fn public(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}
