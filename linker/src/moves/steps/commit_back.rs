//! Commits the target's offsets on the source while a step waits and the group consumes on the target. No
//! round of duties runs during a command, so the step does this part of the round itself.
//!
//! The final offsets of a rollback are committed in [`super::switch`].

use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_linker_groups::fence::Membership;
use towpath_plans::transition::{GroupMove, transition};
use towpath_wire::private::LinkGroupState;

use crate::moves::group::LinkedGroup;
use crate::moves::run::{Run, StepError};

/// Limits the commits of a waiting step to one per sync interval.
#[derive(Default)]
pub struct CommitBack {
    /// On the monotonic clock.
    due: Duration,
}

impl CommitBack {
    pub async fn if_due(&mut self, group: &LinkedGroup, run: &mut Run) -> Result<(), StepError> {
        let now = group.link.env.elapsed();
        if now < self.due {
            return Ok(());
        }
        self.due = now + group.sync_interval();
        group.commit_back(run, None).await
    }
}

impl LinkedGroup {
    /// Commits now, and restores the fence if it is gone. A failure is logged, and the next commit tries
    /// again.
    ///
    /// The caller must not drop this future on an interrupt: a fence that is restored but not journaled would
    /// count as one more expiry.
    pub(super) async fn commit_back(
        &self,
        run: &mut Run,
        described: Option<LinkGroupState>,
    ) -> Result<(), StepError> {
        // The caller's record may be older than a fence that was restored.
        let record = self.record();
        let commit = async {
            // If another service has taken over, only that service may commit and fence.
            self.link.journal.check_ownership()?;
            self.source.commit_back(&record, described, None).await
        };
        let committed = match self.until(run.interrupted(record.state), commit).await? {
            Ok(Membership::Present) => Ok(()),
            Ok(Membership::Gone(_)) => self.fence_again(run, &record).await,
            Err(error) => Err(error),
        };
        if let Err(error) = committed {
            let error = error.one_line();
            tracing::info!(group = self.group.name, error, "cannot commit the offsets on the source yet");
        }
        Ok(())
    }

    /// Restores the fence during a move, without changing the move's state. The expiry is journaled, reported
    /// and written to the evidence immediately, because the move may wait for days. After a crash before the
    /// journal write, recovery finds an unknown fence, and treats it as another expiry.
    async fn fence_again(&self, run: &mut Run, record: &GroupMove) -> Result<(), LinkerError> {
        // The group still consumes on the target, so a separate run keeps this time out of the move's pause.
        let mut repair = run.for_repair();
        let adopted = self.adopt_hold(&mut repair, record).await;
        // Report evictions even if fencing failed, because the next poll no longer lists those members.
        run.add_alarms(repair.take_alarms());
        let (event, expiry) = adopted?;
        let next = transition(record, &event, self.link.env.now_ms())
            .map_err(|refused| LinkerError::Bug(refused.to_string()))?;
        if next.record != *record {
            self.journal.append(Entry::Group(Box::new(next.record))).await?;
        }
        let reported = expiry.map(|expiry| self.source.report_expiry(&repair, &expiry));
        repair.add_evidence(reported);
        self.settle_evidence(&mut repair).await;
        Ok(())
    }
}
