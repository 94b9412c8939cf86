//! Towpath's listeners with TLS and logins, as Kafka's own tools and other people's clients use them.

use std::path::PathBuf;
use std::process::Command as Program;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use towpath_broker::config::{ListenerConfig, TlsFiles};
use towpath_broker::{Broker, BrokerConfig, Limits};
use towpath_env::Env;
use towpath_tests::authority::Authority;
use towpath_tests::clients::login::Credentials;
use towpath_tests::clients::protocol::{Action, Command, Event, ProduceSettings, Settings};
use towpath_tests::clients::{Client, ClientKind};
use towpath_tests::folder::Folder;
use towpath_tests::kafka::Tools;
use towpath_tests::process::output_of;
use towpath_tests::record::{Blob, Message};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{ClientConfig, Mechanism, Protocol, Sasl, Secret, Security, Tls};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "views";
/// The user of the broker's file, and its password.
const ADMIN: (&str, &str) = ("admin", "first");

/// A broker with a listener for logins and one for certificates, and a folder with settings for its clients.
struct Secured {
    authority: Authority,
    folder: Folder,
    broker: Option<Broker>,
    _logging: tracing::subscriber::DefaultGuard,
}

impl Secured {
    async fn start(session: Duration) -> Secured {
        let folder = Folder::new("towpath-logins-").unwrap();
        let log = std::fs::File::create(folder.path().join("broker.log")).unwrap();
        let logging = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_ansi(false)
            .with_writer(Arc::new(log));
        let mut secured = Secured {
            authority: Authority::new(folder.path()).unwrap(),
            folder,
            broker: None,
            _logging: tracing::subscriber::set_default(logging.finish()),
        };
        secured.write("admin.password", ADMIN.1);
        secured.authority.certify("broker", false).unwrap();
        secured.authority.certify("ranker", false).unwrap();
        std::fs::create_dir(secured.path("bin")).unwrap();
        Tools::of("4.1.1").await.unwrap().write_scripts(&secured.path("bin")).unwrap();

        let listener = |protocol: Protocol, client_ca| ListenerConfig {
            name: protocol.to_string(),
            address: ([127, 0, 0, 1], 0).into(),
            advertised: Some(("localhost".to_owned(), 0)),
            protocol,
            tls: Some(TlsFiles {
                certificate: secured.path("broker.pem"),
                key: secured.path("broker.key"),
                client_ca,
                client_auth: None,
                legacy_certificates: false,
            }),
            mechanisms: None,
        };
        let config = BrokerConfig {
            listeners: vec![
                listener(Protocol::SaslSsl, None),
                listener(Protocol::Ssl, Some(secured.path("ca.pem"))),
            ],
            users: [(ADMIN.0.to_owned(), Secret::File(secured.path("admin.password")))].into(),
            // A new JVM on busy cores can miss the default of 10 s.
            limits: Limits { authentication_timeout_ms: 60_000, ..Limits::default() },
            connections_max_reauth_ms: session.as_millis() as u64,
            data: secured.path("data"),
            ..BrokerConfig::default()
        };
        secured.broker = Some(Broker::start(config, Env::real()).await.unwrap());
        let sasl = Sasl::new(Mechanism::ScramSha512, ADMIN.0, Secret::File(secured.path("admin.password")));
        let tls = Tls { ca: Some(secured.path("ca.pem")), ..Tls::default() };
        let security = Security { protocol: Protocol::SaslSsl, sasl: Some(sasl), tls: Some(tls) };
        let config = ClientConfig::new(&secured.bootstrap(Protocol::SaslSsl), security);
        let client = towpath_wire::client::Client::connect(config, Env::real()).await.unwrap();
        create_topic(&client, NewTopic::new(TOPIC, 1)).await.unwrap();
        secured
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn bootstrap(&self, protocol: Protocol) -> String {
        let address = self.broker.as_ref().unwrap().address_of(&protocol.to_string()).unwrap();
        format!("localhost:{}", address.port())
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.path("broker.log")).unwrap()
    }

    /// Writes the settings of a Java client that logs in: `NAME.properties`.
    fn settings(&self, name: &str, mechanism: &str, (user, password): (&str, &str)) {
        let credentials = Credentials::Password { mechanism, user, password };
        let settings = credentials.properties(&ClientKind::Java("4.1.1".to_owned()), self.folder.path());
        let lines = settings.iter().map(|(key, value)| format!("{key}={}\n", value.as_str().unwrap()));
        self.write(&format!("{name}.properties"), &lines.collect::<String>());
    }

