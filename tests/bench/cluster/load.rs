//! Fills the topic, and keeps the same steady load on each of its partitions.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message as _};
use tokio::task::JoinSet;
use towpath_env::Env;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, Records, To};

use super::{PARTITIONS, STEP_MAX, TOPIC};
use crate::load::batches::Batches;

const RECORD_BYTES: usize = 5_000;
const INTERVAL: Duration = Duration::from_millis(50);

/// Creates the topic with the cluster's default replication factor, and writes `bytes` to it.
pub async fn fill(client: &Client, bytes: f64) -> Result<()> {
    create_topic(client, NewTopic::new(TOPIC, PARTITIONS)).await?;
    let batches = Batches::new(RECORD_BYTES, 500_000)?;
    let count = (bytes / f64::from(PARTITIONS) / batches.value_bytes as f64).ceil() as u64;
    let fill_partition = async |partition| {
        let leader = To::Leader(TOPIC.to_owned(), partition);
        let mut written = 0;
        // An error, such as a change of the leader, ends one attempt.
        wait::until("the topic to be filled", STEP_MAX, async || {
            let connection = client.connection(leader.clone()).await?;
            while written < count {
                let records = Records { topic: TOPIC.to_owned(), partition, batches: batches.get(written) };
                let response = connection.begin_produce(-1, STEP_MAX, [&records]).await?.wait().await?;
                if response.responses[0].partition_responses[0].error_code != 0 {
                    client.forget_route(&leader);
                    return Ok(None);
                }
                written += 1;
            }
            Ok(Some(()))
        })
        .await
    };
    try_join_all((0..PARTITIONS).map(fill_partition)).await.map(drop)
}

#[derive(Default)]
struct Tally {
    failed: usize,
    /// Of partition 0: when the last acknowledged record was sent, and the longest wait for an
    /// acknowledgement.
    last_sent: Duration,
    longest: Duration,
}

struct Deliveries {
    env: Env,
    tally: Mutex<Tally>,
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<Duration>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Duration>) {
        let mut tally = self.tally.lock();
        match result {
            Ok(message) if message.partition() == 0 => {
                tally.last_sent = *sent;
                tally.longest = tally.longest.max(self.env.elapsed() - *sent);
            }
            Ok(_) => {}
            Err(_) => tally.failed += 1,
        }
    }
}

/// An idempotent librdkafka producer with default timeouts.
pub struct Steady {
    producer: Arc<ThreadedProducer<Deliveries>>,
    sender: JoinSet<()>,
}

impl Steady {
    pub fn start(bootstrap: &str) -> Result<Steady> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true");
        config.set("queue.buffering.max.messages", "1000000").set_log_level(RDKafkaLogLevel::Emerg);
        let deliveries = Deliveries { env: Env::real(), tally: Mutex::default() };
        let producer: Arc<ThreadedProducer<_>> = Arc::new(config.create_with_context(deliveries)?);
        let mut steady = Steady { producer: producer.clone(), sender: JoinSet::new() };
        steady.sender.spawn(async move {
            let Deliveries { env, tally } = &**producer.context();
            let mut ticks = tokio::time::interval(INTERVAL);
            loop {
                ticks.tick().await;
                for partition in 0..PARTITIONS {
                    let record = BaseRecord::<(), [u8], _>::with_opaque_to(TOPIC, Box::new(env.elapsed()));
                    if producer.send(record.partition(partition).payload(&[b'x'; RECORD_BYTES])).is_err() {
                        tally.lock().failed += 1;
                    }
                }
            }
        });
        Ok(steady)
    }

    /// The longest wait for an acknowledgement of partition 0, among the records sent since the previous
    /// call.
    pub async fn longest_wait(&self) -> Result<Duration> {
        let Deliveries { env, tally } = &**self.producer.context();
        let now = env.elapsed();
        wait::until("an acknowledgement", STEP_MAX, async || {
            let mut tally = tally.lock();
            Ok((tally.last_sent > now).then(|| std::mem::take(&mut tally.longest)))
        })
        .await
    }

    /// Returns the number of failed sends.
    pub async fn finish(mut self) -> Result<usize> {
        self.sender.shutdown().await;
        ensure!(self.producer.flush(STEP_MAX).is_ok(), "some records were never acknowledged");
        Ok(self.producer.context().tally.lock().failed)
    }
}
