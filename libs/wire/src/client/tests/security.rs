//! TLS and SASL: what is accepted, what is refused, and with which fix.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use tokio_rustls::TlsAcceptor;
use towpath_env::Env;

use super::mock::{Call, Mock, Reply, answer};
use crate::client::{
    Client, ClientConfig, ClientError, ClientProperties, Mechanism, Protocol, Sasl, Secret, Security, Tls, To,
};

/// A certificate authority with a folder for its PEM files.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: tempfile::TempDir,
}

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL treats a certificate with the name of its issuer as self-signed.
        params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), issuer.pem()).unwrap();
        Authority { issuer, folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Signs a certificate for `name`.
    fn sign(&self, name: &str) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap(), key)
    }

    fn acceptor(&self, name: &str, clients: bool) -> TlsAcceptor {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let (certificate, key) = self.sign(name);
        let builder = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap();
        let builder = if clients {
            let mut roots = RootCertStore::empty();
            roots.add(self.issuer.der().clone()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        } else {
            builder.with_no_client_auth()
        };
        let key = key.serialize_der().try_into().unwrap();
        let config = builder.with_single_cert(vec![certificate.der().clone()], key).unwrap();
        TlsAcceptor::from(Arc::new(config))
    }

    fn trusting(&self) -> Tls {
        Tls { ca: Some(self.path("ca.pem")), ..Tls::default() }
    }
}

/// Connects to `mock` by the name `localhost`.
async fn connect(mock: &Mock, security: Security) -> Result<Client, ClientError> {
    let port = mock.address.rsplit_once(':').unwrap().1;
    mock.connect(ClientConfig { bootstrap: vec![format!("localhost:{port}")], security, ..mock.config() })
        .await
}

fn ssl(tls: Tls) -> Security {
    Security { protocol: Protocol::Ssl, sasl: None, tls: Some(tls) }
}

#[tokio::test]
async fn a_certificate_of_a_trusted_authority_for_the_right_name_is_accepted() {
    let authority = Authority::new();
    let mock = Mock::listen(Some(authority.acceptor("localhost", false)), |_: &Call| None).await;
    connect(&mock, ssl(authority.trusting())).await.unwrap();
}

#[tokio::test]
async fn a_certificate_for_another_name_is_refused_unless_that_name_is_expected() {
    let authority = Authority::new();
    let mock = Mock::listen(Some(authority.acceptor("kafka.test", false)), |_: &Call| None).await;
    let error = connect(&mock, ssl(authority.trusting())).await.unwrap_err();
    assert!(matches!(error, ClientError::Tls { .. }), "{error}");
    assert!(error.fix().unwrap().contains("tls.server_name"));
    let expected = Tls { server_name: Some("kafka.test".to_owned()), ..authority.trusting() };
    connect(&mock, ssl(expected)).await.unwrap();
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_refused() {
    let (authority, other) = (Authority::new(), Authority::new());
    let mock = Mock::listen(Some(authority.acceptor("localhost", false)), |_: &Call| None).await;
    let error = connect(&mock, ssl(other.trusting())).await.unwrap_err();
    assert!(matches!(error, ClientError::Tls { .. }) && error.fix().unwrap().contains("tls.ca"), "{error}");
    assert_eq!(mock.count(ApiKey::ApiVersions), 0);
}

#[tokio::test]
async fn a_client_certificate_is_sent_and_its_absence_is_an_error_with_a_fix() {
    let authority = Authority::new();
    let mock = Mock::listen(Some(authority.acceptor("localhost", true)), |_: &Call| None).await;
    let error = connect(&mock, ssl(authority.trusting())).await.unwrap_err();
    assert!(error.fix().unwrap().contains("tls.cert"), "{error}");

    let (certificate, key) = authority.sign("linker");
    std::fs::write(authority.path("linker.pem"), certificate.pem()).unwrap();
    std::fs::write(authority.path("linker.key"), key.serialize_pem()).unwrap();
    let (cert, key) = (Some(authority.path("linker.pem")), Some(authority.path("linker.key")));
    connect(&mock, ssl(Tls { cert, key, ..authority.trusting() })).await.unwrap();
}

#[tokio::test]
async fn tls_to_a_plaintext_listener_and_plaintext_to_a_tls_listener_name_the_right_protocol() {
    let plaintext = Mock::start(|_: &Call| None).await;
    let authority = Authority::new();
    let error = connect(&plaintext, ssl(authority.trusting())).await.unwrap_err();
    assert!(matches!(error, ClientError::WrongProtocol { .. }), "{error}");
    assert!(error.fix().unwrap().contains("PLAINTEXT"));

    let encrypted = Mock::listen(Some(authority.acceptor("localhost", false)), |_: &Call| None).await;
    let error = connect(&encrypted, Security::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::WrongProtocol { .. }), "{error}");
    assert!(error.fix().unwrap().contains("SSL"));
}

