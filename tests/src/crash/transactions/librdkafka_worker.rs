//! A worker with librdkafka, which predates KIP-890 part 2. As a loop, it is a member of a consumer group,
//! and only its generation keeps it from committing for partitions that it has lost (KIP-447).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, ConsumerGroupMetadata, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use super::super::reader::consumer_config;
use super::history::{Decision, Input, RecordId, Topic, Transaction};
use super::workers::{ABORT_EVERY, Worker};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_MAX: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);
const INPUTS_MAX: usize = 100;
/// A member rejoins its group after one of this many transactions.
const REJOIN_EVERY: u64 = 50;

type Producer = ThreadedProducer<Deliveries>;
/// The index of a write, and its offset.
type Delivery = (usize, KafkaResult<i64>);

pub fn run(worker: &mut Worker, bootstrap: &str) -> Result<()> {
    let mut member = worker.group().map(|group| Member::join(bootstrap, group)).transpose()?;
    while !worker.is_stopped() {
        let producer = producer(worker, bootstrap)?;
        match producer.init_transactions(CALL_MAX) {
            Ok(()) => run_instance(worker, &producer, member.as_mut())?,
            Err(error) => record_error(worker, &error),
        }
    }
    Ok(())
}

/// Returns when the run is over, or when the producer cannot abort a failed transaction.
fn run_instance(worker: &mut Worker, producer: &Producer, mut member: Option<&mut Member>) -> Result<()> {
    while !worker.is_stopped() {
        let (mut transaction, membership) = match &mut member {
            None => (worker.random_transaction(), None),
            Some(member) => match member.consume()? {
                Some((inputs, membership)) => (worker.transform(&inputs), Some(membership)),
                None => continue,
            },
        };
        let result = execute(worker, producer, &mut transaction, membership.as_ref());
        let is_usable = result.inspect_err(|error| record_error(worker, error)).is_ok();
        if let Some(member) = &mut member {
            let continues =
                is_usable && (transaction.decision == Decision::Committed || member.rewind(&transaction));
            if !continues || worker.one_in(REJOIN_EVERY) {
                member.must_rejoin = true;
            }
        }
        worker.record(transaction);
        if !is_usable && producer.abort_transaction(CALL_MAX).is_err() {
            break;
        }
    }
    Ok(())
}

fn execute(
    worker: &Worker,
    producer: &Producer,
    transaction: &mut Transaction,
    membership: Option<&ConsumerGroupMetadata>,
) -> KafkaResult<()> {
    producer.begin_transaction()?;
    let (sender, deliveries) = mpsc::channel();
    for (index, write) in transaction.writes.iter().enumerate() {
        let id = RecordId { transaction: worker.transaction_id(), index };
        let (key, value) = (id.key(), id.value());
        let record =
            BaseRecord::with_opaque_to(write.partition.topic.name(), Box::new((index, sender.clone())));
        let record = record.partition(write.partition.index).key(&key).payload(&value);
        producer.send(record).map_err(|(error, _)| error)?;
    }
    // Every record has a delivery report within the transaction's timeout.
    for (index, offset) in deliveries.iter().take(transaction.writes.len()) {
        transaction.writes[index].offset = Some(offset?);
    }
    std::thread::sleep(worker.pause());
    if let Some(membership) = membership {
        let mut offsets = TopicPartitionList::new();
        for (partition, offset) in transaction.next_offsets() {
            offsets.add_partition_offset(Topic::Orders.name(), partition, Offset::Offset(offset))?;
        }
        producer.send_offsets_to_transaction(&offsets, membership, CALL_MAX)?;
    }
    if worker.one_in(ABORT_EVERY) {
        return producer.abort_transaction(CALL_MAX);
    }
    // librdkafka does not report whether it has retried, so no error proves an abort.
    transaction.decision = Decision::Unknown;
    producer.commit_transaction(CALL_MAX)?;
    transaction.decision = Decision::Committed;
    Ok(())
}

fn record_error(worker: &Worker, error: &KafkaError) {
    let code = match error {
        KafkaError::Transaction(error) => Some(error.code()),
        error => error.rdkafka_error_code(),
    };
    worker.record_error(
        &code.map_or_else(|| format!("librdkafka: {error}"), |code| format!("librdkafka: {code:?}")),
    );
}

