//! Reports the progress of stopping a group's members, on the source or on the target, to the run.

use tokio::sync::watch;
use towpath_linker_base::error::Side;
use towpath_linker_groups::holder::{Removed, ResumeTimes};
use towpath_linker_groups::pause_limit::PauseLimit;
use towpath_linker_groups::stalls::StallWatch;
use towpath_plans::model::StopMode;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind};

use super::{Interrupt, Run};
use crate::link::Link;

/// Reports the removed members to the run on drop, because a stop may fail or be cancelled.
pub struct StopReport<'r> {
    pub run: &'r mut Run,
    pub side: Side,
    pub mode: StopMode,
    pub removed: Removed,
}

impl Drop for StopReport<'_> {
    fn drop(&mut self) {
        self.run.report_removed(self.side, self.mode, std::mem::take(&mut self.removed));
    }
}

impl StopReport<'_> {
    /// Watches no broker unless the stop belongs to a move that can still be undone, and would remove late
    /// members. The stop after an expired hold must end, because the group consumes on both sides until then.
    pub fn stall_watch(&self, link: &Link, limit: &PauseLimit, record: &GroupMove) -> StallWatch {
        let verb = if self.side == Side::Source { MoveKind::Cutover } else { MoveKind::Rollback };
        let can_be_undone = record.verb == Some(verb) && record.state.is_before_record();
        let clusters = if can_be_undone && self.mode == StopMode::InOrder && !limit.spares_members() {
            vec![(Side::Source, link.source.client.clone()), (Side::Target, link.target.client.clone())]
        } else {
            Vec::new()
        };
        StallWatch { env: link.env.clone(), limit: limit.clone(), clusters }
    }
}

/// Waits for `stopping`, unless the run is interrupted. The `pause_max` timer restarts whenever
/// `resume_times` reports that the members have resumed consuming.
pub async fn await_stop<T>(
    run: &mut Run,
    state: GroupState,
    mut resume_times: watch::Receiver<ResumeTimes>,
    stopping: impl Future<Output = T>,
) -> Result<T, Interrupt> {
    let mut stopping = std::pin::pin!(stopping);
    run.pause.begin();
    loop {
        let interrupted = run.interrupted(state);
        tokio::select! {
            biased;
            Ok(()) = resume_times.changed() => run.restart_pause(*resume_times.borrow()),
            stopped = &mut stopping => return Ok(stopped),
            interrupt = interrupted => return Err(interrupt),
        }
    }
}
