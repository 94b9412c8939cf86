//! The steps of a command, as data. A dry run prints this list; a run executes the same effects, because both
//! come from [`crate::transition::effects_of`].

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{FenceMode, GroupPlan, Plan, StopMode, Uncommitted, format_duration};
use crate::transition::{Effect, GroupState, MoveKind, effects_of};

/// How to take a step back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Inverse {
    /// It changes nothing.
    Nothing,
    /// This undoes it.
    By(String),
    /// Nothing undoes it; the text says what that means.
    Irreversible(String),
}

/// One step of a verb.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Step {
    /// Its name in journal, evidence and progress: `preflight`, `fence`, `drain`, `final-offsets`, `record`,
    /// `switch`, `open`, `verify`, ...
    pub name: String,
    /// What it does, for a person.
    pub description: String,
    /// What must hold before it.
    pub precondition: String,
    /// How to take it back.
    pub inverse: Inverse,
    /// The state that the group is in while the step is under way.
    pub state: GroupState,
    /// What is executed, in order.
    pub effects: Vec<Effect>,
}

/// The steps that move a group from source to target, or only its partitions below `share`.
pub fn cutover_steps(plan: &Plan, group: &GroupPlan, share: Option<i32>) -> Vec<Step> {
    let (name, source, target) = (&group.name, &plan.source, &plan.target);
    let step = Steps { verb: Some(MoveKind::Cutover) };
    let go_on = |from| format!("finish processing, commit, and continue with partitions {from} and above");
    let cooperative = if group.is_streams() {
        ""
    } else {
        "; with a cooperative assignor, the group leader's uncommitted records may be redelivered"
    };
    let fence = match group.fence {
        _ if share.is_some() => {
            format!(
                "the members of {name} on {source} {}{cooperative}",
                share.map_or_else(String::new, go_on)
            )
        }
        _ if group.is_rolling() => format!(
            "if all members of {name} connect through {target}, buffer their group requests while they keep their \
             partitions; otherwise, and for KIP-848, stop them with a rebalance"
        ),
        _ if group.held() == Some(StopMode::InOrder) => format!(
            "the members of {name} on {source} finish processing, commit, revoke their partitions, and \
             wait{cooperative}"
        ),
        _ if group.held() == Some(StopMode::AtOnce) => {
            format!("the members of {name} on {source} lose their partitions, and wait")
        }
        FenceMode::Wait => {
            format!("wait until {name} is empty on {source}, then join it as the fence member")
        }
        FenceMode::Evict => {
            let wait = match group.overlap_wait_ms {
                0 => String::new(),
                ms => format!(", then wait {}", format_duration(ms)),
            };
            format!("evict the members of {name} on {source} and join as the fence member{wait}")
        }
    };
    let producers = match group.transactional_ids.as_slice() {
        [] => String::new(),
        ids if group.held().is_some() => {
            format!("; fence the producers {} if their transactions stay open", ids.join(", "))
        }
        ids => format!("; fence the producers {}", ids.join(", ")),
    };
    let missing = match group.uncommitted {
        Uncommitted::Earliest => "starts at the log start offset",
        Uncommitted::Latest => "starts at the high watermark before the fence",
        Uncommitted::NoPosition | Uncommitted::Ask => "gets none",
    };
    vec![
        step.preflight(&format!("check every gate of {name}; nothing changes")),
        step.of(
            "fence",
            GroupState::Fencing,
            format!("{fence}{producers}; set the route on {target} to draining"),
            "every gate passed",
            Inverse::By("restore the group's offsets, set the route to source, remove the fence member".into()),
        ),
        step.drain(&format!("wait until all records that {source} had at the fence are mirrored to {target} and compared")),
        step.of(
            "final-offsets",
            GroupState::FinalOffsets,
            format!("read and translate the fenced group's committed offsets; a partition without one {missing}"),
            "the mirror has drained",
            Inverse::Nothing,
        ),
        step.record(),
        step.of(
            "switch",
            GroupState::Recorded,
            match share {
                Some(share) => format!(
                    "on {target}, atomically set the offsets of {name} and its route to target, for the partitions \
                     below {share}"
                ),
                None => format!("on {target}, atomically set the offsets of {name} and its route to target"),
            },
            "the intent is in the journal",
            moved_back(plan, group, MoveKind::Rollback),
        ),
        step.of(
            "verify",
            GroupState::Verifying,
            format!(
                "verify the offsets, watch the first commits on {target}, check for consumers left on {source}; then \
                 commit the translated offsets to {source} every {}",
                format_duration(plan.link.sync_interval_ms)
            ),
            "the route is target",
            Inverse::Nothing,
        ),
    ]
}

