//! The offsets at which a group resumes in a failover, and its switch on the target.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::route::{TargetGroup, forwarded, from_wire, positions_of, target_offsets};
use towpath_plans::failover::FailedOverGroup;
use towpath_plans::model::{GroupPlan, Uncommitted};
use towpath_plans::transition::{FinalPosition, GroupMove, GroupState, MoveKind, Origin, Position, Route};
use towpath_wire::client::TopicPartition;

use super::decision::{Decision, TargetLog, TargetLogs};

impl Decision<'_> {
    /// Each log in `logs` ends at its boundary.
    pub(super) async fn read_group(
        &self,
        group: &GroupPlan,
        logs: &TargetLogs,
    ) -> Result<FailedOverGroup, LinkerError> {
        let family = &self.record.linked.plan.family;
        let record = self.record.group(&group.name);
        // The producers' entry of a joint move has the final offsets before the group's own entry does.
        let decided = self.record.producers.as_ref().and_then(|it| it.decided(&record, record.since_ms));
        let record = decided.unwrap_or(record);
        let on_target = TargetGroup::new(self.target.client.clone(), self.features, None, family, group);
        let state = on_target.describe().await?;
        let mut offsets: BTreeMap<TopicPartition, Position> = BTreeMap::new();
        for synced in positions_of(&state) {
            offsets.insert(TopicPartition::new(synced.topic.as_str(), synced.partition), synced);
        }
        let on_source = self.source.committed.get(&group.name);
        // Only the synced offsets of a group with outputs are known not to be ahead of its mirrored output.
        if self.source.obstacle.is_some() && group.writes.is_empty() && !group.is_application() {
            for committed in on_source.into_iter().flatten().filter(|at| at.offset >= 0) {
                let id = TopicPartition::new(committed.topic.as_str(), committed.partition);
                if let Some(offset) = self.target_offset(&id, committed.offset)
                    && offsets.get(&id).is_none_or(|synced| synced.offset != offset)
                {
                    offsets.insert(id, Position { offset, metadata: None, ..committed.clone() });
                }
            }
        }
        let mut topics = BTreeSet::from_iter(offsets.keys().map(|id| id.topic.clone()));
        topics.extend(state.members.iter().chain(forwarded(&state)).flat_map(|member| member.topics.clone()));
        topics.extend(self.source.subscriptions.get(&group.name).into_iter().flatten().cloned());
        // The broker does not know the subscriptions of forwarded members. Without any offset, they could skip records.
        if topics.is_empty() && !forwarded(&state).is_empty() {
            topics
                .extend(logs.keys().map(|id| id.topic.clone()).filter(|topic| !group.writes.contains(topic)));
        }
        let mut resumed = Vec::new();
        for (id, log) in
            logs.iter().filter(|(id, _)| topics.contains(&id.topic) && !is_on_target(&record, id))
        {
            resumed.extend(self.resumed_at(id, *log, offsets.remove(id), group.uncommitted));
        }
        // The source's offsets were final when this cutover was interrupted.
        if (record.state, record.verb) == (GroupState::Recorded, Some(MoveKind::Cutover)) {
            resumed.extend(record.finals.iter().filter(|at| record.moves(at.partition)).cloned());
        }
        let mut recounted = 0;
        for at in &resumed {
            if let Some(log) = logs.get(&TopicPartition::new(at.topic.as_str(), at.partition)) {
                recounted += u64::try_from(log.end - at.target_offset).unwrap_or(0);
            }
        }
        let mut failed_over = FailedOverGroup {
            recounted_offsets_max: group.is_application().then_some(recounted),
            group: group.name.clone(),
            resumed,
            share_before: if record.may_read_at_target() {
                record.share_before.or(record.share)
            } else {
                None
            },
            target_members: (state.members.len() + forwarded(&state).len()) as u32 + state.held_fetchers,
            repeated_offsets: None,
            is_held: false,
        };
        failed_over.repeated_offsets = on_source.map(|committed| failed_over.offsets_behind(committed));
        Ok(failed_over)
    }

    fn resumed_at(
        &self,
        id: &TopicPartition,
        log: TargetLog,
        committed: Option<Position>,
        uncommitted: Uncommitted,
    ) -> Option<FinalPosition> {
        let (target_offset, origin) = match (&committed, uncommitted) {
            (Some(committed), _) => (committed.offset.min(log.end), Origin::Committed),
            (None, Uncommitted::NoPosition) => return None,
            (None, Uncommitted::Latest) => (log.end, Origin::Latest),
            // A failover cannot wait for a decision, and redelivers records instead of skipping them.
            (None, Uncommitted::Earliest | Uncommitted::Ask) => (log.start, Origin::Earliest),
        };
        let mapping = self.maps.get(id).or_else(|| self.used_maps.get(id).cloned());
        Some(FinalPosition {
            topic: id.topic.clone(),
            partition: id.partition,
            source_offset: mapping
                .map_or(target_offset, |it| it.lock().next_counterpart(Side::Target, target_offset)),
            target_offset,
            origin,
            metadata: committed.filter(|at| at.offset == target_offset).and_then(|at| at.metadata),
            repeated_offsets: None,
            metadata_only_on: None,
        })
    }

    /// Translates a committed offset of the source. `None` if another family has the partition's offset map.
    fn target_offset(&self, id: &TopicPartition, offset: i64) -> Option<i64> {
        if !self.record.topics.contains_key(&id.topic) {
            return None;
        }
        let is_mirrored_identically = self.features.keeps_offsets && self.moves_producers();
        let Some(mapping) = self.maps.get(id) else { return is_mirrored_identically.then_some(offset) };
        let mapping = mapping.lock();
        let offset = if is_mirrored_identically { offset } else { offset.min(mapping.end().source) };
        Some(mapping.position(Side::Source, offset))
    }
}

/// Whether the target has the group's own offset of this partition, or will get its final offset.
fn is_on_target(record: &GroupMove, id: &TopicPartition) -> bool {
    let is_final = record.state == GroupState::Recorded && record.moves(id.partition);
    record.may_read_at_target() && (record.is_of_target(id.partition) || is_final)
}

/// Lets the group consume all partitions on the target. A repeated call does not rewind the group.
pub(super) async fn switch_group(
    record: &FamilyRecord,
    group: &FailedOverGroup,
    target: &Cluster,
    features: TargetFeatures,
) -> Result<(), LinkerError> {
    let plan = &record.linked.plan;
    let Some(planned) = plan.group(&group.group) else { return Ok(()) };
    let planned = record.linked.moved_as(planned);
    let on_target = TargetGroup::new(target.client.clone(), features, None, &plan.family, &planned);
    // From this record, a Kafka target's route is restored as after a crash in an ordinary cutover.
    let switching = GroupMove {
        state: GroupState::Recorded,
        verb: Some(MoveKind::Cutover),
        finals: group.resumed.clone(),
        share_before: group.share_before,
        ..record.group(&group.group)
    };
    let state = on_target.declare(&switching).await?;
    let route = state.route.map_or(Route::Source, from_wire);
    let is_shared = if features.routes_groups { state.share.is_some() } else { on_target.is_shared() };
    if route != Route::Target || is_shared {
        on_target.switch(&switching, route, Route::Target, target_offsets(&group.resumed)).await?;
    }
    Ok(())
}
