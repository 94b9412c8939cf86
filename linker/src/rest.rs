//! A JSON client for the REST APIs beside a cluster: its schema registry and its Kafka Connect clusters.
//!
//! No error of this module contains a request or response body, because a connector's config and offsets can
//! contain secrets.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use reqwest::{Certificate, Client, Identity, Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_wire::client::Secret;
use towpath_wire::http_client;
use url::Url;

pub use towpath_linker_base::config::RestConfig;
use towpath_linker_base::error::{LinkerError, Side};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long a request is repeated while the server limits the rate, and while the server is unavailable.
const THROTTLED_MAX: Duration = Duration::from_secs(60);
const UNAVAILABLE_MAX: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A client of one REST API. It reads its certificates at the first request, so that a wrong file never stops
/// a mirror.
pub struct Rest {
    config: RestConfig,
    /// Its key in the service configuration.
    place: String,
    side: Side,
    timeout: Duration,
    client: OnceLock<Client>,
}

/// A response of any status except 401 and 403.
pub struct Response {
    /// The HTTP status.
    pub status: StatusCode,
    /// `Null` if the body is not JSON.
    pub json: Value,
    /// The request's method and path.
    request: String,
    body: Vec<u8>,
    retry_after: Option<Duration>,
}

impl Rest {
    /// A client of the API that the service configuration has under the key `place`.
    pub fn new(config: &RestConfig, place: String, side: Side, timeout: Duration) -> Rest {
        Rest { config: config.clone(), place, side, timeout, client: OnceLock::new() }
    }

    /// The base URL, without a slash at its end.
    pub fn url(&self) -> &str {
        &self.config.url
    }

