//! `cutover --accept source-lost`: moves all groups and producers of a family without its source. See
//! [`crate::failover`] for the steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::FailoverOutcome;
use towpath_api::{Outcome, Request, exit};
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::outage::named;
use towpath_linker_base::state::{FamilyRecord, Linked};
use towpath_linker_mirror::maps::{Maps, SharedOffsetMapping};
use towpath_plans::OperationKind;
use towpath_plans::failover::{FailedOverGroup, Failover, must_fail_over};
use towpath_plans::gates::Risk;
use towpath_plans::transition::{FenceHold, LinkState};
use towpath_wire::client::TopicPartition;

use crate::failover::decision::Decision;
use crate::failover::source::SourceState;
use crate::failover::stop::{release_groups, stop_family};
use crate::failover::switch::Switch;
use crate::family::Running;
use crate::producers::failover::supports_failover;
use crate::producers::recovered;
use crate::runner::requested;
use crate::service::Service;

/// The applications have stopped, so the command does not wait for a slow source.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// # Errors
/// The family is not linked, or has never mirrored a record. Nothing has changed.
pub(super) fn begin(
    service: &Arc<Service>,
    family: &str,
    request: &Request,
) -> Result<Arc<Operation>, LinkerError> {
    service.journal.check_ownership()?;
    if !service.families.contains(family) {
        service.family(family)?;
    }
    let record = service.record_of(family)?;
    let plan = &record.linked.plan;
    if record.link.state == LinkState::Created || (record.topics.is_empty() && !plan.topics.is_empty()) {
        return Err(LinkerError::refused(
            format!("family {family} has not mirrored any topic yet, so it cannot fail over"),
            format!("restore {}", plan.source),
        ));
    }
    let operation = service.operations.begin(OperationKind::Cutover, family, request);
    let command = FailoverCommand {
        service: service.clone(),
        family: family.to_owned(),
        request: request.clone(),
        operation: operation.clone(),
        requested_ms: service.env.now_ms(),
    };
    service.runner.run(&operation, async move { CommandResult::of(Box::pin(command.run(record)).await) });
    Ok(operation)
}

struct FailoverCommand {
    service: Arc<Service>,
    family: String,
    request: Request,
    operation: Arc<Operation>,
    requested_ms: i64,
}

impl FailoverCommand {
    async fn run(&self, record: FamilyRecord) -> Result<CommandResult, LinkerError> {
        let Self { service, family, request, .. } = self;
        if let Some(failover) = record.pending_failover() {
            return Ok(self.result(&record, failover.clone(), true));
        }
        let (target, mut source) = tokio::join!(
            service.supervisor.connect_target(&record.linked),
            service.supervisor.check_source(&record, RESPONSE_MAX)
        );
        let target = target?;
        let features = TargetFeatures::of(&target.client).await?;
        if features.forwards_producers && !supports_failover(&target.client) {
            return Err(LinkerError::refused(
                format!("the brokers of {} are too old for a failover", target.name),
                format!("upgrade all brokers of {}", target.name),
            ));
        }
        let running = service.families.find(family);
        if let Some(running) = &running {
            add_observations(running, &mut source);
        }
        if request.dry_run {
            if let Some(running) = &running {
                let entry = requested(OperationKind::Cutover, None, request, record.linked.plan_hash);
                running.link.ledger.record(Some(request.actor.clone()), entry).await?;
            }
            let maps = service.supervisor.read_maps(&record.linked).await?;
            let journal = &service.journal;
            let decision = Decision {
                journal,
                record: &record,
                source: &source,
                target: &target,
                features,
                maps: &maps,
                used_maps: self.used_maps(&record.linked).await?,
            };
            let result = self.result(&record, Box::pin(decision.read(self.requested_ms)).await?, false);
            return Ok(match self.check_exactly_once(&record) {
                Ok(()) => result,
                Err(error) => CommandResult { outcome: result.outcome, ..CommandResult::blocked(&error) },
            });
        }
        let Some(obstacle) = &source.obstacle else {
            return Err(LinkerError::refused(
                format!(
                    "{} serves all partitions and groups of {family}, so it is not lost",
                    record.linked.plan.source
                ),
                format!("run `towpath migrate {family}`, which loses and repeats no record"),
            ));
        };
        if let Err(error) = self.check_exactly_once(&record) {
            return Ok(CommandResult::blocked(&error));
        }
        self.operation.step(None, obstacle);
        Box::pin(service.claims.claim(&record.linked, &target)).await?;
        Box::pin(self.fail_over(source, &target, features)).await
    }

