//! Detects a group that had members before a move and has none after it: its application did not start, or
//! has crashed.

use towpath_plans::transition::{GroupMove, GroupState, MoveConclusion};

/// Members that left this long before a move still count, because operators may stop them for the move.
const BEFORE_MOVE_MS: i64 = 300_000;
/// This long after a move, in milliseconds, a group without members is no longer attributed to it.
const AFTER_MOVE_MS: i64 = 24 * 3_600_000;

/// What the polls of one group have shown. All times are in milliseconds since the epoch.
#[derive(Default)]
pub struct NoMembers {
    /// When a member was last seen on either cluster.
    member_seen_ms: Option<i64>,
    /// When the last move ended. The journal forgets this at the next attempt, even if a gate blocks that
    /// attempt.
    moved_ms: Option<i64>,
    /// Since when the cluster that the group is routed to has had no member.
    empty_since_ms: Option<i64>,
    /// Whether a poll before the first move found no member on either cluster; `None` without such a poll.
    was_idle: Option<bool>,
}

/// The number of members on each cluster, including held members.
#[derive(Clone, Copy)]
pub struct MemberCounts {
    pub source: usize,
    pub target: usize,
}

impl NoMembers {
    /// For a service that has started after the move, and may never see a member.
    pub fn after_move_with_members(record: &GroupMove) -> NoMembers {
        NoMembers {
            member_seen_ms: Some(record.since_ms),
            moved_ms: Some(record.since_ms),
            ..NoMembers::default()
        }
    }

    /// Whether no poll has been recorded.
    pub fn is_new(&self) -> bool {
        self.member_seen_ms.is_none() && self.empty_since_ms.is_none()
    }

    /// Whether the group may run only at times. A service that has started after the move knows only whether the
    /// cutover has stopped members.
    pub fn may_be_job(&self, has_stopped_members: bool) -> bool {
        self.was_idle.unwrap_or(!has_stopped_members)
    }

    /// Records a poll. Returns for how long the group has had no member, if that is a possible effect of a
    /// move.
    pub fn observe(&mut self, record: &GroupMove, members: MemberCounts, now_ms: i64) -> Option<u64> {
        let has_members = members.source + members.target > 0;
        if has_members {
            self.member_seen_ms = Some(now_ms);
        }
        if let Some(last) =
            record.last.as_ref().filter(|last| matches!(last.result, MoveConclusion::Moved { .. }))
        {
            self.moved_ms = Some(last.at_ms);
        }
        if self.moved_ms.is_none() && record.state == GroupState::OnSource {
            self.was_idle = Some(self.was_idle == Some(true) || !has_members);
        }
        let is_empty = match record.state {
            GroupState::OnSource => members.source == 0,
            GroupState::OnTarget => members.target == 0,
            _ => false,
        };
        self.empty_since_ms = is_empty.then(|| self.empty_since_ms.unwrap_or(now_ms));
        let moved_ms = self.moved_ms.filter(|moved_ms| now_ms - moved_ms < AFTER_MOVE_MS)?;
        self.member_seen_ms.filter(|seen_ms| *seen_ms >= moved_ms - BEFORE_MOVE_MS)?;
        u64::try_from(now_ms - self.empty_since_ms?.max(moved_ms)).ok()
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::transition::{MoveKind, Outcome};

    use super::*;

    const MOVED_MS: i64 = 1_000_000;

    fn moved(verb: MoveKind) -> GroupMove {
        let last = Outcome {
            verb,
            attempt: 1,
            result: MoveConclusion::Moved { alarms: Vec::new() },
            at_ms: MOVED_MS,
        };
        GroupMove {
            state: verb.destination_state(),
            last: Some(last),
            ..GroupMove::new("views", "ranker", 0)
        }
    }

    fn members(source: usize, target: usize) -> MemberCounts {
        MemberCounts { source, target }
    }

    #[test]
    fn members_that_arrive_and_then_crash_are_missed_for_a_day() {
        let (mut watched, record) = (NoMembers::default(), moved(MoveKind::Cutover));
        assert_eq!(watched.observe(&record, members(0, 2), MOVED_MS), None);
        assert_eq!(watched.observe(&record, members(0, 0), MOVED_MS + 5), Some(0));
        assert_eq!(watched.observe(&record, members(0, 0), MOVED_MS + 25), Some(20));
        assert_eq!(watched.observe(&record, members(0, 0), MOVED_MS + AFTER_MOVE_MS), None);
    }

    #[test]
    fn a_group_may_be_a_batch_job_if_it_was_idle_before_its_move() {
        for (first_members, expected) in [(0, true), (1, false)] {
            let (mut watched, unmoved) = (NoMembers::default(), GroupMove::new("views", "ranker", 0));
            watched.observe(&unmoved, members(first_members, 0), 0);
            watched.observe(&unmoved, members(0, 1), MOVED_MS - 1);
            watched.observe(&moved(MoveKind::Cutover), members(0, 0), MOVED_MS);
            assert_eq!(watched.may_be_job(false), expected);
        }
        assert!(!NoMembers::default().may_be_job(true));
    }

    #[test]
    fn members_that_are_held_on_the_other_cluster_do_not_count() {
        assert_eq!(NoMembers::default().observe(&moved(MoveKind::Cutover), members(2, 0), MOVED_MS), Some(0));
        assert_eq!(
            NoMembers::default().observe(&moved(MoveKind::Rollback), members(0, 2), MOVED_MS),
            Some(0)
        );
    }

    #[test]
    fn a_group_that_has_not_moved_or_had_no_members_misses_none() {
        let (mut watched, unmoved) = (NoMembers::default(), GroupMove::new("views", "ranker", 0));
        assert_eq!(watched.observe(&unmoved, members(1, 0), 0), None);
        assert_eq!(watched.observe(&unmoved, members(0, 0), 100_000), None);
        assert_eq!(watched.observe(&moved(MoveKind::Cutover), members(0, 0), MOVED_MS + 60_000), None);
    }
}
