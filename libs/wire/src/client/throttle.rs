//! Reports the throttle times in responses (KIP-219): to a caller that shares its quota with more important
//! clients, and to operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use towpath_env::Env;

use super::learned::Learned;

/// The longest throttle time on any connection of a client. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ThrottleWatch(Arc<AtomicU32>);

impl ThrottleWatch {
    /// Records the `throttle_time_ms` of a response.
    pub fn record(&self, throttle_time_ms: i32) {
        self.0.fetch_max(u32::try_from(throttle_time_ms).unwrap_or(0), Ordering::Relaxed);
    }

    /// The longest throttle time since the previous call.
    pub fn take(&self) -> Duration {
        Duration::from_millis(self.0.swap(0, Ordering::Relaxed).into())
    }
}

/// One throttled response. Later ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Throttle {
    /// When it arrived, in milliseconds since the epoch.
    pub at_ms: i64,
    /// Its `throttle_time_ms`.
    pub time_ms: u32,
}

impl Throttle {
    /// `None` if the response is not throttled.
    pub fn of_response(throttle_time_ms: i32, env: &Env) -> Option<Throttle> {
        let time_ms = u32::try_from(throttle_time_ms).ok().filter(|ms| *ms > 0)?;
        Some(Throttle { at_ms: env.now_ms(), time_ms })
    }
}

/// The latest throttled response of each client ID and API, for clients with a few fixed IDs. Clones share
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottleLog(Learned<BTreeMap<(String, &'static str), Throttle>>);

impl ThrottleLog {
    /// Each client ID and API with its latest throttled response.
    pub fn latest(&self) -> Vec<(String, &'static str, Throttle)> {
        self.0
            .lock()
            .iter()
            .map(|((client_id, api), throttle)| (client_id.clone(), *api, *throttle))
            .collect()
    }
}

/// Reports the throttle times of one connection.
pub(super) struct ThrottleReporter {
    pub watch: Option<ThrottleWatch>,
    pub log: Option<ThrottleLog>,
    pub client_id: String,
    pub env: Env,
}

impl ThrottleReporter {
    /// Called for each produce request. The log is small and usually empty, so a scan is cheaper than allocating
    /// a key.
    pub(super) fn latest(&self, api: &'static str) -> Option<Throttle> {
        let log = self.log.as_ref()?.0.lock();
        let (_, throttle) = log.iter().find(|((id, name), _)| *id == self.client_id && *name == api)?;
        Some(*throttle)
    }

    pub(super) fn report(&self, api: &'static str, throttle_time_ms: i32) {
        if let Some(watch) = &self.watch {
            watch.record(throttle_time_ms);
        }
        if let Some(log) = &self.log
            && let Some(throttle) = Throttle::of_response(throttle_time_ms, &self.env)
        {
            log.0.lock().insert((self.client_id.clone(), api), throttle);
        }
    }
}
