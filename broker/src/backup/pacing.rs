//! Keeps a backup from delaying the brokers' acknowledgements, which wait for the same store.
//!
//! The command cannot see the brokers' requests, and its own transfers take as long as their sizes. So it measures
//! the delay of a small request, and controls its concurrency as TCP controls its window.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::path::Path;
use tokio::time::timeout;

use super::Location;
use super::copy::OBJECTS_IN_FLIGHT;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A probe that takes this much longer than the fastest one has waited in a queue.
const QUEUEING_MAX: Duration = Duration::from_millis(50);
/// No such object exists, so the response has no content.
const PROBE_KEY: &str = "probe/backup";

/// Adjusts `window`, the number of objects that are copied at once, until it is dropped.
pub(super) async fn pace(store: &Location, window: &AtomicUsize) -> Infallible {
    window.store(1, Ordering::Relaxed);
    let mut fastest = probe(store).await;
    loop {
        store.env.sleep(PROBE_INTERVAL).await;
        let objects = window.load(Ordering::Relaxed);
        let objects = match timeout(fastest + QUEUEING_MAX, probe(store)).await {
            Ok(delay) => {
                fastest = fastest.min(delay);
                objects + 1
            }
            Err(_) => objects / 2,
        };
        window.store(objects.clamp(1, OBJECTS_IN_FLIGHT), Ordering::Relaxed);
    }
}

async fn probe(store: &Location) -> Duration {
    let began = store.env.elapsed();
    let _ = store.store.head(&Path::from(PROBE_KEY)).await;
    store.env.elapsed() - began
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use towpath_env::Env;
    use towpath_shared_log::fault::{Faults, FaultyStore};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_window_shrinks_while_the_store_is_slower_than_it_was() {
        let env = Env::seeded(0, 0);
        let delayed = |ms| Faults { round_trip: Duration::from_millis(ms), ..Faults::NONE };
        let faulty = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), delayed(200));
        let store = Location {
            url: String::new(),
            role: towpath_shared_log::StoreRole::Main,
            store: faulty.clone(),
            env: env.clone(),
        };
        let window = AtomicUsize::new(OBJECTS_IN_FLIGHT);
        let window_after = async |round_trip_ms, seconds| {
            faulty.set_faults(delayed(round_trip_ms));
            env.sleep(Duration::from_secs(seconds)).await;
            window.load(Ordering::Relaxed)
        };
        let windows =
            async { [window_after(200, 15).await, window_after(400, 3).await, window_after(220, 15).await] };
        tokio::select! {
            windows = windows => assert_eq!(windows, [OBJECTS_IN_FLIGHT, 1, OBJECTS_IN_FLIGHT]),
            never = pace(&store, &window) => match never {},
        }
    }
}
