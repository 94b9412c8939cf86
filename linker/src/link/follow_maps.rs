//! Attaches offset maps to partitions, and trims the maps. On a Kafka target the maps also identify the
//! link's topics, because Kafka has no topic config to mark them.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::committed;
use towpath_linker_mirror::maps::{Both, Maps, OffsetMapping, incarnation};
use towpath_linker_mirror::replicator::{HaltKind, Replicator};
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::{OffsetSpec, delete_records};
use towpath_wire::client::{Client, ClusterMetadata, TopicMetadata, TopicPartition};
use uuid::Uuid;

use super::adopt::{Content, content};
use super::follow::Follow;

/// Why the link cannot mirror `partitions` partitions into an existing topic of a Kafka target. `None` if the
/// topic is empty, or already this link's mirror.
///
/// # Errors
/// The target does not respond.
pub async fn occupied(
    target: &Client,
    maps: &Maps,
    name: &str,
    topic: &TopicMetadata,
    partitions: usize,
) -> Result<Option<String>, LinkerError> {
    if topic.error.is_some() || maps.source_of(name, topic.topic_id).is_some() {
        return Ok(None);
    }
    if topic.partitions.len() > partitions {
        return Ok(Some(format!(
            "a topic with {} partitions, while the source has {partitions}",
            topic.partitions.len()
        )));
    }
    Ok((content(target, name, topic).await? == Content::Records)
        .then(|| "an ordinary topic with records".to_owned()))
}

impl Follow {
    /// Gives a new replicator the map that its partition has, or a new one if it needs one.
    pub(super) fn attach_map(&self, replicator: &Replicator, target_id: Uuid) {
        let (mirror, id) = (&self.mirror, &replicator.id);
        let ids = incarnation(replicator.source_topic_id(), target_id);
        // The map may be that of a cancelled link, whose topic has been deleted on the target since.
        let has_moved = self.moved.lock().is_some();
        let known =
            mirror.maps.get(id).filter(|known| has_moved || known.lock().incarnation().target == ids.target);
        if known.is_none() && !mirror.produces() {
            return;
        }
        let had_map = |moved: &ProducersMove| {
            moved.topics.contains(&id.topic)
                && moved.ends.iter().any(|end| (&end.topic, end.partition) == (&id.topic, id.partition))
        };
        if known.is_none() && self.moved.lock().as_ref().is_some_and(had_map) {
            // With a new offset map, every record would be written twice.
            let reason = format!("{id}: the offset map is missing from the object store");
            let fix =
                format!("restore linker/maps/{} in the object store, and restart the service", mirror.link);
            return mirror.halt_until_restart(replicator, reason, fix);
        }
        let mut start = Both { source: replicator.start, target: 0 };
        start[mirror.origin().other()] = replicator.positions().copy().start;
        let mapping = replicator.attach_mapping(|| {
            known.unwrap_or_else(|| mirror.maps.insert(id, OffsetMapping::new(ids, start)))
        });
        if mirror.produces() {
            let mapping = &mut *mapping.lock();
            mirror.align(id, mapping);
            replicator.turn(mirror.direction(), mapping, 0);
            mirror.mark_outcome_unknown(replicator, mapping);
        }
    }

    /// Remembers the IDs of a new topic, and halts a partition whose map is about an earlier topic of the target.
    pub(super) fn check_map(&self, replicator: &Replicator, target_id: Uuid) {
        let mapped =
            replicator.mapping().map(|mapping| Uuid::from_bytes(mapping.lock().incarnation().target.0));
        self.linked.note_mirrored(
            &replicator.id.topic,
            replicator.source_topic_id(),
            mapped.unwrap_or(target_id),
        );
        if mapped.is_some_and(|mapped| !mapped.is_nil() && mapped != target_id) {
            let reason =
                format!("topic {} was deleted on the target while it was linked", replicator.id.topic);
            self.mirror.halt_permanently(replicator, HaltKind::CopyDamaged, reason);
        }
    }

    /// Records in the offset maps that both sides have identical offsets up to `ends`.
    pub fn map_identical(&self, ends: &BTreeMap<TopicPartition, i64>, target: &ClusterMetadata) {
        for (id, end) in ends {
            let (Some(placed), Some(topic)) = (self.mirror.partition(id), target.topics.get(&id.topic))
            else {
                continue;
            };
            let ids = incarnation(placed.replicator.source_topic_id(), topic.topic_id);
            let mapping = placed
                .replicator
                .attach_mapping(|| self.mirror.maps.insert(id, OffsetMapping::new(ids, Both::default())));
            mapping.lock().identical_through(*end);
        }
    }

