//! The plan key `start`, onto the bundled broker and onto a target that assigns its own offsets.

mod choice;
mod moves;

use serde_json::json;
use towpath_broker::BrokerConfig;
use towpath_env::Env;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, assert_done, commit_offset, serve_in, service_config};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, OffsetSpec, create_topic, list_offset};
use towpath_wire::client::{Client, Records, To, TopicPartition};

use crate::{FAMILY, LIMIT, request};

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Bundled,
    Kafka,
}

const TARGETS: [Target; 2] = [Target::Bundled, Target::Kafka];

/// The source has the topic `views`, with the records of [`write_history`].
async fn with_history(kind: Target) -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let config = BrokerConfig {
        authorizer: serde_json::from_str("\"acls\"").unwrap(),
        allow_everyone_if_no_acl_found: true,
        link_principals: serde_json::from_str(r#"["User:ANONYMOUS"]"#).unwrap(),
        ..BrokerConfig::default()
    };
    let source = Cluster::without_proxy(&folder.path().join("source"), config).await;
    let data = folder.path().join("target");
    let target = match kind {
        Target::Kafka => Cluster::start(&data, true).await,
        Target::Bundled => Cluster::without_proxy(&data, source.forwarding_config()).await,
    };
    let clusters =
        json!({ "legacy": { "bootstrap": source.address }, "new": { "bootstrap": target.address } });
    let mut config = service_config(folder.path(), clusters, 1_000);
    config["catalogs"] =
        json!({ "lake": { "warehouse": format!("file://{}/lake", folder.path().display()) } });
    let estate = Estate { source, target, service: serve_in(folder.path(), &config).await, folder };
    add_topic(&estate, NewTopic::new("views", 1).with_config("retention.ms", "86400000")).await;
    estate
}

async fn add_topic(estate: &Estate, topic: NewTopic) {
    let id = first(&topic.name);
    create_topic(&estate.source.client, topic).await.unwrap();
    write_history(estate, &id).await;
}

/// Writes 60 records in batches of ten. The record at offset N is `610 - 10 * N` minutes old.
async fn write_history(estate: &Estate, id: &TopicPartition) {
    // The client may have cached the topic before it had this partition.
    estate.source.client.metadata(&[&id.topic]).await.unwrap();
    let connection =
        estate.source.client.connection(To::Leader(id.topic.clone(), id.partition)).await.unwrap();
    for base in (0..60).step_by(10) {
        let mut batch = BatchBuilder::new(0);
        for offset in base..base + 10 {
            batch.append(
                minutes_ago(610 - 10 * offset),
                Some(offset.to_string().as_bytes()),
                Some(b"{}"),
                &[],
            );
        }
        let batches = batch.build().unwrap().freeze();
        let records = Records { topic: id.topic.clone(), partition: id.partition, batches };
        let pending = connection.begin_produce(-1, LIMIT, [&records]).await.unwrap();
        assert_eq!(
            pending.wait_within(LIMIT).await.unwrap().responses[0].partition_responses[0].error_code,
            0
        );
    }
}

async fn commit(estate: &Estate, group: &str, topic: &str, offset: i64) {
    commit_offset(&estate.source.client, group, topic, offset).await;
}

/// Returns the warnings.
async fn link(estate: &Estate, keys: &str) -> Result<Vec<String>, String> {
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: new\ntopics: [{{ pattern: \"views.*\" }}]\n\
         groups: [{{ name: ranker, pause_max: 20s, uncommitted: earliest }}]\n\
         gates: {{ lag_max: 10m, uncompared_max: 10m, way_back_min: 1h }}\n{keys}\n"
    );
    let operation = estate.service.link("plan.yaml", &plan, &request()).await;
    let ended = operation.map_err(|error| error.one_line())?.ended().await;
    assert_done(&ended);
    let Some(towpath_api::Outcome::Link(outcome)) = ended.outcome else { panic!("{ended:#?}") };
    Ok(outcome.warnings)
}

/// Waits until the link has mirrored and compared everything.
async fn sync_and_compare(estate: &Estate) {
    estate.service.family(FAMILY).unwrap().link.topic_sync.sync_topics().await.unwrap();
    estate.assert_equal().await;
}

/// The number of offsets on the target.
async fn copied(estate: &Estate, id: &TopicPartition) -> i64 {
    list_offset(&estate.target.client, id, OffsetSpec::Latest).await.unwrap().offset
        - log_start(&estate.target.client, id).await
}

fn first(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

fn minutes_ago(minutes: i64) -> i64 {
    Env::real().now_ms() - minutes * 60_000
}

async fn log_start(client: &Client, id: &TopicPartition) -> i64 {
    list_offset(client, id, OffsetSpec::Earliest).await.unwrap().offset
}
