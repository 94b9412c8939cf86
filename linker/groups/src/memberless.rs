//! Detects consumers that commit offsets without joining their group: `assign()`, as in Flink. No API lists
//! them.
//!
//! One advance of the committed offsets proves nothing: a tool may have reset them, or a member may have
//! joined, committed and left between two polls. So two advances are required, with no member seen between
//! them.

use std::collections::VecDeque;
use std::time::Duration;

use towpath_plans::Plan;

/// Advances that are further apart are unrelated.
pub const COMMIT_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The commit interval is estimated from this many advances.
const ADVANCES_KEPT: usize = 4;
/// The default of `auto.commit.interval.ms`.
const WATCH_MAX: Duration = Duration::from_secs(5);

/// How long a group without members is polled before its committed offsets count as stable.
pub fn watch_time(plan: &Plan) -> Duration {
    WATCH_MAX.min(Duration::from_millis(plan.link.sync_interval_ms))
}

/// What the polls of a group have shown. All times are on the monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct MemberlessCommits {
    latest: Option<CommitPoll>,
    /// When the first poll was made, if it found no member.
    watched_since: Option<Duration>,
    /// Since when no poll has found a member or an advance.
    quiet_since: Duration,
    /// When the committed offsets advanced since a member was last seen, oldest first.
    advances: VecDeque<Duration>,
}

/// The commits of a planned group on both clusters.
#[derive(Debug, Default)]
pub struct GroupCommits {
    pub source: MemberlessCommits,
    pub target: MemberlessCommits,
    /// Whether a poll has ever found a consumer that joined the group.
    pub had_members: bool,
    /// Whether such a consumer was on the source.
    pub had_source_members: bool,
    /// Whether a poll has ever found advancing commits without a member.
    pub had_advances: bool,
}

impl GroupCommits {
    /// Whether the group's consumers use `assign()`, as far as this process has seen them.
    pub fn is_job(&self) -> bool {
        self.had_advances && !self.had_members
    }

    pub fn is_job_on_target(&self) -> bool {
        self.is_job() && self.target.has_advanced_twice()
    }
}

/// One description of a group, with its committed offsets.
#[derive(Clone, Copy, Debug)]
pub struct CommitPoll {
    /// When the first request was sent.
    pub requested: Duration,
    /// When the last response arrived.
    pub received: Duration,
    /// Whether the group has a member. The coordinator then rejects commits of non-members.
    pub has_members: bool,
    /// The sum of the committed offsets.
    pub offsets_sum: i128,
}

/// Whether a consumer commits without a membership, as of the latest poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commits {
    /// The group has members, or its committed offsets are stable.
    NotSeen,
    /// The group has not been polled for long enough.
    Undecided,
    /// The committed offsets advance.
    Advancing {
        /// The time since the last advance.
        last_ago: Duration,
        /// The consumer counts as stopped this long after the last advance.
        stopped_after: Duration,
    },
}

impl MemberlessCommits {
    /// Adds a poll. A poll that overlaps the previous one is ignored, because its offsets may be the older
    /// ones.
    pub fn record(&mut self, mut poll: CommitPoll) {
        // Kafka omits the offsets of topics that the service may not describe. Their return is not a commit.
        if poll.offsets_sum == 0 {
            poll.offsets_sum = self.latest.map_or(0, |latest| latest.offsets_sum);
        }
        if poll.has_members {
            *self = MemberlessCommits { latest: Some(poll), quiet_since: poll.received, ..Self::default() };
            return;
        }
        match self.latest {
            None => (self.watched_since, self.quiet_since) = (Some(poll.received), poll.received),
            Some(latest) if poll.requested < latest.received => return,
            Some(latest) if !latest.has_members && poll.offsets_sum > latest.offsets_sum => {
                if self.advances.back().is_some_and(|last| poll.received - *last > COMMIT_INTERVAL_MAX) {
                    self.advances.clear();
                }
                if self.advances.len() == ADVANCES_KEPT {
                    self.advances.pop_front();
                }
                self.advances.push_back(poll.received);
                self.quiet_since = poll.received;
            }
            Some(_) => {}
        }
        self.latest = Some(poll);
    }

    /// A group whose members were never seen is undecided until it has been polled for `watch`, and so is any
    /// group for twice that time after a single advance.
    pub fn evaluate(&self, watch: Duration) -> Commits {
        let Some(latest) = self.latest else { return Commits::Undecided };
        let since = |time: Duration| latest.received.saturating_sub(time);
        let intervals = self.advances.iter().zip(self.advances.iter().skip(1));
        let interval = intervals.map(|(earlier, later)| *later - *earlier).max();
        match (self.advances.back().copied().map(since), interval) {
            (Some(last_ago), Some(interval)) => {
                let stopped_after = watch.max(2 * interval);
                if last_ago < stopped_after {
                    Commits::Advancing { last_ago, stopped_after }
                } else {
                    Commits::NotSeen
                }
            }
            (Some(last_ago), None) if last_ago < 2 * watch => Commits::Undecided,
            (None, _) if self.watched_since.is_some_and(|first| since(first) < watch) => Commits::Undecided,
            _ => Commits::NotSeen,
        }
    }

