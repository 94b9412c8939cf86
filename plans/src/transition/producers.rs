//! The cluster that a family's producers write to.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Event, FinalPosition, GroupMove, MoveKind, Position, transition};
use crate::Side;
use crate::gates::{Replication, TopicQuietPeriod};

/// The cluster that a family's producers write to, or the move that is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProducersState {
    /// The producers write to the source. Produce requests to the target are forwarded to the source.
    AtSource,
    /// A cutover is in progress. Only the target knows whether the switch has happened.
    ToTarget,
    /// The producers write to the target, and the link writes all records back to the source.
    AtTarget,
    /// A rollback is in progress. Only the target knows whether the switch has happened.
    ToSource,
    /// The producers write to the target permanently, and the family's migration is ending.
    Ending,
}

/// Completes the sentence "the producers are …".
impl std::fmt::Display for ProducersState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::AtSource => "on the source",
            Self::ToTarget => "moving to the target",
            Self::AtTarget => "on the target",
            Self::ToSource => "moving to the source",
            Self::Ending => "permanently on the target",
        })
    }
}

/// A deny ACL that keeps a principal from writing to a topic at the source directly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeniedWriter {
    pub topic: String,
    /// In Kafka's format, such as `User:shop`.
    pub principal: String,
}

/// The journal's record of a family's producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducersMove {
    pub family: String,
    pub state: ProducersState,
    /// Increases with each move. The target lets only the attempt that paused the producers finish the move.
    pub attempt: u64,
    /// When the state was entered, in milliseconds since the epoch.
    pub since_ms: i64,
    /// The reason for the last change.
    pub because: String,
    /// The operator who requested the last move.
    pub actor: String,
    /// The topics, which all move together.
    pub topics: Vec<String>,
    /// The source's end offsets at the last switch.
    pub ends: Vec<Position>,
    /// The topic configs, as `TOPIC KEY`, that differed between the clusters before the cutover. Such a
    /// difference raises no alarm.
    #[serde(default)]
    pub settings_left: Vec<String>,
    /// By topic, the target's replication at a cutover with `--accept durability`. It raises no alarm.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted_replication: BTreeMap<String, Replication>,
    /// By topic, the quiet periods that were running when the gate `direct-writers` let a cutover to the bundled broker
    /// pass. The link then copies direct writes without a command. `None` after an override, and in version 0.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_periods: Option<BTreeMap<String, TopicQuietPeriod>>,
    /// The ACLs that `--deny-direct` has added on the source, or was about to add.
    #[serde(default)]
    pub denied: Vec<DeniedWriter>,
    /// The groups that move with the producers. Empty if the latest move was undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<StoppedGroup>,
}

/// A group that is stopped and drained, and moves if and only if the producers move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedGroup {
    pub group: String,
    /// The attempt of the group's move.
    pub attempt: u64,
    pub finals: Vec<FinalPosition>,
}

/// An input of [`producers_transition`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProducersEvent {
    /// An operator has requested a move, and every gate has passed.
    Begin {
        verb: MoveKind,
        actor: String,
        /// The value of `--reason`.
        reason: String,
        /// The family's topics.
        topics: Vec<String>,
        /// The principals that may no longer write to the source directly.
        denied: Vec<DeniedWriter>,
        /// See [`ProducersMove::settings_left`].
        settings_left: Vec<String>,
        /// See [`ProducersMove::accepted_replication`].
        accepted_replication: BTreeMap<String, Replication>,
        /// The groups that move with the producers.
        groups: Vec<StoppedGroup>,
    },
    /// The target has switched the producers to the other cluster.
    Switched {
        /// The end offsets at the switch.
        ends: Vec<Position>,
    },
    /// The move has failed, and the producers continue on their original cluster.
    Undone { reason: String },
    /// The deny ACLs are removed.
    Allowed,
    /// An operator ends the migration.
    End {
        actor: String,
        /// The value of `--reason`.
        reason: String,
    },
}

