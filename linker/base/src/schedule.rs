//! Decides when the periodic work of a family is due. It stretches the polls of quiet families, so that a large
//! estate is polled at about the rate of a small one.
//!
//! A family is quiet when it has rested for a while without a change or a command. Its records do
//! not depend on these polls: a shared session reports the first record at once, which ends the rest.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use towpath_env::Env;

/// About this many quiet groups of a source are polled at each topic check.
const GROUPS_PER_CHECK: usize = 25;
/// The longest interval of a stretched poll, in topic checks and in time.
const STRETCH_MAX: usize = 12;
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Some findings need several consecutive polls, so the polls keep their interval for this many topic checks.
const CHECKS_UNTIL_QUIET: u32 = 6;
/// The longest interval at which a resting family that is not quiet reads the service's memory.
const RESTING_CHECK_MAX: Duration = Duration::from_secs(5);

/// What a periodic loop does. That decides how far its interval may be stretched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollKind {
    /// Sends requests. A quiet family waits for its turn.
    Cluster,
    /// Keeps its interval, also in a quiet family.
    Steady,
    /// Samples state that changes with every batch or with the time, so that a notification would cost more. During a
    /// rest, news comes from the polls of the clusters, so the loop runs at their interval.
    Memory,
    /// As [`PollKind::Memory`], but never waits for a turn. For results that change without news of the family.
    Sample,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    /// The mirror sends requests of its own, or a command is in progress.
    Active,
    Resting,
    Quiet {
        turn: usize,
        stretch: u32,
    },
}

/// The schedule of one source, which gives its resting families their turns.
#[derive(Default)]
pub struct ClusterSchedule {
    /// A family without groups counts as one group.
    resting_groups: AtomicUsize,
    next_turn: AtomicUsize,
}

/// One family's part of its source's schedule.
pub struct FamilySchedule {
    env: Env,
    topic_check: Duration,
    cluster: Arc<ClusterSchedule>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    groups: usize,
    /// What the current rest has added to [`ClusterSchedule::resting_groups`]; 0 outside a rest.
    counted: usize,
    /// Families take turns, because the polls of all of them at one tick would delay moves and heartbeats.
    turn: usize,
    /// The number of [`CommandMark`]s.
    commands: usize,
    /// On the monotonic clock.
    active_at: Duration,
}

/// Exists while a command of the family is in progress.
#[must_use]
pub struct CommandMark<'a>(&'a FamilySchedule);

impl Drop for CommandMark<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.commands -= 1);
    }
}

impl FamilySchedule {
    pub fn new(env: Env, topic_check_ms: u64, cluster: Arc<ClusterSchedule>) -> FamilySchedule {
        let topic_check = Duration::from_millis(topic_check_ms.max(1));
        FamilySchedule { env, topic_check, cluster, state: Mutex::default(), changed: Notify::new() }
    }

    /// `limits.topic_check_ms`, of which the intervals of most polls are multiples.
    pub fn topic_check(&self) -> Duration {
        self.topic_check
    }

    /// Each group has its own polls, so the groups decide how large an estate is.
    pub fn set_group_count(&self, groups: usize) {
        self.state.lock().groups = groups;
    }

    /// Returns the family's polls to their intervals, for at least [`FamilySchedule::quiet_after`].
    pub fn mark_active(&self) {
        self.update(|_| {});
    }

    pub fn mark_command(&self) -> CommandMark<'_> {
        self.update(|state| state.commands += 1);
        CommandMark(self)
    }

    pub fn set_resting(&self, is_resting: bool) {
        let ClusterSchedule { resting_groups, next_turn } = &*self.cluster;
        self.update(|state| {
            resting_groups.fetch_sub(std::mem::take(&mut state.counted), Ordering::Relaxed);
            if is_resting {
                state.counted = state.groups.max(1);
                state.turn = next_turn.fetch_add(1, Ordering::Relaxed);
                resting_groups.fetch_add(state.counted, Ordering::Relaxed);
            }
        });
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.active_at = self.env.elapsed();
        drop(state);
        self.changed.notify_waiters();
    }

    /// Whether the mirror sends no request of its own, because shared sessions watch all of its partitions.
    pub fn is_resting(&self) -> bool {
        self.state.lock().counted > 0
    }

    /// Resolves as soon as the mirror does not rest.
    pub async fn awake(&self) {
        loop {
            let changed = self.changed.notified();
            if !self.is_resting() {
                return;
            }
            changed.await;
        }
    }

    /// For how long nothing must have happened before polls are stretched.
    pub fn quiet_after(&self) -> Duration {
        self.topic_check * CHECKS_UNTIL_QUIET
    }

    /// Whether the family rests among so many others that its polls are stretched once it is quiet.
    pub fn rests_in_large_estate(&self) -> bool {
        self.is_resting() && self.stretch() > 1
    }

    /// Whether a poll that last ran at `polled`, on the monotonic clock, may be omitted now.
    pub fn may_skip(&self, polled: Duration) -> bool {
        let Activity::Quiet { turn, stretch } = self.activity() else { return false };
        self.env.elapsed() < next_turn(polled, self.topic_check, stretch, turn)
    }

    /// Waits until a loop with this `interval` is due.
    pub async fn next(&self, poll: PollKind, interval: Duration) {
        let mut earliest = Duration::MAX;
        loop {
            // Created before the state is read, so that no change is missed.
            let changed = self.changed.notified();
            let (activity, now) = (self.activity(), self.env.elapsed());
            earliest = earliest.min(due(poll, interval, activity, self.topic_check, now));
            tokio::select! {
                biased;
                () = self.env.sleep(earliest.saturating_sub(now)) => return,
                () = changed, if activity != Activity::Active => {}
            }
        }
    }

    fn activity(&self) -> Activity {
        let (state, stretch) = (self.state.lock(), self.stretch());
        if state.counted == 0 || state.commands > 0 {
            Activity::Active
        } else if stretch == 1 || self.env.elapsed() < state.active_at + self.quiet_after() {
            Activity::Resting
        } else {
            Activity::Quiet { turn: state.turn, stretch }
        }
    }

    fn stretch(&self) -> u32 {
        stretch(self.cluster.resting_groups.load(Ordering::Relaxed), self.topic_check)
    }
}

/// When a loop runs next. Loops wake on multiples of their interval, so that their requests can be batched.
fn due(poll: PollKind, interval: Duration, activity: Activity, check: Duration, now: Duration) -> Duration {
    if let Activity::Quiet { turn, stretch } = activity
        && matches!(poll, PollKind::Cluster | PollKind::Memory)
        && interval < check * stretch
    {
        return next_turn(now, check, stretch, turn);
    }
    let follows_polls = matches!(poll, PollKind::Memory | PollKind::Sample) && activity != Activity::Active;
    let interval = if follows_polls { interval.max(check.min(RESTING_CHECK_MAX)) } else { interval };
    next_turn(now, interval.max(Duration::from_millis(1)), 1, 0)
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

    #[test]
    fn a_rest_delays_only_the_loops_without_requests_and_a_turn_only_those_that_need_news() {
        let second = Duration::from_secs(1);
        let due_s = |activity| {
            [PollKind::Cluster, PollKind::Steady, PollKind::Memory, PollKind::Sample]
                .map(|poll| due(poll, second, activity, 5 * second, 61 * second).as_secs())
        };
        assert_eq!(due_s(Activity::Active), [62, 62, 62, 62]);
        assert_eq!(due_s(Activity::Resting), [62, 62, 65, 65]);
        assert_eq!(due_s(Activity::Quiet { turn: 0, stretch: 4 }), [80, 62, 80, 65]);
    }
}
