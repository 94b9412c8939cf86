//! Compares searches by timestamp (ListOffsets) on both clusters, for the partitions that keep their offsets.
//!
//! A marker has the time at which the broker wrote it, and Kafka's search does not skip markers. Padding
//! between older records therefore ends a search early. The deleted markers of a filling make a search find
//! nothing while their segment exists; see [`super::segments`].
//!
//! A partition is probed once after each start of the service. It is probed again only if it has new padding,
//! or while its searches differ.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_api::SearchesStatus;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_linker_mirror::MirroredPartition;
use towpath_linker_mirror::maps::Both;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::model::format_count;
use towpath_plans::offsets::between_searches;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, empty_tails, first_batch, list_offset};

use super::ALARMS_MAX;
use crate::link::Link;
use crate::link::alarms::one_for_each_topic;

const POLL: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const PARTITIONS_AT_ONCE: usize = 16;
/// The shortest interval between the probes of a partition that gets new padding.
const NEW_PADDING_INTERVAL: Duration = Duration::from_secs(60);
/// While searches differ, the interval doubles from the first of these values to one of the others.
const DIFFERENCE_INTERVAL_MIN: Duration = Duration::from_secs(2);
const HIDDEN_INTERVAL_MAX: Duration = Duration::from_secs(30);
const DIFFERENCE_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// Twice Kafka's default `log.retention.check.interval.ms`. A segment that still hides records after this time
/// has mirrored records too, and remains until they expire, which may be never.
const HIDDEN_WAIT_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Searches {
    /// The last probe of each partition. A failed probe changes nothing.
    probes: Mutex<BTreeMap<TopicPartition, Probe>>,
    /// The error of the last round of probes.
    failure: Mutex<Option<String>>,
}

impl Searches {
    /// Why the offsets are not reported as identical yet.
    pub(super) fn reason_to_wait(&self, uncompared_partitions: u64, now: Duration) -> Option<String> {
        let awaits_deletion = |probe: &Probe| {
            probe.difference.is_some_and(|it| it.is_hidden) && now < probe.first_at + HIDDEN_WAIT_MAX
        };
        if self.probes.lock().values().any(awaits_deletion) {
            return Some("searches by timestamp miss records on the target (see the alarms)".to_owned());
        }
        if uncompared_partitions == 0 {
            return None;
        }
        let partitions = format_count(uncompared_partitions, "partition");
        let mut reason = format!("not confirmed until searches by timestamp are compared in {partitions}");
        if let Some(failure) = self.failure.lock().as_deref() {
            reason.push_str(&format!(": {failure}"));
        }
        Some(reason)
    }
}

#[derive(Clone, Copy)]
struct Probe {
    /// The time of this probe and of the partition's first one, on the monotonic clock.
    at: Duration,
    first_at: Duration,
    /// The padding before this offset needs no further probe.
    checked_to: i64,
    difference: Option<Difference>,
}

/// A search after which a consumer would receive other records on each cluster.
#[derive(Clone, Copy)]
struct Difference {
    timestamp_ms: i64,
    found: Both<Option<i64>>,
    /// The source finds a record that the target has too, but the target finds nothing.
    is_hidden: bool,
}

impl Probe {
    fn is_outdated(&self, replicator: &Replicator, offsets: &Range<i64>, now: Duration) -> bool {
        let Some(difference) = self.difference else {
            return now >= self.at + NEW_PADDING_INTERVAL
                && first_gap(replicator, self.checked_to.max(offsets.start)..offsets.end).is_some();
        };
        let interval_max = if difference.is_hidden { HIDDEN_INTERVAL_MAX } else { DIFFERENCE_INTERVAL_MAX };
        now >= self.at + (self.at - self.first_at).clamp(DIFFERENCE_INTERVAL_MIN, interval_max)
    }
}

/// Runs until the future is dropped.
pub(super) async fn keep_comparing(link: &Link) {
    if !link.mirror.identical_offsets {
        return std::future::pending().await;
    }
    loop {
        let failure = compare_due(link).await.err().map(|error| error.one_line());
        if let Some(error) = failure.as_deref() {
            tracing::info!(family = link.family(), error, "cannot compare searches by timestamp; retrying");
        }
        let has_failed = failure.is_some();
        *link.searches.failure.lock() = failure;
        if has_failed {
            link.env.sleep(RETRY_AFTER).await;
        } else {
            link.schedule.next(PollKind::Memory, POLL).await;
        }
    }
}

