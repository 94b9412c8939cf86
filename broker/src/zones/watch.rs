//! Wakes a front's waiting fetches when an owner has new records. All fetches share one long poll per owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared as SharedFuture};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::Zones;
use super::message::{self, LONG_POLL, Request};

/// The response to [`Request::Watch`]; see [`crate::partition::directions::Advances`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Advanced {
    pub count: u64,
    /// In ascending order.
    pub buckets: Vec<usize>,
}

type SharedPoll = SharedFuture<BoxFuture<'static, Option<Arc<Advanced>>>>;

/// The polls in progress, by owner and count.
#[derive(Default)]
pub(super) struct Watches(Mutex<BTreeMap<(i32, u64), SharedPoll>>);

/// What has advanced on `owner` since its count was `after`; `None` if the owner does not respond.
pub(crate) fn poll(zones: &Arc<Zones>, owner: i32, after: u64) -> SharedPoll {
    let mut polls = zones.watches.0.lock();
    let poll = polls.entry((owner, after)).or_insert_with(|| {
        let zones = zones.clone();
        // The poll outlives the fetch, so that its connection stays usable.
        let task = tokio::spawn(async move {
            let advanced = message::call(&zones, owner, &Request::Watch { after }).await;
            zones.watches.0.lock().remove(&(owner, after));
            advanced.ok().map(Arc::new)
        });
        task.map(|ended| ended.ok().flatten()).boxed().shared()
    });
    poll.clone()
}

pub(crate) async fn respond(zones: &Zones, after: u64) -> Advanced {
    let storage = &zones.storage;
    let mut durable = storage.wal.durable();
    // After a timeout, the response says that nothing has advanced.
    drop(timeout(LONG_POLL, durable.wait_for(|_| storage.advances.count() != after)).await);
    Advanced { count: storage.advances.count(), buckets: storage.advances.buckets_after(after) }
}

#[cfg(test)]
impl Zones {
    pub(crate) fn is_watching(&self) -> bool {
        !self.watches.0.lock().is_empty()
    }
}
