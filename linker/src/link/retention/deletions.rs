//! Repeats the active cluster's deletions of records on the other cluster, as far as [`towpath_plans::removal`]
//! permits. [`super::delays`] delays them for the groups there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_api::Difference;
use towpath_linker_base::cluster::removal::{permitted_change, permitted_records, remove_records};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::committed;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::changes::{Change, Response, RetentionIntent, respond};
use towpath_plans::removal::{Basis, EXPIRY_CONFIGS, MIRROR_RETENTION, Permit, Removal, authorize};
use towpath_wire::client::TopicPartition;

use super::Retention;
use super::purges::deleted_on_source;
use crate::link::configs::settings::value;
use crate::link::configs::sync::{ComparedTopics, ConfigSync};

/// A producer move waits for the comparison. The next comparison examines the remaining partitions.
const EXAMINATION_MAX: Duration = Duration::from_secs(10);
const NOT_DELETED: &str = "the target has records that the source has deleted";

impl Retention {
    /// Examines what the source has deleted, and repeats that on the target while the source is active.
    pub(crate) async fn follow_source_deletions(
        &self,
        compared: &ComparedTopics,
        configs: &ConfigSync,
        found: &mut BTreeSet<Difference>,
    ) -> Result<(), LinkerError> {
        let examined = tokio::time::timeout(EXAMINATION_MAX, self.examine_purges(&compared.intents)).await;
        if let Ok(Err(error)) = examined {
            tracing::info!(link = %self.mirror.link, %error, "deletions wait for the next comparison");
        }
        let follows = |change| respond(change, Side::Source, self.context.phase()) == Response::Follow;
        if !follows(Change::RecordsDeleted) || !follows(Change::RecordsExpired) {
            return Ok(());
        }
        let mut permits = BTreeMap::new();
        let mut purges = Vec::new();
        let mut with_only_copy = BTreeSet::new();
        for placed in self.mirror.partitions() {
            let id = &placed.replicator.id;
            let Some(intent) = compared.intents.get(&id.topic) else { continue };
            let examined = self.purges.of(id);
            if examined.as_ref().is_some_and(|examined| examined.is_only_copy) {
                with_only_copy.insert(id.topic.clone());
            }
            let Some(permit) = self.permit_on_target(&placed.replicator, intent) else { continue };
            if let (Some(examined), Some((_, before))) = (examined, permit.records())
                && !examined.is_full
                && !self.mirror.is_repartition_topic(&id.topic)
                && examined.retained.start < before
            {
                purges.push((id.clone(), examined.retained.start..before.min(examined.retained.end)));
            }
            permits.insert(id.clone(), permit);
        }
        self.record_purges(Side::Target, purges, &mut permits, found).await;
        let permits = Vec::from_iter(permits.into_values());
        if !self.mirror.features.has_mirror_topics {
            for (id, rejection) in self.delete_on(Side::Target, permits).await? {
                self.context.differ(found, &id.topic, NOT_DELETED.into(), &rejection.one_line());
            }
            return Ok(());
        }
        for permit in self.limit_deletions(Side::Target, permits).await {
            if let Some(placed) = permitted_records(&permit).and_then(|(id, _)| self.mirror.partition(&id)) {
                placed.replicator.allow_deletion(&permit);
            }
        }
        self.hand_over_retention(compared, configs, &with_only_copy, found).await;
        Ok(())
    }

    /// `None` if the target has nothing to delete now.
    fn permit_on_target(&self, replicator: &Replicator, intent: &RetentionIntent) -> Option<Permit> {
        let TopicPartition { topic, partition } = &replicator.id;
        let positions = replicator.positions();
        let is_repartition_topic = self.mirror.is_repartition_topic(topic);
        // The source's log start offset keeps advancing, and only the examined part may be deleted.
        let deleted = deleted_on_source(replicator, positions.source_log_start);
        let (source_start, retained) = match self.purges.of(&replicator.id) {
            Some(examined) if examined.is_stale => return None,
            Some(examined) if examined.retained.end == deleted.end => {
                (positions.source_log_start, examined.retained)
            }
            Some(examined) => (examined.source_start, examined.retained),
            None if deleted.is_empty() || is_repartition_topic => (positions.source_log_start, deleted),
            None => return None,
        };
        let (before, done) = if self.mirror.features.has_mirror_topics {
            (source_start, positions.target_log_start.max(replicator.deletable_to()))
        } else {
            (deletable_before(replicator, Side::Target, source_start)?, positions.target_log_start)
        };
        if before <= done {
            return None;
        }
        let removal = Removal::Records { partition: *partition, before };
        // The bundled broker continues after a gap only with an empty log. A halted log cannot grow meanwhile.
        if replicator.halted().is_some() && retained.start >= positions.target_log_end {
            return authorize(topic, removal, Basis::NothingRetained { before });
        }
        intent.follow_deletion(topic, *partition, before, retained.start)
    }