fn producer(worker: &Worker, bootstrap: &str) -> Result<Producer> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("broker.address.family", "v4");
    config.set("transactional.id", worker.transactional_id());
    config.set(
        "transaction.timeout.ms",
        worker.transaction_timeout(TRANSACTION_TIMEOUT).as_millis().to_string(),
    );
    config.set("reconnect.backoff.ms", "20").set("reconnect.backoff.max.ms", "200");
    config.set("retry.backoff.ms", "20").set("retry.backoff.max.ms", "200").set("linger.ms", "1");
    if worker.on_cluster {
        // No broker can end the hang of librdkafka#5511 if the transaction's coordinator has failed too.
        config.set("connections.max.idle.ms", "20000");
    }
    config.set("compression.codec", "lz4").set_log_level(RDKafkaLogLevel::Emerg);
    config.create_with_context(Deliveries).context("create a producer")
}

struct Deliveries;

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<(usize, mpsc::Sender<Delivery>)>;

    fn delivery(&self, result: &DeliveryResult<'_>, opaque: Self::DeliveryOpaque) {
        let (index, sender) = *opaque;
        let offset = result.as_ref().map(|message| message.offset()).map_err(|(error, _)| error.clone());
        // The worker stops listening after the first error.
        let _ = sender.send((index, offset));
    }
}

/// Counts assignments. Each one restarts all partitions at their committed offsets.
#[derive(Default)]
struct Assignments(AtomicU64);

impl ClientContext for Assignments {}

impl ConsumerContext for Assignments {
    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        self.0.fetch_add(u64::from(matches!(rebalance, Rebalance::Assign(_))), Ordering::Relaxed);
    }
}

struct Member {
    consumer: BaseConsumer<Assignments>,
    /// Set if the consumer's position may differ from the committed offsets.
    must_rejoin: bool,
    /// Records of earlier assignments are ignored.
    first_valid_assignment: u64,
}

impl Member {
    fn join(bootstrap: &str, group: &str) -> Result<Member> {
        let mut config = consumer_config(bootstrap, group);
        config.set("group.id", group).set("isolation.level", "read_committed");
        config.set("auto.offset.reset", "earliest").set("partition.assignment.strategy", "range");
        config.set("session.timeout.ms", "6000").set("heartbeat.interval.ms", "200");
        config.set("max.poll.interval.ms", "30000");
        let consumer: BaseConsumer<_> = config.create_with_context(Assignments::default())?;
        consumer.subscribe(&[Topic::Orders.name()])?;
        Ok(Member { consumer, must_rejoin: false, first_valid_assignment: 1 })
    }

    fn assignment(&self) -> u64 {
        self.consumer.context().0.load(Ordering::Relaxed)
    }

    /// The next records, with the generation in which they were consumed.
    fn consume(&mut self) -> Result<Option<(Vec<Input>, ConsumerGroupMetadata)>> {
        if std::mem::take(&mut self.must_rejoin) {
            self.first_valid_assignment = self.assignment() + 1;
            self.consumer.unsubscribe();
            self.consumer.subscribe(&[Topic::Orders.name()])?;
        }
        let assignment = self.assignment();
        let membership = self.consumer.group_metadata().context("the consumer has a group")?;
        let mut inputs = Vec::new();
        // A poll that serves a rebalance returns no record, so all inputs belong to `assignment`.
        while inputs.len() < INPUTS_MAX
            && let Some(Ok(message)) = self.consumer.poll(POLL)
        {
            inputs.push(Input { partition: message.partition(), offset: message.offset() });
        }
        // A member that has lost its partitions has no generation, and the broker could not reject its
        // offsets.
        let is_owner = self.assignment() == assignment
            && assignment >= self.first_valid_assignment
            && self.consumer.assignment()?.count() > 0
            && !self.consumer.assignment_lost();
        Ok((is_owner && !inputs.is_empty()).then_some((inputs, membership)))
    }

    /// Returns to the first inputs of an aborted transaction; `false` if that fails.
    fn rewind(&self, aborted: &Transaction) -> bool {
        let inputs = aborted.writes.iter().rev().filter_map(|write| write.input);
        let first: BTreeMap<_, _> = inputs.map(|input| (input.partition, input.offset)).collect();
        first.into_iter().all(|(partition, offset)| {
            self.consumer.seek(Topic::Orders.name(), partition, Offset::Offset(offset), CALL_MAX).is_ok()
        })
    }
}