#[tokio::test]
async fn a_listener_that_never_answers_is_worth_another_try() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let config =
        ClientConfig::new(&address, Security::default()).with_request_timeout(Duration::from_millis(200));
    let error = Client::connect(config, Env::real()).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("did not respond within 200 ms"), "{error}");
}

#[tokio::test]
async fn certificate_files_that_cannot_be_read_are_named() {
    let authority = Authority::new();
    let mock = Mock::listen(Some(authority.acceptor("localhost", false)), |_: &Call| None).await;
    for (ca, words) in [("missing.pem", "missing.pem"), ("empty.pem", "no certificate")] {
        std::fs::write(authority.path("empty.pem"), "nothing").unwrap();
        let error = connect(&mock, ssl(Tls { ca: Some(authority.path(ca)), ..Tls::default() })).await;
        let error = error.unwrap_err();
        assert!(matches!(error, ClientError::Config { .. }) && error.to_string().contains(words), "{error}");
    }
}

fn sasl(mechanism: Mechanism, password: &str) -> Security {
    let password = Secret::Literal(password.to_owned());
    let sasl = Sasl::new(mechanism, "alice", password);
    Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None }
}

/// A listener that accepts `message` for PLAIN, and answers a SCRAM proof with a wrong signature.
fn authenticating(message: &'static [u8]) -> impl Fn(&Call) -> Option<Reply> {
    move |call| match call.api {
        ApiKey::SaslHandshake => {
            let wanted = call.read::<SaslHandshakeRequest>().mechanism;
            let offered = ["PLAIN", "SCRAM-SHA-256"].map(StrBytes::from_static_str).to_vec();
            let code = if offered.contains(&wanted) { 0 } else { 33 };
            let response = SaslHandshakeResponse::default().with_error_code(code).with_mechanisms(offered);
            Some(answer::<SaslHandshakeRequest>(call.version, &response))
        }
        ApiKey::SaslAuthenticate => {
            let sent = call.read::<SaslAuthenticateRequest>().auth_bytes;
            let text = String::from_utf8_lossy(&sent).into_owned();
            let response = SaslAuthenticateResponse::default();
            let response = if let Some((_, nonce)) =
                text.split_once(",r=").filter(|_| text.starts_with("n,,"))
            {
                response.with_auth_bytes(Bytes::from(format!("r={nonce}more,s=c2FsdA==,i=4096")))
            } else if text.starts_with("c=") {
                response.with_auth_bytes(Bytes::from_static(b"v=AAAA"))
            } else if *sent == *message {
                response
            } else {
                let words = StrBytes::from_static_str("Authentication failed: Invalid username or password");
                response.with_error_code(58).with_error_message(Some(words))
            };
            Some(answer::<SaslAuthenticateRequest>(call.version, &response))
        }
        _ => None,
    }
}

#[tokio::test]
async fn plain_sends_the_password_and_a_wrong_one_is_refused_without_showing_it() {
    let mock = Mock::start(authenticating(b"\0alice\0right")).await;
    connect(&mock, sasl(Mechanism::Plain, "right")).await.unwrap();
    let error = connect(&mock, sasl(Mechanism::Plain, "hunter2")).await.unwrap_err();
    assert!(matches!(error, ClientError::Authentication { .. }), "{error}");
    let text = format!("{error} {} {error:?}", error.fix().unwrap());
    assert!(
        text.contains("alice") && text.contains("Invalid username") && !text.contains("hunter2"),
        "{text}"
    );
}

