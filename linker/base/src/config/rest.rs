//! The address and the credentials of a REST API: a schema registry, a Kafka Connect cluster or a probe.

use std::path::PathBuf;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use towpath_wire::client::Secret;
use url::Url;

/// How to reach a REST API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestConfig {
    /// The base URL, with `http` or `https` and without credentials.
    #[serde(deserialize_with = "base_url")]
    pub url: String,
    /// The user name for HTTP basic authentication, such as an API key.
    #[serde(default)]
    pub username: Option<String>,
    /// The password of `username`.
    #[serde(default)]
    pub password: Option<Secret>,
    /// A bearer token, instead of `username` and `password`. It is read again for each request.
    #[serde(default)]
    pub token: Option<Secret>,
    /// A PEM file with the CA certificates that the server's certificate is verified against. If unset, the
    /// system's trust store is used.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// A PEM file with the client's certificate chain for mutual TLS.
    #[serde(default)]
    pub cert: Option<PathBuf>,
    /// A PEM file with the unencrypted private key of `cert`, unless that file contains it.
    #[serde(default)]
    pub key: Option<PathBuf>,
}

/// The error does not repeat the URL, which may contain a password.
fn base_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let url = Url::parse(&String::deserialize(deserializer)?).ok();
    let Some(url) = url.filter(|url| matches!(url.scheme(), "http" | "https")) else {
        return Err(D::Error::custom("url must be one URL that begins with http:// or https://"));
    };
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() {
        return Err(D::Error::custom("url must have no credentials and no query; set username and password"));
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}
