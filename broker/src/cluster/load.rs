//! Measures the load of this broker's partitions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_wire::private::{RecordBytes, WalStatus};

use super::{Cluster, LEASE};
use crate::metadata::PartitionId;
use crate::partition::Partition;
use crate::state::BrokerState;
use crate::storage::WalError;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time constant of the moving average, in samples. The average mostly reflects twice as many.
const SAMPLES: u64 = 15;
/// What a batch or a read costs in addition to its bytes.
const REQUEST_WEIGHT: u64 = 1_024;

/// Rates per second.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Load {
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// What the balancer compares: both rates, and the weight of the requests.
    pub weight: u64,
}

impl Load {
    fn zip(self, other: Load, combine: impl Fn(u64, u64) -> u64) -> Load {
        Load {
            bytes_in: combine(self.bytes_in, other.bytes_in),
            bytes_out: combine(self.bytes_out, other.bytes_out),
            weight: combine(self.weight, other.weight),
        }
    }
}

#[derive(Default)]
pub(super) struct Loads {
    pub total: Load,
    pub record_bytes: RecordBytes,
    pub wal: Option<WalStatus>,
    partitions: HashMap<PartitionId, Average>,
}

#[derive(Clone, Copy, Default)]
struct Average {
    load: Load,
    samples: u64,
    /// For how many samples this broker has not owned the partition.
    absences: u64,
}

impl Loads {
    pub fn of(&self, id: PartitionId) -> Load {
        self.partitions.get(&id).map(|average| average.load).unwrap_or_default()
    }

    /// Continues the averages of the previous owner, so that an arriving partition does not look idle.
    pub fn adopt(&mut self, partitions: Vec<(PartitionId, Load)>) {
        let averages =
            partitions.into_iter().map(|(id, load)| (id, Average { load, samples: SAMPLES, absences: 0 }));
        self.partitions.extend(averages);
    }

    fn sample(&mut self, owned: &[Arc<Partition>], elapsed: Duration) {
        self.partitions.retain(|_, average| {
            average.absences += 1;
            average.absences < SAMPLES
        });
        self.total = Load::default();
        let rate = |counter: &AtomicU64| {
            (counter.swap(0, Ordering::Relaxed) as f64 / elapsed.as_secs_f64()).round() as u64
        };
        for partition in owned {
            let (bytes_in, bytes_out) =
                (rate(&partition.traffic.bytes_in), rate(&partition.traffic.bytes_out));
            let weight = bytes_in + bytes_out + REQUEST_WEIGHT * rate(&partition.traffic.requests);
            let average = self.partitions.entry(partition.id()).or_default();
            let samples = (average.samples + 1).min(SAMPLES);
            let load = average
                .load
                .zip(Load { bytes_in, bytes_out, weight }, |old, new| (old * (samples - 1) + new) / samples);
            *average = Average { load, samples, absences: 0 };
            self.total = self.total.zip(load, u64::saturating_add);
        }
    }
}

impl Cluster {
    /// In bytes per second, for a partition that this broker owns.
    pub fn write_rate(&self, id: PartitionId) -> u64 {
        self.loads.lock().of(id).bytes_in
    }

    /// The weights of the partitions that this broker owns.
    pub fn partition_loads(&self) -> Vec<(PartitionId, u64)> {
        let (image, loads) = (self.metadata.image(), self.loads.lock());
        image.owned_by(self.me.node_id).map(|id| (id, loads.of(id).weight)).collect()
    }
}

/// Samples the load and the WAL, and updates the gauges.
pub(super) async fn sample_periodically(broker: Arc<BrokerState>, cluster: Arc<Cluster>) {
    let (storage, metrics) = (&broker.partitions.shared, &cluster.metrics);
    let durable = storage.wal.durable();
    loop {
        cluster.loads.lock().wal = broker.wal_status();
        let (began, queued) = (cluster.env.elapsed(), storage.wal.next_sequence());
        cluster.env.sleep(SAMPLE_INTERVAL).await;
        let owned = broker.partitions.registry.all();
        cluster.loads.lock().sample(&owned, cluster.env.elapsed() - began);
        let is_suspended = matches!(storage.wal.accepting(), Err(WalError::Unavailable { .. }));
        cluster.reads.is_wal_suspended.store(is_suspended, Ordering::Relaxed);
        cluster.loads.lock().record_bytes = broker.zones.traffic.record_bytes();
        if *durable.borrow() < queued {
            // The read finds out whether this broker has lost the store.
            cluster.request_read();
        }
        if broker.partitions.maintenance.uploader().has_too_many_slots() {
            storage.upload.notify_one();
        }
        let image = cluster.metadata.image();
        metrics.load.set(cluster.loads.lock().total.weight as i64);
        metrics.brokers.set(image.up_brokers().count() as i64);
        metrics.offline.set(
            image.placements().filter(|(_, placement)| !image.is_serving(placement.owner)).count() as i64,
        );
        let peers = cluster.peers.borrow();
        let unreachable = peers
            .iter()
            .filter(|(id, peer)| image.is_serving(**id) && !cluster.is_within(peer.reached_at, LEASE));
        metrics.unreachable.set(unreachable.count() as i64);
    }
}
