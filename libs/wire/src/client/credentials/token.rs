//! The access token of SASL OAUTHBEARER, as far as a client must parse it, and when it is renewed. The broker
//! validates it.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Deserialize;
use towpath_env::Env;

use crate::client::{ClientError, Secret};

/// The part of a token's lifetime after which it is renewed (Kafka's `sasl.login.refresh.window.factor`).
const REFRESH_AFTER: f64 = 0.8;
/// The least time between two requests to an issuer that fails, or whose tokens the brokers reject.
const REQUESTS_APART_MS: i64 = 5_000;

/// An access token, and what it says of itself if it is a JSON Web Token (RFC 7519).
#[derive(Clone, PartialEq, Eq)]
pub struct AccessToken {
    /// The token, which is a secret.
    pub text: String,
    /// Whom it was issued to.
    pub subject: Option<String>,
    /// When it expires: UTC milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
}

#[derive(Default, Deserialize)]
struct Claims {
    sub: Option<String>,
    /// Seconds since 1970, perhaps with a fraction.
    exp: Option<f64>,
}

impl AccessToken {
    /// # Errors
    /// [`ClientError::Config`] when the secret cannot be read, or is not a token.
    pub fn read(secret: &Secret) -> Result<AccessToken, ClientError> {
        AccessToken::parse(&secret.reveal()?).ok_or_else(|| {
            ClientError::config(
                format!("there is no access token at {secret:?}"),
                "store the token there as it was issued, and nothing else",
            )
        })
    }

    pub(super) fn parse(text: &str) -> Option<AccessToken> {
        let text = text.trim().to_owned();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let claims = claims(&text).unwrap_or_default();
        let expires_at_ms = claims.exp.map(|seconds| (seconds * 1_000.0) as i64);
        Some(AccessToken { text, subject: claims.sub, expires_at_ms })
    }
}

/// The last token that was issued, shared by all connections with the same credentials.
#[derive(Clone, Default)]
pub(super) struct TokenCache {
    /// Locked during a request, so that connections that open together cause one request.
    requesting: Arc<tokio::sync::Mutex<()>>,
    issued: Arc<Mutex<Option<Issued>>>,
}

struct Issued {
    token: AccessToken,
    requested_at_ms: i64,
    refresh_at_ms: i64,
}

impl TokenCache {
    /// The cached token, or the result of `request` if the token is due. A token that is still valid outlasts
    /// a failed request.
    pub async fn get(
        &self,
        env: &Env,
        request: BoxFuture<'_, Result<AccessToken, ClientError>>,
    ) -> Result<AccessToken, ClientError> {
        let _requesting = self.requesting.lock().await;
        let requested_at_ms = env.now_ms();
        if let Some(issued) =
            self.issued.lock().as_ref().filter(|issued| requested_at_ms < issued.refresh_at_ms)
        {
            return Ok(issued.token.clone());
        }
        let result = request.await;
        let (now_ms, mut issued) = (env.now_ms(), self.issued.lock());
        let left_ms =
            |token: &AccessToken| token.expires_at_ms.map_or(0, |at_ms| at_ms.saturating_sub(now_ms));
        let (token, keep_ms) = match (result, issued.as_ref()) {
            (Ok(token), _) => {
                let keep_ms = (left_ms(&token) as f64 * REFRESH_AFTER) as i64;
                (token, keep_ms)
            }
            (Err(error), Some(Issued { token, .. })) if left_ms(token) > 0 => {
                tracing::warn!(%error, "cannot renew the access token; using the current token until it expires");
                (token.clone(), REQUESTS_APART_MS.min(left_ms(token)))
            }
            (Err(error), _) => return Err(error),
        };
        *issued = Some(Issued { token: token.clone(), requested_at_ms, refresh_at_ms: now_ms + keep_ms });
        Ok(token)
    }

    pub fn hasten_refresh(&self, env: &Env) {
        if let Some(issued) = self.issued.lock().as_mut() {
            let earliest_ms = env.now_ms().max(issued.requested_at_ms + REQUESTS_APART_MS);
            issued.refresh_at_ms = issued.refresh_at_ms.min(earliest_ms);
        }
    }

    pub fn subject(&self) -> Option<String> {
        self.issued.lock().as_ref()?.token.subject.clone()
    }
}

impl fmt::Debug for TokenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Credentials are equal whatever they have cached.
impl PartialEq for TokenCache {
    fn eq(&self, _: &TokenCache) -> bool {
        true
    }
}

impl Eq for TokenCache {}

fn claims(token: &str) -> Option<Claims> {
    let claims = BASE64.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&claims).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn read(text: &str) -> Result<AccessToken, ClientError> {
        AccessToken::read(&Secret::Literal(text.to_owned()))
    }

    #[test]
    fn a_token_says_whose_it_is_and_until_when() {
        let claims = BASE64.encode(r#"{"sub":"link","exp":1300819380.5,"aud":["kafka"]}"#);
        let token = read(&format!(" e30.{claims}.c2ln\n")).unwrap();
        assert_eq!(token.text, format!("e30.{claims}.c2ln"));
        assert_eq!((token.subject.as_deref(), token.expires_at_ms), (Some("link"), Some(1_300_819_380_500)));
        let opaque = read("0123-abc").unwrap();
        assert_eq!((opaque.subject, opaque.expires_at_ms), (None, None));
    }

    #[test]
    fn what_cannot_be_a_token_is_refused_without_showing_it() {
        for wrong in ["", " \n", "two words", "a\x01b"] {
            let refused = read(wrong).err().unwrap();
            assert!(refused.fix().is_some() && !refused.to_string().contains("words"), "{refused}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_renewed_before_it_expires_and_outlasts_an_outage_of_its_issuer() {
        let (env, cache) = (Env::seeded(1, 0), TokenCache::default());
        let after = async |seconds: u64, next: Option<&str>| {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let expires_at_ms = Some(env.now_ms() + 100_000);
            let next = next.map(|text| AccessToken { text: text.to_owned(), subject: None, expires_at_ms });
            let request = std::future::ready(next.ok_or(ClientError::config("outage", "wait")));
            cache.get(&env, Box::pin(request)).await.ok().map(|token| token.text)
        };
        assert_eq!(after(0, Some("a")).await.unwrap(), "a");
        assert_eq!(after(79, Some("b")).await.unwrap(), "a");
        assert_eq!(after(2, Some("b")).await.unwrap(), "b");
        cache.hasten_refresh(&env);
        assert_eq!(after(1, Some("c")).await.unwrap(), "b");
        assert_eq!(after(5, Some("c")).await.unwrap(), "c");
        assert_eq!(after(99, None).await.unwrap(), "c");
        assert_eq!(after(2, None).await, None);
    }
}
