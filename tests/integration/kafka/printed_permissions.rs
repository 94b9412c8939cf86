//! A whole migration from Apache Kafka, with exactly the ACLs that `towpath plan permissions` prints and no
//! super user.

#[path = "../links/permissions/changes.rs"]
mod changes;
#[path = "../links/permissions/estate.rs"]
pub mod estate;
#[path = "../links/permissions/migration.rs"]
mod migration;

use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::connect;
use towpath_tests::ports::Port;
use towpath_wire::client::admin::find_coordinator;

use self::estate::{Cluster, GROUP, PASSWORD, RestrictedService, USERS, bundled, forwarding_to};

async fn kafka(version: &str, port: &Port) -> (Kafka, Cluster) {
    let passwords: String = USERS.iter().map(|user| format!(" user_{user}=\"{PASSWORD}\"")).collect();
    let module = format!("org.apache.kafka.common.security.plain.PlainLoginModule required{passwords};");
    let mut options = KafkaOptions::new(version)
        .property(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        )
        .property("sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.users.plain.sasl.jaas.config", &module)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("super.users", "User:ANONYMOUS");
    options.listeners = vec![("USERS".to_owned(), port.address())];
    let kafka = Kafka::start_with(options).await.unwrap();
    let admin = connect(&kafka.bootstrap()).await.unwrap();
    find_coordinator(&admin, GROUP).await.unwrap();
    (kafka, Cluster { admin, address: port.address() })
}

async fn migrate_with_all_printed(mut estate: RestrictedService, folder: &std::path::Path) {
    estate.add(&estate.optional).await;
    estate.granted.extend(estate.optional.clone());
    estate.migrate(folder).await;
    estate.service.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_printed_permissions_take_a_family_from_kafka_to_the_bundled_broker() {
    let (folder, port) = (tempfile::tempdir().unwrap(), Port::reserve().unwrap());
    let (mut legacy, source) = kafka("3.9.1", &port).await;
    let (broker, target) = bundled(folder.path(), "target", forwarding_to(folder.path(), &source)).await;
    migrate_with_all_printed(
        RestrictedService::start(folder.path(), source, target, false, "").await,
        folder.path(),
    )
    .await;
    broker.stop().await;
    legacy.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn changes_on_either_kafka_cluster_are_followed_or_reported() {
    let (folder, ports) =
        (tempfile::tempdir().unwrap(), [Port::reserve().unwrap(), Port::reserve().unwrap()]);
    let ((mut legacy, source), (mut modern, target)) =
        tokio::join!(kafka("3.9.1", &ports[0]), kafka("4.1.1", &ports[1]));
    let mut estate = RestrictedService::start(folder.path(), source, target, true, "").await;
    estate.live_through_changes(folder.path()).await;
    estate.service.close().await;
    modern.stop().await.unwrap();
    legacy.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "starts two Kafka clusters"]
async fn the_printed_permissions_take_a_transactional_application_from_kafka_to_kafka() {
    let (folder, ports) =
        (tempfile::tempdir().unwrap(), [Port::reserve().unwrap(), Port::reserve().unwrap()]);
    let ((mut legacy, source), (mut modern, target)) =
        tokio::join!(kafka("3.9.1", &ports[0]), kafka("4.1.1", &ports[1]));
    let estate =
        RestrictedService::start(folder.path(), source, target, true, ", transactional_ids: [ranker-0]")
            .await;
    migrate_with_all_printed(estate, folder.path()).await;
    modern.stop().await.unwrap();
    legacy.stop().await.unwrap();
}
