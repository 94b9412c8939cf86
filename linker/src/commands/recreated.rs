//! `resume --accept recreated=TOPIC`: continues with the source's topic after either cluster has deleted the linked
//! one. The command journals the decision, and the family's next start carries it out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_api::{Request, exit};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_base::state::Entry;
use towpath_linker_groups::members::describe_group;
use towpath_linker_groups::positions::{bounds, committed};
use towpath_plans::gates::{Acceptance, Risk};
use towpath_plans::model::format_count;
use towpath_plans::topics::identity::{LinkedTopic, TopicChange, TopicPhase, TopicState};
use towpath_plans::topics::restart::{Restart, RestartObserved, TargetLog, TargetReader, plan_restart};
use towpath_plans::transition::{GroupMove, Route};
use towpath_wire::client::TopicPartition;

use super::link_state_result;
use crate::family::Running;
use crate::link::context::partitions;
use crate::link::topics::linked::BOTH_SIDES;
use crate::service::Service;

/// How long the family may take to journal that the earlier topics' halts have ended.
const HALTS_END_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One run of the command.
pub(super) struct RestartTopics<'a> {
    pub service: &'a Service,
    pub running: &'a Arc<Running>,
    pub request: &'a Request,
    pub operation: &'a Arc<Operation>,
}

/// A group that may consume the topic.
struct PlannedGroup {
    record: GroupMove,
    /// Whether the journal shows that it consumes the topic. The target forgets the offsets of a deleted topic.
    has_consumed: bool,
}

