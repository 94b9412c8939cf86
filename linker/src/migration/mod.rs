//! Decides when the groups, connectors and producers of a family move. [`crate::moves`] moves one group.
//!
//! An armed move (`--when-ready`) is an operation that is journaled, so that it survives a restart and a new
//! plan. This file arms, resumes and ends it, and [`groups`] moves each group when the group is ready.
//!
//! A migration (`towpath migrate`) is an armed move with several [`stages`]; [`start`] creates it.
//! Beside its stages, it may cut the producers over [`early`], and lets a group [`follow`] its instances.
//! The CLI links the plans first, in `cli/src/commands/migrate/mod.rs`. A migration never runs `complete`.
//!
//! [`waves`] schedules the groups of every move of a whole family, armed or not. [`pacing`] limits the
//! concurrent work of all families.

mod applications;
mod connectors;
mod early;
mod follow;
mod groups;
mod pacing;
mod soak;
mod stages;
pub(crate) mod start;
pub(crate) mod waves;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore, watch};
use towpath_api::outcome::{GroupOutcome, MoveResult, MovesOutcome, SkippedMove, SoakFailure};
use towpath_api::{MigrationOutcome, Outcome, Request, exit};
use towpath_env::{Env, Problem};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, Operations, Scope};
use towpath_linker_base::outage::{named, second};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Armed, Entry, Migration};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::migration::Until;
use towpath_plans::transition::{GroupState, MoveKind};

use self::follow::Claims;
use self::groups::{ArmedGroups, TURNS};
use self::pacing::Pacing;
use self::waves::Waves;
use crate::family::locks::FamilyLocks;
use crate::family::{Families, Running};
use crate::handles::Handles;
use crate::producers::Direct;
use crate::readiness::measuring::Measuring;
use crate::runner::{Runner, blocked, record_blocked, requested};
use crate::status;
use crate::supervisor::overload::Overload;
use crate::tasks::Tasks;

/// The wall clock may be set, so a move checks this often whether it has expired.
const EXPIRY_CHECK_MAX: Duration = Duration::from_secs(60);
/// With more armed moves, each repeats its checks less often, so that their total cost stays the same.
const ARMED_AT_FULL_RATE: usize = 100;
const STORE_RETRY: Duration = Duration::from_secs(2);

/// Owns the armed moves and migrations of all families.
pub(crate) struct Migrations {
    env: Env,
    journal: Journal,
    families: Families,
    locks: Arc<FamilyLocks>,
    operations: Arc<Operations>,
    tasks: Tasks,
    runner: Runner,
    measuring: Arc<Measuring>,
    overload: Arc<Overload>,
    /// By the names of source and target, so that a cluster that hangs occupies no slot of the others.
    pacing: Mutex<BTreeMap<(String, String), Arc<Pacing>>>,
}

impl Migrations {
    pub fn new(shared: &Handles, measuring: Arc<Measuring>, overload: Arc<Overload>) -> Arc<Migrations> {
        Arc::new(Migrations {
            env: shared.env.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            locks: shared.locks.clone(),
            operations: shared.operations.clone(),
            tasks: shared.tasks.clone(),
            runner: Runner::new(shared),
            measuring,
            overload,
            pacing: Mutex::default(),
        })
    }

    fn pacing_of(&self, running: &Running) -> Arc<Pacing> {
        let clusters = (running.link.source.name.clone(), running.link.target.name.clone());
        let create = || Arc::new(Pacing::new(&self.env, &self.overload));
        self.pacing.lock().entry(clusters).or_insert_with(create).clone()
    }

    /// See [`ARMED_AT_FULL_RATE`].
    fn scaled_interval(&self, interval: Duration) -> Duration {
        let armed = self.journal.with(|recorded| recorded.armed.len());
        interval * armed.div_ceil(ARMED_AT_FULL_RATE).max(1) as u32
    }

