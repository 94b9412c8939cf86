//! `complete`: ends the rollback window. The group's fence stays in place on the source, and the watch of the source takes it over.

use std::sync::Arc;
use std::time::Duration;

use towpath_api::Request;
use towpath_api::outcome::{CompletionResult, GroupCompletion};
use towpath_linker_base::cluster::denied::StopCheck;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::members::names;
use towpath_plans::evidence::Body;
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_plans::steps::complete_steps;
use towpath_plans::transition::{Event, FenceHold, GroupMove, GroupState, transition};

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
        self.ensure_own_fence(run).await?;
        // The checks may have waited for seconds.
        if let Err(error) = self.check_no_rollback_armed() {
            return Ok(CommandResult::blocked(&error));
        }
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
        self.check_no_rollback_armed()?;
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
        let stopped = StopCheck::of_groups(&self.link.source).run(std::slice::from_ref(group), &topics).await;
        // Otherwise a consumer may be a super user, or share Towpath's principal.
        if !stopped.as_ref().is_some_and(|stopped| stopped.denies_everybody) {
            let fix = if stopped.is_some() { STOP_DENIED } else { STOP_HELD };
            self.check_none_held_on_source(&record, fix).await?;
        }
        Ok(stopped.map_or_else(|| "the service keeps the group stopped".to_owned(), |stopped| stopped.how))
    }

    fn check_no_rollback_armed(&self) -> Result<(), LinkerError> {
        self.link.journal.with(|recorded| recorded.check_no_rollback_armed(self.link.family()))
    }

    /// Fails if consumers are held on the source. Whenever the service stops for longer than the fence's session, they would consume in parallel with those on the target.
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
                "{} of group {group} on {} could resume consuming in parallel with the consumers on {}{}",
                format_count(waiting.len(), "consumer"),
                source.name,
                self.link.target.name,
                names(&waiting)
            ),
            fix,
        ))
    }

    /// Ensures that the fence is this link's. An expired fence is restored first, so that commits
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

const STOP_HELD: &str = "stop or redeploy these consumers, then run the command again";
const STOP_DENIED: &str = "stop them; a member that an ACL denies leaves when its session expires";
