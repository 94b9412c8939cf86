//! A bootstrap name is switched from the source to the target. A TCP forwarder simulates DNS.

use std::fmt::Debug;
use std::sync::Arc;

use serde_json::{Value, json};
use towpath_api::doctor::CheckResult::{self, Fail, Pass, Unknown, Warn};
use towpath_api::{FamilyStatus, NameSwitch, OperationView, Request};
use towpath_broker::Broker;
use towpath_env::Env;
use towpath_linker::doctor::{examine, examine_name_switches};
use towpath_linker::producers::Direct;
use towpath_linker::service::{self, Service};
use towpath_linker::status;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::transition::MoveKind;
use towpath_plans::{Plan, Side};
use towpath_tests::authority::Authority;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{assert_done, service_config};
use towpath_tests::forwarder::Forwarder;
use towpath_tests::mirroring::produce;
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};

use super::kafka_target::member::Member;
use super::{FAMILY, LIMIT, request};

const IDENTICAL: &str = "offsets: identical";

/// A source with the topic `views`, and a name that leads to it.
struct NamedSource {
    source: Cluster,
    name: Forwarder,
    folder: tempfile::TempDir,
}

impl NamedSource {
    async fn start() -> NamedSource {
        let folder = tempfile::tempdir().unwrap();
        let source = Cluster::start(&folder.path().join("source"), false).await;
        create_topic(&source.client, NewTopic::new("views", 1)).await.unwrap();
        let name = Forwarder::start(&source.address.to_string()).await.unwrap();
        NamedSource { source, name, folder }
    }

    async fn bundled_target(&self, mut config: Value) -> Broker {
        config["data"] = json!(self.folder.path().join("target"));
        if config.get("listeners").is_none() {
            config["listen"] = json!("127.0.0.1:0");
        }
        Broker::start(serde_json::from_value(config).unwrap(), Env::real()).await.unwrap()
    }

    async fn kafka_target(&self) -> Cluster {
        Cluster::start(&self.folder.path().join("target"), true).await
    }

    /// The source's entry in a service that follows the name.
    fn with_name(&self) -> Value {
        json!({ "bootstrap": self.source.address, "client_bootstrap": self.name.address() })
    }

    fn configure(&self, source: Value, target: Value) {
        let config = service_config(self.folder.path(), json!({ "legacy": source, "new": target }), 200);
        std::fs::write(self.folder.path().join("service.yaml"), config.to_string()).unwrap();
    }

    async fn serve(&self, source: Value, target: Value) -> Arc<Service> {
        self.configure(source, target);
        let config = ServiceConfig::read(&self.folder.path().join("service.yaml")).unwrap();
        Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap()
    }

    async fn commit(&self, group: &str, topic: &str) {
        let offset = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
        let offsets = [(TopicPartition::new(topic, 0), offset)].into();
        offset_commit(&self.source.client, group, &CommitAs::NonMember, &offsets).await.unwrap();
    }

    /// Expects each check of `doctor` with its result and a part of its message.
    async fn expect_doctor(&self, more: &str, expected: &[(&str, CheckResult, &str)]) {
        let (path, scratch) = (self.folder.path().join("service.yaml"), tempfile::tempdir().unwrap());
        let plans = [Plan::from_yaml("plan.yaml", &plan(more)).unwrap()];
        let earlier = Box::pin(examine(&path, &[], &Env::real())).await;
        let checks =
            Box::pin(examine_name_switches(&path, &plans, &earlier, scratch.path(), &Env::real())).await;
        for (name, result, part) in expected {
            let is_found = checks
                .iter()
                .any(|it| it.check == *name && it.result == *result && it.message.contains(part));
            assert!(is_found, "{name}: {result:?} with {part:?} is not in {checks:#?}");
        }
    }
}

fn plan(more: &str) -> String {
    format!("family: {FAMILY}\nsource: legacy\ntarget: new\ntopics: [views]\ngroups: [ranker]\n{more}\n")
}

