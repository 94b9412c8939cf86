//! A log in memory, for tests. It survives the coordinator, and can delay durability.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::group::backing::{Backing, LogEntry, Write};
use crate::group::records::Record;
use crate::group::topics::{Topic, Topics};
use crate::metadata::config::Configs;
use crate::partition::{Marker, ProducerEpoch};

#[derive(Clone)]
pub(super) struct MemoryBacking {
    log: Arc<Mutex<Log>>,
    /// Writes below this number are durable.
    durable: watch::Sender<usize>,
}

#[derive(Default)]
struct Log {
    partitions: Option<i32>,
    batches: Vec<(i32, Vec<LogEntry>)>,
    is_full: bool,
    topic_partitions: i32,
    group_configs: Configs,
}

impl MemoryBacking {
    pub fn new() -> MemoryBacking {
        let backing = MemoryBacking { log: Arc::default(), durable: watch::Sender::new(usize::MAX) };
        backing.set_topic_partitions(10);
        backing
    }

    /// Each topic has so many partitions from now on.
    pub fn set_topic_partitions(&self, count: i32) {
        self.log.lock().topic_partitions = count;
    }

    /// Sets a config on all groups.
    pub fn set_group_config(&self, key: &str, value: &str) {
        self.log.lock().group_configs.insert(key.to_owned(), value.to_owned());
    }

    /// With `true`, later writes don't become durable until a call with `false`.
    pub fn delay_durability(&self, delay: bool) {
        let written = self.log.lock().batches.len();
        self.durable.send_replace(if delay { written } else { usize::MAX });
    }

    /// Rejects writes, as a full disk does.
    pub fn reject_writes(&self, rejects: bool) {
        self.log.lock().is_full = rejects;
    }

    /// Batches written so far.
    pub fn batches(&self) -> Vec<Vec<Record>> {
        let record = |log_entry: &LogEntry| match log_entry {
            LogEntry::Record(record) | LogEntry::InTransaction { record, .. } => Some(record.clone()),
            LogEntry::Marker { .. } | LogEntry::Gap(_) => None,
        };
        self.log.lock().batches.iter().map(|(_, batch)| batch.iter().filter_map(record).collect()).collect()
    }

    fn push(&self, partition: i32, batch: Vec<LogEntry>) -> Result<Write, ResponseError> {
        let mut log = self.log.lock();
        if log.is_full {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        let number = log.batches.len();
        log.batches.push((partition, batch));
        let mut durable = self.durable.subscribe();
        let write = async move {
            let waited = durable.wait_for(|end| number < *end).await;
            waited.map(|_| ()).map_err(|_| ResponseError::CoordinatorNotAvailable)
        };
        Ok(write.boxed().shared())
    }

    /// What is left of the log after a crash that lost everything from batch `count` on.
    pub fn cut(&self, count: usize) {
        self.log.lock().batches.truncate(count);
    }
}

impl Backing for MemoryBacking {
    fn partitions(&self) -> Option<i32> {
        self.log.lock().partitions
    }

    fn create(&self, partitions: i32) -> BoxFuture<'_, Result<i32, ResponseError>> {
        let partitions = *self.log.lock().partitions.get_or_insert(partitions);
        async move { Ok(partitions) }.boxed()
    }

    fn append(&self, partition: i32, records: &[Record]) -> Result<Write, ResponseError> {
        self.push(partition, records.iter().cloned().map(LogEntry::Record).collect())
    }

    fn append_transactional(
        &self,
        partition: i32,
        producer: ProducerEpoch,
        records: &[Record],
    ) -> Result<Write, ResponseError> {
        let log_entry = |record| LogEntry::InTransaction { producer_id: producer.id, record };
        self.push(partition, records.iter().cloned().map(log_entry).collect())
    }

    fn append_marker(&self, partition: i32, marker: Marker) -> Result<Write, ResponseError> {
        self.push(
            partition,
            vec![LogEntry::Marker { producer_id: marker.producer.id, outcome: marker.outcome }],
        )
    }

    fn replay<'a>(
        &'a self,
        partition: i32,
        each: &'a mut (dyn FnMut(LogEntry) + Send),
    ) -> BoxFuture<'a, Result<(), String>> {
        let batches = self.log.lock().batches.clone();
        async move {
            batches
                .into_iter()
                .filter(|(at, _)| *at == partition)
                .flat_map(|(_, records)| records)
                .for_each(each);
            Ok(())
        }
        .boxed()
    }

    fn partitions_of(&self, topic: &str) -> i32 {
        if topic.starts_with("unknown") { 0 } else { self.log.lock().topic_partitions }
    }

    /// The topics `t`, `u` and `secret`, with the ids 1 to 3.
    fn topics(&self) -> Arc<Topics> {
        let partitions = self.log.lock().topic_partitions;
        let topic =
            |(id, name): (u128, &str)| (name.to_owned(), Topic { id: Uuid::from_u128(id), partitions });
        Arc::new(Topics::new(partitions as u64, (1..).zip(["t", "u", "secret"]).map(topic).collect()))
    }

    fn group_configs(&self, _group_id: &str) -> Configs {
        self.log.lock().group_configs.clone()
    }
}
