//! Finds the records that the source has deleted before they expired, and that the target still has.
//!
//! Kafka does not report why a log start offset has advanced, so the link examines the target's copy of the
//! records. The link repeats a purge of the active source. After any other purge, the target has the only copy.
//! That is safe, but a purge can be a legal duty, so `status` and `complete` name the records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::json;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::cluster::sizes::partition_bytes;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::committed;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::changes::RetentionIntent;
use towpath_plans::gates::shell_word;
use towpath_plans::model::format_count;
use towpath_plans::removal::CLEANUP_POLICY;
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{ClientError, TopicPartition};

use super::Retention;
use super::retained::{first_retained, limit};
use crate::link::agreements::Intents;
use crate::link::alarms::with_other_partitions;

/// The clusters' clocks differ, so a record counts as expired this much earlier, but by at most 1% of its retention.
const CLOCK_SKEW_MS: i64 = 60_000;
const PARTITIONS_AT_ONCE: usize = 32;

/// The partitions whose log starts earlier on the target than on the source.
#[derive(Default)]
pub(crate) struct Purges(Mutex<BTreeMap<TopicPartition, Examined>>);

#[derive(Clone)]
pub(crate) struct Examined {
    /// The source's log start offset at the examination.
    pub source_start: i64,
    /// The target's offsets whose records the source has deleted, from the first record that has not expired.
    pub retained: Range<i64>,
    /// Whether `retention.bytes` is the likely cause.
    pub is_full: bool,
    /// Whether all of the records have expired on the source, whose retention the target's owner has extended.
    has_expired_on_source: bool,
    /// Whether the link keeps the records.
    pub is_only_copy: bool,
    /// Whether the records are those of a topic that the source has re-created, which an operator has chosen to keep.
    is_earlier_topic: bool,
    accepts_deletions: bool,
    pub retention_ms: Option<i64>,
    /// When more of the records may have expired, on the monotonic clock.
    outdated_at: Duration,
    /// Whether a new examination is due, and has not succeeded. The result then keeps its alarm, but permits nothing.
    pub is_stale: bool,
}

impl Purges {
    pub fn of(&self, id: &TopicPartition) -> Option<Examined> {
        self.0.lock().get(id).cloned()
    }
}

/// The first offsets of the target's log, whose records all precede the source's offset `source_start`.
pub(super) fn deleted_on_source(replicator: &Replicator, source_start: i64) -> Range<i64> {
    let log = replicator.positions().of(Side::Target);
    let before =
        replicator.displaced().map_or(source_start, |mapping| mapping.position(Side::Source, source_start));
    log.start..before.min(log.end)
}

impl Retention {
    /// Examines the partitions of these topics in which something has changed.
    ///
    /// # Errors
    /// The first failure. Such a partition keeps a stale result, and the other partitions are still examined.
    pub(super) async fn examine_purges(&self, intents: &Intents) -> Result<(), LinkerError> {
        let now = self.mirror.env.elapsed();
        let mut due: Vec<(Arc<Replicator>, &RetentionIntent)> = Vec::new();
        for placed in self.mirror.partitions() {
            let replicator = placed.replicator;
            let id = &replicator.id;
            let Some(intent) = intents.get(&id.topic) else { continue };
            let deleted = deleted_on_source(&replicator, replicator.positions().source_log_start);
            // Kafka Streams purges all the time, so its topics are examined only if an only copy blocks a deletion.
            let is_blocked = self.mirror.origin() == Side::Source && is_only_copy(intent, id, &deleted);
            let mut purges = self.purges.0.lock();
            if deleted.is_empty() || (self.mirror.is_repartition_topic(&id.topic) && !is_blocked) {
                purges.remove(id);
                continue;
            }
            if let Some(known) = purges.get_mut(id) {
                known.retained.start = known.retained.start.max(deleted.start);
                known.is_only_copy = is_only_copy(intent, id, &known.retained);
                let is_current = !known.is_stale
                    && known.retained.end == deleted.end
                    && known.retention_ms == limit("retention.ms", |key| intent.for_expiry(key))
                    && (known.retained.is_empty() || now < known.outdated_at);
                if is_current {
                    continue;
                }
                known.is_stale = true;
            }
            due.push((replicator, intent));
        }

        let mut by_size = BTreeSet::new();
        for (replicator, intent) in &due {
            if limit("retention.bytes", |key| intent.for_source_expiry(key)).is_some() {
                by_size.insert(replicator.id.topic.as_str());
            }
        }
        // Without a size, a deletion is reported as a purge.
        let sizes = partition_bytes(&self.mirror.target, &Vec::from_iter(by_size)).await.unwrap_or_default();
        let mut outcome = Ok(());
        for chunk in due.chunks(PARTITIONS_AT_ONCE) {
            let mut examinations = Vec::new();
            for (replicator, intent) in chunk {
                examinations.push(self.examine(replicator, intent, sizes.get(&replicator.id).copied()));
            }
            outcome = join_all(examinations).await.into_iter().fold(outcome, Result::and);
        }
        outcome.map_err(LinkerError::cluster(Side::Target, "read the records that the source has deleted"))
    }

