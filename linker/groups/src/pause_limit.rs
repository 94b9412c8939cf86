//! The `pause_max` that applies to a group. If the plan omits the key, the limit rises with what is observed
//! of the group.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::model::GroupPlan;

use crate::holder::Stop;

/// A spared member would be removed this long after the limit, at which the move has abandoned the stop.
const SPARED_MARGIN: Duration = Duration::from_millis(100);
/// The round trips to each cluster that the default allows for.
const ROUND_TRIPS: u32 = 25;

/// Both sides of the group share it. It is not stored, because each preflight observes the group again.
#[derive(Clone)]
pub struct PauseLimit {
    ms: Arc<AtomicU64>,
    /// Added to `ms`.
    round_trips_ms: Arc<AtomicU64>,
    spares_members: Arc<AtomicBool>,
}

impl PauseLimit {
    /// The limit as far as the plan shows it.
    pub fn of(group: &GroupPlan) -> PauseLimit {
        let ms = if group.is_application() { group.application_pause_max_ms() } else { group.pause_max_ms };
        PauseLimit {
            ms: Arc::new(AtomicU64::new(ms)),
            round_trips_ms: Arc::default(),
            spares_members: Arc::default(),
        }
    }

    pub fn raise_to(&self, ms: u64) {
        self.ms.fetch_max(ms, Ordering::Relaxed);
    }

    /// `round_trip` is the sum for both clusters. Only whole seconds are added, so the limit for nearby
    /// clusters does not change.
    pub fn allow_for(&self, round_trip: Duration) {
        self.round_trips_ms.store((round_trip * ROUND_TRIPS).as_secs() * 1_000, Ordering::Relaxed);
    }

    /// The part of the limit that allows for the distance.
    pub fn round_trips(&self) -> Duration {
        Duration::from_millis(self.round_trips_ms.load(Ordering::Relaxed))
    }

    pub fn ms(&self) -> u64 {
        self.ms.load(Ordering::Relaxed) + self.round_trips_ms.load(Ordering::Relaxed)
    }

    pub fn duration(&self) -> Duration {
        Duration::from_millis(self.ms())
    }

    /// How long members may take to stop in order. The rest of the limit is for the steps that follow.
    pub fn stop_timeout(&self) -> Duration {
        Duration::from_millis(self.ms.load(Ordering::Relaxed)) * 4 / 5 + self.round_trips() / 2
    }

    /// Whether the move in progress is undone at the limit, instead of removing the members that have not
    /// stopped.
    pub fn spares_members(&self) -> bool {
        self.spares_members.load(Ordering::Relaxed)
    }

    pub fn set_spares_members(&self, spares_members: bool) {
        self.spares_members.store(spares_members, Ordering::Relaxed);
    }

    pub fn stop(&self, in_order: bool) -> Stop {
        let in_order = in_order && Safeguard::OrderlyStop.is_on();
        let stop_timeout = if in_order && self.spares_members() {
            self.duration() + SPARED_MARGIN
        } else {
            self.stop_timeout()
        };
        Stop { in_order, stop_timeout, pause_max: self.duration() }
    }
}
