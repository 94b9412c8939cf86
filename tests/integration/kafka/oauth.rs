//! Access tokens at Towpath's broker, as Kafka's own tools and the linking service's clients show them.

use std::path::PathBuf;
use std::process::Command as Program;
use std::time::Duration;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use towpath_broker::config::{ListenerConfig, OauthConfig};
use towpath_broker::{Broker, BrokerConfig, Limits};
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_mirror::diff::{Compared, ComparisonLimits, PartitionRange};
use towpath_tests::diffing::comparison_of;
use towpath_tests::folder::Folder;
use towpath_tests::kafka::Tools;
use towpath_tests::mirroring::produce;
use towpath_tests::process::output_of;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{
    Client, ClientConfig, Mechanism, Protocol, Sasl, Secret, Security, TopicPartition,
};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "views";
const ISSUER: &str = "https://login.example";
/// The package of Kafka's classes for tokens.
const MODULES: &str = "org.apache.kafka.common.security.oauthbearer";

/// A broker that takes access tokens and nothing else, and the key of their issuer.
struct Guarded {
    key: KeyPair,
    folder: Folder,
    broker: Broker,
    log: tracing::subscriber::DefaultGuard,
}

impl Guarded {
    async fn start() -> Guarded {
        let folder = Folder::new("towpath-oauth-").unwrap();
        let log = std::fs::File::create(folder.path().join("broker.log")).unwrap();
        let logging = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_ansi(false)
            .with_writer(std::sync::Arc::new(log));
        let log = tracing::subscriber::set_default(logging.finish());
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let public = BASE64.encode(key.public_key_raw());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public, "kid": "1" }] });
        std::fs::write(folder.path().join("keys.json"), keys.to_string()).unwrap();
        let config = BrokerConfig {
            listeners: vec![ListenerConfig {
                name: "TOKENS".to_owned(),
                address: ([127, 0, 0, 1], 0).into(),
                advertised: None,
                protocol: Protocol::SaslPlaintext,
                tls: None,
                mechanisms: Some(vec![Mechanism::OauthBearer]),
            }],
            // A new JVM on busy cores can miss the default of 10 s.
            limits: Limits { authentication_timeout_ms: 60_000, ..Limits::default() },
            oauth: Some(OauthConfig {
                jwks: folder.path().join("keys.json").display().to_string(),
                issuer: ISSUER.to_owned(),
                audience: "kafka".to_owned(),
                ..OauthConfig::default()
            }),
            data: folder.path().join("data"),
            ..BrokerConfig::default()
        };
        let broker = Broker::start(config, Env::real()).await.unwrap();
        let guarded = Guarded { key, folder, broker, log };
        guarded.issue(&json!({}));
        guarded
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a token for alice, with other claims in the place of the usual ones, to the file `token`.
    fn issue(&self, changes: &Value) {
        let now_s = Env::real().now_ms() / 1_000;
        let mut claims =
            json!({ "iss": ISSUER, "aud": "kafka", "sub": "alice", "iat": now_s, "exp": now_s + 600 });
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
        self.sign(&self.key, &json!({ "alg": "EdDSA", "kid": "1" }), &claims);
    }

    fn sign(&self, key: &KeyPair, header: &Value, claims: &Value) {
        let part = |part: &Value| BASE64.encode(part.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = BASE64.encode(key.sign(signed.as_bytes()).unwrap());
        std::fs::write(self.path("token"), format!("{signed}.{signature}")).unwrap();
    }

    /// Runs a command line in the folder, with Kafka's scripts on the path. `$LOGIN` has the settings of a
    /// client `name`, which logs in with the token.
    async fn shell(&self, name: &str, line: &str) -> Result<String> {
        let token = format!("file://{}", self.path("token").display());
        let settings = format!(
            "client.id={name}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.jaas.config={MODULES}.OAuthBearerLoginModule required;\n\
             sasl.login.callback.handler.class={MODULES}.OAuthBearerLoginCallbackHandler\n\
             sasl.oauthbearer.token.endpoint.url={token}\n"
        );
        std::fs::write(self.path("login.properties"), settings).unwrap();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Program::new("sh");
        command.args(["-c", line]).current_dir(self.folder.path());
        command.env("PATH", format!("{}:{path}", self.path("bin").display()));
        command.env("BROKER", self.broker.address().to_string()).env("LOGIN", "login.properties");
        let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={token}");
        command.env("JAVA_TOOL_OPTIONS", allowed);
        output_of(line, command, LIMIT).await
    }

    async fn client(&self) -> (Client, ClientConfig) {
        let sasl = Sasl::new(Mechanism::OauthBearer, "", Secret::File(self.path("token")));
        let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
        let config = ClientConfig::new(&self.broker.address().to_string(), security);
        (Client::connect(config.clone(), Env::real()).await.unwrap(), config)
    }

    async fn stop(self) {
        self.broker.stop().await;
        drop(self.log);
    }
}

