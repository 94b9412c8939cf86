//! Logins with access tokens, through a listener that takes nothing else.

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use serde_json::json;
use tempfile::NamedTempFile;
use towpath_wire::client::{Client, ClientConfig, Mechanism, Protocol, Sasl, Secret, Security, To};

use super::*;
use crate::config::{ListenerConfig, OauthConfig};
use crate::security::oauth::issuer::{AUDIENCE, ISSUER, Issuer};

async fn broker(issuer: &Issuer, data: &TempDir) -> Broker {
    let listener = ListenerConfig {
        name: "TOKENS".to_owned(),
        address: "127.0.0.1:0".parse().unwrap(),
        advertised: None,
        protocol: Protocol::SaslPlaintext,
        tls: None,
        mechanisms: Some(vec![Mechanism::OauthBearer]),
    };
    let config = BrokerConfig {
        listeners: vec![listener],
        oauth: Some(OauthConfig { clock_skew_ms: 0, ..issuer.config() }),
        data: data.path().to_owned(),
        ..BrokerConfig::default()
    };
    Broker::start(config, Env::real()).await.unwrap()
}

/// A token that is valid for so long.
fn token(issuer: &Issuer, user: &str, valid_for: Duration) -> String {
    let ends_ms = Env::real().now_ms() + valid_for.as_millis() as i64;
    issuer.token(&json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": user, "exp": ends_ms as f64 / 1_000.0 }))
}

async fn say(client: &mut RawClient, message: String) -> Option<SaslAuthenticateResponse> {
    client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into_bytes().into())).await
}

async fn log_in(broker: &Broker, token: &str) -> (RawClient, SaslAuthenticateResponse) {
    let mut client = RawClient::connect(broker).await;
    let mechanism = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("OAUTHBEARER"));
    assert_eq!(client.call(1, &mechanism).await.unwrap().error_code, 0);
    let answer = say(&mut client, format!("n,,\x01auth=Bearer {token}\x01\x01")).await.unwrap();
    (client, answer)
}

#[tokio::test]
async fn a_session_ends_with_its_token_unless_the_client_shows_another() {
    let (issuer, data, env) = (Issuer::new(), tempfile::tempdir().unwrap(), Env::real());
    let broker = broker(&issuer, &data).await;
    let short = Duration::from_secs(5);
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), token(&issuer, "alice", short)).unwrap();
    let sasl = Sasl::new(Mechanism::OauthBearer, "", Secret::File(file.path().to_owned()));
    let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
    let config = ClientConfig::new(&broker.address().to_string(), security);
    let client = Client::connect(config, env.clone()).await.unwrap();
    let connection = client.connection(To::Any).await.unwrap();
    let (mut silent, answer) = log_in(&broker, &token(&issuer, "alice", short)).await;
    assert_eq!((answer.error_code, &*answer.auth_bytes), (0, &b""[..]));
    assert!((1..=5_000).contains(&answer.session_lifetime_ms), "{answer:?}");

    std::fs::write(file.path(), token(&issuer, "alice", PATIENCE)).unwrap();
    let begun = env.elapsed();
    while env.elapsed() < begun + short {
        connection.send(MetadataRequest::default()).await.unwrap();
    }
    connection.send(MetadataRequest::default()).await.unwrap();
    assert!(silent.call(9, &MetadataRequest::default()).await.is_none(), "its token has expired");
    broker.stop().await;
}

#[tokio::test]
async fn a_refused_token_is_acknowledged_before_the_login_fails() {
    let (issuer, data) = (Issuer::new(), tempfile::tempdir().unwrap());
    let broker = broker(&issuer, &data).await;
    let (_guard, log) = warnings();
    let refusal = r#"{"status":"invalid_token"}"#;
    let (mut client, answer) = log_in(&broker, &token(&Issuer::new(), "alice", PATIENCE)).await;
    assert_eq!((answer.error_code, &*answer.auth_bytes), (0, refusal.as_bytes()));
    let answer = say(&mut client, "\x01".to_owned()).await.unwrap();
    assert_eq!(answer.error_code, ResponseError::SaslAuthenticationFailed.code());
    assert_eq!(answer.error_message.as_deref(), Some(refusal));
    assert_eq!(client.receive().await, None, "the connection ends");
    let told = std::fs::read_to_string(log.path()).unwrap();
    assert_eq!(told.matches("signature of the client's token is invalid").count(), 1, "{told}");

    let (mut client, answer) = log_in(&broker, "").await;
    assert_eq!(answer.error_code, ResponseError::SaslAuthenticationFailed.code());
    assert!(answer.error_message.unwrap().ends_with("invalid credentials with SASL mechanism OAUTHBEARER"));
    assert_eq!(client.receive().await, None);
    broker.stop().await;
}
