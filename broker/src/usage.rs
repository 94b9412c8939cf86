//! Traffic and size by topic, and lag by group. They are computed at each scrape, and each has a bounded number of
//! series, whatever the number of topics and groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use prometheus::IntGaugeVec;
use tokio::sync::MutexGuard;

use crate::cluster::PeerRequest;
use crate::metrics::UsageMetrics;
use crate::partition::HighWatermarks;
use crate::state::BrokerState;

/// The topics or groups with a series of their own. The others are summed up under `OTHERS`.
const SERIES_MAX: usize = 500;
/// No topic can have this name.
const OTHERS: &str = "(others)";

#[derive(Default)]
struct TopicUsage {
    bytes_in: u64,
    bytes_out: u64,
    stored_bytes: u64,
}

impl UsageMetrics {
    /// The series stay as they are while the result lives, so that a concurrent scrape finds none missing.
    pub async fn refresh(&self, broker: &BrokerState) -> MutexGuard<'_, impl Sized + use<>> {
        let lags = group_lags(broker).await;
        let mut counted = self.counted.lock().await;
        let mut topics: HashMap<Arc<str>, TopicUsage> = HashMap::new();
        for partition in broker.partitions.registry.all().iter() {
            let usage = topics.entry(partition.name().topic.clone()).or_default();
            let (bytes_in, bytes_out) = partition.traffic.take_unexported();
            usage.bytes_in += bytes_in;
            usage.bytes_out += bytes_out;
            usage.stored_bytes += partition.size_bytes();
        }
        let image = broker.metadata.image();
        counted.retain(|topic| {
            let exists = image.topic(topic).is_some();
            if !exists {
                let _ = self.bytes_in.remove_label_values(&[topic]);
                let _ = self.bytes_out.remove_label_values(&[topic]);
            }
            exists
        });
        let mut active =
            Vec::from_iter(topics.iter().filter(|(_, usage)| usage.bytes_in + usage.bytes_out > 0));
        active.sort_unstable_by_key(|(_, usage)| Reverse(usage.bytes_in + usage.bytes_out));
        for (topic, usage) in active {
            if counted.len() < SERIES_MAX {
                counted.insert(topic.clone());
            }
            let label: &str = if counted.contains(topic) { topic } else { OTHERS };
            self.bytes_in.with_label_values(&[label]).inc_by(usage.bytes_in);
            self.bytes_out.with_label_values(&[label]).inc_by(usage.bytes_out);
        }
        set_largest(
            &self.stored_bytes,
            topics.iter().map(|(topic, usage)| (&**topic, usage.stored_bytes as i64)).collect(),
        );
        set_largest(&self.lag, lags.iter().map(|(group, lag)| (group.as_str(), *lag)).collect());
        counted
    }
}

#[cfg(test)]
impl UsageMetrics {
    pub fn collect(&self) -> Vec<prometheus::proto::MetricFamily> {
        use prometheus::core::Collector;
        let mut all = [
            self.bytes_in.collect(),
            self.bytes_out.collect(),
            self.stored_bytes.collect(),
            self.lag.collect(),
        ]
        .concat();
        all.retain(|family| !family.get_metric().is_empty());
        all
    }
}

fn set_largest(gauges: &IntGaugeVec, mut values: Vec<(&str, i64)>) {
    values.sort_unstable_by_key(|(name, value)| (Reverse(*value), *name));
    gauges.reset();
    for (rank, (name, value)) in values.into_iter().enumerate() {
        gauges.with_label_values(&[if rank < SERIES_MAX { name } else { OTHERS }]).add(value);
    }
}

/// A group is omitted if a leader has not responded, because a part of its lag would look like less lag.
async fn group_lags(broker: &BrokerState) -> BTreeMap<String, i64> {
    let (image, groups) = (broker.metadata.image(), broker.groups.consumed_offsets());
    let names = BTreeSet::from_iter(groups.iter().flat_map(|(_, topics)| topics.keys()));
    let topic_ids = Vec::from_iter(names.into_iter().filter_map(|name| Some(image.topic(name)?.id)));
    if topic_ids.is_empty() {
        return BTreeMap::new();
    }
    let own = broker.partitions.high_watermarks(&topic_ids);
    let others = broker.call_others::<HighWatermarks>(PeerRequest::HighWatermarks(topic_ids)).await;
    let mut ends = HashMap::new();
    for (topic_id, partitions) in others.into_values().flatten().chain(own) {
        ends.extend(partitions.into_iter().map(|(index, end)| ((topic_id, index), end)));
    }
    let lag = |topics: &BTreeMap<String, Vec<(i32, i64)>>| {
        let mut lag = 0_i64;
        for (name, offsets) in topics {
            let Some(topic) = image.topic(name) else { continue };
            for (index, committed) in offsets {
                lag = lag.saturating_add((ends.get(&(topic.id, *index))? - committed).max(0));
            }
        }
        Some(lag)
    };
    groups.iter().filter_map(|(group, topics)| Some((group.clone(), lag(topics)?))).collect()
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector;

    use super::*;

    #[test]
    fn any_number_of_groups_has_a_bounded_number_of_series_with_the_same_sum() {
        let gauges = IntGaugeVec::new(prometheus::Opts::new("lag", "lag"), &["group"]).unwrap();
        let names = Vec::from_iter((0..2_000).map(|number| number.to_string()));
        set_largest(&gauges, names.iter().map(String::as_str).zip(0..).collect());
        assert_eq!(gauges.collect()[0].get_metric().len(), SERIES_MAX + 1);
        assert_eq!(gauges.with_label_values(&["1999"]).get(), 1_999);
        assert_eq!(gauges.with_label_values(&[OTHERS]).get(), (0..1_500).sum::<i64>());
    }
}
