//! What the idempotent producers, the consumers and the observer of offsets saw, and its checks. It does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use towpath_wire::client::TopicPartition;

const EXAMPLES_MAX: usize = 5;

/// A partition and an offset.
pub type Place = (TopicPartition, i64);
/// Values are unique, so they identify their records.
pub type Log = BTreeMap<Place, String>;
/// Committed offsets by group, and high watermarks under [`HIGH_WATERMARK`].
pub type Offsets = BTreeMap<(&'static str, TopicPartition), i64>;
pub const HIGH_WATERMARK: &str = "the high watermark";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Anomaly {
    /// An acknowledged record is not at its offset.
    Lost,
    Duplicated,
    /// No producer has an acknowledgement for the record.
    Invented,
    /// A record precedes an earlier record of its producer.
    Reordered,
    /// Two acknowledgements or reads disagree about an offset.
    TwoValues,
    /// A committed offset or a high watermark is below one that was acknowledged or read before.
    OffsetWentBack,
    /// A group has consumed past a record without receiving it.
    Skipped,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Findings {
    /// Only the anomalies that occurred.
    pub counts: BTreeMap<Anomaly, usize>,
    pub examples: Vec<String>,
}

impl Findings {
    fn add(&mut self, anomaly: Anomaly, example: String) {
        let count = self.counts.entry(anomaly).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            self.examples.push(format!("{anomaly:?}: {example}"));
        }
    }
}

#[derive(Debug, Default)]
pub struct History {
    pub acknowledged: BTreeMap<String, Place>,
    pub delivered: BTreeSet<Place>,
    /// The first value that was acknowledged or read at each offset.
    values: Log,
    /// The highest offsets that were acknowledged or read.
    pub floors: Offsets,
    pub offsets_checked: usize,
    pub findings: Findings,
}

/// The values of one producer sort in the order of their numbers.
pub fn value_of(producer: &str, number: u64) -> String {
    format!("{producer} {number:012}")
}

impl History {
    pub fn acknowledge(&mut self, place: Place, value: String) {
        self.see(&place, &value);
        self.acknowledged.insert(value, place);
    }

    pub fn deliver(&mut self, place: Place, value: &str) {
        self.see(&place, value);
        self.delivered.insert(place);
    }

    fn see(&mut self, place: &Place, value: &str) {
        let first = self.values.entry(place.clone()).or_insert_with(|| value.to_owned());
        if first != value {
            self.findings.add(Anomaly::TwoValues, format!("{}@{} is {first} and {value}", place.0, place.1));
        }
    }

    pub fn raise_floor(&mut self, name: &'static str, partition: TopicPartition, offset: i64) {
        let floor = self.floors.entry((name, partition)).or_insert(offset);
        *floor = offset.max(*floor);
    }

    /// Checks the offset in a response against the `floors` from before its request.
    pub fn observe(&mut self, floors: &Offsets, name: &'static str, partition: TopicPartition, offset: i64) {
        if let Some(floor) = floors.get(&(name, partition.clone())).filter(|floor| offset < **floor) {
            let example = format!("{name} of {partition} was {floor}, and is {offset}");
            self.findings.add(Anomaly::OffsetWentBack, example);
        }
        self.offsets_checked += 1;
        self.raise_floor(name, partition, offset);
    }

    /// Whether the consumers have received the last record of every partition.
    pub fn is_consumed(&self) -> bool {
        let last: BTreeMap<_, _> = self.values.keys().map(|place| (&place.0, place)).collect();
        last.values().all(|place| self.delivered.contains(place))
    }

    /// Checks the final log of a topic on one cluster. Every send has been acknowledged by then.
    pub fn check(&mut self, cluster: &str, topic: &str, log: &Log) {
        let describe =
            |place: &Place, value: &str| format!("{value} at {}@{} of the {cluster}", place.0, place.1);
        for (place, value) in self.values.iter().filter(|(place, _)| place.0.topic == topic) {
            if log.get(place) != Some(value) {
                self.findings.add(Anomaly::Lost, describe(place, value));
            }
        }
        let (mut present, mut last_of_producer) = (BTreeSet::new(), BTreeMap::new());
        for (place, value) in log {
            self.see(place, value);
            let previous = last_of_producer.insert((&place.0, value.split(' ').next()), value);
            let anomaly = if !present.insert(value) {
                Anomaly::Duplicated
            } else if !self.acknowledged.contains_key(value) {
                Anomaly::Invented
            } else if previous > Some(value) {
                Anomaly::Reordered
            } else if !self.delivered.contains(place) {
                Anomaly::Skipped
            } else {
                continue;
            };
            self.findings.add(anomaly, describe(place, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Anomaly::*;
    use super::*;

    fn log(numbers: &[u64]) -> Log {
        let places = (0..).map(|offset| (TopicPartition::new("t", 0), offset));
        places.zip(numbers.iter().map(|&number| value_of("p", number))).collect()
    }

    fn anomalies(acknowledged: &[u64], delivered: &[u64], stored: &[u64]) -> Vec<Anomaly> {
        let mut history = History::default();
        log(acknowledged).into_iter().for_each(|(place, value)| history.acknowledge(place, value));
        log(delivered).into_iter().for_each(|(place, value)| history.deliver(place, &value));
        history.check("target", "t", &log(stored));
        history.findings.counts.into_keys().collect()
    }

    #[test]
    fn each_planted_anomaly_of_a_log_is_found() {
        assert_eq!(anomalies(&[9, 10], &[9, 10], &[9, 10]), []);
        assert_eq!(anomalies(&[1, 2], &[1], &[1]), [Lost]);
        assert_eq!(anomalies(&[1, 2], &[1, 2], &[1, 2, 2]), [Duplicated]);
        assert_eq!(anomalies(&[1], &[1, 2], &[1, 2]), [Invented]);
        assert_eq!(anomalies(&[2, 1], &[2, 1], &[2, 1]), [Reordered]);
        assert_eq!(anomalies(&[1, 2], &[1, 3], &[1, 2]), [TwoValues]);
        assert_eq!(anomalies(&[1, 2], &[1], &[1, 2]), [Skipped]);
    }

    #[test]
    fn an_offset_may_only_miss_commits_that_were_concurrent_with_its_request() {
        let (mut history, partition) = (History::default(), TopicPartition::new("t", 0));
        let before = history.floors.clone();
        history.raise_floor("g", partition.clone(), 7);
        history.observe(&before, "g", partition.clone(), 5);
        assert!(history.findings.counts.is_empty());
        history.observe(&history.floors.clone(), "g", partition, 6);
        assert_eq!(history.findings.counts, [(OffsetWentBack, 1)].into());
    }
}
