//! Confluent's Parallel Consumer retries one key of a transactional topic while its group moves to Kafka. Its
//! commit metadata lists the finished records by their distance from the committed offset.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use towpath_api::Outcome;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::assert_done;
use towpath_tests::folder::Folder;
use towpath_tests::java_program::Program;
use towpath_tests::kafka::{KafkaOptions, Pool};
use towpath_tests::mirroring::connect;
use towpath_tests::process::{Output, Process};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, offset_fetch_all};

use crate::estate::{FAMILY, GROUP, TOPIC, request, serve, without_successors};

const RETRIER: Program = Program {
    class: "Retrier",
    source: include_str!("Retrier.java"),
    dependencies: &["io.confluent.parallelconsumer:parallel-consumer-core:0.5.3.3"],
};
const LIMIT: Duration = Duration::from_secs(120);
const KEYS: usize = 6;
const TRANSACTIONS: usize = 60;
const RECORDS: usize = KEYS * TRANSACTIONS;

/// Each transaction has one record of each key. The values count from 0.
fn produce_transactions(bootstrap: &str) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("broker.address.family", "v4");
    let producer: BaseProducer = config.set("transactional.id", "retrier-input").create().unwrap();
    producer.init_transactions(LIMIT).unwrap();
    for transaction in 0..TRANSACTIONS {
        producer.begin_transaction().unwrap();
        for key in 0..KEYS {
            let value = (transaction * KEYS + key).to_string();
            producer.send(BaseRecord::to(TOPIC).key(&key.to_string()).payload(&value)).unwrap();
        }
        producer.commit_transaction(LIMIT).unwrap();
    }
}

async fn start(log: &Path, bootstrap: &str, failing_key: &str) -> Process {
    let mut java = RETRIER.command(log.parent().unwrap()).await.unwrap();
    java.args([bootstrap, failing_key]);
    Process::spawn("retrier", java, &Output::File(log.to_owned())).unwrap()
}

fn processed(log: &Path) -> Vec<usize> {
    let text = std::fs::read_to_string(log).unwrap();
    text.lines().filter_map(|line| line.strip_prefix("processed ")?.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_parallel_consumer_that_retries_a_key_skips_no_record_and_its_redeliveries_are_reported() {
    let lease = async |version| Pool::shared().lease(KafkaOptions::new(version)).await.unwrap();
    let (source, target) = tokio::join!(lease("3.9.1"), lease("4.1.1"));
    let folder = Folder::new("towpath-parallel-consumer-").unwrap();
    let (old_log, new_log) = (folder.path().join("old.log"), folder.path().join("new.log"));
    let client = connect(&source.bootstrap()).await.unwrap();
    create_topic(&client, NewTopic::new(TOPIC, 1)).await.unwrap();
    tokio::task::block_in_place(|| produce_transactions(&source.bootstrap()));

    let _old = start(&old_log, &source.bootstrap(), "0").await;
    let is_stuck = wait::until("the other keys to be processed and committed", LIMIT, async || {
        let committed = offset_fetch_all(&client, GROUP, false).await?;
        let has_metadata = committed.values().any(|at| at.metadata.as_ref().is_some_and(|it| !it.is_empty()));
        Ok((has_metadata && processed(&old_log).len() == RECORDS - TRANSACTIONS).then_some(()))
    });
    is_stuck.await.unwrap();

    let service = serve(folder.path(), &source.bootstrap(), &target.bootstrap()).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [{TOPIC}]\n\
         groups: [{{ name: {GROUP}, pause_max: 60s }}]\noffsets: translated\n"
    );
    assert_done(&service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    assert_done(&service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    let cutover = service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &without_successors()).await;
    let cutover = cutover.unwrap().ended().await;
    assert_done(&cutover);

    let _new = start(&new_log, &target.bootstrap(), "none").await;
    let client = connect(&target.bootstrap()).await.unwrap();
    let has_ended = wait::until("the group to commit the target's end offset", LIMIT, async || {
        let committed = offset_fetch_all(&client, GROUP, false).await?;
        Ok(committed.values().any(|at| at.offset >= RECORDS as i64).then_some(()))
    });
    let has_ended = has_ended.await;
    let all = [processed(&old_log), processed(&new_log)].concat();
    assert_eq!(BTreeSet::from_iter(&all).len(), RECORDS, "records were skipped");
    has_ended.unwrap();

    let Some(Outcome::Moves(outcome)) = &cutover.outcome else { panic!("{cutover:#?}") };
    let reported = outcome.moves[0].as_ref().unwrap().executed().unwrap().redelivery.unwrap();
    let redelivered = (all.len() - RECORDS) as u64;
    assert!(
        reported.has_dropped_metadata && redelivered <= reported.records_max,
        "{redelivered}: {reported}"
    );
    service.close().await;
}
