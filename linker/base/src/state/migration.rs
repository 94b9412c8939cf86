//! What the journal records for `towpath migrate`: its options, the stages that remain, and the moves that
//! were rolled back.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use towpath_plans::migration::{Stage, Until, Window, stages, stages_with};
use towpath_plans::transition::{ConnectorPhase, GroupState, MoveKind, ProducersState};

use super::{Armed, Entry, FamilyRecord, Recorded};
use crate::safeguard::Safeguard;

/// The options of a migration. A person can change them while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub until: Until,
    pub window: Option<Window>,
    /// Why no move begins until a person resumes the migration.
    pub paused: Option<String>,
    /// Whether a failed move caused the pause, and not a person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_paused_itself: bool,
}

/// A part of a family that moves as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    Group(String),
    Connector(String),
    Producers,
}

impl FamilyRecord {
    /// Whether all of this part is on the target, and no move of it is in progress.
    pub fn has_moved(&self, part: &Part) -> bool {
        match part {
            Part::Group(name) => self.groups.get(name).is_some_and(|it| {
                it.is_moved(None) || matches!(it.state, GroupState::Completing | GroupState::Completed)
            }),
            Part::Connector(name) => self
                .connectors
                .get(name)
                .is_some_and(|it| it.side == Side::Target && it.phase == ConnectorPhase::AtRest),
            Part::Producers => {
                self.producers.as_ref().is_some_and(|it| it.side() == Side::Target && !it.is_moving())
            }
        }
    }

    /// Removes from `stages` the parts that have already moved, by any command.
    pub fn remaining(&self, mut stages: Vec<Stage>) -> Vec<Stage> {
        let any_left = |names: &mut Vec<String>, part: fn(String) -> Part| {
            names.retain(|name| !self.has_moved(&part(name.clone())));
            !names.is_empty()
        };
        stages.retain_mut(|stage| match stage {
            Stage::Groups(names) => any_left(names, Part::Group),
            Stage::Connectors(names) => any_left(names, Part::Connector),
            Stage::Producers(names) => any_left(names, Part::Group) || !self.has_moved(&Part::Producers),
        });
        stages
    }

    pub fn next_stage(&self, forwards_producers: bool, until: Until) -> Option<Stage> {
        let all = if Safeguard::WriterMovesAlone.is_on() {
            stages(&self.linked.plan, forwards_producers, until)
        } else {
            stages_with(&self.linked.plan, forwards_producers, until, false)
        };
        self.remaining(all).into_iter().next()
    }
}

impl Recorded {
    pub fn migration_of(&self, family: &str) -> Option<&Armed> {
        self.armed_in(family).find(|armed| armed.migration.is_some())
    }

    /// The parts that were rolled back, and have not been cut over since.
    pub fn rolled_back_in(&self, family: &str) -> BTreeSet<Part> {
        let first = (family.to_owned(), Part::Group(String::new()));
        self.rolled_back
            .range(first..)
            .take_while(|(name, _)| name == family)
            .map(|(_, part)| part.clone())
            .collect()
    }

    /// Runs before `entry` is applied. A rollback counts from its first entry, so that no move follows while
    /// it is in progress.
    pub(super) fn track_rollbacks(&mut self, entry: &Entry) {
        let (family, part, is_rolled_back) = match entry {
            Entry::Group(it) if it.verb == Some(MoveKind::Rollback) || it.state == GroupState::SourceOnly => {
                (&it.family, Part::Group(it.group.clone()), true)
            }
            Entry::Group(it) if it.is_moved(None) => (&it.family, Part::Group(it.group.clone()), false),
            Entry::Rehearsed { family, group } => (family, Part::Group(group.clone()), false),
            Entry::Producers(it) => {
                let before = self.families.get(&it.family).and_then(|family| family.producers.as_ref());
                match it.state {
                    ProducersState::AtTarget => (&it.family, Part::Producers, false),
                    ProducersState::ToSource | ProducersState::AtSource
                        if before.is_some_and(|it| it.state == ProducersState::AtTarget) =>
                    {
                        (&it.family, Part::Producers, true)
                    }
                    _ => return,
                }
            }
            Entry::Connector(it) => {
                let before =
                    self.families.get(&it.family).and_then(|family| family.connectors.get(&it.connector));
                if before.is_none_or(|before| before.side == it.side) {
                    return;
                }
                (&it.family, Part::Connector(it.connector.clone()), it.side == Side::Source)
            }
            Entry::Link(link) if link.state.is_over() => {
                return self.rolled_back.retain(|(family, _)| *family != link.family);
            }
            Entry::Linked(linked) => {
                let plan = &linked.plan;
                return self.rolled_back.retain(|(family, part)| match part {
                    Part::Group(name) if *family == plan.family => plan.group(name).is_some(),
                    Part::Connector(name) if *family == plan.family => plan.connectors.contains(name),
                    _ => true,
                });
            }
            _ => return,
        };
        if is_rolled_back {
            self.rolled_back.insert((family.clone(), part))
        } else {
            self.rolled_back.remove(&(family.clone(), part))
        };
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::transition::GroupMove;

    use super::*;

    #[test]
    fn a_rollback_counts_until_a_cutover_has_succeeded() {
        let mut recorded = Recorded::default();
        for (state, verb, is_rolled_back) in [
            (GroupState::Undoing, Some(MoveKind::Cutover), false),
            (GroupState::OnSource, None, false),
            (GroupState::Preflight, Some(MoveKind::Rollback), true),
            (GroupState::OnSource, None, true),
            (GroupState::Undoing, Some(MoveKind::Cutover), true),
            (GroupState::OnSource, None, true),
            (GroupState::OnTarget, None, false),
            (GroupState::SourceOnly, None, true),
        ] {
            let entry =
                Entry::Group(Box::new(GroupMove { state, verb, ..GroupMove::new("views", "ranker", 1) }));
            recorded.apply(&Entry::Together(vec![entry]));
            assert_eq!(!recorded.rolled_back_in("views").is_empty(), is_rolled_back, "{state}");
            assert!(recorded.rolled_back_in("carts").is_empty());
        }
    }
}
