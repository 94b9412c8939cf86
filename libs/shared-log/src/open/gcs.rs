//! The client for Google Cloud Storage, configured by the usual environment variables. Its put-if-absent is
//! the precondition `x-goog-if-generation-match: 0`.

use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use towpath_credentials::google::Source;
use towpath_credentials::{Variables, renewed_from};
use towpath_env::{Env, Problem};

use super::{Connector, http, without_credentials};
use crate::{CHANGE_INTERVAL, advice};

/// For each of the client's own attempts.
const WAITS_MAX: usize = 2;

/// The client of `bucket`. Sends nothing yet.
pub(super) fn client(
    url: &str,
    bucket: &str,
    environment: &[(String, String)],
    connector: Connector,
) -> Result<GoogleCloudStorage, Problem> {
    let mut builder = GoogleCloudStorageBuilder::new();
    let mut is_plain_http = false;
    for (name, value) in
        environment.iter().filter(|(name, value)| name.starts_with("GOOGLE_") && !value.is_empty())
    {
        match name.to_ascii_lowercase().parse() {
            Ok(GoogleConfigKey::BaseUrl) => {
                is_plain_http = http::endpoint(name, value)?.scheme() == "http";
                builder = builder.with_config(GoogleConfigKey::BaseUrl, value.trim_end_matches('/'));
            }
            Ok(key) => builder = builder.with_config(key, value),
            Err(_) => {}
        }
    }
    let builder = builder.with_bucket_name(bucket).with_client_options(http::options(is_plain_http)?);
    let connector = connector.with_layer(|client| HttpClient::new(WaitingForName(client)));
    let builder = builder.with_http_connector(connector).with_retry(http::retry());
    let variables = Variables::new(environment);
    let credentials =
        match Source::of(&variables).map_err(without_credentials)?.provider(&variables, &Env::real()) {
            Some(provider) => Ok(provider),
            None => builder.clone().build().map(|plain| renewed_from(plain.credentials())),
        };
    let client = credentials.and_then(|credentials| builder.with_credentials(credentials).build());
    client.map_err(|error| {
        Problem::new(
            format!("store '{url}': {error}"),
            "set GOOGLE_APPLICATION_CREDENTIALS to the key of a service account, or to the file of a workload identity pool",
        )
    })
}

pub(super) async fn identity(url: &str, environment: &[(String, String)]) -> Result<String, Problem> {
    let variables = Variables::new(environment);
    if variables.is_true("GOOGLE_SKIP_SIGNATURE") {
        return Ok("anonymous, because of GOOGLE_SKIP_SIGNATURE".to_owned());
    }
    let client = client(url, "unused", environment, Connector::default())?;
    client.credentials().get_credential().await.map_err(|error| advice::problem(&error))?;
    Ok(Source::of(&variables).map_err(without_credentials)?.identity(&variables).await)
}

/// Repeats a put or a delete that has come within a second of the previous change of its name.
///
/// The caller of a put-if-absent gets that rejection itself, because it must know how long its condition took to check.
#[derive(Debug)]
struct WaitingForName(HttpClient);

#[async_trait::async_trait]
impl HttpService for WaitingForName {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_change = matches!(request.method().as_str(), "PUT" | "DELETE");
        if is_change && !request.headers().contains_key("x-goog-if-generation-match") {
            for _ in 0..WAITS_MAX {
                let response = self.0.execute(request.clone()).await?;
                if response.status().as_u16() != 429 {
                    return Ok(response);
                }
                tokio::time::sleep(CHANGE_INTERVAL).await;
            }
        }
        self.0.execute(request).await
    }
}
