//! Configuration of a client: addresses, security, limits.
//!
//! [`Security`] is a cluster's `security:` entry in the linking service's configuration file. It holds
//! references to secrets (`env:NAME`, `file:PATH`), which are read for each new connection, so that a rotated
//! secret takes effect.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::io::DuplexStream;
use towpath_env::Problem;

use super::credentials::Sasl;
use super::error::ClientError;
use super::learned::Learned;
use super::managed::ManagedService;
use super::pin::ClusterPin;
use super::rotation::{LastValid, PropertiesFile};
use super::throttle::{ThrottleLog, ThrottleWatch};
use super::tls::Handshakes;
use crate::scram::Hash;

/// Addresses, identity and limits of one [`super::Client`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// `host:port` of the brokers to connect to first; the others are discovered from them.
    pub bootstrap: Vec<String>,
    /// The client id that brokers see in logs, quotas and group descriptions.
    pub client_id: String,
    /// Kafka's `client.rack`. Only a reader that follows a leader's redirection to another replica may send
    /// it (KIP-392).
    pub rack: Option<String>,
    /// Encryption and authentication.
    pub security: Security,
    /// Time limit of a call, retries included.
    pub request_timeout: Duration,
    /// Time limit of a single response; after it the connection is closed.
    pub attempt_timeout: Duration,
    /// Time limit for TCP connect, TLS handshake and authentication of a connection together.
    pub connect_timeout: Duration,
    /// Unanswered requests per connection.
    pub in_flight_max: usize,
    /// The largest response; a larger one closes the connection.
    pub response_bytes_max: usize,
    /// Cached topic metadata is refreshed after this time, even without an error.
    pub metadata_age_max: Duration,
    /// How its connections travel.
    pub network: Network,
    /// Receives the throttle times of responses.
    pub throttle_watch: Option<ThrottleWatch>,
    /// Remembers the throttled responses. Unlike a watch, it does not affect retries.
    pub throttle_log: Option<ThrottleLog>,
    /// While it is set, each new connection checks the cluster ID before it is used.
    pub pin: ClusterPin,
}

/// Opens a connection to an address.
type Connects = dyn Fn(&str) -> io::Result<DuplexStream> + Send + Sync;

/// How connections travel.
#[derive(Clone, Default)]
pub enum Network {
    /// By TCP.
    #[default]
    Tcp,
    /// Within this process, to a simulated cluster.
    Simulated(Arc<Connects>),
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Network::Tcp => "Tcp",
            Network::Simulated(_) => "Simulated",
        })
    }
}

impl ClientConfig {
    /// A client without encryption or authentication. `bootstrap` is `host:port`, or several with commas.
    pub fn plaintext(bootstrap: &str) -> ClientConfig {
        ClientConfig::new(bootstrap, Security::default())
    }

    /// A client with the given security and the default limits. `bootstrap` is `host:port`, or several with
    /// commas.
    pub fn new(bootstrap: &str, security: Security) -> ClientConfig {
        let bootstrap = bootstrap.split(',').map(str::trim).filter(|part| !part.is_empty());
        ClientConfig {
            bootstrap: bootstrap.map(str::to_owned).collect(),
            security,
            ..ClientConfig::default()
        }
    }

    /// Sets the client id.
    pub fn with_client_id(self, client_id: impl Into<String>) -> ClientConfig {
        ClientConfig { client_id: client_id.into(), ..self }
    }

    /// Sets the time limit of a call, and lowers that of a single response to it.
    pub fn with_request_timeout(self, request_timeout: Duration) -> ClientConfig {
        let attempt_timeout = self.attempt_timeout.min(request_timeout);
        ClientConfig { request_timeout, attempt_timeout, ..self }
    }