#[tokio::test]
async fn kafkas_tools_log_in_with_a_valid_token_and_no_other() {
    let guarded = Guarded::start().await;
    std::fs::create_dir(guarded.path("bin")).unwrap();
    Tools::of("4.1.1").await.unwrap().write_scripts(&guarded.path("bin")).unwrap();
    create_topic(&guarded.client().await.0, NewTopic::new(TOPIC, 1)).await.unwrap();
    let write = format!(
        "echo hello | kafka-console-producer.sh --bootstrap-server $BROKER --topic {TOPIC} --producer.config $LOGIN"
    );
    guarded.shell("writer", &write).await.unwrap();
    let read = format!(
        "kafka-console-consumer.sh --bootstrap-server $BROKER --topic {TOPIC} --from-beginning --max-messages 1 \
         --timeout-ms 60000 --consumer.config $LOGIN"
    );
    assert_eq!(guarded.shell("reader", &read).await.unwrap().trim(), "hello");

    let log = || std::fs::read_to_string(guarded.path("broker.log")).unwrap();
    assert_eq!(log(), "", "nobody was refused yet");
    let now_s = Env::real().now_ms() / 1_000;
    let claims = json!({ "iss": ISSUER, "aud": "kafka", "sub": "admin", "exp": now_s + 600 });
    let another = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let header = json!({ "alg": "EdDSA", "kid": "1" });
    type Forge<'a> = &'a dyn Fn();
    let cases: [(&str, Forge, &str); 5] = [
        ("issuer", &|| guarded.issue(&json!({ "iss": "https://elsewhere.example" })), "oauth.issuer"),
        ("audience", &|| guarded.issue(&json!({ "aud": "another" })), "oauth.audience"),
        ("expired", &|| guarded.issue(&json!({ "exp": now_s - 60 })), "has expired"),
        ("signature", &|| guarded.sign(&another, &header, &claims), "signature"),
        (
            "none",
            &|| guarded.sign(&another, &json!({ "alg": "none" }), &claims),
            "not a JSON Web Token signed",
        ),
    ];
    for (name, forge, reason) in cases {
        forge();
        let refused =
            guarded.shell(name, "kafka-topics.sh --bootstrap-server $BROKER --command-config $LOGIN --list");
        let refused = refused.await.unwrap_err().to_string();
        assert!(refused.contains(r#"{"status":"invalid_token"}"#), "{name}: {refused}");
        let log = log();
        let told = log.lines().find(|line| line.contains(&format!("client_id=\"{name}\"")));
        assert!(told.is_some_and(|line| line.contains(reason)), "{name}: {log}");
    }
    guarded.stop().await;
}

/// The diff reads with librdkafka, everything else with the raw client.
#[tokio::test(flavor = "multi_thread")]
async fn both_clients_of_the_linking_service_log_in_with_a_token() {
    const RECORDS: usize = 10;
    let guarded = Guarded::start().await;
    let (client, config) = guarded.client().await;
    create_topic(&client, NewTopic::new(TOPIC, 1)).await.unwrap();
    let id = TopicPartition::new(TOPIC, 0);
    produce(&client, &id, RECORDS).await.unwrap();
    let cluster = Cluster { name: "both".into(), id: client.cluster_id(), client, config };
    let comparison = comparison_of(&cluster, &cluster).unwrap();
    let (terms, mut equal) = (ComparisonLimits { bytes_per_s: 0, stop: CancellationToken::new() }, 0);
    let mut tell = |_: usize, outcome: Compared| match outcome {
        Compared::Range { source, target, .. } if source == target => equal += source.records,
        other => panic!("{other:?}"),
    };
    let range = PartitionRange { id, from: 0, to: RECORDS as i64 };
    comparison.compare(&[range], &terms, &mut tell).await.unwrap();
    assert_eq!(equal, RECORDS as u64);
    guarded.stop().await;
}
