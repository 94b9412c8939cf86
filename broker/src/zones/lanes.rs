//! The front's side of staged produce requests: one lane per owner collects requests into staging objects,
//! and delivers the objects in order. The puts overlap, and so do the waits for the owner's WAL.
//!
//! A request with an unknown outcome *breaks* its connection. No later request of that connection is
//! delivered, because it could overtake the client's retry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use towpath_wire::private::PutBudgetStatus;
use uuid::Uuid;

use super::Zones;
use super::inbox::{Delivery, Finished};
use super::message::{self, Blob, Request};
use super::staging::{self, Head};
use crate::storage::{FlushReason, PutBudget};

/// An object takes no further request once it has this size.
const OBJECT_BYTES: usize = 16 << 20;
/// Objects that are being put, or that wait for their delivery.
const OBJECTS_IN_FLIGHT: usize = 4;
const PUT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Lanes(Mutex<BTreeMap<i32, Lane>>);

struct Lane {
    queue: mpsc::UnboundedSender<(Waiting, [Bytes; 2])>,
    /// Bounds the queue in bytes. The limit on requests in flight applies first, unless clients abandon their
    /// connections.
    room: Arc<Semaphore>,
    budget: Arc<Mutex<PutBudget>>,
}

/// A request until the owner has responded. Dropping it breaks its connection.
struct Waiting {
    broken: CancellationToken,
    breaker: DropGuard,
    response: oneshot::Sender<Blob>,
    urgency: Option<FlushReason>,
    _room: OwnedSemaphorePermit,
}

struct Staged {
    object: Uuid,
    requests: Vec<Waiting>,
    /// Returns the checksum, or `None` if the put has failed.
    put: AbortOnDropHandle<Option<u32>>,
}

impl Zones {
    /// Queues a request. The receiver gets the owner's response; if it fails instead, `broken` has been
    /// cancelled.
    pub(crate) fn stage(
        self: &Arc<Self>,
        owner: i32,
        head: &Head,
        records: Bytes,
        broken: &CancellationToken,
    ) -> oneshot::Receiver<Blob> {
        let (response, receiver) = oneshot::channel();
        let (breaker, bytes) = (broken.clone().drop_guard(), records.len() as u32);
        let chunks = staging::encode(head, records);
        let mut lanes = self.lanes.0.lock();
        let lane = lanes.entry(owner).or_insert_with(|| Lane::start(self.clone(), owner));
        if let Ok(room) = lane.room.clone().try_acquire_many_owned(bytes) {
            let waiting =
                Waiting { broken: broken.clone(), breaker, response, urgency: head.urgency, _room: room };
            // Fails only after the broker has stopped.
            let _ = lane.queue.send((waiting, chunks));
        }
        receiver
    }

    /// The budget of a lane, if it limits a producer.
    pub(crate) fn limiting_budget(&self) -> Option<PutBudgetStatus> {
        let now = self.env.elapsed();
        let prices = self.storage.config.prices(None);
        let lanes = self.lanes.0.lock();
        lanes
            .values()
            .filter_map(|lane| lane.budget.lock().status(now, prices))
            .find(|budget| budget.is_limiting)
    }
}

impl Lane {
    fn start(zones: Arc<Zones>, owner: i32) -> Lane {
        let room = zones.lane_bytes_max;
        let (queue, queued) = mpsc::unbounded_channel();
        let (objects, staged) = mpsc::channel(OBJECTS_IN_FLIGHT);
        // Staging objects are in the main store, which is equally near to all zones.
        let batching = zones.storage.config.batching(None, zones.storage.metadata.image().created_in());
        let budget = Arc::new(Mutex::new(PutBudget::new(batching)));
        if let Some(cluster) = zones.cluster.clone() {
            let budget = budget.clone();
            cluster.spawn("the staging of produce requests", async move {
                tokio::join!(stage(&zones, &budget, queued, objects), deliver(&zones, owner, staged));
            });
        }
        Lane { queue, budget, room: Arc::new(Semaphore::new(room.min(Semaphore::MAX_PERMITS))) }
    }
}

