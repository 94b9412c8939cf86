//! Classifies the unsealed ranges of a broker's partitions, for the planners of merging and sealing.
//!
//! A range is *open* while merging could join it with a neighbour, or with a later upload. Any other range is
//! *settled*: it gives no reason to rewrite its object, and may be sealed.

use std::collections::HashSet;

use super::Rules;
use crate::maintenance::expiry::{Expiry, merge_window_ms, range_bytes_max};
use crate::metadata::config::{BrokerDefaults, TopicSettings};
use crate::metadata::{Image, ObjectId, PartitionId, PartitionImage, PartitionSegments, SegmentRange, Span};

/// What a broker may rewrite.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    /// The partitions of other brokers are skipped.
    pub node_id: i32,
    /// This partition is skipped too.
    pub compacting: Option<PartitionId>,
    /// Objects that are damaged or missing: they stay as they are until an operator repairs them.
    pub damaged: HashSet<ObjectId>,
}

pub(crate) struct SurveyedPartition<'a> {
    pub segments: &'a PartitionSegments,
    pub log_start: i64,
    /// A range of this size is not merged again.
    pub large_bytes: u64,
    pub run_bytes_max: u64,
    pub ranges: Vec<SurveyedRange<'a>>,
}

#[derive(Clone, Copy)]
pub(crate) struct SurveyedRange<'a> {
    pub range: &'a SegmentRange,
    pub expiry: Expiry,
    /// Neither a page nor the end of a time window lies between the previous range and this one.
    pub is_adjacent: bool,
    pub awaits_previous: bool,
    pub awaits_next: bool,
}

impl SurveyedRange<'_> {
    pub fn is_open(&self) -> bool {
        self.awaits_previous || self.awaits_next
    }
}

/// The partitions in scope, ordered by topic ID and index, as in the objects.
pub(crate) fn survey<'a>(image: &'a Image, rules: &Rules, scope: &Scope) -> Vec<SurveyedPartition<'a>> {
    let mut topics: Vec<_> = image.topics_by_id.values().collect();
    topics.sort_unstable_by_key(|topic| topic.id);
    let defaults = BrokerDefaults::of(&image.broker_configs, scope.node_id);
    let mut surveyed = Vec::new();
    for topic in topics {
        let mut settings = None;
        for index in topic.owned_by(scope.node_id) {
            if scope.compacting != Some((topic.id, index))
                && let Some(segments) = image.segments(topic.id, index)
                && segments.end().is_some()
            {
                let settings = settings.get_or_insert_with(|| TopicSettings::of(&topic.configs, defaults));
                surveyed.push(survey_partition(&topic.partitions[index as usize], segments, settings, rules));
            }
        }
    }
    surveyed
}

fn survey_partition<'a>(
    partition: &PartitionImage,
    segments: &'a PartitionSegments,
    settings: &TopicSettings,
    rules: &Rules,
) -> SurveyedPartition<'a> {
    let run_bytes_max = rules.bytes_max.min(range_bytes_max(settings));
    let large_bytes = rules.run_bytes.min(run_bytes_max) / 2;
    let window_ms = merge_window_ms(settings);
    let mut ranges: Vec<SurveyedRange> = Vec::with_capacity(segments.ranges().len());
    // Retention deletes only prefixes, so a range lives as long as the youngest record up to its end.
    let mut youngest_ms = 0;
    let mut previous_window = None;
    for span in segments.spans() {
        youngest_ms = youngest_ms.max(span.max_timestamp_ms());
        let Span::Range(range) = span else {
            previous_window = None;
            if let Some(previous) = ranges.last_mut() {
                previous.awaits_next = false;
            }
            continue;
        };
        let window = youngest_ms / window_ms;
        let is_adjacent = previous_window.replace(window) == Some(window);
        // Compaction joins the ranges that it has cleaned. Each of its objects would be a layer of its own.
        let can_grow = u64::from(range.length) < large_bytes && range.base_offset >= partition.compacted_to;
        let mut awaits_previous = false;
        if let Some(previous) = ranges.last_mut() {
            previous.awaits_next &= is_adjacent && can_grow;
            awaits_previous = previous.awaits_next;
        }
        let expiry = Expiry::of(settings, youngest_ms);
        ranges.push(SurveyedRange { range, expiry, is_adjacent, awaits_previous, awaits_next: can_grow });
    }
    SurveyedPartition { segments, log_start: partition.log_start, large_bytes, run_bytes_max, ranges }
}
