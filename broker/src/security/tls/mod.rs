//! The broker's side of TLS: whose certificates a listener accepts, and the principal of a client's
//! certificate. Its own certificate is renewed by [`Certificate`].

#[cfg(test)]
mod legacy_tests;

use std::io;
use std::sync::Arc;

use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{AlertDescription, CertificateError, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use towpath_env::Problem;
use towpath_http::{Certificate, PemFiles};
use towpath_wire::distinguished_name;
use towpath_wire::legacy_tls::{self, LegacyVerifier};

use super::PrincipalMapping;
use crate::config::{ClientAuth, TlsFiles};
use crate::principal::Principal;

const OLD_VERSION_FIX: &str =
    "set `tls.legacy_certificates: true` for this listener, or reissue the certificate as version 3";

/// The TLS of one listener.
pub struct ServerTls {
    certificate: Certificate,
    mapping: Arc<PrincipalMapping>,
}

impl ServerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// Which file cannot be used, with a fix.
    pub fn open(files: TlsFiles, mapping: Arc<PrincipalMapping>) -> Result<ServerTls, Problem> {
        let client_auth = files.client_auth();
        let TlsFiles { certificate, key, client_ca, legacy_certificates, .. } = files;
        let client_ca = client_ca.filter(|_| client_auth != ClientAuth::None);
        let shown = towpath_http::TlsFiles { certificate, key };
        let settings = move |pem: &PemFiles| server_config(pem, client_auth, legacy_certificates);
        Ok(ServerTls { certificate: Certificate::with("tls", shown, client_ca, settings)?, mapping })
    }

    /// Does the handshake. Returns the stream and who the client is.
    ///
    /// # Errors
    /// `None` if the client went away; otherwise the reason, with a fix.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<(TlsStream<S>, Principal), Option<String>> {
        let acceptor = TlsAcceptor::from(self.certificate.config());
        let stream = acceptor.accept(stream).await.map_err(|error| explain(&error))?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let Some(certificate) = certificate else { return Ok((stream, Principal::anonymous())) };
        let name = distinguished_name::subject(certificate).ok_or_else(|| {
            "the subject of the client's certificate is malformed; fix: renew it".to_owned()
        })?;
        match self.mapping.apply(&name) {
            Some(name) => Ok((stream, Principal::user(&name))),
            None => Err(Some(format!(
                "no rule of principal_mapping_rules matches the client's certificate {name:?}; fix: add a matching \
                 rule, or add DEFAULT at the end"
            ))),
        }
    }
}

