//! The order in which the groups of a family move: which groups move concurrently, and how long each wave
//! soaks before the next.

use std::collections::BTreeSet;

use crate::gates::{GateReport, Verdict};
use crate::model::{GroupPlan, Plan};
use crate::transition::{GroupMove, GroupState, MoveKind};

/// What a gate does not meet may pass by itself for so long during a soak, ms: a consumer restarts, a mirror
/// catches up.
pub const PATIENCE_MS: i64 = 20_000;

/// Groups that move at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wave<'a> {
    /// In the plan's order.
    pub groups: Vec<&'a GroupPlan>,
    /// Whether it is the plan's canary.
    pub is_canary: bool,
}

/// The waves of a verb on all groups of a plan, first one first. A group never moves in the same wave as one
/// that it comes `after`. Groups without members (`has_members`) disturb nobody: any number of them go
/// together.
pub fn waves<'a>(plan: &'a Plan, verb: MoveKind, has_members: impl Fn(&str) -> bool) -> Vec<Wave<'a>> {
    let is_canary = |group: &&GroupPlan| plan.waves.canary.as_deref() == Some(group.name.as_str());
    let (canary, others): (Vec<_>, Vec<_>) = plan.move_order().into_iter().partition(is_canary);
    let mut waves: Vec<Wave<'a>> = Vec::new();
    waves.extend((!canary.is_empty()).then_some(Wave { groups: canary, is_canary: true }));
    let mut wave = Wave { groups: Vec::new(), is_canary: false };
    let (mut names, mut live) = (BTreeSet::new(), 0);
    for group in others {
        let has_members = has_members(&group.name);
        let waits = group.after.iter().any(|before| names.contains(before.as_str()));
        let fits = match (plan.waves.is_default(), has_members) {
            (false, true) => live < plan.waves.parallel,
            (false, false) => true,
            // Nobody asked for waves: a group with members moves alone, after all that stand before it.
            (true, true) => wave.groups.is_empty(),
            (true, false) => live == 0,
        };
        if waits || !fits {
            waves.push(std::mem::replace(&mut wave, Wave { groups: Vec::new(), is_canary: false }));
            (names, live) = (BTreeSet::new(), 0);
        }
        live += u64::from(has_members);
        names.insert(group.name.as_str());
        wave.groups.push(group);
    }
    waves.extend((!wave.groups.is_empty()).then_some(wave));
    if verb == MoveKind::Rollback {
        waves.reverse();
        waves.iter_mut().for_each(|wave| wave.groups.reverse());
    }
    waves
}

/// Until when what has moved must prove itself before the next wave, ms since the epoch: it counts from the
/// last group that moved. `None`: nothing has.
pub fn soaks_until_ms<'r>(plan: &Plan, records: impl IntoIterator<Item = &'r GroupMove>) -> Option<i64> {
    let moved = records.into_iter().filter(|record| record.state == GroupState::OnTarget);
    let last_ms = moved.map(|record| record.since_ms).max()?;
    Some(last_ms.saturating_add_unsigned(plan.waves.soak_ms))
}

/// What a look at the gates means for a soak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Soak {
    /// Look again.
    GoesOn,
    /// The next wave may begin.
    Passed,
    /// The gates that refuse have had their time: the verb stops.
    Stopped,
}

