//! Holds a group on a source that has returned after a failover. Its consumers there may have continued, which is
//! expected, and is reported with the failover instead of as an expired fence.

use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_linker_groups::fence::Membership;
use towpath_plans::failover::{FailedOverGroup, FailoverChange};
use towpath_plans::model::FenceMode;
use towpath_plans::transition::{Event, GroupMove, HoldKind};

use super::SourceSide;
use crate::moves::run::{Run, StepError};

/// An evicted consumer fetches until its next heartbeat, which is due within 5 s by default. It would consume the
/// write-back meanwhile.
pub(crate) const EVICTION_NOTICED_WITHIN: Duration = Duration::from_secs(6);

impl SourceSide {
    /// `None` unless the group has failed over, and the journal lacks its hold on the returned source.
    pub(super) fn pending_failover(&self) -> Option<FailedOverGroup> {
        self.link.journal.with(|recorded| {
            let failover = recorded.families.get(self.link.family())?.pending_failover()?;
            failover.unheld_group(&self.group.name).cloned()
        })
    }

    pub(super) async fn hold_after_failover(
        &self,
        run: &mut Run,
        record: &GroupMove,
        failed_over: &FailedOverGroup,
    ) -> Result<Event, LinkerError> {
        self.journal.prove_ownership(record).await?;
        let hold = match &record.fence {
            Some(hold) if self.heartbeat(hold).await? == Membership::Present => hold.clone(),
            Some(_) | None => {
                // The failover may have left a member that the journal lacks.
                let earlier = self.describe_group().await?.fence;
                let fence = earlier.map(|member| self.at_source.hold_from_member(&member));
                match self.fence(run, &GroupMove { fence, ..record.clone() }, FenceMode::Evict).await {
                    Ok(fenced) => fenced.hold,
                    Err(StepError::Interrupted(interrupt)) => return Ok(interrupt.event()),
                    Err(StepError::Failed(error)) => return Err(error),
                }
            }
        };
        if hold.kind() == HoldKind::Fence || run.evictions.has_late {
            self.link.env.sleep(EVICTION_NOTICED_WITHIN).await;
        }
        let positions = self.settled_positions(record, &[]).await?;
        let mut repeated_offsets = failed_over.offsets_behind(&positions);
        // The hold of the partitions that were already on the target may have expired during the outage.
        for (at, expected) in self.foreign_commits(record, &positions) {
            if !failed_over.resumed.iter().any(|resumed| resumed.at_source().is_of_same(&at)) {
                repeated_offsets += u64::try_from(at.offset - expected).unwrap_or(0);
            }
        }
        let family = self.link.family().to_owned();
        let group = self.group.name.clone();
        let change = FailoverChange::GroupHeld { group: group.clone(), repeated_offsets };
        let entries = vec![
            Entry::Group(Box::new(GroupMove { fence: Some(hold.clone()), ..record.clone() })),
            // From now on, any other offset on the source is the commit of a client that ignores the hold.
            Entry::SourcePositions { family: family.clone(), group, positions },
            Entry::Failover { family, change },
        ];
        self.journal.append(Entry::Together(entries)).await?;
        self.confirmed(&Membership::Present);
        Ok(Event::FenceAdopted { hold })
    }
}
