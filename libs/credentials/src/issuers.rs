//! Sends the requests to the services that issue credentials, and gives `reqsign` its files, commands and hashes.
//!
//! The errors of `reqsign` omit the reason that a service gives. So this module keeps the last failed request itself.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use parking_lot::Mutex;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{
    CommandExecute, CommandOutput, Context, FileRead, HttpSend, ProvideCredential, StaticEnv,
};
use reqwest::Certificate;
use ring::{digest, hmac};
use serde_json::Value;
use tokio::time::Instant;
use towpath_env::with_causes;
use url::{Host, Url};

use crate::{Error, ErrorKind, Variables};

/// Less than the time limit of a connection to Kafka, which includes this request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A metadata service responds at once, but a machine without one may drop the packets.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRIES_MAX: u32 = 2;
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_WITHIN: Duration = Duration::from_secs(3);
const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
const BODY_BYTES_MAX: usize = 1 << 20;
const REASON_CHARACTERS_MAX: usize = 300;
const UNAVAILABLE_FIX: &str = "check that service, HTTPS_PROXY, DNS, routes and firewalls";

/// One attempt to get a credential.
#[derive(Clone, Debug)]
pub(crate) struct Issuers {
    variables: Variables,
    /// The PEM file of the only trusted authorities.
    ca_bundle: Option<String>,
    last_failure: Arc<Mutex<Option<Failure>>>,
    has_response: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Failure {
    kind: ErrorKind,
    reason: String,
}

impl Issuers {
    pub fn new(variables: &Variables, ca_bundle: Option<&str>) -> Issuers {
        Issuers {
            variables: variables.clone(),
            ca_bundle: ca_bundle.map(str::to_owned),
            last_failure: Arc::default(),
            has_response: Arc::default(),
        }
    }

    /// `identity` and `fix` describe a failure.
    pub async fn provide<P: ProvideCredential>(
        &self,
        provider: P,
        identity: &str,
        fix: &str,
    ) -> Result<P::Credential, Error> {
        let environment = StaticEnv {
            home_dir: self.variables.get("HOME").map(PathBuf::from),
            envs: HashMap::from_iter(
                self.variables.0.iter().map(|(name, value)| (name.clone(), value.clone())),
            ),
        };
        let context = Context::new()
            .with_env(environment)
            .with_http_send(self.clone())
            .with_file_read(Machine)
            .with_command_execute(Machine)
            .with_crypto(Machine);
        let reason = match provider.provide_credential(&context).await {
            Ok(Some(credential)) => return Ok(credential),
            Ok(None) => "its settings are incomplete".to_owned(),
            Err(error) => with_causes(&error),
        };
        Err(self.error(identity, reason, fix))
    }

    /// The body of a successful response.
    pub async fn request(&self, request: Request<Bytes>, identity: &str, fix: &str) -> Result<String, Error> {
        match self.http_send(request).await {
            Ok(response) if response.status().is_success() => {
                Ok(String::from_utf8_lossy(response.body()).into_owned())
            }
            _ => Err(self.error(identity, String::new(), fix)),
        }
    }

    /// Whether any service has responded.
    pub fn has_response(&self) -> bool {
        self.has_response.load(Ordering::Relaxed)
    }

    fn error(&self, identity: &str, reason: String, fix: &str) -> Error {
        let failure =
            self.last_failure.lock().take().unwrap_or(Failure { kind: ErrorKind::Configuration, reason });
        Error {
            kind: failure.kind,
            message: format!("cannot get credentials for {identity}: {}", failure.reason),
            fix: if failure.kind == ErrorKind::Unavailable { UNAVAILABLE_FIX } else { fix }.to_owned(),
        }
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Failure> {
        let invalid = |reason| Failure { kind: ErrorKind::Configuration, reason };
        let sent = request.body().clone();
        let request = reqwest::Request::try_from(request)
            .map_err(|error| invalid(with_causes(&error.without_url())))?;
        // The query may have a token.
        let address = request.url().origin().ascii_serialization();
        let unavailable =
            |why: String| Failure { kind: ErrorKind::Unavailable, reason: format!("{address}: {why}") };
        let client = self.client(request.url()).map_err(invalid)?;
        let mut response =
            client.execute(request).await.map_err(|error| unavailable(with_causes(&error.without_url())))?;
        let mut body = Vec::new();
        while let Some(chunk) =
            response.chunk().await.map_err(|error| unavailable(with_causes(&error.without_url())))?
        {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_BYTES_MAX {
                return Err(unavailable("the response is too large".to_owned()));
            }
        }
        let status = response.status();
        self.has_response.store(true, Ordering::Relaxed);
        *self.last_failure.lock() = (!status.is_success())
            .then(|| rejection(&address, status, &String::from_utf8_lossy(&body), &sent));
        let mut received = Response::new(Bytes::from(body));
        *received.status_mut() = status;
        *received.headers_mut() = response.headers().clone();
        Ok(received)
    }

    /// Credentials are renewed so rarely that no connection is worth keeping.
    fn client(&self, url: &Url) -> Result<reqwest::Client, String> {
        // A client cannot be built without a TLS provider. A second installation is rejected and harmless.
        let _ = rustls::crypto::ring::default_provider().install_default();
        // A redirect would send a token to another server.
        let mut builder =
            reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).timeout(REQUEST_TIMEOUT);
        if is_local(url) {
            builder = builder.no_proxy().connect_timeout(LOCAL_CONNECT_TIMEOUT);
        }
        if url.scheme() == "http" {
            // A minimal image has no trust store, and loading it would fail.
            builder = builder.tls_certs_only([]);
        } else if let Some(path) = &self.ca_bundle {
            let pem = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
            let certificates =
                Certificate::from_pem_bundle(&pem).map_err(|error| format!("{path}: {error}"))?;
            builder = builder.tls_certs_only(certificates);
        }
        builder.build().map_err(|error| with_causes(&error))
    }
}

impl HttpSend for Issuers {
    async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        let (began, mut retries) = (Instant::now(), 0);
        loop {
            let outcome = self.exchange(request.clone()).await.map_err(|failure| {
                *self.last_failure.lock() = Some(failure);
                reqsign_core::Error::unexpected("the request failed")
            });
            let kind = self.last_failure.lock().as_ref().map(|failure| failure.kind);
            if kind != Some(ErrorKind::Unavailable)
                || retries == RETRIES_MAX
                || began.elapsed() > RETRY_WITHIN
            {
                return outcome;
            }
            retries += 1;
            tokio::time::sleep(RETRY_DELAY * retries).await;
        }
    }
}

