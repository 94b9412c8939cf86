//! `tls.legacy_certificates` on both sides of a connection: what it accepts, and what it still rejects.

use std::path::PathBuf;

use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::extension::{BasicConstraints, ExtendedKeyUsage, SubjectAlternativeName};
use openssl::x509::{X509, X509Builder, X509NameBuilder};
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;
use towpath_env::Env;
use towpath_wire::client::{self, Client, Protocol, Security, Tls};

use super::*;
use crate::broker::tests::warnings;
use crate::config::ListenerConfig;
use crate::{Broker, BrokerConfig};

const SETTING: &str = "`tls.legacy_certificates: true`";

/// A certificate with its key and the certificates above it, except the root.
#[derive(Clone)]
struct Identity {
    chain: Vec<X509>,
    key: PKey<Private>,
}

/// How a certificate is made.
#[derive(Clone, Copy)]
struct Recipe {
    is_version_3: bool,
    is_authority: bool,
    is_for_clients_only: bool,
    alternative_name: Option<&'static str>,
    has_expired: bool,
    has_rsa_key: bool,
    is_signed_with_sha1: bool,
}

/// The old recipe: version 1, without extensions.
const V1: Recipe = Recipe {
    is_version_3: false,
    is_authority: false,
    is_for_clients_only: false,
    alternative_name: None,
    has_expired: false,
    has_rsa_key: false,
    is_signed_with_sha1: false,
};
const V3: Recipe = Recipe { is_version_3: true, ..V1 };
const AUTHORITY: Recipe = Recipe { is_authority: true, ..V3 };

impl Recipe {
    fn issue(self, common_name: &str, issuer: Option<&Identity>) -> Identity {
        let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
        let key = if self.has_rsa_key {
            PKey::from_rsa(Rsa::generate(2_048).unwrap()).unwrap()
        } else {
            PKey::from_ec_key(EcKey::generate(&curve).unwrap()).unwrap()
        };
        let mut name = X509NameBuilder::new().unwrap();
        name.append_entry_by_nid(Nid::COMMONNAME, common_name).unwrap();
        let name = name.build();
        let mut builder = X509Builder::new().unwrap();
        builder.set_version(if self.is_version_3 { 2 } else { 0 }).unwrap();
        builder.set_subject_name(&name).unwrap();
        builder.set_issuer_name(issuer.map_or(&name, |issuer| issuer.chain[0].subject_name())).unwrap();
        builder.set_pubkey(&key).unwrap();
        builder.set_not_before(&Asn1Time::from_unix(0).unwrap()).unwrap();
        let end = if self.has_expired { Asn1Time::from_unix(1) } else { Asn1Time::days_from_now(1) };
        builder.set_not_after(&end.unwrap()).unwrap();
        if self.is_authority {
            builder.append_extension(BasicConstraints::new().ca().build().unwrap()).unwrap();
        }
        if self.is_for_clients_only {
            builder.append_extension(ExtendedKeyUsage::new().client_auth().build().unwrap()).unwrap();
        }
        if let Some(host) = self.alternative_name {
            let names = SubjectAlternativeName::new().dns(host).build(&builder.x509v3_context(None, None));
            builder.append_extension(names.unwrap()).unwrap();
        }
        let digest = if self.is_signed_with_sha1 { MessageDigest::sha1() } else { MessageDigest::sha256() };
        builder.sign(issuer.map_or(&key, |issuer| &issuer.key), digest).unwrap();
        let above = issuer.iter().flat_map(|issuer| &issuer.chain);
        let above =
            above.filter(|one| one.subject_name().to_der().unwrap() != one.issuer_name().to_der().unwrap());
        Identity { chain: [builder.build()].into_iter().chain(above.cloned()).collect(), key }
    }
}

impl Identity {
    fn der(&self) -> Vec<CertificateDer<'static>> {
        self.chain.iter().map(|certificate| certificate.to_der().unwrap().into()).collect()
    }

    /// Does not check that the key belongs to the certificate.
    fn resolver(&self) -> Arc<SingleCertAndKey> {
        let key = PrivateKeyDer::Pkcs8(self.key.private_key_to_pkcs8().unwrap().into());
        let key = default_provider().key_provider.load_private_key(key).unwrap();
        Arc::new(CertifiedKey::new(self.der(), key).into())
    }

    /// The paths of the certificate and of the key.
    fn write(&self, folder: &TempDir, name: &str) -> (PathBuf, PathBuf) {
        let paths = (folder.path().join(format!("{name}.pem")), folder.path().join(format!("{name}.key")));
        let chain: Vec<u8> =
            self.chain.iter().flat_map(|certificate| certificate.to_pem().unwrap()).collect();
        std::fs::write(&paths.0, chain).unwrap();
        std::fs::write(&paths.1, self.key.private_key_to_pem_pkcs8().unwrap()).unwrap();
        paths
    }
}