    /// Checks what can be checked without the network.
    ///
    /// # Errors
    /// [`ClientError::Config`] with the setting and the fix.
    pub fn validate(&self) -> Result<(), ClientError> {
        if self.bootstrap.is_empty() {
            return Err(ClientError::config("no bootstrap address", "set `bootstrap` to HOST:PORT"));
        }
        for address in &self.bootstrap {
            split_address(address)?;
        }
        if self.in_flight_max == 0 {
            return Err(ClientError::config("in_flight_max is 0", "allow at least one request in flight"));
        }
        self.security.validate()
    }
}

impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            bootstrap: Vec::new(),
            client_id: "towpath".to_owned(),
            rack: None,
            security: Security::default(),
            request_timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(10),
            in_flight_max: 32,
            // A fetch response has at most fetch.max.bytes (55 MB by default), or one larger batch.
            response_bytes_max: 128 << 20,
            metadata_age_max: Duration::from_secs(300),
            network: Network::Tcp,
            throttle_watch: None,
            throttle_log: None,
            pin: ClusterPin::default(),
        }
    }
}

/// Host and port of `HOST:PORT`; an IPv6 host may be in brackets.
pub fn split_address(address: &str) -> Result<(&str, u16), ClientError> {
    let wrong = || {
        ClientError::config(
            format!("`{address}` is not an address"),
            "write HOST:PORT, for example kafka-1.internal:9092",
        )
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let port: u16 = port.parse().map_err(|_| wrong())?;
    if host.is_empty() || port == 0 {
        return Err(wrong());
    }
    Ok((host, port))
}

/// Encryption and authentication for one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Security {
    /// The security protocol of the cluster's listener (Kafka's `security.protocol`).
    #[serde(default)]
    pub protocol: Protocol,
    /// The SASL credentials; required for `SASL_PLAINTEXT` and `SASL_SSL`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<Sasl>,
    /// TLS settings for `SSL` and `SASL_SSL`. The files are read for each new connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
}

impl Security {
    /// Whether the client proves an identity, by SASL or by a certificate.
    pub fn has_login(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.certificate_place().is_some())
    }

    /// Applies a cluster's `principal` setting.
    ///
    /// # Errors
    /// The value is not a user's principal, or the client does not authenticate by SASL.
    pub fn with_principal(mut self, principal: Option<&str>) -> Result<Security, ClientError> {
        let Some(principal) = principal else { return Ok(self) };
        let Some(name) = principal.strip_prefix("User:").filter(|name| !["", "*"].contains(name)) else {
            return Err(ClientError::config("`principal` does not name a user", "write it as User:NAME"));
        };
        let Some(sasl) = &mut self.sasl else {
            return Err(ClientError::config(
                "`principal` requires SASL authentication",
                "remove `principal`",
            ));
        };
        sasl.acl_name = Some(name.to_owned());
        Ok(self)
    }

    /// The user name of Confluent Cloud is an API key, and that of Event Hubs is a constant. Neither is a
    /// principal.
    pub(super) fn adapt_to(&self, service: Option<ManagedService>) {
        let placeholder = match service {
            Some(ManagedService::ConfluentCloud) => "OWNER OF THE API KEY",
            Some(ManagedService::EventHubs) => "SHARED ACCESS POLICY",
            _ => return,
        };
        if let Some(sasl) = self.sasl.as_ref().filter(|sasl| sasl.password().is_some()) {
            *sasl.placeholder.lock() = Some(placeholder);
        }
    }

    /// The warning for a configuration that turns host name verification off.
    pub fn hostname_warning(&self) -> Option<Problem> {
        self.tls.as_ref().filter(|tls| tls.skip_hostname_verification).map(|_| {
            Problem::new(
                "host names are not verified, so anyone with a certificate from a trusted CA can pose as a broker",
                "set ssl.endpoint.identification.algorithm=https, or remove `tls.skip_hostname_verification`",
            )
        })
    }

    /// Checks that protocol, credentials and certificates fit together.
    ///
    /// # Errors
    /// [`ClientError::Config`] with the setting and the fix.
    pub fn validate(&self) -> Result<(), ClientError> {
        let protocol = self.protocol;
        match (&self.sasl, protocol.is_sasl()) {
            (None, true) => {
                return Err(ClientError::config(
                    format!("protocol {protocol} without credentials"),
                    "add `sasl: { mechanism, username, password }` or `sasl: { mechanism: OAUTHBEARER, token }`, or use \
                     PLAINTEXT or SSL",
                ));
            }
            (Some(_), false) => {
                return Err(ClientError::config(
                    format!("credentials given, but protocol {protocol} does not authenticate"),
                    "set `protocol` to SASL_SSL or SASL_PLAINTEXT, or remove `sasl`",
                ));
            }
            (Some(sasl), true) => sasl.validate()?,
            (None, false) => {}
        }
        let Some(tls) = &self.tls else { return Ok(()) };
        if !protocol.is_tls() {
            return Err(ClientError::config(
                format!("certificates given, but protocol {protocol} does not encrypt"),
                "set `protocol` to SSL or SASL_SSL, or remove `tls`",
            ));
        }
        let exceptions = [
            ("legacy_certificates", tls.legacy_certificates),
            ("skip_hostname_verification", tls.skip_hostname_verification),
        ];
        if let Some((setting, _)) = exceptions.into_iter().find(|(_, is_set)| *is_set && !tls.has_ca()) {
            return Err(ClientError::config(
                format!("`tls.{setting}` does not apply to the system's certificate authorities"),
                "set `tls.ca` to the CA certificate that signed the brokers' certificates",
            ));
        }
        let (has_cert, has_key) =
            (tls.cert.is_some() || tls.inline.cert.is_some(), tls.key.is_some() || tls.inline.key.is_some());
        if tls.keystore.is_some() && (has_cert || has_key) {
            return Err(ClientError::config(
                "there are two client certificates",
                "set either `tls.keystore`, or `tls.cert` and `tls.key`",
            ));
        }
        if has_cert != has_key {
            return Err(ClientError::config(
                "a client certificate needs both its chain and its key",
                "set both `tls.cert` and `tls.key`, or neither",
            ));
        }
        Ok(())
    }
}

