//! The keys that may sign access tokens (RFC 7517), from a file or an https URL. They are reloaded only when
//! clients authenticate. Loaded keys stay in use until a reload succeeds.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use jsonwebtoken::jwk::{Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Url};
use serde::Deserialize;
use serde_json::Value;
use towpath_env::rate_limit::RateLimit;
use towpath_env::{Env, Problem};
use towpath_wire::http_client;

use crate::config::OauthConfig;

/// A changed file is noticed after this time; at once if a token names a key that is not known.
const FILE_INTERVAL: Duration = Duration::from_secs(1);
/// The URL is asked at most once in this time, whatever keys tokens name.
const URL_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Time limit of a request to the URL. A client waits for it, and has ten seconds to log in.
const URL_TIMEOUT: Duration = Duration::from_secs(3);
/// Most bytes that the URL may answer.
const BYTES_MAX: usize = 1 << 20;
/// Most keys that are used. Providers have a few, and a token that names none is checked with each.
const KEYS_MAX: usize = 32;
/// Failures are logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The newest keys that could be read.
pub struct Jwks {
    /// `oauth.jwks`, for the log.
    place: String,
    source: Source,
    /// When a URL is asked again.
    refresh_interval: Duration,
    /// The same, if it failed or a key is missing.
    retry_interval: Duration,
    keys: Mutex<Vec<Key>>,
    reading: tokio::sync::Mutex<Reading>,
    failures: RateLimit,
}

enum Source {
    File(PathBuf),
    Url(Url, Client),
}

/// Held while the keys are read.
struct Reading {
    begun_at: Duration,
    has_failed: bool,
}

struct Key {
    id: Option<String>,
    /// The only algorithm that it may be used with, if the issuer names one.
    algorithm: Option<KeyAlgorithm>,
    key: DecodingKey,
}

impl Jwks {
    /// Reads the keys for the first time.
    ///
    /// # Errors
    /// The file cannot be used. A URL that does not answer is asked again later: the issuer may start after
    /// the broker.
    pub async fn open(config: &OauthConfig, env: &Env) -> Result<Jwks, Problem> {
        let mut jwks = Jwks {
            place: config.jwks.clone(),
            source: Source::open(config)?,
            refresh_interval: Duration::from_millis(config.jwks_refresh_ms).max(URL_INTERVAL_MIN),
            retry_interval: URL_INTERVAL_MIN,
            keys: Mutex::default(),
            reading: tokio::sync::Mutex::new(Reading { begun_at: env.elapsed(), has_failed: false }),
            failures: RateLimit::every(LOG_INTERVAL),
        };
        match (jwks.read().await, &jwks.source) {
            (Ok(keys), _) => *jwks.keys.get_mut() = keys,
            (Err(problem), Source::File(_)) => return Err(problem),
            (Err(problem), Source::Url(..)) => {
                jwks.reading.get_mut().has_failed = true;
                tracing::warn!(error = %problem, "no client can authenticate with an access token yet; the JWKS URL will be requested again");
            }
        }
        Ok(jwks)
    }

    /// The keys that may have signed a token with this header. They are read again if it is time, or if there
    /// is none.
    pub async fn of(&self, header: &Header, env: &Env) -> Vec<DecodingKey> {
        self.refresh(false, env).await;
        let known = self.known(header);
        if !known.is_empty() {
            return known;
        }
        self.refresh(true, env).await;
        self.known(header)
    }

    fn known(&self, header: &Header) -> Vec<DecodingKey> {
        let keys = self.keys.lock();
        keys.iter().filter(|key| key.fits(header)).map(|key| key.key.clone()).collect()
    }

    async fn refresh(&self, is_missing: bool, env: &Env) {
        let mut reading = match self.reading.try_lock() {
            Ok(reading) => reading,
            Err(_) if is_missing => self.reading.lock().await,
            // Another client's login reads them. This one can do with those that are known.
            Err(_) => return,
        };
        let interval = match &self.source {
            Source::File(_) if is_missing => Duration::ZERO,
            Source::File(_) => FILE_INTERVAL,
            Source::Url(..) if is_missing || reading.has_failed => self.retry_interval,
            Source::Url(..) => self.refresh_interval,
        };
        let now = env.elapsed();
        if now.saturating_sub(reading.begun_at) < interval {
            return;
        }
        // It has failed until it is done: the client that waits for it may go away.
        *reading = Reading { begun_at: now, has_failed: true };
        let read = self.read().await;
        reading.has_failed = read.is_err();
        match read {
            Ok(keys) => *self.keys.lock() = keys,
            Err(problem) => {
                if let Some(repeated) = self.failures.due() {
                    tracing::warn!(error = %problem, repeated, "cannot refresh the signing keys of access tokens; the previous keys stay in use");
                }
            }
        }
    }