    /// An application's state and output are mirrored at once, but its offsets only every `sync_interval`. No later
    /// step can take the records in between out of its state again.
    fn check_exactly_once(&self, record: &FamilyRecord) -> Result<(), LinkerError> {
        let applications = record.linked.plan.groups.iter().filter(|group| group.is_application());
        let mut names = Vec::from_iter(applications.map(|group| group.name.as_str()));
        names.retain(|name| must_fail_over(&record.group(name)));
        if names.is_empty() || self.request.allows(Risk::ExactlyOnce) {
            return Ok(());
        }
        Err(LinkerError::overridable(
            Risk::ExactlyOnce,
            format!(
                "the state and the output of {} would count the records since the last synced offsets again",
                named(&names)
            ),
            "add --accept exactly-once, and have the owners correct or rebuild that state afterwards",
        ))
    }

    async fn fail_over(
        &self,
        source: SourceState,
        target: &Cluster,
        features: TargetFeatures,
    ) -> Result<CommandResult, LinkerError> {
        let Self { service, family, .. } = self;
        // An attempt to start the family holds the lock while it waits for the source.
        if let Some(starting) = service.families.start_attempt(family) {
            starting.stop.cancel();
        }
        let _guard = service.locks.acquire(family).await;
        if service.record_of(family)?.is_over() {
            return Err(LinkerError::refused(
                format!("family {family} has ended meanwhile"),
                "check `towpath status`",
            ));
        }
        let running = service.families.find(family);
        let stop = service.supervisor.set_starting(family, "it is failing over");
        let switched = Box::pin(self.decide_and_switch(running.as_deref(), source, target, features)).await;
        // The next start applies a decision, or resumes the link without one.
        service.supervisor.keep_starting(family, stop);
        let record = service.record_of(family)?;
        let Some(failover) = record.pending_failover() else {
            return Err(switched
                .err()
                .unwrap_or_else(|| LinkerError::Bug("the journal has no failover".into())));
        };
        let mut result = self.result(&record, failover.clone(), false);
        if let Err(error) = switched {
            let (message, fix) = error.message_and_fix();
            let problem =
                format!("the failover is decided, but not finished: {message}; the service keeps retrying");
            result.problem = Some(LinkerError::refused(problem, fix).problem());
        }
        Ok(result)
    }

    async fn decide_and_switch(
        &self,
        running: Option<&Running>,
        mut source: SourceState,
        target: &Cluster,
        features: TargetFeatures,
    ) -> Result<(), LinkerError> {
        let Self { service, family, request, operation, .. } = self;
        let journal = &service.journal;
        let record = service.record_of(family)?;
        // Another command has been faster.
        if record.pending_failover().is_some() {
            if let Some(running) = running {
                running.end().await;
            }
            return Ok(());
        }
        let holds = Box::pin(stop_family(running, &record, &mut source)).await;
        let (ledger, maps) = match Box::pin(self.decide(&source, holds.clone(), target, features)).await {
            Ok(opened) => opened,
            Err(error) => {
                Box::pin(release_groups(&service.record_of(family)?, &source, &holds)).await;
                return Err(error);
            }
        };
        operation.step(None, "the failover is decided");
        let record = service.record_of(family)?;
        let switch = Switch { journal, ledger: &ledger, record: &record, target, features, maps: &maps };
        Box::pin(switch.run(Some(request.actor.clone()))).await
    }

    /// Writes the journal's entry. Returns the family's evidence and offset maps, which this service now owns.
    async fn decide(
        &self,
        source: &SourceState,
        holds: BTreeMap<String, FenceHold>,
        target: &Cluster,
        features: TargetFeatures,
    ) -> Result<(Ledger, Maps), LinkerError> {
        let Self { service, family, request, .. } = self;
        let journal = &service.journal;
        let FamilyRecord { linked, producers, .. } = service.record_of(family)?;
        let (ledger, maps) =
            tokio::try_join!(service.evidence.ledger_of(&linked), service.supervisor.read_maps(&linked))?;
        let entry = requested(OperationKind::Cutover, None, request, linked.plan_hash);
        tokio::try_join!(ledger.record(Some(request.actor.clone()), entry), maps.claim(journal))?;
        if let Some(producers) = producers {
            recovered(journal, &target.client, features, &maps, producers, service.env.now_ms()).await?;
        }
        let record = service.record_of(family)?;
        let used_maps = self.used_maps(&linked).await?;
        let decision =
            Decision { journal, record: &record, source, target, features, maps: &maps, used_maps };
        let failover = Box::pin(decision.read(self.requested_ms)).await?;
        maps.save().await?;
        journal
            .append_with_others(decision.entry(&failover, holds, &request.actor.name, &request.reason))
            .await?;
        Ok((ledger, maps))
    }

