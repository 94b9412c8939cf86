//! Finds the offsets that a cluster deleted before a group had consumed them there.
//!
//! A consumer resets and commits past such a gap at once, and Kafka keeps no trace of that. So each advance of
//! the log start offset is compared with the committed offsets that were polled before and after it. A reset
//! by an operator moves only the committed offset, and is therefore no gap.

use std::ops::Range;

/// The first new poll may have been requested before the deletion.
const POLLS_AFTER_DELETION: u32 = 2;
/// A group that deletes what it has consumed is ahead of its last poll by up to this many polls' progress.
const POLLS_OF_PROGRESS: i64 = 3;

/// The latest poll of a group, for one partition.
#[derive(Clone, Copy, Debug)]
pub struct PolledCommit {
    pub offset: i64,
    /// Whether the group has members on this side.
    pub has_members: bool,
    /// Whether the poll has ended since the previous observation.
    pub is_new: bool,
}

/// One partition of one group, on the side where the group consumes it.
#[derive(Debug, Default)]
pub struct DeletionWatch {
    previous: Option<PolledCommit>,
    /// The deletions before this offset have been examined.
    log_start: i64,
    /// How far the group advanced in each of its last two polls.
    progress: [Option<i64>; 2],
    suspicion: Option<Suspicion>,
    /// The committed offset of the last gap. Retention keeps passing a group that has abandoned its topic.
    reported_commit: Option<i64>,
}

/// Deleted offsets that no poll has seen the group consume.
#[derive(Debug)]
struct Suspicion {
    offsets: Range<i64>,
    /// How many of them the group may have consumed between two polls.
    unseen_max: i64,
    has_members: bool,
    polls: u32,
}

impl DeletionWatch {
    /// `commit` was polled before `log_start` was requested. Returns the offsets that the group has skipped, or
    /// will skip.
    pub fn observe(&mut self, log_start: i64, commit: PolledCommit) -> Option<Range<i64>> {
        let previous = self.previous.replace(commit);
        let gap = if self.suspicion.is_some() {
            self.examine(commit)
        } else {
            self.suspect(log_start, previous.unwrap_or(commit), commit);
            None
        };
        if let Some(previous) = previous
            && commit.is_new
        {
            self.progress = [self.progress[1], Some((commit.offset - previous.offset).max(0))];
        }
        gap
    }

    /// The log could not be observed. The group may consume any number of records until the next observation.
    pub fn miss_observation(&mut self) {
        self.progress = [None; 2];
    }

    fn suspect(&mut self, log_start: i64, previous: PolledCommit, latest: PolledCommit) {
        let examined = std::mem::replace(&mut self.log_start, log_start);
        // The latest poll may already show the commit after the consumer's reset.
        let consumed = if latest.offset < log_start { latest.offset } else { previous.offset };
        let offsets = examined.max(consumed)..log_start;
        if offsets.is_empty() || self.reported_commit == Some(consumed) {
            return;
        }
        let unseen_max = match self.progress {
            [Some(earlier), Some(later)] => earlier.max(later).saturating_mul(POLLS_OF_PROGRESS),
            _ => i64::MAX,
        };
        let has_members = previous.has_members || latest.has_members;
        self.suspicion = Some(Suspicion { offsets, unseen_max, has_members, polls: 0 });
    }

    fn examine(&mut self, commit: PolledCommit) -> Option<Range<i64>> {
        let suspicion = self.suspicion.as_mut()?;
        let is_behind = commit.offset < suspicion.offsets.end;
        if is_behind {
            suspicion.offsets.start = suspicion.offsets.start.max(commit.offset);
        }
        suspicion.has_members |= commit.has_members;
        suspicion.polls += u32::from(commit.is_new);
        if suspicion.polls < POLLS_AFTER_DELETION {
            return None;
        }
        let Suspicion { offsets, unseen_max, has_members, .. } = self.suspicion.take()?;
        if is_behind {
            self.reported_commit = Some(commit.offset);
            return Some(offsets);
        }
        // An operator can reset only a group without members.
        let has_jumped = has_members && offsets.end - offsets.start > unseen_max;
        has_jumped.then_some(offsets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each observation is a log start offset and a committed offset. Returns the bounds of the gaps.
    fn gaps(has_members: bool, observations: &[(i64, i64)]) -> Vec<(i64, i64)> {
        let mut watch = DeletionWatch::default();
        let mut gaps = Vec::new();
        for &(log_start, offset) in observations {
            let gap = watch.observe(log_start, PolledCommit { offset, has_members, is_new: true });
            gaps.extend(gap.map(|gap| (gap.start, gap.end)));
        }
        gaps
    }

    #[test]
    fn a_gap_is_found_although_no_poll_sees_the_group_below_the_log_start() {
        let observations = [(0, 2), (0, 2), (0, 2), (10, 12), (10, 12), (10, 12)];
        assert_eq!(gaps(true, &observations), [(2, 10)]);
        assert!(gaps(false, &observations).is_empty(), "an operator has reset the group");
    }

    #[test]
    fn a_group_that_stays_below_the_log_start_is_reported_once_even_after_a_restart() {
        assert_eq!(gaps(false, &[(10, 2), (10, 2), (10, 2), (20, 2), (20, 2), (20, 2)]), [(2, 10)]);
    }

    #[test]
    fn records_that_were_consumed_and_deleted_during_an_outage_are_no_gap() {
        let polled = |offset| PolledCommit { offset, has_members: true, is_new: true };
        let mut watch = DeletionWatch::default();
        for offset in [10, 20, 30] {
            assert_eq!(watch.observe(0, polled(offset)), None);
        }
        watch.miss_observation();
        for offset in [1_000, 1_010, 1_020] {
            assert_eq!(watch.observe(900, polled(offset)), None);
        }
    }

    #[test]
    fn neither_a_reset_nor_the_deletion_of_consumed_records_is_a_gap() {
        let resets = [(10, 20), (10, 20), (10, 20), (10, 90), (50, 90), (50, 0), (50, 0), (50, 0), (50, 0)];
        assert!(gaps(true, &resets).is_empty());
        let purges: Vec<(i64, i64)> = (0..12).map(|poll| (poll / 4 * 400 + 50, poll * 100)).collect();
        assert!(gaps(true, &purges).is_empty());
    }
}
