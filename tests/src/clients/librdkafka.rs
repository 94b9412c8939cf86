//! The librdkafka side of the workload clients; runs in the `towpath-client` binary.

use std::io::{BufRead, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::{Condvar, Mutex};
use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, DeliveryResult, Header, Headers, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{Message as _, Offset, Timestamp, TopicPartitionList};
use towpath_env::Env;

use super::protocol::{Action, Command, ConsumeSettings, Event, ListSettings, ProduceSettings, Settings};
use crate::record::{Blob, Message, Record};

/// For calls that librdkafka wants a limit for.
const CALL_MAX: Duration = Duration::from_secs(60);
/// A member epoch that stays stale for longer is reported as an error.
const STALE_EPOCH_MAX: Duration = Duration::from_secs(2);

/// Records after which a consumer commits even if more have arrived; Java's `max.poll.records`.
const COMMIT_RECORDS_MAX: usize = 500;

/// Runs one client to its end, talking on standard input and output.
///
/// # Errors
/// What the client can't recover from; it is also reported as an event.
pub fn run(settings: Settings) -> Result<()> {
    let outcome = match settings {
        Settings::Produce(settings) => produce(&settings),
        Settings::Consume(settings) => Consuming::new(settings).and_then(Consuming::run),
        Settings::ListTopics(settings) => list_topics(&settings),
    };
    if let Err(error) = &outcome {
        say(&Event::Error { message: format!("{error:#}"), fatal: true })?;
    }
    outcome
}

/// Writes one complete line, also when several threads write.
fn say(event: &Event) -> Result<()> {
    let mut line = serde_json::to_vec(event)?;
    line.push(b'\n');
    Ok(std::io::stdout().lock().write_all(&line)?)
}

fn config(bootstrap: &str, client_id: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("client.id", client_id);
    config.set("broker.address.family", "v4");
    // Standard error is the client's log; the harness shows it when a scenario fails.
    config.set_log_level(RDKafkaLogLevel::Info);
    config
}

fn set_all(config: &mut ClientConfig, properties: &std::collections::BTreeMap<String, serde_json::Value>) {
    for (key, value) in properties {
        config.set(key, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
}

/// Reports the outcome of each message, and counts: librdkafka's flush returns when it has handed out the
/// last outcome, which another thread may not have reported yet.
#[derive(Clone, Default)]
struct Deliveries {
    said: Arc<(Mutex<u64>, Condvar)>,
}

impl Deliveries {
    fn wait_for(&self, sent: u64) -> Result<()> {
        let (said, changed) = &*self.said;
        let mut said = said.lock();
        while *said < sent {
            if changed.wait_for(&mut said, CALL_MAX).timed_out() {
                bail!("{said} outcomes of {sent} messages after {} s", CALL_MAX.as_secs());
            }
        }
        Ok(())
    }
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<u64>;

    fn delivery(&self, result: &DeliveryResult<'_>, n: Box<u64>) {
        let event = match result {
            Ok(message) => Event::Acked { n: *n, partition: message.partition(), offset: message.offset() },
            Err((error, _)) => Event::Failed { n: *n, error: error.to_string() },
        };
        // The harness closes the pipe only when it no longer listens.
        let _ = say(&event);
        *self.said.0.lock() += 1;
        self.said.1.notify_all();
    }
}

fn produce(settings: &ProduceSettings) -> Result<()> {
    let mut config = config(&settings.bootstrap, &settings.client_id);
    config.set("compression.codec", &settings.codec).set("acks", &settings.acks);
    config.set("enable.idempotence", settings.idempotent.to_string());
    config.set("linger.ms", settings.linger_ms.to_string()).set("message.max.bytes", "4000000");
    if let Some(id) = &settings.transactional_id {
        config.set("transactional.id", id);
    }
    set_all(&mut config, &settings.properties);
    let deliveries = Deliveries::default();
    let producer: ThreadedProducer<Deliveries> = config.create_with_context(deliveries.clone())?;
    let mut sent = 0;
    if settings.transactional_id.is_some() {
        producer.init_transactions(CALL_MAX)?;
    }
    say(&Event::Ready(true))?;
    for line in std::io::stdin().lock().lines() {
        match serde_json::from_str(&line?)? {
            Command::Send(message) => {
                send(&producer, &message)?;
                sent += 1;
            }
            Command::Do(verb) => {
                match verb {
                    Action::Flush => producer.flush(CALL_MAX)?,
                    Action::Begin => producer.begin_transaction()?,
                    Action::Commit => producer.commit_transaction(CALL_MAX)?,
                    Action::Abort => {
                        producer.flush(CALL_MAX)?;
                        producer.abort_transaction(CALL_MAX)?;
                    }
                    Action::Stop => break,
                }
                if verb != Action::Begin {
                    deliveries.wait_for(sent)?;
                }
                say(&Event::Done(verb))?;
            }
        }
    }
    producer.flush(CALL_MAX)?;
    deliveries.wait_for(sent)
}

fn send(producer: &ThreadedProducer<Deliveries>, message: &Message) -> Result<()> {
    let mut record: BaseRecord<'_, [u8], [u8], Box<u64>> =
        BaseRecord::with_opaque_to(&message.topic, Box::new(message.n));
    record.partition = message.partition;
    record.timestamp = message.timestamp_ms;
    record.key = message.key.as_ref().map(|key| key.0.as_slice());
    record.payload = message.value.as_ref().map(|value| value.0.as_slice());
    if !message.headers.is_empty() {
        let headers = message.headers.iter().fold(OwnedHeaders::new(), |headers, (key, value)| {
            headers.insert(Header { key, value: value.as_ref().map(|value| &value.0) })
        });
        record.headers = Some(headers);
    }
    loop {
        match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), same)) => {
                record = same;
                // Its own thread serves the queue; this one waits for space.
                std::thread::sleep(Duration::from_millis(5));
            }
            Err((error, _)) => return Err(error).context("send"),
        }
    }
}

