//! The outcome of a cutover or rollback, with its exit code and its error.

use towpath_api::exit;
use towpath_api::outcome::{ClusterPair, DryRunMove, EvictedMember, ExecutedMove, GroupOutcome, MoveResult};
use towpath_env::Problem;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::CommandResult;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::model::GroupPlan;
use towpath_plans::steps::{cutover_steps, rollback_steps};
use towpath_plans::transition::{GroupMove, MoveConclusion, MoveKind};

use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;
use crate::moves::steps::effects::StepResults;

impl LinkedGroup {
    pub(super) fn move_result(
        &self,
        verb: MoveKind,
        run: &Run,
        results: &StepResults,
        outcome: Result<(), LinkerError>,
    ) -> CommandResult<GroupOutcome> {
        let record = self.record();
        let (exit_code, problem, result) = match (&outcome, &results.result) {
            (Err(error), _) => (exit::UNKNOWN, Some(error.problem()), MoveResult::Unknown),
            (Ok(()), Some(MoveConclusion::Moved { .. })) => (exit::DONE, None, MoveResult::Moved),
            (Ok(()), Some(MoveConclusion::Refused { reason })) => (
                gate_code(results.preflight.report()),
                Some(self.refusal(results.preflight.report(), reason)),
                MoveResult::Refused,
            ),
            (Ok(()), Some(MoveConclusion::Undone { .. })) if results.has_held_for_drill => {
                (exit::DONE, None, MoveResult::Undone)
            }
            (Ok(()), Some(MoveConclusion::Undone { reason })) => {
                let problem = format!("{verb} of {} was undone: {reason}", self.group.name);
                let fix = self.fix_after_undo(run, results);
                (exit::FAILED, Some(Problem::new(problem, fix)), MoveResult::Undone)
            }
            (Ok(()), None) => (
                exit::UNKNOWN,
                Some(Problem::without_fix("the operation ended without a result")),
                MoveResult::Unknown,
            ),
        };
        let outcome = GroupOutcome::Executed(Box::new(self.document(verb, run, results, &record, result)));
        let overrides = match results.preflight.report() {
            Some(report) if result == MoveResult::Refused => report.overrides(),
            _ => Vec::new(),
        };
        CommandResult { exit_code, problem, overrides, outcome: Some(outcome) }
    }

    fn document(
        &self,
        verb: MoveKind,
        run: &Run,
        results: &StepResults,
        record: &GroupMove,
        result: MoveResult,
    ) -> ExecutedMove {
        let stopped = &results.stopped_at_target;
        let evicted_on_target = if stopped.in_order { &[] } else { stopped.members.as_slice() };
        let evicted = run
            .evictions
            .all()
            .map(|(side, member)| EvictedMember {
                client_id: member.client_id.clone(),
                host: member.client_host.clone(),
                instance_id: member.instance_id.clone(),
                side,
            })
            .chain(evicted_on_target.iter().map(|member| EvictedMember {
                client_id: member.client_id.clone(),
                host: member.client_host.clone(),
                instance_id: member.instance_id.clone(),
                side: Side::Target,
            }))
            .collect();
        let alarms = match &results.result {
            Some(MoveConclusion::Moved { alarms }) => alarms.clone(),
            _ => run.alarms().to_vec(),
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
            pause_basis: run.pause.basis(),
            pause_max_ms: self.target.pause_limit.ms(),
            evicted,
            redelivery: results.redelivery,
            positions: record.finals.clone(),
            alarms,
            gates: results.preflight.report().cloned(),
            recovery_sheet: (result == MoveResult::Moved)
                .then(|| self.recovery_sheet(verb, &record.finals, &results.unmoved)),
        }
    }

    fn fix_after_undo(&self, run: &Run, results: &StepResults) -> String {
        if run.aborted().is_some() {
            "no action is needed; the group has not moved".into()
        } else if self.group.is_streams() && results.hold_timed_out {
            "the group has not moved; a stream thread was busy, missed a SyncGroup response during the stop, or has ended \
             and is still a member: wait for its session.timeout.ms or raise pause_max, then run the command again"
                .into()
        } else if results.hold_timed_out && results.preflight.could_remove_members(&self.group) {
            format!(
                "the group has not moved, because a member did not stop in time; if it is slow, raise groups[{}].pause_max \
                 above the time of one poll and link the plan again; if it has crashed, wait for its session.timeout.ms; \
                 then run the command again, or pass --accept orderly-stop, which removes the members and redelivers their \
                 uncommitted records",
                self.group.name
            )
        } else if results.has_reached_pause_max {
            format!(
                "the group has not moved; run the command again when its members and the clusters are less busy, or raise \
                 groups[{}].pause_max",
                self.group.name
            )
        } else {
            "the group has not moved; resolve the error above, then run the command again".into()
        }
    }

    /// The result of a dry run: the planned steps, and whether the gates pass.
    pub(super) fn dry_run_result(
        &self,
        verb: MoveKind,
        group: &GroupPlan,
        share: Option<i32>,
        report: &GateReport,
    ) -> CommandResult<GroupOutcome> {
        let outcome = GroupOutcome::DryRun(DryRunMove {
            group: self.group.name.clone(),
            verb,
            dry_run: true,
            steps: match verb {
                MoveKind::Cutover => cutover_steps(&self.link.plan, group, share),
                MoveKind::Rollback => rollback_steps(&self.link.plan, group),
            },
            gates: report.clone(),
        });
        match report.verdict {
            Verdict::Pass => CommandResult::done(outcome),
            _ => CommandResult {
                exit_code: gate_code(Some(report)),
                problem: Some(self.refusal(Some(report), "a gate blocks the move")),
                overrides: report.overrides(),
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
}

/// The exit code of a move that the gates have blocked.
fn gate_code(report: Option<&GateReport>) -> u8 {
    match report.map(|report| report.verdict) {
        Some(Verdict::Inconclusive) => exit::GATE_INCONCLUSIVE,
        Some(Verdict::Fail | Verdict::Pass) | None => exit::GATE_FAILED,
    }
}