    async fn examine(
        &self,
        replicator: &Replicator,
        intent: &RetentionIntent,
        size_bytes: Option<i64>,
    ) -> Result<(), ClientError> {
        let id = &replicator.id;
        let positions = replicator.positions();
        let deleted = deleted_on_source(replicator, positions.source_log_start);
        let retention_ms = limit("retention.ms", |key| intent.for_expiry(key));
        let expired_before_ms = |ms: i64| self.mirror.env.now_ms() - ms + CLOCK_SKEW_MS.min(ms / 100);
        let unprocessed = deleted.start.max(self.processed_before(id).await)..deleted.end;
        let target = &self.mirror.target;
        let retained =
            first_retained(target, id, unprocessed, retention_ms.map(expired_before_ms)).await?..deleted.end;
        let source_retention_ms = limit("retention.ms", |key| intent.for_source_expiry(key));
        let has_expired_on_source = source_retention_ms != retention_ms
            && !retained.is_empty()
            && first_retained(target, id, retained.clone(), source_retention_ms.map(expired_before_ms))
                .await?
                == retained.end;

        // Retention by size never leaves less than its limit. The size of the remaining records is only estimated
        // from their offsets, so half of the limit suffices.
        let log = positions.of(Side::Target);
        let remaining_share = (log.end - deleted.end) as f64 / (log.end - log.start).max(1) as f64;
        let sizes = size_bytes.zip(limit("retention.bytes", |key| intent.for_source_expiry(key)));
        let examined = Examined {
            source_start: positions.source_log_start,
            is_full: sizes.is_some_and(|(size, limit)| size as f64 * remaining_share >= limit as f64 / 2.0),
            has_expired_on_source,
            is_only_copy: is_only_copy(intent, id, &retained),
            retained,
            is_earlier_topic: replicator
                .mapping()
                .is_some_and(|mapping| deleted.end <= mapping.lock().start().target),
            accepts_deletions: intent
                .for_expiry(CLEANUP_POLICY)
                .is_none_or(|policy| policy.contains("delete")),
            retention_ms,
            outdated_at: self.next_examination(),
            is_stale: false,
        };
        self.purges.0.lock().insert(id.clone(), examined);
        Ok(())
    }

    /// The target's offset before which Kafka Streams never needs the records of a repartition topic again. It is
    /// 0 for other topics, and if the committed offsets are unknown.
    async fn processed_before(&self, id: &TopicPartition) -> i64 {
        let applications = Vec::from_iter(self.mirror.repartitioned_by(&id.topic));
        let mut processed = Vec::new();
        for application in applications {
            let Ok(offsets) = Box::pin(committed(&self.mirror.target, application)).await else { return 0 };
            processed.extend(offsets.get(id).map(|at| at.offset));
        }
        processed.into_iter().min().unwrap_or(0)
    }

    /// Whether the target has records of this topic that the source has deleted, or has not received yet.
    pub(crate) fn has_only_copy(&self, topic: &str) -> bool {
        let mut partitions = self.mirror.partitions();
        partitions.retain(|placed| placed.replicator.id.topic == topic);
        partitions.iter().map(|placed| &placed.replicator).any(|replicator| {
            !deleted_on_source(replicator, replicator.positions().source_log_start).is_empty()
                || replicator.mapping().is_some_and(|mapping| mapping.lock().strays(Side::Target).is_some())
        })
    }

    pub(crate) fn purge_alarms(&self) -> Vec<Alarm> {
        self.only_copies(|_, examined| {
            !examined.is_full && !examined.has_expired_on_source && !examined.is_earlier_topic
        })
    }