/// Starts a put when the budget allows it, or at once for a full object.
async fn stage(
    zones: &Zones,
    budget: &Mutex<PutBudget>,
    mut queued: mpsc::UnboundedReceiver<(Waiting, [Bytes; 2])>,
    objects: mpsc::Sender<Staged>,
) {
    let (env, storage) = (&zones.env, &zones.storage);
    let mut earliest = Duration::ZERO;
    while let Ok(place) = objects.reserve().await {
        let (mut requests, mut chunks, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut urgency = None;
        while bytes < OBJECT_BYTES {
            let due = budget.lock().next_put_at(urgency).max(earliest);
            let next = tokio::select! {
                biased;
                next = queued.recv() => next,
                () = env.sleep(due.saturating_sub(env.elapsed())), if !requests.is_empty() => break,
            };
            let Some((request, encoded)) = next else { return };
            if !request.broken.is_cancelled() {
                bytes += encoded.iter().map(Bytes::len).sum::<usize>();
                urgency = urgency.max(request.urgency);
                requests.push(request);
                chunks.extend(encoded);
            }
        }
        earliest = env.elapsed() + storage.config.wal_flush_interval();
        // A full object has not waited for the budget.
        let is_limiting = budget.lock().spend(env.elapsed(), urgency.filter(|_| bytes < OBJECT_BYTES));
        if is_limiting {
            budget.lock().report_limit(&storage.metrics.wal);
        }
        let (object, segments) = (env.uuid(), storage.segments.clone());
        let put = tokio::spawn(async move {
            let checksum = chunks.iter().fold(0, |checksum, chunk| crc32c::crc32c_append(checksum, chunk));
            let put =
                timeout(PUT_TIMEOUT, segments.put_urgently(&staging::key(object), chunks)).await.ok()?;
            put.inspect_err(|error| tracing::warn!(%error, "cannot put a staging object"))
                .ok()
                .map(|()| checksum)
        });
        place.send(Staged { object, requests, put: AbortOnDropHandle::new(put) });
    }
}

async fn deliver(zones: &Arc<Zones>, owner: i32, mut staged: mpsc::Receiver<Staged>) {
    let storage = &zones.storage;
    for number in 0..u64::MAX {
        let Some(Staged { object, requests, put }) = staged.recv().await else { return };
        let checksum = put.await.ok().flatten();
        let requests = requests.into_iter().enumerate().filter(|(_, request)| !request.broken.is_cancelled());
        let requests: BTreeMap<usize, Waiting> = requests.collect();
        let delivered = match checksum {
            _ if requests.is_empty() => Ok(()),
            Some(checksum) => {
                let (front, epoch, requests) =
                    (zones.node_id, storage.epoch, requests.keys().copied().collect());
                message::call(
                    zones,
                    owner,
                    &Request::Deliver(Delivery { front, epoch, number, object, checksum, requests }),
                )
                .await
            }
            None => Err("the store did not accept the staging object".to_owned()),
        };
        match delivered {
            Ok(()) => drop(tokio::spawn(collect(zones.clone(), owner, object, requests))),
            Err(error) => tracing::info!(
                owner,
                error,
                "cannot deliver staged produce requests; their clients will retry"
            ),
        }
        let segments = storage.segments.clone();
        tokio::spawn(async move { segments.delete(&staging::key(object)).await });
    }
}

async fn collect(zones: Arc<Zones>, owner: i32, object: Uuid, mut requests: BTreeMap<usize, Waiting>) {
    while !requests.is_empty()
        && let Ok(finished) =
            message::call::<Vec<Finished>>(&zones, owner, &Request::Collect { object }).await
    {
        for Finished { request, response } in finished {
            if let (Some(waiting), Some(response)) = (requests.remove(&request), response) {
                waiting.breaker.disarm();
                // The client may have gone.
                let _ = waiting.response.send(response);
            }
        }
    }
}
