//! Stretches the polls of quiet families, so that a large estate is polled at about the rate of a small one.
//!
//! A family is quiet when it has [rested](super::rest) for a while without a change or a command. Its records do
//! not depend on these polls: a shared session reports the first record at once, which ends the rest.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Mirror;

/// About this many quiet groups of a source are polled at each topic check.
const GROUPS_PER_CHECK: usize = 25;
/// The longest interval of a stretched poll, in topic checks and in time.
const STRETCH_MAX: usize = 12;
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Some findings need several consecutive polls, so the polls keep their interval for this many topic checks.
const CHECKS_UNTIL_QUIET: u32 = 6;

/// The resting families of one source.
#[derive(Default)]
pub(super) struct RestingGroups {
    /// A family without groups counts as one group.
    count: AtomicUsize,
    next_turn: AtomicUsize,
}

/// One family's part of the schedule.
#[derive(Default)]
pub(super) struct Quiet {
    state: Mutex<State>,
    activity: Notify,
}

#[derive(Default)]
struct State {
    groups: usize,
    /// What the current rest has added to [`RestingGroups::count`]; 0 outside a rest.
    counted: usize,
    /// Families take turns, because the polls of all of them at one tick would delay moves and heartbeats.
    turn: usize,
    /// On the monotonic clock.
    active_at: Duration,
}

impl Mirror {
    /// Each group has its own polls, so the groups decide how large an estate is.
    pub fn set_group_count(&self, groups: usize) {
        self.idleness.quiet.state.lock().groups = groups;
    }

    /// Returns the family's polls to their intervals, for at least [`Mirror::quiet_after`].
    pub fn mark_active(&self) {
        self.idleness.quiet.state.lock().active_at = self.env.elapsed();
        self.idleness.quiet.activity.notify_waiters();
    }

    pub(super) fn count_rest(&self, is_resting: bool) {
        let resting = &self.shared.source.resting_groups;
        let mut state = self.idleness.quiet.state.lock();
        resting.count.fetch_sub(std::mem::take(&mut state.counted), Ordering::Relaxed);
        if is_resting {
            state.counted = state.groups.max(1);
            state.turn = resting.next_turn.fetch_add(1, Ordering::Relaxed);
            resting.count.fetch_add(state.counted, Ordering::Relaxed);
        }
        drop(state);
        self.mark_active();
    }

    /// For how long nothing must have happened before polls are stretched.
    pub fn quiet_after(&self) -> Duration {
        self.topic_check() * CHECKS_UNTIL_QUIET
    }

    /// Whether the family rests among so many others that its polls are stretched once it is quiet.
    pub fn rests_in_large_estate(&self) -> bool {
        self.is_resting() && self.stretch() > 1
    }

    /// Whether a poll that last ran at `polled`, on the monotonic clock, may be omitted now.
    pub fn may_skip_poll(&self, polled: Duration) -> bool {
        self.turn_after(polled).is_some_and(|turn| self.env.elapsed() < turn)
    }

    /// Waits for the next multiple of `interval`, or for the next turn of a quiet family.
    pub async fn sleep_until_poll(&self, interval: Duration) {
        if !self.wait_for_turn(interval).await {
            self.env.sleep_until_tick(interval).await;
        }
    }

    /// Like [`Mirror::sleep_until_poll`], for a loop whose polls must be a whole `interval` apart.
    pub async fn sleep_between_polls(&self, interval: Duration) {
        tokio::join!(self.wait_for_turn(interval), self.env.sleep(interval));
    }

    /// Returns false as soon as a poll with this `interval` is not stretched.
    pub(super) async fn wait_for_turn(&self, interval: Duration) -> bool {
        // Created before the state is read, so that no activity is missed.
        let activity = self.idleness.quiet.activity.notified();
        let now = self.env.elapsed();
        let Some(turn) = self.turn_after(now) else { return false };
        if interval >= self.topic_check() * self.stretch() {
            return false;
        }
        tokio::select! {
            biased;
            () = activity => false,
            () = self.env.sleep(turn - now) => true,
        }
    }

    /// `None` unless the family's polls are stretched.
    fn turn_after(&self, time: Duration) -> Option<Duration> {
        let stretch = self.stretch();
        if stretch == 1 || self.source.uses_own_connections() {
            return None;
        }
        let state = self.idleness.quiet.state.lock();
        let is_quiet = state.counted > 0 && self.env.elapsed() >= state.active_at + self.quiet_after();
        is_quiet.then(|| next_turn(time, self.topic_check(), stretch, state.turn))
    }

    fn stretch(&self) -> u32 {
        stretch(self.shared.source.resting_groups.count.load(Ordering::Relaxed), self.topic_check())
    }

    fn topic_check(&self) -> Duration {
        Duration::from_millis(self.limits.topic_check_ms.max(1))
    }
}

/// The number of topic checks from one turn of a family to its next.
fn stretch(resting_groups: usize, check: Duration) -> u32 {
    let checks_max = (INTERVAL_MAX.as_millis() / check.as_millis()) as usize;
    resting_groups.div_ceil(GROUPS_PER_CHECK).min(checks_max).clamp(1, STRETCH_MAX) as u32
}

/// The first multiple of `check` after `time` that belongs to `turn`.
fn next_turn(time: Duration, check: Duration, stretch: u32, turn: usize) -> Duration {
    let next_check = time.as_millis() / check.as_millis() + 1;
    let own_check = (next_check + turn as u128).next_multiple_of(u128::from(stretch)) - turn as u128;
    Duration::from_millis((own_check * check.as_millis()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_are_spread_evenly_over_at_most_a_minute() {
        let check = Duration::from_secs(5);
        let now = check * 7;
        for (families, at_next_check) in [(25, 25), (100, 25), (300, 25), (2_400, 200)] {
            let stretch = stretch(families, check);
            let turns = Vec::from_iter((0..families).map(|turn| next_turn(now, check, stretch, turn)));
            assert!(turns.iter().all(|at| now < *at && *at <= now + INTERVAL_MAX));
            assert_eq!(turns.iter().filter(|at| **at == now + check).count(), at_next_check);
        }
        assert_eq!(stretch(2_400, INTERVAL_MAX * 2), 1);
    }
}
