//! From `discover` to the instruction to redeploy, with a Kafka cluster as the target that does not know the
//! applications yet.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use towpath_api::{MigrateBody, PlanText, Request, exit};
use towpath_broker::Broker;
use towpath_env::Env;
use towpath_linker::link::access::strimzi::kafka_users;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker_base::cluster::acls::{list_acls, remove_acls};
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::Side;
use towpath_plans::migration::Until;
use towpath_tests::daemon::{Daemon, get};
use towpath_tests::estate::cluster::hide_private_apis;
use towpath_tests::estate::commit_offset;
use towpath_tests::mirroring::produce;
use towpath_tests::prerequisites::report_skipped;
use towpath_tests::wait;
use towpath_wire::client::admin::{
    NewPassword, NewTopic, create_topic, delete_groups, delete_records, set_scram_passwords,
};
use towpath_wire::scram::Hash;

use super::borrowed::WORKER_ACLS;
use super::estate::{Cluster, GROUP, LIMIT, PASSWORD, TOPIC, bundled, listeners, partition};
use crate::discovery::commands::{add_acls, towpath};
use crate::request;

const CONSUMER: &str = "--allow-principal User:ranker --operation Read --topic views --group ranker";
const PRODUCER: &str = "--allow-principal User:shop --operation Write --topic views";

/// Towpath's user can log in to both clusters, and has no ACL.
struct Clusters {
    source: Cluster,
    target: Cluster,
    member: BaseConsumer,
    brokers: [Broker; 2],
    folder: TempDir,
}

impl Clusters {
    async fn start() -> Clusters {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let (at_source, source) = bundled(path, "source", json!({ "producer_ids_from_zero": true })).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let users = json!({ "towpath": format!("file:{}/password", path.display()) });
        let settings = json!({ "listeners": listeners(Some(&address)), "users": users });
        let (at_target, mut target) = bundled(path, "target", settings).await;
        drop(hide_private_apis(listener, target.address.parse().unwrap()));
        target.address = address;

        create_topic(&source.admin, NewTopic::new(TOPIC, 1)).await.unwrap();
        produce(&source.admin, &partition(), 10).await.unwrap();
        for acls in [
            CONSUMER,
            PRODUCER,
            "--allow-principal User:forwarder --operation All --cluster --topic * --group *",
        ] {
            add_acls(&source.admin, acls).await;
        }
        for (file, user) in [("towpath", "towpath"), ("scanner", "forwarder")] {
            let login = format!(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
                 org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{user}\" password=\"{PASSWORD}\";\n"
            );
            std::fs::write(path.join(file), login).unwrap();
        }
        for (file, cluster) in [("source-admin", &source), ("target-admin", &target)] {
            let address = cluster.admin.config().bootstrap.join(",");
            std::fs::write(path.join(file), format!("bootstrap.servers={address}\n")).unwrap();
        }
        let member = join(&source).await;
        Clusters { source, target, member, brokers: [at_source, at_target], folder }
    }

    async fn run(&self, arguments: &str) -> Result<String> {
        towpath(self.folder.path(), arguments).await
    }

    async fn discover(&self, target: &str) -> Result<String> {
        self.run(&format!(
            "discover --bootstrap {} --command-config towpath --source-admin scanner --target-bootstrap {target} \
             --target-command-config towpath --plans plans --sample 1ms --rate 1000",
            self.source.address
        ))
        .await
    }

    /// Starts the service that `discover` has configured, with the permissions that it needs. Also returns
    /// the plan.
    async fn serve(&self) -> (Arc<Service>, String) {
        self.discover(&self.target.address).await.unwrap();
        self.run("plan permissions plans/views.yaml --apply --source-admin source-admin --target-admin target-admin")
            .await
            .unwrap();
        let plans = self.folder.path().join("plans");
        let mut config = ServiceConfig::read(&plans.join("setup/service.yaml")).unwrap();
        config.limits.topic_check_ms = 100;
        let service = Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap();
        (service, std::fs::read_to_string(plans.join("views.yaml")).unwrap())
    }