    /// Removes the offsets that both sides have deleted from the maps.
    pub(super) async fn trim_maps(&self) -> Result<(), LinkerError> {
        let (mirror, side) = (&self.mirror, self.mirror.origin().other());
        let mut placed = mirror.partitions();
        let changes = self.linked.changes();
        placed.retain(|placed| {
            let topic = &placed.replicator.id.topic;
            placed.replicator.mapping().is_some()
                && !changes.contains(topic)
                && !self.gone_since.is_missing(topic)
        });
        if placed.is_empty() {
            return Ok(());
        }
        let ids: Vec<_> = placed.iter().map(|placed| placed.replicator.id.clone()).collect();
        let starts = offsets(mirror.client(side), side, &ids, OffsetSpec::Earliest).await?;
        let mut returned = Vec::new();
        for replicator in placed.iter().map(|placed| &placed.replicator) {
            let (Some(mapping), Some(start)) = (replicator.mapping(), starts.get(&replicator.id)) else {
                continue;
            };
            replicator.starts_at(side, *start);
            let seen = replicator.positions();
            let mut mapping = mapping.lock();
            mapping.trim(Both { source: seen.source_log_start, target: seen.target_log_start });
            // Kafka saves log start offsets once a minute, so deleted fillers can return after a crash of all
            // replicas.
            if side == Side::Target
                && mapping.keeps_offsets()
                && *start < mapping.start().target
                && replicator.halted().is_none()
            {
                returned.push((replicator.id.clone(), mapping.start().target));
            }
        }
        if !returned.is_empty() {
            delete_records(&mirror.target, &returned)
                .await
                .map_err(LinkerError::cluster(side, "delete filler records"))?;
        }
        Ok(())
    }

    /// Limits the deletions in repartition topics to the application's committed offsets on the source, where
    /// it resumes if the target is lost.
    async fn keep_unconsumed(
        &self,
        mut due: Vec<(TopicPartition, i64)>,
    ) -> Result<Vec<(TopicPartition, i64)>, LinkerError> {
        let applications: BTreeSet<String> =
            due.iter().flat_map(|(id, _)| self.mirror.repartitioned_by(&id.topic)).cloned().collect();
        let mut offsets = Vec::new();
        for application in &applications {
            offsets.push(committed(&self.mirror.source, application).await?);
        }
        due.retain_mut(|(id, before)| {
            if self.mirror.is_repartition_topic(&id.topic) {
                let consumed = offsets.iter().filter_map(|offsets| Some(offsets.get(id)?.offset)).min();
                *before = consumed.unwrap_or(0).min(*before);
            }
            *before > 0
        });
        Ok(due)
    }

    /// Deletes the records on `side` that the other side has deleted before these offsets. Returns the
    /// rejections.
    pub(super) async fn delete_at(
        &self,
        side: Side,
        deleted: Vec<(TopicPartition, i64)>,
    ) -> Result<Vec<(TopicPartition, LinkerError)>, LinkerError> {
        let due = deleted.into_iter().filter_map(|(id, before)| {
            let replicator = self.mirror.partition(&id)?.replicator;
            let mapping = replicator.mapping()?.lock();
            // The deletion must spare direct writes, and the tail that a restart reads.
            let kept = mapping.position(side.other(), before).min(mapping.saved_end()[side]);
            let before = mapping.last_counterpart(side.other(), before).min(kept);
            (before > replicator.positions().of(side).start).then_some((id, before))
        });
        let mut due: Vec<(TopicPartition, i64)> = due.collect();
        if side == Side::Source {
            due = self.keep_unconsumed(due).await?;
        }
        let due = Box::pin(self.limit_deletions(side, due)).await;
        if due.is_empty() {
            return Ok(Vec::new());
        }
        let answered = delete_records(self.mirror.client(side), &due)
            .await
            .map_err(LinkerError::cluster(side, "delete records"))?;
        let refused = answered.into_iter().filter_map(|(id, outcome)| {
            // A topic that is only compacted rejects DeleteRecords. Its log cleaner advances the log start
            // offset.
            let error = outcome.err().filter(|error| error.code() != Some(ResponseError::PolicyViolation))?;
            let what = format!("delete records of {id} that were deleted on the {}", side.other());
            Some((id, LinkerError::cluster(side, what)(error)))
        });
        Ok(refused.collect())
    }
}
