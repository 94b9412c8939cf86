//! Decides when a group is polled. Usually that is once for each round. A quiet group skips rounds, and a group
//! is polled early with a long `sync_interval`, shortly before an alarm, and while a move is armed.

use std::time::Duration;

use tokio::sync::watch;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};

use super::{Polls, RolloutWatch, is_fenced, possible_moves};

/// The early polls of all groups fall on multiples of this, so that their requests are batched.
const TICK: Duration = Duration::from_millis(500);
const POLL_OFTEN: Duration = Duration::from_millis(750);
/// Slightly longer than the default `sync_interval`, which therefore causes no early polls.
const POLL_RARELY: Duration = Duration::from_millis(5_250);
/// In a large estate, a round is late because of load, to which another poll would add.
const POLL_RARELY_IN_LARGE_ESTATE: Duration = Duration::from_secs(12);
/// The interval of the rounds of a group that only waits for its slot.
const POLL_IN_QUEUE: Duration = Duration::from_secs(60);

/// What the schedule needs besides the results of the polls. All times are on the monotonic clock.
#[derive(Default)]
pub(super) struct Demand {
    /// When the latest poll began, even if it has failed.
    tried: Duration,
    /// When a round was last skipped.
    skipped: Duration,
    /// The number of [`ArmedMark`]s.
    pub armed_moves: usize,
    /// An armed move needs a poll that was requested at this time or later.
    wanted_since: Duration,
    /// The number of [`QueueMark`]s.
    queued_moves: usize,
}

/// Exists while an armed move waits for the group's members.
pub struct ArmedMark<'a> {
    rollout: &'a RolloutWatch,
    polls: watch::Receiver<()>,
}

impl ArmedMark<'_> {
    /// Resolves when the group has been polled since the last call.
    pub async fn polled(&mut self) {
        // The sender lives as long as `rollout`.
        let _ = self.polls.changed().await;
    }
}

impl Drop for ArmedMark<'_> {
    fn drop(&mut self) {
        self.rollout.polls.lock().demand.armed_moves -= 1;
    }
}

/// Exists while an armed move of the group waits for a slot.
pub struct QueueMark<'a>(&'a RolloutWatch);

impl Drop for QueueMark<'_> {
    fn drop(&mut self) {
        self.0.polls.lock().demand.queued_moves -= 1;
    }
}