async fn try_link(service: &Arc<Service>, more: &str) -> OperationView {
    service.link("plan.yaml", &plan(more), &request()).await.unwrap().ended().await
}

async fn until<T: Debug>(observe: impl Fn() -> T, holds: impl Fn(&T) -> bool) -> T {
    let waited = wait::until("the status", LIMIT, async || Ok(Some(observe()).filter(&holds))).await;
    waited.unwrap_or_else(|_| panic!("{:#?}", observe()))
}

async fn status_when(service: &Service, holds: impl Fn(&FamilyStatus) -> bool) -> FamilyStatus {
    until(|| status::family(&service.family(FAMILY).unwrap()), holds).await
}

async fn switch_when(service: &Service, holds: impl Fn(&NameSwitch) -> bool) -> FamilyStatus {
    status_when(service, |status| status.name_switch.as_ref().is_some_and(&holds)).await
}

fn mentions(sentences: &[String], part: &str) -> bool {
    sentences.iter().any(|sentence| sentence.contains(part))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_of_the_services_own_address_raises_an_alarm_although_the_logins_differ() {
    let estate = NamedSource::start().await;
    let file = estate.folder.path().join("password");
    std::fs::write(&file, "made-up").unwrap();
    let password = format!("file:{}", file.display());
    let listener = json!({ "name": "SASL", "address": "127.0.0.1:0", "protocol": "SASL_PLAINTEXT" });
    let target =
        estate.bundled_target(json!({ "listeners": [listener], "users": { "link": password } })).await;
    let sasl = json!({ "mechanism": "SCRAM-SHA-256", "username": "link", "password": password });
    let secured =
        json!({ "bootstrap": target.address(), "security": { "protocol": "SASL_PLAINTEXT", "sasl": sasl } });
    let service = estate.serve(json!({ "bootstrap": estate.name.address() }), secured).await;
    assert_done(&try_link(&service, "").await);

    estate.name.switch(&target.address().to_string());
    let alarm = format!("address for legacy, {}, now leads to cluster new", estate.name.address());
    let status = status_when(&service, |status| mentions(&status.alarms, &alarm)).await;
    assert_eq!(status.outages, []);
    assert!(!format!("{:?}", status.next).contains(&alarm), "the alarm must not stop a migration");
    assert_eq!(status.name_switch.unwrap().leads_to, Some(Side::Target));

    estate.name.switch(&estate.source.address.to_string());
    status_when(&service, |status| status.alarms.is_empty() && status.name_switch.is_none()).await;
    service.close().await;
    target.stop().await;
    estate.source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_of_the_brokers_address_for_its_source_raises_an_alarm() {
    let estate = NamedSource::start().await;
    let target = estate
        .bundled_target(json!({ "sources": { "legacy": { "bootstrap": estate.name.address() } } }))
        .await;
    let service = estate
        .serve(json!({ "bootstrap": estate.source.address }), json!({ "bootstrap": target.address() }))
        .await;
    assert_done(&try_link(&service, "").await);
    estate.name.switch(&target.address().to_string());
    status_when(&service, |status| mentions(&status.alarms, "in the `sources:` of new")).await;
    estate.name.switch(&estate.source.address.to_string());
    status_when(&service, |status| status.alarms.is_empty()).await;
    service.close().await;
    target.stop().await;
    estate.source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_who_has_not_followed_and_what_is_not_linked_and_cancel_is_rejected() {
    let estate = NamedSource::start().await;
    create_topic(&estate.source.client, NewTopic::new("carts", 1)).await.unwrap();
    estate.commit("billing", "carts").await;
    let target = estate
        .bundled_target(json!({ "sources": { "legacy": { "bootstrap": estate.source.address } } }))
        .await;
    let service = estate.serve(estate.with_name(), json!({ "bootstrap": target.address() })).await;
    let member = Member::join(&estate.source, "straggler", "range", &["views"]).await;
    assert_done(&try_link(&service, "").await);
    let before = switch_when(&service, |switch| switch.leads_to == Some(Side::Source)).await;
    assert_eq!(before.name_switch.unwrap().not_followed, []);
    assert_eq!(service::status(&service).alarms, [""; 0]);

    estate.name.switch(&target.address().to_string());
    let after = switch_when(&service, |switch| !switch.not_followed.is_empty()).await;
    assert_eq!(after.name_switch.unwrap().not_followed[0].names(), "straggler at 127.0.0.1");
    assert_eq!(after.alarms, [""; 0]);
    let unlinked = "no linked plan has the topic carts and the group billing";
    until(|| service::status(&service).alarms, |alarms| mentions(alarms, unlinked)).await;
    wait::until("the producer to be listed", LIMIT, async || {
        produce(&estate.source.client, &TopicPartition::new("views", 0), 1).await?;
        let producers = status::family(&*service.family(FAMILY)?).producer_redeploy;
        Ok(producers.filter(|producers| producers.direct_topics == ["views"]))
    })
    .await
    .unwrap();
    member.stop().await;
    switch_when(&service, |switch| switch.not_followed.is_empty()).await;

    let rejected = service.cancel(FAMILY, &request()).await.unwrap().ended().await;
    assert!(
        rejected.problem.as_ref().is_some_and(|it| it.contains("whose clients need the link")),
        "{rejected:#?}"
    );
    let closed = Port::reserve().unwrap();
    estate.name.switch(&closed.address());
    let rejected = service.cancel(FAMILY, &request()).await.unwrap().ended().await;
    assert!(rejected.problem.as_ref().is_some_and(|it| it.contains("may lead to new")), "{rejected:#?}");
    estate.name.switch(&estate.source.address.to_string());
    assert_done(&service.cancel(FAMILY, &request()).await.unwrap().ended().await);
    service.close().await;
    target.stop().await;
    estate.source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_target_needs_identical_offsets_and_the_producer_cutover_before_the_switch() {
    let estate = NamedSource::start().await;
    let target = estate.kafka_target().await;
    let service = estate.serve(estate.with_name(), json!({ "bootstrap": target.address })).await;
    for keys in ["offsets: translated", "translate_offsets_of: [views]"] {
        let rejected = service.link("plan.yaml", &plan(keys), &request()).await.err();
        assert!(format!("{rejected:?}").contains("set `offsets: identical`"), "{rejected:#?}");
        estate.expect_doctor(keys, &[("offsets", Fail, FAMILY)]).await;
    }
    assert_done(&try_link(&service, IDENTICAL).await);
    let before = switch_when(&service, |switch| switch.leads_to == Some(Side::Source)).await;
    assert!(mentions(&before.name_switch.unwrap().obstacles, "--producers"));
    assert_eq!(before.alarms, [""; 0]);

    estate.name.switch(&target.address.to_string());
    status_when(&service, |status| mentions(&status.alarms, "new does not forward producers")).await;
    let closed = Port::reserve().unwrap();
    estate.name.switch(&closed.address());
    let unobserved = switch_when(&service, |switch| switch.leads_to.is_none()).await;
    assert!(mentions(&unobserved.alarms, "new does not forward producers"), "{:?}", unobserved.alarms);
    estate.name.switch(&target.address.to_string());
    let moving = service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request()).await;
    assert_done(&moving.unwrap().ended().await);
    status_when(&service, |status| status.alarms.is_empty()).await;

    for (cluster, is_blocked) in [(&target, false), (&estate.source, true)] {
        estate.name.switch(&cluster.address.to_string());
        let dry_run = Request { dry_run: true, ..request() };
        let completion = service.complete_family(FAMILY, &dry_run).await.unwrap().ended().await;
        let obstacles = completion.problem.unwrap_or_default();
        assert_eq!(obstacles.contains("is not known to lead to new"), is_blocked, "{obstacles}");
    }
    service.close().await;
    target.stop().await;
    estate.source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undeclared_switch_to_a_kafka_target_with_other_offsets_raises_an_alarm() {
    let estate = NamedSource::start().await;
    let target = estate.kafka_target().await;
    let service = estate
        .serve(json!({ "bootstrap": estate.name.address() }), json!({ "bootstrap": target.address }))
        .await;
    assert_done(&try_link(&service, "offsets: translated").await);
    estate.name.switch(&target.address.to_string());
    status_when(&service, |status| mentions(&status.alarms, "would skip or repeat records")).await;
    service.close().await;
    target.stop().await;
    estate.source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_what_is_not_linked_and_a_producer_id_that_both_clusters_have() {
    let estate = NamedSource::start().await;
    let target = estate.kafka_target().await;
    create_topic(&estate.source.client, NewTopic::new("carts", 1)).await.unwrap();
    estate.commit("ranker", "views").await;
    let service = estate.serve(estate.with_name(), json!({ "bootstrap": target.address })).await;
    let member = Member::join(&estate.source, "kgo", "range", &["views"]).await;
    let expected = [
        ("restarts", Warn, "the group ranker"),
        ("address", Pass, "leads to legacy"),
        ("certificate", Unknown, "without TLS"),
        ("linked", Fail, "no plan has the topic carts"),
        ("groups", Warn, "ranker"),
    ];
    estate.expect_doctor(IDENTICAL, &expected).await;
    member.stop().await;
    let client_id = "ranker@host (github.com/segmentio/kafka-go)";
    let member = Member::join(&estate.source, client_id, "range", &["views"]).await;
    estate.expect_doctor(IDENTICAL, &[("commits", Warn, "kafka-go runs in the group ranker")]).await;
    member.stop().await;
    let whole = format!("{IDENTICAL}\nignored_topics: [carts]");
    estate.expect_doctor(&whole, &[("linked", Warn, "the group ranker yet")]).await;
    assert_done(&try_link(&service, &whole).await);
    estate.expect_doctor(&whole, &[("linked", Pass, ""), ("producer IDs", Pass, "")]).await;

    estate.commit("billing", "views").await;
    for cluster in [&estate.source, &target] {
        let mut batch = BatchBuilder::new(0).producer(7, 0, 0);
        batch.append(Env::real().now_ms(), None, Some(b"value"), &[]);
        cluster.produce(batch).await;
    }
    let expected = [("linked", Fail, "no plan has the group billing"), ("producer IDs", Fail, "7 in views")];
    estate.expect_doctor(&whole, &expected).await;
    service.close().await;
    target.stop().await;
    estate.source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_checks_the_name_against_the_targets_certificate_and_the_services_own_addresses() {
    let estate = NamedSource::start().await;
    let file = |name: &str| estate.folder.path().join(name);
    Authority::new(estate.folder.path()).unwrap().certify("target", false).unwrap();
    let tls = json!({ "certificate": file("target.pem"), "key": file("target.key") });
    let listener = json!({ "name": "SSL", "address": "127.0.0.1:0", "protocol": "SSL", "tls": tls });
    let target = estate.bundled_target(json!({ "listeners": [listener] })).await;
    // The service's own setting must not hide the fault from the check. The certificate covers only
    // `localhost`.
    let tls = json!({ "ca": file("ca.pem"), "skip_hostname_verification": true });
    let secured = json!({ "bootstrap": target.address(), "security": { "protocol": "SSL", "tls": tls } });
    let (uncovered, broker) = (estate.name.address(), estate.source.address.to_string());
    let covered = uncovered.replace("127.0.0.1", "localhost");
    for (own, name, expected) in [
        (&broker, &covered, [("certificate", Pass, "covers localhost"), ("listener", Unknown, "")]),
        (
            &uncovered,
            &uncovered,
            [("certificate", Fail, "127.0.0.1"), ("address", Fail, "the service itself")],
        ),
        (&uncovered, &broker, [("certificate", Fail, ""), ("address", Fail, "advertises the name")]),
    ] {
        estate.configure(json!({ "bootstrap": own, "client_bootstrap": name }), secured.clone());
        estate.expect_doctor("", &expected).await;
    }
    target.stop().await;
    estate.source.stop().await;
}