/// One TLS handshake between two legacy verifiers that trust `authority`. Returns the error of the side that
/// rejected the other.
async fn handshake(
    authority: &Identity,
    server: &Identity,
    client: &Identity,
    version: &'static SupportedProtocolVersion,
) -> Result<(), rustls::Error> {
    let (provider, trusted) = (Arc::new(default_provider()), &authority.der()[..1]);
    let mut roots = RootCertStore::empty();
    roots.add(trusted[0].clone()).unwrap();
    let roots = Arc::new(roots);
    let clients =
        WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build().unwrap();
    let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build().unwrap();
    let acceptor = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_client_cert_verifier(Arc::new(LegacyVerifier::new(clients, trusted).unwrap()))
        .with_cert_resolver(server.resolver());
    let connector = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(LegacyVerifier::new(servers, trusted).unwrap()))
        .with_client_cert_resolver(client.resolver());
    let (near, far) = tokio::io::duplex(64 << 10);
    let (connected, accepted) = tokio::join!(
        TlsConnector::from(Arc::new(connector)).connect("kafka.example.test".try_into().unwrap(), near),
        TlsAcceptor::from(Arc::new(acceptor)).accept(far),
    );
    let errors: Vec<io::Error> = [connected.err(), accepted.err()].into_iter().flatten().collect();
    if errors.is_empty() {
        return Ok(());
    }
    let mut causes = errors.iter().filter_map(|error| error.get_ref()?.downcast_ref::<rustls::Error>());
    Err(causes.find(|cause| matches!(cause, rustls::Error::InvalidCertificate(_))).unwrap().clone())
}

#[tokio::test]
async fn old_certificates_of_a_trusted_authority_are_accepted() {
    let root = AUTHORITY.issue("root", None);
    let (old_root, intermediate) = (V1.issue("old root", None), AUTHORITY.issue("intermediate", Some(&root)));
    for (recipe, host, issuer, trusted) in [
        (V1, "kafka.example.test", &root, &root),
        (Recipe { has_rsa_key: true, ..V1 }, "kafka.example.test", &root, &root),
        (V1, "*.example.test", &root, &root),
        (V1, "kafka.example.test", &old_root, &old_root),
        (V1, "kafka.example.test", &intermediate, &root),
        (V1, "kafka.example.test", &intermediate, &intermediate),
        (V3, "kafka.example.test", &root, &root),
        (Recipe { alternative_name: Some("kafka.example.test"), ..V3 }, "other", &root, &root),
    ] {
        let identity = recipe.issue(host, Some(issuer));
        for version in [&TLS12, &TLS13] {
            assert_eq!(
                handshake(trusted, &identity, &identity, version).await,
                Ok(()),
                "{:?}",
                identity.chain
            );
        }
    }
}

