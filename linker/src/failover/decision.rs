//! Reads what a failover decides from the target and the offset maps. Changes nothing, so a dry run uses it too.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use towpath_linker_base::cluster::{Cluster, TargetFeatures, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_linker_mirror::failover::{map_last_batches, partition_of};
use towpath_linker_mirror::maps::{Maps, SharedOffsetMapping};
use towpath_plans::failover::{ATTEMPT_STEP, Boundary, Failover, FailoverChange, must_fail_over};
use towpath_plans::topics::identity::TopicPhase;
use towpath_plans::transition::{FenceHold, Position, ProducersMove, ProducersState};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::entry;
use super::source::SourceState;

pub(super) const READS_AT_ONCE: usize = 16;

/// What the target has of one partition.
#[derive(Clone, Copy)]
pub(super) struct TargetLog {
    pub start: i64,
    pub stable: i64,
    pub end: i64,
}

pub(super) type TargetLogs = BTreeMap<TopicPartition, TargetLog>;

pub(crate) struct Decision<'a> {
    pub journal: &'a Journal,
    pub record: &'a FamilyRecord,
    pub source: &'a SourceState,
    pub target: &'a Cluster,
    pub features: TargetFeatures,
    pub maps: &'a Maps,
    /// The maps of the topics that the family uses, from the families that mirror them.
    pub used_maps: BTreeMap<TopicPartition, SharedOffsetMapping>,
}

