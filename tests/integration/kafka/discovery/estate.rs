//! A secured Apache Kafka with 40 topics in seven families, and the applications that use them.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use towpath_tests::authority::Authority;
use towpath_tests::clients::login::Credentials;
use towpath_tests::clients::protocol::{Action, Command, ConsumeSettings, ProduceSettings, Settings};
use towpath_tests::clients::{Client, ClientKind};
use towpath_tests::daemon::{get, post};
use towpath_tests::kafka::{Kafka, KafkaOptions, Tool, Tools};
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::ports::Port;
use towpath_tests::process::{Output, Process};
use towpath_tests::record::{Blob, Message};
use towpath_tests::{cache, wait};
use towpath_wire::client::admin::{NewTopic, create_topics, offset_fetch_all};
use towpath_wire::client::{self, TopicPartition};

use super::commands::add_acls;
use crate::streams::application;

pub const LIMIT: Duration = Duration::from_secs(180);
pub const PASSWORD: &str = "one-for-all";
pub const CONNECTOR_SECRET: &str = "secret-of-a-connector";
/// Each consumer authenticates with the name of its group.
pub const USERS: [&str; 9] =
    ["towpath", "shop", "billing", "pricer", "checkout", "trends", "ledger", "labeler", "archiver"];
pub const STREAMS_TOPICS: [&str; 4] =
    ["ranker-by-key-repartition", "ranker-counts-changelog", "totals", "views"];
const CONNECT_VERSION: &str = "4.1.1";

/// `NAME.0`, `NAME.1` and so on.
pub fn numbered(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{name}.{number}")).collect()
}

/// The topics of each family.
pub fn families() -> [Vec<String>; 7] {
    [
        numbered("prices", 4),
        numbered("carts", 8),
        numbered("searches", 8),
        numbered("labels", 6),
        numbered("payments", 5),
        numbered("inventory", 5),
        STREAMS_TOPICS.map(String::from).to_vec(),
    ]
}

pub struct BusySource {
    pub kafka: Kafka,
    /// A super user on the plaintext listener, which the Streams application and Connect also use.
    pub admin: client::Client,
    /// The SASL_SSL listener.
    pub address: String,
    /// The consumers of the first family and of the archiver.
    pub moving: Vec<Client>,
    /// Killed when dropped.
    _running: (Vec<Client>, [Process; 2], [Port; 2]),
}

impl BusySource {
    /// Returns once every application has committed.
    pub async fn start(folder: &Path) -> BusySource {
        let (port, rest) = (Port::reserve().unwrap(), Port::reserve().unwrap());
        let address = format!("localhost:{}", port.number());
        let kafka = secured_kafka(folder, &address).await;
        let admin = connect(&kafka.bootstrap()).await.unwrap();
        let worker = connect_worker(folder, &kafka.bootstrap(), &rest).await;
        let all = families().concat();
        let created: Vec<NewTopic> = all
            .iter()
            .filter(|name| !name.starts_with("ranker-"))
            .map(|name| NewTopic::new(name, 1))
            .collect();
        assert!(create_topics(&admin, &created, false).await.unwrap().values().all(Result::is_ok));
        for topic in created.iter().filter(|topic| topic.name != "totals") {
            produce(&admin, &TopicPartition::new(&topic.name, 0), 10).await.unwrap();
        }
        let streams =
            application::start(folder, "ranker", &kafka.bootstrap(), "exactly_once_v2").await.unwrap();
        let prefixed = "--resource-pattern-type prefixed";
        for acls in [
            format!("--allow-principal User:shop --operation Write {prefixed} --topic prices."),
            format!("--allow-principal User:annotator --operation Write {prefixed} --topic labels."),
            "--allow-principal User:billing --operation Write --topic * --transactional-id billing-1"
                .to_owned(),
            "--allow-principal User:archiver --operation Read --topic * --group archiver".to_owned(),
        ] {
            add_acls(&admin, &acls).await;
        }
        let mut clients = Vec::new();
        let consumers = [
            ("pricer", ClientKind::Rdkafka, numbered("prices", 4)),
            ("checkout", ClientKind::Java("3.9.1".into()), numbered("carts", 8)),
            ("trends", ClientKind::KafkaPython, numbered("searches", 8)),
            ("labeler", ClientKind::Rdkafka, numbered("labels", 2)),
            ("ledger", ClientKind::Rdkafka, numbered("payments", 1)),
        ];
        for (group, kind, topics) in &consumers {
            let acls = format!("--allow-principal User:{group} --operation Read --group {group} --topic ");
            add_acls(&admin, &(acls + &topics.join(" --topic "))).await;
            clients.push(consumer(folder, kind, &address, group, topics).await);
        }
        let mut moving = vec![clients.remove(0)];
        clients.push(transactional_producer(folder, &address).await);
        start_connectors(folder, &rest).await;
        wait::until("the Streams application to count", LIMIT, async || {
            Ok((ends(&admin, "totals").await? > vec![0]).then_some(()))
        })
        .await
        .unwrap();
        moving.push(consumer(folder, &ClientKind::Rdkafka, &address, "archiver", &all).await);
        let commits = consumers.iter().map(|(group, _, topics)| (*group, topics.len()));
        for (group, topics) in commits.chain([("ranker", 2), ("connect-export", 5), ("archiver", all.len())])
        {
            let what = format!("{group} to commit");
            let committed = wait::until(&what, LIMIT, async || {
                Ok((offset_fetch_all(&admin, group, false).await?.len() >= topics).then_some(()))
            });
            committed.await.unwrap();
        }
        BusySource { kafka, admin, address, moving, _running: (clients, [worker, streams], [port, rest]) }
    }
}

