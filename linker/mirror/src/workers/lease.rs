//! The time during which a worker may write to the clusters.
//!
//! A broker rejects the late batch of a suspended worker by its sequence number, but only while it has the
//! producer's state. Kafka expires that state by record timestamp, so during an old backlog it can expire at
//! any time. The worker therefore checks its lease before each write to a socket, and the service repeats the
//! old records of a lost job only when that lease has ended.

use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use towpath_env::Env;
use towpath_linker_base::safeguard::Safeguard;

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// Counted from the sending of the last heartbeat that the service has confirmed.
pub(super) const LEASE: Duration = Duration::from_secs(5);

/// No broker is assumed to expire the state of a producer whose last batch is younger. The default is a day.
const RECENT_MS: i64 = 600_000;

/// Whether only the lease, and not the producer's state, protects against a late batch with this timestamp.
pub(crate) fn needs_lease(timestamp_ms: i64, env: &Env) -> bool {
    timestamp_ms < env.now_ms() - RECENT_MS
}

/// Both clocks of a worker. The monotonic clock stops while a machine is suspended, and the wall clock can
/// step back.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Clocks {
    monotonic_ms: i64,
    wall_ms: i64,
}

impl Clocks {
    pub fn now(env: &Env) -> Clocks {
        Clocks { monotonic_ms: env.elapsed().as_millis() as i64, wall_ms: env.now_ms() }
    }
}

pub(super) struct Lease {
    env: Env,
    /// `None` once the lease has ended, which is final.
    from: Mutex<Option<Clocks>>,
}

impl Lease {
    /// Must begin before the worker sends its first message.
    pub fn begin(env: &Env) -> Lease {
        Lease { env: env.clone(), from: Mutex::new(Some(Clocks::now(env))) }
    }

    pub fn renew(&self, heartbeat: Clocks) {
        if let Some(from) = &mut *self.from.lock() {
            *from = heartbeat;
        }
    }

    pub fn end(&self) {
        *self.from.lock() = None;
    }

    pub fn is_valid(&self) -> bool {
        let mut from = self.from.lock();
        let now = Clocks::now(&self.env);
        from.take_if(|from| {
            let age_ms = (now.monotonic_ms - from.monotonic_ms).max(now.wall_ms - from.wall_ms);
            age_ms >= LEASE.as_millis() as i64
        });
        from.is_some() || Safeguard::WorkerLease.is_off()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_confirmation_extends_the_lease_only_from_its_heartbeat_and_cannot_revive_it() {
        let env = Env::seeded(0, 0);
        let lease = Lease::begin(&env);
        tokio::time::advance(LEASE / 4).await;
        let heartbeat = Clocks::now(&env);
        tokio::time::advance(LEASE / 2).await;
        lease.renew(heartbeat);
        tokio::time::advance(LEASE / 4).await;
        assert!(lease.is_valid());
        tokio::time::advance(LEASE / 4).await;
        assert!(!lease.is_valid());
        lease.renew(Clocks::now(&env));
        assert!(!lease.is_valid());
    }

    #[tokio::test(start_paused = true)]
    async fn the_wall_clock_ends_the_lease_of_a_suspended_machine() {
        let env = Env::seeded(0, 60_000);
        let lease = Lease::begin(&env);
        lease.renew(Clocks { wall_ms: 0, ..Clocks::now(&env) });
        assert!(!lease.is_valid());
    }
}
