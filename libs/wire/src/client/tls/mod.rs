//! TLS for one connection: trusted roots, client certificate, and errors with a fix.

mod identity;
mod jks;
mod material;
mod partial_chains;
mod pkcs12;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use openssl::x509::X509;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig as TlsConfig, ConfigBuilder, RootCertStore,
    WantsVerifier,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use self::identity::{Identity, KeyManager};
pub use self::material::TlsPem;
use self::material::bug;
pub(super) use self::material::{pem, read_authorities};
pub use self::partial_chains::PartialChains;
use super::config::{Protocol, Tls};
use super::error::ClientError;
use crate::legacy_tls::{self, LegacyVerifier};

const OLD_VERSION_FIX: &str =
    "set `tls.legacy_certificates: true` for this cluster, or reissue the certificate as version 3";

pub(super) const CLIENT_CERTIFICATE_FIX: &str = "if the broker requires a client certificate, set `tls.cert` and `tls.key`, or `tls.keystore` \
    (ssl.keystore.location), to a private key with a certificate that the broker trusts";

/// What brokers have sent in their handshakes.
#[derive(Clone, Default)]
pub struct Handshakes {
    /// The distinguished names in the latest request for a client certificate, in DER.
    issuers: Vec<Vec<u8>>,
    /// The certificates of each verified broker, by address.
    chains: BTreeMap<String, Vec<X509>>,
}

/// Does the TLS handshake on `stream` and checks the broker's certificate against the trusted roots and the
/// host name.
///
/// # Errors
/// [`ClientError::Tls`], [`ClientError::WrongProtocol`], or [`ClientError::Config`] for files that cannot be
/// read.
pub(super) async fn encrypt(
    stream: TcpStream,
    address: &str,
    host: &str,
    protocol: Protocol,
    tls: &Tls,
) -> Result<TlsStream<TcpStream>, ClientError> {
    let read = tls_config(&tls.current()).map(Arc::new);
    let config = tls.last_valid.or_last(tls.without_last_valid(), read)?;
    let name = tls.server_name.as_deref().unwrap_or(host);
    let server_name = ServerName::try_from(name.to_owned()).map_err(|_| {
        ClientError::config(format!("`{name}` is not a host name or IP address"), "set `tls.server_name`")
    })?;
    let connector = TlsConnector::from(config);
    let stream = connector
        .connect(server_name, stream)
        .await
        .map_err(|error| explain(&error, address, name, protocol, tls))?;
    let presented = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let chain = presented.iter().filter_map(|one| X509::from_der(one).ok()).collect();
    tls.handshakes.lock().chains.insert(address.to_owned(), chain);
    Ok(stream)
}

fn tls_config(tls: &Tls) -> Result<TlsConfig, ClientError> {
    let authorities = tls.authorities()?;
    let roots = Arc::new(roots(authorities.as_deref())?);
    if roots.is_empty() {
        return Err(ClientError::config(
            "this system has no trusted root certificates",
            "set `tls.ca` to the cluster's CA certificate, or install ca-certificates",
        ));
    }
    let is_legacy = tls.legacy_certificates || tls.skip_hostname_verification;
    let builder = match authorities.filter(|_| is_legacy) {
        None => builder()?.with_root_certificates(roots),
        Some(authorities) => {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            let strict = WebPkiServerVerifier::builder_with_provider(roots, provider).build().map_err(bug)?;
            let verifier = LegacyVerifier::new(strict, &der(&authorities)?).map_err(bug)?;
            let verifier = verifier.with_any_host_name(tls.skip_hostname_verification);
            builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    let (mut keys, mut unusable) = (Vec::new(), None);
    for identity in tls.identities()? {
        match certified_key(tls, &identity) {
            Ok(key) => keys.push((identity, Arc::new(key))),
            Err(error) => unusable = Some(error),
        }
    }
    match unusable {
        Some(error) if keys.is_empty() => Err(error),
        _ => Ok(builder.with_client_cert_resolver(Arc::new(KeyManager { tls: tls.clone(), keys }))),
    }
}

fn certified_key(tls: &Tls, Identity { chain, key }: &Identity) -> Result<CertifiedKey, ClientError> {
    let (chain, key) = (der(chain)?, PrivateKeyDer::Pkcs8(key.private_key_to_pkcs8().map_err(bug)?.into()));
    let certified = if tls.legacy_certificates || tls.skip_hostname_verification {
        legacy_tls::certified_key(chain, key)
    } else {
        CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider())
    };
    let place = tls.certificate_place().unwrap_or_default();
    certified.map_err(|error| match legacy_tls::is_old_version(&error) {
        false if matches!(error, rustls::Error::General(_)) => ClientError::config(
            format!("Towpath does not support the type or size of the private key for {place}"),
            "set `tls.key` or `tls.keystore` (ssl.keystore.location) to an RSA key of 2,048 to 4,096 bits, or to a P-256, P-384 or Ed25519 key",
        ),
        true => ClientError::config(
            format!("the client certificate in {place} is an X.509 version 1 certificate"),
            OLD_VERSION_FIX,
        ),
        false => ClientError::config(
            format!("the client certificate in {place} and its key do not match: {error}"),
            "set `tls.key` to the key of the first certificate in the chain",
        ),
    })
}

/// TLS for an HTTP client that trusts `authorities`, or else the system's, of which there may be none.
pub(super) fn https_config(authorities: Option<&[X509]>) -> Result<TlsConfig, ClientError> {
    Ok(builder()?.with_root_certificates(roots(authorities)?).with_no_client_auth())
}

fn builder() -> Result<ConfigBuilder<TlsConfig, WantsVerifier>, ClientError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    TlsConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(bug)
}

