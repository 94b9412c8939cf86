//! Waits for each group of an armed move, and moves it. Owners redeploy in any order, so the groups wait
//! independently, and the plan's waves are formed from those that are ready.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join_all, select_all};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use towpath_api::{Request, Wait, exit};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Scope};
use towpath_linker_base::state::Part;
use towpath_plans::gates::{GateReport, Verdict, shell_option};
use towpath_plans::migration::Until;
use towpath_plans::model::{format_count, format_duration};
use towpath_plans::rollout::{Counts, Quorum};
use towpath_plans::transition::MoveKind;

use super::ArmedMove;
use super::follow::Claim;
use super::pacing::{Pacing, Slot, Slots};
use super::waves::Waves;
use crate::family::{Running, mover_of};
use crate::moves::{Blocked, Mover};
use crate::producers::Direct;
use crate::producers::early::{has_early_writes, is_early_write};
use crate::runner::requested;

/// The delays until gates that block a move are evaluated again.
pub(super) const GATES_RETRIES: RetryPolicy =
    RetryPolicy::doubling(Duration::from_millis(500), Duration::from_secs(8));
/// Alarms and the window of a migration change without an announcement, so a move that they block checks them
/// at this interval.
const CONDITIONS_INTERVAL: Duration = Duration::from_secs(1);
/// The gates of a group that still waits for its members are evaluated again after this time, if they have
/// blocked it.
const PREVIEW_INTERVAL: Duration = Duration::from_secs(15);
/// How many groups have their gates evaluated at the same time.
const EVALUATIONS_MAX: usize = 16;
/// The delays after failed attempts.
pub(super) const ATTEMPT_RETRIES: RetryPolicy =
    RetryPolicy::doubling(Duration::from_secs(2), Duration::from_secs(600));
/// An attempt that is undone has paused the consumers. After this many, the move waits until it has none to
/// pause.
const UNDONE_MAX: u32 = 3;
/// More than the groups that can move at once.
pub(super) const TURNS: u32 = 1 << 16;

const PRODUCERS: &str = "the producers";

/// An armed move, or one stage of a migration, under one plan.
pub(super) struct ArmedGroups<'a> {
    armed_move: &'a ArmedMove,
    running: Arc<Running>,
    scope: Scope,
    /// The migration's `--until` when this stage began; `None` for any other armed move.
    until: Option<Until>,
    /// [`ArmedMove::returns`] when this stage began.
    returns: u32,
    waves: Waves,
    pacing: Arc<Pacing>,
    evaluations: Semaphore,
    /// The last result of [`ArmedGroups::may_move_recently`], with its time on the monotonic clock.
    last_check: Mutex<Option<(Duration, bool)>>,
    /// Present for an early cutover of the producers, which ends with the stage that it runs beside.
    stage_ended: Option<CancellationToken>,
}

/// Groups that move in one attempt: a single group, or all that move with the producers.
#[derive(Default)]
struct Unit {
    groups: BTreeMap<String, Arc<Mover>>,
    failures: u32,
    /// The failures that came after the gates had passed.
    undone: u32,
    /// When the scorecard was last measured, on the monotonic clock.
    measured: Option<Duration>,
    /// The last report of each subject, by group. Only a change is reported again.
    reported: BTreeMap<(String, Subject), String>,
    /// When the gates are previewed next, on the monotonic clock.
    preview_at: Option<Duration>,
}

impl Unit {
    async fn refresh_members(&self) {
        join_all(Vec::from_iter(self.groups.values().map(|mover| mover.refresh_members()))).await;
    }
}

/// What an attempt occupies in its family, and in the service.
struct Permits<'a> {
    _place: SemaphorePermit<'a>,
    _turn: SemaphorePermit<'a>,
    _claim: Claim<'a>,
    slot: Slot<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Members,
    Gates,
}

