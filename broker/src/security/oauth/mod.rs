//! Authentication with access tokens of an identity provider (SASL OAUTHBEARER, RFC 7628): JSON Web Tokens
//! (RFC 7519) that one of the provider's keys has signed. `jwt` checks the signature, `jwks` has the keys,
//! and [`AccessTokens`] validates the claims.

#[cfg(test)]
pub(crate) mod issuer;
mod jwks;
mod jwt;
mod message;

use std::time::Duration;

use serde_json::Value;
use towpath_env::{Env, Problem};

pub use self::message::TokenMessage;
use crate::config::OauthConfig;
use jwks::Jwks;
use jwt::Claims;

/// Characters of a claim that the log shows.
const SHOWN_MAX: usize = 100;

/// Judges access tokens.
pub struct AccessTokens {
    config: OauthConfig,
    keys: Jwks,
}

/// What a valid token says.
#[derive(Debug, PartialEq, Eq)]
pub struct Bearer {
    /// The user's name.
    pub name: String,
    /// How long it stays valid.
    pub valid_for: Duration,
}

impl AccessTokens {
    /// Reads the keys.
    ///
    /// # Errors
    /// The file of the keys cannot be used. A URL is asked again later.
    pub async fn open(config: OauthConfig, env: &Env) -> Result<AccessTokens, Problem> {
        let keys = Jwks::open(&config, env).await?;
        Ok(AccessTokens { config, keys })
    }

    /// Who logs in with a token.
    ///
    /// # Errors
    /// Why it is refused, with a fix, for the broker's log.
    pub async fn judge(&self, token: &str, env: &Env) -> Result<Bearer, String> {
        let header = jwt::header(token).ok_or(
            "the client's token is not a JSON Web Token signed with RS256, PS256, ES256 or a similar algorithm; fix: \
             check the token that the client sends, and the issuer's signing algorithm",
        )?;
        let keys = self.keys.of(&header, env).await;
        if keys.is_empty() {
            return Err(format!(
                "oauth.jwks has no key that matches the client's token (kid {}, {:?}); fix: check that the token is \
                 from this issuer, and that the keys are current",
                shown(header.kid.map(Value::from).as_ref()),
                header.alg
            ));
        }
        let claims = jwt::claims(token, header.alg, &keys).ok_or(
            "the signature of the client's token is invalid; fix: check that the token is from this issuer",
        )?;
        self.judge_claims(&claims, env.now_ms())
    }

    fn judge_claims(&self, claims: &Claims, now_ms: i64) -> Result<Bearer, String> {
        let OauthConfig { issuer, audience, principal_claim, clock_skew_ms, .. } = &self.config;
        if claims.get("iss").and_then(Value::as_str) != Some(issuer.as_str()) {
            let named = shown(claims.get("iss"));
            return Err(format!(
                "the client's token is from the issuer {named}, but oauth.issuer is {issuer:?}; fix: use a token \
                 from that issuer, or correct oauth.issuer"
            ));
        }
        let audiences = match claims.get("aud") {
            Some(Value::Array(several)) => several.as_slice(),
            one => one.map(std::slice::from_ref).unwrap_or_default(),
        };
        if !audiences.iter().any(|named| named.as_str() == Some(audience.as_str())) {
            let named = shown(claims.get("aud"));
            return Err(format!(
                "the client's token is for the audience {named}, but oauth.audience is {audience:?}; fix: configure \
                 the client to request a token for this broker"
            ));
        }
        let skew_ms = i64::try_from(*clock_skew_ms).unwrap_or(i64::MAX);
        let time_ms = |name: &str| claims.get(name).and_then(Value::as_f64).map(|s| (s * 1_000.0) as i64);
        let ends_ms = time_ms("exp")
            .ok_or("the client's token has no expiry; fix: configure the issuer to set the `exp` claim")?
            .saturating_add(skew_ms);
        if ends_ms <= now_ms {
            return Err(
                "the client's token has expired; fix: renew it, and compare the clocks of issuer and broker"
                    .to_owned(),
            );
        }
        // One whose beginning is no time is refused too.
        let is_early = |begin_ms: i64| begin_ms.saturating_sub(skew_ms) > now_ms;
        if claims.contains_key("nbf") && time_ms("nbf").is_none_or(is_early) {
            return Err("the client's token is not valid yet; fix: compare the clocks of issuer and broker"
                .to_owned());
        }
        match claims.get(principal_claim).and_then(Value::as_str) {
            Some(name) if !name.is_empty() => {
                let valid_for = Duration::from_millis(ends_ms.abs_diff(now_ms));
                Ok(Bearer { name: name.to_owned(), valid_for })
            }
            _ => Err(format!(
                "the client's token has no user name in the claim {principal_claim:?}; fix: set \
                 oauth.principal_claim to a claim that contains the user name"
            )),
        }
    }
}

