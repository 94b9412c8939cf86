//! The object WAL: slots in the store, each created by put-if-absent.
//!
//! ```text
//! wal/NODE/EPOCH/SLOT     records … records  fence ─▶ wal/NODE/NEXT EPOCH/SLOT+1  records …
//! ```
//!
//! - **Order.** Several puts may be in flight; records are acknowledged strictly in the order of slots.
//! - **Losses.** A slot records which sequence numbers were durable when it was put, so a deleted slot is not
//!   mistaken for the end of the log. The start fails or, if the loss is accepted, logs what is lost and
//!   continues after it (`slots_after`).
//! - **Unknown outcomes.** After a put without a clear response the slot is read back; its nonce identifies
//!   the writer. If nothing is there, the same bytes are put again. A slow put is repeated beside the first.
//! - **Fencing.** A broker that starts under the same id first registers itself, which voids everything its
//!   predecessor writes to the metadata from then on. Then it reads the slots and puts a fence with its own
//!   epoch into the first gap. Slots after a fence are void, so the predecessor's next put fails. A crash
//!   during recovery changes nothing.
//! - **Lease.** Responses from state need a proof that no other broker has taken over: a put in order, or a
//!   slot that does not exist yet. A successor waits until the last possible lease has expired.
//! - **Collecting.** Put-if-absent protects only slots that still exist. So fences are never deleted, other
//!   slots only a grace period after the metadata released them, and a proof counts only within half a grace
//!   period after the previous one; later than that, this broker checks in the metadata that its registration
//!   is still the newest.
//!
//! Slots are not merged into larger objects: segments are uploaded from memory, which needs no GET.

mod budget;
mod collect;
mod guard;
mod recover;
mod slot;
mod slots;
mod slots_after;
mod unuploaded;
mod writer;

#[cfg(test)]
mod simulation;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use object_store::ObjectStore;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use towpath_env::panic::caught;
use towpath_env::{Env, Problem};
use towpath_wire::private::WalStatus;
use uuid::Uuid;

pub use self::budget::FlushReason;
pub(crate) use self::budget::PutBudget;
use self::collect::{Chain, Collector};
use self::guard::Guard;
use self::recover::recover;
pub(crate) use self::slot::SlotId;
use self::slots::Slots;
pub(super) use self::unuploaded::UnuploadedSlots;
use self::writer::Writer;
use super::lease::Lease;
use super::queue::WalQueue;
use super::{Replayed, Wal, WalError, WalOpenError};
use crate::background::Background;
use crate::metadata::WalPosition;
use crate::storage::metrics::WalMetrics;
use crate::storage::{Batching, StorePrices};

/// A broker's registration in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Its epoch, raised by every registration of the same broker id.
    pub epoch: i64,
    /// The address it advertises to clients.
    pub address: String,
}

/// Reads the newest registration of this broker's id from the end of the metadata log.
pub type ReadNewest = Arc<dyn Fn() -> BoxFuture<'static, Result<Registration, Problem>> + Send + Sync>;

pub struct ObjectWalSettings {
    /// The broker that writes it.
    pub node_id: i32,
    /// Its id, as the store names it.
    pub wal_id: Uuid,
    /// Its first slot, from the metadata.
    pub position: WalPosition,
    /// Records below this sequence number are in segments.
    pub trimmed_to: u64,
    /// Records below this sequence number were durable when the last upload was committed.
    pub known_below: u64,
    /// Continue after a damaged or missing slot, and lose what it held.
    pub accept_loss: bool,
    /// The registration of this broker.
    pub own: Registration,
    /// Reads the newest registration, to compare with `own`.
    pub newest: ReadNewest,
    pub bounds: ObjectWalBounds,
}

/// The bounds of an object WAL, as in [`crate::storage::StorageConfig`].
#[derive(Clone, Copy, Debug)]
pub struct ObjectWalBounds {
    /// Most bytes of records in one slot, unless the put budget is exhausted.
    pub group_bytes_max: usize,
    /// Slots in flight.
    pub puts_inflight_max: usize,
    pub batching: Batching,
    pub is_folder: bool,
    /// Most bytes of records in one slot while the put budget is exhausted.
    pub slot_bytes_max: usize,
    /// Shortest time between two puts while others are in flight, unless a group is full.
    pub flush_interval: Duration,
    /// Longest time for one request.
    pub request_timeout: Duration,
    /// How long answers may be given after a proof.
    pub lease: Duration,
    /// How long unneeded slots stay before they are deleted.
    pub delete_grace: Duration,
}