/// Whether the address means this machine or its metadata service. Through a proxy, it would mean the proxy's.
fn is_local(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => ["localhost", "metadata.google.internal"].contains(&name),
        Some(Host::Ipv4(address)) => address.is_loopback() || address.is_link_local(),
        Some(Host::Ipv6(address)) => address.is_loopback() || address.segments()[..2] == [0xfd00, 0xec2],
        None => false,
    }
}

/// AWS responds with XML, and the other services with JSON. `sent` is the body of the request.
fn rejection(address: &str, status: StatusCode, body: &str, sent: &[u8]) -> Failure {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let code = element(body, "Code").or(json["error"].as_str()).or(json["error"]["status"].as_str());
    let code = code.or(json["Code"].as_str()).unwrap_or_default();
    let messages =
        [&json["error_description"], &json["error"]["message"], &json["message"], &json["Message"]];
    let message =
        element(body, "Message").or(messages.into_iter().find_map(Value::as_str)).unwrap_or_default();
    // The message about a wrong signature quotes the signed request.
    let mut message = if code.contains("Signature") { String::new() } else { message.to_owned() };
    for (name, value) in url::form_urlencoded::parse(sent) {
        if name.to_ascii_lowercase().ends_with("token") && !value.is_empty() {
            message = message.replace(&*value, "TOKEN");
        }
    }
    let words = Vec::from_iter(code.split_whitespace().chain(message.split_whitespace()));
    let detail = String::from_iter(words.join(" ").chars().take(REASON_CHARACTERS_MAX));
    let is_busy = status.is_server_error()
        || status == StatusCode::TOO_MANY_REQUESTS
        || ["Throttling", "IDPCommunicationError"].contains(&code);
    Failure {
        kind: if is_busy { ErrorKind::Unavailable } else { ErrorKind::Denied },
        reason: format!("{address} responded with {status}: {detail}")
            .trim_end_matches([':', ' ', '.'])
            .to_owned(),
    }
}

/// The text of the first XML element with this name.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

/// Runs a command that prints credentials.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> std::io::Result<std::process::Output> {
    let mut command = tokio::process::Command::new(program);
    tokio::time::timeout(COMMAND_TIMEOUT, command.args(arguments).kill_on_drop(true).output()).await?
}

/// The files, commands and hash functions of this machine.
#[derive(Debug)]
struct Machine;

impl FileRead for Machine {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        let failed = |error| reqsign_core::Error::config_invalid(format!("cannot read {path}: {error}"));
        tokio::fs::read(path).await.map_err(failed)
    }
}

impl CommandExecute for Machine {
    async fn command_execute(
        &self,
        program: &str,
        arguments: &[&str],
    ) -> reqsign_core::Result<CommandOutput> {
        let failed = |error| reqsign_core::Error::config_invalid(format!("cannot run {program}: {error}"));
        let output = run(program, arguments).await.map_err(failed)?;
        Ok(CommandOutput {
            status: output.status.code().unwrap_or(-1),
            stdout: output.stdout,
            stderr: output.stderr,
        })
    }
}

impl CryptoProvider for Machine {
    fn sha1(&self, input: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        as_array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        as_array(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        as_array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        as_array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}

fn as_array<const BYTES: usize>(hash: impl AsRef<[u8]>) -> reqsign_core::Result<[u8; BYTES]> {
    hash.as_ref().try_into().map_err(|_| reqsign_core::Error::unexpected("a hash has the wrong length"))
}
