//! The rollback drill: two ordinary moves of one group, each with its gates and its evidence.

use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::{ExecutedMove, MoveResult};
use towpath_api::{OperationView, Outcome, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::{Entry, Part};
use towpath_plans::gates::quoted;
use towpath_plans::model::{GroupPlan, format_rounded};
use towpath_plans::readiness::{Check, Measurement, Shortfall};
use towpath_plans::transition::{GroupState, MoveKind};

use crate::family::mover_of;
use crate::readiness::drills::Drill;
use crate::service::Service;

/// The gates of the second move may block it for this long, for example until the stopped consumers are held
/// again.
const RETURN_WITHIN: Duration = Duration::from_secs(120);
const RETURN_AGAIN: Duration = Duration::from_secs(2);

pub(super) struct RollbackDrill {
    pub service: Arc<Service>,
    pub drill: Drill,
}

impl RollbackDrill {
    pub(super) async fn run(&self) -> Result<CommandResult, LinkerError> {
        let (family, env) = (&self.drill.family, self.drill.family.env());
        let group =
            self.drill.options.group.as_deref().ok_or_else(|| {
                LinkerError::refused("the drill moves only a named group", "add --group GROUP")
            })?;
        let mover = mover_of(&*self.service.family(family.name())?, group)?;
        let record = mover.record();
        let mut status_on_source = mover.status();
        let has_default_pause_max = self
            .service
            .family(family.name())?
            .link
            .plan
            .group(group)
            .is_some_and(|group| group.has_default_pause_max());
        let (there, back) = match (record.state, record.share) {
            (GroupState::OnSource, None) => (MoveKind::Cutover, MoveKind::Rollback),
            (GroupState::OnTarget, None) => (MoveKind::Rollback, MoveKind::Cutover),
            (state, _) => {
                let problem = format!(
                    "group {group} is {state}, but the drill needs a group that is entirely on one side and can be rolled back"
                );
                return Err(LinkerError::refused(problem, "finish its move, or name another group"));
            }
        };
        let link = self.service.family(family.name())?.link.clone();
        let was_rolled_back = link
            .journal
            .with(|recorded| recorded.rolled_back_in(family.name()).contains(&Part::Group(group.to_owned())));
        let would = if self.drill.request.dry_run { "would run" } else { "running" };
        self.drill.operation.step(Some(group), format!("{would} a {there} and then a {back}"));
        let first = self.start_move(there, group).await?;
        let first = match self.drill.operation.unless_aborted(first.ended()).await {
            Ok(ended) => ended,
            Err(reason) => {
                first.abort(reason);
                first.ended().await
            }
        };
        let Some(out) = moved(&first).filter(|_| !self.drill.request.dry_run) else {
            return Ok(ending_of(first));
        };
        self.drill
            .operation
            .step(Some(group), format!("{there} finished; the {back} follows, even if the drill is aborted"));
        if there == MoveKind::Rollback {
            status_on_source = mover.status();
        }
        let until = env.elapsed() + RETURN_WITHIN;
        let second = loop {
            let ended = self.start_move(back, group).await?.ended().await;
            if !matches!(ended.exit_code, Some(exit::GATE_FAILED | exit::GATE_INCONCLUSIVE))
                || env.elapsed() >= until
            {
                break ended;
            }
            env.sleep(RETURN_AGAIN).await;
        };
        let measurement = match moved(&second) {
            Some(home) => {
                if back == MoveKind::Rollback && !was_rolled_back {
                    link.journal
                        .append(Entry::Rehearsed {
                            family: family.name().to_owned(),
                            group: group.to_owned(),
                        })
                        .await?;
                }
                family.interruptible(&self.drill.operation, async { Ok(()) }).await?;
                let mut measurement = round_trip([out, home]);
                if family.plan.group(group).is_some_and(GroupPlan::is_rolling) {
                    let members =
                        status_on_source.map(|status| (status.source_members, status.forwarded_members()));
                    measurement = noting_forwarding(measurement, members);
                }
                if has_default_pause_max {
                    measurement
                        .figures
                        .insert("default_pause_max_ms".into(), out.pause_max_ms.max(home.pause_max_ms));
                }
                measurement
            }
            None => {
                let cause = second.error.map(|error| error.message).unwrap_or_default();
                let fix = format!(
                    "resolve that, then run `towpath {back} {} --group {}`",
                    family.name(),
                    quoted(group)
                );
                let stuck =
                    Shortfall::fail(format!("the group is still on the {}: {cause}", back.leaving()), fix);
                Measurement::new(Check::Rollback, None, format!("the {back} failed")).lacking(stuck)
            }
        };
        family.conclude(&self.drill.request, vec![measurement.about(group)], None).await
    }

    async fn start_move(&self, verb: MoveKind, group: &str) -> Result<Arc<Operation>, LinkerError> {
        let mut request = self.drill.request.clone();
        request.is_drill = true;
        request.reason =
            format!("rollback drill: {}", request.reason).trim_end_matches([':', ' ']).to_owned();
        self.service.move_groups(verb, self.drill.family.name(), Some(group), &request).await
    }
}

fn moved(ended: &OperationView) -> Option<&ExecutedMove> {
    let Some(Outcome::Moves(outcome)) = &ended.outcome else { return None };
    outcome.moves.first()?.as_ref()?.executed().filter(|executed| executed.result == MoveResult::Moved)
}

fn ending_of(ended: OperationView) -> CommandResult {
    let problem =
        ended.error.map(|error| Problem { message: error.message, fixes: Vec::from_iter(error.fix) });
    CommandResult {
        exit_code: ended.exit_code.unwrap_or(exit::UNKNOWN),
        problem,
        overrides: Vec::new(),
        outcome: ended.outcome,
    }
}

fn round_trip(moves: [&ExecutedMove; 2]) -> Measurement {
    let [Some(first_ms), Some(second_ms)] = moves.map(|one| one.pause_ms) else {
        let unmeasured = Shortfall::unknown(
            "the group had no active consumers on one side",
            "start consumers on both sides, then run the drill again",
        );
        return Measurement::new(Check::Rollback, None, "moved without consumers").lacking(unmeasured);
    };
    let alarms: Vec<String> = moves
        .iter()
        .flat_map(|one| one.alarms.iter().map(|alarm| format!("{}: {alarm}", one.verb)))
        .collect();
    let mut measurement = Measurement::new(
        Check::Rollback,
        None,
        format!("longest pause {}", format_rounded(first_ms.max(second_ms))),
    )
    .with_value(first_ms.max(second_ms))
    .lacking(
        alarms.first().map(|alarm| Shortfall::unknown(alarm, "resolve the alarm, then run the drill again")),
    )
    .with_details(alarms);
    for (one, pause_ms) in moves.into_iter().zip([first_ms, second_ms]) {
        measurement.figures.insert(format!("{}_pause_ms", one.verb), pause_ms);
        measurement.details.push(format!(
            "the {} paused the group for {}",
            one.verb,
            format_rounded(pause_ms)
        ));
    }
    measurement
}

/// A forwarded consumer reaches the source's coordinator with the broker's credentials, and fetches from the
/// target. `members`: all of the group's members on the source, and the forwarded ones, if they were
/// observed.
fn noting_forwarding(mut measurement: Measurement, members: Option<(u32, u32)>) -> Measurement {
    if let Some((1.., 0)) = members {
        return measurement;
    }
    measurement.observed.push_str("; own access to the source not tested");
    measurement.with_details([
        "consumers that the target forwards stay connected to the target, so the drill has not tested their own \
         network access, login or ACLs on the source, which they need if the target is lost"
            .to_owned(),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consumers_that_connect_to_the_source_have_tested_their_access() {
        let is_untested = |members| {
            let measurement = noting_forwarding(Measurement::new(Check::Rollback, None, "1 s"), members);
            measurement.observed.ends_with("not tested")
        };
        assert_eq!(
            [Some((2, 0)), Some((2, 1)), Some((0, 0)), None].map(is_untested),
            [false, true, true, true]
        );
    }
}
