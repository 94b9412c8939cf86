//! The evidence chain of one family as this service appends to it.
//!
//! The slots of a shared log under `evidence/FAMILY` hold the lines of a bundle, in order: one each, or
//! several that were written at the same time, since a write of many lines takes no longer than a write of
//! one. `append_at` makes the writer exclusive: opening the ledger writes an entry into the slot that the
//! previous writer expects to be next, so that its next append fails and it stops permanently. If a slot
//! holds a line that this service sent without receiving a response, it is recognised and accepted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use towpath_env::Env;
use towpath_plans::PlanHash;
use towpath_plans::alarms::OpenAlarms;
use towpath_plans::evidence::{
    Actor, Body, Chain, ChainError, ClusterIdentity, Line, PseudonymKind, Pseudonyms, Signer, export,
    header_line,
};
use towpath_plans::readiness::Measurements;
use towpath_plans::transition::GroupState;
use towpath_shared_log::{Appended, Queue, SharedLog};

use super::stream::{self, BundleStream};
use super::tail::{Tail, payload};
use super::{SOFTWARE, secret, snapshot};
use crate::error::LinkerError;
use crate::state::journal::Journal;
use crate::state::ownership::JournalOwnership;

/// Folder of the chains in the store.
pub(super) const FOLDER: &str = "evidence";
/// Most entries that may follow the last signature: an attacker with access to the store could truncate them
/// unnoticed.
pub(super) const SIGN_EVERY_ENTRIES: u64 = 64;
/// The timeout of each request in [`Ledger::writable`].
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The parameters of [`Ledger::open`].
pub struct LedgerSpec {
    /// The target's object store.
    pub store: Arc<dyn ObjectStore>,
    pub family: String,
    /// Both clusters, for the first entry.
    pub clusters: Vec<ClusterIdentity>,
    /// Signs checkpoints.
    pub signer: Arc<Signer>,
    /// The previous signing key, if it is available ([`super::former_signer`]). It signs the key rotation.
    pub former_signer: Option<Arc<Signer>>,
    /// Whether this service may act.
    pub ownership: JournalOwnership,
    pub env: Env,
}

/// Extends the chain of one family. Cheap to clone; appends are in order.
#[derive(Clone)]
pub struct Ledger {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    spec: LedgerSpec,
    log: SharedLog,
    pseudonyms: Pseudonyms,
    /// One append at a time.
    appending: Mutex<()>,
    /// The entries that wait for the next append.
    queue: Queue<Entries>,
    pub(super) tail: RwLock<Tail>,
    superseded: AtomicBool,
    /// The number of slots that the last snapshot covers.
    snapshot_slots: AtomicU64,
}

/// The entries of one caller, which are appended atomically.
struct Entries {
    actor: Option<Actor>,
    bodies: Vec<Body>,
    signed: bool,
}

impl Ledger {
    /// Reads the chain to its head, or begins it, and takes it over from the service that wrote it before.
    ///
    /// # Errors
    /// The store fails, or the chain is invalid; the error names the first invalid entry.
    pub async fn open(spec: LedgerSpec) -> Result<Ledger, LinkerError> {
        Ledger::take_over(spec, None).await
    }

    /// As [`Ledger::open`], but never takes the chain from a service that has taken over `journal`.
    pub async fn open_as_owner_of(journal: &Journal, spec: LedgerSpec) -> Result<Ledger, LinkerError> {
        Ledger::take_over(spec, Some(journal)).await
    }

    async fn take_over(spec: LedgerSpec, journal: Option<&Journal>) -> Result<Ledger, LinkerError> {
        let prefix = format!("{FOLDER}/{}", spec.family);
        let log = SharedLog::open(spec.store.clone(), &prefix, spec.env.clone()).await?;
        let (pseudonyms, new_secret) = secret::pseudonyms(&*spec.store, &spec.family, &spec.env).await?;
        let mut tail = Box::pin(snapshot::load(&spec, &log)).await.unwrap_or_else(|| Tail::new(&spec.family));
        let snapshot_slots = AtomicU64::new(tail.slots());
        let first = loop {
            replay(&log, &mut tail).await?;
            // The slot is chosen before this check, so a later successor fills it or follows it.
            if let Some(journal) = journal {
                journal.check_superseded().await?;
            }
            let first = tail.head().entries == 0;
            let (at_ms, clusters) = (spec.env.now_ms(), spec.clusters.clone());
            let line = tail.draft(|chain| {
                if first {
                    vec![chain.open(at_ms, &spec.signer, clusters)]
                } else {
                    vec![chain.append(at_ms, None, Body::ClustersSeen { clusters })]
                }
            });
            if log.append_at(tail.slots(), payload(&line)).await? == Appended::Written {
                tail.take(&line)?;
                break first;
            }
        };
        let (tail, superseded) = (RwLock::new(tail), AtomicBool::new(false));
        let (appending, queue) = (Mutex::new(()), Queue::default());
        let ledger = Ledger {
            inner: Arc::new(Inner {
                spec,
                log,
                pseudonyms,
                appending,
                queue,
                tail,
                superseded,
                snapshot_slots,
            }),
        };
        ledger.inner.settle(new_secret && !first).await?;
        ledger.inner.snapshot_when_due().await;
        Ok(ledger)
    }

