//! Recovers the partitions of another broker from its WAL, as that broker's restart would, and hands them to
//! new owners.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_env::Problem;

use super::open::recover;
use super::snapshot::{SnapshotBuilder, SnapshotName, load_snapshot};
use super::wal_location::{Opening, WalResources};
use super::wal_loss::WalLoss;
use super::{HANDED_BYTES_MAX, Partitions};
use crate::maintenance::Run;
use crate::metadata::entry::{
    BrokerStateChanged, Handoff, HandoffsAbsorbed, PartitionsTransferred, StateChange,
};
use crate::metadata::{Entry, Incarnation, PartitionId, WalPosition, WalSealed, WalTrim};
use crate::safeguard::Safeguard;
use crate::storage::{FencedWal, Registration, StorageConfig, collect_unused_wal, fence_object_wal};

impl Partitions {
    /// Takes over from a broker that this one has declared down; `failed` has the epoch that the declaration
    /// assigned. `assign` chooses the new owners. Returns the partitions that have moved. A takeover that
    /// fails can be repeated.
    pub(crate) async fn take_over(
        &self,
        failed: Incarnation,
        reason: &str,
        assign: impl FnOnce(&[PartitionId]) -> BTreeMap<PartitionId, i32>,
    ) -> Result<BTreeMap<PartitionId, i32>, Problem> {
        let (shared, Incarnation { node_id, epoch }) = (&self.shared, failed);
        // The broker has received no partition and committed no upload since the declaration.
        let image = shared.metadata.image();
        let wal = image.wal(node_id).cloned().unwrap_or_default();
        let known = load_snapshot(&image, node_id, &shared.segments).await?;
        // No broker serves under this epoch, so it has no lease.
        let config = StorageConfig {
            node_id,
            wal_lease: Duration::ZERO,
            wal_accept_loss: false,
            ..shared.config.clone()
        };
        let own = Registration { epoch, address: format!("broker {}", shared.config.node_id) };
        let opening =
            Opening { config: &config, metadata: &shared.metadata, own: &own, image: &image, known: &known };
        let url = wal.stores.current.as_deref();
        // No broker continues a sealed WAL in a separate store, and that store may be lost.
        let fenced = match wal.position.filter(|_| url.is_none() || wal.sealed_by.is_none()) {
            Some(position) => {
                let WalResources { stores, env, metrics } = self.wal_resources.clone();
                if let Some(url) = url
                    && Safeguard::WalFound.is_on()
                {
                    stores.require_wal(url, node_id, wal.wal_id).await?;
                }
                let store = stores.at(url).await?;
                fence_object_wal(
                    store,
                    env,
                    metrics,
                    opening.object_settings(wal.wal_id, position, wal.trimmed_to, url),
                )
                .await?
            }
            // The broker may also have failed before it bound an object WAL.
            None => FencedWal {
                records: Vec::new(),
                next_sequence: wal.trimmed_to,
                next_slot: 0,
                lease_expiry: Duration::ZERO,
            },
        };
        let mut loss = WalLoss::of_replaced_wal(&image, node_id);
        let mut logs = recover(&image, node_id, known, wal.wal_id, fenced.records, &mut loss)?;
        loss.finish(&mut logs, &image, shared.env.now_ms())?;
        let logs: BTreeMap<_, _> = logs.into_iter().collect();

        let runs = logs
            .iter()
            .map(|(&partition, state)| Run { partition, batches: state.tail.batches().cloned().collect() });
        let objects = shared.put_runs(runs.collect()).await;
        // A refused connection does not prove that the broker has stopped responding to clients.
        if Safeguard::LeaseWait.is_on() {
            shared.env.sleep(fenced.lease_expiry.saturating_sub(shared.env.elapsed())).await;
        }

        let owners = assign(&logs.keys().copied().collect::<Vec<_>>());
        let (mut handoffs, mut handed_bytes) = (Vec::new(), 0);
        let mut remaining = SnapshotBuilder::new(wal.wal_id);
        for (&partition, state) in &logs {
            if handed_bytes < HANDED_BYTES_MAX
                && let Some((&to, placement)) = owners.get(&partition).zip(image.placement(partition))
                && let Some(state) = state.log.handed_if_it_fits(partition)
            {
                handed_bytes += state.len();
                handoffs.push(Handoff { partition, tenure: placement.tenure, to, state, link: None });
            } else {
                remaining.add(partition.0, partition.1, &state.log);
            }
        }
        if handoffs.is_empty() && !owners.is_empty() {
            let message = "its remaining partitions have too much producer state to move";
            return Err(Problem::new(message, format!("start broker {node_id} again")));
        }
        let end = fenced.next_sequence;
        let name = SnapshotName { node_id, trim_to: end, segment: objects.first() };
        let snapshot = shared.store_snapshot(name, remaining.finish().bytes).await;
        let position = wal.position.map(|_| WalPosition { epoch, slot: fenced.next_slot, lease_ms: 0 });
        let trim = WalTrim { node_id, epoch, trimmed_to: end, position, snapshot: Some(snapshot) };
        let moved = handoffs.iter().map(|handoff| (handoff.partition, handoff.to)).collect();
        let absorbed = logs.keys().filter_map(|id| Some((*id, image.placement(*id)?.tenure))).collect();
        let (reason, time_ms) = (reason.to_owned(), shared.env.now_ms());
        let mut entries = objects.into_entries(trim);
        entries.extend(loss.entry(&image, node_id, epoch));
        entries.extend([
            Entry::HandoffsAbsorbed(HandoffsAbsorbed { partitions: absorbed }),
            Entry::PartitionsTransferred(PartitionsTransferred { from: failed, handoffs, reason, time_ms }),
            WalSealed { node_id, epoch, end }.into(),
            Entry::BrokerStateChanged(BrokerStateChanged { broker: failed, change: StateChange::TakenOver }),
        ]);
        shared.metadata.propose_all(entries).await.map_err(|error| error.problem())?;
        Ok(moved)
    }

    /// Deletes the uploaded part of another broker's WAL, after the grace period.
    pub(crate) async fn collect_wal_of(&self, node_id: i32) {
        let (image, config) = (self.shared.metadata.image(), &self.shared.config);
        let Some(mut position) = image.wal(node_id).and_then(|wal| wal.position) else { return };
        // A broker that has started again collects its own slots.
        if image.is_live(image.incarnation(node_id)) {
            return;
        }
        let url = image.wal_store(node_id).map(str::to_owned);
        if url.is_some() && image.wal(node_id).is_some_and(|wal| wal.sealed_by.is_some()) {
            // Puts may have landed after the seal.
            position.slot = u64::MAX;
        }
        let epoch = image.broker_epoch(node_id);
        drop(image);
        let WalResources { stores, env, metrics } = self.wal_resources.clone();
        env.sleep(config.wal_delete_grace(url.as_deref())).await;
        if let Ok(store) = stores.at(url.as_deref()).await {
            collect_unused_wal(store, env, metrics, node_id, position, config.wal_request_timeout).await;
        }
        self.shared.collect_former_wals(node_id, epoch).await;
    }
}
