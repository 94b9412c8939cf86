//! The background work for WALs in separate stores: notices the loss of such a store, and empties the stores
//! that a broker has left.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::time::timeout;
use towpath_shared_log::advice;
use towpath_wire::private::WalStatus;

use super::{PartitionContext, Partitions};
use crate::jobs::Job;
use crate::metadata::entry::{Entry, WalStoresSet};
use crate::storage::{StoreFailure, WalError, collect_object_wal};

const TICK: Duration = Duration::from_secs(1);
/// The WAL store is lost if it accepts no write for this long, while the main store responds.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// On a slow machine or network, the WAL store also gets this many round trips of the main store.
const LOST_AFTER_ROUND_TRIPS: u32 = 20;
/// How often the broker checks that it finds each WAL.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const COLLECT_RETRY: Duration = Duration::from_secs(600);
const LOST_FIX: &str = "restore the WAL store; until then, the broker continues on the main store";

impl Partitions {
    pub(super) fn start_wal_store_tasks(&self) {
        let (shared, stopping) = (&self.shared, &self.stopping);
        let spawn = |name: &'static str, task| self.tasks.spawn_until(name, stopping.clone(), task);
        if let Some(url) = shared.wal_store.clone() {
            spawn("the claim of the WAL store", renew_claim(shared.clone(), url.clone()).boxed());
            spawn("the watcher of the WAL store", detach_when_lost(shared.clone(), url).boxed());
        }
        if shared.wal_store.is_some() || shared.is_clustered {
            spawn("the check of WAL stores", check_periodically(shared.clone()).boxed());
        }
        let (shared, node_id, epoch) = (shared.clone(), shared.config.node_id, shared.epoch);
        let collected = async move { shared.collect_former_wals(node_id, epoch).await };
        spawn("the collector of former object WALs", collected.boxed());
    }
}

impl PartitionContext {
    /// `None` with the disk WAL. The caller adds the cost.
    pub fn wal_status(&self) -> Option<WalStatus> {
        let status = self.wal.status(self.config.prices(self.wal_store.as_deref()))?;
        Some(WalStatus {
            store: self.wal_store.clone(),
            is_switch_pending: self.wal_store != self.config.wal_store,
            lost_store: self.config.lost_wal_store.clone(),
            unreadable: self.unreadable_wals.lock().clone(),
            ..status
        })
    }

    /// Deletes a broker's slots before `epoch` from the stores that do not have its current WAL, and then
    /// removes those stores from the metadata.
    pub(super) async fn collect_former_wals(&self, node_id: i32, epoch: i64) {
        let Some(wal) = self.metadata.image().wal(node_id).cloned() else { return };
        let in_main = async {
            if wal.position.is_none() || wal.stores.current.is_some() {
                self.collect_in(None, node_id, epoch).await;
            }
        };
        let in_others = async {
            let mut stores = wal.stores.clone();
            for url in &wal.stores.former {
                if self.may_return_to(node_id, url).await {
                    continue;
                }
                self.collect_in(Some(url), node_id, epoch).await;
                stores.former.remove(url);
                // If this fails, the broker's next start repeats the deletion.
                let entry = WalStoresSet { node_id, epoch, stores: stores.clone() };
                if self.metadata.propose(Entry::WalStoresSet(entry)).await.is_ok() {
                    tracing::info!(
                        broker = node_id,
                        store = url,
                        "the broker no longer needs its former WAL store"
                    );
                }
            }
        };
        tokio::join!(in_main, in_others);
    }

    /// The metadata keeps naming such a store, so that the broker's next start does not mistake an empty mount point for
    /// a new store. The configuration of another broker is unknown.
    async fn may_return_to(&self, node_id: i32, url: &str) -> bool {
        if node_id == self.config.node_id {
            return self
                .config
                .wal_store
                .as_ref()
                .or(self.config.lost_wal_store.as_ref())
                .is_some_and(|own| own == url);
        }
        self.stores.is_claimed(url, self.metadata.image().store_id).await == Ok(false)
    }

    async fn collect_in(&self, url: Option<&str>, node_id: i32, epoch: i64) {
        let (store_id, grace) = (self.metadata.image().store_id, self.config.wal_delete_grace(url));
        loop {
            let exists = match url {
                Some(url) => self.stores.is_claimed(url, store_id).await,
                None => Ok(true),
            };
            let is_done = match (exists, self.stores.at(url).await) {
                (Ok(false), _) => true,
                (Ok(true), Ok(store)) => {
                    let (env, metrics, limit) =
                        (self.env.clone(), self.metrics.wal.clone(), self.config.wal_request_timeout);
                    collect_object_wal(store, env, metrics, node_id, epoch, limit, grace).await
                }
                (Err(problem), _) | (_, Err(problem)) => {
                    tracing::warn!("cannot delete the slots in a former WAL store; retrying: {problem}");
                    false
                }
            };
            if is_done {
                self.metadata.jobs().succeeded(Job::FormerWalCollection);
                return;
            }
            self.metadata.jobs().failed(Job::FormerWalCollection);
            self.env.sleep(COLLECT_RETRY).await;
        }
    }