    /// Its key in the service configuration.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Sends one request. Each element of `path` is escaped.
    ///
    /// # Errors
    /// No response arrives, or the server denies access.
    pub async fn send(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Response, LinkerError> {
        self.attempt(method, path, query, body).await?
    }

    /// As [`Rest::send`], but repeats a request that the server has throttled. After a lost connection or a
    /// gateway's error, it repeats only a GET, because any other request may have had its effect.
    ///
    /// # Errors
    /// As [`Rest::send`], for the last attempt.
    pub async fn send_retrying(
        &self,
        env: &Env,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Response, LinkerError> {
        let (began, mut delays) = (env.elapsed(), RetryPolicy::FOREVER.delays(env));
        loop {
            let sent = self.attempt(method.clone(), path, query, body).await?;
            let response = sent.as_ref().ok();
            let total_max = match response.map(|response| response.status.as_u16()) {
                Some(429) => THROTTLED_MAX,
                None | Some(502..=504) if method == Method::GET => UNAVAILABLE_MAX,
                _ => return sent,
            };
            let delay = delays
                .next_delay()
                .max(response.and_then(|response| response.retry_after))
                .unwrap_or_default();
            if delay > total_max.saturating_sub(env.elapsed() - began) {
                return sent;
            }
            env.sleep(delay).await;
        }
    }

    /// The inner error is a failure of the connection, and the outer error is one that no retry changes.
    async fn attempt(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Result<Response, LinkerError>, LinkerError> {
        let request = format!("{method} /{}", path.join("/"));
        let mut url = Url::parse(self.url()).map_err(|error| self.misconfigured(format!("url: {error}")))?;
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        let mut builder = self.client(&url)?.request(method, url).header("accept", "application/json");
        if !query.is_empty() {
            builder = builder.query(query);
        }
        if let Some(body) = body {
            builder = builder.json(body);
        }
        let reveal = |secret: &Secret| secret.reveal().map_err(|error| self.misconfigured(error.to_string()));
        if let Some(token) = &self.config.token {
            builder = builder.bearer_auth(reveal(token)?);
        } else if let Some(username) = &self.config.username {
            builder = builder.basic_auth(username, self.config.password.as_ref().map(reveal).transpose()?);
        }
        let failed = |error: reqwest::Error| {
            let problem = format!("{request} failed: {}", root_cause(&error));
            self.error(problem, format!("check that {} is running and reachable", self.url()))
        };
        let mut response = match builder.send().await {
            Ok(response) => response,
            Err(error) => return Ok(Err(failed(error))),
        };
        let seconds =
            response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
        let retry_after = seconds.map(Duration::from_secs);
        let status = response.status();
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            let fix = format!("check the credentials in {}, and that they permit this request", self.place);
            return Err(self.error(format!("{request} was denied with {status}"), fix));
        }
        let mut bytes = Vec::new();
        loop {
            match response.chunk().await {
                Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
                Ok(None) => break,
                Err(error) => return Ok(Err(failed(error))),
            }
            if bytes.len() > RESPONSE_BYTES_MAX {
                return Err(self.misconfigured(format!("the response to {request} exceeds 64 MiB")));
            }
        }
        let json = serde_json::from_slice(&bytes).unwrap_or_default();
        Ok(Ok(Response { status, json, request, body: bytes, retry_after }))
    }

    /// The body of a successful response that need not be JSON.
    ///
    /// # Errors
    /// The status is another.
    pub fn text(&self, response: Response) -> Result<String, LinkerError> {
        let text = String::from_utf8_lossy(&response.body).into_owned();
        self.parse::<Value>(response).map(|_| text)
    }

    /// The body of a successful response.
    ///
    /// # Errors
    /// The status is another, or the body is not a `T`.
    pub fn parse<T: DeserializeOwned>(&self, response: Response) -> Result<T, LinkerError> {
        let Response { status, json, request, .. } = response;
        if !status.is_success() {
            let code = json["error_code"].as_u64().filter(|code| *code != u64::from(status.as_u16()));
            let code = code.map(|code| format!(" (error code {code})")).unwrap_or_default();
            let fix = format!("the log of the server at {} has the cause", self.url());
            return Err(self.error(format!("{request} returned {status}{code}"), fix));
        }
        serde_json::from_value(json)
            .map_err(|_| self.misconfigured(format!("the response to {request} has an unexpected form")))
    }

    /// An error of this server.
    pub fn error(&self, problem: String, fix: impl Into<String>) -> LinkerError {
        LinkerError::Answer {
            side: self.side,
            problem: format!("{}: {problem}", self.place),
            fix: fix.into(),
        }
    }

    fn misconfigured(&self, problem: String) -> LinkerError {
        self.error(problem, format!("correct {} in the service configuration", self.place))
    }

    /// The HTTP client with this API's TLS settings, for a caller that builds its own requests.
    pub(crate) fn http_client(&self) -> Result<Client, LinkerError> {
        self.client(&Url::parse(self.url()).map_err(|error| self.misconfigured(format!("url: {error}")))?)
            .cloned()
    }

    fn client(&self, url: &Url) -> Result<&Client, LinkerError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = self.build(url).map_err(|problem| self.misconfigured(problem))?;
        Ok(self.client.get_or_init(|| client))
    }

    fn build(&self, url: &Url) -> Result<Client, String> {
        let read = |path: &Path| std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()));
        let mut builder = http_client::builder_for(url).connect_timeout(CONNECT_MAX).timeout(self.timeout);
        if url.scheme() != "http"
            && let Some(ca) = &self.config.ca
        {
            let authorities = Certificate::from_pem_bundle(&read(ca)?).ok().filter(|found| !found.is_empty());
            builder = builder.tls_certs_only(authorities.ok_or("ca contains no PEM certificate")?);
        }
        if let Some(cert) = &self.config.cert {
            let key = self.config.key.as_deref().map(read).transpose()?.unwrap_or_default();
            let identity = Identity::from_pem(&[read(cert)?, key].join(&b'\n'));
            builder =
                builder.identity(identity.map_err(|_| "cert and key are not a PEM certificate and key")?);
        }
        builder.build().map_err(|error| root_cause(&error))
    }
}

fn root_cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}
