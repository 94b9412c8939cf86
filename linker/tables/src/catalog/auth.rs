//! Authenticates requests to a REST catalog.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::HeaderValue;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use serde_json::Value;
use tokio::sync::Mutex;
use towpath_credentials::Variables;
use towpath_credentials::aws::Chain;
use towpath_shared_log::advice;

use super::rest::{RestSettings, TIMEOUT, no_response, read_body};
use crate::{Error, Host, Result};

/// Returns a secret's current value, so that a rotated file takes effect.
pub type Secret = Arc<dyn Fn() -> Result<String> + Send + Sync>;

#[derive(Clone)]
pub enum RestAuth {
    None,
    Token(Secret),
    /// The client credentials grant. The default token URL is the catalog's own, and the default scope is
    /// `catalog`.
    OAuth {
        token_url: Option<String>,
        client_id: String,
        client_secret: Secret,
        scope: Option<String>,
    },
    /// Signs with the credentials that an S3 store would use.
    SigV4 {
        region: String,
        service: String,
    },
}

struct AccessToken {
    value: String,
    renew_at: Duration,
    expires_at: Duration,
}

#[derive(Default)]
pub(super) struct Session {
    token: Mutex<Option<AccessToken>>,
    aws: OnceLock<AwsCredentialProvider>,
}

impl Session {
    /// Returns whether there was a token to forget.
    pub async fn forget_token(&self) -> bool {
        self.token.lock().await.take().is_some()
    }

    pub async fn authorize(
        &self,
        host: &Host,
        settings: &RestSettings,
        request: &mut reqwest::Request,
    ) -> Result<()> {
        let token = match &settings.auth {
            RestAuth::None => return Ok(()),
            RestAuth::SigV4 { region, service } => return self.sign(host, region, service, request).await,
            RestAuth::Token(token) => token()?,
            RestAuth::OAuth { token_url, client_id, client_secret, scope } => {
                let mut cached = self.token.lock().await;
                let token = match cached.take() {
                    Some(token) if host.env.elapsed() < token.renew_at => token,
                    earlier => {
                        let url =
                            token_url.clone().unwrap_or_else(|| format!("{}/v1/oauth/tokens", settings.url));
                        let login = Login {
                            url: &url,
                            id: client_id,
                            secret: client_secret()?,
                            scope: scope.as_deref().unwrap_or("catalog"),
                        };
                        match (request_token(host, &settings.client, &login).await, earlier) {
                            // An outage of the token endpoint does not invalidate its tokens.
                            (Err(_), Some(token)) if host.env.elapsed() < token.expires_at => AccessToken {
                                renew_at: token.expires_at.min(host.env.elapsed() + TIMEOUT),
                                ..token
                            },
                            (requested, _) => requested?,
                        }
                    }
                };
                cached.insert(token).value.clone()
            }
        };
        request.headers_mut().insert(AUTHORIZATION, secret_header(&format!("Bearer {}", token.trim()))?);
        Ok(())
    }

    async fn sign(
        &self,
        host: &Host,
        region: &str,
        service: &str,
        request: &mut reqwest::Request,
    ) -> Result<()> {
        let failed = |error: object_store::Error| {
            Error::unavailable(
                format!("cannot sign a request to the catalog: {}", advice::message(&error)),
                advice::fix(&error),
            )
        };
        let provider = self.aws.get_or_init(|| {
            let chain = Chain::new(Variables::new(&host.variables), host.env.clone());
            Chain { region: Some(region.to_owned()), ..chain }.provider()
        });
        let credential = provider.get_credential().await.map_err(failed)?;
        // The signer panics on text that a header cannot contain.
        secret_header(&format!(
            "{region}{service}{}{}",
            credential.key_id,
            credential.token.as_deref().unwrap_or("")
        ))?;
        let body = request.body().and_then(reqwest::Body::as_bytes).unwrap_or_default().to_vec();
        let signed =
            http::Request::builder().method(request.method()).uri(request.url().as_str()).body(body.into());
        let mut signed =
            signed.map_err(|error| Error::rejected(error.to_string(), "check the catalog's url"))?;
        *signed.headers_mut() = request.headers().clone();
        AwsAuthorizer::new(&credential, service, region).try_authorize(&mut signed, None).map_err(failed)?;
        *request.headers_mut() = signed.into_parts().0.headers;
        Ok(())
    }
}

fn secret_header(text: &str) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_str(text).map_err(|_| {
        Error::rejected(
            "the catalog's credentials contain a control character",
            "remove line breaks from them",
        )
    })?;
    value.set_sensitive(true);
    Ok(value)
}

struct Login<'a> {
    url: &'a str,
    id: &'a str,
    secret: String,
    scope: &'a str,
}

async fn request_token(host: &Host, client: &reqwest::Client, login: &Login<'_>) -> Result<AccessToken> {
    let requested = host.env.elapsed();
    let [id, secret, scope] = [login.id, login.secret.as_str(), login.scope]
        .map(|text| String::from_iter(url::form_urlencoded::byte_serialize(text.as_bytes())));
    let post = |fields: String| {
        let request = client.post(login.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        request.timeout(TIMEOUT).body(format!("grant_type=client_credentials&{fields}"))
    };
    let in_body = post(format!("client_id={id}&client_secret={secret}&scope={scope}"));
    let mut response = in_body.send().await.map_err(no_response)?;
    // Iceberg's clients send the secret in the body, but RFC 6749, section 2.3.1, requires servers to support
    // only Basic.
    if matches!(response.status().as_u16(), 400 | 401)
        && let Ok(second) = post(format!("scope={scope}")).basic_auth(id, Some(secret)).send().await
        && second.status().is_success()
    {
        response = second;
    }
    let status = response.status();
    let body: Value = serde_json::from_slice(&read_body(response).await?).unwrap_or_default();
    let Some(token) = body["access_token"].as_str().filter(|_| status.is_success()) else {
        let code = body["error"].as_str().unwrap_or("no access token");
        return Err(Error::unavailable(
            format!("the catalog's token endpoint responded with {status}: {code:.100}"),
            "check client_id, client_secret, scope and token_url in the catalog's oauth settings",
        ));
    };
    let lifetime = Duration::from_secs(body["expires_in"].as_u64().unwrap_or(3600));
    Ok(AccessToken {
        value: token.to_owned(),
        renew_at: requested + lifetime / 2,
        expires_at: requested.saturating_add(lifetime),
    })
}
