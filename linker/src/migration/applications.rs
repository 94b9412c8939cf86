//! `--producers` moves the groups that write the family's topics (`writes:`) together with its producers.
//! A group that is not ready stays behind where it can continue to run ([`Running::ready_writers`]).
//!
//! All their gates are checked first. Then they move in an order in which every intermediate state is safe:
//! an application never runs on a cluster that rejects its output. So an interrupted move loses nothing, and
//! repeating the command finishes it.
//!
//! Kafka Streams and transactional applications have no such state. The producers move while these are
//! stopped ([`crate::producers::joint`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use towpath_api::outcome::{GroupOutcome, MovesOutcome, ProducersOutcome, ProducersReport};
use towpath_api::{Outcome, Request, exit};
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::gates::{GateName, GateReport, Verdict};
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{MoveKind, Route};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use crate::family::Running;
use crate::moves::Mover;
use crate::producers::early::has_early_writes;
use crate::producers::joint::Coordinator;
use crate::producers::{Direct, Producers};
use crate::readiness::measuring::Measuring;

/// How long a rollback waits for instances that have just been started, or that a cutover has removed from the source.
const REJOIN_MAX: Duration = Duration::from_secs(10);
const REJOIN_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Running {
    /// The groups that write the family's topics.
    pub(super) fn writers(&self) -> BTreeSet<String> {
        let plan = &self.link.plan;
        plan.groups.iter().filter(|group| plan.is_written_by(group)).map(|group| group.name.clone()).collect()
    }

    /// Whether a group that moves with the producers has stopped, because all its instances wait on the target.
    pub(super) fn has_stopped_application(&self) -> bool {
        let plan = &self.link.plan;
        let mut applications = plan.groups.iter().filter(|group| plan.moves_with_producers(group));
        applications
            .any(|group| self.movers.get(&group.name).is_some_and(|it| it.has_stopped(MoveKind::Cutover)))
    }

    /// The writers that `--producers` moves now. An ordinary application without instances on the destination
    /// stays behind, because its output is copied or forwarded. While others wait for a cutover to a Kafka
    /// target, so does any group that is blocked.
    pub(crate) async fn ready_writers(
        &self,
        verb: MoveKind,
        request: &Request,
        operation: &Operation,
    ) -> BTreeSet<String> {
        let (link, mut writers) = (&self.link, self.writers());
        let is_kafka = !link.mirror.features.forwards_producers;
        // A writer that stays on the source would block the cutover to the bundled broker anyway.
        if (verb == MoveKind::Cutover && !is_kafka) || Safeguard::WriterMovesAlone.is_off() {
            return writers;
        }
        let is_urgent =
            verb == MoveKind::Cutover && (has_early_writes(link) || self.has_stopped_application());
        let request = Request { with_producers: true, ..request.clone() };
        let mut left_behind = BTreeSet::new();
        let rejoin_deadline = link.env.elapsed() + REJOIN_MAX;
        for group in link.plan.move_order().into_iter().filter(|group| writers.contains(&group.name)) {
            let Some(mover) = self.movers.get(&group.name) else { continue };
            if !(is_urgent || group.is_ordinary()) {
                continue;
            }
            let evaluation = self.gates_after_rejoin(mover, verb, &request, rejoin_deadline);
            let Some(gates) = Box::pin(evaluation).await else { continue };
            let lacks_members = gates.refusing().iter().any(|gate| gate.name == GateName::MembersReady);
            let stays = if verb == MoveKind::Cutover && group.after.iter().any(|it| left_behind.contains(it))
            {
                true
            } else if is_urgent {
                // If only this group waits, the command must fail with the cause.
                gates.verdict != Verdict::Pass && (has_early_writes(link) || !mover.has_stopped(verb))
            } else {
                lacks_members && !gates.has(GateName::ExactlyOnce)
            };
            if stays {
                operation.step(
                    Some(&group.name),
                    format!("the group is not ready, and stays on the {}", verb.leaving()),
                );
                left_behind.insert(group.name.clone());
            }
        }
        writers.retain(|name| !left_behind.contains(name));
        writers
    }

    async fn gates_after_rejoin(
        &self,
        mover: &Mover,
        verb: MoveKind,
        request: &Request,
        deadline: Duration,
    ) -> Option<GateReport> {
        loop {
            let gates = mover.gates(verb, request).await?;
            let may_rejoin = verb == MoveKind::Rollback
                && gates
                    .refusing()
                    .iter()
                    .any(|gate| gate.name == GateName::MembersReady && gate.catching_up);
            if !may_rejoin || self.link.env.elapsed() >= deadline {
                return Some(gates);
            }
            self.link.env.sleep(REJOIN_POLL_INTERVAL).await;
        }
    }

    /// Moves the producers together with these `writers`.
    pub(crate) async fn move_producers(
        &self,
        verb: MoveKind,
        writers: &BTreeSet<String>,
        mut direct: Direct,
        measuring: &Arc<Measuring>,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult, LinkerError> {
        let (link, plan) = (&self.link, &self.link.plan);
        if verb == MoveKind::Cutover && !plan.readiness.require.is_empty() {
            measuring.update_scorecard(link.family()).await?;
        }
        let mut groups = plan.move_order();
        groups.retain(|group| writers.contains(&group.name));
        if verb == MoveKind::Rollback {
            groups.reverse();
        }
        self.declare_writers(verb, &mut direct).await?;
        let movers = groups.iter().filter_map(|group| self.movers.get(&group.name));
        let movers: Vec<&Arc<Mover>> = movers.filter(|mover| !mover.record().state.is_over()).collect();
        if movers.is_empty() {
            let result = self.producers.execute(verb, None, &direct, request, operation).await;
            return Ok(result.map(|report| {
                let (family, dry_run) = (plan.family.clone(), request.dry_run);
                Outcome::Producers(ProducersOutcome { family, dry_run, producers: Some(report), moves: None })
            }));
        }
        let dry_run = Request { dry_run: true, with_producers: true, ..request.clone() };
        let mut checked = JointMove::new(verb, &dry_run, operation);
        checked.move_producers(&self.producers, &direct).await;
        checked.move_groups(&movers).await;
        if request.dry_run || checked.has_failed() {
            return Ok(checked.end(&plan.family, request.dry_run));
        }
        let mut moved = JointMove::new(verb, request, operation);
        let producers_move = link.mirror.origin() == verb.leaving();
        if producers_move && (groups.iter().any(|group| group.is_streams()) || checked.has_transactions()) {
            Box::pin(moved.move_at_once(&self.producers, &direct, &movers)).await;
        } else if verb == MoveKind::Cutover && link.mirror.features.forwards_producers {
            // The bundled broker forwards their output until the others follow.
            moved.move_groups(&movers).await;
            direct.declared = self.written_by(&groups).await?;
            moved.move_producers(&self.producers, &direct).await;
        } else {
            moved.move_producers(&self.producers, &direct).await;
            moved.move_groups(&movers).await;
        }
        Ok(moved.end(&plan.family, request.dry_run))
    }

    /// Adds the writers on the source that move with the producers, and therefore do not block them.
    pub(super) async fn declare_writers(
        &self,
        verb: MoveKind,
        direct: &mut Direct,
    ) -> Result<(), LinkerError> {
        let plan = &self.link.plan;
        if verb == MoveKind::Cutover && self.link.mirror.features.forwards_producers {
            let groups: Vec<&GroupPlan> =
                plan.groups.iter().filter(|group| plan.is_written_by(group)).collect();
            direct.declared = self.written_by(&groups).await?;
            direct.source_connectors = Box::pin(self.connectors.similar_sources()).await;
        }
        Ok(())
    }

    /// The offsets below which these groups may have written directly to the source, before they moved.
    async fn written_by(&self, groups: &[&GroupPlan]) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
        let mut written = BTreeMap::new();
        for group in groups {
            let Some(record) = self.movers.get(&group.name).map(|mover| mover.record()) else { continue };
            let ids = self.link.mirror.partitions().into_iter().map(|placed| placed.replicator.id.clone());
            let ids: Vec<_> = ids.filter(|id| group.is_writer_of(&id.topic)).collect();
            let has_moved = record.route() == Route::Target && record.share.is_none();
            for (id, first) in
                offsets(&self.link.source.client, Side::Source, &ids, OffsetSpec::At(record.since_ms)).await?
            {
                let known = written.entry(id).or_insert(0);
                *known = if has_moved && first >= 0 { first.max(*known) } else { i64::MAX };
            }
        }
        Ok(written)
    }
}

