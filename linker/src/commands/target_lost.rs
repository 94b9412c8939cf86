//! `rollback --target-lost`: the target and its store are lost, and the source's consumers resume.
//!
//! The command waits for neither: the decision is written to the local disk, and copied to the journal and
//! the evidence once the store is available. It also works for a family that is not running, since a family
//! cannot start without its target.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_api::outcome::{
    MoveResult, ResumedGroup, TargetLostGroup, TargetLostOutcome, UnchangedGroup, Unwritten, UnwrittenRecords,
};
use towpath_api::{Outcome, Request, exit};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_plans::model::format_count;
use towpath_plans::transition::{Event, GroupMove, GroupState, MoveKind, Repeated};
use towpath_wire::client::{Client, ClientConfig};

use crate::family::Running;
use crate::moves::{Lost, Resumed, SourceAlone};
use crate::service::Service;

/// A target that does not respond within this time counts as unreachable.
const RESPONSE_MAX: Duration = Duration::from_millis(1_500);

/// One run of the command.
pub(super) struct TargetLost<'a> {
    pub service: &'a Service,
    pub family: &'a str,
    pub group: Option<&'a str>,
    pub request: &'a Request,
    pub operation: &'a Arc<Operation>,
}

impl TargetLost<'_> {
    pub async fn run(&self) -> Result<CommandResult, LinkerError> {
        let Self { service, family, .. } = *self;
        let starting = service.families.start_attempt(family);
        let Some(starting) = starting else {
            let running = service.family(family)?;
            return self.roll_back_groups(&Reach::Running(running)).await;
        };
        // The attempt to start it may be waiting for the target.
        starting.stop.cancel();
        let guard = service.locks.acquire(family).await;
        if let Ok(running) = service.family(family) {
            drop(guard);
            return self.roll_back_groups(&Reach::Running(running)).await;
        }
        let result = async {
            let name = service.record_of(family)?.linked.plan.source;
            let source = Client::connect(service.config.client(&name)?, service.env.clone()).await;
            let source = source.map_err(LinkerError::cluster(Side::Source, format!("connect to {name}")))?;
            self.roll_back_groups(&Reach::Source(source)).await
        };
        let result = result.await;
        let stop = service.supervisor.set_starting(family, &starting.why);
        service.supervisor.keep_starting(family, stop);
        result
    }

    /// Rolls all groups back concurrently, because none of them can consume until then.
    async fn roll_back_groups(&self, reach: &Reach) -> Result<CommandResult, LinkerError> {
        let Self { service, family, group, request, operation } = *self;
        let began = service.env.elapsed();
        let groups = groups_of(&service.record_of(family)?, group)?;
        let plan = service.record_of(family)?.linked.plan;
        let mut to_redeploy = service.families.redeployed_groups().remove(family).unwrap_or_default();
        to_redeploy.retain(|name| groups.iter().any(|record| record.group == *name));
        for name in &to_redeploy {
            operation.step(
                Some(name),
                "its instances on the target need a redeploy with the source's bootstrap.servers",
            );
        }
        let moves = groups.iter().map(|record| async {
            if !may_be_held_on_source(record) {
                return (unchanged(record, MoveResult::NothingToDo), None);
            }
            let result = match reach {
                Reach::Running(running) => match running.movers.get(&record.group) {
                    Some(mover) => mover.leave_target(request, operation).await,
                    None => Err(LinkerError::Bug(format!("group {} has no mover", record.group))),
                },
                Reach::Source(source) => self.roll_back_without_mover(record, source).await,
            };
            match result {
                Ok((lost, resumed)) => {
                    let after = service.env.elapsed().saturating_sub(began);
                    if plan.group(&record.group).is_some_and(|group| group.has_output()) {
                        operation.step(
                            Some(&record.group),
                            "this rollback is at-least-once, even with transactions: \
                             redelivered records repeat their output and their state updates",
                        );
                        if resumed.as_ref().is_some_and(|on| on.members == 0) {
                            operation.step(
                                Some(&record.group),
                                "restore a Flink job from the savepoint of its cutover: \
                                 a later checkpoint can be ahead of the source",
                            );
                        }
                    }
                    (report_group(record, &lost, resumed.as_ref(), after, operation), None)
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
        let record = service.record_of(family)?;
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
        let problem = error.map(|error| error.problem());
        Ok(CommandResult { exit_code, problem, overrides: Vec::new(), outcome: Some(outcome) })
    }

    /// Rolls back a group whose family is not running, so that no task owns the group.
    async fn roll_back_without_mover(
        &self,
        record: &GroupMove,
        source: &Client,
    ) -> Result<(Lost, Option<Resumed>), LinkerError> {
        let Self { service, request, operation, .. } = *self;
        let at_source = KafkaGroup::new(source.clone(), service.env.clone(), &record.family, &record.group);
        let alone = SourceAlone {
            env: &service.env,
            journal: &service.journal,
            client: source,
            at_source: &at_source,
        };
        let lost = alone.event(record, request, |_| None).await?;
        if request.dry_run {
            return Ok((lost, None));
        }
        let step = |text| operation.step(Some(&record.group), text);
        let resumed = alone.resume_group(record, &lost.event, step).await?;
        Ok((lost, Some(resumed)))
    }
}

/// Whether any of the cluster's addresses responds.
pub(super) async fn is_reachable(service: &Service, cluster: &str) -> bool {
    let Ok(config) = service.config.client(cluster) else { return false };
    let attempts = config.bootstrap.iter().map(|address| {
        let config = ClientConfig { bootstrap: vec![address.clone()], ..config.clone() };
        timeout(RESPONSE_MAX, Client::connect(config.with_request_timeout(RESPONSE_MAX), service.env.clone()))
    });
    join_all(attempts).await.into_iter().any(|attempt| matches!(attempt, Ok(Ok(_))))
}

/// The offsets that the target is known to have had, and that were not written back to the source.
fn unwritten(running: &Running) -> Vec<Unwritten> {
    let placed = running.link.mirror.partitions().into_iter();
    let each = placed.map(|placed| {
        let (id, positions) = (&placed.replicator.id, placed.replicator.positions());
        let (from, to) = (positions.copied_to(), positions.origin().end);
        Unwritten { topic: id.topic.clone(), partition: id.partition, from, to }
    });
    each.filter(|unwritten| unwritten.to > unwritten.from).collect()
}

/// How the command acts on the family's groups.
enum Reach {
    /// Through the groups' tasks, which abandon their current work.
    Running(Arc<Running>),
    /// Through a client of the source, because the family is not running.
    Source(Client),
}

/// The journal's record of `group`, or of every group of the family.
pub(super) fn groups_of(record: &FamilyRecord, group: Option<&str>) -> Result<Vec<GroupMove>, LinkerError> {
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

fn may_be_held_on_source(record: &GroupMove) -> bool {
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

/// Reports a group's rollback in the operation's steps, and returns its outcome.
fn report_group(
    record: &GroupMove,
    lost: &Lost,
    resumed: Option<&Resumed>,
    after: Duration,
    operation: &Operation,
) -> TargetLostGroup {
    let step = |text: String| operation.step(Some(&record.group), text);
    let repeated: &[Repeated] = match &lost.event {
        Event::TargetLost { repeated, .. } => repeated,
        _ => &[],
    };
    let total: u64 = repeated.iter().map(Repeated::records).sum();
    step(if lost.is_bounded {
        format!("at most {} redelivered", format_count(total, "record"))
    } else {
        "the number of redelivered records is unknown: the source did not respond in time".into()
    });
    if let Some(resumed) = resumed {
        let ms = after.as_millis();
        step(match resumed.members {
            0 => "no consumer is active on the source yet: start the consumers there".into(),
            members => format!("{} consuming on the source after {ms} ms", format_count(members, "member")),
        });
    }
    let current = resumed.map_or(record, |on| &on.record);
    TargetLostGroup::Resumed(ResumedGroup {
        group: record.group.clone(),
        verb: MoveKind::Rollback,
        result: resumed.map(|_| MoveResult::Moved),
        state: current.state,
        attempt: current.attempt,
        source_members: resumed.map(|on| on.members),
        repeated: repeated.to_vec(),
        repeated_max: lost.is_bounded.then_some(total),
    })
}
