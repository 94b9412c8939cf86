//! The state machine of one transactional ID, without side effects. Each request returns the states to write,
//! in order; a repeated request returns none.
//!
//! ```text
//! Empty ──add──▶ Ongoing ──commit──▶ PrepareCommit ──markers──▶ CompleteCommit ──add──▶ Ongoing
//!                   └──abort, timeout, fencing──▶ PrepareAbort ──markers──▶ CompleteAbort
//! ```

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;

use super::forwarded::Counterpart;
use crate::partition::{Outcome, ProducerEpoch};

/// The highest epoch that a producer gets. The epoch above it is reserved for the markers that fence this
/// one.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// Partition indexes by topic name.
pub type TopicPartitions = BTreeMap<String, BTreeSet<i32>>;

/// Kafka's `TransactionState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The producer is initialized, and has not begun a transaction.
    Empty,
    Ongoing,
    /// The outcome is decided, and some markers may be missing.
    Prepare(Outcome),
    Complete(Outcome),
}

impl Status {
    /// The name in DescribeTransactions and ListTransactions.
    pub fn name(self) -> &'static str {
        match self {
            Status::Empty => "Empty",
            Status::Ongoing => "Ongoing",
            Status::Prepare(Outcome::Commit) => "PrepareCommit",
            Status::Prepare(Outcome::Abort) => "PrepareAbort",
            Status::Complete(Outcome::Commit) => "CompleteCommit",
            Status::Complete(Outcome::Abort) => "CompleteAbort",
        }
    }

    pub(super) fn is_open(self) -> bool {
        matches!(self, Status::Ongoing | Status::Prepare(_))
    }
}

/// The persistent state of a transactional ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer: ProducerEpoch,
    /// The producer's previous ID and epoch, while the producer may not know the current ones. A request with
    /// them is a retry.
    pub(super) previous: Option<ProducerEpoch>,
    /// Replaces the producer ID once the markers are written, because its epochs are exhausted.
    pub(super) next_producer_id: Option<i64>,
    pub timeout_ms: i32,
    pub status: Status,
    pub partitions: TopicPartitions,
    /// UTC ms.
    pub(super) updated_ms: i64,
    /// When the latest transaction began (UTC ms); -1 if none has.
    pub started_ms: i64,
    /// The identity under which the latest forwarded transaction of this instance ran.
    pub(super) counterpart: Option<Box<Counterpart>>,
}

/// What a transition needs besides the request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    pub now_ms: i64,
    /// An unused producer ID. The caller provides one if [`Transaction::may_need_producer_id`].
    pub spare_id: Option<i64>,
}

impl Context {
    fn spare_id(self) -> Result<i64, ResponseError> {
        self.spare_id.ok_or(ResponseError::CoordinatorLoadInProgress)
    }
}

/// The states to write, or the error for the client.
pub(super) type Decision = Result<Vec<Transaction>, ResponseError>;

impl Transaction {
    /// InitProducerId for an unknown transactional ID. A producer whose ID has expired sends its `current`
    /// epoch.
    pub(super) fn first(current: Option<ProducerEpoch>, timeout_ms: i32, context: Context) -> Decision {
        let producer = ProducerEpoch { id: context.spare_id()?, epoch: 0 };
        Ok(vec![Transaction::empty(producer, current, timeout_ms, context.now_ms)])
    }

    fn empty(
        producer: ProducerEpoch,
        previous: Option<ProducerEpoch>,
        timeout_ms: i32,
        now_ms: i64,
    ) -> Transaction {
        Transaction {
            producer,
            previous,
            next_producer_id: None,
            timeout_ms,
            status: Status::Empty,
            partitions: TopicPartitions::new(),
            updated_ms: now_ms,
            started_ms: -1,
            counterpart: None,
        }
    }

    /// Whether the next request may exhaust the epochs. Fencing a producer with an open transaction bumps the
    /// epoch twice.
    pub(super) fn may_need_producer_id(&self) -> bool {
        self.producer.epoch >= EPOCH_MAX - 1
    }

    pub fn has_partition(&self, topic: &str, index: i32) -> bool {
        self.partitions.get(topic).is_some_and(|indexes| indexes.contains(&index))
    }

    /// The producer may be in the middle of a transaction whose first part the backup lacks, with any later
    /// epoch. The last epoch fences that producer, and gives its next instance a new producer ID.
    pub(super) fn fence_after_restore(&mut self) {
        self.producer.epoch = self.producer.epoch.max(EPOCH_MAX);
        self.previous = None;
        self.next_producer_id = None;
        if self.status == Status::Ongoing {
            self.status = Status::Prepare(Outcome::Abort);
        }
    }

    /// Later states of this ID may be lost. A prepared commit may then have completed long ago, and its markers
    /// would commit a part of the producer's latest transaction.
    pub(super) fn fence_after_loss(&mut self) {
        if self.status == Status::Prepare(Outcome::Commit) {
            self.status = Status::Prepare(Outcome::Abort);
        }
        if self.forwarded().is_none() {
            self.fence_after_restore();
        }
    }

    pub(super) fn has_timed_out(&self, now_ms: i64) -> bool {
        self.status == Status::Ongoing && self.started_ms.saturating_add(self.timeout_ms.into()) < now_ms
    }

