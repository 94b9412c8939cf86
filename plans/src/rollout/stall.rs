//! A consumer that crashes and restarts is a member at almost every poll, and no record is missing on its side.
//! Only its committed offsets show that it has not worked since it began to use the target.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::Side;

/// Longer than the default commit intervals of Streams and Connect.
const LIMIT_MIN: Duration = Duration::from_secs(62);
/// The limit for steady members whose usual time between commits is unknown, as after a restart of the service. A
/// sink that writes files may commit only every ten minutes.
const LIMIT_IF_UNKNOWN: Duration = Duration::from_secs(900);
/// This many members that join without a commit are restarts, and not a slow start.
const RESTARTS_MIN: u32 = 3;
/// A member that exits without LeaveGroup, as in Streams, is listed for its session of 45 s.
const LISTED_AFTER_EXIT: Duration = Duration::from_secs(55);
/// Twice the default of `auto.commit.interval.ms`.
const FIRST_COMMIT_WITHIN: Duration = Duration::from_secs(10);
/// A group may wait this many times as long as usual.
const USUAL_WAITS: u32 = 2;
const WAITS_KEPT: usize = 8;
/// A longer time between two polls means that a cluster did not respond, so that time does not count.
const POLL_GAP_MAX: Duration = Duration::from_secs(20);

/// The group on the side where it consumes.
#[derive(Clone, Debug)]
pub struct ProgressPoll {
    /// On the monotonic clock.
    pub at: Duration,
    pub side: Side,
    /// The sum of the committed offsets.
    pub committed: i128,
    pub has_lag: bool,
    pub member_ids: BTreeSet<String>,
    /// Whether the group has moved, or the target forwards one of its members.
    pub uses_target: bool,
    /// The time since the cutover, if the group still has the offsets of that move.
    pub unchanged_since_move: Duration,
}

#[derive(Debug, Default)]
pub struct StallWatch {
    previous: Option<ProgressPoll>,
    has_committed: bool,
    /// Its members have worked on the source for long without any commit, so they keep their offsets elsewhere.
    never_commits: bool,
    progressed_at: Duration,
    /// How long records have waited for each of the latest commits.
    waits: VecDeque<Duration>,
    wait: Option<Wait>,
}

/// Records wait for a commit.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    length: Duration,
    /// The length at the latest poll with members.
    with_members: Duration,
    /// The polls at which a member had replaced another, or joined the empty group.
    restarts: u32,
    uses_target: bool,
}

impl StallWatch {
    pub fn observe(&mut self, poll: ProgressPoll) {
        let has_members = !poll.member_ids.is_empty();
        let Some(previous) = self.previous.replace(poll.clone()) else {
            let (length, uses_target) = (poll.unchanged_since_move, poll.uses_target);
            self.wait = (poll.has_lag && has_members).then_some(Wait {
                length,
                with_members: length,
                restarts: 0,
                uses_target,
            });
            self.progressed_at = poll.at;
            return;
        };
        let has_moved = previous.side != poll.side;
        let has_committed = !has_moved && previous.committed != poll.committed;
        let gap = poll.at.saturating_sub(previous.at);
        if let Some(wait) = self.wait.as_mut().filter(|_| gap <= POLL_GAP_MAX) {
            wait.length += gap;
        }
        if has_committed || !poll.has_lag {
            let waited = self.wait.take().unwrap_or_default().length;
            if has_committed {
                self.waits.push_front(waited);
                self.waits.truncate(WAITS_KEPT);
            }
            self.has_committed |= has_committed;
            self.progressed_at = poll.at;
        }
        // A job that runs every hour leaves soon after its last commit.
        let has_ended = !has_members && self.has_committed && poll.at < self.progressed_at + LIMIT_MIN;
        let is_redeployed = poll.uses_target && self.wait.is_some_and(|wait| !wait.uses_target);
        if has_ended || is_redeployed || (has_moved && poll.side == Side::Source) {
            self.wait = None;
        }
        if poll.has_lag && has_members {
            let wait = self.wait.get_or_insert(Wait { uses_target: poll.uses_target, ..Wait::default() });
            wait.with_members = wait.length;
            let has_lost_member =
                previous.member_ids.is_empty() || !previous.member_ids.is_subset(&poll.member_ids);
            wait.restarts += u32::from(has_lost_member && poll.member_ids != previous.member_ids);
            self.never_commits |= !wait.uses_target && wait.length >= LIMIT_IF_UNKNOWN;
        }
    }

