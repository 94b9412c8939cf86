//! When a group last made progress on the side that it consumes on, as polls of its committed offsets show
//! it. A move's pause begins there. If the move ends before the group has resumed, later polls find the end
//! of that pause. A restart loses this history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::error::Side;
use towpath_linker_groups::pause_limit::PauseLimit;
use towpath_linker_mirror::partition::replicator::IdleEnd;
use towpath_plans::evidence::{Body, PauseBasis, PauseEnd, PauseKind, PauseStart};
use towpath_plans::transition::{GroupMove, GroupState, MoveKind, Position};
use towpath_wire::client::TopicPartition;

use super::findings::Findings;
use super::owning_links::Topics;
use crate::moves::run::LastDelivery;

/// One partition in a poll.
#[derive(Clone, Copy)]
struct Offsets {
    committed: i64,
    end: i64,
    last_idle: Option<IdleEnd>,
}

/// Where a poll has found the group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Some are on the side where the group consumes.
    Active,
    /// All wait on the other side, so the group is paused although a restarted service has never seen it consume.
    Held,
    Absent,
}

/// A pause whose end has not been observed.
pub struct OpenPause {
    pub attempt: u64,
    pub verb: MoveKind,
    pub start: LastDelivery,
    pub basis: PauseBasis,
}

/// The history of one group on one side. All times are on the monotonic clock.
#[derive(Default)]
struct Progress {
    /// A poll that was requested earlier may have offsets from before the last move.
    since: Duration,
    polled_at: Option<Duration>,
    /// Each committed offset, with the end offset at the time when that commit was first seen.
    offsets: BTreeMap<TopicPartition, Offsets>,
    last: Option<LastDelivery>,
    open: Option<OpenPause>,
}

impl Progress {
    /// Adds a poll. Returns the sign of consumption that it shows, if any.
    fn observe(
        &mut self,
        at: Duration,
        offsets: BTreeMap<TopicPartition, Offsets>,
        members: Presence,
    ) -> Option<PauseEnd> {
        let (mut has_advanced, mut has_lag) = (false, false);
        // An idle family's groups are polled rarely, so their lag can begin long after the previous poll. The
        // mirror knows until when the partitions were idle.
        let mut without_lag_until = at;
        let before = std::mem::take(&mut self.offsets);
        for (id, now) in offsets {
            let known = before.get(&id);
            has_advanced |= known.is_some_and(|known| now.committed > known.committed);
            let first = known.copied().filter(|known| known.committed == now.committed).unwrap_or(now);
            // A transaction marker may be the only offset after the last record.
            let is_marker = |end: i64| end == now.committed + 1 && end == first.end;
            let is_lag = |end: i64| end > now.committed && !is_marker(end);
            if is_lag(now.end) {
                has_lag = true;
                let idle = now.last_idle.filter(|idle| !is_lag(idle.end));
                without_lag_until = without_lag_until.min(idle.map_or(Duration::ZERO, |idle| idle.at));
            }
            self.offsets.insert(id, first);
        }
        let sign = match (has_advanced, has_lag) {
            (true, _) => Some(PauseStart::LastCommit),
            (false, false) => Some(PauseStart::NoLag),
            (false, true) => {
                (members != Presence::Absent && self.last.is_none()).then_some(PauseStart::FirstPoll)
            }
        };
        // OffsetFetch returns no timestamp, so a commit is known only to be later than the previous poll.
        let previous = self.polled_at.replace(at).unwrap_or(self.since);
        let error = if has_advanced && has_lag { at.saturating_sub(previous) } else { Duration::ZERO };
        self.last = sign.map(|sign| LastDelivery { at, sign, error }).or(self.last);
        if self.last.is_some_and(|last| last.at < without_lag_until) {
            self.last = Some(LastDelivery::at(without_lag_until, PauseStart::NoLag));
        }
        if has_advanced {
            Some(PauseEnd::FirstCommit)
        } else {
            (members == Presence::Active && !has_lag).then_some(PauseEnd::Members)
        }
    }
}

/// Owns the history of one group, which both the status polls and the moves add to.
pub struct ProgressTracker {
    group: String,
    env: Env,
    topics: Topics,
    pause_limit: PauseLimit,
    findings: Arc<Findings>,
    progress: Mutex<Progress>,
}

impl ProgressTracker {
    pub fn new(
        group: String,
        env: Env,
        topics: Topics,
        pause_limit: PauseLimit,
        findings: Arc<Findings>,
    ) -> ProgressTracker {
        ProgressTracker { group, env, topics, pause_limit, findings, progress: Mutex::default() }
    }

    /// Adds a status poll that was `requested` at this time, with the committed offsets on `side`.
    pub fn observe(&self, requested: Duration, side: Side, positions: &[Position], members: Presence) {
        let (now, offsets) = (self.env.elapsed(), self.with_ends(side, positions));
        let mut progress = self.progress.lock();
        if requested < progress.since {
            return;
        }
        let Some(until) = progress.observe(now, offsets, members) else { return };
        let Some(OpenPause { attempt, verb, start, basis }) = progress.open.take() else { return };
        let measured = Body::PauseMeasured {
            group: self.group.clone(),
            attempt,
            verb,
            kind: PauseKind::Delivered,
            pause_ms: now.saturating_sub(start.at).as_millis() as u64,
            limit_ms: self.pause_limit.ms(),
            basis: Some(PauseBasis { until, ..basis }),
        };
        self.findings.keep_evidence(None, vec![measured]);
    }

