//! A server's certificate, from PEM files that are reloaded when they change. HTTPS and the broker's
//! listeners both renew their certificates with this code; each builds its own TLS configuration from the
//! files.

#[cfg(test)]
pub(crate) mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, OtherError, ServerConfig};
use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use towpath_env::rate_limit::RateLimit;

/// New connections check at most this often whether the files have changed.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Where certificate and key are: `http_tls:` of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// A PEM file with the certificate chain, starting with the server's own certificate.
    pub certificate: PathBuf,
    /// A PEM file with the unencrypted private key (PKCS#8, PKCS#1 or SEC1).
    pub key: PathBuf,
}

/// The certificate that a server shows now.
pub struct Certificate {
    /// The section of the configuration that names the files.
    section: &'static str,
    files: TlsFiles,
    client_ca: Option<PathBuf>,
    settings: Box<Settings>,
    reloads: RateLimit,
    current: Mutex<Current>,
}

/// Makes a server's settings of its files.
type Settings = dyn Fn(&PemFiles) -> Result<ServerConfig, Problem> + Send + Sync;

struct Current {
    config: Arc<ServerConfig>,
    pem: PemFiles,
    /// Why the files cannot be used as they are now.
    trouble: Option<Trouble>,
}

struct Trouble {
    problem: String,
    is_logged: bool,
}

impl Certificate {
    /// Reads the files of `http_tls:`, for a server of HTTPS.
    ///
    /// # Errors
    /// Which of them cannot be used, and why.
    pub fn open(files: TlsFiles) -> Result<Certificate, Problem> {
        Certificate::with("http_tls", files, None, |pem| {
            let old_version_fix =
                "reissue the certificate as version 3, with the host names in subjectAltName";
            let own = pem.certified_key(old_version_fix)?;
            let mut config = server_config(own, WebPkiClientVerifier::no_client_auth())?;
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            Ok(config)
        })
    }

    /// Reads the files that `section` of the configuration names: with `client_ca`, also the authorities of
    /// clients' certificates. `settings` makes the server's settings of them, now and whenever they have
    /// changed.
    ///
    /// # Errors
    /// Which of them cannot be used, and why.
    pub fn with(
        section: &'static str,
        files: TlsFiles,
        client_ca: Option<PathBuf>,
        settings: impl Fn(&PemFiles) -> Result<ServerConfig, Problem> + Send + Sync + 'static,
    ) -> Result<Certificate, Problem> {
        let pem = PemFiles::read(section, &files, client_ca.as_deref())?;
        let config = Arc::new(settings(&pem)?);
        let current = Mutex::new(Current { config, pem, trouble: None });
        let reloads = RateLimit::every(RELOAD_INTERVAL_MIN);
        Ok(Certificate { section, files, client_ca, settings: Box::new(settings), reloads, current })
    }

    /// The settings for a new connection, with the newest certificate that could be used.
    pub fn config(&self) -> Arc<ServerConfig> {
        if self.reloads.due().is_some() {
            self.renew();
        }
        Arc::clone(&self.current.lock().config)
    }

    fn renew(&self) {
        let pem = PemFiles::read(self.section, &self.files, self.client_ca.as_deref());
        let current = &mut *self.current.lock();
        if pem.as_ref().is_ok_and(|pem| *pem == current.pem) {
            current.trouble = None;
            return;
        }
        let certificate = self.files.certificate.display();
        let renewed = pem.and_then(|pem| Ok((Arc::new((self.settings)(&pem)?), pem)));
        match (renewed, &mut current.trouble) {
            (Ok((config, pem)), _) => {
                tracing::info!(%certificate, "the certificate has changed; new connections use the new certificate");
                *current = Current { config, pem, trouble: None };
            }
            (Err(problem), Some(trouble)) if trouble.problem == problem.to_string() => {
                if !std::mem::replace(&mut trouble.is_logged, true) {
                    tracing::warn!(%certificate, "the changed certificate cannot be used, so the previous certificate stays in use: {problem}");
                }
            }
            // Certificate and key may be written one after the other: the next check shows whether the error
            // persists.
            (Err(problem), trouble) => {
                *trouble = Some(Trouble { problem: problem.to_string(), is_logged: false });
            }
        }
    }
}