/// A claim as the log shows it. JSON escapes what could begin a new line.
fn shown(claim: Option<&Value>) -> String {
    claim.map_or_else(|| "(none)".to_owned(), |claim| claim.to_string().chars().take(SHOWN_MAX).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::issuer::{AUDIENCE, ISSUER, Issuer};
    use super::*;

    const NOW_S: i64 = 1_700_000_000;

    /// The claims of a token that is valid for a minute.
    fn claims() -> Value {
        json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "exp": NOW_S + 60 })
    }

    /// These, with others in their place; `null` removes one.
    fn with(changes: &Value) -> Value {
        let mut claims = claims();
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        claims
    }

    async fn open(issuer: &Issuer, env: &Env) -> AccessTokens {
        AccessTokens::open(OauthConfig { clock_skew_ms: 5_000, ..issuer.config() }, env).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_valid_token_names_its_user_until_it_expires() {
        let (issuer, env) = (Issuer::new(), Env::seeded(1, NOW_S * 1_000));
        let tokens = open(&issuer, &env).await;
        let several = json!({ "aud": ["account", AUDIENCE], "nbf": NOW_S + 4, "exp": NOW_S as f64 + 60.0 });
        for claims in [claims(), with(&several)] {
            let bearer = tokens.judge(&issuer.token(&claims), &env).await.unwrap();
            assert_eq!(bearer, Bearer { name: "alice".to_owned(), valid_for: Duration::from_secs(65) });
        }
        let config = OauthConfig { principal_claim: "azp".to_owned(), ..issuer.config() };
        let by_client = AccessTokens::open(config, &env).await.unwrap();
        let token = issuer.token(&with(&json!({ "azp": "ranker", "sub": null })));
        assert_eq!(by_client.judge(&token, &env).await.unwrap().name, "ranker");
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_with_a_wrong_claim_is_refused_with_the_reason() {
        let (issuer, env) = (Issuer::new(), Env::seeded(1, NOW_S * 1_000));
        let tokens = open(&issuer, &env).await;
        for (changes, reason) in [
            (json!({ "iss": "https://elsewhere.example\n" }), "issuer \"https://elsewhere.example\\n\""),
            (json!({ "iss": null }), "issuer (none)"),
            (json!({ "iss": [ISSUER] }), "issuer ["),
            (json!({ "aud": "another" }), "audience \"another\""),
            (json!({ "aud": [] }), "audience []"),
            (json!({ "aud": null }), "audience (none)"),
            (json!({ "exp": NOW_S - 6 }), "has expired"),
            (json!({ "exp": i64::MIN }), "has expired"),
            (json!({ "exp": null }), "no expiry"),
            (json!({ "exp": (NOW_S + 60).to_string() }), "no expiry"),
            (json!({ "nbf": NOW_S + 10 }), "not valid yet"),
            (json!({ "nbf": "soon" }), "not valid yet"),
            (json!({ "sub": null }), "has no user name"),
            (json!({ "sub": "" }), "has no user name"),
            (json!({ "sub": 7 }), "has no user name"),
        ] {
            let refused = tokens.judge(&issuer.token(&with(&changes)), &env).await.unwrap_err();
            assert!(refused.contains(reason) && refused.contains("; fix: "), "{changes}: {refused}");
            assert!(!refused.contains('\n'), "{refused:?}");
        }
        assert!(tokens.judge(&issuer.token(&with(&json!({ "exp": NOW_S - 4 }))), &env).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_signature_by_the_issuers_key_counts() {
        let (issuer, another, env) = (Issuer::new(), Issuer::new(), Env::seeded(1, NOW_S * 1_000));
        let tokens = open(&issuer, &env).await;
        let token = issuer.token(&claims());
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let (header, _) = signed.split_once('.').unwrap();
        let altered = issuer::encoded(&with(&json!({ "sub": "admin" })));
        let none = issuer::encoded(&json!({ "alg": "none" }));
        let critical = json!({ "alg": "EdDSA", "kid": issuer::KEY_ID, "crit": ["exp"] });
        for (wrong, reason) in [
            (another.token(&claims()), "signature"),
            (format!("{header}.{altered}.{signature}"), "signature"),
            (format!("{signed}."), "signature"),
            (format!("{none}.{altered}."), "not a JSON Web Token signed"),
            (format!("{none}.{altered}.{signature}"), "not a JSON Web Token signed"),
            // Signed with what everybody knows: the public key, as if it were a shared secret.
            (issuer.token_by_public_key(&claims()), "not a JSON Web Token signed"),
            (issuer.signed(&critical, &claims()), "not a JSON Web Token signed"),
            (issuer.signed(&json!({ "alg": "EdDSA", "kid": "old\n" }), &claims()), "kid \"old\\n\""),
            (
                issuer.signed(&json!({ "alg": "ES256", "kid": issuer::KEY_ID }), &claims()),
                "no key that matches",
            ),
            ("opaque".to_owned(), "not a JSON Web Token signed"),
            (String::new(), "not a JSON Web Token signed"),
        ] {
            let refused = tokens.judge(&wrong, &env).await.unwrap_err();
            assert!(refused.contains(reason) && refused.contains("; fix: "), "{wrong}: {refused}");
        }
        assert!(tokens.judge(&token, &env).await.is_ok());
    }
}
