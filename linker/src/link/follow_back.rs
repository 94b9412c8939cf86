//! After the producer cutover, keeps the source in sync with the target: finds the source's leaders, and
//! applies added partitions, config changes and record deletions to the source.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::Difference;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::shell_word;
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::{ConfigChange, create_partitions, describe_topic_configs};
use towpath_wire::client::{ClusterMetadata, TopicMetadata, TopicPartition};
use towpath_wire::private::{LinkTopicsRequest, PartitionEnd, TopicsOp};

use super::follow::{Follow, Selected, TopicProblem};
use super::retention::deletes_more;
use super::settings::{Configs, suspended, unclean_elections, wanted_back};

impl Follow {
    /// Records that the producers have moved, or are about to move.
    pub fn set_moved(&self, moved: ProducersMove) {
        *self.moved.lock() = Some(moved);
    }

    /// Compares both clusters once.
    ///
    /// # Errors
    /// A cluster does not respond, or a topic is gone. Of several problems the first is returned.
    pub(super) async fn sync_from_target(&self) -> Result<(), LinkerError> {
        let moved = self.moved.lock().clone();
        let mut names: BTreeSet<String> = self.mirrored();
        names.extend(moved.iter().flat_map(|moved| moved.topics.iter().cloned()));
        // Producers are still at the source for a while, where their owners may add topics and partitions.
        let is_both_ways = !self.mirror.features.forwards_producers;
        if is_both_ways {
            names.extend(self.selected().await?.into_iter().map(|id| id.topic));
        }
        let source = self.mirror.source.metadata(&Vec::from_iter(&names)).await;
        let source = source.map_err(LinkerError::cluster(Side::Source, "look up topics"))?;
        self.check_source(&source)?;
        let mut selected: Selected<'_> =
            source.topics.iter().filter(|(_, topic)| topic.error.is_none()).collect();
        let missing = names.iter().filter(|name| !selected.contains_key(name));
        let mut problems: Vec<TopicProblem> = missing.map(|name| gone(&self.mirror.link, name)).collect();
        let target = self.target_topics(&selected).await?;
        for (name, foreign) in self.foreign(&selected, &target).await? {
            selected.remove(&name);
            problems.push(TopicProblem::new(&name, foreign));
        }
        self.place(&selected).await?;
        let mut found = BTreeSet::new();
        self.compare_replicas(&selected, &target, &mut found);
        for (name, topic) in &selected {
            self.extend_source(name, topic, &target, &mut found).await;
            if is_both_ways
                && let Err(error) = self.ensure_topic(name, topic, target.topics.get(*name), &mut found).await
            {
                problems.push(TopicProblem::new(name, error));
            }
        }
        if let Some(moved) = moved.filter(|_| !selected.is_empty()) {
            self.follow_settings(&selected, &moved.settings_left, &mut found).await?;
            // A Kafka cluster does not report whether DeleteRecords or retention advanced a log start offset.
            if self.mirror.features.has_mirror_topics {
                self.delete_at_source(&moved, &mut found, &mut problems).await?;
            }
        }
        self.set_findings(found, problems, &source)
    }

    /// Adds the partitions that were added on the target to the source, so that their records can be written
    /// back.
    async fn extend_source(
        &self,
        name: &str,
        topic: &TopicMetadata,
        target: &ClusterMetadata,
        found: &mut BTreeSet<Difference>,
    ) {
        let (held, wanted) =
            (topic.partitions.len(), target.topics.get(name).map_or(0, |topic| topic.partitions.len()));
        if held >= wanted {
            return;
        }
        let request = |client| async move { create_partitions(&client, name, wanted as i32).await };
        let outcome = match self.source_mutations.send(&self.mirror.source, request).await {
            Ok(()) => {
                // The next comparison finds the leaders of the new partitions.
                self.mirror.placement_stale();
                "partitions added on the source".to_owned()
            }
            Err(error) => format!("rejected by the source: {error}"),
        };
        self.differ(found, name, format!("partitions: source {held}, target {wanted}"), &outcome);
    }

