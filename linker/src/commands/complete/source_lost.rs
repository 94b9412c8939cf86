//! `complete --accept source-lost`: ends a migration whose source is gone.
//!
//! The command needs only the journal and the target, because a family cannot start without its source. One
//! journal entry decides, and `Supervisor::resume_completion` applies the decision, as it does after a crash.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use towpath_api::Request;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::evidence::Body;
use towpath_plans::failover::Boundary;
use towpath_plans::gates::{Risk, quoted};
use towpath_plans::source_watch::WatchedTopic;
use towpath_plans::{OperationKind, Side};
use towpath_wire::client::admin::open_producers;
use towpath_wire::client::{Client, ClientConfig, TopicPartition};

use super::checks::has_moved;
use super::completed_outcome;
use super::overrides::override_notes;
use crate::commands::tables::move_tables;
use crate::link::configs::durability::local_disk;
use crate::producers::failover::supports_failover;
use crate::runner::{self, requested};
use crate::service::Service;

const BECAUSE: &str = "the source was lost";
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// Begins the operation if the request states that the source is lost, or if the ordinary checks would only
/// wait for that source.
pub(crate) async fn begin(service: &Arc<Service>, family: &str, request: &Request) -> Option<Arc<Operation>> {
    let record = service.record_of(family).ok().filter(|record| !record.is_over())?;
    let is_stated = request.allows(Risk::SourceLost);
    if !is_stated && request.when_ready_ms.is_some() {
        return None;
    }
    // A source that is only partly back does not end a failover.
    let has_source = record.pending_failover().is_none() && has_source(service, &record).await;
    if !is_stated && has_source {
        return None;
    }
    let operation = service.operations.begin(OperationKind::Complete, family, request);
    let runner = &service.runner;
    let (service, progress, request) = (service.clone(), operation.clone(), request.clone());
    runner.run(&operation, async move {
        if has_source {
            let plan = &record.linked.plan;
            return CommandResult::failed(&LinkerError::refused(
                format!("{} is reachable, so it is not lost", plan.source),
                format!(
                    "run `towpath complete {0}`, which checks both clusters; if {1} does not work, first run `towpath \
                     cutover {0} --accept source-lost`",
                    plan.family, plan.source
                ),
            ));
        }
        let command = SourceLost { service: &service, request: &request, operation: &progress };
        let result = CommandResult::of(Box::pin(command.end_without_source(&record)).await);
        // Opening the evidence here would take it over from a family that is starting.
        if !request.dry_run
            && let Some(blocked) = runner::blocked(OperationKind::Complete, None, &result)
            && let Some(ledger) = service.evidence.last_ledger(&record.linked.plan.family)
        {
            let entries =
                vec![requested(OperationKind::Complete, None, &request, record.linked.plan_hash), blocked];
            runner::record_blocked(ledger, request.actor.clone(), entries).await;
        }
        result
    });
    Some(operation)
}

/// A cluster that rejects the login still exists. Another cluster at the source's address does not count.
async fn has_source(service: &Service, record: &FamilyRecord) -> bool {
    let linked = &record.linked;
    let Ok(config) = service.config.client(&linked.plan.source) else { return false };
    let mut addresses = BTreeSet::from_iter(config.bootstrap.clone());
    if let Ok(running) = service.family(&linked.plan.family) {
        addresses.extend(running.link.source.client.brokers().iter().map(|broker| broker.address.clone()));
    }
    let mut attempts = FuturesUnordered::new();
    for address in addresses {
        let config = ClientConfig { bootstrap: vec![address], ..config.clone() };
        attempts.push(timeout(RESPONSE_MAX, Client::connect(config, service.env.clone())));
    }
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(Ok(client)) if client.cluster_id() == linked.source_cluster_id => return true,
            Ok(Err(error)) if !error.is_retriable() && !error.is_outcome_unknown() => return true,
            _ => {}
        }
    }
    false
}

/// One run of the command.
struct SourceLost<'a> {
    service: &'a Service,
    request: &'a Request,
    operation: &'a Arc<Operation>,
}