/// The parts of an object WAL besides its queue.
pub(super) struct Object {
    batching: Batching,
    budget: Arc<Mutex<PutBudget>>,
    unuploaded: Arc<Mutex<UnuploadedSlots>>,
    /// When the lease of a predecessor that did not close has expired, by [`Env::elapsed`].
    serve_from: Duration,
    #[cfg_attr(not(test), expect(dead_code, reason = "only a test kills it"))]
    writer: AbortHandle,
    /// Stops the tasks beside the writer.
    pub(super) ended: CancellationToken,
}

impl Wal {
    /// Opens the WAL of a broker in the store: fences its previous writer and returns the records from
    /// `trimmed_to` on, in order.
    pub async fn open_object(
        store: Arc<dyn ObjectStore>,
        settings: ObjectWalSettings,
        env: Env,
        metrics: WalMetrics,
    ) -> Result<(Wal, Vec<Replayed>), WalOpenError> {
        let ObjectWalSettings { wal_id, bounds, node_id, .. } = settings;
        let slots = Slots::new(store, node_id, wal_id, bounds.request_timeout, env.clone(), metrics.clone());
        let slots = Arc::new(slots);
        let recovered = recover(&slots, &settings).await?;
        let lease = Lease::new(bounds.lease, env.clone(), metrics.clone());
        let shared = Arc::new(WalQueue::new(recovered.next_sequence, env, metrics));
        let first_slot = recovered.first_slot;
        let guard = Guard::new(slots.clone(), shared.clone(), &settings, lease.clone(), first_slot);
        // Recovery takes time: a broker that started meanwhile may have deleted slots before they were read
        // here.
        let began = slots.env.elapsed();
        let newest = tokio::time::timeout(recover::RECOVERY_TIMEOUT, guard.still_newest()).await;
        let silent = |_| slots.gave_up(began, "get", "the newest registration");
        newest.map_err(silent)?.map_err(WalOpenError::Superseded)?;
        let guard = Arc::new(guard);
        let own = WalPosition { epoch: settings.own.epoch, slot: first_slot, ..guard.position() };
        let unuploaded = Arc::new(Mutex::new(UnuploadedSlots::new(recovered.unuploaded, own)));
        let (collector, trimmed) =
            Collector::new(slots.clone(), bounds.delete_grace, recovered.chain, settings.position);
        let writer = Writer::new(
            shared.clone(),
            slots,
            guard.clone(),
            unuploaded.clone(),
            trimmed,
            &settings,
            first_slot,
        );
        let (batching, budget) = (bounds.batching, writer.budget.clone());
        shared.metrics.budget_reserve.set(1.0);
        if batching.budget_interval.is_some() {
            let batching_delay_max_ms = batching.delay.as_millis() as u64;
            tracing::info!(batching_delay_max_ms, "the object WAL has a put budget");
        }
        let (ended, tasks) = (CancellationToken::new(), Background::new());
        let writer = tokio::spawn(run(writer, shared.clone(), lease.clone(), ended.clone()));
        let until_ended = |task| ended.clone().run_until_cancelled_owned(task).map(drop);
        tasks.spawn("the keeper of the WAL's lease", until_ended(guard.keep_lease().boxed()));
        tasks.spawn("the collector of the WAL", until_ended(collector.run().boxed()));
        let object = Object {
            batching,
            budget,
            unuploaded,
            serve_from: recovered.serve_from,
            writer: writer.abort_handle(),
            ended,
        };
        Ok((Wal { shared, wal_id, lease, object: Some(object), tasks }, recovered.records))
    }

    /// Whether records may wait for other records to share their put.
    pub fn is_batching(&self) -> bool {
        self.object.is_some()
    }

    /// The latency and the budget of an object WAL.
    pub fn status(&self, prices: StorePrices) -> Option<WalStatus> {
        let Object { batching, budget, .. } = self.object.as_ref()?;
        let (budget, now) = (budget.lock(), self.shared.env.elapsed());
        Some(WalStatus {
            put_us: budget.put_time().map(|time| time.as_micros() as u64),
            batching_delay_ms: batching.delay.as_millis() as u64,
            budget: budget.status(now, prices),
            ..WalStatus::default()
        })
    }