/// The protocol of a listener, with the names of Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Protocol {
    /// Neither encryption nor authentication.
    #[default]
    #[serde(rename = "PLAINTEXT", alias = "plaintext")]
    Plaintext,
    /// TLS, optionally with a client certificate.
    #[serde(rename = "SSL", alias = "ssl")]
    Ssl,
    /// SASL without encryption.
    #[serde(rename = "SASL_PLAINTEXT", alias = "sasl_plaintext")]
    SaslPlaintext,
    /// SASL inside TLS.
    #[serde(rename = "SASL_SSL", alias = "sasl_ssl")]
    SaslSsl,
}

impl Protocol {
    /// Whether the connection is encrypted.
    pub fn is_tls(self) -> bool {
        matches!(self, Protocol::Ssl | Protocol::SaslSsl)
    }

    /// Whether the client authenticates by SASL.
    pub fn is_sasl(self) -> bool {
        matches!(self, Protocol::SaslPlaintext | Protocol::SaslSsl)
    }
}

/// SASL mechanisms, with the names of Kafka's `sasl.mechanism`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mechanism {
    /// RFC 4616: sends the password itself, which is safe only inside TLS.
    #[serde(rename = "PLAIN", alias = "plain")]
    Plain,
    /// RFC 7677.
    #[serde(rename = "SCRAM-SHA-256", alias = "scram-sha-256")]
    ScramSha256,
    /// RFC 5802 with SHA-512, as in Kafka.
    #[serde(rename = "SCRAM-SHA-512", alias = "scram-sha-512")]
    ScramSha512,
    /// RFC 7628: an access token, which is safe only inside TLS.
    #[serde(rename = "OAUTHBEARER", alias = "oauthbearer")]
    OauthBearer,
}

