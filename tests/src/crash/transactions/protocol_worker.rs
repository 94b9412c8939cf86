//! A worker with the harness's own producer. Besides commits and aborts, it abandons transactions, lets them
//! time out, and continues them after it has been fenced.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::ResponseError;
use towpath_wire::client::Client;
use towpath_wire::client::admin::offset_fetch;

use super::history::{Decision, Input, Partition, RecordId, Topic, Transaction};
use super::readers::fetch;
use super::workers::{ABORT_EVERY, Worker};
use crate::transactional::{Failure, Producer, Protocol, Records};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The errors for a transaction that a timeout or a later InitProducerId has aborted.
const FENCED: [ResponseError; 4] = [
    ResponseError::ProducerFenced,
    ResponseError::InvalidProducerEpoch,
    ResponseError::InvalidTxnState,
    ResponseError::TransactionAbortable,
];

/// What happens to a transaction after its first records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Course {
    Commit,
    Abort,
    /// The producer bumps its epoch instead of ending the transaction.
    Abandon,
    /// The producer pauses for about the transaction's timeout, and then tries to commit.
    Stall,
    /// A new instance starts, and the old one still tries to commit.
    Zombie,
    /// The run is over, and only the timeout ends the transaction.
    LeaveOpen,
}

struct Session<'a> {
    worker: &'a mut Worker,
    client: &'a Client,
    protocol: Protocol,
    producer: Producer,
}

pub async fn run(worker: &mut Worker, client: &Client, protocol: Protocol) -> Result<()> {
    let producer = new_instance(worker, client, protocol).await?;
    let mut session = Session { worker, client, protocol, producer };
    loop {
        let course = session.choose_course();
        if let Some(mut transaction) = session.next_transaction().await {
            let result = session.execute(&mut transaction, course).await;
            if let Err(failure) = result {
                session.recover(failure).await?;
            }
            session.worker.record(transaction);
        }
        if course == Course::LeaveOpen {
            return Ok(());
        }
    }
}

async fn new_instance(worker: &Worker, client: &Client, protocol: Protocol) -> Result<Producer, Failure> {
    let mut producer = Producer::new(
        client,
        &worker.transactional_id(),
        protocol,
        worker.transaction_timeout(TRANSACTION_TIMEOUT),
    );
    producer.init().await.map(|()| producer)
}

impl Session<'_> {
    fn choose_course(&self) -> Course {
        match self.worker.below(1_000) {
            _ if self.worker.is_stopped() => Course::LeaveOpen,
            0 => Course::Stall,
            1..15 => Course::Abandon,
            15..30 => Course::Zombie,
            _ if self.worker.one_in(ABORT_EVERY) => Course::Abort,
            _ => Course::Commit,
        }
    }

    async fn next_transaction(&self) -> Option<Transaction> {
        let Some(group) = self.worker.group() else { return Some(self.worker.random_transaction()) };
        // Reading fails while the broker is down. A loop that never reads again fails the run's check of
        // progress.
        let inputs = self.consume(group).await.unwrap_or_default();
        if inputs.is_empty() {
            self.worker.env.sleep(self.worker.pause()).await;
            return None;
        }
        Some(self.worker.transform(&inputs))
    }

    /// Reads from the committed offsets every time, so that each wrong offset causes a duplicate or a gap.
    async fn consume(&self, group: &str) -> Result<Vec<Input>> {
        let first = self.worker.below(self.worker.partitions as u64) as i32;
        let indexes = (first..self.worker.partitions).take(2);
        let partitions: Vec<_> = indexes.map(|index| Partition { topic: Topic::Orders, index }).collect();
        let ids: Vec<_> = partitions.iter().map(|partition| partition.id()).collect();
        let committed = offset_fetch(self.client, group, &ids, true).await?;
        let mut inputs = Vec::new();
        for partition in partitions {
            let mut from = committed.get(&partition.id()).map_or(0, |committed| committed.offset);
            let records = loop {
                let read = fetch(self.client, partition, from).await?;
                if !read.records.is_empty() || read.until == from {
                    break read.records;
                }
                from = read.until;
            };
            inputs
                .extend(records.iter().map(|seen| Input { partition: partition.index, offset: seen.offset }));
        }
        Ok(inputs)
    }

    async fn execute(&mut self, transaction: &mut Transaction, course: Course) -> Result<(), Failure> {
        let all = transaction.writes.len();
        let split = 1 + self.worker.below(all as u64) as usize;
        self.send(transaction, 0..split).await?;
        if course == Course::Zombie {
            let successor = new_instance(self.worker, self.client, self.protocol).await?;
            if self.complete(transaction, split).await.is_ok() && self.producer.commit().await.is_ok() {
                self.worker.record_wrong_response("the commit of a fenced producer was acknowledged");
            }
            self.producer = successor;
            return Ok(());
        }
        let stall = if course == Course::Stall {
            self.worker.transaction_timeout(TRANSACTION_TIMEOUT)
        } else {
            Duration::ZERO
        };
        self.worker.env.sleep(stall + self.worker.pause()).await;
        self.complete(transaction, split).await?;
        match course {
            Course::Commit | Course::Stall => {
                let result = self.producer.commit().await;
                transaction.decision = match result {
                    Ok(()) => Decision::Committed,
                    Err(Failure::Rejected { was_retried: false, .. }) => Decision::Aborted,
                    Err(_) => Decision::Unknown,
                };
                result
            }
            Course::Abort => self.producer.abort().await,
            Course::Abandon => self.producer.bump_epoch().await,
            Course::Zombie | Course::LeaveOpen => Ok(()),
        }
    }

    /// Sends the records from index `from` on, and a loop's offsets.
    async fn complete(&mut self, transaction: &mut Transaction, from: usize) -> Result<(), Failure> {
        self.send(transaction, from..transaction.writes.len()).await?;
        let Some(group) = transaction.group else { return Ok(()) };
        let offsets = transaction.next_offsets().into_iter();
        let offsets = offsets.map(|(index, offset)| (Partition { topic: Topic::Orders, index }.id(), offset));
        self.producer.send_offsets(group, &offsets.collect()).await
    }

    async fn send(&mut self, transaction: &mut Transaction, indexes: Range<usize>) -> Result<(), Failure> {
        let mut batches: BTreeMap<_, Records> = BTreeMap::new();
        for index in indexes.clone() {
            let id = RecordId { transaction: self.worker.transaction_id(), index };
            let batch = batches.entry(transaction.writes[index].partition.id()).or_default();
            batch.push((id.key().into(), id.value().into()));
        }
        let mut offsets = BTreeMap::new();
        if self.worker.on_cluster {
            // The partitions have different leaders.
            for batch in batches {
                offsets.extend(self.producer.send(&[batch].into()).await?);
            }
        } else {
            offsets = self.producer.send(&batches).await?;
        }
        for write in &mut transaction.writes[indexes] {
            let next = offsets.entry(write.partition.id()).or_default();
            write.offset = Some(*next);
            *next += 1;
        }
        Ok(())
    }

    /// Continues as the same instance if the coordinator allows it (KIP-360), and otherwise as a new one.
    async fn recover(&mut self, failure: Failure) -> Result<()> {
        self.worker.record_error(&failure.to_string());
        match &failure {
            Failure::Rejected { error, .. } if FENCED.contains(error) => {}
            Failure::Rejected { .. } => self.worker.record_wrong_response(&failure.to_string()),
            Failure::Unknown(_) => return Err(failure.into()),
        }
        if self.producer.bump_epoch().await.is_err() {
            self.producer.init().await.context("start a new instance")?;
        }
        Ok(())
    }
}
