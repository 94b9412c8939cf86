//! Delays the mirror while a moved group's hold on the source may have expired.
//!
//! After an expiry, the group's old instances consume on the source. Every record that the mirror copies afterwards
//! would be processed on both clusters. The service cannot know of an expiry before its first heartbeat after a
//! restart, a suspension or a network partition, and the mirror is faster than that heartbeat. So each hold is a
//! lease that the heartbeats extend.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use towpath_linker_base::safeguard::Safeguard;

/// One group whose coordinator does not respond must not starve the other groups for longer.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The holds of the groups that read a mirror's topics.
#[derive(Default)]
pub struct HoldLeases(watch::Sender<Leases>);

/// All times are on the monotonic clock.
#[derive(Default)]
struct Leases {
    ends_by_group: BTreeMap<String, Duration>,
    earliest_end: Option<Duration>,
}

impl HoldLeases {
    /// The mirror waits for the group's hold once `end` has passed. With `None`, it never does.
    pub fn set(&self, group: &str, end: Option<Duration>) {
        if self.0.borrow().ends_by_group.get(group).copied() == end {
            return;
        }
        self.change(|ends| {
            match end {
                Some(end) => ends.insert(group.to_owned(), end),
                None => ends.remove(group),
            };
        });
    }

    /// Waits until no lease has ended by `now`, or forgets those leases after [`WAIT_MAX`].
    pub(crate) async fn await_confirmed(&self, now: Duration) {
        let are_confirmed = |leases: &Leases| leases.earliest_end.is_none_or(|end| end > now);
        if are_confirmed(&self.0.borrow()) || Safeguard::HigherOffsets.is_off() {
            return;
        }
        let mut leases = self.0.subscribe();
        let confirmed = async { leases.wait_for(are_confirmed).await.is_ok() };
        if Box::pin(tokio::time::timeout(WAIT_MAX, confirmed)).await.is_err() {
            tracing::info!("the hold of a moved group is not confirmed; mirroring continues");
            self.change(|ends| ends.retain(|_, end| *end > now));
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Duration>)) {
        self.0.send_modify(|leases| {
            change(&mut leases.ends_by_group);
            leases.earliest_end = leases.ends_by_group.values().min().copied();
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_that_is_never_confirmed_delays_the_mirror_only_once() {
        let (leases, began) = (HoldLeases::default(), Instant::now());
        leases.set("ranker", Some(Duration::from_secs(10)));
        leases.await_confirmed(Duration::from_secs(9)).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        for _ in 0..2 {
            leases.await_confirmed(Duration::from_secs(10)).await;
            assert_eq!(began.elapsed(), WAIT_MAX);
        }
    }
}
