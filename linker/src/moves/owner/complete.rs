//! `complete`: ends the rollback window. This is the only irreversible command, so it requires a deny ACL on
//! the source first.

use std::sync::Arc;
use std::time::Duration;

use towpath_api::Request;
use towpath_api::outcome::{CompletionResult, GroupCompletion};
use towpath_linker_base::cluster::denied::{NotStopped, StopCheck};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::members::names;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_plans::steps::complete_steps;
use towpath_plans::transition::{Event, FenceHold, GroupMove, GroupState, transition};
use towpath_wire::client::admin::GroupMember;

use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;
use crate::moves::source_side::is_denied;
use crate::moves::steps::executor::Executor;

impl LinkedGroup {
    /// Closes the group's rollback window.
    pub async fn complete(
        &self,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult<GroupCompletion>, LinkerError> {
        let run = &mut self.run().by(&request.actor).watched_by(operation);
        let record = self.record();
        let group = &self.group.name;
        let document = |result, stop: &str| GroupCompletion {
            group: group.clone(),
            verb: "complete".into(),
            result,
            stop: stop.into(),
            dry_run: request.dry_run,
            steps: complete_steps(&self.link.plan, &self.group),
        };
        if record.state == GroupState::Completed {
            return Ok(CommandResult::done(document(CompletionResult::NothingToDo, "")));
        }
        let event = Event::Complete { actor: request.actor.name.clone(), reason: request.reason.clone() };
        let stop = match self.check_completion(&event, request).await {
            Ok(stop) => stop,
            Err(error) => return Ok(CommandResult::blocked(&error)),
        };
        if request.dry_run {
            self.settle_evidence(run).await;
            return Ok(CommandResult::done(document(CompletionResult::WouldComplete, &stop)));
        }
        run.step(format!("protection against members rejoining on the source: {stop}"));
        run.step("consumers that use assign() can still read the source; deny them Read on the topics");
        self.ensure_own_fence(run).await?;
        // Read the record again, because a restored fence has a new membership.
        let record = self.record();
        let next = transition(&record, &event, self.link.env.now_ms())
            .map_err(|refused| LinkerError::Bug(refused.to_string()))?;
        Executor::new(self, run).carry_out(next).await?;
        run.add_evidence([Body::Completed { group: group.clone(), stop: stop.clone() }]);
        self.settle_evidence(run).await;
        Ok(CommandResult::done(document(CompletionResult::Completed, &stop)))
    }

    /// Checks that the group can be completed. Returns a description of what keeps it off the source.
    async fn check_completion(&self, event: &Event, request: &Request) -> Result<String, LinkerError> {
        self.link.halt.check_not_halted()?;
        let (record, group) = (self.record(), &self.group.name);
        transition(&record, event, self.link.env.now_ms()).map_err(|refused| {
            let problem = format!("group {group} is {}: complete is rejected", refused.state);
            LinkerError::refused(problem, refused.fix)
        })?;
        if let Err(error) = self.check_progress()
            && !request.allows(Risk::MembersReady)
        {
            let (cause, fix) = error.message_and_fix();
            let fix = format!("{fix}; to complete nevertheless, pass --accept members-ready");
            return Err(LinkerError::overridable(Risk::MembersReady, cause, fix));
        }
        let topics = Vec::from_iter(self.link.mirror.topics());
        let stop =
            match StopCheck::of_groups(&self.link.source).run(std::slice::from_ref(group), &topics).await {
                Ok(stopped) if stopped.denies_everybody => stopped.how,
                Ok(stopped) => {
                    // A consumer may be a super user, or share Towpath's principal.
                    self.check_none_held_on_source(
                        &record,
                        "stop them; a member that an ACL denies leaves when its session expires",
                    )
                    .await?;
                    stopped.how
                }
                Err(_) if request.allows(Risk::NoStop) => {
                    self.check_none_held_on_source(&record, STOP_HELD).await?;
                    format!("none, as accepted by {}", Actor::display_name(&request.actor.name))
                }
                Err(open) => {
                    // Report held members now, because they would block a retry with `--accept no-stop`.
                    let held = self.source.describe_group().await.map(|seen| seen.live).unwrap_or_default();
                    return Err(no_stop(group, &self.link.source.name, &open, &held));
                }
            };
        Ok(stop)
    }

    /// Fails if consumers are held on the source. Once released, they would consume in parallel with those on
    /// the target.
    async fn check_none_held_on_source(&self, record: &GroupMove, fix: &str) -> Result<(), LinkerError> {
        if !record.fence.as_ref().is_some_and(FenceHold::admits_members) {
            return Ok(());
        }
        let until = self.link.env.elapsed() + LEAVE_WITHIN;
        let waiting = loop {
            let waiting = self.source.describe_group().await?.live;
            if !waiting.is_empty() && self.link.env.elapsed() >= until {
                break waiting;
            }
            if waiting.is_empty() && self.link.env.now_ms() >= record.since_ms + REJOIN_WITHIN_MS {
                return Ok(());
            }
            self.link.env.sleep(POLL_INTERVAL).await;
        };
        let (group, source) = (&self.group.name, &self.link.source);
        Err(LinkerError::refused(
            format!(
                "{} of group {group} on {} would resume consuming in parallel with the consumers on {}{}",
                format_count(waiting.len(), "consumer"),
                source.name,
                self.link.target.name,
                names(&waiting)
            ),
            fix,
        ))
    }

    /// Ensures that the fence to release is this link's. An expired fence is restored first, so that commits
    /// during the expiry are reported.
    async fn ensure_own_fence(&self, run: &mut Run) -> Result<(), LinkerError> {
        let record = self.record();
        if let Some(hold) = &record.fence {
            match self.source.heartbeat(hold).await {
                Ok(Membership::Present) => return Ok(()),
                Ok(Membership::Gone(_)) => {}
                // A deny ACL for all principals also denies this service.
                Err(error) if is_denied(&error) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.adopt_fence(run).await
    }
}

/// Members that a cutover has stopped rejoin after their next heartbeat, which is every 3 s by default.
const REJOIN_WITHIN_MS: i64 = 10_000;
/// How long consumers that were stopped a moment ago may take to leave.
const LEAVE_WITHIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A deny ACL would make these consumers fail, so it is advised only once they have left.
const STOP_HELD: &str = "stop or redeploy these consumers, then run the command again";

/// The error for a group that consumers could still join on the source.
fn no_stop(group: &str, source: &str, open: &NotStopped, held: &[GroupMember]) -> LinkerError {
    let fix = if held.is_empty() { open.fix.as_str() } else { STOP_HELD };
    let held = match held {
        [] => String::new(),
        held => {
            format!("; first stop the {} held there{}", format_count(held.len(), "consumer"), names(held))
        }
    };
    LinkerError::overridable(
        Risk::NoStop,
        format!("no ACL permanently stops the consumers of group {group} on {source} ({}){held}", open.cause),
        format!("{fix}; to complete without this check, pass --accept no-stop"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_cannot_stop_the_group_learns_how_to_accept_that() {
        let open = NotStopped { cause: "open".into(), fix: "kafka-acls.sh --deny-principal".into() };
        let (_, fix) = no_stop("ranker", "legacy", &open, &[]).message_and_fix();
        assert!(fix.starts_with(&open.fix), "{fix}");
        assert!(fix.contains("--accept no-stop"), "{fix}");
    }
}