    /// For how long the group has committed nothing, if that is longer than usual and than `allowed`.
    pub fn stalled_for(&self, allowed: Duration) -> Option<Duration> {
        let wait = self.wait_on_target()?;
        let limit = match self.usual_wait() {
            Some(usual) => USUAL_WAITS * usual,
            None if wait.restarts >= RESTARTS_MIN => LIMIT_MIN,
            None => LIMIT_IF_UNKNOWN,
        };
        let limit = limit.max(LIMIT_MIN).max(allowed);
        let has_had_members = wait.with_members >= LISTED_AFTER_EXIT.max(limit / 2);
        (has_had_members && wait.length >= limit).then_some(wait.length)
    }

    /// Whether members have joined on the target, and have not shown that they work there although records wait. That
    /// may be a slow start, so it is no alarm, but the migration must not go on.
    pub fn lacks_first_commit(&self) -> bool {
        let is_unchanged = self.previous.as_ref().is_some_and(|poll| !poll.unchanged_since_move.is_zero());
        is_unchanged && self.wait_on_target().is_some_and(|wait| wait.length >= FIRST_COMMIT_WITHIN)
    }

    fn wait_on_target(&self) -> Option<Wait> {
        let is_expected_to_commit =
            self.has_committed || (self.previous.as_ref()?.committed > 0 && !self.never_commits);
        self.wait.filter(|wait| is_expected_to_commit && wait.uses_target)
    }

    /// The longest wait may have been an outage, and the first one may have begun before the first poll.
    fn usual_wait(&self) -> Option<Duration> {
        let mut waits = Vec::from_iter(self.waits.iter().copied());
        waits.sort_unstable();
        match waits[..] {
            [] | [_] => None,
            [_, longer] => Some(longer),
            [.., second_longest, _] => Some(second_longest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVE_S: u64 = 3_600;

    /// Polls every five seconds from `from_s`, and returns the first second with an alarm, which must then last.
    /// `group` returns the committed offset and the member. The group always has lag.
    fn alarm_from(from_s: u64, group: impl Fn(u64) -> (u64, Option<u64>)) -> Option<u64> {
        let (mut watch, mut first) = (StallWatch::default(), None);
        for second in (from_s..2 * MOVE_S).step_by(5) {
            let ((committed, member), uses_target) = (group(second), second >= MOVE_S);
            let is_unchanged = uses_target && committed == group(MOVE_S).0;
            watch.observe(ProgressPoll {
                at: Duration::from_secs(second),
                side: if uses_target { Side::Target } else { Side::Source },
                committed: committed.into(),
                has_lag: true,
                member_ids: member.iter().map(u64::to_string).collect(),
                uses_target,
                unchanged_since_move: Duration::from_secs(if is_unchanged { second - MOVE_S } else { 0 }),
            });
            let is_stalled = watch.stalled_for(Duration::ZERO).is_some();
            assert!(is_stalled || first.is_none(), "the alarm ends at {second}");
            first = first.or(is_stalled.then_some(second));
        }
        first
    }

    #[test]
    fn a_crash_loop_has_an_alarm_whenever_the_service_has_started() {
        let crashes = |second: u64| match second.checked_sub(MOVE_S - 10) {
            None => (second, Some(0)),
            Some(since) => (MOVE_S - 10, (since % 60 < 45).then_some(1 + since / 60)),
        };
        for (started_s, latest_s) in [(0, 3_730), (3_595, 3_800), (3_900, 4_100), (6_000, 6_000)] {
            let first = alarm_from(started_s, crashes);
            assert!(first.is_some_and(|first| first <= latest_s), "{started_s}: {first:?}");
        }
    }

    #[test]
    fn rare_commits_no_commits_and_an_hourly_job_raise_no_alarm() {
        for started_s in [0, 3_500, 4_190] {
            assert_eq!(alarm_from(started_s, |second| (1 + second / 600, Some(0))), None);
        }
        assert_eq!(alarm_from(0, |_| (7, Some(0))), None);
        // It is listed for 45 s after its last commit.
        let job = |second: u64| {
            (second / 1_800 * 100 + (second % 1_800).min(50), (second % 1_800 < 95).then_some(second / 1_800))
        };
        assert_eq!(alarm_from(0, job), None);
    }
}
