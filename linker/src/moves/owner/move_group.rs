//! `cutover` and `rollback` of one group, and their dry runs.

use std::sync::Arc;

use towpath_api::Request;
use towpath_api::outcome::{GroupOutcome, MoveResult, SkippedMove};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_groups::holder::Holder;
use towpath_plans::model::StopMode;
use towpath_plans::transition::{Event, GroupMove, GroupState, MoveConclusion, MoveKind, transition};

use crate::link::failover::recomputed_tail_error;
use crate::moves::group::LinkedGroup;
use crate::moves::group::owning_links::OwningLink;
use crate::moves::run::Run;
use crate::moves::run::pause::Load;
use crate::moves::steps::executor::Executor;
use crate::moves::steps::preflight::Preflight;
use crate::producers::joint::Participant;

impl LinkedGroup {
    /// Runs a cutover or a rollback until it ends. A dry run evaluates the gates and returns the steps.
    pub async fn move_group(
        &self,
        verb: MoveKind,
        joint: Option<Participant>,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> CommandResult<GroupOutcome> {
        *self.last_load.lock() = None;
        if let Err(halted) = self.link.halt.check_not_halted() {
            return CommandResult::failed(&halted);
        }
        if self.unknown_move(operation).await.is_some() {
            return CommandResult::failed(&self.unknown_move_error());
        }
        let record = self.record();
        let share = match request.partitions {
            Some(asked) if verb == MoveKind::Cutover => match self.share(asked).await {
                Ok(share) => share,
                Err(refused) => return CommandResult::failed(&refused),
            },
            _ => None,
        };
        let is_there = match verb {
            MoveKind::Cutover => record.is_moved(share) || record.state == GroupState::Completed,
            MoveKind::Rollback => record.state == verb.destination_state(),
        };
        if is_there {
            return CommandResult::done(GroupOutcome::Skipped(SkippedMove {
                group: self.group.name.clone(),
                verb,
                attempt: record.attempt,
                result: MoveResult::NothingToDo,
                state: record.state,
            }));
        }
        if verb == MoveKind::Rollback
            && let Err(error) = self.check_failback()
        {
            return CommandResult::failed(&error);
        }
        let mut run = self.run().by(&request.actor).watched_by(operation);
        let begin = Event::Begin {
            verb,
            actor: request.actor.name.clone(),
            reason: request.reason.clone(),
            plan_hash: self.link.plan_hash,
            share,
        };
        let next = match transition(&record, &begin, self.link.env.now_ms()) {
            Ok(next) if request.dry_run => return self.dry_run(verb, request, &next.record, &mut run).await,
            Ok(next) => next,
            Err(refused) => {
                let share = record.share.map(|share| format!(" with its partitions below {share}"));
                let place = format!("{}{}", refused.state, share.unwrap_or_default());
                let problem = format!("group {} is {place}: {verb} is rejected", refused.group);
                return CommandResult::failed(&LinkerError::refused(problem, refused.fix));
            }
        };
        let mut executor = Executor::for_move(self, &mut run, Preflight::new(request)).jointly(joint);
        let outcome = executor.carry_out(next).await;
        self.target.pause_limit.set_spares_members(false);
        let results = executor.into_results();
        *self.last_load.lock() = if results.has_reached_pause_max { Some(Load::Heavy) } else { results.load };
        if request.hold_ms.is_none() && matches!(results.result, Some(MoveConclusion::Undone { .. })) {
            self.record_undone_pause(&mut run, verb, self.record().attempt);
        }
        self.settle_evidence(&mut run).await;
        self.move_result(verb, &run, &results, outcome)
    }

    async fn dry_run(
        &self,
        verb: MoveKind,
        request: &Request,
        record: &GroupMove,
        run: &mut Run,
    ) -> CommandResult<GroupOutcome> {
        let mut preflight = Preflight::new(request);
        let report = match preflight.dry_run(self, run, record).await {
            Ok(report) => report,
            Err(error) => return CommandResult::failed(&error),
        };
        self.settle_evidence(run).await;
        let mut group = self.group.clone();
        // The move fences members that cannot be held, whatever the plan says.
        if preflight.cannot_hold {
            group.stop = StopMode::Fence;
        }
        self.dry_run_result(verb, &group, record.share, &report)
    }

    /// Blocks the rollback of a failed-over group while the source lacks its records, or has its state twice.
    fn check_failback(&self) -> Result<(), LinkerError> {
        for OwningLink { link, .. } in self.topics.owning_links() {
            if link.family() == self.link.family()
                || self.link.plan.uses.iter().any(|topic| link.plan.mirrors(topic))
            {
                link.check_not_suspended()?;
            }
            let tails = link.uncopied_tails();
            if let Some(own) = tails.iter().find(|it| it.tail.recomputed_by.as_deref() == Some(self.name())) {
                return Err(recomputed_tail_error(link.family(), self.name(), &own.id.topic));
            }
        }
        Ok(())
    }

    /// Validates `--partitions`. Returns `None` if the number covers all partitions.
    ///
    /// # Errors
    /// No topic has that many partitions, the group does not support a partial cutover, or the source is
    /// unavailable.
    async fn share(&self, asked: i32) -> Result<Option<i32>, LinkerError> {
        let most = self.topics.may_commit_in().iter().map(|id| id.partition + 1).max().unwrap_or(asked);
        if asked > most {
            let problem = format!("no topic of group {} has {asked} partitions", self.group.name);
            return Err(LinkerError::refused(
                problem,
                format!("specify at most {most}, or omit --partitions to move all partitions"),
            ));
        }
        self.check_can_share().await?;
        Ok((asked < most).then_some(asked))
    }

    async fn check_can_share(&self) -> Result<(), LinkerError> {
        let (group, target) = (&self.group.name, &self.link.target.name);
        let refused = |why: &str, fix: String| {
            let problem = format!("group {group} can move only with all its partitions: {why}");
            Err(LinkerError::refused(problem, format!("{fix}, or cut over without --partitions")))
        };
        if self.group.is_rolling() {
            let fix = "test the target by redeploying one instance".into();
            return refused("the plan sets `redeploy: rolling`", fix);
        }
        if self.group.is_streams() {
            return refused(
                "it is a Kafka Streams application",
                "test the target with a small group first (`waves: canary`)".into(),
            );
        }
        if !self.link.mirror.features.routes_groups && !self.target.can_share() {
            return refused(
                &format!("{target} is not the bundled broker, and the group does not use KIP-848 there"),
                "test the target with a small group first (`waves: canary`)".into(),
            );
        }
        if !self.target.can_share() {
            return refused(&format!("the broker of {target} is too old"), format!("upgrade {target}"));
        }
        if self.group.held().is_none() {
            let fix = format!("remove `fence` from groups[{group}] in the plan, and link it again");
            return refused("the plan sets `fence`, which removes all its consumers from the source", fix);
        }
        let seen = self.source.describe_group().await?;
        if let Some(seats) = Box::pin(self.source.observe_seats(&seen)).await? {
            return seats
                .obstacle(&self.group)
                .map_or(Ok(()), |obstacle| refused(&obstacle.reason, obstacle.fix));
        }
        if !Holder::can_share(&seen) {
            let why = "its consumers do not use a partition assignor of the classic consumer protocol";
            return refused(why, "use one of range, roundrobin, sticky or cooperative-sticky".into());
        }
        Ok(())
    }
}