#[tokio::test]
async fn a_properties_file_is_read_again_and_a_half_written_one_keeps_the_last_login() {
    let mock = Mock::start(authenticating(b"\0bob\0right")).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |login: &str| {
        let text = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{login}");
        std::fs::write(file.path(), text).unwrap();
    };
    write("sasl.username=alice\nsasl.password=outdated\n");
    let (_, properties) = ClientProperties::resolve(Some(file.path()), "a:1", &Security::default()).unwrap();
    let security = properties.security;
    connect(&mock, security.clone()).await.unwrap_err();

    write("sasl.username=bob\nsasl.password=right\n");
    connect(&mock, security.clone()).await.unwrap();
    assert_eq!(security.sasl.as_ref().unwrap().principal().as_deref(), Some("User:bob"));
    for half_written in ["", "security.protocol=SASL_PLAINTEXT\n"] {
        std::fs::write(file.path(), half_written).unwrap();
        connect(&mock, security.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn an_emptied_password_file_keeps_the_last_password() {
    let mock = Mock::start(authenticating(b"\0alice\0right")).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let sasl = Sasl::new(Mechanism::Plain, "alice", Secret::File(file.path().to_owned()));
    let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
    for contents in ["right", ""] {
        std::fs::write(file.path(), contents).unwrap();
        connect(&mock, security.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn a_certificate_that_is_replaced_before_its_key_keeps_the_last_pair() {
    let authority = Authority::new();
    let mock = Mock::listen(Some(authority.acceptor("localhost", true)), |_: &Call| None).await;
    let (cert, key) = (authority.path("linker.pem"), authority.path("linker.key"));
    let security = ssl(Tls { cert: Some(cert.clone()), key: Some(key.clone()), ..authority.trusting() });
    let (first, first_key) = authority.sign("linker");
    std::fs::write(&cert, first.pem()).unwrap();
    std::fs::write(&key, first_key.serialize_pem()).unwrap();
    connect(&mock, security.clone()).await.unwrap();

    // The listener rejects the new certificate, which shows when the client begins to use it.
    let (second, second_key) = Authority::new().sign("linker");
    std::fs::write(&cert, second.pem()).unwrap();
    connect(&mock, security.clone()).await.unwrap();
    std::fs::write(&key, second_key.serialize_pem()).unwrap();
    connect(&mock, security).await.unwrap_err();
}

#[tokio::test]
async fn a_timeout_during_sasl_is_retriable_and_blames_neither_credentials_nor_protocol() {
    let time_out = async |silent: ApiKey| {
        let usual = authenticating(b"\0alice\0right");
        let script = move |call: &Call| if call.api == silent { Some(Reply::Silence) } else { usual(call) };
        let mock = Mock::start(script).await;
        let config = ClientConfig::new(&mock.address, sasl(Mechanism::Plain, "right"));
        let error = mock.connect(config.with_request_timeout(Duration::from_secs(1))).await.unwrap_err();
        assert!(error.is_retriable() && error.to_string().contains("did not respond within"), "{error}");
    };
    tokio::join!(time_out(ApiKey::SaslHandshake), time_out(ApiKey::SaslAuthenticate));
}

#[tokio::test]
async fn a_token_is_read_for_each_connection_and_a_refusal_is_acknowledged() {
    // Refuses a token as brokers do: the failure follows the client's acknowledgement.
    let mock = Mock::start(|call: &Call| match call.api {
        ApiKey::SaslHandshake => {
            Some(answer::<SaslHandshakeRequest>(call.version, &SaslHandshakeResponse::default()))
        }
        ApiKey::SaslAuthenticate => {
            let response = SaslAuthenticateResponse::default();
            let response = match &*call.read::<SaslAuthenticateRequest>().auth_bytes {
                b"n,,\x01auth=Bearer right\x01\x01" => response,
                b"\x01" => response
                    .with_error_code(58)
                    .with_error_message(Some(StrBytes::from_static_str("acknowledged: invalid_token"))),
                _ => response.with_auth_bytes(Bytes::from_static(br#"{"status":"invalid_token"}"#)),
            };
            Some(answer::<SaslAuthenticateRequest>(call.version, &response))
        }
        _ => None,
    });
    let (mock, token) = (mock.await, tempfile::NamedTempFile::new().unwrap());
    let mut security = sasl(Mechanism::OauthBearer, "");
    security.sasl = Some(Sasl::new(Mechanism::OauthBearer, "alice", Secret::File(token.path().to_owned())));
    let missing = connect(&mock, security.clone()).await.unwrap_err();
    assert!(matches!(missing, ClientError::Config { .. }), "{missing}");
    std::fs::write(token.path(), "hunter2\n").unwrap();
    let error = connect(&mock, security.clone()).await.unwrap_err();
    let text = format!("{error} {} {error:?}", error.fix().unwrap());
    assert!(text.contains("acknowledged: invalid_token") && !text.contains("hunter2"), "{text}");
    std::fs::write(token.path(), "right\n").unwrap();
    connect(&mock, security).await.unwrap();
}

#[tokio::test]
async fn a_scram_server_that_does_not_know_the_password_is_refused() {
    let mock = Mock::start(authenticating(b"")).await;
    let error = connect(&mock, sasl(Mechanism::ScramSha256, "right")).await.unwrap_err();
    assert!(error.to_string().contains("does not know this user's password"), "{error}");
    // No other request was sent on that connection.
    assert_eq!(mock.count(ApiKey::Metadata), 0);
}

#[tokio::test]
async fn a_mechanism_that_is_not_offered_names_those_that_are() {
    let mock = Mock::start(authenticating(b"")).await;
    let error = connect(&mock, sasl(Mechanism::ScramSha512, "right")).await.unwrap_err();
    assert!(error.fix().unwrap().contains("PLAIN, SCRAM-SHA-256"), "{error}");
}

#[tokio::test]
async fn a_listener_without_sasl_and_one_that_demands_it_name_the_right_protocol() {
    let open = Mock::start(|call: &Call| {
        let response = SaslHandshakeResponse::default().with_error_code(34);
        (call.api == ApiKey::SaslHandshake).then(|| answer::<SaslHandshakeRequest>(call.version, &response))
    })
    .await;
    let error = connect(&open, sasl(Mechanism::Plain, "right")).await.unwrap_err();
    assert!(error.fix().unwrap().contains("PLAINTEXT and remove `sasl`"), "{error}");

    let closed = Mock::start(|call: &Call| (call.api == ApiKey::Metadata).then_some(Reply::Close)).await;
    let error = connect(&closed, Security::default()).await.unwrap_err();
    assert!(error.fix().unwrap().contains("SASL_PLAINTEXT"), "{error}");
}

/// A listener whose sessions last `lifetime_ms`, and that refuses every authentication after the first
/// `refusing`.
fn expiring(lifetime_ms: i64, refusing: usize) -> impl Fn(&Call) -> Option<Reply> {
    let authentications = AtomicUsize::new(0);
    move |call| match call.api {
        ApiKey::SaslHandshake => {
            Some(answer::<SaslHandshakeRequest>(call.version, &SaslHandshakeResponse::default()))
        }
        ApiKey::SaslAuthenticate => {
            let refused = authentications.fetch_add(1, Ordering::Relaxed) >= refusing;
            let response = SaslAuthenticateResponse::default()
                .with_session_lifetime_ms(lifetime_ms)
                .with_error_code(if refused { 58 } else { 0 });
            Some(answer::<SaslAuthenticateRequest>(call.version, &response))
        }
        ApiKey::Heartbeat => Some(answer::<HeartbeatRequest>(call.version, &HeartbeatResponse::default())),
        _ => None,
    }
}

#[tokio::test]
async fn a_session_near_its_end_is_reauthenticated_on_the_same_connection_before_the_next_request() {
    let mock = Mock::start(expiring(3_600_000, usize::MAX)).await;
    let connection = connect(&mock, sasl(Mechanism::Plain, "right")).await.unwrap();
    let connection = connection.connection(To::Any).await.unwrap();
    connection.send(HeartbeatRequest::default()).await.unwrap();
    let before = mock.count(ApiKey::SaslAuthenticate);
    connection.set_lifetime(Some(Duration::ZERO));
    // Concurrent requests at the end of the session share one re-authentication.
    let requests = (0..8).map(|_| connection.send(HeartbeatRequest::default()));
    for answered in futures::future::join_all(requests).await {
        answered.unwrap();
    }
    assert_eq!(mock.count(ApiKey::SaslAuthenticate), before + 1);
    let on = mock.calls(ApiKey::Heartbeat)[0].connection;
    assert!(mock.calls(ApiKey::Heartbeat).iter().all(|call| call.connection == on));
    assert_eq!(mock.calls(ApiKey::SaslAuthenticate)[before].connection, on);
}

#[tokio::test]
async fn a_failed_reauthentication_ends_the_connection_before_the_request_is_sent() {
    let mock = Mock::start(expiring(3_600_000, 2)).await;
    let client = connect(&mock, sasl(Mechanism::Plain, "right")).await.unwrap();
    let connection = client.connection(To::Any).await.unwrap();
    connection.set_lifetime(Some(Duration::ZERO));
    let error = connection.send(HeartbeatRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Disconnected { .. }) && error.is_retriable(), "{error}");
    assert!(error.to_string().contains("re-authentication failed"), "{error}");
    assert!(!connection.is_usable());
    assert_eq!(mock.count(ApiKey::Heartbeat), 0);
}

#[tokio::test]
async fn without_hostname_verification_the_authority_is_still_verified() {
    let authority = Authority::new();
    let mock = Mock::listen(Some(authority.acceptor("elsewhere", false)), |_: &Call| None).await;
    let skipping = |trusted: &Authority| ssl(Tls { skip_hostname_verification: true, ..trusted.trusting() });
    connect(&mock, skipping(&authority)).await.unwrap();
    let error = connect(&mock, skipping(&Authority::new())).await.unwrap_err();
    assert!(matches!(error, ClientError::Tls { .. }), "{error}");
}

#[test]
fn a_damaged_key_store_is_an_error_with_a_fix() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let tls = Tls { keystore: Some(file.path().to_owned()), ..Tls::default() };
    // A JKS file with one key entry that claims 4 GiB.
    let jks = [&b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\x01a"[..], &[0; 8], &[0xff; 40]].concat();
    for bytes in (0..=jks.len())
        .map(|end| &jks[..end])
        .chain([&b"\x30\x82\xff\xff"[..], b"-----BEGIN CERTIFICATE-----"])
    {
        std::fs::write(file.path(), bytes).unwrap();
        assert!(tls.to_pem().err().unwrap().fix().unwrap().contains("`tls.keystore`"));
    }
}
