//! Finds the keys that the two sides store in different orders because of a copy, and repairs them on
//! compacted topics.
//!
//! A repair appends the key's newest record again, to the side that has the copy. The link mirrors it like an
//! application's record, so both sides end with it, and the offset map needs no special entry. The map lists
//! the unchecked copies, and a check decides from the log alone, so an interrupted check is simply repeated.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::batch::{BatchBuilder, Codec, RecordView};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs, list_offset, new_producer};

use super::DirectWriteLog;
use super::jobs::LogReader;
use super::key_history::WriterRole;
use super::key_scan::{KeyScan, KeyState, OrderJob, ScanResult, ScanScope};
use crate::Mirror;
use crate::maps::{Author, KeyOrder, UncheckedCopies};
use crate::outgoing_batches::append;

/// A batch of repairs ends with the record that reaches this size.
const REPAIR_BYTES_MAX: usize = 256 << 10;
const POLICY_AGE_MAX: Duration = Duration::from_secs(30);

/// A topic's `cleanup.policy`.
pub(super) struct CleanupPolicy {
    is_compacted: bool,
    described_at: Duration,
}

/// One pass over the side that has the copies.
struct OrderCheck<'a> {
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
        let _waiting = self.shorten_job_timeouts();
        for log in self.logs_with_direct_writes() {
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
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn compacted_among(
        &self,
        mut topics: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, LinkerError> {
        let (policies, now) = (&self.direct_writes.policies, self.env.elapsed());
        let mut outdated = Vec::from_iter(topics.clone());
        outdated.retain(|topic| {
            policies.lock().get(topic).is_none_or(|known| known.described_at + POLICY_AGE_MAX < now)
        });
        if !outdated.is_empty() {
            let mut described: HashMap<String, CleanupPolicy> = HashMap::new();
            for side in [Side::Source, Side::Target] {
                let failed = || LinkerError::cluster(side, "describe topic configs");
                for (topic, configs) in
                    describe_topic_configs(self.client(side), &outdated).await.map_err(failed())?
                {
                    let value =
                        configs.map_err(failed())?.remove("cleanup.policy").and_then(|config| config.value);
                    let policy = described
                        .entry(topic)
                        .or_insert(CleanupPolicy { is_compacted: false, described_at: now });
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
        let mut order_check = OrderCheck { log: self, side: self.side.other(), copies, is_compacted };
        let end = order_check.copies.offsets.end.min(order_check.end(OffsetSpec::ReadCommittedLatest).await?);
        while order_check.copies.offsets.start < end {
            let from = order_check.copies.offsets.start;
            let (ScanResult { to, mut found, needs_repair }, mut keys) =
                Box::pin(order_check.check(end)).await?;
            if needs_repair {
                if !order_check.repair(&mut keys, to).await? {
                    return Ok(());
                }
                found.repaired = keys.values().filter(|key| key.history.is_repaired).count() as u64;
                let by_clocks = keys.values().filter(|key| key.history.relies_on_clocks).count() as u64;
                found.uncertain = found.uncertain.max(by_clocks);
            }
            if found.uncertain > 0 {
                tracing::info!(partition = %self.id, side = %order_check.side, from, to, "copies may have replaced newer records");
            }
            if found.reordered + found.uncertain > 0 {
                found.last_alarm_ms = Some(self.mirror.env.now_ms());
            }
            self.mapping.lock().end_order_check(self.side, to, found);
            order_check.copies.offsets.start = to;
        }
        Ok(())
    }
}

impl OrderCheck<'_> {
    /// Has the link's current producer IDs, which a repair can change.
    fn scope(&self) -> ScanScope {
        let mapping = self.log.mapping.lock();
        ScanScope {
            side: self.side,
            copies: self.copies.clone(),
            is_compacted: self.is_compacted,
            copier: mapping.copier(self.side).map(|author| author.id),
            mirror: mapping.author(self.side).map(|author| author.id),
            repairer: mapping.repairer(self.log.side).map(|author| author.id),
        }
    }

    fn in_service(&self) -> KeyScan<'_> {
        KeyScan {
            reader: LogReader::in_service(self.log.mirror, self.side, &self.log.id),
            scope: self.scope(),
        }
    }

    /// As [`KeyScan::check`]. The service repeats a worker's check that has found keys to repair, because it
    /// needs their records.
    async fn check(&self, end: i64) -> Result<(ScanResult, HashMap<Bytes, KeyState>), LinkerError> {
        let log = self.log;
        if let Some(member) = log.replicator.worker() {
            let cluster = log.mirror.workers.clusters[self.side].clone();
            let job = OrderJob { cluster, id: log.id.clone(), scope: self.scope(), end };
            if let Some((output, _)) = log.mirror.run_job(&member, self.side, &log.id, job).await {
                let checked = output
                    .map_err(|error| error.into_client_error("Fetch", &log.id))
                    .map_err(log.failed(self.side))?;
                if !checked.needs_repair {
                    return Ok((checked, HashMap::new()));
                }
            }
        }
        self.in_service().check(end).await
    }

    /// Repairs `keys`, whose histories reach offset `next`. Returns false if a transaction must end first.
    ///
    /// An application can write a key between the last read and the repair. So the log is read again after
    /// each batch.
    async fn repair(
        &mut self,
        keys: &mut HashMap<Bytes, KeyState>,
        mut next: i64,
    ) -> Result<bool, LinkerError> {
        let (log, mirror) = (self.log, self.log.mirror);
        // The map must describe every copy that is read here.
        let _copying = log.replicator.copying.lock().await;
        if let Some(copies) = log.unchecked() {
            self.copies = copies;
        }
        let (mut repairer, mut bytes_max) = (None::<Author>, REPAIR_BYTES_MAX);
        loop {
            let stable = self.end(OffsetSpec::ReadCommittedLatest).await?.max(next);
            self.in_service().extend_histories(keys, next..stable).await?;
            next = stable;
            let mut unstable_keys = HashSet::new();
            let end = self.end(OffsetSpec::LogEnd).await?;
            self.in_service()
                .scan(stable..end, false, |writer, key, _, _| {
                    if keys
                        .get(key)
                        .is_some_and(|key| key.history.needs_repair() || writer == WriterRole::Repairer)
                    {
                        unstable_keys.insert(Bytes::copy_from_slice(key));
                    }
                    ControlFlow::Continue(())
                })
                .await?;
            let due: Vec<&(RecordView, Codec)> = keys
                .iter()
                .filter(|(name, key)| key.history.needs_repair() && !unstable_keys.contains(*name))
                .filter_map(|(_, key)| key.newest.as_deref())
                .collect();
            let Some((_, codec)) = due.first() else { return Ok(unstable_keys.is_empty()) };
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
}