    /// Runs a command line in the folder, with Kafka's scripts on the path.
    async fn shell(&self, line: &str) -> Result<String> {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Program::new("sh");
        command.args(["-c", line]).current_dir(self.folder.path());
        command.env("PATH", format!("{}:{path}", self.path("bin").display()));
        command.env("SASL", self.bootstrap(Protocol::SaslSsl)).env("TLS", self.bootstrap(Protocol::Ssl));
        output_of(line, command, LIMIT).await
    }

    async fn lists_topics(&self, settings: &str) -> Result<String> {
        let line =
            format!("kafka-topics.sh --bootstrap-server $SASL --command-config {settings}.properties --list");
        self.shell(&line).await
    }

    async fn users(&self, change: &str) -> String {
        let line = format!(
            "kafka-configs.sh --bootstrap-server $SASL --command-config admin.properties --entity-type users \
             --entity-name alice {change}"
        );
        self.shell(&line).await.unwrap()
    }
}

#[tokio::test]
async fn kafkas_tools_log_in_by_each_mechanism_and_by_certificate() {
    let mut secured = Secured::start(Duration::ZERO).await;
    secured.settings("admin", "PLAIN", ADMIN);
    secured.settings("long", "SCRAM-SHA-512", ("alice", "long"));
    secured.settings("short", "SCRAM-SHA-256", ("alice", "short"));
    secured.settings("wrong", "SCRAM-SHA-512", ("alice", "hunter2"));
    secured.write(
        "ranker.properties",
        "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=ca.pem\n\
         ssl.keystore.type=PEM\nssl.keystore.location=ranker.keystore\n",
    );
    secured.users("--alter --add-config 'SCRAM-SHA-512=[iterations=8192,password=long]'").await;
    secured.users("--alter --add-config 'SCRAM-SHA-256=[password=short]'").await;
    let told = secured.users("--describe").await;
    for credential in ["SCRAM-SHA-256=iterations=4096", "SCRAM-SHA-512=iterations=8192"] {
        assert!(told.contains(credential), "{told}");
    }

    let clients = [("long", "SASL"), ("short", "SASL"), ("admin", "SASL"), ("ranker", "TLS")];
    for (name, listener) in clients {
        let write = format!(
            "echo {name} | kafka-console-producer.sh --bootstrap-server ${listener} --topic {TOPIC} \
             --producer.config {name}.properties"
        );
        secured.shell(&write).await.unwrap();
    }
    for (name, listener) in [clients[0], clients[3]] {
        let read = format!(
            "kafka-console-consumer.sh --bootstrap-server ${listener} --topic {TOPIC} --from-beginning \
             --max-messages {} --timeout-ms 60000 --consumer.config {name}.properties",
            clients.len()
        );
        let read = secured.shell(&read).await.unwrap();
        assert_eq!(read.lines().collect::<Vec<_>>(), clients.map(|(name, _)| name));
    }
    assert_eq!(secured.log(), "", "nobody was refused yet");

    let refused = secured.lists_topics("wrong").await.unwrap_err().to_string();
    assert!(refused.contains("invalid credentials with SASL mechanism SCRAM-SHA-512"), "{refused}");
    let log = secured.log();
    assert!(log.contains("wrong password for user \"alice\"") && !log.contains("hunter2"), "{log}");
    secured.users("--alter --delete-config SCRAM-SHA-512").await;
    secured.lists_topics("long").await.unwrap_err();
    secured.lists_topics("short").await.unwrap();
    secured.broker.take().unwrap().stop().await;
}

#[tokio::test]
async fn a_renewed_certificate_lets_java_clients_in_again() {
    let mut secured = Secured::start(Duration::ZERO).await;
    secured.settings("admin", "SCRAM-SHA-256", ADMIN);
    secured.authority.certify("broker", true).unwrap();
    let refused = wait::until("the expired certificate", LIMIT, async || {
        Ok(secured.lists_topics("admin").await.err().map(|error| error.to_string()))
    });
    let refused = refused.await.unwrap();
    assert!(refused.contains("SSL handshake failed") && refused.contains("NotAfter"), "{refused}");
    let log = secured.log();
    assert!(log.contains("renew tls.certificate"), "{log}");
    secured.authority.certify("broker", false).unwrap();
    let renewed =
        wait::until("the new certificate", LIMIT, async || Ok(secured.lists_topics("admin").await.ok()));
    assert_eq!(renewed.await.unwrap().trim(), TOPIC);
    secured.broker.take().unwrap().stop().await;
}

