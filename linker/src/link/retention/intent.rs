//! Observes what [`RetentionIntent`] needs at each comparison.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::error::Side;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::changes::{RetentionConfig, RetentionIntent, RetentionObserved, SourcePeriod};
use towpath_plans::removal::retention_configs;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{ConfigSource, OffsetSpec, list_offsets};

use super::Retention;
use super::broker_defaults::{Inherited, Leaders, inherits_new_value};
use super::purges::deleted_on_source;
use super::retained::limit;
use crate::link::agreements::Intents;
use crate::link::configs::settings::{Configs, are_set_by_link, value};
use crate::link::configs::sync::Described;
use crate::link::context::{Selected, partitions};

impl Retention {
    /// Also corrects the source's inherited values in `described`.
    pub(crate) async fn update_intents(
        &self,
        selected: &Selected<'_>,
        described: &mut BTreeMap<String, Described>,
        intents: &mut Intents,
    ) {
        let mut leaders = Leaders::of(&self.mirror.source);
        let mut incomplete = BTreeSet::new();
        let mut unfollowed = Vec::new();
        for (name, intent) in intents.iter() {
            let (Some(topic), Some(Described { source, target })) =
                (selected.get(name), described.get_mut(name))
            else {
                continue;
            };
            let target = &*target;
            let known = |key: &str| intent.last_on_source(key).or(value(target, key));
            let period = self.source_period(name);
            let is_unfollowed = period.is_some() && !intent.follows_source(period);
            if is_unfollowed {
                unfollowed.extend(partitions(name, topic));
            }
            // One broker's retention may have been shortened while the source was inactive.
            let is_rolled_back =
                is_unfollowed && !intent.is_same_period(period) && self.last_move_of(name).is_some();
            if is_rolled_back || inherits_new_value(source, known) {
                let inherited = leaders.confirm(name, topic, source, known).await;
                if is_rolled_back && inherited == Inherited::Uncertain {
                    incomplete.insert(name.clone());
                }
            }
        }
        let mut only_on_target = self.only_on_target_before(unfollowed, &mut incomplete).await;
        for (name, intent) in intents {
            let Some(both @ Described { source, target }) = described.get(name) else { continue };
            let configs = retention_configs().filter_map(|key| {
                Some(RetentionConfig {
                    key,
                    source: value(source, key)?,
                    target: value(target, key)?,
                    is_overridden_on_target: target.get(key)?.source == ConfigSource::Resource,
                })
            });
            let is_empty = |topic| partitions(name, topic).iter().all(|id| self.is_empty_on_target(id));
            let is_new_copy = intent.is_new()
                && self.last_move_of(name).is_none()
                && (!are_set_by_link(target) || selected.get(name).copied().is_some_and(is_empty));
            intent.forget_gone(|partition| {
                self.retained_from(&TopicPartition::new(name.as_str(), partition), both)
            });
            intent.observe(RetentionObserved {
                period: if incomplete.contains(name) { None } else { self.source_period(name) },
                phase: self.context.phase(),
                is_new_copy,
                configs: configs.collect(),
                only_on_target_before: only_on_target.remove(name).unwrap_or_default(),
            });
        }
    }

    /// Reads the topic's intent as of the last comparison.
    pub(super) fn with_intent<T>(&self, topic: &str, read: impl FnOnce(&RetentionIntent) -> T) -> Option<T> {
        self.context.agreed.with(|agreed| agreed.get(topic)?.retention.as_ref().map(read))
    }

    fn retained_from(&self, id: &TopicPartition, described: &Described) -> i64 {
        let log_start =
            self.mirror.partition(id).map_or(0, |placed| placed.replicator.positions().target_log_start);
        let Some(examined) = self.purges.of(id) else { return log_start };
        // The examination is that of the previous comparison, and the retention may have been extended since.
        let retains_longer = |configs: &Configs| {
            let retention_ms = limit("retention.ms", |key| value(configs, key));
            retention_ms.unwrap_or(i64::MAX) > examined.retention_ms.unwrap_or(i64::MAX)
        };
        if examined.is_stale || retains_longer(&described.source) || retains_longer(&described.target) {
            return log_start;
        }
        examined.retained.start.max(log_start)
    }

    fn is_empty_on_target(&self, id: &TopicPartition) -> bool {
        let placed = self.mirror.partition(id).filter(|placed| !has_unread_tail(&placed.replicator));
        let log = placed.map(|placed| placed.replicator.positions().of(Side::Target));
        log.is_some_and(|log| log.start >= log.end)
    }

    /// The number of the last producer move, if the topic was part of it.
    fn last_move_of(&self, topic: &str) -> Option<u64> {
        let moved = self.context.moved.lock();
        let moved = moved.as_ref()?;
        moved.topics.iter().any(|name| name == topic).then_some(moved.attempt)
    }

    pub(super) fn source_period(&self, topic: &str) -> Option<SourcePeriod> {
        match self.mirror.origin() {
            Side::Source => {
                Some(self.last_move_of(topic).map_or(SourcePeriod::BEFORE_ANY_MOVE, SourcePeriod))
            }
            Side::Target => None,
        }
    }

    /// Lists the source's log start offsets, because those of the mirror can be older than a rollback. Adds the
    /// topics with a partition that cannot be observed to `incomplete`.
    async fn only_on_target_before(
        &self,
        partitions: Vec<TopicPartition>,
        incomplete: &mut BTreeSet<String>,
    ) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut replicators = Vec::new();
        for id in partitions {
            let Some(placed) = self.mirror.partition(&id) else {
                incomplete.insert(id.topic);
                continue;
            };
            if has_unread_tail(&placed.replicator) {
                incomplete.insert(id.topic);
            }
            let log = placed.replicator.positions().of(Side::Target);
            if log.start < log.end {
                replicators.push(placed.replicator);
            }
        }
        let mut by_topic: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        if replicators.is_empty() {
            return by_topic;
        }
        let ids = Vec::from_iter(replicators.iter().map(|replicator| replicator.id.clone()));
        let starts = list_offsets(&self.mirror.source, &ids, OffsetSpec::Earliest).await.unwrap_or_default();
        for replicator in replicators {
            let id = &replicator.id;
            let offsets = if let Some(Ok(start)) = starts.get(id) {
                replicator.starts_at(Side::Source, start.offset);
                deleted_on_source(&replicator, start.offset)
            } else {
                incomplete.insert(id.topic.clone());
                let log = replicator.positions().of(Side::Target);
                log.start..log.end
            };
            if !offsets.is_empty() {
                by_topic.entry(id.topic.clone()).or_default().insert(id.partition, offsets.end);
            }
        }
        by_topic
    }
}

/// Whether the target may have records after its known log end offset. A link starts at the end of the saved offset
/// map, which lacks the last seconds.
fn has_unread_tail(replicator: &Replicator) -> bool {
    replicator.mapping().is_some_and(|mapping| {
        let mapping = mapping.lock();
        mapping.flight().is_unknown && mapping.author(Side::Target).is_some()
    })
}
