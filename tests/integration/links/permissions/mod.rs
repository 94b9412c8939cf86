//! What `towpath plan permissions` prints is enough for a migration, and a dry run names each permission that
//! is missing.

mod applications;
mod borrowed;
mod changes;
pub mod estate;
mod exposure;
pub mod migration;
mod own_acls;
mod passwords;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use towpath_api::exit;
use towpath_broker::Broker;
use towpath_linker::status;
use towpath_plans::Side;
use towpath_plans::acls::{Operation, ResourceType};
use towpath_plans::alarms::AlarmKind;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::hide_private_apis;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

use self::estate::{
    Acl, FAMILY, LIMIT, RestrictedService, bundled, denials, forwarding_to, listeners, producer_at_source,
};
use self::migration::Command;

/// Two bundled brokers.
struct Brokers {
    brokers: [Broker; 2],
    folder: TempDir,
}

impl Brokers {
    /// The target forwards to the source. `changes` replace settings of the target's file.
    async fn start(changes: Value) -> (Brokers, RestrictedService) {
        let folder = tempfile::tempdir().unwrap();
        let (at_source, source) =
            bundled(folder.path(), "source", json!({ "producer_ids_from_zero": true })).await;
        let mut settings = forwarding_to(folder.path(), &source);
        settings.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let (at_target, target) = bundled(folder.path(), "target", settings).await;
        let estate = RestrictedService::start(folder.path(), source, target, false, "").await;
        (Brokers { brokers: [at_target, at_source], folder }, estate)
    }

