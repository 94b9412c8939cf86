//! Schedules the moves of a family's groups by the plan's `waves`: the canary first, a limited number at a
//! time, and a soak before each wave.
//!
//! A command without `--when-ready` knows all waves in advance ([`Waves::move_all`]). In an armed move,
//! owners redeploy in any order, so each group requests a [`Waves::place`] when it is ready.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use towpath_api::outcome::{GroupOutcome, MovesOutcome};
use towpath_api::{Outcome, Progress, Request, exit};
use towpath_linker_base::operation::{CommandResult, Operation, Scope};
use towpath_linker_base::state::Armed;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};
use towpath_plans::waves::{self, Wave};

use super::pacing::Slots;
use crate::family::Running;
use crate::moves::Load;

/// The maximum number of groups that move concurrently. Each may need a connection while its coordinator
/// delays a join.
pub(super) const AT_ONCE_MAX: usize = 64;
/// The groups of a wave that move before its others. Only the end of a move shows how busy the clusters are, and by
/// then every move that began with it has paused its application.
const FIRST_MOVES: usize = 8;
const FIRST_POLLS_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Waves {
    pub(super) running: Arc<Running>,
    pub(super) verb: MoveKind,
    pub(super) request: Request,
    pub(super) operation: Arc<Operation>,
    /// Whether a soak precedes each wave.
    pub(super) soaks: bool,
    /// Whether the plan has `waves`, and they apply to this move.
    has_waves: bool,
    /// One permit for each group that may be moving.
    places: Arc<Semaphore>,
}

impl Waves {
    pub fn new(running: Arc<Running>, verb: MoveKind, request: Request, operation: Arc<Operation>) -> Waves {
        let has_waves = !running.link.plan.waves.is_default();
        let soaks = has_waves && verb == MoveKind::Cutover && !request.dry_run;
        let places = Arc::new(Semaphore::new(AT_ONCE_MAX));
        Waves { running, verb, request, operation, soaks, has_waves, places }
    }

    pub(super) fn of_armed(
        running: Arc<Running>,
        armed: &Armed,
        scope: &Scope,
        operation: Arc<Operation>,
    ) -> Waves {
        let parallel = running.link.plan.waves.parallel as usize;
        let mut waves = Waves::new(running, armed.verb, armed.request.clone(), operation);
        if *scope != Scope::Family {
            // One group, or the producers, form no waves. A migration still soaks before it moves them.
            waves.has_waves = false;
            waves.soaks &= armed.migration.is_some();
        } else if waves.has_waves {
            waves.places = Arc::new(Semaphore::new(AT_ONCE_MAX.min(parallel)));
        }
        waves
    }

    /// The group that must move before all others.
    pub(super) fn canary(&self) -> Option<&str> {
        if !self.has_waves || self.verb != MoveKind::Cutover {
            return None;
        }
        self.running.link.plan.waves.canary.as_deref()
    }

