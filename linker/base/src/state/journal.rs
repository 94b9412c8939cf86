//! The journal: decisions in the order they were made, in the target's object store by put-if-absent.
//!
//! One service writes it at a time. Each entry goes into the slot that this service expects to be next; a
//! taken slot means that another service has opened the journal, and this one stops permanently.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use object_store::ObjectStore;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::{Mutex, watch};
use towpath_env::{Env, Problem};
use towpath_plans::alarms::Alarm;
use towpath_plans::topic_claims::Process;
use towpath_plans::transition::GroupMove;
use towpath_shared_log::{Appended, IntegrityCheck, LogError, Queue, SharedLog};

use super::lease::TAKEOVER_MIN;
use super::ownership::JournalOwnership;
use super::replay::Replay;
use super::store_health::StoreHealth;
use super::undelivered::Undelivered;
use super::{Entry, Recorded};
use crate::changes::FamilyChanges;
use crate::error::LinkerError;
use crate::safeguard::Safeguard;

/// Where the journal lives in the store.
pub(super) const PREFIX: &str = "linker/journal";
/// A checkpoint is written every so many entries, and the entries before the previous one are deleted.
const CHECKPOINT_ENTRIES: u64 = 1_000;
/// A checkpoint has the state of all families, so its interval grows with every so many of them.
const CHECKPOINT_FAMILIES: usize = 500;

/// The journal of one service. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    inner: Arc<Inner>,
}

struct Inner {
    log: SharedLog,
    env: Env,
    /// Nonce of this service process; every entry carries its writer's.
    instance: String,
    /// The nonces of the earlier processes that have written this journal.
    predecessors: HashSet<String>,
    /// The value of `next` when this process opened the journal.
    opened_index: u64,
    /// The journal's state, including the decisions that are not yet written to the store.
    recorded: RwLock<Recorded>,
    /// Locked before `recorded`, and never across an await.
    undelivered: parking_lot::Mutex<Undelivered>,
    /// The index of the next entry. Locked during a write.
    next: Mutex<u64>,
    /// The entries that wait in [`Journal::append_with_others`].
    queue: Queue<Entry>,
    /// Locked before `next`, so that a caller whose entry is already written does not wait for another write.
    batching: Mutex<()>,
    batch_written: watch::Sender<()>,
    /// The index after the last confirmed append, for a reader that cannot wait for `next`.
    confirmed: AtomicU64,
    ownership: JournalOwnership,
    store_health: StoreHealth,
    changes: FamilyChanges,
}

impl Journal {
    /// Replays the journal and takes it over, as `who`, from the service that wrote it before.
    ///
    /// # Errors
    /// The store fails, or an entry cannot be parsed.
    pub async fn open(store: Arc<dyn ObjectStore>, env: Env, who: &str) -> Result<Journal, LinkerError> {
        let mut replay = Replay::open(store, env).await?;
        while !replay.claim(who).await? {
            replay.catch_up().await?;
        }
        Ok(Journal::of(replay))
    }