    /// Arms a move. If the same move is armed already, returns its operation.
    ///
    /// # Errors
    /// Another move is armed for one of the groups, nothing is left to roll back, or the store fails.
    pub(crate) async fn arm(
        self: &Arc<Self>,
        running: &Running,
        verb: MoveKind,
        scope: Scope,
        direct: &Direct,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let (link, plan) = (&running.link, &running.link.plan);
        let guard = self.locks.acquire(&plan.family).await;
        // `complete` or `cancel` may have had the lock.
        let record = self.families.record_of(&plan.family)?;
        if record.is_over() {
            return Err(LinkerError::refused(
                format!("family {} is no longer linked", plan.family),
                format!("check `towpath status {}`", plan.family),
            ));
        }
        let groups = plan.groups.iter().filter(|group| match &scope {
            Scope::Family => true,
            Scope::Group(name) => group.name == *name,
            Scope::Producers => plan.is_written_by(group),
        });
        let mut pending = BTreeSet::from_iter(groups.map(|group| group.name.clone()));
        if verb == MoveKind::Rollback {
            let is_completed = |name: &String| record.group(name).state == GroupState::Completed;
            if scope != Scope::Producers && !pending.is_empty() && pending.iter().all(is_completed) {
                return Err(LinkerError::refused(
                    format!("a completed group cannot be rolled back: {}", listed(&pending)),
                    format!("check `towpath status {}`", plan.family),
                ));
            }
            pending.retain(|name| !is_completed(name));
        }
        let mut armed = Armed {
            id: self.operations.new_id(&verb.into()),
            family: plan.family.clone(),
            verb,
            pending,
            scope,
            request: request.clone(),
            accept_direct: direct.accept,
            deny_direct: direct.deny,
            armed_ms: self.env.now_ms(),
            arrived: BTreeSet::new(),
            overruled: None,
            migration: None,
        };
        running.movers.values().for_each(|mover| armed.observe(&mover.record()));
        if let Some(operation) = self.armed_already(&armed)? {
            return Ok(operation);
        }
        let evidence = vec![
            requested(verb.into(), armed.scope.group(), request, link.plan_hash),
            Body::Noted { sentence: announcement(&armed) },
        ];
        link.ledger.record_signed(Some(request.actor.clone()), evidence).await?;
        // The operation writes the journal entry: a client that disconnects must not leave an entry without
        // an operation.
        Ok(self.start_armed(armed, Some(guard)))
    }

    fn armed_already(&self, new: &Armed) -> Result<Option<Arc<Operation>>, LinkerError> {
        let overlaps = |old: &&Armed| {
            let share_producers = old.scope == Scope::Producers && new.scope == Scope::Producers;
            old.migration.is_none() && (share_producers || !old.pending.is_disjoint(&new.pending))
        };
        let Some(old) = self.journal.with(|recorded| recorded.armed_in(&new.family).find(overlaps).cloned())
        else {
            return Ok(None);
        };
        let options =
            |it: &Armed| (it.verb, it.scope.clone(), it.request.accepted(), it.request.when_ready_ms);
        match self.operations.get(&old.id) {
            Some(operation) if options(&old) == options(new) => Ok(Some(operation)),
            _ => Err(LinkerError::refused(
                format!("another move is armed: {}", announcement(&old)),
                format!("cancel it first with `towpath abort {}`", old.id),
            )),
        }
    }

    /// Resumes the armed moves of the journal, whether or not their families are running yet.
    pub(crate) fn resume_armed(self: &Arc<Self>) {
        for armed in self.journal.with(|recorded| recorded.armed.clone()).into_values() {
            self.start_armed(armed, None);
        }
    }

    /// Removes an armed move from the journal, so that no restart resumes it. Does nothing for any other
    /// operation.
    ///
    /// # Errors
    /// The store fails, or another service has taken over.
    pub async fn disarm(&self, id: &str) -> Result<(), LinkerError> {
        if self.journal.with(|recorded| recorded.armed.contains_key(id)) {
            self.journal.append(Entry::Disarmed { id: id.to_owned() }).await?;
        }
        Ok(())
    }

    /// A new move comes with its family's lock, which keeps a second one from being armed before the first is
    /// journaled.
    fn start_armed(self: &Arc<Self>, armed: Armed, new: Option<OwnedMutexGuard<()>>) -> Arc<Operation> {
        let verb = armed.command();
        let operation =
            self.operations.begin_as(armed.id.clone(), armed.armed_ms, verb, &armed.family, &armed.request);
        operation.limit_to(armed.scope.clone());
        let waiting = ArmedMove {
            migrations: self.clone(),
            operation: operation.clone(),
            armed,
            results: Mutex::default(),
            turns: Semaphore::new(TURNS as usize),
            claims: Claims::default(),
            returns: AtomicU32::new(0),
        };
        // If the service stops, the operation does not end: its clients follow it in the next service.
        self.tasks.spawn(async move {
            if let Some(result) = waiting.run(new).await {
                waiting.operation.end(result);
            }
        });
        operation
    }
}

fn announcement(armed: &Armed) -> String {
    format!(
        "{} was armed by {} until {}, for {}",
        armed.id,
        Actor::display_name(&armed.request.actor.name),
        second(armed.expires_ms()),
        unmoved(armed)
    )
}

fn summary(options: &Migration) -> String {
    let window = options.window.map(|window| format!(" --window {window}")).unwrap_or_default();
    let state = options.paused.as_ref().map_or("running".to_owned(), |why| format!("paused ({why})"));
    format!("{state} with --until {}{window}", options.until.as_str())
}

fn unmoved(armed: &Armed) -> String {
    match (&armed.migration, &armed.scope) {
        (Some(_), _) => format!("the rest of {}", armed.family),
        (None, Scope::Producers) if armed.pending.is_empty() => "the producers".to_owned(),
        (None, _) => listed(&armed.pending),
    }
}