    /// InitProducerId. A new instance of the producer sends no `current` epoch, and fences all others. A
    /// running instance sends its epoch to recover from an error (KIP-360).
    pub(super) fn init(&self, current: Option<ProducerEpoch>, timeout_ms: i32, context: Context) -> Decision {
        match current {
            Some(_) if current == self.previous => return Ok(Vec::new()),
            Some(current) if current != self.producer => return Err(ResponseError::ProducerFenced),
            _ => {}
        }
        let mut states = Vec::new();
        if self.status == Status::Ongoing {
            states = self.bump_and_end(Outcome::Abort, context)?;
            if current.is_none() {
                // A crash may lose the last state. The fenced producer must not pass for a retry then.
                states.iter_mut().for_each(|state| state.previous = None);
            }
        }
        let producer = match states.last() {
            Some(aborted) if current.is_some() => aborted.producer,
            Some(aborted) => aborted.bumped(context)?,
            None => self.bumped(context)?,
        };
        states.push(Transaction::empty(producer, current, timeout_ms, context.now_ms));
        Ok(states)
    }

    fn bumped(&self, context: Context) -> Result<ProducerEpoch, ResponseError> {
        Ok(match self.producer {
            ProducerEpoch { epoch: EPOCH_MAX.., .. } => ProducerEpoch { id: context.spare_id()?, epoch: 0 },
            ProducerEpoch { id, epoch } => ProducerEpoch { id, epoch: epoch + 1 },
        })
    }

    /// Whether a failover has aborted the producer's transaction, and no other instance has been initialized since.
    fn is_interrupted(&self, producer: ProducerEpoch) -> bool {
        self.previous == Some(producer)
            && self.counterpart.as_ref().is_some_and(|it| it.was_interrupted_at(producer))
    }

    pub(super) fn check_producer(&self, producer: ProducerEpoch) -> Result<(), ResponseError> {
        // PRODUCER_FENCED is fatal. After this error, clients abort and request their next epoch (KIP-360).
        if self.is_interrupted(producer) {
            Err(ResponseError::UnknownProducerId)
        } else if producer.id != self.producer.id {
            Err(ResponseError::InvalidProducerIdMapping)
        } else if producer.epoch != self.producer.epoch {
            Err(ResponseError::ProducerFenced)
        } else {
            Ok(())
        }
    }

    /// Adds partitions to the transaction, which begins with the first of them.
    pub(super) fn add(&self, producer: ProducerEpoch, partitions: &[(&str, i32)], now_ms: i64) -> Decision {
        self.check_producer(producer)?;
        let is_ongoing = self.status == Status::Ongoing;
        if is_ongoing && partitions.iter().all(|(topic, index)| self.has_partition(topic, *index)) {
            return Ok(Vec::new());
        }
        let started_ms = if is_ongoing { self.started_ms } else { now_ms };
        let mut added = Transaction {
            status: Status::Ongoing,
            previous: None,
            updated_ms: now_ms,
            started_ms,
            ..self.clone()
        };
        for (topic, index) in partitions {
            added.partitions.entry((*topic).to_owned()).or_default().insert(*index);
        }
        Ok(vec![added])
    }

    /// EndTxn up to version 4, where all transactions of a producer have the same epoch.
    pub(super) fn end(&self, producer: ProducerEpoch, outcome: Outcome, now_ms: i64) -> Decision {
        if outcome == Outcome::Abort && self.is_interrupted(producer) {
            return Ok(Vec::new());
        }
        self.check_producer(producer)?;
        match self.status {
            Status::Ongoing => {
                let prepared =
                    Transaction { status: Status::Prepare(outcome), updated_ms: now_ms, ..self.clone() };
                let completed = prepared.completed(outcome, now_ms);
                Ok(vec![prepared, completed])
            }
            status if status == Status::Complete(outcome) => Ok(Vec::new()),
            _ => Err(ResponseError::InvalidTxnState),
        }
    }

    /// EndTxn from version 5 on, where each transaction has an epoch of its own (KIP-890).
    pub(super) fn end_epoch(&self, producer: ProducerEpoch, outcome: Outcome, context: Context) -> Decision {
        if outcome == Outcome::Commit && self.is_interrupted(producer) {
            return Err(ResponseError::TransactionAbortable);
        }
        if let Status::Complete(decided) = self.status
            && self.previous == Some(producer)
        {
            return if decided == outcome { Ok(Vec::new()) } else { Err(ResponseError::InvalidTxnState) };
        }
        self.check_producer(producer)?;
        // A producer cannot know whether a failed Produce request has begun the transaction, so it may abort
        // without one.
        if self.status != Status::Ongoing && outcome == Outcome::Commit {
            return Err(ResponseError::InvalidTxnState);
        }
        self.bump_and_end(outcome, context)
    }

    /// Ends the transaction with markers of the next epoch, which fence its delayed requests.
    pub(super) fn bump_and_end(&self, outcome: Outcome, context: Context) -> Decision {
        let (ProducerEpoch { id, epoch }, next) = (self.producer, self.bumped(context)?);
        let prepared = Transaction {
            producer: ProducerEpoch { id, epoch: epoch.saturating_add(1) },
            previous: Some(self.producer),
            next_producer_id: (next.id != id).then_some(next.id),
            status: Status::Prepare(outcome),
            updated_ms: context.now_ms,
            ..self.clone()
        };
        let completed = prepared.completed(outcome, context.now_ms);
        Ok(vec![prepared, completed])
    }

    /// The ID and epoch of the transaction after a prepared one.
    pub(super) fn next_producer(&self) -> ProducerEpoch {
        self.next_producer_id.map_or(self.producer, |id| ProducerEpoch { id, epoch: 0 })
    }

    /// The state after the markers of a prepared transaction.
    pub(super) fn completed(&self, outcome: Outcome, now_ms: i64) -> Transaction {
        let mut counterpart = self.counterpart.clone();
        counterpart.iter_mut().for_each(|counterpart| counterpart.is_open = false);
        Transaction {
            producer: self.next_producer(),
            next_producer_id: None,
            status: Status::Complete(outcome),
            partitions: TopicPartitions::new(),
            updated_ms: now_ms,
            counterpart,
            ..*self
        }
    }
}

#[cfg(test)]
mod tests;