fn list_topics(settings: &ListSettings) -> Result<()> {
    let consumer: BaseConsumer = config(&settings.bootstrap, &settings.client_id).create()?;
    let metadata = consumer.fetch_metadata(None, CALL_MAX)?;
    say(&Event::Topics(metadata.topics().iter().map(|topic| topic.name().to_owned()).collect()))
}

/// Reports the rebalances of this member's group.
struct Rebalances {
    /// Whether delivered records are committed before their partitions are revoked.
    commit: AtomicBool,
    /// Of an application that writes what it reads.
    output: Option<ThreadedProducer<DefaultProducerContext>>,
    /// How long it works on a delivery.
    work: Duration,
}

impl ClientContext for Rebalances {
    fn error(&self, error: KafkaError, reason: &str) {
        // Reported where librdkafka can't recover; the rest is in the log.
        if matches!(error.rdkafka_error_code(), Some(RDKafkaErrorCode::Fatal)) {
            let _ = say(&Event::Error { message: format!("{error}: {reason}"), fatal: true });
        }
    }
}

impl ConsumerContext for Rebalances {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if self.commit.load(Ordering::Relaxed)
            && matches!(rebalance, Rebalance::Revoke(_))
            && !consumer.assignment_lost()
        {
            let _ = commit(consumer);
        }
        let event = match rebalance {
            Rebalance::Revoke(list) => Event::Revoked(partitions(list)),
            Rebalance::Error(error) => Event::Error { message: error.to_string(), fatal: false },
            Rebalance::Assign(_) => return,
        };
        let _ = say(&event);
    }

    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(list) = rebalance {
            let _ = say(&Event::Assigned(partitions(list)));
        }
    }
}

fn partitions(list: &TopicPartitionList) -> Vec<(String, i32)> {
    list.elements().iter().map(|element| (element.topic().to_owned(), element.partition())).collect()
}

/// One consumer, from its start to its end.
struct Consuming {
    settings: ConsumeSettings,
    consumer: BaseConsumer<Rebalances>,
    /// Of `until_end`: partitions whose end was not reached yet.
    unread: Vec<(String, i32)>,
    ends: Vec<(String, i32, i64, i64)>,
    /// Records delivered since the last commit, when each delivery is committed.
    uncommitted: usize,
    commands: Receiver<Result<Action>>,
}