    /// Copies config changes since the producer cutover to the source, unless they delete records. Restores
    /// the suspended timestamp bounds and the removed overrides on the target.
    async fn follow_settings(
        &self,
        selected: &Selected<'_>,
        left: &[String],
        found: &mut BTreeSet<Difference>,
    ) -> Result<(), LinkerError> {
        let (source, mut target) = self.settings_of(selected.keys().map(|name| name.as_str())).await?;
        for (name, source) in source {
            let Some(target) = target.remove(&name) else { continue };
            if let Some((what, warning)) = unclean_elections(self.mirror.features, &target) {
                self.differ(found, &name, what, &warning);
            }
            let due = suspended(&source, &target).into_iter().map(|(key, value)| {
                (Some(format!("{key}: source {value}, target no limit")), ConfigChange::Set(key, value))
            });
            self.change_configs(&name, due.collect(), found).await;
            let is_copied_back = |key: &str| !left.contains(&setting(&name, key));
            let removed =
                self.retention.observe(&name, &source, &target, is_copied_back, self.mirror.env.elapsed());
            let mut restored = Vec::new();
            for (key, value) in &removed {
                let what = format!("{key}: source {value}, removed on the target");
                restored.push((Some(what), ConfigChange::Set(key.clone(), value.clone())));
            }
            self.change_configs(&name, restored, found).await;
            for (key, value) in wanted_back(&source, &target) {
                if !is_copied_back(&key) || removed.contains_key(&key) {
                    continue;
                }
                let there = source.get(&key).and_then(|config| config.value.as_deref()).unwrap_or("unset");
                let what = format!("{key}: source {there}, target {}", value.as_deref().unwrap_or("default"));
                if deletes_more(&key, &source, &target) {
                    self.differ(
                        found,
                        &name,
                        what,
                        "not copied: the source keeps its records for a rollback",
                    );
                    continue;
                }
                let change = match value {
                    Some(value) => ConfigChange::Set(key, value),
                    None => ConfigChange::Unset(key),
                };
                let outcome = match self.change_config(Side::Source, &name, &change).await {
                    Ok(()) => "set on the source".to_owned(),
                    Err(error) => format!("rejected by the source: {error}"),
                };
                self.differ(found, &name, what, &outcome);
            }
        }
        Ok(())
    }

    /// The configs with which the target keeps fewer records than the source, from a new description of both
    /// sides.
    pub async fn retention_problems(&self) -> Vec<LinkerError> {
        if self.mirror.origin() == Side::Target {
            let topics = self.mirrored();
            let (source, target) = match self.settings_of(topics.iter().map(String::as_str)).await {
                Ok(described) => described,
                Err(error) => return vec![error],
            };
            let left = self.moved.lock().as_ref().map(|it| it.settings_left.clone()).unwrap_or_default();
            for (name, source) in &source {
                let Some(target) = target.get(name) else { continue };
                let is_copied_back = |key: &str| !left.contains(&setting(name, key));
                self.retention.observe(name, source, target, is_copied_back, self.mirror.env.elapsed());
            }
        }
        let alarms = self.retention.alarms(self.mirror.env.elapsed());
        alarms.into_iter().map(|alarm| LinkerError::refused(alarm.cause, alarm.fix.text)).collect()
    }

    /// The settings in which the sides differ now, and which the source keeps when producers have moved.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn settings_left(&self) -> Result<Vec<String>, LinkerError> {
        let topics = self.mirrored();
        let (source, target) = self.settings_of(topics.iter().map(String::as_str)).await?;
        let each =
            source.iter().filter_map(|(name, source)| Some((name, wanted_back(source, target.get(name)?))));
        let left = each.flat_map(|(name, changes)| changes.into_keys().map(move |key| setting(name, &key)));
        Ok(left.collect())
    }

    async fn settings_of(
        &self,
        topics: impl Iterator<Item = &str>,
    ) -> Result<(BTreeMap<String, Configs>, BTreeMap<String, Configs>), LinkerError> {
        let topics: Vec<&str> = topics.collect();
        let described = async |side| {
            let configs = describe_topic_configs(self.mirror.client(side), &topics).await;
            let configs = configs.map_err(LinkerError::cluster(side, "describe topic configs"))?;
            Ok::<_, LinkerError>(
                configs.into_iter().filter_map(|(name, configs)| Some((name, configs.ok()?))).collect(),
            )
        };
        Ok((described(Side::Source).await?, described(Side::Target).await?))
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
        let deleted = state.topics.iter().flat_map(|topic| {
            let each = topic.deleted_before.iter().enumerate();
            each.map(|(index, before)| (TopicPartition::new(topic.topic.as_str(), index as i32), *before))
        });
        let mut due = Vec::new();
        for (id, before) in deleted {
            // DeleteRecords removes a prefix of the log, which would include the only copy of the omitted
            // records.
            match self.mirror.partition(&id).and_then(|placed| placed.replicator.omitted_from(0)) {
                None => due.push((id, before)),
                Some(omitted) if before > omitted.end => self.differ(
                    found,
                    &id.topic,
                    "the source has records that the target has deleted".into(),
                    "kept, because the records before the plan's start would be deleted too; to delete both, run \
                     kafka-delete-records.sh on the source",
                ),
                Some(_) => {}
            }
        }
        for (id, error) in self.delete_at(Side::Source, due).await? {
            problems.push(TopicProblem::new(&id.topic, error));
        }
        Ok(())
    }
}

pub(super) fn setting(topic: &str, key: &str) -> String {
    format!("{topic} {key}")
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
