//! Certificates made by the recipe of older Kafka documentation: X.509 version 1, or with the host name only
//! in the common name (CN). Kafka's clients and brokers accept them, and rustls does not.
//!
//! [`LegacyVerifier`] lets rustls verify each certificate first. Only if rustls rejects it for one of these
//! two reasons, or rejects a server's certificate that is itself in the trust store, does OpenSSL verify it
//! again in full: chain, validity, purpose and host name.

use std::sync::Arc;

use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509PurposeId, X509StoreContext, X509VerifyResult};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, InconsistentKeys, OtherError,
    SignatureScheme,
};

/// OpenSSL's level for 112 bits of security. Like rustls, it rejects SHA-1, MD5 and RSA keys of less than
/// 2,048 bits.
const SECURITY_LEVEL: i32 = 2;

/// Whether rustls rejected a certificate because its version is older than X.509 version 3.
pub fn is_old_version(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = error else { return false };
    matches!(cause.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion))
}

fn is_wrong_name(error: &Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(error, Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
}

/// A process's own certificate chain with its key. The certificate may have any version.
///
/// # Errors
/// The key is unusable, or does not belong to the first certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let certified = CertifiedKey::new(chain, default_provider().key_provider.load_private_key(key)?);
    if certified.key.public_key() == Some(public_key(certified.end_entity_cert()?)?) {
        Ok(certified)
    } else {
        Err(InconsistentKeys::KeyMismatch.into())
    }
}

/// Extends a verifier of servers or of clients, so that it also accepts legacy certificates.
#[derive(Debug)]
pub struct LegacyVerifier<V: ?Sized> {
    strict: Arc<V>,
    authorities: Vec<X509>,
    algorithms: WebPkiSupportedAlgorithms,
    accepts_any_host_name: bool,
}

impl<V: ?Sized> LegacyVerifier<V> {
    /// `authorities` are the certificates that `strict` trusts.
    ///
    /// # Errors
    /// One of the authorities is malformed.
    pub fn new(strict: Arc<V>, authorities: &[CertificateDer<'_>]) -> Result<LegacyVerifier<V>, Error> {
        let authorities = authorities.iter().map(parse).collect::<Result<_, _>>()?;
        let algorithms = default_provider().signature_verification_algorithms;
        Ok(LegacyVerifier { strict, authorities, algorithms, accepts_any_host_name: false })
    }

    /// Whether a server's certificate may be for another host. Its chain is verified in any case.
    pub fn with_any_host_name(self, accepts_any_host_name: bool) -> LegacyVerifier<V> {
        LegacyVerifier { accepts_any_host_name, ..self }
    }

    fn verify_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        rules: &X509VerifyParam,
    ) -> Result<(), Error> {
        let certificate = parse(certificate)?;
        // OpenSSL would follow the intermediates past a trusted certificate, to a root that is not trusted.
        let intermediates = if self.authorities.contains(&certificate) { &[][..] } else { intermediates };
        let intermediates = intermediates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let verify = || -> Result<Result<(), X509VerifyResult>, ErrorStack> {
            let mut trusted = X509StoreBuilder::new()?;
            self.authorities.iter().try_for_each(|authority| trusted.add_cert(authority.clone()))?;
            trusted.set_param(rules)?;
            let mut untrusted = Stack::new()?;
            intermediates.into_iter().try_for_each(|intermediate| untrusted.push(intermediate))?;
            X509StoreContext::new()?.init(&trusted.build(), &certificate, &untrusted, |context| {
                Ok(if context.verify_cert()? { Ok(()) } else { Err(context.error()) })
            })
        };
        // A failed verification leaves entries in the thread's error queue, which librdkafka would report as
        // its own.
        let verdict = verify().map_err(other)?;
        drop(ErrorStack::get());
        verdict.map_err(rejection)
    }

