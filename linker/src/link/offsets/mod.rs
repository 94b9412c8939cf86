//! Identical offsets on a Kafka target: the forecast before a link, the filling, and what the status reports.

mod filling;
pub(crate) mod forecast;
mod method;
pub(crate) mod producer_expiry;
mod readers;
mod searches;
mod segments;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::{FillingProgress, OffsetsState, OffsetsStatus, PartedOffsets};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::shell_word;
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::offsets::{AFFECTED, filling_ms};
use towpath_wire::client::TopicPartition;

pub(crate) use self::filling::run;
use self::forecast::names;
pub use self::searches::Searches;
use towpath_linker_base::error::Side;
use towpath_linker_mirror::MirroredPartition;
use towpath_linker_mirror::maps::Both;
use towpath_linker_mirror::partition::replicator::Replicator;

use super::Link;
use super::alarms::one_for_each_topic;

/// The status lists further topics without an alarm for each.
const ALARMS_MAX: usize = 10;

/// What the filling of one link reports.
#[derive(Default)]
pub struct FillingReport(Mutex<Reported>);

#[derive(Default)]
struct Reported {
    /// The source's log start offset, and the target's end offset.
    reached: BTreeMap<TopicPartition, Both<i64>>,
    /// When this process began its first step, on the monotonic clock, and the offsets that it has filled
    /// since.
    began: Option<Duration>,
    written: u64,
    /// The end of the wait for consumers that subscribe by pattern.
    waits_until_ms: i64,
    /// The topics for which a stopped group waits on the target.
    awaited: BTreeSet<String>,
    /// By topic.
    waits: BTreeMap<String, Wait>,
    alarms: BTreeMap<String, Alarm>,
}

/// The steps before and after the filling of a compacted topic, whose duration is unknown.
enum Wait {
    Count,
    LogCleaner,
}

impl FillingReport {
    /// A group has stopped until this topic is mirrored.
    pub(crate) fn mark_awaited(&self, topic: String) {
        self.0.lock().awaited.insert(topic);
    }
}

impl Link {
    /// `None` for the bundled broker.
    pub(crate) fn offsets_status(&self) -> Option<OffsetsStatus> {
        let mirror = &self.mirror;
        if mirror.features.keeps_offsets {
            return None;
        }
        let mut is_filling = false;
        let mut is_behind = mirror.padding_alarm().is_some();
        // Whether new records get other offsets too.
        let mut stays_different = false;
        let (mut different, mut parted) = (BTreeSet::new(), Vec::new());
        let mut with_history = BTreeSet::new();
        for MirroredPartition { replicator, .. } in mirror.partitions() {
            let id = &replicator.id;
            let Some(mapping) = replicator.mapping().map(|mapping| mapping.lock()) else {
                is_behind = true;
                continue;
            };
            is_filling |= mapping.is_filling();
            let positions = replicator.positions();
            is_behind |= !self.has_caught_up(&replicator);
            // A write with an unknown outcome may have landed at other offsets.
            is_behind |= mapping.keeps_offsets()
                && (positions.copy().end > positions.origin().end || mapping.flight().is_unknown);
            let differs = if mapping.keeps_offsets() {
                mapping.parted().is_some() || !mapping.pads_every_gap(mirror.origin().other())
            } else {
                !mapping.is_filling() && !mapping.is_identity() && !mirror.is_streams_topic(&id.topic)
            };
            if differs {
                stays_different |= !mapping.keeps_offsets() || mapping.end().source != mapping.end().target;
                different.insert(id.topic.clone());
            }
            if mapping.history_end().is_some() {
                with_history.insert(id.topic.clone());
            }
            parted.extend(mapping.parted().map(|Both { source, target }| PartedOffsets {
                topic: id.topic.clone(),
                partition: id.partition,
                source_from: source.start,
                source_to: source.end,
                target_from: target.start,
                target_to: target.end,
            }));
        }
        let searches = self.searches_status();
        let reason_to_wait = self.searches.reason_to_wait(searches.uncompared_partitions, self.env.elapsed());
        let mut filling = None;
        let (state, summary) = if is_filling {
            let (progress, summary) = self.filling_progress();
            filling = Some(progress);
            (OffsetsState::Filling, summary)
        } else if !different.is_empty() && !stays_different {
            let ranges = format_count(parted.len(), "range");
            (
                OffsetsState::Different,
                format!("different in {ranges} (see the alarms); later records have identical offsets"),
            )
        } else if !different.is_empty() {
            let topics = names(&Vec::from_iter(different.iter().cloned()));
            (OffsetsState::Different, format!("different in {topics}; groups are translated, but {AFFECTED}"))
        } else if is_behind {
            (OffsetsState::Behind, "not valid on both clusters until the mirror has caught up".to_owned())
        } else if let Some(reason) = reason_to_wait {
            (OffsetsState::Behind, reason)
        } else if mirror.identical_offsets {
            (
                OffsetsState::Identical,
                self.identical_summary(&Vec::from_iter(with_history), &searches.different_topics),
            )
        } else {
            (OffsetsState::Identical, "identical so far, but the plan has `offsets: translated`".to_owned())
        };
        Some(OffsetsStatus {
            state,
            summary,
            filling,
            different_topics: Vec::from_iter(different),
            parted,
            searches: mirror.identical_offsets.then_some(searches),
        })
    }

