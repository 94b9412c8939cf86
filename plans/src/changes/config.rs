//! Decides what the link writes for one topic config. The table of changes proposes a step, and
//! [`crate::removal`] checks the step's result.

use super::{Action, Agreed, Change, Phase, Values};
use crate::Side;
use crate::alarms::AlarmKind;
use crate::removal::{Basis, Permit, Removal, authorize, retains_less};

/// One config of a topic on both clusters.
pub struct ComparedConfig<'a> {
    pub topic: &'a str,
    pub key: &'a str,
    pub values: &'a Values,
    pub is_overridden_on_target: bool,
    /// Whether the topic has not been part of a producer cutover, so that the target's topic is only a copy.
    pub source_leads: bool,
    pub phase: Phase,
    /// See [`super::RetentionIntent`]; `None` for a config that removes no records.
    pub intended: Option<&'a str>,
    /// See [`super::RetentionIntent::is_extended`].
    pub is_extended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The target has no config of this name.
    Unsupported,
    /// Set the source's value on the target's topic, which so far only inherits the same value.
    Pin,
    /// Set the source's value on the target, which has never had it. The target's policy may reject that.
    Initialize,
    /// The target's owner has chosen a longer retention than the source has.
    Extended,
    Reconcile(Action),
}

impl Step {
    /// The cluster whose config this step changes.
    pub fn writes_to(self) -> Option<Side> {
        match self {
            Step::Pin | Step::Initialize | Step::Reconcile(Action::Restore(_)) => Some(Side::Target),
            Step::Reconcile(Action::Copy { to }) => Some(to),
            Step::Unsupported
            | Step::Extended
            | Step::Reconcile(Action::Nothing | Action::Keep | Action::Alarm { .. } | Action::Conflict(_)) => {
                None
            }
        }
    }
}

/// What one config requires.
pub struct Decision {
    pub key: String,
    pub values: Values,
    pub step: Step,
    /// `None` if the step writes nothing.
    pub permit: Option<Permit>,
}

impl Decision {
    /// The value that the step writes; `None` if it removes the override, or writes nothing.
    pub fn written(&self) -> Option<&str> {
        match self.permit.as_ref()?.removal() {
            Removal::Config { value, .. } => value.as_deref(),
            Removal::Records { .. } | Removal::Topic { .. } => None,
        }
    }
}

impl ComparedConfig<'_> {
    /// Updates `agreed`, as [`Agreed::reconcile`] does.
    pub fn decide(&self, agreed: &mut Agreed, change_on: impl Fn(Side) -> Change) -> Decision {
        let decision =
            |step, permit| Decision { key: self.key.to_owned(), values: self.values.clone(), step, permit };
        if self.is_extended && self.is_overridden_on_target && self.values.target.as_deref() == self.intended
        {
            *agreed = Agreed::on(self.values.clone());
            return decision(Step::Extended, None);
        }
        let before = agreed.clone();
        let step = self.propose(agreed, change_on);
        let Some(to) = step.writes_to() else { return decision(step, None) };
        let value = self.values.on(to.other()).as_deref();

        // A removed override can fall to the same default to which the source was cut, so that both look agreed.
        let restores = matches!(step, Step::Reconcile(Action::Restore(_)))
            || (step == Step::Pin && before.values().target != self.values.target);
        let is_below_intent =
            value.zip(self.intended).is_some_and(|(value, intended)| retains_less(self.key, value, intended));
        if restores && is_below_intent {
            *agreed = before;
            let step = Step::Reconcile(Action::Restore(AlarmKind::RetentionChanged));
            return decision(step, self.permit(to, self.intended));
        }
        let Some(permit) = self.permit(to, value) else {
            *agreed = before;
            let alarm = Action::Alarm { kind: AlarmKind::ChangeNotFollowed, changed: to.other() };
            return decision(Step::Reconcile(alarm), None);
        };
        decision(step, Some(permit))
    }

    /// The step according to the table alone. It would write the other cluster's value.
    pub(super) fn propose(&self, agreed: &mut Agreed, change_on: impl Fn(Side) -> Change) -> Step {
        match agreed.reconcile(self.values, self.phase, change_on) {
            Action::Nothing if self.values.source.is_some() && !self.is_overridden_on_target => Step::Pin,
            Action::Keep if self.source_leads => {
                agreed.begin_write(Side::Target, self.values);
                Step::Initialize
            }
            action => Step::Reconcile(action),
        }
    }

    fn permit(&self, to: Side, value: Option<&str>) -> Option<Permit> {
        let current = self.values.on(to).clone();
        let removal = Removal::Config { key: self.key.to_owned(), value: value.map(str::to_owned), current };
        // The source has the records for a rollback, and those before the plan's start, so it never retains less.
        let intended = if to == Side::Target { self.intended } else { None };
        authorize(self.topic, removal, Basis::Intended(intended))
    }
}
