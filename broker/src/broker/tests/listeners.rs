//! Logins through listeners with TLS and SASL, by the raw client.

use std::path::PathBuf;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    date_time_ymd,
};
use towpath_wire::client::{
    Client, ClientConfig, ClientError, Mechanism, Protocol, Sasl, Secret, Security, Tls, To,
};

use super::*;
use crate::config::{ListenerConfig, TlsFiles};
use crate::security::{PrincipalMapping, ServerTls};

/// A certificate authority with a folder for its PEM files, and for the broker's data.
struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), issuer.pem()).unwrap();
        let authority = Authority { issuer, folder };
        authority.write("broker", false);
        authority
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a certificate of `name` for localhost, and its key.
    fn write(&self, name: &str, has_expired: bool) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "example");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if has_expired {
            params.not_after = date_time_ymd(2020, 1, 1);
        }
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
        std::fs::write(self.path(&format!("{name}.pem")), certificate.pem()).unwrap();
    }

    fn tls(&self) -> TlsFiles {
        TlsFiles {
            certificate: self.path("broker.pem"),
            key: self.path("broker.key"),
            client_ca: None,
            client_auth: None,
            legacy_certificates: false,
        }
    }

    /// A broker whose only user is alice, with one listener of each protocol, named by it.
    async fn broker(&self, change: impl FnOnce(&mut BrokerConfig)) -> Broker {
        let listener = |protocol: Protocol| ListenerConfig {
            name: protocol.to_string(),
            address: "127.0.0.1:0".parse().unwrap(),
            advertised: Some(("localhost".to_owned(), 0)),
            protocol,
            tls: protocol.is_tls().then(|| self.tls()),
            mechanisms: None,
        };
        let mut mutual = listener(Protocol::Ssl);
        mutual.tls = Some(TlsFiles { client_ca: Some(self.path("ca.pem")), ..self.tls() });
        let mut config = BrokerConfig {
            listeners: vec![
                listener(Protocol::SaslSsl),
                mutual,
                listener(Protocol::SaslPlaintext),
                listener(Protocol::Plaintext),
            ],
            users: [("alice".to_owned(), Secret::Literal("pencil".to_owned()))].into(),
            data: self.path("data"),
            ..BrokerConfig::default()
        };
        change(&mut config);
        Broker::start(config, Env::real()).await.unwrap()
    }
}

/// Connects to the listener of this protocol and asks for the cluster's brokers.
async fn connect(broker: &Broker, security: Security) -> Result<Client, ClientError> {
    let port = broker.address_of(&security.protocol.to_string()).unwrap().port();
    let config = ClientConfig::new(&format!("localhost:{port}"), security).with_request_timeout(PATIENCE);
    let client = Client::connect(config, Env::real()).await?;
    let answer = client.send(To::Any, MetadataRequest::default()).await?;
    assert_eq!(answer.brokers[0].port, i32::from(port), "the listener through which the client came");
    Ok(client)
}

fn with_password(
    authority: &Authority,
    protocol: Protocol,
    mechanism: Mechanism,
    password: &str,
) -> Security {
    let password = Secret::Literal(password.to_owned());
    Security {
        protocol,
        sasl: Some(Sasl::new(mechanism, "alice", password)),
        tls: protocol.is_tls().then(|| Tls { ca: Some(authority.path("ca.pem")), ..Tls::default() }),
    }
}

#[tokio::test]
async fn a_user_logs_in_by_each_mechanism_with_the_right_password_only() {
    let authority = Authority::new();
    let broker = authority.broker(|_| {}).await;
    let (_guard, log) = warnings();
    for (protocol, mechanism) in [
        (Protocol::SaslSsl, Mechanism::ScramSha512),
        (Protocol::SaslSsl, Mechanism::ScramSha256),
        (Protocol::SaslSsl, Mechanism::Plain),
        (Protocol::SaslPlaintext, Mechanism::ScramSha512),
    ] {
        connect(&broker, with_password(&authority, protocol, mechanism, "pencil")).await.unwrap();
        let wrong =
            connect(&broker, with_password(&authority, protocol, mechanism, "hunter2")).await.unwrap_err();
        assert!(matches!(&wrong, ClientError::Authentication { .. }), "{wrong}");
        assert!(wrong.to_string().contains("Authentication failed"), "{wrong}");
    }
    let plain = with_password(&authority, Protocol::SaslPlaintext, Mechanism::Plain, "pencil");
    let refused = connect(&broker, plain).await.unwrap_err();
    assert!(refused.fix().unwrap().contains("SCRAM-SHA-512, SCRAM-SHA-256"), "{refused}");
    let told = std::fs::read_to_string(log.path()).unwrap();
    assert!(told.contains("wrong password for user \"alice\"") && !told.contains("hunter2"), "{told}");
    broker.stop().await;
}