#[tokio::test]
async fn chain_validity_and_key_of_an_old_certificate_are_verified_on_both_sides() {
    let (root, host) = (AUTHORITY.issue("root", None), "kafka.example.test");
    let good = V1.issue(host, Some(&root));
    for (wrong, reason) in [
        (V1.issue(host, None), "UnknownIssuer"),
        (V1.issue(host, Some(&AUTHORITY.issue("another root", None))), "UnknownIssuer"),
        (V1.issue(host, Some(&AUTHORITY.issue("root", None))), "BadSignature"),
        // Version 1 has no basic constraints: an application's certificate must not count as an authority.
        (V1.issue(host, Some(&V1.issue("application", Some(&root)))), "invalid CA"),
        (Recipe { has_expired: true, ..V1 }.issue(host, Some(&root)), "Expired"),
        (Recipe { is_signed_with_sha1: true, ..V1 }.issue(host, Some(&root)), "too weak"),
        (Identity { key: root.key.clone(), ..good.clone() }, "BadSignature"),
    ] {
        for version in [&TLS12, &TLS13] {
            for (server, client) in [(&wrong, &good), (&good, &wrong)] {
                let error = format!("{:?}", handshake(&root, server, client, version).await.unwrap_err());
                assert!(error.contains(reason), "{reason}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn name_and_purpose_of_an_old_server_certificate_are_verified() {
    let (root, host) = (AUTHORITY.issue("root", None), "kafka.example.test");
    let client = V1.issue("ranker", Some(&root));
    for (recipe, common_name, reason) in [
        (V1, "other.example.test", "NotValidForName"),
        (V1, "k*.example.test", "NotValidForName"),
        (V3, "other.example.test", "NotValidForName"),
        (Recipe { alternative_name: Some("other.example.test"), ..V3 }, host, "NotValidForName"),
        (Recipe { is_for_clients_only: true, ..V3 }, host, "InvalidPurpose"),
    ] {
        let server = recipe.issue(common_name, Some(&root));
        let error = format!("{:?}", handshake(&root, &server, &client, &TLS13).await.unwrap_err());
        assert!(error.contains(reason), "{common_name}: {error}");
    }
}

/// The files of an authority, of a broker at `localhost` and of the client `ranker`.
struct Estate {
    folder: TempDir,
    listener: TlsFiles,
    client: Tls,
}

impl Estate {
    fn new(broker: Recipe, client: Recipe) -> Estate {
        let (folder, root) = (tempfile::tempdir().unwrap(), AUTHORITY.issue("root", None));
        let ca = Some(root.write(&folder, "ca").0);
        let (certificate, key) = broker.issue("localhost", Some(&root)).write(&folder, "broker");
        let listener = TlsFiles {
            certificate,
            key,
            client_ca: ca.clone(),
            client_auth: None,
            legacy_certificates: true,
        };
        let (cert, key) = client.issue("ranker", Some(&root)).write(&folder, "ranker");
        let client =
            Tls { ca, cert: Some(cert), key: Some(key), legacy_certificates: true, ..Tls::default() };
        Estate { folder, listener, client }
    }

    /// Starts the broker and connects to it. The error is the client's.
    async fn connect(&self, host: &str) -> Result<(), String> {
        let listener = ListenerConfig {
            name: "TLS".to_owned(),
            address: ([127, 0, 0, 1], 0).into(),
            advertised: Some((host.to_owned(), 0)),
            protocol: Protocol::Ssl,
            tls: Some(self.listener.clone()),
            mechanisms: None,
        };
        let data = self.folder.path().join("data");
        let config = BrokerConfig { listeners: vec![listener], data, ..BrokerConfig::default() };
        let broker = Broker::start(config, Env::real()).await.unwrap();
        let security = Security { protocol: Protocol::Ssl, sasl: None, tls: Some(self.client.clone()) };
        let address = format!("{host}:{}", broker.address_of("TLS").unwrap().port());
        let connected = Client::connect(client::ClientConfig::new(&address, security), Env::real()).await;
        broker.stop().await;
        connected.map(drop).map_err(|error| format!("{error}; fix: {}", error.fix().unwrap()))
    }
}

#[tokio::test]
async fn the_client_names_the_setting_for_an_old_broker_certificate_and_connects_with_it() {
    for recipe in [V1, V3] {
        let mut estate = Estate::new(recipe, V3);
        estate.connect("localhost").await.unwrap();
        let error = estate.connect("127.0.0.1").await.unwrap_err();
        assert!(error.contains("`tls.server_name`") && !error.contains(SETTING), "{error}");
        estate.client.legacy_certificates = false;
        let error = estate.connect("localhost").await.unwrap_err();
        assert!(error.contains(SETTING), "{error}");
    }
}

#[tokio::test]
async fn both_sides_name_the_setting_for_an_old_client_certificate_and_connect_with_it() {
    let mut estate = Estate::new(Recipe { alternative_name: Some("localhost"), ..V3 }, V1);
    estate.connect("localhost").await.unwrap();
    let certificate = X509::from_pem(&std::fs::read(estate.client.cert.as_ref().unwrap()).unwrap()).unwrap();
    assert_eq!(distinguished_name::subject(&certificate.to_der().unwrap()).as_deref(), Some("CN=ranker"));

    estate.listener.legacy_certificates = false;
    let (_guard, log) = warnings();
    estate.connect("localhost").await.unwrap_err();
    let logged = std::fs::read_to_string(log.path()).unwrap();
    assert!(logged.contains("version 1") && logged.contains(SETTING), "{logged}");

    estate.client.legacy_certificates = false;
    let error = estate.connect("localhost").await.unwrap_err();
    assert!(error.contains("ranker.pem") && error.contains(SETTING), "{error}");
}

#[tokio::test]
async fn the_setting_needs_an_explicit_authority_and_keeps_client_certificates_required() {
    let mut estate = Estate::new(V1, V1);
    (estate.client.cert, estate.client.key) = (None, None);
    assert!(estate.connect("localhost").await.unwrap_err().contains("`tls.cert`"));
    estate.client.ca = None;
    assert!(estate.connect("localhost").await.unwrap_err().contains("`tls.ca`"));
}

#[test]
fn a_servers_own_old_certificate_needs_the_setting_and_the_right_key() {
    let Estate { folder: _folder, listener, client } = Estate::new(V1, V1);
    let error_of = |files| ServerTls::open(files, Arc::default()).err().unwrap().to_string();
    let error = error_of(TlsFiles { legacy_certificates: false, ..listener.clone() });
    assert!(error.contains("version 1") && error.contains(SETTING), "{error}");
    let error = error_of(TlsFiles { key: client.key.unwrap(), ..listener.clone() });
    assert!(error.contains("do not match"), "{error}");

    // HTTPS has no such setting.
    let files = towpath_http::TlsFiles { certificate: listener.certificate, key: listener.key };
    let error = Certificate::open(files).err().unwrap().to_string();
    assert!(
        error.contains("version 1") && error.contains("subjectAltName") && !error.contains(SETTING),
        "{error}"
    );
}