fn roots(authorities: Option<&[X509]>) -> Result<RootCertStore, ClientError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match authorities {
        Some(authorities) => der(authorities)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    Ok(roots)
}

fn der(certificates: &[X509]) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    certificates
        .iter()
        .map(|certificate| certificate.to_der().map(CertificateDer::from).map_err(bug))
        .collect()
}

fn explain(error: &io::Error, address: &str, name: &str, protocol: Protocol, tls: &Tls) -> ClientError {
    let not_tls = |reason: String| ClientError::WrongProtocol {
        address: address.to_owned(),
        protocol,
        reason,
        fix: format!(
            "set `protocol` to {} if the listener has no TLS; otherwise check the broker's log: Towpath needs TLS 1.2 or later \
             with ECDHE and GCM, and an RSA or EC key in the broker's key store (Java 8's keytool generates DSA keys by default)",
            if protocol == Protocol::SaslSsl { "SASL_PLAINTEXT" } else { "PLAINTEXT" }
        ),
    };
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(inner) = inner else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe => not_tls(format!("it ended the TLS handshake ({error})")),
            _ => failed(address, error.to_string(), "check the network between this host and the broker"),
        };
    };
    if legacy_tls::is_old_version(inner) {
        return failed(address, "the broker has an X.509 version 1 certificate".to_owned(), OLD_VERSION_FIX);
    }
    let fix = match inner {
        rustls::Error::InvalidMessage(_) => {
            return not_tls(format!("it does not respond with TLS ({inner})"));
        }
        rustls::Error::InvalidCertificate(why) => certificate_fix(why, name, tls),
        // Kafka 1.1 sends handshake data instead of an alert when the client has no certificate.
        rustls::Error::InappropriateMessage { .. } => alert_fix(AlertDescription::HandshakeFailure),
        rustls::Error::AlertReceived(alert) => alert_fix(*alert),
        _ => "check which TLS versions and ciphers the listener allows".to_owned(),
    };
    failed(address, inner.to_string(), fix)
}

fn failed(address: &str, reason: String, fix: impl Into<String>) -> ClientError {
    ClientError::Tls { address: address.to_owned(), reason, fix: fix.into() }
}

fn certificate_fix(why: &CertificateError, name: &str, tls: &Tls) -> String {
    match why {
        // A bad signature means an authority of the same name with another key.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "set `tls.ca` to the CA certificate that signed the broker's certificate".to_owned()
        }
        CertificateError::NotValidForName if tls.legacy_certificates => format!(
            "connect with a host name in the broker's certificate (it is not valid for {name}; the CN counts only \
             for a host name, and only if subjectAltName has none), or set `tls.server_name` to such a name; in a \
             properties file, an empty `ssl.endpoint.identification.algorithm` skips this check, as Java clients before 2.0 did"
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => format!(
            "connect with a host name in the broker's certificate (its subjectAltName has no {name}), or set \
             `tls.server_name` to such a name; if the name is only in its common name (CN), set \
             `tls.legacy_certificates: true`"
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "renew the broker's certificate".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "check this machine's clock".to_owned()
        }
        _ => "check the broker's certificate with `openssl s_client -showcerts`; Towpath rejects SHA-1, DSA, and RSA keys of less than 2,048 bits".to_owned(),
    }
}

/// The fix for a TLS alert of the broker.
pub(super) fn alert_fix(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired
        | AlertDescription::BadCertificate
        | AlertDescription::UnknownCA
        | AlertDescription::CertificateUnknown => CLIENT_CERTIFICATE_FIX.to_owned(),
        AlertDescription::HandshakeFailure => format!(
            "{CLIENT_CERTIFICATE_FIX}; otherwise allow a suite with ECDHE and GCM in the listener's `ssl.cipher.suites`"
        ),
        AlertDescription::ProtocolVersion => {
            "add TLSv1.2 to the listener's `ssl.enabled.protocols`".to_owned()
        }
        _ => "check the broker's log for the reason".to_owned(),
    }
}
