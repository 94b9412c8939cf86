//! How a prepared transaction gets its markers and completes. This depends on whether the coordinator and the
//! partitions share a WAL.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::coordinator::{Inner, Transactions};
use super::shard::{Entry, Shard};
use super::state::{Status, Transaction};
use crate::cluster::Cluster;
use crate::group::OFFSETS_TOPIC;
use crate::partition::{Marker, Outcome, Refusal};

/// The delay while markers cannot be written, usually because the group coordinator is still loading.
const MARKER_RETRY: Duration = Duration::from_millis(50);

pub(super) trait Completion: Send + Sync {
    /// Checks, before the decision is written, that its markers can follow.
    fn check_ready(&self, inner: &Inner, prepared: &Transaction) -> Result<(), ResponseError>;

    /// Begins to write the markers if the entry's latest state is a prepared transaction.
    fn begin(&self, inner: &Inner, shard: &Arc<Shard>, entry: &mut Entry) -> Result<Progress, ResponseError>;

    /// Completes the prepared transaction that a request has found, or returns an error that the producer
    /// retries.
    fn require_completed(&self, inner: &Inner, shard: &Shard, entry: &mut Entry)
    -> Result<(), ResponseError>;

    /// Starts the background task of a prepared transaction that needs one and has none.
    fn ensure_task(&self, inner: &Inner, shard: &Arc<Shard>, entry: &mut Entry);

    /// Resumes the completion if the entry was loaded with a prepared transaction.
    fn recover<'a>(
        &'a self,
        inner: &'a Inner,
        shard: &'a Arc<Shard>,
        entry: &'a Mutex<Entry>,
    ) -> BoxFuture<'a, ()>;

    /// See [`Transactions::abort_for_marker`].
    fn abort_for_marker<'a>(
        &'a self,
        transactions: &'a Transactions,
        request: AdminMarker<'a>,
    ) -> BoxFuture<'a, Result<bool, ResponseError>>;
}

pub(super) fn select(cluster: Option<Arc<Cluster>>) -> Box<dyn Completion> {
    match cluster {
        None => Box::new(SharedWal),
        Some(cluster) => Box::new(SeparateWals(cluster)),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// No marker is outstanding, so the caller writes the next state.
    Done,
    /// A task writes the markers and the completed state.
    InBackground,
}

/// A marker that an administrator has sent to one partition with WriteTxnMarkers.
#[derive(Clone, Copy)]
pub struct AdminMarker<'a> {
    pub marker: Marker,
    pub topic: &'a str,
    pub index: i32,
    /// Whether the partition has records of the producer's open transaction.
    pub has_records: bool,
}

impl Transactions {
    /// A marker in one partition would tear a transaction that a coordinator still runs, so an abort marker
    /// aborts the whole transaction, and a commit marker is rejected. Returns whether there was such a
    /// transaction.
    pub async fn abort_for_marker(&self, request: AdminMarker<'_>) -> Result<bool, ResponseError> {
        self.inner.completion.abort_for_marker(self, request).await
    }
}

/// A single broker queues the decision, the markers and the completed state in one WAL, under the lock of the
/// transactional ID.
struct SharedWal;

impl Completion for SharedWal {
    fn check_ready(&self, inner: &Inner, prepared: &Transaction) -> Result<(), ResponseError> {
        let mut offsets = prepared.partitions.get(OFFSETS_TOPIC).into_iter().flatten();
        if offsets.all(|index| inner.groups.is_loaded(*index)) {
            Ok(())
        } else {
            Err(ResponseError::CoordinatorLoadInProgress)
        }
    }

    fn begin(&self, inner: &Inner, shard: &Arc<Shard>, entry: &mut Entry) -> Result<Progress, ResponseError> {
        if let Some(prepared @ Transaction { status: Status::Prepare(outcome), .. }) = &entry.state {
            write_markers(inner, shard, prepared, *outcome)?;
        }
        Ok(Progress::Done)
    }

