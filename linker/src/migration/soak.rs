//! The soak between two waves: the gates of the groups that have moved must pass for some time.

use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::SoakFailure;
use towpath_api::{Progress, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::CommandResult;
use towpath_plans::evidence::Body;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::model::{format_count, format_duration};
use towpath_plans::transition::GroupState;
use towpath_plans::waves::{self, Soak};

use super::waves::Waves;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Waves {
    /// Evaluates the gates of the moved groups until their soak ends. `next` is the index of the next wave.
    ///
    /// # Errors
    /// The command's result if a gate does not pass, or if the command is aborted.
    pub(super) async fn soak(&self, next: usize, total: usize) -> Result<(), CommandResult<SoakFailure>> {
        if !self.soaks {
            return Ok(());
        }
        let link = &self.running.link;
        let (env, plan) = (&link.env, &link.plan);
        let on_target: Vec<_> =
            self.running.movers.values().filter(|mover| mover.state() == GroupState::OnTarget).collect();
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
        let mut blocked_since_ms = None;
        loop {
            let mut reports: Vec<GateReport> = soaking.iter_mut().map(|group| group.gates()).collect();
            // The gates would mistake a drill's hold for a rollback, so the soak waits for its end.
            let has_drill = self.running.movers.values().any(|mover| mover.is_in_drill());
            if has_drill {
                reports.clear();
            }
            let now_ms = env.now_ms();
            let blocking: Vec<(&str, &GateReport)> = soaking
                .iter()
                .zip(&reports)
                .filter(|(_, report)| report.verdict != Verdict::Pass)
                .map(|(group, report)| (group.group(), report))
                .collect();
            match (blocking.first(), blocked_since_ms) {
                (None, _) => blocked_since_ms = None,
                (Some((group, report)), None) => {
                    blocked_since_ms = Some(now_ms);
                    self.operation.step(Some(group), format!("gates do not pass: {}", reasons(report)));
                }
                _ => {}
            }
            match waves::soak(&reports, now_ms, until_ms, blocked_since_ms) {
                Soak::Passed if has_drill => {}
                Soak::Passed => break,
                Soak::Stopped => return Err(self.soak_failed(&blocking, next).await),
                Soak::GoesOn => {}
            }
            let done = u64::try_from(now_ms - began_ms).unwrap_or(0).min(left_ms);
            let what = format!("seconds of the soak before wave {} of {total}", next + 1);
            self.operation.progress(Some(Progress {
                what,
                done: done / 1_000,
                total: left_ms.div_ceil(1_000),
            }));
            let slept = self.operation.unless_aborted(env.sleep(POLL_INTERVAL)).await;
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

    async fn soak_failed(&self, blocking: &[(&str, &GateReport)], next: usize) -> CommandResult<SoakFailure> {
        let worst = blocking.iter().map(|(_, report)| report.verdict).max();
        let mut message = format!("the soak before wave {} did not pass", next + 1);
        let mut fixes = Vec::new();
        for (group, report) in blocking {
            message.push_str(&format!("\ngroup {group}: {}", reasons(report)));
            fixes.extend(report.refusing().into_iter().map(|gate| gate.fix.clone()));
        }
        let evaluated = blocking.iter().map(|(group, report)| Body::GatesEvaluated {
            group: (*group).into(),
            verb: self.verb,
            verdict: report.verdict,
            gates: report.records(),
            is_hold: false,
        });
        self.note(evaluated.collect()).await;
        let gates = blocking.iter().map(|(group, report)| ((*group).to_owned(), (*report).clone())).collect();
        let exit_code =
            if worst == Some(Verdict::Fail) { exit::GATE_FAILED } else { exit::GATE_INCONCLUSIVE };
        let stopped = self.stopped(message);
        let problem = stopped.problem.map(|problem| {
            let fixes: Vec<String> = fixes.into_iter().chain(problem.fixes).collect();
            Problem::new(problem.message, fixes.join("; "))
        });
        CommandResult {
            exit_code,
            problem,
            overrides: Vec::new(),
            outcome: Some(SoakFailure { before_wave: next + 1, gates }),
        }
    }

    /// The result of a command that stops between two waves: what has moved, and how to continue or roll
    /// back.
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
    let blocking = report.refusing();
    let each =
        blocking.iter().map(|gate| format!("{} {}: {}", gate.name.as_str(), gate.verdict, gate.reason));
    each.collect::<Vec<_>>().join("; ")
}