impl<'a> ArmedGroups<'a> {
    pub fn new(armed_move: &'a ArmedMove, running: Arc<Running>, scope: Scope) -> ArmedGroups<'a> {
        ArmedGroups {
            waves: Waves::of_armed(running.clone(), &armed_move.armed, &scope, armed_move.operation.clone()),
            pacing: armed_move.migrations.pacing_of(&running),
            armed_move,
            running,
            scope,
            until: armed_move.options().map(|it| it.until),
            returns: armed_move.returns.load(Ordering::Relaxed),
            evaluations: Semaphore::new(EVALUATIONS_MAX),
            last_check: Mutex::default(),
            stage_ended: None,
        }
    }

    /// See [`super::early`].
    pub fn early_producers(
        armed_move: &'a ArmedMove,
        running: Arc<Running>,
        stage_ended: CancellationToken,
    ) -> ArmedGroups<'a> {
        ArmedGroups {
            stage_ended: Some(stage_ended),
            ..ArmedGroups::new(armed_move, running, Scope::Producers)
        }
    }

    /// Returns whether every group has moved. Otherwise the move was interrupted, or the plan is being
    /// replaced.
    pub async fn run(&self, names: &BTreeSet<String>) -> bool {
        let mut groups = self.running.movers.clone();
        groups.retain(|name, _| names.contains(name));
        let units = if self.is_joint() {
            vec![groups]
        } else {
            groups.into_iter().map(|group| BTreeMap::from([group])).collect()
        };
        // An earlier move in the other direction may have left its results.
        self.running
            .blockers
            .lock()
            .retain(|part, _| !matches!(part, Part::Group(name) if names.contains(name)));
        let (mut moving, mut waits) = (Vec::new(), Vec::new());
        for groups in units {
            let wait = CancellationToken::new();
            waits.push((Vec::from_iter(groups.keys().cloned()), wait.clone()));
            moving.push(self.move_when_ready(Unit { groups, ..Unit::default() }, wait));
        }
        let has_moved = tokio::select! {
            biased;
            never = self.end_waits(&waits) => match never {},
            moved = join_all(moving) => !moved.contains(&false),
        };
        self.running.blockers.lock().retain(|part, _| match part {
            Part::Group(name) => !names.contains(name),
            Part::Producers => !self.is_joint(),
            Part::Connector(_) => true,
        });
        has_moved
    }

    async fn move_when_ready(&self, mut unit: Unit, wait: CancellationToken) -> bool {
        let names: Vec<String> = unit.groups.keys().cloned().collect();
        let group = if self.is_joint() { None } else { names.first().map(String::as_str) };
        loop {
            let mut permits = tokio::select! {
                biased;
                () = wait.cancelled() => return self.has_arrived(&names),
                permits = Box::pin(self.ready(&mut unit)) => permits,
            };
            let result = CommandResult::of(permits.slot.run(Box::pin(self.attempt(group, &names))).await);
            permits.slot.release(unit.groups.values().filter_map(|mover| mover.take_load()).max());
            if result.exit_code == exit::DONE {
                return true;
            }
            if self.is_interrupted() {
                return false;
            }
            unit.failures += 1;
            if !matches!(result.exit_code, exit::GATE_FAILED | exit::GATE_INCONCLUSIVE) {
                unit.undone += 1;
            }
            // Each attempt pauses the producers, and no redeploy will change its result.
            if names.is_empty() && unit.undone >= UNDONE_MAX {
                let CommandResult { exit_code, problem, overrides, .. } = result;
                self.armed_move.halt(CommandResult { exit_code, problem, overrides, outcome: None });
                return false;
            }
            let next = match unit.undone {
                UNDONE_MAX.. => "the next one waits until all members are redeployed".to_owned(),
                _ => format!(
                    "the next one follows in {} at the earliest",
                    format_duration(ATTEMPT_RETRIES.delay_after(unit.failures).as_millis() as u64)
                ),
            };
            let cause = result
                .problem
                .as_ref()
                .map(|problem| problem.message.replace('\n', "; "))
                .unwrap_or_default();
            self.armed_move
                .operation
                .step(group, format!("attempt {} failed, and {next}: {cause}", unit.failures));
            let part = group.map_or(Part::Producers, |group| Part::Group(group.to_owned()));
            let fix = result.problem.and_then(|problem| problem.fix()).unwrap_or_default();
            // The last attempts wait for all members, so their owners must not be told to wait.
            let retry = Wait { group: names.first().cloned(), ..Wait::new("the next attempt", cause, fix) };
            self.running.blockers.lock().insert(part, vec![retry]);
        }
    }