/// A move of producers and groups together. After the first part that fails, the remaining parts are skipped.
struct JointMove<'a> {
    verb: MoveKind,
    request: &'a Request,
    operation: &'a Arc<Operation>,
    /// How the latest part ended.
    last: CommandResult<()>,
    /// `None` until the producers' move has been attempted.
    producers: Option<CommandResult<ProducersReport>>,
    groups: Vec<Option<GroupOutcome>>,
}

impl<'a> JointMove<'a> {
    fn new(verb: MoveKind, request: &'a Request, operation: &'a Arc<Operation>) -> JointMove<'a> {
        JointMove {
            verb,
            request,
            operation,
            last: CommandResult::done(()),
            producers: None,
            groups: Vec::new(),
        }
    }

    fn has_failed(&self) -> bool {
        self.last.exit_code != exit::DONE
    }

    async fn move_producers(&mut self, producers: &Producers, direct: &Direct) {
        if !self.has_failed() {
            let result =
                Box::pin(producers.execute(self.verb, None, direct, self.request, self.operation)).await;
            self.last = result.clone().with(());
            self.producers = Some(result);
        }
    }

    async fn move_groups(&mut self, movers: &[&Arc<Mover>]) {
        for mover in movers {
            if !self.has_failed() {
                let result = Box::pin(mover.execute(self.verb, self.request, self.operation)).await;
                self.last = result.wrap(|outcome| self.groups.push(outcome));
            }
        }
    }

    /// Whether the dry run has found an application that uses transactions.
    fn has_transactions(&self) -> bool {
        self.groups.iter().any(|outcome| matches!(outcome, Some(GroupOutcome::DryRun(run)) if run.gates.has(GateName::ExactlyOnce)))
    }

    /// Moves the producers during the pause of the groups, so that all move or none does.
    async fn move_at_once(&mut self, producers: &Producers, direct: &Direct, movers: &[&Arc<Mover>]) {
        let (verb, operation) = (self.verb, self.operation);
        let (arrived, moving): (Vec<_>, Vec<_>) = movers.iter().copied().partition(|mover| match verb {
            MoveKind::Cutover => mover.record().is_moved(None),
            MoveKind::Rollback => mover.record().state == verb.destination_state(),
        });
        let request = Request { with_producers: true, ..self.request.clone() };
        let (coordinator, participants) = Coordinator::new(moving.len());
        let mut groups = Vec::new();
        for (mover, joint) in moving.into_iter().zip(participants) {
            groups.push(mover.execute_jointly(verb, Some(joint), &request, operation));
        }
        let of_producers =
            Box::pin(producers.execute(verb, Some(coordinator), direct, self.request, operation));
        let (of_producers, groups) = tokio::join!(of_producers, join_all(groups));
        self.last = of_producers.clone().with(());
        self.producers = Some(of_producers);
        for result in groups {
            let result = result.wrap(|outcome| self.groups.push(outcome));
            // A group that a gate has blocked is the cause of the others' failure.
            if !self.has_failed() || matches!(result.exit_code, exit::GATE_FAILED | exit::GATE_INCONCLUSIVE) {
                self.last = result;
            }
        }
        self.move_groups(&arrived).await;
    }

    /// `dry_run` is the caller's option: a real move also ends here if its own dry run fails.
    fn end(self, family: &str, dry_run: bool) -> CommandResult {
        let (family, moves) = (family.to_owned(), self.groups);
        self.last.with(match self.producers {
            Some(result) => Outcome::Producers(ProducersOutcome {
                family,
                dry_run,
                producers: result.outcome,
                moves: Some(moves),
            }),
            None => Outcome::Moves(MovesOutcome { family, dry_run, moves, ..MovesOutcome::default() }),
        })
    }
}