/// An application with state or transactions moves with the producers of its output.
fn moved_back(plan: &Plan, group: &GroupPlan, verb: MoveKind) -> Inverse {
    Inverse::By(if group.is_application() && plan.is_written_by(group) {
        format!("towpath {verb} {} --producers", plan.family)
    } else {
        format!("towpath {verb} {} --group {}", plan.family, group.name)
    })
}

/// The steps that move a group from target to source.
pub fn rollback_steps(plan: &Plan, group: &GroupPlan) -> Vec<Step> {
    let (name, source, target) = (&group.name, &plan.source, &plan.target);
    let step = Steps { verb: Some(MoveKind::Rollback) };
    let quiet = match group.fence {
        _ if group.held() == Some(StopMode::InOrder) => {
            format!("the members of {name} on {target} commit and revoke their partitions; ")
        }
        _ if group.held() == Some(StopMode::AtOnce) => String::new(),
        FenceMode::Wait => format!("wait until {name} is empty on {target}; "),
        FenceMode::Evict => String::new(),
    };
    vec![
        step.preflight(&format!("check the rollback gates of {name}; nothing changes")),
        step.of(
            "fence",
            GroupState::Fencing,
            format!("{quiet}set the route on {target} to draining: members there are held, and commits are rejected"),
            "every gate passed",
            Inverse::By("set the route to target".into()),
        ),
        step.drain(&format!(
            "wait until all records that {target} had at the fence are on {source} and compared"
        )),
        step.of(
            "final-offsets",
            GroupState::FinalOffsets,
            format!("read committed offsets on {target} and translate them to {source}"),
            "the mirror has drained",
            Inverse::Nothing,
        ),
        step.record(),
        step.of(
            "switch",
            GroupState::Recorded,
            format!("commit these offsets on {source} as the fence member, with its own generation"),
            "the intent is in the journal, and the fence on the source is in place",
            moved_back(plan, group, MoveKind::Cutover),
        ),
        step.of(
            "open",
            GroupState::Committed,
            format!(
                "set the route to source and remove the fence member; {name} resumes on {source} at these offsets"
            ),
            "the journal records that the offsets are committed",
            moved_back(plan, group, MoveKind::Cutover),
        ),
        step.of(
            "verify",
            GroupState::Verifying,
            format!(
                "verify the offsets on {source}, watch the first commits; owners restart evicted consumers"
            ),
            "the route is source",
            Inverse::Nothing,
        ),
    ]
}

/// The steps that give up the way back of a group: the only destructive verb.
pub fn complete_steps(plan: &Plan, group: &GroupPlan) -> Vec<Step> {
    let step = Steps { verb: None };
    let (name, source, target) = (&group.name, &plan.source, &plan.target);
    vec![step.of(
        "complete",
        GroupState::Completing,
        format!("{name} becomes an ordinary group of {target}, and stays stopped on {source}"),
        "no consumer waits on the source",
        Inverse::Irreversible(format!("{name} can no longer be rolled back to {source} at exact offsets")),
    )]
}

/// The steps that cancel a link for a group that is on the source.
pub fn cancel_steps(plan: &Plan, group: &GroupPlan) -> Vec<Step> {
    let step = Steps { verb: None };
    let (name, target) = (&group.name, &plan.target);
    vec![step.of(
        "cancel",
        GroupState::Cancelling,
        format!("delete the route of {name} on {target}; its synced offsets are kept"),
        "the route of every group of the family is source",
        Inverse::By(format!("link {} again", plan.family)),
    )]
}