    async fn stop(self) {
        drop(self.member);
        for broker in self.brokers {
            broker.stop().await;
        }
    }
}

async fn join(cluster: &Cluster) -> BaseConsumer {
    let member: BaseConsumer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", cluster.admin.config().bootstrap.join(","))
        .set("group.id", GROUP)
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap();
    member.subscribe(&[TOPIC]).unwrap();
    let received = async || Ok(member.poll(Duration::from_millis(50)).and_then(Result::ok).map(drop));
    wait::until("the first record", LIMIT, received).await.unwrap();
    member
}

async fn dry_run(service: &Arc<Service>, plan: &str, until: Until) -> Result<(), String> {
    let plans = vec![PlanText { file: "views.yaml".into(), yaml: plan.into() }];
    let body = MigrateBody { plans, until: Some(until), ..MigrateBody::default() };
    let checked = service.migrate("views", &body, &Request { dry_run: true, ..request() }).await;
    checked.map(drop).map_err(|error| error.to_string())
}

async fn link(service: &Arc<Service>, plan: &str) {
    let linked = service.link("views.yaml", plan, &request()).await.unwrap().ended().await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
}

/// The only caution that remains is about client versions, which no cluster reveals.
const ADMITTED: &str = "; test the login and a fetch first, without joining a planned group, because Apache Kafka 4 rejects the SCRAM logins of \
                        librdkafka before 2.6.1\"";

