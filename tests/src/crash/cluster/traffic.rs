//! The clients without transactions: Java and librdkafka producers and consumers, and an observer of offsets.
//!
//! Both producers write to the cluster: to the linked topic, and to a topic of its own. A classic group
//! consumes the linked topic with one member on each side, and a KIP-848 group consumes the other topic.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_wire::client::admin::{OffsetSpec, list_offsets, offset_fetch_all};
use towpath_wire::client::{self, TopicPartition};

use super::history::{HIGH_WATERMARK, History, Log, Place, value_of};
use super::{LIVENESS_MAX, REQUEST_MAX, connect, family};
use crate::clients::protocol::{Command, ConsumeSettings, Event, ProduceSettings, Settings};
use crate::clients::reading::WholeTopic;
use crate::clients::{Client, ClientKind};
use crate::crash::{CrashSettings, transactions};
use crate::record::{Blob, Message, Record};

pub const TOPIC: &str = "clicks";
const GROUP: &str = "counter";
const TOPICS: [&str; 2] = [family::TOPIC, TOPIC];
const PRODUCERS: [&str; 2] = ["java", "rdkafka"];
/// Records are sent in bursts, because the cost of a run grows with its requests.
const BURSTS_PER_SECOND: u64 = 2;
const OBSERVE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Observed {
    pub history: History,
    /// Acknowledgements by producer, and deliveries by group.
    pub progress: BTreeMap<&'static str, usize>,
}

pub struct Traffic {
    pub shared: Arc<Mutex<Observed>>,
    producers: JoinSet<Result<()>>,
    readers: JoinSet<Result<()>>,
    stop_producers: CancellationToken,
}

impl Traffic {
    pub async fn start(
        source: &str,
        target: &str,
        settings: &CrashSettings,
        folder: &Path,
    ) -> Result<Traffic> {
        let progress = PRODUCERS.into_iter().chain([family::GROUP, GROUP]).map(|name| (name, 0)).collect();
        let shared = Arc::new(Mutex::new(Observed { progress, ..Observed::default() }));
        let (mut producers, mut readers, stop) = (JoinSet::new(), JoinSet::new(), CancellationToken::new());
        for name in PRODUCERS {
            let mut properties = request_timeout(name);
            properties.insert("delivery.timeout.ms".to_owned(), json!(2 * LIVENESS_MAX.as_millis() as u64));
            let produce = ProduceSettings { linger_ms: 20, properties, ..ProduceSettings::new(target) };
            let client = Client::start(&name.parse()?, name, &Settings::Produce(produce), folder).await?;
            producers.spawn(run_producer(name, client, settings.clone(), shared.clone(), stop.clone()));
        }
        for (kind, bootstrap, topic, group, protocol) in [
            ("rdkafka", source, family::TOPIC, family::GROUP, "classic"),
            ("java", target, family::TOPIC, family::GROUP, "classic"),
            ("rdkafka", target, TOPIC, GROUP, "consumer"),
        ] {
            let consume = Settings::Consume(ConsumeSettings {
                group: Some(group.to_owned()),
                commit: "each".to_owned(),
                protocol: protocol.to_owned(),
                go_on: true,
                properties: request_timeout(kind),
                ..ConsumeSettings::new(bootstrap, &[topic])
            });
            let client = Client::start(&kind.parse()?, &format!("{group}-{kind}"), &consume, folder).await?;
            readers.spawn(run_consumer(group, client, bootstrap == target, shared.clone()));
        }
        readers.spawn(observe(connect(target).await?, settings.partitions, shared.clone()));
        Ok(Traffic { shared, producers, readers, stop_producers: stop })
    }

    /// Fails as soon as a client has failed or the history has an anomaly.
    pub fn progress(&mut self) -> Result<BTreeMap<&'static str, usize>> {
        if let Some(ended) = self.producers.try_join_next().or_else(|| self.readers.try_join_next()) {
            ended??;
        }
        let shared = self.shared.lock();
        ensure!(shared.history.findings.counts.is_empty(), "{:#?}", shared.history.findings);
        Ok(shared.progress.clone())
    }

    /// Waits until every record is acknowledged.
    pub async fn finish_producers(&mut self) -> Result<()> {
        self.stop_producers.cancel();
        while let Some(ended) = self.producers.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Stops the consumers, and checks the history against both clusters.
    pub async fn check(mut self, source: &str, target: &str, folder: &Path) -> Result<History> {
        self.readers.shutdown().await;
        let mut history = std::mem::take(&mut self.shared.lock().history);
        for (cluster, bootstrap, topic) in
            [("target", target, TOPIC), ("target", target, family::TOPIC), ("source", source, family::TOPIC)]
        {
            let whole = WholeTopic::read(&ClientKind::Rdkafka, bootstrap, topic, "read_uncommitted", folder);
            let log: Log = whole.await?.records.into_iter().map(place_and_value).collect();
            history.check(cluster, topic, &log);
        }
        Ok(history)
    }
}

