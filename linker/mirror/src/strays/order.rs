//! Finds the keys that the two sides store in different orders because of a copy, and repairs them on
//! compacted topics.
//!
//! A repair appends the key's newest record again, to the side that has the copy. The link mirrors it like an
//! application's record, so both sides end with it, and the offset map needs no special entry. The map lists
//! the unchecked copies, and a check decides from the log alone, so an interrupted check is simply repeated.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::batch::{BatchBuilder, BatchError, Codec, RecordView, views};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{
    OffsetSpec, describe_topic_configs, list_offset, new_producer, read_batches,
};

use super::DirectWriteLog;
use super::key_history::{KeyHistory, Writer};
use crate::Mirror;
use crate::maps::{Author, KeyOrder, UncheckedCopies};
use crate::pieces::{OPENED_BYTES_MAX, append, record_bytes};

/// The memory for the keys of one pass, and on a compacted topic for a record of each. Further copies need
/// another pass.
const PASS_BYTES_MAX: usize = 64 << 20;
/// A batch of repairs ends with the record that reaches this size.
const REPAIR_BYTES_MAX: usize = 256 << 10;
const POLICY_AGE_MAX: Duration = Duration::from_secs(30);

/// A topic's `cleanup.policy`.
pub(super) struct Policy {
    is_compacted: bool,
    described_at: Duration,
}

#[derive(Default)]
struct Key {
    history: KeyHistory,
    /// Only on a compacted topic. Without its codec, the record might exceed `max.message.bytes`.
    newest: Option<Box<(RecordView, Codec)>>,
}

/// One pass over the side that has the copies.
struct Pass<'a> {
    log: &'a DirectWriteLog<'a>,
    side: Side,
    copies: UncheckedCopies,
    is_compacted: bool,
}

impl Mirror {
    /// Checks the copies so far, except those whose result depends on an open transaction.
    ///
    /// # Errors
    /// A cluster or the store fails.
    pub async fn check_order(&self) -> Result<(), LinkerError> {
        for log in self.strayed() {
            Box::pin(log.check_order()).await?;
        }
        self.maps.save().await
    }

    /// The partitions with copies whose order has not been checked, and the side of their direct writes.
    pub fn unchecked_copies(&self) -> Vec<(TopicPartition, Side)> {
        let logs = self.logs_with(|mapping, side| mapping.unchecked_copies(side).is_some());
        logs.into_iter().map(|log| (log.id, log.side)).collect()
    }

    /// The topics with reordered or repaired keys.
    pub fn key_order(&self) -> BTreeMap<String, KeyOrder> {
        let mut topics: BTreeMap<String, KeyOrder> = BTreeMap::new();
        for log in self.logs_with(|mapping, side| mapping.key_order(side) != KeyOrder::default()) {
            let order = log.mapping.lock().key_order(log.side);
            topics.entry(log.id.topic).or_default().merge(order);
        }
        topics
    }

    /// The topics that either side compacts.
    pub(super) async fn compacted_among(
        &self,
        mut topics: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, LinkerError> {
        let (policies, now) = (&self.direct_writes.policies, self.env.elapsed());
        let mut outdated = Vec::from_iter(topics.clone());
        outdated.retain(|topic| {
            policies.lock().get(topic).is_none_or(|known| known.described_at + POLICY_AGE_MAX < now)
        });
        if !outdated.is_empty() {
            let mut described: HashMap<String, Policy> = HashMap::new();
            for side in [Side::Source, Side::Target] {
                let failed = || LinkerError::cluster(side, "describe topic configs");
                for (topic, configs) in
                    describe_topic_configs(self.client(side), &outdated).await.map_err(failed())?
                {
                    let value =
                        configs.map_err(failed())?.remove("cleanup.policy").and_then(|config| config.value);
                    let policy =
                        described.entry(topic).or_insert(Policy { is_compacted: false, described_at: now });
                    policy.is_compacted |= value.is_some_and(|value| value.contains("compact"));
                }
            }
            policies.lock().extend(described);
        }
        topics.retain(|topic| policies.lock().get(topic).is_some_and(|known| known.is_compacted));
        Ok(topics)
    }
}

impl DirectWriteLog<'_> {
    fn unchecked(&self) -> Option<UncheckedCopies> {
        self.mapping.lock().unchecked_copies(self.side).cloned()
    }