async fn raw(broker: &Broker, protocol: Protocol) -> RawClient {
    let address = broker.address_of(&protocol.to_string()).unwrap();
    RawClient { socket: TcpStream::connect(address).await.unwrap() }
}

/// Logs in by PLAIN and returns the broker's last answer.
async fn log_in(client: &mut RawClient, name: &str) -> Option<SaslAuthenticateResponse> {
    let mechanism = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    assert_eq!(client.call(1, &mechanism).await?.error_code, 0);
    let message = format!("\0{name}\0pencil").into_bytes();
    client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await
}

fn allow_plain(config: &mut BrokerConfig) {
    config.listeners[2].mechanisms = Some(vec![Mechanism::Plain, Mechanism::ScramSha512]);
    config.users.insert("bob".to_owned(), Secret::Literal("pencil".to_owned()));
}

#[tokio::test]
async fn before_its_login_a_client_is_answered_nothing_else() {
    let authority = Authority::new();
    let broker = authority.broker(allow_plain).await;
    let mut client = raw(&broker, Protocol::SaslPlaintext).await;
    assert!(client.call(3, &ApiVersionsRequest::default()).await.is_some());
    assert!(client.call(9, &MetadataRequest::default()).await.is_none());
    // A frame that could be a request only after the login.
    client = raw(&broker, Protocol::SaslPlaintext).await;
    client.send(&(512 * 1024 + 1_i32).to_be_bytes()).await;
    assert_eq!(client.receive().await, None);
    client = raw(&broker, Protocol::SaslPlaintext).await;
    let early = client.call(2, &SaslAuthenticateRequest::default()).await.unwrap();
    assert_eq!(early.error_code, ResponseError::IllegalSaslState.code());

    client = raw(&broker, Protocol::SaslPlaintext).await;
    assert_eq!(log_in(&mut client, "alice").await.unwrap().error_code, 0);
    assert!(client.call(9, &MetadataRequest::default()).await.is_some());
    client = raw(&broker, Protocol::SaslPlaintext).await;
    let refused = log_in(&mut client, "nobody").await.unwrap();
    assert_eq!(refused.error_code, ResponseError::SaslAuthenticationFailed.code());
    assert_eq!(client.receive().await, None, "the connection ends");
    broker.stop().await;
}

