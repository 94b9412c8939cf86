//! Lets a broker continue on the main store while its WAL store is unavailable, and brings it back afterwards.
//!
//! A WAL store is often in one zone, and healthy brokers must not fail with that zone. A WAL changes its store only at a
//! start, after the previous one has been sealed. Both directions are therefore a restart within the process.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::ObjectStore;
use towpath_env::Problem;

use super::outage::{RequestKind, outage_of, try_request};
use super::wal_store;
use crate::metadata::Image;
use crate::state::BrokerState;
use crate::storage::{StorageConfig, Stores};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Each failure of the WAL store stops the producers for some seconds, so a store that flaps must not be used.
const STABLE_FOR: Duration = Duration::from_mins(5);
/// Between the returns of two brokers, because each transfers its partitions to the others first.
const RETURN_SPACING: Duration = Duration::from_secs(30);
const RESTART_MAX: Duration = Duration::from_mins(5);

/// Why the broker starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// A wrong setting must fail, so that the operator notices it.
    OfProcess,
    AfterLostWalStore,
    AfterOtherCause,
}

/// Claims the configured WAL store, or returns a configuration without it. `client` is that store's.
pub(super) async fn claim_or_fall_back(
    config: StorageConfig,
    client: Option<&dyn ObjectStore>,
    stores: &Stores,
    image: &Image,
    start: Start,
) -> Result<StorageConfig, Problem> {
    let Some(url) = config.wal_store.clone() else { return Ok(config) };
    if !can_do_without(&url, &config, stores, image).await? {
        return wal_store::claim(&url, &config, stores, image).await.map(|()| config);
    }
    let mut failure = None;
    if start == Start::AfterLostWalStore {
        failure = Some(Problem::without_fix("it has stopped accepting writes"));
    } else if let Some(client) = client {
        failure = outage_of(client, RequestKind::Write, &stores.env).await;
    }
    let cause = match failure {
        Some(problem) => problem,
        None => match wal_store::claim(&url, &config, stores, image).await {
            Ok(()) => return Ok(config),
            Err(problem) if start == Start::OfProcess => return Err(problem),
            Err(problem) => problem,
        },
    };
    tracing::warn!(
        "the WAL moves to the main store, because {url} is unusable: {}; fix: restore that store, to which the broker \
         returns by itself",
        cause.message
    );
    Ok(StorageConfig { wal_store: None, lost_wal_store: Some(url), ..config })
}

/// A store that no broker has used is more likely misspelled than lost. An unsealed WAL there has acknowledged records,
/// which an outage must not give up, even if the operator has accepted the loss of a damaged slot.
async fn can_do_without(
    url: &str,
    config: &StorageConfig,
    stores: &Stores,
    image: &Image,
) -> Result<bool, Problem> {
    let own = image.wal(config.node_id).filter(|wal| wal.stores.current.as_deref() == Some(url));
    if own.is_some_and(|wal| wal.sealed_by.is_none()) {
        return Ok(false);
    }
    Ok(image.wal_stores().contains(url) || stores.was_ever_claimed(url).await?)
}

/// Resolves when the WAL should return from the main store to the configured one.
pub(super) async fn await_return(broker: &BrokerState) {
    let (config, storage) = (broker.config.storage(), &broker.partitions.shared);
    let (Some(url), None) = (&config.wal_store, &storage.wal_store) else {
        return std::future::pending().await;
    };
    let (mut stable_since, mut absences) = (broker.env.elapsed(), Absences::default());
    loop {
        broker.env.sleep(CHECK_INTERVAL).await;
        let (image, now) = (broker.metadata.image(), broker.env.elapsed());
        let earlier_brokers =
            image.members().filter(|(other, _)| *other < config.node_id && image.is_up(*other));
        let is_due = now >= stable_since + STABLE_FOR + RETURN_SPACING * earlier_brokers.count() as u32;
        let is_settled = absences.observe(&image, now);
        if !accepts_writes(url, &storage.stores, &image).await {
            stable_since = broker.env.elapsed();
            continue;
        }
        if !is_due || !is_settled {
            continue;
        }
        // The start would fall back again if any of its checks failed.
        if wal_store::claim(url, &config, &storage.stores, &image).await.is_err() {
            stable_since = broker.env.elapsed();
        } else if absences.observe(&broker.metadata.image(), broker.env.elapsed()) {
            return;
        }
    }
}

async fn accepts_writes(url: &str, stores: &Stores, image: &Image) -> bool {
    if stores.is_claimed(url, image.store_id).await != Ok(true) {
        return false;
    }
    let Ok(store) = stores.at(Some(url)).await else { return false };
    matches!(try_request(&*store, RequestKind::Write, &stores.env).await, Some(Ok(())))
}

/// Since when each broker has not been up. One that restarts looks like one that is gone for good.
#[derive(Default)]
struct Absences(BTreeMap<i32, Duration>);

impl Absences {
    /// Returns whether no broker is likely to be restarting.
    fn observe(&mut self, image: &Image, now: Duration) -> bool {
        let absent = image.members().map(|(node_id, _)| node_id).filter(|node_id| !image.is_up(*node_id));
        self.0 = absent.map(|node_id| (node_id, self.0.get(&node_id).copied().unwrap_or(now))).collect();
        self.0.values().all(|since| now >= *since + RESTART_MAX)
    }
}
