//! Evaluates a moved group during a soak, from the latest observations of its duties and the link. Sends no
//! requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_api::GroupStatus;
use towpath_plans::gates::{
    GateContext, GateReport, MembersObserved, MovedObserved, Observations, Observed, evaluate_soak,
};
use towpath_plans::transition::{GroupState, MoveKind};

use crate::moves::Mover;

/// A moved group that is being observed for the soak period.
pub struct Soaking {
    mover: Arc<Mover>,
    watched: Watched,
}

/// The state that a soak keeps between two evaluations.
#[derive(Default)]
struct Watched {
    is_canary: bool,
    /// Whether members were seen, on either side.
    had_members: bool,
}

impl Soaking {
    pub fn group(&self) -> &str {
        &self.mover.group.group.name
    }

    /// Evaluates the gates of the soak.
    pub fn gates(&mut self) -> GateReport {
        let mover = &self.mover;
        let status = mover.status();
        let positions = status.iter().flat_map(|status| &status.positions);
        let mut topics: BTreeSet<String> = positions.map(|at| at.topic.clone()).collect();
        let mirrored = mover.group.topics.mirrored();
        if topics.is_empty() {
            topics.extend(mirrored.keys().cloned());
        }
        let topics: Vec<String> = topics.into_iter().collect();
        let rollout = &mover.group.rollout;
        let overdue = rollout.overdue_partitions();
        let moved = status.map(|status| Observed {
            at_ms: status.observed_ms,
            value: MovedObserved {
                unconsumed_topics: rollout.unconsumed_on_target(),
                overdue_partitions: overdue
                    .iter()
                    .map(|it| format!("{}-{}", it.topic, it.partition))
                    .collect(),
                ..self.watched.observed(&status)
            },
        });
        let members = moved.as_ref().map(|moved| {
            let (live, topics) = (moved.value.members, topics.clone());
            let members = MembersObserved {
                live,
                held: 0,
                forwarded: 0,
                topics,
                unreadable: Vec::new(),
                cannot_stay: false,
                topics_without_member: Vec::new(),
            };
            Observed { at_ms: moved.at_ms, value: members }
        });
        let observer = mover.group.observer();
        let seen = Observations {
            lag: observer.lag(&topics, &mover.group.topics.placed_of(&topics)),
            diff: Some(observer.now(observer.compared(&topics))),
            members,
            mirrored,
            ..Observations::default()
        };
        let context = GateContext {
            plan: &mover.group.link.plan,
            group: &mover.group.group,
            verb: MoveKind::Cutover,
            now_ms: mover.group.link.env.now_ms(),
            accepted: &[],
            is_share: false,
        };
        evaluate_soak(&context, &seen, moved.as_ref())
    }
}

impl Mover {
    /// Starts the soak of a group that has moved.
    pub fn soaking(self: &Arc<Self>, is_canary: bool) -> Soaking {
        Soaking { mover: self.clone(), watched: Watched { is_canary, ..Watched::default() } }
    }

    /// Whether the last poll found members on either side.
    pub fn has_members(&self) -> bool {
        // Before the first poll, assume that the group has members.
        self.with_last_poll(has_members).unwrap_or(true)
    }

    /// Whether this mover has been replaced, or the service is stopping.
    pub fn has_ended(&self) -> bool {
        self.group.stop.is_cancelled()
    }
}

impl Watched {
    fn observed(&mut self, status: &GroupStatus) -> MovedObserved {
        self.had_members |= has_members(status);
        // A transaction marker occupies an offset, but is not delivered.
        let unread = status.positions.iter().filter_map(|at| at.lag_messages).map(|lag| (lag - 1).max(0));
        MovedObserved {
            is_on_target: status.record.state == GroupState::OnTarget,
            alarms: status.alarm_details.clone(),
            members: status.target_members,
            expects_members: self.had_members || self.is_canary,
            unread: u64::try_from(unread.sum::<i64>()).unwrap_or(0),
            ..MovedObserved::default()
        }
    }
}

fn has_members(status: &GroupStatus) -> bool {
    status.source_members + status.target_members + status.held_members > 0
}

#[cfg(test)]
mod tests {
    use towpath_plans::transition::GroupMove;

    use super::*;
    use towpath_api::PositionSeen;

    #[test]
    fn a_group_that_has_had_members_is_expected_to_keep_them() {
        let record = GroupMove { state: GroupState::OnTarget, ..GroupMove::new("views", "ranker", 0) };
        let at = |offset| {
            let (topic, partition, source) = ("views".into(), 0, None);
            let seen = PositionSeen { topic, partition, source, target: Some(offset), lag_messages: Some(3) };
            GroupStatus { positions: vec![seen], ..GroupStatus::unobserved(record.clone()) }
        };
        let mut watched = Watched::default();
        assert!(!watched.observed(&at(6)).expects_members);
        let came = GroupStatus { target_members: 1, ..at(6) };
        watched.observed(&came);
        let gone = watched.observed(&at(6));
        assert!(gone.expects_members && gone.members == 0 && gone.unread == 2);
    }
}