async fn compare_due(link: &Link) -> Result<(), LinkerError> {
    let partitions = link.mirror.partitions();
    link.searches.probes.lock().retain(|id, _| link.mirror.partition(id).is_some());
    let mut probes = Vec::new();
    for MirroredPartition { replicator, .. } in &partitions {
        let Some(offsets) = common_offsets(replicator) else {
            link.searches.probes.lock().remove(&replicator.id);
            continue;
        };
        let last = link.searches.probes.lock().get(&replicator.id).copied();
        let is_due = last.is_none_or(|last| last.is_outdated(replicator, &offsets, link.env.elapsed()));
        if is_due && link.has_caught_up(replicator) {
            probes.push(probe(link, replicator, offsets, last));
        }
    }
    let results: Vec<_> = stream::iter(probes).buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
    results.into_iter().collect()
}

/// The offsets that both clusters have. `None` if there are none, or if their records differ.
fn common_offsets(replicator: &Replicator) -> Option<Range<i64>> {
    let positions = replicator.positions();
    let mapping = replicator.mapping()?.lock();
    if !mapping.keeps_offsets() || mapping.parted().is_some() {
        return None;
    }
    let start = positions.source_log_start.max(positions.target_log_start).max(mapping.start().source);
    let start = start.max(mapping.history_end().unwrap_or(0));
    let end = mapping.end().source.min(mapping.end().target);
    (start < end).then_some(start..end)
}

fn first_gap(replicator: &Replicator, offsets: Range<i64>) -> Option<i64> {
    let gap = replicator.mapping()?.lock().next_unmapped(Side::Source, offsets.start);
    (gap < offsets.end).then_some(gap)
}

/// Searches for the oldest record, for the last difference, and for the time of one batch.
async fn probe(
    link: &Link,
    replicator: &Replicator,
    offsets: Range<i64>,
    last: Option<Probe>,
) -> Result<(), LinkerError> {
    let checked_to = last.map_or(0, |last| last.checked_to).max(offsets.start);
    let mut timestamps = BTreeSet::from([0_i64]);
    timestamps.extend(last.and_then(|last| last.difference).map(|difference| difference.timestamp_ms));
    // If the first records share the segment of the fillers, only a search for a later record fails.
    let middle = (offsets.start > 0).then_some(offsets.start + (offsets.end - offsets.start) / 2);
    if let Some(offset) = first_gap(replicator, checked_to..offsets.end).or(middle) {
        timestamps.extend(later_timestamp(link, &replicator.id, offset..offsets.end).await?);
    }
    let mut difference = None;
    for timestamp_ms in timestamps {
        difference = compare(link, replicator, &offsets, timestamp_ms).await?;
        if difference.is_some() {
            break;
        }
    }
    let at = link.env.elapsed();
    let probe = Probe {
        at,
        first_at: last.map_or(at, |last| last.first_at),
        checked_to: if difference.is_some() { checked_to } else { offsets.end },
        difference,
    };
    link.searches.probes.lock().insert(replicator.id.clone(), probe);
    Ok(())
}

/// The later of the two clusters' timestamps at the start of `offsets`. In a gap, that is the padding's.
async fn later_timestamp(
    link: &Link,
    id: &TopicPartition,
    offsets: Range<i64>,
) -> Result<Option<i64>, LinkerError> {
    let mut later: Option<i64> = None;
    for side in [Side::Source, Side::Target] {
        let read = first_batch(link.mirror.client(side), id, offsets.start, offsets.end).await;
        // Compaction can leave offsets without batches at the end of a log.
        if read.as_ref().is_err_and(|error| error.code() == Some(ResponseError::RequestTimedOut)) {
            let tail = [(id.clone(), offsets.start)];
            let tails = empty_tails(link.mirror.client(side), &tail).await;
            if tails.is_ok_and(|tails| matches!(tails.get(id), Some(Ok(Some(_))))) {
                continue;
            }
        }
        let read = read.map_err(LinkerError::cluster(side, format!("read a timestamp of {id}")))?;
        later = later.max(read.map(|(_, batch)| batch.max_timestamp_ms()));
    }
    // ListOffsets gives negative timestamps other meanings.
    Ok(later.filter(|timestamp_ms| *timestamp_ms >= 0))
}