#[tokio::test]
async fn librdkafka_2_3_logs_in_by_scram_with_the_right_password_only() {
    const PRODUCE: &str = r#"
import sys, confluent_kafka
bootstrap, mechanism, password = sys.argv[1:]
outcomes = []
producer = confluent_kafka.Producer({
    "bootstrap.servers": bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": "ca.pem",
    "sasl.mechanism": mechanism, "sasl.username": "admin", "sasl.password": password, "log_level": 0,
    "error_cb": lambda error: error.name() == "_AUTHENTICATION" and outcomes.append("rejected"),
})
producer.produce("views", b"value", on_delivery=lambda error, _: outcomes.append(error or "acknowledged"))
while not outcomes:
    producer.poll(0.1)
print(confluent_kafka.libversion()[0], outcomes[0])
"#;
    let python = towpath_tests::cache::python_with_old_librdkafka().await.unwrap();
    let mut secured = Secured::start(Duration::ZERO).await;
    for (mechanism, password, outcome) in [
        ("SCRAM-SHA-256", ADMIN.1, "acknowledged"),
        ("SCRAM-SHA-512", ADMIN.1, "acknowledged"),
        ("SCRAM-SHA-512", "hunter2", "rejected"),
    ] {
        let mut command = Program::new(&python);
        command.args(["-c", PRODUCE, &secured.bootstrap(Protocol::SaslSsl), mechanism, password]);
        command.current_dir(secured.folder.path());
        let printed = output_of("confluent-kafka", command, LIMIT).await.unwrap();
        assert_eq!(printed.trim(), format!("2.3.0 {outcome}"), "{}", secured.log());
    }
    assert!(secured.log().contains("wrong password for user \"admin\""), "{}", secured.log());
    secured.broker.take().unwrap().stop().await;
}

/// Clients renew a session in its last 5 to 15 %: that must be time enough on a busy machine.
const SESSION: Duration = Duration::from_secs(10);

/// Writes one record after the other for `time`, and at least one.
async fn write(secured: &Secured, kind: ClientKind, mechanism: &str, time: Duration) {
    let (name, folder, (user, password)) = (format!("{kind:?}"), secured.folder.path(), ADMIN);
    let mut settings = ProduceSettings::new(&secured.bootstrap(Protocol::SaslSsl));
    settings.properties = Credentials::Password { mechanism, user, password }.properties(&kind, folder);
    let mut client = Client::start(&kind, &name, &Settings::Produce(settings), folder).await.unwrap();
    let (env, mut begun, mut acked) = (Env::real(), None, 0);
    while begun.is_none_or(|begun| env.elapsed() < begun + time) {
        let message = Message {
            n: acked,
            topic: TOPIC.to_owned(),
            partition: Some(0),
            timestamp_ms: None,
            key: None,
            value: Some(Blob(b"value".to_vec())),
            headers: Vec::new(),
        };
        client.tell(&Command::Send(message)).await.unwrap();
        let count = |event| match event {
            Event::Acked { .. } => acked += 1,
            Event::Ready(_) => {}
            other => panic!("{name}: {other:?}"),
        };
        client.finish(Action::Flush, LIMIT, count).await.unwrap();
        begun = begun.or(Some(env.elapsed()));
    }
    assert!(acked > 0, "{name}");
}

#[tokio::test]
async fn clients_authenticate_again_before_their_sessions_end() {
    let mut secured = Secured::start(SESSION).await;
    tokio::join!(
        write(&secured, ClientKind::Java("4.1.1".to_owned()), "SCRAM-SHA-512", SESSION * 2),
        write(&secured, ClientKind::Rdkafka, "SCRAM-SHA-512", SESSION * 2),
        // It can't authenticate again.
        write(&secured, ClientKind::KafkaPython, "SCRAM-SHA-256", Duration::ZERO),
    );
    assert_eq!(secured.log(), "", "a session that ends is logged");
    secured.broker.take().unwrap().stop().await;
}
