//! The time until which nothing more is read from a throttled client (KIP-219).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Until when a connection is muted, on the clock of [`towpath_env::Env::elapsed`]. Clones are of the same
/// connection.
#[derive(Clone, Debug, Default)]
pub struct Mute {
    /// Zero: it never was.
    until_us: Arc<AtomicU64>,
}

impl Mute {
    /// Mutes until then, or longer if it is already.
    pub fn extend_to(&self, until: Duration) {
        self.until_us.fetch_max(until.as_micros() as u64, Ordering::Relaxed);
    }

    /// The end of the newest mute.
    pub fn until(&self) -> Duration {
        Duration::from_micros(self.until_us.load(Ordering::Relaxed))
    }
}
