//! `towpath discover` on Apache Kafka: from a `client.properties` file to a completed family, with no edit to
//! a plan.

#[path = "../../links/discovery/commands.rs"]
mod commands;
mod estate;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use towpath_api::Discovery;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_plans::discovery::{FindingKind, InventorySection};
use towpath_tests::clients::ClientKind;
use towpath_tests::daemon::Daemon;
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, list_groups, offset_commit, offset_fetch_all,
};
use towpath_wire::client::{Client, TopicPartition};

use self::commands::{add_acls, discover, grant_what_is_printed, towpath};
use self::estate::{
    BusySource, CONNECTOR_SECRET, LIMIT, PASSWORD, USERS, consumer, families, login, numbered,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn discover_proposes_seven_families_and_the_first_is_completed_from_its_generated_plan() {
    let keep = Folder::new("towpath-discovery-").unwrap();
    let folder = keep.path();
    let mut estate = BusySource::start(folder).await;
    let properties = login("towpath").properties(&ClientKind::Java("3.9.1".into()), folder);
    let properties: String =
        properties.iter().map(|(key, value)| format!("{key}={}\r\n", value.as_str().unwrap())).collect();
    std::fs::write(folder.join("client.properties"), properties).unwrap();

    let before = names(&estate.admin).await;
    let scan = format!("--bootstrap {} --command-config client.properties --sample 1ms", estate.address);
    assert_inventory(&grant_what_is_printed(&estate.admin, folder, &scan).await);
    assert_eq!(names(&estate.admin).await, before, "the scan has created a topic or a group");

    let target_port = Port::reserve().unwrap();
    let target_address = format!("localhost:{}", target_port.number());
    let (target, mut service) = target_and_service(folder, &estate.address, &target_port).await;
    let target_admin = connect(&target.address_of("ADMIN").unwrap().to_string()).await.unwrap();
    add_acls(&target_admin, "--allow-principal User:towpath --operation Describe --cluster").await;
    let found = discover(folder, "legacy --config service/service.yaml --plans plans --sample 1ms").await;
    assert_families(&found);
    for family in &found.proposal.families {
        let printed =
            format!("plan permissions plans/{}.yaml --config service/service.yaml --json", family.name);
        let printed: Value = serde_json::from_str(&towpath(folder, &printed).await.unwrap()).unwrap();
        let commands =
            printed["grants"].as_array().unwrap().iter().map(|grant| grant["command"].as_str().unwrap());
        for command in commands.filter(|command| command.contains("'User:towpath'")) {
            add_acls(if command.contains(&target_address) { &target_admin } else { &estate.admin }, command)
                .await;
        }
    }
    service.start().await.unwrap();
    let at = format!("--service http://{}", service.http_address());
    let run = async |arguments: &str| towpath(&folder.join("plans"), &format!("{arguments} {at}")).await;
    let once_allowed = async |arguments: &str| {
        let mut last = String::new();
        let allowed = wait::until(arguments, LIMIT, async || {
            Ok(run(&format!("{arguments} --dry-run")).await.map_err(|error| last = error.to_string()).ok())
        });
        allowed.await.unwrap_or_else(|error| panic!("{error}: {last}"));
        run(arguments).await.unwrap();
    };
    run("link --all --dry-run").await.unwrap();
    run("link --all").await.unwrap();

    let mut successors = Vec::new();
    for (group, topics) in [("pricer", numbered("prices", 4)), ("archiver", families().concat())] {
        successors.push(consumer(folder, &ClientKind::Rdkafka, &target_address, group, &topics).await);
    }
    for command in ["cutover prices", "cutover archiver", "cutover prices --producers --accept-direct"] {
        once_allowed(command).await;
    }
    for consumer in &mut estate.moving {
        consumer.close_input();
        consumer.process().ended(LIMIT).await.unwrap();
    }
    once_allowed("complete prices").await;
    let first = TopicPartition::new("prices.0", 0);
    assert_eq!(produce(&target_admin, &first, 1).await.unwrap(), 10);
    let resumed = wait::until("the group to consume on the target", LIMIT, async || {
        Ok((offset_fetch_all(&target_admin, "pricer", false).await?[&first].offset == 11).then_some(()))
    });
    resumed.await.unwrap();

    let scanned = wait::until("the service's scan", LIMIT, async || {
        Ok(serde_json::from_str::<Value>(&run("status --json").await?)?["estates"].get(0).cloned())
    });
    let stages = scanned.await.unwrap();
    let topics = ["unplanned", "linked", "moved", "completed"].map(|stage| stages[stage]["topics"].as_u64());
    assert_eq!(topics, [0, 36, 0, 4].map(Some), "{stages:#}");
    assert!(run("discover legacy").await.unwrap().starts_with("legacy: 8 families in 40 topics"));
    drop(successors);
    service.stop().await.unwrap();
    target.stop().await;
    estate.kafka.stop().await.unwrap();
}

/// Kafka 2.8 cannot list transactions, and reports no group types. 4.2 has the most recent versions of the
/// requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "starts two more versions of Kafka"]
async fn discover_scans_the_oldest_and_the_newest_kafka_and_creates_nothing() {
    for (version, hidden) in [("2.8.2", vec![InventorySection::Transactions]), ("4.2.0", vec![])] {
        let options = KafkaOptions::new(version).property("auto.create.topics.enable", "true");
        let mut kafka = Kafka::start_with(options).await.unwrap();
        let client = connect(&kafka.bootstrap()).await.unwrap();
        let scan = format!("--bootstrap {} --sample 1ms", kafka.bootstrap());
        assert_eq!(discover(Path::new("."), &scan).await.proposal.families, []);
        assert_eq!(names(&client).await, BTreeSet::new(), "{version}");

        let first = TopicPartition::new("views", 0);
        create_topic(&client, NewTopic::new("views", 2)).await.unwrap();
        produce(&client, &first, 5).await.unwrap();
        let offsets = [(first, CommittedOffset { offset: 2, leader_epoch: -1, metadata: None })].into();
        for group in ["audit", "ranker"] {
            offset_commit(&client, group, &CommitAs::NonMember, &offsets).await.unwrap();
        }
        let Discovery { inventory, proposal, .. } = discover(Path::new("."), &scan).await;
        assert_eq!(
            Vec::from_iter(inventory.gaps.iter().map(|gap| gap.section)),
            hidden,
            "{:?}",
            inventory.gaps
        );
        assert_eq!(inventory.transactions.is_some(), hidden.is_empty());
        let (topic, group) = (inventory.topic("views").unwrap(), inventory.group("ranker").unwrap());
        assert!(topic.bytes > Some(0) && topic.schema_ids == Some(vec![]), "{version}: {topic:?}");
        assert!(group.lag == Some(3) && group.idle_since_ms.is_some(), "{version}: {group:?}");
        assert_eq!(proposal.families[0].groups, ["audit", "ranker"]);
        kafka.stop().await.unwrap();
    }
}

/// All topics and groups.
async fn names(admin: &Client) -> BTreeSet<String> {
    let groups = list_groups(admin).await.unwrap().into_iter().map(|listing| listing.group);
    admin.metadata_all().await.unwrap().topics.into_keys().chain(groups).collect()
}

fn assert_inventory(found: &Discovery) {
    let inventory = &found.inventory;
    let document = json!(found).to_string();
    assert!(!document.contains(CONNECTOR_SECRET) && !document.contains(PASSWORD));
    let checkout = inventory.group("checkout").unwrap();
    let members = json!([{ "client_id": "checkout-1", "host": "127.0.0.1", "instance_id": null }]);
    assert_eq!((json!(checkout.members), checkout.assignor.as_deref()), (members, Some("range")));
    let ranker = inventory.group("ranker").unwrap();
    assert_eq!(ranker.streams.as_ref().unwrap().internal_topics, families()[6][..2]);
    assert_eq!(ranker.writes, ["totals"]);
    let transactions = inventory.transactions.as_ref().unwrap();
    assert!(
        transactions.iter().any(|one| one.name() == "billing-1" && one.topics == numbered("payments", 5))
    );
    assert!(transactions.iter().any(|one| one.name().starts_with("ranker-") && one.groups == ["ranker"]));
    let [connect] = inventory.connect_clusters.as_slice() else { panic!("{:?}", inventory.connect_clusters) };
    let names = [&connect.group, &connect.config_topic, &connect.status_topic].map(|name| name.as_deref());
    assert_eq!(names, ["workers", "alpha", "beta"].map(Some));
    let [sink, source] = connect.connectors.as_deref().unwrap() else { panic!("{connect:?}") };
    assert_eq!((&sink.reads, &source.writes), (&numbered("inventory", 5), &numbered("inventory", 1)));
}

fn assert_families(found: &Discovery) {
    let proposed = &found.proposal.families;
    let topics: BTreeSet<Vec<String>> = proposed.iter().map(|family| family.topics.clone()).collect();
    assert_eq!(topics, families().into_iter().chain([Vec::new()]).collect());
    let groups: BTreeMap<&str, String> =
        proposed.iter().map(|family| (family.name.as_str(), family.groups.join(" "))).collect();
    let expected = json!({
        "prices": "pricer", "carts": "checkout", "searches": "trends", "labels": "labeler", "payments": "ledger",
        "inventory": "connect-export", "totals": "ranker", "archiver": "archiver",
    });
    assert_eq!(json!(groups), expected);
    assert_eq!((proposed[0].name.as_str(), proposed[7].uses.len()), ("prices", 40));
    // The bundled broker rejects transactions on linked topics, so these two families come last.
    assert!(proposed[5..7].iter().all(|family| family.findings[0].kind == FindingKind::Transactions));
}

/// A bundled broker with ACLs, and a service that is not started yet.
async fn target_and_service(folder: &Path, source: &str, port: &Port) -> (Broker, Daemon) {
    let address = format!("localhost:{}", port.number());
    std::fs::write(folder.join("password"), PASSWORD).unwrap();
    let password = format!("file:{}", folder.join("password").display());
    let cluster = |bootstrap: &str| {
        let sasl = json!({ "mechanism": "PLAIN", "username": "towpath", "password": password });
        let security =
            json!({ "protocol": "SASL_SSL", "sasl": sasl, "tls": { "ca": folder.join("ca.pem") } });
        json!({ "bootstrap": bootstrap, "security": security })
    };
    let tls = json!({ "certificate": folder.join("broker.pem"), "key": folder.join("broker.key") });
    let config = json!({
        "data": folder.join("target"),
        "listeners": [
            { "name": "ADMIN", "address": "127.0.0.1:0", "protocol": "PLAINTEXT" },
            { "name": "USERS", "address": port.address(), "advertised": address, "protocol": "SASL_SSL", "tls": tls },
        ],
        "users": BTreeMap::from(USERS.map(|user| (user, &password))),
        "authorizer": "acls", "super_users": ["User:ANONYMOUS"], "link_principals": ["User:towpath"],
        "sources": { "legacy": cluster(source) },
    });
    let mut config: BrokerConfig = serde_json::from_value(config).unwrap();
    config.groups.initial_rebalance_delay_ms = 0;
    let broker = Broker::start(config, Env::real()).await.unwrap();
    let service = Daemon::serve("service", &folder.join("service"), |http| {
        let mut config = json!({
            "clusters": { "legacy": cluster(source), "modern": cluster(&address) },
            "store": format!("file://{}/journal", folder.display()),
            "data": folder.join("linker"),
            "http": http,
            "discovery": { "clusters": ["legacy"], "interval_ms": 2_000, "requests_per_s_max": 100, "reads_records": true },
        });
        // A plan with connectors needs the key. This test moves none, so the address is never used.
        for name in ["legacy", "modern"] {
            config["clusters"][name]["connect"] = json!({ "main": { "url": format!("http://{http}") } });
        }
        Ok(config.to_string())
    });
    (broker, service.unwrap())
}