    async fn stop(self, estate: RestrictedService) {
        estate.service.close().await;
        for broker in self.brokers {
            broker.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_permissions_are_necessary_and_sufficient_for_the_bundled_broker() {
    let (brokers, estate) = Brokers::start(json!({})).await;
    estate.migrate(brokers.folder.path()).await;
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_permissions_are_necessary_and_sufficient_for_a_kafka_target() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (at_source, source) =
        bundled(folder.path(), "source", json!({ "producer_ids_from_zero": true })).await;
    let (at_target, mut target) =
        bundled(folder.path(), "target", json!({ "listeners": listeners(Some(&address)) })).await;
    let proxy = hide_private_apis(listener, target.address.parse().unwrap());
    target.address = address;
    let estate = RestrictedService::start(folder.path(), source, target, true, "").await;
    estate.migrate(folder.path()).await;
    Brokers { brokers: [at_target, at_source], folder }.stop(estate).await;
    proxy.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_on_either_cluster_are_followed_or_reported_with_the_bundled_broker() {
    let (brokers, mut estate) = Brokers::start(json!({})).await;
    estate.live_through_changes(brokers.folder.path()).await;
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_grant_after_the_producer_cutover_does_not_admit_a_denied_user() {
    let (brokers, mut estate) = Brokers::start(json!({})).await;
    estate.grant_everything().await;
    estate.plan.push_str("security: copy\n");
    estate.succeeds(Command::Link).await;
    estate.move_producers_when_ready(MoveKind::Cutover).await;
    let denial = Acl { principal: "User:worker".into(), allows: false, ..producer_at_source() };
    estate.add([&denial, &Acl { principal: "User:*".into(), ..producer_at_source() }]).await;
    estate.service.family(FAMILY).unwrap().access.as_ref().unwrap().sync().await;

    estate.produce_as("ranker", brokers.folder.path(), Side::Target).await.unwrap();
    estate.produce_as("worker", brokers.folder.path(), Side::Target).await.unwrap_err();

    // This denial could be the lockout of a moved producer, so neither ACL is copied.
    let grant = Acl { operation: Operation::Delete, ..producer_at_source() };
    let lockout = Acl { operation: Operation::All, allows: false, ..producer_at_source() };
    estate.add([&lockout, &grant]).await;
    estate.await_alarm(AlarmKind::AccessNotCopied, "User:shop may Delete", true).await;
    estate.produce_as_shop(brokers.folder.path(), Side::Target).await.unwrap();
    estate.add([&Acl { side: Side::Target, ..lockout }]).await;
    estate.await_alarm(AlarmKind::AccessNotCopied, "User:shop may Delete", false).await;
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_topic_that_is_created_after_the_producer_cutover_is_reported_until_it_is_mirrored() {
    let (brokers, mut estate) = Brokers::start(json!({})).await;
    estate.grant_everything().await;
    estate.plan = estate.plan.replace("topics: [views]", "topics: [{ pattern: 'views.*' }]");
    estate.succeeds(Command::Link).await;
    estate.move_producers_when_ready(MoveKind::Cutover).await;
    create_topic(&estate.source.admin, NewTopic::new("views-late", 1)).await.unwrap();
    estate.await_alarm(AlarmKind::ChangeNotFollowed, "views-late", true).await;

    estate.move_producers_when_ready(MoveKind::Rollback).await;
    estate.await_alarm(AlarmKind::ChangeNotFollowed, "views-late", false).await;
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    let is_mirrored = async || Ok(mirror.topics().contains("views-late").then_some(()));
    wait::until("the new topic to be mirrored", LIMIT, is_mirrored).await.unwrap();
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deny_acl_for_everybody_blocks_a_rollback_by_name_and_still_allows_complete() {
    let (brokers, estate) = Brokers::start(json!({})).await;
    for command in [Command::Link, Command::Group(MoveKind::Cutover), Command::Producers(MoveKind::Cutover)] {
        estate.succeeds(command).await;
    }
    let for_everybody =
        Vec::from_iter(denials().into_iter().map(|acl| Acl { principal: "User:*".into(), ..acl }));
    estate.add(&for_everybody).await;
    let rollbacks = [Command::Group(MoveKind::Rollback), Command::Producers(MoveKind::Rollback)];
    for (rollback, acl) in rollbacks.into_iter().zip(&for_everybody) {
        let output = estate.blocked(rollback).await;
        assert!(output.contains("a deny ACL for User:* denies it"), "{output}");
        assert_eq!(estate.changes_in(&output).removed, [acl.clone()].into(), "{output}");
    }
    estate.succeeds(Command::Complete).await;
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_that_link_can_do_without_are_reported_before_they_are_needed() {
    let (brokers, estate) = Brokers::start(json!({})).await;
    let forwards = Acl { principal: "User:forwarder".into(), ..producer_at_source() };
    estate.remove([&forwards]).await;
    let adds_partitions = Acl {
        side: Side::Target,
        principal: "User:towpath".into(),
        operation: Operation::Alter,
        ..producer_at_source()
    };
    // The broker connects to its source in the background.
    let warned = wait::until("the warning", LIMIT, async || {
        let (exit_code, warnings) = estate.run(Command::Link, true).await;
        assert_eq!(exit_code, exit::DONE, "{warnings}");
        Ok(Some(estate.changes_in(&warnings).added).filter(|advised| advised.contains(&forwards)))
    });
    assert!(warned.await.unwrap().contains(&adds_partitions));
    estate.succeeds(Command::Link).await;
    wait::until("the alarm", LIMIT, async || {
        let alarms = status::family(&estate.service.family(FAMILY).unwrap()).alarms;
        Ok((estate.changes_in(&alarms.join("\n")).added == [forwards.clone()].into()).then_some(()))
    })
    .await
    .unwrap();
    for kind in [ResourceType::Topic, ResourceType::Group] {
        let on_all = Acl {
            side: Side::Source,
            kind,
            name: "*".into(),
            operation: Operation::Describe,
            ..adds_partitions.clone()
        };
        assert!(estate.optional.contains(&on_all), "{kind}");
    }
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_of_link_fails_if_the_service_is_not_a_link_principal() {
    let (brokers, estate) = Brokers::start(json!({ "link_principals": [] })).await;
    let output = estate.blocked(Command::Link).await;
    assert!(output.contains("add \"User:towpath\" to `link_principals`"), "{output}");
    brokers.stop(estate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_is_denied_metadata_raises_an_alarm_that_does_not_stop_a_migration() {
    let (brokers, estate) = Brokers::start(json!({})).await;
    estate.succeeds(Command::Link).await;
    let stops_with = async |text: &str| {
        let shown = wait::until("the alarm", LIMIT, async || {
            let status = status::family(&estate.service.family(FAMILY).unwrap());
            Ok(status.alarms.iter().any(|alarm| alarm.contains(text)).then_some(status))
        });
        let waits = shown.await.unwrap().next.unwrap().waiting_for;
        waits.iter().any(|wait| wait.to_string().contains(text))
    };
    let on_target = Acl { side: Side::Target, ..producer_at_source() };
    estate
        .remove(
            estate
                .granted
                .iter()
                .filter(|acl| acl.side == Side::Target && acl.principal == on_target.principal),
        )
        .await;
    estate.produce_as_shop(brokers.folder.path(), Side::Target).await.unwrap_err();
    assert!(!stops_with("the target denies").await);

    estate.add([&Acl { operation: Operation::Describe, ..on_target }]).await;
    estate.produce_as_shop(brokers.folder.path(), Side::Target).await.unwrap_err();
    assert!(stops_with("the target rejected writes").await);
    brokers.stop(estate).await;
}