    fn require_completed(
        &self,
        inner: &Inner,
        shard: &Shard,
        entry: &mut Entry,
    ) -> Result<(), ResponseError> {
        if let Some(prepared @ Transaction { status: Status::Prepare(outcome), .. }) = &entry.state {
            let now_ms = inner.env.now_ms();
            let completed = prepared.completed(*outcome, now_ms);
            inner.check_can_end(prepared)?;
            write_markers(inner, shard, prepared, *outcome)?;
            shard.write(entry, Some(completed), now_ms)?;
        }
        Ok(())
    }

    fn ensure_task(&self, _: &Inner, _: &Arc<Shard>, _: &mut Entry) {
        // Markers are written under the lock, never by a task.
    }

    fn recover<'a>(
        &'a self,
        inner: &'a Inner,
        shard: &'a Arc<Shard>,
        entry: &'a Mutex<Entry>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // An empty change completes a prepared transaction.
            while inner.change(shard, entry, |_| Ok::<_, ResponseError>(())).is_err()
                && !entry.lock().is_removed
            {
                inner.env.sleep(MARKER_RETRY).await;
            }
        })
    }

    fn abort_for_marker<'a>(
        &'a self,
        transactions: &'a Transactions,
        request: AdminMarker<'a>,
    ) -> BoxFuture<'a, Result<bool, ResponseError>> {
        transactions.abort_locally(request.marker, request.topic, request.index).boxed()
    }
}

fn write_markers(
    inner: &Inner,
    shard: &Shard,
    prepared: &Transaction,
    outcome: Outcome,
) -> Result<(), ResponseError> {
    let marker = Marker { producer: prepared.producer, outcome, coordinator_epoch: shard.log.leader_epoch() };
    let image = inner.metadata.image();
    for (topic, indexes) in &prepared.partitions {
        if topic == OFFSETS_TOPIC {
            indexes.iter().try_for_each(|index| inner.groups.end_transaction(*index, marker).map(drop))?;
            continue;
        }
        // A deleted topic needs its markers as long as it can be restored.
        let ids = image.ids_named(topic).flat_map(|id| indexes.iter().map(move |index| (id, *index)));
        for partition in ids.filter_map(|(id, index)| inner.partitions.get(id, index)) {
            match partition.append_marker(marker).map_err(|error| error.reason) {
                Ok(_) | Err(Refusal::Deleted | Refusal::LinkedTransaction { .. }) => {}
                Err(_) => return Err(ResponseError::CoordinatorNotAvailable),
            }
        }
    }
    Ok(())
}

/// In a cluster, a task sends the markers to the partitions' owners once the decision is durable (`markers`).
struct SeparateWals(Arc<Cluster>);

impl Completion for SeparateWals {
    fn check_ready(&self, _: &Inner, _: &Transaction) -> Result<(), ResponseError> {
        // The task retries until every partition has its marker.
        Ok(())
    }

    fn begin(&self, inner: &Inner, shard: &Arc<Shard>, entry: &mut Entry) -> Result<Progress, ResponseError> {
        let needs_markers =
            |state: &Transaction| matches!(state.status, Status::Prepare(_)) && !state.partitions.is_empty();
        if !entry.state.as_ref().is_some_and(needs_markers) {
            return Ok(Progress::Done);
        }
        self.ensure_task(inner, shard, entry);
        Ok(Progress::InBackground)
    }

    fn require_completed(&self, _: &Inner, _: &Shard, _: &mut Entry) -> Result<(), ResponseError> {
        Err(ResponseError::ConcurrentTransactions)
    }

    fn ensure_task(&self, inner: &Inner, shard: &Arc<Shard>, entry: &mut Entry) {
        inner.start_completion(&self.0, shard, entry);
    }

    fn recover<'a>(
        &'a self,
        inner: &'a Inner,
        shard: &'a Arc<Shard>,
        entry: &'a Mutex<Entry>,
    ) -> BoxFuture<'a, ()> {
        self.ensure_task(inner, shard, &mut entry.lock());
        ready(()).boxed()
    }

    fn abort_for_marker<'a>(
        &'a self,
        transactions: &'a Transactions,
        request: AdminMarker<'a>,
    ) -> BoxFuture<'a, Result<bool, ResponseError>> {
        // Without records in this partition, the marker cannot tear a transaction.
        if !request.has_records {
            return ready(Ok(false)).boxed();
        }
        transactions.abort_anywhere(&self.0, request.marker, request.topic, request.index).boxed()
    }
}