async fn compare(
    link: &Link,
    replicator: &Replicator,
    offsets: &Range<i64>,
    timestamp_ms: i64,
) -> Result<Option<Difference>, LinkerError> {
    let found = list_both(link, &replicator.id, OffsetSpec::At(timestamp_ms)).await?;
    if found.source == found.target {
        return Ok(None);
    }
    // Each cluster applies its retention at its own time, possibly between the two searches.
    let starts = list_both(link, &replicator.id, OffsetSpec::Earliest).await?;
    let start = starts.source.max(starts.target).unwrap_or(0).max(offsets.start);
    let between = between_searches(found.source, found.target, start..offsets.end);
    let Some(mapping) = replicator.mapping().map(|mapping| mapping.lock()) else { return Ok(None) };
    let has_direct_writes = mapping.crossings().iter().any(|crossing| {
        let copies = &crossing.offsets.source;
        crossing.records > 0 && copies.start < between.end && between.start < copies.end
    });
    let has_records =
        has_direct_writes || mapping.next_counterpart(Side::Source, between.start) < between.end;
    if between.is_empty() || !has_records {
        return Ok(None);
    }
    let is_hidden = found.target.is_none() && mapping.record(Side::Source, between.start).is_some();
    Ok(Some(Difference { timestamp_ms, found, is_hidden }))
}

async fn list_both(
    link: &Link,
    id: &TopicPartition,
    spec: OffsetSpec,
) -> Result<Both<Option<i64>>, LinkerError> {
    let mut found = Both::<Option<i64>>::default();
    for side in [Side::Source, Side::Target] {
        let listed = list_offset(link.mirror.client(side), id, spec).await;
        let offset = listed.map_err(LinkerError::cluster(side, format!("search {id} by timestamp")))?.offset;
        found[side] = (offset >= 0).then_some(offset);
    }
    Ok(found)
}

impl Link {
    pub(super) fn searches_status(&self) -> SearchesStatus {
        let mut status = SearchesStatus::default();
        for MirroredPartition { replicator, .. } in self.mirror.partitions() {
            if common_offsets(&replicator).is_none() {
                continue;
            }
            let Some(probe) = self.searches.probes.lock().get(&replicator.id).copied() else {
                status.uncompared_partitions += 1;
                continue;
            };
            status.compared_partitions += 1;
            if let Some(difference) = probe.difference {
                status.different_topics.push(replicator.id.topic.clone());
                status.hidden_partitions += u64::from(difference.is_hidden);
            }
        }
        // The partitions are sorted.
        status.different_topics.dedup();
        status
    }

    pub(in crate::link) fn search_alarms(&self) -> Vec<Alarm> {
        let mut of_partitions = Vec::new();
        for (id, probe) in self.searches.probes.lock().iter() {
            of_partitions.extend(probe.difference.map(|difference| alarm(id, difference)));
        }
        let alarms = one_for_each_topic(of_partitions).into_iter().take(ALARMS_MAX);
        alarms.map(|alarm| alarm.named("searches")).collect()
    }
}

fn alarm(id: &TopicPartition, difference: Difference) -> Alarm {
    let result = |side: Side| match difference.found[side] {
        Some(offset) => format!("offset {offset} on the {side}"),
        None => format!("nothing on the {side}"),
    };
    let results = format!(
        "a search by timestamp ({}) in {id} finds {}, and {}",
        difference.timestamp_ms,
        result(Side::Source),
        result(Side::Target)
    );
    let alarm = if difference.is_hidden {
        Alarm::new(
            AlarmKind::OffsetsDiffer,
            format!("{results}; a consumer that starts from a time would skip records"),
            "search on the source, and use that offset on the target, until the target has deleted the segment of \
             the fillers (usually within log.retention.check.interval.ms, at the latest by retention)",
        )
    } else {
        Alarm::new(
            AlarmKind::OffsetsDiffer,
            format!(
                "{results}, because padding has the time at which it was written; a consumer that starts from a time \
                 would repeat records"
            ),
            "search on both clusters, and use the later offset on either; no result means the end offset",
        )
    };
    alarm.of_partition(&id.topic, id.partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_hidden_records_ends() {
        let searches = Searches::default();
        let found = Both { source: Some(1), target: None };
        let difference = Some(Difference { timestamp_ms: 0, found, is_hidden: true });
        let probe = Probe { at: Duration::ZERO, first_at: Duration::ZERO, checked_to: 0, difference };
        searches.probes.lock().insert(TopicPartition::new("views", 0), probe);
        assert!(searches.reason_to_wait(0, HIDDEN_WAIT_MAX / 2).is_some());
        assert_eq!(searches.reason_to_wait(0, HIDDEN_WAIT_MAX), None);
    }

    #[test]
    fn the_wait_for_a_failing_probe_names_its_error() {
        let searches = Searches::default();
        *searches.failure.lock() = Some("access is denied".to_owned());
        let reason = searches.reason_to_wait(2, Duration::ZERO).unwrap();
        assert!(reason.ends_with("in 2 partitions: access is denied"), "{reason}");
    }
}
