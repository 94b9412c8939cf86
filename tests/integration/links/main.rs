//! What becomes of a family between two clusters of Towpath's own: linked anew, paused, resumed, cancelled.

mod budget;
mod compaction;
mod complete_all;
mod deletions;
mod discovery;
mod distant_move;
mod doctor;
mod dual_writes;
mod durability;
mod evidence_size;
mod failover;
mod http_api;
mod idle_families;
mod invariants;
mod kafka_target;
mod kafkajs;
mod large_estate;
mod late_topics;
mod longer_retention;
mod lost_cluster;
mod lost_store;
mod name_switch;
mod names;
mod omitted;
mod only_copy;
mod openapi;
mod own_offsets;
mod own_writes;
mod owner;
mod permissions;
mod producer_ids;
mod purges;
mod quotas;
mod record_fields;
mod recreated_topics;
mod repeats;
mod replicators;
mod restores;
mod second_migration;
mod source_watch;
mod stalled_requests;
mod start;
mod starvation;
mod stored_batches;
mod streams;
mod unseen;
mod watches;
mod without_clusters;
mod worker_api;
mod workers;

use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use tokio_util::sync::CancellationToken;
use towpath_api::{OperationView, exit};
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker::link::topics::sync::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC, MIRROR_STATE, MIRRORING,
};
use towpath_linker::service::Service;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_mirror::diff::{Compared, ComparisonLimits, PartitionRange};
use towpath_plans::transition::{GroupState, LinkState};
use towpath_tests::diffing::comparison_of;
use towpath_tests::estate::{FAMILY, LIMIT, open_service, request, service_config};
use towpath_tests::mirroring::{broker, connect};
use towpath_tests::workers::{default_count, scale_to};
use towpath_tests::{daemon, wait};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{ClientConfig, To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};

/// Takes the slot after the next one of the evidence: a verb's request can be recorded, its end cannot.
fn spoil_evidence(sides: &Sides) {
    let slots = sides.folder.path().join(format!("journal/evidence/{FAMILY}"));
    let taken = std::fs::read_dir(&slots).unwrap().map(|slot| slot.unwrap().file_name());
    let last = taken.filter_map(|name| name.to_str()?.parse::<u64>().ok()).max().unwrap();
    std::fs::write(slots.join(format!("{:020}", last + 2)), "no entry").unwrap();
}

/// Both clusters and the service between them, in this process.
struct Sides {
    source: Broker,
    target: Broker,
    service: Arc<Service>,
    folder: tempfile::TempDir,
}

impl Sides {
    async fn start() -> Sides {
        let folder = tempfile::tempdir().unwrap();
        let source = broker(&folder.path().join("source"), 0).await.unwrap();
        let target = broker(&folder.path().join("target"), 0).await.unwrap();
        let client = connect(&source.address().to_string()).await.unwrap();
        create_topic(&client, NewTopic::new("views", 2)).await.unwrap();
        let service = serve(folder.path(), &source, &target).await;
        Sides { source, target, service, folder }
    }

    async fn link(&self, groups: &str) -> OperationView {
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [{groups}]\n"
        );
        self.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await
    }

    fn groups(&self) -> Vec<(String, GroupState)> {
        let running = self.service.family(FAMILY).unwrap();
        running.movers.iter().map(|(name, mover)| (name.clone(), mover.record().state)).collect()
    }

    async fn stop(self) {
        self.service.close().await;
        self.target.stop().await;
        self.source.stop().await;
    }
}

async fn serve(folder: &Path, source: &Broker, target: &Broker) -> Arc<Service> {
    // A plan with connectors needs the key. No test here moves one, so the address is never used.
    let connect = json!({ "main": { "url": format!("http://{}", source.address()) } });
    let cluster = |broker: &Broker| json!({ "bootstrap": broker.address(), "connect": connect });
    let clusters = json!({ "legacy": cluster(source), "towpath": cluster(target) });
    let service = open_service(&service_config(folder, clusters, 1_000).to_string()).await;
    scale_to(&service, default_count().unwrap()).await.unwrap();
    service
}

