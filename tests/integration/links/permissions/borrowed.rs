//! No client gets a permission through Towpath that the source denies it.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_env::Env;
use towpath_plans::Side;
use towpath_plans::acls::ResourceType;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::{assert_done, request};
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::Brokers;
use super::estate::{
    Acl, Cluster, FAMILY, LIMIT, RestrictedService, TOPIC, bundled, forwarding_to, partition,
    producer_at_source,
};
use super::migration::Command;
use crate::discovery::commands::add_acls;

/// With these, `worker` may write from every address but those of this machine.
pub const WORKER_ACLS: [&str; 2] = [
    "--deny-principal User:worker --deny-host 127.0.0.0/8 --operation Write --topic views",
    "--allow-principal User:worker --operation Write --topic views",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_an_authorizer_forwards_no_write_to_a_source_with_acls() {
    let (brokers, estate) = Brokers::start(json!({ "authorizer": "none" })).await;
    let folder = brokers.folder.path();
    link_to_open_target(&estate).await;
    estate.produce_as("ranker", folder, Side::Source).await.unwrap_err();
    let denied = estate.produce_as("ranker", folder, Side::Target).await.unwrap_err();
    assert!(format!("{denied:#}").contains("authorizer: acls"), "{denied:#}");
    // The broker's own user gains nothing by forwarding. Its record is the first after the initial ten.
    assert_eq!(estate.produce_as("forwarder", folder, Side::Target).await.unwrap(), 10);

    // The write-back would lend the link's permissions in the same way.
    let blocked = estate.blocked(Command::Producers(MoveKind::Cutover)).await;
    assert!(blocked.contains("authorizer: acls"), "{blocked}");
    estate.await_alarm(AlarmKind::MissingPermission, "lacks an authorizer", true).await;
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_has_lost_its_authorizer_accepts_no_write_that_is_written_back() {
    let (brokers, estate) = Brokers::start(json!({ "authorizer": "none" })).await;
    let folder = brokers.folder.path();
    create_topic(&estate.target.admin, written_back_to(&estate.source)).await.unwrap();
    let denied = wait::until("the broker to reach the source", LIMIT, async || {
        Ok(estate.produce_as("ranker", folder, Side::Target).await.err())
    });
    let denied = denied.await.unwrap();
    assert!(format!("{denied:#}").contains("authorizer: acls"), "{denied:#}");
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_ignores_its_acls_accepts_no_write_that_is_written_back_while_the_source_is_away() {
    let folder = tempfile::tempdir().unwrap();
    let (at_source, source) = bundled(folder.path(), "source", json!({})).await;
    let mut settings = forwarding_to(folder.path(), &source);
    settings["link_principals"] = json!(["User:ANONYMOUS"]);
    let (at_target, target) = bundled(folder.path(), "target", settings.clone()).await;
    create_topic(&target.admin, written_back_to(&source)).await.unwrap();
    add_acls(&target.admin, WORKER_ACLS[1]).await;
    at_target.stop().await;
    at_source.stop().await;
    settings["authorizer"] = json!("none");
    let (at_target, target) = bundled(folder.path(), "target", settings).await;
    let rejected = produce_once(&target).await.unwrap_err();
    assert!(format!("{rejected:#}").contains("ignores the ACLs in its store"), "{rejected:#}");
    at_target.stop().await;
}

async fn link_to_open_target(estate: &RestrictedService) {
    let accepting = request().allowing(Risk::OpenTarget);
    assert_done(&estate.service.link("plan.yaml", &estate.plan, &accepting).await.unwrap().ended().await);
}

/// The client retries a retriable rejection until its timeout.
async fn produce_once(target: &Cluster) -> anyhow::Result<i64> {
    let config = target.admin.config().clone().with_request_timeout(Duration::from_secs(1));
    produce(&Client::connect(config, Env::real()).await?, &partition(), 1).await
}

enum SavedCheck {
    Kept,
    /// The operator also removes the source from the broker's configuration.
    KeptWithoutSource,
    /// As after an upgrade from a version that saves none.
    Absent,
}

/// An anonymous producer writes to a broker without an authorizer, which has restarted while its source is away.
async fn write_without_source(
    source: Value,
    forwarding: fn(&Path, &Cluster) -> Value,
    saved: SavedCheck,
) -> anyhow::Result<i64> {
    let folder = tempfile::tempdir().unwrap();
    let (at_source, source) = bundled(folder.path(), "source", source).await;
    let mut settings = forwarding(folder.path(), &source);
    settings["authorizer"] = json!("none");
    let (at_target, target) = bundled(folder.path(), "target", settings.clone()).await;
    create_topic(&target.admin, written_back_to(&source)).await.unwrap();
    let file = folder.path().join(format!("target/store/sources/{}.restrictions", source.admin.cluster_id()));
    wait::until("the saved check of the source", LIMIT, async || Ok(file.exists().then_some(())))
        .await
        .unwrap();
    at_target.stop().await;
    at_source.stop().await;
    match saved {
        SavedCheck::Kept => {}
        SavedCheck::KeptWithoutSource => settings["sources"] = json!({}),
        SavedCheck::Absent => std::fs::remove_file(file).unwrap(),
    }
    let (at_target, target) = bundled(folder.path(), "target", settings).await;
    let written = produce_once(&target).await;
    at_target.stop().await;
    written
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_remembers_the_restrictions_of_a_source_that_is_away() {
    let (unconfigured, with_acls, with_login, with_hidden_acls) = tokio::join!(
        write_without_source(json!({}), forwarding_to, SavedCheck::KeptWithoutSource),
        write_without_source(json!({}), forwarding_to, SavedCheck::Kept),
        write_without_source(json!({ "authorizer": "none" }), forwarding_to, SavedCheck::Kept),
        write_without_source(json!({ "super_users": [] }), without_login, SavedCheck::Kept)
    );
    for (written, cause) in [
        (unconfigured, "the source has ACLs"),
        (with_acls, "the source has ACLs"),
        (with_login, "the source requires a login"),
        (with_hidden_acls, "the source has ACLs"),
    ] {
        let rejected = format!("{:#}", written.unwrap_err());
        assert!(rejected.contains(cause), "{rejected}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_login_trusts_no_source_that_it_has_never_checked() {
    let rejected = write_without_source(json!({}), forwarding_to, SavedCheck::Absent).await.unwrap_err();
    assert!(format!("{rejected:#}").contains("has not responded yet"), "{rejected:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_accepts_writes_while_an_unrestricted_source_is_away() {
    for saved in [SavedCheck::Kept, SavedCheck::Absent] {
        write_without_source(json!({ "authorizer": "none" }), without_login, saved).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_write_back_after_a_failover_waits_if_the_broker_has_checked_no_producer() {
    let (brokers, estate) = Brokers::start(json!({ "authorizer": "none", "sources": {} })).await;
    link_to_open_target(&estate).await;
    let on_source = || estate.granted.iter().filter(|acl| acl.side == Side::Source);
    estate.remove(on_source()).await;
    let failover = request().allowing(Risk::SourceLost);
    let begun = estate.service.move_groups(MoveKind::Cutover, FAMILY, None, &failover).await;
    assert_done(&begun.unwrap().ended().await);
    estate.produce_as("ranker", brokers.folder.path(), Side::Target).await.unwrap();

    estate.add(on_source()).await;
    estate.await_alarm(AlarmKind::TopicSync, "may have written records", true).await;
    assert!(estate.service.family(FAMILY).unwrap().link.mirror.is_suspended());
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_allows_everyone_forwards_writes_only_once_the_topic_has_acls() {
    let (brokers, estate) = Brokers::start(json!({ "allow_everyone_if_no_acl_found": true })).await;
    let folder = brokers.folder.path();
    let on_topic =
        || estate.granted.iter().filter(|acl| (acl.side, acl.kind) == (Side::Target, ResourceType::Topic));
    estate.remove(on_topic()).await;
    link_to_open_target(&estate).await;
    let denied = estate.produce_as("ranker", folder, Side::Target).await.unwrap_err();
    assert!(format!("{denied:#}").contains("allow_everyone_if_no_acl_found"), "{denied:#}");

    estate.add(on_topic().chain([&Acl { side: Side::Target, ..producer_at_source() }])).await;
    estate.produce_as("ranker", folder, Side::Target).await.unwrap_err();
    assert_eq!(estate.produce_as_shop(folder, Side::Target).await.unwrap(), 10);
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bundled_broker_enforces_a_copied_deny_acl_for_a_subnet() {
    let (brokers, mut estate) = Brokers::start(json!({})).await;
    estate.grant_everything().await;
    for acl in WORKER_ACLS {
        add_acls(&estate.source.admin, acl).await;
    }
    estate.plan.push_str("security: copy\n");
    estate.succeeds(Command::Link).await;
    estate.service.family(FAMILY).unwrap().access.as_ref().unwrap().sync().await;
    estate.produce_as_shop(brokers.folder.path(), Side::Target).await.unwrap();
    estate.produce_as("worker", brokers.folder.path(), Side::Target).await.unwrap_err();
    brokers.stop(estate).await;
}

/// Starts two brokers of which the target has no authorizer, and waits until it rejects an anonymous producer.
async fn rejection_of_anonymous_producer(source: Value, forwarding: fn(&Path, &Cluster) -> Value) -> String {
    let folder = tempfile::tempdir().unwrap();
    let (at_source, source) = bundled(folder.path(), "source", source).await;
    let mut settings = forwarding(folder.path(), &source);
    settings["authorizer"] = json!("none");
    let (at_target, target) = bundled(folder.path(), "target", settings).await;
    create_topic(&target.admin, written_back_to(&source)).await.unwrap();
    let rejected = wait::until("the broker to reach the source", LIMIT, async || {
        Ok(produce(&target.admin, &partition(), 1).await.err())
    });
    let rejected = rejected.await.unwrap();
    at_target.stop().await;
    at_source.stop().await;
    format!("{rejected:#}")
}

fn without_login(_: &Path, source: &Cluster) -> Value {
    json!({ "sources": { "legacy": { "bootstrap": source.admin.config().bootstrap[0] } } })
}

fn written_back_to(source: &Cluster) -> NewTopic {
    NewTopic::new(TOPIC, 1)
        .with_config("towpath.mirror.link", FAMILY)
        .with_config("towpath.mirror.source.cluster.id", source.admin.cluster_id())
        .with_config("towpath.mirror.state", "written-back")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anonymous_client_cannot_write_to_a_source_that_requires_a_login() {
    let rejected = rejection_of_anonymous_producer(json!({ "authorizer": "none" }), forwarding_to).await;
    assert!(rejected.contains("the source requires a login"), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_a_login_forwards_no_write_to_a_source_that_hides_its_acls() {
    let rejected = rejection_of_anonymous_producer(json!({ "super_users": [] }), without_login).await;
    assert!(rejected.contains("the source has ACLs"), "{rejected}");
}
