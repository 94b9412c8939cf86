//! Reports the progress of stopping a group's members, on the source or on the target, to the run.

use tokio::sync::watch;
use towpath_linker_base::error::Side;
use towpath_linker_groups::holder::{Removed, ResumeTimes};
use towpath_plans::model::StopMode;
use towpath_plans::transition::GroupState;

use super::{Interrupt, Run};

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

/// Waits for `stopping`, unless the run is interrupted. The `pause_max` timer restarts whenever `read_on`
/// reports that the members have resumed consuming.
pub async fn await_stop<T>(
    run: &mut Run,
    state: GroupState,
    mut read_on: watch::Receiver<ResumeTimes>,
    stopping: impl Future<Output = T>,
) -> Result<T, Interrupt> {
    let mut stopping = std::pin::pin!(stopping);
    run.pause.begin();
    loop {
        let interrupted = run.interrupted(state);
        tokio::select! {
            biased;
            Ok(()) = read_on.changed() => run.read_on(*read_on.borrow()),
            stopped = &mut stopping => return Ok(stopped),
            interrupt = interrupted => return Err(interrupt),
        }
    }
}
