//! Measures for how long a move keeps a group from consuming.

use std::sync::Arc;
use std::time::Duration;

use towpath_env::Env;
use towpath_linker_base::operation::{Operation, PauseSoFar};
use towpath_linker_groups::holder::ResumeTimes;
use towpath_plans::evidence::{PauseBasis, PauseEnd, PauseStart};

/// Evicted members count as consuming until their eviction if they committed this recently: the default of
/// `auto.commit.interval.ms`, and a margin.
const COMMITS_WITHIN: Duration = Duration::from_secs(6);

/// The last sign of a delivery on one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastDelivery {
    /// On the monotonic clock.
    pub at: Duration,
    pub sign: PauseStart,
    /// The delivery may have been earlier by this time.
    pub error: Duration,
}

impl LastDelivery {
    pub fn at(at: Duration, sign: PauseStart) -> LastDelivery {
        LastDelivery { at, sign, error: Duration::ZERO }
    }
}

/// How much of `pause_max` a move needed after the members had stopped. That part of the pause grows with the
/// number of concurrent moves, while the time until the members stop depends mostly on the application. A move
/// that reaches `pause_max` counts as heavy nevertheless, because an overload may have caused it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Load {
    Light,
    Moderate,
    Heavy,
}

impl Load {
    pub fn of(after_stop: Duration, pause_max: Duration) -> Load {
        if after_stop > pause_max / 3 {
            Load::Heavy
        } else if after_stop > pause_max / 6 {
            Load::Moderate
        } else {
            Load::Light
        }
    }
}

/// When delivery stopped on one side and began on the other, on the monotonic clock.
pub struct Pause {
    env: Env,
    /// The group's `pause_max`.
    max: Duration,
    /// From this time on, nothing could be committed on the side that the group leaves.
    left: Option<Duration>,
    /// Whether a holder stopped members, which therefore consumed until `left`.
    is_held: bool,
    /// Set if the group had stopped consuming before `left`.
    stalled: Option<LastDelivery>,
    /// From this time on, the other side may deliver.
    opened: Option<Duration>,
    /// The first sign of consumption on the other side.
    delivered: Option<(Duration, PauseEnd)>,
    /// The longest pause of this run that ended on the side where it began. It counts if the last pause is
    /// shorter.
    earlier_ms: u64,
    /// The operation that shows the pause while it lasts, and the group's name.
    watcher: Option<(Arc<Operation>, String)>,
}

impl Pause {
    pub(super) fn new(env: &Env, max: Duration) -> Pause {
        Pause {
            env: env.clone(),
            max,
            left: None,
            is_held: false,
            stalled: None,
            opened: None,
            delivered: None,
            earlier_ms: 0,
            watcher: None,
        }
    }

    pub(super) fn report_to(&mut self, operation: &Arc<Operation>, group: &str) {
        self.watcher = Some((operation.clone(), group.to_owned()));
    }

    fn report(&self) {
        if let Some((operation, group)) = &self.watcher {
            operation.set_pause(group, self.left.map(|since| PauseSoFar { since, until: self.opened }));
        }
    }

    /// Starts the pause: no member can commit any longer on the side that the group leaves.
    pub fn begin(&mut self) {
        self.left.get_or_insert(self.env.elapsed());
        self.report();
    }

    /// For a move that resumes after a crash: the pause began at `began_ms` since the epoch, unless this run
    /// saw it begin.
    pub fn began_at(&mut self, began_ms: i64) {
        let ago = Duration::from_millis(u64::try_from(self.env.now_ms() - began_ms).unwrap_or(0));
        self.left = self.left.or(self.env.elapsed().checked_sub(ago));
    }

    /// Discards the pause, because the group is still consuming on its original side.
    pub fn discard(&mut self) {
        self.left = None;
        self.report();
    }

    /// Excludes the time in which the members consumed again. Returns the length of the pause that this
    /// ended, if any.
    pub(super) fn restart(&mut self, ResumeTimes { from, until, .. }: ResumeTimes) -> Option<u64> {
        let left = self.left?;
        self.left = Some(left.max(until));
        self.report();
        let paused_ms = (left < from).then(|| (from - left).as_millis() as u64)?;
        self.earlier_ms = self.earlier_ms.max(paused_ms);
        Some(paused_ms)
    }

    /// Counts a pause that `pause_max` did not limit.
    pub(super) fn add_earlier(&mut self, pause: Duration) {
        self.earlier_ms = self.earlier_ms.max(pause.as_millis() as u64);
    }

    /// Records that the members were stopped by a hold, and stay in the group.
    pub fn members_held(&mut self) {
        self.is_held = true;
    }

    pub fn is_held(&self) -> bool {
        self.is_held
    }

