//! A drill's hold: a move that keeps the members stopped for a given time instead of draining the mirror, and
//! is then undone. It never reaches the record step.

use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_plans::gates::{GateName, GateReport};
use towpath_plans::model::{StopMode, format_rounded};
use towpath_plans::readiness::DRILL_HOLD;
use towpath_plans::transition::{Event, GroupMove};

use crate::moves::group::LinkedGroup;
use crate::moves::run::{Run, StepError};

/// Keeps the limit of the pause from expiring together with the hold.
const MARGIN: Duration = Duration::from_secs(1);

/// The gates that only protect the group on the side that it enters, which a held group never does.
const OF_OTHER_SIDE: [GateName; 9] = [
    GateName::MirrorLag,
    GateName::Diff,
    GateName::DiffTail,
    GateName::MembersReady,
    GateName::WayBack,
    GateName::After,
    GateName::Writes,
    GateName::Access,
    GateName::Schemas,
];

impl LinkedGroup {
    /// The gates of a move that apply to a hold.
    ///
    /// # Errors
    /// The group has no members that can be stopped in order. A drill does not justify removing them.
    pub(super) fn gates_of_hold(
        &self,
        mut report: GateReport,
        has_members_to_hold: bool,
    ) -> Result<GateReport, LinkerError> {
        if !has_members_to_hold || self.group.held() != Some(StopMode::InOrder) {
            return Err(LinkerError::refused(
                format!("group {} has no members that can be stopped in order", self.name()),
                "stop its consumers for a while yourself; with `freshness: { enabled: true }`, the service \
                 measures the capacity from that backlog",
            ));
        }
        report.gates.retain(|gate| !OF_OTHER_SIDE.contains(&gate.name));
        Ok(GateReport::new(report.gates))
    }

    /// Waits for `duration`, and returns the event that undoes the move.
    pub(super) async fn stay_stopped(
        &self,
        run: &mut Run,
        record: &GroupMove,
        duration: Duration,
    ) -> Result<Event, StepError> {
        let time = format_rounded(duration.as_millis() as u64);
        run.step(format!("the consumers stay stopped for {time}"));
        run.pause.set_max(self.target.pause_limit.duration() + duration + MARGIN);
        self.until(run.interrupted(record.state), self.link.env.sleep(duration)).await?;
        Ok(Event::Abort { reason: format!("{DRILL_HOLD} of {time} has ended") })
    }
}