impl Mechanism {
    /// The name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => Hash::Sha256.name(),
            Mechanism::ScramSha512 => Hash::Sha512.name(),
            Mechanism::OauthBearer => "OAUTHBEARER",
        }
    }
}

/// Certificates and keys, read for each new connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// A PEM, PKCS#12 or JKS file with the CA certificates that the brokers' certificates are verified
    /// against. If unset, the system's trust store is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The password of `ca` (Kafka's `ssl.truststore.password`). A JKS file can be read without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_password: Option<Secret>,
    /// A PEM file with the client's certificate chain for mutual TLS, starting with the client's own
    /// certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<PathBuf>,
    /// A PEM file with the private key of `cert` (PKCS#8, PKCS#1 or SEC1).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The password of an encrypted `key`, or of the key in `keystore` if it has its own (Kafka's
    /// `ssl.key.password`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_password: Option<Secret>,
    /// A PKCS#12, JKS or PEM file with the client's certificate chain and private key, instead of `cert` and
    /// `key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keystore: Option<PathBuf>,
    /// The password of `keystore` (Kafka's `ssl.keystore.password`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keystore_password: Option<Secret>,
    /// The name to expect in the brokers' certificates, if it differs from the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Accepts X.509 version 1 certificates, from the brokers and in `cert`, and host names that appear only
    /// in the common name. Requires `ca`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub legacy_certificates: bool,
    /// Accepts a broker certificate for any host name, like an empty `ssl.endpoint.identification.algorithm`.
    /// Anyone with a certificate from `ca` can then pose as a broker. Requires `ca`, and implies
    /// `legacy_certificates`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_hostname_verification: bool,
    #[serde(skip)]
    pub inline: InlinePem,
    /// The TLS settings of the properties file that Towpath does not support.
    #[serde(skip)]
    pub ignored: Vec<String>,
    #[serde(skip)]
    pub handshakes: Learned<Handshakes>,
    #[serde(skip)]
    pub file: Learned<Option<PropertiesFile>>,
    #[serde(skip)]
    pub last_valid: Learned<LastValid<Tls, Arc<rustls::ClientConfig>>>,
}

/// PEM text in a properties file, in the place of the files of [`Tls`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InlinePem {
    pub ca: Option<Secret>,
    pub cert: Option<Secret>,
    pub key: Option<Secret>,
}

impl Tls {
    /// Whether specific authorities are trusted instead of the system's.
    pub fn has_ca(&self) -> bool {
        self.ca.is_some() || self.inline.ca.is_some()
    }

    /// Where the client's certificate is, for messages; `None` without one.
    pub fn certificate_place(&self) -> Option<String> {
        let file = self.keystore.as_ref().or(self.cert.as_ref()).map(|path| path.display().to_string());
        file.or_else(|| self.inline.cert.as_ref().map(|_| "the properties file".to_owned()))
    }
}

/// A reference to a secret. Never printed: `Debug` and `Serialize` show the reference, or nothing.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    /// The value of an environment variable.
    Env(String),
    /// The contents of a file, without line breaks at its end.
    File(PathBuf),
    /// The value itself. Cannot be set by a configuration file.
    Literal(String),
}

impl Secret {
    /// Reads `env:NAME` or `file:PATH`.
    ///
    /// # Errors
    /// [`ClientError::Config`] for anything else, without the text, which may be a password.
    pub fn parse(reference: &str) -> Result<Secret, ClientError> {
        match reference.split_once(':') {
            Some(("env", name)) if !name.is_empty() => Ok(Secret::Env(name.to_owned())),
            Some(("file", path)) if !path.is_empty() => Ok(Secret::File(PathBuf::from(path))),
            _ => Err(ClientError::config(
                "a secret must be a reference, not the secret itself",
                "write env:NAME or file:PATH",
            )),
        }
    }