/// One step of moving a family's producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProducersStep {
    /// Its name.
    pub name: String,
    /// What it does, for a person.
    pub description: String,
    /// How to take it back.
    pub inverse: Inverse,
}

/// The steps that move the producers of a family over, or back. `is_kafka`: the target is not the bundled
/// broker.
pub fn producers_steps(plan: &Plan, verb: MoveKind, is_kafka: bool) -> Vec<ProducersStep> {
    let (family, source, target) = (&plan.family, &plan.source, &plan.target);
    let (from, to, back) = match verb {
        MoveKind::Cutover => (source, target, MoveKind::Rollback),
        MoveKind::Rollback => (target, source, MoveKind::Cutover),
    };
    let then = match verb {
        MoveKind::Cutover => {
            format!("write all records produced on {target} back to {source}, at the same offsets")
        }
        MoveKind::Rollback => {
            format!("forward produce requests from {target} to {source}, and mirror the records")
        }
    };
    let step =
        |name: &str, description: String, inverse| ProducersStep { name: name.into(), description, inverse };
    let goes_on = || Inverse::By(format!("producers resume on {from} automatically"));
    let preflight = step("preflight", "check every gate; nothing changes".into(), Inverse::Nothing);
    let goes_back = Inverse::By(format!("towpath {back} {family} --producers"));
    if is_kafka {
        return vec![
            preflight,
            step(
                "drain",
                format!("wait until {to} has acknowledged all records that the link has sent"),
                Inverse::Nothing,
            ),
            step(
                "switch",
                format!("mirror from {to} to {from}; producers can now switch to {to}"),
                goes_back,
            ),
            step(
                "follow",
                format!("copy records that are still produced on {from} to {to}"),
                Inverse::Nothing,
            ),
        ];
    }
    vec![
        preflight,
        step("hold", format!("{target} buffers produce requests; producers see no error"), goes_on()),
        step("drain", format!("wait until {to} has the same end offsets as {from}"), goes_on()),
        step(
            "switch",
            format!(
                "atomically make {to} the cluster that is written first; buffered requests continue there"
            ),
            goes_back,
        ),
        step("follow", then, Inverse::Nothing),
    ]
}

struct Steps {
    verb: Option<MoveKind>,
}

impl Steps {
    fn of(
        &self,
        name: &str,
        state: GroupState,
        description: String,
        precondition: &str,
        inverse: Inverse,
    ) -> Step {
        Step {
            name: name.into(),
            description,
            precondition: precondition.into(),
            inverse,
            state,
            effects: effects_of(state, self.verb),
        }
    }

    fn preflight(&self, description: &str) -> Step {
        let none = "no other operation is in progress";
        self.of("preflight", GroupState::Preflight, description.into(), none, Inverse::Nothing)
    }

    fn drain(&self, description: &str) -> Step {
        let fence = "the fence is confirmed by a heartbeat";
        self.of("drain", GroupState::Draining, description.into(), fence, Inverse::Nothing)
    }

    /// The journal entry of `Recorded` is the step: the executor writes it as it writes every state, before
    /// the effects of the switch.
    fn record(&self) -> Step {
        Step {
            name: "record".into(),
            description: "write intent and final offsets to the journal: the point of no return".into(),
            precondition: "every partition has an exact final offset".into(),
            inverse: Inverse::Irreversible(
                "after this step the move only goes forward; reverse it with the opposite command".into(),
            ),
            state: GroupState::Recorded,
            effects: Vec::new(),
        }
    }
}