    pub(super) async fn check_order(&self) -> Result<(), LinkerError> {
        let _checking = self.replicator.checking_order.lock().await;
        let Some(copies) = self.unchecked() else { return Ok(()) };
        let is_compacted = !self.mirror.compacted_among([self.id.topic.clone()].into()).await?.is_empty();
        let mut pass = Pass { log: self, side: self.side.other(), copies, is_compacted };
        let end = pass.copies.offsets.end.min(pass.end(OffsetSpec::ReadCommittedLatest).await?);
        while pass.copies.offsets.start < end {
            let from = pass.copies.offsets.start;
            let (mut keys, to) = pass.copied_keys(from..end).await?;
            let crossed = pass.copies.overtaken_from(from)..to;
            let mut found = KeyOrder::default();
            if !keys.is_empty() {
                pass.follow(&mut keys, crossed.clone()).await?;
                // While no service ran, compaction may have removed a newer record in favor of a copy.
                if is_compacted && !pass.has_every_record(crossed).await? {
                    found.uncertain = keys.len() as u64;
                }
            }
            keys.retain(|_, key| key.history.is_reordered);
            if !is_compacted {
                found.reordered = keys.len() as u64;
            } else if !keys.is_empty() {
                if !pass.repair(&mut keys, to).await? {
                    return Ok(());
                }
                found.repaired = keys.values().filter(|key| key.history.is_repaired).count() as u64;
                let by_clocks = keys.values().filter(|key| key.history.relies_on_clocks).count() as u64;
                found.uncertain = found.uncertain.max(by_clocks);
            }
            if found.uncertain > 0 {
                tracing::info!(partition = %self.id, side = %pass.side, from, to, "copies may have replaced newer records");
            }
            if found.reordered + found.uncertain > 0 {
                found.last_alarm_ms = Some(self.mirror.env.now_ms());
            }
            self.mapping.lock().end_order_check(self.side, to, found);
            pass.copies.offsets.start = to;
        }
        Ok(())
    }
}

