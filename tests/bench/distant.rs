//! An object store that is some milliseconds away: SeaweedFS behind a proxy that delays every request.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::{Builder, Runtime};
use towpath_tests::stores::proxy::{Proxy, Weather};
use towpath_tests::stores::{Store, StoreKind};

/// Runs until it is dropped.
pub struct Distant {
    store: Store,
    proxy: Proxy,
    /// A thread for the proxy: that of the clients measures how long they wait.
    runtime: Option<Runtime>,
}

impl Distant {
    /// Starts it, with its data in `folder`.
    pub async fn start(folder: &Path, round_trip: Duration) -> Result<Distant> {
        let store = Store::start(StoreKind::SeaweedFs, folder).await?;
        let address = store.address().context("SeaweedFS has an address")?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let proxy = runtime.spawn(Proxy::start(address, 0)).await??;
        proxy.set_weather(Weather { round_trip, ..Weather::default() });
        proxy.start_measuring();
        Ok(Distant { store, proxy, runtime: Some(runtime) })
    }

    pub fn url(&self) -> &str {
        self.store.url()
    }

    /// The environment variables with which a broker reaches the store.
    pub fn environment(&self) -> Vec<(String, String)> {
        self.store.environment_through(&self.proxy)
    }

    /// Sets another delay for the objects under a prefix.
    #[allow(dead_code, reason = "the mirror's benchmark has only one delay")]
    pub fn set_round_trip_of(&self, prefix: &str, round_trip: Duration) {
        self.proxy.set_round_trip_of(prefix, round_trip);
    }

    /// The 99th percentile of the WAL's PUT requests that have ended within `window_ms`, since the epoch.
    #[allow(dead_code, reason = "the mirror's benchmark measures no acknowledgement")]
    pub fn wal_put_p99(&self, window_ms: Range<i64>) -> Option<Duration> {
        let mut puts = self.proxy.take_timed();
        puts.retain(|it| it.method == "PUT" && it.path.contains("/wal/") && window_ms.contains(&it.ended_ms));
        puts.sort_by_key(|it| it.took);
        puts.get(puts.len() * 99 / 100).map(|it| it.took)
    }
}

impl Drop for Distant {
    fn drop(&mut self) {
        // Not by waiting: this is a thread of another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
