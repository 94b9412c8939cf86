//! Starts, stops and redeploys the applications, as their owners would.

use std::collections::BTreeMap;

use futures::FutureExt;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use towpath_plans::Side;

use crate::consumer::Consumer;
use crate::estate::{ESTATE, Group, INPUT, Kind, Target};
use crate::history::note;
use crate::ledger::{Fate, LEDGER};
use crate::producer::{self, Producer};
use crate::world::within;

#[derive(Default)]
pub struct Deployments {
    consumers: BTreeMap<(&'static str, Side, usize), Instance>,
    producer: Option<(Side, Instance)>,
    stream: usize,
    /// The producer whose transaction stays open.
    abandoned: Option<Producer>,
}

struct Instance {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Instance {
    async fn stop(self) {
        self.stop.cancel();
        within(180_000, self.task).await.expect("an application's request never ends").unwrap();
    }
}

impl Deployments {
    /// Starts one member unless it runs. A forwarded member replaces its instance on the other side.
    pub async fn start_member(&mut self, group: &'static Group, side: Side, slot: usize) {
        self.consumers.entry((group.name, side, slot)).or_insert_with(|| {
            note(format_args!("{}-{slot} is started on the {side}", group.name));
            let stop = CancellationToken::new();
            Instance {
                task: tokio::spawn(Consumer::new(group, side, slot, stop.clone()).run().boxed()),
                stop,
            }
        });
        if group.kind == Kind::Forwarded {
            self.stop_member(group, side.other(), slot).await;
        }
    }

    pub async fn start_group(&mut self, group: &'static Group, side: Side) {
        for slot in 0..group.members {
            self.start_member(group, side, slot).await;
        }
    }

    pub async fn start_groups(&mut self, side: Side) {
        for group in &ESTATE.groups {
            self.start_group(group, side).await;
        }
    }

    pub async fn stop_member(&mut self, group: &'static Group, side: Side, slot: usize) {
        if let Some(instance) = self.consumers.remove(&(group.name, side, slot)) {
            note(format_args!("{}-{slot} is stopped on the {side}", group.name));
            instance.stop().await;
        }
    }

    pub async fn stop_group(&mut self, group: &'static Group, side: Side) {
        for slot in 0..group.members {
            self.stop_member(group, side, slot).await;
        }
    }

    pub async fn stop_groups(&mut self, side: Side) {
        for group in &ESTATE.groups {
            self.stop_group(group, side).await;
        }
    }

    /// The groups of the topic, with each side on which their members run.
    pub fn consumers_of(&self, topic: &str) -> Vec<(&'static Group, Side)> {
        let mut running = Vec::new();
        for group in &ESTATE.groups {
            for side in [Side::Source, Side::Target] {
                if group.topic == topic && self.has_all_members(group, side) {
                    running.push((group, side));
                }
            }
        }
        running
    }

    pub async fn stop_each(&mut self, consumers: &[(&'static Group, Side)]) {
        for &(group, side) in consumers {
            self.stop_group(group, side).await;
        }
    }

    pub async fn start_each(&mut self, consumers: &[(&'static Group, Side)]) {
        for &(group, side) in consumers {
            self.start_group(group, side).await;
        }
    }

    pub fn has_all_members(&self, group: &'static Group, side: Side) -> bool {
        (0..group.members).all(|slot| self.consumers.contains_key(&(group.name, side, slot)))
    }

    pub fn kill_consumers(&mut self, side: Side) {
        note(format_args!("the consumers on the {side} are killed"));
        self.consumers.extract_if(.., |key, _| key.1 == side).for_each(|(_, instance)| instance.task.abort());
    }

    pub fn producer_side(&self) -> Option<Side> {
        self.producer.as_ref().map(|(side, _)| *side)
    }

    pub async fn deploy_producer(&mut self, side: Side) {
        if self.producer_side() == Some(side) {
            return;
        }
        self.stop_producer().await;
        note(format_args!("the producer is started on the {side}"));
        // Without forwarding, a record may overtake the copy of an earlier one from the other side.
        if ESTATE.target == Target::Kafka {
            self.stream += 1;
        }
        let stop = CancellationToken::new();
        let task = tokio::spawn(producer::run(side, self.stream, stop.clone()).boxed());
        self.producer = Some((side, Instance { stop, task }));
    }

    /// Producers change to the bundled broker before their cutover, and to a Kafka target after it.
    pub async fn deploy_producer_for_cutover(&mut self) {
        if ESTATE.target == Target::Bundled {
            self.deploy_producer(Side::Target).await;
        }
    }

    /// A second producer writes a record to the first partition, and never commits it.
    pub async fn abandon_transaction(&mut self, side: Side) {
        note(format_args!("a transaction is left open on the {side}"));
        let record = LEDGER.lock().add(INPUT, 0, self.stream);
        LEDGER.lock().settle(record, Fate::Aborted);
        let mut producer = Producer::new(side, "abandoned", true);
        producer.write(INPUT, 0, &[record]).await.unwrap();
        self.abandoned = Some(producer);
    }

    pub async fn abort_abandoned_transaction(&mut self) {
        if let Some(mut producer) = self.abandoned.take() {
            producer.initialize().await.unwrap();
        }
    }

    /// The fate of the records in flight stays unknown, and a transaction stays open.
    pub fn kill_producer(&mut self) {
        if let Some((side, instance)) = self.producer.take() {
            note(format_args!("the producer on the {side} is killed"));
            instance.task.abort();
        }
    }

    pub async fn stop_producer(&mut self) {
        if let Some((_, instance)) = self.producer.take() {
            instance.stop().await;
        }
    }
}
