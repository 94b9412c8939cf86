//! Reads certificates and keys from PEM, DER, PKCS#12 and JKS files. The contents decide the format, as they
//! do in Java.

use std::fmt::Display;
use std::path::Path;
use std::sync::OnceLock;

use openssl::error::ErrorStack;
use openssl::pkcs12::{ParsedPkcs12_2, Pkcs12};
use openssl::pkey::{PKey, Private};
use openssl::provider::Provider;
use openssl::x509::{X509, X509VerifyResult};

use super::identity::Identity;
use super::{jks, pkcs12};
use crate::client::{ClientError, Secret, Tls};

/// What [`Tls`] refers to, as the PEM text that librdkafka takes. The key is not encrypted.
pub struct TlsPem {
    pub ca: Option<String>,
    pub cert: Option<String>,
    pub key: Option<String>,
}

/// The contents of one setting.
struct Source<'a> {
    setting: &'a str,
    path: Option<&'a Path>,
    bytes: Vec<u8>,
}

impl Tls {
    /// # Errors
    /// [`ClientError::Config`] for a file or a password that cannot be used.
    pub fn to_pem(&self) -> Result<TlsPem, ClientError> {
        let identity = self.identity()?;
        let key = identity
            .as_ref()
            .map(|identity| identity.key.private_key_to_pem_pkcs8())
            .transpose()
            .map_err(bug)?;
        Ok(TlsPem {
            ca: self.authorities()?.as_deref().map(pem).transpose()?,
            cert: identity.map(|identity| pem(&identity.chain)).transpose()?,
            key: key.map(|key| String::from_utf8_lossy(&key).into_owned()),
        })
    }

    /// The subject of the client's certificate, which is its principal unless `ssl.principal.mapping.rules`
    /// changes it. `None` if there is no usable certificate. Reads and decrypts the key store.
    pub fn subject(&self) -> Option<String> {
        crate::distinguished_name::subject(&self.identity().ok()??.chain.first()?.to_der().ok()?)
    }

    /// The contents of the files and secrets, to detect their rotation without decrypting anything.
    pub fn contents(&self) -> Vec<Option<Vec<u8>>> {
        let files =
            [&self.ca, &self.cert, &self.key, &self.keystore].map(|path| std::fs::read(path.as_ref()?).ok());
        let secrets = [&self.ca_password, &self.key_password, &self.keystore_password];
        let inline = [&self.inline.ca, &self.inline.cert, &self.inline.key];
        let secrets = secrets.into_iter().chain(inline);
        files
            .into_iter()
            .chain(secrets.map(|secret| Some(secret.as_ref()?.reveal().ok()?.into_bytes())))
            .collect()
    }

    /// `None` for the system's authorities.
    pub(super) fn authorities(&self) -> Result<Option<Vec<X509>>, ClientError> {
        let source = Source::either("tls.ca", self.ca.as_deref(), self.inline.ca.as_ref())?;
        source.map(|source| source.certificates(reveal(&self.ca_password)?.as_deref())).transpose()
    }

    /// The certificate that expires last comes first, because a key store may still have the one that it
    /// replaced.
    pub(super) fn identities(&self) -> Result<Vec<Identity>, ClientError> {
        let key_password = reveal(&self.key_password)?;
        if let Some(path) = &self.keystore {
            let password = reveal(&self.keystore_password)?;
            let mut all = Source::file("tls.keystore", path)?
                .identities(password.as_deref(), key_password.as_deref())?;
            all.sort_by(|a, b| {
                let [a, b] = [a, b].map(|identity| identity.chain.first().map(|own| own.not_after()));
                b.partial_cmp(&a).unwrap_or(std::cmp::Ordering::Equal)
            });
            return Ok(all);
        }
        let cert = Source::either("tls.cert", self.cert.as_deref(), self.inline.cert.as_ref())?;
        let key = Source::either("tls.key", self.key.as_deref(), self.inline.key.as_ref())?;
        let (Some(cert), Some(key)) = (cert, key) else { return Ok(Vec::new()) };
        Ok(vec![Identity { chain: cert.certificates(None)?, key: key.pem_key(key_password.as_deref())? }])
    }
}

