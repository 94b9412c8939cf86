//! An estate whose certificates were all made by the recipe of older Kafka documentation: those of the
//! source, of the target, of the linking service and of an application.

use std::process::Command;

use towpath_broker::config::{ListenerConfig, TlsFiles};
use towpath_broker::{Broker, BrokerConfig, Limits};
use towpath_env::Env;
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::ports::Port;
use towpath_tests::process::output_of;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Protocol, TopicPartition};

use crate::estate::LIMIT;

/// Signs without extensions, which gives X.509 version 1 up to OpenSSL 3.1, and version 3 without
/// subjectAltName later.
const RECIPE: &str = "
    openssl req -new -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=authority -keyout ca.key -out ca.pem
    for name in localhost towpath ranker; do
        openssl req -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.csr
        openssl x509 -req -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -in $name.csr -out $name.pem
        cat $name.key $name.pem > $name.keystore
    done";

#[tokio::test(flavor = "multi_thread")]
async fn a_family_is_mirrored_compared_and_consumed_with_certificates_of_the_old_recipe() {
    let folder = Folder::new("towpath-legacy-certificates-").unwrap();
    let path = |name: &str| folder.path().join(name);
    let shell = async |script: &str| {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(folder.path()).env("TOWPATH", built("towpath").unwrap());
        output_of(script, command, LIMIT).await.unwrap()
    };
    shell(RECIPE).await;

    let port = Port::reserve().unwrap();
    let source = format!("localhost:{}", port.number());
    let mut options = KafkaOptions::new("3.9.1")
        .property("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,MUTUAL:SSL")
        .property("ssl.keystore.type", "PEM")
        .property("ssl.keystore.location", path("localhost.keystore").to_str().unwrap())
        .property("ssl.truststore.type", "PEM")
        .property("ssl.truststore.location", path("ca.pem").to_str().unwrap())
        .property("ssl.client.auth", "required");
    options.listeners = [("MUTUAL".to_owned(), source.clone())].into_iter().collect();
    let mut kafka = Kafka::start_with(options).await.unwrap();
    let admin = connect(&kafka.bootstrap()).await.unwrap();
    create_topic(&admin, NewTopic::new("views", 1)).await.unwrap();
    produce(&admin, &TopicPartition::new("views", 0), 10).await.unwrap();

    let listener = ListenerConfig {
        name: "MUTUAL".to_owned(),
        address: ([127, 0, 0, 1], 0).into(),
        advertised: Some(("localhost".to_owned(), 0)),
        protocol: Protocol::Ssl,
        tls: Some(TlsFiles {
            certificate: path("localhost.pem"),
            key: path("localhost.key"),
            client_ca: Some(path("ca.pem")),
            client_auth: None,
            legacy_certificates: true,
        }),
        mechanisms: None,
    };
    let config = BrokerConfig {
        listeners: vec![listener],
        // A new JVM on busy cores can miss the default of 10 s.
        limits: Limits { authentication_timeout_ms: 60_000, ..Limits::default() },
        data: path("target"),
        ..BrokerConfig::default()
    };
    let broker = Broker::start(config, Env::real()).await.unwrap();
    let target = format!("localhost:{}", broker.address_of("MUTUAL").unwrap().port());

    let mut service = Daemon::serve("service", &path("service"), |http| {
        let tls = serde_json::json!({
            "ca": path("ca.pem"), "cert": path("towpath.pem"), "key": path("towpath.key"), "legacy_certificates": true,
        });
        let cluster = |bootstrap| serde_json::json!({ "bootstrap": bootstrap, "security": { "protocol": "SSL", "tls": tls } });
        Ok(serde_json::to_string_pretty(&serde_json::json!({
            "clusters": { "legacy": cluster(&source), "modern": cluster(&target) },
            "store": format!("file://{}", path("journal").display()),
            "data": path("linker"),
            "http": http,
        }))?)
    })
    .unwrap();
    service.start().await.unwrap();
    std::fs::write(path("plan.yaml"), "family: views\nsource: legacy\ntarget: modern\ntopics: [views]\n")
        .unwrap();
    let towpath = async |arguments: &str| {
        shell(&format!("$TOWPATH {arguments} --service http://{}", service.http_address())).await
    };
    towpath("link plan.yaml").await;

    let settings = "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=ca.pem\n\
                    ssl.keystore.type=PEM\nssl.keystore.location=ranker.keystore\n";
    std::fs::write(path("ranker.properties"), settings).unwrap();
    kafka.tools().write_scripts(folder.path()).unwrap();
    let consume = format!(
        "./kafka-console-consumer.sh --bootstrap-server {target} --consumer.config ranker.properties --topic views \
         --from-beginning --max-messages 10 --timeout-ms 60000"
    );
    assert_eq!(shell(&consume).await.lines().count(), 10);
    // The diff reads both clusters with librdkafka.
    towpath("diff views").await;

    service.stop().await.unwrap();
    broker.stop().await;
    kafka.stop().await.unwrap();
}
