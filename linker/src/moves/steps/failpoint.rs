//! The points of an operation at which a test may kill the process, see [`towpath_linker_base::failpoint`].
//!
//! There is one before and one after each journal entry and each effect: `cutover:before:switch`,
//! `cutover:after:journal:recorded`.

use towpath_plans::transition::{Effect, GroupState, MoveKind, effects_of};

/// Whether a failpoint is before or after its action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum Edge {
    Before,
    After,
}

/// The action that a failpoint surrounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The journal entry that enters a state.
    Journal(GroupState),
    Effect(Effect),
}

/// Aborts the process when `TOWPATH_FAILPOINT` names this point.
pub(super) fn pass(verb: Option<MoveKind>, edge: Edge, point: Point) {
    towpath_linker_base::failpoint::reach(|| name(verb, edge, point));
}

/// The failpoints of a successful move, in order, for tests that crash at each one.
pub fn names(verb: MoveKind) -> Vec<String> {
    use GroupState as S;
    let way = match verb {
        MoveKind::Cutover => {
            vec![S::Preflight, S::Fencing, S::Draining, S::FinalOffsets, S::Recorded, S::Verifying]
        }
        MoveKind::Rollback => vec![
            S::Preflight,
            S::Fencing,
            S::Draining,
            S::FinalOffsets,
            S::Recorded,
            S::Committed,
            S::Verifying,
        ],
    };
    let mut names = Vec::new();
    let mut both = |point| {
        names.push(name(Some(verb), Edge::Before, point));
        names.push(name(Some(verb), Edge::After, point));
    };
    for state in way {
        both(Point::Journal(state));
        effects_of(state, Some(verb)).into_iter().map(Point::Effect).for_each(&mut both);
    }
    both(Point::Journal(verb.destination_state()));
    names
}

/// `VERB:EDGE:journal:STATE` or `VERB:EDGE:EFFECT`.
fn name(verb: Option<MoveKind>, edge: Edge, point: Point) -> String {
    let verb = verb.map_or("rest".to_owned(), |verb| verb.to_string());
    match point {
        Point::Journal(state) => format!("{verb}:{edge}:journal:{}", snake(state)),
        Point::Effect(Effect::SetRoute { to, .. }) => format!("{verb}:{edge}:route_{to}"),
        Point::Effect(effect) => format!("{verb}:{edge}:{}", snake(effect)),
    }
}

/// The name that the value has in the journal.
fn snake(value: impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => name,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_point_of_both_verbs_has_a_name_of_its_own() {
        let (cutover, rollback) = (names(MoveKind::Cutover), names(MoveKind::Rollback));
        for name in
            ["cutover:before:switch", "cutover:after:journal:recorded", "cutover:after:route_draining"]
        {
            assert!(cutover.iter().any(|known| known == name), "{cutover:?}");
        }
        for name in ["rollback:before:commit_at_source", "rollback:after:journal:on_source"] {
            assert!(rollback.iter().any(|known| known == name), "{rollback:?}");
        }
        let all: Vec<String> = cutover.into_iter().chain(rollback).collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
        assert!(all.iter().all(|name| !name.ends_with(':')));
    }
}