/// Judges one look at `now_ms`. `refused_since_ms`: since when each look has found a gate that refuses.
pub fn soak(reports: &[GateReport], now_ms: i64, until_ms: i64, refused_since_ms: Option<i64>) -> Soak {
    let refusing = || reports.iter().filter(|report| report.verdict != Verdict::Pass);
    if refusing().next().is_none() {
        return if now_ms >= until_ms { Soak::Passed } else { Soak::GoesOn };
    }
    let has_time = now_ms - refused_since_ms.unwrap_or(now_ms) < PATIENCE_MS;
    if has_time && refusing().all(GateReport::may_pass_soon) { Soak::GoesOn } else { Soak::Stopped }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gates::{Gate, GateName};

    fn plan(groups: &str, waves: &str) -> Plan {
        let text = format!("family: f\nsource: a\ntarget: b\ntopics: [t]\ngroups: {groups}\n{waves}");
        Plan::from_yaml("plan.yaml", &text).unwrap()
    }

    /// Groups whose names are in capitals have no members.
    fn names(plan: &Plan, verb: MoveKind) -> Vec<String> {
        let has_members = |name: &str| name.to_lowercase() == name;
        let names = |wave: Wave<'_>| wave.groups.iter().map(|group| group.name.as_str()).collect::<String>();
        waves(plan, verb, has_members).into_iter().map(names).collect()
    }

    #[test]
    fn without_waves_groups_with_members_move_alone_and_in_order() {
        let plan = plan("[a, B, C, d, e, F]", "");
        assert_eq!(names(&plan, MoveKind::Cutover), ["a", "BC", "d", "e", "F"]);
        assert_eq!(names(&plan, MoveKind::Rollback), ["F", "e", "d", "CB", "a"]);
    }

    #[test]
    fn the_canary_moves_first_and_the_others_as_many_at_once_as_the_plan_allows() {
        let plan = plan("[a, B, c, d, E, f, g]", "waves: { canary: d, parallel: 2 }");
        assert_eq!(names(&plan, MoveKind::Cutover), ["d", "aBcE", "fg"]);
        assert_eq!(names(&plan, MoveKind::Rollback), ["gf", "EcBa", "d"]);
    }

    #[test]
    fn a_group_waits_for_the_wave_of_those_that_it_comes_after() {
        let groups = "[{ name: a, after: b }, { name: b, after: Z }, c, Z]";
        let plan = plan(groups, "waves: { parallel: 9 }");
        assert_eq!(names(&plan, MoveKind::Cutover), ["cZ", "b", "a"]);
    }

    #[test]
    fn a_soak_counts_from_the_last_group_that_moved() {
        let plan = plan("[a, b, c]", "waves: { soak: 10s }");
        let at = |state, since_ms| GroupMove { state, ..GroupMove::new("f", "g", since_ms) };
        assert_eq!(soaks_until_ms(&plan, [&at(GroupState::OnSource, 9)]), None);
        let records = [at(GroupState::OnTarget, 5), at(GroupState::OnTarget, 7), at(GroupState::OnSource, 9)];
        assert_eq!(soaks_until_ms(&plan, &records), Some(10_007));
    }

    #[test]
    fn a_soak_stops_at_the_first_gate_that_does_not_pass_in_time() {
        let report = |verdict, catching_up| {
            let (name, text) = (GateName::MirrorLag, String::new);
            let (limit, reason, fix) = (text(), text(), text());
            let (observed, age_ms, accepted) = (None, None, false);
            GateReport::new(vec![Gate {
                name,
                limit,
                observed,
                age_ms,
                verdict,
                reason,
                fix,
                overrides: Vec::new(),
                accepted,
                catching_up,
            }])
        };
        let (good, late, bad) =
            (report(Verdict::Pass, false), report(Verdict::Fail, true), report(Verdict::Fail, false));
        assert_eq!(soak(std::slice::from_ref(&good), 99, 100, None), Soak::GoesOn);
        assert_eq!(soak(std::slice::from_ref(&good), 100, 100, None), Soak::Passed);
        assert_eq!(soak(&[good.clone(), bad], 99, 100, None), Soak::Stopped);
        // It may pass soon, also when the time of the soak is over.
        let late = [good, late];
        assert_eq!(soak(&late, 100, 100, None), Soak::GoesOn);
        assert_eq!(soak(&late, 100 + PATIENCE_MS - 1, 100, Some(100)), Soak::GoesOn);
        assert_eq!(soak(&late, 100 + PATIENCE_MS, 100, Some(100)), Soak::Stopped);
    }
}