/// Waits until the next step and the owners' answers have all these texts.
async fn await_next_step(service: &Arc<Service>, texts: &[&str]) {
    let next = || {
        let status = status::family(&service.family("views").unwrap());
        format!("{:?} {:?}", status.next, status.owners)
    };
    let shown = wait::until("the next step", LIMIT, async || {
        let next = next();
        Ok(texts.iter().all(|text| next.contains(text)).then_some(()))
    });
    shown.await.unwrap_or_else(|_| panic!("{texts:?}: {}", next()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_discovered_setup_for_a_kafka_target_needs_only_the_passwords() {
    let clusters = Clusters::start().await;
    let (service, plan) = clusters.serve().await;
    let setup = clusters.folder.path().join("plans/setup");
    assert!(plan.contains("\nsecurity: copy") && !setup.join("broker.yaml").exists(), "{plan}");

    let rejected = dry_run(&service, &plan, Until::Producers).await.unwrap_err();
    assert!(
        rejected.contains("no SCRAM password for ranker, shop") && !rejected.contains("may not"),
        "{rejected}"
    );
    link(&service, &plan).await;
    await_next_step(&service, &["ranker, shop", "target lacks users or ACLs of this family"]).await;

    std::fs::write(setup.join("users.yaml"), format!("ranker: {PASSWORD}\nshop: {PASSWORD}\n")).unwrap();
    await_next_step(&service, &[ADMITTED]).await;
    service.close().await;
    clusters.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_may_read_a_topic_only_after_its_filling() {
    let clusters = Clusters::start().await;
    delete_records(&clusters.source.admin, &[(partition(), 5)]).await.unwrap();
    let (service, plan) = clusters.serve().await;
    // The filling waits for this group.
    create_topic(&clusters.target.admin, NewTopic::new(TOPIC, 1)).await.unwrap();
    commit_offset(&clusters.target.admin, "audit", TOPIC, 0).await;
    link(&service, &plan).await;
    let running = service.family("views").unwrap();
    let may_use_topic = async |principal: &str| {
        let acls = list_acls(&running.link.target, Side::Target).await.unwrap().unwrap();
        acls.iter().any(|acl| acl.principal == principal && acl.name == TOPIC)
    };
    await_next_step(&service, &["could receive filler records: audit"]).await;
    running.access.as_ref().unwrap().sync().await;
    assert!(may_use_topic("User:shop").await);
    assert!(!may_use_topic("User:ranker").await);

    delete_groups(&clusters.target.admin, &["audit"]).await.unwrap();
    let is_granted = async || Ok(may_use_topic("User:ranker").await.then_some(()));
    wait::until("the permission to read", LIMIT, is_granted).await.unwrap();
    service.close().await;
    clusters.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_an_operator_removes_raises_an_alarm_and_has_a_resource_to_keep_it() {
    let clusters = Clusters::start().await;
    let (service, plan) = clusters.serve().await;
    let passwords = ["ranker", "shop"].map(|user| NewPassword {
        user: user.into(),
        mechanism: Hash::Sha512,
        password: PASSWORD.into(),
    });
    set_scram_passwords(&clusters.target.admin, &passwords).await.unwrap();
    add_acls(&clusters.target.admin, "--allow-principal User:Ann_B --operation Read --topic views").await;
    link(&service, &plan).await;
    let running = service.family("views").unwrap();
    let access = running.access.as_ref().unwrap();
    access.sync().await;

    let users = kafka_users(&running.link.plan, &running.link.target).await.unwrap();
    assert_eq!(users.unnameable, ["Ann_B"]);
    let shop = users.resources.iter().find(|user| user["metadata"]["name"] == "shop").unwrap();
    let resource = json!({ "type": "topic", "name": "views", "patternType": "literal" });
    let rule = json!({ "resource": resource, "operations": ["Write"], "host": "*", "type": "allow" });
    assert_eq!(shop["spec"]["authorization"]["acls"], json!([rule]));
    assert_eq!(
        shop["spec"]["authentication"]["password"]["valueFrom"]["secretKeyRef"]["name"],
        "shop-password"
    );

    let target = &running.link.target;
    let mut acls = list_acls(target, Side::Target).await.unwrap().unwrap();
    acls.retain(|acl| acl.principal == "User:shop");
    remove_acls(target, Side::Target, &acls).await.unwrap();
    access.sync().await;
    access.sync().await;
    let alarms = status::family(&running).alarms.join("\n");
    assert!(
        alarms.contains("were removed from the target in the last 5 minutes (User:shop may Write"),
        "{alarms}"
    );
    service.close().await;
    clusters.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn owners_are_not_told_to_redeploy_while_the_target_lacks_their_users_or_acls() {
    let clusters = Clusters::start().await;
    let (service, plan) = clusters.serve().await;
    let plan = plan.replace("security: copy", "");

    let rejected = dry_run(&service, &plan, Until::Producers).await.unwrap_err();
    for part in [
        "User:ranker may not Read group ranker",
        "User:shop may not Write topic views",
        "set `security: copy`",
    ] {
        assert!(rejected.contains(part), "{rejected}");
    }
    dry_run(&service, &plan, Until::Linked).await.unwrap();
    link(&service, &plan).await;
    await_next_step(
        &service,
        &["an administrator of target", "may not Write", "target lacks users or ACLs of this family"],
    )
    .await;

    for command in rejected.split("; ").filter(|part| part.starts_with("kafka-acls.sh")) {
        add_acls(&clusters.target.admin, command).await;
    }
    await_next_step(
        &service,
        &["no SCRAM password for ranker, shop\"", "target lacks users or ACLs of this family"],
    )
    .await;
    let users = ["ranker", "shop"].map(|user| NewPassword {
        user: user.into(),
        mechanism: Hash::Sha512,
        password: PASSWORD.into(),
    });
    set_scram_passwords(&clusters.target.admin, &users).await.unwrap();
    await_next_step(&service, &[ADMITTED]).await;
    service.close().await;
    clusters.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discover_uses_every_login_that_it_is_given() {
    let clusters = Clusters::start().await;
    let same = clusters.discover(&clusters.source.address).await.unwrap_err().to_string();
    assert!(same.contains("the same cluster") && !clusters.folder.path().join("plans").exists(), "{same}");
    let text = clusters.discover(&clusters.target.address).await.unwrap();
    assert!(text.contains("service.yaml &") && text.contains("--target-admin"), "{text}");

    let scan = "discover source --config plans/setup/service.yaml --sample 1ms --rate 1000 --source-admin";
    let absent = clusters.run(&format!("{scan} absent")).await.unwrap_err().to_string();
    assert!(absent.contains("exit status: 1"), "{absent}");
    let text = clusters.run(&format!("{scan} scanner --plans again")).await.unwrap();
    assert!(text.starts_with("source: 1 family"), "{text}");
    let plan = std::fs::read_to_string(clusters.folder.path().join("again/views.yaml")).unwrap();
    assert!(plan.contains("\nsecurity: copy"), "{plan}");
    clusters.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allow_acl_is_not_copied_to_a_target_that_ignores_its_deny_acl_for_a_subnet() {
    let clusters = Clusters::start().await;
    for acl in WORKER_ACLS {
        add_acls(&clusters.source.admin, acl).await;
    }
    let (service, plan) = clusters.serve().await;
    link(&service, &plan).await;
    let running = service.family("views").unwrap();
    running.access.as_ref().unwrap().sync().await;
    let on_target = list_acls(&running.link.target, Side::Target).await.unwrap().unwrap();
    let is_allowed = |user: &str| on_target.iter().any(|acl| acl.allows && acl.principal == user);
    assert!(is_allowed("User:shop") && !is_allowed("User:worker"), "{on_target:?}");
    let alarms = running.alarms();
    let alarm = alarms.iter().find(|alarm| alarm.cause.contains("127.0.0.0/8"));
    assert!(alarm.is_some_and(|alarm| alarm.stops_migration()), "{alarms:#?}");

    // The target already has the allow ACL that this deny ACL limits.
    add_acls(&clusters.source.admin, &WORKER_ACLS[0].replace("worker", "shop")).await;
    running.access.as_ref().unwrap().sync().await;
    let alarms = running.alarms();
    let alarm = alarms.iter().find(|alarm| alarm.cause.contains("the target allows what the source denies"));
    let fix = &alarm.unwrap_or_else(|| panic!("{alarms:#?}")).fix.text;
    assert!(fix.contains("--remove") && fix.contains("User:shop"), "{fix}");
    service.close().await;
    clusters.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_tokens_is_closed_to_other_users_of_the_machine() {
    const NOBODY: u32 = 65_534;
    let clusters = Clusters::start().await;
    let folder = clusters.folder.path();
    std::fs::set_permissions(folder, PermissionsExt::from_mode(0o755)).unwrap();
    clusters.discover(&clusters.target.address).await.unwrap();
    let config = std::fs::read_to_string(folder.join("plans/setup/service.yaml")).unwrap();
    assert!(!config.contains("owner_only"), "{config}");
    let with_port = |http: &str| Ok(config.replace("127.0.0.1:8088", http));
    let mut service = Daemon::serve("service", &folder.join("daemon"), with_port).unwrap();
    service.start().await.unwrap();
    let address = service.http_address();
    assert_eq!(get(&address, "/v1/status").await.unwrap().0, 200);
    let data = folder.join("towpath-data").metadata().unwrap();
    assert_eq!(data.mode() & 0o077, 0, "{:o}", data.mode());

    if data.uid() == 0 {
        let status_for_nobody = |path: &str| {
            let script = format!(
                "exec 3<>/dev/tcp/{}; printf 'GET {path} HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n' >&3; head -n 1 <&3",
                address.replace(':', "/")
            );
            let output = Command::new("bash").args(["-c", &script]).current_dir("/").uid(NOBODY).output();
            String::from_utf8(output.unwrap().stdout).unwrap().split(' ').nth(1).unwrap().to_owned()
        };
        let statuses = ["/v1/status", "/metrics", "/console", "/readyz"].map(status_for_nobody);
        assert_eq!(statuses, ["403", "403", "403", "200"]);
    } else {
        report_skipped("needs root, to run a process as another user");
    }
    service.stop().await.unwrap();
    clusters.stop().await;
}