fn server_config(
    pem: &PemFiles,
    client_auth: ClientAuth,
    accepts_legacy: bool,
) -> Result<ServerConfig, Problem> {
    let own = if accepts_legacy {
        let (chain, key) = pem.chain_and_key()?;
        legacy_tls::certified_key(chain, key).map_err(|error| pem.mismatch(&error))?
    } else {
        pem.certified_key(OLD_VERSION_FIX)?
    };
    let Some(client_ca) = &pem.client_ca else {
        return towpath_http::server_config(own, WebPkiClientVerifier::no_client_auth());
    };
    let mut roots = RootCertStore::empty();
    let authorities = client_ca.certificates()?;
    for certificate in &authorities {
        roots.add(certificate.clone()).map_err(|error| client_ca.unusable(&error))?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let verifier = match client_auth {
        ClientAuth::Required => verifier,
        _ => verifier.allow_unauthenticated(),
    };
    let mut verifier = verifier.build().map_err(|error| client_ca.unusable(&error))?;
    if accepts_legacy {
        verifier = Arc::new(
            LegacyVerifier::new(verifier, &authorities).map_err(|error| client_ca.unusable(&error))?,
        );
    }
    let mut config = towpath_http::server_config(own, verifier)?;
    // A resumed session would let in a client whose certificate has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Why a handshake failed, with a fix; `None` if the client just went away, as probes of a port do.
fn explain(error: &io::Error) -> Option<String> {
    let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => None,
            _ => Some(format!("the TLS handshake failed: {error}; fix: check the network to the client")),
        };
    };
    if legacy_tls::is_old_version(inner) {
        return Some(format!(
            "the TLS handshake failed: the client has an X.509 version 1 certificate; fix: {OLD_VERSION_FIX}"
        ));
    }
    let fix = match inner {
        rustls::Error::InvalidMessage(_) => {
            "set security.protocol=SSL or SASL_SSL in the client: this listener expects TLS"
        }
        rustls::Error::NoCertificatesPresented => {
            "give the client a certificate signed by a CA in tls.client_ca (ssl.keystore.location)"
        }
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => "renew the client's certificate",
        rustls::Error::InvalidCertificate(_) => {
            "give the client a certificate signed by a CA in tls.client_ca, or add the client's CA there"
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "renew tls.certificate; the broker reloads it automatically"
        }
        rustls::Error::AlertReceived(_) => {
            "the client rejected this broker's certificate: renew tls.certificate if it has expired, add its CA to \
             the client's truststore (ssl.truststore.location), and connect with a host name that is in the \
             certificate"
        }
        _ => "check which TLS versions and ciphers the client allows",
    };
    Some(format!("the TLS handshake failed: {inner}; fix: {fix}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{CertificateParams, KeyPair};
    use tempfile::TempDir;

    use super::*;
    use crate::broker::tests::warnings;

    fn write(folder: &TempDir) -> TlsFiles {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec!["a".to_owned()]).unwrap().self_signed(&key).unwrap();
        let path = |name| folder.path().join(name);
        let files = TlsFiles {
            certificate: path("broker.pem"),
            key: path("broker.key"),
            client_ca: Some(path("ca.pem")),
            client_auth: None,
            legacy_certificates: false,
        };
        std::fs::write(path("broker.pem"), certificate.pem()).unwrap();
        std::fs::write(path("broker.key"), key.serialize_pem()).unwrap();
        std::fs::write(path("ca.pem"), certificate.pem()).unwrap();
        files
    }

    fn open(files: TlsFiles) -> Result<ServerTls, Problem> {
        ServerTls::open(files, Arc::default())
    }

    #[tokio::test(start_paused = true)]
    async fn changed_files_are_used_and_broken_ones_are_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let tls = open(write(&folder)).unwrap();
        let (_guard, log) = warnings();
        let next = async || {
            tokio::time::advance(Duration::from_secs(1)).await;
            tls.certificate.config()
        };
        let first = next().await;
        assert!(Arc::ptr_eq(&first, &next().await), "nothing has changed");
        write(&folder);
        let second = next().await;
        assert!(!Arc::ptr_eq(&first, &second));
        for broken in ["broker.key", "ca.pem"] {
            let good = std::fs::read(folder.path().join(broken)).unwrap();
            let before = std::fs::read_to_string(log.path()).unwrap().lines().count();
            std::fs::write(folder.path().join(broken), "half").unwrap();
            for checks in 0..4 {
                assert!(Arc::ptr_eq(&second, &next().await), "the former certificate stays");
                let told = std::fs::read_to_string(log.path()).unwrap();
                assert_eq!(told.lines().count() - before, usize::from(checks > 0), "{told}");
                assert!(checks == 0 || told.contains(broken) && told.contains("fix: "), "{told}");
            }
            std::fs::write(folder.path().join(broken), good).unwrap();
            assert!(Arc::ptr_eq(&second, &next().await), "it is as it was");
        }
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_a_fix() {
        let folder = tempfile::tempdir().unwrap();
        let good = write(&folder);
        for wrong in [
            TlsFiles { certificate: "nowhere.pem".into(), ..good.clone() },
            TlsFiles { certificate: good.key.clone(), ..good.clone() },
            TlsFiles { key: good.certificate.clone(), ..good.clone() },
            TlsFiles { client_ca: Some(good.key.clone()), ..good.clone() },
        ] {
            let refused = open(wrong).err().unwrap().to_string();
            assert!(refused.starts_with("tls.") && refused.contains("; fix: "), "{refused}");
        }
    }
}
