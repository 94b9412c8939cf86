//! Chooses the client's certificate as Java's key manager does: by the issuers that the broker requests.

use std::sync::Arc;

use openssl::pkey::{PKey, Private};
use openssl::x509::{X509, X509Name, X509NameRef};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

use crate::client::{ClientError, Tls};

/// The client's certificate chain, starting with its own certificate, and the key.
#[derive(Debug)]
pub(super) struct Identity {
    pub chain: Vec<X509>,
    pub key: PKey<Private>,
}

impl Tls {
    /// The identity that the latest handshake chose. librdkafka takes only one.
    pub(super) fn identity(&self) -> Result<Option<Identity>, ClientError> {
        let mut usable = self.identities()?;
        if usable.len() > 1 {
            usable.retain(|identity| super::certified_key(self, identity).is_ok());
        }
        Ok(usable.into_iter().find(|identity| self.is_requested(identity)))
    }

    /// A broker with `ssl.client.auth=requested` accepts a client without a certificate, but not one with an
    /// unknown certificate.
    fn is_requested(&self, identity: &Identity) -> bool {
        let handshakes = self.handshakes.lock();
        let mut issuers = handshakes.issuers.iter().filter_map(|name| X509Name::from_der(name).ok());
        let has_issued = |issuer: X509Name| {
            let is_same = |name: &X509NameRef| name.try_cmp(&issuer).is_ok_and(|order| order.is_eq());
            identity.chain.iter().any(|one| is_same(one.issuer_name()) || is_same(one.subject_name()))
        };
        // `cert` names one certificate, so the broker gets it and can log why it is rejected.
        self.cert.is_some() || handshakes.issuers.is_empty() || issuers.any(has_issued)
    }
}

#[derive(Debug)]
pub(super) struct KeyManager {
    pub tls: Tls,
    pub keys: Vec<(Identity, Arc<CertifiedKey>)>,
}

impl ResolvesClientCert for KeyManager {
    fn resolve(&self, issuers: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.tls.handshakes.lock().issuers = issuers.iter().map(|name| name.to_vec()).collect();
        self.keys.iter().find(|(identity, _)| self.tls.is_requested(identity)).map(|(_, key)| key.clone())
    }

    fn has_certs(&self) -> bool {
        !self.keys.is_empty()
    }
}