    /// Reads the secret.
    ///
    /// # Errors
    /// [`ClientError::Config`] when the variable is not set or the file cannot be read.
    pub fn reveal(&self) -> Result<String, ClientError> {
        match self {
            Secret::Literal(value) => Ok(value.clone()),
            Secret::Env(name) => std::env::var(name).map_err(|_| {
                ClientError::config(
                    format!("the environment variable {name} is not set"),
                    format!("set {name} to the secret before starting"),
                )
            }),
            Secret::File(path) => match std::fs::read(path) {
                Ok(bytes) => {
                    Ok(super::properties::syntax::decode(&bytes).trim_end_matches(['\r', '\n']).to_owned())
                }
                Err(error) => Err(ClientError::config(
                    format!("the secret file {} cannot be read: {error}", path.display()),
                    "create the file, or let this process read it",
                )),
            },
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Secret::Env(name) => write!(f, "env:{name}"),
            Secret::File(path) => write!(f, "file:{}", path.display()),
            Secret::Literal(_) => f.write_str("(secret)"),
        }
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{self:?}"))
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
        let reference = String::deserialize(deserializer)?;
        Secret::parse(&reference).map_err(|error| match error.fix() {
            Some(fix) => serde::de::Error::custom(format_args!("{error}; {fix}")),
            None => serde::de::Error::custom(error),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_printed_and_a_configuration_cannot_contain_it() {
        let secret = Secret::Literal("hunter2".to_owned());
        let printed = format!("{secret:?} {}", serde_json::to_string(&secret).unwrap());
        assert!(!printed.contains("hunter2"), "{printed}");
        let error = serde_json::from_str::<Secret>("\"hunter2\"").unwrap_err().to_string();
        assert!(error.contains("env:NAME") && !error.contains("hunter2"), "{error}");
        assert_eq!(serde_json::from_str::<Secret>("\"env:PW\"").unwrap(), Secret::Env("PW".to_owned()));
    }

    #[test]
    fn only_line_breaks_are_trimmed_from_a_secret_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), " pass word \r\n").unwrap();
        assert_eq!(Secret::File(file.path().to_owned()).reveal().unwrap(), " pass word ");
        std::fs::write(file.path(), "\u{feff}from Notepad\r\n").unwrap();
        assert_eq!(Secret::File(file.path().to_owned()).reveal().unwrap(), "from Notepad");
    }

    #[test]
    fn security_reads_kafkas_names_and_refuses_unknown_keys() {
        let text = r#"{"protocol": "SASL_SSL", "tls": {"ca": "/etc/ca.pem"},
            "sasl": {"mechanism": "SCRAM-SHA-512", "username": "link", "password": "file:/run/pw"}}"#;
        let security: Security = serde_json::from_str(text).unwrap();
        security.validate().unwrap();
        assert_eq!(security.sasl.unwrap().mechanism_name(), "SCRAM-SHA-512");
        assert!(serde_json::from_str::<Security>(r#"{"tsl": {}}"#).is_err());
    }

    #[test]
    fn inconsistent_security_settings_are_refused_with_a_fix() {
        let tls = Some(Tls::default());
        let cases = [
            Security { protocol: Protocol::SaslSsl, sasl: None, tls: None },
            Security { protocol: Protocol::Plaintext, sasl: None, tls },
            Security {
                protocol: Protocol::Ssl,
                sasl: None,
                tls: Some(Tls { cert: Some("c.pem".into()), ..Tls::default() }),
            },
        ];
        for security in cases {
            assert!(security.validate().unwrap_err().fix().is_some());
        }
    }

    #[test]
    fn addresses_are_checked_before_anything_connects() {
        assert_eq!(split_address("[::1]:9092").unwrap(), ("::1", 9092));
        for wrong in ["kafka", "kafka:", ":9092", "kafka:0", "kafka:99999"] {
            assert!(ClientConfig::plaintext(wrong).validate().is_err(), "{wrong}");
        }
        assert_eq!(ClientConfig::plaintext("a:1, b:2").bootstrap, ["a:1", "b:2"]);
    }
}