impl Pass<'_> {
    /// The keys of the first copies in `offsets`, and the offset after those copies.
    async fn copied_keys(&self, offsets: Range<i64>) -> Result<(HashMap<Bytes, Key>, i64), LinkerError> {
        let (mut keys, mut bytes, mut to) = (HashMap::new(), 0, offsets.end);
        self.scan(offsets, true, |writer, key, record, _| {
            if matches!(writer, Writer::Copier { .. }) && !keys.contains_key(key) {
                keys.insert(Bytes::copy_from_slice(key), Key::default());
                bytes += size_of::<(Bytes, Key)>() + key.len();
                bytes += if self.is_compacted { record_bytes(record) } else { 0 };
            }
            if bytes < PASS_BYTES_MAX {
                return ControlFlow::Continue(());
            }
            to = record.offset + 1;
            ControlFlow::Break(())
        })
        .await?;
        Ok((keys, to))
    }

    async fn has_every_record(&self, mut offsets: Range<i64>) -> Result<bool, LinkerError> {
        let (log, client) = (self.log, self.log.mirror.client(self.side));
        while let Some(read) =
            read_batches(client, &log.id, offsets.clone(), false).await.map_err(log.failed(self.side))?
        {
            for batch in views(&read.records).map_while(Result::ok) {
                let is_whole = batch.base_offset() + i64::from(batch.record_count()) == batch.next_offset();
                if !is_whole || batch.base_offset() > offsets.start {
                    return Ok(false);
                }
                offsets.start = batch.next_offset();
                if offsets.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(offsets.is_empty())
    }

    /// Adds the committed records in `offsets` to the histories of `keys`.
    async fn follow(&self, keys: &mut HashMap<Bytes, Key>, offsets: Range<i64>) -> Result<(), LinkerError> {
        self.scan(offsets, true, |writer, key, record, codec| {
            if let Some(key) = keys.get_mut(key)
                && key.history.push(writer, record)
                && self.is_compacted
            {
                key.newest = Some(Box::new((detached(record), codec)));
            }
            ControlFlow::Continue(())
        })
        .await
    }

    /// Repairs `keys`, whose histories reach offset `next`. Returns false if a transaction must end first.
    ///
    /// An application can write a key between the last read and the repair. So the log is read again after
    /// each batch.
    async fn repair(&mut self, keys: &mut HashMap<Bytes, Key>, mut next: i64) -> Result<bool, LinkerError> {
        let (log, mirror) = (self.log, self.log.mirror);
        // The map must describe every copy that is read here.
        let _copying = log.replicator.copying.lock().await;
        if let Some(copies) = log.unchecked() {
            self.copies = copies;
        }
        let (mut repairer, mut bytes_max) = (None::<Author>, REPAIR_BYTES_MAX);
        loop {
            let stable = self.end(OffsetSpec::ReadCommittedLatest).await?.max(next);
            self.follow(keys, next..stable).await?;
            next = stable;
            let mut undecided = HashSet::new();
            let end = self.end(OffsetSpec::LogEnd).await?;
            self.scan(stable..end, false, |writer, key, _, _| {
                if keys.get(key).is_some_and(|key| key.history.needs_repair() || writer == Writer::Repairer) {
                    undecided.insert(Bytes::copy_from_slice(key));
                }
                ControlFlow::Continue(())
            })
            .await?;
            let due: Vec<&(RecordView, Codec)> = keys
                .iter()
                .filter(|(name, key)| key.history.needs_repair() && !undecided.contains(*name))
                .filter_map(|(_, key)| key.newest.as_deref())
                .collect();
            let Some((_, codec)) = due.first() else { return Ok(undecided.is_empty()) };
            let Some(author) = repairer else {
                repairer = Some(self.renew_repairer().await?);
                continue;
            };
            let mut batch =
                BatchBuilder::new(0).codec(*codec).producer(author.id, author.epoch, author.sequence);
            let mut records = 0;
            for (record, _) in &due {
                append(&mut batch, record);
                records += 1;
                if batch.size_bytes() >= bytes_max {
                    break;
                }
            }
            let batch =
                batch.build().map_err(|error| LinkerError::Bug(format!("a batch of repairs: {error}")))?;
            let connections = &mirror.direct_writes.connections[self.side];
            match connections.produce(mirror.client(self.side), &log.id, batch.freeze()).await {
                Ok(_) => repairer = Some(author.after(records)),
                Err(error)
                    if records > 1
                        && matches!(
                            error.code(),
                            Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge)
                        ) =>
                {
                    bytes_max /= 2
                }
                Err(error) => {
                    return Err(LinkerError::cluster(self.side, format!("repair keys of {}", log.id))(error));
                }
            }
        }
    }

    /// A new epoch fences a delayed batch of an earlier attempt. It is saved first, so that a restart
    /// recognizes the repairs.
    async fn renew_repairer(&self) -> Result<Author, LinkerError> {
        let log = self.log;
        let known = log.mapping.lock().repairer(log.side);
        let repairer = match known {
            Some(known) if known.epoch < i16::MAX - 1 => known.renewed(),
            _ => {
                Author::new(new_producer(log.mirror.client(self.side)).await.map_err(log.failed(self.side))?)
            }
        };
        log.mapping.lock().set_repairer(log.side, repairer);
        log.mirror.maps.save().await?;
        Ok(repairer)
    }

    async fn end(&self, spec: OffsetSpec) -> Result<i64, LinkerError> {
        let listed = list_offset(self.log.mirror.client(self.side), &self.log.id, spec).await;
        Ok(listed.map_err(self.log.failed(self.side))?.offset)
    }

    /// Visits each record in `offsets` that has a key, except the copies of earlier passes.
    async fn scan(
        &self,
        mut offsets: Range<i64>,
        read_committed: bool,
        mut visit: impl FnMut(Writer, &[u8], &RecordView, Codec) -> ControlFlow<()>,
    ) -> Result<(), LinkerError> {
        let (log, side) = (self.log, self.side);
        let [copier, mirror, repairer] = {
            let mapping = log.mapping.lock();
            [mapping.copier(side), mapping.author(side), mapping.repairer(log.side)]
                .map(|author| author.map(|author| author.id))
        };
        let client = log.mirror.client(side);
        while let Some(read) =
            read_batches(client, &log.id, offsets.clone(), read_committed).await.map_err(log.failed(side))?
        {
            let next = read.next_offset();
            for batch in read.into_committed().take_while(|batch| batch.base_offset() < offsets.end) {
                let corrupt = |error: BatchError| log.corrupt(side, batch.base_offset(), &error);
                let codec = batch.codec().map_err(corrupt)?;
                batch.check_crc().map_err(corrupt)?;
                for record in batch.records(OPENED_BYTES_MAX).map_err(corrupt)? {
                    let record = record.map_err(corrupt)?;
                    let writer = match Some(batch.producer_id()) {
                        id if id == copier && record.offset < self.copies.offsets.start => continue,
                        id if id == copier => {
                            Writer::Copier { overtaken_from: self.copies.overtaken_from(record.offset) }
                        }
                        id if id == mirror => Writer::Mirror,
                        id if id == repairer => Writer::Repairer,
                        _ => Writer::Application,
                    };
                    if let Some(key) = &record.key
                        && offsets.contains(&record.offset)
                        && visit(writer, key, &record, codec).is_break()
                    {
                        return Ok(());
                    }
                }
            }
            offsets.start = next;
        }
        Ok(())
    }
}

/// The same record, without keeping its whole fetch response in memory.
fn detached(record: &RecordView) -> RecordView {
    let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers = record.headers.iter().map(|(name, value)| (Bytes::copy_from_slice(name), copy(value)));
    RecordView { key: copy(&record.key), value: copy(&record.value), headers: headers.collect(), ..*record }
}
