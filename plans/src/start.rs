//! The plan key `start`: how much history a link copies, and the record of what it has omitted.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

use crate::Plan;
use crate::evidence::format_utc;
use crate::gates::is_internal_topic;
use crate::model::{format_duration, parse_duration};
use crate::topics::holds_state;

/// How long before the lowest committed offset `start: needed` begins.
pub const NEEDED_MARGIN_MS: i64 = 3_600_000;
/// Five years. Debezium and others set a huge `retention.ms` instead of -1.
const UNLIMITED_RETENTION_MS: u64 = 5 * 365 * 86_400_000;

/// Where a new link begins in each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    #[default]
    Earliest,
    Needed,
    /// Counted back from the time of the first `link`.
    AgeMs(u64),
    TimeMs(i64),
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Start, String> {
        if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
            return Ok(Start::TimeMs(time.unix_timestamp() * 1_000 + i64::from(time.millisecond())));
        }
        match (text, parse_duration(text)) {
            ("earliest", _) => Ok(Start::Earliest),
            ("needed", _) => Ok(Start::Needed),
            // A bare 0 could mean offset 0, which is the opposite of the age 0.
            ("0", _) | (_, Err(_)) => Err(format!("start is {text:?}, which is neither a time nor an age")),
            (_, Ok(age_ms)) => Ok(Start::AgeMs(age_ms)),
        }
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Start::Earliest => f.write_str("earliest"),
            Start::Needed => f.write_str("needed"),
            Start::AgeMs(0) => f.write_str("0s"),
            Start::AgeMs(ms) => f.write_str(&format_duration(ms)),
            Start::TimeMs(ms) => f.write_str(&format_utc(ms)),
        }
    }
}

/// Why `start` does not apply to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopiedWhole {
    /// An application restores its state from the topic.
    State,
    /// The topic's owner keeps every record, so an unknown reader may need the first one.
    UnlimitedRetention,
}

/// What decides whether `start` may omit a topic's old records.
#[derive(Clone, Copy, Debug)]
pub struct TopicHistory<'a> {
    pub name: &'a str,
    pub is_compacted: bool,
    /// `None` if there is no limit, or if it is unknown.
    pub retention_ms: Option<u64>,
    pub retention_bytes: Option<u64>,
}

impl TopicHistory<'_> {
    /// The reason that applies unless a plan says more.
    pub fn copied_whole(&self) -> Option<CopiedWhole> {
        let is_unlimited = self.retention_ms.is_none_or(|ms| ms >= UNLIMITED_RETENTION_MS);
        if self.is_compacted || holds_state(self.name) {
            Some(CopiedWhole::State)
        } else if is_unlimited && self.retention_bytes.is_none() {
            Some(CopiedWhole::UnlimitedRetention)
        } else {
            None
        }
    }

    /// `omit_history_of` overrules only the retention.
    pub fn copied_whole_by(&self, plan: &Plan) -> Option<CopiedWhole> {
        if plan.groups.iter().any(|group| is_internal_topic(&group.name, self.name)) {
            return Some(CopiedWhole::State);
        }
        let is_listed = plan.omit_history_of.iter().any(|topic| topic == self.name);
        match self.copied_whole() {
            Some(CopiedWhole::UnlimitedRetention) if is_listed => None,
            reason => reason,
        }
    }
}

/// The records of one topic that precede the link's start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedTopic {
    pub topic: String,
    /// Nil if the source had no topic IDs.
    pub source_topic_id: Uuid,
    /// Sorted by partition. Partitions that are copied whole are not listed.
    pub ranges: Vec<OmittedRange>,
}

/// Source offsets that the link has not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedRange {
    pub partition: i32,
    /// The log start offset when the plan was linked.
    pub from: i64,
    /// The first offset that the link copies.
    pub to: i64,
}