    /// Appends one entry, which is durable when this returns.
    ///
    /// # Errors
    /// If the store fails, the entry may have been written. If another service has taken over the chain, it
    /// was not written.
    pub async fn record(&self, actor: Option<Actor>, body: Body) -> Result<(), LinkerError> {
        self.record_all(actor, vec![body]).await
    }

    /// Appends entries, all or none.
    ///
    /// # Errors
    /// As [`Ledger::record`].
    pub async fn record_all(&self, actor: Option<Actor>, bodies: Vec<Body>) -> Result<(), LinkerError> {
        self.inner.append_with_others(actor, bodies, false).await
    }

    /// Appends entries and a signed checkpoint after them, all or none.
    ///
    /// # Errors
    /// As [`Ledger::record`].
    pub async fn record_signed(&self, actor: Option<Actor>, bodies: Vec<Body>) -> Result<(), LinkerError> {
        self.inner.append_with_others(actor, bodies, true).await
    }

    /// The group's latest state in the evidence, if any. After a crash between the journal write and the
    /// evidence write, the journal is ahead, and the missing entry must be written.
    pub fn last_group_state(&self, group: &str) -> Option<GroupState> {
        self.inner.tail.read().group(group)
    }

    /// The client ids of the members that the last cutover evicted from a group at the source.
    pub fn evicted(&self, group: &str) -> Vec<String> {
        let tail = self.inner.tail.read();
        tail.evicted(group).iter().map(|member| member.client_id.clone()).collect()
    }

    /// Whether the group's last cutover held or evicted a member on the source.
    pub fn has_stopped_members(&self, group: &str) -> bool {
        self.inner.tail.read().stopped_groups.contains(group)
    }

    /// Where the producers write according to the evidence, if that is known.
    pub fn producers_side(&self) -> Option<towpath_plans::Side> {
        self.inner.tail.read().producers
    }

    pub fn with_open_alarms<T>(&self, read: impl FnOnce(&OpenAlarms) -> T) -> T {
        read(&self.inner.tail.read().open_alarms)
    }

    /// The active plan according to the evidence, and when it was adopted, in ms since the epoch. After a
    /// crash between the journal write and the evidence write, it may be older than the journal's plan.
    pub fn plan_in_force(&self) -> Option<(PlanHash, i64)> {
        self.inner.tail.read().plan()
    }

    /// Reads the latest measurements of the scorecard.
    pub fn with_measurements<T>(&self, read: impl FnOnce(&Measurements) -> T) -> T {
        read(&self.inner.tail.read().measurements)
    }

    /// The chain's name in the store.
    pub fn name(&self) -> &str {
        &self.inner.spec.family
    }