impl SourceLost<'_> {
    async fn end_without_source(&self, record: &FamilyRecord) -> Result<CommandResult, LinkerError> {
        let Self { service, request, operation } = *self;
        let (plan, family) = (&record.linked.plan, record.linked.plan.family.as_str());
        if let Err(obstacle) = self.check_accepted(record) {
            return Ok(CommandResult::blocked(&obstacle));
        }
        let target = service.supervisor.connect_target(&record.linked).await?;
        Box::pin(service.claims.claim(&record.linked, &target)).await?;
        let listed =
            target.client.metadata_all().await.map_err(LinkerError::cluster(Side::Target, "list topics"))?;
        let (mut topics, mut partitions) = (Vec::new(), Vec::new());
        for (name, topic) in listed.topics.iter().filter(|(name, _)| plan.mirrors(name)) {
            topics.push(name.to_string());
            partitions.extend(
                (0..topic.partitions.len() as i32).map(|index| TopicPartition::new(name.as_str(), index)),
            );
        }
        let mut notes = vec![format!(
            "{BECAUSE}: records after the last diff were not compared, and the groups, ACLs and direct writes of {} were not checked",
            plan.source
        )];
        notes.push(format!(
            "keep {} switched off: its groups are no longer held, and none of its records is copied",
            plan.source
        ));
        notes.extend(unmoved(record));
        let is_uncounted = |boundary: &Boundary| boundary.tail.as_ref().is_none_or(|tail| !tail.is_counted);
        if let Some(failover) = &record.failover
            && (failover.uncopied_records() > 0 || failover.boundaries.iter().any(is_uncounted))
        {
            notes.push(format!("the failover's tail is given up: {}", failover.summary()));
        }
        if !have_producers_moved(record) && !supports_failover(&target.client) {
            notes.extend(hanging_transactions(&target, &partitions).await?);
        }
        notes.extend(override_notes(None, &target, &topics).await);
        // The source's copy is gone already, so blocking the command would protect nothing.
        if let Ok(Some(disk)) = Box::pin(local_disk(&target.client, Side::Target)).await {
            notes.push(format!(
                "warning: {} has the only copy of the records, and {}; fix: {}",
                plan.target,
                disk.cause(),
                disk.fix()
            ));
        }
        notes.iter().for_each(|note| operation.step(None, note));
        if let Some(blocked) = move_tables(service, family, Side::Target, request, operation).await {
            return Ok(blocked);
        }
        if request.dry_run {
            return Ok(dry(
                operation,
                "end the migration without the source: the mirror topics become ordinary topics",
            ));
        }

        // An attempt to start the family holds the lock while it waits for the source.
        if let Some(starting) = service.families.start_attempt(family) {
            starting.stop.cancel();
        }
        let _guard = service.locks.acquire(family).await;
        let now = service.record_of(family)?;
        if now.is_over() || now.linked.plan_hash != record.linked.plan_hash {
            return Err(LinkerError::refused(
                format!("family {family} was changed concurrently"),
                "check `towpath status`, then retry",
            ));
        }
        let running = service.family(family).ok();
        let stop = service.supervisor.set_starting(family, "its migration is being completed");
        if let Some(running) = &running {
            running.end().await;
        }
        if let Err(error) = Box::pin(self.decide_end(family, topics, notes)).await {
            // The next start either applies the decision, or resumes the link.
            service.supervisor.keep_starting(family, stop);
            return Err(error);
        }
        service.families.remove(family);
        if let Some(running) = &running {
            service.supervisor.release_schemas(running, operation).await;
        }
        Ok(CommandResult::done(completed_outcome(service, family)?))
    }

    fn check_accepted(&self, record: &FamilyRecord) -> Result<(), LinkerError> {
        let Self { service, request, .. } = *self;
        let (plan, source) = (&record.linked.plan, &record.linked.plan.source);
        if !request.allows(Risk::SourceLost) {
            return Err(LinkerError::overridable(
                Risk::SourceLost,
                format!(
                    "{source} is unreachable, so its clients cannot be checked and its records cannot be compared"
                ),
                format!(
                    "restore the connection; if {source} is permanently shut down, pass --accept source-lost"
                ),
            ));
        }
        service.journal.with(|recorded| recorded.check_no_rollback_armed(&plan.family))?;
        let unmoved = unmoved(record);
        if !unmoved.is_empty() && !request.allows(Risk::Unmoved) {
            return Err(LinkerError::overridable(
                Risk::Unmoved,
                format!("not everything has moved to the target:\n  {}", unmoved.join("\n  ")),
                format!(
                    "run `towpath cutover {} --accept source-lost`, which keeps the link for the return of {source}; or \
                     pass --accept unmoved",
                    plan.family
                ),
            ));
        }
        let differences = service.family(&plan.family).map_or(0, |running| running.diff.report().differences);
        if differences > 0 && !request.allows(Risk::Diff) {
            return Err(LinkerError::overridable(
                Risk::Diff,
                "the diff found differences before the source was lost",
                format!("review them with `towpath evidence list {}`, then pass --accept diff", plan.family),
            ));
        }
        if !plan.readiness.require.is_empty() && !request.allows(Risk::Readiness) {
            return Err(LinkerError::overridable(
                Risk::Readiness,
                "the required domains of the scorecard cannot be evaluated without the source",
                "pass --accept readiness",
            ));
        }
        Ok(())
    }

    /// The family is stopped, and the caller has its lock.
    async fn decide_end(
        &self,
        family: &str,
        topics: Vec<String>,
        notes: Vec<String>,
    ) -> Result<(), LinkerError> {
        let Self { service, request, .. } = *self;
        let record = service.record_of(family)?;
        // A move may have begun since the first check.
        self.check_accepted(&record)?;
        let ledger = service.evidence.ledger_of(&record.linked).await?;
        let mut evidence = vec![requested(OperationKind::Complete, None, request, record.linked.plan_hash)];
        evidence.extend(notes.into_iter().map(|sentence| Body::Noted { sentence }));
        ledger.record_signed(Some(request.actor.clone()), evidence).await?;
        let watched = topics.iter().map(|name| (name.clone(), WatchedTopic::given_up())).collect();
        service
            .supervisor
            .force_completion(&record, topics, watched, &ledger, &request.actor, BECAUSE)
            .await?;
        service.supervisor.resume_completion(&service.record_of(family)?).await.map(drop)
    }
}

