//! `rollback --target-lost`: the target and its store are lost, and the source's consumers resume.
//!
//! The command waits for neither: the decision is written to the local disk, and copied to the journal and the evidence once the
//! store is available. It also works for a family that is not running, since a family cannot start without its target.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_api::outcome::{
    MoveResult, ResumedGroup, TargetLostGroup, TargetLostOutcome, UnchangedGroup, Unwritten, UnwrittenRecords,
};
use towpath_api::{Outcome, Request, exit};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation, Scope};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_plans::model::format_count;
use towpath_plans::transition::{Event, GroupMove, GroupState, MoveKind, Repeated};
use towpath_wire::client::{Client, ClientConfig};

use crate::family::Running;
use crate::moves::{Lost, ReadsOn, SourceAlone};
use crate::service::Service;

/// A target that has not answered for so long is taken for lost, as the person says.
const ANSWER_MAX: Duration = Duration::from_millis(1_500);

impl Service {
    /// Lets one group, or every group of the family that is not on the source, read on at the source without the target.
    ///
    /// # Errors
    /// The target answers, nobody has stated that it is stopped, or the group is not known; nothing has changed.
    pub async fn leave_lost_target(
        self: &Arc<Self>,
        family: &str,
        group: Option<&str>,
        target_is_stopped: bool,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let record = self.record_of(family)?;
        groups_of(&record, group)?;
        let target = &record.linked.plan.target;
        if self.answers(target).await {
            return Err(LinkerError::refused(
                format!("{target} is reachable, so it is not lost"),
                format!(
                    "run `towpath rollback {family}`, which redelivers no records; if {target} is reachable but not \
                     working, stop it first"
                ),
            ));
        }
        if !target_is_stopped && !request.dry_run {
            return Err(LinkerError::refused(
                format!(
                    "{target} is unreachable from this service, but may still serve consumers, which would then \
                     consume in parallel with those on {}",
                    record.linked.plan.source
                ),
                format!("stop {target}, then confirm this with --target-is-stopped"),
            ));
        }
        let request = match request.dry_run {
            true => request.clone(),
            false => request.clone().accepting(format!("that {target} is stopped (--target-is-stopped)")),
        };
        let operation = self.operations.begin("rollback", family, &request);
        operation.limit_to(group.map_or(Scope::Family, |group| Scope::Group(group.to_owned())));
        let (service, progress) = (self.clone(), operation.clone());
        let (family, group) = (family.to_owned(), group.map(str::to_owned));
        self.run(&operation, async move {
            CommandResult::of(service.leave_all(&family, group.as_deref(), &request, &progress).await)
        });
        Ok(operation)
    }

    /// Whether any of the cluster's addresses answers.
    async fn answers(&self, cluster: &str) -> bool {
        let Ok(config) = self.config.client(cluster) else { return false };
        let asked = config.bootstrap.iter().map(|address| {
            let config = ClientConfig { bootstrap: vec![address.clone()], ..config.clone() };
            timeout(ANSWER_MAX, Client::connect(config.with_request_timeout(ANSWER_MAX), self.env.clone()))
        });
        join_all(asked).await.into_iter().any(|answer| matches!(answer, Ok(Ok(_))))
    }

