//! Copies direct writes as soon as they are known, and checks their order afterwards. Each partition has its
//! own rounds, so that one partition with a backlog delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::new_producer;

use super::{CONCURRENT_COPIES_MAX, DirectWriteLog};
use crate::Mirror;
use crate::maps::{Author, OffsetMapping};
use crate::partition::replicator::HaltKind;
use crate::workers::WorkerId;

/// The interval at which failed and postponed rounds are repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Direct writes that arrive within this time after the start of a round share the next batch.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// A round of copies that takes longer is an alarm.
const SLOW_ROUND_THRESHOLD: Duration = Duration::from_secs(60);
/// Each check has the keys of its copies in memory.
const CONCURRENT_CHECKS_MAX: usize = 4;
/// The interval at which new partitions and changes of `cleanup.policy` are taken into account.
const PREPARE_INTERVAL: Duration = Duration::from_secs(10);
/// A change of the leader can fail a round or two.
const FAILURES_TOLERATED: u32 = 2;

/// Whether the work may continue now. It is evaluated before each round.
pub type IsEnabled<'a> = &'a (dyn Fn() -> bool + Sync);

/// A partition, and the side that has its direct writes.
type LogId = (TopicPartition, Side);

#[derive(Clone, Copy)]
enum RoundKind {
    Copy,
    CheckOrder,
}

/// The cause of a failure, and its fix.
type CauseAndFix = (String, String);

/// The rounds of one kind.
#[derive(Default)]
pub(super) struct Rounds {
    due: Mutex<BTreeSet<LogId>>,
    requested: Notify,
    /// When each current round began, on the monotonic clock.
    running: Mutex<BTreeMap<LogId, Duration>>,
    /// The number of consecutive failures, and the last error.
    failures: Mutex<BTreeMap<LogId, (u32, CauseAndFix)>>,
}

impl Rounds {
    pub(super) fn request(&self, id: &TopicPartition, side: Side) {
        self.due.lock().insert((id.clone(), side));
        self.requested.notify_one();
    }

    fn failure(&self, id: &LogId) -> Option<CauseAndFix> {
        self.failures
            .lock()
            .get(id)
            .filter(|(count, _)| *count > FAILURES_TOLERATED)
            .map(|(_, error)| error.clone())
    }
}

impl Mirror {
    /// Copies direct writes until the future is dropped.
    pub async fn keep_copying(&self, is_enabled: IsEnabled<'_>) {
        let prepare = async {
            loop {
                if is_enabled() {
                    self.prepare_copies().await;
                }
                self.env.sleep(PREPARE_INTERVAL).await;
                if self.schedule.is_resting() {
                    for side in [Side::Source, Side::Target] {
                        self.direct_writes.connections[side].release(self.client(side));
                    }
                    self.schedule.awake().await;
                }
            }
        };
        tokio::join!(
            prepare,
            self.watch_written_side(is_enabled),
            self.run_rounds(RoundKind::Copy, is_enabled)
        );
    }

    /// Checks the order of all copies, including those of commands, until the future is dropped.
    pub async fn keep_checking_order(&self, is_enabled: IsEnabled<'_>) {
        self.run_rounds(RoundKind::CheckOrder, is_enabled).await;
    }

    /// Does in advance what would delay the first copy. After a failure, copies are only slower.
    pub async fn prepare_copies(&self) {
        self.direct_writes.direction_changed.notify_one();
        if let Err(error) = Box::pin(self.try_prepare_copies()).await {
            tracing::debug!(
                link = self.link,
                error = error.one_line(),
                "cannot prepare the copies of direct writes"
            );
        }
    }

    async fn try_prepare_copies(&self) -> Result<(), LinkerError> {
        let origin = self.origin();
        let compacted = self.compacted_among(self.topics()).await?;
        let mut logs = self.logs_with_direct_writes();
        logs.retain(|log| log.side != origin);
        let mut leaders = BTreeSet::new();
        let mut producer = None;
        for log in &logs {
            let Ok(_copying) = log.replicator.copying.try_lock() else { continue };
            if log.mapping.lock().copier(origin).is_none() {
                let allocated = match producer {
                    Some(allocated) => allocated,
                    None => {
                        *producer.insert(new_producer(self.client(origin)).await.map_err(log.failed(origin))?)
                    }
                };
                log.mapping.lock().set_copier_of(log.side, Author::new(allocated));
            }
            // Compaction and Kafka Streams remove recent records, which a restart would have to count.
            let keeps_records =
                !compacted.contains(&log.id.topic) && !self.is_repartition_topic(&log.id.topic);
            log.mapping.lock().set_copies_counted(log.side, keeps_records);
        }
        self.maps.request_save();
        for log in &logs {
            if leaders.insert(self.partition(&log.id).map(|mirrored| mirrored.broker(origin))) {
                let connections = &self.direct_writes.connections[origin];
                connections.open(self.client(origin), &log.id).await.map_err(log.failed(origin))?;
            }
        }
        Ok(())
    }

    /// Requests a round if the map, which has just been extended, has direct writes on `side`.
    pub(crate) fn copy_soon(&self, id: &TopicPartition, mapping: &OffsetMapping, side: Side) {
        if mapping.strays(side).is_some() {
            self.direct_writes.copies.request(id, side);
        }
    }

    /// The number of records that were copied without a command since the link started.
    pub fn continuously_copied(&self) -> u64 {
        self.direct_writes.copied_records.load(Ordering::Relaxed)
    }