impl RestartTopics<'_> {
    /// Also does what `resume` does without re-created topics.
    pub async fn run_and_resume(&self, accept_loss: &[TopicPartition]) -> Result<CommandResult, LinkerError> {
        let Self { service, running, request, operation } = *self;
        let result = Box::pin(self.run()).await?;
        if result.exit_code != exit::DONE || (!running.link.is_paused() && accept_loss.is_empty()) {
            return Ok(result);
        }
        if request.dry_run {
            return Ok(dry(operation, "would resume mirroring"));
        }
        let restarted = service.family(running.link.family())?;
        // A new topic has ended the halts of the earlier one.
        let names = request.allowed_values(Risk::Recreated);
        let accept_loss = Vec::from_iter(accept_loss.iter().filter(|id| !names.contains(&id.topic)).cloned());
        Box::pin(restarted.resume(&accept_loss, operation)).await
    }

    async fn run(&self) -> Result<CommandResult, LinkerError> {
        let Self { service, running, request, operation } = *self;
        let (link, family) = (&running.link, running.link.family());
        let _guard = service.locks.acquire(family).await;
        service.families.check_current(running)?;
        // These guards block new commands, which would otherwise be cut off when the family stops.
        let (_groups, _producers) = (running.hold()?, running.producers.hold()?);
        let names: BTreeSet<String> = request.allowed_values(Risk::Recreated).into_iter().collect();
        let changes = Box::pin(link.topic_sync.observe_changes(&names, BOTH_SIDES)).await?;
        let mut linked = link.topic_sync.linked.records();
        let mut topics = BTreeMap::new();
        for name in &names {
            let Some(topic) = linked.remove(name) else {
                return Err(LinkerError::refused(
                    format!("family {family} does not mirror topic {name}"),
                    "specify a topic that `towpath status` lists",
                ));
            };
            if !changes.contains(name) {
                operation.step(None, format!("nothing to do: topic {name} is the one that is linked"));
                continue;
            }
            let seen = Box::pin(self.observe(name, changes.of(name), &topic)).await?;
            let restart = match plan_restart(&seen) {
                Ok(restart) => restart,
                Err(blocked) => {
                    return Ok(CommandResult::blocked(&LinkerError::refused(blocked.problem, blocked.fix)));
                }
            };
            if let Some(blocked) = self.check_losses(name, &restart) {
                return Ok(blocked);
            }
            operation.step(None, restart.summary.as_str());
            topics
                .insert(name.clone(), Some(LinkedTopic { phase: TopicPhase::Restarting(restart), ..topic }));
        }
        if topics.is_empty() {
            return Ok(link_state_result(running));
        }
        if request.dry_run {
            return Ok(dry(operation, "would continue with the source's topic from its start"));
        }
        service.journal.append(Entry::Topics { family: family.to_owned(), topics }).await?;
        match Box::pin(self.restart_family(&names)).await {
            Ok(result) => Ok(result),
            Err(error) => Ok(CommandResult { exit_code: exit::UNKNOWN, ..CommandResult::failed(&error) }),
        }
    }

    async fn restart_family(&self, names: &BTreeSet<String>) -> Result<CommandResult, LinkerError> {
        let Self { service, running, request, operation } = *self;
        let restarted = service.supervisor.restart(running, "a re-created topic is being linked").await?;
        let link = &restarted.link;
        for name in names {
            if let Some(failure) = link.topic_sync.restart_failure(name) {
                return Err(LinkerError::refused(
                    format!("topic {name} is not mirrored yet: {failure}"),
                    "resolve that error, then repeat the command",
                ));
            }
            operation.step(None, format!("topic {name} is mirrored again"));
        }
        // The records of the new topic are direct writes, which only a Kafka target gets without a command.
        if link.mirror.origin() == Side::Target
            && !link.mirrors_both_ways()
            && let Err(error) = Box::pin(restarted.producers.copy_strays(request)).await
        {
            operation.step(None, format!("the source's records are not copied yet: {}", error.one_line()));
        }
        let until = link.env.elapsed() + HALTS_END_WITHIN;
        while has_outdated_halt(&restarted) && link.env.elapsed() < until {
            link.env.sleep(POLL_INTERVAL).await;
        }
        Ok(link_state_result(&restarted))
    }

    /// The result of the command, unless the request accepts every loss.
    fn check_losses(&self, topic: &str, restart: &Restart) -> Option<CommandResult> {
        let mut lines = String::new();
        let mut overrides: Vec<Acceptance> = Vec::new();
        for loss in &restart.losses {
            let (partition, offsets) = (format!("{topic}-{}", loss.partition), &loss.offsets);
            let count = format_count(offsets.end.abs_diff(offsets.start), "offset");
            let line = format!("{partition}: {count} from offset {} {}", offsets.start, loss.reason);
            if self.request.allows_for(Risk::Loss, &partition) {
                self.operation.step(None, format!("accepted as lost: {line}"));
            } else {
                lines.push_str(&format!("\n  {line}"));
                overrides.push(Risk::Loss.of(partition));
            }
        }
        if overrides.is_empty() {
            return None;
        }
        let options: Vec<String> = overrides.iter().map(Acceptance::option).collect();
        let error = LinkerError::refused(
            format!("only the target has these records of the earlier topic {topic}:{lines}"),
            format!("consume them on the target, then repeat the command; or add {}", options.join(" ")),
        );
        Some(CommandResult { overrides, ..CommandResult::blocked(&error) })
    }

    async fn observe(
        &self,
        name: &str,
        change: TopicChange,
        topic: &LinkedTopic,
    ) -> Result<RestartObserved, LinkerError> {
        let link = &self.running.link;
        let on_target = link.topic_sync.find_topic(Side::Target, name).await?;
        if on_target.is_some() == (change.target == TopicState::Deleted) {
            return Err(LinkerError::refused(
                format!("topic {name} has just changed on the target"),
                "repeat the command",
            ));
        }
        let mut target_logs = Vec::new();
        if let Some(on_target) = &on_target {
            Box::pin(link.topic_sync.check_no_other_link(name, on_target)).await?;
            for log in bounds(&link.target.client, Side::Target, &partitions(name, on_target)).await? {
                let offsets = log.log_start..log.high_watermark;
                target_logs.push(self.target_log(&TopicPartition::new(name, log.partition), offsets));
            }
        }
        Ok(RestartObserved {
            topic: name.to_owned(),
            change,
            origin: link.mirror.origin(),
            has_mirror_topics: link.mirror.features.has_mirror_topics,
            has_source_id: !topic.source_id.is_nil(),
            target_id: on_target.map(|found| found.topic_id),
            target_logs,
            groups: self.readers_on_target(name, topic).await?,
        })
    }

    fn target_log(&self, id: &TopicPartition, offsets: std::ops::Range<i64>) -> TargetLog {
        let mirror = &self.running.link.mirror;
        let only_copy_before = self.running.link.topic_sync.retention.only_copy_before(id);
        let Some(mapping) = mirror.maps.get(id) else {
            return TargetLog { offsets, mapped_to: 0, direct_writes: None, only_copy_before };
        };
        let mapping = mapping.lock();
        let mapped_to = mapping.end().target;
        let mut direct_writes = mapping.strays(Side::Target);
        // A halted partition does not read its copy, so the map lacks the latest direct writes.
        if mirror.origin() == Side::Source && mirror.produces() && mapped_to.max(offsets.start) < offsets.end
        {
            direct_writes = Some(direct_writes.map_or(mapped_to, |known| known.start)..offsets.end);
        }
        TargetLog { offsets, mapped_to, direct_writes, only_copy_before }
    }

    async fn readers_on_target(
        &self,
        name: &str,
        topic: &LinkedTopic,
    ) -> Result<Vec<TargetReader>, LinkerError> {
        let mut readers = Vec::new();
        for PlannedGroup { record, has_consumed } in self.planned_groups(name, topic) {
            if !record.state.is_at_rest() {
                return Err(LinkerError::refused(
                    format!("group {} of family {} is {}", record.group, record.family, record.state),
                    "wait until its move ends, or abort it (`towpath abort`)",
                ));
            }
            if record.route() != Route::Target {
                continue;
            }
            if let Some(reader) = self.reader_on_target(&record.group, name, has_consumed).await? {
                readers.push(TargetReader { is_partial: record.share.is_some(), ..reader });
            }
        }
        for group in self.groups_of_moved_connectors(name) {
            let has_consumed = pending_groups(topic).contains(&group);
            readers.extend(self.reader_on_target(&group, name, has_consumed).await?);
        }
        Ok(readers)
    }

    /// `None` if the group does not consume the topic.
    async fn reader_on_target(
        &self,
        group: &str,
        topic: &str,
        has_consumed: bool,
    ) -> Result<Option<TargetReader>, LinkerError> {
        let target = &self.running.link.target.client;
        let members = describe_group(target, Side::Target, group, &[]).await?;
        let mut offsets = BTreeMap::new();
        for (id, at) in committed(target, group).await.map_err(LinkerError::at_target)? {
            if id.topic == topic && at.offset >= 0 {
                offsets.insert(id.partition, at.offset);
            }
        }
        if !has_consumed && offsets.is_empty() && !members.topics().contains(topic) {
            return Ok(None);
        }
        Ok(Some(TargetReader {
            name: group.to_owned(),
            members: members.live.len(),
            is_partial: false,
            committed: offsets,
        }))
    }

    /// The plans do not list the groups of sink connectors.
    fn groups_of_moved_connectors(&self, topic: &str) -> Vec<String> {
        let link = &self.running.link;
        let mut groups = Vec::new();
        link.journal.with(|recorded| {
            for family in recorded.readers_of_topic(link.family(), topic) {
                for moved in family.connectors.values().filter(|moved| moved.is_away()) {
                    groups
                        .push(moved.group.clone().unwrap_or_else(|| format!("connect-{}", moved.connector)));
                }
            }
        });
        groups
    }

    /// The groups of every family that mirrors or uses the topic, except those that have never moved.
    fn planned_groups(&self, name: &str, topic: &LinkedTopic) -> Vec<PlannedGroup> {
        let link = &self.running.link;
        let pending = pending_groups(topic);
        let mut groups = Vec::new();
        link.journal.with(|recorded| {
            for family in recorded.readers_of_topic(link.family(), name) {
                for (group, record) in &family.groups {
                    let mut synced = family.source_positions.get(group).into_iter().flatten().flatten();
                    let has_consumed = pending.contains(group)
                        || synced.any(|at| at.topic == name)
                        || record.cutover_finals().iter().any(|at| at.topic == name);
                    groups.push(PlannedGroup { record: record.clone(), has_consumed });
                }
            }
        });
        groups
    }
}

/// Whether the journal has a halt of a partition that runs again. Only the family's own task clears halts.
fn has_outdated_halt(running: &Running) -> bool {
    running.record().halts.iter().any(|halt| {
        let placed = running.link.mirror.partition(&TopicPartition::new(halt.topic.as_str(), halt.partition));
        placed.is_none_or(|placed| placed.replicator.halted().is_none())
    })
}

/// A restart that has failed has already removed the topic's offsets from the journal, but it names their groups.
fn pending_groups(topic: &LinkedTopic) -> &[String] {
    match &topic.phase {
        TopicPhase::Restarting(restart) => &restart.groups,
        TopicPhase::Mirrored | TopicPhase::SourceGone | TopicPhase::Retiring | TopicPhase::Retired => &[],
    }
}