    async fn leave_all(
        self: &Arc<Self>,
        family: &str,
        group: Option<&str>,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult, LinkerError> {
        let starting = self.families.start_attempt(family);
        let Some(starting) = starting else {
            let running = self.family(family)?;
            return self.each(family, group, &Reach::Running(running), request, operation).await;
        };
        // The attempt to start it may be waiting for the target.
        starting.stop.cancel();
        let guard = self.locks.acquire(family).await;
        if let Ok(running) = self.family(family) {
            drop(guard);
            return self.each(family, group, &Reach::Running(running), request, operation).await;
        }
        let left = async {
            let name = self.record_of(family)?.linked.plan.source;
            let source = Client::connect(self.config.client(&name)?, self.env.clone()).await;
            let source = source.map_err(LinkerError::cluster(Side::Source, format!("connect to {name}")))?;
            self.each(family, group, &Reach::Source(source), request, operation).await
        };
        let left = left.await;
        let stop = self.set_starting(family, &starting.why);
        self.keep_starting(family, stop);
        left
    }

    /// All groups at once: each of them stands still.
    async fn each(
        &self,
        family: &str,
        group: Option<&str>,
        reach: &Reach,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult, LinkerError> {
        let began = self.env.elapsed();
        let groups = groups_of(&self.record_of(family)?, group)?;
        let plan = self.record_of(family)?.linked.plan;
        let mut to_redeploy = self.families.redeployed_groups().remove(family).unwrap_or_default();
        to_redeploy.retain(|name| groups.iter().any(|record| record.group == *name));
        for name in &to_redeploy {
            operation.step(
                Some(name),
                "its instances on the target need a redeploy with the source's bootstrap.servers",
            );
        }
        let moves = groups.iter().map(|record| async {
            if !is_away(record) {
                return (unchanged(record, MoveResult::NothingToDo), None);
            }
            let left = match reach {
                Reach::Running(running) => match running.movers.get(&record.group) {
                    Some(mover) => mover.leave_target(request, operation).await,
                    None => Err(LinkerError::Bug(format!("group {} has no mover", record.group))),
                },
                Reach::Source(source) => self.leave(record, source, request, operation).await,
            };
            match left {
                Ok((lost, reads_on)) => {
                    let after = self.env.elapsed().saturating_sub(began);
                    if plan.group(&record.group).is_some_and(|group| group.has_output()) {
                        operation.step(
                            Some(&record.group),
                            "this rollback is at-least-once, even with transactions: \
                             redelivered records repeat their output and their state updates",
                        );
                        if reads_on.as_ref().is_some_and(|on| on.members == 0) {
                            operation.step(
                                Some(&record.group),
                                "restore a Flink job from the savepoint of its cutover: \
                                 a later checkpoint can be ahead of the source",
                            );
                        }
                    }
                    (told(record, &lost, reads_on.as_ref(), after, operation), None)
                }
                Err(error) => (unchanged(record, MoveResult::Refused), Some(error)),
            }
        });
        let (moves, errors): (Vec<TargetLostGroup>, Vec<Option<LinkerError>>) =
            join_all(moves).await.into_iter().unzip();
        if group.is_none() && !plan.connectors.is_empty() {
            operation.step(None, "this command does not move connectors; on the source they resume at the offsets of their cutover, which is at-least-once even for exactly-once source connectors");
        }
        let error = errors.into_iter().flatten().next();
        let exit_code = match &error {
            None => exit::DONE,
            Some(_) if moves.iter().any(TargetLostGroup::has_moved) => exit::UNKNOWN,
            Some(_) => exit::FAILED,
        };
        let record = self.record_of(family)?;
        let producers = record.producers.filter(|producers| producers.side() == Side::Target);
        let unwritten = producers.map(|_| match reach {
            Reach::Running(running) => UnwrittenRecords { known: true, partitions: Some(unwritten(running)) },
            // Only the target knew how far its producers were.
            Reach::Source(_) => UnwrittenRecords { known: false, partitions: None },
        });
        let outcome = Outcome::TargetLost(TargetLostOutcome {
            family: family.to_owned(),
            dry_run: request.dry_run,
            target_lost: true,
            moves,
            unwritten,
            to_redeploy,
        });
        Ok(CommandResult { exit_code, problem: error.map(|error| error.problem()), outcome: Some(outcome) })
    }

    /// A group whose family does not run: nothing else acts for it.
    async fn leave(
        &self,
        record: &GroupMove,
        source: &Client,
        request: &Request,
        operation: &Operation,
    ) -> Result<(Lost, Option<ReadsOn>), LinkerError> {
        let at_source = KafkaGroup::new(source.clone(), self.env.clone(), &record.family, &record.group);
        let alone =
            SourceAlone { env: &self.env, journal: &self.journal, client: source, at_source: &at_source };
        let lost = alone.event(record, request, |_| None).await?;
        if request.dry_run {
            return Ok((lost, None));
        }
        let tell = |text| operation.step(Some(&record.group), text);
        let reads_on = alone.read_on(record, &lost.event, tell).await?;
        Ok((lost, Some(reads_on)))
    }
}

/// What producers wrote to the target, as far as it was heard of, and what was not written back to the source.
fn unwritten(running: &Running) -> Vec<Unwritten> {
    let placed = running.link.mirror.partitions().into_iter();
    let each = placed.map(|placed| {
        let (id, positions) = (&placed.replicator.id, placed.replicator.positions());
        let (from, to) = (positions.copied_to(), positions.origin().end);
        Unwritten { topic: id.topic.clone(), partition: id.partition, from, to }
    });
    each.filter(|unwritten| unwritten.to > unwritten.from).collect()
}

/// By what a family's groups can be reached.
enum Reach {
    /// Its movers, which drop what they do.
    Running(Arc<Running>),
    /// The source alone: the family does not run.
    Source(Client),
}

/// The groups in question, as the journal has them.
fn groups_of(record: &FamilyRecord, group: Option<&str>) -> Result<Vec<GroupMove>, LinkerError> {
    let plan = &record.linked.plan;
    let journaled = |name: &str| {
        let known = record.groups.get(name).cloned();
        known.unwrap_or_else(|| GroupMove::new(plan.family.as_str(), name, record.linked.at_ms))
    };
    match group {
        None => Ok(plan.groups.iter().map(|group| journaled(&group.name)).collect()),
        Some(name) if plan.group(name).is_some() => Ok(vec![journaled(name)]),
        Some(name) => Err(LinkerError::refused(
            format!("family {} has no group {name}", plan.family),
            format!("list its groups with `towpath status {}`", plan.family),
        )),
    }
}

/// Whether the group is held at the source, or may be.
fn is_away(record: &GroupMove) -> bool {
    use GroupState as S;
    !matches!(record.state, S::OnSource | S::SourceOnly | S::Cancelling | S::Cancelled)
}

fn unchanged(record: &GroupMove, result: MoveResult) -> TargetLostGroup {
    let state = (result == MoveResult::NothingToDo).then_some(record.state);
    TargetLostGroup::Unchanged(UnchangedGroup {
        group: record.group.clone(),
        verb: MoveKind::Rollback,
        result,
        state,
    })
}

/// What became of a group, for scripts, and as steps for whoever watches.
fn told(
    record: &GroupMove,
    lost: &Lost,
    reads_on: Option<&ReadsOn>,
    after: Duration,
    operation: &Operation,
) -> TargetLostGroup {
    let tell = |text: String| operation.step(Some(&record.group), text);
    let repeated: &[Repeated] = match &lost.event {
        Event::TargetLost { repeated, .. } => repeated,
        _ => &[],
    };
    let total: u64 = repeated.iter().map(Repeated::records).sum();
    tell(match lost.is_bounded {
        true => format!("at most {} redelivered", format_count(total, "record")),
        false => "the number of redelivered records is unknown: the source did not respond in time".into(),
    });
    if let Some(reads_on) = reads_on {
        let ms = after.as_millis();
        tell(match reads_on.members {
            0 => "no consumer is active on the source yet: start the consumers there".into(),
            members => format!("{} consuming on the source after {ms} ms", format_count(members, "member")),
        });
    }
    let current = reads_on.map_or(record, |on| &on.record);
    TargetLostGroup::Resumed(ResumedGroup {
        group: record.group.clone(),
        verb: MoveKind::Rollback,
        result: reads_on.map(|_| MoveResult::Moved),
        state: current.state,
        attempt: current.attempt,
        source_members: reads_on.map(|on| on.members),
        repeated: repeated.to_vec(),
        repeated_max: lost.is_bounded.then_some(total),
    })
}