    /// Waits until one more group may move.
    pub(super) async fn place(&self) -> Option<SemaphorePermit<'_>> {
        self.places.acquire().await.ok()
    }

    /// The index of an armed move's next wave, and the expected number of waves.
    pub(super) fn position(&self, armed: &Armed) -> (usize, usize) {
        let parallel = self.running.link.plan.waves.parallel.max(1) as usize;
        let arrived = armed.arrived.len();
        let canaries = if self.canary().is_some() { arrived.min(1) } else { 0 };
        let next = canaries + (arrived - canaries).div_ceil(parallel);
        (next, next + armed.pending.len().div_ceil(parallel).max(1))
    }

    /// Moves all groups in the order of [`towpath_plans::waves`], until a move or a soak fails.
    pub async fn move_all(self) -> CommandResult {
        let plan = self.running.link.plan.clone();
        self.await_first_polls().await;
        let has_members = |name: &str| self.running.movers.get(name).is_none_or(|mover| mover.has_members());
        let waves = waves::waves(&plan, self.verb, has_members);
        let mut moves = Vec::new();
        let mut last = CommandResult::done(());
        let mut soak = None;
        for (index, wave) in waves.iter().enumerate() {
            if self.has_waves && !self.is_done(wave) {
                if let Err(stopped) = self.soak(index, waves.len()).await {
                    (soak, last) = (stopped.outcome.clone(), stopped.with(()));
                    break;
                }
                self.operation.step(None, format!("wave {} of {}: {}", index + 1, waves.len(), named(wave)));
            }
            let results = self.move_together(wave).await;
            moves.extend(results.iter().map(|result| result.outcome.clone()));
            let failed = results.iter().position(|result| result.exit_code != exit::DONE);
            if let Some(result) = results.into_iter().nth(failed.unwrap_or(0)) {
                last = result.with(());
            }
            if last.exit_code != exit::DONE {
                break;
            }
        }
        let names = |wave: &Wave<'_>| wave.groups.iter().map(|group| group.name.clone()).collect();
        last.with(Outcome::Moves(MovesOutcome {
            family: plan.family.clone(),
            dry_run: self.request.dry_run,
            moves,
            waves: self.has_waves.then(|| waves.iter().map(names).collect()),
            soak_ms: self.has_waves.then_some(plan.waves.soak_ms),
            soak,
        }))
    }

    /// The waves depend on which groups have members. That is unknown until each group has been polled.
    async fn await_first_polls(&self) {
        let polls = join_all(self.running.movers.values().map(|mover| mover.first_poll()));
        let _ = tokio::time::timeout(FIRST_POLLS_TIMEOUT, polls).await;
    }

    /// Whether each group of the wave is already on the move's destination.
    fn is_done(&self, wave: &Wave<'_>) -> bool {
        let mut movers = wave.groups.iter().filter_map(|group| self.running.movers.get(&group.name));
        movers.all(|mover| self.has_arrived(&mover.record()))
    }

    fn has_arrived(&self, record: &GroupMove) -> bool {
        match self.verb {
            MoveKind::Cutover => record.is_moved(None) || record.state == GroupState::Completed,
            MoveKind::Rollback => record.state == GroupState::OnSource,
        }
    }

    /// Moves the wave's groups concurrently, and returns the results in the wave's order. After a failure, no
    /// move begins except those of the first [`AT_ONCE_MAX`] groups, so that one blocked group does not hold back
    /// the rollback of a small family. If the failed move was slow, none begins.
    async fn move_together(&self, wave: &Wave<'_>) -> Vec<CommandResult<GroupOutcome>> {
        let movers = wave.groups.iter().filter_map(|group| self.running.movers.get(&group.name).cloned());
        let movers = Vec::from_iter(movers);
        let total = movers.len() as u64;
        // A dry run pauses no group, and neither does the repetition of a move.
        let mut pausing = (0..movers.len())
            .filter(|index| !self.request.dry_run && !self.has_arrived(&movers[*index].record()));
        let first_count = pausing.nth(FIRST_MOVES).unwrap_or(movers.len());
        let (first, others) = movers.split_at(first_count);
        let skipped_from = Arc::new(AtomicUsize::new(usize::MAX));
        let mut results = Vec::new();
        let mut highest_load = None;
        for (first_index, movers) in [(0, first), (first_count, others)] {
            let slots = Arc::new(Slots::after_first_moves(&self.running.link.env, highest_load));
            // Separate tasks can use all cores. Dropping the set aborts them.
            let mut moving = JoinSet::new();
            for (index, mover) in (first_index..).zip(movers.iter().cloned()) {
                let (verb, request, operation) = (self.verb, self.request.clone(), self.operation.clone());
                let (places, slots, skipped_from) =
                    (self.places.clone(), slots.clone(), skipped_from.clone());
                moving.spawn(async move {
                    let _place = places.acquire().await;
                    let mut slot = slots.acquire().await;
                    if index >= skipped_from.load(Ordering::Relaxed) {
                        return None;
                    }
                    let result = slot.run(Box::pin(mover.execute(verb, &request, &operation))).await;
                    let load = mover.take_load();
                    if result.exit_code != exit::DONE {
                        let from = if load == Some(Load::Heavy) { 0 } else { AT_ONCE_MAX };
                        skipped_from.fetch_min(from, Ordering::Relaxed);
                    }
                    slot.release(load);
                    Some((index, result, load))
                });
            }
            while let Some(ended) = moving.join_next().await {
                match ended {
                    Ok(Some((index, result, load))) => {
                        results.push((index, result));
                        highest_load = highest_load.max(load);
                    }
                    // As if the operation itself had panicked: the service stops.
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Ok(None) | Err(_) => {}
                }
                if total > 1 {
                    let (what, done) = ("groups of the wave".to_owned(), results.len() as u64);
                    self.operation.progress(Some(Progress { what, done, total }));
                }
            }
        }
        self.operation.progress(None);
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

/// The first groups of a wave, and how many more there are.
fn named(wave: &Wave<'_>) -> String {
    const NAMES_MAX: usize = 10;
    let names: Vec<&str> = wave.groups.iter().take(NAMES_MAX).map(|group| group.name.as_str()).collect();
    let more = wave.groups.len().saturating_sub(NAMES_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let canary = if wave.is_canary { " (canary)" } else { "" };
    format!("{}{more}{canary}", names.join(", "))
}