    /// Examines both clusters again, and names the records that only the target has, with one sentence for each
    /// topic.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub(crate) async fn only_copy_notes(&self) -> Result<Vec<String>, LinkerError> {
        let _comparing = self.context.comparing.lock().await;
        let ids = Vec::from_iter(self.mirror.partitions().iter().map(|placed| placed.replicator.id.clone()));
        for side in [Side::Source, Side::Target] {
            for (id, start) in offsets(self.mirror.client(side), side, &ids, OffsetSpec::Earliest).await? {
                if let Some(placed) = self.mirror.partition(&id) {
                    placed.replicator.starts_at(side, start);
                }
            }
        }
        let mut agreed = self.context.agreed.get();
        let mut intents = Intents::new();
        for topic in self.context.mirrored() {
            let mut intent = agreed.remove(&topic).map(|known| known.intent()).unwrap_or_default();
            intent.continue_in(self.source_period(&topic));
            intents.insert(topic, intent);
        }
        self.examine_purges(&intents).await?;
        Ok(self.known_only_copies())
    }

    /// As [`Retention::only_copy_notes`], as of the last comparison.
    pub(crate) fn known_only_copies(&self) -> Vec<String> {
        let alarms = self.only_copies(|_, _| true);
        alarms.into_iter().map(|alarm| format!("{}; {}", alarm.cause, alarm.fix.text)).collect()
    }

    /// Whether the bundled broker must empty the partition, which is its only way to continue after a gap.
    ///
    /// # Errors
    /// That would delete the only copy of records, or a cluster does not respond.
    pub(crate) async fn needs_emptying(&self, id: &TopicPartition) -> Result<bool, LinkerError> {
        let Some(placed) = self.mirror.partition(id) else { return Ok(false) };
        if self.mirror.produces() {
            return Ok(false);
        }
        self.only_copy_notes().await?;
        let positions = placed.replicator.positions();
        let has_gap = positions.source_log_start > positions.target_log_end;
        match self.only_copies(|other, _| other == id).pop() {
            Some(alarm) if has_gap => Err(LinkerError::refused(
                format!("{}; the target would delete them to continue after the lost records", alarm.cause),
                format!(
                    "copy the records that you need to another topic; {}; then repeat this command",
                    alarm.fix.text
                ),
            )),
            Some(_) | None => Ok(has_gap),
        }
    }

    /// The target's offset before which the source has lost records that their owner has not given up.
    pub(crate) fn only_copy_before(&self, id: &TopicPartition) -> i64 {
        self.with_intent(&id.topic, |intent| intent.only_copy_before(id.partition)).unwrap_or(0)
    }

    /// One alarm for each topic.
    fn only_copies(&self, is_wanted: impl Fn(&TopicPartition, &Examined) -> bool) -> Vec<Alarm> {
        let purges = self.purges.0.lock();
        let mut kept = Vec::from_iter(purges.iter());
        kept.retain(|(id, examined)| examined.is_only_copy && is_wanted(id, examined));
        let mut alarms = Vec::new();
        for partitions in kept.chunk_by(|(one, _), (other, _)| one.topic == other.topic) {
            let (id, first) = partitions[0];
            let count: i64 =
                partitions.iter().map(|(_, examined)| examined.retained.end - examined.retained.start).sum();
            let example = format!("{id} before offset {}", first.retained.end);
            let cause = format!(
                "only the target has {} of {}, whose records the source has deleted: {}",
                format_count(count, "offset"),
                id.topic,
                with_other_partitions(&example, partitions.len() - 1)
            );
            let offsets = partitions.iter().map(|(id, examined)| {
                json!({ "topic": id.topic, "partition": id.partition, "offset": examined.retained.end })
            });
            let file = json!({ "version": 1, "partitions": Vec::from_iter(offsets) });
            let preparation = if first.accepts_deletions {
                ""
            } else {
                "temporarily set retention.ms=-1, retention.bytes=-1 and cleanup.policy=[compact,delete] in one \
                 command, on the source and then on the target, and "
            };
            let fix = format!(
                "if the records must not be kept, {preparation}run `echo {} > purge.json && kafka-delete-records.sh \
                 --bootstrap-server {} --offset-json-file purge.json`",
                shell_word(&file.to_string()),
                self.mirror.target.config().bootstrap.join(",")
            );
            alarms.push(
                Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).of_topic(&id.topic).named("only copy"),
            );
        }
        alarms
    }
}

/// The end of a fix that needs a new copy of a topic. It follows the link's cancellation.
pub(crate) fn relink_steps(has_only_copy: bool) -> &'static str {
    if has_only_copy {
        "and keep the target topic, which has records that the source lacks; see \
         docs/guides/linking.md#copying-a-topic-again"
    } else {
        "delete the target topic, and link again"
    }
}

fn is_only_copy(intent: &RetentionIntent, id: &TopicPartition, retained: &Range<i64>) -> bool {
    !retained.is_empty() && !intent.only_copy(id.partition, retained.clone()).is_empty()
}
