//! A planned change of owner, performed by the current owner. No stored data is copied.
//!
//! ```text
//! receivers preload ─▶ upload the backlog ─▶ freeze ─▶ one commit: segment, WAL boundary, new owners ─▶ redirect clients
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use super::load::Load;
use super::{Cluster, PeerRequest};
use crate::maintenance::Transfer;
use crate::metadata::{Image, PartitionId};
use crate::partition::HANDED_BYTES_MAX;
use crate::safeguard::Safeguard;
use crate::state::BrokerState;

/// A larger backlog is uploaded before the freeze, at most this many times: producers refill it meanwhile.
const BACKLOG_BYTES_MAX: usize = 1 << 20;
const BACKLOG_UPLOADS_MAX: usize = 3;
/// How long a transfer delays requests. Afterwards, only the requests for its partitions are affected, and
/// those fail.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// How long the delayed requests wait for the other brokers to learn the new owners.
const CONFIRMATION_WAIT: Duration = Duration::from_millis(250);
/// How long a transfer waits for the source to acknowledge forwarded batches. Later ones count as direct
/// writes for a link's gate.
const FORWARDING_WAIT: Duration = Duration::from_secs(2);
const PRELOAD_WAIT: Duration = Duration::from_secs(1);
/// How many partitions a log line names.
const LOGGED_MAX: usize = 20;

impl Cluster {
    /// Delays a request until the transfer in progress has ended, so that its response can name the new
    /// owner. The requests of a connection are ordered, so delaying only those for frozen partitions would
    /// gain little.
    pub async fn await_transfer(&self) {
        let Some(since) = *self.frozen_since.borrow() else { return };
        let left = (since + DELAY_MAX).saturating_sub(self.env.elapsed());
        if !left.is_zero() {
            let _ = timeout(left, self.frozen_since.subscribe().wait_for(|current| *current != Some(since)))
                .await;
        }
    }
}

/// The receiver's part: takes over the measured load, and fills the cache for its coordinators.
pub async fn prepare(broker: &BrokerState, cluster: &Cluster, partitions: Vec<(PartitionId, Load)>) {
    let image = broker.metadata.image();
    let internal =
        partitions.iter().filter(|(id, _)| image.topic_by_id(id.0).is_some_and(|topic| topic.internal));
    let preloads: Vec<_> = internal.map(|(id, _)| broker.partitions.shared.preload(*id)).collect();
    let _ = timeout(PRELOAD_WAIT, join_all(preloads)).await;
    cluster.loads.lock().adopt(partitions);
}

/// Transfers partitions to their new `owners`, and returns how many have moved. It skips those that cannot
/// move now.
///
/// If the future is dropped, frozen partitions stay frozen: the commit may still take effect.
pub async fn transfer(
    broker: &BrokerState,
    cluster: &Cluster,
    mut owners: BTreeMap<PartitionId, i32>,
    reason: String,
) -> usize {
    let (partitions, own) = (&broker.partitions, cluster.me.node_id);
    owners.retain(|id, to| *to != own && partitions.get(id.0, id.1).is_some());
    skip_busy(broker, &mut owners);
    let prepared = by_receiver(&owners).into_iter().map(|(to, ids)| async move {
        let loads = ids.into_iter().map(|id| (id, cluster.loads.lock().of(id))).collect();
        cluster.call::<()>(to, PeerRequest::Prepare(loads)).await.ok().map(|()| to)
    });
    let prepared = join_all(prepared).await;
    owners.retain(|_, to| prepared.contains(&Some(*to)));
    if owners.is_empty() || partitions.accepting().is_err() {
        return 0;
    }

    let _unpaced = partitions.shared.segments.write_pace.suspend();
    let (uploader, uploading) = (partitions.maintenance.uploader(), partitions.shared.uploading.lock().await);
    for _ in 0..BACKLOG_UPLOADS_MAX {
        if partitions.shared.unuploaded_bytes() > BACKLOG_BYTES_MAX {
            partitions.shared.wal.flush();
            uploader.upload(&uploading, &Transfer::default()).await;
        }
    }
    skip_busy(broker, &mut owners);
    let (mut leaving, mut handed_bytes) = (Vec::new(), 0);
    owners.retain(|id, _| {
        let Some(partition) = partitions.get(id.0, id.1).filter(|_| handed_bytes < HANDED_BYTES_MAX) else {
            return false;
        };
        handed_bytes += partition.state.lock().log.handed(*id).len();
        leaving.push(partition);
        true
    });
    if leaving.is_empty() {
        return 0;
    }

    let began = cluster.env.elapsed();
    cluster.frozen_since.send_replace(Some(began));
    leaving.iter().for_each(|partition| partition.freeze());
    let _ = timeout(
        FORWARDING_WAIT,
        join_all(leaving.iter().map(|partition| partition.forwarding_settled()).collect::<Vec<_>>()),
    )
    .await;
    let mut transfer = Transfer { owners, reason };
    Safeguard::NoThawInDoubt.complete(uploader.upload(&uploading, &transfer)).await;
    // The image decides, and not the result of the commit: an attempt with an unknown outcome may have taken
    // effect.
    let image = broker.metadata.image();
    partitions.registry.sync(&image);
    for partition in leaving.iter().filter(|partition| !partition.is_retired() || !image.is_live(cluster.me))
    {
        partition.thaw();
        transfer.owners.remove(&partition.id());
    }
    cluster.await_confirmations(CONFIRMATION_WAIT).await;
    cluster.frozen_since.send_replace(None);
    cluster.metrics.pause.observe((cluster.env.elapsed() - began).as_secs_f64());
    cluster.metrics.transferred.inc_by(transfer.owners.len() as u64);
    log_transfers(&image, own, &transfer.owners, &transfer.reason);
    transfer.owners.len()
}

/// Removes the partitions for which a link's move is in progress.
fn skip_busy(broker: &BrokerState, owners: &mut BTreeMap<PartitionId, i32>) {
    let moving = broker.groups.moving_partitions(&broker.metadata.image());
    owners.retain(|id, _| !moving.contains(id));
}

fn by_receiver(owners: &BTreeMap<PartitionId, i32>) -> BTreeMap<i32, Vec<PartitionId>> {
    let mut received = BTreeMap::<_, Vec<_>>::new();
    for (id, to) in owners {
        received.entry(*to).or_default().push(*id);
    }
    received
}

pub(super) fn log_transfers(image: &Image, from: i32, owners: &BTreeMap<PartitionId, i32>, reason: &str) {
    for (to, ids) in by_receiver(owners) {
        for ids in ids.chunks(LOGGED_MAX) {
            let names = ids.iter().filter_map(|(topic_id, index)| {
                Some(format!("{}-{index}", image.topic_by_id(*topic_id)?.name))
            });
            tracing::info!(
                from,
                to,
                reason,
                partitions = names.collect::<Vec<_>>().join(","),
                "partitions transferred"
            );
        }
    }
}