impl ProducersMove {
    /// Producers that have never moved.
    pub fn new(family: impl Into<String>) -> Self {
        Self {
            family: family.into(),
            state: ProducersState::AtSource,
            attempt: 0,
            since_ms: 0,
            because: String::new(),
            actor: String::new(),
            topics: Vec::new(),

            ends: Vec::new(),
            settings_left: Vec::new(),
            accepted_replication: BTreeMap::new(),
            quiet_periods: None,
            denied: Vec::new(),
            groups: Vec::new(),
        }
    }

    /// The side that the producers write to, according to the journal.
    pub fn side(&self) -> Side {
        match self.state {
            ProducersState::AtSource | ProducersState::ToTarget => Side::Source,
            ProducersState::AtTarget | ProducersState::ToSource | ProducersState::Ending => Side::Target,
        }
    }

    /// Whether the producers are back on the source, but the deny ACLs are not removed yet.
    pub fn has_stale_denials(&self) -> bool {
        self.state == ProducersState::AtSource && !self.denied.is_empty()
    }

    /// Advances a group to `Recorded` if the producers of its joint move have switched. The move of such a
    /// group must not be undone.
    pub fn decided(&self, record: &GroupMove, at_ms: i64) -> Option<GroupMove> {
        let is_same =
            |stopped: &&StoppedGroup| stopped.group == record.group && stopped.attempt == record.attempt;
        if self.is_moving() {
            return None;
        }
        let finals = self.groups.iter().find(is_same)?.finals.clone();
        transition(record, &Event::FinalsRead { finals }, at_ms).ok().map(|next| next.record)
    }

    pub fn is_moving(&self) -> bool {
        matches!(self.state, ProducersState::ToTarget | ProducersState::ToSource)
    }
}

