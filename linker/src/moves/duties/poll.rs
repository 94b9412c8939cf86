//! Describes a group on both clusters. One poll serves the sync of offsets, the status, the alarms and armed moves.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_linker_groups::members::Members;
use towpath_linker_groups::positions::{Committed, committed};
use towpath_wire::client::Urgency;
use towpath_wire::private::LinkGroupState;

use crate::moves::group::LinkedGroup;

/// A failed request fails every duty that needs its response.
pub type Polled<T> = Result<T, Arc<LinkerError>>;

pub struct GroupPoll {
    /// On the monotonic clock.
    pub requested: Duration,
    pub target: Polled<LinkGroupState>,
    pub source_members: Polled<Members>,
    pub source_offsets: Polled<Committed>,
}

impl LinkedGroup {
    /// Changes nothing on a cluster, so it can be dropped at any time. `None` for a completed or cancelled group,
    /// whose source may be gone.
    pub async fn poll(&self) -> Option<GroupPoll> {
        let is_over = self.journal.with_record(|record| record.state.is_over());
        let poll = if is_over { None } else { Some(Box::pin(self.poll_clusters()).await) };
        self.rollout.report_stop();
        poll
    }

    async fn poll_clusters(&self) -> GroupPoll {
        let requested = self.rollout.begin_poll();
        // The source comes last, because a round commits there what it has read, and the target may hang.
        let target = self.target.describe().await.map_err(Arc::new);
        let (members, offsets) =
            tokio::join!(self.source.describe_group(), committed(&self.link.source.client, self.name()));
        if let (Ok(members), Ok(offsets)) = (&members, &offsets) {
            self.observer().record_poll(requested, members, offsets.values().map(|at| at.offset));
            if let Ok(target) = &target {
                self.rollout.observe(requested, members, offsets, target);
                self.observer().record_target_poll(requested, &self.record(), target);
            }
        }
        GroupPoll {
            requested,
            target,
            source_members: members.map_err(Arc::new),
            source_offsets: offsets.map_err(Arc::new),
        }
    }

    /// Runs `work`, and meanwhile makes the polls that cannot wait for the next round.
    pub async fn with_early_polls<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            result = work => result,
            never = self.poll_early() => match never {},
        }
    }

    async fn poll_early(&self) -> Infallible {
        loop {
            self.rollout.early_poll_due().await;
            Urgency::Periodic.scope(self.poll()).await;
        }
    }
}
