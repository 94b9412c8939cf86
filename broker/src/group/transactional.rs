//! Offsets that are committed in transactions (TxnOffsetCommit, KIP-447). They are pending until the
//! transaction's marker.
//!
//! Of two records for a partition, the later one wins, wherever the markers are. Compaction keeps the same
//! record, so a restart ends in the same state.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::backing::{LogEntry, Write};
use super::classic::Now;
use super::commits::{Commit, record_of};
use super::coordinator::{Groups, Inner};
use super::records::{Entry, OffsetKey, OffsetRecord, Record};
use super::state::Group;
use crate::partition::{Marker, Outcome, ProducerEpoch};

/// The pending offsets, by the key of their records.
#[derive(Debug, Default)]
pub(super) struct PendingOffsets(BTreeMap<Bytes, Pending>);

#[derive(Debug)]
struct Pending {
    key: OffsetKey,
    /// With their producer IDs, in the order of the log. Never empty.
    values: Vec<(i64, OffsetRecord)>,
}

impl PendingOffsets {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The topics and partitions that have a pending offset.
    pub fn partitions(&self) -> BTreeSet<(String, i32)> {
        self.0.values().map(|Pending { key, .. }| (key.topic.clone(), key.partition)).collect()
    }

    /// Each with its key.
    pub fn values(&self) -> impl Iterator<Item = (&OffsetKey, &OffsetRecord)> {
        self.0.values().flat_map(|Pending { key, values }| values.iter().map(move |(_, value)| (key, value)))
    }

    /// A record outside of a transaction follows the pending offsets with its key.
    pub fn overwritten_by(&mut self, record: &Record) {
        self.0.remove(&record.key);
    }

    fn add(&mut self, encoded_key: Bytes, key: OffsetKey, producer_id: i64, value: OffsetRecord) {
        let values =
            &mut self.0.entry(encoded_key).or_insert_with(|| Pending { key, values: Vec::new() }).values;
        values.retain(|(other, _)| *other != producer_id);
        values.push((producer_id, value));
    }

    /// Removes the offsets of a transaction, and returns those that take effect.
    fn end(&mut self, producer_id: i64, outcome: Outcome) -> Vec<(OffsetKey, OffsetRecord)> {
        let mut committed = Vec::new();
        self.0.retain(|_, Pending { key, values }| {
            if let Some(at) = values.iter().position(|(other, _)| *other == producer_id) {
                let (_, value) = values.remove(at);
                if outcome == Outcome::Commit {
                    values.drain(..at);
                    committed.push((key.clone(), value));
                }
            }
            !values.is_empty()
        });
        committed
    }
}

/// The groups in which a producer may have pending offsets, by partition of `__consumer_offsets` and producer
/// ID.
#[derive(Default)]
pub(super) struct GroupsByProducer(Mutex<HashMap<(i32, i64), BTreeSet<String>>>);

impl GroupsByProducer {
    pub fn unload(&self, partition: i32) {
        self.0.lock().retain(|(index, _), _| *index != partition);
    }
    fn add(&self, partition: i32, producer_id: i64, group_id: &str) {
        self.0.lock().entry((partition, producer_id)).or_default().insert(group_id.to_owned());
    }
}

/// A transactional commit whose records are queued.
pub struct QueuedCommit {
    results: Vec<Result<(), ResponseError>>,
    write: Option<Write>,
}

impl Groups {
    /// The group's partition of `__consumer_offsets`, which is created on first use.
    pub async fn partition_for(&self, group_id: &str) -> Result<i32, ResponseError> {
        self.inner.writable_partition(group_id).await
    }

    /// Whether markers can be written to this partition of `__consumer_offsets`.
    pub fn is_loaded(&self, partition: i32) -> bool {
        self.inner.loading.is_loaded(partition)
    }

    /// Queues the offsets of a transaction. The caller holds the transaction's lock, and has checked that the
    /// transaction includes the group's partition.
    pub fn commit_in_transaction(
        &self,
        group_id: &str,
        producer: ProducerEpoch,
        commit: &Commit,
    ) -> Result<QueuedCommit, ResponseError> {
        let inner = &self.inner;
        let partition = inner.loaded_partition(group_id)?;
        let group = match commit.generation {
            ..0 => inner.find_or_create(group_id, partition)?,
            _ => inner.lookup(group_id)?.ok_or(ResponseError::IllegalGeneration)?,
        };
        let results: Vec<_> = commit.offsets.iter().map(|offset| self.check_offset(offset)).collect();
        let write = inner.change(&group, |group, now, _| {
            check_transactional_committer(group, now, commit)?;
            let accepted = commit.offsets.iter().zip(&results).filter(|(_, result)| result.is_ok());
            let values: Vec<_> =
                accepted.map(|(at, _)| (at, record_of(inner, at, now.wall_ms, None))).collect();
            let records: Vec<_> = values
                .iter()
                .map(|(at, value)| Record::offset(group_id, &at.topic, at.partition, Some(value)))
                .collect();
            if !records.is_empty() {
                group.last_write =
                    Some(inner.backing.append_transactional(group.partition, producer, &records)?);
                inner.groups_by_producer.add(partition, producer.id, group_id);
            }
            for ((at, value), record) in values.into_iter().zip(records) {
                let key = OffsetKey {
                    group: group_id.to_owned(),
                    topic: at.topic.clone(),
                    partition: at.partition,
                };
                group.pending.add(record.key, key, producer.id, value);
            }
            Ok::<_, ResponseError>(group.pending_write())
        })?;
        Ok(QueuedCommit { results, write })
    }

    /// One result per offset, in their order, once the offsets are durable.
    pub async fn await_commit(
        &self,
        queued: QueuedCommit,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        self.inner.await_durable(queued.write).await?;
        Ok(queued.results)
    }