    /// A mirror topic of the bundled broker loses records only through the link. While the link keeps records, the
    /// broker must apply the topic's retention itself, and accept DeleteRecords, as a Kafka target does.
    async fn hand_over_retention(
        &self,
        compared: &ComparedTopics,
        config_sync: &ConfigSync,
        with_only_copy: &BTreeSet<String>,
        found: &mut BTreeSet<Difference>,
    ) {
        for (topic, configs) in &compared.described {
            let is_handed_over = value(&configs.target, MIRROR_RETENTION).is_some();
            let is_needed = with_only_copy.contains(topic);
            if is_handed_over == is_needed {
                continue;
            }
            let Some(intent) = compared.intents.get(topic) else { continue };
            let removal = Removal::Config {
                key: MIRROR_RETENTION.to_owned(),
                value: is_needed.then(|| "own".to_owned()),
                current: value(&configs.target, MIRROR_RETENTION).map(str::to_owned),
            };
            let basis = Basis::IntendedExpiry {
                current: EXPIRY_CONFIGS.map(|key| value(&configs.target, key)),
                intended: EXPIRY_CONFIGS.map(|key| intent.intended(key)),
            };
            let Some(permit) = authorize(topic, removal, basis) else { continue };
            let Some(change) = permitted_change(&permit) else { continue };
            if let Err(error) = config_sync.change_config(Side::Target, topic, &change, &[permit]).await {
                self.context.differ(
                    found,
                    topic,
                    NOT_DELETED.into(),
                    &format!("cannot change {MIRROR_RETENTION}: {error}"),
                );
            }
        }
    }

    /// Repeats DeleteRecords requests of the active target, which deleted the records before these offsets.
    /// Returns the rejections.
    pub(crate) async fn follow_target_deletions(
        &self,
        deleted: Vec<(TopicPartition, i64)>,
        found: &mut BTreeSet<Difference>,
    ) -> Result<Vec<(TopicPartition, LinkerError)>, LinkerError> {
        let mut permits = BTreeMap::new();
        let mut purges = Vec::new();
        for (id, on_target) in deleted {
            let Some(replicator) = self.mirror.partition(&id).map(|placed| placed.replicator) else {
                continue;
            };
            let log_start = replicator.positions().source_log_start;
            let Some(before) = deletable_before(&replicator, Side::Source, on_target) else { continue };
            if before <= log_start || on_target <= replicator.start {
                continue;
            }
            // The owner's request covers every earlier record that the target has had, even if it has expired
            // there. The target has never had the omitted records, or the direct writes that `before` spares.
            let only_copy = replicator.omitted_from(0).unwrap_or_default();
            let removal = Removal::Records { partition: id.partition, before };
            let Some(permit) =
                authorize(&id.topic, removal, Basis::DeletedOnActiveSide { before, only_copy })
            else {
                self.context.differ(
                    found,
                    &id.topic,
                    "the source has records that the target has deleted".into(),
                    "kept, because the records before the plan's start would be deleted too; to delete both, run \
                     kafka-delete-records.sh on the source",
                );
                continue;
            };
            if !self.mirror.is_repartition_topic(&id.topic) {
                purges.push((id.clone(), log_start..before));
            }
            permits.insert(id, permit);
        }
        self.record_purges(Side::Source, purges, &mut permits, found).await;
        let permits = self.keep_unconsumed(permits).await?;
        self.delete_on(Side::Source, permits).await
    }