    async fn read(&self) -> Result<Vec<Key>, Problem> {
        let (text, fix) = match &self.source {
            Source::File(path) => (
                std::fs::read(path).map_err(|error| error.to_string()),
                "specify a file with the issuer's keys (RFC 7517) that the broker may read",
            ),
            Source::Url(url, client) => (
                fetch(client, url).await,
                "check that this host can reach the URL; it is listed as jwks_uri in the issuer's \
                 /.well-known/openid-configuration",
            ),
        };
        let keys = text.and_then(|text| parse(&text));
        keys.map_err(|reason| {
            Problem::new(format!("oauth.jwks {} cannot be used: {reason}", self.place), fix)
        })
    }
}

impl Source {
    fn open(config: &OauthConfig) -> Result<Source, Problem> {
        let Some(url) = config.jwks_url()? else { return Ok(Source::File(PathBuf::from(&config.jwks))) };
        let mut builder = http_client::builder_for(&url).timeout(URL_TIMEOUT).https_only(true);
        if let Some(ca) = &config.jwks_ca {
            let fix = "specify a PEM file with the CA certificate that signed the URL's certificate";
            let unusable = |reason: String| {
                Problem::new(format!("oauth.jwks_ca {} cannot be used: {reason}", ca.display()), fix)
            };
            let pem = std::fs::read(ca).map_err(|error| unusable(error.to_string()))?;
            let authorities =
                Certificate::from_pem_bundle(&pem).map_err(|error| unusable(root_cause(&error)))?;
            if authorities.is_empty() {
                return Err(unusable("the file contains no certificate".to_owned()));
            }
            builder = builder.tls_certs_only(authorities);
        }
        let client = builder.build().map_err(|error| {
            let fix = "install the system's CA certificates (Debian: ca-certificates), or set oauth.jwks_ca";
            Problem::new(format!("cannot prepare requests to {url}: {}", root_cause(&error)), fix)
        })?;
        Ok(Source::Url(url, client))
    }
}

impl Key {
    /// `None`: it is not for signatures, or of a kind that is not supported.
    fn of(jwk: &Jwk) -> Option<Key> {
        if jwk.common.public_key_use.as_ref().is_some_and(|purpose| *purpose != PublicKeyUse::Signature) {
            return None;
        }
        let key = DecodingKey::from_jwk(jwk).ok()?;
        let (id, algorithm) = (jwk.common.key_id.clone(), jwk.common.key_algorithm);
        (key.family() != AlgorithmFamily::Hmac).then_some(Key { id, algorithm, key })
    }

    fn fits(&self, header: &Header) -> bool {
        let is_meant_for = |named: KeyAlgorithm| {
            named.to_string().parse::<Algorithm>().is_ok_and(|named| named == header.alg)
        };
        self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(is_meant_for)
            && (header.kid.is_none() || self.id == header.kid)
    }
}

/// The keys for signatures in a set.
fn parse(text: &[u8]) -> Result<Vec<Key>, String> {
    /// Each is read by itself: a set may also have keys of kinds that nobody here knows.
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Value>,
    }
    let set: Set =
        serde_json::from_slice(text).map_err(|error| format!("it is not a JSON Web Key Set ({error})"))?;
    let known = set.keys.into_iter().filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
    let keys: Vec<Key> = known.filter_map(|jwk| Key::of(&jwk)).take(KEYS_MAX).collect();
    if keys.is_empty() { Err("it contains no signing key".to_owned()) } else { Ok(keys) }
}

async fn fetch(client: &Client, url: &Url) -> Result<Vec<u8>, String> {
    let mut answer = client.get(url.clone()).send().await.map_err(|error| root_cause(&error))?;
    if !answer.status().is_success() {
        return Err(format!("the URL returns {}", answer.status()));
    }
    let mut text = Vec::new();
    while let Some(part) = answer.chunk().await.map_err(|error| root_cause(&error))? {
        if text.len() + part.len() > BYTES_MAX {
            return Err(format!("the URL returns more than {BYTES_MAX} bytes"));
        }
        text.extend_from_slice(&part);
    }
    Ok(text)
}