    fn lose_wal_store(&self, url: &str, request: &'static str, reason: String, waited: Duration) {
        let last = Some(Box::new(StoreFailure {
            request,
            object: url.to_owned(),
            reason,
            fix: LOST_FIX.to_owned(),
        }));
        self.wal.detach(&WalError::Unavailable { waited_ms: waited.as_millis() as u64, last });
    }
}

/// A copy from between the first claim of this start and the binding of the WAL still shows a clean stop.
async fn renew_claim(shared: Arc<PartitionContext>, url: String) {
    while shared.stores.renew_claim(&url).await.is_err() {
        shared.env.sleep(CHECK_INTERVAL).await;
    }
}

/// Without its WAL store, the broker's memory may be the only copy of acknowledged records, and no other
/// broker could take over. So the broker uploads those records, and starts again with its WAL in the main store.
async fn detach_when_lost(shared: Arc<PartitionContext>, url: String) {
    let Ok(store) = shared.stores.at(Some(&url)).await else { return };
    loop {
        let queued = shared.wal.next_sequence();
        shared.env.sleep(TICK).await;
        let began = shared.env.elapsed();
        if shared.wal.is_waiting(queued)
            && let Some(reason) = confirm_loss(&shared, &store).await
        {
            return shared.lose_wal_store(&url, "put", reason, shared.env.elapsed() - began);
        }
    }
}

/// Returns the WAL store's last error; `None` as soon as any write succeeds, or the main store fails too. One
/// lost or large request must not stop the broker, so independent requests decide.
async fn confirm_loss(shared: &PartitionContext, store: &Arc<dyn ObjectStore>) -> Option<String> {
    let (env, probe) = (&shared.env, Path::from(format!("probe/writable-{}", shared.config.node_id)));
    let durable_below = *shared.wal.durable().borrow();
    let (mut puts, mut reason) = (FuturesUnordered::new(), "no response".to_owned());
    // Only ticks are counted, so that a pause of this process is not taken for the store's silence.
    let (mut waited, mut slowest) = (Duration::ZERO, Duration::ZERO);
    while waited < LOST_AFTER + slowest * LOST_AFTER_ROUND_TRIPS {
        puts.push(store.put(&probe, "probe".into()));
        let mut tick =
            std::pin::pin!(futures::future::join(main_round_trip(shared, &probe), env.sleep(TICK)));
        let round_trip = loop {
            tokio::select! {
                biased;
                Some(put) = puts.next() => reason = advice::message(&put.err()?),
                (round_trip, ()) = &mut tick => break round_trip?,
            }
        };
        if *shared.wal.durable().borrow() > durable_below {
            return None;
        }
        (waited, slowest) = (waited + TICK, slowest.max(round_trip));
    }
    Some(reason)
}

/// `None` if the main store fails, or does not respond within a tick.
async fn main_round_trip(shared: &PartitionContext, probe: &Path) -> Option<Duration> {
    let began = shared.env.elapsed();
    let read = timeout(TICK, shared.stores.main.head(probe)).await;
    matches!(read, Ok(Ok(_) | Err(object_store::Error::NotFound { .. })))
        .then(|| (shared.env.elapsed() - began).min(TICK))
}

/// Finds out before a failure that this broker could not take over another one, or that its own store has
/// been emptied.
async fn check_periodically(shared: Arc<PartitionContext>) {
    let in_use = |image: &crate::metadata::Image| -> Vec<_> {
        let unsealed = image.wals.iter().filter(|(_, wal)| wal.sealed_by.is_none());
        unsealed
            .filter_map(|(node_id, wal)| Some((*node_id, wal.stores.current.clone()?, wal.wal_id)))
            .collect()
    };
    loop {
        let (wals, mut unreadable) = (in_use(&shared.metadata.image()), Vec::new());
        for (node_id, url, wal_id) in wals.clone() {
            if node_id != shared.config.node_id {
                if let Err(problem) = shared.stores.require_wal(&url, node_id, wal_id).await {
                    tracing::warn!("this broker could not take over broker {node_id}: {problem}");
                    unreadable.push(node_id);
                }
            } else if wal_id == shared.wal.id() && shared.stores.has_wal(&url, wal_id).await == Ok(false) {
                shared.lose_wal_store(
                    &url,
                    "get",
                    "the store no longer contains this WAL".to_owned(),
                    Duration::ZERO,
                );
            }
        }
        *shared.unreadable_wals.lock() = unreadable;
        let _ = timeout(CHECK_INTERVAL, shared.metadata.wait_for(|image| in_use(image) != wals)).await;
    }
}
