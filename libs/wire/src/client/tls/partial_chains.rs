//! Trust stores without a root CA, for librdkafka.
//!
//! Java trusts every certificate of a trust store. OpenSSL, as librdkafka configures it, trusts a CA that is
//! not self-signed only if the certificate is marked as trusted, and cannot trust a broker's certificate
//! without its issuer.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use openssl::error::ErrorStack;
use openssl::x509::{X509, X509VerifyResult};
use towpath_env::Problem;

use super::material::bug;
use crate::client::{ClientError, Tls};

/// What `openssl x509 -addtrust serverAuth` appends to a certificate.
const TRUSTED_FOR_SERVERS: &[u8] = b"\x30\x0c\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01";
const FIX: &str = "add the certificate of the brokers' CA to `tls.ca` (ssl.truststore.location)";

#[derive(Default)]
pub struct PartialChains {
    /// `TRUSTED CERTIFICATE` blocks; empty if the trust store needs none.
    pub pem: String,
    /// Present if the blocks trust more than the trust store does.
    pub warning: Option<Problem>,
}

impl Tls {
    /// Uses the chains that brokers have presented to clients with this configuration.
    ///
    /// # Errors
    /// The trust store cannot be read, or librdkafka cannot verify a broker with it.
    pub fn partial_chains(&self) -> Result<PartialChains, ClientError> {
        let trusted = self.authorities()?.unwrap_or_default();
        let has_issuer = |one: &X509| trusted.iter().any(|issuer| issuer.issued(one) == X509VerifyResult::OK);
        let mut anchors: Vec<X509> = trusted.iter().filter(|one| !has_issuer(one)).cloned().collect();
        let mut partial = PartialChains::default();
        for chain in self.handshakes.lock().chains.values() {
            let Some(own) = chain.first().filter(|own| trusted.contains(own)) else { continue };
            if has_signed(own, own) || chain.iter().any(has_issuer) {
                continue;
            }
            // Without host names, every client that has a certificate of the same CA could pose as a broker.
            let verifies_names = !self.skip_hostname_verification && self.server_name.is_none();
            let Some(issuer) = chain.iter().find(|issuer| verifies_names && has_signed(issuer, own)) else {
                let message = "the trust store has the broker's certificate without its CA, which the diff consumer supports only \
                    if the broker sends its CA's certificate and host names are verified";
                return Err(ClientError::config(message, FIX));
            };
            anchors.push(issuer.clone());
            let message = "the trust store has the broker's certificate without its CA; the diff consumer accepts any \
                certificate of that CA for the broker's host name";
            partial.warning = Some(Problem::new(message, FIX));
        }
        for anchor in anchors {
            let mut marked = anchor.to_der().map_err(bug)?;
            marked.extend_from_slice(TRUSTED_FOR_SERVERS);
            let lines: Vec<String> = marked.chunks(48).map(|line| BASE64.encode(line)).collect();
            partial.pem += &format!(
                "-----BEGIN TRUSTED CERTIFICATE-----\n{}\n-----END TRUSTED CERTIFICATE-----\n",
                lines.join("\n")
            );
        }
        Ok(partial)
    }
}

fn has_signed(issuer: &X509, certificate: &X509) -> bool {
    let verified = issuer.public_key().and_then(|key| certificate.verify(&key));
    // A failed verification leaves entries in the thread's error queue, which librdkafka would report as its
    // own.
    drop(ErrorStack::get());
    verified.unwrap_or(false)
}
