//! Moves of connectors, with faults of Kafka Connect and kills of the service.

use std::path::Path;

use serde_json::{Value, json};
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_topic, delete_records, offset_commit, offset_fetch,
};

use super::server::{PASSWORD, Server};
use super::workers::{Fault, Workers};
use super::{Clusters, Towpath};
use crate::estate::LIMIT;

const SINK: &str = "connectors cutover views --connector sink";
const FEED: &str = "connectors cutover views --connector feed";

struct ConnectClusters {
    clusters: Clusters,
    towpath: Towpath,
    source: Server<Workers>,
    target: Server<Workers>,
}

impl ConnectClusters {
    /// The source has offsets 10 to 19, which are 0 to 9 on the target. The connectors `sink` and `feed` run
    /// on the source.
    async fn start() -> ConnectClusters {
        let clusters = Clusters::start().await;
        let views = TopicPartition::new("views", 0);
        for _ in 0..2 {
            produce(&clusters.source.client, &views, 10).await.unwrap();
        }
        delete_records(&clusters.source.client, &[(views, 10)]).await.unwrap();
        let mut source =
            Workers { kafka_cluster_id: clusters.source.client.cluster_id(), ..Workers::default() };
        let (kafka_cluster_id, overlap) = (clusters.target.client.cluster_id(), source.overlap.clone());
        source.create(
            "sink",
            json!({ "connector.class": "S3", "topics": "views", "password": PASSWORD }),
            "RUNNING",
        );
        source.offsets.insert("sink".into(), sink_at(17));
        source.create(
            "feed",
            json!({ "connector.class": "Jdbc", "topic": "views", "password": PASSWORD }),
            "PAUSED",
        );
        source.offsets.insert("feed".into(), feed_at("views", 5));
        let source = Server::start(source).await;
        let target = Server::start(Workers { kafka_cluster_id, overlap, ..Workers::default() }).await;
        let connect = |server: &Server<Workers>| json!({ "connect": { "main": clusters.rest(&server.url) } });
        let towpath = clusters.serve(connect(&source), connect(&target)).await;
        towpath.link("connectors: [sink, feed]", 0, &[]).await;
        ConnectClusters { clusters, towpath, source, target }
    }

    fn configure(&self, name: &str, key: &str, value: &str) {
        self.source.model().connectors.get_mut(name).unwrap().config[key] = value.into();
    }

    /// Links the family again with one more topic.
    async fn add_to_plan(&self, topic: &str) {
        let plan = format!(
            "family: views\nsource: legacy\ntarget: modern\ntopics: [views, {topic}]\nconnectors: [sink, feed]\n"
        );
        std::fs::write(self.towpath.service.folder().join("plan.yaml"), plan).unwrap();
        self.towpath.expect("link plan.yaml", 0, &[]).await;
        self.towpath.expect("diff views", 0, &[]).await;
    }

    fn states(&self, name: &str) -> [&'static str; 2] {
        [self.source.model().state(name), self.target.model().state(name)]
    }

    async fn stop(self) {
        assert!(!self.source.model().overlap.lock().has_happened, "a connector has run on both sides");
        assert_no_secret(self.towpath.service.folder());
        self.clusters.stop(self.towpath).await;
    }
}

fn sink_at(offset: i64) -> Vec<Value> {
    vec![
        json!({ "partition": { "kafka_topic": "views", "kafka_partition": 0 }, "offset": { "kafka_offset": offset } }),
    ]
}

fn feed_at(table: &str, row: i64) -> Vec<Value> {
    vec![
        json!({ "partition": { "url": format!("jdbc://shop:{PASSWORD}@db/{table}") }, "offset": { "row": row } }),
    ]
}

