//! What the workers did, and the records that they write.

use std::collections::BTreeMap;
use std::fmt;

use towpath_wire::client::TopicPartition;

/// The topics of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Topic {
    /// The input of the consume-transform-produce loops.
    Orders,
    /// Their output, which is compacted. Producers write to both topics.
    Copies,
}

impl Topic {
    pub fn name(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: Topic,
    pub index: i32,
}

impl Partition {
    /// The partitions of both topics, which have `count` each.
    pub fn all(count: i32) -> Vec<Partition> {
        let of_topic = |topic| (0..count).map(move |index| Partition { topic, index });
        of_topic(Topic::Orders).chain(of_topic(Topic::Copies)).collect()
    }

    pub fn id(self) -> TopicPartition {
        TopicPartition::new(self.topic.name(), self.index)
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.name(), self.index)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    pub worker: usize,
    /// Counts the worker's transactions.
    pub number: usize,
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transaction {} of worker {}", self.number, self.worker)
    }
}

/// Identifies a record, and determines its key and value. A worker writes its records in the order of their
/// ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    pub transaction: TransactionId,
    /// The index in [`Transaction::writes`].
    pub index: usize,
}

impl RecordId {
    pub fn key(self) -> String {
        format!("{} {} {}", self.transaction.worker, self.transaction.number, self.index)
    }

    pub fn value(self) -> String {
        format!("[{}]", self.key()).repeat(1 + (self.transaction.number + self.index) % 20)
    }

    /// `None` if no worker writes this key with this value.
    pub fn of(key: &[u8], value: &[u8]) -> Option<RecordId> {
        let mut numbers = std::str::from_utf8(key).ok()?.split(' ').map(|word| word.parse().ok());
        let transaction = TransactionId { worker: numbers.next()??, number: numbers.next()?? };
        let id = RecordId { transaction, index: numbers.next()?? };
        (id.value().as_bytes() == value).then_some(id)
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "record {} of {}", self.index, self.transaction)
    }
}

/// The place of a record in [`Topic::Orders`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Input {
    pub partition: i32,
    pub offset: i64,
}

/// A record of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    pub partition: Partition,
    /// The offset in its acknowledgement.
    pub offset: Option<i64>,
    /// The record that a loop consumed to produce this one.
    pub input: Option<Input>,
}

/// What a worker knows about the end of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The commit was acknowledged.
    Committed,
    /// The worker never requested a commit, had been fenced before, or the only request was rejected.
    Aborted,
    /// The transaction is either committed or aborted.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Transaction {
    /// The consumer group of a loop.
    pub group: Option<&'static str>,
    pub writes: Vec<Write>,
    pub decision: Decision,
}

impl Transaction {
    /// The offsets that a loop commits with this transaction, by partition of [`Topic::Orders`].
    pub fn next_offsets(&self) -> BTreeMap<i32, i64> {
        let inputs = self.writes.iter().filter_map(|write| write.input);
        inputs.map(|input| (input.partition, input.offset + 1)).collect()
    }
}

#[derive(Debug, Default)]
pub struct History {
    pub transactions: BTreeMap<TransactionId, Transaction>,
    /// How often each error occurred.
    pub errors: BTreeMap<String, usize>,
    /// Responses that neither a fault of the run nor fencing explains.
    pub wrong_responses: Vec<String>,
}
