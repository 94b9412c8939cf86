//! Attaches offset maps to partitions, and trims the maps. On a Kafka target the maps also identify the
//! link's topics, because Kafka has no topic config to mark them.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::cluster::removal::remove_records;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::maps::{Both, Maps, OffsetMapping, incarnation};
use towpath_linker_mirror::partition::replicator::{HaltKind, Replicator};
use towpath_plans::removal::{Basis, Removal, authorize};
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{Client, ClusterMetadata, TopicMetadata, TopicPartition};
use uuid::Uuid;

use super::adopt::{Content, content};
use super::sync::TopicSync;
use crate::link::retention::retained::first_retained;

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

impl TopicSync {
    /// Gives a new replicator the map that its partition has, or a new one if it needs one.
    pub(super) fn attach_map(&self, replicator: &Replicator, target_id: Uuid) {
        let (mirror, id) = (&self.mirror, &replicator.id);
        let ids = incarnation(replicator.source_topic_id(), target_id);
        // The map may be that of a cancelled link, whose topic has been deleted on the target since.
        let has_moved = self.context.moved.lock().is_some();
        let known =
            mirror.maps.get(id).filter(|known| has_moved || known.lock().incarnation().target == ids.target);
        if known.is_none() && !mirror.produces() {
            return;
        }
        let had_map = |moved: &ProducersMove| {
            moved.topics.contains(&id.topic)
                && moved.ends.iter().any(|end| (&end.topic, end.partition) == (&id.topic, id.partition))
        };
        if known.is_none() && self.context.moved.lock().as_ref().is_some_and(had_map) {
            // With a new offset map, every record would be written twice.
            let reason = format!("{id}: the offset map is missing from the object store");
            let fix =
                format!("restore {} in the object store, and restart the service", mirror.maps.location());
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
                && mapping.history_end().is_none()
                && *start < mapping.start().target
                && replicator.halted().is_none()
            {
                returned.push((replicator.id.clone(), *start..mapping.start().target));
            }
        }
        let failed = || LinkerError::cluster(side, "delete filler records");
        for (id, offsets) in returned {
            // The offsets before a map can also have the records of a topic that the source has re-created.
            let before = Box::pin(first_retained(&mirror.target, &id, offsets.clone(), None))
                .await
                .map_err(failed())?;
            let removal = Removal::Records { partition: id.partition, before };
            if before > offsets.start
                && let Some(permit) = authorize(&id.topic, removal, Basis::NothingRetained { before })
            {
                remove_records(&mirror.target, &[permit]).await.map_err(failed())?;
            }
        }
        Ok(())
    }
}
