//! Runs each application where its owner has placed its instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use futures::FutureExt;
use parking_lot::Mutex;
use towpath_plans::Side;

use super::layout::{Application, LAYOUT, Role};
use crate::deployments::Deployments;
use crate::estate::{ESTATE, Group};
use crate::history::note;
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::producer::Producer;
use crate::seed::noise;
use crate::world::{now, sleep};

/// The ledger's streams below this number are the tenures of consumers with an output.
const FIRST_STREAM: usize = 1 << 20;
/// The streams from this number belong to the forgotten producer.
const FIRST_FORGOTTEN_STREAM: usize = 1 << 30;
const JOB_INTERVAL_MS: u64 = 35_000;
const TICK_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instance {
    pub slot: usize,
    pub side: Side,
}

pub type Placement = BTreeSet<Instance>;

static PLACEMENTS: Mutex<BTreeMap<&str, Placement>> = Mutex::new(BTreeMap::new());
static STREAMS: AtomicUsize = AtomicUsize::new(0);
static REDEPLOYED_AT: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

pub fn all_on(application: &Application, side: Side) -> Placement {
    (0..application.instances()).map(|slot| Instance { slot, side }).collect()
}

pub fn placement(application: &Application) -> Placement {
    PLACEMENTS.lock()[application.name].clone()
}

pub fn is_on(application: &Application, side: Side) -> bool {
    placement(application) == all_on(application, side)
}

pub fn place(application: &Application, placement: Placement) {
    if PLACEMENTS.lock().insert(application.name, placement.clone()).as_ref() != Some(&placement) {
        let sides: Vec<String> =
            placement.iter().map(|it| format!("{} on the {}", it.slot, it.side)).collect();
        note(format_args!("{} is deployed: {sides:?}", application.name));
        REDEPLOYED_AT.lock().insert(application.name, now());
    }
}

pub fn last_redeploy_at() -> u64 {
    REDEPLOYED_AT.lock().values().copied().max().unwrap_or(0)
}

pub fn redeployed_at(application: &Application) -> u64 {
    REDEPLOYED_AT.lock()[application.name]
}

pub fn start_on_source() {
    for application in &LAYOUT.applications {
        place(application, all_on(application, Side::Source));
        match &application.role {
            Role::Consumer(group) => tokio::spawn(run_consumers(application, group).boxed()),
            Role::Producer { topic } => tokio::spawn(run_producer(application, topic).boxed()),
        };
    }
}

/// A job ends when it has received the records that were written before its start.
async fn run_consumers(application: &'static Application, group: &'static Group) {
    let mut deployments = Deployments::default();
    let mut running = Placement::new();
    let mut starts_at = now();
    loop {
        let has_caught_up = || {
            let has_fetched = |side| LEDGER.lock().has_fetched(group.name, side, starts_at);
            (has_fetched(Side::Source) || has_fetched(Side::Target))
                && oldest_awaited_at(group).is_none_or(|at| at > starts_at)
        };
        if application.is_job && !running.is_empty() && has_caught_up() {
            starts_at = now() + JOB_INTERVAL_MS;
        }
        let wanted = if now() >= starts_at { placement(application) } else { Placement::new() };
        for instance in wanted.difference(&running) {
            deployments.start_member(group, instance.side, instance.slot).await;
        }
        for instance in running.difference(&wanted) {
            deployments.stop_member(group, instance.side, instance.slot).await;
        }
        running = wanted;
        sleep(TICK_MS).await;
    }
}

/// Each start of an instance, and each run of a job, has a new producer ID.
async fn run_producer(application: &'static Application, topic: &'static str) {
    let mut running: BTreeMap<Instance, Writer> = BTreeMap::new();
    loop {
        let wanted = placement(application);
        running.retain(|instance, _| wanted.contains(instance) && !application.is_job);
        for instance in wanted {
            let writer =
                running.entry(instance).or_insert_with(|| Writer::new(application.name, instance.side));
            writer.write(topic, noise(ESTATE.partitions as u64) as i32).await;
        }
        sleep(if application.is_job { JOB_INTERVAL_MS } else { 1_000 + noise(3_000) }).await;
    }
}

/// A producer whose records keep their order.
pub struct Writer {
    producer: Producer,
    stream: usize,
    /// The timestamp of the records, if it is not the current time.
    pub timestamp_ms: Option<i64>,
}

impl Writer {
    pub fn new(name: &str, side: Side) -> Writer {
        let stream = FIRST_STREAM + STREAMS.fetch_add(1, Relaxed);
        Writer { producer: Producer::new(side, name, false), stream, timestamp_ms: None }
    }

    pub fn forgotten() -> Writer {
        let writer = Writer::new("forgotten", Side::Source);
        Writer { stream: FIRST_FORGOTTEN_STREAM + writer.stream, ..writer }
    }

    pub async fn write(&mut self, topic: &'static str, partition: i32) -> RecordId {
        let id = LEDGER.lock().add(topic, partition, self.stream);
        self.producer.timestamps_ms.extend(self.timestamp_ms.map(|ms| (id, ms)));
        let written = self.producer.write(topic, partition, &[id]).await;
        assert_eq!(written, Ok(()), "a producer loses record {id} of {topic}");
        LEDGER.lock().settle(id, Fate::Acknowledged);
        id
    }
}

/// When the oldest record was acknowledged that the group lacks. The forgotten producer's records do not count,
/// because they may wait for a command.
pub fn oldest_awaited_at(group: &Group) -> Option<u64> {
    let ledger = LEDGER.lock();
    let records = ledger.undelivered(group.name).map(|id| &ledger.records[id]);
    records.filter(|record| record.stream < FIRST_FORGOTTEN_STREAM).map(|record| record.settled_at).min()
}
