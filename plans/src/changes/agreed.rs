//! The three-way comparison of one value: both clusters against the last state that they agreed on.

use serde::{Deserialize, Serialize};

use super::{Change, Phase, Response, respond};
use crate::Side;
use crate::alarms::AlarmKind;

/// One config, ACL, quota or credential on both clusters. `None` if a cluster does not have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Values {
    pub source: Option<String>,
    pub target: Option<String>,
}

impl Values {
    /// The same value on both clusters.
    pub fn both(value: Option<String>) -> Values {
        Values { source: value.clone(), target: value }
    }

    pub fn on(&self, side: Side) -> &Option<String> {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }
}

/// The last state that needed no action. Its values differ if the difference is older than the link, or is
/// intended. By default, neither cluster has the value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agreed {
    #[serde(flatten)]
    values: Values,
    /// Stored before the link writes. The link would otherwise take its own write for an administrator's
    /// change if the origin changed again before the next comparison.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    write: Option<Write>,
    /// The values whose difference the link has reported instead of copying it. A later phase may copy such
    /// changes, but this one was made for the situation of its own time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    declined: Option<Values>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Write {
    to: Side,
    value: Option<String>,
    is_acknowledged: bool,
}

/// What a comparison of one value requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The clusters have the same value.
    Nothing,
    /// The values differ, and that is no news or concerns only one cluster.
    Keep,
    /// Give the side `to` the other side's value.
    Copy { to: Side },
    /// Undo the target's change, and raise the alarm.
    Restore(AlarmKind),
    /// Raise the alarm about a change on the side `changed`.
    Alarm { kind: AlarmKind, changed: Side },
    /// Raise the alarm about different changes on both sides.
    Conflict(AlarmKind),
}

impl Agreed {
    /// Accepts `values` as they are.
    pub fn on(values: Values) -> Agreed {
        Agreed { values, write: None, declined: None }
    }

    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Whether this is the default, which need not be stored.
    pub fn is_empty(&self) -> bool {
        *self == Agreed::default()
    }

    /// Decides what `observed` requires, and updates this state, which must be stored before the action.
    /// `change_on` names the change that would have given a side its observed value.
    pub fn reconcile(
        &mut self,
        observed: &Values,
        phase: Phase,
        change_on: impl Fn(Side) -> Change,
    ) -> Action {
        if observed.source == observed.target {
            *self = Agreed::on(observed.clone());
            return Action::Nothing;
        }
        self.confirm_write(observed);
        let response_on = |side| respond(change_on(side), side, phase);
        let changed = match (observed.source != self.values.source, observed.target != self.values.target) {
            (false, false) => return Action::Keep,
            (true, false) => Side::Source,
            (false, true) => Side::Target,
            (true, true) => match response_on(Side::Target) {
                Response::Restore(_) => Side::Target,
                Response::Alarm(kind) => return Action::Conflict(kind),
                Response::Follow | Response::Check | Response::Prevent | Response::Local => {
                    return Action::Conflict(AlarmKind::ChangeNotFollowed);
                }
            },
        };
        match response_on(changed) {
            Response::Follow if self.declined.as_ref() == Some(observed) => {
                Action::Alarm { kind: AlarmKind::ChangeNotFollowed, changed }
            }
            Response::Follow => {
                self.begin_write(changed.other(), observed);
                Action::Copy { to: changed.other() }
            }
            Response::Restore(kind) => {
                self.begin_write(Side::Target, observed);
                Action::Restore(kind)
            }
            Response::Alarm(kind) => {
                self.declined = Some(observed.clone());
                Action::Alarm { kind, changed }
            }
            Response::Check | Response::Prevent | Response::Local => {
                *self = Agreed::on(observed.clone());
                Action::Keep
            }
        }
    }

    /// Records that the side `to` is about to get the other side's value.
    pub fn begin_write(&mut self, to: Side, observed: &Values) {
        let value = observed.on(to.other());
        let is_repeated = self.write.as_ref().is_some_and(|write| write.to == to && write.value == *value);
        if value == self.values.on(to) {
            self.write = None;
        } else if !is_repeated {
            self.write = Some(Write { to, value: value.clone(), is_acknowledged: false });
        }
    }

    /// Records that the cluster has accepted the write.
    pub fn acknowledge_write(&mut self) {
        if let Some(write) = &mut self.write {
            write.is_acknowledged = true;
        }
    }

    /// A broker can describe the previous value for a while after its controller has acknowledged a write. So
    /// the clusters count as agreed only once that value is gone.
    fn confirm_write(&mut self, observed: &Values) {
        let Some(write) = &self.write else { return };
        let value = observed.on(write.to);
        if *value == write.value || (write.is_acknowledged && value != self.values.on(write.to)) {
            *self = Agreed::on(Values::both(write.value.clone()));
        }
    }
}