    pub fn has_advanced_twice(&self) -> bool {
        self.advances.len() >= 2
    }

    /// For how long the polls have found neither a member nor an advance.
    pub fn quiet_for(&self) -> Duration {
        self.latest.map_or(Duration::ZERO, |latest| latest.received.saturating_sub(self.quiet_since))
    }

    /// Whether a single advance is so recent that the consumer's next commit may still come. That must block
    /// `complete`, which cannot be undone. It does not block a cutover, before which operators commonly reset
    /// offsets.
    pub fn may_commit_again(&self) -> bool {
        self.advances.len() == 1 && self.quiet_for() < COMMIT_INTERVAL_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WATCH: Duration = Duration::from_secs(5);
    const MEMBERS: i128 = -1;

    fn poll(second: u64, offsets_sum: i128) -> CommitPoll {
        let at = Duration::from_secs(second);
        CommitPoll { requested: at, received: at, has_members: offsets_sum == MEMBERS, offsets_sum }
    }

    fn after(polls: &[(u64, i128)]) -> Commits {
        let mut commits = MemberlessCommits::default();
        polls.iter().for_each(|(second, sum)| commits.record(poll(*second, *sum)));
        commits.evaluate(WATCH)
    }

    fn advancing(last_ago: u64, stopped_after: u64) -> Commits {
        let [last_ago, stopped_after] = [last_ago, stopped_after].map(Duration::from_secs);
        Commits::Advancing { last_ago, stopped_after }
    }

    #[test]
    fn a_group_whose_members_have_just_left_is_decided_at_once() {
        assert_eq!(after(&[(0, MEMBERS), (1, 70)]), Commits::NotSeen);
        assert_eq!(after(&[(0, 10), (1, 20), (2, 30), (3, MEMBERS), (4, 70)]), Commits::NotSeen);
    }

    #[test]
    fn a_group_that_was_never_seen_with_members_is_watched_first() {
        assert_eq!(after(&[]), Commits::Undecided);
        assert_eq!(after(&[(0, 10), (4, 10)]), Commits::Undecided);
        assert_eq!(after(&[(0, 10), (5, 10)]), Commits::NotSeen);
    }

    #[test]
    fn a_reset_of_the_offsets_is_not_a_running_consumer() {
        assert_eq!(after(&[(0, 10), (60, 90), (69, 90)]), Commits::Undecided);
        assert_eq!(after(&[(0, 10), (60, 90), (70, 90)]), Commits::NotSeen);
        assert_eq!(after(&[(0, 10), (60, 90), (3_600, 200), (3_610, 200)]), Commits::NotSeen);
        assert_eq!(after(&[(0, 90), (5, 50), (10, 10)]), Commits::NotSeen);
    }

    #[test]
    fn offsets_that_were_hidden_for_a_while_have_not_advanced() {
        assert_eq!(after(&[(0, 10), (2, 0), (4, 10), (6, 0), (8, 10)]), Commits::NotSeen);
    }

    #[test]
    fn a_consumer_counts_as_running_for_two_of_its_commit_intervals() {
        assert_eq!(after(&[(0, 10), (1, 20), (2, 30)]), advancing(0, 5));
        assert_eq!(after(&[(0, 10), (60, 20), (120, 30), (239, 30)]), advancing(119, 120));
        assert_eq!(after(&[(0, 10), (60, 20), (120, 30), (240, 30)]), Commits::NotSeen);
    }

    #[test]
    fn a_single_advance_may_repeat_for_the_longest_commit_interval() {
        let mut commits = MemberlessCommits::default();
        [poll(5, 10), poll(35, 10)].into_iter().for_each(|poll| commits.record(poll));
        assert_eq!((commits.may_commit_again(), commits.quiet_for().as_secs()), (false, 30));
        [poll(60, 20), poll(659, 20)].into_iter().for_each(|poll| commits.record(poll));
        assert_eq!((commits.may_commit_again(), commits.quiet_for().as_secs()), (true, 599));
        commits.record(poll(660, 20));
        assert!(!commits.may_commit_again());
    }

    #[test]
    fn overlapping_polls_do_not_count_one_commit_twice() {
        let mut commits = MemberlessCommits::default();
        let slow = CommitPoll { requested: Duration::from_secs(1), ..poll(3, 10) };
        [poll(0, 10), poll(2, 20), slow, poll(4, 20)].into_iter().for_each(|poll| commits.record(poll));
        assert_eq!(commits.evaluate(WATCH), Commits::Undecided);
    }
}
