//! The client for Google Cloud Storage, configured by the usual environment variables. Its put-if-absent is
//! the precondition `x-goog-if-generation-match: 0`.

use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use towpath_env::Problem;

use super::credentials::refreshed;
use super::{Connector, http};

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
    let builder = builder.with_http_connector(connector).with_retry(http::retry());
    let client = builder.clone().build();
    let client = client.and_then(|plain| builder.with_credentials(refreshed(plain.credentials())).build());
    client.map_err(|error| {
        Problem::new(
            format!("store '{url}': {error}"),
            "set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account",
        )
    })
}
