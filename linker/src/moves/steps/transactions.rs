//! Waits until the transactions of a stopped application have ended, and fences the producers whose
//! transactions stay open.
//!
//! Fencing is fatal for an idle producer too, which would fail when its side resumes. So a held application
//! is fenced only as far as necessary. That includes all listed IDs if a member may still begin a transaction
//! for records that it has polled.

use std::time::Duration;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::members;
use towpath_linker_groups::positions::{await_stable, ends};
use towpath_plans::model::{GroupPlan, StopMode};
use towpath_wire::client::admin::{GroupType, OffsetSpec, fence_producer, list_open_transactions};

use crate::link::Link;
use crate::moves::group::LinkedGroup;
use crate::moves::group::owning_links::{Ends, Topics};
use crate::moves::run::Run;

const POLL_EVERY: Duration = Duration::from_millis(10);
/// Open transactions get half of the remaining pause, and at most this long.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The transactional producers of one group's application.
#[derive(Clone, Copy)]
pub(super) struct Transactions<'a> {
    link: &'a Link,
    group: &'a GroupPlan,
    topics: &'a Topics,
}

impl<'a> Transactions<'a> {
    pub(super) fn of(group: &'a LinkedGroup) -> Self {
        Transactions { link: &group.link, group: &group.group, topics: &group.topics }
    }

    /// Returns the offsets before which `side` has all of the application's mirrored output. The caller
    /// limits the wait.
    pub(super) async fn settle_transactions(self, run: &mut Run, side: Side) -> Result<Ends, LinkerError> {
        let (client, env) = (self.link.mirror.client(side), &self.link.env);
        let decided = async {
            while self.open_transactional_ids(side).await?.is_some_and(|open| !open.is_empty()) {
                env.sleep(POLL_EVERY).await;
            }
            // The bundled broker reports a held group's pending offsets when the final offsets are read.
            if side == Side::Source || !self.link.mirror.features.routes_groups {
                let read = await_stable(client, &self.group.name, &self.topics.may_commit_in()).await;
                read.map_err(|error| if side == Side::Target { error.at_target() } else { error })?;
            }
            Ok::<_, LinkerError>(())
        };
        match tokio::time::timeout(GRACE_MAX.min(run.pause.remaining() / 2), decided).await {
            Ok(decided) => decided?,
            Err(_) => self.fence_open_transactions(run, side).await?,
        }
        if self.may_still_commit(run, side).await? {
            run.alarm(format!(
    "all listed producers are fenced on the {side}, because a stopped member could still commit; fix: restart the \
                 instances there before the group returns, and see the plan key keep_idle_producers"
));
            self.fence_producers(run, side, &self.group.transactional_ids).await?;
        }
        // The coordinator responds to EndTxn before it has written the markers.
        let written = self.topics.written_partitions(self.group);
        let ends = ends(client, side, &written).await?;
        let mut report_at = Some(env.elapsed() + Duration::from_millis(500));
        loop {
            let stable = offsets(client, side, &written, OffsetSpec::ReadCommittedLatest).await?;
            let Some((id, first)) = stable.iter().find(|(id, stable)| Some(*stable) < ends.get(*id)) else {
                return Ok(stable);
            };
            if report_at.take_if(|at| *at <= env.elapsed()).is_some() {
                run.step(format!("waiting for the transaction that is open in {id} at offset {first}"));
            }
            env.sleep(POLL_EVERY).await;
        }
    }

    /// Whether a listed producer may commit offsets although the group has stopped. Kafka validates the
    /// member ID and the epoch of a TxnOffsetCommit only if the request has them, and not whether the member
    /// owns the partition (`validateOffsetCommit`). So a removed member can commit without its group
    /// metadata. A KIP-848 member without a rebalance listener revokes in the background, and then commits
    /// with its new epoch. No broker shows either property of a client. A route rejects both commits by
    /// itself.
    async fn may_still_commit(self, run: &Run, side: Side) -> Result<bool, LinkerError> {
        let is_routed = side == Side::Target && self.link.mirror.features.routes_groups;
        if is_routed
            || self.group.keep_idle_producers
            || self.group.is_streams()
            || self.group.transactional_ids.is_empty()
        {
            return Ok(false);
        }
        if run.evictions.has_late || self.group.stop == StopMode::AtOnce {
            return Ok(true);
        }
        let seen =
            members::describe_group(self.link.mirror.client(side), side, &self.group.name, &[]).await?;
        Ok(seen.group_type == GroupType::Consumer)
    }

    /// Aborts the application's open transactions.
    pub(super) async fn fence_open_transactions(self, run: &Run, side: Side) -> Result<(), LinkerError> {
        let open = self.open_transactional_ids(side).await?;
        self.fence_producers(run, side, open.as_ref().unwrap_or(&self.group.transactional_ids)).await
    }

    pub(super) async fn fence_producers(
        self,
        run: &Run,
        side: Side,
        ids: &[String],
    ) -> Result<(), LinkerError> {
        for id in ids {
            let fenced = fence_producer(self.link.mirror.client(side), id).await;
            fenced.map_err(LinkerError::cluster(side, format!("fence producer {id}")))?;
            run.step(format!("producer {id} is fenced, and its pending offset commits have ended"));
        }
        Ok(())
    }

    /// `None` before Kafka 3.0, which cannot list transactions.
    async fn open_transactional_ids(self, side: Side) -> Result<Option<Vec<String>>, LinkerError> {
        let open = match list_open_transactions(self.link.mirror.client(side)).await {
            Err(error) if error.is_unsupported() => return Ok(None),
            open => open.map_err(LinkerError::cluster(side, "list open transactions"))?,
        };
        let ids = open.into_iter().map(|transaction| transaction.transactional_id);
        Ok(Some(ids.filter(|id| self.group.owns_transactional_id(id)).collect()))
    }
}
