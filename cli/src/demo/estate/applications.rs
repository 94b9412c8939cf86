//! The producers and consumers of the console's demo. They follow the migration as their owners would: they
//! connect to the target when their family is linked, and stop on the source when everything has moved.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, ProducerContext, ThreadedProducer};
use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_linker::service::Service;
use towpath_linker_base::state::{FamilyRecord, Recorded};
use towpath_plans::transition::{LinkState, Route};
use towpath_workload::{Workload, WorkloadOptions};

use super::families::{FAMILIES, Family};
use crate::demo::clusters::Clusters;
use crate::demo::ledger::Side;

const TICK: Duration = Duration::from_millis(100);
/// The traffic rises and falls with this period, in seconds.
const WAVE_S: f64 = 90.0;

/// Runs until a client cannot be created.
pub async fn run(clusters: &Clusters, service: &Service) -> Result<()> {
    let producer = |side| -> Result<ThreadedProducer<Quiet>> {
        Ok(clusters
            .connection(side, "")?
            .set("client.id", "shop")
            .set("enable.idempotence", "true")
            .create_with_context(Quiet)?)
    };
    let (to_source, to_target) = (producer(Side::Source)?, producer(Side::Target)?);
    let mut events = Workload::new(WorkloadOptions { large_one_in: 0, ..WorkloadOptions::new(1) });
    let mut deployments: BTreeMap<(&str, bool), DropGuard> = BTreeMap::new();
    let mut due = [0.0; FAMILIES.len()];
    loop {
        for (index, family) in FAMILIES.iter().enumerate() {
            let phase = service.env().elapsed().as_secs_f64() / WAVE_S * std::f64::consts::TAU + index as f64;
            due[index] += family.rate * TICK.as_secs_f64() * (1.0 + 0.5 * phase.sin());
            let records = due[index].floor();
            due[index] -= records;
            for (topic, _) in family.topics {
                let is_linked = service
                    .journal()
                    .with(|recorded| linked(recorded).any(|it| it.linked.plan.mirrors(topic)));
                for event in events.by_ref().take(records as usize) {
                    let record = BaseRecord::to(topic).key(&event.key).payload(&event.value);
                    // A full queue drops the event, as a shop would.
                    drop(if is_linked { &to_target } else { &to_source }.send(record));
                }
            }
            for (group, members) in family.groups {
                let (on_source, on_target) = service.journal().with(|recorded| wanted_sides(recorded, group));
                for (side, is_wanted) in [(Side::Source, on_source), (Side::Target, on_target)] {
                    let key = (*group, side == Side::Target);
                    if !is_wanted {
                        deployments.remove(&key);
                    } else if let std::collections::btree_map::Entry::Vacant(vacant) = deployments.entry(key)
                    {
                        vacant.insert(deploy(clusters.connection(side, "")?, family, group, *members)?);
                    }
                }
            }
        }
        service.env().sleep(TICK).await;
    }
}

fn linked(recorded: &Recorded) -> impl Iterator<Item = &FamilyRecord> {
    recorded
        .families
        .values()
        .filter(|record| !matches!(record.link.state, LinkState::Created | LinkState::Cancelled))
}

/// Whether the group's owner runs consumers on the source, and on the target.
fn wanted_sides(recorded: &Recorded, group: &str) -> (bool, bool) {
    let Some(record) = linked(recorded).find(|record| record.linked.plan.group(group).is_some()) else {
        return (true, false);
    };
    let has_group_moved =
        record.groups.get(group).is_some_and(|moved| moved.route() == Route::Target && moved.share.is_none());
    let have_producers_moved =
        record.producers.as_ref().is_some_and(|moved| moved.side() == towpath_plans::Side::Target);
    (!(has_group_moved && have_producers_moved), true)
}

/// Starts the members of a group, which leave when the result is dropped.
fn deploy(mut config: ClientConfig, family: &Family, group: &str, members: usize) -> Result<DropGuard> {
    let stop = CancellationToken::new();
    let topics: Vec<&str> = family.topics.iter().map(|(topic, _)| *topic).collect();
    config.set("group.id", group).set("auto.offset.reset", "earliest").set("auto.commit.interval.ms", "500");
    config.set("session.timeout.ms", "6000").set("heartbeat.interval.ms", "1000");
    for number in 0..members {
        let consumer: BaseConsumer<Quiet> =
            config.set("client.id", format!("{group}-{number}")).create_with_context(Quiet)?;
        consumer.subscribe(&topics)?;
        let stop = stop.clone();
        std::thread::Builder::new().name(format!("{group}-{number}")).spawn(move || {
            while !stop.is_cancelled() {
                if let Some(Err(error)) = consumer.poll(TICK) {
                    tracing::debug!(%error, "a consumer of the demo continues after an error");
                }
            }
        })?;
    }
    Ok(stop.drop_guard())
}

/// Keeps librdkafka's messages off the terminal.
struct Quiet;

impl ClientContext for Quiet {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!("{facility} {message}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!("{error}: {reason}");
    }
}

impl ConsumerContext for Quiet {}

impl ProducerContext for Quiet {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}