    /// Whether both are the same writer of the chain.
    pub fn is(&self, other: &Ledger) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// Checks that an entry could be written now, by writing a probe object next to the chain.
    ///
    /// # Errors
    /// The reason for the gate `evidence-writable` to fail.
    pub async fn writable(&self) -> Result<(), String> {
        let inner = &self.inner;
        inner.check_ownership().map_err(|error| error.to_string())?;
        let path = Path::from(format!("{}/probe/{}", inner.log.prefix(), inner.spec.env.uuid()));
        let put =
            inner.spec.store.put_opts(&path, Bytes::from_static(b"probe").into(), PutMode::Create.into());
        let answer = tokio::time::timeout(PROBE_TIMEOUT, put).await;
        let outcome = match answer {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("{path}: {error}")),
            Err(_) => Err(format!("{path}: no response within {} s", PROBE_TIMEOUT.as_secs())),
        };
        // A failed put may have taken effect, so the probe is always deleted. A leftover probe is harmless.
        match tokio::time::timeout(PROBE_TIMEOUT, inner.spec.store.delete(&path)).await {
            Ok(Ok(())) | Ok(Err(object_store::Error::NotFound { .. })) => {}
            _ => tracing::info!(%path, "cannot delete the probe object"),
        }
        outcome
    }

    /// The pseudonym of `value` (a key, a host) in evidence: an HMAC under the family's secret.
    pub fn pseudonym(&self, kind: PseudonymKind, value: &[u8]) -> String {
        self.inner.pseudonyms.of(kind, value)
    }

    /// All lines of the chain, for `evidence list` and the report.
    ///
    /// # Errors
    /// The store fails, or a line does not continue the chain; the error names it.
    pub async fn lines(&self) -> Result<Vec<Line>, LinkerError> {
        let mut lines = Vec::new();
        self.read(|read| lines.extend(read)).await?;
        Ok(lines)
    }

    /// Checks the stored chain up to the current head, and passes the lines of each slot to `visit`.
    async fn read(&self, mut visit: impl FnMut(Vec<Line>)) -> Result<Tail, LinkerError> {
        let inner = &self.inner;
        let end = inner.tail.read().head();
        let mut tail = Tail::new(&inner.spec.family);
        while tail.head().entries < end.entries {
            let stored = inner.log.read_from(tail.slots()).await?;
            if stored.is_empty() {
                return Err(inner.gone(tail.head().entries).into());
            }
            for (_, payload) in stored {
                if tail.head().entries < end.entries {
                    let read = tail.parse(&payload)?;
                    tail.take(&read)?;
                    visit(read);
                }
            }
        }
        if tail.head() == end { Ok(tail) } else { Err(inner.gone(end.entries.saturating_sub(1)).into()) }
    }

    /// Exports the chain as a bundle for an auditor, signed up to its end.
    ///
    /// # Errors
    /// As [`Ledger::lines`], or another service has taken over the chain.
    pub async fn bundle(&self) -> Result<String, LinkerError> {
        self.inner.check_ownership()?;
        let lines = self.lines().await?;
        let spec = &self.inner.spec;
        Ok(export(&spec.family, SOFTWARE, spec.env.now_ms(), &lines, Some(&spec.signer)))
    }

    /// As [`Ledger::bundle`], without holding the chain in memory.
    pub async fn stream_bundle(&self) -> Result<BundleStream, LinkerError> {
        self.inner.check_ownership()?;
        let tail = self.read(drop).await?;
        let spec = &self.inner.spec;
        let header = header_line(&spec.family, SOFTWARE, spec.env.now_ms(), tail.head(), Some(&spec.signer));
        Ok(stream::bundle(header, self.inner.log.clone(), tail.slots()))
    }
}

impl Inner {
    /// Completes a takeover: makes this service's key the active key, and signs the existing entries.
    async fn settle(&self, secret_is_new: bool) -> Result<(), LinkerError> {
        let _appending = self.appending.lock().await;
        let (at_ms, signer) = (self.spec.env.now_ms(), &*self.spec.signer);
        let active_key = self.tail.read().key();
        if active_key != Some(signer.public()) {
            let former = self.spec.former_signer.as_deref().filter(|key| active_key == Some(key.public()));
            match former {
                Some(former) => {
                    let reason = "another key is configured";
                    self.write(|chain| vec![chain.rotate(at_ms, None, former, signer, reason)]).await?;
                }
                None => {
                    let unsigned = self.tail.read().unsigned();
                    let reason = format!(
                        "the previous signing key is not available; {unsigned} entries were written after its last \
                         signature"
                    );
                    self.write(|chain| vec![chain.replace_key(at_ms, signer, reason.clone())]).await?;
                }
            }
        }
        if secret_is_new {
            let secret = self.pseudonyms.secret_name();
            let sentence = format!("later pseudonyms use a new secret (fingerprint {secret})");
            self.append(None, Body::Noted { sentence }).await?;
        }
        self.checkpoint().await
    }

    async fn append(&self, actor: Option<Actor>, body: Body) -> Result<(), LinkerError> {
        let at_ms = self.spec.env.now_ms();
        self.write(|chain| vec![chain.append(at_ms, actor.clone(), body.clone())]).await
    }