impl Decision<'_> {
    /// Whether the producers fail over too.
    pub fn moves_producers(&self) -> bool {
        let side = self.record.producers.as_ref().map_or(Side::Source, ProducersMove::side);
        side == Side::Source && !self.record.topics.is_empty()
    }

    /// Also extends the maps to the boundaries on a Kafka target.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn read(&self, requested_ms: i64) -> Result<Failover, LinkerError> {
        let record = self.record;
        let mut logs = self.target_logs().await?;
        let boundaries = if self.moves_producers() {
            self.boundaries(&logs).await?
        } else {
            self.boundaries_after_cutover(&logs)
        };
        self.limit_to_boundaries(&mut logs, &boundaries);
        let mut groups =
            Vec::from_iter(record.linked.plan.groups.iter().map(|it| record.linked.moved_as(it)));
        groups.retain(|group| must_fail_over(&record.group(&group.name)));
        let groups = try_join_all(groups.iter().map(|group| Box::pin(self.read_group(group, &logs)))).await?;
        Ok(Failover {
            cause: self.source.obstacle.clone(),
            lost_ms: self.source.lost_ms,
            requested_ms,
            switched_ms: None,
            returned_ms: None,
            boundaries,
            groups,
        })
    }

    /// The logs of the family's topics, and of those that it uses.
    async fn target_logs(&self) -> Result<TargetLogs, LinkerError> {
        let client = &self.target.client;
        let mut topics = self.record.linked.plan.uses.clone();
        for (name, topic) in &self.record.topics {
            if !matches!(topic.phase, TopicPhase::Retiring | TopicPhase::Retired) {
                topics.push(name.clone());
            }
        }
        let metadata =
            client.metadata(&topics).await.map_err(LinkerError::cluster(Side::Target, "look up topics"))?;
        let mut ids = Vec::new();
        for (name, topic) in &metadata.topics {
            ids.extend(
                topic.partitions.iter().map(|partition| TopicPartition::new(name.as_str(), partition.index)),
            );
        }
        // The last stable offsets come first, so that no transaction is open before them.
        let (starts, stable) = tokio::try_join!(
            offsets(client, Side::Target, &ids, OffsetSpec::Earliest),
            offsets(client, Side::Target, &ids, OffsetSpec::ReadCommittedLatest)
        )?;
        let ends = offsets(client, Side::Target, &ids, OffsetSpec::LogEnd).await?;
        let mut logs = TargetLogs::new();
        for (id, end) in ends {
            if let (Some(&start), Some(&stable)) = (starts.get(&id), stable.get(&id)) {
                logs.insert(id, TargetLog { start, stable, end });
            }
        }
        Ok(logs)
    }

    async fn boundaries(&self, logs: &TargetLogs) -> Result<Vec<Boundary>, LinkerError> {
        let own = logs.iter().filter(|(id, _)| self.record.topics.contains_key(&id.topic));
        let reads = Vec::from_iter(own.map(|(id, log)| self.boundary(id, *log)));
        let boundaries: Vec<_> = stream::iter(reads).buffered(READS_AT_ONCE).try_collect().await?;
        Ok(boundaries.into_iter().flatten().collect())
    }

    /// The tails of an earlier failover may still wait for their copy. With a Kafka target, producers may also have
    /// written to the source since their cutover.
    fn boundaries_after_cutover(&self, logs: &TargetLogs) -> Vec<Boundary> {
        let mut boundaries = BTreeMap::new();
        for earlier in self.record.failover.iter().flat_map(|earlier| &earlier.boundaries) {
            if earlier.tail.as_ref().is_some_and(|tail| tail.uncopied > 0 || !tail.is_counted) {
                boundaries.insert(partition_of(earlier), earlier.clone());
            }
        }
        if !self.features.forwards_producers {
            for (id, log) in logs {
                let Some(mapping) = self.maps.get(id) else { continue };
                boundaries.entry(id.clone()).or_insert_with(|| Boundary {
                    topic: id.topic.clone(),
                    partition: id.partition,
                    source_offset: mapping.lock().end().source,
                    target_offset: log.end,
                    stable_offset: log.end,
                    observed_end: None,
                    last_record: None,
                    tail: None,
                });
            }
        }
        boundaries.into_values().collect()
    }

    /// `None` for a new partition of a Kafka target that the link has not written yet.
    async fn boundary(&self, id: &TopicPartition, log: TargetLog) -> Result<Option<Boundary>, LinkerError> {
        let mut boundary = Boundary {
            topic: id.topic.clone(),
            partition: id.partition,
            source_offset: log.end,
            target_offset: log.end,
            stable_offset: log.stable,
            observed_end: self.source.ends.get(id).max(self.source.observed_ends.get(id)).copied(),
            last_record: None,
            tail: None,
        };
        if !self.features.keeps_offsets {
            let Some(mapping) = self.maps.get(id) else { return Ok(None) };
            let mapped = map_last_batches(&self.target.client, id, &mapping, log.end).await;
            mapped.map_err(LinkerError::cluster(Side::Target, format!("read the end of {id}")))?;
            boundary.source_offset = mapping.lock().end().source;
            // The link mirrors only committed records there.
            boundary.stable_offset = log.end;
        }
        Ok(Some(boundary))
    }

    /// The owner of a used topic may have failed over already, so that new records follow its boundary.
    fn limit_to_boundaries(&self, logs: &mut TargetLogs, own: &[Boundary]) {
        let linked = &self.record.linked;
        let mut boundaries = own.to_vec();
        self.journal.with(|recorded| {
            for topic in &linked.plan.uses {
                if let Some(failover) =
                    recorded.owner_of_used(linked, topic).and_then(FamilyRecord::pending_failover)
                {
                    boundaries.extend(failover.boundaries.iter().filter(|it| it.topic == *topic).cloned());
                }
            }
        });
        for boundary in boundaries.iter().filter(|boundary| boundary.tail.is_none()) {
            if let Some(log) = logs.get_mut(&partition_of(boundary)) {
                log.end = log.end.min(boundary.target_offset);
            }
        }
    }

    /// The journal entry that decides. `holds` are those that the failover has set on the source.
    pub fn entry(
        &self,
        failover: &Failover,
        mut holds: BTreeMap<String, FenceHold>,
        actor: &str,
        reason: &str,
    ) -> Entry {
        let family = self.record.linked.plan.family.as_str();
        let now_ms = self.target.client.env().now_ms();
        let mut entries = vec![entry(family, FailoverChange::Decided(Box::new(failover.clone())))];
        for group in &failover.groups {
            let record =
                group.record(&self.record.group(&group.group), holds.remove(&group.group), actor, now_ms);
            entries.push(Entry::Group(Box::new(record)));
        }
        let before = self.record.producers.clone().unwrap_or_else(|| ProducersMove::new(family));
        let attempt = before.attempt + ATTEMPT_STEP;
        if self.moves_producers() {
            let mut topics =
                Vec::from_iter(failover.boundaries.iter().map(|boundary| boundary.topic.clone()));
            topics.dedup();
            entries.push(Entry::Producers(Box::new(ProducersMove {
                state: ProducersState::AtTarget,
                attempt,
                since_ms: now_ms,
                because: reason.into(),
                actor: actor.into(),
                topics,
                ends: source_ends(&failover.boundaries),
                denied: before.denied,
                ..ProducersMove::new(family)
            })));
        } else if before.side() == Side::Target {
            entries.push(Entry::Producers(Box::new(ProducersMove { attempt, groups: Vec::new(), ..before })));
        }
        Entry::Together(entries)
    }
}

/// The value of [`ProducersMove::ends`].
pub(super) fn source_ends(boundaries: &[Boundary]) -> Vec<Position> {
    let end = |boundary: &Boundary| Position {
        topic: boundary.topic.clone(),
        partition: boundary.partition,
        offset: boundary.source_offset,
        metadata: None,
    };
    boundaries.iter().map(end).collect()
}
