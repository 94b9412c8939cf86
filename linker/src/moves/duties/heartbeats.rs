//! Keeps the sessions of the group's holders and fence member alive, also while a command is in progress.

use std::time::Duration;

use tokio::sync::mpsc;
use towpath_linker_base::failpoint;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{FenceDuty, GroupMove, HoldKind};
use towpath_wire::client::Urgency;

use crate::link::Link;
use crate::moves::group::LinkedGroup;
use crate::moves::group::journal::GroupJournal;
use crate::moves::source_side::SourceSide;
use crate::moves::source_side::lease::relies_on_hold;

/// The fence member's heartbeat interval: Kafka's default `heartbeat.interval.ms`.
pub const HEARTBEAT: Duration = Duration::from_secs(3);
/// The interval after a partial cutover. Members still consume on the source, and each of their rebalances
/// waits for the holder.
const HEARTBEAT_SHARED: Duration = Duration::from_millis(500);

/// Runs beside a group's owner, and only sends it notifications.
#[derive(Clone, Copy)]
pub struct Heartbeats<'a> {
    link: &'a Link,
    group: &'a GroupPlan,
    source: &'a SourceSide,
    target: &'a TargetGroup,
    journal: &'a GroupJournal,
}

impl<'a> Heartbeats<'a> {
    pub fn of(group: &'a LinkedGroup) -> Self {
        Heartbeats {
            link: &group.link,
            group: &group.group,
            source: &group.source,
            target: &group.target,
            journal: &group.journal,
        }
    }

    /// Heartbeats on the source. Sends the record to `fence_gone` when its fence is no longer in place.
    pub async fn on_source(self, fence_gone: mpsc::Sender<GroupMove>) {
        loop {
            let is_shared = self.journal.with_record(|record| {
                record.left_at_source().is_some() && record.hold_kind() != Some(HoldKind::Seats)
            });
            self.link.env.sleep_until_tick(if is_shared { HEARTBEAT_SHARED } else { HEARTBEAT }).await;
            let record = self.journal.record();
            let superseded = self.link.journal.check_ownership().is_err();
            if !relies_on_hold(&record) {
                self.source.end_lease();
            }
            if superseded || record.fence_duty() == FenceDuty::None {
                continue;
            }
            let Some(hold) = &record.fence else { continue };
            failpoint::wait(&self.link.env, "before:heartbeat").await;
            let urgency = if is_shared { Urgency::Urgent } else { Urgency::Periodic };
            match urgency.scope(self.source.keep_alive(&record, hold)).await {
                Ok(Membership::Present) => {}
                // A command in progress detects the expiry itself: before it relies on the fence, and while
                // the group consumes on the target (`steps::commit_back`).
                Ok(Membership::Gone(_)) => drop(fence_gone.try_send(record)),
                Err(error) => {
                    let error = error.one_line();
                    tracing::info!(
                        group = self.group.name,
                        error,
                        "the heartbeat of the fence member failed; retrying"
                    );
                }
            }
        }
    }

    /// Heartbeats of the holder on the target, if the target needs one.
    pub async fn on_target(self) {
        loop {
            self.link.env.sleep_until_tick(HEARTBEAT).await;
            if self.link.journal.check_ownership().is_err() {
                continue;
            }
            if self.link.journal.may_be_superseded() {
                self.target.renew_session().await;
                continue;
            }
            let is_at_rest = self.journal.with_record(|record| record.state.is_at_rest());
            if let Err(error) = Urgency::Periodic.scope(self.target.renew_hold(is_at_rest)).await {
                let error = error.one_line();
                tracing::info!(
                    group = self.group.name,
                    error,
                    "the heartbeat on the target failed; retrying"
                );
            }
        }
    }
}