    /// Queues a marker for a partition of `__consumer_offsets`, and commits or drops the producer's pending
    /// offsets. The result resolves once the marker is durable.
    pub fn end_transaction(
        &self,
        partition: i32,
        marker: Marker,
    ) -> Result<impl Future<Output = Result<(), ResponseError>> + use<>, ResponseError> {
        let inner = &self.inner;
        let _loaded = inner.loading.prevent_unload();
        if !self.is_loaded(partition) {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        let _no_moves = inner.moving_offsets.read();
        let key = (partition, marker.producer.id);
        let names = inner.groups_by_producer.0.lock().get(&key).cloned().unwrap_or_default();
        let groups: Vec<_> = names.iter().filter_map(|name| inner.find(name)).collect();
        // Locked in the order of their names, and before the append, so that the marker is the latest write
        // of each group.
        let mut groups: Vec<_> = groups.iter().map(|group| group.lock()).collect();
        let write = inner.backing.append_marker(partition, marker)?;
        inner.groups_by_producer.0.lock().remove(&key);
        for group in &mut groups {
            for (key, value) in group.pending.end(marker.producer.id, marker.outcome) {
                group.offsets.entry(key.topic).or_default().insert(key.partition, value);
                inner.metrics.commits.inc();
            }
            group.last_write = Some(write.clone());
        }
        Ok(write)
    }

    /// The topics and partitions for which an open transaction has committed an offset of the group.
    pub fn unstable_partitions(&self, group_id: &str) -> Result<BTreeSet<(String, i32)>, ResponseError> {
        Ok(self.inner.lookup(group_id)?.map(|group| group.lock().pending.partitions()).unwrap_or_default())
    }
}

/// Adds the pending offsets of one topic to another group of the partition, in the same transactions.
pub(super) fn copy_pending(
    inner: &Inner,
    from: &Group,
    from_topic: &str,
    to: &mut Group,
    to_topic: &str,
    selects: &dyn Fn(&OffsetRecord) -> bool,
) -> Result<(), ResponseError> {
    for Pending { key, values } in from.pending.0.values().filter(|pending| pending.key.topic == from_topic) {
        for (producer_id, value) in values.iter().filter(|(_, value)| selects(value)) {
            let Some(producer) = inner.backing.producer(to.partition, *producer_id) else { continue };
            let record = Record::offset(&to.name, to_topic, key.partition, Some(value));
            to.last_write = Some(inner.backing.append_transactional(
                to.partition,
                producer,
                std::slice::from_ref(&record),
            )?);
            inner.groups_by_producer.add(to.partition, producer.id, &to.name);
            let key =
                OffsetKey { group: to.name.clone(), topic: to_topic.to_owned(), partition: key.partition };
            to.pending.add(record.key, key, producer.id, value.clone());
        }
    }
    Ok(())
}

/// The check of OffsetCommit, with the exceptions and error codes that producers expect.
fn check_transactional_committer(group: &mut Group, now: Now, commit: &Commit) -> Result<(), ResponseError> {
    let has_membership =
        commit.generation >= 0 || !commit.member_id.is_empty() || commit.instance_id.is_some();
    match group.check_commit(now, commit) {
        // Producers from before KIP-447 do not send the membership of their consumer.
        Err(ResponseError::UnknownMemberId) if !has_membership && !group.is_held() => Ok(()),
        // As in Kafka, a member of the current generation may commit before it has its assignment.
        Err(ResponseError::RebalanceInProgress)
            if !group.is_held() && !group.classic.is_new_member(&commit.member_id) =>
        {
            Ok(())
        }
        // These codes are fatal for a producer, while ILLEGAL_GENERATION only aborts its transaction.
        Err(ResponseError::RebalanceInProgress | ResponseError::StaleMemberEpoch) => {
            Err(ResponseError::IllegalGeneration)
        }
        checked => checked,
    }
}

/// Resolves the transactions in one partition of `__consumer_offsets` while it is loaded.
#[derive(Default)]
pub(super) struct TransactionReplay(PendingOffsets);

impl TransactionReplay {
    /// Calls `apply` with the records that take effect at this point of the log.
    pub fn replay(&mut self, log_entry: LogEntry, apply: &mut impl FnMut(Record)) {
        match log_entry {
            // The gap may have overwritten any pending offset.
            LogEntry::Gap(_) => self.0 = PendingOffsets::default(),
            LogEntry::Record(record) => {
                self.0.overwritten_by(&record);
                apply(record);
            }
            LogEntry::InTransaction { producer_id, record } => {
                if let Ok(Some(Entry::Offset(key, Some(value)))) =
                    Record::decode(&record.key, record.value.as_ref())
                {
                    // Copied, because a slice would keep its batch in memory.
                    self.0.add(Bytes::copy_from_slice(&record.key), key, producer_id, value);
                }
            }
            LogEntry::Marker { producer_id, outcome } => {
                for (key, value) in self.0.end(producer_id, outcome) {
                    apply(Record::offset(&key.group, &key.topic, key.partition, Some(&value)));
                }
            }
        }
    }

    /// Gives the offsets of open transactions to their groups, after those are installed. `create` makes a
    /// group that has nothing else in the log.
    pub fn install(self, inner: &Inner, partition: i32, create: impl Fn(&str) -> Group) {
        for (encoded_key, pending) in self.0.0 {
            let group_id = &pending.key.group;
            for (producer_id, _) in &pending.values {
                inner.groups_by_producer.add(partition, *producer_id, group_id);
            }
            if let Some(group) = inner.find(group_id) {
                group.lock().pending.0.insert(encoded_key, pending);
            } else {
                let mut group = create(group_id);
                group.pending.0.insert(encoded_key, pending);
                inner.install(group);
            }
        }
    }
}