impl Consuming {
    fn new(settings: ConsumeSettings) -> Result<Consuming> {
        let writer =
            |_| config(&settings.bootstrap, &settings.client_id).set("enable.idempotence", "true").create();
        let (output, work) =
            (settings.writes.as_ref().map(writer).transpose()?, Duration::from_millis(settings.work_ms));
        let mut config = config(&settings.bootstrap, &settings.client_id);
        config.set("group.id", settings.group.as_deref().unwrap_or("towpath-test-no-group"));
        config.set("isolation.level", &settings.isolation);
        config.set("auto.offset.reset", if settings.from == "none" { "error" } else { &settings.from });
        config.set("enable.auto.commit", (settings.commit == "auto").to_string());
        config.set("auto.commit.interval.ms", "200").set("enable.partition.eof", "true");
        if let Some(id) = &settings.instance_id {
            config.set("group.instance.id", id);
        }
        if settings.protocol == "consumer" {
            config.set("group.protocol", "consumer");
        } else {
            config.set("session.timeout.ms", "10000").set("heartbeat.interval.ms", "500");
            config.set("partition.assignment.strategy", &settings.assignor);
        }
        set_all(&mut config, &settings.properties);
        let consumer = config.create_with_context(Rebalances {
            commit: (settings.commit == "each").into(),
            output,
            work,
        })?;
        let (sender, commands) = channel();
        std::thread::spawn(move || {
            for line in std::io::stdin().lock().lines() {
                let verb =
                    line.map_err(anyhow::Error::from).and_then(|line| match serde_json::from_str(&line)? {
                        Command::Do(verb) => Ok(verb),
                        Command::Send(_) => bail!("a consumer sends nothing"),
                    });
                if sender.send(verb).is_err() {
                    break;
                }
            }
        });
        Ok(Consuming { settings, consumer, unread: Vec::new(), ends: Vec::new(), uncommitted: 0, commands })
    }

    fn run(mut self) -> Result<()> {
        if self.settings.assign {
            self.assign()?;
        } else {
            let names = self.settings.topics.iter().chain(&self.settings.pattern);
            self.consumer.subscribe(&names.map(String::as_str).collect::<Vec<_>>())?;
        }
        say(&Event::Ready(true))?;
        loop {
            if self.settings.until_end && self.unread.is_empty() {
                return say(&Event::End(std::mem::take(&mut self.ends)));
            }
            match self.commands.try_recv() {
                Ok(Ok(Action::Commit)) => self.commit()?,
                Ok(Ok(_)) | Err(TryRecvError::Disconnected) => {
                    let committed = if self.uncommitted > 0 { self.commit() } else { Ok(()) };
                    // Closing keeps polling and drops what still arrives: the positions are past it then.
                    self.consumer.context().commit.store(false, Ordering::Relaxed);
                    return committed;
                }
                Ok(Err(error)) => return Err(error),
                Err(TryRecvError::Empty) => {}
            }
            self.poll()?;
        }
    }

    /// All partitions of the topics, from their beginning when they are read to their end.
    fn assign(&mut self) -> Result<()> {
        if self.settings.until_end && self.settings.topics.len() != 1 {
            bail!("until_end reads one topic");
        }
        let mut list = TopicPartitionList::new();
        for topic in &self.settings.topics {
            let metadata = self.consumer.fetch_metadata(Some(topic), CALL_MAX)?;
            let found = metadata.topics().first().context("no metadata")?;
            if let Some(error) = found.error() {
                bail!("{topic}: {error:?}");
            }
            for partition in found.partitions() {
                let from = if self.settings.until_end { Offset::Beginning } else { Offset::Stored };
                list.add_partition_offset(topic, partition.id(), from)?;
                if self.settings.until_end {
                    let (start, end) = self.consumer.fetch_watermarks(topic, partition.id(), CALL_MAX)?;
                    self.ends.push((topic.clone(), partition.id(), start, end));
                    self.unread.push((topic.clone(), partition.id()));
                }
            }
        }
        Ok(self.consumer.assign(&list)?)
    }