impl OmittedTopic {
    /// Saturates, because the numbers may come from an untrusted bundle.
    pub fn offsets(&self) -> u64 {
        self.ranges.iter().map(|range| range.to.abs_diff(range.from)).fold(0, u64::saturating_add)
    }

    /// The first offset of the partition that the link copies; 0 if nothing is omitted.
    pub fn start_of(&self, partition: i32) -> i64 {
        let found = self.ranges.binary_search_by_key(&partition, |range| range.partition);
        found.map_or(0, |index| self.ranges[index].to)
    }

    /// The ranges do not apply to a topic that was re-created under the same name.
    pub fn is_of(&self, source_topic_id: Uuid) -> bool {
        self.source_topic_id.is_nil() || self.source_topic_id == source_topic_id
    }
}

/// The omitted records of one link, sorted by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omitted(Vec<OmittedTopic>);

impl Omitted {
    pub fn new(mut topics: Vec<OmittedTopic>) -> Omitted {
        topics.sort_by(|one, other| one.topic.cmp(&other.topic));
        Omitted(topics)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn topics(&self) -> &[OmittedTopic] {
        &self.0
    }

    pub fn topic(&self, name: &str) -> Option<&OmittedTopic> {
        self.0.binary_search_by(|one| one.topic.as_str().cmp(name)).ok().map(|index| &self.0[index])
    }

    /// As [`OmittedTopic::start_of`].
    pub fn start_of(&self, topic: &str, partition: i32) -> i64 {
        self.topic(topic).map_or(0, |topic| topic.start_of(partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlanError;

    fn plan(key: &str) -> Result<Plan, PlanError> {
        Plan::from_yaml("plan", &format!("family: f\nsource: a\ntarget: b\ntopics: [t]\ngroups: [g]\n{key}"))
    }

    #[test]
    fn only_a_later_start_changes_the_hash_of_a_plan() {
        let without = plan("").unwrap();
        assert!(!without.canonical().contains("\"start\""));
        assert_eq!(plan("start: earliest").unwrap().hash(), without.hash());
        for (text, start) in [
            ("needed", Start::Needed),
            ("2h", Start::AgeMs(7_200_000)),
            ("0s", Start::AgeMs(0)),
            ("1970-01-01T01:00:02.5+01:00", Start::TimeMs(2_500)),
        ] {
            let read = plan(&format!("start: {text}")).unwrap();
            assert_eq!((read.start, start.to_string().parse()), (start, Ok(start)));
            assert_ne!(read.hash(), without.hash());
        }
    }

    #[test]
    fn state_is_never_cut_and_unlimited_retention_only_on_request() {
        let reason = |name: &str, retention_ms: Option<u64>, key: &str| {
            let history = TopicHistory { name, is_compacted: false, retention_ms, retention_bytes: None };
            history.copied_whole_by(&plan(key).unwrap())
        };
        let day = Some(86_400_000);
        for name in [
            "schema-history.shop",
            "dbhistory.shop",
            "app-counts-changelog",
            "g-by-key-repartition",
            "_schemas",
            "kafkasql-journal",
            "connect-offsets",
            "_confluent-ksql-a__command_topic",
        ] {
            let listed = format!("omit_history_of: [{name}]");
            assert_eq!(reason(name, day, &listed), Some(CopiedWhole::State), "{name}");
        }
        assert_eq!(reason("order-history", day, ""), None);
        for unlimited in [None, Some(i64::MAX.unsigned_abs())] {
            assert_eq!(reason("t", unlimited, "omit_history_of: [u]"), Some(CopiedWhole::UnlimitedRetention));
            assert_eq!(reason("t", unlimited, "omit_history_of: [t]"), None);
        }
    }

    #[test]
    fn an_ambiguous_start_is_rejected() {
        for text in
            ["0", "\"0\"", "1700000000", "latest", "2026-01-01", "2026-01-01T00:00:00", "-1h", "[]", ""]
        {
            assert!(plan(&format!("start: {text}")).is_err(), "{text}");
        }
    }
}