#[tokio::test]
async fn no_quota_throttles_clients_before_their_login() {
    use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
    let authority = Authority::new();
    let broker = authority.broker(allow_plain).await;
    let text = StrBytes::from_static_str;
    let everybody = EntityData::default().with_entity_type(text("user")).with_entity_name(None);
    let limit = OpData::default().with_key(text("request_percentage")).with_value(1e-9);
    let entry = EntryData::default().with_entity(vec![everybody]).with_ops(vec![limit]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let altered = raw(&broker, Protocol::Plaintext).await.call(1, &request).await.unwrap();
    assert_eq!(altered.entries[0].error_code, 0);
    let throttles = broker.shared.metrics.quota_throttles.with_label_values(&["request_percentage"]);
    let mut client = raw(&broker, Protocol::SaslPlaintext).await;
    for _ in 0..3 {
        client.call(0, &ApiVersionsRequest::default()).await.unwrap();
    }
    assert_eq!(log_in(&mut client, "alice").await.unwrap().error_code, 0);
    assert_eq!(throttles.get(), 0);
    client.call(0, &ApiVersionsRequest::default()).await.unwrap();
    assert_eq!(throttles.get(), 1);
    broker.stop().await;
}

#[tokio::test]
async fn old_clients_log_in_by_bare_sasl_messages() {
    let authority = Authority::new();
    let broker = authority.broker(allow_plain).await;
    for (password, is_right) in [("pencil", true), ("hunter2", false)] {
        let mut client = raw(&broker, Protocol::SaslPlaintext).await;
        let mechanism = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
        assert_eq!(client.call(0, &mechanism).await.unwrap().error_code, 0);
        let message = format!("\0alice\0{password}");
        client.send(&[&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat()).await;
        assert_eq!(client.receive().await, is_right.then(Bytes::new), "{password}");
        assert_eq!(client.call(9, &MetadataRequest::default()).await.is_some(), is_right);
    }
    broker.stop().await;
}

#[tokio::test]
async fn who_does_not_log_in_is_closed_after_the_time_limit() {
    let authority = Authority::new();
    let broker = authority.broker(|config| config.limits.authentication_timeout_ms = 300).await;
    let (_guard, log) = warnings();
    for protocol in [Protocol::SaslPlaintext, Protocol::SaslSsl] {
        assert_eq!(raw(&broker, protocol).await.receive().await, None);
    }
    let told = std::fs::read_to_string(log.path()).unwrap();
    assert!(told.contains("did not authenticate within 300ms"), "{told}");
    broker.stop().await;
}

#[tokio::test]
async fn who_has_not_logged_in_takes_no_place_of_the_others() {
    let authority = Authority::new();
    let change = |config: &mut BrokerConfig| {
        allow_plain(config);
        (config.limits.connections_max, config.limits.connections_before_login_max) = (2, 2);
    };
    let broker = authority.broker(change).await;
    let mut alice = raw(&broker, Protocol::SaslPlaintext).await;
    assert_eq!(log_in(&mut alice, "alice").await.unwrap().error_code, 0);
    assert!(alice.call(9, &MetadataRequest::default()).await.is_some());
    let _silent = [raw(&broker, Protocol::SaslSsl).await, raw(&broker, Protocol::SaslPlaintext).await];
    assert_eq!(raw(&broker, Protocol::SaslPlaintext).await.receive().await, None, "no room to log in");
    let mut open = raw(&broker, Protocol::Plaintext).await;
    assert!(open.call(9, &MetadataRequest::default()).await.is_some(), "the second of two places");
    assert!(alice.call(9, &MetadataRequest::default()).await.is_some());
    broker.stop().await;
}

#[tokio::test]
async fn a_user_has_so_many_connections_and_others_have_theirs() {
    let authority = Authority::new();
    let change = |config: &mut BrokerConfig| {
        allow_plain(config);
        config.limits.connections_per_principal_max = 1;
    };
    let broker = authority.broker(change).await;
    let (_guard, log) = warnings();
    let mut first = raw(&broker, Protocol::SaslPlaintext).await;
    assert_eq!(log_in(&mut first, "alice").await.unwrap().error_code, 0);
    assert!(first.call(9, &MetadataRequest::default()).await.is_some());
    let mut second = raw(&broker, Protocol::SaslPlaintext).await;
    log_in(&mut second, "alice").await;
    assert_eq!(second.receive().await, None);
    let mut other = raw(&broker, Protocol::SaslPlaintext).await;
    assert_eq!(log_in(&mut other, "bob").await.unwrap().error_code, 0);
    assert!(other.call(9, &MetadataRequest::default()).await.is_some());
    let told = std::fs::read_to_string(log.path()).unwrap();
    assert!(told.contains("limits.connections_per_principal_max"), "{told}");
    broker.stop().await;
}

#[tokio::test]
async fn a_session_ends_unless_its_client_authenticates_again_as_the_same_user() {
    let authority = Authority::new();
    // The client logs in again in the last 15 % of a session, which a busy machine must not miss.
    let lifetime = Duration::from_secs(4);
    let change = |config: &mut BrokerConfig| {
        allow_plain(config);
        config.connections_max_reauth_ms = lifetime.as_millis() as u64;
    };
    let broker = authority.broker(change).await;
    let (mut silent, mut other) =
        (raw(&broker, Protocol::SaslPlaintext).await, raw(&broker, Protocol::SaslPlaintext).await);
    assert_eq!(log_in(&mut silent, "alice").await.unwrap().session_lifetime_ms, 4_000);
    assert_eq!(log_in(&mut other, "alice").await.unwrap().error_code, 0);
    assert_eq!(log_in(&mut other, "alice").await.unwrap().error_code, 0, "the same user again");
    let refused = log_in(&mut other, "bob").await.unwrap();
    assert!(refused.error_message.unwrap().contains("Cannot change principals"));
    assert_eq!(other.receive().await, None);

    let security = with_password(&authority, Protocol::SaslSsl, Mechanism::ScramSha512, "pencil");
    let client = connect(&broker, security).await.unwrap();
    let connection = client.connection(To::Any).await.unwrap();
    let env = Env::real();
    while env.elapsed() < lifetime {
        connection.send(MetadataRequest::default()).await.unwrap();
    }
    connection.send(MetadataRequest::default()).await.unwrap();
    assert!(silent.call(9, &MetadataRequest::default()).await.is_none(), "its session has ended");
    broker.stop().await;
}

#[tokio::test]
async fn a_renewed_certificate_is_used_without_a_restart() {
    let authority = Authority::new();
    authority.write("broker", true);
    let broker = authority.broker(|_| {}).await;
    let (_guard, log) = warnings();
    let security = || with_password(&authority, Protocol::SaslSsl, Mechanism::ScramSha512, "pencil");
    let refused = connect(&broker, security()).await.unwrap_err();
    assert_eq!(refused.fix(), Some("renew the broker's certificate"), "{refused}");
    let logged = async {
        while !std::fs::read_to_string(log.path()).unwrap().contains("renew tls.certificate") {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, logged).await.expect("the broker's log says the same");
    authority.write("broker", false);
    let renewed = async { while connect(&broker, security()).await.is_err() {} };
    timeout(PATIENCE, renewed).await.expect("the new certificate is used");
    broker.stop().await;
}

#[tokio::test]
async fn a_listener_with_an_authority_lets_in_only_its_certificates() {
    let authority = Authority::new();
    let broker = authority.broker(|_| {}).await;
    let with = |name: Option<&str>| {
        let file = |kind: &str| name.map(|name| authority.path(&format!("{name}.{kind}")));
        let tls =
            Tls { ca: Some(authority.path("ca.pem")), cert: file("pem"), key: file("key"), ..Tls::default() };
        Security { protocol: Protocol::Ssl, sasl: None, tls: Some(tls) }
    };
    authority.write("ranker", false);
    authority.write("late", true);
    connect(&broker, with(Some("ranker"))).await.unwrap();
    let (_guard, log) = warnings();
    assert!(matches!(connect(&broker, with(None)).await, Err(ClientError::Tls { .. })));
    let told = std::fs::read_to_string(log.path()).unwrap();
    assert!(told.contains("ssl.keystore.location") && told.contains("127.0.0.1"), "{told}");
    assert!(matches!(connect(&broker, with(Some("late"))).await, Err(ClientError::Tls { .. })));
    broker.stop().await;
}

#[tokio::test]
async fn a_client_certificates_subject_is_its_principal() {
    let authority = Authority::new();
    authority.write("ranker", false);
    let files = TlsFiles { client_ca: Some(authority.path("ca.pem")), ..authority.tls() };
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    let (cert, key) = (Some(authority.path("ranker.pem")), Some(authority.path("ranker.key")));
    let tls = Some(Tls { ca: Some(authority.path("ca.pem")), cert, key, ..Tls::default() });
    for (rules, expected) in [
        ("DEFAULT", Some("User:CN=ranker,O=example")),
        ("RULE:^CN=(.*?),.*$/$1/U", Some("User:RANKER")),
        ("RULE:^OU=.*$/x/", None),
    ] {
        let mapping = Arc::new(PrincipalMapping::parse(rules).unwrap());
        let server = ServerTls::open(files.clone(), mapping).unwrap();
        let security = Security { protocol: Protocol::Ssl, sasl: None, tls: tls.clone() };
        let client = Client::connect(ClientConfig::new(&format!("localhost:{port}"), security), Env::real());
        let client = tokio::spawn(client);
        let (stream, _) = socket.accept().await.unwrap();
        let accepted = server.accept(stream).await;
        client.abort();
        let principal = accepted.map(|(_, principal)| principal.to_string());
        match expected {
            Some(expected) => assert_eq!(principal.as_deref(), Ok(expected)),
            None => assert!(principal.unwrap_err().unwrap().contains("no rule of principal_mapping_rules")),
        }
    }
}
