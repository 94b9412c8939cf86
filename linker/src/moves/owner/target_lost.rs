//! `rollback --target-lost` for a group whose family runs, and what follows when the target returns.

use std::time::Duration;

use towpath_api::Request;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::Operation;
use towpath_linker_groups::route::from_wire;
use towpath_plans::transition::{GroupMove, Route};
use towpath_wire::client::TopicPartition;

use crate::moves::duties::status::StatusPoller;
use crate::moves::group::LinkedGroup;
use crate::moves::source_side::alone::{Lost, Resumed};

/// A lost target is polled often, because once it returns, its consumers can consume until the route is
/// updated.
const TARGET_BACKOFF: RetryPolicy =
    RetryPolicy::doubling(Duration::from_millis(100), Duration::from_millis(250));
/// The interval of status polls while the target is lost.
const STATUS_INTERVAL: Duration = Duration::from_secs(3);

impl LinkedGroup {
    /// Returns the decision that a lost target leads to, and changes nothing.
    pub async fn if_target_lost(&self, record: &GroupMove, request: &Request) -> Result<Lost, LinkerError> {
        let mirrored_to = |id: &TopicPartition| {
            let replicator = self.topics.placed(id)?.replicator;
            // After a producer cutover, the group may have consumed all written-back records on the target.
            (replicator.positions().direction.origin() == Side::Source).then(|| replicator.sent_to())
        };
        self.source.alone().event(record, request, mirrored_to).await
    }

    /// Lets the group resume consuming on the source.
    pub async fn leave_target(
        &self,
        request: &Request,
        operation: &Operation,
    ) -> Result<(Lost, Resumed), LinkerError> {
        let record = self.record();
        let lost = self.if_target_lost(&record, request).await?;
        let report = |text| operation.step(Some(&record.group), text);
        let resumed = self.source.alone().resume_group(&record, &lost.event, report).await?;
        self.findings.begin_move();
        self.findings.forget_conditions();
        Ok((lost, resumed))
    }

    /// Waits until the target is reachable and its route is `source`, which holds the members there.
    pub async fn await_target(&self, status: &mut StatusPoller<'_>) {
        let mut delays = TARGET_BACKOFF.delays(&self.link.env);
        let reclaimed = async {
            while let Err(error) = self.reclaim_route(&self.record()).await {
                tracing::debug!(
                    group = self.group.name,
                    error = error.one_line(),
                    "the target is still unreachable"
                );
                delays.wait().await;
            }
        };
        let watched = async {
            loop {
                // A JoinGroup request of the interrupted move may have reached the source late.
                if let Err(error) = self.source.leave("the group consumes on this cluster").await {
                    tracing::info!(
                        group = self.group.name,
                        error = error.one_line(),
                        "cannot describe the group on the source cluster"
                    );
                }
                status.poll().await;
                self.link.env.sleep(STATUS_INTERVAL).await;
            }
        };
        tokio::select! {
            () = reclaimed => tracing::info!(group = self.group.name, "the target is reachable again, and holds the group's members"),
            () = watched => {}
        }
    }

    /// Sets the route on the target to `source`, so that the group no longer consumes there.
    pub async fn reclaim_route(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let mut route = self.target.declare(record).await?.route.map(from_wire);
        if route == Some(Route::Target) {
            route = self
                .target
                .switch(record, Route::Target, Route::Draining, Vec::new())
                .await?
                .route
                .map(from_wire);
        }
        if route == Some(Route::Draining) {
            self.target.switch(record, Route::Draining, Route::Source, Vec::new()).await?;
        }
        Ok(())
    }
}