/// The service's folder has its log, its journal and its evidence.
fn assert_no_secret(folder: &Path) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            assert_no_secret(&path)
        } else {
            let bytes = std::fs::read(&path).unwrap_or_default();
            assert!(!String::from_utf8_lossy(&bytes).contains(PASSWORD), "{}", path.display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_leaves_warnings_failures_and_rollbacks_of_connectors_to_a_person() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, target, .. } = &estate;
    let migration = towpath.begin("migrate plan.yaml");
    towpath.until("status views", "an operator to review connector sink").await;
    towpath.expect("status views", 0, &["next: cut over the producers", "stores outside Kafka"]).await;
    towpath.expect("migrate views --pause", 0, &[]).await;
    towpath.expect("connectors cutover views --connector sink", 0, &["1 connector moved"]).await;

    target.model().fault = Some(Fault::Rejected("PATCH offsets"));
    towpath.expect("migrate views --resume", 0, &[]).await;
    towpath.until("status views", "paused (the move of connector feed failed").await;
    assert_eq!(estate.states("feed"), ["PAUSED", "absent"]);
    towpath.expect("migrate views --resume", 0, &[]).await;
    let (code, text) = migration.await.unwrap();
    assert!(code == 0 && text.contains("has moved"), "{text}");
    assert_eq!(
        [estate.states("sink"), estate.states("feed")],
        [["STOPPED", "RUNNING"], ["STOPPED", "PAUSED"]]
    );

    towpath.expect("connectors rollback views --connector sink", 0, &[]).await;
    towpath.expect("migrate views --detach", 0, &[]).await;
    towpath.until("operations --json", "connector sink was rolled back").await;
    assert_eq!(estate.states("sink"), ["RUNNING", "STOPPED"]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_move_and_return_with_their_offsets_and_their_state() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, source, target, .. } = &estate;
    towpath
        .expect("connectors cutover views --connector sink --dry-run", 0, &["would move 1 connector"])
        .await;
    assert_eq!(estate.states("sink"), ["RUNNING", "absent"]);
    towpath.expect("complete views --dry-run", 3, &["connector sink is not on the target"]).await;

    towpath
        .expect(
            "connectors cutover views",
            1,
            &["1 connector moved, then failed", "cutover views --producers"],
        )
        .await;
    assert_eq!(
        (estate.states("sink"), &target.model().offsets.get("sink").cloned()),
        (["STOPPED", "RUNNING"], &Some(sink_at(7)))
    );
    towpath.expect("cancel views", 1, &["connector sink"]).await;
    towpath.link("connectors: [feed]", 1, &["the plan drops connector sink"]).await;
    towpath.expect("cutover views --producers", 0, &[]).await;

    target.model().fault = Some(Fault::Rejected("PATCH offsets"));
    towpath.expect("connectors cutover views", 1, &["undone", "returned 500"]).await;
    assert_eq!(estate.states("feed"), ["PAUSED", "absent"]);
    target.model().offsets.insert("feed".into(), feed_at("stale", 1));
    towpath.expect("connectors cutover views --json", 0, &[]).await;
    assert_eq!(target.model().offsets["feed"], feed_at("views", 5));
    towpath
        .expect(
            "connectors list views",
            0,
            &["2 of 2 connectors on the target", "feed target STOPPED PAUSED"],
        )
        .await;

    target.model().offsets.extend([("sink".into(), sink_at(9)), ("feed".into(), feed_at("views", 6))]);
    towpath.expect("connectors rollback views", 0, &["2 connectors moved"]).await;
    assert_eq!(
        [estate.states("sink"), estate.states("feed")],
        [["RUNNING", "STOPPED"], ["PAUSED", "STOPPED"]]
    );
    assert_eq!(Vec::from_iter(source.model().offsets.values().cloned()), [feed_at("views", 6), sink_at(19)]);
    towpath
        .expect(
            "evidence list views --json",
            0,
            &["views-0 at 17 is 7", "connector feed has moved to the source"],
        )
        .await;

    target.model().set_state("feed", "PAUSED");
    towpath
        .until(
            "status views --json",
            "connector feed belongs on the source, but is not stopped on the target",
        )
        .await;
    towpath.expect("connectors cutover views --connector feed", 1, &["exists and is not stopped"]).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_that_would_not_work_on_the_target_is_not_stopped() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, source, target, .. } = &estate;
    let feed = "connectors cutover views --connector feed";
    source.model().set_state("feed", "UNASSIGNED");
    towpath.expect(feed, 1, &["its intended state is unknown"]).await;
    source.model().set_state("feed", "FAILED");
    source.model().fault = Some(Fault::Rejected("GET topics"));
    towpath.expect(feed, 1, &["will be started on the target", "topics returned 500"]).await;
    source.model().connectors.get_mut("feed").unwrap().config["transforms"] = "route".into();
    towpath.expect(feed, 1, &["its topics are unknown"]).await;

    let cutover = "connectors cutover views --connector sink";
    source.model().connectors.get_mut("sink").unwrap().config["topics"] = "views, carts".into();
    towpath.expect(cutover, 1, &["consumes carts, which this family does not mirror"]).await;
    source.model().connectors.get_mut("sink").unwrap().config["consumer.override.bootstrap.servers"] =
        "old:9092".into();
    towpath.expect(cutover, 1, &["because of consumer.override.bootstrap.servers"]).await;
    target.model().kafka_cluster_id = "another".into();
    towpath.expect(cutover, 1, &["the workers run on Kafka cluster another"]).await;
    assert_eq!(estate.states("sink"), ["RUNNING", "absent"]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_kill_at_any_step_the_connector_runs_on_exactly_one_side() {
    let mut estate = ConnectClusters::start().await;
    let (undone, moved, returned) = (["RUNNING", "absent"], ["STOPPED", "RUNNING"], ["RUNNING", "STOPPED"]);
    for (verb, is_at_source, fault, expected) in [
        ("cutover", false, Fault::Unanswered("POST connectors"), undone),
        ("cutover", true, Fault::Unanswered("PUT stop"), undone),
        ("cutover", false, Fault::Unanswered("PATCH offsets"), undone),
        ("cutover", false, Fault::Lost("PUT resume"), moved),
        ("rollback", true, Fault::Unanswered("PATCH offsets"), moved),
        ("rollback", true, Fault::Unanswered("PUT resume"), returned),
    ] {
        let workers = if is_at_source { &estate.source } else { &estate.target };
        workers.model().fault = Some(fault);
        let (address, path) =
            (estate.towpath.service.http_address(), format!("/v1/families/views/connectors/{verb}"));
        let (status, body) =
            towpath_tests::daemon::post(&address, &path, r#"{"connector": "sink"}"#).await.unwrap();
        assert_eq!(status, 202, "{body}");
        wait::until("the step", LIMIT, async || Ok(workers.model().fault.is_none().then_some(())))
            .await
            .unwrap();
        estate.towpath.service.kill().await.unwrap();
        estate.towpath.service.start().await.unwrap();
        let side = if expected == moved { "target" } else { "source" };
        estate.towpath.until("connectors list views", &format!("sink {side} {}", expected.join(" "))).await;
        let (workers, offset) = if expected == moved { (&estate.target, 7) } else { (&estate.source, 17) };
        assert_eq!(workers.model().offsets["sink"], sink_at(offset), "{fault:?}");
    }
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_outlasts_a_queued_stop_and_a_connector_that_runs_nowhere_is_an_alarm() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, source, .. } = &estate;
    source.model().fault = Some(Fault::QueuedStop);
    towpath.expect("connectors cutover views --connector sink", 1, &["undone", "returned 500"]).await;
    assert_eq!(estate.states("sink"), ["RUNNING", "absent"]);
    source.model().set_state("sink", "STOPPED");
    towpath.until("status views --json", "connector sink should run on the source, but is stopped").await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_that_fails_after_its_start_returns_with_its_progress_and_a_later_failure_is_an_alarm() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, source, target, .. } = &estate;
    target.model().fails_at = Some(sink_at(8));
    towpath
        .expect(SINK, 1, &["undone", "with java.sql.SQLException", "moved back to the source, where it runs"])
        .await;
    assert_eq!(estate.states("sink"), ["RUNNING", "absent"]);
    assert_eq!(source.model().offsets["sink"], sink_at(18));
    towpath.expect(SINK, 0, &[]).await;
    target.model().set_state("sink", "FAILED");
    towpath.until("status views --json", "connector sink has failed on the target").await;
    target.model().connectors.remove("sink");
    towpath.until("status views --json", "connector sink has been deleted on the target").await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_connect_cluster_raises_an_alarm_and_keeps_the_alarm_of_its_connector() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, target, .. } = &estate;
    towpath.expect(SINK, 0, &[]).await;
    target.model().set_state("sink", "FAILED");
    towpath.until("status views --json", "connector_failed").await;
    target.model().is_down = true;
    towpath.until("status views --json", "connect_unreachable").await;
    towpath.expect("status views --json", 0, &["connector sink has failed on the target"]).await;

    target.model().set_state("sink", "RUNNING");
    target.model().is_down = false;
    wait::until("both alarms to end", LIMIT, async || {
        let (_, status) = towpath.begin("status views --json").await?;
        Ok((!status.contains("connector_failed") && !status.contains("connect_unreachable")).then_some(()))
    })
    .await
    .unwrap();
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_is_blocked_until_its_dead_letters_are_mirrored() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { clusters, towpath, .. } = &estate;
    create_topic(&clusters.source.client, NewTopic::new("dead", 1)).await.unwrap();
    estate.configure("sink", "errors.deadletterqueue.topic.name", "dead");
    towpath
        .expect(
            SINK,
            1,
            &["uses dead (errors.deadletterqueue.topic.name), which this family does not mirror"],
        )
        .await;
    estate.add_to_plan("dead").await;
    towpath.expect(SINK, 1, &["writes to dead on the target", "cutover views --producers"]).await;
    towpath.expect("cutover views --producers", 0, &[]).await;
    towpath.expect(SINK, 0, &[]).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_stores_offsets_elsewhere_is_blocked_where_offsets_differ() {
    let estate = ConnectClusters::start().await;
    estate.towpath.expect("diff views", 0, &[]).await;
    estate.configure("sink", "connector.class", "org.apache.iceberg.connect.IcebergSinkConnector");
    estate.towpath.expect(SINK, 1, &["a new `iceberg.control.topic`"]).await;
    estate.configure("sink", "connector.class", "io.confluent.connect.s3.S3SinkConnector");
    estate.towpath.expect(SINK, 1, &["names its files after offsets", "offset 17 of views-0 is 7"]).await;
    estate.source.model().offsets.remove("sink");
    estate.towpath.expect(SINK, 1, &["offset 20 of views-0 is 10"]).await;
    estate.towpath.expect(&format!("{SINK} --accept sink-offsets"), 0, &[]).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connectors_own_consumer_follows_it_with_its_address_and_its_offset() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { clusters, towpath, source, target } = &estate;
    let (client, signals) = (&clusters.source.client, TopicPartition::new("signals", 0));
    create_topic(client, NewTopic::new("signals", 1)).await.unwrap();
    produce(client, &signals, 1).await.unwrap();
    let offsets = [(signals.clone(), CommittedOffset { offset: 1, leader_epoch: -1, metadata: None })].into();
    offset_commit(client, "kafka-signal", &CommitAs::NonMember, &offsets).await.unwrap();
    estate.add_to_plan("signals").await;
    towpath.expect("cutover views --producers", 0, &[]).await;

    let key = "signal.kafka.bootstrap.servers";
    estate.configure("feed", "signal.kafka.topic", "signals");
    estate.configure("feed", key, "another-name-of-the-source:9092");
    towpath.expect(FEED, 1, &["would still use legacy", key]).await;
    estate.configure("feed", key, &clusters.source.address.to_string());
    let unchanged = source.model().connectors["feed"].config.clone();
    target.model().create("feed", unchanged, "STOPPED");
    towpath.expect(FEED, 1, &["would still use legacy", key]).await;
    target.model().connectors.remove("feed");

    towpath.expect(FEED, 0, &[]).await;
    let copied = offset_fetch(&clusters.target.client, "kafka-signal", &[signals], false).await.unwrap();
    assert_eq!(Vec::from_iter(copied.values().map(|committed| committed.offset)), [1]);
    assert_eq!(target.model().connectors["feed"].config[key], clusters.target.address.to_string());
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_strimzi_a_connector_moves_by_the_printed_changes_of_its_resources() {
    let estate = ConnectClusters::start().await;
    let ConnectClusters { towpath, source, target, .. } = &estate;
    source.model().worker_id = "old-connect-0.old-connect.legacy.svc:8083".into();
    target.model().worker_id = "new-connect-0.new-connect.modern.svc:8083".into();
    target.model().create("other", json!({}), "RUNNING");
    let stop =
        r#"kubectl -n legacy patch kafkaconnector sink --type merge -p '{"spec":{"state":"stopped"}}'"#;
    let create = "create KafkaConnector sink in namespace modern with the label strimzi.io/cluster=new";
    towpath.expect(SINK, 1, &[stop, create, "`state: stopped`", "pause-reconciliation"]).await;
    towpath
        .expect(&format!("{SINK} --dry-run --accept strimzi"), 0, &[stop, create, "`state: running`"])
        .await;

    let config = source.model().connectors["sink"].config.clone();
    target.model().create("sink", config, "STOPPED");
    source.model().set_state("sink", "STOPPED");
    let start =
        r#"kubectl -n modern patch kafkaconnector sink --type merge -p '{"spec":{"state":"running"}}'"#;
    towpath.expect(SINK, 0, &[start]).await;
    towpath.until("status views --json", "but is stopped; fix: run `kubectl -n modern patch").await;
    assert_eq!(target.model().offsets["sink"], sink_at(7));
    source.model().set_state("sink", "RUNNING");
    towpath
        .until("status views --json", "not stopped on the source; fix: run `kubectl -n legacy patch")
        .await;
    estate.stop().await;
}
