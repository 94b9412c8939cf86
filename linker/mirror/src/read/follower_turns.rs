//! Decides which of a fetcher's requests may be redirected to [`super::followers`]. Pure.
//!
//! A leader that redirects neither waits for records nor checks for truncation. So it serves the first fetch
//! in each of its epochs, and the long polls of idle partitions. Busy partitions are polled at an interval.

use std::collections::HashMap;
use std::time::Duration;

use towpath_wire::client::TopicPartition;

/// The time between two redirected fetches near the end of the log. A follower learns the high watermark with
/// the next batch, or else after `replica.fetch.wait.max.ms` (500 ms). The mirror does not wait for that, so
/// the leader serves the last batch before a pause.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After this many empty responses, the partitions count as idle.
const EMPTY_POLLS_MAX: u32 = 4;
/// How long the fetch session is used after the leader has offered no follower.
const NOT_OFFERED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct FollowerTurns {
    /// The leader epoch in which the leader has last found each partition untruncated.
    checked_in: HashMap<TopicPartition, i32>,
    polls_left: u32,
    not_before: Duration,
}

impl FollowerTurns {
    /// Whether a fetch of these partitions, each with its leader epoch, may be redirected.
    pub(crate) fn is_due<'a>(
        &self,
        mut partitions: impl Iterator<Item = (&'a TopicPartition, i32)>,
        now: Duration,
    ) -> bool {
        self.polls_left > 0
            && now >= self.not_before
            && partitions.all(|(id, epoch)| self.checked_in.get(id) == Some(&epoch))
    }

    /// Notes one partition of a response. `is_intact` means that it has no error and no diverging epoch.
    pub(crate) fn checked(&mut self, id: &TopicPartition, leader_epoch: i32, is_intact: bool) {
        if !is_intact {
            self.checked_in.remove(id);
        } else if self.checked_in.get(id) != Some(&leader_epoch) {
            self.checked_in.insert(id.clone(), leader_epoch);
        }
    }

    pub(crate) fn fetched(&mut self, bytes: u64) {
        self.polls_left = if bytes > 0 { EMPTY_POLLS_MAX } else { self.polls_left.saturating_sub(1) };
    }

    pub(crate) fn not_offered(&mut self, now: Duration) {
        self.not_before = now + NOT_OFFERED_FOR;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_serves_a_new_epoch_and_idle_partitions() {
        let id = TopicPartition::new("views", 0);
        let is_due = |turns: &FollowerTurns, epoch| turns.is_due([(&id, epoch)].into_iter(), Duration::ZERO);
        let mut turns = FollowerTurns::default();
        turns.fetched(1);
        assert!(!is_due(&turns, 3));
        turns.checked(&id, 3, true);
        assert!(is_due(&turns, 3) && !is_due(&turns, 4));
        (0..EMPTY_POLLS_MAX).for_each(|_| turns.fetched(0));
        assert!(!is_due(&turns, 3));
        turns.fetched(1);
        turns.checked(&id, 3, false);
        assert!(!is_due(&turns, 3));
    }
}
