//! Moves the groups of a family in waves, in the order of [`towpath_plans::waves`], with a soak between waves if the plan
//! requires one. Groups without members always move concurrently.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use towpath_api::outcome::{GroupOutcome, MovesOutcome, SoakFailure};
use towpath_api::{Outcome, Progress, Request, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::evidence::Body;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::model::{format_count, format_duration};
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_plans::waves::{self, Soak, Wave};

use crate::family::Running;

/// Groups that move at the same time, at most: each may need a connection while its coordinator delays a join.
pub(super) const AT_ONCE_MAX: usize = 64;
/// How long the first looks at a family's groups are waited for.
const FIRST_LOOKS_MAX: Duration = Duration::from_secs(10);
const LOOKED_AGAIN: Duration = Duration::from_millis(100);
/// Between two looks at the gates of a soak.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A verb on every group of a family.
pub(crate) struct FamilyMove {
    pub(crate) running: Arc<Running>,
    pub(crate) verb: MoveKind,
    pub(crate) request: Request,
    pub(crate) operation: Arc<Operation>,
}

impl FamilyMove {
    /// Wave by wave, until the first group that does not end well or the first soak that does not pass.
    pub(crate) async fn run(self) -> CommandResult {
        let plan = self.running.link.plan.clone();
        self.await_first_polls().await;
        let has_members = |name: &str| self.running.movers.get(name).is_none_or(|mover| mover.has_members());
        let waves = waves::waves(&plan, self.verb, has_members);
        let mut moves = Vec::new();
        let mut last = CommandResult::done(());
        let mut soak = None;
        let is_asked = !plan.waves.is_default();
        for (index, wave) in waves.iter().enumerate() {
            if is_asked && !self.is_done(wave) {
                if self.verb == MoveKind::Cutover
                    && !self.request.dry_run
                    && let Err(stopped) = self.soak(index, waves.len()).await
                {
                    (soak, last) = (stopped.outcome.clone(), stopped.with(()));
                    break;
                }
                self.operation.step(None, format!("wave {} of {}: {}", index + 1, waves.len(), named(wave)));
            }
            let endings = self.move_together(wave).await;
            moves.extend(endings.iter().map(|ending| ending.outcome.clone()));
            let failed = endings.iter().position(|ending| ending.exit_code != exit::DONE);
            if let Some(ending) = endings.into_iter().nth(failed.unwrap_or(0)) {
                last = ending.with(());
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
            waves: is_asked.then(|| waves.iter().map(names).collect()),
            soak_ms: is_asked.then_some(plan.waves.soak_ms),
            soak,
        }))
    }

    /// Groups of a family that has just started are looked at within a moment: until then nobody knows which have members.
    async fn await_first_polls(&self) {
        let env = &self.running.link.env;
        let until = env.elapsed() + FIRST_LOOKS_MAX;
        while self.running.movers.values().any(|mover| mover.status().is_none()) && env.elapsed() < until {
            env.sleep(LOOKED_AGAIN).await;
        }
    }

    /// Whether each group of the wave is where the verb leads.
    fn is_done(&self, wave: &Wave<'_>) -> bool {
        let movers = wave.groups.iter().filter_map(|group| self.running.movers.get(&group.name));
        movers.map(|mover| mover.record()).all(|record| match self.verb {
            MoveKind::Cutover => record.is_moved(None),
            MoveKind::Rollback => record.state == GroupState::OnSource,
        })
    }

    /// All groups of the wave, at the same time; none begins any more once one has not ended well. In the wave's order.
    async fn move_together(&self, wave: &Wave<'_>) -> Vec<CommandResult<GroupOutcome>> {
        let (places, stopped) = (Arc::new(Semaphore::new(AT_ONCE_MAX)), Arc::new(AtomicBool::new(false)));
        // Tasks of their own, for all processors; they end with this one.
        let mut moving = JoinSet::new();
        for (index, group) in wave.groups.iter().enumerate() {
            let Some(mover) = self.running.movers.get(&group.name).cloned() else { continue };
            let (verb, request, operation) = (self.verb, self.request.clone(), self.operation.clone());
            let (places, stopped) = (places.clone(), stopped.clone());
            moving.spawn(async move {
                let _place = places.acquire().await;
                if stopped.load(Ordering::Relaxed) {
                    return None;
                }
                let ending = mover.execute(verb, &request, &operation).await;
                stopped.fetch_or(ending.exit_code != exit::DONE, Ordering::Relaxed);
                Some((index, ending))
            });
        }
        let total = moving.len() as u64;
        let mut endings = Vec::new();
        while let Some(ended) = moving.join_next().await {
            match ended {
                Ok(ended) => endings.extend(ended),
                // As if the operation itself had panicked: the service stops.
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
            if total > 1 {
                let (what, done) = ("groups of the wave".to_owned(), endings.len() as u64);
                self.operation.progress(Some(Progress { what, done, total }));
            }
        }
        self.operation.progress(None);
        endings.sort_by_key(|(index, _)| *index);
        endings.into_iter().map(|(_, ending)| ending).collect()
    }

    /// Judges what has moved until its soak is over. Before the wave `next` of `total`, from 0 on.
    ///
    /// # Errors
    /// How the verb ends: a gate does not pass, or somebody has stopped it.
    pub(super) async fn soak(&self, next: usize, total: usize) -> Result<(), CommandResult<SoakFailure>> {
        let link = &self.running.link;
        let (env, plan) = (&link.env, &link.plan);
        let on_target: Vec<_> = self
            .running
            .movers
            .values()
            .filter(|mover| mover.record().state == GroupState::OnTarget)
            .collect();
        let records: Vec<_> = on_target.iter().map(|mover| mover.record()).collect();
        let Some(until_ms) = waves::soaks_until_ms(plan, &records) else { return Ok(()) };
        let canary = plan.waves.canary.as_deref();
        let mut soaking: Vec<_> = on_target
            .into_iter()
            .zip(&records)
            .map(|(mover, record)| mover.soaking(canary == Some(&record.group)))
            .collect();
        let began_ms = env.now_ms();
        let left_ms = u64::try_from(until_ms - began_ms).unwrap_or(0);
        let moved = format_count(soaking.len(), "group");
        self.operation.step(
            None,
            format!(
                "soak before wave {} of {total}: the gates of {moved} on {} must pass for {}",
                next + 1,
                plan.target,
                if left_ms == 0 {
                    "one check".to_owned()
                } else {
                    format_duration(left_ms.next_multiple_of(1_000))
                },
            ),
        );
        let mut refused_since_ms = None;
        loop {
            let reports: Vec<GateReport> = soaking.iter_mut().map(|group| group.gates()).collect();
            let now_ms = env.now_ms();
            let refusing: Vec<(&str, &GateReport)> = soaking
                .iter()
                .zip(&reports)
                .filter(|(_, report)| report.verdict != Verdict::Pass)
                .map(|(group, report)| (group.group(), report))
                .collect();
            match (refusing.first(), refused_since_ms) {
                (None, _) => refused_since_ms = None,
                (Some((group, report)), None) => {
                    refused_since_ms = Some(now_ms);
                    self.operation.step(Some(group), format!("gates do not pass: {}", reasons(report)));
                }
                _ => {}
            }
            match waves::soak(&reports, now_ms, until_ms, refused_since_ms) {
                Soak::Passed => break,
                Soak::Stopped => return Err(self.soak_failed(&refusing, next).await),
                Soak::GoesOn => {}
            }
            let done = u64::try_from(now_ms - began_ms).unwrap_or(0).min(left_ms);
            let what = format!("seconds of the soak before wave {} of {total}", next + 1);
            self.operation.progress(Some(Progress {
                what,
                done: done / 1_000,
                total: left_ms.div_ceil(1_000),
            }));
            let slept = self.operation.unless_aborted(env.sleep(LOOK_AGAIN)).await;
            if let Err(reason) = slept {
                return Err(self.stopped(format!("aborted during the soak: {reason}")));
            }
            if self.running.movers.values().any(|mover| mover.has_ended()) {
                return Err(
                    self.stopped("the service is stopping, or the family's plan is being replaced".into())
                );
            }
        }
        self.operation.progress(None);
        let sentence =
            format!("soak before wave {} of {total} passed: the gates of {moved} passed", next + 1);
        self.operation.step(None, sentence.clone());
        self.note(vec![Body::Noted { sentence }]).await;
        Ok(())
    }

    async fn soak_failed(&self, refusing: &[(&str, &GateReport)], next: usize) -> CommandResult<SoakFailure> {
        let worst = refusing.iter().map(|(_, report)| report.verdict).max();
        let mut message = format!("the soak before wave {} did not pass", next + 1);
        let mut fixes = Vec::new();
        for (group, report) in refusing {
            message.push_str(&format!("\ngroup {group}: {}", reasons(report)));
            fixes.extend(report.refusing().into_iter().map(|gate| gate.fix.clone()));
        }
        let judged = refusing.iter().map(|(group, report)| Body::GatesEvaluated {
            group: (*group).into(),
            verb: self.verb,
            verdict: report.verdict,
            gates: report.records(),
        });
        self.note(judged.collect()).await;
        let gates = refusing.iter().map(|(group, report)| ((*group).to_owned(), (*report).clone())).collect();
        let exit_code =
            if worst == Some(Verdict::Fail) { exit::GATE_FAILED } else { exit::GATE_INCONCLUSIVE };
        let stopped = self.stopped(message);
        let problem = stopped.problem.map(|problem| {
            let fixes: Vec<String> = fixes.into_iter().chain(problem.fixes).collect();
            Problem::new(problem.message, fixes.join("; "))
        });
        CommandResult { exit_code, problem, outcome: Some(SoakFailure { before_wave: next + 1, gates }) }
    }

    /// The verb ends between two waves: says what has moved, and how to go on or back.
    fn stopped(&self, why: String) -> CommandResult<SoakFailure> {
        let family = self.running.link.family();
        let moved = |mover: &&Arc<crate::moves::Mover>| mover.record().state == GroupState::OnTarget;
        let names: Vec<String> =
            self.running.movers.values().filter(moved).map(|mover| mover.record().group).collect();
        let problem = format!("{why}\non the target: {}; the others have not moved", names.join(", "));
        let fix = format!(
            "continue with `towpath cutover {family}`, or roll back with `towpath rollback {family}`"
        );
        CommandResult::failed(&LinkerError::refused(problem, fix))
    }

    async fn note(&self, bodies: Vec<Body>) {
        let recorded = self.running.link.ledger.record_signed(Some(self.request.actor.clone()), bodies).await;
        if let Err(error) = recorded {
            self.operation.step(None, format!("not recorded in the evidence: {}", error.one_line()));
        }
    }
}

fn reasons(report: &GateReport) -> String {
    let refusing = report.refusing();
    let each =
        refusing.iter().map(|gate| format!("{} {}: {}", gate.name.as_str(), gate.verdict, gate.reason));
    each.collect::<Vec<_>>().join("; ")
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