    /// Moves the start back to the `last` delivery, unless the members were held. Membership does not prove
    /// consumption: a member that exits without LeaveGroup, as in Kafka Streams, is listed until its session
    /// expires.
    pub fn count_from(&mut self, last: Option<LastDelivery>, has_evicted: bool) {
        let margin = if has_evicted { COMMITS_WITHIN } else { Duration::ZERO };
        // The final offsets can have a commit that no poll has seen, and that may be as old as the last poll.
        let precedes_stop = |last: &LastDelivery| {
            self.left.is_some_and(|left| last.at.saturating_sub(last.error) + margin < left)
        };
        let last = last.filter(|last| !self.is_held && precedes_stop(last));
        self.stalled = last.zip(self.left).map(|(last, left)| {
            let at = last.at.min(left);
            LastDelivery { at, error: last.error - (last.at - at), ..last }
        });
    }

    /// Records that the other side may now deliver records.
    pub fn opened(&mut self) {
        self.opened.get_or_insert(self.env.elapsed());
        self.report();
    }

    /// Records the first sign of consumption on the other side.
    pub fn delivered(&mut self, sign: PauseEnd) {
        self.delivered.get_or_insert((self.env.elapsed(), sign));
    }

    /// Must be called before the pause begins.
    pub fn set_max(&mut self, max: Duration) {
        self.max = max;
    }

    pub(super) fn max(&self) -> Duration {
        self.max
    }

    /// When the pause becomes too long, on the monotonic clock.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.left?.checked_add(self.max)
    }

    /// How much longer the pause may last.
    pub fn remaining(&self) -> Duration {
        self.deadline().map_or(self.max, |deadline| deadline.saturating_sub(self.env.elapsed()))
    }

    /// Where the reported pause begins.
    pub fn start(&self) -> Option<LastDelivery> {
        self.stalled.or(self.left.map(|at| LastDelivery::at(at, PauseStart::Stop)))
    }

    pub fn basis(&self) -> Option<PauseBasis> {
        Some(PauseBasis {
            from: self.start()?.sign,
            until: self.delivered.map_or(PauseEnd::NotObserved, |(_, sign)| sign),
            blocked_ms: between(self.left?, self.opened?)?.max(self.earlier_ms),
            start_error_ms: self.start()?.error.as_millis() as u64,
        })
    }

    /// From the last delivery on one side to the first possible delivery on the other.
    pub fn possible_ms(&self) -> Option<u64> {
        between(self.start()?.at, self.opened?).max(Some(self.earlier_ms))
    }

    /// From the last delivery on one side to the first sign of consumption on the other.
    pub fn delivered_ms(&self) -> Option<u64> {
        between(self.start()?.at, self.delivered?.0).max(Some(self.earlier_ms))
    }
}

/// For a pause that began with the consumers' stop, if at all, and whose end nobody has observed.
pub fn unobserved_basis(certain_ms: u64, longest_ms: u64) -> PauseBasis {
    PauseBasis {
        from: PauseStart::Stop,
        until: PauseEnd::NotObserved,
        blocked_ms: certain_ms,
        start_error_ms: longest_ms - certain_ms,
    }
}

fn between(from: Duration, to: Duration) -> Option<u64> {
    u64::try_from(to.saturating_sub(from).as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_starts_again_when_members_consumed_during_it() {
        let (env, seconds) = (Env::seeded(1, 0), Duration::from_secs);
        let mut pause = Pause::new(&env, seconds(5));
        env.sleep(seconds(10)).await;
        pause.begin();
        assert_eq!(
            pause.restart(ResumeTimes { from: seconds(2), until: seconds(3), removed_at: None }),
            None
        );
        assert_eq!(pause.deadline(), Some(seconds(15)));
        assert_eq!(
            pause.restart(ResumeTimes { from: seconds(13), until: seconds(13), removed_at: None }),
            Some(3_000)
        );
        assert_eq!(pause.deadline(), Some(seconds(18)));
        pause.restart(ResumeTimes { from: seconds(13), until: seconds(17), removed_at: None });
        assert_eq!(pause.deadline(), Some(seconds(22)));
        env.sleep(seconds(8)).await;
        pause.opened();
        assert_eq!(pause.possible_ms(), Some(3_000), "the longer of both");
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_of_members_that_were_not_held_begins_with_their_last_commit() {
        let seconds = Duration::from_secs;
        for (is_held, has_evicted, commit_s, pause_s) in [
            (false, false, 5, 48),
            (false, true, 5, 48),
            (false, false, 48, 5),
            (false, true, 48, 3),
            (true, false, 5, 3),
        ] {
            let env = Env::seeded(1, 0);
            let mut pause = Pause::new(&env, seconds(5));
            env.sleep(seconds(50)).await;
            pause.begin();
            if is_held {
                pause.members_held();
            }
            env.sleep(seconds(3)).await;
            pause.opened();
            pause.count_from(Some(LastDelivery::at(seconds(commit_s), PauseStart::LastCommit)), has_evicted);
            assert_eq!(pause.possible_ms(), Some(pause_s * 1_000));
            let from = if pause_s == 3 { PauseStart::Stop } else { PauseStart::LastCommit };
            assert_eq!(
                pause.basis(),
                Some(PauseBasis { from, until: PauseEnd::NotObserved, blocked_ms: 3_000, start_error_ms: 0 })
            );
            assert_eq!(pause.deadline(), Some(seconds(55)));
        }
    }
}