    /// The last delivery on the `side` that the group has left with these final offsets. `None`: no consumer
    /// was ever seen.
    pub fn last_delivery(&self, side: Side, finals: &[Position]) -> Option<LastDelivery> {
        let (now, offsets) = (self.env.elapsed(), self.with_ends(side, finals));
        let mut progress = self.progress.lock();
        progress.observe(now, offsets, Presence::Absent);
        progress.last
    }

    /// Starts the history on the `side` that the group has entered at these offsets.
    pub fn restart(&self, side: Side, finals: &[Position], open: Option<OpenPause>) {
        let since = self.env.elapsed();
        // A group that moves again before it has resumed is still in the same pause.
        let last = open.as_ref().map_or(LastDelivery::at(since, PauseStart::FirstPoll), |open| open.start);
        *self.progress.lock() = Progress {
            since,
            polled_at: None,
            offsets: self.with_ends(side, finals),
            last: Some(last),
            open,
        };
    }

    fn with_ends(&self, side: Side, positions: &[Position]) -> BTreeMap<TopicPartition, Offsets> {
        let with_end = |at: &Position| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let placed = self.topics.placed(&id)?;
            let ends = placed.replicator.positions();
            let end = match side {
                Side::Source => ends.source_high_watermark,
                Side::Target => ends.target_log_end,
            };
            Some((id, Offsets { committed: at.offset, end, last_idle: placed.replicator.last_idle(side) }))
        };
        positions.iter().filter(|at| at.offset >= 0).filter_map(with_end).collect()
    }
}

/// The side on which the group may be consuming; `None` between the stop and the end of a move.
pub fn consuming_side(record: &GroupMove) -> Option<Side> {
    match (record.state, record.verb) {
        (GroupState::OnSource, _)
        | (GroupState::Preflight | GroupState::Fencing, Some(MoveKind::Cutover)) => Some(Side::Source),
        (GroupState::OnTarget, _)
        | (GroupState::Preflight | GroupState::Fencing, Some(MoveKind::Rollback)) => Some(Side::Target),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls are a second apart, each with the committed offset and the end offset.
    fn last_after(polls: &[(i64, i64)], members: Presence) -> Option<(u64, PauseStart)> {
        let mut progress = Progress::default();
        for (second, &(committed, end)) in polls.iter().enumerate() {
            let offsets =
                [(TopicPartition::new("views", 0), Offsets { committed, end, last_idle: None })].into();
            progress.observe(Duration::from_secs(second as u64), offsets, members);
        }
        progress.last.map(|last| (last.at.as_secs(), last.sign))
    }

    #[test]
    fn members_that_do_not_commit_their_lag_are_no_sign_of_a_delivery() {
        assert_eq!(
            last_after(&[(0, 9), (5, 9), (5, 20), (5, 30)], Presence::Active),
            Some((1, PauseStart::LastCommit))
        );
        assert_eq!(last_after(&[(5, 9), (5, 20)], Presence::Active), Some((0, PauseStart::FirstPoll)));
        assert_eq!(last_after(&[(5, 9), (5, 20)], Presence::Absent), None);
    }

    #[test]
    fn a_group_whose_members_all_wait_is_paused_since_the_first_poll_at_the_latest() {
        assert_eq!(last_after(&[(5, 9), (5, 20)], Presence::Held), Some((0, PauseStart::FirstPoll)));
    }

    #[test]
    fn a_commit_may_be_as_old_as_the_previous_poll() {
        let mut progress = Progress::default();
        for (second, committed) in [(10, 0), (15, 5), (20, 5)] {
            let offsets =
                [(TopicPartition::new("views", 0), Offsets { committed, end: 20, last_idle: None })];
            progress.observe(Duration::from_secs(second), offsets.into(), Presence::Active);
        }
        assert_eq!(progress.last.map(|last| (last.at.as_secs(), last.error.as_secs())), Some((15, 5)));
    }

    #[test]
    fn the_idle_time_between_two_polls_is_no_pause() {
        let seconds = Duration::from_secs;
        // In the second case, the group already had lag while the partition was idle.
        for (idle_end, start_s) in [(9, 21), (15, 1)] {
            let mut progress = Progress::default();
            let idle = IdleEnd { end: idle_end, at: seconds(21) };
            for (second, end, last_idle) in [(1, 9, None), (22, 20, Some(idle)), (30, 25, Some(idle))] {
                let offsets = [(TopicPartition::new("views", 0), Offsets { committed: 9, end, last_idle })];
                progress.observe(seconds(second), offsets.into(), Presence::Absent);
            }
            assert_eq!(progress.last.map(|last| last.at), Some(seconds(start_s)));
        }
    }

    #[test]
    fn an_idle_group_is_not_paused_until_a_record_arrives() {
        assert_eq!(
            last_after(&[(0, 9), (9, 9), (9, 9), (9, 10)], Presence::Active),
            Some((2, PauseStart::NoLag))
        );
        assert_eq!(
            last_after(&[(0, 9), (8, 9), (8, 9), (8, 9)], Presence::Active),
            Some((3, PauseStart::NoLag))
        );
    }
}
