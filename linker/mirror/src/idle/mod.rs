//! What idle families share, so that their requests and connections do not grow with their number.
//!
//! A fetcher without news [parks](parking) its partitions in the broker's [shared session](shared_session).
//! When all fetchers of a family are parked, the family [rests](rest): a shared session also watches the side
//! that the link writes to, the family's timers stop, and its connections become spares. In a large estate, the
//! polls of a family that stays [quiet](towpath_linker_base::schedule) become rarer.

pub(crate) mod parking;
pub(crate) mod rest;
pub(crate) mod shared_session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_wire::client::SpareConnections;

use self::shared_session::SharedSessions;
use crate::Mirror;
use towpath_linker_base::schedule::ClusterSchedule;

/// Partitions count as idle after this many long polls without news.
const IDLE_AFTER_POLLS: u32 = 20;
/// A parked partition stays current for this many of a shared session's extended polls.
const EXTENDED_POLLS_MISSED_MAX: u32 = 3;

/// What the families of one cluster share. Their clients must have the same configuration. Cheap to clone.
#[derive(Clone, Default)]
pub struct SharedCluster {
    pub(crate) spares: Arc<SpareConnections>,
    sessions: Arc<SharedSessions>,
    pub schedule: Arc<ClusterSchedule>,
}

/// The shared parts of a service's clusters.
#[derive(Default)]
pub struct SharedClusters(Mutex<BTreeMap<String, SharedCluster>>);

impl SharedClusters {
    /// `name` is the cluster's name in the service's configuration, which also decides the credentials.
    pub fn of(&self, name: &str) -> SharedCluster {
        self.0.lock().entry(name.to_owned()).or_default().clone()
    }
}

impl Mirror {
    fn long_poll(&self) -> Duration {
        Duration::from_millis(self.limits.fetch_wait_ms)
    }

    /// How much older the origin's last response may be, because a shared session has extended its long polls.
    /// A fetcher that has just left the session has no response of its own yet.
    pub(crate) fn parked_margin_ms(&self) -> i64 {
        let extension = self.shared[self.origin()].sessions.poll_extension(self.long_poll());
        let margin = extension * EXTENDED_POLLS_MISSED_MAX;
        let is_parked = *self.idleness.parked_fetchers.borrow() > 0;
        let was_parked = self.env.elapsed() < *self.idleness.unparked_at.lock() + margin;
        if is_parked || was_parked { margin.as_millis() as i64 } else { 0 }
    }

    fn idle_after(&self) -> Duration {
        self.long_poll() * IDLE_AFTER_POLLS
    }
}