/// Applies `event` to the producers. Returns `None` if the event is invalid in their state.
///
/// ```text
/// AtSource --Begin(cutover)--> ToTarget --Switched--> AtTarget      ToTarget --Undone--> AtSource
/// AtTarget --Begin(rollback)-> ToSource --Switched--> AtSource      ToSource --Undone--> AtTarget
/// AtSource --Allowed-> AtSource
/// AtTarget --End--> Ending
/// ```
pub fn producers_transition(
    record: &ProducersMove,
    event: &ProducersEvent,
    at_ms: i64,
) -> Option<ProducersMove> {
    use ProducersState as S;
    let mut next = record.clone();
    next.since_ms = at_ms;
    match event {
        ProducersEvent::Begin {
            verb,
            actor,
            reason,
            topics,
            denied,
            settings_left,
            accepted_replication,
            groups,
        } => {
            next.state = match (record.state, verb) {
                (S::AtSource, MoveKind::Cutover) => S::ToTarget,
                (S::AtTarget, MoveKind::Rollback) => S::ToSource,
                _ => return None,
            };
            next.attempt += 1;
            next.because = reason.clone();
            next.actor = actor.clone();
            next.topics = topics.clone();
            next.groups = groups.clone();
            next.denied.extend(denied.iter().cloned());
            if *verb == MoveKind::Cutover {
                next.settings_left = settings_left.clone();
                next.accepted_replication = accepted_replication.clone();
            }
        }
        ProducersEvent::Switched { ends } => {
            next.state = match record.state {
                S::ToTarget => S::AtTarget,
                S::ToSource => S::AtSource,
                _ => return None,
            };
            next.ends = ends.clone();
        }
        ProducersEvent::Undone { reason } => {
            next.groups.clear();
            next.state = match record.state {
                S::ToTarget => S::AtSource,
                S::ToSource => S::AtTarget,
                _ => return None,
            };
            next.because = reason.clone();
        }
        ProducersEvent::Allowed => {
            if record.state != S::AtSource {
                return None;
            }
            next.since_ms = record.since_ms;
            next.denied.clear();
        }
        ProducersEvent::End { actor, reason } => {
            if record.state != S::AtTarget {
                return None;
            }
            next.state = S::Ending;
            next.actor = actor.clone();
            next.because = reason.clone();
        }
    }
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(verb: MoveKind) -> ProducersEvent {
        let denied = vec![DeniedWriter { topic: "views".into(), principal: "User:shop".into() }];
        let (actor, reason, topics) = ("ann".into(), "wave 3".into(), vec!["views".into()]);
        ProducersEvent::Begin {
            verb,
            actor,
            reason,
            topics,
            denied,
            settings_left: Vec::new(),
            accepted_replication: BTreeMap::new(),
            groups: Vec::new(),
        }
    }

    #[test]
    fn a_stopped_group_is_recorded_only_if_the_producers_of_its_attempt_have_moved() {
        use crate::transition::GroupState;
        let group = GroupMove {
            state: GroupState::FinalOffsets,
            verb: Some(MoveKind::Cutover),
            attempt: 3,
            ..GroupMove::new("views", "ranker", 0)
        };
        let mut moving =
            producers_transition(&ProducersMove::new("views"), &begin(MoveKind::Cutover), 1).unwrap();
        moving.groups = vec![StoppedGroup { group: "ranker".into(), attempt: 3, finals: Vec::new() }];
        let undone =
            producers_transition(&moving, &ProducersEvent::Undone { reason: String::new() }, 2).unwrap();
        let moved = producers_transition(&moving, &ProducersEvent::Switched { ends: Vec::new() }, 2).unwrap();
        assert_eq!((moving.decided(&group, 3), undone.decided(&group, 3)), (None, None));
        let recorded = moved.decided(&group, 3).unwrap();
        assert_eq!((recorded.state, moved.decided(&recorded, 4)), (GroupState::Recorded, None));
        assert_eq!(moved.decided(&GroupMove { attempt: 4, ..group }, 3), None);
    }

    #[test]
    fn producers_go_there_and_back_and_a_move_that_fails_leaves_them_where_they_were() {
        let at = |offset| vec![Position { topic: "views".into(), partition: 0, offset, metadata: None }];
        let undone = ProducersEvent::Undone { reason: "aborted".into() };
        let mut record = ProducersMove::new("views");
        let mut seen = Vec::new();
        for event in [
            begin(MoveKind::Cutover),
            undone.clone(),
            begin(MoveKind::Cutover),
            ProducersEvent::Switched { ends: at(10) },
            begin(MoveKind::Rollback),
            undone,
            begin(MoveKind::Rollback),
            ProducersEvent::Switched { ends: at(20) },
        ] {
            record = producers_transition(&record, &event, 1).unwrap();
            seen.push((record.state, record.attempt));
        }
        use ProducersState as S;
        let expected = [
            (S::ToTarget, 1),
            (S::AtSource, 1),
            (S::ToTarget, 2),
            (S::AtTarget, 2),
            (S::ToSource, 3),
            (S::AtTarget, 3),
            (S::ToSource, 4),
            (S::AtSource, 4),
        ];
        assert_eq!(seen, expected);
        assert_eq!((&record.ends, record.has_stale_denials()), (&at(20), true));
        assert!(!producers_transition(&record, &ProducersEvent::Allowed, 1).unwrap().has_stale_denials());
    }

    #[test]
    fn they_cannot_go_where_they_are_nor_twice_at_a_time() {
        let at_source = ProducersMove::new("views");
        assert_eq!(producers_transition(&at_source, &begin(MoveKind::Rollback), 1), None);
        let end = ProducersEvent::End { actor: "ann".into(), reason: String::new() };
        assert_eq!(producers_transition(&at_source, &end, 1), None);
        let at_target = ProducersMove { state: ProducersState::AtTarget, ..at_source.clone() };
        let ended = producers_transition(&at_target, &end, 1).unwrap();
        assert_eq!((ended.state, ended.side()), (ProducersState::Ending, Side::Target));
        assert_eq!(producers_transition(&at_target, &ProducersEvent::Allowed, 1), None);
        assert_eq!(producers_transition(&ended, &begin(MoveKind::Rollback), 1), None);
        let moving = producers_transition(&at_source, &begin(MoveKind::Cutover), 1).unwrap();
        assert!(moving.is_moving() && moving.side() == Side::Source);
        assert_eq!(producers_transition(&moving, &begin(MoveKind::Cutover), 1), None);
        assert_eq!(producers_transition(&at_source, &ProducersEvent::Switched { ends: Vec::new() }, 1), None);
    }
}
