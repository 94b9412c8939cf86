//! A third family, whose source is lost in the middle of its migration. Its producer and its consumer are already
//! redeployed, so one command lets both continue on the target.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord};
use serde_json::json;
use towpath_api::CommandBody;
use towpath_plans::gates::Risk;
use towpath_wire::client::admin::NewTopic;

use super::ledger::Side;
use super::logins::SHOP;
use super::report::ProgressLog;
use super::scenario::linking_service;
use super::stage::{Stage, until};
use crate::service::{asked, of_family};

const FAMILY: &str = "stock";
const TOPIC: &str = "towpath-demo-stock";
const GROUP: &str = "towpath-demo-warehouse";
/// Before the loss of the source, and again after it.
const RECORDS: u32 = 100;
const WAIT_MAX: Duration = Duration::from_secs(60);

struct Application {
    producer: BaseProducer,
    consumer: BaseConsumer,
    sent: u32,
    received: BTreeSet<Vec<u8>>,
    deliveries: u32,
}

impl Application {
    fn start(stage: &Stage) -> Result<Application> {
        let mut config = stage.clusters.connection(Side::Target, SHOP)?;
        let producer = config.clone().set("enable.idempotence", "true").create()?;
        config.set("group.id", GROUP).set("auto.offset.reset", "earliest");
        config.set("auto.commit.interval.ms", "100").set("heartbeat.interval.ms", "200");
        let consumer: BaseConsumer = config.create()?;
        consumer.subscribe(&[TOPIC])?;
        Ok(Application { producer, consumer, sent: 0, received: BTreeSet::new(), deliveries: 0 })
    }

    /// Produces records, and waits until the consumer has all that were ever sent.
    async fn work(&mut self) -> Result<()> {
        for number in self.sent..self.sent + RECORDS {
            let payload = number.to_be_bytes();
            self.producer
                .send(BaseRecord::<(), [u8]>::to(TOPIC).payload(&payload))
                .map_err(|(error, _)| error)?;
        }
        self.sent += RECORDS;
        until(format!("{GROUP} receives its records"), WAIT_MAX, async || {
            self.producer.poll(Duration::ZERO);
            // The client retries after the errors that it reports while the source is away.
            while let Some(Ok(record)) = self.consumer.poll(Duration::ZERO) {
                self.received.insert(record.payload().unwrap_or_default().to_vec());
                self.deliveries += 1;
            }
            Ok((self.received.len() == self.sent as usize).then_some(()))
        })
        .await
    }
}

/// Stops the source, so this is the last part of the demo.
///
/// # Errors
/// The failover fails, or a record is missing or redelivered.
pub async fn run(stage: &mut Stage, progress: &ProgressLog) -> Result<()> {
    progress.part("Lose the source during the migration of another family");
    stage.clusters.create_topic(NewTopic::new(TOPIC, 1)).await?;
    let plan = json!({
        "family": FAMILY, "source": "legacy", "target": "towpath", "topics": [TOPIC],
        "groups": [{ "name": GROUP, "redeploy": "rolling" }], "link": { "sync_interval": "200ms" },
    });
    linking_service(stage)?.link_plan("stock.yaml", plan.to_string()).await?;
    let mut application = Application::start(stage)?;
    let survived = lose_source(stage, progress, &mut application).await;
    // A consumer blocks while it leaves its group.
    tokio::task::spawn_blocking(|| drop(application)).await?;
    survived
}

async fn lose_source(stage: &mut Stage, progress: &ProgressLog, application: &mut Application) -> Result<()> {
    application.work().await?;
    until(format!("{GROUP} commits"), WAIT_MAX, async || {
        let status = linking_service(stage)?.status_of(FAMILY).await?;
        let mut positions = status.groups.iter().flat_map(|group| &group.positions);
        Ok(positions.any(|at| at.target == Some(RECORDS.into())).then_some(()))
    })
    .await?;
    stage.clusters.lose_source().await;
    progress.step(&format!("the source stops after {RECORDS} records of {FAMILY}, before its cutover"));
    let accept = vec![Risk::SourceLost.into()];
    let body = CommandBody { request: asked("the demo", false), accept, ..CommandBody::default() };
    linking_service(stage)?.run("cutover", &of_family(FAMILY, "cutover"), &body).await?;
    progress.step(&format!("towpath cutover {FAMILY} --accept source-lost: done"));
    application.work().await?;
    let Application { sent, deliveries, .. } = application;
    ensure!(deliveries == sent, "{GROUP} has received {deliveries} records instead of {sent}");
    progress
        .step(&format!("the same clients continue on the target; each of {sent} records has arrived once"));
    Ok(())
}
