//! Keeps verifying what the start has verified once: that the stores enforce put-if-absent, and that the metadata log
//! can be replayed. Also records the version from which the next start notices a rollback of that log.
//!
//! A check precedes each entry of the metadata log, and each takeover begins with such an entry. The WAL's slots
//! therefore need no check of their own, which would delay every acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use towpath_env::Problem;
use towpath_shared_log::{CheckedStore, IntegrityCheck};

use crate::jobs::Job;
use crate::metadata::{Image, LogWatch, ReachedVersion};
use crate::state::BrokerState;
use crate::storage::WalError;

/// Of the checks while the broker acknowledges records. In the main store they only stop the broker sooner.
const MAIN_STORE_INTERVAL: Duration = Duration::from_secs(30);
const WAL_STORE_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two records of the metadata's version. Until a commit's version is recorded, the WAL must
/// keep the uploaded records, so this is well below the grace period of a WAL store.
const VERSION_INTERVAL: Duration = Duration::from_secs(10);

/// Ends all acknowledgements once a store has lost put-if-absent. [`super::Broker::failed`] then stops the broker.
pub(super) async fn watch_put_if_absent(broker: Arc<BrokerState>) {
    let storage = &broker.partitions.shared;
    let mut wal_store = None;
    if let Some(url) = &storage.wal_store
        && let Ok(store) = storage.stores.at(Some(url)).await
    {
        let writer = writer_name(broker.config.node_id);
        wal_store = Some(CheckedStore::new(store, url, &writer, Duration::ZERO, broker.env.clone()));
    }
    let interval = if wal_store.is_some() { WAL_STORE_INTERVAL } else { MAIN_STORE_INTERVAL };
    let wal_store = wal_store.as_ref().unwrap_or(&broker.checked_store);
    let checking = async {
        loop {
            let next_sequence = storage.wal.next_sequence();
            broker.env.sleep(interval).await;
            if storage.wal.next_sequence() > next_sequence {
                // The WAL itself reports an outage.
                let _ = timeout(interval, wal_store.check()).await;
            }
        }
    };
    let problem = tokio::select! {
        biased;
        problem = violation_of(&broker.checked_store) => problem,
        problem = violation_of(wal_store) => problem.within("wal_store"),
        never = checking => never,
    };
    broker.store_violation.send_replace(Some(problem));
    storage.wal.detach(&WalError::Closed);
}

async fn violation_of(store: &CheckedStore) -> Problem {
    first_problem(store.violation()).await
}

pub(super) async fn first_problem(mut problems: tokio::sync::watch::Receiver<Option<Problem>>) -> Problem {
    let found = problems.wait_for(Option::is_some).await.ok().and_then(|problem| problem.clone());
    match found {
        Some(problem) => problem,
        None => std::future::pending().await,
    }
}

pub(super) fn writer_name(node_id: i32) -> String {
    format!("broker-{node_id}")
}

pub(super) async fn watch_metadata_log(broker: Arc<BrokerState>) {
    let mut log = LogWatch::new(broker.metadata.clone());
    loop {
        broker.env.sleep(IntegrityCheck::INTERVAL).await;
        if !broker.metadata.image().is_controller(broker.config.node_id) {
            continue;
        }
        let outcome = log.check_and_repair().await;
        broker.metadata.jobs().record(Job::MetadataCheck, &outcome);
        match outcome {
            Ok(None) => {}
            Ok(Some(damage)) => {
                broker.metrics.metadata_repairs.inc();
                tracing::error!(
                    "a checkpoint has replaced a damaged part of the metadata log: {}; fix: find out what deletes or \
                     changes the store's objects, and run `towpath broker audit`",
                    damage.message
                );
            }
            Err(problem) => tracing::warn!("cannot check the metadata log; retrying in a minute: {problem}"),
        }
    }
}

pub(super) async fn record_reached_versions(broker: Arc<BrokerState>) {
    let interval = VERSION_INTERVAL.min(broker.config.storage.delete_grace / 3).max(Duration::from_secs(1));
    let mut recorded = ReachedVersion::default();
    loop {
        let is_due = |image: &Image| image.version > recorded.0 && image.is_controller(broker.config.node_id);
        broker.metadata.wait_for(is_due).await;
        recorded = record_version(&broker).await.unwrap_or(recorded);
        broker.env.sleep(interval).await;
    }
}

/// No controller follows the last broker that stops.
pub(super) async fn record_version_if_stopped(broker: &BrokerState) {
    if broker.metadata.image().has_only_sealed_wals() {
        record_version(broker).await;
    }
}

async fn record_version(broker: &BrokerState) -> Option<ReachedVersion> {
    let version = ReachedVersion(broker.metadata.image().version);
    match version.write(&*broker.partitions.shared.stores.main, &broker.env).await {
        Ok(()) => Some(version),
        Err(problem) => {
            // The entries of the log go to the same store, and their writers report an outage.
            tracing::info!("cannot record the version of the metadata: {problem}");
            None
        }
    }
}
