//! Reports the changes of a group's committed offsets that copying does not follow, and finds the copies that
//! must be written again. [`towpath_plans::offset_copies`] decides. A request is sent only after such a change.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::alarms::Alarm;
use towpath_plans::changes::{Change, Phase, alarm_kind};
use towpath_plans::offset_copies::{OffsetChange, OffsetHistory, PolledOffsets};
use towpath_plans::transition::Position;
use towpath_wire::client::TopicPartition;
use uuid::Uuid;

use super::copy_refresh::is_on_target;
use crate::moves::group::LinkedGroup;

/// The maximum number of partitions that an alarm lists.
const NAMED_MAX: usize = 8;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

pub(super) fn offsets_of(positions: Vec<Position>) -> Offsets {
    positions.into_iter().map(|at| (TopicPartition::new(at.topic, at.partition), at.offset)).collect()
}

/// See [`PolledOffsets`].
pub(super) struct OffsetsPoll {
    pub active_side: Side,
    pub active: Offsets,
    pub copies: Offsets,
    pub written: Offsets,
}

/// The copies in one direction.
#[derive(Default)]
pub(super) struct CopyWatch {
    /// The attempt to which `histories` belong. A move writes offsets itself.
    attempt: u64,
    histories: BTreeMap<LinkedPartition, OffsetHistory>,
}

/// A partition with the topic IDs that the link mirrors between. An ID is nil where it is unknown.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LinkedPartition {
    id: TopicPartition,
    source_topic_id: Uuid,
    target_topic_id: Uuid,
}

impl LinkedPartition {
    fn of(replicator: &Replicator) -> LinkedPartition {
        let source_topic_id = replicator.source_topic_id();
        let target_topic_id = match replicator.mapping() {
            Some(mapping) => Uuid::from_bytes(mapping.lock().incarnation().target.0),
            None => Uuid::nil(),
        };
        LinkedPartition { id: replicator.id.clone(), source_topic_id, target_topic_id }
    }
}

impl CopyWatch {
    /// Returns the partitions whose copies must be written again.
    ///
    /// # Errors
    /// A cluster does not report its topics. The next poll finds the changes again.
    pub(super) async fn observe(
        &mut self,
        group: &LinkedGroup,
        poll: OffsetsPoll,
    ) -> Result<Vec<TopicPartition>, LinkerError> {
        let changes = self.changes(group, &poll);
        let mut topics: BTreeMap<(Side, String), Option<Uuid>> = BTreeMap::new();
        let mut deleted = Vec::new();
        let mut changed_copies = Vec::new();
        let mut rewritten = Vec::new();
        for (partition, change) in &changes {
            let id = &partition.id;
            let is_active = matches!(change, OffsetChange::DeletedOnActiveSide { .. });
            let side = if is_active { poll.active_side } else { poll.active_side.other() };
            let key = (side, id.topic.clone());
            let found = match topics.get(&key).copied() {
                Some(known) => known,
                None => topic_id(group, side, &id.topic).await?,
            };
            topics.insert(key, found);
            // The offsets of a deleted topic are gone with it, and do not belong to a new topic of that name.
            let linked =
                if side == Side::Source { partition.source_topic_id } else { partition.target_topic_id };
            let is_linked = found.is_some_and(|found| found.is_nil() || linked.is_nil() || found == linked);
            if !is_linked {
                continue;
            }
            // The bundled broker lets no client change the copies.
            let is_protected = side == Side::Target && group.link.mirror.features.routes_groups;
            match change {
                OffsetChange::DeletedOnActiveSide { last } => deleted.push(format!("{id} at offset {last}")),
                OffsetChange::CopyDeleted | OffsetChange::CopyOverwritten if !is_protected => {
                    changed_copies.push(id.to_string());
                    rewritten.push(id.clone());
                }
                OffsetChange::CopyDeleted | OffsetChange::CopyOverwritten | OffsetChange::CopyOutdated => {
                    rewritten.push(id.clone());
                }
            }
        }
        for (partition, _) in &changes {
            if let Some(history) = self.histories.get_mut(partition) {
                history.settle();
            }
        }
        if !deleted.is_empty() {
            group.findings.raise_first(deletion_alarm(group, poll.active_side, &deleted));
        }
        if !changed_copies.is_empty() {
            group.findings.raise(copy_alarm(group, poll.active_side, &changed_copies));
        }
        Ok(rewritten)
    }

