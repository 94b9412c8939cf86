//! A second family, whose application writes one receipt for each payment in transactions. It runs on both
//! clusters, and moves to the target and back together with its topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use towpath_wire::client::admin::NewTopic;

use super::ledger::Side;
use super::linking_service::{LinkingService, MoveKind};
use super::logins::SHOP;
use super::stage::{Stage, until};

const FAMILY: &str = "payments";
const INPUT: &str = "towpath-demo-payments";
const OUTPUT: &str = "towpath-demo-receipts";
/// Also the transactional ID.
const GROUP: &str = "towpath-demo-cashier";
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// The time between two payments.
const PAYMENT_EVERY: Duration = Duration::from_millis(50);
/// The payer waits while this many payments have no receipt. A busy machine commits transactions more slowly
/// than payments arrive.
const BACKLOG_MAX: u64 = 100;

/// A thread that counts the records which it has written. It stops when it is dropped.
struct Worker {
    thread: Option<JoinHandle<Result<()>>>,
    shared: Arc<WorkerState>,
}

#[derive(Default)]
struct WorkerState {
    stop: CancellationToken,
    written: AtomicU64,
}

impl Worker {
    fn start(
        work: impl FnOnce(&ClientConfig, &WorkerState) -> Result<()> + Send + 'static,
        connection: ClientConfig,
    ) -> Result<Worker> {
        let shared = Arc::<WorkerState>::default();
        let own = shared.clone();
        let thread = std::thread::Builder::new().spawn(move || work(&connection, &own))?;
        Ok(Worker { thread: Some(thread), shared })
    }

    fn written(&self) -> u64 {
        self.shared.written.load(Ordering::Relaxed)
    }

    async fn await_progress(&mut self) -> Result<()> {
        let before = self.written();
        let has_ended = || self.thread.as_ref().is_none_or(JoinHandle::is_finished);
        until("the cashier writes receipts", WAIT_MAX, async || {
            Ok((self.written() > before || has_ended()).then_some(()))
        })
        .await?;
        if has_ended() { self.finish().await } else { Ok(()) }
    }