fn request_timeout(kind: &str) -> BTreeMap<String, Value> {
    let key = if kind == "java" { "request.timeout.ms" } else { "socket.timeout.ms" };
    [(key.to_owned(), json!(REQUEST_MAX.as_millis() as u64))].into()
}

fn place_and_value(record: Record) -> (Place, String) {
    let value = record.value.map(|value| String::from_utf8_lossy(&value.0).into_owned());
    ((TopicPartition::new(record.topic, record.partition), record.offset), value.unwrap_or_default())
}

async fn run_producer(
    name: &'static str,
    mut client: Client,
    settings: CrashSettings,
    shared: Arc<Mutex<Observed>>,
    stop: CancellationToken,
) -> Result<()> {
    let topic_of = |n: u64| TOPICS[n as usize % TOPICS.len()];
    let burst = settings.rate.div_ceil(BURSTS_PER_SECOND * PRODUCERS.len() as u64);
    let mut bursts = tokio::time::interval(Duration::from_millis(1_000 / BURSTS_PER_SECOND));
    bursts.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut sent, mut acknowledged) = (0, 0);
    while !stop.is_cancelled() || acknowledged < sent {
        tokio::select! {
            _ = bursts.tick() => for _ in (0..burst).take_while(|_| !stop.is_cancelled()) {
                let message = Message {
                    n: sent,
                    topic: topic_of(sent).to_owned(),
                    partition: Some((sent / TOPICS.len() as u64 % settings.partitions as u64) as i32),
                    timestamp_ms: None,
                    key: None,
                    value: Some(Blob(value_of(name, sent).into())),
                    headers: Vec::new(),
                };
                client.tell(&Command::Send(message)).await?;
                sent += 1;
            },
            event = client.listen() => match event?.with_context(|| format!("the producer {name} exited"))? {
                Event::Acked { n, partition, offset } => {
                    let (mut shared, id) = (shared.lock(), TopicPartition::new(topic_of(n), partition));
                    shared.history.raise_floor(HIGH_WATERMARK, id.clone(), offset + 1);
                    shared.history.acknowledge((id, offset), value_of(name, n));
                    *shared.progress.entry(name).or_default() += 1;
                    acknowledged += 1;
                }
                Event::Ready(_) => {}
                other => bail!("the producer {name} reported {other:?}"),
            },
        }
    }
    Ok(())
}

async fn run_consumer(
    group: &'static str,
    mut client: Client,
    is_on_target: bool,
    shared: Arc<Mutex<Observed>>,
) -> Result<()> {
    while let Some(event) = client.listen().await? {
        let mut shared = shared.lock();
        match event {
            Event::Record(record) => {
                let (place, value) = place_and_value(record);
                shared.history.deliver(place, &value);
                *shared.progress.entry(group).or_default() += 1;
            }
            Event::Committed(offsets) if is_on_target => {
                for (topic, partition, offset) in offsets {
                    shared.history.raise_floor(group, TopicPartition::new(topic, partition), offset);
                }
            }
            _ => {}
        }
    }
    bail!("a consumer of {group} exited")
}

/// Polls the committed offsets of all groups, and the high watermarks of [`TOPIC`]. Requests fail during
/// faults.
async fn observe(client: client::Client, partitions: i32, shared: Arc<Mutex<Observed>>) -> Result<()> {
    let partitions: Vec<_> = (0..partitions).map(|index| TopicPartition::new(TOPIC, index)).collect();
    loop {
        let floors = shared.lock().history.floors.clone();
        for group in transactions::groups().into_iter().chain([family::GROUP, GROUP]) {
            let Ok(committed) = offset_fetch_all(&client, group, false).await else { continue };
            // An offset that has disappeared has gone back too.
            let known = floors.keys().filter(|(name, _)| *name == group);
            let mut offsets: BTreeMap<_, _> = known.map(|(_, id)| (id.clone(), -1)).collect();
            offsets.extend(committed.into_iter().map(|(id, committed)| (id, committed.offset)));
            for (id, offset) in offsets {
                shared.lock().history.observe(&floors, group, id, offset);
            }
        }
        for (id, end) in list_offsets(&client, &partitions, OffsetSpec::Latest).await.unwrap_or_default() {
            if let Ok(end) = end {
                shared.lock().history.observe(&floors, HIGH_WATERMARK, id, end.offset);
            }
        }
        Env::real().sleep(OBSERVE_INTERVAL).await;
    }
}