    /// In TLS 1.2 a signature scheme does not name the curve, so several algorithms may apply.
    fn verify_tls12_with_key(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(other)?;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_with_key(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }
}

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for LegacyVerifier<V> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.strict.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            Err(error) if is_old_version(&error) || is_wrong_name(&error) => {}
            // Java also trusts a server whose own certificate is in the trust store.
            Err(_) if parse(certificate).is_ok_and(|own| self.authorities.contains(&own)) => {}
            verdict => return verdict,
        }
        let mut rules = rules(X509PurposeId::SSL_SERVER, now).map_err(other)?;
        // OpenSSL follows RFC 6125, as Java does: the CN counts only without DNS names in subjectAltName, and
        // never for an address.
        match name {
            _ if self.accepts_any_host_name => {}
            ServerName::DnsName(host) => {
                rules.set_host(host.as_ref().trim_end_matches('.')).map_err(other)?
            }
            ServerName::IpAddress(address) => rules.set_ip((*address).into()).map_err(other)?,
            _ => return Err(Error::UnsupportedNameType),
        }
        self.verify_chain(certificate, intermediates, &rules).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.strict.verify_tls12_signature(message, certificate, signed) {
            Err(error) if is_old_version(&error) => self.verify_tls12_with_key(message, certificate, signed),
            verdict => verdict,
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.strict.verify_tls13_signature(message, certificate, signed) {
            Err(error) if is_old_version(&error) => self.verify_tls13_with_key(message, certificate, signed),
            verdict => verdict,
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for LegacyVerifier<V> {
    fn offer_client_auth(&self) -> bool {
        self.strict.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.strict.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.strict.verify_client_cert(certificate, intermediates, now) {
            Err(error) if is_old_version(&error) => {}
            verdict => return verdict,
        }
        let rules = rules(X509PurposeId::SSL_CLIENT, now).map_err(other)?;
        self.verify_chain(certificate, intermediates, &rules).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.strict.verify_tls12_signature(message, certificate, signed) {
            Err(error) if is_old_version(&error) => self.verify_tls12_with_key(message, certificate, signed),
            verdict => verdict,
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.strict.verify_tls13_signature(message, certificate, signed) {
            Err(error) if is_old_version(&error) => self.verify_tls13_with_key(message, certificate, signed),
            verdict => verdict,
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

fn rules(purpose: X509PurposeId, now: UnixTime) -> Result<X509VerifyParam, ErrorStack> {
    let mut rules = X509VerifyParam::new()?;
    rules.set_purpose(purpose)?;
    rules.set_time(now.as_secs() as _);
    rules.set_auth_level(SECURITY_LEVEL);
    // As in rustls, each configured authority is a trust anchor, even if it is not self-signed.
    rules.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    rules.set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS);
    Ok(rules)
}

fn parse(certificate: &CertificateDer<'_>) -> Result<X509, Error> {
    X509::from_der(certificate).map_err(|_| CertificateError::BadEncoding.into())
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let key = parse(certificate)?.public_key().and_then(|key| key.public_key_to_der());
    Ok(key.map_err(other)?.into())
}

/// OpenSSL's reason as the error of rustls, which selects the TLS alert and the fix.
fn rejection(reason: X509VerifyResult) -> Error {
    use openssl_sys as code;
    Error::InvalidCertificate(match reason.as_raw() {
        code::X509_V_ERR_CERT_HAS_EXPIRED => CertificateError::Expired,
        code::X509_V_ERR_CERT_NOT_YET_VALID => CertificateError::NotValidYet,
        code::X509_V_ERR_HOSTNAME_MISMATCH | code::X509_V_ERR_IP_ADDRESS_MISMATCH => {
            CertificateError::NotValidForName
        }
        code::X509_V_ERR_CERT_SIGNATURE_FAILURE => CertificateError::BadSignature,
        code::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
        | code::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
        | code::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
        | code::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN => CertificateError::UnknownIssuer,
        _ => return other(reason),
    })
}

fn other(cause: impl std::error::Error + Send + Sync + 'static) -> Error {
    CertificateError::Other(OtherError(Arc::new(cause))).into()
}
