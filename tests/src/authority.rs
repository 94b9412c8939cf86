//! Certificates for a test's clusters and their clients, as PEM files.

use std::path::{Path, PathBuf};

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

/// An authority whose own certificate is `ca.pem` in its folder.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: PathBuf,
}

impl Authority {
    /// A new authority.
    ///
    /// # Errors
    /// The file system's.
    pub fn new(folder: &Path) -> Result<Authority> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate whose issuer has its own name for self-signed.
        params.distinguished_name.push(DnType::CommonName, "authority of a test");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        std::fs::write(folder.join("ca.pem"), issuer.pem())?;
        Ok(Authority { issuer, folder: folder.to_owned() })
    }

    /// Writes a certificate of `name` for localhost: `NAME.pem` and `NAME.key`, and `NAME.keystore` with
    /// both, as Java wants them.
    ///
    /// # Errors
    /// The file system's.
    pub fn certify(&self, name: &str, has_expired: bool) -> Result<()> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        if has_expired {
            params.not_after = date_time_ymd(2020, 1, 1);
        }
        let (chain, key) = (params.signed_by(&key, &self.issuer)?.pem(), key.serialize_pem());
        for (kind, text) in [("keystore", format!("{key}{chain}")), ("pem", chain), ("key", key)] {
            std::fs::write(self.folder.join(format!("{name}.{kind}")), text)?;
        }
        Ok(())
    }
}