fn listed(groups: &BTreeSet<String>) -> String {
    if groups.is_empty() {
        return "no group".to_owned();
    }
    named(&groups.iter().map(String::as_str).collect::<Vec<_>>())
}

/// An armed move in this service.
struct ArmedMove {
    migrations: Arc<Migrations>,
    operation: Arc<Operation>,
    /// A snapshot from when this service began to wait. The journal has its current groups.
    armed: Armed,
    results: Mutex<Results>,
    /// The attempt of a group takes one permit and that of the producers takes all, so that an [`early`] cutover
    /// does not reverse the mirror during a group's pause.
    turns: Semaphore,
    claims: Claims,
    /// How often a group has followed its instances to the source. Each time, the stage begins again.
    returns: AtomicU32,
}

#[derive(Default)]
struct Results {
    /// The latest attempt of each group.
    groups: BTreeMap<String, GroupOutcome>,
    /// The latest attempt of a move with the producers.
    joint: Option<Outcome>,
    /// A failure that ends an armed move, or pauses a migration.
    halted: Option<CommandResult<SoakFailure>>,
}

impl ArmedMove {
    /// `None`: the service stops, and the journal keeps the move armed.
    async fn run(&self, new: Option<OwnedMutexGuard<()>>) -> Option<CommandResult> {
        let (migrations, armed) = (&self.migrations, &self.armed);
        if let Some(_guard) = new {
            self.journal(Entry::Armed(Box::new(armed.clone()))).await?;
        }
        self.operation
            .step(None, format!("{}; `towpath abort {}` cancels it", announcement(armed), armed.id));
        if let Some(options) = &armed.migration {
            self.operation.step(None, summary(options));
        }
        let mut changes = migrations.journal.changes().subscribe(&armed.family);
        let result = loop {
            if let Ok(running) = migrations.families.get(&armed.family)
                && self.run_with_plan(running).await
            {
                break CommandResult::done(());
            }
            if let Some(result) = self.interruption() {
                break result;
            }
            self.next_change(&mut changes).await?;
        };
        let options = self.options();
        if self.recorded(|_| ()).is_some() {
            self.journal(Entry::Disarmed { id: armed.id.clone() }).await?;
        }
        if let Some(entry) = blocked(armed.command(), armed.scope.group(), &result)
            && let Some(running) = migrations.families.find(&armed.family)
        {
            record_blocked(running.link.ledger.clone(), armed.request.actor.clone(), vec![entry]).await;
        }
        let how = result.problem.as_ref().map_or("it has finished", |problem| problem.message.as_str());
        self.note(format!("{} is no longer armed: {how}", armed.id)).await;
        Some(result.with(match options {
            Some(Migration { until, .. }) => Outcome::Migration(MigrationOutcome {
                stages: Vec::new(),
                until,
                is_linked: true,
                warnings: self.before_completion(),
                source_bootstrap: Vec::new(),
                target_bootstrap: Vec::new(),
            }),
            None => self.outcome(),
        }))
    }

    /// Waits and moves under one plan. Returns whether everything has moved.
    async fn run_with_plan(&self, running: Arc<Running>) -> bool {
        match self.armed.migration {
            Some(_) => Box::pin(self.run_stages(&running)).await,
            None => ArmedGroups::new(self, running, self.armed.scope.clone()).run(&self.armed.pending).await,
        }
    }

    /// Waits until the family has changed, or the move may have expired. `None`: the service stops.
    async fn next_change(&self, changes: &mut watch::Receiver<()>) -> Option<()> {
        let Migrations { env, tasks, .. } = &*self.migrations;
        let left = Duration::from_millis(self.armed.expires_ms().saturating_sub(env.now_ms()).max(1) as u64);
        let changed = tokio::time::timeout(left.min(EXPIRY_CHECK_MAX), changes.changed());
        tasks.stop().run_until_cancelled(changed).await.map(drop)
    }

    /// Evaluates `is_over` after each change of the family, until it is true or the service stops.
    async fn until(&self, is_over: impl Fn() -> bool) {
        let mut changes = self.migrations.journal.changes().subscribe(&self.armed.family);
        while !is_over() && self.next_change(&mut changes).await.is_some() {}
    }

    /// Ends an armed move, or pauses a migration.
    fn halt(&self, failure: CommandResult<SoakFailure>) {
        self.results.lock().halted = Some(failure);
        self.migrations.journal.changes().announce(&self.armed.family);
    }

    /// Returns whether the groups that have moved pass their soak. A failed soak halts the move.
    async fn soak(&self, waves: &Waves) -> bool {
        let Some((next, total)) = self.recorded(|armed| waves.position(armed)) else { return !waves.soaks };
        let Err(failure) = waves.soak(next, total).await else { return true };
        if failure.outcome.is_some() {
            self.halt(failure);
        }
        false
    }