fn have_producers_moved(record: &FamilyRecord) -> bool {
    let moved = record.producers.as_ref().is_some_and(|it| !it.is_moving() && it.side() == Side::Target);
    moved || record.linked.plan.topics.is_empty()
}

/// What has not moved, each with the consequence.
fn unmoved(record: &FamilyRecord) -> Vec<String> {
    let plan = &record.linked.plan;
    let groups = plan.groups.iter().filter(|group| !record.groups.get(&group.name).is_some_and(has_moved));
    let mut unmoved = Vec::from_iter(groups.map(|group| {
        format!(
            "group {} resumes on the target at its last synced offsets, so later records are redelivered",
            group.name
        )
    }));
    if !have_producers_moved(record) {
        unmoved.push("the producers wrote to the source first, so records that were not mirrored are lost; restart them on the target".into());
    }
    let connectors = plan
        .connectors
        .iter()
        .filter(|name| record.connectors.get(*name).is_none_or(|it| it.side != Side::Target));
    unmoved.extend(connectors.map(|name| format!("connector {name} has no current offsets on the target")));
    unmoved
}

/// No marker will arrive for a mirrored transaction that is still open.
async fn hanging_transactions(
    target: &Cluster,
    partitions: &[TopicPartition],
) -> Result<Vec<String>, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, "list open transactions");
    let mut found = Vec::new();
    for (id, producers) in open_producers(&target.client, partitions).await.map_err(failed())? {
        for offset in producers.map_err(failed())?.iter().filter_map(|one| one.transaction_start) {
            found.push(format!(
                "an open transaction blocks the read_committed consumers of {id}; afterwards, run kafka-transactions.sh \
                 --bootstrap-server {} abort --topic {} --partition {} --start-offset {offset}",
                target.config.bootstrap.join(","),
                quoted(&id.topic),
                id.partition
            ));
        }
    }
    Ok(found)
}