    fn has_caught_up(&self, replicator: &Replicator) -> bool {
        let lag_ms = replicator.positions().lag_ms(self.env.now_ms(), self.mirror.fresh_ms());
        replicator.halted().is_none()
            && lag_ms.is_some_and(|ms| ms.unsigned_abs() <= self.plan.gates.lag_ms_max)
    }

    fn identical_summary(&self, with_history: &[String], different_searches: &[String]) -> String {
        let mut exceptions = Vec::new();
        if self.plan.groups.iter().any(|group| group.is_streams()) {
            exceptions.push("the internal topics of Kafka Streams".to_owned());
        }
        if !with_history.is_empty() {
            exceptions.push(format!(
                "the compacted history of {}, where an offset of the source repeats records on the target",
                names(with_history)
            ));
        }
        let mut summary = "identical on both clusters".to_owned();
        if !exceptions.is_empty() {
            summary = format!("identical, except in {}", exceptions.join(" and in "));
        }
        if !different_searches.is_empty() {
            let topics = names(different_searches);
            summary += &format!(", but searches by timestamp differ in {topics} (see the alarms)");
        }
        summary
    }

    fn filling_progress(&self) -> (FillingProgress, String) {
        let report = self.filling.0.lock();
        let total: u64 = report.reached.values().map(|at| at.source.unsigned_abs()).sum();
        let filled: u64 = report.reached.values().map(|at| at.target.min(at.source).unsigned_abs()).sum();
        let mut summary = format!("filling the target, {filled} of {}", format_count(total, "offset"));
        let unfilled = report.reached.values().filter(|at| at.target < at.source).count();
        let mut remaining_ms = filling_ms(total - filled, unfilled as u64);
        if let Some(began) = report.began
            && report.written > 0
        {
            let per_s = report.written as f64 / (self.env.elapsed() - began).as_secs_f64();
            remaining_ms = ((total - filled) as f64 / per_s * 1_000.0) as u64;
            summary.push_str(&format!(" at {per_s:.0}/s"));
        }
        let wait_ms = (report.waits_until_ms - self.env.now_ms()).max(0).unsigned_abs();
        remaining_ms = remaining_ms.saturating_add(wait_ms);
        summary.push_str(&format!(", about {} left", format_rounded(remaining_ms)));
        if let Some((topic, wait)) = report.waits.first_key_value() {
            summary = match wait {
                Wait::Count => {
                    format!("counting the records of the compacted topic {topic}, to fill the target")
                }
                Wait::LogCleaner => {
                    format!("waiting for the target's log cleaner to remove the fillers of {topic}")
                }
            };
        } else if wait_ms > 0 {
            summary.push_str("; waiting to see whether a group on the target subscribes by pattern");
        }
        (FillingProgress { filled, total, remaining_ms }, summary)
    }

    pub(super) fn filling_alarms(&self) -> Vec<Alarm> {
        self.filling.0.lock().alarms.values().cloned().collect()
    }

    /// Each lasts until both clusters have deleted the ranges of its topic.
    pub(super) fn parted_alarms(&self) -> Vec<Alarm> {
        if !self.mirror.identical_offsets {
            return self.remaining_filler_alarms();
        }
        let mut of_partitions = Vec::new();
        for MirroredPartition { replicator, .. } in self.mirror.partitions() {
            let parted = replicator.mapping().and_then(|mapping| mapping.lock().parted().cloned());
            let Some(Both { source, target }) = parted else { continue };
            let id = &replicator.id;
            let mut ranges = format!("{} to {}", source.start, source.end - 1);
            if source != target {
                ranges += &format!(" on the source and {} to {} on the target", target.start, target.end - 1);
            }
            let cause = format!(
                "the offsets of {id} differ between the clusters for some records within {ranges}; groups are \
                 translated, but {AFFECTED}"
            );
            let fix = format!(
                "move such an application after it has passed that range, or use `towpath offsets translate {}`",
                shell_word(self.family())
            );
            of_partitions
                .push(Alarm::new(AlarmKind::OffsetsDiffer, cause, fix).of_partition(&id.topic, id.partition));
        }
        let mut alarms = one_for_each_topic(of_partitions);
        alarms.truncate(ALARMS_MAX);
        alarms.extend(self.remaining_filler_alarms());
        alarms
    }

    fn remaining_filler_alarms(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        for MirroredPartition { replicator, .. } in self.mirror.partitions() {
            let id = &replicator.id;
            let remaining = replicator.mapping().and_then(|mapping| mapping.lock().remaining_fillers());
            let Some(offsets) = remaining else { continue };
            if replicator.positions().of(Side::Target).start >= offsets.end {
                continue;
            }
            let cause = format!(
                "{id} has filler records from {} to {} on the target, behind a record of an application; \
                 `read_uncommitted` consumers receive them with null values",
                offsets.start,
                offsets.end - 1
            );
            let fix = "set `isolation.level=read_committed` in its consumers, or let them skip that range"
                .to_owned();
            alarms
                .push(Alarm::new(AlarmKind::OffsetsDiffer, cause, fix).of_partition(&id.topic, id.partition));
        }
        alarms
    }
}