    /// What the owners still have to do although everything has moved.
    fn before_completion(&self) -> Vec<String> {
        let running = self
            .migrations
            .families
            .get(&self.armed.family)
            .ok()
            .filter(|it| it.next_stage(Until::Producers).is_none());
        let waits = running.iter().flat_map(|running| running.remaining_work(&status::family(running)));
        waits.map(|wait| wait.sentence()).collect()
    }

    /// The current options, if this is a migration.
    fn options(&self) -> Option<Migration> {
        self.recorded(|armed| armed.migration.clone()).unwrap_or_else(|| self.armed.migration.clone())
    }

    /// Whether no move may begin any more under this plan.
    fn is_interrupted(&self, running: &Arc<Running>) -> bool {
        self.migrations.tasks.stop().is_cancelled()
            || !self.migrations.families.is_current(running)
            || self.interruption().is_some()
    }

    /// Retries until the entry is written, because a failed write may have taken effect. `None`: the service
    /// stops.
    async fn journal(&self, entry: Entry) -> Option<()> {
        let (migrations, mut is_reported) = (&self.migrations, false);
        while let Err(error) = migrations.journal.append_with_others(entry.clone()).await {
            if !std::mem::replace(&mut is_reported, true) {
                self.operation.step(None, format!("waiting for the journal: {}", error.one_line()));
            }
            migrations.tasks.stop().run_until_cancelled(migrations.env.sleep(STORE_RETRY)).await?;
        }
        Some(())
    }

    async fn note(&self, sentence: String) {
        // The evidence of a family that has ended is closed by the entry that says so.
        let Ok(running) = self.migrations.families.get(&self.armed.family) else { return };
        if let Err(error) = running.link.ledger.record_signed(None, vec![Body::Noted { sentence }]).await {
            self.operation.step(None, format!("not recorded in the evidence: {}", error.one_line()));
        }
    }

    fn recorded<T>(&self, read: impl FnOnce(&Armed) -> T) -> Option<T> {
        self.migrations.journal.with(|recorded| recorded.armed.get(&self.armed.id).map(read))
    }

    fn is_pending(&self, group: &str) -> bool {
        self.recorded(|armed| armed.pending.contains(group)).unwrap_or(true)
    }

    /// Why no further move may begin.
    fn interruption(&self) -> Option<CommandResult<()>> {
        let family = &self.armed.family;
        let verb =
            if self.armed.migration.is_some() { "migration".to_owned() } else { self.armed.verb.to_string() };
        let result = |exit_code, message: String| {
            let fix = format!("check `towpath status {family}`; to arm the {verb} again, repeat the command");
            CommandResult {
                exit_code,
                problem: Some(Problem::new(message, fix)),
                overrides: Vec::new(),
                outcome: None,
            }
        };
        let aborted = self.operation.aborted().borrow().clone();
        if let Some(reason) = aborted.or_else(|| self.recorded(|armed| armed.overruled.clone()).flatten()) {
            return Some(result(exit::FAILED, format!("the armed {verb} was cancelled: {reason}")));
        }
        if self.migrations.env.now_ms() >= self.armed.expires_ms() {
            let pending = self.recorded(unmoved).unwrap_or_default();
            return Some(result(
                exit::GATE_FAILED,
                format!("the armed {verb} expired; not moved: {pending}"),
            ));
        }
        self.results.lock().halted.clone().map(|halted| halted.with(()))
    }

    fn outcome(&self) -> Outcome {
        let Results { mut groups, joint, halted } = std::mem::take(&mut *self.results.lock());
        let Armed { verb, family, pending, arrived, .. } = &self.armed;
        let running = self.migrations.families.get(family).ok();
        let moves = pending.union(arrived).filter_map(|group| {
            let own = groups.remove(group);
            let record =
                running.as_ref().and_then(|running| running.movers.get(group)).map(|mover| mover.record());
            let is_own = own.as_ref().is_some_and(|own| own.result() == Some(MoveResult::Moved));
            // Another command, or an earlier service, has moved the group.
            let there = record.filter(|record| {
                !is_own && record.state == verb.destination_state() && record.share.is_none()
            });
            let skipped = there.map(|record| SkippedMove {
                group: record.group,
                verb: *verb,
                attempt: record.attempt,
                result: MoveResult::NothingToDo,
                state: record.state,
            });
            skipped.map(GroupOutcome::Skipped).or(own)
        });
        joint.unwrap_or(Outcome::Moves(MovesOutcome {
            family: family.clone(),
            moves: moves.map(Some).collect(),
            soak: halted.and_then(|halted| halted.outcome),
            ..MovesOutcome::default()
        }))
    }
}