    fn poll(&mut self) -> Result<()> {
        // What has arrived is one delivery, committed once, as the other clients' polls are.
        let wait = if self.uncommitted > 0 { Duration::ZERO } else { Duration::from_millis(100) };
        match self.consumer.poll(wait) {
            None if self.uncommitted > 0 => self.commit(),
            None => Ok(()),
            Some(Ok(message)) => {
                say(&Event::Record(record(&message)))?;
                if let Some((output, topic)) =
                    self.consumer.context().output.as_ref().zip(self.settings.writes.as_ref())
                {
                    let (key, payload, timestamp) =
                        (message.key(), message.payload(), message.timestamp().to_millis());
                    let headers = message.headers().map(|headers| headers.detach());
                    let copy = BaseRecord {
                        key,
                        payload,
                        timestamp,
                        headers,
                        ..BaseRecord::to(topic).partition(message.partition())
                    };
                    output.send(copy).map_err(|(error, _)| error)?;
                }
                drop(message);
                self.uncommitted += usize::from(self.settings.commit == "each");
                if self.uncommitted == COMMIT_RECORDS_MAX { self.commit() } else { Ok(()) }
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                // Without the topic's name: that is why `until_end` reads one topic.
                self.reached_end(partition);
                Ok(())
            }
            // librdkafka chooses a bootstrap broker at random, reports it if that one is down, and tries the
            // next.
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::BrokerTransportFailure)))
                if self.settings.until_end =>
            {
                Ok(())
            }
            Some(Err(error)) => {
                say(&Event::Error { message: error.to_string(), fatal: false })?;
                if self.settings.until_end { Err(error).context("poll") } else { Ok(()) }
            }
        }
    }

    fn reached_end(&mut self, partition: i32) {
        let Some(at) = self.unread.iter().position(|(_, unread)| *unread == partition) else { return };
        self.unread.swap_remove(at);
    }

    fn commit(&mut self) -> Result<()> {
        self.uncommitted = 0;
        commit(&self.consumer)
    }
}

/// Commits what was delivered, and reports the offsets that the broker accepted.
fn commit(consumer: &BaseConsumer<Rebalances>) -> Result<()> {
    std::thread::sleep(consumer.context().work);
    if let Some(output) = &consumer.context().output {
        output.flush(CALL_MAX)?;
    }
    let positions = consumer.position()?;
    let mut committed = consumer.commit(&positions, CommitMode::Sync);
    // In any KIP-848 rebalance, Kafka rejects a commit that crosses the heartbeat response with the new
    // epoch. The application must repeat it, and each further step of the rebalance can raise the epoch
    // again.
    let (env, is_stale) = (Env::real(), |error: &KafkaError| {
        error.rdkafka_error_code() == Some(RDKafkaErrorCode::StaleMemberEpoch)
    });
    while committed.as_ref().is_err_and(is_stale) && env.elapsed() < STALE_EPOCH_MAX {
        committed = consumer.commit(&positions, CommitMode::Sync);
    }
    match committed {
        Ok(()) => {
            let offsets = positions.elements();
            let offsets = offsets.iter().filter_map(|element| {
                Some((element.topic().to_owned(), element.partition(), element.offset().to_raw()?))
            });
            say(&Event::Committed(offsets.filter(|(_, _, offset)| *offset >= 0).collect()))
        }
        Err(error) if error.rdkafka_error_code() == Some(RDKafkaErrorCode::NoOffset) => Ok(()),
        Err(error) => say(&Event::Error { message: format!("commit: {error}"), fatal: false }),
    }
}

fn record(message: &BorrowedMessage<'_>) -> Record {
    let (timestamp_type, timestamp_ms) = match message.timestamp() {
        Timestamp::NotAvailable => (0, -1),
        Timestamp::CreateTime(ms) => (0, ms),
        Timestamp::LogAppendTime(ms) => (1, ms),
    };
    let headers = message.headers().map(|headers| {
        let all = headers.iter();
        all.map(|header| (header.key.to_owned(), header.value.map(|value| Blob(value.to_vec())))).collect()
    });
    Record {
        topic: message.topic().to_owned(),
        partition: message.partition(),
        offset: message.offset(),
        timestamp_ms,
        timestamp_type,
        key: message.key().map(|key| Blob(key.to_vec())),
        value: message.payload().map(|value| Blob(value.to_vec())),
        headers: headers.unwrap_or_default(),
    }
}
