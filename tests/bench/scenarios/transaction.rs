//! The duration of a transaction over ten partitions, with the protocols before and after KIP-890 part 2.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::{LocalBoxFuture, try_join_all};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use towpath_env::Env;
use towpath_tests::transactional::{Producer, Protocol, Records};
use towpath_wire::client::admin::{ConfigChange, ConfigResource, alter_configs};
use towpath_wire::client::{Client, To, TopicPartition};

use super::super::results::{Metric, Values, Who};
use super::super::site::Site;
use super::super::statistics::Latency;
use super::super::turn::{Turn, values};
use super::{RECORD_BYTES, Scenario, WRITERS};

const PARTITIONS: i32 = 10;
/// Lets a coordinator complete the previous transaction, so that no request has to be retried.
const PAUSE: Duration = Duration::from_millis(5);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENT_PRODUCERS: usize = 16;

const METRICS: &[Metric] = &[
    Metric::less("p50_ms", "until committed, p50 ms"),
    Metric::less("p99_ms", "until committed, p99 ms"),
    Metric::less("visible_p50_ms", "until read, p50 ms"),
    Metric::less("visible_p99_ms", "until read, p99 ms"),
    Metric::more("per_s", "16 producers, transactions/s"),
    Metric::less("cpu_ms", "16 producers, broker CPU-ms per transaction"),
    Metric::context("client_share", "16 producers, client, cores"),
];

pub const SCENARIO: Scenario = Scenario {
    name: "transaction",
    title: "A transaction over ten partitions",
    about: "A producer writes one 500-byte record to each of ten partitions in one request, and commits. It uses the \
            protocol of Kafka 4 (KIP-890 part 2). Times run from the first request until the response to EndTxn, and until a \
            read_committed consumer has fetched all ten records. Apache Kafka responds before it writes the markers, so \
            the producer waits for the consumer and 5 ms more. Then 16 producers commit without a pause; they retry \
            CONCURRENT_TRANSACTIONS after 20 ms, as the Java producer does. With fsync, `__transaction_state` also has \
            flush.messages=1.",
    site: Site::Local,
    who: WRITERS,
    metrics: METRICS,
    run: |turn| run(turn, Protocol::V2),
};

pub const OLDER_CLIENTS: Scenario = Scenario {
    name: "transaction-v1",
    title: "A transaction over ten partitions, older clients",
    about: "The same load with the protocol of librdkafka and of Java clients before 4.0, which first send \
            AddPartitionsToTxn.",
    run: |turn| run(turn, Protocol::V1),
    ..SCENARIO
};

fn run<'a>(turn: &'a mut Turn<'_>, protocol: Protocol) -> LocalBoxFuture<'a, Result<Values>> {
    Box::pin(measure(turn, protocol))
}

async fn measure(turn: &Turn<'_>, protocol: Protocol) -> Result<Values> {
    let (topic, client, length) = (turn.topic(), turn.client()?, turn.sizes.paced);
    turn.create(&topic, PARTITIONS).await?;
    let record = (Bytes::new(), Bytes::from(vec![b'x'; RECORD_BYTES]));
    let batches = (0..PARTITIONS).map(|index| (TopicPartition::new(&topic, index), vec![record.clone()]));
    let load = Load { client, topic: &topic, batches: batches.collect() };
    let mut producers = Vec::new();
    for number in 0..CONCURRENT_PRODUCERS {
        let mut producer = Producer::new(client, &format!("{topic}-{number}"), protocol, TRANSACTION_TIMEOUT);
        producer.init().await?;
        producers.push(producer);
    }
    if turn.who != Who::Towpath {
        sync_transaction_log(client, turn.who == Who::KafkaFsync).await?;
    }
    if turn.round == 1 {
        // The JVM has not compiled the coordinator's code yet.
        load.concurrently(&mut producers, length * 2).await?;
    }

    let meter = turn.meter().await?;
    let env = Env::real();
    let transactions = load.concurrently(&mut producers, length / 2).await? as f64;
    let seconds = env.elapsed().as_secs_f64();
    let cost = meter.end(turn).await?;
    let (committed, visible) = load.one_at_a_time(&mut producers[0], length).await?;
    turn.delete(&topic).await?;
    Ok(values([
        ("p50_ms", committed.p50),
        ("p99_ms", committed.p99),
        ("visible_p50_ms", visible.p50),
        ("visible_p99_ms", visible.p99),
        ("per_s", transactions / seconds),
        ("cpu_ms", cost.broker_cpu_s * 1e3 / transactions),
        ("client_share", cost.client_share),
    ]))
}

/// Without this, Apache Kafka would acknowledge a commit that a power failure can undo.
async fn sync_transaction_log(client: &Client, syncs: bool) -> Result<()> {
    let key = "flush.messages".to_owned();
    let change = if syncs { ConfigChange::Set(key, "1".to_owned()) } else { ConfigChange::Unset(key) };
    Ok(alter_configs(client, &ConfigResource::Topic("__transaction_state".to_owned()), &[change]).await?)
}

struct Load<'a> {
    client: &'a Client,
    topic: &'a str,
    batches: BTreeMap<TopicPartition, Records>,
}

impl Load<'_> {
    /// Returns the offsets of the records.
    async fn commit_one(&self, producer: &mut Producer) -> Result<BTreeMap<TopicPartition, i64>> {
        let offsets = producer.send(&self.batches).await?;
        producer.commit().await?;
        Ok(offsets)
    }

    /// Returns the number of transactions.
    async fn concurrently(&self, producers: &mut [Producer], length: Duration) -> Result<usize> {
        let env = Env::real();
        let counts = producers.iter_mut().map(async |producer| {
            let mut count = 0;
            while env.elapsed() < length {
                self.commit_one(producer).await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
        Ok(try_join_all(counts).await?.into_iter().sum())
    }

    /// The times until a transaction is committed, and until it is read.
    async fn one_at_a_time(&self, producer: &mut Producer, length: Duration) -> Result<(Latency, Latency)> {
        let (env, mut committed_ms, mut visible_ms) = (Env::real(), Vec::new(), Vec::new());
        while env.elapsed() < length {
            let began = env.elapsed();
            let offsets = self.commit_one(producer).await?;
            committed_ms.push((env.elapsed() - began).as_secs_f64() * 1e3);
            self.read_committed(offsets).await?;
            visible_ms.push((env.elapsed() - began).as_secs_f64() * 1e3);
            env.sleep(PAUSE).await;
        }
        Ok((Latency::of(committed_ms), Latency::of(visible_ms)))
    }

    /// Fetches until each partition has returned the record at its offset.
    async fn read_committed(&self, mut offsets: BTreeMap<TopicPartition, i64>) -> Result<()> {
        let env = Env::real();
        while !offsets.is_empty() {
            ensure!(env.elapsed() < TRANSACTION_TIMEOUT, "committed records are not visible: {offsets:?}");
            let partitions = offsets.iter().map(|(id, offset)| {
                let partition = FetchPartition::default().with_partition(id.partition);
                partition.with_fetch_offset(*offset).with_partition_max_bytes(1 << 20)
            });
            let name = TopicName(StrBytes::from_string(self.topic.to_owned()));
            let topic = FetchTopic::default().with_topic(name).with_partitions(partitions.collect());
            let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
            let request = request.with_min_bytes(1).with_max_wait_ms(500);
            let response = self.client.send(To::Leader(self.topic.to_owned(), 0), request).await?;
            for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
                ensure!(data.error_code == 0, "fetch: error {}", data.error_code);
                if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                    offsets.remove(&TopicPartition::new(self.topic, data.partition_index));
                }
            }
        }
        Ok(())
    }
}