/// What reqwest reports last: its own message only repeats the URL.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::http::StatusCode;
    use axum::routing::get;
    use rcgen::{CertificateParams, KeyPair};
    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;
    use towpath_http::TlsFiles;

    use super::super::issuer::{Issuer, KEY_ID};
    use super::*;
    use crate::broker::tests::warnings;

    fn header(key_id: Option<&str>) -> Header {
        Header { kid: key_id.map(str::to_owned), ..Header::new(Algorithm::EdDSA) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_is_used_and_a_broken_one_leaves_the_keys() {
        let (issuer, env) = (Issuer::new(), Env::seeded(1, 0));
        let config = issuer.config();
        let jwks = Jwks::open(&config, &env).await.unwrap();
        let (_guard, log) = warnings();
        assert_eq!(jwks.of(&header(Some(KEY_ID)), &env).await.len(), 1);
        assert_eq!(jwks.of(&header(None), &env).await.len(), 1);
        assert!(jwks.of(&header(Some("2")), &env).await.is_empty());

        let renewed = issuer.keys().replace(&format!("\"kid\":\"{KEY_ID}\""), "\"kid\":\"2\"");
        std::fs::write(&config.jwks, renewed).unwrap();
        assert_eq!(jwks.of(&header(Some("2")), &env).await.len(), 1, "an unknown key is looked for at once");
        assert!(jwks.of(&header(Some(KEY_ID)), &env).await.is_empty(), "a removed one is refused");

        std::fs::write(&config.jwks, "{").unwrap();
        env.sleep(FILE_INTERVAL).await;
        assert_eq!(jwks.of(&header(Some("2")), &env).await.len(), 1);
        let told = std::fs::read_to_string(log.path()).unwrap();
        assert!(told.contains(&config.jwks) && told.contains("; fix: "), "{told}");
    }

    #[tokio::test]
    async fn a_file_without_a_key_for_signatures_is_refused() {
        let (issuer, env) = (Issuer::new(), Env::real());
        let config = issuer.config();
        let others = issuer.keys().replace("\"use\":\"sig\"", "\"use\":\"enc\"");
        for (text, reason) in
            [(&*others, "no signing key"), ("{}", "not a JSON Web Key Set"), ("", "not a JSON Web Key Set")]
        {
            std::fs::write(&config.jwks, text).unwrap();
            let refused = Jwks::open(&config, &env).await.err().unwrap().to_string();
            assert!(refused.contains(reason) && refused.contains("; fix: "), "{refused}");
        }
        let missing = OauthConfig { jwks: "nowhere/keys".to_owned(), ..config };
        assert!(Jwks::open(&missing, &env).await.err().unwrap().to_string().contains("nowhere/keys"));
    }

    /// What the server of a test answers.
    type Answer = Arc<Mutex<(StatusCode, String)>>;

    /// Serves one answer at `https://localhost:PORT/keys`. Returns the configuration that names it, and its
    /// authority's file.
    async fn serve(
        issuer: &Issuer,
        answer: &Answer,
        stop: &CancellationToken,
    ) -> (OauthConfig, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        let files = TlsFiles { certificate: folder.path().join("pem"), key: folder.path().join("key") };
        std::fs::write(&files.certificate, certificate.pem()).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = OauthConfig {
            jwks: format!("https://localhost:{}/keys", socket.local_addr().unwrap().port()),
            jwks_ca: Some(files.certificate.clone()),
            ..issuer.config()
        };
        let answer = Arc::clone(answer);
        let router = Router::new().route("/keys", get(move || async move { answer.lock().clone() }));
        let server = crate::http::server(Some(files)).unwrap();
        let stop = stop.clone();
        tokio::spawn(async move { server.serve(socket, router, stop).await });
        (config, folder)
    }

    #[tokio::test]
    async fn a_url_that_fails_keeps_the_last_keys() {
        let (issuer, env, stop) = (Issuer::new(), Env::real(), CancellationToken::new());
        let answer = Answer::new(Mutex::new((StatusCode::OK, issuer.keys())));
        let (config, _folder) = serve(&issuer, &answer, &stop).await;
        let mut jwks = Jwks::open(&config, &env).await.unwrap();
        (jwks.refresh_interval, jwks.retry_interval) = (Duration::ZERO, Duration::ZERO);
        let wanted = header(Some(KEY_ID));
        for (status, text) in [(StatusCode::OK, "{}"), (StatusCode::BAD_GATEWAY, ""), (StatusCode::FOUND, "")]
        {
            assert_eq!(jwks.of(&wanted, &env).await.len(), 1);
            assert!(!jwks.reading.lock().await.has_failed);
            *answer.lock() = (status, text.to_owned());
            assert_eq!(jwks.of(&wanted, &env).await.len(), 1, "{status} {text}");
            assert!(jwks.reading.lock().await.has_failed, "{status} {text}");
            *answer.lock() = (StatusCode::OK, issuer.keys());
        }
        stop.cancel();
    }

    #[tokio::test]
    async fn a_url_that_answers_late_is_asked_again_and_not_too_often() {
        let (issuer, env, stop) = (Issuer::new(), Env::real(), CancellationToken::new());
        let answer = Answer::new(Mutex::new((StatusCode::SERVICE_UNAVAILABLE, String::new())));
        let (config, _folder) = serve(&issuer, &answer, &stop).await;
        let (_guard, log) = warnings();
        let mut jwks = Jwks::open(&config, &env).await.unwrap();
        let told = std::fs::read_to_string(log.path()).unwrap();
        assert!(told.contains("503 Service Unavailable") && told.contains("; fix: "), "{told}");
        *answer.lock() = (StatusCode::OK, issuer.keys());
        assert!(jwks.of(&header(None), &env).await.is_empty(), "it was asked a moment ago");
        jwks.retry_interval = Duration::ZERO;
        assert_eq!(jwks.of(&header(None), &env).await.len(), 1);
        stop.cancel();
    }
}
