//! Access tokens by the client credentials grant (RFC 6749, section 4.4; KIP-768).

use std::path::PathBuf;

use openssl::x509::X509;
use reqwest::Url;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_env::Env;

use super::http;
use super::token::AccessToken;
use crate::client::{ClientError, Secret, tls};

/// The assumed lifetime of a token whose issuer states none.
const UNSTATED_LIFETIME_S: i64 = 60;

/// A client of an OAuth 2 or OpenID Connect provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OauthClient {
    /// The URL of the provider's token endpoint (Kafka's `sasl.oauthbearer.token.endpoint.url`).
    pub token_endpoint: String,
    /// The client ID at the provider.
    pub client_id: String,
    /// The client secret. It is read for each token request.
    pub client_secret: Secret,
    /// The scopes to request, separated by spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The `audience` parameter of the token request, which some providers require.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// A file with the CA certificates of the token endpoint: PEM, PKCS#12 or JKS. If unset, the system's
    /// trust store is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The password of `ca`, if that is a PKCS#12 or JKS file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_password: Option<Secret>,
}

impl OauthClient {
    pub(super) fn endpoint(&self) -> Result<Url, ClientError> {
        let url =
            Url::parse(&self.token_endpoint).ok().filter(|url| ["https", "http"].contains(&url.scheme()));
        url.ok_or_else(|| {
            ClientError::config("the token endpoint is not an HTTP URL", "write it as https://HOST/PATH")
        })
    }

    /// The value for librdkafka's `sasl.oauthbearer.scope`. librdkafka has no setting for the audience, but
    /// it appends this value to the request's form without encoding it.
    pub fn librdkafka_scope(&self) -> Option<String> {
        let Some(audience) = &self.audience else { return self.scope.clone() };
        let audience: String = url::form_urlencoded::byte_serialize(audience.as_bytes()).collect();
        Some(format!("{}&audience={audience}", self.scope.as_deref().unwrap_or_default()))
    }

    /// The certificates in `ca` as PEM text.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the file cannot be used.
    pub fn ca_pem(&self) -> Result<Option<String>, ClientError> {
        self.authorities()?.as_deref().map(tls::pem).transpose()
    }

    fn authorities(&self) -> Result<Option<Vec<X509>>, ClientError> {
        self.ca
            .as_deref()
            .map(|ca| tls::read_authorities("sasl.oauth.ca", ca, self.ca_password.as_ref()))
            .transpose()
    }

    pub(super) async fn request_token(&self, env: &Env) -> Result<AccessToken, ClientError> {
        let url = self.endpoint()?;
        let form = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(self.scope.iter().map(|scope| ("scope", scope)))
            .extend_pairs(self.audience.iter().map(|audience| ("audience", audience)))
            .finish();
        let secret = self.client_secret.reveal()?;
        // Like Kafka's clients by default, and librdkafka, this does not URL-encode the ID and the secret.
        let request = http::client(self.authorities()?.as_deref())?
            .post(url.clone())
            .basic_auth(&self.client_id, Some(&secret))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form);
        let fix = "check the token endpoint and HTTPS_PROXY; for a private CA, set `sasl.oauth.ca`";
        let (status, body) = http::send(request, &url, fix).await?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token =
            response["access_token"].as_str().filter(|_| status.is_success()).and_then(AccessToken::parse);
        let Some(token) = token else {
            let details = ["error", "error_description"].into_iter().filter_map(|key| response[key].as_str());
            let reason = details
                .fold(format!("{status} without an access token"), |text, more| format!("{text}: {more}"));
            return Err(ClientError::Authentication {
                address: http::public(&url),
                mechanism: "OAuth",
                username: self.client_id.clone(),
                // A provider may quote the request.
                reason: if secret.is_empty() { reason } else { reason.replace(&secret, "(secret)") },
                fix: "check the token endpoint, client ID, client secret, scope and audience, and that the provider allows this \
                      client the grant client_credentials"
                    .to_owned(),
            });
        };
        // Relative, so it does not depend on the provider's clock. Microsoft's first endpoint version sends a
        // string.
        let expires_in = &response["expires_in"];
        let stated_s = expires_in.as_i64().or_else(|| expires_in.as_str()?.parse().ok());
        let after = |seconds: i64| env.now_ms().saturating_add(seconds.saturating_mul(1_000));
        let expires_at_ms = stated_s.map(after).or(token.expires_at_ms).unwrap_or(after(UNSTATED_LIFETIME_S));
        Ok(AccessToken { expires_at_ms: Some(expires_at_ms), ..token })
    }
}
