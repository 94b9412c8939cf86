//! Compares the topics of both clusters after the producer cutover, while teams still administer both.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_api::Difference;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::changes::{Change, Response, respond};
use towpath_plans::gates::shell_word;
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::TopicPartition;
use towpath_wire::private::{LinkTopicState, LinkTopicsRequest, PartitionEnd, TopicsOp, Writes};

use super::sync::{TopicProblem, TopicSync};
use crate::link::configs::settings::{setting, wanted_back};
use crate::link::configs::sync::Described;
use crate::link::context::Selected;

/// For this many topic checks after a cutover, a broker with outdated metadata may report the earlier side.
const CHECKS_UNTIL_KNOWN: u64 = 6;

impl TopicSync {
    /// Records that the producers have moved, or are about to move.
    pub fn set_moved(&self, moved: ProducersMove) {
        *self.context.moved.lock() = Some(moved);
    }

    /// Compares both clusters once.
    ///
    /// # Errors
    /// A cluster does not respond, or a topic is gone. Of several problems the first is returned.
    pub(super) async fn sync_from_target(&self, age_max: Duration) -> Result<(), LinkerError> {
        let moved = self.context.moved.lock().clone();
        let mut names: BTreeSet<String> = self.context.mirrored();
        names.extend(moved.iter().flat_map(|moved| moved.topics.iter().cloned()));
        // Producers are still at the source for a while, where their owners may add topics and partitions.
        let follows = |change, side| respond(change, side, self.context.phase()) == Response::Follow;
        if self.adds_topics() {
            names.extend(self.selected().await?.into_iter().map(|id| id.topic));
        } else {
            let matching = Box::pin(self.matching_topics(age_max)).await?;
            let late = matching.difference(&names).filter(|name| !self.linked.contains(name));
            *self.late_topics.lock() = late.cloned().collect();
        }
        let source = self.mirror.source.metadata(&Vec::from_iter(&names)).await;
        let source = source.map_err(LinkerError::cluster(Side::Source, "look up topics"))?;
        self.check_source(&source)?;
        let mut selected: Selected<'_> =
            source.topics.iter().filter(|(_, topic)| topic.error.is_none()).collect();
        self.check_gone(&source).await;
        let missing = names.iter().filter(|name| !selected.contains_key(name) && !self.is_gone(name));
        let mut problems: Vec<TopicProblem> = missing.map(|name| gone(&self.mirror.link, name)).collect();
        let target = self.target_topics(&selected).await?;
        self.exclude_changed(&target, &mut selected).await?;
        problems.extend(self.skip_topics_of_others(&mut selected, &target).await?);
        for (name, foreign) in self.foreign(&selected, &target).await? {
            selected.remove(&name);
            problems.push(TopicProblem::new(&name, foreign));
        }
        problems.extend(Box::pin(self.skip_exposed_topics(&mut selected)).await?);
        self.place(&selected).await?;
        let mut found = BTreeSet::new();
        self.compare_replicas(&selected, &target, &mut found);
        problems.extend(self.follow_target_partitions(&selected, &target, &mut found).await);
        for (name, topic) in &selected {
            let existing = target.topics.get(*name);
            let change = if existing.is_some() { Change::PartitionsAdded } else { Change::TopicCreated };
            if follows(change, Side::Source)
                && let Err(error) = self.ensure_topic(name, topic, existing, &mut found).await
            {
                problems.push(TopicProblem::new(name, error));
            }
        }
        if let Some(moved) = moved.filter(|_| !selected.is_empty()) {
            Box::pin(self.sync_configs_and_retention(&selected, &target, &mut found)).await?;
            if follows(Change::RecordsDeleted, Side::Target) {
                self.delete_at_source(&moved, &mut found, &mut problems).await?;
            }
        }
        self.set_findings(found, problems, &source)
    }

    /// Whether the link can mirror a further topic in its current phase.
    pub(crate) fn adds_topics(&self) -> bool {
        respond(Change::TopicCreated, Side::Source, self.context.phase()) == Response::Follow
    }