    /// Replays the journal without taking it over. The caller must not append to it.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub async fn open_for_reading(store: Arc<dyn ObjectStore>, env: Env) -> Result<Journal, LinkerError> {
        Ok(Journal::of(Replay::open(store, env).await?))
    }

    /// The journal that `replay` has claimed.
    pub(super) fn of(replay: Replay) -> Journal {
        let Replay { log, env, instance, next, recorded, writers, .. } = replay;
        let inner = Inner {
            log,
            instance,
            predecessors: writers,
            opened_index: next,
            recorded: RwLock::new(recorded),
            undelivered: Default::default(),
            next: Mutex::new(next),
            queue: Queue::default(),
            batching: Mutex::new(()),
            batch_written: watch::Sender::new(()),
            confirmed: AtomicU64::new(next),
            ownership: JournalOwnership::default(),
            store_health: StoreHealth::new(env.clone()),
            env,
            changes: FamilyChanges::default(),
        };
        Journal { inner: Arc::new(inner) }
    }

    /// Writes an entry, which is durable when this returns.
    ///
    /// # Errors
    /// [`LinkerError::Superseded`], permanently, once another service has taken over. After any other error,
    /// the entry may or may not be stored; the next append finds out.
    pub async fn append(&self, entry: Entry) -> Result<(), LinkerError> {
        let mut next = self.inner.next.lock().await;
        self.check_ownership()?;
        self.deliver(&mut next).await?;
        self.append_next(&mut next, &entry).await
    }

    /// As [`Journal::append`], in one write with the entries of all concurrent callers. A paused group thus
    /// waits for two batches at most, however many groups and families are moving.
    ///
    /// # Errors
    /// As [`Journal::append`]. The other callers then write their entries again, so applying an entry twice
    /// must be harmless.
    pub async fn append_with_others(&self, entry: Entry) -> Result<(), LinkerError> {
        let own = self.inner.queue.join(entry);
        // The callers of a batch return together. If each passed the lock to the next, the following batch
        // would wait for one scheduling delay per caller.
        let mut batches = self.inner.batch_written.subscribe();
        let written_by_another = async { batches.wait_for(|()| own.is_written()).await.is_ok() };
        let _batching = tokio::select! {
            biased;
            true = written_by_another => return Ok(()),
            guard = self.inner.batching.lock() => guard,
        };
        if own.is_written() {
            return Ok(());
        }
        let mut next = self.inner.next.lock().await;
        self.check_ownership()?;
        self.deliver(&mut next).await?;
        let all = self.inner.queue.waiting();
        let entry = match all.as_slice() {
            [_] => own.item.clone(),
            all => Entry::Together(all.iter().map(|one| one.item.clone()).collect()),
        };
        self.append_next(&mut next, &entry).await?;
        self.inner.queue.written(&all);
        self.inner.batch_written.send_replace(());
        Ok(())
    }

    /// Records a decision about a group while the store is unavailable. The decision is durable on the local
    /// disk, and is written to the journal before any other entry.
    ///
    /// # Errors
    /// This service is known to be superseded, or the write to the local disk fails.
    pub fn decide_without_store(&self, group: GroupMove) -> Result<(), LinkerError> {
        self.check_ownership()?;
        self.inner.undelivered.lock().keep(group.clone())?;
        self.apply(&Entry::Group(Box::new(group)));
        Ok(())
    }

    /// Applies the decisions that an earlier process saved on this disk while the store was unavailable.
    pub fn resume_undelivered(&self, mut undelivered: Undelivered) {
        undelivered.drop_outdated(&self.inner.recorded.read());
        for group in undelivered.waiting() {
            tracing::warn!(
                family = group.family,
                group = group.group,
                "decided while the object store was unavailable: {}",
                group.because
            );
            self.inner.recorded.write().apply(&Entry::Group(Box::new(group.clone())));
        }
        *self.inner.undelivered.lock() = undelivered;
    }

    /// Writes the decisions that were made while the store was unavailable.
    async fn deliver(&self, next: &mut u64) -> Result<(), LinkerError> {
        loop {
            let first = self.inner.undelivered.lock().waiting().first().cloned();
            let Some(group) = first else { return Ok(()) };
            self.append_next(next, &Entry::Group(Box::new(group))).await?;
            self.inner.undelivered.lock().delivered();
        }
    }

    /// Applies an entry that was read or written. Undelivered decisions are newer, so they are applied again
    /// after it.
    fn apply(&self, entry: &Entry) {
        let undelivered = self.inner.undelivered.lock();
        let mut recorded = self.inner.recorded.write();
        // A subscriber reads the state only when the lock is released.
        self.announce(entry, &recorded);
        recorded.apply(entry);
        for group in undelivered.waiting() {
            recorded.apply(&Entry::Group(Box::new(group.clone())));
        }
    }

    fn announce(&self, entry: &Entry, before: &Recorded) {
        let family = match entry {
            Entry::Together(entries) => return entries.iter().for_each(|entry| self.announce(entry, before)),
            Entry::Linked(linked) => &linked.plan.family,
            Entry::Link(link) => &link.family,
            Entry::Group(group) => &group.family,
            Entry::Producers(producers) => &producers.family,
            Entry::Connector(connector) => &connector.family,
            Entry::Armed(armed) => &armed.family,
            Entry::Failover { family, .. } => family,
            Entry::Disarmed { id } | Entry::Migration { id, .. } => {
                let Some(armed) = before.armed.get(id) else { return };
                &armed.family
            }
            // These neither begin nor end a move.
            Entry::Opened { .. }
            | Entry::Amended(_)
            | Entry::Topics { .. }
            | Entry::SourcePositions { .. }
            | Entry::Incidents { .. }
            | Entry::Rehearsed { .. }
            | Entry::SourceWatch { .. }
            | Entry::Table { .. } => return,
        };
        self.inner.changes.announce(family);
    }

    pub fn changes(&self) -> &FamilyChanges {
        &self.inner.changes
    }

    async fn append_next(&self, next: &mut u64, entry: &Entry) -> Result<(), LinkerError> {
        let payload = write(&self.inner.instance, entry);
        while self.inner.log.append_at(*next, payload.clone()).await? == Appended::Taken {
            self.replay_own_entries(next).await?;
        }
        self.inner.store_health.note_write();
        self.apply(entry);
        *next += 1;
        self.inner.confirmed.store(*next, Ordering::Relaxed);
        if next.is_multiple_of(checkpoint_interval(self.with(|recorded| recorded.families.len()))) {
            let body = Bytes::from(json(&*self.inner.recorded.read()));
            // A checkpoint that fails costs time at the next start, nothing else.
            if let Err(error) = self.inner.log.compact(*next, body).await {
                tracing::info!(%error, "cannot write a journal checkpoint; the next checkpoint includes its changes");
            }
        }
        Ok(())
    }

    /// Nonce of this service process, by which the journal and the lease name their writer.
    pub fn instance(&self) -> &str {
        &self.inner.instance
    }

    /// The index after the last entry that this process is known to have written.
    pub fn end(&self) -> u64 {
        self.inner.confirmed.load(Ordering::Relaxed)
    }

    /// This process, as the claims on topics name it.
    pub fn process(&self) -> Process {
        Process { journal_index: self.inner.opened_index, instance: self.inner.instance.clone() }
    }

    /// A copy of the state that the journal records.
    pub fn recorded(&self) -> Recorded {
        self.inner.recorded.read().clone()
    }

    /// Reads the state that the journal records, without copying it.
    pub fn with<T>(&self, read: impl FnOnce(&Recorded) -> T) -> T {
        read(&self.inner.recorded.read())
    }

    /// Whether this service may still act.
    ///
    /// # Errors
    /// [`LinkerError::Superseded`], which names the active service.
    pub fn check_ownership(&self) -> Result<(), LinkerError> {
        self.inner.ownership.check()
    }

    /// Whether this service owns the journal.
    pub fn ownership(&self) -> &JournalOwnership {
        &self.inner.ownership
    }

    /// Checks whether another service has opened the journal, which normally takes one request.
    ///
    /// # Errors
    /// [`LinkerError::Superseded`], permanently, if one has; or the store fails.
    pub async fn check_superseded(&self) -> Result<(), LinkerError> {
        self.inner.store_health.watch(self.read_new_entries()).await
    }

    /// The alarm while [`Journal::check_superseded`] gets no response from the store, or only errors.
    pub fn store_alarm(&self) -> Option<Alarm> {
        self.inner.store_health.alarm(self.may_be_superseded())
    }

    /// Makes [`Journal::store_alarm`] report that the store has lost put-if-absent, or ends that report.
    pub fn report_store_violation(&self, violation: Option<Problem>) {
        self.inner.store_health.set_violation(violation);
    }

    pub fn integrity_check(&self) -> IntegrityCheck {
        IntegrityCheck::new(self.inner.log.clone())
    }

    /// Replaces missing or corrupt objects of the journal with a checkpoint, while this service still has their state.
    /// Returns the damage that it has ended.
    ///
    /// # Errors
    /// The store fails, or has the journal of another service.
    pub async fn repair(&self, check: &mut IntegrityCheck) -> Result<Option<Problem>, LinkerError> {
        let Some(damage) = check.find_damage(self.end()).await? else { return Ok(None) };
        // An operator may have emptied the store and started another service on it.
        match Replay::of_log(self.inner.log.reopen().await?, self.inner.env.clone()).await {
            Ok(Replay { owner: Some(owner), .. })
                if owner.instance != self.inner.instance
                    && !self.inner.predecessors.contains(&owner.instance) =>
            {
                return Err(LinkerError::refused(
                    "the store has the journal of another service",
                    "stop one of the services",
                ));
            }
            Err(LinkerError::Log(error)) if error.is_damage() => {}
            replayed => drop(replayed?),
        }
        let mut next = self.inner.next.lock().await;
        self.replay_own_entries(&mut next).await?;
        let body = Bytes::from(json(&*self.inner.recorded.read()));
        self.inner.log.replace_history(*next, body).await?;
        Ok(Some(damage.problem()))
    }

    /// As [`Journal::check_superseded`], without waiting for an append that is in progress.
    pub async fn check_superseded_without_lock(&self) -> Result<(), LinkerError> {
        self.check_ownership()?;
        for (index, payload) in self.inner.log.read_from(self.inner.confirmed.load(Ordering::Relaxed)).await?
        {
            self.check_own(&read(index, &payload)?)?;
        }
        Ok(())
    }

    /// Whether a standby may have taken over unnoticed, because this service has not been able to read the
    /// journal. The standby may still reach the store, and both services may reach the clusters.
    pub fn may_be_superseded(&self) -> bool {
        self.inner.ownership.has_standby() && self.is_unconfirmed()
    }

    /// Whether no recent read of the journal has confirmed that this service still owns the journal.
    pub fn is_unconfirmed(&self) -> bool {
        self.inner.store_health.unconfirmed_for() > TAKEOVER_MIN
    }

    fn check_own(&self, stamped: &Stamped) -> Result<(), LinkerError> {
        if stamped.by == self.inner.instance || Safeguard::JournalOwnership.is_off() {
            return Ok(());
        }
        Err(self.inner.ownership.lose(successor(&stamped.entry)))
    }

    async fn read_new_entries(&self) -> Result<(), LinkerError> {
        self.check_ownership()?;
        if !self.inner.undelivered.lock().waiting().is_empty() {
            return self.deliver(&mut *self.inner.next.lock().await).await;
        }
        let next = *self.inner.next.lock().await;
        // The read does not hold the lock, because a slow response must not block appends.
        match self.inner.log.read_from(next).await {
            Ok(entries) if entries.is_empty() => return Ok(()),
            Ok(_) | Err(LogError::Trimmed { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let mut next = self.inner.next.lock().await;
        self.replay_own_entries(&mut next).await
    }

    /// Reads a slot that was already taken: either by this service's own append with an unknown outcome, or
    /// by a successor.
    async fn replay_own_entries(&self, next: &mut u64) -> Result<(), LinkerError> {
        let entries = match self.inner.log.read_from(*next).await {
            Ok(entries) => entries,
            // A writer trims only entries that it has covered, so a successor has trimmed this slot.
            Err(LogError::Trimmed { .. }) => return Err(self.inner.ownership.lose(UNNAMED.into())),
            Err(error) => return Err(error.into()),
        };
        for (index, payload) in entries {
            let stamped: Stamped = read(index, &payload)?;
            self.check_own(&stamped)?;
            self.apply(&stamped.entry);
            *next = index + 1;
        }
        Ok(())
    }
}

/// Each interval is a multiple of the shorter ones, so a growing estate cannot skip its checkpoints forever.
fn checkpoint_interval(families: usize) -> u64 {
    CHECKPOINT_ENTRIES * families.div_ceil(CHECKPOINT_FAMILIES).next_power_of_two() as u64
}

/// How messages refer to a service whose name is unknown.
pub(super) const UNNAMED: &str = "another linking service";

/// Names the service that wrote `entry`, the first entry of another service.
fn successor(entry: &Entry) -> String {
    match entry {
        Entry::Opened { at_ms, who, .. } if !who.is_empty() => {
            let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(*at_ms) * 1_000_000);
            let at = at.ok().and_then(|at| at.format(&Rfc3339).ok()).unwrap_or_default();
            format!("{who}, started at {at},")
        }
        _ => UNNAMED.into(),
    }
}

pub(super) fn read<T: serde::de::DeserializeOwned>(index: u64, payload: &[u8]) -> Result<T, LinkerError> {
    serde_json::from_slice(payload).map_err(|error| LinkerError::Config {
        place: format!("{PREFIX}/{index:020}"),
        problem: format!("the journal cannot be parsed: {error}"),
        fix: "run the version of towpath that wrote the journal, or a newer one".into(),
    })
}

pub(super) fn write(by: &str, entry: &Entry) -> Bytes {
    Bytes::from(json(&Stamped { by: by.to_owned(), entry: entry.clone() }))
}

/// An entry as it is stored.
#[derive(Serialize, Deserialize)]
pub(super) struct Stamped {
    /// Nonce of the service process that wrote it.
    pub(super) by: String,
    pub(super) entry: Entry,
}

pub(super) fn json<T: serde::Serialize>(value: &T) -> Vec<u8> {
    // Entries are made of strings, integers, booleans, lists and maps by string: nothing that JSON can
    // reject.
    #[allow(clippy::expect_used)]
    serde_json::to_vec(value).expect("the journal is always JSON")
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use futures::FutureExt;
    use futures::future::join_all;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use tempfile::tempdir;
    use towpath_plans::Plan;
    use towpath_plans::transition::{GroupMove, GroupState, Position};
    use towpath_shared_log::fault::{Faults, FaultyStore};

    use super::super::Linked;
    use super::*;

    fn committed_at(offset: i64) -> Entry {
        let position = Position { topic: "t".into(), partition: 0, offset, metadata: None };
        let (family, group) = ("views".to_owned(), "ranker".to_owned());
        Entry::SourcePositions { family, group, positions: vec![position] }
    }

    fn linked(family: &str) -> Entry {
        Entry::Linked(Box::new(Linked::of(Plan::new(family, "legacy", "towpath"))))
    }

    #[tokio::test]
    async fn appended_entries_survive_a_restart() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let journal = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        journal.append(linked("views")).await.unwrap();
        journal.append(Entry::Group(Box::new(GroupMove::new("views", "ranker", 5)))).await.unwrap();
        let before = journal.recorded();
        let after = Journal::open(store, Env::seeded(2, 0), "two").await.unwrap().recorded();
        assert_eq!(after, before);
        assert!(after.families["views"].groups.contains_key("ranker"));
    }

    #[tokio::test]
    async fn a_lost_entry_blocks_a_start_unless_the_running_service_has_replaced_it() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let journal = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        for family in ["views", "carts", "prices"] {
            journal.append(linked(family)).await.unwrap();
        }
        let mut check = journal.integrity_check();
        assert_eq!(journal.repair(&mut check).await.unwrap(), None);
        store.delete(&format!("{PREFIX}/{:020}", 2).into()).await.unwrap();
        let error = Journal::open(store.clone(), Env::seeded(2, 0), "two").await.err().unwrap();
        assert!(error.to_string().contains("entry 2 at linker/journal"), "{error}");
        assert!(journal.repair(&mut check).await.unwrap().is_some());
        assert_eq!(
            Journal::open(store, Env::seeded(3, 0), "two").await.unwrap().recorded(),
            journal.recorded()
        );
    }

    #[tokio::test]
    async fn a_service_writes_no_checkpoint_into_the_journal_that_has_replaced_its_own() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let overlooked = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        overlooked.append(linked("views")).await.unwrap();
        for index in 0..2 {
            store.delete(&format!("{PREFIX}/{index:020}").into()).await.unwrap();
        }
        Journal::open(store.clone(), Env::seeded(2, 0), "two").await.unwrap();
        overlooked.append(linked("carts")).await.unwrap();
        assert!(overlooked.repair(&mut overlooked.integrity_check()).await.is_err());
        assert!(store.head(&format!("{PREFIX}/checkpoint/{:020}", 3).into()).await.is_err());
    }

    /// A single entry gets its own journal slot, as in version 0.1.0.
    #[tokio::test(start_paused = true)]
    async fn concurrent_decisions_of_any_number_of_families_share_their_writes() {
        for families in [10, 30] {
            let delays = Faults { delay_max: Duration::from_millis(50), ..Faults::NONE };
            let faulty = FaultyStore::new(Arc::new(InMemory::new()), Env::seeded(3, 0), delays);
            let store: Arc<dyn ObjectStore> = faulty.clone();
            let journal = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
            let mut decisions = Vec::new();
            for number in 0..families {
                let family = format!("f{number}");
                journal.append(linked(&family)).await.unwrap();
                decisions.push(Entry::Group(Box::new(GroupMove::new(family, "ranker", 5))));
            }
            let before = faulty.requests().puts;
            let all = join_all(decisions.into_iter().map(|entry| journal.append_with_others(entry))).await;
            assert!(all.iter().all(Result::is_ok));
            let puts = faulty.requests().puts - before;
            assert!(puts <= 3, "{puts} writes for {families} families");
            let again = Journal::open(store, Env::seeded(2, 0), "two").await.unwrap().recorded();
            assert_eq!(again, journal.recorded());
            assert!(again.families.values().all(|family| family.groups.len() == 1));
        }
    }

    #[tokio::test]
    async fn the_callers_of_a_batch_do_not_wait_for_each_other() {
        let journal = Journal::open(Arc::new(InMemory::new()), Env::seeded(1, 0), "one").await.unwrap();
        let earlier_write = journal.inner.next.lock().await;
        let mut appends = ["a", "b", "c"].map(|family| Box::pin(journal.append_with_others(linked(family))));
        for append in &mut appends {
            assert!(append.now_or_never().is_none());
        }
        drop(earlier_write);
        let [first, _not_scheduled, last] = appends;
        first.await.unwrap();
        assert!(matches!(last.now_or_never(), Some(Ok(()))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_waits_behind_successful_writes_is_no_outage() {
        let env = Env::seeded(1, 0);
        let journal = Journal::open(Arc::new(InMemory::new()), env.clone(), "one").await.unwrap();
        let mut next = journal.inner.next.lock().await;
        let mut read = Box::pin(journal.check_superseded());
        assert!(read.as_mut().now_or_never().is_none());
        for offset in 0..3 {
            env.sleep(Duration::from_secs(5)).await;
            assert_eq!(journal.store_alarm(), None);
            journal.append_next(&mut next, &committed_at(offset)).await.unwrap();
        }
        env.sleep(Duration::from_secs(7)).await;
        assert!(journal.store_alarm().is_some());
    }

    #[test]
    fn the_checkpoints_of_a_large_estate_are_rarer() {
        assert_eq!([0, 500, 501, 2_000].map(checkpoint_interval), [1_000, 1_000, 2_000, 4_000]);
    }

    #[tokio::test]
    async fn a_second_service_supersedes_the_first_for_good() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let first = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        first.append(linked("views")).await.unwrap();
        let second = Journal::open(store, Env::seeded(2, 0), "two").await.unwrap();
        assert!(matches!(first.append(linked("carts")).await, Err(LinkerError::Superseded { .. })));
        second.append(linked("orders")).await.unwrap();
        assert!(matches!(first.append(linked("carts")).await, Err(LinkerError::Superseded { .. })));
        assert_eq!(second.recorded().families.keys().collect::<Vec<_>>(), ["orders", "views"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_writes_nothing_learns_who_took_over_too() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let first = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        first.check_superseded().await.unwrap();
        let second = Journal::open(store, Env::seeded(2, 0), "two").await.unwrap();
        let reason = first.check_superseded().await.unwrap_err().to_string();
        assert!(reason.starts_with("two, started at 1970-01-01T00:00:00Z,"), "{reason}");
        assert_eq!(first.check_ownership().unwrap_err().to_string(), reason);
        second.check_superseded().await.unwrap();
    }

    #[tokio::test]
    async fn a_checkpoint_replaces_the_entries_before_it() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let journal = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        journal.append(linked("views")).await.unwrap();
        for offset in 0..CHECKPOINT_ENTRIES as i64 + 10 {
            journal.append(committed_at(offset)).await.unwrap();
        }
        let again = Journal::open(store, Env::seeded(2, 0), "two").await.unwrap();
        assert_eq!(again.recorded(), journal.recorded());
        let [last, before] = &again.recorded().families["views"].source_positions["ranker"];
        assert_eq!((last[0].offset, before[0].offset), (1_009, 1_008));
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_is_frozen_or_rejects_requests_is_an_alarm_until_it_responds() {
        for faults in [Faults { silences: 1_000, ..Faults::NONE }, Faults { refusals: 1_000, ..Faults::NONE }]
        {
            let env = Env::seeded(1, 0);
            let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
            let journal = Journal::open(store.clone(), env.clone(), "one").await.unwrap();
            store.set_faults(faults);
            let watched = journal.clone();
            let looking = tokio::spawn(async move { watched.check_superseded().await });
            env.sleep(Duration::from_secs(5)).await;
            assert_eq!(journal.store_alarm(), None);
            env.sleep(Duration::from_secs(2)).await;
            let alarm = journal.store_alarm().unwrap();
            assert!(
                alarm.cause.starts_with("the object store has been unavailable since 1970-01-01 00:00:00Z"),
                "{alarm}"
            );
            assert!(looking.await.unwrap().is_err() && journal.store_alarm().is_some());
            store.set_faults(Faults::NONE);
            journal.check_superseded().await.unwrap();
            assert_eq!(journal.store_alarm(), None);
        }
    }

    fn left(attempt: u64) -> GroupMove {
        GroupMove { state: GroupState::SourceOnly, attempt, ..GroupMove::new("views", "ranker", 5) }
    }

    async fn open_on(store: &Arc<dyn ObjectStore>, data: &Path, seed: u64) -> Journal {
        let journal = Journal::open(store.clone(), Env::seeded(seed, 0), "one").await.unwrap();
        journal.resume_undelivered(Undelivered::open(data).unwrap());
        journal
    }

    fn attempt(journal: &Journal) -> u64 {
        journal.with(|recorded| recorded.families["views"].groups["ranker"].attempt)
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_decided_while_the_store_is_away_is_in_force_and_journaled_before_anything_else() {
        let (faulty, data) = (
            FaultyStore::new(Arc::new(InMemory::new()), Env::seeded(9, 0), Faults::NONE),
            tempdir().unwrap(),
        );
        let store: Arc<dyn ObjectStore> = faulty.clone();
        let journal = open_on(&store, data.path(), 1).await;
        journal.append(linked("views")).await.unwrap();
        journal.append(Entry::Group(Box::new(GroupMove::new("views", "ranker", 5)))).await.unwrap();
        faulty.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
        journal.decide_without_store(left(2)).unwrap();
        assert!(journal.append(committed_at(1)).await.is_err());
        assert_eq!(attempt(&journal), 2);
        faulty.set_faults(Faults::NONE);
        // The periodic check for a successor also writes the pending decision.
        journal.check_superseded().await.unwrap();
        assert_eq!(attempt(&Journal::open(store, Env::seeded(2, 0), "two").await.unwrap()), 2);
        assert!(Undelivered::open(data.path()).unwrap().waiting().is_empty());
    }

    #[tokio::test]
    async fn a_decision_survives_the_process_unless_another_service_has_gone_on() {
        let (store, data): (Arc<dyn ObjectStore>, _) = (Arc::new(InMemory::new()), tempdir().unwrap());
        let first = open_on(&store, data.path(), 1).await;
        first.append(linked("views")).await.unwrap();
        first.append(Entry::Group(Box::new(GroupMove::new("views", "ranker", 5)))).await.unwrap();
        first.decide_without_store(left(2)).unwrap();
        let file = data.path().join("undelivered-decisions.jsonl");
        // A crash truncated the next decision.
        let torn = std::fs::read_to_string(&file).unwrap() + "{\"family\":\"vi";
        std::fs::write(&file, &torn).unwrap();
        let second = open_on(&store, data.path(), 2).await;
        assert_eq!(attempt(&second), 2);
        second.append(Entry::Group(Box::new(left(4)))).await.unwrap();
        std::fs::write(&file, &torn).unwrap();
        assert_eq!(attempt(&open_on(&store, data.path(), 3).await), 4);
        assert!(!file.exists());
    }

    #[tokio::test]
    async fn committed_offsets_that_are_recorded_twice_are_one_commit() {
        let journal = Journal::open(Arc::new(InMemory::new()), Env::seeded(1, 0), "one").await.unwrap();
        journal.append(linked("views")).await.unwrap();
        for offset in [1, 2, 2] {
            journal.append(committed_at(offset)).await.unwrap();
        }
        let [last, before] = &journal.recorded().families["views"].source_positions["ranker"];
        assert_eq!((last[0].offset, before[0].offset), (2, 1));
    }
}