    /// Ends the wait of each unit that another command has moved, and all waits when no move may begin any more.
    async fn end_waits(&self, waits: &[(Vec<String>, CancellationToken)]) -> Infallible {
        let interrupted = self.armed_move.until(|| {
            for (_, wait) in
                waits.iter().filter(|(groups, wait)| !wait.is_cancelled() && self.has_arrived(groups))
            {
                wait.cancel();
            }
            self.is_interrupted()
        });
        self.stage_ended.clone().unwrap_or_default().run_until_cancelled(interrupted).await;
        waits.iter().for_each(|(_, wait)| wait.cancel());
        std::future::pending().await
    }

    fn has_arrived(&self, groups: &[String]) -> bool {
        !self.producers_remain() && !groups.iter().any(|group| self.armed_move.is_pending(group))
    }

    /// Waits until the members, the gates and the waves allow an attempt. It changes nothing, so it can be
    /// dropped at any time.
    async fn ready(&self, unit: &mut Unit) -> Permits<'_> {
        let (env, armed) = (&self.running.link.env, &self.armed_move.armed);
        if unit.failures > 0 {
            env.sleep(ATTEMPT_RETRIES.delay_after(unit.failures)).await;
        }
        let request = Request { with_producers: self.is_joint(), ..armed.request.clone() };
        let (since, mut blocked) = (env.elapsed(), 0);
        let turns = if self.is_joint() { TURNS } else { 1 };
        let pacing = &self.pacing;
        let (gate_slots, move_slots) = if self.is_urgent(unit) {
            (&pacing.group_gates, &pacing.group_moves)
        } else {
            (&pacing.producer_gates, &pacing.producer_moves)
        };
        unit.preview_at = (unit.failures == 0).then_some(since);
        loop {
            if self.has_quorum(unit, since) != Some(true) {
                self.await_quorum(unit, since, &request).await;
                blocked = 0;
            }
            if !self.may_move_recently() {
                env.sleep(CONDITIONS_INTERVAL).await;
                continue;
            }
            if !self.gates_pass(unit, &request, gate_slots).await {
                unit.preview_at = Some(env.elapsed() + PREVIEW_INTERVAL);
            } else if let Some(place) = self.waves.place().await
                && (self.skips_soak() || self.armed_move.soak(&self.waves).await)
                && let Ok(turn) = self.armed_move.turns.acquire_many(turns).await
            {
                // The gates of a soak could fail during a wait in the queue.
                let slot = if self.is_rollback() || self.waves.soaks {
                    unit.refresh_members().await;
                    move_slots.skip_queue()
                } else {
                    self.wait_for_slot(unit, move_slots).await
                };
                // The members may have changed while the gates were evaluated, or during a soak.
                if self.has_quorum(unit, since) == Some(true)
                    && self.may_move()
                    && !self.is_interrupted()
                    && !self.has_arrived(&Vec::from_iter(unit.groups.keys().cloned()))
                    && let Some(claim) =
                        self.armed_move.claims.claim(Vec::from_iter(unit.groups.keys().cloned()))
                {
                    return Permits { _place: place, _turn: turn, _claim: claim, slot };
                }
                blocked = 0;
            }
            blocked += 1;
            env.sleep(self.gates_retries(unit).delay_after(blocked)).await;
        }
    }

    /// Evaluates each poll of the unit's groups, until enough members are redeployed.
    async fn await_quorum(&self, unit: &mut Unit, since: Duration, request: &Request) {
        let (env, movers) = (&self.running.link.env, Vec::from_iter(unit.groups.values().cloned()));
        let mut marks = Vec::from_iter(movers.iter().map(|mover| mover.mark_armed(since)));
        loop {
            match self.has_quorum(unit, since) {
                Some(true) => return,
                // A gate that would block the move is reported now, before a redeploy depends on it.
                Some(false)
                    if unit.preview_at.is_some_and(|at| at <= env.elapsed()) || !self.has_result(unit) =>
                {
                    let _evaluation = self.evaluations.acquire().await;
                    // A preview does not queue for a slot, because the members may arrive meanwhile.
                    if let Some(mut slot) = self.pacing.previews.try_acquire() {
                        let dry_run = Request { dry_run: true, ..request.clone() };
                        let passes = slot.run(Box::pin(self.evaluate_gates(unit, &dry_run))).await;
                        let interval = self.armed_move.migrations.scaled_interval(PREVIEW_INTERVAL);
                        unit.preview_at = (!passes).then(|| env.elapsed() + interval);
                    }
                }
                Some(false) | None => {}
            }
            select_all(marks.iter_mut().map(|mark| Box::pin(mark.polled()))).await;
        }
    }

    /// Owners wait until the gates have a result. The end of another armed move of the same group removes that result.
    fn has_result(&self, unit: &Unit) -> bool {
        let blockers = self.running.blockers.lock();
        unit.groups.keys().any(|name| blockers.contains_key(&Part::Group(name.clone())))
    }

    /// `None`: a group has not been polled after `since`, or another command is in progress.
    fn has_quorum(&self, unit: &mut Unit, since: Duration) -> Option<bool> {
        let armed = &self.armed_move.armed;
        let mut all = Some(true);
        for (name, mover) in self.pending(unit) {
            let Some(counts) = mover.counts(armed.verb, since) else {
                all = None;
                continue;
            };
            let quorum = match mover.quorum(armed.verb, &armed.request) {
                Quorum::Half | Quorum::One if unit.undone >= UNDONE_MAX => Quorum::All,
                quorum => quorum,
            };
            let canary =
                self.waves.canary().filter(|canary| *canary != name && self.armed_move.is_pending(canary));
            let order = canary.map(|canary| format!("; the canary {canary} moves first")).unwrap_or_default();
            let mut text = self.describe(counts, quorum);
            if counts.waiting + counts.forwarded > 0
                && let Some(topics) = mover.topics_without_member(armed.verb)
            {
                text += &format!("; no redeployed member is known to subscribe to {topics}");
            }
            text += &order;
            self.report(unit, &name, Subject::Members, &text, &text);
            all = all.map(|all| all && counts.meet(quorum) && canary.is_none());
        }
        all
    }

    fn describe(&self, counts: Counts, quorum: Quorum) -> String {
        let plan = &self.running.link.plan;
        let (from, to) = match self.armed_move.armed.verb {
            MoveKind::Cutover => (&plan.source, &plan.target),
            MoveKind::Rollback => (&plan.target, &plan.source),
        };
        let state = if counts.meet(quorum) {
            "enough members are redeployed"
        } else {
            "armed, waiting for the redeploy"
        };
        let arrived = format_count(counts.waiting + counts.forwarded, "member");
        match quorum {
            Quorum::NoneLeft => format!("{state}: {} left on {from}", format_count(counts.listed, "member")),
            Quorum::All if counts.forwarded == 0 => {
                format!("{state}: {arrived} on {to}, {} left on {from}", counts.listed)
            }
            _ => format!("{state}: {arrived} on {to}, {} left on {from}", counts.remaining()),
        }
    }

    /// The producers of all families may wait for days, while a blocked group may have stopped.
    fn gates_retries(&self, unit: &Unit) -> RetryPolicy {
        if self.is_urgent(unit) {
            return GATES_RETRIES;
        }
        RetryPolicy {
            delay_max: self.armed_move.migrations.scaled_interval(GATES_RETRIES.delay_max),
            ..GATES_RETRIES
        }
    }

    /// Whether consumers may be waiting for the move. They lack records until an early cutover of the producers.
    fn is_urgent(&self, unit: &Unit) -> bool {
        !unit.groups.is_empty() || self.stage_ended.is_some() || self.is_rollback()
    }

    /// A rollback never waits for the moves of other families.
    fn is_rollback(&self) -> bool {
        self.armed_move.armed.verb == MoveKind::Rollback
    }

    /// The groups may skip their polls in the queue, so their members are polled again at its end.
    async fn wait_for_slot<'s>(&self, unit: &Unit, slots: &'s Slots) -> Slot<'s> {
        let marks = Vec::from_iter(unit.groups.values().map(|mover| mover.mark_queued()));
        let slot = slots.acquire().await;
        drop(marks);
        unit.refresh_members().await;
        slot
    }

    async fn gates_pass(&self, unit: &mut Unit, request: &Request, slots: &Slots) -> bool {
        let _evaluation = self.evaluations.acquire().await;
        let mut slot =
            if self.is_rollback() { slots.skip_queue() } else { self.wait_for_slot(unit, slots).await };
        slot.run(Box::pin(self.evaluate_gates(unit, request))).await
    }

    async fn evaluate_gates(&self, unit: &mut Unit, request: &Request) -> bool {
        for (name, mover) in self.pending(unit) {
            let mut blocked = mover.blocked(self.armed_move.armed.verb, request).await;
            if blocked.is_none() && self.would_write_early(&name, &mover) {
                blocked = Blocked::by_gates(PRODUCERS, Box::pin(self.producer_gates(unit, request)).await);
            }
            if !self.publish(unit, Part::Group(name), blocked, request) {
                return false;
            }
        }
        if !self.producers_remain() {
            return true;
        }
        let blocked = Blocked::by_gates(PRODUCERS, Box::pin(self.producer_gates(unit, request)).await);
        self.publish(unit, Part::Producers, blocked, request)
    }

    /// Whether the group still works on the source, and its readers would need an early cutover of the producers
    /// after its move. The group then waits until the gates of that cutover pass.
    fn would_write_early(&self, name: &str, mover: &Mover) -> bool {
        let (link, plan) = (&self.running.link, &self.running.link.plan);
        self.is_migration()
            && !self.is_joint()
            && is_early_write(link, Side::Target)
            && plan.group(name).is_some_and(|group| plan.is_written_by(group))
            && !mover.has_stopped(MoveKind::Cutover)
    }

    async fn producer_gates(&self, unit: &mut Unit, request: &Request) -> Result<GateReport, LinkerError> {
        let (running, verb) = (&self.running, self.armed_move.armed.verb);
        if verb == MoveKind::Cutover {
            self.armed_move.migrations.measuring.measure_if_due(running, &mut unit.measured).await?;
        }
        // The early cutover to a Kafka target stops nobody, and readers wait for it.
        let is_urgent = !self.is_joint() || (self.stage_ended.is_some() && unit.groups.is_empty());
        if verb == MoveKind::Cutover && self.is_migration() && !is_urgent {
            running.movers.values().try_for_each(|mover| mover.check_progress())?;
        }
        let mut direct = self.direct();
        running.declare_writers(verb, &mut direct).await?;
        let report = running.producers.poll_gates(verb, &direct, request, &self.armed_move.operation).await?;
        // If MirrorMaker 2 is the early writer, the cutover would make its records circulate. Its alarm
        // stops the migration, but the periodic check may not have raised that alarm yet.
        if self.is_migration() && report.verdict == Verdict::Pass && has_early_writes(&running.link) {
            running.link.other_topics.refresh(&running.link).await?;
        }
        Ok(report)
    }

    /// Shows the result of the gates in the steps and in the status. Returns whether they pass.
    fn publish(&self, unit: &mut Unit, part: Part, blocked: Option<Blocked>, request: &Request) -> bool {
        let Some(Blocked { kind, sentence, mut waits }) = blocked else {
            self.running.blockers.lock().insert(part, Vec::new());
            return true;
        };
        let state =
            if request.dry_run { "armed, but a move would be blocked now" } else { "armed, but blocked" };
        let name = if let Part::Group(name) = &part { name.as_str() } else { PRODUCERS };
        self.report(unit, name, Subject::Gates, &format!("{state} {kind}"), &format!("{state}: {sentence}"));
        // `migrate` takes no override, so a fix that offers one must name the command that does.
        let scope = if self.is_joint() { "--producers".to_owned() } else { shell_option("--group", name) };
        for wait in waits.iter_mut().filter(|wait| self.is_migration() && !wait.overrides.is_empty()) {
            wait.fix += &format!(
                " (overrides are options of `towpath cutover {} {scope}`)",
                self.armed_move.armed.family
            );
        }
        self.running.blockers.lock().insert(part, waits);
        false
    }

    /// Only a migration has conditions besides the gates.
    fn may_move(&self) -> bool {
        if self.stage_ended.is_some() {
            return self.running.needs_producers_early() && self.armed_move.may_cut_over_early(&self.running);
        }
        !self.is_migration()
            || ((!self.producers_remain() || self.running.readers_before_producers().is_empty())
                && self.armed_move.may_migrate(&self.running))
    }

    /// [`ArmedGroups::may_move`] visits every group, so the waiting groups share its result for a moment. It
    /// is evaluated again just before each move.
    fn may_move_recently(&self) -> bool {
        let now = self.running.link.env.elapsed();
        let last_check = *self.last_check.lock();
        if let Some((at, may_move)) = last_check
            && now < at + CONDITIONS_INTERVAL / 5
        {
            return may_move;
        }
        let may_move = self.may_move();
        *self.last_check.lock() = Some((now, may_move));
        may_move
    }

    /// Applications would wait for an early cutover for as long as the soak lasts.
    fn skips_soak(&self) -> bool {
        self.stage_ended.is_some()
    }

    /// The groups that move with the producers, if the attempt has waited for the groups `names`.
    async fn writers(&self, names: &[String]) -> BTreeSet<String> {
        let (running, ArmedMove { armed, operation, .. }) = (&self.running, self.armed_move);
        if !self.is_migration() || running.link.mirror.features.forwards_producers {
            return running.writers();
        }
        if self.stage_ended.is_none() || !names.is_empty() {
            return BTreeSet::from_iter(names.iter().cloned());
        }
        // Ordinary groups move by themselves, and a migration moves no group without redeployed members.
        let mut writers = Box::pin(running.ready_writers(armed.verb, &armed.request, operation)).await;
        let plan = &running.link.plan;
        writers.retain(|name| {
            plan.group(name).is_some_and(|group| !group.is_ordinary())
                && running
                    .movers
                    .get(name)
                    .and_then(|it| it.counts(armed.verb, Duration::ZERO))
                    .is_some_and(|it| it.meet(Quorum::Half))
        });
        writers
    }

    fn producers_remain(&self) -> bool {
        self.is_joint() && self.running.link.mirror.origin() == self.armed_move.armed.verb.leaving()
    }

    fn direct(&self) -> Direct {
        Direct {
            accept: self.armed_move.armed.accept_direct,
            deny: self.armed_move.armed.deny_direct,
            ..Direct::default()
        }
    }

    /// Moves one group, or else the producers with their groups, as the command without `--when-ready` does.
    async fn attempt(&self, group: Option<&str>, names: &[String]) -> Result<CommandResult<()>, LinkerError> {
        let ArmedMove { migrations, operation, armed, results, .. } = self.armed_move;
        let (link, verb, request) = (&self.running.link, armed.verb, &armed.request);
        // The evidence attributes a move to the latest request, and other people may have made requests since
        // this one was armed.
        let reason = format!("{} (armed as {})", request.reason, armed.id).trim_start().to_owned();
        let triggered = requested(verb.into(), group, &Request { reason, ..request.clone() }, link.plan_hash);
        link.ledger.record(Some(request.actor.clone()), triggered).await?;
        let Some(group) = group else {
            let writers = self.writers(names).await;
            let result = self
                .running
                .move_producers(verb, &writers, self.direct(), &migrations.measuring, request, operation)
                .await?;
            return Ok(result.wrap(|outcome| results.lock().joint = outcome));
        };
        let result = mover_of(&self.running, group)?.execute(verb, request, operation).await;
        Ok(result.wrap(|outcome| results.lock().groups.extend(outcome.map(|it| (group.to_owned(), it)))))
    }

    fn report(&self, unit: &mut Unit, group: &str, subject: Subject, kind: &str, text: &str) {
        // A migration reports its next step instead.
        if !self.is_migration()
            && unit.reported.insert((group.to_owned(), subject), kind.to_owned()).as_deref() != Some(kind)
        {
            self.armed_move.operation.step(Some(group), text);
        }
    }

    fn pending(&self, unit: &Unit) -> Vec<(String, Arc<Mover>)> {
        unit.groups.clone().into_iter().filter(|(name, _)| self.armed_move.is_pending(name)).collect()
    }

    fn is_migration(&self) -> bool {
        self.until.is_some()
    }

    fn is_joint(&self) -> bool {
        self.scope == Scope::Producers
    }

    fn is_interrupted(&self) -> bool {
        self.armed_move.is_interrupted(&self.running)
            || self.armed_move.options().map(|it| it.until) != self.until
            || self.armed_move.returns.load(Ordering::Relaxed) != self.returns
            || self.stage_ended.as_ref().is_some_and(CancellationToken::is_cancelled)
    }
}