    pub(crate) fn late_topics(&self) -> Vec<String> {
        self.late_topics.lock().clone()
    }

    pub(crate) fn late_topics_alarm(&self) -> Option<Alarm> {
        let topics = self.late_topics();
        let (first, others) = topics.split_first()?;
        let mut cause =
            format!("topic {first} has joined the plan after the producer cutover, and is not mirrored");
        if !others.is_empty() {
            cause.push_str(&format!(" (and {} more)", others.len()));
        }
        let fix = Fix::with(FixAction::RollbackProducers.of(&self.mirror.link), |command| {
            format!(
                "run {command}, so that the link adds the topic, and cut the producers over again; or remove the topic from \
                 the plan, and link it as another family"
            )
        });
        Some(Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).named("new topics"))
    }

    /// The settings in which the sides differ now, and which the source keeps when producers have moved.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn settings_left(&self) -> Result<Vec<String>, LinkerError> {
        let topics = self.context.mirrored();
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        let mut left = Vec::new();
        for (name, Described { source, target }) in self.configs.describe_configs(&names).await? {
            left.extend(wanted_back(&source, &target).keys().map(|key| setting(&name, key)));
        }
        Ok(left)
    }

    /// A service on a copy of the store has the same term. After its producer rollback, it mirrors each record
    /// that this service writes back, so the records would circulate.
    fn halt_if_rolled_back(&self, moved: &ProducersMove, topics: &[LinkTopicState]) {
        let known_ms = moved.since_ms + (CHECKS_UNTIL_KNOWN * self.mirror.limits.topic_check_ms) as i64;
        if self.mirror.env.now_ms() < known_ms || !topics.iter().any(|it| it.writes == Some(Writes::Source)) {
            return;
        }
        let reason = "the producers write to the source, but this service has no record of their rollback";
        let fix = "stop this service, use the one that has rolled them back, and check the topics for duplicates; \
                   if its store is lost, see docs/guides/disaster-recovery.md#the-services-store-is-lost";
        for placed in self.mirror.partitions() {
            self.mirror.halt_until_restart(&placed.replicator, reason.into(), fix.into());
        }
    }

    /// Reports to the target which records it may delete, and repeats the target's DeleteRecords requests on
    /// the source.
    async fn delete_at_source(
        &self,
        moved: &ProducersMove,
        found: &mut BTreeSet<Difference>,
        problems: &mut Vec<TopicProblem>,
    ) -> Result<(), LinkerError> {
        let ends = self.mirror.partitions().into_iter().map(|placed| {
            let TopicPartition { topic, partition } = placed.replicator.id.clone();
            PartitionEnd { topic, partition, offset: placed.replicator.positions().mirrored_to(Side::Target) }
        });
        let (link, topics, op) =
            (self.mirror.link.clone(), moved.topics.clone(), TopicsOp::WrittenBack { ends: ends.collect() });
        let request = LinkTopicsRequest { link, topics, op, check_forwarding: None };
        let state = self.mirror.target.link_topics(&request).await;
        let state = state.map_err(LinkerError::cluster(Side::Target, "query the deleted offsets"))?;
        self.halt_if_rolled_back(moved, &state.topics);
        let deleted = state.topics.iter().flat_map(|topic| {
            let each = topic.deleted_before.iter().enumerate();
            each.map(|(index, before)| (TopicPartition::new(topic.topic.as_str(), index as i32), *before))
        });
        let deleted = Vec::from_iter(deleted);
        for (id, error) in Box::pin(self.retention.follow_target_deletions(deleted, found)).await? {
            problems.push(TopicProblem::new(&id.topic, error));
        }
        Ok(())
    }
}

fn gone(family: &str, name: &str) -> TopicProblem {
    let error = LinkerError::Answer {
        side: Side::Source,
        problem: format!(
            "topic {name} was deleted or is not visible; its producers write to the target and cannot be rolled back"
        ),
        fix: format!(
            "wait if the source has just started; otherwise grant the service Describe on the topic, or end the \
             migration with `towpath complete {}`",
            shell_word(family)
        ),
    };
    TopicProblem::new(name, error)
}