    /// Why the partition's direct writes are not copied in time, and the fix.
    pub fn copy_problem(&self, id: &TopicPartition, side: Side) -> Option<CauseAndFix> {
        let (rounds, id) = (&self.direct_writes.copies, (id.clone(), side));
        let began = rounds.running.lock().get(&id).copied();
        if began.is_some_and(|began| self.env.elapsed() - began > SLOW_ROUND_THRESHOLD) {
            return Some((
                "copying is more than a minute behind".into(),
                "move the busiest producers".into(),
            ));
        }
        rounds.failure(&id)
    }

    /// Why the order of the partition's copies cannot be checked or repaired, and the fix.
    pub fn order_problem(&self, id: &TopicPartition, side: Side) -> Option<CauseAndFix> {
        self.direct_writes.checks.failure(&(id.clone(), side))
    }

    fn rounds(&self, kind: RoundKind) -> &Rounds {
        match kind {
            RoundKind::Copy => &self.direct_writes.copies,
            RoundKind::CheckOrder => &self.direct_writes.checks,
        }
    }

    /// A new direct write ends a rest, so the rest needs no retries unless an earlier one is left.
    async fn next_retry(&self, delay: Duration, has_work: bool) {
        self.env.sleep(delay).await;
        if !has_work {
            self.schedule.awake().await;
        }
    }

    async fn run_rounds(&self, kind: RoundKind, is_enabled: IsEnabled<'_>) {
        let rounds = self.rounds(kind);
        let per_process = match kind {
            RoundKind::Copy => CONCURRENT_COPIES_MAX,
            RoundKind::CheckOrder => CONCURRENT_CHECKS_MAX,
        };
        // Each worker has its own permits, so that a slow worker does not stop the others.
        let mut permits: BTreeMap<Option<WorkerId>, Arc<Semaphore>> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut retry = Box::pin(self.next_retry(Duration::ZERO, true));
        loop {
            tokio::select! {
                Some(()) = running.next() => {}
                () = rounds.requested.notified() => {}
                () = &mut retry => {
                    permits.retain(|_, permits| Arc::strong_count(permits) > 1);
                    let needed = self.logs_with(|mapping, side| kind.is_needed(mapping, side));
                    retry = Box::pin(self.next_retry(RETRY_INTERVAL, !needed.is_empty()));
                    if is_enabled() {
                        for log in needed {
                            rounds.request(&log.id, log.side);
                        }
                    }
                }
            }
            if !is_enabled() {
                continue;
            }
            let due = std::mem::take(&mut *rounds.due.lock());
            for id in due {
                let is_running = rounds.running.lock().contains_key(&id);
                if is_running {
                    rounds.due.lock().insert(id);
                } else if let Some(log) = self.direct_write_log(&id.0, id.1).filter(|log| log.needs(kind)) {
                    rounds.running.lock().insert(id, self.env.elapsed());
                    let permits = permits
                        .entry(log.replicator.worker_id())
                        .or_insert_with(|| Arc::new(Semaphore::new(per_process)));
                    running.push(DirectWriteLog { is_continuous: true, ..log }.round(kind, permits.clone()));
                }
            }
        }
    }
}

impl RoundKind {
    fn is_needed(self, mapping: &OffsetMapping, side: Side) -> bool {
        match self {
            RoundKind::Copy => mapping.strays(side).is_some(),
            RoundKind::CheckOrder => mapping.unchecked_copies(side).is_some(),
        }
    }
}

impl DirectWriteLog<'_> {
    fn needs(&self, kind: RoundKind) -> bool {
        // Such a halt may mean that the direct writes are the records of another link.
        let is_halted = self.replicator.halt_kind() == Some(HaltKind::Other);
        let waits_for_command = matches!(kind, RoundKind::Copy) && self.has_uncopied_tail();
        !is_halted && !waits_for_command && kind.is_needed(&self.mapping.lock(), self.side)
    }

    async fn round(self, kind: RoundKind, permits: Arc<Semaphore>) {
        let (mirror, id) = (self.mirror, (self.id.clone(), self.side));
        let permit = permits.acquire().await;
        let began = mirror.env.elapsed();
        let result = match kind {
            RoundKind::Copy => {
                self.mirror.holds.await_confirmed(self.mirror.env.elapsed()).await;
                self.copy().await.map(drop)
            }
            RoundKind::CheckOrder => self.check_order().await,
        };
        drop(permit);
        let took = mirror.env.elapsed() - began;
        let pause = match kind {
            _ if result.is_err() => RETRY_INTERVAL,
            RoundKind::Copy => ROUND_INTERVAL_MIN.saturating_sub(took),
            // Such a topic is not compacted, so no repair waits for the check.
            RoundKind::CheckOrder if self.mapping.lock().are_copies_counted(self.side) => {
                RETRY_INTERVAL.max(took)
            }
            // Each check reads the mirror's backlog again.
            RoundKind::CheckOrder => ROUND_INTERVAL_MIN.max(took),
        };
        let rounds = mirror.rounds(kind);
        if let Err(error) = result {
            let mut failures = rounds.failures.lock();
            let failure = failures.entry(id.clone()).or_default();
            *failure = (failure.0.saturating_add(1), error.message_and_fix());
        } else {
            rounds.failures.lock().remove(&id);
        }
        mirror.env.sleep(pause).await;
        rounds.running.lock().remove(&id);
    }
}
