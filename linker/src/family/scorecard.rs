//! What the recorded scorecard means for a family's status: its alarms, its waits, and when to run the drills.

use std::collections::BTreeSet;

use towpath_api::Wait;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::{Verdict, evaluate_readiness, shell_word};
use towpath_plans::readiness::Scorecard;
use towpath_plans::transition::Route;

use crate::family::Running;

/// What the scorecard adds to the next step.
#[derive(Default)]
pub(super) struct ReadinessSteps {
    /// The gate `readiness`, unless it passes.
    pub gate: Option<Wait>,
    /// The first alarm of the scorecard.
    pub alarm: Option<Wait>,
    pub are_drills_due: bool,
}

impl ReadinessSteps {
    /// Why the status does not lead to `complete`. Only the gate also blocks that command.
    pub fn before_completion(&self) -> Option<&Wait> {
        self.gate.as_ref().or(self.alarm.as_ref())
    }

    /// `family` is quoted for a shell.
    pub fn command(&self, family: &str) -> String {
        let verb = if self.are_drills_due && self.alarm.is_none() { "drill" } else { "scorecard" };
        format!("towpath {verb} {family}")
    }

    /// What to do although the next step does not wait for it.
    pub fn advice(&self, family: &str) -> Option<String> {
        let command = self.command(family);
        if self.alarm.is_some() {
            Some(format!("correct the failures that `{command}` lists"))
        } else if self.are_drills_due {
            Some(format!("run `{command}`, which disturbs no application"))
        } else {
            None
        }
    }
}

impl Running {
    fn planned_scorecard(&self) -> Option<Scorecard> {
        let (link, plan) = (&self.link, &self.link.plan);
        if !plan.has_scorecard() {
            return None;
        }
        Some(link.ledger.with_measurements(|recorded| recorded.scorecard(plan, link.env.now_ms())))
    }

    pub(super) fn scorecard_alarms(&self) -> Vec<Alarm> {
        if !self.link.plan.has_scorecard() {
            return Vec::new();
        }
        let on_target: BTreeSet<String> = self.link.journal.with(|recorded| {
            let family = recorded.families.get(self.link.family());
            let groups = family.into_iter().flat_map(|family| family.groups.values());
            let moved = groups.filter(|group| match group.route() {
                Route::Source => false,
                Route::Target => true,
                Route::Draining => group.verb.is_some_and(|verb| verb.leaving() == Side::Target),
            });
            moved.map(|group| group.group.clone()).collect()
        });
        let side_of = |group: &str| if on_target.contains(group) { Side::Target } else { Side::Source };
        let link = &self.link;
        link.ledger.with_measurements(|recorded| recorded.alarms(&link.plan, link.env.now_ms(), side_of))
    }

    pub(super) fn readiness_steps(&self, alarms: &[Alarm]) -> ReadinessSteps {
        let Some(scorecard) = self.planned_scorecard() else { return ReadinessSteps::default() };
        let mut steps = ReadinessSteps {
            gate: None,
            alarm: None,
            // The family of a shared group has no topics to drill.
            are_drills_due: !self.link.plan.topics.is_empty() && scorecard.are_drills_due(&self.link.plan),
        };
        if let Some(gate) = evaluate_readiness(&scorecard)
            && gate.verdict != Verdict::Pass
            && !gate.accepted
        {
            let wait = Wait::new("the scorecard", gate.reason, gate.fix);
            steps.gate = Some(Wait { overrides: gate.overrides, ..wait });
        }
        let mut alarms = alarms.iter();
        if let Some(alarm) = alarms
            .find(|alarm| matches!(alarm.kind, AlarmKind::FreshnessExceeded | AlarmKind::ReadinessFailed))
        {
            let fix = format!("{} (see `towpath scorecard {}`)", alarm.fix, shell_word(self.link.family()));
            steps.alarm = Some(Wait::new("the scorecard", &alarm.cause, fix));
        }
        steps
    }

    /// Whether no required domain is open and no group exceeds its budget. `alarms` are those of the family.
    pub fn is_ready_to_complete(&self, alarms: &[Alarm]) -> bool {
        self.readiness_steps(alarms).before_completion().is_none()
    }
}