    /// Limits the permits to the purges that the evidence has recorded.
    async fn record_purges(
        &self,
        side: Side,
        mut purges: Vec<(TopicPartition, Range<i64>)>,
        permits: &mut BTreeMap<TopicPartition, Permit>,
        found: &mut BTreeSet<Difference>,
    ) {
        for (id, offsets) in &mut purges {
            let recorded = self.with_intent(&id.topic, |intent| intent.recorded_before(side, id.partition));
            offsets.start = offsets.start.max(recorded.unwrap_or(0));
        }
        purges.retain(|(_, offsets)| !offsets.is_empty());
        let outcome = self.purge_evidence.record(side, &purges, self.mirror.env.elapsed()).await;
        if let Ok(recorded) = &outcome
            && !recorded.is_empty()
        {
            let mut agreed = self.context.agreed.get();
            for (id, offsets) in recorded {
                if let Some(intent) = agreed.get_mut(&id.topic).and_then(|known| known.retention.as_mut()) {
                    intent.note_recorded(side, id.partition, offsets.end);
                }
            }
            self.context.agreed.set(&agreed);
            // The next comparison repeats a save that has failed.
            let _ = self.context.agreed.save().await;
        }
        for (id, unrecorded) in purges {
            let reason = match &outcome {
                Ok(recorded) if recorded.contains_key(&id) => continue,
                Ok(_) => "frequent purges are recorded together".to_owned(),
                Err(error) => error.one_line(),
            };
            let what = format!("the {side} has records that the {} has deleted", side.other());
            self.context.differ(
                found,
                &id.topic,
                what,
                &format!("kept until the evidence is written: {reason}"),
            );
            if let Some(permit) = permits.remove(&id) {
                permits.insert(id, permit.limited_to(unrecorded.start));
            }
        }
    }

    /// Limits the deletions in repartition topics to the application's committed offsets on the source, where
    /// it resumes if the target is lost.
    async fn keep_unconsumed(
        &self,
        permits: BTreeMap<TopicPartition, Permit>,
    ) -> Result<Vec<Permit>, LinkerError> {
        let applications: BTreeSet<String> =
            permits.keys().flat_map(|id| self.mirror.repartitioned_by(&id.topic)).cloned().collect();
        let mut offsets = Vec::new();
        for application in &applications {
            offsets.push(committed(&self.mirror.source, application).await?);
        }
        let mut limited = Vec::new();
        for (id, permit) in permits {
            if !self.mirror.is_repartition_topic(&id.topic) {
                limited.push(permit);
            } else if let Some(consumed) =
                offsets.iter().filter_map(|offsets| Some(offsets.get(&id)?.offset)).min()
            {
                limited.push(permit.limited_to(consumed));
            }
        }
        Ok(limited)
    }

    /// Sends DeleteRecords for the records that no group needs. Returns the rejections.
    async fn delete_on(
        &self,
        side: Side,
        permits: Vec<Permit>,
    ) -> Result<Vec<(TopicPartition, LinkerError)>, LinkerError> {
        let permits = Box::pin(self.limit_deletions(side, permits)).await;
        if permits.is_empty() {
            return Ok(Vec::new());
        }
        let outcomes = remove_records(self.mirror.client(side), &permits)
            .await
            .map_err(LinkerError::cluster(side, "delete records"))?;
        let rejections = outcomes.into_iter().filter_map(|(id, outcome)| {
            // A topic that is only compacted rejects DeleteRecords. Its log cleaner advances the log start offset.
            let error = outcome.err().filter(|error| error.code() != Some(ResponseError::PolicyViolation))?;
            let what = format!("delete records of {id} that were deleted on the {}", side.other());
            Some((id, LinkerError::cluster(side, what)(error)))
        });
        Ok(rejections.collect())
    }
}

/// Translates the other side's log start offset to `side`. The deletion must spare the direct writes whose copies
/// the other side has not deleted, and the tail that a restart reads.
fn deletable_before(replicator: &Replicator, side: Side, other_start: i64) -> Option<i64> {
    let mapping = replicator.mapping()?.lock();
    let kept = mapping.position(side.other(), other_start).min(mapping.saved_end()[side]);
    let mut deleted_to = mapping.last_counterpart(side.other(), other_start);
    if side == Side::Source {
        // Direct writes have no counterpart in the map, and are deleted with their copies.
        for crossing in mapping.crossings() {
            if crossing.records > 0 && crossing.offsets.target.start < other_start {
                deleted_to = deleted_to.max(crossing.offsets.source.end);
            }
        }
    }
    Some(deleted_to.min(kept))
}