async fn secured_kafka(folder: &Path, address: &str) -> Kafka {
    Authority::new(folder).unwrap().certify("broker", false).unwrap();
    let passwords: String = USERS.iter().map(|user| format!(" user_{user}=\"{PASSWORD}\"")).collect();
    let module = format!("org.apache.kafka.common.security.plain.PlainLoginModule required{passwords};");
    let mut options = KafkaOptions::new("3.9.1")
        .property("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_SSL")
        .property("ssl.keystore.type", "PEM")
        .property("ssl.keystore.location", folder.join("broker.keystore").to_str().unwrap())
        .property("sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.users.plain.sasl.jaas.config", &module)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("super.users", "User:ANONYMOUS");
    options.listeners = vec![("USERS".to_owned(), address.to_owned())];
    Kafka::start_with(options).await.unwrap()
}

pub fn login(user: &str) -> Credentials<'_> {
    Credentials::Password { mechanism: "PLAIN", user, password: PASSWORD }
}

pub async fn consumer(
    folder: &Path,
    kind: &ClientKind,
    address: &str,
    group: &str,
    topics: &[String],
) -> Client {
    let settings = ConsumeSettings {
        group: Some(group.into()),
        client_id: format!("{group}-1"),
        topics: topics.to_vec(),
        commit: "each".into(),
        properties: login(group).properties(kind, folder),
        ..ConsumeSettings::new(address, &[])
    };
    let name = format!("{group}-at-{}", address.replace(':', "-"));
    Client::start(kind, &name, &Settings::Consume(settings), folder).await.unwrap()
}

/// Only its transaction relates the topics `payments.*`.
async fn transactional_producer(folder: &Path, address: &str) -> Client {
    let settings = ProduceSettings {
        transactional_id: Some("billing-1".into()),
        properties: login("billing").properties(&ClientKind::Rdkafka, folder),
        ..ProduceSettings::new(address)
    };
    let mut producer =
        Client::start(&ClientKind::Rdkafka, "billing", &Settings::Produce(settings), folder).await.unwrap();
    producer.finish(Action::Begin, LIMIT, drop).await.unwrap();
    for (n, topic) in (0..).zip(numbered("payments", 5)) {
        let value = Some(Blob(b"paid".to_vec()));
        let message =
            Message { n, topic, partition: None, timestamp_ms: None, key: None, value, headers: Vec::new() };
        producer.tell(&Command::Send(message)).await.unwrap();
    }
    producer.finish(Action::Commit, LIMIT, drop).await.unwrap();
    producer
}

/// The names of its topics and its group have nothing in common.
async fn connect_worker(folder: &Path, bootstrap: &str, rest: &Port) -> Process {
    let mut settings = format!(
        "bootstrap.servers={bootstrap}\ngroup.id=workers\nlisteners=http://{}\nplugin.path={}\n\
         plugin.discovery=service_load\noffset.flush.interval.ms=200\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         offset.storage.partitions=2\nstatus.storage.partitions=2\n",
        rest.address(),
        cache::connect_file(CONNECT_VERSION).await.unwrap().display(),
    );
    for (store, topic) in [("config", "alpha"), ("status", "beta"), ("offset", "gamma")] {
        settings += &format!("{store}.storage.topic={topic}\n{store}.storage.replication.factor=1\n");
    }
    let file = folder.join("worker.properties");
    std::fs::write(&file, settings).unwrap();
    let tools = Tools::of(CONNECT_VERSION).await.unwrap();
    let command = tools.command(Tool::ConnectDistributed, &[file.to_str().unwrap()]);
    Process::spawn("connect worker", command, &Output::File(folder.join("worker.log"))).unwrap()
}

async fn start_connectors(folder: &Path, rest: &Port) {
    let ready = wait::until("the worker to join its group", LIMIT, async || {
        Ok(matches!(get(&rest.address(), "/connectors").await, Ok((200, _))).then_some(()))
    });
    ready.await.unwrap();
    std::fs::write(folder.join("stock.txt"), "one line\n").unwrap();
    let source = json!({ "name": "import", "config": {
        "connector.class": "FileStreamSource", "file": folder.join("stock.txt"), "topic": "inventory.0",
        "database.password": CONNECTOR_SECRET,
    }});
    let sink = json!({ "name": "export", "config": {
        "connector.class": "FileStreamSink", "file": folder.join("export.txt"), "topics.regex": "inventory\\.[0-4]",
    }});
    for connector in [source, sink] {
        let (status, response) = post(&rest.address(), "/connectors", &connector.to_string()).await.unwrap();
        assert_eq!(status, 201, "{response}");
    }
}
