//! A group's part in a joint move with the family's producers; see [`crate::producers::joint`].

use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_plans::transition::{FinalPosition, GroupMove, ProducersMove, StoppedGroup};

use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;
use crate::producers::joint::Participant;

const POLL_EVERY: Duration = Duration::from_millis(100);

impl LinkedGroup {
    /// Waits until the producers have moved. Neither an abort nor `pause_max` may interrupt this wait,
    /// because the group must end on the same side as its output. The producers' move observes both limits
    /// instead.
    ///
    /// # Errors
    /// The producers stay where they are.
    pub(super) async fn await_producers(
        &self,
        run: &Run,
        record: &GroupMove,
        joint: &Participant,
        finals: &[FinalPosition],
    ) -> Result<(), LinkerError> {
        let stopped =
            StoppedGroup { group: record.group.clone(), attempt: record.attempt, finals: finals.to_vec() };
        joint.stopped(stopped, self.link.env.elapsed() + run.pause.remaining()).await;
        // The outcome is unknown if the producers' move was cut off. The next start of the family decides it.
        while self.producers().is_moving() {
            self.link.journal.check_ownership()?;
            self.link.env.sleep(POLL_EVERY).await;
        }
        match self.producers().decided(record, self.link.env.now_ms()) {
            Some(_) => Ok(()),
            None => Err(LinkerError::refused(
                "the family's producers did not move",
                "resolve the error in the earlier steps, then run the command again",
            )),
        }
    }

    /// The journal's record of the family's producers.
    pub(in crate::moves) fn producers(&self) -> ProducersMove {
        let family = self.link.family();
        let recorded = self.link.journal.with(|recorded| recorded.families.get(family)?.producers.clone());
        recorded.unwrap_or_else(|| ProducersMove::new(family))
    }
}