/// What a group does when it enters `state`. `because` is omitted where it only says that the previous step
/// has ended.
pub fn describe_change(state: GroupState, because: &str) -> String {
    use GroupState as S;
    match state {
        S::Preflight => "checking the gates".into(),
        S::Fencing => "fencing the group, so that its consumers stop".into(),
        S::Draining => "fenced; waiting until the last records are mirrored".into(),
        S::FinalOffsets => "reading the final offsets".into(),
        S::Recorded => "recorded the final offsets; the move now only goes forward".into(),
        S::Committed => "committed the offsets on the source".into(),
        S::Verifying => "switched; verifying that the group resumes".into(),
        _ if because.is_empty() => format!("the group is {state}"),
        S::OnSource | S::OnTarget => format!("{because}; the group is {state}"),
        S::Undoing => format!("undoing the move: {because}"),
        S::SourceOnly | S::Completing | S::Completed | S::Cancelling | S::Cancelled => {
            format!("the group is {state}: {because}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PlanHash;
    use crate::transition::{Event, GroupMove, transition};

    fn plan(fence: FenceMode) -> Plan {
        let mut plan = Plan::new("views", "legacy", "towpath");
        plan.groups = vec![GroupPlan { fence, stop: StopMode::Fence, ..GroupPlan::named("ranker") }];
        plan
    }

    /// The effects that a run without trouble executes, in order.
    fn executed(verb: MoveKind) -> Vec<Effect> {
        let mut record = GroupMove { state: verb.origin_state(), ..GroupMove::new("views", "ranker", 0) };
        let begin = Event::Begin {
            verb,
            actor: String::new(),
            reason: String::new(),
            plan_hash: PlanHash([0; 32]),
            share: None,
        };
        let mut event = begin;
        let mut effects = Vec::new();
        loop {
            let next = transition(&record, &event, 0).unwrap();
            effects.extend(next.effects);
            record = next.record;
            event = match record.state {
                GroupState::Preflight => Event::GatesPassed { before: Vec::new() },
                GroupState::Fencing => Event::Fenced { hold: None },
                GroupState::Draining => Event::Drained,
                GroupState::FinalOffsets => Event::FinalsRead { finals: Vec::new() },
                GroupState::Recorded if verb == MoveKind::Cutover => Event::Switched,
                GroupState::Recorded => Event::PositionsCommitted,
                GroupState::Committed => Event::Released,
                GroupState::Verifying => Event::Verified { alarms: Vec::new() },
                _ => return effects,
            };
        }
    }

    #[test]
    fn a_dry_run_prints_the_very_effects_that_a_run_executes() {
        let plan = plan(FenceMode::Evict);
        let printed = |steps: Vec<Step>| steps.into_iter().flat_map(|step| step.effects).collect::<Vec<_>>();
        assert_eq!(printed(cutover_steps(&plan, &plan.groups[0], None)), executed(MoveKind::Cutover));
        assert_eq!(printed(rollback_steps(&plan, &plan.groups[0])), executed(MoveKind::Rollback));
    }

    #[test]
    fn the_steps_of_every_verb_read_as_a_person_expects() {
        let plan = plan(FenceMode::Evict);
        let group = &plan.groups[0];
        let mut text = String::new();
        for (verb, steps) in [
            ("cutover", cutover_steps(&plan, group, None)),
            ("rollback", rollback_steps(&plan, group)),
            ("complete", complete_steps(&plan, group)),
            ("cancel", cancel_steps(&plan, group)),
        ] {
            text.push_str(&format!("{verb}\n"));
            for step in steps {
                let back = match &step.inverse {
                    Inverse::Nothing => "changes nothing".to_string(),
                    Inverse::By(how) => format!("undone by: {how}"),
                    Inverse::Irreversible(what) => format!("irreversible: {what}"),
                };
                text.push_str(&format!(
                    "  {}: {}\n    needs: {}\n    {back}\n    {:?}\n",
                    step.name, step.description, step.precondition, step.effects
                ));
            }
        }
        insta::assert_snapshot!(text);
    }

    #[test]
    fn only_the_record_step_and_complete_are_irreversible() {
        let plan = plan(FenceMode::Wait);
        let group = &plan.groups[0];
        let names = |steps: Vec<Step>| -> Vec<String> {
            let cannot = |step: &Step| matches!(step.inverse, Inverse::Irreversible(_));
            steps.into_iter().filter(cannot).map(|step| step.name).collect()
        };
        assert_eq!(names(cutover_steps(&plan, group, None)), ["record"]);
        assert_eq!(names(rollback_steps(&plan, group)), ["record"]);
        assert_eq!(names(complete_steps(&plan, group)), ["complete"]);
        assert!(names(cancel_steps(&plan, group)).is_empty());
    }
}
