//! When applications last wrote each topic on each cluster. The answers for the producers' owners rest on these times.

use std::collections::BTreeMap;

use towpath_linker_base::error::Side;
use towpath_linker_mirror::maps::Both;
use towpath_plans::gates::QUIET_MS_MIN;
use towpath_plans::owners::Topic;
use towpath_wire::client::TopicPartition;

use super::Producers;

/// For this long after a direct write, new offsets on the other cluster may be its copy or padding.
const COPIED_WITHIN_MS: i64 = 10_000;

#[derive(Default)]
pub(super) struct TopicWrites {
    /// The origin of each partition and its end offset, at the previous sample.
    ends: BTreeMap<TopicPartition, (Side, i64)>,
    topics: BTreeMap<String, Writes>,
}

struct Writes {
    observed_since_ms: i64,
    has_direct_writes: bool,
    last_ms: Both<Option<i64>>,
}

impl TopicWrites {
    /// Writes may have been missed, so the time until now does not show that a topic is quiet.
    pub(super) fn interrupt(&mut self, now_ms: i64) {
        self.topics.values_mut().for_each(|writes| writes.observed_since_ms = now_ms);
    }

    /// The gate `direct-writers` has found a write that was made by `by_ms`, possibly long before the link. The topic
    /// is quiet only when that gate passes.
    pub(super) fn record_direct_write(&mut self, topic: &str, by_ms: i64) {
        if let Some(writes) = self.topics.get_mut(topic) {
            writes.has_direct_writes = true;
            if writes.last_ms.source.is_none() {
                writes.observed_since_ms = writes.observed_since_ms.max(by_ms);
            }
        }
    }

    /// Records a write of an application that connects to `side`.
    pub(super) fn record(&mut self, topic: &str, side: Side, at_ms: i64) {
        if let Some(writes) = self.topics.get_mut(topic) {
            writes.last_ms[side] = writes.last_ms[side].max(Some(at_ms));
        }
    }
}

impl Producers {
    /// The writes to each mirrored topic. Reads only the service's memory.
    pub(crate) fn topic_writes(&self) -> Vec<Topic> {
        self.sample_topic_writes();
        let now_ms = self.link.env.now_ms();
        let mut topics = BTreeMap::new();
        for placed in self.link.mirror.partitions() {
            let is_filling = placed.replicator.mapping().is_some_and(|mapping| mapping.lock().is_filling());
            *topics.entry(placed.replicator.id.topic.clone()).or_insert(false) |= is_filling;
        }
        let seen = self.topic_writes.lock();
        let topic = |(name, is_filling): (String, bool)| match seen.topics.get(&name) {
            Some(writes) => Topic {
                name,
                is_filling,
                is_observed: now_ms - writes.observed_since_ms >= QUIET_MS_MIN,
                has_direct_writes: writes.has_direct_writes,
                last_source_write_ms: writes.last_ms.source,
                last_target_write_ms: writes.last_ms.target,
            },
            None => Topic { name, is_filling, ..Topic::default() },
        };
        topics.into_iter().map(topic).collect()
    }

    /// Direct writes show the producers of one cluster, and the origin's end offsets those of the other.
    pub(super) fn sample_topic_writes(&self) {
        let mirror = &self.link.mirror;
        let (now_ms, origin) = (self.link.env.now_ms(), mirror.origin());
        let mut direct = self.last_move().map(|moved| self.last_writes(&moved)).unwrap_or_default();
        let is_early = mirror.is_early_write(Side::Target, &self.link.journal);
        if is_early {
            let early = mirror.strays_waiting().into_iter().filter(|(_, side, _)| *side == Side::Target);
            direct.extend(early.map(|(id, _, _)| (id.topic, now_ms)));
        }
        // The source's end offsets then include forwarded records, which `watch_redeploy` tells apart.
        let is_forwarding = mirror.features.forwards_producers && origin == Side::Source;
        let mut ends = Vec::new();
        for placed in mirror.partitions() {
            let positions = placed.replicator.positions();
            let is_filling = placed.replicator.mapping().is_some_and(|mapping| mapping.lock().is_filling());
            if positions.origin_answered_ms > 0 && !is_filling {
                ends.push((placed.replicator, positions.of(origin).end));
            }
        }
        let mut seen = self.topic_writes.lock();
        for (replicator, end) in ends {
            let id = &replicator.id;
            let Some(known) = seen.ends.get_mut(id) else {
                seen.ends.insert(id.clone(), (origin, end));
                let unwritten =
                    Writes { observed_since_ms: now_ms, has_direct_writes: false, last_ms: Both::default() };
                seen.topics.entry(id.topic.clone()).or_insert(unwritten);
                continue;
            };
            let (known_origin, known_end) = std::mem::replace(known, (origin, end));
            let may_be_copy =
                !is_early && direct.get(&id.topic).is_some_and(|at_ms| now_ms - at_ms < COPIED_WITHIN_MS);
            if known_origin == origin && end > known_end && !is_forwarding && !may_be_copy {
                seen.record(&id.topic, origin, now_ms);
            }
        }
        for (topic, at_ms) in direct {
            seen.record(&topic, origin.other(), at_ms);
        }
    }
}