/// The certificates in the file that `setting` names.
pub(in crate::client) fn read_authorities(
    setting: &str,
    path: &Path,
    password: Option<&Secret>,
) -> Result<Vec<X509>, ClientError> {
    Source::file(setting, path)?.certificates(password.map(Secret::reveal).transpose()?.as_deref())
}

impl<'a> Source<'a> {
    /// The file, or all files of a directory.
    fn file(setting: &'a str, path: &'a Path) -> Result<Source<'a>, ClientError> {
        let mut source = Source { setting, path: Some(path), bytes: Vec::new() };
        source.bytes = match std::fs::read_dir(path) {
            Ok(entries) => entries
                .flatten()
                .flat_map(|entry| std::fs::read(entry.path()))
                .collect::<Vec<_>>()
                .join(&b'\n'),
            Err(_) => std::fs::read(path).map_err(|error| source.unusable(error))?,
        };
        Ok(source)
    }

    fn either(
        setting: &'a str,
        path: Option<&'a Path>,
        inline: Option<&Secret>,
    ) -> Result<Option<Source<'a>>, ClientError> {
        match (path, inline) {
            (Some(path), _) => Source::file(setting, path).map(Some),
            (None, Some(text)) => Ok(Some(Source { setting, path, bytes: text.reveal()?.into_bytes() })),
            (None, None) => Ok(None),
        }
    }

    fn certificates(&self, password: Option<&str>) -> Result<Vec<X509>, ClientError> {
        let certificates = if self.is_jks() {
            let store = self.jks(password)?;
            let own = store.keys.iter().filter_map(|key| key.chain.first());
            self.decode(store.trusted.iter().chain(own))?
        } else if let Ok(store) = Pkcs12::from_der(&self.bytes) {
            let ParsedPkcs12_2 { cert, ca, .. } = self.decrypt(&store, password)?;
            cert.into_iter().chain(ca.into_iter().flatten()).collect()
        } else if let Ok(certificate) = X509::from_der(&self.bytes) {
            vec![certificate]
        } else {
            let blocks = self.pem_blocks(|label| label.ends_with("CERTIFICATE"));
            let each = blocks.iter().map(|block| X509::from_pem(block.as_bytes()));
            each.collect::<Result<_, _>>().map_err(|_| self.unusable("a certificate is malformed"))?
        };
        if certificates.is_empty() {
            Err(self.unusable("it contains no certificate"))
        } else {
            Ok(certificates)
        }
    }

    fn is_jks(&self) -> bool {
        self.bytes.starts_with(&jks::MAGIC) || self.bytes.starts_with(&jks::JCEKS_MAGIC)
    }

    /// As in Java, a JKS or PKCS#12 file may have any number of keys.
    fn identities(
        &self,
        password: Option<&str>,
        key_password: Option<&str>,
    ) -> Result<Vec<Identity>, ClientError> {
        if self.is_jks() {
            let store = self.jks(password)?;
            if !store.keys.is_empty() && self.bytes.starts_with(&jks::JCEKS_MAGIC) {
                let fix = "convert it with `keytool -importkeystore -deststoretype PKCS12`";
                return Err(self.error("Towpath does not support `ssl.keystore.type` JCEKS", fix.to_owned()));
            }
            let each = store.keys.iter().map(|entry| {
                let key = entry
                    .decrypt(key_password.or(password).unwrap_or_default())
                    .ok_or_else(|| self.key_locked())?;
                let key =
                    PKey::private_key_from_pkcs8(&key).map_err(|_| self.unusable("the key is malformed"))?;
                Ok(Identity { chain: self.decode(entry.chain.iter())?, key })
            });
            return each.collect();
        }
        let Ok(store) = Pkcs12::from_der(&self.bytes) else {
            return Ok(vec![Identity {
                chain: self.certificates(None)?,
                key: self.pem_key(key_password.or(password))?,
            }]);
        };
        let password = password.or(key_password);
        let encrypted = pkcs12::encrypted_keys(&self.bytes).unwrap_or_default();
        let decrypt = |key: &[u8], password: Option<&str>| {
            let password = password.filter(|password| !password.contains('\0')).unwrap_or_default();
            with_old_ciphers(|| PKey::private_key_from_pkcs8_passphrase(key, password.as_bytes())).ok()
        };
        let ParsedPkcs12_2 { pkey, cert, ca } = self.decrypt(&store, password).map_err(|error| {
            if key_password != password && encrypted.iter().any(|key| decrypt(key, key_password).is_some()) {
self.locked("Towpath does not support a PKCS#12 file whose `ssl.key.password` differs from its password")
} else {
error
}
        })?;
        let certificates: Vec<X509> = cert.into_iter().chain(ca.into_iter().flatten()).collect();
        let keys = pkey.into_iter().chain(encrypted.iter().skip(1).filter_map(|key| decrypt(key, password)));
        Ok(keys.filter_map(|key| with_chain(key, certificates.clone())).collect())
    }

    fn pem_key(&self, password: Option<&str>) -> Result<PKey<Private>, ClientError> {
        let block = self.pem_blocks(|label| label.ends_with("PRIVATE KEY")).into_iter().next();
        let block = block.ok_or_else(|| self.unusable("it contains no private key"))?;
        let is_encrypted = block.contains("ENCRYPTED");
        // Always with a password: without one, OpenSSL prompts on the terminal.
        let password = password.unwrap_or_default().as_bytes();
        let read = || {
            PKey::private_key_from_pem_callback(block.as_bytes(), |buffer| {
                Ok(buffer
                    .get_mut(..password.len())
                    .map(|start| start.copy_from_slice(password))
                    .map_or(0, |()| password.len()))
            })
        };
        if is_encrypted {
            with_old_ciphers(read).map_err(|_| self.key_locked())
        } else {
            read().map_err(|_| self.unusable("the key is malformed"))
        }
    }

    fn jks(&self, password: Option<&str>) -> Result<jks::KeyStore<'_>, ClientError> {
        jks::parse(&self.bytes, password).map_err(|why| match why {
            jks::Unreadable::Damaged => self.unusable("the JKS file is damaged"),
            jks::Unreadable::WrongPassword => self.locked("the password is wrong"),
        })
    }

    fn decrypt(&self, store: &Pkcs12, password: Option<&str>) -> Result<ParsedPkcs12_2, ClientError> {
        let password = password.unwrap_or_default();
        let parsed = (!password.contains('\0')).then(|| with_old_ciphers(|| store.parse2(password)).ok());
        parsed.flatten().ok_or_else(|| self.locked("the password is missing or wrong"))
    }

    fn decode<'d>(&self, encoded: impl Iterator<Item = &'d &'d [u8]>) -> Result<Vec<X509>, ClientError> {
        let each = encoded.map(|der| X509::from_der(der));
        each.collect::<Result<_, _>>().map_err(|_| self.unusable("a certificate is malformed"))
    }

    /// The PEM blocks with a wanted label, with their line breaks restored: continuation lines of a
    /// properties file lose them.
    fn pem_blocks(&self, is_wanted: fn(&str) -> bool) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.bytes);
        let blocks = text.split("-----BEGIN ").skip(1).filter_map(|block| {
            let (label, rest) = block.split_once("-----").filter(|(label, _)| is_wanted(label))?;
            let body = rest.split_once("-----END ").map_or("", |(body, _)| body);
            // The headers of a key that is encrypted in OpenSSL's traditional format.
            let (headers, data): (Vec<_>, Vec<_>) =
                body.lines().map(str::trim).partition(|line| line.contains(':'));
            let data: Vec<char> = data.concat().chars().filter(|c| !c.is_whitespace()).collect();
            let data: Vec<String> = data.chunks(64).map(String::from_iter).collect();
            let headers = if headers.is_empty() { String::new() } else { headers.join("\n") + "\n\n" };
            Some(format!("-----BEGIN {label}-----\n{headers}{}\n-----END {label}-----\n", data.join("\n")))
        });
        blocks.collect()
    }

    fn unusable(&self, why: impl Display) -> ClientError {
        let formats =
            if ["tls.cert", "tls.key"].contains(&self.setting) { "PEM" } else { "PEM, PKCS#12 or JKS" };
        self.error(why, format!("set `{}` to a readable {formats} file", self.setting))
    }

    fn locked(&self, why: &str) -> ClientError {
        let fix = match self.setting {
            "tls.ca" => "set `tls.ca_password` (ssl.truststore.password) to the trust store's password",
            "tls.keystore" => {
                "set `tls.keystore_password` (ssl.keystore.password) to the key store's password"
            }
            "sasl.oauth.ca" => "set `sasl.oauth.ca_password` to the trust store's password",
            "tls.cert" => "name a PKCS#12 or JKS file in `tls.keystore` instead",
            _ => "export the certificates to a PEM file with `keytool -list -rfc`",
        };
        self.error(why, fix.to_owned())
    }

    fn key_locked(&self) -> ClientError {
        let fix = "set `tls.key_password` (ssl.key.password) to the key's password";
        self.error("the key is encrypted, and its password is missing or wrong", fix.to_owned())
    }

    fn error(&self, why: impl Display, fix: String) -> ClientError {
        let place = self.path.map_or("in the properties file".into(), Path::to_string_lossy);
        ClientError::config(format!("{} {place} cannot be used: {why}", self.setting), fix)
    }
}