    /// Resolves once the lease of the fenced predecessor has expired: until then it may still answer clients.
    pub async fn ready(&self) {
        if let Some(object) = &self.object {
            let env = &self.shared.env;
            let wait = object.serve_from.saturating_sub(env.elapsed());
            if !wait.is_zero() {
                let wait_ms = wait.as_millis() as u64;
                tracing::info!(wait_ms, "waiting for the previous broker's lease to expire");
            }
            env.sleep(wait).await;
        }
    }

    /// The slot where recovery of an object WAL begins once records below this sequence number are in
    /// segments. All of them must be durable here.
    pub fn position(&self, below: u64) -> Option<WalPosition> {
        self.object.as_ref().map(|object| object.unuploaded.lock().position(below))
    }

    /// The slot of a record that is durable, and not trimmed yet.
    pub(crate) fn slot_of(&self, node_id: i32, sequence: u64) -> Option<SlotId> {
        let WalPosition { epoch, slot, .. } = self.position(sequence)?;
        Some(SlotId { node_id, wal_id: self.wal_id, epoch, slot })
    }

    /// Stops as if the process had been killed.
    #[cfg(test)]
    pub(super) fn kill(&self) {
        if let Some(object) = &self.object {
            object.writer.abort();
            object.ended.cancel();
        }
        self.lease.revoke();
    }
}

/// The content of an object WAL whose writer has been fenced.
pub struct FencedWal {
    /// The records that are in no segment.
    pub records: Vec<Replayed>,
    pub next_sequence: u64,
    /// The slot after the fence.
    pub next_slot: u64,
    /// When the writer's lease has expired, by [`Env::elapsed`].
    pub lease_expiry: Duration,
}

/// Fences the writer of an object WAL, for a broker that does not continue this WAL.
pub async fn fence_object_wal(
    store: Arc<dyn ObjectStore>,
    env: Env,
    metrics: WalMetrics,
    settings: ObjectWalSettings,
) -> Result<FencedWal, WalOpenError> {
    let ObjectWalSettings { wal_id, bounds, node_id, .. } = settings;
    let slots = Slots::new(store, node_id, wal_id, bounds.request_timeout, env.clone(), metrics);
    let recovered = recover(&slots, &settings).await?;
    Ok(FencedWal {
        records: recovered.records,
        next_sequence: recovered.next_sequence,
        next_slot: recovered.first_slot,
        lease_expiry: recovered.serve_from,
    })
}

/// Deletes the slots before `position`, except fences, for a broker that does not run. The metadata must have
/// had this position for the grace period.
pub async fn collect_unused_wal(
    store: Arc<dyn ObjectStore>,
    env: Env,
    metrics: WalMetrics,
    node_id: i32,
    position: WalPosition,
    request_timeout: Duration,
) {
    let slots = Arc::new(Slots::new(store, node_id, Uuid::nil(), request_timeout, env, metrics));
    let chain =
        Chain { read: [(position.epoch, (position.slot, u64::MAX))].into(), own: (position.epoch + 1, 0) };
    let (collector, _) = Collector::new(slots, Duration::ZERO, chain, position);
    collector.run().await;
}

/// Deletes, after the grace period, the slots of this broker's object WALs from earlier epochs, except
/// fences. For a store that the broker has stopped using. Returns whether all are gone.
pub async fn collect_object_wal(
    store: Arc<dyn ObjectStore>,
    env: Env,
    metrics: WalMetrics,
    node_id: i32,
    epoch: i64,
    request_timeout: Duration,
    grace: Duration,
) -> bool {
    env.sleep(grace).await;
    let slots = Arc::new(Slots::new(store, node_id, Uuid::nil(), request_timeout, env, metrics));
    // The position of a WAL that does not exist: every earlier epoch lies before it.
    let chain = Chain { own: (epoch, 0), ..Chain::default() };
    let (collector, _) = Collector::new(slots, Duration::ZERO, chain, WalPosition::default());
    collector.run_once().await
}

impl Drop for Object {
    fn drop(&mut self) {
        // The writer ends by itself once everything queued is durable.
        self.ended.cancel();
    }
}

/// Runs the writer. If it panics, queued records can no longer become durable, so the WAL fails permanently.
async fn run(writer: Writer, shared: Arc<WalQueue>, lease: Lease, ended: CancellationToken) {
    if let Err(why) = caught(writer.run()).await {
        let error = WalError::bug(format!("its writer panicked: {why}"));
        shared.fail(&error, std::collections::VecDeque::new());
    }
    lease.revoke();
    ended.cancel();
}
