//! Which topics a link was made for, and what follows when a cluster deletes one or creates it again.
//!
//! An offset belongs to a topic ID, not to a name. OffsetCommit names the topic, so the cluster cannot reject
//! an offset of an earlier topic, and a group that resumes at such an offset skips records.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::restart::Restart;
use crate::Side;
use crate::alarms::{Fix, FixAction};
use crate::gates::Risk;
use crate::transition::Position;

/// The journal's record of one topic of a link. An ID is nil if its cluster has no topic IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedTopic {
    pub source_id: Uuid,
    pub target_id: Uuid,
    pub phase: TopicPhase,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicPhase {
    Mirrored,
    /// The source has deleted the topic. Without topic IDs, only this shows that a later topic is another one.
    SourceGone,
    /// The link continues with the source's current topic when the family starts.
    Restarting(Restart),
    /// Both clusters have deleted the topic. The link ends it when the family starts.
    Retiring,
    /// The topic has ended, so the link does not miss it although the plan may still name it.
    Retired,
}

impl LinkedTopic {
    /// Whether the source is known to have deleted the topic with the ID `source_id`.
    pub fn is_source_gone(&self) -> bool {
        match &self.phase {
            TopicPhase::Mirrored => false,
            TopicPhase::Restarting(restart) => restart.is_source_recreated,
            TopicPhase::SourceGone | TopicPhase::Retiring | TopicPhase::Retired => true,
        }
    }
}

/// What one cluster has under the name of a linked topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopicState {
    #[default]
    Same,
    Deleted,
    Recreated {
        partitions: i32,
    },
}

/// The states of one linked topic on both clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicChange {
    pub source: TopicState,
    pub target: TopicState,
}

/// Why a topic blocks a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedTopic {
    pub reason: String,
    pub fix: String,
}

impl TopicChange {
    pub fn on(self, side: Side) -> TopicState {
        match side {
            Side::Source => self.source,
            Side::Target => self.target,
        }
    }

    pub fn set(&mut self, side: Side, state: TopicState) {
        match side {
            Side::Source => self.source = state,
            Side::Target => self.target = state,
        }
    }

    pub fn is_unchanged(self) -> bool {
        self == TopicChange::default()
    }

    pub fn is_retired(self) -> bool {
        self.source == TopicState::Deleted && self.target == TopicState::Deleted
    }

    pub fn reason(self, topic: &str) -> String {
        let mut events = Vec::new();
        for side in [Side::Source, Side::Target] {
            match self.on(side) {
                TopicState::Same => {}
                TopicState::Deleted => events.push(format!("deleted on the {side}")),
                TopicState::Recreated { .. } => events.push(format!("deleted and re-created on the {side}")),
            }
        }
        format!("topic {topic} was {} while it was linked", events.join(" and "))
    }

    /// `origin` is the side that the link of `family` fetches from.
    pub fn fix(self, family: &str, topic: &str, origin: Side) -> Fix {
        use TopicState::{Deleted, Recreated, Same};
        const STOP: &str = "stop the topic's consumers that have moved to the target";
        let first = match (self.source, self.target) {
            (Deleted, Deleted) => {
                return "no action is needed: the link ends the topic as soon as no move is in progress"
                    .into();
            }
            (Deleted, Same | Recreated { .. }) => {
                "if the topic is retired, let the groups on the target consume \
                 its records, and delete it there too; otherwise create it on the source again, and"
                    .to_owned()
            }
            (Same, Deleted) => {
                format!(
                    "the source has the only copy of the topic's records; for the groups on the target to get \
                     those that they have not read, {STOP}, and"
                )
            }
            (Recreated { .. }, Same) if origin == Side::Target => {
                "let the groups on the target consume the old records, and".to_owned()
            }
            (Recreated { .. }, Same) => {
                format!("let the groups on the target consume the old records, {STOP}, and")
            }
            (Same | Recreated { .. }, Recreated { .. }) | (Recreated { .. }, Deleted) | (Same, Same) => {
                format!("{STOP}, and")
            }
        };
        let last = if (self.source, self.target) == (Same, Deleted) {
            "; if the topic is retired and no group needs its records, delete it on the source too"
        } else {
            ""
        };
        Fix::with(FixAction::Resume.of(family).accepting(Risk::Recreated.of(topic)), |command| {
            format!("{first} run {command} to continue with the source's topic from its start{last}")
        })
    }
}