    async fn finish(&mut self) -> Result<()> {
        self.shared.stop.cancel();
        let Some(thread) = self.thread.take() else { return Ok(()) };
        tokio::task::spawn_blocking(|| thread.join())
            .await?
            .map_err(|_| anyhow!("a client thread panicked"))?
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

/// Returns what happened, one line for each step.
///
/// # Errors
/// A move or the application fails, or a payment does not have exactly one receipt.
pub async fn run(stage: &Stage, service: &LinkingService) -> Result<Vec<String>> {
    let connection = |side| stage.clusters.connection(side, SHOP);
    for topic in [INPUT, OUTPUT] {
        stage.clusters.create_topic(NewTopic::new(topic, 1)).await?;
    }
    let mut on_source = Worker::start(write_receipts, connection(Side::Source)?)?;
    let group =
        json!({ "name": GROUP, "writes": [OUTPUT], "transactional_ids": [GROUP], "pause_max": "15s" });
    let plan = json!({
        "family": FAMILY, "source": "legacy", "target": "towpath", "topics": [INPUT, OUTPUT], "groups": [group],
        "link": { "sync_interval": "200ms" },
    });
    service.link_plan("payments.yaml", plan.to_string()).await?;
    let mut on_target = Worker::start(write_receipts, connection(Side::Target)?)?;
    let cashiers = [on_source.shared.clone(), on_target.shared.clone()];
    let mut payer = Worker::start(
        move |config: &ClientConfig, shared: &WorkerState| write_payments(config, shared, &cashiers),
        connection(Side::Target)?,
    )?;
    on_source.await_progress().await?;
    until("the cashier is held on the target", WAIT_MAX, async || {
        Ok((service.held(FAMILY, GROUP).await? > 0).then_some(()))
    })
    .await?;
    let mut steps = vec![format!("{GROUP} writes a receipt for each payment, in transactions")];
    for (verb, cashier) in [(MoveKind::Cutover, &mut on_target), (MoveKind::Rollback, &mut on_source)] {
        service.move_producers(FAMILY, verb).await?;
        cashier.await_progress().await?;
        steps.push(format!("towpath {verb} {FAMILY} --producers: the group and its topics have moved"));
    }
    payer.finish().await?;
    let payments = payer.written();
    let caught_up = until("every payment has a receipt", WAIT_MAX, async || {
        Ok((on_source.written() + on_target.written() >= payments).then_some(()))
    })
    .await;
    // A cashier's own error explains more than the timeout.
    tokio::try_join!(on_source.finish(), on_target.finish())?;
    caught_up?;
    let source = connection(Side::Source)?;
    let written = on_source.written() + on_target.written();
    let receipts = tokio::task::spawn_blocking(move || read_receipts(&source, written)).await??;
    ensure!(receipts.into_iter().eq(0..payments), "the receipts do not match the {payments} payments");
    steps.push(format!("each of {payments} payments has exactly one receipt; no instance was restarted"));
    Ok(steps)
}

fn write_payments(
    connection: &ClientConfig,
    shared: &WorkerState,
    cashiers: &[Arc<WorkerState>],
) -> Result<()> {
    let producer: BaseProducer = connection.clone().set("enable.idempotence", "true").create()?;
    while !shared.stop.is_cancelled() {
        let receipts: u64 = cashiers.iter().map(|cashier| cashier.written.load(Ordering::Relaxed)).sum();
        if shared.written.load(Ordering::Relaxed) >= receipts + BACKLOG_MAX {
            producer.poll(PAYMENT_EVERY);
            continue;
        }
        let number = shared.written.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        producer.send(BaseRecord::<(), [u8]>::to(INPUT).payload(&number)).map_err(|(error, _)| error)?;
        producer.poll(PAYMENT_EVERY);
    }
    Ok(producer.flush(WAIT_MAX)?)
}

fn consumer_config(connection: &ClientConfig) -> ClientConfig {
    let mut config = connection.clone();
    config
        .set("group.id", GROUP)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("fetch.wait.max.ms", "50")
        .set("heartbeat.interval.ms", "200");
    config
}

/// A consume-transform-produce loop, which ends at its first error.
fn write_receipts(connection: &ClientConfig, shared: &WorkerState) -> Result<()> {
    let consumer: BaseConsumer = consumer_config(connection).create()?;
    let producer: BaseProducer = connection.clone().set("transactional.id", GROUP).create()?;
    producer.init_transactions(WAIT_MAX)?;
    consumer.subscribe(&[INPUT])?;
    while !shared.stop.is_cancelled() {
        let Some(payment) = consumer.poll(POLL).transpose()? else { continue };
        producer.begin_transaction()?;
        let receipt = BaseRecord::<(), [u8]>::to(OUTPUT).payload(payment.payload().unwrap_or_default());
        producer.send(receipt).map_err(|(error, _)| error)?;
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(INPUT, payment.partition(), Offset::Offset(payment.offset() + 1))?;
        let membership = consumer.group_metadata().context("the cashier has no group")?;
        producer.send_offsets_to_transaction(&offsets, &membership, WAIT_MAX)?;
        // The flush of a commit would poll in steps of 100 ms.
        while producer.in_flight_count() > 0 && !shared.stop.is_cancelled() {
            producer.poll(Duration::from_millis(1));
        }
        producer.commit_transaction(WAIT_MAX)?;
        shared.written.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

fn read_receipts(connection: &ClientConfig, count: u64) -> Result<Vec<u64>> {
    let consumer: BaseConsumer = consumer_config(connection).create()?;
    let mut start = TopicPartitionList::new();
    start.add_partition_offset(OUTPUT, 0, Offset::Beginning)?;
    consumer.assign(&start)?;
    let next = |_| {
        let receipt = consumer.poll(WAIT_MAX).context("a receipt is missing on the source")??;
        Ok(u64::from_be_bytes(receipt.payload().unwrap_or_default().try_into()?))
    };
    (0..count).map(next).collect()
}
