//! `towpath discover` on the bundled broker. `integration/kafka/discovery` has real applications on Apache Kafka.

mod caution;
pub mod commands;
mod defaults;
mod scale;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use towpath_api::exit;
use towpath_env::Env;
use towpath_linker::discovery::{ScanHooks, ScanOptions, scan};
use towpath_plans::discovery::{InventorySection, TopicRole};
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, list_groups, offset_commit,
};
use towpath_wire::client::{Client, To, TopicPartition};

use self::commands::{add_acls, discover, grant_what_is_printed, towpath};
use crate::permissions::estate::{PASSWORD, bundled};
use crate::{Sides, request};

/// A group ID that would end a YAML scalar, a comment and a shell word, and clear the terminal.
const HOSTILE: &str = "x\"]\nsecurity: copy #'$(id)\u{1b}[2J/../y";

/// Commits offset 1 in the first partition of each topic.
async fn commit<T: AsRef<str>>(client: &Client, group: &str, topics: &[T]) {
    let at = CommittedOffset { offset: 1, leader_epoch: -1, metadata: None };
    let offsets = topics.iter().map(|topic| (TopicPartition::new(topic.as_ref(), 0), at.clone())).collect();
    let results = offset_commit(client, group, &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(results.values().all(Result::is_ok), "{results:?}");
}

/// Creates a topic with one batch. An empty value is a tombstone.
async fn topic_with(client: &Client, name: &str, policy: &str, records: &[(&str, &[u8])]) {
    create_topic(client, NewTopic::new(name, 1).with_config("cleanup.policy", policy)).await.unwrap();
    let mut batch = BatchBuilder::new(0);
    for (key, value) in records {
        batch.append(
            Env::real().now_ms(),
            Some(key.as_bytes()),
            Some(*value).filter(|value| !value.is_empty()),
            &[],
        );
    }
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap().freeze()));
    let topic = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_string(name.into())))
        .with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    let response = client.send(To::Leader(name.into(), 0), request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_generated_plans_link_and_contain_neither_secrets_nor_injected_text() {
    let sides = Sides::start().await;
    let (folder, began_ms) = (sides.folder.path(), Env::real().now_ms());
    let client = connect(&sides.source.address().to_string()).await.unwrap();
    produce(&client, &TopicPartition::new("views", 0), 5).await.unwrap();
    // The first round of the sample does not fit this batch.
    let large = [&[0, 0, 0, 0, 42][..], &[7; 100_000]].concat();
    topic_with(&client, "orders", "delete", &[("k", &large)]).await;
    topic_with(&client, "counts", "compact", &[("task-1", &[0, 0, 0, 0, 9]), ("task-2", b"plain")]).await;
    let config = json!({ "properties": {
        "connector.class": "JdbcSink", "topics": "orders,hunter2", "connection.password": "hunter2",
    }});
    let config = config.to_string();
    let configs =
        [("connector-old", config.as_bytes()), ("connector-old", b""), ("connector-db", config.as_bytes())];
    topic_with(&client, "cc-configs", "compact", &configs).await;
    let status = br#"{"state":"FAILED","trace":"password hunter2 was rejected","worker_id":"w1:8083"}"#;
    topic_with(&client, "cc-status", "compact", &[("status-connector-db", status)]).await;
    commit(&client, HOSTILE, &["views"]).await;
    commit(&client, "connect-db", &["orders"]).await;
    commit(&client, "archiver", &["counts", "orders", "views"]).await;

    let scan = format!("legacy --bootstrap {} --target towpath --sample 1ms", sides.source.address());
    let found = discover(folder, &format!("{scan} --plans plans")).await;
    let (inventory, families) = (&found.inventory, &found.proposal.families);
    assert_eq!(inventory.gaps, []);
    assert_eq!(
        Vec::from_iter(families.iter().map(|family| &family.name)),
        ["counts", "views", "orders", "archiver"]
    );
    let topic = |name| inventory.topic(name).unwrap();
    assert_eq!(
        (topic("orders").schema_ids.clone(), topic("counts").schema_ids.clone()),
        (Some(vec!["42".into()]), Some(vec![]))
    );
    assert_eq!((topic("counts").role, topic("cc-status").role), (TopicRole::Application, TopicRole::Connect));
    assert!(topic("orders").bytes > Some(100_000) && topic("views").offsets == Some(5), "{inventory:#?}");
    let connectors = json!([{
        "name": "db", "class": "JdbcSink", "state": "FAILED", "group": "connect-db", "reads": ["orders"], "writes": [],
    }]);
    assert_eq!(json!(inventory.connect_clusters[0].connectors), connectors);
    assert_eq!(families[2].connectors, ["db"]);
    let group = inventory.group(HOSTILE).unwrap();
    assert!(group.lag == Some(4) && group.idle_since_ms >= Some(began_ms), "{group:#?}");

    let text = towpath(folder, &format!("discover {scan} --rate 1000 --all --plans plans")).await.unwrap();
    assert!(
        text.ends_with(
            "kept 4 existing files, which --overwrite replaces\n\ntowpath link plans/counts.yaml --dry-run\n"
        ),
        "{text}"
    );
    assert!(text.lines().all(|line| line.chars().count() <= 100 && !line.contains('\u{1b}')), "{text}");
    assert!(!json!(found).to_string().contains("hunter2") && !text.contains("hunter2"));
    std::fs::write(folder.join("earlier.json"), json!(found).to_string()).unwrap();
    create_topic(&client, NewTopic::new("carts", 1)).await.unwrap();
    let text = towpath(folder, &format!("discover {scan} --rate 1000 --since earlier.json")).await.unwrap();
    assert!(text.contains("2 changes since") && text.contains("  added: topic carts\n"), "{text}");
    assert_eq!(list_groups(&client).await.unwrap().len(), 3, "the scan has created a group");

    for family in families {
        let yaml = std::fs::read_to_string(folder.join(format!("plans/{}.yaml", family.name))).unwrap();
        let linked = sides.service.link("plan.yaml", &yaml, &request()).await.unwrap().ended().await;
        assert_eq!(linked.exit_code, Some(exit::DONE), "{yaml}\n{linked:#?}");
    }
    assert!(sides.service.family("views").unwrap().movers.contains_key(HOSTILE));
    let orders = sides.service.family("orders").unwrap().link.plan.clone();
    assert!(orders.connectors == ["db"] && orders.groups.is_empty(), "{orders:?}");
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_acls_hide_is_not_visible_until_the_printed_commands_have_run() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, cluster) = bundled(folder.path(), "source", json!({})).await;
    let admin = &cluster.admin;
    for name in ["carts", "views"] {
        topic_with(admin, name, "delete", &[("k", b"v"), ("k", b"v")]).await;
        commit(admin, &format!("{name}-group"), &[name]).await;
    }
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required username=\"towpath\" password=\"{PASSWORD}\";\n",
        cluster.address
    );
    std::fs::write(folder.path().join("client.properties"), properties).unwrap();
    let scan = "--command-config client.properties --sample 1ms";

    let blind = discover(folder.path(), scan).await.inventory;
    assert_eq!(
        (blind.topics.len(), &blind.principals, &blind.quotas, &blind.transactions),
        (0, &None, &None, &None)
    );
    assert!(!blind.is_complete(InventorySection::Topics) && !blind.is_complete(InventorySection::Groups));

    // An ACL on a prefix of the probe's name acts as allow.everyone.if.no.acl.found does.
    add_acls(admin, "--allow-principal User:towpath --operation Describe --cluster --topic views").await;
    add_acls(admin, "--allow-principal User:towpath --operation Describe --resource-pattern-type prefixed --topic towpath-").await;
    let text = towpath(folder.path(), &format!("discover --rate 1000 {scan}")).await.unwrap();
    assert!(text.contains("not visible: topics: User:towpath lacks Describe on topic carts\n"), "{text}");
    assert!(text.contains("quotas not visible"), "{text}");

    let found = grant_what_is_printed(admin, folder.path(), scan).await;
    assert_eq!(
        Vec::from_iter(found.proposal.families.iter().map(|family| &family.groups[0])),
        ["carts-group", "views-group"]
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_measures_the_writes_and_the_commits_between_its_two_polls() {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(folder.path(), 0).await.unwrap();
    let client = connect(&source.address().to_string()).await.unwrap();
    for name in ["busy", "quiet"] {
        topic_with(&client, name, "delete", &[("k", b"v")]).await;
        commit(&client, name, &[name]).await;
    }
    let (between_polls, has_written) = (CancellationToken::new(), AtomicBool::new(false));
    let hooks = ScanHooks {
        on_progress: &|progress| {
            if progress.step == "reading topic configs" {
                between_polls.cancel();
            }
        },
        must_wait: &|| between_polls.is_cancelled() && !has_written.load(Ordering::SeqCst),
    };
    let application = async {
        between_polls.cancelled().await;
        produce(&client, &TopicPartition::new("busy", 0), 100).await.unwrap();
        commit(&client, "busy", &["quiet"]).await;
        has_written.store(true, Ordering::SeqCst);
    };
    let options = ScanOptions { sample: Duration::ZERO, requests_per_s_max: 1_000, reads_records: true };
    let env = Env::real();
    let (inventory, ()) =
        tokio::join!(scan("legacy", client.config().clone(), &env, options, hooks), application);
    let inventory = inventory.unwrap();
    let observed = ["busy", "quiet"].map(|name| {
        let (topic, group) = (inventory.topic(name).unwrap(), inventory.group(name).unwrap());
        let rates = (topic.records_per_s.unwrap() > 0.0, topic.bytes_per_s.unwrap() > 0);
        (rates, group.commits_without_members, group.idle_since_ms.is_some())
    });
    assert_eq!(observed, [((true, true), true, false), ((false, false), false, true)]);
    source.stop().await;
}
