//! The commands that release a group on the source: `cancel` deletes its route, and `fence release` removes a
//! leftover fence.

use towpath_api::Request;
use towpath_api::outcome::FenceReleaseOutcome;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_groups::route::{check_none_forwarded, held};
use towpath_plans::gates::shell_option;
use towpath_plans::transition::{Event, GroupState, transition};

use crate::moves::group::LinkedGroup;
use crate::moves::steps::executor::Executor;

impl LinkedGroup {
    /// Removes a leftover fence member from the source. Fails if the group still needs the fence, because
    /// nothing else keeps a forgotten consumer from resuming there.
    pub async fn release_left_behind(
        &self,
        request: &Request,
        operation: &Operation,
    ) -> CommandResult<FenceReleaseOutcome> {
        if let Err(needed) = self.check_unneeded() {
            return CommandResult::failed(&needed);
        }
        if self.unknown_move(operation).await.is_some_and(|state| !state.members.is_empty()) {
            return CommandResult::failed(&self.unknown_move_error());
        }
        CommandResult::of(self.source.release_left_behind(request, operation).await)
    }

    /// Checks that the group needs no fence in its current state.
    ///
    /// # Errors
    /// The group is moving, or on the target.
    pub fn check_unneeded(&self) -> Result<(), LinkerError> {
        let record = self.record();
        if record.state == GroupState::OnSource || record.state.is_over() {
            return Ok(());
        }
        let (family, group) = (&record.family, &record.group);
        Err(LinkerError::refused(
            format!("group {group} still needs its fence: {}", record.because),
            format!(
                "run `towpath rollback {family} {}`, or complete the group with `towpath complete {family}`",
                shell_option("--group", group)
            ),
        ))
    }

    /// Checks that no consumer is held on the target. Without the route, it would consume in parallel with
    /// those on the source.
    ///
    /// # Errors
    /// Consumers are held or forwarded, or the target is unavailable.
    pub async fn check_none_held(&self) -> Result<(), LinkerError> {
        let state = self.target.describe().await?;
        check_none_forwarded(&state)?;
        if self.is_unknown_move(&state) && !state.members.is_empty() {
            return Err(self.unknown_move_error());
        }
        let held = held(&state);
        if held == 0 || self.record().state != GroupState::OnSource {
            return Ok(());
        }
        let (group, target) = (&self.group.name, &self.link.target.name);
        Err(LinkerError::refused(
            format!(
                "group {group} has {held} held on {target}; after a cancel they would consume there while the group \
                 also consumes on the source"
            ),
            format!("stop the consumers of {group} on {target}, then retry"),
        ))
    }

    /// Deletes the group's route on the target.
    ///
    /// # Errors
    /// The group is not on the source, or the target rejects the request.
    pub async fn cancel(&self, request: &Request) -> Result<(), LinkerError> {
        let record = self.record();
        if record.state == GroupState::Cancelled {
            return Ok(());
        }
        let mut run = self.run().by(&request.actor);
        let event = Event::Cancel { actor: request.actor.name.clone(), reason: request.reason.clone() };
        let next = transition(&record, &event, self.link.env.now_ms()).map_err(|refused| {
            let problem = format!("group {} is {}: cancel is rejected", refused.group, refused.state);
            LinkerError::refused(problem, refused.fix)
        })?;
        if request.dry_run {
            return Ok(());
        }
        let outcome = Executor::new(self, &mut run).carry_out(next).await;
        self.settle_evidence(&mut run).await;
        outcome
    }
}