    /// The value of [`Decision::used_maps`].
    async fn used_maps(
        &self,
        linked: &Linked,
    ) -> Result<BTreeMap<TopicPartition, SharedOffsetMapping>, LinkerError> {
        let service = &self.service;
        let mut used = BTreeMap::new();
        for topic in &linked.plan.uses {
            let owner =
                service.journal.with(|recorded| Some(recorded.owner_of_used(linked, topic)?.linked.clone()));
            let Some(owner) = owner else { continue };
            // The saved maps of a running family lack its last batches.
            used.extend(match service.families.find(&owner.plan.family) {
                Some(running) => running.link.mirror.maps.all_of_topic(topic),
                None => service.supervisor.read_maps(&owner).await?.all_of_topic(topic),
            });
        }
        Ok(used)
    }

    fn result(&self, record: &FamilyRecord, failover: Failover, is_repeated: bool) -> CommandResult {
        let dry_run = self.request.dry_run;
        let is_finished = dry_run || failover.switched_ms.is_some();
        let warnings = self.warnings(record, &failover);
        let failover = failover.without_checksums();
        let outcome =
            FailoverOutcome { family: self.family.clone(), dry_run, failover, is_repeated, warnings };
        let mut result = CommandResult::done(Outcome::Failover(Box::new(outcome)));
        if !is_finished {
            let fix = format!("check `towpath status {}`", self.family);
            result.exit_code = exit::RUNNING;
            result.problem =
                Some(LinkerError::refused("the failover is decided, but not finished", fix).problem());
        }
        result
    }

    /// What the failover leaves to people.
    fn warnings(&self, record: &FamilyRecord, failover: &Failover) -> Vec<String> {
        let plan = &record.linked.plan;
        let target = &plan.target;
        let mut warnings =
            Vec::from_iter(failover.groups.iter().filter_map(FailedOverGroup::recount_warning));
        for group in failover.groups.iter().filter(|group| group.target_members == 0) {
            warnings.push(format!(
                "group {} has no consumer on {target}: start its consumers there",
                group.group
            ));
        }
        let mut unstopped = Vec::from_iter(failover.groups.iter().map(|group| group.group.as_str()));
        unstopped.retain(|name| record.group(name).fence.is_none());
        if !unstopped.is_empty() && !self.request.dry_run {
            warnings.push(format!(
                "stop the consumers of {} on {}: nothing holds them there yet",
                named(&unstopped),
                plan.source
            ));
        }
        if !failover.boundaries.is_empty() {
            warnings.push(format!(
                "producers that connect to {} need the bootstrap.servers of {target}",
                plan.source
            ));
            warnings.push(
                "a job with its own checkpoints (Flink, Spark) must not resume beyond a boundary".into(),
            );
        }
        let mut connectors = Vec::from_iter(plan.connectors.iter().map(String::as_str));
        connectors.retain(|name| record.connectors.get(*name).is_none_or(|it| it.side != Side::Target));
        if !connectors.is_empty() {
            warnings.push(format!("connectors do not fail over: {}", named(&connectors)));
        }
        warnings.extend(self.unmoved_neighbours(record));
        warnings
    }

    /// The families that share a topic with this one, and still depend on the source.
    fn unmoved_neighbours(&self, record: &FamilyRecord) -> Option<String> {
        let linked = &record.linked;
        let names = self.service.journal.with(|recorded| {
            let mut names = Vec::new();
            for topic in &linked.plan.uses {
                let owner = recorded.owner_of_used(linked, topic);
                if let Some(owner) =
                    owner.filter(|it| it.producers.as_ref().is_none_or(|it| it.side() == Side::Source))
                {
                    names.push(owner.linked.plan.family.clone());
                }
            }
            for topic in record.topics.keys() {
                for reader in recorded.readers_of_topic(&self.family, topic) {
                    if reader
                        .linked
                        .plan
                        .groups
                        .iter()
                        .any(|group| must_fail_over(&reader.group(&group.name)))
                    {
                        names.push(reader.linked.plan.family.clone());
                    }
                }
            }
            names
        });
        let mut names = Vec::from_iter(names.iter().map(String::as_str).filter(|name| *name != self.family));
        names.sort_unstable();
        names.dedup();
        if names.is_empty() {
            return None;
        }
        Some(format!("these families share its topics, and must fail over too: {}", named(&names)))
    }
}

/// Adds what the mirror has seen of the source.
fn add_observations(running: &Running, source: &mut SourceState) {
    let mirror = &running.link.mirror;
    if source.obstacle.is_none() && mirror.origin() == Side::Source {
        source.obstacle =
            mirror.halted_partitions().first().map(|it| format!("the mirror of {} has halted", it.id));
    }
    for (group, mover) in &running.movers {
        let Some(members) = mover.members() else { continue };
        let topics = members.source.live.iter().flat_map(|member| member.subscribed.clone());
        source.subscriptions.insert(group.clone(), topics.collect());
    }
    for mirrored in mirror.partitions() {
        let positions = mirrored.replicator.positions();
        if positions.origin_answered_ms > 0 {
            source.observed_ends.insert(mirrored.replicator.id.clone(), positions.source_high_watermark);
        }
    }
}
