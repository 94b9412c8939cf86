//! How a verb ends: its exit code, its result document, the recovery sheet, and its evidence.

use towpath_api::exit;
use towpath_api::outcome::{ClusterPair, DryRunMove, EvictedMember, ExecutedMove, GroupOutcome, MoveResult};
use towpath_env::Problem;
use towpath_plans::evidence::Body;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::transition::{GroupMove, Verb, VerbResult};

use super::mover::Mover;
use super::run::Run;
use crate::error::{LinkerError, Side};
use crate::operation::Ending;

impl Mover {
    /// The ending of a cutover or a rollback.
    pub(super) fn ending(
        &self,
        verb: Verb,
        run: &Run<'_>,
        outcome: Result<(), LinkerError>,
    ) -> Ending<GroupOutcome> {
        let record = self.record();
        let (exit_code, problem, result) = match (&outcome, &run.result) {
            (Err(error), _) => (exit::UNKNOWN, Some(error.problem()), MoveResult::Unknown),
            (Ok(()), Some(VerbResult::Moved { .. })) => (exit::DONE, None, MoveResult::Moved),
            (Ok(()), Some(VerbResult::Refused { reason })) => (
                gate_code(run.report.as_ref()),
                Some(self.refusal(run.report.as_ref(), reason)),
                MoveResult::Refused,
            ),
            (Ok(()), Some(VerbResult::Undone { reason })) => {
                let problem = format!("{verb} of {} was undone: {reason}", self.group.name);
                let aborted = run.abort.as_ref().is_some_and(|abort| abort.borrow().is_some());
                let fix = match aborted {
                    true => "nothing: the group is where it was",
                    false => "mend the cause, then try again; the group is where it was",
                };
                (exit::FAILED, Some(Problem::new(problem, fix)), MoveResult::Undone)
            }
            (Ok(()), None) => (
                exit::UNKNOWN,
                Some(Problem::without_fix("the verb ended without a result")),
                MoveResult::Unknown,
            ),
        };
        let outcome = GroupOutcome::Executed(Box::new(self.document(verb, run, &record, result)));
        Ending { exit_code, problem, outcome: Some(outcome) }
    }

    fn document(&self, verb: Verb, run: &Run<'_>, record: &GroupMove, result: MoveResult) -> ExecutedMove {
        let evicted = run
            .lost_place()
            .map(|(side, member)| EvictedMember {
                client_id: member.client_id.clone(),
                host: member.client_host.clone(),
                instance_id: member.instance_id.clone(),
                side,
            })
            .chain(run.evicted_at_target.iter().filter(|_| !run.stay_at_target).map(|member| EvictedMember {
                client_id: member.client_id.clone(),
                host: member.client_host.clone(),
                instance_id: member.instance_id.clone(),
                side: Side::Target,
            }))
            .collect();
        let alarms = match &run.result {
            Some(VerbResult::Moved { alarms }) => alarms.clone(),
            _ => run.alarms.clone(),
        };
        ExecutedMove {
            group: self.group.name.clone(),
            verb,
            attempt: record.attempt,
            result,
            state: record.state,
            because: record.because.clone(),
            clusters: ClusterPair { source: (&self.link.source).into(), target: (&self.link.target).into() },
            pause_ms: run.pause.possible_ms(),
            pause_delivered_ms: run.pause.delivered_ms(),
            pause_max_ms: self.group.pause_max_ms,
            evicted,
            positions: record.finals.clone(),
            alarms,
            gates: run.report.clone(),
            recovery_sheet: (result == MoveResult::Moved)
                .then(|| self.recovery_sheet(verb, &record.finals, &run.unmoved)),
        }
    }

    /// The ending of a dry run: what would be done, and whether the gates would let it.
    pub(super) fn dry_ending(
        &self,
        verb: Verb,
        share: Option<i32>,
        report: &GateReport,
    ) -> Ending<GroupOutcome> {
        let outcome = GroupOutcome::DryRun(DryRunMove {
            group: self.group.name.clone(),
            verb,
            dry_run: true,
            steps: self.steps(verb, share),
            gates: report.clone(),
        });
        match report.verdict {
            Verdict::Pass => Ending::done(outcome),
            _ => Ending {
                exit_code: gate_code(Some(report)),
                problem: Some(self.refusal(Some(report), "a gate refuses")),
                outcome: Some(outcome),
            },
        }
    }

    fn refusal(&self, report: Option<&GateReport>, reason: &str) -> Problem {
        let gates = report.map(GateReport::refusing).unwrap_or_default();
        let mut message = format!("group {}: {reason}", self.group.name);
        for gate in &gates {
            message.push_str(&format!("\n{} {}: {}", gate.name.as_str(), gate.verdict, gate.reason));
            if gates.len() > 1 {
                message.push_str(&format!("\nfix: {}", gate.fix));
            }
        }
        Problem { message, fixes: gates.iter().map(|gate| gate.fix.clone()).collect() }
    }

    /// Writes what is left of a run's evidence, and signs it. Evidence that the store does not take now is written
    /// with the next round of duties.
    pub(super) async fn settle_evidence(&self, run: &mut Run<'_>) {
        let bodies = std::mem::take(&mut run.bodies);
        self.write_ranges_of(&bodies).await;
        if let Err(error) = self.link.ledger.record_signed(run.actor.clone(), bodies.clone()).await {
            tracing::info!(group = self.group.name, error = error.one_line(), "evidence waits for the store");
            self.findings.keep_evidence(run.actor.clone(), bodies);
        }
    }

    /// Writes a run's evidence so far.
    pub(super) async fn write_evidence(&self, run: &mut Run<'_>) -> Result<(), LinkerError> {
        self.write_ranges_of(&run.bodies).await;
        if !run.bodies.is_empty() {
            self.link.ledger.record_all(run.actor.clone(), run.bodies.clone()).await?;
            run.bodies.clear();
        }
        Ok(())
    }

    /// The ranges that a verdict among these rests on, so that a bundle has them as soon as the verdict.
    async fn write_ranges_of(&self, bodies: &[Body]) {
        if !bodies.iter().any(|body| matches!(body, Body::DiffVerdict { .. })) {
            return;
        }
        for carrier in self.topics.carriers() {
            if let Err(error) = carrier.diff.write_evidence().await {
                tracing::info!(
                    group = self.group.name,
                    error = error.one_line(),
                    "ranges wait for the store"
                );
            }
        }
    }
}

/// The exit code of gates that stand in the way.
fn gate_code(report: Option<&GateReport>) -> u8 {
    match report.map(|report| report.verdict) {
        Some(Verdict::Inconclusive) => exit::GATE_INCONCLUSIVE,
        Some(Verdict::Fail | Verdict::Pass) | None => exit::GATE_FAILED,
    }
}