/// The linked topics that are deleted or re-created on either cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicChanges(BTreeMap<String, TopicChange>);

impl TopicChanges {
    /// Ignores a topic that is unchanged.
    pub fn insert(&mut self, topic: String, change: TopicChange) {
        if !change.is_unchanged() {
            self.0.insert(topic, change);
        }
    }

    pub fn merge(&mut self, other: TopicChanges) {
        self.0.extend(other.0);
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    pub fn of(&self, topic: &str) -> TopicChange {
        self.0.get(topic).copied().unwrap_or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &TopicChange)> {
        self.0.iter()
    }

    /// The offsets that may be committed on the source in place of `translated`, sorted by topic and partition.
    /// `earlier` has those that Towpath has left there before, newest first.
    ///
    /// A group that has left the source has consumed nothing of a topic that was re-created there. It gets offset
    /// 0, because without an offset its `auto.offset.reset` could skip the new records. If only the target's
    /// topic has changed, the earlier offsets are still valid.
    pub fn for_source(&self, mut translated: Vec<Position>, earlier: &[Position]) -> Vec<Position> {
        let consumed: BTreeSet<String> =
            translated.iter().chain(earlier).map(|at| at.topic.clone()).collect();
        translated.retain(|at| !self.contains(&at.topic));
        for (topic, change) in self.0.iter().filter(|(topic, _)| consumed.contains(*topic)) {
            match change.source {
                TopicState::Deleted => {}
                TopicState::Recreated { partitions } => {
                    for partition in 0..partitions {
                        translated.push(Position {
                            topic: topic.clone(),
                            partition,
                            offset: 0,
                            metadata: None,
                        });
                    }
                }
                TopicState::Same => {
                    translated.extend(earlier.iter().filter(|at| at.topic == *topic).cloned())
                }
            }
        }
        translated.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        translated.dedup_by(|later, first| later.is_of_same(first));
        translated
    }
}

#[cfg(test)]
mod tests {
    use super::TopicState::{Deleted, Recreated, Same};
    use super::*;

    fn at(topic: &str, partition: i32, offset: i64) -> Position {
        Position { topic: topic.into(), partition, offset, metadata: None }
    }

    #[test]
    fn no_offset_crosses_to_another_topic_id() {
        let for_source = |source, target| {
            let mut changes = TopicChanges::default();
            changes.insert("views".into(), TopicChange { source, target });
            changes.insert("unread".into(), TopicChange { source, target });
            let earlier = [at("views", 0, 70), at("views", 0, 50)];
            changes.for_source(vec![at("views", 0, 90), at("carts", 0, 5)], &earlier)
        };
        let (carts, new) = (at("carts", 0, 5), Recreated { partitions: 2 });
        assert_eq!(for_source(Same, Same), [carts.clone(), at("views", 0, 90)]);
        assert_eq!(for_source(new, Same), [carts.clone(), at("views", 0, 0), at("views", 1, 0)]);
        assert_eq!(for_source(Same, new), [carts.clone(), at("views", 0, 70)]);
        assert_eq!(for_source(Deleted, Same), [carts]);
    }

    #[test]
    fn the_fix_is_one_command() {
        let change = TopicChange { source: Recreated { partitions: 1 }, target: Same };
        let command = change.fix("shop", "views", Side::Source).command.unwrap();
        assert_eq!(command.to_string(), "towpath resume shop --accept recreated=views");
    }
}