/// The PEM files of a server, as they were when they were read.
#[derive(PartialEq, Eq)]
pub struct PemFiles {
    certificate: PemFile,
    key: PemFile,
    /// The authorities of clients' certificates, if the server asks for these.
    pub client_ca: Option<PemFile>,
}

impl PemFiles {
    fn read(section: &'static str, files: &TlsFiles, client_ca: Option<&Path>) -> Result<PemFiles, Problem> {
        Ok(PemFiles {
            certificate: PemFile::read(section, "certificate", &files.certificate)?,
            key: PemFile::read(section, "key", &files.key)?,
            client_ca: client_ca.map(|path| PemFile::read(section, "client_ca", path)).transpose()?,
        })
    }

    /// The server's certificate chain with its key. `old_version_fix` is the fix for an X.509 version 1
    /// certificate.
    ///
    /// # Errors
    /// Why certificate and key cannot be used.
    pub fn certified_key(&self, old_version_fix: &str) -> Result<CertifiedKey, Problem> {
        let (chain, key) = self.chain_and_key()?;
        CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()).map_err(|error| {
            match &error {
                rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))
                    if matches!(cause.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion)) =>
                {
                    Problem::new(
                        format!("{} is an X.509 version 1 certificate", self.certificate),
                        old_version_fix,
                    )
                }
                _ => self.mismatch(&error),
            }
        })
    }

    /// The server's certificate chain and its key, not checked against each other.
    ///
    /// # Errors
    /// Which of the two files cannot be parsed.
    pub fn chain_and_key(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Problem> {
        let chain = self.certificate.certificates()?;
        let key =
            PrivateKeyDer::from_pem_slice(&self.key.contents).map_err(|error| self.key.unusable(&error))?;
        Ok((chain, key))
    }

    /// The problem that certificate and key cannot be used together.
    pub fn mismatch(&self, error: &rustls::Error) -> Problem {
        Problem::new(
            format!("{} and {} do not match: {error}", self.certificate, self.key),
            "set `key` to the key of the first certificate in the chain",
        )
    }
}

/// The settings of a server that presents `own`, and verifies the certificates of its clients with `clients`.
///
/// # Errors
/// The TLS library supports no protocol version.
pub fn server_config(
    own: CertifiedKey,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, Problem> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder
        .map_err(|error| Problem::new(format!("TLS cannot be set up: {error}"), "report this as a bug"))?;
    Ok(builder.with_client_cert_verifier(clients).with_cert_resolver(Arc::new(SingleCertAndKey::from(own))))
}

/// A PEM file, and the key of the configuration that names it. It is written as both:
/// `http_tls.key server.key`.
#[derive(PartialEq, Eq)]
pub struct PemFile {
    section: &'static str,
    key: &'static str,
    path: PathBuf,
    contents: Vec<u8>,
}

impl PemFile {
    fn read(section: &'static str, key: &'static str, path: &Path) -> Result<PemFile, Problem> {
        let read = std::fs::read(path);
        let mut file = PemFile { section, key, path: path.to_owned(), contents: Vec::new() };
        file.contents = read.map_err(|error| file.unusable(&error))?;
        Ok(file)
    }

    /// The certificates in it, at least one.
    ///
    /// # Errors
    /// Why there are none.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Problem> {
        let read = CertificateDer::pem_slice_iter(&self.contents).collect::<Result<Vec<_>, _>>();
        match read {
            Ok(certificates) if certificates.is_empty() => {
                Err(self.unusable(&"the file contains no certificate"))
            }
            read => read.map_err(|error| self.unusable(&error)),
        }
    }

    /// The problem that this file cannot be used, with a fix.
    pub fn unusable(&self, error: &dyn fmt::Display) -> Problem {
        Problem::new(
            format!("{self} cannot be used: {error}"),
            "specify a PEM file that this process may read (the key must not be encrypted)",
        )
    }
}

impl fmt::Display for PemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{} {}", self.section, self.key, self.path.display())
    }
}