    fn changes(&mut self, group: &LinkedGroup, poll: &OffsetsPoll) -> Vec<(LinkedPartition, OffsetChange)> {
        let record = group.record();
        let mut earlier = std::mem::take(&mut self.histories);
        if std::mem::replace(&mut self.attempt, record.attempt) != record.attempt {
            earlier.clear();
        }
        let is_active_on_target = poll.active_side == Side::Target;
        let ids: BTreeSet<&TopicPartition> = poll.active.keys().chain(poll.copies.keys()).collect();
        let mut changes = Vec::new();
        for id in ids.into_iter().filter(|id| is_on_target(&record, id) == is_active_on_target) {
            let Some(placed) = group.topics.placed(id) else { continue };
            let partition = LinkedPartition::of(&placed.replicator);
            let mut history = earlier.remove(&partition).unwrap_or_default();
            let change = history.observe(PolledOffsets {
                active: poll.active.get(id).copied(),
                copy: poll.copies.get(id).copied(),
                written: poll.written.get(id).copied(),
            });
            match change {
                // `source_side` compares commits on the source with the journal, and reports them itself.
                Some(OffsetChange::CopyOverwritten) if is_active_on_target => {}
                Some(change) => changes.push((partition.clone(), change)),
                None => {}
            }
            self.histories.insert(partition, history);
        }
        changes
    }
}

fn cluster(group: &LinkedGroup, side: Side) -> &Cluster {
    match side {
        Side::Source => &group.link.source,
        Side::Target => &group.link.target,
    }
}

/// `None` if the cluster has no such topic, or hides it and therefore its offsets.
async fn topic_id(group: &LinkedGroup, side: Side, topic: &str) -> Result<Option<Uuid>, LinkerError> {
    let metadata = cluster(group, side).client.metadata(&[topic]).await;
    let metadata = metadata.map_err(LinkerError::cluster(side, format!("describe topic {topic}")))?;
    Ok(metadata.topics.get(topic).filter(|found| found.error.is_none()).map(|found| found.topic_id))
}

fn deletion_alarm(group: &LinkedGroup, active_side: Side, deleted: &[String]) -> Alarm {
    let (active, inactive) = (&cluster(group, active_side).name, &cluster(group, active_side.other()).name);
    let cause = format!(
        "committed offsets were deleted or have expired on {active}, and {inactive} keeps their copies: {}",
        listed(deleted)
    );
    let until_next_commit = match active_side {
        Side::Source => "a cutover ignores the copies, and applies the plan's `uncommitted`",
        Side::Target => "a rollback resumes at the copies",
    };
    let fix = format!(
        "set the offsets at which the group must resume on {active}, with `kafka-consumer-groups.sh \
         --reset-offsets`, or let its consumers commit there; until then, {until_next_commit}"
    );
    let kind = alarm_kind(Change::OffsetsDeleted, active_side, Phase::of_group_on(active_side));
    Alarm::new(kind, cause, fix).of_cluster(active)
}

fn copy_alarm(group: &LinkedGroup, active_side: Side, changed: &[String]) -> Alarm {
    let (active, inactive) = (&cluster(group, active_side).name, &cluster(group, active_side.other()).name);
    let cause = format!(
        "committed offsets were changed or deleted on {inactive}, where the group is inactive, so they are copied \
         from {active} again: {}",
        listed(changed)
    );
    let fix = format!(
        "if the change was intended, repeat it on {active}; otherwise stop the client that commits on {inactive}"
    );
    // `source_side` reports the commits on an inactive source.
    let change = if active_side == Side::Source { Change::OffsetsAltered } else { Change::OffsetsDeleted };
    Alarm::new(alarm_kind(change, active_side.other(), Phase::of_group_on(active_side)), cause, fix)
        .of_cluster(inactive)
}

fn listed(partitions: &[String]) -> String {
    let (named, others) = partitions.split_at(partitions.len().min(NAMED_MAX));
    match others.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
