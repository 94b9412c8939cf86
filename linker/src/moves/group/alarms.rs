//! Collects a group's alarms. This runs every second for every group, so it reads only memory.

use towpath_linker_base::error::LinkerError;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::GroupState;

use super::LinkedGroup;

impl LinkedGroup {
    /// # Errors
    /// The group has not shown that it works on the target, to this service or to an earlier one.
    pub fn check_progress(&self) -> Result<(), LinkerError> {
        let mut alarms = self.findings.alarms();
        // A command does not wait for the first poll.
        if !self.findings.has_polled() {
            alarms.extend(self.link.ledger.with_open_alarms(|open| open.all().to_vec()));
            alarms.retain(|alarm| alarm.subject.group.as_deref() == Some(self.name()));
        }
        let blocks = |alarm: &Alarm| alarm.kind == AlarmKind::GroupStalled || alarm.is_of_abandoned_topic();
        match alarms.into_iter().find(blocks) {
            Some(alarm) => Err(LinkerError::refused(alarm.headline(), alarm.fix.to_string())),
            None => self.rollout.check_progress(),
        }
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        let (state, trouble) = self.journal.with_record(|record| (record.state, record.trouble.clone()));
        if state.is_over() {
            return Vec::new();
        }
        let mut alarms = self.findings.alarms();
        alarms.extend(self.rollout.stopped_alarm().or_else(|| self.rollout.stalled_alarm()));
        if state == GroupState::OnSource {
            alarms.extend(self.family.survey.unsupported_alarm(self.name()));
        }
        // The executor raises this alarm with the error's own fix. After a restart, only the journal has the
        // error until the step fails again.
        if let Some(trouble) = trouble
            && !alarms.iter().any(|alarm| alarm.kind == AlarmKind::MoveStuck)
        {
            let fix = "resolve this error; the service retries the step automatically";
            alarms.push(Alarm::new(AlarmKind::MoveStuck, trouble, fix).of_group(self.name()));
        }
        alarms
    }
}