/// The certificates of a PKCS#12 file are in no order, and may include unrelated authorities.
fn with_chain(key: PKey<Private>, mut others: Vec<X509>) -> Option<Identity> {
    let own = others.iter().position(|one| one.public_key().is_ok_and(|public| public.public_eq(&key)))?;
    let mut chain = vec![others.swap_remove(own)];
    while let Some(last) = chain.last().filter(|last| last.issued(last) != X509VerifyResult::OK)
        && let Some(issuer) = others.iter().position(|other| other.issued(last) == X509VerifyResult::OK)
    {
        chain.push(others.swap_remove(issuer));
    }
    Some(Identity { chain, key })
}

/// Repeats a failed decryption with OpenSSL's legacy provider: Java 8 and OpenSSL 1 encrypt PKCS#12 files
/// with RC2.
fn with_old_ciphers<T>(decrypt: impl Fn() -> Result<T, ErrorStack>) -> Result<T, ErrorStack> {
    static LEGACY: OnceLock<Option<Provider>> = OnceLock::new();
    let result = decrypt().or_else(|_| {
        LEGACY.get_or_init(|| Provider::try_load(None, "legacy", true).ok());
        decrypt()
    });
    // OpenSSL leaves entries in the thread's error queue, which librdkafka would report as its own.
    drop(ErrorStack::get());
    result
}

fn reveal(secret: &Option<Secret>) -> Result<Option<String>, ClientError> {
    secret.as_ref().map(Secret::reveal).transpose()
}

pub(in crate::client) fn pem(certificates: &[X509]) -> Result<String, ClientError> {
    let each = certificates.iter().map(|certificate| certificate.to_pem()).collect::<Result<Vec<_>, _>>();
    Ok(String::from_utf8_lossy(&each.map_err(bug)?.concat()).into_owned())
}

pub(super) fn bug(error: impl Display) -> ClientError {
    ClientError::config(format!("TLS cannot be set up: {error}"), "report this as a bug")
}
