//! Watches the condition of the gate `way-back` for the groups that are on the target.

use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::model::format_rounded;
use towpath_plans::transition::GroupState;

use crate::family::Running;

impl Running {
    /// The limit is half of the gate's, so that ordinary lag does not raise the alarm of a group that has just
    /// passed the gate.
    pub(super) fn rollback_window_alarms(&self) -> Vec<Alarm> {
        let limit_ms = self.link.plan.gates.way_back_ms_min / 2;
        let mut alarms = Vec::new();
        for (group, mover) in &self.movers {
            let alarm = mover.with_last_poll(|status| {
                let remaining_ms = u64::try_from(status.way_back_until_ms? - status.observed_ms).unwrap_or(0);
                if status.record.state != GroupState::OnTarget || remaining_ms >= limit_ms {
                    return None;
                }
                let cause = format!(
                    "group {group} can be rolled back for about {} more: then the source deletes records of {} that the \
                     group has not consumed",
                    format_rounded(remaining_ms),
                    status.way_back_limited_by.as_ref()?
                );
                let fix = "let the group catch up, or raise the topic's retention on the source";
                Some(Alarm::new(AlarmKind::RollbackWindow, cause, fix).of_group(group))
            });
            alarms.extend(alarm.flatten());
        }
        alarms
    }
}
