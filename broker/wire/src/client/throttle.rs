//! Reports the throttle times in responses (KIP-219) to a caller that shares its quota with more important clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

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