impl RolloutWatch {
    /// The move needs a poll that is requested at `since` or later.
    pub fn mark_armed(&self, since: Duration) -> ArmedMark<'_> {
        let demand = &mut self.polls.lock().demand;
        demand.armed_moves += 1;
        demand.wanted_since = demand.wanted_since.max(since);
        self.changed.send_replace(());
        ArmedMark { rollout: self, polls: self.changed.subscribe() }
    }

    pub fn mark_queued(&self) -> QueueMark<'_> {
        self.polls.lock().demand.queued_moves += 1;
        QueueMark(self)
    }

    /// Returns the time of the poll.
    pub fn begin_poll(&self) -> Duration {
        let now = self.link.env.elapsed();
        self.polls.lock().demand.tried = now;
        now
    }

    /// Whether the latest poll is too old to begin a move.
    pub fn is_poll_stale(&self) -> bool {
        let polls = self.polls.lock();
        polls.demand.skipped > polls.requested
            || self.link.env.elapsed() > polls.requested + POLL_OFTEN + TICK
    }

    /// Skips the round that is due, if both the group and its family are quiet, or if the group receives no
    /// records and only waits for its slot. The polls of thousands of such groups would delay the moves ahead of
    /// them. The arguments are the time of the latest poll, if it has found no alarm, or none that blocks a move.
    pub fn skip_round(&self, healthy_at: Option<Duration>, movable_at: Option<Duration>) -> bool {
        let now = self.link.env.elapsed();
        let is_quiet = healthy_at.is_some_and(|at| self.link.schedule.may_skip(at)) && self.is_quiet();
        let is_queued = self.polls.lock().demand.queued_moves > 0;
        let only_waits = is_queued
            && movable_at.is_some_and(|at| now < at + POLL_IN_QUEUE)
            && self.rests_in_large_estate()
            && self.journal.with_record(|record| record.state == GroupState::OnSource);
        if is_quiet || only_waits {
            self.polls.lock().demand.skipped = now;
        }
        is_quiet || only_waits
    }

    /// The records of another family do not end this family's rest.
    fn rests_in_large_estate(&self) -> bool {
        self.link.plan.uses.is_empty() && self.link.schedule.rests_in_large_estate()
    }

    /// Whether the polls have long shown no change, and nothing depends on the next one.
    fn is_quiet(&self) -> bool {
        let (link, plan) = (&self.link, &self.link.plan);
        let (state, is_partial) = self.journal.with_record(|record| (record.state, record.share.is_some()));
        // A soak evaluates the status polls.
        let may_soak = state == GroupState::OnTarget && !plan.waves.is_default();
        if !state.is_at_rest() || is_partial || may_soak || !self.rests_in_large_estate() {
            return false;
        }
        let armed: Vec<MoveKind> =
            link.journal.with(|recorded| recorded.armed_in(link.family()).map(|armed| armed.verb).collect());
        let polls = self.polls.lock();
        let summary = &polls.summary;
        let counts = polls.rollout.counts(MoveKind::Cutover);
        let is_redeployed = state == GroupState::OnSource && counts.waiting + counts.forwarded > 0;
        let may_move = armed.contains(&MoveKind::Rollback) || (is_redeployed && !armed.is_empty());
        // Any other group with lag may commit, or must be found stalled, without a new record.
        let is_unused = state == GroupState::OnSource
            && summary.member_ids.is_empty()
            && summary.held_fetchers == 0
            && !polls.rollout.had_members();
        let is_unchanged =
            state.is_over() || polls.requested >= polls.changed_at + link.schedule.quiet_after();
        is_unchanged && !may_move && (!summary.has_lag || is_unused)
    }

    /// Resolves when the group must be polled, even though no round is due.
    pub async fn early_poll_due(&self) {
        let (env, mut changed) = (&self.link.env, self.changed.subscribe());
        loop {
            let (record, is_large) = (self.journal.record(), self.rests_in_large_estate());
            let due = early_poll_at(&self.polls.lock(), &record, is_large);
            let remaining = due.map_or(POLL_RARELY, |due| due.saturating_sub(env.elapsed()));
            if remaining.is_zero() {
                return;
            }
            let _ = tokio::time::timeout(remaining, changed.changed()).await;
        }
    }
}

/// The time of the next poll if no round comes first; `None` while the group cannot move. `is_large`: the family
/// rests in a large estate.
fn early_poll_at(polls: &Polls, record: &GroupMove, is_large: bool) -> Option<Duration> {
    let (Polls { demand, summary, rollout, .. }, moves) = (polls, possible_moves(record));
    if moves.is_empty() {
        return None;
    }
    let on_tick = |at: Duration| TICK * at.as_nanos().div_ceil(TICK.as_nanos()) as u32;
    let earliest = on_tick(demand.tried + POLL_OFTEN);
    // In a large estate, an armed move needs only its first poll early, unless records wait for the group.
    let has_waiting_records = summary.has_lag && !summary.member_ids.is_empty();
    if demand.armed_moves > 0 && (!is_large || has_waiting_records || polls.requested < demand.wanted_since) {
        return Some(earliest);
    }
    let interval = if is_large { POLL_RARELY_IN_LARGE_ESTATE } else { POLL_RARELY };
    let latest = on_tick(demand.tried.max(demand.skipped) + interval);
    let would_raise_alarm = |at: &Duration| {
        moves.iter().any(|&verb| {
            let is_fenced = is_fenced(record, verb);
            rollout.stopped_at(verb, is_fenced, *at).is_some() && rollout.stopped(verb, is_fenced).is_none()
        })
    };
    let mut ticks =
        std::iter::successors(Some(earliest), |at| Some(*at + TICK)).take_while(|at| *at < latest);
    Some(ticks.find(would_raise_alarm).unwrap_or(latest))
}