    async fn checkpoint(&self) -> Result<(), LinkerError> {
        let at_ms = self.spec.env.now_ms();
        self.write(|chain| vec![chain.checkpoint(at_ms, &self.spec.signer)]).await
    }

    /// Batches concurrent appends. Callers queue while an append is in progress, and the first of them then
    /// writes the entries of all.
    async fn append_with_others(
        &self,
        actor: Option<Actor>,
        bodies: Vec<Body>,
        signed: bool,
    ) -> Result<(), LinkerError> {
        let own = self.queue.join(Entries { actor, bodies, signed });
        let _appending = self.appending.lock().await;
        if own.is_written() {
            return Ok(());
        }
        let all = self.queue.waiting();
        let entries = || all.iter().map(|one| &one.item);
        let count: usize = entries().map(|entries| entries.bodies.len()).sum();
        let is_due = self.tail.read().unsigned() + count as u64 >= SIGN_EVERY_ENTRIES;
        let signed = is_due || entries().any(|entries| entries.signed);
        let at_ms = self.spec.env.now_ms();
        self.write(|chain| {
            let bodies =
                entries().flat_map(|one| one.bodies.iter().map(|body| (one.actor.clone(), body.clone())));
            let mut lines: Vec<Line> = bodies.map(|(actor, body)| chain.append(at_ms, actor, body)).collect();
            lines.extend(signed.then(|| chain.checkpoint(at_ms, &self.spec.signer)));
            lines
        })
        .await?;
        self.queue.written(&all);
        self.snapshot_when_due().await;
        Ok(())
    }

    async fn snapshot_when_due(&self) {
        let slots = self.tail.read().slots();
        if slots >= self.snapshot_slots.load(Ordering::Relaxed) + snapshot::EVERY_SLOTS {
            self.snapshot_slots.store(slots, Ordering::Relaxed);
            let saving = Box::pin(snapshot::save(&self.spec, self.tail.read().clone()));
            saving.await;
        }
    }

    /// Writes the lines that `make` returns into the next free slot, which may turn out to be a later one
    /// than expected. The caller holds the lock `appending`.
    async fn write(&self, make: impl Fn(&mut Chain) -> Vec<Line>) -> Result<(), LinkerError> {
        loop {
            self.check_ownership()?;
            let (lines, slot) = {
                let mut tail = self.tail.write();
                (tail.draft(&make), tail.slots())
            };
            match self.log.append_at(slot, payload(&lines)).await? {
                Appended::Written => return Ok(self.tail.write().take(&lines)?),
                Appended::Taken => self.replay_own_entries(slot).await?,
            }
        }
    }

    /// Reads a slot that was already taken: either by this service's own append with an unknown outcome, or
    /// by a successor.
    async fn replay_own_entries(&self, slot: u64) -> Result<(), LinkerError> {
        let stored = self.log.read_from(slot).await?;
        if stored.is_empty() {
            return Err(self.gone(self.tail.read().head().entries).into());
        }
        for (_, payload) in stored {
            let mut tail = self.tail.write();
            let lines = tail.parse(&payload)?;
            if !tail.are_mine(&lines) {
                self.superseded.store(true, Ordering::Release);
                // The successor opened the journal before the chain, so a check of the journal finds its
                // name.
                self.spec.ownership.suspect();
                return Err(self.superseded());
            }
            tail.take(&lines)?;
        }
        Ok(())
    }

    fn check_ownership(&self) -> Result<(), LinkerError> {
        self.spec.ownership.check()?;
        if self.superseded.load(Ordering::Acquire) { Err(self.superseded()) } else { Ok(()) }
    }

    fn superseded(&self) -> LinkerError {
        let by = format!("another writer of the evidence of family {}", self.spec.family);
        LinkerError::Superseded { by }
    }

    fn gone(&self, sequence: u64) -> ChainError {
        let why = "the stored entry is not the one that was written: the store lost or changed it".to_owned();
        ChainError { family: self.spec.family.clone(), sequence, why }
    }
}

async fn replay(log: &SharedLog, tail: &mut Tail) -> Result<(), LinkerError> {
    loop {
        let stored = log.read_from(tail.slots()).await?;
        if stored.is_empty() {
            return Ok(());
        }
        for (_, payload) in stored {
            let lines = tail.parse(&payload)?;
            tail.take(&lines)?;
        }
    }
}