#[tokio::test(flavor = "multi_thread")]
async fn no_verb_that_has_begun_loses_its_family() {
    let sides = Sides::start().await;
    assert_eq!(sides.link("audit, ranker").await.exit_code, Some(exit::DONE));
    let on_source = [("audit".to_owned(), GroupState::OnSource), ("ranker".to_owned(), GroupState::OnSource)];
    let running = sides.service.family(FAMILY).unwrap();
    let verb = running.movers["ranker"].hold().unwrap();
    // Without audit: when the verb is refused, audit must not have been released before.
    let refused = sides.link("ranker").await;
    assert_eq!(refused.exit_code, Some(exit::FAILED), "{refused:#?}");
    assert!(refused.problem.unwrap().starts_with("an operation is in progress for group ranker\nfix: wait"));
    let refused = sides.service.cancel(FAMILY, &request()).await.unwrap().ended().await;
    assert_eq!(refused.exit_code, Some(exit::FAILED), "{refused:#?}");
    assert_eq!(sides.groups(), on_source);
    drop(verb);
    let linked = sides.link("ranker").await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
    assert_eq!(sides.groups(), on_source[1..]);
    drop(running);
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verb_without_effect_succeeds_and_says_so() {
    let sides = Sides::start().await;
    sides.link("ranker").await;
    let mirror = sides.service.family(FAMILY).unwrap().link.mirror.clone();
    let resumed = sides.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await;
    assert_eq!(resumed.exit_code, Some(exit::DONE), "{resumed:#?}");
    assert!(resumed.steps[0].text.contains("not paused") && !mirror.is_idle());
    for already in [false, true] {
        let paused = sides.service.pause(FAMILY, &request()).await.unwrap().ended().await;
        assert_eq!(paused.exit_code, Some(exit::DONE), "{paused:#?}");
        assert_eq!(paused.steps[0].text.contains("already"), already, "{paused:#?}");
        assert!(mirror.is_idle());
    }
    for already in [false, true] {
        let cancelled = sides.service.cancel(FAMILY, &request()).await.unwrap().ended().await;
        assert_eq!(cancelled.exit_code, Some(exit::DONE), "{cancelled:#?}");
        assert_eq!(cancelled.steps[0].text.contains("already"), already, "{cancelled:#?}");
    }
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decided_pause_or_resume_is_carried_out_whatever_becomes_of_its_evidence() {
    for resumes in [false, true] {
        let sides = Sides::start().await;
        sides.link("ranker").await;
        let running = sides.service.family(FAMILY).unwrap();
        if resumes {
            sides.service.pause(FAMILY, &request()).await.unwrap().ended().await;
        }
        spoil_evidence(&sides);
        let operation = if resumes {
            sides.service.resume(FAMILY, Vec::new(), &request()).await.unwrap()
        } else {
            sides.service.pause(FAMILY, &request()).await.unwrap()
        };
        let ended = operation.ended().await;
        assert_eq!(ended.exit_code, Some(exit::UNKNOWN), "{ended:#?}");
        assert!(ended.problem.unwrap().contains(", but this is not recorded in the evidence: "));
        assert_eq!(matches!(running.record().state, LinkState::Paused { .. }), !resumes);
        assert_eq!(running.link.mirror.is_idle(), !resumes);
        drop(running);
        sides.stop().await;
    }
}

/// A broker that counts the connections it has accepted.
async fn counting_broker(folder: &Path) -> Broker {
    let here = ([127, 0, 0, 1], 0).into();
    let config =
        BrokerConfig { listen: here, http: Some(here), data: folder.join("data"), ..BrokerConfig::default() };
    Broker::start(config, Env::real()).await.unwrap()
}

async fn counted(broker: &Broker, metric: &str) -> u64 {
    let address = broker.http_address().unwrap().to_string();
    let (_, text) = daemon::get(&address, "/metrics").await.unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {metric}")).parse::<f64>().unwrap() as u64
}

/// Batches that each hold one record, followed by offsets that hold none: nothing marks the ends to a reader.
async fn topic_with_gaps(cluster: &Cluster, partitions: i32, end: i64) {
    let source_topic = uuid::Uuid::from_u128(7).to_string();
    let mirror = NewTopic::new("gaps", partitions)
        .with_config(MIRROR_LINK, "gaps")
        .with_config(MIRROR_SOURCE_CLUSTER, "elsewhere")
        .with_config(MIRROR_SOURCE_TOPIC, source_topic.clone())
        .with_config(MIRROR_STATE, MIRRORING);
    create_topic(&cluster.client, mirror).await.unwrap();
    let mut batch = BatchBuilder::new(0);
    batch.append(1_700_000_000_000, Some(b"key"), Some(b"value"), &[]);
    let records = batch.build().unwrap().freeze();
    let partition = |index| MirrorAppendPartition {
        index,
        from_offset: 0,
        source_leader_epoch: 0,
        source_log_start: 0,
        source_high_watermark: end,
        log_end: end,
        records: records.clone(),
    };
    let topic = MirrorAppendTopic {
        name: "gaps".into(),
        source_topic_id: source_topic.parse().unwrap(),
        partitions: (0..partitions).map(partition).collect(),
    };
    let request = MirrorAppendRequest {
        link: "gaps".into(),
        source_cluster_id: "elsewhere".into(),
        timeout_ms: 30_000,
        topics: vec![topic],
    };
    let answer = cluster.client.mirror_append(To::Leader("gaps".into(), 0), &request).await.unwrap();
    assert!(answer.topics[0].partitions.iter().all(|one| (one.error_code, one.log_end) == (0, end)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_proves_the_gaps_of_many_partitions_over_the_connections_that_there_are() {
    const PARTITIONS: i32 = 200;
    let folder = tempfile::tempdir().unwrap();
    let broker = counting_broker(folder.path()).await;
    let config = ClientConfig::plaintext(&broker.address().to_string());
    let client = connect(&broker.address().to_string()).await.unwrap();
    let cluster = Cluster { name: "both".into(), id: client.cluster_id(), client, config };
    topic_with_gaps(&cluster, PARTITIONS, 5).await;
    let comparison = comparison_of(&cluster, &cluster).unwrap();
    let partition_ranges: Vec<PartitionRange> = (0..PARTITIONS)
        .map(|partition| PartitionRange { id: TopicPartition::new("gaps", partition), from: 0, to: 5 })
        .collect();
    let (terms, mut equal) = (ComparisonLimits { bytes_per_s: 0, stop: CancellationToken::new() }, 0);
    let mut tell = |_: usize, outcome: Compared| match outcome {
        Compared::Range { source, target, .. } if source == target && source.records == 1 => equal += 1,
        other => panic!("{other:?}"),
    };
    comparison.compare(&partition_ranges, &terms, &mut tell).await.unwrap();
    assert_eq!(equal, PARTITIONS);
    // Each side has librdkafka's three (bootstrap address, broker, coordinator) and the batch reader's; one
    // is the raw client's.
    let opened = counted(&broker, "towpath_broker_connections_total").await;
    assert!(opened <= 9, "{opened} connections");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_family_opens_few_connections_of_its_own() {
    const FAMILIES: u64 = 12;
    let folder = tempfile::tempdir().unwrap();
    let source = counting_broker(&folder.path().join("source")).await;
    let target = counting_broker(&folder.path().join("target")).await;
    let client = connect(&source.address().to_string()).await.unwrap();
    let service = serve(folder.path(), &source, &target).await;
    for family in 0..FAMILIES {
        create_topic(&client, NewTopic::new(format!("views-{family}"), 2)).await.unwrap();
        let plan = format!(
            "family: f{family}\nsource: legacy\ntarget: towpath\ntopics: [views-{family}]\n\
             groups: [g{family}]\n"
        );
        let linked = service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
        assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
    }
    for broker in [&source, &target] {
        // Each asks on one and reads or writes on another. All diffs together have some readers, of three
        // each.
        let few = 2 * FAMILIES + 3 * 4;
        wait::until("the connections that only checked the plans to end", LIMIT, async || {
            Ok((counted(broker, "towpath_broker_connections").await <= few).then_some(()))
        })
        .await
        .unwrap();
    }
    service.close().await;
    target.stop().await;
    source.stop().await;
}
